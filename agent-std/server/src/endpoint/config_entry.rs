//! `ConfigEntry`: stores configuration entries as plain data, see [`agent_base::config_entry`].

use agent_base::config_entry::{ConfigEntry, PROXY_DEFAULTS, SERVICE_INTENTIONS, check_kind, list, text};
use serde_json::{Map as JsonMap, Value};

use super::*;

const UPSERTS: [&str; 2] = ["upsert", "upsert-cas"];

pub(super) async fn apply(call: Call<'_>) -> CallResult {
    let prepare = |args: &ConfigEntryRequest, may: &dyn Authorizer| {
        let entry = args.entry.clone().checked().map_err(CallError::refused)?;
        if entry.kind() == SERVICE_INTENTIONS {
            return intention_entry::write(&call, may, &entry, (args.op == UPSERTS[1]).then(|| entry.modify_index()));
        }
        may.require(Access::Write, resource(&entry))?;
        targets(&entry)
            .filter(|name| *name != entry.name())
            .try_for_each(|name| may.require(Access::Read, Resource::Service(name)))?;
        // Consul 1.8.7 treats every other operation as `upsert`.
        let op = if args.op == UPSERTS[1] { UPSERTS[1] } else { UPSERTS[0] };
        Ok(Command::ConfigEntry(ConfigEntryChange { op: op.into(), entry }))
    };
    call.write(prepare, |outcome| outcome.done).await
}

pub(super) async fn delete(call: Call<'_>) -> CallResult {
    let prepare = |args: &ConfigEntryRequest, may: &dyn Authorizer| {
        let entry = ConfigEntry::named(args.entry.kind(), args.entry.name());
        if entry.kind() == SERVICE_INTENTIONS {
            return intention_entry::write(&call, may, &entry, None);
        }
        may.require(Access::Write, resource(&entry))?;
        Ok(Command::ConfigEntry(ConfigEntryChange { op: "delete".into(), entry }))
    };
    call.write(prepare, |_| Empty {}).await
}

/// Returns the resource for which a caller needs write access to change `entry`. For gateways and the settings of all
/// proxies, this is `mesh`, because they affect several services.
fn resource(entry: &ConfigEntry) -> Resource<'_> {
    match entry.kind() {
        PROXY_DEFAULTS | "ingress-gateway" | "terminating-gateway" => Resource::Mesh,
        _ => Resource::Service(entry.name()),
    }
}

/// Returns the services to which a router, splitter or resolver sends the requests for its own service. As in Consul, a
/// caller must be able to read them.
fn targets(entry: &ConfigEntry) -> impl Iterator<Item = &str> {
    let routes = list(entry.get("Routes")).iter().map(|route| &route["Destination"]);
    let failovers = entry.get("Failover").as_object().into_iter().flat_map(|all| all.values());
    let targets = routes.chain(list(entry.get("Splits"))).chain(failovers).chain([entry.get("Redirect")]);
    targets.map(|target| text(&target["Service"])).filter(|name| !name.is_empty())
}

fn sees(may: &dyn Authorizer, entry: &ConfigEntry) -> bool {
    match entry.kind() {
        PROXY_DEFAULTS => true,
        SERVICE_INTENTIONS => may.allows_intention(Access::Read, entry.name()),
        _ => may.reads(Resource::Service(entry.name())),
    }
}

fn interests_of_kind(args: &ConfigEntryQuery) -> Vec<Interest> {
    vec![topic(if args.kind == SERVICE_INTENTIONS { Topic::Intentions } else { Topic::ConfigEntries })]
}

fn interests<A>(_: &A) -> Vec<Interest> {
    vec![topic(Topic::ConfigEntries)]
}

fn known(kind: &str) -> Result<(), CallError> {
    check_kind(kind).map_err(|error| CallError::refused(error.to_string()))
}

pub(super) async fn get(call: Call<'_>) -> CallResult {
    call.read(interests_of_kind, |context, args: &ConfigEntryQuery| {
        known(&args.kind)?;
        if args.kind == SERVICE_INTENTIONS {
            return intention_entry::get(context, &args.name);
        }
        if args.kind != PROXY_DEFAULTS {
            context.may.require(Access::Read, Resource::Service(&args.name))?;
        }
        let entry = context.state.config_entry(&args.kind, &args.name).map(|entry| (**entry).clone());
        Ok((context.state.config_entries_index(), ConfigEntryReply { entry, meta: QueryMeta::default() }))
    })
    .await
}

