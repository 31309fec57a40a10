//! W5500-EVB-Pico boards, emulated, are members of a real Consul cluster.
//!
//! The emulation does not run in real time, and its model of the Ethernet chip is simple. So nothing here shows how
//! fast a real board is.

use std::{
    fmt::Write as _,
    io::{BufRead, BufReader, Write as _},
    net::SocketAddr,
    os::unix::net::UnixStream,
    process::{Command, Stdio},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use agent_embedded::{
    provision::{self, MAX_IMAGE, MoreSettings, Settings},
    serial,
    update::{Order, Ticket},
};
use agent_tests::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT, Status},
    dns::{self, RecordType},
    ether::Switch,
    gateway::Gateway,
    http::{list, text},
    pico::{self, Pico},
    ports,
    scenario::{KEY, KEY_BYTES},
    subject::Program,
    wait,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::json;

/// A board is a member some seconds after its start. The limit is higher, because the machine may also be compiling.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const SERVICE: &str = "thermo.service.consul";

/// Only one test runs at a time, because each emulated board can use a whole processor.
static TURN: Mutex<()> = Mutex::new(());

/// Waits until no other test uses the emulator.
fn emulator() -> MutexGuard<'static, ()> {
    pico::install().unwrap();
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A real server, and the network of the boards.
struct Site {
    server: Agent,
    switch: Switch,
    gateway: Gateway,
}

impl Site {
    fn start() -> Result<Self> {
        let network = ports::Network::free()?;
        let mut server = Agent::start(network, 1, Program::Consul, Role::Server(1), &json!({ "encrypt": KEY }))?;
        server.ready()?;
        let switch = Switch::new(3);
        let gateway = Gateway::new(&switch, &network)?;
        Ok(Site { server, switch, gateway })
    }

    /// Starts a board with settings for this cluster.
    fn board(&self, number: u8) -> Result<Pico> {
        let (name, seed) = (name(number), self.server.gossip().to_string());
        let mut settings = Settings { node_name: &name, ..Settings::default() };
        settings.seeds.push(&seed).map_err(|_| "one of four")?;
        settings.keys.push(&KEY_BYTES).map_err(|_| "one of four")?;
        Pico::start(number, self.switch.plug()?.1, Some(&settings))
    }

    fn is(&self, number: u8, status: Status) -> Result<()> {
        wait::until("the board's status", START_TIMEOUT, || self.server.sees(&name(number), status))
    }

    fn check_is(&self, number: u8, check: &str, status: &str) -> Result<()> {
        wait::until("the board's check", SETTLE_TIMEOUT, || self.server.shows_check(&name(number), check, status))
    }

    /// The board is alive, and its service is in the catalog with its address.
    fn is_well(&self, number: u8) -> Result<()> {
        self.is(number, Status::Alive)?;
        self.check_is(number, "serfHealth", "passing")?;
        self.check_is(number, "temperature", "passing")?;
        let address = self.gateway.address_of(number).to_string();
        wait::until("the board's service", SETTLE_TIMEOUT, || {
            let row = self.server.shows_service(&name(number), "thermo")?;
            wait::check(text(&row, "Address") == address, || format!("{row} is not at {address}"))
        })
    }
}

fn name(number: u8) -> String {
    format!("pico-{number}")
}

/// The check follows the thermometer in the chip.
fn follows_the_sensor(site: &Site, board: &mut Pico, number: u8) -> Result<()> {
    for (celsius, status) in [(90, "warning"), (35, "passing"), (105, "critical"), (-10, "passing")] {
        board.set_celsius(celsius)?;
        site.check_is(number, "temperature", status)?;
    }
    Ok(())
}

/// The DNS of the server and that of a board know the services of all boards.
fn are_found(site: &Site, numbers: &[u8]) -> Result<()> {
    let own = site.gateway.address_of(numbers[0]);
    let mut all: Vec<_> = numbers.iter().map(|number| dns::Record::A(site.gateway.address_of(*number))).collect();
    let finds = |door: SocketAddr, wanted: &[dns::Record]| {
        wait::until("the answer", SETTLE_TIMEOUT, || {
            let mut answer = dns::ask(door, SERVICE, RecordType::A)?;
            answer.records.sort_by_key(|record| format!("{record:?}"));
            wait::check(answer.records == wanted, || format!("{door}: {answer:?}"))
        })
    };
    all.sort_by_key(|record| format!("{record:?}"));
    finds(site.server.dns(), &all)?;
    finds((own, 8600).into(), &all)
}

