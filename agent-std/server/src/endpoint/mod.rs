//! The methods, with one file per family (rpc.md §6). A method only says what it reads or writes. Consistency, blocking
//! queries and forwarding are the same for all methods: see `blocking_query` and [`super::server`].

mod acl;
mod acl_filter;
mod authority;
mod blocking_query;
pub(crate) mod board;
mod catalog;
mod config_entry;
mod control;
mod coordinate;
pub mod crashes;
mod discovery_chain;
mod health;
mod heartbeats;
pub mod history;
mod intention;
mod intention_entry;
mod internal;
mod keyring;
mod kv;
mod listing;
mod losses;
mod operator;
pub(crate) mod permissions;
mod plots;
mod query;
mod query_template;
mod service_names;
mod session;
mod silences;
mod sort_by_distance;
mod status;
pub(crate) mod timelines;
mod transitions;
mod txn;
mod unsupported;
mod validate;
mod watched;

use std::{borrow::Cow, collections::HashSet, future::ready, sync::Arc, time::Duration};

use agent_base::{
    BoxFuture,
    feature::Feature,
    filter::{self, FilterError, Rows, Shape, shape},
    model::*,
    msgpack, name_case,
};
use agent_rpc::{
    Reply, RpcError,
    args::Args,
    authorizer::{Access, Authorizer, Resource},
};
use agent_store::state::{
    CheckRecord, Detail, HasId as _, Interest, NodeEntry, ServiceRecord, State, Topic,
    command::{Command, Outcome},
};
use serde::{Serialize, de::DeserializeOwned};

use acl_filter::AclFilter;
pub(crate) use acl_filter::sees_instance;
pub(crate) use catalog::{matching_instances, service_interests};
pub(crate) use intention::by_default as default_verdict;
pub(crate) use intention_entry::command as intention_entry_command;
use unsupported::EmptyField;

use super::server::{CallError, Freshness, Lock, Shared};

type CallResult = Result<Reply, CallError>;

