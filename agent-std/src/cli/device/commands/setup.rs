//! `device setup`: adds a board with one command. It runs `device provision` and `device flash`, and waits for the board.
//!
//! ```text
//! questions ─▶ provision ─▶ flash ─▶ wait ─▶ the board's DNS name
//!                  └──── on failure ────┴──▶ the token, the node and the files of a new board are deleted
//! ```

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use agent_base::text::io_error_text;
use agent_embedded::provision::Settings;
use clap::{ArgMatches, Command};

use super::{provision, remove};
use crate::cli::{
    CommandKind, Spec, ask,
    client::Client,
    cluster::folder,
    context::{Context, Outcome},
    device::{
        cable::{
            emulated::{self, Emulator},
            flash::Tool,
            hardware::Hardware,
            joining::Waiter,
            model::{self, Model},
        },
        revoked::Revoked,
    },
    files, flags,
    interrupt::Interrupt,
    nested,
    own_server::{
        home::{Home, check_agent, cluster_directory},
        server::Server,
    },
};

pub(crate) const SPEC: Spec = Spec {
    path: "device setup",
    synopsis: "Adds a board: provisions it, flashes it, and waits until it has joined",
    usage: "[options] [NAME...]",
    about: "Adds a board to the cluster of `{cmd} setup`. It creates the board's token and settings, writes them to the \
            board together with the firmware, waits until the board has joined, and prints its DNS name. On a terminal, \
            it asks for what is missing. If it fails, it leaves nothing behind, so you can repeat it.\n\n\
            The firmware comes from the package lictor-firmware. An ESP32 needs the program espflash, and an STM32 \
            probe-rs. A Pico needs neither: hold its button BOOTSEL while you plug it in.\n\n\
            A board that has firmware in C gets only its settings, with -chip and -partition or -address.\n\n\
            -board=emulated starts a board for each NAME in QEMU, in the background. -stop cuts its power, the command \
            with only its NAME starts it again, and `{cmd} device remove` ends it.\n\n\
            $ {cmd} device setup\n\
            $ {cmd} device setup -board=esp32-c3 -node-meta=room:kitchen oven\n\
            $ {cmd} device setup -chip=esp32c3 -partition=lictor -wifi=home oven\n\
            $ {cmd} device setup -board=emulated oven pump\n\
            $ {cmd} device setup -stop oven",
    kind: CommandKind::Leaf {
        flags: |command| {
            let provision = provision::SPEC.command();
            let shared = provision.get_arguments().filter(|flag| SHARED.contains(&flag.get_id().as_str()));
            let shared = shared.map(|flag| {
                let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
                flag.clone().help(without_condition(&help))
            });
            flags::http(command).args(shared).args([
                flags::text(
                    "board",
                    "name",
                    "The kind of board, such as esp32-c3, or emulated. With -chip: your product.",
                ),
                flags::text("chip", "name", "The chip of your own product, as for `device flash`."),
                flags::text(
                    "firmware",
                    "path",
                    "An ELF file, or a directory with firmware. The default is the package's.",
                ),
                flags::text(
                    "partition",
                    "name",
                    "ESP32: keep the firmware, and write the settings into this partition.",
                ),
                flags::text(
                    "address",
                    "number",
                    "Keep the firmware, and write the settings at this address in the flash.",
                ),
                flags::text(
                    "cluster",
                    "directory",
                    "The directory from `cluster create`. The default is that of `setup`.",
                ),
                flags::text("port", "path", "The USB port of an ESP32, or the drive of a Pico, if it is not found."),
                flags::text("wifi", "name", "The Wi-Fi network."),
                flags::text("wifi-password-file", "file", "File with its password, or \"-\" for standard input."),
                flags::text("timeout", "duration", "How long to wait until the board has joined. The default is 2m."),
                flags::switch("stop", "Cut the power of emulated boards."),
            ])
        },
        run,
    },
    ours: true,
};

/// The flags that `device provision` gets as they are.
const SHARED: [&str; 11] = [
    "remote",
    "heartbeat",
    "site",
    "no-site",
    "node-meta",
    "service",
    "watch-key",
    "update-key",
    "replace",
    "force",
    "keep-token",
];
/// The settings of a board that has joined, in its directory.
pub(crate) const IMAGE: &str = "settings.img";
/// The same until it has. If the command is killed, the next one finds the board's token there.
pub(crate) const NEW_IMAGE: &str = "new-settings.img";

