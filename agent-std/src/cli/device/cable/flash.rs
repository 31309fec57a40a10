//! `device flash`: writes firmware and settings to a board, with the tool that supports the board.

pub(crate) mod only_settings;
mod partitions;

use std::{
    env::consts::EXE_SUFFIX,
    path::{Path, PathBuf},
    process::Command,
};

use agent_base::os::{become_program, how_to_get_qemu};
use agent_embedded::{credentials::Credentials, provision::Settings, update::Product as Mark};
use clap::ArgMatches;
use object::{Object, ObjectSymbol};

use super::{
    firmware::{self, Network},
    qemu::{self, Emulated, Forward, Machine},
    uf2,
};
use crate::cli::{
    CommandKind, Spec,
    context::{Context, Outcome, single},
    device::{error::Error, image::settings, output_file},
    files::{self, Files},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device flash",
    synopsis: "Writes firmware and settings to a board",
    usage: "[options] [FIRMWARE]",
    about: "Writes FIRMWARE, an ELF file, and the images of `{cmd} device provision` and `{cmd} device credentials` \
            to a board, and starts it: with probe-rs, with espflash, or in QEMU, depending on the board. The firmware \
            defines the addresses of the images (the symbols _settings_start and _credentials_start).\n\n\
            FIRMWARE may also be a directory with prebuilt firmware, one file for each board. If you leave it out, \
            it is the current directory, or else that of the package lictor-firmware. A file that differs from its checksum in SHA256SUMS is not written.\n\n\
            With -partition or -address, it writes only the settings, and leaves the firmware and the partition table of a \
            project in C alone. It refuses a place that is in use.\n\n\
            An emulated board runs until it is stopped; what it writes to its flash stays in the file of -flash. \
            Members reach it at the address that its settings advertise.\n\n\
            $ {cmd} device flash -board=nucleo-h743zi -settings=board.img firmware/\n\
            $ {cmd} device flash -board=door -chip=esp32c3 -settings=board.img \
            target/riscv32imc-unknown-none-elf/release\n\
            $ {cmd} device flash -chip=STM32F767ZITx -settings=board.img firmware.elf\n\
            $ {cmd} device flash -chip=esp32c3 -partition=lictor -settings=board.img",
    kind: CommandKind::Leaf {
        flags: |command| {
            command.args([
                flags::text("board", "name", "The board: one of Lictor's own, or with -chip your product."),
                flags::text("chip", "name", "Another board's chip: rp2040, esp32c3, esp32c6, or one of `probe-rs chip list`."),
                flags::text("settings", "file", "Image of its settings. Without it those in its flash stay."),
                flags::text("partition", "name", "ESP32: write only the settings, into this partition."),
                flags::text("address", "number", "Write only the settings, at this address in the flash, such as 0x101ff000."),
                flags::text("credentials", "file", "Image of its TLS credentials. Without it those in its flash stay."),
                flags::text(
                    "uf2",
                    "file",
                    "RP2040: write all into this file instead. Copy it to the drive that appears when you hold the board's \
                     button BOOTSEL while you plug it in.",
                ),
                flags::text("flash", "file", "QEMU: the file that holds its flash memory. The default is oven.flash for -settings=oven.img."),
                flags::text(
                    "port",
                    "path",
                    "ESP32: its USB port, if there are several. QEMU: the Unix socket that is its serial port, for \
                     `device provision -port`.",
                ),
                flags::text("mac", "address", "QEMU: its MAC address, which must be unique."),
                flags::switch("print", "Only print the commands."),
            ])
        },
        run,
    },
    ours: true,
};

