//! A registered check: its slot, its record and the read-only view of it.
//!
//! The block of a check holds, in this order: its token, what to run, its record (the map that Catalog.Register carries
//! under `Check`) and room for the output to grow. The block of an HTTP check ends with a scratch area, in which the
//! output of the current run is collected. The output and the state are the last two entries of the record, so that
//! both can change in place.

use super::{
    CheckDef, CheckKind, HTTP, Slot,
    register::Names,
    slot::{flag, text, token},
};
use crate::{
    health::Health,
    time::{Duration, Instant},
    wire::{
        self,
        entries::{Entries, keys},
        msgpack::{Reader, Writer},
        rpc::request::pairs,
    },
};

/// Room for the state and its key, which follow the output, in bytes.
pub(super) const STATE: usize = 16;

/// How the state of a check is determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "zeroed", derive(zerocopy::FromZeros))]
#[repr(u8)]
pub enum CheckType {
    /// Never runs.
    Static = 0,
    /// Critical unless reported in time.
    Ttl = 1,
    /// Passing when a TCP connection opens.
    Tcp = 2,
    /// Depends on the status of an HTTP response.
    Http = 3,
    /// The host runs it.
    Host = 4,
}

/// The slot of a check: a [`Slot`], the schedule and the results that have been counted. When all slots are taken,
/// registering is refused.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "zeroed", derive(zerocopy::FromZeros))]
pub struct CheckSlot {
    pub(super) slot: Slot,
    /// Offset of the output inside the block.
    pub(super) output: u32,
    /// Bytes of the output.
    pub(super) output_len: u16,
    /// Bytes in the scratch area.
    pub(crate) scratch_len: u16,
    /// Capacity of the output, and of the scratch area, in bytes.
    pub(super) limit: u16,
    /// Seconds after which a critical check deregisters its service; 0: never.
    pub(crate) deregister_s: u32,
    /// Time between runs, or the TTL.
    pub(crate) interval: Duration,
    /// Longest time that a run may take.
    pub(crate) timeout: Duration,
    /// Valid with the flag `TIMED`: when the check runs or its TTL expires; during a run, when the run times out.
    pub(crate) due: Instant,
    /// Valid with the flag `DEFERRED`: when a change of the output alone must reach the catalog.
    pub(super) defer: Instant,
    /// When the check became critical. Valid only while it is critical.
    pub(crate) critical_since: Instant,
    pub(super) health: Health,
    pub(crate) check_type: CheckType,
    /// Consecutive good and bad runs, and how many of each change the state.
    pub(crate) good: u8,
    pub(crate) bad: u8,
    pub(crate) success_before_passing: u8,
    pub(crate) failures_before_critical: u8,
    /// How many bad runs make the state a warning, while they are too few for more. 0: they never do.
    pub(crate) failures_before_warning: u8,
    /// Changes with every registration in this slot: a late result of an older one is dropped.
    pub(crate) generation: u8,
    /// Number of redirects that this run has followed (HTTP only), plus the flag [`AS_GET`]. If it is not 0, the
    /// scratch area begins with the URL to request. A host's check only has the flag `PRESUMES` here.
    pub(crate) hops: u8,
    /// The owner has chosen the time of this run, perhaps the same for many checks.
    pub(crate) is_hastened: bool,
}

#[cfg(feature = "ordering")]
impl CheckSlot {
    /// Flag in `hops`: the host only presumes the result of this run.
    pub(crate) const PRESUMES: u8 = 0x40;

    /// Whether it only counts as healthy because of its initial status or a presumed result, until a run decides.
    pub(crate) fn is_presumed_healthy(&self) -> bool {
        let runs = !matches!(self.check_type, CheckType::Static | CheckType::Ttl);
        runs && self.health != Health::Critical && self.good == 0 && self.output_len == 0
    }
}

/// Flag in `hops`: a redirect has changed the request to GET.
pub(crate) const AS_GET: u8 = 0x80;

const _: () = assert!(size_of::<CheckSlot>() <= 80);

impl CheckSlot {
    /// A free slot; all zero bits.
    pub const EMPTY: Self = CheckSlot {
        slot: Slot::EMPTY,
        output: 0,
        output_len: 0,
        scratch_len: 0,
        limit: 0,
        deregister_s: 0,
        interval: Duration::ZERO,
        timeout: Duration::ZERO,
        due: Instant::ZERO,
        defer: Instant::ZERO,
        critical_since: Instant::ZERO,
        health: Health::Passing,
        check_type: CheckType::Static,
        good: 0,
        bad: 0,
        success_before_passing: 0,
        failures_before_critical: 0,
        failures_before_warning: 0,
        generation: 0,
        hops: 0,
        is_hastened: false,
    };

