//! The RPC methods of `Catalog`.

use agent_base::{
    error_kind::ErrorKind,
    log_seldom,
    metrics::by_service::{CATALOG, ServiceRead},
    site,
};
use agent_store::state::command;

use super::{permissions::Change, *};
use crate::{
    board_writes::{self, is_board_token, node_id, quota},
    endpoint::sort_by_distance::by_distance,
    leader::{with_new_address, with_node_fields},
    server::Unanswered,
    watched::writes::{self, NewMeta, Write},
};

/// The reply to an agent's registration. Consul's agents and our older ones ignore its field.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Registered {
    /// The node's `CreateIndex`, by which the agent notices that its node was deleted (rpc.md §7).
    index: u64,
}

pub(super) async fn register(call: Call<'_>) -> CallResult {
    let args: &RegisterRequest = &*call.value()?;
    let local = || async move {
        let request = checked(args, &call.shared.config.datacenter)?;
        let may = call.shared.authorizer(&args.token)?;
        if args.from_board || is_board_token(&call.shared.config.store.state(), &args.token, &*may) {
            Box::pin(register_for_board(call, request, &args.token)).await?;
        } else {
            let command = command::registration(&*authorized(&call, request, &*may)?).map_err(RpcError::from)?;
            let _in_order = call.shared.write_order.admit(&call.shared.config.store, &args.node, args.sequence).await?;
            call.shared.propose_bytes(command).await?;
        }
        // Lictor's agents always send these fields, even if they are empty.
        let is_from_agent = !args.id.is_empty() && args.node_meta.is_some() && args.checks.is_some();
        Ok(match call.shared.config.store.state().node(&args.node) {
            Some(entry) if is_from_agent => Reply::new(Registered { index: entry.node.create_index }),
            _ => Reply::new(Empty {}),
        })
    };
    let answer = call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await;
    answer.map_err(mark_passing)
}

/// Gives a passing error the text by which agents know that they may repeat their call. They take other errors for a
/// rejection of their node, also in released firmware.
fn mark_passing(error: CallError) -> CallError {
    const HOP: &str = "rpc error making call: ";
    match error {
        // Agents only store and log the beginning of an error.
        CallError::Unavailable(why) if ErrorKind::of(&why) == ErrorKind::DiskFull => {
            CallError::refused(format!("{} has disk space: {why}", RpcError::NoLeader))
        }
        CallError::Unavailable(why) | CallError::Refused(RpcError::Broken(why)) => {
            CallError::refused(format!("{}: {why}", RpcError::NoLeader))
        }
        // While the leadership moves, a call may be forwarded several times. The cause must stay near the beginning.
        CallError::Refused(RpcError::Endpoint(why)) if why.starts_with(HOP) => {
            CallError::refused(format!("{HOP}{}", why.trim_start_matches(HOP)))
        }
        error => error,
    }
}

