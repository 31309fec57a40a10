//! An emulated Pico, as a remote board, gets a new token from afar. The rotation is interrupted on both sides.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
    time::Duration,
};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cluster::Cluster,
    ether::Switch,
    gateway::Gateway,
    http::text,
    pico::{self, Pico},
    releases::Owner,
    wait,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};

const NAME: &str = "pump";
/// For everything that a board does at a tenth of its speed, while the machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(600);

struct Site {
    cluster: Cluster,
    owner: Owner,
}

impl Site {
    fn provision(&self, flags: &[&str]) -> Result<Vec<u8>> {
        let key = format!("-update-key={}", BASE64_STANDARD.encode(self.owner.keys[0]));
        self.cluster.provision(NAME, &[&["-remote", "-heartbeat=10s", &key], flags].concat())
    }

    fn configure(&self, watch: &str) -> Result<Command> {
        let (key, image) = (format!("-key={}", self.owner.key().display()), format!("{NAME}.img"));
        Ok(self.cluster.command(&["device", "configure", "-cluster=cluster", &key, watch, &image]))
    }

    /// Runs the command until it prints `words`, and then kills it.
    fn configure_until(&self, watch: &str, words: &str, then: impl FnOnce() -> Result<()>) -> Result<()> {
        let mut child = self.configure(watch)?.stdout(Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(child.stdout.take().ok_or("no output")?).lines().map_while(|line| line.ok());
        let has_said = lines.by_ref().inspect(|line| println!("{line}")).any(|line| line.contains(words));
        let done = wait::check(has_said, || format!("the command has ended before {words:?}")).and_then(|()| then());
        child.kill()?;
        child.wait()?;
        done
    }

    /// Waits for a value of the board's metadata.
    fn says(&self, key: &str, is_it: impl Fn(&str) -> bool) -> Result<()> {
        wait::until(key, TIMEOUT, || {
            let node = self.cluster.get(&format!("/v1/catalog/node/{NAME}"))?;
            wait::check(is_it(text(&node["Node"]["Meta"], key)), || node["Node"].to_string())?;
            self.cluster.shows_check(NAME, "temperature", "passing")
        })
    }

    fn valid(&self, images: [&[u8]; 2]) -> [bool; 2] {
        images.map(|image| {
            let token = Settings::decode(image).unwrap().token;
            self.cluster.servers[0].http.with_token(token).request("GET", "/v1/acl/token/self", "").is_ok()
        })
    }
}

#[test]
fn both_tokens_hold_until_the_board_has_confirmed_the_new_one() -> Result<()> {
    pico::install()?;
    let site = Site { cluster: Cluster::secure().start()?, owner: Owner::new()? };
    let switch = Switch::new(3);
    let _gateway = Gateway::new(&switch, &site.cluster.network)?;
    let old = site.provision(&[])?;
    let firmware = agent_tests::firmware::built(pico::NAME, &[]);
    let mut board = Pico::start_with_image(firmware, 5, switch.plug()?.1, &old)?;
    site.says("release", |release| release == "0")?;
    let new = site.provision(&["-rotate"])?;

    // The power fails during the trial, and the command dies.
    site.configure_until("-watch=5m", "trying", || {
        site.says("update", |update| update == "settings trial")?;
        board.power_off()
    })?;
    board.power_on()?;
    site.says("update", |update| update != "settings trial")?;
    assert_eq!(site.valid([&old, &new]), [true, true]);

    // The command dies after its confirmation, before it knows that the board has obeyed.
    assert_eq!(site.provision(&["-rotate"])?, new);
    site.configure_until("-watch=5s", "keeps it", || Ok(()))?;
    site.says("update", |update| update != "settings trial")?;
    assert_eq!(site.valid([&old, &new]), [true, true]);

    let output = site.configure("-watch=5s")?.output()?;
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(said.contains("trying its other token"), "{said}");
    assert_eq!(site.valid([&old, &new]), [false, true]);
    board.power_off()?;
    board.power_on()?;
    site.says("reset", |reset| reset == "power-on")?;

    let other_key = site.owner.key().with_file_name("other.key");
    std::fs::write(&other_key, "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n")?;
    let refusal = site.cluster.run(&["device", "rotate", NAME, &format!("-key={}", other_key.display())]).unwrap_err();
    assert!(refusal.to_string().contains("is not a private key of"), "{refusal}");

    // One command does the same, and another changes a single setting.
    let key = format!("-key={}", site.owner.key().display());
    site.cluster.run(&["device", "rotate", NAME, &key, "-watch=5s"])?;
    assert_eq!(site.valid([&old, &new]), [false, false]);
    site.cluster.run(&["device", "set", NAME, "-node-meta=room:attic", &key, "-watch=5s"])?;
    site.says("room", |room| room == "attic")?;
    Ok(())
}
