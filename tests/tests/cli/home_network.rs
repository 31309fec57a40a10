//! The tutorial's server with the Debian packages and the real systemd, in a network with two laptops, a phone and a board. Nobody
//! edits a file of Lictor.

use std::time::{Duration, SystemTime};

use agent_tests::{
    Result,
    browser::Browser,
    ether::Switch,
    nat::{self, Namespace},
    qemu::{Board, MPS2_AN386},
    skip, wait,
};
use serde_json::json;

use crate::first_year::{TIMEOUT, household::Household, machine::Machine, packages};

/// Lets a machine resolve names as Ubuntu does.
const USE_RESOLVED: &str = "sudo ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
sudo systemctl enable --now systemd-resolved";
/// Leaves multicast DNS to systemd-resolved.
const WITHOUT_AVAHI: &str = "sudo systemctl disable --now avahi-daemon.socket avahi-daemon
sudo sed -i 's/^hosts:.*/hosts: files dns/' /etc/nsswitch.conf";
/// Turns multicast DNS on in systemd-resolved.
const WITH_MULTICAST: &str = "sudo sed -i 's/^DHCP=ipv4/&\\nMulticastDNS=yes/' /etc/systemd/network/lan.network
sudo networkctl reload";
/// A board with its own address. The tutorial's board shares that of the server.
const PUMP: &str = r#"{"name": "pump", "network": {"address": "10.0.0.40/24"}}"#;
const RESOLVER_FILE: &str = "/etc/systemd/resolved.conf.d/lictor.conf";

#[test]
fn laptops_find_a_board_by_name_and_a_phone_silences_its_alert() -> Result<()> {
    if !cfg!(target_arch = "x86_64") || !rustix::process::geteuid().is_root() {
        skip::test("the virtual machines need root, and packages for amd64");
    }
    let mut home = Household::new(&[(".", &packages::build())])?;
    home.pi.run(&format!("{USE_RESOLVED}\n{WITH_MULTICAST}"))?;
    let laptops = [Machine::new(&home.router, 31, &[])?, Machine::new(&home.router, 32, &[])?];
    let [with_avahi, with_resolved] = &laptops;
    with_avahi.run("sudo hostname laptop && sudo avahi-set-host-name laptop")?;
    with_resolved.run(&format!("sudo hostname desktop\n{WITHOUT_AVAHI}\n{USE_RESOLVED}\n{WITH_MULTICAST}"))?;
    for heading in ["Before you start", "1. Start the server", "3. Send alerts to your phone"] {
        home.follow("docs/tutorial.md", Some(heading))?;
    }
    let (network, switch) = (home.router.network()?, Switch::new(1));
    let mut pump = start_board(&home.pi, &network, &switch)?;

    open_the_board(&laptops)?;
    with_avahi
        .shows("avahi-browse -rtp _thermo._tcp", "=;…;IPv4;pump;_thermo._tcp;local;pump.local;10.0.0.40;8301;…")?;
    with_resolved.shows("resolvectl service pump _thermo._tcp local", "…pump.local:8301…")?;
    with_avahi.prints("dig +short @10.0.0.1 pump.node.consul", "10.0.0.40")?;
    home.pi.prints("getent hosts pump.node.consul ntfy.sh", "10.0.0.40 pump.node.consul\n10.0.0.254 ntfy.sh")?;
    home.pi.shows("lictor status -check", "LICTOR OK…")?;

    let before = home.now();
    leaves_the_answers(&home, &laptops, &mut pump)?;
    home.receives(before, "CRITICAL …on pump…\nhttps://10.0.0.1:8501/ui/dc1/nodes/pump")?;
    silence_on_a_phone(&home, "https://10.0.0.1:8501/ui/dc1/nodes/pump")?;
    home.pi.prints("lictor silence list", "…pump…on my way…")?;
    pump.set_sensor(215);

    home.pi.run("sync")?;
    home.power_cut(SystemTime::now())?;
    open_the_board(&laptops)?;
    home.pi.shows("getent hosts pump.node.consul", "10.0.0.40 pump.node.consul")?;
    leave_the_resolver_as_it_was(&home.pi)
}

