//! `connect proxy`: runs the proxy of one service. The agent's `lictor.proxies` uses the same code.

use agent_base::logging;
use agent_daemon::proxy::{
    Address, Destination, Route,
    command::{self, Source},
};
use clap::ArgMatches;

use crate::cli::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Failure, Outcome},
    flags,
};

pub(in crate::cli) const SPEC: Spec = Spec {
    path: "connect proxy",
    synopsis: "Runs a proxy of the service mesh",
    usage: "[options]",
    about: "Runs a proxy that handles the mutual TLS of the service mesh for a service, until it is stopped. It \
            forwards the connections that intentions allow, and offers each upstream on a local port. The token needs \
            service:write for the service, and read access to its upstreams and their nodes.\n\n\
            The settings are those of a registered sidecar:\n\n\
            $ {cmd} connect proxy -sidecar-for web\n\n\
            Or flags give them. This calls db in the name of web, from port 9191:\n\n\
            $ {cmd} connect proxy -service web -upstream db:9191\n\n\
            This lets others call db, which listens on port 5432:\n\n\
            $ {cmd} connect proxy -service db -service-addr 127.0.0.1:5432 -listen :8443 -register",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http(command).args([
                flags::text(
                    "listen",
                    "string",
                    "Address and port for callers from the mesh. With :PORT, the address is the agent's. Needs \
                     -service and -service-addr.",
                ),
                flags::switch("log-json", "Write the log as JSON."),
                flags::text("log-level", "string", "trace, debug, info (default), warn or err."),
                flags::text("pprof-addr", "string", "Has no effect: this is no Go program."),
                flags::text(
                    "proxy-id",
                    "string",
                    "ID of the proxy's registration with the agent. Environment: CONNECT_PROXY_ID.",
                ),
                flags::switch("register", "Register the proxy for as long as it runs. Needs -listen."),
                flags::text("register-id", "string", "Suffix of the ID for -register, to tell several proxies apart."),
                flags::text("service", "string", "Name of the service for which the proxy speaks."),
                flags::text("service-addr", "string", "Address and port of that service. Needs -listen."),
                flags::text(
                    "sidecar-for",
                    "string",
                    "ID of a service of the agent that has exactly one sidecar. Environment: CONNECT_SIDECAR_FOR.",
                ),
                flags::list(
                    "upstream",
                    "value",
                    "A service to call and its local port: NAME:PORT or NAME:ADDRESS:PORT. NAME.query is a prepared \
                     query. May be given several times.",
                ),
            ])
        },
        run,
    },
    ours: false,
};

/// The address of a service or an upstream for which only a port is given.
const LOOPBACK: &str = "127.0.0.1";
/// The flags that configure a proxy without a registration.
const OWN_SETTINGS: [&str; 5] = ["service", "listen", "service-addr", "upstream", "register-id"];

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let complain = |why: String| Failure::Text(format!("==> {why}"));
    if !flags::values(matches, "args").is_empty() {
        return Err("==> Should have no non-flag arguments.".into());
    }
    let level = agent_config::log_level(given(matches, "log-level").unwrap_or("info")).map_err(complain)?;
    let source = source(context, matches).map_err(complain)?;
    let agent = Client::connect(context, matches)?.into_agent();
    let is_json = flags::is_on(matches, "log-json");
    if !is_json {
        context.say(&format!("==> {} Connect proxy starting...", context.product.name()));
    }
    logging::open(&logging::Settings::default(), level, is_json, context.product).map_err(complain)?;
    if given(matches, "pprof-addr").is_some() {
        log::warn!(target: "proxy", "-pprof-addr has no effect: this is no Go program");
    }
    if !matches!(source, Source::Flags { .. }) {
        for flag in OWN_SETTINGS.into_iter().filter(|flag| given(matches, flag).is_some()) {
            log::warn!(target: "proxy", "-{flag} has no effect: the settings are those of the registration");
        }
    }
    command::run(agent, source).map_err(complain)
}

fn given<'a>(matches: &'a ArgMatches, flag: &str) -> Option<&'a str> {
    flags::value(matches, flag).filter(|value| !value.is_empty())
}

