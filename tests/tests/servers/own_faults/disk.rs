//! A disk that no leader can report turns read-only, stalls, or fills up.

use std::{fs, os::unix::fs::symlink, path::PathBuf};

use agent_tests::{cli::output, hosts, process::Process};
use tempfile::TempDir;

use super::*;

/// An ext4 file system in a mount namespace of its own.
struct Card {
    holder: Process,
    folder: TempDir,
}

impl Card {
    const MOUNT: &str = "mount -o loop,errors=remount-ro image card";
    /// ext4 frees a few blocks with each sync.
    const FILL: &str = "for round in 1 2 3; do dd if=/dev/zero bs=1k >>card/film; sync -f card; done";

    fn new() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let make = "mkdir card && truncate -s 64M image && mkfs.ext4 -q image";
        let script = format!("cd {} && {make} && {}", folder.path().display(), Card::MOUNT);
        let holder = hosts::hold("card", &["--mount"], &script, folder.path(), Duration::from_secs(300))?;
        let outer = format!("/proc/{}/root{}/card", holder.id(), folder.path().display());
        symlink(outer, folder.path().join("link"))?;
        Ok(Card { holder, folder })
    }

    /// Where programs outside the namespace find it.
    fn path(&self) -> PathBuf {
        self.folder.path().join("link")
    }

    fn run(&self, script: &str) -> Result<()> {
        let script = format!("cd {} && {script}", self.folder.path().display());
        output(hosts::enter(self.holder.id(), &["--mount"], "sh").args(["-c", &script])).map(drop)
    }
}

/// Thaws a card when it is dropped. A process that waits for a frozen one cannot be killed.
struct Frozen<'a>(&'a Card);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        let _ = self.0.run("fsfreeze --unfreeze card");
    }
}

fn server_on(card: &Card, settings: Value) -> Result<Cluster> {
    let cluster =
        Cluster::plain().settings(json!({"data_dir": card.path().join("data")})).settings(settings).start()?;
    enable_alerts(&cluster)?;
    cluster.run("kv put colour green")?;
    Ok(cluster)
}

#[test]
fn a_disk_that_fails_is_one_alert_until_it_is_repaired() -> Result<()> {
    let card = Card::new()?;
    let cluster = server_on(&card, json!({}))?;

    // This is what ext4 does after an error of its device.
    card.run("mount -o remount,abort card")?;
    advises_restore(&wait_for_alerts(&cluster.receiver, &["firing disk-failure"])?)?;
    wait_for_failed_status(&cluster, "the disk of data_dir is read-only")?;
    let beats = heartbeats(&cluster);
    wait::until("all files to be closed", SETTLE_TIMEOUT, || card.run("umount card"))?;
    wait::holds("one alert", QUIET, || has_alerts(&cluster.receiver, &["firing disk-failure"]).map(drop))?;
    assert_eq!((heartbeats(&cluster), fs::read_dir(card.path())?.count()), (beats, 0));

    card.run(Card::MOUNT)?;
    wait_for_alerts(&cluster.receiver, &["firing disk-failure", "resolved disk-failure"])?;
    cluster.cli().wait_for("kv get colour", &["green"])?;
    wait_for_heartbeat(&cluster, beats)
}

#[test]
fn a_server_that_starts_on_a_read_only_disk_stays_and_says_so() -> Result<()> {
    let card = Card::new()?;
    let mut cluster = server_on(&card, json!({"log_file": card.path().join("lictor.log")}))?;
    cluster.servers[0].terminate()?;
    card.run("mount -o remount,ro card")?;
    cluster.servers[0].restart()?;
    advises_restore(&wait_for_alerts(&cluster.receiver, &["firing disk-failure"])?)?;
    wait_for_failed_status(&cluster, "the disk of data_dir is read-only")?;
    cluster.servers[0].check_running()?;

    card.run("mount -o remount,rw card")?;
    wait_for_alerts(&cluster.receiver, &["firing disk-failure", "resolved disk-failure"])?;
    cluster.cli().wait_for("kv get colour", &["green"]).map(drop)
}

