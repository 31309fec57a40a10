//! `device flash` and `device sign` with firmware in C. The stand-ins in `tests/flash_tools` keep a board's flash in a file.

use std::{fs, process::Command};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cli::{Outcome, has, is_refused, output},
    cluster::Cluster,
    qemu::page,
    sdk::{self, Partition},
    subject::Program,
};
use tempfile::TempDir;

/// A board with a project, and the file `page` with settings for it.
struct Board {
    folder: TempDir,
    flash: Vec<u8>,
    page: Vec<u8>,
}

impl Board {
    fn new(flash: Vec<u8>) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let page = page(&Settings { node_name: "kitchen", ..Settings::default() });
        fs::write(folder.path().join("page"), &page)?;
        fs::write(folder.path().join("flash"), &flash)?;
        Ok(Board { folder, flash, page })
    }

    fn device(&self, words: &str) -> Result<String> {
        let mut command = Command::new(Program::Lictor.program()?);
        command.arg("device").args(words.split(' ')).current_dir(self.folder.path()).env("TMPDIR", self.folder.path());
        sdk::use_flash_tools(&mut command, self.folder.path())?;
        output(&mut command)
    }

    /// Checks that only the sector at `offset` changes, and that no copy of the flash is left.
    fn takes(&mut self, flags: &str, offset: usize) -> Result<()> {
        self.device(&format!("flash -settings=page {flags}"))?;
        self.flash[offset..][..0x1000].fill(0xff);
        self.flash[offset..][..self.page.len()].copy_from_slice(&self.page);
        assert!(fs::read(self.folder.path().join("flash"))? == self.flash, "{flags}");
        assert_eq!(fs::read_dir(self.folder.path())?.count(), 2);
        Ok(())
    }

    fn refuses(&self, flags: &str, reason: &str) -> Result<()> {
        is_refused(self.device(&format!("flash -settings=page {flags}")), reason)?;
        assert!(!self.folder.path().join("in-boot-loader").exists(), "{flags}");
        assert!(fs::read(self.folder.path().join("flash"))? == self.flash, "{flags}");
        Ok(())
    }

    /// Writes an ELF file with these symbols.
    fn compile(&self, name: &str, symbols: &str) -> Result<()> {
        fs::write(self.folder.path().join("main.c"), format!("int {symbols};"))?;
        output(Command::new("cc").args(["-c", "main.c", "-o", name]).current_dir(self.folder.path())).map(drop)
    }
}

fn esp32() -> Result<Board> {
    let mut flash = sdk::esp32_flash(
        2,
        &[
            Partition { kind: [1, 2], size: 0x6000, ..Partition::data("nvs", 0x9000) },
            Partition { kind: [0, 0], size: 0x10_0000, ..Partition::data("factory", 0x1_0000) },
            Partition::data("lictor", 0x11_0000),
            Partition { size: 0x2000, ..Partition::data("spare", 0x11_1000) },
            Partition::data("calibration", 0x11_3000),
            Partition { size: 0x400, ..Partition::data("tiny", 0x11_4000) },
            Partition { flags: 1, ..Partition::data("secret", 0x11_5000) },
            Partition { kind: [1, 0x83], ..Partition::data("files", 0x11_6000) },
            Partition::data("shifted", 0x11_7800),
            Partition::data("beyond", 0x20_0000),
        ],
    );
    for used in [0x11_0010, 0x11_3fff, 0x1f_0000] {
        flash[used] = 7;
    }
    Board::new(flash)
}

#[test]
fn an_esp32_gets_its_settings_and_nothing_else() -> Result<()> {
    let mut board = esp32()?;
    // The second time, there are settings.
    for _ in 0..2 {
        board.takes("-chip=esp32c3 -port=usb -partition=lictor", 0x11_0000)?;
        board.takes("-chip=esp32-c6 -port=usb -partition=spare", 0x11_1000)?;
        board.takes("-chip=esp32c3 -port=usb -address=0x1ff000", 0x1f_f000)?;
    }
    Ok(())
}

