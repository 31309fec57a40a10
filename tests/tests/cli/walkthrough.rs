//! Follows the tutorial that most newcomers use, step by step with its flags and files, under the name `consul`. It
//! has three servers that were cloned from one machine, a client, a service with a check, syslog, and names of older
//! versions.
//!
//! Every machine is a network namespace with the address from the tutorial, and with its directories in
//! `/opt/consul`.

use std::{
    fmt::Debug,
    fs,
    io::{Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, UdpSocket},
    os::unix::fs::symlink,
    path::Path,
    time::Duration,
};

use agent_tests::{
    Result,
    cli::Outcome,
    hosts::{Host, Switch},
    http::{Client, list},
    process::Process,
    subject::Program,
    wait,
};
use hickory_proto::{
    op::{Message, MessageType, OpCode, Query},
    rr::{Name, RecordType},
};
use rustix::process::Signal;
use serde_json::json;

/// Everything here takes a few seconds at most. The limit is higher, because the machine may also be compiling.
const STEP_TIMEOUT: Duration = Duration::from_secs(40);
/// `TimeoutStopSec` of the tutorial's unit.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Consul's own limit for a leave.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(15);

/// A machine of the tutorial.
struct Machine {
    // Dropped before `host`, on which it runs.
    agent: Option<Process>,
    host: Host,
    program: String,
    address: String,
    starts: u32,
}

impl Machine {
    fn new(switch: &Switch, number: u8, program: &Path) -> Result<Self> {
        let host = switch.host(Ipv4Addr::new(192, 168, 2, number))?;
        for folder in ["web", "data", "conf", "run"] {
            fs::create_dir_all(host.opt.join("consul").join(folder))?;
        }
        let (program, address) = (program.display().to_string(), host.address.to_string());
        Ok(Machine { agent: None, host, program, address, starts: 0 })
    }

    /// Writes a file below `/opt/consul`.
    fn write(&self, name: &str, content: &str) -> Result<()> {
        Ok(fs::write(self.host.opt.join("consul").join(name), content)?)
    }

    /// Starts `consul agent` with these flags and those that all machines of the tutorial have.
    fn start(&mut self, name: &str, flags: &str) -> Result<()> {
        let flags = format!(
            "{flags} -syslog -data-dir=/opt/consul/data -config-dir=/opt/consul/conf -pid-file=/opt/consul/run/consul.pid \
             -client={0} -bind={0} -node={name}",
            self.address
        );
        self.start_just(&flags)
    }

    fn start_just(&mut self, flags: &str) -> Result<()> {
        self.starts += 1;
        let log = self.host.opt.join(format!("agent-{}.log", self.starts));
        let mut command = self.host.command(&self.program);
        command.arg("agent").args(flags.split_whitespace());
        self.agent = Some(Process::start(&format!("{} (start {})", self.address, self.starts), command, &log)?);
        Ok(())
    }

    fn agent(&mut self) -> Result<&mut Process> {
        Ok(self.agent.as_mut().ok_or("no agent was started")?)
    }

    /// Waits until the log contains `words`.
    fn logs(&mut self, words: &str) -> Result<()> {
        let agent = self.agent()?;
        agent.wait_for_log(words, STEP_TIMEOUT)?;
        agent.check_running()
    }

    fn stop(&mut self, signal: Signal) -> Result<()> {
        let agent = self.agent()?;
        agent.signal(signal)?;
        agent.wait(if signal == Signal::INT { LEAVE_TIMEOUT } else { STOP_TIMEOUT })?;
        self.agent = None;
        Ok(())
    }

    /// Runs `consul` with these arguments. Returns whether it succeeded, and everything that it printed.
    fn consul(&self, arguments: &str) -> Result<(bool, String)> {
        let outcome = Outcome::of(self.host.command(&self.program).args(arguments.split_whitespace()))?;
        Ok((outcome.code == 0, outcome.text()))
    }

