//! `cluster create`: writes certificates, the gossip key, tokens and settings for each machine of a new cluster.

#[cfg(test)]
mod repeat_tests;

use std::{
    collections::HashSet,
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
};

use clap::ArgMatches;

use super::{
    certificates::{self, AUTHORITY},
    folder::{self, ALERTS_FILE, Acls, CHANNEL_FILE, Config, GATEWAY_FILE, LAN_FILE, Machine, Tokens},
    running::{self, Running},
    shared::{self, Choices, Cluster},
    update,
};
use crate::cli::{
    CommandKind, Spec,
    context::{Context, Outcome, none},
    flags,
    input::credentials,
    own_server::{
        home::{check_agent, cluster_directory},
        server::Server,
    },
};

pub(in crate::cli) const SPEC: Spec = Spec {
    path: "cluster create",
    synopsis: "Generates certificates, keys, tokens and config files for each machine",
    usage: "[options]",
    about: "Writes a config directory for each machine of a new cluster, with everything that its agent needs for \
            TLS, encrypted gossip and ACLs. Copy each directory to its machine and start the servers. Then {cmd} acl \
            enable activates the tokens.\n\n\
            $ {cmd} cluster create -server=10.0.0.1 -server=10.0.0.2 -server=10.0.0.3 -client=10.0.0.4\n\n\
            To add, replace or remove machines, repeat the command on a running server, and list all current \
            machines. It takes the datacenter from the cluster directory and the gossip key from the cluster. In \
            existing files, it only updates bootstrap_expect, retry_join and encrypt.\n\n\
            Servers get the file boards.hcl, which enables the encrypted channel for boards. In a running cluster, \
            copy it only after all servers are upgraded.",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http(command).args([
                flags::switch("bootstrap", {
                    "Let the listed servers bootstrap the cluster. Use it if those that are no longer listed are \
                     permanently gone, or have never run."
                }),
                flags::list("client", "address", {
                    "A machine with a client: its address, or NAME=ADDRESS. May be given several times."
                }),
                flags::text("config-dir", "string", {
                    "The config directory on each machine. The default is /etc/lictor."
                }),
                flags::text("data-dir", "string", "The data directory on each machine. The default is /var/lib/lictor."),
                flags::text("datacenter", "string", "The datacenter. The default is dc1."),
                flags::text("dir", "string", "The cluster directory to write to. The default is cluster, or that of `setup`."),
                flags::list("gateway", "name", {
                    "Make the server or client with this name or address a gateway for sleeping and MQTT devices. `acl enable` \
                     lets it write all nodes and services. May be given several times."
                }),
                flags::list("server", "address", {
                    "A machine with a server: its address, or NAME=ADDRESS. May be given several times."
                }),
            ])
        },
        run,
    },
    ours: true,
};

/// The content of [`CHANNEL_FILE`].
const CHANNEL: &str = "# Boards call this server through an encrypted channel, whose key is their ACL token.\n\
                       lictor {\n  board_channel = true\n\n  \
                       # A dead board stays in the catalog until it is removed.\n  keep_dead_boards = true\n}\n";
