//! Normalizes the URL of an HTTP check for the client in [`agent_core`], which takes only
//! `http://host[:port][/path]`. User name and password become a header, so that no output shows them.

use std::net::Ipv6Addr;

use agent_base::url::{unescape, unescape_bytes};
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
    let Some((scheme, rest)) = text.split_once("://").filter(|(scheme, _)| !scheme.contains([':', '@', '?'])) else {
        return without(after_password(text).to_owned());
    };
    let scheme = scheme.to_ascii_lowercase();
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if path.contains('@') && host.is_empty() {
        return without(format!("{scheme}:///{}", after_password(path)));
    }
    let after_ipv6 = host.strip_prefix('[').and_then(|host| host.split_once(']')).map_or(host, |(_, rest)| rest);
    // The password has an unescaped slash. Drop it, so that no output shows it, but keep the `@`, which `fault` reports.
    if path.contains('@') && after_ipv6.split_once(':').is_some_and(|(_, port)| !is_port(port)) {
        return without(format!("{scheme}://@{}", after_password(path)));
    }
    let url = format!("{scheme}://{}{}", normal_host(host), escaped(path));
    let plain = |text: &str| unescape_bytes(text, false).unwrap_or_else(|_| text.into());
    let authorization = (!user.is_empty()).then(|| {
        let (name, password) = user.split_once(':').unwrap_or((user, ""));
        format!("Basic {}", STANDARD.encode([plain(name), plain(password)].join(&b':')))
    });
    Address { url, authorization }
}

/// Returns the part of an invalid target that a message may quote. A password may be before an `@`, or in the query.
pub(crate) fn quotable(text: &str) -> &str {
    after_password(text).split('?').next().unwrap_or_default()
}

fn after_password(text: &str) -> &str {
    match text.rsplit_once('@') {
        // The `@` may be within a password in the query, so either side may be secret.
        Some((before, _)) if before.contains('?') && before.contains('=') => "xxxxx",
        Some((_, after)) => after,
        None => text,
    }
}

fn is_port(text: &str) -> bool {
    text.parse::<u16>().is_ok()
}

/// Normalizes `host[:port]`.
fn normal_host(authority: &str) -> String {
    let authority = authority.strip_suffix(':').unwrap_or(authority);
    // As in Go, an address without a host is on this machine.
    if authority.starts_with(':') {
        return format!("localhost{authority}");
    }
    if authority.starts_with('[') {
        // A zone begins with `%25` (RFC 6874). curl also takes `%` alone.
        return if authority.contains("%25") { authority.to_owned() } else { authority.replacen('%', "%25", 1) };
    }
    let (host, port) = authority.split_at(authority.find(':').unwrap_or(authority.len()));
    let is_name = |name: &String| name.chars().all(|c| c.is_alphanumeric() || matches!(c, '-' | '.' | '_'));
    let host = unescape(host, false).ok().filter(is_name).unwrap_or_else(|| host.to_owned());
    // DNS has international names in Punycode (RFC 5891).
    let label = |label: &str| match idna::punycode::encode_str(&label.to_lowercase()) {
        Some(encoded) if !label.is_ascii() => format!("xn--{encoded}"),
        _ => label.to_owned(),
    };
    Vec::from_iter(host.split('.').map(label)).join(".") + port
}

/// Escapes the characters of a path and query that hyper takes only in this form.
fn escaped(path: &str) -> String {
    let mut text = String::with_capacity(path.len());
    let mut is_query = false;
    for byte in path.bytes() {
        is_query |= byte == b'?';
        if matches!(byte, b' ' | b'<' | b'>' | b'`' | 0x80..) || (is_query && byte == b'"') {
            text.push_str(&format!("%{byte:02X}"));
        } else {
            text.push(char::from(byte));
        }
    }
    text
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
    let url = quotable(url);
    if host.is_empty() {
        return Some(format!("its URL {url:?} has no host"));
    }
    if port.is_some_and(|port| !is_port(port)) && (host.ends_with(']') || !host.contains(':')) {
        return Some(format!("its URL {url:?} has an invalid port"));
    }
    let is_right = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => match address.split_once("%25") {
            Some((ip, zone)) => ip.parse::<Ipv6Addr>().is_ok() && !zone.is_empty(),
            None => address.parse::<Ipv6Addr>().is_ok(),
        },
        None if host.contains(':') && !host.contains(['[', ']']) => {
            return Some(format!("its URL {url:?} has an IPv6 address without brackets: write http://[::1]:8080/"));
        }
        None => !host.contains(['[', ']', ' ']),
    };
    (!is_right).then(|| format!("its URL {url:?} has an invalid host"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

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
            (r#"http://h/"a"?up{job="web"}"#, r#"http://h/"a"?up{job=%22web%22}"#),
            ("http://[::1]/a@b", "http://[::1]/a@b"),
            ("http://[fe80::1%25eth0]:1/", "http://[fe80::1%25eth0]:1/"),
            ("http://[fe80::1%eth0]/", "http://[fe80::1%25eth0]/"),
            ("http://Bücher.Test:1/", "http://xn--bcher-kva.Test:1/"),
            ("http://b%C3%BCcher.test", "http://xn--bcher-kva.test"),
            ("http://a%2Fb/", "http://a%2Fb/"),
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
        assert_eq!(read("http://a:%E4@h").authorization, Some(format!("Basic {}", STANDARD.encode(b"a:\xe4"))));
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
            ("http://[fe80::1%25]/", "an invalid host"),
            ("http://user:pa/ss@h/", "write / as %2F"),
            ("http://user:/pa/ss@h/", "write / as %2F"),
            ("http://user:123456/pa/ss@h/", "write / as %2F"),
            ("http://user:a@b:pa/ss@h/", "write / as %2F"),
            ("http:///user:pa/ss@h/", "has no host"),
            ("http://h:80x/?password=pa/ss", "an invalid port"),
        ] {
            let url = read(written).url;
            let fault = fault(&url).unwrap_or_default();
            assert!(fault.contains(why) && !fault.contains("pa/ss"), "{written}: {fault}");
        }
        assert_eq!(read("user:word@h:1/x").url, "h:1/x");
        assert_eq!(read("user:wo://rd@h").url, "h");
        assert_eq!(read("h:1/?password=wo@rd").url, "xxxxx");
    }

    proptest! {
        #[test]
        fn no_text_causes_a_panic(text in r"(http://)?([\[\]:/@%?#.a1ü ]|%25|%C3){0,12}") {
            let _ = fault(&read(&text).url);
        }

        #[test]
        fn a_password_does_not_stay_in_the_url(password in "[a-z][a-z0-9:/?#%ü ]{0,8}") {
            let url = read(&format!("http://user:{password}secret@h/")).url;
            prop_assert!(!url.contains("secret"), "{}", url);
        }
    }
}
