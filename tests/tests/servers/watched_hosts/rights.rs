//! Who can make the servers send requests, and who can read their secrets.

use serde_json::{Value, json};

use super::*;

fn token(cluster: &Cluster, policy: &str, rules: &str) -> Result<String> {
    cluster.request("PUT", "/v1/acl/policy", &json!({"Name": policy, "Rules": rules}).to_string())?;
    let token = cluster.request("PUT", "/v1/acl/token", &json!({"Policies": [{"Name": policy}]}).to_string())?;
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
    let write = |node: &Value| cluster.request("PUT", "/v1/catalog/register", &node.to_string());
    let mut foreign = external("foreign", &page);
    foreign["NodeMeta"] = json!({"external-node": "true", "external-probe": "true"});
    write(&foreign)?;
    let mut script = external("script", &page);
    script["Check"]["Definition"]["ScriptArgs"] = json!(["true"]);
    is_refused(write(&script), "ScriptArgs");

    write(&external("nas", &page))?;
    becomes(&cluster, "nas", "passing")?;
    wait::until("some runs", SETTLE_TIMEOUT, || wait::check(page.requests().len() > 2, String::new))?;
    assert!(page.requests().iter().all(|request| request.head.starts_with("GET /nas ")));
    // A repeated registration has no status, which would mean critical.
    for interval in ["1s", "2s"] {
        let mut again = external("nas", &page);
        again["Check"]["Definition"]["Interval"] = interval.into();
        write(&again)?;
        cluster.shows_check("nas", CHECK, "passing")?;
    }
    is_refused(write(&external("server-1", &page)), "node of an agent");
    is_refused(write(&json!({"Node": "nas", "Address": "127.0.0.1"})), "reserved by a watched host");
    is_refused(cluster.provision("nas", &[]), "nas is the name of a watched host");

    cluster.request("PUT", "/v1/catalog/deregister", &json!({"Node": "nas", "CheckID": CHECK}).to_string())?;
    has(&run(&cluster, "services list")?, "1 unknown");
    Ok(())
}

