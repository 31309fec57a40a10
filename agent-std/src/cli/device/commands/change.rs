//! `device set`, `device replace` and `device rotate`: change boards that have records.

use std::collections::BTreeMap;

use agent_rollout::Goal;
use clap::{Arg, ArgMatches, Command};

use super::{
    options,
    selection::{self, Selection},
};
use crate::cli::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome, single},
    device::{
        cable::emulated::Emulator,
        cluster::signing_key::SigningKey,
        delivery::{
            Cable, Request,
            air::{self, Air},
        },
        error::{self, Error},
        image::site::Wanted,
        names,
        ota::{configure::Options, key, stages},
        output_file,
        record::{access::Access, change::Intent, edit::Edit, registry::Registry},
        sleeping,
    },
    flags,
    interrupt::Interrupt,
};

pub(crate) const SET: Spec = Spec {
    path: "device set",
    synopsis: "Changes a setting of boards, over the air or by cable",
    usage: "[options] NAME... | -site=NAME | -where=KEY=VALUE | -all",
    about: "Changes what the flags name, and keeps all other settings. A board gets them over the air, or on USB with -cable. An \
            emulated board restarts with them. -site, -no-site, -service and -watch-key only concern the servers.\n\n\
            Without names, -site selects the boards of a site. Beside names, it moves them there.\n\n\
            Over the air, a board restarts with the new settings, and rolls back unless it is healthy with them within ten \
            minutes. Several boards go in groups, as in `{cmd} device update`. If you repeat the command, it skips those \
            that are done.\n\n\
            For a new Wi-Fi password, start this command while the old one still works. All boards get it at once. When they \
            leave the router's list of clients, change the password there. If the old password is gone, you need the cable.\n\n\
            Before you replace a router, add the next network with -second-wifi. Afterwards, pass the old one to -remove-wifi.\n\n\
            A board also gets the servers' current addresses and gossip keys, even if you name no setting.\n\n\
            $ {cmd} device set -site=acme -wifi-password-file=-\n\
            $ {cmd} device set oven -node-meta=room:attic -cable\n\
            $ {cmd} device set pump fan -site=acme",
    kind: CommandKind::Leaf {
        flags: |command| {
            let replace_key =
                flags::switch("replace-key", "Send settings that no longer have the key that signs them.");
            let command = common(command).args(selection::flags()).args(routes()).args(options::settings());
            let command = command.mut_arg("site", |flag| {
                flag.help("Without names: select the boards of this site. With names: bind them to it, and hide other sites from them.")
            });
            let flashed = flags::switch(
                "flashed",
                "Only confirm the pending settings, because you have flashed the board with its newest file of -out.",
            );
            command.args(removals()).args([flags::advanced(flashed), flags::advanced(replace_key)])
        },
        run: |context, matches| run(context, matches, Selection::read(matches, true)?, Intent::Set),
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
            common(command).args(options::settings()).args(removals()).arg(force)
        },
        run: |context, matches| {
            let name = single(&flags::values(matches, "args"), "Missing NAME argument")?;
            run(context, matches, Selection::Names(vec![name]), options::replacement(matches))
        },
    },
    ours: true,
};

pub(crate) const ROTATE: Spec = Spec {
    path: "device rotate",
    synopsis: "Gives boards new tokens, or a sleeping device a new key",
    usage: "[options] NAME... | -site=NAME | -where=KEY=VALUE | -all",
    about: "Gives each board a new token: over the air, in groups as in `{cmd} device update`, or on USB with -cable. Both tokens \
            hold until the board runs with the new one, so you can repeat an interrupted command.\n\n\
            Whoever uses the old token meanwhile can read the new one. If the board was stolen, use `{cmd} device \
            remove`.\n\n\
            A sleeping device gets a new key, which goes to the file of -out. Its old key stops working within a second.\n\n\
            $ {cmd} device rotate pump\n\
            $ {cmd} device rotate -site=acme\n\
            $ {cmd} device rotate kitchen -out=kitchen.key",
    kind: CommandKind::Leaf {
        flags: |command| {
            common(command)
                .args(selection::flags())
                .args(selection::more_flags())
                .args(routes())
                .arg(options::pending())
        },
        run: |context, matches| run(context, matches, Selection::read(matches, false)?, Intent::Rotate),
    },
    ours: true,
};

const FLASHED_ALONE: &str = "-flashed only confirms what is pending. Make a further change with another command";
const ONLY_FOR_CABLE: &str = "is only for the cable, and for emulated boards";

