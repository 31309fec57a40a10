//! Switches a client and the board off and on, heats the board's sensor, and kills a server for good.

use agent_tests::Result;

use super::{
    cluster::{BOARD, NAS, SENSOR},
    run::Run,
    subject::{Source, Subject},
};

/// Temperatures in tenths of a degree. The board's check is critical from 40 °C.
const HOT: i32 = 450;
const COOL: i32 = 210;
/// A machine stays dead after this many outages. More would be problems of their own: flapping, and `restarts`.
const MAX_OUTAGES: usize = 2;

/// Fails something that works, or recovers it if it is down.
#[derive(Clone, Copy, Debug)]
pub enum Change {
    ClientPower,
    BoardPower,
    Sensor,
}

impl Change {
    pub const ALL: [Change; 3] = [Change::ClientPower, Change::BoardPower, Change::Sensor];

    fn subject(self) -> Subject {
        match self {
            Change::ClientPower => Subject::node(NAS),
            Change::BoardPower => Subject::node(BOARD),
            Change::Sensor => Subject::new(Source::Agent, BOARD, SENSOR),
        }
    }
}

impl Run<'_> {
    pub fn toggle(&mut self, change: Change) -> Result<()> {
        if self.truth.is_down(&change.subject(), self.truth.now()) {
            self.switch_on(change)
        } else {
            self.switch_off(change)
        }
    }

    /// Begins an outage, unless the machine is off already.
    pub fn switch_off(&mut self, change: Change) -> Result<()> {
        let subject = change.subject();
        if self.truth.is_down(&Subject::node(&subject.node), self.truth.now()) {
            return Ok(());
        }
        match change {
            Change::ClientPower => self.cluster.clients[1].kill()?,
            Change::BoardPower => {
                self.board.power_off();
                // The board starts with a cool sensor.
                self.truth.recover(&Change::Sensor.subject());
            }
            Change::Sensor => self.board.set_sensor(HOT),
        }
        self.truth.fail(&subject);
        Ok(())
    }

    /// Kills the server at this position, and takes it out of the cluster, so that no fault starts it again.
    pub fn kill_for_good(&mut self, at: usize) -> Result<()> {
        let server = self.dead_server.insert(self.cluster.servers.remove(at));
        server.kill()?;
        self.truth.fail(&Subject::node(&server.name));
        self.truth.server_death = self.truth.now();
        Ok(())
    }

    fn switch_on(&mut self, change: Change) -> Result<()> {
        let subject = change.subject();
        if self.truth.outages_of(&subject).count() >= MAX_OUTAGES {
            return Ok(());
        }
        self.truth.recover(&subject);
        match change {
            Change::ClientPower => self.cluster.clients[1].restart()?,
            Change::BoardPower => self.board.power_on(),
            Change::Sensor => self.board.set_sensor(COOL),
        }
        Ok(())
    }
}
