//! `device provision -cluster`: completes the settings of boards from their cluster, and creates their policies and tokens.
//!
//! ```text
//! plan ─▶ (images are checked) ─▶ create ─▶ (images are written) ─▶ finish
//!                                    └──────── on failure ────────▶ undo
//! ```
//!
//! Only `finish` deletes something that existed before, so a failed command leaves working boards as they are.

mod choice;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use agent_base::{model::Map, site::META, text::uuid};
use clap::ArgMatches;
use serde_json::{Value, json};

use super::{
    cluster::{
        board_acls::{self, BoardAcls, Undo, token_path},
        cluster_settings::{self, Folder},
        nodes::Nodes,
        policy::{self, Needs},
        remote,
    },
    commands::provision::Board,
    image::site::Wanted,
    revoked::{self, Revoked},
};
use crate::cli::{
    client::{Client, text},
    context::Context,
    flags,
};

/// What the user has said about names that are in use.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Existing {
    Refuse,
    Replace,
    /// The same, even for a remote board that is connected.
    ReplaceLive,
    KeepToken,
    Rotate,
}

impl Existing {
    fn of_flags(matches: &ArgMatches) -> Result<Self, String> {
        match ["replace", "keep-token", "rotate", "force"].map(|flag| flags::is_on(matches, flag)) {
            [false, false, false, false] => Ok(Existing::Refuse),
            [true, false, false, false] => Ok(Existing::Replace),
            [true, false, false, true] => Ok(Existing::ReplaceLive),
            [false, true, false, false] => Ok(Existing::KeepToken),
            [false, false, true, false] => Ok(Existing::Rotate),
            [true, true, ..] => Err("-replace makes a new token, and -keep-token does not: choose one".to_owned()),
            [false, _, _, true] => Err("-force needs -replace".to_owned()),
            [_, _, true, _] => Err("-rotate cannot be used with -replace or -keep-token".to_owned()),
        }
    }
}

/// Where the token in a board's new image comes from.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Source {
    #[default]
    New,
    /// The cluster has it.
    Kept,
    /// The cluster has lost it, and it is created again from the previous image.
    Image,
    /// It is new, and the old one stays until the board has confirmed it.
    Rotation,
}

/// What happens to one board.
#[derive(Default)]
struct Plan {
    name: String,
    secret: String,
    source: Source,
    /// The tokens that stay valid.
    kept: Vec<Value>,
    /// The tokens that the new one replaces. `None`: no board is replaced.
    replaces: Option<Vec<Value>>,
    /// The node metadata in its settings, and its site.
    meta: Map<String>,
    site: Option<String>,
}

impl Plan {
    /// Whether a board has had this name.
    fn is_known(&self) -> bool {
        self.source != Source::New || self.replaces.is_some()
    }
}

/// The changes to a cluster for some boards.
pub struct Enrolment {
    client: Client,
    acls: BoardAcls,
    nodes: Nodes,
    folder: PathBuf,
    revoked: Revoked,
    /// The sites that the cluster has.
    sites: BTreeSet<String>,
    /// What the firmware does besides its settings.
    firmware: Needs,
    plans: Vec<Plan>,
    undo: Vec<Undo>,
}