/// The tool that writes to a board.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Tool {
    /// Writes through a debug probe.
    ProbeRs(&'static str),
    /// Writes through the chip's own boot loader.
    Espflash(&'static str),
    /// Emulates the board.
    Qemu(&'static Machine),
}

/// The boards for which we have firmware.
pub(crate) const BOARDS: [(&str, Tool); 8] = [
    ("lm3s6965evb", Tool::Qemu(&super::qemu::LM3S6965EVB)),
    ("riscv32-virt", Tool::Qemu(&super::qemu::RISCV32_VIRT)),
    ("mps2-an386", Tool::Qemu(&super::qemu::MPS2_AN386)),
    ("nucleo-h743zi", Tool::ProbeRs("STM32H743ZITx")),
    ("w5500-evb-pico", Tool::ProbeRs("RP2040")),
    ("pico-w", Tool::ProbeRs("RP2040")),
    ("esp32-c3", Tool::Espflash("esp32c3")),
    ("esp32-c6", Tool::Espflash("esp32c6")),
];

/// The one of them that joins a network by Wi-Fi, besides those with an ESP32.
pub(crate) const PICO_W: &str = "pico-w";

/// Addresses at which the firmware expects its data in flash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Places {
    /// Data that the firmware stores between restarts.
    pub keep: Option<u64>,
    /// The settings.
    pub settings: Option<u64>,
    /// The credentials.
    pub credentials: Option<u64>,
}

/// What firmware lacks that does not say where its settings are.
const NO_SETTINGS: &str = "settings (no symbol _settings_start). Flash it with its own tools, and write the settings with -partition or -address";

/// Options for each call of espflash but the last. Firmware that starts in between may sleep or switch USB off, which takes
/// the port away.
const STAY_IN_BOOT_LOADER: [&str; 2] = ["--after", "no-reset"];

/// An image to write: its file, and its address.
type Image<'a> = (&'a str, u64);

/// What is to be written where. The fields are the flags of [`SPEC`].
#[derive(Default)]
pub(crate) struct Request<'a> {
    pub firmware: Option<&'a str>,
    pub board: Option<&'a str>,
    pub chip: Option<&'a str>,
    pub settings: Option<&'a str>,
    pub partition: Option<&'a str>,
    pub address: Option<&'a str>,
    pub credentials: Option<&'a str>,
    pub uf2: Option<&'a str>,
    pub flash: Option<&'a str>,
    pub port: Option<&'a str>,
    pub mac: Option<&'a str>,
    pub is_printed: bool,
    /// The firmware only says where the settings go. The board may have a newer one from an OTA update.
    pub keeps_firmware: bool,
}

/// Refuses the first of these flags that has a value. `why` continues a sentence that begins with the flag.
pub(crate) fn refuse(flags: &[(&str, Option<&str>)], why: &str) -> Result<(), String> {
    let given = flags.iter().find(|(_, value)| value.is_some_and(|value| !value.is_empty()));
    given.map_or(Ok(()), |(name, _)| Err(format!("-{name} {why}")))
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let args = flags::values(matches, "args");
    let firmware = if args.is_empty() { None } else { Some(single(&args, "")?) };
    let request = Request {
        firmware: firmware.as_deref(),
        board: flags::value(matches, "board"),
        chip: flags::value(matches, "chip"),
        settings: flags::value(matches, "settings"),
        partition: flags::value(matches, "partition"),
        address: flags::value(matches, "address"),
        credentials: flags::value(matches, "credentials"),
        uf2: flags::value(matches, "uf2"),
        flash: flags::value(matches, "flash"),
        port: flags::value(matches, "port"),
        mac: flags::value(matches, "mac"),
        is_printed: flags::is_on(matches, "print"),
        keeps_firmware: false,
    };
    output_file::keep_messages_out(context, request.uf2.filter(|_| !request.is_printed));
    let mut commands = commands(context, &request)?;
    if request.is_printed {
        commands.iter().for_each(|command| context.say(&words(command)));
        return Ok(());
    }
    if let Some(out) = request.uf2 {
        context.say(&format!("Wrote {out}: copy it to the board's drive"));
    }
    let Some(last) = commands.pop() else { return Ok(()) };
    commands.into_iter().try_for_each(|command| run_tool(context, command))?;
    // The last one replaces our process, so that it gets our signals, and its exit code is ours.
    let program = announce(context, &last)?;
    Err(format!("Error starting {program}: {}", become_program(last)).into())
}

