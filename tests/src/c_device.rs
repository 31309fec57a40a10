//! Firmware in C: what its library and its application `tests/c/trial.c` must do on every port.

use std::{
    collections::BTreeSet,
    fs,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use serde_json::json;

use crate::{
    Result,
    cli::{has, is_refused, output},
    cluster::{Builder, Cluster, Node, Status},
    dns::{self, Record, RecordType},
    http::list,
    peers::root,
    process::Process,
    subject::Program,
    wait,
};

/// After a failed call, a device waits up to half a minute. This allows for several such waits on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(180);
/// The name of the device.
pub const NAME: &str = "kitchen";
/// A gossip key.
pub const KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
/// Bytes of the file with the input of the trial: settings, saved state, entropy and a seed.
pub(crate) const INPUT: usize = 1024 + 256 + 64 + 4;

/// The path of a file in `tests/c`.
pub fn source(name: &str) -> PathBuf {
    root().join("tests/c").join(name)
}

/// Checks that `library` exports exactly the functions of its header, and that it needs exactly those of `lictor_port.h`,
/// besides copies of memory and the compiler's helpers for integers. `tools` begins the names of its binutils.
///
/// # Errors
/// It does not.
pub fn check_symbols(archive: &Path, library: &Path, tools: &str) -> Result<()> {
    const LIBC: [&str; 6] = ["bcmp", "memcmp", "memcpy", "memmove", "memset", "strlen"];
    const HELPERS: [&str; 10] = [
        "__aeabi_mem",
        "__aeabi_l",
        "__aeabi_u",
        "__clz",
        "__ctz",
        "__ashl",
        "__lshr",
        "__udiv",
        "__umod",
        "_GLOBAL_OFFSET_TABLE_",
    ];
    let declared = |header: &str| -> Result<BTreeSet<String>> {
        let code = output(Command::new("cc").args(["-E", "-P"]).arg(archive.join("include").join(header)))?;
        let before_brackets = code.split('(').filter_map(|part| part.rsplit([' ', '*', '\n']).next());
        // The names of function types end with a bracket.
        let is_function = |name: &&str| name.starts_with("lictor_") && !name.ends_with(')');
        Ok(before_brackets.filter(is_function).map(str::to_owned).collect())
    };
    let symbols = |which: &str| -> Result<BTreeSet<String>> {
        let mut nm = Command::new(format!("{tools}nm"));
        let names = output(nm.args(["--extern-only", "--format=just-symbols", which]).arg(library))?;
        Ok(names.lines().filter(|line| !line.is_empty() && !line.ends_with(':')).map(str::to_owned).collect())
    };
    let header = if library.ends_with("liblictor_ota.a") { "lictor_ota.h" } else { "lictor.h" };
    let (api, exported) = (declared(header)?, symbols("--defined-only")?);
    wait::check(exported == api, || format!("{} exports {exported:?}, but the header has {api:?}", library.display()))?;
    let (port, mut needed) = (&declared("lictor_port.h")? - &api, symbols("--undefined-only")?);
    needed.retain(|name| !LIBC.contains(&name.as_str()) && !HELPERS.iter().any(|start| name.starts_with(start)));
    // The optimiser may prove that nothing panics.
    needed.insert("lictor_port_panic".into());
    wait::check(needed == port, || format!("{} needs {needed:?}, but the header has {port:?}", library.display()))
}

/// A server of Consul 1.8.7 that encrypts gossip with [`KEY`].
pub fn consul<'a>() -> Builder<'a> {
    Cluster::plain().program(Program::Consul).settings(json!({ "encrypt": KEY }))
}

/// The node of the device, whose waits last up to [`TIMEOUT`].
pub fn node(cluster: &Cluster) -> Node<'_> {
    cluster.node(NAME).within(TIMEOUT)
}

