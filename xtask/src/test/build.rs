//! Builds the test programs and the programs that they start, and returns their paths.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde_json::Value;

use super::{
    areas::{Area, COMPUTING, Module, OTHER_CRATES, SERVER_CRATES},
    strictness,
};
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
const WORKSPACE: [&str; 4] = ["--locked", "--workspace", "--exclude", "agent-log"];

/// The small programs that the cross-crate tests start.
pub const HELPERS: [&str; 6] = ["--package", "agent-log", "--package", "agent-clock", "--package", "agent-names"];

/// Adds the cross-crate tests that only `--long` runs.
pub const LONG: [&str; 2] = ["--features", "agent-tests/long"];

/// The tests with which cargo also builds the program `lictor`, because they start it.
const COMMANDS: &str = "commands";

/// The only crate whose tests mostly wait, for Raft's elections.
const WAITING_CRATE: &str = "agent-store";

/// The crates of the test harness.
const HARNESS: [&str; 2] = ["agent-testbed", "agent-tests"];

/// A built program of tests, or one module of it.
#[derive(Clone, Debug)]
pub struct Built {
    /// The name of its package, followed by that of its module, or of its target unless that is the library.
    pub title: String,
    /// The area whose cross-crate tests it has.
    area: Option<Area>,
    /// The only module of it that runs.
    pub module: Option<&'static Module>,
    /// The program.
    pub path: PathBuf,
    /// Its package's folder, where it runs.
    pub folder: PathBuf,
}

impl Built {
    /// A program that is never run, with the tests of the module `title`, or else of a crate.
    #[cfg(test)]
    pub fn stand_in(title: &str) -> Built {
        let (path, folder) = (PathBuf::new(), PathBuf::new());
        Built { title: title.to_owned(), area: None, module: Module::find(title), path, folder }
    }

    /// Seconds that it usually takes.
    pub fn seconds(&self) -> u32 {
        match (self.module, self.title.as_str()) {
            (Some(module), _) => module.seconds,
            (None, WAITING_CRATE) => 100,
            (
                None,
                "agent-core" | "agent-daemon" | "agent-devices" | "agent-embedded" | "agent-monitor" | "agent-server",
            ) => 40,
            (None, "agent-core vectors") => 30,
            (None, _) => 10,
        }
    }

    /// Whether it keeps a processor busy for much of its time.
    pub fn computes(&self) -> bool {
        match self.module {
            Some(module) => COMPUTING.contains(&module.name),
            None => self.title != WAITING_CRATE,
        }
    }

    /// The command that runs its tests.
    ///
    /// # Errors
    /// When the program has no test of its module.
    pub fn command(&self) -> Result<Command> {
        let mut command = Command::new(&self.path);
        command.current_dir(&self.folder).env("CARGO_MANIFEST_DIR", &self.folder);
        if let Some(module) = self.module {
            // A filter would also match in the middle of other names.
            let list = shell::output(Command::new(&self.path).arg("--list")).unwrap_or_default();
            let names = tests_of(module.name, &list);
            if names.is_empty() {
                let (program, name) = (self.path.display(), module.name);
                return Err(format!("{program} lists no test of {name}: does its main.rs have `mod {name};`?").into());
            }
            command.arg("--exact").args(names);
        }
        Ok(command)
    }
}

/// A cargo command for the whole workspace. With `lints`, if the run is [strict](strictness), clippy's driver compiles our
/// crates, and a warning is an error. That spares a run of `cargo clippy`, which would check them and all dependencies a
/// second time.
pub fn workspace(words: &[&str], lints: bool) -> Command {
    let mut command = cargo(words);
    command.args(WORKSPACE).args(FEATURES);
    if lints && strictness::is_strict() {
        command.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver").env("CLIPPY_ARGS", "-Dwarnings");
    }
    command
}

/// Whether building the tests also lints them. Only a build of all areas does so: other runs leave crates out or
/// measure times, and clippy's driver generates slower code than rustc.
pub fn includes_lints(areas: &[Area]) -> bool {
    areas == Area::ALL
}

