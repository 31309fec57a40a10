//! The readings of boards and devices in the web UI: their plots, and the list that is sorted by one. Both pages also have the
//! crashes.

use std::time::Duration;

use agent_tests::{
    Result,
    browser::{Browser, with_ui},
    http::Client,
    pages::has_lines,
    wait,
};
use serde_json::{Value, json};

const MARKUP: &str = "<img src=x>";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Registers a board with passing checks, each as its ID and output.
fn register(http: &Client, name: &str, checks: &[(&str, &str)]) -> Result<()> {
    let check = |(id, output): &(&str, &str)| json!({"CheckID": id, "Name": id, "Status": "passing", "Output": output});
    let (meta, checks) = (json!({"board": "pico-w", "firmware": "1.4"}), Value::from_iter(checks.iter().map(check)));
    let body = json!({"Node": name, "Address": "10.0.2.7", "NodeMeta": meta, "Checks": checks});
    http.put("/v1/catalog/register", &body.to_string()).map(drop)
}

/// Waits until the elements with this selector have exactly these texts.
fn shows(browser: &Browser, selector: &str, texts: Value) -> Result<()> {
    let found = format!("[...document.querySelectorAll('{selector}')].map((one) => one.textContent)");
    browser.wait(&format!("return JSON.stringify({found}) === JSON.stringify({texts})")).map(drop)
}

/// Makes the page get this answer for its plots, and opens the board `oven` from the list. A server needs a day for a real one.
fn open_with_plots(browser: &Browser, http: &Client, status: u16, answer: &Value) -> Result<()> {
    browser.open(http, "/ui/dc1/boards")?;
    browser.run(&format!(
        "const real = fetch, answer = JSON.stringify({answer});
         const head = {{ status: {status}, headers: {{ 'Content-Type': 'application/json' }} }};
         window.fetch = async (url, options) =>
           url.includes('/list/plots') ? new Response(answer, head) : real(url, options)"
    ))?;
    browser.click("oven")?;
    browser.sees(&["oven.node.consul"])
}

/// A day of a board with a leak. It was away for three hours, but for one point, and its pump has stopped reporting.
fn day() -> Value {
    let plot = |check: &str, name: &str, unit: &str, last: u32, value: fn(f64) -> f64| {
        let is_known = |at: u32| at <= last && (at == 70 || !(60..78).contains(&at));
        let point = |at: u32| is_known(at).then(|| (value(at.into()) * 10.0).round() / 10.0);
        let (title, points) = (if name == "value" { check } else { name }, Vec::from_iter((0..144).map(point)));
        json!({"Check": check, "Name": name, "Title": title, "Unit": unit, "Value": point(144), "Points": points})
    };
    let plots = [
        plot("board", "rssi", "dBm", 144, |at| -61.0 - 5.0 * (at / 9.0).sin().round()),
        plot("board", "heap", "B", 144, |at| 61_000.0 - 256.0 * (at % 78.0)),
        plot("board", "stack", "B", 144, |_| 7100.0),
        plot("temperature", "value", "°C", 144, |at| 21.5 + 4.0 * (at / 20.0).sin()),
        plot("pump", "flow", "", 120, |at| 3.0 + (at / 4.0).cos()),
    ];
    json!({"Step": 600_000, "Age": 240_000, "Plots": plots, "Outdated": true})
}

#[test]
fn readings_are_plotted_and_sort_the_list() -> Result<()> {
    let agent = with_ui().start_server()?;
    let (http, browser) = (&agent.http, Browser::start()?);
    let report = "reset=power-on uptime=11h rssi=-61 heap=44104 stack=7100";
    register(http, "oven", &[("board", report), ("temperature", "24.7 °C")])?;
    register(http, "gate", &[("board", "heap=900")])?;
    let noise: String = (0..20).map(|at| format!("n{at}={at} ")).collect();
    register(http, "attic", &[(MARKUP, "7"), ("log", &noise)])?;

    // The command needs no record of the board.
    has_lines(&agent.cli().run("device show oven")?, "Readings:\nheap 44104 B\ntemperature 24.7 °C")?;

    browser.open(http, "/ui/dc1/boards")?;
    browser.fill("[name=reading]", "heap")?;
    shows(&browser, ".name a", json!(["gate", "oven", "attic"]))?;
    shows(&browser, "td .reading", json!(["900 B", "44,104 B"]))?;
    browser.click_on("th[aria-sort] button")?;
    shows(&browser, ".name a", json!(["oven", "gate", "attic"]))?;
    browser.is_usable("readings-list")?;
    browser.sees(&["heap 900 B"])?;

    // A new board has its values at once.
    browser.open(http, "/ui/dc1/nodes/oven")?;
    shows(&browser, ".plots .value", json!(["-61 dBm", "44,104 B", "7,100 B", "24.7 °C"]))?;
    assert_eq!(browser.run("return document.querySelectorAll('.plots .now').length")?, 4);
    browser.is_usable("readings-new")?;
    register(http, "oven", &[("temperature", "-3.5 °C")])?;
    browser.sees(&["-3.5 °C"])?;
    browser.sees_at(http, "/ui/dc1/nodes/attic", &[MARKUP, "5 more left out"])?;
    shows(&browser, "main img", json!([]))?;

    open_with_plots(&browser, http, 200, &day())?;
    browser.sees(&["43,080 to 61,000 B", "no current value", "may be out of date"])?;
    let heap = "document.querySelectorAll('.plots svg')[1]";
    assert_eq!(browser.run(&format!("return {heap}.firstChild.getAttribute('d').split('M').length - 1"))?, 3);
    let text = browser.run(&format!("return {heap}.getAttribute('aria-label')"))?;
    assert_eq!(text, "heap since 1 d ago: 43,080 to 61,000 B, at first 61,000 B, with gaps");
    browser.run("document.querySelector('#checks').open = false")?;
    browser.is_usable("readings-day")?;

    // Older servers have no plots, which is no error.
    open_with_plots(&browser, http, 501, &json!("no plots"))?;
    shows(&browser, "#readings", json!([]))?;
    open_with_plots(&browser, http, 500, &json!("broken"))?;
    browser.sees(&["The readings cannot be read", "broken"])?;
    browser.ends_well(http, &["Failed to load resource"])
}

#[test]
fn the_list_of_boards_and_a_board_have_the_crashes() -> Result<()> {
    let agent = with_ui().start_server()?;
    let (http, browser) = (&agent.http, Browser::start()?);
    for (name, start) in [
        ("oven", "1 power-on"),
        ("gate", "1 power-on"),
        ("oven", "2 panic main.rs:83"),
        ("gate", "2 panic main.rs:83"),
        ("gate", "3 watchdog"),
    ] {
        let meta = json!({"board": "pico-w", "firmware": "1.4", "lictor-start": start});
        http.put("/v1/catalog/register", &json!({"Node": name, "Address": "10.0.2.7", "NodeMeta": meta}).to_string())?;
        wait::until("the history", TIMEOUT, || http.get(&format!("/v1/health/history?node={name}")))?;
    }
    wait::until("both places", TIMEOUT, || {
        let found = http.get("/v1/health/crashes?grouped")?;
        wait::check(found["Groups"][1].is_object(), || found.to_string())
    })?;

    browser.open(http, "/ui/dc1/boards")?;
    shows(&browser, ".crashes .c0 code", json!(["main.rs:83", "unknown"]))?;
    browser.is_usable("crashes")?;
    browser.open(http, "/ui/dc1/nodes/oven")?;
    shows(&browser, ".crashes .c0 code", json!(["main.rs:83"]))?;
    browser.ends_well(http, &["Failed to load resource"])
}
