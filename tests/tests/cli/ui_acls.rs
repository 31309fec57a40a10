//! The web UI in clusters whose ACLs deny by default. Tokens, policies and roles can be created, changed and deleted.
//! The secret of a token is only shown on request, and is never part of a URL. Intentions can be edited, too.

use std::{cell::RefCell, time::Duration};

use agent_tests::{
    Result,
    browser::{self, Browser},
    cluster::{Agent, Role, START_TIMEOUT},
    http::{Client, list, text},
    ports::Network,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// The token that may do everything.
const ROOT: &str = "11111111-2222-3333-4444-555555555555";
/// Chromium logs this for each answer with status 403 or 404.
const REFUSED: &[&str] = &["Failed to load resource"];

fn settings(tokens: &Value) -> Value {
    json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}, "ui": true})
}

/// One server of this kind. The last agent serves the web UI. It is our server itself, or our client of a Consul
/// server.
fn cluster(kind: Program) -> Result<Vec<Agent>> {
    let network = Network::free()?;
    let mut own = settings(&json!({"master": ROOT, "agent": ROOT}));
    own["connect"] = json!({"enabled": true});
    let mut agents = vec![Agent::start(network, 1, kind, Role::Server(1), &own)?];
    agents[0].ready()?;
    if kind == Program::Consul {
        let own = settings(&json!({"agent": ROOT}));
        agents.push(Agent::start(network, 2, Program::Lictor, Role::Client(1), &own)?);
        agents[1].ready()?;
    }
    let http = &agents[agents.len() - 1].http;
    wait::until("the first token", START_TIMEOUT, || http.get(&format!("/v1/acl/tokens?token={ROOT}")))?;
    Ok(agents)
}

/// The entry of the API that has this name.
fn find(http: &Client, kind: &str, field: &str, name: &str) -> Value {
    wait::until(name, Duration::from_secs(10), || {
        let all = http.get(&format!("/v1/acl/{kind}?token={ROOT}"))?;
        let found = list(&all).iter().find(|one| one[field] == name).cloned();
        found.ok_or_else(|| all.to_string().into())
    })
    .unwrap()
}

