//! Writes the disk of the virtual machine: Debian with systemd, a DHCP client, and the user `pi` with `sudo`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use agent_tests::{Result, cli::output, peers::root};

/// The machine has no internet, so it also has what the manual installs. Avahi runs and systemd-resolved does not, as on a
/// Raspberry Pi.
const PACKAGES: &str = "systemd-sysv,udev,dbus,sudo,adduser,ca-certificates,curl,iproute2,e2fsprogs,linux-image-cloud-amd64,\
                        qemu-guest-agent,qemu-system-arm,bind9-dnsutils,nginx,iputils-ping,avahi-daemon,avahi-utils,\
                        libnss-mdns,systemd-resolved";

/// Runs once in the new system.
const CONFIGURE: &str = r#"set -e
useradd --create-home --shell /bin/bash pi
useradd --create-home --shell /bin/bash colleague
echo 'pi,colleague ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/users
echo raspberrypi > /etc/hostname
echo '127.0.0.1 localhost raspberrypi' > /etc/hosts
rm -f /etc/resolv.conf
echo 'nameserver 10.0.0.254' > /etc/resolv.conf
printf '[Match]\nType=ether\n[Network]\nDHCP=ipv4\n[DHCPv4]\nClientIdentifier=mac\n' > /etc/systemd/network/lan.network
echo 'APT::Get::Assume-Yes "true";' > /etc/apt/apt.conf.d/yes
systemctl enable systemd-networkd avahi-daemon
systemctl disable systemd-resolved
systemctl mask apt-daily.timer apt-daily-upgrade.timer
rm -rf /etc/apt/sources.list /var/lib/apt/lists/* /var/cache/apt/archives/*.deb"#;

/// Returns the directory with the system. It is installed once, from the mirror of this machine.
pub fn system() -> Result<PathBuf> {
    let system = root().join("target/debian-card");
    if system.exists() {
        return Ok(system);
    }
    let sites = output(Command::new("apt-get").args(["indextargets", "--format", "$(SITE)", "Origin: Debian"]))?;
    let mirror = sites.lines().find(|site| !site.contains("security")).ok_or("no Debian mirror is known here")?;
    let scratch = tempfile::tempdir_in(root().join("target"))?;
    let partial = scratch.path().join("root");
    // With namespaces of its own, a failed installation leaves no mount and no process behind.
    let mut install = Command::new("unshare");
    install.args(["--mount", "--pid", "--fork", "debootstrap", "--variant=minbase"]);
    output(install.arg(format!("--include={PACKAGES}")).arg("bookworm").arg(&partial).arg(mirror))?;
    output(Command::new("chroot").arg(&partial).args(["sh", "-c", CONFIGURE]))?;
    fs::rename(partial, &system)?;
    Ok(system)
}

/// Writes a new disk. Each of `packages` is a directory in the user's home, and the directory with its Debian packages.
pub fn write(disk: &Path, packages: &[(&str, &Path)]) -> Result<()> {
    let scratch = tempfile::tempdir_in(root().join("target"))?;
    let files = scratch.path().join("root");
    output(Command::new("cp").args(["--archive", "--link"]).arg(system()?).arg(&files))?;
    for (name, from) in packages {
        let copy = r#"mkdir -p "$2" && cp "$1"/lictor_*_amd64.deb "$1"/lictor-firmware_*.deb "$2""#;
        output(Command::new("sh").args(["-c", copy, "sh"]).arg(from).arg(files.join("home/pi").join(name)))?;
    }
    output(Command::new("mke2fs").args(["-F", "-t", "ext4", "-d"]).arg(files).arg(disk).arg("2G")).map(drop)
}