/// Calls `method`. The futures are on the heap because thousands of calls may wait here. So each of them takes the
/// memory that its own method needs, not that of the largest one.
pub(super) fn dispatch<'a>(shared: &'a Arc<Shared>, method: &'a str, args: Args<'a>) -> BoxFuture<'a, CallResult> {
    let call = Call { shared, method, args };
    if method.starts_with("ACL.")
        && let Some(answer) = acl::dispatch(call)
    {
        return answer;
    }
    if method.starts_with("ConnectCA.")
        && let Some(answer) = authority::dispatch(call)
    {
        return answer;
    }
    match method {
        "Status.Ping" => Box::pin(ready(status::ping())),
        "Status.Leader" => Box::pin(status::leader(call)),
        "Status.Peers" => Box::pin(status::peers(call)),
        "Status.RaftStats" => Box::pin(ready(status::raft_stats(call))),
        "Status.Member" => Box::pin(ready(status::member(call))),
        "Status.Time" => Box::pin(ready(status::time(call))),
        "Status.TokenIndex" => Box::pin(status::token_index(call)),
        "Board.Heartbeats" => Box::pin(heartbeats::batch(call)),
        "Board.Late" => Box::pin(heartbeats::late(call)),
        "Board.Poll" => Box::pin(control::poll(call)),
        "Board.Request" => Box::pin(control::request(call)),
        "Board.Wake" => Box::pin(control::wake(call)),
        "Catalog.Register" => Box::pin(catalog::register(call)),
        "Catalog.Deregister" => Box::pin(catalog::deregister(call)),
        "Catalog.EndLoss" => Box::pin(losses::end(call)),
        "Catalog.ListDatacenters" => Box::pin(ready(catalog::list_datacenters(call))),
        "Catalog.ListNodes" => Box::pin(catalog::list_nodes(call)),
        "Catalog.ListServices" => Box::pin(service_names::list(call)),
        "Catalog.ServiceList" => Box::pin(catalog::service_list(call)),
        "Catalog.ServiceNodes" => Box::pin(catalog::service_nodes(call)),
        "Catalog.NodeServices" => Box::pin(catalog::node_services(call)),
        "Catalog.NodeServiceList" => Box::pin(catalog::node_service_list(call)),
        "ConfigEntry.Apply" => Box::pin(config_entry::apply(call)),
        "ConfigEntry.Delete" => Box::pin(config_entry::delete(call)),
        "ConfigEntry.Get" => Box::pin(config_entry::get(call)),
        "ConfigEntry.List" => Box::pin(config_entry::list_kind(call)),
        "ConfigEntry.ListAll" => Box::pin(config_entry::list_all(call)),
        "ConfigEntry.ResolveServiceConfig" => Box::pin(config_entry::resolve(call)),
        "Health.NodeChecks" => Box::pin(health::node_checks(call)),
        "Health.ServiceChecks" => Box::pin(health::service_checks(call)),
        "Health.ChecksInState" => Box::pin(health::checks_in_state(call)),
        "Health.ServiceNodes" => Box::pin(health::service_nodes(call)),
        "KVS.Apply" => Box::pin(kv::apply(call)),
        "KVS.Get" => Box::pin(kv::get(call)),
        "KVS.List" => Box::pin(kv::list(call)),
        "KVS.ListKeys" => Box::pin(kv::list_keys(call)),
        "Session.Apply" => Box::pin(session::apply(call)),
        "Session.Get" => Box::pin(session::get(call)),
        "Session.List" => Box::pin(session::list(call)),
        "Session.NodeSessions" => Box::pin(session::node_sessions(call)),
        "Session.Renew" => Box::pin(session::renew(call)),
        "Coordinate.Update" => Box::pin(coordinate::update(call)),
        "Coordinate.ListNodes" => Box::pin(coordinate::list_nodes(call)),
        "Coordinate.Node" => Box::pin(coordinate::node(call)),
        "Coordinate.ListDatacenters" => Box::pin(ready(coordinate::list_datacenters(call))),
        "Internal.NodeInfo" => Box::pin(internal::node_info(call)),
        "Internal.NodeDump" => Box::pin(internal::node_dump(call)),
        "Internal.ServiceDump" => Box::pin(internal::service_dump(call)),
        "Internal.CheckTransitions" => Box::pin(transitions::list(call)),
        "Internal.Crashes" => Box::pin(crashes::read(call)),
        "Internal.History" => Box::pin(history::read(call)),
        "Internal.Silences" => Box::pin(silences::list(call)),
        "Internal.Listing" => Box::pin(listing::page(call)),
        "Internal.Plots" => Box::pin(plots::of_node(call)),
        "Internal.EventFire" => Box::pin(internal::event_fire(call)),
        "Internal.KeyringOperation" => Box::pin(keyring::operation(call)),
        "PreparedQuery.Apply" => Box::pin(query::apply(call)),
        "PreparedQuery.Get" => Box::pin(query::get(call)),
        "PreparedQuery.List" => Box::pin(query::list(call)),
        "PreparedQuery.Explain" => Box::pin(query::explain(call)),
        "PreparedQuery.Execute" => Box::pin(query::execute(call)),
        "PreparedQuery.ExecuteRemote" => Box::pin(query::execute_remote(call)),
        "Operator.RaftGetConfiguration" => Box::pin(operator::raft_get_configuration(call)),
        "Operator.RaftRemovePeerByAddress" | "Operator.RaftRemovePeerByID" => {
            Box::pin(operator::raft_remove_peer(call))
        }
        "Operator.RaftTransferLeader" => Box::pin(operator::raft_transfer_leader(call)),
        "Operator.AutopilotGetConfiguration" => Box::pin(operator::autopilot_get(call)),
        "Operator.AutopilotSetConfiguration" => Box::pin(operator::autopilot_set(call)),
        "Operator.ServerHealth" => Box::pin(operator::server_health(call)),
        "Operator.Silence" => Box::pin(silences::change(call)),
        "Txn.Apply" => Box::pin(txn::apply(call)),
        "Txn.Read" => Box::pin(txn::read(call)),
        "Watch.Get" => Box::pin(watched::get(call)),
        "Watch.Try" => Box::pin(watched::try_once(call)),
        "Watch.Set" => Box::pin(watched::set(call)),
        "Watch.Maintain" => Box::pin(watched::maintain(call)),
        "Watch.Remove" => Box::pin(watched::remove(call)),
        "Watch.Unchecked" => Box::pin(watched::unchecked(call)),
        "ACL.ReplicationStatus" => Box::pin(unsupported::acl_replication(call)),
        "Catalog.GatewayServices" => Box::pin(unsupported::behind_gateway(call, "Services")),
        "FederationState.Get" => Box::pin(unsupported::none(call, "State", || EmptyField::Nil(()))),
        "FederationState.List" => Box::pin(unsupported::none(call, "States", || EmptyField::List(Vec::new()))),
        "FederationState.ListMeshGateways" => {
            Box::pin(unsupported::none(call, "DatacenterNodes", || EmptyField::Map(Map::new())))
        }
        "DiscoveryChain.Get" if shared.config.mesh.enabled => Box::pin(discovery_chain::get(call)),
        "Intention.Apply" => Box::pin(intention::apply(call)),
        "Intention.Check" => Box::pin(intention::check(call)),
        "Intention.Get" => Box::pin(intention::get(call)),
        "Intention.List" => Box::pin(intention::list(call)),
        "Intention.Match" => Box::pin(intention::matching(call)),
        "Internal.GatewayServiceDump" => Box::pin(unsupported::behind_gateway(call, "Dump")),
        _ => unsupported::refused(call).unwrap_or_else(|| Box::pin(ready(Err(no_such_method(method))))),
    }
}

