//! Runs the programs for other processors, emulated, in a cluster of real Consul agents.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    process::{Command, Stdio},
};

use agent_tests::{Result, cli::output, scenario::join, subject::Program, xtask};

/// The archives in our packages, the program in each, and its emulator.
const WHOLE: [(&str, &str, &str); 2] = [
    ("lictor-[0-9]*-linux-arm64.tar.gz", "lictor-*/bin/lictor", "qemu-aarch64-static"),
    ("lictor-[0-9]*-linux-armhf.tar.gz", "lictor-*/bin/lictor", "qemu-arm-static"),
];
/// The same for the client for small machines. The emulators are those of the oldest processors that it runs on.
const CLIENTS: [(&str, &str, &str); 4] = [
    ("lictor-client-*-linux-armel.tar.gz", "lictor", "qemu-arm-static -cpu arm926"),
    ("lictor-client-*-linux-armhf.tar.gz", "lictor", "qemu-arm-static"),
    ("lictor-client-*-linux-mips.tar.gz", "lictor", "qemu-mips-static -cpu 24Kc"),
    ("lictor-client-*-linux-mipsel.tar.gz", "lictor", "qemu-mipsel-static -cpu 24Kc"),
];

/// A client joins the cluster, and its service with checks is found. The other test runs this one.
#[test]
#[ignore = "the test `packed_programs_work_on_other_processors` runs it with their programs"]
fn a_client_works() {
    join::services_follow(Program::Lictor).unwrap();
}

#[test]
fn packed_programs_work_on_other_processors() {
    let packages = pack(&["arm64", "armhf"]).unwrap();
    for program in WHOLE {
        works(&packages, program).unwrap();
    }
    let packages = pack(&["--client", "armel", "armhf", "mips", "mipsel"]).unwrap();
    for program in CLIENTS {
        works(&packages, program).unwrap();
    }
}

/// Returns the folder with the packages.
fn pack(arguments: &[&str]) -> Result<String> {
    let folder = output(xtask::command().arg("package").args(arguments).stderr(Stdio::inherit()))?;
    Ok(folder.trim().to_owned())
}

fn works(packages: &str, (archive, path, emulator): (&str, &str, &str)) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let unpack = format!("tar -xzf {packages}/{archive} && mv {path} program");
    output(Command::new("sh").args(["-c", &unpack]).current_dir(folder.path()))?;
    let program = folder.path().join("start");
    fs::write(&program, format!("#!/bin/sh\nexec {emulator} {}/program \"$@\"\n", folder.path().display()))?;
    fs::set_permissions(&program, Permissions::from_mode(0o755))?;
    let mut test = Command::new(std::env::current_exe()?);
    test.args(["--exact", "processors::a_client_works", "--ignored", "--nocapture"]).env("LICTOR_BIN", program);
    output(&mut test).map(drop)
}
