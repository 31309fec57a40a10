//! The durable log: entries, term and vote, in numbered segments of checked frames.
//!
//! One [`Log::write`] takes one frame and one `fdatasync`, however many entries it has (group commit). Only entries
//! beyond 16 MiB go into further frames. The body of a frame is a sequence of records, each with a kind (1 byte) and
//! its postcard form. The number of a kind must never change. An entry replaces all entries with the same or a higher
//! index. Nothing is overwritten in place, so a crash can only leave the *last* frame incomplete. A write to a full
//! disk waits until the disk has room.
//!
//! # Torn or damaged?
//! A bad last frame has one of two causes. If a crash has interrupted the write, the data was never acknowledged, and
//! the frame is cut off. If acknowledged data is damaged, the server must not start. The file `mark` tells the two
//! cases apart. After each sync, the number of the synced frame is written there *without* syncing it. The number
//! survives if the process dies, and after a power cut it is at worst too low. A bad frame is damage if its number is
//! not above the marked one, or if a good frame follows it.
//!
//! # Why not a library
//! See the numbers in the module documentation of `raft`.

use std::{io, sync::Arc};

use raft::eraftpb::{Entry, HardState};

use super::{
    codec::{self, EntryRecord, HardRecord},
    disk::{Disk, DiskFile, StorageError, read_all},
    disk_full::wait_for_room,
    frame::{Bad, FileHeader, FileKind, Frame, HEADER, MAX_BODY},
    store::spool_if_large,
};

/// When a segment is larger than this, a new one is started. Old segments are only removed as a whole.
pub(super) const SEGMENT_BYTES: u64 = 8 << 20;
/// Limit in bytes of the entries in one frame: a quarter of what a reader accepts ([`MAX_BODY`]).
const FRAME_BYTES: usize = 16 << 20;
pub(super) const MARK: &str = "mark";
const PREFIX: &str = "log-";

const RECORD_ENTRY: u8 = 1;
const RECORD_HARD: u8 = 2;
const RECORD_RESET: u8 = 3;

/// The log, open for appending.
pub(super) struct Log {
    disk: Arc<dyn Disk>,
    owner: u64,
    segment_bytes: u64,
    frame_bytes: usize,
    segments: Vec<Segment>,
    /// The last segment. `None` if there is none yet. Then the next write creates it.
    file: Option<Box<dyn DiskFile>>,
    /// Offset of the next frame in `file`.
    at: u64,
    next_sequence: u64,
    mark: Box<dyn DiskFile>,
    hard: HardRecord,
    /// A write has failed. The content of the file is unknown, so nothing more is written.
    failed: bool,
}

struct Segment {
    name: String,
    /// Highest index that an entry of this segment has.
    last_index: u64,
}

/// What a log held when it was opened.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Loaded {
    pub(super) hard: HardState,
    /// Consecutive entries.
    pub(super) entries: Vec<Entry>,
    /// Index that the next entry must have. `None` if it may have any index.
    pub(super) next: Option<u64>,
    /// Bytes of an interrupted last write, which were cut off.
    pub(super) torn: u64,
}

/// What one [`Log::write`] makes durable.
#[derive(Default)]
pub(super) struct Batch<'a> {
    /// Discards all earlier entries. The next entry has the index after this one.
    pub(super) reset: Option<u64>,
    pub(super) entries: &'a [Entry],
    pub(super) hard: Option<HardRecord>,
}

