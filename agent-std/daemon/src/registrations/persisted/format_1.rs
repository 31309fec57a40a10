//! Format 1 of persisted checks. It stored all checks with a URL as HTTP checks. Other types had URL schemes of their
//! own, and settings that are no headers were stored with the headers, under names that begin with a colon.

use agent_config::definition::{Check, CheckKind, UnsupportedKind};

/// Returns a check from a file of format 1 as this version stores it.
pub(super) fn upgrade(check: Check) -> Check {
    Check { kind: upgrade_kind(check.kind), ..check }
}

fn upgrade_kind(kind: CheckKind) -> CheckKind {
    let CheckKind::Http { url, method, mut headers, body, tls_skip_verify, interval, timeout, .. } = kind else {
        return kind;
    };
    let mut take = |name: &str| {
        let index = headers.iter().position(|(known, _)| known == name)?;
        Some(headers.remove(index).1)
    };
    let tls_server_name = take(":tls_server_name").unwrap_or_default();
    let disable_redirects = take(":disable_redirects").is_some();
    let unsupported =
        |kind, target: &str| CheckKind::Unsupported { kind, target: target.to_owned(), interval, timeout };
    match url.split_once("://") {
        Some((scheme @ ("grpc" | "grpcs"), target)) => CheckKind::Grpc {
            target: target.to_owned(),
            use_tls: scheme == "grpcs",
            tls_skip_verify,
            tls_server_name,
            interval,
            timeout,
        },
        Some(("docker", container)) => CheckKind::Docker {
            container: container.to_owned(),
            args: serde_json::from_str(&body).unwrap_or_default(),
            interval,
            timeout,
        },
        Some(("h2ping", target)) => unsupported(UnsupportedKind::H2Ping, target),
        Some(("udp", target)) => unsupported(UnsupportedKind::Udp, target),
        Some(("os_service", target)) => unsupported(UnsupportedKind::OsService, target),
        _ => CheckKind::Http {
            url,
            method,
            headers,
            body,
            tls_skip_verify,
            tls_server_name,
            disable_redirects,
            interval,
            timeout,
        },
    }
}
