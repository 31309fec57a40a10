//! `lictor backup FILE` writes one file, which `setup -restore` reads as it is.

use std::{fs, os::unix::fs::PermissionsExt as _};

use agent_tests::{
    Result,
    cli::Outcome,
    cluster::{Cluster, SETTLE_TIMEOUT},
    pages::{
        Part, Step,
        Step::{HasPackage, Instead, ShowsInstead},
        stand_ins::FAILS,
    },
    wait,
};

const ONE: &[&str] = &["server-1"];
/// The user's directory, and that of the fixtures.
const PLACES: &str = concat!(
    "export OWN=/opt/home/.local/share/lictor FIXTURES=",
    env!("CARGO_MANIFEST_DIR"),
    "/../agent-std/src/cli/backup/fixtures"
);
/// Adds a board, a watched host, a receiver and a key. The fixtures have the same.
const WORK: &str = r#"set -e
echo 'lictor { notify { url = "http://127.0.0.1:9/" } }' > $OWN/cluster/server-1/alerts.hcl
sudo lictor setup
lictor device provision -out=oven.img oven
lictor services register -name=nas -address=10.0.0.1 -port=8300 -tcp
lictor kv put colour blue"#;
/// Succeeds if the cluster has [`WORK`], and the file `said` says so.
const HAS_WORK: &str = r#"set -ex
cat said
grep 'The backup is from .* 20[0-9-]* .* It has 1 board, 1 watched host and 1 receiver of alerts.' said
test $(lictor kv get colour) = blue
lictor device show oven
lictor catalog nodes | grep nas
grep 127.0.0.1:9 /etc/lictor/alerts.hcl"#;
/// Leaves the machine with only the package and the working directory.
const LOSE_DISK: &str = "sudo lictor stop && rm -rf $OWN /etc/lictor/* /etc/default/lictor* /var/lib/lictor*";

/// Runs the steps on a machine with the package.
fn on_a_machine(steps: &[Step]) -> Result<()> {
    let before = [HasPackage(ONE), run(FAILS), run(PLACES)];
    let steps = before.iter().chain(steps).map(|step| ("", *step)).collect::<Vec<_>>().leak();
    // The page has no commands.
    let part = Part { page: "docs/reference/setup.md", heading: "", machines: ONE, steps };
    part.follow(&[part]).map(drop)
}

const fn run(command: &'static str) -> Step {
    Instead(ONE, command)
}

#[track_caller]
fn assert_fails(cluster: &Cluster, command: &str, cause: &str) {
    let error = cluster.run(command).unwrap_err().to_string();
    assert!(error.contains(cause), "{command}: {error}");
}

#[test]
fn one_file_restores_the_work_of_the_last_minute() -> Result<()> {
    on_a_machine(&[
        run("fails 'snapshot save FILE' lictor backup copy.tar"),
        run("sudo lictor setup && fails 'run `sudo lictor backup copy.tar`' lictor backup copy.tar"),
        run("sudo lictor backup empty.tar | grep '0 boards, 0 watched hosts and no receiver'"),
        run(WORK),
        run("sudo lictor backup copy.tar >said && test $(stat -c %U:%a copy.tar) = reader:600"),
        run(HAS_WORK),
        // A server that has lost its data must not replace the backup.
        run("cp copy.tar before && sudo lictor stop && fails 'not running' sudo lictor backup copy.tar"),
        run("rm -r /var/lib/lictor && ! sudo lictor setup && fails 'lost its data' sudo lictor backup copy.tar"),
        // Nor must a new cluster.
        run(LOSE_DISK),
        run("sudo lictor setup && fails 'another cluster' sudo lictor backup copy.tar && cmp before copy.tar"),
        run(LOSE_DISK),
        run("sudo lictor setup -restore=copy.tar >said"),
        run(HAS_WORK),
    ])
}

#[test]
fn a_server_that_setup_starts_without_its_data_reports_the_loss() -> Result<()> {
    on_a_machine(&[
        run("sudo lictor setup && sudo lictor backup copy.tar && sudo lictor stop && rm -r /var/lib/lictor"),
        run("fails 'probably lost its data' sudo lictor setup"),
        run("fails 'no receiver of alerts. If you have a newer file' sudo lictor setup"),
        ShowsInstead("server-1", "lictor status 2>&1 || true", "has lost its data"),
        // systemd starts it without a first token.
        run("sudo lictor stop && rm -r /var/lib/lictor && sudo systemctl enable --now lictor"),
        ShowsInstead("server-1", "sudo lictor backup copy.tar 2>&1 || true", "server-1: this server has lost its data"),
        run("sudo lictor setup -restore=copy.tar"),
        ShowsInstead("server-1", "lictor status | grep -q 'has lost its data' || echo restored", "restored"),
    ])
}

#[test]
fn a_restore_names_the_boards_that_it_admits() -> Result<()> {
    on_a_machine(&[
        run("sudo lictor setup && for name in oven pump; do lictor device provision -out=$name.img $name; done"),
        run("sudo lictor backup copy.tar && lictor device remove pump"),
        // The cluster directory knows of the removal.
        run("sudo lictor stop && rm -r /var/lib/lictor"),
        run("sudo lictor setup -restore=copy.tar | grep -x 'These boards are admitted: oven'"),
        run("! lictor acl token list | grep pump"),
        run(LOSE_DISK),
        run("sudo lictor setup -restore=copy.tar | grep -x 'These boards are admitted: oven, pump'"),
        run("lictor acl token list | grep pump"),
    ])
}

