//! Asks the other servers for their time. The leader's answer says how far the history is recorded, and all of them whether
//! this server's clock is wrong.

use std::time::Duration;

use agent_base::{
    model::{Empty, TimeReply},
    msgpack,
    time::unix_millis,
};
use agent_rpc::Pool;
use agent_server::server::Server;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

/// Time between two rounds, and the timeout of an answer.
const INTERVAL: Duration = Duration::from_secs(2);
/// Clocks that are more seconds apart differ. The time of an answer is far below that.
const TOLERANCE: i64 = 10;

/// Runs for ever.
pub(super) async fn run(server: &Server) {
    loop {
        sleep(INTERVAL).await;
        let Some(own) = server.own_member() else { continue };
        let own_id = own.tag("id").unwrap_or_default();
        let mut questions = JoinSet::new();
        for other in server.consensus().configuration().0 {
            if !other.id.eq_ignore_ascii_case(own_id) {
                questions.spawn(ask(server.clone(), other.address));
            }
        }
        let offsets: Vec<i64> = questions.join_all().await.into_iter().flatten().collect();
        let known = server.clock_error();
        // It is published in gossip, so it does not follow every second.
        let steady = |new: i64| known.filter(|old| (new - old).abs() <= TOLERANCE / 2).unwrap_or(new);
        server.set_clock_error(error(offsets).map(steady));
    }
}

/// Returns by how many seconds this server's clock is ahead of the one at `address`. Servers of 0.2.0 do not answer.
async fn ask(server: Server, address: std::net::SocketAddr) -> Option<i64> {
    let asked = Instant::now();
    let reply = timeout(INTERVAL, call(server.pool(), address)).await.ok()??;
    // Under a leader of 0.2.0, that is only the other server's clock.
    if !server.store().state().history().is_format_1() {
        server.note_recorded(reply.recorded);
    }
    // After a pause of this process, an old answer may be waiting.
    (asked.elapsed() <= INTERVAL).then(|| (unix_millis() as i64).saturating_sub_unsigned(reply.unix_millis) / 1000)
}

async fn call(pool: &Pool, address: std::net::SocketAddr) -> Option<TimeReply> {
    let args = msgpack::to_vec(&Empty {}).ok()?;
    msgpack::from_slice(&pool.call(address, "Status.Time", &args).await.ok()?).ok()
}

/// Returns the median of the offsets to the other servers, unless this one agrees with a majority.
fn error(offsets: Vec<i64>) -> Option<i64> {
    let (agreeing, mut differing): (Vec<i64>, Vec<i64>) = offsets.iter().partition(|offset| offset.abs() <= TOLERANCE);
    differing.sort_unstable();
    (differing.len() > agreeing.len()).then(|| differing[differing.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_wrong_unless_a_majority_agrees_with_it() {
        assert_eq!([vec![], vec![1, -2], vec![0, -3600]].map(error), [None; 3]);
        assert_eq!(error(vec![3600, 3601]), Some(3601));
        assert_eq!(error(vec![-90]), Some(-90), "nobody knows which of two is right");
    }
}
