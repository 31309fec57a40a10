//! `setup -lan` beside the real Avahi and dnsmasq: what a laptop gets, and what a NAS keeps.
//!
//! The long test `home_network` has the packages, systemd and systemd-resolved.

use agent_tests::pages::{
    Part, Step,
    Step::{HasPackage, Instead, ShowsInstead, StartsInstead, Stops},
    stand_ins::{AVAHI, FAILS, USE_AVAHI},
};

use crate::tutorial::install_firmware;

/// 10.0.0.1 to 10.0.0.4. Avahi on the last two has the names of a board and of its service.
const MACHINES: &[&str] = &["server-1", "laptop", "oven", "thermo"];
const SERVER: &[&str] = &["server-1"];
const LAPTOP: &[&str] = &["laptop"];
const ADD_BOARD: &str = "lictor device setup -board=emulated oven";
/// Succeeds if the laptop gets nothing from the server.
const IS_CLOSED: &str = "! curl -sk https://10.0.0.1:8501/ui/ && ! dig +tries=1 @10.0.0.1 consul.service.consul";
/// Succeeds if `setup` has printed the fingerprint of the certificate that the web UI shows.
const HAS_FINGERPRINT: &str = r#"address=$(sed -n 's,^Web UI *https://\(.*\)/ui/$,\1,p' said)
shown=$(openssl s_client -connect $address </dev/null | openssl x509 -noout -fingerprint -sha256 | cut -d= -f2)
test -n "$shown" && grep -x " *$shown" said"#;
/// Runs `sudo lictor setup` on a terminal, and types yes.
const ON_A_TERMINAL: &str = "echo y | script --quiet --return --command 'sudo lictor setup' /dev/null > said";

fn in_a_network(steps: &[Step]) {
    let before = [HasPackage(SERVER), run(install_firmware()), run(FAILS), Instead(MACHINES, USE_AVAHI)];
    let steps = before.iter().chain(steps).map(|step| ("", *step)).collect::<Vec<_>>().leak();
    // The page has no commands.
    let part = Part { page: "docs/reference/setup.md", heading: "", machines: MACHINES, steps };
    part.follow(&[part]).unwrap();
}

const fn run(command: &'static str) -> Step {
    Instead(SERVER, command)
}

const fn laptop_sees(command: &'static str, words: &'static str) -> Step {
    ShowsInstead("laptop", command, words)
}