/// Checks the files, and returns the commands that write them to the board. With `-uf2`, it writes that file, and there are none.
pub(crate) fn commands(context: &mut Context<'_>, request: &Request<'_>) -> Result<Vec<Command>, Error> {
    if request.partition.is_some() || request.address.is_some() {
        return only_settings::commands(context, request);
    }
    let path = firmware::find(request.firmware, request.board)?;
    let firmware = path.display().to_string();
    let wrong = |why| format!("Error in {firmware}: {why}");
    let program = firmware::read(&path).map_err(wrong)?;
    let places = places(&program).map_err(wrong)?;
    let (tool, name) = tool(request.board, request.chip)?;
    if !matches!(tool, Tool::Qemu(_)) {
        refuse(&[("flash", request.flash), ("mac", request.mac)], "is only for boards that QEMU emulates")?;
    }
    if matches!(tool, Tool::ProbeRs(_)) {
        refuse(&[("port", request.port)], "is only for boards that QEMU emulates, and for an ESP32")?;
    }
    let product = Mark::find(&program);
    if let Some((product, board)) = product.zip(request.board).filter(|(product, board)| product != board) {
        // Our boards' hardware may run a product, which then names its chip.
        return Err(wrong(format!(
            "this is the firmware of {product}, and not of {board}. For that, pass -board={product} and -chip"
        ))
        .into());
    }
    if product.is_some_and(|product| path.file_name().is_some_and(|name| *name == *format!("{product}-second"))) {
        return Err(wrong("this program is only for OTA updates: pass its directory instead".to_owned()).into());
    }
    let is_arm = object::File::parse(&*program).is_ok_and(|elf| elf.architecture() == object::Architecture::Arm);
    if is_arm && matches!(tool, Tool::Espflash(_)) {
        return Err(wrong(format!("this is firmware for an ARM processor, and not for an {name}")).into());
    }
    if !matches!(tool, Tool::Qemu(_))
        && request.uf2.is_none()
        && [request.settings, request.credentials].contains(&Some("-"))
    {
        return Err("probe-rs and espflash read the images themselves: give a file instead of \"-\"".into());
    }
    if matches!(tool, Tool::Espflash(_)) && firmware::has_symbol(&program, "lictor_esp_start") {
        let why = "this project has its own boot loader and partition table. Flash it with its own tools, and then write \
                   the settings with -partition=lictor";
        return Err(wrong(why.to_owned()).into());
    }
    if firmware::is_for_second_slot_of_pico_sdk(&program) {
        return Err(wrong("it is only for OTA updates: flash the file without .second".to_owned()).into());
    }
    let mut files = Files::new(context.input);
    let settings = request.settings.map(|path| files.read(path)).transpose()?;
    if let (Some(path), Some(bytes)) = (request.settings, &settings) {
        Settings::decode(bytes).map_err(|why| format!("Error in {path}: {why}"))?;
        if firmware::is_too_old_for(&program, bytes) {
            return Err(wrong(format!("it cannot read the settings in {path}: build it with a later Lictor")).into());
        }
    }
    let credentials = request.credentials.map(|path| files.read(path)).transpose()?;
    if let (Some(path), Some(bytes)) = (request.credentials, &credentials) {
        Credentials::decode(bytes).map_err(|why| format!("Error in {path}: {why}"))?;
    }
    let warning = settings.as_deref().and_then(|bytes| settings::unreachable(&Settings::decode(bytes).ok()?));
    if let Some(warning) = warning.filter(|_| !matches!(tool, Tool::Qemu(_))) {
        context.complain(&warning);
    }
    let needs_wifi = matches!(tool, Tool::Espflash(_)) || request.board == Some(PICO_W);
    let network = if needs_wifi { Some(Network::Wifi) } else { firmware::network(&program) };
    if let Some(warning) = settings.as_deref().and_then(|image| network_warning(network?, image)) {
        context.complain(warning);
    }
    let unused =
        request.board.zip(settings.as_deref()).and_then(|(board, bytes)| settings::unused_country(board, bytes));
    if let Some(warning) = unused.filter(|_| !matches!(tool, Tool::Espflash(_))) {
        context.complain(warning);
    }
    let place = |path, at: Option<u64>, what| match (path, at) {
        (Some(path), Some(at)) => Ok(Some((path, at))),
        (Some(_), None) => Err(format!("Error in {firmware}: this firmware has no place for {what}")),
        (None, _) => Ok(None),
    };
    let images = [
        place(request.settings, places.settings, NO_SETTINGS)?,
        place(request.credentials, places.credentials, "credentials (no symbol _credentials_start)")?,
    ];
    if let Some(out) = request.uf2 {
        if name != "RP2040" {
            return Err(format!("-uf2 is for boards with an RP2040, and not for {name}").into());
        }
        let at = images.iter().zip([&settings, &credentials]);
        let images: Vec<_> = at.filter_map(|(image, bytes)| Some(((*image)?.1, bytes.as_deref()?))).collect();
        let bytes = match images.first() {
            Some((address, image)) if request.keeps_firmware => uf2::image(*address as u32, image),
            _ => uf2::file(&program, &images),
        };
        write_uf2(context, request, out, &bytes.map_err(wrong)?)?;
        return Ok(Vec::new());
    }
    let images: Vec<Image<'_>> = images.into_iter().flatten().collect();
    if request.keeps_firmware
        && let [(image, address)] = images[..]
    {
        let board = only_settings::Board { chip: &name, port: request.port, is_printed: request.is_printed };
        return Ok(board.beside_firmware(context, tool, address as u32, image)?);
    }
    let commands = match tool {
        Tool::ProbeRs(_) => probe_rs(&name, &firmware, &images),
        Tool::Espflash(_) => {
            let table = match firmware::partitions(&path)? {
                None if product.is_some() => Some(firmware::write_partitions(&path)?),
                table => table,
            };
            let mut commands = espflash(&name, &firmware, table.as_deref(), &images)?;
            if let Some(port) = request.port {
                for command in &mut commands {
                    command.args(["--port", port]);
                }
            }
            if !request.is_printed {
                context.complain("If you hold the button BOOT to connect the board, press RESET afterwards: it does not start by itself.");
            }
            commands
        }
        Tool::Qemu(machine) => {
            let flash = request.flash.map_or_else(
                || qemu::default_flash(Path::new(""), &name, request.settings.zip(settings.as_deref()), places),
                PathBuf::from,
            );
            let emulated = Emulated { machine, firmware: &firmware, flash: &flash, places };
            let command = emulated.command(settings.as_deref(), request.port, request.mac, Forward::GossipAndDns)?;
            if !request.is_printed {
                emulated.write(settings.as_deref(), credentials.as_deref())?;
            }
            vec![command]
        }
    };
    Ok(commands)
}

