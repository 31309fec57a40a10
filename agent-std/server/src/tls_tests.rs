//! Tests connections to a server with valid and invalid settings. Both sides must report the reason for a failure.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use agent_base::model::GoTime;
use agent_base::spiffe::SpiffeId;
use agent_rpc::{
    Pool,
    tls::{
        failures::OpenedBy,
        files,
        testing::{Authority, CLIENT, SERVER, settings},
        *,
    },
};
use agent_store::authority;
use rustls_pki_types::ServerName;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};
use tokio_rustls::TlsConnector;

use crate::{fake_consensus, listener};

const HOME: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const TIMEOUT: Duration = Duration::from_secs(30);

struct Bench {
    address: SocketAddr,
    security: Security,
    task: JoinHandle<()>,
}

impl Drop for Bench {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Bench {
    async fn start(security: Security) -> Self {
        let (server, _) = fake_consensus::server_of("dc1");
        let port = TcpListener::bind((HOME, 0)).await.unwrap();
        let address = port.local_addr().unwrap();
        let limits = agent_config::RpcLimits::default();
        let task = tokio::spawn(listener::serve(port, server, limits, security.clone()));
        Bench { address, security, task }
    }

    /// Sends a request. Returns the reason if it fails.
    async fn ping(&self, pool: &Pool) -> Result<(), String> {
        pool.call(self.address, "Status.Ping", &[0x80]).await.map(drop).map_err(|error| error.to_string())
    }