#[test]
fn a_stalled_disk_is_an_alert_and_a_slow_one_is_not() -> Result<()> {
    let card = Card::new()?;
    let cluster = server_on(&card, json!({"log_file": card.path().join("lictor.log")}))?;
    card.run("fsfreeze --freeze card")?;
    let frozen = Frozen(&card);
    // Raft's thread hangs in this write.
    let mut write = Process::start("kv put", cluster.command("kv put colour red"), &cluster.path("put.log"))?;
    wait::holds("no alert", Duration::from_secs(15), || has_alerts(&cluster.receiver, &[]).map(drop))?;

    let alert = wait_for_alerts(&cluster.receiver, &["firing disk-failure"])?;
    advises_restore(&alert)?;
    has(text(&alert, "output"), "is stalled")?;
    has(&cluster.cli().outcome("status")?.text(), "the disk of data_dir is stalled")?;
    write.kill()?;

    let beats = heartbeats(&cluster);
    drop(frozen);
    let ended = ["firing disk-failure", "resolved disk-failure"];
    assert_eq!(wait_for_alerts(&cluster.receiver, &ended)?["duration"], Value::Null);
    wait_for_heartbeat(&cluster, beats)?;
    wait::holds("no further alert", QUIET, || has_alerts(&cluster.receiver, &ended).map(drop))
}

#[test]
fn servers_whose_shared_storage_stalls_report_that_they_have_no_leader() -> Result<()> {
    let card = Card::new()?;
    let on_card = |_, host| json!({"data_dir": card.path().join(format!("data-{host}"))});
    let cluster = Cluster::plain().servers(3).settings_of(on_card).start()?;
    enable_alerts(&cluster)?;
    card.run("fsfreeze --freeze card")?;
    let frozen = Frozen(&card);
    // Every Raft hangs in this write, so none of them notices that the leader is silent.
    let mut write = Process::start("kv put", cluster.command("kv put colour red"), &cluster.path("put.log"))?;
    wait::until("the alert", 2 * SETTLE_TIMEOUT, || has_got(&cluster, "firing no-leader", "full or stalled"))?;
    write.kill()?;

    drop(frozen);
    wait::until("its end", SETTLE_TIMEOUT, || has_got(&cluster, "resolved no-leader", ""))
}

#[test]
fn a_stalled_follower_beside_a_full_one_leaves_the_alerts_to_the_leader() -> Result<()> {
    let cards = [Card::new()?, Card::new()?, Card::new()?];
    let on_card = |_, host: u8| json!({"data_dir": cards[usize::from(host) - 1].path().join("data")});
    let cluster = Cluster::plain().servers(3).settings_of(on_card).start()?;
    enable_alerts(&cluster)?;
    let leader = cluster.leader()?;
    let (full, stalled) = (&cards[(leader + 1) % 3], &cards[(leader + 2) % 3]);
    full.run(&format!("{}; truncate -s -512K card/film", Card::FILL))?;
    wait_for_alerts(&cluster.receiver, &["firing disk"])?;

    stalled.run("fsfreeze --freeze card")?;
    let _frozen = Frozen(stalled);
    cluster.servers[leader].cli().run("kv put colour red")?;
    let both = ["firing disk", "firing disk-failure"];
    wait_for_alerts(&cluster.receiver, &both)?;
    wait::holds("no further alert", QUIET, || has_alerts(&cluster.receiver, &both).map(drop))
}

/// Checks that the receiver has got an alert such as `firing disk`, with this text in its output.
fn has_got(cluster: &Cluster, wanted: &str, part: &str) -> Result<()> {
    let all = alerts(&cluster.receiver);
    let is_it = |(name, alert): &(String, Value)| name == wanted && text(alert, "output").contains(part);
    wait::check(all.iter().any(is_it), || format!("{all:?}"))
}