#[test]
fn a_laptop_gets_names_and_a_login_page_until_the_server_is_closed() {
    in_a_network(&[
        StartsInstead(&["server-1", "laptop"], AVAHI),
        run("sudo lictor setup | grep 'sudo lictor setup -lan'"),
        run(ADD_BOARD),
        Instead(LAPTOP, IS_CLOSED),
        run("fails 'run `sudo lictor setup -lan`' lictor setup -lan"),
        // A refusal leaves nothing behind.
        run("echo 'ports { https = 8501 }\naddresses { https = \"10.0.0.1\" }' > /etc/lictor/own.hcl"),
        run("fails 'choose another port' sudo lictor setup -lan"),
        run("test ! -e $CLUSTER/server-1/01-lan.hcl -a ! -e /etc/lictor/01-lan.hcl && rm /etc/lictor/own.hcl"),
        // The laptop's own dnsmasq stands for a recursor that would answer.
        StartsInstead(LAPTOP, "dnsmasq -k --user=root --conf-file=/dev/null --address=/example.com/192.0.2.1"),
        run("echo 'recursors = [\"10.0.0.2\"]' > $CLUSTER/server-1/recursors.hcl"),
        run("sudo lictor setup -lan > said && grep -x ' *server=/consul/10.0.0.1' said"),
        run(HAS_FINGERPRINT),
        run("sudo lictor setup -lan > said 2>&1 && grep 'was already running' said && ! grep -e Warning -e 8600 said"),
        laptop_sees("getent hosts oven.local", "10.0.0.1"),
        laptop_sees("getent hosts thermo.local", "10.0.0.1"),
        // Avahi on the server keeps its own name, and gets those of the boards.
        laptop_sees("getent hosts server-1.local", "10.0.0.1"),
        ShowsInstead("server-1", "getent hosts oven.local", "10.0.0.1"),
        laptop_sees("dig +short @10.0.0.1 thermo.service.consul", "10.0.0.1"),
        laptop_sees("dig +short +tcp @10.0.0.1 oven.node.consul", "10.0.0.1"),
        ShowsInstead("server-1", "dig +short @127.0.0.1 -p 8600 example.com", "192.0.2.1"),
        Instead(LAPTOP, "dig @10.0.0.1 example.com > reply && grep 'ANSWER: 0' reply"),
        // A host on the internet gets no reply at all.
        run("ip route add 198.51.100.0/24 dev eth0"),
        Instead(LAPTOP, "ip address add 198.51.100.2/32 dev eth0 && ping -c 1 -I 198.51.100.2 10.0.0.1"),
        Instead(LAPTOP, "! dig -b 198.51.100.2 +tries=1 +time=1 @10.0.0.1 oven.node.consul"),
        Instead(LAPTOP, "! dig -b 198.51.100.2 +tries=1 +time=1 +tcp @10.0.0.1 oven.node.consul"),
        laptop_sees("curl -skL https://server-1.local:8501/", "<title>"),
        laptop_sees("curl -sk -H 'Host: localhost' https://10.0.0.1:8501/v1/catalog/nodes", "need a token"),
        ShowsInstead("server-1", "lictor status -check", "LICTOR OK"),
        run("lictor device stop oven"),
        laptop_sees("getent hosts thermo.local || echo gone", "gone"),
        run("sudo lictor backup open.tar && sudo lictor setup -lan=false > said && ! grep https said"),
        Instead(LAPTOP, IS_CLOSED),
        laptop_sees("getent hosts oven.local || echo gone", "gone"),
        run("sudo lictor setup -lan=false | grep 'was already running'"),
        // A file that was written by hand keeps it open until it is deleted, and the server restarts.
        run("echo 'lictor { lan_ui_port = 8501 }' > /etc/consul.d/own.hcl && sudo systemctl restart lictor"),
        run("sudo lictor setup -lan=false > said 2>&1 && grep 'server-1 stays open' said && ! grep 'are closed' said"),
        run("rm /etc/consul.d/own.hcl && sudo lictor setup > said && ! grep 'are closed' said"),
        laptop_sees("curl -sk https://10.0.0.1:8501/ui/", "<title>"),
        run("sudo lictor setup -lan=false | grep 'are closed to its network'"),
        Instead(LAPTOP, IS_CLOSED),
        // Neither a repetition nor an older backup opens it again.
        run("sudo lictor setup | grep 'was already running' && sudo lictor setup -restore=open.tar"),
        Instead(LAPTOP, IS_CLOSED),
    ]);
}

#[test]
fn a_nas_keeps_its_name_whether_it_starts_before_or_after_the_server() {
    const KEEPS_ITS_NAME: &str = "grep 'startup complete' avahi.log && ! grep -i conflict avahi.log";
    in_a_network(&[
        StartsInstead(&["laptop", "oven"], AVAHI),
        ShowsInstead("oven", "cat avahi.log", "Host name is oven.local"),
        run("sudo lictor setup -lan"),
        run(ADD_BOARD),
        ShowsInstead("server-1", "lictor status", "leaves oven.local (10.0.0.3) to another host"),
        laptop_sees("getent hosts thermo.local", "10.0.0.1"),
        StartsInstead(&["thermo"], AVAHI),
        ShowsInstead("thermo", "cat avahi.log", "Host name is thermo.local"),
        ShowsInstead("server-1", "lictor status", "oven.local (10.0.0.3), thermo.local (10.0.0.4)"),
        // Both outlast a restart of the server, and one of their own.
        run("sudo systemctl restart lictor"),
        ShowsInstead("server-1", "lictor status || true", "oven.local (10.0.0.3), thermo.local (10.0.0.4)"),
        Instead(&["oven", "thermo"], KEEPS_ITS_NAME),
        Stops("avahi-daemon"),
        StartsInstead(&["laptop", "oven", "thermo"], AVAHI),
        laptop_sees("getent hosts oven.local | xargs echo only:", "only: 10.0.0.3 oven.local"),
        laptop_sees("getent hosts thermo.local | xargs echo only:", "only: 10.0.0.4 thermo.local"),
        Instead(&["oven", "thermo"], KEEPS_ITS_NAME),
        laptop_sees("dig +short @10.0.0.1 oven.node.consul", "10.0.0.1"),
    ]);
}

