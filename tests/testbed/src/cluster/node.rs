//! What an agent says about a node: single checks, and waits for them.

use std::{net::Ipv4Addr, time::Duration};

use serde_json::Value;

use super::Agent;
use crate::{
    Result,
    cli::has,
    dns,
    http::{list, text},
    wait,
};

/// Status of a member in `/v1/agent/members`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u64)]
pub enum Status {
    /// Answers probes.
    Alive = 1,
    /// Left by itself, or was removed.
    Left = 3,
    /// Stopped answering.
    Failed = 4,
}

/// A node, as one agent reads it with the management token.
#[derive(Clone, Copy, Debug)]
pub struct Node<'a> {
    name: &'a str,
    agent: &'a Agent,
    timeout: Duration,
}

impl Agent {
    /// The node `name`, as this agent reads it.
    pub fn node<'a>(&'a self, name: &'a str) -> Node<'a> {
        Node { name, agent: self, timeout: self.timeout }
    }

    /// Checks that this agent sees member `name` in `status`.
    pub fn sees(&self, name: &str, status: Status) -> Result<()> {
        let members = self.api().get("/v1/agent/members")?;
        let found = list(&members).iter().any(|member| member["Name"] == name && member["Status"] == status as u64);
        wait::check(found, || {
            let all = list(&members).iter().map(|member| format!("{} {}", text(member, "Name"), member["Status"]));
            format!("{} sees no {name} {status:?}, but {}", self.name, all.collect::<Vec<_>>().join(", "))
        })
    }

    /// Checks that check `check` of node `node` is in `status` in the catalog.
    pub fn shows_check(&self, node: &str, check: &str, status: &str) -> Result<()> {
        let row = self.node(node).check(check)?;
        wait::check(row["Status"] == status, || format!("{check} of {node} is not {status}: {row}"))
    }

    /// Checks that the catalog has service `service` on node `node`, and returns its row.
    pub fn shows_service(&self, node: &str, service: &str) -> Result<Value> {
        let rows = self.api().get(&format!("/v1/catalog/service/{service}"))?;
        let row = list(&rows).iter().find(|row| text(row, "Node") == node);
        row.cloned().ok_or_else(|| format!("no {service} on {node}, but {rows}").into())
    }

    /// Waits until its DNS answers `name` with exactly these addresses.
    pub fn wait_for_dns(&self, name: &str, addresses: &[Ipv4Addr]) -> Result<()> {
        wait::until(&format!("{name} in DNS"), self.timeout, || dns::resolves(self.dns(), name, addresses))
    }
}

impl Node<'_> {
    /// Gives its waits another limit than the cluster's.
    pub fn within(self, timeout: Duration) -> Self {
        Node { timeout, ..self }
    }

    /// Returns the catalog's row of one of its checks.
    pub fn check(&self, id: &str) -> Result<Value> {
        let checks = self.agent.api().get(&format!("/v1/health/node/{}", self.name))?;
        let row = list(&checks).iter().find(|row| row["CheckID"] == id);
        row.cloned().ok_or_else(|| format!("{} has no check {id}, but {checks}", self.name).into())
    }

    /// Returns a value of its metadata, which is empty if it is missing.
    pub fn meta(&self, key: &str) -> Result<String> {
        Ok(text(&self.all_meta()?, key).to_owned())
    }

    /// Waits until the agent sees it as a member in `status`.
    pub fn wait_for_status(&self, status: Status) -> Result<()> {
        self.wait(&format!("{status:?}"), || self.agent.sees(self.name, status))
    }

    /// Waits until one of its checks is in `status`.
    pub fn wait_for_check(&self, id: &str, status: &str) -> Result<()> {
        self.wait(&format!("{id} {status}"), || self.agent.shows_check(self.name, id, status))
    }

    /// Waits until the output of one of its checks contains `part`.
    pub fn wait_for_output(&self, id: &str, part: &str) -> Result<()> {
        self.wait(&format!("the output of {id}"), || has(text(&self.check(id)?, "Output"), part))
    }

    /// Waits until the catalog has its service `service`, and returns that row.
    pub fn wait_for_service(&self, service: &str) -> Result<Value> {
        self.wait(service, || self.agent.shows_service(self.name, service))
    }

    /// Waits until its metadata has all these values.
    pub fn wait_for_meta(&self, meta: &[(&str, &str)]) -> Result<()> {
        self.wait(&format!("{meta:?}"), || self.has_meta(meta))
    }

    /// Waits until it has this metadata, while `serfHealth` and all `checks` pass.
    pub fn wait_until_healthy(&self, checks: &[&str], meta: &[(&str, &str)]) -> Result<()> {
        self.wait(&format!("healthy with {meta:?}"), || self.is_healthy(checks, meta))
    }

    /// Checks once what [`Node::wait_until_healthy`] waits for.
    pub fn is_healthy(&self, checks: &[&str], meta: &[(&str, &str)]) -> Result<()> {
        self.has_meta(meta)?;
        ["serfHealth"].iter().chain(checks).try_for_each(|id| self.agent.shows_check(self.name, id, "passing"))
    }

    fn has_meta(&self, meta: &[(&str, &str)]) -> Result<()> {
        let all = self.all_meta()?;
        wait::check(meta.iter().all(|(key, value)| text(&all, key) == *value), || all.to_string())
    }

    fn all_meta(&self) -> Result<Value> {
        let found = self.agent.api().get(&format!("/v1/catalog/node/{}", self.name))?;
        Ok(found["Node"]["Meta"].clone())
    }

    fn wait<T>(&self, what: &str, look: impl FnMut() -> Result<T>) -> Result<T> {
        wait::until(&format!("{} at {}: {what}", self.name, self.agent.name), self.timeout, look)
    }
}
