//! Name lookups of a program on hosts with their own `/etc`. CI runs these scenarios with both resolvers of a debug
//! build, and the long test `package` with the packaged program.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, UdpSocket},
    path::Path,
    thread,
    time::Duration,
};

use agent_core::rand::Rng;
use hickory_proto::{
    op::{Message, MessageType, OpCode},
    rr::{Record, RecordType},
};
use serde_json::{Value, json};

use crate::{
    Result,
    cli::output,
    hostile::spoil,
    hosts::{Host, Switch},
    http::text,
    process::Process,
    seeds, wait,
};

/// Results take seconds. The limit is higher, because the machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The options of three real DNS servers. The first is a site's, and the second a router that knows other names. The
/// third has no uplink, so it refuses all but the IPv4 address of its own host.
const DNSMASQ: [&str; 3] = [
    "-a 127.0.0.11 --local=/#/ --host-record=nas.lan,127.0.1.1 --host-record=db.site.lan,127.0.1.2 \
     --host-record=db.site,127.0.1.3 --host-record=web.site.lan,127.0.1.4 --host-record=six.lan,::1 \
     --cname=www.lan,wiki.lan --cname=wiki.lan,nas.lan --addn-hosts=/opt/many",
    "-a 127.0.0.12 --local=/#/ --host-record=nas.lan,127.0.2.1 --host-record=router.lan,127.0.2.2",
    "-a 127.0.0.13 --host-record=nas.lan,127.0.3.1",
];

/// `resolv.conf`, the hosts file, the host of a URL, and the address that curl reaches. Empty files are missing. The
/// server 127.0.0.14 is silent, at 127.0.0.15 there is none, and 127.0.0.16 is [`serve_awkward_names`].
const CASES: &[(&str, &str, &str, Option<&str>)] = &[
    // Servers in order.
    ("nameserver 127.0.0.11\nnameserver 127.0.0.12", "", "nas.lan", Some("127.0.1.1")),
    ("nameserver 127.0.0.12\nnameserver 127.0.0.11", "", "nas.lan", Some("127.0.2.1")),
    ("nameserver 127.0.0.11\nnameserver 127.0.0.12", "", "db.site", Some("127.0.1.3")),
    ("nameserver 127.0.0.11\nnameserver 127.0.0.12", "", "router.lan", None),
    ("nameserver 127.0.0.13\nnameserver 127.0.0.12", "", "router.lan", Some("127.0.2.2")),
    ("nameserver 127.0.0.15\nnameserver 127.0.0.12", "", "nas.lan", Some("127.0.2.1")),
    ("nameserver 127.0.0.14\nnameserver 127.0.0.12\noptions timeout:1", "", "nas.lan", Some("127.0.2.1")),
    ("nameserver 127.0.0.15\nnameserver 127.0.0.15\nnameserver 127.0.0.15\nnameserver 127.0.0.11", "", "nas.lan", None),
    (
        "# Office\n;nameserver 127.0.0.12\nnameserver router\nnameserver 127.0.0.11 # NAS",
        "",
        "NAS.lan.",
        Some("127.0.1.1"),
    ),
    // Each family on its own.
    ("nameserver 127.0.0.13", "", "nas.lan", Some("127.0.3.1")),
    ("nameserver 127.0.0.11", "", "six.lan", Some("::1")),
    ("nameserver 127.0.0.16", "", "late.lan", Some("::1")),
    // Aliases, TCP and EDNS.
    ("nameserver 127.0.0.11", "", "www.lan", Some("127.0.1.1")),
    ("nameserver 127.0.0.11", "", "many.lan", Some("127.0.1.5")),
    ("nameserver 127.0.0.11\noptions use-vc", "", "nas.lan", Some("127.0.1.1")),
    ("nameserver 127.0.0.11\noptions edns0", "", "many.lan", Some("127.0.1.5")),
    ("nameserver 127.0.0.16\noptions edns0", "", "large.lan", Some("127.0.6.1")),
    // The search list.
    ("nameserver 127.0.0.11\nsearch other lan", "", "nas", Some("127.0.1.1")),
    ("nameserver 127.0.0.11\nsearch other\ndomain lan", "", "nas", Some("127.0.1.1")),
    ("nameserver 127.0.0.11\nsearch lan", "", "nas.", None),
    ("nameserver 127.0.0.11\nsearch lan", "", "web.site", Some("127.0.1.4")),
    ("nameserver 127.0.0.11\nsearch lan", "", "db.site", Some("127.0.1.3")),
    ("nameserver 127.0.0.11\nsearch lan\noptions ndots:5", "", "db.site", Some("127.0.1.2")),
    ("nameserver 127.0.0.11\nsearch lan\noptions ndots:5", "", "nas.lan", Some("127.0.1.1")),
    // No DNS.
    ("nameserver 127.0.0.11", "127.0.4.1 nas.lan", "nas.lan", Some("127.0.4.1")),
    ("", "127.0.4.2\tpi diskstation # tv\r\n", "DiskStation", Some("127.0.4.2")),
    ("", "127.0.4.3 DiskStation\r\n", "diskstation", Some("127.0.4.3")),
    ("", "10.8.0.1 pi\n127.0.4.4 pi", "pi", Some("127.0.4.4")),
    ("", "127.0.4.2 pi # tv", "tv", None),
    ("", "", "127.5", Some("127.0.0.5")),
];

