//! Comments cite the protocol notes as `gossip.md §7.3`: each cited section must exist in `docs/protocol/`.
//! The links and tables of all pages are checked here too.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    process::Command,
};

use crate::shell::root;

const FOLDER: &str = "docs/protocol/";

/// The number of a section: 7.3 is `[7, 3]`.
type Section = Vec<u32>;
/// The sections of each page, by the page's file name.
type Pages = BTreeMap<String, BTreeSet<Section>>;

/// The section number at the start of `text`, and what follows it. A full stop at its end belongs to the sentence.
fn number(text: &str) -> Option<(Section, &str)> {
    let mut section = Vec::new();
    let mut rest = text;
    loop {
        let digits = rest.len() - rest.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        section.push(rest[..digits].parse().ok()?);
        rest = &rest[digits..];
        match rest.strip_prefix('.') {
            Some(more) if more.starts_with(|c: char| c.is_ascii_digit()) => rest = more,
            _ => return Some((section, rest)),
        }
    }
}

/// The numbered headings of a page.
fn headings(page: &str) -> BTreeSet<Section> {
    let titles = page.lines().filter(|line| line.starts_with('#'));
    titles.filter_map(|line| Some(number(line.trim_start_matches('#').trim_start())?.0)).collect()
}

/// All sections of a range that begins with `first` and continues in `text`, as in "§2 to §7" and "§1.1–§1.3". If there
/// is no range, only `first`.
fn range(first: &[u32], text: &str) -> Vec<Section> {
    let text = text.trim_start();
    let last = ["to ", "–", "-"].iter().find_map(|word| text.strip_prefix(word));
    let last = last.and_then(|text| number(text.trim_start().trim_start_matches('§')));
    match (last, first.split_last()) {
        (Some((last, _)), Some((from, chapter)))
            if last.as_slice() > first && last.len() == first.len() && last.starts_with(chapter) =>
        {
            let to = last[chapter.len()];
            (*from..=to).map(|number| [chapter, &[number]].concat()).collect()
        }
        _ => vec![first.to_vec()],
    }
}

/// The text of one line without the marks of comments, and whether it can continue the line before.
fn prose<'a>(name: &str, line: &'a str) -> (&'a str, bool) {
    let line = line.trim();
    let text = match name.rsplit('.').next() {
        Some("rs") => line.strip_prefix("//").map(|text| text.trim_start_matches(['/', '!'])),
        Some("toml") => line.strip_prefix('#'),
        _ => Some(line),
    };
    (text.unwrap_or(line).trim(), text.is_some_and(|text| !text.trim().is_empty()))
}

/// What is wrong with the citations in one file, each with file and line.
fn problems(name: &str, text: &str, pages: &Pages) -> Vec<String> {
    let mut found = Vec::new();
    // Inside the notes, a number alone is a section of the same page.
    let own = name.strip_prefix(FOLDER).filter(|page| pages.contains_key(*page));
    let mut page = own;
    // The last word of the line before: a citation can be broken there.
    let mut before = "";
    for (index, line) in text.lines().enumerate() {
        let (line, continues) = prose(name, line);
        if !continues {
            (page, before) = (own, "");
        }
        for (at, sign) in line.match_indices('§') {
            let Some((section, rest)) = number(&line[at + sign.len()..]) else { continue };
            let word = line[..at].split_whitespace().next_back().unwrap_or(before);
            let word = word.trim_matches(['(', '"', '`', '\'', '[']);
            let mut complain = |problem: String| found.push(format!("{name}:{}: {problem}", index + 1));
            if word.eq_ignore_ascii_case("spec") {
                complain(format!(
                    "write `PAGE.md §{}` instead of `spec §…`",
                    &line[at + sign.len()..line.len() - rest.len()]
                ));
                continue;
            } else if word.ends_with(".md") {
                page = word.rsplit('/').next();
            } else if word.ends_with(|c: char| c.is_ascii_digit()) && !word.contains('§') {
                // Another document: RFC 1035, RM0433.
                page = None;
            }
            let Some(page) = page else { continue };
            match pages.get(page) {
                None => complain(format!("{FOLDER} has no page {page}")),
                Some(sections) => {
                    for missing in range(&section, rest).iter().filter(|section| !sections.contains(*section)) {
                        let missing: Vec<_> = missing.iter().map(u32::to_string).collect();
                        complain(format!("{page} has no section {}", missing.join(".")));
                    }
                }
            }
        }
        before = line.split_whitespace().next_back().unwrap_or("");
    }
    found
}

