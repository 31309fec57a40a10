//! The services and checks in files. Each of them is checked separately. The agent leaves out an invalid one, says so,
//! and starts with the others.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize as _;
use serde_json::{Map, Value, json};

use super::reasons;
use crate::{
    definition::{RawCheck, RawService, Service, sidecar_id},
    schema::{self, Spelling},
};

/// Facts about the services and checks of all files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definitions {
    /// Messages about those that were left out, with file, definition and cause.
    pub refused: Vec<String>,
    /// The file of the first one that was left out.
    pub first_refused_file: Option<String>,
    /// The file in which each is defined, by kind and id.
    files: BTreeMap<(DefinitionKind, String), String>,
    /// Kinds and ids of those that were left out.
    wrong: BTreeSet<(DefinitionKind, String)>,
    /// The names of the services that were left out and have no id. A missing name is empty.
    names_without_id: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum DefinitionKind {
    Service,
    Check,
}

/// The valid definitions of one file, in the form that [`RawConfig`](crate::RawConfig) needs.
#[derive(Debug, Default)]
pub(super) struct ValidDefinitions {
    services: Vec<Value>,
    checks: Vec<Value>,
}

impl ValidDefinitions {
    /// Puts the definitions into the configuration of their file.
    pub(super) fn give(self, to: &mut Value) {
        for (name, list) in [("services", self.services), ("checks", self.checks)] {
            if !list.is_empty() {
                to[name] = list.into();
            }
        }
    }
}

impl Definitions {
    /// The file that defines the service with this id.
    pub fn file_of_service(&self, id: &str) -> Option<&str> {
        self.files.get(&(DefinitionKind::Service, id.to_owned())).map(String::as_str)
    }

    /// The file that defines the check with this id.
    pub fn file_of_check(&self, id: &str) -> Option<&str> {
        self.files.get(&(DefinitionKind::Check, id.to_owned())).map(String::as_str)
    }

    /// Whether a definition of the service with this id was left out.
    pub fn refused_service(&self, id: &str) -> bool {
        self.wrong.contains(&(DefinitionKind::Service, id.to_owned()))
    }

    /// Whether a service was left out that has no id, and whose name is none of these `ids`. Its mistake may be in the key `id`.
    pub fn refused_unknown_service(&self, ids: &BTreeSet<String>) -> bool {
        !self.names_without_id.is_subset(ids)
    }

    /// Whether a definition of the check with this id was left out.
    pub fn refused_check(&self, id: &str) -> bool {
        self.wrong.contains(&(DefinitionKind::Check, id.to_owned()))
    }

    /// Records that the service with this id is left out, for a cause that only the running agent can find.
    pub fn refuse_service(&mut self, id: &str, why: &str) {
        let file = self.file_of_service(id).map(|file| format!("{file}: ")).unwrap_or_default();
        self.first_refused_file = self.first_refused_file.take().or(self.file_of_service(id).map(str::to_owned));
        self.refused.push(format!("{file}service {id:?}: {why}"));
        self.mark_wrong(DefinitionKind::Service, id.to_owned());
    }

    /// Takes the definitions out of a file's settings, and returns the valid ones.
    pub(super) fn take(
        &mut self,
        file: &str,
        spelling: Spelling,
        source: &mut Value,
        warnings: &mut Vec<String>,
    ) -> ValidDefinitions {
        let mut right = ValidDefinitions::default();
        let Value::Object(keys) = source else { return right };
        // Lists come before single definitions, as in Consul.
        for (kind, name) in [
            (DefinitionKind::Service, "services"),
            (DefinitionKind::Service, "service"),
            (DefinitionKind::Check, "checks"),
            (DefinitionKind::Check, "check"),
        ] {
            while let Some(key) = keys.keys().find(|key| key.eq_ignore_ascii_case(name)).cloned() {
                let items = match keys.remove(&key) {
                    None | Some(Value::Null) => continue,
                    Some(Value::Array(items)) => items,
                    Some(one) => vec![one],
                };
                let is_alone = items.len() == 1 && !name.ends_with('s');
                for (index, item) in items.into_iter().enumerate() {
                    let path = if is_alone { key.clone() } else { format!("{key}[{index}]") };
                    let position = Position { file, path: &path, spelling };
                    self.add(kind, &position, item, &mut right, warnings);
                }
            }
        }
        right
    }

    fn add(
        &mut self,
        kind: DefinitionKind,
        position: &Position<'_>,
        value: Value,
        right: &mut ValidDefinitions,
        warnings: &mut Vec<String>,
    ) {
        let field = |name: &str| {
            let found = value.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
            found.1.as_str().filter(|text| !text.is_empty())
        };
        let name = field("name").or(field("id")).map_or_else(String::new, |name| format!(" {name:?}"));
        let named = format!("{}: {}{name}", position.file, position.path);
        let id = field("id").or(field("name")).map(str::to_owned);
        let is_service_without_id = kind == DefinitionKind::Service && field("id").is_none();
        let (checked, list) = match kind {
            DefinitionKind::Service => (self.service(position, value), &mut right.services),
            DefinitionKind::Check => (self.check(position, value), &mut right.checks),
        };
        match checked {
            Ok((value, notes)) => {
                warnings.extend(notes.into_iter().map(|note| format!("{named}: {note}")));
                list.push(value);
            }
            Err(why) => {
                self.first_refused_file.get_or_insert_with(|| position.file.to_owned());
                self.refused.push(format!("{named}: {}", cut(why)));
                if is_service_without_id {
                    self.names_without_id.insert(id.clone().unwrap_or_default());
                }
                id.into_iter().for_each(|id| self.mark_wrong(kind, id));
            }
        }
    }

