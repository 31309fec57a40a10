//! `tls`: creates a certificate authority, and certificates for agents and command lines. These commands do not need an
//! agent.

pub(super) mod ca;
pub(super) mod cert;

mod files;

use std::time::Duration;

use agent_base::{clock::UnixTime, model::GoTime, time::unix_now};
use agent_store::authority::key;
use clap::ArgMatches;
use rcgen::{CertificateParams, KeyIdMethod, KeyPair, PublicKeyData as _, SerialNumber};
use sha2::{Digest as _, Sha256};

use super::{CommandKind, Spec, flags};

pub(super) const GROUP: Spec = Spec {
    path: "tls",
    synopsis: "Builtin helpers for creating CAs and certificates",
    usage: "<subcommand> <subcommand> [options]",
    about: "Creates a certificate authority (CA), and certificates for agents that trust it.\n\n\
            $ {cmd} tls ca create\n\n\
            $ {cmd} tls cert create -server",
    kind: CommandKind::Group,
    ours: false,
};

/// Maximum validity in days: a thousand years. The years in certificates have four digits.
const MOST_DAYS: u64 = 365_000;

/// Returns the value of `-days`.
fn days(matches: &ArgMatches, default: u64) -> Result<u64, String> {
    let Some(given) = flags::value(matches, "days") else { return Ok(default) };
    let days = given.parse().ok().filter(|days| (1..=MOST_DAYS).contains(days));
    days.ok_or_else(|| format!("-days {given}: 1 to {MOST_DAYS} are possible"))
}

/// Refuses a clock that was never set. A certificate from 1970 would have expired as soon as it is.
pub(super) fn check_clock() -> Result<(), String> {
    if UnixTime::now() >= UnixTime::EARLIEST {
        return Ok(());
    }
    Err(format!(
        "This machine's clock shows {}, so new certificates would be invalid. Set the clock, or wait until NTP has done \
         that, and repeat this command",
        GoTime::from_unix(Duration::from_secs(unix_now().as_secs()))
    ))
}

/// Returns the fields that all certificates have: a random serial number, the period of validity from now on, and the
/// identifier of the key.
fn parameters(key: &KeyPair, days: u64) -> Result<CertificateParams, String> {
    check_clock()?;
    let since_1970 = unix_now();
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(since_1970.as_secs());
    let mut serial = [0; 16];
    getrandom::fill(&mut serial).map_err(|error| format!("Error reading random data: {error}"))?;
    // The standard requires a positive number without a leading zero byte.
    serial[0] = serial[0] & 0x7f | 0x40;
    let mut parameters = CertificateParams::default();
    parameters.not_before = now;
    parameters.not_after = now + Duration::from_secs(days * 86_400);
    parameters.serial_number = Some(SerialNumber::from_slice(&serial));
    parameters.key_identifier_method =
        KeyIdMethod::PreSpecified(Sha256::digest(key.subject_public_key_info()).to_vec());
    parameters.use_authority_key_identifier_extension = true;
    Ok(parameters)
}

#[cfg(test)]
mod tests;
