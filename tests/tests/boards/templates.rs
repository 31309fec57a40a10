//! A project that is generated from a template is a product. It takes the crates from the last commit, by a local git URL.

mod faults;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use agent_tests::{
    Result,
    cli::{has, is_refused, output},
    cluster::Cluster,
    hardware::ota::{Site, patient_probes},
    peers::root,
    pico, skip, wait,
};
use serde_json::json;
use tempfile::TempDir;

const PRODUCT: &str = "door-sensor";
const BOARD: &str = "door-1";
const TIMEOUT: Duration = Duration::from_secs(300);

/// The source of `core` from Debian, with which its compiler builds for targets that rustup cannot install.
const DEBIAN_SOURCE: &str = "/usr/lib/rustlib/src/rust/library/core";

/// What the user adds to `main.rs`: each text goes behind the one before it.
const ADDITIONS: [(&str, &str); 5] = [
    (
        r#"&[CheckDef::host("door", 0, Duration::from_secs(1))"#,
        r#", CheckDef::host("battery", 1, Duration::from_secs(2))"#,
    ),
    (
        "    let mut door = Level::high(door);\n",
        r#"    let mut battery = |_: &mut agent_embedded::Text| agent_core::checks::Health::Passing;
    spawner.spawn(publish(lictor).expect("started once"));
"#,
    ),
    ("Probes::new(&mut [&mut door", ", &mut battery"),
    (
        "    ota.run(lictor).await\n}\n",
        r#"
#[embassy_executor::task]
async fn publish(lictor: Handle) -> ! {
    const BROKER: CheckDef<'static> = CheckDef::ttl("broker", Duration::from_secs(30));
    lictor.command(Command::RegisterCheck(&BROKER)).expect("there is room");
    agent_embedded::report_every(lictor, BROKER.id, embassy_time::Duration::from_secs(2), async |output| {
        let found = lictor.find("mqtt").await;
        let _ = match &found {
            Ok(broker) => write!(output, "{}", broker.address),
            Err(why) => write!(output, "{why}"),
        };
        if found.is_ok() { agent_core::checks::Health::Passing } else { agent_core::checks::Health::Critical }
    })
    .await
}
"#,
    ),
    ("mod board;\n\n", "use core::fmt::Write as _;\n\n"),
];

/// A project outside of the repository.
struct Project {
    folder: TempDir,
    target: &'static str,
    /// Whether rustup's compiler has the target.
    is_installed: bool,
}

impl Project {
    /// Does what `cargo generate` does with a template, and makes the `additions`.
    fn generate(template: &str, name: &str, target: &'static str, additions: &[(&str, &str)]) -> Result<Self> {
        let sysroot = output(Command::new("rustc").args(["--print", "sysroot"]))?;
        let is_installed = Path::new(sysroot.trim()).join("lib/rustlib").join(target).exists();
        if !is_installed && !Path::new(DEBIAN_SOURCE).exists() {
            skip::test(&format!("the target is missing: rustup target add {target}"));
        }
        let (folder, template) = (tempfile::tempdir()?, root().join("agent-embedded/examples").join(template));
        let files = output(Command::new("git").current_dir(&template).arg("ls-files"))?;
        // A file `NAME.liquid` comes after `NAME`, and replaces it.
        for file in files.lines() {
            let (mut text, path) =
                (fs::read_to_string(template.join(file))?, folder.path().join(file.trim_end_matches(".liquid")));
            for (from, to) in [
                ("{{project-name}}", name),
                ("{{chip}}", "esp32c3"),
                (r#"{% if chip == "esp32c6" %}riscv32imac{% else %}riscv32imc{% endif %}"#, "riscv32imc"),
                ("https://github.com/lictor-agent/lictor", &format!("file://{}", root().display())),
            ] {
                text = text.replace(from, to);
            }
            fs::create_dir_all(path.parent().ok_or("it is in a folder")?)?;
            fs::write(path, text)?;
        }
        let project = Project { folder, target, is_installed };
        additions.iter().try_for_each(|(old, more)| project.edit(old, &format!("{old}{more}")))?;
        Ok(project)
    }

    /// The same with [`ADDITIONS`].
    fn with_additions(template: &str, target: &'static str) -> Result<Self> {
        let project = Project::generate(template, PRODUCT, target, &ADDITIONS)?;
        let lines = fs::read_to_string(project.folder.path().join("src/main.rs"))?.lines().count();
        wait::check(lines <= 120, || format!("main.rs has {lines} lines")).map(|()| project)
    }

    fn edit(&self, old: &str, new: &str) -> Result<()> {
        let path = self.folder.path().join("src/main.rs");
        let text = fs::read_to_string(&path)?;
        wait::check(text.matches(old).count() == 1, || format!("main.rs does not have this once: {old}"))?;
        Ok(fs::write(path, text.replace(old, new))?)
    }

    /// Runs the one command that builds it. Returns the folder with its programs.
    fn build(&self) -> Result<PathBuf> {
        // The dependencies are only compiled once.
        let target = root().join("target/templates");
        let mut cargo = Command::new("cargo");
        if !self.is_installed {
            let linker = format!("CARGO_TARGET_{}_LINKER", self.target.to_uppercase().replace('-', "_"));
            let std = if self.target.starts_with("riscv") { "core,alloc" } else { "core" };
            cargo.envs([("RUSTC", "/usr/bin/rustc"), (&linker, "ld.lld"), ("RUSTC_BOOTSTRAP", "1")]);
            cargo.env("CARGO_UNSTABLE_BUILD_STD", std);
        }
        cargo.current_dir(self.folder.path()).args(["build", "--release"]).env("CARGO_TARGET_DIR", &target);
        let status = cargo.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS").status()?;
        wait::check(status.success(), || format!("cargo build: {status}"))
            .map(|()| target.join(self.target).join("release"))
    }
}

/// Runs a command of `device` for the product, with the management token.
fn device(site: &Site, line: &str) -> Result<String> {
    let said = site.cluster.manage(&format!("device {line}"));
    println!("{line}: {said:?}");
    said
}

/// Signs the programs of `product` in `folder`, into the file `release`.
fn sign(site: &Site, product: &str, number: u32, folder: &Path) -> Result<String> {
    let key = site.owner.private_key_flag();
    device(site, &format!("sign {product} -release={number} {key} -out=release {}", folder.display()))
}

/// The site of a Pico with these checks.
fn start_site(checks: &'static [&'static str]) -> Result<Site> {
    pico::install()?;
    Site::start(Cluster::secure().settings(patient_probes()).timeout(TIMEOUT), BOARD, checks)
}

