//! A member of a plain Serf pool. It has the same functions, whichever program it is.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use agent_embedded::provision::Settings;
use serde_json::{Value, json};

use super::steps::printed;
use crate::{
    Result,
    cluster::{Agent, KEY_BYTES, Role},
    http::{list, text},
    ports::Network,
    qemu::{self, Board, Button, Forward},
    serf::Serf,
    subject::Program,
    wait,
};

/// The program of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// Serf 0.9.4, the reference. If a scenario fails with it, the scenario is wrong.
    Serf,
    /// Serf 0.10.1, whose wire format is newer.
    NewSerf,
    /// Our agent in plain Serf pools.
    Lictor,
    /// The emulated board in plain Serf pools.
    Board,
}

impl Subject {
    /// All programs.
    pub const ALL: [Subject; 4] = [Subject::Serf, Subject::NewSerf, Subject::Lictor, Subject::Board];
}

/// The members that an agent knows, with their status in Serf's words.
pub type Table = BTreeMap<String, String>;

/// Longest wait for a query. In a pool of 10 to 99 members, a query takes 6.4 s.
const QUERY_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest wait after a button was pressed. A board looks at its buttons ten times a second, one after the other.
const BUTTON_TIMEOUT: Duration = Duration::from_secs(10);

/// A running member. It joins host 1 of its network, and host 1 itself joins no other member.
pub struct Member {
    /// Its node name.
    pub name: String,
    /// Which program it is.
    pub subject: Subject,
    host: u8,
    network: Network,
    key: Option<&'static str>,
    runs: Runs,
}

enum Runs {
    Serf(Serf),
    Lictor(Agent),
    Board(Board),
}

impl Member {
    /// Starts it as host `host` of `network`. `key` is none or [`KEY`](crate::cluster::KEY).
    pub fn start(subject: Subject, network: Network, host: u8, key: Option<&'static str>) -> Result<Self> {
        let seed = format!("{}:{}", network.address(1), network.ports.serf_lan);
        let (name, runs) = match subject {
            Subject::Serf | Subject::NewSerf => {
                let program = if subject == Subject::Serf { "serf" } else { "serf-0.10" };
                let serf = Serf::start(network, host, program, key)?;
                if host != 1 {
                    serf.call(&["join", &seed])?;
                }
                (serf.name.clone(), Runs::Serf(serf))
            }
            Subject::Lictor => {
                let mut settings = json!({ "lictor": { "serf_only": true } });
                if let Some(key) = key {
                    settings["encrypt"] = key.into();
                }
                // This role makes the agent join host 1, although that is not a server here.
                let agent = Agent::start(network, host, Program::Lictor, Role::Client(1), &settings)?;
                (agent.name.clone(), Runs::Lictor(agent))
            }
            Subject::Board => {
                let (name, forward) = (format!("board-{host}"), Forward::new(&network, host));
                let mut settings = Settings {
                    node_name: &name,
                    advertise: forward.advertise(),
                    serf_only: true,
                    ..Settings::default()
                };
                settings.seeds.push(&seed).map_err(|_| "more than four seeds")?;
                if key.is_some() {
                    settings.keys.push(&KEY_BYTES).map_err(|_| "more than four keys")?;
                }
                let board = Board::start(host, qemu::Network::Forward(forward), &settings);
                (name.clone(), Runs::Board(board))
            }
        };
        Ok(Member { name, subject, host, network, key, runs })
    }

    /// Starts it again after [`Member::kill`]. Lictor keeps its data directory, but the other programs start without
    /// any state.
    pub fn restart(&mut self) -> Result<()> {
        match &mut self.runs {
            Runs::Lictor(agent) => agent.restart()?,
            _ => *self = Member::start(self.subject, self.network, self.host, self.key)?,
        }
        Ok(())
    }

    /// What it has logged.
    pub fn log(&self) -> String {
        match &self.runs {
            Runs::Serf(serf) => serf.log(),
            Runs::Lictor(agent) => agent.log(),
            Runs::Board(board) => board.log(),
        }
    }

