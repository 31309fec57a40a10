//! After a restore, boards come back from their records or images, and those that were locked out on purpose do not.

use std::{fs, io::Write, process::Command, time::Duration};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    channel::{self, Channel, HEARTBEAT},
    cli::{has, is_refused, output},
    cluster::{Cluster, SETTLE_TIMEOUT},
    http::{Client, list, text},
    wait,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

fn start() -> Result<Cluster> {
    let cluster = Cluster::secure().start()?;
    fs::create_dir(cluster.path("boards"))?;
    Ok(cluster)
}

/// Runs a command of `device` with the cluster's directory.
pub fn device(cluster: &Cluster, line: &str) -> Result<String> {
    let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
    cluster.run(&format!("device {command} -cluster=cluster {rest}"))
}

/// Returns the token of a remote board whose image is in `boards`.
pub fn provision(cluster: &Cluster, name: &str, flags: &str) -> Result<String> {
    device(cluster, &format!("provision -remote -out=boards/{name}.img {flags} {name}"))?;
    token_in(cluster, &format!("boards/{name}.img"))
}

pub fn token_in(cluster: &Cluster, path: &str) -> Result<String> {
    Ok(Settings::decode(&fs::read(cluster.path(path))?)?.token.to_owned())
}

fn connect(cluster: &Cluster, token: &str) -> Result<Channel> {
    Channel::open(cluster.server().rpc(), token)
}

pub fn beat(cluster: &Cluster, name: &str, token: &str) -> Result<()> {
    let id = format!("00000000-0000-4000-8000-{:012x}", name.bytes().map(u64::from).sum::<u64>());
    connect(cluster, token)?.call(HEARTBEAT, &channel::heartbeat(name, &id, [192, 168, 1, 10].into(), 30))??;
    Ok(())
}

fn read_token(cluster: &Cluster, secret: &str) -> Result<Value> {
    cluster.server().http.with_token(secret).get("/v1/acl/token/self")
}

pub fn roles(cluster: &Cluster, token: &str) -> Result<Vec<String>> {
    Ok(list(&read_token(cluster, token)?["Roles"]).iter().map(|role| text(role, "Name").to_owned()).collect())
}

fn delete_token(cluster: &Cluster, token: &str) -> Result<()> {
    let own = read_token(cluster, token)?;
    cluster.request("DELETE", &format!("/v1/acl/token/{}", text(&own, "AccessorID")), "").map(drop)
}

/// Exchanges the token's policy for `rights`, which go into its `field`.
fn exchange_policy(cluster: &Cluster, token: &str, field: &str, rights: Value) -> Result<()> {
    let mut own = read_token(cluster, token)?;
    own["Policies"] = json!([]);
    own[field] = rights;
    cluster.put(&format!("/v1/acl/token/{}", text(&own, "AccessorID")), &own).map(drop)
}

pub fn policy(cluster: &Cluster, name: &str) -> Result<String> {
    cluster.manage(&format!("acl policy read -name=lictor-board-{name}"))
}

/// Leaves only the images, as a version before 0.4 does.
fn forget_records(cluster: &Cluster) -> Result<()> {
    fs::remove_dir_all(cluster.path("cluster/boards.d"))?;
    cluster.request("DELETE", "/v1/kv/lictor/boards/?recurse", "").map(drop)
}

fn copies(cluster: &Cluster) -> Result<Vec<String>> {
    let names = fs::read_dir(cluster.path("boards"))?.flatten().map(|it| it.file_name().display().to_string());
    Ok(names.filter(|name| name.ends_with(".old")).map(|name| format!("boards/{name}")).collect())
}