/// Calls a method for an agent that has no certificate yet. It can only request one.
pub(super) fn dispatch_without_certificate<'a>(
    shared: &'a Arc<Shared>,
    method: &'a str,
    args: Args<'a>,
) -> BoxFuture<'a, CallResult> {
    match method {
        "AutoEncrypt.Sign" => Box::pin(authority::sign_first(Call { shared, method, args })),
        _ => Box::pin(ready(Err(CallError::Fatal(format!("rpc: can't find service {method}"))))),
    }
}

/// Returns the same errors as Consul's servers. Clients look for `can't find method` and fall back to an older method.
fn no_such_method(method: &str) -> CallError {
    const SERVICES: [&str; 16] = [
        "ACL",
        "Catalog",
        "ConfigEntry",
        "ConnectCA",
        "Coordinate",
        "DiscoveryChain",
        "FederationState",
        "Health",
        "Intention",
        "Internal",
        "KVS",
        "Operator",
        "PreparedQuery",
        "Session",
        "Status",
        "Txn",
    ];
    CallError::Fatal(match method.rsplit_once('.') {
        None => format!("rpc: service/method request ill-formed: {method}"),
        Some((service, _)) if SERVICES.contains(&service) => format!("rpc: can't find method {method}"),
        Some(_) => format!("rpc: can't find service {method}"),
    })
}

/// A call in progress.
#[derive(Clone, Copy)]
struct Call<'a> {
    shared: &'a Arc<Shared>,
    method: &'a str,
    args: Args<'a>,
}

/// What a query has access to: the tables, and the rights of the caller. Its result is filtered afterwards, see
/// `acl_filter`.
struct ReadContext<'a> {
    state: &'a State,
    shared: &'a Shared,
    may: &'a dyn Authorizer,
}

impl<'a> Call<'a> {
    fn decode<A: DeserializeOwned>(&self) -> Result<A, CallError> {
        let value = self.args.msgpack().and_then(|bytes| msgpack::from_request(&bytes));
        value.map_err(|error| self.unreadable(&error))
    }

    /// Like [`Call::decode`], but does not copy arguments that were created on this server.
    fn value<A: DeserializeOwned + Clone + 'static>(&self) -> Result<Cow<'a, A>, CallError> {
        self.args.value().map_err(|error| self.unreadable(&error))
    }

    fn unreadable(&self, error: &msgpack::Error) -> CallError {
        CallError::Fatal(format!("{}: {error}", self.method))
    }

    /// Returns an error if the token does not have this access.
    fn require(&self, token: &str, access: Access, resource: Resource<'_>) -> Result<(), CallError> {
        Ok(self.shared.authorizer(token)?.require(access, resource)?)
    }

    /// Returns an error unless all other servers have this feature. Only the leader calls this.
    fn require_feature(&self, feature: Feature) -> Result<(), CallError> {
        crate::support::feature(&self.shared.config, feature).map_err(CallError::refused)
    }

