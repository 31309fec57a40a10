//! Works out the next record and the image of a board, and refuses what could not work. Nothing is written here.

use agent_base::{
    site::{META, role_name},
    text::uuid,
};
use agent_embedded::{provision::Settings, update::RELEASE};

use super::{
    Record, State,
    change::{Change, Intent},
    edit::Edit,
    registry::{Board, Registry, Standing},
    take_over::Image,
    values::short_hash,
    wifi::Passwords,
};
use crate::cli::{
    context::Context,
    device::{
        cluster::{
            board_acls,
            policy::{self, Needs},
            remote,
        },
        error::Error,
        image::{
            settings::{Input, Secrets},
            site::{self, Wanted},
        },
    },
};

impl Registry {
    /// Whether a new board can have the name of this one.
    pub fn is_free(&self, board: &Board) -> Result<bool, Error> {
        let name = &board.record.name;
        let has_token = board.record.is_admitted() || board.valid_tokens().next().is_some();
        let owner = self.owner(name, has_token)?;
        // A restore brings the node of a removed board back, together with its policy.
        let is_remnant = board.record.state == State::Removed && board.policy.is_some();
        Ok(!has_token && (owner.is_none() || is_remnant || self.nodes.is_stray(name)))
    }

    /// Checks that this can be done to the board.
    pub fn check(&self, board: &Board, intent: Intent) -> Result<(), Error> {
        let record = &board.record;
        let name = record.name.clone();
        self.check_idle(&name)?;
        let is_free = self.is_free(board)?;
        match intent {
            _ if board.standing == Standing::Conflict => Err(Error::Conflict(name)),
            Intent::Add if is_free || record.state == State::Adding && record.valid_token().is_some() => Ok(()),
            _ if is_free && record.state == State::Removed => Err(Error::Removed(name)),
            _ if is_free => Err(Error::NoBoard(name)),
            Intent::Replace => self.check_not_live(board),
            Intent::ReplaceLive => Ok(()),
            _ if board.standing == Standing::Lost => Err(Error::Lost(name)),
            Intent::Add => Err(Error::NameInUse(name)),
            _ if record.valid_token().is_none() => Err(Error::NoToken(name)),
            Intent::Set | Intent::Rotate => Ok(()),
        }
    }

    /// Checks that the board takes settings over the air, as far as it has said, and that it will with its record's.
    pub fn check_air(&self, record: &Record) -> Result<(), Error> {
        let name = &record.name;
        let lacks_key = record.current_settings().is_some_and(|settings| settings.update_keys.is_empty());
        if self.nodes.update_metadata(name).is_some_and(|metadata| metadata.settings_format == Some(0)) {
            return Err(Error::OnlyFirmwareOverTheAir(name.clone()));
        }
        if lacks_key || self.nodes.has_registered(name) && self.nodes.meta(name, RELEASE).is_none() {
            return Err(Error::CableOnly(name.clone()));
        }
        Ok(())
    }

