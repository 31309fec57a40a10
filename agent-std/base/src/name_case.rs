//! The one rule for names that mean the same in any letter case: those of services, nodes and prepared queries.
//!
//! The catalog, intentions, certificates and ACLs must agree on which names are the same. Otherwise a right is checked
//! for one name, and takes effect for another.

use std::borrow::Cow;

/// Returns the spelling that stands for all spellings of `name`: its lower case by the rules of Unicode. Allocates
/// nothing for a name in lower-case ASCII.
pub fn fold(name: &str) -> Cow<'_, str> {
    let is_folded = name.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase());
    if is_folded { name.into() } else { name.to_lowercase().into() }
}

/// Whether two names differ at most in letter case.
pub fn same(one: &str, other: &str) -> bool {
    one == other || fold(one) == fold(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_beyond_ascii_are_folded_too() {
        assert!(same("Web", "wEB") && same("\u{212a}afka", "kafka") && same("Ärzte", "ärzte"));
        assert!(!same("web", "web1"));
    }
}