impl Log {
    /// Reads all segments, and cuts off an interrupted last write.
    pub(super) fn open(disk: Arc<dyn Disk>, owner: u64) -> Result<(Self, Loaded), StorageError> {
        let mut names = disk.list().map_err(StorageError::io("list the directory"))?;
        names.retain(|name| name.starts_with(PREFIX));
        names.sort();
        let (mut mark, marked) = open_mark(&*disk, owner)?;

        let mut reader = Reader { owner, marked, ..Reader::default() };
        let mut file = None;
        let mut at = 0;
        for (position, name) in names.iter().enumerate() {
            let is_last = position + 1 == names.len();
            let mut open = disk.open(name).map_err(StorageError::io(format!("open {name}")))?;
            let bytes = read_all(&*open).map_err(StorageError::io(format!("read {name}")))?;
            let good = reader.segment(name, &bytes, is_last)?;
            let torn = bytes.len() as u64 - good;
            reader.loaded.torn += torn;
            if torn > 0 {
                log::warn!("raft storage: cut {torn} bytes of an unfinished write off {name}");
            }
            if good == 0 {
                // The segment before it, if there is one, is complete. The next write starts a new segment.
                disk.remove(name).map_err(StorageError::io(format!("remove {name}")))?;
                disk.sync().map_err(StorageError::io("sync the directory"))?;
                reader.segments.pop();
                continue;
            }
            if torn > 0 {
                open.truncate(good).map_err(StorageError::io(format!("cut {name}")))?;
            }
            if is_last {
                // A killed process may have left data that it wrote but did not sync. It can be read here, and a
                // power cut could still lose it. After a failed sync, Linux treats such data as saved, and the next
                // sync covers it only if it is written again.
                if reader.next_sequence.saturating_sub(1) > marked {
                    open.write_at(&bytes[..good as usize], 0).map_err(StorageError::io(format!("write {name}")))?;
                }
                open.sync().map_err(StorageError::io(format!("sync {name}")))?;
                disk.sync().map_err(StorageError::io("sync the directory"))?;
            }
            at = good;
            file = is_last.then_some(open);
        }
        if reader.next_sequence.max(1) <= marked {
            let file = names.last().map_or(MARK, String::as_str);
            return Err(StorageError::corrupt(file, at, "the end of the log is missing"));
        }
        // A power cut may have left an older number in the mark. From now on the last frame is known to be complete.
        let whole = reader.next_sequence.saturating_sub(1);
        if whole > marked {
            write_mark(&mut *mark, owner, whole).map_err(StorageError::io("write mark"))?;
        }
        let log = Self {
            disk,
            owner,
            segment_bytes: SEGMENT_BYTES,
            frame_bytes: FRAME_BYTES,
            segments: reader.segments,
            file,
            at,
            next_sequence: reader.next_sequence.max(1),
            mark,
            hard: reader.hard,
            failed: false,
        };
        reader.loaded.hard = reader.hard.to_library();
        reader.loaded.next = reader.loaded.entries.last().map(|entry| entry.index + 1).or(reader.expected);
        Ok((log, reader.loaded))
    }

    /// The stored commit index.
    pub(super) fn commit(&self) -> u64 {
        self.hard.commit
    }

    /// Writes the batch and makes it durable, in one frame or as many as it needs.
    ///
    /// # Errors
    /// After an error the log accepts no more writes, because the content of the disk is unknown until it is opened
    /// again.
    pub(super) fn write(&mut self, batch: &Batch<'_>) -> Result<(), StorageError> {
        if self.failed {
            return Err(StorageError::Io {
                what: "write the log".into(),
                source: std::io::Error::other("an earlier write failed"),
            });
        }
        self.failed = true;
        let (mut reset, mut entries) = (batch.reset, batch.entries);
        loop {
            let (now, later) = entries.split_at(self.fitting(entries));
            let mut hard = batch.hard;
            if let Some(next) = later.first() {
                // A crash may come between the frames, so the commit index in this frame must not be higher than its
                // last entry. It cannot be left out either: if the log has a change of the configuration, the server
                // must know that the change before it is committed.
                hard = hard.map(|hard| HardRecord { commit: hard.commit.min(next.index - 1), ..hard });
            }
            self.write_frame(&Batch { reset: reset.take(), entries: now, hard })?;
            entries = later;
            if entries.is_empty() {
                break;
            }
        }
        self.failed = false;
        Ok(())
    }

    /// How many of these entries fit into one frame. It is at least one.
    fn fitting(&self, entries: &[Entry]) -> usize {
        let mut bytes = 0;
        let within = entries.iter().take_while(|entry| {
            bytes += record_bytes(entry);
            bytes <= self.frame_bytes
        });
        within.count().max(1).min(entries.len())
    }

    fn write_frame(&mut self, batch: &Batch<'_>) -> Result<(), StorageError> {
        let sequence = self.next_sequence;
        let fresh = self.file.is_none() || self.at >= self.segment_bytes;
        self.hard = batch.hard.unwrap_or(self.hard);
        // A new segment repeats term and vote, so that older segments can be removed as a whole.
        let hard = if fresh { Some(self.hard) } else { batch.hard };
        let body = emit_records(batch.reset, batch.entries, hard);
        if body.len() > MAX_BODY {
            let error = format!("an entry of {} bytes could not be read again", body.len());
            return Err(StorageError::io("write the log")(std::io::Error::other(error)));
        }

        let mut bytes = Vec::with_capacity(HEADER + super::frame::FRAME_HEAD + body.len());
        if fresh {
            bytes.extend_from_slice(&FileHeader { kind: FileKind::Log, owner: self.owner, sequence }.emit());
        }
        Frame::emit(&mut bytes, sequence, &body);
        let at = if fresh { 0 } else { self.at };
        if fresh {
            let name = format!("{PREFIX}{sequence:016x}");
            // Close the old segment first. It is durable, and its descriptor may be the last one available.
            self.file = None;
            self.file = Some(wait_for_room(&*self.disk, || format!("create {name}"), || self.disk.create(&name))?);
            self.segments.push(Segment { name, last_index: 0 });
        }
        let file = self.file.as_mut().expect("made above when it was missing");
        let segment = self.segments.last_mut().expect("a file has its segment");
        wait_for_room(&*self.disk, || format!("write {}", segment.name), || file.write_at(&bytes, at))?;
        file.sync().map_err(StorageError::io(format!("sync {}", segment.name)))?;
        if fresh {
            self.disk.sync().map_err(StorageError::io("sync the directory"))?;
        }
        let last = batch.entries.last().map_or(0, |entry| entry.index).max(batch.reset.unwrap_or(0));
        segment.last_index = segment.last_index.max(last);
        self.at = at + bytes.len() as u64;
        self.next_sequence += 1;
        // Some file systems, such as Btrfs, also need room to overwrite data.
        wait_for_room(&*self.disk, || "write mark".into(), || write_mark(&mut *self.mark, self.owner, sequence))
    }