/// The files of the repository that match these patterns, with their content.
fn files(patterns: &[&str]) -> Vec<(String, String)> {
    let git = Command::new("git").args(["ls-files", "-z"]).args(patterns).current_dir(root()).output().unwrap();
    assert!(git.status.success(), "git ls-files: {}", String::from_utf8_lossy(&git.stderr));
    let names = String::from_utf8(git.stdout).unwrap();
    // A file that was removed, but not yet from git's index, cites nothing.
    let read = |name: &str| Some((name.to_owned(), fs::read_to_string(root().join(name)).ok()?));
    names.split_terminator('\0').filter_map(read).collect()
}

#[test]
fn every_cited_section_exists() {
    let files = files(&["*.rs", "*.toml", "*.md"]);
    let pages = files.iter().filter_map(|(name, text)| Some((name.strip_prefix(FOLDER)?.to_owned(), headings(text))));
    let pages: Pages = pages.filter(|(_, sections)| !sections.is_empty()).collect();
    assert!(pages.contains_key("gossip.md"), "{FOLDER} has no gossip.md: {:?}", pages.keys());

    let found: Vec<_> = files.iter().flat_map(|(name, text)| problems(name, text, &pages)).collect();
    assert!(found.is_empty(), "{} wrong citations:\n{}", found.len(), found.join("\n"));
}

#[test]
fn citations_are_told_from_other_text() {
    let notes = "# Notes\n## 1. One\n### 1.1 First\n### 1.2 Second\n## 2. Two\n## 4. Four\n";
    let pages = Pages::from([("a.md".to_owned(), headings(notes)), ("b.md".to_owned(), headings("## 9. Nine"))]);
    // `$` stands for the section sign, so that this file has no wrong citations itself.
    let check = |name: &str, text: &str| problems(name, &text.replace('$', "§"), &pages).join("; ");

    for right in [
        "// See a.md $1.2. Then (b.md $9), RFC 1035 $4.1, $4.2 and RM0433 $8.7.39.",
        "/// Lists: a.md $1, $1.1–$1.2 and $4 \"Name\", `b.md` $9",
        "//! Broken (a.md\n//! $2, and $4).",
        "// a.md $1\nlet x = 1; // $77 of something else",
        "// The form is NAME.md $N.",
    ] {
        assert_eq!(check("x.rs", right), "", "{right}");
    }
    assert_eq!(check("docs/protocol/a.md", "As $1.1 says, and b.md $9.\n\nThen $2."), "");

    for (wrong, problem) in [
        ("// a.md $3", "x.rs:1: a.md has no section 3"),
        ("\n// a.md $1.3: text", "x.rs:2: a.md has no section 1.3"),
        ("// a.md $1, $7", "x.rs:1: a.md has no section 7"),
        ("// a.md $1,\n// $7", "x.rs:2: a.md has no section 7"),
        ("// a.md $1 to $4", "x.rs:1: a.md has no section 3"),
        ("// a.md $1.1–1.3", "x.rs:1: a.md has no section 1.3"),
        ("// RFC 1035 $4.1, a.md $5", "x.rs:1: a.md has no section 5"),
        ("#[expect(reason = \"c.md $1\")]", "x.rs:1: docs/protocol/ has no page c.md"),
        ("// (gossip spec $7.3)", "x.rs:1: write `PAGE.md $7.3` instead of `spec $…`"),
        ("// the gossip spec\n// $7", "x.rs:2: write `PAGE.md $7` instead of `spec $…`"),
    ] {
        assert_eq!(check("x.rs", wrong), problem.replace('$', "§"), "{wrong}");
    }
    assert_eq!(check("docs/protocol/a.md", "As $1.1 says.\n\nThen $3."), "docs/protocol/a.md:3: a.md has no section 3");
}

