//! The web UI in clusters whose ACLs deny by default. Tokens, policies and roles can be created, changed and deleted.
//! The secret of a token is only shown on request, and is never part of a URL. Intentions can be edited, too.

use std::{cell::RefCell, time::Duration};

use agent_tests::{
    Result,
    browser::{Browser, with_ui},
    cluster::{Cluster, ROOT, START_TIMEOUT},
    http::{list, text},
    subject::Program,
    wait,
};
use serde_json::json;

/// Chromium logs this for each answer with status 403 or 404.
const REFUSED: &[&str] = &["Failed to load resource"];

/// One server of this kind. The last agent serves the web UI. It is our server itself, or our client of a Consul
/// server.
fn start(kind: Program) -> Result<Cluster> {
    let mut cluster = with_ui().program(kind).acls().server_settings(json!({"connect": {"enabled": true}})).start()?;
    if kind == Program::Consul {
        let client = cluster.add_client(Program::Lictor, &json!({"acl": {"tokens": {"master": null}}}))?;
        wait::until("the first token", START_TIMEOUT, || client.api().get("/v1/acl/tokens"))?;
    }
    Ok(cluster)
}

fn are_made_changed_and_deleted(kind: Program) -> Result<()> {
    let cluster = start(kind)?;
    let agent = cluster.agents().last().ok_or("no agent")?;
    let http = &agent.api();
    http.put("/v1/kv/app/a", "hello")?;
    http.put("/v1/kv/unseen", "1")?;
    // Waits for the entry of the API that has this name.
    let find = |kind: &str, field: &str, name: &str| {
        wait::until(name, Duration::from_secs(10), || {
            let all = http.get(&format!("/v1/acl/{kind}"))?;
            let found = list(&all).iter().find(|one| one[field] == name).cloned();
            found.ok_or_else(|| all.to_string().into())
        })
    };
    let browser = Browser::start()?;
    let addresses = RefCell::new(String::new());
    // Collects the address of the page, and those of everything that it has requested.
    let note = || {
        let asked = "return [location.href, ...performance.getEntriesByType('resource').map((one) => one.name)].join()";
        *addresses.borrow_mut() += &browser.run(asked).unwrap().to_string();
    };
    let open = |path: &str| {
        note();
        browser.open(http, &format!("/ui/dc1/{path}"))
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
        browser.wait(&script)
    };

    // A token without rights sees no checks. The page must not say then that all checks pass.
    open("overview")?;
    browser.sees(&["ACLs are on: log in"])?;
    assert!(!browser.text()?.contains("All checks pass"));
    open("acls")?;
    browser.sees(&["ACLs are on: log in"])?;
    browser.is_accessible()?;
    browser.enter_token(ROOT)?;
    browser.sees(&["Master Token", "Anonymous Token", "global-management"])?;

    open("acls/policies/create")?;
    browser.fill("input[name=Name]", "keys")?;
    browser.fill("textarea[name=Rules]", "key_prefix \"\" { policy = \"read\" }")?;
    browser.click("Create")?;
    let policy = find("policies", "Name", "keys")?;
    browser.sees(&["Policy", "keys", "Delete"])?;
    browser.fill("textarea[name=Rules]", "key_prefix \"app/\" { policy = \"read\" }")?;
    browser.fill("input[name=Description]", "reads app")?;
    browser.click("Save")?;
    find("policies", "Description", "reads app")?;
    let path = format!("/v1/acl/policy/{}", text(&policy, "ID"));
    assert!(text(&http.get(&path)?, "Rules").contains("app/"));

    open("acls/roles/create")?;
    browser.fill("input[name=Name]", "readers")?;
    choose("keys", true)?;
    browser.click("Create")?;
    let role = find("roles", "Name", "readers")?;
    assert_eq!(role["Policies"][0]["ID"], policy["ID"]);
    browser.sees(&["Role", "Delete"])?;
    browser.fill("input[name=Description]", "those who read")?;
    browser.click("Save")?;
    assert_eq!(find("roles", "Description", "those who read")?["Policies"][0]["ID"], policy["ID"]);

    open("acls/tokens/create")?;
    browser.fill("input[name=Description]", "for test")?;
    choose("readers", false)?;
    browser.fill("select[name=ExpirationTTL]", "8h")?;
    browser.click("Create")?;
    find("tokens", "Description", "for test")?;
    browser.sees(&["for test", "Clone", "readers"])?;
    browser.fill("input[name=Description]", "for tests")?;
    browser.click("Save")?;
    let token = find("tokens", "Description", "for tests")?;
    assert_eq!(token["Roles"][0]["Name"], "readers");
    assert!(token["ExpirationTime"].is_string(), "{token}");
    // The description of the clone is made from the one on the page.
    browser.sees(&["for tests"])?;
    browser.confirm("Clone")?;
    let clone = find("tokens", "Description", "Clone of for tests")?;

    // A secret is shown on request.
    let id = text(&token, "AccessorID");
    let known = http.get(&format!("/v1/acl/token/{id}"))?;
    let secret = text(&known, "SecretID");
    open(&format!("acls/tokens/{id}"))?;
    browser.sees(&["for tests", "Secret"])?;
    let hidden = format!("return !document.documentElement.outerHTML.includes('{secret}')");
    assert_eq!(browser.run(&hidden)?, json!(true));
    browser.click("Show")?;
    browser.sees(&[secret])?;
    browser.click("Hide")?;
    browser.wait(&hidden)?;

    // This token may read some keys and nothing else.
    browser.confirm("Use")?;
    browser.sees(&["may not read this"])?;
    open("kv")?;
    browser.sees(&["app/"])?;
    assert!(!browser.text()?.contains("unseen"));
    open("kv/app/a/edit")?;
    browser.sees(&["5 bytes"])?;
    browser.fill(".editor", "changed")?;
    browser.click("Save")?;
    browser
        .wait("return document.querySelector('dialog')?.textContent.includes('the permission key:write on app/a')")?;
    browser.click("Close")?;
    browser.fill(".editor", "hello")?;
    // Wait until the page has noticed that the text is unchanged. Until then, it would ask for confirmation before it
    // is left.
    browser.wait("return document.querySelector('button[aria-disabled=true]')?.textContent === 'Save'")?;

    open("acls")?;
    browser.sees(&["may not read this"])?;
    browser.enter_token(ROOT)?;
    browser.sees(&["for tests"])?;
    for (kind, one, id) in [
        ("tokens", "token", text(&clone, "AccessorID")),
        ("tokens", "token", id),
        ("roles", "role", text(&role, "ID")),
        ("policies", "policy", text(&policy, "ID")),
    ] {
        open(&format!("acls/{kind}/{id}"))?;
        browser.confirm("Delete")?;
        wait::until(&format!("the end of a {one}"), Duration::from_secs(10), || {
            let all = http.get(&format!("/v1/acl/{kind}"))?.to_string();
            wait::check(!all.contains(id), || all)
        })?;
        browser.wait(&format!("return location.pathname.endsWith('/acls/{kind}')"))?;
    }
    note();
    let addresses = addresses.into_inner();
    assert!(addresses.contains("/v1/acl/token/"), "{addresses}");
    assert!(!addresses.contains(secret) && !addresses.contains(ROOT), "{addresses}");
    assert!(!agent.log().contains(secret));
    browser.ends_well(http, REFUSED)
}

