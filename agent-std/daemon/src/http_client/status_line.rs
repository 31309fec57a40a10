//! Normalizes the status line of a response. Go or curl accept lines such as `HTTP/1.1  200 OK` and `HTTP/2 200`, and
//! after it an empty `Content-Length`, for which hyper's client has no option.

use std::{
    io, mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use agent_rpc::read_hook::ReadHook;
use bytes::Bytes;
use tokio::io::{AsyncRead, ReadBuf};

/// After this many bytes, hyper gets the rest of the headers unchanged.
const MAX_HEAD: usize = 16 * 1024;

/// The hook for a connection with one request.
#[derive(Default)]
pub(super) enum StatusLine {
    #[default]
    Unread,
    /// The start of the response, without the end of its headers.
    Partial(Vec<u8>),
    /// What was read and not yet passed on.
    Complete(Bytes),
}

impl<S: AsyncRead> ReadHook<S> for StatusLine {
    fn poll_read(
        &mut self,
        mut stream: Pin<&mut S>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            match self {
                // Let hyper send first. It rejects the response of a server that does not wait for the request.
                StatusLine::Unread => {
                    *self = StatusLine::Partial(Vec::new());
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                StatusLine::Partial(start) => {
                    let mut space = [0; 1024];
                    let mut chunk = ReadBuf::new(&mut space);
                    ready!(stream.as_mut().poll_read(cx, &mut chunk))?;
                    // The empty line may have begun in the last chunk.
                    let searched = start.len().saturating_sub(2);
                    start.extend_from_slice(chunk.filled());
                    let is_whole = head_len(&start[searched..]).is_some();
                    let is_http = start.iter().zip(b"HTTP/").all(|(byte, wanted)| byte.eq_ignore_ascii_case(wanted));
                    if !is_http || chunk.filled().is_empty() || is_whole || start.len() >= MAX_HEAD {
                        let normal = normalize(start).map(|normal| without_empty_length(&normal));
                        *self = StatusLine::Complete(normal.unwrap_or_else(|| mem::take(start)).into());
                    }
                }
                StatusLine::Complete(rest) if rest.is_empty() => return stream.poll_read(cx, buf),
                StatusLine::Complete(rest) => {
                    buf.put_slice(&rest.split_to(rest.len().min(buf.remaining())));
                    return Poll::Ready(Ok(()));
                }
            }
        }
    }
}

/// Returns `start` with a regular first line, or `None` if that is no status line. The version becomes 1.1, because
/// hyper rejects a chunked body in HTTP/1.0.
fn normalize(start: &[u8]) -> Option<Vec<u8>> {
    let (line, rest) = start.split_at(start.iter().position(|&byte| byte == b'\n')?);
    let line = String::from_utf8_lossy(line);
    let (version, status) = line.split_once([' ', '\t'])?;
    let status = status.trim_start();
    let (code, reason) = status.split_at(status.bytes().take_while(u8::is_ascii_digit).count());
    let reason = reason.trim().replace(char::is_control, " ");
    (version.get(..5)?.eq_ignore_ascii_case("HTTP/") && code.len() == 3)
        .then(|| [format!("HTTP/1.1 {code} {reason}\r").as_bytes(), rest].concat())
}

/// Returns the position of the empty line after the headers.
fn head_len(start: &[u8]) -> Option<usize> {
    (1..start.len()).find(|&at| matches!(start[at - 1..], [b'\n', b'\n', ..] | [b'\n', b'\r', b'\n', ..]))
}

/// Removes a header `Content-Length` without a value. The body then ends with the connection.
fn without_empty_length(start: &[u8]) -> Vec<u8> {
    let (head, rest) = start.split_at(head_len(start).unwrap_or(0));
    let lines = head.split_inclusive(|&byte| byte == b'\n');
    let kept = lines.filter(|line| !line.trim_ascii_end().eq_ignore_ascii_case(b"content-length:"));
    kept.chain([rest]).flatten().copied().collect()
}

#[cfg(test)]
mod tests {
    use agent_rpc::read_hook::Hooked;
    use proptest::prelude::*;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn the_line_may_arrive_in_parts() {
        let response = b"HTTP/1.0  200\nContent-Length: \r\n\r\nHTTP/1.0  body\nContent-Length:\n";
        for at in 0..response.len() {
            let (stream, mut text) = (response[..at].chain(&response[at..]), String::new());
            Hooked { stream, hook: StatusLine::default() }.read_to_string(&mut text).await.unwrap();
            assert_eq!(text, "HTTP/1.1 200 \r\n\r\nHTTP/1.0  body\nContent-Length:\n");
        }
    }

    proptest! {
        #[test]
        fn only_the_first_line_changes(line in "(HTTP/|.{0,5})[1.]{0,3} {0,2}[0-9]{2,4}.{0,5}", rest: Vec<u8>) {
            let start = [line.as_bytes(), b"\n", &rest].concat();
            prop_assert!(normalize(&start).is_none_or(|normal| normal.ends_with(&start[line.len()..])));
        }
    }
}
