//! `connect`: the commands of the service mesh. Those that need Envoy only say what to use instead.

pub(super) mod ca;
pub(super) mod proxy;

use super::{CommandKind, Spec};

pub(super) const GROUP: Spec = Spec {
    path: "connect",
    synopsis: "Interact with Consul Connect",
    usage: "<subcommand> [options] [args]",
    about: "Commands for the service mesh, in which services prove their names with certificates. `{cmd} intention` says \
            which of them may connect to which.\n\n$ {cmd} connect ca get-config",
    kind: CommandKind::Group,
    ours: false,
};

pub(super) const ENVOY: Spec = Spec {
    path: "connect envoy",
    synopsis: "Runs or Configures Envoy as a Connect proxy (not available)",
    usage: "",
    about: "This command is not available, because agents do not configure Envoy. Run `{cmd} connect proxy -sidecar-for ID` \
            instead, or let the agent be the proxy with the setting `lictor { proxies = true }`.",
    kind: CommandKind::Missing,
    ours: false,
};

pub(super) const EXPOSE: Spec = Spec {
    path: "connect expose",
    synopsis: "Expose a Connect-enabled service through an Ingress gateway (not available)",
    usage: "",
    about: "This command is not available, because ingress gateways need Envoy. To reach a service from outside the mesh, \
            run `{cmd} connect proxy -service CALLER -upstream NAME:PORT`, or use Traefik with connectAware.",
    kind: CommandKind::Missing,
    ours: false,
};

#[cfg(test)]
mod tests {
    use crate::cli::tests::consul;

    #[test]
    fn missing_commands_name_another_way_whatever_their_flags() {
        for args in [&["connect", "envoy", "-sidecar-for", "web"][..], &["connect", "expose", "-port=80"]] {
            let ran = consul(args);
            assert!(ran.code == 1 && ran.out.is_empty(), "{ran:?}");
            assert!(ran.err.contains("not available") && ran.err.contains("`consul connect proxy "), "{ran:?}");
        }
    }
}