    fn mark_wrong(&mut self, kind: DefinitionKind, id: String) {
        if kind == DefinitionKind::Service {
            self.wrong.insert((kind, sidecar_id(&id)));
        }
        self.wrong.insert((kind, id));
    }

    fn service(&mut self, position: &Position<'_>, mut value: Value) -> Result<(Value, Vec<String>), String> {
        position.check(schema::SERVICE, &mut value)?;
        as_from_file(&mut value);
        let raw = RawService::deserialize(&value).map_err(|error| error.to_string())?;
        let mut notes = raw.warnings();
        // Consul's list of problems has several lines, and the log has one for each message.
        let service = raw.resolve().map_err(|why| why.trim_end().replace("\n\t*", " *"))?;
        for Service { id, checks, .. } in service.and_sidecar() {
            notes.extend(self.note(DefinitionKind::Service, id.clone(), position.file));
            for check in checks {
                notes.extend(check.obstacle().map(|it| format!("check {:?} stays critical. {}", check.id, it.why)));
                notes.extend(self.note(DefinitionKind::Check, check.id.clone(), position.file));
            }
        }
        Ok((value, notes))
    }

    fn check(&mut self, position: &Position<'_>, mut value: Value) -> Result<(Value, Vec<String>), String> {
        position.check(schema::CHECK, &mut value)?;
        let raw = RawCheck::deserialize(&value).map_err(|error| error.to_string())?;
        let mut notes = raw.warnings();
        let check = raw.resolve(None, None)?;
        notes.extend(check.obstacle().map(|it| format!("it stays critical. {}", it.why)));
        notes.extend(self.note(DefinitionKind::Check, check.id, position.file));
        Ok((value, notes))
    }

    /// Records where a definition comes from. Returns a warning if there already was one with this id.
    fn note(&mut self, kind: DefinitionKind, id: String, file: &str) -> Option<String> {
        let warning = |before: String| format!("its id {id:?} is taken in {before}, too: the last definition counts");
        self.files.insert((kind, id.clone()), file.to_owned()).map(warning)
    }
}

/// Gives the definition of a service what distinguishes those in files from those that come over HTTP.
pub fn as_from_file(service: &mut Value) {
    default_weights(service);
    put_check_last(service);
    if let Some(sidecar) = service.pointer_mut("/connect/sidecar_service") {
        as_from_file(sidecar);
    }
}

/// If the definition of a service has a block `weights`, adds the weights that are missing there. Only definitions in files
/// have these defaults.
fn default_weights(service: &mut Value) {
    if let Some(Value::Object(weights)) = service.get_mut("weights") {
        weights.entry("passing").or_insert(json!(1));
        weights.entry("warning").or_insert(json!(1));
    }
}

/// Moves the `check` of a service to the end of its `checks`. Consul numbers the checks of a service in this order if
/// they come from a file, and with `check` first if they come over HTTP. The number is part of the check's ID, with
/// which users report its state.
fn put_check_last(service: &mut Value) {
    let Some(service) = service.as_object_mut() else { return };
    if service.get("checks").and_then(Value::as_array).is_none_or(|checks| checks.is_empty()) {
        return;
    }
    let check = service.remove("check");
    if let Some(Value::Array(checks)) = service.get_mut("checks") {
        match check {
            Some(Value::Object(check)) if !check.is_empty() => checks.push(check.into()),
            // A block of HCL that was not checked yet.
            Some(Value::Array(several)) => checks.extend(several),
            _ => {}
        }
    }
}

/// Maximum length of a cause in bytes. Some causes quote a value, which may be as long as the file, and a line of the
/// log must stay short.
const LONGEST_CAUSE: usize = 500;

fn cut(mut why: String) -> String {
    if why.len() > LONGEST_CAUSE {
        why.truncate(why.floor_char_boundary(LONGEST_CAUSE));
        why.push('…');
    }
    why
}

/// The position of a definition.
struct Position<'a> {
    file: &'a str,
    /// Path within the file, such as `services[1]`.
    path: &'a str,
    spelling: Spelling,
}

impl Position<'_> {
    fn check(&self, keys: &'static [schema::Key], value: &mut Value) -> Result<(), String> {
        if value.is_null() {
            *value = Value::Object(Map::new());
        }
        let reasons = reasons(&schema::check_at(keys, self.spelling, self.path, value));
        if reasons.is_empty() { Ok(()) } else { Err(reasons.join("; ")) }
    }
}
