//! Steps that must leave no trace in later images: old tables, files that no board gets, and rollbacks. Rotations of the signing key
//! must leave one.

use std::{collections::BTreeSet, fs, os::unix::fs::symlink};

use agent_tests::{Result, releases::write_bytes_as_firmware, wait::check};
use base64::{Engine as _, prelude::BASE64_STANDARD};

use super::{
    desk::End,
    hardware::Hardware,
    model::{AIR, Board, User},
};

impl User {
    /// Makes a signing key, and returns its public half.
    pub fn make_key(&mut self, file: &str) -> Result<[u8; 32]> {
        let public = BASE64_STANDARD.decode(self.cluster.run(&format!("device key -out={file}"))?.trim())?;
        let public = public.try_into().map_err(|_| "a key has 32 bytes")?;
        self.keys.insert(public, file.to_owned());
        Ok(public)
    }

    /// Returns the flags with which a command reaches this hardware over the air.
    pub fn air_flags(&self, hardware: &Hardware) -> String {
        format!("-key={} {AIR}", self.keys[&hardware.key().unwrap()])
    }

    /// Returns the flags for a table with one new board, whose image is flashed at once.
    pub fn table_of(&self, name: &str) -> Result<String> {
        fs::write(self.cluster.path("new.csv"), format!("name,remote\n{name},yes\n"))?;
        fs::create_dir_all(self.cluster.path("factory"))?;
        symlink("../flashed", self.cluster.path(&format!("factory/{name}.img")))?;
        Ok("-cluster=cluster -each=new.csv -out=factory".to_owned())
    }

    /// Writes a table of the boards in service. It leaves out what a killed command has made uncertain.
    pub fn save_table(&mut self, boards: &[Board]) -> Result<()> {
        let cell =
            |values: &BTreeSet<String>| if values.len() == 1 { values.first().unwrap().clone() } else { String::new() };
        let mut text = String::new();
        for Board { name, facts, .. } in boards.iter().filter(|board| board.hardware.is_some() && !board.has_pending) {
            text += &format!("{name},yes,barn,{},{},{}\n", cell(&facts.password), cell(&facts.room), cell(&facts.site));
        }
        if !text.is_empty() {
            let file = format!("{}.csv", self.step);
            fs::write(self.cluster.path(&file), format!("name,remote,wifi,wifi_password,meta.room,site\n{text}"))?;
            self.tables.push(file);
        }
        Ok(())
    }

    /// An old table neither adds a board again, nor undoes a change.
    pub fn use_old_table(&mut self, boards: &mut [Board]) -> Result<()> {
        if self.tables.is_empty() {
            return self.save_table(boards);
        }
        let table = self.tables[self.rng.below(self.tables.len())].clone();
        let keeps_tokens = self.rng.below(2) == 0 && boards.iter().all(|board| !board.has_pending);
        let (flag, folder) = (if keeps_tokens { "-keep-token" } else { "" }, format!("images-{}", self.step));
        let line = format!("device provision -cluster=cluster {flag} -each={table} -out={folder}");
        check(self.run(&line)? == End::Success, || format!("{line} has failed"))?;
        for board in boards {
            let Ok(image) = fs::read(self.cluster.path(&format!("{folder}/{}.img", board.name))) else { continue };
            check(keeps_tokens && board.hardware.is_some(), || format!("{} was not skipped", board.name))?;
            board.facts.check_image(&image)?;
        }
        Ok(())
    }

    /// Writes an image with another password, which no board gets.
    pub fn write_unused_file(&mut self, board: &mut Board) -> Result<()> {
        if !board.has_pending {
            let password = self.write_wrong_password()?;
            let line = format!("device set {} -wifi-password-file=wrong -out=unused.img", board.name);
            check(self.run(&line)? == End::Success, || format!("{line} has failed"))?;
            board.rejected.insert(password);
        }
        Ok(())
    }

    /// Sends a board a password or a token that it rolls back.
    pub fn roll_back(&mut self, board: &mut Board) -> Result<()> {
        if board.has_pending {
            return Ok(());
        }
        let (name, password) = (board.name, self.write_wrong_password()?);
        let mut hardware = board.hardware.clone().unwrap();
        let air = self.air_flags(&hardware);
        let had_pending_password = self.has_pending_password(name)?;
        let line = match self.rng.below(3) {
            0 => format!("device rotate {name} {air}"),
            1 => format!("device set {name} -wifi-password-file=wrong {air}"),
            _ => {
                fs::write(
                    self.cluster.path("wrong.csv"),
                    format!("name,remote,wifi_password\n{name},yes,{password}\n"),
                )?;
                self.run("device provision -keep-token -each=wrong.csv -out=mistyped")?;
                format!("device configure -each=wrong.csv mistyped {air}")
            }
        };
        hardware.rejects = true;
        let kill = self.draw_kill();
        let end = self.run_with(&line, kill, board, &mut hardware)?;
        check(end != End::Success, || format!("{line} has succeeded"))?;
        // The password of an earlier file stays pending.
        if end == End::Failure && !had_pending_password {
            check(!self.has_pending_password(name)?, || format!("the password of {line} is still pending"))?;
        }
        hardware.rejects = false;
        self.connect(&mut hardware)?;
        board.hardware = Some(hardware);
        board.rejected.insert(password);
        Ok(())
    }

    /// Rolls out a release that gives a board a new everyday key.
    pub fn rotate_signing_key(&mut self, board: &mut Board) -> Result<()> {
        let file = format!("{}.key", self.step);
        let next = self.make_key(&file)?;
        write_bytes_as_firmware(&self.cluster.path("firmware"), file.as_bytes())?;
        let mut hardware = board.hardware.clone().unwrap();
        let air = self.air_flags(&hardware);
        let line = format!("device update -board=pico-w -node={} -next-key={file} {air} firmware", board.name);
        let kill = self.draw_kill();
        if self.run_with(&line, kill, board, &mut hardware)? == End::Killed {
            self.run_with(&line, None, board, &mut hardware)?;
        }
        check(hardware.key() == Some(next), || format!("{line} has not brought the key"))?;
        board.hardware = Some(hardware);
        Ok(())
    }

    pub fn has_pending_password(&self, name: &str) -> Result<bool> {
        Ok(self.cluster.run(&format!("device show {name}"))?.contains("(another one)"))
    }

    fn write_wrong_password(&self) -> Result<String> {
        let password = format!("wrong-of-step-{}", self.step);
        fs::write(self.cluster.path("wrong"), &password)?;
        Ok(password)
    }
}
