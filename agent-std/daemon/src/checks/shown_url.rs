//! How the output of an HTTP check shows its URL. The user and password before the host have already become a header.

use std::net::IpAddr;

const HIDDEN: &str = "xxxxx";
/// The value of a parameter is hidden if its name ends with one of these words.
const SECRET_WORDS: [&str; 8] = ["password", "passwd", "pass", "pwd", "secret", "token", "key", "auth"];

/// A URL without its secrets.
pub(super) struct ShownUrl {
    text: String,
    /// Whether the check has the header `Authorization`, which may come from its URL.
    has_credentials: bool,
}

impl ShownUrl {
    pub fn new(url: &str, has_credentials: bool) -> Self {
        // No server gets the fragment, and web apps keep tokens there.
        let url = url.split_once('#').filter(|(_, fragment)| fragment.contains('=')).map_or(url, |(sent, _)| sent);
        let Some((start, query)) = url.split_once('?') else {
            return ShownUrl { text: url.to_owned(), has_credentials };
        };
        let parameters = parameters(query).into_iter().map(|parameter| match parameter.split_once('=') {
            Some((name, value)) if is_secret(name) => {
                let separator = &value[value.trim_end_matches(['&', ';']).len()..];
                format!("{name}={HIDDEN}{separator}")
            }
            _ => parameter.to_owned(),
        });
        ShownUrl { text: format!("{start}?{}", String::from_iter(parameters)), has_credentials }
    }

    /// The URL of a server that has responded.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the output for a request that got no response.
    ///
    /// A password with an unescaped slash can look like a valid URL: `user:12/34@host` has the port 12, and
    /// `user:a@b/c@host` the host `b`. So what may be a password is hidden, as long as no server proves it to be none.
    pub fn failure(&self, verb: &str, why: &str) -> String {
        let (scheme, rest) = self.text.split_once("://").unwrap_or_default();
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let host = authority.split(':').next().unwrap_or_default();
        let is_name = !host.starts_with('[') && host.parse::<IpAddr>().is_err();
        match path.rsplit_once('@') {
            // The host exists, and the `@` is in the value of a parameter.
            Some((before, _))
                if before.contains('?')
                    && before.contains('=')
                    && !why.contains("lookup ")
                    && !self.has_credentials =>
            {
                format!("{verb} \"{}\": {why}", self.text)
            }
            Some((_, end)) if is_name && (self.has_credentials || authority.contains(':')) => {
                let why = why.replace(&format!("lookup {host}:"), &format!("lookup {HIDDEN}:"));
                format!("{verb} \"{scheme}://{HIDDEN}@{end}\": {why}. If a password precedes the @, write its / as %2F")
            }
            _ => format!("{verb} \"{}\": {why}", self.text),
        }
    }
}

/// Splits a query after each separator. A semicolon only counts before another `name=`, because a password may contain one.
fn parameters(query: &str) -> Vec<&str> {
    let mut all = Vec::new();
    let mut start = 0;
    for (at, separator) in query.match_indices(['&', ';']) {
        let next = query[at + 1..].split(['&', ';']).next().unwrap_or_default();
        if separator == "&" || next.contains('=') {
            all.push(&query[start..=at]);
            start = at + 1;
        }
    }
    all.push(&query[start..]);
    all
}

fn is_secret(parameter: &str) -> bool {
    let name = parameter.to_ascii_lowercase();
    SECRET_WORDS.iter().any(|word| name.ends_with(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_parameters_are_hidden() {
        let url = ShownUrl::new("http://h/token=a?user=b&loginPass=c&passing&access_token=d=e&tokens=1", false);
        assert_eq!(url.as_str(), "http://h/token=a?user=b&loginPass=xxxxx&passing&access_token=xxxxx&tokens=1");
        let url = ShownUrl::new("http://h/?user=a;password=b;c;next=d", false);
        assert_eq!(url.as_str(), "http://h/?user=a;password=xxxxx;next=d");
        assert_eq!(ShownUrl::new("http://h/?api-key=a#token=b", false).as_str(), "http://h/?api-key=xxxxx");
    }

    #[test]
    fn a_failure_hides_what_may_be_a_password() {
        for (url, host, has_credentials) in [("http://user:12/34@h/", "user", false), ("http://b/c@h/", "b", true)] {
            let output = ShownUrl::new(url, has_credentials).failure("Get", &format!("lookup {host}: no such host"));
            assert!(output.starts_with(r#"Get "http://xxxxx@h/": lookup xxxxx: no such host. If"#), "{output}");
        }
        for url in
            ["http://h:1/a", "http://h/@a/b", "http://10.0.0.1:1/a@b", "http://[::1]:1/a@b", "http://h:1/?mail=a@b.c"]
        {
            assert_eq!(ShownUrl::new(url, false).failure("Get", "EOF"), format!("Get \"{url}\": EOF"));
        }
    }
}
