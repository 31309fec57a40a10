//! The gossip tags in which members announce their problems, and what they mean. A tag is missing unless its problem
//! exists. All tags of a member together have at most 512 bytes.

use agent_base::model::GoTime;
use agent_config::DeviceGateway;
use agent_embedded::core::agent::SyncProblem;

use crate::{Finding, ProblemKind, registration};

/// The services and checks that the servers refuse, such as `service:web,check:disk`. A list that is too long ends with
/// ` and N more`, or is only `N services or checks`. A gateway whose token is refused names its service, without prefix.
pub const DENIED: &str = "acl_denied";
/// The IDs of the refused checks that are critical, with commas between them. The leader marks them critical in the
/// catalog, so that DNS does not return a service that is down. Those that do not fit are left out.
pub const DENIED_CRITICAL: &str = "acl_critical";
/// Why the agent of a machine cannot update the catalog: a [`SyncProblem`]. Unlike [`registration::TAG`], it does not change
/// the check `serfHealth`, so DNS answers as before.
pub const UNSYNCED: &str = "unsynced";
/// The agent cannot use its config files. The value is the name of the first file, or [`YES`] if that is unknown.
pub const BAD_CONFIG: &str = "bad_config";
/// When the agent's certificate ends, in RFC 3339.
pub const CERTIFICATE_ENDS: &str = "cert_ends";
/// The setting because of which a server runs without the mesh.
pub const MESH_OFF: &str = "mesh_off";
/// The disk of a server is full.
pub const DISK_FULL: &str = "disk_full";
/// This server leads, and other servers of the pool belong to another cluster.
pub const SPLIT: &str = "split";
/// A server has had no leader for some time.
pub const NO_LEADER: &str = "no_leader";
/// A gateway cannot connect to its MQTT broker.
pub const NO_BROKER: &str = "no_broker";
/// One of the things that a gateway's token may not write for its MQTT devices: `node:NAME`, `session:NODE` or `key:PREFIX`.
pub const MQTT_DENIED: &str = "mqtt_denied";
/// A server has a receiver for alerts: [`YES`], which is no problem, or [`FAILING`].
pub const NOTIFY: &str = "notify";
/// The leader cannot call `heartbeat_url`.
pub const NO_HEARTBEAT: &str = "no_heartbeat";
/// The value of a tag that has nothing more to say.
pub const YES: &str = "1";
/// The value of [`NOTIFY`] while messages cannot be delivered.
pub const FAILING: &str = "failing";

/// Returns what a live member announces.
pub fn findings<'a>(node: &str, tags: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<Finding> {
    let mut is_board = false;
    let new = |kind, text: &str| Finding::new(kind, node, text);
    let found = tags.filter(|(_, value)| !value.is_empty()).filter_map(|(tag, value)| {
        is_board |= tag == "build" && registration::is_firmware(Some(value));
        Some(match (tag, value) {
            (registration::TAG, _) => new(ProblemKind::Registration, &registration::reported_problem(Some(value))?),
            (DENIED, _) => Finding { denied: value.to_owned(), ..new(ProblemKind::Refused, &denied_text(value)) },
            (UNSYNCED, _) => new(ProblemKind::Registration, &unsynced_text(value)),
            (BAD_CONFIG, _) => {
                let file = if value == YES { String::new() } else { format!(" {value}") };
                let advice = "`lictor reload` on that node, or its log, shows the error";
                new(ProblemKind::Config, &format!("its config file{file} cannot be used. {advice}"))
            }
            (CERTIFICATE_ENDS, _) => {
                let end = GoTime::parse_rfc3339(value)?;
                Finding::certificate(ProblemKind::Certificate, node, "its", end, GoTime::now())?
            }
            (MESH_OFF, _) => {
                new(ProblemKind::Mesh, &format!("its service mesh is off because of connect.{value}: its log says why"))
            }
            (DISK_FULL, _) => new(ProblemKind::Disk, "the disk of data_dir is full").critical(),
            (SPLIT, _) => {
                let text = "this datacenter has more than one cluster: the log of each leader names the other servers";
                new(ProblemKind::Split, text).critical()
            }
            (NO_LEADER, _) => new(ProblemKind::Servers, {
                "this server has no contact with a leader. Check that the servers reach each other at port 8300, and its log"
            }),
            (NO_BROKER, _) => {
                let text = "it cannot connect to its MQTT broker, so the states of the devices there are out of date. \
                            Its log says why";
                new(ProblemKind::Broker, text)
            }
            (MQTT_DENIED, _) => {
                let text = format!(
                    "its `agent` token may not write {value}, so MQTT devices are missing or show an outdated status. \
                     `lictor device policy -gateway` prints the rules that it needs"
                );
                new(ProblemKind::Broker, &text).critical()
            }
            (NOTIFY, FAILING) => {
                new(ProblemKind::Delivery, "it cannot deliver alerts. `lictor notify test` on that server shows why")
            }
            (NO_HEARTBEAT, _) => new(ProblemKind::Heartbeat, {
                "it cannot call heartbeat_url. `lictor notify test` on that server shows why"
            }),
            _ => return None,
        })
    });
    let mut found: Vec<Finding> = found.collect();
    found.iter_mut().for_each(|finding| finding.is_board = is_board);
    found
}

