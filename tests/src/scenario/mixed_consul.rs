//! Members of all kinds are in one Consul cluster: real servers, real clients, our clients and boards.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use agent_embedded::provision::Settings;
use serde_json::json;

use super::{
    keys::{self, keyring},
    member::{Table, answers_to, table},
    steps::{NEW_KEY, answers, printed},
};
use crate::{
    Result,
    cluster::{Agent, Cluster, KEY},
    http::{list, text},
    qemu::{self, Board, Button, Forward},
    subject::Program,
    wait,
};

/// Number of members of each kind.
const SERVERS: u8 = 3;
const REAL_CLIENTS: u8 = 5;
const OURS: u8 = 5;
const BOARDS: u8 = 3;
/// Longest time until all members agree. It has room for the slowest suspicion, and for a push/pull or the leader's
/// comparison of the catalog with the members, which happens once a minute.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(150);
/// Longest wait for a board's query or for its button.
const BOARD_TIMEOUT: Duration = Duration::from_secs(20);

/// A cluster, and what all agents must see in the end.
pub struct MixedCluster {
    /// Its real clients come before ours.
    cluster: Cluster,
    boards: BTreeMap<String, Board>,
    expected: Table,
    start: Instant,
}

impl MixedCluster {
    /// Starts all members, with encryption.
    pub fn start() -> Result<Self> {
        let start = Instant::now();
        let mut cluster =
            Cluster::plain().program(Program::Consul).servers(SERVERS).clients(REAL_CLIENTS).encrypted().start()?;
        for _ in 0..OURS {
            cluster.add_client(Program::Lictor, &json!({}))?;
        }
        let expected = cluster.agents().map(|agent| (agent.name.clone(), "alive".to_owned())).collect();
        let mut mixed = MixedCluster { cluster, boards: BTreeMap::new(), expected, start };
        for _ in 0..BOARDS {
            mixed.power_on(mixed.cluster.next_host());
        }
        mixed.agree("all see all")?;
        Ok(mixed)
    }

    /// The member list is the same on the command lines of both programs and at every agent, and the catalog has the
    /// same nodes.
    pub fn lists_are_one(&self) -> Result<()> {
        for agent in self.cluster.agents() {
            for teller in [Program::Consul, Program::Lictor] {
                let printed = printed(teller, agent, "members")?;
                let row = |line: &str| {
                    let mut words = line.split_whitespace();
                    Some((words.next()?.to_owned(), words.nth(1)?.to_owned()))
                };
                let shown: BTreeMap<String, String> = printed.lines().skip(1).filter_map(row).collect();
                wait::check(shown == self.expected, || format!("{teller:?} shows of {}: {printed}", agent.name))?;
            }
        }
        let names: Vec<&String> = self.expected.keys().collect();
        for agent in self.cluster.agents() {
            wait::until("the catalog", AGREEMENT_TIMEOUT, || {
                let nodes = agent.http.get("/v1/catalog/nodes")?;
                let mut found: Vec<&str> = list(&nodes).iter().map(|node| text(node, "Node")).collect();
                found.sort_unstable();
                wait::check(found == names, || format!("{} has {found:?} in the catalog", agent.name))
            })?;
        }
        self.report("one list, whoever is asked");
        Ok(())
    }

    /// An event and a query of each kind reach all members.
    pub fn all_hear_all(&self) -> Result<()> {
        let clients = &self.cluster.clients;
        for speaker in [self.cluster.server(), &clients[0], &clients[usize::from(REAL_CLIENTS)]] {
            let event = format!("from-{}", speaker.name);
            speaker.cli().run(&["event", &format!("-name={event}"), "payload"])?;
            for agent in self.cluster.agents() {
                wait::until(&event, AGREEMENT_TIMEOUT, || {
                    answers(agent, &format!("/v1/event/list?name={event}"), |events| list(events).len() == 1)
                })?;
            }
            for (name, board) in &self.boards {
                let heard = || wait::check(board.has_logged(&format!("event consul:event:{event}")), || name.clone());
                wait::until(&event, AGREEMENT_TIMEOUT, heard)?;
            }
        }
        for (name, board) in &self.boards {
            wait::until(&format!("all answers to {name}"), AGREEMENT_TIMEOUT, || {
                let answered = answers_to(board, BOARD_TIMEOUT);
                wait::check(answered.iter().eq(self.expected.keys()), || format!("only {answered:?}"))
            })?;
        }
        self.report("events and queries of each kind have reached all");
        Ok(())
    }

    /// A real server rotates the key on all members, including boards. Both programs give the commands.
    pub fn rotates_keys(&self) -> Result<()> {
        let server = self.cluster.server();
        for (teller, from, to) in [(Program::Consul, KEY, NEW_KEY), (Program::Lictor, NEW_KEY, KEY)] {
            for step in [format!("-install={to}"), format!("-use={to}"), format!("-remove={from}")] {
                wait::until(&step, AGREEMENT_TIMEOUT, || keyring(teller, server, &[&step]))?;
            }
            wait::until("the key on all members", AGREEMENT_TIMEOUT, || {
                keys::lists(teller, server, &[to], self.expected.len())
            })?;
        }
        self.report("the key was rotated, and back");
        Ok(())
    }

