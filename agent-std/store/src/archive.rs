//! Snapshot archives in Consul's format: a gzip'd tar of three files.
//!
//! | file | content |
//! |---|---|
//! | `meta.json` | [`Meta`] |
//! | `state.bin` | the state, see [`crate::state::State::read_consul`] |
//! | `SHA256SUMS` | a line for each of the other two: checksum in hex, two spaces, name |
//!
//! Nothing is unpacked to disk, so a path in an archive can do no harm; other file names are refused all the same.
//! The state is decoded while it is read, but the caller gets it only after the checksums were verified.

use std::io::{self, Read, Write};

use agent_base::{
    archive_limits::{MAX_ARCHIVE, MAX_STATE},
    spool::Spool,
    text::hex,
};
use bytes::Bytes;
use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};
// Without a processor's instructions for SHA-256, ring takes half the time of sha2.
use ring::digest::{Context, SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::stored_gzip::StoredGzip;

const META: &str = "meta.json";
const STATE: &str = "state.bin";
const SUMS: &str = "SHA256SUMS";

/// 64 KiB: size of the write buffer. The records of the state are small.
const CHUNK: usize = 64 << 10;
/// 1 MiB: limit for `meta.json` and `SHA256SUMS`, which have a few hundred bytes each.
const MAX_SMALL: u64 = 1 << 20;
/// 128 KiB: size of a sample that shows whether compression pays. It is four times the window of gzip.
const SAMPLE: usize = 128 << 10;
/// 2 MiB: distance between the samples.
const SAMPLE_STEP: usize = 2 << 20;

/// The content of `meta.json`, which describes the snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Meta {
    /// Version of the format: always 1.
    pub version: i64,
    /// `term-index-milliseconds`.
    #[serde(rename = "ID")]
    pub id: String,
    /// Raft index of the state.
    pub index: u64,
    /// Raft term of the state.
    pub term: u64,
    /// The servers in an older format, which was replaced by `configuration`. Lictor always writes `null`.
    pub peers: Option<String>,
    /// The servers.
    pub configuration: Configuration,
    /// Raft index of the configuration.
    pub configuration_index: u64,
    /// Size of `state.bin` in bytes.
    pub size: i64,
}

/// The servers of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Configuration {
    /// All servers.
    pub servers: Vec<Server>,
}

/// A server of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Server {
    /// 0 voter, 1 non-voter, 2 staging.
    pub suffrage: i64,
    /// Node id.
    #[serde(rename = "ID")]
    pub id: String,
    /// RPC address.
    pub address: String,
}

/// Why an archive is refused. No state has changed.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The data is not gzip, or is truncated.
    #[error("failed to decompress snapshot: {0}")]
    Gzip(String),
    /// This is not a tar archive, or one of its files is missing or malformed.
    #[error("failed to read snapshot: {0}")]
    Tar(String),
    /// The archive has a file that does not belong there.
    #[error("failed to read snapshot: unexpected file {0:?}; an archive has meta.json, state.bin and SHA256SUMS alone")]
    Unexpected(String),
    /// A file is larger than any that a server writes.
    #[error("failed to read snapshot: {file} has {octets} bytes, more than the limit of {limit}")]
    Large {
        /// Name of the file.
        file: &'static str,
        /// Size in bytes that its header claims.
        octets: u64,
        /// The limit.
        limit: u64,
    },
    /// The checksums do not match the files.
    #[error("failed checking integrity of snapshot: {0}")]
    Sum(String),
    /// The state could not be decoded.
    #[error("failed to read snapshot: {0}")]
    State(String),
}

/// Writes an archive. The output of `state` is spooled to a file first, because its length comes before it in the
/// archive.
///
/// # Errors
/// When `out` or the file fails.
pub fn write(
    mut meta: Meta,
    unix_seconds: u64,
    state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    out: impl Write,
) -> io::Result<()> {
    let mut written = io::BufWriter::with_capacity(CHUNK, Summed::new(Spool::new()?));
    state(&mut written)?;
    let (bytes, state_sum, body) = written.into_inner().map_err(io::IntoInnerError::into_error)?.finish()?;
    meta.size = i64::try_from(bytes).map_err(io::Error::other)?;
    let mut text = serde_json::to_vec(&meta).map_err(io::Error::other)?;
    text.push(b'\n');
    let sums = format!("{}  {META}\n{state_sum}  {STATE}\n", hex(digest(&SHA256, &text).as_ref()));

    let files = [(META, &text[..]), (STATE, &body[..]), (SUMS, sums.as_bytes())];
    let out = io::BufWriter::with_capacity(4 * CHUNK, out);
    let mut out = match is_worth_compressing(&body)? {
        true => write_tar(&files, unix_seconds, GzEncoder::new(out, Compression::fast()))?.finish()?,
        false => write_tar(&files, unix_seconds, StoredGzip::new(out)?)?.finish()?,
    };
    out.flush()
}

