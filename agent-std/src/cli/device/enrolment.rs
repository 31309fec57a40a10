//! `device provision -cluster`: completes the settings of boards from their cluster, and creates their policies and tokens.
//!
//! ```text
//! plan ─▶ (images are checked) ─▶ create ─▶ (images are written) ─▶ finish
//!                                    └──────── on failure ────────▶ undo
//! ```
//!
//! Only `finish` deletes something that existed before, so a failed command leaves working boards as they are.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use agent_base::{
    model::{CRITICAL, Map},
    site::META,
    text::uuid,
};
use agent_embedded::update::StoreKey;
use agent_embedded::{
    provision::{Error, MoreSettings, Settings},
    registration::Registration,
};
use agent_health::NodeKind;
use clap::ArgMatches;
use serde_json::{Value, json};

use super::{
    admin::{Admin, text},
    board_acls::{self, BoardAcls, policy_path, token_path},
    cluster_settings::{self, Folder},
    files,
    nodes::Nodes,
    policy::{self, Needs, Rule},
    provision::Board,
    remote,
    site::{self, Recorded, Wanted},
};
use crate::cli::{client::ClientError, context::Context, flags};

/// What the user has said about names that are in use.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Existing {
    Refuse,
    Replace,
    KeepToken,
}

/// What happens to one board.
#[derive(Default)]
struct Plan {
    name: String,
    secret: String,
    /// The tokens that stay valid. Unless one of them has the secret, a new one is to be created.
    kept: Vec<Value>,
    /// The tokens that the new one replaces. `None`: no board is replaced.
    replaces: Option<Vec<Value>>,
    /// The node metadata in its settings, and its site.
    meta: Map<String>,
    site: Option<String>,
}

impl Plan {
    fn has_new_token(&self) -> bool {
        self.kept.iter().all(|token| token["SecretID"] != self.secret)
    }
}

/// A step that reverts a change.
enum Undo {
    /// Delete the object at this path.
    Delete(String),
    /// Write this policy or token back to its path.
    Restore(String, Value),
}

