//! `device configure`: sends new settings to a board over the network. The board keeps them only if it is a member with them.

use std::{
    collections::BTreeMap,
    path::Path,
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use agent_base::{go_duration::parse_duration, url::escape_path};
use agent_core::wire::crypt::{Key, NONCE};
use agent_embedded::{
    provision::{MoreSettings, Settings, format_of},
    update::{
        BASE_FORMAT, MAX_ORDER, Parcel, RELEASE, SECURED_BY, SECURED_BY_CHANNEL, SETTINGS_FORMAT, SettingsOrder, UPDATE,
    },
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::ArgMatches;
use serde::Deserialize;

use super::{admin::Admin, cluster_settings, files::Files, key};
use crate::cli::{
    CommandKind, Spec,
    client::{Client, ClientError},
    context::{Context, Failure, Outcome, single},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device configure",
    synopsis: "Sends new settings to a board over the network",
    usage: "[options] IMAGE",
    about: "Sends IMAGE, which `{cmd} device provision -out` has written, to the board that it names. The board restarts with these \
            settings, and keeps them only if it is a member with them. Otherwise, its old settings return after ten minutes.\n\n\
            The settings are signed with the private key for updates, and encrypted with the gossip key that the cluster has now. \
            All settings are replaced, so IMAGE must also have those that stay, such as the keys for updates. For a board of \
            `{cmd} device provision -cluster`, repeat that command with -keep-token, and pass -cluster here too.\n\n\
            Settings that require the encrypted channel are only sent if the firmware in both slots of the board can read them.\n\n\
            $ {cmd} device configure -cluster=cluster -key=release.key oven.img\n\
            $ {cmd} device configure -key=release.key -encrypt-file=gossip.key board.img",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command).args([
                flags::text("key", "file", "The private key for updates, which `device key` has made."),
                flags::text("encrypt-file", "file", "File with the gossip key that the cluster has now, in base64."),
                flags::text("cluster", "folder", {
                    "Use the management token in this folder of `cluster create`. Without -encrypt-file, ask the cluster for \
                     its gossip key."
                }),
                flags::switch("allow-insecure", "Send settings that drop the board's token, or no longer require the channel."),
                flags::text("node", "name", "The board's name now, if IMAGE has another one."),
                flags::text(
                    "watch",
                    "duration",
                    "How long the board must be a member before it keeps the settings. The default is 30s.",
                ),
            ])
        },
        run,
    },
    ours: true,
};

/// Time between two looks at the catalog.
const LOOK: Duration = Duration::from_secs(2);
/// A board that has not confirmed its settings has the old ones again by then.
const PATIENCE: Duration = Duration::from_secs(15 * 60);
/// How long a board may still say what became of earlier settings.
const SETTLE: Duration = Duration::from_secs(90);
/// What boards say about new settings, before a reason.
const STATES: [&str; 3] = ["settings trial", "settings returned", "settings refused: "];

