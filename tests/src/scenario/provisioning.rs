//! The commands for boards and gateways in the cluster of `cluster create`. A board's token is used over HTTP here, so
//! that no emulator is needed.

use std::{fs, os::unix::fs::PermissionsExt as _};

use agent_embedded::provision::{MoreSettings, Settings};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::json;

use crate::{
    Result,
    cli::{has, is_refused},
    cluster::{Cluster, SETTLE_TIMEOUT},
    http::{list, text},
    ports, wait,
};

/// One server, which is also a gateway, goes through the life of its boards.
pub fn follows_the_manual() -> Result<()> {
    let port = ports::spare()?;
    let devices = json!({ "address": "127.0.0.1", "port": port });
    let flags = ["-datacenter=Barn", "-gateway=server-1"];
    let mut cluster = Cluster::secure()
        .flags(&flags)
        .settings(json!({ "lictor": { "devices": devices } }))
        .before_acl_enable()
        .start()?;
    is_refused(cluster.provision("oven", &[]), "acl enable")?;
    cluster.enable_acls()?;
    a_board_gets_its_settings(&cluster)?;
    a_name_has_one_token(&cluster)?;
    a_failure_leaves_nothing(&cluster)?;
    an_existing_token_gets_the_role(&cluster)?;
    a_board_is_removed(&cluster)?;
    deleted_rights_are_restored(&cluster)?;
    a_board_keeps_its_site(&cluster)?;
    a_table_has_sites(&cluster)?;
    a_device_reports(&cluster, port)?;
    cluster.server().set(&json!({ "lictor": { "devices": devices, "board_channel": false } }))?;
    cluster.restart()?;
    is_refused(cluster.provision("late", &[]), "No server offers the encrypted channel")
}

fn a_device_reports(cluster: &Cluster, port: u16) -> Result<()> {
    cluster.manage("device add -service=door:80 -out=door.key door-1")?;
    wait::until("the device's service", SETTLE_TIMEOUT, || {
        cluster.run(&format!("device report -key-file=door.key -gateway=127.0.0.1:{port} door-1"))?;
        cluster.shows_service("door-1", "door")?;
        cluster.shows_service("server-1", "device-gateway")
    })?;
    is_refused(cluster.provision("door-1", &["-replace"]), "the name of a sleeping device")?;
    has(&cluster.run("device remove -cluster=cluster door-1")?, "Removed device: door-1")
}

fn a_board_gets_its_settings(cluster: &Cluster) -> Result<()> {
    let key = cluster.run("keygen")?.trim().to_owned();
    let old = fs::read_to_string(cluster.path("cluster/gossip-key"))?;
    for change in [format!("-install={key}"), format!("-use={key}"), format!("-remove={}", old.trim())] {
        cluster.manage(&["keyring", &change])?;
    }
    fs::write(cluster.path("oven.json"), "\u{feff}{\"name\": \"oven\", \"services\": [{\"name\": \"heat\"}]}\r\n")?;
    cluster.run(&format!("device provision -cluster=cluster -wifi=barn -update-key={key} -out=oven.img oven.json"))?;
    let image = fs::read(cluster.path("oven.img"))?;
    let settings = Settings::decode(&image)?;
    let seed = format!("{}:{}", cluster.network.address(1), cluster.network.ports.serf_lan);
    let is_right = (settings.datacenter, settings.wifi.name) == ("barn", "barn")
        && settings.seeds == [seed.as_str()]
        && settings.keys == [&BASE64_STANDARD.decode(&key)?[..]]
        && MoreSettings::decode(&image)?.require_channel
        && fs::metadata(cluster.path("oven.img"))?.permissions().mode() & 0o077 == 0;
    wait::check(is_right, || format!("{:?}", cluster.run("device show oven.img")))?;
    let register = |node: &str, service: &str| {
        json!({ "Node": node, "Address": "127.0.0.9", "NodeMeta": { "board": "test" }, "Service": { "Service": service } })
            .to_string()
    };
    for (method, path, body, wanted) in [
        ("PUT", "/v1/catalog/register", register("oven", "thermo"), 200),
        ("PUT", "/v1/catalog/register", register("oven", "heat"), 200),
        ("PUT", "/v1/catalog/register", register("oven", "web"), 403),
        ("PUT", "/v1/catalog/register", register("hall", "thermo"), 403),
        ("GET", "/v1/kv/thermo/message", String::new(), 404),
        ("GET", "/v1/kv/lictor/updates/oven", String::new(), 404),
        ("GET", "/v1/kv/lictor/firmware/pico-w/1/a/0000", String::new(), 404),
        ("GET", "/v1/kv/lictor/updates/hall", String::new(), 403),
    ] {
        let status = cluster.server().http.send(method, path, settings.token, &body)?.status();
        wait::check(status == wanted, || format!("{method} {path} {body}: {status}"))?;
    }
    Ok(())
}