    /// Waits until the member table has a line that begins with `member` and contains `words`.
    fn sees(&self, member: &str, words: &[&str]) -> Result<()> {
        wait::until(&format!("{member} {words:?}"), STEP_TIMEOUT, || {
            let (_, table) = self.consul(&format!("members --http-addr {}:8500", self.address))?;
            let line = table.lines().find(|line| line.starts_with(member)).unwrap_or_default();
            let found: Vec<&str> = line.split_whitespace().collect();
            wait::check(words.iter().all(|word| found.contains(word)), || table.clone())
        })
    }

    /// Asks a DNS question, as `dig` does.
    fn dig(&self, name: &str, kind: RecordType) -> Result<Message> {
        let mut question = Message::new(7, MessageType::Query, OpCode::Query);
        question.add_query(Query::query(Name::from_ascii(name)?, kind));
        let question = question.to_vec()?;
        self.host.inside(|| {
            let socket = UdpSocket::bind((self.host.address, 0))?;
            socket.set_read_timeout(Some(Duration::from_secs(3)))?;
            socket.send_to(&question, (self.host.address, 8600))?;
            let mut data = [0; 4096];
            let len = socket.recv(&mut data)?;
            Ok(Message::from_vec(&data[..len])?)
        })
    }
}

/// Goes through all steps, and then names those that did not show what the tutorial promises.
#[test]
fn the_usual_walk_through_works() -> Result<()> {
    let switch = Switch::new()?;
    let folder = tempfile::tempdir()?;
    let program = folder.path().join("consul");
    symlink(fs::canonicalize(Program::Lictor.program()?)?, &program)?;
    let machine = |number| Machine::new(&switch, number, &program);
    let [mut first, mut second, mut third, mut client] = [machine(210)?, machine(211)?, machine(212)?, machine(213)?];

    let mut wrong = Vec::new();
    let mut step = |name: &str, done: Result<()>| {
        if let Err(error) = done {
            wrong.push(format!("{name}: {error}"));
        }
    };
    step("1, configuration by file", by_file(&mut client));
    step("1, three servers", servers(&mut first, &mut second, &mut third));
    step("2, cloned machines", clones(&[&second, &third]));
    step("2, joining", joining(&mut first, &mut second, &mut third));
    step("2, DNS", names(&first));
    step("2, client", {
        client.start("consul-client01", "-join=192.168.2.210 -disable-host-node-id")?;
        first.sees("consul-client01", &["192.168.2.213:8301", "alive", "client"])
    });
    step("3, service", service(&mut first, &client));
    step("3, web page", web_page(&first));
    step("4, commands of the unit", unit(&first, &mut client));
    step("5, names of older versions", {
        client.start("consul-client01", "-dc=dc1 -protocol=3 -join=192.168.2.210 -disable-host-node-id")?;
        first.sees("consul-client01", &["alive", "3"])
    });
    step("3, server killed", without_its_server(&mut first, &client));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}

/// Fails when something is not as the tutorial shows it.
fn same<T: PartialEq + Debug>(found: T, promised: T) -> Result<()> {
    wait::check(found == promised, || format!("{found:?}, not {promised:?}"))
}

fn by_file(machine: &mut Machine) -> Result<()> {
    let config = json!({
        "datacenter": "dc1", "data_dir": "/opt/consul/data", "log_level": "INFO", "node_name": "consul-server01",
        "server": true, "bootstrap_expect": 1, "bind_addr": machine.address, "client_addr": machine.address,
        "ui_dir": "/opt/consul/web", "retry_join": [machine.address, "192.168.2.211"], "retry_interval": "30s",
        "enable_debug": false, "rejoin_after_leave": true, "start_join": [machine.address, "192.168.2.211"],
        "enable_syslog": true, "syslog_facility": "local0",
        // Consul removed these settings years ago, but many files still have them.
        "ports": { "rpc": 8400 }, "addresses": { "rpc": machine.address }
    });
    machine.write("server.json", &config.to_string())?;
    machine.start_just("-config-file=/opt/consul/server.json")?;
    same(machine.host.leader(STEP_TIMEOUT)?, "192.168.2.213:8300".into())?;
    machine.stop(Signal::TERM)?;
    let data = machine.host.opt.join("consul/data");
    fs::remove_dir_all(&data)?;
    Ok(fs::create_dir(&data)?)
}

