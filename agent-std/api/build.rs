//! Compresses the files of the web UI with gzip, and leaves out the comments and needless spaces of scripts. The program
//! contains only the compressed files, which take a quarter of the space. Browsers ask for this format.

use std::{
    env,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use flate2::{Compression, write::GzEncoder};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=ui");
    let target = env::var_os("OUT_DIR").map(PathBuf::from).ok_or_else(|| io::Error::other("cargo sets no OUT_DIR"))?;
    compress(Path::new("ui"), &target.join("ui"))
}

/// Writes all files below `folder` to the same names below `target`.
fn compress(folder: &Path, target: &Path) -> io::Result<()> {
    fs::create_dir_all(target)?;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let target = target.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            compress(&entry.path(), &target)?;
        } else {
            let mut out = GzEncoder::new(File::create(target)?, Compression::best());
            let mut bytes = fs::read(entry.path())?;
            if entry.path().extension().is_some_and(|ending| ending == "js") {
                bytes = without_comments(&String::from_utf8(bytes).map_err(io::Error::other)?).into_bytes();
            }
            out.write_all(&bytes)?;
            out.finish()?;
        }
    }
    Ok(())
}

/// Empties the lines that only contain a comment, and removes type annotations and indentation. Lines keep their numbers,
/// which browsers show with errors. Scripts must not have strings that span several lines.
fn without_comments(script: &str) -> String {
    let mut is_inside = false;
    let mut out = String::with_capacity(script.len());
    for line in script.lines() {
        let text = line.trim();
        // Code may follow a comment about its type.
        let begins = text.starts_with("/**") && text.find("*/").is_none_or(|end| end + 2 == text.len());
        let is_comment = is_inside || begins || text.starts_with("//");
        is_inside = (is_inside || begins) && !text.ends_with("*/");
        let mut rest = if is_comment { "" } else { text };
        let mut code_of_line = String::new();
        while let Some((code, annotated)) = rest.split_once("/** @type ")
            && let Some((_, after)) = annotated.split_once("*/")
        {
            code_of_line.push_str(code);
            rest = after.trim_start();
        }
        code_of_line.push_str(rest);
        out.push_str(&without_spaces(&code_of_line));
        out.push('\n');
    }
    out
}

/// Removes the spaces around punctuation, outside of strings. The rest of a line stays as it is from a template, a regular
/// expression or a division on, because only a parser finds their ends.
fn without_spaces(line: &str) -> String {
    const PUNCTUATION: [char; 13] = [',', ';', ':', '=', '?', '&', '|', '(', ')', '[', ']', '{', '}'];
    let mut out = String::with_capacity(line.len());
    let mut quote = None;
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        let rest = letters.as_str();
        match (quote, letter) {
            (None, '`' | '/') => return format!("{out}{letter}{rest}"),
            (None, ' ') if out.ends_with(PUNCTUATION) || out.ends_with("=>") || rest.starts_with(PUNCTUATION) => {
                continue;
            }
            (None, '\'' | '"') => quote = Some(letter),
            (Some(_), '\\') => {
                out.push(letter);
                out.extend(letters.next());
                continue;
            }
            (Some(open), _) if letter == open => quote = None,
            _ => {}
        }
        out.push(letter);
    }
    out
}