    /// A read that can block. `query` returns its result and the index of the last change. `interests` returns
    /// everything that can change the result.
    async fn read<A: ReadArgs, R: ReadReply>(
        self,
        interests: impl Fn(&A) -> Vec<Interest> + Sync,
        query: impl Fn(&ReadContext<'_>, &A) -> Result<(u64, R), CallError> + Sync,
    ) -> CallResult {
        self.read_then(interests, query, |result| Ok(Reply::new(result))).await
    }

    /// Like [`Call::read`]. `finish` creates the reply from what the caller's filter has left of the result.
    async fn read_then<A: ReadArgs, R: ReadReply>(
        self,
        interests: impl Fn(&A) -> Vec<Interest> + Sync,
        query: impl Fn(&ReadContext<'_>, &A) -> Result<(u64, R), CallError> + Sync,
        finish: impl Fn(R) -> CallResult + Sync,
    ) -> CallResult {
        let args: &A = &A::without_repetitions(self.value()?);
        let options = args.options();
        let shape = R::SHAPE.filter(|_| !options.filter.is_empty());
        if let Some(shape) = shape {
            Box::pin(filter::check(&options.filter, shape)).await.map_err(unusable_filter)?;
        }
        let freshness = self.shared.freshness(options);
        let (interests, query, finish) = (&interests, &query, &finish);
        // The read may have to start again, for example to fetch the caller's token once more. It still ends in time.
        let deadline = self.block_deadline(options);
        let read = move |has_waited: bool| {
            let deadline = (!has_waited).then_some(deadline);
            self.block(args, deadline, freshness, move || interests(args), move |context| query(context, args))
        };
        let local = || async move {
            let (index, mut result) = match shape {
                None => read(false).await?,
                Some(shape) => {
                    let selected = filter::select(&options.filter, shape, read, |(_, result)| result.rows());
                    Box::pin(selected).await.map_err(unusable_filter)??
                }
            };
            let is_partial = result.meta().is_partial;
            *result.meta() = self.meta_of(index, options, is_partial);
            Ok(finish(result)?)
        };
        self.shared.answer(args.datacenter(), freshness, self.method, self.args, local).await
    }

    fn meta(&self, index: u64, options: &QueryOptions) -> QueryMeta {
        let view = self.shared.view();
        QueryMeta {
            index,
            last_contact: view.last_contact(self.shared.config.consensus.heartbeat(), options.max_stale_duration),
            known_leader: view.leader.is_some() || view.is_leader,
            ..QueryMeta::default()
        }
    }

    /// Like [`Call::meta`]. `is_partial`: the token may not see all results.
    fn meta_of(&self, index: u64, options: &QueryOptions, is_partial: bool) -> QueryMeta {
        QueryMeta { is_partial: is_partial && options.has_token(), ..self.meta(index, options) }
    }

    /// A write. On the leader, `prepare` checks the request and the rights of its sender, and returns the command.
    /// `finish` creates the reply.
    async fn write<A: WriteArgs, R: Serialize + Send + 'static>(
        self,
        prepare: impl Fn(&A, &dyn Authorizer) -> Result<Command, CallError> + Sync,
        finish: impl Fn(Outcome) -> R + Sync,
    ) -> CallResult {
        let args: &A = &*self.value()?;
        let (prepare, finish) = (&prepare, &finish);
        let local = || async move {
            let command = prepare(args, &*self.shared.authorizer(args.token())?)?;
            let outcome = self.shared.propose(command).await?;
            Ok(Reply::new(finish(outcome)))
        };
        self.shared.answer(args.datacenter(), Freshness::Default, self.method, self.args, local).await
    }
}

fn unusable_filter(error: FilterError) -> CallError {
    CallError::refused(format!("Failed to create boolean expression evaluator: {error}"))
}

fn topic(topic: Topic) -> Interest {
    Interest::Topic(topic)
}

fn node_topic(name: &str) -> Interest {
    topic(Topic::Node((*name_case::fold(name)).into()))
}

fn service_topic(name: &str) -> Interest {
    topic(Topic::Service((*name_case::fold(name)).into()))
}

/// Whether `meta` contains all pairs of `wanted`.
fn has_meta(meta: Option<&Map<String>>, wanted: Option<&Map<String>>) -> bool {
    wanted.into_iter().flatten().all(|(key, value)| meta.and_then(|meta| meta.get(key)) == Some(value))
}

/// Arguments of a read.
trait ReadArgs: DeserializeOwned + Clone + Sync + 'static {
    fn datacenter(&self) -> &str;
    fn options(&self) -> &QueryOptions;

    fn detail(&self) -> Detail {
        Detail::Full
    }

    /// Removes conditions that are repeated, because each would be tested for every row.
    fn without_repetitions(args: Cow<'_, Self>) -> Cow<'_, Self> {
        args
    }
}

/// Arguments of a write.
trait WriteArgs: DeserializeOwned + Clone + Sync + 'static {
    fn datacenter(&self) -> &str;
    fn token(&self) -> &str;
}

