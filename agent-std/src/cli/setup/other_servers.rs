//! The other servers of a grown cluster. Without them, a server that has lost its data finds no leader for a restore.

use std::{net::SocketAddr, time::Duration};

use agent_base::dial;
use tokio::time::Instant;

use super::plan;
use crate::cli::{
    cluster::folder::{self, Config},
    own_server::{
        install,
        server::{NAME, Server},
    },
};

/// How long a server may take to accept a connection. That covers two lost packets.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Ends a restore before the server starts, if it needs the other servers and none of them runs. Otherwise, they would later form
/// an empty cluster with it, which any user could take with `acl bootstrap`.
///
/// # Errors
/// The text says how to bring them back.
pub(super) fn check(server: &Server) -> Result<(), String> {
    let expected = plan::master_config(&server.home)?.and_then(|config| config.bootstrap_expect());
    if expected.is_none_or(|count| count == 1) || server.data_dir().join("raft").exists() {
        return Ok(());
    }
    let mut others = folder::configs(&server.home.cluster())?;
    others.retain(|config| config.is_server() && config.name != NAME);
    if others.is_empty() || others.iter().any(is_running) {
        return Ok(());
    }
    let mut text =
        "The files are back, but the restore needs the other servers, and none of them answers. If they have lost \
                    their disks too, install the package there, and copy their files:\n\n"
            .to_owned();
    for config in &others {
        let address = config.address.map_or("ADDRESS".to_owned(), |address| match address.is_ipv6() {
            true => format!("[{address}]"),
            false => address.to_string(),
        });
        text += &format!("    scp -r {} USER@{address}:\n", server.home.cluster().join(&config.name).display());
    }
    for Config { name, .. } in &others {
        text += &format!(
            "\nOn {name}, run:\n\n    sudo cp -r {name}/. /etc/lictor && rm -r {name}\n    sudo systemctl enable --now lictor\n"
        );
    }
    Err(text + "\nThen repeat this command.")
}

fn is_running(config: &Config) -> bool {
    let port = config.path.parent().and_then(|folder| install::settings(folder).ok()?.ports.server);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    // If it cannot be tried, the restore goes on, and waits for a leader.
    let (Some(address), Some(port), Ok(runtime)) = (config.address, port, runtime) else { return true };
    runtime.block_on(dial::tcp(&SocketAddr::new(address, port).to_string(), Instant::now() + TIMEOUT)).is_ok()
}
