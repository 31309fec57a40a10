//! `device configure`: sends new settings to boards over the network. A board keeps them only if it is healthy with them.

use std::{cell::Cell, collections::BTreeMap, path::Path};

use agent_base::model::NodeInfo;
use agent_core::wire::{
    channel::Keys,
    crypt::{Key, NONCE},
};
use agent_embedded::{
    provision::{MoreSettings, Settings, format_of},
    update::{BASE_FORMAT, KeyId, MAX_ORDER, Metadata, Parcel, Protection, Refusal, SettingsOrder, Status},
};
use agent_rollout::{Board, Boards, Goal, Rollout};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::ArgMatches;
use ring::signature::{Ed25519KeyPair, KeyPair as _};

use super::{
    fleet, key,
    orders::{self, Job},
    stages,
};
use crate::cli::{
    CommandKind, Spec,
    client::{Client, ClientError, text},
    context::{Context, Failure, Outcome, single},
    device::{
        cluster::{
            board_acls::{self, BoardAcls, is_unconfirmed},
            cluster_settings, nodes, remote,
        },
        image::table,
        rotation::Rotation,
    },
    files::Files,
    flags,
    health::Snapshot,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device configure",
    synopsis: "Sends new settings to boards (remote configuration)",
    usage: "[options] IMAGE | -each=TABLE DIRECTORY",
    about: "Sends IMAGE, which `{cmd} device provision -out` has written, to the board whose name it contains. The \
            board restarts with these settings. It keeps them only if it joins through one of their seeds, and all \
            its services and checks are there and no worse than before. Otherwise it rolls back to its old settings, \
            at the latest after ten minutes.\n\n\
            The settings are signed with the private key for updates, and encrypted with the gossip key that the \
            cluster has now, or for a remote board with its token. All settings are replaced, so IMAGE must also have those that stay, such as the keys for \
            updates. For a board of `{cmd} device provision -cluster`, repeat that command with -keep-token, and pass \
            -cluster here too. After `{cmd} device provision -rotate`, it deletes the old token once the board has kept \
            the new one.\n\n\
            An image made with -remote converts a gossiping board into a remote one. An image without it converts the \
            board back, and gives it the gossip key.\n\n\
            With -each, all boards of a table get the images that `{cmd} device provision -each` has written into \
            DIRECTORY, in groups as with `{cmd} device update`.\n\n\
            Settings that require the encrypted channel are only sent if the firmware in both slots of the board can \
            read them.\n\n\
            $ {cmd} device configure -cluster=cluster -key=release.key oven.img\n\
            $ {cmd} device configure -cluster=cluster -key=release.key -each=boards.csv boards\n\
            $ {cmd} device configure -key=release.key -encrypt-file=gossip.key board.img",
    kind: CommandKind::Leaf {
        flags: |command| {
            stages::add(command, "How long a board must be healthy before it keeps the settings. The default is 30s.")
                .args([
                    flags::text("key", "file", "The private signing key for updates, from `device key`."),
                    flags::text("encrypt-file", "file", "File with the current gossip key of the cluster, in base64."),
                    flags::text("cluster", "directory", {
                        "Use the management token in this directory from `cluster create`. Without \
                     -encrypt-file, read the gossip key from the cluster."
                    }),
                    flags::text("each", "file", "Table with a board on each line, as for `device provision`."),
                    flags::switch(
                        "allow-insecure",
                        "Send settings that drop the board's token, or no longer require the channel.",
                    ),
                    flags::switch("replace-key", "Send settings that no longer have the key of -key."),
                    flags::text("node", "name", "The board's current name, if IMAGE has a different one."),
                ])
        },
        run,
    },
    ours: true,
};

/// The settings for one board.
struct Image {
    path: String,
    bytes: Vec<u8>,
    /// The board's name with them, if that is another one.
    next_name: Option<String>,
    /// The tokens that the board may have now, the most likely one first. There is at least one.
    tokens: Vec<String>,
    rotation: Option<Rotation>,
    /// The attempt of the last order.
    sent: Cell<Option<u32>>,
    /// The last attempt that was encrypted with a wrong token, while another one was left.
    misdirected: Option<u32>,
    /// Whether the board is remote now, so that its token encrypts the image.
    is_remote: bool,
}

impl Image {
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

