//! The configuration entries of the kind `service-intentions`. Each is a view of all intentions for one destination,
//! and needs the same rights as these.

use agent_base::{
    config_entry::{ConfigEntry, Converted},
    spiffe::NAMESPACE,
    text::uuid,
};

use super::{intention::completed, unsupported::MESH_IS_OFF, *};
use crate::{
    server::ServerConfig,
    support::{self, Unknown},
};

fn destination(name: &str) -> IntentionName {
    IntentionName { namespace: NAMESPACE.to_owned(), name: name.to_owned() }
}

/// Returns the command that gives a destination the intentions of `entry`, and no others. With `cas`, the entry must
/// still have that index.
///
/// # Errors
/// An intention is invalid, or the servers cannot store it.
pub(crate) fn command(config: &ServerConfig, entry: &ConfigEntry, cas: Option<u64>) -> Result<Command, String> {
    if !config.mesh.enabled {
        return Err(MESH_IS_OFF.to_owned());
    }
    let complete = |converted| match converted {
        Converted::Same(intention) => completed(Intention { id: uuid(), ..intention }),
        Converted::Denied(_, field) | Converted::LeftOut(_, field) => Err(format!("{field} is not supported")),
    };
    let intentions = entry.intentions().map(complete).collect::<Result<_, _>>()?;
    support::mesh(config, Unknown::HasMesh)?;
    support::feature(config, Feature::INTENTION_ENTRIES)?;
    let replacement = Some(IntentionSet { destination: destination(entry.name()), intentions, cas });
    Ok(Command::Intention(Box::new(IntentionRequest { op: "replace".into(), replacement, ..<_>::default() })))
}

/// Like [`command`], for a request. To delete an entry, it has no sources.
pub(super) fn write(
    call: &Call<'_>,
    may: &dyn Authorizer,
    entry: &ConfigEntry,
    cas: Option<u64>,
) -> Result<Command, CallError> {
    intention::require(may.allows_intention(Access::Write, entry.name()))?;
    for converted in entry.intentions() {
        // It would never match, because no certificate has such a name.
        if let Converted::Same(it) = converted
            && let Some(name) = [it.source_name, it.destination_name].into_iter().find(|name| name.contains('/'))
        {
            return Err(CallError::refused(format!("{name:?} is not a service name: leave out the namespace")));
        }
    }
    command(&call.shared.config, entry, cas).map_err(CallError::refused)
}

pub(super) fn get(context: &ReadContext<'_>, name: &str) -> Result<(u64, ConfigEntryReply), CallError> {
    intention::require(context.may.allows_intention(Access::Read, name))?;
    let entry = ConfigEntry::of_intentions(&context.state.intentions_of(&destination(name)));
    Ok((context.state.intentions_index(), ConfigEntryReply { entry, meta: QueryMeta::default() }))
}

pub(super) fn list(context: &ReadContext<'_>) -> Vec<ConfigEntry> {
    let mut names: Vec<_> = context.state.intentions().iter().map(|it| name_case::fold(&it.destination_name)).collect();
    names.sort_unstable();
    names.dedup();
    names
        .iter()
        .filter_map(|name| ConfigEntry::of_intentions(&context.state.intentions_of(&destination(name))))
        .collect()
}