fn are_members() -> Result<()> {
    const NUMBERS: [u8; 3] = [5, 6, 7];
    let [first, second, _] = NUMBERS;
    let site = Site::start()?;
    let mut boards = NUMBERS.map(|number| site.board(number).unwrap());
    NUMBERS.into_iter().try_for_each(|number| site.is_well(number))?;
    are_found(&site, &NUMBERS)?;
    follows_the_sensor(&site, &mut boards[0], first)?;

    // One loses its power and one its cable. Both return.
    boards[0].power_off()?;
    boards[1].set_link(false)?;
    for number in [first, second] {
        site.is(number, Status::Failed)?;
        site.check_is(number, "serfHealth", "critical")?;
    }
    boards[0].power_on()?;
    boards[1].set_link(true)?;
    NUMBERS.into_iter().try_for_each(|number| site.is_well(number))?;

    let span = agent_tests::watch_time(Duration::from_secs(15), Duration::from_secs(180));
    wait::holds("the boards' good standing", span, || {
        NUMBERS.into_iter().try_for_each(|number| site.server.sees(&name(number), Status::Alive))
    })
}

#[test]
fn boards_are_members_of_an_encrypted_cluster() {
    let _turn = emulator();
    are_members().unwrap();
}

/// A blank board refuses damaged settings, and accepts valid ones from `lictor device provision`. They survive a power
/// cut.
fn is_given_settings() -> Result<()> {
    const NUMBER: u8 = 9;
    let site = Site::start()?;
    let mut board = Pico::start(NUMBER, site.switch.plug()?.1, None)?;
    board.log.wait_for("waiting for settings on the serial port", START_TIMEOUT);

    let mut port = UnixStream::connect(board.serial_path())?;
    port.set_read_timeout(Some(START_TIMEOUT))?;
    let mut lines = BufReader::new(port.try_clone()?).lines().map_while(|line| line.ok());
    let hello = format!("lictor {} {} {} ", serial::PROTOCOL, pico::NAME, env!("CARGO_PKG_VERSION"));
    let mac = board.mac().iter().fold(String::new(), |mac, byte| format!("{mac}{byte:02x}"));
    // The first line may have begun before the connection.
    let line = lines.find(|line| line.starts_with("lictor ")).ok_or("the board does not introduce itself")?;
    wait::check(line.starts_with(&format!("{hello}{mac} ")), || line.clone())?;
    let mut image = [0; MAX_IMAGE];
    let len =
        Settings { node_name: "north", ..Settings::default() }.encode(&mut image).map_err(|error| error.as_str())?;
    image[len - 1] ^= 1;
    let mut damaged = serial::COMMAND.to_owned();
    image[..len].iter().try_for_each(|byte| write!(damaged, "{byte:02x}"))?;
    writeln!(port, "{damaged}")?;
    let answer = lines.find(|line| !line.starts_with("lictor ")).ok_or("the board does not answer")?;
    wait::check(answer == format!("{}{}", serial::REFUSED, provision::Error::Checksum.as_str()), || answer.clone())?;
    // The port takes one client at a time.
    drop((port, lines));

    let key = tempfile::NamedTempFile::new()?;
    std::fs::write(&key, KEY)?;
    let settings = json!({ "name": name(NUMBER), "seeds": [site.server.gossip().to_string()] });
    let mut provision = Command::new(Program::Lictor.program()?);
    provision.args(["device", "provision"]).arg(format!("-port={}", board.serial_path().display()));
    provision.arg(format!("-encrypt-file={}", key.path().display())).arg("-");
    let mut provision = provision.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    provision.stdin.take().ok_or("it was piped")?.write_all(settings.to_string().as_bytes())?;
    let output = provision.wait_with_output()?;
    wait::check(output.status.success(), || format!("{output:?}"))?;

    site.is_well(NUMBER)?;
    board.power_off()?;
    site.is(NUMBER, Status::Failed)?;
    board.power_on()?;
    site.is_well(NUMBER)
}

