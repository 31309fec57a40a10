//! `device start` and `device stop`: switch emulated boards on and off.

use std::time::Duration;

use clap::ArgMatches;

use super::options;
use crate::cli::{
    CommandKind, Spec,
    context::{Context, Outcome},
    device::{
        cable::{emulated::Emulator, joining::Waiter},
        error::{self, Error},
        record::{
            access::{self, Access},
            change::Intent,
            registry::Registry,
        },
    },
    flags,
    interrupt::Interrupt,
};

pub(crate) const START: Spec = Spec {
    path: "device start",
    synopsis: "Switches an emulated board on",
    usage: "[options] NAME...",
    about: "Starts boards of `{cmd} device setup -board=emulated` again, and waits until they have joined.\n\n\
            $ {cmd} device start oven",
    kind: CommandKind::Leaf {
        flags: |command| {
            options::cluster(command).args([
                flags::text("firmware", "path", "Run this ELF file from now on, or the one in this directory."),
                flags::text("timeout", "duration", "How long to wait until a board has joined. The default is 2m."),
            ])
        },
        run: start,
    },
    ours: true,
};

pub(crate) const STOP: Spec = Spec {
    path: "device stop",
    synopsis: "Cuts the power of an emulated board",
    usage: "[options] NAME...",
    about: "Ends the emulator at once, as a power cut would. The board keeps its flash and its token.\n\n\
            $ {cmd} device stop oven",
    kind: CommandKind::Leaf { flags: |command| command.arg(options::cluster_flag()), run: stop },
    ours: true,
};

fn start(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let names = names(matches)?;
    let timeout = flags::duration(matches, "timeout", "2m")?;
    let firmware = flags::value(matches, "firmware");
    let access = Access::required(context, matches)?;
    let interrupt = Interrupt::listen()?;
    error::all(names.iter().map(|name| switch_on(context, &access, name, firmware, timeout, &interrupt)))
}

pub(super) fn stop(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let names = names(matches)?;
    let directory = access::directory(context, matches)?;
    error::all(names.iter().map(|name| {
        let emulator = Emulator::new(&directory, name);
        if !emulator.exists() {
            return Err(Error::NotEmulated(name.clone()));
        }
        let done = if emulator.stop()? { "has lost its power" } else { "was already off" };
        context.say(&format!("{name} {done}. `{} device start {name}` starts it again.", context.product.command()));
        Ok(())
    }))
}

/// Starts an emulated board unless it runs, and waits until it has joined.
pub(super) fn switch_on(
    context: &mut Context<'_>,
    access: &Access,
    name: &str,
    firmware: Option<&str>,
    timeout: Duration,
    interrupt: &Interrupt,
) -> Result<(), Error> {
    interrupt.check()?;
    let emulator = access.directory.as_deref().map(|directory| Emulator::new(directory, name));
    let emulator = emulator.filter(Emulator::exists).ok_or_else(|| Error::NotEmulated(name.to_owned()))?;
    let mut registry = Registry::read(access)?;
    let board = registry.board(name)?;
    registry.check(&board, Intent::Set)?;
    let name = &board.record.name;
    emulator.check_address(name)?;
    if let Some(firmware) = firmware {
        emulator.set_firmware(name, firmware)?;
    }
    let mut waiter = Waiter::new(&access.client, name, timeout, interrupt)?;
    if emulator.is_running() {
        waiter.accept_present_start();
    } else {
        emulator.start().map_err(|why| format!("Error starting {name}: {why}"))?;
    }
    let report =
        waiter.wait(context, Some(&emulator), &format!("`device set {name}` gives it its current settings."))?;
    context.say(&report);
    Ok(())
}

fn names(matches: &ArgMatches) -> Result<Vec<String>, &'static str> {
    Some(flags::values(matches, "args")).filter(|names| !names.is_empty()).ok_or("Missing NAME argument")
}
