//! Stores the members of a pool on disk, so that an agent finds the pool again after a restart without being told where
//! it is. The format is that of Serf's `local.snapshot` and, for the WAN pool, `remote.snapshot`, so that we can read a
//! data directory of Consul.

use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use agent_base::{dial::tcp_to, time::unix_now, whole_file};
use agent_config::Settings;
use agent_core::{
    agent::{Command, Outcome},
    pool::{MemberStatus, Pool},
    wire::push_pull::Clocks,
};
use tokio::{
    sync::{Mutex, broadcast::error::RecvError},
    task::{JoinSet, spawn_blocking},
    time::timeout,
};

use crate::driver::{Handle, Machine as _, MachineKind, Notice};

const LAN: &str = "serf/local.snapshot";
const WAN: &str = "serf/remote.snapshot";
/// Changes within this time are written together.
const WRITE_DELAY: Duration = Duration::from_secs(1);
/// Number of members of the last run that we dial at a time, and the timeout for each.
const AT_ONCE: usize = 32;
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// What an earlier run has stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// Members that were alive, without this agent.
    alive: BTreeMap<String, SocketAddr>,
    /// The last Lamport times.
    pub clocks: Clocks,
    /// Whether the agent had left.
    left: bool,
}

/// A member of the last run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seed {
    name: String,
    address: SocketAddr,
}

/// Returns the path of a pool's snapshot, or `None` if there is no data directory.
pub fn path(config: &Settings, wan: bool) -> Option<PathBuf> {
    config.data_dir.as_ref().map(|data_dir| data_dir.join(if wan { WAN } else { LAN }))
}

/// Whether Lictor has written this file. Serf appends lines to it, so its files look different.
pub fn is_lictors(path: &Path) -> bool {
    fs::read_to_string(path).is_ok_and(|text| Snapshot::parse(&text).text() == text)
}

impl Snapshot {
    /// Reads the file. If that fails, the agent starts all the same, but does not know the members of the last run.
    pub fn load(path: Option<&Path>) -> Self {
        let Some(path) = path else { return Snapshot::default() };
        match fs::read_to_string(path) {
            Ok(text) => Self::parse(&text),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Snapshot::default(),
            Err(error) => {
                log::warn!("{}: {error}; members of the last run are not known", path.display());
                Snapshot::default()
            }
        }
    }

    /// Parses the file. Serf appends to it, so a later line can revoke an earlier one. Invalid lines are ignored.
    fn parse(text: &str) -> Self {
        let mut snapshot = Snapshot::default();
        for line in text.lines() {
            let (kind, rest) = line.split_once(": ").unwrap_or((line, ""));
            let time = rest.parse().unwrap_or(0);
            match kind {
                "alive" => {
                    // A name may contain spaces, but an address does not.
                    if let Some((name, address)) = rest.rsplit_once(' ')
                        && let Ok(address) = address.parse()
                    {
                        snapshot.alive.insert(name.to_owned(), address);
                        snapshot.left = false;
                    }
                }
                "not-alive" => drop(snapshot.alive.remove(rest)),
                "clock" => snapshot.clocks.member = snapshot.clocks.member.max(time),
                "event-clock" => snapshot.clocks.event = snapshot.clocks.event.max(time),
                "query-clock" => snapshot.clocks.query = snapshot.clocks.query.max(time),
                "leave" => snapshot.left = true,
                _ => {}
            }
        }
        snapshot
    }

    fn of(pool: &Pool<'_>) -> Self {
        let others = pool.members().skip(1).filter(|member| member.status == MemberStatus::Alive);
        let (member, event, query) = pool.clocks();
        // The clocks return the next time, not the last one.
        let last = |time: u64| time.saturating_sub(1);
        Snapshot {
            alive: others.map(|member| (member.name.to_owned(), member.address)).collect(),
            clocks: Clocks { member: last(member), event: last(event), query: last(query) },
            left: pool.is_leaving(),
        }
    }

