//! Finds the way to a board on USB, asks for its Wi-Fi network, and writes to it.

use std::{
    fs,
    path::{Path, PathBuf},
};

use agent_base::{os, text::io_error_text};
use clap::ArgMatches;

use super::{
    firmware::Network,
    flash::{self, Tool},
    model::Model,
};
use crate::cli::{
    ask,
    context::Context,
    device::image::settings::{self, Secrets},
    files::Files,
    flags,
    interrupt::Interrupt,
    nested,
};

/// The label of the drive that an RP2040 shows while it waits for firmware.
const DRIVE: &str = "RPI-RP2";
/// The same for the chip of a Pico 2.
const RP2350_DRIVE: &str = "RP2350";
/// The file by which such a drive describes itself.
const DRIVE_INFO: &str = "INFO_UF2.TXT";
/// The directories in which desktops mount drives, directly or below the user's name.
const MOUNTS: [&str; 3] = ["/media", "/run/media", "/Volumes"];

/// How firmware gets onto the board.
enum Link {
    /// There is no board.
    Emulator,
    /// With espflash, through this serial port.
    Port(String),
    /// With probe-rs.
    Probe,
    /// As a UF2 file on this drive.
    Drive(PathBuf),
}

/// The name and the password of a network.
struct Wifi {
    name: String,
    password: String,
}

/// Everything that is needed from the user's desk.
pub(crate) struct Hardware {
    link: Link,
    wifi: Option<Wifi>,
    /// The board keeps the firmware that it has, of which we know nothing.
    gets_only_settings: bool,
}

impl Hardware {
    /// Looks for the tool and the board first, because the answers are useless without them.
    ///
    /// # Errors
    /// One of them is missing, a flag does not fit the board, or there are several `boards` for one cable.
    pub fn find(context: &mut Context<'_>, matches: &ArgMatches, model: &Model, boards: usize) -> Result<Self, String> {
        if boards > 1 && !model.is_emulated() {
            return Err("Give one NAME: only emulated boards can be added together".to_owned());
        }
        // Only the owner of a product knows whether it has a radio.
        if !model.needs_wifi() && !flags::is_given(matches, "chip") {
            flags::refuse(matches, &["wifi", "wifi-password-file"], "is only for boards with Wi-Fi")?;
        }
        if model.network == Some(Network::Ethernet) {
            let why = "has no effect, because this firmware uses Ethernet. For a Pico W, the Pico SDK needs -DPICO_BOARD=pico_w";
            flags::refuse(matches, &["wifi", "wifi-password-file"], why)?;
        }
        let link = link(context, matches, model)?;
        let wants_wifi =
            model.needs_wifi() || ["wifi", "wifi-password-file"].iter().any(|it| flags::is_given(matches, it));
        let wifi = wants_wifi.then(|| wifi(context, matches)).transpose()?;
        Ok(Hardware { link, wifi, gets_only_settings: model.firmware.is_none() })
    }

    /// The flags for `device provision`, which reads [`Hardware::wifi_password`] from its standard input.
    pub fn wifi_flags(&self) -> Vec<String> {
        let flags = |wifi: &Wifi| [format!("-wifi={}", wifi.name), "-wifi-password-file=-".to_owned()];
        self.wifi.iter().flat_map(flags).collect()
    }

    pub fn wifi_password(&self) -> &str {
        self.wifi.as_ref().map_or("", |wifi| &wifi.password)
    }

    /// Writes the firmware, if there is one, and the settings in `image` to a real board, which then starts.
    ///
    /// # Errors
    /// The tool has failed, or the user has interrupted it.
    pub fn flash(
        &self,
        context: &mut Context<'_>,
        matches: &ArgMatches,
        model: &Model,
        image: &Path,
        interrupt: &Interrupt,
    ) -> Result<(), String> {
        let mut args = nested::pass_on(matches, &["chip", "partition", "address"]);
        args.extend(model.board.iter().map(|board| format!("-board={board}")));
        args.push(format!("-settings={}", image.display()));
        let file = image.with_extension("uf2");
        match &self.link {
            Link::Emulator => return Ok(()),
            Link::Port(port) => args.push(format!("-port={port}")),
            Link::Probe => {}
            Link::Drive(_) => args.push(format!("-uf2={}", file.display())),
        }
        args.extend(model.firmware.iter().map(|firmware| firmware.display().to_string()));
        let commands = flash::commands(context, &nested::matches(&flash::SPEC, &args)?);
        for command in commands.map_err(|failure| nested::text(&flash::SPEC, failure))? {
            interrupt.check()?;
            flash::run_tool(context, command)?;
        }
        let Link::Drive(drive) = &self.link else { return Ok(()) };
        let what = if model.firmware.is_some() { "firmware" } else { "settings" };
        context.complain(&format!("Copying the {what} to {}", drive.display()));
        let copied = copy_to_drive(&file, drive);
        // It contains the board's secrets.
        let _ = fs::remove_file(&file);
        copied.map_err(|error| format!("Error writing to {}: {}", drive.display(), io_error_text(&error)))
    }

