//! All kinds of problems, and the gossip tags in which members announce theirs. A new kind of problem changes this file,
//! and the one that detects it.
//!
//! Members use gossip, because a refused token, a full disk or a lost quorum may prevent a write to the catalog. A tag is
//! missing unless its problem exists. Older agents read these tags too, so their names and values never change.

use std::{net::IpAddr, time::Duration};

use agent_base::{member::MemberInfo, model::GoTime, name_case::same, time::span};
use agent_embedded::core::agent::SyncProblem;
use serde::{Deserialize, Serialize, de::value};

use crate::{Delivery, DeliveryError, Denied, Finding, Severity, registration};

/// The kinds of causes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProblemKind {
    /// The servers have no leader.
    NoLeader,
    /// The other members do not reach a node.
    Failed,
    /// The cluster has fewer servers than it should, or one of them does not follow the leader.
    Servers,
    /// The servers form more than one cluster.
    Split,
    /// The disk of a server is full.
    Disk,
    /// The disk of a server is read-only or stalled, or its data is damaged.
    DiskFailure,
    /// A single server has started over without its data.
    LostData,
    /// The clock of a server differs from those of the others, or that of an agent is behind a time that has passed.
    Clock,
    /// The machine of a server does not have the server's address.
    Address,
    /// A backup has failed, or is overdue.
    Backup,
    /// Nodes cannot register.
    Registration,
    /// ACLs refuse some services or checks of a node.
    Refused,
    /// An agent cannot use a config file.
    Config,
    /// The certificate of an agent ends.
    Certificate,
    /// The root certificate of the cluster ends.
    Root,
    /// A server runs without the service mesh.
    Mesh,
    /// A server does not answer some `.local` names of boards and services.
    LocalName,
    /// An agent cannot open DNS or the web UI for its network.
    LanPort,
    /// An agent has seen a duplicate name or ID, or a link that works in one direction only.
    Gossip,
    /// A gateway cannot connect to its MQTT broker.
    Broker,
    /// No gateway tracks the deadline of a device.
    Unheard,
    /// No server has a current result for a watched host.
    Unchecked,
    /// Watched hosts stay unchecked, and no other problem explains that.
    Watching,
    /// A node has the mark of a watched host, but not exactly its check.
    InvalidWatch,
    /// The heartbeat of a remote board is overdue, but its deadline has not passed yet.
    Late,
    /// A remote board loses its connection between heartbeats.
    Nat,
    /// The servers refuse boards whose tokens they do not know.
    UnknownBoards,
    /// A board crashes again and again, or has rolled back because of that.
    CrashLoop,
    /// A board restarts again and again, for whatever reason.
    Restarts,
    /// A board was provisioned or a sleeping device was added, and it has never joined.
    NeverJoined,
    /// A board lags behind the wanted release, or cannot get one.
    Update,
    /// Some alerts would not be sent.
    Alerts,
    /// A server cannot deliver alerts.
    Delivery,
    /// The leader cannot call `heartbeat_url`.
    Heartbeat,
    /// A node or a service is in maintenance.
    Maintenance,
    /// A check fails. A kind that only later versions know is read as this one.
    #[default]
    #[serde(other)]
    Check,
}

impl ProblemKind {
    /// Its name in JSON, such as `crash-loop`.
    pub fn name(self) -> String {
        serde_json::to_value(self).ok().and_then(|name| Some(name.as_str()?.to_owned())).unwrap_or_default()
    }

    /// Reads a [`ProblemKind::name`].
    pub fn parse(name: &str) -> Option<Self> {
        serde_json::from_value::<Self>(name.into()).ok().filter(|kind| kind.name() == name)
    }

    /// Reads a [`ProblemKind::name`], or a [`ProblemKind::title`] in any letter case. Checks have their own titles.
    pub(crate) fn by_name_or_title(word: &str) -> Option<Self> {
        Self::parse(word).or_else(|| Self::all().find(|kind| *kind != Self::Check && same(kind.title(), word)))
    }

