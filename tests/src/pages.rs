//! Runs the commands of the documentation as they are printed, on machines of their own.

mod output;
pub mod stand_ins;

use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    net::Ipv4Addr,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

pub use output::has_lines;
use rustix::process::Signal;

use crate::{
    Result,
    cli::Outcome,
    hosts::{Host, Switch},
    peers::root,
    process::Process,
    subject::Program,
    wait,
};

/// Everything on these pages takes a few seconds at most. The limit is higher, because the machine may also be
/// compiling.
const STEP_TIMEOUT: Duration = Duration::from_secs(40);
/// How long a problem must last before an alert, by default.
const ALERT_DELAY: Duration = Duration::from_secs(30);
/// The machine on which the reader runs `lictor setup`.
const FIRST: &str = "server-1";
/// The cluster directory there. Commands that are not on a page have it as `$CLUSTER`.
const CLUSTER: &str = "/opt/home/.local/share/lictor/cluster";

/// A block of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The line of the page on which it begins.
    pub line: usize,
    /// The language of a file. Blocks with commands have none.
    pub language: Option<String>,
    /// The text without its indentation.
    pub text: String,
}

/// What a test does with the next command or file of a page.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// Runs the command on a machine until it succeeds and prints these words.
    Shows(&'static str, &'static str),
    /// Runs the command on a machine until it succeeds and prints nothing.
    ShowsNothing(&'static str),
    /// Runs the command on a machine until it prints the block that follows it on the page, as [`has_lines`] compares
    /// them. Its exit code does not count.
    Prints(&'static str),
    /// Runs the command once on a machine. It must succeed, and print the block that follows it.
    PrintsAtOnce(&'static str),
    /// The block is an alert or other output that the reader sees elsewhere. Runs this command on a machine until it prints the block.
    IsPrintedBy(&'static str, &'static str),
    /// Runs the command once on each of these machines. It must succeed.
    Runs(&'static [&'static str]),
    /// Starts the command on these machines. It runs until the end of the page, or until it is stopped.
    Starts(&'static [&'static str]),
    /// Writes the file to this path on these machines.
    Writes(&'static [&'static str], &'static str),
    /// Saves the file with this name for server-1, in the cluster directory of `lictor setup`.
    Saves(&'static str),
    /// Checks that an agent on this machine would accept the file as a part of its settings.
    IsValid(&'static str),
    /// The command or file is not used here, for this reason.
    Skips(&'static str),
    /// Not on the page: installs the package on these machines, for a reader with `sudo`.
    HasPackage(&'static [&'static str]),
    /// Not on the page: installs the package on server-1, and runs `sudo lictor setup` there. Guides start with this.
    SetUp,
    /// Not on the page: stops what began with these words, as Ctrl-C does.
    Stops(&'static str),
    /// Not on the page: runs a command on these machines, in place of one that was skipped.
    Instead(&'static [&'static str], &'static str),
    /// Not on the page: starts a command on these machines, in place of one that was skipped.
    StartsInstead(&'static [&'static str], &'static str),
    /// Not on the page: runs a command on a machine until it succeeds and prints these words.
    ShowsInstead(&'static str, &'static str, &'static str),
    /// Not on the page: restarts the agents of these machines one after the other, as systemd does.
    Restarts(&'static [&'static str]),
}

impl Step {
    fn is_printed(self) -> bool {
        use Step::{HasPackage, Instead, Restarts, SetUp, ShowsInstead, StartsInstead, Stops};
        !matches!(
            self,
            HasPackage(_) | SetUp | Instead(..) | Restarts(_) | ShowsInstead(..) | StartsInstead(..) | Stops(_)
        )
    }
}

/// A machine on which the reader of a page works.
struct Machine {
    // Dropped before `host`, on which they run.
    running: Vec<(String, Process)>,
    host: Host,
    name: String,
    /// Commands such as `export`, which also apply to later ones.
    exports: String,
    /// How many programs were started.
    starts: usize,
}

/// Returns the blocks of a page: those between fences, and those that are indented by four spaces or more.
pub fn blocks(page: &str) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    let mut lines = page.lines().enumerate().peekable();
    let mut is_after_blank = true;
    while let Some((number, line)) = lines.next() {
        let inner = line.trim_start();
        let indent = line.len() - inner.len();
        if let Some(language) = inner.strip_prefix("```") {
            let rest = lines.by_ref().map(|(_, line)| line).take_while(|line| line.trim() != "```");
            let text = rest.map(|line| line.get(indent..).unwrap_or_default().to_owned() + "\n").collect();
            let language = Some(language.to_owned()).filter(|language| !matches!(&**language, "sh" | "bash"));
            blocks.push(Block { line: number + 1, language, text });
        } else if is_after_blank && indent >= 4 && !inner.starts_with(['-', '|']) {
            let mut text = format!("{inner}\n");
            while let Some((_, next)) =
                lines.next_if(|(_, next)| next.len() > indent && next[..indent].trim().is_empty())
            {
                text += &next[indent..];
                text.push('\n');
            }
            blocks.push(Block { line: number + 1, language: None, text });
        }
        is_after_blank = line.trim().is_empty();
    }
    blocks
}

/// Returns the commands and files of a page. A command may have several lines, if each but the last ends with `\`, or
/// if it has a here-document that ends with `EOF`.
fn items(page: &str) -> Vec<Block> {
    let mut items = Vec::new();
    for block in blocks(page) {
        if block.language.is_some() {
            items.push(block);
            continue;
        }
        let mut command = String::new();
        let mut first = block.line;
        for (index, line) in block.text.lines().enumerate() {
            if command.is_empty() {
                first = block.line + index;
            }
            command += line;
            if line.ends_with('\\') || (command.contains("<<EOF") && line != "EOF") {
                command.push('\n');
            } else {
                items.push(Block { line: first, language: None, text: std::mem::take(&mut command) });
            }
        }
    }
    items
}

/// A part of a page, with what to do with its commands and files.
#[derive(Clone, Copy, Debug)]
pub struct Part {
    /// The path of the page, from the root of the repository.
    pub page: &'static str,
    /// The heading with which it begins. The first part of a page has none. It ends where the next part begins.
    pub heading: &'static str,
    /// The names of the reader's machines. They have the addresses 10.0.0.1, 10.0.0.2 and so on.
    pub machines: &'static [&'static str],
    /// What to do with each command and file, which begins with the given words.
    pub steps: &'static [(&'static str, Step)],
}

