//! The certificates of a cluster's machines, which its own authority signs.

use std::path::Path;

use clap::ArgMatches;

use super::{folder::Machine, silently};
use crate::cli::{
    Spec,
    context::{Context, Outcome},
    nested, tls,
};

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
    quietly(context, &tls::ca::CREATE, tls::ca::create, &[], folder)
}

/// Creates the certificate of a machine and its key in `to`, which must be a folder in that of the cluster.
///
/// # Errors
/// The text says what is wrong.
pub(super) fn create(context: &Context<'_>, machine: &Machine, datacenter: &str, to: &Path) -> Result<(), String> {
    let mut args = vec![
        format!("-{}", machine.kind()),
        format!("-dc={datacenter}"),
        format!("-days={DAYS}"),
        format!("-additional-ipaddress={}", machine.address),
        format!("-ca=../{AUTHORITY}"),
        format!("-key=../{AUTHORITY_KEY}"),
    ];
    args.extend(machine.is_server.then(|| format!("-node={}", machine.name)));
    quietly(context, &tls::cert::CREATE, tls::cert::create, &args, to)
}

/// Returns the names of a machine's certificate and of its key.
pub(super) fn files(machine: &Machine, datacenter: &str) -> [String; 2] {
    [".pem", "-key.pem"].map(|ending| format!("{datacenter}-{}-consul-0{ending}", machine.kind()))
}

/// Runs another command without its output.
fn quietly(
    context: &Context<'_>,
    spec: &Spec,
    create: fn(&mut Context<'_>, &ArgMatches, &Path) -> Outcome,
    args: &[String],
    folder: &Path,
) -> Result<(), String> {
    let matches = nested::matches(spec, args)?;
    silently(context, context.env, |silent| create(silent, &matches, folder))
        .map_err(|failure| nested::text(spec, failure))
}
