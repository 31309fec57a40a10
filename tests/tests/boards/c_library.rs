//! The library for C with its port for Linux. `c_archive` tests the archive, and the ports for boards.

use std::{
    collections::BTreeMap,
    fs,
    io::Write as _,
    net::{IpAddr, TcpListener, TcpStream, UdpSocket},
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
    time::Duration,
};

use agent_core::rand::Rng;
use agent_embedded::{provision::Settings, saving::BURST};
use agent_tests::{
    Result,
    c_device::{self, Device, KEY, NAME, TIMEOUT, Trial, node, source},
    cli::{has, output},
    cluster::Cluster,
    http::{list, text},
    ports::Network,
    process::Process,
    seeds, wait, xtask,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;
use tempfile::TempDir;

/// A folder like the archive, with the library for this machine.
pub(super) static ARCHIVE: LazyLock<PathBuf> = LazyLock::new(|| {
    output(xtask::command().args(["firmware", "build", "--c"])).expect("the library compiles").trim().into()
});

pub(super) const WARNINGS: [&str; 6] = ["-Wall", "-Wextra", "-Wpedantic", "-Wconversion", "-Wshadow", "-Werror"];

fn library() -> PathBuf {
    library_named("lictor")
}

pub(super) fn library_named(name: &str) -> PathBuf {
    ARCHIVE.join(format!("lib/linux-{}/lib{name}.a", std::env::consts::ARCH))
}

/// Compiles `sources` as C99 with these files of `port`, and returns a folder with the file `program`.
pub(super) fn compile(sources: &[PathBuf], port: &[&str]) -> Result<TempDir> {
    compile_with(&ARCHIVE.join("include"), sources, port)
}

/// The same with the headers in the folder `headers`.
fn compile_with(headers: &Path, sources: &[PathBuf], port: &[&str]) -> Result<TempDir> {
    let folder = tempfile::tempdir()?;
    let mut cc = Command::new("cc");
    cc.args(["-std=c99", "-g", "-pthread"]).args(WARNINGS).arg("-I").arg(headers);
    cc.args(sources).args(port.iter().map(|file| ARCHIVE.join("port").join(file))).arg(library());
    output(cc.args(["-o", "program"]).current_dir(folder.path()))?;
    Ok(folder)
}

fn valgrind(folder: &TempDir) -> Command {
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--quiet", "--error-exitcode=9"]).arg(folder.path().join("program"));
    valgrind
}

/// Provisions the device with these `flags`, and starts the program in `folder` with that page.
fn start_with_page(cluster: &Cluster, folder: &TempDir, flags: &[&str]) -> Result<Process> {
    cluster.provision(NAME, flags)?;
    let mut command = Command::new(folder.path().join("program"));
    command.arg(cluster.path(&format!("{NAME}.img"))).arg(cluster.network.address(cluster.next_host()).to_string());
    command.current_dir(folder.path());
    Process::start("the device", command, &cluster.path("log"))
}

#[test]
fn the_library_exports_and_needs_what_its_headers_declare() {
    for name in ["lictor", "lictor_ota"] {
        c_device::check_symbols(&ARCHIVE, &library_named(name), "").unwrap();
    }
}

#[test]
fn the_headers_work_in_cpp_11() {
    let folder = tempfile::tempdir().unwrap();
    let mut cpp = Command::new("g++");
    cpp.args(["-std=c++11", "-c"]).args(WARNINGS).arg("-I").arg(ARCHIVE.join("include")).arg(source("header.cpp"));
    output(cpp.current_dir(folder.path())).unwrap();
    compile(&[folder.path().join("header.o")], &["posix.c", "sockets.c"]).unwrap();
}

#[test]
fn wrong_calls_get_an_error_and_a_log_line() {
    let program = compile(&[source("mistakes.c")], &["sockets.c"]).unwrap();
    let address = Network::free().unwrap().address(1);
    let said = output(valgrind(&program).arg(address.to_string())).unwrap();
    assert!(said.ends_with("and 0 wrong\n"), "{said}");
}

#[test]
fn a_flood_of_datagrams_does_not_hold_back_a_lookup() {
    let program = compile(&[source("flood.c")], &["posix.c", "sockets.c"]).unwrap();
    let network = Network::free().unwrap();
    let said = output(Command::new(program.path().join("program")).arg(network.address(1).to_string())).unwrap();
    assert!(said.ends_with("all right\n"), "{said}");
}

#[test]
fn the_example_joins_a_secure_cluster_and_one_of_consul() {
    let example = compile(&[ARCHIVE.join("example/thermometer.c")], &["posix.c", "sockets.c"]).unwrap();
    c_device::example_joins(&example.path().join("program")).unwrap();
}

/// Runs `test` with a secure cluster, and the means to start the trial under valgrind as its second host.
fn with_trial(test: impl FnOnce(&mut Cluster, c_device::Launch<'_>, IpAddr) -> Result<()>) -> Result<()> {
    let program = compile(&[source("trial.c"), source("trial_posix.c")], &["posix.c", "sockets.c"])?;
    let mut cluster = Cluster::secure().start()?;
    let address = cluster.network.address(2);
    let launch = |input: &Path, log: &Path| {
        let mut trial = valgrind(&program);
        trial.arg(input).arg(address.to_string());
        Process::start("the trial", trial, log)
    };
    test(&mut cluster, &launch, address)
}

#[test]
fn a_device_uses_every_function_and_survives_a_power_cut_after_a_rotation() -> Result<()> {
    with_trial(|cluster, launch, address| {
        let mut trial = Trial::start(cluster, launch, address)?;
        trial.uses_everything("linux")?;
        trial.survives_a_rotation()?;
        trial.obeys_an_operator()?;
        trial.leaves()?;
        trial.device.ends_well()
    })
}

#[test]
fn a_remote_device_uses_every_function_and_listens_on_no_port() -> Result<()> {
    with_trial(|cluster, launch, address| {
        let mut trial = Trial::start_with(cluster, launch, address, &["-remote"])?;
        let _free = (UdpSocket::bind((address, 8301))?, UdpSocket::bind((address, 8600))?);
        trial.uses_everything("linux")?;
        trial.obeys_an_operator()?;
        trial.order("leave")?;
        trial.device.ends_well()?;
        let node = cluster.get(&format!("/v1/catalog/node/{NAME}"))?;
        wait::check(node.is_null(), || node.to_string())
    })
}

/// The output of the check `board` after the start of `crashes.c`.
const FIRST_VITALS: &str = " rssi=-61 heap=900000 stack=7100 battery=100";

#[test]
fn a_device_reports_its_crash_and_its_vitals() -> Result<()> {
    let program = compile(&[source("crashes.c")], &["posix.c", "sockets.c"])?;
    let cluster = Cluster::secure().start()?;
    let device = start_with_page(&cluster, &program, &[])?;
    node(&cluster).wait_for_output("board", FIRST_VITALS)?;
    device.wait_for_log("the report is cleared", TIMEOUT)?;
    let said = cluster.manage(&["device", "crashes", NAME])?;
    has(&said, "load access fault at 0x0000bad0, 2 times")?;
    has(&said, "at 0x10000100, possible callers: 0x10000200 0x20000030\n")
}

#[test]
#[ignore = "it waits for several runs of the check"]
fn a_leaking_heap_is_not_synced_at_each_run() -> Result<()> {
    let program = compile(&[source("crashes.c")], &["posix.c", "sockets.c"])?;
    let cluster = Cluster::secure().start()?;
    let _device = start_with_page(&cluster, &program, &[])?;
    node(&cluster).wait_for_output("board", FIRST_VITALS)?;
    // The uptime changes once a minute, and takes the heap along.
    let mut heaps = BTreeMap::new();
    wait::holds("one heap for each uptime", Duration::from_secs(80), || {
        let check = node(&cluster).check("board")?;
        let (start, vitals) = text(&check, "Output").split_once(" rssi").ok_or("there is no signal")?;
        let first = heaps.entry(start.to_owned()).or_insert_with(|| vitals.to_owned());
        wait::check(first == vitals, || check.to_string())
    })?;
    wait::until("a smaller heap", TIMEOUT, || {
        let check = node(&cluster).check("board")?;
        wait::check(!text(&check, "Output").contains(FIRST_VITALS), || check.to_string())
    })
}

/// The trial only uses what that release has offered. The other tests compile it with today's headers.
#[test]
fn firmware_with_the_headers_of_0_2_0_runs_with_this_library() -> Result<()> {
    let sources = [source("trial.c"), source("trial_posix.c")];
    let program = compile_with(&source("released-0.2.0"), &sources, &["posix.c", "sockets.c"])?;
    let cluster = Cluster::secure().start()?;
    let address = cluster.network.address(2);
    let launch = |input: &Path, log: &Path| {
        let mut trial = Command::new(program.path().join("program"));
        trial.arg(input).arg(address.to_string());
        Process::start("the trial", trial, log)
    };
    let mut trial = Trial::start(&cluster, &launch, address)?;
    trial.uses_everything("linux")?;
    trial.obeys_an_operator()?;
    trial.leaves()
}

#[test]
#[ignore = "it waits for each key's turn"]
fn a_device_watches_three_keys_and_sets_its_metadata() -> Result<()> {
    let program = compile(&[source("keys.c")], &["posix.c", "sockets.c"])?;
    for mode in [&[][..], &["-remote", "-heartbeat=10s"]] {
        let cluster = Cluster::secure().start()?;
        let put = |key: &str, value: &str| cluster.request("PUT", &format!("/v1/kv/{key}"), value);
        let shows = |wanted: serde_json::Value| {
            wait::until("the metadata", TIMEOUT, || {
                let meta = &cluster.get(&format!("/v1/catalog/node/{NAME}"))?["Node"]["Meta"];
                let shown = ["first", "second", "third", "fourth", "room"].map(|key| meta[key].clone());
                wait::check(json!(shown) == wanted, || meta.to_string())
            })
        };
        let keys = ["-watch-key=first", "-watch-key=second", "-watch-key=third", "-watch-key=fourth"];
        let meta = ["-node-meta=room:attic", "-node-meta=third:own"];
        put("first", "1")?;
        put("fourth", "4")?;
        let device = start_with_page(&cluster, &program, &[&keys[..], mode, &meta].concat())?;
        shows(json!(["1", null, "own", null, "attic"]))?;
        assert!(device.log().contains("own logger 3: "), "{}", device.log());

        for (key, value) in [("first", "Küche"), ("second", "2"), ("third", "3")] {
            put(key, value)?;
        }
        shows(json!(["Küche", "2", "3", null, "attic"]))?;
        put("first", "swap")?;
        put("third", "end")?;
        shows(json!(["swap", "2", "own", "4", "attic"]))?;
        // The watches that have ended would have had their turn before the second change.
        put("first", "late")?;
        put("third", "late")?;
        for value in ["5", "6"] {
            put("second", value)?;
            shows(json!(["swap", value, "own", "4", "attic"]))?;
        }
    }
    Ok(())
}

#[test]
#[ignore = "it waits for a remote device"]
fn the_first_two_keys_of_a_remote_device_do_not_wait_for_a_heartbeat() -> Result<()> {
    let program = compile(&[source("keys.c")], &["posix.c", "sockets.c"])?;
    let cluster = Cluster::secure().start()?;
    let keys = ["-watch-key=first", "-watch-key=second", "-watch-key=third"];
    let put = |key: &str, value: &str| cluster.request("PUT", &format!("/v1/kv/{key}"), value);
    put("third", "3")?;
    let _device = start_with_page(&cluster, &program, &[&keys[..], &["-remote", "-heartbeat=15m"]].concat())?;
    node(&cluster).wait_for_meta(&[("third", "3")])?;
    for (key, value) in [("first", "1"), ("second", "2"), ("second", "4"), ("second", "5")] {
        put(key, value)?;
        node(&cluster).wait_for_meta(&[(key, value)])?;
    }
    Ok(())
}

#[test]
#[ignore = "it waits for the next full sync, and for a server's restart"]
fn a_device_shows_its_problems_and_outlives_a_restart_of_the_server() -> Result<()> {
    with_trial(|cluster, launch, address| {
        let trial = Trial::start(cluster, launch, address)?;
        let broker = r#"{"Node": "broker", "Address": "127.0.0.9", "Service": {"Service": "mqtt", "Port": 1883}}"#;
        cluster.request("PUT", "/v1/catalog/register", broker)?;
        trial.order("overflow")?;
        trial.device.says("no-such-service: no such service")?;
        trial.is_listed(&[("/Problem", "firmware")])?;
        trial.order("search")?;
        trial.device.says("found mqtt at 127.0.0.9:1883 (0)")?;

        let Trial { device, .. } = trial;
        cluster.servers[0].terminate()?;
        device.says("found mqtt at 127.0.0.9:1883 (1)")?;
        cluster.servers[0].restart()?;
        cluster.ready()?;
        cluster.request("PUT", "/v1/kv/order", "again")?;
        device.says("value again")?;
        cluster.request("PUT", "/v1/kv/order", "foreign")?;
        device.says(" 1 unsynced, 1 denied")
    })
}

#[test]
#[ignore = "it waits for a minute of uptime"]
fn a_device_updates_its_uptime_and_notices_that_its_token_is_deleted() -> Result<()> {
    with_trial(|cluster, launch, address| {
        let trial = Trial::start(cluster, launch, address)?;
        // If it were deferred like other outputs, the catalog would skip this value.
        trial.is_listed(&[("/Report/uptime", "1m")])?;

        trial.order("insist")?;
        trial.device.says("found no absent")?;
        let tokens = cluster.get("/v1/acl/tokens")?;
        let token = list(&tokens).iter().find(|token| text(token, "Description") == format!("board {NAME}"));
        let accessor = text(token.ok_or_else(|| tokens.to_string())?, "AccessorID");
        cluster.request("DELETE", &format!("/v1/acl/token/{accessor}"), "")?;
        // They are its service, its two checks, and the library's check.
        trial.device.says(" 4 unsynced, 4 denied")?;
        trial.device.says("absent: the servers refuse the token")
    })
}

#[test]
fn a_device_runs_the_checks_of_its_page_and_survives_junk() -> Result<()> {
    with_trial(|cluster, launch, address| {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let target = format!("localhost:{}", listener.local_addr()?.port());
        let settings = json!({ "name": NAME, "node_meta": { "room": "Küche" }, "checks": [
            { "id": "door", "name": "door", "tcp": target, "interval": "1s" },
            { "id": "probe", "name": "probe", "args": ["0"], "interval": "1s" },
            { "id": "board", "name": "board", "ttl": "1s" },
            { "id": "web", "name": "web", "http": "http://127.0.0.1:1/", "interval": "1s" },
        ] });
        fs::write(cluster.path("kitchen.json"), settings.to_string())?;
        cluster.run("device provision -cluster=cluster -watch-key=order -out=page kitchen.json")?;
        let mut device = Device::start(launch, &fs::read(cluster.path("page"))?, &[])?;
        device.says("settings: web was refused")?;
        device.says("settings: board was refused: the check ID board is reserved")?;
        node(cluster).wait_for_check("door", "passing")?;
        let meta = &cluster.get(&format!("/v1/catalog/node/{NAME}"))?["Node"]["Meta"];
        wait::check(meta["room"] == "Küche" && meta["board"].is_string(), || meta.to_string())?;
        node(cluster).wait_for_output("probe", "no lictor_check with this ID")?;

        let (mut rng, sender) = (Rng::from_seed(&[seeds::one(65); 32]), UdpSocket::bind("127.0.0.1:0")?);
        for round in 0..300 {
            let junk: Vec<u8> = (0..rng.below(3000)).map(|_| rng.next_u32() as u8).collect();
            sender.send_to(&junk, (address, [8301, 8600][round % 2]))?;
            // The device may close the connection at any time.
            let stream = (round % 10 == 0).then(|| TcpStream::connect((address, 8301)));
            let _ = stream.map(|stream| stream?.write_all(&junk));
        }
        drop(listener);
        node(cluster).wait_for_check("door", "critical")?;
        cluster.request("PUT", "/v1/kv/order", "leave")?;
        device.ends_well()
    })
}

/// The program `storage.c` in a secure cluster. Its `save` works, hangs or fails on command.
struct Storage {
    _device: Process,
    cluster: Cluster,
    folder: TempDir,
    /// The gossip key that the cluster has begun with, in base64.
    first_key: String,
}

impl Storage {
    fn start() -> Result<Self> {
        let folder = compile(&[source("storage.c")], &["posix.c", "sockets.c"])?;
        // The device must never count as failed while it hangs, because `keyring` skips such members.
        let cluster = Cluster::secure().settings(json!({ "gossip_lan": { "suspicion_mult": 1000 } })).start()?;
        let device = start_with_page(&cluster, &folder, &[])?;
        let page = fs::read(cluster.path(&format!("{NAME}.img")))?;
        let first_key = STANDARD.encode(Settings::decode(&page)?.keys[0]);
        node(&cluster).wait_for_check("board", "passing")?;
        Ok(Storage { _device: device, cluster, folder, first_key })
    }

    /// Runs `keyring` until it succeeds. On a busy machine, an answer may come too late.
    fn change(&self, action: &str, key: &str) -> Result<()> {
        wait::until(action, TIMEOUT, || self.cluster.manage(&["keyring", &format!("-{action}={key}")]).map(drop))
    }

    /// Runs `keyring` while `save` has this fault, until the device has got to it. No attempt may succeed.
    fn refuses(&self, fault: &str, action: &str, key: &str) -> Result<()> {
        let (switch, sign) = (self.folder.path().join(fault), self.folder.path().join("reached"));
        fs::write(&switch, "")?;
        let has_succeeded = wait::until(fault, TIMEOUT, || {
            let is_ok = self.cluster.manage(&["keyring", &format!("-{action}={key}")]).is_ok();
            wait::check(is_ok || sign.exists(), || "save was not called".into()).map(|()| is_ok)
        })?;
        wait::check(!has_succeeded, || format!("-{action} has succeeded, although save {fault}"))?;
        fs::remove_file(switch)?;
        Ok(fs::remove_file(sign)?)
    }

    /// Which of `keys` a power cut would leave in the storage, the primary one first.
    fn stored<'k>(&self, keys: &[&'k str]) -> Result<Vec<&'k str>> {
        let state = fs::read(self.folder.path().join("state"))?;
        let mut found = Vec::new();
        for key in keys {
            let bytes = STANDARD.decode(key)?;
            found.extend(state.windows(bytes.len()).position(|part| part == bytes).map(|at| (at, *key)));
        }
        found.sort_unstable();
        Ok(found.into_iter().map(|(_, key)| key).collect())
    }
}

