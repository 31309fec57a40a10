//! `stop`: stops the server of `setup`.

use super::{
    CommandKind, Spec,
    context::{Context, Outcome},
    flags,
    own_server::{
        control,
        home::Home,
        server::{NAME, Server},
    },
};

pub(super) const SPEC: Spec = Spec {
    path: "stop",
    synopsis: "Stops the server that setup has started",
    usage: "",
    about: "Stops the server on this machine, its backups and its socket units, also for the next boot. Its data stays, and `{cmd} setup` \
            starts it again. Emulated boards keep running.\n\n\
            $ sudo {cmd} stop",
    kind: CommandKind::Leaf {
        flags: |command| command,
        run: |context, matches| {
            if flags::is_given(matches, "args") {
                return Err("This command takes no arguments. `device stop NAME` stops an emulated board".into());
            }
            own_server(context)
        },
    },
    ours: true,
};

/// Stops the server of this user.
pub(super) fn own_server(context: &mut Context<'_>) -> Outcome {
    let mut server = Server::load(Home::find(context)?)?.ok_or("You have not set up a server on this machine")?;
    server.check_rights(context, SPEC.path)?;
    control::stop(&mut server)?;
    context.say(&format!("{NAME} is stopped. `{} setup` starts it again.", server.command(context)));
    Ok(())
}
