//! What the test breaks and repairs, and in which order.

use std::{fs, ops::Range};

use agent_embedded::provision::Settings;
use serde_json::{Value, json};

use super::{BOARDS, LAMPS, OUTLETS, RACK, Site};
use crate::{
    Result,
    devices::{Kind, Thing},
    ether::Conditions,
    mesh::Echo,
    wait,
};

/// A fault. A number is the index of a board or lamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A board has no power.
    BoardOff(usize),
    /// Its cable is cut.
    BoardCut(usize),
    /// Its thermometer shows 45.2 °C.
    BoardHot(usize),
    /// Its token has lost its role.
    BoardToken(usize),
    /// A lamp has no power.
    LampOff(usize),
    /// The broker has crashed.
    BrokerDown,
    /// The battery of the sleeping device is empty.
    DoorSilent,
    /// The program behind `shop` has ended.
    ShopDown,
    /// The same after its token was deleted, so that its agent cannot write that into the catalog.
    ShopToken,
    /// `shop` is in maintenance.
    ShopMaintenance,
    /// A service in a config file of the client has a typing error.
    BadService,
    /// A config file of `server-2` has a syntax error.
    BadSyntax,
    /// All checks of the rack's outlets fail at once.
    RackDown,
    /// The client is killed.
    ClientDown,
    /// The leader is killed.
    LeaderDown,
    /// The leader and another server are killed.
    NoQuorum,
}

use Fault::*;

const ALL: [Fault; 20] = [
    BoardOff(0),
    LampOff(0),
    ShopToken,
    NoQuorum,
    BoardHot(1),
    BrokerDown,
    BadService,
    BoardToken(0),
    LeaderDown,
    DoorSilent,
    ClientDown,
    BoardCut(1),
    ShopDown,
    BadSyntax,
    BoardHot(0),
    ShopMaintenance,
    LampOff(1),
    RackDown,
    BoardCut(2),
    BoardHot(2),
];

/// One step of a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Causes a fault.
    Break(Fault),
    /// Ends it.
    Repair(Fault),
}

impl Step {
    pub(super) fn fault(self) -> Fault {
        let (Step::Break(fault) | Step::Repair(fault)) = self;
        fault
    }
}

impl Fault {
    /// The servers that the driver kills for it, counted from the leader.
    pub(super) fn killed_servers(self) -> Option<Range<usize>> {
        match self {
            LeaderDown => Some(0..1),
            NoQuorum => Some(0..2),
            _ => None,
        }
    }

    /// The parts that it changes, or that must work to cause and repair it. Faults that share one do not overlap.
    fn parts(self) -> Vec<&'static str> {
        match self {
            BoardOff(at) | BoardCut(at) | BoardHot(at) | BoardToken(at) => vec![BOARDS[at]],
            LampOff(at) => vec![LAMPS[at]],
            BrokerDown => LAMPS.into(),
            DoorSilent => vec!["door"],
            ShopDown | ShopMaintenance => vec!["shop"],
            ShopToken => vec!["shop", "files"],
            BadService => vec!["files"],
            RackDown => vec![RACK],
            ClientDown => vec![LAMPS[0], LAMPS[1], "door", "shop", "files"],
            BadSyntax | LeaderDown | NoQuorum => vec!["servers"],
        }
    }
}

/// Returns the steps of a seed, with `count` faults of which two overlap at most. The seeds from 1 to 10 have all faults
/// among their first two.
pub fn plan(seed: u64, count: usize) -> Vec<Step> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut below = |limit: usize| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 32) as usize % limit
    };
    let (mut rest, mut steps, mut active) = (ALL.to_vec(), Vec::new(), Vec::<Fault>::new());
    for number in 0..count.min(ALL.len()) {
        let first = (2 * seed as usize + number) % ALL.len();
        let fault = if number < 2 { ALL[first] } else { rest[below(rest.len())] };
        rest.retain(|other| *other != fault);
        // Nothing can be written without a quorum, so nothing else changes meanwhile.
        let collides =
            |other: &Fault| *other == NoQuorum || other.parts().iter().any(|part| fault.parts().contains(part));
        while let Some(at) = active.iter().rposition(collides).or((active.len() > 1).then(|| below(2))) {
            steps.push(Step::Repair(active.remove(at)));
        }
        active.push(fault);
        steps.push(Step::Break(fault));
    }
    steps.extend(active.into_iter().rev().map(Step::Repair));
    steps
}