    /// Returns what to check if the servers have heard nothing from the board.
    pub fn advice(&self) -> String {
        let network = match (&self.link, &self.wifi) {
            (Link::Emulator, _) => {
                return "Check that the firmware is for this kind of board, and that no firewall keeps it from this machine's own address.".to_owned();
            }
            (_, Some(wifi)) => format!(
                "Check the password of the Wi-Fi network {:?}, that it has 2.4 GHz and WPA2, and that it is no guest network",
                wifi.name
            ),
            (_, None) if self.gets_only_settings => {
                "The settings have no Wi-Fi network: unless the firmware has its own network, pass -wifi".to_owned()
            }
            (_, None) => "Check the board's network cable, and that the network has a DHCP server".to_owned(),
        };
        if self.gets_only_settings {
            return format!(
                "{network}. Check that the firmware reads its settings from this place, and that ports 8300 (TCP) and 8301 \
                 (TCP and UDP) are open in the server's firewall. The board's serial port has its log."
            );
        }
        format!(
            "{network}. A slowly blinking LED means that it has no network. If it blinks fast, open ports 8300 (TCP) and \
             8301 (TCP and UDP) in the server's firewall. If it is dark, press RESET."
        )
    }
}

fn link(context: &mut Context<'_>, matches: &ArgMatches, model: &Model) -> Result<Link, String> {
    let port = flags::value(matches, "port");
    match model.tool {
        Tool::Qemu(machine) => {
            flags::refuse(matches, &["port"], "is only for real boards")?;
            flash::check_installed(context, machine.program)?;
            Ok(Link::Emulator)
        }
        Tool::Espflash(_) => {
            flash::check_installed(context, "espflash")?;
            let port = port.map_or_else(|| serial_port(context), |port| Ok(port.to_owned()))?;
            match fs::File::open(&port) {
                Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                    Err(format!("Error opening {port}: {error}{}", os::serial_port_advice(&error)))
                }
                _ => Ok(Link::Port(port)),
            }
        }
        Tool::ProbeRs(_) if model.chip == "RP2040" => pico(context, port),
        Tool::ProbeRs(_) => {
            flags::refuse(matches, &["port"], "is only for an ESP32 or a Pico")?;
            flash::check_installed(context, "probe-rs").map(|()| Link::Probe)
        }
    }
}

fn serial_port(context: &mut Context<'_>) -> Result<String, String> {
    let ports: Vec<String> = os::serial_ports().iter().map(|port| port.display().to_string()).collect();
    match ports.as_slice() {
        [] => Err(
            "No board was found on USB. Connect it with a cable that carries data, and repeat this command. Or name \
                   its port with -port"
                .to_owned(),
        ),
        [one] => confirm_port(context, one).map(|()| one.clone()),
        _ if context.terminal.can_ask => Ok(ports[ask::choice(context, "Number of the board's port", &ports)?].clone()),
        _ => Err(format!("There are several serial ports. Pass the board's with -port: {}", ports.join(", "))),
    }
}

/// With a cable that carries no data, the only port is that of another device, such as a Zigbee stick. espflash resets that,
/// and overwrites it if it has the same chip.
fn confirm_port(context: &mut Context<'_>, port: &str) -> Result<(), String> {
    context.complain(&format!("The only serial port is {port}"));
    if context.terminal.can_ask && !ask::confirm(context, "Is that your board, whose chip may be overwritten?")? {
        return Err(
            "Nothing was changed. Connect the board with a cable that carries data, and repeat this command".to_owned()
        );
    }
    Ok(())
}

/// Prefers the drive, for which nothing has to be installed.
fn pico(context: &mut Context<'_>, given: Option<&str>) -> Result<Link, String> {
    if let Some(drive) = given.map(PathBuf::from) {
        check_drive(&drive).map_err(|why| {
            format!("-port={}: this is not the drive of a Pico with an RP2040: {why}", drive.display())
        })?;
        return Ok(Link::Drive(drive));
    }
    let advice = format!("Hold the button BOOTSEL while you plug the board in, so that the drive {DRIVE} appears");
    let has_probe = flash::check_installed(context, "probe-rs").is_ok();
    let mounts = MOUNTS.map(Path::new);
    if find_pico(&mounts)?.is_none() && context.terminal.can_ask {
        let other = if has_probe { ". Or connect a debug probe" } else { "" };
        ask::line(context, &format!("{advice}{other}. Then press Enter"))?;
    }
    find_pico(&mounts)?.map(Link::Drive).or(has_probe.then_some(Link::Probe)).ok_or_else(|| {
        format!("No Pico was found. {advice}. Without a desktop, mount that drive, and pass its directory with -port")
    })
}

