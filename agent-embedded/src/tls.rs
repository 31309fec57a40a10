//! RPC through TLS 1.3: the task that encrypts.
//!
//! [`embedded_tls`] implements the protocol, but accepts two kinds of servers that are refused here. One is a server
//! that never shows a certificate. The other is a server whose certificate was signed with the key of any other
//! certificate from the authority: every agent of the cluster could make such a certificate. We accept a session only
//! if the server has exactly one certificate, which is signed by the authority itself, has the right name and is valid
//! now, and if the server has proven that it has the certificate's key.
//!
//! The task needs 40 KB of stack. Run it on an executor that the sockets' executor can interrupt.

use agent_core::net::{IpAddr, SocketAddr};

use embassy_futures::select::{Either, select};
use embedded_io_async::{ErrorType, Read, Write};
use embedded_tls::{
    Aes128GcmSha256, Certificate, CertificateEntryRef, CertificateRef, CertificateVerifyRef, CryptoProvider,
    CryptoRngCore, NoClock, SignatureScheme, TlsCipherSuite, TlsClock, TlsConfig, TlsConnection, TlsContext, TlsError,
    TlsVerifier, UnsecureProvider, pki::CertVerifier,
};
use p256::ecdsa::{DerSignature, signature::SignerMut};
use rand_chacha::{ChaCha20Rng, rand_core::SeedableRng};

use crate::{Secure, credentials::Credentials, fmt::log, secure::Phase, sntp::unix_time};

/// A TLS record has 16,640 bytes at most, and a server may send one of that length.
const RECORD: usize = 16_640;
/// Bytes of the longest record that we send. Our certificate must fit.
const OWN_RECORD: usize = 2048;
/// Maximum length of a server's certificates in bytes.
const CERTIFICATES: usize = 2048;
/// Size of the buffers that copy plaintext, in bytes.
const PIECE: usize = 256;
/// The first byte inside TLS: RPC without a multiplexer.
const RPC: u8 = 0;

type Suite = Aes128GcmSha256;
type Connection<'a> = TlsConnection<'a, Wire<'a>, Suite>;

/// Memory lent to [`run`]. It is all zero, so that a static is in .bss.
pub struct TlsBuffers {
    read: [u8; RECORD],
    write: [u8; OWN_RECORD],
}

impl TlsBuffers {
    /// Buffers for one connection.
    pub const EMPTY: TlsBuffers = TlsBuffers { read: [0; RECORD], write: [0; OWN_RECORD] };
}

/// The time server's address, for [`crate::sntp::sync_time`].
pub fn time_server(credentials: &Credentials<'_>) -> SocketAddr {
    let (address, port) = credentials.time_server;
    SocketAddr::new(IpAddr::V4(address.into()), port)
}

/// Encrypts what passes through `secure`, forever. `seed` must be fresh entropy that nothing else uses, because keys
/// are made from it.
pub async fn run(secure: &Secure, credentials: &Credentials<'_>, seed: [u8; 32], buffers: &mut TlsBuffers) -> ! {
    let mut rng = ChaCha20Rng::from_seed(seed);
    loop {
        secure.start.wait().await;
        let end = select(session(secure, credentials, &mut rng, buffers), secure.stop.wait()).await;
        if let Either::First(Err(why)) = end {
            log!(error, "no RPC by TLS with {}: {}", credentials.server_name, why.as_str());
        }
        secure.is_busy.store(false, core::sync::atomic::Ordering::Release);
        secure.phase.signal(Phase::Over);
    }
}

/// Why there is no session, or why it has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refusal {
    NoTime,
    Authority,
    Name,
    Dates,
    Chain,
    Unproven,
    OwnKey,
    Refused,
    Protocol,
}

