//! `device restore`: creates the tokens of boards again from their images, after a restore has lost them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use agent_base::{
    model::Map,
    site::META,
    text::{io_error_text, is_uuid},
};
use agent_embedded::provision::Settings;
use clap::ArgMatches;
use serde_json::{Value, json};

use super::provision::channel_token;
use crate::cli::{
    CommandKind, Spec,
    client::{Client, text},
    context::{Context, Failure, Outcome},
    device::{
        cluster::{
            board_acls::{self, BoardAcls, token_path},
            cluster_settings::Folder,
            nodes::Nodes,
            policy::{self, Needs, Rule},
        },
        image::site::{self, Recorded, Wanted},
        lost,
        revoked::{self, Revoked},
    },
    files::{self, Files},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device restore",
    synopsis: "Brings boards back from their images after a restore",
    usage: "[options] -cluster=DIRECTORY IMAGE | DIRECTORY...",
    about: "Creates the tokens and policies of boards that were provisioned after a snapshot, from the images that \
            `{cmd} device provision -cluster` has written. The boards then connect by themselves, and keep their \
            sites. No image is changed, and the command can be repeated.\n\n\
            Of a DIRECTORY, it reads the files NAME.img, and NAME/settings.img as `{cmd} device setup` keeps them in \
            cluster/boards.d. It also finds the previous images that `{cmd} device provision` has kept.\n\n\
            It skips boards that were removed or replaced on purpose. If a token was rotated or replaced after the \
            snapshot, it deletes the old one again. It names removed boards whose tokens are valid again.\n\n\
            $ {cmd} device restore -cluster=cluster cluster/boards.d",
    kind: CommandKind::Leaf {
        flags: |command| {
            let site = site::args(
                "The site of the boards whose images had no room to name one.",
                "Those boards have no site.",
            );
            flags::http(command).args(site).args([
                flags::text("cluster", "directory", "The directory from `cluster create`."),
                flags::list("service", "name", {
                    "A service that the firmware registers, as for `device provision`. Images do not say that, so the \
                     default is thermo. May be given several times."
                }),
                flags::list("watch-key", "key", "The same for a key that the firmware watches."),
                flags::switch("dry-run", "Only print what would be done."),
                flags::switch("force", {
                    "Restore each IMAGE even if its board was removed on purpose, has another token, or is bound to \
                     another site, or if the cluster was never restored. Not for directories."
                }),
            ])
        },
        run,
    },
    ours: true,
};

/// The image of a board that `device provision -cluster` may have written.
struct Image {
    path: String,
    bytes: Vec<u8>,
    name: String,
    secret: String,
    site: Recorded,
    meta: Map<String>,
}

impl Image {
    /// Whether it was kept when another image took its place.
    fn is_copy(&self) -> bool {
        Path::new(&self.path).extension().is_some_and(|suffix| suffix == files::COPY)
    }

    fn predecessor_path(&self) -> String {
        files::predecessor_path(&self.path, &self.secret)
    }
}

/// What has become of a board.
enum Done {
    Restored,
    Unchanged,
}

struct Restore {
    client: Client,
    folder: PathBuf,
    datacenter: String,
    acls: BoardAcls,
    nodes: Nodes,
    revoked: Revoked,
    firmware: Needs,
    site: Wanted,
    is_forced: bool,
    is_dry: bool,
    /// Whether a token was created for the default service.
    has_assumed_service: bool,
    /// The boards, in lower case, whose revoked tokens were dealt with.
    settled: BTreeSet<String>,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let args = flags::values(matches, "args");
    if args.is_empty() {
        return Err(Failure::Usage("Missing IMAGE or DIRECTORY argument".to_owned()));
    }
    let folder = flags::cluster(context, matches)?;
    let folder = folder.ok_or_else(|| Failure::Usage("The flag -cluster is needed.".to_owned()))?;
    if flags::is_on(matches, "force") && args.iter().any(|path| Path::new(path).is_dir()) {
        return Err(Failure::Usage("-force is not for directories: name each image.".to_owned()));
    }
    let mut paths = Vec::new();
    for path in &args {
        let images = images_in(path)?;
        if images.is_empty() {
            context.complain(&format!("Warning: {path} has neither a file NAME.img nor NAME/settings.img"));
        }
        paths.extend(images);
    }
    if paths.is_empty() {
        return Err("There is no image. Name the directories that contain them".into());
    }
    let mut restore = Restore::new(context, matches, folder)?;

