//! Runs commands as a user does, and checks what they print.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    net::SocketAddr,
    panic::Location,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

use crate::{Result, cluster::SETTLE_TIMEOUT, subject::Program, wait};

/// A program with a working directory and an environment, like a user's shell.
#[derive(Clone, Debug)]
pub struct Cli {
    /// The absolute path of the program.
    pub program: PathBuf,
    folder: PathBuf,
    variables: BTreeMap<&'static str, OsString>,
}

/// How a command has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Its exit code, or -1 if a signal has ended it.
    pub code: i32,
    /// Its standard output.
    pub out: String,
    /// Its standard error.
    pub err: String,
}

/// The arguments of a command: a list, or a line that is split at white space.
pub trait Args {
    /// Returns each argument.
    fn words(&self) -> Vec<&str>;
}

impl Cli {
    /// Runs `program` in `folder`.
    pub fn new(program: &Path, folder: &Path) -> Self {
        Cli { program: program.to_owned(), folder: folder.to_owned(), variables: BTreeMap::new() }
    }

    /// Runs another program instead. Fails if that can be neither found nor built.
    pub fn with_program(self, kind: Program) -> Result<Self> {
        Ok(Cli { program: std::path::absolute(kind.program()?)?, ..self })
    }

    /// Sends requests to the agent with this HTTP port.
    pub fn at(self, address: SocketAddr) -> Self {
        self.with_variable("CONSUL_HTTP_ADDR", address.to_string())
    }

    /// Uses this token, or none if it is empty.
    pub fn with_token(self, token: &str) -> Self {
        self.with_variable("CONSUL_HTTP_TOKEN", token)
    }

    /// Sets an environment variable, or unsets it if the value is empty.
    pub fn with_variable(mut self, name: &'static str, value: impl AsRef<OsStr>) -> Self {
        self.variables.insert(name, value.as_ref().to_owned());
        self
    }

    /// Returns a command that has not been started.
    pub fn command(&self, args: &(impl Args + ?Sized)) -> Command {
        let mut command = Command::new(&self.program);
        command.args(args.words()).current_dir(&self.folder);
        // Settings in the user's environment must not change a test.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CONSUL_")) {
            command.env_remove(name);
        }
        for (name, value) in &self.variables {
            match value.is_empty() {
                true => command.env_remove(name),
                false => command.env(name, value),
            };
        }
        command
    }

    /// Runs a command, whatever its exit code.
    pub fn outcome(&self, args: &(impl Args + ?Sized)) -> Result<Outcome> {
        Outcome::of(&mut self.command(args))
    }

    /// Runs a command that must succeed. Returns its output, followed by its warnings.
    pub fn run(&self, args: &(impl Args + ?Sized)) -> Result<String> {
        Ok(self.outcome(args)?.success()?.text())
    }

    /// Runs a command that must succeed, and parses its output as JSON.
    pub fn json(&self, args: &(impl Args + ?Sized)) -> Result<Value> {
        Ok(serde_json::from_str(&self.outcome(args)?.success()?.out)?)
    }

    /// Repeats a command until it succeeds and its output has all `parts`. Returns that output.
    pub fn wait_for(&self, args: &(impl Args + ?Sized), parts: &[&str]) -> Result<String> {
        wait::until(&format!("{parts:?} from {:?}", args.words()), SETTLE_TIMEOUT, || {
            let out = self.outcome(args)?.success()?.out;
            parts.iter().try_for_each(|part| has(&out, part))?;
            Ok(out)
        })
    }
}

impl Outcome {
    /// Runs a command. Only fails if it cannot be started.
    pub fn of(command: &mut Command) -> Result<Self> {
        let output = command.output().map_err(|error| format!("{:?}: {error}", command.get_program()))?;
        let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        Ok(Outcome { code: output.status.code().unwrap_or(-1), out, err })
    }

    /// Returns its output, followed by its errors and warnings.
    pub fn text(&self) -> String {
        format!("{}{}", self.out, self.err)
    }

    /// Fails with all its text, unless its exit code is 0.
    pub fn success(self) -> Result<Self> {
        wait::check(self.code == 0, || self.text())?;
        Ok(self)
    }
}

/// Runs any command, which must succeed. Returns its standard output.
pub fn output(command: &mut Command) -> Result<String> {
    let outcome = Outcome::of(command)?.success();
    Ok(outcome.map_err(|error| format!("{command:?}: {error}"))?.out)
}

/// Checks that `text` contains `part`. The error names the caller's line.
#[track_caller]
pub fn has(text: &str, part: &str) -> Result<()> {
    let caller = Location::caller();
    wait::check(text.contains(part), || format!("{caller}: {part:?} is not in: {text}"))
}

/// Checks that a command or a request has failed, with a message that contains `why`.
#[track_caller]
pub fn is_refused<T>(result: Result<T>, why: &str) -> Result<()> {
    match result {
        Ok(_) => Err(format!("{}: it has succeeded instead of failing with {why:?}", Location::caller()).into()),
        Err(error) => has(&error.to_string(), why),
    }
}

impl Args for str {
    fn words(&self) -> Vec<&str> {
        self.split_whitespace().collect()
    }
}

impl Args for String {
    fn words(&self) -> Vec<&str> {
        self.as_str().words()
    }
}

impl<T: AsRef<str>> Args for [T] {
    fn words(&self) -> Vec<&str> {
        self.iter().map(T::as_ref).collect()
    }
}

impl<T: AsRef<str>, const N: usize> Args for [T; N] {
    fn words(&self) -> Vec<&str> {
        self.as_slice().words()
    }
}

impl<T: AsRef<str>> Args for Vec<T> {
    fn words(&self) -> Vec<&str> {
        self.as_slice().words()
    }
}