/// The content of [`GATEWAY_FILE`].
const GATEWAY: &str = "# Sleeping devices report to this agent, on UDP port 8304. With `mqtt`, it also adds the devices of a broker.\n\
                       lictor {\n  devices {\n    # mqtt = \"mqtts://USER:PASSWORD@broker.example\"\n  }\n}\n";

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    none(&flags::values(matches, "args"))?;
    let given = |flag: &str| flags::value(matches, flag).filter(|text| !text.is_empty());
    let folder = directory(context, matches, given("dir").unwrap_or(folder::DEFAULT))?;
    let configs = folder::configs(&folder)?;
    let machines = machines(&flags::values(matches, "server"), &flags::values(matches, "client"), &configs)?;
    let gateways = gateways(&flags::values(matches, "gateway"), &machines)
        .map_err(|why| format!("{why}. The cluster directory is {}", folder.display()))?;
    if machines.iter().filter(|machine| machine.is_server).count() == 2 {
        context.complain(
            "Warning: two servers are worse than one, because the cluster stops when either of them fails. Use one, \
             three or five.",
        );
    }
    let datacenter = shared::datacenter(given("datacenter"), &machines, &configs)?;
    let (configs, elsewhere): (Vec<_>, Vec<_>) = configs.into_iter().partition(|config| config.is_in(&datacenter));
    let choices = Choices {
        config_dir: given("config-dir"),
        data_dir: given("data-dir"),
        may_bootstrap: flags::is_on(matches, "bootstrap"),
    };
    let running = running::query(context, matches, &folder, &configs);
    let cluster = Cluster::find(context, &choices, running, &folder, datacenter, (&machines, &configs))?;
    let is_growing = configs.len() == 1 && machines.len() > 1 && cluster.rivals.is_empty();
    let updated = update_files(context, &folder, &cluster, &machines, &configs)?;
    for config in elsewhere {
        context.say(&format!("==> Skipped {}, which is in another datacenter", folder.join(config.name).display()));
    }
    if !folder.join(AUTHORITY).exists() {
        certificates::authority(context, &folder)?;
        context.say(&format!(
            "==> New cluster: {} has its own certificate authority (CA) and gossip key",
            folder.display()
        ));
    }
    let (mut extended, mut needs_upgrade) = (Vec::new(), false);
    for machine in &machines {
        let own = folder.join(&machine.name);
        let exists = own.join("agent.hcl").exists();
        if !exists {
            write(context, &folder, machine, &cluster)?;
        }
        if !exists && machine.is_server {
            inherit_files(&folder, &configs, &own)?;
        }
        let added = add_files(&folder, &machine.name, gateways.contains(&machine))?;
        if !exists {
            context.say(&format!("==> Saved {}, for {}", own.display(), machine.address));
        } else if added.is_empty() {
            if !updated.contains(&machine.name) {
                context.say(&format!("==> {} exists already, and stays as it is", own.display()));
            }
        } else {
            context.say(&format!("==> {} exists already, and gets {}", own.display(), added.join(" and ")));
            extended.push(machine.name.as_str());
            needs_upgrade |= added.contains(&CHANNEL_FILE);
        }
    }
    if let Some(server) = Server::of_user(context).filter(|server| server.home.cluster() == folder) {
        if is_growing {
            explain_growth(context, &server);
            return Ok(());
        }
        let command = server.command(context);
        let is_alone = machines.len() == 1 && configs.len() == 1 && cluster.rivals.is_empty();
        if is_alone && updated.is_empty() && !extended.is_empty() && server.answers() {
            // In the other order, a new gateway would be refused until its next sync, which is long enough for an alert.
            context.say(&format!(
                "\nNext:\n\n\
                 1. Run `{} acl enable`, which gives the server's token its permissions.\n\
                 2. Run `{command} setup`, which installs the files, and restarts the server.",
                context.product.command()
            ));
            return Ok(());
        }
        context.say(&format!("\nOn this machine, `{command} setup` copies the files, and restarts the server."));
    }
    explain_changes(context, &cluster, &updated);
    if needs_upgrade {
        context.say(&format!(
            "\nIf the cluster runs, upgrade all servers first: older versions do not start with {CHANNEL_FILE}."
        ));
    }
    if !extended.is_empty() {
        let names = extended.join(", ");
        context.say(&format!("\nRunning agents need their new files, and a restart, one at a time: {names}"));
    }
    context.say(&format!(
        "\nCopy the contents of each directory to {} on its machine, and start the servers. Then run this:\n\n    {} \
         acl enable{}\n\n\
         Keep {} safe: its other files give access to everything.",
        cluster.config_dir.display(),
        context.product.command(),
        if folder == Path::new(folder::DEFAULT) { String::new() } else { format!(" -dir={}", folder.display()) },
        folder.display()
    ));
    Ok(())
}

/// Writes the files of a cluster with one server, which does not run yet.
///
/// # Errors
/// The text names the file.
pub(in crate::cli) fn single_server(
    context: &Context<'_>,
    folder: &Path,
    server: &Machine,
    choices: &Choices<'_>,
) -> Result<(), String> {
    let machines = std::slice::from_ref(server);
    let configs = folder::configs(folder)?;
    let datacenter = shared::datacenter(None, machines, &configs)?;
    let cluster = Cluster::find(context, choices, Running::default(), folder, datacenter, (machines, &configs))?;
    cluster.save(folder)?;
    if !folder.join(AUTHORITY).exists() {
        certificates::authority(context, folder)?;
    }
    write(context, folder, server, &cluster)?;
    add_files(folder, &server.name, false).map(drop)
}

