//! Tests the web UI with many keys, a large value and a binary value. This is a separate test program, so that no other
//! test runs meanwhile: Chromium needs a second of processor time for each layout of a text of 32,768 lines.

use std::time::Duration;

use agent_tests::{
    Result,
    browser::{Browser, with_ui},
    wait,
};

#[test]
fn many_and_odd_keys_are_no_surprise() -> Result<()> {
    const KEYS: usize = 70;
    let agent = with_ui().start_server()?;
    let http = &agent.http;
    for number in 0..KEYS {
        http.put(&format!("/v1/kv/so-many/{number}"), "1")?;
    }
    http.put("/v1/kv/so-many2", "stays")?;
    http.put_bytes("/v1/kv/binary", &[0xff, 0, 1])?;
    let large = "0123456789abcde\n".repeat(32 << 10);
    http.put("/v1/kv/large", &large)?;
    let browser = Browser::start()?;
    let open = |path: &str| browser.open(http, &format!("/ui/dc1/kv{path}"));
    let keys = |prefix: &str, count: usize| {
        wait::until(prefix, Duration::from_secs(10), || {
            let answer = http.ask(&format!("/v1/kv/{prefix}?keys"))?;
            let found = answer.body.matches("many").count();
            wait::check(found == count, || answer.body)
        })
    };

    open("/binary/edit")?;
    browser.sees(&["3 bytes", "This value is not text", "ff 00 01"])?;
    open("/large/edit")?;
    browser.sees(&["524,288 bytes"])?;
    browser.fill(".editor", &format!("x{}", &large[1..]))?;
    browser.click("Save")?;
    browser.sees(&["Saved."])?;
    assert!(http.ask("/v1/kv/large?raw")?.body.starts_with("x123"));

    let folder = "[aria-label='Select so-many/']";
    open("")?;
    browser.click_on(folder)?;
    browser.click("Copy…")?;
    browser.fill("dialog input.wide", "copy/many")?;
    browser.click("Copy")?;
    browser.wait("return document.querySelector('dialog')?.textContent.includes('not atomic')")?;
    browser.click("Continue")?;
    keys("copy/", KEYS)?;

    // To delete this many keys, the user has to type the name of their folder.
    open("")?;
    browser.click_on(folder)?;
    browser.click("Delete…")?;
    browser.wait("return document.querySelector('dialog input') !== null")?;
    browser.click("Delete")?;
    assert_eq!(browser.run("return document.querySelector('dialog input').validity.valueMissing")?, true);
    browser.fill("dialog input", "so/many/")?;
    assert_eq!(browser.run("return document.querySelector('dialog input').validity.patternMismatch")?, true);
    browser.fill("dialog input", "so-many/")?;
    browser.click("Delete")?;
    keys("so-many/", 0)?;
    assert_eq!(http.ask("/v1/kv/so-many2?raw")?.body, "stays");
    browser.ends_well(http, &[])
}