/// Replaces the gossip key of a cluster of one server and one device by [`KEY`].
pub fn rotate_the_key(cluster: &Cluster) -> Result<()> {
    let rings = wait::until("the keys", TIMEOUT, || cluster.get("/v1/operator/keyring"))?;
    let keys = rings[0]["Keys"].as_object().ok_or("there is no keyring")?;
    let old = keys.keys().find(|key| *key != KEY).ok_or("there is no key")?;
    for (action, key) in [("install", KEY), ("use", KEY), ("remove", old)] {
        wait::until(action, TIMEOUT, || {
            cluster.manage(&format!("keyring -{action}={key}"))?;
            // The command also succeeds without the device, if a busy machine has made it seem failed.
            let rings = cluster.get("/v1/operator/keyring")?;
            wait::check(list(&rings).iter().any(|ring| ring["Keys"][KEY] == 2), || rings.to_string())
        })?;
    }
    Ok(())
}

/// Waits until the DNS server at `dns` has exactly these addresses for the service `thermo` with the tag `indoor`.
///
/// # Errors
/// It does not within [`TIMEOUT`].
pub fn finds_thermo(dns: SocketAddr, addresses: &[IpAddr]) -> Result<()> {
    wait::until(&format!("{addresses:?} in the DNS of {dns}"), TIMEOUT, || {
        let answer = dns::ask(dns, "indoor.thermo.service.consul", RecordType::A)?;
        let is_it = |(record, ip): (&Record, &IpAddr)| matches!(record, Record::A(found) if found == ip);
        let is_right = answer.records.len() == addresses.len() && answer.records.iter().zip(addresses).all(is_it);
        wait::check(is_right && [0, 3].contains(&answer.code), || format!("{answer:?}"))
    })
}

/// Runs the archive's example with a page of a secure cluster, and then with the settings for a server of Consul. Each
/// time, its service must appear in DNS, and it must leave when it is told to.
pub fn example_joins(example: &Path) -> Result<()> {
    let follow = |mut command: Command, own: IpAddr, dns: SocketAddr| -> Result<()> {
        let folder = tempfile::tempdir()?;
        command.current_dir(folder.path()).env("ADDRESS", own.to_string());
        let mut example = Process::start("the example", command, &folder.path().join("log"))?;
        finds_thermo(dns, &[own])?;
        wait::check(folder.path().join("thermometer.state").exists(), || "it has not saved its state".into())?;
        example.signal(rustix::process::Signal::TERM)?;
        let status = example.wait(TIMEOUT)?;
        wait::check(status.success(), || status.to_string())?;
        finds_thermo(dns, &[])
    };
    let cluster = Cluster::secure().start()?;
    cluster.provision(NAME, &[])?;
    let mut with_page = Command::new(example);
    with_page.env_clear().arg(cluster.path(&format!("{NAME}.img")));
    follow(with_page, cluster.network.address(2), cluster.server().dns())?;
    drop(cluster);

    let consul = consul().start_server()?;
    let mut with_key = Command::new(example);
    with_key.env_clear().env("JOIN", consul.gossip().to_string()).env("GOSSIP_KEY", KEY);
    follow(with_key, consul.network.address(2), consul.dns())
}

/// The trial, on Linux or in an emulator.
pub struct Device {
    /// Its process, with its log.
    pub process: Process,
    folder: tempfile::TempDir,
}

/// Starts the trial. It gets the file with its input, and the one for its log.
pub type Launch<'a> = &'a dyn Fn(&Path, &Path) -> Result<Process>;

impl Device {
    /// Starts the trial with a page of settings and with saved state.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn start(launch: Launch<'_>, page: &[u8], saved: &[u8]) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        // The layout of `board_input` in tests/c/board/board.c. What is not written is erased flash.
        let mut input = [0xff; INPUT];
        input[..page.len()].copy_from_slice(page);
        input[1024..][..saved.len()].copy_from_slice(saved);
        std::io::Read::read_exact(&mut fs::File::open("/dev/urandom")?, &mut input[1024 + 256..])?;
        fs::write(folder.path().join("input"), input)?;
        Ok(Device { process: launch(&folder.path().join("input"), &folder.path().join("log"))?, folder })
    }

    /// Waits until its log has these words.
    pub fn says(&self, words: &str) -> Result<()> {
        self.process.wait_for_log(words, TIMEOUT)
    }

    /// Waits until it ends, which must be a success.
    pub fn ends_well(&mut self) -> Result<()> {
        let status = self.process.wait(TIMEOUT)?;
        wait::check(status.success(), || format!("{status}: {}", self.process.log()))
    }

    /// What follows `start` in the last complete line of the log that begins with it.
    ///
    /// # Errors
    /// There is no such line.
    pub fn last(&self, start: &str) -> Result<String> {
        let log = fs::read_to_string(self.folder.path().join("log"))?;
        let found = log.split_inclusive('\n').rev().find_map(|line| line.strip_prefix(start)?.strip_suffix('\n'));
        Ok(found.ok_or_else(|| format!("no line begins with {start:?}"))?.to_owned())
    }

    /// Cuts the power, and returns the state that it has saved last.
    ///
    /// # Errors
    /// It had ended before, or has saved nothing.
    pub fn cut_power(&mut self) -> Result<Vec<u8>> {
        self.process.check_running()?;
        self.process.kill()?;
        let digits = self.last("saved ")?;
        digits.as_bytes().chunks(2).map(|pair| Ok(u8::from_str_radix(str::from_utf8(pair)?, 16)?)).collect()
    }
}

