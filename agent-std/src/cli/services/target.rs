//! The address and the check that the flags of `services register` describe. What would check another host than the user
//! means is refused.

use std::{
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use agent_base::{dial, go_duration, model::Nanos, os::interface_addresses, watched::CheckedBy};
use agent_config::definition::RawCheck;
use clap::ArgMatches;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::cli::flags;

/// A word with one of these endings is a page, and no domain.
const PAGE_ENDINGS: [&str; 10] = ["asp", "aspx", "cgi", "htm", "html", "json", "jsp", "php", "txt", "xml"];
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The address of a service, and the definition of its check.
pub(super) struct Target {
    pub address: String,
    pub check: Option<Value>,
}

impl Target {
    pub fn from_flags(matches: &ArgMatches) -> Result<Self, String> {
        let text = |flag: &str| flags::value(matches, flag).unwrap_or_default();
        flags::excludes(matches, "tcp", &["http"])?;
        flags::needs(matches, "tcp", "port")?;
        flags::needs(matches, "tls-skip-verify", "http")?;
        if flags::value(matches, "http") == Some("") {
            return Err("-http is empty, so the service would have no check: write -http=/".to_owned());
        }
        if !flags::is_given(matches, "tcp") && !flags::is_given(matches, "http") {
            flags::refuse(matches, &["interval", "timeout"], "needs -http or -tcp")?;
            return Ok(Target { address: text("address").to_owned(), check: None });
        }
        if flags::value(matches, "address") == Some("") {
            return Err("-address is empty, so this machine would be checked: give an address, or omit it".to_owned());
        }
        let address = bare_address(text("address"))?;
        let mut check = if flags::is_on(matches, "tcp") {
            json!({ "tcp": format!("{}:{}", host(address), text("port")) })
        } else {
            json!({ "http": page(matches, address)? })
        };
        check["interval"] = duration(matches, "interval")?.unwrap_or("10s").into();
        if let Some(timeout) = duration(matches, "timeout")? {
            check["timeout"] = timeout.into();
        }
        if flags::is_on(matches, "tls-skip-verify") {
            check["tls_skip_verify"] = true.into();
        }
        let checked = checked_host(&check)?;
        require_plain_numbers(&checked)?;
        if !flags::is_given(matches, CheckedBy::NAME) {
            require_same_host(address, &checked, text("http"))?;
        }
        Ok(Target { address: address.to_owned(), check: Some(check) })
    }
}

/// Returns a host name or an IP address without brackets.
fn bare_address(given: &str) -> Result<&str, String> {
    let bare = given.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(given);
    let is_ipv6 = bare.split('%').next().is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok());
    if !is_ipv6 && !bare.chars().all(|letter| letter.is_alphanumeric() || "-._".contains(letter)) {
        return Err(
            "-address takes a host name or an IP address. Write the port into -port, and the path into -http".into()
        );
    }
    require_plain_numbers(bare)?;
    Ok(bare)
}

/// Resolvers read 10.0.5 as 10.0.0.5, and 010 as 8.
fn require_plain_numbers(bare: &str) -> Result<(), String> {
    let is_numeric = !bare.is_empty() && bare.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if is_numeric && bare.parse::<IpAddr>().is_err() {
        return Err(format!("{bare} is no IP address: write four numbers up to 255, without leading zeros"));
    }
    Ok(())
}

fn duration<'a>(matches: &'a ArgMatches, flag: &str) -> Result<Option<&'a str>, String> {
    let Some(given) = flags::value(matches, flag).filter(|given| !given.is_empty()) else { return Ok(None) };
    if !go_duration::parse_duration(given).is_ok_and(|duration| duration > Nanos(0)) {
        return Err(format!("-{flag}={given} is no positive duration: write it like 5s or 2m"));
    }
    Ok(Some(given))
}

