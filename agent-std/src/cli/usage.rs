//! Usage texts in Consul's two layouts. They are generated from clap's description, which is also used for parsing,
//! completion and man pages.

use std::fmt::Write as _;

use agent_base::product::Product;
use clap::{Arg, Command};

use super::{
    CommandKind, Spec, commands, find,
    flags::{ADVANCED, HTTP, OWN},
    goflags,
    overview::{DEVICE_GROUPS, FIRST_STEPS, GROUPS, summary},
};

/// Maximum width of help texts. Consul's texts have the same width.
const WIDTH: usize = 72;

/// Returns the list of commands. It is printed if there is no command, or an unknown one.
pub fn overview(product: Product) -> String {
    let mut text = product.fill("Usage: {cmd} [--version] [--help] <command> [<args>]\n\n");
    match product {
        Product::Consul => {
            text.push_str("Available commands are:\n");
            list(&mut text, product, "");
            text.push('\n');
        }
        Product::Lictor => {
            groups(&mut text, "", GROUPS);
            text.push_str(FIRST_STEPS);
        }
    }
    text
}

/// Returns the full usage text of a command: the usage line, the description, and the flags or subcommands.
pub fn of(product: Product, spec: &Spec) -> String {
    let mut text = format!("Usage: {} {}", product.command(), spec.path);
    if !spec.usage.is_empty() {
        let _ = write!(text, " {}", spec.usage);
    }
    text.push('\n');
    for paragraph in spec.about.split("\n\n").filter(|paragraph| !paragraph.is_empty()) {
        text.push('\n');
        let paragraph = product.fill(paragraph);
        // Examples stay as they are, and other text is wrapped.
        match paragraph.strip_prefix('$') {
            Some(_) => paragraph.lines().for_each(|line| text.push_str(&format!("      {line}\n"))),
            None => wrap(&mut text, &paragraph, 2),
        }
    }
    match spec.kind {
        CommandKind::Group if spec.path == "device" => {
            text.push('\n');
            groups(&mut text, "device ", DEVICE_GROUPS);
            text.push_str(&product.fill("`{cmd} device COMMAND -h` shows the flags and examples of a command.\n"));
        }
        CommandKind::Group => {
            text.push_str("\nSubcommands:\n");
            list(&mut text, product, spec.path);
        }
        CommandKind::Missing => {}
        CommandKind::Leaf { .. } => {
            let command = spec.command();
            let sections = if product == Product::Lictor { [OWN, ADVANCED, HTTP] } else { [HTTP, OWN, ADVANCED] };
            for heading in sections {
                section(&mut text, product, &command, heading);
            }
        }
    }
    text
}

/// Returns Go's simple list of all flags, which is printed after an invalid flag.
pub fn plain(product: Product, command: &Command) -> String {
    let mut text = "Usage:\n".to_owned();
    for flag in sorted(product, command, None) {
        let _ = write!(text, "  -{}", flag.get_id());
        if !goflags::is_switch(flag) {
            let _ = write!(text, " {}", goflags::kind(flag));
        }
        let _ = writeln!(text, "\n    \t{}", help(flag));
    }
    text
}

/// Appends commands in their groups, with aligned descriptions. Their paths begin with `prefix`.
fn groups(text: &mut String, prefix: &str, groups: &[(&str, &[&str])]) {
    let width = groups.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or(0);
    for (heading, names) in groups {
        let _ = writeln!(text, "{heading}:");
        for name in *names {
            let description = find(&format!("{prefix}{name}")).map(summary).unwrap_or_default();
            let _ = writeln!(text, "    {name:width$}    {}", Product::Lictor.fill(description));
        }
        text.push('\n');
    }
}

/// Appends the commands directly below `parent`, with aligned descriptions.
fn list(text: &mut String, product: Product, parent: &str) {
    let below = |spec: &&Spec| match spec.path.rsplit_once(' ') {
        Some((head, _)) => head == parent,
        None => parent.is_empty(),
    };
    let shown = |spec: &&Spec| below(spec) && (product == Product::Lictor || !spec.ours);
    let mut specs: Vec<&Spec> = commands().iter().filter(shown).collect();
    specs.sort_by_key(|spec| spec.path);
    let last = |spec: &Spec| spec.path.rsplit(' ').next().unwrap_or(spec.path);
    let width = specs.iter().map(|spec| last(spec).len()).max().unwrap_or(0);
    for spec in specs {
        let description = if product == Product::Lictor { summary(spec) } else { spec.synopsis };
        let _ = writeln!(text, "    {:width$}    {}", last(spec), product.fill(description));
    }
}

fn section(text: &mut String, product: Product, command: &Command, heading: &str) {
    for (index, flag) in sorted(product, command, Some(heading)).into_iter().enumerate() {
        if index == 0 {
            let _ = writeln!(text, "\n{heading}");
        }
        let _ = write!(text, "\n  -{}", flag.get_id());
        if !goflags::is_switch(flag) {
            let _ = write!(text, "=<{}>", goflags::kind(flag));
        }
        text.push('\n');
        wrap(text, &help(flag), 5);
    }
}

/// Returns the flags of `command` below `heading`, or all of its flags if that is `None`, sorted by name. Our own flags
/// are left out if we were started as `consul`.
fn sorted<'a>(product: Product, command: &'a Command, heading: Option<&str>) -> Vec<&'a Arg> {
    let mut flags: Vec<&Arg> = command
        .get_arguments()
        .filter(|flag| flag.get_long().is_some())
        .filter(|flag| heading.is_none() || flag.get_help_heading() == heading)
        .filter(|flag| product == Product::Lictor || !flag.is_hide_short_help_set())
        .collect();
    flags.sort_by_key(|flag| flag.get_id().as_str().to_owned());
    flags
}

fn help(flag: &Arg) -> String {
    flag.get_help().map(ToString::to_string).unwrap_or_default()
}

/// Appends `prose` in lines of at most [`WIDTH`] columns, each indented by `indent` spaces.
fn wrap(text: &mut String, prose: &str, indent: usize) {
    let mut column = 0;
    for word in prose.split_whitespace() {
        let width = word.chars().count();
        if column > 0 && column + 1 + width > WIDTH {
            text.push('\n');
            column = 0;
        }
        if column == 0 {
            text.extend(std::iter::repeat_n(' ', indent));
            column = indent;
        } else {
            text.push(' ');
            column += 1;
        }
        text.push_str(word);
        column += width;
    }
    text.push('\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leaf_lists_its_flags_by_group() {
        let text = of(Product::Consul, find("kv put").unwrap());
        assert!(text.starts_with("Usage: consul kv put [options] KEY [DATA]\n\n  "));
        let (http, own) = text.split_once("\nCommand Options\n").unwrap();
        assert!(http.contains("\nHTTP API Options\n\n  -ca-file=<value>\n     "));
        assert!(own.contains("\n  -modify-index=<uint>\n") && own.contains("\n  -cas\n"));
        assert!(text.lines().all(|line| line.chars().count() <= WIDTH));
    }

    #[test]
    fn a_group_lists_its_subcommands() {
        let text = of(Product::Consul, find("kv").unwrap());
        assert!(text.contains("\nSubcommands:\n    delete    "), "{text}");
    }

    #[test]
    fn the_plain_list_has_no_groups() {
        let text = plain(Product::Consul, &find("members").unwrap().command());
        assert!(text.starts_with("Usage:\n  -ca-file value\n    \t"));
        assert!(text.contains("\n  -detailed\n    \t") && !text.contains("-format"));
        assert!(plain(Product::Lictor, &find("members").unwrap().command()).contains("-format"));
    }
}