/// The trial in a secure cluster with one server.
pub struct Trial<'a> {
    /// The device. It ends before the cluster.
    pub device: Device,
    /// Its page of settings.
    pub page: Vec<u8>,
    cluster: &'a Cluster,
    launch: Launch<'a>,
    address: IpAddr,
}

impl<'a> Trial<'a> {
    /// Provisions the device, starts it, and waits until its service is in DNS at `address`.
    ///
    /// # Errors
    /// What has not happened.
    pub fn start(cluster: &'a Cluster, launch: Launch<'a>, address: IpAddr) -> Result<Self> {
        Trial::start_with(cluster, launch, address, &[])
    }

    /// The same with more `flags` for `device provision`.
    pub fn start_with(cluster: &'a Cluster, launch: Launch<'a>, address: IpAddr, flags: &[&str]) -> Result<Self> {
        let page = cluster.provision(NAME, &[&["-watch-key=order"], flags].concat())?;
        let device = Device::start(launch, &page, &[])?;
        finds_thermo(cluster.server().dns(), &[address])?;
        Ok(Trial { device, page, cluster, launch, address })
    }

    /// Writes the key that the device watches. See `obey` in `trial.c`.
    ///
    /// # Errors
    /// The server refuses it.
    pub fn order(&self, order: &str) -> Result<()> {
        self.cluster.request("PUT", "/v1/kv/order", order).map(drop)
    }

    /// Waits until `device list` shows the device with all of these values, each at a JSON pointer.
    pub fn is_listed(&self, values: &[(&str, &str)]) -> Result<()> {
        wait::until("device list", TIMEOUT, || {
            let listed = self.cluster.manager().json("device list -format=json")?;
            let has = |(at, value): &(&str, &str)| listed[0].pointer(at)?.as_str().filter(|it| it.contains(value));
            wait::check(values.iter().all(|value| has(value).is_some()), || listed.to_string())
        })
    }

    /// Checks the device's checks, its DNS, its watch and its search, and how commands show it. `board` is its kind.
    pub fn uses_everything(&self, board: &str) -> Result<()> {
        let Trial { device, cluster, .. } = self;
        for (check, output) in [("sensor", "21 degrees"), ("loop", "running")] {
            wait::until(check, TIMEOUT, || {
                let row = node(cluster).check(check)?;
                wait::check(row["Output"] == output, || row.to_string())
            })?;
        }
        self.is_listed(&[("/Board", board), ("/Firmware", "1.2.3"), ("/Status", "passing")])?;
        self.is_listed(&[("/Report/reset", "watchdog"), ("/Report/uptime", "m")])?;
        device.says("2 members, 1 servers, room for 1")?;
        if !agent_embedded::provision::Settings::decode(&self.page)?.is_remote() {
            finds_thermo((self.address, 8600).into(), &[self.address])?;
        }

        device.says("value none")?;
        self.order(&"7".repeat(512))?;
        device.says("(512 bytes)")?;
        self.order(&"7".repeat(513))?;
        device.says("has more than 512 bytes")?;

        let broker =
            json!({ "Node": "broker", "Address": "127.0.0.9", "Service": { "Service": "mqtt", "Port": 1883 } });
        cluster.put("/v1/catalog/register", &broker)?;
        // On a busy machine a search can time out. The other value makes the next order a change.
        for (order, result) in [("find", "found once at 127.0.0.9:1883 (0)"), ("miss", "found no nothing (-4)")] {
            wait::until(result, TIMEOUT, || {
                self.order("wait")?;
                wait::until("the pause", TIMEOUT, || {
                    wait::check(device.last("value ")?.starts_with("wait"), || "it is not there".into())
                })?;
                self.order(order)?;
                device.process.wait_for_log(result, Duration::from_secs(10))
            })?;
        }
        self.fails_and_recovers()
    }