    /// The answer of one of our agents at `path` of its API.
    ///
    /// # Errors
    ///
    /// When it answers with an error, or is no agent of ours.
    pub fn get(&self, path: &str) -> Result<Value> {
        match &self.runs {
            Runs::Lictor(agent) => agent.http.get(path),
            _ => Err(format!("{} has no such API", self.name).into()),
        }
    }

    /// The board behind it.
    pub fn board(&self) -> Option<&Board> {
        if let Runs::Board(board) = &self.runs { Some(board) } else { None }
    }

    /// The members that it knows. A board knows only as many as fit into its memory.
    pub fn table(&self) -> Result<Table> {
        match &self.runs {
            Runs::Serf(serf) => serf.table(),
            Runs::Lictor(agent) => table(agent),
            Runs::Board(board) => {
                let seen = board.lines();
                board.press(Button::Left);
                board.wait_for_new(seen, "knows nobody else", BUTTON_TIMEOUT);
                let log = board.log();
                let rows = log.lines().skip(seen).filter_map(|line| line.split_once("knows ")?.1.rsplit_once(' '));
                let rows = rows.filter(|(name, _)| !name.starts_with("nobody"));
                Ok(rows.map(|(name, status)| (name.to_owned(), status.to_owned())).collect())
            }
        }
    }

    /// Fires a user event and returns its name.
    pub fn fire(&self) -> Result<String> {
        let name = format!("from-{}", self.name);
        match &self.runs {
            Runs::Serf(serf) => serf.call(&["event", &name, "payload"]).map(drop)?,
            Runs::Lictor(agent) => agent.http.put(&format!("/v1/event/fire/{name}"), "payload").map(drop)?,
            Runs::Board(board) => {
                board.press(Button::Up);
                return Ok("button".into());
            }
        }
        Ok(name)
    }

    /// Whether it has heard of user event `name`.
    pub fn has_heard(&self, name: &str) -> bool {
        let heard = match self.subject {
            Subject::Serf | Subject::NewSerf => format!("Received event: user-event: {name}"),
            Subject::Lictor => format!("EventUser: {name}"),
            Subject::Board => format!("event {name}"),
        };
        self.log().lines().any(|line| line.trim_end().ends_with(&heard))
    }

    /// Sends a query and returns how many members answered. The query depends on the program, but all members answer
    /// each of these queries.
    pub fn ask(&self) -> Result<usize> {
        match &self.runs {
            Runs::Serf(serf) => {
                let answer: Value = serde_json::from_str(&serf.call(&["query", "-format=json", "hello"])?)?;
                Ok(list(&answer["Acks"]).iter().filter_map(Value::as_str).collect::<BTreeSet<_>>().len())
            }
            Runs::Lictor(agent) => {
                let answer = agent.http.get("/v1/operator/keyring")?;
                let counts = answer[0]["Keys"].as_object().into_iter().flatten();
                Ok(counts.filter_map(|(_, count)| count.as_u64()).max().unwrap_or(0) as usize)
            }
            Runs::Board(board) => Ok(answers_to(board, QUERY_TIMEOUT).len()),
        }
    }

    /// Sends a query to the members that match `filters`, which are written as for `serf query`. Returns the members
    /// that confirmed it. Boards cannot do this.
    pub fn query(&self, filters: &[&str]) -> Result<BTreeSet<String>> {
        let timeout = if self.subject == Subject::Lictor { &[][..] } else { &["-timeout=1s"] };
        let answer = self.call(&[&["query", "-format=json"], timeout, filters, &["hello"]].concat())?;
        let answer: Value = serde_json::from_str(&answer)?;
        Ok(list(&answer["Acks"]).iter().filter_map(|name| name.as_str().map(str::to_owned)).collect())
    }

    /// Changes the keys of the whole pool: `operation` is `install`, `use` or `remove`. Boards cannot do this.
    ///
    /// # Errors
    ///
    /// When a member does not confirm it.
    pub fn change_keys(&self, operation: &str, key: &str) -> Result<()> {
        self.keyring(&format!("-{operation}={key}")).map(drop)
    }

