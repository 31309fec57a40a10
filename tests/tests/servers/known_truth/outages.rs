//! Fails and recovers checks, services and watched hosts. Each outage has a subject of its own, so no alert can stand for another.
//!
//! A new kind of subject is a [`Target`], with its arms in `Item::new`, `Item::register` and `Item::write`.

use std::time::Duration;

use agent_tests::{
    Result,
    cluster::{Cluster, SETTLE_TIMEOUT},
    http::Client,
    receiver::Receiver,
    wait,
};
use serde_json::json;

use super::{
    cluster::APP,
    inbox::Inbox,
    margins,
    schedule::Schedule,
    subject::{Source, Subject},
    truth::{NEVER, Time, Truth},
};

/// The node of the external checks, which has no agent.
const RACK: &str = "rack";
/// The service of the client's checks. A failing check of the node itself would take all its services down.
const JOBS: &str = "jobs";
/// The shortest `deregister_critical_service_after`. No setting lowers this limit.
const DEREGISTER_AFTER: &str = "1m";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    ExternalCheck,
    ClientCheck,
    Service,
    WatchedHost,
}

/// How an outage ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    After(Duration),
    /// The subject recovers as soon as the verdict demands an alert.
    OnceDue,
    Never,
    /// A user deregisters the failing service after this time.
    Retired(Duration),
    /// `deregister_critical_service_after` removes the service.
    Lost,
    /// The same, but the service is registered again once its loss was reported.
    LostAndBack,
}

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub target: Target,
    /// The time from the start of its step to the failure.
    pub delay: Duration,
    pub ending: Ending,
}

pub struct Outages {
    items: Vec<Item>,
}

struct Item {
    subject: Subject,
    step: usize,
    plan: Plan,
    phase: Phase,
    /// What the servers request of a watched host.
    page: Option<Receiver>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    FailsAt(Time),
    DownSince(Time),
    Lost,
    Done,
}

impl Outages {
    /// Registers all subjects as passing, so that every snapshot has them.
    pub fn register(schedule: &Schedule, cluster: &Cluster) -> Result<Self> {
        let mut items = Vec::new();
        for (number, work) in schedule.work.iter().enumerate() {
            for plan in &work.outages {
                items.push(Item::new(items.len(), number, *plan)?);
            }
        }
        let (server, app) = (cluster.server(), &cluster.clients[0]);
        app.http.put("/v1/agent/service/register", &json!({"Name": JOBS}).to_string())?;
        for item in &items {
            let api = if item.subject.source == Source::CatalogApi { &server.http } else { &app.http };
            wait::until("a registration", SETTLE_TIMEOUT, || item.register(api))?;
        }
        for Item { subject, .. } in &items {
            cluster.node(&subject.node).wait_for_check(&subject.check, "passing")?;
        }
        Ok(Outages { items })
    }

    pub fn begin_step(&mut self, now: Time, step: usize) {
        for item in self.items.iter_mut().filter(|item| item.step == step) {
            item.phase = Phase::FailsAt(now + item.plan.delay);
        }
    }

    /// Makes the changes that are due for the subjects of one source. The next call repeats a request that has failed.
    pub fn advance(&mut self, source: Source, api: &Client, inbox: &Inbox, truth: &mut Truth) -> Result<()> {
        for item in self.items.iter_mut().filter(|item| item.subject.source == source) {
            item.advance(api, inbox, truth)?;
        }
        Ok(())
    }

    /// Gives the external checks their state at the time of a restored snapshot, because the restore is their last write.
    pub fn roll_back(&mut self, saved: Time, truth: &mut Truth) {
        let now = truth.now();
        for item in self.items.iter_mut().filter(|item| item.subject.source == Source::CatalogApi) {
            let was_down = truth.is_down(&item.subject, saved);
            let is_down = truth.is_down(&item.subject, now);
            if was_down && !is_down {
                truth.fail(&item.subject);
                item.phase = Phase::DownSince(now);
            } else if is_down && !was_down {
                truth.recover(&item.subject);
                item.phase = Phase::Done;
            }
        }
    }

    /// Whether all subjects have reached their last state.
    pub fn is_done(&self) -> bool {
        self.items.iter().all(|item| item.phase == Phase::Done)
    }
}

impl Item {
    fn new(number: usize, step: usize, plan: Plan) -> Result<Self> {
        let subject = match plan.target {
            Target::ExternalCheck => Subject::new(Source::CatalogApi, RACK, &format!("outlet-{number:02}")),
            Target::ClientCheck => Subject::new(Source::Agent, APP, &format!("job-{number:02}")),
            Target::Service => Subject::new(Source::Agent, APP, &format!("shop-{number:02}")),
            Target::WatchedHost => Subject::new(Source::Servers, &format!("host-{number:02}"), "lictor-watch"),
        };
        let page = (plan.target == Target::WatchedHost).then(Receiver::start).transpose()?;
        Ok(Item { subject, step, plan, phase: Phase::FailsAt(NEVER), page })
    }