/// Returns the directory to write to. That of `setup` is only taken if one of its servers is listed, because the user may
/// also want a second cluster.
fn directory(context: &mut Context<'_>, matches: &ArgMatches, given: &str) -> Result<PathBuf, String> {
    let servers = flags::values(matches, "server");
    let found = cluster_directory(context, given);
    let is_listed = |config: &Config| {
        servers.iter().any(|text| text.rsplit('=').next().and_then(|address| address.parse().ok()) == config.address)
    };
    if !folder::configs(&found)?.iter().any(is_listed) {
        if found != Path::new(given) {
            context.complain(&format!(
                "Warning: no -server is a machine of your cluster in {}, so this is another cluster, in ./{given}. If an \
                 address is mistyped, delete that directory",
                found.display()
            ));
        }
        return Ok(PathBuf::from(given));
    }
    check_agent(context, matches, given).map(|()| found)
}

/// Saves what the machines share, and updates their config files. Writes nothing if one of these cannot be updated.
/// Returns the listed machines whose files have changed.
fn update_files(
    context: &mut Context<'_>,
    folder: &Path,
    cluster: &Cluster,
    machines: &[Machine],
    configs: &[Config],
) -> Result<Vec<String>, String> {
    let is_listed = |config: &Config| machines.iter().any(|machine| machine.name == config.name);
    let updates = configs.iter().map(|config| update::of(config, is_listed(config), cluster));
    let updates = updates.collect::<Result<Vec<_>, _>>()?;
    cluster.save(folder)?;
    let mut updated = Vec::new();
    for (config, update) in configs.iter().zip(updates) {
        if let Some(update) = update {
            folder::write(&config.path, &update.text)?;
            context.say(&format!("==> Updated {} in {}", update.settings.join(", "), config.path.display()));
            updated.extend(is_listed(config).then(|| config.name.clone()));
        }
        if !is_listed(config) {
            context.say(&format!(
                "==> {} is not listed. To remove that machine, run `{} leave` there if its agent has joined, stop and \
                 disable the agent, delete its config files and its data there, and then delete the directory",
                folder.join(&config.name).display(),
                context.product.command()
            ));
        }
    }
    Ok(updated)
}

/// Says how the single server of `setup` gets company. It restarts last, so that others answer in the meantime.
fn explain_growth(context: &mut Context<'_>, server: &Server) {
    context.say(&format!(
        "\nNext:\n\n\
         1. Run `{} acl enable`, which activates the new tokens.\n\
         2. Copy the contents of each new directory to /etc/lictor on its machine, and start the agent there.\n\
         3. Run `{} setup` here, which restarts this server with its new files.",
        context.product.command(),
        server.command(context)
    ));
}

/// Says what to do after the servers or the gossip key have changed.
fn explain_changes(context: &mut Context<'_>, cluster: &Cluster, updated: &[String]) {
    if !updated.is_empty() {
        context.say(&format!(
            "\nCopy the new agent.hcl to these machines, and restart them one at a time, before you start new \
             machines. With the old file, one that loses its data may not find the cluster, or bootstrap a second \
             one: {}",
            updated.join(", ")
        ));
    }
    if !cluster.rivals.is_empty() {
        context.say(&format!(
            "\nThe servers get bootstrap_expect = 0, so they only join the existing cluster. Former servers may still \
             run on {}. When those have left and the listed ones have joined, repeat this command on a running \
             server. If they are permanently gone or have never run, repeat it with -bootstrap.",
            shared::list(&cluster.rivals)
        ));
    }
}

