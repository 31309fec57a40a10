//! Builds the test programs and the programs that they start, and returns their paths.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::Stdio,
};

use serde_json::Value;

use super::areas::{Area, OTHER_CRATES, PROGRAMS, SERVER_CRATES};
use crate::shell::{self, Result, cargo, step};

/// All features of the boards' driver that work on a host. All steps use this one set, because any other set would
/// compile the same crates again.
pub const FEATURES: [&str; 2] = [
    "--features",
    "agent-embedded/net,agent-embedded/channel,agent-embedded/names,agent-embedded/http,agent-embedded/coordinates,\
     agent-embedded/aes192,agent-embedded/ipv6,agent-embedded/hal,agent-embedded/watch,agent-embedded/log,\
     agent-embedded/mdns,agent-embedded/persist,agent-embedded/report,agent-embedded/serial,\
     agent-embedded/services,agent-embedded/tls,agent-embedded/update,agent-embedded/usage",
];

/// All crates except the reader of boards' logs, whose features would change the code under test.
pub const WORKSPACE: [&str; 4] = ["--locked", "--workspace", "--exclude", "agent-log"];

/// The tests with which cargo also builds the program `lictor`, because they start it.
const COMMANDS: &str = "commands";

/// A built program of tests.
#[derive(Debug)]
pub struct Built {
    /// The name of its package, followed by the name of its target unless that is the library.
    pub title: String,
    /// The name of its target.
    pub target: String,
    /// Whether it is a program of cross-crate tests, each of which has one file.
    pub across: bool,
    /// The program.
    pub path: PathBuf,
    /// Its package's folder, where it runs.
    pub folder: PathBuf,
}

impl Built {
    /// Whether its tests start programs that [`build_started`] builds.
    pub fn starts_programs(&self) -> bool {
        let is_simulation = PROGRAMS.iter().any(|program| program.name == self.target && program.is_patient());
        self.title == "agent-tests" || self.across && !is_simulation
    }
}

/// Builds the test programs of `areas`, or all of them if `whole` is true.
///
/// # Errors
/// When something does not compile.
pub fn build(areas: &[Area], whole: bool) -> Result<Vec<Built>> {
    let has = |area: Area| areas.contains(&area);
    let across: Vec<&str> = areas.iter().flat_map(|area| area.programs()).map(|program| program.name).collect();
    let mut built = Vec::new();
    if whole {
        built.extend(tests("tests are built", &[])?);
    } else {
        if has(Area::Core) {
            built.extend(run("tests of the core are built", &["test", "--locked", "--package", "agent-core"])?);
        }
        let mut targets = Vec::new();
        if has(Area::Servers) || has(Area::Cli) || has(Area::Boards) {
            targets.push("--lib");
        }
        targets.extend(across.iter().flat_map(|name| ["--test", name]));
        if !targets.is_empty() {
            targets.extend(["--test", COMMANDS]);
            built.extend(tests("tests are built", &targets)?);
        }
        let wanted = |built: &Built| match built.title.as_str() {
            "agent-core" => has(Area::Core),
            "agent-embedded" => has(Area::Boards),
            "agent-linear" | "agent-tests" => has(Area::Servers),
            "agent-std commands" => has(Area::Cli),
            name if SERVER_CRATES.contains(&name) => has(Area::Servers),
            name if OTHER_CRATES.contains(&name) => has(Area::Cli),
            _ => built.across || has(Area::Core),
        };
        built.retain(wanted);
    }
    Ok(built)
}

/// Builds the small programs that the cross-crate tests start. Their agent is built with [`COMMANDS`].
///
/// # Errors
/// When something does not compile.
pub fn build_started() -> Result<()> {
    let helpers = ["--package", "agent-log", "--package", "agent-clock", "--package", "agent-names"];
    step("what tests start beside it", cargo(&["build", "--locked"]).args(helpers))
}

fn tests(title: &str, targets: &[&str]) -> Result<Vec<Built>> {
    let mut words = vec!["test"];
    words.extend(WORKSPACE);
    words.extend(FEATURES);
    words.extend(targets);
    run(title, &words)
}

/// Runs cargo without starting the tests, and reads what it has built.
fn run(title: &str, words: &[&str]) -> Result<Vec<Built>> {
    let mut command = cargo(words);
    command.args(["--no-run", "--message-format", "json-render-diagnostics"]).stdout(Stdio::piped());
    let output = shell::output_of_step(title, &mut command)?;
    let mut seen = BTreeSet::new();
    let lines = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    Ok(lines.filter_map(|message| read(&message)).filter(|built| seen.insert(built.path.clone())).collect())
}

/// Reads a test program from a message of cargo, if the message is about one.
fn read(message: &Value) -> Option<Built> {
    if message["reason"] != "compiler-artifact" || message["profile"]["test"] != true {
        return None;
    }
    let path = PathBuf::from(message["executable"].as_str()?);
    let folder = Path::new(message["manifest_path"].as_str()?).parent()?.to_path_buf();
    let target = message["target"]["name"].as_str()?.to_owned();
    let kind = message["target"]["kind"][0].as_str()?;
    // The id of a package ends with its name and version, or only with its version if its folder has the same name.
    let id = message["package_id"].as_str()?.rsplit(['/', '#']).find(|part| part.starts_with(char::is_alphabetic))?;
    let package = id.split('@').next()?;
    let title = match kind {
        "lib" => package.to_owned(),
        _ => format!("{package} {target}"),
    };
    Some(Built { title, target, across: kind == "test" && package == "agent-tests", path, folder })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn programs_are_read_from_cargos_messages() {
        let mut message = json!({
            "reason": "compiler-artifact", "profile": { "test": true }, "executable": "/t/deps/fleet-1",
            "manifest_path": "/w/tests/Cargo.toml", "package_id": "path+file:///w/tests#agent-tests@0.1.0", "target": { "name": "fleet", "kind": ["test"] },
        });
        let built = read(&message).unwrap();
        assert_eq!((built.title.as_str(), built.across), ("agent-tests fleet", true));
        assert_eq!((built.path, built.folder), ("/t/deps/fleet-1".into(), "/w/tests".into()));
        message["package_id"] = "path+file:///w/agent-core#0.1.0".into();
        message["target"] = json!({ "name": "agent_core", "kind": ["lib"] });
        assert_eq!(read(&message).unwrap().title, "agent-core");
        message["executable"] = Value::Null;
        assert!(read(&message).is_none());
    }
}
