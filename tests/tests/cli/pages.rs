//! Follows the pages of the documentation word by word. A page whose commands are not listed here fails the test.

mod commands;
mod firmware;
mod guides;
mod steps;

use std::{
    fs, iter,
    path::{Path, PathBuf},
    sync::Mutex,
    thread,
    time::Duration,
};

use agent_tests::{
    Result,
    pages::{
        Part,
        Step::{Runs, Starts},
        blocks,
    },
    peers::root,
};

use self::steps::SECURE;

/// How many parts are followed at the same time. Each has its own machines, and mostly waits.
const PARTS_AT_ONCE: usize = 4;
/// A new cluster must not take longer than this from nothing. It takes some three seconds on an idle machine.
const SECURE_LIMIT: Duration = Duration::from_secs(30);
/// The most commands that it may take, on all machines together.
const SECURE_COMMANDS: usize = 10;
/// The tests `tutorial`, `first_year` and `c_archive` follow these pages.
const FOLLOWED_ELSEWHERE: [&str; 7] =
    ["tutorial", "status", "history", "board-commands", "grow", "single-server", "c-library"];

fn all_parts() -> Vec<Part> {
    [steps::PARTS, guides::PARTS, firmware::PARTS].concat()
}

#[test]
fn the_pages_work_as_printed() {
    let all = all_parts();
    let follow = |part: &Part| -> Result<()> {
        let time = part.follow(&all)?;
        println!("{} {}: {:.1} s", part.page, part.heading, time.as_secs_f32());
        Ok(())
    };
    let waiting = Mutex::new(all.iter().skip(1));
    let next = || waiting.lock().unwrap().next();
    let work_off = || Vec::from_iter(iter::from_fn(next).filter_map(|part| Some(follow(part).err()?.to_string())));
    let wrong: Vec<String> = thread::scope(|scope| {
        // With the name of the test, a thread can skip it.
        let named = || thread::Builder::new().name(thread::current().name().unwrap_or_default().to_owned());
        let workers = [(); PARTS_AT_ONCE].map(|()| named().spawn_scoped(scope, work_off).unwrap());
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_secure_cluster_takes_ten_commands_and_half_a_minute() {
    let time = SECURE.follow(steps::PARTS).unwrap();
    assert!(time < SECURE_LIMIT, "it took {time:?}");
    let commands = SECURE.steps.iter().map(|(_, step)| match step {
        Runs(machines) | Starts(machines) => machines.len(),
        _ => 1,
    });
    assert!(commands.sum::<usize>() <= SECURE_COMMANDS);
}

#[test]
fn every_page_with_commands_is_followed() {
    let all = all_parts();
    let mut pages = Vec::new();
    find(&root().join("docs"), &mut pages);
    for path in pages {
        let name = path.strip_prefix(root()).unwrap().display().to_string();
        let has_commands = blocks(&fs::read_to_string(&path).unwrap()).iter().any(|block| block.language.is_none());
        let is_followed = FOLLOWED_ELSEWHERE.iter().any(|page| name == format!("docs/{page}.md"))
            || all.iter().any(|part| part.page == name);
        assert!(!has_commands || is_followed, "{name} has commands that no test runs");
    }
}

fn find(folder: &Path, pages: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a folder of the documentation") {
        let path = entry.expect("a page or a folder").path();
        if path.is_dir() {
            find(&path, pages);
        } else if path.extension().is_some_and(|suffix| suffix == "md") {
            pages.push(path);
        }
    }
}
