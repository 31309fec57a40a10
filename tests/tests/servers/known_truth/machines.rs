//! Switches a client and the board off and on, and heats the board's sensor.

use agent_tests::Result;

use super::{
    cluster::{BOARD, Cluster, NAS, SENSOR},
    subject::{Source, Subject},
    truth::Truth,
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

    pub fn toggle(self, cluster: &mut Cluster, truth: &mut Truth) -> Result<()> {
        if truth.is_down(&self.subject(), truth.now()) {
            self.recover(cluster, truth)
        } else {
            self.fail(cluster, truth)
        }
    }

    /// Begins an outage, unless the machine is off already.
    pub fn fail(self, cluster: &mut Cluster, truth: &mut Truth) -> Result<()> {
        let subject = self.subject();
        if truth.is_down(&Subject::node(&subject.node), truth.now()) {
            return Ok(());
        }
        match self {
            Change::ClientPower => cluster.nas.kill()?,
            Change::BoardPower => {
                cluster.board.power_off();
                // The board starts with a cool sensor.
                truth.recover(&Change::Sensor.subject());
            }
            Change::Sensor => cluster.board.set_sensor(HOT),
        }
        truth.fail(&subject);
        Ok(())
    }

    fn recover(self, cluster: &mut Cluster, truth: &mut Truth) -> Result<()> {
        let subject = self.subject();
        if truth.outages_of(&subject).count() >= MAX_OUTAGES {
            return Ok(());
        }
        truth.recover(&subject);
        match self {
            Change::ClientPower => cluster.nas.restart()?,
            Change::BoardPower => cluster.board.power_on(),
            Change::Sensor => cluster.board.set_sensor(COOL),
        }
        Ok(())
    }

    fn subject(self) -> Subject {
        match self {
            Change::ClientPower => Subject::node(NAS),
            Change::BoardPower => Subject::node(BOARD),
            Change::Sensor => Subject::new(Source::Agent, BOARD, SENSOR),
        }
    }
}
