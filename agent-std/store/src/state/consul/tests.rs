//! Tests with archives of the real Consul; see `vectors/snapshot/README.md`.

use std::{fs, io::Read, path::Path};

use agent_base::{
    config_entry::ConfigEntry,
    model::{AclLink, KvsRequest, Nanos, RegisterRequest},
};
use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::{
    acl_builtin::ANONYMOUS,
    archive,
    state::{
        Store,
        command::{Command, Outcome},
        restore::RestorePiece,
    },
};

/// Secret of the token with all rights in the archives with ACLs.
const MASTER: &str = "aaaaaaaa-0000-4000-8000-000000000001";

pub(super) fn vector(name: &str) -> Vec<u8> {
    fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("vectors/snapshot").join(name)).unwrap()
}

fn state_of(archive: &[u8]) -> (State, Idle) {
    let load = |from: &mut dyn Read| State::read_consul(from, 1).map_err(|error| error.to_string());
    archive::read(archive, load).unwrap().1
}

fn bytes(state: &State) -> Vec<u8> {
    let mut out = Vec::new();
    state.write_consul(20, &mut out).unwrap();
    out
}

#[test]
fn an_archive_of_consul_is_read() {
    let (state, idle) = state_of(&vector("catalog.tgz"));
    assert_eq!(idle.kept, Counts::new());
    assert_eq!(idle.not_held, Counts::from([("federation state".to_owned(), 1)]));
    let ext = state.node("ext").unwrap();
    assert_eq!((ext.node.address.as_str(), ext.node.create_index), ("10.0.0.9", 15));
    let web = ext.services.get("web1").unwrap().to_model();
    assert_eq!((web.port, web.modify_index, web.weights.unwrap().passing), (80, 15, 3));
    assert_eq!(ext.checks.get("web-check").unwrap().output(), "fine");
    assert_eq!(ext.coordinates().next().unwrap().coord.unwrap().error, 1.5);
    assert_eq!(state.kv("a/b").1.unwrap().flags, 7);
    let locked = state.kv("locked").1.unwrap();
    assert_eq!(state.session(&locked.session).unwrap().ttl, "600s");
    assert_eq!(state.kv_tree("gone").0, 11);
    assert_eq!(state.query_for("q1").unwrap().service.failover.nearest_n, 2);
    assert_eq!(state.query_for("anything").unwrap().template.kind, "name_prefix_match");
    assert_eq!(state.autopilot().modify_index, 19);
    assert_eq!((state.nodes_index(), state.sessions_index(), state.instances("web").0), (15, 14, 15));
    let entry = state.config_entry("service-defaults", "Web").unwrap();
    assert_eq!((entry.get("Protocol").as_str(), entry.modify_index()), (Some("http"), 18));
    assert_eq!(state.config_entries_index(), 18);
    // Sessions are linked to their node, because they end with it.
    assert_eq!(state.node("node-1").unwrap().sessions.len(), 2);
}

#[test]
fn the_authority_and_the_intentions_of_consul_apply_here() {
    let (state, idle) = state_of(&vector("acl-and-mesh.tgz"));
    assert_eq!(state.kv("k").1.unwrap().value, Some("v".into()));
    assert_eq!(idle, Idle { not_held: Counts::from([("federation state".to_owned(), 1)]), kept: Counts::new() });
    assert_eq!((state.intentions()[0].source_name.as_str(), state.intentions_index()), ("web", 19));
    let root = state.authorities()[0].shown(true);
    assert_eq!(root.id, "e0:b3:b9:5b:90:81:b5:ee:dc:3e:b0:5b:fe:55:ff:a8:b2:a7:66:51");
    assert!(root.signing_key_id.starts_with("d4:b9:68:11:") && root.signing_key_id.ends_with(":a7:d7:36"));
    assert_eq!((root.serial_number, root.external_trust_domain.as_str()), (10, "38bd5140-f97c-7d0b-9fbe-e3f639bd908a"));
    let has_key = |state: &State| bytes(state).windows(11).any(|part| part == b"PRIVATE KEY");
    assert!(has_key(&state) && !has_key(&state.without_authorities()));
    // These records survive a snapshot of our own and a new archive in Consul's format.
    let mut image = Vec::new();
    state.write_snapshot(&mut image).unwrap();
    let store = Store::default();
    store.restore(&mut &image[..]).unwrap();
    let (again, still) = State::read_consul(&mut &bytes(&store.state())[..], 1).unwrap();
    assert_eq!((again.authorities(), still), (state.authorities(), Idle::default()));
    assert_eq!(bytes(&again), bytes(&state));
}

