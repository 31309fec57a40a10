//! The buttons and forms of the web UI, at the width of a phone, in a secure cluster with an emulated board.

use std::{net::TcpListener, time::Duration};

use agent_tests::{
    Result,
    browser::Browser,
    cli::is_refused,
    cluster::{Cluster, Status},
    http::{list, text},
    qemu::{Board, MPS2_AN386},
    receiver::Receiver,
    wait,
};
use serde_json::{Value, json};

/// After a failed call, a board waits up to half a minute. This allows for several such waits on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);
/// The register of the board's LEDs.
const LEDS: u32 = 0x4002_8000;
/// The path of the receiver's URL.
const SECRET_TOPIC: &str = "/xyzzy";
/// Every request that a button or form sends.
const ACTIONS: [&str; 6] = [
    "operator/board/identify/oven",
    "operator/board/restart/oven",
    "operator/board/remove/oven",
    "agent/notify/test",
    "agent/service/register",
    "agent/service/deregister/nas",
];

struct Site {
    browser: Browser,
    board: Board,
    cluster: Cluster,
    on_call: String,
}

impl Site {
    fn start() -> Result<Self> {
        // An emulated board may answer late if the machine is busy.
        let gossip = json!({"probe_interval": "2s", "probe_timeout": "1s"});
        let cluster = Cluster::secure().servers(3).settings(json!({"gossip_lan": gossip})).timeout(TIMEOUT).start()?;
        cluster.set_notify(&json!({"url": cluster.receiver.url(SECRET_TOPIC), "after": "1s"}))?;
        let board = cluster.add_board(&MPS2_AN386, "oven")?;
        let on_call = text(&cluster.manager().json("acl on-call -format=json alice")?, "SecretID").to_owned();
        let browser = Browser::start()?;
        cluster.node("oven").wait_for_check("temperature", "passing")?;
        browser.resize(390, 844)?;
        Ok(Site { browser, board, cluster, on_call })
    }

    fn open(&self, page: &str) -> Result<()> {
        self.browser.open(&self.cluster.servers[0].http, &format!("/ui/dc1/{page}"))
    }

    fn start_of_board(&self) -> Result<String> {
        self.cluster.node("oven").meta("lictor-start")
    }

    /// Waits for the result of an action, and checks it.
    fn ends(&self, level: &str, words: &str) -> Result<()> {
        let found = wait::until("the result", TIMEOUT, || {
            let script = "const done = document.querySelector('.outcome:not(.is-running)'); return done && `${done.className}: ${done.innerText}`";
            self.browser.run(script)?.as_str().map(str::to_owned).ok_or_else(|| "there is none".into())
        })?;
        wait::check(found.contains(&format!("is-{level}")) && found.contains(words), || found)
    }

    /// Saves the form of a watched address, and checks the result.
    fn saves(&self, level: &str, words: &str) -> Result<()> {
        self.browser.click("Save and try")?;
        self.ends(level, words)
    }

    /// Checks that a button is disabled, and says why when it is pressed.
    fn is_denied(&self, label: &str, why: &str) -> Result<()> {
        let disabled = "[...document.querySelectorAll('button[aria-disabled]')]";
        self.browser.wait(&format!("return {disabled}.some((one) => one.textContent === {})", json!(label)))?;
        self.browser.click(label)?;
        self.browser.wait(&format!("return document.querySelector('dialog')?.innerText.includes({})", json!(why)))?;
        self.browser.click("Close")?;
        self.browser.wait("return !document.querySelector('dialog')").map(drop)
    }

    /// Kills the leader, which is not the server of the page, and acts at once. Then starts that server again.
    fn during_failover(&mut self, act: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        let leader = wait::until("another leader than the first server", TIMEOUT, || {
            let health = self.cluster.get("/v1/operator/autopilot/health")?;
            wait::check(health["FailureTolerance"] == 1, || health.to_string())?;
            let leads =
                |name: &str| list(&health["Servers"]).iter().any(|it| it["Name"] == name && it["Leader"] == true);
            let leader = self.cluster.servers.iter().position(|server| leads(&server.name)).ok_or("no leader")?;
            if leader == 0 {
                self.cluster.manage("operator raft transfer-leader")?;
                return Err("the first server has led".into());
            }
            Ok(leader)
        })?;
        self.cluster.servers[leader].kill()?;
        act(self)?;
        self.cluster.servers[leader].restart()?;
        self.cluster.ready()
    }

    fn watch(&self, name: &str, target: &str) -> Result<()> {
        self.open("watch")?;
        self.browser.sees(&["The servers check the host"])?;
        self.browser.fill("[name=name]", name)?;
        self.browser.fill("[name=target]", target)
    }
}

