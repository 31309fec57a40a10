//! Tests of consensus as the rest of the program uses it, with real threads, sockets and files.

mod damage;
mod disk;
mod membership;

use std::{
    collections::BTreeMap,
    io::{Read, Write},
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
    time::Duration,
};

use agent_base::{connect::tcp_connector, model::MAX_COMMAND};
use bytes::Bytes;
use tokio::{io::AsyncReadExt, net::TcpListener, time::timeout};

use super::{
    faulty_disk::{Fault, MemoryDisk},
    *,
};

/// Long enough for any election or transfer of these tests on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The default of `raft_multiplier`. With 1, a leader steps down if a busy machine holds its followers up for a second.
const MULTIPLIER: u32 = 5;

/// A map of names to values. `name=value` sets a value. The answer to every command is its index.
#[derive(Default)]
struct Map {
    values: BTreeMap<String, String>,
    shared: Arc<Mutex<BTreeMap<String, String>>>,
}

impl StateMachine for Map {
    fn apply(&mut self, index: u64, _unix_millis: u64, command: &Bytes) -> Result<CommandAnswer, UnknownCommand> {
        let text = String::from_utf8_lossy(command);
        if let Some((name, value)) = text.split_once('=') {
            self.values.insert(name.into(), value.into());
            self.shared.lock().expect("no panics").insert(name.into(), value.into());
        }
        Ok(index.to_string().into_bytes().into())
    }

    fn is_being_replaced(&self) -> bool {
        self.values.get("restore").is_some_and(|value| value == "begun")
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(View(self.values.clone()))
    }

    fn restore(&mut self, reader: &mut dyn Read) -> Result<(), RestoreError> {
        let mut text = String::new();
        reader.read_to_string(&mut text).map_err(|error| RestoreError(error.to_string()))?;
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        self.values = pairs.map(|(name, value)| (name.into(), value.into())).collect();
        *self.shared.lock().expect("no panics") = self.values.clone();
        Ok(())
    }
}

struct View(BTreeMap<String, String>);

impl SnapshotSource for View {
    fn write_to(self: Box<Self>, out: &mut dyn Write) -> std::io::Result<()> {
        self.0.iter().try_for_each(|(name, value)| writeln!(out, "{name}={value}"))
    }
}

/// A server with its listener.
struct Running {
    raft: Raft,
    server: Server,
    values: Arc<Mutex<BTreeMap<String, String>>>,
    listener: tokio::task::JoinHandle<()>,
}

impl Running {
    async fn start(number: u64, directory: &Path) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        Self::start_on(number, directory, listener, |_| {}).await
    }

    async fn start_on(number: u64, directory: &Path, listener: TcpListener, adjust: impl FnOnce(&mut Config)) -> Self {
        let disk = Directory::open(directory.join(number.to_string())).expect("a directory");
        Self::start_with(number, Arc::new(disk), listener, adjust)
    }

    fn start_with(number: u64, disk: Arc<dyn Disk>, listener: TcpListener, adjust: impl FnOnce(&mut Config)) -> Self {
        let address = listener.local_addr().expect("bound");
        let server = server(number, address);
        let mut config = Config::new(server.clone(), MULTIPLIER, number);
        config.answer_timeout = TIMEOUT;
        adjust(&mut config);
        let machine = Map::default();
        let values = machine.shared.clone();
        let allowed = Arc::new(|ip: IpAddr| ip.is_loopback());
        let raft = Raft::open(config, disk, machine, tcp_connector(std::net::Ipv4Addr::UNSPECIFIED.into()), allowed)
            .expect("opens");
        let accepting = raft.clone();
        let listener = tokio::spawn(async move {
            while let Ok((mut stream, peer)) = listener.accept().await {
                assert_eq!(stream.read_u8().await.ok(), Some(1));
                accepting.accept(stream, peer);
            }
        });
        Self { raft, server, values, listener }
    }

    async fn stop(self) {
        self.raft.stop().await;
        self.listener.abort();
        let _ = self.listener.await;
    }

    async fn wait_for(&self, what: &str, mut holds: impl FnMut(&Status) -> bool) {
        let mut changes = self.raft.status_changes();
        let waited = timeout(TIMEOUT, changes.wait_for(|status| holds(status))).await;
        assert!(waited.is_ok_and(|result| result.is_ok()), "{what}: {:?}", self.raft.status());
    }

    fn value(&self, name: &str) -> Option<String> {
        self.values.lock().expect("no panics").get(name).cloned()
    }
}

fn server(number: u64, address: SocketAddr) -> Server {
    let id = format!("00000000-0000-4000-8000-{number:012}");
    Server { id, name: format!("s{number}"), address, suffrage: Suffrage::Voter }
}

