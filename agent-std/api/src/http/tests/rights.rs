//! Tests that the table of rights has all endpoints. `tests/tests/servers/acls.rs` tests that its lines are correct.

use crate::http::router::{Route, TABLE, route};

#[test]
fn the_table_of_rights_has_every_endpoint() {
    let endpoints = TABLE.iter().flat_map(|(path, methods, _)| methods.iter().map(|method| (*method, *path)));
    let mut missing: Vec<_> = endpoints.collect();
    for line in include_str!("rights.txt").lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split(' ').skip(1);
        let (method, target) = (words.next().unwrap(), words.next().unwrap());
        let path = target.split('?').next().unwrap();
        let Route::Found { methods, rest, .. } = route(path, false) else { panic!("there is no endpoint for {line}") };
        assert!(methods.contains(&method), "the endpoint has another method: {line}");
        let endpoint = (method, path.strip_suffix(&*rest).unwrap());
        missing.retain(|other| *other != endpoint);
    }
    assert!(missing.is_empty(), "rights.txt needs a line for each of {missing:?}");
}
