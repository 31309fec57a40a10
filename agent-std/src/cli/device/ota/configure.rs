//! Sends new settings to boards over the network. A board keeps them only if it is healthy with them.

use std::{cell::Cell, collections::BTreeMap, path::Path};

use agent_base::model::{AclToken, NodeInfo};
use agent_core::{
    agent::WIFI_KEY,
    wire::{
        channel::Keys,
        crypt::{Key, NONCE},
    },
};
use agent_embedded::{
    provision::{MoreSettings, Settings, format_of},
    update::{BASE_FORMAT, KeyId, MAX_ORDER, Metadata, Parcel, Protection, Refusal, SettingsOrder, Status},
};
use agent_rollout::{Board, Boards, Plan, Rollout};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::signature::{Ed25519KeyPair, KeyPair as _};

use super::{
    fleet,
    key::PublicKey,
    orders::{self, Job},
};
use crate::cli::{
    context::{Context, Outcome},
    device::{
        cluster::{board_acls::is_unconfirmed, cluster_settings, nodes, remote},
        error::Error,
        image::settings::has_second_wifi,
        record::{access::Access, pending, wifi::IGNORES_SECOND},
    },
    health::Snapshot,
};

/// How settings are sent.
pub struct Options {
    pub key: Ed25519KeyPair,
    /// `None`: the one that the cluster has now.
    pub gossip: Option<Key>,
    pub plan: Plan,
    pub is_dry: bool,
    /// Whether a board may lose its token, or the channel.
    pub allows_insecure: bool,
    /// Whether a board may lose the key that signs.
    pub replaces_key: bool,
}

impl Options {
    /// Whether the image lacks the key that signs, although the user is not replacing that.
    pub fn refuses_keys_of(&self, image: &[u8]) -> bool {
        !self.replaces_key && !update_keys(image).iter().any(|own| own == self.key.public_key().as_ref())
    }

    /// Checks that a board with this metadata could take the image. `wifi` is the network that it reports.
    pub fn check(&self, metadata: &Metadata, wifi: Option<&str>, image: &[u8]) -> Result<(), String> {
        if wifi.is_none() && has_second_wifi(image) {
            return Err(IGNORES_SECOND.to_owned());
        }
        check_format(metadata, image)?;
        Ok(check_emergency_key(metadata, image, PublicKey::of(&self.key).id())?)
    }
}

/// What has become of the settings for a board.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    #[default]
    NotSent,
    /// The board has not got the order to keep them, so it rolls back.
    Tried,
    /// The same in a rollout that has ended. `has_other_token`: the board has shown that it does not have the image's token.
    Rejected {
        has_other_token: bool,
        /// Whether the cause was this board, and not another one.
        has_failed: bool,
    },
    /// It may have got that order.
    MayKeep,
    Kept,
}

/// The result of [`send`]. Some boards may be done although it has failed.
pub struct Sent {
    pub outcome: Outcome,
    pub fates: BTreeMap<String, Fate>,
}

/// The settings for one board.
pub struct Outgoing {
    pub path: String,
    pub bytes: Vec<u8>,
    /// The name that the board has now.
    pub node: String,
    /// The board's name with them, if that is another one.
    pub next_name: Option<String>,
    /// The tokens that the board may have now, the most likely one first. There is at least one.
    tokens: Vec<String>,
    fate: Cell<Fate>,
    /// The attempt of the last order.
    sent: Cell<Option<u32>>,
    /// The last attempt that was encrypted with a wrong token, while another one was left.
    misdirected: Option<u32>,
    /// Whether the board is remote now, so that its token encrypts the image.
    is_remote: bool,
    /// Whether the image's token is not the one with which a remote board has decrypted it.
    has_other_token: bool,
}