#[test]
fn an_esp32_starts_only_after_the_last_call_of_espflash() -> Result<()> {
    let board = esp32()?;
    let in_boot_loader = board.folder.path().join("in-boot-loader");
    fs::write(board.folder.path().join("sleeps"), "")?;
    fs::write(&in_boot_loader, "")?;
    board.device("flash -settings=page -chip=esp32c3 -port=usb -partition=spare")?;
    assert!(!in_boot_loader.exists());
    Ok(())
}

#[test]
fn a_place_that_the_project_uses_is_refused() -> Result<()> {
    let board = esp32()?;
    for (flag, reason) in [
        ("-partition=lector", "no partition \"lector\", only nvs, factory, lictor"),
        ("-partition=nvs", "is for NVS"),
        ("-partition=factory", "is for firmware"),
        ("-partition=files", "is for a file system"),
        ("-partition=tiny", "has 1024 bytes, and the settings need 4096"),
        ("-partition=secret", "is encrypted"),
        ("-partition=shifted", "begins within a sector"),
        ("-partition=beyond", "outside of the flash"),
        ("-partition=calibration", "not blank"),
        ("-partition=", "the value is missing"),
        ("-address=0x0", "the boot loader and the partition table"),
        ("-address=0x8000", "the boot loader and the partition table"),
        ("-address=0x10f000", "\"factory\" is for firmware"),
        ("-address=0x112000", "within the partition \"spare\""),
        ("-address=0x1f0000", "not blank"),
        ("-address=0x1ff400", "not aligned"),
        ("-address=0x200000", "outside of the flash, which has 2 MB"),
        ("-address=0xfffff000", "outside of the flash"),
        ("-address=10.0.0.7", "hexadecimal"),
        ("-partition=lictor -address=0x1ff000", "-address cannot be used with -partition"),
        ("-partition=lictor -credentials=page", "-credentials cannot be used"),
        ("-partition=lictor firmware.elf", "FIRMWARE cannot be used"),
        ("-partition=lictor -uf2=out", "-uf2 is for boards with an RP2040"),
    ] {
        board.refuses(&format!("-chip=esp32c3 -port=usb {flag}"), reason)?;
    }
    board.refuses("-chip=esp32c3 -partition=lictor", "espflash cannot read the board")?;
    board.refuses("-chip=esp32s3 -partition=lictor", "not on the esp32s3")?;
    board.refuses("-chip=rp2040 -partition=lictor", "only an ESP32 has partitions")?;
    board.refuses("-board=mps2-an386 -address=0x1000", "only for real boards")?;
    Board::new(vec![0xff; 1 << 20])?.refuses("-chip=esp32c3 -port=usb -partition=lictor", "has no partition table")
}

#[test]
fn a_probe_only_writes_to_flash_that_is_free() -> Result<()> {
    let mut flash = vec![0xff; 2 << 20];
    flash[..0x4_0001].fill(7);
    let mut board = Board::new(flash)?;
    board.takes("-chip=rp2040 -address=0x101ff000", 0x1f_f000)?;
    board.refuses("-chip=rp2040 -address=0x10040000", "not blank")?;
    // The flash repeats itself there.
    board.refuses("-chip=rp2040 -address=0x10200000", "not blank")?;
    board.refuses("-chip=rp2040 -address=0x1ff000", "outside of the flash of an RP2040")?;
    board.refuses("-chip=rp2040 -address=0x101ff400", "not aligned")?;
    let printed = board.device("flash -settings=page -chip=STM32F767ZITx -address=0x081ffc00 -print")?;
    assert!(printed.contains("--restore-unwritten --binary-format bin --base-address 0x81ffc00 page"), "{printed}");
    Ok(())
}