    /// Plans a change that comes with an image. `name` is as the user has spelled it.
    pub fn plan(
        &mut self,
        context: &mut Context<'_>,
        name: &str,
        mut board: Board,
        intent: Intent,
        edit: &Edit,
    ) -> Result<Change, Error> {
        self.check(&board, intent)?;
        let is_new = intent == Intent::Add && !board.record.is_admitted();
        let edit = &self.choose_keys(edit, is_new)?;
        if intent != Intent::Add && !edit.names_keys() {
            self.check_keys(context, &board, intent)?;
        }
        board.warn_of_repairs(context, intent, edit);
        let before = board.record.clone();
        let secret = self.choose_token(name, &mut board, intent, edit)?;
        if edit.has_pending {
            board.record.start_from_pending();
        }
        let former_networks: Vec<String> = board.record.networks().map(str::to_owned).collect();
        if let Some(image) = &edit.image {
            self.take_settings(&mut board.record, image)?;
        }
        let record = &mut board.record;
        if intent != Intent::Add && record.current_settings().is_none() {
            context.complain(&format!(
                "Warning: the current settings of {name} are not in this cluster directory. It loses those that this \
                 command does not name, such as its update keys"
            ));
            // Outdated settings may even be those of another customer's board with this name.
            let is_remote = matches!(remote::status(&self.access.client, name), Ok(Some(_)));
            record.settings.insert(Input::default()).convert(is_remote);
            record.wifi_passwords = Passwords::default();
        } else if before.state == State::Changing {
            context.complain(&format!("Warning: the last change of {name} has not ended. Its settings are a part of this one, but a new site is not"));
        }
        let former_meta = record.settings.as_ref().map(|settings| settings.node_meta.clone()).unwrap_or_default();
        let image = self.edit_settings(record, edit, &secret)?;
        if let Some(settings) = record.settings.as_ref().filter(|_| edit.may_drop_meta) {
            let stays = |key: &str| settings.node_meta.contains_key(key) || key == META && record.site.is_some();
            for key in former_meta.keys().filter(|key| !stays(key)) {
                context
                    .complain(&format!("Warning: {name} loses node_meta.{key}, and has only the keys that you name"));
            }
        }
        for key in record.settings.iter().flat_map(|settings| edit.kept_keys(settings)) {
            context.say(&format!("{name} keeps {key}, unless `device set -unset={key}` removes it"));
        }
        let has_other_network = record.settings.as_ref().is_some_and(|new| !former_networks.contains(&new.wifi));
        let names_password = edit.wifi_password.is_some() || edit.image.is_some();
        if has_other_network && !names_password && !record.wifi_passwords.first.is_empty() {
            context.complain(
                "Warning: the Wi-Fi password stays. -wifi-password-file changes it, and is empty for an open network",
            );
        }
        if let Some(settings) = record.settings.as_ref().filter(|settings| !settings.seeds.is_empty())
            && !edit.fields.contains_key("seeds")
            && !self.defaults()?.has_seeds_of(settings)
        {
            context.complain(&format!(
                "Warning: {name} keeps its own seeds, {}. `device set -unset=seeds` gives it the servers' current addresses",
                settings.seeds.join(", ")
            ));
        }
        let starts_from_confirmed = intent != Intent::Add && !edit.has_pending && edit.image.is_none();
        let (left_out, with_earlier) = before.left_out(edit, record).filter(|_| starts_from_confirmed).unzip();
        if let Some(names) = left_out {
            warn_of_pending(context, &before, &names);
        }
        self.check_password_is_for_used_network(edit, &before, record)?;
        self.warn_of_lost_network(context, &before, record);
        self.check_site(&board)?;
        self.defaults()?.warn_of_servers(context)?;
        let planned = Record { pending: None, ..std::mem::replace(&mut board.record, before.clone()) };
        let (hash, has_pending) = (short_hash(&image), edit.has_pending);
        Ok(Change { board, before, planned, intent, secret, image, hash, has_pending, with_earlier })
    }

    /// Whether an image has the settings of its board's record, or the pending ones.
    pub fn is_current(&mut self, record: &Record, image: &Image) -> Result<bool, Error> {
        if record.is_pending(&image.hash) || record.current_settings().is_none() {
            return Ok(true);
        }
        Ok(short_hash(&self.edit_settings(&mut record.clone(), &Edit::default(), &image.secret)?) == image.hash)
    }

    /// Whether an image has neither of those, nor the pending settings that a later image has left out.
    pub fn is_outdated(&mut self, record: &Record, image: &Image) -> Result<bool, Error> {
        let mut with_earlier = record.clone();
        with_earlier.start_from_pending();
        let has_earlier = record.pending.as_ref().is_some_and(|pending| pending.with_earlier.is_some());
        Ok(!(self.is_current(record, image)? || has_earlier && self.is_current(&with_earlier, image)?))
    }