#[test]
fn a_taken_port_is_named_and_left_to_its_program() {
    in_a_network(&[
        StartsInstead(SERVER, "dnsmasq -k --user=root --conf-file=/dev/null --no-resolv"),
        ShowsInstead("server-1", "dig @10.0.0.1 example.com", "REFUSED"),
        run("sudo lictor setup -lan > said && grep 'Port 53 is used by dnsmasq' said"),
        run("grep -x ' *server=/consul/10.0.0.1#8600' said"),
        laptop_sees("dig +short @10.0.0.1 -p 8600 consul.service.consul", "10.0.0.1"),
        ShowsInstead("server-1", "lictor status -check", "LICTOR OK"),
        // The user's own file counts, and the server runs without that port.
        run("echo 'lictor { lan_dns_port = 0 }' > $CLUSTER/server-1/own.hcl && sudo lictor setup -lan > said"),
        run("! grep -i port said && grep 'lan_dns_port *= 53' $CLUSTER/server-1/01-lan.hcl"),
        run("echo 'lictor { lan_dns_port = 53 }' > $CLUSTER/server-1/own.hcl"),
        run("sudo lictor setup > said 2>&1 && grep 'Warning: port 53 is used by dnsmasq' said && ! grep server= said"),
        ShowsInstead("server-1", "lictor status", "could not open port 53"),
        // While that program restarts, only the flag takes its port.
        run("rm $CLUSTER/server-1/own.hcl && kill $(cat /run/dnsmasq.pid)"),
        Stops("dnsmasq"),
        run("sudo lictor setup | grep -x ' *server=/consul/10.0.0.1#8600'"),
        run("sudo lictor setup -lan > said && grep -x ' *server=/consul/10.0.0.1' said && grep 'from port 8600' said"),
        // Links follow the web UI to another port.
        run("echo 'lictor { lan_ui_port = 8443 }' > $CLUSTER/server-1/own.hcl && sudo lictor setup"),
        run("lictor acl on-call alice | grep -F 'https://10.0.0.1:8443/ui/#token='"),
        run("sudo lictor setup -lan=false 2>&1 | grep 'server-1 stays open: remove lan_ui_port from'"),
        run("echo 'lictor { lan_ui_port = 0 }' > $CLUSTER/server-1/own.hcl && sudo lictor setup -lan"),
        run("lictor acl on-call bob > said && ! grep '#token' said"),
        run("fails 'or -lan=false' sudo lictor setup -bind=127.0.0.1"),
    ]);
}

#[test]
fn a_terminal_is_asked_once_and_the_choice_follows_a_move_and_a_restore() {
    in_a_network(&[
        StartsInstead(LAPTOP, AVAHI),
        run(ON_A_TERMINAL),
        run("grep 'Open the server to this network' said && grep https://10.0.0.1:8501/ui/ said"),
        run(ON_A_TERMINAL),
        run("! grep y/N said"),
        run("ip address del 10.0.0.1/24 dev eth0 && ip address add 10.0.0.7/24 dev eth0"),
        run(
            "sudo lictor setup -bind=10.0.0.7 > said && grep server=/consul/10.0.0.7 said && ! grep 'still mentions' said",
        ),
        run(HAS_FINGERPRINT),
        run("lictor acl on-call alice | grep -F 'https://10.0.0.7:8501/ui/#token='"),
        run(ADD_BOARD),
        laptop_sees("getent hosts oven.local", "10.0.0.7"),
        run("sudo lictor backup backup.tar && lictor device stop oven && sudo lictor stop"),
        run("rm -r /opt/home/.local /etc/lictor/* /var/lib/lictor /var/lib/lictor-backup"),
        // The new machine has a DNS server.
        StartsInstead(SERVER, "dnsmasq -k --user=root --conf-file=/dev/null --no-resolv"),
        ShowsInstead("server-1", "dig @10.0.0.7 example.com", "REFUSED"),
        run("sudo lictor setup -restore=backup.tar > said && lictor device start oven"),
        run("grep 'Port 53 is used by dnsmasq' said"),
        run(HAS_FINGERPRINT),
        laptop_sees("getent hosts thermo.local", "10.0.0.7"),
        laptop_sees("dig +short @10.0.0.7 -p 8600 oven.node.consul", "10.0.0.7"),
    ]);
}

#[test]
fn a_server_without_root_uses_another_port_and_one_on_loopback_is_refused() {
    in_a_network(&[
        run("fails '-lan needs an IPv4 address in a network' lictor setup -lan -bind=127.0.0.1"),
        run("lictor setup -lan -bind=10.0.0.1 > said 2>&1 && grep 'Port 53 needs root' said && ! grep Warning said"),
        laptop_sees("dig +short @10.0.0.1 -p 8600 consul.service.consul", "10.0.0.1"),
        laptop_sees("curl -sk https://10.0.0.1:8501/ui/", "<title>"),
    ]);
}
