//! `setup -restore`: puts back what the server has lost. Files that exist stay, and so does the data of a cluster that has
//! any. So the command can be repeated, and also repairs a home directory beside a running server.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
};

use agent_base::{
    board_token::is_policy_name,
    clock::UnixTime,
    os,
    text::{io_error_text, one_line},
    whole_file,
};
use agent_core::wire::channel::ROLE;
use agent_health::board_acls::links;
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::Value;

use super::{backups, plan};
use crate::cli::{
    backup::Backup,
    client::{Client, text},
    cluster::{
        AUTHORITY,
        folder::{self, GOSSIP_KEY, MANAGEMENT},
    },
    context::{Context, Outcome},
    device::record::{access::Access, restore::after_snapshot},
    input::short,
    own_server::{
        address, control, first_token,
        home::Home,
        install,
        saved_files::{SavedFile, SavedFiles},
        secrets,
        server::{NAME, Runner, Server},
    },
    snapshot::{
        self,
        backup::{self, reports},
    },
};

impl Backup {
    /// Returns the server, after its missing files are back.
    ///
    /// # Errors
    /// The backup does not fit this machine, or a file cannot be written.
    pub(super) fn put_files_back(
        &self,
        context: &mut Context<'_>,
        home: Home,
        bind: Option<IpAddr>,
    ) -> Result<Server, String> {
        let Some(saved) = &self.files else {
            if folder::configs(&home.cluster())?.is_empty() {
                return Err(format!(
                    "{} is only a snapshot, without the server's files. Name a file from `backup` instead. Or put {} beside it, or \
                     your copy of the directory `cluster` into {}, and repeat this command",
                    self.name.display(),
                    SavedFiles::beside(&self.name).display(),
                    home.path.display()
                ));
            }
            return plan::server(context, home, bind, None);
        };
        let known = if install::is_lost(&home.record()) { None } else { Server::load(home.clone())? };
        let (server, is_known) = match known {
            Some(server) => (server, true),
            None => (Server { home, record: saved.manifest.setup.clone() }, false),
        };
        check_runner(context, &server, saved)?;
        let mut files = saved.by_target(&server)?;
        let is_here = is_here(context, &server, saved)?;
        bind.map(address::check_own).transpose()?;
        if !is_known && !is_here {
            let address = bind.unwrap_or(server.record.address);
            let words = format!("setup -restore={}", self.path.display());
            address::check_own(address).map_err(|_| address::how_to_follow(context, &server, &words))?;
            plan::check_unused(context, &server, false)?;
            address::check_ports(address)?;
        }
        Home::create(&server.home.path)?;
        server.save()?;
        refill_master_copy(&server)?;
        files.retain(|path, _| !was_deregistered(&server, path));
        for path in write_lost(&server, &files)? {
            if is_here {
                context.say(&format!("{} is back.", path.display()));
            }
        }
        for (path, file) in files.iter().filter(|(path, _)| path.starts_with(server.master_dir())) {
            if fs::read(path).is_ok_and(|present| present != file.bytes) {
                context.say(&format!("{} differs from the backup, and stays.", path.display()));
            }
        }
        Ok(server)
    }

    /// Restores the snapshot if the running server has lost its data.
    ///
    /// # Errors
    /// The server refuses it, or a file cannot be written.
    pub(super) fn put_data_back(&self, context: &mut Context<'_>, server: &mut Server) -> Outcome {
        let (command, path) = (server.command(context), self.path.display());
        let files = self.files.as_ref().map(|saved| saved.by_target(server)).transpose()?.unwrap_or_default();
        take_valid_token(context, server, &files)?;
        super::check_token(context, server)?;
        if backups::are_known(context, server)? {
            context.say(&format!(
                "The cluster has its data, and keeps it. To replace it, run `{command} snapshot restore {path}`."
            ));
            self.name_losses(context, server);
            return Ok(());
        }
        let mut of_agent = files.clone();
        of_agent.retain(|path, _| path.starts_with(server.data_dir()));
        write_lost(server, &of_agent)?;
        let [keyring, _] = secrets::keyrings(server);
        if let Some(key) = files.get(&keyring).and_then(|file| secrets::keys_in(&file.bytes).into_iter().next())
            && !secrets::is_replaced(server, GOSSIP_KEY, &key)?
        {
            secrets::set_gossip_key(server, &key)?;
        }
        secrets::reset_keyrings(server)?;
        first_token::start(context, server)?;
        super::check_token(context, server)?;
        self.continue_numbers(server)?;
        keep_present_data(context, server)?;
        snapshot::restore_for_setup(context, server, self.snapshot.clone())?;
        take_valid_token(context, server, &files)?;
        let client = server.connect(context, &server.management_token())?;
        // The snapshot has the result of the backup before it, which may have failed.
        if let Err(why) = reports::write(client.clone(), NAME, self.time().map_or_else(UnixTime::now, UnixTime), None) {
            context.complain(&format!("Warning: {why}"));
        }
        context.say(&format!(
            "The server is as in {path}. Later changes are lost, and tokens deleted since then are valid again."
        ));
        after_snapshot(context, &Access { client: client.clone(), directory: Some(server.home.cluster()) });
        name_admitted_boards(context, &client);
        if plan::master_config(&server.home)?.is_some_and(|config| config.bootstrap_expect() == Some(1)) {
            context.say("If you have added servers since then, this is a second cluster: see \"Split cluster\" in the manual's troubleshooting.");
        }
        self.name_losses(context, server);
        Ok(())
    }

