//! Formats tables as Consul does: there are two spaces between columns, and none at the end of lines (cli.md §1).

use agent_base::text::one_line;

/// Aligns the columns of `rows`, of which the first is the header. Every row except the last one ends with a line feed.
/// Control characters in cells become spaces.
pub fn columns<R: AsRef<[String]>>(rows: &[R]) -> String {
    let mut widths: Vec<usize> = Vec::new();
    for row in rows {
        for (index, cell) in row.as_ref().iter().enumerate() {
            let width = cell.chars().count();
            match widths.get_mut(index) {
                Some(widest) => *widest = width.max(*widest),
                None => widths.push(width),
            }
        }
    }
    let lines: Vec<String> = rows
        .iter()
        .map(|row| {
            let cells = row.as_ref().iter().zip(&widths).map(|(cell, &width)| format!("{:width$}", one_line(cell)));
            cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
        })
        .collect();
    lines.join("\n")
}

/// Removes columns until the table has at most this `width`. `expendable` are their headers, in the order in which they go.
pub fn narrow(rows: &mut [Vec<String>], width: usize, expendable: &[&str]) {
    for header in expendable {
        if columns(rows).lines().all(|line| line.chars().count() <= width) {
            return;
        }
        if let Some(index) = rows[0].iter().position(|own| own == header) {
            for row in &mut *rows {
                row.remove(index);
            }
        }
    }
}

/// Creates a row from the texts of its cells.
pub fn row<const N: usize>(cells: [&str; N]) -> Vec<String> {
    cells.map(str::to_owned).to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_fit_the_widest_cell() {
        let rows = [row(["Node", "DC"]), row(["a-long-name", "x"]), row(["b", ""])];
        assert_eq!(columns(&rows), "Node         DC\na-long-name  x\nb");
        assert_eq!(columns::<Vec<String>>(&[]), "");
    }
}
