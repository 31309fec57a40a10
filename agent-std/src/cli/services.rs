//! `services`: registers and deregisters services of the agent, from flags or from files, and lists those of the cluster.

pub(super) mod list;
pub(super) mod moving;
mod report;
mod target;

use std::{
    net::IpAddr,
    path::Path,
    time::{Duration, Instant},
};

use agent_base::{
    product::Product,
    url,
    watched::{CheckedBy, Report},
};
use agent_config::{
    load::{self, Format},
    schema::{self, Problems, Spelling},
};
use clap::ArgMatches;
use serde_json::{Map, Value, json};

use self::target::Target;
use super::{
    CommandKind, Spec, backup,
    client::Client,
    context::{Context, Outcome},
    flags, goflags,
    hints::EXAMPLE,
};

const REGISTER_PATH: &str = "/v1/agent/service/register";
/// After this time, the remaining services of files are registered without a trial. Each dead host costs its timeout.
const TRIALS_OF_FILES: Duration = Duration::from_secs(5);
const NOT_TRIED: &str = "The agent keeps the service itself, and has not tried the check. `lictor status` shows a failure. \
     Readers of the catalog may see the check's whole target.";

pub(super) const GROUP: Spec = Spec {
    path: "services",
    synopsis: "Interact with services",
    usage: "<subcommand> [options] [args]",
    about: "Registers and deregisters services with the agent.",
    kind: CommandKind::Group,
    ours: false,
};

pub(super) const REGISTER: Spec = Spec {
    path: "services register",
    synopsis: "Register services with the local agent",
    usage: "[options] [FILE...]",
    about: "Registers the services of configuration files, or one described by flags.\n\n\
            $ {cmd} services register web.json\n\n\
            $ {cmd} services register -name=web -port=8080 -http=/\n\n\
            It runs the check once, and prints the result. With -address, the servers watch another machine, such as a NAS or a \
            printer, as a node of its own:\n\n\
            $ {cmd} services register -name=nas -address=192.168.1.20 -port=80 -http=/\n\n\
            $ {cmd} services register -name=printer -address=192.168.1.21 -port=631 -tcp",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command).args([
                flags::text("address", "string", "Address of the service; the node's by default."),
                flags::ours(flags::text(CheckedBy::NAME, "string", {
                    "Who runs the check: servers, or this agent. The default is auto: the servers, if they can check -address."
                })),
                flags::text("http", "string", {
                    "A page of the service, such as / or http://10.0.0.5/health. The service is healthy while the page answers."
                }),
                flags::text("id", "string", "Id of the service; its name by default."),
                flags::text("interval", "duration", "How often to run the check of -http or -tcp. The default is 10s."),
                flags::text("kind", "string", "Kind of the service."),
                flags::list("meta", "value", "Metadata, key=value. May be given several times."),
                flags::text("name", "string", "Name of the service."),
                flags::text("namespace", "default", "Namespaces exist in Consul Enterprise only."),
                flags::text("port", goflags::INT, "Port of the service."),
                flags::list("tag", "value", "A tag. May be given several times."),
                flags::ours(flags::switch("tcp", "The service is healthy while its port accepts connections.")),
                flags::list("tagged-address", "value", "Named address, name=address:port. May be given several times."),
                flags::ours(flags::text("timeout", "duration", "How long the check waits for an answer. The default is 10s.")),
                flags::ours(flags::switch("tls-skip-verify", "-http accepts any certificate, such as a self-signed one.")),
            ])
        },
        run: register,
    },
    ours: false,
};

pub(super) const DEREGISTER: Spec = Spec {
    path: "services deregister",
    synopsis: "Deregister services with the local agent",
    usage: "[options] [FILE...]",
    about: "Deregisters the services of configuration files, or one by its id. That may also be a watched host, or the \
            name of a lost service.\n\n\
            $ {cmd} services deregister -id=web",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command).args([
                flags::ours(flags::text(CheckedBy::NAME, "string", {
                    "Which one to remove if both have this ID: servers for the watched host, or agent for its service."
                })),
                flags::text("id", "string", "Id of the service; not together with files."),
                flags::text("namespace", "default", "Namespaces exist in Consul Enterprise only."),
            ])
        },
        run: deregister,
    },
    ours: false,
};

