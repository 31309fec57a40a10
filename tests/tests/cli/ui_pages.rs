//! Tests the web UI in a real browser. Every page shows the data of the API, every button has its effect, and no text
//! from the cluster is interpreted as markup.

use std::time::Duration;

use agent_tests::{
    Result,
    browser::{Browser, CONTROL, wait_for_history, with_ui},
    cli::output,
    cluster::Status,
    http::{Client, text},
    wait,
};
use serde_json::json;

/// Text that would open a dialog if it were interpreted as markup.
const MARKUP: &str = "<img src=x onerror=alert(1)>\"'&";
/// Chromium logs this for each answer with an error status.
const FAILED: &[&str] = &["Failed to load resource"];

/// Like [`agent_tests::browser::register`], but with a tag.
fn register(http: &Client, status: &str, output: &str) -> Result<()> {
    let service = json!({"ID": "web-1", "Service": "web", "Tags": [MARKUP], "Port": 80});
    let check =
        json!({"CheckID": "http", "Name": "HTTP check", "ServiceID": "web-1", "Status": status, "Output": output});
    let body = json!({"Node": "n1", "Address": "10.0.0.1", "Service": service, "Check": check});
    http.put("/v1/catalog/register", &body.to_string()).map(drop)
}

#[test]
fn each_address_has_its_page() -> Result<()> {
    let agent = with_ui().start_server()?;
    let http = &agent.http;
    register(http, "passing", "all is well")?;
    http.put("/v1/kv/app/greeting", "hello")?;
    let browser = Browser::start()?;

    browser.sees_at(http, "/", &["Overview", "2 nodes", "All checks pass.", "lictor-1"])?;
    register(http, "critical", MARKUP)?;
    browser.sees(&["HTTP check", "critical", MARKUP, "Open the history"])?;
    let id = text(&http.get("/v1/agent/self")?["Config"], "NodeID").to_owned();
    for (path, texts) in [
        ("", &["Overview"][..]),
        ("dc1/overview/server-status", &["Overview"]),
        ("dc1/overview/catalog-health", &["Overview"]),
        ("dc1", &["Overview"]),
        ("#/dc1/nodes/n1", &["n1", "HTTP check"]),
        ("dc1/services", &["web", "1 critical", "0 of 1 healthy", MARKUP]),
        ("dc1/services/web", &["web-1", "n1", "10.0.0.1:80", "web.service.consul", "so far", "Deregister"]),
        ("dc1/services/web/instances", &["0 of 1 healthy"]),
        ("dc1/services/web/topology", &["0 of 1 healthy"]),
        ("dc1/services/web/instances/n1/web-1", &["web-1", "an instance of web", MARKUP]),
        ("dc1/services/web/n1/web-1", &["an instance of web"]),
        ("dc1/services/web/instances/n1/web-1/health-checks", &["an instance of web"]),
        ("dc1/services/gone", &["gone is not in the catalog"]),
        ("dc1/nodes", &["n1", "lictor-1", "leader", "10.0.0.1"]),
        ("dc1/nodes?filter=lictor&status=passing", &["1 of 2 nodes"]),
        ("dc1/nodes?sort=Name:asc", &["2 nodes"]),
        ("dc1/nodes/n1", &["HTTP check", MARKUP, "16 changes", "Metadata"]),
        ("dc1/nodes/n1/lock-sessions", &["No sessions."]),
        ("dc1/nodes/n1/health-checks", &["HTTP check"]),
        ("dc1/nodes/n1/service-instances", &["web-1"]),
        ("dc1/nodes/n1/round-trip-time", &["Not known yet."]),
        (&*format!("dc1/nodes/{id}"), &["lictor-1", "Agent liveness"]),
        ("dc1/nodes/gone", &["gone is not in the catalog"]),
        ("dc1/boards", &["There are no boards"]),
        ("dc1/devices", &["There are no devices"]),
        ("dc1/kv", &["app/", "1 key"]),
        ("dc1/kv/app/", &["greeting", "5 bytes"]),
        ("dc1/kv/app/greeting/edit", &["5 bytes", "Save"]),
        ("dc1/kv/app/create", &["Name: app/"]),
        ("dc1/search?filter=gree", &["app/greeting"]),
        ("dc1/search?filter=web", &["web", "0 of 1 healthy"]),
        ("dc1/sessions", &["No sessions."]),
        ("dc1/queries", &["There are no prepared queries"]),
        ("dc1/acls", &["ACLs are off"]),
        ("dc1/intentions", &["The service mesh is off", "connect { enabled = true }"]),
        ("dc1/peers", &["no cluster peering"]),
        ("settings", &["This page uses no token.", "ACLs are off"]),
        ("setting", &["This page uses no token."]),
        ("dc9/nodes", &["The datacenter dc9 cannot be reached"]),
    ] {
        // The browser loads nothing if only the part after # changes. So load another page first.
        browser.tell("url", &json!({"url": "about:blank"}))?;
        browser.sees_at(http, &format!("/ui/{path}"), texts)?;
        assert_eq!(browser.run("return document.images.length")?, json!(0), "{path}");
        browser.ends_well(http, FAILED).unwrap_or_else(|error| panic!("{path}: {error}"));
    }
    Ok(())
}