#[test]
fn a_blank_board_is_given_settings_by_its_port() {
    let _turn = emulator();
    is_given_settings().unwrap();
}

/// The cluster gets another gossip key while the board runs, and the board restarts after that.
fn follows_new_keys() -> Result<()> {
    const NUMBER: u8 = 10;
    const NEW_KEY: &str = "tPzEJDcXcBFPNkIfmdfTz6uSqUEuAS+aCa4OJ1SYVdk=";
    let site = Site::start()?;
    let mut board = site.board(NUMBER)?;
    site.is_well(NUMBER)?;
    for change in [format!("-install={NEW_KEY}"), format!("-use={NEW_KEY}"), format!("-remove={KEY}")] {
        site.server.cli().run(&["keyring", &change])?;
    }
    // The key must be in flash before the power fails.
    board.skip(Duration::from_secs(60))?;
    site.is_well(NUMBER)?;
    board.power_off()?;
    site.is(NUMBER, Status::Failed)?;
    board.power_on()?;
    site.is_well(NUMBER)
}

#[test]
fn a_board_knows_new_gossip_keys_after_a_restart() {
    let _turn = emulator();
    follows_new_keys().unwrap();
}

/// A release in the key-value store, as `lictor device sign` has made it.
struct Release {
    number: u32,
    file: tempfile::NamedTempFile,
    bytes: Vec<u8>,
}

impl Release {
    /// Signs the firmware as it was built.
    fn sign(number: u32, key: &str) -> Result<Self> {
        let file = tempfile::NamedTempFile::new()?;
        let firmware = agent_tests::firmware::built(pico::NAME, &[]).parent().ok_or("it is in a folder")?;
        let args = [format!("-board={}", pico::NAME), format!("-release={number}"), format!("-key={key}")];
        let mut sign = Command::new(Program::Lictor.program()?);
        sign.args(["device", "sign"]).args(args).arg(format!("-out={}", file.path().display())).arg(firmware);
        let output = sign.output()?;
        wait::check(output.status.success(), || format!("{output:?}"))?;
        let bytes = std::fs::read(file.path())?;
        Ok(Release { number, file, bytes })
    }

    /// Stores its pieces, as `lictor device update` does.
    fn store(&self, site: &Site) -> Result<()> {
        let mut rest = &self.bytes[Ticket::LEN..];
        for (slot, name) in ["a", "b"].into_iter().enumerate() {
            let (image, behind) = rest.split_at(self.ticket().image(slot).len as usize);
            for (piece, bytes) in image.chunks(4096).enumerate() {
                let path = format!("/v1/kv/lictor/firmware/{}/{}/{name}/{piece:04}", pico::NAME, self.number);
                site.server.http.put_bytes(&path, bytes)?;
            }
            rest = behind;
        }
        Ok(())
    }

    fn ticket(&self) -> Ticket<'_> {
        Ticket::read(&self.bytes).unwrap()
    }

    fn order(&self, site: &Site, board: u8, keep: bool) -> Result<()> {
        let order = Order { keep, attempt: self.number + 1000, ticket: self.ticket() };
        site.server.http.put_bytes(&format!("/v1/kv/lictor/updates/{}", name(board)), &order.encode())?;
        Ok(())
    }
}