    /// Serde also knows the variants by their numbers. `Check` is the last one, because it stands for all unknown ones.
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let kinds = (0..).map_while(|at| Self::deserialize(value::U32Deserializer::<value::Error>::new(at)).ok());
        kinds.take_while(|kind| *kind != Self::Check).chain([Self::Check])
    }

    /// A few words for tables and messages.
    pub fn title(self) -> &'static str {
        match self {
            ProblemKind::NoLeader => "no leader",
            ProblemKind::Failed => "no answer",
            ProblemKind::Servers => "servers",
            ProblemKind::Split => "split cluster",
            ProblemKind::Disk => "disk full",
            ProblemKind::DiskFailure => "disk failure",
            ProblemKind::LostData => "lost data",
            ProblemKind::Clock => "clock",
            ProblemKind::Address => "address",
            ProblemKind::Backup => "backup",
            ProblemKind::Registration => "registration",
            ProblemKind::Refused => "token refused",
            ProblemKind::Config => "config file",
            ProblemKind::Certificate => "certificate",
            ProblemKind::Root => "root certificate",
            ProblemKind::Mesh => "service mesh",
            ProblemKind::LocalName => ".local name",
            ProblemKind::LanPort => "LAN port",
            ProblemKind::Gossip => "gossip",
            ProblemKind::Broker => "MQTT broker",
            ProblemKind::Unheard => "no gateway",
            ProblemKind::Unchecked => "not checked",
            ProblemKind::Watching => "watching",
            ProblemKind::InvalidWatch => "invalid watch",
            ProblemKind::Late => "late heartbeat",
            ProblemKind::Nat => "NAT timeout",
            ProblemKind::UnknownBoards => "refused boards",
            ProblemKind::CrashLoop => "crash loop",
            ProblemKind::Restarts => "keeps restarting",
            ProblemKind::NeverJoined => "never joined",
            ProblemKind::Update => "OTA update",
            ProblemKind::Alerts => "alerts",
            ProblemKind::Delivery => "alert delivery",
            ProblemKind::Heartbeat => "heartbeat",
            ProblemKind::Maintenance => "maintenance",
            ProblemKind::Check => "check",
        }
    }
}

/// What a member announces in its tags. The most important come first: if the 512 bytes of a member's tags do not
/// suffice, the last ones lose their details first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Announced {
    /// This server leads, and other servers of the pool belong to another cluster.
    Split,
    /// The disk of a server is full.
    DiskFull,
    /// The disk of a server does not finish writes.
    DiskStalled,
    /// A single server has started over without its data.
    DataLost,
    /// A server listens at an address that its machine does not have.
    AddressGone {
        /// That address.
        missing: IpAddr,
        /// The machine's address in its network, if that is obvious.
        present: Option<IpAddr>,
    },
    /// The end of the agent's certificate is near, or has passed.
    CertificateEnds(GoTime),
    /// The IDs of the refused checks that are critical, with commas between them. The leader marks them critical in the
    /// catalog, so that DNS does not return a service that is down. Those that do not fit are left out.
    DeniedCritical(String),
    /// One thing that a gateway's token may not write for its MQTT devices: `node:NAME`, `session:NODE` or `key:PREFIX`.
    MqttDenied(String),
    /// A server has a receiver for alerts.
    Notify(Delivery),
    /// A server has had no leader for some time.
    NoLeader,
    /// A server has a leader, but its board port is closed. It shares the tag of [`Announced::NoLeader`], so that an
    /// older leader also names this server in an alert.
    BoardPortClosed,
    /// By how many seconds a server's clock is ahead of the other servers'.
    ClockOff(i64),
    /// The agent's clock is behind this time, which is known to have passed.
    ClockBehind(GoTime),
    /// Why a board cannot register: the name of a [`SyncProblem`], or of one that only later firmware has.
    CannotRegister(String),
    /// Why the agent of a machine cannot update the catalog: the name of a [`SyncProblem`]. Unlike
    /// [`Announced::CannotRegister`], it does not change the check `serfHealth`, so DNS answers as before.
    Unsynced(String),
    /// The servers refuse some services or checks.
    Denied(Denied),
    /// A gateway cannot connect to its MQTT broker.
    NoBroker,
    /// The leader cannot call `heartbeat_url`.
    NoHeartbeat(DeliveryError),
    /// The setting because of which a server runs without the mesh.
    MeshOff(String),
    /// The agent cannot use its config files. It has the name of the first file, if that is known.
    BadConfig(Option<String>),
    /// The agent cannot open `lictor.lan_dns_port`.
    LanDnsClosed(u16),
    /// The agent cannot open `lictor.lan_ui_port`.
    LanUiClosed(u16),
    /// A server cannot use multicast DNS.
    NoMulticast,
    /// The token for DNS may read none of the boards that a server would announce.
    NamesHidden,
    /// Other hosts have `.local` names of boards or services. It has a list for users, if there is room.
    NamesTaken(Option<String>),
    /// Boards or services are past the limits of multicast DNS. It has a list for users, if there is room.
    NamesLeftOut(Option<String>),
}