#[test]
fn the_pages_can_be_elsewhere() -> Result<()> {
    let agent =
        with_ui().settings(json!({"ui_config": {"enabled": true, "content_path": "/my/pages"}})).start_server()?;
    let browser = Browser::start()?;
    browser.sees_at(&agent.http, "/", &["All checks pass."])?;
    browser.click("Nodes")?;
    browser.sees(&["1 node"])?;
    assert_eq!(browser.run("return location.pathname")?, json!("/my/pages/dc1/nodes"));
    browser.ends_well(&agent.http, &[])
}

#[test]
fn keys_are_changed() -> Result<()> {
    let agent = with_ui().start_server()?;
    let http = &agent.http;
    let value = |key: &str| {
        let answer = http.ask(&format!("/v1/kv/{key}?raw")).unwrap();
        (answer.status == 200).then_some(answer.body)
    };
    // A page may show a text before the click to which it belongs has had its effect.
    let becomes = |key: &str, wanted: Option<&str>| {
        wait::until(key, Duration::from_secs(10), || {
            let found = value(key);
            wait::check(found.as_deref() == wanted, || format!("{found:?}"))
        })
    };
    let browser = Browser::start()?;
    let open = |path: &str| browser.open(http, &format!("/ui/dc1/{path}"));

    open("kv/app/create")?;
    browser.fill("input[name=name]", "greeting")?;
    // This emoji consists of several characters that are joined by invisible ones.
    browser.fill(".editor", "hello 👨‍👩‍👧\n")?;
    browser.click("Create")?;
    browser.sees(&["Size", "Index", "invisible characters"])?;
    becomes("app/greeting", Some("hello 👨‍👩‍👧\n"))?;

    // Line endings are preserved.
    http.put("/v1/kv/app/greeting?flags=7", "one\r\ntwo\r\n")?;
    browser.wait("return document.querySelector('.editor').value === 'one\\ntwo\\n'")?;
    browser.fill(".editor", "one\nthree\n")?;
    browser.run("document.querySelector('.editor').focus()")?;
    browser.press(&format!("{CONTROL}s"))?;
    browser.sees(&["Saved."])?;
    becomes("app/greeting", Some("one\r\nthree\r\n"))?;
    assert_eq!(http.get("/v1/kv/app/greeting")?[0]["Flags"], 7);
    browser.click("Undo")?;
    browser.wait("return document.querySelector('.editor').value === 'one\\ntwo\\n'")?;

    // A value that another client writes while the user types is not overwritten.
    browser.fill(".editor", "mine")?;
    http.put("/v1/kv/app/greeting", "theirs")?;
    browser.sees(&["Someone else has changed this key.", "- theirs", "+ mine"])?;
    browser.click("Use theirs")?;
    browser.wait("return document.querySelector('.editor').value === 'theirs'")?;

    // If another client deletes the key, the text of the user stays.
    browser.fill(".editor", "mine")?;
    http.delete("/v1/kv/app/greeting")?;
    browser.sees(&["Someone else has deleted this key."])?;
    browser.click("Keep mine")?;
    browser.sees(&["Saved."])?;
    becomes("app/greeting", Some("mine"))?;
    browser.confirm("Delete…")?;
    browser.sees(&["Deleted."])?;
    browser.click("Undo")?;
    browser.wait("return document.querySelector('.editor')?.value === 'mine'")?;
    http.put("/v1/kv/app/greeting", "theirs")?;
    browser.wait("return document.querySelector('.editor').value === 'theirs'")?;

    let pick = |label: &str| browser.click_on(&format!("[aria-label='Select {label}']"));
    http.put("/v1/kv/app/b/x", "1")?;
    http.put("/v1/kv/app/b/y", "2")?;
    open("kv/app/")?;
    pick("app/b/")?;
    browser.click("Copy…")?;
    browser.fill("dialog input.wide", "other/c")?;
    browser.click("Copy")?;
    browser.wait("return !document.querySelector('dialog')")?;
    becomes("other/c/y", Some("2"))?;
    assert_eq!([value("app/b/x"), value("other/c/x")], [Some("1".into()), Some("1".into())]);

    open("kv/app/")?;
    pick("app/greeting")?;
    browser.click("Move…")?;
    browser.fill("dialog input.wide", "app/b/x")?;
    browser.click("Move")?;
    // Existing keys are only replaced after a confirmation.
    browser.wait("return document.querySelector('dialog')?.textContent.includes('already exists')")?;
    browser.click("Close")?;
    assert_eq!(value("app/greeting").as_deref(), Some("theirs"));
    browser.click("Move…")?;
    browser.fill("dialog input.wide", "app/hello")?;
    browser.click("Move")?;
    browser.sees(&["hello"])?;
    becomes("app/hello", Some("theirs"))?;
    assert_eq!(value("app/greeting"), None);

    // An export has the same format as that of the command line.
    pick("app/b/")?;
    browser
        .run("HTMLAnchorElement.prototype.click = () => {}; URL.createObjectURL = (blob) => (blob.text().then((text) => (window.exported = text)), 'about:blank#')")?;
    browser.click("Export")?;
    let exported = browser.wait("return window.exported")?;
    let exported = exported.as_str().unwrap();
    assert_eq!(exported, output(&mut agent.cli().command("kv export app/b/"))?.trim_end());

    browser.click("Delete…")?;
    browser.click("Delete")?;
    browser.sees(&["2 keys deleted."])?;
    becomes("app/b/x", None)?;
    browser.click("Undo")?;
    becomes("app/b/y", Some("2"))?;
    browser.sees(&["b/"])?;

    http.delete("/v1/kv/app/b/?recurse")?;
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("keys.json");
    std::fs::write(&file, exported)?;
    browser.click("Import…")?;
    browser.wait("return document.querySelector('dialog input[type=file]') !== null")?;
    browser.choose("dialog input[type=file]", &file)?;
    browser.click("Import")?;
    becomes("app/b/y", Some("2"))?;
    browser.sees(&["b/"])?;
    // The only logged errors are the deleted key and the refused transaction above.
    browser.ends_well(http, &["a status of 404", "a status of 409"])
}