/// What all boards of one command have in common.
struct Job<'a> {
    matches: &'a ArgMatches,
    cluster: PathBuf,
    client: Client,
    timeout: Duration,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let mut names = flags::values(matches, "args");
    names.iter().try_for_each(|name| check_name(name))?;
    let given = flags::value(matches, "cluster").unwrap_or(folder::DEFAULT);
    let cluster = cluster_directory(context, given);
    let cluster = std::path::absolute(&cluster).unwrap_or(cluster);
    if flags::is_on(matches, "stop") {
        refuse_flags(matches, &["stop", "cluster"], "cannot be used with -stop")?;
        return emulated::stop(context, &cluster, &names);
    }
    check_agent(context, matches, given)?;
    let job = Job::new(context, matches, cluster)?;
    let has_new_settings = ["replace", "keep-token"].iter().any(|flag| flags::is_on(matches, flag));
    let is_known = |name: &String| !has_new_settings && Emulator::new(&job.cluster, name).exists();
    let (known, new): (Vec<String>, Vec<String>) = names.iter().cloned().partition(is_known);
    let model = match new.is_empty() && !known.is_empty() && !flags::is_given(matches, "board") {
        true => None,
        false => Some(Model::choose(context, matches)?),
    };
    for name in &known {
        let why = format!("has no effect on {name}, which has its settings. Add -keep-token to change them");
        flags::refuse(matches, &SHARED, &why)?;
        flags::refuse(matches, &["chip", "partition", "address", "port", "wifi", "wifi-password-file"], &why)?;
        let emulator = Emulator::new(&job.cluster, name);
        if let Some(given) = flags::value(matches, "firmware")
            && emulator.set_firmware(given, model.as_ref())?
        {
            continue;
        }
        if model.as_ref().map_or(flags::is_given(matches, "firmware"), |model| !emulator.is(model)) {
            return Err(format!(
                "{name} is an emulated board with other firmware. To change that, use -stop first, and then -firmware. For \
                 another kind of board, choose another name, or pass -replace and -board"
            )
            .into());
        }
    }
    if names.is_empty() {
        names.push(ask_for_name(context)?);
    }
    let hardware = model.as_ref().map(|model| Hardware::find(context, matches, model, names.len())).transpose()?;
    let interrupt = Interrupt::listen()?;
    let mut failures = Vec::new();
    for name in names.iter().take_while(|_| !interrupt.has_come()) {
        let done = match (&model, &hardware) {
            (Some(model), Some(hardware)) if !known.contains(name) => {
                job.add(context, name, model, hardware, &interrupt)
            }
            _ => job.power_on(context, name, &interrupt),
        };
        failures.extend(done.err());
    }
    if failures.is_empty() {
        failures.extend(interrupt.check().err());
    }
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n\n").into()) }
}

impl<'a> Job<'a> {
    /// Checks that the cluster answers, before the user is asked anything.
    fn new(context: &Context<'_>, matches: &'a ArgMatches, cluster: PathBuf) -> Result<Self, String> {
        let timeout = flags::duration(matches, "timeout", "2m")?;
        if !cluster.is_dir() && !flags::is_given(matches, "cluster") {
            return Err(format!(
                "You have no cluster yet: run `sudo {} setup` first. If another user has done that, run this command as \
                 that user",
                context.product.command()
            ));
        }
        let client = Client::for_folder(context, matches, Some(&cluster))?;
        if let Err(error) = client.read("/v1/status/leader", &[]) {
            let own = Server::of_user(context).filter(|server| server.home.cluster() == cluster && !server.answers());
            return Err(match own {
                Some(server) => format!("The server is not running: start it with `{} setup`", server.command(context)),
                None => format!("Error querying the agent: {error}"),
            });
        }
        Ok(Job { matches, cluster, client, timeout })
    }

