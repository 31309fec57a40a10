//! What else a board does while it downloads an OTA update.

use core::task::Poll;

use super::*;
use crate::wire::rpc::control::{IDENTIFY, pack};

/// Each read takes this long. It is also the interval at which firmware asks its [`Finder`].
const STEP: Duration = Duration::from_millis(20);
/// The key of all chunks.
const CHUNK: &str = "d";

/// A board with its server: gossiping, with one connection, or remote.
pub(super) trait Board {
    /// Its agent, and the time.
    fn agent(&mut self) -> (&mut Agent<'static>, Instant);
    fn server(&mut self) -> &mut Server;
    /// Tells the board that a request waits.
    fn wake(&mut self);
    /// Lets time pass, and then answers the calls under way. Returns the keys whose values were reported.
    fn step(&mut self, span: Duration) -> Vec<String>;
}

impl Board for World {
    fn agent(&mut self) -> (&mut Agent<'static>, Instant) {
        (&mut self.agent, self.now)
    }

    fn server(&mut self) -> &mut Server {
        &mut self.server
    }

    fn wake(&mut self) {
        self.ping(u32::MAX);
    }

    fn step(&mut self, span: Duration) -> Vec<String> {
        self.now += span;
        self.agent.handle_timeout(self.now);
        self.pump();
        std::mem::take(&mut self.watched_keys)
    }
}

/// A board that watches two keys, and asks for the next chunk as soon as it has one.
struct Download<B> {
    board: B,
    chunks: usize,
    /// The other keys whose values were reported.
    reported: Vec<String>,
}

impl<B: Board> Download<B> {
    /// Returns when the download has run for 10 s.
    fn begin(mut board: B) -> Self {
        board.server().index = 5;
        let (agent, now) = board.agent();
        agent.command(now, Command::Watch { key: "a/b" }).unwrap();
        agent.watch_second(now, "c").unwrap();
        agent.watch_for_updates(now, CHUNK).unwrap();
        let mut download = Download { board, chunks: 0, reported: vec![] };
        download.count_chunks(secs(10));
        download.reported.clear();
        download
    }

    fn step(&mut self) {
        for key in self.board.step(STEP) {
            if key == CHUNK {
                self.chunks += 1;
                let (agent, now) = self.board.agent();
                agent.watch_for_updates(now, CHUNK).unwrap();
            } else {
                self.reported.push(key);
            }
        }
    }

    fn count_chunks(&mut self, span: Duration) -> usize {
        let before = self.chunks;
        let end = self.board.agent().1 + span;
        while self.board.agent().1 < end {
            self.step();
        }
        self.chunks - before
    }

    /// Downloads until `is_done`, which must not take longer than `limit`.
    fn until(&mut self, what: &str, limit: Duration, mut is_done: impl FnMut(&mut Self) -> bool) {
        let end = self.board.agent().1 + limit;
        while !is_done(self) {
            assert!(self.board.agent().1 < end, "{what} takes longer than {limit:?}");
            self.step();
        }
    }
}

/// Tests everything that shares a connection with the download, each on a new board.
pub(super) fn starves_nothing<B: Board>(board: fn() -> B) {
    keys_are_reported(Download::begin(board()));
    a_service_is_found(Download::begin(board()));
    a_request_is_obeyed(Download::begin(board()));
    a_check_is_synced(Download::begin(board()));
    a_refused_key_does_not_slow_it_down(Download::begin(board()));
}

fn keys_are_reported(mut download: Download<impl Board>) {
    for index in 6..9 {
        download.board.server().entry = Some(("new".into(), index));
        download.board.server().index = index;
        download.until("a change of both keys", secs(6), |download| download.reported.len() == 2);
        download.reported.sort();
        assert_eq!(std::mem::take(&mut download.reported), ["a/b", "c"]);
    }
}

fn a_service_is_found(mut download: Download<impl Board>) {
    let nodes = json!({"Nodes": [{"Node": {"Node": "a", "Address": "10.1.1.1"}, "Service": {"Port": 1883}}]});
    download.board.server().canned.insert("ExecuteRemote", nodes);
    let mut finder = Finder::new();
    let since = download.board.agent().1;
    download.until("a search", secs(1), |download| {
        let (agent, now) = download.board.agent();
        let Poll::Ready(found) = finder.poll(agent, now, "mqtt", since) else { return false };
        assert_eq!(found.unwrap().address.to_string(), "10.1.1.1:1883");
        true
    });
    assert!(download.count_chunks(secs(1)) > 0);
}

fn a_request_is_obeyed(mut download: Download<impl Board>) {
    download.board.server().requests.push(pack(7, IDENTIFY, 30));
    download.board.wake();
    download.until("a request", secs(2), |download| download.board.agent().0.take_request().is_some());
}

fn a_check_is_synced(mut download: Download<impl Board>) {
    let (agent, now) = download.board.agent();
    agent.command(now, Command::RegisterCheck(&CheckDef { id: "door", ..check(TTL) })).unwrap();
    for (health, status) in [(Health::Passing, "passing"), (Health::Critical, "critical")] {
        let (agent, now) = download.board.agent();
        agent.command(now, Command::UpdateTtl { id: "door", health, output: "" }).unwrap();
        download.until("a check's new status", secs(1), |download| {
            download.board.server().checks.get("door").is_some_and(|check| check["Status"] == status)
        });
    }
}

fn a_refused_key_does_not_slow_it_down(mut download: Download<impl Board>) {
    download.board.server().denied_key = Some("c");
    download.board.server().calls.clear();
    let chunks = download.count_chunks(secs(60));
    let steps = (secs(60).as_micros() / STEP.as_micros()) as usize;
    assert!(chunks > steps * 9 / 10, "{chunks} chunks in {steps} steps");
    let refused = download.board.server().calls.iter().filter(|(_, args)| args["Key"] == "c").count();
    assert!((2..=5).contains(&refused), "{refused} refused reads in a minute");
}

#[test]
fn a_download_starves_nothing_on_a_gossiping_board() {
    starves_nothing(World::board);
}

#[test]
fn a_download_starves_nothing_on_a_board_with_one_connection() {
    starves_nothing(|| {
        let mut world = World::board();
        world.agent.poll_watched_keys(world.now);
        world
    });
}