#[test]
fn what_has_gone_is_removed() -> Result<()> {
    let agent = with_ui().start_server()?;
    let http = &agent.http;
    register(http, "critical", "gone")?;
    let browser = Browser::start()?;
    let gone = |path: &str| {
        wait::until(path, Duration::from_secs(10), || {
            let found = http.get(path)?;
            wait::check(found == json!([]) || found == json!(null), || found.to_string())
        })
    };
    let session = http.put("/v1/session/create", &json!({"Name": "lock", "Checks": []}).to_string())?;
    assert!(session.body.contains("ID"));
    browser.sees_at(http, "/ui/dc1/nodes/lictor-1/lock-sessions", &["lock", "its locks are released"])?;
    browser.confirm("End")?;
    gone("/v1/session/list")?;

    for (path, left) in [("services/web", "/v1/catalog/service/web"), ("nodes/n1", "/v1/catalog/node/n1")] {
        browser.sees_at(http, &format!("/ui/dc1/{path}"), &["Deregister"])?;
        browser.confirm("Deregister")?;
        gone(left)?;
        browser.sees(&["is not in the catalog"])?;
    }
    // Nodes that are alive cannot be removed here, because their agents would register them again.
    browser.sees_at(http, "/ui/dc1/nodes/lictor-1", &["Agent liveness", "Start maintenance"])?;
    assert!(!browser.text()?.contains("Deregister"));
    browser.click("Start maintenance")?;
    browser.fill("dialog input", "new disks")?;
    browser.click("Start maintenance")?;
    browser.sees(&["End maintenance", "Node Maintenance Mode", "new disks"])
}

