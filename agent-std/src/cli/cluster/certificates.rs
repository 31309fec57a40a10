//! The certificates of a cluster's machines, which its own authority signs.

use std::path::Path;

use super::{folder::Machine, silently};
use crate::cli::{context::Context, tls};

/// Days for which the certificates are valid: five years, as long as the authority.
pub(super) const DAYS: u64 = 1825;
/// The certificate of the authority, in the cluster's folder and in that of each machine.
pub(in crate::cli) const AUTHORITY: &str = "consul-agent-ca.pem";
/// The authority's key, which is only in the cluster's folder.
pub(super) const AUTHORITY_KEY: &str = "consul-agent-ca-key.pem";

/// Creates the authority in the cluster's folder.
///
/// # Errors
/// The text says what is wrong.
pub(super) fn authority(context: &Context<'_>, folder: &Path) -> Result<(), String> {
    let request = tls::ca::Request { domain: "consul", days: DAYS, permitted: None };
    silently(context, context.env, |silent| tls::ca::create(silent, request, folder))
}

/// Creates the certificate of a machine and its key in `to`, which must be a folder in that of the cluster.
///
/// # Errors
/// The text says what is wrong.
pub(super) fn create(context: &Context<'_>, machine: &Machine, datacenter: &str, to: &Path) -> Result<(), String> {
    let request = tls::cert::Request {
        kind: machine.kind(),
        dc: datacenter,
        domain: "consul",
        node: machine.is_server.then_some(&machine.name),
        days: DAYS,
        more_names: Vec::new(),
        more_addresses: vec![machine.address.to_string()],
        certificate_file: &format!("../{AUTHORITY}"),
        key_file: &format!("../{AUTHORITY_KEY}"),
    };
    silently(context, context.env, |silent| tls::cert::create(silent, request, to))
}

/// Returns the names of a machine's certificate and of its key.
pub(super) fn files(machine: &Machine, datacenter: &str) -> [String; 2] {
    [".pem", "-key.pem"].map(|ending| format!("{datacenter}-{}-consul-0{ending}", machine.kind()))
}
