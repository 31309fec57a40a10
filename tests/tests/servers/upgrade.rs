//! A secure cluster of 0.1.0 is upgraded server by server under writes, as the manual says.

use std::path::Path;

use agent_tests::{
    Result,
    cluster::Cluster,
    released::V0_1,
    upgrade::{Upgrade, rest_of_line},
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn shows_the_versions(upgrade: &Upgrade) -> Result<()> {
    let waiting = upgrade.running(&upgrade.old).join(", ");
    let upgraded = upgrade.running(&upgrade.new).join(", ");
    let versions = match (waiting.as_str(), upgraded.as_str()) {
        (_, "") => vec!["lictor 0.1.0 on 3 nodes\n".to_owned()],
        ("", _) => vec![format!("lictor {VERSION} on 3 nodes\n")],
        _ => vec![format!("lictor 0.1.0 on {waiting}\n"), format!("lictor {VERSION} on {upgraded}\n")],
    };
    upgrade.status(&upgrade.new, 0, |_, shown| {
        let holding_back = rest_of_line(shown, "To use remote boards, these servers need Lictor 0.2.0: ");
        holding_back == waiting && versions.iter().all(|line| shown.contains(line))
    })?;
    upgrade.status(&upgrade.old, 0, |_, shown| shown.contains("3 passing"))
}

fn upgrade(old: &Path, leader_last: bool) -> Result<()> {
    let mut upgrade = Upgrade::begin(Cluster::secure().release(old).servers(3).start()?)?;
    shows_the_versions(&upgrade)?;
    for _ in 0..3 {
        upgrade.next_server(leader_last)?;
        shows_the_versions(&upgrade)?;
    }
    println!("{} writes were acknowledged", upgrade.has_all_writes()?);
    Ok(())
}

#[test]
fn no_write_is_lost_and_status_shows_the_versions() {
    let old = V0_1.program().unwrap();
    upgrade(&old, true).expect("the leader last");
    upgrade(&old, false).expect("the leader first");
}
