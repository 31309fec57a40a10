//! Runs the fuzz targets on all inputs of the corpus: those that fuzzing has found, and an example of each kind.

#![allow(clippy::unwrap_used, reason = "helpers of tests may panic")]

#[path = "../fuzz/src/lib.rs"]
mod targets;

use std::{fs::File, io::Read as _};

#[test]
fn every_input_of_the_corpus_is_survived() {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus");
    for (name, target) in targets::TARGETS {
        let file = File::open(folder.join(format!("{name}.tar.gz"))).unwrap();
        let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(file));
        let entries = archive.entries().unwrap().map(Result::unwrap);
        let mut count = 0;
        for mut entry in entries.filter(|entry| entry.header().entry_type().is_file()) {
            let mut input = Vec::new();
            entry.read_to_end(&mut input).unwrap();
            if std::panic::catch_unwind(|| target(&input)).is_err() {
                panic!("{name} does not survive {} of {name}.tar.gz", entry.path().unwrap().display());
            }
            count += 1;
        }
        assert!(count >= 10, "the corpus of {name} is missing");
    }
}
