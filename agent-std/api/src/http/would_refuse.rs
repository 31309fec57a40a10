//! Finds the requests that only `acl.default_policy = "allow"` allows. With `deny`, they would be refused.
//!
//! The log names each program once for every right that it needs. If a rule of the agent's own token allows it to write
//! the keys below [`WOULD_REFUSE`], the agent also stores the entry there. `lictor acl enable` creates such tokens, and
//! shows the entries of all agents.

mod needs;

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use agent_base::{
    model::{ByteString, DirEntriesReply, DirEntry, KeyListRequest, KeyRequest, KeysReply, KvsRequest, QueryOptions},
    sync::lock,
};
use agent_rpc::{
    acl::{Question, WOULD_REFUSE},
    authorizer::{Access, Authorizer, Resource},
};
use hyper::{HeaderMap, header};
use serde_json::{Value, json};

use super::{Api, audit::shown_peer, router::Endpoint, server::ApiRequest, v1::spelled};

/// Maximum number of programs, and of rights for each. A program that uses thousands of keys must neither fill the log
/// nor hide other programs. One more entry says that something was left out.
const MAX_PROGRAMS: usize = 64;
const MAX_RIGHTS: usize = 256;
/// Maximum length of a program's name, in bytes.
const LONGEST_PROGRAM: usize = 60;

/// Time after which an entry that could not be stored is tried again: the agent may have got its token in between.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a stored entry is stored again if the request is repeated, in case its deletion went unnoticed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Time after which a failed read of the list is repeated: enough for an election.
const READ_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// For each program, the rights that it needs, and when their entries are next stored.
type Programs = HashMap<String, HashMap<String, Instant>>;

/// What was found since the agent's start.
#[derive(Debug, Default)]
pub(super) struct Found {
    programs: Mutex<Programs>,
    /// Whether somebody has deleted stored entries.
    was_deleted: AtomicBool,
}

/// A right that a program needs.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    program: String,
    needs: String,
    /// The fields of the [`Question`], if the program has used the agent's default token. With them, `acl enable` finds
    /// out whether this token has got the right since.
    of_default_token: Option<[String; 3]>,
}

/// Notes what is only allowed by default.
pub(super) struct Noting {
    may: Arc<dyn Authorizer>,
    api: Api,
    /// The program that has sent the request.
    program: String,
    has_default_token: bool,
}

impl Authorizer for Noting {
    fn allows(&self, access: Access, resource: Resource<'_>) -> bool {
        // A list asks about each of its nodes and services, so `look` notes these reads once for the whole request.
        if access == Access::Write || !matches!(resource, Resource::Node(_) | Resource::Service(_)) {
            self.note(Question::Touch(access, resource));
        }
        self.may.allows(access, resource)
    }

    fn allows_all(&self) -> bool {
        self.may.allows_all()
    }

    fn reads_catalog(&self) -> bool {
        self.may.reads_catalog()
    }

    fn is_of_board(&self) -> bool {
        self.may.is_of_board()
    }

    fn allows_acl(&self, access: Access) -> bool {
        self.may.allows_acl(access)
    }

    fn allows_list(&self, prefix: &str) -> bool {
        self.may.allows_list(prefix)
    }

    fn allows_intention(&self, access: Access, service: &str) -> bool {
        self.may.allows_intention(access, service)
    }
}

impl Noting {
    /// `may` is what `token` may do.
    pub fn new(api: &Api, program: &str, token: &str, may: Arc<dyn Authorizer>) -> Self {
        let has_default_token = api.local.tokens().is_none_or(|own| own.default() == token);
        // Only the agent's own requests have no name.
        let program = if program.is_empty() { "the agent itself" } else { program }.to_owned();
        Noting { may, api: api.clone(), program, has_default_token }
    }

    /// Returns the entry for a question, if its answer depends on the default policy.
    fn entry(&self, question: Question<'_>) -> Option<Entry> {
        // With this key, `acl enable` finds out the default policy.
        let is_probe = matches!(question, Question::Touch(_, Resource::Key(WOULD_REFUSE)));
        if is_probe || !self.may.is_by_default(question) {
            return None;
        }
        let needs = match (question, question.fields()) {
            (Question::Touch(access, resource), _) => spelled(access, resource),
            (_, [resource, access, ""]) => format!("{resource}:{access}"),
            (_, [resource, access, name]) => format!("{resource}:{access} on {name}"),
        };
        let of_default_token = self.has_default_token.then(|| question.fields().map(str::to_owned));
        Some(Entry { program: self.program.clone(), needs, of_default_token })
    }

