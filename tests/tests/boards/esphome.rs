//! The configuration of `docs/esphome.md` with ESPHome from PyPI. It runs on the platform `host`.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, TcpListener, TcpStream},
    path::PathBuf,
    process::Command,
    thread,
    time::Duration,
};

use agent_embedded::provision::{MAX_IMAGE, Ports, Settings};
use agent_tests::{
    Result,
    c_device::{NAME, TIMEOUT},
    cli::{Outcome, has, is_refused, output},
    cluster::Cluster,
    http::{list, text},
    peers::root,
    ports,
    process::Process,
    sdk::{ARCHIVE, Project, Thermo},
    skip, wait,
};

const YAML: &str = "thermo.yaml";
const PROGRAM: &str = ".esphome/build/thermo/.pioenvs/thermo/program";
/// How long an upload stalls. A member that is silent for so long has failed.
const STALL: Duration = Duration::from_secs(30);

/// The page's project.
struct Device {
    project: Project,
    esphome: PathBuf,
}

impl Device {
    /// Skips the test if this machine cannot install ESPHome.
    fn new(processor: Option<&str>) -> Result<Self> {
        let folder = root().join("target/esphome");
        let installed = Outcome::of(Command::new("bash").arg(root().join("tests/esphome.sh")).arg(&folder))?;
        if installed.code == 2 {
            skip::test(installed.err.lines().last().unwrap_or_default());
        }
        installed.success()?;
        let project = Project::new("esphome.md", processor)?;
        fs::write(project.path("secrets.yaml"), "wifi_ssid: home\nwifi_password: twelve hens\nota_password: seven\n")?;
        Ok(Device { project, esphome: folder.join("bin/esphome") })
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.esphome);
        command.args(args).arg(YAML).current_dir(self.project.path(""));
        command
    }

    /// Builds the page's configuration for the host, with the settings of `thermo`. It takes updates on `port`.
    fn compile(&self, thermo: &Thermo<'_>, port: u16) -> Result<()> {
        let host = format!("esphome:\n  name: thermo\nhost:\nlogger:\nota:\n  - platform: esphome\n    port: {port}\n");
        self.compile_text(thermo, &[&host, self.project.files("yaml")[1]].concat())
    }

    /// Builds and installs `config`, which ends with options of the component, with the settings of `thermo`.
    fn compile_text(&self, thermo: &Thermo<'_>, config: &str) -> Result<()> {
        let image = thermo.cluster.path(&format!("{}.img", thermo.name));
        let options = format!("  settings: {}\n  address: {}\n", image.display(), thermo.address);
        fs::write(self.project.path(YAML), [config, &options].concat())?;
        output(&mut self.command(&["compile"]))?;
        fs::copy(self.project.path(PROGRAM), self.project.path("installed"))?;
        Ok(())
    }

    /// Starts the copy of the program that stands for the device's flash.
    fn start(&self) -> Result<Process> {
        let mut program = Command::new(self.project.path("installed"));
        program.env("ESPHOME_PREFDIR", self.project.path("preferences"));
        Process::start("ESPHome", program, &self.project.path("log"))
    }

    fn does_everything(&self, thermo: &Thermo<'_>, program: &mut Process, next_start: u32) -> Result<()> {
        thermo.follows_its_key()?;
        let checks = thermo.cluster.get(&format!("/v1/health/node/{}", thermo.name))?;
        let has_reading = list(&checks).iter().any(|check| text(check, "Output") == "21.0 °C");
        wait::check(has_reading, || checks.to_string())?;
        thermo.obeys(&["identify", "-duration=7s"])?;
        wait::until("the log", TIMEOUT, || thermo.has_logged(&["INFO thermo: the limit is 20\n", "blinking for 7 s"]))?;
        self.restart(thermo, program)?;
        thermo.has_started(&format!("{next_start} requested"))
    }

    /// Runs `device restart`, and starts the program again when that has ended it.
    fn restart(&self, thermo: &Thermo<'_>, program: &mut Process) -> Result<()> {
        thread::scope(|scope| {
            let command = scope.spawn(|| thermo.cluster.manage(&["device", "restart", thermo.name]));
            program.wait(TIMEOUT)?;
            *program = self.start()?;
            command.join().map_err(|_| "the command's thread has panicked")?.map(drop)
        })
    }

    /// Uploads the program to `port` with ESPHome's own client. `meanwhile` runs while the upload stalls.
    fn upload(&self, port: u16, meanwhile: impl FnOnce() -> Result<()>) -> Result<()> {
        let relay = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let config = fs::read_to_string(self.project.path(YAML))?;
        let relayed = config.replace(&format!("port: {port}\n"), &format!("port: {}\n", relay.local_addr()?.port()));
        fs::write(self.project.path(YAML), relayed)?;
        let upload = self.command(&["upload", "--device", "127.0.0.1"]);
        let mut upload = Process::start("the upload", upload, &self.project.path("upload.log"))?;
        relay.set_nonblocking(true)?;
        let (client, _) = wait::until("the upload", TIMEOUT, || Ok(relay.accept()?))?;
        let device = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        let (mut answers, mut back) = (device.try_clone()?, client.try_clone()?);
        thread::spawn(move || io::copy(&mut answers, &mut back).and_then(|_| back.shutdown(Shutdown::Both)));
        io::copy(&mut (&client).take(50_000), &mut &device)?;
        (&device).flush()?;
        meanwhile()?;
        // The device may restart before the client has closed the connection.
        let _ = io::copy(&mut &client, &mut &device);
        wait::check(upload.wait(TIMEOUT)?.success(), || upload.log())
    }
}

