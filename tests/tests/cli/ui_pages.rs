//! Tests the web UI in a real browser. Every page shows the data of the API, every button has its effect, and no text
//! from the cluster is interpreted as markup.

use std::{process::Command, time::Duration};

use agent_tests::{
    browser::{Browser, CONTROL, server, wait_for_history},
    cluster::{Agent, Role, SETTLE_TIMEOUT, Status},
    http::{Client, text},
    ports::Network,
    subject::Program,
    wait,
};
use serde_json::json;

/// Text that would open a dialog if it were interpreted as markup.
const MARKUP: &str = "<img src=x onerror=alert(1)>\"'&";
/// Chromium logs this for each answer with an error status.
const FAILED: &[&str] = &["Failed to load resource"];

/// Like [`agent_tests::browser::register`], but with a tag.
fn register(http: &Client, status: &str, output: &str) -> agent_tests::Result<()> {
    let service = json!({"ID": "web-1", "Service": "web", "Tags": [MARKUP], "Port": 80});
    let check =
        json!({"CheckID": "http", "Name": "HTTP check", "ServiceID": "web-1", "Status": status, "Output": output});
    let body = json!({"Node": "n1", "Address": "10.0.0.1", "Service": service, "Check": check});
    http.put("/v1/catalog/register", &body.to_string()).map(drop)
}

#[test]
fn each_address_has_its_page() {
    let agent = server(&json!({})).unwrap();
    let http = &agent.http;
    register(http, "passing", "all is well").unwrap();
    http.put("/v1/kv/app/greeting", "hello").unwrap();
    let browser = Browser::start().unwrap();

    browser.open(http, "/").unwrap();
    browser.sees(&["Overview", "2 nodes", "All checks pass.", "lictor-1"]).unwrap();
    register(http, "critical", MARKUP).unwrap();
    browser.sees(&["HTTP check", "critical", MARKUP, "Open the history"]).unwrap();
    let id = text(&http.get("/v1/agent/self").unwrap()["Config"], "NodeID").to_owned();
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
        browser.tell("url", &json!({"url": "about:blank"})).unwrap();
        browser.open(http, &format!("/ui/{path}")).unwrap();
        browser.sees(texts).unwrap_or_else(|error| panic!("{path}: {error}"));
        assert_eq!(browser.run("return document.images.length").unwrap(), json!(0), "{path}");
        browser.ends_well(http, FAILED).unwrap_or_else(|error| panic!("{path}: {error}"));
    }
}

#[test]
fn the_pages_can_be_elsewhere() {
    let agent = server(&json!({"ui_config": {"enabled": true, "content_path": "/my/pages"}})).unwrap();
    let browser = Browser::start().unwrap();
    browser.open(&agent.http, "/").unwrap();
    browser.sees(&["All checks pass."]).unwrap();
    browser.click("Nodes").unwrap();
    browser.sees(&["1 node"]).unwrap();
    assert_eq!(browser.run("return location.pathname").unwrap(), json!("/my/pages/dc1/nodes"));
    browser.ends_well(&agent.http, &[]).unwrap();
}

