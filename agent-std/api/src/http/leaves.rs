//! The certificates of services ("leaves"). The agent creates each key, has the servers sign it, and keeps both in
//! memory, for each token by itself.
//!
//! A certificate is renewed when a request finds it due: after 60 to 90 % of its life, or soon after another root has
//! begun to sign. Blocking requests look every second, so nothing runs for certificates that nobody waits for. All
//! times are those of the wall clock, because timers stand still while a machine sleeps. While the servers are away, a
//! certificate is handed out to its end.
//!
//! A certificate that begins in the future shows that a clock is wrong, but not which one. It does not replace a valid
//! one before its time, and the servers are asked for another until then.

use std::{
    collections::HashMap,
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use agent_base::{
    error_kind::ErrorKind,
    log_seldom,
    model::{CaRootsReply, CertificateRequest, DcRequest, GoTime, IssuedCertificate, QueryOptions},
    spiffe::SpiffeId,
    sync::lock,
};
use agent_rpc::RpcError;
use agent_store::authority::service_request;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};

use super::{Api, cache};

/// Maximum number of certificates. Beyond it, the one that has not been asked for the longest time is forgotten.
const MAX_LEAVES: usize = 4096;
/// The part of its life after which a certificate is renewed. The values are Consul's.
const RENEWAL: Range<f64> = 0.6..0.9;
/// No certificate is due before it is this old, even if its root ends soon.
const LEAST_AGE: Duration = Duration::from_secs(30);
/// Interval between looks at the wall clock.
const CLOCK_INTERVAL: Duration = Duration::from_secs(1);
/// After a renewal has failed, the next one waits this long.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Time between two requests for a certificate while the last one begins in the future.
const EARLY_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// For so long, the servers are asked again if they sign too many certificates at the moment.
const RATE_PATIENCE: Duration = Duration::from_secs(30);

/// Which certificate is wanted, and by whom.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Wanted {
    pub datacenter: String,
    pub service: String,
    pub token: String,
}

/// A certificate and its key.
pub(super) struct Leaf {
    pub issued: IssuedCertificate,
    /// The key in PEM.
    pub private_key: String,
    /// The ID of the root that signed when the certificate was asked for.
    root: String,
    received: GoTime,
    due: GoTime,
}

impl Leaf {
    /// How long this agent has had it.
    pub fn age(&self) -> Duration {
        GoTime::now().since(self.received).duration()
    }

    /// Whether it begins in the future.
    fn is_early(&self, now: GoTime) -> bool {
        now < self.issued.valid_after
    }

    /// Whether others accept it. If the servers' clock is ahead, it counts as valid from its arrival.
    fn is_valid(&self, roots: &CaRootsReply, now: GoTime) -> bool {
        let is_trusted = roots.roots.iter().flatten().any(|root| root.id == self.root);
        let has_domain =
            SpiffeId::parse(&self.issued.service_uri).is_ok_and(|id| id.trust_domain == roots.trust_domain);
        is_trusted
            && has_domain
            && (self.issued.valid_after.min(self.received)..self.issued.valid_before).contains(&now)
    }
}

/// What is known about one certificate.
#[derive(Default)]
struct Slot {
    leaf: Option<Arc<Leaf>>,
    /// A newer certificate that has not begun yet.
    next: Option<Arc<Leaf>>,
    /// When the last certificate was signed.
    signed: Option<Instant>,
    /// When the certificate is renewed because another root signs.
    due_for_root: Option<Instant>,
    is_signing: bool,
    /// When and why the last attempt has failed.
    failure: Option<(Instant, RpcError)>,
}

impl Slot {
    /// Takes a certificate that has just been signed. [`Slot::advance`] decides when it is handed out.
    fn take(&mut self, mut leaf: Leaf, now: GoTime) {
        (self.is_signing, self.failure, self.signed) = (false, None, Some(Instant::now()));
        let last = self.next.as_ref().or(self.leaf.as_ref());
        // If this agent's clock is behind, each new one begins later than the one that it already waits for.
        let is_better = |last: &Arc<Leaf>| {
            last.root == leaf.root && last.is_early(now) && last.issued.valid_after <= leaf.issued.valid_after
        };
        if last.is_some_and(|last| is_better(last) && last.received <= now) {
            return;
        }
        // Blocking requests need a greater index, also after the clock of the servers has gone back.
        leaf.issued.modify_index = leaf.issued.modify_index.max(last.map_or(0, |last| last.issued.modify_index) + 1);
        self.next = Some(Arc::new(leaf));
    }

