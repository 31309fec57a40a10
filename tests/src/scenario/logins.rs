//! Logins with the tokens of an identity provider, as Nomad's jobs do it.

use std::time::Instant;

use serde_json::{Value, json};

use super::acls::ROOT;
use crate::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    http::{Answer, text},
    issuer::{Issuer, Signer},
    ports::Network,
    subject::Program,
    wait,
};

/// A server with ACLs, beside a provider at the second address of its network.
struct World {
    network: Network,
    server: Agent,
}

impl World {
    fn start(kind: Program) -> Result<Self> {
        let network = Network::free()?;
        let acl = json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": {"master": ROOT}}});
        let mut world = World { network, server: Agent::start(network, 1, kind, Role::Server(1), &acl)? };
        world.ready()?;
        Ok(world)
    }

    fn ready(&mut self) -> Result<()> {
        self.server.ready()?;
        wait::until("the first token", SETTLE_TIMEOUT, || {
            self.server.http.get(&format!("/v1/acl/token/self?token={ROOT}")).map(drop)
        })
    }

    /// Creates or changes an auth method with the provider's URL.
    fn set_method(&self, name: &str, config: &Value) -> Result<Answer> {
        let mut config = config.clone();
        config["BoundAudiences"] = json!(["consul.io"]);
        config["JWTSupportedAlgs"] = json!(["ES256"]);
        config["ClaimMappings"] = json!({"nomad_service": "nomad_service"});
        let method = json!({"Name": name, "Type": "jwt", "TokenLocality": "local", "Config": config});
        self.server.http.try_put(&format!("/v1/acl/auth-method?token={ROOT}"), &method.to_string())
    }

    fn create_method(&self, name: &str, config: &Value) -> Result<()> {
        let made = self.set_method(name, config)?;
        wait::check(made.status == 200, || format!("{made:?}"))?;
        let rule = json!({"AuthMethod": name, "BindType": "service", "BindName": "${value.nomad_service}"});
        self.server.http.put(&format!("/v1/acl/binding-rule?token={ROOT}"), &rule.to_string()).map(drop)
    }

    fn login(&self, method: &str, key: &Signer, issuer: &str) -> Result<()> {
        let bearer = key.sign(json!({"iss": issuer, "aud": "consul.io", "nomad_service": "web"}))?;
        let body = json!({"AuthMethod": method, "BearerToken": bearer});
        let token: Value = serde_json::from_str(&self.server.http.post("/v1/acl/login", &body.to_string())?.body)?;
        wait::check(text(&token["ServiceIdentities"][0], "ServiceName") == "web", || token.to_string())
    }

    fn refuses(&self, method: &str, key: &Signer, why: &str) -> Result<()> {
        let said = self.login(method, key, "").err().map(|error| error.to_string()).unwrap_or_default();
        wait::check(said.contains(why), || format!("{said:?} instead of {why:?}"))
    }
}

/// An auth method gets its keys from a URL: at once, after the provider has replaced them, and after a restart without
/// the provider.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn follow_published_keys(kind: Program) -> Result<()> {
    let mut world = World::start(kind)?;
    let [first, second, third, foreign] = ["1", "2", "3", "4"].map(Signer::new);
    let (first, second, third, foreign) = (first?, second?, third?, foreign?);
    let ip = world.network.address(2);
    let provider = Issuer::start(ip, 0, &[&first])?;
    let (url, port) = (provider.url(), provider.port());
    let wrong = world.set_method("nomad", &json!({"JWKSURL": format!("{url}/nothing")}))?;
    // Nomad looks for these words.
    let is_clear = wrong.status == 500 && wrong.body.starts_with("Invalid Auth Method: error checking JWKSURL: ");
    wait::check(is_clear, || format!("{wrong:?}"))?;
    world.create_method("nomad", &json!({"JWKSURL": format!("{url}/keys")}))?;
    world.create_method("oidc", &json!({"OIDCDiscoveryURL": url}))?;
    world.login("nomad", &first, "")?;
    world.login("oidc", &first, &url)?;
    wait::check(world.login("oidc", &first, "http://other").is_err(), || "any issuer is accepted".into())?;

    provider.publish(&[&first, &second]);
    for key in [&second, &first] {
        world.login("nomad", key, "")?;
        world.login("oidc", key, &url)?;
    }
    world.refuses("nomad", &foreign, "failed to verify id token signature")?;

    drop(provider);
    world.login("nomad", &first, "")?;
    world.server.terminate()?;
    world.server.restart()?;
    world.ready()?;
    world.refuses("nomad", &first, "connection refused")?;
    let _provider = Issuer::start(ip, port, &[&third])?;
    wait::until("a login with the next key", SETTLE_TIMEOUT, || world.login("nomad", &third, ""))?;
    world.refuses("nomad", &first, "failed to verify id token signature")
}

/// Strangers cannot make our agent send many requests to the provider, and a provider that hangs does not disturb
/// others.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn bound_requests_for_keys() -> Result<()> {
    let world = World::start(Program::Lictor)?;
    let (key, next) = (Signer::new("known")?, Signer::new("next")?);
    let provider = Issuer::start(world.network.address(2), 0, &[&key])?;
    let config = json!({"JWKSURL": format!("{}/keys", provider.url())});
    world.create_method("nomad", &config)?;
    let (before, begin) = (provider.requests(), Instant::now());
    for number in 0..50 {
        world.refuses("nomad", &Signer::new(&format!("random-{number}"))?, "failed to verify id token signature")?;
    }
    let (asked, most) = (provider.requests() - before, 6 + begin.elapsed().as_secs() as usize);
    wait::check(asked <= most, || format!("{asked} requests instead of {most}"))?;
    world.login("nomad", &key, "")?;
    provider.publish(&[&key, &next]);
    wait::until("a login with the next key", SETTLE_TIMEOUT, || world.login("nomad", &next, ""))?;

    provider.fall_silent();
    std::thread::scope(|scope| {
        let change = scope.spawn(|| world.set_method("nomad", &config).map_err(|error| error.to_string()));
        while !change.is_finished() {
            world.login("nomad", &key, "")?;
            world.server.http.get(&format!("/v1/acl/tokens?token={ROOT}"))?;
        }
        let refused = change.join().map_err(|_| "the change failed")??;
        wait::check(refused.body.contains("error checking JWKSURL: "), || format!("{refused:?}"))
    })?;
    // The method is still the former one.
    world.login("nomad", &key, "")
}
