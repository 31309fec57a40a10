//! Firmware of boards, built once.

use std::{collections::BTreeMap, path::Path, process::Stdio, sync::Mutex};

use crate::{peers, xtask};

/// Returns the ELF file of `board`. It is built on the first call of a process. `arguments` are added to the command
/// `cargo xtask firmware build`. Without arguments, it is taken from the directory `LICTOR_FIRMWARE` if that is set.
///
/// # Panics
/// When it cannot be built; the reason is on standard error.
pub fn built(board: &'static str, arguments: &'static [&'static str]) -> &'static Path {
    static BUILT: Mutex<BTreeMap<(&str, &[&str]), &Path>> = Mutex::new(BTreeMap::new());
    let mut built = BUILT.lock().expect("a build that failed ends the program's other boards too");
    built.entry((board, arguments)).or_insert_with(|| {
        if let Some(folder) = std::env::var_os("LICTOR_FIRMWARE").filter(|_| arguments.is_empty()) {
            return Box::leak(Path::new(&folder).join(format!("{board}.elf")).into_boxed_path());
        }
        let mut build = xtask::command();
        build.args(["firmware", "build", board]).args(arguments);
        let output = build.stderr(Stdio::inherit()).output().expect("cargo starts");
        assert!(output.status.success(), "`cargo xtask firmware build` failed: {}", output.status);
        let text = String::from_utf8(output.stdout).expect("a path");
        // A program builds each board once; the path is needed until it ends.
        Box::leak(peers::root().join(text.trim()).into_boxed_path())
    })
}
