//! Services, checks and configuration entries that files define.

use agent_base::config_entry::ConfigEntry;

use super::{Keys, problems::ErrorList};
use crate::definition::{Check, Service};

/// The services: those of `services`, and then those of `service`. Each is followed by its sidecar, if it has one.
pub(super) fn services(keys: &Keys, found: &mut ErrorList) -> Vec<Service> {
    let mut services: Vec<Service> = Vec::new();
    for (index, raw) in keys.services.iter().chain(&keys.service).cloned().enumerate() {
        let Some(mut service) = found.keep(raw.resolve().map_err(|why| format!("service[{index}]: {why}"))) else {
            continue;
        };
        // The last definition of a service decides whether it has a sidecar.
        services.retain(|earlier| earlier.sidecar_of() != Some(&service.id));
        let sidecar = service.take_sidecar();
        services.push(service);
        services.extend(sidecar);
    }
    services
}

/// The checks of the node, and those that name a service.
pub(super) fn checks(keys: &Keys, found: &mut ErrorList) -> Vec<Check> {
    let raw = keys.checks.iter().chain(&keys.check).cloned().enumerate();
    let resolved = raw.map(|(index, raw)| {
        raw.resolve(None, None).map_err(|why| match why {
            crate::definition::CheckError::Duration(_) => format!("check[].{why}"),
            _ => format!("check[{index}]: {why}"),
        })
    });
    resolved.filter_map(|check| found.keep(check)).collect()
}

/// Configuration entries. A new leader writes each of them, unless there already is one of the same kind and name.
///
/// # Errors
/// Says what is wrong with the first invalid entry.
pub(super) fn entries(keys: &Keys) -> Result<Vec<ConfigEntry>, String> {
    let written = keys.config_entries.bootstrap.iter().cloned().enumerate().map(|(index, raw)| {
        let entry = ConfigEntry::from_user(raw).and_then(ConfigEntry::checked);
        entry.map_err(|why| format!("config_entries.bootstrap[{index}]: {why}"))
    });
    written.collect()
}

/// Adds a warning if a check runs a script, but scripts are disabled.
pub(super) fn warn_of_scripts(keys: &Keys, services: &[Service], checks: &[Check], warnings: &mut Vec<String>) {
    let scripts = keys.enable_script_checks || keys.enable_local_script_checks;
    let mut checks = services.iter().flat_map(|service| &service.checks).chain(checks);
    if let Some(check) = checks.find(|check| check.kind.runs_program() && !scripts) {
        warnings.push(format!(
            "check {:?} runs a script, but scripts are disabled: it stays critical unless enable_local_script_checks is \
             true",
            check.id
        ));
    }
}