fn tokens_without_the_right_are_told_so(site: &Site) -> Result<()> {
    // Without a login, the agent's default token may read.
    site.open("nodes/oven")?;
    for label in ["Identify", "Restart", "Silence"] {
        site.is_denied(label, "on_call:write or operator:write")?;
    }
    site.browser.log_in(&site.on_call)?;
    site.is_denied(
        "Remove",
        "acl:write and node:write on oven and operator:write and key:write on lictor/revoked-boards/",
    )?;
    assert!(!site.browser.text()?.contains("acl:write"));
    site.browser.is_usable("board-on-call")?;
    site.open("nodes/server-1")?;
    site.is_denied("Start maintenance", "node:write on server-1")?;
    site.open("kv")?;
    site.browser.sees(&["This token may not write here"])?;
    assert!(!site.browser.text()?.contains("lictor kv"));
    site.open("alerts")?;
    site.is_denied("Send a test message", "agent:write on server-1")?;
    site.watch("nas", "127.0.0.1:1")?;
    site.is_denied("Save and try", "service:write on nas")
}

fn another_site_triggers_nothing(site: &Site) -> Result<()> {
    let before = (site.start_of_board()?, site.cluster.receiver.requests().len());
    // A page without a content security policy, from another origin. It even knows the token.
    site.browser.open(&site.cluster.servers[1].http, "/v1/status/leader")?;
    for path in ACTIONS {
        let url = format!("http://{}/v1/{path}?token={}", site.cluster.servers[0].http.address(), site.cluster.token);
        let script = format!(
            "const url = {};
             const body = JSON.stringify({{ Name: 'forged' }});
             const tries = [{{ method: 'PUT', body }}, {{ method: 'POST', body, mode: 'no-cors' }}, {{ mode: 'no-cors' }}];
             Promise.allSettled(tries.map((options) => fetch(url, options))).then((all) => arguments[0](all[0].status))",
            json!(url)
        );
        assert_eq!(site.browser.run_async(&script)?, "rejected", "{path}");
    }
    assert_eq!((site.start_of_board()?, site.cluster.receiver.requests().len()), before);
    assert!(!site.board.has_logged("blinking"));
    assert!(site.cluster.get("/v1/agent/services")?["forged"].is_null());
    site.browser.complaints().map(drop)
}

fn whoever_is_on_call_finds_and_restarts_a_board(site: &mut Site) -> Result<()> {
    for (is_failover, start) in [(false, "2 requested"), (true, "3 requested")] {
        let run = |site: &mut Site, act: &dyn Fn(&Site) -> Result<()>| match is_failover {
            true => site.during_failover(act),
            false => act(site),
        };
        site.open("nodes/oven")?;
        site.browser.sees(&["Identify"])?;
        run(site, &|site| {
            site.browser.click("Identify")?;
            site.ends("passing", "flashes three times a second")
        })?;
        wait::until("the LED", TIMEOUT, || wait::check(site.board.word(LEDS) == 1, String::new))?;
        run(site, &|site| {
            site.browser.confirm("Restart")?;
            site.browser.wait("return document.querySelector('.outcome.is-running')?.innerText.includes('oven')")?;
            site.ends("passing", "oven has restarted")
        })?;
        assert_eq!(site.start_of_board()?, start);
        site.browser.sees(&["Last restart\nrequested", if is_failover { "2 restarts" } else { "1 restart" }])?;
    }
    site.browser.is_usable("board-restarted")
}

fn a_test_message_shows_its_result(site: &mut Site) -> Result<()> {
    site.open("alerts")?;
    site.browser.log_in(&site.cluster.token)?;
    site.browser.sees(&["Receiver", "127.0.0.1", "no known failure"])?;
    let tests =
        |site: &Site| site.cluster.receiver.messages().iter().filter(|message| message["status"] == "test").count();
    site.during_failover(|site| {
        site.browser.click("Send a test message")?;
        site.ends("passing", "server-1 has delivered a test message")
    })?;
    assert_eq!(tests(site), 1);
    site.cluster.receiver.set_down(true);
    site.open("alerts")?;
    site.browser.click("Send a test message")?;
    site.ends("critical", "server-1 cannot deliver a message")?;
    site.browser.wait("return Boolean(document.querySelector('.delivery tbody tr:first-child .critical'))")?;

    site.board.set_sensor(900);
    site.browser.sees(&["on oven", "not delivered yet", "cannot deliver: "])?;
    site.cluster.manage(&["silence", "server-3", "-until=1h", "-reason=new disk"])?;
    site.browser.sees(&["all problems of server-3", "new disk"])?;
    site.browser.is_usable("alerts")?;
    assert!(!site.browser.text()?.contains(SECRET_TOPIC));
    assert!(!site.cluster.get("/v1/internal/ui/list/alerts")?.to_string().contains(SECRET_TOPIC));
    site.cluster.receiver.set_down(false);
    site.board.set_sensor(200);
    Ok(())
}