    /// Waits for the failure that the server reports.
    async fn heard(&self) -> String {
        let heard = async {
            loop {
                if let Some(why) = self.security.failures.since(OpenedBy::There, HOME, Instant::now() - TIMEOUT) {
                    return why;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, heard).await.expect("the server says why")
    }
}

fn pool(security: &Security) -> Pool {
    Pool::secured(HOME, security.clone())
}

fn strict() -> Value {
    json!({"verify_incoming": true, "verify_outgoing": true, "verify_server_hostname": true})
}

#[tokio::test]
async fn calls_and_snapshots_go_through_tls() {
    let authority = Authority::usual();
    for version in ["tls12", "tls13"] {
        let mut rules = strict();
        rules["tls_min_version"] = version.into();
        let bench = Bench::start(authority.security("server", rules)).await;
        for own in ["client", "server"] {
            bench.ping(&pool(&authority.security(own, strict()))).await.unwrap();
        }
        // The certificate of a server in another datacenter must contain the name of that datacenter.
        let other = pool(&authority.security("client", strict()));
        let answer = other.call_in(Some("dc2"), bench.address, "Status.Ping", &[0x80]).await;
        let why = answer.unwrap_err().to_string();
        assert!(
            why.contains("certificate is for server.dc1.consul, localhost, and not for server.dc2.consul"),
            "{why}"
        );
    }
    // Without `verify_server_hostname`, any name is accepted.
    let bench = Bench::start(authority.security("dc2", json!({}))).await;
    bench.ping(&pool(&authority.security("", json!({"verify_outgoing": true})))).await.unwrap();
}

/// The agent of a server connects to that server in the same way as other agents do.
#[tokio::test]
async fn a_server_that_only_accepts_tls_can_call_itself() {
    let authority = Authority::usual();
    let bench = Bench::start(authority.security("server", json!({"server": true, "verify_incoming": true}))).await;
    bench.ping(&pool(&bench.security)).await.unwrap();
}

#[tokio::test]
async fn both_sides_report_why_a_connection_fails() {
    let (authority, stranger) = (Authority::usual(), Authority::new("wrong"));
    stranger.sign("client", &["client.dc1.consul"], CLIENT, 2090);
    let mut mixed = strict();
    mixed["cert_file"] = json!(stranger.file("client.pem"));
    mixed["key_file"] = json!(stranger.file("client.key"));
    for (server, caller, here, there) in [
        (
            authority.security("server", strict()),
            Security::default(),
            "wants TLS (verify_outgoing",
            "Non-TLS connection",
        ),
        (
            authority.security("server", strict()),
            stranger.security("client", strict()),
            { "by a CA that is not trusted here" },
            "does not trust the CA of our certificate",
        ),
        (
            authority.security("server", strict()),
            authority.security("client", mixed),
            { "does not trust the CA of our certificate" },
            "by a CA that is not trusted here",
        ),
        (
            authority.security("dc2", strict()),
            authority.security("client", strict()),
            { "is for server.dc2.consul, and not for server.dc1.consul" },
            "rejected our certificate",
        ),
        (
            authority.security("old", strict()),
            authority.security("client", strict()),
            { "its certificate has expired" },
            "our certificate has expired",
        ),
        (
            authority.security("server", strict()),
            authority.security("old", strict()),
            { "our certificate has expired" },
            "its certificate has expired",
        ),
        (
            authority.security("client", strict()),
            authority.security("client", strict()),
            { "it presented a client certificate, but needs a server certificate" },
            "it rejected our certificate",
        ),
        (
            authority.security("server", strict()),
            authority.security("", json!({"verify_outgoing": true})),
            { "it requires a client certificate, and none is set here" },
            "it presented no certificate",
        ),
        (Security::default(), authority.security("client", strict()), "has it a certificate (cert_file", {
            "this agent has no certificate"
        }),
    ] {
        let bench = Bench::start(server).await;
        let why = bench.ping(&pool(&caller)).await.unwrap_err();
        assert!(why.contains(here), "{here}: {why}");
        let why = bench.heard().await;
        assert!(why.contains(there), "{there}: {why}");
    }
}

/// With `verify_server_hostname`, a client certificate is not sufficient for raft.
#[tokio::test]
async fn raft_is_for_servers() {
    let authority = Authority::usual();
    let bench = Bench::start(authority.security("server", strict())).await;
    for (own, is_admitted) in [("server", true), ("client", false)] {
        let raft = authority.security(own, strict()).raft_connector(HOME);
        let mut stream = raft(bench.address).await.unwrap();
        // The consensus of this test also closes accepted connections, so the result is ignored.
        let _ = stream.read_u8().await;
        let heard = bench.security.failures.since(OpenedBy::There, HOME, Instant::now() - TIMEOUT);
        assert_eq!(heard.is_none(), is_admitted, "{own}: {heard:?}");
    }
    assert!(bench.heard().await.contains("raft is for servers: its certificate is not a server's"));
}

#[tokio::test]
async fn the_certificate_of_a_service_is_no_agents() {
    let files = Authority::usual();
    let bench = Bench::start(files.security("server", json!({"verify_incoming": true}))).await;
    let cluster = authority::Authority::new("c".into(), GoTime::now()).unwrap();
    bench.security.trust(vec![cluster.certificate.0.clone().into()]).unwrap();
    let (key, request) = authority::service_request(&SpiffeId::of_service("c.consul", "dc1", "web")).unwrap();
    let request = authority::Request::read(&request).unwrap();
    let issued = cluster.sign(&request, "consul", Duration::from_secs(3600), GoTime::now()).unwrap();
    let client = files.security("", json!({"auto_encrypt": {"tls": true}}));
    client.show(&issued.cert_pem, authority::key::parse(&key).unwrap().into(), false).unwrap();
    bench.ping(&pool(&client)).await.unwrap_err();
    let heard = async {
        while !bench.heard().await.contains("its certificate is that of a service in the mesh") {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, heard).await.expect("the server says why");
}

/// Certificates that the cluster signs are for clients only, even without `verify_server_hostname`.
#[tokio::test]
async fn certificates_of_the_cluster_are_for_clients() {
    let files = Authority::usual();
    let rules = json!({"verify_incoming": true, "verify_outgoing": true});
    let bench = Bench::start(files.security("server", rules)).await;
    let cluster = authority::Authority::new("c".into(), GoTime::now()).unwrap();
    let client = files.security("", json!({"auto_encrypt": {"tls": true}}));
    let (key, request) = authority::request("n", "dc1", &[], &[]).unwrap();
    let issued = cluster
        .sign(&authority::Request::read(&request).unwrap(), "consul", Duration::from_secs(3600), GoTime::now())
        .unwrap();
    client.show(&issued.cert_pem, key.into(), false).unwrap();
    let why = bench.ping(&pool(&client)).await.unwrap_err();
    assert!(why.contains("does not trust the CA of our certificate"), "{why}");
    bench.security.trust(vec![cluster.certificate.0.clone().into()]).unwrap();
    bench.ping(&pool(&client)).await.unwrap();
    let mut stream = client.raft_connector(HOME)(bench.address).await.unwrap();
    let _ = stream.read_u8().await;
    let heard = async {
        while !bench.heard().await.contains("raft is for servers: its certificate is one that auto_encrypt gives") {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, heard).await.expect("the server turns it away");
    // Raft connections of servers still work.
    let server = files.security("server", json!({"verify_outgoing": true}));
    server.raft_connector(HOME)(bench.address).await.unwrap();
}

/// rpc.md §1: TLS without a preceding byte. The client selects the protocol in the handshake.
#[tokio::test]
async fn clients_may_start_tls_without_a_first_byte() {
    let authority = Authority::usual();
    let bench = Bench::start(authority.security("server", strict())).await;
    let calls = authority.security("client", strict()).current().calls.clone().unwrap();
    for (protocol, is_served) in [(Some("consul/rpc-single"), true), (None, false), (Some("h2"), false)] {
        let mut config = (*calls).clone();
        config.alpn_protocols = protocol.into_iter().map(|name| name.as_bytes().to_vec()).collect();
        let stream = TcpStream::connect(bench.address).await.unwrap();
        let name = ServerName::try_from("server.dc1.consul").unwrap();
        let served = async {
            let mut stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
            stream.write_all(b"\x82\xa3Seq\x01\xadServiceMethod\xabStatus.Ping\x80").await?;
            stream.read_u8().await
        };
        assert_eq!(served.await.is_ok(), is_served, "{protocol:?}");
    }
}

#[tokio::test]
async fn new_connections_use_new_certificates() {
    let authority = Authority::usual();
    let bench = Bench::start(authority.security("server", strict())).await;
    let (before, after) = (pool(&authority.security("client", strict())), authority.security("client", strict()));
    bench.ping(&before).await.unwrap();
    let next = Authority::new("next");
    next.sign("server", &["server.dc1.consul"], SERVER, 2090);
    next.sign("client", &["client.dc1.consul"], CLIENT, 2090);
    bench.security.replace(&next.settings("server", strict())).unwrap();
    bench.ping(&before).await.expect("connections that there are go on");
    assert!(bench.ping(&pool(&after)).await.is_err());
    after.replace(&next.settings("client", strict())).unwrap();
    bench.ping(&pool(&after)).await.unwrap();
    // Invalid files change nothing.
    fs::write(next.file("server.pem"), "no certificate").unwrap();
    assert!(bench.security.replace(&next.settings("server", strict())).is_err());
    bench.ping(&pool(&after)).await.unwrap();
}

#[test]
fn errors_name_the_invalid_file() {
    let authority = Authority::usual();
    let file = |name: &str| authority.file(name).display().to_string();
    let write = |name: &str, text: &[u8]| fs::write(authority.file(name), text).unwrap();
    let key = fs::read_to_string(authority.file("server.key")).unwrap();
    write("empty", b"");
    write("der", &[0x30, 0x82, 1, 1]);
    write("cut", &key.as_bytes()[..key.len() - 20]);
    write("locked", b"-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n");
    let base = |more: Value| {
        let mut all = json!({"data_dir": "/nonexistent/lictor", "bind_addr": "127.0.0.1"});
        all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        check(&settings(&all))
    };
    let pair = |certificate: &str, key: &str| base(json!({"cert_file": file(certificate), "key_file": file(key)}));
    for (given, why) in [
        (base(json!({"ca_file": "/nope.pem"})), {
            "Error loading from /nope.pem: open /nope.pem: no such file or directory".to_owned()
        }),
        (base(json!({"ca_path": "/nope"})), "ca_path /nope: no such file or directory".to_owned()),
        (base(json!({"ca_file": file("empty")})), format!("Error loading from {}: the file is empty", file("empty"))),
        (pair("nope", "server.key"), {
            format!("Failed to load cert/key pair: open {}: no such file or directory", file("nope"))
        }),
        (pair("client.pem", "server.key"), {
            let (key, certificate) = (file("server.key"), file("client.pem"));
            format!(
                "Failed to load cert/key pair: private key does not match public key: {key} is not for {certificate}"
            )
        }),
        (pair("server.key", "server.pem"), {
            format!("Failed to load cert/key pair: {}: a key, where a certificate belongs", file("server.key"))
        }),
        (pair("der", "server.key"), {
            format!(
                "Failed to load cert/key pair: {}: this is DER: convert it to PEM, which begins with -----BEGIN",
                file("der")
            )
        }),
        (pair("server.pem", "cut"), {
            format!("Failed to load cert/key pair: {}: it is cut off: the line -----END is missing", file("cut"))
        }),
        (pair("server.pem", "locked"), {
            format!("Failed to load cert/key pair: {}: the key has a passphrase: write it without one", file("locked"))
        }),
        // These messages use Consul's wording.
        (base(json!({"verify_outgoing": true})), "VerifyOutgoing set, and no CA certificate provided!".to_owned()),
        (base(json!({"verify_incoming": true})), "VerifyIncoming set but no CA certificates were provided".to_owned()),
        (base(json!({"auto_encrypt": {"tls": true}})), {
            "auto_encrypt.tls is on, but no CA certificate provided: set ca_file, by which servers are checked"
                .to_owned()
        }),
        (base(json!({"verify_incoming_https": true, "ca_file": file("ca.pem")})), {
            "VerifyIncoming set but no Cert/Key pair provided: set cert_file and key_file".to_owned()
        }),
    ] {
        assert_eq!(given.unwrap_err(), why);
    }
    // The folder may also contain other files.
    let mut warnings = Vec::new();
    let rules = settings(&json!({"data_dir": "/x", "bind_addr": "127.0.0.1", "ca_path": file("")})).tls.https;
    assert!(files::Files::read(&rules, &mut warnings).unwrap().roots.is_some_and(|roots| roots.len() == 5));
    assert!(warnings.iter().any(|text| text.contains("empty")), "{warnings:?}");
}
