//! The board's rules for the encrypted channel, and the tag that says why it cannot register.

use super::*;
use crate::wire::channel::{self as wire, HELLO, Keys, Opener, RecordBuffer, Refusal, Sealer};

const TOKEN: &str = "5f1c0a52-9d3e-4b7a-8c21-6e0f4d2b9a17";

/// How a server treats new connections.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Manner {
    /// It serves the channel and plain text.
    Serves,
    /// It refuses the channel, and serves plain text.
    Refuses(Refusal),
    /// It refuses the channel, and closes plain connections.
    DemandsTls(Refusal),
    /// It accepts the channel without having the token.
    Pretends,
    /// It changes a bit of each reply.
    Damages,
    /// It closes the channel in the middle of each reply.
    Cuts,
    Unreachable,
}

/// The server's side of a connection.
struct Line {
    host: u8,
    is_encrypted: bool,
    ciphers: Option<(Sealer, Opener)>,
    record: RecordBuffer,
    /// What has arrived of the hello or of a call.
    bytes: Vec<u8>,
}

/// A board, and servers at 10.0.0.`host` that share a catalog.
struct Site {
    world: World,
    manners: BTreeMap<u8, Manner>,
    lines: BTreeMap<StreamId, Line>,
    /// The server of each connection, and whether it was for the channel.
    dialled: Vec<(u8, bool)>,
    hellos: Vec<[u8; HELLO]>,
    /// All bytes that the board has sent to servers.
    traffic: Vec<u8>,
}

impl Site {
    /// A board with a service, but without entropy.
    fn unseeded(mode: ChannelMode, token: &'static str) -> Self {
        let mut world = World::new(true);
        let (agent, now) = (&mut world.agent, world.now);
        agent.set_tokens(now, token, token);
        agent.use_channel(now, Box::leak(Box::new([ChannelSlot::EMPTY; 2])));
        agent.set_channel_mode(now, mode);
        agent.publish_sync_problems();
        // Its call needs two records.
        let tags = ["x"; 200];
        agent.command(now, Command::Register(&ServiceDef { tags: &tags, ..ServiceDef::new("web", 80) })).unwrap();
        let (manners, lines) = (BTreeMap::new(), BTreeMap::new());
        Site { world, manners, lines, dialled: vec![], hellos: vec![], traffic: vec![] }
    }

    fn new(mode: ChannelMode, token: &'static str) -> Self {
        let mut site = Site::unseeded(mode, token);
        site.world.agent.add_entropy(site.world.now, &[1; 32]);
        site
    }

    fn with(mut self, host: u8, has_tag: bool, manner: Manner) -> Self {
        self.manners.insert(host, manner);
        let tags = [("role", "consul"), ("dc", "dc1"), ("port", "8300"), ("use_tls", "1"), (wire::SERVER_TAG, "1")];
        self.world.hear_of(&format!("s{host}"), host, &tags[..4 + usize::from(has_tag)]);
        self
    }

    /// Changes how a server behaves. It closes its channels, as it does when their token is no longer valid.
    fn change(&mut self, host: u8, manner: Manner) {
        self.manners.insert(host, manner);
        let ids = self.lines.iter().filter(|(_, line)| line.host == host && line.is_encrypted).map(|(id, _)| *id);
        ids.collect::<Vec<_>>().into_iter().for_each(|id| self.close(id));
    }

    fn input(&mut self, id: StreamId, input: StreamInput<'_>) {
        self.world.agent.handle_stream(self.world.now, id, input);
    }

    fn close(&mut self, id: StreamId) {
        self.lines.remove(&id);
        self.input(id, StreamInput::Eof);
    }

    /// Does everything that the board asks for, and returns its next deadline.
    fn pump(&mut self) -> Option<Instant> {
        let mut buf = [0; MAX_DATAGRAM];
        loop {
            match self.world.agent.poll_output(&mut buf) {
                Output::Wait { until, .. } => return until,
                Output::Connect { id, to: Target::Address(to), purpose, .. } if to.port() == 8300 => {
                    let (host, is_encrypted) = (crate::net::mapped(to.ip())[15], purpose == Purpose::Gossip);
                    self.dialled.push((host, is_encrypted));
                    if self.manners[&host] == Manner::Unreachable {
                        self.input(id, StreamInput::Failed);
                        continue;
                    }
                    let line = Line { host, is_encrypted, ciphers: None, record: RecordBuffer::EMPTY, bytes: vec![] };
                    self.lines.insert(id, line);
                    self.input(id, StreamInput::Open);
                }
                Output::Connect { id, .. } => self.input(id, StreamInput::Failed),
                Output::Writable { id } => self.receive(id),
                Output::Close { id } => drop(self.lines.remove(&id)),
                Output::Event(Event::Watched { value, octets, .. }) => {
                    self.world.watched.push((value.map(|value| String::from_utf8(value.into()).unwrap()), octets));
                }
                _ => {}
            }
        }
    }

