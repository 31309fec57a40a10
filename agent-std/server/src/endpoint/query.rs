//! `PreparedQuery` (http.md §9). A caller may also send the query itself instead of storing it first. Agents on
//! microcontrollers look up services in this way (rpc.md §9). If a stored query finds nothing here, it can be sent on
//! to other datacenters.

use agent_base::{go_duration::parse_duration, log_seldom, long_work, text::uuid};
use rand::seq::SliceRandom as _;

use super::{catalog::matching_instances, query_template, *};

const NOT_FOUND: &str = "Query not found";
const DENIED: &str = "Permission denied";

pub(super) async fn apply(call: Call<'_>) -> CallResult {
    let args: &QueryRequest = &call.decode()?;
    let local = || async move {
        let mut request = args.clone();
        let state = call.shared.config.store.state();
        let known = state.query(&request.query.id);
        let may = &*call.shared.authorizer(&args.token)?;
        let names = [known.and_then(|known| acl_filter::query_name(known)), acl_filter::query_name(&args.query)];
        for name in names.into_iter().flatten() {
            may.require(Access::Write, Resource::Query(name)).map_err(CallError::from)?;
        }
        match request.op.as_str() {
            "create" if !request.query.id.is_empty() => {
                return Err(CallError::refused("ID must be empty when creating a new prepared query").into());
            }
            "create" => request.query.id = uuid(),
            "update" | "delete" if known.is_none() => {
                let id = &request.query.id;
                let text = format!("Cannot modify non-existent prepared query: '{id}'");
                return Err(CallError::refused(text).into());
            }
            "update" | "delete" => {}
            op => return Err(CallError::refused(format!("Unknown prepared query operation: {op}")).into()),
        }
        if request.op != "delete" {
            check(&request.query).map_err(|why| CallError::refused(format!("Invalid prepared query: {why}")))?;
            query_template::check(&request.query).await.map_err(CallError::refused)?;
            if request.query.service.failover.has_targets() {
                call.require_feature(Feature::FAILOVER_TARGETS)?;
            }
        }
        let outcome = call.shared.propose(Command::Query(request)).await?;
        Ok(Reply::new(outcome.text))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

/// Checks the fields that a query must have. The texts are Consul's.
fn check(query: &PreparedQuery) -> Result<(), String> {
    let is_template = !query.template.kind.is_empty();
    if query.name.is_empty() && query.session.is_empty() && !is_template {
        return Err("Must be bound to a session".into());
    }
    if query.token == acl_filter::HIDDEN {
        return Err("Bad Token '<hidden>', it looks like a query definition with a redacted token was submitted".into());
    }
    if query.service.service.is_empty() {
        return Err("Must provide a Service name to query".into());
    }
    if query.service.failover.nearest_n < 0 {
        return Err(format!("Bad NearestN '{}', must be >= 0", query.service.failover.nearest_n));
    }
    let QueryFailover { nearest_n, datacenters, targets } = &query.service.failover;
    if query.service.failover.has_targets() && (*nearest_n > 0 || datacenters.iter().flatten().next().is_some()) {
        return Err("Targets cannot be populated with NearestN or Datacenters".into());
    }
    if targets.iter().flatten().any(|target| target.datacenter.is_empty()) {
        return Err("each of Failover.Targets needs a Datacenter".into());
    }
    if !query.dns.ttl.is_empty() {
        let bad = |why: String| format!("Bad DNS TTL '{}': {why}", query.dns.ttl);
        let ttl = parse_duration(&query.dns.ttl).map_err(|error| bad(error.to_string()))?;
        if ttl.0 < 0 {
            return Err(format!("Bad DNS TTL '{}', must be >=0", query.dns.ttl));
        }
    }
    Ok(())
}

fn query_interests<A>(_: &A) -> Vec<Interest> {
    vec![topic(Topic::Queries)]
}

pub(super) async fn get(call: Call<'_>) -> CallResult {
    call.read(query_interests, |context, args: &QuerySpecificRequest| {
        if args.query_id.len() != 36 {
            let text = "failed prepared query lookup: index error: UUID must be 36 characters";
            return Err(CallError::refused(text));
        }
        let found = context.state.query(&args.query_id).ok_or_else(|| CallError::refused(NOT_FOUND))?;
        if !acl_filter::sees_query(context.may, found) {
            return Err(CallError::refused(DENIED));
        }
        let queries = Some(vec![(**found).clone()]);
        Ok((context.state.queries_index(), QueriesReply { queries, ..QueriesReply::default() }))
    })
    .await
}

pub(super) async fn list(call: Call<'_>) -> CallResult {
    call.read(query_interests, |context, _: &DcRequest| {
        let mut listed: Vec<_> = context.state.queries().collect();
        let meta = acl_filter::retain(&mut listed, |query| acl_filter::lists_query(context.may, query));
        let queries = Some(listed.into_iter().map(|query| (**query).clone()).collect());
        Ok((context.state.queries_index(), QueriesReply { queries, meta }))
    })
    .await
}

/// Returns the stored query that `args` refer to, with its template filled in.
async fn resolved(call: &Call<'_>, args: &QueryExecuteRequest) -> Result<PreparedQuery, CallError> {
    let query = call.shared.config.store.state().query_for(&args.query).cloned();
    let query = query.ok_or_else(|| CallError::refused(NOT_FOUND))?;
    query_template::filled(&query, &args.query, &args.agent.segment).await.map_err(CallError::refused)
}

pub(super) async fn explain(call: Call<'_>) -> CallResult {
    let args: &QueryExecuteRequest = &call.decode()?;
    let freshness = call.shared.freshness(&args.options);
    let local = || async move {
        call.shared.may_read(freshness).await?;
        let mut query = resolved(&call, args).await?;
        let may = &*call.shared.authorizer(&args.options.token)?;
        if !acl_filter::lists_query(may, &query) {
            return Err(CallError::refused(DENIED).into());
        }
        acl_filter::hide_token(may, &mut query);
        Ok(Reply::new(QueryExplainReply { query, meta: call.meta(0, &args.options) }))
    };
    call.shared.answer(&args.datacenter, freshness, call.method, call.args, local).await
}

/// Returns the token with which a query is executed: its own if it was stored with one, else that of the request.
fn token_of<'a>(query: &'a PreparedQuery, options: &'a QueryOptions) -> &'a str {
    if query.token.is_empty() { &options.token } else { &query.token }
}

pub(super) async fn execute(call: Call<'_>) -> CallResult {
    let args: &QueryExecuteRequest = &call.decode()?;
    let freshness = call.shared.freshness(&args.options);
    let local = || async move {
        call.shared.may_read(freshness).await?;
        let query = resolved(&call, args).await?;
        call.shared
            .config
            .store
            .give_way_with(&[service_topic(&query.service.service)], Detail::of_request(args.brief))
            .await;
        let state = call.shared.config.store.state();
        let may = &*call.shared.authorizer(token_of(&query, &args.options))?;
        let context = ReadContext { state: &state, shared: call.shared, may };
        let wish = Wish { connect: args.connect, limit: args.limit, brief: args.brief };
        let mut found = found(&call, &context, &query, wish, &near(&state, &query, args), &args.options);
        if found.nodes.as_ref().is_none_or(|nodes| nodes.is_empty()) {
            fail_over(&call, &query, args, &mut found).await;
        }
        Ok(Reply::new(found))
    };
    call.shared.answer(&args.datacenter, freshness, call.method, call.args, local).await
}

/// Returns the node from which distances are measured. A node in the request replaces the one in the query. `_agent` is
/// the agent that received the request, and `_ip` is the node with the client's address.
fn near(state: &State, query: &PreparedQuery, args: &QueryExecuteRequest) -> QuerySource {
    let QueryExecuteRequest { source, agent, .. } = args;
    let node = if source.node.is_empty() { &query.service.near } else { &source.node };
    let asker = || state.nodes().find(|entry| !source.ip.is_empty() && entry.node.address == source.ip);
    let node = match node.as_str() {
        "_agent" => &agent.node,
        "_ip" => asker().map_or("", |entry| &entry.node.node),
        named => named,
    };
    let datacenter = if source.datacenter.is_empty() { &agent.datacenter } else { &source.datacenter };
    QuerySource { datacenter: datacenter.clone(), node: node.into(), ..source.clone() }
}

/// Asks other datacenters, one after the other, until one of them returns an instance. The nearest ones come first,
/// then those that the query names. A datacenter that does not answer is skipped.
async fn fail_over(call: &Call<'_>, query: &PreparedQuery, args: &QueryExecuteRequest, result: &mut QueryExecuteReply) {
    let QueryFailover { nearest_n, datacenters, targets } = &query.service.failover;
    let known = call.shared.config.router.others();
    let nearest = known.iter().take(usize::try_from(*nearest_n).unwrap_or(0));
    let targets = targets.iter().flatten().map(|target| &target.datacenter);
    let named = datacenters.iter().flatten().chain(targets).filter(|name| known.contains(name));
    let mut asked: Vec<&String> = Vec::new();
    for datacenter in nearest.chain(named) {
        if asked.contains(&datacenter) {
            continue;
        }
        asked.push(datacenter);
        let request = QueryExecuteRemoteRequest {
            datacenter: datacenter.clone(),
            query: query.clone(),
            limit: args.limit,
            connect: args.connect,
            brief: args.brief,
            options: args.options.clone(),
        };
        let reply = async {
            let reply =
                call.shared.forward(datacenter, "PreparedQuery.ExecuteRemote", &msgpack::to_vec(&request)?).await?;
            Ok::<QueryExecuteReply, RpcError>(msgpack::from_slice(&reply)?)
        };
        match reply.await {
            Ok(reply) => *result = reply,
            Err(error) => log_seldom!(
                warn,
                "Failed querying for service in datacenter: service={} datacenter={datacenter} error=\"{error}\"",
                query.service.service
            ),
        }
        result.failovers = asked.len() as i64;
        if result.nodes.as_ref().is_some_and(|nodes| !nodes.is_empty()) {
            return;
        }
    }
}

pub(super) async fn execute_remote(call: Call<'_>) -> CallResult {
    let args: &QueryExecuteRemoteRequest = &call.decode()?;
    let freshness = call.shared.freshness(&args.options);
    let local = || async move {
        call.shared.may_read(freshness).await?;
        let state = call.shared.config.store.state();
        let may = &*call.shared.authorizer(token_of(&args.query, &args.options))?;
        if State::are_many(candidates(&state, &args.query.service.service, may.site()), Detail::of_request(args.brief))
        {
            long_work::begins().await;
        }
        let context = ReadContext { state: &state, shared: call.shared, may };
        let near = QuerySource::default();
        let wish = Wish { connect: args.connect, limit: args.limit, brief: args.brief };
        Ok(Reply::new(found(&call, &context, &args.query, wish, &near, &args.options)))
    };
    call.shared.answer(&args.datacenter, freshness, call.method, call.args, local).await
}

/// Returns the instances of a service that a token with this `site` may find. Those of other sites cost nothing.
fn candidates<'a>(
    state: &'a State,
    service: &'a str,
    site: Option<&'a str>,
) -> impl Iterator<Item = (&'a NodeEntry, &'a ServiceRecord)> {
    let all = site.is_none().then(|| state.instances(service).1);
    let near = site.map(|site| state.instances_at(service, site).chain(state.instances_at(service, "")));
    all.into_iter().flatten().chain(near.into_iter().flatten())
}

/// What a request adds to its query. [`QueryExecuteRequest`] explains the fields.
struct Wish {
    connect: bool,
    limit: i64,
    brief: bool,
}

/// Executes a query. Returns the healthy instances that match, in random order or the nearest first. If the query or
/// `connect` asks for it, these are only instances that accept connections of the service mesh.
fn found(
    call: &Call<'_>,
    context: &ReadContext<'_>,
    query: &PreparedQuery,
    Wish { connect, limit, brief }: Wish,
    near: &QuerySource,
    options: &QueryOptions,
) -> QueryExecuteReply {
    let service = &query.service;
    // Without a name, `matching_instances` returns the instances of all services. A template can produce an empty name.
    let mesh = ((connect || service.connect) && !service.service.is_empty()).then(|| {
        let request = ServiceRequest { service_name: service.service.clone(), connect: true, ..<_>::default() };
        matching_instances(context.state, &request).1
    });
    let plain = mesh.is_none().then(|| candidates(context.state, &service.service, context.may.site()));
    let instances = mesh.into_iter().flatten().chain(plain.into_iter().flatten());
    let conditions = Conditions::of(service);
    let mut instances: Vec<_> = instances
        .filter(|(node, instance)| {
            conditions.is_healthy(node, instance)
                && conditions.has_tags(instance)
                && has_meta(node.node.meta.as_ref(), service.node_meta.as_ref())
                && has_meta(instance.meta(), service.service_meta.as_ref())
        })
        .collect();
    let sees = |(node, instance): &(&NodeEntry, &ServiceRecord)| {
        acl_filter::sees_instance(context.may, &node.node.node, instance.name())
    };
    let QueryMeta { is_partial, .. } = acl_filter::retain(&mut instances, sees);
    instances.shuffle(&mut rand::rng());
    sort_by_distance::by_distance(context, near, &mut instances, |(node, _)| &node.node.node);
    if sort_by_distance::is_here(context, near) {
        // According to the coordinates, a node is not always the nearest one to itself.
        instances.sort_by_key(|(node, _)| !node.node.node.eq_ignore_ascii_case(&near.node));
    }
    if let Some(limit) = usize::try_from(limit).ok().filter(|&limit| limit > 0) {
        instances.truncate(limit);
    }
    QueryExecuteReply {
        service: service.service.clone(),
        nodes: Some(if brief { NodeEntry::brief_instances(&instances) } else { NodeEntry::instances(&instances) }),
        dns: query.dns.clone(),
        datacenter: call.shared.config.datacenter.clone(),
        failovers: 0,
        meta: call.meta_of(0, options, is_partial),
    }
}

/// The lists of a query as sets. So the time for an instance depends on its own size, and not on that of the query.
struct Conditions<'a> {
    only_passing: bool,
    ignored_checks: HashSet<&'a str>,
    /// Tags in lower case: those that an instance needs, and those that had `!` in front.
    required: HashSet<String>,
    forbidden: HashSet<String>,
}

impl<'a> Conditions<'a> {
    fn of(query: &'a ServiceQuery) -> Self {
        let tags = || query.tags.iter().flatten();
        Conditions {
            only_passing: query.only_passing,
            ignored_checks: query.ignore_check_ids.iter().flatten().map(String::as_str).collect(),
            required: tags().filter(|tag| !tag.starts_with('!')).map(|tag| tag.to_ascii_lowercase()).collect(),
            forbidden: tags().filter_map(|tag| tag.strip_prefix('!')).map(str::to_ascii_lowercase).collect(),
        }
    }

    fn is_healthy(&self, node: &NodeEntry, service: &ServiceRecord) -> bool {
        node.checks_of(service.id()).all(|check| {
            let fails = check.status() == CRITICAL || self.only_passing && check.status() != PASSING;
            !fails || self.ignored_checks.contains(check.id())
        })
    }

    fn has_tags(&self, service: &ServiceRecord) -> bool {
        let is_forbidden = |tag: &str| self.forbidden.contains(&tag.to_ascii_lowercase());
        self.required.iter().all(|tag| service.has_tag(tag))
            && (self.forbidden.is_empty() || !service.tags().any(is_forbidden))
    }
}
