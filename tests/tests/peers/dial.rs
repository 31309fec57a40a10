//! Outgoing connections: `.local` names, URLs, silent addresses, the causes of failures, and outdated TLS. Everything runs
//! in network namespaces, with the resolver of the packages.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket},
    sync::mpsc::{self, Receiver},
    thread,
    time::{Duration, Instant},
};

use agent_tests::{
    hosts::{Host, Switch},
    http::text,
    lookups::{self, echo_requests, first_result},
    process::Process,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// Results take seconds. The limit is higher, because the machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(60);
const GROUP: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);

fn host(switch: &Switch, number: u8) -> Host {
    lookups::host(switch, number).unwrap()
}

fn shell(host: &Host, script: &str) {
    lookups::shell(host, script).unwrap();
}

fn start(host: &Host, name: &str, line: &str) -> Process {
    let mut command = host.command("env");
    command.args(line.split_whitespace());
    Process::start(name, command, &host.opt.join(name)).unwrap()
}

fn agent(host: &Host, settings: Value) -> Process {
    let name = format!("node{}", host.address.octets()[3]);
    let mut command = host.agent(&Program::Lictor.program().unwrap(), &name, &settings).unwrap();
    command.env("no_proxy", "*").env("LICTOR_RESOLVER", "builtin");
    Process::start("agent", command, &host.opt.join("log")).unwrap()
}

/// Registers checks, and waits until each has its status and this text in its output. Returns the outputs.
fn expect(host: &Host, checks: &[(Value, &str, &str)]) -> Vec<String> {
    for (definition, ..) in checks {
        let mut check = definition.clone();
        (check["name"], check["interval"]) = (definition.to_string().into(), "1s".into());
        host.until("the agent", TIMEOUT, move |http| http.put("/v1/agent/check/register", &check.to_string())).unwrap();
    }
    let outputs = checks.iter().map(|(definition, status, output)| {
        host.until(output, TIMEOUT, |http| {
            let check = &http.get("/v1/agent/checks")?[definition.to_string()];
            wait::check(check["Status"] == *status && text(check, "Output").contains(output), || check.to_string())?;
            Ok(text(check, "Output").to_owned())
        })
    });
    outputs.map(Result::unwrap).collect()
}

/// Answers queries for `unicast.local` only to their sender, for `group.local` only to the group, and for `six.local`
/// only over IPv6. `alias.local` stands for `group.local`, and `loop.local` and `pool.local` for each other. `two.local` first gets a response
/// with an address that has no route. It also claims `hosts.local`. Returns the labels of the queries.
fn respond(host: &Host) -> Receiver<String> {
    shell(host, "ip address add fe80::3/64 dev eth0 nodad; ip route add 224.0.0.0/4 dev eth0");
    let socket = host.inside(|| Ok(UdpSocket::bind("[::]:5353")?)).unwrap();
    socket.join_multicast_v4(&GROUP, &host.address).unwrap();
    let group = "ff02::fb".parse().unwrap();
    wait::until("IPv6", TIMEOUT, || Ok(socket.join_multicast_v6(&group, 0)?)).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let record = |kind: u8, data: &[u8]| [&[0, kind, 0x80, 1, 0, 0, 0, 120, 0, data.len() as u8], data].concat();
    let a = record(1, &host.address.octets());
    let aaaa = record(28, &"fe80::3".parse::<Ipv6Addr>().unwrap().octets());
    let (sender, queries) = mpsc::channel();
    thread::spawn(move || {
        let mut query = [0; 1500];
        while let Ok((_, from)) = socket.recv_from(&mut query) {
            if query[2] != 0 {
                continue;
            }
            let label = &query[12..13 + usize::from(query[12])];
            let _ = sender.send(String::from_utf8_lossy(&label[1..]).into_owned());
            let (records, to) = match &label[1..] {
                b"unicast" | b"hosts" => (vec![a.clone()], from),
                b"group" => (vec![a.clone()], SocketAddr::from((GROUP, 5353))),
                b"six" if from.ip().to_canonical().is_ipv6() => (vec![aaaa.clone()], from),
                b"alias" => (vec![record(5, b"\x05group\x05local\0")], from),
                b"loop" => (vec![record(5, b"\x04pool\x05local\0")], from),
                b"pool" => (vec![record(5, b"\x04loop\x05local\0")], from),
                b"two" => (vec![record(1, &[10, 8, 0, 1]), a.clone()], from),
                _ => continue,
            };
            for record in records {
                let response = [&query[..2], b"\x84\0\0\0\0\x01\0\0\0\0", label, b"\x05local\0", &record].concat();
                socket.send_to(&response, to).unwrap();
            }
        }
    });
    queries
}