    fn receive(&mut self, id: StreamId) {
        let Some(line) = self.lines.get_mut(&id) else { return };
        let mut piece = [0; 7];
        while let len @ 1.. = self.world.agent.fill_stream(self.world.now, id, &mut piece) {
            let mut data = &piece[..len];
            self.traffic.extend(data);
            match &mut line.ciphers {
                Some((_, opener)) => {
                    while let Some(plaintext) = opener.open(&mut line.record, &mut data).unwrap() {
                        line.bytes.extend(plaintext);
                    }
                }
                None => line.bytes.extend(data),
            }
        }
        self.answer(id);
    }

    fn answer(&mut self, id: StreamId) {
        let Some(line) = self.lines.get_mut(&id).filter(|line| !line.bytes.is_empty()) else { return };
        let manner = self.manners[&line.host];
        let (reply, closes) = match (&mut line.ciphers, manner) {
            (None, _) if line.is_encrypted => {
                let hello: [u8; HELLO] = core::mem::take(&mut line.bytes).try_into().unwrap();
                self.hellos.push(hello);
                let (answer, sealer, opener) = wire::respond(&Keys::of(TOKEN), "dc1", &hello, [9; 32]).unwrap();
                line.ciphers = Some((sealer, opener));
                match manner {
                    Manner::Refuses(why) | Manner::DemandsTls(why) => (vec![why as u8], true),
                    Manner::Pretends => ([&[0], &answer[..32], &[0; 16]].concat(), false),
                    _ => ([&[0], &answer[..]].concat(), false),
                }
            }
            (None, Manner::DemandsTls(_)) => (vec![], true),
            (ciphers, _) => {
                let Some((_, mut reply)) = self.world.server.answer(&line.bytes) else { return };
                line.bytes.clear();
                if let Some((sealer, _)) = ciphers {
                    let (mut record, plaintext) = (RecordBuffer::EMPTY, core::mem::take(&mut reply));
                    for piece in plaintext.chunks(wire::MAX_PLAINTEXT) {
                        sealer.seal(piece, &mut record);
                        reply.extend(record.as_bytes());
                    }
                }
                reply[10] ^= u8::from(manner == Manner::Damages);
                reply.truncate(reply.len() - usize::from(manner == Manner::Cuts));
                (reply, manner == Manner::Cuts)
            }
        };
        reply.chunks(self.world.piece).for_each(|piece| self.input(id, StreamInput::Data(piece)));
        if closes {
            self.close(id);
        }
    }

    fn run(&mut self, seconds: u64) {
        let end = self.world.now + secs(seconds);
        for _ in 0..100_000 {
            let Some(next) = self.pump().filter(|next| *next <= end) else {
                self.world.now = end;
                return;
            };
            self.world.now = self.world.now.max(next);
            self.world.agent.handle_timeout(self.world.now);
        }
        panic!("time does not pass");
    }

    fn is_registered(&self) -> bool {
        self.world.server.services.contains_key("web")
    }

    fn has_revealed(&self, text: &str) -> bool {
        self.traffic.windows(text.len()).any(|window| window == text.as_bytes())
    }

    /// The problem, as the board and its tag tell it.
    fn problem(&self) -> Option<SyncProblem> {
        let own = self.world.agent.pool().local();
        assert_eq!(own.tag("role"), Some("node"));
        assert_eq!(own.tag(SyncProblem::TAG), self.world.agent.sync_problem().map(SyncProblem::as_str));
        self.world.agent.sync_problem()
    }
}

#[test]
fn calls_and_a_watch_have_a_channel_each_and_reveal_nothing() {
    for piece in [1, 5, 2000] {
        let mut site = Site::new(ChannelMode::Required, TOKEN).with(1, true, Manner::Serves);
        site.world.piece = piece;
        (site.world.server.entry, site.world.server.index) = (Some(("warm".into(), 3)), 3);
        site.world.agent.command(site.world.now, Command::Watch { key: "a/b" }).unwrap();
        site.run(40);
        assert!(site.is_registered() && site.world.agent.has_channel());
        assert_eq!(site.world.watched, [(Some("warm".into()), 4)]);
        assert_eq!(site.dialled, [(1, true); 2], "consecutive calls share a connection");
        assert_eq!(site.world.server.calls[0].1["Token"], TOKEN);
        assert!(!site.has_revealed(TOKEN) && !site.has_revealed("Catalog") && !site.has_revealed("a/b"));
        assert_ne!(site.hellos[0], site.hellos[1]);
        assert_eq!(site.problem(), None);
    }
}