/// "Your first service". Its steps after the first also work with `lictor agent -dev`.
pub const FIRST_SERVICE: Part = Part {
    page: "docs/first-service.md",
    heading: "",
    machines: &["server-1"],
    steps: &[
        ("", Step::SetUp),
        ("python3", Step::Starts(&["server-1"])),
        ("{", Step::Writes(&["server-1"], "web.json")),
        ("lictor services register", Step::Shows("server-1", "Registered service: web")),
        ("dig", Step::Shows("server-1", ".0.0.1")),
        ("dig", Step::Shows("server-1", "8080")),
        ("curl", Step::Shows("server-1", "\"passing\"")),
        ("", Step::Stops("python3")),
        ("dig", Step::ShowsNothing("server-1")),
        ("", Step::Instead(&["server-1"], "curl --fail http://127.0.0.1:8500/ui/")),
        ("lictor services deregister", Step::Shows("server-1", "Deregistered service: web")),
    ],
};

impl Part {
    /// Returns the commands and files of this part. `all` has the other parts of the page.
    fn items(&self, all: &[Part]) -> Result<Vec<Block>> {
        let text = fs::read_to_string(root().join(self.page))?;
        let line = |heading: &str| match text.lines().position(|line| line.trim_start_matches('#').trim() == heading) {
            _ if heading.is_empty() => Ok(0),
            Some(index) => Ok(index + 1),
            None => Err(format!("{}: there is no heading {heading:?}", self.page)),
        };
        let own = line(self.heading)?;
        let begins = all.iter().filter(|part| part.page == self.page).map(|part| line(part.heading));
        let begins = begins.collect::<std::result::Result<Vec<_>, _>>()?;
        let end = begins.iter().copied().filter(|other| *other > own).min().unwrap_or(usize::MAX);
        // The first part also has everything before its heading.
        let begin = if begins.iter().any(|other| *other < own) { own } else { 0 };
        Ok(items(&text).into_iter().filter(|item| (begin..end).contains(&item.line)).collect())
    }

