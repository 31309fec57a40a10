//! What Go's JSON decoder does beyond serde's: its messages about malformed JSON, which name the wrong character and
//! are known to Consul's clients and users, and its mercy for texts that are not Unicode.

/// Replaces everything by U+FFFD that Go replaces in texts: each byte that is not UTF-8, as in Latin-1, and each half
/// of a surrogate pair in an escape, which Python writes for such a byte. Returns `None` if there is nothing to
/// replace.
pub fn with_replacements(bytes: &[u8]) -> Option<Vec<u8>> {
    const REPLACEMENT: char = char::REPLACEMENT_CHARACTER;
    let mut text = String::with_capacity(bytes.len() + 16);
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| REPLACEMENT));
    }
    let mut result = String::with_capacity(text.len());
    let mut rest = text.as_str();
    while let Some((before, escape)) = rest.find('\\').map(|at| rest.split_at(at)) {
        result.push_str(before);
        let len = match (surrogate(escape), escape.get(6..).and_then(surrogate)) {
            (Some(Half::High), Some(Half::Low)) => 12,
            (Some(_), _) => {
                result.push(REPLACEMENT);
                rest = &escape[6..];
                continue;
            }
            // The escaped character may be a backslash.
            (None, _) => 1 + escape[1..].chars().next().map_or(0, char::len_utf8),
        };
        result.push_str(&escape[..len]);
        rest = &escape[len..];
    }
    result.push_str(rest);
    (result.as_bytes() != bytes).then(|| result.into_bytes())
}

/// The halves of a character beyond U+FFFF in UTF-16.
enum Half {
    High,
    Low,
}

/// Whether `text` begins with an escape for half a surrogate pair.
fn surrogate(text: &str) -> Option<Half> {
    let digits =
        text.strip_prefix("\\u")?.get(..4).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))?;
    match u16::from_str_radix(digits, 16).ok()? {
        0xd800..=0xdbff => Some(Half::High),
        0xdc00..=0xdfff => Some(Half::Low),
        _ => None,
    }
}

/// Go's message that says why `bytes` is not valid JSON.
pub fn sentence(bytes: &[u8], error: &serde_json::Error) -> String {
    let text = error.to_string();
    if error.is_eof() {
        return if bytes.trim_ascii().is_empty() { "EOF".into() } else { "unexpected end of JSON input".into() };
    }
    let looking_for = |what: &str| format!("looking for beginning of {what}");
    let context = match text.split(" at line ").next().unwrap_or_default() {
        "expected value" => looking_for("value"),
        "key must be a string" => looking_for("object key string"),
        "trailing comma" if character(bytes, error) == Some('}') => looking_for("object key string"),
        "trailing comma" => looking_for("value"),
        "expected `:`" => "after object key".into(),
        "expected `,` or `}`" => "after object key:value pair".into(),
        "expected `,` or `]`" => "after array element".into(),
        "trailing characters" => "after top-level value".into(),
        "invalid number" => "in numeric literal".into(),
        "invalid escape" => "in string escape code".into(),
        "expected ident" => match literal(bytes, error) {
            Some((literal, next)) => format!("in literal {literal} (expecting '{next}')"),
            None => return text,
        },
        what if what.starts_with("control character") => "in string literal".into(),
        // The JSON has an unexpected type. serde's message says what was expected, which helps more than Go's.
        _ => return text,
    };
    match character(bytes, error) {
        Some(character) => format!("invalid character {} {context}", quoted(character)),
        None => text,
    }
}

/// Returns the incomplete literal (`true`, `false` or `null`) before an error, and the character that should have come
/// next.
fn literal(bytes: &[u8], error: &serde_json::Error) -> Option<(&'static str, char)> {
    let line = bytes.split(|byte| *byte == b'\n').nth(error.line().checked_sub(1)?)?;
    let before = line.get(..error.column().checked_sub(1)?)?;
    ["true", "false", "null"].into_iter().find_map(|literal| {
        let known = (1..literal.len()).rev().find(|&known| before.ends_with(&literal.as_bytes()[..known]))?;
        Some((literal, literal[known..].chars().next()?))
    })
}

