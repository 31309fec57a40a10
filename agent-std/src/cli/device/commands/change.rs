//! `device set`, `device replace` and `device rotate`: change a board that has a record.

use agent_rollout::Goal;
use clap::{Arg, ArgMatches, Command};

use super::options;
use crate::cli::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Failure, Outcome, single},
    device::{
        delivery::Request,
        error::Error,
        ota::{configure::Options, key, stages},
        output_file,
        record::{State, access::Access, change::Intent, edit::Edit, registry::Registry},
        sleeping,
    },
    flags,
    interrupt::Interrupt,
};

pub(crate) const SET: Spec = Spec {
    path: "device set",
    synopsis: "Changes a setting of a board, by cable or over the air",
    usage: "[options] NAME",
    about: "Changes what the flags name, and keeps all other settings. The board gets them over the air with -key, or on \
            USB with -cable. An emulated board needs neither, and nor do -site, -no-site, -service and -watch-key.\n\n\
            Over the air, the board restarts with the new settings, and rolls back unless it is healthy with them within \
            ten minutes. So for a new Wi-Fi password, start this command while the old one still works. When the board \
            leaves the router's list of clients, change the password there at once. For several boards, open a second \
            network, and move each with -wifi. If the old password is gone, you need the cable.\n\n\
            The board also gets the servers' current addresses and gossip keys, even if you name no setting.\n\n\
            $ {cmd} device set pump -wifi-password-file=- -key=release.key\n\
            $ {cmd} device set oven -node-meta=room:attic -cable\n\
            $ {cmd} device set pump -site=acme",
    kind: CommandKind::Leaf {
        flags: |command| {
            common(command).args(routes()).args(options::settings()).args([
                unset(),
                flags::advanced(flags::switch("replace-key", "Send settings that no longer have the key of -key.")),
            ])
        },
        run: |context, matches| run(context, matches, Intent::Set),
    },
    ours: true,
};

pub(crate) const REPLACE: Spec = Spec {
    path: "device replace",
    synopsis: "Puts new hardware in the place of a board",
    usage: "[options] NAME",
    about: "Flashes the board on USB with the settings of NAME and a new token, and then deletes the old token. The name, \
            the site, the history and an open alert stay. For another kind of board, pass -board.\n\n\
            $ {cmd} device replace oven\n\
            $ {cmd} device replace oven -board=esp32-c6",
    kind: CommandKind::Leaf {
        flags: |command| {
            let force = flags::switch("force", "Also lock out a board that still runs.");
            common(command).args(options::settings()).args([unset(), force])
        },
        run: |context, matches| run(context, matches, options::replacement(matches)),
    },
    ours: true,
};

pub(crate) const ROTATE: Spec = Spec {
    path: "device rotate",
    synopsis: "Gives a board a new token, or a sleeping device a new key",
    usage: "[options] NAME",
    about: "Gives the board a new token, over the air with -key, or on USB with -cable. An emulated board needs neither. \
            Both tokens hold until the board runs with the new one, so you can repeat an interrupted command.\n\n\
            Whoever uses the old token meanwhile can read the new one. If the board was stolen, use `{cmd} device \
            remove`.\n\n\
            A sleeping device gets a new key, which goes to the file of -out. Its old key stops working within a second.\n\n\
            $ {cmd} device rotate pump -key=release.key\n\
            $ {cmd} device rotate kitchen -out=kitchen.key",
    kind: CommandKind::Leaf {
        flags: |command| common(command).args(routes()),
        run: |context, matches| run(context, matches, Intent::Rotate),
    },
    ours: true,
};

/// How the settings reach the board.
enum Route {
    File(String),
    Air(Box<Options>),
    Cable,
    /// The user has named none.
    Default,
}

fn common(command: Command) -> Command {
    let out = flags::text("out", "file", "Write the image to this file, instead of to the board. It has secrets.");
    options::cluster(command).args([out, options::settings_file()]).args(options::hardware().map(flags::advanced))
}

fn routes() -> [Arg; 4] {
    [
        flags::text("key", "file", "Send the settings over the air, signed with this private key from `device key`."),
        flags::switch(
            "cable",
            "Write the settings to the board on USB, which must be this one. Its firmware stays, unless you pass \
             -firmware.",
        ),
        flags::advanced(flags::text(
            "watch",
            "duration",
            "With -key: how long the board must be healthy. The default is 30s.",
        )),
        flags::advanced(flags::list(
            "ignore",
            "id",
            "With -key: a service or check that may be missing or worse than before.",
        )),
    ]
}

fn unset() -> Arg {
    flags::list("unset", "setting", "Remove a setting that `device show` lists, such as wifi or node_meta.room.")
}