impl Outgoing {
    /// Checks an image. `node` is the name that its board has now, if the image has another one.
    pub fn new(path: &str, bytes: Vec<u8>, node: Option<&str>) -> Result<Self, String> {
        let texts = Settings::decode(&bytes).map(|settings| [settings.node_name, settings.token].map(str::to_owned));
        let [named, token] = texts.map_err(|error| format!("Error in {path}: {error}"))?;
        if update_keys(&bytes).is_empty() {
            return Err(format!(
                "Error in {path}: it has no update key, so the board could not be updated or configured remotely any more"
            ));
        }
        let node = node.unwrap_or(&named).to_owned();
        if node.is_empty() {
            return Err(format!("Error in {path}: it does not name the board, so -node is needed"));
        }
        let any_key = (&Key::new(&[0; 16]).expect("it has a valid length"), [0; NONCE]);
        if Parcel::encode(0, &node, &bytes, any_key, |_| [0; 64], &mut [0; MAX_ORDER]).is_none() {
            return Err(format!("Error in {path}: it is too long, or the name of its board is"));
        }
        let next_name = Some(named).filter(|named| !named.is_empty() && *named != node);
        Ok(Outgoing {
            path: path.to_owned(),
            bytes,
            node,
            next_name,
            tokens: vec![token],
            fate: Cell::default(),
            sent: Cell::default(),
            misdirected: None,
            is_remote: false,
            has_other_token: false,
        })
    }

    /// Goes on to the next token if the board cannot decrypt the last order. Returns whether it needs a new one for that.
    fn try_other_token(&mut self, board: &Board) -> bool {
        let refusal = board.metadata.filter(|it| it.status == Status::SettingsRefused(Refusal::OtherGossipKey));
        let Some(attempt) = refusal.and_then(|it| it.attempt).filter(|it| Some(*it) == self.sent.get()) else {
            return false;
        };
        if self.is_remote && self.misdirected != Some(attempt) && self.tokens.len() > 1 {
            self.tokens.remove(0);
            self.misdirected = Some(attempt);
        }
        self.misdirected == Some(attempt)
    }

    /// Notes which token a remote board has, once it has decrypted the last order.
    fn note_token(&mut self, board: &Board) {
        let has_tried = |it: Metadata| {
            matches!(it.status, Status::SettingsTrial | Status::SettingsRolledBack) && it.attempt == self.sent.get()
        };
        if self.is_remote && self.sent.get().is_some() && board.metadata.is_some_and(has_tried) {
            self.has_other_token = Settings::decode(&self.bytes).is_ok_and(|image| image.token != self.tokens[0]);
        }
    }

    /// Adds the other `tokens` that the board may have. A new name comes with a new token, and so does a rotation.
    pub fn add_tokens(&mut self, tokens: &[AclToken]) {
        let own = self.tokens.remove(0);
        let is_new =
            self.next_name.is_some() || tokens.iter().any(|token| token.secret_id == own && is_unconfirmed(token));
        self.tokens = tokens.iter().map(|token| token.secret_id.clone()).filter(|secret| *secret != own).collect();
        self.tokens.insert(if is_new { self.tokens.len() } else { 0 }, own);
    }
}

/// Settings on their way to boards.
struct Configure<'a> {
    /// By the names that the boards have now.
    images: &'a mut BTreeMap<String, Outgoing>,
    options: Options,
    directory: Option<&'a Path>,
    gossip: Key,
    /// Random, and different for each order.
    nonces: ring::rand::SystemRandom,
}

impl Job for Configure<'_> {
    fn title(&self) -> String {
        format!("new settings for {} boards", self.images.len())
    }

    fn boards(&mut self, snapshot: &Snapshot) -> Boards {
        let nodes = by_name(snapshot);
        let find =
            |name: &str| nodes.get(name).map(|node| fleet::board(node, snapshot.findings_of(name))).unwrap_or_default();
        let board = |(name, image): (&String, &mut Outgoing)| {
            let mut old = find(name);
            image.is_remote = old.metadata.map_or(image.is_remote, |it| it.protection == Some(Protection::Remote));
            old.has_other_token = image.try_other_token(&old);
            image.note_token(&old);
            // Both names are members for a moment after each restart.
            let is_back = old.is_member && old.metadata.is_some_and(|it| it.status == Status::SettingsRolledBack);
            let is_there = |next: &Board| next.is_member && next.metadata.is_some();
            let next = image.next_name.as_deref().map(find).filter(is_there);
            let next =
                next.filter(|next| !is_back || next.metadata.map(|it| it.attempt) > old.metadata.map(|it| it.attempt));
            (name.clone(), next.unwrap_or(old))
        };
        self.images.iter_mut().map(board).collect()
    }

    fn order(&self, board: &str, attempt: u32, keep: bool) -> Vec<u8> {
        let image = &self.images[board];
        image.fate.update(|fate| fate.max(if keep { Fate::MayKeep } else { Fate::Tried }));
        if keep {
            return SettingsOrder::keep(attempt).to_vec();
        }
        let nonce = ring::rand::generate::<[u8; 16]>(&self.nonces).expect("the system has random data").expose();
        let nonce: [u8; NONCE] = *nonce.first_chunk().expect("a nonce is shorter");
        let sign =
            |signed: &[u8]| self.options.key.sign(signed).as_ref().try_into().expect("such a signature has 64 bytes");
        let mut order = [0; MAX_ORDER];
        image.sent.set(Some(attempt));
        let key = match image.is_remote {
            true => Key::new(&Keys::of(&image.tokens[0]).settings_key()).expect("it has 32 bytes"),
            false => self.gossip,
        };
        let len = Parcel::encode(attempt, board, &image.bytes, (&key, nonce), sign, &mut order);
        order[..len.expect("the lengths of the name and the image were checked")].to_vec()
    }

    fn note_kept(&self, name: &str, _: &Board) -> Result<(), Error> {
        self.directory.map_or(Ok(()), |directory| pending::note_kept(directory, name, &self.images[name].bytes))
    }

    fn next_name(&self, board: &str) -> Option<&str> {
        self.images.get(board)?.next_name.as_deref()
    }
}