/// The bytes before the character that an error points at.
pub fn before<'a>(bytes: &'a [u8], error: &serde_json::Error) -> &'a [u8] {
    let lines = bytes.split_inclusive(|byte| *byte == b'\n').take(error.line().saturating_sub(1));
    let end = lines.map(<[u8]>::len).sum::<usize>() + error.column().saturating_sub(1);
    bytes.get(..end).unwrap_or(bytes)
}

/// The character that an error points at.
pub fn character(bytes: &[u8], error: &serde_json::Error) -> Option<char> {
    let line = bytes.split(|byte| *byte == b'\n').nth(error.line().checked_sub(1)?)?;
    let rest = line.get(error.column().checked_sub(1)?..)?;
    let end = rest.len().min(4);
    String::from_utf8_lossy(&rest[..end]).chars().next()
}

fn quoted(character: char) -> String {
    match character {
        '\'' => r"'\''".into(),
        '"' => "'\"'".into(),
        '\t' => r"'\t'".into(),
        '\r' => r"'\r'".into(),
        other if other.is_control() => format!("'\\x{:02x}'", u32::from(other)),
        other => format!("'{other}'"),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    fn said(text: &str) -> String {
        sentence(text.as_bytes(), &serde_json::from_str::<Value>(text).unwrap_err())
    }

    #[test]
    fn messages_are_gos() {
        for (text, wanted) in [
            ("x", "invalid character 'x' looking for beginning of value"),
            ("{x", "invalid character 'x' looking for beginning of object key string"),
            ("{not json", "invalid character 'n' looking for beginning of object key string"),
            ("{\"a\" 1}", "invalid character '1' after object key"),
            ("{\"a\": 1 \"b\"}", "invalid character '\"' after object key:value pair"),
            ("[1 2]", "invalid character '2' after array element"),
            ("[1,]", "invalid character ']' looking for beginning of value"),
            ("{\"a\": 1,}", "invalid character '}' looking for beginning of object key string"),
            ("{\n  \"a\": 'b'}", "invalid character '\\'' looking for beginning of value"),
            ("nope", "invalid character 'o' in literal null (expecting 'u')"),
            ("[tru]", "invalid character ']' in literal true (expecting 'e')"),
            ("{}ä", "invalid character 'ä' after top-level value"),
            ("", "EOF"),
            ("{", "unexpected end of JSON input"),
        ] {
            assert_eq!(said(text), wanted, "{text}");
        }
    }

    /// The results are those of Consul 1.8.7.
    #[test]
    fn what_is_no_unicode_is_replaced_as_in_go() {
        for (text, wanted) in [
            (&b"K\xf6ln"[..], "K\u{fffd}ln"),
            (b"K\\udcf6ln", "K\u{fffd}ln"),
            (b"\xe2\x82 \xf6\xe4", "\u{fffd}\u{fffd} \u{fffd}\u{fffd}"),
            (
                b"\\ud83d\\ude00 \\ud83d \\ud83dx\\ude00 \\ud83d\\ud83d\\ude00",
                "😀 \u{fffd} \u{fffd}x\u{fffd} \u{fffd}😀",
            ),
            (b"\\\\udcf6 \\\\\\udcf6 \\n\xf6", "\\udcf6 \\\u{fffd} \n\u{fffd}"),
        ] {
            let text = with_replacements(&[b"\"", text, b"\""].concat()).unwrap();
            assert_eq!(serde_json::from_slice::<String>(&text).unwrap(), wanted);
        }
        for text in ["", r#""\ud83d\ude00 K\u00f6ln ä\\udcf6 \ud83""#, "\\", "\\ä"] {
            assert_eq!(with_replacements(text.as_bytes()), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn what_is_valid_stays(text: String) {
            assert_eq!(with_replacements(serde_json::to_string(&text).unwrap().as_bytes()), None);
        }

        #[test]
        fn with_replacements_every_text_can_be_read(mut bytes: Vec<u8>) {
            bytes.retain(|byte| !matches!(byte, 0..=31 | b'"' | b'\\'));
            let text = [b"\"", &bytes[..], b"\\udcf6\""].concat();
            serde_json::from_slice::<String>(&with_replacements(&text).unwrap()).unwrap();
        }

        #[test]
        fn nothing_panics(bytes: Vec<u8>) {
            with_replacements(&bytes);
            if let Err(error) = serde_json::from_slice::<Value>(&bytes) {
                sentence(&bytes, &error);
            }
        }
    }
}