/// A board tries a release, and keeps it only if the cluster says so.
fn is_updated() -> Result<()> {
    const NUMBER: u8 = 11;
    // Loading takes the emulator a while.
    const UPDATE_TIMEOUT: Duration = Duration::from_secs(300);
    let site = Site::start()?;
    let folder = tempfile::tempdir()?;
    let key = folder.path().join("key").display().to_string();
    let made = Command::new(Program::Lictor.program()?).args(["device", "key", &format!("-out={key}")]).output()?;
    let public = BASE64_STANDARD.decode(String::from_utf8(made.stdout)?.trim())?;
    let mut more = MoreSettings::default();
    let keys = [public.try_into().map_err(|_| "a key has 32 bytes")?];
    more.update_keys = &keys;
    let (name, seed) = (name(NUMBER), site.server.gossip().to_string());
    let mut settings = Settings { node_name: &name, ..Settings::default() };
    settings.seeds.push(&seed).map_err(|_| "one of four")?;
    settings.keys.push(&KEY_BYTES).map_err(|_| "one of four")?;
    let mut board = Pico::start_with(NUMBER, site.switch.plug()?.1, &settings, &more)?;
    let tells = |release: &str, update: &str| {
        wait::until("the board's release", UPDATE_TIMEOUT, || {
            let node = site.server.http.get(&format!("/v1/catalog/node/{name}"))?;
            let meta = &node["Node"]["Meta"];
            wait::check(text(meta, "release") == release && text(meta, "update") == update, || meta.to_string())
        })
    };
    tells("0", "")?;

    let good = Release::sign(17, &key)?;
    good.store(&site)?;
    good.order(&site, NUMBER, false)?;
    tells("17", "17 trial")?;
    good.order(&site, NUMBER, true)?;
    tells("17", "")?;
    board.power_off()?;
    site.is(NUMBER, Status::Failed)?;
    board.power_on()?;
    site.is_well(NUMBER)?;
    tells("17", "")?;

    // Nobody confirms the next one.
    let bad = Release::sign(18, &key)?;
    bad.store(&site)?;
    bad.order(&site, NUMBER, false)?;
    tells("18", "18 trial")?;
    board.skip(Duration::from_secs(11 * 60))?;
    tells("17", "18 returned")?;

    // The command does all that, and then deletes what nobody needs.
    site.is_well(NUMBER)?;
    let next = Release::sign(19, &key)?;
    let mut update = Command::new(Program::Lictor.program()?);
    update.args(["device", "update", "-watch=5s"]).arg(format!("-http-addr={}", site.server.http.address()));
    let output = update.arg(next.file.path()).output()?;
    wait::check(output.status.success(), || format!("{output:?}"))?;
    tells("19", "")?;
    let keys = site.server.http.get("/v1/kv/lictor/?keys")?;
    wait::check(list(&keys).iter().all(|key| !key.to_string().contains("/17/")), || keys.to_string())
}

#[test]
fn a_board_keeps_a_release_if_the_cluster_confirms_it() {
    let _turn = emulator();
    is_updated().unwrap();
}

/// The Ethernet chip loses its registers, and its link stays.
fn recovers() -> Result<()> {
    const NUMBER: u8 = 8;
    let site = Site::start()?;
    let mut board = site.board(NUMBER)?;
    site.is_well(NUMBER)?;
    board.hang_card()?;
    site.is(NUMBER, Status::Failed)?;
    board.skip(Duration::from_secs(11 * 60))?;
    // The emulator has to run all of that time, which a busy machine does little faster than a board.
    board.log.wait_for("starting the network chip again", Duration::from_secs(11 * 60));
    site.is_well(NUMBER)?;
    wait::check(board.log.count("the agent runs") == 1, || "the whole board has started again".to_owned())
}

#[test]
fn a_network_chip_that_hangs_starts_again() {
    let _turn = emulator();
    recovers().unwrap();
}

/// The driver must not leave frames in the Ethernet chip. Each of them would delay all later ones, until the chip is
/// full.
#[test]
fn the_last_of_many_frames_is_answered_as_fast_as_the_first() {
    const COUNT: u32 = 36_000;
    let _turn = emulator();
    let network = provision::Network::Static { address: [10, 0, 0, 1], prefix: 8, gateway: None, dns: None };
    let settings = Settings { node_name: "north", network, ..Settings::default() };
    let times: Vec<Duration> = pico::answer_times(&settings, COUNT).unwrap().into_iter().flatten().collect();
    assert_eq!(times.len(), COUNT as usize, "some were not answered");
    let median = |times: &[Duration]| {
        let mut times = times.to_vec();
        times.sort_unstable();
        times[times.len() / 2]
    };
    let (first, last) = (median(&times[..1000]), median(&times[times.len() - 1000..]));
    let slowest = times.iter().copied().max().unwrap_or_default();
    println!(
        "half of the first answers within {first:?}, half of the last within {last:?}, and all within {slowest:?}"
    );
    assert!(last < 2 * first, "{last:?}, but {first:?} at the start");
    // The driver polls the chip every 10 ms. A frame that arrives while the board is busy may wait for several polls.
    assert!(slowest < Duration::from_millis(100), "{slowest:?}");
}