/// Returns a warning if the settings in `image` are for another kind of network than the firmware's.
fn network_warning(network: Network, image: &[u8]) -> Option<&'static str> {
    let has_wifi = !Settings::decode(image).ok()?.wifi.name.is_empty();
    match network {
        Network::Wifi if !has_wifi => {
            Some("Warning: the settings have no \"wifi\", so the board has no network to join")
        }
        Network::Ethernet if has_wifi => Some("Warning: \"wifi\" has no effect, because this firmware uses Ethernet"),
        Network::Wifi | Network::Ethernet => None,
    }
}

fn write_uf2(context: &mut Context<'_>, request: &Request<'_>, out: &str, bytes: &[u8]) -> Result<(), Error> {
    output_file::check(out, "a UF2 file", uf2::is_uf2)?;
    if request.is_printed {
        context.say(&format!("Would write {} bytes to {out}", bytes.len()));
        return Ok(());
    }
    Ok(files::write_private(out, bytes)?)
}

/// Returns the tool for the board that the flags select, and the name by which the tool knows this board.
pub(crate) fn tool(board: Option<&str>, chip: Option<&str>) -> Result<(Tool, String), Error> {
    match (board, chip) {
        (Some(name), Some(_)) if BOARDS.iter().any(|(known, _)| *known == name) => {
            Err(Error::Usage(format!("The {name} is one of lictor's own boards: give -board or -chip, and not both.")))
        }
        (_, Some(chip)) => Ok(match firmware::plain_chip(chip).as_str() {
            "rp2040" => (Tool::ProbeRs(""), "RP2040".to_owned()),
            "stm32h743" => (Tool::ProbeRs(""), "STM32H743ZITx".to_owned()),
            esp @ ("esp32c3" | "esp32c6") => (Tool::Espflash(""), esp.to_owned()),
            _ => (Tool::ProbeRs(""), chip.to_owned()),
        }),
        (Some(name), None) => match BOARDS.iter().find(|(known, _)| *known == name) {
            Some(&(_, tool @ (Tool::ProbeRs(chip) | Tool::Espflash(chip)))) => Ok((tool, chip.to_owned())),
            Some(&(name, tool)) => Ok((tool, name.to_owned())),
            None => {
                let names = BOARDS.map(|(name, _)| name).join(", ");
                Err(format!("No board {name:?}: there are {names}; for another one give its -chip").into())
            }
        },
        (None, None) => Err(Error::Usage("One of -board and -chip is needed.".to_owned())),
    }
}

