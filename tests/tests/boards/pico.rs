//! W5500-EVB-Pico boards, emulated, are members of a real Consul cluster.
//!
//! The emulation does not run in real time, and its model of the Ethernet chip is simple. So nothing here shows how
//! fast a real board is.

mod backtraces;

use std::{
    fmt::Write as _,
    fs::{self, File},
    io::{BufRead, BufReader, Write as _},
    os::unix::net::UnixStream,
    time::Duration,
};

use agent_embedded::{
    provision::{self, Settings},
    serial,
    update::{Order, Ticket},
};
use agent_tests::{
    Result,
    cli::output,
    cluster::{Cluster, KEY, SETTLE_TIMEOUT, Status},
    firmware,
    hardware::ota::{NUMBER, Site, wait_for_answer},
    http::{list, text},
    pico::{self, Pico},
    subject::Program,
    wait,
};
use serde_json::json;

/// The name of the board [`NUMBER`].
const NAME: &str = "pico-5";

fn name(number: u8) -> String {
    format!("pico-{number}")
}

fn start_site() -> Result<Site> {
    Site::start(Cluster::plain().program(Program::Consul).encrypted(), NAME, &["temperature"])
}

/// Starts a board with settings for this cluster.
fn start_board(site: &Site, number: u8, update_keys: &[[u8; 32]]) -> Result<Pico> {
    let image = pico::image(&site.cluster.board_settings(&name(number)), update_keys)?;
    Pico::start_with_image(firmware::built(pico::NAME, &[]), number, site.cluster.router().plug(number)?, &image)
}

/// The board is alive, and its service is in the catalog with its address.
fn is_well(site: &Site, number: u8) -> Result<()> {
    let name = name(number);
    site.cluster.node(&name).wait_for_status(Status::Alive)?;
    site.cluster.node(&name).wait_until_healthy(&["temperature"], &[])?;
    let address = site.cluster.router().address_of(number).to_string();
    wait::until("the board's service", SETTLE_TIMEOUT, || {
        let row = site.cluster.server().shows_service(&name, "thermo")?;
        wait::check(text(&row, "Address") == address, || format!("{row} is not at {address}"))
    })
}

#[test]
fn boards_are_members_of_an_encrypted_cluster() -> Result<()> {
    const NUMBERS: [u8; 3] = [NUMBER, 6, 7];
    let _turn = pico::take_turn()?;
    let site = start_site()?;
    let mut boards = NUMBERS.map(|number| start_board(&site, number, &[]).unwrap());
    NUMBERS.into_iter().try_for_each(|number| is_well(&site, number))?;

    // The DNS of the server and that of a board know the services of all boards.
    let router = site.cluster.router();
    for server in [site.cluster.server().dns(), router.dns_of(NUMBER)] {
        wait_for_answer(server, &NUMBERS.map(|number| router.address_of(number)), SETTLE_TIMEOUT)?;
    }

    // The check follows the thermometer in the chip.
    for (celsius, status) in [(90, "warning"), (35, "passing"), (105, "critical"), (-10, "passing")] {
        boards[0].set_celsius(celsius)?;
        site.node().wait_for_check("temperature", status)?;
    }

    // One loses its power and one its cable. Both return.
    boards[0].power_off()?;
    boards[1].set_link(false)?;
    for name in &NUMBERS.map(name)[..2] {
        site.cluster.node(name).wait_for_status(Status::Failed)?;
        site.cluster.node(name).wait_for_check("serfHealth", "critical")?;
    }
    boards[0].power_on()?;
    boards[1].set_link(true)?;
    NUMBERS.into_iter().try_for_each(|number| is_well(&site, number))?;

    let span = agent_tests::watch_time(Duration::from_secs(15), Duration::from_secs(180));
    wait::holds("the boards' good standing", span, || {
        NUMBERS.into_iter().try_for_each(|number| site.cluster.sees(&name(number), Status::Alive))
    })
}

/// A blank board refuses damaged settings, and accepts valid ones from `lictor device provision`. They survive a power
/// cut.
#[test]
fn a_blank_board_is_given_settings_by_its_port() -> Result<()> {
    let _turn = pico::take_turn()?;
    let site = start_site()?;
    let mut board = site.start_pico(firmware::built(pico::NAME, &[]), &[])?;
    board.log.wait_for("waiting for settings on the serial port", SETTLE_TIMEOUT);

    let mut port = UnixStream::connect(board.serial_path())?;
    port.set_read_timeout(Some(SETTLE_TIMEOUT))?;
    let mut lines = BufReader::new(port.try_clone()?).lines().map_while(|line| line.ok());
    let hello = format!("lictor {} {} {} ", serial::PROTOCOL, pico::NAME, env!("CARGO_PKG_VERSION"));
    let mac = board.mac().iter().fold(String::new(), |mac, byte| format!("{mac}{byte:02x}"));
    // The first line may have begun before the connection.
    let line = lines.find(|line| line.starts_with("lictor ")).ok_or("the board does not introduce itself")?;
    assert!(line.starts_with(&format!("{hello}{mac} ")), "{line}");
    let mut image = pico::image(&Settings { node_name: "north", ..Settings::default() }, &[])?;
    *image.last_mut().unwrap() ^= 1;
    let mut damaged = serial::COMMAND.to_owned();
    image.iter().try_for_each(|byte| write!(damaged, "{byte:02x}"))?;
    writeln!(port, "{damaged}")?;
    let answer = lines.find(|line| !line.starts_with("lictor ")).ok_or("the board does not answer")?;
    assert_eq!(answer, format!("{}{}", serial::REFUSED, provision::Error::Checksum.as_str()));
    // The port takes one client at a time.
    drop((port, lines));

    let input = site.cluster.path("input");
    fs::write(&input, json!({ "name": NAME, "seeds": [site.cluster.server().gossip()] }).to_string())?;
    fs::write(site.cluster.path("key"), KEY)?;
    let port = format!("-port={}", board.serial_path().display());
    let mut provision = site.lictor()?.command(&["device", "provision", &port, "-encrypt-file=key", "-"]);
    output(provision.stdin(File::open(input)?))?;

    is_well(&site, NUMBER)?;
    board.power_off_until_failed(site.node())?;
    is_well(&site, NUMBER)
}