#[test]
fn one_command_brings_back_all_boards_that_are_wanted() -> Result<()> {
    let cluster = start()?;
    let sold = provision(&cluster, "sold", "")?;
    let stolen = provision(&cluster, "stolen", "")?;
    let broken = provision(&cluster, "spare", "-site=acme")?;
    let moved = provision(&cluster, "moved", "-site=acme")?;
    cluster.manage("snapshot save old.snap")?;

    let pump = provision(&cluster, "pump", "-site=acme")?;
    let full = provision(&cluster, "full", "-site=acme -node-meta=a:1 -node-meta=b:2 -node-meta=c:3 -node-meta=d:4")?;
    cluster.request("PUT", "/v1/operator/board/remove/sold", "")?;
    let spare = provision(&cluster, "spare", "-replace")?;
    let brief = provision(&cluster, "brief", "")?;
    provision(&cluster, "moved", "-keep-token -site=other")?;
    device(&cluster, "remove brief")?;
    device(&cluster, "remove stolen")?;
    fs::write(cluster.path("boards/damaged.img"), "text")?;
    cluster.manage("snapshot restore old.snap")?;

    wait::until("the count of refused boards", SETTLE_TIMEOUT, || {
        for token in [&pump, &full, &spare, &sold] {
            assert!(connect(&cluster, token).is_err());
        }
        has(&cluster.manage("status")?, "3 boards are refused")
    })?;
    let history = cluster.manage("history")?;
    assert!(!history.contains("refused"), "{history}");
    is_refused(device(&cluster, "restore -dry-run boards"), "damaged.img")?;
    assert!(connect(&cluster, &pump).is_err());

    is_refused(device(&cluster, "restore"), "lictor device restore full pump spare")?;
    assert!(connect(&cluster, &pump).is_err());
    has(&device(&cluster, "restore pump")?, "Restored pump, at the site acme")?;
    is_refused(device(&cluster, "restore boards"), "damaged.img")?;
    for (name, token) in [("pump", &pump), ("full", &full), ("spare", &spare)] {
        beat(&cluster, name, token)?;
    }
    for token in [&sold, &brief, &broken, &stolen] {
        assert!(roles(&cluster, token).is_err());
    }
    fs::remove_file(cluster.path("boards/damaged.img"))?;
    for token in [&pump, &spare, &full] {
        assert_eq!(roles(&cluster, token)?, ["lictor-board", "lictor-site-acme"]);
    }
    assert_eq!(roles(&cluster, &moved)?, ["lictor-board", "lictor-site-other"]);
    wait::until("the end of the warning", SETTLE_TIMEOUT, || {
        let status = cluster.manage("status")?;
        wait::check(!status.contains("refused"), || status)
    })?;

    is_refused(device(&cluster, "restore -force boards"), "not for directories")?;
    device(&cluster, "restore -force boards/brief.img")?;
    beat(&cluster, "brief", &brief)?;
    has(&device(&cluster, "restore boards")?, "restored: 0, already known: 5. Images skipped: 2")?;
    is_refused(device(&cluster, "restore sold"), "sold was removed")?;
    device(&cluster, "restore sold -force")?;
    beat(&cluster, "sold", &sold)
}

#[test]
fn provisioning_neither_overwrites_the_only_token_nor_locks_out_a_live_board() -> Result<()> {
    let cluster = start()?;
    cluster.manage("snapshot save old.snap")?;
    let pump = provision(&cluster, "pump", "-site=acme")?;
    let gate = provision(&cluster, "gate", "")?;
    cluster.manage("snapshot restore old.snap")?;
    forget_records(&cluster)?;
    is_refused(provision(&cluster, "pump", ""), "has lost the token of pump")?;
    assert_eq!(provision(&cluster, "pump", "-keep-token")?, pump);
    assert_eq!(roles(&cluster, &pump)?, ["lictor-board", "lictor-site-acme"]);
    assert_eq!(copies(&cluster)?, [""; 0]);
    has(&device(&cluster, "provision -remote -out=boards/gate.img door")?, "Kept the previous image")?;
    let copy = copies(&cluster)?.remove(0);
    device(&cluster, &format!("restore {copy}"))?;
    beat(&cluster, "gate", &gate)?;

    beat(&cluster, "pump", &pump)?;
    is_refused(provision(&cluster, "pump", "-replace"), "still sends heartbeats")?;
    is_refused(cluster.manage("force-leave pump"), "`lictor device remove` removes it")?;
    let rotate = format!("-rotate -update-key={}", cluster.run("keygen")?.trim());
    is_refused(provision(&cluster, "pump", "-rotate"), "-update-key")?;
    let second = provision(&cluster, "pump", &rotate)?;
    assert_ne!(second, pump);
    assert_eq!(provision(&cluster, "pump", &rotate)?, second);
    provision(&cluster, "pump", "-keep-token -site=other")?;
    for token in [&pump, &second] {
        beat(&cluster, "pump", token)?;
        assert_eq!(roles(&cluster, token)?, ["lictor-board", "lictor-site-other"]);
    }
    provision(&cluster, "pump", "-replace -force")?;
    for token in [&pump, &second] {
        assert!(connect(&cluster, token).is_err());
    }
    // A removed board's image is worth nothing.
    device(&cluster, "remove pump")?;
    provision(&cluster, "pump", "").map(drop)
}

