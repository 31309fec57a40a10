//! Takes over what was registered over HTTP before the agent was moved from Consul.
//!
//! Consul's agents have a file for each service, check and report below `services/`, `checks/` and `checks/state/` in
//! the data directory. At the first start there, they become [our own files](super::persisted). Consul's
//! files are left as they are, and never read again.

use std::{fs, path::Path, time::Duration};

use agent_base::time::unix_now;
use agent_config::{
    Settings,
    definition::{Check, CheckKind, RawCheck, RawService, Service},
    schema::{self, Key, Spelling},
};
use agent_core::checks::Health;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use crate::{
    registrations::persisted::{self, Entry, Report},
    serf_snapshot,
};

/// A file in `services/`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceFile {
    #[serde(default)]
    token: Value,
    service: Map<String, Value>,
    /// Whether the service is the sidecar proxy of another one.
    #[serde(default)]
    locally_registered_as_sidecar: bool,
}

/// A file in `checks/`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CheckFile {
    #[serde(default)]
    token: Value,
    check: Map<String, Value>,
    /// How the check runs. `None` for maintenance mode.
    chk_type: Option<Map<String, Value>>,
}

/// A file in `checks/state/`: the last report for a TTL check.
#[derive(Deserialize)]
struct StateFile {
    #[serde(rename = "CheckID")]
    check_id: String,
    #[serde(rename = "Output", default)]
    output: String,
    #[serde(rename = "Status")]
    status: String,
    /// Seconds since 1970.
    #[serde(rename = "Expires")]
    expires: u64,
}

/// Takes over the registrations in Consul's files, unless this data directory has been Lictor's before.
pub(crate) fn take_over(config: &Settings) {
    let Some(data_dir) = config.data_dir.as_deref().filter(|_| !config.dev) else { return };
    let is_ours = persisted::exist(data_dir)
        || serf_snapshot::path(config, false).is_some_and(|path| serf_snapshot::is_lictors(&path));
    if is_ours {
        return;
    }
    let entries = read(data_dir);
    if entries.is_empty() {
        return;
    }
    let count = |wanted: fn(&Entry) -> bool| entries.iter().filter(|entry| wanted(entry)).count();
    let services = count(|entry| matches!(entry, Entry::Service(_)));
    let checks = count(|entry| matches!(entry, Entry::Check(_)));
    match persisted::begin_with(data_dir, &entries) {
        Ok(()) => {
            log::info!("took over from Consul what was registered over HTTP: services={services} checks={checks}")
        }
        Err(error) => log::error!(
            "{}: {error}; the services and the maintenance mode that were set over HTTP with Consul are missing: \
             services={services} checks={checks}",
            data_dir.display()
        ),
    }
}

/// Reads Consul's files. Those that cannot be used are logged and left out.
fn read(data_dir: &Path) -> Vec<Entry> {
    let mut entries = Vec::new();
    each(&data_dir.join("services"), |file: ServiceFile| {
        entries.push(Entry::Service(service(file)?));
        Ok(())
    });
    each(&data_dir.join("checks"), |file: CheckFile| {
        entries.push(Entry::Check(check(file)?));
        Ok(())
    });
    let now = unix_now();
    each(&data_dir.join("checks/state"), |StateFile { check_id, output, status, expires }| {
        let ttl = Duration::from_secs(expires).saturating_sub(now);
        entries.push(Entry::Ttl(Report::new(check_id, Health::from_catalog(&status), output, ttl)));
        Ok(())
    });
    entries
}

/// Passes the content of each file in `folder` to `add`.
fn each<T: DeserializeOwned>(folder: &Path, mut add: impl FnMut(T) -> Result<(), String>) {
    let files = fs::read_dir(folder).into_iter().flatten().flatten().map(|file| file.path());
    // Files that Consul has not written completely have an extension.
    for path in files.filter(|path| path.extension().is_none() && path.is_file()) {
        let read = fs::read(&path).map_err(|error| error.to_string()).and_then(|bytes| {
            // The parser's own message could quote a token.
            let damaged =
                |error: serde_json::Error| format!("damaged at line {} column {}", error.line(), error.column());
            serde_json::from_slice(&bytes).map_err(damaged)
        });
        if let Err(why) = read.and_then(&mut add) {
            log::warn!("{}: {why}; Consul has written this file: register again what is missing", path.display());
        }
    }
}

/// Reads a definition like the body of an HTTP request, but ignores unknown fields.
fn definition<T: DeserializeOwned>(keys: &'static [Key], fields: Map<String, Value>) -> Result<T, String> {
    let mut value = Value::Object(fields);
    schema::check(keys, Spelling::Http, &mut value);
    T::deserialize(&value).map_err(|_| "a field has the wrong type".to_owned())
}

