//! The part of a backup that no snapshot has: the cluster directory, the config files, and what the server's agent stores.
//!
//! It is a gzip'd tar beside the snapshot, which therefore stays in Consul's format. The first entry is [`MANIFEST`], and the
//! path of each other one begins with the name of one of the [`places`]. This is a stored format.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read as _},
    path::{Component, Path, PathBuf},
};

use agent_base::text::io_error_text;
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use serde::{Deserialize, Serialize};

use super::server::{NAME, Record, Runner, Server};
use crate::cli::cluster::{AUTHORITY, folder};

const MANIFEST: &str = "backup.json";
const FORMAT: u32 = 1;
/// A larger file is left out, in bytes. Config files and the flash of an emulated board are far smaller.
const LARGEST_FILE: u64 = 16 << 20;
/// The limit of all files together, in bytes. They are held in memory.
const LARGEST_SUM: u64 = 256 << 20;
/// What the agent keeps in `data_dir` for its users. The rest is in the snapshot, or only describes the last run.
const OF_AGENT: [&str; 6] =
    ["serf/local.keyring", "serf/remote.keyring", "acl-tokens.json", "registered", "sidecar-ports.json", "watched"];
/// The settings of the package's units, below `/`.
const OF_UNITS: [&str; 8] = [
    "etc/consul.d",
    "etc/default/consul",
    "etc/default/lictor-backup",
    "etc/systemd/system/lictor.service.d",
    "etc/systemd/system/lictor-backup.service.d",
    "etc/systemd/system/lictor-backup.timer.d",
    "etc/systemd/system/lictor-dns.socket.d",
    "etc/systemd/system/lictor-http.socket.d",
];
/// What the manual sets up in other programs, and whole units, as from `systemctl edit --full`. A new machine may lack those
/// programs, or need newer units, so a restore only names these files.
const OF_OTHERS: [&str; 11] = [
    "/etc/caddy/Caddyfile",
    "/etc/dnsmasq.d/consul",
    "/etc/systemd/resolved.conf.d/consul.conf",
    "/etc/systemd/system/lictor-backup.service",
    "/etc/systemd/system/lictor-backup.timer",
    "/etc/systemd/system/lictor-dns.socket",
    "/etc/systemd/system/lictor-http.socket",
    "/etc/systemd/system/lictor.service",
    "/etc/systemd/system/sockets.target.wants/lictor-dns.socket",
    "/etc/systemd/system/sockets.target.wants/lictor-http.socket",
    "/etc/unbound/unbound.conf.d/consul.conf",
];
/// Files that only mean something while their program runs.
const PASSING: [&str; 5] = [".lock", ".busy", "emulator.pid", "emulator.log", "emulator.log.old"];

/// The content of [`MANIFEST`].
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::cli) struct Manifest {
    format: u32,
    pub setup: Record,
    /// Without systemd, the config files have paths in this directory.
    pub home: PathBuf,
    /// The files that could not be saved, each with the reason.
    pub unsaved: Vec<String>,
    /// Those of [`OF_OTHERS`] that the machine had.
    pub of_others: Vec<PathBuf>,
    /// The links that were saved as plain files, such as to a certificate that another program renews.
    #[serde(default)]
    pub links: Vec<PathBuf>,
}

/// One file. There is no `Debug`, because most are secret.
pub(in crate::cli) struct SavedFile {
    pub mode: u32,
    pub bytes: Vec<u8>,
}

/// The content of an archive.
pub(in crate::cli) struct SavedFiles {
    pub manifest: Manifest,
    /// By their paths in the archive.
    files: BTreeMap<PathBuf, SavedFile>,
    /// The bytes in all of them.
    sum: u64,
}

impl SavedFiles {
    /// Returns the path of the archive that belongs to a snapshot.
    pub fn beside(snapshot: &Path) -> PathBuf {
        snapshot.with_extension("files.tar.gz")
    }