#[test]
fn keys_are_changed() {
    let agent = server(&json!({})).unwrap();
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
        .unwrap();
    };
    let browser = Browser::start().unwrap();
    let open = |path: &str| browser.open(http, &format!("/ui/dc1/{path}")).unwrap();

    open("kv/app/create");
    browser.fill("input[name=name]", "greeting").unwrap();
    // This emoji consists of several characters that are joined by invisible ones.
    browser.fill(".editor", "hello 👨‍👩‍👧\n").unwrap();
    browser.click("Create").unwrap();
    browser.sees(&["Size", "Index", "invisible characters"]).unwrap();
    becomes("app/greeting", Some("hello 👨‍👩‍👧\n"));

    // Line endings are preserved.
    http.put("/v1/kv/app/greeting?flags=7", "one\r\ntwo\r\n").unwrap();
    browser.wait("return document.querySelector('.editor').value === 'one\\ntwo\\n'").unwrap();
    browser.fill(".editor", "one\nthree\n").unwrap();
    browser.run("document.querySelector('.editor').focus()").unwrap();
    browser.press(&format!("{CONTROL}s")).unwrap();
    browser.sees(&["Saved."]).unwrap();
    becomes("app/greeting", Some("one\r\nthree\r\n"));
    assert_eq!(http.get("/v1/kv/app/greeting").unwrap()[0]["Flags"], 7);
    browser.click("Undo").unwrap();
    browser.wait("return document.querySelector('.editor').value === 'one\\ntwo\\n'").unwrap();

    // A value that another client writes while the user types is not overwritten.
    browser.fill(".editor", "mine").unwrap();
    http.put("/v1/kv/app/greeting", "theirs").unwrap();
    browser.sees(&["Someone else has changed this key.", "- theirs", "+ mine"]).unwrap();
    browser.click("Use theirs").unwrap();
    browser.wait("return document.querySelector('.editor').value === 'theirs'").unwrap();

    // If another client deletes the key, the text of the user stays.
    browser.fill(".editor", "mine").unwrap();
    http.delete("/v1/kv/app/greeting").unwrap();
    browser.sees(&["Someone else has deleted this key."]).unwrap();
    browser.click("Keep mine").unwrap();
    browser.sees(&["Saved."]).unwrap();
    becomes("app/greeting", Some("mine"));
    browser.confirm("Delete…").unwrap();
    browser.sees(&["Deleted."]).unwrap();
    browser.click("Undo").unwrap();
    browser.wait("return document.querySelector('.editor')?.value === 'mine'").unwrap();
    http.put("/v1/kv/app/greeting", "theirs").unwrap();
    browser.wait("return document.querySelector('.editor').value === 'theirs'").unwrap();

    let pick = |label: &str| {
        let script = format!(
            "const box = document.querySelector('[aria-label=\"Select {label}\"]'); box?.click(); return !!box"
        );
        browser.wait(&script).unwrap();
    };
    http.put("/v1/kv/app/b/x", "1").unwrap();
    http.put("/v1/kv/app/b/y", "2").unwrap();
    open("kv/app/");
    pick("app/b/");
    browser.click("Copy…").unwrap();
    browser.fill("dialog input.wide", "other/c").unwrap();
    browser.click("Copy").unwrap();
    browser.wait("return !document.querySelector('dialog')").unwrap();
    becomes("other/c/y", Some("2"));
    assert_eq!([value("app/b/x"), value("other/c/x")], [Some("1".into()), Some("1".into())]);

    open("kv/app/");
    pick("app/greeting");
    browser.click("Move…").unwrap();
    browser.fill("dialog input.wide", "app/b/x").unwrap();
    browser.click("Move").unwrap();
    // Existing keys are only replaced after a confirmation.
    browser.wait("return document.querySelector('dialog')?.textContent.includes('already exists')").unwrap();
    browser.click("Close").unwrap();
    assert_eq!(value("app/greeting").as_deref(), Some("theirs"));
    browser.click("Move…").unwrap();
    browser.fill("dialog input.wide", "app/hello").unwrap();
    browser.click("Move").unwrap();
    browser.sees(&["hello"]).unwrap();
    becomes("app/hello", Some("theirs"));
    assert_eq!(value("app/greeting"), None);

    // An export has the same format as that of the command line.
    pick("app/b/");
    browser
        .run("HTMLAnchorElement.prototype.click = () => {}; URL.createObjectURL = (blob) => (blob.text().then((text) => (window.exported = text)), 'about:blank#')")
        .unwrap();
    browser.click("Export").unwrap();
    let exported = browser.wait("return window.exported").unwrap();
    let exported = exported.as_str().unwrap();
    let address = format!("-http-addr={}", http.address());
    let program = Program::Lictor.program().unwrap();
    let output = Command::new(program).args(["kv", "export", &address, "app/b/"]).output().unwrap();
    assert_eq!(exported, String::from_utf8_lossy(&output.stdout).trim_end());

    browser.click("Delete…").unwrap();
    browser.click("Delete").unwrap();
    browser.sees(&["2 keys deleted."]).unwrap();
    becomes("app/b/x", None);
    browser.click("Undo").unwrap();
    becomes("app/b/y", Some("2"));
    browser.sees(&["b/"]).unwrap();

    http.delete("/v1/kv/app/b/?recurse").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("keys.json");
    std::fs::write(&file, exported).unwrap();
    browser.click("Import…").unwrap();
    browser.wait("return document.querySelector('dialog input[type=file]') !== null").unwrap();
    browser.choose("dialog input[type=file]", &file).unwrap();
    browser.click("Import").unwrap();
    becomes("app/b/y", Some("2"));
    browser.sees(&["b/"]).unwrap();
    // The only logged errors are the deleted key and the refused transaction above.
    browser.ends_well(http, &["a status of 404", "a status of 409"]).unwrap();
}