    /// Checks that the keys in the record are those that the board is to keep.
    fn check_keys(&mut self, context: &mut Context<'_>, board: &Board, intent: Intent) -> Result<(), Error> {
        let (name, keys) = (&board.record.name, board.record.update_keys());
        if let Some(id) = board.unknown_key {
            return Err(Error::UnknownUpdateKey { name: name.clone(), id });
        }
        if board.stored.current_settings().is_some()
            && board.stored.pending.is_none()
            && board.stored.update_keys() != keys
        {
            let keys: Vec<String> = keys.iter().map(ToString::to_string).collect();
            context.say(&format!(
                "{name} reports other update keys than its record had, and keeps them: {}",
                keys.join(", ")
            ));
        }
        let is_for_new_hardware = intent.is_replacement() || self.nodes.is_new(name);
        if is_for_new_hardware { self.check_not_retired(&board.record) } else { Ok(()) }
    }

    /// Changes only the site and the rules, of which the board itself need not know.
    pub fn plan_rights(&mut self, board: &mut Board, edit: &Edit) -> Result<(), Error> {
        self.defaults()?;
        self.check(board, Intent::Set)?;
        let record = &mut board.record;
        record.site = edit.site.or(record.site.take());
        if let Some((settings, site)) = record.settings.as_ref().zip(record.site.as_ref()) {
            site::record(&mut settings.node_meta.clone(), site).map_err(|why| edit.invalid(why))?;
        }
        record.allow(edit.needs.clone(), Needs::default(), Needs::default());
        self.check_site(board)
    }

    /// Returns the token for the image.
    fn choose_token(&self, name: &str, board: &mut Board, intent: Intent, edit: &Edit) -> Result<String, Error> {
        let record = &mut board.record;
        let token = match intent {
            Intent::Add => {
                if record.is_admitted() {
                    record.check_stays(&edit.site)?;
                } else {
                    *record = record.successor(name);
                }
                record.revision.hardware = Some(record.revision.advance());
                board.standing = Standing::Clear;
                &mut record.token
            }
            Intent::Set if record.rotated.is_none() => &mut record.token,
            // The board may already have the token of a rotation that is under way.
            Intent::Set | Intent::Rotate => &mut record.rotated,
            Intent::Replace | Intent::ReplaceLive => {
                if record.state == State::Absent {
                    // Without a role, the node's metadata is a mere label.
                    let site = self.nodes.meta(name, META).map(str::to_ascii_lowercase);
                    record.site = site.filter(|site| self.roles.contains_key(&role_name(site))).or(record.site.take());
                }
                return Ok(uuid());
            }
        };
        let secret = token.get_or_insert_with(uuid).clone();
        if intent == Intent::Add {
            record.state = State::Adding;
        }
        Ok(secret)
    }

    /// Applies the edit to a record, and returns its image.
    fn edit_settings(&mut self, record: &mut Record, edit: &Edit, secret: &str) -> Result<Vec<u8>, Error> {
        let before = record.settings.take().unwrap_or_default();
        let mut settings = edit.apply(&before)?;
        if !settings.name.trim().is_empty() && !settings.name.trim().eq_ignore_ascii_case(&record.name) {
            return Err(edit.invalid(format!("the name is {:?}, but this board is {}", settings.name, record.name)));
        }
        settings.name.clone_from(&record.name);
        self.check_conflicts(&settings).map_err(|why| edit.invalid(why))?;
        record.wifi_passwords = edit.passwords(&before, &record.wifi_passwords, &settings)?;
        record.site = edit.site.or(record.site.take());

        let defaults = self.defaults()?;
        defaults.check(&settings).map_err(|why| edit.invalid(why))?;
        let (mut whole, keys) = defaults.complete(&settings)?;
        if let Some(site) = &record.site {
            site::record(&mut whole.node_meta, site).map_err(|why| edit.invalid(why))?;
            settings.node_meta.remove(META);
        }
        let Passwords { first, second } = &record.wifi_passwords;
        let image = whole.image(Secrets { keys: &keys, token: secret, wifi: first, second_wifi: second });
        let image = image.map_err(|why| match edit.kept_keys(&settings).join(", ") {
            kept if kept.is_empty() => edit.invalid(why),
            kept => edit.invalid(format!("{why}. These stay, unless `device set -unset` removes them: {kept}")),
        })?;
        record.allow(edit.needs.clone(), Needs::of_settings(&before), Needs::of_settings(&settings));
        record.seeds = Settings::decode(&image).iter().flat_map(|it| &it.seeds).map(ToString::to_string).collect();
        record.settings = Some(settings);
        record.has_outdated_settings = false;
        Ok(image)
    }

