//! Tests of what servers decide in the service mesh. `tests/src/scenario/mesh_answers.rs` compares them with Consul.

use std::sync::Arc;

use agent_base::{ca_config::CaConfig, config_entry::ConfigEntry, spiffe::SpiffeId};
use agent_config::Mesh;
use agent_store::{archive, authority::service_request};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::*;
use crate::fake_consensus::{self, Mine};

/// Returns a server with the mesh, and another one with the same store where the token `mine` has its own names.
fn meshed(mesh: Mesh) -> (Rpc, Rpc, [JoinSet<()>; 2]) {
    let (server, _) = fake_consensus::server();
    let guarded = fake_consensus::guarded_by(&server, Arc::new(Mine));
    let [(open, one), (guarded, other)] = [server, guarded].map(|it| fake_consensus::with_mesh(&it, mesh.clone()));
    (Rpc::new(open), Rpc::new(guarded), [one, other])
}

async fn sign(rpc: &Rpc, datacenter: &str, service: &str, token: &str) -> Result<IssuedCertificate, String> {
    let roots: CaRootsReply = rpc.call("ConnectCA.Roots", &json!({"Token": "deleted"})).await.unwrap();
    let (_, csr) = service_request(&SpiffeId::of_service(&roots.trust_domain, datacenter, service)).unwrap();
    let request = CertificateRequest { datacenter: "dc1".into(), csr, token: token.into() };
    rpc.call("ConnectCA.Sign", &request).await.map_err(|error| error.to_string())
}

async fn apply(rpc: &Rpc, op: &str, intention: Value) -> Result<String, String> {
    let request = json!({"Op": op, "Intention": intention, "Token": "mine"});
    rpc.call("Intention.Apply", &request).await.map_err(|error| error.to_string())
}

#[tokio::test(start_paused = true)]
async fn only_certificates_that_are_signed_count_for_the_rate() {
    let ca_config = CaConfig::new([("csr_max_per_second".into(), 2.into())]);
    let (_, rpc, _tasks) = meshed(Mesh { ca_config, ..Mesh::default() });
    for _ in 0..5 {
        assert_eq!(sign(&rpc, "dc1", "other", "mine").await.unwrap_err(), "Permission denied");
    }
    let why = "SPIFFE ID in CSR from a different datacenter: dc2, we are dc1";
    assert_eq!(sign(&rpc, "dc2", "mine", "mine").await.unwrap_err(), why);
    let first = sign(&rpc, "dc1", "mine", "mine").await.unwrap();
    let second = sign(&rpc, "dc1", "mine", "mine").await.unwrap();
    assert!(second.modify_index > first.modify_index, "Consul's agents would not notice the renewal");
    assert_eq!(sign(&rpc, "dc1", "mine", "mine").await.unwrap_err(), RATE_LIMITED);
    tokio::time::advance(Duration::from_secs(1)).await;
    assert_eq!(sign(&rpc, "dc1", "mine", "mine").await.unwrap().service, "mine");
}

#[tokio::test]
async fn an_operator_replaces_settings_whose_key_cannot_be_used() {
    let ca_config = CaConfig::new([("private_key".into(), "-----BEGIN nothing".into())]);
    let (rpc, _, _tasks) = meshed(Mesh { ca_config, ..Mesh::default() });
    let request = json!({"Config": {"Provider": "consul"}});
    rpc.call::<_, ()>("ConnectCA.ConfigurationSet", &request).await.unwrap();
    assert_eq!(sign(&rpc, "dc1", "web", "").await.unwrap().service, "web");
}

#[tokio::test]
async fn an_intention_is_only_changed_with_the_right_to_both_destinations() {
    let (open, guarded, _tasks) = meshed(Mesh::default());
    let rule = |id: &str, destination: &str| json!({"ID": id, "SourceName": "mine", "DestinationName": destination, "Action": "deny"});
    let (theirs, own) =
        (apply(&open, "create", rule("", "other")).await, apply(&guarded, "create", rule("", "mine")).await);
    let (theirs, own) = (theirs.unwrap(), own.unwrap());
    for (op, intention) in
        [("update", rule(&theirs, "mine-2")), ("update", rule(&own, "other-2")), ("delete", rule(&theirs, "mine"))]
    {
        assert_eq!(apply(&guarded, op, intention).await.unwrap_err(), "Permission denied", "{op}");
    }
    assert_eq!(apply(&guarded, "upsert", rule("", "mine")).await.unwrap_err(), "Invalid Intention operation: upsert");
    assert_eq!(apply(&guarded, "delete", json!({"ID": own})).await, Ok(own));
}

