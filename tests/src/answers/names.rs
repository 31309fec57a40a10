//! Clients of DNS. They have no tokens, so the `default` token of the agent decides what they see, and it changes.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream, UdpSocket},
    time::Duration,
};

use agent_core::rand::Rng;
use serde_json::json;

use super::{
    Events, cluster,
    world::{self, Who, World, any_group, any_service, group, port, secret},
};
use crate::{
    Result,
    cluster::Agent,
    dns::{Answer, Record, RecordType, parse, question, repeated_question},
    sim::model::seed_bytes,
    subject::Program,
    wait,
};

/// Most questions that are sent together.
const QUESTIONS: usize = 8;
/// Answers arrive within milliseconds. The limit is higher, because the machine may also be compiling.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// A client uses an answer of a server for half a second. The limit is higher for the same reason.
const CLIENT_LAG: Duration = Duration::from_secs(5);
/// Rounds between two looks at the client.
const CLIENT_ROUNDS: u32 = 10;

/// What there is, with the owner of each agent's `default` token.
type Now = (World, [Who; 2]);

/// Runs this many rounds. In each one, a client sends questions together, and something changes meanwhile. Returns how
/// many answers had a service.
///
/// # Errors
///
/// When an answer is wrong. The message has the last questions.
pub fn run(kind: Program, seed: u64, rounds: u32) -> Result<usize> {
    let agents = cluster(kind)?;
    let mut rng = Rng::from_seed(&seed_bytes(seed, 1));
    let (mut events, mut shown) = (Events::default(), 0);
    let mut now = (World::create(&agents[0])?, [0; 2]);
    for round in 1..=rounds {
        let mut play = || -> Result<()> {
            let asked = draw(&mut rng);
            let is_tcp = rng.below(2) == 0;
            events.note(format!("over {}: {asked:?}", if is_tcp { "TCP" } else { "UDP" }));
            let mut sent = Sent::new(agents[0].dns(), &asked, is_tcp)?;
            let before = now.clone();
            if rng.below(2) == 0 {
                change(&mut now, &agents, &mut rng, round, &mut events)?;
            }
            for (asked, answer) in sent.answers()? {
                let fits = fits(&before, 0, &asked, &answer) || fits(&now, 0, &asked, &answer);
                wait::check(fits, || format!("the server answers {asked:?} with {answer:?}; {now:?}"))?;
                shown += usize::from(!answer.records.is_empty());
            }
            if round % CLIENT_ROUNDS == 0 {
                follow(&agents[1], &now, &mut rng, &mut events)?;
            }
            Ok(())
        };
        play().map_err(|error| format!("seed {seed}, round {round}: {error}\nThe last events:{}", events.text()))?;
    }
    Ok(shown)
}

/// Waits until the client has noticed all changes. After that, it must not go back.
fn follow(client: &Agent, now: &Now, rng: &mut Rng, events: &mut Events) -> Result<()> {
    let all: Vec<Asked> = world::services().map(|name| (name, RecordType::Srv)).collect();
    let look = |asked: &[Asked], is_tcp| {
        for (asked, answer) in Sent::new(client.dns(), asked, is_tcp)?.answers()? {
            let fits = fits(now, 1, &asked, &answer);
            wait::check(fits, || format!("the client answers {asked:?} with {answer:?}; {now:?}"))?;
        }
        Ok(())
    };
    wait::until("the client's names", CLIENT_LAG, || look(&all, true))?;
    for is_tcp in [false, true, false] {
        let asked = draw(rng);
        events.note(format!("to the client: {asked:?}"));
        look(&asked, is_tcp)?;
    }
    Ok(())
}

/// Changes a service, rights, or the `default` token of an agent.
fn change(now: &mut Now, agents: &[Agent; 2], rng: &mut Rng, round: u32, events: &mut Events) -> Result<()> {
    let (world, owners) = now;
    if rng.below(3) == 0 {
        let (agent, who) = (rng.below(2), rng.below(world::COUNT));
        events.note(format!("{} gets token {who}", agents[agent].name));
        agents[agent].api().put("/v1/agent/token/default", &json!({ "Token": secret(who) }).to_string())?;
        owners[agent] = who;
        return Ok(());
    }
    let change = world.draw_change(rng, 1000 + round);
    events.note(format!("{change:?}"));
    world.apply(&agents[0].api(), &change)
}

