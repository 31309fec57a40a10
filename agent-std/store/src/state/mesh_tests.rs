//! Tests of the store's part in the service mesh: its formats, and the order of intentions.

use std::{sync::Arc, time::Duration};

use agent_base::{
    ca_config::CaConfig,
    model::{ByteString, GoTime, Intention, IntentionName, IntentionRequest, Map},
    msgpack,
};
use flate2::{Compression, write::GzEncoder};

use super::{
    AuthorityChange, RestorePiece, State, Store,
    command::{Command, Outcome},
    consul::{INTENTION, OpaqueRecord},
};
use crate::authority::Authority;

fn rule(id: &str, source: &str, destination: &str) -> Intention {
    let (source_ns, destination_ns) = ("default".into(), "default".into());
    let (source_name, destination_name, action) = (source.into(), destination.into(), "deny".into());
    let rule =
        Intention { id: id.into(), source_ns, source_name, destination_ns, destination_name, action, ..<_>::default() };
    Intention { precedence: rule.precedence_of_names(), ..rule }
}

fn written(op: &str, intention: Intention) -> Vec<u8> {
    let request =
        IntentionRequest { op: op.into(), intention: Some(intention), token: "secret".into(), ..<_>::default() };
    Command::Intention(Box::new(request)).encode().unwrap()
}

fn error(store: &Store, index: u64, command: &[u8]) -> String {
    Outcome::decode(&store.apply(index, 1000, command)).unwrap().error
}

fn time(seconds: u64) -> GoTime {
    GoTime::from_unix(Duration::from_secs(seconds))
}

fn full_rule() -> Intention {
    Intention {
        description: "why".into(),
        source_type: "consul".into(),
        meta: Some(Map::from([("a".into(), "b".into())])),
        created_at: time(1),
        updated_at: time(2),
        hash: Some(ByteString(vec![9])),
        ..rule("i", "web", "db")
    }
}

fn change() -> AuthorityChange {
    let authority = |number: u8| Authority {
        cluster: "c".into(),
        certificate: ByteString(vec![number]),
        key: ByteString(vec![number + 10]),
        begins: time(1),
        ends: time(100),
        ..Authority::default()
    };
    let authorities =
        vec![authority(1), Authority { published: Some(time(3)), ..authority(2) }, authority(3).retire(time(4))];
    AuthorityChange { index: 0, config: Some(CaConfig::new([("LeafCertTTL".into(), "9h".into())])), authorities }
}

/// Never change these files: every later version must read them.
#[test]
fn formats_of_the_first_version_stay_readable() {
    let (from_log, from_snapshot) = (Store::default(), Store::default());
    assert_eq!(error(&from_log, 7, include_bytes!("../../vectors/snapshot/intention.entry")), "");
    assert_eq!(error(&from_log, 8, include_bytes!("../../vectors/snapshot/authorities.entry")), "");
    from_snapshot.restore(&mut &include_bytes!("../../vectors/snapshot/mesh.lcts")[..]).unwrap();
    for state in [from_log.state(), from_snapshot.state()] {
        assert_eq!(state.intentions(), [&Intention { create_index: 7, modify_index: 7, ..full_rule() }]);
        let wanted = change().authorities.into_iter().map(|authority| Authority { create_index: 8, ..authority });
        assert!(state.authorities().iter().map(|known| (**known).clone()).eq(wanted));
        assert_eq!(Some(state.ca_configuration().config), change().config);
        assert_eq!((state.intentions_index(), state.authorities_index()), (7, 8));
    }
}

/// Earlier versions kept the intentions of Consul's archives without reading them.
#[test]
fn intentions_that_were_only_kept_apply_now() {
    let kept = Intention { modify_index: 19, ..full_rule() };
    let opaque = [OpaqueRecord { kind: INTENTION, value: msgpack::to_vec(&kept).unwrap().into() }].into();
    let (mut image, store) = (Vec::new(), Store::default());
    State { opaque, ..State::default() }.write_snapshot(&mut image).unwrap();
    store.restore(&mut &image[..]).unwrap();
    let state = store.state();
    assert_eq!((state.intentions(), state.intentions_index(), state.opaque.len()), (vec![&kept], 19, 0));
}

#[test]
fn a_change_of_the_authority_needs_the_latest_index() {
    let (store, command) = (Store::default(), Command::Authorities(Box::new(change())).encode().unwrap());
    assert_eq!(error(&store, 1, &command), "");
    assert_eq!(error(&store, 2, &command), "the authority was changed at the same time: try again");
}

/// A server that replays a restore and one that has loaded an earlier version's snapshot must accept the same change.
#[test]
fn the_index_of_the_authority_is_the_same_after_a_restore_of_any_version() {
    let known = Authority { create_index: 4, ..change().authorities.remove(0) };
    let before = State { authorities: [known.into()].into(), ..State::default() };
    let mut packed = GzEncoder::new(Vec::new(), Compression::none());
    State::default().write_snapshot(&mut packed).unwrap();
    let piece = RestorePiece { last: true, octets: packed.finish().unwrap().into(), ..RestorePiece::default() };
    let replayed = Store { state: Arc::new(before.clone()).into(), ..Store::default() };
    assert_eq!(error(&replayed, 9, &Command::Restore(piece).encode().unwrap()), "");
    let mut loaded = before;
    loaded.indexes.restored = 9;
    assert_eq!((replayed.state().authorities_index(), loaded.authorities_index()), (9, 9));
    assert_eq!(replayed.state().authorities(), loaded.authorities());
}

#[test]
fn two_intentions_never_have_the_same_names() {
    let store = Store::default();
    let command = written("create", rule("1", "web", "db"));
    assert!(!command.windows(6).any(|part| part == b"secret"));
    assert_eq!(error(&store, 1, &command), "");
    assert_eq!(error(&store, 2, &written("create", rule("2", "*", "DB"))), "");
    assert_eq!(error(&store, 3, &written("create", rule("3", "*", "*"))), "");
    assert_eq!(error(&store, 4, &written("create", rule("4", "web", "dba"))), "");
    assert!(error(&store, 5, &written("update", rule("2", "WEB", "db"))).starts_with("duplicate intention found"));
    let to = |name: &str| {
        let name = IntentionName { namespace: "default".into(), name: name.into() };
        store.state().intentions_to(&name).iter().map(|rule| rule.id.clone()).collect::<String>()
    };
    assert_eq!([to("Db"), to("d"), to("*")], ["123", "3", "3"], "a refused change leaves the intention as it was");
    // The former names are free after a change.
    assert_eq!(error(&store, 6, &written("update", rule("1", "web", "d"))), "");
    assert_eq!(error(&store, 7, &written("update", rule("2", "WEB", "db"))), "");
    assert_eq!(error(&store, 8, &written("delete", rule("3", "", ""))), "");
    assert_eq!([to("db"), to("d")], ["2", "1"]);
    assert_eq!(store.state().intention("1").map(|rule| (rule.create_index, rule.modify_index)), Some((1, 6)));
}