    let (mut failures, mut skipped) = (Vec::new(), 0);
    let mut images = Vec::new();
    for path in &paths {
        match read(path, &restore.datacenter) {
            Ok(Some(image)) => images.push(image),
            Ok(None) => {
                context.say(&format!("Skipped {path}: `device provision -cluster` has not written it"));
                skipped += 1;
            }
            Err(why) => failures.push(why),
        }
    }
    let predecessors: BTreeSet<String> = images.iter().map(Image::predecessor_path).collect();
    images.retain(|image| !predecessors.contains(&image.path));
    let current: BTreeSet<String> =
        images.iter().filter(|image| !image.is_copy()).map(|image| image.name.to_ascii_lowercase()).collect();
    let mut boards: BTreeMap<String, Vec<Image>> = BTreeMap::new();
    for image in images {
        let (Image { path, name, .. }, key) = (&image, image.name.to_ascii_lowercase());
        if restore.revoked.has(&image.secret) && !restore.is_forced {
            context.say(&format!("Skipped {path}: this token of {name} was deleted on purpose"));
            skipped += 1;
        } else if image.is_copy() && current.contains(&key) {
            context.say(&format!("Skipped {path}: {name} has a newer image"));
            skipped += 1;
        } else {
            boards.entry(key).or_default().push(image);
        }
    }
    let (mut restored, mut unchanged) = (0, 0);
    for images in boards.values() {
        match restore.board(context, images) {
            Ok(Done::Restored) => restored += 1,
            Ok(Done::Unchanged) => unchanged += 1,
            Err(why) => failures.push(format!("Error in {}: {why}", images[0].path)),
        }
    }
    if restore.has_assumed_service {
        context.say(&format!(
            "These boards may register the service {}, and those in their images. For your own firmware, repeat the command \
             with -service and -watch-key",
            policy::STOCK_SERVICE
        ));
    }
    failures.extend(restore.valid_again(context.product.command()));
    let dry = if restore.is_dry { "Dry run, nothing was written. " } else { "" };
    context.say(&format!("{dry}Boards restored: {restored}, already known: {unchanged}. Images skipped: {skipped}"));
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n").into()) }
}

impl Restore {
    fn new(context: &Context<'_>, matches: &ArgMatches, folder: PathBuf) -> Result<Self, Failure> {
        let site = Wanted::of_flags(matches)?;
        let firmware = Needs::of_flags(matches)?;
        let client = Client::for_folder(context, matches, Some(&folder))?;
        let unreadable = |error| board_acls::unreadable(&error, context.product.command());
        let acls = board_acls::read(&client).map_err(unreadable)?;
        let nodes = Nodes::read(&client)?;
        let cluster = Folder::read(&folder)?;
        cluster.servers(&nodes.members)?;
        Ok(Restore {
            acls,
            nodes,
            datacenter: cluster.datacenter,
            revoked: Revoked::read(&client, &folder)?,
            client,
            folder,
            firmware,
            site,
            is_forced: flags::is_on(matches, "force"),
            is_dry: flags::is_on(matches, "dry-run"),
            has_assumed_service: false,
            settled: BTreeSet::new(),
        })
    }

    /// Restores one board. `images` have its name, and there is at least one.
    fn board(&mut self, context: &mut Context<'_>, images: &[Image]) -> Result<Done, String> {
        let image @ Image { name, secret, .. } = &images[0];
        if let Some(other) = images.iter().find(|other| other.secret != *secret || other.site != image.site) {
            return Err(format!("{} is another image of {name}. Pass only the one that the board has", other.path));
        }
        let tokens = board_acls::read_tokens(&self.acls, &self.client, name)?;
        let own = tokens.iter().find(|token| token["SecretID"] == *secret);
        let predecessor = self.predecessor(image)?;
        let is_predecessor = |token: &Value| token["SecretID"].as_str() == predecessor.as_deref();
        let (stale, others): (Vec<&Value>, Vec<&Value>) =
            (tokens.iter().filter(|token| Some(*token) != own && !is_predecessor(token)))
                .partition(|token| self.revoked.has(text(token, "SecretID")));
        if own.is_none() {
            self.check_name(name, &tokens, !others.is_empty())?;
        }
        let site = self.site_of(context, image, &tokens)?;
        let rules = policy::rules_of_image(name, &image.bytes, &self.firmware)?;
        let is_right = match own {
            Some(own) => board_acls::sites(own).eq(site.clone()) && !self.lacks_rules(name, own, &rules)?,
            None => false,
        };
        // The board has one of the two tokens of a rotation. The old one is written first, because it must be the older.
        let mut wanted = Vec::new();
        let mut description = board_acls::description(name);
        if let Some(old) = &predecessor {
            let new = || json!({ "SecretID": old, "Description": description });
            wanted
                .extend(tokens.iter().find(|token| is_predecessor(token)).cloned().or_else(|| own.is_none().then(new)));
            description = board_acls::unconfirmed_description(name);
        }
        wanted.push(own.cloned().unwrap_or_else(|| json!({ "SecretID": secret, "Description": description })));
        if !self.is_dry {
            if !is_right {
                self.write(image, &rules, &wanted, site.as_deref())?;
            }
            if self.revoked.has(secret) {
                revoked::forget(&self.client, &self.folder, secret)?;
            }
            for token in &stale {
                let deleted = revoked::revoke(context, &self.client, None, name, token);
                deleted.map_err(|error| format!("the old token of {name} cannot be deleted: {error}"))?;
            }
        }
        self.settled.insert(name.to_ascii_lowercase());
        self.has_assumed_service |= own.is_none() && self.firmware.services.is_empty();
        if !is_right {
            let place = site.map_or("without a site".to_owned(), |site| format!("at the site {site}"));
            let verb = if self.is_dry { "Would restore" } else { "Restored" };
            context.say(&format!("{verb} {name}, {place}"));
        }
        if own.is_none() && predecessor.is_some() {
            context.say(&format!("Both tokens of {name} hold until `device configure -cluster` has sent the new one"));
        }
        if !stale.is_empty() {
            let verb = if self.is_dry { "Would delete" } else { "Deleted" };
            context.say(&format!("{verb} the old token of {name} again"));
        }
        for accessor in others.iter().filter(|_| own.is_none()).map(|token| text(token, "AccessorID")) {
            context.complain(&format!(
                "Warning: {name} also has the token {accessor}. When the board is back, delete that with `acl token delete`"
            ));
        }
        Ok(if is_right && stale.is_empty() { Done::Unchanged } else { Done::Restored })
    }