/// The changes to a cluster for some boards.
pub struct Enrolment {
    admin: Admin,
    acls: BoardAcls,
    nodes: Nodes,
    services: Vec<String>,
    keys: Vec<String>,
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
        let existing = match (flags::is_on(matches, "replace"), flags::is_on(matches, "keep-token")) {
            (true, true) => return Err("-replace makes a new token, and -keep-token does not: choose one".to_owned()),
            (true, false) => Existing::Replace,
            (false, true) => Existing::KeepToken,
            (false, false) => Existing::Refuse,
        };
        let services = policy::service_names(matches)?;
        let keys = policy::key_names(&flags::values(matches, "watch-key"))?;
        let admin = Admin::connect(context, matches, Some(path))?;
        let folder = Folder::read(path)?;
        for board in &mut *boards {
            adapt(board, &folder).map_err(|why| board.error(&why))?;
        }
        let acls =
            board_acls::read(&admin).map_err(|error| board_acls::unreadable(&error, context.product.command()))?;
        let nodes = Nodes::read(&admin)?;
        let servers = folder.servers(&nodes.members)?;
        // A table has no column for this, so all boards agree.
        let is_remote = boards.iter().any(|board| board.input.remote);
        let seeds = if is_remote {
            remote::check_servers(&nodes.members)?;
            remote::seeds(&admin, &servers)?
        } else {
            cluster_settings::seeds(&servers)
        };
        if let Some(warning) = cluster_settings::check_channel(&nodes.members)? {
            context.complain(&warning);
        }
        let mut enrolment = Enrolment { admin, acls, nodes, services, keys, plans: Vec::new(), undo: Vec::new() };
        for board in &mut *boards {
            let plan = enrolment.plan_one(context, board, existing).map_err(|why| board.error(&why))?;
            let was_known = !plan.kept.is_empty() || plan.replaces.is_some();
            if was_known && !is_remote && remote::status(&enrolment.admin, &plan.name).is_some() {
                let name = &plan.name;
                context
                    .complain(&format!("Warning: {name} is a remote board. Without -remote, it gets the gossip key"));
            }
            enrolment.plans.push(plan);
        }
        // In a table, new boards may stand beside those that keep their tokens.
        if existing == Existing::KeepToken && enrolment.plans.iter().all(Plan::has_new_token) {
            return Err(
                "-keep-token: there is no token to keep. Check the name, or leave the flag out for a new board"
                    .to_owned(),
            );
        }
        if enrolment.plans.iter().any(|plan| plan.site.is_some()) {
            for Plan { name, .. } in enrolment.plans.iter().filter(|plan| plan.site.is_none()) {
                context.complain(&format!("Warning: {name} has no site, so it sees all sites"));
            }
        }
        let gossip_keys = if is_remote { String::new() } else { cluster_settings::gossip_keys(&enrolment.admin)? };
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
        let role = board_acls::role(&self.admin)?;
        let mut site_roles = BTreeMap::new();
        for site in self.plans.iter().filter_map(|plan| plan.site.as_ref()) {
            if !site_roles.contains_key(site) {
                site_roles.insert(site.clone(), board_acls::site_role(&self.admin, site)?);
            }
        }
        for (number, image) in images.iter().enumerate() {
            let name = self.plans[number].name.clone();
            let rules = self.rules(&name, image)?;
            let policy = self.write_policy(&name, rules, self.plans[number].kept.is_empty());
            let policy = policy.map_err(|error| format!("Error writing the policy of {name}: {error}"))?;
            let plan = &self.plans[number];
            let roles = [Some(&role), plan.site.as_ref().map(|site| &site_roles[site])];
            let roles: Vec<String> = roles.into_iter().flatten().cloned().collect();
            for token in &plan.kept {
                let linked = board_acls::linked(token, &policy, &roles);
                if linked != *token {
                    let path = token_path(text(token, "AccessorID"));
                    self.undo.push(Undo::Restore(path.clone(), token.clone()));
                    let written = self.admin.put(&path, &linked);
                    written.map_err(|error| format!("Error writing the token of {name}: {error}"))?;
                }
            }
            if !plan.has_new_token() {
                continue;
            }
            // With an ID of our own, the token can also be deleted if the answer gets lost.
            let accessor = uuid();
            self.undo.push(Undo::Delete(token_path(&accessor)));
            let description = board_acls::description(&name);
            let token = json!({ "AccessorID": accessor, "SecretID": plan.secret, "Description": description });
            let created = self.admin.put("/v1/acl/token", &board_acls::linked(&token, &policy, &roles));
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
            Undo::Delete(path) => self.admin.delete(path),
            Undo::Restore(path, object) => self.admin.put(path, object).map(drop),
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
        for plan @ Plan { name, kept, replaces, meta, site, .. } in &self.plans {
            context.say(&match plan.has_new_token() {
                true => format!("Created the token of {name}, with the policy {}", board_acls::policy_name(name)),
                false => format!("{name} keeps its token, with the policy {}", board_acls::policy_name(name)),
            });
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
                self.nodes.is_new(name) || (kept.is_empty() && replaces.is_none() && self.nodes.is_stray(name));
            if self.nodes.can_expect() && (is_gone || is_free) {
                self.nodes.expect(&self.admin, name, meta.clone()).map_err(|error| {
                    format!(
                        "Error registering the node {name}: {error}. The new settings are valid. Repeat the command with a \
                         token that has node:write and operator:write"
                    )
                })?;
            } else if is_gone {
                self.nodes.remove(&self.admin, name)?;
            }
        }
        if !self.nodes.can_expect() {
            context.complain("Warning: until all servers run Lictor 0.2, a board is only listed after it has joined");
        }
        Ok(())
    }