#[test]
fn slow_reads_of_one_key_after_another_share_a_handshake() {
    let mut site = Site::new(ChannelMode::Required, TOKEN).with(1, true, Manner::Serves);
    (site.world.server.entry, site.world.server.index) = (Some(("chunk".into(), 3)), 3);
    site.run(5);
    for (number, key) in ["a", "b", "c"].into_iter().enumerate() {
        site.world.agent.command(site.world.now, Command::Watch { key }).unwrap();
        site.world.now += secs(2);
        while site.world.watched.len() == number {
            assert!(site.world.now < Instant::ZERO + secs(30), "{key} is never read");
            site.world.now += Duration::from_millis(40);
            site.world.agent.handle_timeout(site.world.now);
            site.pump();
        }
        site.world.agent.handle_timeout(site.world.now);
        site.pump();
    }
    assert_eq!(site.dialled.len(), 2);
}

#[test]
fn a_board_that_requires_the_channel_never_sends_plain_text() {
    use Refusal::{NotEnabled, NotReady, UnknownToken, UnknownVersion};
    for (has_tag, manner, problem) in [
        (false, Manner::Serves, SyncProblem::NoChannel),
        (true, Manner::Refuses(UnknownVersion), SyncProblem::NoChannel),
        (true, Manner::Refuses(NotEnabled), SyncProblem::NoChannel),
        (true, Manner::Refuses(UnknownToken), SyncProblem::TokenRefused),
        (true, Manner::Refuses(NotReady), SyncProblem::NoServer),
        (true, Manner::Pretends, SyncProblem::NoServer),
        (true, Manner::Damages, SyncProblem::NoServer),
        (true, Manner::Cuts, SyncProblem::NoServer),
        (true, Manner::Unreachable, SyncProblem::NoServer),
    ] {
        // The second server is a false one without the tag, which waits for the token.
        let mut site = Site::new(ChannelMode::Required, TOKEN).with(1, has_tag, manner).with(2, false, Manner::Serves);
        site.run(90);
        assert!(site.dialled.iter().all(|dial| *dial == (1, true)), "{manner:?}: {:?}", site.dialled);
        // Anti-entropy and the coordinate each try at most every 15 s, and the first retry is quick.
        assert!(site.dialled.len() <= 2 * (90 / 15) + 1, "{manner:?}: no backoff");
        assert!(!site.is_registered() && !site.has_revealed(TOKEN) && site.world.agent.stats().calls == 0);
        assert_eq!(site.problem(), Some(problem), "{manner:?}");

        let mut site = site.with(3, true, Manner::Serves);
        site.run(65);
        assert!(site.is_registered(), "{manner:?}: it tries the next server");
        assert_eq!(site.problem(), None);
    }
}

#[test]
fn older_settings_fall_back_to_plain_text_until_the_token_has_the_role() {
    let mut site = Site::new(ChannelMode::Preferred, TOKEN).with(1, true, Manner::Refuses(Refusal::UnknownToken));
    site.world.agent.command(site.world.now, Command::Watch { key: "a/b" }).unwrap();
    site.run(5);
    assert!(site.is_registered() && site.has_revealed(TOKEN) && !site.world.agent.has_channel());
    site.run(30);
    assert_eq!(site.problem(), None);
    site.change(1, Manner::Serves);
    site.run(150);
    assert!(site.world.agent.has_channel() && site.lines.values().all(|line| line.is_encrypted));
    site.traffic.clear();
    site.change(1, Manner::Refuses(Refusal::NotReady));
    site.run(150);
    assert!(!site.has_revealed(TOKEN), "a server that is behind is no reason for plain text");
}

#[test]
fn older_settings_prefer_servers_with_the_channel() {
    let mut site = Site::new(ChannelMode::Preferred, TOKEN).with(1, false, Manner::Serves);
    site.run(5);
    assert!(site.is_registered() && site.dialled == [(1, false)]);
    let mut site = site.with(2, true, Manner::Serves);
    site.run(10);
    assert_eq!(site.dialled, [(1, false), (2, true)]);

    for (mode, token) in [(ChannelMode::Preferred, ""), (ChannelMode::Off, TOKEN)] {
        let mut site = Site::new(mode, token).with(1, true, Manner::Serves);
        site.run(5);
        assert!(site.is_registered() && site.dialled == [(1, false)]);
    }
}

#[test]
fn no_handshake_starts_without_entropy_and_no_ephemeral_key_repeats() {
    let first_hello = |entropy: &[u8]| {
        let mut site = Site::unseeded(ChannelMode::Preferred, TOKEN).with(1, true, Manner::Serves);
        site.run(20);
        assert_eq!((site.dialled.len(), site.problem()), (0, Some(SyncProblem::NoChannel)));
        site.world.agent.add_entropy(site.world.now, entropy);
        site.run(5);
        assert!(site.is_registered() && site.problem().is_none());
        site.change(1, Manner::Serves);
        site.run(5);
        assert_ne!(site.hellos[0], site.hellos[1]);
        site.hellos[0]
    };
    assert_ne!(first_hello(&[1; 32]), first_hello(&[2; 32]));
}