#[test]
fn what_our_servers_allow_is_written() -> Result<()> {
    are_made_changed_and_deleted(Program::Lictor)
}

#[test]
fn what_consuls_servers_allow_is_written() -> Result<()> {
    are_made_changed_and_deleted(Program::Consul)
}

#[test]
fn a_token_is_only_remembered_on_request() -> Result<()> {
    let agent = with_ui().acls().settings(json!({"acl": {"tokens": {"agent": null}}})).start_server()?;
    let http = &agent.http;
    let browser = Browser::start()?;
    let open = |path: &str| browser.open(http, &format!("/ui/{path}"));
    let kept = |tab: Option<&str>, computer: Option<&str>| {
        let script = "return [sessionStorage, localStorage].map((one) => one.getItem('lictor:token'))";
        wait::until("the token", Duration::from_secs(10), || {
            let kept = browser.run(script)?;
            wait::check(kept == json!([tab, computer]), || kept.to_string())
        })
    };

    open("settings")?;
    browser.sees(&["This page uses no token."])?;
    // The settings can be opened with a wrong token too.
    browser.enter_token("nonsense")?;
    kept(Some("nonsense"), None)?;
    open("dc1/nodes")?;
    browser.sees(&["No such token", "Log out"])?;
    open("settings")?;
    browser.sees(&["until this tab is closed"])?;
    browser.enter_token(ROOT)?;
    kept(Some(ROOT), None)?;
    open("dc1/nodes")?;
    browser.sees(&["lictor-1", "1 node"])?;
    open("settings")?;
    browser.run("document.querySelector('main input[name=remember]').click()")?;
    browser.enter_token(ROOT)?;
    kept(None, Some(ROOT))?;
    browser.sees(&["remembered on this device"])?;
    browser.click("Log out")?;
    kept(None, None)?;
    browser.sees(&["This page uses no token."])?;
    browser.ends_well(http, REFUSED)
}