fn are_made_changed_and_deleted(kind: Program) {
    let agents = cluster(kind).unwrap();
    let agent = &agents[agents.len() - 1];
    let http = &agent.http;
    for (key, value) in [("app/a", "hello"), ("unseen", "1")] {
        http.put(&format!("/v1/kv/{key}?token={ROOT}"), value).unwrap();
    }
    let browser = Browser::start().unwrap();
    let addresses = RefCell::new(String::new());
    // Collects the address of the page, and those of everything that it has requested.
    let note = || {
        let asked = "return [location.href, ...performance.getEntriesByType('resource').map((one) => one.name)].join()";
        *addresses.borrow_mut() += &browser.run(asked).unwrap().to_string();
    };
    let open = |path: &str| {
        note();
        browser.open(http, &format!("/ui/dc1/{path}")).unwrap();
    };
    let login = |secret: &str| {
        browser.fill("main input[name=token]", secret).unwrap();
        browser.click("Log in").unwrap();
    };
    // Without `adds`, the policy or role is only chosen in the menu. It is saved nevertheless.
    let choose = |name: &str, adds: bool| {
        let script = format!(
            "const select = [...document.querySelectorAll('fieldset select')].find((one) => one.textContent.includes('{name}'));
             if (!select) return false;
             select.value = [...select.options].find((one) => one.text === '{name}').value;
             if ({adds}) select.nextElementSibling.click();
             return true"
        );
        browser.wait(&script).unwrap();
    };

    // A token without rights sees no checks. The page must not say then that all checks pass.
    open("overview");
    browser.sees(&["ACLs are on: log in"]).unwrap();
    assert!(!browser.text().unwrap().contains("All checks pass"));
    open("acls");
    browser.sees(&["ACLs are on: log in"]).unwrap();
    assert_eq!(browser.accessibility_problems().unwrap(), Vec::<String>::new());
    login(ROOT);
    browser.sees(&["Master Token", "Anonymous Token", "global-management"]).unwrap();

    open("acls/policies/create");
    browser.fill("input[name=Name]", "keys").unwrap();
    browser.fill("textarea[name=Rules]", "key_prefix \"\" { policy = \"read\" }").unwrap();
    browser.click("Create").unwrap();
    let policy = find(http, "policies", "Name", "keys");
    browser.sees(&["Policy", "keys", "Delete"]).unwrap();
    browser.fill("textarea[name=Rules]", "key_prefix \"app/\" { policy = \"read\" }").unwrap();
    browser.fill("input[name=Description]", "reads app").unwrap();
    browser.click("Save").unwrap();
    find(http, "policies", "Description", "reads app");
    let path = format!("/v1/acl/policy/{}?token={ROOT}", text(&policy, "ID"));
    assert!(text(&http.get(&path).unwrap(), "Rules").contains("app/"));

    open("acls/roles/create");
    browser.fill("input[name=Name]", "readers").unwrap();
    choose("keys", true);
    browser.click("Create").unwrap();
    let role = find(http, "roles", "Name", "readers");
    assert_eq!(role["Policies"][0]["ID"], policy["ID"]);
    browser.sees(&["Role", "Delete"]).unwrap();
    browser.fill("input[name=Description]", "those who read").unwrap();
    browser.click("Save").unwrap();
    assert_eq!(find(http, "roles", "Description", "those who read")["Policies"][0]["ID"], policy["ID"]);

    open("acls/tokens/create");
    browser.fill("input[name=Description]", "for test").unwrap();
    choose("readers", false);
    browser.fill("select[name=ExpirationTTL]", "8h").unwrap();
    browser.click("Create").unwrap();
    find(http, "tokens", "Description", "for test");
    browser.sees(&["for test", "Clone", "readers"]).unwrap();
    browser.fill("input[name=Description]", "for tests").unwrap();
    browser.click("Save").unwrap();
    let token = find(http, "tokens", "Description", "for tests");
    assert_eq!(token["Roles"][0]["Name"], "readers");
    assert!(token["ExpirationTime"].is_string(), "{token}");
    // The description of the clone is made from the one on the page.
    browser.sees(&["for tests"]).unwrap();
    browser.confirm("Clone").unwrap();
    let clone = find(http, "tokens", "Description", "Clone of for tests");

    // A secret is shown on request.
    let id = text(&token, "AccessorID");
    let known = http.get(&format!("/v1/acl/token/{id}?token={ROOT}")).unwrap();
    let secret = text(&known, "SecretID");
    open(&format!("acls/tokens/{id}"));
    browser.sees(&["for tests", "Secret"]).unwrap();
    let hidden = format!("return !document.documentElement.outerHTML.includes('{secret}')");
    assert_eq!(browser.run(&hidden).unwrap(), json!(true));
    browser.click("Show").unwrap();
    browser.sees(&[secret]).unwrap();
    browser.click("Hide").unwrap();
    browser.wait(&hidden).unwrap();

    // This token may read some keys and nothing else.
    browser.confirm("Use").unwrap();
    browser.sees(&["may not read this"]).unwrap();
    open("kv");
    browser.sees(&["app/"]).unwrap();
    assert!(!browser.text().unwrap().contains("unseen"));
    open("kv/app/a/edit");
    browser.sees(&["5 bytes"]).unwrap();
    browser.fill(".editor", "changed").unwrap();
    browser.click("Save").unwrap();
    browser
        .wait("return document.querySelector('dialog')?.textContent.includes('the permission key:write on app/a')")
        .unwrap();
    browser.click("Close").unwrap();
    browser.fill(".editor", "hello").unwrap();
    // Wait until the page has noticed that the text is unchanged. Until then, it would ask for confirmation before it
    // is left.
    browser.wait("return document.querySelector('button[aria-disabled=true]')?.textContent === 'Save'").unwrap();

    open("acls");
    browser.sees(&["may not read this"]).unwrap();
    login(ROOT);
    browser.sees(&["for tests"]).unwrap();
    for (kind, one, id) in [
        ("tokens", "token", text(&clone, "AccessorID")),
        ("tokens", "token", id),
        ("roles", "role", text(&role, "ID")),
        ("policies", "policy", text(&policy, "ID")),
    ] {
        open(&format!("acls/{kind}/{id}"));
        browser.confirm("Delete").unwrap();
        wait::until(&format!("the end of a {one}"), Duration::from_secs(10), || {
            let all = http.get(&format!("/v1/acl/{kind}?token={ROOT}"))?.to_string();
            wait::check(!all.contains(id), || all)
        })
        .unwrap();
        browser.wait(&format!("return location.pathname.endsWith('/acls/{kind}')")).unwrap();
    }
    note();
    let addresses = addresses.into_inner();
    assert!(addresses.contains("/v1/acl/token/"), "{addresses}");
    assert!(!addresses.contains(secret) && !addresses.contains(ROOT), "{addresses}");
    assert!(!agent.log().contains(secret));
    browser.ends_well(http, REFUSED).unwrap();
}