    /// Removes segments that hold no entry above `index`. The last segment always stays.
    pub(super) fn compact(&mut self, index: u64) -> Result<(), StorageError> {
        let keep = self.segments.len().saturating_sub(1);
        let count = self.segments.iter().take(keep).take_while(|segment| segment.last_index <= index).count();
        // Remove the oldest segment first, so that a crash leaves no gaps.
        for segment in self.segments.drain(..count) {
            let name = segment.name;
            self.disk.remove(&name).map_err(StorageError::io(format!("remove {name}")))?;
        }
        if count > 0 {
            self.disk.sync().map_err(StorageError::io("sync the directory"))?;
        }
        Ok(())
    }

    /// Sets small limits for tests: the length of a segment, and of the entries in a frame.
    #[cfg(test)]
    pub(super) fn set_limits(&mut self, segment: u64, frame: usize) {
        (self.segment_bytes, self.frame_bytes) = (segment, frame);
    }
}

fn open_mark(disk: &dyn Disk, owner: u64) -> Result<(Box<dyn DiskFile>, u64), StorageError> {
    let names = disk.list().map_err(StorageError::io("list the directory"))?;
    if !names.iter().any(|name| name == MARK) {
        // The file is completely written before it gets its name. From then on it is a single sector that is
        // overwritten in place, so its content is old or new but never mixed.
        let header = FileHeader { kind: FileKind::Mark, owner, sequence: 0 }.emit();
        let unfinished = "unfinished-mark";
        let mut file = disk.create(unfinished).map_err(StorageError::io("create mark"))?;
        file.write_at(&header, 0).and_then(|()| file.sync()).map_err(StorageError::io("write mark"))?;
        disk.rename(unfinished, MARK).map_err(StorageError::io("rename mark"))?;
        return Ok((file, 0));
    }
    let file = disk.open(MARK).map_err(StorageError::io("open mark"))?;
    let bytes = read_all(&*file).map_err(StorageError::io("read mark"))?;
    let header = FileHeader::parse(&bytes, FileKind::Mark).map_err(|bad| StorageError::bad(MARK, 0, bad))?;
    check_owner(MARK, header.owner, owner)?;
    if bytes.len() != HEADER {
        return Err(StorageError::corrupt(MARK, HEADER as u64, "bytes are left over"));
    }
    Ok((file, header.sequence))
}

/// Stores that frame `sequence` has been synced.
fn write_mark(mark: &mut dyn DiskFile, owner: u64, sequence: u64) -> io::Result<()> {
    mark.write_at(&FileHeader { kind: FileKind::Mark, owner, sequence }.emit(), 0)
}

fn check_owner(file: &str, found: u64, own: u64) -> Result<(), StorageError> {
    if found == own { Ok(()) } else { Err(StorageError::Foreign { file: file.to_owned(), found, own }) }
}

/// The most bytes that an entry takes in a frame.
fn record_bytes(entry: &Entry) -> usize {
    entry.data.len() + entry.context.len() + 32
}

fn emit_records(reset: Option<u64>, entries: &[Entry], hard: Option<HardRecord>) -> Vec<u8> {
    let bytes: usize = entries.iter().map(record_bytes).sum();
    let mut out = Vec::with_capacity(bytes + 64);
    if let Some(index) = reset {
        out.push(RECORD_RESET);
        out = codec::emit(out, &index);
    }
    for entry in entries {
        out.push(RECORD_ENTRY);
        out = codec::emit(out, &EntryRecord::from_library(entry));
    }
    if let Some(hard) = hard {
        out.push(RECORD_HARD);
        out = codec::emit(out, &hard);
    }
    out
}

/// Replays segments in order.
#[derive(Default)]
struct Reader {
    owner: u64,
    /// The highest frame known to have been synced.
    marked: u64,
    next_sequence: u64,
    segments: Vec<Segment>,
    hard: HardRecord,
    loaded: Loaded,
    /// After a reset: the index that the next entry must have.
    expected: Option<u64>,
}

