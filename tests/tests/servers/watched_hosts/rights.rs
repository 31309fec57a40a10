//! Who can make the servers send requests, and who can read their secrets.

use serde_json::{Value, json};

use super::*;

/// Sends JSON to the server with this token.
fn put_as(cluster: &Cluster, token: &str, path: &str, body: &Value) -> Result<()> {
    cluster.server().http.with_token(token).put(path, &body.to_string()).map(drop)
}

/// Returns the secret of a new token with a policy that exists, and with these roles.
fn new_token(cluster: &Cluster, policy: &str, roles: &[&str]) -> Result<String> {
    let roles = Vec::from_iter(roles.iter().map(|name| json!({"Name": name})));
    let token = cluster.put("/v1/acl/token", &json!({"Policies": [{"Name": policy}], "Roles": roles}))?;
    Ok(text(&token, "SecretID").to_owned())
}

/// Returns a watched host for the catalog API. This is the stored format: never change it.
fn external(name: &str, page: &Receiver) -> Value {
    json!({
        "Node": name, "Address": "127.0.0.1", "NodeMeta": {"lictor-watch": "true"}, "Service": {"Service": name},
        "Check": {
            "CheckID": "lictor-watch", "ServiceID": name,
            "Definition": {"HTTP": page.url(&format!("/{name}")), "Interval": "1s"},
        },
    })
}

#[test]
fn servers_only_check_what_has_the_mark_and_never_a_script() -> Result<()> {
    let (cluster, page) = (Cluster::secure().start()?, Receiver::start()?);
    let write = |node: &Value| cluster.put("/v1/catalog/register", node);
    let mut foreign = external("foreign", &page);
    foreign["NodeMeta"] = json!({"external-node": "true", "external-probe": "true"});
    write(&foreign)?;
    let mut script = external("script", &page);
    script["Check"]["Definition"]["ScriptArgs"] = json!(["true"]);
    is_refused(write(&script), "ScriptArgs")?;

    write(&external("nas", &page))?;
    cluster.node("nas").wait_for_check(CHECK, "passing")?;
    wait::until("some runs", SETTLE_TIMEOUT, || wait::check(page.requests().len() > 2, String::new))?;
    assert!(page.requests().iter().all(|request| request.head.starts_with("GET /nas ")));
    // A repeated registration has no status, which would mean critical.
    for interval in ["1s", "2s"] {
        let mut again = external("nas", &page);
        again["Check"]["Definition"]["Interval"] = interval.into();
        write(&again)?;
        cluster.shows_check("nas", CHECK, "passing")?;
    }
    is_refused(write(&external("server-1", &page)), "node of an agent")?;
    is_refused(write(&json!({"Node": "nas", "Address": "127.0.0.1"})), "reserved by a watched host")?;
    is_refused(cluster.provision("nas", &[]), "nas is the name of a watched host")?;

    cluster.put("/v1/catalog/deregister", &json!({"Node": "nas", "CheckID": CHECK}))?;
    has(&cluster.manage("services list")?, "1 unknown")
}