    /// Reads the files of a server. One that cannot be read is noted in the manifest.
    pub fn collect(server: &Server) -> Self {
        let manifest = Manifest {
            format: FORMAT,
            setup: server.record.clone(),
            home: server.home.path.clone(),
            unsaved: Vec::new(),
            of_others: OF_OTHERS.iter().map(PathBuf::from).filter(|path| path.exists()).collect(),
            links: Vec::new(),
        };
        let mut saved = SavedFiles { manifest, files: BTreeMap::new(), sum: 0 };
        for (name, path) in places(server) {
            saved.add(&name, &path);
        }
        for needed in [server.master_dir(), server.management_token(), server.config_dir()] {
            if needed.try_exists().is_ok_and(|exists| !exists) {
                saved.manifest.unsaved.push(format!("{} is missing", needed.display()));
            }
        }
        saved
    }

    /// Reads the archive that belongs to a snapshot. `None`: there is none.
    ///
    /// # Errors
    /// It cannot be read, or is damaged. The text names it.
    pub fn of_snapshot(snapshot: &Path) -> Result<Option<Self>, String> {
        let path = SavedFiles::beside(snapshot);
        match File::open(&path).and_then(SavedFiles::decode) {
            Ok(saved) => Ok(Some(saved)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(format!("Error reading {}: {}", path.display(), io_error_text(&error))),
        }
    }

    /// Returns the archive.
    ///
    /// # Errors
    /// A path cannot be encoded.
    pub fn encode(&self) -> io::Result<Vec<u8>> {
        let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        let manifest = SavedFile { mode: 0o600, bytes: serde_json::to_vec_pretty(&self.manifest)? };
        for (name, file) in [(&PathBuf::from(MANIFEST), &manifest)].into_iter().chain(&self.files) {
            let mut header = tar::Header::new_gnu();
            header.set_mode(file.mode);
            header.set_size(file.bytes.len() as u64);
            header.set_mtime(agent_base::time::unix_now().as_secs());
            tar.append_data(&mut header, name, &file.bytes[..])?;
        }
        tar.into_inner()?.finish()
    }

    /// Whether a server can be made from it alone.
    pub fn has_cluster_directory(&self) -> bool {
        self.files.contains_key(&Path::new("cluster").join(NAME).join("agent.hcl"))
    }

    /// Returns the certificate of the CA, which identifies the cluster.
    pub fn authority(&self) -> Option<CertificateDer<'static>> {
        CertificateDer::from_pem_slice(&self.files.get(&Path::new("cluster").join(NAME).join(AUTHORITY))?.bytes).ok()
    }

    /// Returns the files in the config directories and their master copies, each with its machine and its name.
    pub fn config_files(&self) -> impl Iterator<Item = (&str, &Path, &SavedFile)> {
        self.files.iter().filter_map(|(name, file)| {
            let machine = match name.parent()?.to_str()? {
                "config" | "etc/consul.d" => NAME,
                folder => folder.strip_prefix("cluster/").filter(|machine| !machine.contains('/'))?,
            };
            Some((machine, name.as_path(), file))
        })
    }

    /// Returns the files by their paths on the machine of `server`.
    ///
    /// # Errors
    /// One of them belongs nowhere.
    pub fn by_target(&self, server: &Server) -> Result<BTreeMap<PathBuf, &SavedFile>, String> {
        let places = places(server);
        let mut targets = BTreeMap::new();
        for (name, file) in &self.files {
            let target = places.iter().find_map(|(place, path)| {
                Some(path.components().chain(name.strip_prefix(place).ok()?.components()).collect())
            });
            targets.insert(target.ok_or_else(|| format!("The backup has the unexpected file {name:?}"))?, file);
        }
        Ok(targets)
    }

