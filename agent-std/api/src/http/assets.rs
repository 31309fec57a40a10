//! The web UI's own files, which are part of the program. `build.rs` has compressed them.

use std::{fmt::Write as _, sync::LazyLock};

use agent_base::{product, text::hex};
use agent_config::Settings;
use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::{
    reply::{Body, Reply},
    ui::PageInfo,
};

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_bytes!(concat!(env!("OUT_DIR"), "/ui/", $name)))),*]
    };
}

/// The only page. The names in double braces are replaced.
const INDEX: &str = include_str!("../../ui/index.html");
/// All files that the page loads, compressed with gzip. Those in `later/` are only loaded when they are needed.
const FILES: &[(&str, &[u8])] = files![
    "api.js",
    "dom.js",
    "icon.svg",
    "keys.js",
    "kinds.js",
    "later/acl.js",
    "later/acls.js",
    "later/actions.js",
    "later/alerts.js",
    "later/board.js",
    "later/boards.js",
    "later/bulk.js",
    "later/crashes.js",
    "later/devices.js",
    "later/folder.js",
    "later/history.js",
    "later/intentions.js",
    "later/key.js",
    "later/plots.js",
    "later/queries.js",
    "later/search.js",
    "later/sessions.js",
    "later/settings.js",
    "later/suggest.js",
    "later/values.js",
    "later/watch.js",
    "live.js",
    "main.js",
    "page/day.js",
    "page/history.js",
    "page/lists.js",
    "page/map.js",
    "page/node.js",
    "page/overview.js",
    "page/service.js",
    "page/silences.js",
    "parts.js",
    "routes.js",
    "states.js",
    "style.css",
    "text.js",
];

/// Content security policy: only our own scripts run, requests only go to this agent, and no text can become markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
                      trusted-types 'none'";

/// `Cache-Control` of files whose address contains their version.
const KEPT: &str = "public, max-age=31536000, immutable";

/// Number of hexadecimal digits of the hash in addresses.
const DIGITS: usize = 16;

/// A hash of all files. It is part of their addresses, so browsers may cache them: files of the next version have other
/// addresses.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let mut hash = Sha256::new();
    for (name, file) in FILES {
        hash.update(name);
        hash.update([0]);
        hash.update(file);
    }
    hex(&hash.finalize()[..DIGITS / 2])
});

/// Returns the file at `rest` below `path`, which begins and ends with a slash. All other addresses return the page,
/// whose script handles them.
pub(super) fn serve(path: &str, rest: &str, told: &PageInfo, settings: &Settings) -> Reply {
    let reply = match rest.strip_prefix("assets/").and_then(|rest| rest.split_once('/')) {
        Some((version, name)) if is_version(version) => file(version, name),
        _ => {
            Reply { body: Body::Raw("text/html; charset=utf-8", index(path, told, settings).into()), ..<_>::default() }
                .with_header("Cache-Control", "no-store")
                .with_header("Content-Security-Policy", POLICY)
                .with_header("Referrer-Policy", "no-referrer")
        }
    };
    let mut reply = reply.with_header("X-Content-Type-Options", "nosniff");
    // The operator's own headers take precedence.
    reply.headers.retain(|(name, _)| !settings.response_headers.iter().any(|(own, _)| own.eq_ignore_ascii_case(name)));
    reply
}

/// Whether the page always loads this file.
fn is_first(name: &str) -> bool {
    !name.starts_with("later/")
}

fn is_version(text: &str) -> bool {
    text.len() == DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn file(version: &str, name: &str) -> Reply {
    let found = FILES.iter().find(|(known, _)| *known == name).filter(|_| version == *VERSION);
    let Some((_, file)) = found else {
        // This happens if a browser has an old page, or if agents of different versions share one address.
        return Reply::text(404, "This agent has another version of the web UI: reload the page")
            .with_header("Cache-Control", "no-store");
    };
    let kind = match name.rsplit_once('.') {
        Some((_, "css")) => "text/css; charset=utf-8",
        Some((_, "svg")) => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Reply { body: Body::Raw(kind, Bytes::from_static(file)), ..Reply::default() }
        .with_header("Content-Encoding", "gzip")
        .with_header("Cache-Control", KEPT)
}

fn index(path: &str, told: &PageInfo, settings: &Settings) -> String {
    let assets = format!("{}assets/{}/", escaped(path), *VERSION);
    let mut parts = INDEX.split("{{");
    let mut page = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, text) = part.split_once("}}").unwrap_or(("", part));
        match name {
            "assets" => page.push_str(&assets),
            // Without this, a browser only finds a module after it has loaded the one that imports it.
            "preload" => {
                FILES.iter().filter(|(name, _)| name.ends_with(".js") && is_first(name)).for_each(|(name, _)| {
                    let _ = writeln!(page, "<link rel=\"modulepreload\" href=\"{assets}{name}\">");
                })
            }
            "path" => page.push_str(&escaped(path)),
            "dc" => page.push_str(&escaped(&settings.datacenter)),
            "node" => page.push_str(&escaped(&settings.node_name)),
            "domain" => page.push_str(&escaped(&told.domain)),
            "dns" => page.push_str(&told.dns.map(|address| address.to_string()).unwrap_or_default()),
            "read-only" if told.read_only => page.push_str(" data-read-only"),
            "acls" if told.has_acls => page.push_str(" data-acls"),
            "version" => page.push_str(product::VERSION),
            _ => {}
        }
        page.push_str(text);
    }
    page
}