/// Other boards have such a drive too, and silently ignore a file for the RP2040.
fn check_drive(drive: &Path) -> Result<(), String> {
    let info = fs::read(drive.join(DRIVE_INFO)).map_err(|_| format!("it has no {DRIVE_INFO}"))?;
    match String::from_utf8_lossy(&info).lines().find_map(|line| line.strip_prefix("Board-ID:")).map(str::trim) {
        None | Some(DRIVE) => Ok(()),
        Some(other) => Err(format!("its {DRIVE_INFO} names the board {other:?}")),
    }
}

/// Returns the drive of an RP2040 in one of the directories `mounts`.
///
/// # Errors
/// There is only the drive of an RP2350.
fn find_pico(mounts: &[&Path]) -> Result<Option<PathBuf>, String> {
    match (find_drive(mounts, DRIVE), find_drive(mounts, RP2350_DRIVE)) {
        (None, Some(other)) => Err(format!(
            "{} is the drive of an RP2350, as in a Pico 2, which Lictor does not support. Replace it with a board that has \
             an RP2040",
            other.display()
        )),
        (drive, _) => Ok(drive),
    }
}

fn find_drive(mounts: &[&Path], label: &str) -> Option<PathBuf> {
    let below = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let folders = mounts.iter().copied().flat_map(|folder| below(folder).chain([folder.to_owned()]));
    folders.map(|folder| folder.join(label)).find(|drive| drive.join(DRIVE_INFO).is_file())
}

fn copy_to_drive(file: &Path, drive: &Path) -> std::io::Result<()> {
    let mut target = fs::File::create(drive.join("lictor.uf2"))?;
    std::io::copy(&mut fs::File::open(file)?, &mut target)?;
    // The board restarts with the last block, and takes its drive away. Whether it has all shows when it joins.
    let _ = target.sync_all();
    Ok(())
}

fn wifi(context: &mut Context<'_>, matches: &ArgMatches) -> Result<Wifi, String> {
    let (name, file) = (flags::value(matches, "wifi"), flags::value(matches, "wifi-password-file"));
    let can_ask = context.terminal.can_ask && file != Some("-");
    if !can_ask && name.is_none() {
        return Err("This board needs a Wi-Fi network: pass -wifi=NAME and -wifi-password-file=FILE".to_owned());
    }
    if !can_ask && file.is_none() {
        return Err(
            "Pass the Wi-Fi password with -wifi-password-file=FILE. For an open network, that is empty".to_owned()
        );
    }
    let mut wifi =
        Wifi { name: name.unwrap_or_default().to_owned(), password: Files::new(context.input).password(file)? };
    if name.is_none() {
        ask::valid(context, |context| {
            wifi.name = ask::line(context, "Wi-Fi network (2.4 GHz)")?;
            Ok(check(&wifi.name, ""))
        })?;
    }
    check(&wifi.name, &wifi.password)?;
    if file.is_none() {
        ask::valid(context, |context| {
            wifi.password = ask::secret(context, "Its password (hidden; Enter: it has none)")?;
            Ok(check(&wifi.name, &wifi.password))
        })?;
    }
    Ok(wifi)
}

fn check(name: &str, password: &str) -> Result<(), String> {
    if name.is_empty() {
        return Err("the board needs the name of a Wi-Fi network".to_owned());
    }
    let settings = serde_json::json!({ "wifi": name }).to_string();
    settings::image(&settings, Secrets { wifi: password, ..Secrets::default() }, &[]).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_port_is_named_and_needs_a_yes() {
        for (answer, is_taken) in [("y\n", true), ("\n", false), ("", false)] {
            let mut said = Vec::new();
            let mut context = Context {
                product: agent_base::product::Product::Lictor,
                input: &mut answer.as_bytes(),
                out: &mut std::io::sink(),
                err: &mut said,
                env: &|_| None,
                terminal: <_>::default(),
            };
            context.terminal.can_ask = true;
            assert_eq!(confirm_port(&mut context, "usb-Zigbee").is_ok(), is_taken, "{answer:?}");
            assert!(String::from_utf8_lossy(&said).contains("usb-Zigbee"));
        }
    }

    #[test]
    fn a_pico_2_is_named_unless_there_is_a_pico_too() {
        let media = tempfile::tempdir().unwrap();
        let mount = |label: &str| {
            let drive = media.path().join("user").join(label);
            fs::create_dir_all(&drive).unwrap();
            fs::write(drive.join(DRIVE_INFO), format!("Board-ID: {label}\n")).unwrap();
            drive
        };
        assert_eq!(find_pico(&[media.path()]), Ok(None));
        mount("RP2350");
        assert!(find_pico(&[media.path()]).unwrap_err().contains("an RP2350, as in a Pico 2"));
        let pico = mount("RPI-RP2");
        assert_eq!(find_pico(&[media.path()]), Ok(Some(pico)));
    }
}
