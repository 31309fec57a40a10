//! Tests the web UI in a real browser: Chromium without a window. ChromeDriver controls it, over HTTP with JSON
//! (WebDriver).

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::Command,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    Result,
    cluster::{Builder, Cluster},
    http::Client,
    npm,
    peers::root,
    process::Process,
    repetitions, wait,
};

/// Chromium without its own user interface, which takes more processor time to start than most tests need.
const HEADLESS_SHELL: &str = "/usr/lib/chromium/chromium-headless-shell";
/// A browser starts within a second. The limit is higher, because the machine may also be compiling.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of attempts to start the driver.
const ATTEMPTS: usize = 5;
/// A page is ready within a second. The limit is higher for the same reason.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// The key Enter, by its code in WebDriver.
pub const ENTER: char = '\u{e007}';
/// The key Tab.
pub const TAB: char = '\u{e004}';
/// The down arrow key.
pub const DOWN: char = '\u{e015}';
/// The key Control. [`Browser::press`] keeps it pressed until the end.
pub const CONTROL: char = '\u{e009}';

/// Widths in pixels and colour schemes in which [`Browser::is_accessible`] checks a page.
const LOOKS: [(u32, &str); 4] = [(1280, "dark"), (320, "light"), (768, "dark"), (1280, "light")];