    /// Replaces the certificate by the next one if that has begun, or is no worse.
    fn advance(&mut self, roots: &CaRootsReply, now: GoTime) {
        let works = self.leaf.as_ref().is_some_and(|leaf| leaf.is_valid(roots, now) && !leaf.is_early(now));
        if let Some(next) = self.next.take_if(|next| !works || !next.is_early(now)) {
            (self.leaf, self.due_for_root) = (Some(next), None);
        }
    }
}

/// A slot, and the time of its last use.
type Entry = (watch::Sender<Slot>, Instant);

/// All certificates. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Leaves(Arc<Mutex<HashMap<Wanted, Entry>>>);

impl Leaves {
    fn slot(&self, wanted: &Wanted) -> watch::Sender<Slot> {
        let mut all = lock(&self.0);
        if all.len() >= MAX_LEAVES && !all.contains_key(wanted) {
            let rank = |(slot, used): &Entry| (slot.borrow().leaf.is_some(), *used);
            // Requests that are refused leave no certificate, so they cannot push others out.
            let oldest = all.iter().min_by_key(|(_, entry)| rank(entry)).map(|(wanted, _)| wanted.clone());
            all.retain(|wanted, _| Some(wanted) != oldest.as_ref());
        }
        let (slot, used) = all.entry(wanted.clone()).or_insert_with(|| (watch::Sender::default(), Instant::now()));
        *used = Instant::now();
        slot.clone()
    }
}

/// Returns the roots of a datacenter from the agent's cache. They are public, so all tokens share one entry.
pub(super) async fn roots(
    api: &Api,
    datacenter: String,
    wish: &cache::Accepts,
) -> Result<(CaRootsReply, cache::From), RpcError> {
    let args = move |options| DcRequest { datacenter: datacenter.clone(), options, ..DcRequest::default() };
    api.cached("ConnectCA.Roots", cache::Refresh::Trusted, QueryOptions::default(), wish, args).await
}

/// Returns a valid certificate as soon as its index is greater than `min_index`, or after `wait`. Also returns whether
/// it was there before the request.
///
/// # Errors
/// There is no valid certificate, and the servers sign none.
pub(super) async fn get(
    api: &Api,
    wanted: Wanted,
    min_index: u64,
    wait: Duration,
) -> Result<(Arc<Leaf>, bool), RpcError> {
    let (began, mut hit) = (Instant::now(), true);
    let (mut known, _) = roots(api, wanted.datacenter.clone(), &cache::Accepts::default()).await?;
    let slot = api.cache.leaves.slot(&wanted);
    let mut news = slot.subscribe();
    loop {
        let wish = cache::Accepts { min_index: known.meta.index, wait: Duration::from_secs(600), ..<_>::default() };
        let mut new_roots = Box::pin(roots(api, wanted.datacenter.clone(), &wish));
        known = loop {
            news.mark_unchanged();
            let (valid, starts) = look(&slot, &known, began, api.settings.mesh.renewal_spread)?;
            if starts {
                // This goes on if the request is cancelled, because others may wait for the same certificate.
                tokio::spawn(renew(api.clone(), wanted.clone(), known.clone(), slot.clone()));
            }
            let is_over = began.elapsed() >= wait;
            if let Some(leaf) = valid.as_ref().filter(|leaf| is_over || leaf.issued.modify_index > min_index) {
                return Ok((Arc::clone(leaf), hit));
            }
            hit = false;
            tokio::select! {
                _ = news.changed() => {}
                read = &mut new_roots => break read?.0,
                () = sleep(CLOCK_INTERVAL) => {}
                () = sleep_until(began + wait), if !is_over => {}
            }
        };
    }
}

