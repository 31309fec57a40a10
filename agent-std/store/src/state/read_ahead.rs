//! Reads the pieces of an archive on a thread of its own while they arrive. With a million keys, this takes seconds,
//! and the thread that carries out commands also sends the leader's heartbeats. So it only has to wait for the last
//! piece.

use std::{
    io::{self, BufReader, Read},
    sync::{Mutex, MutexGuard, mpsc},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use agent_base::sync::lock;
use bytes::{Buf as _, Bytes};
use flate2::read::GzDecoder;
use tokio::sync::watch;

use super::{RestoreError, snapshot_format, tables::State};

/// How long the thread waits for a piece. After that, the restore has probably been abandoned, and memory is freed.
const PATIENCE: Duration = Duration::from_secs(60);

/// The archive that arrives now, if there is one.
#[derive(Default)]
pub(super) struct ReadAhead(Mutex<Option<Arriving>>);

struct Arriving {
    /// Id of the restore.
    id: String,
    /// Number of pieces that have arrived.
    count: u64,
    /// When the latest of them arrived.
    latest: Instant,
    pieces: mpsc::Sender<Bytes>,
    /// Number of pieces that were read.
    read: watch::Receiver<u64>,
    state: JoinHandle<Result<State, RestoreError>>,
}

impl ReadAhead {
    fn lock(&self) -> MutexGuard<'_, Option<Arriving>> {
        lock(&self.0)
    }

    /// Passes a piece on. The first one begins a new archive.
    pub fn add(&self, id: &str, number: u64, piece: Bytes) {
        let mut arriving = self.lock();
        if number == 0 {
            *arriving = Arriving::new(id);
        }
        // If a piece is missing here, the archive is read as a whole in the end.
        match arriving.as_mut().filter(|arriving| (&*arriving.id, arriving.count) == (id, number)) {
            Some(arriving) => arriving.add(piece),
            None => *arriving = None,
        }
    }

    /// Passes the last piece on, and returns the state. `None` if the archive must be read as a whole, also to find out
    /// what is wrong with it.
    pub fn finish(&self, id: &str, number: u64, piece: Bytes) -> Option<State> {
        self.add(id, number, piece);
        let Arriving { pieces, state, .. } = self.lock().take()?;
        // This ends the archive.
        drop(pieces);
        state.join().ok()?.ok()
    }

    /// Forgets the archive.
    pub fn discard(&self) {
        *self.lock() = None;
    }

    /// Whether a restore has begun, and is neither complete nor abandoned.
    pub fn is_arriving(&self, now: Instant) -> bool {
        self.lock().as_ref().is_some_and(|arriving| now < arriving.latest + PATIENCE)
    }

    /// Waits until the first `count` pieces of a restore are read, or will not be.
    pub async fn has_read(&self, id: &str, count: u64) {
        let read = self.lock().as_ref().filter(|arriving| arriving.id == id).map(|arriving| arriving.read.clone());
        if let Some(mut read) = read {
            // An error means that the thread has ended.
            let _ = read.wait_for(|read| *read >= count).await;
        }
    }
}

impl Arriving {
    fn new(id: &str) -> Option<Self> {
        let ((pieces, received), (say, read)) = (mpsc::channel(), watch::channel(0));
        let pieces_read = PieceReader { received, piece: Bytes::new(), begun: 0, read: say };
        let work = move || snapshot_format::read(&mut BufReader::new(GzDecoder::new(pieces_read)));
        let state = thread::Builder::new().name("restore".into()).spawn(work).ok()?;
        Some(Arriving { id: id.to_owned(), count: 0, latest: Instant::now(), pieces, read, state })
    }

    fn add(&mut self, piece: Bytes) {
        self.count += 1;
        self.latest = Instant::now();
        // The thread may have its result already, because the state ends before the trailer of gzip.
        let _ = self.pieces.send(piece);
    }
}

/// Reads the pieces as one stream.
struct PieceReader {
    received: mpsc::Receiver<Bytes>,
    /// What is left of the present piece.
    piece: Bytes,
    /// Number of pieces that have begun.
    begun: u64,
    read: watch::Sender<u64>,
}

impl Read for PieceReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while !self.piece.has_remaining() {
            self.read.send_replace(self.begun);
            self.piece = match self.received.recv_timeout(PATIENCE) {
                Ok(piece) => piece,
                Err(mpsc::RecvTimeoutError::Disconnected) => return Ok(0),
                Err(mpsc::RecvTimeoutError::Timeout) => return Err(io::ErrorKind::TimedOut.into()),
            };
            self.begun += 1;
        }
        let count = self.piece.len().min(out.len());
        self.piece.copy_to_slice(&mut out[..count]);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stored_gzip::StoredGzip;

    fn packed() -> Bytes {
        let mut out = StoredGzip::new(Vec::new()).unwrap();
        State::default().write_snapshot(&mut out).unwrap();
        out.finish().unwrap().into()
    }

    #[tokio::test]
    async fn a_state_that_is_complete_before_the_last_piece_is_not_read_again() {
        let ahead = ReadAhead::default();
        let mut most = packed();
        let trailer = most.split_off(most.len() - 8);
        ahead.add("r", 0, most);
        // There is no second piece yet, so this waits for the end of the thread.
        ahead.has_read("r", 2).await;
        assert!(ahead.finish("r", 1, trailer).is_some());
    }

    #[test]
    fn an_archive_arrives_until_it_is_complete_or_abandoned() {
        let ahead = ReadAhead::default();
        let began = Instant::now();
        assert!(!ahead.is_arriving(began));
        ahead.add("r", 0, packed());
        assert!(ahead.is_arriving(began));
        assert!(!ahead.is_arriving(Instant::now() + PATIENCE));
        ahead.finish("r", 1, Bytes::new());
        assert!(!ahead.is_arriving(began));
    }

    #[test]
    fn a_truncated_or_damaged_archive_gives_no_state() {
        let ahead = ReadAhead::default();
        let whole = packed();
        assert!(ahead.finish("r", 0, whole.slice(..whole.len() / 2)).is_none());
        ahead.add("r", 0, Bytes::from_static(b"this is no gzip"));
        assert!(ahead.finish("r", 1, whole).is_none());
    }
}