fn service(ServiceFile { token, mut service, locally_registered_as_sidecar }: ServiceFile) -> Result<Service, String> {
    let name = service.remove("Service").unwrap_or_default();
    service.extend([("Name".to_owned(), name), ("Token".to_owned(), token)]);
    let mut service = definition::<RawService>(schema::SERVICE, service)?.resolve()?;
    service.mesh.is_sidecar = locally_registered_as_sidecar;
    Ok(service)
}

fn check(CheckFile { token, mut check, chk_type }: CheckFile) -> Result<Check, String> {
    let is_maintenance = chk_type.is_none();
    let mut fields = chk_type.unwrap_or_else(|| [("TTL".to_owned(), "1s".into())].into_iter().collect());
    for (to, from) in [("ID", "CheckID"), ("Name", "Name"), ("Notes", "Notes"), ("ServiceID", "ServiceID")] {
        fields.insert(to.to_owned(), check.remove(from).unwrap_or_default());
    }
    fields.insert("Token".to_owned(), token);
    let mut check = definition::<RawCheck>(schema::CHECK, fields)?.resolve(None, None)?;
    if is_maintenance {
        check.kind = CheckKind::Maintenance;
    }
    Ok(check)
}

#[cfg(test)]
mod tests {
    use agent_config::load::Loaded;
    use serde_json::json;

    use super::*;