#[test]
fn a_product_on_an_rp2040_finds_a_service_and_rolls_back_a_bad_release() -> Result<()> {
    let project = Project::with_additions("rp2040", "thumbv6m-none-eabi")?;
    let built = project.build()?;
    let site = start_site(&["door", "battery"])?;
    let image = site.provision(&["-service=door"])?;
    let product = format!("-board={PRODUCT} -chip=rp2040");
    device(&site, &format!("flash {product} -settings=door-1.img -uf2=door.uf2 {}", built.display()))?;
    let firmware = site.cluster.path("firmware");
    fs::copy(built.join(PRODUCT), &firmware)?;
    let _board = site.start_pico(&firmware, &image)?;

    for (gone, there, address) in [("pc-2", "pc-1", "10.1.1.1"), ("pc-1", "pc-2", "10.1.1.2")] {
        site.cluster.put("/v1/catalog/deregister", &json!({"Node": gone}))?;
        // Only with a new status does a new output reach the catalog at once.
        site.node().wait_for_check("broker", "critical")?;
        let node = json!({"Node": there, "Address": address, "Service": {"Service": "mqtt", "Port": 1883}});
        site.cluster.put("/v1/catalog/register", &node)?;
        wait::until("the board to find the broker", TIMEOUT, || {
            let check = site.node().check("broker")?;
            wait::check(check["Output"] == format!("{address}:1883"), || check.to_string())
        })?;
    }
    site.is_healthy()?;

    // Cargo has built the same program under another name.
    for end in ["", "-second"] {
        fs::copy(built.join(format!("{PRODUCT}{end}")), built.join(format!("window{end}")))?;
    }
    is_refused(sign(&site, "-board=window -chip=rp2040", 1, &built), "firmware of door-sensor, and not of window")?;
    sign(&site, &product, 1, &built)?;
    device(&site, "update -watch=5s release")?;

    project.edit("Text| agent_core::checks::Health::Passing", "Text| agent_core::checks::Health::Critical")?;
    project.build()?;
    let key = site.owner.private_key_flag();
    let why = "its check battery is worse than before: critical. It has release 1 again";
    is_refused(device(&site, &format!("update -watch=20s {key} {}", built.display())), why)
}

/// It is only built, signed and prepared for flashing.
#[test]
fn a_product_on_an_esp32_is_built_and_signed() -> Result<()> {
    let built = Project::with_additions("esp32", "riscv32imc-unknown-none-elf")?.build()?;
    let site = Site::start(Cluster::secure(), BOARD, &[])?;
    site.cluster.provision(BOARD, &["-service=door", "-wifi=barn"])?;
    let product = format!("-board={PRODUCT} -chip=esp32c3");
    let commands = device(&site, &format!("flash {product} -settings=door-1.img -print {}", built.display()))?;
    has(&commands, "0x3ff000 door-1.img")?;
    has(&commands, "--erase-parts otadata")?;
    sign(&site, &product, 1, &built)?;
    let with_chip = fs::read(site.cluster.path("release"))?;
    sign(&site, &format!("-board={PRODUCT}"), 1, &built)?;
    wait::check(fs::read(site.cluster.path("release"))? == with_chip, || "it was taken for another chip".into())
}