#[test]
fn a_restore_admits_every_token_that_a_board_may_have() -> Result<()> {
    let cluster = start()?;
    let key = format!("-update-key={}", cluster.run("keygen")?.trim());
    let early = provision(&cluster, "early", &key)?;
    cluster.manage("snapshot save old.snap")?;
    let late = provision(&cluster, "late", &format!("{key} -site=acme"))?;
    let new_early = provision(&cluster, "early", &format!("{key} -rotate"))?;
    let new_late = provision(&cluster, "late", &format!("{key} -rotate"))?;
    let gate = provision(&cluster, "gate", "-service=door")?;
    device(&cluster, "provision -remote -out=boards/gate.img oven")?;
    assert_eq!(copies(&cluster)?, [""; 0]);
    cluster.manage("snapshot restore old.snap")?;

    is_refused(device(&cluster, "set late -no-site"), "run `device restore late`")?;
    is_refused(device(&cluster, "restore cluster/server-1"), "There is no image")?;
    has(&device(&cluster, "restore early late gate")?, "restored: 3")?;
    for (name, token) in
        [("early", &early), ("early", &new_early), ("late", &late), ("late", &new_late), ("gate", &gate)]
    {
        beat(&cluster, name, token)?;
    }
    assert_eq!(roles(&cluster, &late)?, ["lictor-board", "lictor-site-acme"]);
    assert_eq!(provision(&cluster, "late", &format!("{key} -rotate"))?, new_late);
    device(&cluster, "set late -site=bolt")?;
    device(&cluster, "remove late")?;
    is_refused(device(&cluster, "restore late -force"), "does not know which token")?;
    is_refused(device(&cluster, "restore boards/late.img -force"), "choose with -site")?;
    has(&device(&cluster, "restore boards/late.img -force -site=bolt")?, "at the site bolt")?;
    assert!(roles(&cluster, &late).is_err(), "only the token of the image returns");
    beat(&cluster, "late", &new_late)?;
    has(&policy(&cluster, "gate")?, "service \"door\"")
}

#[test]
fn a_token_that_no_restore_has_lost_stays_deleted() -> Result<()> {
    let cluster = start()?;
    let pump = provision(&cluster, "pump", "")?;
    cluster.manage("snapshot save old.snap")?;
    delete_token(&cluster, &pump)?;
    is_refused(device(&cluster, "restore pump"), "was deleted")?;
    cluster.manage("snapshot restore old.snap")?;
    assert!(roles(&cluster, &pump).is_err());

    let cluster = start()?;
    let pump = provision(&cluster, "pump", "")?;
    delete_token(&cluster, &pump)?;
    forget_records(&cluster)?;
    for why in ["reports no restore", "its policy is still there"] {
        is_refused(provision(&cluster, "pump", "-keep-token"), why)?;
        is_refused(device(&cluster, "restore boards"), why)?;
        assert!(roles(&cluster, &pump).is_err());
        cluster.manage("snapshot save old.snap")?;
        cluster.manage("snapshot restore old.snap")?;
    }
    device(&cluster, "restore -force boards/pump.img")?;
    beat(&cluster, "pump", &pump)
}

#[test]
fn any_change_saves_the_removals_in_the_web_ui_from_a_loss_of_all_disks() -> Result<()> {
    let cluster = start()?;
    let sold = provision(&cluster, "sold", "")?;
    cluster.manage("snapshot save old.snap")?;
    cluster.request("PUT", "/v1/operator/board/remove/sold", "")?;
    provision(&cluster, "pump", "")?;
    cluster.request("DELETE", "/v1/kv/lictor/?recurse", "")?;
    cluster.manage("snapshot restore old.snap")?;
    assert!(roles(&cluster, &sold).is_err());
    Ok(())
}