fn an_address_is_watched_changed_and_removed(site: &mut Site) -> Result<()> {
    for (name, target, why) in [
        ("nas", "/bin/true", "Enter a URL"),
        ("nas", "http://me:secret@127.0.0.1/", "Leave the user name and the password out"),
        ("consul", "127.0.0.1:1", "There already is a service consul"),
    ] {
        site.watch(name, target)?;
        site.saves("critical", why)?;
    }
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.to_string();
    site.watch("nas", &port)?;
    site.during_failover(|site| site.saves("passing", "nas answers"))?;
    site.browser.is_usable("watch")?;
    let check = |site: &Site| -> Result<Value> {
        let checks = site.cluster.get("/v1/health/node/nas")?;
        Ok(list(&checks).iter().map(|check| json!([check["Type"], check["Status"]])).collect())
    };
    assert_eq!(check(site)?, json!([["tcp", "passing"]]));

    // The same address is tried again, and its maintenance goes on.
    let maintenance = |on: bool| {
        let path = format!("/v1/agent/service/maintenance/nas?enable={on}");
        site.cluster.servers[0].http.send("PUT", &path, &site.cluster.token, "").map(|answer| answer.status())
    };
    assert_eq!(maintenance(true)?, 200);
    drop(listener);
    site.open("watch/nas")?;
    site.saves("critical", "refused")?;
    assert_eq!(check(site)?, json!([["maintenance", "critical"], ["tcp", "critical"]]));
    assert_eq!(maintenance(false)?, 200);

    // The result of the old address does not count for a new one.
    let url = format!("http://{}/v1/status/leader", site.cluster.servers[1].http.address());
    for (target, level, words) in
        [(url.replace("leader", "none"), "critical", "404"), (url.clone(), "passing", "200 OK")]
    {
        site.open("services/nas")?;
        site.browser.sees(&["The servers check this every 30 s"])?;
        site.browser.click("Change")?;
        site.browser.fill("[name=target]", &target)?;
        site.saves(level, words)?;
    }
    site.cluster.servers[0].terminate()?;
    site.cluster.servers[0].restart()?;
    site.cluster.ready()?;
    wait::until("the check after the restart", TIMEOUT, || {
        let found = check(site)?;
        wait::check(found == json!([["http", "passing"]]), || found.to_string())
    })?;
    site.open("services/nas")?;
    site.browser.sees(&[&url, "Availability, 7 days"])?;
    site.browser.is_usable("service-watched")?;

    // Without a leader, nobody checks it.
    site.cluster.servers[1..].iter_mut().try_for_each(|server| server.kill())?;
    site.browser.sees(&["1 unknown", "passing, last known"])?;
    site.cluster.servers[1..].iter_mut().try_for_each(|server| server.restart())?;
    site.cluster.ready()?;

    // A token that cannot see the host must not take its name for free.
    let rules = r#"service_prefix "" { policy = "write" }"#;
    wait::until("a write", TIMEOUT, || site.cluster.request("DELETE", "/v1/kv/none", ""))?;
    let token = site.cluster.create_token("services", rules)?;
    site.open("watch")?;
    site.browser.log_in(&token)?;
    site.watch("nas", "127.0.0.1:1")?;
    site.saves("critical", "node:read on nas")?;
    assert_eq!(check(site)?[0][0], "http");
    site.browser.log_in(&site.cluster.token)?;

    // The form keeps a secret that it cannot show.
    let page = Receiver::start()?;
    site.watch("camera", &page.url("/?apikey=s3cret"))?;
    site.saves("passing", "camera answers")?;
    site.open("nodes/camera")?;
    site.browser.sees(&["watched host", "apikey=xxxxx"])?;
    site.browser.is_usable("node-watched")?;
    site.browser.click("Change")?;
    site.saves("passing", "camera answers")?;
    assert!(page.requests().iter().all(|request| request.head.contains("apikey=s3cret")));
    assert!(!site.cluster.get("/v1/health/service/camera")?.to_string().contains("s3cret"));
    site.browser.confirm("Remove")?;
    site.ends("passing", "camera is no longer watched")?;

    site.open("watch/nas")?;
    site.during_failover(|site| {
        site.browser.confirm("Remove")?;
        site.ends("passing", "nas is no longer watched")
    })?;
    wait::until("the end of the service", TIMEOUT, || {
        let left = site.cluster.get("/v1/catalog/service/nas")?;
        wait::check(left == json!([]), || left.to_string())
    })?;

    // A check of localhost stays with the agent of the page.
    site.watch("typo", &port.replace("127.0.0.1", "localhost"))?;
    site.saves("critical", "stays with the agent server-1")?;
    site.browser.open(&site.cluster.servers[1].http, "/ui/dc1/watch/typo")?;
    site.is_denied("Remove", "The agent server-1 runs this check")?;
    site.open("watch/typo")?;
    site.browser.confirm("Remove")?;
    site.browser.sees(&["typo is no longer watched"])?;
    wait::until("a removal that is no loss", TIMEOUT, || {
        let history = site.cluster.get("/v1/health/history?service=typo")?;
        wait::check(list(&history["Entries"]).iter().any(|entry| entry["Type"] == "removed"), || history.to_string())
    })
}