#[test]
fn what_our_servers_allow_is_written() {
    are_made_changed_and_deleted(Program::Lictor);
}

#[test]
fn what_consuls_servers_allow_is_written() {
    are_made_changed_and_deleted(Program::Consul);
}

#[test]
fn a_token_is_only_remembered_on_request() {
    let agent = browser::server(&settings(&json!({"master": ROOT}))).unwrap();
    let http = &agent.http;
    let browser = Browser::start().unwrap();
    let open = |path: &str| browser.open(http, &format!("/ui/{path}")).unwrap();
    let kept = |tab: Option<&str>, computer: Option<&str>| {
        let script = "return [sessionStorage, localStorage].map((one) => one.getItem('lictor:token'))";
        wait::until("the token", Duration::from_secs(10), || {
            let kept = browser.run(script)?;
            wait::check(kept == json!([tab, computer]), || kept.to_string())
        })
        .unwrap();
    };
    let login = |secret: &str| {
        browser.fill("main input[name=token]", secret).unwrap();
        browser.click("Log in").unwrap();
    };

    open("settings");
    browser.sees(&["This page uses no token."]).unwrap();
    // The settings can be opened with a wrong token too.
    login("nonsense");
    kept(Some("nonsense"), None);
    open("dc1/nodes");
    browser.sees(&["No such token", "Log out"]).unwrap();
    open("settings");
    browser.sees(&["until this tab is closed"]).unwrap();
    login(ROOT);
    kept(Some(ROOT), None);
    open("dc1/nodes");
    browser.sees(&["lictor-1", "1 node"]).unwrap();
    open("settings");
    browser.run("document.querySelector('main input[name=remember]').click()").unwrap();
    login(ROOT);
    kept(None, Some(ROOT));
    browser.sees(&["remembered on this device"]).unwrap();
    browser.click("Log out").unwrap();
    kept(None, None);
    browser.sees(&["This page uses no token."]).unwrap();
    browser.ends_well(http, REFUSED).unwrap();
}

#[test]
fn the_way_to_log_in_is_on_every_page() {
    let agent = browser::server(&settings(&json!({"master": ROOT, "agent": ROOT}))).unwrap();
    let http = &agent.http;
    let browser = Browser::start().unwrap();
    for page in ["overview", "services", "nodes", "kv", "boards", "devices", "queries", "sessions"] {
        browser.open(http, &format!("/ui/dc1/{page}")).unwrap();
        browser.sees(&["ACLs are on: log in"]).unwrap_or_else(|error| panic!("{page}: {error}"));
    }
    browser.run("document.querySelector('header button.main').click()").unwrap();
    browser.fill("dialog input[type=password]", ROOT).unwrap();
    browser.click("Log in").unwrap();
    browser.sees(&["No sessions.", "ACLs"]).unwrap();
    assert_eq!(browser.run("return document.querySelector('header button.main')").unwrap(), json!(null));
    browser.ends_well(http, REFUSED).unwrap();
}