#[test]
fn an_authority_whose_key_is_elsewhere_is_left_out() {
    let mut archive = bytes(&state_of(&vector("acl-and-mesh.tgz")).0);
    let provider = b"\xa8Provider\xa6consul";
    let at = archive.windows(provider.len()).position(|part| part == provider).unwrap();
    archive.splice(at..at + provider.len(), *b"\xa8Provider\xa5vault");
    let (state, idle) = State::read_consul(&mut &archive[..], 1).unwrap();
    assert_eq!(idle.not_held, Counts::from([("Connect CA whose key is in Vault or at AWS".to_owned(), 1)]));
    assert!(state.authorities().is_empty() && !state.has_ca_configuration() && state.intentions().len() == 1);
}

#[test]
fn acls_of_consul_apply_here() {
    let (state, idle) = state_of(&vector("acl.tgz"));
    assert_eq!(idle.kept, Counts::new());
    let acl = state.acl();
    let names = |links: Option<Vec<AclLink>>| links.into_iter().flatten().map(|link| link.name).collect::<Vec<_>>();
    let reader = acl.shown_token(acl.token("aaaaaaaa-0000-4000-8000-000000000002").unwrap());
    assert_eq!((names(reader.policies), names(reader.roles)), (vec![], vec!["readers".to_owned()]));
    let local = acl.token_by_accessor("bbbbbbbb-0000-4000-8000-000000000003").unwrap();
    assert_eq!(local.expiration_time.unwrap().since(local.create_time), Nanos(600_000_000_000));
    assert!(local.local && acl.has_manager() && acl.token("anonymous").is_some());
    let old = acl.token("old-secret").unwrap();
    assert_eq!((old.kind.as_str(), old.rules.as_str()), ("client", "key \"a\" { policy = \"write\" }"));
    let role = acl.roles.by_name("readers").unwrap();
    assert_eq!(role.service_identities.as_ref().unwrap()[0].service_name, "web");
    assert_eq!(acl.policies.by_name("reader").unwrap().datacenters, Some(vec!["dc1".into()]));
    let method = acl.auth_method("ci").unwrap();
    assert_eq!(method.config.as_ref().unwrap()["BoundIssuer"], "ci");
    assert_eq!(acl.rules_of_method("ci").next().unwrap().bind_name, "${value.job}");
    assert!(state.bootstrap_index() > 0 && state.auth_methods_index() > state.bootstrap_index());
}

/// The first version that had ACLs wrote these files. Do not regenerate them.
#[test]
fn snapshots_and_log_entries_with_acls_are_read_for_ever() {
    let (state, _) = state_of(&vector("acl.tgz"));
    let store = Store::default();
    store.restore(&mut &vector("acl.lcts")[..]).unwrap();
    assert_eq!(bytes(&store.state()), bytes(&state));
    let store = Store::default();
    let done = Outcome::decode(&store.apply(5, 1, &vector("acl.entry"))).unwrap();
    assert_eq!(done, Outcome::default());
    let state = store.state();
    let acl = state.acl();
    assert_eq!((acl.tokens().count(), acl.policies.iter().count(), acl.roles.iter().count()), (5, 2, 1));
    assert_eq!((acl.auth_methods().count(), acl.binding_rules().count(), state.bootstrap_index()), (1, 1, 5));
    assert_eq!(acl.token_by_accessor(ANONYMOUS).unwrap().secret_id, "anonymous");
}