/// Stores a registration within the limits of [`board_writes`].
async fn register_for_board(
    call: Call<'_>,
    mut request: Cow<'_, RegisterRequest>,
    token: &str,
) -> Result<(), Unanswered> {
    let is_from_machine = board_writes::is_entry_of_machine(&request);
    if is_from_machine {
        // The machine registers its own fields with another token.
        request.to_mut().node_meta = None;
        request.to_mut().tagged_addresses = None;
    }
    board_writes::check_registration(&request)?;
    let turn = call.shared.quotas.turn(&request.node).await;
    // A new leader may not have applied all registrations yet.
    call.shared.may_read(Freshness::Default).await?;
    // The board may have been removed while this call has waited for its turn.
    let may = &*call.shared.authorizer(token)?;
    let claimed = site::of(request.node_meta.as_ref());
    if let Some(required) = board_writes::site::required(&call.shared.config.store.state(), may)
        && claimed != required
    {
        if required.is_empty() && !request.skip_node_update {
            log_seldom!(
                warn,
                "a board names a site that its token is not bound to, so it has none. `lictor device set \
                 NAME -site=SITE` binds it: node={:.128}",
                request.node.escape_debug().to_string()
            );
        }
        board_writes::site::set(&mut request.to_mut().node_meta, required);
    }
    let mut request = authorized(&call, request, may)?.into_owned();
    let _in_order = call.shared.write_order.admit(&call.shared.config.store, &request.node, request.sequence).await?;
    let state = call.shared.config.store.state();
    if let Err(refusal) = node_id::check(&state, &request.node, &request.id)
        && !node_id::is_from_gossip(&state, &request.node, &(call.shared.config.members)())
    {
        return Err(refusal.into());
    }
    let is_allowed = quota::allows(&state, &request)?;
    if is_from_machine {
        // This token must not create the node, which would lack its site. If a deletion is already in the log, it does so
        // all the same, and the stored metadata keeps the node at its site.
        let entry = state.node(&request.node).ok_or_else(board_writes::denied)?;
        request.node_meta = entry.node.meta.clone().or(request.node_meta);
    }
    let outputs = if is_allowed && request.sequence == 0 { state.new_outputs(&request) } else { None };
    let command = if is_allowed {
        Some(Command::Register(Box::new(request)))
    } else {
        // A token that only has a service on this node must not give the node a warning.
        let is_own = may.allows(Access::Write, Resource::Node(&request.node));
        is_own.then(|| call.shared.quotas.refuse(&state, &request.node)).flatten()
    };
    drop(state);
    if let Some(command) = command {
        let shared = Arc::clone(call.shared);
        // The turn must last until the command is applied, even if the caller hangs up.
        let written = tokio::spawn(async move {
            let _turn = turn;
            match outputs {
                Some(checks) => shared.write_outputs(checks).await,
                None => shared.propose(command).await.map(drop),
            }
        });
        written.await.map_err(|_| RpcError::NoLeader)??;
    }
    if is_allowed { Ok(()) } else { Err(CallError::refused(quota::EXCEEDED).into()) }
}

/// Checks the rights of a registration's sender, and returns what has to be stored.
fn authorized<'a>(
    call: &Call<'_>,
    mut request: Cow<'a, RegisterRequest>,
    may: &dyn Authorizer,
) -> Result<Cow<'a, RegisterRequest>, CallError> {
    let state = call.shared.config.store.state();
    if let Some(whole) = with_node_fields(&request, &state).filter(|whole| require_rights(may, whole, &state).is_ok()) {
        request = Cow::Owned(whole);
    }
    if call.shared.config.acls.is_some() {
        let moved = with_new_address(&request, &state).filter(|moved| require_rights(may, moved, &state).is_ok());
        request = moved.map_or(request, Cow::Owned);
    }
    if !may.allows_all() {
        require_rights(may, &request, &state)?;
    }
    let keeps_node = request.skip_node_update && state.node(&request.node).is_some();
    let write = Write {
        node: &request.node,
        meta: if keeps_node { NewMeta::Same } else { NewMeta::Set(request.node_meta.as_ref()) },
        check: request.check.iter().chain(request.checks.iter().flatten()).find(|it| writes::is_their_check(it)),
    };
    writes::protect_from_namesake(call.shared, &request.node).map_err(CallError::refused)?;
    write.validate(call.shared, may).map_err(CallError::refused)?;
    if write.check.is_some() {
        let RegisterRequest { node, check, checks, .. } = request.to_mut();
        for check in check.iter_mut().chain(checks.iter_mut().flatten()).filter(|it| writes::is_their_check(it)) {
            writes::complete(&state, node, check);
        }
    }
    Ok(request)
}

/// Checks the rights that a registration needs. Agents register each service with the service's own token. Such a token
/// needs no right to the node as long as the node stays the same.
fn require_rights(may: &dyn Authorizer, request: &RegisterRequest, state: &State) -> Result<(), RpcError> {
    let checks = || request.check.iter().chain(request.checks.iter().flatten());
    let changes_node = state.node(&request.node).is_none_or(|entry| {
        let node = &entry.node;
        let is_same = node.id.eq_ignore_ascii_case(&request.id)
            && node.node == request.node
            && node.address == request.address
            && node.tagged_addresses == request.tagged_addresses
            && node.meta == request.node_meta;
        !request.skip_node_update && !is_same
    });
    let service = request.service.as_ref();
    let is_node_alone = service.is_none() && checks().next().is_none();
    let node = (changes_node || is_node_alone).then_some(Change::SetNode { id: &request.id });
    let checks = checks().map(|check| {
        let service = service.filter(|service| service.id == check.service_id);
        Change::SetCheck { check, service: service.map_or("", |service| &service.service) }
    });
    let mut changes = node.into_iter().chain(service.map(Change::SetService)).chain(checks);
    changes.try_for_each(|change| require(may, state, &request.node, change))
}

