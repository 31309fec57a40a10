//! `completion` and `man`: generate shell completions and man pages for packages, from the same description as the
//! usage texts. Shells can also ask the program itself, as they ask Consul's.

use agent_base::product::Product;
use clap::{
    ArgMatches, Command,
    builder::{Resettable, StyledStr},
};
use clap_complete::Shell;
use clap_mangen::Man;

use super::{
    CommandKind, Spec, commands,
    context::{Context, Outcome, single},
    flags,
};

pub(super) const COMPLETION: Spec = Spec {
    path: "completion",
    synopsis: "Prints a shell completion script",
    usage: "SHELL",
    about: "Prints a completion script for bash, elvish, fish, powershell or zsh.\n\n\
            $ {cmd} completion bash > /etc/bash_completion.d/{cmd}",
    kind: CommandKind::Leaf { flags: |command| command, run: completion },
    ours: true,
};

pub(super) const MAN: Spec = Spec {
    path: "man",
    synopsis: "Writes manual pages into a directory",
    usage: "DIRECTORY",
    about: "Writes one manual page per command into a directory, and creates the directory if it is missing.",
    kind: CommandKind::Leaf { flags: |command| command, run: man },
    ours: true,
};

/// Returns all commands as one tree for clap.
fn tree(product: Product) -> Command {
    let root = Command::new(product.command())
        .about("One agent for service discovery, health checking and key/value storage")
        .version(product.version());
    with_children(root, "")
}

/// Adds all commands below `path` to `command`, which has that path.
fn with_children(command: Command, path: &str) -> Command {
    let children =
        commands().iter().filter(|child| child.path.rsplit_once(' ').map_or("", |(parent, _)| parent) == path);
    children.fold(command, |command, child| command.subcommand(with_children(child.command(), child.path)))
}

fn completion(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let name = single(&flags::values(matches, "args"), "Missing SHELL argument")?;
    let shell: Shell = name
        .parse()
        .map_err(|_| format!("Unknown shell {name:?}: choose one of bash, elvish, fish, powershell, zsh"))?;
    let command = context.product.command();
    let asks = format!("complete -o default -C {command}");
    let script = match shell {
        // These shells ask the program, which knows that its flags begin with one dash.
        Shell::Bash => format!("{asks} {command}\n"),
        Shell::Zsh => format!(
            "#compdef {command}\nautoload -U +X bashcompinit && bashcompinit\n{asks} {command}\n\
             # zsh reads this as a function when the first completion is wanted.\n\
             if [[ $funcstack[1] = _{command} ]]; then _bash_{asks}; fi\n"
        ),
        Shell::Fish => format!(
            "function __complete_{command}\n    set -lx COMP_LINE (commandline -cp)\n    {command} {command} (commandline -ct)\nend\n\
             complete -c {command} -a '(__complete_{command})'\n"
        ),
        _ => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut tree(context.product), command, &mut script);
            String::from_utf8_lossy(&script).into_owned()
        }
    };
    let _ = context.out.write_all(script.as_bytes());
    Ok(())
}

/// Completes the command line that a shell has in the variable `COMP_LINE`, and returns true. If there is none, nobody
/// asks, and this returns false.
///
/// Debian's package of Consul and `consul -autocomplete-install` set up bash and zsh with `complete -C consul consul`,
/// and fish with a function that does the same.
///
/// `args` are those of this protocol: the name of the program, the word to complete, and the word before it.
pub(super) fn answer_shell(context: &mut Context<'_>, args: &[String]) -> bool {
    let Some(line) = (context.env)("COMP_LINE").filter(|line| !line.is_empty()) else { return false };
    // The cursor may be within the line. What follows it does not matter.
    let cursor = (context.env)("COMP_POINT").and_then(|at| at.parse().ok());
    let line = cursor.and_then(|at: usize| line.get(..at)).unwrap_or(&line);
    let (before, begun) = line.rsplit_once(char::is_whitespace).unwrap_or(("", line));
    let path: Vec<&str> = before.split_whitespace().skip(1).collect();
    // For bash, the value of `-flag=value` is a word of its own. For other shells, it is not.
    let word = args.get(1).map_or(begun, String::as_str);
    for candidate in flag_values(&path, begun, word).unwrap_or_else(|| candidates(context.product, &path, begun)) {
        context.say(&candidate);
    }
    true
}