impl Site {
    /// Takes a step without waiting for its consequences. Only [`Site::play`] updates the truth.
    ///
    /// # Errors
    /// A command or a request fails.
    pub fn apply(&mut self, step: Step) -> Result<()> {
        let fault = step.fault();
        let breaks = step == Step::Break(fault);
        match (fault, breaks) {
            (BoardOff(at), true) => self.boards[at].power_off(),
            (BoardOff(at), false) => self.boards[at].power_on(),
            (BoardCut(at), cut) => self
                .cluster
                .router()
                .set_cable(self.boards[at].number(), Conditions { cut, ..Conditions::default() })?,
            (BoardHot(at), _) => self.boards[at].set_sensor(if breaks { 452 } else { 215 }),
            (BoardToken(at), _) => {
                let image = fs::read(self.cluster.path(&format!("{}.img", BOARDS[at])))?;
                self.cluster
                    .set_roles(Settings::decode(&image)?.token, if breaks { &[] } else { &["lictor-board"] })?;
            }
            (LampOff(at), true) => self.lamps[at].take().ok_or("it is off")?.stop(),
            (LampOff(at), false) => self.lamps[at] = Some(Thing::start(Kind::Lamp, LAMPS[at], self.broker.address())),
            (BrokerDown, true) => self.broker.kill()?,
            (BrokerDown, false) => self.broker.restart()?,
            (DoorSilent, true) => self.door.take().ok_or("it is silent")?.stop(),
            (DoorSilent, false) => self.start_door(),
            (ShopDown, true) => self.shop = None,
            (ShopDown, false) => self.shop = Some(Echo::at(self.addresses[0])?),
            (ShopToken, true) => {
                self.cluster.manage(&["acl", "token", "delete", "-id", &self.shop_token])?;
                self.shop = None;
            }
            (ShopToken, false) => {
                self.shop = Some(Echo::at(self.addresses[0])?);
                self.shop_token = self.define("shop")?;
            }
            (ShopMaintenance, _) => {
                self.client().cli().run(&["maint", if breaks { "-enable" } else { "-disable" }, "-service=shop"])?;
            }
            (BadService | BadSyntax, _) => self.edit_file(fault, breaks)?,
            (RackDown, _) => {
                let (status, output) = if breaks { ("critical", "no power") } else { ("passing", "230 V") };
                let check = |n| json!({"CheckID": format!("o{n}"), "Name": format!("outlet {n}"), "Status": status, "Output": output});
                let rack =
                    json!({"Node": RACK, "Address": "10.0.0.1", "Checks": (0..OUTLETS).map(check).collect::<Value>()});
                self.cluster.put("/v1/catalog/register", &rack)?;
            }
            (ClientDown, true) => self.cluster.clients[0].kill()?,
            (ClientDown, false) => self.cluster.clients[0].restart()?,
            (LeaderDown | NoQuorum, _) => return Err("only the driver kills servers".into()),
        }
        Ok(())
    }

    /// Writes or removes a file with a mistake. The reload must fail or succeed accordingly.
    fn edit_file(&self, fault: Fault, breaks: bool) -> Result<()> {
        let (agent, content) = match fault {
            BadService => {
                (self.client(), r#"service { name = "mail", check { tcp = "127.0.0.1:1", intervall = "1s" } }"#)
            }
            _ => (&self.cluster.servers[1], "node_meta {"),
        };
        let file = agent.path("typo.hcl");
        if breaks { fs::write(file, content) } else { fs::remove_file(file) }?;
        let reload = agent.cli().outcome("reload")?;
        wait::check(reload.code == i32::from(breaks) && reload.err.contains("typo.hcl") == breaks, || {
            format!("{reload:?}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_seeds_cause_and_repair_all_faults() {
        let steps: Vec<Step> = (1..=10).flat_map(|seed| plan(seed, 5)).collect();
        for fault in ALL {
            let count = |step| steps.iter().filter(|other| **other == step).count();
            assert!(
                count(Step::Break(fault)) > 0 && count(Step::Break(fault)) == count(Step::Repair(fault)),
                "{fault:?}"
            );
        }
    }
}
