//! `device setup`: adds a board with one command.

use clap::ArgMatches;

use super::{options, power};
use crate::cli::{
    CommandKind, Spec, ask,
    context::{Context, Outcome},
    device::{
        cable::{
            hardware::Hardware,
            model::{self, Kind},
        },
        delivery::{Cable, Request},
        error::{self, Error},
        record::{access::Access, change::Intent, edit::Edit, registry::Registry},
    },
    flags,
    interrupt::Interrupt,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device setup",
    synopsis: "Adds a board: flashes it, and waits until it has joined",
    usage: "[options] [NAME...]",
    about: "Adds a board to the cluster of `{cmd} setup`. It creates the board's token and settings, writes them to the \
            board together with the firmware, waits until the board has joined, and prints its DNS name. On a terminal, \
            it asks for what is missing. If it fails, it leaves nothing behind, so you can repeat it.\n\n\
            The firmware comes from the package lictor-firmware. An ESP32 needs the program espflash, and an STM32 \
            probe-rs. A Pico needs neither: hold its button BOOTSEL while you plug it in. A board that has firmware in C \
            gets only its settings, with -chip and -partition or -address. -board=emulated starts a board for each NAME \
            in QEMU, in the background.\n\n\
            The board gets the cluster's signing key, so `{cmd} device update` and `set` reach an ESP32 or a Pico without a cable.\n\n\
            $ {cmd} device setup\n\
            $ {cmd} device setup -board=esp32-c3 -node-meta=room:kitchen oven\n\
            $ {cmd} device setup -remote -site=acme pump\n\
            $ {cmd} device setup -chip=esp32c3 -partition=lictor -wifi=home oven\n\
            $ {cmd} device setup -board=emulated oven pump",
    kind: CommandKind::Leaf {
        flags: |command| {
            let stop = flags::advanced(flags::switch("stop", "The same as `device stop`."));
            options::cluster(command)
                .args(options::settings())
                .args(options::hardware())
                .args(options::former_verbs())
                .args([options::settings_file(), stop])
        },
        run,
    },
    ours: true,
};

/// What happens for one name.
enum Job<'a> {
    Flash(Box<Request<'a>>, Box<Hardware>),
    /// A repeated command starts an emulated board again.
    Start(String),
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let mut names = flags::values(matches, "args");
    names.iter().try_for_each(|name| check_name(name))?;
    if flags::is_on(matches, "stop") {
        let command = SPEC.command();
        let others =
            command.get_arguments().filter_map(clap::Arg::get_long).filter(|name| !["stop", "cluster"].contains(name));
        flags::excludes(matches, "stop", &others.collect::<Vec<_>>())?;
        return power::stop(context, matches);
    }
    let intent = options::intent(matches)?;
    let mut cable = options::cable(matches)?;
    let access = Access::required(context, matches)?;
    let mut registry = Registry::read(&access)?;
    let mut edit = Edit { may_drop_meta: true, ..options::edit(context, matches)? };
    options::read_settings_file(context, matches, &mut edit)?;
    if names.is_empty() {
        if !cable.kind.is_named() {
            cable.kind.board = Some(model::ask_for_board(context)?.to_owned());
        }
        names.push(ask_for_name(context)?);
    }

    let mut jobs = Vec::new();
    for name in &names {
        let request = Request { access: &access, name: name.clone(), intent, edit: edit.clone() };
        let job = prepare(context, &mut registry, request, &cable);
        if names.len() > 1 && matches!(&job, Ok(Job::Flash(_, hardware)) if !hardware.model.is_emulated()) {
            return Err("Give one NAME: only emulated boards can be added together".into());
        }
        jobs.push(job);
    }
    let interrupt = Interrupt::listen()?;
    error::all(jobs.into_iter().map(|job| {
        interrupt.check()?;
        match job? {
            Job::Flash(request, hardware) => request.by_cable(context, &cable, &hardware, &interrupt),
            Job::Start(name) => {
                power::switch_on(context, &access, &name, cable.kind.firmware.as_deref(), cable.timeout, &interrupt)
            }
        }
    }))
}

/// Asks all questions about a board, while Ctrl-C still ends the command at once.
fn prepare<'a>(
    context: &mut Context<'_>,
    registry: &mut Registry,
    mut request: Request<'a>,
    cable: &Cable,
) -> Result<Job<'a>, Error> {
    let board = registry.board(&request.name)?;
    if request.intent.is_replacement() && registry.is_free(&board)? {
        request.intent = Intent::Add;
    }
    match (registry.check(&board, request.intent), request.emulator().kind()) {
        (Err(Error::NameInUse(name)), Some(own)) => {
            let is_same_kind = Kind { firmware: None, ..cable.kind.clone() }.or(Some(own.clone())) == own;
            if !is_same_kind || cable.port.is_some() || request.edit.names_settings() || request.edit.names_rights() {
                return Err(Error::NameInUse(name));
            }
            Ok(Job::Start(name))
        }
        (Err(error), _) => Err(error),
        (Ok(()), _) => {
            let hardware = request.connect(context, &registry.nodes, &board.record, cable)?;
            Ok(Job::Flash(request.into(), hardware.into()))
        }
    }
}

fn check_name(name: &str) -> Result<(), String> {
    let is_label = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if is_label && (1..=63).contains(&name.len()) && !name.starts_with('-') && !name.ends_with('-') {
        return Ok(());
    }
    Err(format!("{name:?} cannot be a DNS name: use letters, digits and dashes, as in kitchen-oven"))
}

fn ask_for_name(context: &mut Context<'_>) -> Result<String, String> {
    if !context.terminal.can_ask {
        return Err("Missing NAME argument".to_owned());
    }
    let mut name = String::new();
    ask::valid(context, |context| {
        name = ask::line(context, "Name of the board, such as oven")?;
        Ok(check_name(&name))
    })?;
    Ok(name)
}