    /// Returns the old token of a board that has not confirmed the one in this image.
    fn predecessor(&self, image: &Image) -> Result<Option<String>, String> {
        let path = image.predecessor_path();
        if !Path::new(&path).exists() {
            return Ok(None);
        }
        Ok(read(&path, &self.datacenter)?.map(|old| old.secret).filter(|secret| !self.revoked.has(secret)))
    }

    /// Whether the flags add rules to a board with this token. They are not for the boards in the snapshot, which have their own.
    fn lacks_rules(&self, name: &str, token: &Value, rules: &[Rule]) -> Result<bool, String> {
        if self.firmware.services.is_empty() && self.firmware.keys.is_empty() {
            return Ok(false);
        }
        if !self.is_forced {
            let restored = lost::restored_index(&self.client)?;
            if restored.is_none_or(|restored| token["CreateIndex"].as_u64() < Some(restored)) {
                return Ok(false);
            }
        }
        board_acls::lacks_rules(&self.acls, &self.client, name, rules)
            .map_err(|error| format!("the policy of {name} cannot be read: {error}"))
    }

    /// Checks that a token may be created for this name.
    fn check_name(&self, name: &str, tokens: &[Value], has_other_token: bool) -> Result<(), String> {
        let kind = self.nodes.owner(&self.client, name, !tokens.is_empty())?;
        if kind.is_some_and(|kind| kind.is_machine() || kind.is_device() || kind == agent_health::NodeKind::Watched) {
            return Err(format!("{name} is now the name of a machine, a watched host or a sleeping device"));
        }
        if self.is_forced {
            return Ok(());
        }
        if has_other_token {
            return Err(format!(
                "{name} has another token, so this image may be outdated. If the board runs with it, pass -force and only \
                 this image"
            ));
        }
        lost::check(&self.client, &self.acls, name, tokens).map_err(|why| {
            format!("the token of {name} is unknown, but {why}. To admit it again, pass -force and this image")
        })
    }

    /// Returns the site of a board. It keeps that of its `tokens`, even if its image has none.
    fn site_of(&self, context: &mut Context<'_>, image: &Image, tokens: &[Value]) -> Result<Option<String>, String> {
        let name = &image.name;
        let site = match (&image.site, board_acls::site_of(name, tokens)?) {
            (Recorded::Site(site), Some(bound)) if *site != bound && !self.is_forced => {
                return Err(format!(
                    "it has the site {site}, but {name} is bound to {bound}. If the board was moved after the snapshot, \
                     pass -force and only this image"
                ));
            }
            (Recorded::Site(site), _) => Some(site.clone()),
            (Recorded::NoSite, Some(bound)) => {
                context.complain(&format!(
                    "Warning: {name} stays bound to the site {bound}, which its image does not name. If it has left that site \
                     after the snapshot, repeat `device provision` with -keep-token and -no-site"
                ));
                Some(bound)
            }
            (_, Some(bound)) => Some(bound),
            (Recorded::NoSite, None) => None,
            (recorded, None) => match &self.site {
                Wanted::Site(site) if tokens.is_empty() || *recorded == Recorded::Unnamed => Some(site.clone()),
                Wanted::Unchanged if tokens.is_empty() || *recorded == Recorded::Unnamed => {
                    return Err(format!("it had no room to name the site of {name}: pass -site or -no-site"));
                }
                _ => None,
            },
        };
        if let Some(site) = &site {
            site::check_servers(&self.nodes.members)
                .map_err(|why| format!("{name} cannot have the site {site}, because {why}"))?;
        }
        Ok(site)
    }