    /// Refuses to lock out a remote board that runs, because only a visit would bring it back.
    fn check_not_live(&self, board: &Board) -> Result<(), Error> {
        let name = &board.record.name;
        if board.valid_tokens().next().is_none() {
            return Ok(());
        }
        match remote::is_live(&self.access.client, name) {
            Ok(false) => Ok(()),
            Ok(true) => Err(Error::StillRuns(name.clone())),
            Err(source) => Err(Error::MayRun { name: name.clone(), source }),
        }
    }

    /// Refuses a node ID or an address that another member has.
    fn check_conflicts(&self, settings: &Input) -> Result<(), String> {
        let id = settings.node_id.trim();
        let address = settings.advertised_socket();
        for other in self.nodes.members.iter().filter(|other| !other.name.eq_ignore_ascii_case(&settings.name)) {
            if !id.is_empty() && other.tag("id").eq_ignore_ascii_case(id) {
                return Err(format!("node_id is that of the member {}: remove it, or choose another one", other.name));
            }
            if other.is_alive()
                && address.is_some_and(|own| other.ip() == Some((*own.ip()).into()) && other.port == own.port())
            {
                return Err(format!("advertise is the address of the member {}: choose another one", other.name));
            }
        }
        Ok(())
    }
}

/// Names the pending values that a change leaves out. The board may have been flashed with them.
fn warn_of_pending(context: &mut Context<'_>, record: &Record, left_out: &[String]) {
    context.complain(&format!(
        "Warning: {} has not confirmed these pending settings, so this change leaves them out: {}. To include them, repeat it \
         with -pending, before the board runs with this change",
        record.name,
        left_out.join(", ")
    ));
}

impl Board {
    /// Names what a change does besides the `edit`, because it makes the cluster match the record.
    pub fn warn_of_repairs(&self, context: &mut Context<'_>, intent: Intent, edit: &Edit) {
        let is_elsewhere = self.valid_tokens().any(|token| board_acls::sites(token).ne(self.record.site.as_deref()));
        if is_elsewhere && edit.site == Wanted::Unchanged {
            context.complain(&format!(
                "Warning: an earlier command has recorded {} {}, which takes effect if this change succeeds",
                self.record.name,
                self.record.place()
            ));
        }
        // The user may have deleted the policy to cut the board off.
        if !intent.is_replacement() && !self.valid_tokens().all(board_acls::has_rights) {
            context.complain(&format!(
                "Warning: the token of {} has no rights, and gets its policy back with any change. \
                 `device remove` locks a board out",
                self.record.name
            ));
        }
    }
}

impl Record {
    /// Checks that a repeated command names no other site, which would mean another board with the same name.
    pub fn check_stays(&self, site: &Wanted) -> Result<(), Error> {
        if site.or(self.site.clone()) == self.site {
            return Ok(());
        }
        Err(Error::OtherSite { name: self.name.clone(), place: self.place() })
    }

    /// Adds the rules for what the user has `named`, and for what the settings need `now`, but did not need `before`. No rule
    /// is removed, because the board may roll back to its old settings. None returns that the user has removed by hand.
    pub fn allow(&mut self, mut named: Needs, before: Needs, now: Needs) {
        let is_new = self.rules.is_empty() || self.state == State::Adding;
        if is_new && named.services.is_empty() {
            named.services.push(policy::STOCK_SERVICE.to_owned());
        }
        for (needs, known) in [(named, Needs::default()), (now, before)] {
            let known = if is_new { Vec::new() } else { known.rules(&self.name) };
            let mut rules = needs.rules(&self.name);
            rules.retain(|rule| !known.contains(rule));
            if !rules.is_empty() {
                self.rules = policy::extend(&self.rules, &rules);
            }
        }
    }
}