    /// Copies the backup to the server's own. Later ones then get higher numbers than the user's old copies.
    fn continue_numbers(&self, server: &Server) -> Result<(), String> {
        Home::create(&server.backup_dir())?;
        let snapshot = server.backup_dir().join(&self.name);
        if snapshot.exists() {
            return Ok(());
        }
        if let Some(files) = &self.files {
            let beside = SavedFiles::beside(&snapshot);
            let written = files.encode().and_then(|bytes| whole_file::write(&beside, &bytes));
            written.map_err(|error| failed(&beside, &error))?;
        }
        whole_file::write(&snapshot, &self.snapshot).map_err(|error| failed(&snapshot, &error))
    }

    fn name_losses(&self, context: &mut Context<'_>, server: &Server) {
        context.say("Not restored:");
        match &self.files {
            Some(SavedFiles { manifest, .. }) => {
                manifest.unsaved.iter().for_each(|what| context.say(&format!("- {what}")));
                manifest.of_others.iter().for_each(|path| context.say(&format!("- {}", path.display())));
                for link in manifest.links.iter().filter(|link| !link.is_symlink()) {
                    context.say(&format!("- the link {}, which is a copy of its target now", link.display()));
                }
            }
            None => context.say(&format!(
                "- files that were only in {}, such as ui.hcl, and a gossip key that is not in the cluster directory",
                server.config_dir().display()
            )),
        }
        context
            .say("- the ELF files of releases: `device crashes` and `device logs` need -elf for the present firmware");
        context.say(
            "- other programs, and your files in other directories, such as scripts of checks and separate signing keys",
        );
        context.say(&format!("Emulated boards start with `{} device start NAME`.\n", context.product.command()));
    }
}

/// Says which boards have a valid token. The records only know of later removals if they are newer than the backup.
fn name_admitted_boards(context: &mut Context<'_>, client: &Client) {
    let boards = match client.list::<Value>("/v1/acl/tokens", &[]) {
        Ok(tokens) => {
            let policies = tokens.iter().flat_map(|token| links(token, "Policies")).map(|link| text(link, "Name"));
            let names = policies.filter(|name| is_policy_name(name)).map(|name| &name[ROLE.len() + 1..]);
            one_line(&Vec::from_iter(BTreeSet::from_iter(names)).join(", "))
        }
        Err(error) => format!("all of the backup, because the tokens cannot be read: {error}"),
    };
    if !boards.is_empty() {
        context.say(&format!(
            "These boards are admitted: {boards}\nIf you have removed or replaced one of them since the backup, its old token \
             may work again. Repeat `device remove` or `device replace` for it."
        ));
    }
}

/// The config files have absolute paths, so the server must run as it did.
fn check_runner(context: &Context<'_>, server: &Server, saved: &SavedFiles) -> Result<(), String> {
    let (runner, home) = (saved.manifest.setup.runner, &saved.manifest.home);
    if server.record.runner != runner {
        return Err(other_cluster(context, server));
    }
    match runner {
        Runner::Systemd if !control::has_service() => {
            Err("The server of this backup was a system service. Restore it on a machine with systemd and the package"
                .into())
        }
        Runner::Systemd => server.check_rights(context, "setup -restore=…"),
        Runner::User if *home != server.home.path => Err(format!(
            "The server of this backup had its files in {}. Restore it as a user with that home directory, or with \
             XDG_DATA_HOME={}",
            home.display(),
            home.parent().unwrap_or(home).display()
        )),
        Runner::User => Ok(()),
    }
}

/// Whether this machine still has files of the backup's cluster. Those of another cluster are an error.
fn is_here(context: &Context<'_>, server: &Server, saved: &SavedFiles) -> Result<bool, String> {
    let certificate = |bytes: &[u8]| CertificateDer::from_pem_slice(bytes).ok();
    let saved = saved.authority().ok_or("This backup lacks the cluster directory. Name an older one")?;
    let folders = [server.master_dir(), server.config_dir()];
    let present: Vec<_> =
        folders.iter().filter_map(|folder| certificate(&fs::read(folder.join(AUTHORITY)).ok()?)).collect();
    if present.iter().any(|present| *present != saved && !agent_rpc::tls::is_same_authority(present, &saved)) {
        return Err(other_cluster(context, server));
    }
    Ok(!present.is_empty())
}

