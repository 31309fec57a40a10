//! Two proxies on loopback, of `web` and of `db`, with an agent in memory.

mod agent;
mod breaks;

use std::{
    io,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use agent_rpc::tls::testing::MeshAuthority;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream},
    time::{sleep, timeout},
};

use self::agent::{MockAgent, State};
use super::{config::LOOPBACK, *};

const LIMIT: Duration = Duration::from_secs(30);

struct Pair {
    agent: Arc<MockAgent>,
    web: watch::Sender<Option<Config>>,
    db: watch::Sender<Option<Config>>,
    /// The service behind `db`'s proxy.
    service: TcpListener,
    upstream: Address,
    public: Address,
    _proxies: JoinSet<()>,
}

impl Pair {
    async fn start(prepare: impl FnOnce(&mut State)) -> Pair {
        let (agent, service) = (MockAgent::new(), TcpListener::bind((LOOPBACK, 0)).await.unwrap());
        let (upstream, public) = (free_address(), free_address());
        agent.change(|state| state.instances = vec![public.port]);
        agent.change(prepare);
        let local = Route::public(Address::new(LOOPBACK, service.local_addr().unwrap().port()));
        let web = watch::Sender::new(Config::new("web", vec![(upstream.clone(), to("db", false))]).ok());
        let db = watch::Sender::new(Config::new("db", vec![(public.clone(), local)]).ok());
        let mut proxies = JoinSet::new();
        for config in [&web, &db] {
            proxies.spawn(run(Api(agent.clone()), config.subscribe()));
        }
        for address in [&upstream, &public] {
            // A connection to the upstream would be a call.
            until(async || TcpListener::bind((LOOPBACK, address.port)).await.is_err()).await;
        }
        Pair { agent, web, db, service, upstream, public, _proxies: proxies }
    }

    /// Returns the caller's and the service's end of a connection that works.
    async fn call(&self) -> (TcpStream, TcpStream) {
        let caller = connect(&self.upstream).await.unwrap();
        let mut ends = (caller, timeout(LIMIT, self.service.accept()).await.unwrap().unwrap().0);
        works(&mut ends).await;
        ends
    }

    /// Waits until both proxies have the last change. Each follows the roots, a leaf and the intentions.
    async fn has_read_all(&self) {
        let next = format!("index={}&wait=5m", self.agent.state.borrow().index);
        until(async || self.agent.count(&next) == 6).await;
    }

    /// Checks that a call ends without a connection to the service.
    async fn is_refused(&self) {
        let mut caller = connect(&self.upstream).await.unwrap();
        caller.write_all(b"secret").await.unwrap();
        tokio::select! {
            biased;
            _ = self.service.accept() => panic!("the service was called"),
            () = ends(&mut caller) => {}
        }
    }
}

/// Returns a port that was free a moment ago. It is below those that the system gives to other tests.
fn free_address() -> Address {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let next = || 10_000 + (std::process::id() as usize * 100 + NEXT.fetch_add(1, Ordering::Relaxed)) % 10_000;
    let is_free = |port: &u16| std::net::TcpListener::bind((LOOPBACK, *port)).is_ok();
    Address::new(LOOPBACK, std::iter::repeat_with(|| next() as u16).find(is_free).unwrap())
}

fn to(name: &str, is_query: bool) -> Route {
    Route::upstream(Destination { name: name.into(), is_query, datacenter: String::new() })
}

fn set(config: &watch::Sender<Option<Config>>, address: &Address, change: impl FnOnce(Option<Route>) -> Option<Route>) {
    config.send_modify(|config| {
        let listeners = &mut config.as_mut().unwrap().listeners;
        let route = change(listeners.remove(address));
        listeners.extend(route.map(|route| (address.clone(), route)));
    });
}

fn rotate(state: &mut State) {
    state.retired = std::mem::replace(&mut state.authority, MeshAuthority::new("second")).root;
}

async fn connect(address: &Address) -> io::Result<TcpStream> {
    TcpStream::connect((address.host.as_str(), address.port)).await
}

async fn until(mut condition: impl AsyncFnMut() -> bool) {
    let waited = timeout(LIMIT, async {
        while !condition().await {
            sleep(Duration::from_millis(5)).await;
        }
    });
    waited.await.unwrap();
}

async fn works((one, other): &mut (TcpStream, TcpStream)) {
    one.write_u8(1).await.unwrap();
    other.write_u8(2).await.unwrap();
    let heard = timeout(LIMIT, async { (other.read_u8().await.unwrap(), one.read_u8().await.unwrap()) });
    assert_eq!(heard.await.unwrap(), (1, 2));
}