/// Versions without ACLs stored the ACL records of an archive without decoding them.
#[test]
fn acls_stored_without_decoding_are_used() {
    let (archive, _) = state_of(&vector("acl.tgz"));
    let mut bytes_of = Vec::new();
    msgpack::append(&mut bytes_of, &**archive.acl().token(MASTER).unwrap()).unwrap();
    let opaque = [OpaqueRecord { kind: acl::TOKEN, value: bytes_of.into() }];
    let mut image = Vec::new();
    State { opaque: opaque.into(), ..State::default() }.write_snapshot(&mut image).unwrap();
    let store = Store::default();
    store.restore(&mut &image[..]).unwrap();
    let state = store.state();
    assert_eq!(state.acl().token(MASTER), archive.acl().token(MASTER));
    // A token can already manage the ACLs, so they must not be bootstrapped again.
    assert!(state.bootstrap_index() > 0 && state.opaque.is_empty());
}

/// Earlier versions stored configuration entries without decoding them. Entries of unknown kinds are still stored that
/// way.
#[test]
fn entries_stored_without_decoding_are_used() {
    let entry = |kind: &str| {
        let request = ConfigEntryRequest { entry: ConfigEntry::named(kind, "a"), ..<_>::default() };
        OpaqueRecord { kind: CONFIG_ENTRY, value: msgpack::to_vec(&request).unwrap().into() }
    };
    let opaque =
        [entry("service-defaults"), entry("proxy-defaults"), entry("api-gateway"), entry("service-intentions")];
    let before = State { opaque: opaque.clone().into(), ..State::default() };
    let mut image = Vec::new();
    before.write_snapshot(&mut image).unwrap();
    let store = Store::default();
    store.restore(&mut &image[..]).unwrap();
    let (archive, idle) = State::read_consul(&mut &bytes(&before)[..], 1).unwrap();
    assert_eq!(idle.kept, Counts::from([("configuration entry of the kind api-gateway".to_owned(), 1)]));
    // Only a restore gives intentions their effect.
    for (state, kept) in [(&*store.state(), &opaque[2..]), (&archive, &opaque[2..3])] {
        let kinds: Vec<&str> = state.config_entries("").map(|entry| entry.kind()).collect();
        assert_eq!((kinds, &*state.opaque), (vec!["proxy-defaults", "service-defaults"], kept));
    }
}

/// Consul since 1.14 writes some of these records whenever the service mesh is on, which is the default.
#[test]
fn an_archive_of_a_newer_consul_is_read() {
    let ours = bytes(&state_of(&vector("catalog.tgz")).0);
    let mut archive = ours.clone();
    for (kind, record) in [
        (31, json!({"Key": "virtual-ips", "Value": "true", "CreateIndex": 5, "ModifyIndex": 5})),
        (32, json!({"Service": {"ServiceName": {"Name": "web"}, "Peer": ""}, "IP": "240.0.0.1"})),
        (REGISTRATION, json!({"Node": "ext", "Address": "192.0.2.1", "PeerName": "east"})),
        (REGISTRATION, json!({"Node": "new", "Address": "192.0.2.2", "Locality": null})),
    ] {
        archive.push(kind);
        msgpack::append(&mut archive, &record).unwrap();
    }
    let (state, idle) = State::read_consul(&mut &archive[..], 1).unwrap();
    let left_out = ["registration of another cluster", "system metadata", "virtual address of a service"];
    assert_eq!(idle.not_held, left_out.map(|name| (name.to_owned(), 1)).into());
    assert_eq!(state.node("ext").unwrap().node.address, "10.0.0.9", "ours, not that of the same name");
    assert_eq!(state.node("new").unwrap().node.address, "192.0.2.2");
    archive.extend([99, 0x80]);
    assert!(matches!(State::read_consul(&mut &archive[..], 1), Err(ArchiveStateError::Kind { kind: 99, .. })));
}

