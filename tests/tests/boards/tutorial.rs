//! Follows README.md and docs/tutorial.md word by word, with the emulated board, mosquitto and dnsmasq. The output that
//! the pages show is compared with the real one.
//!
//! The machines have no internet, no systemd and no SSH server. Where a command needs one of them, the test does what
//! the command would have done.

use std::{fs, process::Command};

use agent_tests::{
    pages::{
        Part,
        Step::{Instead, IsPrintedBy, Prints, Runs, Shows, ShowsInstead, Skips, Starts, StartsInstead, Stops},
        blocks, has_lines,
    },
    peers::root,
    qemu,
};

const DOWNLOAD: &str = "it needs an internet download";
const SYSTEMD: &str = "it needs systemd as the first process; the test runs the commands of the unit";
const PACKAGE: &str = "the test `package` builds and installs one";
const SSH: &str = "it needs an SSH server";
const DEMO: &str = "the test `the_demo_prints_what_the_readme_shows` runs it";

const SERVERS: &[&str] = &["server-1", "server-2", "server-3"];
const ONE: &[&str] = &["server-1"];
const TWO: &[&str] = &["server-2"];
const OTHERS: &[&str] = &["server-2", "server-3"];
const PC: &[&str] = &["pc"];

/// The path of a file of the repository.
macro_rules! path {
    ($path:literal) => {
        concat!(env!("CARGO_MANIFEST_DIR"), "/../", $path)
    };
}

/// What the package does when it is installed, and what systemd does for `StateDirectory`.
const INSTALL: &str = "useradd --system --home-dir /var/lib/lictor lictor && install -d -m 750 -g lictor /etc/lictor && \
                       install -d /etc/consul.d && install -d -m 700 -o lictor /var/lib/lictor";
/// Starts `lictor.service`, with its user.
const START: &str = concat!(
    "sh -ec 'unit=",
    path!("packaging/lictor.service"),
    r#"; echo $$ > /run/lictor.pid
    eval "$(sed -n "s/^ExecStartPre=+-//p; s/^Environment=//p" $unit)"
    eval "exec setpriv --reuid=lictor --regid=lictor --clear-groups $(sed -n "s,^ExecStart=/usr/bin/,,p" $unit)"'"#
);
/// Reloads it.
const RELOAD: &str = concat!(
    r#"set -e; MAINPID=$(cat /run/lictor.pid); eval "$(sed -n 's/^ExecReload=[+-]*//; T; s,^/bin/,,p' "#,
    path!("packaging/lictor.service"),
    r#")""#
);
/// Stops it.
const TERMINATE: &str = "kill $(cat /run/lictor.pid)";
/// Prints its state and the number of its threads. After its exit, it stays a zombie until the end of the test.
const STATE: &str = "echo $(grep -E '^(State|Threads):' /proc/$(cat /run/lictor.pid)/status).";
/// Prints the address of the leader, once the agent has started and knows it.
const LEADER: &str = "curl -s http://127.0.0.1:8500/v1/status/leader";
/// Runs `lictor-backup.service`.
const BACKUP: &str = concat!(
    "unit=",
    path!("packaging/lictor-backup.service"),
    r#"; unset CONSUL_HTTP_TOKEN_FILE; set -ae
    mkdir -p "/var/lib/$(sed -n 's/^StateDirectory=//p' $unit)"
    eval "$(sed -n 's/^Environment=//p' $unit)"
    . "$(sed -n 's/^EnvironmentFile=-//p' $unit)"
    eval "$(sed -n 's|^ExecStart=/usr/bin/||p' $unit)""#
);
/// Debian's service of dnsmasq, with the file of the page.
const DNSMASQ: &str = "dnsmasq --keep-in-foreground --local-service --conf-file=/etc/dnsmasq.d/consul";
/// A router that knows one name of the internet.
const ROUTER: &str = "dnsmasq --keep-in-foreground --conf-file=/dev/null --no-resolv --bind-interfaces \
                      --listen-address=10.0.0.254 --address=/example.com/192.0.2.1";
/// Stands for ntfy: appends each message to the file `alerts`.
const RECEIVER: &str = r#"python3 -c '
import http.server
class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        with open("alerts", "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\n")
        self.send_response(200)
        self.end_headers()
http.server.ThreadingHTTPServer(("10.0.0.4", 8080), Receiver).serve_forever()'"#;

