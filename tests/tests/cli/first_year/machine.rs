//! A virtual machine in QEMU. Unlike a container, it has a clock of its own, and a power cut loses what was not synced.
//!
//! Commands reach it through QEMU's guest agent, which needs no network.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    os::unix::net::UnixStream,
    path::Path,
    thread,
    time::{Duration, SystemTime},
};

use agent_tests::{Result, http::text, pages::has_lines, process::Process, wait};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use super::{
    TIMEOUT, card,
    router::{self, Router},
};

/// The processor is emulated, so frequent requests would slow the machine down.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct Machine {
    qemu: Process,
    guest_agent: UnixStream,
}

impl Machine {
    /// Boots the machine `number` with a new disk, and waits for its network. For `packages`, see [`card::write`].
    pub fn new(router: &Router, number: u8, packages: &[(&str, &Path)]) -> Result<Self> {
        card::write(&router.path(&format!("card{number}.img")), packages)?;
        let machine = Machine::boot(router, number, SystemTime::now())?;
        machine.write("/etc/ssl/certs/ca-certificates.crt", fs::read(router.path("ntfy/consul-agent-ca.pem"))?)?;
        machine.shows("ip route", "default via 10.0.0.254…")?;
        Ok(machine)
    }

    /// Switches it on with this time on its clock, and waits until a user could log in.
    pub fn boot(router: &Router, number: u8, clock: SystemTime) -> Result<Self> {
        let (port, mac) = (format!("port{number}"), router::mac(number));
        router
            .run(&format!("ip link show {port} || ip tuntap add {port} mode tap; ip link set {port} master lan up"))?;
        let system = card::system()?.display().to_string();
        let date = format!("$(date --utc --date=@{} +%FT%T)", clock.duration_since(SystemTime::UNIX_EPOCH)?.as_secs());
        // systemd replaces a date before its own release, unless that is on the command line. Linux refuses a time
        // before its own boot.
        let forced = if clock == SystemTime::UNIX_EPOCH { "systemd.clock-usec=3600000000" } else { "" };
        // KVM is not used. In a virtual machine it may open, and then stop the guest at an instruction that it cannot emulate.
        let line = format!(
            "exec qemu-system-x86_64 -nodefaults -display none -serial stdio -accel tcg -smp 2 -m 1024 \
             -rtc base={date} -kernel '{system}/vmlinuz' -initrd '{system}/initrd.img' \
             -append 'root=/dev/vda rw console=ttyS0 quiet mitigations=off {forced}' \
             -drive file=card{number}.img,format=raw,if=virtio -device virtio-rng-pci \
             -netdev tap,id=lan,ifname={port},script=no,downscript=no -device virtio-net-pci,netdev=lan,mac={mac},romfile= \
             -chardev socket,id=agent,path=agent{number}.sock,server=on,wait=off -device virtio-serial \
             -device virtserialport,chardev=agent,name=org.qemu.guest_agent.0"
        );
        let qemu = Process::start("the machine", router.shell(&line), &router.path(&format!("console{number}.log")))?;
        let socket = router.path(&format!("agent{number}.sock"));
        let guest_agent = wait::until("QEMU", TIMEOUT, || Ok(UnixStream::connect(&socket)?))?;
        guest_agent.set_read_timeout(Some(TIMEOUT))?;
        let machine = Machine { qemu, guest_agent };
        machine.call("guest-ping", &json!({}))?;
        let shown = Duration::from_secs(machine.run("date +%s")?.trim().parse()?);
        wait::check(SystemTime::UNIX_EPOCH + shown < clock + Duration::from_secs(7200), || {
            format!("the clock shows {shown:?}")
        })?;
        Ok(machine)
    }

    pub fn cut_power(&mut self) -> Result<()> {
        self.qemu.kill()
    }

    /// Runs a command as the user `pi`. It must succeed. Returns its output and its error output.
    pub fn run(&self, line: &str) -> Result<String> {
        let (succeeded, printed) = self.execute(line, &[])?;
        println!("$ {line}\n{printed}");
        wait::check(succeeded, || format!("`{line}` has failed: {printed}"))?;
        Ok(printed)
    }

    /// Runs a command that must succeed, and print these lines as [`has_lines`] compares them.
    pub fn prints(&self, line: &str, lines: &str) -> Result<()> {
        has_lines(&self.run(line)?, lines)
    }

    /// Runs a command that must fail, and print these lines.
    pub fn fails(&self, line: &str, lines: &str) -> Result<()> {
        self.prints(&format!("! {line}"), lines)
    }

    /// Repeats a command until it prints these lines. Its exit code does not count.
    pub fn shows(&self, line: &str, lines: &str) -> Result<()> {
        wait::until(&format!("`{line}`"), TIMEOUT, || {
            let (_, printed) = self.execute(line, &[])?;
            has_lines(&printed, lines).inspect_err(|_| thread::sleep(8 * POLL_INTERVAL))?;
            println!("$ {line}\n{printed}");
            Ok(())
        })
    }

    /// Writes a file as root.
    pub fn write(&self, path: &str, content: impl AsRef<[u8]>) -> Result<()> {
        let (succeeded, printed) = self.execute(&format!("sudo tee {path} >/dev/null"), content.as_ref())?;
        wait::check(succeeded, || printed)
    }

    pub fn read(&self, path: &str) -> Result<Vec<u8>> {
        let (succeeded, printed) = self.execute(&format!("base64 --wrap=0 {path}"), &[])?;
        wait::check(succeeded, || printed.clone())?;
        Ok(STANDARD.decode(printed)?)
    }

    fn execute(&self, line: &str, input: &[u8]) -> Result<(bool, String)> {
        let script = format!("exec 2>&1; set -e; OWN=~/.local/share/lictor\n{line}");
        let command = json!({
            "path": "runuser",
            "arg": ["--login", "pi", "--command", script],
            "input-data": STANDARD.encode(input),
            "capture-output": true,
        });
        let process = self.call("guest-exec", &command)?;
        let status = wait::until(&format!("the end of `{line}`"), TIMEOUT, || {
            thread::sleep(POLL_INTERVAL);
            let status = self.call("guest-exec-status", &process)?;
            wait::check(status["exited"] == true, || "it still runs".into()).map(|()| status)
        })?;
        let printed = STANDARD.decode(text(&status, "out-data"))?;
        Ok((status["exitcode"] == 0, String::from_utf8_lossy(&printed).into_owned()))
    }

    fn call(&self, method: &str, arguments: &Value) -> Result<Value> {
        let request = format!("{}\n", json!({"execute": method, "arguments": arguments}));
        (&self.guest_agent).write_all(request.as_bytes())?;
        let mut line = String::new();
        let read = BufReader::new(&self.guest_agent).read_line(&mut line);
        read.map_err(|error| format!("the machine has not answered {method}: {error}"))?;
        let mut answer: Value = serde_json::from_str(&line)?;
        answer.get_mut("return").map(Value::take).ok_or_else(|| format!("{method}: {line}").into())
    }
}