/// The value of a tag that has no details.
const YES: &str = "1";

impl Announced {
    /// Reads the tags of a member. Other tags, and values that cannot be read, are ignored.
    pub fn parse<'a>(tags: impl Iterator<Item = (&'a str, &'a str)> + Clone) -> impl Iterator<Item = Self> {
        tags.clone().filter(|(_, value)| !value.is_empty()).filter_map(move |(tag, value)| {
            Some(match tag {
                "split" => Self::Split,
                "disk_full" => Self::DiskFull,
                "disk_stalled" => Self::DiskStalled,
                "data_lost" => Self::DataLost,
                "no_address" => {
                    let (missing, present) = value.split_once(' ').unwrap_or((value, ""));
                    Self::AddressGone { missing: missing.parse().ok()?, present: present.parse().ok() }
                }
                "cert_ends" => Self::CertificateEnds(GoTime::parse_rfc3339(value)?),
                "acl_critical" => Self::DeniedCritical(value.to_owned()),
                "mqtt_denied" => Self::MqttDenied(value.to_owned()),
                "notify" if value == "failing" => {
                    let cause = tags.clone().find(|(tag, _)| *tag == "notify_error").unwrap_or_default().1;
                    Self::Notify(Delivery::Failing(DeliveryError::parse(cause)))
                }
                "notify" => Self::Notify(Delivery::Works),
                "no_leader" if value == "board_port" => Self::BoardPortClosed,
                "no_leader" => Self::NoLeader,
                "clock_off" => Self::ClockOff(value.parse().ok()?),
                "clock_behind" => Self::ClockBehind(GoTime::parse_rfc3339(value)?),
                registration::TAG => Self::CannotRegister(value.to_owned()),
                "unsynced" => Self::Unsynced(value.to_owned()),
                "acl_denied" => Self::Denied(Denied::parse(value)),
                "no_broker" => Self::NoBroker,
                "no_heartbeat" => Self::NoHeartbeat(DeliveryError::parse(value)),
                "mesh_off" => Self::MeshOff(value.to_owned()),
                "bad_config" => Self::BadConfig((value != YES).then(|| value.to_owned())),
                "lan_dns_closed" => Self::LanDnsClosed(value.parse().ok()?),
                "lan_ui_closed" => Self::LanUiClosed(value.parse().ok()?),
                "mdns_off" => Self::NoMulticast,
                "mdns_hidden" => Self::NamesHidden,
                "mdns_taken" => Self::NamesTaken((value != YES).then(|| value.to_owned())),
                "mdns_left_out" => Self::NamesLeftOut((value != YES).then(|| value.to_owned())),
                _ => return None,
            })
        })
    }

    /// Reads the tags of a member, whatever its status.
    pub fn of(member: &MemberInfo) -> impl Iterator<Item = Self> {
        Self::parse(member.tags.iter().map(|(tag, value)| (tag.as_str(), value.as_str())))
    }

    /// Returns its tags with their values.
    pub fn tags(&self) -> Vec<(&'static str, String)> {
        let tag = |name, value: &str| vec![(name, value.to_owned())];
        match self {
            Self::Split => tag("split", YES),
            Self::DiskFull => tag("disk_full", YES),
            Self::DiskStalled => tag("disk_stalled", YES),
            Self::DataLost => tag("data_lost", YES),
            Self::AddressGone { missing, present: None } => tag("no_address", &missing.to_string()),
            Self::AddressGone { missing, present: Some(present) } => tag("no_address", &format!("{missing} {present}")),
            Self::CertificateEnds(end) => tag("cert_ends", &end.to_string()),
            Self::DeniedCritical(ids) => tag("acl_critical", ids),
            Self::MqttDenied(what) => tag("mqtt_denied", what),
            Self::Notify(Delivery::Works) => tag("notify", YES),
            Self::Notify(Delivery::Failing(cause)) => {
                // Older servers compare the whole value, so the cause has its own tag.
                tag("notify", "failing").into_iter().chain(cause.value().map(|it| ("notify_error", it))).collect()
            }
            Self::NoLeader => tag("no_leader", YES),
            Self::BoardPortClosed => tag("no_leader", "board_port"),
            Self::ClockOff(seconds) => tag("clock_off", &seconds.to_string()),
            Self::ClockBehind(time) => tag("clock_behind", &time.to_string()),
            Self::CannotRegister(reason) => tag(registration::TAG, reason),
            Self::Unsynced(reason) => tag("unsynced", reason),
            Self::Denied(denied) => tag("acl_denied", &denied.to_string()),
            Self::NoBroker => tag("no_broker", YES),
            Self::NoHeartbeat(cause) => tag("no_heartbeat", cause.value().as_deref().unwrap_or(YES)),
            Self::MeshOff(setting) => tag("mesh_off", setting),
            Self::BadConfig(file) => tag("bad_config", file.as_deref().unwrap_or(YES)),
            Self::LanDnsClosed(port) => tag("lan_dns_closed", &port.to_string()),
            Self::LanUiClosed(port) => tag("lan_ui_closed", &port.to_string()),
            Self::NoMulticast => tag("mdns_off", YES),
            Self::NamesHidden => tag("mdns_hidden", YES),
            Self::NamesTaken(names) => tag("mdns_taken", names.as_deref().unwrap_or(YES)),
            Self::NamesLeftOut(names) => tag("mdns_left_out", names.as_deref().unwrap_or(YES)),
        }
    }

    /// Leaves out one detail, to make room for other tags. Returns false if there is none left.
    pub fn shorten(&mut self) -> bool {
        match self {
            Self::DeniedCritical(ids) => ids.rfind(',').map(|last| ids.truncate(last)).is_some(),
            Self::MqttDenied(what) => {
                let short = format!("{}:…", what.split(':').next().unwrap_or_default());
                std::mem::replace(what, short) != *what
            }
            Self::Notify(Delivery::Failing(cause)) | Self::NoHeartbeat(cause) => {
                std::mem::replace(cause, DeliveryError::Unknown) != DeliveryError::Unknown
            }
            Self::Denied(denied) => denied.shorten(),
            Self::BadConfig(detail) | Self::NamesTaken(detail) | Self::NamesLeftOut(detail) => detail.take().is_some(),
            _ => false,
        }
    }

    /// Whether only a server can have this problem. Any holder of the gossip key can join with such a tag.
    pub(crate) fn is_of_server(&self) -> bool {
        matches!(
            self,
            Self::Split
                | Self::DiskFull
                | Self::DiskStalled
                | Self::DataLost
                | Self::Notify(_)
                | Self::NoLeader
                | Self::BoardPortClosed
                | Self::AddressGone { .. }
                | Self::ClockOff(_)
                | Self::NoHeartbeat(_)
                | Self::MeshOff(_)
                | Self::NoMulticast
                | Self::NamesHidden
                | Self::NamesTaken(_)
                | Self::NamesLeftOut(_)
        )
    }

    /// Returns the problem that it means for the member `node`, if any.
    pub(crate) fn finding(self, node: &str) -> Option<Finding> {
        let new = |kind, text: &str| Finding::new(kind, node, text);
        let undelivered = |kind, what: &str, cause: DeliveryError| match cause.text() {
            Some(cause) => new(kind, &format!("it cannot {what}: {cause}. That server's log has the details")),
            None => new(kind, &format!("it cannot {what}. `lictor notify test` on that server shows why")),
        };
        Some(match self {
            Self::Split => {
                let text = "this datacenter has more than one cluster: the log of each leader names the other servers";
                new(ProblemKind::Split, text).critical()
            }
            Self::DiskFull => new(
                ProblemKind::Disk,
                "the disk of data_dir is full. Make room on that disk. Unless most servers have room, new failures are not \
                 reported, and all other states may be out of date",
            )
            .critical(),
            Self::DiskStalled => Finding::stalled_disk(node),
            Self::DataLost => Finding::lost_data(node),
            Self::AddressGone { missing, present } => {
                new(ProblemKind::Address, &address_text(missing, present)).critical()
            }
            Self::CertificateEnds(end) => {
                let mut finding = Finding::certificate(ProblemKind::Certificate, node, "its", end, GoTime::now())?;
                if finding.status == Severity::Critical {
                    finding.text += ". If that date is still to come, the clock is wrong";
                }
                finding
            }
            Self::DeniedCritical(_) | Self::Notify(Delivery::Works) => return None,
            Self::MqttDenied(what) => {
                let text = format!(
                    "its `agent` token may not write {what}, so MQTT devices are missing or show an outdated status. \
                     `lictor device policy -gateway` prints the rules that it needs"
                );
                new(ProblemKind::Broker, &text).critical()
            }
            Self::Notify(Delivery::Failing(cause)) => undelivered(ProblemKind::Delivery, "deliver alerts", cause),
            Self::NoLeader => new(ProblemKind::Servers, {
                "this server has no contact with a leader. Check that the servers reach each other at port 8300, and its log"
            }),
            Self::BoardPortClosed => {
                let text = "its board port is closed, so remote boards need another server. Check that it can connect \
                            to the other servers' port 8300, and its log";
                new(ProblemKind::Servers, text)
            }
            Self::ClockOff(seconds) => {
                let direction = if seconds > 0 { "ahead of" } else { "behind" };
                let text = format!(
                    "its clock is {} {direction} the other servers'. Set it, for example with NTP: silences, tokens and \
                     certificates end by the leader's clock",
                    span(Duration::from_secs(seconds.unsigned_abs()))
                );
                new(ProblemKind::Clock, &text)
            }
            Self::ClockBehind(time) => {
                let text = format!(
                    "its clock is behind: it is at least {time}. Set it, for example with NTP. If the clock is right, it was \
                     ahead before: delete the file latest-time in data_dir, and renew certificates from that time"
                );
                new(ProblemKind::Clock, &text)
            }
            Self::CannotRegister(why) => new(ProblemKind::Registration, &registration::reported_problem(Some(&why))?),
            Self::Unsynced(why) => new(ProblemKind::Registration, &unsynced_text(&why)),
            Self::Denied(denied) => {
                let text = denied.text();
                Finding { denied: Some(denied), ..new(ProblemKind::Refused, &text) }
            }
            Self::NoBroker => {
                let text = "it cannot connect to its MQTT broker, so the states of the devices there are out of date. \
                            Its log says why";
                new(ProblemKind::Broker, text)
            }
            Self::NoHeartbeat(cause) => undelivered(ProblemKind::Heartbeat, "call heartbeat_url", cause),
            Self::MeshOff(key) => {
                new(ProblemKind::Mesh, &format!("its service mesh is off because of connect.{key}: its log says why"))
            }
            Self::BadConfig(file) => {
                let file = file.map(|name| format!(" {name}")).unwrap_or_default();
                let advice = "`lictor reload` on that node, or its log, shows the error";
                new(ProblemKind::Config, &format!("its config file{file} cannot be used. {advice}"))
            }
            Self::LanDnsClosed(port) => new(ProblemKind::LanPort, &closed_port_text("DNS", port, "lan_dns_port")),
            Self::LanUiClosed(port) => new(ProblemKind::LanPort, &closed_port_text("web UI", port, "lan_ui_port")),
            Self::NoMulticast => new(ProblemKind::LocalName, {
                "it announces no boards, because it cannot use multicast DNS. Its log says why"
            }),
            Self::NamesHidden => new(ProblemKind::LocalName, {
                "it announces no boards, because its token for DNS is unknown, or may read none of them"
            }),
            Self::NamesTaken(names) => {
                let names = names.as_deref().unwrap_or("the names in its log");
                let text = format!(
                    "it leaves {names} to another host, which has used that name within a day. Rename that host. If it \
                     is gone for good, restart the servers"
                );
                new(ProblemKind::LocalName, &text)
            }
            Self::NamesLeftOut(names) => {
                let names = names.as_deref().unwrap_or("some boards or services");
                let text = format!(
                    "it does not announce {names}. The limits are 2,000 boards, 8 services on each, and names of 62 letters, \
                     digits, dashes or underscores"
                );
                new(ProblemKind::LocalName, &text)
            }
        })
    }
}

