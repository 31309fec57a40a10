//! Tests the web UI with many keys, a large value and a binary value. This is a separate test program, so that no other
//! test runs meanwhile: Chromium needs a second of processor time for each layout of a text of 32,768 lines.

use std::time::Duration;

use agent_tests::{
    browser::{Browser, server},
    wait,
};
use serde_json::json;

#[test]
fn many_and_odd_keys_are_no_surprise() {
    const KEYS: usize = 70;
    let agent = server(&json!({})).unwrap();
    let http = &agent.http;
    for number in 0..KEYS {
        http.put(&format!("/v1/kv/so-many/{number}"), "1").unwrap();
    }
    http.put("/v1/kv/so-many2", "stays").unwrap();
    http.put_bytes("/v1/kv/binary", &[0xff, 0, 1]).unwrap();
    let large = "0123456789abcde\n".repeat(32 << 10);
    http.put("/v1/kv/large", &large).unwrap();
    let browser = Browser::start().unwrap();
    let open = |path: &str| browser.open(http, &format!("/ui/dc1/kv{path}")).unwrap();
    let keys = |prefix: &str, count: usize| {
        wait::until(prefix, Duration::from_secs(10), || {
            let answer = http.ask(&format!("/v1/kv/{prefix}?keys"))?;
            let found = answer.body.matches("many").count();
            wait::check(found == count, || answer.body)
        })
        .unwrap();
    };

    open("/binary/edit");
    browser.sees(&["3 bytes", "This value is not text", "ff 00 01"]).unwrap();
    open("/large/edit");
    browser.sees(&["524,288 bytes"]).unwrap();
    browser.fill(".editor", &format!("x{}", &large[1..])).unwrap();
    browser.click("Save").unwrap();
    browser.sees(&["Saved."]).unwrap();
    assert!(http.ask("/v1/kv/large?raw").unwrap().body.starts_with("x123"));

    let pick = "const box = document.querySelector('[aria-label=\"Select so-many/\"]'); box?.click(); return !!box";
    open("");
    browser.wait(pick).unwrap();
    browser.click("Copy…").unwrap();
    browser.fill("dialog input.wide", "copy/many").unwrap();
    browser.click("Copy").unwrap();
    browser.wait("return document.querySelector('dialog')?.textContent.includes('not atomic')").unwrap();
    browser.click("Continue").unwrap();
    keys("copy/", KEYS);

    // To delete this many keys, the user has to type the name of their folder.
    open("");
    browser.wait(pick).unwrap();
    browser.click("Delete…").unwrap();
    browser.wait("return document.querySelector('dialog input') !== null").unwrap();
    browser.click("Delete").unwrap();
    assert_eq!(
        browser.run("return document.querySelector('dialog input').validity.valueMissing").unwrap(),
        json!(true)
    );
    browser.fill("dialog input", "so/many/").unwrap();
    assert_eq!(
        browser.run("return document.querySelector('dialog input').validity.patternMismatch").unwrap(),
        json!(true)
    );
    browser.fill("dialog input", "so-many/").unwrap();
    browser.click("Delete").unwrap();
    keys("so-many/", 0);
    assert_eq!(http.ask("/v1/kv/so-many2?raw").unwrap().body, "stays");
    browser.ends_well(http, &[]).unwrap();
}