    /// Offset of the scratch area in the block.
    pub(super) fn scratch_at(&self) -> usize {
        self.output as usize + usize::from(self.limit) + STATE
    }

    /// The current output in this slot's block.
    pub(super) fn output_in<'a>(&self, block: &'a [u8]) -> &'a str {
        let start = self.output as usize;
        let bytes = block.get(start..start + usize::from(self.output_len)).unwrap_or_default();
        core::str::from_utf8(bytes).unwrap_or("")
    }
}

/// A read-only view of a registered check.
#[derive(Clone, Copy, Debug)]
pub struct Check<'a> {
    pub(super) slot: &'a CheckSlot,
    pub(super) block: &'a [u8],
    /// The record of its service.
    pub(super) service: &'a [u8],
}

impl<'a> Check<'a> {
    fn text(&self, key: &str) -> &'a str {
        text(self.slot.slot.record_in(self.block), key)
    }

    /// Id, unique on this agent.
    pub fn id(&self) -> &'a str {
        self.text("CheckID")
    }

    /// Name.
    pub fn name(&self) -> &'a str {
        self.text("Name")
    }

    /// Free text.
    pub fn notes(&self) -> &'a str {
        self.text("Notes")
    }

    /// Id of its service; empty: a check of the node.
    pub fn service_id(&self) -> &'a str {
        self.text("ServiceID")
    }

    /// Name of its service.
    pub fn service_name(&self) -> &'a str {
        text(self.service, "Service")
    }

    /// The catalog's check type: `ttl`, `tcp`, `http`, `script`, …
    pub fn kind(&self) -> &'a str {
        self.text("Type")
    }

    /// How its state is determined.
    pub fn check_type(&self) -> CheckType {
        self.slot.check_type
    }

    /// The old name of [`Check::check_type`].
    #[doc(hidden)]
    pub fn judge(&self) -> CheckType {
        self.check_type()
    }

    /// State.
    pub fn health(&self) -> Health {
        self.slot.health
    }

    /// Output of the last run.
    pub fn output(&self) -> &'a str {
        self.slot.output_in(self.block)
    }

    /// Whether a run has ended since it was registered. Until then, its state is only the initial one.
    pub fn has_run(&self) -> bool {
        (self.slot.good, self.slot.bad) != (0, 0)
    }

    /// Whether it only counts as healthy because of its initial status. The catalog may have a failure from before the start.
    #[cfg(feature = "ordering")]
    pub fn is_presumed_healthy(&self) -> bool {
        self.slot.is_presumed_healthy()
    }

    /// When a TTL check expires, or any time in the past once it has. `None`: it is of another type.
    pub fn expires_at(&self) -> Option<Instant> {
        (self.slot.check_type == CheckType::Ttl).then_some(self.slot.due)
    }

    /// Time between runs, or the TTL.
    pub fn interval(&self) -> Duration {
        self.slot.interval
    }

    /// Its own token; empty: the agent's. It must never be shown.
    pub fn token(&self) -> &'a str {
        token(self.block)
    }

    /// Whether the catalog has the current version, as far as we know.
    pub fn in_sync(&self) -> bool {
        self.slot.slot.flags & flag::IN_SYNC != 0
    }

    /// Whether the servers refused its current version, because its token lacks the right to write it. The catalog then
    /// has an old version or none.
    pub fn is_denied(&self) -> bool {
        self.slot.slot.flags & flag::DENIED != 0
    }

    /// What to run.
    pub(crate) fn job(&self) -> CheckJob<'a> {
        let mut job = CheckJob::parse(self.slot.check_type, self.block);
        if let CheckJob::Http(http) = &mut job
            && HTTP
            && self.slot.hops > 0
        {
            let scratch = self.block.get(self.slot.scratch_at()..).unwrap_or_default();
            let target = scratch.get(..self.slot.scratch_len.into()).and_then(|bytes| core::str::from_utf8(bytes).ok());
            http.target = target.unwrap_or_default();
            http.as_get = self.slot.hops & AS_GET != 0;
        }
        job
    }
}