fn register(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let files = flags::values(matches, "args");
    let name = flags::value(matches, "name").unwrap_or_default();
    let services = match (files.is_empty(), name.is_empty()) {
        (true, true) => return Err("Service registration requires at least one argument or flags.".into()),
        (false, false) => return Err("Service registration requires arguments or -id, not both.".into()),
        (true, false) => vec![from_flags(matches, name)?],
        (false, true) => {
            let own = [
                "address",
                "http",
                "id",
                "interval",
                "kind",
                "meta",
                "port",
                "tag",
                "tagged-address",
                "tcp",
                "timeout",
                "tls-skip-verify",
            ];
            flags::refuse(matches, &own, "cannot be used with a file: write it into the file, or use -name instead")?;
            from_files(&files)?
        }
    };
    flags::warn_of_unused(
        context,
        matches,
        &["datacenter"],
        "here: the service is registered at the agent that is asked",
    );
    if services.is_empty() {
        // As in Consul, this is no error: a script may pass a folder that is still empty.
        context.complain(&format!("There is no service in {}", files.join(", ")));
        context.hint(&format!("a file describes a service as in {EXAMPLE}"));
        return Ok(());
    }
    let is_ours = flags::is_given(matches, "http") || flags::is_given(matches, "tcp");
    let usual = if files.is_empty() { CheckedBy::Auto } else { CheckedBy::Agent };
    let wish = report::checked_by(matches)?.unwrap_or(usual);
    let client = Client::connect(context, matches)?;
    report::require_support(&client, wish)?;
    let began = Instant::now();
    for service in services {
        let name = service["name"].as_str().unwrap_or_default();
        let is_plain = context.product == Product::Consul && !is_ours || began.elapsed() > TRIALS_OF_FILES;
        let sent = if is_plain && !flags::is_given(matches, CheckedBy::NAME) {
            client.put(REGISTER_PATH, &[], service.to_string()).map(|_| Report::default())
        } else {
            report::put(&client, REGISTER_PATH, wish, &service.to_string())
        };
        let mut report = sent.map_err(|error| format!("Error registering service {name:?}: {error}"))?;
        if is_ours && report.trials.is_empty() {
            report.notes.push(NOT_TRIED.to_owned());
        }
        if report.watched && report.replaced.is_empty() {
            report.notes.push(format!("Earlier backups lack {name}. {}", backup::advice(context, matches)));
        }
        context.say(&format!("Registered service: {name}"));
        report::print(context, &report);
        surprises(&service).iter().for_each(|text| context.hint(text));
    }
    Ok(())
}

/// Returns what people who register this service may not expect of DNS.
fn surprises(service: &Value) -> Vec<String> {
    let mut found = Vec::new();
    let text = |key: &str| service[key].as_str().filter(|text| !text.is_empty());
    let name = text("name").unwrap_or_default();
    if name.len() > 63 || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        found.push(format!("DNS will not find {name:?}: use 1 to 63 letters, digits and dashes"));
    }
    if let Some(host) = text("address").filter(|address| address.parse::<IpAddr>().is_err()) {
        found.push(format!("without `recursors`, DNS only returns the alias {host}, which not all programs follow"));
    }
    found
}

fn deregister(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let files = flags::values(matches, "args");
    let id = flags::value(matches, "id").unwrap_or_default();
    let ids = match (files.is_empty(), id.is_empty()) {
        (true, true) => return Err("Service deregistration requires at least one argument or -id.".into()),
        (false, false) => return Err("Service deregistration requires arguments or -id, not both.".into()),
        (true, false) => vec![id.to_owned()],
        (false, true) => {
            let text = |service: &Value, key: &str| service[key].as_str().unwrap_or_default().to_owned();
            let id = |service: &Value| match text(service, "id") {
                id if id.is_empty() => text(service, "name"),
                id => id,
            };
            if let [name] = &files[..]
                && !name.contains(['/', '.'])
                && !Path::new(name).exists()
            {
                return Err(format!(
                    "There is no file {name}. To deregister the service of that name, write -id={name}"
                )
                .into());
            }
            from_files(&files)?.iter().map(id).collect()
        }
    };
    flags::warn_of_unused(
        context,
        matches,
        &["datacenter"],
        "here: the service is removed from the agent that is asked",
    );
    // Consul's command only means the services that were registered through this agent.
    let usual = (context.product != Product::Consul && files.is_empty()).then_some(CheckedBy::Auto);
    let wish = report::checked_by(matches)?.or(usual);
    let client = Client::connect(context, matches)?;
    report::require_support(&client, wish.unwrap_or_default())?;
    for id in ids {
        let path = format!("/v1/agent/service/deregister/{}", url::escape_path(&id));
        let sent = match wish {
            Some(wish) => report::put(&client, &path, wish, ""),
            None => client.put(&path, &[], "").map(|_| Report::default()),
        };
        let report = sent.map_err(|error| format!("Error deregistering service {id:?}: {error}"))?;
        context.say(&format!("Deregistered service: {id}"));
        report::print(context, &report);
    }
    Ok(())
}