    fn text(&self) -> String {
        let alive = self.alive.iter().map(|(name, address)| format!("alive: {name} {address}\n"));
        let Clocks { member, event, query } = self.clocks;
        let clocks = format!("clock: {member}\nevent-clock: {event}\nquery-clock: {query}\n");
        alive.collect::<String>() + &clocks + if self.left { "leave\n" } else { "" }
    }

    /// Returns the members to join. There are none if the agent had left, unless `rejoin_after_leave` is set.
    pub fn seeds(&self, rejoin_after_leave: bool) -> Vec<Seed> {
        let alive = self.alive.iter().filter(|_| !self.left || rejoin_after_leave);
        alive.map(|(name, address)| Seed { name: name.clone(), address: *address }).collect()
    }

    /// Completes the snapshot of an agent that has met no other member since `before` was written. The members in
    /// `before` are still the latest that we know. If the agent had left them, it has not come back.
    fn after(self, before: Snapshot) -> Self {
        Snapshot { alive: before.alive, left: self.left || before.left, ..self }
    }
}

/// Writes the current state of the pool to the file.
pub async fn save<K: MachineKind>(handle: &Handle<K>, path: &Path) {
    /// Only one task writes at a time, so that the last file written is the newest.
    static TURN: Mutex<()> = Mutex::const_new(());
    let turn = TURN.lock().await;
    let look = handle.with(|machine, _| (Snapshot::of(machine.pool()), machine.pool().members().nth(1).is_some()));
    let Ok((snapshot, has_met)) = look.await else { return };
    let file = path.to_owned();
    // Disks can be slow, and gossip must not wait for them.
    let written = spawn_blocking(move || {
        let _turn = turn;
        fs::create_dir_all(file.parent().unwrap_or(Path::new(".")))?;
        let snapshot = if has_met { snapshot } else { snapshot.after(Snapshot::load(Some(&file))) };
        whole_file::write(&file, snapshot.text().as_bytes())
    });
    let written = written.await.unwrap_or_else(|error| Err(error.into()));
    if let Err(error) = written {
        log::warn!("{}: {error}; a restart will not find the members by itself", path.display());
    }
}

/// Keeps the file up to date until the agent ends.
pub async fn follow<K: MachineKind>(handle: Handle<K>, path: PathBuf) {
    let mut notices = handle.subscribe();
    loop {
        match notices.recv().await {
            Ok(Notice::Member(..) | Notice::User { .. } | Notice::Lagged) | Err(RecvError::Lagged(_)) => {}
            Ok(Notice::Local | Notice::Keys | Notice::Trouble { .. }) => continue,
            Err(RecvError::Closed) => return,
        }
        tokio::time::sleep(WRITE_DELAY).await;
        notices = notices.resubscribe();
        save(&handle, &path).await;
    }
}

/// Returns seeds in the order in which `dial` reaches them, so that machines that are off cause no delay.
struct Reached<D> {
    waiting: VecDeque<SocketAddr>,
    dial: D,
    dialled: JoinSet<Option<SocketAddr>>,
}

impl<D: Fn(SocketAddr) -> F, F: Future<Output = bool> + Send + 'static> Reached<D> {
    fn new(seeds: Vec<SocketAddr>, dial: D) -> Self {
        Reached { waiting: seeds.into(), dial, dialled: JoinSet::new() }
    }

    async fn next(&mut self) -> Option<SocketAddr> {
        loop {
            while self.dialled.len() < AT_ONCE
                && let Some(seed) = self.waiting.pop_front()
            {
                let reached = (self.dial)(seed);
                self.dialled.spawn(async move { reached.await.then_some(seed) });
            }
            if let Ok(Some(seed)) = self.dialled.join_next().await? {
                return Some(seed);
            }
        }
    }
}

/// Returns the incarnation to start with: the number of seconds since 2020, or 0 if the system's clock is not set.
///
/// This is higher than in any earlier run under this name. So members that still consider this agent dead accept its
/// return at once. They would ignore a lower incarnation, and the agent would only learn of that from the next
/// push/pull.
pub fn incarnation() -> u32 {
    const YEAR_2020: u64 = 1_577_836_800;
    let now = unix_now();
    u32::try_from(now.as_secs().saturating_sub(YEAR_2020)).unwrap_or(0)
}