async fn leader(servers: &[Running]) -> usize {
    timeout(TIMEOUT, async {
        loop {
            let leads = |running: &Running| running.raft.status().role == Role::Leader;
            if let Some(position) = servers.iter().position(leads) {
                return position;
            }
            let mut changes: Vec<_> = servers.iter().map(|running| running.raft.leader_changes()).collect();
            let any = changes.iter_mut().map(|changes| Box::pin(changes.changed()));
            let _ = timeout(Duration::from_millis(200), futures_any(any)).await;
        }
    })
    .await
    .expect("a leader within the time")
}

/// The first of several futures to end.
async fn futures_any<F: Future + Unpin>(futures: impl Iterator<Item = F>) {
    let mut futures: Vec<F> = futures.collect();
    std::future::poll_fn(|context| {
        let ready = futures.iter_mut().any(|future| std::pin::Pin::new(future).poll(context).is_ready());
        if ready { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    })
    .await;
}

async fn cluster(directory: &Path, count: u64) -> Vec<Running> {
    let mut servers = Vec::new();
    for number in 1..=count {
        servers.push(Running::start(number, directory).await);
    }
    let members: Vec<Server> = servers.iter().map(|running| running.server.clone()).collect();
    // Only one server begins a cluster, as in the agent. Each that does stands for election at once, and a later election
    // would depose the first leader.
    servers[0].raft.bootstrap(members).await.expect("bootstraps");
    for running in &servers {
        running.wait_for("is in the cluster", |status| status.leader.is_some() && status.applied_index > 1).await;
    }
    servers
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_server_elects_itself_at_once_and_keeps_its_log() {
    let directory = tempfile::tempdir().expect("a directory");
    let servers = cluster(directory.path(), 1).await;
    let [only] = &servers[..] else { panic!("one server") };
    only.wait_for("leads", |status| status.role == Role::Leader).await;
    let index = only.raft.propose(b"a=1".to_vec()).await.expect("commits");
    assert_eq!(index, b"3", "1 is the configuration, 2 the leader's first entry");
    assert_eq!(only.raft.read_barrier().await, Ok(3));
    assert_eq!(only.raft.lease_read().await, Ok(3));
    assert!(only.raft.last_contact().is_some());
    for running in servers {
        running.stop().await;
    }

    let again = Running::start(1, directory.path()).await;
    again.wait_for("leads", |status| status.role == Role::Leader).await;
    again.raft.read_barrier().await.expect("leads");
    assert_eq!(again.value("a").as_deref(), Some("1"));
    // A second bootstrap changes nothing.
    again.raft.bootstrap(vec![server(9, "127.0.0.1:9".parse().expect("an address"))]).await.expect("no effect");
    assert_eq!(again.raft.servers().len(), 1);
    again.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_servers_elect_replicate_and_survive_the_leader() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut servers = cluster(directory.path(), 3).await;
    let first = leader(&servers).await;
    for number in 0..20 {
        servers[first].raft.propose(format!("k{number}=v{number}").into_bytes()).await.expect("commits");
    }
    let reached = servers[first].raft.status().applied_index;
    for running in &servers {
        running.wait_for("applies all", |status| status.applied_index >= reached).await;
        assert_eq!(running.value("k19").as_deref(), Some("v19"));
    }
    let follower = &servers[(first + 1) % 3];
    let refused = follower.raft.propose(b"x=1".to_vec()).await;
    assert_eq!(refused, Err(ProposeError::NotLeader { leader: Box::new(servers[first].server.clone()) }));
    assert!(follower.raft.last_contact().is_some());

    servers.remove(first).stop().await;
    let second = leader(&servers).await;
    let leader = &servers[second];
    leader.raft.propose(b"after=1".to_vec()).await.expect("two of three are a majority");
    assert_eq!(leader.value("k7").as_deref(), Some("v7"));
    assert!(leader.raft.lease_read().await.is_ok());
    for running in servers {
        running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn proposals_made_together_share_a_sync() {
    let disk = MemoryDisk::new(1);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let running = Running::start_with(1, Arc::new(disk.clone()), listener, |_| {});
    running.raft.bootstrap(vec![running.server.clone()]).await.expect("bootstraps");
    running.wait_for("leads", |status| status.role == Role::Leader).await;
    running.raft.read_barrier().await.expect("leads");

    // While a command is being carried out, 500 more queue up.
    let mut proposals: Vec<_> =
        (0..=500).map(|number| Box::pin(running.raft.propose(format!("k{number}=v").into_bytes()))).collect();
    let mut context = Context::from_waker(Waker::noop());
    let before = disk.syncs();
    let synced = {
        let _busy = running.values.lock().expect("no panics");
        assert!(proposals[0].as_mut().poll(&mut context).is_pending());
        let patience = std::time::Instant::now() + TIMEOUT;
        while disk.syncs() == before && std::time::Instant::now() < patience {
            std::thread::yield_now();
        }
        assert!(proposals[1..].iter_mut().all(|proposal| proposal.as_mut().poll(&mut context).is_pending()));
        disk.syncs()
    };
    assert_eq!(synced, before + 1);
    for proposal in proposals {
        proposal.await.expect("commits");
    }
    assert_eq!(disk.syncs(), synced + 1, "one sync for all of them");
    assert_eq!(running.values.lock().expect("no panics").len(), 501);
    let large = vec![b'x'; 3 << 20];
    assert!(matches!(running.raft.propose(large).await, Err(ProposeError::TooLarge { .. })));
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_commands_count_towards_the_queue_limit() {
    let disk = MemoryDisk::new(1);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let running = Running::start_with(1, Arc::new(disk.clone()), listener, |_| {});
    running.raft.bootstrap(vec![running.server.clone()]).await.expect("bootstraps");
    running.wait_for("leads", |status| status.role == Role::Leader).await;
    running.raft.read_barrier().await.expect("leads");

    let mut context = Context::from_waker(Waker::noop());
    // The caller gives up at once.
    let mut propose = |command: Vec<u8>| Box::pin(running.raft.propose(command)).as_mut().poll(&mut context);
    let before = disk.syncs();
    {
        let _hangs = running.values.lock().expect("no panics");
        assert!(propose(b"a=1".to_vec()).is_pending());
        let patience = std::time::Instant::now() + TIMEOUT;
        while disk.syncs() == before && std::time::Instant::now() < patience {
            std::thread::yield_now();
        }
        let refused = (0..64).map(|_| propose(vec![0; MAX_COMMAND])).find(Poll::is_ready);
        assert_eq!(refused, Some(Poll::Ready(Err(ProposeError::Busy))));
    }
    let again = timeout(TIMEOUT, async {
        while running.raft.propose(b"b=1".to_vec()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    again.await.expect("there is room again");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_of_unknown_servers_are_closed() {
    use tokio::io::AsyncWriteExt;

    use super::codec::{Hello, Wire};

    let directory = tempfile::tempdir().expect("a directory");
    let running = cluster(directory.path(), 1).await.remove(0);
    // Until it leads, this server belongs to no cluster, so it would not refuse a server of another cluster.
    running.wait_for("leads", |status| status.role == Role::Leader).await;
    running.raft.propose(b"a=1".to_vec()).await.expect("leads");
    let address = running.server.address;
    let hello = |from: Server, to: u64| Wire::Hello(Hello { from, to, recovery: None }).emit();
    let of_another_time = Hello {
        from: server(9, "127.0.0.1:8300".parse().expect("an address")),
        to: running.server.raft_id(),
        recovery: Some(7),
    };
    let stranger = server(9, "192.0.2.1:8300".parse().expect("an address"));
    let own = running.server.raft_id();
    let frames = [
        vec![0xff; 64],
        vec![0xff, 0xff, 0xff, 0xff],
        // Well-formed frames, but with the wrong receiver, with this server's own id, with an address outside the
        // pool, and from a cluster that was recovered, which this one was not.
        framed(&hello(stranger.clone(), own ^ 1)),
        framed(&hello(running.server.clone(), own)),
        framed(&hello(stranger, own)),
        framed(&Wire::Hello(of_another_time).emit()),
    ];
    for bytes in frames {
        let mut stream = tokio::net::TcpStream::connect(address).await.expect("listens");
        stream.write_all(&[1]).await.expect("connected");
        stream.write_all(&bytes).await.expect("connected");
        let mut rest = Vec::new();
        // The connection is closed without an answer. It is reset if bytes were left unread.
        let closed = timeout(TIMEOUT, stream.read_to_end(&mut rest)).await.expect("closed in time");
        assert!(closed.is_err() || rest.is_empty());
    }
    running.stop().await;
}

fn framed(payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_le_bytes()[..], payload].concat()
}

/// Version 1 has written the directory `tests/raft-v1`. It has two snapshots, segments, and one more entry. All later
/// versions must be able to open it, so it must never be replaced.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_versions_directory_opens() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/raft-v1");
    let directory = tempfile::tempdir().expect("a directory");
    let copy = directory.path().join("1");
    std::fs::create_dir(&copy).expect("empty");
    for file in std::fs::read_dir(&fixture).expect("committed") {
        let file = file.expect("readable");
        std::fs::copy(file.path(), copy.join(file.file_name())).expect("room");
    }
    let running = Running::start(1, directory.path()).await;
    running.wait_for("leads", |status| status.role == Role::Leader).await;
    running.raft.read_barrier().await.expect("leads");
    for number in 0..21 {
        assert_eq!(running.value(&format!("k{number}")), Some(format!("v{number}")));
    }
    running.stop().await;
}
