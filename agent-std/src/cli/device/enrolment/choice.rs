//! Chooses the token and the site of each board. Nothing is changed here.

use agent_base::{site::META, text::uuid};
use agent_embedded::{
    provision::{Error, Settings},
    update::RELEASE,
};
use agent_health::{NodeKind, registration::UNREGISTERED};
use serde_json::Value;

use super::{Enrolment, Existing, Plan, Source};
use crate::cli::{
    client::text,
    context::Context,
    device::{
        cluster::{board_acls, remote},
        commands::provision::{Board, Previous, channel_token},
        image::site::{self, Recorded, Wanted},
        lost,
    },
    files,
};

impl Enrolment {
    /// Chooses the token and the site of a board, and adds the site to its settings.
    pub(super) fn plan_one(
        &self,
        context: &mut Context<'_>,
        board: &mut Board,
        existing: Existing,
    ) -> Result<Plan, String> {
        let name = board.input.name.trim().to_owned();
        self.check_conflicts(&name, board)?;
        let previous = board.out.as_deref().and_then(files::previous).filter(|bytes| !bytes.is_empty());
        // The cluster's folder has files of which there is no other copy.
        if previous.as_deref().is_some_and(|bytes| Settings::decode(bytes) == Err(Error::NotSettings)) {
            return Err(
                "-out names a file that is not the image of a board: choose another one, or delete it".to_owned()
            );
        }
        let image = previous.as_deref().and_then(|image| Settings::decode(image).ok());
        let own_image = image.clone().filter(|image| image.node_name.eq_ignore_ascii_case(&name));
        let tokens = board_acls::read_tokens(&self.acls, &self.client, &name)?;
        let secret = previous.as_deref().and_then(channel_token);
        let has = |tokens: &[Value]| tokens.iter().any(|token| token["SecretID"].as_str() == secret);
        let is_revoked = secret.is_some_and(|secret| self.revoked.has(secret));
        let mut plan = match secret.filter(|_| own_image.is_some() && !is_revoked && !has(&tokens)) {
            Some(unknown) => self.choose_for_unknown_token(&name, board, &tokens, unknown, existing)?,
            None => self.choose_token(&name, &tokens, image.as_ref().map(|image| image.token), existing)?,
        };
        if plan.source == Source::Rotation {
            self.check_rotation(&name, board)?;
        }
        let is_rotating = plan.source == Source::Rotation || board_acls::is_rotating(&plan.kept);
        board.previous = if is_revoked || plan.replaces.as_deref().is_some_and(has) {
            Previous::Revoked
        } else if is_rotating && has(&plan.kept) {
            Previous::Rotated
        } else {
            Previous::Kept
        };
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

    /// Like [`Enrolment::choose_token`], if the output file has the only copy of a token of this board.
    fn choose_for_unknown_token(
        &self,
        name: &str,
        board: &Board,
        tokens: &[Value],
        unknown: &str,
        existing: Existing,
    ) -> Result<Plan, String> {
        let is_current = |token: &Value| !self.revoked.has(text(token, "SecretID"));
        if matches!(existing, Existing::Replace | Existing::ReplaceLive) || tokens.iter().any(is_current) {
            return self.choose_token(name, tokens, None, existing);
        }
        lost::check(&self.client, &self.acls, name, tokens).map_err(|why| {
            format!(
                "the image in -out has the only copy of a token of {name}, which the cluster does not know: {why}. For a new \
                 token, delete the image or pass -replace. To admit the old one again, pass the image to `device restore -force`"
            )
        })?;
        // A board whose token was being rotated needs both tokens.
        let predecessor = board.out.as_deref().and_then(|out| files::previous(&files::predecessor_path(out, unknown)));
        if existing == Existing::KeepToken && tokens.is_empty() && predecessor.is_none() {
            self.check_owner(name, tokens)?;
            return Ok(Plan {
                name: name.to_owned(),
                secret: unknown.to_owned(),
                source: Source::Image,
                ..Plan::default()
            });
        }
        Err(format!(
            "the image in -out has the only copy of a token of {name}, which the cluster does not know. If a restore has lost \
             it, `device restore` brings the board back. If no board needs it any more, pass -replace"
        ))
    }

    /// Returns what has this name. `tokens` are those of a board with it.
    fn check_owner(&self, name: &str, tokens: &[Value]) -> Result<Option<NodeKind>, String> {
        match self.nodes.owner(&self.client, name, !tokens.is_empty())? {
            Some(NodeKind::Watched) => {
                Err(format!("{name} is the name of a watched host: choose another one, or deregister that"))
            }
            Some(kind) if kind.is_machine() => Err(format!("{name} is the name of a machine: choose another one")),
            Some(kind) if kind.is_device() => {
                Err(format!("{name} is the name of a sleeping device: choose another one"))
            }
            kind => Ok(kind),
        }
    }

    /// Checks that a new token can reach a board, and that later ones can.
    fn check_rotation(&self, name: &str, board: &Board) -> Result<(), String> {
        if !self.nodes.is_new(name)
            && self.nodes.meta(name, UNREGISTERED).is_none()
            && self.nodes.meta(name, RELEASE).is_none()
        {
            return Err(format!(
                "{name} takes no settings over the network, so -rotate cannot reach it. Pass -replace, and flash the board"
            ));
        }
        if board.input.update_keys.is_empty() {
            return Err(
                "-rotate needs -update-key, because the new image replaces all settings of the board".to_owned()
            );
        }
        Ok(())
    }

    /// Refuses to lock out a remote board that runs, because only a visit would bring it back.
    fn check_not_live(&self, name: &str) -> Result<(), String> {
        match remote::is_live(&self.client, name) {
            Ok(false) => Ok(()),
            Ok(true) => Err(format!(
                "{name} is a remote board that still sends heartbeats, and -replace would lock it out until it is flashed. \
                 Pass -rotate to send it a new token, or add -force"
            )),
            Err(error) => {
                Err(format!("{name} may still run, but its checks cannot be read: {error}. Add -force to go on"))
            }
        }
    }

    /// `tokens` are those that the name has now, and `previous` is the one in the output file.
    fn choose_token(
        &self,
        name: &str,
        tokens: &[Value],
        previous: Option<&str>,
        existing: Existing,
    ) -> Result<Plan, String> {
        let kind = self.check_owner(name, tokens)?;
        let new = Plan { name: name.to_owned(), secret: uuid(), ..Plan::default() };
        let kept = match existing {
            Existing::Rotate if tokens.is_empty() => {
                return Err(format!("-rotate: {name} has no token that this command has created"));
            }
            _ if kind.is_none() && tokens.is_empty() => return Ok(new),
            Existing::Replace | Existing::ReplaceLive => {
                // Without a token to delete, nobody is locked out.
                if existing == Existing::Replace && !tokens.is_empty() {
                    self.check_not_live(name)?;
                }
                return Ok(Plan { replaces: Some(tokens.to_vec()), ..new });
            }
            _ if tokens.is_empty() && self.nodes.is_stray(name) => return Ok(new),
            // The board may already have the token of a rotation that is under way.
            Existing::Rotate => match tokens.first().filter(|_| board_acls::is_rotating(tokens)) {
                None => return Ok(Plan { source: Source::Rotation, kept: tokens.to_vec(), ..new }),
                unconfirmed => unconfirmed,
            },
            Existing::KeepToken => tokens.first(),
            // If the output file has the board's token, the command is being repeated for the same board.
            Existing::Refuse => tokens.iter().find(|token| token["SecretID"].as_str() == previous),
        };
        if let Some(token) = kept {
            let secret = text(token, "SecretID").to_owned();
            return Ok(Plan { secret, source: Source::Kept, kept: tokens.to_vec(), ..new });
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
        let recorded = image.filter(|_| plan.is_known()).map_or(Recorded::NoSite, Recorded::of);
        if let Some(site) = board_acls::site_of(name, tokens)? {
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
        let is_restored = plan.source == Source::Image;
        let of_node = self.nodes.meta(name, META).filter(|_| plan.replaces.is_some() && tokens.is_empty());
        // Without a role, the node's metadata is a mere label.
        match (recorded, of_node.map(str::to_ascii_lowercase).filter(|site| self.sites.contains(site))) {
            (Recorded::Site(site), _) | (_, Some(site)) => Ok(Some(site)),
            (Recorded::NoSite, None) => Ok(None),
            (Recorded::Unknown, None) if !is_restored => Ok(None),
            (Recorded::Unknown | Recorded::Unnamed, None) => {
                Err(format!("the previous image of {name} had no room to name its site: pass -site or -no-site"))
            }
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
                    .is_some_and(|own| other.ip() == Some((*own.ip()).into()) && other.port == own.port())
            {
                return Err(format!("advertise is the address of the member {}: choose another one", other.name));
            }
        }
        Ok(())
    }
}
