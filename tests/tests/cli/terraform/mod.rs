//! Terraform's provider for Consul creates, changes and destroys every resource that Lictor supports. After each apply,
//! the next plan is empty.
//!
//! Needs Terraform and the provider, which `tests/clients.sh` downloads. Terraform itself only contacts the agent.

use std::{fs, process::Command, time::Duration};

use agent_tests::{
    clients,
    cluster::{Cluster, ROOT, SETTLE_TIMEOUT},
    issuer::{Issuer, Signer},
    process::Process,
    wait,
};
use serde_json::{Value, json};

/// A command takes a few seconds. The limit is higher, because the machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(180);
const CONFIG: &str = include_str!("main.tf");
/// The resources that need Consul Enterprise, cluster peering or the v2 API.
const UNSUPPORTED: [&str; 9] = [
    "consul_admin_partition",
    "consul_config_entry_v2_exported_services",
    "consul_license",
    "consul_namespace",
    "consul_namespace_policy_attachment",
    "consul_namespace_role_attachment",
    "consul_network_area",
    "consul_peering",
    "consul_peering_token",
];

#[test]
fn the_plan_after_an_apply_is_empty() {
    let program = clients::get("terraform").unwrap().join("terraform");
    let mirror = json!(clients::get("terraform-provider-consul").unwrap());
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::plain().acls().settings(json!({ "connect": { "enabled": true } })).start().unwrap();
    let get = |path: &str| cluster.get(&format!("/v1/{path}"));
    for path in ["connect/ca/configuration", "operator/autopilot/health"] {
        wait::until(path, SETTLE_TIMEOUT, || get(path)).unwrap();
    }
    let address = cluster.network.address(cluster.next_host());
    let issuer = Issuer::start(address, 0, &[&Signer::new("a").unwrap()]).unwrap();

    // Without a block `direct`, Terraform asks no registry.
    let installation = format!("provider_installation {{\n filesystem_mirror {{\n path = {mirror}\n }}\n}}\n");
    fs::write(folder.path().join(".terraformrc"), installation).unwrap();
    fs::write(folder.path().join("main.tf"), CONFIG).unwrap();
    let run = |line: &str| {
        let mut command = Command::new(&program);
        command.args(line.split(' ')).arg("-no-color").current_dir(&folder).env_clear();
        command.env("HOME", folder.path()).env("CHECKPOINT_DISABLE", "1").env("TF_INPUT", "0");
        command.env("CONSUL_HTTP_ADDR", cluster.server().http.address().to_string()).env("CONSUL_HTTP_TOKEN", ROOT);
        command.env("TF_VAR_issuer", issuer.url());
        let mut process = Process::start("terraform", command, &folder.path().join(format!("{line}.log"))).unwrap();
        assert!(process.wait(TIMEOUT).unwrap().success(), "terraform {line}: {}", process.log());
        process.log()
    };
    run("init");
    let schemas: Value = serde_json::from_str(&run("providers schema -json")).unwrap();
    let resources = &schemas["provider_schemas"]["registry.terraform.io/hashicorp/consul"]["resource_schemas"];
    let untested = resources.as_object().unwrap().keys().filter(|name| !CONFIG.contains(&format!("resource {name:?}")));
    assert_eq!(untested.collect::<Vec<_>>(), UNSUPPORTED);

    for (round, first_source) in [(1, "web"), (2, "job")] {
        run(&format!("apply -auto-approve -var=round={round}"));
        // A plan with changes has the exit code 2.
        run(&format!("plan -detailed-exitcode -var=round={round}"));
        assert_eq!(get("config/service-intentions/db").unwrap()["Sources"][0]["Name"], first_source);
    }
    run("destroy -auto-approve -var=round=2");
    for path in ["config/service-defaults", "connect/intentions", "query", "acl/roles", "catalog/service/printing"] {
        assert_eq!(get(path).unwrap(), json!([]), "{path}");
    }
}
