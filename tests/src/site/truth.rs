//! What must be shown, given the faults. This follows the manual, and uses no code of the program.

use std::collections::BTreeMap;

use super::{BOARDS, CLIENT, DOOR, Fault, LAMPS, RACK, SERVERS};

pub(super) const PASSING: &str = "passing";
pub(super) const MAINTENANCE: &str = "maintenance";
pub(super) const WARNING: &str = "warning";
pub(super) const CRITICAL: &str = "critical";
const SHOP_PROXY: &str = "shop-sidecar-proxy";

/// One thing that is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Wrong {
    pub kind: &'static str,
    pub node: &'static str,
    pub service: &'static str,
    pub status: &'static str,
    /// A part of the text that explains it.
    pub cause: &'static str,
}

/// The state of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Instance {
    Healthy,
    /// It was healthy when it was last heard of. DNS still returns it.
    Unknown,
    InMaintenance,
    Down,
}

pub(super) struct Truth {
    pub wrong: Vec<Wrong>,
    /// What may be reported in addition, because the servers learn of it at some time or not at all.
    pub possible: Vec<Wrong>,
}

impl Truth {
    /// `killed` are the indexes of the servers that do not run.
    pub fn of(faults: &[Fault], killed: &[usize]) -> Self {
        let wrong = |kind, node, service, status, cause| Wrong { kind, node, service, status, cause };
        let failed = |node| wrong("failed", node, "", CRITICAL, "");
        let unknown_lamps = LAMPS.map(|lamp| wrong("check", lamp, "", WARNING, "unknown"));
        let shop =
            |cause| [wrong("check", CLIENT, "shop", CRITICAL, cause), wrong("check", CLIENT, SHOP_PROXY, CRITICAL, "")];
        let mut truth = Truth { wrong: Vec::new(), possible: Vec::new() };
        for fault in faults {
            let dead_servers = killed.iter().map(|at| failed(SERVERS[*at]));
            truth.wrong.extend(match *fault {
                Fault::BoardOff(at) | Fault::BoardCut(at) => vec![failed(BOARDS[at])],
                Fault::BoardHot(at) => vec![wrong("check", BOARDS[at], "thermo", CRITICAL, "45.2")],
                Fault::BoardToken(at) => vec![wrong("registration", BOARDS[at], "", WARNING, "refuse its ACL token")],
                Fault::LampOff(at) => vec![wrong("check", LAMPS[at], "", CRITICAL, "offline")],
                Fault::BrokerDown => {
                    [&unknown_lamps[..], &[wrong("broker", CLIENT, "", WARNING, "MQTT broker")]].concat()
                }
                Fault::DoorSilent => vec![wrong("check", DOOR, "", CRITICAL, "no report since")],
                Fault::ShopDown => shop("refused").into(),
                Fault::ShopToken => [&shop("token")[..], &[wrong("refused", CLIENT, "", WARNING, "shop")]].concat(),
                Fault::ShopMaintenance => vec![wrong("maintenance", CLIENT, "shop", MAINTENANCE, "")],
                Fault::BadService => vec![wrong("config", CLIENT, "", WARNING, "typo.hcl")],
                Fault::BadSyntax => vec![wrong("config", SERVERS[1], "", WARNING, "typo.hcl")],
                Fault::RackDown => vec![wrong("check", RACK, "", CRITICAL, "no power")],
                Fault::ClientDown => {
                    [&unknown_lamps[..], &[failed(CLIENT), wrong("unheard", DOOR, "", WARNING, "no gateway")]].concat()
                }
                Fault::LeaderDown => dead_servers.collect(),
                Fault::NoQuorum => {
                    truth.possible.extend(dead_servers);
                    vec![wrong("no-leader", "", "", CRITICAL, "no leader")]
                }
            });
        }
        truth
    }

    pub fn has_leader(&self) -> bool {
        self.wrong.iter().all(|wrong| wrong.kind != "no-leader")
    }

    /// The exit code of `status -check`.
    pub fn exit_code(&self) -> i32 {
        match worst(self.wrong.iter().map(|wrong| wrong.status)) {
            CRITICAL => 2,
            WARNING => 1,
            _ => 0,
        }
    }

    /// Returns the statuses of these nodes.
    pub fn nodes(&self, names: &[&str]) -> BTreeMap<String, String> {
        let status = |name: &str| worst(self.wrong.iter().filter(|it| it.node == name).map(|it| it.status));
        names.iter().map(|name| ((*name).to_owned(), status(name).to_owned())).collect()
    }

    /// Returns the instances of each service, with their nodes.
    pub fn instances(&self) -> BTreeMap<&'static str, Vec<(&'static str, Instance)>> {
        let on_client =
            ["device-gateway", "shop", SHOP_PROXY, "web", "web-sidecar-proxy"].map(|name| (name, &[CLIENT][..]));
        let all = [("consul", &SERVERS[..]), ("thermo", &BOARDS[..]), (DOOR, &[DOOR][..])].into_iter().chain(on_client);
        all.map(|(service, nodes)| (service, nodes.iter().map(|node| (*node, self.instance(node, service))).collect()))
            .collect()
    }

    fn instance(&self, node: &str, service: &str) -> Instance {
        let effects = self.wrong.iter().filter(|wrong| wrong.node == node).filter_map(|wrong| match wrong.kind {
            "failed" | "check" if wrong.status == CRITICAL && ["", service].contains(&wrong.service) => {
                Some(Instance::Down)
            }
            "maintenance" if service.starts_with(wrong.service) => Some(Instance::InMaintenance),
            "registration" | "unheard" => Some(Instance::Unknown),
            _ => None,
        });
        effects.max_by_key(|effect| *effect as u8).unwrap_or(Instance::Healthy)
    }

    /// Returns the status of each service and its number of healthy instances, such as `warning 1`.
    pub fn services(&self) -> BTreeMap<String, String> {
        let shown = |instances: &[(&str, Instance)]| {
            let count = |state| instances.iter().filter(|(_, own)| *own == state).count();
            let status = match instances.len() {
                all if all == count(Instance::Healthy) => PASSING,
                all if all == count(Instance::InMaintenance) => MAINTENANCE,
                all if all == count(Instance::Down) => CRITICAL,
                _ => WARNING,
            };
            format!("{status} {}", count(Instance::Healthy))
        };
        self.instances().iter().map(|(name, instances)| ((*name).to_owned(), shown(instances))).collect()
    }
}

fn worst(statuses: impl Iterator<Item = &'static str>) -> &'static str {
    let rank = |status: &&str| [MAINTENANCE, WARNING, CRITICAL].iter().position(|known| known == status);
    statuses.max_by_key(rank).unwrap_or(PASSING)
}
