//! After a restore, boards come back from their images, and those that were locked out on purpose do not.

use std::{fs, net::SocketAddr};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    channel::{self, Channel, HEARTBEAT},
    cluster::SETTLE_TIMEOUT,
    http::{list, text},
    secure_cluster::SecureCluster,
    wait,
};

struct Fleet(SecureCluster);

impl Fleet {
    fn start() -> Result<Self> {
        let fleet = Fleet(SecureCluster::start(1)?);
        fs::create_dir(fleet.0.path("boards"))?;
        Ok(fleet)
    }

    /// Runs a command of `device`. `words` have no spaces.
    fn device(&self, command: &str, words: &str) -> Result<String> {
        self.0.run(
            &["device", command, "-cluster=cluster"].into_iter().chain(words.split_whitespace()).collect::<Vec<_>>(),
        )
    }

    /// Returns the token of a remote board whose image is in `boards`.
    fn provision(&self, name: &str, flags: &str) -> Result<String> {
        self.device("provision", &format!("-remote -out=boards/{name}.img {flags} {name}"))?;
        self.token_in(&format!("boards/{name}.img"))
    }

    fn token_in(&self, path: &str) -> Result<String> {
        Ok(Settings::decode(&fs::read(self.0.path(path))?)?.token.to_owned())
    }

    fn snapshot(&self, verb: &str) -> Result<()> {
        self.0.manage(&["snapshot", verb, "old.snap"]).map(drop)
    }

    fn connect(&self, token: &str) -> Result<Channel> {
        Channel::open(SocketAddr::new(self.0.network.address(1), self.0.network.ports.server), token)
    }

    fn beat(&self, name: &str, token: &str) -> Result<()> {
        let id = format!("00000000-0000-4000-8000-{:012x}", name.bytes().map(u64::from).sum::<u64>());
        self.connect(token)?.call(HEARTBEAT, &channel::heartbeat(name, &id, [192, 168, 1, 10].into(), 30))??;
        Ok(())
    }

    fn roles(&self, token: &str) -> Result<Vec<String>> {
        let own = self.0.servers[0].request("GET", "/v1/acl/token/self", token, "")?;
        Ok(list(&own["Roles"]).iter().map(|role| text(role, "Name").to_owned()).collect())
    }

    fn copies(&self) -> Result<Vec<String>> {
        let names = fs::read_dir(self.0.path("boards"))?.flatten().map(|it| it.file_name().display().to_string());
        Ok(names.filter(|name| name.ends_with(".old")).map(|name| format!("boards/{name}")).collect())
    }
}

#[track_caller]
fn says(output: Result<String>, wanted: &str) {
    let output = output.unwrap();
    assert!(output.contains(wanted), "{wanted:?} is not in {output:?}");
}

#[track_caller]
fn refuses(output: Result<String>, why: &str) {
    says(Ok(output.unwrap_err().to_string()), why);
}