/// Reads the addresses from the symbols that the firmware's linker script has defined.
pub(crate) fn places(firmware: &[u8]) -> Result<Places, String> {
    let elf = object::File::parse(firmware).map_err(|error| format!("not an ELF file: {error}"))?;
    let place = |name| elf.symbol_by_name(name).map(|symbol| symbol.address());
    Ok(Places {
        keep: place("_keep_start"),
        settings: place("_settings_start"),
        credentials: place("_credentials_start"),
    })
}

fn probe_rs(chip: &str, firmware: &str, images: &[Image<'_>]) -> Vec<Command> {
    let base = |action: &str| {
        let mut command = Command::new("probe-rs");
        command.args([action, "--chip", chip]);
        command
    };
    let mut commands = vec![base("download")];
    commands[0].arg(firmware);
    for (path, at) in images {
        let mut command = base("download");
        command.args(["--binary-format", "bin", "--base-address", &format!("{at:#x}"), path]);
        commands.push(command);
    }
    commands.push(base("reset"));
    commands
}

fn espflash(
    chip: &str,
    firmware: &str,
    partitions: Option<&Path>,
    images: &[Image<'_>],
) -> Result<Vec<Command>, String> {
    let command = |action: &str| {
        let mut command = Command::new("espflash");
        command.args([action, "--chip", chip]);
        command
    };
    let mut commands = Vec::new();
    for (path, at) in images {
        let mut image = command("write-bin");
        image.args(STAY_IN_BOOT_LOADER).args([&format!("{at:#x}"), *path]);
        commands.push(image);
    }
    // Write the program last, because the board starts after that.
    let mut program = command("flash");
    if let Some(table) = partitions {
        program.arg("--partition-table").arg(table);
        // Otherwise a board that was updated over the network could start its old second slot.
        if firmware::has_slots(table)? {
            program.args(["--erase-parts", &firmware::UPDATE_PARTITIONS.join(",")]);
        }
    }
    program.arg(firmware);
    commands.push(program);
    Ok(commands)
}

/// Returns a command as a user would type it.
fn words(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args()).map(|word| word.to_string_lossy());
    let quoted = words.map(|word| match word.contains([' ', '\'', '"', '$']) {
        true => format!("'{}'", word.replace('\'', r"'\''")),
        false => word.into_owned(),
    });
    quoted.collect::<Vec<_>>().join(" ")
}

/// Runs one command, and waits for its end.
pub(crate) fn run_tool(context: &mut Context<'_>, mut command: Command) -> Result<(), String> {
    let program = announce(context, &command)?;
    let status = command.status().map_err(|error| format!("Error starting {program}: {error}"))?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("{program} failed ({status}): the board may be only partly flashed"))
    }
}

/// Prints a command that is about to run, and returns its program.
fn announce(context: &mut Context<'_>, command: &Command) -> Result<String, String> {
    let program = command.get_program().to_string_lossy().into_owned();
    check_installed(context, &program)?;
    context.complain(&words(command));
    Ok(program)
}