#[test]
fn the_way_to_log_in_is_on_every_page() -> Result<()> {
    let agent = with_ui().acls().start_server()?;
    let http = &agent.http;
    let browser = Browser::start()?;
    for page in ["overview", "services", "nodes", "kv", "boards", "devices", "queries", "sessions"] {
        browser.sees_at(http, &format!("/ui/dc1/{page}"), &["ACLs are on: log in"])?;
    }
    browser.run("document.querySelector('header button.main').click()")?;
    browser.fill("dialog input[type=password]", ROOT)?;
    browser.click("Log in")?;
    browser.sees(&["No sessions.", "ACLs"])?;
    assert_eq!(browser.run("return document.querySelector('header button.main')")?, json!(null));
    browser.ends_well(http, REFUSED)
}

/// The catalog keeps the last state of a service whose token was deleted. Its page must not look as if all were well.
#[test]
fn a_refused_registration_is_not_healthy() -> Result<()> {
    let cluster = with_ui().acls().start()?;
    let secret = cluster.create_token("web", r#"service "web" { policy = "write" }"#)?;
    let http = &cluster.server().http.with_token(&secret);
    let token = http.get("/v1/acl/token/self")?;
    let check = json!({"CheckID": "beat", "TTL": "1h", "Status": "passing"});
    http.put("/v1/agent/service/register", &json!({"Name": "web", "Check": check}).to_string())?;
    let browser = Browser::start()?;
    browser.open(http, "/ui/dc1/services/web")?;
    browser.enter_token(ROOT)?;
    browser.sees(&["● 1 of 1 healthy"])?;
    cluster.request("DELETE", &format!("/v1/acl/token/{}", text(&token, "AccessorID")), "")?;
    cluster.request("PUT", "/v1/agent/check/fail/beat", "")?;
    browser.sees(&["✖ 0 of 1 healthy", "last known", "may not write"])?;
    browser.ends_well(http, REFUSED)
}

#[test]
fn nothing_stays_of_a_token_that_is_gone() -> Result<()> {
    const SECRET: &str = "11111111-2222-3333-4444-666666666666";
    let cluster = with_ui().acls().start()?;
    let http = &cluster.server().api();
    cluster.put("/v1/acl/policy", &json!({"Name": "see", "Rules": r#"key_prefix "" { policy = "read" }"#}))?;
    let browser = Browser::start_with_tabs()?;
    let shown = |value: &str| format!("document.querySelector('.editor')?.value.includes('{value}')");
    let shows = |value: &str| browser.wait(&format!("return {}", shown(value)));
    let hides = |value: &str| browser.wait(&format!("return !({})", shown(value)));
    let (old, new) = ("the first password", "the second password");

    for is_typing in [false, true] {
        http.put("/v1/kv/secret", old)?;
        let token = cluster.put("/v1/acl/token", &json!({"SecretID": SECRET, "Policies": [{"Name": "see"}]}))?;
        browser.sees_at(http, "/ui/dc1/kv/secret/edit", &["ACLs are on: log in"])?;
        browser.enter_token(SECRET)?;
        shows(old)?;
        if is_typing {
            browser.fill(".editor", &format!("{old}, changed"))?;
        }
        http.delete(&format!("/v1/acl/token/{}", text(&token, "AccessorID")))?;
        // The change ends the blocking read of the page.
        http.put("/v1/kv/secret", new)?;
        browser.sees(&["No such token", "Log out"])?;
        if is_typing {
            // The user is asked about text that is not saved.
            shows(old)?;
            browser.run("window.confirm = () => true")?;
        } else {
            hides(old)?;
        }
        browser.click("Log out")?;
        browser.sees(&["ACLs are on: log in"])?;
        hides(old)?;
    }

    // Another tab logs out.
    browser.run("document.querySelector('main input[name=remember]').click()")?;
    browser.enter_token(ROOT)?;
    shows(new)?;
    let first = browser.window()?;
    let second = browser.tell("window/new", &json!({"type": "tab"}))?;
    browser.tell("window", &json!({"handle": second["handle"]}))?;
    browser.open(http, "/ui/settings")?;
    browser.click("Log out")?;
    browser.sees(&["This page uses no token."])?;
    browser.tell("window", &json!({ "handle": first }))?;
    browser.sees(&["ACLs are on: log in"])?;
    hides(new)?;
    browser.ends_well(http, REFUSED)
}

fn intentions_are_edited_and_explained(kind: Program) -> Result<()> {
    /// Text that would open a dialog if it were interpreted as markup.
    const MARKUP: &str = "<img src=x onerror=alert(1)>";
    let cluster = start(kind)?;
    let http = &cluster.agents().last().ok_or("no agent")?.api();
    let browser = Browser::start()?;
    let open = |page: &str| browser.open(http, &format!("/ui/dc1/{page}"));
    let fill = |name: &str, value: &str| browser.fill(&format!("main input[name={name}]"), value);
    let ask = |source: &str, destination: &str, answer: &[&str]| {
        fill("source", source)?;
        fill("destination", destination)?;
        browser.click("Check")?;
        browser.sees(answer)
    };
    let create = |source: &str| {
        browser.click("New intention")?;
        fill("SourceName", source)?;
        fill("DestinationName", "db")?;
        fill("Description", "reads orders")?;
        browser.click("Create")
    };

    open("intentions")?;
    browser.sees(&["ACLs are on: log in", "could not be determined"])?;
    browser.enter_token(ROOT)?;
    browser.sees(&["There are no intentions", "connections are denied."])?;
    create("web")?;
    browser.sees(&["web → db", "allow", "reads orders"])?;
    for (source, destination, action) in [(MARKUP, "*", "allow"), ("*", "db", "deny")] {
        let one =
            json!({"SourceName": source, "DestinationName": destination, "Action": action, "Meta": {"team": "a"}});
        http.post("/v1/connect/intentions", &one.to_string())?;
    }
    browser.sees(&["* → db", MARKUP])?;
    let order = browser.run("return [...document.querySelectorAll('tbody a')].map((one) => one.textContent)")?;
    assert_eq!(order, json!(["web → db", "* → db", format!("{MARKUP} → *")]));

    ask("db", "web", &["db may not call web.", "No intention matches, so the default applies."])?;
    ask(MARKUP, "db", &["may not call db.", "This intention decides: * → db"])?;
    ask("web", "db", &["web may call db.", "This intention decides: web → db"])?;
    assert_eq!(browser.run("return document.images.length")?, json!(0));
    browser.keep_picture("intentions")?;
    if kind == Program::Lictor {
        browser.is_accessible()?;
    }

    // A refusal keeps what was typed.
    create("web")?;
    browser.sees(&["duplicate intention found"])?;
    browser.click("Close")?;
    fill("SourceName", "api")?;
    browser.click("Create")?;
    browser.click("api → db")?;
    browser.confirm("Delete")?;
    browser.wait("return document.querySelectorAll('tbody tr').length === 3")?;

    browser.click("* → db")?;
    browser.sees(&["Precedence", "team"])?;
    browser.run("document.querySelector('input[value=allow]').click()")?;
    if kind == Program::Lictor {
        browser.is_accessible()?;
    }
    browser.click("Save")?;
    ask("api", "db", &["api may call db."])?;
    let all = http.get("/v1/connect/intentions")?;
    let changed = list(&all).iter().find(|one| one["SourceName"] == "*").unwrap();
    assert_eq!((&changed["Action"], &changed["Meta"]), (&json!("allow"), &json!({"team": "a"})));

    let instance = json!({"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "web", "Port": 80}});
    http.put("/v1/catalog/register", &instance.to_string())?;
    open("services/web/intentions")?;
    browser.sees(&["1 of 1 healthy", "web → db", "* → db"])?;
    browser.ends_well(http, REFUSED)
}

#[test]
fn intentions_are_edited_and_explained_with_our_server() -> Result<()> {
    intentions_are_edited_and_explained(Program::Lictor)
}

#[test]
fn intentions_are_edited_and_explained_with_consuls_server() -> Result<()> {
    intentions_are_edited_and_explained(Program::Consul)
}