fn from_flags(matches: &ArgMatches, name: &str) -> Result<Value, String> {
    let Target { address, check } = Target::from_flags(matches)?;
    let text = |flag: &str| flags::value(matches, flag).unwrap_or_default();
    let meta: Map<String, Value> =
        flags::pairs(matches, "meta")?.into_iter().map(|(key, value)| (key, value.into())).collect();
    let mut service = json!({
        "name": name, "id": text("id"), "address": address, "tags": flags::values(matches, "tag"),
        "port": text("port").parse::<i64>().unwrap_or(0), "meta": meta,
    });
    if !text("kind").is_empty() {
        service["kind"] = text("kind").into();
    }
    if let Some(check) = check {
        service["check"] = check;
    }
    let mut tagged = Map::new();
    for (tag, address) in flags::pairs(matches, "tagged-address")? {
        let (host, port) = match address.rsplit_once(':') {
            // A colon separates the port if it is the only one, or if it follows a closing bracket. All other colons
            // belong to an IPv6 address.
            Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, port),
            _ => (address.as_str(), "0"),
        };
        let host = host.trim_matches(['[', ']']);
        let port: u16 = port.parse().map_err(|_| format!("Error parsing tagged address {tag:?}: port {port:?}"))?;
        tagged.insert(tag, json!({"address": host, "port": port}));
    }
    if !tagged.is_empty() {
        service["tagged_addresses"] = Value::Object(tagged);
    }
    Ok(service)
}

/// Returns the definitions in `paths`, which are files or folders. As in Consul, the list `services` of a file comes
/// before its single `service`.
fn from_files(paths: &[String]) -> Result<Vec<Value>, String> {
    let failed = |why: String| format!("Error: {why}");
    let mut files = Vec::new();
    for path in paths.iter().map(Path::new) {
        let found = load::expand(path).map_err(failed)?;
        // In a folder, files of other kinds are ignored.
        files.extend(found.into_iter().filter(|file| file == path || Format::of(file).is_some()));
    }
    let mut services = Vec::new();
    for file in files {
        let text = load::read(&file).map_err(failed)?;
        let format = Format::of(&file).unwrap_or(Format::Json);
        let mut value =
            load::parse(&text, format).map_err(|why| format!("Error: failed to parse {}: {why}", file.display()))?;
        if let Some(Value::Array(list)) = value.get_mut("services").map(Value::take) {
            services.extend(list);
        }
        if let Some(one) = value.get_mut("service").map(Value::take) {
            services.push(one);
        }
    }
    services.iter_mut().for_each(for_http);
    Ok(services)
}