    /// Finds out which tokens the board `name` may have. A new name comes with a new token, and so does a rotation.
    fn read_tokens(&mut self, client: &Client, acls: &BoardAcls, name: &str) -> Result<(), String> {
        let listed = acls.tokens_of(name);
        let is_rotating = listed.iter().any(|token| is_unconfirmed(token));
        if self.next_name.is_none() && listed.len() < 2 && !is_rotating {
            return Ok(());
        }
        let tokens = match board_acls::read_tokens(acls, client, name) {
            Err(why) if is_rotating => return Err(format!("Error in {}: {why}", self.path)),
            // If the right one is missing, a remote board refuses the order, and says so.
            tokens => tokens.unwrap_or_default(),
        };
        let own = self.tokens.remove(0);
        self.rotation = Rotation::of(&tokens, &own);
        let secrets = tokens.iter().map(|token| text(token, "SecretID"));
        self.tokens = secrets.filter(|secret| *secret != own).map(str::to_owned).collect();
        let is_new = self.next_name.is_some() || self.rotation.is_some();
        self.tokens.insert(if is_new { self.tokens.len() } else { 0 }, own);
        Ok(())
    }
}

/// Settings on their way to boards.
struct Configure {
    /// By the names that the boards have now.
    images: BTreeMap<String, Image>,
    key: Ed25519KeyPair,
    gossip: Key,
    /// Random, and different for each order.
    nonces: ring::rand::SystemRandom,
}

impl Job for Configure {
    fn title(&self) -> String {
        format!("device configure, for {} boards", self.images.len())
    }