/// The catalog keeps the last state of a service whose token was deleted. Its page must not look as if all were well.
#[test]
fn a_refused_registration_is_not_healthy() {
    let agent = browser::server(&settings(&json!({"master": ROOT, "agent": ROOT}))).unwrap();
    let http = &agent.http;
    let as_root = |path: &str| format!("{path}?token={ROOT}");
    let policy = json!({"Name": "web", "Rules": "service \"web\" { policy = \"write\" }"}).to_string();
    wait::until("the first policy", START_TIMEOUT, || http.put(&as_root("/v1/acl/policy"), &policy)).unwrap();
    let token = http.put(&as_root("/v1/acl/token"), &json!({"Policies": [{"Name": "web"}]}).to_string()).unwrap();
    let token: Value = serde_json::from_str(&token.body).unwrap();
    let check = json!({"CheckID": "beat", "TTL": "1h", "Status": "passing"});
    let service = json!({"Name": "web", "Check": check}).to_string();
    http.put(&format!("/v1/agent/service/register?token={}", text(&token, "SecretID")), &service).unwrap();
    let browser = Browser::start().unwrap();
    browser.open(http, "/ui/dc1/services/web").unwrap();
    browser.fill("main input[name=token]", ROOT).unwrap();
    browser.click("Log in").unwrap();
    browser.sees(&["● 1 of 1 healthy"]).unwrap();
    http.delete(&as_root(&format!("/v1/acl/token/{}", text(&token, "AccessorID")))).unwrap();
    http.put(&as_root("/v1/agent/check/fail/beat"), "").unwrap();
    browser.sees(&["✖ 0 of 1 healthy", "last known", "may not write"]).unwrap();
    browser.ends_well(http, REFUSED).unwrap();
}

#[test]
fn nothing_stays_of_a_token_that_is_gone() {
    const SECRET: &str = "11111111-2222-3333-4444-666666666666";
    let agent = browser::server(&settings(&json!({"master": ROOT, "agent": ROOT}))).unwrap();
    let http = &agent.http;
    let as_root = |path: &str| format!("{path}?token={ROOT}");
    let policy = json!({"Name": "see", "Rules": "key_prefix \"\" { policy = \"read\" }"}).to_string();
    wait::until("the first policy", START_TIMEOUT, || http.put(&as_root("/v1/acl/policy"), &policy)).unwrap();
    let browser = Browser::start_with_tabs().unwrap();
    let shown = |value: &str| format!("document.querySelector('.editor')?.value.includes('{value}')");
    let shows = |value: &str| browser.wait(&format!("return {}", shown(value))).unwrap();
    let hides = |value: &str| browser.wait(&format!("return !({})", shown(value))).unwrap();
    let login = |secret: &str| {
        browser.fill("main input[name=token]", secret).unwrap();
        browser.click("Log in").unwrap();
    };
    let (old, new) = ("the first password", "the second password");

    for is_typing in [false, true] {
        http.put(&as_root("/v1/kv/secret"), old).unwrap();
        let token = json!({"SecretID": SECRET, "Policies": [{"Name": "see"}]}).to_string();
        let token: Value = serde_json::from_str(&http.put(&as_root("/v1/acl/token"), &token).unwrap().body).unwrap();
        browser.open(http, "/ui/dc1/kv/secret/edit").unwrap();
        browser.sees(&["ACLs are on: log in"]).unwrap();
        login(SECRET);
        shows(old);
        if is_typing {
            browser.fill(".editor", &format!("{old}, changed")).unwrap();
        }
        http.delete(&as_root(&format!("/v1/acl/token/{}", text(&token, "AccessorID")))).unwrap();
        // The change ends the blocking read of the page.
        http.put(&as_root("/v1/kv/secret"), new).unwrap();
        browser.sees(&["No such token", "Log out"]).unwrap();
        if is_typing {
            // The user is asked about text that is not saved.
            shows(old);
            browser.run("window.confirm = () => true").unwrap();
        } else {
            hides(old);
        }
        browser.click("Log out").unwrap();
        browser.sees(&["ACLs are on: log in"]).unwrap();
        hides(old);
    }

    // Another tab logs out.
    browser.run("document.querySelector('main input[name=remember]').click()").unwrap();
    login(ROOT);
    shows(new);
    let first = browser.window().unwrap();
    let second = browser.tell("window/new", &json!({"type": "tab"})).unwrap();
    browser.tell("window", &json!({"handle": second["handle"]})).unwrap();
    browser.open(http, "/ui/settings").unwrap();
    browser.click("Log out").unwrap();
    browser.sees(&["This page uses no token."]).unwrap();
    browser.tell("window", &json!({ "handle": first })).unwrap();
    browser.sees(&["ACLs are on: log in"]).unwrap();
    hides(new);
    browser.ends_well(http, REFUSED).unwrap();
}

