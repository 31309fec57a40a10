//! Tests for starts that fail.

use agent_config::{
    Settings,
    load::{Format, Loaded, parse},
};
use serde_json::{Value, json};
use tokio::net::UdpSocket;

use super::*;

fn config(settings: &Value) -> Settings {
    let value = parse(settings.to_string().as_bytes(), Format::Json).unwrap();
    Settings::resolve(Loaded::from_json(value).unwrap(), true).unwrap()
}

async fn start(settings: &Value) -> Result<Ended, StartError> {
    serve(Arc::new(config(settings)), Arc::new(|| Err("not read".to_owned().into())), Product::Consul).await
}

#[tokio::test]
async fn a_second_start_leaves_the_pid_file_of_the_first() {
    let folder = tempfile::tempdir().unwrap();
    let pid_file = folder.path().join("pid");
    std::fs::write(&pid_file, "1").unwrap();
    let taken = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let port = taken.local_addr().unwrap().port();
    let refused = start(&json!({ "node_name": "n", "pid_file": pid_file, "ports": { "serf_lan": port } })).await;
    assert!(matches!(refused, Err(StartError::Listen { what: "gossip", .. })));
    assert_eq!(std::fs::read_to_string(&pid_file).unwrap(), "1");
}

#[tokio::test]
async fn settings_that_the_core_refuses_end_the_start() {
    let mut config = config(&json!({ "node_name": "n", "server": false, "ports": { "http": -1, "dns": -1 } }));
    // Other members cannot reach an agent at port 0.
    config.ports.serf_lan = Some(0);
    let refused = serve(Arc::new(config), Arc::new(|| Err("not read".to_owned().into())), Product::Consul).await;
    assert!(matches!(refused, Err(StartError::Core(ConfigError::Advertise))), "{refused:?}");
}