/// The pauses before further attempts to join a member that accepts connections. They end well before the ten seconds after which
/// a leader takes a missing board for dead.
const REJOIN_PAUSES: [Duration; 3] = [Duration::from_millis(250), Duration::from_secs(1), Duration::from_secs(3)];

/// Joins the members of the last run until all that can be reached are members again. Usually one of them is enough,
/// because it knows all others. But a device knows only some members, and members that are not found in time are
/// removed from the catalog. The core joins one seed after the other, so we test in parallel which ones can be reached.
pub async fn rejoin<K: MachineKind>(handle: Handle<K>, seeds: Vec<Seed>) {
    if seeds.is_empty() {
        return;
    }
    let names: HashMap<SocketAddr, String> = seeds.into_iter().map(|seed| (seed.address, seed.name)).collect();
    let name = |seed: &SocketAddr| names.get(seed).map_or("", String::as_str);
    let dial = async |seed| matches!(timeout(DIAL_TIMEOUT, tcp_to(seed, None)).await, Ok(Ok(_)));
    let mut reached = Reached::new(names.keys().copied().collect(), dial);
    let mut known = HashSet::new();
    let mut failed = Vec::new();
    while let Some(seed) = reached.next().await {
        if known.contains(&seed) {
            continue;
        }
        match join_one(&handle, name(&seed), seed).await {
            Some(members) => known = members,
            None => failed.push(seed),
        }
        reached.waiting.retain(|seed| !known.contains(seed));
    }
    // A board accepts one connection at a time, and may still have been closing that of the test.
    for pause in REJOIN_PAUSES {
        failed.retain(|seed| !known.contains(seed));
        if failed.is_empty() {
            break;
        }
        tokio::time::sleep(pause).await;
        for seed in &failed {
            if !known.contains(seed)
                && let Some(members) = join_one(&handle, name(seed), *seed).await
            {
                known = members;
            }
        }
    }
    if known.is_empty() {
        log::warn!("serf: Failed to re-join any previously known node");
    }
}

/// Returns the addresses of all live members if the join has worked.
async fn join_one<K: MachineKind>(handle: &Handle<K>, name: &str, seed: SocketAddr) -> Option<HashSet<SocketAddr>> {
    let text = seed.to_string();
    log::info!("serf: Attempting re-join to previously known node: {name}: {seed}");
    let joined =
        handle.finish(move |machine, now| machine.command(now, Command::Join { seed: &text, ignore_old: true })).await;
    match joined {
        Ok(Outcome::Joined(1..)) => {
            log::info!("serf: Re-joined to previously known node: {name}: {seed}");
            let mut members = handle.with(|machine, _| addresses(machine.pool())).await.ok()?;
            members.insert(seed);
            Some(members)
        }
        Ok(_) => None,
        Err(error) => {
            log::debug!("joining {seed} again: {error}");
            None
        }
    }
}

