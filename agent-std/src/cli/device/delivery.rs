//! Changes a board: its record, the cluster, and the board itself by cable or through a file. [`air`] changes any number of boards
//! over the air.

pub mod air;
mod password;

use std::{fs, path::Path, time::Duration};

use agent_embedded::report::BOARD;

use super::{
    cable::{
        emulated::Emulator,
        flash,
        hardware::{self, Hardware},
        joining::{self, Waiter},
        model::{Kind, Model},
    },
    cluster::nodes::{self, Nodes},
    error::Error,
    image::settings::has_second_wifi,
    ota::configure,
    record::{
        Record,
        access::Access,
        change::{Change, Delivery, Intent},
        edit::Edit,
        output,
        pending::Stage,
        registry::Registry,
        store,
        wifi::IGNORES_SECOND,
    },
    symbols,
};
use crate::cli::{
    cluster::folder::{self, BOARD_IMAGE},
    context::Context,
    interrupt::Interrupt,
};

/// What is to be done to a board.
pub struct Request<'a> {
    pub access: &'a Access,
    pub name: String,
    pub intent: Intent,
    pub edit: Edit,
}

/// What the user has said about the cable.
#[derive(Clone)]
pub struct Cable {
    pub kind: Kind,
    pub port: Option<String>,
    /// How long the board may need to join.
    pub timeout: Duration,
    pub writes_firmware: bool,
}