    fn boards(&mut self, snapshot: &Snapshot) -> Boards {
        let nodes = by_name(snapshot);
        let find =
            |name: &str| nodes.get(name).map(|node| fleet::board(node, snapshot.findings_of(name))).unwrap_or_default();
        let board = |(name, image): (&String, &mut Image)| {
            let mut old = find(name);
            image.is_remote = old.metadata.map_or(image.is_remote, |it| it.protection == Some(Protection::Remote));
            old.has_other_token = image.try_other_token(&old);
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
        if keep {
            return SettingsOrder::keep(attempt).to_vec();
        }
        let nonce = ring::rand::generate::<[u8; 16]>(&self.nonces).expect("the system has random data").expose();
        let nonce: [u8; NONCE] = *nonce.first_chunk().expect("a nonce is shorter");
        let sign = |signed: &[u8]| self.key.sign(signed).as_ref().try_into().expect("such a signature has 64 bytes");
        let mut order = [0; MAX_ORDER];
        let image = &self.images[board];
        image.sent.set(Some(attempt));
        let key = match image.is_remote {
            true => Key::new(&Keys::of(&image.tokens[0]).settings_key()).expect("it has 32 bytes"),
            false => self.gossip,
        };
        let len = Parcel::encode(attempt, board, &image.bytes, (&key, nonce), sign, &mut order);
        order[..len.expect("the lengths of the name and the image were checked")].to_vec()
    }

    fn next_name(&self, board: &str) -> Option<&str> {
        self.images.get(board)?.next_name.as_deref()
    }
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let table = flags::value(matches, "each");
    let missing = if table.is_some() { "Missing DIRECTORY argument" } else { "Missing IMAGE argument" };
    let path = single(&flags::values(matches, "args"), missing)?;
    flags::excludes(matches, "each", &["node"])?;
    let needed =
        |name: &str| flags::value(matches, name).ok_or_else(|| Failure::Usage(format!("The flag -{name} is needed.")));
    let (key, cluster) = (needed("key")?, flags::cluster(context, matches)?);
    let gossip = if cluster.is_some() { flags::value(matches, "encrypt-file") } else { Some(needed("encrypt-file")?) };
    let plan = stages::plan(matches, Goal::Settings, "30s")?;
    let mut files = Files::new(context.input);
    let mut images = match table {
        Some(table) => each(&mut files, table, &path)?,
        None if Path::new(&path).is_dir() => {
            return Err(format!("{path} is a directory: pass its table with -each").into());
        }
        None => BTreeMap::from([read(&mut files, &path, flags::value(matches, "node"))?]),
    };
    let key = key::read(key, &mut files)?;
    let text = files.text(gossip)?;
    let client = Client::for_folder(context, matches, cluster.as_deref())?;
    let gossip = match gossip {
        Some(path) => gossip_key(&text).map_err(|why| format!("Error in {path}: {why}"))?,
        None => gossip_key(&cluster_settings::gossip_keys(&client)?)
            .map_err(|why| format!("Error in the keyring: {why}"))?,
    };
    let has_signer = |image: &Image| update_keys(&image.bytes).iter().any(|own| own == key.public_key().as_ref());
    if let Some(image) = images.values().find(|image| !has_signer(image) && !flags::is_on(matches, "replace-key")) {
        return Err(format!(
            "Error in {}: its update keys do not include the one that signs it, so this key could not reach the board any more. \
             Check -update-key of `device provision`, or pass -replace-key",
            image.path
        )
        .into());
    }
    if images.values().any(|image| is_remote(&image.bytes)) {
        remote::check_servers(&client.members()?)?;
    }
    // Other clusters have no ACLs, or the token may only send settings.
    match board_acls::read(&client) {
        Ok(acls) => images.iter_mut().try_for_each(|(name, image)| image.read_tokens(&client, &acls, name))?,
        Err(ClientError::Status { status: 401 | 403, .. }) => {}
        Err(error) => {
            context.complain(&format!("Warning: no rotation of a token can end, because ACLs cannot be read: {error}"))
        }
    }
    let mut job = Configure { images, key, gossip, nonces: ring::rand::SystemRandom::new() };
    let mut rollout = Rollout::new(plan.clone());
    let outcome =
        orders::with_cluster(&client, Err("Interrupted before any order was given".into()), async |cluster| {
            let snapshot = cluster.whole_snapshot().await?;
            job.check(context, matches, &snapshot, cluster.has_acls().await)?;
            stages::overruled(matches, &plan.limits, job.images.len()).iter().for_each(|line| context.complain(line));
            if flags::is_on(matches, "dry-run") {
                return cluster.preview(context, &mut job, &mut rollout).await;
            }
            cluster.lock_or_fail(context, &job).await?;
            let summary = cluster.roll_out(context, &mut job, &mut rollout).await?;
            orders::report(context, &summary)
        });
    // This also follows a failure or an interruption, for the boards that are done.
    let mut errors = Vec::new();
    for (name, Image { path, rotation, .. }) in job.images.iter().filter(|_| !flags::is_on(matches, "dry-run")) {
        match rotation {
            Some(rotation) if rollout.has_kept(name) => {
                errors.extend(rotation.finish(context, &client, cluster.as_deref(), name, path).err());
            }
            Some(_) => context.complain(&format!("Warning: both tokens of {name} hold until this command succeeds")),
            None => {}
        }
    }
    if outcome.is_err() {
        errors.iter().for_each(|error| context.complain(error));
    }
    outcome?;
    if !errors.is_empty() {
        return Err(errors.join("\n").into());
    }
    // Gossip would list converted boards as failed for days.
    let is_converted = |name: &str| job.images.get(name).is_some_and(|image| image.is_remote);
    if !flags::is_on(matches, "dry-run") && job.images.values().any(|image| image.is_remote) {
        for member in client.members().iter().flatten().filter(|member| is_converted(&member.name)) {
            if let Err(error) = nodes::prune(&client, member) {
                let name = &member.name;
                context.complain(&format!("Warning: {name} stays in `members` until `force-leave -prune`: {error}"));
            }
        }
    }
    Ok(())
}

/// Reads an image. Returns it with the name that its board has now, which is `node` if that is given.
fn read(files: &mut Files<'_>, path: &str, node: Option<&str>) -> Result<(String, Image), String> {
    let bytes = files.read(path)?;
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
    Ok((
        node,
        Image {
            path: path.to_owned(),
            bytes,
            next_name,
            tokens: vec![token],
            rotation: None,
            sent: Cell::default(),
            misdirected: None,
            is_remote: false,
        },
    ))
}

/// Reads the image of each board of a table.
fn each(files: &mut Files<'_>, table: &str, folder: &str) -> Result<BTreeMap<String, Image>, String> {
    if !Path::new(folder).is_dir() {
        return Err(format!(
            "{folder} is not a directory. With -each, pass the one that `device provision -each -out` has written"
        ));
    }
    let rows = table::read(&files.up_to(table, table::MOST)?, &serde_json::Map::new());
    let rows = rows.map_err(|why| format!("Error in {table}: {why}"))?.boards;
    let image = |row: table::Board| {
        let path = Path::new(folder).join(format!("{}.img", row.name)).display().to_string();
        match read(files, &path, Some(&row.name))? {
            (name, Image { next_name: Some(other), .. }) => {
                Err(format!("Error in {path}: it is for {other}, not for {name}"))
            }
            pair => Ok(pair),
        }
    };
    // Devices that sleep take no settings over the network.
    match rows.iter().find(|row| row.key.is_some()) {
        Some(row) => {
            Err(format!("Error in {table}: line {}: a sleeping device only takes settings by cable", row.line))
        }
        None => rows.into_iter().map(image).collect(),
    }
}

fn by_name(snapshot: &Snapshot) -> BTreeMap<&str, &NodeInfo> {
    snapshot.nodes.iter().map(|node| (node.node.as_str(), node)).collect()
}

fn update_keys(image: &[u8]) -> &[[u8; 32]] {
    MoreSettings::decode(image).unwrap_or_default().update_keys
}

impl Configure {
    /// Checks all images against what their boards say, before the first one is sent.
    fn check(
        &self,
        context: &mut Context<'_>,
        matches: &ArgMatches,
        snapshot: &Snapshot,
        has_acls: bool,
    ) -> Result<(), String> {
        let signer = self.key.public_key().as_ref().first_chunk().and_then(KeyId::of);
        let nodes = by_name(snapshot);
        let find = |name: &str| nodes.get(name).map(|node| fleet::board(node, &[]));
        for (node, Image { path, bytes, next_name, .. }) in &self.images {
            if let Some(next) = next_name.as_ref().filter(|next| find(next).is_some_and(|board| board.is_member)) {
                return Err(format!("{node} cannot take {path}: another member has the name {next}"));
            }
            // The rollout names a board that is not there.
            let Some(metadata) = find(node).and_then(|board| board.metadata) else { continue };
            let refuse = |why| format!("{node} cannot take {path}: {why}");
            check_format(&metadata, bytes).map_err(refuse)?;
            check_emergency_key(&metadata, bytes, signer).map_err(refuse)?;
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
                    "Warning: {node} is remote, and {path} was made without -remote. It gets the gossip key, and all \
                     members must be able to reach it"
                )),
                _ => {}
            }
            if flags::is_on(matches, "allow-insecure") {
                continue;
            }
            if let Some(loss) = loss(&metadata, bytes) {
                return Err(format!(
                    "{node} would lose its {loss} with {path}. Make the image with `device provision \
                     -cluster=DIRECTORY -keep-token`, or pass -allow-insecure"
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
fn check_format(metadata: &Metadata, image: &[u8]) -> Result<(), &'static str> {
    match metadata.settings_format {
        accepted if format_of(image) <= Some(accepted.unwrap_or(BASE_FORMAT)) => Ok(()),
        Some(_) => Err("the firmware in one of its slots cannot read these settings. Sign firmware of Lictor 0.2 or \
                 later with a new number, and run `device update` once more"),
        None => Err("its firmware cannot read these settings. Run `device update` with two releases of firmware \
                     with Lictor 0.2 or later, so that both of its slots have it"),
    }
}

/// Checks that the image keeps the emergency key of a board, unless that key signs it.
fn check_emergency_key(metadata: &Metadata, image: &[u8], signer: Option<KeyId>) -> Result<(), &'static str> {
    let (now, next) = (metadata.emergency_key, update_keys(image).get(1).and_then(KeyId::of));
    if now.is_none() || now == next || now == signer {
        return Ok(());
    }
    Err("it would lose its emergency key, which only that key may change. Give it to `device provision` as the second \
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
fn gossip_key(text: &str) -> Result<Key, &'static str> {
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
            check_format(&meta, &image).err().or(loss(&meta, &image))
        };
        assert_eq!(judge(&[], "", false), None);
        assert!(judge(&[], "secret", true).unwrap().contains("two releases"));
        assert!(judge(&[(SETTINGS_FORMAT, "6")], "secret", true).unwrap().contains("once more"));
        let provisioned = [(SETTINGS_FORMAT, "7"), (SECURED_BY, "channel")];
        assert_eq!(judge(&provisioned, "secret", true), None);
        assert_eq!(judge(&provisioned, "secret", false), Some("setting require_channel"));
        assert_eq!(judge(&[(SECURED_BY, "token")], "secret", false), None);
        assert_eq!(judge(&[(SECURED_BY, "token")], "", false), Some("token"));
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