/// Fills the card so that Raft waits for room, and waits for the server's own alert.
fn fill_beyond_the_reserve(card: &Card, cluster: &Cluster) -> Result<()> {
    // With these open alerts, the record of the next one does not fit into the log's last block.
    let mut expected = vec!["firing check"; 8];
    for number in 0..expected.len() {
        let check = json!({"Name": format!("job-{number}"), "Status": "critical", "Output": "why ".repeat(50)});
        cluster.put("/v1/catalog/register", &json!({"Node": "rack", "Address": "192.0.2.1", "Check": check}))?;
    }
    wait_for_alerts(&cluster.receiver, &expected)?;
    // If root has filled the disk, another user does not get the blocks that its reserve frees. A sparse file frees none either.
    card.run("truncate -s 0 card/data/raft/reserve && truncate -s 1M card/data/raft/reserve")?;
    card.run(Card::FILL)?;
    expected.push("firing disk");
    has(text(&wait_for_alerts(&cluster.receiver, &expected)?, "output"), "completely full")
}

#[test]
fn a_disk_on_which_the_reserve_frees_no_room_is_an_alert() -> Result<()> {
    let card = Card::new()?;
    let mut cluster = server_on(&card, json!({}))?;
    fill_beyond_the_reserve(&card, &cluster)?;

    cluster.servers[0].kill()?;
    cluster.servers[0].restart()?;
    let has_ended = || alerts(&cluster.receiver).iter().any(|(name, _)| name == "resolved disk");
    wait::holds("the alert", QUIET, || wait::check(!has_ended(), || "the restart has ended it".into()))?;
    card.run("rm card/film")?;
    wait::until("its end", SETTLE_TIMEOUT, || wait::check(has_ended(), String::new))?;
    cluster.cli().wait_for("kv get colour", &["green"]).map(drop)
}

#[test]
fn the_end_of_a_full_disk_is_not_repeated_once_it_is_full_again() -> Result<()> {
    let card = Card::new()?;
    let cluster = server_on(&card, json!({}))?;
    fill_beyond_the_reserve(&card, &cluster)?;
    let is_last = |wanted: &str| {
        let last = alerts(&cluster.receiver).pop().unwrap_or_default().0;
        wait::check(last == wanted, || last.clone())
    };
    card.run("rm card/film")?;
    wait::until("its end", SETTLE_TIMEOUT, || wait::holds("its end", QUIET, || is_last("resolved disk")))?;

    // Raft goes on with this much room, so the next alert is the leader's.
    card.run(&format!("{}; truncate -s -512K card/film", Card::FILL))?;
    wait::until("the next alert", SETTLE_TIMEOUT, || is_last("firing disk"))?;

    // After a reload, Alertmanager gets the open alerts and the recent ends at once.
    cluster.set_notify(&json!({"url": cluster.receiver.url("/"), "format": "alertmanager", "after": "1s"}))?;
    let has_one_repeat = || {
        let mut all: Vec<Value> = cluster.receiver.requests().iter().flat_map(|it| list(&it.body).to_vec()).collect();
        all.retain(|alert| alert["labels"]["kind"] == "disk");
        let is_of_leader = |alert: &Value| text(&alert["annotations"], "description").contains("data_dir is full");
        wait::check(matches!(&all[..], [alert] if is_of_leader(alert)), || format!("{all:?}"))
    };
    wait::until("the repeat", SETTLE_TIMEOUT, has_one_repeat)?;
    wait::holds("the repeat", QUIET, has_one_repeat)
}

#[test]
fn a_start_that_waits_for_room_is_an_alert_and_ends_on_a_signal() -> Result<()> {
    let card = Card::new()?;
    let mut cluster = server_on(&card, json!({}))?;
    let server = &mut cluster.servers[0];
    server.kill()?;
    card.run(": >card/data/raft/reserve")?;
    // Each start writes a little, until the log's last block is full. The HTTP port only answers after that write.
    wait::until("a start that waits", 2 * SETTLE_TIMEOUT, || {
        card.run(Card::FILL)?;
        server.restart()?;
        if wait::until("its start", QUIET, || server.http.get("/v1/agent/self")).is_err() {
            return Ok(());
        }
        server.kill()?;
        Err("it has had room".into())
    })?;
    wait::until("the alert", SETTLE_TIMEOUT, || has_got(&cluster, "firing disk", "completely full"))?;
    cluster.servers[0].terminate().map(drop)
}