fn alerts_do_not_look_well_without_a_leader(site: &mut Site) -> Result<()> {
    site.cluster.servers[1].kill()?;
    site.cluster.servers[2].kill()?;
    site.open("alerts")?;
    site.browser.sees(&["Without a leader, it is not known which alerts are open now"])?;
    assert!(!site.browser.text()?.contains("No alert is open"));
    wait::until("the failed servers", TIMEOUT, || {
        let rows = site.browser.run("return document.querySelector('.delivery').innerText")?.to_string();
        wait::check(rows.matches("no answer").count() == 2, || rows)
    })?;
    site.browser.is_usable("alerts-without-leader")
}

fn a_board_is_removed_with_its_token_and_its_policy(site: &mut Site) -> Result<()> {
    let is_left = |site: &Site, name: &str| -> Result<bool> {
        let lists =
            ["acl/tokens", "acl/policies", "catalog/nodes"].map(|path| site.cluster.get(&format!("/v1/{path}")));
        Ok(lists.into_iter().collect::<Result<Value>>()?.to_string().contains(name))
    };
    let remove_with =
        |token: &str| site.cluster.server().http.with_token(token).put("/v1/operator/board/remove/oven", "");
    // A token that may only delete the token changes nothing.
    let half = site.cluster.create_token("acls", r#"acl = "write""#)?;
    is_refused(remove_with(&half), "Missing node:write on oven")?;
    // Nor does one that cannot record the revocation, without which `device restore` would bring the board back.
    let rules = "acl = \"write\"\noperator = \"write\"\nnode \"oven\" { policy = \"write\" }";
    let most = site.cluster.create_token("nodes", rules)?;
    is_refused(remove_with(&most), "Missing key:write on lictor/revoked-boards/")?;
    assert!(site.cluster.get("/v1/acl/tokens")?.to_string().contains("board oven"));

    site.cluster.provision("spare", &[])?;
    site.open("nodes/spare")?;
    site.is_denied("Restart", "has never joined")?;
    site.during_failover(|site| {
        site.browser.confirm("Remove")?;
        site.ends("passing", "spare is removed, and its token is deleted")
    })?;
    assert!(!is_left(site, "spare")?);

    site.cluster.provision("gate", &[])?;
    let similar =
        r#"{"Description": "board gate", "Policies": [{"Name": "acls"}], "Roles": [{"Name": "lictor-board"}]}"#;
    site.cluster.request("PUT", "/v1/acl/token", similar)?;
    site.open("nodes/gate")?;
    site.browser.confirm("Remove")?;
    site.ends("warning", "with other policies still works")?;

    // A board that runs returns, which is no success.
    site.open("nodes/oven")?;
    site.browser.click("Remove")?;
    site.browser.sees(&["oven is still running: switch it off first"])?;
    site.browser.click("Remove")?;
    site.ends("warning", "oven still counts as a live member")?;
    site.browser.is_usable("board-removed")?;
    site.cluster.node("oven").wait_for_status(Status::Alive)?;
    site.board.power_off();
    site.cluster.node("oven").wait_for_status(Status::Failed)?;
    site.browser.click("Remove again")?;
    site.browser.sees(&["oven is removed"])?;
    wait::until("its end", TIMEOUT, || wait::check(!is_left(site, "oven")?, || "something is left".to_owned()))
}

#[test]
fn each_action_shows_its_real_result() -> Result<()> {
    let mut site = Site::start()?;
    tokens_without_the_right_are_told_so(&site)?;
    another_site_triggers_nothing(&site)?;
    whoever_is_on_call_finds_and_restarts_a_board(&mut site)?;
    a_test_message_shows_its_result(&mut site)?;
    an_address_is_watched_changed_and_removed(&mut site)?;
    a_board_is_removed_with_its_token_and_its_policy(&mut site)?;
    alerts_do_not_look_well_without_a_leader(&mut site)?;
    site.browser.ends_well(&site.cluster.servers[0].http, &["Failed to load resource"])
}
