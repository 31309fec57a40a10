//! Measures how much time and memory the web UI needs in a cluster with 10,000 nodes and 50,000 checks. The test has
//! limits for sizes, but not for times. `docs/performance.md` lists the times of an optimised program.

use std::{
    fmt::Write as _,
    thread,
    time::{Duration, Instant},
};

use agent_tests::{
    Result,
    bench::proc::Usage,
    browser::{Browser, with_ui},
    faults::side_by_side,
    http::Client,
    keep_figures, wait,
};
use serde_json::{Value, json};

const NODES: usize = 10_000;
const CHECKS: usize = 5;
/// Number of connections that register nodes at the same time.
const WRITERS: usize = 8;
/// Number of requests for each list.
const ANSWERS: u32 = 50;
/// Maximum number of elements in a page, and maximum size of a list in bytes.
const ELEMENTS: u64 = 5000;
const BYTES: usize = 40 << 10;

/// Time between two changes.
const PAUSE: Duration = Duration::from_millis(10);
/// Maximum memory of a page while the cluster changes, in MB.
const MEMORY: f64 = 30.0;

/// Records when the first rows are drawn, and the length of each task of 50 ms and more.
const WATCH: &str = "
    const watch = new MutationObserver(() => {
      if (!document.querySelector('tbody tr')) return;
      watch.disconnect();
      requestAnimationFrame(() => setTimeout(() => (window.shown = performance.now())));
    });
    watch.observe(document, { childList: true, subtree: true });
    window.tasks = [];
    window.long = new PerformanceObserver((list) => tasks.push(...list.getEntries()));
    long.observe({ entryTypes: ['longtask'] });";
/// Returns the lengths of the tasks since the last call, in milliseconds.
const TASKS: &str = "return [...tasks.splice(0), ...long.takeRecords()].map((one) => one.duration)";

fn register(http: &Client, number: usize) -> Result<()> {
    let node = format!("n{number:05}");
    let status = |check: usize| if (number + check).is_multiple_of(500) { "critical" } else { "passing" };
    let checks: Vec<_> = (0..CHECKS)
        .map(|check| {
            json!({"Node": node, "CheckID": format!("c{check}"), "Name": "HTTP check", "Status": status(check),
                   "Output": "HTTP GET http://10.0.0.1:80/health: 200 OK Output: {\"status\": \"ok\"}"})
        })
        .collect();
    let service = json!({"Service": format!("s{}", number % 100), "Port": 80, "Tags": ["eu", "v2"]});
    let body = json!({"Node": node, "Address": "10.0.0.1", "Service": service, "Checks": checks});
    http.put("/v1/catalog/register", &body.to_string()).map(drop)
}

/// The minimum and the median.
fn spread(mut times: Vec<Duration>) -> String {
    times.sort();
    format!("{:.0?}, median {:.0?}", times[0], times[times.len() / 2])
}

/// Measures how long pages take until their first rows. Their scripts are already in the browser's cache.
fn rows_come(http: &Client, browser: &Browser, figures: &mut String) -> Result<()> {
    for path in ["nodes", "services", "overview"] {
        let mut times = Vec::new();
        for _ in 0..9 {
            browser.open(http, &format!("/ui/dc1/{path}"))?;
            let shown = browser.wait("return window.shown")?.as_f64().ok_or("no time")?;
            times.push(Duration::from_secs_f64(shown / 1000.0));
        }
        writeln!(figures, "  {path}: first rows after {}", spread(times))?;
        let elements = browser.run("return document.querySelectorAll('*').length")?.as_u64().ok_or("no number")?;
        wait::check(elements < ELEMENTS, || format!("{path}: {elements} elements"))?;
    }
    Ok(())
}