#[test]
fn local_names_are_found_by_multicast_and_by_the_system() {
    let switch = Switch::new().unwrap();
    let (here, device) = (host(&switch, 1), host(&switch, 3));
    shell(&here, "echo '10.9.0.1 hosts.local' >/etc/hosts");
    let dnsmasq =
        "dnsmasq -d -R -h -C /dev/null --local=/#/ --host-record=dns.local,db.svc.cluster.local,unicast.local,10.9.0.1";
    let _running = (start(&here, "dns", dnsmasq), agent(&here, json!({})));
    let _port = device.inside(|| Ok(TcpListener::bind("[::]:80")?)).unwrap();
    respond(&device);
    expect(
        &here,
        &[
            (json!({"tcp": "unicast.local:80"}), "passing", "TCP connect unicast.local:80: Success"),
            (json!({"tcp": "group.local.:80"}), "passing", "Success"),
            (json!({"tcp": "six.local:80"}), "passing", "Success"),
            (json!({"tcp": "alias.local:80"}), "passing", "Success"),
            (json!({"tcp": "two.local:80"}), "passing", "Success"),
            (json!({"tcp": "loop.local:80"}), "critical", "aliases in multicast DNS form a loop"),
            (json!({"tcp": "hosts.local:8500"}), "passing", "Success"),
            (json!({"tcp": "dns.local:8500"}), "passing", "Success"),
            (json!({"tcp": "db.svc.cluster.local:8500"}), "passing", "Success"),
            (json!({"udp": "unicast.local:9"}), "critical", "connection refused"),
            (json!({"tcp": "off.local:80"}), "critical", "lookup off.local: no such host (no answer by multicast DNS)"),
            (json!({"tcp": "unknown.test:80"}), "critical", "dial tcp: lookup unknown.test: no such host"),
        ],
    );
}

#[test]
fn a_local_name_that_has_failed_causes_few_queries() {
    let switch = Switch::new().unwrap();
    let (here, device) = (host(&switch, 1), host(&switch, 3));
    let queries = respond(&device);
    let _agent = agent(&here, json!({}));
    let _port = here.inside(|| Ok(UdpSocket::bind("0.0.0.0:5353")?)).unwrap();
    let cause = "another program does not share port 5353";
    let checks = Vec::from_iter((1..=20).map(|port| (json!({"tcp": format!("off.local:{port}")}), "critical", cause)));
    let start = Instant::now();
    expect(&here, &checks);
    // The first query has three datagrams over IPv4 and up to three over IPv6. The others have two, at least 5 s apart.
    let count = queries.try_iter().count() as u64;
    assert!((1..=6 + 2 * (start.elapsed().as_secs() / 5)).contains(&count), "{count} queries");
}

#[test]
fn local_names_are_found_beside_many_bridges_and_without_ipv4() {
    let switch = Switch::new().unwrap();
    let (here, device) = (host(&switch, 1), host(&switch, 3));
    // The device is behind the last interface.
    let script = "ip address flush dev eth0 scope global
        for n in $(seq 22); do
            ip link add docker$n type bridge; ip address add 172.17.$n.1/24 dev docker$n; ip link set docker$n up
        done
        ip link add lan type bridge; ip link set eth0 master lan; ip link set lan up
        ip address add 10.9.0.1/24 dev lan";
    shell(&here, script);
    let _agent = agent(&here, json!({}));
    echo_requests(&device).unwrap();
    respond(&device);
    expect(&here, &[(json!({"tcp": "group.local:80"}), "passing", "Success")]);

    let only_ipv6 = host(&switch, 2);
    let script =
        "ip address flush dev eth0; ip address add 10.9.0.2/32 dev lo; ip address add fe80::2/64 dev eth0 nodad";
    shell(&only_ipv6, script);
    let _agent = agent(&only_ipv6, json!({}));
    expect(&only_ipv6, &[(json!({"tcp": "six.local:80", "timeout": "1s"}), "passing", "Success")]);
}