/// Builds the tests of the crates in `areas`, and the cross-crate tests `modules`. With `long`, their programs also have
/// the long modules.
///
/// # Errors
/// When something does not compile.
pub fn build(areas: &[Area], modules: &[&'static Module], long: bool) -> Result<Vec<Built>> {
    let has = |area: Area| areas.contains(&area);
    let mut built = Vec::new();
    if areas == Area::ALL {
        built.extend(tests(&[], long, includes_lints(areas))?);
    } else {
        if has(Area::Core) {
            built.extend(run("tests of the core are built", cargo(&["test", "--locked", "--package", "agent-core"]))?);
        }
        let mut targets = Vec::new();
        if has(Area::Servers) || has(Area::Cli) || has(Area::Boards) {
            targets.push("--lib");
        }
        let programs: BTreeSet<&str> = modules.iter().map(|module| module.area.name()).collect();
        targets.extend(programs.into_iter().flat_map(|name| ["--test", name]));
        if !targets.is_empty() {
            targets.extend(["--test", COMMANDS]);
            built.extend(tests(&targets, long, false)?);
        }
        let wanted = |built: &Built| match built.title.as_str() {
            "agent-core" => has(Area::Core),
            "agent-embedded" => has(Area::Boards),
            "agent-linear" => has(Area::Servers),
            "agent-std commands" => has(Area::Cli),
            name if SERVER_CRATES.contains(&name) || HARNESS.contains(&name) => has(Area::Servers),
            name if OTHER_CRATES.contains(&name) => has(Area::Cli),
            _ => built.area.is_some() || has(Area::Core),
        };
        built.retain(wanted);
        if has(Area::Lints) {
            // They check the links of the docs, and the workflows.
            built.extend(run("tests of xtask are built", cargo(&["test", "--locked", "--package", "xtask"]))?);
        }
    }
    let (programs, mut built): (Vec<_>, Vec<_>) = built.into_iter().partition(|built| built.area.is_some());
    for &module in modules {
        let program = programs.iter().find(|program| program.area == Some(module.area));
        let program = program.ok_or_else(|| format!("cargo has built no program for the module {}", module.name))?;
        built.push(Built { title: format!("agent-tests {}", module.name), module: Some(module), ..program.clone() });
    }
    Ok(built)
}

/// Builds the small programs that the cross-crate tests start. Their agent is built with [`COMMANDS`].
///
/// # Errors
/// When something does not compile.
pub fn build_started() -> Result<()> {
    step("what tests start beside it", cargo(&["build", "--locked"]).args(HELPERS))
}

/// The tests of `module` in what a test program prints with `--list`.
fn tests_of<'a>(module: &str, list: &'a str) -> Vec<&'a str> {
    let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
    names.filter(|name| name.split("::").next() == Some(module)).collect()
}

fn tests(targets: &[&str], long: bool, lints: bool) -> Result<Vec<Built>> {
    let mut command = workspace(&["test"], lints);
    command.args(targets);
    if long {
        command.args(LONG);
    }
    run(if lints && strictness::is_strict() { "tests are built and linted" } else { "tests are built" }, command)
}

/// Runs cargo without starting the tests, and reads what it has built.
fn run(title: &str, mut command: Command) -> Result<Vec<Built>> {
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
    let target = message["target"]["name"].as_str()?;
    let kind = message["target"]["kind"][0].as_str()?;
    // The id of a package ends with its name and version, or only with its version if its folder has the same name.
    let id = message["package_id"].as_str()?.rsplit(['/', '#']).find(|part| part.starts_with(char::is_alphabetic))?;
    let package = id.split('@').next()?;
    let title = match kind {
        "lib" => package.to_owned(),
        _ => format!("{package} {target}"),
    };
    let area = Area::find(target).ok().filter(|_| package == "agent-tests");
    Some(Built { title, area, module: None, path, folder })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_module_has_only_its_own_tests() {
        let list = "acls::a: test\nacls::inner::b: test\nui_acls::c: test\nacls_2::d: test\n\n4 tests, 0 benchmarks";
        assert_eq!(tests_of("acls", list), ["acls::a", "acls::inner::b"]);
    }

    #[test]
    fn programs_are_read_from_cargos_messages() {
        let mut message = json!({
            "reason": "compiler-artifact", "profile": { "test": true }, "executable": "/t/deps/boards-1",
            "manifest_path": "/w/tests/Cargo.toml", "package_id": "path+file:///w/tests#agent-tests@0.1.0", "target": { "name": "boards", "kind": ["test"] },
        });
        let built = read(&message).unwrap();
        assert_eq!((built.title.as_str(), built.area), ("agent-tests boards", Some(Area::Boards)));
        assert_eq!((built.path, built.folder), ("/t/deps/boards-1".into(), "/w/tests".into()));
        message["package_id"] = "path+file:///w/agent-core#0.1.0".into();
        message["target"] = json!({ "name": "agent_core", "kind": ["lib"] });
        assert_eq!(read(&message).unwrap().title, "agent-core");
        message["executable"] = Value::Null;
        assert!(read(&message).is_none());
    }
}