    fn note(&self, question: Question<'_>) {
        let (found, from) = (&self.api.options.found, shown_peer(self.api.peer));
        let Some(mut entry) = self.entry(question) else { return };
        if found.add(&mut entry, &from, Instant::now()) {
            let api = self.api.clone();
            tokio::spawn(async move { store(&api, &entry, &from).await });
        }
    }
}

impl Found {
    fn programs(&self) -> MutexGuard<'_, Programs> {
        lock(&self.programs)
    }

    /// Logs an entry if it is new. If there is no room for it, it becomes the entry that says so. Returns whether it is
    /// to be stored now.
    fn add(&self, entry: &mut Entry, from: &str, now: Instant) -> bool {
        let mut programs = self.programs();
        if programs.len() >= MAX_PROGRAMS && !programs.contains_key(&entry.program) {
            "other programs".clone_into(&mut entry.program);
        }
        let rights = programs.entry(entry.program.clone()).or_default();
        if rights.len() >= MAX_RIGHTS && !rights.contains_key(&entry.needs) {
            (entry.needs, entry.of_default_token) = ("more permissions than can be listed".to_owned(), None);
        }
        let Entry { program, needs, .. } = &*entry;
        let next = rights.entry(needs.clone()).or_insert_with(|| {
            log::info!(
                "Would be refused if acl.default_policy was deny: program={program:?} from={from} needs={needs:?}"
            );
            now
        });
        let is_due = *next <= now;
        if is_due {
            *next = now + RETRY_INTERVAL;
        }
        is_due
    }
}

impl Api {
    /// Notes a right that a part of the agent, such as a watch, needs all the time. An empty `token` stands for the
    /// default token. Returns false if this should be repeated, because the entry could not be stored.
    pub async fn note_need(&self, program: &str, token: &str, question: Question<'_>) -> bool {
        let default = self.local.tokens().map(|own| own.default()).unwrap_or_default();
        let token = if token.is_empty() { &default } else { token };
        // Before the agent has its tokens, the answer would be that for the anonymous token.
        if token.is_empty() {
            return false;
        }
        let Ok(may) = self.options.resolve(token).await else { return false };
        let Some(mut entry) = Noting::new(self, program, token, may).entry(question) else { return true };
        let from = "config file";
        self.options.found.add(&mut entry, from, Instant::now());
        store(self, &entry, from).await
    }

    /// Stores that this agent lists requests, so that `lictor acl enable` can name the agents that do not. The key
    /// has a value if entries were deleted. Returns whether this has succeeded.
    pub async fn announce_listing(&self) -> bool {
        let was_deleted = self.options.found.was_deleted.load(Ordering::Relaxed);
        put(self, "", was_deleted.then_some(Value::Bool(true))).await
    }

    /// Waits until somebody deletes keys of this agent's list, after [`Api::announce_listing`]. From then on, each
    /// program's next request stores its entry again.
    pub async fn listing_deleted(&self) {
        let token = self.local.tokens().map(|own| own.agent()).unwrap_or_default();
        let (datacenter, options) = (self.settings.datacenter.clone(), QueryOptions { token, ..<_>::default() });
        let probe =
            KeyRequest { datacenter: datacenter.clone(), key: WOULD_REFUSE.to_owned(), options: options.clone() };
        let mut request = KeyListRequest { datacenter, prefix: key(self, ""), options, ..<_>::default() };
        let mut known = HashSet::from([key(self, "")]);
        loop {
            let Ok(KeysReply { keys, meta }) = self.rpc.call("KVS.ListKeys", &request).await else {
                request.options.min_query_index = 0;
                tokio::time::sleep(READ_RETRY_INTERVAL).await;
                continue;
            };
            let keys = keys.into_iter().flatten().collect();
            if !known.is_subset(&keys) {
                break;
            }
            (known, request.options.min_query_index) = (keys, meta.index.max(1));
        }
        let (found, now) = (&self.options.found, Instant::now());
        found.was_deleted.store(true, Ordering::Relaxed);
        found.programs().values_mut().flat_map(HashMap::values_mut).for_each(|next| *next = now);
        // Once the servers deny by default, `acl enable` itself deletes the list, which must not come back.
        let read = self.rpc.call::<_, DirEntriesReply>("KVS.Get", &probe).await;
        if read.is_err_and(|error| error.is_denied()) {
            std::future::pending().await
        }
    }
}

