//! Reads files and directories, and merges all sources in Consul's order (config.md §1).

use std::{
    fmt, fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use agent_base::merge::merge;

mod definitions;
pub mod encoding;

use agent_base::{go_json, hcl, text::several};
use serde_json::{Map, Value, json};

pub use definitions::Definitions;
pub use definitions::as_from_file;

use super::{
    Keys,
    problems::ErrorList,
    schema::{self, Block as _, FILE, Key, Problems, Spelling, Written},
};

/// Maximum size of a configuration file in bytes. Real ones are far smaller.
const MAX_FILE: u64 = 16 << 20;

/// What to load.
#[derive(Debug, Default)]
pub struct Sources {
    /// `-config-file` and `-config-dir`, in the order given.
    pub paths: Vec<PathBuf>,
    /// `-config-format`: the format of all files, whatever their suffix is.
    pub format: Option<String>,
    /// The settings in flags.
    pub flags: FlagValues,
}

/// The merged configuration, and warnings to show.
#[derive(Debug, Default)]
pub struct Loaded {
    /// The settings as written.
    pub keys: Keys,
    /// Problems with their values.
    pub(super) problems: ErrorList,
    /// The same as JSON, to find keys that have no effect.
    pub(super) all: AllKeys,
    /// Warnings for the user. The agent logs them, and `validate` prints them.
    pub warnings: Vec<String>,
    /// Where services and checks come from, and which of them were left out because they are invalid.
    pub definitions: Definitions,
}

/// Every key with its value. `Debug` shows none of them, because some may be secret.
#[derive(Default)]
pub(super) struct AllKeys(pub Map<String, Value>);

impl fmt::Debug for AllKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} keys, hidden", self.0.len())
    }
}

impl Loaded {
    /// Reads a configuration whose names and types have been checked.
    ///
    /// # Errors
    /// It is no map of settings.
    pub fn from_json(merged: Value) -> Result<Self, String> {
        let Value::Object(all) = merged else { return Err("a configuration is a map of settings".to_owned()) };
        let mut problems = ErrorList::default();
        let keys = Keys::read(&mut Written { map: &all, path: "", keys: FILE, found: &mut problems });
        Ok(Loaded { keys, problems, all: AllKeys(all), ..Loaded::default() })
    }

    /// Returns the same configuration, but only if no service or check was left out.
    ///
    /// # Errors
    /// Lists everything that was left out, with file, definition and cause.
    pub fn whole(self) -> Result<Self, String> {
        if self.definitions.refused.is_empty() { Ok(self) } else { Err(several(&self.definitions.refused)) }
    }
}

/// Reads and merges all sources: first the flags that have lists, then the files in their order, then all other flags.
/// An invalid service or check is not an error, but is left out: see [`Loaded::definitions`].
///
/// # Errors
/// One message, which is Consul's if Consul has one.
pub fn read_all(sources: &Sources) -> Result<Loaded, String> {
    read_noting_file(sources, &mut None)
}

/// Like [`read_all`]. If the error is about one file, `failed` is that file afterwards.
///
/// # Errors
/// See [`read_all`].
pub fn read_noting_file(sources: &Sources, failed: &mut Option<String>) -> Result<Loaded, String> {
    let forced = match sources.format.as_deref() {
        None | Some("") => None,
        Some("json") => Some(Format::Json),
        Some("hcl") => Some(Format::Hcl),
        Some(_) => return Err("config: -config-format must be either 'hcl' or 'json'".to_owned()),
    };
    let mut warnings = Vec::new();
    let mut definitions = Definitions::default();
    let mut read_one = |name: &str, text: &[u8], format, warnings: &mut Vec<String>| {
        let one = one_source(name, text, format, &mut definitions, warnings);
        one.map_err(|why| format!("failed to parse {name}: {why}"))
    };
    let mut merged = sources.flags.lists.clone();
    for path in &sources.paths {
        warnings.extend(misplaced_config(path));
        for file in expand(path)? {
            let shown = file.display().to_string();
            let Some(format) = forced.or_else(|| Format::of(&file)) else {
                // Certificates and keys usually lie beside the settings.
                if file.extension().is_none_or(|extension| extension != "pem") {
                    warnings.push(format!(
                        "skipping file {shown}, extension must be .hcl or .json, or config format must be set"
                    ));
                }
                continue;
            };
            let one = read(&file).and_then(|text| read_one(&shown, &text, format, &mut warnings));
            merge(&mut merged, one.inspect_err(|_| *failed = Some(shown.clone()))?);
        }
    }
    merge(&mut merged, sources.flags.scalars.clone());
    for (number, text) in sources.flags.hcl.iter().enumerate() {
        let name = format!("flags-{number}.hcl");
        merge(&mut merged, read_one(&name, text.as_bytes(), Format::Hcl, &mut warnings)?);
    }
    Ok(Loaded { warnings, definitions, ..Loaded::from_json(merged)? })
}