/// A service and the type of the records.
type Asked = (String, RecordType);

fn draw(rng: &mut Rng) -> Vec<Asked> {
    let kind = |rng: &mut Rng| [RecordType::Srv, RecordType::Srv, RecordType::A][rng.below(3)];
    (0..=rng.below(QUESTIONS))
        .map(|_| {
            let group = any_group(rng);
            (any_service(rng, group), kind(rng))
        })
        .collect()
}

/// Whether this is the answer of an agent, the server or the client.
fn fits((world, owners): &Now, agent: usize, (name, kind): &Asked, answer: &Answer) -> bool {
    let rights = &world.rights[owners[agent]];
    let is_seen = rights.as_ref().is_some_and(|groups| groups.contains(&group(name)));
    match (world.items.get(name).filter(|_| is_seen), &*answer.records) {
        (None, records) => records.is_empty() && answer.code != 0,
        (Some(version), [Record::Srv(found, _)]) => *kind == RecordType::Srv && *found == port(*version),
        (Some(_), [Record::A(_)]) => *kind == RecordType::A,
        _ => false,
    }
}

/// Questions that were sent together.
struct Sent {
    asked: Vec<Asked>,
    stream: Stream,
}

enum Stream {
    Udp(UdpSocket),
    Tcp(TcpStream),
}

impl Sent {
    fn new(agent: SocketAddr, asked: &[Asked], is_tcp: bool) -> Result<Self> {
        let named = asked.iter().enumerate();
        let questions = named
            .map(|(id, (name, kind))| question(id as u16, &format!("{name}.service.consul"), *kind, false))
            .collect::<Result<Vec<_>>>()?;
        let stream = if is_tcp {
            let mut stream = TcpStream::connect(agent)?;
            stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
            let framed = questions.iter().flat_map(|bytes| [&(bytes.len() as u16).to_be_bytes()[..], bytes].concat());
            stream.write_all(&framed.collect::<Vec<_>>())?;
            Stream::Tcp(stream)
        } else {
            let socket = UdpSocket::bind((agent.ip(), 0))?;
            socket.set_read_timeout(Some(ANSWER_TIMEOUT))?;
            socket.connect(agent)?;
            questions.iter().try_for_each(|bytes| socket.send(bytes).map(drop))?;
            Stream::Udp(socket)
        };
        Ok(Sent { asked: asked.to_vec(), stream })
    }

    /// Returns each question with its answer. Over TCP, they arrive in the order of the questions.
    fn answers(&mut self) -> Result<Vec<(Asked, Answer)>> {
        let mut open: Vec<usize> = (0..self.asked.len()).collect();
        let mut answers = Vec::new();
        while !open.is_empty() {
            let message = match &mut self.stream {
                Stream::Udp(socket) => {
                    let mut buffer = [0; 4096];
                    let length = socket.recv(&mut buffer)?;
                    buffer[..length].to_vec()
                }
                Stream::Tcp(stream) => {
                    let mut length = [0; 2];
                    stream.read_exact(&mut length)?;
                    let mut message = vec![0; usize::from(u16::from_be_bytes(length))];
                    stream.read_exact(&mut message)?;
                    message
                }
            };
            let (id, name, kind) = repeated_question(&message).ok_or("an answer without a question")?;
            let place = open.iter().position(|open| *open == usize::from(id)).ok_or("an answer to no question")?;
            let asked = &self.asked[open.remove(place)];
            let is_own = name == format!("{}.service.consul", asked.0) && kind == asked.1 as u16;
            let in_order = place == 0 || matches!(self.stream, Stream::Udp(_));
            wait::check(is_own && in_order, || format!("{asked:?} is answered as {kind} {name}, place {place}"))?;
            answers.push((asked.clone(), parse(&message).ok_or("an answer that cannot be read")?));
        }
        Ok(answers)
    }
}