/// Returns the URL of `-http`, which may only have a path.
fn page(matches: &ArgMatches, address: &str) -> Result<String, String> {
    let [given, name, port] = ["http", "name", "port"].map(|flag| flags::value(matches, flag).unwrap_or_default());
    // Prometheus has the page -/healthy.
    if given.starts_with('-') && !given.starts_with("-/") {
        return Err("-http is followed by another flag, but needs a value: write -http=/".to_owned());
    }
    // A path may have a URL in its query.
    if given.split_once("://").is_some_and(|(scheme, _)| !scheme.contains(['/', '?', '#'])) {
        return Ok(given.to_owned());
    }
    if may_begin_with_host(given, name, address) {
        return Err(
            "-http may have a host, but has no scheme: write http://HOST:PORT/PATH, or a path that begins with one /"
                .into(),
        );
    }
    if port.is_empty() {
        return Err("a path in -http needs -port. Or write the whole URL".to_owned());
    }
    // Port 80 may redirect to HTTPS.
    let has_tls = port == "443" || port != "80" && flags::is_on(matches, "tls-skip-verify");
    let scheme = if has_tls { "https" } else { "http" };
    Ok(format!("{scheme}://{}:{port}/{}", host(address), given.trim_start_matches('/')))
}

/// Whether the first word of a page without a scheme may be meant as its host. Earlier releases took `health` as a path.
fn may_begin_with_host(given: &str, name: &str, address: &str) -> bool {
    let path = given.strip_prefix("//").unwrap_or(given).split(['?', '#']).next().unwrap_or_default();
    let first = path.split('/').next().unwrap_or_default();
    if first.is_empty() {
        return false;
    }
    if first.contains(':') || first.parse::<IpAddr>().is_ok() || first.eq_ignore_ascii_case(address) {
        return true;
    }
    let is_domain = first.rsplit_once('.').is_some_and(|(start, end)| {
        !start.is_empty() && end.chars().all(char::is_alphabetic) && !PAGE_ENDINGS.contains(&&*end.to_lowercase())
    });
    if !address.is_empty() {
        return is_domain && path.contains('/');
    }
    is_domain || given.starts_with("//") || first.eq_ignore_ascii_case(name) || resolves(first)
}

fn resolves(name: &str) -> bool {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return false };
    let found = runtime.block_on(async { dial::resolve(name, 0, Instant::now() + LOOKUP_TIMEOUT).await });
    runtime.shutdown_background();
    found.is_ok()
}

/// Returns the host that a check calls, for the address of its service.
fn host(address: &str) -> String {
    match address {
        "" => "127.0.0.1".to_owned(),
        address if address.contains(':') => format!("[{address}]"),
        address => address.to_owned(),
    }
}

/// Returns the host that the agent would connect to. It refuses a check that can never pass.
fn checked_host(check: &Value) -> Result<String, String> {
    let raw: RawCheck = serde_json::from_value(check.clone()).map_err(|error| error.to_string())?;
    let check = raw.resolve(None, Some("check"))?;
    if let Some(obstacle) = check.obstacle() {
        return Err(obstacle.why);
    }
    match check.endpoint() {
        Some((host, 1..)) => Ok(host),
        _ => Err("This check cannot run: it needs a valid host, and a port from 1 to 65535".to_owned()),
    }
}

/// A name may stand for any address, so only IP addresses are compared.
fn require_same_host(address: &str, checked: &str, url: &str) -> Result<(), String> {
    const ADVICE: &str = "If that is intended, say who runs the check: -checked-by=servers or agent";
    if address.is_empty() || address.eq_ignore_ascii_case(checked) {
        return Ok(());
    }
    if url.contains(&format!("@{}", host(address))) {
        return Err(format!(
            "-http does not check {address}: in a password, write / as %2F, ? as %3F, # as %23. {ADVICE}"
        ));
    }
    if let (Ok(address), Ok(checked)) = (address.parse::<IpAddr>(), checked.parse::<IpAddr>())
        && address != checked
        && !may_lead_to(address, checked, &own_addresses())
    {
        return Err(format!("-http checks {checked}, but -address is {address}. {ADVICE}"));
    }
    Ok(())
}

fn own_addresses() -> Vec<IpAddr> {
    interface_addresses().into_iter().flatten().map(|own| own.ip).collect()
}

