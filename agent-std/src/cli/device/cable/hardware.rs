//! Finds the way to a board on USB, asks for its Wi-Fi network, and writes to it.

use std::{
    fs,
    path::{Path, PathBuf},
};

use agent_base::os;

use super::{
    flash::{self, Tool},
    model::Model,
};
use crate::cli::{
    ask,
    context::Context,
    device::{
        error::Error,
        image::settings::{self, Secrets},
    },
    interrupt::Interrupt,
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
pub struct Wifi {
    pub name: String,
    pub password: String,
}

/// A board on its cable, or an emulator.
pub(crate) struct Hardware {
    pub model: Model,
    link: Link,
}

impl Hardware {
    /// Looks for the tool and the board.
    ///
    /// # Errors
    /// One of them is missing, or the `port` does not fit the board.
    pub fn find(context: &mut Context<'_>, model: Model, port: Option<&str>) -> Result<Self, String> {
        Ok(Hardware { link: link(context, port, &model)?, model })
    }

    /// Writes the settings in `image` to a real board, and perhaps its firmware. The board then starts.
    ///
    /// # Errors
    /// The tool has failed, or the user has interrupted it.
    pub fn flash(
        &self,
        context: &mut Context<'_>,
        image: &Path,
        writes_firmware: bool,
        interrupt: &Interrupt,
    ) -> Result<(), Error> {
        let Model { kind, firmware, .. } = &self.model;
        let file = image.with_extension("uf2");
        let mut request = flash::Request {
            firmware: firmware.as_deref().map(text_of).transpose()?,
            board: kind.board.as_deref(),
            chip: kind.chip.as_deref(),
            partition: kind.partition.as_deref(),
            address: kind.address.as_deref(),
            settings: Some(text_of(image)?),
            keeps_firmware: !writes_firmware,
            ..flash::Request::default()
        };
        match &self.link {
            Link::Emulator => return Ok(()),
            Link::Port(port) => request.port = Some(port),
            Link::Probe => {}
            Link::Drive(_) => request.uf2 = Some(text_of(&file)?),
        }
        for command in flash::commands(context, &request)? {
            interrupt.check()?;
            flash::run_tool(context, command)?;
        }
        let Link::Drive(drive) = &self.link else { return Ok(()) };
        let what = if writes_firmware && firmware.is_some() { "firmware" } else { "settings" };
        context.complain(&format!("Copying the {what} to {}", drive.display()));
        let copied = copy_to_drive(&file, drive);
        // It contains the board's secrets.
        let _ = fs::remove_file(&file);
        copied.map_err(Error::file("writing to", drive))
    }

    /// Returns what to check if the servers have heard nothing from the board.
    pub fn advice(&self, wifi: &str) -> String {
        let network = match &self.link {
            Link::Emulator => {
                return "Check that the firmware is for this kind of board, and that no firewall keeps it from this machine's own address.".to_owned();
            }
            _ if !wifi.is_empty() => format!(
                "Check the password of the Wi-Fi network {wifi:?}, that it has 2.4 GHz and WPA2, and that it is no guest network"
            ),
            _ if self.model.firmware.is_none() => {
                "The settings have no Wi-Fi network: unless the firmware has its own network, pass -wifi".to_owned()
            }
            _ => "Check the board's network cable, and that the network has a DHCP server".to_owned(),
        };
        if self.model.firmware.is_none() {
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

fn text_of(path: &Path) -> Result<&str, Error> {
    path.to_str().ok_or_else(|| Error::invalid(path.display(), "the path is not UTF-8"))
}

fn link(context: &mut Context<'_>, port: Option<&str>, model: &Model) -> Result<Link, String> {
    match model.tool {
        Tool::Qemu(machine) => {
            flash::refuse(&[("port", port)], "is only for real boards")?;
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
            flash::refuse(&[("port", port)], "is only for an ESP32 or a Pico")?;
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

/// Returns the network, and asks for what is not given.
pub fn ask_for_wifi(context: &mut Context<'_>, name: Option<String>, password: Option<String>) -> Result<Wifi, String> {
    let can_ask = context.terminal.can_ask;
    if !can_ask && name.is_none() {
        return Err("This board needs a Wi-Fi network: pass -wifi=NAME and -wifi-password-file=FILE".to_owned());
    }
    if !can_ask && password.is_none() {
        return Err(
            "Pass the Wi-Fi password with -wifi-password-file=FILE. For an open network, that is empty".to_owned()
        );
    }
    let mut wifi = Wifi { name: name.clone().unwrap_or_default(), password: password.clone().unwrap_or_default() };
    if name.is_none() {
        ask::valid(context, |context| {
            wifi.name = ask::line(context, "Wi-Fi network (2.4 GHz)")?;
            Ok(check(&wifi.name, ""))
        })?;
    }
    check(&wifi.name, &wifi.password)?;
    if password.is_none() {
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
    settings::image(&settings, Secrets { wifi: password, ..Secrets::default() }).map(drop)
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
