//! After a restore, boards come back from their records or images, and those that were locked out on purpose do not.

use std::{fs, io::Write, net::SocketAddr, process::Command, time::Duration};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    channel::{self, Channel, HEARTBEAT},
    cluster::Cluster,
    cluster::SETTLE_TIMEOUT,
    http::{Client, list, text},
    wait,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

pub struct Fleet(pub Cluster);

impl Fleet {
    fn start() -> Result<Self> {
        let fleet = Fleet(Cluster::secure().start()?);
        fs::create_dir(fleet.0.path("boards"))?;
        Ok(fleet)
    }

    /// Runs a command of `device`. `words` have no spaces.
    pub fn device(&self, command: &str, words: &str) -> Result<String> {
        self.0.run(
            &["device", command, "-cluster=cluster"].into_iter().chain(words.split_whitespace()).collect::<Vec<_>>(),
        )
    }

    /// Returns the token of a remote board whose image is in `boards`.
    pub fn provision(&self, name: &str, flags: &str) -> Result<String> {
        self.device("provision", &format!("-remote -out=boards/{name}.img {flags} {name}"))?;
        self.token_in(&format!("boards/{name}.img"))
    }

    pub fn token_in(&self, path: &str) -> Result<String> {
        Ok(Settings::decode(&fs::read(self.0.path(path))?)?.token.to_owned())
    }

    pub fn snapshot(&self, verb: &str) -> Result<()> {
        self.0.manage(&["snapshot", verb, "old.snap"]).map(drop)
    }

    fn connect(&self, token: &str) -> Result<Channel> {
        Channel::open(SocketAddr::new(self.0.network.address(1), self.0.network.ports.server), token)
    }

    pub fn beat(&self, name: &str, token: &str) -> Result<()> {
        let id = format!("00000000-0000-4000-8000-{:012x}", name.bytes().map(u64::from).sum::<u64>());
        self.connect(token)?.call(HEARTBEAT, &channel::heartbeat(name, &id, [192, 168, 1, 10].into(), 30))??;
        Ok(())
    }

    fn token(&self, secret: &str) -> Result<Value> {
        self.0.servers[0].http.with_token(secret).request("GET", "/v1/acl/token/self", "")
    }

    pub fn roles(&self, token: &str) -> Result<Vec<String>> {
        let own = self.token(token)?;
        Ok(list(&own["Roles"]).iter().map(|role| text(role, "Name").to_owned()).collect())
    }

    fn delete_token(&self, token: &str) -> Result<()> {
        let own = self.token(token)?;
        self.0.request("DELETE", &format!("/v1/acl/token/{}", text(&own, "AccessorID")), "").map(drop)
    }

    /// Exchanges the token's policy for `rights`, which go into its `field`.
    fn exchange_policy(&self, token: &str, field: &str, rights: Value) -> Result<()> {
        let mut own = self.token(token)?;
        own["Policies"] = json!([]);
        own[field] = rights;
        self.0.request("PUT", &format!("/v1/acl/token/{}", text(&own, "AccessorID")), &own.to_string()).map(drop)
    }

    pub fn policy(&self, name: &str) -> Result<String> {
        self.0.manage(&["acl", "policy", "read", &format!("-name=lictor-board-{name}")])
    }

    /// Leaves only the images, as a version before 0.4 does.
    fn forget_records(&self) -> Result<()> {
        fs::remove_dir_all(self.0.path("cluster/boards.d"))?;
        self.0.request("DELETE", "/v1/kv/lictor/boards/?recurse", "").map(drop)
    }

    fn copies(&self) -> Result<Vec<String>> {
        let names = fs::read_dir(self.0.path("boards"))?.flatten().map(|it| it.file_name().display().to_string());
        Ok(names.filter(|name| name.ends_with(".old")).map(|name| format!("boards/{name}")).collect())
    }
}

#[track_caller]
pub fn says(output: Result<String>, wanted: &str) {
    let output = output.unwrap();
    assert!(output.contains(wanted), "{wanted:?} is not in {output:?}");
}

#[track_caller]
pub fn refuses(output: Result<String>, why: &str) {
    says(Ok(output.unwrap_err().to_string()), why);
}

