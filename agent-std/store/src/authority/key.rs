//! Private keys in the formats that Consul and OpenSSL write. Our library only knows PKCS #8, which is an envelope
//! around the other two: `EC PRIVATE KEY` (SEC 1) and `RSA PRIVATE KEY` (PKCS #1).

use agent_base::text::pem_of;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls_pki_types::{PrivateKeyDer, pem::PemObject as _};

/// The object identifier of keys on elliptic curves, in DER.
const EC: &[u8] = &[6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
/// That of the curve P-256.
const P256: &[u8] = &[6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
/// That of the curve P-384.
const P384: &[u8] = &[6, 5, 0x2b, 0x81, 4, 0, 0x22];
/// That of RSA keys, followed by its empty parameters.
const RSA: &[u8] = &[6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1, 5, 0];

const INTEGER: u8 = 2;
const BITS: u8 = 3;
const BYTES: u8 = 4;
const SEQUENCE: u8 = 0x30;

/// Generates a key on the curve P-256. Also returns it in PEM as SEC 1, as Consul writes it.
///
/// # Errors
/// The system provides no random numbers.
pub fn generate() -> Result<(KeyPair, String), String> {
    let key =
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| format!("Error generating a key: {error}"))?;
    // Inside of PKCS #8, the secret follows the version of SEC 1, and the curve is left out.
    let (der, before) = (key.serialized_der(), [INTEGER, 1, 1, BYTES, 32]);
    let at = der.windows(before.len()).position(|part| part == before);
    let secret = at.and_then(|at| der.get(at..at + before.len() + 32));
    let secret = secret.ok_or("Error generating a key: it has an unknown form")?;
    let public = tagged(BITS, &[&[0], key.public_key_raw()]);
    let text =
        pem_of("EC PRIVATE KEY", &tagged(SEQUENCE, &[secret, &tagged(0xa0, &[P256]), &tagged(0xa1, &[&public])]));
    Ok((key, text))
}

/// Reads a key in PEM.
///
/// # Errors
/// The text is not a key, or the type of the key is not supported. The error has no part of the text.
pub fn parse(text: &str) -> Result<KeyPair, String> {
    let der = PrivateKeyDer::from_pem_slice(text.trim().as_bytes());
    let envelope = |algorithm: &[&[u8]], key: &[u8]| {
        tagged(SEQUENCE, &[&[INTEGER, 1, 0], &tagged(SEQUENCE, algorithm), &tagged(BYTES, &[key])])
    };
    let candidates = match der.map_err(|_| "there is no private key in PEM, or it is encrypted")? {
        PrivateKeyDer::Sec1(key) => [P256, P384].map(|curve| envelope(&[EC, curve], key.secret_sec1_der())).to_vec(),
        PrivateKeyDer::Pkcs1(key) => vec![envelope(&[RSA], key.secret_pkcs1_der())],
        other => vec![other.secret_der().to_vec()],
    };
    let unsupported = "only keys on the curves P-256 and P-384, and RSA keys of 2048 to 4096 bits are supported";
    candidates.into_iter().find_map(|der| KeyPair::try_from(der).ok()).ok_or_else(|| unsupported.to_owned())
}

/// Encodes a value of DER that consists of `parts`.
fn tagged(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    let head = match content.len() {
        short @ 0..0x80 => vec![tag, short as u8],
        _ => [&[tag, 0x80 | length.len() as u8], &length[..]].concat(),
    };
    [head, content].concat()
}