#[test]
fn a_label_never_becomes_a_site() -> Result<()> {
    let cluster = start()?;
    let early = provision(&cluster, "early", "-node-meta=site:hall")?;
    provision(&cluster, "freed", "-site=acme")?;
    cluster.manage("snapshot save old.snap")?;
    let late = provision(&cluster, "late", "-node-meta=site:hall")?;
    assert!(cluster.get("/v1/catalog/node/late")?["Node"]["Meta"]["site"].is_null());
    provision(&cluster, "freed", "-keep-token -no-site")?;
    cluster.manage("snapshot restore old.snap")?;

    forget_records(&cluster)?;
    has(&device(&cluster, "restore -service=door boards")?, "restored: 1")?;
    assert!(!policy(&cluster, "early")?.contains("door"));
    let printed = device(&cluster, "provision -remote -out=boards/early.img early")?;
    has(&printed, "early has no site, so it sees all sites")?;
    for token in [&early, &late] {
        assert_eq!(roles(&cluster, token)?, ["lictor-board"]);
    }
    has(&device(&cluster, "provision -remote -node-meta=Site:acme -out=oven.img oven")?, "binds no token to a site")?;
    is_refused(device(&cluster, "provision -remote -node-meta=site:@acme -out=lamp.img lamp"), "may not begin with @")
}

#[test]
fn an_outdated_copy_of_the_directory_undoes_nothing() -> Result<()> {
    let cluster = start()?;
    let first = provision(&cluster, "pump", "-site=acme")?;
    output(Command::new("cp").args(["-a", "cluster", "copy"]).current_dir(cluster.path("")))?;
    device(&cluster, "set pump -no-site")?;
    device(&cluster, "set pump -cluster=copy -out=pump.img")?;
    assert_eq!(roles(&cluster, &first)?, ["lictor-board"]);

    device(&cluster, "replace pump -wifi=barn -site=bolt -out=pump.img")?;
    let second = token_in(&cluster, "pump.img")?;
    has(&device(&cluster, "restore pump -cluster=copy")?, "restored: 0")?;
    is_refused(device(&cluster, "set pump -cluster=copy -out=pump.img"), "not in this cluster directory")?;
    assert!(roles(&cluster, &first).is_err());

    cluster.manage("snapshot save old.snap")?;
    device(&cluster, "set pump -cluster=copy -site=acme")?;
    // The first directory does not learn of that.
    fs::rename(cluster.path("cluster/boards.d"), cluster.path("away"))?;
    cluster.manage("snapshot restore old.snap")?;
    fs::rename(cluster.path("away"), cluster.path("cluster/boards.d"))?;
    device(&cluster, "set pump -site=third")?;
    is_refused(device(&cluster, "restore -cluster=copy"), "another copy of the cluster directory")?;
    assert_eq!(roles(&cluster, &second)?, ["lictor-board", "lictor-site-third"]);
    device(&cluster, "restore pump -force -cluster=copy")?;
    has(&device(&cluster, "show pump")?, "acme")?;

    device(&cluster, "remove pump")?;
    device(&cluster, "restore pump -force -cluster=copy")?;
    device(&cluster, "restore")?;
    beat(&cluster, "pump", &second)?;

    // The name goes to another customer, who must not get the first one's network.
    device(&cluster, "remove pump")?;
    device(&cluster, "provision pump -cluster=copy -remote -out=pump.img")?;
    provision(&cluster, "pump", "-replace")?;
    assert!(!device(&cluster, "show boards/pump.img")?.contains("barn"));
    Ok(())
}

#[test]
fn a_restore_names_the_boards_of_another_copy_that_it_locks_out() -> Result<()> {
    let cluster = start()?;
    output(Command::new("cp").args(["-a", "cluster", "copy"]).current_dir(cluster.path("")))?;
    provision(&cluster, "early", "-cluster=copy")?;
    cluster.manage("snapshot save old.snap")?;
    let late = provision(&cluster, "late", "-cluster=copy")?;
    has(&cluster.manage("snapshot restore old.snap")?, "device restore` there: late\n")?;
    device(&cluster, "restore late -cluster=copy")?;
    beat(&cluster, "late", &late)
}