#[test]
fn pages_that_only_read_offer_no_change() -> Result<()> {
    let agent =
        with_ui().settings(json!({"lictor": {"ui_read_only": true}, "connect": {"enabled": true}})).start_server()?;
    let http = &agent.http;
    register(http, "critical", "gone")?;
    http.put("/v1/kv/a", "1")?;
    http.post("/v1/connect/intentions", r#"{"SourceName": "a", "DestinationName": "b", "Action": "deny"}"#)?;
    wait_for_history(http, "service=web")?;
    let browser = Browser::start()?;
    for (path, shown) in [
        ("intentions", "a → b"),
        ("intentions/default:a:default:b", "Precedence"),
        ("overview", "HTTP check"),
        ("nodes/n1", "HTTP check"),
        ("services/web", "web-1"),
        ("kv", "1 byte"),
        ("kv/a/edit", "Size"),
    ] {
        browser.sees_at(http, &format!("/ui/dc1/{path}"), &["Read only", shown])?;
        let page = browser.text()?;
        for button in ["Deregister", "Delete", "New key", "New intention", "Import", "Save", "maintenance"] {
            assert!(!page.contains(button), "{path}: {page}");
        }
    }
    browser.ends_well(http, &[])
}

#[test]
fn a_failed_member_is_made_to_leave() -> Result<()> {
    let mut cluster = with_ui().clients(1).start()?;
    cluster.clients[0].kill()?;
    cluster.node("lictor-2").wait_for_status(Status::Failed)?;
    let http = &cluster.server().http;
    let browser = Browser::start()?;
    browser.open(http, "/ui/dc1/nodes/lictor-2")?;
    browser.confirm("Force leave")?;
    cluster.node("lictor-2").wait_for_status(Status::Left)?;
    browser.sees(&["lictor-2 is not in the catalog"])?;
    browser.ends_well(http, FAILED)
}

#[test]
fn devices_are_shown_with_their_reports() -> Result<()> {
    let agent = with_ui().start_server()?;
    let http = &agent.http;
    let late = "no report since 2026-12-22T02:35:12Z, promised within 300 s. Before: battery=9";
    for (node, meta, status, output) in [
        ("kitchen", json!({"device": "udp", "gateway": "gw-1", "within": "300"}), "passing", "battery=83 temp=21.5"),
        ("cellar", json!({"device": "udp", "gateway": "gw-2", "within": "300"}), "critical", late),
        ("lamp", json!({"device": "mqtt", "broker": "mq:1883", "identifier": "0x01"}), "passing", "online"),
    ] {
        let check = json!({"CheckID": "device", "Name": "Device", "Status": status, "Output": output});
        let body = json!({"Node": node, "Address": "10.0.0.9", "NodeMeta": meta, "Check": check});
        http.put("/v1/catalog/register", &body.to_string())?;
    }
    let browser = Browser::start()?;
    browser.open(http, "/ui/dc1/devices")?;
    // Without a gateway, nothing is known about the last report.
    browser.sees(&["3 devices", "no gateway"])?;
    assert!(!browser.text()?.contains("less than"));
    http.put("/v1/catalog/register", r#"{"Node": "gw-1", "Address": "10.0.0.8"}"#)?;
    browser.sees(&["3 devices", "83", "less than 5 min ago", "within 5 min", "gw-1", "▲ 9", "overdue", "mq:1883"])?;
    browser.fill("main input[type=search]", "meta.broker:mq")?;
    browser.sees(&["1 of 3 devices", "lamp"])?;
    browser.sees_at(http, "/ui/dc1/overview", &["2 sleeping devices", "1 MQTT device"])?;
    browser.click("Devices")?;
    browser.sees(&["less than 5 min ago"])
}

#[test]
fn boards_are_found_by_what_they_report() -> Result<()> {
    let agent = with_ui().start_server()?;
    let http = &agent.http;
    for (node, firmware, report) in [
        ("b1", "0.3.9", "uptime=4m reset=watchdog rssi=-81 sent=500k received=700k"),
        ("b2", "0.4.1", "uptime=9d reset=power rssi=-50 sent=1k received=2k"),
    ] {
        let meta = json!({"board": "esp32-c3", "firmware": firmware});
        let check = json!({"CheckID": "board", "Name": "Board", "Status": "passing", "Output": report});
        let body = json!({"Node": node, "Address": "10.0.0.9", "NodeMeta": meta, "Check": check});
        http.put("/v1/catalog/register", &body.to_string())?;
    }
    let browser = Browser::start()?;
    let open = |path: &str| browser.open(http, &format!("/ui/{path}"));
    open("dc1/boards")?;
    browser.sees(&["2 boards", "4 min", "▲ watchdog", "-81 dBm", "500k", "700k"])?;
    browser.click("0.3.9 (1)")?;
    browser.sees(&["1 of 2 boards"])?;
    browser.click("Save search")?;
    open("dc1/boards")?;
    browser.click("firmware:0.3.9")?;
    browser.sees(&["1 of 2 boards"])?;
    browser.fill("main input[type=search]", "nothing")?;
    browser.sees(&["Nothing matches this search."])?;
    browser.click("Clear the search")?;
    browser.sees(&["2 boards"])?;
    open("settings")?;
    browser.sees(&["Saved searches", "firmware:0.3.9"])?;
    browser.click("Remove")?;
    browser.wait("return !document.body.innerText.includes('Saved searches')")?;
    browser.ends_well(http, &[])
}

#[test]
fn settings_stay_in_the_browser() -> Result<()> {
    let agent = with_ui().start_server()?;
    let http = &agent.http;
    register(http, "passing", "")?;
    wait_for_history(http, "service=web")?;
    let browser = Browser::start()?;
    let open = |path: &str| browser.open(http, &format!("/ui/{path}"));
    for (address, leads_to) in [
        ("javascript:alert(1)", json!(null)),
        ("https://x.example/{{Datacenter}}?of={{ Service.Name }}", json!("https://x.example/dc1?of=web")),
    ] {
        open("settings")?;
        browser.fill("main input[type=url]", address)?;
        open("dc1/services/web")?;
        browser.sees(&["web-1"])?;
        assert_eq!(browser.run("return document.querySelector('main a[target]')?.href")?, leads_to);
    }
    open("settings")?;
    browser.click_on("main input[value=dark]")?;
    browser.click_on("main input[type=checkbox]:not([name])")?;
    open("settings")?;
    browser.wait("return document.documentElement.dataset.theme === 'dark'")?;
    // One-key shortcuts are off, and then on again.
    browser.press("gn")?;
    assert!(browser.run("return location.pathname")?.as_str().unwrap().ends_with("/settings"));
    browser.click_on("main input[type=checkbox]:not([name])")?;
    browser.press("gn")?;
    browser.sees(&["2 nodes"])?;
    browser.ends_well(http, &[])
}