#[test]
fn it_takes_the_right_to_the_service_and_no_board_has_it() -> Result<()> {
    let (cluster, page) = (Cluster::secure().start()?, Receiver::start()?);
    let on_servers = |token: &str, line: String| cluster.cli().with_token(token).run(&(line + " -checked-by=servers"));
    let owner = cluster.create_token("nas", r#"service "nas" { policy = "write" }"#)?;
    let rules = r#"node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }"#;
    let other = cluster.create_token("other", rules)?;
    cluster.provision("oven", &[])?;
    let board = &new_token(&cluster, "lictor-board-oven", &[])?;

    is_refused(on_servers(&other, register("nas", &page)), "service:write")?;
    is_refused(put_as(&cluster, &other, "/v1/catalog/register", &external("nas", &page)), "denied")?;
    is_refused(on_servers(&owner, register("nas", &page) + " -id=db"), "node:write on db")?;
    is_refused(on_servers(board, register("thermo", &page)), "token of a board")?;
    cluster.request("PUT", "/v1/acl/role", r#"{"Name": "lictor-site-north"}"#)?;
    let at_site = new_token(&cluster, "nas", &["lictor-site-north"])?;
    is_refused(on_servers(&at_site, register("nas", &page)), "token of a board or site")?;
    let mut own_node = external("thermo", &page);
    own_node["Node"] = "oven".into();
    is_refused(put_as(&cluster, board, "/v1/catalog/register", &own_node), "token of a board")?;
    let marking = json!([{"Node": {"Verb": "set", "Node": {"Node": "oven", "Meta": own_node["NodeMeta"]}}}]);
    is_refused(put_as(&cluster, board, "/v1/txn", &marking), "token of a board")?;
    assert!(page.requests().is_empty());

    on_servers(&owner, register("nas", &page))?;
    is_refused(cluster.cli().with_token(&other).run("services deregister -id=nas"), "service:write")?;
    cluster.cli().with_token(&owner).run("services deregister -id=nas")?;
    is_on(&cluster, "nas", &[])?;

    cluster.server().set(&json!({"http_config": {"block_endpoints": ["/v1/agent/service/"]}}))?;
    cluster.manage("reload")?;
    wait::until("the refusal", SETTLE_TIMEOUT, || {
        is_refused(cluster.put("/v1/catalog/register", &external("nas", &page)), "block_endpoints")
    })
}

#[test]
fn a_board_cannot_give_a_check_to_the_agent_of_a_server() -> Result<()> {
    const SERVICE_ROUTE: &str = "/v1/agent/service/register";
    let (cluster, page) = (Cluster::secure().clients(1).start()?, Receiver::start()?);
    cluster.provision("oven", &["-site=north"])?;
    let program = cluster.create_token("thermo", r#"service "thermo" { policy = "write" }"#)?;
    let by_policy = new_token(&cluster, "lictor-board-oven", &[])?;
    let by_role = new_token(&cluster, "thermo", &["lictor-board"])?;
    let at_site = new_token(&cluster, "thermo", &["lictor-board", "lictor-site-north"])?;

    let with_request = json!({"Name": "thermo", "Check": {"HTTP": page.url("/"), "Interval": "1s"}});
    let with_sidecar = json!({"Name": "thermo", "Port": 80, "Connect": {"SidecarService": {"Name": "thermo"}}});
    let further_check = json!({"Name": "page", "ServiceID": "thermo", "HTTP": page.url("/"), "Interval": "1s"});
    for board in [&by_policy, &by_role, &at_site] {
        put_as(&cluster, board, SERVICE_ROUTE, &json!({"Name": "thermo", "Check": {"TTL": "1m"}}))?;
        is_refused(cluster.cli().with_token(board).run(&register("thermo", &page)), "token of a board")?;
        is_refused(put_as(&cluster, board, SERVICE_ROUTE, &with_request), "token of a board")?;
        is_refused(put_as(&cluster, board, SERVICE_ROUTE, &with_sidecar), "token of a board")?;
        is_refused(put_as(&cluster, board, "/v1/agent/check/register", &further_check), "token of a board")?;
    }
    assert!(page.requests().is_empty());

    let of_machines = new_token(&cluster, "global-management", &["lictor-board"])?;
    for other in [program, of_machines, new_token(&cluster, "thermo", &["lictor-site-north"])?] {
        put_as(&cluster, &other, SERVICE_ROUTE, &with_request)?;
    }
    wait::until("a request", SETTLE_TIMEOUT, || wait::check(!page.requests().is_empty(), String::new))?;
    // A client may have the token of a board for its own checks.
    cluster.clients[0].http.with_token(&by_role).put(SERVICE_ROUTE, &with_request.to_string()).map(drop)
}

#[test]
fn only_the_host_and_a_snapshot_get_the_secrets() -> Result<()> {
    const PATH: &str = "/api/s3cret/state?pin=s3cret";
    const PASSWORD: &str = "bWU6czNjcmV0";
    let (cluster, page) = (Cluster::secure().start()?, Receiver::start()?);
    // Its error page repeats the request.
    page.set_down(true);
    let url = page.url(PATH).replace("://", "://me:s3cret@");
    let mut seen =
        cluster.manage(&format!("services register -name=nas -address=127.0.0.1 -interval=1s -http={url}"))?;
    seen += &cluster.manage("services register -name=nas -address=127.0.0.1 -tag=again")?;
    let mut shown = cluster.get("/v1/health/checks/nas")?[0].take();
    let write = |check: &Value| cluster.put("/v1/txn", &json!([{"Check": {"Verb": "set", "Check": check}}]));
    write(&shown)?;
    shown["Definition"]["HTTP"] = page.url("/other?pin=xxxxx").into();
    is_refused(write(&shown), "stands for a hidden value")?;
    cluster.manage("snapshot save backup")?;
    cluster.manage("snapshot restore backup")?;
    for path in ["health/service/nas", "health/node/nas", "health/state/any", "health/history", "internal/ui/nodes"] {
        seen += &cluster.get(&format!("/v1/{path}"))?.to_string();
    }
    let get = json!([{"Check": {"Verb": "get", "Check": {"Node": "nas", "CheckID": CHECK}}}]);
    seen += &cluster.put("/v1/txn", &get)?.to_string();
    seen += &cluster.servers[0].log();
    has(&seen, "/api/xxxxx/state?pin=xxxxx")?;
    assert!(!seen.contains("s3cret") && !seen.contains(PASSWORD), "{seen}");

    for (is_down, status) in [(false, "passing"), (true, "critical")] {
        page.set_down(is_down);
        cluster.node("nas").wait_for_check(CHECK, status)?;
    }
    assert!(page.requests().iter().all(|request| request.head.contains(PATH) && request.head.contains(PASSWORD)));
    Ok(())
}
