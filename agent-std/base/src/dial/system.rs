//! The resolver of the C library.
//!
//! A lookup blocks its thread, and cannot be cancelled. So callers share one lookup per name, and only a few run at once.
//! They have threads of their own, because a runtime needs its blocking threads for files, and waits for them when it ends.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::ToSocketAddrs as _,
    sync::{Mutex, MutexGuard},
    thread,
};

use tokio::sync::{Semaphore, SemaphorePermit, watch};

use super::{Found, NO_SUCH_HOST, hosts};
use crate::{os::is_dns_failure, sync::lock};

/// Maximum number of lookups at once, for names that were found the last time, and again for all others.
const MAX_RUNNING: usize = 32;
/// Maximum number of names that are remembered as found.
const MAX_KNOWN: usize = 10_000;

static LOOKUPS: Lookups = Lookups::new(get_address_info);

/// Returns the addresses of `host`. The caller limits the wait.
pub(super) async fn look_up(host: &str) -> Found {
    LOOKUPS.look_up(host).await
}

fn get_address_info(host: &str) -> Found {
    match (host, 0).to_socket_addrs().map(Vec::from_iter) {
        Ok(found) if !found.is_empty() => Ok(found),
        Err(error) if is_dns_failure(&error) => Err(format!("DNS is not available ({error})")),
        _ => Err(NO_SUCH_HOST.to_owned()),
    }
}

struct Lookups {
    find: fn(&str) -> Found,
    names: Mutex<Names>,
    /// These slots are separate, so that the names of a silent zone cannot keep all others waiting.
    slots_of_known: Semaphore,
    slots_of_others: Semaphore,
}

struct Names {
    running: BTreeMap<String, Pending>,
    /// Their last lookup has succeeded.
    known: BTreeSet<String>,
}

type Pending = watch::Receiver<Option<Found>>;

impl Lookups {
    const fn new(find: fn(&str) -> Found) -> Self {
        Lookups {
            find,
            names: Mutex::new(Names { running: BTreeMap::new(), known: BTreeSet::new() }),
            slots_of_known: Semaphore::const_new(MAX_RUNNING),
            slots_of_others: Semaphore::const_new(MAX_RUNNING),
        }
    }

    async fn look_up(&'static self, host: &str) -> Found {
        let running = self.names().running.get(host).cloned();
        let mut pending = if let Some(pending) = running {
            pending
        } else {
            let is_known = self.names().known.contains(host);
            let slots = if is_known { &self.slots_of_known } else { &self.slots_of_others };
            // A name that needs no DNS server does not wait for one.
            if slots.available_permits() == 0
                && let Ok(Some(found)) = hosts::find(host).await
            {
                return Ok(found);
            }
            self.start(host, slots.acquire().await.map_err(|error| error.to_string())?)?
        };
        let found = pending.wait_for(Option::is_some).await.ok().and_then(|found| found.clone());
        found.unwrap_or_else(|| Err("the system's resolver has failed".to_owned()))
    }

    /// Starts a lookup, unless another caller has done so in the meantime.
    fn start(&'static self, host: &str, slot: SemaphorePermit<'static>) -> Result<Pending, String> {
        let mut names = self.names();
        if let Some(pending) = names.running.get(host) {
            return Ok(pending.clone());
        }
        let (sender, pending) = watch::channel(None);
        let name = host.to_owned();
        let run = move || {
            let found = (self.find)(&name);
            self.finish(name, found.is_ok());
            drop(slot);
            sender.send_replace(Some(found));
        };
        thread::Builder::new()
            .name("lookup".into())
            .spawn(run)
            .map_err(|error| format!("starting a thread: {error}"))?;
        names.running.insert(host.to_owned(), pending.clone());
        Ok(pending)
    }

    fn finish(&self, name: String, is_found: bool) {
        let mut names = self.names();
        names.running.remove(&name);
        names.known.remove(&name);
        if is_found {
            if names.known.len() == MAX_KNOWN {
                names.known.pop_first();
            }
            names.known.insert(name);
        }
    }

    fn names(&self) -> MutexGuard<'_, Names> {
        lock(&self.names)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::Pin,
        sync::{
            RwLock,
            atomic::{AtomicUsize, Ordering::SeqCst},
        },
        task::{Context, Waker},
    };

    use super::*;

    /// Lookups of `*.silent` block while this is locked.
    static SILENCE: RwLock<()> = RwLock::new(());
    static SHARED_CALLS: AtomicUsize = AtomicUsize::new(0);
    static FAKE: Lookups = Lookups::new(|host| {
        SHARED_CALLS.fetch_add(usize::from(host == "shared.silent"), SeqCst);
        if host.ends_with(".silent") {
            drop(SILENCE.read());
            return Err("silent".to_owned());
        }
        Ok(vec![([10, 0, 0, 1], 0).into()])
    });

    fn begin(host: String) -> Pin<Box<impl Future<Output = Found>>> {
        let mut lookup = Box::pin(async move { FAKE.look_up(&host).await });
        assert!(lookup.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        lookup
    }

    #[test]
    fn silent_names_take_few_threads_and_block_no_working_name() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let _entered = runtime.enter();
        runtime.block_on(FAKE.look_up("works.test")).unwrap();

        let silence = SILENCE.write().unwrap();
        let shared = Vec::from_iter((0..100).map(|_| begin("shared.silent".to_owned())));
        assert_eq!(FAKE.names().running.len(), 1);
        // These callers give up, as a check does at its timeout.
        for number in 1..MAX_RUNNING {
            drop(begin(format!("{number}.silent")));
        }
        let queued = begin("queued.silent".to_owned());
        assert_eq!(FAKE.names().running.len(), MAX_RUNNING);
        runtime.block_on(FAKE.look_up("works.test")).unwrap();
        assert!(runtime.block_on(FAKE.look_up("localhost")).unwrap()[0].ip().is_loopback());

        drop(silence);
        assert_eq!(runtime.block_on(queued), Err("silent".to_owned()));
        for lookup in shared {
            assert_eq!(runtime.block_on(lookup), Err("silent".to_owned()));
        }
        assert_eq!(SHARED_CALLS.load(SeqCst), 1);
    }
}