/// How the settings reach a board.
#[derive(Clone, Copy, PartialEq)]
enum Route<'a> {
    File(&'a str),
    Cable,
    /// Over the air, or into an emulator.
    Default,
}

/// What a command is to do, to whichever boards.
struct Job<'a> {
    matches: &'a ArgMatches,
    access: &'a Access,
    intent: Intent,
    edit: Edit,
    cable: Cable,
}

fn common(command: Command) -> Command {
    let out = flags::text("out", "file", "Write the image to this file, instead of to the board. It has secrets.");
    options::cluster(command).args([out, options::settings_file()]).args(options::hardware().map(flags::advanced))
}

fn routes() -> Vec<Arg> {
    let key =
        flags::text("key", "file", "The private key that signs settings over the air. The default is the cluster's.");
    let cable = flags::switch(
        "cable",
        "Write the settings to the board on USB, which must be this one. Its firmware stays, unless you pass -firmware.",
    );
    let stages = stages::flags("How long a board must be healthy before it keeps the settings. The default is 30s.");
    let stages = stages.map(|flag| if flag.get_id() == "dry-run" { flag } else { flags::advanced(flag) });
    [key, cable].into_iter().chain(stages).collect()
}

/// Returns the names of the flags that only have an effect over the air.
fn air_flags() -> Vec<&'static str> {
    stages::NAMES.into_iter().filter(|name| *name != "dry-run").chain(["key", "replace-key"]).collect()
}

fn removals() -> [Arg; 2] {
    [
        flags::list("unset", "setting", "Remove a setting that `device show` lists, such as wifi or node_meta.room."),
        flags::list("remove-wifi", "name", "Remove one of two Wi-Fi networks. The other one stays, with its password."),
    ]
}

fn run(context: &mut Context<'_>, matches: &ArgMatches, selection: Selection, intent: Intent) -> Outcome {
    output_file::keep_messages_out(context, flags::value(matches, "out"));
    let route = route(matches)?;
    let is_flashed = flags::is_given(matches, "flashed");
    let one = selection.single().filter(|_| !flags::is_given(matches, "dry-run") && !is_flashed);
    if is_flashed && route != Route::Default {
        return Err(FLASHED_ALONE.into());
    }
    if one.is_none() && route != Route::Default {
        return Err("A file or the cable is for one NAME, and has no -dry-run".into());
    }
    let mut cable = options::cable(matches)?;
    cable.writes_firmware = intent.is_replacement() || cable.kind.firmware.is_some();
    let access = match (Access::required(context, matches), one) {
        // Only a sleeping device can do without a cluster directory.
        (Err(no_cluster @ Error::NoCluster { .. }), Some(name)) if intent == Intent::Rotate => {
            let client = Client::connect(context, matches)?.with_hints();
            let why = match sleeping::records::exists(&client, name) {
                Ok(true) => return rotate_sleeping_device(context, matches, &client, name),
                Ok(false) => format!("There is no sleeping device {name}"),
                Err(why) => why,
            };
            return Err(format!("{why}\nA board needs its cluster directory. {no_cluster}").into());
        }
        (access, _) => access?,
    };
    let Some(name) = one else {
        let names = selection.resolve(context, &access, None)?;
        let mut edit = read_edit(context, matches, intent)?;
        if selection.single().is_none() {
            options::confirm_password(context, matches, &edit)?;
        }
        if selection.is_matching() {
            edit.site = if edit.site == Wanted::NoSite { Wanted::NoSite } else { Wanted::Unchanged };
        }
        return Job { matches, access: &access, intent, edit, cable }.change_all(
            context,
            &names,
            selection.single().is_none(),
        );
    };
    let mut registry = Registry::read(&access)?;
    let board = registry.board(name)?;
    let is_board = board.record.is_admitted() || !board.tokens.is_empty();
    if intent == Intent::Rotate && !is_board && sleeping::records::exists(&access.client, name)? {
        return rotate_sleeping_device(context, matches, &access.client, name);
    }
    registry.check(&board, intent)?;
    let job = Job { matches, access: &access, intent, edit: read_edit(context, matches, intent)?, cable };

    let is_emulated = job.is_emulated(name);
    let ends_emulator = is_emulated && !matches!(route, Route::File(_));
    if intent == Intent::Replace && registry.nodes.is_alive(name) && !board.tokens.is_empty() && !ends_emulator {
        return Err(Error::StillRuns(name.clone()).into());
    }
    let has_key = flags::is_given(matches, "key");
    match route {
        Route::Default if job.is_only_for_servers() => job.change_rights(context, std::slice::from_ref(name)),
        Route::File(path) => {
            job.edit.check_base(&board.record)?;
            Ok(job.request(name).to_file(context, path)?)
        }
        Route::Default if !intent.is_replacement() && (has_key || !is_emulated) => {
            job.edit.check_base(&board.record)?;
            registry.check_air(&board.record)?;
            flags::refuse(matches, &["timeout"], ONLY_FOR_CABLE)?;
            let options = job.options(context)?;
            job.air(false).run(context, std::slice::from_ref(name), BTreeMap::new(), options)
        }
        Route::Cable | Route::Default => {
            flags::refuse(matches, &air_flags(), "has no effect on an emulated board")?;
            Ok(job.by_cable(context, &mut registry, name, false, None)?)
        }
    }
}