#[test]
fn one_command_brings_back_all_boards_that_are_wanted() -> Result<()> {
    let fleet = Fleet::start()?;
    let sold = fleet.provision("sold", "")?;
    let stolen = fleet.provision("stolen", "")?;
    let broken = fleet.provision("spare", "-site=acme")?;
    let moved = fleet.provision("moved", "-site=acme")?;
    fleet.snapshot("save")?;

    let pump = fleet.provision("pump", "-site=acme")?;
    let full = fleet.provision("full", "-site=acme -node-meta=a:1 -node-meta=b:2 -node-meta=c:3 -node-meta=d:4")?;
    fleet.0.request("PUT", "/v1/operator/board/remove/sold", "")?;
    let spare = fleet.provision("spare", "-replace")?;
    let brief = fleet.provision("brief", "")?;
    fleet.provision("moved", "-keep-token -site=other")?;
    fleet.device("remove", "brief")?;
    fleet.device("remove", "stolen")?;
    fs::write(fleet.0.path("boards/damaged.img"), "text")?;
    fleet.snapshot("restore")?;

    wait::until("the count of refused boards", SETTLE_TIMEOUT, || {
        for token in [&pump, &full, &spare, &sold] {
            assert!(fleet.connect(token).is_err());
        }
        let status = fleet.0.manage(&["status"])?;
        wait::check(status.contains("3 boards are refused"), || status.clone())
    })?;
    let history = fleet.0.manage(&["history"])?;
    assert!(!history.contains("refused"), "{history}");
    refuses(fleet.device("restore", "-dry-run boards"), "damaged.img");
    assert!(fleet.connect(&pump).is_err());

    refuses(fleet.device("restore", ""), "lictor device restore full pump spare");
    assert!(fleet.connect(&pump).is_err());
    says(fleet.device("restore", "pump"), "Restored pump, at the site acme");
    refuses(fleet.device("restore", "boards"), "damaged.img");
    for (name, token) in [("pump", &pump), ("full", &full), ("spare", &spare)] {
        fleet.beat(name, token)?;
    }
    for token in [&sold, &brief, &broken, &stolen] {
        assert!(fleet.roles(token).is_err());
    }
    fs::remove_file(fleet.0.path("boards/damaged.img"))?;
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
    refuses(fleet.device("restore", "sold"), "sold was removed");
    fleet.device("restore", "sold -force")?;
    fleet.beat("sold", &sold)
}

#[test]
fn provisioning_neither_overwrites_the_only_token_nor_locks_out_a_live_board() -> Result<()> {
    let fleet = Fleet::start()?;
    fleet.snapshot("save")?;
    let pump = fleet.provision("pump", "-site=acme")?;
    let gate = fleet.provision("gate", "")?;
    fleet.snapshot("restore")?;
    fleet.forget_records()?;
    refuses(fleet.provision("pump", ""), "has lost the token of pump");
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
    fleet.device("provision", "-remote -out=boards/gate.img oven")?;
    assert_eq!(fleet.copies()?, [""; 0]);
    fleet.snapshot("restore")?;

    refuses(fleet.device("set", "late -no-site"), "run `device restore late`");
    refuses(fleet.device("restore", "cluster/server-1"), "There is no image");
    says(fleet.device("restore", "early late gate"), "restored: 3");
    for (name, token) in
        [("early", &early), ("early", &new_early), ("late", &late), ("late", &new_late), ("gate", &gate)]
    {
        fleet.beat(name, token)?;
    }
    assert_eq!(fleet.roles(&late)?, ["lictor-board", "lictor-site-acme"]);
    assert_eq!(fleet.provision("late", &format!("{key} -rotate"))?, new_late);
    fleet.device("set", "late -site=bolt")?;
    fleet.device("remove", "late")?;
    refuses(fleet.device("restore", "late -force"), "does not know which token");
    refuses(fleet.device("restore", "boards/late.img -force"), "choose with -site");
    says(fleet.device("restore", "boards/late.img -force -site=bolt"), "at the site bolt");
    assert!(fleet.roles(&late).is_err(), "only the token of the image returns");
    fleet.beat("late", &new_late)?;
    says(fleet.policy("gate"), "service \"door\"");
    Ok(())
}

