//! `Intention`: which service may connect to which. As in Consul, intentions can be read while the mesh is off.

use agent_base::{
    spiffe::NAMESPACE,
    text::{is_uuid, several, uuid},
};
use agent_store::acl_hash;

use super::{unsupported::MESH_IS_OFF, *};
use crate::support::{self, Unknown};

/// Maximum length of a description, and of a value in `Meta`, in bytes. These limits are Consul's.
const LONGEST_TEXT: usize = 512;
/// Maximum length of a key in `Meta`, in bytes.
const LONGEST_KEY: usize = 128;
/// Maximum number of pairs in `Meta`.
const MOST_PAIRS: usize = 64;
/// Maximum number of names in one `Match`. The answer may have all intentions for each of them.
const MOST_NAMES: usize = 256;
/// Maximum length of a name, a namespace or an address in an intention, in bytes. No certificate has a longer name.
const LONGEST_NAME: usize = 1024;
/// Maximum size of the intentions in one answer, in bytes of memory. This is enough for 60,000 without `Meta`.
const MAX_ANSWER: usize = 32 << 20;

with_meta!(IntentionMatchesReply);

impl ReadReply for IntentionsReply {
    const SHAPE: Option<&'static Shape> = Some(&INTENTION);

    fn meta(&mut self) -> &mut QueryMeta {
        &mut self.meta
    }

    fn rows(&mut self) -> Option<&mut dyn Rows> {
        Some(self.intentions.as_mut()?)
    }
}

/// The fields of an intention that filters can use.
const INTENTION: Shape = Shape::Fields(&[
    ("ID", Shape::Text),
    ("Description", Shape::Text),
    ("SourceNS", Shape::Text),
    ("SourceName", Shape::Text),
    ("DestinationNS", Shape::Text),
    ("DestinationName", Shape::Text),
    ("SourceType", Shape::Text),
    ("Action", Shape::Text),
    ("Meta", Shape::Map(&Shape::Text)),
    ("Precedence", Shape::Number),
]);

/// `get` and `list` only copy what the caller may see.
impl AclFilter for IntentionsReply {
    fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
}

/// Whoever may ask about a name sees all rules that apply to it.
impl AclFilter for IntentionMatchesReply {
    fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
}

fn sees(may: &dyn Authorizer, intention: &Intention) -> bool {
    [&intention.source_name, &intention.destination_name].iter().any(|name| may.allows_intention(Access::Read, name))
}

pub(super) fn require(is_allowed: bool) -> Result<(), CallError> {
    if is_allowed { Ok(()) } else { Err(CallError::refused("Permission denied")) }
}

fn interests<A>(_: &A) -> Vec<Interest> {
    vec![topic(Topic::Intentions)]
}

/// Returns Consul's error for a text that cannot be the ID of an intention.
fn check_id(id: &str) -> Result<(), String> {
    let why = if id.len() == 36 { "Invalid UUID" } else { "UUID must be 36 characters" };
    if is_uuid(id) { Ok(()) } else { Err(format!("failed intention lookup: index error: {why}")) }
}

pub(super) async fn apply(call: Call<'_>) -> CallResult {
    let prepare = |args: &IntentionRequest, may: &dyn Authorizer| {
        if !call.shared.config.mesh.enabled {
            return Err(CallError::refused(MESH_IS_OFF));
        }
        let (op, given) = (args.op.as_str(), args.intention.clone().unwrap_or_default());
        let may_write =
            |intention: &Intention| require(may.allows_intention(Access::Write, &intention.destination_name));
        if matches!(op, "update" | "delete") {
            check_id(&given.id).map_err(|why| CallError::refused(format!("Intention lookup failed: {why}")))?;
            let verb = if op == "update" { "modify" } else { "delete" };
            let gone = || CallError::refused(format!("Cannot {verb} non-existent intention: '{}'", given.id));
            // Otherwise, a rule about one destination could be taken away by whoever may write those of another.
            may_write(call.shared.config.store.state().intention(&given.id).ok_or_else(gone)?)?;
        }
        let intention = match op {
            "delete" => Intention { id: given.id, ..Intention::default() },
            "create" if !given.id.is_empty() => {
                return Err(CallError::refused("ID must be empty when creating a new intention"));
            }
            "create" | "update" => {
                may_write(&given)?;
                let id = if op == "create" { uuid() } else { given.id.to_lowercase() };
                completed(Intention { id, position: None, ..given }).map_err(CallError::refused)?
            }
            _ => return Err(CallError::refused(format!("Invalid Intention operation: {op}"))),
        };
        support::mesh(&call.shared.config, Unknown::HasMesh).map_err(CallError::refused)?;
        let renews_entry = call.require_feature(Feature::INTENTION_ENTRIES).is_ok();
        let change = IntentionRequest { op: op.to_owned(), intention: Some(intention), renews_entry, ..<_>::default() };
        Ok(Command::Intention(Box::new(change)))
    };
    call.write(prepare, |outcome| outcome.text).await
}