/// A program, and the value of `LICTOR_RESOLVER` for it. If that is empty, it uses its default.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The program `lictor`.
    pub program: &'a Path,
    /// Empty, `builtin` or `system`.
    pub resolver: &'a str,
}

/// Returns a host with its own `/etc`, whose resolver has no multicast DNS.
///
/// # Errors
/// As for [`Switch::host`].
pub fn host(switch: &Switch, number: u8) -> Result<Host> {
    let host = switch.host(Ipv4Addr::new(10, 9, 0, number))?;
    let script = "mkdir /run/upper /run/work
        mount -t overlay none -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work /etc
        rm -f /etc/hosts /etc/resolv.conf /etc/nsswitch.conf
        echo 'multi on' >/etc/host.conf
        echo 'nameserver 127.0.0.1' >/etc/resolv.conf
        echo 'hosts: files dns' >/etc/nsswitch.conf";
    shell(&host, script)?;
    Ok(host)
}

/// Runs a script on a host, and returns what it prints. All its commands must succeed.
pub fn shell(host: &Host, script: &str) -> Result<String> {
    output(host.command("sh").args(["-ec", script]))
}

/// Starts a web server on port 80 of all addresses. Its response has the address that was reached, and the request.
///
/// # Errors
/// When the port is in use.
pub fn echo_requests(host: &Host) -> Result<()> {
    let listener = host.inside(|| Ok(TcpListener::bind("[::]:80")?))?;
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let Ok(own) = stream.local_addr() else { continue };
            let head = BufReader::new(&stream).lines().map_while(std::io::Result::ok).take_while(|it| !it.is_empty());
            let head = Vec::from_iter(head).join("|");
            let _ = write!(stream, "HTTP/1.0 200 OK\r\n\r\n{} {head}|", own.ip().to_canonical());
        }
    });
    Ok(())
}

/// Registers a check, and returns it with its first result.
///
/// # Errors
/// When it is refused, or has no result in time.
pub fn first_result(host: &Host, mut check: Value) -> Result<Value> {
    check["name"] = "once".into();
    check["interval"] = "1h".into();
    host.until("the agent", TIMEOUT, move |http| http.put("/v1/agent/check/register", &check.to_string()))?;
    host.until("a result", TIMEOUT, |http| {
        let check = http.get("/v1/agent/checks")?["once"].take();
        wait::check(!text(&check, "Output").is_empty(), || check.to_string())?;
        http.put("/v1/agent/check/deregister/once", "")?;
        Ok(check)
    })
}