async fn ends(stream: &mut TcpStream) {
    assert!(timeout(LIMIT, stream.read_u8()).await.unwrap().is_err());
}

#[tokio::test]
async fn either_side_may_close_its_half_first() {
    let pair = Pair::start(|_| {}).await;
    let bytes: Vec<u8> = (0..3_000_000_u32).map(|n| (n % 251) as u8).collect();
    let ((caller, service), (second_caller, second_service)) = (pair.call().await, pair.call().await);
    for (mut first, mut last) in [(caller, service), (second_service, second_caller)] {
        first.shutdown().await.unwrap();
        ends(&mut last).await;
        let mut heard = Vec::new();
        let say = async {
            last.write_all(&bytes).await.unwrap();
            drop(last);
        };
        timeout(LIMIT, async { tokio::join!(say, first.read_to_end(&mut heard)).1 }).await.unwrap().unwrap();
        assert!(heard == bytes);
    }
}

#[tokio::test]
async fn callers_that_are_denied_or_cannot_be_judged_never_reach_the_service() {
    let pair = Pair::start(|state| state.denied = "web").await;
    pair.is_refused().await;
    pair.agent.change(|state| (state.denied, state.is_broken) = ("nobody", true));
    pair.is_refused().await;
    pair.agent.change(|state| state.is_broken = false);
    pair.call().await;
}

#[tokio::test]
async fn a_denial_closes_open_connections_also_if_the_agent_knows_it_late() {
    for is_consul in [false, true] {
        let pair = Pair::start(|state| state.is_consul = is_consul).await;
        let mut call = pair.call().await;
        let before = pair.agent.count("/authorize");
        pair.agent.change(|state| state.denied = "other");
        until(async || pair.agent.count("/authorize") > before).await;
        works(&mut call).await;
        pair.agent.change_silently(|state| state.denied = "web");
        ends(&mut call.0).await;
        ends(&mut call.1).await;
    }
}

#[tokio::test]
async fn open_connections_end_if_they_cannot_be_judged_after_a_change() {
    let pair = Pair::start(|_| {}).await;
    let mut call = pair.call().await;
    pair.agent.change(|state| state.is_broken = true);
    ends(&mut call.1).await;
}

#[tokio::test]
async fn a_connection_that_was_judged_after_a_change_outlives_the_agent() {
    let pair = Pair::start(|_| {}).await;
    pair.has_read_all().await;
    let mut call = pair.call().await;
    // The agent stops during the rounds that follow the proxy's first read. These last 5.2 s.
    pair.agent.change_silently(|state| state.is_broken = true);
    let failed = pair.agent.count("/authorize");
    until(async || pair.agent.count("/authorize") >= failed + 10).await;
    works(&mut call).await;
}

#[tokio::test]
async fn open_connections_end_with_the_token_of_the_proxy() {
    let pair = Pair::start(|_| {}).await;
    let mut call = pair.call().await;
    pair.agent.change_silently(|state| state.is_token_deleted = true);
    ends(&mut call.1).await;
}

#[tokio::test]
async fn the_check_of_a_sidecar_fails_while_its_token_gets_no_certificate() {
    let pair = Pair::start(|_| {}).await;
    pair.agent.change(|state| state.is_token_deleted = true);
    until(async || connect(&pair.public).await.is_err()).await;
    pair.agent.change(|state| state.is_token_deleted = false);
    until(async || connect(&pair.public).await.is_ok()).await;
    // The caller's proxy asks for its leaf again at a time of its own.
    pair.has_read_all().await;
    pair.call().await;
}

#[tokio::test]
async fn instances_that_refuse_or_are_silent_are_passed_over() {
    let (closed, silent) = (free_address(), TcpListener::bind((LOOPBACK, 0)).await.unwrap());
    let pair = Pair::start(|state| state.instances.extend([closed.port; 5])).await;
    for _ in 0..5 {
        pair.call().await;
    }
    pair.agent.change(|state| state.instances = vec![pair.public.port, silent.local_addr().unwrap().port()]);
    let destination = Destination { name: "near".into(), is_query: true, datacenter: String::new() };
    let (mut before, connect_timeout) = (pair.call().await, Duration::from_secs(4));
    set(&pair.web, &pair.upstream, |_| Some(Route::Upstream { destination, connect_timeout }));
    ends(&mut before.0).await;
    pair.call().await;
}

#[tokio::test]
async fn an_instance_of_another_service_is_not_called() {
    let pair = Pair::start(|_| {}).await;
    let mut before = pair.call().await;
    set(&pair.web, &pair.upstream, |_| Some(to("api", false)));
    ends(&mut before.0).await;
    pair.is_refused().await;
}

