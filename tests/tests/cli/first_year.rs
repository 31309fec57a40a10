//! The first year of a Raspberry Pi, with the Debian packages and the real systemd, sudo and DHCP. The owner follows the
//! manual, and then one thing after the other goes wrong. After each, an outage of a watched host must reach the phone.

mod card;
pub mod household;
pub mod machine;
pub mod packages;
mod router;

use std::{
    path::Path,
    time::{Duration, Instant, SystemTime},
};

use agent_tests::{Result, pages::has_lines, released::V0_3, skip, wait};

use self::household::{Household, section};

/// The limit of each step. The processor is emulated, and systemd waits two minutes for a network.
pub const TIMEOUT: Duration = Duration::from_secs(240);
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

const ADD_PUMP: &str = "lictor device setup -board=emulated -remote -site=cabin pump";

#[test]
fn a_single_server_survives_its_first_year() -> Result<()> {
    if !cfg!(target_arch = "x86_64") || !rustix::process::geteuid().is_root() {
        skip::test("the virtual machine needs root, and packages for amd64");
    }
    let (packages, released) = (packages::build(), V0_3.packages()?);
    let mut home = Household::new(&[(".", &packages)])?;
    chapter(&mut home, "the first day", first_day)?;
    chapter(&mut home, "a proxy that forgets a header", careless_proxy)?;
    chapter(&mut home, "new secrets", new_secrets)?;
    chapter(&mut home, "a late address", late_address)?;
    chapter(&mut home, "a boot in 1970", |home| wrong_clock(home, SystemTime::UNIX_EPOCH))?;
    chapter(&mut home, "a boot with last week's date", |home| wrong_clock(home, SystemTime::now() - WEEK))?;
    chapter(&mut home, "a new address", new_address)?;
    chapter(&mut home, "a read-only SD card", read_only_card)?;
    chapter(&mut home, "a full disk", full_disk)?;
    chapter(&mut home, "a failed backup", failed_backup)?;
    chapter(&mut home, "a dead SD card", |home| dead_card(home, &packages))?;
    // Two emulated machines at once would be too slow for the boards that they emulate.
    drop(home);

    let mut home = Household::new(&[(".", &released), ("new", &packages)])?;
    chapter(&mut home, "the upgrade from 0.3.0", upgrade)
}

fn chapter(home: &mut Household, title: &str, events: impl FnOnce(&mut Household) -> Result<()>) -> Result<()> {
    println!("==> {title}");
    let (start, before) = (Instant::now(), home.now());
    let result = events(home).and_then(|()| home.outage());
    println!("==> {title} took {:.0?}. The phone has got:\n{}", start.elapsed(), &home.router.messages()[before..]);
    result.map_err(|error| {
        // The command prints its output, unless the machine is dead.
        let _ = home.pi.run("sudo journalctl --boot --lines=60 --unit=lictor; lictor status");
        format!("{title}: {error}").into()
    })
}

fn first_day(home: &mut Household) -> Result<()> {
    home.follow("docs/tutorial.md", None)?;
    let pi = &home.pi;
    for (name, address) in router::hosts().skip(1) {
        pi.run(&format!("lictor services register -name={name} -address={address} -port=80 -http=/"))?;
    }
    pi.run(ADD_PUMP)?;
    pi.run("lictor silence -service=printer -until=30d -reason=toner && lictor kv put colour blue && lictor acl on-call alice")?;
    // The power cuts of a whole year come within an hour.
    pi.run("for board in oven pump; do lictor silence $board -problem=restarts -until=30d -reason=storms; done")?;
    // The server's own agent has this service, so no snapshot can restore it.
    pi.run("lictor services register -name=web -port=80 -tcp")?;
    pi.write(
        "/etc/lictor/ui.hcl",
        &section("docs/reference/reverse-proxy.md", Some("Give the web UI an address"))?[0].text,
    )?;
    pi.run("sudo lictor notify setup -after=10s && sync")?;
    home.recovers()
}

fn careless_proxy(home: &mut Household) -> Result<()> {
    let checks =
        section("docs/reference/reverse-proxy.md", Some("Encrypt it"))?.pop().ok_or("the guide has no check")?.text;
    let checks = checks.replace("https://", "--silent --resolve lictor.example.com:80:10.0.0.1 http://");
    let host = "proxy_set_header Host $host;";
    let both = format!("{host} proxy_set_header X-Forwarded-For $remote_addr;");
    for (headers, is_open) in [("", true), (host, true), (&both, false)] {
        let site = format!("server {{ listen 80; location / {{ proxy_pass http://127.0.0.1:8500; {headers} }} }}");
        home.pi.write("/etc/nginx/sites-enabled/default", site)?;
        home.pi.run("sudo systemctl restart nginx")?;
        let printed = home.router.run(&checks)?;
        wait::check(printed.contains("server-1") == is_open, || format!("with {headers:?}: {printed}"))?;
    }
    home.pi.fails("sudo -u colleague sudo lictor setup", "…as the user who has set it up…")
}