/// A reply with metadata.
trait ReadReply: Serialize + Send + AclFilter + 'static {
    /// The fields of each result that a filter can use. If this is `None`, filters are ignored.
    const SHAPE: Option<&'static Shape> = None;

    fn meta(&mut self) -> &mut QueryMeta;

    /// Returns the results that a filter selects from.
    fn rows(&mut self) -> Option<&mut dyn Rows> {
        None
    }
}

macro_rules! reads {
    ($($name:ty),*) => {$(
        impl ReadArgs for $name {
            fn datacenter(&self) -> &str {
                &self.datacenter
            }

            fn options(&self) -> &QueryOptions {
                &self.options
            }
        }
    )*};
}

macro_rules! writes {
    ($($name:ty),*) => {$(
        impl WriteArgs for $name {
            fn datacenter(&self) -> &str {
                &self.datacenter
            }

            fn token(&self) -> &str {
                &self.token
            }
        }
    )*};
}

macro_rules! with_meta {
    ($($name:ident $(by $shape:ident in $field:ident $(. $inner:ident)?)?),*) => {$(
        impl ReadReply for $name {
            $(const SHAPE: Option<&'static Shape> = Some(&shape::$shape);)?

            fn meta(&mut self) -> &mut QueryMeta {
                &mut self.meta
            }

            $(fn rows(&mut self) -> Option<&mut dyn Rows> {
                Some(self.$field$(.$inner)?.as_mut()?)
            })?
        }
    )*};
}

use with_meta; // for replies in other files

reads!(
    DcRequest,
    CrashesRequest,
    HistoryRequest,
    NodeRequest,
    ChecksInStateRequest,
    KeyRequest,
    KeyListRequest,
    SessionSpecificRequest,
    ServiceDumpRequest,
    EventFireRequest,
    TxnReadRequest,
    QueryExecuteRequest,
    QueryExecuteRemoteRequest,
    QuerySpecificRequest,
    ConfigEntryQuery,
    ServiceConfigRequest,
    IntentionQuery,
    DiscoveryChainRequest,
    AclTokenReadRequest,
    AclTokenListRequest,
    AclBatchRequest,
    AclReadRequest,
    AclListRequest,
    LegacyAclReadRequest
);
writes!(
    RegisterRequest,
    DeregisterRequest,
    KvsRequest,
    SessionRequest,
    CoordinateRequest,
    TxnRequest,
    ConfigEntryRequest,
    IntentionRequest,
    AclTokenRequest,
    AclSetRequest,
    AclDeleteRequest,
    LegacyAclRequest
);
with_meta!(
    NodesReply by NODE in nodes,
    ServicesReply,
    ServiceListReply,
    ServiceNodesReply by SERVICE_NODE in service_nodes,
    NodeServiceListReply by SERVICE in node_services.services,
    HealthChecksReply by CHECK in health_checks,
    CheckServiceNodesReply by INSTANCE in nodes,
    DirEntriesReply,
    KeysReply,
    SessionsReply,
    QueriesReply,
    ConfigEntryReply,
    ConfigEntriesReply,
    AllConfigEntriesReply,
    CoordinatesReply,
    NodeDumpReply by NODE_INFO in dump
);

impl ReadReply for NodeServicesReply {
    const SHAPE: Option<&'static Shape> = Some(&shape::SERVICE);

    fn meta(&mut self) -> &mut QueryMeta {
        &mut self.meta
    }

    fn rows(&mut self) -> Option<&mut dyn Rows> {
        Some(self.node_services.as_mut()?.services.as_mut()?)
    }
}

impl ReadArgs for ServiceRequest {
    fn datacenter(&self) -> &str {
        &self.datacenter
    }

    fn options(&self) -> &QueryOptions {
        &self.options
    }

    fn detail(&self) -> Detail {
        Detail::of_request(self.brief)
    }

    fn without_repetitions(mut args: Cow<'_, Self>) -> Cow<'_, Self> {
        if args.service_tags.as_ref().is_some_and(|tags| tags.len() > 1) {
            let mut seen = HashSet::new();
            let tags = args.to_mut().service_tags.get_or_insert_default();
            tags.retain(|tag| seen.insert(tag.to_ascii_lowercase()));
        }
        args
    }
}
