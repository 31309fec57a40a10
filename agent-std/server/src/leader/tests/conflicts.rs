//! With ACLs, members neither take over nor move the nodes that tokens have written.

use serde_json::{Value, json};

use super::*;

const ID: &str = "11111111-1111-1111-1111-111111111111";

fn with_id(name: &str, host: u8, status: MemberStatus) -> MemberInfo {
    let mut member = MemberInfo { address: ([10, 0, 0, host], 8301).into(), ..member(name, "node", status) };
    member.tags[2].1 = ID.into();
    member
}

/// Registers the node `nas` at 10.0.0.`host`, with a service and with more `fields`.
async fn register(server: &Server, host: u8, fields: &Value) {
    let mut request = json!({"Node": "nas", "ID": ID, "Address": format!("10.0.0.{host}"), "Service": {"ID": "files", "Service": "files"}});
    request.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    server.propose(Command::Register(serde_json::from_value(request).unwrap())).await.unwrap();
}

#[tokio::test]
async fn a_node_without_an_agent_is_not_changed_by_any_member() {
    let like_consuls_example = json!({"NodeMeta": {"a": "b"}, "TaggedAddresses": {"lan": "10.0.0.7"}});
    for fields in [json!({}), json!({"NodeMeta": {"board": "x"}}), like_consuls_example] {
        let server = fake_consensus::with_acls(json!({}), json!({}));
        register(&server, 7, &fields).await;
        let (leader, before) =
            (Leader::new(server.clone(), "s1".into(), Arc::new(Vec::new)), server.store().state().catalog_index());
        for (name, conflict) in [("nas", Conflict::Name), ("NAS", Conflict::Name), ("other", Conflict::Id)] {
            for host in [7, 66] {
                let alive = with_id(name, host, MemberStatus::Alive);
                assert_eq!(Conflict::of(&alive, &server.store().state()), Some(conflict));
                for status in [MemberStatus::Alive, MemberStatus::Failed, MemberStatus::Left] {
                    leader.reconcile(&with_id(name, host, status)).await.unwrap();
                    leader.reaped(&with_id(name, host, status)).await.unwrap();
                }
            }
        }
        assert_eq!(server.store().state().catalog_index(), before, "{fields}");
    }
}

#[tokio::test]
async fn the_node_of_an_agent_moves_only_with_its_token() {
    let machine = json!({"NodeMeta": {"consul-network-segment": ""}, "TaggedAddresses": {"lan": "10.0.0.7"}});
    for fields in [machine, json!({"NodeMeta": {}, "TaggedAddresses": {}})] {
        let server = fake_consensus::with_acls(json!({}), json!({}));
        let moved = with_id("nas", 8, MemberStatus::Alive);
        let members = vec![moved.clone()];
        let leader = Leader::new(server.clone(), "s1".into(), Arc::new(move || members.clone()));
        let seen = || {
            let state = server.store().state();
            let entry = state.node("nas").unwrap();
            format!("{} {}", entry.node.address, entry.checks.get(SERF_HEALTH).unwrap().status())
        };
        // The agent registers before the leader hears of it.
        register(&server, 7, &fields).await;
        leader.reconcile(&with_id("nas", 7, MemberStatus::Alive)).await.unwrap();
        assert_eq!(seen(), "10.0.0.7 passing");
        leader.reconcile(&moved).await.unwrap();
        assert_eq!(seen(), "10.0.0.7 critical");
        let meta = json!(server.store().state().node("nas").unwrap().node.meta);
        assert_eq!(meta != fields["NodeMeta"], fields["NodeMeta"] == json!({}), "only a board needs a reason to sync");
        register(&server, 8, &fields).await;
        leader.reconcile_waiting().await;
        assert_eq!(seen(), "10.0.0.8 passing");
        assert!(leader.conflicts().is_empty());
    }
}

#[tokio::test]
async fn a_renamed_member_frees_its_id_but_takes_no_services_along() {
    let server = fake_consensus::with_acls(json!({}), json!({}));
    register(&server, 7, &json!({"NodeMeta": {}, "TaggedAddresses": {}})).await;
    let leader = Leader::new(server.clone(), "s1".into(), Arc::new(Vec::new));
    leader.reconcile(&with_id("new", 7, MemberStatus::Alive)).await.unwrap();
    let state = server.store().state();
    let node = state.node_by_id(ID).unwrap();
    assert!(node.node.node == "new" && node.services.is_empty() && state.node("nas").is_none());
}
