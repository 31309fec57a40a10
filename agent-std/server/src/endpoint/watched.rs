//! The RPC service `Watch`, by which Lictor's agents change [watched hosts](crate::watched).
//!
//! It writes ordinary records of the catalog. But it needs no right to the node, which only exists for its service.

use agent_base::{
    site,
    watched::{CHECK, CREATOR, Host, HostReply, HostRequest, MARK, MARKED, TrialReply, UncheckedReply},
};
use agent_config::definition::Check;
use agent_health::SERVER_SERVICE;

use super::*;
use crate::{
    server::Unanswered,
    watched::{
        followers, is_watched,
        writes::{self, NewMeta, Write},
    },
};

/// How long a trial waits for its turn.
const TRIAL_WAIT: Duration = Duration::from_secs(60);

/// A request, and the state that it is judged by.
struct Request<'a> {
    shared: &'a Shared,
    args: &'a HostRequest,
    state: Arc<State>,
    may: Arc<dyn Authorizer>,
}

pub(super) async fn get(call: Call<'_>) -> CallResult {
    let args: &HostRequest = &call.decode()?;
    let local = || async move {
        let request = Request::new(call.shared, args).await?;
        let readable = request.stored().filter(|(_, service)| request.may.reads(Resource::Service(service.name())));
        let host = readable.map(|(entry, service)| Host {
            creator: creator_of(entry).to_owned(),
            is_of_client: request.state.node(creator_of(entry)).is_some_and(|it| !it.services.contains(SERVER_SERVICE)),
            site: entry.site().to_owned(),
            service: service.to_model(),
            check: entry.checks.get(CHECK).map(|check| check.to_model()).unwrap_or_default(),
            maintenance: request.stored_reason().map(str::to_owned),
        });
        Ok(Reply::new(HostReply { host }))
    };
    call.shared.answer("", Freshness::Default, call.method, call.args, local).await
}

/// Runs the check of a host once on each server, if [`set`] would accept that host.
pub(super) async fn try_once(call: Call<'_>) -> CallResult {
    let args: &HostRequest = &call.decode()?;
    let freshness = if args.is_local { Freshness::Stale } else { Freshness::Default };
    let local = || async move {
        let request = Request::with_freshness(call.shared, args, freshness);
        let check = request.await?.accepted_check().map_err(CallError::refused)?;
        let check = Check::of_watched_host(&check.definition).map_err(CallError::refused)?;
        let turn = tokio::time::timeout(TRIAL_WAIT, call.shared.watched.trials.acquire()).await;
        let _turn = turn.map_err(|_| CallError::refused("the server tries too many checks at once"))?;
        let trial = (call.shared.config.probes)(&check)().await;
        let mut reply = TrialReply { trial, failing_follower: None };
        if !args.is_local && reply.trial.status != CRITICAL {
            reply.failing_follower = followers::first_failure(call.shared, args).await;
        }
        Ok(Reply::new(reply))
    };
    call.shared.answer("", freshness, call.method, call.args, local).await
}

pub(super) async fn set(call: Call<'_>) -> CallResult {
    write(call, |request| request.set()).await
}

pub(super) async fn maintain(call: Call<'_>) -> CallResult {
    write(call, |request| request.maintain()).await
}

pub(super) async fn remove(call: Call<'_>) -> CallResult {
    write(call, |request| request.remove()).await
}

pub(super) async fn unchecked(call: Call<'_>) -> CallResult {
    let local = || async move {
        call.shared.may_read(Freshness::Default).await?;
        Ok(Reply::new(UncheckedReply { nodes: call.shared.hosts().unchecked() }))
    };
    call.shared.answer("", Freshness::Default, call.method, call.args, local).await
}

