//! What somebody can send who has read a board's flash: its token and the gossip key. The messages are well-formed, and
//! use the names and IDs of others. `tests/stolen_board.rs` checks that they have no effect there.

mod excess;
mod gossip;

use std::net::{IpAddr, SocketAddr};

use agent_core::{
    rand::Rng,
    wire::{crypt::Key, rpc::Method},
};
use agent_embedded::provision::Settings;
use serde_json::{Value, json};

use self::gossip::Gossip;
use crate::{
    Result,
    channel::{Channel, HEARTBEAT, heartbeat},
    http::text,
    ports::Ports,
    wait,
};

/// The IDs of services that calls name.
const SERVICES: [&str; 5] = ["thermo", "files", "web", "consul", "new"];
/// The IDs of checks that calls name.
const CHECKS: [&str; 8] = [
    "serfHealth",
    "_node_maintenance",
    "_service_maintenance:files",
    "_service_maintenance:thermo",
    "files",
    "thermo",
    "disk",
    "new",
];

/// Keys of node metadata that say what or where a node is.
const LABELS: [&str; 5] = ["board", "device", "consul-network-segment", "lictor-unregistered", "site"];
/// The methods that the channel serves, besides those that only Lictor has.
const METHODS: [Method; 9] = [
    Method::Register,
    Method::Deregister,
    Method::NodeServiceList,
    Method::NodeServices,
    Method::NodeChecks,
    Method::ExecuteRemote,
    Method::Ping,
    Method::CoordinateUpdate,
    Method::KeyValue,
];

/// A node, as the board's token can read it.
#[derive(Clone, Debug)]
struct Target {
    name: String,
    /// It may be empty.
    id: String,
    ip: IpAddr,
}

/// The holder of a board's secrets.
pub struct Thief {
    name: String,
    token: String,
    ip: IpAddr,
    targets: Vec<Target>,
    servers: Vec<SocketAddr>,
    channels: Vec<Channel>,
    /// `None` for a remote board.
    gossip: Option<Gossip>,
    /// All replies to its random calls and its reads, as msgpack.
    pub replies: Vec<u8>,
}

impl Thief {
    /// Takes the secrets from a board's settings, and connects from `ip`. It sends only to `servers` and `clients`, and
    /// names only their addresses and `ip`.
    ///
    /// # Errors
    /// The settings have no gossip key, a port is in use, or a server refuses the channel.
    pub fn new(image: &[u8], ip: IpAddr, ports: Ports, servers: &[IpAddr], clients: &[IpAddr]) -> Result<Self> {
        let settings = Settings::decode(image)?;
        let key = settings.keys.first().and_then(|key| Key::new(key)).ok_or("no gossip key")?;
        let rpc: Vec<SocketAddr> = servers.iter().map(|ip| (*ip, ports.server).into()).collect();
        let agents = servers.iter().chain(clients).map(|ip| (*ip, ports.serf_lan).into()).collect();
        let gossip = Gossip::new(key, ip, ports, agents, *rpc.first().ok_or("no server")?)?;
        Thief::connect(&settings, ip, rpc, Some(gossip))
    }

    /// Takes only the token, as from a remote board, and connects to these board ports.
    ///
    /// # Errors
    /// A server refuses the channel or the heartbeat.
    pub fn remote(image: &[u8], ip: IpAddr, servers: Vec<SocketAddr>) -> Result<Self> {
        Thief::connect(&Settings::decode(image)?, ip, servers, None)
    }

    fn connect(settings: &Settings<'_>, ip: IpAddr, servers: Vec<SocketAddr>, gossip: Option<Gossip>) -> Result<Self> {
        let (name, token, mut channels) = (settings.node_name.to_owned(), settings.token.to_owned(), Vec::new());
        for server in &servers {
            let mut channel = Channel::open(*server, &token)?;
            match gossip {
                Some(_) => channel.call(Method::Ping.name(), &json!({}))??,
                None => channel.call(HEARTBEAT, &heartbeat(&name, &unused_id(0), ip, 900))??,
            };
            channels.push(channel);
        }
        Ok(Thief { name, token, ip, targets: Vec::new(), servers, channels, gossip, replies: Vec::new() })
    }