/// Explains [`Announced::LanDnsClosed`] and [`Announced::LanUiClosed`].
fn closed_port_text(what: &str, port: u16, setting: &str) -> String {
    format!(
        "its {what} for the network is off, because it could not open port {port}. If another program needs it, set another \
         lictor.{setting}, or this agent may take the port at the next boot. Then restart the agent"
    )
}

/// Explains [`Announced::AddressGone`].
fn address_text(missing: IpAddr, present: Option<IpAddr>) -> String {
    match present {
        Some(present) => format!(
            "its address {missing} is gone, and the machine has {present}. Reserve {missing} for it in the router, or move a \
             server of `setup` with `sudo lictor setup -bind={present}`"
        ),
        None => {
            format!("its address {missing} is gone. Check the machine's network, and its reservation in the router")
        }
    }
}

/// Explains the reason in [`Announced::Unsynced`].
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Tags as releases write them. Never rewrite these.
    const RELEASED: [(&str, &str); 30] = [
        ("split", "1"),
        ("disk_full", "1"),
        ("cert_ends", "2027-01-15T08:00:00Z"),
        ("acl_critical", "a,b"),
        ("mqtt_denied", "node:lamp"),
        ("notify", "1"),
        ("notify", "failing"),
        ("no_leader", "1"),
        ("no_leader", "board_port"),
        ("clock_off", "-90"),
        ("sync", "denied"),
        ("unsynced", "rejected"),
        ("acl_denied", "device-gateway,service:web,check:disk and 2 more"),
        ("no_broker", "1"),
        ("no_heartbeat", "1"),
        ("mesh_off", "ca_provider"),
        ("bad_config", "1"),
        ("bad_config", "web.hcl"),
        ("no_address", "10.0.0.1"),
        ("no_address", "10.0.0.1 10.0.0.7"),
        ("clock_behind", "2027-01-15T08:00:00Z"),
        ("disk_stalled", "1"),
        ("data_lost", "1"),
        ("lan_dns_closed", "53"),
        ("lan_ui_closed", "8501"),
        ("mdns_off", "1"),
        ("mdns_hidden", "1"),
        ("mdns_taken", "1"),
        ("mdns_taken", "nas.local (10.0.0.2)"),
        ("mdns_left_out", "a b on oven, pump and 2 more"),
    ];

    #[test]
    fn released_tags_are_written_as_they_are_read() {
        let written: Vec<_> = Announced::parse(RELEASED.into_iter()).flat_map(|one| one.tags()).collect();
        assert_eq!(written, RELEASED.map(|(tag, value)| (tag, value.to_owned())));
    }

    #[test]
    fn only_problems_are_findings() {
        let kinds = |tags: &[(&str, &str)]| -> Vec<ProblemKind> {
            Announced::parse(tags.iter().copied()).filter_map(|one| Some(one.finding("n")?.kind)).collect()
        };
        assert_eq!(kinds(&[("role", "node"), ("notify", "1"), ("acl_denied", ""), ("cert_ends", "no time")]), []);
        assert_eq!(
            kinds(&[("notify", "failing"), ("bad_config", "web.hcl"), ("disk_full", "1")]),
            [ProblemKind::Delivery, ProblemKind::Config, ProblemKind::Disk]
        );
    }

    #[test]
    fn the_cause_of_a_failed_delivery_is_named_and_older_servers_still_see_the_failure() {
        let tags = Announced::Notify(Delivery::Failing(DeliveryError::Status(413))).tags();
        assert_eq!(tags, [("notify", "failing".to_owned()), ("notify_error", "http-413".to_owned())]);
        let text =
            |tags: &[(&str, &str)]| Announced::parse(tags.iter().copied()).next().unwrap().finding("n").unwrap().text;
        assert!(text(&[("notify_error", "http-413"), ("notify", "failing")]).contains("HTTP status 413."));
        assert!(text(&[("no_heartbeat", "tls")]).contains("heartbeat_url: the TLS handshake fails."));
        assert_eq!(text(&[("no_heartbeat", "https://example.com")]), text(&[("no_heartbeat", "1")]));
    }

    proptest! {
        #[test]
        fn any_value_is_read_and_shortening_it_ends(
            tag in prop::sample::select(&RELEASED[..]),
            value in "(service:|check:|,| and | more|9|é|:|device-gateway){0,12}",
        ) {
            for mut announced in Announced::parse([(tag.0, value.as_str())].into_iter()) {
                let is_problem = announced.clone().finding("n").is_some();
                prop_assert!((0..20).any(|_| !announced.shorten()));
                prop_assert_eq!(announced.finding("n").is_some(), is_problem);
            }
        }
    }
}