/// Checks that a tool is on the PATH. The error says how to get it.
pub(crate) fn check_installed(context: &Context<'_>, program: &str) -> Result<(), String> {
    if is_there(program, context.env("PATH").as_deref()) {
        return Ok(());
    }
    Err(format!("{program} is needed for this board and is not on the PATH. {}", how_to_get(program)))
}

fn is_there(program: &str, path: Option<&str>) -> bool {
    let file = format!("{program}{EXE_SUFFIX}");
    std::env::split_paths(path.unwrap_or_default()).any(|folder| folder.join(&file).is_file())
}

fn how_to_get(program: &str) -> &'static str {
    match program {
        "probe-rs" => "Get it from https://probe.rs, or with `cargo install probe-rs-tools --locked`.",
        "espflash" => {
            "Get it from https://github.com/esp-rs/espflash/releases, or with `cargo install espflash --locked`."
        }
        _ => how_to_get_qemu(program),
    }
}

#[cfg(test)]
mod tests {
    use agent_base::product::Product;

    use super::*;
    use crate::cli::tests::run_with;

    fn told(commands: &[Command]) -> Vec<String> {
        commands.iter().map(words).collect()
    }

    #[test]
    fn each_tool_gets_its_own_options() {
        let images = [("my board.img", 0x081e_0000)];
        assert_eq!(
            told(&probe_rs("STM32H743ZITx", "a.elf", &images)),
            [
                "probe-rs download --chip STM32H743ZITx a.elf",
                "probe-rs download --chip STM32H743ZITx --binary-format bin --base-address 0x81e0000 'my board.img'",
                "probe-rs reset --chip STM32H743ZITx",
            ]
        );
        assert_eq!(
            told(&espflash("esp32c3", "a.elf", None, &[("b", 0x3f_f000)]).unwrap()),
            ["espflash write-bin --chip esp32c3 --after no-reset 0x3ff000 b", "espflash flash --chip esp32c3 a.elf"]
        );
    }

    #[test]
    fn an_esp32_with_two_slots_forgets_its_updates() {
        let folder = tempfile::tempdir().unwrap();
        let table = folder.path().join("a.csv");
        for (text, rest) in [
            (include_str!("../../../../../boards/esp32-c3/partitions.csv"), " --erase-parts otadata,update a.elf"),
            // espflash fails if it is to erase a partition that is missing.
            ("# update, otadata\nfactory, app, factory, 0x10000, 0x3e0000\n", " a.elf"),
        ] {
            std::fs::write(&table, text).unwrap();
            let wanted = format!("espflash flash --chip esp32c3 --partition-table {}{rest}", table.display());
            assert_eq!(told(&espflash("esp32c3", "a.elf", Some(&table), &[]).unwrap()), [wanted]);
        }
    }

