//! `device credentials`: creates a flash image with the certificates and the key that a board needs for RPC over TLS.

use std::net::SocketAddrV4;

use agent_embedded::credentials::{Credentials, Error, MAX_CREDENTIALS};
use clap::ArgMatches;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

use crate::cli::{
    CommandKind, Spec,
    context::{Context, Failure, Outcome, none},
    device::output_file,
    files::{self, Files},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device credentials",
    synopsis: "Creates the TLS credentials of a board from PEM files",
    usage: "[options]",
    about: "Creates the image from which a board's firmware reads its CA certificate, its own certificate and its \
            key, for RPC over TLS 1.3. Certificates and key must use the curve P-256, like those from `{cmd} tls`. \
            \"-\" is standard input.\n\n\
            $ {cmd} device credentials -ca-file=consul-agent-ca.pem -cert-file=dc1-client-consul-0.pem \
            -key-file=dc1-client-consul-0-key.pem -time-server=10.0.0.1:123 -out=board.tls",
    kind: CommandKind::Leaf {
        flags: |command| {
            command.args([
                flags::text("ca-file", "file", "Certificate of the CA that signed the servers' certificates directly."),
                flags::text("cert-file", "file", "The board's own certificate, for servers with verify_incoming."),
                flags::text("key-file", "file", "Its private key."),
                flags::text(
                    "server-name",
                    "name",
                    "Name in the servers' certificates. The default is server.dc1.consul.",
                ),
                flags::text(
                    "time-server",
                    "ip:port",
                    "SNTP server from which the board gets the time. Without the time, it trusts no certificate.",
                ),
                flags::text("out", "file", "Write the image here. It holds secrets: only its owner may read it."),
            ])
        },
        run,
    },
    ours: true,
};

/// The object identifier of the curve P-256, as it appears in certificates and keys.
const P256: [u8; 10] = [0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    none(&flags::values(matches, "args"))?;
    let needed =
        |name: &str| flags::value(matches, name).ok_or_else(|| Failure::Usage(format!("The flag -{name} is needed.")));
    let (ca, server, out) = (needed("ca-file")?, needed("time-server")?, needed("out")?);
    output_file::keep_messages_out(context, Some(out));
    let server: SocketAddrV4 =
        server.parse().map_err(|_| format!("-time-server {server}: an IPv4 address and port are needed"))?;
    let (certificate, key) = (flags::value(matches, "cert-file"), flags::value(matches, "key-file"));
    if certificate.is_some() != key.is_some() {
        return Err(Failure::Usage("-cert-file and -key-file go together.".to_owned()));
    }
    let server_name = flags::value(matches, "server-name").unwrap_or("server.dc1.consul");
    if server_name.is_empty() {
        return Err("-server-name is empty: give the name in the servers' certificates, or leave the flag out".into());
    }
    let mut files = Files::new(context.input);
    let authority = one_certificate(ca, &files.read(ca)?)?;
    let own = certificate.map(|path| one_certificate(path, &files.read(path)?)).transpose()?.unwrap_or_default();
    let key = key.map(|path| sec1_key(path, &files.read(path)?)).transpose()?.unwrap_or_default();
    let credentials = Credentials {
        authority: &authority,
        server_name,
        certificate: &own,
        key: &key,
        time_server: (server.ip().octets(), server.port()),
    };
    let mut page = vec![0; MAX_CREDENTIALS];
    let len = credentials.encode(&mut page).map_err(|error| error.to_string())?;
    output_file::check(out, "an image of credentials", |bytes| Credentials::decode(bytes) != Err(Error::Absent))?;
    files::write_private(out, &page[..len])?;
    context.say(&format!("Wrote credentials of {len} bytes to {out}"));
    Ok(())
}

/// Returns the certificate in a file, which must contain only one.
fn one_certificate(path: &str, pem: &[u8]) -> Result<Vec<u8>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match all.map_err(|error| format!("Error in {path}: {error}"))?.as_slice() {
        [one] => on_p256(path, one),
        others => Err(format!("Error in {path}: a board takes one certificate, and there are {}", others.len())),
    }
}