impl Subject<'_> {
    /// One agent reaches the same addresses as curl, while its files change.
    ///
    /// # Errors
    /// The first case in which it does not.
    pub fn finds_what_curl_finds(self) -> Result<()> {
        let switch = Switch::new()?;
        let here = host(&switch, 1)?;
        // They do not fit into a datagram, and all but one have no route.
        let unreachable: String = (1..=200).map(|number| format!("10.8.0.{number} many.lan\n")).collect();
        fs::write(here.opt.join("many"), unreachable + "127.0.1.5 many.lan\n")?;
        let _servers = DNSMASQ.iter().map(|options| dnsmasq(&here, options)).collect::<Result<Vec<_>>>()?;
        let _silent = here.inside(|| Ok(UdpSocket::bind("127.0.0.14:53")?))?;
        serve_awkward_names(&here)?;
        echo_requests(&here)?;
        let _agent = self.start(&here, &[])?;
        for &(resolv_conf, hosts, name, wanted) in CASES {
            let case = format!("{name} with {resolv_conf:?} and {hosts:?}");
            replace(&here, "resolv.conf", resolv_conf)?;
            replace(&here, "hosts", hosts)?;
            let url = format!("http://{name}/");
            let curl = here.command("curl").args(["-q", "--noproxy", "*", "-sS", "-m", "30", &url]).output()?;
            let by_curl = String::from_utf8(curl.stdout)?;
            let by_curl = by_curl.split_whitespace().next();
            wait::check(by_curl == wanted, || format!("{case}: curl reaches {by_curl:?}, not {wanted:?}"))?;

            let check = first_result(&here, json!({"http": url, "timeout": "30s"}))?;
            let wanted = by_curl.map_or_else(|| format!("lookup {name}: "), |ip| format!("200 OK Output: {ip} "));
            wait::check(text(&check, "Output").contains(&wanted), || format!("{case}: no {wanted:?} in {check}"))?;
        }
        Ok(())
    }

    /// A UDP check, which tries only one address, takes a late IPv6 address if the IPv4 address has no route.
    ///
    /// # Errors
    /// When its datagram does not arrive there.
    pub fn sends_datagrams_to_an_address_with_a_route(self) -> Result<()> {
        let switch = Switch::new()?;
        let here = host(&switch, 1)?;
        replace(&here, "resolv.conf", "nameserver 127.0.0.16")?;
        serve_awkward_names(&here)?;
        let target = here.inside(|| Ok(UdpSocket::bind("[::1]:7")?))?;
        target.set_read_timeout(Some(TIMEOUT))?;
        thread::spawn(move || target.send_to(b"here", target.recv_from(&mut [0])?.1));
        let _agent = self.start(&here, &[])?;
        let check = first_result(&here, json!({"udp": "late.lan:7", "timeout": "30s"}))?;
        wait::check(text(&check, "Output").ends_with(": Success"), || check.to_string())
    }

    /// While many checks wait for a silent DNS server, the agent has few threads, and registers and passes a check of a local name.
    ///
    /// # Errors
    /// What it fails at.
    pub fn is_not_held_up_by_silent_dns(self) -> Result<()> {
        const CHECKS: usize = 200;
        let switch = Switch::new()?;
        let here = host(&switch, 1)?;
        replace(&here, "resolv.conf", "nameserver 127.0.0.1\noptions timeout:30")?;
        replace(&here, "hosts", "10.9.0.1 own")?;
        let _silent = here.inside(|| Ok(UdpSocket::bind("127.0.0.1:53")?))?;
        let agent = self.start(&here, &port_checks(CHECKS, "10s", "1s"))?;
        here.until("all timeouts", TIMEOUT, |http| {
            let checks = http.get("/v1/agent/checks")?.to_string();
            wait::check(checks.matches(".lan: i/o timeout").count() == CHECKS, || checks.clone())
        })?;
        let threads = fs::read_dir(format!("/proc/{}/task", agent.id()))?.count();
        // The system's resolver takes 32. Without its limit, each check would hold one.
        wait::check(threads < CHECKS / 2, || format!("the agent has {threads} threads"))?;
        let check = first_result(&here, json!({"tcp": "own:8500"}))?;
        wait::check(check["Status"] == "passing", || check.to_string())
    }

    /// Damaged responses of a DNS server cause no panic.
    ///
    /// # Errors
    /// When the agent ends, or does not show that it has read them.
    pub fn survives_damaged_responses(self) -> Result<()> {
        let switch = Switch::new()?;
        let here = host(&switch, 1)?;
        let server = here.inside(|| Ok(UdpSocket::bind("127.0.0.1:53")?))?;
        server.set_read_timeout(Some(TIMEOUT))?;
        // Only the first result of a check is logged, and that must be no timeout on a busy machine.
        let mut agent = self.start(&here, &port_checks(100, "1s", "60s"))?;
        // An alias, its two addresses, and its zone.
        let records = [b"\xc0\x0c\0\x05\0\x01\0\0\0\0\0\x03\x01a\0\
            \x01a\0\0\x01\0\x01\0\0\0\0\0\x04\x7f\0\0\x09\
            \x01a\0\0\x1c\0\x01\0\0\0\0\0\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\
            \0\0\x06\0\x01\0\0\0\0\0\x18\xc0\x0c\xc0\x0c\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0"
            .to_vec()];
        let mut rng = Rng::from_seed(&[seeds::one(1); 32]);
        let mut query = [0; 512];
        for _ in 0..crate::repetitions(600, 18_000) {
            let (len, client) = server.recv_from(&mut query)?;
            let start = [&query[..2], b"\x81\x80\0\x01\0\x04\0\0\0\0", &query[12..len]].concat();
            // The order of the queries varies, so random damage may leave each name one valid response.
            let has_no_records = query[12..len].starts_with(b"\x05host0");
            let rest = if has_no_records { Vec::new() } else { spoil(&records, &mut rng) };
            server.send_to(&[start, rest].concat(), client)?;
        }
        agent.check_running()?;
        let log = agent.log();
        wait::check(!log.contains("panicked at"), || log.clone())?;
        here.until("both outcomes", TIMEOUT, |_| {
            let log = agent.log();
            wait::check(log.contains("invalid response") && log.contains("127.0.0.9:80"), || log.clone())
        })
    }

    fn start(self, host: &Host, checks: &[Value]) -> Result<Process> {
        let mut command = host.agent(self.program, "here", &json!({"checks": checks}))?;
        // The number of threads must not depend on the machine.
        command.env("LICTOR_RESOLVER", self.resolver).env("TOKIO_WORKER_THREADS", "2");
        Process::start("agent", command, &host.opt.join("log"))
    }
}

