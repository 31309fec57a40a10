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
    cluster::Cluster,
    ether::Switch,
    gateway::Gateway,
    http::{list, text},
    peers::root,
    pico::{self, Pico},
    releases::Owner,
    skip, wait,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::json;
use tempfile::TempDir;

const PRODUCT: &str = "door-sensor";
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
        let sysroot = String::from_utf8(Command::new("rustc").args(["--print", "sysroot"]).output()?.stdout)?;
        let is_installed = Path::new(sysroot.trim()).join("lib/rustlib").join(target).exists();
        if !is_installed && !Path::new(DEBIAN_SOURCE).exists() {
            skip::test(&format!("the target is missing: rustup target add {target}"));
        }
        let (folder, template) = (tempfile::tempdir()?, root().join("agent-embedded/examples").join(template));
        let files = Command::new("git").current_dir(&template).arg("ls-files").output()?.stdout;
        // A file `NAME.liquid` comes after `NAME`, and replaces it.
        for file in String::from_utf8(files)?.lines() {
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
fn device(cluster: &Cluster, line: &str) -> Result<String> {
    let said = cluster.manage(&format!("device {line}").split(' ').collect::<Vec<_>>());
    println!("{line}: {said:?}");
    said
}

fn secure_cluster() -> Result<Cluster> {
    pico::install()?;
    // An emulated board may answer late if the machine is busy.
    let gossip = json!({"gossip_lan": {"probe_interval": "3s", "probe_timeout": "2s"}});
    let mut cluster = Cluster::secure().settings(gossip).before_acl_enable().start()?;
    cluster.enable_acls().map(|_| cluster)
}

fn use_product() -> Result<()> {
    let project = Project::with_additions("rp2040", "thumbv6m-none-eabi")?;
    let built = project.build()?;
    let (cluster, owner, switch) = (secure_cluster()?, Owner::new()?, Switch::new(3));
    let _gateway = Gateway::new(&switch, &cluster.network)?;
    let image = cluster
        .provision("door-1", &["-service=door", &format!("-update-key={}", BASE64_STANDARD.encode(owner.keys[0]))])?;
    let (product, folder) = (format!("-board={PRODUCT} -chip=rp2040"), built.display());
    device(&cluster, &format!("flash {product} -settings=door-1.img -uf2=door.uf2 {folder}"))?;
    let firmware = cluster.path("firmware");
    fs::copy(built.join(PRODUCT), &firmware)?;
    let _board = Pico::start_with_image(Box::leak(firmware.into_boxed_path()), 5, switch.plug()?.1, &image)?;

    for (gone, there, address) in [("pc-2", "pc-1", "10.1.1.1"), ("pc-1", "pc-2", "10.1.1.2")] {
        cluster.request("PUT", "/v1/catalog/deregister", &json!({"Node": gone}).to_string())?;
        // Only with a new status does a new output reach the catalog at once.
        wait::until("the board to miss the broker", TIMEOUT, || cluster.shows_check("door-1", "broker", "critical"))?;
        let node = json!({"Node": there, "Address": address, "Service": {"Service": "mqtt", "Port": 1883}});
        cluster.request("PUT", "/v1/catalog/register", &node.to_string())?;
        wait::until("the board to find the broker", TIMEOUT, || {
            let checks = cluster.get("/v1/health/node/door-1")?;
            wait::check(list(&checks).iter().any(|it| text(it, "Output") == format!("{address}:1883")), || {
                checks.to_string()
            })
        })?;
    }
    wait::until("the checks", TIMEOUT, || {
        ["door", "battery"].iter().try_for_each(|id| cluster.shows_check("door-1", id, "passing"))
    })?;

    let sign = |product: &str, number| {
        device(
            &cluster,
            &format!("sign {product} -release={number} -key={} -out=release {folder}", owner.key().display()),
        )
    };
    // Cargo has built the same program under another name.
    for end in ["", "-second"] {
        fs::copy(built.join(format!("{PRODUCT}{end}")), built.join(format!("window{end}")))?;
    }
    let error = sign("-board=window -chip=rp2040", 1).err().ok_or("another product was signed")?.to_string();
    wait::check(error.contains("firmware of door-sensor, and not of window"), || error.clone())?;
    sign(&product, 1)?;
    device(&cluster, "update -watch=5s release")?;

    project.edit("Text| agent_core::checks::Health::Passing", "Text| agent_core::checks::Health::Critical")?;
    project.build()?;
    sign(&product, 2)?;
    let error = device(&cluster, "update -watch=20s release").err().ok_or("the bad release was kept")?.to_string();
    wait::check(error.contains("its check battery is worse than before: critical. It has release 1 again"), || {
        error.clone()
    })
}

#[test]
fn a_product_on_an_rp2040_finds_a_service_and_rolls_back_a_bad_release() {
    use_product().unwrap();
}

/// It is only built, signed and prepared for flashing.
fn build_for_esp32() -> Result<()> {
    let built = Project::with_additions("esp32", "riscv32imc-unknown-none-elf")?.build()?;
    let (cluster, owner) = (Cluster::secure().start()?, Owner::new()?);
    cluster.provision("door-1", &["-service=door", "-wifi=barn"])?;
    let (product, folder) = (format!("-board={PRODUCT} -chip=esp32c3"), built.display());
    let commands = device(&cluster, &format!("flash {product} -settings=door-1.img -print {folder}"))?;
    wait::check(commands.contains("0x3ff000 door-1.img") && commands.contains("--erase-parts otadata"), || {
        commands.clone()
    })?;
    device(&cluster, &format!("sign {product} -release=1 -key={} -out=release {folder}", owner.key().display()))
        .map(drop)
}

#[test]
fn a_product_on_an_esp32_is_built_and_signed() {
    build_for_esp32().unwrap();
}