    /// Follows this part word by word. `all` has the other parts of the page. Returns how long it took.
    ///
    /// # Errors
    /// A command fails, or the page and the steps differ. The text names the line of the page.
    pub fn follow(&self, all: &[Part]) -> Result<Duration> {
        self.follow_with(all, &[])
    }

    /// Follows this part, and then the `next` ones on the same machines. Returns how long it took.
    ///
    /// # Errors
    /// As [`Part::follow`].
    pub fn follow_with(&self, all: &[Part], next: &[Part]) -> Result<Duration> {
        let switch = Switch::new()?;
        let mut machines = BTreeMap::new();
        for (number, name) in (1..).zip(self.machines) {
            machines.insert((*name).to_owned(), Machine::new(&switch, number, name)?);
        }
        let start = Instant::now();
        [self].into_iter().chain(next).try_for_each(|part| part.take_steps(all, &mut machines))?;
        Ok(start.elapsed())
    }

    fn take_steps(&self, all: &[Part], machines: &mut BTreeMap<String, Machine>) -> Result<()> {
        let page = self.page;
        let mut items = self.items(all)?.into_iter();
        let mut previous = "the start".to_owned();
        for (number, (words, step)) in (1..).zip(self.steps) {
            let item = if step.is_printed() { items.next() } else { None };
            let place = item.as_ref().map_or(page.to_owned(), |item| format!("{page}:{}", item.line));
            let text = item.map_or(String::new(), |item| item.text);
            if !text.starts_with(words) {
                return Err(
                    format!("{place}: expected {words:?}, found {text:?}: update the steps of this page").into()
                );
            }
            let output = match step {
                Step::Prints(_) | Step::PrintsAtOnce(_) => {
                    let next = items.next().filter(|item| item.language.is_some());
                    next.ok_or_else(|| format!("{place}: no output follows {text:?}"))?.text
                }
                _ => String::new(),
            };
            let current = format!("step {number}, {text} {step:?}");
            take(machines, &text, &output, *step)
                .map_err(|error| format!("{place}: {current}, after {previous}: {error}"))?;
            previous = current;
            if let Step::Skips(why) = step {
                crate::skip::in_manual(&format!("{place}: `{}`: {why}", text.lines().next().unwrap_or_default()));
            }
        }
        match items.next() {
            None => Ok(()),
            Some(Block { line, text, .. }) => {
                Err(format!("{page}:{line}: no test runs {text:?}: add it to the steps of this page").into())
            }
        }
    }
}

/// Takes a step. `text` is its command or file, and `output` is what the page shows for [`Step::Prints`].
fn take(all: &mut BTreeMap<String, Machine>, text: &str, output: &str, step: Step) -> Result<()> {
    let mut each = |names: &[&str], work: &mut dyn FnMut(&mut Machine) -> Result<()>| {
        names.iter().try_for_each(|name| work(all.get_mut(*name).ok_or_else(|| format!("no machine {name}"))?))
    };
    match step {
        Step::Shows(name, words) => each(&[name], &mut |machine| machine.shows(text, |out| out.contains(words))),
        Step::ShowsNothing(name) => each(&[name], &mut |machine| machine.shows(text, str::is_empty)),
        Step::Prints(name) => each(&[name], &mut |machine| machine.prints(text, output, STEP_TIMEOUT)),
        Step::PrintsAtOnce(name) => each(&[name], &mut |machine| machine.prints_at_once(text, output)),
        Step::IsPrintedBy(name, command) => {
            each(&[name], &mut |machine| machine.prints(command, text, ALERT_DELAY + STEP_TIMEOUT))
        }
        Step::Runs(names) => each(names, &mut |machine| machine.run(text)),
        Step::Starts(names) => each(names, &mut |machine| machine.start(text)),
        Step::Writes(names, path) => each(names, &mut |machine| machine.write(path, text)),
        Step::Saves(file) => each(&[FIRST], &mut |machine| machine.write(&format!("{CLUSTER}/{FIRST}/{file}"), text)),
        Step::HasPackage(names) => each(names, &mut Machine::install_package),
        Step::SetUp => each(&[FIRST], &mut |machine| {
            machine.install_package()?;
            machine.run("sudo lictor setup")
        }),
        Step::IsValid(name) => each(&[name], &mut |machine| {
            machine.write("part/a.hcl", "data_dir = \"/var/lib/lictor\"\nbind_addr = \"10.0.0.1\"\n")?;
            machine.write("part/b.hcl", text)?;
            machine.run("lictor validate part")
        }),
        Step::Instead(names, command) => each(names, &mut |machine| machine.run(command)),
        Step::StartsInstead(names, command) => each(names, &mut |machine| machine.start(command)),
        Step::ShowsInstead(name, command, words) => {
            each(&[name], &mut |machine| machine.shows(command, |out| out.contains(words)))
        }
        Step::Restarts(names) => each(names, &mut Machine::restart),
        Step::Stops(words) => all.values_mut().try_for_each(|machine| machine.stop(words)),
        Step::Skips(_) => Ok(()),
    }
}

