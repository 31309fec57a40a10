//! The log of an emulated board, as text.

use std::{
    io::{BufRead, BufReader, Read},
    path::Path,
    process::{Child, ChildStdout, Command, Stdio},
    sync::{
        Arc, Condvar, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use crate::subject;

/// Whether boards' log lines are read.
static READ: AtomicBool = AtomicBool::new(true);

/// Ignores the logs of boards from now on, so that the program that decodes them is not needed. The messages of their
/// emulators are still collected, but not printed.
pub fn ignore() {
    READ.store(false, Ordering::Relaxed);
}

/// The log of a board so far, over all its starts.
#[derive(Default)]
pub struct Log {
    lines: Mutex<Vec<String>>,
    grew: Condvar,
}

impl Log {
    /// Adds what `emulator` writes from now on: the encoded log lines of the firmware `elf` on standard output, and
    /// text on standard error. Both must be pipes.
    pub(crate) fn follow(self: &Arc<Self>, name: &str, elf: &Path, emulator: &mut Child) {
        let (stdout, stderr) = (emulator.stdout.take().expect("piped"), emulator.stderr.take().expect("piped"));
        thread::spawn({
            let (log, name, elf) = (self.clone(), name.to_owned(), elf.to_owned());
            move || log.decode(&name, &elf, stdout)
        });
        self.add_lines(name, stderr);
    }

    /// Like [`Log::follow`], for an emulator that writes only text.
    pub(crate) fn follow_text(self: &Arc<Self>, name: &str, emulator: &mut Child) {
        self.add_lines(name, emulator.stdout.take().expect("piped"));
        self.add_lines(name, emulator.stderr.take().expect("piped"));
    }

    fn add_lines(self: &Arc<Self>, name: &str, text: impl Read + Send + 'static) {
        let (log, name) = (self.clone(), name.to_owned());
        thread::spawn(move || {
            BufReader::new(text).lines().map_while(|line| line.ok()).for_each(|line| log.push(&name, line));
        });
    }

    /// Decodes the firmware's defmt log into lines of text, until the emulator ends.
    fn decode(&self, name: &str, elf: &Path, mut stdout: ChildStdout) {
        if !READ.load(Ordering::Relaxed) {
            // A full pipe would block the board.
            let _ = std::io::copy(&mut stdout, &mut std::io::sink());
            return;
        }
        let program = subject::built("agent-log", "lictor-defmt").expect("the reader of boards' logs is built");
        let mut reader = Command::new(program);
        let mut reader = reader.arg(elf).stdin(stdout).stdout(Stdio::piped()).spawn().expect("it starts");
        let lines = BufReader::new(reader.stdout.take().expect("piped")).lines();
        lines.map_while(|line| line.ok()).for_each(|line| self.push(name, line));
        let _ = reader.wait();
    }

    fn push(&self, name: &str, line: String) {
        // The test runner shows this when a test fails.
        if READ.load(Ordering::Relaxed) {
            eprintln!("{name}: {line}");
        }
        self.lock().push(line);
        self.grew.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.lines.lock().expect("no thread panics while holding it")
    }

    /// Waits until a line contains `text`, and returns that line. It may be from before the call.
    ///
    /// # Panics
    /// After `limit`, or at once when the board panicked.
    pub fn wait_for(&self, text: &str, limit: Duration) -> String {
        self.wait_for_new(0, text, limit)
    }

    /// Waits like [`Log::wait_for`], for a line after the first `seen` lines.
    ///
    /// # Panics
    /// After `limit`, or at once when the board panicked.
    pub fn wait_for_new(&self, seen: usize, text: &str, limit: Duration) -> String {
        let end = Instant::now() + limit;
        let mut lines = self.lock();
        loop {
            if let Some(line) = lines.iter().skip(seen).find(|line| line.contains(text)) {
                return line.clone();
            }
            if let Some(line) =
                lines.iter().skip(seen).find(|line| line.contains("panic at") || line.contains("fault at"))
            {
                panic!("the board stopped while waiting for {text:?}: {line}");
            }
            let left = end.saturating_duration_since(Instant::now());
            assert!(!left.is_zero(), "no log line with {text:?} within {limit:?}");
            lines = self.grew.wait_timeout(lines, left).expect("no thread panics while holding it").0;
        }
    }

    /// How many lines contain `text`.
    pub fn count(&self, text: &str) -> usize {
        self.lock().iter().filter(|line| line.contains(text)).count()
    }

    /// How many lines there are.
    pub fn lines(&self) -> usize {
        self.lock().len()
    }

    /// All lines.
    pub fn text(&self) -> String {
        self.lock().join("\n")
    }
}