/// Returns the certificate if it is valid, and whether the caller must start its renewal.
///
/// # Errors
/// There is no valid one, and an attempt to get one has failed since the request `began`.
fn look(
    slot: &watch::Sender<Slot>,
    roots: &CaRootsReply,
    began: Instant,
    spread: Duration,
) -> Result<(Option<Arc<Leaf>>, bool), RpcError> {
    let (now, mut result) = (GoTime::now(), Ok((None, false)));
    slot.send_if_modified(|slot| {
        slot.advance(roots, now);
        let valid = slot.leaf.clone().filter(|leaf| leaf.is_valid(roots, now));
        let is_due = match (&valid, &slot.failure) {
            (None, Some((time, error))) if *time >= began => {
                result = Err(error.clone());
                return false;
            }
            (None, _) => true,
            (Some(_), Some((time, _))) if time.elapsed() < RETRY_PAUSE => false,
            (Some(leaf), _) if leaf.is_early(now) || slot.next.is_some() => {
                slot.signed.is_none_or(|signed| signed.elapsed() >= EARLY_RETRY_PAUSE)
            }
            (Some(leaf), _) => {
                if leaf.root != roots.active_root_id {
                    // Not all agents may ask at the same moment.
                    slot.due_for_root.get_or_insert_with(|| Instant::now() + spread.mul_f64(rand::random()));
                }
                // If the clock has gone back since its arrival, the time of its renewal may be wrong.
                !(leaf.received..leaf.due).contains(&now) || slot.due_for_root.is_some_and(|due| Instant::now() >= due)
            }
        };
        result = Ok((valid, is_due && !std::mem::replace(&mut slot.is_signing, true)));
        false
    });
    result
}

async fn renew(api: Api, wanted: Wanted, roots: CaRootsReply, slot: watch::Sender<Slot>) {
    let signed = Box::pin(sign(&api, &wanted, roots)).await;
    slot.send_modify(|slot| match signed {
        Ok(leaf) => slot.take(leaf, GoTime::now()),
        Err(error) => {
            if slot.leaf.is_some() {
                log_seldom!(warn, "the certificate of the service {:?} cannot be renewed: {error}", wanted.service);
            }
            if error.is_denied() {
                (slot.leaf, slot.next) = (None, None);
            }
            (slot.is_signing, slot.failure) = (false, Some((Instant::now(), error)));
        }
    });
}

async fn sign(api: &Api, wanted: &Wanted, roots: CaRootsReply) -> Result<Leaf, RpcError> {
    let id = SpiffeId::of_service(&roots.trust_domain, &wanted.datacenter, &wanted.service);
    let (private_key, csr) = service_request(&id).map_err(RpcError::Endpoint)?;
    let request = CertificateRequest { datacenter: wanted.datacenter.clone(), csr, token: wanted.token.clone() };
    let began = Instant::now();
    let issued: IssuedCertificate = loop {
        match api.rpc.call("ConnectCA.Sign", &request).await {
            Err(error) if error.kind() == ErrorKind::SigningLimited && began.elapsed() < RATE_PATIENCE => {
                sleep(CLOCK_INTERVAL.mul_f64(rand::random_range(0.1..1.0))).await;
            }
            answer => break answer?,
        }
    };
    let (received, IssuedCertificate { valid_after, valid_before, .. }) = (GoTime::now(), &issued);
    if !(*valid_after..*valid_before).contains(&received) {
        let why = format!(
            "the clocks of this machine and of the servers differ: it is {received} here, and a new certificate is \
             valid from {valid_after} to {valid_before}"
        );
        if received >= *valid_before {
            return Err(RpcError::Endpoint(why));
        }
        log_seldom!(warn, "{why}");
    }
    let due = valid_after.plus(valid_before.since(*valid_after).duration().mul_f64(rand::random_range(RENEWAL)).into());
    let due = due.max(received.plus(LEAST_AGE.into()));
    Ok(Leaf { issued, private_key, root: roots.active_root_id, received, due })
}

#[cfg(test)]
mod tests {
    use agent_base::model::{CaRoot, Nanos};

