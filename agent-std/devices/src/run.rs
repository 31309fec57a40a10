//! Connects the [`Gateway`] with the devices and with the servers.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    io,
    net::IpAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use agent_base::{
    error_kind::ErrorKind,
    model::{
        CRITICAL, CheckServiceNodesReply, ChecksInStateRequest, DcRequest, KeyRequest, Map, QueryOptions, SERF_HEALTH,
        ServiceRequest, TxnError, TxnReply, TxnRequest,
    },
    msgpack,
};
use agent_embedded::sleeping::{MAX_DATAGRAM, Status};
use agent_rpc::{Rpc, RpcError, acl::own_tokens::OwnTokens};
use serde::Serialize;
use tokio::{
    net::UdpSocket,
    sync::{mpsc, watch},
    task::{JoinError, JoinSet},
    time::{Instant, MissedTickBehavior, interval},
};

use crate::{
    SERVICE,
    catalog::{Change, CheckRows, DEVICE, Entry, NodeRows, UDP, entries},
    device::{Gateways, Own},
    gateway::{Action, Gateway, WriteError},
    mqtt::lock,
    record::{KEYS, RecordRows},
    stats::Stats,
};

/// Maximum time of a blocking query, as in Consul's clients.
const BLOCK_FOR: Duration = Duration::from_secs(300);
/// The same if the last answer was empty. Servers leave out what a token may not read, and its rights may come back without any change of
/// the data.
const BLOCK_EMPTY_FOR: Duration = Duration::from_secs(30);
/// Shortest time between two answers of a blocking query. With 10,000 devices, an answer has 3 MB.
const WATCH_PAUSE: Duration = Duration::from_millis(200);
/// Time between two looks whether other gateways have lost their rights.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// Pause after the servers could not be reached.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What the gateway needs from its agent.
#[derive(Clone)]
pub struct Parts {
    /// Name of the agent's node.
    pub node_name: String,
    /// The datacenter.
    pub datacenter: String,
    /// The agent's address, for devices on the same machine.
    pub address: IpAddr,
    /// A change of only the text is written after this time.
    pub check_update_interval: Duration,
    /// The site of devices that have none of their own. It may be empty.
    pub site: String,
    /// The way to the servers.
    pub rpc: Rpc,
    /// The agent's tokens.
    pub tokens: Arc<OwnTokens>,
    /// The counters.
    pub stats: Arc<Stats>,
    /// Returns the nodes whose gateways have told by gossip that the servers refuse them.
    pub powerless: Arc<dyn Fn() -> HashSet<String> + Send + Sync>,
    /// Whether the servers refuse this gateway. Others must learn it.
    pub is_powerless: watch::Sender<bool>,
}

/// The servers.
#[derive(Clone)]
pub(crate) struct Cluster {
    /// See [`Parts::powerless`].
    pub powerless: Arc<dyn Fn() -> HashSet<String> + Send + Sync>,
    pub datacenter: String,
    pub rpc: Rpc,
    pub tokens: Arc<OwnTokens>,
    /// The metadata that all nodes of this gateway have. Others are never changed.
    pub common: Map<String>,
    /// The broker that this gateway reads. `None`: it hears devices itself.
    pub broker: Option<Reader>,
}

/// A gateway that reads a broker, or would like to.
#[derive(Clone)]
pub(crate) struct Reader {
    /// The broker, as in [`BROKER`](crate::BROKER). It is empty if this gateway reads none.
    pub place: String,
    /// The gateway's node.
    pub node: String,
    /// The session with which it holds the broker's lock.
    pub session: Option<String>,
}

/// What the catalog has.
pub(crate) struct Found {
    nodes: BTreeMap<String, Entry>,
    gateways: Gateways,
}

/// What the tasks of the gateway report to it.
enum Event {
    /// The encoded [`RecordRows`].
    Records(Vec<u8>),
    Gateways(Gateways),
    /// The servers can be reached again.
    Reconnected,
}

/// A blocking query.
#[derive(Clone, Copy, Debug)]
enum Watched {
    Records,
    Gateways,
}

/// The end of a call.
pub(crate) enum Done {
    Read(Result<Found, RpcError>),
    Written(Box<str>, Result<u64, WriteError>),
}

