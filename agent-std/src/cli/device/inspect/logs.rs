//! `device logs`: reads the log ring of a board, and prints its lines.

use std::{thread::sleep, time::Duration};

use agent_base::{model::BoardLog, text::one_line};
use agent_core::log_ring::{Code, Kind};
use agent_embedded::report::BOARD;
use clap::ArgMatches;
use hyper::Method;

use super::{
    control::{Target, explain},
    defmt::{Elf, Item},
};
use crate::cli::{
    CommandKind, Spec,
    client::ClientError,
    context::{Context, Outcome},
    device::{cable::firmware, record::access::Access, symbols},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device logs",
    synopsis: "Prints the latest log lines of a board",
    usage: "[options] NAME",
    about: "Prints the lines that a board keeps in its RAM, including those from before its last reset. A power cut \
            erases them. The token needs operator:read.\n\n\
            Firmware in Rust logs with defmt, so its lines need the ELF file that the board runs, and the program \
            lictor-defmt. The file also turns the address of a fault into a file and a line.\n\n\
            $ {cmd} device logs -elf=firmware.elf -follow oven",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_cluster(command)
                .arg(flags::list("elf", "file", {
                    "The ELF file of the board's firmware. Repeat it for the other slot, or for the release before. The \
                     default is the one that `device update` or `device setup` has kept, or that of the package lictor-firmware."
                }))
                .arg(flags::switch("follow", "Keep printing new lines, also after a restart of the board."))
        },
        run,
    },
    ours: true,
};

/// Time between two requests with `-follow`.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of requests for one read. They are enough for a ring of 256 KiB.
const MAX_REQUESTS: usize = 32;