    /// Provisions and flashes one board, and waits for it.
    fn add(
        &self,
        context: &mut Context<'_>,
        name: &str,
        model: &Model,
        hardware: &Hardware,
        interrupt: &Interrupt,
    ) -> Result<(), String> {
        let (folder, emulator) = (folder::board(&self.cluster, name), Emulator::new(&self.cluster, name));
        let image = folder.join(NEW_IMAGE);
        let mut args = nested::pass_on(self.matches, &SHARED);
        args.extend(hardware.wifi_flags());
        // A command that was killed may have left the board running. It stays the same board.
        let is_same_board = flags::is_on(self.matches, "keep-token") || (image.exists() && emulator.is(model));
        let ports = model.is_emulated().then(|| emulator.lock_ports()).transpose()?;
        if model.is_emulated() {
            args.push(format!("-advertise={}", emulator.free_address(&self.client)?));
        }
        args.push(format!("-out={}", image.display()));
        let mut waiter = Waiter::new(&self.client, name, self.timeout, interrupt)?;
        let previous = self.previous_image(&folder)?;
        Home::create(&folder)?;
        let flash = |context: &mut Context<'_>| hardware.flash(context, self.matches, model, &image, interrupt);
        if let Err(why) = self.provision(context, name, args, hardware.wifi_password(), flash) {
            forget_draft(&folder);
            return Err(why);
        }
        drop(ports);
        if flags::is_on(self.matches, "replace") {
            waiter.accept_present_start();
        }
        // An emulated board with this name gives way to the new one.
        let started = emulator.discard(is_same_board).and_then(|()| match model.tool {
            Tool::Qemu(_) => emulator.create(model, &image).and_then(|()| emulator.start(&image)),
            Tool::ProbeRs(_) | Tool::Espflash(_) => Ok(()),
        });
        let joined =
            started.and_then(|()| waiter.wait(context, model.is_emulated().then_some(&emulator), &hardware.advice()));
        let is_new = !["replace", "keep-token"].iter().any(|flag| flags::is_on(self.matches, flag));
        match joined {
            // A removal would delete the previous image too.
            Err(why) if is_new && previous.is_none() => Err(format!("{why}\n{}", self.undo(context, name))),
            joined => {
                previous.map_or(Ok(()), |previous| keep_copy(context, &folder, &previous))?;
                fs::rename(&image, folder.join(IMAGE))
                    .map_err(|error| format!("Error renaming {}: {}", image.display(), io_error_text(&error)))?;
                joined.map(|report| context.say(&report))
            }
        }
    }

    /// Returns the image in a board's directory, unless it has no token or a revoked one.
    fn previous_image(&self, folder: &Path) -> Result<Option<Vec<u8>>, String> {
        let Some(image) = files::previous(&folder.join(IMAGE).display().to_string()) else { return Ok(None) };
        let revoked = Revoked::read(&self.client, &self.cluster)?;
        Ok(provision::channel_token(&image).is_some_and(|secret| !revoked.has(secret)).then_some(image))
    }

    /// Starts an emulated board again, unless it runs.
    fn power_on(&self, context: &mut Context<'_>, name: &str, interrupt: &Interrupt) -> Result<(), String> {
        let image = image_of(&self.cluster, name).unwrap_or_default();
        let own_name = Settings::decode(&image).map_or(name, |settings| settings.node_name);
        if own_name != name {
            context.complain(&format!("{name} is your board {own_name}, because letter case does not count in names"));
        }
        let name = own_name;
        let emulator = Emulator::new(&self.cluster, name);
        emulator.check_address(name)?;
        let mut waiter = Waiter::new(&self.client, name, self.timeout, interrupt)?;
        if emulator.is_running() {
            waiter.accept_present_start();
        } else {
            let image = folder::board(&self.cluster, name).join(IMAGE);
            emulator.start(&image).map_err(|why| format!("Error starting {name}: {why}"))?;
        }
        let advice = format!("If its token was deleted, pass -replace -board={}.", model::EMULATED);
        let report = waiter.wait(context, Some(&emulator), &advice)?;
        context.say(&report);
        Ok(())
    }