/// Runs the gateway for devices that report to `socket`. It never ends by itself.
///
/// # Errors
/// The system has no random numbers.
pub async fn run(parts: Parts, socket: UdpSocket) -> io::Result<()> {
    let Parts {
        node_name,
        datacenter,
        address,
        check_update_interval,
        site,
        rpc,
        tokens,
        stats,
        powerless,
        is_powerless,
    } = parts;
    let mut number = [0; 8];
    getrandom::fill(&mut number).map_err(io::Error::other)?;
    let start = format!("{:08x}", u32::from_be_bytes([number[0], number[1], number[2], number[3]])).into();
    let own = Own {
        name: node_name.into(),
        reads_broker: false,
        number,
        start,
        address,
        update_interval: check_update_interval,
        site: site.into(),
    };
    let gateway = Gateway::new(own, stats);
    let common = Map::from([(DEVICE.to_owned(), UDP.to_owned())]);
    let cluster = Cluster { powerless, datacenter, rpc, tokens, common, broker: None };
    let (events, received) = mpsc::channel(4);
    tokio::select! {
        () = cluster.watch(Watched::Records, events.clone()) => {}
        () = cluster.watch(Watched::Gateways, events) => {}
        () = drive(gateway, &cluster, &socket, received, &is_powerless) => {}
    }
    Ok(())
}

/// Gives the gateway what happens, and does what it wants.
async fn drive(
    mut gateway: Gateway,
    cluster: &Cluster,
    socket: &UdpSocket,
    mut events: mpsc::Receiver<Event>,
    is_powerless: &watch::Sender<bool>,
) {
    let start = Instant::now();
    let mut calls = JoinSet::new();
    // One byte more than the longest datagram, so that a longer one is noticed.
    let mut buffer = [0; MAX_DATAGRAM + 1];
    let (mut powerless, mut looks) = (HashSet::new(), interval(LOOK_INTERVAL));
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        while let Some(action) = gateway.poll(start.elapsed(), SystemTime::now()) {
            match action {
                Action::Send(to, datagram) => {
                    // A device that gets no answer asks again.
                    if let Err(error) = socket.try_send_to(&datagram, to) {
                        log::debug!("no answer to a device at {to}: {error}");
                    }
                }
                Action::Read | Action::Write(_) => drop(calls.spawn(cluster.clone().carry_out(action))),
            }
        }
        is_powerless
            .send_if_modified(|known| std::mem::replace(known, gateway.is_powerless()) != gateway.is_powerless());
        let wake = start.checked_add(gateway.wakes_at()).unwrap_or_else(|| Instant::now() + BLOCK_FOR);
        tokio::select! {
            received = socket.recv_from(&mut buffer) => match received {
                Ok((len, from)) => gateway.take_datagram(start.elapsed(), from, &mut buffer[..len]),
                Err(error) => {
                    log::debug!("receiving reports of devices: {error}");
                    tokio::time::sleep(WATCH_PAUSE).await;
                }
            },
            Some(event) = events.recv() => match event {
                Event::Records(bytes) => {
                    let rows: RecordRows<'_> = msgpack::from_slice(&bytes).unwrap_or_default();
                    let rows = rows.entries.unwrap_or_default();
                    // Our servers also raise the index after a restore, which may have changed the nodes.
                    if !rows.is_empty() {
                        gateway.read_soon(start.elapsed());
                    }
                    gateway.take_records(start.elapsed(), rows);
                }
                Event::Gateways(nodes) => gateway.take_gateways(start.elapsed(), nodes),
                Event::Reconnected => gateway.read_soon(start.elapsed()),
            },
            Some(done) = calls.join_next() => drop(end_call(&mut gateway, start.elapsed(), done)),
            _ = looks.tick() => {
                let known = std::mem::replace(&mut powerless, (cluster.powerless)());
                if known != powerless {
                    gateway.read_soon(start.elapsed());
                }
            }
            () = tokio::time::sleep_until(wake) => {}
        }
    }
}

/// Tells the gateway how a call has ended. Returns the name of a device if another node has it.
pub(crate) fn end_call(gateway: &mut Gateway, now: Duration, done: Result<Done, JoinError>) -> Option<Box<str>> {
    match done {
        Ok(Done::Read(Ok(Found { nodes, gateways }))) => {
            gateway.take_others(now, gateways);
            gateway.take_nodes(now, nodes);
        }
        Ok(Done::Read(Err(why))) if why.kind() == ErrorKind::UnknownToken => {
            log::debug!("reading the nodes of devices: {why}");
            gateway.read_refused(now);
        }
        Ok(Done::Read(Err(error))) => {
            log::debug!("reading the nodes of devices: {error}");
            gateway.read_failed(now);
        }
        Ok(Done::Written(name, written)) => return gateway.end_change(now, &name, written).then_some(name),
        Err(error) => log::error!("a call of the device gateway has ended: {error}"),
    }
    None
}

