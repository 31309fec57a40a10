//! A remote board in a thread. It is the real core with the configuration of the firmware, so the core decides when an
//! output is synced.

use std::{
    io::{ErrorKind, Read, Write},
    mem::MaybeUninit,
    net::{Ipv4Addr, SocketAddr, TcpStream},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread::sleep,
};

use agent_core::{
    agent::{Agent, ChannelSlot, Command, Memory, Output, RemoteMemory, StreamId, StreamInput},
    checks::Health,
    local::{CheckDef, ServiceDef},
    time::{Duration, Instant},
};
use agent_embedded::{
    identity::Identity,
    provision::{Ports, Settings},
};

use super::READINGS;
use crate::Result;

/// The default heartbeat interval in seconds.
const HEARTBEAT_SECS: u16 = 30;
/// Time between two measurements, as in the example firmware. Each changes all readings.
const INTERVAL: Duration = Duration::from_secs(10);
const TTL: Duration = Duration::from_secs(120);
const CHECKS: [CheckDef<'static>; 2] = [CheckDef::ttl("inside", TTL), CheckDef::ttl("outside", TTL)];

/// What a board is given.
pub(super) struct Board {
    pub number: usize,
    pub token: String,
    pub server: SocketAddr,
    /// Number of checks among which it divides its readings: 1 or 2.
    pub checks: usize,
}

/// Moves bytes between the agent and its one connection.
struct Driver<'a, 'm> {
    agent: &'a mut Agent<'m>,
    server: SocketAddr,
    began: std::time::Instant,
    connection: Option<(StreamId, TcpStream)>,
    /// Received bytes that the agent has not taken yet.
    unread: Vec<u8>,
}

impl Board {
    /// Runs until `is_over`.
    pub fn run(&self, is_over: &AtomicBool) -> Result<()> {
        let (name, seed) = (format!("board-{}", self.number), self.server.to_string());
        let ports = Ports::remote(HEARTBEAT_SECS).ok_or("the heartbeat interval is invalid")?;
        let mut settings = Settings { node_name: &name, token: &self.token, ports, ..Settings::default() };
        settings.seeds.push(&seed).map_err(|_| "there is no room for a seed")?;
        let identity = Identity::new(&settings, [2, 0, 0, 0, 0, 1], Ipv4Addr::LOCALHOST).map_err(|it| it.as_str())?;
        let (tags, seeds) = (identity.tags(), identity.seeds());
        let mut config = identity.config(&tags, &seeds);
        config.meta = &[("board", "pico-w")];

        let (mut memory, mut channel) = (RemoteMemory::<1, 2, 2048>::EMPTY, [ChannelSlot::EMPTY]);
        let (mut place, start) = (MaybeUninit::uninit(), Instant::ZERO);
        let random = std::array::from_fn(|at| self.number.to_le_bytes()[at % 4]);
        let agent = Agent::new_remote_in(&mut place, &config, memory.lend(), random, start, HEARTBEAT_SECS)?;
        agent.use_channel(start, &mut channel);
        agent.add_entropy(start, self.token.as_bytes());
        let checks = &CHECKS[..self.checks];
        agent.command(start, Command::Register(&ServiceDef { checks, ..ServiceDef::new("thermo", 80) }))?;

        let began = std::time::Instant::now();
        let mut driver = Driver { agent, server: self.server, began, connection: None, unread: Vec::new() };
        for measurement in (0..).take_while(|_| !is_over.load(Relaxed)) {
            let now = driver.now();
            let output: String = (0..READINGS / checks.len()).map(|at| format!("sensor{at}={measurement} ")).collect();
            for check in checks {
                driver
                    .agent
                    .command(now, Command::UpdateTtl { id: check.id, health: Health::Passing, output: &output })?;
            }
            driver.run_until(now + INTERVAL)?;
        }
        Ok(())
    }
}

impl Driver<'_, '_> {
    fn now(&self) -> Instant {
        Instant::from_micros(self.began.elapsed().as_micros() as u64)
    }

    fn run_until(&mut self, end: Instant) -> Result<()> {
        while self.now() < end {
            match self.agent.poll_output(&mut []) {
                Output::Connect { id, .. } => {
                    self.connection = Some((id, TcpStream::connect(self.server)?));
                    self.unread.clear();
                    self.agent.handle_stream(self.now(), id, StreamInput::Open);
                }
                Output::Writable { id } => self.send(id)?,
                Output::Resume { id } => self.offer(id),
                Output::Close { id } => drop(self.connection.take_if(|(open, _)| *open == id)),
                Output::Wait { until, .. } => self.wait(until.map_or(end, |until| until.min(end)))?,
                Output::Transmit { .. } | Output::Resolve { .. } | Output::RunCheck { .. } | Output::Event(_) => {}
            }
        }
        Ok(())
    }

    fn send(&mut self, id: StreamId) -> Result<()> {
        let mut buffer = [0; 1024];
        loop {
            let length = self.agent.fill_stream(self.now(), id, &mut buffer);
            match &mut self.connection {
                Some((_, stream)) if length > 0 => stream.write_all(&buffer[..length])?,
                _ => return Ok(()),
            }
        }
    }

    fn offer(&mut self, id: StreamId) {
        let taken = self.agent.handle_stream(self.now(), id, StreamInput::Data(&self.unread));
        self.unread.drain(..taken);
    }

    /// Waits until bytes arrive, or until the `deadline`.
    fn wait(&mut self, deadline: Instant) -> Result<()> {
        // A socket refuses a timeout of zero.
        let timeout = std::time::Duration::from_micros(deadline.saturating_since(self.now()).as_micros().max(1));
        let Some((id, stream)) = &mut self.connection else {
            sleep(timeout);
            self.agent.handle_timeout(self.now());
            return Ok(());
        };
        let (id, mut buffer) = (*id, [0; 1024]);
        stream.set_read_timeout(Some(timeout))?;
        match stream.read(&mut buffer) {
            Ok(0) => return Err("the server has closed the connection".into()),
            Ok(length) => {
                self.unread.extend(&buffer[..length]);
                self.offer(id);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => self.agent.handle_timeout(self.now()),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