impl Refusal {
    const fn as_str(self) -> &'static str {
        match self {
            Refusal::NoTime => "the time of day is not known yet, so no certificate's dates can be judged",
            Refusal::Authority => "the server's certificate is not signed by our authority",
            Refusal::Name => "the server's certificate is for another name",
            Refusal::Dates => "the server's certificate has expired, or is not valid yet",
            Refusal::Chain => "the server's certificate is signed by an intermediate authority, or there is none",
            Refusal::Unproven => "the server has not proven that the certificate is its own",
            Refusal::OwnKey => "our own private key is none for the curve P-256: write other credentials",
            Refusal::Refused => "the server refuses us: is our certificate one of its authority?",
            Refusal::Protocol => "the connection broke, or the server speaks no TLS 1.3 with AES-128-GCM and P-256",
        }
    }
}

async fn session(
    secure: &Secure,
    credentials: &Credentials<'_>,
    rng: &mut ChaCha20Rng,
    buffers: &mut TlsBuffers,
) -> Result<(), Refusal> {
    if unix_time().is_none() {
        return Err(Refusal::NoTime);
    }
    let config = TlsConfig::new().with_server_name(credentials.server_name);
    let mut tls: Connection<'_> = TlsConnection::new(Wire(secure), &mut buffers.read, &mut buffers.write);
    let mut provider = Provider::new(credentials, rng);
    let opened = tls.open(TlsContext::new(&config, &mut provider)).await;
    opened.map_err(|error| provider.verifier.refusal.unwrap_or_else(|| refusal(&error)))?;
    // Check this before anything is sent, because the server may have left out its certificate.
    if !provider.verifier.is_proven {
        return Err(Refusal::Unproven);
    }
    tls.write(&[RPC]).await.map_err(|error| refusal(&error))?;
    tls.flush().await.map_err(|error| refusal(&error))?;
    log!(info, "TLS with {}: certificate, name and dates are right", credentials.server_name);
    secure.phase.signal(Phase::Open);
    let (mut reader, mut writer) = tls.split();
    let down = async {
        let mut piece = [0; PIECE];
        loop {
            match reader.read(&mut piece).await {
                Ok(0) | Err(TlsError::ConnectionClosed) => return Ok(()),
                Ok(len) => secure.heard.write_all(&piece[..len]).await,
                Err(error) => return Err(refusal(&error)),
            }
        }
    };
    let up = async {
        let mut piece = [0; PIECE];
        loop {
            let len = secure.sent.read(&mut piece).await;
            let written = async {
                writer.write_all(&piece[..len]).await?;
                writer.flush().await
            };
            if let Err(error) = written.await {
                return Err(refusal(&error));
            }
        }
    };
    match select(down, up).await {
        Either::First(end) | Either::Second(end) => end,
    }
}

fn refusal(error: &TlsError) -> Refusal {
    match error {
        TlsError::HandshakeAborted(..) => Refusal::Refused,
        TlsError::InvalidPrivateKey => Refusal::OwnKey,
        _ => Refusal::Protocol,
    }
}

/// Presents the pipes for ciphertext as a socket.
#[derive(Clone, Copy)]
struct Wire<'a>(&'a Secure);

impl ErrorType for Wire<'_> {
    type Error = core::convert::Infallible;
}

impl Read for Wire<'_> {
    async fn read(&mut self, out: &mut [u8]) -> Result<usize, Self::Error> {
        Ok(self.0.cipher_in.read(out).await)
    }
}

impl Write for Wire<'_> {
    async fn write(&mut self, data: &[u8]) -> Result<usize, Self::Error> {
        Ok(self.0.cipher_out.write(data).await)
    }

    async fn flush(&mut self) -> Result<(), Self::Error> {
        Ok(())
    }
}

/// The board's time of day.
struct Clock;

impl TlsClock for Clock {
    fn now() -> Option<u64> {
        unix_time()
    }
}

/// What embedded-tls needs from us: randomness, our certificate, and the check of the server's certificate.
struct Provider<'a> {
    own: UnsecureProvider<'a, Suite, &'a mut ChaCha20Rng>,
    verifier: Verifier<'a>,
}

impl<'a> Provider<'a> {
    fn new(credentials: &Credentials<'a>, rng: &'a mut ChaCha20Rng) -> Self {
        let mut own = UnsecureProvider::new(rng);
        if !credentials.certificate.is_empty() {
            own = own.with_priv_key(credentials.key).with_cert(Certificate::X509(credentials.certificate));
        }
        Provider { own, verifier: Verifier::new(credentials.authority, credentials.server_name) }
    }
}

