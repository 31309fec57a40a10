//! Emulated boards are members of a real Consul cluster with a server and a client. The smallest one also joins a
//! plain Serf pool.

use std::{
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cluster::{Builder, Cluster, SETTLE_TIMEOUT, Status},
    dns::{self, Record, RecordType},
    http::{list, text},
    qemu::{Board, Button, Forward, LM3S6965EVB, MPS2_AN386, Model, Network, RISCV32_VIRT},
    scenario::{join::in_good_standing, member::Subject, pool},
    subject::Program,
    wait,
};
use serde_json::json;

/// The leader compares the catalog with the members once a minute. Only then does a node disappear that a late
/// registration has brought back.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(70);
/// The board's service.
const SERVICE: &str = "thermo.service.consul";

/// A real server, a real client and a board.
struct Trio {
    model: &'static Model,
    name: &'static str,
    board: Board,
    cluster: Cluster,
}

impl Trio {
    fn start(builder: Builder<'_>, model: &'static Model, name: &'static str) -> Result<Self> {
        let cluster = builder.program(Program::Consul).clients(1).start()?;
        model.firmware();
        let start = Instant::now();
        let trio = Trio { model, name, board: cluster.add_board(model, name)?, cluster };
        trio.print_figures(start)?;
        trio.is(Status::Alive)?;
        trio.check_is("serfHealth", "passing")?;
        for agent in trio.cluster.agents() {
            trio.board.wait_for(&format!("member {} alive", agent.name), SETTLE_TIMEOUT);
        }
        Ok(trio)
    }

    /// Prints how long the board took for each step after its start. No check depends on these times.
    fn print_figures(&self, start: Instant) -> Result<()> {
        let finds = |door: SocketAddr| {
            // An agent that does not run yet gives no answer at all.
            let answer = dns::ask_within(door, SERVICE, RecordType::A, Duration::from_millis(50))?;
            wait::check(answer.records == [Record::A(self.cluster.address_of(&self.board))], || format!("{answer:?}"))
        };
        let goals: [(&str, &(dyn Fn() -> Result<()> + Sync)); 4] = [
            ("its agent runs and has registered its service", &|| {
                wait::check(self.board.has_logged(&format!("agent {} up", self.name)), || "not yet".into())
            }),
            ("the server sees it alive", &|| self.cluster.sees(self.name, Status::Alive)),
            ("its own DNS finds its service", &|| finds(self.cluster.dns_of(&self.board))),
            ("the server's DNS finds its service", &|| finds(self.cluster.server().dns())),
        ];
        thread::scope(|scope| {
            let reach = |(what, goal): (&'static str, &'_ (dyn Fn() -> Result<()> + Sync))| {
                wait::until(what, SETTLE_TIMEOUT, goal)?;
                println!("{}: {:.2} s after power on {what}", self.name, start.elapsed().as_secs_f32());
                Ok(())
            };
            let watchers = goals.map(|goal| scope.spawn(move || reach(goal)));
            watchers.into_iter().try_for_each(|watcher| watcher.join().expect("a look does not panic"))
        })
    }

    /// Replaces the board, which is off, by one at the same address whose flash has only the settings.
    fn power_on(&mut self) {
        let forward = Forward::new(&self.cluster.network, self.board.number());
        let settings = Settings { advertise: forward.advertise(), ..self.cluster.board_settings(self.name) };
        self.board = Board::start_model(self.model, self.board.number(), Network::Forward(forward), &settings);
    }

    /// Waits until both real agents see the board with this status.
    fn is(&self, status: Status) -> Result<()> {
        wait::until("the board's status", SETTLE_TIMEOUT, || {
            self.cluster.agents().try_for_each(|agent| agent.sees(self.name, status))
        })
    }

    fn check_is(&self, check: &str, status: &str) -> Result<()> {
        self.cluster.node(self.name).wait_for_check(check, status)
    }

    fn stays_in_good_standing(&self) -> Result<()> {
        // Longer than the time between two push/pulls. The long run also covers the leader's comparisons of the catalog
        // with the members.
        let span = agent_tests::watch_time(Duration::from_secs(35), Duration::from_secs(180));
        in_good_standing(self.cluster.server(), &self.cluster.clients[0], self.name, span)
    }
}