/// Whether a service at `address` may run on this machine, and be checked at another address of it.
fn may_lead_to(address: IpAddr, checked: IpAddr, own: &[IpAddr]) -> bool {
    // A container publishes its port on loopback, and a cloud forwards a public address to a private one.
    let is_public = matches!(address, IpAddr::V4(ip) if !ip.is_private());
    checked.is_loopback() || own.contains(&checked) && (own.contains(&address) || is_public)
}

#[cfg(test)]
mod tests {
    use super::{super::REGISTER, *};

    fn target(flags: &str) -> Result<Target, String> {
        let flags = flags.split(' ').map(|flag| format!("-{flag}"));
        let line = ["register".to_owned(), "--name=nas".to_owned()].into_iter().chain(flags);
        Target::from_flags(&REGISTER.command().try_get_matches_from(line).unwrap())
    }

    #[test]
    fn a_page_is_a_url_or_a_path() {
        for (flags, url) in [
            ("-port=80 -http=/?next=http://x", "http://127.0.0.1:80/?next=http://x"),
            ("-address=nas -port=80 -http=v1.0/health", "http://nas:80/v1.0/health"),
            ("-http=https://web.example/", "https://web.example/"),
            ("-address=fd00::5 -port=80 -http=api/health?x=1", "http://[fd00::5]:80/api/health?x=1"),
            ("-address=[fd00::5] -port=443 -http=index.html", "https://[fd00::5]:443/index.html"),
            ("-address=10.0.0.2 -http=http://127.0.0.1/", "http://127.0.0.1/"),
            ("-address=10.0.0.2 -http=http://192.0.2.3/ -checked-by=auto", "http://192.0.2.3/"),
        ] {
            assert_eq!(target(flags).unwrap().check, Some(json!({"http": url, "interval": "10s"})), "{flags}");
        }
        assert_eq!(target("-address=[fd00::5] -port=1 -tcp").unwrap().address, "fd00::5");
    }

    #[test]
    fn this_machine_does_not_stand_for_a_neighbour() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let own = ["10.0.0.1", "172.17.0.1"].map(ip);
        let accepted = ["172.17.0.1", "203.0.113.5", "10.0.0.77"].map(|it| may_lead_to(ip(it), own[0], &own));
        assert_eq!(accepted, [true, true, false]);
    }

    #[test]
    fn what_would_check_another_host_or_none_is_refused() {
        for (flags, cause) in [
            ("-port=80 -http=10.0.0.9/health", "no scheme"),
            ("-port=80 -http=localhost/health", "no scheme"),
            ("-http=http://10.0.0.024/", "four numbers"),
            ("-port=80 -http=nas", "no scheme"),
            ("-port=80 -http=storage.lan", "no scheme"),
            ("-port=80 -http=//storage/health", "no scheme"),
            ("-port=80 -http=localhost:8080/health", "no scheme"),
            ("-address=10.0.0.2 -port=80 -http=storage.lan/health", "no scheme"),
            ("-address=10.0.0.2 -http=http://192.0.2.3/", "checks 192.0.2.3, but -address is 10.0.0.2"),
            ("-address=nas -http=http://user:12/34@nas/", "%2F"),
            ("-address=nas:80 -port=80 -tcp", "Write the port into -port"),
            ("-address=10.0.5 -port=80 -tcp", "four numbers"),
            ("-address= -port=80 -tcp", "-address is empty"),
            ("-address=nas -port=0 -tcp", "port from 1"),
            ("-address=nas -http=rtsp://nas/", "unsupported protocol scheme"),
            ("-port=80 -http=-tcp", "needs a value"),
            ("-http=/", "needs -port"),
            ("-port=80 -tcp -timeout=5", "like 5s"),
            ("-port=80 -tcp -tls-skip-verify", "needs -http"),
            ("-timeout=5s", "needs -http or -tcp"),
        ] {
            let why = target(flags).err().unwrap_or_default();
            assert!(why.contains(cause), "{flags}: {why}");
        }
    }
}