/// Says what the value of [`UNSYNCED`] means.
fn unsynced_text(value: &str) -> String {
    let why = match SyncProblem::parse(value) {
        Some(SyncProblem::NoServer) => "no server is reachable. Check that it can connect to the servers' port 8300",
        Some(SyncProblem::TokenRefused) => {
            "the servers do not know its `agent` token. Run `lictor acl enable`, or `lictor acl set-agent-token agent` there"
        }
        Some(SyncProblem::Rejected) => "the servers reject its node, or a service or check. Its log has their error",
        _ => "its log says why",
    };
    format!("cannot register: {why}")
}

/// Says what the value of [`DENIED`] means.
pub fn denied_text(names: &str) -> String {
    // The agent registers this service itself, so it has no file and no token of its own.
    let is_gateway = |name: &str| name.strip_prefix("service:").unwrap_or(name) == DeviceGateway::SERVICE;
    let advice = if names.split([',', ' ']).any(is_gateway) {
        "A gateway of devices uses its `agent` token: run `lictor cluster create -gateway=NAME` and `lictor acl enable`, \
         or give that token the rules of `lictor device policy -gateway`"
    } else {
        "Register them again with a valid token that has service:write or node:write, or write it to `token` in their file"
    };
    format!(
        "the ACL tokens of its registrations may not write {names}: the catalog keeps their last known state. {advice}"
    )
}

/// Whether this value of [`DENIED`] says that the member's gateway for devices lacks its rights. If only its service is
/// refused, it still works.
pub fn is_powerless(names: &str) -> bool {
    names.split([',', ' ']).any(|name| name == DeviceGateway::SERVICE)
}

/// Whether this value of [`DENIED`] names a `service` or `check`, or may have left it out.
pub(crate) fn is_denied(names: &str, kind: &str, id: &str) -> bool {
    let name = format!("{kind}:{id}");
    // IDs may contain commas.
    names.ends_with(" more")
        || names.ends_with(" services or checks")
        || format!(",{names},").contains(&format!(",{name},"))
        || (kind == "service" && id == DeviceGateway::SERVICE && is_powerless(names))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_is_told_about_its_agent_token() {
        assert!(denied_text("service:web").ends_with("`token` in their file"));
        for names in ["device-gateway", "service:device-gateway,check:disk"] {
            assert!(denied_text(names).contains("-gateway=NAME"), "{names}");
        }
    }

    #[test]
    fn gateways_without_rights_are_found() {
        assert!(is_powerless("device-gateway") && is_powerless("device-gateway and 3 more"));
        assert!(is_powerless("device-gateway,service:device-gateway"));
        assert!(!is_powerless("") && !is_powerless("service:device-gateway,check:device-gateway"));
    }

    #[test]
    fn a_shortened_list_may_mean_anything() {
        assert!(is_denied("service:a,b,check:c", "service", "a,b") && is_denied("service:a,check:c", "check", "c"));
        assert!(!is_denied("service:web-2,check:web", "service", "web"));
        assert!(is_denied("service:a and 3 more", "service", "z") && is_denied("1 services or checks", "check", "z"));
    }

    #[test]
    fn only_problems_are_findings() {
        let kinds = |tags: &[(&str, &str)]| -> Vec<ProblemKind> {
            findings("n", tags.iter().copied()).iter().map(|finding| finding.kind).collect()
        };
        assert_eq!(kinds(&[("role", "node"), (NOTIFY, YES), (DENIED, ""), (CERTIFICATE_ENDS, "no time")]), []);
        assert_eq!(
            kinds(&[(NOTIFY, FAILING), (BAD_CONFIG, "web.hcl"), (DISK_FULL, YES)]),
            [ProblemKind::Delivery, ProblemKind::Config, ProblemKind::Disk]
        );
    }
}