fn a_name_has_one_token(cluster: &Cluster) -> Result<()> {
    let first = token(&fs::read(cluster.path("oven.img"))?)?;
    wait::check(token(&cluster.provision("oven", &[])?)? == first, || "a repeated command made a new token".into())?;
    fs::remove_file(cluster.path("oven.img"))?;
    is_refused(cluster.provision("Oven", &[]), "is in use")?;
    is_refused(cluster.provision("server-1", &["-replace"]), "the name of a machine")?;
    is_refused(cluster.provision("stove", &["-out=cluster/management-token"]), "not the image of a board")?;
    wait::check(token(&cluster.provision("oven", &["-keep-token"])?)? == first, || "-keep-token did not".into())?;
    // The board may still run with its first settings.
    has(&cluster.manage("acl policy read -name=lictor-board-oven")?, "service \"heat\"")?;

    is_refused(cluster.provision("oven", &["-replace", "-out=no/folder"]), "Error writing no/folder")?;
    wait::check(is_valid(cluster, &first)?, || "a failed command deleted the old token".into())?;
    has(&cluster.manage("acl policy read -name=lictor-board-oven")?, "service \"heat\"")?;
    let second = token(&cluster.provision("oven", &["-replace"])?)?;
    wait::check(!is_valid(cluster, &first)? && is_valid(cluster, &second)?, || "the token was not replaced".into())
}

fn a_failure_leaves_nothing(cluster: &Cluster) -> Result<()> {
    let counts = || -> Result<[usize; 2]> {
        Ok([list(&cluster.get("/v1/acl/tokens")?).len(), list(&cluster.get("/v1/acl/policies")?).len()])
    };
    let each = |table: &str| {
        fs::write(cluster.path("boards.csv"), table)?;
        cluster.run("device provision -cluster=cluster -each=boards.csv -out=boards")
    };
    let before = counts()?;
    is_refused(each("name,node_id\nnorth,\nsouth,7\n"), "line 3")?;
    is_refused(each("name\nnorth\nserver-1\n"), "line 3: server-1 is the name of a machine")?;
    fs::create_dir_all(cluster.path("boards/south.img"))?;
    is_refused(each("name\nnorth\nsouth\n"), "Error writing boards/south.img")?;
    wait::check(counts()? == before && !cluster.path("boards/north.img").exists(), || "something is left".into())?;
    fs::remove_dir(cluster.path("boards/south.img"))?;
    each("name\nnorth\nsouth\n")?;
    has(&each("name\nnorth\nsouth\neast\n")?, "Boards added: 1, skipped: 2")?;
    wait::check(counts()? == before.map(|count| count + 3), || "each board needs one token and one policy".into())
}

fn an_existing_token_gets_the_role(cluster: &Cluster) -> Result<()> {
    let old = json!({ "NodeIdentities": [{ "NodeName": "old", "Datacenter": "barn" }] });
    let old = cluster.put("/v1/acl/token", &old)?;
    let (accessor, secret) = (text(&old, "AccessorID"), text(&old, "SecretID"));
    is_refused(cluster.run(&["device", "admit", "-cluster=cluster", secret]), "do not pass the SecretID")?;
    for _ in 0..2 {
        cluster.run(&["device", "admit", "-cluster=cluster", &accessor[..13]])?;
    }
    let new = cluster.get(&format!("/v1/acl/token/{accessor}"))?;
    let has_role = matches!(list(&new["Roles"]), [role] if role["Name"] == "lictor-board");
    wait::check(has_role && new["NodeIdentities"] == old["NodeIdentities"], || new["Roles"].to_string())
}

fn a_board_is_removed(cluster: &Cluster) -> Result<()> {
    let remove = |name: &str| cluster.run(&["device", "remove", "-cluster=cluster", name]);
    let secret = token(&fs::read(cluster.path("boards/north.img"))?)?;
    let node = json!({ "Node": "north", "Address": "127.0.0.9", "NodeMeta": { "board": "test" } });
    cluster.put("/v1/catalog/register", &node)?;
    has(&remove("north")?, "Removed board: north, and deleted its token")?;
    let is_gone = !is_valid(cluster, &secret)? && cluster.get("/v1/catalog/node/north")?.is_null();
    wait::check(is_gone, || "the token or the node is left".into())?;
    is_refused(remove("north"), "There is no device north")?;
    is_refused(remove("server-1"), "There is no device server-1")?;
    cluster.provision("north", &[]).map(drop)
}

