//! Checks the workflows of GitHub Actions with actionlint.

use std::{fs, path::PathBuf, process::Command};

use super::{lints::quietly, skipped};
use crate::shell::{self, Result};

const FOLDER: &str = ".github/workflows";

/// Runs actionlint, which checks the shell scripts with ShellCheck. A tool that is not installed is listed as skipped.
///
/// # Errors
/// When a workflow has an error, or their directory cannot be read.
pub fn check() -> Result<()> {
    if shell::find("actionlint").is_none() {
        skipped::impossible(&format!("the workflows in {FOLDER}"), "actionlint is not installed");
        return Ok(());
    }
    if shell::find("shellcheck").is_none() {
        skipped::impossible(&format!("the shell scripts in {FOLDER}"), "shellcheck is not installed");
    }
    // Without arguments, actionlint only finds the files in a git clone.
    quietly("workflows", Command::new("actionlint").args(files()?).current_dir(shell::root()))
}

fn files() -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(shell::root().join(FOLDER));
    let paths = entries.and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    paths.map_err(|error| format!("cannot read {FOLDER}: {error}").into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test::areas::Area;

    #[test]
    fn the_matrix_has_exactly_all_areas() {
        let workflow = fs::read_to_string(shell::root().join(FOLDER).join("test.yml")).unwrap();
        let lists = workflow.lines().filter_map(|line| line.trim().strip_prefix("area: [")?.strip_suffix(']'));
        let areas: Vec<&str> = lists.flat_map(|list| list.split(',')).map(str::trim).collect();
        assert_eq!(areas, Area::ALL.map(Area::name));
    }

    #[test]
    fn every_container_installs_the_compiler_that_the_clone_selects() {
        for path in files().unwrap() {
            let workflow = fs::read_to_string(&path).unwrap();
            let containers = workflow.matches(" rust:").count();
            assert!(containers > 0, "{}", path.display());
            assert_eq!(workflow.matches(" rust:bookworm\n").count(), containers, "{}", path.display());
            assert_eq!(workflow.matches(" rustup toolchain install").count(), containers, "{}", path.display());
        }
    }

    #[test]
    fn no_release_is_built_while_a_long_test_is_due() {
        let workflow = fs::read_to_string(shell::root().join(FOLDER).join("release.yml")).unwrap();
        let tasks: Vec<&str> =
            workflow.lines().filter_map(|line| Some(line.split_once("run: cargo xtask ")?.1)).collect();
        assert_eq!(tasks, ["due", "package --all"]);
    }
}
