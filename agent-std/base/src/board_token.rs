//! The role and the policies that mark the token of a board. Their names are stored formats.

use agent_core::wire::channel::ROLE;

/// Whether this role makes a token a key of the channel. Role names ignore case.
pub fn is_role_name(name: &str) -> bool {
    name.eq_ignore_ascii_case(ROLE)
}

/// Returns the name of a board's policy. Node names ignore case, and may contain bytes that policy names may not.
pub fn policy_name(board: &str) -> String {
    let escape = |byte: u8| match byte {
        b'-' | b'0'..=b'9' | b'a'..=b'z' => char::from(byte).to_string(),
        _ => format!("_{byte:02x}"),
    };
    format!("{ROLE}-{}", board.to_ascii_lowercase().bytes().map(escape).collect::<String>())
}

/// Whether this is a [`policy_name`].
pub fn is_policy_name(name: &str) -> bool {
    name.strip_prefix(ROLE).is_some_and(|board| board.starts_with('-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_names_differ_if_node_names_do() {
        assert_eq!([policy_name("Oven-1"), policy_name("oven-1")], ["lictor-board-oven-1"; 2]);
        assert_eq!([policy_name("a.b"), policy_name("a_b")], ["lictor-board-a_2eb", "lictor-board-a_5fb"]);
    }
}