/// Sends the images, which are listed by the names that their boards have now. The summary also counts the boards that are
/// `left_out`, each for its reason.
pub fn send(
    context: &mut Context<'_>,
    access: &Access,
    mut images: BTreeMap<String, Outgoing>,
    left_out: BTreeMap<String, String>,
    options: Options,
) -> Sent {
    let mut rollout = Rollout::new(options.plan.clone());
    for (name, why) in left_out {
        context.complain(&format!("Warning: {name} is left out: {why}"));
        rollout.leave_out(name, why);
    }
    let outcome = roll_out(context, access, &mut images, options, &mut rollout);
    let fates = images.into_iter().map(|(name, image)| {
        let fate = match image.fate.get() {
            Fate::NotSent => Fate::NotSent,
            _ if rollout.has_kept(&name) => Fate::Kept,
            Fate::Tried if rollout.is_over() => {
                Fate::Rejected { has_other_token: image.has_other_token, has_failed: rollout.has_failed(&name) }
            }
            fate => fate,
        };
        (name, fate)
    });
    Sent { outcome, fates: fates.collect() }
}

fn roll_out(
    context: &mut Context<'_>,
    access: &Access,
    images: &mut BTreeMap<String, Outgoing>,
    options: Options,
    rollout: &mut Rollout,
) -> Outcome {
    let (client, directory) = (&access.client, access.directory.as_deref());
    let gossip = match options.gossip {
        Some(key) => key,
        None => {
            gossip_key(&cluster_settings::gossip_keys(client)?).map_err(|why| format!("Error in the keyring: {why}"))?
        }
    };
    if let Some(image) = images.values().find(|image| options.refuses_keys_of(&image.bytes)) {
        return Err(format!(
            "Error in {}: its update keys do not include the one that signs it, so this key could not reach the board any more. \
             Check -key. If you are changing the update keys, pass -replace-key",
            image.path
        )
        .into());
    }
    if images.values().any(|image| is_remote(&image.bytes)) {
        remote::check_servers(&client.members()?)?;
    }
    let mut job = Configure { images, options, directory, gossip, nonces: ring::rand::SystemRandom::new() };
    let outcome = orders::with_cluster(client, Err("Interrupted before any order was given".into()), async |cluster| {
        let snapshot = cluster.whole_snapshot().await?;
        job.check(context, &snapshot, cluster.has_acls().await)?;
        if job.options.is_dry {
            return cluster.preview(context, &mut job, rollout).await;
        }
        cluster.lock_or_fail(context, &job).await?;
        let summary = cluster.roll_out(context, &mut job, rollout).await?;
        orders::report(context, &summary)
    });
    let is_converted =
        |name: &str| rollout.has_kept(name) && job.images.get(name).is_some_and(|image| is_remote(&image.bytes));
    if job.images.keys().any(|name| is_converted(name)) {
        for member in client.members().iter().flatten().filter(|member| is_converted(&member.name)) {
            nodes::prune_converted(context, client, member);
        }
    }
    outcome
}

fn by_name(snapshot: &Snapshot) -> BTreeMap<&str, &NodeInfo> {
    snapshot.nodes.iter().map(|node| (node.node.as_str(), node)).collect()
}