/// Returns the command that begins with `path`, which may also contain arguments.
fn command_at(path: &str) -> Option<Command> {
    // The arguments of a command stand behind its flags.
    let specs = commands().iter().filter(|spec| path == spec.path || path.starts_with(&format!("{} -", spec.path)));
    specs.max_by_key(|spec| spec.path.len()).map(Spec::command)
}

/// Returns the values that `begun` can become, if it belongs to a flag whose values are known.
fn flag_values(path: &[&str], begun: &str, word: &str) -> Option<Vec<String>> {
    let joined = begun.split_once('=');
    let (flag, value) = joined.or_else(|| Some((*path.last()?, begun)))?;
    let name = flag.strip_prefix('-')?;
    let name = name.strip_prefix('-').unwrap_or(name);
    let command = command_at(&path.join(" "))?;
    let flags = command.get_arguments().find(|known| known.get_long() == Some(name));
    // The value of a boolean flag is never a word of its own.
    let known = flags.filter(|flag| joined.is_some() || !flag.is_require_equals_set())?.get_possible_values();
    let prefix = if word.contains('=') { format!("{flag}=") } else { String::new() };
    let fits = known.iter().map(clap::builder::PossibleValue::get_name).filter(|known| known.starts_with(value));
    let fits: Vec<String> = fits.map(|known| format!("{prefix}{known}")).collect();
    (!known.is_empty()).then_some(fits)
}

/// Returns the subcommands or flags that `begun` can become.
fn candidates(product: Product, path: &[&str], begun: &str) -> Vec<String> {
    let path = path.join(" ");
    let is_shown = |ours: bool| !ours || product == Product::Lictor;
    let mut words = Vec::new();
    if begun.starts_with('-') && path.is_empty() {
        words.extend(["-help".to_owned(), "-version".to_owned()]);
    } else if begun.starts_with('-') {
        if let Some(command) = command_at(&path) {
            let flags = command.get_arguments().filter(|flag| is_shown(flag.is_hide_short_help_set()));
            words.extend(flags.filter_map(|flag| Some(format!("-{}", flag.get_long()?))));
        }
    } else {
        let children = commands().iter().filter(|spec| is_shown(spec.ours));
        words.extend(children.filter_map(|spec| match spec.path.rsplit_once(' ') {
            Some((parent, name)) => (parent == path).then(|| name.to_owned()),
            None => path.is_empty().then(|| spec.path.to_owned()),
        }));
    }
    words.retain(|word| word.starts_with(begun));
    words
}

fn man(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let directory = single(&flags::values(matches, "args"), "Missing DIRECTORY argument")?;
    let mut root = tree(context.product).disable_help_subcommand(true);
    // This gives each command its full name.
    root.build();
    let footer = format!("{} {}", context.product.command(), context.product.version());
    std::fs::create_dir_all(&directory)
        .and_then(|()| write_pages(&root, &footer, &directory))
        .map_err(|error| format!("Cannot write manual pages into {directory:?}: {error}"))?;
    Ok(())
}

