//! `lictor.ui_url`: the address at which people open the web UI from other machines.

use hyper::Uri;

/// Maximum length of the setting in bytes. Alerts have little room for links.
const LONGEST: usize = 100;

/// The address of the web UI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UiUrl {
    /// The URL of the start page, such as `https://lictor.example/ui/`. It ends with a slash.
    pub start: String,
    /// Its host, in lower case and without a final dot.
    pub host: String,
}

impl UiUrl {
    /// Reads the setting. `path` is that of the web UI, with a slash at both ends.
    pub(super) fn parse(text: &str, path: &str) -> Result<Self, String> {
        let invalid = || "lictor.ui_url: write a URL such as https://HOST or https://HOST:PORT".to_owned();
        if text.len() > LONGEST {
            return Err(format!("lictor.ui_url: it is longer than {LONGEST} bytes"));
        }
        let uri: Uri = text.trim().parse().map_err(|_| invalid())?;
        let scheme = uri.scheme_str().filter(|scheme| ["http", "https"].contains(scheme)).ok_or_else(invalid)?;
        let authority = uri.authority().ok_or_else(invalid)?;
        let host = authority.host();
        let is_plain =
            authority.as_str() == host || authority.port_u16().is_some() && !authority.as_str().contains('@');
        if host.is_empty() || !is_plain || uri.query().is_some() || text.contains('#') {
            return Err(invalid());
        }
        if !["", path.trim_end_matches('/')].contains(&uri.path().trim_end_matches('/')) {
            return Err(
                "lictor.ui_url: leave the path out. The web UI needs a host name or a port of its own".to_owned()
            );
        }
        Ok(UiUrl {
            start: format!("{scheme}://{authority}{path}"),
            host: host.trim_end_matches('.').to_ascii_lowercase(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_a_host_with_or_without_the_path_of_the_web_ui() {
        for (text, start, host) in [
            ("https://Lictor.example", "https://Lictor.example/ui/", "lictor.example"),
            ("https://lictor.example:8443/ui/", "https://lictor.example:8443/ui/", "lictor.example"),
            ("http://[fd00::1]:8500/", "http://[fd00::1]:8500/ui/", "[fd00::1]"),
        ] {
            assert_eq!(UiUrl::parse(text, "/ui/"), Ok(UiUrl { start: start.into(), host: host.into() }));
        }
        for text in
            ["lictor.example", "ftp://h", "https://me:secret@h:1", "https://h:99999", "https://h/?a", "https://h/x"]
        {
            let error = UiUrl::parse(text, "/ui/").unwrap_err();
            assert!(error.starts_with("lictor.ui_url: "), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