    /// Real clients, our clients and a board are killed. Some of them are forced out, and all come back. Other
    /// members leave.
    pub fn churns(&mut self) -> Result<()> {
        let (real, ours) = (0, usize::from(REAL_CLIENTS));
        let mut boards = self.boards.keys().cloned();
        let (first, second) = (boards.next().ok_or("a board")?, boards.next().ok_or("a second board")?);
        drop(boards);
        for at in [real, real + 1, ours, ours + 1] {
            self.cluster.clients[at].kill()?;
            self.expect(at, "failed");
        }
        self.boards.get_mut(&first).ok_or("the first board")?.power_off();
        self.expected.insert(first.clone(), "failed".into());
        self.agree("the dead to count as failed")?;

        // Each kind forces out a member of the other kind. One of ours also forces out the board, which comes back
        // after that.
        let forced = [self.cluster.clients[real].name.clone(), self.cluster.clients[ours].name.clone()];
        self.cluster.clients[ours + 2].cli().run(&["force-leave", &forced[0]])?;
        self.cluster.clients[real + 2].cli().run(&["force-leave", &forced[1]])?;
        self.cluster.clients[ours + 2].cli().run(&["force-leave", &first])?;
        for name in forced.iter().chain([&first]) {
            self.expected.insert(name.clone(), "left".into());
        }
        self.agree("those forced out to count as left")?;

        for at in [real, real + 1, ours, ours + 1] {
            self.cluster.clients[at].restart()?;
            self.expect(at, "alive");
        }
        self.power_on(self.boards[&first].number());
        self.agree_on_returned()?;

        for at in [real + 3, ours + 3] {
            self.cluster.clients[at].terminate()?;
            self.expect(at, "left");
        }
        let board = self.boards.get(&second).ok_or("the second board")?;
        board.press(Button::Select);
        board.wait_for("command finished", BOARD_TIMEOUT);
        self.expected.insert(second, "left".into());
        self.agree("those who left to have left")
    }

    /// Stores the largest stack of the boards.
    ///
    /// # Errors
    ///
    /// When a stack used all of its room.
    pub fn note_stacks(&self) -> Result<()> {
        self.boards.values().try_for_each(Board::note_stack)
    }

    /// Starts a new board as host `host`, which may have had another one.
    fn power_on(&mut self, host: u8) {
        let (name, forward) = (format!("board-{host}"), Forward::new(&self.cluster.network, host));
        let mut settings = Settings { advertise: forward.advertise(), ..self.cluster.board_settings(&name) };
        // The board must learn the other servers by gossip.
        settings.seeds.truncate(1);
        drop(self.boards.remove(&name)); // the old board must free its ports first
        self.boards.insert(name.clone(), Board::start(host, qemu::Network::Forward(forward), &settings));
        self.expected.insert(name.clone(), "alive".into());
    }

    fn expect(&mut self, at: usize, status: &str) {
        self.expected.insert(self.cluster.clients[at].name.clone(), status.into());
    }

    /// Waits until every agent that should be alive sees what is expected.
    fn agree(&self, what: &str) -> Result<()> {
        self.alive().try_for_each(|agent| wait::until(what, AGREEMENT_TIMEOUT, || self.agrees(agent)))?;
        self.report(what);
        Ok(())
    }

    /// Waits for a moment at which all agents see the returned members alive. As in a Serf pool, a real agent may show
    /// one of them as leaving until it joins again (see `mixed::Pool`). The operator then starts it again.
    fn agree_on_returned(&mut self) -> Result<()> {
        let what = "those who came back to be alive";
        let differences = |mixed: &Self| {
            mixed.alive().filter_map(|agent| mixed.agrees(agent).err()).map(|error| error.to_string()).collect()
        };
        wait::until_mended(self, what, AGREEMENT_TIMEOUT, differences, |mixed, differ| {
            mixed.report(&format!("once more, because {differ:?}"));
            for name in mixed.leaving_among_real()? {
                let mut agents = mixed.cluster.servers.iter_mut().chain(&mut mixed.cluster.clients);
                if let Some(agent) = agents.find(|agent| agent.name == name) {
                    agent.kill()?;
                    agent.restart()?;
                } else {
                    mixed.power_on(mixed.boards[&name].number());
                }
            }
            Ok(())
        })?;
        self.report(what);
        Ok(())
    }

    /// The members that run, but that a real agent shows as leaving.
    fn leaving_among_real(&self) -> Result<BTreeSet<String>> {
        let mut leaving = BTreeSet::new();
        for agent in self.alive().filter(|agent| agent.kind() == Program::Consul) {
            let table = table(agent)?;
            leaving.extend(table.into_iter().filter(|(_, status)| status == "leaving").map(|(name, _)| name));
        }
        Ok(leaving)
    }

    /// The agents that should be alive.
    fn alive(&self) -> impl Iterator<Item = &Agent> {
        self.cluster.agents().filter(|agent| self.expected[&agent.name] == "alive")
    }

    /// Checks that `agent` sees what is expected.
    fn agrees(&self, agent: &Agent) -> Result<()> {
        let table = table(agent)?;
        let differs: Vec<_> = self.expected.iter().filter(|(name, status)| table.get(*name) != Some(status)).collect();
        wait::check(differs.is_empty() && table.len() == self.expected.len(), || {
            format!("{} does not see {differs:?} in {table:?}", agent.name)
        })
    }

    /// Prints the time of a step. No check depends on it.
    fn report(&self, what: &str) {
        println!("{:6.1} s: {what}", self.start.elapsed().as_secs_f32());
    }
}