/// Checks the rights to remove a node, or something from it.
fn require_right_to_remove(may: &dyn Authorizer, request: &DeregisterRequest, state: &State) -> Result<(), RpcError> {
    let entry = state.node(&request.node);
    let (change, unknown) = match (request.service_id.as_str(), request.check_id.as_str()) {
        ("", "") => (Change::RemoveNode, None),
        ("", id) => (
            Change::RemoveCheck { id, service: "" },
            entry.filter(|entry| !entry.checks.contains(id)).map(|_| ("check", id)),
        ),
        (id, _) => (
            Change::RemoveService { id, name: "" },
            entry.filter(|entry| !entry.services.contains(id)).map(|_| ("service", id)),
        ),
    };
    // Agents conclude from these texts that there is nothing left to remove.
    require(may, state, &request.node, change)
        .map_err(|denied| unknown.map_or(denied, |(kind, id)| RpcError::endpoint(format!("Unknown {kind} '{id}'"))))
}

fn require(may: &dyn Authorizer, state: &State, node: &str, change: Change<'_>) -> Result<(), RpcError> {
    if permissions::allows(may, state, node, change) { Ok(()) } else { Err(RpcError::endpoint("Permission denied")) }
}

/// Checks a registration and fills in the fields that the server sets. The request is only copied if one of them is
/// missing. Records without a usable key are refused here, before they reach the raft log.
fn checked<'a>(args: &'a RegisterRequest, datacenter: &str) -> Result<Cow<'a, RegisterRequest>, CallError> {
    let refuse = |text: &str| Err(CallError::refused(text));
    if args.node.is_empty() {
        return refuse("Must provide node");
    }
    if args.address.is_empty() && !args.skip_node_update {
        return refuse("Must provide address if SkipNodeUpdate is not set");
    }
    validate::node_id(&args.id).map_err(CallError::refused)?;
    let mut request = Cow::Borrowed(args);
    if args.datacenter.is_empty() {
        request.to_mut().datacenter = datacenter.into();
    }
    if let Some(service) = &args.service {
        if service.service.is_empty() {
            return refuse("Must provide service name with ID");
        }
        if ["0.0.0.0", "::", "[::]"].contains(&service.address.as_str()) {
            return refuse("Invalid service address");
        }
        if service.id.is_empty() {
            request.to_mut().service = Some(NodeService { id: service.service.clone(), ..service.clone() });
        }
    }
    if args.check.iter().chain(args.checks.iter().flatten()).any(|check| check.check_id.is_empty()) {
        let request = request.to_mut();
        for check in request.check.iter_mut().chain(request.checks.iter_mut().flatten()) {
            if check.check_id.is_empty() {
                check.check_id.clone_from(&check.name);
            }
            if check.check_id.is_empty() {
                return refuse("Must provide a check ID or name");
            }
        }
    }
    let lacks_type = |check: &HealthCheck| check.kind.is_empty() && !check.definition.kind().is_empty();
    if request.check.iter().chain(request.checks.iter().flatten()).any(lacks_type) {
        let request = request.to_mut();
        for check in request.check.iter_mut().chain(request.checks.iter_mut().flatten()) {
            if check.kind.is_empty() {
                check.kind = check.definition.kind().into();
            }
        }
    }
    validate::registration(&request).map_err(CallError::refused)?;
    Ok(request)
}

