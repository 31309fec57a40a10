//! `device key`: makes the key that signs releases and settings of boards.

use std::{fmt, fs::OpenOptions, io::Write as _, path::Path};

use agent_base::os::{is_standard_output, open_private};
use agent_embedded::update::KeyId;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::ArgMatches;
use ring::signature::{Ed25519KeyPair, KeyPair as _};

use crate::cli::{
    CommandKind, Spec,
    cluster::folder,
    context::{Context, Outcome, none},
    device::{cluster::signing_key::SigningKey, error::Error, record::access},
    files::Files,
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device key",
    synopsis: "Creates or shows a signing key for OTA updates",
    usage: "[-out=FILE | -use=KEY]",
    about: "Prints the public half of the cluster's signing key, and creates that key if the cluster directory has none. New \
            boards get it, and `{cmd} device update`, `set` and `rotate` sign with it. Anyone who has the private half can \
            change these boards' firmware, and without it you need the cable.\n\n\
            With -out, it writes a separate private key into FILE, which only its owner may read, and prints the public one. \
            If the file already has a key, that one stays.\n\n\
            -use chooses another key for new boards. Given a public key, the directory keeps no private one, and commands \
            need -key. Boards that exist keep their keys, until a release with -next-key replaces them.\n\n\
            $ {cmd} device key\n\
            $ {cmd} device key -out=next.key\n\
            $ {cmd} device key -use=next.key",
    kind: CommandKind::Leaf {
        flags: |command| {
            command.args([
                flags::text("out", "file", "The file of a separate private key."),
                flags::text(
                    "use",
                    "key",
                    "Make this the cluster's key: the file of a private key, or the text of a public one.",
                ),
                flags::text(
                    "cluster",
                    "directory",
                    "The directory from `cluster create`. The default is that of `setup`, or ./cluster.",
                ),
            ])
        },
        run,
    },
    ours: true,
};

/// Marks a private key. Without it, both keys of a pair would look alike.
const PRIVATE: &str = "private:";

/// The public half of a key. [`Display`](fmt::Display) writes it in base64.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublicKey(pub [u8; 32]);

impl PublicKey {
    pub fn of(private: &Ed25519KeyPair) -> Self {
        PublicKey(*private.public_key().as_ref().first_chunk().expect("such a key has 32 bytes"))
    }

    pub fn parse(text: &str) -> Option<Self> {
        decode(text).ok().map(PublicKey)
    }

    /// Returns what a board reports of it.
    pub fn id(&self) -> Option<KeyId> {
        KeyId::of(&self.0)
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&STANDARD.encode(self.0))
    }
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    none(&flags::values(matches, "args"))?;
    flags::excludes(matches, "out", &["use", "cluster"])?;
    let public = match flags::value(matches, "out") {
        Some(path) => separate_key(context, path)?,
        None => cluster_key(context, matches)?,
    };
    context.say(&public.to_string());
    Ok(())
}

fn separate_key(context: &mut Context<'_>, path: &str) -> Result<PublicKey, String> {
    if matches!(path, "-" | "/dev/stdout") || is_standard_output(Path::new(path)) {
        return Err("-out: the private key needs a file, because the public one is printed".into());
    }
    if !Path::new(path).exists() {
        let text = generate()?;
        let file = open_private(OpenOptions::new().write(true).create_new(true), Path::new(path));
        file.and_then(|mut file| {
            writeln!(file, "{text}")?;
            file.sync_all()
        })
        .map_err(|error| format!("Error writing {path}: {error}"))?;
    }
    Ok(PublicKey::of(&read(path, &mut Files::new(context.input))?))
}

fn cluster_key(context: &mut Context<'_>, matches: &ArgMatches) -> Result<PublicKey, Error> {
    let directory = access::directory(context, matches)?;
    if folder::machines(&directory).is_empty() && folder::configs(&directory)?.is_empty() {
        return Err(format!("{} is no directory of `setup` or `cluster create`", directory.display()).into());
    }
    let key = match (flags::value(matches, "use"), SigningKey::read(&directory)?) {
        (None, Some(present)) => return Ok(present.public),
        (None, None) => SigningKey::generate()?,
        (Some(given), _) => {
            let mut files = Files::new(context.input);
            let public = PublicKey(public(given, &mut files).map_err(|why| format!("-use: {why}"))?);
            match Path::new(given).is_file() {
                true => SigningKey::parse(&files.text(Some(given))?)?,
                false => SigningKey::of_public(public),
            }
        }
    };
    if let Some(copy) = key.write(&directory)? {
        context.complain(&format!(
            "The former private key is now {}. Move it off this machine, and keep it while any board has it",
            copy.display()
        ));
    }
    context.complain(&format!(
        "New boards get the key in {}. Take a new backup. A board without a key needs it by cable: `{} device set NAME \
         -cable -update-key=cluster`",
        SigningKey::path(&directory).display(),
        context.product.command()
    ));
    Ok(key.public)
}

/// Returns a new private key, as its file has it.
///
/// # Errors
/// The system has no random data.
pub(crate) fn generate() -> Result<String, String> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).map_err(|error| format!("Error reading random data: {error}"))?;
    Ok(format!("{PRIVATE}{}", STANDARD.encode(seed)))
}