#[tokio::test]
async fn an_expired_leaf_is_replaced_once_for_all_who_wait() {
    let pair = Pair::start(|state| state.leaves_end = 2020).await;
    pair.is_refused().await;
    pair.agent.change_silently(|state| state.leaves_end = 2090);
    let counts = || ["/leaf/web", "/leaf/db"].map(|end| pair.agent.count(end));
    let before = counts();
    tokio::join!(connect(&pair.upstream), connect(&pair.upstream), connect(&pair.upstream)).0.unwrap();
    for _ in 0..3 {
        timeout(LIMIT, pair.service.accept()).await.unwrap().unwrap();
    }
    assert_eq!(counts(), before.map(|count| count + 1));
}

#[tokio::test]
async fn new_roots_and_other_changes_leave_connections_open() {
    let pair = Pair::start(|_| {}).await;
    let mut call = pair.call().await;
    pair.agent.change(rotate);
    pair.has_read_all().await;
    set(&pair.db, &pair.public, |route| match route? {
        Route::Public { local, .. } => Some(Route::Public { local, connect_timeout: LIMIT, handshake_timeout: LIMIT }),
        Route::Upstream { .. } => None,
    });
    // A new upstream gets its port when another program has given it up.
    let taken = TcpSocket::new_v4().unwrap();
    let more = free_address();
    taken.bind(more.to_string().parse().unwrap()).unwrap();
    set(&pair.web, &more, |_| Some(to("db", false)));
    let mut second = pair.call().await;
    drop(taken);
    until(async || connect(&more).await.is_ok()).await;
    works(&mut call).await;

    set(&pair.web, &more, |_| None);
    until(async || connect(&more).await.is_err()).await;
    works(&mut second).await;
    pair.db.send_replace(None);
    ends(&mut call.1).await;
    until(async || connect(&pair.public).await.is_err()).await;
}

#[tokio::test]
async fn silent_connections_end_and_do_not_keep_callers_out() {
    let pair = Pair::start(|_| {}).await;
    let limit = async |handshake_timeout| {
        let local = Address::new(LOOPBACK, pair.service.local_addr().unwrap().port());
        set(&pair.db, &pair.public, |_| Some(Route::Public { local, connect_timeout: LIMIT, handshake_timeout }));
        pair.call().await;
    };
    limit(Duration::from_secs(3600)).await;
    let mut silent = Vec::new();
    for _ in 0..public::MAX_HANDSHAKES {
        silent.push(connect(&pair.public).await.unwrap());
    }
    pair.call().await;
    ends(&mut silent[0]).await;
    drop(silent);
    limit(Duration::from_secs(2)).await;
    ends(&mut connect(&pair.public).await.unwrap()).await;
}

#[tokio::test]
async fn a_denial_that_no_blocking_read_reports_closes_open_connections() {
    let pair = Pair::start(|_| {}).await;
    let mut call = pair.call().await;
    // The rounds after the last change are over by then.
    let before = pair.agent.count("/authorize");
    until(async || pair.agent.count("/authorize") > before + 16).await;
    pair.agent.change_silently(|state| state.denied = "web");
    ends(&mut call.1).await;
}

#[tokio::test]
async fn a_leaf_that_is_not_valid_does_not_replace_one_that_is() {
    let pair = Pair::start(|_| {}).await;
    pair.call().await;
    pair.agent.change(|state| state.leaves_end = 2020);
    pair.has_read_all().await;
    pair.call().await;
}

#[tokio::test]
async fn callers_pass_over_an_instance_whose_service_is_down_until_it_is_back() {
    let mut pair = Pair::start(|_| {}).await;
    let (public, service) = (free_address(), free_address());
    let config = Config::new("db", vec![(public.clone(), Route::public(service.clone()))]).ok();
    let config = watch::Sender::new(config);
    let _second = tokio::spawn(run(Api(pair.agent.clone()), config.subscribe()));
    until(async || connect(&public).await.is_ok()).await;
    pair.agent.change(|state| state.instances = vec![public.port]);
    pair.is_refused().await;
    pair.agent.change(|state| state.instances = vec![public.port, public.port, pair.public.port]);
    for _ in 0..8 {
        pair.call().await;
    }
    pair.agent.change(|state| state.instances = vec![public.port]);
    pair.service = TcpListener::bind((LOOPBACK, service.port)).await.unwrap();
    let caller = connect(&pair.upstream).await.unwrap();
    let accept = async || timeout(LIMIT, pair.service.accept()).await.unwrap().unwrap().0;
    ends(&mut accept().await).await;
    works(&mut (caller, accept().await)).await;
}