    /// Reads an archive.
    ///
    /// # Errors
    /// It is damaged, or has a later format.
    pub fn decode(archive: impl io::Read) -> io::Result<Self> {
        // The headers need room too.
        let mut tar = tar::Archive::new(GzDecoder::new(archive).take(2 * LARGEST_SUM));
        let (mut files, mut sum) = (BTreeMap::new(), 0);
        for entry in tar.entries()? {
            let mut entry = entry?;
            let name = entry.path()?.into_owned();
            let stays_inside = name.components().all(|part| matches!(part, Component::Normal(_)));
            if !stays_inside || !entry.header().entry_type().is_file() {
                return Err(io::Error::other(format!("it has the unexpected entry {name:?}")));
            }
            let mut bytes = Vec::new();
            sum += entry.read_to_end(&mut bytes)? as u64;
            files.insert(name, SavedFile { mode: entry.header().mode()? & 0o777, bytes });
        }
        // The checksum is at the end.
        let mut rest = tar.into_inner();
        io::copy(&mut rest, &mut io::sink())?;
        if rest.limit() == 0 {
            return Err(io::Error::other("it is larger than any backup"));
        }
        let manifest =
            files.remove(Path::new(MANIFEST)).ok_or_else(|| io::Error::other(format!("it has no {MANIFEST}")))?;
        let manifest: Manifest = serde_json::from_slice(&manifest.bytes)?;
        if manifest.format != FORMAT {
            return Err(io::Error::other("it was written by a later version of Lictor: use that version"));
        }
        Ok(SavedFiles { manifest, files, sum })
    }

    /// Adds a file or a directory.
    fn add(&mut self, name: &Path, path: &Path) {
        match self.try_add(name, path) {
            // Most places are optional, and a running server deletes files.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => self.manifest.unsaved.push(format!("{}: {}", path.display(), io_error_text(&error))),
            Ok(()) => {}
        }
    }

    fn try_add(&mut self, name: &Path, path: &Path) -> io::Result<()> {
        let found = fs::metadata(path)?;
        // The agent must not make root read other files for it. A link to a directory may form a cycle.
        if path.is_symlink() && (name.starts_with("data") || found.is_dir() && name.iter().count() > 1) {
            return Err(io::Error::other("this link is not followed"));
        }
        if found.is_dir() {
            for entry in fs::read_dir(path)? {
                let below = entry?.file_name();
                // The ELF files of a few releases would exceed the limits.
                let is_firmware = name.join(&below) == folder::firmware(Path::new("cluster"));
                if PASSING.iter().all(|passing| below != *passing) && !is_firmware {
                    self.add(&name.join(&below), &path.join(&below));
                }
            }
        } else if found.len() > LARGEST_FILE || self.sum + found.len() > LARGEST_SUM {
            let (each, all) = (LARGEST_FILE >> 20, LARGEST_SUM >> 20);
            return Err(io::Error::other(format!("a backup has at most {each} MiB for a file, and {all} MiB for all")));
        } else if found.is_file() {
            let mut header = tar::Header::new_gnu();
            header.set_metadata(&found);
            self.files.insert(name.to_owned(), SavedFile { mode: header.mode()? & 0o777, bytes: fs::read(path)? });
            self.sum += found.len();
            if path.is_symlink() {
                self.manifest.links.push(path.to_owned());
            }
        }
        Ok(())
    }
}

