//! Fetches what identity providers publish for auth methods: their configuration, and their keys.

use agent_rpc::tls::WebTls;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Request, Uri, header};

use crate::http_client::{Endpoint, address_of, begin, target_of};

/// Maximum length of a document in bytes. Usual ones have a few thousand.
const MAX_DOCUMENT: usize = 256 * 1024;

/// Fetches the document at `url`. `authorities` is a PEM text with the authorities to trust. If it is empty, these are
/// the authorities of this machine. The caller limits the time.
///
/// # Errors
/// Why there is no document. The URL is not part of the text, because it can contain a password.
pub async fn fetch(url: &str, authorities: &str) -> Result<Vec<u8>, String> {
    let url: Uri = url.parse().map_err(|_| "it is no URL".to_owned())?;
    let host = url.host().unwrap_or_default();
    let endpoint = match url.scheme_str() {
        Some("https") => Endpoint::Tls(address_of(&url, 443), WebTls::for_auth_method(authorities)?),
        Some("http") => Endpoint::Tcp(address_of(&url, 80)),
        scheme => return Err(format!("unsupported protocol scheme {:?}", scheme.unwrap_or_default())),
    };
    let request = Request::get(target_of(&url))
        .header(header::HOST, url.port().map_or(host.to_owned(), |port| format!("{host}:{port}")))
        // Send no `Accept`. Kubernetes has its keys only as `application/jwk-set+json`, and others only as JSON.
        .header(header::USER_AGENT, concat!("Lictor/", env!("CARGO_PKG_VERSION")))
        .header(header::CONNECTION, "close")
        .body(Full::new(Bytes::new()))
        .map_err(|error| error.to_string())?;
    let answer = begin(&endpoint, request).await?;
    match answer.status() {
        status if status.as_u16() == 200 => {}
        // Whoever created the method has chosen this server, and no other one.
        status if status.is_redirection() => {
            return Err(format!("{status}: redirects are not followed, so the URL must be the final one"));
        }
        status => return Err(status.to_string()),
    }
    let body = Limited::new(answer.into_body(), MAX_DOCUMENT).collect().await;
    Ok(body
        .map_err(|error| format!("reading the document of at most {MAX_DOCUMENT} bytes: {error}"))?
        .to_bytes()
        .into())
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
        net::TcpListener,
    };

    /// Kubernetes answers with 406 if a request only accepts `application/json`.
    #[tokio::test]
    async fn a_request_accepts_any_type_and_names_its_sender() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/openid/v1/jwks", listener.local_addr().unwrap());
        let serve = async {
            let (mut stream, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while stream.read_line(&mut head).await.unwrap() > "\r\n".len() {}
            let answer = "HTTP/1.1 200 OK\r\nContent-Type: application/jwk-set+json\r\nContent-Length: 2\r\n\r\n{}";
            stream.write_all(answer.as_bytes()).await.unwrap();
            head.to_lowercase()
        };
        let (document, head) = tokio::join!(super::fetch(&url, ""), serve);
        assert_eq!(document.unwrap(), b"{}");
        assert!(!head.contains("accept:") && head.contains("user-agent: lictor/"), "{head}");
    }
}