/// All servers have the node id of the machine that they were cloned from.
fn servers(first: &mut Machine, second: &mut Machine, third: &mut Machine) -> Result<()> {
    for machine in [&first, &second, &third] {
        machine.write("data/node-id", "d3a1c5a6-6b1c-4b43-8f5c-2d1f7b0a9e11")?;
    }
    first.write("web/index.html", "<title>Consul</title>")?;
    // Consul 1.8.7 refuses the setting `ui_dir` together with the flag `-ui`, which this server gets below.
    second.write("conf/ui.json", "{\"ui_dir\": \"/opt/consul/web\"}")?;
    first.start("consul-server01", "-server -bootstrap -ui-dir=/opt/consul/web -disable-host-node-id")?;
    second.start("consul-server02", "-server -ui -disable-host-node-id")?;
    third.start("consul-server03", "-server -ui -disable-host-node-id")?;
    same(first.host.leader(STEP_TIMEOUT)?, "192.168.2.210:8300".into())?;
    for (machine, name) in [(&first, "consul-server01"), (&second, "consul-server02"), (&third, "consul-server03")] {
        machine.sees(name, &["alive", "server"])?;
        let (_, table) = machine.consul(&format!("members --http-addr {}:8500", machine.address))?;
        wait::check(table.matches("consul-server").count() == 1, || table)?;
    }
    let id = fs::read_to_string(first.host.opt.join("consul/run/consul.pid"))?;
    same(&id, &first.agent()?.id().to_string())?;
    first.logs("cluster leadership acquired")?;
    // Syslog has its own queue, and may be a moment behind.
    let mut heard = String::new();
    let line = wait::until("syslog to hear of the leader", STEP_TIMEOUT, || {
        heard += &first.host.syslog();
        let line = heard.lines().find(|line| line.contains("cluster leadership acquired"));
        line.map(str::to_owned).ok_or_else(|| "nothing yet".into())
    })?;
    // Facility local0, severity "informational".
    let is_whole = line.starts_with("<134>") && line.contains(&format!(" consul[{id}]: "));
    wait::check(is_whole, || line)?;
    first.logs("member joined, marking health alive: member=consul-server01")
}

fn join(machine: &Machine) -> Result<(bool, String)> {
    machine.consul(&format!("join --http-addr {}:8500 192.168.2.210", machine.address))
}

/// The join fails with the message for which the tutorial has two solutions.
fn clones(machines: &[&Machine]) -> Result<()> {
    for machine in machines {
        let (joined, why) = join(machine)?;
        let words = ["Failed to join 192.168.2.210: ", "'consul-server01'", "conflicting node ID"];
        wait::check(!joined && words.iter().all(|word| why.contains(word)), || why)?;
    }
    Ok(())
}

/// Both solutions work, and there is one cluster in the end.
fn joining(first: &mut Machine, second: &mut Machine, third: &mut Machine) -> Result<()> {
    second.stop(Signal::TERM)?;
    third.stop(Signal::TERM)?;
    fs::remove_file(second.host.opt.join("consul/data/node-id"))?;
    second.start("consul-server02", "-server -ui -disable-host-node-id")?;
    third.start("consul-server03", "-server -ui -node-id=6f1f4f5e-2a0c-4a57-9d0e-7a0d6d2c7b33")?;
    for (machine, name) in [(&second, "consul-server02"), (&third, "consul-server03")] {
        machine.sees(name, &["alive"])?;
        same(join(machine)?, (true, "Successfully joined cluster by contacting 1 nodes.\n".into()))?;
    }
    first.host.until("three peers", STEP_TIMEOUT, |http| {
        let peers = http.get("/v1/status/peers")?;
        wait::check(list(&peers).len() == 3, || peers.to_string())
    })?;
    second.logs("New leader elected: payload=consul-server01")?;
    first.logs("member joined, marking health alive: member=consul-server03")
}

