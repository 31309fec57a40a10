//! The web UI behind Caddy, with the files of `docs/reference/reverse-proxy.md`: an alert leads to its page, and nothing is
//! open without a token.

use std::{fs, process::Command, time::Duration};

use agent_tests::{
    Result,
    browser::Browser,
    cli::{Outcome, has},
    cluster::Cluster,
    http::text,
    pages::blocks,
    peers::root,
    ports,
    process::Process,
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Browsers and curl resolve this name to loopback, and Caddy certifies it with its own CA.
const HOST: &str = "lictor.localhost";
/// Keeps Caddy on loopback, and out of the system's trust store.
const OPTIONS: &str = "{\nadmin off\nskip_install_trust\nauto_https disable_redirects\ndefault_bind 127.0.0.1\n}\n";
/// The first two are open to programs on the server, and the others to everybody.
const PATHS: [&str; 5] =
    ["catalog/nodes", "internal/ui/overview", "status/leader", "connect/ca/roots", "acl/token/self"];

/// Returns the file of the page in this language, for our address.
fn file(language: &str, authority: &str) -> Result<String> {
    let blocks = blocks(&fs::read_to_string(root().join("docs/reference/reverse-proxy.md"))?);
    let block = blocks.iter().find(|block| block.language.as_deref() == Some(language)).ok_or("no such block")?;
    Ok(block.text.replace("lictor.example.com", authority))
}

/// Returns the status of a GET request.
fn status(url: &str, options: &[&str]) -> Result<String> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--max-time", "10"]);
    curl.args(["--output", "/dev/null", "--write-out", "%{http_code}"]);
    Ok(Outcome::of(curl.args(options).arg(url))?.out)
}

#[test]
fn an_alert_opens_its_page_through_a_proxy_that_admits_only_tokens() -> Result<()> {
    let mut cluster = Cluster::secure().alerts("1s").start()?;
    let server = &cluster.servers[0];
    let authority = format!("{HOST}:{}", ports::spare()?);
    let site = file("caddyfile", &authority)?.replace("127.0.0.1:8500", &server.http.address().to_string());
    fs::write(cluster.path("Caddyfile"), format!("{OPTIONS}{site}"))?;
    let mut caddy = Command::new("caddy");
    caddy.arg("run").current_dir(cluster.path("")).env_clear();
    caddy.env("PATH", std::env::var("PATH")?).env("HOME", cluster.path("home"));
    let _caddy = Process::start("caddy", caddy, &cluster.path("caddy.log"))?;
    let authority_file = cluster.path("home/.local/share/caddy/pki/authorities/local/root.crt").display().to_string();
    let through = |path: &str, token: &str| {
        let header = format!("X-Consul-Token: {token}");
        status(&format!("https://{authority}/{path}"), &["--cacert", &authority_file, "-H", &header])
    };

    // Before the setting, the agent does not know this name.
    wait::until("the proxy", TIMEOUT, || {
        let status = through("ui/", "")?;
        wait::check(status == "403", || status)
    })?;
    assert_eq!(through("v1/catalog/nodes", "")?, "403");
    fs::write(server.path("ui.hcl"), file("hcl", &authority)?)?;
    cluster.manage("reload")?;
    assert_eq!(through("ui/", "")?, "200");
    for path in PATHS {
        for token in ["", "anonymous", "0b1c7f0e-5f0a-4c59-9d55-0e3f3c1c2a11"] {
            assert_eq!(through(&format!("v1/{path}"), token)?, "403", "{path} {token}");
        }
    }
    // Programs on the server keep the default token. Each sign of a proxy is enough to lose it.
    let direct = format!("http://{}/v1/catalog/nodes", server.http.address());
    assert!(server.http.get("/v1/catalog/nodes")?.to_string().contains("server-1"));
    for header in
        ["X-Forwarded-For: 192.0.2.1", "Forwarded: for=192.0.2.1", "Host: Lictor.localhost.", "Host: other.example"]
    {
        assert_eq!(status(&direct, &["-H", header])?, "403", "{header}");
    }

    let check = json!({"CheckID": "heat", "Name": "Heat", "Status": "critical", "Output": "too hot"});
    cluster.put("/v1/catalog/register", &json!({"Node": "oven", "Address": "10.0.0.7", "Check": check}))?;
    let receiver = &cluster.receiver;
    let link = wait::until("the alert", TIMEOUT, || Ok(receiver.messages().first().ok_or("none")?["url"].clone()))?;
    assert_eq!(link, format!("https://{authority}/ui/dc1/nodes/oven"));

    let token = cluster.manager().json("acl on-call -format=json alice")?;
    let browser = Browser::start()?;
    browser.resize(390, 844)?;
    // curl has verified the certificate. A phone would have Caddy's CA, or a public one.
    browser.develop("Security.setIgnoreCertificateErrors", &json!({"ignore": true}))?;
    browser.tell("url", &json!({"url": link}))?;
    browser.sees(&["log in with the secret ID"])?;
    assert!(!browser.text()?.contains("too hot"));
    browser.is_usable("phone-login")?;
    // What a messenger adds around a secret is ignored. No secret has such characters inside.
    let pasted = format!("“{}\u{200b}”", text(&token, "SecretID"));
    for (secret, result) in [("a“b", "No such token"), (&pasted, "too hot")] {
        browser.fill("main input[name=token]", secret)?;
        browser.run("document.querySelector('main form').requestSubmit()")?;
        browser.sees(&[result])?;
    }
    browser.click("Silence")?;
    browser.fill("dialog input[name=reason]", "on my way")?;
    browser.click("Silence")?;
    browser.sees(&["all problems of oven", "on my way"])?;
    browser.click("Alerts")?;
    browser.sees(&["Open alerts 1", "silenced", &format!("https://{authority}/ui/")])?;

    // Watched addresses have the same node and the same name of their check.
    for name in ["nas", "printer"] {
        let check = json!({"CheckID": format!("watch:{name}:1"), "Name": "TCP", "ServiceID": name, "Status": "critical", "Output": "refused"});
        let body = json!({"Node": "pi", "Address": "10.0.0.8", "Service": {"Service": name}, "Check": check});
        cluster.put("/v1/catalog/register", &body)?;
    }
    wait::until("the link to the service", TIMEOUT, || {
        has(&Value::from(receiver.messages()).to_string(), "/ui/dc1/services/nas")
    })?;
    browser.tell("url", &json!({"url": format!("https://{authority}/ui/dc1/nodes/pi")}))?;
    browser.click("Silence")?;
    browser.wait("return document.querySelector('dialog select')?.textContent.includes('“TCP” of nas on pi')")?;
    browser.click("Cancel")?;

    // The proxy then answers with an error of its own.
    cluster.servers[0].kill()?;
    browser.sees(&["The agent is not responding"])?;
    browser.wait("return [...document.querySelectorAll('button')].some((one) => one.textContent === 'Deregister' && one.ariaDisabled)").map(drop)
}
