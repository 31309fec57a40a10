//! The cluster's signing key, which new boards get as their update key.
//!
//! The file `signing-key` in the cluster directory has the private key, as `device key -out` writes it. If that is kept elsewhere, it
//! has `public:` and the public key instead. This is a stored format.

use std::path::{Path, PathBuf};

use agent_base::{os, text::hex};
use ring::signature::Ed25519KeyPair;

use crate::cli::{
    cluster::folder,
    device::{
        error::Error,
        ota::key::{self, PublicKey},
    },
    input::credentials,
};

/// The value of `-update-key` that stands for this key.
pub const WORD: &str = "cluster";
const FILE: &str = "signing-key";
/// Marks a file that has only the public key.
const PUBLIC: &str = "public:";

/// The content of the file.
pub struct SigningKey {
    pub public: PublicKey,
    /// `None`: it is kept elsewhere.
    pub private: Option<Ed25519KeyPair>,
    text: String,
}

impl SigningKey {
    /// Reads the key of a cluster directory, if it has one.
    pub fn read(directory: &Path) -> Result<Option<Self>, Error> {
        let path = SigningKey::path(directory);
        if !path.try_exists().map_err(Error::file("reading", &path))? {
            return Ok(None);
        }
        let text = credentials(&path, &path.display().to_string())?;
        SigningKey::parse(&text).map(Some).map_err(|why| Error::invalid(path.display(), why))
    }

    /// Returns the key that signs for a command without `-key`.
    pub fn private_of(directory: Option<&Path>) -> Result<Ed25519KeyPair, Error> {
        let key = SigningKey::read(directory.ok_or(Error::NoKeyDirectory)?)?.ok_or(Error::NoSigningKey)?;
        key.private.ok_or(Error::KeyIsElsewhere)
    }

    /// Makes a new key.
    pub fn generate() -> Result<Self, Error> {
        Ok(SigningKey::parse(&key::generate()?)?)
    }

    /// Returns a key whose private half is kept elsewhere.
    pub fn of_public(public: PublicKey) -> Self {
        SigningKey { public, private: None, text: format!("{PUBLIC}{public}") }
    }

    /// Reads the content of a file.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        if let Some(public) = text.trim().strip_prefix(PUBLIC) {
            return Ok(SigningKey::of_public(PublicKey(key::decode(public)?)));
        }
        let private = key::parse(text)?;
        Ok(SigningKey { public: PublicKey::of(&private), private: Some(private), text: text.trim().to_owned() })
    }

    /// Makes it the key of a cluster directory. Boards may still need a private key that it displaces, so that moves to the
    /// returned path.
    pub fn write(&self, directory: &Path) -> Result<Option<PathBuf>, Error> {
        let former = SigningKey::read(directory)?
            .filter(|former| former.private.is_some() && (former.public != self.public || self.private.is_none()));
        let mut copy = None;
        if let Some(former) = former {
            let path = directory.join(format!("{FILE}.{}.old", hex(&former.public.0[..4])));
            former.write_to(copy.insert(path))?;
        }
        self.write_to(&SigningKey::path(directory))?;
        Ok(copy)
    }

    pub fn path(directory: &Path) -> PathBuf {
        directory.join(FILE)
    }

    /// Under `sudo`, the file gets the owner of its directory.
    fn write_to(&self, path: &Path) -> Result<(), Error> {
        folder::write(path, &format!("{}\n", self.text))?;
        os::inherit_owner(path).map_err(Error::file("writing", path))
    }
}

/// Gives a cluster directory a key, unless it has one.
pub fn create(directory: &Path) -> Result<(), Error> {
    if SigningKey::read(directory)?.is_none() {
        SigningKey::generate()?.write(directory)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first format. Never change these texts.
    const STORED: [&str; 2] = [
        "private:AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n",
        "public:A6EHv/POEL4dcN0Y50vAmWfk1jCbpQ1fHdyGZBJVMbg=\n",
    ];

    #[test]
    fn a_private_key_that_is_displaced_stays_in_a_copy() {
        let directory = tempfile::tempdir().unwrap();
        let [private, public] = STORED.map(|text| SigningKey::parse(text).unwrap());
        assert!(private.public == public.public && public.private.is_none());
        for _ in 0..2 {
            assert_eq!(private.write(directory.path()).unwrap(), None);
        }
        let copy = public.write(directory.path()).unwrap().unwrap();
        assert_eq!(
            [copy, SigningKey::path(directory.path())].map(|path| std::fs::read_to_string(path).unwrap()),
            STORED
        );
        create(directory.path()).unwrap();
        assert!(matches!(SigningKey::private_of(Some(directory.path())), Err(Error::KeyIsElsewhere)));
    }
}