/// Whether a command is only `cd DIRECTORY`.
fn is_change_of_directory(text: &str) -> bool {
    text.strip_prefix("cd ").is_some_and(|rest| !rest.contains(char::is_whitespace))
}

impl Machine {
    /// Makes a machine with its own `/etc`, `/usr/local/bin`, `/var/lib` and `/var/log`, where `lictor` and the real
    /// `consul` are installed.
    fn new(switch: &Switch, number: u8, name: &str) -> Result<Self> {
        let host = switch.host(Ipv4Addr::new(10, 0, 0, number))?;
        let program = fs::canonicalize(Program::Lictor.program()?)?;
        for folder in ["bin", "home/.cargo/bin", "work"] {
            fs::create_dir_all(host.opt.join(folder))?;
        }
        for place in ["bin/lictor", "home/.cargo/bin/lictor"] {
            std::os::unix::fs::symlink(&program, host.opt.join(place))?;
        }
        std::os::unix::fs::symlink(fs::canonicalize(Program::Consul.program()?)?, host.opt.join("bin/consul"))?;
        // Copies between these machines, because they have no SSH server. The default place is where the reader works.
        let hosts = host.opt.parent().and_then(|host| host.parent()).ok_or("a host has no folder")?;
        let copy = format!(
            "#!/bin/sh\nset -e\n[ \"$1\" = -r ]\nto=${{3#*@}}\naddress=${{to%%:*}}\nplace=${{to#*:}}\n\
             to={}/host${{address##*.}}/opt${{place:-/work}}\nmkdir -p \"$to\"\ncp -r \"$2\" \"$to\"\n",
            hosts.display()
        );
        let scp = host.opt.join("bin/scp");
        fs::write(&scp, copy)?;
        fs::set_permissions(&scp, Permissions::from_mode(0o755))?;
        let mut machine =
            Machine { running: Vec::new(), host, name: name.to_owned(), exports: String::new(), starts: 0 };
        machine.run(
            "cp -a /etc /opt/etc && mount --bind /opt/etc /etc && mount --bind /opt/bin /usr/local/bin && \
             mount -t tmpfs none /var/lib && mount -t tmpfs none /var/log",
        )?;
        Ok(machine)
    }

    fn install_package(&mut self) -> Result<()> {
        use stand_ins::{PACKAGE, SYSTEMD, USE_WRAPPERS, USERS};
        let cluster = format!("export CLUSTER={CLUSTER}");
        [SYSTEMD, PACKAGE, USERS, USE_WRAPPERS, &cluster].into_iter().try_for_each(|command| self.run(command))
    }

    fn command(&self, text: &str) -> Command {
        let mut command = self.host.command("unshare");
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("HOME", "/opt/home").env("PATH", format!("/usr/local/bin:{path}"));
        let text = format!("hostname {}\ncd /opt/work\n{}{text}", self.name, self.exports);
        command.args(["--uts", "sh", "-c", &text]);
        command
    }

    fn outcome(&self, text: &str) -> Result<Outcome> {
        Outcome::of(&mut self.command(text))
    }

    fn run(&mut self, text: &str) -> Result<()> {
        if let Some((name, _)) = text.strip_prefix("export ").and_then(|rest| rest.split_once("=$(")) {
            // Later commands get the value, so that the command in it runs only once.
            let Outcome { out: value, err, .. } = self.outcome(&format!("{text}\nprintf %s \"${name}\""))?;
            wait::check(!value.is_empty(), || format!("{name} is empty: {err}"))?;
            self.exports += &format!("export {name}='{}'\n", value.replace('\'', r"'\''"));
            return Ok(());
        }
        self.outcome(text)?.success()?;
        if text.starts_with("export ") || is_change_of_directory(text) {
            self.exports += &format!("{text}\n");
        }
        Ok(())
    }

