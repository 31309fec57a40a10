//! Logins with the tokens of an identity provider, as Nomad's jobs do it.

use std::time::Instant;

use serde_json::{Value, json};

use super::steps::has_status;
use crate::{
    Result,
    cli::{has, is_refused},
    cluster::{Agent, Cluster, SETTLE_TIMEOUT},
    http::{Answer, text},
    issuer::{Issuer, Signer},
    subject::Program,
    wait,
};

/// Why a login with an unknown key is refused.
const UNKNOWN_KEY: &str = "failed to verify id token signature";

/// Creates or changes an auth method with the provider's URL.
fn set_method(server: &Agent, name: &str, config: &Value) -> Result<Answer> {
    let mut config = config.clone();
    config["BoundAudiences"] = json!(["consul.io"]);
    config["JWTSupportedAlgs"] = json!(["ES256"]);
    config["ClaimMappings"] = json!({"nomad_service": "nomad_service"});
    let method = json!({"Name": name, "Type": "jwt", "TokenLocality": "local", "Config": config});
    server.api().try_put("/v1/acl/auth-method", &method.to_string())
}

fn create_method(server: &Agent, name: &str, config: &Value) -> Result<()> {
    has_status(set_method(server, name, config)?, 200)?;
    let rule = json!({"AuthMethod": name, "BindType": "service", "BindName": "${value.nomad_service}"});
    server.api().put("/v1/acl/binding-rule", &rule.to_string()).map(drop)
}

fn login(server: &Agent, method: &str, key: &Signer, issuer: &str) -> Result<()> {
    let bearer = key.sign(json!({"iss": issuer, "aud": "consul.io", "nomad_service": "web"}))?;
    let body = json!({"AuthMethod": method, "BearerToken": bearer});
    let token = server.http.request("POST", "/v1/acl/login", &body.to_string())?;
    wait::check(text(&token["ServiceIdentities"][0], "ServiceName") == "web", || token.to_string())
}

/// An auth method gets its keys from a URL: at once, after the provider has replaced them, and after a restart without
/// the provider.
pub fn follow_published_keys(kind: Program) -> Result<()> {
    let mut cluster = Cluster::plain().program(kind).acls().start()?;
    let server = cluster.server();
    let [first, second, third, foreign] = ["1", "2", "3", "4"].map(Signer::new);
    let (first, second, third, foreign) = (first?, second?, third?, foreign?);
    let ip = cluster.network.address(cluster.next_host());
    let provider = Issuer::start(ip, 0, &[&first])?;
    let (url, port) = (provider.url(), provider.port());
    let wrong = set_method(server, "nomad", &json!({"JWKSURL": format!("{url}/nothing")}))?;
    // Nomad looks for these words.
    let is_clear = wrong.status == 500 && wrong.body.starts_with("Invalid Auth Method: error checking JWKSURL: ");
    wait::check(is_clear, || format!("{wrong:?}"))?;
    create_method(server, "nomad", &json!({"JWKSURL": format!("{url}/keys")}))?;
    create_method(server, "oidc", &json!({"OIDCDiscoveryURL": url}))?;
    login(server, "nomad", &first, "")?;
    login(server, "oidc", &first, &url)?;
    wait::check(login(server, "oidc", &first, "http://other").is_err(), || "any issuer is accepted".into())?;

    provider.publish(&[&first, &second]);
    for key in [&second, &first] {
        login(server, "nomad", key, "")?;
        login(server, "oidc", key, &url)?;
    }
    is_refused(login(server, "nomad", &foreign, ""), UNKNOWN_KEY)?;

    drop(provider);
    login(server, "nomad", &first, "")?;
    cluster.restart()?;
    let server = cluster.server();
    wait::until("the management token", SETTLE_TIMEOUT, || cluster.get("/v1/acl/token/self"))?;
    is_refused(login(server, "nomad", &first, ""), "connection refused")?;
    let _provider = Issuer::start(ip, port, &[&third])?;
    wait::until("a login with the next key", SETTLE_TIMEOUT, || login(server, "nomad", &third, ""))?;
    is_refused(login(server, "nomad", &first, ""), UNKNOWN_KEY)
}

/// Strangers cannot make our agent send many requests to the provider, and a provider that hangs does not disturb
/// others.
pub fn bound_requests_for_keys() -> Result<()> {
    let cluster = Cluster::plain().acls().start()?;
    let server = cluster.server();
    let (key, next) = (Signer::new("known")?, Signer::new("next")?);
    let provider = Issuer::start(cluster.network.address(cluster.next_host()), 0, &[&key])?;
    let config = json!({"JWKSURL": format!("{}/keys", provider.url())});
    create_method(server, "nomad", &config)?;
    let (before, begin) = (provider.requests(), Instant::now());
    for number in 0..50 {
        is_refused(login(server, "nomad", &Signer::new(&format!("random-{number}"))?, ""), UNKNOWN_KEY)?;
    }
    let (asked, most) = (provider.requests() - before, 6 + begin.elapsed().as_secs() as usize);
    wait::check(asked <= most, || format!("{asked} requests instead of {most}"))?;
    login(server, "nomad", &key, "")?;
    provider.publish(&[&key, &next]);
    wait::until("a login with the next key", SETTLE_TIMEOUT, || login(server, "nomad", &next, ""))?;

    provider.fall_silent();
    std::thread::scope(|scope| {
        let change = scope.spawn(|| set_method(server, "nomad", &config).map_err(|error| error.to_string()));
        while !change.is_finished() {
            login(server, "nomad", &key, "")?;
            cluster.get("/v1/acl/tokens")?;
        }
        let refused = change.join().map_err(|_| "the change failed")??;
        has(&refused.body, "error checking JWKSURL: ")
    })?;
    // The method is still the former one.
    login(server, "nomad", &key, "")
}
