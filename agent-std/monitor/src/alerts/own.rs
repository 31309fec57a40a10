//! A server's own outbox, for what no leader can report. It is stored in a file.

use std::{
    fs::OpenOptions,
    io::{self, Write as _},
    path::{Path, PathBuf},
    time::Duration,
};

use agent_base::{
    clock::{Elapsed, Now, UnixTime},
    log_seldom, whole_file,
};
use agent_health::{Absence, Finding, Health, ProblemKind, Symptom};
use agent_server::server::Server;
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::timeout,
};

use super::{Alert, Message, Outbox, Record, Style};

/// The file in `data_dir`.
const FILE: &str = "alerts.json";
/// The file is padded to this many bytes, so that it can be overwritten on a full disk.
const FILE_BYTES: usize = 8192;
/// The longest time for which a server that has found a leader again waits for the history of its absence.
const CATCH_UP: Duration = Duration::from_secs(10);
/// The longest time for which messages wait for the file. The alert may be about the disk itself.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// Reports that there is no leader, that the leader has no receiver, or that the disk of a single server has failed or has no room.
pub struct OwnAlerts {
    /// `None` if the server cannot run.
    server: Option<Server>,
    outbox: Outbox,
    file: Option<PathBuf>,
    /// The write of the file that is under way.
    writing: Option<JoinHandle<io::Result<()>>>,
    /// Whether the outbox has a change that is neither in the file nor in that write.
    is_unwritten: bool,
    has_leader: bool,
    /// When this server last had no leader.
    leaderless_at: Elapsed,
}

impl OwnAlerts {
    /// Continues what is stored in `data_dir`.
    pub fn open(server: Option<Server>, data_dir: Option<&Path>) -> Self {
        let file = data_dir.map(|folder| folder.join(FILE));
        let stored = file.as_ref().and_then(|file| std::fs::read(file).ok());
        let mut outbox = Outbox::new(Record::read(stored.as_deref(), FILE));
        outbox.set_changed(stored.is_none_or(|stored| stored.len() < FILE_BYTES));
        OwnAlerts {
            server,
            outbox,
            file,
            writing: None,
            is_unwritten: false,
            has_leader: false,
            leaderless_at: Elapsed::ZERO,
        }
    }

    /// The outbox, which takes the results of deliveries.
    pub fn outbox(&mut self) -> &mut Outbox {
        &mut self.outbox
    }

    /// Takes the present findings, lets the time pass, and stores what has changed. For `outage`, see [`Alert::outage`].
    pub async fn follow(&mut self, found: Vec<Finding>, outage: &str, after: Duration, now: Now) {
        self.has_leader = found.iter().all(|finding| finding.kind != ProblemKind::NoLeader);
        if !self.has_leader {
            self.leaderless_at = now.elapsed;
        }
        let health = Health::new(&[], found, false);
        let alert = |symptom: &Symptom<'_>| {
            let alert = Alert::new(symptom, now.unix);
            // A disk may have failed or filled up long before the server notices it.
            let is_untimed = matches!(alert.kind, ProblemKind::Disk | ProblemKind::DiskFailure);
            Alert { outage: outage.to_owned(), is_untimed, ..alert }
        };
        let present = health.symptoms().iter().map(alert).collect();
        self.outbox.tracker.observe(present, now.unix, |_| Absence::Recovered);
        self.outbox.advance(now, after);
        if let Some(since) = self.unsent_outage()
            && self.unrecorded_time(since).is_some_and(|time| time < after)
        {
            // Only this server was cut off, and the leader has reported that.
            self.outbox = Outbox::new(Record::default());
            self.outbox.set_changed(true);
        }
        self.store(now).await;
    }

    /// Writes the file with all confirmations, before the outbox is dropped.
    pub async fn close(mut self, now: Now) {
        let _ = timeout(WRITE_TIMEOUT, self.end_write()).await;
        self.outbox.set_changed(true);
        self.store(now).await;
    }

    /// Writes the file if it is out of date. A write that fails is repeated by the next call.
    async fn store(&mut self, now: Now) {
        self.is_unwritten |= self.outbox.is_changed();
        self.outbox.set_changed(false);
        let Some(file) = self.file.clone() else { return };
        if self.writing.as_ref().is_some_and(JoinHandle::is_finished) {
            self.end_write().await;
        }
        if self.is_unwritten && self.writing.is_none() {
            self.is_unwritten = false;
            let bytes = self.outbox.record().encode(now.unix);
            self.writing = Some(spawn_blocking(move || write(&file, bytes)));
            let _ = timeout(WRITE_TIMEOUT, self.end_write()).await;
        }
    }

    /// Waits for the write that is under way. It is cancel safe.
    async fn end_write(&mut self) {
        let Some(writing) = &mut self.writing else { return };
        if let Ok(Err(error)) = writing.await {
            log_seldom!(warn, "{FILE} cannot be written, so a restart may lose or repeat an alert: {error}");
            self.is_unwritten = true;
        }
        self.writing = None;
    }

    /// Returns the message to send now.
    pub fn next(&mut self, style: &Style, now: Now) -> Option<Message> {
        let is_undecided = self.unsent_outage().is_some_and(|since| self.unrecorded_time(since).is_none());
        if is_undecided && now.elapsed < self.leaderless_at + CATCH_UP {
            return None;
        }
        self.outbox.next(style, now)
    }

    /// If this server has a leader again, and could not report that it had none: since when.
    fn unsent_outage(&self) -> Option<UnixTime> {
        let outage = self.outbox.tracker.open().find(|alert| alert.kind == ProblemKind::NoLeader)?;
        (self.outbox.is_unsent() && self.has_leader).then_some(outage.since)
    }

    /// Returns for how long no leader has recorded since this Unix time. `None`: this server's history is not up to date yet.
    fn unrecorded_time(&self, since: UnixTime) -> Option<Duration> {
        let server = self.server.as_ref()?;
        let state = server.store().state();
        let timeline = state.history().timeline();
        let lengths =
            timeline.gaps().iter().map(|gap| timeline.shown(gap.end).since(timeline.shown(gap.start).max(since)));
        (state.history().term() == server.consensus().view().term).then(|| lengths.sum())
    }
}

/// Replaces the file. If the disk has no room for a new one, it overwrites the file in place.
fn write(path: &Path, mut json: Vec<u8>) -> io::Result<()> {
    json.resize(json.len().max(FILE_BYTES), b' ');
    match whole_file::write(path, &json) {
        Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
            let mut file = OpenOptions::new().write(true).open(path).map_err(|_| error)?;
            file.write_all(&json)?;
            file.set_len(json.len() as u64)?;
            file.sync_all()
        }
        result => result,
    }
}