#[test]
fn the_device_joins_gossiping_and_remote_and_an_update_is_no_outage() -> Result<()> {
    let device = Device::new(None)?;
    let cluster = Cluster::set_up().start()?;
    let port = ports::spare()?;
    let kitchen = Thermo::on_next_host(&cluster);
    cluster.provision(NAME, &["-watch-key=thermo/limit"])?;
    device.compile(&kitchen, port)?;
    let mut program = device.start()?;
    kitchen.has_started("1 unknown")?;

    device.upload(port, || {
        wait::holds("the device's health", STALL, || cluster.shows_check(NAME, "serfHealth", "passing"))?;
        kitchen.has_logged(&["WARN component: esphome.ota set Warning flag"])
    })?;
    kitchen.has_started("2 update")?;
    let history = cluster.get(&format!("/v1/health/history?node={NAME}"))?;
    let entries = list(&history["Entries"]);
    assert!(entries.iter().any(|entry| entry["Type"] == "restart"), "{history}");
    // The device had not joined while its program was compiled.
    assert!(entries.iter().all(|entry| entry["Type"] != "problem" || entry["Kind"] == "never-joined"), "{history}");
    assert_eq!(history["Availability"][0]["Down"], 0, "{history}");
    device.does_everything(&kitchen, &mut program, 3)?;

    program.kill()?;
    cluster.run(&["device", "remove", "-cluster=cluster", NAME])?;
    let hall = Thermo { name: "hall", ..kitchen };
    cluster.provision(hall.name, &["-watch-key=thermo/limit", "-remote"])?;
    device.compile(&hall, port)?;
    let mut program = device.start()?;
    hall.has_started("4 unknown")?;
    device.does_everything(&hall, &mut program, 5)
}

#[test]
fn the_device_waits_for_its_port_and_does_not_pass_before_the_first_reading() -> Result<()> {
    let device = Device::new(None)?;
    let cluster = Cluster::secure().start()?;
    let kitchen = Thermo::on_next_host(&cluster);
    cluster.provision(NAME, &["-watch-key=thermo/limit"])?;
    let silent = device.project.files("yaml")[1].replace("return 21;", "return {};");
    device.compile_text(&kitchen, &format!("esphome:\n  name: thermo\nhost:\nlogger:\n{silent}"))?;

    let occupant = TcpListener::bind((kitchen.address, Ports::default().gossip))?;
    let program = device.start()?;
    program.wait_for_log("cannot listen on port", TIMEOUT)?;
    drop(occupant);
    program.wait_for_log("the limit is 60", TIMEOUT)?;
    kitchen.node().wait_for_check("heat", "critical")?;
    // The check runs twice in this time.
    wait::holds("the missing result", Duration::from_secs(10), || cluster.shows_check(NAME, "heat", "critical"))
}

/// The key `fault` breaks this device. The check `early` could only pass while that key has not arrived.
const FAULTY: &str = r#"
esphome: {name: thermo}
host:
logger:
external_components: [{source: ARCHIVE/esphome}]
globals: [{id: fault, type: std::string}]
sensor:
  - {platform: template, id: unplugged, lambda: 'if (id(fault) == "unplug") return {}; return 21;', update_interval: 1s}
  - platform: template
    id: filtered
    lambda: 'return id(fault) == "unplug" ? NAN : 21;'
    update_interval: 1s
    filters: [{filter_out: nan}]
  - {platform: template, id: steady, lambda: 'return 21;', update_interval: 1s, filters: [{delta: 5}]}
  - {platform: template, id: once}
