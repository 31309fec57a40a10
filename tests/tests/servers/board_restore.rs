//! After a restore, boards come back from their images, and those that were locked out on purpose do not.

use std::{fs, net::SocketAddr, time::Duration};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    channel::{self, Channel, HEARTBEAT},
    cluster::SETTLE_TIMEOUT,
    http::{Client, list, text},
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

    fn delete_token(&self, token: &str) -> Result<()> {
        let own = self.0.servers[0].request("GET", "/v1/acl/token/self", token, "")?;
        self.0.request("DELETE", &format!("/v1/acl/token/{}", text(&own, "AccessorID")), "").map(drop)
    }

    fn policy(&self, name: &str) -> Result<String> {
        self.0.manage(&["acl", "policy", "read", &format!("-name=lictor-board-{name}")])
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

#[test]
fn a_restore_admits_every_token_that_a_board_may_have() -> Result<()> {
    let fleet = Fleet::start()?;
    let key = format!("-update-key={}", fleet.0.run(&["keygen"])?.trim());
    let early = fleet.provision("early", &key)?;
    fleet.snapshot("save")?;
    let late = fleet.provision("late", &format!("{key} -site=acme"))?;
    let new_early = fleet.provision("early", &format!("{key} -rotate"))?;
    let new_late = fleet.provision("late", &format!("{key} -rotate"))?;
    let gate = fleet.provision("gate", "-service=door")?;
    says(fleet.device("provision", "-remote -out=boards/gate.img oven"), "Kept the previous image");
    fleet.snapshot("restore")?;

    refuses(fleet.provision("late", "-keep-token"), "`device restore` brings the board back");
    refuses(fleet.device("restore", "cluster/server-1"), "There is no image");
    says(fleet.device("restore", "boards"), "may register the service thermo");
    for (name, token) in
        [("early", &early), ("early", &new_early), ("late", &late), ("late", &new_late), ("gate", &gate)]
    {
        fleet.beat(name, token)?;
    }
    assert_eq!(fleet.roles(&late)?, ["lictor-board", "lictor-site-acme"]);
    assert_eq!(fleet.provision("late", &format!("{key} -rotate"))?, new_late);

    let again = format!("-service=door {}", fleet.copies()?.remove(0));
    says(fleet.device("restore", &again), "restored: 1, already known: 0");
    says(fleet.policy("gate"), "service \"door\"");
    says(fleet.device("restore", &again), "restored: 0, already known: 1");
    Ok(())
}

#[test]
fn a_token_that_no_restore_has_lost_stays_deleted() -> Result<()> {
    let fleet = Fleet::start()?;
    let pump = fleet.provision("pump", "")?;
    fleet.delete_token(&pump)?;
    for why in ["reports no restore", "its policy is still there"] {
        refuses(fleet.provision("pump", "-keep-token"), why);
        refuses(fleet.device("restore", "boards"), why);
        assert!(fleet.roles(&pump).is_err());
        fleet.snapshot("save")?;
        fleet.snapshot("restore")?;
    }
    fleet.device("restore", "-force boards/pump.img")?;
    fleet.beat("pump", &pump)
}

#[test]
fn a_label_never_becomes_a_site() -> Result<()> {
    let fleet = Fleet::start()?;
    let early = fleet.provision("early", "-node-meta=site:hall")?;
    fleet.provision("freed", "-site=acme")?;
    fleet.snapshot("save")?;
    let late = fleet.provision("late", "-node-meta=site:hall")?;
    assert!(fleet.0.get("/v1/catalog/node/late")?["Node"]["Meta"]["site"].is_null());
    fleet.provision("freed", "-keep-token -no-site")?;
    fleet.snapshot("restore")?;

    says(fleet.device("restore", "-service=door boards"), "freed stays bound to the site acme");
    assert!(!fleet.policy("early")?.contains("door"));
    says(fleet.device("provision", "-remote -out=boards/early.img early"), "early has no site, so it sees all sites");
    for token in [&early, &late] {
        assert_eq!(fleet.roles(token)?, ["lictor-board"]);
    }
    says(fleet.device("provision", "-remote -node-meta=Site:acme -out=oven.img oven"), "binds no token to a site");
    refuses(fleet.device("provision", "-remote -node-meta=site:@acme -out=lamp.img lamp"), "may not begin with @");
    Ok(())
}

#[test]
fn only_a_client_that_repeats_a_request_waits_for_the_next_connection() -> Result<()> {
    let fleet = Fleet::start()?;
    let token = fleet.provision("pump", "")?;
    let id = "00000000-0000-4000-8000-000000000001";
    let mut board = fleet.connect(&token)?;
    board.call(HEARTBEAT, &channel::heartbeat("pump", id, [192, 168, 1, 10].into(), 30))??;
    let meta = serde_json::json!({"board": "pico-w", "lictor-start": "1 power"});
    let node =
        serde_json::json!({"Node": "pump", "ID": id, "Address": "192.168.1.10", "NodeMeta": meta, "Token": token});
    board.call("Catalog.Register", &node)??;
    let management = fs::read_to_string(fleet.0.path("cluster/management-token"))?;
    let http = &Client::with_limit(fleet.0.servers[0].http.address(), Duration::from_secs(60));
    std::thread::scope(|scope| {
        for (query, status) in [("", 504), ("?waited=0", 202), ("?waited=60", 504), ("?waited=long", 400)] {
            let token = management.trim();
            scope.spawn(move || {
                let answer = http.send("PUT", &format!("/v1/operator/board/restart/pump{query}"), token, "").unwrap();
                assert_eq!(answer.status(), status, "{query}");
            });
        }
    });
    Ok(())
}
