//! Tests of services with sidecars.

use std::fs;

use super::*;

fn with_sidecar(name: &str) -> Value {
    json!({ "name": name, "port": 80, "connect": { "sidecar_service": {} } })
}

/// Returns the registered services as `ID:port`.
async fn listed(local: &Local) -> Vec<String> {
    let name = |(id, port): (String, u16)| format!("{}:{port}", id.replace("-sidecar-proxy", "+"));
    local.ports().await.unwrap().into_iter().map(name).collect()
}

#[tokio::test]
async fn a_sidecar_comes_and_goes_with_its_service() {
    let folder = tempfile::tempdir().unwrap();
    let own = config(folder.path(), json!({ "ports": { "sidecar_min_port": 21300, "sidecar_max_port": 21301 } }));
    let local = start(&own, &own).await;
    for name in ["a", "b", "a"] {
        local.register_service(service(with_sidecar(name)), false).await.unwrap();
    }
    let full = local.register_service(service(with_sidecar("c")), false).await.unwrap_err().to_string();
    let why = "no port provided for sidecar_service and none left in the configured range [21300, 21301]";
    assert_eq!(full, format!("Bad request: Invalid SidecarService: {why}"));
    let both = ["a:80", "a+:21300", "b:80", "b+:21301"];
    assert_eq!(listed(&local).await, both);

    let again = start(&own, &own).await;
    assert_eq!(again.services().await, local.services().await);
    assert_eq!(check_ids(&again).await.len(), 4);
    again.deregister_service("a".into()).await.unwrap();
    again.register_service(service(with_sidecar("b")), true).await.unwrap();
    assert_eq!(listed(&again).await, both[2..]);
    again.register_service(service(json!({ "name": "b" })), false).await.unwrap();
    assert_eq!(listed(&again).await, ["b:0"]);
    assert_eq!(fs::read_dir(folder.path().join("registered")).unwrap().count(), 1);

    // The core refuses the ID of the sidecar in one case, and that of the service in the other.
    for name in ["x".repeat(120), "consul".to_owned()] {
        again.register_service(service(with_sidecar(&name)), false).await.unwrap_err();
    }
    // A proxy that was registered by itself belongs to nobody.
    again.register_service(service(json!({ "name": "b-sidecar-proxy" })), false).await.unwrap();
    again.deregister_service("b".into()).await.unwrap();
    assert_eq!((listed(&again).await, check_ids(&again).await), (vec!["b+:0".to_owned()], vec![]));
}

#[tokio::test]
async fn sidecars_in_files_keep_their_ports() {
    let folder = tempfile::tempdir().unwrap();
    let with = |services: Value| {
        config(folder.path(), json!({ "services": services, "ports": { "sidecar_max_port": 21002 } }))
    };
    let [a, b, c, d] = ["a", "b", "c", "d"].map(with_sidecar);
    let (first, next) = (with(json!([c])), with(json!([a, c, d])));
    let local = start(&first, &next).await;
    local.register_service(service(b), false).await.unwrap();
    assert!(local.reload().await.unwrap_err().to_string().contains("none left"));
    // No port is left for the last one.
    let all = ["a:80", "a+:21002", "b:80", "b+:21001", "c:80", "c+:21000"];
    assert_eq!(listed(&local).await, all);

    let local = start(&next, &with(json!([{ "name": "a" }, d]))).await;
    assert_eq!(listed(&local).await, all);
    local.reload().await.unwrap();
    assert_eq!(listed(&local).await, ["a:0", "b:80", "b+:21001", "d:80", "d+:21000"]);

    // The configuration takes precedence over what came over HTTP.
    let plain = with(json!([{ "name": "b" }]));
    let local = start(&plain, &plain).await;
    assert_eq!((listed(&local).await, check_ids(&local).await), (vec!["b:0".to_owned()], vec![]));
}

/// A released version has written this data directory, so it is never changed.
#[tokio::test]
async fn stored_sidecars_are_read() {
    let (folder, fixture) =
        (tempfile::tempdir().unwrap(), Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/sidecars"));
    fs::create_dir(folder.path().join("registered")).unwrap();
    let files = fs::read_dir(fixture.join("registered")).unwrap().map(|file| file.unwrap().path());
    for file in files.chain([fixture.join("sidecar-ports.json")]) {
        fs::copy(&file, folder.path().join(file.strip_prefix(&fixture).unwrap())).unwrap();
    }
    let own = config(folder.path(), json!({ "services": [with_sidecar("file")] }));
    let local = start(&own, &own).await;
    assert_eq!(listed(&local).await, ["file:80", "file+:21001", "web:80", "web+:21000"]);
    let services = local.services().await;
    let sidecar = &services["web-sidecar-proxy"];
    assert_eq!((sidecar.destination(), sidecar.locally_registered_as_sidecar), (Some("web"), true));
    assert_eq!(json!(sidecar.proxy)["Upstreams"][0]["LocalBindPort"], 9191);
    assert_eq!(json!(sidecar.proxy)["Config"], json!({ "handshake_timeout_ms": 500 }));
    assert!(services["web"].connect.native);

    // The agent had another address then.
    local.show_at_once(check_ids(&local).await).await.unwrap();
    let output = timeout(TIMEOUT, async {
        loop {
            match local.checks().await.remove("service:web-sidecar-proxy:1").unwrap().output {
                output if output.is_empty() => tokio::time::sleep(Duration::from_millis(10)).await,
                output => break output,
            }
        }
    });
    let output = output.await.expect("the check runs");
    assert!(output.contains("127.0.0.1:21000"), "{output}");
}
