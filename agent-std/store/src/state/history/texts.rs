//! The limits of the texts in an entry.

/// Longer names and IDs of checks lose their middle. In bytes.
const MAX_NAME: usize = 128;

/// Returns the ID or name of a check as entries have it.
pub fn stored_id(id: &str) -> String {
    shorten(id, MAX_NAME)
}

/// Trims a text, and removes its middle if it has more than about `limit` bytes.
pub fn shorten(text: &str, limit: usize) -> String {
    let text = text.trim();
    if text.len() <= limit {
        return text.to_owned();
    }
    let (head, tail) = (text.floor_char_boundary(limit / 2), text.ceil_char_boundary(text.len() - limit / 2));
    format!("{}…{}", &text[..head], &text[tail..])
}