fn sec1_key(path: &str, pem: &[u8]) -> Result<Vec<u8>, String> {
    match PrivateKeyDer::from_pem_slice(pem) {
        Ok(PrivateKeyDer::Sec1(key)) => on_p256(path, key.secret_sec1_der()),
        Ok(_) => Err(format!(
            "Error in {path}: a board takes keys that begin with \"BEGIN EC PRIVATE KEY\"; `openssl ec -in {path}` makes one"
        )),
        Err(error) => Err(format!("Error in {path}: {error}")),
    }
}

fn on_p256(path: &str, der: &[u8]) -> Result<Vec<u8>, String> {
    match der.windows(P256.len()).any(|bytes| bytes == P256) {
        true => Ok(der.to_vec()),
        false => Err(format!("Error in {path}: its key is not on the curve P-256, the only one that boards support")),
    }
}

#[cfg(test)]
mod tests {
    use agent_base::product::Product;
    use base64::{Engine, engine::general_purpose::STANDARD};

    use super::*;
    use crate::cli::tests::run_with;

    fn pem(label: &str, der: &[u8]) -> String {
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(der))
    }

    #[test]
    fn an_image_has_what_the_files_have() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name).display().to_string();
        let (authority, own) = ([&b"authority"[..], &P256].concat(), [&b"own"[..], &P256].concat());
        std::fs::write(path("ca"), pem("CERTIFICATE", &authority)).unwrap();
        std::fs::write(path("cert"), pem("CERTIFICATE", &own)).unwrap();
        let flags = ["ca-file", "cert-file", "out"].map(|flag| format!("-{flag}={}", path(&flag.replace("-file", ""))));
        let args =
            ["device", "credentials", "-key-file=-", "-time-server=10.0.0.1:123", &flags[0], &flags[1], &flags[2]];
        let key = [&b"hidden"[..], &P256].concat();
        let ran = run_with(Product::Lictor, &args, &[], &pem("EC PRIVATE KEY", &key));
        assert_eq!((ran.code, ran.err.as_str()), (0, ""), "{ran:?}");
        let image = std::fs::read(path("out")).unwrap();
        let read = Credentials::decode(&image).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!((read.authority, read.certificate, read.key), (&authority[..], &own[..], &key[..]));
        assert_eq!((read.server_name, read.time_server), ("server.dc1.consul", ([10, 0, 0, 1], 123)));
        let ran = run_with(Product::Lictor, &["device", "show", &path("out")], &[], "");
        assert!(ran.out.contains("server.dc1.consul") && !ran.out.contains("hidden"), "{ran:?}");

        let again = || run_with(Product::Lictor, &args, &[], &pem("EC PRIVATE KEY", &key));
        assert_eq!(again().code, 0);
        std::fs::copy(path("cert"), path("out")).unwrap();
        assert!(again().err.contains("is not an image of credentials"));
        assert_eq!(std::fs::read(path("out")).unwrap(), std::fs::read(path("cert")).unwrap());
    }

    #[test]
    fn what_a_board_cannot_use_is_named() {
        let one = pem("CERTIFICATE", &P256);
        assert!(one_certificate("ca", one.repeat(2).as_bytes()).unwrap_err().contains("there are 2"));
        assert!(one_certificate("ca", pem("CERTIFICATE", b"rsa").as_bytes()).unwrap_err().contains("P-256"));
        assert!(sec1_key("key", pem("PRIVATE KEY", &P256).as_bytes()).unwrap_err().contains("openssl ec -in key"));
        let ran = run_with(Product::Lictor, &["device", "credentials", "-ca-file=x"], &[], "");
        assert!(ran.err.starts_with("The flag -time-server is needed."), "{ran:?}");
        let args = ["device", "credentials", "-ca-file=x", "-time-server=10.0.0.1:123", "-out=y", "-server-name="];
        let ran = run_with(Product::Lictor, &args, &[], "");
        assert!(ran.err.starts_with("-server-name is empty"), "{ran:?}");
    }
}