/// Escapes text for an attribute or an element.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, path::Path};

    use serde_json::json;

    use super::*;

    fn settings(headers: serde_json::Value) -> Settings {
        let config = json!({
            "node_name": "a\"<b>&", "datacenter": "dc1", "data_dir": "/nonexistent/lictor", "bind_addr": "127.0.0.1",
            "http_config": {"response_headers": headers},
        });
        Settings::resolve(agent_config::load::Loaded::from_json(config).unwrap(), false).unwrap()
    }

    fn text(reply: &Reply) -> &str {
        match &reply.body {
            Body::Raw(_, bytes) => std::str::from_utf8(bytes).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    fn header<'a>(reply: &'a Reply, name: &str) -> Option<&'a str> {
        reply.headers.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_str())
    }

    fn names_below(folder: &Path, prefix: &str, names: &mut BTreeSet<String>) {
        for entry in std::fs::read_dir(folder).unwrap() {
            let entry = entry.unwrap();
            let name = format!("{prefix}{}", entry.file_name().to_str().unwrap());
            match entry.file_type().unwrap().is_dir() {
                true => names_below(&entry.path(), &format!("{name}/"), names),
                false => drop(names.insert(name)),
            }
        }
    }

    #[test]
    fn every_file_of_the_folder_is_in_the_program() {
        let mut names = BTreeSet::new();
        names_below(&Path::new(env!("CARGO_MANIFEST_DIR")).join("ui"), "", &mut names);
        assert!(names.remove("index.html"));
        assert_eq!(names, FILES.iter().map(|(name, _)| (*name).to_owned()).collect());
    }

    #[test]
    fn the_page_is_small() {
        let size = |test: fn(&str) -> bool| {
            FILES.iter().filter(|(name, _)| test(name)).map(|(_, file)| file.len()).sum::<usize>() + INDEX.len()
        };
        let (all, first) = (size(|_| true), size(is_first));
        assert!(all <= 96 << 10, "{all} bytes");
        assert!(first <= 60 << 10, "{first} bytes for the first page");
        // Add the page itself, and its requests to the API.
        let first = FILES.iter().filter(|(name, _)| is_first(name)).count();
        assert!(first + 5 <= 25, "{first} requests");
    }

    #[test]
    fn the_page_names_its_files() {
        let settings = settings(json!({}));
        for rest in ["", "dc1/nodes/n1", "assets/x/main.js", "../x"] {
            let reply = serve("/my/ui/", rest, &PageInfo::default(), &settings);
            let page = text(&reply);
            assert!(page.contains("data-node=\"a&quot;&lt;b&gt;&amp;\"") && !page.contains("{{"), "{page}");
            assert_eq!(header(&reply, "Content-Security-Policy"), Some(POLICY));
            assert_eq!(header(&reply, "Cache-Control"), Some("no-store"));
            let loaded: Vec<&str> = page.split('"').filter_map(|text| text.strip_prefix("/my/ui/assets/")).collect();
            assert!(loaded.len() >= 10 && loaded.iter().all(|name| is_first(&name[DIGITS + 1..])), "{loaded:?}");
            for name in loaded {
                let reply = serve("/my/ui/", &format!("assets/{name}"), &PageInfo::default(), &settings);
                assert_eq!((reply.status, header(&reply, "X-Content-Type-Options")), (0, Some("nosniff")), "{name}");
                assert!(header(&reply, "Cache-Control").unwrap().contains("immutable"));
            }
        }
        let other = serve("/ui/", "assets/0123456789abcdef/main.js", &PageInfo::default(), &settings);
        assert_eq!((other.status, header(&other, "Cache-Control")), (404, Some("no-store")));
    }

    #[test]
    fn configured_headers_replace_ours() {
        let told = PageInfo { domain: "consul.".to_owned(), dns: None, read_only: true, has_acls: true };
        let reply = serve("/ui/", "", &told, &settings(json!({"referrer-policy": "origin"})));
        assert!(
            text(&reply).contains("data-domain=\"consul.\"") && text(&reply).contains(" data-read-only data-acls>")
        );
        assert_eq!(header(&reply, "Referrer-Policy"), None);
        assert!(header(&reply, "Content-Security-Policy").is_some());
    }
}
