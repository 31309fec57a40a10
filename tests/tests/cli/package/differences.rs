//! What differs between the packaged program and the debug build that all other tests run. `docs/tested.md` has the list.

use std::{net::Ipv4Addr, os::unix::process::ExitStatusExt as _, time::Duration};

use agent_tests::{
    cli::{Outcome, is_refused},
    faults::side_by_side,
    hosts::{Host, Switch},
    http::{Client, text},
    lookups::{Subject, first_result, shell},
    process::Process,
    wait,
};
use rustix::process::Signal;
use serde_json::json;

use super::*;

/// Results take seconds. The limit is higher, because the machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(60);
const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 1);
const SERVER: [&str; 5] = ["agent", "-server", "-bootstrap", "-bind=10.9.0.1", "-client=10.9.0.1"];

/// Runs a scenario with the resolver that the program selects by itself.
fn with_own_resolver(scenario: impl FnOnce(Subject<'_>) -> Result<()>) -> Result<()> {
    scenario(Subject { program: &Packages::get().program(), resolver: "" })
}

/// Waits for the packages first. Building them can take longer than a network lives.
fn switch() -> Result<Switch> {
    Packages::get();
    Switch::new()
}

fn start_server(host: &Host) -> Result<Process> {
    let mut command = host.command(Packages::get().program());
    command.args(SERVER).arg("-data-dir=/opt/data");
    start(host, command)
}

fn start(host: &Host, command: Command) -> Result<Process> {
    let server = Process::start("server", command, &host.opt.join("log"))?;
    let led = host.until("a leader", TIMEOUT, |http| http.put("/v1/kv/ready", ""));
    led.map_err(|error| format!("{error}\n{}", server.log()))?;
    Ok(server)
}

fn client() -> Client {
    Client::new((ADDRESS, 8500).into())
}

fn value(len: usize) -> Vec<u8> {
    (0..len).map(|at| ((at + len) % 251) as u8).collect()
}

#[test]
fn names_are_resolved_as_by_curl() -> Result<()> {
    with_own_resolver(|subject| subject.finds_what_curl_finds())?;
    with_own_resolver(|subject| subject.is_not_held_up_by_silent_dns())
}

/// A panic would end this program, and arithmetic wraps around instead.
#[test]
fn damaged_responses_do_not_end_it() -> Result<()> {
    with_own_resolver(|subject| subject.survives_damaged_responses())
}

#[test]
fn the_allocator_takes_memory_in_small_steps() -> Result<()> {
    // Otherwise an idle agent has 65 MB. Its allocator prints its options to the standard error.
    let options = Command::new(Packages::get().program()).arg("version").env("MIMALLOC_VERBOSE", "1").output()?.stderr;
    assert!(String::from_utf8_lossy(&options).contains("'arena_eager_commit': 0 "));
    Ok(())
}

/// Values of all sizes pass through its `memcpy` and its allocator, on several threads. A panic ends the program in the same
/// way as the signal does: at once, without destructors.
#[test]
fn values_of_all_sizes_survive_an_abort() -> Result<()> {
    let lengths = Vec::from_iter((1..=200).chain((8..19).flat_map(|bits| [(1 << bits) - 1, (1 << bits) + 33])));
    let switch = switch()?;
    let host = switch.host(ADDRESS)?;
    let mut server = start_server(&host)?;
    let write = |some: &[usize]| {
        let http = client();
        some.iter().try_for_each(|&len| http.put_bytes(&format!("/v1/kv/{len}"), &value(len)).map(drop))
    };
    let shares = Vec::from_iter(lengths.chunks(30));
    side_by_side(&shares, shares.len(), |some| host.inside(|| write(some)))?;
    server.signal(Signal::ABORT)?;
    assert_eq!(server.wait(TIMEOUT)?.signal(), Some(Signal::ABORT.as_raw()));
    let unit = fs::read_to_string(Packages::get().files().join("lib/systemd/system/lictor.service"))?;
    assert!(unit.contains("\nRestart=on-failure\n"), "systemd starts it again");

    let _server = start_server(&host)?;
    host.inside(|| {
        let http = client();
        http.put_bytes("/v1/snapshot", &http.get_bytes("/v1/snapshot")?)?;
        for &len in &lengths {
            assert!(http.get_bytes(&format!("/v1/kv/{len}?raw"))? == value(len), "{len} bytes");
        }
        Ok(())
    })
}

/// Optimized code has other stack frames, and musl other defaults for stacks.
#[test]
fn deep_nesting_overflows_no_stack() -> Result<()> {
    let switch = switch()?;
    let host = switch.host(ADDRESS)?;
    let mut server = start_server(&host)?;
    host.inside(|| {
        let http = client();
        let filter = format!("{}Node==a{}", "(".repeat(10_000), ")".repeat(10_000));
        assert_ne!(http.ask(&format!("/v1/catalog/nodes?filter={filter}"))?.status, 200);
        assert_eq!(http.try_put("/v1/agent/service/register", &"[".repeat(100_000))?.status, 400);
        Ok(())
    })?;
    server.check_running()
}

/// The image has no libraries, hosts, `resolv.conf`, users, machine ID, CA certificates, time zones or shell.
#[test]
fn the_container_works_without_files_or_names_what_it_lacks() -> Result<()> {
    let switch = switch()?;
    let host = switch.host(ADDRESS)?;
    fs::copy(Packages::get().image(), host.opt.join("image.tar"))?;
    // Every container runtime adds `/proc` and some devices.
    let unpack = "cd /opt; mkdir image root; tar -xf image.tar -C image
        tar -xzf \"$(ls -S image/blobs/sha256/* | head -n 1)\" -C root
        chmod 755 root; mkdir -m 755 root/proc root/dev; mount -t proc none root/proc
        for device in null urandom; do touch root/dev/$device; mount --bind /dev/$device root/dev/$device; done";
    shell(&host, unpack)?;
    let lictor = |arguments: &[&str]| {
        let mut command = host.command("env");
        command.args(["-i", "PATH=/usr/sbin:/usr/bin", "TZ=Asia/Tokyo", "CONSUL_HTTP_ADDR=10.9.0.1:8500"]);
        command.args(["chroot", "--userspec=65532:65532", "/opt/root", "/usr/bin/lictor"]).args(arguments);
        command
    };
    let mut command = lictor(&SERVER);
    command.args(["-data-dir=/var/lib/lictor", "-config-dir=/etc/lictor", "-enable-script-checks"]);
    let _server = start(&host, command)?;
    for (check, wanted) in [
        (json!({"tcp": "10.9.0.1:8500"}), "Success"),
        (json!({"tcp": "localhost:9"}), "dial tcp 127.0.0.1:9: connect: connection refused"),
        (json!({"tcp": "nas.lan:80"}), "lookup nas.lan: DNS is not available (127.0.0.1:53: connection refused)"),
        (json!({"http": "https://10.9.0.1:8500/"}), "no trusted CAs"),
        (json!({"args": ["/bin/sh", "-c", "true"]}), "no such file or directory"),
    ] {
        let check = first_result(&host, check)?;
        wait::check(text(&check, "Output").to_lowercase().contains(&wanted.to_lowercase()), || check.to_string())?;
    }
    output(&mut lictor(&["snapshot", "save", "/tmp/backup.snap"]))?;
    output(&mut lictor(&["snapshot", "restore", "/tmp/backup.snap"]))?;

    let socket = r#"-hcl=addresses { http = "unix:///tmp/http" } unix_sockets { user = "web" }"#;
    for (arguments, wanted) in [
        (&["history", "-since=08:00"][..], "Asia/Tokyo"),
        (&["agent", "-dev", "-bind=127.0.0.1", socket], r#"there is no user "web""#),
    ] {
        is_refused(Outcome::of(&mut lictor(arguments))?.success(), wanted)?;
    }
    Ok(())
}