pub(super) async fn list_kind(call: Call<'_>) -> CallResult {
    call.read(interests_of_kind, |context, args: &ConfigEntryQuery| {
        if !args.kind.is_empty() {
            known(&args.kind)?;
        }
        let state = context.state;
        let (index, entries) = match args.kind.as_str() {
            SERVICE_INTENTIONS => (state.intentions_index(), intention_entry::list(context)),
            kind => (state.config_entries_index(), state.config_entries(kind).map(|entry| (**entry).clone()).collect()),
        };
        Ok((index, ConfigEntriesReply { kind: args.kind.clone(), entries, meta: QueryMeta::default() }))
    })
    .await
}

/// Leaves out intentions, because agents of Consul 1.8.7 cannot decode a list with their kind.
pub(super) async fn list_all(call: Call<'_>) -> CallResult {
    call.read(interests, |context, _: &ConfigEntryQuery| {
        let entries = context.state.config_entries("").map(|entry| (**entry).clone()).collect();
        Ok((context.state.config_entries_index(), AllConfigEntriesReply { entries, meta: QueryMeta::default() }))
    })
    .await
}

/// Returns the configuration of a service: the settings for all proxies, replaced by those of the service where it has
/// its own.
pub(super) async fn resolve(call: Call<'_>) -> CallResult {
    call.read(interests, |context, args: &ServiceConfigRequest| {
        context.may.require(Access::Read, Resource::Service(&args.name))?;
        let entry = |kind: &str, name: &str| context.state.config_entry(kind, name).map(|entry| &**entry);
        let nothing = ConfigEntry::default();
        let global = entry(PROXY_DEFAULTS, "global").unwrap_or(&nothing);
        let service = entry("service-defaults", &args.name).unwrap_or(&nothing);
        let mut proxy_config = global.get("Config").clone();
        let protocol = service.get("Protocol");
        if !protocol.is_null() {
            let config = proxy_config.as_object_mut().map(std::mem::take).unwrap_or_default();
            proxy_config = with_protocol(config, protocol);
        }
        let mut expose = global.get("Expose").as_object().cloned().unwrap_or_default();
        expose.extend(service.get("Expose").as_object().cloned().unwrap_or_default());
        let gateway = [service, global].map(|entry| entry.get("MeshGateway")).into_iter().find(|mode| mode.is_object());
        let upstream = |name: &str| {
            let own = entry("service-defaults", name).map_or(&Value::Null, |entry| entry.get("Protocol"));
            let protocol = if own.is_null() { &global.get("Config")["protocol"] } else { own };
            (!text(protocol).is_empty()).then(|| with_protocol(JsonMap::new(), protocol))
        };
        let named = args.upstreams.iter().flatten();
        let upstream_configs: Map<Value> = named.filter_map(|name| Some((name.clone(), upstream(name)?))).collect();
        let by_id = args.upstream_ids.iter().flatten();
        let upstream_id_configs: Vec<UpstreamConfig> =
            by_id.filter_map(|id| Some(UpstreamConfig { upstream: id.clone(), config: upstream(&id.id)? })).collect();
        let config = ServiceConfig {
            proxy_config,
            upstream_configs: (!upstream_configs.is_empty()).then_some(upstream_configs),
            upstream_id_configs: (!upstream_id_configs.is_empty()).then_some(upstream_id_configs),
            mesh_gateway: gateway.cloned().unwrap_or_else(|| JsonMap::new().into()),
            expose: expose.into(),
            meta: QueryMeta::default(),
        };
        Ok((context.state.config_entries_index(), ServiceConfigReply(config)))
    })
    .await
}

fn with_protocol(mut config: JsonMap<String, Value>, protocol: &Value) -> Value {
    config.insert("protocol".into(), protocol.clone());
    config.into()
}

impl AclFilter for ConfigEntryReply {
    fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
}

impl AclFilter for ServiceConfigReply {
    fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
}

impl ReadReply for ServiceConfigReply {
    fn meta(&mut self) -> &mut QueryMeta {
        &mut self.0.meta
    }
}

impl AclFilter for ConfigEntriesReply {
    fn remove_unreadable(&mut self, may: &dyn Authorizer) {
        self.entries.retain(|entry| sees(may, entry));
    }
}

impl AclFilter for AllConfigEntriesReply {
    fn remove_unreadable(&mut self, may: &dyn Authorizer) {
        self.entries.retain(|entry| sees(may, entry));
    }
}
