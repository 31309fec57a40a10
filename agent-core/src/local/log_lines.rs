//! Log lines with Consul's wording, because scripts and people look for it. Only programs with the `log` facade have
//! them; firmware has no room.

use super::{CheckSlot, Local, sync::Call};

/// Logs the new state of a check, or its first result.
pub(super) fn health(check: &CheckSlot, block: &[u8]) {
    #[cfg(feature = "log")]
    lines::health(&super::Check { slot: check, block, service: &[] });
    #[cfg(not(feature = "log"))]
    let _ = (check, block);
}

/// Logs a server's answer to a call of anti-entropy; `error` is empty on success. Must be called before the answer is
/// processed, which clears the marks of the entries that were sent.
pub(super) fn reply(local: &Local<'_>, call: Call, error: &str) {
    #[cfg(feature = "log")]
    lines::reply(local, call, error);
    #[cfg(not(feature = "log"))]
    let _ = (local, call, error);
}

#[cfg(feature = "log")]
mod lines {
    use core::fmt::{Display, Formatter, Result, Write as _};

    use crate::{
        health::Health,
        local::{CHECK, Check, CheckType, Key, Local, SPARE, id_key, slot::flag, sync::Call, text},
        rpc_error::ErrorKind,
    };

    /// Longest cause in a log line, in bytes. The catalog has the whole output.
    const CAUSE: usize = 300;

    /// A value of a `key=value` pair: in quotes when it could be taken for more than one word.
    pub(super) struct Value<'a>(pub &'a str);

    impl Display for Value<'_> {
        fn fmt(&self, f: &mut Formatter<'_>) -> Result {
            let odd = |letter: char| letter.is_whitespace() || letter.is_control() || letter == '"';
            if self.0.contains(odd) { write!(f, "{:?}", self.0) } else { f.write_str(self.0) }
        }
    }

    /// The first line of a check's output in quotes, without what may be secret in its URLs: user names, passwords,
    /// queries.
    pub(super) struct Cause<'a>(pub &'a str);

    impl Display for Cause<'_> {
        fn fmt(&self, f: &mut Formatter<'_>) -> Result {
            let line = self.0.trim_start().lines().next().unwrap_or_default();
            let mut rest = &line[..line.floor_char_boundary(CAUSE)];
            f.write_char('"')?;
            while let Some(at) = rest.find("://") {
                let (before, url) = rest.split_at(at + 3);
                let end = url.find(|letter: char| letter.is_whitespace() || letter == '"').unwrap_or(url.len());
                let (url, behind) = url.split_at(end);
                let host = &url[..url.find(['/', '?', '#']).unwrap_or(url.len())];
                if behind.is_empty() && host.len() == url.len() && line.len() > CAUSE {
                    // The line was cut here, so this may be a part of a password.
                    quote(f, before)?;
                    return f.write_str("…\"");
                }
                let public = &url[host.rfind('@').map_or(0, |at| at + 1)..];
                let query = public.find('?');
                quote(f, before)?;
                quote(f, &public[..query.unwrap_or(public.len())])?;
                if query.is_some() {
                    f.write_str("?…")?;
                }
                rest = behind;
            }
            quote(f, rest)?;
            f.write_char('"')
        }
    }

    /// Writes text as `{:?}` does, without the quotes around it.
    fn quote(f: &mut Formatter<'_>, text: &str) -> Result {
        text.chars().try_for_each(|letter| match letter {
            '\'' => f.write_char(letter),
            _ => write!(f, "{}", letter.escape_debug()),
        })
    }

    pub(super) fn health(check: &Check<'_>) {
        let (id, output) = (Value(check.id()), check.output());
        match (check.health(), check.check_type()) {
            (Health::Critical, CheckType::Ttl) if output.starts_with("TTL expired") => {
                log::warn!("Check missed TTL, is now critical: check={id}");
            }
            (Health::Critical, _) if output.trim_start().is_empty() => {
                log::warn!("Check is now critical: check={id}");
            }
            (Health::Critical, kind) => {
                // Leave out the body of an HTTP response, which may contain anything.
                let cause = Cause(output.split(" Output: ").next().unwrap_or_default());
                let key = if kind == CheckType::Http || check.kind() == "tcp" { "error" } else { "output" };
                log::warn!("Check is now critical: check={id} {key}={cause}");
            }
            (health, _) => log::debug!("Check status updated: check={id} status={}", health.as_str()),
        }
    }

    pub(super) fn reply(local: &Local<'_>, call: Call, error: &str) {
        // An old server may lack a method, and a server may have no entry to remove. Neither is an error.
        let kind = ErrorKind::of(error);
        if matches!(kind, ErrorKind::UnknownMethod | ErrorKind::UnknownEntry) {
            return;
        }
        let id = |key: Key| local.slots.get(key).map(|slot| text(local.record(slot), id_key(key)));
        if !error.is_empty() {
            log::error!(target: "agent.anti_entropy", "failed to sync remote state: error={error:?}");
            if let Call::Push(key) = call
                && kind == ErrorKind::Denied
            {
                let kind = if key & CHECK == 0 { "Service" } else { "Check" };
                log::warn!("{kind} registration blocked by ACLs: id={}", Value(id(key).unwrap_or_default()));
            }
            return;
        }
        match call {
            Call::Services | Call::Checks => {}
            Call::Node => log::info!("Synced node info"),
            Call::Push(_) => {
                // A call for a service also carries some of its checks.
                for key in [0, CHECK].into_iter().flat_map(|kind| local.slots.all_marked(kind, flag::SENT)) {
                    match id(key) {
                        Some(id) if key & CHECK == 0 => log::info!("Synced service: service={}", Value(id)),
                        Some(id) => log::info!("Synced check: check={}", Value(id)),
                        None => {}
                    }
                }
            }
            Call::Drop(key) => {
                let id = if (key | CHECK) == (SPARE | CHECK) { Some(local.spare.as_str()) } else { id(key) };
                let id = Value(id.unwrap_or_default());
                match key & CHECK {
                    0 => log::info!("Deregistered service: service={id}"),
                    _ => log::info!("Deregistered check: check={id}"),
                }
            }
        }
    }
}

#[cfg(all(test, feature = "log"))]
mod tests {
    use super::lines::{Cause, Value};

    #[test]
    fn values_are_one_word_and_causes_keep_secrets() {
        for (id, shown) in [("service:web", "service:web"), ("a b\nc", "\"a b\\nc\""), ("a\"", "\"a\\\"\""), ("", "")] {
            assert_eq!(std::format!("{}", Value(id)), shown);
        }
        for (output, shown) in [
            ("Get \"http://a:80/b\": refused", "\"Get \\\"http://a:80/b\\\": refused\""),
            ("Get \"http://me:pw@a/b?key=x\": EOF", "\"Get \\\"http://a/b?…\\\": EOF\""),
            ("http://a?x http://b@c", "\"http://a?… http://c\""),
            ("\nline 'one'\u{1b}\nline two", "\"line 'one'\\u{1b}\""),
        ] {
            assert_eq!(std::format!("{}", Cause(output)), shown);
        }
        assert_eq!(std::format!("{}", Cause(&"ü".repeat(400))).len(), 302);
        // The URL is cut before its `@`.
        let long = std::format!("{}http://me:secret@a/", "x".repeat(285));
        assert!(std::format!("{}", Cause(&long)).ends_with("xhttp://…\""));
    }
}