fn addresses(pool: &Pool<'_>) -> HashSet<SocketAddr> {
    pool.members().filter(|member| member.status == MemberStatus::Alive).map(|member| member.address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn rejoining_continues_after_a_member_that_knows_no_others() {
        let start = crate::driver::tests::start;
        let (node, b, c) = (start("a", None).await, start("b", None).await, start("c", None).await);
        let seeds = [b.address, c.address].map(|address| Seed { name: "n".into(), address });
        rejoin(node.handle.clone(), seeds.into()).await;
        let members = node.handle.with(|pool, _| addresses(pool)).await.unwrap();
        assert!(members.contains(&b.address) && members.contains(&c.address), "{members:?}");
    }

    #[test]
    fn what_is_written_is_read_again() {
        let mut snapshot = Snapshot { clocks: Clocks { member: 5, event: 9, query: 2 }, ..Snapshot::default() };
        snapshot.alive.insert("n 1".into(), "10.0.0.1:8301".parse().unwrap());
        snapshot.alive.insert("n2".into(), "[fd00::2]:8301".parse().unwrap());
        assert_eq!(Snapshot::parse(&snapshot.text()), snapshot);
        assert_eq!(snapshot.seeds(false).len(), 2);
        snapshot.left = true;
        assert_eq!(Snapshot::parse(&snapshot.text()), snapshot);
        assert_eq!((snapshot.seeds(false).len(), snapshot.seeds(true).len()), (0, 2));
    }

    #[tokio::test]
    async fn an_agent_without_other_members_preserves_the_last_ones() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("local.snapshot");
        for left in [false, true] {
            let mut before = Snapshot { left, ..Snapshot::default() };
            before.alive.insert("n1".into(), "10.0.0.1:8301".parse().unwrap());
            fs::write(&path, before.text()).unwrap();
            // This agent starts without `-rejoin`, and meets no other member.
            let alone = crate::driver::tests::start("s", None).await;
            save(&alone.handle, &path).await;
            let after = Snapshot::load(Some(&path));
            assert_eq!((after.left, &after.alive), (left, &before.alive));
        }
        let (a, b) = (crate::driver::tests::start("a", None).await, crate::driver::tests::start("b", None).await);
        rejoin(a.handle.clone(), vec![Seed { name: "b".into(), address: b.address }]).await;
        save(&a.handle, &path).await;
        let after = Snapshot::load(Some(&path));
        assert_eq!((after.left, after.alive.keys().map(String::as_str).collect()), (false, vec!["b"]));
    }

    #[tokio::test(start_paused = true)]
    async fn unreachable_members_do_not_delay_rejoining() {
        let seed = |host| SocketAddr::from(([10, 0, 0, host], 8301));
        let dial = move |to| async move {
            match to {
                to if to == seed(10) => true,
                to if to < seed(5) => std::future::pending().await,
                _ => false,
            }
        };
        let mut reached = Reached::new((1..=60).map(seed).collect(), dial);
        assert_eq!(timeout(DIAL_TIMEOUT, reached.next()).await, Ok(Some(seed(10))));
    }

    /// Everything except the disk runs in a single thread here, as in a client.
    #[tokio::test]
    async fn a_slow_disk_does_not_hold_up_gossip() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("local.snapshot");
        // Opening a pipe for writing blocks until there is a reader.
        let draft = folder.path().join("local.snapshot.new");
        rustix::fs::mkfifoat(rustix::fs::CWD, &draft, rustix::fs::Mode::RWXU).unwrap();
        let node = crate::driver::tests::start("s", None).await;
        let (go_on, told) = std::sync::mpsc::channel();
        let disk = std::thread::spawn(move || {
            let in_time = told.recv_timeout(Duration::from_secs(30)).is_ok();
            fs::read(draft).unwrap();
            in_time
        });
        let gossip = async {
            for _ in 0..100 {
                node.handle.with(|_, _| ()).await.unwrap();
            }
            // The receiver has given up if gossip had to wait for the disk.
            let _ = go_on.send(());
        };
        tokio::join!(save(&node.handle, &path), gossip);
        assert!(disk.join().unwrap());
    }

    #[test]
    fn serfs_own_log_is_understood() {
        let text = "alive: a 10.0.0.1:8301\nclock: 3\nalive: b 10.0.0.2:8301\nnot-alive: a\nleave\nevent-clock: 7\n\
                    coordinate: {\"Vec\":[0]}\nalive: c 10.0.0.3:8301\nclock: 2\nalive: broken\nnonsense\n";
        let snapshot = Snapshot::parse(text);
        assert_eq!(snapshot.alive.keys().collect::<Vec<_>>(), ["b", "c"]);
        assert_eq!(snapshot.clocks, Clocks { member: 3, event: 7, query: 0 });
        assert!(!snapshot.left, "it was started again after it had left");
    }
}
