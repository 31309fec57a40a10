//! A registration that may concern a watched host. It runs the check once, and gives the service to the servers or to this agent.

use std::net::IpAddr;

use agent_base::{
    model::{Empty, HealthCheck, NodeService, SERVICE_MAINTENANCE, is_maintenance},
    name_case::same,
    site,
    watched::{CheckedBy, FollowerFailure, Host, Report, Trial, TrialReply, public_url},
};
use agent_config::definition::{Check, CheckKind, MAX_WATCH_TIMEOUT, Service};
use futures_util::future::join_all;

use super::{
    Api, ApiRequest, HttpError, also_watched, glance, is_own, place,
    placement::{Accepted, Stays},
    reach::Reach,
    read, remove, request,
};
use crate::http::v1::services::{begin_service_maintenance, register_here, replaces_checks};

/// The service metadata in which the web UI's form keeps the target of a check that an agent runs.
const FORM_TARGET: &str = "lictor-watch";
/// All service metadata of that form.
pub(super) const FORM_META: [&str; 4] =
    [FORM_TARGET, "lictor-watch-interval", "lictor-watch-timeout", "lictor-watch-skip-verify"];
/// How the ID of such a check begins.
pub(super) const FORM_CHECK: &str = "watch:";
/// Maximum number of checks of one service that are tried.
const MAX_TRIALS: usize = 16;

/// A service whose token has been accepted.
pub(super) struct Registration<'a> {
    pub api: &'a Api,
    pub ask: &'a ApiRequest,
    pub service: Service,
    pub wish: CheckedBy,
    /// The watched host with the same ID.
    pub former_host: Option<Host>,
    /// Whether the servers have said if there is such a host.
    has_answer: bool,
    /// Whether `services move` makes this registration.
    pub is_move: bool,
    /// This agent's result, if the placement has needed it.
    pub own_trial: Option<Trial>,
    /// This agent's service with the same ID.
    former_service: Option<NodeService>,
}

pub(in crate::http::v1) async fn register(
    api: &Api,
    ask: &ApiRequest,
    service: Service,
    wish: CheckedBy,
) -> Result<Report, HttpError> {
    let mut registration = Registration::new(api, ask, service, wish).await?;
    registration.keep_former_check().map_err(HttpError::bad)?;
    let placed = registration.place().await;
    if placed.is_err() && registration.finds_new_host().await {
        return registration.place().await;
    }
    placed
}

impl<'a> Registration<'a> {
    /// If the user asks for the servers, a service without an address gets that of its check.
    pub async fn new(
        api: &'a Api,
        ask: &'a ApiRequest,
        mut service: Service,
        wish: CheckedBy,
    ) -> Result<Self, HttpError> {
        if wish == CheckedBy::Servers
            && service.address.is_empty()
            && let Some((address, port)) = service.checks.first().and_then(Check::endpoint)
        {
            service.address = address;
            service.port = if service.port == 0 { port } else { service.port };
        }
        let former_service = api.local.service(service.id.clone()).await;
        let may_change_host =
            wish != CheckedBy::Agent && !service.address.is_empty() && api.local.may_be_watched(&service.id);
        let answer =
            if may_change_host { Ok(read(api, ask, &service.id).await?) } else { glance(api, ask, &service.id).await };
        Ok(Registration {
            api,
            ask,
            service,
            wish,
            has_answer: answer.is_ok(),
            former_host: answer.unwrap_or_default(),
            is_move: false,
            own_trial: None,
            former_service,
        })
    }

    /// Whether another agent has created a host with this ID since the last look. It becomes the former host.
    pub async fn finds_new_host(&mut self) -> bool {
        if self.former_host.is_some() {
            return false;
        }
        let found = glance(self.api, self.ask, &self.service.id).await.unwrap_or_default();
        self.former_host = found.filter(|host| !is_own(self.api, host));
        self.former_host.is_some()
    }

    /// Gives the service to the servers or to this agent.
    async fn place(&mut self) -> Result<Report, HttpError> {
        let wish = self.wish;
        let is_about_host = !self.service.address.is_empty() && !self.service.checks.is_empty();
        if wish == CheckedBy::Agent || wish == CheckedBy::Auto && !is_about_host {
            return self.give_to_agent().await;
        }
        match self.try_on_servers().await {
            Ok(accepted) => {
                let mut report = self.give_to_servers(accepted).await?;
                let hosts = self.former_host.iter().map(|host| &host.service);
                report.replaced.extend(hosts.chain(&self.former_service).map(|it| self.replacement(it)));
                report.replaced.dedup();
                Ok(report)
            }
            // A second instance on this agent would hide that the watched host is unchanged.
            Err(Stays::Call(error)) if wish == CheckedBy::Servers || self.former_host.is_some() => Err(error.into()),
            Err(why) if wish == CheckedBy::Servers => {
                Err(HttpError::bad(format!("The servers cannot check it: {why}")))
            }
            Err(why) => {
                let mut report = self.give_to_agent().await?;
                let agent = &self.api.settings.node_name;
                report
                    .notes
                    .push(format!("The service stays with the agent {agent}, and no snapshot restores it: {why}."));
                Ok(report)
            }
        }
    }