/// Returns a warning if the folder of a machine was copied into the config directory `path`, instead of its content.
/// The agent would then run without TLS and ACLs.
fn misplaced_config(path: &Path) -> Option<String> {
    const FILE: &str = "agent.hcl";
    let mut below = fs::read_dir(path).ok()?.flatten().map(|entry| entry.path().join(FILE));
    let found = below.find(|file| file.exists()).filter(|_| !path.join(FILE).exists())?;
    Some(format!(
        "{} is not read, because it is in a subdirectory: move the files there to {}",
        found.display(),
        path.display()
    ))
}

/// Reads one source. Its invalid services and checks are left out.
fn one_source(
    name: &str,
    text: &[u8],
    format: Format,
    definitions: &mut Definitions,
    warnings: &mut Vec<String>,
) -> Result<Value, String> {
    let (mut value, spelling) = document(text, format)?;
    if let (Format::Json, Err(why)) = (format, encoding::decode(text)) {
        warnings.push(format!("{name}: {why}"));
    }
    let right = definitions.take(name, spelling, &mut value, warnings);
    if verdict(schema::check(FILE, spelling, &mut value)).is_err() {
        // The agent will not start with this file, so report everything that is wrong with it.
        return parse(text, format);
    }
    right.give(&mut value);
    Ok(value)
}

/// The format of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// JSON.
    Json,
    /// HCL 1.
    Hcl,
}

impl Format {
    /// Returns the format that belongs to a file's suffix.
    pub fn of(file: &Path) -> Option<Self> {
        match file.extension()?.to_str()? {
            "json" => Some(Format::Json),
            "hcl" => Some(Format::Hcl),
            _ => None,
        }
    }
}

/// Reads and checks the text of one file. The result has canonical keys.
///
/// # Errors
/// Says where the text is not valid JSON or HCL. Also fails for unknown keys, wrong types, and keys that Lictor does
/// not support yet.
pub fn parse(text: &[u8], format: Format) -> Result<Value, String> {
    let (mut value, spelling) = document(text, format)?;
    verdict(schema::check(FILE, spelling, &mut value))?;
    Ok(value)
}

/// Reads a text without checking it, and returns how its keys are spelled. A blank text has no settings.
fn document(text: &[u8], format: Format) -> Result<(Value, Spelling), String> {
    let (value, spelling) = match format {
        Format::Json => (json(text)?, Spelling::File),
        Format::Hcl => match encoding::decode(text)? {
            text if text.trim().is_empty() => (Value::Null, Spelling::File),
            text => (hcl::parse_file(&text)?, Spelling::Hcl),
        },
    };
    match value {
        Value::Null => Ok((Value::Object(Map::new()), spelling)),
        Value::Array(_) => Err("the file is a list: put settings, or services and their list, into { … }".to_owned()),
        value => Ok((value, spelling)),
    }
}

/// Reads JSON. As in Consul, letters in Latin-1 are no error but are replaced.
fn json(bytes: &[u8]) -> Result<Value, String> {
    let why = match encoding::decode(bytes) {
        Ok(text) if text.trim().is_empty() => return Ok(Value::Null),
        Ok(text) => match serde_json::from_str(&text) {
            Ok(value) => return Ok(value),
            Err(error) => no_json(&text, &error),
        },
        Err(why) => why,
    };
    go_json::with_replacements(bytes).and_then(|text| serde_json::from_slice(&text).ok()).ok_or(why)
}

