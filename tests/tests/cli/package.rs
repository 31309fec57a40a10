//! Installs the Debian package in place of Consul's, upgrades it, and removes it again. This happens in a root folder
//! with Debian 11, whose C library is older than that of the machine where the program was compiled.

mod differences;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use agent_tests::{Result, cli::output, peers, xtask};
use tempfile::TempDir;

/// The release with a package of Consul 1.8.7.
const RELEASE: &str = "bullseye";

/// A Debian system in a folder.
struct System(TempDir);

impl System {
    /// Installs Debian with Consul's package. Its packages come from the mirror of this machine.
    fn new() -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("lictor-debian-").tempdir()?;
        let mirror =
            output(Command::new("sh").args(["-c", "apt-get indextargets --format '$(SITE)' 'Origin: Debian'"]))?;
        let mirror = mirror.lines().find(|site| !site.contains("security")).ok_or("no Debian mirror is known here")?;
        let mut install = Command::new("debootstrap");
        install.args(["--variant=minbase", "--include=consul,systemd", RELEASE]).arg(folder.path()).arg(mirror);
        output(&mut install)?;
        Ok(System(folder))
    }

    /// Runs a command in the system, and returns what it prints.
    fn run(&self, line: &str) -> Result<String> {
        let mut command = Command::new("chroot");
        command.arg(self.0.path()).args(["env", "-i"]);
        command.args(["PATH=/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive"]);
        output(command.args(["sh", "-c", line]))
    }

    fn install(&self, package: &Path) -> Result<()> {
        fs::copy(package, self.0.path().join("tmp/lictor.deb"))?;
        self.run("apt-get install -y --no-install-recommends /tmp/lictor.deb").map(drop)
    }

    fn write(&self, path: &str) -> Result<()> {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().ok_or("a file without a folder")?)?;
        Ok(fs::write(path, "")?)
    }

    /// Which of these files are there.
    fn has(&self, paths: &[&'static str]) -> Vec<&'static str> {
        paths.iter().copied().filter(|path| self.0.path().join(path).exists()).collect()
    }
}

/// Packs a program, or builds it first. Returns the Debian package.
fn pack(arguments: &[&str]) -> Result<PathBuf> {
    let folder = PathBuf::from(output(xtask::command().arg("package").args(arguments))?.trim());
    let mut files = fs::read_dir(&folder)?.filter_map(|entry| Some(entry.ok()?.path()));
    let end = format!("_{}.deb", output(Command::new("dpkg").arg("--print-architecture"))?.trim());
    let package = files.find(|path| path.to_string_lossy().ends_with(&end));
    package.ok_or_else(|| format!("no package in {}", folder.display()).into())
}

/// A folder with copies of what `cargo xtask package` builds, which a later run of it does not replace.
struct Packages(PathBuf);

impl Packages {
    /// Builds them once for all tests.
    fn get() -> &'static Packages {
        static BUILT: OnceLock<Packages> = OnceLock::new();
        BUILT.get_or_init(|| Packages::build().unwrap())
    }

    fn build() -> Result<Packages> {
        let built = pack(&[])?;
        let packages = Packages(peers::root().join("target/tested-package"));
        if packages.0.exists() {
            fs::remove_dir_all(&packages.0)?;
        }
        fs::create_dir_all(&packages.0)?;
        fs::copy(&built, packages.debian())?;
        let processor = output(Command::new("dpkg").arg("--print-architecture"))?;
        let name = format!("lictor-{}-linux-{}", env!("CARGO_PKG_VERSION"), processor.trim());
        fs::copy(built.with_file_name(format!("{name}.oci.tar")), packages.image())?;
        fs::copy(built.with_file_name(format!("{name}.tar.gz")), packages.archive())?;
        output(Command::new("dpkg-deb").arg("--extract").arg(&built).arg(packages.files()))?;
        Ok(packages)
    }

    fn debian(&self) -> PathBuf {
        self.0.join("lictor.deb")
    }

    fn image(&self) -> PathBuf {
        self.0.join("lictor.oci.tar")
    }

    fn archive(&self) -> PathBuf {
        self.0.join("lictor.tar.gz")
    }

    /// The content of the Debian package.
    fn files(&self) -> PathBuf {
        self.0.join("files")
    }

    fn program(&self) -> PathBuf {
        self.files().join("usr/bin/lictor")
    }
}