fn run(context: &mut Context<'_>, matches: &ArgMatches, intent: Intent) -> Outcome {
    let name = single(&flags::values(matches, "args"), "Missing NAME argument")?;
    output_file::keep_messages_out(context, flags::value(matches, "out"));
    let route = route(context, matches)?;
    let mut cable = options::cable(matches)?;
    cable.writes_firmware = intent.is_replacement() || cable.kind.firmware.is_some();
    let access = match Access::required(context, matches) {
        // Only a sleeping device can do without a cluster directory.
        Err(no_cluster @ Error::NoCluster { .. }) if intent == Intent::Rotate => {
            let client = Client::connect(context, matches)?.with_hints();
            let why = match sleeping::records::exists(&client, &name) {
                Ok(true) => return rotate_sleeping_device(context, matches, &client, &name),
                Ok(false) => format!("There is no sleeping device {name}"),
                Err(why) => why,
            };
            return Err(format!("{why}\nA board needs its cluster directory. {no_cluster}").into());
        }
        access => access?,
    };
    let mut registry = Registry::read(&access)?;
    let board = registry.board(&name)?;
    let is_board = board.record.is_admitted() || !board.tokens.is_empty();
    if intent == Intent::Rotate && !is_board && sleeping::records::exists(&access.client, &name)? {
        return rotate_sleeping_device(context, matches, &access.client, &name);
    }
    registry.check(&board, intent)?;
    let mut edit = match intent {
        Intent::Rotate => Edit::default(),
        _ => Edit { unset: flags::values(matches, "unset"), ..options::edit(context, matches)? },
    };
    options::read_settings_file(context, matches, &mut edit)?;
    let mut request = Request { access: &access, name: name.clone(), intent, edit };

    let is_only_for_servers = intent == Intent::Set && request.edit.names_rights() && !request.edit.names_settings();
    let lacks_settings = board.record.state != State::Absent
        && board.record.current_settings().is_none()
        && request.edit.image.is_none();
    let ends_emulator = request.emulator().exists() && !matches!(route, Route::File(_));
    if intent == Intent::Replace && registry.nodes.is_alive(&name) && !board.tokens.is_empty() && !ends_emulator {
        return Err(Error::StillRuns(name).into());
    }
    match route {
        Route::Default if is_only_for_servers => request.in_cluster(context)?,
        _ if lacks_settings => return Err(Error::UnknownSettings(name).into()),
        Route::File(path) => request.to_file(context, &path)?,
        Route::Air(options) => request.over_the_air(context, *options)?,
        // Whichever board is on USB would become this one.
        Route::Default if !intent.is_replacement() && !request.emulator().exists() => {
            registry.check_air(&board.record)?;
            return Err(Failure::Usage(format!(
                "Say how {name} gets its settings: over the air with -key=FILE, which is the private key from `device key`, or \
                 on USB with -cable."
            )));
        }
        Route::Cable | Route::Default => {
            let hardware = request.connect(context, &board.record, &cable)?;
            request.by_cable(context, &cable, &hardware, &Interrupt::listen()?)?;
        }
    }
    Ok(())
}

fn rotate_sleeping_device(context: &mut Context<'_>, matches: &ArgMatches, client: &Client, name: &str) -> Outcome {
    flags::refuse(matches, &["settings"], "needs a board")?;
    match flags::value(matches, "out") {
        None | Some("" | "-") => Err(Error::Sleeps(name.to_owned()).into()),
        Some(out) => sleeping::rotate::run(context, client, name, out),
    }
}

fn route(context: &mut Context<'_>, matches: &ArgMatches) -> Result<Route, Error> {
    let hardware = options::hardware();
    let of_cable = [options::names(&hardware), vec!["cable"]].concat();
    flags::excludes(matches, "out", &["key"])?;
    for flag in ["key", "out"] {
        flags::excludes(matches, flag, &of_cable)?;
    }
    for flag in ["watch", "ignore", "replace-key"] {
        flags::needs(matches, flag, "key")?;
    }
    if let Some(path) = flags::optional(matches, "key") {
        let key = key::read(path, &mut options::files(context, matches))?;
        let plan = stages::plan(matches, Goal::Settings, "30s")?;
        let replaces_key = flags::is_given(matches, "replace-key");
        return Ok(Route::Air(Box::new(Options {
            key,
            plan,
            replaces_key,
            gossip: None,
            allows_insecure: false,
            is_dry: false,
        })));
    }
    Ok(match flags::value(matches, "out") {
        Some(path) => Route::File(path.to_owned()),
        None if of_cable.iter().any(|flag| *flag != "timeout" && flags::is_given(matches, flag)) => Route::Cable,
        None => Route::Default,
    })
}