/// What a check runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckJob<'a> {
    /// Nothing.
    None,
    /// Connect to `host:port`.
    Tcp(&'a str),
    /// Send a request.
    Http(HttpJob<'a>),
    /// Ask the host.
    Host(u32),
}

/// The request of an HTTP check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HttpJob<'a> {
    pub(crate) method: &'a str,
    pub(crate) url: &'a str,
    /// Where the request goes: the URL, or the target of its redirect.
    pub(crate) target: &'a str,
    /// Whether a redirect has changed the request to GET without a body.
    pub(crate) as_get: bool,
    pub(crate) body: &'a str,
    pub(crate) verify: bool,
    headers: &'a [u8],
}

impl<'a> HttpJob<'a> {
    pub(crate) fn headers(&self) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        let mut reader = Reader::new(self.headers);
        let count = reader.map().unwrap_or(0);
        (0..count).map_while(move |_| Some((reader.text().ok()?, reader.text().ok()?)))
    }
}

impl<'a> CheckJob<'a> {
    fn parse(check_type: CheckType, block: &'a [u8]) -> Self {
        let mut reader = Reader::new(block);
        let mut parse = || {
            reader.raw()?; // the token
            let (target, key) = (reader.text()?, reader.u32()?);
            Ok::<_, wire::Error>(match check_type {
                CheckType::Tcp => CheckJob::Tcp(target),
                CheckType::Host => CheckJob::Host(key),
                CheckType::Http if HTTP => CheckJob::Http(HttpJob {
                    url: target,
                    target,
                    as_get: false,
                    method: reader.text()?,
                    body: reader.text()?,
                    verify: reader.bool()?,
                    headers: reader.rest(),
                }),
                CheckType::Static | CheckType::Ttl | CheckType::Http => CheckJob::None,
            })
        };
        parse().unwrap_or(CheckJob::None)
    }
}

/// The settings that all kinds of checks have in common.
pub(super) struct Plan<'a> {
    pub check_type: CheckType,
    /// The catalog's check type.
    pub label: &'a str,
    /// Address or URL.
    pub target: &'a str,
    pub key: u32,
    pub interval: Duration,
    pub timeout: Duration,
}

impl<'a> Plan<'a> {
    pub fn new(kind: &CheckKind<'a>) -> Self {
        /// 10 s for connections, 30 s for scripts: Consul's defaults (http.md §5).
        const CONNECTION: Duration = Duration::from_secs(10);
        const SCRIPT: Duration = Duration::from_secs(30);
        let none = Duration::ZERO;
        let (check_type, label, target, key, interval, timeout, usual) = match *kind {
            CheckKind::Static { label } => (CheckType::Static, label, "", 0, none, none, none),
            CheckKind::Ttl { ttl } => (CheckType::Ttl, "ttl", "", 0, ttl, none, none),
            CheckKind::Tcp { target, interval, timeout } => {
                (CheckType::Tcp, "tcp", target, 0, interval, timeout, CONNECTION)
            }
            CheckKind::Http { url, interval, timeout, .. } => {
                (CheckType::Http, "http", url, 0, interval, timeout, CONNECTION)
            }
            CheckKind::Host { key, label, interval, timeout } => {
                let label = if label.is_empty() { "script" } else { label };
                (CheckType::Host, label, "", key, interval, timeout, SCRIPT)
            }
        };
        let timeout = if timeout == none { usual } else { timeout };
        Plan { check_type, label, target, key, interval, timeout }
    }
}

/// Writes the block of a check up to its output; returns where its record begins.
pub(super) fn emit(w: &mut Writer<'_>, def: &CheckDef<'_>, plan: &Plan<'_>, names: &Names<'_>) -> usize {
    w.text(def.token);
    w.text(plan.target);
    w.uint(plan.key.into());
    if let CheckKind::Http { method, headers, body, tls_skip_verify, .. } = def.kind
        && HTTP
    {
        w.text(if method.is_empty() { "GET" } else { method });
        w.text(body);
        w.bool(!tls_skip_verify);
        pairs(w, headers);
    }
    let record = w.len();
    let mut entries = Entries::and(w, keys!("CheckID", "Name", "Notes", "ServiceID", "Type", "Output"), 1);
    let name = entries.text(names.id).value();
    name.raw_head(names.name.iter().map(|part| part.len()).sum());
    names.name.iter().for_each(|part| name.bytes(part.as_bytes()));
    // The output's length always takes two bytes, so that it can change in place.
    entries.text(def.notes).text(names.service).text(plan.label).value().bytes(&[0xda, 0, 0]);
    record
}