/// The server has not restarted since `setup`, which would hide a secret that is only in its memory.
fn new_secrets(home: &mut Household) -> Result<()> {
    home.pi.run("cp $OWN/cluster/management-token old-token && cp $OWN/cluster/gossip-key old-key")?;
    home.follow("docs/single-server.md", Some("Change the management token"))?;
    wait::holds("the revocation", Duration::from_secs(40), || {
        home.pi.fails("lictor kv get -token-file=old-token colour", "…403…")
    })?;
    home.follow("docs/single-server.md", Some("Change the gossip key"))?;
    home.pi.run("lictor keyring -list > keys && grep -Ff $OWN/cluster/gossip-key keys && ! grep -Ff old-key keys")?;
    home.recovers()
}

fn late_address(home: &mut Household) -> Result<()> {
    // The user's own edits of the last seconds are not Lictor's to keep.
    home.pi.run("sync")?;
    home.router.kill("dhcp")?;
    home.power_cut(SystemTime::now())?;
    let booted = Instant::now();
    home.pi.shows("systemctl status lictor", "Status: \"Waiting for the address 10.0.0.1…")?;
    home.pi.fails("lictor status", "…10.0.0.1 is not an address of this machine…")?;
    home.pi.run("(sudo lictor setup && echo finished) >said 2>&1 &")?;
    home.pi.shows("cat said", "Waiting for the address 10.0.0.1…")?;
    wait::holds("the wait", Duration::from_secs(180).saturating_sub(booted.elapsed()), || {
        home.pi.fails("systemctl is-failed lictor", "")
    })?;
    home.router.lease("10.0.0.1")?;
    home.pi.shows("cat said", "finished")?;
    home.recovers()
}

fn wrong_clock(home: &mut Household, clock: SystemTime) -> Result<()> {
    let before = home.now();
    home.power_cut(clock)?;
    home.pi.shows("lictor status", "clock warning server-1 …behind…")?;
    home.receives(before, "WARNING clock on server-1…")?;
    if clock == SystemTime::UNIX_EPOCH {
        home.pi.fails("lictor tls ca create", "…clock shows 1970…")?;
    }
    home.outage()?;
    let before = home.now();
    home.pi.run("sudo systemctl stop nginx")?;
    home.receives(before, "CRITICAL web…")?;
    home.pi.run("sudo systemctl start nginx")?;
    home.correct_clock()?;
    home.receives(before, "RESOLVED clock on server-1…")?;
    home.recovers()
}

fn new_address(home: &mut Household) -> Result<()> {
    const NAMED: &str = "address critical server-1 …10.0.0.1…10.0.0.7…";
    let before = home.now();
    home.router.lease("10.0.0.7")?;
    home.pi.shows("lictor status", NAMED)?;
    home.receives(before, "CRITICAL address on server-1…")?;
    // Nobody is at home, and the server must go on after a reboot.
    home.power_cut(SystemTime::now())?;
    home.pi.shows("lictor status", NAMED)?;
    home.outage()?;
    home.pi.fails("sudo lictor setup", "…sudo lictor setup -bind=10.0.0.7…")?;
    home.follow("docs/single-server.md", Some("Move to a new address"))?;
    home.pi.run("lictor device set pump")?;
    home.pi.shows("dig +short @127.0.0.1 -p 8600 server-1.node.consul", "10.0.0.7")?;
    home.pi.shows("lictor operator raft list-peers", "server-1 … 10.0.0.7:8300 leader…")?;
    home.pi.prints("lictor kv get colour", "blue")?;
    home.pi.shows("getent hosts oven.local", "10.0.0.7 oven.local")?;
    home.recovers()
}

/// The server reports it at once, and also if it starts on that card.
fn read_only_card(home: &mut Household) -> Result<()> {
    for event in ["sync && sudo mount -o remount,abort /", "sudo systemctl restart lictor"] {
        let before = home.now();
        home.pi.run(event)?;
        home.receives(before, "CRITICAL disk failure on server-1…read-only…")?;
    }
    home.power_cut(SystemTime::now())?;
    home.recovers()
}