/// Returns the rules of WCAG 2.2 A and AA that the page violates, each with the first element that violates it.
const VIOLATIONS: &str = "const done = arguments[arguments.length - 1];
    axe.run({ runOnly: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa'] })
      .then(({ violations }) => done(violations.map(({ id, nodes }) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`)), (error) => done([String(error)]));";

/// A plain cluster whose agents serve the web UI.
pub fn with_ui<'a>() -> Builder<'a> {
    Cluster::plain().settings(json!({"ui": true}))
}

/// Registers the service `web-1` with one check on a node that is no member.
///
/// # Errors
///
/// When the agent refuses it.
pub fn register(agent: &Client, node: &str, status: &str, output: &str) -> Result<()> {
    let service = json!({"ID": "web-1", "Service": "web", "Port": 80});
    let check =
        json!({"CheckID": "http", "Name": "HTTP check", "ServiceID": "web-1", "Status": status, "Output": output});
    let body = json!({"Node": node, "Address": "10.0.0.1", "Service": service, "Check": check});
    agent.put("/v1/catalog/register", &body.to_string()).map(drop)
}

/// Waits until the leader has recorded a new node or service, such as `node=n1`. Before that, its page gets a 404 for the
/// history, which the browser logs.
///
/// # Errors
///
/// When it has no history in time.
pub fn wait_for_history(agent: &Client, query: &str) -> Result<()> {
    let path = format!("/v1/health/history?{query}");
    wait::until(&path, PAGE_TIMEOUT, || agent.get(&path)).map(drop)
}

/// A browser with one window. Dropping this value ends it.
#[derive(Debug)]
pub struct Browser {
    driver: Client,
    session: String,
    // The order matters: the driver must be dropped before the folder that it uses.
    _driver: Process,
    _folder: TempDir,
}

impl Browser {
    /// Starts a browser that sends no requests of its own, for example for updates.
    ///
    /// # Errors
    ///
    /// When Debian's packages `chromium-headless-shell` and `chromium-driver` are not installed, or the browser does
    /// not start.
    pub fn start() -> Result<Self> {
        Self::launch(json!({"binary": HEADLESS_SHELL}))
    }

    /// Starts the complete Chromium, for tests with several tabs or windows: only there does one page hide another.
    ///
    /// # Errors
    ///
    /// As [`Browser::start`].
    pub fn start_with_tabs() -> Result<Self> {
        Self::launch(json!({}))
    }

    fn launch(mut chrome: Value) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("lictor-browser-").tempdir()?;
        let driver = (0..ATTEMPTS).find_map(|_| drive(folder.path()).transpose());
        let (driver, port) = driver.ok_or("the driver finds no port")??;
        let client = Client::with_limit(SocketAddr::from((Ipv4Addr::LOCALHOST, port)), START_TIMEOUT * 4);
        let mut options = vec![
            "--headless",
            "--disable-gpu",
            "--disable-quic",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--window-size=1280,900",
        ];
        if rustix::process::geteuid().is_root() {
            options.push("--no-sandbox");
        }
        chrome["args"] = options.into();
        let wanted = json!({
            "goog:loggingPrefs": {"browser": "ALL"}, "goog:chromeOptions": chrome,
            "unhandledPromptBehavior": "accept",
            // axe-core takes long on a large page if the machine is busy.
            "timeouts": {"script": START_TIMEOUT.as_millis() as u64 * 3},
        });
        let answer = client.post("/session", &json!({"capabilities": {"alwaysMatch": wanted}}).to_string())?;
        let answer: Value = serde_json::from_str(&answer.body)?;
        let session = answer["value"]["sessionId"].as_str().ok_or_else(|| format!("no session: {answer}"))?.to_owned();
        Ok(Browser { driver: client, session, _driver: driver, _folder: folder })
    }

    /// Sends a WebDriver command and returns its result.
    ///
    /// # Errors
    ///
    /// The driver's error.
    pub fn tell(&self, command: &str, body: &Value) -> Result<Value> {
        let answer = self.driver.post(&format!("/session/{}/{command}", self.session), &body.to_string())?;
        Ok(serde_json::from_str::<Value>(&answer.body)?["value"].take())
    }

    /// Returns the handle of the current window or tab.
    ///
    /// # Errors
    ///
    /// The driver's error.
    pub fn window(&self) -> Result<Value> {
        Ok(self.driver.get(&format!("/session/{}/window", self.session))?["value"].take())
    }

    /// Loads a page.
    ///
    /// # Errors
    ///
    /// As [`Browser::tell`].
    pub fn open(&self, agent: &Client, path: &str) -> Result<()> {
        self.tell("url", &json!({"url": format!("http://{}{path}", agent.address())})).map(drop)
    }

    /// Runs a script in the page and returns its result.
    ///
    /// # Errors
    ///
    /// As [`Browser::tell`], or the exception of the script.
    pub fn run(&self, script: &str) -> Result<Value> {
        self.tell("execute/sync", &json!({"script": script, "args": []}))
    }

    /// Runs a script that passes its result to a callback, which is its last argument.
    ///
    /// # Errors
    ///
    /// As [`Browser::run`].
    pub fn run_async(&self, script: &str) -> Result<Value> {
        self.tell("execute/async", &json!({"script": script, "args": []}))
    }

    /// Waits until a script returns something that is neither false nor empty.
    ///
    /// # Errors
    ///
    /// When it does not in time. The message has the text of the page.
    pub fn wait(&self, script: &str) -> Result<Value> {
        wait::until(script, PAGE_TIMEOUT, || {
            let value = self.run(script)?;
            let nothing = [json!(null), json!(false), json!(""), json!(0)].contains(&value);
            if nothing { Err(self.text()?.into()) } else { Ok(value) }
        })
    }

    /// Returns the visible text of the page.
    ///
    /// # Errors
    ///
    /// As [`Browser::tell`].
    pub fn text(&self) -> Result<String> {
        Ok(self.run("return document.body.innerText")?.as_str().unwrap_or_default().to_owned())
    }

    /// Waits until the page shows all of these texts. Opens closed sections.
    ///
    /// # Errors
    ///
    /// When it does not in time. The message has the text of the page.
    pub fn sees(&self, texts: &[&str]) -> Result<()> {
        wait::until(&format!("{texts:?}"), PAGE_TIMEOUT, || {
            // In one script, or the page could be drawn in between, and would have the texts while its parts are closed.
            let script = "document.querySelectorAll('main details').forEach((part) => (part.open = true));
                          return document.body.innerText";
            let page = self.run(script)?.as_str().unwrap_or_default().to_owned();
            wait::check(texts.iter().all(|text| page.contains(text)), || page)
        })
    }

    /// Loads a page, and waits until it shows all of these texts.
    pub fn sees_at(&self, agent: &Client, path: &str, texts: &[&str]) -> Result<()> {
        self.open(agent, path)?;
        self.sees(texts).map_err(|error| format!("{path}: {error}").into())
    }

    /// Waits for a button or link with this text that can be clicked, and clicks the last one. A dialog comes after the
    /// rest of the page, so its button is preferred.
    ///
    /// # Errors
    ///
    /// When there is none.
    pub fn click(&self, label: &str) -> Result<()> {
        let script = format!(
            "const all = [...document.querySelectorAll('button, a')];
             const found = all.filter((one) => !one.disabled && one.textContent.trim() === {}).pop();
             found?.click();
             return Boolean(found)",
            json!(label)
        );
        self.wait(&script).map(drop).map_err(|error| format!("no button {label:?}: {error}").into())
    }

    /// Waits for an element with this selector, and clicks the first one.
    pub fn click_on(&self, selector: &str) -> Result<()> {
        let found = format!("document.querySelector({})", json!(selector));
        self.wait(&format!("const found = {found}; found?.click(); return Boolean(found)")).map(drop)
    }

    /// Replaces the text of a field.
    ///
    /// # Errors
    ///
    /// When there is no such field.
    pub fn fill(&self, selector: &str, text: &str) -> Result<()> {
        let script = format!(
            "const field = [...document.querySelectorAll({})].pop();
             if (!field) return false;
             field.value = {};
             for (const event of ['input', 'change']) field.dispatchEvent(new Event(event, {{ bubbles: true }}));
             return true",
            json!(selector),
            json!(text)
        );
        self.wait(&script).map(drop)
    }

    /// Selects a file of this machine in a file field.
    ///
    /// # Errors
    ///
    /// When there is no such field.
    pub fn choose(&self, selector: &str, file: &Path) -> Result<()> {
        let found = self.tell("element", &json!({"using": "css selector", "value": selector}))?;
        let element = found.as_object().and_then(|found| found.values().next()?.as_str()).ok_or("no element")?;
        self.tell(&format!("element/{element}/value"), &json!({"text": file})).map(drop)
    }

    /// Sets the size of the page in pixels.
    ///
    /// # Errors
    ///
    /// As [`Browser::tell`].
    pub fn resize(&self, width: u32, height: u32) -> Result<()> {
        // A window has a minimum width. So change the size of the screen that the page sees.
        let metrics = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.develop("Emulation.setDeviceMetricsOverride", &metrics).map(drop)
    }

    /// Sends a command of the browser's developer tools (Chrome DevTools Protocol).
    ///
    /// # Errors
    ///
    /// As [`Browser::tell`].
    pub fn develop(&self, command: &str, params: &Value) -> Result<Value> {
        self.tell("goog/cdp/execute", &json!({"cmd": command, "params": params}))
    }

    /// Presses keys one after the other.
    ///
    /// # Errors
    ///
    /// As [`Browser::tell`].
    pub fn press(&self, keys: &str) -> Result<()> {
        let event = |kind: &str, key: char| json!({"type": kind, "value": key});
        let mut events: Vec<Value> = Vec::new();
        for key in keys.chars() {
            events.push(event("keyDown", key));
            if key != CONTROL {
                events.push(event("keyUp", key));
            }
        }
        if keys.contains(CONTROL) {
            events.push(event("keyUp", CONTROL));
        }
        self.tell("actions", &json!({"actions": [{"type": "key", "id": "keyboard", "actions": events}]})).map(drop)
    }

    /// Clicks a button that asks for confirmation, and then the button with the same text in its dialog.
    ///
    /// # Errors
    ///
    /// As [`Browser::click`].
    pub fn confirm(&self, label: &str) -> Result<()> {
        self.click(label)?;
        self.wait("return document.querySelector('dialog') !== null")?;
        self.click(label)
    }

    /// Logs in with the button in the header, or out and in again if the page has a token.
    pub fn log_in(&self, secret: &str) -> Result<()> {
        self.run("sessionStorage.clear()")?;
        self.tell("refresh", &json!({}))?;
        self.click_on("header button.main")?;
        self.fill("dialog input[type=password]", secret)?;
        self.click("Log in")?;
        self.wait("return !document.querySelector('header button.main')").map(drop)
    }

    /// Logs in with the form in the page itself.
    pub fn enter_token(&self, secret: &str) -> Result<()> {
        self.fill("main input[name=token]", secret)?;
        self.click("Log in")
    }

    /// Checks that the page as it is now is accessible, and fits a phone. Keeps pictures of it in both themes and at two widths.
    /// Afterwards, it has the size of a phone.
    pub fn is_usable(&self, name: &str) -> Result<()> {
        self.is_accessible().map_err(|error| format!("{name}: {error}"))?;
        for (width, colours) in [(1280, "light"), (1280, "dark"), (390, "dark"), (390, "light")] {
            self.resize(width, 1100)?;
            self.prefer(colours)?;
            let fits = self.run("return document.documentElement.scrollWidth <= innerWidth")?;
            wait::check(fits == true, || format!("{name} is wider than {width} pixels"))?;
            self.keep_picture(&format!("{name}-{width}-{colours}"))?;
        }
        let text = self.text()?;
        let is_clean = ["`", "undefined", "[object"].iter().all(|slip| !text.contains(slip));
        wait::check(is_clean, || format!("{name} has a text that is not for people: {text}"))
    }

    /// Checks that axe-core finds no accessibility problem in the page as it is now, on small and large screens, and in
    /// light and dark colours. The page keeps the last size. Without npm, which downloads axe-core, nothing is checked.
    pub fn is_accessible(&self) -> Result<()> {
        let Some(axe) = npm::package("axe-core")? else {
            crate::skip::step("axe-core: npm, which downloads it, is not installed");
            return Ok(());
        };
        self.run(&std::fs::read_to_string(axe.join("axe.min.js"))?)?;
        let mut all = Vec::new();
        for (width, colours) in &LOOKS[..repetitions(1, 4) as usize] {
            self.resize(*width, 900)?;
            self.prefer(colours)?;
            let found = self.run_async(VIOLATIONS)?;
            all.extend(found.as_array().into_iter().flatten().map(|one| format!("{width} {colours}: {one}")));
        }
        wait::check(all.is_empty(), || all.join("\n"))
    }

    /// Tells the page that the user prefers `light` or `dark` colours.
    fn prefer(&self, colours: &str) -> Result<()> {
        let feature = json!({"features": [{"name": "prefers-color-scheme", "value": colours}]});
        self.develop("Emulation.setEmulatedMedia", &feature).map(drop)
    }

    /// Returns what the browser has logged since the last call: script errors, refused requests, and violations of the
    /// page's security policy.
    ///
    /// # Errors
    ///
    /// As [`Browser::tell`].
    pub fn complaints(&self) -> Result<Vec<String>> {
        let log = self.tell("se/log", &json!({"type": "browser"}))?;
        let lines = log.as_array().into_iter().flatten();
        Ok(lines.map(|line| line["message"].as_str().unwrap_or_default().to_owned()).collect())
    }

    /// Checks the end of every test: the browser has logged no errors except those with one of the texts `expected`,
    /// and the page has sent requests only to its agent.
    ///
    /// # Errors
    ///
    /// The logged errors, or the hosts that got requests.
    pub fn ends_well(&self, agent: &Client, expected: &[&str]) -> Result<()> {
        let mut complaints = self.complaints()?;
        complaints.retain(|line| !expected.iter().any(|known| line.contains(known)));
        wait::check(complaints.is_empty(), || format!("{complaints:?}"))?;
        let asked = self.run(
            "return [...new Set(performance.getEntriesByType('resource').map((one) => new URL(one.name).host))]",
        )?;
        wait::check(asked == json!([agent.address().to_string()]), || asked.to_string())
    }

    /// Saves a screenshot of the page as `NAME.png` in the folder that `LICTOR_PICTURES` names. Without this variable,
    /// does nothing. `docs/ui.md` has the command that makes the pictures of the manual again.
    ///
    /// # Errors
    ///
    /// As [`Browser::tell`], or when the file cannot be written.
    pub fn keep_picture(&self, name: &str) -> Result<()> {
        let Some(folder) = std::env::var_os("LICTOR_PICTURES") else { return Ok(()) };
        let path = format!("/session/{}/screenshot", self.session);
        let answer = self.driver.get(&path)?;
        let bytes = STANDARD.decode(answer["value"].as_str().unwrap_or_default())?;
        // A relative path begins at the root of the repository.
        Ok(std::fs::write(root().join(folder).join(name).with_extension("png"), bytes)?)
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // The driver ends its browser.
        let _ = self.driver.delete(&format!("/session/{}", self.session));
    }
}

/// Starts the driver, and returns its port. The result is `None` if the driver has ended: it takes a port that is free
/// in IPv6, and gives up if that port is not free in IPv4.
fn drive(folder: &Path) -> Result<Option<(Process, u16)>> {
    let mut command = Command::new("chromedriver");
    command.arg("--port=0").env("TMPDIR", folder);
    // What this thread starts from now on cannot raise its priority. Chromium does so if root runs it. Then clusters of
    // other tests get too little processor time, and live members are declared dead. Other users lack this right
    // anyway.
    let _ = remove_capability_from_bounding_set(CapabilitySet::SYS_NICE);
    let mut driver = Process::start("chromedriver", command, &folder.join("driver.log"))?;
    let port = wait::until("the driver's port", START_TIMEOUT, || {
        if driver.check_running().is_err() {
            return Ok(None);
        }
        let words = driver.log();
        let (_, port) = words.split_once("successfully on port ").ok_or("no port yet")?;
        Ok(Some(port.split_once('.').ok_or("half a line")?.0.parse()?))
    })?;
    Ok(port.map(|port| (driver, port)))
}
