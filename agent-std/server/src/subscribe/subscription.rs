//! The events of one subscription.
//!
//! A subscriber first receives all instances that its token may read. After each change, it receives the difference
//! between the [`View`] that it has seen and the present one. The instances of another datacenter come from the
//! blocking read `Health.ServiceNodes`, which also decides there what the token may read.

use std::{convert::Infallible, pin::pin, sync::Arc, time::Duration};

use agent_base::{
    error_kind::ErrorKind,
    metrics::Level,
    model::{CheckServiceNodesReply, Nanos, QueryOptions, ServiceRequest},
};
use agent_rpc::{
    RpcError,
    args::Args,
    authorizer::{AllowAll, Authorizer},
};
use agent_store::state::{Interest, acl_topic};
use imbl::ordmap::DiffItem;
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    Code, Events, Status,
    message::{self, Request},
    view::{Followed, View},
};
use crate::server::{CallError, Server};

/// The topic with the instances of a service.
const SERVICE_HEALTH: u64 = 1;
/// The topic with those that can be reached with the mesh's TLS.
const SERVICE_HEALTH_CONNECT: u64 = 2;
/// How long a server that is behind the others may take to reach the state that the agent has already seen.
const CATCH_UP_TIME: Duration = Duration::from_secs(5);
/// Longest wait for a change in another datacenter. After this time, changes of the token's rights there count too.
const REMOTE_WAIT: Duration = Duration::from_secs(60);
/// Longest time without an event. The newest agents take a subscription that is silent for longer than they expect as
/// broken, and ask for all instances again.
const LONGEST_SILENCE: Duration = Duration::from_secs(60);
/// Maximum size of an event in bytes. Agents accept messages of 4 MiB.
const MAX_EVENT: usize = 4_000_000;

/// Sends events until the subscription ends, and returns the reason.
pub async fn follow(server: &Server, request: Request, events: &mut Events) -> Result<Infallible, Status> {
    let source = Source::of(server, &request)?;
    let mut seen = source.first(request.index).await.map_err(|error| refusal(&error))?;
    let index = seen.view.index;
    if request.index > 0 {
        events.send(&message::new_snapshot_to_follow(index)).await?;
    }
    for (key, instance) in &seen.view.instances {
        if instance.is_for(key, &*seen.may) {
            events.send(&message::service_health(index, &instance.registered)).await?;
        }
    }
    events.send(&message::end_of_snapshot(index)).await?;
    let mut silent_since = Instant::now();
    loop {
        let next = {
            let mut next = pin!(source.next(&seen));
            loop {
                tokio::select! {
                    next = &mut next => break next,
                    () = events.cancelled() => return Err(Status::new(Code::Unavailable, "the agent has cancelled")),
                    () = sleep_until(silent_since + LONGEST_SILENCE) => {}
                }
                events.send(&message::batch(seen.view.index, &[])).await?;
                silent_since = Instant::now();
            }
        };
        let next = next.map_err(|error| match refusal(&error) {
            // Usually the token was deleted. The agent forgets what it has seen, and learns the reason when it tries
            // again.
            Status { code: Code::PermissionDenied | Code::InvalidArgument, reason } => {
                Status::new(Code::Aborted, reason)
            }
            other => other,
        })?;
        if next.view.restored != seen.view.restored {
            return Err(Status::new(Code::Aborted, "the state was restored from a snapshot"));
        }
        let changes = changes(&seen, &next)?;
        if !changes.is_empty() {
            events.send(&message::batch(next.view.index, &changes)).await?;
            silent_since = Instant::now();
        }
        seen = next;
    }
}

/// Returns the events that lead from one view to the next.
fn changes(seen: &Seen, next: &Seen) -> Result<Vec<Vec<u8>>, Status> {
    let aborted = |reason: &str| Err(Status::new(Code::Aborted, reason));
    if !seen.view.is_same_for(&seen.may, &next.may) {
        return aborted("the rights of the token have changed");
    }
    let (mut changes, mut size) = (Vec::new(), 0);
    for change in seen.view.instances.diff(&next.view.instances) {
        let (key, before, after) = match change {
            DiffItem::Add(key, new) => (key, None, Some(new)),
            DiffItem::Update { old: (_, old), new: (key, new) } => (key, Some(old), Some(new)),
            DiffItem::Remove(key, old) => (key, Some(old), None),
        };
        let event = match after.filter(|instance| instance.is_for(key, &*next.may)) {
            Some(instance) => message::service_health(next.view.index, &instance.registered),
            None if before.is_some_and(|instance| instance.is_for(key, &*next.may)) => {
                message::service_health(next.view.index, &message::deregistered(&key.0, &key.1))
            }
            None => continue,
        };
        size += event.len();
        if size > MAX_EVENT {
            // The new snapshot has one event for each instance.
            return aborted("too much has changed for one event");
        }
        changes.push(event);
    }
    // Agents do not show a change to their users unless it has a new index. Another datacenter can return one without,
    // after a change of rights or a restore.
    if !changes.is_empty() && next.view.index <= seen.view.index {
        return aborted("the rights of the token or the state of its datacenter have changed");
    }
    Ok(changes)
}

/// What a subscriber sees: the instances that `may` allows to read.
struct Seen {
    view: View,
    may: Arc<dyn Authorizer>,
}