    /// Deletes the old tokens of a board. Returns whether its node is free for another board.
    fn lock_out(&self, context: &mut Context<'_>, name: &str, tokens: &[Value]) -> Result<bool, String> {
        let is_alive = self.nodes.is_alive(name) || remote::status(&self.admin, name).is_some_and(|it| it != CRITICAL);
        for accessor in tokens.iter().map(|token| text(token, "AccessorID")) {
            self.admin.delete(&token_path(accessor)).map_err(|error| {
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

    /// Chooses the token and the site of a board, and adds the site to its settings.
    fn plan_one(&self, context: &mut Context<'_>, board: &mut Board, existing: Existing) -> Result<Plan, String> {
        let name = board.input.name.trim().to_owned();
        self.check_conflicts(&name, board)?;
        let previous = board.out.as_deref().and_then(files::previous).filter(|bytes| !bytes.is_empty());
        // The cluster's folder has files of which there is no other copy.
        if previous.as_deref().is_some_and(|bytes| Settings::decode(bytes) == Err(Error::NotSettings)) {
            return Err(
                "-out names a file that is not the image of a board: choose another one, or delete it".to_owned()
            );
        }
        let previous = previous.as_deref().and_then(|image| Settings::decode(image).ok());
        let tokens = board_acls::read_tokens(&self.acls, &self.admin, &name)?;
        let mut plan = self.choose_token(&name, &tokens, previous.as_ref(), existing)?;
        let own_image = previous.filter(|previous| previous.node_name.eq_ignore_ascii_case(&name));
        plan.site = self.choose_site(context, board, &plan, &tokens, own_image.as_ref())?;
        plan.meta.clone_from(&board.input.node_meta);
        if let Some(site) = &plan.site {
            site::check_servers(&self.nodes.members)
                .map_err(|why| format!("it cannot have the site {site}, because {why}"))?;
            if !site::record(&mut board.input.node_meta, site)? {
                context.complain(&format!(
                    "Warning: the node metadata of {name} leaves no room for its site in the image. The site holds, but \
                     you must name it again if a restore loses the token"
                ));
            }
            plan.meta.insert(META.to_owned(), site.clone());
            board.site = Wanted::Site(site.clone());
        }
        Ok(plan)
    }

    /// `tokens` are those that the name has now, and `previous` is the image in the output file.
    fn choose_token(
        &self,
        name: &str,
        tokens: &[Value],
        previous: Option<&Settings<'_>>,
        existing: Existing,
    ) -> Result<Plan, String> {
        let registered = self.nodes.registered_kind(&self.admin, name)?;
        // A stolen board must not prevent its replacement by the tags of a machine.
        let is_board = !tokens.is_empty() && registered == Some(NodeKind::Member);
        let kind = if is_board { Some(NodeKind::Board) } else { self.nodes.kind(name, registered) };
        let new = Plan { name: name.to_owned(), secret: uuid(), ..Plan::default() };
        match kind {
            Some(kind) if kind.is_machine() => {
                return Err(format!("{name} is the name of a machine: choose another one"));
            }
            Some(kind) if kind.is_device() => {
                return Err(format!("{name} is the name of a sleeping device: choose another one"));
            }
            None if tokens.is_empty() => return Ok(new),
            _ if existing == Existing::Replace => return Ok(Plan { replaces: Some(tokens.to_vec()), ..new }),
            _ if tokens.is_empty() && self.nodes.is_stray(name) => return Ok(new),
            _ => {}
        }
        // If the output file has the board's token, the command is being repeated for the same board.
        let is_repeated = |token: &&Value| previous.is_some_and(|previous| token["SecretID"] == previous.token);
        let newest = tokens.first().filter(|_| existing == Existing::KeepToken);
        if let Some(token) = newest.or_else(|| tokens.iter().find(is_repeated)) {
            return Ok(Plan { secret: text(token, "SecretID").to_owned(), kept: tokens.to_vec(), ..new });
        }
        Err(match tokens.is_empty() {
            true => format!(
                "the name {name} is in use, by a node whose token was deleted, or was not created by this command. Choose \
                 another name, or pass -replace to give this name a new token"
            ),
            false => format!(
                "the name {name} is in use. Pass -keep-token if these are new settings for the same board. Pass \
                 -replace if another board takes its place: that deletes the old token, and locks the old board out"
            ),
        })
    }

    /// Returns the site of a board. Unless the user says otherwise, it is that of its tokens. A restore or a deleted role
    /// may have unbound them, so its previous `image` comes next, and then its node.
    fn choose_site(
        &self,
        context: &mut Context<'_>,
        board: &Board,
        plan: &Plan,
        tokens: &[Value],
        image: Option<&Settings<'_>>,
    ) -> Result<Option<String>, String> {
        let name = &plan.name;
        match &board.site {
            Wanted::Site(site) => return Ok(Some(site.clone())),
            Wanted::NoSite => return Ok(None),
            Wanted::Unchanged => {}
        }
        let is_known = !plan.kept.is_empty() || plan.replaces.is_some();
        let recorded = image.filter(|_| is_known).map_or(Recorded::NoSite, Recorded::of);
        let mut bound: BTreeSet<String> = tokens.iter().flat_map(board_acls::sites).collect();
        if let Some(site) = bound.pop_first() {
            if let Some(other) = bound.first() {
                return Err(format!("{name} is bound to the sites {site} and {other}: choose one with -site"));
            }
            if let Recorded::Site(other) = recorded
                && other != site
            {
                context.complain(&format!(
                    "Warning: the previous image of {name} has the site {other}, but its token has {site}. If a restore \
                     has undone a move, pass -site={other}"
                ));
            }
            return Ok(Some(site));
        }
        // In these cases, the metadata is a mere label.
        if board.input.node_meta.contains_key(META) || site::check_servers(&self.nodes.members).is_err() {
            return Ok(None);
        }
        let of_node = self.nodes.meta(name, META).filter(|_| is_known && tokens.is_empty());
        match (recorded, of_node.and_then(|site| agent_base::site::parse(site).ok())) {
            (Recorded::Site(site), _) | (_, Some(site)) => Ok(Some(site)),
            (Recorded::Unnamed, None) => {
                Err(format!("{name} had a site, which its image does not name: pass -site or -no-site"))
            }
            (Recorded::Unknown | Recorded::NoSite, None) => Ok(None),
        }
    }

    /// Refuses a node ID or an address that another member has.
    fn check_conflicts(&self, name: &str, board: &Board) -> Result<(), String> {
        let id = board.input.node_id.trim();
        for other in self.nodes.members.iter().filter(|other| !other.name.eq_ignore_ascii_case(name)) {
            if !id.is_empty() && other.tag("id").eq_ignore_ascii_case(id) {
                return Err(format!("node_id is that of the member {}: remove it, or choose another one", other.name));
            }
            if other.is_alive()
                && board
                    .input
                    .advertised_socket()
                    .is_some_and(|own| (other.addr, other.port) == ((*own.ip()).into(), own.port()))
            {
                return Err(format!("advertise is the address of the member {}: choose another one", other.name));
            }
        }
        Ok(())
    }

    /// Returns the rules for the firmware, and for everything in the settings.
    fn rules(&self, name: &str, image: &[u8]) -> Result<Vec<Rule>, String> {
        let settings = Settings::decode(image).map_err(|error| error.to_string())?;
        let more = MoreSettings::decode(image).map_err(|error| error.to_string())?;
        let mut needs = Needs { services: self.services.clone(), keys: self.keys.clone(), firmware: None };
        if needs.services.is_empty() {
            needs.services.push(policy::STOCK_SERVICE.to_owned());
        }
        if needs.services.iter().any(|service| service == policy::STOCK_SERVICE) {
            needs.keys.push(policy::STOCK_KEY.to_owned());
        }
        let mut rest = settings.registrations;
        while let Some((registration, behind)) = Registration::decode(rest) {
            if let Registration::Service(service) = registration {
                needs.services.push(service.name.to_owned());
            }
            rest = behind;
        }
        // Settings do not say which kind of board they are for.
        needs.firmware = (!more.update_keys.is_empty()).then(|| StoreKey::Firmware.to_string());
        Ok(policy::board_rules(name, needs).into_iter().flat_map(|(_, rules)| rules).collect())
    }

    /// Writes the policy of a board, and returns its ID. A board that keeps its token loses no rule: it still runs with its
    /// old settings, and may roll back to them.
    fn write_policy(&mut self, name: &str, rules: Vec<Rule>, is_new: bool) -> Result<String, ClientError> {
        let Some(id) = self.acls.policy(name) else {
            let policy = json!({
                "Name": board_acls::policy_name(name),
                "Description": board_acls::description(name),
                "Rules": policy::extend("", &rules),
            });
            let id = text(&self.admin.put("/v1/acl/policy", &policy)?, "ID").to_owned();
            self.undo.push(Undo::Delete(policy_path(&id)));
            return Ok(id);
        };
        let before = self.admin.get(&policy_path(id))?;
        let mut after = before.clone();
        after["Rules"] = policy::extend(if is_new { "" } else { text(&before, "Rules") }, &rules).into();
        if after != before {
            self.undo.push(Undo::Restore(policy_path(id), before));
            self.admin.put(&policy_path(id), &after)?;
        }
        Ok(id.to_owned())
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