/// Returns Go's message, the position, and a hint if the mistake is a common one.
fn no_json(text: &str, error: &serde_json::Error) -> String {
    let said = go_json::sentence(text.as_bytes(), error);
    let said = said.split(" at line ").next().unwrap_or_default();
    let before = || go_json::before(text.as_bytes(), error).trim_ascii_end();
    let hint = match go_json::character(text.as_bytes(), error).filter(|_| error.is_syntax()) {
        Some('}' | ']') if before().ends_with(b",") => ": there is a comma too many before it",
        Some('/' | '#') => ": JSON has no comments",
        _ => "",
    };
    format!("{said} at line {} column {}{hint}", error.line(), error.column())
}

/// Checks one definition in an HTTP body.
///
/// # Errors
/// Go's messages for bodies with an unknown field or a wrong type.
pub fn parse_body(keys: &'static [Key], value: &mut Value) -> Result<(), String> {
    // Go reads null as a definition whose fields are all zero.
    if value.is_null() {
        *value = Value::Object(serde_json::Map::new());
    }
    let problems = schema::check(keys, Spelling::Http, value);
    match (problems.unknown.first(), problems.types.first(), problems.missing.first()) {
        (Some(path), ..) => {
            let name = path.rsplit('.').next().unwrap_or(path);
            // Files have their definitions inside such an object.
            let is_file = ["service", "check"].contains(&path.as_str());
            Err(format!("json: unknown field {name:?}{}", if is_file { ": send only what is inside it" } else { "" }))
        }
        (_, Some(why), _) => Err(why.clone()),
        (.., Some(path)) => Err(format!("{path} is not implemented yet by lictor")),
        _ => Ok(()),
    }
}

fn verdict(problems: Problems) -> Result<(), String> {
    let reasons = reasons(&problems);
    if reasons.is_empty() {
        return Ok(());
    }
    // Consul checks types before it looks for unknown keys.
    if !problems.types.is_empty() {
        let lines: Vec<String> = reasons.iter().map(|why| format!("* {why}")).collect();
        return Err(format!("{} error(s) decoding:\n\n{}", lines.len(), lines.join("\n")));
    }
    Err(several(&reasons))
}

/// Returns messages about wrong types or, if all types are right, about keys that are unknown or not supported yet.
fn reasons(problems: &Problems) -> Vec<String> {
    if !problems.types.is_empty() {
        return problems.types.clone();
    }
    let unknown = problems.unknown.iter().map(|path| format!("invalid config key {path}"));
    let missing = problems.missing.iter().map(|path| format!("config key {path} is not implemented yet by lictor"));
    unknown.chain(missing).collect()
}

/// Returns the file itself, or the files in a directory ordered by name.
pub fn expand(path: &Path) -> Result<Vec<PathBuf>, String> {
    let failed = |path: &Path, error: io::Error| {
        format!("config: Open failed on {0}. open {0}: {1}", path.display(), reason(&error))
    };
    if !fs::metadata(path).map_err(|error| failed(path, error))?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path).map_err(|error| failed(path, error))? {
        let file = entry.map_err(|error| failed(path, error))?.path();
        // Links to files are followed. Subdirectories are ignored.
        if fs::metadata(&file).map_err(|error| failed(&file, error))?.is_file() {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}

pub fn read(path: &Path) -> Result<Vec<u8>, String> {
    let failed = |error: io::Error| format!("config: ReadFile failed on {}: {}", path.display(), reason(&error));
    // Pipes and devices do not know their length, so count what is read.
    let mut text = Vec::new();
    fs::File::open(path).and_then(|file| file.take(MAX_FILE + 1).read_to_end(&mut text)).map_err(failed)?;
    if text.len() as u64 > MAX_FILE {
        return Err(format!("config: {} is larger than {MAX_FILE} bytes", path.display()));
    }
    Ok(text)
}

fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "no such file or directory".to_owned(),
        io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        _ => error.to_string(),
    }
}

/// The values that flags set in the configuration.
#[derive(Clone, Debug)]
pub struct FlagValues {
    /// Lists. They go before the lists in files.
    pub lists: Value,
    /// All other values. They win over files.
    pub scalars: Value,
    /// Settings in HCL. They win over all others.
    pub hcl: Vec<String>,
}

impl Default for FlagValues {
    fn default() -> Self {
        FlagValues { lists: json!({}), scalars: json!({}), hcl: Vec::new() }
    }
}

#[cfg(test)]
mod tests;
