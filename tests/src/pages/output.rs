//! Compares the output that a page shows with what a command has printed.

use crate::Result;

/// Checks that `output` has all `lines` of a page, in their order. It may have others between them.
///
/// The number of blanks does not count, because tables adapt to their content. On the page, `…` stands for any text.
///
/// # Errors
/// A line is missing. The message has this line, and the whole output.
pub fn has_lines(output: &str, lines: &str) -> Result<()> {
    let plain = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut printed = output.lines().map(plain);
    for line in lines.lines().map(plain).filter(|line| !line.is_empty()) {
        if !printed.any(|printed| matches(&printed, &line)) {
            return Err(format!("the line {line:?} is missing in:\n{output}").into());
        }
    }
    Ok(())
}

fn matches(text: &str, pattern: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('…') else { return text == pattern };
    let Some(text) = text.strip_prefix(start) else { return false };
    (0..=text.len()).filter_map(|at| text.get(at..)).any(|end| matches(end, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_must_be_whole_and_in_order() {
        let output = "Node   Status\nlamp   passing  4 s ago\noven   critical\n";
        has_lines(output, "Node Status\n\noven critical").unwrap();
        has_lines(output, "lamp passing … ago\n…").unwrap();
        for wrong in ["oven critical\nNode Status", "lamp passing", "lamp critical …", "… ago ago"] {
            assert!(has_lines(output, wrong).is_err(), "{wrong}");
        }
    }
}