fn deleted_rights_are_restored(cluster: &Cluster) -> Result<()> {
    is_refused(cluster.provision("hot", &["-keep-token"]), "there is no token to keep")?;
    let secret = token(&cluster.provision("hot", &[])?)?;
    let lose = |kind: &str, name: &str| cluster.manage(&["acl", kind, "delete", &format!("-name={name}")]);
    lose("policy", "lictor-board-hot")?;
    lose("role", "lictor-board")?;
    wait::check(token(&cluster.provision("hot", &[])?)? == secret, || "the board has lost its token".into())?;
    let own = cluster.server().http.with_token(&secret).ask("/v1/acl/token/self")?.body;
    has(&own, "\"lictor-board-hot\"")?;
    has(&own, "\"lictor-board\"")?;
    lose("policy", "lictor-board-hot")?;
    has(&cluster.run("device remove -cluster=cluster hot")?, "and deleted its token")
}

fn a_board_keeps_its_site(cluster: &Cluster) -> Result<()> {
    let is_bound = |flags: &[&str], site: &[&str]| has_sites(cluster, &cluster.provision("pump", flags)?, site);
    is_refused(cluster.provision("pump", &["-site="]), "one DNS label")?;
    is_refused(cluster.provision("pump", &["-site=acme", "-node-meta=site:other"]), "but the board's site is acme")?;
    is_refused(cluster.run("device provision -cluster= -site=acme -out=x.img oven.json"), "-site needs -cluster")?;
    is_bound(&["-remote", "-site=Acme"], &["acme"])?;
    let node = cluster.get("/v1/catalog/node/pump")?;
    wait::check(node["Node"]["Meta"]["site"] == "acme", || node.to_string())?;
    is_bound(&["-remote"], &["acme"])?;
    fs::remove_file(cluster.path("pump.img"))?;
    is_bound(&["-remote", "-replace"], &["acme"])?;
    cluster.manage("acl role delete -name=lictor-site-acme")?;
    is_bound(&["-remote"], &["acme"])?;
    let shipped = fs::read(cluster.path("pump.img"))?;
    is_refused(cluster.provision("pump", &["-keep-token", "-no-site", "-out=no/folder"]), "Error writing")?;
    has_sites(cluster, &shipped, &["acme"])?;
    // The node of a board that has joined moves too, although it sends nothing.
    let meta = json!({"board": "pico-w", "site": "acme"});
    let joined = json!({"Node": "pump", "Address": "192.168.1.10", "NodeMeta": meta, "TaggedAddresses": {}});
    cluster.put("/v1/catalog/register", &joined)?;
    cluster.provision("pump", &["-remote", "-keep-token", "-site=other"])?;
    has_sites(cluster, &shipped, &["other"])?;
    let node = cluster.get("/v1/catalog/node/pump")?;
    wait::check(node["Node"]["Meta"] == json!({"board": "pico-w", "site": "other"}), || node.to_string())?;
    is_bound(&["-remote", "-keep-token", "-no-site"], &[])?;
    is_bound(&["-remote"], &[])?;
    let label = "device provision -cluster=cluster -node-meta=site:acme -out=pump.img pump";
    has(&cluster.run(label)?, "binds no token to a site")?;
    has_sites(cluster, &shipped, &[])
}

fn a_table_has_sites(cluster: &Cluster) -> Result<()> {
    let each = |table: &str| {
        fs::write(cluster.path("sites.csv"), table)?;
        cluster.run("device provision -cluster=cluster -remote -each=sites.csv -out=sites")
    };
    is_refused(each("name,site\nleft,Main Street 5\n"), "give it another name")?;
    is_refused(each("name,site\nleft,Main Street 5\nright,acme\n"), "line 2: the site \"Main Street 5\"")?;
    has(&each("name,Site\nleft,\nright,acme\n")?, "left has no site")?;
    has(&each("name,site\nright,other\n")?, "in use by a board at the site acme")?;
    cluster.run("device set left -site=other")?;
    each("name,site,address\nleft,other,10.0.0.7/24\nright,,10.0.0.7/24\n")?;
    has_sites(cluster, &fs::read(cluster.path("sites/left.img"))?, &["other"])?;
    has_sites(cluster, &fs::read(cluster.path("sites/right.img"))?, &["acme"])
}

/// Checks the sites to which the token in an image is bound.
fn has_sites(cluster: &Cluster, image: &[u8], wanted: &[&str]) -> Result<()> {
    let own = cluster.server().http.with_token(&token(image)?).get("/v1/acl/token/self")?;
    let roles = list(&own["Roles"]).iter().map(|role| text(role, "Name"));
    let sites: Vec<&str> = roles.filter_map(|role| role.strip_prefix("lictor-site-")).collect();
    wait::check(sites == wanted, || format!("the token has the sites {sites:?}, not {wanted:?}"))
}

fn token(image: &[u8]) -> Result<String> {
    Ok(Settings::decode(image)?.token.to_owned())
}

fn is_valid(cluster: &Cluster, secret: &str) -> Result<bool> {
    Ok(cluster.server().http.send("GET", "/v1/acl/token/self", secret, "")?.status() == 200)
}