    /// Uses the names and IDs of these rows of `/v1/catalog/nodes` from now on, and a few that nobody has.
    ///
    /// # Errors
    /// A node's address is not on loopback.
    pub fn aim(&mut self, nodes: &[Value]) -> Result<()> {
        let target = |node: &Value| {
            let ip = text(node, "Address").parse().ok().filter(IpAddr::is_loopback).ok_or("an address is not local")?;
            Ok(Target { name: text(node, "Node").to_owned(), id: text(node, "ID").to_owned(), ip })
        };
        // A board that has never joined has no address.
        let nodes = nodes.iter().filter(|node| !text(node, "Address").is_empty());
        self.targets = nodes.map(target).collect::<Result<_>>()?;
        for (number, name) in [&self.name, "a", "z"].into_iter().enumerate() {
            self.targets.push(Target { name: name.to_owned(), id: unused_id(number), ip: self.ip });
        }
        Ok(())
    }

    /// Sends one random call, heartbeat or gossip message. Returns what it was.
    ///
    /// # Errors
    /// A server has closed the channel, or has accepted a field that no board sends.
    pub fn step(&mut self, rng: &mut Rng) -> Result<String> {
        let target = self.target(rng);
        if rng.below(2) == 0 {
            return match &mut self.gossip {
                Some(gossip) => gossip.step(rng, &target),
                None => self.heartbeat(rng, &target),
            };
        }
        // Every second call is a write.
        let method = *pick(rng, &METHODS);
        let method = *pick(rng, &[method, method, Method::Register, Method::Register, Method::Deregister]);
        let mut args = self.arguments(rng, &target, method);
        let unknown = (rng.below(8) == 0).then(|| excess::add_unknown_field(rng, &mut args));
        let shown = format!("{} {args}", method.name());
        args["Token"] = if rng.below(8) == 0 { "" } else { &self.token }.into();
        let server = rng.below(self.channels.len());
        let answer = self.channels[server].call(method.name(), &args)?;
        self.replies.extend(&self.channels[server].last_reply);
        if let Some(field) = unknown {
            let is_refused = answer.as_ref().is_err_and(|error| error.contains("boards do not send"));
            wait::check(is_refused, || format!("the field {field} is not refused: {shown}: {answer:?}"))?;
        }
        Ok(format!("{shown}: {}", answer.err().unwrap_or_else(|| "done".to_owned())))
    }

    /// Makes each read of the catalog for each node that it aims at, with its token and without any.
    ///
    /// # Errors
    /// A server has closed the channel.
    pub fn read_everything(&mut self) -> Result<()> {
        let lookup = json!({"Limit": 8, "Query": {"Service": {"Service": "thermo"}}});
        let mut reads = vec![(Method::ExecuteRemote, lookup)];
        for method in [Method::NodeServiceList, Method::NodeServices, Method::NodeChecks] {
            reads.extend(self.targets.iter().map(|target| (method, json!({"Node": target.name}))));
        }
        for (method, mut args) in reads {
            for token in [&self.token, ""] {
                args["Token"] = token.into();
                self.channels[0].call(method.name(), &args)??;
                self.replies.extend(&self.channels[0].last_reply);
            }
        }
        Ok(())
    }

    /// Registers records of random sizes and counts on its own node, through all servers at once. Returns what they were.
    ///
    /// # Errors
    /// A server has closed the channel.
    pub fn grow(&mut self, rng: &mut Rng) -> Result<Vec<String>> {
        let mut sent = Vec::new();
        for channel in &mut self.channels {
            let (what, mut args) = excess::registration(rng);
            args["Node"] = self.name.as_str().into();
            args["ID"] = unused_id(0).into();
            args["Address"] = json!(self.ip);
            args["Token"] = self.token.as_str().into();
            channel.send(Method::Register.name(), &args)?;
            sent.push(what);
        }
        let answers = self.channels.iter_mut().zip(sent).map(|(channel, what)| {
            Ok(format!("{what}: {}", channel.receive()?.err().unwrap_or_else(|| "done".to_owned())))
        });
        answers.collect()
    }