    /// As on an agent, a registration without a check leaves the former one in place.
    fn keep_former_check(&mut self) -> Result<(), String> {
        if !self.service.checks.is_empty() || replaces_checks(self.ask) {
            return Ok(());
        }
        let Some(host) = self.replaced_host() else { return Ok(()) };
        if self.wish == CheckedBy::Agent && self.ask.params.has(CheckedBy::NAME) {
            return Err(format!(
                "The servers check {}. Give the agent a check for it, or deregister it first",
                host.service.id
            ));
        }
        if host.service.address != self.service.address {
            let (id, place) = (&host.service.id, place(&host.service));
            return Err(format!(
                "The servers check {id} at {place}. Give its new address a check, or deregister it first"
            ));
        }
        let HealthCheck { name, notes, definition, .. } = host.check.clone();
        self.service.checks.push(Check { name, notes, ..Check::of_watched_host(&definition)? });
        self.wish = CheckedBy::Servers;
        Ok(())
    }

    /// Registers the watched host before this agent drops its own service, so that DNS has no gap.
    pub async fn give_to_servers(&self, Accepted { mut host, tried, reach }: Accepted) -> Result<Report, HttpError> {
        let TrialReply { trial, failing_follower } = tried;
        let (local, id) = (&self.api.local, &self.service.id);
        host.check = HealthCheck { status: trial.status.clone(), output: trial.output.clone(), ..host.check };
        host.check.modify_index = self.former_host.as_ref().map_or(0, |former| former.check.modify_index);
        host.maintenance = local.check(format!("{SERVICE_MAINTENANCE}{id}")).await.map(|check| check.notes);
        if is_own(self.api, &host) {
            local.note_watched(id).await?;
        }
        let _: Empty = self.api.rpc.call("Watch.Set", &request(self.ask, host)).await?;
        if self.former_service.is_some() {
            local.deregister_service(id.clone()).await?;
        }
        let mut notes = Vec::from_iter(self.note_on_address().await);
        notes.extend(self.note_on_port());
        notes.extend(self.note_on_name());
        if let Some(FollowerFailure { server, has_result, cause }) = failing_follower {
            let advice = "Let all servers reach it, or use -checked-by=agent";
            notes.push(if has_result {
                format!("The check fails on {server} ({cause}), so {id} may be critical while that leads. {advice}.")
            } else {
                format!("{server} has not tried the check ({cause}). It must reach {id} too.")
            });
        } else if reach == Reach::OtherNetwork {
            let advice = "If the cluster gets a server that does not reach it, use -checked-by=agent";
            notes.push(format!("{id} is behind a network interface that the cluster does not use. {advice}."));
        }
        Ok(Report { watched: true, trials: vec![trial], notes, ..Report::default() })
    }

    async fn give_to_agent(&self) -> Result<Report, HttpError> {
        let id = &self.service.id;
        let mut service = self.service.clone();
        let mut notes = Vec::from_iter(service.checks.iter().filter_map(|check| Some(check.obstacle()?.why)));
        notes.extend(self.hide_secrets(&mut service).await);
        register_here(self.api, self.ask, service).await?;
        let mut replaced = Vec::from_iter(self.former_service.iter().map(|former| self.replacement(former)));
        if let Some(host) = self.replaced_host() {
            if let Some(reason) = &host.maintenance {
                begin_service_maintenance(self.api, self.ask, id, reason).await?;
            }
            remove(self.api, self.ask, id).await?;
            replaced.push(format!("This replaces the watched host {id} at {}.", place(&host.service)));
        } else if self.has_answer || self.former_host.is_some() {
            self.api.local.forget_watched(id).await;
            notes.extend(self.former_host.iter().map(also_watched));
        } else if self.api.local.may_be_watched(id) {
            notes.push(format!("No leader answers, so a watched host {id} may remain. Repeat this later."));
        }
        if self.wish == CheckedBy::Auto {
            notes.extend(self.note_on_address().await);
        }
        if self.checks_here().await.is_empty() {
            notes.push(format!("{id} has no check, so it counts as healthy while this agent runs."));
        }
        Ok(Report { watched: false, trials: self.try_here().await, replaced, notes })
    }