#[test]
fn a_written_archive_gives_the_same_state() {
    let (state, _) = state_of(&vector("catalog.tgz"));
    let ours = bytes(&state);
    let (again, idle) = State::read_consul(&mut &ours[..], 1).unwrap();
    assert_eq!((bytes(&again), idle.not_held.len()), (ours, 0));
}

/// Consul refuses an archive with a tombstone that has no name.
#[test]
fn deleting_all_keys_leaves_no_tombstone_without_a_name() {
    let store = Store::default();
    set(&store, 1, "a");
    let request = KvsRequest { op: "delete-tree".into(), ..KvsRequest::default() };
    store.apply(2, 2000, &Command::Kvs(request).encode().unwrap());
    assert_eq!(store.state().kv_tree("").0, 2);
    assert_eq!(State::read_consul(&mut &bytes(&store.state())[..], 1).unwrap().0.tombstones.len(), 0);
}

/// Consul compares the names of nodes exactly, but ignores the case when it looks for the service of a check.
#[test]
fn checks_have_the_current_node_name_and_find_their_service() {
    let store = Store::default();
    let node = |name: &str| RegisterRequest { node: name.into(), address: "10.0.0.1".into(), ..<_>::default() };
    let service = NodeService { id: "web-1".into(), service: "web".into(), ..<_>::default() };
    let check = HealthCheck { check_id: "c".into(), service_id: "web-1".into(), ..<_>::default() };
    let first = RegisterRequest { service: Some(service), check: Some(check), ..node("DB1") };
    for (index, request) in [first, node("db1")].into_iter().enumerate() {
        let command = Command::Register(Box::new(request)).encode().unwrap();
        assert_eq!(Outcome::decode(&store.apply(index as u64 + 1, 1, &command)).unwrap().error, "");
    }
    let mut archive = bytes(&store.state());
    let positions = |archive: &[u8], text: &[u8]| {
        archive
            .windows(text.len())
            .enumerate()
            .filter(|(_, bytes)| *bytes == text)
            .map(|(at, _)| at)
            .collect::<Vec<_>>()
    };
    assert!(positions(&archive, b"DB1").is_empty());
    let last = *positions(&archive, b"web-1").last().unwrap();
    archive[last] = b'W';
    let (state, _) = State::read_consul(&mut &archive[..], 1).unwrap();
    assert_eq!(state.node("db1").unwrap().checks.get("c").unwrap().to_model().service_id, "web-1");
}

#[test]
fn archives_cut_within_a_record_are_refused() {
    let ours = bytes(&state_of(&vector("catalog.tgz")).0);
    let mut whole = 0;
    for end in 0..ours.len() {
        whole += usize::from(State::read_consul(&mut &ours[..end], 1).is_ok());
    }
    assert!(whole < 60, "only cuts between records look whole, and the archive's sums notice those: {whole}");
}

fn restore(store: &Store, index: u64, piece: RestorePiece) -> Outcome {
    Outcome::decode(&store.apply(index, 1, &Command::Restore(piece).encode().unwrap())).unwrap()
}

fn pieces(state: &State, count: usize) -> Vec<RestorePiece> {
    let mut out = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    state.write_snapshot(&mut out).unwrap();
    let bytes = out.finish().unwrap();
    let chunks: Vec<_> = bytes.chunks(bytes.len().div_ceil(count)).collect();
    let last = chunks.len() - 1;
    let piece = |(number, bytes): (usize, &&[u8])| RestorePiece {
        id: "r".into(),
        number: number as u64,
        last: number == last,
        octets: bytes.to_vec().into(),
    };
    chunks.iter().enumerate().map(piece).collect()
}

fn set(store: &Store, index: u64, key: &str) {
    let dir_ent = DirEntry { key: key.into(), ..DirEntry::default() };
    let request = KvsRequest { op: "set".into(), dir_ent, ..KvsRequest::default() };
    store.apply(index, 1, &Command::Kvs(request).encode().unwrap());
}