#[test]
fn a_change_of_the_keys_is_only_confirmed_after_save_has_returned() {
    let storage = Storage::start().unwrap();
    let (old, new) = (storage.first_key.as_str(), KEY);
    for (action, key, stored) in [("install", new, &[old, new][..]), ("use", new, &[new, old]), ("remove", old, &[new])]
    {
        storage.refuses("hangs", action, key).unwrap();
        storage.change(action, key).unwrap();
        assert_eq!(storage.stored(&[old, new]).unwrap(), stored, "after -{action}");
    }
}

#[test]
fn a_removed_key_is_gone_also_if_a_failed_save_has_stored_it() {
    let storage = Storage::start().unwrap();
    // Each query takes a write from the day's budget. While that lasts, any query would overwrite the key.
    for _ in 0..BURST {
        storage.change("remove", KEY).unwrap();
    }
    storage.refuses("fails", "install", KEY).unwrap();
    assert_eq!(storage.stored(&[KEY]).unwrap(), [KEY]);
    storage.change("remove", KEY).unwrap();
    assert!(storage.stored(&[KEY]).unwrap().is_empty());
}

/// Consul 1.8.7 has no channel. With `require_channel`, the device must not fall back to plain text.
#[test]
#[ignore = "it waits until the device reports its problem"]
fn a_device_that_requires_the_channel_does_not_call_consul() -> Result<()> {
    let program = compile(&[source("requires.c")], &["posix.c", "sockets.c"])?;
    let consul = c_device::consul().start_server()?;
    let mut command = valgrind(&program);
    command.args([consul.network.address(2).to_string(), consul.gossip().to_string()]).arg(KEY);
    let _device = Process::start("the device", command, &program.path().join("log"))?;
    wait::until("its problem", TIMEOUT, || {
        let members = consul.http.get("/v1/agent/members")?.to_string();
        wait::check(members.contains(r#""sync":"no-channel""#), || members)
    })?;
    assert!(consul.shows_service(NAME, "thermo").is_err());
    Ok(())
}