    fn shows(&mut self, text: &str, is_right: impl Fn(&str) -> bool) -> Result<()> {
        wait::until("the right output", STEP_TIMEOUT, || {
            let outcome = self.outcome(text)?.success()?;
            wait::check(is_right(outcome.out.trim()), || outcome.text())
        })
    }

    fn prints(&mut self, text: &str, lines: &str, limit: Duration) -> Result<()> {
        wait::until("the output on the page", limit, || {
            let printed = self.outcome(text)?.text();
            has_lines(&printed, lines)?;
            println!("{}$ {text}\n{printed}", self.name);
            Ok(())
        })
    }

    fn prints_at_once(&mut self, text: &str, lines: &str) -> Result<()> {
        let Outcome { out, err, .. } = self.outcome(text)?.success()?;
        let printed = err + &out;
        println!("{}$ {text}\n{printed}", self.name);
        has_lines(&printed, lines)
    }

    fn start(&mut self, text: &str) -> Result<()> {
        self.starts += 1;
        let log = self.host.opt.join(format!("log-{}", self.starts));
        let title = format!("{}: {text}", self.name);
        // A program that a shell has started in the background ignores Ctrl-C, and so do all that it starts.
        let command = self.command(&format!("exec env --default-signal=INT {text}"));
        let process = Process::start(&title, command, &log)?;
        self.running.push((text.to_owned(), process));
        Ok(())
    }

    /// Restarts the agent, and waits until it knows the leader.
    fn restart(&mut self) -> Result<()> {
        for index in 0..self.running.len() {
            let (text, process) = &mut self.running[index];
            if text.starts_with("lictor agent") {
                process.signal(Signal::TERM)?;
                process.wait(STEP_TIMEOUT)?;
                let (text, _) = self.running.remove(index);
                self.start(&text)?;
                return self.shows("curl -s http://127.0.0.1:8500/v1/status/leader", |leader| leader.contains(":8300"));
            }
        }
        Err("no agent runs here".into())
    }

    fn stop(&mut self, words: &str) -> Result<()> {
        for (text, process) in &mut self.running {
            if text.starts_with(words) {
                process.signal(Signal::INT)?;
                process.wait(STEP_TIMEOUT)?;
            }
        }
        self.running.retain(|(text, _)| !text.starts_with(words));
        Ok(())
    }

    /// Writes a file. `KEY` stands for a gossip key, which the reader has to insert.
    fn write(&mut self, path: &str, text: &str) -> Result<()> {
        const KEY: &str = "\"pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=\"";
        // A relative path is one in the folder where the reader works.
        let place = PathBuf::from("/opt/work").join(path);
        let place = match place.strip_prefix("/opt") {
            Ok(below) => self.host.opt.join(below),
            Err(_) => self.host.opt.join(place.strip_prefix("/")?),
        };
        fs::create_dir_all(place.parent().ok_or("a file without a folder")?)?;
        Ok(fs::write(place, text.replace("\"KEY\"", KEY))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_files_are_found() {
        let page =
            "Run:\n\n    a -x \\\n      -y\n    b\n\n1. Then:\n\n       c\n\n```json\n{}\n```\n\n- x\n    more text\n";
        let found: Vec<_> = items(page).into_iter().map(|item| (item.line, item.language, item.text)).collect();
        let json = Some("json".to_owned());
        let line = |number, text: &str| (number, None, text.to_owned());
        assert_eq!(found, [line(3, "a -x \\\n  -y"), line(5, "b"), line(9, "c"), (11, json, "{}\n".into())]);
    }

    #[test]
    fn a_here_document_is_part_of_its_command() {
        let found: Vec<_> =
            items("```sh\ncat > a <<EOF\nb\n\nEOF\nc\n```\n").into_iter().map(|item| item.text).collect();
        assert_eq!(found, ["cat > a <<EOF\nb\n\nEOF", "c"]);
    }
}
