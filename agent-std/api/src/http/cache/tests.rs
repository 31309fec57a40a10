use std::sync::atomic::Ordering;

use agent_base::{BoxFuture, model::QueryMeta, number::AtomicU64};
use agent_rpc::{Caller, Reply};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{updater::MAX_RETRY_PAUSE, *};

/// A mock cluster with one result. Tests change its index. A read that has the current index waits for a higher
/// one.
#[derive(Clone)]
struct Cluster {
    index: watch::Sender<u64>,
    down: watch::Sender<bool>,
    asked: Arc<AtomicU64>,
    padding: usize,
}

impl Cluster {
    fn new(padding: usize) -> Self {
        Cluster { index: watch::channel(5).0, down: watch::channel(false).0, asked: Arc::default(), padding }
    }

    fn asked(&self) -> u64 {
        self.asked.load(Ordering::SeqCst)
    }
}

impl Caller for Cluster {
    fn call(&self, _: &'static str, args: Vec<u8>) -> BoxFuture<'_, Result<Reply, RpcError>> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        let args: Value = msgpack::from_slice(&args).unwrap();
        Box::pin(async move {
            let after = args["MinQueryIndex"].as_u64().unwrap_or(0);
            let (mut index, mut down) = (self.index.subscribe(), self.down.subscribe());
            tokio::select! {
                _ = index.wait_for(|index| *index > after) => {}
                _ = down.wait_for(|down| *down) => {}
            }
            if *self.down.borrow() {
                return Err(RpcError::NoServers);
            }
            let reply = json!({"Index": *self.index.borrow(), "Text": "x".repeat(self.padding)});
            Ok(Reply::new(reply))
        })
    }
}

fn call(name: &str) -> Call {
    let name = name.to_owned();
    let args = move |index: u64, _| msgpack::to_vec(&json!({"Name": name, "MinQueryIndex": index}));
    Call { method: "M", args: Box::new(args) }
}

fn index_of(reply: &[u8]) -> u64 {
    msgpack::from_slice::<QueryMeta>(reply).unwrap().index
}

#[tokio::test(start_paused = true)]
async fn a_followed_entry_is_read_once_and_kept_fresh() {
    let (cluster, cache) = (Cluster::new(0), Cache::default());
    let rpc = Rpc::new(cluster.clone());
    let ask = async |wish: Accepts| cache.read(&rpc, call("a"), Refresh::Followed, &wish).await;
    let (reply, from) = ask(Accepts::default()).await.unwrap();
    assert_eq!((index_of(&reply), from), (5, From { hit: false, age: Duration::ZERO }));
    // `max-age` has no effect here.
    let strict = Accepts { max_age: Some(Duration::ZERO), must_revalidate: true, ..Accepts::default() };
    let (_, from) = ask(strict).await.unwrap();
    assert_eq!(from, From { hit: true, age: Duration::ZERO });
    // A wait ends with the next change, and does not count as a hit.
    let waits = ask(Accepts { min_index: 5, wait: Duration::from_secs(600), ..Accepts::default() });
    let change = async { cluster.index.send_replace(6) };
    let (waited, _) = tokio::join!(waits, change);
    let (reply, from) = waited.unwrap();
    assert_eq!((index_of(&reply), from.hit), (6, false));
    // A wait that times out does not count as a hit either.
    let waits = ask(Accepts { min_index: 6, wait: Duration::from_secs(1), ..Accepts::default() });
    let (reply, from) = waits.await.unwrap();
    assert_eq!((index_of(&reply), from.hit), (6, false));
    assert_eq!(cluster.asked(), 3, "once for each index, and the one that waits now");
    assert_eq!((cache.counts().entries, cache.counts().hits, cache.counts().misses), (1, 1, 3));

    // The age grows while the servers cannot be reached. It is 0 again when they are back.
    cluster.down.send_replace(true);
    sleep(Duration::from_secs(10)).await;
    let (reply, from) = ask(Accepts::default()).await.unwrap();
    assert_eq!((index_of(&reply), from.hit), (6, true));
    assert!(from.age >= Duration::from_secs(9), "{from:?}");
    cluster.down.send_replace(false);
    cluster.index.send_replace(7);
    sleep(MAX_RETRY_PAUSE).await;
    let (reply, from) = ask(Accepts::default()).await.unwrap();
    assert_eq!((index_of(&reply), from), (7, From { hit: true, age: Duration::ZERO }));
}

