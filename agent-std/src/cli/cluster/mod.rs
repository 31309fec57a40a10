//! `cluster`: prepares a cluster whose traffic is encrypted, and whose agents have tokens.

mod certificates;
pub(super) mod create;
pub(super) mod folder;
mod history;
pub(super) mod renew;
mod running;
mod shared;
pub(super) mod update;

pub(super) use certificates::AUTHORITY;
pub(super) use shared::Choices;

use super::{CommandKind, Spec, context::Context};

pub(super) const GROUP: Spec = Spec {
    path: "cluster",
    synopsis: "Sets up a secure cluster, and renews its certificates",
    usage: "<subcommand> [options]",
    about: "Generates the certificates, keys, tokens and config files for the machines of a new cluster.\n\n\
            $ {cmd} cluster create -server=10.0.0.1 -server=10.0.0.2 -server=10.0.0.3 -client=10.0.0.4",
    kind: CommandKind::Group,
    ours: true,
};

/// Calls `work` with a context that prints nothing and has these environment variables.
pub(super) fn silently<T>(
    context: &Context<'_>,
    env: &dyn Fn(&str) -> Option<String>,
    work: impl FnOnce(&mut Context<'_>) -> T,
) -> T {
    work(&mut Context {
        product: context.product,
        input: &mut std::io::empty(),
        out: &mut std::io::sink(),
        err: &mut std::io::sink(),
        env,
        terminal: <_>::default(),
    })
}
