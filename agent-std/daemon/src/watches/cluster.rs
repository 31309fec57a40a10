//! Answers the watches in the configuration. It uses the agent's own RPC and events directly, so the HTTP port need not
//! be open.

use std::time::Duration;

use agent_api::http::{Api, local::REMOTE_EXEC_EVENT};
use agent_base::{
    model::{
        CheckServiceNodesReply, ChecksInStateRequest, DcRequest, DirEntriesReply, HealthChecksReply, KeyRequest,
        NodesReply, QueryOptions, ServiceRequest, ServicesReply,
    },
    url::{escape_path, escape_query},
};
use bytes::Bytes;
use hyper::Method;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    follow::{IndexedJson, Source},
    handler_input::index_of_event,
    plan::{Plan, View},
};

/// This agent as a source.
pub(super) struct Cluster {
    api: Api,
}

impl Cluster {
    pub fn new(api: Api) -> Self {
        Cluster { api }
    }

    async fn call<R: DeserializeOwned + 'static>(
        &self,
        method: &'static str,
        args: impl Serialize + Send + Sync,
    ) -> Result<R, String> {
        self.api.rpc.call(method, &args).await.map_err(|error| error.to_string())
    }

    /// Reads `what` below `/v1/agent/connect/ca/`, where the agent keeps and renews certificates. The servers check the
    /// token when they sign, and the agent gives a certificate only to the token that it was signed for.
    async fn certificates(&self, what: &str, plan: &Plan, index: u64) -> Result<IndexedJson, String> {
        let target = format!("/v1/agent/connect/ca/{what}?index={index}&dc={}", escape_query(&plan.datacenter));
        let answer = Box::pin(self.api.ask_own(Method::GET, &target, plan.token.expose(), Bytes::new())).await;
        match answer.status {
            200 => Ok((answer.index, Some(answer.body.into()))),
            _ => Err(String::from_utf8_lossy(&answer.body).into_owned()),
        }
    }

    /// Returns the agent's events with this name as soon as there is a new one, or after `wait`. An empty name stands
    /// for all events.
    async fn events(&self, name: &str, index: u64, wait: Duration) -> IndexedJson {
        let mut changes = self.api.local.changes();
        let deadline = tokio::time::Instant::now() + wait;
        loop {
            changes.borrow_and_update();
            let mut events = self.api.local.events().await;
            // The events for `exec` jobs are only for the agent itself.
            let wanted = |event: &str| if name.is_empty() { event != REMOTE_EXEC_EVENT } else { event == name };
            events.retain(|event| wanted(&event.name));
            let newest = events.last().map_or(1, |event| index_of_event(&event.id));
            let is_new = index == 0 || index != newest;
            let waited = if is_new { None } else { tokio::time::timeout_at(deadline, changes.changed()).await.ok() };
            let Some(Ok(())) = waited else { return (newest, json(&events)) };
        }
    }
}

impl Source for Cluster {
    async fn ask(&self, plan: &Plan, index: u64) -> Result<IndexedJson, String> {
        let wait = self.api.settings.default_query_time;
        let options = QueryOptions {
            token: match plan.token.expose() {
                "" => self.api.local.tokens().map(|own| own.default()).unwrap_or_default(),
                secret => secret.to_owned(),
            },
            min_query_index: index,
            max_query_time: if index > 0 { wait.into() } else { Duration::ZERO.into() },
            allow_stale: plan.stale,
            ..QueryOptions::default()
        };
        let datacenter = match plan.datacenter.as_str() {
            "" => self.api.settings.datacenter.clone(),
            given => given.to_owned(),
        };
        Ok(match &plan.view {
            View::Key(key) => pairs(self.call("KVS.Get", KeyRequest { datacenter, key: key.clone(), options }).await?),
            View::KeyPrefix(prefix) => {
                pairs(self.call("KVS.List", KeyRequest { datacenter, key: prefix.clone(), options }).await?)
            }
            View::Services => {
                let request = DcRequest { datacenter, options, ..DcRequest::default() };
                let reply: ServicesReply = self.call("Catalog.ListServices", request).await?;
                let mut services = reply.services.unwrap_or_default();
                for tags in services.values_mut() {
                    tags.get_or_insert_default();
                }
                (reply.meta.index, json(&services))
            }
            View::Nodes => {
                let request = DcRequest { datacenter, options, ..DcRequest::default() };
                let reply: NodesReply = self.call("Catalog.ListNodes", request).await?;
                (reply.meta.index, json(&reply.nodes.unwrap_or_default()))
            }
            View::Service { name, tags, .. } => {
                let request = ServiceRequest {
                    datacenter,
                    service_name: name.clone(),
                    tag_filter: !tags.is_empty(),
                    service_tags: (!tags.is_empty()).then(|| tags.clone()),
                    options,
                    ..ServiceRequest::default()
                };
                let reply: CheckServiceNodesReply = self.call("Health.ServiceNodes", request).await?;
                let mut found = reply.nodes.unwrap_or_default();
                for instance in &mut found {
                    instance.service.for_json();
                    instance.checks.get_or_insert_default().iter_mut().for_each(|check| check.for_json());
                }
                (reply.meta.index, json(&found))
            }
            View::ChecksOf(service) => {
                let request =
                    ServiceRequest { datacenter, service_name: service.clone(), options, ..ServiceRequest::default() };
                checks(self.call("Health.ServiceChecks", request).await?)
            }
            View::ChecksIn(state) => {
                let request = ChecksInStateRequest {
                    datacenter,
                    state: state.clone(),
                    options,
                    ..ChecksInStateRequest::default()
                };
                checks(self.call("Health.ChecksInState", request).await?)
            }
            View::Event(name) => self.events(name, index, wait).await,
            View::ConnectRoots => self.certificates("roots", plan, index).await?,
            View::ConnectLeaf(name) => self.certificates(&format!("leaf/{}", escape_path(name)), plan, index).await?,
        })
    }
}

fn pairs(reply: DirEntriesReply) -> IndexedJson {
    let found = reply.entries.filter(|entries| !entries.is_empty());
    (reply.meta.index, found.and_then(|entries| json(&entries)))
}

fn checks(reply: HealthChecksReply) -> IndexedJson {
    let mut checks = reply.health_checks.unwrap_or_default();
    checks.iter_mut().for_each(|check| check.for_json());
    (reply.meta.index, json(&checks))
}

/// Encodes a value as JSON. The result is never `None`: only a map whose keys are not strings could fail, and there is
/// no such map here.
fn json(value: &impl Serialize) -> Option<Vec<u8>> {
    serde_json::to_vec(value).ok()
}
