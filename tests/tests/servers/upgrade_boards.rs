//! What version 0.3.0 has left in a cluster directory and in images is taken over without a step by hand.

use std::fs;

use agent_tests::{
    Result,
    cli::{has, is_refused},
    cluster::Cluster,
    released::V0_3,
    subject::Program,
};

use crate::board_restore::{beat, device, policy, provision, roles, token_in};

#[test]
fn images_rotations_and_revocations_of_0_3_become_records() -> Result<()> {
    let old = V0_3.program()?;
    let mut cluster = Cluster::secure().release(&old).start()?;
    fs::create_dir(cluster.path("boards"))?;
    fs::create_dir_all(cluster.path("cluster/boards.d/oven"))?;
    let key = format!("-update-key={}", cluster.run("keygen")?.trim());
    let flags = format!("-remote {key} -site=acme -wifi=barn -service=heat");
    device(&cluster, &format!("provision {flags} -out=cluster/boards.d/oven/settings.img oven"))?;
    let stolen = provision(&cluster, "stolen", "")?;
    let broken = provision(&cluster, "spare", "-site=acme")?;
    let early = provision(&cluster, "early", &key)?;
    cluster.manage("snapshot save old.snap")?;
    let spare = provision(&cluster, "spare", "-replace")?;
    let late = provision(&cluster, "late", &format!("{key} -site=acme"))?;
    let new_early = provision(&cluster, "early", &format!("{key} -rotate"))?;
    let new_late = provision(&cluster, "late", &format!("{key} -rotate"))?;
    let gate = provision(&cluster, "gate", "")?;
    device(&cluster, "provision -remote -out=boards/gate.img door")?;
    device(&cluster, "remove stolen")?;
    cluster.manage("snapshot restore old.snap")?;

    // The server stays old, as during an upgrade.
    cluster.program = std::path::absolute(Program::Lictor.program()?)?;
    has(&device(&cluster, "restore boards")?, "restored: 5")?;
    for (name, token) in [
        ("spare", &spare),
        ("early", &early),
        ("early", &new_early),
        ("late", &late),
        ("late", &new_late),
        ("gate", &gate),
    ] {
        beat(&cluster, name, token)?;
    }
    assert!(roles(&cluster, &stolen).is_err() && roles(&cluster, &broken).is_err());
    assert_eq!(roles(&cluster, &late)?, ["lictor-board", "lictor-site-acme"]);
    assert!(!cluster.path("cluster/revoked-boards").exists());
    assert_eq!(provision(&cluster, "late", "-rotate")?, new_late);

    let before = fs::read(cluster.path("cluster/boards.d/oven/settings.img"))?;
    device(&cluster, "set oven -out=oven.img")?;
    assert_eq!(fs::read(cluster.path("oven.img"))?, before);
    assert!(!policy(&cluster, "oven")?.contains("thermo"));

    // A colleague still has the old command.
    let new = std::mem::replace(&mut cluster.program, old);
    let third = provision(&cluster, "spare", "-replace -force -site=bolt")?;
    cluster.program = new;
    device(&cluster, "restore")?;
    assert_eq!(roles(&cluster, &third)?, ["lictor-board", "lictor-site-bolt"]);
    assert!(roles(&cluster, &spare).is_err());
    is_refused(device(&cluster, "set spare -out=spare.img"), "-settings=FILE")?;
    device(&cluster, "set spare -settings=boards/spare.img -out=spare.img")?;
    assert_eq!(token_in(&cluster, "spare.img")?, third);
    Ok(())
}