/// Consul's agents judge callers by the first intention that matches, and do not know the setting.
#[tokio::test]
async fn every_agent_learns_that_the_servers_deny_by_default() {
    let actions = async |allows_by_default, with_default: bool| {
        let (rpc, _, _tasks) = meshed(Mesh { allows_by_default, ..Mesh::default() });
        apply(&rpc, "create", json!({"SourceName": "web", "DestinationName": "db", "Action": "allow"})).await.unwrap();
        let entries = json!([{"Namespace": "default", "Name": "db"}]);
        let request = json!({"Match": {"Type": "destination", "Entries": entries, "WithDefault": with_default}});
        let reply: IntentionMatchesReply = rpc.call("Intention.Match", &request).await.unwrap();
        let rules = reply.matches.into_iter().flatten().flatten();
        rules.map(|rule| format!("{}/{} {}", rule.source_ns, rule.source_name, rule.action)).collect::<Vec<_>>()
    };
    assert_eq!(actions(Some(false), false).await, ["default/web allow", "*/* deny"]);
    assert_eq!(actions(None, false).await, ["default/web allow"]);
    assert_eq!(actions(None, true).await, ["default/web allow", "*/* allow"]);
}

#[tokio::test]
async fn an_answer_with_too_many_intentions_is_refused() {
    let (rpc, _, _tasks) = meshed(Mesh::default());
    let meta: Map<String> = (0..64).map(|key| (key.to_string(), "v".repeat(512))).collect();
    let rule = |source: String| json!({"SourceName": source, "DestinationName": "*", "Action": "allow", "Meta": meta});
    for source in 0..5 {
        apply(&rpc, "create", rule(source.to_string())).await.unwrap();
    }
    let matching = async |count: usize| {
        let entries = vec![json!({"Namespace": "default", "Name": "db"}); count];
        let request = json!({"Match": {"Type": "destination", "Entries": entries}});
        rpc.call::<_, IntentionMatchesReply>("Intention.Match", &request).await.map(|reply| reply.matches.len())
    };
    assert!(matching(256).await.unwrap_err().to_string().starts_with(TOO_MANY_INTENTIONS));
    assert_eq!(matching(2).await, Ok(2));
    let why = apply(&rpc, "create", rule("a".repeat(1025))).await.unwrap_err();
    assert!(why.contains("SourceName exceeds maximum length 1024"), "{why}");
}

#[tokio::test]
async fn an_archive_whose_denials_would_be_lost_needs_a_flag() {
    let unreadable = agent_base::msgpack::to_vec(&json!({"Kind": "service-intentions", "Name": "db", "Sources": 1}));
    let entry: ConfigEntry = agent_base::msgpack::from_slice(&unreadable.unwrap()).unwrap();
    let entry = ConfigEntryRequest { entry, ..<_>::default() };
    // The header, and a record of kind 22.
    let state = [&b"\x81\xa9LastIndex\x05\x16"[..], &agent_base::msgpack::to_vec(&entry).unwrap()].concat();
    let (meta, mut bytes) = (archive::Meta { version: 1, id: "2-5-1".into(), ..<_>::default() }, Vec::new());
    archive::write(meta, 1, |out| out.write_all(&state), &mut bytes).unwrap();
    for (allows_by_default, ignore_intentions, is_restored) in
        [(None, false, false), (None, true, true), (Some(false), false, true)]
    {
        let (rpc, _, _tasks) = meshed(Mesh { allows_by_default, ..Mesh::default() });
        let (datacenter, op) = ("dc1".into(), SnapshotRequest::RESTORE);
        let request = SnapshotRequest { datacenter, op, ignore_intentions, ..<_>::default() };
        match rpc.snapshot(request, bytes.clone().into()).await {
            Ok(_) => assert!(is_restored),
            Err(why) => assert!(!is_restored && why.to_string().contains("-ignore-intentions"), "{why}"),
        }
    }
}