/// The anchor that a heading gets: in lower case, with hyphens for spaces and without other signs.
fn anchor(heading: &str) -> String {
    let signs = heading.trim_start_matches('#').trim().chars().flat_map(char::to_lowercase);
    let signs = signs.map(|sign| if sign == ' ' { '-' } else { sign });
    signs.filter(|sign| sign.is_alphanumeric() || "-_".contains(*sign)).collect()
}

/// The lines of a page outside its blocks of code.
fn text_lines(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    page.lines().enumerate().filter(move |(_, line)| {
        is_code ^= line.starts_with("```");
        !is_code
    })
}

/// The links in one page that lead to no file or heading of the repository, each with its line.
fn broken_links(name: &str, text: &str, anchors: &BTreeMap<&str, BTreeSet<String>>) -> Vec<String> {
    let mut found = Vec::new();
    for (index, line) in text_lines(text) {
        for link in line.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            if path.contains(':') {
                continue;
            }
            let mut to: Vec<&str> = if path.is_empty() { Vec::new() } else { name.split('/').collect() };
            to.pop();
            for part in path.split('/').filter(|part| !["", "."].contains(part)) {
                if part == ".." {
                    to.pop();
                } else {
                    to.push(part);
                }
            }
            let to = if path.is_empty() { name.to_owned() } else { to.join("/") };
            let is_there = match anchors.get(to.as_str()) {
                Some(anchors) => heading.is_empty() || anchors.contains(heading),
                None => root().join(to).exists(),
            };
            if !is_there {
                found.push(format!("{name}:{}: {link}", index + 1));
            }
        }
    }
    found
}

#[test]
fn every_link_leads_to_a_heading() {
    let pages = files(&["*.md"]);
    let anchors =
        |text| text_lines(text).filter(|(_, line)| line.starts_with('#')).map(|(_, line)| anchor(line)).collect();
    let anchors: BTreeMap<&str, BTreeSet<String>> =
        pages.iter().map(|(name, text)| (name.as_str(), anchors(text))).collect();
    let found: Vec<_> = pages.iter().flat_map(|(name, text)| broken_links(name, text, &anchors)).collect();
    assert!(found.is_empty(), "{} broken links:\n{}", found.len(), found.join("\n"));

    let broken =
        broken_links("docs/a.md", "[a](../README.md#no) [b](#x)\n```\n[c](d)\n```\n[e](https://x#y)", &anchors);
    assert_eq!(broken, ["docs/a.md:1: ../README.md#no", "docs/a.md:1: #x"]);
}

/// The numbers of the lines at which rows begin that do not render as a table, because they have no header.
fn stray_rows(text: &str) -> Vec<usize> {
    let lines: Vec<(usize, &str)> = text_lines(text).collect();
    let is_row = |line: &str| line.starts_with('|');
    let is_rule = |line: &str| line.chars().all(|sign| "|-: ".contains(sign));
    let blocks = lines.chunk_by(|(_, line), (_, next)| is_row(line) == is_row(next));
    let tables = blocks.filter(|block| is_row(block[0].1));
    let stray = tables.filter(|table| !table.get(1).is_some_and(|(_, line)| is_rule(line)));
    stray.map(|table| table[0].0 + 1).collect()
}

#[test]
fn every_table_has_a_header() {
    for (name, text) in files(&["*.md"]) {
        assert_eq!(stray_rows(&text), [0; 0], "{name} has rows without a header at these lines");
    }
    assert_eq!(stray_rows("| a |\n| --- |\n| b |\n\n| c |\n| d |\n```\n| e\n```\n"), [5]);
}