    /// The path of an ELF file of no particular product.
    fn program() -> (tempfile::TempDir, String) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("program");
        std::fs::write(&path, crate::cli::device::ota::esp_image::tests::elf(&[(0x3C00_0020, 256)])).unwrap();
        (folder, path.display().to_string())
    }

    #[test]
    fn what_is_missing_is_named() {
        let no_board = tool(Some("arduino"), None).unwrap_err();
        assert!(matches!(no_board, Error::Message(text) if text.contains("lm3s6965evb") && text.contains("-chip")));
        assert!(matches!(tool(None, None), Err(Error::Usage(_))));
        assert_eq!(tool(None, Some("STM32F767ZITx")).unwrap().1, "STM32F767ZITx");
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("text").display().to_string();
        std::fs::write(&path, "no firmware").unwrap();
        let ran = run_with(Product::Lictor, &["device", "flash", "-board=esp32-c3", &path], &[], "");
        assert!(ran.code == 1 && ran.err.contains("not an ELF file"), "{ran:?}");
        // Without a PATH, no tool can be found.
        let (_folder, program) = program();
        let ran = run_with(Product::Lictor, &["device", "flash", "-chip=RP2040", &program], &[], "");
        assert!(ran.err.contains("probe-rs is needed") && ran.err.contains("cargo install probe-rs-tools"), "{ran:?}");
    }

    #[test]
    fn a_board_with_a_radio_needs_a_network() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("image").display().to_string();
        let (_folder, program) = program();
        for (board, wifi, is_missing) in
            [("esp32-c3", "", true), ("esp32-c3", "barn", false), ("pico-w", "", true), ("w5500-evb-pico", "", false)]
        {
            let image = settings::image(&format!(r#"{{"wifi": "{wifi}"}}"#), settings::Secrets::default()).unwrap();
            std::fs::write(&path, image).unwrap();
            let board = format!("-board={board}");
            let args = ["device", "flash", &board, &format!("-settings={path}"), &program];
            let ran = run_with(Product::Lictor, &args, &[], "");
            assert_eq!(ran.err.contains("no \"wifi\""), is_missing, "{ran:?}");
        }
    }

    #[test]
    fn a_country_without_effect_causes_a_warning() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("image").display().to_string();
        let (_folder, program) = program();
        let settings = r#"{"wifi": "barn", "country": "DE"}"#;
        std::fs::write(&path, settings::image(settings, settings::Secrets::default()).unwrap()).unwrap();
        for (board, is_unused) in [("esp32-c3", false), ("pico-w", true)] {
            let args = ["device", "flash", &format!("-board={board}"), &format!("-settings={path}"), &program];
            let ran = run_with(Product::Lictor, &args, &[], "");
            assert_eq!(ran.err.contains("\"country\" changes nothing"), is_unused, "{ran:?}");
        }
    }

    #[test]
    fn flags_of_qemu_are_refused_for_real_boards() {
        let (_folder, program) = program();
        for flag in ["-flash", "-port", "-mac"] {
            let ran = run_with(Product::Lictor, &["device", "flash", "-board=pico-w", flag, "x", &program], &[], "");
            assert_eq!(ran.code, 1);
            assert!(ran.err.starts_with(&format!("{flag} is only for boards that QEMU emulates")), "{ran:?}");
        }
    }

    #[test]
    fn a_product_on_an_esp32_gets_our_partitions_and_its_port() {
        let folder = tempfile::tempdir().unwrap();
        let mark = [&b"lictor pro"[..], b"duct: door", &[0; 16]].concat();
        let program = [crate::cli::device::ota::esp_image::tests::elf(&[(0x3C00_0020, 256)]), mark].concat();
        let path = folder.path().join("door").display().to_string();
        std::fs::write(&path, program).unwrap();
        let flash =
            |flags: &[&str]| run_with(Product::Lictor, &[&["device", "flash", "-print"], flags].concat(), &[], "");
        let ran = flash(&["-board=door", "-chip=esp32-c3", "-port=COM3", folder.path().to_str().unwrap()]);
        let table = format!("--partition-table {path}.partitions.csv --erase-parts otadata,update");
        assert_eq!(ran.out, format!("espflash flash --chip esp32c3 {table} {path} --port COM3\n"), "{ran:?}");
        let mut arm = std::fs::read(&path).unwrap();
        arm[18] = object::elf::EM_ARM.0 as u8;
        for (name, why) in [("arm", "for an ARM processor"), ("door-second", "only for OTA updates")] {
            let path = folder.path().join(name);
            std::fs::write(&path, &arm).unwrap();
            assert!(flash(&["-chip=esp32c3", path.to_str().unwrap()]).err.contains(why));
        }
        assert!(flash(&["-board=window", "-chip=esp32c3", &path]).err.contains("firmware of door, and not of window"));
    }

    #[test]
    fn standard_input_is_for_emulated_boards() {
        let (_folder, program) = program();
        for image in ["-settings=-", "-credentials=-"] {
            for board in ["-board=nucleo-h743zi", "-board=esp32-c3", "-chip=RP2040"] {
                let ran = run_with(Product::Lictor, &["device", "flash", board, image, &program], &[], "");
                assert!(ran.code == 1 && ran.err.contains("give a file instead of \"-\""), "{ran:?}");
            }
            let ran = run_with(Product::Lictor, &["device", "flash", "-board=mps2-an386", image, &program], &[], "x");
            assert!(ran.err.starts_with("Error in -: "), "it is read: {ran:?}");
        }
    }
}