/// Stores an entry for `lictor acl enable`. Returns whether this has succeeded.
async fn store(api: &Api, entry: &Entry, from: &str) -> bool {
    let Entry { program, needs, of_default_token } = entry;
    let value = json!({
        "Node": api.settings.node_name, "Program": program, "From": from, "Needs": needs,
        "OfDefaultToken": of_default_token,
    });
    let is_stored = put(api, &format!("{program} {needs}"), Some(value)).await;
    if is_stored {
        let next = Instant::now() + REFRESH_INTERVAL;
        api.options.found.programs().entry(program.clone()).or_default().insert(needs.clone(), next);
    }
    is_stored
}

fn key(api: &Api, name: &str) -> String {
    format!("{WOULD_REFUSE}{}/{name}", api.settings.node_name)
}

/// Writes one of this agent's keys. Returns false if the agent's token has no rule for that, or if the write fails.
async fn put(api: &Api, name: &str, value: Option<Value>) -> bool {
    let key = key(api, name);
    let token = api.local.tokens().map(|own| own.agent()).unwrap_or_default();
    let Ok(may) = api.options.resolve(&token).await else { return false };
    let question = Question::Touch(Access::Write, Resource::Key(&key));
    if may.is_by_default(question) || !question.ask(&*may) {
        return false;
    }
    // A token with all rights, or one for all keys, was not made for this list.
    if name.is_empty() && !may.is_by_default(Question::Touch(Access::Write, Resource::Key(WOULD_REFUSE))) {
        return false;
    }
    let value = value.map(|value| ByteString(value.to_string().into_bytes()));
    let dir_ent = DirEntry { key, value, ..DirEntry::default() };
    let request = KvsRequest { datacenter: api.settings.datacenter.clone(), op: "set".to_owned(), dir_ent, token };
    // The answer only has a meaning for operations with a condition.
    let stored: Result<bool, _> = api.rpc.call_by_value("KVS.Apply", request).await;
    stored.inspect_err(|why| log::debug!("This could not be stored: {why}")).is_ok()
}

/// Notes a request whose rights only the servers check.
pub(super) async fn look(api: &Api, endpoint: Endpoint, ask: &ApiRequest) {
    let body = needs::body(endpoint, ask);
    let questions = needs::of(endpoint, ask, &body, &api.settings.node_name);
    if !questions.is_empty()
        && let Ok(may) = api.options.resolve(&ask.token).await
    {
        let noting = Noting::new(api, &ask.program, &ask.token, may);
        questions.into_iter().for_each(|question| noting.note(question));
    }
}

/// Returns the name of a program as its requests give it.
pub(super) fn program(headers: &HeaderMap) -> String {
    let given = headers.get(header::USER_AGENT).and_then(|value| value.to_str().ok());
    let mut name: String = given.unwrap_or_default().chars().filter(|letter| !letter.is_control()).collect();
    name.truncate(name.floor_char_boundary(LONGEST_PROGRAM));
    if name.is_empty() { "unknown".to_owned() } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_list_says_that_it_is_incomplete() {
        let (found, now) = (Found::default(), Instant::now());
        let add = |program: &str, needs: &str| {
            let mut entry = Entry { program: program.to_owned(), needs: needs.to_owned(), of_default_token: None };
            found.add(&mut entry, "here", now);
            format!("{} {}", entry.program, entry.needs)
        };
        for number in 0..MAX_RIGHTS {
            assert_eq!(add("busy", &number.to_string()), format!("busy {number}"));
        }
        assert_eq!(add("busy", "last"), "busy more permissions than can be listed");
        for number in 1..MAX_PROGRAMS {
            assert_eq!(add(&number.to_string(), "key"), format!("{number} key"));
        }
        assert_eq!(add("last", "key"), "other programs key");
    }
}