fn port_checks(count: usize, interval: &str, timeout: &str) -> Vec<Value> {
    let check = |name| json!({"name": name, "tcp": format!("{name}.lan:80"), "interval": interval, "timeout": timeout});
    (0..count).map(|number| check(format!("host{number}"))).collect()
}

/// Starts dnsmasq, and waits until it has read its hosts.
fn dnsmasq(host: &Host, options: &str) -> Result<Process> {
    let mut command = host.command("dnsmasq");
    command.args(["-d", "-R", "-h", "-z", "-C", "/dev/null"]).args(options.split_whitespace());
    let address = options.split_whitespace().nth(1).unwrap_or_default();
    let server = Process::start("dnsmasq", command, &host.opt.join(address))?;
    wait::until("dnsmasq", TIMEOUT, || shell(host, &format!("dig +time=1 @{address} nas.lan")))?;
    Ok(server)
}

/// Starts a DNS server without TCP. `large.lan` has 40 addresses, which need EDNS, and only the last has a route. Any other
/// name has an IPv4 address without a route, and an IPv6 address that arrives a second later.
fn serve_awkward_names(host: &Host) -> Result<()> {
    let socket = host.inside(|| Ok(UdpSocket::bind("127.0.0.16:53")?))?;
    thread::spawn(move || {
        let mut bytes = [0; 512];
        while let Ok((len, client)) = socket.recv_from(&mut bytes) {
            let Ok((delay, response)) = awkward_response(&bytes[..len]) else { continue };
            let Ok(socket) = socket.try_clone() else { continue };
            thread::spawn(move || {
                thread::sleep(delay);
                socket.send_to(&response, client)
            });
        }
    });
    Ok(())
}

/// Returns the delay of the response, and its bytes.
fn awkward_response(request: &[u8]) -> Result<(Duration, Vec<u8>)> {
    let request = Message::from_vec(request)?;
    let query = request.queries.first().ok_or("no question")?;
    let unreachable = |number| IpAddr::from([10, 8, 0, number]);
    let (delay, addresses) = match (query.name.to_ascii().as_str(), query.query_type) {
        ("large.lan.", RecordType::A) => {
            (Duration::ZERO, (1..40).map(unreachable).chain([[127, 0, 6, 1].into()]).collect())
        }
        ("large.lan.", _) => (Duration::ZERO, Vec::new()),
        (_, RecordType::A) => (Duration::ZERO, vec![unreachable(1)]),
        _ => (Duration::from_secs(1), vec![Ipv6Addr::LOCALHOST.into()]),
    };
    let mut response = Message::new(request.metadata.id, MessageType::Response, OpCode::Query);
    response.metadata.recursion_available = true;
    response.add_query(query.clone());
    response.add_answers(addresses.into_iter().map(|ip| Record::from_rdata(query.name.clone(), 0, ip.into())));
    if response.to_vec()?.len() > request.max_payload().into() {
        response = response.truncate();
    }
    Ok((delay, response.to_vec()?))
}

/// Replaces a file in `/etc`, or removes it if `content` is empty.
fn replace(host: &Host, file: &str, content: &str) -> Result<()> {
    shell(host, &format!("rm -f /etc/{file}"))?;
    if !content.is_empty() {
        fs::write(host.opt.join(file), format!("{content}\n"))?;
        shell(host, &format!("cp /opt/{file} /etc"))?;
    }
    Ok(())
}