fn names(machine: &Machine) -> Result<()> {
    for name in ["consul-server01.node.consul.", "consul-server01.node.dc1.consul."] {
        let answer = machine.dig(name, RecordType::A)?;
        let found: Vec<_> = answer.answers.iter().map(|record| (record.ttl, record.data.to_string())).collect();
        same(found, vec![(0, machine.address.clone())])?;
    }
    Ok(())
}

/// The check of a service fails at first, because nothing listens there.
fn service(first: &mut Machine, client: &Machine) -> Result<()> {
    // The tutorial's interval is 10 s.
    first.write(
        "conf/web.json",
        r#"{"service": {"name": "web", "tags": ["master"], "port": 8080,
            "check": {"http": "http://127.0.0.1:8080", "interval": "1s"}}}"#,
    )?;
    let reloaded = first.consul("reload --http-addr=192.168.2.210:8500")?;
    same(reloaded, (true, "Configuration reload triggered\n".into()))?;
    first.logs("Synced service: service=web")?;
    first.logs("Check is now critical: check=service:web output=\"Get \\\"http://127.0.0.1:8080")?;
    first.logs("connection refused")?;

    // `python3 -m http.server 8080`
    let listener = first.host.inside(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, 8080))?))?;
    std::thread::spawn(move || {
        // This runs until the test ends.
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write_all(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n");
        }
    });
    client.host.until("a healthy service", STEP_TIMEOUT, |http| {
        let found = http.get("/v1/health/service/web?passing")?;
        wait::check(list(&found).len() == 1, || found.to_string())
    })?;
    let log = first.agent()?.log();
    let (_, after) = log.split_once("Check is now critical: check=service:web").ok_or("no critical check")?;
    wait::check(after.contains("Synced check: check=service:web"), || after.to_owned())?;

    let answer = client.dig("web.service.consul.", RecordType::SRV)?;
    let found: Vec<String> = answer.answers.iter().map(|record| record.data.to_string()).collect();
    same(found, vec!["1 1 8080 consul-server01.node.dc1.consul.".into()])?;
    let has_address = answer.additionals.iter().any(|record| record.data.to_string() == first.address);
    wait::check(has_address, || format!("{answer:?}"))
}

fn web_page(machine: &Machine) -> Result<()> {
    let http = Client::new((machine.host.address, 8500).into());
    same(machine.host.inside(|| http.ask("/ui/"))?.status, 200)
}

/// Does what `ExecStartPre` and `ExecReload` do, and stops a client.
fn unit(first: &Machine, client: &mut Machine) -> Result<()> {
    same(first.consul("configtest -config-dir=/opt/consul/conf")?, (true, String::new()))?;
    client.agent()?.signal(Signal::HUP)?;
    client.logs("Caught: signal=")?;
    client.stop(Signal::INT)?;
    first.sees("consul-client01", &["left"])
}

fn without_its_server(first: &mut Machine, client: &Machine) -> Result<()> {
    // A new server gets a vote after it has been stable for ten seconds.
    first.host.until("three voters", STEP_TIMEOUT, |http| {
        let servers = http.get("/v1/operator/raft/configuration")?;
        let voters = list(&servers["Servers"]).iter().filter(|server| server["Voter"] == true).count();
        wait::check(voters == 3, || servers.to_string())
    })?;
    first.agent()?.kill()?;
    client.sees("consul-server01", &["failed"])?;
    wait::until("no answer", STEP_TIMEOUT, || {
        let answer = client.dig("web.service.consul.", RecordType::SRV)?;
        let has_soa = answer.authorities.iter().any(|record| record.record_type() == RecordType::SOA);
        wait::check(answer.answers.is_empty() && has_soa, || format!("{answer:?}"))
    })
}