#[test]
fn one_command_brings_back_all_boards_that_are_wanted() -> Result<()> {
    let fleet = Fleet::start()?;
    let sold = fleet.provision("sold", "")?;
    // The web UI knows no cluster directory, so only the snapshot remembers this.
    fleet.0.request("PUT", "/v1/operator/board/remove/sold", "")?;
    let stolen = fleet.provision("stolen", "")?;
    let broken = fleet.provision("spare", "-site=acme")?;
    let moved = fleet.provision("moved", "-site=acme")?;
    fleet.snapshot("save")?;

    let pump = fleet.provision("pump", "-site=acme")?;
    let full = fleet.provision("full", "-site=acme -node-meta=a:1 -node-meta=b:2 -node-meta=c:3 -node-meta=d:4")?;
    fs::create_dir_all(fleet.0.path("cluster/boards.d/oven"))?;
    fleet.device("provision", "-remote -out=cluster/boards.d/oven/settings.img oven")?;
    let oven = fleet.token_in("cluster/boards.d/oven/settings.img")?;
    let spare = fleet.provision("spare", "-replace")?;
    let brief = fleet.provision("brief", "")?;
    fleet.provision("moved", "-keep-token -site=other")?;
    fleet.device("remove", "brief")?;
    fleet.device("remove", "stolen")?;
    fs::write(fleet.0.path("boards/damaged.img"), "text")?;
    fleet.snapshot("restore")?;

    wait::until("the count of refused boards", SETTLE_TIMEOUT, || {
        for token in [&pump, &oven, &spare, &sold] {
            assert!(fleet.connect(token).is_err());
        }
        let status = fleet.0.manage(&["status"])?;
        wait::check(status.contains("3 boards are refused"), || status.clone())
    })?;
    let history = fleet.0.manage(&["history"])?;
    assert!(!history.contains("refused"), "{history}");
    refuses(fleet.device("restore", "-dry-run boards"), "damaged.img");
    assert!(fleet.connect(&pump).is_err());

    let errors = fleet.device("restore", "boards cluster/boards.d").unwrap_err().to_string();
    for wanted in ["damaged.img", "token of stolen is valid again", "site of full", "moved is bound to acme"] {
        assert!(errors.contains(wanted), "{errors}");
    }
    for (name, token) in [("pump", &pump), ("oven", &oven), ("spare", &spare)] {
        fleet.beat(name, token)?;
    }
    for token in [&sold, &brief, &broken, &full] {
        assert!(fleet.roles(token).is_err());
    }
    fs::remove_file(fleet.0.path("boards/damaged.img"))?;
    fleet.device("remove", "stolen")?;
    assert!(fleet.roles(&stolen).is_err());
    fleet.device("restore", "-force boards/moved.img")?;
    says(fleet.device("restore", "-site=acme boards"), "restored: 1, already known: 3. Images skipped: 3");
    for token in [&pump, &spare, &full] {
        assert_eq!(fleet.roles(token)?, ["lictor-board", "lictor-site-acme"]);
    }
    assert_eq!(fleet.roles(&moved)?, ["lictor-board", "lictor-site-other"]);
    wait::until("the end of the warning", SETTLE_TIMEOUT, || {
        let status = fleet.0.manage(&["status"])?;
        wait::check(!status.contains("refused"), || status.clone())
    })?;

    refuses(fleet.device("restore", "-force boards"), "not for directories");
    fleet.device("restore", "-force boards/brief.img")?;
    fleet.beat("brief", &brief)?;
    says(fleet.device("restore", "boards"), "restored: 0, already known: 5. Images skipped: 2");
    Ok(())
}

#[test]
fn provisioning_neither_overwrites_the_only_token_nor_locks_out_a_live_board() -> Result<()> {
    let fleet = Fleet::start()?;
    fleet.snapshot("save")?;
    let pump = fleet.provision("pump", "-site=acme")?;
    let gate = fleet.provision("gate", "")?;
    fleet.snapshot("restore")?;
    refuses(fleet.provision("pump", ""), "the only copy");
    assert_eq!(fleet.provision("pump", "-keep-token")?, pump);
    assert_eq!(fleet.roles(&pump)?, ["lictor-board", "lictor-site-acme"]);
    assert_eq!(fleet.copies()?, [""; 0]);
    says(fleet.device("provision", "-remote -out=boards/gate.img door"), "Kept the previous image");
    let copy = fleet.copies()?.remove(0);
    fleet.device("restore", &copy)?;
    fleet.beat("gate", &gate)?;

    fleet.beat("pump", &pump)?;
    refuses(fleet.provision("pump", "-replace"), "still sends heartbeats");
    refuses(fleet.0.manage(&["force-leave", "pump"]), "`lictor device remove` removes it");
    let rotate = format!("-rotate -update-key={}", fleet.0.run(&["keygen"])?.trim());
    refuses(fleet.provision("pump", "-rotate"), "-update-key");
    let second = fleet.provision("pump", &rotate)?;
    assert_ne!(second, pump);
    assert_eq!(fleet.provision("pump", &rotate)?, second);
    fleet.provision("pump", "-keep-token -site=other")?;
    for token in [&pump, &second] {
        fleet.beat("pump", token)?;
        assert_eq!(fleet.roles(token)?, ["lictor-board", "lictor-site-other"]);
    }
    fleet.provision("pump", "-replace -force")?;
    for token in [&pump, &second] {
        assert!(fleet.connect(token).is_err());
    }
    // A removed board's image is worth nothing.
    fleet.device("remove", "pump")?;
    fleet.provision("pump", "").map(drop)
}