fn read_edit(context: &mut Context<'_>, matches: &ArgMatches, intent: Intent) -> Result<Edit, Error> {
    let mut edit = match intent {
        Intent::Rotate => Edit { has_pending: flags::is_on(matches, "pending"), ..Edit::default() },
        _ => Edit {
            unset: flags::values(matches, "unset"),
            remove_wifi: options::network(matches, "remove-wifi")?,
            ..options::edit(context, matches)?
        },
    };
    options::read_settings_file(context, matches, &mut edit)?;
    Ok(edit)
}

impl<'a> Job<'a> {
    /// Changes boards without a cable. `is_fleet`: the user has not asked for exactly one.
    fn change_all(&self, context: &mut Context<'_>, names: &[String], is_fleet: bool) -> Outcome {
        if flags::is_given(self.matches, "flashed") {
            return self.confirm_flashed(context, names);
        }
        if is_fleet {
            self.edit.check_shared()?;
        }
        if self.is_only_for_servers() {
            return self.change_rights(context, names);
        }
        let (emulated, real): (Vec<String>, Vec<String>) =
            names.iter().cloned().partition(|name| self.is_emulated(name));
        if real.is_empty() {
            flags::refuse(self.matches, &air_flags(), "has no effect on emulated boards")?;
        }
        if emulated.is_empty() {
            flags::refuse(self.matches, &["timeout"], ONLY_FOR_CABLE)?;
        }
        let options = if real.is_empty() { None } else { Some(self.options(context)?) };
        let left_out = self.change_emulated(context, &emulated, is_fleet)?;
        match options {
            Some(options) => self.air(is_fleet).run(context, &real, left_out, options),
            None => air::fail_for(left_out),
        }
    }

    /// Restarts emulated boards with the change, one after the other. Returns those that have failed, and why.
    fn change_emulated(
        &self,
        context: &mut Context<'_>,
        names: &[String],
        is_fleet: bool,
    ) -> Result<BTreeMap<String, String>, Error> {
        let mut failed = BTreeMap::new();
        if names.is_empty() {
            return Ok(failed);
        }
        if flags::is_given(self.matches, "dry-run") {
            context
                .say(&format!("Dry run: these emulated boards would restart with the change: {}", names::some(names)));
            return Ok(failed);
        }
        let (mut registry, interrupt) = (Registry::read(self.access)?, Interrupt::listen()?);
        for name in names {
            if let Err(error) = self.by_cable(context, &mut registry, name, is_fleet, Some(&interrupt)) {
                if interrupt.has_come() {
                    return Err(error);
                }
                failed.insert(name.clone(), error.to_string());
            }
        }
        interrupt.check()?;
        Ok(failed)
    }

    fn change_rights(&self, context: &mut Context<'_>, names: &[String]) -> Outcome {
        flags::refuse(self.matches, &air_flags(), "has no effect, because no board needs new settings for this")?;
        if flags::is_given(self.matches, "dry-run") {
            let mut registry = Registry::read(self.access)?;
            error::all(names.iter().map(|name| {
                let mut board = registry.board(name)?;
                registry.plan_rights(&mut board, &self.edit)
            }))?;
            let what = match &self.edit.site {
                Wanted::Site(site) => format!("be bound to the site {site}"),
                Wanted::NoSite => "see all sites".to_owned(),
                Wanted::Unchanged => "get other rights".to_owned(),
            };
            context.say(&format!("Dry run: {} would {what}, and get no settings", names::count(names.len())));
            return Ok(());
        }
        let mut registry = Registry::lock(self.access)?;
        error::all(names.iter().map(|name| self.request(name).in_cluster(context, &mut registry)))
    }

