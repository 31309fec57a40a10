//! Normalizes the URL of an HTTP check for the client in [`agent_core`], which takes only
//! `http://host[:port][/path]`. User name and password become a header, so that no output shows them.

use std::net::Ipv6Addr;

use agent_base::url::unescape;
use base64::{Engine as _, engine::general_purpose::STANDARD};

/// A URL without user and password.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub url: String,
    /// Value of the `Authorization` header, made from user name and password.
    pub authorization: Option<String>,
}

/// Normalizes `text`. It reports no errors: [`fault`] finds them in the result.
pub(crate) fn read(text: &str) -> Address {
    let text = text.trim();
    let without = |url: String| Address { url, authorization: None };
    let Some((scheme, rest)) = text.split_once("://") else {
        return without(text.rsplit('@').next().unwrap_or_default().to_owned());
    };
    let scheme = scheme.to_ascii_lowercase();
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    let (user, host) = match authority.rsplit_once('@') {
        Some((user, host)) => (Some(user), host),
        // The password has an unescaped slash. Drop it, so that no output shows it, but keep the `@`, which `fault`
        // reports.
        None if path.contains('@') && authority.rsplit_once(':').is_some_and(|(_, port)| !is_port(port)) => {
            return without(format!("{scheme}://@{}", path.rsplit('@').next().unwrap_or_default()));
        }
        None => (None, authority),
    };
    let host = host.strip_suffix(':').unwrap_or(host);
    // As in Go, an address without a host is on this machine.
    let missing = if host.starts_with(':') { "localhost" } else { "" };
    let mut url = format!("{scheme}://{missing}{host}");
    for c in path.chars() {
        match c {
            // hyper takes these characters only in this form, and Go's client writes them so, too.
            ' ' | '<' | '>' | '`' => url.push_str(&format!("%{:02X}", u32::from(c))),
            c if c.is_ascii() => url.push(c),
            c => c.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| url.push_str(&format!("%{byte:02X}"))),
        }
    }
    let plain = |text: &str| unescape(text, false).unwrap_or_else(|_| text.to_owned());
    let authorization = user.filter(|user| !user.is_empty()).map(|user| {
        let (name, password) = user.split_once(':').unwrap_or((user, ""));
        format!("Basic {}", STANDARD.encode(format!("{}:{}", plain(name), plain(password))))
    });
    Address { url, authorization }
}

/// Returns why a URL that begins with `http://` or `https://` cannot be used, or `None` if it can.
pub(crate) fn fault(url: &str) -> Option<String> {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    if url.chars().any(char::is_control) {
        return Some("its URL has a control character, perhaps the end of a line".into());
    }
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if authority.contains('@') {
        return Some(
            "the password in its URL has a character that means something there: write / as %2F, ? as %3F, # as %23"
                .into(),
        );
    }
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, Some(port)),
        _ => (authority, None),
    };
    if host.is_empty() {
        return Some(format!("its URL {url:?} has no host"));
    }
    if port.is_some_and(|port| port.parse::<u16>().is_err()) && (host.ends_with(']') || !host.contains(':')) {
        return Some(format!("its URL {url:?} has an invalid port"));
    }
    let is_right = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None if host.contains(':') && !host.contains(['[', ']']) => {
            return Some(format!("its URL {url:?} has an IPv6 address without brackets: write http://[::1]:8080/"));
        }
        None => !host.contains(['[', ']', ' ']),
    };
    (!is_right).then(|| format!("its URL {url:?} has an invalid host"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_normalized() {
        for (written, url) in [
            ("http://h:1/health?a=b", "http://h:1/health?a=b"),
            (" HTTP://h \n", "http://h"),
            ("Http://[::1]:80", "http://[::1]:80"),
            ("http://h:/a b/ä?q=a b", "http://h/a%20b/%C3%A4?q=a%20b"),
            ("http://h?q", "http://h?q"),
            ("http://h/<a>`", "http://h/%3Ca%3E%60"),
            ("http://:80/x", "http://localhost:80/x"),
            ("http://h/a@b:c", "http://h/a@b:c"),
            ("HTTPS://h", "https://h"),
        ] {
            let address = read(written);
            assert_eq!((address.url.as_str(), address.authorization), (url, None), "{written}");
            assert!(!url.starts_with("http:") || fault(url).is_none(), "{written}");
        }
        for (written, url, user) in [
            ("http://user:word@h:1/x", "http://h:1/x", "user:word"),
            ("http://user@h", "http://h", "user:"),
            ("http://a%40b:p%2Fw%3a@[::1]:1/", "http://[::1]:1/", "a@b:p/w:"),
            ("http://user:w@rd@h/", "http://h/", "user:w@rd"),
        ] {
            let authorization = Some(format!("Basic {}", STANDARD.encode(user)));
            assert_eq!(read(written), Address { url: url.into(), authorization });
        }
    }

    #[test]
    fn faults_are_explained_without_the_password() {
        for (written, why) in [
            ("http://", "has no host"),
            ("http:///x", "has no host"),
            ("http://h:80x/", "an invalid port"),
            ("http://h:70000/", "an invalid port"),
            ("http://[::1]:99999/", "an invalid port"),
            ("http://::1:80/", "without brackets"),
            ("http://[::1/", "an invalid host"),
            ("http://[h]/", "an invalid host"),
            ("http://h/a\nb", "a control character"),
            ("http://user:pa/ss@h/", "write / as %2F"),
        ] {
            let url = read(written).url;
            let fault = fault(&url).unwrap_or_default();
            assert!(fault.contains(why) && !fault.contains("pa/ss"), "{written}: {fault}");
        }
        assert_eq!(read("user:word@h:1/x").url, "h:1/x");
    }
}