#[test]
fn a_token_that_no_restore_has_lost_stays_deleted() -> Result<()> {
    let fleet = Fleet::start()?;
    let pump = fleet.provision("pump", "")?;
    fleet.snapshot("save")?;
    fleet.delete_token(&pump)?;
    refuses(fleet.device("restore", "pump"), "was deleted");
    fleet.snapshot("restore")?;
    assert!(fleet.roles(&pump).is_err());

    let fleet = Fleet::start()?;
    let pump = fleet.provision("pump", "")?;
    fleet.delete_token(&pump)?;
    fleet.forget_records()?;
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
fn any_change_saves_the_removals_in_the_web_ui_from_a_loss_of_all_disks() -> Result<()> {
    let fleet = Fleet::start()?;
    let sold = fleet.provision("sold", "")?;
    fleet.snapshot("save")?;
    fleet.0.request("PUT", "/v1/operator/board/remove/sold", "")?;
    fleet.provision("pump", "")?;
    fleet.0.request("DELETE", "/v1/kv/lictor/?recurse", "")?;
    fleet.snapshot("restore")?;
    assert!(fleet.roles(&sold).is_err());
    Ok(())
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

    fleet.forget_records()?;
    says(fleet.device("restore", "-service=door boards"), "restored: 1");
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
fn an_outdated_copy_of_the_directory_undoes_nothing() -> Result<()> {
    let fleet = Fleet::start()?;
    let first = fleet.provision("pump", "-site=acme")?;
    assert!(Command::new("cp").args(["-a", "cluster", "copy"]).current_dir(fleet.0.path("")).status()?.success());
    fleet.device("set", "pump -no-site")?;
    fleet.device("set", "pump -cluster=copy -out=pump.img")?;
    assert_eq!(fleet.roles(&first)?, ["lictor-board"]);

    fleet.device("replace", "pump -wifi=barn -site=bolt -out=pump.img")?;
    let second = fleet.token_in("pump.img")?;
    says(fleet.device("restore", "pump -cluster=copy"), "restored: 0");
    refuses(fleet.device("set", "pump -cluster=copy -out=pump.img"), "not in this cluster directory");
    assert!(fleet.roles(&first).is_err());

    fleet.snapshot("save")?;
    fleet.device("set", "pump -cluster=copy -site=acme")?;
    // The first directory does not learn of that.
    fs::rename(fleet.0.path("cluster/boards.d"), fleet.0.path("away"))?;
    fleet.snapshot("restore")?;
    fs::rename(fleet.0.path("away"), fleet.0.path("cluster/boards.d"))?;
    fleet.device("set", "pump -site=third")?;
    refuses(fleet.device("restore", "-cluster=copy"), "another copy of the cluster directory");
    assert_eq!(fleet.roles(&second)?, ["lictor-board", "lictor-site-third"]);
    fleet.device("restore", "pump -force -cluster=copy")?;
    says(fleet.device("show", "pump"), "acme");

    fleet.device("remove", "pump")?;
    fleet.device("restore", "pump -force -cluster=copy")?;
    fleet.device("restore", "")?;
    fleet.beat("pump", &second)?;

    // The name goes to another customer, who must not get the first one's network.
    fleet.device("remove", "pump")?;
    fleet.device("provision", "pump -cluster=copy -remote -out=pump.img")?;
    fleet.provision("pump", "-replace")?;
    assert!(!fleet.device("show", "boards/pump.img")?.contains("barn"));
    Ok(())
}

#[test]
fn a_record_follows_what_is_changed_by_hand() -> Result<()> {
    let fleet = Fleet::start()?;
    fleet.provision("gate", "")?;
    fleet.provision("pump", "-service=door -service=bell")?;
    let pump = fleet.provision("pump", "-replace")?;
    let update = |flag: &str| fleet.0.manage(&["acl", "policy", "update", "-name=lictor-board-pump", flag]);
    update(r#"-rules=service "bell" { policy = "write" }"#)?;
    fleet.device("restore", "gate")?;
    update(r#"-rules=node "pump" { policy = "write" }"#)?;
    fleet.device("set", "pump -wifi=barn -out=pump.img")?;
    assert!(!fleet.policy("pump")?.contains("service"));

    let own = fleet.0.servers[0].http.with_token(&pump).request("GET", "/v1/acl/token/self", "")?;
    fleet.0.manage(&["acl", "policy", "update", &format!("-id={}", text(&own["Policies"][0], "ID")), "-name=mine"])?;
    fleet.device("restore", "gate")?;
    assert!(!fleet.device("show", "pump")?.contains("removed"));
    fleet.device("remove", "pump")?;
    assert!(fleet.roles(&pump).is_err());
    Ok(())
}

#[test]
fn a_token_with_other_rights_does_not_get_its_policy_back() -> Result<()> {
    let fleet = Fleet::start()?;
    let key = format!("-update-key={}", fleet.0.run(&["keygen"])?.trim());
    fleet.0.manage(&["acl", "policy", "create", "-name=narrow", r#"-rules=node "pump" { policy = "write" }"#])?;
    for (name, field, rights) in [
        ("pump", "Policies", json!([{"Name": "narrow"}])),
        ("gate", "NodeIdentities", json!([{"NodeName": "gate", "Datacenter": "dc1"}])),
    ] {
        let old = fleet.provision(name, &key)?;
        fleet.exchange_policy(&old, field, rights)?;
        let before = fleet.token(&old)?;
        fleet.0.manage(&["acl", "policy", "delete", &format!("-name=lictor-board-{name}")])?;
        says(fleet.device("restore", name), "only the rights that it was given by hand");
        let new = fleet.provision(name, "-rotate")?;
        for token in [fleet.token(&old)?, fleet.token(&new)?] {
            assert_eq!([&token["Policies"], &token[field]], [&before["Policies"], &before[field]], "{name}");
        }
    }
    says(fleet.device("replace", "gate -out=gate.img"), "was given other rights by hand");
    fleet.0.manage(&["acl", "policy", "delete", "-name=narrow"])?;
    says(fleet.device("set", "pump -site=acme"), "gets its policy back");
    Ok(())
}

#[test]
fn an_old_image_finds_a_token_with_other_rights_unless_its_board_was_replaced() -> Result<()> {
    let fleet = Fleet::start()?;
    let pump = fleet.provision("pump", "")?;
    let gate = fleet.provision("gate", "-site=acme")?;
    fleet.0.manage(&["acl", "policy", "create", "-name=narrow", r#"-rules=service "thermo" { policy = "write" }"#])?;
    for token in [&pump, &gate] {
        fleet.exchange_policy(token, "Policies", json!([{"Name": "narrow"}]))?;
    }
    fleet.forget_records()?;
    says(fleet.device("restore", "boards/pump.img"), "already known: 1");
    fleet.device("remove", "pump")?;
    assert!(fleet.token(&pump).is_err());

    let warning = "\"board gate\" still works";
    says(fleet.device("provision", "gate -remote -replace -site=bolt -out=new.img"), warning);
    fleet.forget_records()?;
    refuses(fleet.device("restore", "boards/gate.img"), "the board has another token");
    refuses(fleet.device("restore", "-force boards/gate.img"), "choose with -site");
    assert_eq!(fleet.roles(&fleet.token_in("new.img")?)?, ["lictor-board", "lictor-site-bolt"]);
    assert_eq!(fleet.roles(&gate)?, ["lictor-board", "lictor-site-acme"]);
    says(fleet.device("remove", "gate"), warning);
    refuses(fleet.device("remove", "gate"), warning);
    Ok(())
}

#[test]
fn a_cell_changes_only_its_own_setting() -> Result<()> {
    let fleet = Fleet::start()?;
    let common = json!({
        "network": {"address": "10.0.0.2/24", "gateway": "10.0.0.254"},
        "node_meta": {"owner": "carol"},
        "seeds": ["10.0.0.9:8300"],
    });
    fs::write(fleet.0.path("common.json"), common.to_string())?;
    fs::write(fleet.0.path("boards.csv"), "name,meta.room,address\npump,cellar,10.0.0.7/24\n")?;
    fleet.device("provision", "-remote -each=boards.csv -out=boards common.json")?;
    fs::write(fleet.0.path("boards.csv"), "name,meta.room,address\npump,attic,10.0.0.8/24\n")?;
    for kept in ["keeps its own seeds", "keeps network.gateway"] {
        says(fleet.device("provision", "-remote -keep-token -each=boards.csv -out=boards"), kept);
    }
    for value in ["attic", "10.0.0.8/24", "10.0.0.254", "carol"] {
        says(fleet.device("show", "boards/pump.img"), value);
    }
    Ok(())
}

#[test]
fn only_the_former_commands_drop_metadata_that_has_no_room() -> Result<()> {
    let fleet = Fleet::start()?;
    fleet.provision("pump", "-node-meta=room:cellar -node-meta=owner:carol -node-meta=site:lab")?;
    let others = "-node-meta=room:attic -node-meta=rack:7 -node-meta=row:2 -out=boards/pump.img pump";
    refuses(fleet.device("set", others), "room for 4 keys");
    let printed = fleet.device("provision", &format!("-remote -keep-token {others}"))?;
    assert!(printed.contains("loses node_meta.owner") && printed.contains("loses node_meta.site"), "{printed}");
    let shown = fleet.device("show", "boards/pump.img")?;
    assert!(shown.contains("attic") && shown.contains("rack") && !shown.contains("carol"), "{shown}");
    Ok(())
}

#[test]
fn a_sleeping_device_keeps_all_but_its_key_in_a_rotation() -> Result<()> {
    let fleet = Fleet::start()?;
    let record = || fleet.0.get("/v1/kv/lictor/devices/door?raw");
    let printed = fleet.0.manage(&["device", "add", "-service=door:80", "-settings=led", "-site=acme", "door"])?;
    fs::write(fleet.0.path("door.key"), printed)?;
    let mut wanted = record()?;
    refuses(fleet.device("rotate", "door"), "door is a sleeping device");
    refuses(fleet.device("rotate", "door -out=door.key -settings=door.json"), "-settings needs a board");
    refuses(fleet.device("rotate", "door -out=-"), "-out=FILE");
    refuses(fleet.device("rotate", "door -out=nowhere/door.key"), "Error writing nowhere/door.key");
    refuses(fleet.device("rotate", "door -out=cluster/gossip-key"), "not a key file");
    fs::write(fleet.0.path("large.snap"), [7; 100_000])?;
    refuses(fleet.device("rotate", "door -out=large.snap"), "not a key file");
    refuses(fleet.device("provision", "pump -out=large.snap"), "not the image of a board");
    refuses(fleet.0.manage(&["device", "add", "door", "-out=large.snap"]), "not a key file");
    refuses(fleet.0.manage(&["device", "add", "gate", "-out=cluster/gossip-key"]), "not a key file");
    refuses(fleet.0.manage(&["device", "add", "gate", "-out=-"]), "such as /dev/stdout");
    refuses(fleet.device("rotate", "gate -out=gate.key"), "There is no board gate");
    fleet.0.request("PUT", "/v1/kv/lictor/devices/gate", "{")?;
    refuses(fleet.device("rotate", "gate -out=gate.key"), "Error in lictor/devices/gate");
    assert_eq!(record()?, wanted);

    fleet.0.manage(&["device", "add", "lamp", "-out=next.key"])?;
    fleet.0.manage(&["device", "add", "fan", "-out=next.key"])?;
    fleet.snapshot("save")?;
    says(fleet.device("rotate", "door -out=door.key"), "The new key of door");
    let key = STANDARD.encode(fs::read(fleet.0.path("door.key"))?);
    assert_ne!(wanted["key"], key);
    wanted["key"] = key.into();
    assert_eq!(record()?, wanted);

    fleet.0.manage(&["device", "remove", "lamp"])?;
    fleet.0.manage(&["device", "add", "bell"])?;
    fleet.0.manage(&["device", "add", "fan", "-site=bolt"])?;
    let restored = fleet.0.manage(&["snapshot", "restore", "old.snap"])?;
    for warning in ["newer one: door. ", "did not have: lamp. ", "lacks them: bell. ", "settings again: fan. "] {
        assert!(restored.contains(warning), "{restored}");
    }
    let restored = fleet.0.manage(&["snapshot", "restore", "old.snap"])?;
    assert!(!restored.contains("sleeping"), "{restored}");

    fleet.0.request("PUT", "/v1/acl/policy", &json!({"Name": "restore", "Rules": "acl = \"write\""}).to_string())?;
    let token = fleet.0.request("PUT", "/v1/acl/token", &json!({"Policies": [{"Name": "restore"}]}).to_string())?;
    let restored =
        fleet.0.manage(&["snapshot", "restore", &format!("-token={}", text(&token, "SecretID")), "old.snap"])?;
    assert!(restored.contains("the sleeping devices could not be read") && !restored.contains("lamp"), "{restored}");
    Ok(())
}

#[test]
fn an_image_on_standard_output_has_no_messages() -> Result<()> {
    let fleet = Fleet::start()?;
    for (command, name) in [("provision -remote", "first.img"), ("set -site=acme", "second.img")] {
        let words = format!("device {command} -cluster=cluster -out=/dev/stdout pump");
        let mut command = fleet.0.command(&words);
        let ran = command.stdout(fs::File::create(fleet.0.path(name))?).output()?;
        let messages = String::from_utf8_lossy(&ran.stderr);
        assert!(ran.status.success() && messages.contains("Wrote"), "{words}: {messages}");
        fleet.beat("pump", &fleet.token_in(name)?)?;
    }
    Ok(())
}

#[test]
fn a_snapshot_is_corrected_if_the_token_comes_from_a_pipe() -> Result<()> {
    let fleet = Fleet::start()?;
    let pump = fleet.provision("pump", "")?;
    fleet.snapshot("save")?;
    fleet.device("set", "pump -site=acme")?;
    let (reader, mut writer) = std::io::pipe()?;
    writer.write_all(&fs::read(fleet.0.path("cluster/management-token"))?)?;
    drop(writer);
    let mut restore = fleet.0.command(&["snapshot", "restore", "-token-file=/dev/stdin", "old.snap"]);
    assert!(restore.stdin(reader).status()?.success());
    assert_eq!(fleet.roles(&pump)?, ["lictor-board", "lictor-site-acme"]);
    Ok(())
}

#[test]
fn a_restore_without_the_records_says_so_and_the_next_change_names_the_site() -> Result<()> {
    let fleet = Fleet::start()?;
    fleet.provision("pump", "")?;
    fleet.snapshot("save")?;
    fleet.device("set", "pump -site=acme")?;
    let other = fleet.0.request("PUT", "/v1/acl/token", r#"{"Policies": [{"Name": "global-management"}]}"#)?;
    fs::write(fleet.0.path("other-token"), text(&other, "SecretID"))?;
    says(fleet.0.run(&["snapshot", "restore", "-token-file=other-token", "old.snap"]), "run `lictor device restore`");
    says(fleet.device("set", "pump -service=door"), "has recorded pump at the site acme");
    Ok(())
}

#[test]
fn commands_at_once_lose_no_change_and_a_damaged_record_saves_no_token() -> Result<()> {
    let fleet = Fleet::start()?;
    let pump = fleet.provision("pump", "")?;
    let flags = ["-service=door", "-service=bell", "-site=acme", "-wifi=barn -out=a.img", "-heartbeat=2m -out=b.img"];
    let start = |flags: &str| fleet.0.command(&["device", "set", "pump"]).args(flags.split(' ')).spawn();
    for command in flags.map(start) {
        assert!(command?.wait()?.success());
    }
    for value in ["door", "bell", "acme", "barn", "2m", "its token is valid"] {
        says(fleet.device("show", "pump"), value);
    }
    fs::write(fleet.0.path("cluster/boards.d/pump/board.json"), "{")?;
    says(fleet.device("remove", "pump"), "line 1 is damaged");
    assert!(fleet.roles(&pump).is_err());
    Ok(())
}

#[test]
fn only_a_client_that_repeats_a_request_waits_for_the_next_connection() -> Result<()> {
    let fleet = Fleet::start()?;
    let token = fleet.provision("pump", "")?;
    let id = "00000000-0000-4000-8000-000000000001";
    let mut board = fleet.connect(&token)?;
    board.call(HEARTBEAT, &channel::heartbeat("pump", id, [192, 168, 1, 10].into(), 30))??;
    let meta = json!({"board": "pico-w", "lictor-start": "1 power"});
    let node = json!({"Node": "pump", "ID": id, "Address": "192.168.1.10", "NodeMeta": meta, "Token": token});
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