binary_sensor:
  - {platform: template, id: has_key, lambda: 'return !id(fault).empty();'}
lictor:
  watches:
    - key: fault
      on_value:
        - lambda: |-
            id(fault) = x;
            if (!id(once).has_state()) id(once).publish_state(1);
            if (x == "fail") id(once).mark_failed();
            if (x == "hang") ESP_LOGI("thermo", "hanging");
            while (x == "hang") delay(1000);
  checks:
    - {name: unplugged, sensor: unplugged, interval: 1s}
    - {name: filtered, sensor: filtered, interval: 1s}
    - {name: steady, sensor: steady, interval: 1s}
    - {name: once, sensor: once, max_age: never, interval: 1s}
    - {name: early, binary_sensor: has_key, critical_when: true, interval: 1min}
  services:
"#;

#[test]
fn silent_sensors_and_a_hung_main_loop_do_not_pass_and_the_longest_entries_fit() -> Result<()> {
    let device = Device::new(None)?;
    let cluster = Cluster::secure().start()?;
    let kitchen = Thermo::on_next_host(&cluster);
    let names: Vec<String> = (0..13).map(|number| format!("{number:x>63}")).collect();
    let tags = (0..8).map(|number| format!("{number:t>16}")).collect::<Vec<_>>().join(", ");
    let mut config = FAULTY.replace("ARCHIVE", ARCHIVE);
    let mut flags = vec!["-watch-key=fault".to_owned()];
    for name in &names {
        config +=
            &format!("    - {{name: {name}, port: 80, tags: [{tags}], checks: [{{name: {name}, sensor: steady}}]}}\n");
        flags.push(format!("-service={name}"));
    }
    cluster.provision(NAME, &flags.iter().map(String::as_str).collect::<Vec<_>>())?;
    device.compile_text(&kitchen, &config)?;
    let cause = |fault: &str| cluster.request("PUT", "/v1/kv/fault", fault).map(drop);
    let shows = |check: &str, status: &str| kitchen.node().wait_for_check(check, status);

    cause("none")?;
    let mut program = device.start()?;
    shows("unplugged", "passing")?;
    shows("filtered", "passing")?;
    names.iter().try_for_each(|name| shows(name, "passing"))?;
    // Its interval is long, so it would still have a result from before the key.
    cluster.shows_check(NAME, "early", "critical")?;
    has(&kitchen.node().check("early")?.to_string(), "has_key is on")?;

    cause("unplug")?;
    shows("unplugged", "critical")?;
    shows("filtered", "critical")?;
    cluster.shows_check(NAME, "steady", "passing")?;
    cluster.shows_check(NAME, "once", "passing")?;
    cause("fail")?;
    shows("unplugged", "passing")?;
    shows("once", "critical")?;

    cause("hang")?;
    assert!(!program.wait(TIMEOUT)?.success());
    program = device.start()?;
    kitchen.node().wait_for_meta(&[("lictor-start", "2 watchdog")])?;
    wait::until("the next hang", TIMEOUT, || kitchen.has_logged(&["hanging"]))?;
    cause("none")?;
    device.restart(&kitchen, &mut program)?;
    kitchen.node().wait_for_meta(&[("lictor-start", "3 requested")])?;

    program.kill()?;
    cluster.run(&["device", "remove", "-cluster=cluster", NAME])?;
    let hall = Thermo { name: "hall", ..kitchen };
    cluster.provision(hall.name, &["-remote"])?;
    device.compile_text(&hall, &FAULTY.replace("ARCHIVE", ARCHIVE).replace("  services:\n", ""))?;
    let _program = device.start()?;
    hall.node().wait_for_check("steady", "warning")
}

/// Each sensor alternates between 21 and 22, and reads 85 while the key `fault` exists.
const FILTERED: &str = r"
esphome: {name: thermo}
host:
logger:
external_components: [{source: ARCHIVE/esphome}]
globals: [{id: broken, type: bool}]
sensor:
SENSORS
lictor:
  watches: [{key: fault, on_value: [{lambda: 'id(broken) = !x.empty();'}]}]
  checks:
";
const READING: &str = "static int count; return id(broken) ? 85 : 21 + count++ % 2;";
/// The names and filters of sensors that reject the reading 85.
const REJECTING: [(&str, &str); 10] = [
    ("dropped", "{filter_out: 85}"),
    ("clamped", "{clamp: {max_value: 60, ignore_out_of_range: true}}"),
    ("custom", "{lambda: 'if (x > 60) return {}; return x;'}"),
    ("masked", "{lambda: 'return x > 60 ? NAN : x;'}, {filter_out: nan}"),
    ("jump", "{delta: {min_value: 5, max_value: 20}}"),
    ("relative_jump", "{delta: {min_value: 20%, max_value: 50%}}"),
    ("before_delta", "{filter_out: 85}, {delta: 5}"),
    ("after_delta", "{delta: 5}, {filter_out: 85}"),
    ("repeated", "{filter_out: 85}, {heartbeat: 1s}"),
    ("either", "{or: [{filter_out: 85}, {clamp: {max_value: 60, ignore_out_of_range: true}}]}"),
];
/// The same for sensors that only hold back or change readings.
const ACCEPTING: [(&str, &str); 4] = [
    ("throttled", "{offset: 100}, {throttle: 1h}, {multiply: 2}"),
    ("averaged", "{median: {window_size: 500, send_every: 500}}"),
    ("sparse", "{or: [{throttle: 1h}, {delta: 5}]}"),
    ("debounced", "{debounce: 100ms}"),
];

#[test]
fn a_sensor_is_critical_only_while_a_filter_rejects_its_readings() -> Result<()> {
    const MAX_AGE: Duration = Duration::from_secs(5);
    let device = Device::new(None)?;
    let cluster = Cluster::secure().start()?;
    let kitchen = Thermo::on_next_host(&cluster);
    let all = [&REJECTING[..], &ACCEPTING].concat();
    let (mut sensors, mut checks) = (String::new(), String::new());
    for (name, filters) in &all {
        sensors += &format!("  - platform: template\n    id: {name}\n    lambda: '{READING}'\n");
        sensors += &format!("    update_interval: 1s\n    filters: [{filters}]\n");
        checks += &format!("    - {{name: {name}, sensor: {name}, max_age: {}s, interval: 1s}}\n", MAX_AGE.as_secs());
    }
    cluster.provision(NAME, &["-watch-key=fault"])?;
    device.compile_text(&kitchen, &(FILTERED.replace("ARCHIVE", ARCHIVE).replace("SENSORS", &sensors) + &checks))?;
    let show = |sensors: &[(&str, &str)], status: &str| {
        sensors.iter().try_for_each(|(name, _)| cluster.shows_check(NAME, name, status))
    };

    let _program = device.start()?;
    wait::until("the first readings", TIMEOUT, || show(&all, "passing"))?;
    wait::holds("the health of working sensors", 2 * MAX_AGE, || show(&all, "passing"))?;

    cluster.request("PUT", "/v1/kv/fault", "yes")?;
    wait::until("the rejected readings", TIMEOUT, || show(&REJECTING, "critical"))?;
    show(&ACCEPTING, "passing")?;
    let outputs = cluster.get(&format!("/v1/health/node/{NAME}"))?.to_string();
    assert_eq!(outputs.matches("a filter has rejected all readings").count(), REJECTING.len(), "{outputs}");
    assert!(outputs.contains("\"242.0\""), "each filter of `throttled` applies once: {outputs}");

    cluster.request("DELETE", "/v1/kv/fault", "")?;
    wait::until("the recovery", TIMEOUT, || show(&all, "passing"))
}

