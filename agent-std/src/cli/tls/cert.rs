//! `tls cert create`: creates certificates for servers, clients and command lines.

use std::{net::IpAddr, path::Path};

use agent_rpc::tls::check_new;
use clap::ArgMatches;
use rcgen::{
    Certificate, CertificateParams, DnType, ExtendedKeyUsagePurpose as Purpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PublicKeyData as _, SanType,
};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};

use super::{days, files, key, parameters};
use crate::cli::{
    CommandKind, Spec,
    context::{Context, Outcome},
    flags, goflags,
};

pub(crate) const GROUP: Spec = Spec {
    path: "tls cert",
    synopsis: "Helpers for certificates",
    usage: "<subcommand> [options]",
    about: "Creates certificates.",
    kind: CommandKind::Group,
    ours: false,
};

pub(crate) const CREATE: Spec = Spec {
    path: "tls cert create",
    synopsis: "Create a new certificate",
    usage: "[options]",
    about: "Creates a certificate and its key, signed by the CA from {cmd} tls ca create. The files are named after \
            datacenter, kind and domain, e.g. dc1-server-consul-0.pem.\n\n\
            $ {cmd} tls cert create -server -dc=dc1\n\n\
            $ {cmd} tls cert create -client",
    kind: CommandKind::Leaf {
        flags: |command| {
            command.args([
                flags::list(
                    "additional-dnsname",
                    "value",
                    "One more name that it is valid for. May be given several times.",
                ),
                flags::list("additional-ipaddress", "value", {
                    "One more address that it is valid for. May be given several times."
                }),
                flags::text("ca", "string", "The CA's certificate. The default is DOMAIN-agent-ca.pem."),
                flags::switch("cli", "For command lines."),
                flags::switch("client", "For client agents."),
                flags::text("days", goflags::INT, "Days that it is valid. The default is 365."),
                flags::text("dc", "string", "The datacenter. The default is dc1."),
                flags::text("domain", "string", "The cluster's domain. The default is consul."),
                flags::text("key", "string", "The CA's key. The default is DOMAIN-agent-ca-key.pem."),
                flags::text("node", "string", "The server's node name: valid for NODE.server.DC.DOMAIN, too."),
                flags::switch("server", "For servers."),
            ])
        },
        run: |context, matches| run(context, matches, Path::new("")),
    },
    ours: false,
};

const WARNING: &str = "==> WARNING: Server Certificates grants authority to become a
    server and access all state in the cluster including root keys
    and all ACL tokens. Do not distribute them to production hosts
    that are not server nodes. Store them as securely as CA keys.";

/// A name or address for which a certificate is valid.
struct Name {
    name: SanType,
    /// How users write it.
    text: String,
    /// Whether every certificate gets it, unless the authority's constraints rule it out.
    is_usual: bool,
}

/// What kind of certificate is wanted.
pub(in crate::cli) struct Request<'a> {
    /// `server`, `client` or `cli`.
    pub kind: &'a str,
    pub dc: &'a str,
    pub domain: &'a str,
    /// The node name of a server.
    pub node: Option<&'a str>,
    pub days: u64,
    pub more_names: Vec<String>,
    pub more_addresses: Vec<String>,
    /// The authority's certificate.
    pub certificate_file: &'a str,
    /// The authority's key.
    pub key_file: &'a str,
}

/// Creates the certificate that the flags describe in `folder`.
pub(super) fn run(context: &mut Context<'_>, matches: &ArgMatches, folder: &Path) -> Outcome {
    flags::no_arguments(matches)?;
    let kinds = ["server", "client", "cli"];
    let mut chosen = kinds.into_iter().filter(|kind| flags::is_on(matches, kind));
    let (Some(kind), None) = (chosen.next(), chosen.next()) else {
        return Err("Please provide either -server, -client, or -cli".into());
    };
    let given = |flag| flags::value(matches, flag).filter(|value| !value.is_empty());
    let node = given("node");
    if node.is_some() && kind != "server" {
        return Err("-node requires -server".into());
    }
    let (dc, domain) = (given("dc").unwrap_or("dc1"), given("domain").unwrap_or("consul"));
    let (certificate_file, key_file) = files::pair(&format!("{domain}-agent-ca"));
    let request = Request {
        kind,
        dc,
        domain,
        node,
        days: days(matches, 365)?,
        more_names: flags::values(matches, "additional-dnsname"),
        more_addresses: flags::values(matches, "additional-ipaddress"),
        certificate_file: given("ca").unwrap_or(&certificate_file),
        key_file: given("key").unwrap_or(&key_file),
    };
    Ok(create(context, request, folder)?)
}