fn update_keys(image: &[u8]) -> &[[u8; 32]] {
    MoreSettings::decode(image).unwrap_or_default().update_keys
}

impl Configure<'_> {
    /// Checks all images against what their boards say, before the first one is sent.
    fn check(&self, context: &mut Context<'_>, snapshot: &Snapshot, has_acls: bool) -> Result<(), String> {
        let nodes = by_name(snapshot);
        let find = |name: &str| nodes.get(name).map(|node| fleet::board(node, &[]));
        for (node, Outgoing { path, bytes, next_name, .. }) in self.images.iter() {
            if let Some(next) = next_name.as_ref().filter(|next| find(next).is_some_and(|board| board.is_member)) {
                return Err(format!("{node} cannot take {path}: another member has the name {next}"));
            }
            // The rollout names a board that is not there.
            let Some(metadata) = find(node).and_then(|board| board.metadata) else { continue };
            let wifi = nodes.get(node.as_str()).and_then(|node| node.meta.as_ref()?.get(WIFI_KEY));
            self.options
                .check(&metadata, wifi.map(String::as_str), bytes)
                .map_err(|why| format!("{node} cannot take {path}: {why}"))?;
            if metadata.everyday_key.is_none() && update_keys(bytes).len() == 1 {
                context.complain(&format!(
                    "Warning: {path} has one update key. If {node} has an emergency key now, it loses it"
                ));
            }
            let has_key = |it: Settings<'_>| it.is_remote() || it.keys.contains(&self.gossip.as_bytes());
            if !Settings::decode(bytes).is_ok_and(has_key) {
                context.complain(&format!(
                    "Warning: {path} lacks the gossip key that the cluster has now. Make it again after a rotation"
                ));
            }
            match (metadata.protection == Some(Protection::Remote), is_remote(bytes)) {
                (false, true) => {
                    context.say(&format!("{node} becomes a remote board. Rotate the gossip key afterwards"))
                }
                (true, false) => context.complain(&format!(
                    "Warning: {node} is remote, and {path} makes it gossip. It gets the gossip key, and all \
                     members must be able to reach it"
                )),
                _ => {}
            }
            if self.options.allows_insecure {
                continue;
            }
            if let Some(loss) = loss(&metadata, bytes) {
                return Err(format!(
                    "{node} would lose its {loss} with {path}. Use `device set`, or pass -allow-insecure"
                ));
            }
            // Older firmware does not say whether it has a token.
            if !has_token(bytes) && metadata.settings_format.is_none() && has_acls {
                context.complain(&format!("Warning: {path} has no token. If {node} has one now, it loses it"));
            }
        }
        Ok(())
    }
}

/// Checks that the firmware in both slots of a board reads the image.
pub fn check_format(metadata: &Metadata, image: &[u8]) -> Result<(), String> {
    let version = if has_second_wifi(image) { "0.5" } else { "0.2" };
    match metadata.settings_format {
        Some(0) => Err("its firmware is in C, which only takes settings by cable".to_owned()),
        accepted if format_of(image) <= Some(accepted.unwrap_or(BASE_FORMAT)) => Ok(()),
        Some(_) => Err(format!(
            "the firmware in one of its slots cannot read these settings. Sign firmware of Lictor {version} or \
                 later with a new number, and run `device update` once more"
        )),
        None => Err(format!(
            "its firmware cannot read these settings. Run `device update` with two releases of firmware \
                     with Lictor {version} or later, so that both of its slots have it"
        )),
    }
}

/// Checks that the image keeps the emergency key of a board, unless that key signs it.
fn check_emergency_key(metadata: &Metadata, image: &[u8], signer: Option<KeyId>) -> Result<(), &'static str> {
    let (now, next) = (metadata.emergency_key, update_keys(image).get(1).and_then(KeyId::of));
    if now.is_none() || now == next || now == signer {
        return Ok(());
    }
    Err("it would lose its emergency key, which only that key may change. Pass it as the second \
         -update-key. `device list` shows how the keys begin")
}

fn is_remote(image: &[u8]) -> bool {
    Settings::decode(image).is_ok_and(|settings| settings.is_remote())
}

fn has_token(image: &[u8]) -> bool {
    Settings::decode(image).is_ok_and(|settings| !settings.token.is_empty())
}

