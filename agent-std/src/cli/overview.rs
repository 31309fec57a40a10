//! The groups and summaries of the commands in `lictor -h`. Under the name `consul`, the list stays Consul's.

use super::Spec;

/// The headings, each with its commands in the order in which they are shown. Every top-level command is in exactly
/// one group.
pub(super) const GROUPS: &[(&str, &[&str])] = &[
    (
        "Common commands",
        &["setup", "status", "agent", "cluster", "device", "services", "acl", "backup", "snapshot", "stop"],
    ),
    ("Problems and alerts", &["history", "silence", "notify"]),
    ("Nodes and members", &["members", "catalog", "join", "leave", "force-leave", "maint", "rtt"]),
    ("Key/value store and automation", &["kv", "lock", "watch", "event", "exec", "query"]),
    (
        "Configuration and troubleshooting",
        &["validate", "configtest", "reload", "monitor", "info", "debug", "operator"],
    ),
    ("Security", &["tls", "keygen", "keyring", "login", "logout"]),
    ("Service mesh", &["connect", "intention", "config"]),
    ("Other commands", &["version", "completion", "man"]),
];

/// The same for `lictor device -h`.
pub(super) const DEVICE_GROUPS: &[(&str, &[&str])] = &[
    ("Boards", &["setup", "list", "show", "set", "replace", "rotate", "remove", "start", "stop", "restore"]),
    ("Troubleshooting", &["crashes", "logs", "restart", "identify"]),
    ("OTA updates", &["key", "sign", "update"]),
    ("Sleeping devices", &["add"]),
    ("Advanced", &["provision", "flash", "configure", "credentials", "policy", "admit", "report"]),
];

/// The text below the groups.
pub(super) const FIRST_STEPS: &str = concat!(
    "First steps:\n",
    "    sudo lictor setup    Makes this machine a secure server\n",
    "    lictor device setup  Adds a board, or an emulated one\n",
    "    lictor status        Shows what works, and what does not\n",
    "    lictor agent -dev    Starts a test agent that stores nothing\n",
    "    lictor COMMAND -h    Shows the flags and examples of a command\n",
    "\n",
    "Tutorial and manual: ",
    env!("CARGO_PKG_REPOSITORY"),
    "\n",
);

/// Lictor's summaries of commands whose [`Spec::synopsis`] has to stay the text that Consul prints.
const SUMMARIES: &[(&str, &str)] = &[
    ("acl", "Enables access control, and manages tokens and policies"),
    ("acl auth-method", "Manages auth methods, with which programs log in"),
    ("acl binding-rule", "Manages binding rules, which give logins their permissions"),
    ("acl bootstrap", "Creates the first management token"),
    ("acl policy", "Manages policies, which are sets of permissions"),
    ("acl role", "Manages roles, which are sets of policies"),
    ("acl set-agent-token", "Sets a token of the agent"),
    ("acl token", "Manages tokens"),
    ("agent", "Runs an agent, as a server or a client"),
    ("catalog", "Lists the nodes, services and datacenters in the catalog"),
    ("config", "Manages config entries, such as defaults for services"),
    ("connect", "Runs a sidecar proxy, and manages the mesh's CA"),
    ("connect ca", "Manages the certificate authority (CA) of the service mesh"),
    ("debug", "Records logs and metrics in an archive for a bug report"),
    ("event", "Sends a custom event to the members"),
    ("exec", "Runs a command on remote agents"),
    ("force-leave", "Marks a failed member as left"),
    ("info", "Shows the agent's internal statistics"),
    ("intention", "Allows or denies connections between services"),
    ("join", "Joins the agent to a cluster"),
    ("keygen", "Generates a gossip encryption key"),
    ("keyring", "Lists and rotates the gossip encryption keys"),
    ("kv", "Reads, writes, exports and imports keys"),
    ("leave", "Makes the agent leave the cluster and shut down"),
    ("lock", "Runs a command while holding a distributed lock"),
    ("login", "Gets an ACL token from an auth method"),
    ("logout", "Revokes the token of a login"),
    ("maint", "Turns maintenance mode on or off for a node or service"),
    ("members", "Lists the members of the cluster: servers, clients, boards"),
    ("monitor", "Streams the agent's log"),
    ("operator", "Manages Raft peers and autopilot, and recovers lost quorum"),
    ("operator raft", "Manages Raft peers, the leader and recovery"),
    ("operator raft remove-peer", "Removes a server from the Raft configuration"),
    ("reload", "Reloads the agent's config files"),
    ("services", "Lists, registers and deregisters services"),
    ("snapshot", "Saves and restores the state of the servers, without files"),
    ("snapshot inspect", "Verifies a snapshot file, and shows its metadata"),
    ("snapshot restore", "Restores the state of the servers from a snapshot file"),
    ("snapshot save", "Saves the state of the servers to a snapshot file"),
    ("tls", "Creates a certificate authority (CA) and certificates"),
    ("validate", "Checks config files and config directories for errors"),
    ("version", "Prints the version"),
    ("watch", "Runs a command when keys, services or checks change"),
];

/// Returns the description of a command in Lictor's lists, manual pages and completions.
pub(super) fn summary(spec: &Spec) -> &'static str {
    SUMMARIES.iter().find(|(path, _)| *path == spec.path).map_or(spec.synopsis, |(_, summary)| summary)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{commands, find};

    #[test]
    fn each_command_of_device_is_in_one_group() {
        let mut grouped: Vec<&str> = DEVICE_GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        let mut all: Vec<&str> = commands().iter().filter_map(|spec| spec.path.strip_prefix("device ")).collect();
        grouped.sort_unstable();
        all.sort_unstable();
        assert_eq!(grouped, all);
        assert!(DEVICE_GROUPS[0].1.len() <= 10);
    }

    #[test]
    fn only_consuls_commands_have_a_second_summary() {
        for (path, _) in SUMMARIES {
            assert!(find(path).is_some_and(|spec| !spec.ours), "{path}");
        }
    }
}