fn other_cluster(context: &Context<'_>, server: &Server) -> String {
    let places = match server.record.runner {
        Runner::Systemd => ", and the files in /etc/lictor, /var/lib/lictor and /var/lib/lictor-backup",
        Runner::User => "",
    };
    format!(
        "This machine has another cluster than the backup, so nothing was changed. If you have created that by mistake, run \
         `{} stop`, and move these away: {}{places}",
        server.command(context),
        server.home.path.display()
    )
}

/// Whether this is the file of a service or check that the agent has deleted itself. A loss would take its directory too.
fn was_deregistered(server: &Server, path: &Path) -> bool {
    let folders = ["registered", "watched"].map(|name| server.data_dir().join(name));
    !path.exists() && folders.iter().any(|folder| path.starts_with(folder) && folder.exists())
}

/// Copies lost files of the master copy back from the config directory, where they are newer than in any backup.
fn refill_master_copy(server: &Server) -> Result<(), String> {
    for name in server.record.installed.keys() {
        let (from, to) = (server.config_dir().join(name), server.master_dir().join(name));
        if install::is_lost(&to) && !install::is_lost(&from) {
            let bytes = short(&from, &from.display().to_string())?;
            write(server, &to, &SavedFile { mode: 0o600, bytes })?;
        }
    }
    Ok(())
}

/// Writes the files that are lost, and returns their paths. It stops the server for that.
fn write_lost<'a>(server: &Server, files: &'a BTreeMap<PathBuf, &SavedFile>) -> Result<Vec<&'a Path>, String> {
    let mut written = Vec::new();
    for (path, file) in files {
        let is_lost = if file.bytes.is_empty() { !path.exists() } else { install::is_lost(path) };
        if !is_lost {
            continue;
        }
        if written.is_empty() {
            control::pause(server)?;
        }
        write(server, path, file)?;
        written.push(path.as_path());
    }
    if server.record.runner == Runner::Systemd {
        control::systemctl(&["daemon-reload"])?;
    }
    Ok(written)
}

/// Saves what the server has now. Somebody may have used it since it has lost its data.
fn keep_present_data(context: &mut Context<'_>, server: &Server) -> Result<(), String> {
    let archive = backup::download(&server.connect(context, &server.management_token())?);
    let archive = archive.map_err(|why| format!("Error saving the server's present data: {why}"))?;
    let path = server.backup_dir().join(backup::BEFORE_RESTORE);
    whole_file::write(&path, &archive).map_err(|error| failed(&path, &error))?;
    context.say(&format!("What the server had before this restore is in {}.", path.display()));
    Ok(())
}

/// Writes a file of a stopped server. In the directory of the agent or of the user, it gets their owner.
pub(super) fn write(server: &Server, path: &Path, file: &SavedFile) -> Result<(), String> {
    let folder = path.parent().unwrap_or(path);
    // The agent must not make root write other files for it.
    let is_agents_link =
        |part: &&Path| part.is_symlink() && part.parent().is_some_and(|it| it.starts_with(server.data_dir()));
    if let Some(link) = path.ancestors().find(is_agents_link) {
        return Err(format!("{} is a link. Remove it, and repeat this command", link.display()));
    }
    install::delete(&path.with_added_extension("new"))?;
    Home::create(folder)?;
    let written = whole_file::write(path, &file.bytes)
        .and_then(|()| os::set_mode(path, file.mode))
        .and_then(|()| os::inherit_owner(path));
    written.map_err(|error| failed(path, &error))?;
    if path.starts_with(plan::CONSUL_CONFIG) {
        control::let_agent_read(path, Path::new(plan::CONSUL_CONFIG))?;
    }
    Ok(())
}

/// Replaces the management token in an outdated copy of the cluster directory, if the cluster only knows that of the backup.
fn take_valid_token(
    context: &mut Context<'_>,
    server: &Server,
    files: &BTreeMap<PathBuf, &SavedFile>,
) -> Result<(), String> {
    let path = server.management_token();
    let Some(saved) = files.get(&path).map(|file| String::from_utf8_lossy(&file.bytes)) else { return Ok(()) };
    if !first_token::is_unknown(context, server, &path)?
        || server.connect(context, &path)?.token_of(saved.trim()).is_err()
    {
        return Ok(());
    }
    if secrets::is_replaced(server, MANAGEMENT, saved.trim())? {
        return snapshot::differences::replace_token(context, server, saved.trim());
    }
    context.complain(&format!(
        "Warning: the cluster does not know the token in {}, so that file gets the backup's",
        path.display()
    ));
    folder::write(&path, &saved)
}

fn failed(path: &Path, error: &io::Error) -> String {
    format!("Error writing {}: {}", path.display(), io_error_text(error))
}