    /// How many members have each key.
    ///
    /// # Errors
    ///
    /// When a member does not answer.
    pub fn keys(&self) -> Result<BTreeMap<String, usize>> {
        // The form is `KEY [3/3]`, with other text around it.
        let row = |line: &str| {
            let (key, count) = line.trim().split_once(" [")?;
            Some((key.trim().to_owned(), count.split_once('/')?.0.parse().ok()?))
        };
        Ok(self.keyring("-list")?.lines().filter_map(row).collect())
    }

    /// Makes a failed member count as left, or removes it completely.
    pub fn force_leave(&self, name: &str, prune: bool) -> Result<()> {
        let prune = if prune { &["-prune"][..] } else { &[] };
        self.call(&[&["force-leave"], prune, &[name]].concat()).map(drop)
    }

    /// Makes it leave. A program ends then, while a board continues to run without being a member.
    pub fn leave(&mut self) -> Result<()> {
        match &mut self.runs {
            Runs::Serf(serf) => serf.leave(),
            Runs::Lictor(agent) => agent.terminate().map(drop),
            Runs::Board(board) => {
                let seen = board.lines();
                board.press(Button::Select);
                board.wait_for_new(seen, "command finished", QUERY_TIMEOUT);
                Ok(())
            }
        }
    }

    /// Ends it as a power cut would.
    pub fn kill(&mut self) -> Result<()> {
        match &mut self.runs {
            Runs::Serf(serf) => serf.kill(),
            Runs::Lictor(agent) => agent.kill(),
            Runs::Board(board) => {
                board.power_off();
                Ok(())
            }
        }
    }

    /// Checks that it sees `name` in `status`. For a board this looks at the log, which also has members that the
    /// board no longer knows.
    ///
    /// # Errors
    ///
    /// When it does not.
    pub fn sees(&self, name: &str, status: &str) -> Result<()> {
        if let Runs::Board(board) = &self.runs {
            let line = format!("member {name} {status}");
            return wait::check(board.has_logged(&line), || format!("the board has not logged: {line}"));
        }
        let table = self.table()?;
        let found = table.get(name).is_some_and(|found| found == status);
        wait::check(found, || format!("{} sees no {name} {status}, but {table:?}", self.name))
    }

    fn keyring(&self, flag: &str) -> Result<String> {
        self.call(&[if self.subject == Subject::Lictor { "keyring" } else { "keys" }, flag])
    }

    /// Runs a command of its own program, and returns the output.
    fn call(&self, args: &[&str]) -> Result<String> {
        match &self.runs {
            Runs::Serf(serf) => serf.call(args),
            Runs::Lictor(agent) => printed(Program::Lictor, agent, args),
            Runs::Board(_) => Err(format!("{} has no command {args:?}", self.name).into()),
        }
    }
}

/// Makes a board send a query, which must end within `limit`. Returns the members that have answered.
pub(super) fn answers_to(board: &Board, limit: Duration) -> BTreeSet<String> {
    let seen = board.lines();
    board.press(Button::Down);
    board.wait_for_new(seen, "command finished", limit);
    board.log().lines().skip(seen).filter_map(|line| Some(line.split_once("answer from ")?.1.to_owned())).collect()
}

/// The members that an agent with an HTTP API knows, with their status in Serf's words.
///
/// # Errors
///
/// When it does not answer.
pub fn table(agent: &Agent) -> Result<Table> {
    let words = ["none", "alive", "leaving", "left", "failed"];
    let members = agent.http.get("/v1/agent/members")?;
    let word = |row: &Value| row["Status"].as_u64().and_then(|at| words.get(at as usize).copied());
    let row = |row: &Value| Some((text(row, "Name").to_owned(), word(row)?.to_owned()));
    list(&members).iter().map(row).collect::<Option<_>>().ok_or_else(|| members.to_string().into())
}