fn intentions_are_edited_and_explained(kind: Program) {
    /// Text that would open a dialog if it were interpreted as markup.
    const MARKUP: &str = "<img src=x onerror=alert(1)>";
    let agents = cluster(kind).unwrap();
    let http = &agents[agents.len() - 1].http;
    let path = format!("/v1/connect/intentions?token={ROOT}");
    let browser = Browser::start().unwrap();
    let open = |page: &str| browser.open(http, &format!("/ui/dc1/{page}")).unwrap();
    let fill = |name: &str, value: &str| browser.fill(&format!("main input[name={name}]"), value).unwrap();
    let ask = |source: &str, destination: &str, answer: &[&str]| {
        fill("source", source);
        fill("destination", destination);
        browser.click("Check").unwrap();
        browser.sees(answer).unwrap();
    };
    let create = |source: &str| {
        browser.click("New intention").unwrap();
        fill("SourceName", source);
        fill("DestinationName", "db");
        fill("Description", "reads orders");
        browser.click("Create").unwrap();
    };

    open("intentions");
    browser.sees(&["ACLs are on: log in", "could not be determined"]).unwrap();
    fill("token", ROOT);
    browser.click("Log in").unwrap();
    browser.sees(&["There are no intentions", "connections are denied."]).unwrap();
    create("web");
    browser.sees(&["web → db", "allow", "reads orders"]).unwrap();
    for (source, destination, action) in [(MARKUP, "*", "allow"), ("*", "db", "deny")] {
        let one =
            json!({"SourceName": source, "DestinationName": destination, "Action": action, "Meta": {"team": "a"}});
        http.post(&path, &one.to_string()).unwrap();
    }
    browser.sees(&["* → db", MARKUP]).unwrap();
    let order = browser.run("return [...document.querySelectorAll('tbody a')].map((one) => one.textContent)").unwrap();
    assert_eq!(order, json!(["web → db", "* → db", format!("{MARKUP} → *")]));

    ask("db", "web", &["db may not call web.", "No intention matches, so the default applies."]);
    ask(MARKUP, "db", &["may not call db.", "This intention decides: * → db"]);
    ask("web", "db", &["web may call db.", "This intention decides: web → db"]);
    assert_eq!(browser.run("return document.images.length").unwrap(), json!(0));
    browser.keep_picture("intentions").unwrap();
    if kind == Program::Lictor {
        assert_eq!(browser.accessibility_problems().unwrap(), Vec::<String>::new());
    }

    // A refusal keeps what was typed.
    create("web");
    browser.sees(&["duplicate intention found"]).unwrap();
    browser.click("Close").unwrap();
    fill("SourceName", "api");
    browser.click("Create").unwrap();
    browser.click("api → db").unwrap();
    browser.confirm("Delete").unwrap();
    browser.wait("return document.querySelectorAll('tbody tr').length === 3").unwrap();

    browser.click("* → db").unwrap();
    browser.sees(&["Precedence", "team"]).unwrap();
    browser.run("document.querySelector('input[value=allow]').click()").unwrap();
    if kind == Program::Lictor {
        assert_eq!(browser.accessibility_problems().unwrap(), Vec::<String>::new());
    }
    browser.click("Save").unwrap();
    ask("api", "db", &["api may call db."]);
    let all = http.get(&path).unwrap();
    let changed = list(&all).iter().find(|one| one["SourceName"] == "*").unwrap();
    assert_eq!((&changed["Action"], &changed["Meta"]), (&json!("allow"), &json!({"team": "a"})));

    let instance = json!({"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "web", "Port": 80}});
    http.put(&format!("/v1/catalog/register?token={ROOT}"), &instance.to_string()).unwrap();
    open("services/web/intentions");
    browser.sees(&["1 of 1 healthy", "web → db", "* → db"]).unwrap();
    browser.ends_well(http, REFUSED).unwrap();
}

#[test]
fn intentions_are_edited_and_explained_with_our_server() {
    intentions_are_edited_and_explained(Program::Lictor);
}

#[test]
fn intentions_are_edited_and_explained_with_consuls_server() {
    intentions_are_edited_and_explained(Program::Consul);
}
