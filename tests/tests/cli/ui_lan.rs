//! The web UI at `lictor.lan_ui_port`: a phone logs in by a QR code, and strangers and boards get nothing.

use std::{fs, process::Command};

use agent_tests::{
    Result,
    browser::{Browser, register},
    cli::Outcome,
    cluster::Cluster,
    http::text,
};
use serde_json::json;

/// The first two are open to programs on the server, and the others to everybody at its other ports.
const PATHS: [&str; 5] =
    ["catalog/nodes", "internal/ui/overview", "status/leader", "connect/ca/roots", "acl/token/self"];
/// The width of a module of the code in the picture that is scanned.
const PIXELS: usize = 4;

/// Reads the QR code among the printed lines, as it looks on a dark terminal.
fn scan(printed: &str) -> Result<String> {
    let lines: Vec<Vec<char>> =
        printed.lines().filter(|line| line.contains('█')).map(|it| it.chars().collect()).collect();
    let width = lines.first().ok_or("there is no code")?.len();
    let is_dark = |x: usize, y: usize| {
        let light = if (y / PIXELS).is_multiple_of(2) { "█▀" } else { "█▄" };
        !light.contains(lines[y / PIXELS / 2][x / PIXELS])
    };
    let mut picture = rqrr::PreparedImage::prepare_from_bitmap(width * PIXELS, lines.len() * 2 * PIXELS, is_dark);
    Ok(picture.detect_grids().first().ok_or("no code is found")?.decode()?.1)
}

fn status(url: &str, token: &str) -> Result<String> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--insecure", "--noproxy", "*", "--max-time", "10", "--output", "/dev/null"]);
    curl.args(["--write-out", "%{http_code}", "-H", &format!("X-Consul-Token: {token}"), url]);
    Ok(Outcome::of(&mut curl)?.out)
}

#[test]
fn a_phone_logs_in_by_scanning_and_strangers_only_get_the_login_page() -> Result<()> {
    let port = agent_tests::ports::spare()?;
    let settings = json!({"log_level": "debug", "lictor": {"lan_ui_port": port}});
    let cluster = Cluster::secure().server_settings(settings).start()?;
    let server = &cluster.servers[0];
    let origin = format!("https://{}:{port}", server.http.address().ip());
    assert_eq!(status(&format!("{origin}/ui/"), "")?, "200");
    // This port needs a token also without `ui_url`.
    for path in PATHS {
        for token in ["", "anonymous", "0b1c7f0e-5f0a-4c59-9d55-0e3f3c1c2a11"] {
            assert_eq!(status(&format!("{origin}/v1/{path}"), token)?, "403", "{path} {token}");
        }
    }
    cluster.provision("pump", &[])?;
    let of_board = cluster.manager().json("acl token create -policy-name=lictor-board-pump -format=json")?;
    let direct = format!("http://{}/v1/catalog/nodes", server.http.address());
    assert_eq!(status(&direct, text(&of_board, "SecretID"))?, "200");
    assert_eq!(status(&format!("{origin}/v1/catalog/nodes"), text(&of_board, "SecretID"))?, "403");

    fs::write(server.path("ui.hcl"), format!("lictor {{ ui_url = \"{origin}\" }}"))?;
    cluster.manage("reload")?;
    register(&server.api(), "oven", "critical", "too hot")?;
    let printed = cluster.manage("acl on-call alice")?;
    let link = scan(&printed)?;
    let secret = link.strip_prefix(&format!("{origin}/ui/#token=")).ok_or(link.clone())?;
    assert!(printed.contains(&format!("    {secret}\n")) && printed.contains(&link), "{printed}");

    let browser = Browser::start()?;
    browser.resize(390, 844)?;
    browser.develop("Security.setIgnoreCertificateErrors", &json!({"ignore": true}))?;
    let has_no_secret = || browser.wait("return !location.href.includes('token')");
    browser.tell("url", &json!({"url": link}))?;
    browser.sees(&["too hot"])?;
    has_no_secret()?;
    // The link of an alert opens a tab without the first one's session.
    browser.run("sessionStorage.clear()")?;
    browser.tell("url", &json!({"url": format!("{origin}/ui/dc1/nodes/oven")}))?;
    browser.click("Silence")?;
    browser.fill("dialog input[name=reason]", "on my way")?;
    browser.click("Silence")?;
    browser.sees(&["all problems of oven", "on my way"])?;

    // In a page that is open, a link only changes the fragment. One that was revoked leaves the login as it is.
    let stored = "localStorage.getItem('lictor:token')";
    browser.run("location.hash = 'token=revoked'")?;
    browser.wait(&format!("return location.hash === '' && {stored} === '{secret}'"))?;
    browser.sees(&["too hot"])?;
    browser.run("localStorage.clear(); location.hash = 'token=revoked'")?;
    browser.sees(&["No such token"])?;
    browser.run(&format!("location.hash = 'token={secret}'"))?;
    browser.sees(&["too hot"])?;
    has_no_secret()?;
    assert!(!server.log().contains(secret));
    Ok(())
}