const OURS: &str = "etc/lictor/agent.hcl";
const OUR_DATA: &str = "var/lib/lictor/node-id";
const BACKUP: &str = "var/lib/lictor-backup/lictor-000001-20261226T120000Z.snap";
const CONSULS: &str = "etc/consul.d/own.hcl";
const CONSULS_DATA: &str = "var/lib/consul/node-id";
const ALL: &[&str] = &[OURS, OUR_DATA, CONSULS, CONSULS_DATA];

#[test]
fn the_package_replaces_consul_and_each_leaves_the_others_files() {
    let packages = Packages::get();
    let package = packages.debian();
    output(Command::new("lintian").args(["--allow-root", "--fail-on=error,warning"]).arg(&package)).unwrap();
    assert!(packages.files().join("usr/bin/lictor-defmt").exists(), "`device logs` needs it");
    let program = packages.program().display().to_string();
    let older = pack(&["--program", &program, "--version", "0.0.1"]).unwrap();

    let system = System::new().unwrap();
    system.write(CONSULS).unwrap();
    system.write(CONSULS_DATA).unwrap();
    system.install(&older).unwrap();
    assert!(system.has(&["usr/bin/consul"]).is_empty());
    assert!(system.run("lictor version").unwrap().starts_with("Lictor v"));
    assert!(system.run("id lictor").unwrap().contains("(consul)"), "it may read Consul's settings");
    system.run("systemctl enable lictor lictor-backup.timer").unwrap();
    system.write(BACKUP).unwrap();
    system.write(OURS).unwrap();
    system.write(OUR_DATA).unwrap();

    system.install(&package).unwrap();
    assert_eq!(system.run("dpkg-query --show --showformat='${Version}' lictor").unwrap(), env!("CARGO_PKG_VERSION"));
    let starts = "etc/systemd/system/multi-user.target.wants/lictor.service";
    let is_enabled = || fs::symlink_metadata(system.0.path().join(starts)).is_ok();
    assert!(is_enabled() && system.has(ALL) == ALL);

    system.run("apt-get purge -y lictor").unwrap();
    assert_eq!(system.has(ALL), [CONSULS, CONSULS_DATA]);
    assert!(!is_enabled());
    assert_eq!(system.has(&[BACKUP]), [BACKUP]);

    system.install(&package).unwrap();
    system.write(OURS).unwrap();
    system.write(OUR_DATA).unwrap();
    system.run("apt-get purge -y consul").unwrap();
    assert_eq!(system.has(ALL), [OURS, OUR_DATA, CONSULS]);
    system.run("apt-get remove -y lictor").unwrap();
    assert_eq!(system.has(ALL), [OURS, OUR_DATA, CONSULS]);
}

#[test]
fn every_copy_of_the_program_has_its_licences() {
    let (packages, folder) = (Packages::get(), tempfile::tempdir().unwrap());
    // The largest file of an image is its layer.
    let unpack = r#"mkdir archive image layer && tar -xf "$1" -C archive --strip-components=1 && tar -xf "$2" -C image &&
        tar -xf "$(ls -S image/blobs/sha256/* | head -n 1)" -C layer"#;
    let mut shell = Command::new("sh");
    shell.args(["-c", unpack, "sh"]).args([packages.archive(), packages.image()]).current_dir(folder.path());
    output(&mut shell).unwrap();
    for prefix in [packages.files().join("usr"), folder.path().join("archive"), folder.path().join("layer/usr")] {
        let documents = prefix.join("share/doc/lictor");
        assert!(fs::read_to_string(documents.join("copyright")).unwrap().contains("MIT"), "{prefix:?}");
        let others = output(Command::new("zcat").arg(documents.join("licences-of-dependencies.gz"))).unwrap();
        assert!(others.contains("tokio") && others.contains("defmt"), "{prefix:?}");
    }
}

/// The C library words these errors, and that of the package is not the one of other builds.
#[test]
fn the_troubleshooting_page_has_the_errors_of_the_package() -> Result<()> {
    let page = fs::read_to_string(peers::root().join("docs/troubleshooting.md"))?;
    for (flags, error) in [("", "Address in use"), ("-client=192.0.2.1", "Address not available")] {
        let script =
            format!(r#"ip link set lo up; for twice in 1 2; do timeout 10 "$0" agent -dev {flags} 2>&1 & done; wait"#);
        let printed =
            output(Command::new("unshare").args(["--net", "sh", "-c", &script]).arg(Packages::get().program()))?;
        assert!(printed.contains(error) && page.contains(&format!("`{error}`")), "{error}: {printed}");
    }
    Ok(())
}
