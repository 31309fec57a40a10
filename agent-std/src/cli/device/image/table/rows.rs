//! Splits CSV (RFC 4180) into rows and cells. Blanks around a quoted cell are allowed, because people type them.
//!
//! The `csv` crate does not fit here: it accepts any misplaced quote, and does not say which cells were quoted.

/// A cell, without its enclosing quotes.
#[derive(Debug, PartialEq, Eq)]
pub struct Cell {
    pub text: String,
    pub is_quoted: bool,
}

/// A row in which at least one cell is not blank.
#[derive(Debug)]
pub struct Row {
    /// The line in which it begins, from 1.
    pub line: usize,
    pub cells: Vec<Cell>,
}

/// Returns the rows of a table, including the one with the column names.
///
/// # Errors
/// A quote is missing or misplaced. The message names the line, but no content, which may be a secret.
pub fn split(text: &str) -> Result<Vec<Row>, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // Excel may write its separator into a line before the names.
    let (separator, mut rest, mut line) = match text.strip_prefix("sep=").and_then(|rest| rest.split_once('\n')) {
        Some((separator, rest)) => (separator.chars().next().unwrap_or(','), rest, 2),
        None => (most_frequent_separator(&text), text.as_str(), 1),
    };
    let mut rows = Vec::new();
    while !rest.is_empty() {
        let (mut row, start) = (Row { line, cells: Vec::new() }, rest);
        loop {
            let column = row.cells.len() + 1;
            let cell = take_cell(&mut rest, separator).map_err(|why| format!("line {line}, column {column}: {why}"))?;
            line += cell.text.matches('\n').count();
            row.cells.push(cell);
            let Some(next) = rest.strip_prefix(separator) else { break };
            rest = next;
        }
        // Two stray quotes, such as ditto marks, enclose all rows between them.
        let mut lines = start[..start.len() - rest.len()].lines().filter(|text| !text.trim().is_empty());
        if line > row.line && lines.all(|text| text.split(separator).count() >= row.cells.len()) {
            return Err(format!(
                "line {}: a quote only closes in line {line}, which looks like another row. Close the quote, or remove \
                 the line break from the cell",
                row.line
            ));
        }
        if row.cells.iter().any(|cell| !cell.text.trim().is_empty()) {
            rows.push(row);
        }
        rest = rest.strip_prefix('\n').unwrap_or(rest);
        line += 1;
    }
    Ok(rows)
}

/// Reads a cell, and leaves `rest` at the separator or line end that follows it.
fn take_cell(rest: &mut &str, separator: char) -> Result<Cell, &'static str> {
    let ends = [separator, '\n'];
    let is_blank = |letter: char| letter.is_whitespace() && !ends.contains(&letter);
    let Some(mut inside) = rest.trim_start_matches(is_blank).strip_prefix('"') else {
        let (text, after) = rest.split_at(rest.find(ends).unwrap_or(rest.len()));
        *rest = after;
        return Ok(Cell { text: text.to_owned(), is_quoted: false });
    };
    let mut text = String::new();
    *rest = loop {
        let (part, after) = inside.split_once('"').ok_or("a quote is never closed")?;
        text += part;
        let Some(more) = after.strip_prefix('"') else { break after.trim_start_matches(is_blank) };
        text.push('"');
        inside = more;
    };
    if !rest.is_empty() && !rest.starts_with(ends) {
        return Err("a quote is not closed at the end of its cell. Inside a quoted cell, write a quote as \"\"");
    }
    Ok(Cell { text, is_quoted: true })
}

/// The separator that the first line has most of.
fn most_frequent_separator(text: &str) -> char {
    let first = text.trim_start().lines().next().unwrap_or_default();
    // Of equal numbers, the last one wins.
    ['\t', ';', ','].into_iter().max_by_key(|separator| first.matches(*separator).count()).unwrap_or(',')
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_text_is_read_or_refused_with_a_line(text in "(sep=)?[aü \u{a0},;\t\"\r\n]{0,30}") {
            prop_assert!(split(&text).err().is_none_or(|why| why.starts_with("line ")));
        }

        #[test]
        fn a_quoted_cell_keeps_its_text(text in "[aü ,;\t\"]{0,9}(\nb)?", blanks in " {0,2}", separator in "[,;\t]") {
            let quoted = text.replace('"', "\"\"");
            let rows = split(&format!("a{separator}b\nc{separator}{blanks}\"{quoted}\"{blanks}\nd")).unwrap();
            prop_assert_eq!(rows[2].line, 3 + text.matches('\n').count());
            prop_assert_eq!(&rows[1].cells[1..], &[Cell { text, is_quoted: true }]);
        }
    }
}
