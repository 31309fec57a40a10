//! Tests of `auto_encrypt.allow_tls`: which agents get a certificate, and what they learn about the authority.

use std::sync::Arc;

use agent_base::msgpack;
use agent_rpc::tls::{Security, testing};
use agent_store::{
    authority::{Authority, request},
    state::command::Command,
};
use serde::de::DeserializeOwned;

use super::*;
use crate::{
    fake_consensus::{self, Mine},
    server::CallError,
};

/// Creates a server that signs certificates for agents with the token `mine`.
async fn signing() -> Server {
    let (server, _) = fake_consensus::server();
    server.propose(Command::Authority(Box::new(Authority::new("c".into(), GoTime::now()).unwrap()))).await.unwrap();
    let files = testing::Authority::usual();
    let certificates = Some(Security::new(&json(&files)).unwrap());
    Server::new(ServerConfig { certificates, ..fake_consensus::beside(&server, Arc::new(Mine)) })
}

fn json(files: &testing::Authority) -> agent_config::Settings {
    let more = serde_json::json!({
        "server": true, "verify_incoming": true, "verify_server_hostname": true, "auto_encrypt": {"allow_tls": true},
    });
    files.settings("server", more)
}

fn asked(node: &str, datacenter: &str, token: &str) -> Vec<u8> {
    let (_, csr) = request(node, datacenter, &[], &[]).unwrap();
    let args = CertificateRequest { datacenter: datacenter.into(), csr, token: token.into() };
    msgpack::to_vec(&args).unwrap()
}

async fn first<R: DeserializeOwned + 'static>(server: &Server, method: &str, args: &[u8]) -> Result<R, CallError> {
    Ok(server.dispatch_without_certificate(method, args::Args::Msgpack(args)).await?.into_value().unwrap())
}

#[tokio::test]
async fn an_agent_gets_a_certificate_for_its_own_name_alone() {
    let server = signing().await;
    let reply: SignedReply = first(&server, "AutoEncrypt.Sign", &asked("mine-1", "dc1", "mine")).await.unwrap();
    assert_eq!(reply.issued_cert.agent, "mine-1");
    assert!(reply.verify_server_hostname && reply.manual_ca_roots.unwrap()[0].starts_with("-----BEGIN CERTIFICATE"));
    let roots = reply.connect_ca_roots;
    assert_eq!((roots.trust_domain.as_str(), roots.roots.as_ref().unwrap().len()), ("c.consul", 1));
    let rpc = Rpc::new(server.clone());
    let asked_later: CaRootsReply = rpc.call("ConnectCA.Roots", &DcRequest::default()).await.unwrap();
    assert_eq!(asked_later.roots, roots.roots);
    for (node, datacenter, token, why) in [
        ("other", "dc1", "mine", "Permission denied"),
        ("mine-1", "dc1", "", "Permission denied"),
        ("mine-1", "dc1", "stranger", "ACL not found"),
        ("mine-1", "dc2", "mine", "the agent's datacenter is \"dc2\", and this server's is \"dc1\""),
    ] {
        let refused = first::<SignedReply>(&server, "AutoEncrypt.Sign", &asked(node, datacenter, token)).await;
        assert_eq!(refused.unwrap_err().to_string(), why);
    }
    // Consul's agents renew their certificates over a normal connection.
    let args: CertificateRequest = msgpack::from_slice(&asked("mine-1", "dc1", "mine")).unwrap();
    let renewed: IssuedCertificate = rpc.call("ConnectCA.Sign", &args).await.unwrap();
    assert_eq!(renewed.agent_uri, reply.issued_cert.agent_uri);
    let args = CertificateRequest { token: String::new(), ..args };
    let refused = rpc.call::<_, IssuedCertificate>("ConnectCA.Sign", &args).await.unwrap_err();
    assert_eq!(refused.to_string(), "Permission denied");
}

#[tokio::test]
async fn no_other_method_works_without_a_certificate() {
    let server = signing().await;
    for method in ["Status.Ping", "KVS.List", "ConnectCA.Sign", "AutoConfig.InitialConfiguration"] {
        let refused = first::<Empty>(&server, method, &msgpack::EMPTY_MAP).await.unwrap_err();
        assert_eq!(refused.to_string(), format!("rpc: can't find service {method}"));
    }
    let (server, _) = fake_consensus::server();
    let refused = first::<SignedReply>(&server, "AutoEncrypt.Sign", &asked("a", "dc1", "")).await.unwrap_err();
    assert_eq!(refused.to_string(), "AutoEncrypt.AllowTLS must be enabled in order to use this endpoint");
}
