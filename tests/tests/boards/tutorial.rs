//! Follows docs/tutorial.md, the guides that use its board, and docs/grow.md word by word, as a user with `sudo`, and compares the
//! output that they show.
//!
//! The machines have no internet, no systemd and no SSH server, so the test has stand-ins for those. The long test
//! `first_year` has the real systemd and the packages.

use agent_tests::{
    pages::{
        Part,
        Step::{
            HasPackage, Instead, IsPrintedBy, Prints, PrintsAtOnce, Runs, Shows, ShowsInstead, Skips, StartsInstead,
        },
        stand_ins::{AVAHI, NTFY, NTFY_NAME, USE_AVAHI},
    },
    qemu, subject,
};

const SERVERS: &[&str] = &["server-1", "server-2", "server-3"];
const ONE: &[&str] = &["server-1"];
const OTHERS: &[&str] = &["server-2", "server-3"];

/// Returns a command that does what the package `lictor-firmware` does when it is installed.
pub fn install_firmware() -> &'static str {
    let firmware = qemu::MPS2_AN386.firmware().display();
    format!(
        "set -e; mount -t tmpfs none /usr/local/share
        install -D -m 644 {firmware} /usr/local/share/lictor/firmware/mps2-an386.elf
        cd /usr/local/share/lictor/firmware && sha256sum *.elf > SHA256SUMS"
    )
    .leak()
}

/// Notes every answer of this server's DNS about the board's service, until it is stopped.
const WATCH_DNS: &str =
    "sh -c 'while sleep 0.2; do dig +tries=1 @127.0.0.1 -p 8600 thermo.service.consul | grep status: >> dns; done'";

#[test]
fn the_first_page_works_as_printed_and_the_cluster_grows() {
    // `device logs` finds the decoder beside its own program.
    subject::built("agent-log", "lictor-defmt").unwrap();
    let machines = [
        ("sudo apt install", Skips("it needs the internet; the test installs the packages itself")),
        ("", Instead(ONE, install_firmware())),
        ("", Instead(ONE, NTFY_NAME)),
        ("", StartsInstead(ONE, NTFY)),
        ("", HasPackage(SERVERS)),
        // It is the laptop, until the cluster grows.
        ("", Instead(&["server-2"], USE_AVAHI)),
        ("", StartsInstead(&["server-2"], AVAHI)),
    ];
    let steps = [&machines, TUTORIAL.steps].concat().leak();
    Part { steps, ..TUTORIAL }.follow_with(&[], &[STATUS, HISTORY, BOARD_COMMANDS, GROW]).unwrap();
}

const TUTORIAL: Part = Part {
    page: "docs/tutorial.md",
    heading: "",
    machines: SERVERS,
    steps: &[
        ("sudo lictor setup", PrintsAtOnce("server-1")),
        ("", Instead(ONE, "sudo lictor snapshot inspect /var/lib/lictor-backup/*.snap")),
        ("", Instead(ONE, "grep -x 'enable --quiet --now lictor-backup.timer' /var/log/systemctl.log")),
        ("", Instead(ONE, "cd / && lictor kv put colour blue && ! as-user other lictor kv get colour")),
        ("", Instead(ONE, "! as-user other cat /opt/home/.local/share/lictor/cluster/management-token")),
        ("", Instead(ONE, "! as-user other lictor kv get -http-addr=unix:///run/lictor/http.sock colour")),
        ("", Instead(ONE, "as-user other lictor setup 2>&1 | grep 'Another program uses 10.0.0.1:8300'")),
        ("lictor device setup -board=emulated", PrintsAtOnce("server-1")),
        ("dig", PrintsAtOnce("server-1")),
        ("", ShowsInstead("server-1", "cat alerts", "listening")),
        ("", Instead(ONE, "lictor notify setup 2>&1 | grep 'run `sudo lictor notify setup`'")),
        ("sudo lictor notify setup", PrintsAtOnce("server-1")),
        ("", Instead(ONE, "grep 'TEST notify test on server-1' alerts")),
        ("lictor device stop", Runs(ONE)),
        ("lictor status", Prints("server-1")),
        ("", ShowsInstead("server-1", "dig @127.0.0.1 -p 8600 thermo.service.consul", "NXDOMAIN")),
        ("", IsPrintedBy("server-1", "cat alerts")),
        ("lictor device start oven", Runs(ONE)),
        ("", IsPrintedBy("server-1", "cat alerts")),
        ("lictor history", Prints("server-1")),
        ("", StartsInstead(&["server-2"], "python3 -m http.server 80")),
        ("", StartsInstead(&["server-3"], "python3 -m http.server 631")),
        ("lictor services register -name=nas", Runs(ONE)),
        ("lictor services register -name=printer", Runs(ONE)),
        ("lictor services list", Shows("server-1", "printer")),
        ("", ShowsInstead("server-1", "dig +short @127.0.0.1 -p 8600 nas.service.consul", "10.0.0.2")),
        ("", ShowsInstead("server-1", "dig +short @127.0.0.1 -p 8600 printer.service.consul", "10.0.0.3")),
        ("cat ~/.local", Runs(ONE)),
        ("", ShowsInstead("server-1", "curl --fail -s http://127.0.0.1:8500/ui/", "<title>")),
        ("sudo lictor backup", PrintsAtOnce("server-1")),
        ("", Instead(ONE, "test -z \"$(find /opt/home/.local ! -user reader)\"")),
        ("ping", Prints("server-2")),
    ],
};