#[test]
fn a_uf2_file_only_has_the_last_sector() -> Result<()> {
    let board = Board::new(Vec::new())?;
    for address in ["0x10000000", "0x10007000", "0x100ff000", "0x101fe000", "0x10200000"] {
        board.refuses(&format!("-chip=rp2040 -uf2=out -address={address}"), "only takes the last sector")?;
    }
    assert!(!board.folder.path().join("out").exists());
    board.refuses("-chip=rp2040 -uf2=page -address=0x101ff000", "is not a UF2 file")?;
    for _ in 0..2 {
        board.device("flash -settings=page -chip=rp2040 -uf2=out -address=0x101ff000")?;
    }
    let file = fs::read(board.folder.path().join("out"))?;
    assert_eq!(file.len(), 16 * 512);
    assert_eq!(file[12..16], 0x101f_f000_u32.to_le_bytes());
    assert!(file[32..].starts_with(&board.page));
    Ok(())
}

#[test]
fn setup_refuses_the_drive_of_a_pico_2() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    fs::create_dir(cluster.path("drive"))?;
    let info = "UF2 Bootloader v1.0\nModel: Raspberry Pi RP2350\nBoard-ID: RP2350\n";
    fs::write(cluster.path("drive/INFO_UF2.TXT"), info)?;
    let setup = cluster.run("device setup -cluster=cluster -chip=rp2040 -address=0x101ff000 -port=drive kitchen");
    is_refused(setup, r#"names the board "RP2350""#)?;
    assert!(!cluster.path("drive/lictor.uf2").exists());
    Ok(())
}

#[test]
fn firmware_in_c_is_refused_with_the_true_reason() -> Result<()> {
    let board = esp32()?;
    board.compile("thermo.elf", "lictor_poll, lictor_esp_start, app_main")?;
    board.compile("plain", "app_main")?;
    board.refuses("-chip=esp32c3 thermo.elf", "has its own boot loader and partition table")?;
    board.refuses("-chip=rp2040 plain", "write the settings with -partition or -address")?;

    board.device("key -out=release.key")?;
    fs::write(board.folder.path().join("thermo.bin"), "an image")?;
    for (words, reason) in [
        ("-chip=esp32c3 -board=thermo .", "could never be updated again"),
        ("-chip=rp2040 -board=thermo .", "could never be updated again"),
        ("-chip=esp32c3 -board=thermo thermo.bin", "set CONFIG_LICTOR_UPDATES=y"),
        ("-chip=esp32c3 -board=plain .", "was built with ESP-IDF"),
    ] {
        is_refused(board.device(&format!("sign -release=1 -key=release.key -out=1.update {words}")), reason)?;
    }
    Ok(())
}

#[test]
fn a_picos_settings_must_fit_the_network_of_its_firmware() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let board = Board::new(Vec::new())?;
    let drive = board.folder.path();
    fs::write(drive.join("INFO_UF2.TXT"), "Board-ID: RPI-RP2\n")?;
    for (symbol, wifi, error, warning) in [
        ("_lictor_wifi", None, "needs a Wi-Fi network", "no network to join"),
        ("_lictor_ethernet", Some("home"), "-DPICO_BOARD=pico_w", "this firmware uses Ethernet"),
    ] {
        board.compile("thermo.elf", &format!("_settings_start, {symbol}"))?;
        let mut setup = cluster.command("device setup -chip=rp2040 -firmware=thermo.elf -port=.");
        setup.arg("-cluster").arg(cluster.path("cluster")).args(wifi.map(|name| format!("-wifi={name}")));
        is_refused(output(setup.arg("kitchen").current_dir(drive)), error)?;

        let mut settings = Settings::default();
        settings.wifi.name = wifi.unwrap_or_default();
        fs::write(drive.join("page"), page(&settings))?;
        let mut flash = cluster.command("device flash -print -chip=rp2040 -settings=page thermo.elf");
        has(&Outcome::of(flash.current_dir(drive))?.success()?.err, warning)?;
    }
    Ok(())
}
