//! Everything that a command may access: its streams, its environment variables and the name under which the program
//! was started. Tests use buffers instead of the real streams.

use std::io::{self, ErrorKind, Read, Write};

use agent_base::{product::Product, text::is_unprintable};

use super::terminal::Terminal;

/// The environment of a command.
pub struct Context<'a> {
    /// The name under which the program was started.
    pub product: Product,
    /// Standard input.
    pub input: &'a mut dyn Read,
    /// Standard output.
    pub out: &'a mut dyn Write,
    /// Standard error.
    pub err: &'a mut dyn Write,
    /// Returns the value of an environment variable.
    pub env: &'a dyn Fn(&str) -> Option<String>,
    /// What people see besides the output for scripts.
    pub terminal: Terminal,
}

impl Context<'_> {
    /// Writes `line` and a line feed to standard output, with control characters [`escaped`].
    pub fn say(&mut self, line: &str) {
        self.say_raw(&escaped(line));
    }

    /// Like [`Context::say`], for colours and for data that must stay as it is. It is not an error if the reader has
    /// closed the pipe, because then it needs no more output.
    pub fn say_raw(&mut self, line: &str) {
        let _ = writeln!(self.out, "{line}");
    }

    /// Writes `line` and a line feed to standard error, with control characters [`escaped`].
    pub fn complain(&mut self, line: &str) {
        let _ = writeln!(self.err, "{}", escaped(line));
    }

    /// Writes a hint to standard error if that is a terminal.
    pub fn hint(&mut self, text: &str) {
        if self.terminal.has_hints {
            self.complain(&format!("Hint: {text}"));
        }
    }

    /// Returns the value of an environment variable. As in Consul, an empty value counts as missing.
    pub fn env(&self, name: &str) -> Option<String> {
        (self.env)(name).filter(|value| !value.is_empty())
    }
}

/// Writes characters that a terminal would execute as `\u001b`, so that JSON keeps its meaning. Tabs and line ends stay.
fn escaped(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for (at, letter) in text.char_indices() {
        match is_unprintable(letter) && !matches!(letter, '\n' | '\t') && !text[at..].starts_with("\r\n") {
            true => shown += &format!("\\u{:04x}", u32::from(letter)),
            false => shown.push(letter),
        }
    }
    shown
}

/// Why a command has failed. The caller that has dispatched the command prints this.
#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    /// A message for standard error. The exit code is 1.
    Text(String),
    /// A message and the command's usage for standard error. The exit code is 1.
    Usage(String),
    /// The command has already printed everything. This is its exit code.
    Code(u8),
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Failure::Text(text)
    }
}

impl From<&str> for Failure {
    fn from(text: &str) -> Self {
        Failure::Text(text.to_owned())
    }
}

/// The result of a command.
pub type Outcome = Result<(), Failure>;

/// Returns the only positional argument that a command expects, or Consul's error.
///
/// # Errors
/// `missing` if there is none, and "Too many arguments" if there are several.
pub fn single(args: &[String], missing: &str) -> Result<String, Failure> {
    match args {
        [] => Err(missing.into()),
        [one] => Ok(one.clone()),
        more => Err(too_many(1, more.len())),
    }
}

/// Checks that there are no positional arguments.
///
/// # Errors
/// "Too many arguments" if there are any.
pub fn none(args: &[String]) -> Outcome {
    if args.is_empty() { Ok(()) } else { Err(too_many(0, args.len())) }
}

/// Returns Consul's error for too many arguments.
pub fn too_many(expected: usize, got: usize) -> Failure {
    Failure::Text(format!("Too many arguments (expected {expected}, got {got})"))
}

/// An output that remembers whether something could not be written, because commands do not check that for each line.
pub(super) struct Output<W> {
    to: W,
    /// The first error, or `None` if everything was written.
    pub failure: Option<String>,
}

impl<W: Write> Output<W> {
    pub fn new(to: W) -> Self {
        Output { to, failure: None }
    }

    fn noted<T>(&mut self, done: io::Result<T>) -> io::Result<T> {
        // A reader that has closed the pipe needs no more output, and an interrupted write is repeated.
        if let Err(error) = &done
            && !matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::Interrupted)
            && self.failure.is_none()
        {
            self.failure = Some(error.to_string());
        }
        done
    }
}

impl<W: Write> Write for Output<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.to.write(bytes);
        self.noted(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        let flushed = self.to.flush();
        self.noted(flushed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Failing(ErrorKind);

    impl Write for Failing {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(self.0.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn control_characters_are_escaped_and_json_keeps_its_meaning() {
        assert_eq!(escaped("a\tä\r\n\u{1b}[2J\rb\u{202e}\n"), "a\tä\r\n\\u001b[2J\\u000db\\u202e\n");
        let value = serde_json::json!({ "Output": "\u{1b}\u{7f}\u{9b}\u{2028}" });
        let shown = escaped(&format!("{value:#}"));
        assert!(shown.is_ascii() && serde_json::from_str::<serde_json::Value>(&shown).unwrap() == value, "{shown}");
    }

    #[test]
    fn lost_output_is_noted() {
        for (kind, is_lost) in [(ErrorKind::StorageFull, true), (ErrorKind::BrokenPipe, false)] {
            let mut output = Output::new(Failing(kind));
            assert!(writeln!(output, "x").is_err());
            assert_eq!(output.failure.is_some(), is_lost, "{kind}");
        }
        let mut output = Output::new(Vec::<u8>::new());
        writeln!(output, "x").unwrap();
        assert_eq!((output.to, output.failure), (b"x\n".to_vec(), None));
    }
}
