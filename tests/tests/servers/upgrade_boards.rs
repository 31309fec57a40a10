//! What version 0.3.0 has left in a cluster directory and in images is taken over without a step by hand.

use std::fs;

use agent_tests::{Result, cluster::Cluster, released::V0_3, subject::Program};

use crate::board_restore::{Fleet, refuses, says};

#[test]
fn images_rotations_and_revocations_of_0_3_become_records() -> Result<()> {
    let old = V0_3.program()?;
    let mut fleet = Fleet(Cluster::secure().release(&old).start()?);
    fs::create_dir(fleet.0.path("boards"))?;
    fs::create_dir_all(fleet.0.path("cluster/boards.d/oven"))?;
    let key = format!("-update-key={}", fleet.0.run(&["keygen"])?.trim());
    let oven =
        format!("-remote {key} -site=acme -wifi=barn -service=heat -out=cluster/boards.d/oven/settings.img oven");
    fleet.device("provision", &oven)?;
    let stolen = fleet.provision("stolen", "")?;
    let broken = fleet.provision("spare", "-site=acme")?;
    let early = fleet.provision("early", &key)?;
    fleet.snapshot("save")?;
    let spare = fleet.provision("spare", "-replace")?;
    let late = fleet.provision("late", &format!("{key} -site=acme"))?;
    let new_early = fleet.provision("early", &format!("{key} -rotate"))?;
    let new_late = fleet.provision("late", &format!("{key} -rotate"))?;
    let gate = fleet.provision("gate", "")?;
    fleet.device("provision", "-remote -out=boards/gate.img door")?;
    fleet.device("remove", "stolen")?;
    fleet.snapshot("restore")?;

    // The server stays old, as during an upgrade.
    fleet.0.program = std::path::absolute(Program::Lictor.program()?)?;
    says(fleet.device("restore", "boards"), "restored: 5");
    for (name, token) in [
        ("spare", &spare),
        ("early", &early),
        ("early", &new_early),
        ("late", &late),
        ("late", &new_late),
        ("gate", &gate),
    ] {
        fleet.beat(name, token)?;
    }
    assert!(fleet.roles(&stolen).is_err() && fleet.roles(&broken).is_err());
    assert_eq!(fleet.roles(&late)?, ["lictor-board", "lictor-site-acme"]);
    assert!(!fleet.0.path("cluster/revoked-boards").exists());
    assert_eq!(fleet.provision("late", "-rotate")?, new_late);

    let before = fs::read(fleet.0.path("cluster/boards.d/oven/settings.img"))?;
    fleet.device("set", "oven -out=oven.img")?;
    assert_eq!(fs::read(fleet.0.path("oven.img"))?, before);
    assert!(!fleet.policy("oven")?.contains("thermo"));

    // A colleague still has the old command.
    let new = std::mem::replace(&mut fleet.0.program, old);
    let third = fleet.provision("spare", "-replace -force -site=bolt")?;
    fleet.0.program = new;
    fleet.device("restore", "")?;
    assert_eq!(fleet.roles(&third)?, ["lictor-board", "lictor-site-bolt"]);
    assert!(fleet.roles(&spare).is_err());
    refuses(fleet.device("set", "spare -out=spare.img"), "-settings=FILE");
    fleet.device("set", "spare -settings=boards/spare.img -out=spare.img")?;
    assert_eq!(fleet.token_in("spare.img")?, third);
    Ok(())
}
