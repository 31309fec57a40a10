//! The files that lie on a machine after an installation, in a folder that stands for `/`.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use super::{PROCESSORS, Processor, copy, gzip, licences, new_folder, program::DECODER, remove_folder, write};
use crate::shell::{self, Result, root, step_quietly};

/// The folder for what systemd starts. Releases before Debian 12 and Ubuntu 22.04 do not look into `/usr/lib` for all
/// of it.
pub const UNITS: &str = "lib/systemd/system";

/// The folder with [`LICENCES`].
pub const DOCUMENTS: &str = "usr/share/doc/lictor";
/// The files that every copy of the program must come with.
pub const LICENCES: [&str; 2] = ["copyright", "licences-of-dependencies.gz"];

/// The shells, and where each looks for completions.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/lictor"),
    ("zsh", "usr/share/zsh/vendor-completions/_lictor"),
    ("fish", "usr/share/fish/vendor_completions.d/lictor.fish"),
];

/// The files that are the same for all processors.
pub struct Common(PathBuf);

impl Common {
    /// Collects them. `program` must run on this machine, because it prints its own manual pages and completions.
    pub fn print(program: &Path, folder: &Path) -> Result<Self> {
        let files = folder.join("common");
        new_folder(&files)?;
        let pages = files.join("usr/share/man/man1");
        step_quietly("manual pages", Command::new(program).arg("man").arg(&pages))?;
        gzip(&pages)?;
        for (shell, path) in COMPLETIONS {
            let script = shell::output(Command::new(program).args(["completion", shell]));
            let script = script.ok_or_else(|| format!("`{} completion {shell}` failed", program.display()))?;
            write(&files.join(path), &(script + "\n"))?;
        }
        copy(&root().join("packaging/deb/copyright"), &files.join(DOCUMENTS))?;
        let licences = files.join(DOCUMENTS).join("licences-of-dependencies");
        let target = PROCESSORS[0].target;
        let (own, decoder) =
            (licences::texts(target)?, licences::texts_of(&[(&root().join("Cargo.toml"), "agent-log")], &[], target)?);
        write(&licences, &format!("{own}\n---- {DECODER} ----\n\n{decoder}"))?;
        gzip(&licences)?;
        let units = root().join("packaging");
        for name in [
            "lictor.service",
            "lictor-dns.socket",
            "lictor-http.socket",
            "lictor-backup.service",
            "lictor-backup.timer",
        ] {
            copy(&units.join(name), &files.join(UNITS))?;
        }
        Ok(Common(files))
    }

    /// Removes them, after all packages are written.
    pub fn remove(self) -> Result<()> {
        remove_folder(&self.0)
    }

    /// Puts them and `program` into the folder `files`, and the decoder if that is beside the program.
    pub fn with_program(&self, program: &Path, processor: Processor, files: &Path) -> Result<()> {
        step_quietly("files", Command::new("cp").args(["--archive", "--no-target-directory"]).arg(&self.0).arg(files))?;
        let decoder = program.with_file_name(DECODER);
        for (from, name) in [(program, "lictor")].into_iter().chain(decoder.exists().then_some((&*decoder, DECODER))) {
            let to = files.join("usr/bin").join(name);
            let copied = fs::create_dir_all(files.join("usr/bin"))
                .and_then(|()| fs::copy(from, &to))
                .and_then(|_| fs::set_permissions(&to, Permissions::from_mode(0o755)));
            copied.map_err(|error| format!("cannot copy {} to {}: {error}", from.display(), to.display()))?;
            strip(&to, processor)?;
        }
        Ok(())
    }
}

/// Removes the symbols of a program, and what debuggers read on MIPS processors. They are a tenth of it, and nobody can
/// debug it without its sources anyway.
pub fn strip(program: &Path, processor: Processor) -> Result<()> {
    let mut strip = Command::new(format!("{}-strip", processor.gcc));
    step_quietly("stripped program", strip.arg("--remove-section=.pdr").arg(program))
}