async fn write(call: Call<'_>, operations: fn(&Request<'_>) -> Result<Vec<TxnOp>, String>) -> CallResult {
    let args: &HostRequest = &call.decode()?;
    let local = || async move {
        let ops = operations(&Request::new(call.shared, args).await?).map_err(CallError::refused)?;
        ops.iter().try_for_each(validate::operation).map_err(CallError::refused)?;
        let outcome = call.shared.propose(Command::Txn(ops)).await?;
        if outcome.txn.is_some_and(|reply| reply.errors.is_some()) {
            return Err(CallError::refused("another request has changed this node at the same time: try again").into());
        }
        Ok(Reply::new(Empty {}))
    };
    call.shared.answer("", Freshness::Default, call.method, call.args, local).await
}

impl<'a> Request<'a> {
    async fn new(shared: &'a Shared, args: &'a HostRequest) -> Result<Self, Unanswered> {
        Self::with_freshness(shared, args, Freshness::Default).await
    }

    async fn with_freshness(
        shared: &'a Shared,
        args: &'a HostRequest,
        freshness: Freshness,
    ) -> Result<Self, Unanswered> {
        shared.may_read(freshness).await?;
        Ok(Request { shared, args, may: shared.authorizer(&args.token)?, state: shared.config.store.state() })
    }

    fn set(&self) -> Result<Vec<TxnOp>, String> {
        let mut check = self.accepted_check()?;
        self.keep_newer_result(&mut check);
        if self.stored().is_some_and(|(entry, _)| creator_of(entry) != self.args.host.creator) {
            return Err("another agent has just created a watched host with this ID: try again".to_owned());
        }
        let modify_index = self.stored().map_or(0, |(_, service)| service.modify_index);
        let service = NodeService { modify_index, ..self.args.host.service.clone() };
        let service = TxnServiceOp { verb: "cas".into(), node: self.id().into(), service };
        let mut ops = vec![
            node_op("cas", self.new_node()),
            TxnOp { service: Some(service), ..TxnOp::default() },
            check_op("set", check),
        ];
        // A maintenance that goes on gets the new name and tags of its service.
        let reason = self.args.host.maintenance.as_deref().or(self.stored_reason());
        ops.extend(reason.map(|reason| self.maintenance_op(reason)));
        Ok(ops)
    }

    /// A trial can take minutes, and the leader may write a result meanwhile. `check` has the index from before its trial.
    fn keep_newer_result(&self, check: &mut HealthCheck) {
        let Some(stored) = self.stored().and_then(|(entry, _)| entry.checks.get(CHECK)) else { return };
        if stored.modify_index != check.modify_index && stored.definition() == Some(&check.definition) {
            check.status = stored.status().into();
            check.output = stored.output().into();
        }
    }

    fn maintain(&self) -> Result<Vec<TxnOp>, String> {
        let entry = self.writable_node()?;
        let op = match &self.args.host.maintenance {
            Some(reason) => self.maintenance_op(reason),
            None => check_op("delete", self.args.host.maintenance_check("")),
        };
        Ok(vec![node_op("cas", (*entry.node).clone()), op])
    }

    /// The service goes with its node, so it does not count as lost.
    fn remove(&self) -> Result<Vec<TxnOp>, String> {
        let entry = self.writable_node()?;
        if entry.services.len() > 1 {
            return Err("its node has other services: remove them or the node with /v1/catalog/deregister".to_owned());
        }
        Ok(vec![node_op("delete-cas", (*entry.node).clone())])
    }

    /// The ID of the service, and the name of its node.
    fn id(&self) -> &str {
        &self.args.host.service.id
    }

    fn stored(&self) -> Option<(&NodeEntry, &ServiceRecord)> {
        let entry = self.state.node(self.id()).filter(|entry| is_watched(entry))?;
        Some((entry, entry.services.get(self.id())?))
    }

    fn stored_reason(&self) -> Option<&str> {
        Some(self.stored()?.0.checks.get(&*format!("{SERVICE_MAINTENANCE}{}", self.id()))?.notes())
    }

    fn writable_node(&self) -> Result<&NodeEntry, String> {
        let (entry, service) = self.stored().ok_or("no watched host has this ID")?;
        writes::require_trust(&*self.may)?;
        self.require_service(service.name())?;
        Ok(entry)
    }