    /// Rotates the gossip key, cuts the power, and checks that the device returns with its old page.
    pub fn survives_a_rotation(&mut self) -> Result<()> {
        // A key that is not durable is not confirmed.
        self.order("spoil")?;
        self.device.says("value spoil")?;
        let install = format!("keyring -install={KEY}");
        wait::until("the refusal", TIMEOUT, || is_refused(self.cluster.manage(&install), "could not save"))?;
        self.order("rotate")?;
        self.device.says("value rotate")?;
        rotate_the_key(self.cluster)?;

        let saved = self.device.cut_power()?;
        self.is_listed(&[("/Status", "missing")])?;
        let before = std::mem::replace(&mut self.device, Device::start(self.launch, &self.page, &saved)?);
        let log = before.process.log();
        // Valgrind begins its lines with the ID of the process.
        wait::check(!log.contains(&format!("=={}==", before.process.id())), || log)?;
        self.device.says("value rotate")?;
        self.is_listed(&[("/Status", "passing")])
    }

    /// Makes the device blink and restart, and reads its log from before that. Its RAM must outlive its process.
    pub fn obeys_an_operator(&mut self) -> Result<()> {
        let cluster = self.cluster;
        wait::until("identify", TIMEOUT, || cluster.manage(&["device", "identify", "-duration=7s", NAME]))?;
        self.device.says("blinking for 7 s")?;
        let said = std::thread::scope(|scope| -> Result<String> {
            let command = scope.spawn(|| cluster.manage(&["device", "restart", NAME]));
            self.device.says("restarting\n")?;
            self.reset()?;
            command.join().map_err(|_| "the command's thread has panicked")?
        })?;
        wait::check(said.contains("has restarted") && !said.contains("Warning"), || said)?;
        self.is_listed(&[("/Report/reset", "requested")])?;
        let log = wait::until("the log", TIMEOUT, || cluster.manage(&["device", "logs", NAME]))?;
        let found = ["INFO blinking for 7 s", "WARN last  [2Jwords", "-- reset --"].map(|text| log.rfind(text));
        wait::check(found[0].is_some() && found.is_sorted(), || log)?;

        self.order("crash")?;
        self.device.says("value crash")?;
        self.order("pass")?;
        self.reset()?;
        wait::until("the place of the crash", TIMEOUT, || {
            let start = node(cluster).meta("lictor-start")?;
            wait::check(start.ends_with(" panic trial.c:7"), || start.clone())
        })
    }

    fn reset(&mut self) -> Result<()> {
        let saved = self.device.cut_power()?;
        self.device = Device::start(self.launch, &self.page, &saved)?;
        Ok(())
    }

    /// Makes the device remove its service, and leave.
    pub fn leaves(&self) -> Result<()> {
        self.order("remove")?;
        wait::until("the removal", TIMEOUT, || {
            let instances = self.cluster.get("/v1/catalog/service/thermo")?;
            wait::check(list(&instances).is_empty(), || instances.to_string())
        })?;
        self.order("leave")?;
        self.device.says("stopped")?;
        node(self.cluster).wait_for_status(Status::Left)
    }

    /// A failed check ends the answers of DNS, and `status` shows it.
    fn fails_and_recovers(&self) -> Result<()> {
        let dns = self.cluster.server().dns();
        self.order("break")?;
        finds_thermo(dns, &[])?;
        wait::until("status", TIMEOUT, || {
            let said = self.cluster.manager().outcome("status")?.out;
            has(&said, NAME)?;
            has(&said, "21 degrees")
        })?;
        self.order("pass")?;
        finds_thermo(dns, &[self.address])
    }
}