/// The board's check follows its sensor. This needs the board's membership in gossip and its own calls to the server.
fn follows_the_sensor(trio: &mut Trio) -> Result<()> {
    let row = trio.cluster.node(trio.name).wait_for_service("thermo")?;
    wait::check(row["ServicePort"] == 8301 && row["ServiceTags"] == json!(["celsius"]), || format!("catalog: {row}"))?;
    trio.check_is("temperature", "passing")?;
    trio.board.set_sensor(345);
    trio.check_is("temperature", "warning")?;
    trio.board.set_sensor(-412);
    trio.check_is("temperature", "passing")?;
    trio.board.set_sensor(999);
    trio.check_is("temperature", "critical")?;
    let check = trio.cluster.node(trio.name).check("temperature")?;
    wait::check(check["Output"] == "99.9 °C", || check.to_string())
}

/// The board answers DNS queries for names of the cluster. It asks the server about names that it does not know.
fn answers_questions(trio: &Trio) -> Result<()> {
    trio.check_is("temperature", "passing")?;
    let door = trio.cluster.dns_of(&trio.board);
    let says = |name: &str, kind, code: u8, records: &[Record]| {
        wait::until("the board's answer", SETTLE_TIMEOUT, || {
            let answer = dns::ask(door, name, kind)?;
            wait::check((answer.code, &answer.records[..]) == (code, records), || format!("{name}: {answer:?}"))
        })
    };
    let own = [Record::A(trio.cluster.address_of(&trio.board))];
    says(SERVICE, RecordType::A, 0, &own)?;
    says(&format!("celsius.{SERVICE}"), RecordType::A, 0, &own)?;
    says(SERVICE, RecordType::Srv, 0, &[Record::Srv(8301, format!("{}.node.dc1.consul", trio.name))])?;
    let server = trio.cluster.server().ipv4();
    says(&format!("{}.node.consul", trio.cluster.server().name), RecordType::A, 0, &[Record::A(server)])?;
    says("nobody.service.consul", RecordType::A, 3, &[])
}

/// The board leaves when its button is pressed. Its status is then `left`, and it disappears from the catalog.
fn leaves_on_the_button(trio: &Trio) -> Result<()> {
    let failures = |log: String| log.lines().filter(|line| line.contains("EventMemberFailed: ")).count();
    let before = failures(trio.cluster.server().log());
    trio.board.press(Button::Select);
    trio.is(Status::Left)?;
    wait::until("the node's end in the catalog", RECONCILE_TIMEOUT + SETTLE_TIMEOUT, || {
        let nodes = trio.cluster.get("/v1/catalog/nodes")?;
        wait::check(list(&nodes).iter().all(|node| text(node, "Node") != trio.name), || nodes.to_string())
    })?;
    // No agent may have declared it failed before it had left.
    wait::check(failures(trio.cluster.server().log()) == before, || "the server logged a failure while it left".into())
}

/// Without power, the board is `failed`. With power, it is alive again, although its incarnation starts over.
fn fails_and_returns(trio: &mut Trio) -> Result<()> {
    trio.board.power_off();
    trio.is(Status::Failed)?;
    trio.check_is("serfHealth", "critical")?;
    trio.power_on();
    trio.is(Status::Alive)?;
    trio.check_is("serfHealth", "passing")
}

/// While the board hangs, it is `failed`. When it continues with its old state, it refutes its own death.
fn refutes(trio: &Trio) -> Result<()> {
    trio.board.pause();
    trio.is(Status::Failed)?;
    trio.board.resume();
    trio.is(Status::Alive)?;
    trio.check_is("serfHealth", "passing")
}

