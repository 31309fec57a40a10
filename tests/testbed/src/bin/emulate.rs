//! Runs firmware for an ESP32, an RP2040 or the Nucleo in an emulator, as a board of the user's cluster:
//! `emulate SETTINGS ELF`. Run it as `cargo xtask emulate`.

use std::{
    fs,
    net::{Ipv4Addr, UdpSocket},
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use agent_embedded::provision::{MAX_IMAGE, Network, Ports, Settings};
use agent_testbed::{
    Result,
    esp32::{self, Esp32, Tools},
    ether::Switch,
    gateway::Gateway,
    npm,
    nucleo::Nucleo,
    pico::Pico,
    ports,
};

const ESP32_COMMANDS: &str =
    "Commands: pin NUMBER 0|1, celsius DEGREES, unplug, plug, password TEXT, power-cycle, quit";
const NUCLEO_COMMANDS: &str = "Commands: press, release, unplug, plug, power-cycle, quit";
const PICO_COMMANDS: &str =
    "Commands: pin NUMBER 0|1, celsius DEGREES, unplug, plug, hang, skip SECONDS, power-cycle, quit";
/// The last byte of the board's MAC address.
const NUMBER: u8 = 5;

#[derive(Debug, PartialEq, Eq)]
enum Chip {
    Esp32(esp32::Model),
    Rp2040,
    Stm32h743,
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let paths: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let [image_path, elf] = &*paths.leak() else { return Err("Usage: emulate SETTINGS ELF".into()) };
    let read = |path: &PathBuf| fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()));
    let (image, name) = (&*read(image_path)?.leak(), image_path.display());
    let settings = Settings::decode(image).ok().filter(|_| image.len() <= MAX_IMAGE.next_multiple_of(4096));
    let settings = settings.ok_or_else(|| format!("{name} is not an image of `lictor device provision`"))?;
    check_settings(&settings).map_err(|why| format!("{name} does not work in the emulator: {why}"))?;
    let chip = check_firmware(&read(elf)?).map_err(|why| format!("{} {why}", elf.display()))?;

    let switch = Switch::new(1);
    let gateway = Gateway::new(&switch, &ports::Network::free()?)?;
    let (cable, wifi) = (switch.plug()?.1, settings.wifi);
    let address = gateway.address_of(NUMBER);
    match chip {
        Chip::Esp32(model) => {
            if wifi.name.is_empty() {
                return Err(
                    format!("{name} has no Wi-Fi network, which an ESP32 needs: provision it with -wifi").into()
                );
            }
            let mut board = Esp32::start(&Tools::install()??, model, &[elf.as_path()], wifi, NUMBER, cable, image)?;
            read_commands(address, ESP32_COMMANDS, |line| control_esp32(&mut board, line))
        }
        Chip::Rp2040 => {
            npm::package("rp2040js")?.ok_or("the emulator needs Node.js and npm: install them")?;
            let mut board = match wifi.name {
                "" => Pico::start_with_image(elf, NUMBER, cable, image)?,
                _ => Pico::start_on_wifi(elf, (wifi.name, wifi.password), NUMBER, cable, image)?,
            };
            read_commands(address, PICO_COMMANDS, |line| control_pico(&mut board, line))
        }
        Chip::Stm32h743 => {
            println!("Starting Renode. Unless it is on the PATH, the first start downloads it.");
            let mut board = Nucleo::start(elf, NUMBER, cable, image, &[])?;
            read_commands(address, NUCLEO_COMMANDS, |line| match line {
                "press" | "release" => board.set_button(line == "press"),
                "plug" | "unplug" => board.set_link(line == "plug"),
                "power-cycle" => board.power_cycle(),
                _ => Err("unknown command".into()),
            })
        }
    }
}

fn read_commands(address: Ipv4Addr, help: &str, mut apply: impl FnMut(&str) -> Result<()>) -> Result<()> {
    println!("The board has the address {address}, and runs until Ctrl-C.\n{help}");
    for line in std::io::stdin().lines() {
        match line?.trim() {
            "" => {}
            "quit" => return Ok(()),
            line => apply(line).unwrap_or_else(|error| eprintln!("{line}: {error}. {help}")),
        }
    }
    // It was started without input.
    loop {
        std::thread::park();
    }
}

fn control_esp32(board: &mut Esp32, line: &str) -> Result<()> {
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["pin", number, level @ ("0" | "1")] => board.set_pin(number.parse()?, level == "1"),
        ["celsius", degrees] => board.set_celsius(degrees.parse()?),
        [word @ ("plug" | "unplug")] => board.set_access_point(word == "plug"),
        [word @ "password", ..] => board.set_password(line[word.len()..].trim_start()),
        ["power-cycle"] => board.power_cycle(),
        _ => Err("unknown command".into()),
    }
}