    /// Files as Consul 1.8.7 has written them.
    const FILES: [(&str, &str); 8] = [
        (
            "services/a2e3a94e0befb3546bfea8a1cb24ac48",
            r#"{"Token":"t","Service":{"ID":"web-1","Service":"web","Tags":["a"],"Address":"10.0.0.9","TaggedAddresses":{"wan":{"Address":"1.2.3.4","Port":81}},"Meta":{"k":"v"},"Port":80,"Weights":{"Passing":5,"Warning":2},"EnableTagOverride":true,"Proxy":{"MeshGateway":{},"Expose":{}},"Connect":{},"CreateIndex":0,"ModifyIndex":0},"Source":"remote"}"#,
        ),
        (
            "services/2cfcce850960a390f382cb0b3719f962",
            r#"{"Token":"","Service":{"Kind":"connect-proxy","ID":"web-1-sidecar-proxy","Service":"web-sidecar-proxy","Tags":null,"Address":"","Meta":null,"Port":21000,"Weights":{"Passing":1,"Warning":1},"EnableTagOverride":false,"Proxy":{"DestinationServiceName":"web","MeshGateway":{},"Expose":{}},"Connect":{},"CreateIndex":0,"ModifyIndex":0},"Source":"remote","LocallyRegisteredAsSidecar":true}"#,
        ),
        (
            "checks/aebb92f1ca65cfe3daf3d7b1de8c623c",
            r#"{"Check":{"Node":"c1","CheckID":"service:web-1:1","Name":"page","Status":"critical","Notes":"","Output":"","ServiceID":"web-1","ServiceName":"web","ServiceTags":["a"],"Type":"http","Definition":{},"CreateIndex":0,"ModifyIndex":0},"ChkType":{"CheckID":"","Name":"page","Status":"","Notes":"","ScriptArgs":null,"HTTP":"http://127.0.0.1:1/x","Header":{"A":["1","2"]},"Method":"POST","Body":"b","TCP":"","Interval":10000000000,"AliasNode":"","AliasService":"","DockerContainerID":"","Shell":"","GRPC":"","GRPCUseTLS":false,"TLSSkipVerify":true,"Timeout":3000000000,"TTL":0,"SuccessBeforePassing":2,"FailuresBeforeCritical":3,"ProxyHTTP":"","ProxyGRPC":"","DeregisterCriticalServiceAfter":5400000000000,"OutputMaxSize":0},"Token":"","Source":"remote"}"#,
        ),
        (
            "checks/7bd3d5f5b3cdb13aed632121206e729c",
            r#"{"Check":{"Node":"c1","CheckID":"alive","Name":"Service 'web' check","Status":"passing","Notes":"n","Output":"","ServiceID":"web-1","ServiceName":"web","ServiceTags":["a"],"Type":"ttl","Definition":{},"CreateIndex":0,"ModifyIndex":0},"ChkType":{"CheckID":"alive","Name":"","Status":"passing","Notes":"n","ScriptArgs":null,"HTTP":"","Header":null,"Method":"","Body":"","TCP":"","Interval":0,"AliasNode":"","AliasService":"","DockerContainerID":"","Shell":"","GRPC":"","GRPCUseTLS":false,"TLSSkipVerify":false,"Timeout":0,"TTL":3600000000000,"SuccessBeforePassing":0,"FailuresBeforeCritical":0,"ProxyHTTP":"","ProxyGRPC":"","DeregisterCriticalServiceAfter":0,"OutputMaxSize":0},"Token":"","Source":"remote"}"#,
        ),
        (
            "checks/18e6f7a632408f224b6c45c909ba6bc8",
            r#"{"Check":{"Node":"c1","CheckID":"service:web-1-sidecar-proxy:1","Name":"Connect Sidecar Listening","Status":"critical","Notes":"","Output":"","ServiceID":"web-1-sidecar-proxy"},"ChkType":{"CheckID":"","Name":"Connect Sidecar Listening","TCP":"127.0.0.1:21000","Interval":10000000000},"Token":"","Source":"remote"}"#,
        ),
        (
            "checks/e5b8f5ee703685797dee971addc24b9f",
            r#"{"Check":{"Node":"c1","CheckID":"_node_maintenance","Name":"Node Maintenance Mode","Status":"critical","Notes":"new disk","Output":"","ServiceID":"","ServiceName":"","ServiceTags":null,"Type":"maintenance","Definition":{},"CreateIndex":0,"ModifyIndex":0},"ChkType":null,"Token":"","Source":"local"}"#,
        ),
        ("checks/5d738324e2189d8e9a1c3974d34f5a95", r#"{"Check":{"CheckID":"damaged"#),
        (
            "checks/state/7bd3d5f5b3cdb13aed632121206e729c",
            r#"{"CheckID":"alive","Output":"hm","Status":"warning","Expires":33333333333}"#,
        ),
    ];

    fn consuls(folder: &Path) -> Settings {
        for (name, text) in FILES {
            let path = folder.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let settings = json!({"node_name": "n", "bind_addr": "127.0.0.1", "data_dir": folder});
        Settings::resolve(Loaded::from_json(settings).unwrap(), false).unwrap()
    }

    #[test]
    fn registrations_of_consul_are_taken_over_once() {
        let folder = tempfile::tempdir().unwrap();
        let config = consuls(folder.path());
        let load = || persisted::PersistedRegistrations::new(&config).load();
        take_over(&config);
        let entries = load();
        let [Entry::Service(web), Entry::Service(sidecar), checks @ .., Entry::Ttl(report)] = &entries[..] else {
            panic!("{entries:?}")
        };
        let [Entry::Check(node), Entry::Check(alive), Entry::Check(listening), Entry::Check(page)] = checks else {
            panic!("{checks:?}")
        };
        assert_eq!((sidecar.sidecar_of(), sidecar.port, &listening.service_id), (Some("web-1"), 21_000, &sidecar.id));
        assert_eq!((&*sidecar.mesh.kind, &*sidecar.mesh.proxy.destination_service_name), ("connect-proxy", "web"));
        assert_eq!(
            (&*web.id, &*web.name, web.port, web.weights, web.token.expose()),
            ("web-1", "web", 80, (5, 2), "t")
        );
        assert_eq!((&*web.tags, web.meta["k"].as_str(), web.enable_tag_override), (&["a".to_owned()][..], "v", true));
        assert_eq!(web.tagged_addresses["wan"], ("1.2.3.4".to_owned(), 81));
        assert_eq!((&node.kind, &*node.id, &*node.notes), (&CheckKind::Maintenance, "_node_maintenance", "new disk"));
        assert_eq!((&alive.kind, &*alive.service_id), (&CheckKind::Ttl(Duration::from_secs(3600)), "web-1"));
        assert_eq!((&*page.id, page.kind.as_str(), page.failures_before_critical), ("service:web-1:1", "http", 3));
        assert_eq!(page.deregister_critical_after, Duration::from_secs(5400));
        assert_eq!((report.health(), &*report.output), (Some(Health::Warning), "hm"));

        // What was deregistered since then does not come back.
        fs::remove_dir_all(folder.path().join("registered")).unwrap();
        fs::create_dir(folder.path().join("registered")).unwrap();
        take_over(&config);
        assert_eq!(load(), []);
    }

    /// An earlier version did not take over anything, and its user has found another way since then.
    #[test]
    fn a_directory_that_lictor_has_used_before_is_left_as_it_is() {
        let folder = tempfile::tempdir().unwrap();
        let config = consuls(folder.path());
        let snapshot = folder.path().join("serf/local.snapshot");
        fs::create_dir(snapshot.parent().unwrap()).unwrap();
        for (text, is_taken) in [
            ("alive: s1 10.0.0.1:8301\nclock: 3\nevent-clock: 0\nquery-clock: 0\n", false),
            ("alive: s1 10.0.0.1:8301\nclock: 3\nleave\nclock: 4\n", true),
        ] {
            fs::write(&snapshot, text).unwrap();
            take_over(&config);
            assert_eq!(folder.path().join("registered").exists(), is_taken);
        }
    }
}
