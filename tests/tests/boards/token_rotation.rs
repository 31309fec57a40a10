//! An emulated Pico, as a remote board, gets a new token from afar. The rotation is interrupted on both sides.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
    time::Duration,
};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cli::{has, is_refused, output},
    cluster::Cluster,
    firmware,
    hardware::ota::Site,
    pico, wait,
};

const NAME: &str = "pump";
/// For everything that a board does at a tenth of its speed, while the machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(600);

fn configure(site: &Site, watch: &str) -> Command {
    let key = site.owner.private_key_flag();
    site.cluster.command(&["device", "configure", "-cluster=cluster", &key, watch, &format!("{NAME}.img")])
}

/// Runs the command until it prints `words`, and then kills it.
fn configure_until(site: &Site, watch: &str, words: &str, then: impl FnOnce() -> Result<()>) -> Result<()> {
    let mut child = configure(site, watch).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().ok_or("no output")?).lines().map_while(|line| line.ok());
    let has_said = lines.by_ref().inspect(|line| println!("{line}")).any(|line| line.contains(words));
    let done = wait::check(has_said, || format!("the command has ended before {words:?}")).and_then(|()| then());
    child.kill()?;
    child.wait()?;
    done
}

fn has_ended_its_trial(site: &Site) -> Result<()> {
    wait::until("the end of the trial", TIMEOUT, || {
        wait::check(site.node().meta("update")? != "settings trial", || "it goes on".into())?;
        site.cluster.shows_check(NAME, "temperature", "passing")
    })
}

#[test]
fn both_tokens_hold_until_the_board_has_confirmed_the_new_one() -> Result<()> {
    pico::install()?;
    let site = Site::start(Cluster::secure().timeout(TIMEOUT), NAME, &["temperature"])?;
    let provision = |flags: &[&str]| site.provision(&[&["-remote", "-heartbeat=10s"], flags].concat());
    let is_valid = |image: &[u8]| {
        let token = Settings::decode(image).unwrap().token;
        site.cluster.server().http.with_token(token).get("/v1/acl/token/self").is_ok()
    };
    let old = provision(&[])?;
    let mut board = site.start_pico(firmware::built(pico::NAME, &[]), &old)?;
    site.is_healthy_with(&[("release", "0")])?;
    let new = provision(&["-rotate"])?;

    // The power fails during the trial, and the command dies.
    configure_until(&site, "-watch=5m", "trying", || {
        site.is_healthy_with(&[("update", "settings trial")])?;
        board.power_off()
    })?;
    board.power_on()?;
    has_ended_its_trial(&site)?;
    assert_eq!([is_valid(&old), is_valid(&new)], [true, true]);

    // The command dies after its confirmation, before it knows that the board has obeyed.
    assert_eq!(provision(&["-rotate"])?, new);
    configure_until(&site, "-watch=5s", "keeps it", || Ok(()))?;
    has_ended_its_trial(&site)?;
    assert_eq!([is_valid(&old), is_valid(&new)], [true, true]);

    has(&output(&mut configure(&site, "-watch=5s"))?, "trying its other token")?;
    assert_eq!([is_valid(&old), is_valid(&new)], [false, true]);
    board.power_off()?;
    board.power_on()?;
    site.is_healthy_with(&[("reset", "power-on")])?;

    std::fs::write(site.cluster.path("other.key"), "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n")?;
    is_refused(site.cluster.run(&["device", "rotate", NAME, "-key=other.key"]), "is not a private key of")?;

    // One command does the same, and another changes a single setting.
    let key = site.owner.private_key_flag();
    site.cluster.run(&["device", "rotate", NAME, &key, "-watch=5s"])?;
    assert_eq!([is_valid(&old), is_valid(&new)], [false, false]);
    site.cluster.run(&["device", "set", NAME, "-node-meta=room:attic", &key, "-watch=5s"])?;
    site.is_healthy_with(&[("room", "attic")])
}