/// Writes the page of `command`, and those of all commands below it.
fn write_pages(command: &Command, footer: &str, directory: &str) -> std::io::Result<()> {
    command.get_subcommands().try_for_each(|child| write_pages(child, footer, directory))?;
    // The lines of a paragraph are joined, unless they are indented.
    let about = command.get_long_about().map(|about| about.to_string().replace("\n$ ", "\n    $ "));
    let page = command.clone().long_about(Resettable::from(about.map(StyledStr::from))).mut_args(|arg| {
        if arg.is_positional() {
            // The usage line names the arguments. Among the options, they would be an empty entry.
            arg.hide(true)
        } else {
            // A switch takes `true` and `false` only after `=`.
            let is_switch = arg.is_require_equals_set();
            arg.hide_possible_values(is_switch)
        }
    });
    Man::new(page).source(footer).generate_to(directory).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::run_with;

    #[test]
    fn every_shell_gets_a_script() {
        for shell in ["elvish", "powershell"] {
            let ran = run_with(Product::Lictor, &["completion", shell], &[], "");
            assert_eq!(ran.code, 0);
            for word in ["members", "modify-index", "list-peers"] {
                assert!(ran.out.contains(word), "{shell} {word}");
            }
        }
        for shell in ["bash", "fish", "zsh"] {
            let ran = run_with(Product::Lictor, &["completion", shell], &[], "");
            assert!(ran.code == 0 && ran.out.contains("complete "), "{}", ran.out);
        }
        assert_eq!(run_with(Product::Lictor, &["completion", "csh"], &[], "").code, 1);
    }

    #[test]
    fn the_shell_can_ask_the_program_itself() {
        let ask = |line: &str, cursor: &str| {
            let ran =
                run_with(Product::Consul, &["consul", "", "kv"], &[("COMP_LINE", line), ("COMP_POINT", cursor)], "");
            assert_eq!((ran.code, ran.err.as_str()), (0, ""));
            ran.out
        };
        assert_eq!(ask("consul kv ", "10"), "delete\nexport\nget\nimport\nput\n");
        assert_eq!(ask("consul kv p", "11"), "put\n");
        assert_eq!(ask("consul kv p", ""), "put\n", "fish does not name the cursor");
        assert_eq!(ask("consul  ag --x", "10"), "agent\n");
        assert!(ask("consul ", "7").contains("members\n") && !ask("consul ", "7").contains("device"));
        assert_eq!(ask("consul kv put -stale -tok", "25"), "-token\n-token-file\n");
        assert_eq!(ask("consul -h", "9"), "-help\n");
        for nothing in ["consul", "consul x ", "consul kv put key ", "consul kv put key -", "é"] {
            assert_eq!(ask(nothing, "99"), "", "{nothing}");
        }
    }

    #[test]
    fn known_values_of_flags_are_completed() {
        let ask = |line: &str, word: &str| {
            let ran = run_with(Product::Lictor, &["lictor", word, ""], &[("COMP_LINE", line)], "");
            ran.out
        };
        assert_eq!(ask("lictor members -fo", "-fo"), "-format\n");
        assert_eq!(ask("lictor members -format ", ""), "pretty\njson\n");
        assert_eq!(ask("lictor members -format=j", "j"), "json\n", "as in bash");
        assert_eq!(ask("lictor members --format=j", "--format=j"), "--format=json\n", "as in zsh");
        assert_eq!(ask("lictor members -format=x", "x"), "");
    }

    #[test]
    fn manual_pages_are_written() {
        let directory = std::env::temp_dir().join(format!("lictor-man-{}", std::process::id()));
        let ran = run_with(Product::Lictor, &["man", directory.to_str().unwrap()], &[], "");
        let page = std::fs::read_to_string(directory.join("lictor-members.1"));
        let examples = std::fs::read_to_string(directory.join("lictor-device-setup.1"));
        let deep = directory.join("lictor-operator-raft-recover.1").exists();
        std::fs::remove_dir_all(&directory).unwrap();
        assert_eq!(ran.code, 0, "{}", ran.err);
        let page = page.unwrap();
        assert!(page.contains("detailed") && deep);
        assert!(!page.contains("args") && !page.contains("false"), "{page}");
        assert!(page.contains("pretty"), "the values of other flags are listed: {page}");
        assert!(page.contains(&format!("\"lictor {}\"", Product::Lictor.version())), "{page}");
        assert!(examples.unwrap().matches("\n    $ lictor device setup").count() > 1);
    }
}
