//! Sends a change to running boards, group by group. Each keeps its new settings only if it is healthy with them.

use std::collections::BTreeMap;

use agent_core::agent::WIFI_KEY;
use agent_embedded::update::Protection;

use super::Request;
use crate::cli::{
    context::{Context, Failure, Outcome},
    device::{
        error::{self, Error},
        names,
        ota::{
            configure::{self, Fate, Options, Outgoing},
            key::PublicKey,
        },
        record::{
            access::Access,
            change::{Change, Delivery, Intent},
            edit::Edit,
            output,
            registry::Registry,
        },
    },
};

/// One change for any number of boards.
pub struct Air<'a> {
    pub access: &'a Access,
    pub intent: Intent,
    pub edit: Edit,
    /// Whether the user has asked for several boards. Then one that cannot take the change is left out, and so is one that has it.
    pub is_fleet: bool,
    /// Whether the key that signs is the cluster's, and not that of `-key`.
    pub has_cluster_key: bool,
    /// Whether the user has chosen the size of the groups.
    pub has_groups: bool,
}

impl Air<'_> {
    /// Changes the boards with these names. `left_out` has why other boards of the same command have failed.
    pub fn run(
        &self,
        context: &mut Context<'_>,
        names: &[String],
        mut left_out: BTreeMap<String, String>,
        mut options: Options,
    ) -> Outcome {
        let is_dry = options.is_dry;
        let mut registry = if is_dry { Registry::read(self.access)? } else { Registry::lock(self.access)? };
        registry.given_key = Some(PublicKey::of(&options.key));
        let (mut changes, mut parcels, mut unchanged) = (Vec::new(), BTreeMap::new(), Vec::new());
        for name in names {
            match self.prepare(context, &mut registry, name, &options) {
                Ok((change, _)) if self.is_fleet && change.is_needless() => unchanged.push(change.planned.name),
                Ok((change, parcel)) => {
                    parcels.insert(change.planned.name.clone(), parcel);
                    changes.push(change);
                }
                // Without this board, the others would get the password, and the change at the router would lock it out.
                Err(error @ Error::OtherNetwork { .. }) => return Err(error.into()),
                Err(error) if self.is_fleet && !error.is_from_cluster() => {
                    left_out.insert(name.clone(), error.to_string());
                }
                Err(error) => return Err(error.into()),
            }
        }
        if !unchanged.is_empty() {
            context.say(&format!("These boards have the settings already: {}", names::some(&unchanged)));
        }
        if changes.is_empty() {
            return fail_for(left_out);
        }
        self.prepare_for_password(context, &registry.nodes, &changes, &left_out, &mut options)?;
        if is_dry {
            return configure::send(context, self.access, parcels, left_out, options).outcome;
        }

        if let Err(cause) = changes.iter_mut().try_for_each(|change| registry.begin(change)) {
            return Err(registry.revert(&changes, cause).into());
        }
        for change in &changes {
            parcels.entry(change.planned.name.clone()).and_modify(|parcel| parcel.add_tokens(&change.board.tokens));
        }
        let names: Vec<&str> = changes.iter().map(|change| change.planned.name.as_str()).collect();
        let sent = registry.during(&names, || configure::send(context, self.access, parcels, left_out, options))?;
        let concluded = self.conclude(context, &mut registry, &mut changes, &sent.fates);
        if let (Err(_), Err(Failure::Text(why))) = (&sent.outcome, &concluded) {
            context.complain(why);
        }
        sent.outcome.and(concluded)
    }

    /// Plans the change of one board, and checks that the board could take it.
    fn prepare(
        &self,
        context: &mut Context<'_>,
        registry: &mut Registry,
        name: &str,
        options: &Options,
    ) -> Result<(Change, Outgoing), Error> {
        let board = registry.board(name)?;
        registry.check(&board, self.intent)?;
        self.edit.check_base(&board.record)?;
        registry.check_air(&board.record)?;
        let name = board.record.name.clone();
        if registry.nodes.is_new(&name) {
            return Err(Error::NotJoined(name));
        }
        let keys = board.record.update_keys();
        let knows_keys = board.record.current_settings().is_some() && board.unknown_key.is_none();
        if knows_keys && !options.replaces_key && !keys.contains(&PublicKey::of(&options.key)) {
            return Err(if self.has_cluster_key {
                Error::NotTheClustersKey(name)
            } else {
                Error::OtherUpdateKey(name)
            });
        }
        let edit = if self.is_fleet { self.edit.for_one_of_many(context, &board.record) } else { self.edit.clone() };
        let change = registry.plan(context, &name, board, self.intent, &edit)?;
        output::warn(context, &name, &change.image, Some(&change.planned));
        if let Some(metadata) = registry.nodes.update_metadata(&name) {
            // The board may have been flashed with a conversion that its record only has as pending.
            let is_remote = metadata.protection == Some(Protection::Remote);
            let converts = change.planned.settings.as_ref().is_some_and(|settings| settings.remote != is_remote);
            if converts && edit.mode().is_none() && !edit.has_pending {
                return Err(Error::OtherMode(name));
            }
            let checked = options.check(&metadata, registry.nodes.meta(&name, WIFI_KEY), &change.image);
            checked.map_err(|why| format!("{name} cannot take the new settings: {why}"))?;
        }
        let parcel = Outgoing::new("the new image", change.image.clone(), None)?;
        Ok((change, parcel))
    }

    /// Ends the changes that the boards have kept, and takes back the others.
    fn conclude(
        &self,
        context: &mut Context<'_>,
        registry: &mut Registry,
        changes: &mut [Change],
        fates: &BTreeMap<String, Fate>,
    ) -> Outcome {
        let mut reverted = Vec::new();
        let outcome = error::all(changes.iter_mut().map(|change| {
            let name = change.planned.name.clone();
            match fates[&name] {
                Fate::Kept => return self.commit(context, registry, change),
                Fate::MayKeep => {
                    context.complain(&format!(
                        "Warning: it is unknown whether {name} has kept the new settings, so they are pending. Repeat the command"
                    ));
                    return Ok(());
                }
                // The board may be on trial with the new token.
                Fate::Tried if self.intent == Intent::Rotate => {
                    context.complain(&format!("Warning: both tokens of {name} hold until this command succeeds"));
                    return Ok(());
                }
                Fate::Rejected { has_other_token, .. } => change.reject(has_other_token),
                Fate::Tried | Fate::NotSent => {}
            }
            registry.take_back(change).map_err(Error::unfinished(&name))?;
            reverted.push(name);
            Ok(())
        }));
        match reverted.as_slice() {
            [] => {}
            [name] => context.complain(&format!("{name} keeps its old settings, and so does its record")),
            all => {
                context.complain(&format!("These boards and their records keep the old settings: {}", names::some(all)))
            }
        }
        outcome
    }

    fn commit(&self, context: &mut Context<'_>, registry: &mut Registry, change: &mut Change) -> Result<(), Error> {
        let name = change.planned.name.clone();
        registry.resume(change)?;
        let request = Request { access: self.access, name, intent: self.intent, edit: self.edit.clone() };
        request.commit(context, registry, change, Delivery::Confirmed)?;
        output::update_own_image(self.access, &request.name, &change.image)
    }
}

/// Returns the outcome of a command that has nothing to send.
pub fn fail_for(left_out: BTreeMap<String, String>) -> Outcome {
    error::all(left_out.into_iter().map(|(name, why)| Err(format!("{name}: {why}").into())))
}