pub(super) async fn deregister(call: Call<'_>) -> CallResult {
    let prepare = |args: &DeregisterRequest, may: &dyn Authorizer| {
        if args.node.is_empty() {
            return Err(CallError::refused("Must provide node"));
        }
        let state = call.shared.config.store.state();
        require_right_to_remove(may, args, &state)?;
        if is_board_token(&state, &args.token, may) {
            board_writes::check_removal(args)?;
        }
        // An agent deregisters all services on its node that it does not know itself. But if another member's name
        // differs only in letter case, the node may belong to that member, and this agent must not change it.
        if call.shared.has_name_conflict(&args.node) {
            let name = &args.node;
            return Err(CallError::refused(format!(
                "Node name {name} is reserved by another member, which has it in another letter case"
            )));
        }
        if !args.service_id.is_empty() || !args.check_id.is_empty() {
            writes::protect_from_namesake(call.shared, &args.node).map_err(CallError::refused)?;
        }
        let write = Write { node: &args.node, meta: NewMeta::Same, check: None };
        write.validate(call.shared, may).map_err(CallError::refused)?;
        Ok(Command::Deregister(args.clone()))
    };
    let (args, prepare): (&DeregisterRequest, _) = (&*call.value()?, &prepare);
    let local = || async move {
        let command = prepare(args, &*call.shared.authorizer(&args.token)?)?;
        let _in_order = call.shared.write_order.admit(&call.shared.config.store, &args.node, args.sequence).await?;
        call.shared.propose(command).await?;
        Ok(Reply::new(Empty {}))
    };
    let answer = call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await;
    answer.map_err(mark_passing)
}

/// Returns all datacenters that the WAN pool knows, the nearest first.
pub(super) fn list_datacenters(call: Call<'_>) -> CallResult {
    Ok(Reply::new(call.shared.config.router.datacenters()))
}

pub(super) async fn list_nodes(call: Call<'_>) -> CallResult {
    let interests = |_: &DcRequest| vec![topic(Topic::Nodes)];
    call.read(interests, |context, args| {
        let mut nodes: Vec<Node> = wanted_nodes(context, args).map(|entry| (*entry.node).clone()).collect();
        by_distance(context, &args.source, &mut nodes, |node| &node.node);
        Ok((context.state.nodes_index(), NodesReply { nodes: Some(nodes), ..<_>::default() }))
    })
    .await
}

pub(super) fn wanted_nodes<'a>(
    context: &'a ReadContext<'_>,
    args: &'a DcRequest,
) -> impl Iterator<Item = &'a NodeEntry> {
    context.state.nodes().filter(|entry| has_meta(entry.node.meta.as_ref(), args.node_meta_filters.as_ref()))
}

pub(super) async fn list_services(call: Call<'_>) -> CallResult {
    let is_selective = |args: &DcRequest| args.node_meta_filters.is_some();
    let interests = |args: &DcRequest| {
        let nodes = is_selective(args).then_some(topic(Topic::Nodes));
        [topic(Topic::Services)].into_iter().chain(nodes).collect()
    };
    call.read(interests, |context, args| {
        let state = context.state;
        if !is_selective(args) {
            return Ok((state.services_index(), ServicesReply { services: Some(state.services()), ..<_>::default() }));
        }
        let services =
            state.services_of(|entry, _| has_meta(entry.node.meta.as_ref(), args.node_meta_filters.as_ref()));
        Ok((state.node_services_index(), ServicesReply { services: Some(services), ..<_>::default() }))
    })
    .await
}

pub(super) async fn service_list(call: Call<'_>) -> CallResult {
    let interests = |_: &DcRequest| vec![topic(Topic::Services)];
    call.read(interests, |context, _| {
        let names = context.state.services().into_keys();
        let services = names.map(|name| ServiceName { name }).collect();
        Ok((context.state.services_index(), ServiceListReply { services: Some(services), ..<_>::default() }))
    })
    .await
}

pub(super) async fn service_nodes(call: Call<'_>) -> CallResult {
    let counted = ServiceRead::new(&CATALOG);
    call.read(service_interests, |context, args: &ServiceRequest| {
        if args.service_name.is_empty() && args.service_address.is_empty() {
            return Err(CallError::refused("Must provide service name"));
        }
        let (index, instances) = matching_instances(context.state, args);
        if !args.service_name.is_empty() {
            let tags = args.service_tags.as_deref().unwrap_or_default();
            counted.answered(&args.service_name, tags, !instances.is_empty());
        }
        let mut nodes: Vec<ServiceNode> =
            instances.into_iter().map(|(node, service)| node.service_node(service)).collect();
        by_distance(context, &args.source, &mut nodes, |node| &node.node);
        Ok((index, ServiceNodesReply { service_nodes: Some(nodes), ..<_>::default() }))
    })
    .await
}