impl Enrolment {
    /// Reads the cluster, and gives each board its datacenter, seeds, gossip keys and token. Changes nothing in the cluster.
    ///
    /// # Errors
    /// The cluster is not ready for boards, a name is in use, or the settings contradict the cluster.
    pub fn plan(
        context: &mut Context<'_>,
        matches: &ArgMatches,
        path: &Path,
        boards: &mut [Board],
    ) -> Result<Self, String> {
        let existing = Existing::of_flags(matches)?;
        let firmware = Needs::of_flags(matches)?;
        let client = Client::for_folder(context, matches, Some(path))?;
        let folder = Folder::read(path)?;
        for board in &mut *boards {
            adapt(board, &folder).map_err(|why| board.error(&why))?;
        }
        let unreadable = |error| board_acls::unreadable(&error, context.product.command());
        let acls = board_acls::read(&client).map_err(unreadable)?;
        let sites = board_acls::all_sites(&client).map_err(unreadable)?;
        let nodes = Nodes::read(&client)?;
        let servers = folder.servers(&nodes.members)?;
        // A table has no column for this, so all boards agree.
        let is_remote = boards.iter().any(|board| board.input.remote);
        let seeds = if is_remote {
            remote::check_servers(&nodes.members)?;
            remote::seeds(&client, &servers)?
        } else {
            cluster_settings::seeds(&servers)
        };
        if let Some(warning) = cluster_settings::check_channel(&nodes.members)? {
            context.complain(&warning);
        }
        let revoked = Revoked::read(&client, path)?;
        let mut enrolment = Enrolment {
            client,
            acls,
            nodes,
            folder: path.to_owned(),
            revoked,
            sites,
            firmware,
            plans: Vec::new(),
            undo: Vec::new(),
        };
        for board in &mut *boards {
            let plan = enrolment.plan_one(context, board, existing).map_err(|why| board.error(&why))?;
            let was_known = plan.is_known();
            if was_known && !is_remote && matches!(remote::status(&enrolment.client, &plan.name), Ok(Some(_))) {
                let name = &plan.name;
                context
                    .complain(&format!("Warning: {name} is a remote board. Without -remote, it gets the gossip key"));
            }
            enrolment.plans.push(plan);
        }
        // In a table, new boards may stand beside those that keep their tokens.
        if existing == Existing::KeepToken && enrolment.plans.iter().all(|plan| plan.source == Source::New) {
            return Err(
                "-keep-token: there is no token to keep. Check the name, or leave the flag out for a new board"
                    .to_owned(),
            );
        }
        if !enrolment.sites.is_empty() || enrolment.plans.iter().any(|plan| plan.site.is_some()) {
            for (board, plan) in boards.iter().zip(&mut enrolment.plans).filter(|(_, plan)| plan.site.is_none()) {
                // The leader only removes a label when the board joins. Until then, it would pass for a site.
                plan.meta.remove(META);
                if board.site != Wanted::NoSite {
                    context.complain(&format!("Warning: {} has no site, so it sees all sites", plan.name));
                }
            }
        }
        let gossip_keys = if is_remote { String::new() } else { cluster_settings::gossip_keys(&enrolment.client)? };
        for (board, plan) in boards.iter_mut().zip(&enrolment.plans) {
            (board.keys, board.token) = (gossip_keys.clone(), plan.secret.clone());
            board.input.require_channel = Some(true);
            if board.input.seeds.is_empty() {
                board.input.seeds.clone_from(&seeds);
            }
        }
        Ok(enrolment)
    }

    /// Creates the role, and the policy and token of each board. `images` are in the order of the boards.
    ///
    /// # Errors
    /// A request has failed. Call [`Enrolment::undo`].
    pub fn create(&mut self, images: &[Vec<u8>]) -> Result<(), String> {
        let role = board_acls::role(&self.client)?;
        let mut site_roles = BTreeMap::new();
        for site in self.plans.iter().filter_map(|plan| plan.site.as_ref()) {
            if !site_roles.contains_key(site) {
                site_roles.insert(site.clone(), board_acls::site_role(&self.client, site)?);
            }
        }
        for (plan, image) in self.plans.iter().zip(images) {
            let name = &plan.name;
            let rules = policy::rules_of_image(name, image, &self.firmware)?;
            let policy = board_acls::write_policy(
                &self.acls,
                &self.client,
                name,
                &rules,
                plan.source == Source::New,
                &mut self.undo,
            );
            let policy = policy.map_err(|error| format!("Error writing the policy of {name}: {error}"))?;
            let roles = [Some(&role), plan.site.as_ref().map(|site| &site_roles[site])];
            let roles: Vec<String> = roles.into_iter().flatten().cloned().collect();
            for token in &plan.kept {
                let linked = board_acls::linked(token, &policy, &roles);
                if linked != *token {
                    let path = token_path(text(token, "AccessorID"));
                    self.undo.push(Undo::Restore(path.clone(), token.clone()));
                    let written = self.client.put_object(&path, &linked);
                    written.map_err(|error| format!("Error writing the token of {name}: {error}"))?;
                }
            }
            if plan.source == Source::Kept {
                continue;
            }
            // With an ID of our own, the token can also be deleted if the answer gets lost.
            let accessor = uuid();
            self.undo.push(Undo::Delete(token_path(&accessor)));
            let description = match plan.source {
                Source::Rotation => board_acls::unconfirmed_description(name),
                _ => board_acls::description(name),
            };
            let token = json!({ "AccessorID": accessor, "SecretID": plan.secret, "Description": description });
            let created = self.client.put_object("/v1/acl/token", &board_acls::linked(&token, &policy, &roles));
            created.map_err(|error| format!("Error creating the token of {name}: {error}"))?;
        }
        Ok(())
    }

    /// Reverts [`Enrolment::create`]. The roles stay: they grant nothing, and another command may use them by now.
    ///
    /// # Errors
    /// A request has failed, and the remaining steps were not tried.
    pub fn undo(self) -> Result<(), String> {
        let reverted = self.undo.iter().rev().try_for_each(|step| match step {
            Undo::Delete(path) => self.client.delete(path, &[]).map(drop),
            Undo::Restore(path, object) => self.client.put_object(path, object).map(drop),
        });
        reverted.map_err(|error| {
            format!("Some new tokens or policies may remain, so repeat the command with -keep-token: {error}")
        })
    }

