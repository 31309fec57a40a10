//! The search text of lists: words that must all occur, some of them in one field only.

/// Maximum length of a search text in characters, which is more than anyone types.
const MOST: usize = 256;

/// The field in which a word must occur.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Field {
    /// Names, ids, addresses and tags.
    Any,
    /// Status.
    Status,
    /// Tags of services.
    Tag,
    /// Node names.
    Node,
    /// Service names.
    Service,
    /// Kind of a node, such as `server` or `mqtt`.
    Kind,
    /// Type of a board.
    Board,
    /// Version of a board's firmware.
    Firmware,
    /// Reason for a board's last start.
    Reset,
    /// The metadata with this key.
    Meta(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Word {
    field: Field,
    /// The word in lower case.
    text: String,
    /// Whether the word must not occur.
    excluded: bool,
}

/// A parsed search text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Search(Vec<Word>);

/// An item that can be searched.
pub trait Searched {
    /// Returns whether `test` is true for one of the texts in `field`.
    fn any(&self, field: &Field, test: &mut dyn FnMut(&str) -> bool) -> bool;
}

impl Search {
    /// Parses a search text. There are no syntax errors.
    ///
    /// # Errors
    /// The text is too long.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.chars().nth(MOST).is_some() {
            return Err(format!("The search text is longer than {MOST} characters"));
        }
        Ok(Search(words(text).into_iter().filter_map(word).collect()))
    }

    /// How far a name is from the first word that is no field: 0 if they are equal, then names that begin with the word,
    /// names with a part that begins with it, names that contain it, and all others.
    pub fn distance(&self, name: &str) -> u8 {
        let Some(word) = self.0.iter().find(|word| word.field == Field::Any && !word.excluded) else { return 0 };
        let name = name.to_lowercase();
        let begins_part = |(at, _)| name[..at].ends_with(|before: char| !before.is_alphanumeric());
        match () {
            () if name == word.text => 0,
            () if name.starts_with(&word.text) => 1,
            () if name.match_indices(&word.text).any(begins_part) => 2,
            () if name.contains(&word.text) => 3,
            () => 4,
        }
    }

    /// Returns whether all words occur in an item, and none of the excluded words.
    pub fn matches(&self, item: &impl Searched) -> bool {
        let occurs = |word: &Word| item.any(&word.field, &mut |text| text.to_lowercase().contains(&word.text));
        self.0.iter().all(|word| occurs(word) != word.excluded)
    }
}

/// Splits a text at blanks, but not between quotes. The quotes are left out. The second value is the position of the
/// first quote in the word, or `usize::MAX` if it has none.
fn words(text: &str) -> Vec<(String, usize)> {
    let (mut words, mut word, mut quoted, mut quote_at) = (Vec::new(), String::new(), false, usize::MAX);
    for character in text.chars().chain([' ']) {
        match character {
            '"' => {
                quote_at = quote_at.min(word.len());
                quoted = !quoted;
            }
            blank if blank.is_whitespace() && !quoted => {
                words.push((std::mem::take(&mut word), std::mem::replace(&mut quote_at, usize::MAX)));
            }
            other => word.push(other),
        }
    }
    // If the last quote is not closed, it extends to the end.
    words.push((word.trim_end().to_owned(), quote_at));
    words.retain(|(word, _)| !word.is_empty());
    words
}

/// Parses a word and its field. Characters between quotes have no special meaning.
fn word((text, quote_at): (String, usize)) -> Option<Word> {
    let excluded = text.starts_with('-') && quote_at > 0 && text.len() > 1;
    let text = if excluded { &text[1..] } else { &text[..] };
    let quote_at = quote_at.saturating_sub(excluded.into());
    let known = text.split_once(':').filter(|(name, _)| name.len() < quote_at).and_then(|(name, rest)| {
        let field = match name {
            "status" => Field::Status,
            "tag" => Field::Tag,
            "node" => Field::Node,
            "service" => Field::Service,
            "kind" => Field::Kind,
            "board" => Field::Board,
            "firmware" => Field::Firmware,
            "reset" => Field::Reset,
            _ => Field::Meta(name.strip_prefix("meta.")?.to_owned()),
        };
        Some((field, rest))
    });
    let (field, text) = known.unwrap_or((Field::Any, text));
    // Skip a field without text. The user has not typed the text yet.
    (!text.is_empty()).then(|| Word { field, text: text.to_lowercase(), excluded })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    struct Item;

    impl Searched for Item {
        fn any(&self, field: &Field, test: &mut dyn FnMut(&str) -> bool) -> bool {
            let texts: &[&str] = match field {
                Field::Any => &["Web-1", "10.0.0.17", "eu west"],
                Field::Status => &["critical"],
                Field::Tag => &["eu west", "v1"],
                Field::Node => &["n17"],
                Field::Service | Field::Board | Field::Firmware | Field::Reset => &[],
                Field::Meta(key) if key == "rack" => &["b:1"],
                Field::Kind | Field::Meta(_) => &[],
            };
            texts.iter().any(|text| test(text))
        }
    }

    #[test]
    fn words_and_fields() {
        for (text, found) in [
            ("", true),
            ("web 0.17", true),
            ("web n17", false),
            ("node:N17 -status:passing", true),
            ("-status:critical", false),
            ("tag:\"eu west\"", true),
            ("\"eu  west\"", false),
            ("\"node:n17\"", false),
            ("meta.rack:b:1", true),
            ("meta.row:", true),
            ("service:web", false),
            ("-service:web", true),
            ("other:web", false),
            ("\"eu w", true),
            ("-", true),
            ("-eu", false),
        ] {
            assert_eq!(Search::parse(text).unwrap().matches(&Item), found, "{text}");
        }
        assert!(Search::parse(&"ü".repeat(256)).is_ok());
        assert!(Search::parse(&"a".repeat(257)).is_err());
    }

    #[test]
    fn names_that_begin_with_the_word_are_nearest() {
        let search = Search::parse("-x tag:eu PI-").unwrap();
        let distances = ["pi-", "Pi-2", "old.pi-3", "payment-api-1030", "nas"].map(|name| search.distance(name));
        assert_eq!(distances, [0, 1, 2, 3, 4]);
        assert_eq!(Search::parse("tag:eu").unwrap().distance("nas"), 0);
    }

    proptest! {
        #[test]
        fn any_text_is_a_search(text in "[-\":a-z. ü]{0,40}|.{0,40}") {
            Search::parse(&text).unwrap().matches(&Item);
        }
    }
}