/// Checks an intention, and fills in all that its writer does not decide.
pub(super) fn completed(mut intention: Intention) -> Result<Intention, String> {
    for (text, default) in [
        (&mut intention.source_ns, NAMESPACE),
        (&mut intention.destination_ns, NAMESPACE),
        (&mut intention.source_type, SOURCE_TYPE),
    ] {
        if text.is_empty() {
            default.clone_into(text);
        }
    }
    let problems = problems(&intention);
    if !problems.is_empty() {
        return Err(several(&problems));
    }
    let now = GoTime::now();
    intention.meta.get_or_insert_default();
    let hash = {
        let (rule, meta) = (intention.to_string(), intention.meta.iter().flatten());
        let meta = meta.flat_map(|(key, value)| [key.as_str(), value]);
        Some(acl_hash::of([rule.as_str(), &intention.description].into_iter().chain(meta)))
    };
    let precedence = intention.precedence_of_names();
    Ok(Intention { precedence, hash, created_at: now, updated_at: now, create_index: 0, modify_index: 0, ..intention })
}

/// Returns what is wrong with an intention, in Consul's words and order.
fn problems(intention: &Intention) -> Vec<String> {
    let sides = [
        ("Source", &intention.source_ns, &intention.source_name),
        ("Destination", &intention.destination_ns, &intention.destination_name),
    ];
    let unnamed = sides.iter().filter(|(.., name)| name.is_empty());
    let mut problems: Vec<String> = unnamed.map(|(side, ..)| format!("{side}Name must be set")).collect();
    for (side, namespace, name) in sides {
        for (field, text) in [("NS", namespace), ("Name", name)] {
            if text.len() > LONGEST_NAME {
                problems.push(format!("{side}{field} exceeds maximum length {LONGEST_NAME}"));
            }
            if text != WILDCARD && text.contains(WILDCARD) {
                problems.push(format!("{side}{field}: wildcard character '*' cannot be used with partial values"));
            }
        }
        if namespace == WILDCARD && name != WILDCARD {
            problems.push(format!("{side}Name: exact value cannot follow wildcard namespace"));
        }
    }
    if intention.description.len() > LONGEST_TEXT {
        problems.push(format!("Description exceeds maximum length {LONGEST_TEXT}"));
    }
    if intention.default_addr.len() > LONGEST_NAME {
        problems.push(format!("DefaultAddr exceeds maximum length {LONGEST_NAME}"));
    }
    let meta = || intention.meta.iter().flatten();
    if meta().count() > MOST_PAIRS {
        problems.push(format!("Meta exceeds maximum element count {MOST_PAIRS}"));
    }
    for (key, value) in meta().take(MOST_PAIRS) {
        if key.len() > LONGEST_KEY {
            problems.push(format!("Meta key {key:?} exceeds maximum length {LONGEST_KEY}"));
        }
        if value.len() > LONGEST_TEXT {
            problems.push(format!("Meta value for key {key:?} exceeds maximum length {LONGEST_TEXT}"));
        }
    }
    if ![ALLOW, DENY].contains(&intention.action.as_str()) {
        problems.push("Action must be set to 'allow' or 'deny'".to_owned());
    }
    if intention.source_type != SOURCE_TYPE {
        problems.push("SourceType must be set to 'consul'".to_owned());
    }
    problems
}

pub(super) async fn get(call: Call<'_>) -> CallResult {
    call.read(interests, |context, args: &IntentionQuery| {
        check_id(&args.intention_id).map_err(CallError::refused)?;
        let found =
            context.state.intention(&args.intention_id).ok_or_else(|| CallError::refused(INTENTION_NOT_FOUND))?;
        require(sees(context.may, found))?;
        let reply = IntentionsReply { intentions: Some(copied(vec![found], &mut 0)?), meta: QueryMeta::default() };
        Ok((context.state.intentions_index(), reply))
    })
    .await
}

pub(super) async fn list(call: Call<'_>) -> CallResult {
    let query = |context: &ReadContext<'_>, args: &DcRequest| {
        let mut found = context.state.intentions();
        let meta = acl_filter::retain(&mut found, |rule| sees(context.may, rule));
        // Only what the caller gets counts for the limit, and a filter comes later.
        if args.options.filter.is_empty() {
            count(found.iter().copied(), &mut 0)?;
        }
        let intentions = Some(found.into_iter().map(copy).collect());
        Ok((context.state.intentions_index(), IntentionsReply { intentions, meta }))
    };
    let finish = |reply: IntentionsReply| {
        count(reply.intentions.iter().flatten(), &mut 0)?;
        Ok(Reply::new(reply))
    };
    call.read_then(interests, query, finish).await
}

