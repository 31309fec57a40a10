//! `snapshot backup`: saves a verified snapshot into a directory, and deletes the oldest ones there.

mod directory;
pub(in crate::cli) mod reports;

use std::{
    path::{Path, PathBuf},
    thread,
    time::{Duration, SystemTime},
};

use agent_base::{clock::UnixTime, go_duration::parse_duration};
use bytes::Bytes;
use clap::ArgMatches;
use hyper::Method;
use indicatif::ProgressBar;

pub(in crate::cli) use self::directory::{BEFORE_RESTORE, is_own_file, next_name, snapshots, snapshots_among};
use crate::cli::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome, single},
    flags,
    http_agent::succeeded,
    own_server::{
        home::Home,
        saved_files::SavedFiles,
        server::{NAME, Server},
    },
};

pub(in crate::cli) const SPEC: Spec = Spec {
    path: "snapshot backup",
    synopsis: "Saves a verified snapshot into a directory, and keeps the last ones",
    usage: "[options] DIRECTORY",
    about: "Saves a snapshot as DIRECTORY/lictor-NUMBER-TIME.snap, reads it back and verifies it. Only then does it delete the \
            oldest files with such names. If anything fails, the exit code is 1. The package's lictor-backup.timer runs this \
            command. For a copy that you keep elsewhere, use `{cmd} backup FILE`.\n\n\
            The token needs the rule snapshot = \"read\", or acl = \"write\". A snapshot contains all secrets of the cluster, \
            including those of all tokens.\n\n$ {cmd} snapshot backup -keep=28 /var/lib/lictor-backup",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command).args([
                flags::text("keep", "int", "Number of intact snapshots to keep. The default is 28."),
                flags::text(
                    "if-older",
                    "duration",
                    "Do nothing while the newest snapshot is younger than this, such as 24h.",
                ),
                flags::switch("repeat", "With -if-older: keep running, and check every minute whether a backup is due."),
                flags::text("report", "node", {
                    "Write the result to the key lictor/backups/NODE. The servers then send an alert if it is a failure, or if \
                     no other one follows within 13 hours."
                }),
                flags::text("setup", "directory", {
                    "The directory with the setup.json of `setup`. Also save the files of its server, and report as that server."
                }),
            ])
        },
        run,
    },
    ours: true,
};

/// A week of the package's timer.
const DEFAULT_KEEP: usize = 28;
/// Timeout of the download. The largest archive has 1 GiB, which takes this long at 5 Mbit/s.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Time between two checks with `-repeat`.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// What the flags ask for.
struct Job<'a> {
    /// Connects to the agent, and reads the token again.
    connect: &'a dyn Fn(&Context<'_>) -> Result<Client, String>,
    folder: PathBuf,
    keep: usize,
    /// The directory of `setup`.
    home: Option<Home>,
    /// The node for which the result is reported.
    node: Option<&'a str>,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let folder = PathBuf::from(single(&flags::values(matches, "args"), "Missing DIRECTORY argument")?);
    let keep = flags::value(matches, "keep").map_or(Some(DEFAULT_KEEP), |text| text.parse().ok());
    let keep = keep.filter(|keep| *keep > 0).ok_or("-keep must be at least 1")?;
    flags::needs(matches, "repeat", "if-older")?;
    // The unit passes these flags even if they have no value.
    let given = |flag| flags::value(matches, flag).filter(|value| !value.is_empty());
    let home = given("setup").map(|path| Home { path: path.into() });
    let node = given("report").or(home.is_some().then_some(NAME));
    let job = Job { connect: &|context| Client::connect(context, matches), folder, keep, home, node };
    if let Some(text) = flags::value(matches, "if-older") {
        let limit = parse_duration(text).map_err(|_| format!("-if-older={text}: give a duration, such as 24h"))?;
        if flags::is_on(matches, "repeat") {
            return job.repeat(context, limit.duration());
        }
        if let Some(newest) = job.younger_than(limit.duration()) {
            context.say(&format!("The newest snapshot is younger than {text}: {}", newest.display()));
            return Ok(());
        }
    }
    Ok(job.once(context)?)
}