    fn require_service(&self, name: &str) -> Result<(), String> {
        if self.may.allows(Access::Write, Resource::Service(name)) {
            return Ok(());
        }
        Err(format!("Permission denied: Missing service:write on {name}"))
    }

    /// Returns the check to store, if the token may register the host.
    fn accepted_check(&self) -> Result<HealthCheck, String> {
        let Host { service, check, .. } = &self.args.host;
        self.require_service(&service.service)?;
        let is_complete = !self.id().is_empty() && !service.service.is_empty() && !service.address.is_empty();
        if !is_complete || !service.kind.is_empty() || service.destination().is_some() {
            return Err("a watched host needs a plain service with a name and an address".to_owned());
        }
        if name_case::same(&service.service, SERVER_SERVICE) {
            return Err(format!("only servers have the service {SERVER_SERVICE}"));
        }
        if self.stored().is_some() {
            self.writable_node()?;
        } else {
            self.require_free_name()?;
        }
        let check = HealthCheck {
            node: self.id().into(),
            check_id: CHECK.into(),
            service_id: self.id().into(),
            kind: check.definition.kind().into(),
            definition: writes::with_stored_secrets(&self.state, self.id(), &check.definition),
            ..check.clone()
        };
        let node = self.new_node();
        let write = Write { node: self.id(), meta: NewMeta::Set(node.meta.as_ref()), check: Some(&check) };
        write.validate(self.shared, &*self.may)?;
        Ok(check)
    }

    /// A node's name is also a name in DNS, so the token of one service must not choose it freely.
    fn require_free_name(&self) -> Result<(), String> {
        let id = self.id();
        if self.require_service(id).is_err() && !self.may.allows(Access::Write, Resource::Node(id)) {
            return Err(format!("Permission denied: Missing node:write on {id}"));
        }
        let is_taken = self.state.node(id).is_some_and(|entry| !is_watched(entry) || !entry.services.is_empty());
        if is_taken {
            return Err(format!("another node has the name {id}, so a watched host needs another ID"));
        }
        if writes::is_member(self.shared, id) {
            return Err(format!("an agent has the name {id}. If it is gone for good, run `lictor force-leave -prune`"));
        }
        Ok(())
    }

    /// Returns the node to write. An existing one keeps its site and other metadata.
    fn new_node(&self) -> Node {
        let Host { creator, site, service, .. } = &self.args.host;
        let mut node = match self.state.node(self.id()) {
            Some(entry) => (*entry.node).clone(),
            None => {
                let mut meta = Map::from([(MARK.to_owned(), MARKED.to_owned())]);
                if !site.is_empty() {
                    meta.insert(site::META.to_owned(), site.clone());
                }
                let datacenter = self.shared.config.datacenter.clone();
                Node { node: self.id().into(), datacenter, meta: Some(meta), ..Node::default() }
            }
        };
        node.address.clone_from(&service.address);
        if !creator.is_empty() {
            node.meta.get_or_insert_default().insert(CREATOR.to_owned(), creator.clone());
        }
        node
    }

    /// Returns the operation for a maintenance with this reason.
    fn maintenance_op(&self, reason: &str) -> TxnOp {
        let former = self.stored_reason().unwrap_or(SERVICE_MAINTENANCE_REASON);
        check_op("set", self.args.host.maintenance_check(if reason.is_empty() { former } else { reason }))
    }
}

fn creator_of(entry: &NodeEntry) -> &str {
    entry.node.meta.as_ref().and_then(|meta| meta.get(CREATOR)).map_or("", String::as_str)
}

fn node_op(verb: &str, node: Node) -> TxnOp {
    TxnOp { node: Some(TxnNodeOp { verb: verb.into(), node }), ..TxnOp::default() }
}

fn check_op(verb: &str, check: HealthCheck) -> TxnOp {
    TxnOp { check: Some(TxnCheckOp { verb: verb.into(), check }), ..TxnOp::default() }
}