    fn advance(&mut self, api: &Client, inbox: &Inbox, truth: &mut Truth) -> Result<()> {
        match self.phase {
            Phase::FailsAt(time) if time <= truth.now() => {
                self.set_status("critical", api, truth)?;
                truth.fail(&self.subject);
                self.phase = Phase::DownSince(truth.now());
            }
            Phase::DownSince(start) => self.end_if_due(start, api, truth)?,
            Phase::Lost if inbox.about(&self.subject).any(|alert| alert.lost.is_some()) => {
                truth.recover(&self.subject);
                self.register(api)?;
                self.phase = Phase::Done;
            }
            Phase::FailsAt(_) | Phase::Lost | Phase::Done => {}
        }
        Ok(())
    }

    fn end_if_due(&mut self, start: Time, api: &Client, truth: &mut Truth) -> Result<()> {
        let name = &self.subject.check;
        let is_due = match self.plan.ending {
            Ending::After(length) | Ending::Retired(length) => start + length <= truth.now(),
            Ending::OnceDue => margins::due(truth, &self.subject, start) <= truth.now(),
            Ending::Lost | Ending::LostAndBack => api.ask(&format!("/v1/agent/service/{name}"))?.status == 404,
            Ending::Never => true,
        };
        if !is_due {
            return Ok(());
        }
        match self.plan.ending {
            Ending::After(_) | Ending::OnceDue => self.set_status("passing", api, truth)?,
            Ending::Retired(_) => {
                truth.note(format!("a user deregisters {}", self.subject));
                truth.recover(&self.subject);
                api.put(&format!("/v1/agent/service/deregister/{name}"), "")?;
            }
            Ending::Lost | Ending::LostAndBack => truth.lose(&self.subject),
            Ending::Never => {}
        }
        self.phase = if self.plan.ending == Ending::LostAndBack { Phase::Lost } else { Phase::Done };
        Ok(())
    }

    /// Writes a status. The subject is in doubt until such a write is acknowledged.
    fn set_status(&self, status: &str, api: &Client, truth: &mut Truth) -> Result<()> {
        truth.recover(&self.subject);
        truth.doubt(&self.subject, truth.now()..NEVER);
        self.write(status, api)?;
        truth.recover(&self.subject);
        Ok(())
    }

    fn register(&self, api: &Client) -> Result<()> {
        let name = &self.subject.check;
        let mut check = json!({"Name": name, "TTL": "1h", "Status": "passing"});
        match self.plan.target {
            Target::ExternalCheck => self.write("passing", api),
            Target::WatchedHost => {
                let check = json!({"HTTP": self.page()?.url("/"), "Interval": format!("{:?}", margins::INTERVAL)});
                let service = json!({"Name": self.subject.node, "Address": "127.0.0.1", "Check": check});
                api.put("/v1/agent/service/register?checked-by=servers", &service.to_string()).map(drop)
            }
            Target::ClientCheck => {
                check["ServiceID"] = json!(JOBS);
                api.put("/v1/agent/check/register", &check.to_string()).map(drop)
            }
            Target::Service => {
                check["CheckID"] = json!(name);
                if matches!(self.plan.ending, Ending::Lost | Ending::LostAndBack) {
                    check["DeregisterCriticalServiceAfter"] = json!(DEREGISTER_AFTER);
                }
                api.put("/v1/agent/service/register", &json!({"Name": name, "Check": check}).to_string()).map(drop)
            }
        }
    }

    fn page(&self) -> Result<&Receiver> {
        Ok(self.page.as_ref().ok_or("only watched hosts have a page")?)
    }

    fn write(&self, status: &str, api: &Client) -> Result<()> {
        let name = &self.subject.check;
        // `lictor status` would group checks with the same output.
        let output = format!("{name} is {status}");
        let (path, body) = match self.plan.target {
            Target::ExternalCheck => {
                let check = json!({"Name": name, "Status": status, "Output": output});
                ("/v1/catalog/register".to_owned(), json!({"Node": RACK, "Address": "127.0.0.1", "Check": check}))
            }
            Target::WatchedHost => {
                self.page()?.set_down(status == "critical");
                return Ok(());
            }
            Target::ClientCheck | Target::Service => {
                (format!("/v1/agent/check/update/{name}"), json!({"Status": status, "Output": output}))
            }
        };
        api.put(&path, &body.to_string()).map(drop)
    }
}