/// Takes a backup of the server of `setup`, with the token in a file.
///
/// # Errors
/// The backup or its report has failed.
pub(in crate::cli) fn of_server(context: &mut Context<'_>, server: &Server, token: &Path) -> Result<(), String> {
    let job = Job {
        connect: &|context| server.connect(context, token),
        folder: server.backup_dir(),
        keep: DEFAULT_KEEP,
        home: Some(server.home.clone()),
        node: Some(NAME),
    };
    job.once(context)
}

/// The files that a new backup lacks, each with the reason, or why there is no new backup.
type Taken = Result<Vec<String>, String>;

impl Job<'_> {
    fn once(&self, context: &mut Context<'_>) -> Result<(), String> {
        let taken = self.take(context);
        match (self.report(context, &taken), taken) {
            (Ok(()), Ok(_)) => Ok(()),
            (Ok(()), Err(why)) | (Err(why), Ok(_)) => Err(why),
            (Err(unreported), Err(why)) => Err(format!("{why}\nThis failure sends no alert. {unreported}")),
        }
    }

    /// Takes a backup whenever the newest one is older than `limit`, until the directory of `setup` is deleted.
    fn repeat(&self, context: &mut Context<'_>, limit: Duration) -> Outcome {
        let mut last: Taken = Ok(Vec::new());
        let mut is_reported = true;
        while self.home.as_ref().is_none_or(|home| home.path.exists()) {
            if last.is_err() || self.younger_than(limit).is_none() {
                let taken = self.take(context);
                if let Err(why) = &taken
                    && taken != last
                {
                    context.complain(why);
                }
                (last, is_reported) = (taken, false);
            }
            is_reported = is_reported || self.report(context, &last).is_ok();
            let _ = context.out.flush();
            thread::sleep(POLL_INTERVAL);
        }
        Err("The directory in -setup does not exist".into())
    }

    /// If the directory cannot be read, the backup fails with that error.
    fn younger_than(&self, limit: Duration) -> Option<PathBuf> {
        directory::younger_than(&self.folder, limit, SystemTime::now()).ok().flatten()
    }

    fn take(&self, context: &mut Context<'_>) -> Taken {
        let archive = download(&(self.connect)(context)?)
            .map_err(|error| format!("Error saving snapshot: {error}. No older snapshot was deleted"))?;
        let (files, unsaved) = match self.server() {
            Ok(None) => (None, Vec::new()),
            Ok(Some(server)) => {
                let files = SavedFiles::collect(&server);
                let unsaved = files.manifest.unsaved.clone();
                (Some(files), unsaved)
            }
            Err(why) => (None, vec![why]),
        };
        let saved = directory::store(&self.folder, &archive, files.as_ref(), SystemTime::now(), self.keep)?;
        saved.warnings.iter().chain(&unsaved).for_each(|warning| context.complain(&format!("Warning: {warning}")));
        context.say(&format!("Saved and verified snapshot to index {}: {}", saved.index, saved.path.display()));
        Ok(unsaved)
    }

    fn server(&self) -> Result<Option<Server>, String> {
        let Some(home) = &self.home else { return Ok(None) };
        Server::load(home.clone())?.map(Some).ok_or_else(|| format!("{} is missing", home.record().display()))
    }

    fn report(&self, context: &Context<'_>, taken: &Taken) -> Result<(), String> {
        let Some(node) = self.node else { return Ok(()) };
        let error = match taken {
            Ok(unsaved) if unsaved.is_empty() => None,
            Ok(unsaved) => Some(format!("it lacks files: {}", unsaved.join("; "))),
            Err(why) => Some(why.clone()),
        };
        let write = |client: Client| reports::write(client, node, UnixTime::now(), error.clone());
        // The token of the backups may be the cause of the failure.
        (self.connect)(context).and_then(write).or_else(|why| match self.server() {
            Ok(Some(server)) => write(server.connect(context, &server.management_token())?),
            _ => Err(why),
        })
    }
}

/// Returns a snapshot, or why it has not arrived.
pub(in crate::cli) fn download(client: &Client) -> Result<Bytes, String> {
    let progress = ProgressBar::hidden();
    let answer = client.run(async |remote| {
        tokio::time::timeout(TIMEOUT, remote.send(Method::GET, "/v1/snapshot", &[], Bytes::new(), &progress)).await
    });
    let answer = answer.map_err(|_| format!("it has not arrived within {} minutes", TIMEOUT.as_secs() / 60))?;
    answer.and_then(succeeded).map_err(|error| error.to_string())
}