#[tokio::test]
async fn a_restore_takes_effect_with_its_last_piece() {
    let store = Store::default();
    set(&store, 3, "mine");
    let pieces = pieces(&state_of(&vector("catalog.tgz")).0, 3);
    let (last, first) = pieces.split_last().unwrap();
    for (n, piece) in first.iter().enumerate() {
        assert_eq!(restore(&store, 4 + n as u64, piece.clone()).error, "");
    }
    assert!(store.state().kv("mine").1.is_some() && store.state().node("ext").is_none());
    store.has_read("r", 2).await;
    store.has_read("another one", 7).await;
    // A raft snapshot in the middle of a restore contains the pieces that have arrived.
    let mut image = Vec::new();
    store.state().write_snapshot(&mut image).unwrap();
    store.restore(&mut &image[..]).unwrap();
    assert!(restore(&store, 6, last.clone()).done);
    let state = store.state();
    assert!(state.kv("mine").1.is_none() && state.node("ext").is_some() && state.staged.is_none());
    // The greatest index in the archive is 20, while raft is only at 6.
    assert_eq!(state.restored_index(), 21);
    set(&store, 7, "new");
    assert_eq!(store.state().kv("new").1.unwrap().modify_index, 22);
    let mut image = Vec::new();
    store.state().write_snapshot(&mut image).unwrap();
    store.restore(&mut &image[..]).unwrap();
    set(&store, 8, "newer");
    assert_eq!(store.state().kv("newer").1.unwrap().modify_index, 23);
}

#[test]
fn a_piece_keeps_its_format_and_is_not_copied_out_of_its_command() {
    let stored = b"\xde\x00\x03\xa2Id\xa1r\xa6Number\x02\xa6Octets\xa3abc";
    let piece = RestorePiece { id: "r".into(), number: 2, last: false, octets: "abc".into() };
    let command = bytes::Bytes::from(Command::Restore(piece.clone()).encode().unwrap());
    assert_eq!(command[2..], stored[..]);
    let Ok(Command::Restore(decoded)) = Command::decode_shared(&command) else { panic!("it is no piece") };
    assert_eq!(decoded, piece);
    assert!(command.as_ptr_range().contains(&decoded.octets.as_ptr()));
    for end in 0..command.len() {
        assert!(Command::decode_shared(&command.slice(..end)).is_err(), "cut at {end}");
    }
}

#[test]
fn a_restore_that_was_interrupted_or_is_damaged_changes_nothing() {
    let store = Store::default();
    set(&store, 1, "mine");
    let mut pieces = pieces(&state_of(&vector("catalog.tgz")).0, 3);
    restore(&store, 2, pieces[0].clone());
    let other = RestorePiece { id: "other".into(), ..pieces[0].clone() };
    restore(&store, 3, other);
    assert!(restore(&store, 4, pieces[1].clone()).error.contains("interrupted"));
    let mut damaged = pieces[1].octets.to_vec();
    damaged[20] ^= 0xff;
    pieces[1].octets = damaged.into();
    for (n, piece) in pieces.iter().enumerate() {
        let outcome = restore(&store, 5 + n as u64, piece.clone());
        assert_eq!(outcome.error.is_empty(), !piece.last, "{}", outcome.error);
    }
    assert!(store.state().kv("mine").1.is_some() && store.state().node("ext").is_none());
    // Later commands still work.
    let request = RegisterRequest { node: "n".into(), address: "1.2.3.4".into(), ..RegisterRequest::default() };
    store.apply(9, 1, &Command::Register(request.into()).encode().unwrap());
    assert!(store.state().node("n").is_some());
}

proptest! {
    #[test]
    fn no_bytes_cause_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        let _ = State::read_consul(&mut &bytes[..], 1);
        let with_header = [b"\x81\xa9LastIndex\x05", &bytes[..]].concat();
        let _ = State::read_consul(&mut &with_header[..], 1);
    }
}