/// Returns where the settings come from. Flags take precedence over the environment. Most errors are Consul's.
fn source(context: &Context<'_>, matches: &ArgMatches) -> Result<Source, String> {
    flags::excludes(matches, "proxy-id", &["sidecar-for"])?;
    let flag = |name| given(matches, name).map(str::to_owned);
    let registered =
        |id: Option<String>, service: Option<String>| id.map(Source::ProxyId).or(service.map(Source::SidecarFor));
    let registers = flags::is_on(matches, "register");
    let needs_listen = || Err("-register may only be specified with -service and -listen".to_owned());
    let service = match (registered(flag("proxy-id"), flag("sidecar-for")), flag("service")) {
        (None, Some(service)) => service,
        _ if registers => return needs_listen(),
        (source, _) => {
            return source
                .or_else(|| registered(context.env("CONNECT_PROXY_ID"), context.env("CONNECT_SIDECAR_FOR")))
                .ok_or_else(|| {
                    "-service, -sidecar-for or -proxy-id must be specified so that proxy can configure itself."
                        .to_owned()
                });
        }
    };
    let mut listeners = Vec::new();
    for text in flags::values(matches, "upstream") {
        listeners.push(upstream(&text).map_err(|why| format!("invalid value {text:?} for flag -upstream: {why}"))?);
    }
    match (given(matches, "listen"), given(matches, "service-addr")) {
        (Some(listen), Some(local)) => listeners.push((address(listen, "")?, Route::public(address(local, LOOPBACK)?))),
        (Some(_), None) => {
            return Err("-service-addr must be specified with -listen so the proxy knows the backend service address."
                .to_owned());
        }
        (None, _) if registers => return needs_listen(),
        (None, _) if listeners.is_empty() => return Err("-service needs -upstream or -listen".to_owned()),
        (None, _) => {}
    }
    flags::needs(matches, "service-addr", "listen")?;
    flags::needs(matches, "register-id", "register")?;
    let suffix = flag("register-id").map(|suffix| format!("-{suffix}")).unwrap_or_default();
    let register = registers.then(|| format!("{service}-proxy{suffix}"));
    Ok(Source::Flags { service, listeners, register })
}

/// Reads `NAME[.TYPE]:[ADDRESS:]PORT`.
fn upstream(text: &str) -> Result<(Address, Route), String> {
    let (name, bind) = text.split_once(':').ok_or_else(|| format!("Upstream value should be name:addr in {text:?}"))?;
    let (name, is_query) = match name.rsplit_once('.').unwrap_or((name, "")) {
        ("", _) => return Err("the name is missing".to_owned()),
        (name, "" | "service") => (name, false),
        (name, "query") => (name, true),
        (_, other) => return Err(format!("Upstream type must be blank, 'service', or 'query'. Got: {other:?}")),
    };
    let bind = address(&if bind.contains(':') { bind.to_owned() } else { format!(":{bind}") }, LOOPBACK)?;
    Ok((bind, Route::upstream(Destination { name: name.to_owned(), is_query, datacenter: String::new() })))
}

/// Reads `[HOST]:PORT`.
fn address(text: &str, default_host: &str) -> Result<Address, String> {
    let (host, port) = text.rsplit_once(':').ok_or_else(|| format!("address {text}: missing port in address"))?;
    let number = port.parse().ok().filter(|port| *port > 0).ok_or_else(|| format!("{port:?} is no port"))?;
    Ok(Address::new(if host.is_empty() { default_host } else { host }, number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::consul;

    #[test]
    fn upstreams_in_every_spelling() {
        for (text, host, name, is_query) in [
            ("db:1", LOOPBACK, "db", false),
            ("db::1", LOOPBACK, "db", false),
            ("db.v2.service:10.0.0.1:1", "10.0.0.1", "db.v2", false),
            ("near.query:[::1]:1", "::1", "near", true),
        ] {
            let destination = Destination { name: name.into(), is_query, datacenter: String::new() };
            assert_eq!(upstream(text), Ok((Address::new(host, 1), Route::upstream(destination))));
        }
    }

    #[test]
    fn refusals() {
        for (args, why) in [
            ("", "-service, -sidecar-for or -proxy-id must be specified"),
            ("-service a b", "Should have no non-flag arguments."),
            ("-service a", "-service needs -upstream or -listen"),
            ("-service a -log-level x", "Invalid log level: x."),
            ("-service a -upstream x", "invalid value \"x\" for flag -upstream: Upstream value should be name:addr"),
            ("-service a -upstream x.y:1", "invalid value \"x.y:1\" for flag -upstream: Upstream type must be blank"),
            ("-service a -upstream x:y", "invalid value \"x:y\" for flag -upstream: \"y\" is no port"),
            ("-service a -listen :1", "-service-addr must be specified with -listen"),
            ("-service a -listen x -service-addr b:1", "address x: missing port in address"),
            ("-service a -register", "-register may only be specified with -service and -listen"),
            ("-sidecar-for a -register", "-register may only be specified with -service and -listen"),
        ] {
            let ran = consul(&["connect", "proxy"].into_iter().chain(args.split_whitespace()).collect::<Vec<_>>());
            assert!(ran.code == 1 && ran.err.starts_with(&format!("==> {why}")), "{args}: {ran:?}");
        }
    }
}
