//! The instances at a site.

use super::*;

const SITES: [&str; 4] = ["", "acme", "Acme", "acme-2"];

fn places<'a>(instances: impl Iterator<Item = (&'a NodeEntry, &'a ServiceRecord)>) -> Vec<(String, String)> {
    instances.map(|(node, service)| (node.node.node.clone(), service.id().to_owned())).collect()
}

proptest! {
    #[test]
    fn the_index_follows_nodes_that_move_and_go(
        steps in proptest::collection::vec((0..5, 0..4, 0..SITES.len(), 0..2), 1..40),
    ) {
        let mut bench = Bench::default();
        for (kind, number, site, id) in steps {
            let (name, id) = (format!("n{number}"), format!("web-{id}"));
            let node_meta = Some([("site".to_owned(), SITES[site].to_owned())].into());
            let moved = RegisterRequest { node_meta, ..node(&name, "") };
            let instance = NodeService { id: id.clone(), service: "web".into(), ..<_>::default() };
            bench.ok(match kind {
                0 => Command::Deregister(DeregisterRequest { node: name, ..<_>::default() }),
                1 => Command::Deregister(DeregisterRequest { node: name, service_id: id, ..<_>::default() }),
                2 => register(moved),
                _ => register(RegisterRequest { service: Some(instance), ..moved }),
            });
            let state = bench.store.state();
            for site in SITES {
                let all = state.instances("web").1;
                let expected = places(all.filter(|(node, _)| node.site().eq_ignore_ascii_case(site)));
                prop_assert_eq!(places(state.instances_at("Web", site)), expected);
            }
        }
    }
}