impl Cluster {
    /// Reads the catalog or writes a change.
    pub async fn carry_out(self, action: Action) -> Done {
        match action {
            Action::Write(change) => {
                let written = self.write(&change).await;
                Done::Written(change.name, written)
            }
            Action::Read | Action::Send(..) => Done::Read(self.read().await),
        }
    }

    pub fn options(&self) -> QueryOptions {
        QueryOptions { token: self.tokens.agent(), ..QueryOptions::default() }
    }

    /// Repeats a blocking query, and reports each change.
    async fn watch(&self, watched: Watched, events: mpsc::Sender<Event>) {
        let (mut index, mut is_lost, mut was_empty) = (0, false, false);
        loop {
            let max_query_time = match index {
                0 => Duration::ZERO,
                _ if was_empty => BLOCK_EMPTY_FOR,
                _ => BLOCK_FOR,
            };
            let options =
                QueryOptions { min_query_index: index, max_query_time: max_query_time.into(), ..self.options() };
            let (found, event, is_empty) = match self.ask(watched, options).await {
                Ok(answer) => answer,
                Err(error) => {
                    if !is_lost {
                        log::warn!("the device gateway cannot read its {watched:?}: {error}");
                    }
                    (index, is_lost) = (0, true);
                    tokio::time::sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
            if std::mem::take(&mut is_lost) && events.send(Event::Reconnected).await.is_err() {
                return;
            }
            let is_new = std::mem::replace(&mut was_empty, is_empty) != is_empty || found != index;
            if is_new && events.send(event).await.is_err() {
                return;
            }
            // If the index has fallen, start again from 0. Index 0 would not block.
            index = if found < index { 0 } else { found.max(1) };
            tokio::time::sleep(WATCH_PAUSE).await;
        }
    }

    /// Returns the index of the answer, the answer, and whether it is empty.
    async fn ask(&self, watched: Watched, options: QueryOptions) -> Result<(u64, Event, bool), RpcError> {
        let datacenter = self.datacenter.clone();
        match watched {
            Watched::Records => {
                let request = KeyRequest { datacenter, key: KEYS.to_owned(), options };
                let bytes = self.call_bytes("KVS.List", &request).await?;
                let RecordRows { index, entries } = msgpack::from_slice(&bytes)?;
                let is_empty = entries.is_none_or(|entries| entries.is_empty());
                Ok((index, Event::Records(bytes), is_empty))
            }
            Watched::Gateways => {
                let (index, gateways) = self.gateways(options).await?;
                let is_empty = gateways == Gateways::default();
                Ok((index, Event::Gateways(gateways), is_empty))
            }
        }
    }

    /// Returns the gateways, and the index of this answer.
    async fn gateways(&self, options: QueryOptions) -> Result<(u64, Gateways), RpcError> {
        let request = ServiceRequest {
            datacenter: self.datacenter.clone(),
            service_name: SERVICE.to_owned(),
            options,
            ..ServiceRequest::default()
        };
        let reply: CheckServiceNodesReply = self.rpc.call("Health.ServiceNodes", &request).await?;
        let powerless = (self.powerless)();
        // A node in maintenance still hears its devices, so only gossip decides.
        let (failed, work) = reply.nodes.unwrap_or_default().into_iter().partition::<Vec<_>, _>(|instance| {
            let mut checks = instance.checks.iter().flatten();
            powerless.contains(&instance.node.node)
                || checks.any(|check| check.check_id == SERF_HEALTH && check.status == CRITICAL)
        });
        let [work, failed] = [work, failed].map(|some| some.into_iter().map(|instance| instance.node.node).collect());
        Ok((reply.meta.index, Gateways { work, failed }))
    }

    /// Returns the nodes and checks of all devices.
    async fn read(&self) -> Result<Found, RpcError> {
        let node_meta_filters = Some(self.common.clone());
        let request = DcRequest {
            datacenter: self.datacenter.clone(),
            node_meta_filters: node_meta_filters.clone(),
            options: self.options(),
            ..DcRequest::default()
        };
        // The nodes come first. If one changes between the two calls, its index is too old, and the next write fails.
        let nodes = self.call_bytes("Catalog.ListNodes", &request).await?;
        let request = ChecksInStateRequest {
            datacenter: self.datacenter.clone(),
            node_meta_filters,
            state: "any".to_owned(),
            options: self.options(),
            ..ChecksInStateRequest::default()
        };
        let checks = self.call_bytes("Health.ChecksInState", &request).await?;
        let (nodes, checks): (NodeRows<'_>, CheckRows<'_>) =
            (msgpack::from_slice(&nodes)?, msgpack::from_slice(&checks)?);
        let nodes = entries(nodes, checks);
        let Some(reader) = &self.broker else {
            let (_, gateways) = self.gateways(self.options()).await?;
            return Ok(Found { nodes, gateways });
        };
        let places: BTreeSet<&str> = nodes.values().map(|entry| &*entry.gateway).collect();
        let mut readers = HashSet::new();
        for place in places.into_iter().filter(|place| *place != reader.place) {
            // A gateway reads one broker. What else it holds is from before its last restart.
            if lock::holder(self, place).await?.is_some_and(|holder| holder != reader.node) {
                readers.insert(place.to_owned());
            }
        }
        Ok(Found { nodes, gateways: Gateways { work: readers, failed: HashSet::new() } })
    }

    async fn call_bytes<A: Serialize>(&self, method: &'static str, request: &A) -> Result<Vec<u8>, RpcError> {
        let mut bytes = Vec::new();
        msgpack::append_request(&mut bytes, request)?;
        self.rpc.call_bytes(method, bytes).await
    }

    /// Writes a change, and returns the node's new index.
    async fn write(&self, change: &Change) -> Result<u64, WriteError> {
        let mut operations = change.operations(&self.common);
        let position_of_fence = operations.len();
        // A gateway that was paused may not know yet that another one has seen the device fail. A failure is always written,
        // because a last will comes only once.
        if change.entry.status != Status::Critical {
            operations.extend(self.broker.as_ref().and_then(lock::fence));
        }
        let request =
            TxnRequest { datacenter: self.datacenter.clone(), ops: Some(operations), token: self.tokens.agent() };
        let reply: TxnReply = match self.rpc.call("Txn.Apply", &request).await {
            Ok(reply) => reply,
            Err(error) if error.is_denied() => return Err(WriteError::Refused(error.to_string())),
            // A server that has lost its leader says so in many ways.
            Err(error) => {
                log::debug!("device {} is not written yet: {error}", change.name);
                return Err(WriteError::Lost);
            }
        };
        match reply.errors.unwrap_or_default().as_slice() {
            [] => {
                let node = reply.results.into_iter().flatten().find_map(|result| result.node);
                Ok(node.map_or(0, |node| node.modify_index))
            }
            errors => Err(refusal(errors, position_of_fence)),
        }
    }
}

/// Returns why a transaction failed.
fn refusal(errors: &[TxnError], position_of_fence: usize) -> WriteError {
    if let [error] = errors
        && usize::try_from(error.op_index) == Ok(position_of_fence)
        && ErrorKind::of(&error.what) != ErrorKind::Denied
    {
        return WriteError::Lost;
    }
    if errors.iter().any(|error| error.op_index == 0 && ErrorKind::of(&error.what) == ErrorKind::StaleIndex) {
        return WriteError::Node;
    }
    if errors.iter().any(|error| ErrorKind::of(&error.what) == ErrorKind::KeyChanged) {
        return WriteError::Record;
    }
    let mut texts: Vec<&str> = errors.iter().map(|error| error.what.as_str()).collect();
    texts.dedup();
    WriteError::Refused(texts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_for_failed_changes_are_told_apart() {
        let of = |op_index, what: &str| refusal(&[TxnError { op_index, what: what.to_owned() }], 2);
        assert_eq!(of(0, "failed to set node \"kitchen\", index is stale"), WriteError::Node);
        let key = "key \"lictor/devices/kitchen\"";
        assert_eq!(of(1, &format!("failed index check for {key}, current modify index 9 != 5")), WriteError::Record);
        assert_eq!(of(1, &format!("failed to check index, {key} doesn't exist")), WriteError::Record);
        assert_eq!(of(2, &format!("failed session check for {key}, current session \"b\" != \"a\"")), WriteError::Lost);
        for position in [0, 2] {
            assert_eq!(of(position, "Permission denied"), WriteError::Refused("Permission denied".to_owned()));
        }
    }
}
