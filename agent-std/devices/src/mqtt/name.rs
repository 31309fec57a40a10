//! Names of nodes for devices whose owners gave them names such as `Kitchen Lamp`.

use agent_embedded::sleeping::MAX_NAME;

/// How many characters of a device's identifier tell it apart from another one with the same name, at first and at most.
const SUFFIX: usize = 4;
const MAX_SUFFIX: usize = 16;

/// Returns names for the node of a device, the best first. Each is a label of DNS, and they never run out. `name` is the
/// owner's, and `id` the device's identifier.
pub(super) fn candidates(name: &str, id: &str) -> impl Iterator<Item = String> + use<> {
    let name = if name.chars().any(is_lost) { String::new() } else { transliterated(name) };
    let id_in_latin = transliterated(id);
    let short = short(&name, &id_in_latin);
    let letters: String = id_in_latin.chars().filter(char::is_ascii_alphanumeric).collect();
    let letters = letters.to_ascii_lowercase();
    let lengths = (SUFFIX..=MAX_SUFFIX.min(letters.len().next_multiple_of(SUFFIX))).step_by(SUFFIX);
    let ends = lengths.map(move |length| letters[letters.len().saturating_sub(length)..].to_owned());
    // Identifiers may differ only in what a label cannot have, or far from their ends. This is FNV-1a.
    let hash = id.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let numbers = (0..=u32::MAX).map(move |count| format!("{:08x}", hash.wrapping_add(count)));
    let first = short.clone();
    std::iter::once(first).chain(ends.chain(numbers).map(move |suffix| {
        let start = &short[..short.len().min(MAX_NAME - suffix.len() - 1)];
        format!("{}-{suffix}", start.trim_end_matches('-'))
    }))
}

/// Returns the two names that earlier releases gave a device: the short one, and the one if that was taken.
pub(super) fn former(name: &str, id: &str) -> [String; 2] {
    let short = short(name, id);
    let id = label(id).replace('-', "");
    let long = format!("{short}-{}", &id[id.len().saturating_sub(SUFFIX)..]).trim_end_matches('-').to_owned();
    [short, long]
}

fn short(name: &str, id: &str) -> String {
    let label = [name, id].map(label).into_iter().find(|label| !label.is_empty());
    label.unwrap_or_else(|| "device".to_owned())
}

/// Writes the letters of other scripts in Latin ones, and drops combining accents.
fn transliterated(text: &str) -> String {
    let mut result = String::new();
    for c in text.chars().flat_map(char::to_lowercase).filter(|c| !matches!(c, '\u{300}'..='\u{36f}')) {
        match foreign(c) {
            // The soft sign of Cyrillic becomes an apostrophe, which must not split its word.
            Some(letters) if !c.is_ascii() && c.is_alphanumeric() => {
                // Each Chinese character is a word, which begins with a capital.
                let is_word = letters.ends_with(' ');
                result.extend(is_word.then_some(' '));
                result.extend(letters.chars().filter(|c| c.is_ascii_alphanumeric() || *c == ' '));
            }
            _ => result.push(c),
        }
    }
    result
}

/// Whether a letter would be missing in the name of a node.
fn is_lost(c: char) -> bool {
    c.to_lowercase().any(|c| c.is_alphabetic() && !c.is_ascii() && latin(c).is_empty() && foreign(c).is_none())
}

#[cfg(feature = "templates")]
fn foreign(c: char) -> Option<&'static str> {
    deunicode::deunicode_char(c)
}

/// The client for small machines has no room for the tables of all scripts.
#[cfg(not(feature = "templates"))]
fn foreign(_: char) -> Option<&'static str> {
    None
}

/// Turns a text into lower-case letters, digits and single dashes. It leaves room for the longer name.
fn label(text: &str) -> String {
    let mut label = String::new();
    for c in text.chars().flat_map(char::to_lowercase) {
        match latin(c) {
            "" if c.is_ascii_alphanumeric() => label.push(c),
            "" if label.is_empty() || label.ends_with('-') => {}
            "" => label.push('-'),
            letters => label.push_str(letters),
        }
    }
    label.truncate(MAX_NAME - SUFFIX - 1);
    label.trim_end_matches('-').to_owned()
}

/// Returns a letter of European languages without its accent, as Home Assistant writes it in its names.
fn latin(c: char) -> &'static str {
    match c {
        'à'..='å' | 'ā' | 'ă' | 'ą' => "a",
        'æ' => "ae",
        'ç' | 'ć' | 'č' => "c",
        'ď' | 'đ' | 'ð' => "d",
        'è'..='ë' | 'ē' | 'ę' | 'ě' => "e",
        'ğ' => "g",
        'ì'..='ï' | 'ī' | 'ı' => "i",
        'ł' => "l",
        'ñ' | 'ń' | 'ň' => "n",
        'ò'..='ö' | 'ø' | 'ő' => "o",
        'œ' => "oe",
        'ř' => "r",
        'ś' | 'š' | 'ş' | 'ș' => "s",
        'ß' => "ss",
        'ť' | 'ț' => "t",
        'ù'..='ü' | 'ū' | 'ů' | 'ű' => "u",
        'ý' | 'ÿ' => "y",
        'ź' | 'ż' | 'ž' => "z",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use proptest::prelude::*;

    use super::*;
    use crate::is_name;

    #[test]
    #[cfg(feature = "templates")]
    fn names_as_people_give_them() {
        for (name, id, node) in [
            ("Kitchen Lamp", "0x01", "kitchen-lamp"),
            (" Küche: Straße (2) ", "0x01", "kuche-strasse-2"),
            ("Ku\u{308}che 💡", "0x01", "kuche"),
            ("Датчик 1", "0x01", "datchik-1"),
            ("Спальня", "0x01", "spalnia"),
            ("客厅 LED", "0x01", "ke-ting-led"),
            ("Φως", "0x01", "phos"),
            ("💡", "0x00158D00", "0x00158d00"),
            ("", "___", "device"),
        ] {
            assert_eq!(candidates(name, id).next().unwrap(), node);
        }
    }

    #[test]
    fn the_suffix_grows() {
        let names: Vec<String> = candidates("Smoke", "B2_smoke").take(3).collect();
        assert_eq!(names, ["smoke", "smoke-moke", "smoke-b2smoke"]);
        assert_eq!(former("Датчик 1", "02:5b:26"), ["1", "1-5b26"]);
    }

    proptest! {
        #[test]
        fn there_are_always_more_labels_of_dns(name in any::<String>(), id in any::<String>()) {
            let names: HashSet<String> = candidates(&name, &id).take(12).collect();
            prop_assert!(names.len() >= 10, "{names:?}");
            prop_assert!(names.iter().chain(&former(&name, &id)).all(|name| is_name(name)), "{names:?}");
        }
    }
}