/// Returns the protection that a board has, and the new settings lack.
fn loss(metadata: &Metadata, image: &[u8]) -> Option<&'static str> {
    let requires_channel = MoreSettings::decode(image).is_ok_and(|more| more.require_channel);
    match metadata.protection? {
        _ if !has_token(image) => Some("token"),
        protection => (protection >= Protection::Channel && !requires_channel).then_some("setting require_channel"),
    }
}

/// The first of the keys in a file.
pub fn gossip_key(text: &str) -> Result<Key, &'static str> {
    let key = text.split_whitespace().next().and_then(|key| STANDARD.decode(key).ok());
    key.and_then(|key| Key::new(&key)).ok_or("it has no gossip key: 16, 24 or 32 bytes in base64")
}

#[cfg(test)]
mod tests {
    use agent_base::product::Product;
    use agent_embedded::update::{RELEASE, SECURED_BY, SETTINGS_FORMAT};

    use super::*;
    use crate::cli::tests::run_with;

    #[test]
    fn settings_must_fit_both_slots_and_keep_the_protection() {
        let judge = |meta: &[(&'static str, &'static str)], token, require_channel| {
            let get = |key: &str| [(RELEASE, "1")].iter().chain(meta).find(|pair| pair.0 == key).map(|pair| pair.1);
            let meta = Metadata::parse(get).unwrap();
            let (settings, mut more) = (Settings { token, ..Settings::default() }, MoreSettings::default());
            (more.update_keys, more.require_channel) = (&[[1; 32]], require_channel);
            let mut image = [0; 1024];
            settings.encode_with(&more, &mut image).unwrap();
            check_format(&meta, &image).err().or(loss(&meta, &image).map(str::to_owned))
        };
        assert_eq!(judge(&[], "", false), None);
        assert!(judge(&[], "secret", true).unwrap().contains("two releases"));
        assert!(judge(&[(SETTINGS_FORMAT, "6")], "secret", true).unwrap().contains("once more"));
        let provisioned = [(SETTINGS_FORMAT, "7"), (SECURED_BY, "channel")];
        assert_eq!(judge(&provisioned, "secret", true), None);
        assert_eq!(judge(&provisioned, "secret", false).as_deref(), Some("setting require_channel"));
        assert_eq!(judge(&[(SECURED_BY, "token")], "secret", false), None);
        assert_eq!(judge(&[(SECURED_BY, "token")], "", false).as_deref(), Some("token"));
    }

    #[test]
    fn settings_that_would_lock_the_owner_out_are_not_sent() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name).display().to_string();
        std::fs::write(path("key"), "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n").unwrap();
        std::fs::write(path("gossip"), "hens\n").unwrap();
        let flags = [format!("-key={}", path("key")), format!("-encrypt-file={}", path("gossip"))];
        let send = |more: &MoreSettings<'_>| {
            let mut image = [0; 1024];
            let len = Settings { node_name: "a", ..Settings::default() }.encode_with(more, &mut image).unwrap();
            std::fs::write(path("image"), &image[..len]).unwrap();
            let ran =
                run_with(Product::Lictor, &["device", "configure", &flags[0], &flags[1], &path("image")], &[], "");
            assert_eq!(ran.code, 1, "{ran:?}");
            ran.err
        };
        assert!(send(&MoreSettings::default()).contains("no update key"));
        let mut more = MoreSettings::default();
        more.update_keys = &[[1; 32]];
        let error = send(&more);
        assert!(error.contains("no gossip key") && !error.contains("hens"), "{error}");
        std::fs::write(path("gossip"), "AAECAwQFBgcICQoLDA0ODw==").unwrap();
        assert!(send(&more).contains("pass -replace-key"));
    }

    #[test]
    fn only_the_emergency_key_changes_itself() {
        let (everyday, emergency, other) = ([1; 32], [2; 32], [3; 32]);
        let mut metadata = Metadata::default();
        metadata.emergency_key = KeyId::of(&emergency);
        let is_allowed = |keys: &[[u8; 32]], signer| {
            let (mut image, mut more) = ([0; 1024], MoreSettings::default());
            more.update_keys = keys;
            Settings::default().encode_with(&more, &mut image).unwrap();
            check_emergency_key(&metadata, &image, KeyId::of(&signer)).is_ok()
        };
        assert!(is_allowed(&[other, emergency], everyday));
        assert!(is_allowed(&[everyday, other], emergency));
        assert!(!is_allowed(&[everyday], everyday));
        assert!(!is_allowed(&[emergency, everyday], everyday));
    }
}