fn start_board(pi: &Machine, network: &Namespace, switch: &Switch) -> Result<Board> {
    network.plug("board", [10, 0, 0, 41].into(), switch)?;
    network.shell("ip address flush dev board; ip link set board master lan")?;
    pi.write("pump.json", PUMP)?;
    pi.run("lictor device provision -out=pump.img pump.json")?;
    nat::start_board(switch, &MPS2_AN386, 40, &pi.read("pump.img")?)
}

/// Each laptop connects to the port of the service, and lets the board itself answer a query.
fn open_the_board(laptops: &[Machine]) -> Result<()> {
    for laptop in laptops {
        laptop.shows("exec 3<>/dev/tcp/thermo.local/8301 && echo connected", "connected")?;
        laptop.shows("getent ahosts pump.local", "10.0.0.40 STREAM pump.local")?;
        laptop.shows("dig +short @pump.local -p 8600 thermo.service.consul", "10.0.0.40")?;
    }
    Ok(())
}

/// No cache has the failed instance ten seconds after the catalog has got its failure.
fn leaves_the_answers(home: &Household, laptops: &[Machine; 2], pump: &mut Board) -> Result<()> {
    laptops.iter().try_for_each(|laptop| laptop.run("getent ahostsv4 thermo.local").map(drop))?;
    pump.set_sensor(450);
    wait::until("the failure", TIMEOUT, || {
        agent_tests::cli::has(&home.router.run("dig @10.0.0.1 thermo.service.consul")?, "NXDOMAIN")
    })?;
    // The promise is a time, so there is no condition to wait for.
    std::thread::sleep(Duration::from_secs(10));
    laptops.iter().try_for_each(|laptop| laptop.fails("getent ahostsv4 thermo.local", ""))?;
    laptops[0].fails("avahi-browse -ctp _thermo._tcp | grep pump", "")
}

fn silence_on_a_phone(home: &Household, alert: &str) -> Result<()> {
    let printed = home.pi.run("lictor acl on-call alice")?;
    let link = printed.split_whitespace().find(|word| word.contains("#token=")).ok_or("there is no link")?;
    home.router.network()?.inside(|| {
        let browser = Browser::start()?;
        browser.resize(390, 844)?;
        browser.develop("Security.setIgnoreCertificateErrors", &json!({"ignore": true}))?;
        browser.tell("url", &json!({"url": alert}))?;
        browser.sees(&["log in with the secret ID"])?;
        browser.tell("url", &json!({"url": link}))?;
        browser.sees(&["45.0 °C"])?;
        browser.wait("return location.hash === ''")?;
        browser.tell("url", &json!({"url": alert}))?;
        browser.click("Silence")?;
        browser.fill("dialog input[name=reason]", "on my way")?;
        browser.click("Silence")?;
        browser.sees(&["all problems of pump", "on my way"])
    })
}

fn leave_the_resolver_as_it_was(pi: &Machine) -> Result<()> {
    let is_as_before = format!("test ! -e {RESOLVER_FILE} && ! resolvectl dns | grep 8600 && getent hosts ntfy.sh");
    pi.run(&format!("sudo lictor setup -lan=false && {is_as_before}"))?;
    // The owner's own DNS server would answer for `.consul` too.
    pi.write("/etc/systemd/resolved.conf", "[Resolve]\nDNS=10.0.0.254\n")?;
    pi.run("sudo systemctl restart systemd-resolved")?;
    pi.prints("sudo lictor setup -lan", "Warning: programs on this machine do not get .consul names…")?;
    pi.run(&is_as_before)?;
    pi.write("/etc/systemd/resolved.conf", "")?;
    pi.run("sudo systemctl restart systemd-resolved")?;
    pi.run(&format!("sudo lictor setup && test -e {RESOLVER_FILE} && sudo apt remove lictor && {is_as_before}"))
        .map(drop)
}