fn write_tar<W: Write>(files: &[(&str, &[u8])], unix_seconds: u64, out: W) -> io::Result<W> {
    let mut tar = tar::Builder::new(io::BufWriter::with_capacity(CHUNK / 2, out));
    for (name, bytes) in files {
        tar.append(&header(name, bytes.len() as u64, unix_seconds)?, *bytes)?;
    }
    tar.into_inner()?.into_inner().map_err(io::IntoInnerError::into_error)
}

/// Whether gzip saves more than a twentieth of samples from all over `state`. flate2 also encodes bytes that it cannot
/// shorten, such as keys or archives as values, and then every restore has to decode them.
fn is_worth_compressing(state: &[u8]) -> io::Result<bool> {
    // A small state takes no time, and near the limit a twentieth may decide whether the archive fits.
    if !(SAMPLE_STEP..MAX_ARCHIVE - SAMPLE_STEP).contains(&state.len()) {
        return Ok(true);
    }
    let samples = state.chunks(SAMPLE_STEP).map(|part| &part[..part.len().min(SAMPLE)]);
    let enough = samples.clone().map(<[u8]>::len).sum::<usize>() / 20;
    let mut saved = 0;
    for sample in samples {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(sample)?;
        saved += sample.len().saturating_sub(gzip.finish()?.len());
        if saved > enough {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads an archive. `state` decodes `state.bin` and need not read it to the end.
///
/// # Errors
/// When `from` is not such an archive, is damaged, or `state` fails.
pub fn read<T>(
    from: impl Read,
    state: impl FnOnce(&mut dyn Read) -> Result<T, String>,
) -> Result<(Meta, T), ArchiveError> {
    let mut tar = tar::Archive::new(io::BufReader::new(decompress(from)?));
    let (mut meta, mut made, mut sums) = (None, None, None);
    let mut state = Some(state);
    // Read raw entries, so that the extension headers of tar are refused like other unexpected files.
    for entry in tar.entries().map_err(broken)?.raw(true) {
        let mut entry = entry.map_err(broken)?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        // Links, directories and the like do not belong in an archive.
        if !entry.header().entry_type().is_file() {
            return Err(ArchiveError::Unexpected(name));
        }
        match name.as_str() {
            META if meta.is_none() => meta = Some(small(META, entry)?),
            SUMS if sums.is_none() => sums = Some(small(SUMS, entry)?),
            STATE if made.is_none() => {
                let bytes = entry.size();
                if bytes > MAX_STATE {
                    return Err(ArchiveError::Large { file: STATE, octets: bytes, limit: MAX_STATE });
                }
                let state = state.take().expect("`state` is taken only once, because `made` is set afterwards");
                let mut body = SummedReader { from: &mut entry, sum: Context::new(&SHA256), bytes: 0, failed: None };
                let result = state(&mut body);
                // Report damaged compression first, because it explains any error that `state` returned.
                let rest = io::copy(&mut body, &mut io::sink());
                if let Some(error) = body.failed.take().or(rest.err()) {
                    return Err(gzip(&error));
                }
                if body.bytes < bytes {
                    return Err(cut_off());
                }
                made = Some((hex(body.sum.finish().as_ref()), result));
            }
            _ => return Err(ArchiveError::Unexpected(name)),
        }
    }
    // Only padding follows. Reading it makes the gzip decoder verify its own checksum.
    io::copy(&mut tar.into_inner().take(MAX_SMALL), &mut io::sink()).map_err(|error| gzip(&error))?;
    let missing = |name: &str| ArchiveError::Tar(format!("{name} is missing"));
    let (meta, sums) = (meta.ok_or_else(|| missing(META))?, sums.ok_or_else(|| missing(SUMS))?);
    let (state_sum, result) = made.ok_or_else(|| missing(STATE))?;
    check_sums(&sums, &[(META, hex(digest(&SHA256, &meta).as_ref())), (STATE, state_sum)])?;
    let meta: Meta =
        serde_json::from_slice(&meta).map_err(|error| ArchiveError::Tar(format!("{META} is malformed: {error}")))?;
    if meta.version != 1 {
        return Err(ArchiveError::Tar(format!("version {} is not known, only 1", meta.version)));
    }
    Ok((meta, result.map_err(ArchiveError::State)?))
}

/// Reads the header of gzip. A file without one gets Consul's message.
fn decompress<R: Read>(from: R) -> Result<MultiGzDecoder<R>, ArchiveError> {
    let mut decoder = MultiGzDecoder::new(from);
    if decoder.header().is_some() {
        return Ok(decoder);
    }
    // The decoder keeps its error for the first read.
    Err(match decoder.read(&mut [0]) {
        Err(error) if error.kind() != io::ErrorKind::InvalidInput => gzip(&error),
        _ => ArchiveError::Gzip("gzip: invalid header".into()),
    })
}

/// Distinguishes gzip errors from tar errors. The tar library passes gzip errors on with their kind, and its own errors
/// have the kind `Other`.
fn broken(error: io::Error) -> ArchiveError {
    match error.kind() {
        io::ErrorKind::Other => ArchiveError::Tar(format!("not a tar archive: {error}")),
        _ => gzip(&error),
    }
}

fn gzip(error: &io::Error) -> ArchiveError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => cut_off(),
        io::ErrorKind::InvalidInput => ArchiveError::Gzip(format!("the archive is damaged: {error}")),
        _ => ArchiveError::Gzip(error.to_string()),
    }
}

fn cut_off() -> ArchiveError {
    ArchiveError::Gzip("unexpected EOF".into())
}

/// Reads a small file completely.
fn small(file: &'static str, mut entry: tar::Entry<'_, impl Read>) -> Result<Vec<u8>, ArchiveError> {
    let bytes = entry.size();
    if bytes > MAX_SMALL {
        return Err(ArchiveError::Large { file, octets: bytes, limit: MAX_SMALL });
    }
    let mut body = Vec::new();
    entry.read_to_end(&mut body).map_err(|error| gzip(&error))?;
    if (body.len() as u64) < bytes { Err(cut_off()) } else { Ok(body) }
}

fn check_sums(text: &[u8], files: &[(&str, String)]) -> Result<(), ArchiveError> {
    let text = std::str::from_utf8(text).map_err(|_| ArchiveError::Sum(format!("{SUMS} is no text")))?;
    let listed: Vec<(&str, &str)> = text.lines().filter_map(|line| line.split_once("  ")).collect();
    for (name, sum) in files {
        match listed.iter().find(|(_, known)| known == name) {
            None => return Err(ArchiveError::Sum(format!("{SUMS} has no line for {name}"))),
            Some((known, _)) if known.eq_ignore_ascii_case(sum) => {}
            Some(_) => return Err(ArchiveError::Sum(format!("hash check failed for {name:?}"))),
        }
    }
    if listed.len() == files.len() { Ok(()) } else { Err(ArchiveError::Sum(format!("{SUMS} lists other files too"))) }
}

/// The header of a plain file.
fn header(name: &str, bytes: u64, unix_seconds: u64) -> io::Result<tar::Header> {
    let mut header = tar::Header::new_ustar();
    header.set_path(name)?;
    header.set_size(bytes);
    header.set_mode(0o600);
    header.set_mtime(unix_seconds);
    header.set_cksum();
    Ok(header)
}

/// Computes the checksum of everything that is written to the file.
struct Summed {
    out: Spool,
    sum: Context,
}

impl Summed {
    fn new(out: Spool) -> Self {
        Summed { out, sum: Context::new(&SHA256) }
    }

    fn finish(self) -> io::Result<(u64, String, Bytes)> {
        Ok((self.out.written(), hex(self.sum.finish().as_ref()), self.out.finish()?))
    }
}

impl Write for Summed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.out.write(bytes)?;
        self.sum.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

struct SummedReader<R> {
    from: R,
    sum: Context,
    bytes: u64,
    failed: Option<io::Error>,
}

impl<R: Read> Read for SummedReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self.from.read(out) {
            Ok(count) => {
                self.sum.update(&out[..count]);
                self.bytes += count as u64;
                Ok(count)
            }
            Err(error) => {
                let copy = io::Error::new(error.kind(), error.to_string());
                self.failed.get_or_insert(error);
                Err(copy)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rand::{SeedableRng as _, rngs::StdRng};

    use super::*;

    /// Bytes of a tar block.
    const BLOCK: u64 = 512;

    fn archive(state: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        let meta = Meta { version: 1, id: "2-20-1".into(), index: 20, term: 2, ..Meta::default() };
        write(meta, 1_700_000_000, |out| out.write_all(state), &mut out).unwrap();
        out
    }

    fn take(state: &mut dyn Read) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes).map_err(|error| error.to_string())?;
        Ok(bytes)
    }

    /// Builds an archive of any files, valid or not.
    fn foreign(files: &[(&str, &[u8])]) -> Vec<u8> {
        let mut out = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        for (name, bytes) in files {
            let mut header = header("x", bytes.len() as u64, 0).unwrap();
            // Write the name directly, because `set_path` refuses paths that lead upwards.
            header.as_old_mut().name = [0; 100];
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_cksum();
            out.append(&header, *bytes).unwrap();
        }
        out.into_inner().unwrap().finish().unwrap()
    }

    #[test]
    fn what_is_written_is_read_back() {
        for bytes in [0, 1, 511, 512, 513, 100_000] {
            let state = vec![7; bytes];
            let (meta, back) = read(&archive(&state)[..], take).unwrap();
            assert_eq!((meta.index, meta.size, back), (20, bytes as i64, state));
        }
    }

    fn random(len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        StdRng::seed_from_u64(1).fill_bytes(&mut bytes);
        bytes
    }

    #[test]
    fn a_state_is_compressed_if_a_part_of_it_gains() {
        let mut state = random(SAMPLE_STEP);
        assert!(!is_worth_compressing(&state).unwrap());
        state.resize(2 * SAMPLE_STEP, 7);
        assert!(is_worth_compressing(&state).unwrap());
    }

    #[test]
    fn an_archive_without_compression_is_read_back_and_checked() {
        let state = random(SAMPLE_STEP);
        let mut whole = archive(&state);
        assert!(whole.windows(100).any(|part| *part == state[..100]), "it is compressed");
        assert!(read(&whole[..], take).unwrap().1 == state);
        for end in [whole.len() / 2, whole.len() - 1] {
            assert!(read(&whole[..end], take).is_err(), "cut at {end}");
        }
        whole[10_000] ^= 1;
        assert!(read(&whole[..], take).is_err());
    }

    #[test]
    fn every_cut_is_refused() {
        let whole = archive(b"some state");
        for end in 0..whole.len() {
            assert!(read(&whole[..end], take).is_err(), "cut at {end}");
        }
        let error = read(&whole[..whole.len() / 2], take).unwrap_err().to_string();
        assert_eq!(error, "failed to decompress snapshot: unexpected EOF");
        let error = read(&b"what is this"[..], take).unwrap_err().to_string();
        assert_eq!(error, "failed to decompress snapshot: gzip: invalid header");
    }

    #[test]
    fn damage_after_the_header_is_called_damage() {
        let mut damaged = archive(b"some state");
        *damaged.last_mut().unwrap() ^= 1;
        let error = read(&damaged[..], take).unwrap_err().to_string();
        assert!(error.starts_with("failed to decompress snapshot: the archive is damaged: "), "{error}");
    }

    #[test]
    fn every_flipped_byte_of_the_files_is_noticed() {
        let mut whole = Vec::new();
        MultiGzDecoder::new(&archive(b"some state")[..]).read_to_end(&mut whole).unwrap();
        let in_header = |at: usize| whole[at / BLOCK as usize * BLOCK as usize + 257..].starts_with(b"ustar");
        for at in 0..whole.len() - 2 * BLOCK as usize {
            let mut tar = whole.clone();
            tar[at] ^= 1;
            let mut out = GzEncoder::new(Vec::new(), Compression::fast());
            out.write_all(&tar).unwrap();
            let padding = whole[at] == 0 && !in_header(at);
            assert!(read(&out.finish().unwrap()[..], take).is_err() || padding, "byte {at}");
        }
    }

    #[test]
    fn foreign_files_and_paths_are_refused() {
        for name in ["../../etc/passwd", "/etc/passwd", "./state.bin", "other"] {
            let error = read(&foreign(&[(name, b"x")])[..], take).unwrap_err().to_string();
            assert!(error.contains("unexpected file"), "{error}");
        }
        for (files, what) in [
            (&[("state.bin", &b"x"[..])][..], "meta.json is missing"),
            (&[("meta.json", b"{}"), ("SHA256SUMS", b""), ("state.bin", b"x")], "no line for meta.json"),
            (&[("state.bin", b"x"), ("state.bin", b"y")], "unexpected file"),
        ] {
            let error = read(&foreign(files)[..], take).unwrap_err().to_string();
            assert!(error.contains(what), "{error}");
        }
    }

    #[test]
    fn claims_of_great_length_are_refused_before_they_are_read() {
        for (name, bytes) in [("meta.json", 1 << 30), ("state.bin", 5 << 30)] {
            let mut out = GzEncoder::new(Vec::new(), Compression::fast());
            out.write_all(header(name, bytes, 0).unwrap().as_bytes()).unwrap();
            let error = read(&out.finish().unwrap()[..], |_| Ok(())).unwrap_err().to_string();
            assert!(error.contains("more than"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_survived(bytes in proptest::collection::vec(any::<u8>(), 0..2000)) {
            prop_assert!(read(&bytes[..], take).is_err());
            let mut out = GzEncoder::new(Vec::new(), Compression::fast());
            out.write_all(&bytes).unwrap();
            prop_assert!(read(&out.finish().unwrap()[..], take).is_err());
        }
    }
}
