//! Which token each call of anti-entropy carries.

use super::*;

/// The calls of a sync under way had the old tokens, so what was refused must be sent again.
#[test]
fn new_tokens_during_a_full_sync_start_another_one() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    local.register(at(0), &mut rng, &web()).unwrap();
    server.errors.insert("Register", "Permission denied".into());
    // Two reads, and the registrations of the node and the service.
    for _ in 0..4 {
        assert!(call(at(0), &mut sync, &mut local, &mut rng, &mut server));
    }
    server.errors.clear();
    sync.on_tokens(at(0));
    assert!(!call(at(0), &mut sync, &mut local, &mut rng, &mut server), "this sync is over");
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    assert!(server.services.contains_key("web-1"));
    assert!(sync.due(&local, at(0)) >= at(60));
}

/// Calls about the node carry the node's token, calls about a service its own token or the default one.
#[test]
fn every_call_has_its_token() {
    let mut memory = Memory::new(2, 2, 4096);
    let mut local = memory.local();
    let (mut rng, sync) = (Rng::from_seed(&[1; 32]), Sync::new(at(0), FULL));
    local.register(at(0), &mut rng, &web()).unwrap();
    local.register(at(0), &mut rng, &ServiceDef { id: "b", token: "of-b", checks: &[], ..web() }).unwrap();
    let us = Identity { token: "of-node", default_token: "of-all", ..us() };
    for (call, wanted) in [
        (Call::Services, "of-node"),
        (Call::Node, "of-node"),
        (Call::Push(0), "of-all"),
        (Call::Push(1), "of-b"),
        (Call::Drop(0), "of-node"),
        (Call::Drop(1), "of-b"),
    ] {
        let mut out = [0; 2048];
        let mut w = Writer::new(&mut out);
        sync.emit(&mut w, call, &us, &mut local);
        let len = w.finish().unwrap();
        let has = |token: &&str| out[..len].windows(token.len()).any(|part| part == token.as_bytes());
        let found: Vec<&str> = ["of-node", "of-all", "of-b"].into_iter().filter(has).collect();
        assert_eq!(found, [wanted], "{call:?}");
    }
}

/// Whoever registers a check for the service of somebody else must not write it with the owner's token.
#[test]
fn separate_checks_do_not_use_the_token_of_their_service() {
    let mut memory = Memory::new(2, 4, 4096);
    let mut local = memory.local();
    let (mut rng, sync) = (Rng::from_seed(&[1; 32]), Sync::new(at(0), FULL));
    let us = Identity { token: "of-node", default_token: "of-all", ..us() };
    // The token, and the name of the strange check if the call is about it.
    let token_of = |local: &mut Local<'_>, call: Call| {
        let mut out = [0; 2048];
        let mut w = Writer::new(&mut out);
        sync.emit(&mut w, call, &us, local);
        let len = w.finish().unwrap();
        let has = |text: &&str| out[..len].windows(text.len()).any(|part| part == text.as_bytes());
        ["of-node", "of-all", "of-web", "strange"].into_iter().filter(has).collect::<Vec<_>>().join(" ")
    };
    let push = |local: &Local<'_>, id: &str| Call::Push(local.check_index(id).unwrap() as u16 | CHECK);
    let listed = CheckDef { id: "listed", ..TTL };
    let own = ServiceDef { id: "web-1", token: "of-web", checks: &[listed], ..web() };
    local.register(at(0), &mut rng, &own).unwrap();
    let strange = CheckDef { id: "strange", service_id: "web-1", ..TTL };
    local.register_separate_check(at(0), &mut rng, &strange).unwrap();
    let (first, second) = (push(&local, "listed"), push(&local, "strange"));
    assert_eq!([token_of(&mut local, first), token_of(&mut local, second)], ["of-web", "of-all strange"]);
    assert_eq!(token_of(&mut local, Call::Push(0)), "of-web", "this call does not carry the strange check either");

    // Replaced by somebody without a token, a check of the service loses its token. The owner can get it back.
    local.register_separate_check(at(0), &mut rng, &CheckDef { id: "listed", ..strange }).unwrap();
    assert_eq!(token_of(&mut local, first), "of-all");
    local.register_check(at(0), &mut rng, &CheckDef { id: "listed", ..strange }).unwrap();
    assert_eq!(token_of(&mut local, first), "of-web");
    // A check is removed with the token that has registered it.
    local.deregister_check("listed").unwrap();
    local.deregister_check("strange").unwrap();
    let drops = [first, second].map(|call| match call {
        Call::Push(key) => token_of(&mut local, Call::Drop(key)),
        other => panic!("{other:?}"),
    });
    assert_eq!(drops, ["of-web", "of-node strange"]);
}