fn control_pico(board: &mut Pico, line: &str) -> Result<()> {
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["pin", number, level @ ("0" | "1")] => {
            board.set_pin(number.parse().ok().filter(|pin| *pin < 30).ok_or("the pins are 0 to 29")?, level == "1")
        }
        ["celsius", degrees] => board.set_celsius(degrees.parse()?),
        [word @ ("plug" | "unplug")] => board.set_link(word == "plug"),
        ["hang"] => board.hang_card(),
        ["skip", seconds] => board.skip(Duration::from_secs(seconds.parse()?)),
        ["power-cycle"] => board.power_off().and_then(|()| board.power_on()),
        _ => Err("unknown command".into()),
    }
}

/// The board has a loopback address from DHCP, which only agents on this machine reach.
fn check_settings(settings: &Settings<'_>) -> std::result::Result<(), String> {
    if settings.network != Network::Dhcp || settings.advertise.is_some() {
        return Err("the board must get its address by DHCP, and advertise no other".to_owned());
    }
    if !settings.is_remote() && settings.ports != Ports::default() {
        return Err("the board must have the default ports".to_owned());
    }
    if settings.seeds.is_empty() {
        return Err("the board needs a seed".to_owned());
    }
    for seed in &settings.seeds {
        let host = seed.split(':').next().unwrap_or_default();
        let address: Ipv4Addr = host.parse().map_err(|_| format!("the seed {seed} must be an IPv4 address"))?;
        if !settings.is_remote() && UdpSocket::bind((address, 0)).is_err() {
            return Err(format!(
                "the seed {seed} is on another machine, where gossip cannot reach the board. Provision it with -remote"
            ));
        }
    }
    Ok(())
}

/// Checks that `elf` is a program with a part at the start of a chip's flash or RAM, and returns that chip.
fn check_firmware(elf: &[u8]) -> std::result::Result<Chip, &'static str> {
    const ARM: u32 = 40;
    const RISC_V: u32 = 243;
    /// Where a program for these chips has its first code in RAM.
    const ESP32_RAM: [(Chip, u32); 2] = [(Chip::Esp32(esp32::C3), 0x4038_0000), (Chip::Esp32(esp32::C6), 0x4080_0000)];
    const FLASH: [(Chip, u32); 2] = [(Chip::Rp2040, 0x1000_0000), (Chip::Stm32h743, 0x0800_0000)];
    let word = |at: usize| elf.get(at..)?.first_chunk().map(|bytes| u32::from_le_bytes(*bytes));
    let processor = word(0x10).map(|word| word >> 16);
    if !elf.starts_with(b"\x7fELF\x01") || !matches!(processor, Some(ARM | RISC_V)) {
        return Err("is not an ELF file for an ESP32-C3, ESP32-C6, RP2040 or STM32H743");
    }
    let (table, count) = (word(0x1c).unwrap_or(0) as usize, word(0x2c).unwrap_or(0) as usize & 0xffff);
    let has_part = |start| (0..count).any(|segment| word(table + 32 * segment + 12) == Some(start));
    if processor == Some(RISC_V) {
        let chip = ESP32_RAM.into_iter().find_map(|(chip, start)| has_part(start).then_some(chip));
        return chip.ok_or("is not for an ESP32-C3 or ESP32-C6 with esp-hal");
    }
    let chip = FLASH.into_iter().find_map(|(chip, start)| has_part(start).then_some(chip));
    chip.ok_or("is for no chip that this emulates, or for the second slot instead of the first. `lictor device flash` starts QEMU's boards")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_work_is_refused() {
        let with_seed = |seed| Settings { seeds: [seed].into(), ..Settings::default() };
        assert_eq!(check_settings(&with_seed("127.0.0.1:8301")), Ok(()));
        assert!(check_settings(&with_seed("server.lan")).unwrap_err().contains("IPv4"));
        assert!(check_settings(&Settings::default()).unwrap_err().contains("needs a seed"));
        assert!(check_firmware(b"\x7fELF\x01").is_err());
    }

    #[test]
    fn an_esp32_is_told_by_its_ram() {
        let with_part_at = |address: u32| {
            let mut elf = [0; 96];
            elf[..5].copy_from_slice(b"\x7fELF\x01");
            // The processor, and the place and the length of the table of parts.
            elf[0x12] = 243;
            elf[0x1c] = 64;
            elf[0x2c] = 1;
            elf[76..80].copy_from_slice(&address.to_le_bytes());
            check_firmware(&elf)
        };
        assert_eq!(with_part_at(0x4038_0000), Ok(Chip::Esp32(esp32::C3)));
        assert_eq!(with_part_at(0x4080_0000), Ok(Chip::Esp32(esp32::C6)));
        assert!(with_part_at(0x8000_0000).unwrap_err().contains("not for an ESP32-C3"));
    }
}
