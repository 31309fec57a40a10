//! History, availability and silences in the web UI.

use agent_tests::{
    Result,
    browser::Browser,
    cluster::Cluster,
    http::{list, text},
    wait,
};
use serde_json::{Value, json};

/// Text that would add an element if it were interpreted as markup.
const MARKUP: &str = "<img src=x onerror=alert(1)>";

/// Registers the board `oven` after a start, with a service whose check has this status.
fn register(cluster: &Cluster, start: &str, release: &str, status: &str) -> Result<()> {
    let meta = json!({"board": "pico-w", "release": release, "lictor-start": start});
    let check = json!({"CheckID": "heat", "Name": "Heat", "ServiceID": "thermo", "Status": status, "Output": MARKUP});
    let body = json!({
        "Node": "oven", "Address": "10.0.2.7", "NodeMeta": meta, "Service": {"Service": "thermo"}, "Check": check,
    });
    cluster.put("/v1/catalog/register", &body).map(drop)
}

/// Waits until a row of the table with this class has all these texts.
fn has_row(browser: &Browser, table: &str, texts: &[&str]) -> Result<()> {
    let rows = format!("[...document.querySelectorAll('.{table} tbody tr')]");
    let script = format!("return {rows}.some((row) => {}.every((it) => row.textContent.includes(it)))", json!(texts));
    browser.wait(&script).map(drop).map_err(|_| format!("no row with {texts:?}: {:?}", browser.text()).into())
}

/// Checks the page as it is now on small and large screens.
fn is_usable(browser: &Browser, name: &str) -> Result<()> {
    browser.is_accessible().map_err(|error| format!("{name}: {error}"))?;
    for width in [390, 1280] {
        browser.resize(width, 1500)?;
        let fits =
            browser.run("return document.documentElement.scrollWidth <= innerWidth && !document.images.length")?;
        wait::check(fits == true, || format!("{name} is wider than {width} pixels, or has an image"))?;
        browser.keep_picture(&format!("{name}-{width}"))?;
    }
    Ok(())
}