/// Without its cable, the board is `failed` and loses its address. With the cable, it gets an address again and refutes
/// its own death. It has given up the others meanwhile, but none of them fails because of that.
fn loses_its_link(trio: &Trio) -> Result<()> {
    let seen = trio.board.lines();
    trio.board.set_link(false);
    trio.is(Status::Failed)?;
    trio.board.wait_for_new(seen, " failed", SETTLE_TIMEOUT);
    trio.board.set_link(true);
    trio.is(Status::Alive)?;
    trio.check_is("serfHealth", "passing")
}

/// These run one after the other in one test, so that they share the cluster.
#[test]
fn is_a_member_of_a_plain_cluster() -> Result<()> {
    let mut trio = Trio::start(Cluster::plain(), &LM3S6965EVB, "board-plain")?;
    trio.stays_in_good_standing()?;
    follows_the_sensor(&mut trio)?;
    hears_what_it_is_told(&trio)?;
    trio.board.note_stack()?;
    fails_and_returns(&mut trio)?;
    refutes(&trio)?;
    trio.board.note_stack()
}

#[test]
fn is_a_member_of_an_encrypted_cluster() -> Result<()> {
    let trio = Trio::start(Cluster::plain().encrypted(), &LM3S6965EVB, "board-encrypted")?;
    trio.stays_in_good_standing()?;
    answers_questions(&trio)?;
    trio.board.note_stack()?;
    leaves_on_the_button(&trio)?;
    trio.board.note_stack()
}

/// A user event of a real agent and a key of the real store reach the firmware.
fn hears_what_it_is_told(trio: &Trio) -> Result<()> {
    trio.cluster.clients[0].cli().run("event -name=warmer payload")?;
    trio.board.wait_for("event consul:event:warmer", SETTLE_TIMEOUT);
    if trio.model.name != RISCV32_VIRT.name {
        // The other boards have no room for the connection that watches a key.
        return Ok(());
    }
    const KEY_NAME: &str = "thermo/message";
    let url = format!("/v1/kv/{KEY_NAME}");
    trio.board.wait_for(&format!("key {KEY_NAME} is not there"), SETTLE_TIMEOUT);
    for value in ["hello", "21.5 °C"] {
        trio.cluster.server().http.put(&url, value)?;
        trio.board.wait_for(&format!("key {KEY_NAME} has {} bytes: {value}", value.len()), SETTLE_TIMEOUT);
    }
    let seen = trio.board.lines();
    trio.cluster.server().http.delete(&url)?;
    trio.board.wait_for_new(seen, &format!("key {KEY_NAME} is not there"), SETTLE_TIMEOUT);
    Ok(())
}

/// Runs the same checks on a board with another chip.
fn other_chip(model: &'static Model) -> Result<()> {
    let mut trio = Trio::start(Cluster::plain().encrypted(), model, model.name)?;
    trio.stays_in_good_standing()?;
    follows_the_sensor(&mut trio)?;
    trio.board.set_sensor(215);
    answers_questions(&trio)?;
    hears_what_it_is_told(&trio)?;
    trio.board.note_stack()?;
    fails_and_returns(&mut trio)?;
    // This is the only network card here that reports the state of its link.
    if model.name == MPS2_AN386.name {
        loses_its_link(&trio)?
    } else {
        refutes(&trio)?
    }
    trio.board.note_stack()?;
    leaves_on_the_button(&trio)?;
    let (server, client) = (trio.cluster.server(), &trio.cluster.clients[0]);
    for (agent, other) in [(server, client), (client, server)] {
        let failure = format!("EventMemberFailed: {} ", other.name);
        wait::check(!agent.log().contains(&failure), || format!("{} logged {failure}", agent.name))?;
    }
    Ok(())
}

#[test]
fn a_riscv32_virt_is_a_member_of_an_encrypted_cluster() -> Result<()> {
    other_chip(&RISCV32_VIRT)
}

#[test]
fn an_mps2_an386_is_a_member_of_an_encrypted_cluster() -> Result<()> {
    other_chip(&MPS2_AN386)
}

#[test]
fn joins_a_serf_pool_and_leaves() -> Result<()> {
    pool::joins(Subject::Board, true, true)
}

#[test]
fn joins_a_plain_serf_pool_fails_and_returns() -> Result<()> {
    pool::joins(Subject::Board, false, false)
}
