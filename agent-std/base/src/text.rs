//! Reads and writes what has no type of its own in Go's way: base64, truth values, lists of errors, numbers, and errors
//! of the system.

use std::io;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize as _, Deserializer};
use serde_json::Number;

/// Decodes base64 as Go does, which ignores line breaks.
///
/// # Errors
/// When the text is not base64 for another reason.
pub fn decode_base64(text: impl AsRef<[u8]>) -> Result<Vec<u8>, base64::DecodeError> {
    let text: Vec<u8> = text.as_ref().iter().copied().filter(|byte| !matches!(byte, b'\r' | b'\n')).collect();
    STANDARD.decode(text)
}

/// Whether a terminal would execute this character, or whether it ends a line or changes the direction of a text.
pub fn is_unprintable(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces each character that [`is_unprintable`] by a space.
pub fn one_line(text: &str) -> String {
    text.replace(is_unprintable, " ")
}

/// Writes two lowercase hexadecimal digits for each byte.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Whether `id` is a UUID.
pub fn is_uuid(id: &str) -> bool {
    let is_dash = |at: usize| matches!(at, 8 | 13 | 18 | 23);
    id.len() == 36
        && id.bytes().enumerate().all(|(at, byte)| if is_dash(at) { byte == b'-' } else { byte.is_ascii_hexdigit() })
}

/// A random UUID.
pub fn uuid() -> String {
    let mut bytes: [u8; 16] = rand::random();
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    format_uuid(bytes)
}

/// Writes bytes in the form of a UUID.
pub fn format_uuid(bytes: [u8; 16]) -> String {
    let hex = hex(&bytes);
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}

/// Parses Go's words for true and false.
pub fn parse_bool(word: &str) -> Option<bool> {
    match word {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Formats several problems in the same way as Go's multierror.
pub fn several(problems: &[String]) -> String {
    let count = problems.len();
    let noun = if count == 1 { "error" } else { "errors" };
    let lines: Vec<String> = problems.iter().map(|problem| format!("\t* {problem}")).collect();
    format!("{count} {noun} occurred:\n{}\n\n", lines.join("\n"))
}

/// Reads a number without its fraction. Some clients write a whole number as `15000000000.0` or `1.5e+10`.
pub fn whole_number<'de, D: Deserializer<'de>>(given: D) -> Result<i64, D::Error> {
    Number::deserialize(given).map(|number| whole(&number))
}

/// Returns a number without its fraction.
pub fn whole(number: &Number) -> i64 {
    number.as_i64().unwrap_or_else(|| number.as_f64().unwrap_or_default() as i64)
}

/// Returns Go's texts for common errors of the system.
pub fn io_error_text(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::ConnectionReset => "connection reset by peer".to_owned(),
        io::ErrorKind::HostUnreachable => "no route to host".to_owned(),
        io::ErrorKind::NetworkUnreachable => "network is unreachable".to_owned(),
        io::ErrorKind::NotFound => "no such file or directory".to_owned(),
        io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        _ => error.to_string(),
    }
}

/// Encodes a certificate in PEM.
pub fn pem(der: &[u8]) -> String {
    pem_of("CERTIFICATE", der)
}

/// Encodes anything in PEM. `label` says what it is, such as `PRIVATE KEY`.
pub fn pem_of(label: &str, der: &[u8]) -> String {
    let (body, mut text) = (STANDARD.encode(der), format!("-----BEGIN {label}-----\n"));
    for start in (0..body.len()).step_by(64) {
        text += &body[start..body.len().min(start + 64)];
        text.push('\n');
    }
    format!("{text}-----END {label}-----\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_may_have_lines() {
        assert_eq!(decode_base64("aGVs\r\nbG8=\n").unwrap(), b"hello");
        assert!(decode_base64("aGVs bG8=").is_err());
    }

    #[test]
    fn ids_are_uuids() {
        let (a, b) = (uuid(), uuid());
        assert_eq!((a.len(), &a[14..15]), (36, "4"));
        assert!(a.chars().all(|c| c == '-' || c.is_ascii_hexdigit()));
        assert_ne!(a, b);
    }
}