#[test]
fn the_backups_of_0_4_and_the_first_file_format_restore() -> Result<()> {
    let restores = [
        "sudo lictor setup -restore=$FIXTURES/directory-0.4.0.tar >said",
        "tar -xf $FIXTURES/directory-0.4.0.tar && sudo lictor setup -restore=lictor-backup >said",
        "sudo lictor setup -restore=$FIXTURES/backup-1.tar >said",
    ];
    on_a_machine(restores.map(|restore| [run(restore), run(HAS_WORK), run(LOSE_DISK)]).as_flattened())
}

#[test]
fn a_restore_brings_back_no_failure_of_an_earlier_backup() -> Result<()> {
    on_a_machine(&[
        run("sudo lictor setup && ! sudo lictor snapshot backup -setup=$OWN missing"),
        ShowsInstead("server-1", "lictor status", "the last backup has failed"),
        run("sudo lictor backup copy.tar && sudo systemctl start lictor-backup"),
        run("lictor snapshot restore copy.tar && lictor kv get lictor/backups/server-1 | grep '\"error\":null'"),
    ])
}

#[test]
fn only_an_earlier_backup_is_replaced() -> Result<()> {
    let cluster = Cluster::set_up().start()?;
    cluster.run("backup copy.tar")?;
    fs::set_permissions(cluster.path("copy.tar"), fs::Permissions::from_mode(0o644))?;
    cluster.run("kv put colour blue")?;
    cluster.run("backup copy.tar")?;
    assert_eq!(fs::metadata(cluster.path("copy.tar"))?.permissions().mode() & 0o777, 0o600);

    let complete = fs::read(cluster.path("copy.tar"))?;
    cluster.run("snapshot save own.snap")?;
    fs::write(cluster.path("notes"), "mine")?;
    fs::write(cluster.path("cut.tar"), &complete[..1000])?;
    fs::write(
        cluster.path("all.tar"),
        include_bytes!("../../../agent-std/src/cli/backup/fixtures/directory-0.4.0.tar"),
    )?;
    std::os::unix::fs::symlink("copy.tar", cluster.path("link"))?;
    for (file, cause) in [
        ("notes", "is not a backup"),
        ("own.snap", "is not a backup"),
        ("cut.tar", "has no intact backup"),
        ("all.tar", "has several backups"),
        ("link", "is a link"),
        (".", "is a directory"),
        ("missing/copy.tar", "no such file"),
        ("cluster/copy.tar", "elsewhere"),
    ] {
        let before = fs::read(cluster.path(file)).ok();
        assert_fails(&cluster, &format!("backup {file}"), cause);
        assert_eq!(fs::read(cluster.path(file)).ok(), before, "{file}");
    }

    fs::File::create(cluster.path("cluster/film"))?.set_len(17 << 20)?;
    assert_fails(&cluster, "backup copy.tar", "is complete, and the new backup is not");
    assert_eq!(fs::read(cluster.path("copy.tar"))?, complete);
    assert_fails(&cluster, "backup other.tar", "was written, but is incomplete");
    cluster.run("kv put colour red")?;
    cluster.run("snapshot restore other.tar")?;
    assert_eq!(cluster.run("kv get colour")?.trim(), "blue");
    let mut names = fs::read_dir(cluster.path("."))?.flatten().map(|entry| entry.path());
    assert_eq!(names.find(|path| path.extension().is_some_and(|extension| extension == "new")), None);
    Ok(())
}

#[test]
fn standard_output_gets_only_the_archive() -> Result<()> {
    let cluster = Cluster::set_up().start()?;
    let output = cluster.command("backup -").output()?;
    assert!(output.status.success() && output.stdout.len() % 512 == 0);
    assert!(String::from_utf8(output.stderr)?.contains("the server sends no alerts"));
    fs::write(cluster.path("copy.tar"), output.stdout)?;
    assert!(cluster.run("snapshot restore copy.tar")?.contains("Restored snapshot"));
    Ok(())
}

#[test]
fn a_night_without_power_is_no_missing_backup() -> Result<()> {
    let mut cluster = Cluster::plain().clocks().start()?;
    cluster.run("snapshot backup -report=server-1 .")?;
    cluster.servers[0].kill()?;
    cluster.servers[0].set_clock(14 * 3600 * 1000)?;
    cluster.servers[0].restart()?;
    cluster.ready()?;
    // A failure counts at once, which shows that the reports are read.
    assert_fails(&cluster, "snapshot backup -report=other missing", "no such file");
    let status = wait::until("the failed backup", SETTLE_TIMEOUT, || {
        let status = Outcome::of(&mut cluster.command("status"))?.text();
        wait::check(status.contains("the last backup has failed"), || status.clone()).map(|()| status)
    })?;
    assert!(!status.contains("no backup since"), "{status}");
    Ok(())
}
