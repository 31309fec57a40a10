//! `tls ca create`: creates an authority that signs the certificates of a cluster.

use std::path::Path;

use agent_rpc::tls;
use clap::ArgMatches;
use rcgen::{BasicConstraints, CertificateParams, DnType, GeneralSubtree, IsCa, KeyUsagePurpose, NameConstraints};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};

use super::{days, files, key, parameters};
use crate::cli::{
    CommandKind, Spec,
    context::{Context, Outcome},
    flags, goflags,
};

pub(crate) const GROUP: Spec = Spec {
    path: "tls ca",
    synopsis: "Helpers for CAs",
    usage: "<subcommand> [options]",
    about: "Creates authorities.",
    kind: CommandKind::Group,
    ours: false,
};

pub(crate) const CREATE: Spec = Spec {
    path: "tls ca create",
    synopsis: "Create a new consul CA",
    usage: "[options]",
    about: "Creates a certificate authority (CA) in the files consul-agent-ca.pem, which all agents get, and \
            consul-agent-ca-key.pem, which signs certificates: keep it safe, and off the agents.\n\n\
            $ {cmd} tls ca create",
    kind: CommandKind::Leaf {
        flags: |command| {
            command.args([
                flags::list("additional-name-constraint", "value", {
                    "Domain in which the CA is valid, too. Needs -name-constraint. May be given several times."
                }),
                flags::text(
                    "days",
                    goflags::INT,
                    "Days until the CA certificate expires. The default is 1825, five years.",
                ),
                flags::text(
                    "domain",
                    "string",
                    "The cluster's domain, which the files are named after. The default is consul.",
                ),
                flags::switch("name-constraint", {
                    "Valid in -domain, localhost and the additional domains only. That cannot be changed later."
                }),
            ])
        },
        run: |context, matches| run(context, matches, Path::new("")),
    },
    ours: false,
};

/// What kind of authority is wanted.
pub(in crate::cli) struct Request<'a> {
    pub domain: &'a str,
    pub days: u64,
    /// The domains in which it is valid besides its own and `localhost`. `None`: it is valid in all.
    pub permitted: Option<Vec<String>>,
}

/// Creates the authority that the flags describe in `folder`.
pub(super) fn run(context: &mut Context<'_>, matches: &ArgMatches, folder: &Path) -> Outcome {
    flags::no_arguments(matches)?;
    let domain = flags::value(matches, "domain").unwrap_or("consul");
    let permitted = flags::values(matches, "additional-name-constraint");
    let is_constrained = flags::is_on(matches, "name-constraint");
    if !permitted.is_empty() && !is_constrained {
        return Err("-additional-name-constraint has no effect without -name-constraint".into());
    }
    let request = Request { domain, days: days(matches, 1825)?, permitted: is_constrained.then_some(permitted) };
    Ok(create(context, request, folder)?)
}

/// Creates the authority's files in `folder`.
pub(in crate::cli) fn create(context: &mut Context<'_>, request: Request<'_>, folder: &Path) -> Result<(), String> {
    let Request { domain, days, permitted } = request;
    let (key, key_text) = key::generate()?;
    let parameters = parameters(&key, days)?;
    let number =
        parameters.serial_number.as_ref().map(|number| number.to_string().replace(':', "")).unwrap_or_default();
    let name = format!("{} Agent CA {number}", context.product.name());
    let mut parameters = of_authority(parameters, name);
    if let Some(mut permitted) = permitted {
        permitted.extend([domain.to_owned(), "localhost".to_owned()]);
        parameters.name_constraints = Some(NameConstraints {
            permitted_subtrees: permitted.into_iter().map(GeneralSubtree::DnsName).collect(),
            excluded_subtrees: Vec::new(),
        });
    }
    let certificate = parameters.self_signed(&key).map_err(|error| format!("Error creating the CA: {error}"))?;
    files::save(context, folder, &format!("{domain}-agent-ca"), &certificate.pem(), &key_text)?;
    Ok(())
}

/// Adds what makes a certificate that of an authority.
fn of_authority(mut parameters: CertificateParams, name: String) -> CertificateParams {
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages =
        vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    parameters
}

/// Returns a certificate in PEM for an authority without name constraints, valid from now on. It has the same name and
/// the same key as the old one. So agents accept each other's certificates, whichever of the two they trust.
///
/// # Errors
/// The files cannot be read, or another program has made them.
pub(in crate::cli) fn renewed(folder: &Path, certificate: &str, key: &str, days: u64) -> Result<String, String> {
    let text = files::read(folder, certificate, "CA")?;
    let old = CertificateDer::from_pem_slice(text.as_bytes())
        .map_err(|error| format!("Error reading CA: {certificate}: {error}"))?;
    let pair = key::parse(&files::read(folder, key, "CA key")?)
        .map_err(|why| format!("Error reading CA key: {key}: {why}"))?;
    let parameters = of_authority(parameters(&pair, days)?, tls::common_name(&old).unwrap_or_default());
    let new = parameters.self_signed(&pair).map_err(|error| format!("Error creating the CA: {error}"))?;
    if !tls::is_same_authority(&old, new.der()) {
        return Err(format!(
            "{} was made by another program: renew all certificates with that one",
            folder.join(certificate).display()
        ));
    }
    Ok(new.pem())
}