const STATUS: Part = Part {
    page: "docs/status.md",
    heading: "",
    machines: SERVERS,
    steps: &[
        ("lictor status -check", Shows("server-1", "LICTOR OK")),
        ("lictor silence oven -until", Shows("server-1", "Silenced oven until Mon ")),
        ("lictor silence oven -problem", Shows("server-1", "Silenced temperature on oven")),
        ("lictor silence -service", Shows("server-1", "Silenced the service thermo")),
        ("lictor silence oven -end", Runs(ONE)),
        ("", Instead(ONE, "lictor silence list > left && grep baking left && ! grep fuse left")),
    ],
};

const HISTORY: Part = Part {
    page: "docs/history.md",
    heading: "",
    machines: SERVERS,
    steps: &[
        ("lictor history -since", Shows("server-1", "no answer")),
        ("", Instead(ONE, "! lictor history | grep -E 'never joined|waiting'")),
        ("lictor history oven", Shows("server-1", "30 days")),
        ("oven", Skips("the output of another cluster")),
    ],
};

const BOARD_COMMANDS: Part = Part {
    page: "docs/board-commands.md",
    heading: "",
    machines: SERVERS,
    steps: &[
        ("lictor device identify", Runs(ONE)),
        ("lictor device restart", Shows("server-1", "oven has restarted")),
        ("lictor device logs", Shows("server-1", "-- reset --")),
        ("0.052110 INFO", Skips("the test `qemu_control` causes this panic")),
        // The restart above is no crash.
        ("lictor device crashes", Shows("server-1", "No crash was reported since")),
        ("Place", Skips("the test `qemu_control` causes such crashes")),
        ("lictor device crashes oven", Shows("server-1", "No crash was reported since")),
        ("sensor.rs:83", Skips("the test `qemu_control` causes such crashes")),
        ("", ShowsInstead("server-1", "dig +short @127.0.0.1 -p 8600 thermo.service.consul", "10.0.0.1")),
    ],
};

const GROW: Part = Part {
    page: "docs/grow.md",
    heading: "",
    machines: SERVERS,
    steps: &[
        ("", StartsInstead(ONE, WATCH_DNS)),
        ("lictor cluster create", Runs(ONE)),
        ("lictor acl enable", PrintsAtOnce("server-1")),
        ("scp", Runs(ONE)),
        ("scp", Runs(ONE)),
        ("sudo cp", Runs(OTHERS)),
        ("", Instead(OTHERS, "test -e /etc/lictor/alerts.hcl")),
        ("sudo systemctl enable", Runs(OTHERS)),
        ("lictor operator raft list-peers", Prints("server-1")),
        ("", ShowsInstead("server-1", "lictor operator raft list-peers | grep -c true", "3")),
        ("", StartsInstead(OTHERS, WATCH_DNS)),
        ("sudo lictor setup", Shows("server-1", "server=/consul/10.0.0.3")),
        ("", ShowsInstead("server-1", "sudo lictor setup -lan | tail -1", "server-3 stays as it is until you copy")),
        ("", Instead(ONE, "grep 'bootstrap_expect = 3' /etc/lictor/agent.hcl")),
        ("lictor status", Prints("server-1")),
        ("sudo lictor backup", Shows("server-1", "It has 1 board, 2 watched hosts and 1 receiver of alerts.")),
        // No server has ever denied the board's name.
        ("", Instead(SERVERS, "grep -q NOERROR dns && ! grep NXDOMAIN dns")),
        // The board starts without the only server in its settings.
        ("", Instead(ONE, "scp -r ~/.local/share/lictor/cluster/management-token root@10.0.0.2:/work")),
        ("", Instead(ONE, "sudo lictor stop")),
        ("", ShowsInstead("server-2", "sudo lictor kv put -token-file=management-token leader elected", "Success")),
        ("", ShowsInstead("server-2", "sudo lictor device restart -token-file=management-token oven", "has restarted")),
        ("", ShowsInstead("server-3", "dig +short @127.0.0.1 -p 8600 thermo.service.consul", "10.0.0.1")),
        // No cache has this name yet.
        ("", ShowsInstead("server-2", "getent hosts thermo.local", "10.0.0.1")),
        ("", ShowsInstead("server-2", "dig +short @10.0.0.3 oven.node.consul", "10.0.0.1")),
        ("", Instead(&["server-2"], "! sudo lictor status -token-file=management-token | grep -F .local")),
    ],
};