#[tokio::test(start_paused = true)]
async fn the_first_error_is_returned_but_not_cached() {
    let (cluster, cache) = (Cluster::new(0), Cache::default());
    let rpc = Rpc::new(cluster.clone());
    cluster.down.send_replace(true);
    let ask = || cache.read(&rpc, call("a"), Refresh::Followed, &DEFAULT);
    assert!(matches!(ask().await, Err(RpcError::NoServers)));
    assert_eq!(cache.counts().entries, 0);
    cluster.down.send_replace(false);
    assert!(!ask().await.unwrap().1.hit);
}

/// A mock cluster that answers one read. Then the token is deleted.
#[derive(Default)]
struct Revoked(AtomicU64);

impl Caller for Revoked {
    fn call(&self, _: &'static str, _: Vec<u8>) -> BoxFuture<'_, Result<Reply, RpcError>> {
        let is_first = self.0.fetch_add(1, Ordering::SeqCst) == 0;
        Box::pin(async move {
            if is_first {
                return Ok(Reply::new(json!({"Index": 5})));
            }
            sleep(Duration::from_millis(1)).await;
            Err(RpcError::endpoint("rpc error making call: ACL not found"))
        })
    }
}

#[tokio::test(start_paused = true)]
async fn answers_are_removed_with_their_token() {
    let (cache, rpc) = (Cache::default(), Rpc::new(Revoked::default()));
    let ask = || cache.read(&rpc, call("a"), Refresh::Followed, &DEFAULT);
    assert!(ask().await.is_ok());
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cache.counts().entries, 0);
    assert!(ask().await.is_err());
}

const DEFAULT: Accepts = Accepts {
    min_index: 0,
    wait: Duration::ZERO,
    max_age: None,
    must_revalidate: false,
    stale_if_error: Duration::ZERO,
};

#[tokio::test(start_paused = true)]
async fn a_plain_entry_is_used_up_to_the_maximum_age() {
    let (cluster, cache) = (Cluster::new(0), Cache::default());
    let rpc = Rpc::new(cluster.clone());
    let seconds = Duration::from_secs;
    let ask = async |wish: Accepts| cache.read(&rpc, call("a"), Refresh::Plain, &wish).await.map(|(_, from)| from);
    assert!(!ask(DEFAULT).await.unwrap().hit);
    sleep(seconds(2)).await;
    assert_eq!(ask(DEFAULT).await, Ok(From { hit: true, age: seconds(2) }));
    assert!(ask(Accepts { max_age: Some(seconds(3)), ..DEFAULT }).await.unwrap().hit);
    assert!(!ask(Accepts { max_age: Some(seconds(1)), ..DEFAULT }).await.unwrap().hit);
    assert!(!ask(Accepts { must_revalidate: true, ..DEFAULT }).await.unwrap().hit);
    assert_eq!(cluster.asked(), 3);
    cluster.down.send_replace(true);
    sleep(seconds(5)).await;
    let old = Accepts { max_age: Some(seconds(1)), ..DEFAULT };
    assert!(ask(Accepts { stale_if_error: seconds(4), ..old.clone() }).await.is_err());
    assert_eq!(ask(Accepts { stale_if_error: seconds(6), ..old }).await, Ok(From { hit: true, age: seconds(5) }));
}

#[tokio::test(start_paused = true)]
async fn removed_entries_free_memory_and_end_their_reads() {
    let (cluster, cache) = (Cluster::new(1 << 20), Cache::default());
    let rpc = Rpc::new(cluster.clone());
    for number in 0..100 {
        cache.read(&rpc, call(&number.to_string()), Refresh::Followed, &DEFAULT).await.unwrap();
        sleep(Duration::from_millis(1)).await;
    }
    let counts = cache.counts();
    assert!(counts.octets <= MAX_BYTES && counts.entries == 63, "{counts:?}");
    assert_eq!(counts.evicted, 100 - 63);
    assert!(!cache.read(&rpc, call("0"), Refresh::Followed, &DEFAULT).await.unwrap().1.hit, "it was the oldest");
    assert!(cache.read(&rpc, call("99"), Refresh::Followed, &DEFAULT).await.unwrap().1.hit);
    // Only entries that still exist are read again.
    let asked = cluster.asked();
    cluster.index.send_replace(6);
    sleep(Duration::from_millis(1)).await;
    assert_eq!(cluster.asked() - asked, 63);
}