/// Returns the machines that the flags describe. `known` are those that have a folder.
fn machines(servers: &[String], clients: &[String], known: &[Config]) -> Result<Vec<Machine>, String> {
    if servers.is_empty() {
        return Err(
            "List the servers with -server=ADDRESS, also when you add a client: clients find the cluster through them"
                .to_owned(),
        );
    }
    let mut machines = Vec::new();
    for (kind, is_server, given) in [("server", true, servers), ("client", false, clients)] {
        let mut numbers = 1..;
        for text in given {
            let (name, address) = text.split_once('=').map_or((None, text.as_str()), |(name, rest)| (Some(name), rest));
            let address: IpAddr = address.parse().map_err(|_| {
                format!("-{kind}={text}: {address:?} is not an IP address. Write ADDRESS or NAME=ADDRESS")
            })?;
            // A machine keeps its name, also if others are gone. A new one gets a number that nobody has had.
            let at_address = || known.iter().filter(|config| config.address == Some(address));
            let before = at_address().find(|config| config.is_server() == is_server).or_else(|| at_address().next());
            let named = |name: &str| known.iter().find(|config| config.name.eq_ignore_ascii_case(name));
            let name = match name.or(before.map(|config| config.name.as_str())) {
                Some(name) => named(name).map_or(name, |config| &config.name).to_owned(),
                None => {
                    let mut free = numbers.by_ref().map(|number| format!("{kind}-{number}"));
                    free.find(|name| named(name).is_none()).unwrap_or_default()
                }
            };
            if let Some(other) = named(&name).and_then(|config| config.address).filter(|other| *other != address) {
                return Err(format!(
                    "-{kind}={text}: {name} has the address {other}. Choose another name, or delete the directory of \
                     {name} if that machine is gone"
                ));
            }
            if named(&name).is_some_and(|config| config.is_server() != is_server) {
                return Err(format!(
                    "-{kind}={text}: {name} is not a {kind}. To make it one, delete its directory and repeat this \
                     command. Then replace all its config files on the machine"
                ));
            }
            // The name is also that of a folder, and part of a DNS name.
            let is_name = !name.is_empty()
                && name.len() <= 63
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
                && !name.starts_with('-');
            if !is_name {
                return Err(format!("-{kind}={text}: use 1 to 63 letters, digits and dashes for the name"));
            }
            machines.push(Machine { name, address, is_server });
        }
    }
    let (mut names, mut addresses) = (HashSet::new(), HashSet::new());
    for machine in &machines {
        if !names.insert(machine.name.to_ascii_lowercase()) {
            return Err(format!("Two machines are called {}: give each its own name", machine.name));
        }
        if !addresses.insert(machine.address) {
            return Err(format!("Two machines have the address {}", machine.address));
        }
    }
    Ok(machines)
}

/// Returns the machines that `-gateway` names.
fn gateways<'a>(given: &[String], machines: &'a [Machine]) -> Result<Vec<&'a Machine>, String> {
    let find = |text: &String| {
        let is_it = |machine: &&Machine| machine.name.eq_ignore_ascii_case(text) || text.parse() == Ok(machine.address);
        machines.iter().find(is_it).ok_or_else(|| {
            let names = machines.iter().map(|machine| machine.name.as_str()).collect::<Vec<_>>().join(", ");
            format!("-gateway={text}: choose one of the machines ({names}), or add one with -client=NAME=ADDRESS")
        })
    };
    given.iter().map(find).collect()
}

/// Gives a new server the files of `notify setup` and `setup -lan`, because any server may have to take over.
fn inherit_files(folder: &Path, known: &[Config], own: &Path) -> Result<(), String> {
    for name in [ALERTS_FILE, LAN_FILE] {
        let mut files = known.iter().filter(|config| config.is_server()).map(|it| folder.join(&it.name).join(name));
        if let Some(file) = files.find(|file| file.exists())
            && !own.join(name).exists()
        {
            folder::write(&own.join(name), &credentials(&file, &file.display().to_string())?)?;
        }
    }
    Ok(())
}

/// Writes the config files for boards and devices that a machine lacks, and returns their names. They are files of their
/// own, so that an existing `agent.hcl` keeps the user's changes.
fn add_files(folder: &Path, machine: &str, is_gateway: bool) -> Result<Vec<&'static str>, String> {
    let has_channel =
        folder::is_server(folder, machine)? && !folder::has_own_setting(folder, machine, "board_channel")?;
    let mut added = Vec::new();
    for (is_wanted, file, text) in [(has_channel, CHANNEL_FILE, CHANNEL), (is_gateway, GATEWAY_FILE, GATEWAY)] {
        let path = folder.join(machine).join(file);
        if is_wanted && !path.exists() {
            folder::write(&path, text)?;
            added.push(file);
        }
    }
    Ok(added)
}