#[test]
fn what_has_gone_is_removed() {
    let agent = server(&json!({})).unwrap();
    let http = &agent.http;
    register(http, "critical", "gone").unwrap();
    let browser = Browser::start().unwrap();
    let gone = |path: &str| {
        wait::until(path, Duration::from_secs(10), || {
            let found = http.get(path)?;
            wait::check(found == json!([]) || found == json!(null), || found.to_string())
        })
        .unwrap();
    };
    let session = http.put("/v1/session/create", &json!({"Name": "lock", "Checks": []}).to_string()).unwrap();
    assert!(session.body.contains("ID"));
    browser.open(http, "/ui/dc1/nodes/lictor-1/lock-sessions").unwrap();
    browser.sees(&["lock", "its locks are released"]).unwrap();
    browser.confirm("End").unwrap();
    gone("/v1/session/list");

    for (path, left) in [("services/web", "/v1/catalog/service/web"), ("nodes/n1", "/v1/catalog/node/n1")] {
        browser.open(http, &format!("/ui/dc1/{path}")).unwrap();
        browser.sees(&["Deregister"]).unwrap();
        browser.confirm("Deregister").unwrap();
        gone(left);
        browser.sees(&["is not in the catalog"]).unwrap();
    }
    // Nodes that are alive cannot be removed here, because their agents would register them again.
    browser.open(http, "/ui/dc1/nodes/lictor-1").unwrap();
    browser.sees(&["Agent liveness", "Start maintenance"]).unwrap();
    assert!(!browser.text().unwrap().contains("Deregister"));
    browser.click("Start maintenance").unwrap();
    browser.fill("dialog input", "new disks").unwrap();
    browser.click("Start maintenance").unwrap();
    browser.sees(&["End maintenance", "Node Maintenance Mode", "new disks"]).unwrap();
}