/// Logs in with wrong and restricted tokens, and silences the failing node `smoke` with two taps.
fn on_call(cluster: &Cluster, browser: &Browser) -> Result<()> {
    let open = |path: &str| browser.open(&cluster.servers[0].http, &format!("/ui/{path}"));
    let menu_ends =
        |end: &str| browser.wait(&format!("return document.querySelector('header nav').textContent.endsWith('{end}')"));
    let log_in = |command: &str| browser.log_in(text(&cluster.manager().json(command)?, "SecretID"));
    for (page, secret) in [("settings", "wrong"), ("dc1/overview", "ü")] {
        open(page)?;
        browser.log_in(secret)?;
        browser.sees(&["No such token"])?;
    }
    cluster.manage("kv put app/port 80")?;
    cluster.manage(&["acl", "policy", "create", "-name=app", r#"-rules=key_prefix "app/" { policy = "read" }"#])?;
    log_in("acl token create -format=json -policy-name=app")?;
    menu_ends("AlertsKeys")?;
    log_in("acl on-call -format=json alice")?;
    menu_ends("HistoryAlerts")?;

    open("dc1/nodes/smoke")?;
    browser.click("Silence")?;
    browser.click("For 8 hours")?;
    has_row(browser, "silences", &["all problems of smoke"])?;
    let all = cluster.get("/v1/operator/silences")?;
    let silence = list(&all).iter().find(|it| it["Node"] == "smoke").ok_or("no silence")?;
    let [since, until] = ["Since", "Until"].map(|field| silence[field].as_u64().unwrap_or_default());
    wait::check((until - since).abs_diff(8 * 3_600_000) < 60_000, || silence.to_string())
}

/// Draws a chart and a timeline that have two outages each. Real ones of that length would take hours.
fn outages_are_unbroken(browser: &Browser) -> Result<()> {
    let bars = browser.run_async(
        "const base = document.querySelector('script[type=module]').src;
         const names = ['dom.js', 'page/day.js', 'page/history.js'];
         Promise.all(names.map((name) => import(new URL(name, base)))).then(([{ render }, { day }, { trend }]) => {
           const none = [0, 0, 0, 0, 0, 0];
           const numbers = { End: Date.now(), Slice: 900000, Critical: [1, 2, 1, 0, 1, 1], Warning: none, Unknown: none };
           const row = { Timeline: 'dddudd', Availability: { Days: 1, Up: 1, Down: 5 } };
           const place = document.createElement('div');
           render(place, day(numbers, false, { local: {}, link: () => '/' }), trend(row));
           const timeline = place.querySelector('.broken').getAttribute('d');
           return [place.querySelectorAll('.critical').length, timeline.match(/M/g).length];
         }).catch(String).then(arguments[0])",
    )?;
    wait::check(bars == json!([2, 2]), || bars.to_string())
}

#[test]
fn pages_show_the_history_and_silence_problems() -> Result<()> {
    let cluster = Cluster::secure().settings(json!({"ui": true})).start()?;
    cluster.provision("spare", &["-node-meta=room:attic"])?;
    register(&cluster, "1 power-on", "16", "passing")?;
    let (http, browser) = (&cluster.servers[0].http, Browser::start()?);
    let open = |path: &str| browser.open(http, &format!("/ui/dc1/{path}"));
    let silences = || -> Result<Value> {
        let all = cluster.get("/v1/operator/silences")?;
        Ok(list(&all).iter().map(|it| json!([it["Node"], it["Service"], it["Problem"], it["Reason"]])).collect())
    };
    let submit = |reason: &str| {
        browser.fill("dialog input[name=reason]", reason)?;
        browser.click("Silence")
    };

    // The page follows what happens. Nothing is known about most of the last 30 days.
    open("nodes/oven")?;
    browser.sees(&["Availability, 24 hours", "Availability, 30 days", "unknown 29 d 23 h", "Identify"])?;
    register(&cluster, "2 brown-out", "16", "critical")?;
    has_row(&browser, "history", &["restart", "brown-out"])?;
    has_row(&browser, "history", &["Heat", "of thermo", "so far", MARKUP])?;
    register(&cluster, "3 update", "17", "passing")?;
    has_row(&browser, "history", &["OTA update", "17"])?;
    browser.wait("return !document.querySelector('.history').textContent.includes('so far')")?;

    // Anonymous users may read, but not silence.
    browser.wait("return document.querySelector('.actions button').ariaDisabled === 'true'")?;
    browser.click("Silence")?;
    browser.wait("return document.querySelector('dialog')?.innerText.includes('on_call:write or operator:write')")?;
    browser.click("Log in")?;
    browser.fill("dialog input[type=password]", &cluster.token)?;
    browser.click("Log in")?;
    browser.wait("return document.querySelector('header nav').textContent.includes('ACLs')")?;

    // One problem, from the overview.
    register(&cluster, "3 update", "17", "critical")?;
    open("overview")?;
    has_row(&browser, "problems", &["spare", "never joined"])?;
    browser.click_on("[aria-label*=Heat]")?;
    is_usable(&browser, "dialog")?;
    submit(MARKUP)?;
    has_row(&browser, "problems", &["thermo", "silenced", "No alerts until"])?;
    has_row(&browser, "silences", &["“Heat” of thermo on oven", MARKUP])?;
    assert_eq!(silences()?, json!([["oven", "thermo", "Heat", MARKUP]]));
    is_usable(&browser, "silenced")?;
    open("boards")?;
    has_row(&browser, "boards", &["oven", "critical", "partly silenced"])?;
    has_row(&browser, "boards", &["spare", "never joined"])?;

    // A service, until the time that the user has entered.
    open("services/thermo")?;
    has_row(&browser, "history", &["Heat", "on oven"])?;
    browser.confirm("End silence")?;
    browser.wait("return !document.querySelector('.silences')")?;
    browser.click("Silence")?;
    let until = browser.run("return new Date(Date.now() + 5 * 86_400_000).toISOString().slice(0, 10) + 'T08:30'")?;
    browser.fill("dialog input[name=until]", until.as_str().ok_or("no time")?)?;
    submit("new fuse")?;
    has_row(&browser, "silences", &["all problems of thermo", "08:30:00", "new fuse"])?;
    assert_eq!(silences()?, json!([["", "thermo", "", "new fuse"]]));
    is_usable(&browser, "service")?;
    open("nodes/oven")?;
    has_row(&browser, "silences", &["all problems of thermo"])?;
    is_usable(&browser, "board")?;

    // A node, which has never joined.
    open("nodes/spare")?;
    browser.sees(&["▲ never joined", "remove it on its page"])?;
    assert!(!browser.text()?.contains("no answer"));
    browser.click("Silence")?;
    submit("in a drawer")?;
    has_row(&browser, "silences", &["all problems of spare", "in a drawer"])?;
    is_usable(&browser, "spare")?;
    open("nodes")?;
    has_row(&browser, "nodes", &["spare", "never joined◆ silenced"])?;

    // A row with more nodes than it names. Another node has a check with the same name.
    let lamps = Vec::from_iter((1..=6).map(|number| format!("lamp-{number}")));
    for (node, output) in lamps.iter().map(|lamp| (lamp.as_str(), "no power")).chain([("smoke", "battery=1")]) {
        let check = json!({"CheckID": "device", "Name": "Device", "Status": "critical", "Output": output});
        let body = json!({"Node": node, "Address": "10.0.2.8", "Check": check});
        cluster.put("/v1/catalog/register", &body)?;
    }
    open("overview")?;
    has_row(&browser, "problems", &["6 nodes", "no power"])?;
    browser.run("document.querySelector('[aria-label*=lamp-1]').click()")?;
    browser.sees(&["lamp-5 and 1 more", "also those that are not in this row"])?;
    is_usable(&browser, "dialog-of-row")?;
    submit("new cable")?;
    has_row(&browser, "problems", &["6 nodes", "silenced"])?;
    let of_row: Vec<Value> = list(&silences()?).iter().filter(|it| it[3] == "new cable").cloned().collect();
    assert_eq!(of_row, Vec::from_iter(lamps.iter().map(|lamp| json!([lamp, "", "Device", "new cable"]))));

    on_call(&cluster, &browser)?;
    outages_are_unbroken(&browser)?;

    // A removed board keeps its history.
    cluster.request("PUT", "/v1/catalog/deregister", r#"{"Node": "oven"}"#)?;
    open("nodes/oven")?;
    browser.sees(&["oven is not in the catalog"])?;
    has_row(&browser, "history", &["restart", "brown-out"])?;
    browser.ends_well(http, &["Failed to load resource"])
}