/// Returns the files and directories of a backup: the name of each in the archive, and its path.
fn places(server: &Server) -> Vec<(PathBuf, PathBuf)> {
    let mut places = vec![("cluster".into(), server.home.cluster()), ("config".into(), server.config_dir())];
    places.extend(OF_AGENT.map(|name| (Path::new("data").join(name), server.data_dir().join(name))));
    if server.record.runner == Runner::Systemd {
        places.extend(OF_UNITS.map(|name| (name.into(), Path::new("/").join(name))));
    }
    places
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::own_server::home::Home;

    /// Never rewrite this file.
    const FORMAT_1: &[u8] = include_bytes!("fixtures/backup-1.files.tar.gz");

    fn server(home: &Path, runner: Runner) -> Server {
        Server::new(Home { path: home.to_owned() }, runner, [10, 0, 0, 1].into())
    }

    #[test]
    fn format_1_is_read() {
        let saved = SavedFiles::decode(FORMAT_1).unwrap();
        assert_eq!(saved.manifest.setup.runner, Runner::Systemd);
        let files = saved.by_target(&server(Path::new("/new"), Runner::Systemd)).unwrap();
        let wanted = [
            "/etc/default/lictor-backup",
            "/etc/lictor/ui.hcl",
            "/new/cluster/gossip-key",
            "/var/lib/lictor/serf/local.keyring",
        ];
        assert_eq!(Vec::from_iter(files.keys().map(|path| path.to_str().unwrap())), wanted);
        assert!(saved.by_target(&server(Path::new("/new"), Runner::User)).is_err());
    }

    #[test]
    fn damage_is_noticed() {
        let content = |archive: &[u8]| {
            let saved = SavedFiles::decode(archive).ok()?;
            Some(Vec::from_iter(saved.files.into_iter().map(|(name, file)| (name, file.bytes))))
        };
        for at in 0..FORMAT_1.len() {
            assert_eq!(content(&FORMAT_1[..at]), None, "cut at {at}");
            let mut damaged = FORMAT_1.to_vec();
            damaged[at] ^= 0x10;
            assert!([None, content(FORMAT_1)].contains(&content(&damaged)), "changed at {at}");
        }
    }

    #[test]
    fn a_path_that_leaves_its_directory_is_refused() {
        for name in ["config/../passwd", "/etc/passwd"] {
            // `set_path` refuses such names.
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_size(0);
            header.set_cksum();
            let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
            tar.append(&header, io::empty()).unwrap();
            let archive = tar.into_inner().unwrap().finish().unwrap();
            let error = SavedFiles::decode(&archive[..]).err().unwrap();
            assert_eq!(error.to_string(), format!("it has the unexpected entry {name:?}"));
        }
    }

    #[test]
    fn a_link_is_saved_as_a_file_and_named() {
        let home = tempfile::tempdir().unwrap();
        let (renewed, link) = (home.path().join("renewed.pem"), home.path().join("config/cert.pem"));
        folder::write(&renewed, "certificate").unwrap();
        Home::create(&home.path().join("config")).unwrap();
        std::os::unix::fs::symlink(renewed, &link).unwrap();
        let server = server(home.path(), Runner::User);
        let saved = SavedFiles::decode(&SavedFiles::collect(&server).encode().unwrap()[..]).unwrap();
        assert_eq!(saved.by_target(&server).unwrap()[&link].bytes, b"certificate");
        assert_eq!(saved.manifest.links, [link]);
    }

    #[test]
    fn a_file_that_cannot_be_saved_is_named_and_stops_no_other() {
        let home = tempfile::tempdir().unwrap();
        let path = |name: &str| home.path().join(name);
        let kept = ["cluster/management-token", "cluster/server-1/agent.hcl", "config/ui.hcl", "data/registered/a"];
        for name in kept.iter().chain(&["data/raft/log", "cluster/boards.d/oven/emulator.pid"]) {
            folder::write(&path(name), name).unwrap();
        }
        File::create(path("config/film")).unwrap().set_len(LARGEST_FILE + 1).unwrap();
        std::os::unix::fs::symlink(path("data/raft/log"), path("data/registered/link")).unwrap();
        let server = server(home.path(), Runner::User);
        let saved = SavedFiles::decode(&SavedFiles::collect(&server).encode().unwrap()[..]).unwrap();
        assert_eq!(Vec::from_iter(saved.by_target(&server).unwrap().into_keys()), kept.map(path));
        let [film, link] = &saved.manifest.unsaved[..] else { panic!("{:?}", saved.manifest) };
        assert!(film.contains("film: a backup has at most 16 MiB") && link.contains("not followed"), "{film} {link}");
    }
}