    /// A URL that might have gone to the servers is hidden as it would be there. Returns a warning for others.
    async fn hide_secrets(&self, service: &mut Service) -> Option<String> {
        if let Some(url) = service.meta.get_mut(FORM_TARGET).filter(|target| target.contains("://")) {
            *url = public_url(url);
        }
        let hides =
            self.wish == CheckedBy::Auto && (!service.address.is_empty() || self.other_target().await.is_some());
        let mut warning = None;
        for check in &mut service.checks {
            let CheckKind::Http { url, headers, .. } = &check.kind else { continue };
            let has_hidden_parts = public_url(url) != *url;
            if hides {
                check.hides_url_and_page = has_hidden_parts || !headers.is_empty();
            } else if has_hidden_parts {
                warning =
                    Some("Readers of the catalog see the page and the whole URL, except for parameters such as token.");
            }
        }
        warning.map(str::to_owned)
    }

    async fn try_here(&self) -> Vec<Trial> {
        if let Some(trial) = &self.own_trial {
            return vec![trial.clone()];
        }
        let is_quick = |check: &&Check| check.kind.interval_and_timeout().is_some_and(|it| it.1 <= MAX_WATCH_TIMEOUT);
        let can_run = |check: &&Check| check.endpoint().is_some() && check.obstacle().is_none();
        let tried = self.service.checks.iter().filter(is_quick).filter(can_run).take(MAX_TRIALS);
        join_all(tried.map(|check| self.api.local.try_check(check))).await
    }

    /// The watched host whose place a service of this agent would take.
    fn replaced_host(&self) -> Option<&Host> {
        let is_of_servers = self.api.settings.server && self.is_watched_already();
        self.former_host.as_ref().filter(|host| is_of_servers || is_own(self.api, host))
    }

    /// Whether the servers already watch this address under this ID.
    pub fn is_watched_already(&self) -> bool {
        let address = &self.service.address;
        !address.is_empty() && self.former_host.as_ref().is_some_and(|host| host.service.address == *address)
    }

    /// Returns the host that the check calls, if that is neither this machine nor the address of the service.
    pub async fn other_target(&self) -> Option<String> {
        let (target, _) = self.service.checks.first()?.endpoint()?;
        let is_other = !is_same_host(&target, &self.service.address) && !self.is_this_machine(&target).await;
        is_other.then_some(target)
    }

    /// Returns a note if the check may call another machine than DNS returns.
    async fn note_on_address(&self) -> Option<String> {
        let address = &self.service.address;
        if address.is_empty() {
            let target = self.other_target().await?;
            return Some(format!(
                "DNS returns this node's address, and no snapshot restores the service. If it runs on {target}, add -address."
            ));
        }
        let (target, _) = self.service.checks.first()?.endpoint()?;
        if is_same_host(&target, address) || self.is_this_machine(&target).await && self.is_this_machine(address).await
        {
            return None;
        }
        Some(format!("The check calls {target}, but DNS returns {address}."))
    }

    /// Returns a note if the host gets a new port, but its check still calls the former one.
    fn note_on_port(&self) -> Option<String> {
        let (_, checked) = self.service.checks.first()?.endpoint()?;
        let port = self.service.port;
        let is_left_behind = checked != port && i64::from(checked) == self.former_host.as_ref()?.service.port;
        is_left_behind.then(|| format!("The check still calls port {checked}, but DNS now returns port {port}."))
    }

    /// Returns a note if the service's name is not a valid DNS label.
    fn note_on_name(&self) -> Option<String> {
        let name = &self.service.name;
        agent_config::undiscoverable(name)?;
        Some(format!("DNS may not find the service {name:?}. Use up to 63 letters, digits and dashes in its name."))
    }

    async fn is_this_machine(&self, host: &str) -> bool {
        host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
            || Reach::of(host, self.api.settings.advertise_addr).await <= Reach::OwnAddress
    }

    pub fn site(&self) -> String {
        site::of(Some(&self.api.options.current().node_meta)).to_owned()
    }

    /// The checks that this agent has for the service, without its maintenance.
    pub async fn checks_here(&self) -> Vec<HealthCheck> {
        let mut checks = self.api.local.checks_for(self.service.id.clone()).await;
        checks.retain(|check| !check.service_id.is_empty() && !is_maintenance(&check.check_id));
        checks
    }

    fn replacement(&self, former: &NodeService) -> String {
        let is_same_place = former.address == self.service.address && former.port == i64::from(self.service.port);
        let advice = if is_same_place { "" } else { " A second instance needs its own ID." };
        format!("This replaces {} at {}.{advice}", former.id, place(former))
    }
}

/// Compares two host names or IP addresses. An IPv6 address has several spellings.
fn is_same_host(one: &str, other: &str) -> bool {
    same(one, other) || one.parse().is_ok_and(|ip: IpAddr| other.parse() == Ok(ip))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_the_same_in_any_spelling() {
        assert!(is_same_host("NAS.lan", "nas.lan"));
        assert!(is_same_host("fd00::2", "FD00:0:0::0002"));
        assert!(!is_same_host("fd00::2", "fd00::20"));
        assert!(!is_same_host("nas", "printer"));
    }
}