impl Request<'_> {
    /// Changes the site and the rules. The board gets nothing.
    pub fn in_cluster(&self, context: &mut Context<'_>, registry: &mut Registry) -> Result<(), Error> {
        let mut board = registry.board(&self.name)?;
        let before = board.record.clone();
        registry.plan_rights(&mut board, &self.edit)?;
        board.warn_of_repairs(context, self.intent, &self.edit);
        registry.save(&mut board).map_err(Error::unfinished(&self.name))?;
        registry.report_site(context, &before, &board.record, &self.edit.site);
        if !self.edit.needs.is_empty() && board.ignores_rules() {
            return Err(Error::OtherPolicies(before.name));
        }
        context.say(&format!("The token of {} is up to date. The board needs no new settings", before.name));
        Ok(())
    }

    /// Confirms the pending settings of a file, which the user has flashed. Returns whether there were any.
    pub fn confirm_flashed(&self, context: &mut Context<'_>, registry: &mut Registry) -> Result<bool, Error> {
        let mut board = registry.board(&self.name)?;
        registry.check(&board, self.intent)?;
        let record = &mut board.record;
        if !record.pending.as_ref().is_some_and(|pending| pending.stage == Stage::Written) {
            return Ok(false);
        }
        let (name, changed) = (record.name.clone(), record.changed_by_image());
        let left_out: Vec<String> = record.pending_names().into_iter().filter(|it| !changed.contains(it)).collect();
        record.confirm_pending();
        registry.save(&mut board).map_err(Error::unfinished(&name))?;
        let changed = if changed.is_empty() { String::new() } else { format!(": {}", changed.join(", ")) };
        context.say(&format!("The record of {name} has the settings of its newest file{changed}"));
        if !left_out.is_empty() {
            context.complain(&format!(
                "Warning: these settings of {name} were only in an earlier file, and are discarded: {}",
                left_out.join(", ")
            ));
        }
        if board.record.is_rotating() {
            context.complain(&format!("Warning: the old token of {name} holds until `device rotate` has succeeded"));
        }
        Ok(true)
    }

    /// Writes the image to a file.
    pub fn to_file(&self, context: &mut Context<'_>, path: &str) -> Result<(), Error> {
        output::check_target(path)?;
        let mut registry = Registry::lock(self.access)?;
        let mut change = self.plan(context, &mut registry, &self.edit)?;
        if self.intent == Intent::Rotate {
            registry.check_air(&change.planned)?;
        }
        if self.ignores_second_wifi(&registry, &change) {
            context.complain(&format!("Warning: {}: {IGNORES_SECOND}", self.name));
        }
        let written = registry
            .begin(&mut change)
            .and_then(|()| output::write(context, Some(&registry), &[(path, &change.image)]));
        if let Err(cause) = written {
            return Err(registry.revert(&[change], cause));
        }
        self.commit(context, &mut registry, &mut change, Delivery::Written)?;
        context
            .say(&format!("Wrote the settings of {} to {path}, for `device flash` or `device configure`", self.name));
        output::name_pending(context, &change.board.record);
        Ok(())
    }

    /// Finds the board on its cable, and asks for what is missing. `record` is the present one.
    pub fn connect(
        &mut self,
        context: &mut Context<'_>,
        nodes: &Nodes,
        record: &Record,
        cable: &Cable,
    ) -> Result<Hardware, Error> {
        let is_known = self.intent != Intent::Add;
        let known =
            record.hardware.clone().or_else(|| self.emulator().kind()).or_else(|| reported_kind(nodes, &record.name));
        let model = Model::choose(context, cable.kind.or(known.filter(|_| is_known)))?;
        let names_wifi = self.edit.names_wifi();
        let Edit { wifi, wifi_password, fields, image, .. } = &mut self.edit;
        if names_wifi {
            model.check_has_wifi()?;
        }
        let hardware = Hardware::find(context, model, cable.port.as_deref())?;
        let has_wifi = is_known && record.current_settings().is_some_and(|settings| !settings.wifi.is_empty());
        if !has_wifi && image.is_none() && (names_wifi || hardware.model.needs_wifi()) {
            let name = wifi.take().or_else(|| Some(fields.get("wifi")?.as_str()?.to_owned()));
            let network = hardware::ask_for_wifi(context, name, wifi_password.take())?;
            *wifi = Some(network.name);
            *wifi_password = Some(network.password);
        }
        Ok(hardware)
    }

    /// Writes the image to the board, and waits until that has joined.
    pub fn by_cable(
        &self,
        context: &mut Context<'_>,
        cable: &Cable,
        hardware: &Hardware,
        interrupt: &Interrupt,
    ) -> Result<(), Error> {
        let model = &hardware.model;
        let emulator = self.emulator();
        let mut registry = Registry::lock(self.access)?;
        let mut change = self.plan(context, &mut registry, &self.edit_for(model)?)?;
        if !cable.writes_firmware && self.ignores_second_wifi(&registry, &change) {
            return Err(format!("{} cannot take the new settings: {IGNORES_SECOND}", self.name).into());
        }
        let record = &mut change.planned;
        record.hardware = if model.is_emulated() { None } else { Some(model.kind.clone()) };
        let name = record.name.clone();
        if !cable.writes_firmware
            && let Some(metadata) = registry.nodes.update_metadata(&name)
            && let Err(why) = configure::check_format(&metadata, &change.image)
        {
            // The cable is the last resort, so the board's last report must not block it.
            context.complain(&format!("Warning: {name}: {why}. If it does not join, repeat this with -firmware"));
        }
        let advice = hardware.advice(record.settings.as_ref().map_or("", |settings| &settings.wifi));
        let mut waiter = Waiter::new(&self.access.client, &name, cable.timeout, interrupt)?;
        let is_same_board = matches!(self.intent, Intent::Set | Intent::Rotate);
        // A command that was killed may have left the emulator running. It stays the same board.
        let is_repeated = self.intent == Intent::Add && change.before.is_admitted() && emulator.is(model);
        if is_repeated {
            change.keep_hardware();
        }
        if is_same_board || is_repeated {
            waiter.announce_restart();
        } else {
            waiter.accept_present_start();
        }
        let path = folder::board(self.directory(), &name).join(BOARD_IMAGE);
        let previous = fs::read(&path).ok();
        let mut start = |context: &mut Context<'_>| -> Result<String, Error> {
            if model.is_emulated() && (is_same_board || is_repeated) {
                emulator.stop().map(drop)
            } else {
                emulator.erase()
            }?;
            if model.is_emulated() {
                emulator.create(model)?;
                emulator.start()?;
            }
            Ok(waiter.wait(context, model.is_emulated().then_some(&emulator), &advice)?)
        };

        let written = registry
            .begin(&mut change)
            .and_then(|()| output::write(context, Some(&registry), &[(&path.display().to_string(), &change.image)]));
        if let Err(cause) = written {
            return Err(registry.revert(&[change], cause));
        }
        let flashed = registry.during(&[&name], || {
            hardware.flash(context, &path, cable.writes_firmware, interrupt)?;
            if let Some((program, directory)) = model.firmware.as_ref().zip(self.access.directory.as_ref()) {
                let board = model.kind.board.as_deref().unwrap_or(&model.chip);
                symbols::keep(context, directory, board, 0, std::slice::from_ref(program));
            }
            // New hardware can only join after the commit has freed the node.
            if self.intent.is_replacement() {
                return emulator.stop().map(|_| None);
            }
            Ok(Some(start(context)))
        })?;
        registry.resume(&mut change)?;
        if flashed.is_err() {
            joining::forget_restart(&self.access.client, &name);
        }
        let joined = match flashed {
            Err(cause) | Ok(Some(Err(cause))) if self.intent == Intent::Add => {
                return Err(self.give_up(&mut registry, change, cause));
            }
            // The tool may have written the new token before it failed.
            Err(cause) if self.intent == Intent::Rotate => return Err(cause),
            Err(cause) => {
                match previous {
                    Some(image) => output::update_own_image(self.access, &name, &image)?,
                    None => store::delete(&path)?,
                }
                return Err(registry.revert(&[change], cause));
            }
            Ok(joined) => joined,
        };
        let delivery = if matches!(joined, Some(Ok(_))) { Delivery::Confirmed } else { Delivery::Flashed };
        self.commit(context, &mut registry, &mut change, delivery)?;
        let settings = change.planned.settings.unwrap_or_default();
        if let Some(member) = registry.nodes.member(&name).filter(|_| settings.remote && is_same_board) {
            nodes::prune_converted(context, &self.access.client, member);
        }
        drop(registry);
        let report = joined.unwrap_or_else(|| start(context)).map_err(|why| {
            let mut text = format!("{why}\nThe change to {name} stays.");
            if !change.board.record.changed_by_image().is_empty() {
                text += " Its new settings are pending until it joins. A later change starts from the former ones.";
            }
            text
        })?;
        context.say(&report);
        if self.intent == Intent::Add
            && !model.is_emulated()
            && settings.update_keys.is_empty()
            && !self.edit.names_keys()
        {
            context.hint("this board has no update key, so each change needs the cable. `device key` creates one");
        }
        Ok(())
    }

    /// Takes back a new board that has not joined. Returns the error for the user.
    fn give_up(&self, registry: &mut Registry, change: Change, cause: Error) -> Error {
        // An earlier command that was killed may have given the same token to a board that runs.
        if change.before.is_admitted() {
            return cause;
        }
        if let Err(reversal) = self.emulator().delete_files() {
            return Error::NotReverted { cause: cause.into(), reversal: reversal.into() };
        }
        registry
            .revert(&[change], format!("{cause}\n{} was not added, so you can repeat the command.", self.name).into())
    }

    /// Returns the edit with the address that only an emulator has.
    fn edit_for(&self, model: &Model) -> Result<Edit, Error> {
        let mut edit = self.edit.clone();
        if model.is_emulated() {
            edit.advertise = Some(self.emulator().free_address(&self.access.client)?.to_string());
        } else if self.emulator().exists() {
            edit.unset.push("advertise".to_owned());
        }
        Ok(edit)
    }

    /// Whether the change has a second Wi-Fi network, for hardware whose present firmware cannot use it.
    fn ignores_second_wifi(&self, registry: &Registry, change: &Change) -> bool {
        let is_same_board = matches!(self.intent, Intent::Set | Intent::Rotate);
        is_same_board && has_second_wifi(&change.image) && registry.ignores_second_wifi(&self.name)
    }

    fn plan(&self, context: &mut Context<'_>, registry: &mut Registry, edit: &Edit) -> Result<Change, Error> {
        let board = registry.board(&self.name)?;
        let change = registry.plan(context, &self.name, board, self.intent, edit)?;
        output::warn(context, &self.name, &change.image, Some(&change.planned));
        Ok(change)
    }

    fn commit(
        &self,
        context: &mut Context<'_>,
        registry: &mut Registry,
        change: &mut Change,
        delivery: Delivery,
    ) -> Result<(), Error> {
        registry.commit(context, change, delivery)?;
        if self.intent == Intent::Add || self.edit.names_rights() {
            registry.report_site(context, &change.before, &change.board.record, &self.edit.site);
        }
        Ok(())
    }

    pub fn emulator(&self) -> Emulator {
        Emulator::new(self.directory(), &self.name)
    }

    fn directory(&self) -> &Path {
        self.access.directory.as_deref().expect("these commands require a directory")
    }
}

/// Returns the kind of a board that runs our firmware with OTA updates. Other firmware may report any name.
fn reported_kind(nodes: &Nodes, name: &str) -> Option<Kind> {
    let board = nodes.update_metadata(name).and(nodes.meta(name, BOARD))?;
    let is_ours = flash::BOARDS.iter().any(|(known, tool)| *known == board && !matches!(tool, flash::Tool::Qemu(_)));
    is_ours.then(|| Kind { board: Some(board.to_owned()), ..Kind::default() })
}
