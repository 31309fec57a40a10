//! Random steps: the catalog follows them, and the index changes no result.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
// The prelude has a trait of this name.
use crate::rand::Rng;

#[derive(Clone, Debug)]
enum Step {
    Register(u8, u8),
    Deregister(u8),
    Check(u8, u8),
    DropCheck(u8),
    Report(u8, u8, u8),
    Sync,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0u8..6, 0u8..4).prop_map(|(id, checks)| Step::Register(id, checks)),
        (0u8..6).prop_map(Step::Deregister),
        (0u8..8, 0u8..7).prop_map(|(id, service)| Step::Check(id, service)),
        (0u8..8).prop_map(Step::DropCheck),
        (0u8..8, 0u8..3, 0u8..90).prop_map(|(id, health, len)| Step::Report(id, health, len)),
        Just(Step::Sync),
    ]
}

proptest! {
    /// Any steps in any order with little memory: nothing panics, and full syncs make the catalog equal to our state.
    #[test]
    fn the_catalog_follows(steps in proptest::collection::vec(step(), 1..60)) {
        let mut memory = Memory::new(4, 6, 2500);
        let mut local = memory.local();
        let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
        let mut now = at(0);
        for step in steps {
            now += Duration::from_secs(1);
            match step {
                Step::Register(id, checks) => {
                    let (id, checks) = (format!("s{id}"), vec![TTL; checks.into()]);
                    let _ = local.register(now, &mut rng, &ServiceDef { id: &id, checks: &checks, ..web() });
                }
                Step::Deregister(id) => drop(local.deregister(&format!("s{id}"))),
                Step::Check(id, service) => {
                    let service = if service == 6 { String::new() } else { format!("s{service}") };
                    let def = CheckDef { id: &format!("c{id}"), service_id: &service, ..TTL };
                    let _ = local.register_check(now, &mut rng, &def);
                }
                Step::DropCheck(id) => drop(local.deregister_check(&format!("c{id}"))),
                Step::Report(id, health, len) => {
                    if let Some(index) = local.check_index(&format!("c{id}")) {
                        let health = [Health::Passing, Health::Warning, Health::Critical][usize::from(health)];
                        let text = "é".repeat(len.into());
                        local.report(now, &mut rng, index, health, &Output::Parts(&[&text]));
                        let whole = text.starts_with(local.check_at(index).unwrap().output());
                        prop_assert!(whole);
                    }
                }
                Step::Sync => run(now, &mut sync, &mut local, &mut rng, &mut server),
            }
        }
        // In the worst case, every entry that found no slot needs a full sync.
        for _ in 0..30 {
            sync.on_command(now);
            run(now, &mut sync, &mut local, &mut rng, &mut server);
        }
        let ours: BTreeSet<String> = local.services().map(|service| service.id().to_string()).collect();
        prop_assert_eq!(ours, server.services.keys().cloned().collect::<BTreeSet<_>>());
        let ours: BTreeSet<(String, String)> =
            local.checks().map(|check| (check.id().to_string(), check.health().as_str().to_string())).collect();
        let theirs: BTreeSet<(String, String)> =
            server.checks.iter().map(|(id, check)| (id.clone(), check["Status"].as_str().unwrap().into())).collect();
        prop_assert_eq!(ours, theirs);
    }
}

/// The tables have several groups of the index, and fill up now and then.
#[cfg(feature = "index")]
#[test]
fn the_index_changes_no_result() {
    let mut index = <LocalIndex as zerocopy::FromZeros>::new_zeroed();
    agent_seeds::each(0..4, |seed| {
        let (mut plain, mut indexed) = (Memory::new(140, 200, 1 << 20), Memory::new(140, 200, 1 << 20));
        let mut sides = [plain.local(), indexed.local()]
            .map(|local| (local, Sync::new(at(0), FULL), Rng::from_seed(&[1; 32]), Server::default()));
        assert!(sides[1].0.use_index(&mut index));
        let mut choice = Rng::from_seed(&[seed; 32]);
        for second in 0..2000 {
            let (now, step, checks) = (at(second), choice.below(12), vec![TTL; choice.below(3)]);
            let (service, check) = (format!("s{}", choice.below(200)), format!("c{}", choice.below(100)));
            let seen = sides.each_mut().map(|(local, sync, rng, server)| {
                let result = match step {
                    0..5 => local.register(now, rng, &ServiceDef { id: &service, checks: &checks, ..web() }),
                    5 => local.deregister(&service),
                    6 => local.register_check(now, rng, &CheckDef { id: &check, service_id: &service, ..TTL }),
                    7 => local.register_check(now, rng, &CheckDef { id: &check, ..TTL }),
                    8 => local.deregister_check(&check),
                    9 => crate::checks::ttl::update(now, rng, local, &check, Health::Passing, &service),
                    _ => Ok(()),
                };
                let due = local.due_check(now).inspect(|&index| local.unschedule(index));
                while step > 9 && call(now, sync, local, rng, server) {}
                for owner in ["", &service] {
                    let found: BTreeSet<&str> = local.checks_of(owner).map(|check| check.id()).collect();
                    let all = local.checks().filter(|check| check.service_id() == owner);
                    assert_eq!(found, all.map(|check| check.id()).collect());
                }
                let in_sync = local.checks().filter(Check::in_sync).count();
                (result, due, local.next_due(), in_sync, server.services.len(), server.checks.len())
            });
            assert_eq!(seen[0], seen[1], "seed {seed}, second {second}");
        }
        assert_eq!(sides[0].3.services, sides[1].3.services);
        assert_eq!(sides[0].3.checks, sides[1].3.checks);
        assert!(sides[1].0.services().count() > 64);
    });
}