/// Changes the definition in a file to the body of a request that means the same.
fn for_http(service: &mut Value) {
    // In a file, a list of blocks such as `upstreams` may be a single block. The agent names what is wrong with others.
    let mut regular = service.clone();
    if schema::check(schema::SERVICE, Spelling::Hcl, &mut regular) == Problems::default() {
        *service = regular;
    }
    load::as_from_file(service);
    // Consul 1.8.7 takes only this spelling over HTTP.
    for path in ["/proxy", "/connect/sidecar_service/proxy"] {
        if let Some(Value::Object(proxy)) = service.pointer_mut(path)
            && let Some(gateway) = proxy.remove("mesh_gateway")
        {
            proxy.insert("MeshGateway".to_owned(), gateway);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::consul;

    #[test]
    fn refusals() {
        for (args, text) in [
            (&["services", "register"][..], "Service registration requires at least one argument or flags.\n"),
            (&["services", "register", "-id=x"], "Service registration requires at least one argument or flags.\n"),
            (
                &["services", "register", "-name=a", "x.json"],
                "Service registration requires arguments or -id, not both.\n",
            ),
            (&["services", "register", "-http=/", "web.json"], {
                "-http cannot be used with a file: write it into the file, or use -name instead\n"
            }),
            (&["services", "register", "-name=a", "-interval=1s"], "-interval needs -http or -tcp\n"),
            (&["services", "register", "-name=a", "-tcp"], "-tcp needs -port\n"),
            (&["services", "register", "-name=a", "-address=http://nas", "-port=80", "-http=/"], {
                "-address takes a host name or an IP address. Write the port into -port, and the path into -http\n"
            }),
            (&["services", "register", "-name=a", "-port=1", "-tcp", "-http=/"], "-http cannot be used with -tcp\n"),
            (&["services", "deregister"], "Service deregistration requires at least one argument or -id.\n"),
            (
                &["services", "deregister", "-id=a", "x"],
                "Service deregistration requires arguments or -id, not both.\n",
            ),
            (&["services", "deregister", "printer"], {
                "There is no file printer. To deregister the service of that name, write -id=printer\n"
            }),
            (&["services", "register", "/no.json"], {
                "Error: config: Open failed on /no.json. open /no.json: no such file or directory\n"
            }),
            (&["services", "register", "/dev/null/x"], {
                "Error: config: Open failed on /dev/null/x. open /dev/null/x: Not a directory (os error 20)\n"
            }),
            (&["services", "register", "-name=x", "-meta=a"], {
                "invalid value \"a\" for flag -meta: Missing \"=\" value in argument: a\n"
            }),
        ] {
            assert_eq!((consul(args).code, consul(args).err.as_str()), (1, text));
        }
    }

    #[test]
    fn a_folder_without_services_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().display().to_string();
        let ran = consul(&["services", "register", &path]);
        assert_eq!((ran.code, ran.err), (0, format!("There is no service in {path}\n")));
    }

    #[test]
    fn a_folder_may_contain_the_definitions() {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("b.hcl", "service { name = \"b\" }"),
            ("a.json", r#"{"service": {"name": "a"}}"#),
            ("README", "no definition"),
        ] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let services = from_files(&[folder.path().display().to_string()]).unwrap();
        assert_eq!(services.iter().map(|service| &service["name"]).collect::<Vec<_>>(), ["a", "b"]);
    }

    #[test]
    fn flags_describe_a_service() {
        let line = [
            "register",
            "--name=web",
            "--tag=a",
            "--tag=b",
            "--port=80",
            "--meta=k=v",
            "--tagged-address=lan=1.2.3.4:80",
        ];
        let matches = REGISTER.command().try_get_matches_from(line).unwrap();
        assert_eq!(
            from_flags(&matches, "web").unwrap(),
            json!({
                "name": "web", "id": "", "address": "", "tags": ["a", "b"], "port": 80, "meta": {"k": "v"},
                "tagged_addresses": {"lan": {"address": "1.2.3.4", "port": 80}},
            })
        );
    }

    #[test]
    fn a_page_of_the_service_can_be_its_check() {
        let line = ["register", "--name=web", "--port=80", "--http=/"];
        let matches = REGISTER.command().try_get_matches_from(line).unwrap();
        let service = from_flags(&matches, "web").unwrap();
        assert_eq!(service["check"], json!({ "http": "http://127.0.0.1:80/", "interval": "10s" }));
    }

    #[test]
    fn weights_in_files_have_defaults() {
        let file = tempfile::Builder::new().suffix(".hcl").tempfile().unwrap();
        std::fs::write(&file, "service {\n  name = \"web\"\n  weights { passing = 5 }\n}\n").unwrap();
        let services = from_files(&[file.path().display().to_string()]).unwrap();
        assert_eq!(services, [json!({"name": "web", "weights": {"passing": 5, "warning": 1}})]);
    }

    #[test]
    fn checks_are_numbered_as_in_files() {
        let file = tempfile::Builder::new().suffix(".json").tempfile().unwrap();
        let text = r#"{"service": {"name": "x", "check": {"ttl": "5s"}, "checks": [{"ttl": "6s"}, {"ttl": "7s"}]}}"#;
        std::fs::write(&file, text).unwrap();
        let services = from_files(&[file.path().display().to_string()]).unwrap();
        assert_eq!(services, [json!({"name": "x", "checks": [{"ttl": "6s"}, {"ttl": "7s"}, {"ttl": "5s"}]})]);
    }

    #[test]
    fn a_sidecar_in_a_file_is_sent_as_agents_take_it() {
        let file = tempfile::Builder::new().suffix(".hcl").tempfile().unwrap();
        let proxy = r#"proxy { mesh_gateway { mode = "none" } upstreams { destination_name = "db" } }"#;
        let sidecar = format!("sidecar_service {{ weights {{ passing = 2 }} {proxy} }}");
        std::fs::write(&file, format!(r#"service {{ name = "web" connect {{ {sidecar} }} }}"#)).unwrap();
        let services = from_files(&[file.path().display().to_string()]).unwrap();
        let wanted = json!({
            "weights": {"passing": 2, "warning": 1},
            "proxy": {"MeshGateway": {"mode": "none"}, "upstreams": [{"destination_name": "db"}]},
        });
        assert_eq!(services[0]["connect"]["sidecar_service"], wanted);
    }

    #[test]
    fn tagged_addresses_may_be_of_ipv6() {
        for (written, host, port) in
            [("[::1]:80", "::1", 80), ("[::1]", "::1", 0), ("fd00::5", "fd00::5", 0), ("web.example", "web.example", 0)]
        {
            let flag = format!("--tagged-address=lan={written}");
            let matches = REGISTER.command().try_get_matches_from(["register", flag.as_str()]).unwrap();
            let service = from_flags(&matches, "web").unwrap();
            assert_eq!(service["tagged_addresses"]["lan"], json!({"address": host, "port": port}), "{written}");
        }
    }
}
