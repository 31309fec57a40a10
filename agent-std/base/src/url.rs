//! Percent-encoding as Go's `net/url` does it: paths and query strings, both ways (http.md §1).

/// A percent sign that is not followed by two hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid URL escape")]
pub struct BadEscape;

/// Encodes `text` for a query string. Letters, digits and `-_.~` stay as they are, and a space becomes `+`.
pub fn escape_query(text: &str) -> String {
    escape(text, |byte| matches!(byte, b'-' | b'_' | b'.' | b'~'), true)
}

/// Encodes `text` for a path. The characters `/$&+,:;=@` also stay as they are, and a space becomes `%20`.
pub fn escape_path(text: &str) -> String {
    let plain =
        |byte| matches!(byte, b'-' | b'_' | b'.' | b'~' | b'/' | b'$' | b'&' | b'+' | b',' | b':' | b';' | b'=' | b'@');
    escape(text, plain, false)
}

fn escape(text: &str, plain: impl Fn(u8) -> bool, plus: bool) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b' ' if plus => out.push('+'),
            _ if byte.is_ascii_alphanumeric() || plain(byte) => out.push(char::from(byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

/// Decodes `%xx`, and with `plus` also `+` as a space. Invalid UTF-8 becomes U+FFFD.
///
/// # Errors
/// A percent sign without two hexadecimal digits.
pub fn unescape(text: &str, plus: bool) -> Result<String, BadEscape> {
    if !text.contains(['%', '+']) {
        return Ok(text.to_owned());
    }
    Ok(match String::from_utf8(unescape_bytes(text, plus)?) {
        Ok(text) => text,
        Err(error) => String::from_utf8_lossy(error.as_bytes()).into_owned(),
    })
}

/// Like [`unescape`], for bytes in any encoding.
///
/// # Errors
/// A percent sign without two hexadecimal digits.
pub fn unescape_bytes(text: &str, plus: bool) -> Result<Vec<u8>, BadEscape> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'%' => {
                let mut digit = || rest.next().and_then(|digit| char::from(digit).to_digit(16)).ok_or(BadEscape);
                let (high, low) = (digit()?, digit()?);
                // Two hexadecimal digits are at most 255.
                (high * 16 + low) as u8
            }
            b'+' if plus => b' ',
            _ => byte,
        });
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn go_examples() {
        assert_eq!(escape_query("a b/ä&"), "a+b%2F%C3%A4%26");
        assert_eq!(escape_path("a b/c?d"), "a%20b/c%3Fd");
        assert_eq!(unescape("a+b%2f", true), Ok("a b/".to_owned()));
        assert_eq!(unescape("a+b", false), Ok("a+b".to_owned()));
        assert_eq!(unescape("%zz", true), Err(BadEscape));
        assert_eq!(unescape("%4", true), Err(BadEscape));
        assert_eq!(unescape("%ff", true), Ok("\u{fffd}".to_owned()));
    }

    proptest! {
        #[test]
        fn escaped_text_is_restored(text in any::<String>()) {
            prop_assert_eq!(unescape(&escape_query(&text), true), Ok(text.clone()));
            prop_assert_eq!(unescape(&escape_path(&text), false), Ok(text));
        }

        #[test]
        fn no_text_causes_a_panic(text in "[%+a-f0-9ä]{0,20}") {
            let _ = unescape(&text, true);
        }
    }
}
