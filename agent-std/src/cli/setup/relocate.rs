//! Moves the server to another address of its machine, with all its data.

mod registrations;

use std::{collections::BTreeSet, fs, net::IpAddr};

use agent_config::load::{self, Format};
use agent_embedded::provision::Settings;
use agent_health::NodeKind;

use super::plan;
use crate::cli::{
    acl::enable::boards::kind_of,
    client::text,
    cluster::{folder, update},
    context::Context,
    own_server::{
        address, control, install,
        server::{NAME, Server},
    },
    tls,
};

/// Writes the new address to the cluster directory. The next start of the server applies it.
///
/// # Errors
/// The address cannot be used, or a file has a form that cannot be updated.
pub(super) fn write_files(context: &Context<'_>, server: &mut Server, new: IpAddr) -> Result<(), String> {
    let old = server.record.address;
    address::check_own(new)?;
    tls::check_clock()?;
    control::install(server, None)?;
    check_own_files(server)?;
    update::address(context, &server.home.cluster(), NAME, old, new)?;
    server.record.address = new;
    server.record.moved_from = Some(old);
    server.save()
}

/// If the server has moved, says who still has its former address. If the machine has moved too, its registrations follow.
///
/// # Errors
/// The catalog cannot be read, a file cannot be written, or the server does not start.
pub(super) fn finish(context: &mut Context<'_>, server: &mut Server) -> Result<(), String> {
    let Some(old) = server.record.moved_from else { return Ok(()) };
    context.say(&format!("{NAME} has moved from {old} to {}, with all its data.", server.record.address));
    registrations::follow(context, server, old)?;
    let client = server.connect(context, &server.management_token())?;
    let nodes = client.list("/v1/catalog/nodes", &[]).map_err(|error| format!("Error reading the catalog: {error}"))?;
    let (mut outdated, mut unknown) = (BTreeSet::new(), BTreeSet::new());
    for node in nodes.iter().filter(|node| text(node, "Node") != NAME) {
        let name = text(node, "Node");
        let may_call_server =
            !kind_of(node).is_machine() && ![NodeKind::Watched, NodeKind::Mqtt].contains(&kind_of(node));
        match has_seed(server, name, old) {
            Some(true) => outdated.insert(name),
            None if may_call_server => unknown.insert(name),
            _ => continue,
        };
    }
    let list = |names: BTreeSet<&str>| agent_base::text::one_line(&Vec::from_iter(names).join(", "));
    let has_boards = !outdated.is_empty() || !unknown.is_empty();
    if !outdated.is_empty() {
        context.say(&format!("These boards need new settings: {}", list(outdated)));
    }
    if !unknown.is_empty() {
        context
            .say(&format!("These need new settings if they are boards or devices that have {old}: {}", list(unknown)));
    }
    if has_boards {
        context
            .say("Connect each board by USB, and run `device set NAME -cable`. An emulated one only needs its NAME.");
    }
    for config in folder::configs(&server.home.cluster())?.iter().filter(|config| config.name != NAME) {
        context.say(&format!(
            "Copy {} to the config directory of {}, for its next start. It finds the server within two minutes.",
            config.path.display(),
            config.name
        ));
    }
    for path in files_with(server, old) {
        context.say(&format!("{path} still mentions {old}."));
    }
    context.say(&format!("Also update DNS forwarders, host names and port forwards that lead to {old}.\n"));
    server.record.moved_from = None;
    server.record.moved_by_restore = false;
    server.save()
}

/// Refuses config files of the user that would keep the server at its old address.
fn check_own_files(server: &Server) -> Result<(), String> {
    let (old, folder) = (server.record.address, server.config_dir());
    if !install::is_as_installed(server, "agent.hcl") {
        return Err(format!(
            "{} was changed by hand, so the server has not moved. Copy it to {}, and repeat this command",
            folder.join("agent.hcl").display(),
            server.master_dir().display()
        ));
    }
    if address::check_own(old).is_err() && install::settings(&folder)?.client_addresses().contains(&old) {
        return Err(format!(
            "`addresses` or `client_addr` has {old}, so the server has not moved. Change that, and repeat this command. These \
             files mention the address: {}",
            files_with(server, old).join(", ")
        ));
    }
    Ok(())
}

/// Returns the paths of the server's config files that mention an address.
fn files_with(server: &Server, address: IpAddr) -> Vec<String> {
    let folders = plan::config_dirs(server);
    let paths = folders.iter().flat_map(|folder| load::expand(folder).unwrap_or_default());
    let found = paths.filter(|path| {
        Format::of(path).is_some() && fs::read_to_string(path).is_ok_and(|text| mentions(&text, address))
    });
    found.map(|path| path.display().to_string()).collect()
}

/// Whether a board looks for a server at `address`. `None`: its settings are not in the cluster directory.
fn has_seed(server: &Server, board: &str, address: IpAddr) -> Option<bool> {
    let image = fs::read(folder::board(&server.home.cluster(), board).join(folder::BOARD_IMAGE)).ok()?;
    Some(Settings::decode(&image).ok()?.seeds.iter().any(|seed| mentions(seed, address)))
}

/// Whether a text has this address, and not only a longer one.
fn mentions(text: &str, address: IpAddr) -> bool {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let address = address.to_string();
    text.match_indices(&address)
        .any(|(at, _)| !text[..at].ends_with(is_digit) && !text[at + address.len()..].starts_with(is_digit))
}