/// The cluster gets another gossip key while the board runs, and the board restarts after that.
#[test]
fn a_board_knows_new_gossip_keys_after_a_restart() -> Result<()> {
    const NEW_KEY: &str = "tPzEJDcXcBFPNkIfmdfTz6uSqUEuAS+aCa4OJ1SYVdk=";
    let _turn = pico::take_turn()?;
    let site = start_site()?;
    let mut board = start_board(&site, NUMBER, &[])?;
    is_well(&site, NUMBER)?;
    for change in [format!("-install={NEW_KEY}"), format!("-use={NEW_KEY}"), format!("-remove={KEY}")] {
        site.cluster.run(&["keyring", &change])?;
    }
    // The key must be in flash before the power fails.
    board.skip(Duration::from_secs(60))?;
    is_well(&site, NUMBER)?;
    board.power_off_until_failed(site.node())?;
    is_well(&site, NUMBER)
}

/// A release in the key-value store, as `lictor device sign` has made it.
struct Release {
    number: u32,
    bytes: Vec<u8>,
}

impl Release {
    /// Signs the firmware as it was built, and stores its pieces as `lictor device update` does.
    fn store(site: &Site, number: u32) -> Result<Self> {
        let bytes = fs::read(site.owner.sign_default(pico::NAME, number)?)?;
        let mut rest = &bytes[Ticket::LEN..];
        for (slot, name) in ["a", "b"].into_iter().enumerate() {
            let (image, behind) = rest.split_at(Ticket::read(&bytes).unwrap().image(slot).len as usize);
            for (piece, bytes) in image.chunks(4096).enumerate() {
                let path = format!("/v1/kv/lictor/firmware/{}/{number}/{name}/{piece:04}", pico::NAME);
                site.cluster.server().http.put_bytes(&path, bytes)?;
            }
            rest = behind;
        }
        Ok(Release { number, bytes })
    }

    fn order(&self, site: &Site, keep: bool) -> Result<()> {
        let order = Order { keep, attempt: self.number + 1000, ticket: Ticket::read(&self.bytes).unwrap() };
        site.cluster.server().http.put_bytes(&format!("/v1/kv/lictor/updates/{NAME}"), &order.encode()).map(drop)
    }
}

/// A board tries a release, and keeps it only if the cluster says so.
#[test]
fn a_board_keeps_a_release_if_the_cluster_confirms_it() -> Result<()> {
    // Loading takes the emulator a while.
    const UPDATE_TIMEOUT: Duration = Duration::from_secs(300);
    let _turn = pico::take_turn()?;
    let site = start_site()?;
    let mut board = start_board(&site, NUMBER, &site.owner.keys)?;
    let node = site.node().within(UPDATE_TIMEOUT);
    let tells = |release: &str, update: &str| node.wait_for_meta(&[("release", release), ("update", update)]);
    tells("0", "")?;

    let good = Release::store(&site, 17)?;
    good.order(&site, false)?;
    tells("17", "17 trial")?;
    good.order(&site, true)?;
    tells("17", "")?;
    board.power_off_until_failed(site.node())?;
    is_well(&site, NUMBER)?;
    tells("17", "")?;

    // Nobody confirms the next one.
    Release::store(&site, 18)?.order(&site, false)?;
    tells("18", "18 trial")?;
    board.skip(Duration::from_secs(11 * 60))?;
    tells("17", "18 returned")?;

    // The command does all that, and then deletes what nobody needs.
    is_well(&site, NUMBER)?;
    site.roll_out(&site.owner.sign_default(pico::NAME, 19)?)?;
    tells("19", "")?;
    let keys = site.cluster.get("/v1/kv/lictor/?keys")?;
    wait::check(list(&keys).iter().all(|key| !key.to_string().contains("/17/")), || keys.to_string())
}

/// The Ethernet chip loses its registers, and its link stays.
#[test]
fn a_network_chip_that_hangs_starts_again() -> Result<()> {
    let _turn = pico::take_turn()?;
    let site = start_site()?;
    let mut board = start_board(&site, NUMBER, &[])?;
    is_well(&site, NUMBER)?;
    board.hang_card()?;
    site.node().wait_for_status(Status::Failed)?;
    board.skip(Duration::from_secs(11 * 60))?;
    // The emulator has to run all of that time, which a busy machine does little faster than a board.
    board.log.wait_for("starting the network chip again", Duration::from_secs(11 * 60));
    is_well(&site, NUMBER)?;
    wait::check(board.log.count("the agent runs") == 1, || "the whole board has started again".to_owned())
}

/// The driver must not leave frames in the Ethernet chip. Each of them would delay all later ones, until the chip is
/// full.
#[test]
fn the_last_of_many_frames_is_answered_as_fast_as_the_first() {
    const COUNT: u32 = 36_000;
    let _turn = pico::take_turn().unwrap();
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