#[test]
fn it_takes_the_right_to_the_service_and_no_board_has_it() -> Result<()> {
    let (cluster, page) = (Cluster::secure().start()?, Receiver::start()?);
    let server = &cluster.servers[0];
    let on_servers = |token: &str, line: String| run_as(&cluster, server, token, &(line + " -checked-by=servers"));
    let owner = token(&cluster, "nas", r#"service "nas" { policy = "write" }"#)?;
    let other =
        token(&cluster, "other", r#"node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }"#)?;
    cluster.provision("oven", &[])?;
    let board = cluster.request("PUT", "/v1/acl/token", r#"{"Policies": [{"Name": "lictor-board-oven"}]}"#)?;
    let board = text(&board, "SecretID");

    is_refused(on_servers(&other, register("nas", &page)), "service:write");
    is_refused(
        server.http.with_token(&other).request("PUT", "/v1/catalog/register", &external("nas", &page).to_string()),
        "denied",
    );
    is_refused(on_servers(&owner, register("nas", &page) + " -id=db"), "node:write on db");
    is_refused(on_servers(board, register("thermo", &page)), "token of a board");
    let at_site = json!({"Policies": [{"Name": "nas"}], "Roles": [{"Name": "lictor-site-north"}]});
    cluster.request("PUT", "/v1/acl/role", r#"{"Name": "lictor-site-north"}"#)?;
    let at_site = cluster.request("PUT", "/v1/acl/token", &at_site.to_string())?;
    is_refused(on_servers(text(&at_site, "SecretID"), register("nas", &page)), "token of a board or site");
    let mut own_node = external("thermo", &page);
    own_node["Node"] = "oven".into();
    is_refused(
        server.http.with_token(board).request("PUT", "/v1/catalog/register", &own_node.to_string()),
        "token of a board",
    );
    let marking = json!([{"Node": {"Verb": "set", "Node": {"Node": "oven", "Meta": own_node["NodeMeta"]}}}]);
    is_refused(server.http.with_token(board).request("PUT", "/v1/txn", &marking.to_string()), "token of a board");
    assert!(page.requests().is_empty());

    on_servers(&owner, register("nas", &page))?;
    is_refused(run_as(&cluster, server, &other, "services deregister -id=nas"), "service:write");
    run_as(&cluster, server, &owner, "services deregister -id=nas")?;
    is_on(&cluster, "nas", &[])?;

    server.set(&json!({"http_config": {"block_endpoints": ["/v1/agent/service/"]}}))?;
    run(&cluster, "reload")?;
    wait::until("the refusal", SETTLE_TIMEOUT, || {
        let written =
            format!("{:?}", cluster.request("PUT", "/v1/catalog/register", &external("nas", &page).to_string()));
        wait::check(written.contains("block_endpoints"), || written)
    })
}

#[test]
fn a_board_cannot_give_a_check_to_the_agent_of_a_server() -> Result<()> {
    const SERVICE_ROUTE: &str = "/v1/agent/service/register";
    let (mut cluster, page) = (Cluster::secure().start()?, Receiver::start()?);
    cluster.add_client(agent_tests::subject::Program::Lictor, &json!({}))?;
    let server = &cluster.servers[0];
    let put =
        |path: &str, token: &str, body: &Value| server.http.with_token(token).request("PUT", path, &body.to_string());
    let new_token = |policy: &str, roles: &[&str]| -> Result<String> {
        let roles = Vec::from_iter(roles.iter().map(|name| json!({"Name": name})));
        let token = put("/v1/acl/token", &cluster.token, &json!({"Policies": [{"Name": policy}], "Roles": roles}))?;
        Ok(text(&token, "SecretID").to_owned())
    };
    cluster.provision("oven", &["-site=north"])?;
    let program = token(&cluster, "thermo", r#"service "thermo" { policy = "write" }"#)?;
    let by_policy = new_token("lictor-board-oven", &[])?;
    let by_role = new_token("thermo", &["lictor-board"])?;
    let at_site = new_token("thermo", &["lictor-board", "lictor-site-north"])?;

    let with_request = json!({"Name": "thermo", "Check": {"HTTP": page.url("/"), "Interval": "1s"}});
    let with_sidecar = json!({"Name": "thermo", "Port": 80, "Connect": {"SidecarService": {"Name": "thermo"}}});
    let further_check = json!({"Name": "page", "ServiceID": "thermo", "HTTP": page.url("/"), "Interval": "1s"});
    for board in [&by_policy, &by_role, &at_site] {
        put(SERVICE_ROUTE, board, &json!({"Name": "thermo", "Check": {"TTL": "1m"}}))?;
        is_refused(run_as(&cluster, server, board, &register("thermo", &page)), "token of a board");
        is_refused(put(SERVICE_ROUTE, board, &with_request), "token of a board");
        is_refused(put(SERVICE_ROUTE, board, &with_sidecar), "token of a board");
        is_refused(put("/v1/agent/check/register", board, &further_check), "token of a board");
    }
    assert!(page.requests().is_empty());

    let of_machines = new_token("global-management", &["lictor-board"])?;
    for other in [program, of_machines, new_token("thermo", &["lictor-site-north"])?] {
        put(SERVICE_ROUTE, &other, &with_request)?;
    }
    wait::until("a request", SETTLE_TIMEOUT, || wait::check(!page.requests().is_empty(), String::new))?;
    // A client may have the token of a board for its own checks.
    cluster.clients[0].http.with_token(&by_role).request("PUT", SERVICE_ROUTE, &with_request.to_string()).map(drop)
}

#[test]
fn only_the_host_and_a_snapshot_get_the_secrets() -> Result<()> {
    const PATH: &str = "/api/s3cret/state?pin=s3cret";
    const PASSWORD: &str = "bWU6czNjcmV0";
    let (cluster, page) = (Cluster::secure().start()?, Receiver::start()?);
    // Its error page repeats the request.
    page.set_down(true);
    let url = page.url(PATH).replace("://", "://me:s3cret@");
    let mut seen = run(&cluster, &format!("services register -name=nas -address=127.0.0.1 -interval=1s -http={url}"))?;
    seen += &run(&cluster, "services register -name=nas -address=127.0.0.1 -tag=again")?;
    let mut shown = cluster.get("/v1/health/checks/nas")?[0].take();
    let write = |check: &Value| {
        cluster.request("PUT", "/v1/txn", &json!([{"Check": {"Verb": "set", "Check": check}}]).to_string())
    };
    write(&shown)?;
    shown["Definition"]["HTTP"] = page.url("/other?pin=xxxxx").into();
    is_refused(write(&shown), "stands for a hidden value");
    run(&cluster, "snapshot save backup")?;
    run(&cluster, "snapshot restore backup")?;
    for path in ["health/service/nas", "health/node/nas", "health/state/any", "health/history", "internal/ui/nodes"] {
        seen += &cluster.get(&format!("/v1/{path}"))?.to_string();
    }
    let get = json!([{"Check": {"Verb": "get", "Check": {"Node": "nas", "CheckID": CHECK}}}]);
    seen += &cluster.request("PUT", "/v1/txn", &get.to_string())?.to_string();
    seen += &cluster.servers[0].log();
    has(&seen, "/api/xxxxx/state?pin=xxxxx");
    assert!(!seen.contains("s3cret") && !seen.contains(PASSWORD), "{seen}");

    for (is_down, status) in [(false, "passing"), (true, "critical")] {
        page.set_down(is_down);
        becomes(&cluster, "nas", status)?;
    }
    assert!(page.requests().iter().all(|request| request.head.contains(PATH) && request.head.contains(PASSWORD)));
    Ok(())
}