/// Reads the file of a private key.
///
/// # Errors
/// The text names the file and what is wrong.
pub(crate) fn read(path: &str, files: &mut Files<'_>) -> Result<Ed25519KeyPair, String> {
    parse(&files.text(Some(path))?).map_err(|why| format!("Error in {path}: {why}"))
}

/// Decodes the content of such a file. Older files lack the mark.
///
/// # Errors
/// It has no key. The text does not contain it.
pub(crate) fn parse(text: &str) -> Result<Ed25519KeyPair, &'static str> {
    let seed = decode(text.trim().trim_start_matches(PRIVATE))?;
    Ed25519KeyPair::from_seed_unchecked(&seed).map_err(|_| "it is not a private key")
}

/// Returns a public key. `text` is that key, or the path of the private one, which proves that somebody has it.
///
/// # Errors
/// It is neither, or it cannot be told which of the two.
pub(crate) fn public(text: &str, files: &mut Files<'_>) -> Result<[u8; 32], String> {
    check_not_private(text)?;
    if !Path::new(text).is_file() {
        return decode(text).map_err(|why| format!("there is no such file, and {why}"));
    }
    // Boards that got the wrong key of a pair would need a cable.
    if !files.text(Some(text))?.starts_with(PRIVATE) {
        return Err(format!(
            "{text} may have a public key, because it lacks the mark {PRIVATE} Give the public key as text"
        ));
    }
    Ok(PublicKey::of(&read(text, files)?).0)
}

/// Checks that a text which should be a public key is no private one.
///
/// # Errors
/// It is one. The text does not contain it.
pub(crate) fn check_not_private(text: &str) -> Result<(), String> {
    match text.trim().starts_with(PRIVATE) {
        true => Err("that is a private key. `device key -out=FILE` prints its public one".to_owned()),
        false => Ok(()),
    }
}

/// Decodes a key of 32 bytes.
///
/// # Errors
/// It is none. The text does not contain it.
pub(crate) fn decode(text: &str) -> Result<[u8; 32], &'static str> {
    let bytes = STANDARD.decode(text.trim()).ok().and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or("a key has 32 bytes in base64, which are 44 characters")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use agent_base::product::Product;

    use crate::cli::tests::run_with;

    #[test]
    fn a_key_is_made_once() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("release.key");
        let out = format!("-out={}", path.display());
        let key = || run_with(Product::Lictor, &["device", "key", &out], &[], "");
        let first = key();
        assert_eq!((first.code, first.out.len(), first.err.as_str()), (0, 45, ""), "{first:?}");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!first.out.contains(std::fs::read_to_string(&path).unwrap()[8..].trim()), "the private key is shown");
        assert_eq!(key().out, first.out, "it has replaced a key");

        std::fs::write(&path, "hens").unwrap();
        let wrong = key();
        assert!(wrong.code == 1 && wrong.err.contains("44 characters") && !wrong.err.contains("hens"), "{wrong:?}");
        assert!(run_with(Product::Lictor, &["device", "key"], &[], "").err.starts_with("You have no cluster yet"));
    }

    #[test]
    fn a_file_with_the_public_key_is_not_taken_for_the_private_one() {
        let folder = tempfile::tempdir().unwrap();
        let [private, shared] = ["next.key", "next.pub"].map(|name| folder.path().join(name).display().to_string());
        let text = run_with(Product::Lictor, &["device", "key", &format!("-out={private}")], &[], "").out;
        std::fs::write(&shared, &text).unwrap();
        let public = |text: &str| super::public(text, &mut super::Files::new(&mut std::io::empty()));
        assert_eq!(public(&private).unwrap(), public(&text).unwrap());
        assert!(public(&shared).unwrap_err().contains("may have a public key"));
        let secret = std::fs::read_to_string(&private).unwrap();
        assert!(public(&secret).unwrap_err().starts_with("that is a private key"));
        let provision = |out: &str, key: &str| {
            let (out, key) = (format!("-out={out}"), format!("-update-key={key}"));
            run_with(Product::Lictor, &["device", "provision", &out, &key, "-"], &[], "{}").err
        };
        let err = provision(&format!("{shared}.img"), &secret);
        assert!(err.contains("that is a private key") && !err.contains(&secret[8..52]), "{err}");
        assert!(provision(&private, &text).contains("is not the image of a board"));
    }

    /// The tests of `agent-embedded` have the same pair.
    #[test]
    fn the_public_key_belongs_to_the_private_one() {
        for out in ["-out=-", "-out=/dev/stdout"] {
            let ran = run_with(Product::Lictor, &["device", "key", out], &[], "");
            assert!(ran.code == 1 && ran.err.contains("needs a file"), "{ran:?}");
        }
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        // Users keep files in both forms.
        for mark in ["", "private:"] {
            std::fs::write(&path, format!("{mark}AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=")).unwrap();
            let ran = run_with(Product::Lictor, &["device", "key", &format!("-out={}", path.display())], &[], "");
            assert_eq!(ran.out, "A6EHv/POEL4dcN0Y50vAmWfk1jCbpQ1fHdyGZBJVMbg=\n");
        }
    }
}