/// Where the instances come from.
enum Source<'a> {
    Here(Here<'a>),
    There(There<'a>),
}

impl<'a> Source<'a> {
    /// Returns the source for a request, or why it cannot be answered.
    fn of(server: &'a Server, request: &'a Request) -> Result<Self, Status> {
        let unsupported = |what: &str| Err(Status::new(Code::Unimplemented, format!("lictor does not support {what}")));
        let is_default = |name: &str| name.is_empty() || name.eq_ignore_ascii_case("default");
        if ![SERVICE_HEALTH, SERVICE_HEALTH_CONNECT].contains(&request.topic) {
            return unsupported(&format!("subscriptions to the topic {}", request.topic_name()));
        }
        if request.wildcard {
            return unsupported("subscriptions to the health of all services");
        }
        if !is_default(&request.namespace) || !is_default(&request.partition) {
            return unsupported("namespaces and partitions");
        }
        if !request.peer.is_empty() {
            return unsupported("cluster peering");
        }
        if request.key.is_empty() {
            return Err(Status::new(Code::InvalidArgument, "Must provide service name"));
        }
        let connect = request.topic == SERVICE_HEALTH_CONNECT;
        if request.datacenter.is_empty() || request.datacenter.eq_ignore_ascii_case(server.datacenter()) {
            let service = server.shared.followed.get(&request.key, connect);
            return Ok(Source::Here(Here { server, service, token: &request.token }));
        }
        let read = ServiceRequest {
            datacenter: request.datacenter.clone(),
            service_name: request.key.clone(),
            connect,
            options: QueryOptions { token: request.token.clone(), allow_stale: true, ..<_>::default() },
            ..<_>::default()
        };
        Ok(Source::There(There { server, read: Box::new(read) }))
    }

    /// Returns what the subscriber sees first. `index` is the last one that it has seen, perhaps on another server.
    async fn first(&self, index: u64) -> Result<Seen, RpcError> {
        let before = index.saturating_sub(1);
        match self {
            Source::Here(here) => here.first(before).await,
            Source::There(there) => there.read(before, CATCH_UP_TIME).await,
        }
    }

    /// Waits until the subscriber sees something else than `seen`. In another datacenter, the wait may end earlier.
    async fn next(&self, seen: &Seen) -> Result<Seen, RpcError> {
        match self {
            Source::Here(here) => here.next(seen).await,
            Source::There(there) => {
                let mut next = there.read(seen.view.index, REMOTE_WAIT).await?;
                next.view.index = next.view.index.max(seen.view.index);
                Ok(next)
            }
        }
    }
}

/// The state of this server. Every server answers from its own state, so that subscriptions survive the loss of the
/// leader.
struct Here<'a> {
    server: &'a Server,
    service: Arc<Followed>,
    token: &'a str,
}

impl Here<'_> {
    /// Returns the first view with a higher index than `before`, or the present one if there is none in time.
    async fn first(&self, before: u64) -> Result<Seen, RpcError> {
        if self.server.store().state().is_new() && !self.server.shared.view().is_leader {
            // This server has just been added, and does not have the cluster's state yet.
            return Err(RpcError::NoLeader);
        }
        match timeout(CATCH_UP_TIME, self.until(|present| present.view.index > before)).await {
            Ok(seen) => seen,
            Err(_) => self.until(|_| true).await,
        }
    }

    async fn next(&self, seen: &Seen) -> Result<Seen, RpcError> {
        self.until(|present| present.view.index != seen.view.index || !seen.view.is_same_for(&seen.may, &present.may))
            .await
    }

    /// Looks now and after each change of the service or of ACLs, until `is_enough`.
    async fn until(&self, is_enough: impl Fn(&Seen) -> bool) -> Result<Seen, RpcError> {
        loop {
            // Watch first, so that no later change is missed.
            let mut interests = self.service.interests();
            self.server.store().give_way(&interests).await;
            interests.push(Interest::Topic(acl_topic()));
            let mut watch = self.server.store().watch(interests);
            let may = match self.server.shared.authorizer(self.token) {
                Err(CallError::UnknownToken(secret)) => {
                    self.server.shared.fetch_token(&secret).await?;
                    continue;
                }
                may => may?,
            };
            let present = Seen { view: self.service.view(self.server.store()), may };
            if is_enough(&present) {
                return Ok(present);
            }
            drop(present);
            let _waits = Level::BlockingQueries.enter();
            watch.changed().await;
        }
    }
}

/// A read in another datacenter.
struct There<'a> {
    server: &'a Server,
    read: Box<ServiceRequest>,
}

impl There<'_> {
    /// Returns the instances as soon as their index is higher than `index`, or when `wait` is over.
    async fn read(&self, index: u64, wait: Duration) -> Result<Seen, RpcError> {
        let mut read = ServiceRequest::clone(&self.read);
        read.options.min_query_index = index;
        read.options.max_query_time = Nanos::from(wait);
        let reply = self.server.dispatch("Health.ServiceNodes", Args::UnencodedArgs(&read)).await?;
        let reply: CheckServiceNodesReply = reply.into_value()?;
        let view = View::received(reply.meta.index, &reply.nodes.unwrap_or_default());
        Ok(Seen { view, may: Arc::new(AllowAll) })
    }
}

/// Returns the status for a read that has failed.
fn refusal(error: &RpcError) -> Status {
    let reason = error.to_string();
    let code = match error {
        _ if error.kind() == ErrorKind::UnknownToken => Code::PermissionDenied,
        RpcError::Endpoint(_) if !error.is_no_leader() => Code::InvalidArgument,
        _ => Code::Unavailable,
    };
    Status::new(code, reason)
}
