//! `lictor_find`: drives the core's [`Finder`], as `Link::find` does for firmware in Rust.

use core::{
    ffi::{c_int, c_void},
    task::Poll,
};

use agent_core::{
    agent::{Agent, Endpoint, FindError, Finder, SyncProblem},
    time::{Duration, Instant},
};
use heapless::String;

use crate::{
    error::{Error, Result},
    logging,
    port::Address,
    shared::Callback,
};

/// `lictor_found_fn`.
pub type FoundFn = unsafe extern "C" fn(c_int, Option<&Address>, *mut c_void);

/// Time between two looks for the answer of a server. A known answer waits as long, so that a callback that searches
/// again cannot keep `lictor_poll` from returning.
const POLL: Duration = Duration::from_millis(20);
/// `LICTOR_STALE`.
const STALE: c_int = 1;

/// What earlier searches have found, and the current one.
#[derive(Default)]
pub struct Searches {
    finder: Finder,
    current: Option<Search>,
}

struct Search {
    service: String<63>,
    since: Instant,
    due: Instant,
    result: Poll<core::result::Result<Endpoint, FindError>>,
    callback: Callback<FoundFn>,
}

/// A search that has ended.
pub struct Found {
    result: Result<Endpoint>,
    callback: Callback<FoundFn>,
}

impl Searches {
    pub fn begin(
        &mut self,
        agent: &mut Agent<'_>,
        now: Instant,
        name: &str,
        callback: Callback<FoundFn>,
    ) -> Result<()> {
        if self.current.is_some() {
            return Err(Error::Again.log(&[name, ": the last search has not ended"]));
        }
        let invalid = || Error::Invalid.log(&[name, ": ", FindError::InvalidName.as_str()]);
        let service = String::try_from(name).map_err(|_| invalid())?;
        let result = self.finder.poll(agent, now, name, now);
        if result == Poll::Ready(Err(FindError::InvalidName)) {
            return Err(invalid());
        }
        self.current = Some(Search { service, since: now, due: now + POLL, result, callback });
        Ok(())
    }

    /// When [`Searches::step`] has something to do.
    pub fn due(&self) -> Instant {
        self.current.as_ref().map_or(Instant::END, |search| search.due)
    }

    /// Returns the current search if it has ended.
    #[inline(never)] // keeps this frame off the caller's stack
    pub fn step(&mut self, agent: &mut Agent<'_>, now: Instant) -> Option<Found> {
        let search = self.current.as_mut().filter(|search| search.due <= now)?;
        search.due = now + POLL;
        if search.result.is_pending() {
            search.result = self.finder.poll(agent, now, &search.service, search.since);
        }
        let Poll::Ready(result) = search.result else { return None };
        let result = result.map_err(|why| {
            // The finder cannot tell a server that refuses the connection from one that does not answer.
            let reason = match (why, agent.sync_problem()) {
                (FindError::NoServer, Some(SyncProblem::TokenRefused)) => FindError::Refused.as_str(),
                (FindError::NoServer, Some(SyncProblem::NoToken)) => "the servers require a token",
                (FindError::NoServer, Some(SyncProblem::TlsRequired)) => "the servers require TLS",
                (FindError::NoServer, Some(SyncProblem::NoChannel)) => "no server offers the encrypted channel",
                _ => why.as_str(),
            };
            logging::warn(&[&search.service, ": ", reason]);
            match why {
                FindError::NoServer => Error::Again,
                FindError::Refused => Error::Refused,
                _ => Error::Unknown,
            }
        });
        self.current.take().map(|search| Found { result, callback: search.callback })
    }

    /// Ends the current search, because the agent stops.
    pub fn cancel(&mut self) -> Option<Found> {
        self.current.take().map(|search| Found { result: Err(Error::Stopped), callback: search.callback })
    }
}

impl Found {
    /// Calls the firmware. The lock must not be held.
    pub fn deliver(self) {
        let (code, instance) = match self.result {
            Ok(found) => (if found.is_stale { STALE } else { 0 }, Some(found.address.into())),
            Err(error) => (error as c_int, None),
        };
        // SAFETY: the firmware has given this function for this purpose.
        unsafe { (self.callback.function)(code, instance.as_ref(), self.callback.arg) }
    }
}
