//! `/v1/connect/ca/` and `/v1/agent/connect/ca/`: the certificate authority, and the certificates of services.

use std::time::Duration;

use agent_base::{
    model::{CaConfiguration, CaConfigurationRequest, CaRoot, CaRootsReply, DcRequest, GoTime},
    text::parse_bool,
};
use hyper::Method;
use serde::{Serialize, de::IgnoredAny};
use serde_json::json;
use tokio::time::sleep;

use super::{Access, Api, ApiRequest, HttpError, Reply, Resource, Result};
use crate::http::{
    body, cache,
    leaves::{self, Wanted},
    read::{marked, options, options_at_once, wait_here},
    reply::Body,
};

/// Maximum length of the name in a certificate, in bytes. The agent keeps thousands of certificates.
const LONGEST_NAME: usize = 1024;
/// While a request waits for the next certificate, its right is checked at this interval. So a proxy learns of its loss.
const RIGHTS_INTERVAL: Duration = Duration::from_secs(5);

/// The roots as answers show them.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Roots<'a> {
    #[serde(rename = "ActiveRootID")]
    active_root_id: &'a str,
    trust_domain: &'a str,
    roots: &'a [CaRoot],
}

/// The certificate of a service as answers show it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownLeaf<'a> {
    serial_number: &'a str,
    #[serde(rename = "CertPEM")]
    cert_pem: &'a str,
    #[serde(rename = "PrivateKeyPEM")]
    private_key_pem: &'a str,
    service: &'a str,
    #[serde(rename = "ServiceURI")]
    service_uri: &'a str,
    valid_after: GoTime,
    valid_before: GoTime,
    create_index: u64,
    modify_index: u64,
}

/// Returns the roots from the servers.
pub(super) async fn roots(api: &Api, ask: &ApiRequest) -> Result {
    let as_pem = wants_pem(ask)?;
    let datacenter = api.datacenter(ask);
    let args = |options| DcRequest { datacenter: datacenter.clone(), options, ..DcRequest::default() };
    Ok(shown_roots(&api.read(ask, "ConnectCA.Roots", args).await?, as_pem))
}

/// Returns the roots from the agent's cache.
pub(super) async fn cached_roots(api: &Api, ask: &ApiRequest) -> Result {
    let (as_pem, options) = (wants_pem(ask)?, options(api, ask)?);
    let wish = cache::Accepts { min_index: options.min_query_index, wait: wait_here(&options), ..<_>::default() };
    let read = leaves::roots(api, api.datacenter(ask), &wish).await;
    let (reply, from) = read.map_err(|error| HttpError { indexed: true, ..error.into() })?;
    Ok(marked(shown_roots(&reply, as_pem), Some(from)))
}

fn wants_pem(ask: &ApiRequest) -> std::result::Result<bool, HttpError> {
    let wrong = || HttpError::bad("Bad request: The 'pem' query parameter must be a boolean value");
    match ask.params.first("pem") {
        "" => Ok(false),
        text => parse_bool(text).ok_or_else(wrong),
    }
}

fn shown_roots(reply: &CaRootsReply, as_pem: bool) -> Reply {
    let roots = reply.roots.as_deref().unwrap_or_default();
    if as_pem {
        let text: String = roots.iter().map(|root| format!("{}\n", root.root_cert.trim_end())).collect();
        let body = Body::Raw("application/pem-certificate-chain", text.into());
        return Reply { body, meta: Some(reply.meta.clone()), ..Reply::default() };
    }
    Reply::read(&Roots { active_root_id: &reply.active_root_id, trust_domain: &reply.trust_domain, roots }, &reply.meta)
}

/// Returns the certificate of a service with its private key.
pub(super) async fn leaf(api: &Api, ask: &ApiRequest) -> Result {
    let (name, datacenter, options) = (&ask.rest, api.datacenter(ask), options(api, ask)?);
    if name.is_empty() {
        return Err(HttpError::new(500, "URI must be either service or agent"));
    }
    if name.len() > LONGEST_NAME {
        return Err(HttpError::bad(format!(
            "Bad request: the name of a service may have {LONGEST_NAME} bytes at most"
        )));
    }
    // The servers only see a token when a certificate is signed, and it may have lost its right since.
    let check =
        async || Ok::<_, HttpError>(api.authorizer(ask).await?.require(Access::Write, Resource::Service(name))?);
    check().await?;
    let refusal = async {
        loop {
            sleep(RIGHTS_INTERVAL).await;
            if let Err(refusal @ HttpError { status: 403, .. }) = check().await {
                return refusal;
            }
        }
    };
    let wanted = Wanted { datacenter, service: name.clone(), token: ask.token.clone() };
    let (leaf, hit) = tokio::select! {
        found = leaves::get(api, wanted, options.min_query_index, wait_here(&options)) => found?,
        refusal = refusal => return Err(refusal),
    };
    let issued = &leaf.issued;
    let shown = ShownLeaf {
        serial_number: &issued.serial_number,
        cert_pem: &issued.cert_pem,
        private_key_pem: &leaf.private_key,
        service: &issued.service,
        service_uri: &issued.service_uri,
        valid_after: issued.valid_after,
        valid_before: issued.valid_before,
        create_index: issued.modify_index,
        modify_index: issued.modify_index,
    };
    let reply = Reply::json(&shown).with_header("X-Consul-Index", issued.modify_index.to_string());
    Ok(marked(reply, Some(cache::From { hit, age: leaf.age() })))
}

/// Reads or replaces the configuration of the authority. Its secrets are hidden, also those of Consul's servers.
pub(super) async fn configuration(api: &Api, ask: &ApiRequest) -> Result {
    let datacenter = api.datacenter(ask);
    let read =
        DcRequest { datacenter: datacenter.clone(), options: options_at_once(api, ask)?, ..DcRequest::default() };
    let stored = async || api.rpc.call::<_, CaConfiguration>("ConnectCA.ConfigurationGet", &read).await;
    if ask.method == Method::GET {
        let stored = stored().await?;
        return Ok(Reply::json(&CaConfiguration { config: stored.config.hidden(), ..stored }));
    }
    let known = json!({
        "Provider": 0, "Config": 0, "State": 0, "ForceWithoutCrossSigning": 0, "CreateIndex": 0, "ModifyIndex": 0,
    });
    let mut wanted: CaConfiguration = body::decode(&ask.body, &known, true)
        .map_err(|error| HttpError::bad(format!("Bad request: {}", error.text)))?;
    wanted.config = wanted.config.respelled();
    // Consul's servers would take the word for the secret. Ours answer with the word, and know what it stands for.
    if wanted.config.has_hidden() {
        wanted.config = wanted.config.with_secrets_of(&stored().await?.config.respelled());
    }
    let request = CaConfigurationRequest { datacenter, config: Some(wanted), token: ask.token.clone() };
    let _: IgnoredAny = api.rpc.call("ConnectCA.ConfigurationSet", &request).await?;
    Ok(Reply::empty())
}