    fn confirm_flashed(&self, context: &mut Context<'_>, names: &[String]) -> Outcome {
        if self.edit.names_settings() || self.edit.names_rights() {
            return Err(FLASHED_ALONE.into());
        }
        flags::refuse(
            self.matches,
            &[air_flags(), vec!["dry-run", "timeout"]].concat(),
            "has no effect with -flashed",
        )?;
        let mut registry = Registry::lock(self.access)?;
        let mut without_file = Vec::new();
        let outcome = error::all(names.iter().map(|name| {
            let has_file = self.request(name).confirm_flashed(context, &mut registry)?;
            without_file.extend((!has_file).then(|| name.clone()));
            Ok(())
        }));
        if !without_file.is_empty() {
            context.say(&format!("These boards have no pending file to confirm: {}", names::some(&without_file)));
        }
        outcome
    }

    /// Without an `interrupt`, it only listens for Ctrl-C after its questions.
    fn by_cable(
        &self,
        context: &mut Context<'_>,
        registry: &mut Registry,
        name: &str,
        is_fleet: bool,
        interrupt: Option<&Interrupt>,
    ) -> Result<(), Error> {
        let board = registry.board(name)?;
        self.edit.check_base(&board.record)?;
        let mut request = self.request(name);
        if is_fleet {
            request.edit = self.edit.for_one_of_many(context, &board.record);
        }
        let hardware = request.connect(context, &registry.nodes, &board.record, &self.cable)?;
        match interrupt {
            Some(interrupt) => request.by_cable(context, &self.cable, &hardware, interrupt),
            None => request.by_cable(context, &self.cable, &hardware, &Interrupt::listen()?),
        }
    }

    fn options(&self, context: &mut Context<'_>) -> Result<Options, Error> {
        let matches = self.matches;
        Ok(Options {
            key: match flags::value(matches, "key") {
                Some(path) => key::read(path, &mut options::files(context, matches))?,
                None => SigningKey::private_of(self.access.directory.as_deref())?,
            },
            plan: stages::plan(matches, Goal::Settings, "30s")?,
            replaces_key: flags::is_given(matches, "replace-key"),
            gossip: None,
            allows_insecure: false,
            is_dry: flags::is_given(matches, "dry-run"),
        })
    }

    fn air(&self, is_fleet: bool) -> Air<'a> {
        Air {
            access: self.access,
            intent: self.intent,
            edit: self.edit.clone(),
            is_fleet,
            has_cluster_key: flags::value(self.matches, "key").is_none(),
            has_groups: ["canary", "most", "pause", "tolerate"].iter().any(|flag| flags::is_given(self.matches, flag)),
        }
    }

    fn request(&self, name: &str) -> Request<'a> {
        Request { access: self.access, name: name.to_owned(), intent: self.intent, edit: self.edit.clone() }
    }

    /// With `-key`, the boards get their settings too, as the user asks.
    fn is_only_for_servers(&self) -> bool {
        let is_only_about_rights = self.edit.names_rights() && !self.edit.names_settings();
        self.intent == Intent::Set && is_only_about_rights && !flags::is_given(self.matches, "key")
    }

    fn is_emulated(&self, name: &str) -> bool {
        self.access.directory.as_deref().is_some_and(|directory| Emulator::new(directory, name).exists())
    }
}

fn rotate_sleeping_device(context: &mut Context<'_>, matches: &ArgMatches, client: &Client, name: &str) -> Outcome {
    flags::refuse(matches, &["settings"], "needs a board")?;
    match flags::value(matches, "out") {
        None | Some("" | "-") => Err(Error::Sleeps(name.to_owned()).into()),
        Some(out) => sleeping::rotate::run(context, client, name, out),
    }
}

fn route(matches: &ArgMatches) -> Result<Route<'_>, Error> {
    let hardware = options::hardware();
    let of_cable = [options::names(&hardware), vec!["cable"]].concat();
    flags::excludes(matches, "out", &of_cable)?;
    flags::excludes(matches, "key", &of_cable)?;
    let by_cable = of_cable.into_iter().find(|flag| *flag != "timeout" && flags::is_given(matches, flag));
    for flag in by_cable.into_iter().chain(["out"]) {
        flags::excludes(matches, flag, &air_flags())?;
    }
    Ok(match flags::value(matches, "out") {
        Some(path) => Route::File(path),
        None if by_cable.is_some() => Route::Cable,
        None => Route::Default,
    })
}