#[tokio::test(start_paused = true)]
async fn unused_entries_expire() {
    let (cluster, cache) = (Cluster::new(0), Cache::default());
    let rpc = Rpc::new(cluster.clone());
    cache.read(&rpc, call("a"), Refresh::Followed, &DEFAULT).await.unwrap();
    sleep(ENTRY_TTL + Duration::from_secs(1)).await;
    cluster.index.send_replace(6);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cache.counts().entries, 0);
    let asked = cluster.asked();
    cluster.index.send_replace(7);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.asked(), asked);
}

/// A mock of Consul's servers: a blocking read does not end when its token is deleted.
#[derive(Clone)]
struct Consul {
    /// The result of the reads that begin now. `None`: they get no answer until there is one.
    answer: watch::Sender<Option<Result<&'static str, RpcError>>>,
    /// Number of reads that do not block.
    asked: Arc<AtomicU64>,
}

impl Consul {
    fn new() -> Self {
        Consul { answer: watch::channel(Some(Ok("old"))).0, asked: Arc::default() }
    }

    fn deletes_token(&self) {
        self.answer.send_replace(Some(Err(RpcError::endpoint("rpc error making call: ACL not found"))));
    }
}

impl Caller for Consul {
    fn call(&self, _: &'static str, args: Vec<u8>) -> BoxFuture<'_, Result<Reply, RpcError>> {
        let args: Value = msgpack::from_slice(&args).unwrap();
        Box::pin(async move {
            if args["MinQueryIndex"] != 0 {
                return std::future::pending().await;
            }
            self.asked.fetch_add(1, Ordering::SeqCst);
            let answer = self.answer.subscribe().wait_for(Option::is_some).await.unwrap().clone().unwrap();
            answer.map(|text| Reply::new(json!({"Index": 5, "Text": text})))
        })
    }
}

fn text_of(reply: &[u8]) -> String {
    msgpack::from_slice::<Value>(reply).unwrap()["Text"].as_str().unwrap().to_owned()
}

const KINDS: [Refresh; 3] = [Refresh::Followed, Refresh::Trusted, Refresh::Plain];

#[tokio::test(start_paused = true)]
async fn a_deleted_token_loses_its_answers_although_the_background_read_goes_on() {
    for kind in KINDS {
        let (servers, cache) = (Consul::new(), Cache::default());
        let rpc = Rpc::new(servers.clone());
        let ask = || cache.read(&rpc, call("a"), kind, &DEFAULT);
        ask().await.unwrap();
        servers.deletes_token();
        sleep(CONFIRMED_FOR).await;
        // Requests at the same time share one call.
        let (one, other) = tokio::join!(ask(), ask());
        for refused in [one, other, ask().await] {
            assert!(refused.as_ref().is_err_and(RpcError::is_denied), "{kind:?}: {refused:?}");
        }
        assert_eq!((servers.asked.load(Ordering::SeqCst), cache.counts().entries), (3, 0), "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_without_its_old_policy_only_sees_what_it_may_read() {
    for kind in KINDS {
        let (servers, cache) = (Consul::new(), Cache::default());
        let rpc = Rpc::new(servers.clone());
        let ask = async || text_of(&cache.read(&rpc, call("a"), kind, &DEFAULT).await.unwrap().0);
        assert_eq!(ask().await, "old");
        servers.answer.send_replace(Some(Ok("filtered")));
        sleep(CONFIRMED_FOR).await;
        assert_eq!([ask().await, ask().await], ["filtered"; 2], "{kind:?}");
        assert_eq!(servers.asked.load(Ordering::SeqCst), 2, "{kind:?}: the new answer is for all");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_does_not_end_with_the_answer_of_a_deleted_token() {
    let (servers, cache) = (Consul::new(), Cache::default());
    let rpc = Rpc::new(servers.clone());
    cache.read(&rpc, call("a"), Refresh::Followed, &DEFAULT).await.unwrap();
    let wish = Accepts { min_index: 5, wait: Duration::from_secs(60), ..DEFAULT };
    let wait = cache.read(&rpc, call("a"), Refresh::Followed, &wish);
    let (waited, ()) = tokio::join!(wait, async { servers.deletes_token() });
    assert!(waited.is_err_and(|error| error.is_denied()));
}

/// Servers that are away are no reason to wait for each answer, nor to forget it. Their late refusal counts all the
/// same.
#[tokio::test(start_paused = true)]
async fn requests_do_not_wait_long_for_servers_that_hang() {
    for kind in [Refresh::Followed, Refresh::Plain] {
        let (servers, cache) = (Consul::new(), Cache::default());
        let rpc = Rpc::new(servers.clone());
        let ask = || cache.read(&rpc, call("a"), kind, &DEFAULT);
        ask().await.unwrap();
        servers.answer.send_replace(None);
        sleep(CONFIRMED_FOR).await;
        for most in [MAX_CONFIRMATION_WAIT, Duration::ZERO] {
            let begin = Instant::now();
            let (reply, from) = ask().await.unwrap();
            assert_eq!((text_of(&reply).as_str(), from.hit, begin.elapsed()), ("old", true, most), "{kind:?}");
        }
        servers.deletes_token();
        sleep(Duration::from_millis(1)).await;
        assert!(ask().await.is_err_and(|error| error.is_denied()), "{kind:?}");
    }
}

/// `stale-if-error` is for servers that do not answer, and a refusal is an answer.
#[tokio::test(start_paused = true)]
async fn a_refusal_is_no_error_that_allows_stale_answers() {
    let (servers, cache) = (Consul::new(), Cache::default());
    let rpc = Rpc::new(servers.clone());
    cache.read(&rpc, call("a"), Refresh::Plain, &DEFAULT).await.unwrap();
    servers.deletes_token();
    let wish = Accepts { must_revalidate: true, stale_if_error: Duration::from_secs(600), ..DEFAULT };
    for _ in 0..2 {
        let refused = cache.read(&rpc, call("a"), Refresh::Plain, &wish).await;
        assert!(refused.is_err_and(|error| error.is_denied()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_request_learns_of_a_change_that_has_no_higher_index() {
    let wish = Accepts { min_index: 5, wait: Duration::from_secs(600), ..DEFAULT };
    let (cache, servers, restored) = (Cache::default(), Consul::new(), Cluster::new(0));
    for (name, rpc) in [("the default", Rpc::new(servers.clone())), ("a restore", Rpc::new(restored.clone()))] {
        let ask = async |wish| cache.read(&rpc, call(name), Refresh::Trusted, wish).await.unwrap().0;
        let (before, began) = (ask(&DEFAULT).await, Instant::now());
        servers.answer.send_replace(Some(Ok("new")));
        restored.index.send_replace(if name == "a restore" { 2 } else { 5 });
        assert!(ask(&wish).await != before && began.elapsed() <= CONFIRMED_FOR, "{name}");
    }
    // So does one that begins after the restore, with the index from before it.
    let began = Instant::now();
    cache.read(&Rpc::new(restored), call("a restore"), Refresh::Trusted, &wish).await.unwrap();
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn the_first_request_after_an_outage_gets_the_new_state_and_ends_the_backoff() {
    let (cluster, cache) = (Cluster::new(0), Cache::default());
    let rpc = Rpc::new(cluster.clone());
    let ask = async || index_of(&cache.read(&rpc, call("a"), Refresh::Trusted, &DEFAULT).await.unwrap().0);
    assert_eq!(ask().await, 5);
    cluster.down.send_replace(true);
    sleep(Duration::from_secs(75)).await;
    assert_eq!(ask().await, 5);
    cluster.down.send_replace(false);
    for index in [6, 7] {
        cluster.index.send_replace(index);
        sleep(Duration::from_millis(10)).await;
        assert_eq!(ask().await, index);
    }
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_was_overtaken_does_not_replace_the_newer_one() {
    let (mut latest, blocked_since) = (Latest::default(), Instant::now());
    sleep(Duration::from_secs(1)).await;
    let confirmation = Instant::now();
    sleep(Duration::from_secs(1)).await;
    let mut take = |index, asked| latest.take(Arc::default(), index, asked, Refresh::Trusted);
    assert_eq!([take(10, blocked_since), take(9, confirmation), take(3, Instant::now())], [true, false, true]);
}