#[test]
fn urls_of_curl_work_and_show_no_password() {
    let switch = Switch::new().unwrap();
    let here = host(&switch, 1);
    shell(&here, "ip address add fe80::1/64 dev eth0 nodad; echo '10.9.0.1 xn--bcher-kva.test' >/etc/hosts");
    echo_requests(&here).unwrap();
    let agent = agent(&here, json!({"log_level": "debug"}));
    for (url, wanted) in [
        ("http://127.0.0.1?ready=1", "GET /?ready=1 HTTP/1.1|"),
        ("http://127.0.0.1:80#part", "GET / HTTP/1.1|"),
        (r#"http://localhost/?query=up{job="web"}"#, "GET /?query=up{job=%22web%22} HTTP/1.1|"),
        ("http://[fe80::1%25eth0]:80/", "|Host: [fe80::1]:80|"),
        ("http://[fe80::1%eth0]/", "|Host: [fe80::1]|"),
        ("http://[::1]/@scope/a", "GET /@scope/a HTTP/1.1|"),
        ("http://bücher.test/", "|Host: xn--bcher-kva.test|"),
        ("http://user:hunter2@localhost/", "|Authorization: Basic dXNlcjpodW50ZXIy|"),
        ("http://user:hunter2@localhost:9/", "connection refused"),
        ("http://user:hun/ter2@localhost/", "write / as %2F"),
        ("http://user:12/hunter2@localhost/", "write its / as %2F"),
        ("http://user:a@hunter/2@localhost/", "write its / as %2F"),
        ("http://localhost:9/?user=a&password=hunter2", "?user=a&password=xxxxx"),
        ("ftp://user:hunter2@localhost/", "unsupported protocol scheme"),
    ] {
        let check = first_result(&here, json!({"http": url})).unwrap();
        assert!(text(&check, "Output").contains(wanted), "{url}: {check}");
        assert!(!check.to_string().contains("hun"), "{url}: {check}");
    }
    assert!(!agent.log().contains("hunter"), "{}", agent.log());
}

#[test]
fn checks_joins_and_commands_find_local_names_while_dns_is_silent() {
    let switch = Switch::new().unwrap();
    let (here, there) = (host(&switch, 1), host(&switch, 2));
    let _dns = here.inside(|| Ok(UdpSocket::bind("127.0.0.1:53")?)).unwrap();
    // An announced agent has its node ID as its host name.
    let id = "00000002-0000-0000-0000-000000000000";
    let _agents = (agent(&here, json!({})), agent(&there, json!({"node_id": id, "lictor": {"announce": true}})));
    expect(
        &here,
        &[
            (json!({"http": format!("http://{id}.local:8500/v1/agent/members"), "timeout": "3s"}), "passing", "node2"),
            (json!({"http": "http://shop.test/", "timeout": "1s"}), "critical", "lookup shop.test: i/o timeout"),
        ],
    );
    let lictor = Program::Lictor.program().unwrap();
    shell(&here, &format!("{lictor:?} join -http-addr=10.9.0.1:8500 {id}.local"));
    shell(&here, &format!("{lictor:?} members -http-addr={id}.local:8500 | grep node2"));
}

#[test]
fn a_silent_address_hides_no_other_and_failures_name_their_cause() {
    let switch = Switch::new().unwrap();
    let here = host(&switch, 1);
    let script = "ip address add 2001:db8::1/64 dev eth0 nodad
        ip neighbour add 2001:db8::9 lladdr 02:00:00:00:00:09 dev eth0
        ip route add unreachable 192.0.2.9
        printf '2001:db8::9 shop.test\\n10.9.0.1 shop.test\\n' >/etc/hosts
        getent ahosts shop.test | head -n 1 | grep 2001:db8::9";
    shell(&here, script);
    let _agent = agent(&here, json!({}));
    let mut checks = vec![
        (json!({"tcp": "shop.test:8500"}), "passing", "Success"),
        (json!({"http": "http://shop.test:8500/v1/agent/members"}), "passing", "200 OK"),
    ];
    for (kind, scheme) in [("tcp", ""), ("http", "http://"), ("grpc", ""), ("h2ping", "")] {
        for (target, cause) in [
            ("shop.test:80", "dial tcp 10.9.0.1:80: connect: connection refused"),
            ("192.0.2.9:80", "dial tcp 192.0.2.9:80: connect: no route to host"),
            ("192.0.2.10:80", "dial tcp 192.0.2.10:80: connect: network is unreachable"),
            ("[2001:db8::9]:80", "dial tcp [2001:db8::9]:80: i/o timeout"),
            ("other.test:80", "dial tcp: lookup other.test: DNS is not available"),
        ] {
            checks.push((json!({kind: format!("{scheme}{target}"), "timeout": "1s"}), "critical", cause));
        }
    }
    expect(&here, &checks);
}

#[test]
fn the_script_check_in_the_output_reaches_a_server_with_outdated_tls() {
    let switch = Switch::new().unwrap();
    let here = host(&switch, 1);
    shell(&here, "openssl req -x509 -newkey rsa:1024 -sha1 -nodes -subj /CN=printer -keyout /opt/key -out /opt/cert");
    let _agent = agent(&here, json!({"enable_script_checks": true}));
    for (port, version, cipher) in
        [(1, "tls1", "AES128-SHA"), (2, "tls1_2", "AES128-GCM-SHA256"), (3, "tls1_2", "ECDHE-RSA-AES128-SHA")]
    {
        let offer = format!("-accept {port} -{version} -cipher {cipher}:@SECLEVEL=0");
        let _server = start(&here, cipher, &format!("openssl s_server -www -key /opt/key -cert /opt/cert {offer}"));
        let check = json!({"http": format!("https://127.0.0.1:{port}/?a[]=b"), "tls_skip_verify": true});
        let outputs = expect(&here, &[(check, "critical", "no version and cipher of TLS")]);
        let args: Value = serde_json::from_str(outputs[0].split_once("args = ").unwrap().1).unwrap();
        expect(&here, &[(json!({"args": args}), "passing", cipher)]);
    }
}