/// One end of an SSH tunnel: passes connections from one address to another.
macro_rules! tunnel {
    ($from:literal to $to:literal) => {
        concat!(
            "python3 -c '
import asyncio, sys
async def copy(reader, writer):
    while data := await reader.read(65536):
        writer.write(data)
    writer.close()
async def connect(reader, writer):
    far_reader, far_writer = await asyncio.open_connection(*sys.argv[2].split(\":\"))
    await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))
async def main():
    await (await asyncio.start_server(connect, *sys.argv[1].split(\":\"))).serve_forever()
asyncio.run(main())' ",
            $from,
            " ",
            $to
        )
    };
}

const TUTORIAL: Part = Part {
    page: "docs/tutorial.md",
    heading: "",
    machines: &["server-1", "server-2", "server-3", "pc"],
    steps: &[
        // 1. SSH
        ("apt update", Skips(DOWNLOAD)),
        ("apt install -y openssh-server", Skips(DOWNLOAD)),
        ("ssh-keygen", Skips(SSH)),
        ("cat ~/.ssh", Skips(SSH)),
        ("mkdir -p ~/.ssh", Runs(OTHERS)),
        ("echo 'PUBLIC-KEY'", Runs(OTHERS)),
        // 2. The package
        ("apt install -y git", Skips(DOWNLOAD)),
        ("curl -sSf https://sh.rustup.rs", Skips(DOWNLOAD)),
        (". ~/.cargo/env", Skips(DOWNLOAD)),
        ("git clone", Skips(DOWNLOAD)),
        ("", Instead(ONE, concat!("ln -s ", path!(""), " lictor"))),
        ("(cd lictor && cargo xtask package)", Skips(PACKAGE)),
        ("cp lictor/target/package/", Skips(PACKAGE)),
        ("for host in", Skips(PACKAGE)),
        ("apt install -y /tmp/lictor_", Skips(PACKAGE)),
        ("", Instead(SERVERS, INSTALL)),
        // 3. The cluster
        ("lictor cluster create", Prints("server-1")),
        ("cp -r", Runs(ONE)),
        ("scp", Runs(ONE)),
        ("scp", Runs(ONE)),
        ("systemctl enable --now lictor", Skips(SYSTEMD)),
        ("", StartsInstead(SERVERS, START)),
        ("", ShowsInstead("server-1", LEADER, ":8300")),
        ("lictor acl enable", Prints("server-1")),
        ("export CONSUL_HTTP_TOKEN_FILE", Runs(ONE)),
        ("lictor status", Prints("server-1")),
        // 4. A service
        ("apt install -y nginx", Skips(DOWNLOAD)),
        ("", StartsInstead(TWO, "python3 -m http.server 80")),
        ("export WEB_TOKEN", Runs(ONE)),
        ("cat > cluster/server-2/web.hcl", Runs(ONE)),
        ("chmod", Runs(ONE)),
        ("scp", Runs(ONE)),
        ("systemctl reload lictor", Skips(SYSTEMD)),
        ("", Instead(TWO, RELOAD)),
        ("dig", Prints("server-1")),
        // 5. A board
        ("apt install -y --no-install-recommends qemu-system-arm", Skips(DOWNLOAD)),
        ("(cd lictor && cargo xtask firmware build lm3s6965evb)", Skips("the test has run it before its first step")),
        ("lictor device provision", Prints("server-1")),
        ("lictor device flash", Starts(ONE)),
        ("lictor device list", Prints("server-1")),
        ("dig", Prints("server-1")),
        // 6. A lamp
        ("apt install -y mosquitto", Skips(DOWNLOAD)),
        ("", StartsInstead(ONE, "mosquitto")),
        ("", ShowsInstead("server-1", "mosquitto_pub -t ready -n && echo ready", "ready")),
        ("echo 'lictor { devices", Runs(ONE)),
        ("cp -r", Runs(ONE)),
        ("systemctl restart lictor", Skips(SYSTEMD)),
        ("", Instead(ONE, TERMINATE)),
        ("", ShowsInstead("server-1", STATE, "(zombie) Threads: 1.")),
        ("", StartsInstead(ONE, START)),
        ("", ShowsInstead("server-1", LEADER, ":8300")),
        ("mosquitto_pub", Runs(ONE)),
        ("mosquitto_pub", Runs(ONE)),
        ("lictor device list", Prints("server-1")),
        ("", ShowsInstead("server-1", "lictor status", "No check fails.")),
        // 7. The web UI
        ("ssh -N -L 8500:127.0.0.1:8500 USER@10.0.0.1", Skips(SSH)),
        ("", StartsInstead(ONE, tunnel!("10.0.0.1:22" to "127.0.0.1:8500"))),
        ("", StartsInstead(PC, tunnel!("127.0.0.1:8500" to "10.0.0.1:22"))),
        ("cat cluster/management-token", Runs(ONE)),
        ("", Instead(ONE, "scp -r cluster/management-token root@10.0.0.4:/work")),
        ("", ShowsInstead("pc", "curl --fail -s http://127.0.0.1:8500/ui/", "<title>")),
        (
            "",
            ShowsInstead(
                "pc",
                r#"curl --fail -s -H "X-Consul-Token: $(cat management-token)" http://127.0.0.1:8500/v1/acl/token/self"#,
                "global-management",
            ),
        ),
        ("", Instead(PC, "! curl -s http://10.0.0.1:8500/ui/")),
        // 8. An alert
        ("export ALERT_URL=https://ntfy.sh/", Skips("it needs the internet; the test has its own receiver")),
        ("", Instead(ONE, "export ALERT_URL=http://10.0.0.4:8080/topic")),
        ("", StartsInstead(PC, RECEIVER)),
        ("echo $ALERT_URL", Runs(ONE)),
        ("cat > alerts.hcl", Runs(ONE)),
        ("chmod", Runs(ONE)),
        ("for n in 1 2 3; do cp", Runs(ONE)),
        ("cp -r", Runs(ONE)),
        ("scp", Runs(ONE)),
        ("scp", Runs(ONE)),
        ("systemctl reload lictor", Skips(SYSTEMD)),
        ("", Instead(SERVERS, RELOAD)),
        ("lictor notify test", Prints("server-1")),
        ("", ShowsInstead("pc", "cat alerts", "TEST notify test on server-1")),
        ("mosquitto_pub -r -t lamp/status -m offline", Runs(ONE)),
        ("", IsPrintedBy("pc", "cat alerts")),
        ("mosquitto_pub -r -t lamp/status -m online", Runs(ONE)),
        ("", ShowsInstead("pc", "grep -i resolved alerts", "kitchen-lamp")),
        // 9. A backup
        ("lictor acl policy create", Runs(ONE)),
        ("install", Runs(ONE)),
        ("lictor acl token create", Runs(ONE)),
        ("systemctl start lictor-backup", Skips(SYSTEMD)),
        ("", Instead(ONE, BACKUP)),
        ("systemctl enable --now lictor-backup.timer", Skips(SYSTEMD)),
        ("ls", Prints("server-1")),
        ("scp", Runs(ONE)),
        ("scp", Runs(ONE)),
        ("", Instead(&["server-3"], "lictor snapshot inspect /opt/root/lictor-backup/*.snap")),
        // 10. Names for PCs
        ("", Instead(PC, "ip address add 10.0.0.254/24 dev eth0")),
        ("", StartsInstead(PC, ROUTER)),
        ("mkdir -p /etc/dnsmasq.d", Runs(SERVERS)),
        ("cat > /etc/dnsmasq.d/consul", Runs(SERVERS)),
        ("apt install -y dnsmasq", Skips(DOWNLOAD)),
        ("", StartsInstead(SERVERS, DNSMASQ)),
        ("nslookup", Prints("pc")),
        ("", ShowsInstead("pc", "dig +short @10.0.0.2 thermo.service.consul", "10.0.0.1")),
        ("", ShowsInstead("pc", "dig @10.0.0.3 kitchen-lamp.node.consul", "status: NOERROR")),
        ("", Instead(PC, "rm -f /etc/resolv.conf && echo nameserver 10.0.0.1 > /etc/resolv.conf")),
        ("", ShowsInstead("pc", "dig +short example.com", "192.0.2.1")),
        ("curl -sI", Prints("pc")),
        // Clean up
        ("", Stops("lictor device flash")),
        ("lictor device remove", Shows("server-1", "oven")),
        ("mosquitto_pub", Runs(ONE)),
        (
            "",
            ShowsInstead(
                "server-1",
                "echo $(lictor catalog nodes | cut -d ' ' -f 1).",
                "Node server-1 server-2 server-3.",
            ),
        ),
    ],
};

const README: Part = Part {
    page: "README.md",
    heading: "",
    machines: ONE,
    steps: &[
        ("git clone", Skips(DOWNLOAD)),
        ("cargo xtask demo", Skips(DEMO)),
        ("cargo xtask test", Skips("it runs this test")),
        ("==>", Skips(DEMO)),
        ("cargo xtask package", Skips(PACKAGE)),
        ("sudo apt install", Skips(PACKAGE)),
        ("cargo install", Skips(DOWNLOAD)),
        ("lictor agent -dev", Starts(ONE)),
        ("lictor status", Shows("server-1", "No check fails.")),
        ("dig", Shows("server-1", "127.0.0.1")),
        ("", Instead(ONE, "curl --fail http://127.0.0.1:8500/ui/")),
    ],
};

#[test]
fn the_tutorial_works_as_printed() {
    qemu::firmware();
    TUTORIAL.follow(&[TUTORIAL]).unwrap();
}

#[test]
fn the_readme_works_as_printed() {
    README.follow(&[README]).unwrap();
}

#[test]
fn the_demo_prints_what_the_readme_shows() {
    let page = fs::read_to_string(root().join(README.page)).unwrap();
    let shown = blocks(&page).into_iter().find(|block| block.text.starts_with("==>")).unwrap().text;
    let demo = Command::new(env!("CARGO_BIN_EXE_tested-demo")).arg("--once").output().unwrap();
    let printed = String::from_utf8_lossy(&demo.stdout);
    assert!(demo.status.success(), "{printed}{}", String::from_utf8_lossy(&demo.stderr));
    // Each run has other addresses and ports.
    let without_digits = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
    has_lines(&without_digits(&printed), &without_digits(&shown)).unwrap();
}