    /// Deletes the tokens of the boards that are replaced, registers the nodes that wait for a board, and reports what was
    /// done.
    ///
    /// # Errors
    /// A request has failed. The new settings are valid.
    pub fn finish(self, context: &mut Context<'_>) -> Result<(), String> {
        for Plan { name, source, kept, replaces, meta, site, .. } in &self.plans {
            let policy = board_acls::policy_name(name);
            context.say(&match source {
                Source::New => format!("Created the token of {name}, with the policy {policy}"),
                Source::Kept => format!("{name} keeps its token, with the policy {policy}"),
                Source::Image => format!("Restored the token of {name} from its image, with the policy {policy}"),
                Source::Rotation => format!("Created a second token for {name}, with the policy {policy}"),
            });
            if *source == Source::Rotation || board_acls::is_rotating(kept) {
                context.say(&format!(
                    "The old token of {name} holds until `device configure -cluster` has sent the new one"
                ));
            }
            match (site, kept.iter().flat_map(board_acls::sites).find(|former| Some(former) != site.as_ref())) {
                (Some(site), Some(former)) => {
                    context.say(&format!("{name} has moved from the site {former} to {site}"))
                }
                (Some(site), None) => context.say(&format!("{name} is bound to the site {site}")),
                (None, Some(former)) => context.say(&format!("{name} has left the site {former}, and sees all sites")),
                (None, None) => {}
            }
            let is_gone = replaces.as_ref().map_or(Ok(false), |tokens| self.lock_out(context, name, tokens))?;
            let is_free =
                self.nodes.is_new(name) || (*source == Source::New && replaces.is_none() && self.nodes.is_stray(name));
            if self.nodes.can_expect() && (is_gone || is_free) {
                self.nodes.expect(&self.client, name, meta.clone()).map_err(|error| {
                    format!(
                        "Error registering the node {name}: {error}. The new settings are valid. Repeat the command with a \
                         token that has node:write and operator:write"
                    )
                })?;
            } else if is_gone {
                self.nodes.remove(&self.client, name)?;
            } else if site.is_some() || kept.iter().flat_map(board_acls::sites).next().is_some() {
                self.nodes.move_to(&self.client, name, site.as_deref()).map_err(|error| {
                    format!("Error moving the node {name}: {error}. Its token has moved. Repeat the command")
                })?;
            }
        }
        if !self.nodes.can_expect() {
            context.complain("Warning: until all servers run Lictor 0.2, a board is only listed after it has joined");
        }
        Ok(())
    }

    /// Deletes the old tokens of a board. Returns whether its node is free for another board.
    fn lock_out(&self, context: &mut Context<'_>, name: &str, tokens: &[Value]) -> Result<bool, String> {
        let is_alive = self.nodes.is_alive(name) || remote::is_live(&self.client, name).unwrap_or(true);
        for token in tokens {
            let accessor = text(token, "AccessorID");
            revoked::revoke(context, &self.client, Some(&self.folder), name, token).map_err(|error| {
                format!(
                    "Error deleting the old token of {name}: {error}. The new settings are valid. Repeat the command, or \
                     delete the token {accessor} yourself"
                )
            })?;
            context.say(&format!("Deleted the old token of {name}"));
        }
        if tokens.is_empty() {
            context.complain(&format!(
                "Warning: {name} has no old token that this command has created. If it has another one, delete that yourself"
            ));
        }
        if is_alive {
            context
                .complain(&format!("Warning: {name} may still run. Switch it off before another board takes its name"));
        }
        // A running board whose token is still valid may get these settings by `device configure`, which needs its node.
        Ok(!is_alive || !tokens.is_empty())
    }
}

/// Sets the datacenter of a board, and refuses settings with which it could not work in the cluster.
fn adapt(board: &mut Board, folder: &Folder) -> Result<(), String> {
    let (input, own) = (&mut board.input, &folder.datacenter);
    let name = input.name.trim();
    if name.is_empty() {
        return Err("-cluster needs the name of the board, because its token is only valid for that name".to_owned());
    }
    if folder.machines.iter().any(|machine| machine.name.eq_ignore_ascii_case(name)) {
        return Err(format!("{name} is the name of a machine: choose another one"));
    }
    if input.serf_only || input.require_channel == Some(false) {
        return Err("-cluster requires the channel: remove serf_only and require_channel".to_owned());
    }
    if !board.token.is_empty() || !board.keys.is_empty() {
        return Err("-cluster creates the tokens, and is not for sleeping devices: remove the token or key".to_owned());
    }
    match input.datacenter.replace(own.clone()) {
        Some(other) if !other.eq_ignore_ascii_case(own) => {
            Err(format!("the datacenter is {other:?}, but that of the cluster is {own:?}"))
        }
        _ => Ok(()),
    }
}
