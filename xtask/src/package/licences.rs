//! The licences of all crates in the program. Most of them require that their text goes with it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use serde_json::Value;

use crate::shell::{self, Result, cargo};

/// The beginnings of the names of files with licences and notices.
const NAMES: [&str; 4] = ["LICENSE", "LICENCE", "COPYING", "NOTICE"];

/// The crates by the texts of their licences.
type Crates = BTreeMap<String, BTreeSet<String>>;

/// Returns the texts, each with the crates to which it belongs.
///
/// # Errors
/// When cargo does not know the crates.
pub fn texts(target: &str) -> Result<String> {
    texts_of(&[(&shell::root().join("Cargo.toml"), "agent-std")], &[], target)
}

/// The same for several `programs`, each of which is a manifest and the name of a crate in its workspace. `flags` select features.
///
/// # Errors
/// When cargo does not know the crates.
pub fn texts_of(programs: &[(&Path, &str)], flags: &[&str], target: &str) -> Result<String> {
    let mut crates = Crates::new();
    programs.iter().try_for_each(|program| add_texts(&mut crates, *program, flags, target))?;
    let one = |(text, names): (String, BTreeSet<String>)| {
        format!("{}\n\n{text}\n", names.into_iter().collect::<Vec<_>>().join(", "))
    };
    Ok(crates.into_iter().map(one).collect::<Vec<_>>().join("\n----\n\n"))
}

fn add_texts(crates: &mut Crates, (manifest, name): (&Path, &str), flags: &[&str], target: &str) -> Result<()> {
    let mut metadata = cargo(&["metadata", "--locked", "--format-version=1", "--filter-platform", target]);
    let all = shell::output(metadata.args(flags).arg("--manifest-path").arg(manifest));
    let all = all.ok_or("`cargo metadata` failed")?;
    let all: Value = serde_json::from_str(&all).map_err(|error| format!("`cargo metadata`: {error}"))?;
    let packages = list(&all["packages"]);
    let program = packages.iter().find(|package| package["name"] == name).ok_or(format!("there is no {name}"))?;
    let ids = linked_with(text(&program["id"]), &all["resolve"]["nodes"]);
    for package in packages.iter().filter(|package| ids.contains(text(&package["id"]))) {
        let (name, version) = (text(&package["name"]), text(&package["version"]));
        let folder = Path::new(text(&package["manifest_path"])).parent();
        for file in folder.and_then(|folder| fs::read_dir(folder).ok()).into_iter().flatten().flatten() {
            let file_name = file.file_name().to_string_lossy().to_uppercase();
            if NAMES.iter().any(|begin| file_name.starts_with(begin))
                && let Ok(text) = fs::read_to_string(file.path())
            {
                crates.entry(text.trim().to_owned()).or_default().insert(format!("{name} {version}"));
            }
        }
    }
    Ok(())
}

/// The IDs of a program and everything that it is linked with.
fn linked_with<'a>(program: &'a str, nodes: &'a Value) -> BTreeSet<&'a str> {
    let dependencies: BTreeMap<&str, &Value> =
        list(nodes).iter().map(|node| (text(&node["id"]), &node["deps"])).collect();
    let mut waiting = vec![program];
    let mut found = BTreeSet::new();
    while let Some(id) = waiting.pop() {
        if found.insert(id) {
            let is_linked =
                |dependency: &&Value| list(&dependency["dep_kinds"]).iter().any(|kind| kind["kind"].is_null());
            let linked = dependencies.get(id).into_iter().flat_map(|all| list(all)).filter(is_linked);
            waiting.extend(linked.map(|dependency| text(&dependency["pkg"])));
        }
    }
    found
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