    use super::*;

    const HOUR: i64 = 3_600_000_000_000;

    fn roots(ids: &[&str]) -> CaRootsReply {
        let roots = ids.iter().map(|&id| CaRoot { id: id.into(), ..CaRoot::default() }).collect();
        CaRootsReply { active_root_id: ids[0].into(), trust_domain: "c".into(), roots: Some(roots), ..<_>::default() }
    }

    /// A certificate of the root `a` that has arrived so many hours ago, is due after 50 and ends after 72.
    fn leaf(age: i64) -> Leaf {
        let after = |hours: i64| GoTime::now().plus(Nanos((hours - age) * HOUR));
        let service_uri = SpiffeId::of_service("c", "dc1", "web").to_string();
        let issued =
            IssuedCertificate { service_uri, valid_after: after(0), valid_before: after(72), ..<_>::default() };
        Leaf { issued, private_key: String::new(), root: "a".into(), received: after(0), due: after(50) }
    }

    fn slot(age: i64) -> watch::Sender<Slot> {
        watch::Sender::new(Slot { leaf: Some(Arc::new(leaf(age))), ..Slot::default() })
    }

    /// Returns whether the certificate is handed out, and whether its renewal starts.
    fn seen(slot: &watch::Sender<Slot>, roots: &CaRootsReply, spread: Duration) -> (bool, bool) {
        let (valid, starts) = look(slot, roots, Instant::now(), spread).unwrap();
        (valid.is_some(), starts)
    }

    #[test]
    fn the_wall_clock_decides() {
        for (age, wanted) in [(1, (true, false)), (51, (true, true)), (96, (false, true)), (-96, (false, true))] {
            let slot = slot(age);
            assert_eq!(seen(&slot, &roots(&["a"]), Duration::ZERO), wanted, "after {age} hours");
            assert!(!seen(&slot, &roots(&["a"]), Duration::ZERO).1, "only one request starts the renewal");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_certificate_from_the_future_replaces_no_valid_one_and_is_renewed() {
        for (slot, has_valid) in [(slot(51), true), (watch::Sender::default(), false)] {
            let handed_out = || {
                let (leaf, starts) = look(&slot, &roots(&["a"]), Instant::now(), Duration::ZERO).unwrap();
                (!leaf.unwrap().is_early(GoTime::now()), starts)
            };
            slot.send_modify(|slot| slot.take(Leaf { received: GoTime::now(), ..leaf(-2) }, GoTime::now()));
            assert_eq!(handed_out(), (has_valid, false));
            sleep(EARLY_RETRY_PAUSE).await;
            assert_eq!(handed_out(), (has_valid, true));
            slot.send_modify(|slot| slot.take(leaf(1), GoTime::now()));
            assert_eq!(handed_out(), (true, false));
        }
    }

    #[test]
    fn only_a_root_that_signs_causes_a_renewal() {
        assert_eq!(seen(&slot(1), &roots(&["a", "b"]), Duration::ZERO), (true, false));
        assert_eq!(seen(&slot(1), &roots(&["b", "a"]), Duration::ZERO), (true, true));
        assert_eq!(seen(&slot(1), &roots(&["b", "a"]), Duration::from_secs(1 << 30)), (true, false));
        assert_eq!(seen(&slot(1), &roots(&["b"]), Duration::from_secs(1 << 30)), (false, true));
        let moved = CaRootsReply { trust_domain: "other".into(), ..roots(&["b", "a"]) };
        assert_eq!(seen(&slot(1), &moved, Duration::from_secs(1 << 30)), (false, true));
    }

    #[test]
    fn without_servers_a_certificate_is_handed_out_to_its_end() {
        let began = Instant::now();
        let failed = |age| {
            let slot = slot(age);
            slot.send_modify(|slot| slot.failure = Some((Instant::now(), RpcError::NoServers)));
            look(&slot, &roots(&["a"]), began, Duration::ZERO).map(|(valid, starts)| (valid.is_some(), starts))
        };
        assert_eq!((failed(71), failed(73)), (Ok((true, false)), Err(RpcError::NoServers)));
    }
}