/// Measures the browser's tasks and memory for a page while 100 checks per second change.
fn changes(http: &Client, browser: &Browser, path: &str, span: Duration, figures: &mut String) -> Result<()> {
    browser.open(http, &format!("/ui/dc1/{path}"))?;
    browser.wait("return window.shown")?;
    let memory = || -> Result<f64> {
        browser.develop("HeapProfiler.collectGarbage", &json!({}))?;
        let used = browser.develop("Runtime.getHeapUsage", &json!({}))?["usedSize"].as_f64().ok_or("no number")?;
        Ok(used / 1e6)
    };
    let (mut looked, mut sizes, mut tasks, mut number) = (Instant::now(), vec![memory()?], Vec::new(), 0);
    let note = |tasks: &mut Vec<f64>| -> Result<()> {
        tasks.extend(browser.run(TASKS)?.as_array().into_iter().flatten().filter_map(Value::as_f64));
        Ok(())
    };
    // Discard the tasks of the first rows and of the garbage collection.
    browser.run(TASKS)?;
    let began = Instant::now();
    while began.elapsed() < span {
        let status = if number % 2 == 0 { "critical" } else { "passing" };
        let check =
            json!({"CheckID": "c0", "Name": "HTTP check", "Status": status, "Output": format!("change {number}")});
        let body = json!({"Node": format!("n{:05}", number / 2 % 1000), "Address": "10.0.0.1", "Check": check});
        http.put("/v1/catalog/register", &body.to_string())?;
        number += 1;
        if looked.elapsed() > Duration::from_secs(60) {
            looked = Instant::now();
            note(&mut tasks)?;
            sizes.push(memory()?);
            browser.run(TASKS)?;
        }
        thread::sleep((PAUSE * number).saturating_sub(began.elapsed()));
    }
    note(&mut tasks)?;
    sizes.push(memory()?);
    let rate = f64::from(number) / began.elapsed().as_secs_f64();
    writeln!(
        figures,
        "  {path}, {rate:.0} changes a second for {:.0?}: tasks of 50 ms and more: {tasks:.0?}; memory {sizes:.1?} MB",
        began.elapsed(),
    )?;
    wait::check(sizes.iter().all(|size| *size < MEMORY), || format!("{sizes:?} MB"))
}

/// The pages are watched for ten seconds each, and the overview for as many minutes as `LICTOR_MINUTES` says.
#[test]
fn ten_thousand_nodes_are_no_burden() {
    let minutes = std::env::var("LICTOR_MINUTES").map_or(0, |minutes| minutes.parse().expect("a number of minutes"));
    let agent = with_ui().start_server().unwrap();
    let http = &agent.http;
    let browser = Browser::start().unwrap();
    browser.develop("Page.addScriptToEvaluateOnNewDocument", &json!({"source": WATCH})).unwrap();
    let mut figures = String::from("web UI with 3 nodes\n");
    (0..2).for_each(|number| register(http, number).unwrap());
    rows_come(http, &browser, &mut figures).unwrap();

    side_by_side(&Vec::from_iter(0..NODES), WRITERS, |number| register(http, *number)).unwrap();
    figures += "web UI with 10,000 nodes and 50,000 checks\n";
    for path in ["list/nodes", "list/nodes?q=n0999", "list/services", "overview?by=auto"] {
        // Also measure the processor time, because it hardly depends on other programs. The system counts it in steps
        // of 10 ms.
        let before = Usage::of(agent.id()).unwrap().cpu;
        let times = (0..ANSWERS).map(|_| {
            let began = Instant::now();
            let answer = http.ask(&format!("/v1/internal/ui/{path}")).unwrap();
            assert!(answer.status == 200 && answer.body.len() < BYTES, "{path}: {} bytes", answer.body.len());
            began.elapsed()
        });
        let times = spread(times.collect());
        let each = (Usage::of(agent.id()).unwrap().cpu - before) * 1000.0 / f64::from(ANSWERS);
        writeln!(figures, "  {path}: {each:.0} ms of processor time; answered after {times}").unwrap();
    }
    rows_come(http, &browser, &mut figures).unwrap();
    let short = Duration::from_secs(10);
    for (path, span) in [("nodes", short), ("overview", short.max(Duration::from_secs(60 * minutes)))] {
        changes(http, &browser, path, span, &mut figures).unwrap();
    }
    keep_figures("ui-large", &figures).unwrap();
    browser.ends_well(http, &[]).unwrap();
}
