//! Why a board cannot be added, shown, changed or removed.

use std::{
    io,
    path::{Path, PathBuf},
};

use agent_base::text::io_error_text;
use agent_embedded::update::KeyId;

use super::ota::key::PublicKey;
use crate::cli::{
    client::ClientError,
    context::{Failure, Outcome},
};

/// The texts name the command of each flag that they advise, because several commands return them. A lone `String` is
/// the name of the board, unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "You have no cluster yet: run `sudo {command} setup` first. If another user has done that, run this command as \
         that user. For a cluster of `cluster create`, pass its directory with -cluster"
    )]
    NoCluster { command: &'static str },
    #[error("The flag -cluster is needed.")]
    NoDirectory,
    #[error("The server is not running: start it with `{command} setup`")]
    ServerStopped { command: String },
    #[error("There is no board {0}. `device list` shows the boards, and `device setup` adds one")]
    NoBoard(String),
    #[error("No board {0} has a record, and there is no such file. `device list` shows the boards and devices")]
    NoRecord(String),
    #[error(
        "{0} was removed. `device setup` adds a new board with this name, and `device restore -force {0}` admits the \
         old one again"
    )]
    Removed(String),
    #[error(
        "The name {0} is in use. Choose another one for a new board. `device set {0}` changes the present board, and \
         `device replace {0}` locks it out in favour of new hardware"
    )]
    NameInUse(String),
    #[error("{name} is the name of {owner}: choose another one")]
    NotABoard { name: String, owner: &'static str },
    #[error(
        "The name {name} is in use by a board {place}. Choose another one for a new board, because all sites share \
         the names. `device set {name}` moves the present board"
    )]
    OtherSite { name: String, place: String },
    #[error(
        "The token of {0} was deleted, or was made by hand. `device replace {0}` makes a new one, and `device remove \
         {0}` frees the name"
    )]
    NoToken(String),
    #[error(
        "The cluster has lost the token of {0}. If the board is still in service, run `device restore {0}`. \
         Otherwise, run `device remove {0}`"
    )]
    Lost(String),
    #[error(
        "{0} still sends heartbeats or gossips, and a replacement would lock it out. Switch it off first. `device \
         rotate {0}` gives it a new token. To lock it out, add -force"
    )]
    StillRuns(String),
    #[error("{name} may still run, but its checks cannot be read: {source}. Add -force to go on")]
    MayRun { name: String, source: ClientError },
    #[error("{0} was removed or replaced while this command ran, so its new settings are void")]
    Superseded(String),
    #[error("{0} and its record disagree about whether it is remote: run `device set` with -remote or -remote=false")]
    OtherMode(String),
    #[error(
        "Nothing was changed: {name} uses its second Wi-Fi network, {second:?}, but this password would be that of {first:?}. If \
         that network is gone, pass -remove-wifi={first:?} with this password to `device set`. Otherwise use \
         -second-wifi-password-file. If you do mean the first one, name it with -wifi, for this board only"
    )]
    OtherNetwork { name: String, first: String, second: String },
    #[error("{name} cannot have the site {site}, because {why}")]
    SiteUnsupported { name: String, site: String, why: String },
    #[error(
        "{0} takes no settings over the air: that needs an ESP32 or a Pico, and an update key in its settings. \
         Connect it, and use -cable of `device set` or `device rotate`. `device set -cable -update-key=cluster` gives it a key"
    )]
    CableOnly(String),
    #[error(
        "{0} takes no settings over the air, because its firmware is in C. Connect it, and use -cable of `device set` or \
         `device rotate`"
    )]
    OnlyFirmwareOverTheAir(String),
    #[error(
        "{0} has not joined, so it takes no settings over the air. Connect it and use -cable, or write a file with -out"
    )]
    NotJoined(String),
    #[error(
        "{0} is a sleeping device, which cannot receive a key. `device rotate -out=FILE` writes a new one for its \
         settings, and locks the device out until it has that"
    )]
    Sleeps(String),
    #[error("-key is not a private key of {0}. `device show {0}` lists the public halves of its update keys")]
    OtherUpdateKey(String),
    #[error(
        "The cluster's signing key is not a key of {0}. Pass its private key with -key, or connect it, and use -cable"
    )]
    NotTheClustersKey(String),
    #[error(
        "The cluster directory has no signing key. Pass the boards' private key with -key. `device key` creates one for the \
         cluster, which a board without it needs by cable"
    )]
    NoSigningKey,
    #[error("The cluster's signing key is kept elsewhere: pass its file with -key")]
    KeyIsElsewhere,
    #[error("Pass the private signing key with -key, or the cluster directory that has it with -cluster")]
    NoKeyDirectory,
    #[error(
        "A release has replaced the cluster's signing key by {next}. Pass that, or its file, to `device key -use`. Or choose \
         the key of this board with -update-key"
    )]
    RetiredSigningKey { next: PublicKey },
    #[error(
        "{name} has missed the release that replaced its update key. Pass -update-key={next} for the new key, or \
         -update-key={own} for the old one. Repeat the flag for an emergency key"
    )]
    MissedRotation { name: String, own: PublicKey, next: PublicKey },
    #[error(
        "{name} reports an update key that begins with {id}, and its record has another one. Name its keys with -update-key \
         of `device set` or `device replace`: `device key -out=FILE` prints the public key of a file"
    )]
    UnknownUpdateKey { name: String, id: KeyId },
    #[error("The token of {0} was given other policies by hand: add the rule to one of those")]
    OtherPolicies(String),
    #[error(
        "The current settings of {0} are not in this cluster directory: another computer or an older version has made \
         them. Pass the board's image with -settings=FILE, or copy its record in boards.d from that computer"
    )]
    UnknownSettings(String),
    #[error(
        "This cluster directory does not know which token {0} has. Pass the board's image, use the directory that \
         changed it last, or add it again with `device setup`"
    )]
    UnknownToken(String),
    #[error("The token of {0} cannot be read: that needs acl = \"write\"")]
    HiddenToken(String),
    #[error(
        "{0} was changed with another copy of the cluster directory, and also with this one. Copy its record in \
         boards.d from there, or run `device restore -force {0}` if this one is right"
    )]
    Conflict(String),
    #[error("Another command is changing {0}. Repeat this one when it has ended")]
    Busy(String),
    #[error(
        "The image {path} has a token of {name} that the cluster does not know, and {why}. If the board runs with it, \
         run `device restore -force {path}`. Otherwise, delete the image"
    )]
    DoubtfulImage { name: String, path: String, why: &'static str },
    #[error(
        "The token in {path} was deleted, or is of another cluster, so {name} would be locked out with it. Make a new image, or \
         use `device set`"
    )]
    RevokedImage { name: String, path: String },
    /// The text is the path.
    #[error("{0} is older than the board's record, or was rolled back. Make a new image, or use `device set`")]
    OutdatedImage(String),
    #[error("{path} would be overwritten, but is not {expected}: choose another file")]
    OtherFile { path: String, expected: &'static str },
    #[error("\"-\" is not a file to write to: name one, such as /dev/stdout")]
    DashAsOutput,
    #[error("Error in {origin}: {why}")]
    Invalid { origin: String, why: String },
    #[error("Error {doing} {}: {}", path.display(), io_error_text(source))]
    File { doing: &'static str, path: PathBuf, source: io::Error },
    #[error("Error {doing}: {source}")]
    Request { doing: String, source: ClientError },
    #[error("ACLs are not enabled in this cluster, and boards need them: run `acl enable` first")]
    NoAcls,
    #[error(
        "Error reading ACLs: {0}. In a new cluster, run `acl enable` first. Otherwise, pass a management token: \
         -cluster=DIRECTORY takes the one in that directory"
    )]
    Denied(ClientError),
    #[error("Error reading ACLs: {0}. Run this command on a server, or select one with -http-addr")]
    Unreachable(ClientError),
    #[error("You have no emulated board {0}. Pass -board=emulated to `device setup` or `device replace` for one")]
    NotEmulated(String),
    /// Flags are missing, or contradict each other.
    #[error("{0}")]
    Usage(String),
    #[error("{cause}\nThe change to {name} is not complete, so repeat the command")]
    Unfinished { name: String, cause: Box<Error> },
    /// A change has failed, and so has its reversal.
    #[error("{cause}\nThe change could not be reverted, so repeat the command: {reversal}")]
    NotReverted { cause: Box<Error>, reversal: Box<Error> },
    /// The message of a tool, a dialog or a helper that other commands share. No caller acts on its cause.
    #[error("{0}")]
    Message(String),
}