fn full_disk(home: &mut Household) -> Result<()> {
    let before = home.now();
    home.pi.run("sudo fallocate --length=2G /var/film || sudo dd if=/dev/zero of=/var/rest bs=4k || true")?;
    home.pi.shows("head -c 400000 /dev/urandom | lictor kv put large - || lictor status", "disk full critical…")?;
    home.receives(before, "CRITICAL disk full…")?;
    home.pi.fails("sudo systemctl start lictor-backup", "")?;
    // The catalog cannot take this outage until there is space again.
    let (host, address) = home.next_host()?;
    home.router.kill(&host)?;
    wait::holds("the warning", Duration::from_secs(20), || {
        home.pi.prints("lictor status || true", "…all other states may be out of date…")
    })?;
    home.pi.run("sudo rm /var/film /var/rest")?;
    home.receives(before, "RESOLVED disk full…")?;
    home.receives(before, &format!("CRITICAL {host}…"))?;
    home.router.start_host(&host, &address)?;
    home.receives(before, &format!("RESOLVED {host}…"))?;
    home.pi.run("sudo systemctl start lictor-backup")?;
    home.recovers()
}

/// The backups are on a USB stick, which is full.
fn failed_backup(home: &mut Household) -> Result<()> {
    let before = home.now();
    home.pi.prints("systemctl is-active lictor-backup.timer", "active")?;
    home.pi.run("sudo mount -t tmpfs -o size=4k,mode=700 stick /var/lib/lictor-backup")?;
    home.pi.fails("sudo systemctl start lictor-backup", "")?;
    home.receives(before, "WARNING backup on server-1…space…")?;
    home.pi.run("sudo umount /var/lib/lictor-backup && sudo systemctl start lictor-backup")?;
    home.receives(before, "RESOLVED backup on server-1…")
}

fn dead_card(home: &mut Household, packages: &Path) -> Result<()> {
    let (inventory, old_token) = (home.inventory()?, home.pi.read("old-token")?);
    home.follow("docs/backups.md", Some("Keep a copy of the backups"))?;
    let copy = home.pi.read("lictor-backup.tar")?;

    home.replace_machine(packages)?;
    home.pi.write("lictor-backup.tar", copy)?;
    home.pi.write("old-token", old_token)?;
    home.follow("docs/tutorial.md", Some("Before you start"))?;
    home.follow("docs/restore.md", None)?;
    home.recovers()?;
    home.has_inventory(&inventory)?;
    home.pi.prints("systemctl is-active lictor-backup.timer", "active")?;
    home.pi.prints("lictor history nas", "…critical…")?;
    home.pi.fails("lictor kv get -token-file=old-token colour", "…403…")
}

fn upgrade(home: &mut Household) -> Result<()> {
    const AS_COLLEAGUE: &str = "sudo --login --user=colleague";
    home.follow("docs/tutorial.md", Some("Before you start"))?;
    // The unit of 0.3.0 needs this program. The machine has no procps, to show that later units do not.
    home.pi.write("/bin/kill", "#!/bin/sh\nkill \"$@\"\n")?;
    home.pi.run("sudo chmod 755 /bin/kill")?;
    // A colleague has tried Lictor without root before.
    let trial = "lictor setup && lictor kv put colour red && lictor device setup -board=emulated lamp && \
                 lictor device setup -stop lamp && lictor setup -stop";
    home.pi.run(&format!("{AS_COLLEAGUE} sh -c '{trial}'"))?;
    home.former_texts = &[
        ("lictor setup -lan", "lictor setup"),
        ("https://10.0.0.1:8501/ui/", "http://127.0.0.1:8500/ui/"),
        ("oven.local", "raspberrypi.local"),
        ("device stop", "device setup -stop"),
        ("device start", "device setup"),
        ("sudo lictor backup lictor-backup.tar", "lictor snapshot save first.snap"),
        ("The backup is from …. It has 1 board, 2 watched hosts and 1 receiver of alerts.", "Saved and verified…"),
        ("the other members do not reach it: check its power and its network", ""),
    ];
    first_day(home)?;
    let inventory = home.inventory()?;

    home.pi.run("sudo apt install ./new/*.deb")?;
    home.pi.shows("lictor status", "…Run `sudo lictor setup` once…")?;
    home.outage()?;
    home.pi.run("sudo systemctl start lictor-backup && sudo lictor setup")?;
    home.has_inventory(&inventory)?;
    home.pi.prints("sudo sh -c 'tar -tf /var/lib/lictor-backup/*.files.tar.gz'", "config/ui.hcl")?;

    // The image of 0.3.0 becomes a record.
    home.pi.run("lictor device set pump -node-meta=room:shed")?;
    home.pi.prints("lictor device show pump", "…cabin…")?;

    home.pi.run("lictor device setup -stop oven pump && sudo lictor setup -stop")?;
    let again = "lictor setup && lictor kv get colour && lictor device setup lamp && ls .local/share/lictor/backups && \
                 lictor status && lictor device setup -stop lamp && lictor setup -stop";
    let printed = home.pi.run(&format!("{AS_COLLEAGUE} sh -c '{again}'"))?;
    has_lines(&printed, "red\nlamp has joined…\nlictor-000001-….snap\nlictor-000002-….files.tar.gz\nNo check fails.")?;
    home.pi.run("sudo lictor setup")?;
    home.recovers()
}