/// The metadata of a node.
type Meta = BTreeMap<String, String>;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    #[serde(default)]
    meta: Option<Meta>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    node: Option<Node>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    #[serde(rename = "CheckID")]
    id: String,
    status: String,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let path = single(&flags::values(matches, "args"), "Missing IMAGE argument")?;
    let needed =
        |name: &str| flags::value(matches, name).ok_or_else(|| Failure::Usage(format!("The flag -{name} is needed.")));
    let (key, cluster) = (needed("key")?, flags::value(matches, "cluster").map(Path::new));
    let gossip = if cluster.is_some() { flags::value(matches, "encrypt-file") } else { Some(needed("encrypt-file")?) };
    let watch = flags::value(matches, "watch").unwrap_or("30s");
    let watch =
        parse_duration(watch).map_err(|_| format!("-watch {watch}: a duration is needed, such as 30s"))?.duration();
    let mut files = Files::new(context.input);
    let image = files.read(&path)?;
    let settings = Settings::decode(&image).map_err(|error| format!("Error in {path}: {error}"))?;
    if MoreSettings::decode(&image).unwrap_or_default().update_keys.is_empty() {
        return Err(format!("Error in {path}: it has no update key, so nobody could reach the board any more").into());
    }
    let node = flags::value(matches, "node").unwrap_or(settings.node_name).to_owned();
    if node.is_empty() {
        return Err(format!("Error in {path}: it does not name the board, so -node is needed").into());
    }
    let key = key::read(key, &mut files)?;
    let text = files.text(gossip)?;
    let admin = Admin::connect(context, matches, cluster)?;
    let gossip = match gossip {
        Some(path) => gossip_key(&text).map_err(|why| format!("Error in {path}: {why}"))?,
        None => {
            gossip_key(&cluster_settings::gossip_keys(&admin)?).map_err(|why| format!("Error in the keyring: {why}"))?
        }
    };
    let mut nonce = [0; NONCE];
    getrandom::fill(&mut nonce).map_err(|error| format!("Error reading random data: {error}"))?;
    let attempt = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as u32;
    let sign = |signed: &[u8]| key.sign(signed).as_ref().try_into().expect("such a signature has 64 bytes");
    let mut order = [0; MAX_ORDER];
    let len = Parcel::encode(attempt, &node, &image, (&gossip, nonce), sign, &mut order);
    let len = len.ok_or("The name of the board is too long")?;

    let next = if settings.node_name.is_empty() { node.clone() } else { settings.node_name.to_owned() };
    let board = Board { client: admin.client, node, next, attempt };
    let failed = |error: ClientError| format!("Error sending settings: {error}");
    let meta = board.meta(&board.node).map_err(failed)?.ok_or_else(|| {
        format!("{} accepts no settings: it is no member now, or its settings have no update key", board.node)
    })?;
    check_format(&meta, &image).map_err(|why| format!("{} cannot take {path}: {why}", board.node))?;
    if !flags::is_on(matches, "allow-insecure") {
        if let Some(loss) = loss(&meta, &settings, &image) {
            return Err(format!(
                "{} would lose its {loss} with {path}. Make the image with `device provision -cluster=FOLDER -keep-token`, \
                 or pass -allow-insecure",
                board.node
            )
            .into());
        }
        // Older firmware does not say whether it has a token.
        if settings.token.is_empty() && !meta.contains_key(SETTINGS_FORMAT) && board.has_acls() {
            context.complain(&format!("Warning: {path} has no token. If {} has one now, it loses it", board.node));
        }
    }
    let before = meta.get(UPDATE).cloned().unwrap_or_default();
    board.client.put(&key_of(&board.node), &[], order[..len].to_vec()).map_err(failed)?;
    context.say(&format!("{}: trying new settings", board.node));
    let outcome = board.follow(context, &before, watch);
    // It contains the settings, so it does not stay.
    for name in [&board.node, &board.next] {
        board.client.delete(&key_of(name), &[]).map_err(failed)?;
    }
    outcome
}

/// Checks that the firmware in both slots of a board with this metadata reads the image.
fn check_format(meta: &Meta, image: &[u8]) -> Result<(), &'static str> {
    let accepted = meta.get(SETTINGS_FORMAT).and_then(|format| format.parse::<u8>().ok());
    match accepted {
        _ if format_of(image) <= Some(accepted.unwrap_or(BASE_FORMAT)) => Ok(()),
        Some(_) => {
            Err("the firmware in one of its slots cannot read these settings. Sign the current firmware with a new \
                        number, and run `device update` once more")
        }
        None => Err("its firmware cannot read these settings. Run `device update` with two releases of the current \
                     firmware, so that both of its slots have it"),
    }
}

/// Returns the protection that a board with this metadata has, and the new settings lack.
fn loss(meta: &Meta, settings: &Settings<'_>, image: &[u8]) -> Option<&'static str> {
    let secured_by = meta.get(SECURED_BY)?;
    let requires_channel = MoreSettings::decode(image).is_ok_and(|more| more.require_channel);
    match settings.token.is_empty() {
        true => Some("token"),
        false => (secured_by == SECURED_BY_CHANNEL && !requires_channel).then_some("setting require_channel"),
    }
}

/// Where a node finds its orders.
fn key_of(node: &str) -> String {
    format!("/v1/kv/lictor/updates/{}", escape_path(node))
}

/// The first of the keys in a file.
fn gossip_key(text: &str) -> Result<Key, &'static str> {
    let key = text.split_whitespace().next().and_then(|key| STANDARD.decode(key).ok());
    key.and_then(|key| Key::new(&key)).ok_or("it has no gossip key: 16, 24 or 32 bytes in base64")
}