impl Reader {
    /// Reads a segment. Returns how many of its bytes are good. All bytes after them belong to an interrupted write. If
    /// they are damaged data instead, this returns an error.
    fn segment(&mut self, name: &str, bytes: &[u8], is_last: bool) -> Result<u64, StorageError> {
        self.segments.push(Segment { name: name.to_owned(), last_index: 0 });
        let named = u64::from_str_radix(&name[PREFIX.len()..], 16)
            .map_err(|_| StorageError::corrupt(name, 0, "is not the name of a segment"))?;
        let header = match FileHeader::parse(bytes, FileKind::Log) {
            Ok(header) => header,
            Err(bad)
                if is_last
                    && named > self.marked
                    && follows(bytes, named).is_none()
                    && !matches!(bad, Bad::Newer(_)) =>
            {
                self.next_sequence = self.next_sequence.max(named);
                return Ok(0);
            }
            Err(bad) => return Err(StorageError::bad(name, 0, bad)),
        };
        check_owner(name, header.owner, self.owner)?;
        let first = self.segments.len() == 1;
        if header.sequence != named || (!first && header.sequence != self.next_sequence) {
            return Err(StorageError::corrupt(name, 0, "a segment before it is missing"));
        }
        self.next_sequence = header.sequence;
        let mut at = HEADER;
        while at < bytes.len() {
            match Frame::parse(&bytes[at..]) {
                Ok(frame) if frame.sequence == self.next_sequence => {
                    self.records(name, at as u64, frame.body)?;
                    at += frame.len();
                    self.next_sequence += 1;
                }
                Ok(_) => return Err(StorageError::corrupt(name, at as u64, "a frame before it is missing")),
                Err(bad) => {
                    let damage = !is_last || self.next_sequence <= self.marked;
                    if damage || follows(&bytes[at..], self.next_sequence).is_some() {
                        return Err(StorageError::bad(name, at as u64, bad));
                    }
                    break;
                }
            }
        }
        // A segment without a frame is an unfinished first write.
        if at == HEADER && is_last && named > self.marked { Ok(0) } else { Ok(at as u64) }
    }

    fn records(&mut self, name: &str, at: u64, mut body: &[u8]) -> Result<(), StorageError> {
        let malformed = |_| StorageError::corrupt(name, at, "a record of a whole frame is malformed");
        while let Some((kind, rest)) = body.split_first() {
            body = match *kind {
                RECORD_ENTRY => {
                    let (entry, rest) = codec::parse_some::<EntryRecord>(rest).map_err(malformed)?;
                    let entry = entry.into_library().map_err(malformed)?;
                    self.entry(name, at, entry)?;
                    rest
                }
                RECORD_HARD => {
                    let (hard, rest) = codec::parse_some(rest).map_err(malformed)?;
                    self.hard = hard;
                    rest
                }
                RECORD_RESET => {
                    let (index, rest) = codec::parse_some::<u64>(rest).map_err(malformed)?;
                    self.loaded.entries.clear();
                    self.expected = Some(index.saturating_add(1));
                    self.touch(index);
                    rest
                }
                _ => return Err(StorageError::Newer { file: name.to_owned(), format: *kind }),
            };
        }
        Ok(())
    }

    fn entry(&mut self, name: &str, at: u64, entry: Entry) -> Result<(), StorageError> {
        let entries = &mut self.loaded.entries;
        if let Some(first) = entries.first().map(|entry| entry.index) {
            let keep = entry.index.saturating_sub(first) as usize;
            if keep > entries.len() {
                return Err(StorageError::corrupt(name, at, "an entry before it is missing"));
            }
            entries.truncate(keep);
        } else if self.expected.is_some_and(|expected| entry.index > expected) {
            return Err(StorageError::corrupt(name, at, "an entry before it is missing"));
        }
        self.touch(entry.index);
        // The log may have a whole archive.
        self.loaded.entries.push(spool_if_large(entry));
        Ok(())
    }

    fn touch(&mut self, index: u64) {
        if let Some(segment) = self.segments.last_mut() {
            segment.last_index = segment.last_index.max(index);
        }
    }
}

/// Searches `bytes` for a good frame that is later than `sequence`, at any offset. Such a frame proves that
/// `sequence` had been synced.
fn follows(bytes: &[u8], sequence: u64) -> Option<usize> {
    (1..bytes.len().saturating_sub(super::frame::FRAME_HEAD)).find(|&at| {
        let ahead = &bytes[at..];
        // Compare the number first. It rules out nearly every offset without a checksum.
        let number = ahead[8..16].try_into().map(u64::from_le_bytes).unwrap_or(0);
        number > sequence && number - sequence < 1 << 20 && Frame::parse(ahead).is_ok()
    })
}