    /// Runs `device provision`, which takes its token back if `flash` fails.
    fn provision(
        &self,
        context: &mut Context<'_>,
        name: &str,
        mut args: Vec<String>,
        wifi_password: &str,
        flash: impl FnOnce(&mut Context<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        args.extend(self.cluster_flags());
        // A file with the board's name must not count as its settings.
        let settings = folder::board(&self.cluster, name).join("name.json");
        folder::write(&settings, &serde_json::json!({ "name": name }).to_string())?;
        args.push(settings.display().to_string());
        let done = nested::matches(&provision::SPEC, &args).and_then(|matches| {
            let mut quiet = Context {
                product: context.product,
                input: &mut wifi_password.as_bytes(),
                out: &mut std::io::sink(),
                err: &mut *context.err,
                env: context.env,
                terminal: context.terminal.clone(),
            };
            provision::run_and(&mut quiet, &matches, flash).map_err(|failure| nested::text(&provision::SPEC, failure))
        });
        let _ = fs::remove_file(&settings);
        done.map_err(|why| {
            why.replace(&format!("Error in {}: ", settings.display()), &format!("Error adding {name}: "))
        })
    }

    /// Removes a new board that has not joined. Returns what the user should know.
    fn undo(&self, context: &Context<'_>, name: &str) -> String {
        let args = [self.cluster_flags(), vec![name.to_owned()]].concat();
        let removed =
            crate::cli::cluster::silently(context, context.env, |quiet| nested::run(quiet, &remove::SPEC, &args));
        match removed {
            Ok(()) => format!("{name} was not added, so you can repeat the command."),
            Err(why) => format!("{name} could not be removed, but you can repeat the command: {why}"),
        }
    }

    fn cluster_flags(&self) -> Vec<String> {
        let http = flags::http(Command::new("http"));
        let names: Vec<&str> = http.get_arguments().map(|flag| flag.get_id().as_str()).collect();
        [nested::pass_on(self.matches, &names), vec![format!("-cluster={}", self.cluster.display())]].concat()
    }
}

/// Returns the settings of a board that this command has added.
pub(in crate::cli) fn image_of(cluster: &Path, name: &str) -> Option<Vec<u8>> {
    check_name(name).ok()?;
    fs::read(folder::board(cluster, name).join(IMAGE)).ok()
}

/// Stops the emulator of a board that was removed, and deletes its files.
///
/// # Errors
/// The emulator still runs, or the text names the directory.
pub(crate) fn forget(cluster: &Path, name: &str) -> Result<(), String> {
    let folder = folder::board(cluster, name);
    if check_name(name).is_err() || !folder.exists() {
        return Ok(());
    }
    Emulator::new(cluster, name).discard(false)?;
    fs::remove_dir_all(&folder)
        .map_err(|error| format!("Error deleting {}: {}", folder.display(), io_error_text(&error)))
}

/// Cuts the power of a board if it is emulated, so that it does not return while it is removed. Returns whether it is.
///
/// # Errors
/// The emulator still runs.
pub(crate) fn switch_off(cluster: &Path, name: &str) -> Result<bool, String> {
    let emulator = Emulator::new(cluster, name);
    if check_name(name).is_err() || !emulator.has_record() {
        return Ok(false);
    }
    emulator.discard(true).map(|()| true)
}

/// Keeps the `previous` image of a board in its directory, if the new one has another token.
fn keep_copy(context: &mut Context<'_>, folder: &Path, previous: &[u8]) -> Result<(), String> {
    let new = files::previous(&folder.join(NEW_IMAGE).display().to_string()).unwrap_or_default();
    let Some(secret) = provision::channel_token(previous).filter(|old| Some(*old) != provision::channel_token(&new))
    else {
        return Ok(());
    };
    let path = files::copy_path(&folder.join(IMAGE).display().to_string(), secret);
    files::write_private(&path, previous)?;
    context.say(&format!("Kept the previous image as {path}"));
    Ok(())
}

/// Deletes the settings that no board has got, and the directory if that leaves it empty.
fn forget_draft(folder: &Path) {
    let _ = fs::remove_file(folder.join(NEW_IMAGE));
    let _ = fs::remove_dir(folder);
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

/// Refuses all flags but those that are `allowed`.
fn refuse_flags(matches: &ArgMatches, allowed: &[&str], why: &str) -> Result<(), String> {
    let command = SPEC.command();
    let names: Vec<&str> = command.get_arguments().filter_map(clap::Arg::get_long).collect();
    flags::refuse(matches, &names.into_iter().filter(|name| !allowed.contains(name)).collect::<Vec<_>>(), why)
}

/// Returns the help of a flag of `device provision` for this command, which always has a cluster, and never a file.
fn without_condition(help: &str) -> String {
    let help = help.strip_prefix("With -cluster: ").unwrap_or(help);
    let sentences: Vec<&str> = help.split_inclusive(". ").filter(|sentence| !sentence.contains("FILE")).collect();
    let text = sentences.concat();
    let (first, rest) = text.trim_end().split_at(1);
    first.to_uppercase() + rest
}