    /// Creates or updates the `tokens` of an image, with the policy and the site. They come last, because the board connects
    /// at once, and a repeated command takes a token for the sign that all is done.
    fn write(&self, image: &Image, rules: &[Rule], tokens: &[Value], site: Option<&str>) -> Result<(), String> {
        let name = &image.name;
        if site.is_some() {
            let moved = self.nodes.move_to(&self.client, name, site);
            moved.map_err(|error| format!("the node {name} cannot be moved to its site: {error}"))?;
        }
        let mut roles = vec![board_acls::role(&self.client)?];
        roles.extend(site.map(|site| board_acls::site_role(&self.client, site)).transpose()?);
        let policy = board_acls::write_policy(&self.acls, &self.client, name, rules, false, &mut Vec::new());
        let policy = policy.map_err(|error| format!("the policy of {name} cannot be written: {error}"))?;
        if self.nodes.can_expect() && self.nodes.is_new(name) {
            let mut meta = image.meta.clone();
            meta.extend(site.map(|site| (META.to_owned(), site.to_owned())));
            let expected = self.nodes.expect(&self.client, name, meta);
            expected.map_err(|error| format!("the node {name} cannot be registered: {error}"))?;
        }
        for token in tokens {
            let path = token["AccessorID"].as_str().map_or("/v1/acl/token".to_owned(), token_path);
            let written = self.client.put_object(&path, &board_acls::linked(token, &policy, &roles));
            written.map_err(|error| format!("the token of {name} cannot be written: {error}"))?;
        }
        Ok(())
    }

    /// Names the boards whose revoked tokens are valid again. The restore may have been meant to undo their removal.
    fn valid_again(&self, command: &str) -> Vec<String> {
        let problem = |name: &String| match board_acls::read_tokens(&self.acls, &self.client, name) {
            Ok(tokens) => tokens.iter().any(|token| self.revoked.has(text(token, "SecretID"))).then(|| {
                format!(
                    "A deleted token of {name} is valid again. If the board was replaced or has a new token, pass its \
                     current image. Only if it was removed, repeat `{command} device remove {name}`"
                )
            }),
            Err(why) => Some(format!("Error: {why}")),
        };
        self.revoked.boards.difference(&self.settled).filter_map(problem).collect()
    }
}

/// Returns the images in a directory, or the path itself if it is none.
fn images_in(path: &str) -> Result<Vec<String>, String> {
    if !Path::new(path).is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let failed = |error: std::io::Error| format!("Error reading {path}: {}", io_error_text(&error));
    let mut images = Vec::new();
    for entry in fs::read_dir(path).map_err(failed)? {
        let entry = entry.map_err(failed)?.path();
        let image = if entry.is_dir() { entry.join("settings.img") } else { entry };
        let name = image.file_name().unwrap_or_default().to_string_lossy();
        let is_copy = name.contains(".img.") && image.extension().is_some_and(|suffix| suffix == files::COPY);
        if (name.ends_with(".img") || is_copy) && image.is_file() {
            images.push(image.display().to_string());
        }
    }
    images.sort();
    Ok(images)
}

/// Reads an image. `None`: its token was made by hand, or it has none.
fn read(path: &str, datacenter: &str) -> Result<Option<Image>, String> {
    let bytes = Files::new(&mut std::io::empty()).read(path)?;
    let settings = Settings::decode(&bytes).map_err(|error| format!("Error in {path}: {error}"))?;
    if !channel_token(&bytes).is_some_and(is_uuid) || settings.node_name.is_empty() {
        return Ok(None);
    }
    if settings.datacenter != datacenter {
        return Err(format!("Error in {path}: it is for the datacenter {:?}, not {datacenter}", settings.datacenter));
    }
    let meta = settings.node_meta().filter(|(key, _)| *key != META);
    Ok(Some(Image {
        path: path.to_owned(),
        name: settings.node_name.to_owned(),
        secret: settings.token.to_owned(),
        site: Recorded::of(&settings),
        meta: meta.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        bytes: bytes.clone(),
    }))
}