/// What a read has found, in the order of time.
#[derive(Debug, PartialEq, Eq)]
enum Entry {
    /// The number of a [`Kind`], and the content.
    Record(u8, Vec<u8>),
    /// Why lines are missing here.
    Gap(&'static str),
}

/// The place up to which the log was read.
#[derive(Clone, Copy, Default)]
struct Reader {
    /// `None` before the first read.
    ring: Option<u32>,
    position: u32,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let mut elves = flags::values(matches, "elf").into_iter().map(Elf::read).collect::<Result<Vec<_>, _>>()?;
    let (target, follows) = (Target::of(context, matches)?, flags::is_on(matches, "follow"));
    let has_given = !elves.is_empty();
    let directory = Access::with_client(context, matches, target.client.clone())?.directory;
    let fetch =
        |from: u32| Ok(target.ask(Method::GET, "logs", &[("from", &from.to_string())])?.log.unwrap_or_default());
    let (mut reader, mut has_failed) = (Reader::default(), false);
    loop {
        let is_first = reader.ring.is_none();
        match target.patiently(context, || reader.read(fetch)) {
            Ok((entries, code)) => {
                let runs = runs(&entries, code);
                if is_first && !has_given {
                    elves = packaged(&target);
                    elves.retain(|elf| runs.iter().any(|(code, _)| elf.has(*code)));
                }
                for (code, _) in runs.iter().filter(|_| !has_given) {
                    if !elves.iter().any(|elf| elf.has(*code)) {
                        elves.extend(Elf::first_with(*code, symbols::candidates(directory.as_deref(), *code, None)));
                    }
                }
                if is_first {
                    check(context, &target.name, &elves, &runs)?;
                }
                for (code, entries) in runs {
                    let elf = elves.iter().find(|elf| elf.has(code));
                    let decode =
                        elf.map(|elf| |items: &[Item<'_>]| target.client.run(async |_| elf.decode(items).await));
                    for line in lines(entries, decode)? {
                        context.say(&one_line(&line));
                    }
                }
                has_failed = false;
            }
            Err(error) if follows && is_temporary(&error, is_first) => {
                if !std::mem::replace(&mut has_failed, true) {
                    context.complain(&format!("Warning: {}. Trying again", explain(&error)));
                }
            }
            Err(error) => return Err(format!("Error reading the log: {}", explain(&error)).into()),
        }
        // An error means that nobody reads the output any more.
        if !follows || context.out.flush().is_err() {
            return Ok(());
        }
        sleep(FOLLOW_INTERVAL);
    }
}

/// Returns the firmware for both slots of this kind of board, as far as the package has it.
fn packaged(target: &Target) -> Vec<Elf> {
    let node = target.node().unwrap_or_default();
    let board = node["Meta"][BOARD].as_str().filter(|board| firmware::check_name(board).is_ok());
    let Some((folder, board)) = firmware::packaged().zip(board) else { return Vec::new() };
    let files = ["elf", "second.elf"].map(|ending| folder.join(format!("{board}.{ending}")));
    files.iter().filter_map(|file| Elf::read(file.display().to_string()).ok()).collect()
}

/// Whether `-follow` goes on after this error. At first, it only waits for the board.
fn is_temporary(error: &ClientError, is_first: bool) -> bool {
    match error {
        ClientError::Status { status: 429 | 504, .. } => true,
        ClientError::Status { status: 500, .. } | ClientError::Transport { .. } | ClientError::Timeout(_) => !is_first,
        _ => false,
    }
}

/// Refuses ELF files of which none belongs to the log, and demands one if the log needs it.
fn check(context: &mut Context<'_>, name: &str, elves: &[Elf], runs: &[(Code, &[Entry])]) -> Result<(), String> {
    if runs.iter().all(|(code, _)| *code == Code::NONE) {
        if !elves.is_empty() {
            context.complain(&format!("Warning: -elf is not used, because {name} logs plain text"));
        }
    } else if elves.is_empty() {
        return Err(format!("{name} logs with defmt: give the ELF file of its firmware with -elf=FILE"));
    } else if !runs.iter().any(|(code, _)| elves.iter().any(|elf| elf.has(*code))) {
        let paths: Vec<&str> = elves.iter().map(|elf| elf.path.as_str()).collect();
        return Err(format!(
            "The firmware of {name} does not match {}: give the ELF file of exactly the build that it runs. A board with two \
             slots has one for each",
            paths.join(" or ")
        ));
    }
    Ok(())
}

impl Reader {
    /// Returns what is new, and the firmware that runs. After an error, the next read finds the same entries.
    fn read(
        &mut self,
        mut fetch: impl FnMut(u32) -> Result<BoardLog, ClientError>,
    ) -> Result<(Vec<Entry>, Code), ClientError> {
        let (mut next, mut entries, mut code, mut end) = (*self, Vec::new(), Code::NONE, None);
        for _ in 0..MAX_REQUESTS {
            let log = fetch(next.position)?;
            code = Code::parse(&log.code.0).unwrap_or(Code::NONE);
            match next.ring.replace(log.ring) {
                Some(known) if known != log.ring => {
                    entries.push(Entry::Gap("the board has restarted, and has lost its earlier lines"));
                    (next.position, end) = (0, None);
                    continue;
                }
                Some(_) if log.from != next.position && next.position != 0 => {
                    entries.push(Entry::Gap("lines were overwritten before they could be read"));
                }
                _ => {}
            }
            let mut rest = &log.data.0[..];
            while let [len, kind, more @ ..] = rest
                && let Some((content, after)) = more.split_at_checked(usize::from(*len))
            {
                entries.push(Entry::Record(*kind, content.to_vec()));
                rest = after;
            }
            next.position = log.from.saturating_add((log.data.0.len() - rest.len()) as u32);
            // A busy board always has more.
            if next.position >= *end.get_or_insert(log.end) {
                break;
            }
        }
        *self = next;
        Ok((entries, code))
    }
}

/// Splits the entries after each reset. Each part comes with the firmware that has written it.
fn runs(entries: &[Entry], current: Code) -> Vec<(Code, &[Entry])> {
    let code_before = |entry: &Entry| match entry {
        Entry::Record(kind, content) if *kind == Kind::Reset as u8 => Some(Code::parse(content).unwrap_or(Code::NONE)),
        _ => None,
    };
    let parts = entries.split_inclusive(|entry| code_before(entry).is_some());
    let parts = parts.map(|part| (part.last().and_then(code_before).unwrap_or(current), part));
    parts.chain([(current, &[][..])]).collect()
}

/// Returns the lines of one firmware. `decode` returns a text for each item, if there is an ELF file.
fn lines(
    entries: &[Entry],
    decode: Option<impl Fn(&[Item<'_>]) -> Result<Vec<String>, String>>,
) -> Result<Vec<String>, String> {
    let items: Vec<Vec<Item<'_>>> = entries.iter().map(items).collect();
    let mut texts = decode.map(|decode| decode(&items.concat())).transpose()?.map(Vec::into_iter);
    let (mut lines, mut unknown) = (Vec::new(), 0);
    for (entry, items) in entries.iter().zip(items) {
        match (entry, &mut texts) {
            (_, Some(texts)) if !items.is_empty() => lines.extend(texts.take(items.len())),
            (_, None) if !items.is_empty() => {
                if unknown > 0 {
                    lines.pop();
                }
                unknown += 1;
                lines.push(format!("-- lines of other firmware, whose ELF file was not given: {unknown} --"));
                continue;
            }
            (Entry::Gap(why), _) => lines.push(format!("-- {why} --")),
            (Entry::Record(kind, content), _) => lines.push(plain(*kind, content)),
        }
        unknown = 0;
    }
    Ok(lines)
}

/// Returns what in an entry needs the ELF file.
fn items(entry: &Entry) -> Vec<Item<'_>> {
    match entry {
        Entry::Record(kind, frame) if *kind == Kind::Defmt as u8 => vec![Item::Frame(frame)],
        Entry::Record(kind, words) if *kind == Kind::Backtrace as u8 => {
            words.as_chunks().0.iter().map(|word| Item::Address(u32::from_le_bytes(*word))).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the line of a record that needs no ELF file.
fn plain(kind: u8, content: &[u8]) -> String {
    let levels = [(Kind::Error, "ERROR"), (Kind::Warning, "WARN"), (Kind::Info, "INFO")];
    match (levels.iter().find(|(known, _)| *known as u8 == kind), content.split_first_chunk()) {
        (Some((_, level)), Some((millis, text))) => {
            let (millis, text) = (u32::from_le_bytes(*millis), String::from_utf8_lossy(text));
            format!("{}.{:03} {level} {}", millis / 1000, millis % 1000, text.trim_end())
        }
        _ if kind == Kind::Reset as u8 => "-- reset --".to_owned(),
        _ => format!("-- a record of the unknown kind {kind} --"),
    }
}

#[cfg(test)]
mod tests {
    use agent_base::model::ByteString;

    use super::*;

    fn log(ring: u32, from: u32, end: u32, data: &[u8]) -> BoardLog {
        BoardLog { ring, from, end, data: ByteString(data.into()), ..BoardLog::default() }
    }

    /// Reads from a board that gives these answers to the requests for these positions.
    fn read(reader: &mut Reader, answers: &[(u32, BoardLog)]) -> Vec<String> {
        let mut answers = answers.iter();
        let fetch = |from| Ok(answers.next().filter(|(wanted, _)| *wanted == from).expect("another request").1.clone());
        let (entries, _) = reader.read(fetch).unwrap();
        assert_eq!(answers.len(), 0);
        lines(&entries, Some(|items: &[Item<'_>]| Ok(items.iter().map(|item| format!("{item:?}")).collect()))).unwrap()
    }

    #[test]
    fn every_line_is_printed_once_and_gaps_are_shown() {
        let (mut reader, line) = (Reader::default(), b"\x07\x02\xdc\x05\0\0hi\n");
        let parts = [(0, log(1, 50, 62, &[&line[..], b"\x01"].concat())), (59, log(1, 59, 99, b"\x01\x04\x09"))];
        assert_eq!(read(&mut reader, &parts), ["1.500 WARN hi", "Frame([9])"]);
        assert_eq!(read(&mut reader, &[(62, log(1, 62, 62, b""))]), [""; 0]);
        let lines = read(&mut reader, &[(62, log(1, 90, 98, b"\x04\x05\x10\0\0\0\0\x63"))]);
        assert!(lines[0].contains("overwritten") && lines[1] == "Address(16)" && lines[2].contains("kind 99"));
        // After a power cut, the old position may be in the middle of a record.
        let lines = read(&mut reader, &[(98, log(2, 98, 99, b"x")), (0, log(2, 0, 9, line))]);
        assert!(lines[0].contains("has restarted") && lines[1..] == ["1.500 WARN hi"], "{lines:?}");
    }

    #[test]
    fn a_board_that_never_reaches_its_end_does_not_block() {
        let mut requests = 0;
        let fetch = |_| {
            requests += 1;
            Ok(log(1, 0, 9, b"\xff"))
        };
        assert!(Reader::default().read(fetch).unwrap().0.is_empty());
        assert_eq!(requests, MAX_REQUESTS);
    }

    #[test]
    fn lines_before_an_update_belong_to_the_old_firmware() {
        let (frame, new) = (|| Entry::Record(Kind::Defmt as u8, vec![1]), Code::of(0, *b"new"));
        let entries = [frame(), frame(), Entry::Record(Kind::Reset as u8, vec![1; 12]), frame()];
        let runs = runs(&entries, new);
        assert_eq!(runs[..2], [(Code::parse(&[1; 12]).unwrap(), &entries[..3]), (new, &entries[3..])]);
        let lines = lines(runs[0].1, None::<fn(&[Item<'_>]) -> _>).unwrap();
        assert_eq!(lines, ["-- lines of other firmware, whose ELF file was not given: 2 --", "-- reset --"]);
    }
}
