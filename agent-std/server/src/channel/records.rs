//! Turns the records on a connection into a stream of plaintext, and back.

use std::io;

use agent_core::wire::channel::{MAX_PLAINTEXT, Opener, RecordBuffer, Sealer};
use agent_rpc::{exchange::MESSAGE_IDLE_TIMEOUT, tls};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream},
    net::TcpStream,
    time::timeout,
};

/// Bytes of plaintext that are buffered in each direction, and that are sent with one system call.
const BUFFER: usize = 8 * MAX_PLAINTEXT;

/// Both directions of a channel.
pub(super) struct Records {
    sealer: Sealer,
    incoming: Incoming,
}

struct Incoming {
    opener: Opener,
    record: RecordBuffer,
    /// Verified plaintext that has not been passed on yet.
    plaintext: Vec<u8>,
}

impl Records {
    pub(super) fn new(sealer: Sealer, opener: Opener) -> Self {
        Records { sealer, incoming: Incoming { opener, record: RecordBuffer::EMPTY, plaintext: Vec::new() } }
    }

    /// Reads until the first record is verified. Its plaintext is kept for [`Records::relay`].
    pub(super) async fn read_first(&mut self, stream: &mut TcpStream) -> io::Result<()> {
        if self.incoming.read(stream).await? { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    /// Runs `calls` on the plaintext of `stream`, until it has ended and its replies are sent. An invalid record ends the
    /// connection at once.
    pub(super) async fn relay<F: Future<Output = io::Result<()>>>(
        self,
        mut stream: TcpStream,
        calls: impl FnOnce(DuplexStream) -> F,
    ) -> io::Result<()> {
        let (ours, theirs) = tokio::io::duplex(BUFFER);
        let ((mut replies, mut requests), (mut from, mut to)) = (tokio::io::split(ours), stream.split());
        tokio::select! {
            error = self.incoming.pass_on(&mut from, &mut requests) => return Err(error),
            ended = async { tokio::try_join!(calls(theirs), send(self.sealer, &mut replies, &mut to)) } => ended?,
        };
        tls::part(&mut stream).await;
        Ok(())
    }
}

impl Incoming {
    /// Reads until there is plaintext. Returns `false` if the stream ends between two records.
    async fn read(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<bool> {
        let mut bytes = [0; 1024];
        while self.plaintext.is_empty() {
            let len = stream.read(&mut bytes).await?;
            if len == 0 {
                return if self.record.as_bytes().is_empty() {
                    Ok(false)
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                };
            }
            let mut data = &bytes[..len];
            while let Some(plaintext) = self.opener.open(&mut self.record, &mut data).map_err(io::Error::other)? {
                self.plaintext.extend_from_slice(plaintext);
            }
        }
        Ok(true)
    }

    /// Copies plaintext to `requests`, and closes that at the end of `stream`. Only returns if the stream is broken.
    async fn pass_on(
        mut self,
        stream: &mut (impl AsyncRead + Unpin),
        requests: &mut (impl AsyncWrite + Unpin),
    ) -> io::Error {
        loop {
            match self.read(stream).await {
                Err(error) => return error,
                Ok(true) if requests.write_all(&self.plaintext).await.is_ok() => self.plaintext.clear(),
                // The peer has finished, or no more calls are served. The last reply may still be on its way.
                Ok(_) => {
                    let _ = requests.shutdown().await;
                    return std::future::pending().await;
                }
            }
        }
    }
}

/// Encrypts `replies` and writes them to `stream`, until they end.
async fn send(
    mut sealer: Sealer,
    replies: &mut (impl AsyncRead + Unpin),
    stream: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    let (mut plaintext, mut sealed, mut record) = (Vec::with_capacity(BUFFER), Vec::new(), RecordBuffer::EMPTY);
    while replies.read_buf(&mut plaintext).await? > 0 {
        for piece in plaintext.chunks(MAX_PLAINTEXT) {
            sealer.seal(piece, &mut record);
            sealed.extend_from_slice(record.as_bytes());
        }
        timeout(MESSAGE_IDLE_TIMEOUT, stream.write_all(&sealed)).await??;
        plaintext.clear();
        sealed.clear();
    }
    Ok(())
}