/// Reads the authority's files from `folder`, and writes the new files there.
pub(in crate::cli) fn create(context: &mut Context<'_>, request: Request<'_>, folder: &Path) -> Result<(), String> {
    let Request { kind, dc, domain, days, certificate_file, key_file, .. } = request;
    let names = names(request)?;
    let (authority, issuer) = issuer(folder, certificate_file, key_file)?;
    let (key, key_text) = key::generate()?;
    let mut parameters = parameters(&key, days)?;
    parameters.distinguished_name.push(DnType::CommonName, format!("{kind}.{dc}.{domain}"));
    parameters.is_ca = IsCa::ExplicitNoCa;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    parameters.extended_key_usages = match kind {
        "server" => vec![Purpose::ServerAuth, Purpose::ClientAuth],
        "client" => vec![Purpose::ClientAuth, Purpose::ServerAuth],
        _ => Vec::new(),
    };
    let (certificate, left_out) = sign(&parameters, names, |parameters| {
        let certificate = parameters.signed_by(&key, &issuer).map_err(|error| error.to_string())?;
        check_new(certificate.der(), &authority).map(|()| certificate)
    })
    .map_err(|why| format!("Error creating the certificate: {why}"))?;

    if kind == "server" {
        context.say(WARNING);
    }
    context.say(&format!("==> Using {certificate_file} and {key_file}"));
    if !left_out.is_empty() {
        context.say(&format!(
            "==> Not valid for {}, which the authority's name constraints rule out",
            left_out.join(", ")
        ));
    }
    let is_free = |name: &String| {
        let (certificate, key) = files::pair(name);
        !folder.join(certificate).exists() && !folder.join(key).exists()
    };
    let name = (0..u32::MAX).map(|number| format!("{dc}-{kind}-{domain}-{number}")).find(is_free);
    files::save(context, folder, &name.unwrap_or_default(), &certificate.pem(), &key_text)?;
    Ok(())
}

/// Signs a certificate for `names` with `signed`, which also verifies it. Returns the names that were left out, too.
///
/// # Errors
/// Nobody would accept the certificate.
fn sign(
    parameters: &CertificateParams,
    names: Vec<Name>,
    signed: impl Fn(&CertificateParams) -> Result<Certificate, String>,
) -> Result<(Certificate, Vec<String>), String> {
    let with = |names: Vec<&Name>| {
        let mut parameters = parameters.clone();
        parameters.subject_alt_names = names.iter().map(|name| name.name.clone()).collect();
        signed(&parameters)
    };
    if let Ok(certificate) = with(names.iter().collect()) {
        return Ok((certificate, Vec::new()));
    }
    // Without names, only other causes are left.
    with(Vec::new())?;
    let (allowed, ruled_out): (Vec<&Name>, Vec<&Name>) = names.iter().partition(|name| with(vec![name]).is_ok());
    let texts = |names: Vec<&Name>| names.into_iter().map(|name| name.text.clone()).collect::<Vec<_>>();
    let (usual, wanted): (Vec<&Name>, Vec<&Name>) = ruled_out.into_iter().partition(|name| name.is_usual);
    if !wanted.is_empty() {
        return Err(format!("the authority's name constraints rule out {}", texts(wanted).join(", ")));
    }
    Ok((with(allowed)?, texts(usual)))
}

/// Returns all names and addresses for which the certificate is valid.
fn names(request: Request<'_>) -> Result<Vec<Name>, String> {
    let Request { kind, dc, domain, node, more_names: mut names, more_addresses, .. } = request;
    names.extend(node.map(|node| format!("{node}.server.{dc}.{domain}")));
    names.push(format!("{kind}.{dc}.{domain}"));
    let usual = |text: &str| (text.to_owned(), true);
    let names = names.into_iter().map(|name| (name, false)).chain([usual("localhost")]);
    let addresses = more_addresses.into_iter().map(|address| (address, false));
    let addresses = addresses.chain((kind != "cli").then(|| usual("127.0.0.1")));
    let names = names.map(|(text, is_usual)| match text.as_str().try_into() {
        Ok(name) => Ok(Name { name: SanType::DnsName(name), text, is_usual }),
        Err(_) => Err(format!("{text:?} is not a DNS name: write it in ASCII")),
    });
    let addresses = addresses.map(|(text, is_usual)| match text.parse::<IpAddr>() {
        Ok(address) => Ok(Name { name: SanType::IpAddress(address), text, is_usual }),
        Err(_) => Err(format!("-additional-ipaddress {text:?} is not an IP address")),
    });
    names.chain(addresses).collect()
}

/// Returns the authority's certificate, and what signs with it. The certificate and the key must belong together.
fn issuer(
    folder: &Path,
    certificate_file: &str,
    key_file: &str,
) -> Result<(CertificateDer<'static>, Issuer<'static, KeyPair>), String> {
    let certificate = files::read(folder, certificate_file, "CA")?;
    let key = files::read(folder, key_file, "CA key")?;
    let key = key::parse(&key).map_err(|why| format!("Error reading CA key: {key_file}: {why}"))?;
    let failed = |error: &dyn std::fmt::Display| format!("Error reading CA: {certificate_file}: {error}");
    let certificate = CertificateDer::from_pem_slice(certificate.as_bytes()).map_err(|error| failed(&error))?;
    let public = key.subject_public_key_info();
    if !certificate.windows(public.len()).any(|part| part == public) {
        return Err(format!("Error reading CA key: {key_file} is not the key of {certificate_file}"));
    }
    let issuer = Issuer::from_ca_cert_der(&certificate, key).map_err(|error| failed(&error))?;
    Ok((certificate, issuer))
}