#[test]
fn an_esp32_gets_a_partition_and_each_mistake_its_error() -> Result<()> {
    let device = Device::new(Some("rv32imc"))?;
    let project = &device.project;
    let page = project.files("yaml").concat();
    fs::write(project.path(YAML), &page)?;
    output(&mut device.command(&["compile", "--only-generate"]))?;
    let generated = |name: &str| fs::read_to_string(project.path(".esphome/build/thermo").join(name));
    assert!(generated("partitions.csv")?.contains("lictor, data, undefined, , 0x1000"));
    assert!(generated("src/idf_component.yml")?.contains(&format!("{ARCHIVE}/esp-idf/lictor")));
    assert!(generated("sdkconfig.thermo")?.contains("CONFIG_LICTOR_CRASHES=n"));
    assert!(!generated("src/main.cpp")?.contains("set_settings"));
    assert!(!generated("src/main.cpp")?.contains("WIFI_POWER_SAVE_LIGHT"));

    let shown = Outcome::of(&mut device.command(&["config"]))?.success()?;
    assert!(!shown.err.contains("Field 'key'"));

    let mut image = [0; MAX_IMAGE];
    let len = Settings::default().encode(&mut image)?;
    fs::write(project.path("cut.img"), &image[..len - 1])?;
    fs::write(project.path("plain.csv"), "nvs, data, nvs, , 0x6000\n")?;
    let watches = ["a", "b", "c"].map(|key| format!("    - {{key: {key}, on_value: []}}\n")).concat();
    for (right, wrong, error) in [
        ("esp32c3", "esp32s3", "not on the ESP32S3"),
        ("esp32c3", "esp32c5", "not on the ESP32C5"),
        ("type: esp-idf\n", "type: esp-idf\n    version: 5.4.2\n", "needs ESP-IDF 5.5.0 or later"),
        ("/esphome\n", "\n", "The source of Lictor in external_components must be"),
        ("port: 80", "prot: 80", "Did you mean [port]"),
        ("- name: thermo", "- name: my_thermo", "a label in DNS"),
        ("- name: thermo", "- name: consul", "is reserved"),
        ("name: heat", "name: consul", "is reserved"),
        ("update_interval: 5s", "update_interval: never", "Say how long it may be silent"),
        ("lambda: \"return 21;\", ", "", "Say how long it may be silent"),
        ("critical_when: true", "max_age: 1h", "only for a sensor"),
        ("logger:\n", "logger:\ndeep_sleep:\n", "does not work with deep_sleep"),
        ("  framework:\n", "  partitions: plain.csv\n  framework:\n", "needs the line 'lictor,"),
        ("[indoor]", "['a,b']", "has no comma"),
        ("name: heat", "name: board", "is reserved"),
        ("name: heat", "name: temperature", "already has the check 'temperature'"),
        ("sensor: temperature,", "sensor: missing,", "Couldn't find ID 'missing'"),
        ("sensor: temperature,", "sensor: too_hot,", "doesn't inherit from sensor::Sensor"),
        ("min: -40", "min: 400", "min is above max"),
        ("min: -40", "interval: 0s", "must be at least 1s"),
        (", critical_when: true", "", "Say which state"),
        ("critical_when: true", "max: 1", "only for a sensor"),
        ("  watches:\n", &format!("  watches:\n{watches}"), "at most 3 keys"),
        ("  watches:\n", "  settings: secrets.yaml\n  watches:\n", "not an image"),
        ("  watches:\n", "  settings: cut.img\n  watches:\n", "is damaged"),
    ] {
        assert!(page.contains(right), "{right}");
        fs::write(project.path(YAML), page.replace(right, wrong))?;
        let said = output(&mut device.command(&["config"])).expect_err(wrong).to_string();
        assert!(said.contains("Failed config"), "{said}");
        assert!(said.contains(error), "{said}");
    }
    Ok(())
}

#[test]
fn an_unsuitable_network_gets_a_warning_or_an_error() -> Result<()> {
    const ETHERNET: &str = "ethernet: {type: W5500, clk_pin: 0, mosi_pin: 1, miso_pin: 2, cs_pin: 3, interrupt_pin: 6}";
    const THREAD: &str = "network: {enable_ipv6: true}\nopenthread: {tlv: '0e080000000000010000'}";
    let device = Device::new(Some("rv32imc"))?;
    let validate = |network: &str| -> Result<Command> {
        let start = "esphome: {name: thermo}\nesp32: {variant: esp32c6, framework: {type: esp-idf}}\nlogger:";
        fs::write(device.project.path(YAML), [start, network, device.project.files("yaml")[1]].join("\n"))?;
        Ok(device.command(&["config"]))
    };
    let warnings = |network: &str| Result::Ok(Outcome::of(&mut validate(network)?)?.success()?.err);
    assert!(!warnings("wifi: {ssid: home, power_save_mode: none}")?.contains("Lictor"));
    assert!(warnings("wifi: {ssid: home}")?.contains("add 'power_save_mode: none'"));
    assert!(warnings(ETHERNET)?.contains("only pseudo-random numbers"));
    is_refused(output(&mut validate(THREAD)?), "Lictor needs IPv4")
}