impl CryptoProvider for Provider<'_> {
    type CipherSuite = Suite;
    type Signature = DerSignature;

    fn rng(&mut self) -> impl CryptoRngCore {
        self.own.rng()
    }

    fn verifier(&mut self) -> Result<&mut impl TlsVerifier<Suite>, TlsError> {
        Ok(&mut self.verifier)
    }

    fn signer(&mut self) -> Result<(impl SignerMut<DerSignature>, SignatureScheme), TlsError> {
        self.own.signer()
    }

    fn client_cert(&mut self) -> Option<Certificate<impl AsRef<[u8]>>> {
        self.own.client_cert()
    }
}

/// Accepts only the servers that the module's documentation describes.
struct Verifier<'a> {
    authority: &'a [u8],
    name: &'a str,
    inner: CertVerifier<'a, Suite, Clock, CERTIFICATES>,
    has_certificate: bool,
    is_proven: bool,
    refusal: Option<Refusal>,
}

impl<'a> Verifier<'a> {
    fn new(authority: &'a [u8], name: &'a str) -> Self {
        let inner = CertVerifier::new(Certificate::X509(authority));
        Verifier { authority, name, inner, has_certificate: false, is_proven: false, refusal: None }
    }

    fn refuse<T>(&mut self, why: Refusal, error: TlsError) -> Result<T, TlsError> {
        self.refusal = Some(why);
        Err(error)
    }

    /// Finds out what is wrong with a refused certificate. This is only for the log.
    fn cause(&self, certificate: &[u8], transcript: &<Suite as TlsCipherSuite>::Hash) -> Refusal {
        let mut undated = CertVerifier::<Suite, NoClock, CERTIFICATES>::new(Certificate::X509(self.authority));
        let mut alone = CertificateRef::with_context(&[]);
        let is_whole = TlsVerifier::<Suite>::set_hostname_verification(&mut undated, self.name).is_ok()
            && alone.add(CertificateEntryRef::X509(certificate)).is_ok();
        if is_whole && undated.verify_certificate(transcript, alone).is_ok() {
            Refusal::Dates
        } else if certificate.windows(self.name.len()).any(|name| name == self.name.as_bytes()) {
            Refusal::Authority
        } else {
            Refusal::Name
        }
    }
}

impl TlsVerifier<Suite> for Verifier<'_> {
    fn set_hostname_verification(&mut self, name: &str) -> Result<(), TlsError> {
        TlsVerifier::<Suite>::set_hostname_verification(&mut self.inner, name)
    }

    fn verify_certificate(
        &mut self,
        transcript: &<Suite as TlsCipherSuite>::Hash,
        certificates: CertificateRef<'_>,
    ) -> Result<(), TlsError> {
        let leaf = match &certificates.entries[..] {
            // The server may also send the certificate of the authority itself.
            [CertificateEntryRef::X509(leaf), rest @ ..]
                if rest.iter().all(|entry| matches!(entry, CertificateEntryRef::X509(ca) if *ca == self.authority)) =>
            {
                *leaf
            }
            _ => return self.refuse(Refusal::Chain, TlsError::InvalidCertificate),
        };
        // A second certificate must not replace the one that was proven.
        if self.has_certificate {
            return self.refuse(Refusal::Unproven, TlsError::InvalidHandshake);
        }
        if let Err(error) = self.inner.verify_certificate(transcript, certificates) {
            let cause = self.cause(leaf, transcript);
            return self.refuse(cause, error);
        }
        self.has_certificate = true;
        Ok(())
    }

    fn verify_signature(&mut self, proof: CertificateVerifyRef<'_>) -> Result<(), TlsError> {
        if !self.has_certificate || self.is_proven {
            return self.refuse(Refusal::Unproven, TlsError::InvalidHandshake);
        }
        match self.inner.verify_signature(proof) {
            Ok(()) => {
                self.is_proven = true;
                Ok(())
            }
            Err(error) => self.refuse(Refusal::Unproven, error),
        }
    }
}