#[test]
fn each_curve_multiplication_is_followed_by_a_pause() {
    let mut site = Site::new(ChannelMode::Required, TOKEN).with(1, true, Manner::Serves);
    site.world.agent.command(site.world.now, Command::Watch { key: "a/b" }).unwrap();
    let steps = |site: &Site| site.hellos.len() + site.world.server.calls.len().min(1);
    site.pump();
    assert_eq!(steps(&site), 0, "only the timer computes");
    // However long the first step has taken, and however often the driver calls.
    site.world.agent.handle_timeout(site.world.now);
    site.world.now += secs(1);
    for _ in 0..5 {
        site.world.agent.handle_timeout(site.world.now);
        assert!(site.pump().is_some_and(|next| next > site.world.now));
    }
    assert_eq!(steps(&site), 1);
    site.run(1);
    assert_eq!(steps(&site), 3);
}

#[test]
fn the_tag_names_why_a_secure_cluster_refuses_the_board() {
    let demands = Manner::DemandsTls(Refusal::UnknownToken);
    for (mode, token, has_tag, problem) in [
        (ChannelMode::Preferred, TOKEN, false, SyncProblem::TlsRequired),
        (ChannelMode::Off, TOKEN, true, SyncProblem::TlsRequired),
        (ChannelMode::Preferred, TOKEN, true, SyncProblem::TokenRefused),
        (ChannelMode::Preferred, "", true, SyncProblem::NoToken),
        (ChannelMode::Required, "", true, SyncProblem::NoToken),
    ] {
        let mut site = Site::new(mode, token).with(1, has_tag, demands);
        for _ in 0..20 {
            site.run(10);
            assert_eq!(site.problem(), Some(problem), "{mode:?}");
        }
        site.world.agent.command(site.world.now, Command::SetTags(&[("role", "node"), ("dc", "dc1")])).unwrap();
        site.run(1);
        assert_eq!(site.problem(), Some(problem), "new tags of the application keep it");
    }
}

#[test]
fn the_tag_names_what_the_servers_answer() {
    for (token, method, error, problem) in [
        (TOKEN, "Register", "rpc error making call: Permission denied", SyncProblem::Denied),
        ("", "Register", "Permission denied", SyncProblem::NoToken),
        (TOKEN, "NodeServiceList", "ACL not found", SyncProblem::TokenRefused),
        (TOKEN, "Register", "failed inserting node: Error while renaming Node ID", SyncProblem::Rejected),
    ] {
        let mut site = Site::new(ChannelMode::Preferred, token).with(1, true, Manner::Serves);
        site.world.server.errors.insert(method, error.into());
        for _ in 0..20 {
            site.run(10);
            assert_eq!(site.problem(), Some(problem), "{error}");
        }
        site.world.server.errors.clear();
        site.run(125);
        assert!(site.is_registered() && site.problem().is_none(), "{error}");
    }
}

#[test]
fn a_service_that_the_agent_itself_has_refused_is_a_problem() {
    let mut site = Site::new(ChannelMode::Required, TOKEN).with(1, true, Manner::Serves);
    site.world.agent.mark_incomplete();
    site.run(5);
    assert!(site.is_registered());
    assert_eq!(site.problem(), Some(SyncProblem::Incomplete));
}

#[test]
fn a_deleted_token_shows_soon_and_one_lost_server_does_not() {
    let mut site = Site::new(ChannelMode::Required, TOKEN).with(1, true, Manner::Serves).with(2, true, Manner::Serves);
    site.run(5);
    let (first, incarnation) = (site.dialled[0].0, site.world.agent.pool().local().incarnation);
    site.change(first, Manner::Unreachable);
    site.run(60);
    assert!(site.world.agent.has_channel());
    assert_eq!(site.world.agent.pool().local().incarnation, incarnation, "its tags have never changed");
    [1, 2].into_iter().for_each(|host| site.change(host, Manner::Refuses(Refusal::UnknownToken)));
    site.run(7);
    assert_eq!(site.problem(), Some(SyncProblem::TokenRefused), "{:?}", site.dialled);
}

#[test]
fn a_removal_has_no_reason_because_released_servers_would_refuse_it() {
    let mut site = Site::new(ChannelMode::Required, TOKEN).with(1, true, Manner::Serves);
    site.run(40);
    site.world.agent.command(site.world.now, Command::Deregister { id: "web" }).unwrap();
    site.run(10);
    let (_, args) = site.world.server.calls.iter().find(|(method, _)| method == "Catalog.Deregister").unwrap();
    assert_eq!(args.get("Reason"), None);
}
