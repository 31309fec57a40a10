//! The name of a kind of board, as a mark in its firmware. `device sign` reads the mark, so that firmware of one product is
//! never signed for another one.

use super::Ticket;

/// The text before the name in the mark.
const PREFIX: &[u8; 16] = b"lictor product: ";
const LEN: usize = PREFIX.len() + Ticket::NAME;

/// A kind of board. Boards only take releases that were signed for its name, which is also their node metadata `board`.
///
/// ```
/// use agent_embedded::update::Product;
///
/// static PRODUCT: Product = Product::new("door-sensor");
/// assert_eq!(PRODUCT.name(), "door-sensor");
/// ```
#[derive(Debug)]
pub struct Product([u8; LEN]);

impl Product {
    /// Makes the mark. Keep it in a `static`.
    ///
    /// # Panics
    /// If the name is not [valid](Self::is_valid_name). For a `static`, that is an error at compile time.
    pub const fn new(name: &str) -> Self {
        assert!(Self::is_valid_name(name), "a product's name has 1 to 20 letters, digits, hyphens and underscores");
        let mut mark = [0; LEN];
        let (prefix, rest) = mark.split_at_mut(PREFIX.len());
        prefix.copy_from_slice(PREFIX);
        rest.split_at_mut(name.len()).0.copy_from_slice(name.as_bytes());
        Product(mark)
    }

    /// Whether `name` has 1 to 20 ASCII letters, digits, hyphens and underscores.
    pub const fn is_valid_name(name: &str) -> bool {
        let mut rest = name.as_bytes();
        while let [b'-' | b'_' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z', tail @ ..] = rest {
            rest = tail;
        }
        rest.is_empty() && !name.is_empty() && name.len() <= Ticket::NAME
    }

    /// Its name. The call keeps the mark in the image.
    pub fn name(&self) -> &str {
        name_in(&core::hint::black_box(&self.0)[PREFIX.len()..]).unwrap_or_default()
    }

    /// Returns the name of the product whose firmware is in `image`. `None`: it has no mark.
    pub fn find(image: &[u8]) -> Option<&str> {
        image.windows(LEN).find_map(|bytes| name_in(bytes.strip_prefix(PREFIX)?))
    }
}

/// The text before the version in the mark of firmware in C that takes updates.
const C_PREFIX: &[u8; 28] = b"lictor updates firmware in C";
const C_VERSION: u8 = 1;

/// Whether `image` is firmware in C that calls `lictor_updates`.
pub fn takes_updates_in_c(image: &[u8]) -> bool {
    image.windows(C_PREFIX.len() + 1).any(|bytes| bytes.strip_prefix(C_PREFIX) == Some(&[C_VERSION]))
}

/// For the library for C: the call keeps the mark of [`takes_updates_in_c`] in the image.
pub fn keep_mark_of_c() {
    static MARK: [u8; C_PREFIX.len() + 1] = {
        let mut mark = [C_VERSION; C_PREFIX.len() + 1];
        mark.split_at_mut(C_PREFIX.len()).0.copy_from_slice(C_PREFIX);
        mark
    };
    core::hint::black_box(&MARK);
}

fn name_in(bytes: &[u8]) -> Option<&str> {
    let name = core::str::from_utf8(bytes).ok()?.trim_end_matches('\0');
    Product::is_valid_name(name).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later versions of `device sign` must find the mark of this firmware, so its bytes never change.
    #[test]
    fn the_mark_is_found_in_an_image() {
        let image = b"lictor product: , code, lictor product: door\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0, data";
        assert_eq!(Product::find(image), Some("door"));
        assert_eq!(Product::find(&Product::new("a-name-of-twenty-let").0), Some("a-name-of-twenty-let"));
        assert!(takes_updates_in_c(b"code, lictor updates firmware in C\x01, data") && !takes_updates_in_c(image));
        assert_eq!(Product::find(b"older firmware"), None);
        assert_eq!(["", "a/b", "a b", "a-name-that-is-too-long"].map(Product::is_valid_name), [false; 4]);
    }
}
