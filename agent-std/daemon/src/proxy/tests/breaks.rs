//! Whatever breaks a transfer, neither side may take it for complete.

use agent_rpc::tls::{
    mesh::{Leaf, MeshTls, Trust},
    testing::TRUST_DOMAIN,
};

use super::*;

/// Reads to the end, which must be a reset. Returns the number of bytes before it.
async fn is_reset(stream: &mut TcpStream) -> usize {
    let mut received = Vec::new();
    let end = timeout(LIMIT, stream.read_to_end(&mut received)).await.unwrap();
    assert_eq!(end.map_err(|error| error.kind()), Err(io::ErrorKind::ConnectionReset));
    received.len()
}

#[tokio::test]
async fn both_sides_are_reset_when_a_proxy_ends_the_call() {
    let causes: [fn(&Pair); 5] = [
        |pair| pair.agent.change(|state| state.denied = "web"),
        |pair| pair.agent.change(|state| state.authority = MeshAuthority::new("without the stolen root")),
        |pair| drop(pair.db.send_replace(None)),
        |pair| drop(pair.web.send_replace(None)),
        |pair| set(&pair.web, &pair.upstream, |_| Some(to("api", false))),
    ];
    for cause in causes {
        let pair = Pair::start(|_| {}).await;
        let (mut caller, mut service) = pair.call().await;
        cause(&pair);
        is_reset(&mut caller).await;
        is_reset(&mut service).await;
    }
}

#[tokio::test]
async fn a_call_that_reaches_nobody_is_no_empty_answer() {
    for cause in [|state: &mut State| state.instances.clear(), |state: &mut State| state.denied = "web"] {
        let pair = Pair::start(cause).await;
        match connect(&pair.upstream).await {
            Ok(mut caller) => assert_eq!(is_reset(&mut caller).await, 0),
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::ConnectionReset),
        }
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_reset_is_passed_on_after_the_bytes_before_it() {
    const BYTES: usize = 300_000;
    let pair = Pair::start(|_| {}).await;
    for (is_upload, is_busy) in [(false, false), (true, false), (false, true), (true, true)] {
        let (caller, service) = pair.call().await;
        let (mut breaks, mut other) = if is_upload { (caller, service) } else { (service, caller) };
        breaks.write_all(&vec![7; BYTES]).await.unwrap();
        until(async || agent_base::os::unacknowledged_bytes(&breaks).unwrap() == 0).await;
        socket::reset_on_close(&breaks);
        drop(breaks);
        // The proxy may then learn of the reset by a write.
        if is_busy {
            other.write_all(b"more").await.unwrap();
        }
        assert_eq!(is_reset(&mut other).await, BYTES, "upload: {is_upload}, busy: {is_busy}");
    }
}

#[tokio::test]
async fn tls_that_ends_without_close_notify_is_broken() {
    let pair = Pair::start(|_| {}).await;
    let tls = {
        let authority = &pair.agent.state.borrow().authority;
        let (chain, key) = authority.leaf("web", 2090);
        MeshTls::new(&Trust::new(TRUST_DOMAIN, &authority.root).unwrap(), Leaf::new(&chain, &key).unwrap()).unwrap()
    };
    let (mut caller, _) = tls.connect(connect(&pair.public).await.unwrap(), "dc1", "db").await.unwrap();
    caller.write_all(b"half").await.unwrap();
    caller.flush().await.unwrap();
    let mut service = timeout(LIMIT, pair.service.accept()).await.unwrap().unwrap().0;
    caller.get_mut().0.shutdown().await.unwrap();
    assert_eq!(is_reset(&mut service).await, 4);
}
