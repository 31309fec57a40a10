//! Finds the requests that only `acl.default_policy = "allow"` allows. With `deny`, they would be refused.
//!
//! The log names each program once for every right that it needs. If a rule of the agent's own token allows it to write
//! the keys below [`WOULD_REFUSE`], the agent also stores the entry there. `lictor acl enable` creates such tokens, and
//! shows the entries of all agents.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use agent_base::model::{ByteString, DirEntry, KvsRequest};
use agent_rpc::{
    acl::WOULD_REFUSE,
    authorizer::{Access, Authorizer, Resource},
};
use hyper::{HeaderMap, header};
use serde_json::json;

use super::{
    Api,
    audit::shown_peer,
    router::Endpoint,
    server::ApiRequest,
    v1::{self, spelled},
};

/// Maximum number of entries. A program that uses thousands of keys must not fill the log.
const MOST: usize = 256;
/// Maximum length of a program's name, in bytes.
const LONGEST_PROGRAM: usize = 60;

/// Time after which an entry that could not be stored is tried again: the agent may have got its token in between.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What was found since the agent's start: programs, and the rights that they need. The value is when the entry is to be
/// stored, or `None` if it has been.
#[derive(Debug, Default)]
pub(super) struct Found(Mutex<HashMap<(String, String), Option<Instant>>>);

/// Notes what is only allowed by default.
pub(super) struct Noting {
    pub may: Arc<dyn Authorizer>,
    pub api: Api,
    /// The program that has sent the request.
    pub program: String,
}

impl Authorizer for Noting {
    fn allows(&self, access: Access, resource: Resource<'_>) -> bool {
        // Reads of nodes and services are not refused, but their answers get shorter. A list asks about each row.
        let is_listed = access == Access::Read && matches!(resource, Resource::Node(_) | Resource::Service(_));
        // With this read, `acl enable` finds out the default policy.
        let is_probe = matches!(resource, Resource::Key(WOULD_REFUSE));
        if !is_listed && !is_probe && self.may.is_by_default(access, resource) {
            self.note(spelled(access, resource));
        }
        self.may.allows(access, resource)
    }

    fn allows_all(&self) -> bool {
        self.may.allows_all()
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
    fn note(&self, needs: String) {
        let Noting { api, program, .. } = self;
        let mut found = api.options.found.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (now, entry) = (Instant::now(), (program.clone(), needs.clone()));
        let known = found.get(&entry).copied();
        if known.is_some_and(|due| due.is_none_or(|due| now < due)) || known.is_none() && found.len() >= MOST {
            return;
        }
        found.insert(entry.clone(), Some(now + RETRY_INTERVAL));
        drop(found);
        let from = shown_peer(api.peer);
        if known.is_none() {
            log::info!(
                "Would be refused if acl.default_policy was deny: program={program:?} from={from} needs={needs:?}"
            );
        }
        let (api, program) = (api.clone(), program.clone());
        tokio::spawn(async move {
            match store(&api, &program, &from, &needs).await {
                Ok(true) => {
                    api.options.found.0.lock().unwrap_or_else(PoisonError::into_inner).insert(entry, None);
                }
                Ok(false) => {}
                Err(why) => log::debug!("This could not be stored: {why}"),
            }
        });
    }
}

/// Stores an entry for `lictor acl enable`. Returns false if the agent's token has no rule for that.
async fn store(api: &Api, program: &str, from: &str, needs: &str) -> Result<bool, String> {
    let (node, datacenter) = (api.settings.node_name.clone(), api.settings.datacenter.clone());
    let key = format!("{WOULD_REFUSE}{node}/{program} {needs}");
    let token = api.local.tokens().map(|own| own.agent()).unwrap_or_default();
    let may = api.options.resolve(&token).await.map_err(|error| error.to_string())?;
    let resource = Resource::Key(&key);
    if may.is_by_default(Access::Write, resource) || !may.allows(Access::Write, resource) {
        return Ok(false);
    }
    let entry = json!({"Node": node, "Program": program, "From": from, "Needs": needs});
    let dir_ent = DirEntry { key, value: Some(ByteString(entry.to_string().into_bytes())), ..DirEntry::default() };
    let request = KvsRequest { datacenter, op: "set".to_owned(), dir_ent, token };
    api.rpc.call_by_value("KVS.Apply", request).await.map_err(|error| error.to_string())
}

/// Notes a request whose rights only the servers check.
pub(super) async fn look(api: &Api, endpoint: Endpoint, ask: &ApiRequest) {
    if let Some((access, resource)) = v1::needed(endpoint, ask, &api.settings.node_name)
        && let Ok(may) = api.authorizer(ask).await
    {
        // The question itself notes the request: see `Noting`.
        let _ = may.allows(access, resource);
    }
}

/// Returns the name of a program as its requests give it.
pub(super) fn program(headers: &HeaderMap) -> String {
    let given = headers.get(header::USER_AGENT).and_then(|value| value.to_str().ok());
    let mut name: String = given.unwrap_or_default().chars().filter(|letter| !letter.is_control()).collect();
    name.truncate(name.floor_char_boundary(LONGEST_PROGRAM));
    if name.is_empty() { "unknown".to_owned() } else { name }
}
