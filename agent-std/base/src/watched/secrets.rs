//! What readers of the catalog see of a watched host's check. Nothing says which part of a URL is a secret, so only what
//! is unlikely to be one is shown.

use crate::model::CheckDefinition;

/// Stands for a hidden value.
pub const HIDDEN: &str = "xxxxx";
/// A word of letters is shown up to this length.
const LONGEST_WORD: usize = 12;
/// A word with other characters is shown up to this length, such as `v1`.
const LONGEST_NUMBER: usize = 3;
/// A segment of a path, or the name of a parameter, is shown with up to this many words.
const MAX_WORDS: usize = 2;

/// Returns the definition without what may be secret in its URL, and without its body and the values of its headers.
pub fn without_secrets(mut definition: CheckDefinition) -> CheckDefinition {
    definition.http = public_url(&definition.http);
    for values in definition.header.iter_mut().flat_map(|header| header.values_mut()) {
        *values = Some(vec![HIDDEN.to_owned()]);
    }
    if !definition.body.is_empty() {
        definition.body = HIDDEN.to_owned();
    }
    definition
}

/// Returns the URL without its user, password and fragment, the values in its query, and unusual words in its path.
pub fn public_url(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return shown(url).to_owned() };
    let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let rest = rest.split('#').next().unwrap_or_default();
    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    let mut public = match authority.rsplit_once('@') {
        Some((_, host)) => format!("{scheme}://{HIDDEN}@{host}"),
        None => format!("{scheme}://{authority}"),
    };
    public += &Vec::from_iter(path.split('/').map(shown)).join("/");
    if !query.is_empty() {
        public += "?";
        public += &Vec::from_iter(query.split('&').map(parameter)).join("&");
    }
    public
}

fn parameter(pair: &str) -> String {
    match pair.split_once('=') {
        Some((name, _)) => format!("{}={HIDDEN}", shown(name)),
        None => HIDDEN.to_owned(),
    }
}

fn shown(text: &str) -> &str {
    let is_plain = |word: &str| {
        word.len() <= LONGEST_NUMBER || word.len() <= LONGEST_WORD && word.bytes().all(|it| it.is_ascii_lowercase())
    };
    let mut words = text.split(['-', '_', '.']);
    if words.clone().count() <= MAX_WORDS && words.all(is_plain) { text } else { HIDDEN }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_ordinary_url_is_shown_whole() {
        for url in
            ["", "http://nas", "https://[fd00::2]:5001/", "http://10.0.0.2/api/v1/-/ready", "http://a/index.html"]
        {
            assert_eq!(public_url(url), url);
        }
    }

    #[test]
    fn values_and_unusual_words_are_hidden() {
        for (url, public) in [
            ("http://user:word@nas/", "http://xxxxx@nas/"),
            ("http://nas?auth=word&word#word", "http://nas?auth=xxxxx&xxxxx"),
            ("http://hue/api/1028d66426293e82/lights", "http://hue/api/xxxxx/lights"),
            ("http://nas/correct-horse-battery", "http://nas/xxxxx"),
            ("user:word@nas", "xxxxx"),
        ] {
            assert_eq!(public_url(url), public);
        }
    }

    proptest! {
        #[test]
        fn a_key_is_hidden_anywhere_behind_the_host(before in "[/?#][a/?&=;#@.é-]{0,8}", after in "[a/?&=;#@.é-]{0,8}") {
            let public = public_url(&format!("http://nas{before}k3y5{after}"));
            prop_assert!(!public.contains("k3y5"), "{public}");
            prop_assert_eq!(public_url(&public), public);
        }
    }
}