/// A board that gets settings.
struct Board {
    client: Client,
    /// Its name now.
    node: String,
    /// Its name with the new settings.
    next: String,
    attempt: u32,
}

impl Board {
    /// What the board says about an update under this name. `None`: it is no member, or accepts none.
    fn tells(&self, name: &str) -> Result<Option<String>, ClientError> {
        Ok(self.meta(name)?.map(|meta| meta.get(UPDATE).cloned().unwrap_or_default()))
    }

    /// Whether the cluster checks tokens.
    fn has_acls(&self) -> bool {
        !matches!(self.client.get_bytes("/v1/acl/token/self"), Err(ClientError::Status { status: 401, .. }))
    }

    /// The metadata of the board under this name. `None`: it is no member, or accepts no updates.
    fn meta(&self, name: &str) -> Result<Option<Meta>, ClientError> {
        let node = escape_path(name);
        let checks: Vec<Check> = self.client.get(&format!("/v1/health/node/{node}"), &[])?;
        let answer: Option<Answer> = self.client.get(&format!("/v1/catalog/node/{node}"), &[])?;
        let meta = answer.and_then(|answer| answer.node?.meta).unwrap_or_default();
        let is_member = checks.iter().any(|check| check.id == "serfHealth" && check.status != "critical");
        Ok((is_member && meta.contains_key(RELEASE)).then_some(meta))
    }

    /// Waits until the board has kept the settings, or has its old ones again.
    fn follow(&self, context: &mut Context<'_>, before: &str, watch: Duration) -> Outcome {
        let [trial, returned, refused] = STATES;
        let start = Instant::now();
        let (mut well, mut is_kept) = (None, false);
        while start.elapsed() < PATIENCE {
            thread::sleep(LOOK);
            // The servers may be electing a leader.
            let told = self
                .tells(&self.next)
                .and_then(|told| told.map_or_else(|| self.tells(&self.node), |told| Ok(Some(told))));
            let Ok(Some(told)) = told else {
                well = None;
                continue;
            };
            if told == before && !told.is_empty() && start.elapsed() < SETTLE {
                continue;
            }
            if let Some(why) = told.strip_prefix(refused) {
                return Err(format!("{} refuses these settings: {why}", self.node).into());
            }
            if told == returned {
                return Err(format!(
                    "{} has its old settings again: it was no member with the new ones, or its power has failed",
                    self.node
                )
                .into());
            }
            if is_kept && told.is_empty() {
                context.say(&format!("{}: has kept the new settings", self.next));
                return Ok(());
            }
            if told == trial && !is_kept && well.get_or_insert_with(Instant::now).elapsed() >= watch {
                is_kept = self.client.put(&key_of(&self.next), &[], SettingsOrder::keep(self.attempt).to_vec()).is_ok();
            }
        }
        Err(format!("{} has not come back: if it does not, somebody must go there", self.node).into())
    }
}

#[cfg(test)]
mod tests {
    use agent_base::product::Product;

    use super::*;
    use crate::cli::tests::run_with;

    #[test]
    fn settings_must_fit_both_slots_and_keep_the_protection() {
        let judge = |meta: &[(&str, &str)], token, require_channel| {
            let meta = meta.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let (settings, mut more) = (Settings { token, ..Settings::default() }, MoreSettings::default());
            (more.update_keys, more.require_channel) = (&[[1; 32]], require_channel);
            let mut image = [0; 1024];
            settings.encode_with(&more, &mut image).unwrap();
            check_format(&meta, &image).err().or(loss(&meta, &settings, &image))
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
    }
}