/// Writes the folder of a machine. Its settings come last, so that an interrupted command continues here.
fn write(context: &Context<'_>, folder: &Path, machine: &Machine, cluster: &Cluster) -> Result<(), String> {
    let own = folder.join(&machine.name);
    // A certificate without settings is left over from an interrupted command. Everything else in the folder belongs to
    // the user.
    for file in certificates::files(machine, &cluster.datacenter) {
        let left = own.join(file);
        match fs::remove_file(&left) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(format!("Error removing {}: {error}", left.display()));
            }
            _ => {}
        }
    }
    folder::write_acls(folder, &machine.name, &Acls { denies: true, tokens: Some(Tokens::new()) })?;
    fs::copy(folder.join(AUTHORITY), own.join(AUTHORITY))
        .and_then(|_| fs::File::options().write(true).open(own.join(AUTHORITY))?.sync_all())
        .map_err(|error| format!("Error copying {AUTHORITY} to {}: {error}", own.display()))?;
    certificates::create(context, machine, &cluster.datacenter, &own)?;
    folder::write(&own.join("agent.hcl"), &settings(machine, cluster))
}

/// Returns the text of the file `agent.hcl`.
fn settings(machine: &Machine, cluster: &Cluster) -> String {
    let Machine { name, address, is_server } = machine;
    let Cluster { datacenter, config_dir, data_dir, gossip_key, bootstrap_expect, retry_join, .. } = cluster;
    let path = |file: &str| quoted(&config_dir.join(file).display().to_string());
    let [certificate, key] = certificates::files(machine, datacenter);
    let join: Vec<String> = retry_join.iter().map(|server| quoted(&server.to_string())).collect();
    let mut text = format!(
        "node_name  = {}\ndatacenter = {}\ndata_dir   = {}\nbind_addr  = {}\nretry_join = [{}]\n",
        quoted(name),
        quoted(datacenter),
        quoted(data_dir),
        quoted(&address.to_string()),
        join.join(", ")
    );
    text += "\n# The machines may start in any order. By default, one that comes before the servers waits for 30 s.\n\
             retry_interval = \"2s\"\n";
    if *is_server {
        text += &format!("\nserver           = true\nbootstrap_expect = {bootstrap_expect}\nui               = true\n");
    } else {
        text += "\n# The services here stay in the catalog while the agent restarts. `leave` removes them.\n\
                 leave_on_terminate = false\n";
    }
    text + &format!(
        "\nencrypt                = {}\nca_file                = {}\ncert_file              = {}\n\
         key_file               = {}\nverify_incoming        = true\nverify_outgoing        = true\n\
         verify_server_hostname = true\n",
        quoted(gossip_key),
        path(AUTHORITY),
        path(&certificate),
        path(&key),
    )
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use agent_base::product::Product;
    use agent_config::{
        AclDefault, Settings,
        load::{self, Sources},
    };

    use super::*;
    use crate::cli::tests::{Ran, run_with};

    fn create(folder: &Path, args: &[&str]) -> Ran {
        let dir = format!("-dir={}", folder.display());
        // On a real machine, the files are in another folder.
        let config_dir = format!("-config-dir={}", folder.join("server-1").display());
        run_with(Product::Lictor, &[&["cluster", "create", &dir, &config_dir], args].concat(), &[], "")
    }

    fn settings(folder: PathBuf) -> Settings {
        let written = load::read_all(&Sources { paths: vec![folder], ..Sources::default() });
        Settings::resolve(written.and_then(load::Loaded::whole).unwrap(), false).unwrap()
    }

    #[test]
    fn each_machine_gets_settings_that_an_agent_accepts() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let flags = ["-server=127.0.0.1", "-server=127.0.0.2", "-server=127.0.0.3", "-client=web=127.0.0.4"];
        let ran = create(folder, &flags);
        assert_eq!((ran.code, ran.err.as_str()), (0, ""));
        let (server, client) = (settings(folder.join("server-1")), settings(folder.join("web")));
        assert!(server.server && !client.server);
        assert_eq!([&server, &client].map(|machine| machine.retry_interval.as_secs()), [2, 2]);
        assert_eq!((server.node_name.as_str(), client.node_name.as_str()), ("server-1", "web"));
        assert!(server.acl.enabled && server.acl.default_policy == AclDefault::Deny);
        assert_ne!(server.acl.tokens.agent, client.acl.tokens.agent);
        for secret in ["gossip-key", "server-1/agent.hcl", "server-1/acl.hcl", "web/dc1-client-consul-0-key.pem"] {
            let mode = fs::metadata(folder.join(secret)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{secret}");
        }

        // A machine is added later, and the others stay as they are.
        let before = fs::read(folder.join("server-1/agent.hcl")).unwrap();
        let ran = create(folder, &[&flags[..], &["-client=db=127.0.0.5"]].concat());
        assert_eq!(ran.code, 0, "{}", ran.err);
        assert_eq!(fs::read(folder.join("server-1/agent.hcl")).unwrap(), before);
        assert_eq!(settings(folder.join("db")).node_name, "db");
    }

    #[test]
    fn existing_machines_get_the_channel_and_a_gateway() {
        let folder = tempfile::tempdir().unwrap();
        let (folder, flags) = (folder.path(), ["-server=127.0.0.1", "-client=web=127.0.0.4"]);
        let has = |name: &str| {
            let lictor = settings(folder.join(name)).lictor.clone();
            (lictor.board_channel, lictor.devices.is_some())
        };
        assert_eq!(create(folder, &flags).code, 0);
        assert_eq!([has("server-1"), has("web")], [(true, false), (false, false)]);

        // Earlier releases did not write this file.
        fs::remove_file(folder.join("server-1").join(CHANNEL_FILE)).unwrap();
        let ran = create(folder, &[&flags[..], &["-gateway=127.0.0.1", "-gateway=Web"]].concat());
        assert!(ran.out.contains("upgrade all servers first") && ran.out.contains("time: server-1, web"), "{ran:?}");
        assert_eq!([has("server-1"), has("web")], [(true, true), (false, true)]);

        // The user's changes stay.
        fs::write(folder.join("server-1").join(CHANNEL_FILE), "lictor { board_channel = false }").unwrap();
        assert!(!create(folder, &flags).out.contains("upgrade"));
        assert_eq!(has("server-1"), (false, true));
    }

    #[test]
    fn a_replaced_machine_gets_settings_of_its_own() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        assert_eq!(create(folder, &["-server=127.0.0.1", "-client=127.0.0.4", "-client=127.0.0.5"]).code, 0);
        // The fourth machine is gone, and a sixth one is new.
        let ran = create(folder, &["-server=127.0.0.1", "-client=127.0.0.5", "-client=127.0.0.6"]);
        assert_eq!(ran.code, 0, "{}", ran.err);
        let address = |name: &str| settings(folder.join(name)).bind_addr.to_string();
        assert_eq!(["client-1", "client-2", "client-3"].map(address), ["127.0.0.4", "127.0.0.5", "127.0.0.6"]);
        let ran = create(folder, &["-server=127.0.0.1", "-client=client-1=127.0.0.7"]);
        assert!(ran.err.contains("client-1 has the address 127.0.0.4"), "{}", ran.err);
    }

    #[test]
    fn an_interrupted_command_continues_and_keeps_other_files() {
        let folder = tempfile::tempdir().unwrap();
        let own = folder.path().join("web");
        fs::create_dir(&own).unwrap();
        for (file, text) in [("mine.txt", "mine"), ("dc1-client-consul-0.pem", "half")] {
            fs::write(own.join(file), text).unwrap();
        }
        let ran = create(folder.path(), &["-server=127.0.0.1", "-client=web=127.0.0.4"]);
        assert_eq!((ran.code, ran.err.as_str()), (0, ""));
        assert_eq!(fs::read_to_string(own.join("mine.txt")).unwrap(), "mine");
        assert!(fs::read_to_string(own.join("dc1-client-consul-0.pem")).unwrap().contains("BEGIN CERTIFICATE"));
        assert!(own.join("agent.hcl").exists());
    }

    #[test]
    fn refusals_name_their_cause() {
        let folder = tempfile::tempdir().unwrap();
        for (args, why) in [
            (&["-client=10.0.0.4"][..], "List the servers with -server=ADDRESS"),
            (&["-server=web.example"], "-server=web.example: \"web.example\" is not an IP address."),
            (&["-server=a/b=10.0.0.1"], "-server=a/b=10.0.0.1: use 1 to 63 letters, digits and dashes"),
            (&["-server=10.0.0.1", "-server=10.0.0.1"], "Two machines have the address 10.0.0.1"),
            (&["-server=a=10.0.0.1", "-client=A=10.0.0.2"], "Two machines are called A"),
            (&["-server=10.0.0.1", "-gateway=gw"], "-gateway=gw: choose one of the machines (server-1)"),
            (&["-server=10.0.0.1", "x"], "Too many arguments"),
        ] {
            let ran = create(folder.path(), args);
            assert!(ran.code == 1 && ran.err.starts_with(why), "{args:?}: {}", ran.err);
        }
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
