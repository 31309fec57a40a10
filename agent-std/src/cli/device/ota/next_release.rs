//! Signs firmware for `device update`: finds out which boards it is for, and chooses the number of its release.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use agent_embedded::update::{Product, StoreKey, Ticket};
use agent_rollout::Boards;
use clap::{Arg, ArgMatches};
use ring::signature::Ed25519KeyPair;

use super::{
    c_firmware::{self, CFirmware},
    key,
    orders::Cluster,
    releases::{self, Upload},
    rotations,
    sign::{self, Built, Release},
};
use crate::cli::{
    client::ClientError,
    context::Context,
    device::{cable::firmware, cluster::signing_key::SigningKey, error::Error},
    files::{self, Files},
    flags,
};

/// How far the number that a board reports may be ahead of the store, which a restore takes back. A board is not trusted, and
/// must not use up the numbers of all others.
const MOST_AHEAD: u32 = 1000;

/// Firmware that is not signed yet.
pub struct Unsigned {
    path: PathBuf,
    board: Option<String>,
    chip: Option<String>,
    number: Option<u32>,
    key: Ed25519KeyPair,
    next_key: [u8; 32],
}

/// The flags of [`Unsigned::read`].
pub fn flags() -> [Arg; 5] {
    [
        flags::text("key", "file", "The private signing key. The default is the cluster's."),
        flags::text("board", "name", "The kind of board, if FIRMWARE is a directory for several."),
        flags::advanced(flags::text("chip", "name", "The chip of your product, as for `device sign`.")),
        flags::advanced(flags::text("release", "number", "The number of the release. The default is the next one.")),
        flags::advanced(sign::next_key_flag()),
    ]
}

/// Whether a path is that of firmware, and not of a signed release.
pub fn is_firmware(path: &str) -> bool {
    let is_image = |bytes: &[u8]| c_firmware::has_image_name(Path::new(path)) && Ticket::read(bytes).is_none();
    Path::new(path).is_dir()
        || files::beginning(path).is_some_and(|bytes| bytes.starts_with(b"\x7fELF") || is_image(&bytes))
}

impl Unsigned {
    /// Reads the flags and the keys.
    pub fn read(
        context: &mut Context<'_>,
        matches: &ArgMatches,
        path: &str,
        directory: Option<&Path>,
    ) -> Result<Self, Error> {
        let mut files = Files::new(context.input);
        Ok(Unsigned {
            path: path.into(),
            board: flags::value(matches, "board").map(str::to_owned),
            chip: flags::value(matches, "chip").map(str::to_owned),
            number: flags::value(matches, "release").map(sign::number).transpose()?,
            next_key: sign::next_key(matches, &mut files)?,
            key: match flags::value(matches, "key") {
                Some(path) => key::read(path, &mut files)?,
                None => SigningKey::private_of(directory)?,
            },
        })
    }

    /// Returns the kind of board that it is for. `kinds` are those of the selected boards that take updates.
    pub fn board(&self, kinds: &BTreeSet<&str>) -> Result<String, String> {
        if let Some(board) = &self.board {
            return Ok(board.clone());
        }
        if let Some(in_c) = CFirmware::find(&self.path, None)? {
            return in_c.product().map(str::to_owned);
        }
        let shown = self.path.display();
        let program = if self.path.is_dir() { self.path.join("default.elf") } else { self.path.clone() };
        if program.is_file() {
            let bytes = firmware::read(&program).map_err(|why| format!("Error in {}: {why}", program.display()))?;
            return Product::find(&bytes).map(str::to_owned).ok_or_else(|| {
                format!("{shown} does not name its kind of board, as firmware with OTA updates does. If it has them, pass -board")
            });
        }
        let has_firmware = |kind: &&str| {
            let names = [(*kind).to_owned(), format!("{kind}.elf")];
            Product::is_valid_name(kind) && names.iter().any(|name| self.path.join(name).is_file())
        };
        match kinds.iter().copied().filter(has_firmware).collect::<Vec<_>>().as_slice() {
            [kind] => Ok((*kind).to_owned()),
            [] if kinds.is_empty() => Err(
                "None of these boards takes OTA updates: that needs an ESP32, a Pico or the Nucleo, with an update key. \
                 `device list` shows all boards"
                    .to_owned(),
            ),
            [] => Err(format!(
                "{shown} has no firmware for the kinds of these boards: {}",
                Vec::from_iter(kinds.iter().copied()).join(", ")
            )),
            several => Err(format!("{shown} has firmware for {}: choose one with -board", several.join(" and "))),
        }
    }

    /// Returns the bytes of its release for `board`, and its ELF files. `boards` are all of that kind.
    ///
    /// The firmware of the latest release keeps its number. So a repeated command resumes, and knows what has failed.
    pub async fn sign(
        &self,
        cluster: &Cluster,
        board: &str,
        boards: &Boards,
    ) -> Result<(Vec<u8>, Vec<PathBuf>), String> {
        let Built { images, programs } = sign::read_firmware(&self.path, board, self.chip.as_deref())?;
        Ok((self.sign_images(cluster, board, boards, &images).await?, programs))
    }

    async fn sign_images(
        &self,
        cluster: &Cluster,
        board: &str,
        boards: &Boards,
        images: &[Vec<u8>],
    ) -> Result<Vec<u8>, String> {
        let release = |number| sign::file(&self.key, board, number, &self.next_key, images);
        if let Some(number) = self.number {
            return Ok(release(number));
        }
        let failed = |error: ClientError| format!("Error reading {}: {error}", StoreKey::Releases(board));
        let stored = releases::latest(cluster, board).await.map_err(failed)?;
        let reported = boards.values().filter_map(|board| board.metadata);
        let reported = reported.flat_map(|metadata| [metadata.release, metadata.abandoned().unwrap_or_default()]);
        let latest = reported.filter(|number| number.saturating_sub(stored) <= MOST_AHEAD).fold(stored, u32::max);
        if latest > 0 && latest == stored {
            let same = release(latest);
            if is_stored(cluster, Release::read(&same)?, boards).await.map_err(failed)? {
                return Ok(same);
            }
        }
        Ok(release(latest.checked_add(1).ok_or("The latest release has the highest number: choose one with -release")?))
    }
}

/// Whether the number of a release already stands for its firmware and its next key, and for nothing else.
async fn is_stored(cluster: &Cluster, release: Release<'_>, boards: &Boards) -> Result<bool, ClientError> {
    let manifest = release.ticket;
    let upload = Upload::of(cluster, release).await?;
    let rotation = cluster.tree(&rotations::prefix_of(manifest.board(), manifest.release())).await?;
    let has_same_key =
        rotation.first().and_then(|pair| rotations::next_key(&pair.bytes())) == rotations::next_key(manifest.bytes());
    Ok(has_same_key && !upload.replaces && upload.check_number(manifest, boards).is_ok())
}
