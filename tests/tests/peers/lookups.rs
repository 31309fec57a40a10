//! The resolver of the packages, and that of the system, with real DNS servers and broken ones.

use agent_tests::{Result, lookups::Subject, subject::Program};

fn with(resolver: &str, scenario: impl FnOnce(Subject<'_>) -> Result<()>) -> Result<()> {
    scenario(Subject { program: &Program::Lictor.program()?, resolver })
}

#[test]
fn the_builtin_resolver_finds_what_curl_finds() -> Result<()> {
    with("builtin", |subject| subject.finds_what_curl_finds())
}

#[test]
fn the_systems_resolver_finds_what_curl_finds() -> Result<()> {
    with("system", |subject| subject.finds_what_curl_finds())
}

#[test]
fn a_udp_check_takes_an_address_with_a_route() -> Result<()> {
    with("builtin", |subject| subject.sends_datagrams_to_an_address_with_a_route())
}

#[test]
fn silent_dns_delays_only_the_lookups_of_the_builtin_resolver() -> Result<()> {
    with("builtin", |subject| subject.is_not_held_up_by_silent_dns())
}

#[test]
fn silent_dns_delays_only_the_lookups_of_the_systems_resolver() -> Result<()> {
    with("system", |subject| subject.is_not_held_up_by_silent_dns())
}

#[test]
fn damaged_responses_cause_no_panic() -> Result<()> {
    with("builtin", |subject| subject.survives_damaged_responses())
}
