//! Accessibility of the web UI. axe-core finds no problem on any page, in light and dark colours, and on small and
//! large screens. Everything can be reached with the keyboard alone.

use std::time::Duration;

use agent_tests::{
    Result,
    browser::{Browser, DOWN, ENTER, TAB, register, with_ui},
    wait,
};
use serde_json::json;

/// Returns the text of the element that has the focus.
const FOCUSED: &str = "return document.activeElement.textContent.trim() || document.activeElement.ariaLabel";

#[test]
fn the_keyboard_is_enough() -> Result<()> {
    let agent = with_ui().start_server()?;
    let http = &agent.http;
    for node in ["n1", "n2"] {
        register(http, node, "critical", "refused")?;
    }
    let browser = Browser::start()?;
    let press = |key: char| browser.press(&key.to_string()).unwrap();
    let reach = |text: &str| {
        for _ in 0..40 {
            if browser.run(FOCUSED).unwrap() == json!(text) {
                return;
            }
            press(TAB);
        }
        panic!("{text} cannot be reached: {}", browser.text().unwrap());
    };
    browser.sees_at(http, "/ui/", &["Problems"])?;

    // Open a page, then its search, its table, and the page of a row.
    browser.press("gn")?;
    // The overview counts the nodes, too.
    browser.wait("return document.querySelector('h1').textContent === 'Nodes'")?;
    browser.sees(&["3 nodes"])?;
    browser.press("/n")?;
    browser.wait("return document.activeElement.type === 'search' && document.activeElement.value === 'n'")?;
    reach("n1");
    press(DOWN);
    assert_eq!(browser.run(FOCUSED)?, json!("n2"));
    press(ENTER);
    browser.sees(&["HTTP check", "Metadata"])?;

    browser.press("?")?;
    browser.sees(&["g then o"])?;
    browser.is_accessible()?;
    press(ENTER);
    browser.wait("return !document.querySelector('dialog')")?;

    // Press a button, and confirm it in its dialog.
    reach("Deregister");
    press(ENTER);
    browser.wait("return document.querySelector('dialog') !== null")?;
    reach("Deregister");
    press(ENTER);
    browser.sees(&["n2 is not in the catalog"])?;
    wait::until("the end of n2", Duration::from_secs(10), || {
        let left = http.get("/v1/catalog/node/n2")?;
        wait::check(left.is_null(), || left.to_string())
    })?;
    browser.ends_well(http, &["Failed to load resource"])
}

#[test]
fn nothing_is_in_anybodys_way() -> Result<()> {
    let agent = with_ui().start_server()?;
    let http = &agent.http;
    // Long texts have their own scroll bars.
    let output = "said\n".repeat(100);
    http.put_bytes("/v1/kv/binary", &[0xff; 5000])?;
    for (node, status) in [("n1", "critical"), ("n2", "warning"), ("n2", "passing")] {
        let check =
            json!({"CheckID": "http", "Name": "HTTP check", "ServiceID": "web", "Status": status, "Output": output});
        let meta = json!({"board": "esp32-c3", "firmware": "0.4"});
        let service = json!({"Service": "web", "Tags": ["eu"], "Port": 80});
        let body = json!({"Node": node, "Address": "10.0.0.1", "NodeMeta": meta, "Service": service, "Check": check});
        http.put("/v1/catalog/register", &body.to_string())?;
    }
    http.put("/v1/kv/app/config", "{\"a\": 1}")?;
    http.put("/v1/kv/top", "1")?;
    let browser = Browser::start()?;
    let mut wrong = Vec::new();
    for path in [
        "dc1/overview",
        "dc1/services",
        "dc1/services/web",
        "dc1/nodes",
        "dc1/nodes/n1",
        "dc1/boards",
        "dc1/devices",
        "dc1/kv",
        "dc1/kv/app/config/edit",
        "dc1/kv/binary/edit",
        "dc1/kv/create",
        "dc1/search?filter=web",
        "dc1/nodes/gone",
        "dc1/nodes?filter=nothing",
        "dc1/acls",
        "dc9/nodes",
        "settings",
    ] {
        browser.open(http, &format!("/ui/{path}"))?;
        browser
            .wait("return !document.querySelector('.outline') && document.querySelector('main').children.length > 1")?;
        browser.run("document.querySelectorAll('main details').forEach((part) => (part.open = true))")?;
        wrong.extend(browser.is_accessible().err().map(|error| format!("{path} {error}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    browser.ends_well(http, &["Failed to load resource"])
}