/// Returns the intentions that apply to each of the names. Agents judge callers with these.
pub(super) async fn matching(call: Call<'_>) -> CallResult {
    call.read(interests, |context, args: &IntentionQuery| {
        let wanted = args.r#match.clone().unwrap_or_default();
        let names = wanted.entries.unwrap_or_default();
        if names.len() > MOST_NAMES {
            return Err(CallError::refused(format!("intentions can be matched for {MOST_NAMES} names at most")));
        }
        if names.iter().any(|entry| entry.name.len().max(entry.namespace.len()) > LONGEST_NAME) {
            return Err(CallError::refused(format!("a name may have {LONGEST_NAME} bytes at most")));
        }
        require(names.iter().all(|entry| context.may.allows_intention(Access::Read, &entry.name)))?;
        // Consul's agents do not know `default_intention_policy`. They obey it because it looks like an intention.
        let mesh = &context.shared.config.mesh;
        let with_default = wanted.with_default || mesh.enabled && mesh.allows_by_default.is_some();
        let last = with_default.then(|| Intention::by_default(by_default(context.shared)));
        let mut bytes = 0;
        let of_name = |name: &IntentionName| {
            let mut found = match wanted.r#type.as_str() {
                "source" => context.state.intentions_from(name),
                "destination" => context.state.intentions_to(name),
                other => return Err(CallError::refused(format!("invalid intention match type: {other}"))),
            };
            found.extend(&last);
            Ok(Some(copied(found, &mut bytes)?).filter(|all| !all.is_empty()))
        };
        let matches = names.iter().map(of_name).collect::<Result<_, _>>()?;
        Ok((context.state.intentions_index(), IntentionMatchesReply { matches, meta: QueryMeta::default() }))
    })
    .await
}

/// Copies intentions for an answer that has `bytes` so far, unless it would exceed [`MAX_ANSWER`].
fn copied(found: Vec<&Intention>, bytes: &mut usize) -> Result<Vec<Intention>, CallError> {
    count(found.iter().copied(), bytes)?;
    Ok(found.into_iter().map(copy).collect())
}

fn copy(intention: &Intention) -> Intention {
    Intention { position: None, ..intention.clone() }
}

/// Adds the size of these intentions to the `bytes` of an answer, which is refused if they exceed the limit.
fn count<'a>(found: impl Iterator<Item = &'a Intention>, bytes: &mut usize) -> Result<(), CallError> {
    *bytes += found.map(size).sum::<usize>();
    if *bytes > MAX_ANSWER {
        let limit = MAX_ANSWER >> 20;
        let why = format!("{TOO_MANY_INTENTIONS}, more than {limit} MiB: ask for fewer names, or use a filter");
        return Err(CallError::refused(why));
    }
    Ok(())
}

/// Estimates the memory of a copy, in bytes.
fn size(intention: &Intention) -> usize {
    let Intention { id, description, source_ns, source_name, destination_ns, destination_name, .. } = intention;
    let texts = [id, description, source_ns, source_name, destination_ns, destination_name, &intention.default_addr];
    let meta = intention.meta.iter().flatten().flat_map(|(key, value)| [key, value]);
    size_of::<Intention>() + texts.into_iter().chain(meta).map(|text| size_of::<String>() + text.len()).sum::<usize>()
}

/// Says whether one service may connect to another.
pub(super) async fn check(call: Call<'_>) -> CallResult {
    let args: &IntentionQuery = &call.decode()?;
    let freshness = call.shared.freshness(&args.options);
    let local = || async move {
        call.shared.may_read(freshness).await?;
        let check = args.check.clone().unwrap_or_default();
        let may = &*call.shared.authorizer(&args.options.token)?;
        require(may.reads(Resource::Service(&check.destination_name)))?;
        if !["", SOURCE_TYPE].contains(&check.source_type.as_str()) {
            return Err(CallError::refused(format!("unsupported SourceType: {:?}", check.source_type)).into());
        }
        let named = |namespace: String, name| IntentionName {
            namespace: if namespace.is_empty() { NAMESPACE.to_owned() } else { namespace },
            name,
        };
        let source = named(check.source_ns, check.source_name);
        let state = call.shared.config.store.state();
        let candidates = state.intentions_to(&named(check.destination_ns, check.destination_name));
        Ok(Reply::new(match candidates.into_iter().find(|intention| intention.is_from(&source)) {
            Some(rule) if sees(may, rule) => rule.verdict(),
            Some(rule) => IntentionVerdict { reason: String::new(), ..rule.verdict() },
            None => by_default(call.shared),
        }))
    };
    call.shared.answer(&args.datacenter, freshness, call.method, call.args, local).await
}

pub(crate) fn by_default(shared: &Shared) -> IntentionVerdict {
    let acls = shared.config.acls.as_ref().map(|acls| acls.allows_by_default());
    IntentionVerdict::by_default(shared.config.mesh.allows_by_default, acls)
}