#[test]
fn a_record_follows_what_is_changed_by_hand() -> Result<()> {
    let cluster = start()?;
    provision(&cluster, "gate", "")?;
    provision(&cluster, "pump", "-service=door -service=bell")?;
    let pump = provision(&cluster, "pump", "-replace")?;
    let update = |flag: &str| cluster.manage(&["acl", "policy", "update", "-name=lictor-board-pump", flag]);
    update(r#"-rules=service "bell" { policy = "write" }"#)?;
    device(&cluster, "restore gate")?;
    update(r#"-rules=node "pump" { policy = "write" }"#)?;
    device(&cluster, "set pump -wifi=barn -out=pump.img")?;
    assert!(!policy(&cluster, "pump")?.contains("service"));

    let own = read_token(&cluster, &pump)?;
    cluster.manage(&["acl", "policy", "update", &format!("-id={}", text(&own["Policies"][0], "ID")), "-name=mine"])?;
    device(&cluster, "restore gate")?;
    assert!(!device(&cluster, "show pump")?.contains("removed"));
    device(&cluster, "remove pump")?;
    assert!(roles(&cluster, &pump).is_err());
    Ok(())
}

#[test]
fn a_token_with_other_rights_does_not_get_its_policy_back() -> Result<()> {
    let cluster = start()?;
    let key = format!("-update-key={}", cluster.run("keygen")?.trim());
    cluster.manage(&["acl", "policy", "create", "-name=narrow", r#"-rules=node "pump" { policy = "write" }"#])?;
    for (name, field, rights) in [
        ("pump", "Policies", json!([{"Name": "narrow"}])),
        ("gate", "NodeIdentities", json!([{"NodeName": "gate", "Datacenter": "dc1"}])),
    ] {
        let old = provision(&cluster, name, &key)?;
        exchange_policy(&cluster, &old, field, rights)?;
        let before = read_token(&cluster, &old)?;
        cluster.manage(&["acl", "policy", "delete", &format!("-name=lictor-board-{name}")])?;
        has(&device(&cluster, &format!("restore {name}"))?, "only the rights that it was given by hand")?;
        let new = provision(&cluster, name, "-rotate")?;
        for token in [read_token(&cluster, &old)?, read_token(&cluster, &new)?] {
            assert_eq!([&token["Policies"], &token[field]], [&before["Policies"], &before[field]], "{name}");
        }
    }
    has(&device(&cluster, "replace gate -out=gate.img")?, "was given other rights by hand")?;
    cluster.manage("acl policy delete -name=narrow")?;
    has(&device(&cluster, "set pump -site=acme")?, "gets its policy back")
}

#[test]
fn an_old_image_finds_a_token_with_other_rights_unless_its_board_was_replaced() -> Result<()> {
    let cluster = start()?;
    let pump = provision(&cluster, "pump", "")?;
    let gate = provision(&cluster, "gate", "-site=acme")?;
    cluster.manage(&["acl", "policy", "create", "-name=narrow", r#"-rules=service "thermo" { policy = "write" }"#])?;
    for token in [&pump, &gate] {
        exchange_policy(&cluster, token, "Policies", json!([{"Name": "narrow"}]))?;
    }
    forget_records(&cluster)?;
    has(&device(&cluster, "restore boards/pump.img")?, "already known: 1")?;
    device(&cluster, "remove pump")?;
    assert!(read_token(&cluster, &pump).is_err());

    let warning = "\"board gate\" still works";
    has(&device(&cluster, "provision gate -remote -replace -site=bolt -out=new.img")?, warning)?;
    forget_records(&cluster)?;
    is_refused(device(&cluster, "restore boards/gate.img"), "the board has another token")?;
    is_refused(device(&cluster, "restore -force boards/gate.img"), "choose with -site")?;
    assert_eq!(roles(&cluster, &token_in(&cluster, "new.img")?)?, ["lictor-board", "lictor-site-bolt"]);
    assert_eq!(roles(&cluster, &gate)?, ["lictor-board", "lictor-site-acme"]);
    has(&device(&cluster, "remove gate")?, warning)?;
    is_refused(device(&cluster, "remove gate"), warning)
}

#[test]
fn a_cell_changes_only_its_own_setting() -> Result<()> {
    let cluster = start()?;
    let common = json!({
        "network": {"address": "10.0.0.2/24", "gateway": "10.0.0.254"},
        "node_meta": {"owner": "carol"},
        "seeds": ["10.0.0.9:8300"],
    });
    fs::write(cluster.path("common.json"), common.to_string())?;
    fs::write(cluster.path("boards.csv"), "name,meta.room,address\npump,cellar,10.0.0.7/24\n")?;
    device(&cluster, "provision -remote -each=boards.csv -out=boards common.json")?;
    fs::write(cluster.path("boards.csv"), "name,meta.room,address\npump,attic,10.0.0.8/24\n")?;
    for kept in ["keeps its own seeds", "keeps network.gateway"] {
        has(&device(&cluster, "provision -remote -keep-token -each=boards.csv -out=boards")?, kept)?;
    }
    for value in ["attic", "10.0.0.8/24", "10.0.0.254", "carol"] {
        has(&device(&cluster, "show boards/pump.img")?, value)?;
    }
    Ok(())
}

#[test]
fn only_the_former_commands_drop_metadata_that_has_no_room() -> Result<()> {
    let cluster = start()?;
    provision(&cluster, "pump", "-node-meta=room:cellar -node-meta=owner:carol -node-meta=site:lab")?;
    let others = "-node-meta=room:attic -node-meta=rack:7 -node-meta=row:2 -out=boards/pump.img pump";
    is_refused(device(&cluster, &format!("set {others}")), "room for 4 keys")?;
    let printed = device(&cluster, &format!("provision -remote -keep-token {others}"))?;
    assert!(printed.contains("loses node_meta.owner") && printed.contains("loses node_meta.site"), "{printed}");
    let shown = device(&cluster, "show boards/pump.img")?;
    assert!(shown.contains("attic") && shown.contains("rack") && !shown.contains("carol"), "{shown}");
    Ok(())
}

#[test]
fn a_sleeping_device_keeps_all_but_its_key_in_a_rotation() -> Result<()> {
    let cluster = start()?;
    let record = || cluster.get("/v1/kv/lictor/devices/door?raw");
    let printed = cluster.manage("device add -service=door:80 -settings=led -site=acme door")?;
    fs::write(cluster.path("door.key"), printed)?;
    let mut wanted = record()?;
    is_refused(device(&cluster, "rotate door"), "door is a sleeping device")?;
    is_refused(device(&cluster, "rotate door -out=door.key -settings=door.json"), "-settings needs a board")?;
    is_refused(device(&cluster, "rotate door -out=-"), "-out=FILE")?;
    is_refused(device(&cluster, "rotate door -out=nowhere/door.key"), "Error writing nowhere/door.key")?;
    is_refused(device(&cluster, "rotate door -out=cluster/gossip-key"), "not a key file")?;
    fs::write(cluster.path("large.snap"), [7; 100_000])?;
    is_refused(device(&cluster, "rotate door -out=large.snap"), "not a key file")?;
    is_refused(device(&cluster, "provision pump -out=large.snap"), "not the image of a board")?;
    is_refused(cluster.manage("device add door -out=large.snap"), "not a key file")?;
    is_refused(cluster.manage("device add gate -out=cluster/gossip-key"), "not a key file")?;
    is_refused(cluster.manage("device add gate -out=-"), "such as /dev/stdout")?;
    is_refused(device(&cluster, "rotate gate -out=gate.key"), "There is no board gate")?;
    cluster.request("PUT", "/v1/kv/lictor/devices/gate", "{")?;
    is_refused(device(&cluster, "rotate gate -out=gate.key"), "Error in lictor/devices/gate")?;
    assert_eq!(record()?, wanted);

    cluster.manage("device add lamp -out=next.key")?;
    cluster.manage("device add fan -out=next.key")?;
    cluster.manage("snapshot save old.snap")?;
    has(&device(&cluster, "rotate door -out=door.key")?, "The new key of door")?;
    let key = STANDARD.encode(fs::read(cluster.path("door.key"))?);
    assert_ne!(wanted["key"], key);
    wanted["key"] = key.into();
    assert_eq!(record()?, wanted);

    cluster.manage("device remove lamp")?;
    cluster.manage("device add bell")?;
    cluster.manage("device add fan -site=bolt")?;
    let restored = cluster.manage("snapshot restore old.snap")?;
    for warning in ["newer one: door. ", "did not have: lamp. ", "lacks them: bell. ", "settings again: fan. "] {
        has(&restored, warning)?;
    }
    let restored = cluster.manage("snapshot restore old.snap")?;
    assert!(!restored.contains("sleeping"), "{restored}");

    let token = cluster.create_token("restore", r#"acl = "write""#)?;
    let restored = cluster.manage(&format!("snapshot restore -token={token} old.snap"))?;
    assert!(restored.contains("the sleeping devices could not be read") && !restored.contains("lamp"), "{restored}");
    Ok(())
}

#[test]
fn an_image_on_standard_output_has_no_messages() -> Result<()> {
    let cluster = start()?;
    for (command, name) in [("provision -remote", "first.img"), ("set -site=acme", "second.img")] {
        let words = format!("device {command} -cluster=cluster -out=/dev/stdout pump");
        let ran = cluster.command(&words).stdout(fs::File::create(cluster.path(name))?).output()?;
        let messages = String::from_utf8_lossy(&ran.stderr);
        assert!(ran.status.success() && messages.contains("Wrote"), "{words}: {messages}");
        beat(&cluster, "pump", &token_in(&cluster, name)?)?;
    }
    Ok(())
}

#[test]
fn a_snapshot_is_corrected_if_the_token_comes_from_a_pipe() -> Result<()> {
    let cluster = start()?;
    let pump = provision(&cluster, "pump", "")?;
    cluster.manage("snapshot save old.snap")?;
    device(&cluster, "set pump -site=acme")?;
    let (reader, mut writer) = std::io::pipe()?;
    writer.write_all(&fs::read(cluster.path("cluster/management-token"))?)?;
    drop(writer);
    let mut restore = cluster.command("snapshot restore -token-file=/dev/stdin old.snap");
    assert!(restore.stdin(reader).status()?.success());
    assert_eq!(roles(&cluster, &pump)?, ["lictor-board", "lictor-site-acme"]);
    Ok(())
}

#[test]
fn a_restore_without_the_records_says_so_and_the_next_change_names_the_site() -> Result<()> {
    let cluster = start()?;
    provision(&cluster, "pump", "")?;
    cluster.manage("snapshot save old.snap")?;
    device(&cluster, "set pump -site=acme")?;
    let other = cluster.request("PUT", "/v1/acl/token", r#"{"Policies": [{"Name": "global-management"}]}"#)?;
    fs::write(cluster.path("other-token"), text(&other, "SecretID"))?;
    has(&cluster.run("snapshot restore -token-file=other-token old.snap")?, "run `lictor device restore`")?;
    has(&device(&cluster, "set pump -service=door")?, "has recorded pump at the site acme")
}

#[test]
fn commands_at_once_lose_no_change_and_a_damaged_record_saves_no_token() -> Result<()> {
    let cluster = start()?;
    let pump = provision(&cluster, "pump", "")?;
    let flags = ["-service=door", "-service=bell", "-site=acme", "-wifi=barn -out=a.img", "-heartbeat=2m -out=b.img"];
    for command in flags.map(|flags| cluster.command(&format!("device set pump {flags}")).spawn()) {
        assert!(command?.wait()?.success());
    }
    for value in ["door", "bell", "acme", "barn", "2m", "its token is valid"] {
        has(&device(&cluster, "show pump")?, value)?;
    }
    fs::write(cluster.path("cluster/boards.d/pump/board.json"), "{")?;
    has(&device(&cluster, "remove pump")?, "line 1 is damaged")?;
    assert!(roles(&cluster, &pump).is_err());
    Ok(())
}

#[test]
fn only_a_client_that_repeats_a_request_waits_for_the_next_connection() -> Result<()> {
    let cluster = start()?;
    let token = provision(&cluster, "pump", "")?;
    let id = "00000000-0000-4000-8000-000000000001";
    let mut board = connect(&cluster, &token)?;
    board.call(HEARTBEAT, &channel::heartbeat("pump", id, [192, 168, 1, 10].into(), 30))??;
    let meta = json!({"board": "pico-w", "lictor-start": "1 power"});
    let node = json!({"Node": "pump", "ID": id, "Address": "192.168.1.10", "NodeMeta": meta, "Token": token});
    board.call("Catalog.Register", &node)??;
    let http = &Client::with_limit(cluster.server().http.address(), Duration::from_secs(60)).with_token(&cluster.token);
    std::thread::scope(|scope| {
        for (query, status) in [("", 504), ("?waited=0", 202), ("?waited=60", 504), ("?waited=long", 400)] {
            scope.spawn(move || {
                let answer = http.try_put(&format!("/v1/operator/board/restart/pump{query}"), "").unwrap();
                assert_eq!(answer.status, status, "{query}");
            });
        }
    });
    Ok(())
}