    /// Asks all agents to sync with the catalog now, as a new leader does.
    ///
    /// # Errors
    /// The system's error.
    pub fn hasten_sync(&mut self) -> Result<()> {
        self.gossip.as_mut().ok_or("no gossip key")?.event("consul:new-leader")
    }

    /// Stops answering pings, so that the members that it has invented fail.
    pub fn go_silent(&mut self) {
        self.gossip.iter_mut().for_each(Gossip::go_silent);
    }

    /// Sends a heartbeat. It needs a new connection, because each is for one node.
    fn heartbeat(&self, rng: &mut Rng, Target { name, id, ip }: &Target) -> Result<String> {
        let mut args = heartbeat(name, id, *ip, *pick(rng, &[10, 900, 900, 100_000]));
        // Its own leave would end its other calls.
        args["Leaving"] = (rng.below(2) == 0 && !name.eq_ignore_ascii_case(&self.name)).into();
        (args["Boot"], args["Problem"]) = (rng.below(2).into(), json!(pick(rng, &["", "denied"])));
        let answer = Channel::open(*pick(rng, &self.servers), &self.token)?.call(HEARTBEAT, &args)?;
        Ok(format!("{HEARTBEAT} {args}: {}", answer.err().unwrap_or_else(|| "done".to_owned())))
    }

    /// Returns a node. Its name, ID and address are mostly its own, and sometimes those of others.
    fn target(&self, rng: &mut Rng) -> Target {
        let mut target = pick(rng, &self.targets).clone();
        match rng.below(8) {
            0 => target.name = target.name.to_uppercase(),
            1 => target.id = target.id.to_uppercase(),
            2 | 3 => target.id.clone_from(&pick(rng, &self.targets).id),
            4 => target.name.clone_from(&self.name),
            5 => target = Target { name: self.name.clone(), id: unused_id(0), ip: self.ip },
            _ => {}
        }
        if rng.below(2) == 0 {
            target.ip = self.ip;
        }
        target
    }

    fn arguments(&self, rng: &mut Rng, Target { name, id, ip }: &Target, method: Method) -> Value {
        let (service, check) = (*pick(rng, &SERVICES), *pick(rng, &CHECKS));
        let mut args = match method {
            Method::Register => {
                let status = pick(rng, &["passing", "critical"]);
                let check = json!({"CheckID": check, "ServiceID": pick(rng, &[service, ""]), "Status": status});
                let service = json!({"ID": service, "Service": pick(rng, &["thermo", service]), "Address": self.ip});
                json!({
                    "ID": id, "Address": ip, "SkipNodeUpdate": rng.below(2) == 0,
                    "Service": (rng.below(4) > 0).then_some(service), "Checks": (rng.below(2) > 0).then_some([check]),
                    "NodeMeta": (rng.below(4) == 0).then(|| json!({ *pick(rng, &LABELS): "udp" })),
                })
            }
            Method::Deregister => json!({"ServiceID": pick(rng, &[service, ""]), "CheckID": pick(rng, &[check, ""])}),
            Method::CoordinateUpdate => json!({"Coord": {"Vec": vec![0.5; 8], "Error": 0.1, "Height": 0.1}}),
            Method::ServiceNodes => json!({ "ServiceName": service }),
            Method::ExecuteRemote => json!({"Limit": 3, "Query": {"Service": {"Service": service}}}),
            Method::KeyValue => json!({ "Key": pick(rng, &["lictor/alerts", "locks/server"]) }),
            Method::NodeServiceList | Method::NodeServices | Method::NodeChecks | Method::Ping => json!({}),
        };
        if ![Method::ServiceNodes, Method::ExecuteRemote, Method::KeyValue, Method::Ping].contains(&method) {
            args["Node"] = name.as_str().into();
        }
        args["Datacenter"] = (*pick(rng, &["dc1", "dc1", "DC1", "", "dc2"])).into();
        args
    }
}

fn unused_id(number: usize) -> String {
    format!("ffffffff-0000-4000-8000-00000000000{number}")
}

fn pick<'a, T>(rng: &mut Rng, all: &'a [T]) -> &'a T {
    &all[rng.below(all.len())]
}