/// Returns the topics whose changes can affect the instances of a service.
pub(crate) fn service_interests(args: &ServiceRequest) -> Vec<Interest> {
    if args.service_name.is_empty() {
        return [Topic::Services, Topic::Nodes, Topic::Checks].map(topic).into();
    }
    if args.connect {
        return vec![topic(Topic::Mesh(args.service_name.to_lowercase().into()))];
    }
    vec![service_topic(&args.service_name)]
}

/// Returns the instances that a request selects, and their index.
pub(crate) fn matching_instances<'a>(
    state: &'a State,
    args: &ServiceRequest,
) -> (u64, Vec<(&'a NodeEntry, &'a ServiceRecord)>) {
    let wanted = |(node, service): &(&NodeEntry, &ServiceRecord)| {
        // Gateways need Envoy, so no ingress gateway serves this service.
        !args.ingress
            && has_meta(node.node.meta.as_ref(), args.node_meta_filters.as_ref())
            && site::is_selected(node.node.meta.as_ref(), &args.site)
            && has_tags(service, args)
            && (args.service_address.is_empty() || args.service_address == service.address())
    };
    let all = || state.nodes().flat_map(|node| node.services.iter().map(move |service| (node, &**service)));
    // Reverse lookups of DNS search by address only, without a service name.
    if args.service_name.is_empty() {
        return (state.catalog_index(), all().filter(wanted).collect());
    }
    if args.connect {
        let (index, mut instances) = state.mesh_instances(&args.service_name);
        instances.retain(wanted);
        return (index, instances);
    }
    let (index, instances) = state.instances(&args.service_name);
    if !args.site.is_empty() {
        return (index, state.instances_at(&args.service_name, &args.site).filter(wanted).collect());
    }
    (index, instances.filter(wanted).collect())
}

fn has_tags(service: &ServiceRecord, args: &ServiceRequest) -> bool {
    if !args.tag_filter {
        return true;
    }
    match &args.service_tags {
        Some(tags) if !tags.is_empty() => tags.iter().all(|tag| service.has_tag(tag)),
        // Agents before 1.3 send one tag only.
        _ => args.service_tag.is_empty() || service.has_tag(&args.service_tag),
    }
}

/// Returns the topics whose changes can affect the answer about a node. The request has the node's name or the
/// beginning of its id.
fn node_interests(call: &Call<'_>, args: &NodeRequest) -> Vec<Interest> {
    let state = call.shared.config.store.state();
    if state.node(&args.node).is_some() {
        return vec![node_topic(&args.node)];
    }
    // Another node may get this name, or an id with this beginning.
    let found = state.node_by_name_or_id(&args.node).map(|entry| node_topic(&entry.node.node));
    found.into_iter().chain([topic(Topic::Nodes)]).collect()
}

pub(super) async fn node_services(call: Call<'_>) -> CallResult {
    let interests = |args: &NodeRequest| node_interests(&call, args);
    call.read(interests, |context, args| {
        let found = find_node(context, args)?;
        let node_services = found.map(|entry| NodeServices {
            node: Some((*entry.node).clone()),
            services: Some(entry.services.iter().map(|s| (s.id().to_owned(), s.to_model())).collect()),
        });
        Ok((context.state.node_services_index(), NodeServicesReply { node_services, ..<_>::default() }))
    })
    .await
}

pub(super) async fn node_service_list(call: Call<'_>) -> CallResult {
    let interests = |args: &NodeRequest| node_interests(&call, args);
    call.read(interests, |context, args| {
        let found = find_node(context, args)?;
        let node_services = found.map_or_else(NodeServiceList::default, |entry| NodeServiceList {
            node: Some((*entry.node).clone()),
            services: Some(entry.services.iter().map(|service| service.to_model()).collect()),
        });
        Ok((context.state.node_services_index(), NodeServiceListReply { node_services, ..<_>::default() }))
    })
    .await
}

fn find_node<'a>(context: &'a ReadContext<'_>, args: &NodeRequest) -> Result<Option<&'a NodeEntry>, CallError> {
    if args.node.is_empty() {
        return Err(CallError::refused("Must provide node"));
    }
    Ok(context.state.node_by_name_or_id(&args.node))
}