impl Error {
    /// Whether the cluster has refused a request, or has not answered it.
    pub fn is_from_cluster(&self) -> bool {
        matches!(
            self,
            Error::Request { .. } | Error::NoAcls | Error::Denied(_) | Error::Unreachable(_) | Error::HiddenToken(_)
        )
    }

    /// Returns the argument of `map_err` for a request. `doing` continues "Error", and is followed by the `subject`.
    pub fn request(doing: &str, subject: &str) -> impl Fn(ClientError) -> Error {
        move |source| Error::Request { doing: format!("{doing} {subject}"), source }
    }

    /// Returns the argument of `map_err` for a file.
    pub fn file(doing: &'static str, path: &Path) -> impl Fn(io::Error) -> Error {
        move |source| Error::File { doing, path: path.to_owned(), source }
    }

    /// Returns the argument of `map_err` for a step after the delivery of an image.
    pub fn unfinished(name: &str) -> impl Fn(Error) -> Error {
        move |cause| Error::Unfinished { name: name.to_owned(), cause: cause.into() }
    }

    /// Returns the error for invalid content. `origin` is a file, perhaps with a line.
    pub fn invalid(origin: impl ToString, why: impl ToString) -> Error {
        Error::Invalid { origin: origin.to_string(), why: why.to_string() }
    }
}

impl From<String> for Error {
    fn from(text: String) -> Self {
        Error::Message(text)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Usage(text) => Failure::Usage(text),
            error => Failure::Text(error.to_string()),
        }
    }
}

impl From<&str> for Error {
    fn from(text: &str) -> Self {
        Error::Message(text.to_owned())
    }
}

/// Does the work for all boards, and returns the errors of those that have failed.
pub fn all(results: impl Iterator<Item = Result<(), Error>>) -> Outcome {
    let mut errors: Vec<String> = results.filter_map(Result::err).map(|error| error.to_string()).collect();
    errors.dedup();
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n").into()) }
}