#[test]
fn pages_that_only_read_offer_no_change() {
    let agent = server(&json!({"lictor": {"ui_read_only": true}, "connect": {"enabled": true}})).unwrap();
    let http = &agent.http;
    register(http, "critical", "gone").unwrap();
    http.put("/v1/kv/a", "1").unwrap();
    http.post("/v1/connect/intentions", r#"{"SourceName": "a", "DestinationName": "b", "Action": "deny"}"#).unwrap();
    wait_for_history(http, "service=web").unwrap();
    let browser = Browser::start().unwrap();
    for (path, shown) in [
        ("intentions", "a → b"),
        ("intentions/default:a:default:b", "Precedence"),
        ("overview", "HTTP check"),
        ("nodes/n1", "HTTP check"),
        ("services/web", "web-1"),
        ("kv", "1 byte"),
        ("kv/a/edit", "Size"),
    ] {
        browser.open(http, &format!("/ui/dc1/{path}")).unwrap();
        browser.sees(&["Read only", shown]).unwrap();
        let page = browser.text().unwrap();
        for button in ["Deregister", "Delete", "New key", "New intention", "Import", "Save", "maintenance"] {
            assert!(!page.contains(button), "{path}: {page}");
        }
    }
    browser.ends_well(http, &[]).unwrap();
}

#[test]
fn a_failed_member_is_made_to_leave() {
    let network = Network::free().unwrap();
    let mut server = Agent::start(network, 1, Program::Lictor, Role::Server(1), &json!({"ui": true})).unwrap();
    server.ready().unwrap();
    let mut client = Agent::start(network, 2, Program::Lictor, Role::Client(1), &json!({})).unwrap();
    client.ready().unwrap();
    let seen = |status| wait::until("the member", SETTLE_TIMEOUT, || server.sees("lictor-2", status)).unwrap();
    seen(Status::Alive);
    client.kill().unwrap();
    seen(Status::Failed);
    let browser = Browser::start().unwrap();
    browser.open(&server.http, "/ui/dc1/nodes/lictor-2").unwrap();
    browser.confirm("Force leave").unwrap();
    seen(Status::Left);
    browser.sees(&["lictor-2 is not in the catalog"]).unwrap();
    browser.ends_well(&server.http, FAILED).unwrap();
}

#[test]
fn devices_are_shown_with_their_reports() {
    let agent = server(&json!({})).unwrap();
    let http = &agent.http;
    let late = "no report since 2026-12-22T02:35:12Z, promised within 300 s. Before: battery=9";
    for (node, meta, status, output) in [
        ("kitchen", json!({"device": "udp", "gateway": "gw-1", "within": "300"}), "passing", "battery=83 temp=21.5"),
        ("cellar", json!({"device": "udp", "gateway": "gw-2", "within": "300"}), "critical", late),
        ("lamp", json!({"device": "mqtt", "broker": "mq:1883", "identifier": "0x01"}), "passing", "online"),
    ] {
        let check = json!({"CheckID": "device", "Name": "Device", "Status": status, "Output": output});
        let body = json!({"Node": node, "Address": "10.0.0.9", "NodeMeta": meta, "Check": check});
        http.put("/v1/catalog/register", &body.to_string()).unwrap();
    }
    let browser = Browser::start().unwrap();
    browser.open(http, "/ui/dc1/devices").unwrap();
    // Without a gateway, nothing is known about the last report.
    browser.sees(&["3 devices", "no gateway"]).unwrap();
    assert!(!browser.text().unwrap().contains("less than"));
    http.put("/v1/catalog/register", r#"{"Node": "gw-1", "Address": "10.0.0.8"}"#).unwrap();
    browser
        .sees(&["3 devices", "83", "less than 5 min ago", "within 5 min", "gw-1", "▲ 9", "overdue", "mq:1883"])
        .unwrap();
    browser.fill("main input[type=search]", "meta.broker:mq").unwrap();
    browser.sees(&["1 of 3 devices", "lamp"]).unwrap();
    browser.open(http, "/ui/dc1/overview").unwrap();
    browser.sees(&["2 sleeping devices", "1 MQTT device"]).unwrap();
    browser.click("Devices").unwrap();
    browser.sees(&["less than 5 min ago"]).unwrap();
}

#[test]
fn boards_are_found_by_what_they_report() {
    let agent = server(&json!({})).unwrap();
    let http = &agent.http;
    for (node, firmware, report) in [
        ("b1", "0.3.9", "uptime=4m reset=watchdog rssi=-81 sent=500k received=700k"),
        ("b2", "0.4.1", "uptime=9d reset=power rssi=-50 sent=1k received=2k"),
    ] {
        let meta = json!({"board": "esp32-c3", "firmware": firmware});
        let check = json!({"CheckID": "board", "Name": "Board", "Status": "passing", "Output": report});
        let body = json!({"Node": node, "Address": "10.0.0.9", "NodeMeta": meta, "Check": check});
        http.put("/v1/catalog/register", &body.to_string()).unwrap();
    }
    let browser = Browser::start().unwrap();
    let open = |path: &str| browser.open(http, &format!("/ui/{path}")).unwrap();
    open("dc1/boards");
    browser.sees(&["2 boards", "4 min", "▲ watchdog", "-81 dBm", "500k", "700k"]).unwrap();
    browser.click("0.3.9 (1)").unwrap();
    browser.sees(&["1 of 2 boards"]).unwrap();
    browser.click("Save search").unwrap();
    open("dc1/boards");
    browser.click("firmware:0.3.9").unwrap();
    browser.sees(&["1 of 2 boards"]).unwrap();
    browser.fill("main input[type=search]", "nothing").unwrap();
    browser.sees(&["Nothing matches this search."]).unwrap();
    browser.click("Clear the search").unwrap();
    browser.sees(&["2 boards"]).unwrap();
    open("settings");
    browser.sees(&["Saved searches", "firmware:0.3.9"]).unwrap();
    browser.click("Remove").unwrap();
    browser.wait("return !document.body.innerText.includes('Saved searches')").unwrap();
    browser.ends_well(http, &[]).unwrap();
}

#[test]
fn settings_stay_in_the_browser() {
    let agent = server(&json!({})).unwrap();
    let http = &agent.http;
    register(http, "passing", "").unwrap();
    wait_for_history(http, "service=web").unwrap();
    let browser = Browser::start().unwrap();
    let open = |path: &str| browser.open(http, &format!("/ui/{path}")).unwrap();
    for (address, leads_to) in [
        ("javascript:alert(1)", json!(null)),
        ("https://x.example/{{Datacenter}}?of={{ Service.Name }}", json!("https://x.example/dc1?of=web")),
    ] {
        open("settings");
        browser.fill("main input[type=url]", address).unwrap();
        open("dc1/services/web");
        browser.sees(&["web-1"]).unwrap();
        assert_eq!(browser.run("return document.querySelector('main a[target]')?.href").unwrap(), leads_to);
    }
    open("settings");
    let click = |field: &str| {
        browser
            .wait(&format!("const field = document.querySelector('main {field}'); field?.click(); return !!field"))
            .unwrap()
    };
    click("input[value=dark]");
    click("input[type=checkbox]:not([name])");
    open("settings");
    browser.wait("return document.documentElement.dataset.theme === 'dark'").unwrap();
    // One-key shortcuts are off, and then on again.
    browser.press("gn").unwrap();
    assert!(browser.run("return location.pathname").unwrap().as_str().unwrap().ends_with("/settings"));
    click("input[type=checkbox]:not([name])");
    browser.press("gn").unwrap();
    browser.sees(&["2 nodes"]).unwrap();
    browser.ends_well(http, &[]).unwrap();
}
