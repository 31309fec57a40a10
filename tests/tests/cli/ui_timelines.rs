//! Timelines and sites in the lists of the web UI, and the page with the history of the cluster.

use agent_tests::{
    Result,
    browser::{Browser, with_ui},
    http::Client,
};
use serde_json::{Value, json};

/// Name, room and site.
const BOARDS: [[&str; 3]; 3] =
    [["boiler", "cellar", "north"], ["gate", "garden", "north"], ["oven", "kitchen", "south"]];

fn register(http: &Client, [name, room, site]: [&str; 3], start: &str, status: &str) -> Result<()> {
    let meta = json!({"board": "pico-w", "firmware": "1.4", "room": room, "site": site, "lictor-start": start});
    let check = json!({"CheckID": "power", "Name": "Power", "Status": status, "Output": format!("{room} fuse")});
    let service = json!({"Service": format!("{site}-meter")});
    let body = json!({"Node": name, "Address": "10.0.2.7", "NodeMeta": meta, "Service": service, "Check": check});
    http.put("/v1/catalog/register", &body.to_string()).map(drop)
}

/// Waits until the elements with this selector have exactly these texts.
fn shows(browser: &Browser, selector: &str, texts: Value) -> Result<()> {
    let found = format!("[...document.querySelectorAll('{selector}')].map((one) => one.textContent)");
    browser.wait(&format!("return JSON.stringify({found}) === JSON.stringify({texts})")).map(drop)
}

#[test]
fn lists_compare_availability_and_the_history_has_its_filters_in_the_address() -> Result<()> {
    let agent = with_ui().start_server()?;
    let http = &agent.http;
    let browser = Browser::start()?;
    let open = |page: &str| browser.open(http, &format!("/ui/dc1/{page}"));
    let [_, gate, oven] = BOARDS;
    BOARDS.into_iter().try_for_each(|board| register(http, board, "1 power-on", "passing"))?;
    open("boards")?;
    shows(&browser, ".trend > :last-child", json!(["100 %", "100 %", "100 %"]))?;
    register(http, oven, "1 power-on", "critical")?;
    register(http, gate, "2 watchdog", "passing")?;
    browser.wait("return document.querySelectorAll('.timeline :is(.broken, .troubled)').length === 2")?;
    browser.sees(&["pico-w · kitchen · south"])?;
    browser.is_usable("boards")?;

    // A phone has no column heads, but menus.
    browser.fill("[name=sort]", "Availability:asc")?;
    browser.fill("[name=days]", "7")?;
    shows(&browser, ".name a", json!(["oven", "boiler", "gate"]))?;
    browser.fill("[name=site]", "north")?;
    shows(&browser, ".name a", json!(["boiler", "gate"]))?;
    assert_eq!(browser.run("return location.search")?, "?sort=Availability%3Aasc&days=7&site=north");
    open("services?site=south")?;
    shows(&browser, ".name a", json!(["south-meter"]))?;
    for list in ["services", "nodes"] {
        open(&format!("{list}?sort=Availability:asc"))?;
        browser.wait("return Boolean(document.querySelector('tbody tr:first-child .timeline .broken'))")?;
        browser.is_usable(list)?;
    }
    open("nodes/oven")?;
    browser.sees(&["Room", "kitchen", "Site", "south", "24 hours ago"])?;
    shows(&browser, ".availability .timeline .broken", json!(["", "", ""]))?;

    browser.click("Open the history")?;
    browser.sees(&["Only the node oven", "1 problem", "kitchen fuse"])?;
    open("history")?;
    browser.sees(&["1 problem, 1 restart", "watchdog"])?;
    browser.is_usable("history")?;
    for (name, value, nodes) in [
        ("site", "north", json!(["gate"])),
        ("type", "problem", json!([])),
        ("site", "", json!(["oven"])),
        ("type", "", json!(["gate", "oven"])),
    ] {
        browser.fill(&format!("[name={name}]"), value)?;
        browser.tell("refresh", &json!({}))?;
        browser.sees(&["This history is complete since"])?;
        shows(&browser, ".history a", nodes)?;
    }
    browser.fill("main [type=search]", "kitchen")?;
    shows(&browser, ".history a", json!(["oven"]))?;
    browser.fill("[name=since]", "")?;
    browser.fill("[name=from]", "2020-01-01T08:00")?;
    browser.fill("[name=until]", "2020-01-02T08:00")?;
    browser.sees(&["Nothing is recorded that matches"])?;
    browser.is_usable("history-range")?;
    open("history?node=nope")?;
    browser.sees(&["There is no history of the node nope"])?;
    open("history?site=nope")?;
    browser.sees(&["(400)", "no node at the site \"nope\""])?;
    browser.is_usable("history-refused")?;
    browser.click("Clear the filters")?;
    browser.sees(&["1 problem, 1 restart"])?;
    open("overview")?;
    browser.sees(&["Open the history"])?;
    browser.is_usable("overview")?;

    for query in [
        "health/history?type=x",
        "health/history?from=2&until=1",
        "health/history?site=nope",
        "internal/ui/overview?site=nope",
        "internal/ui/list/nodes?days=2",
    ] {
        assert_eq!(http.ask(&format!("/v1/{query}"))?.status, 400, "{query}");
    }
    browser.ends_well(http, &["Failed to load resource"])
}
