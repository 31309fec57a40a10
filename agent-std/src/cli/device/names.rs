//! Lists of boards in messages.

/// The most names in a message that is not about each of them.
const MOST: usize = 40;

/// Returns the first names, and how many more there are.
pub fn some(names: &[String]) -> String {
    match names.len().checked_sub(MOST) {
        None | Some(0) => names.join(", "),
        Some(more) => format!("{} and {more} more", names[..MOST].join(", ")),
    }
}

/// Returns a number of boards in words.
pub fn count(boards: usize) -> String {
    format!("{boards} board{}", if boards == 1 { "" } else { "s" })
}
