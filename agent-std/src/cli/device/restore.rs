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

use super::{
    admin::{Admin, text},
    board_acls::{self, BoardAcls, token_path},
    cluster_settings::Folder,
    files::Files,
    nodes::Nodes,
    policy::{self, Needs},
    provision::channel_token,
    revoked::{self, Revoked},
    site::{self, Recorded, Wanted},
};
use crate::cli::{
    CommandKind, Spec,
    context::{Context, Failure, Outcome},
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
            cluster/boards.d.\n\n\
            It skips boards that were removed or replaced on purpose. If a token was rotated or replaced after the \
            snapshot, it deletes the old one again. It names removed boards whose tokens are valid again.\n\n\
            $ {cmd} device restore -cluster=cluster boards cluster/boards.d",
    kind: CommandKind::Leaf {
        flags: |command| {
            let site = site::args(
                "The site of the boards whose images had no room to name one.",
                "Those boards have no site.",
            );
            flags::http(command).args(site).args([
                flags::text("cluster", "directory", "The directory from `cluster create`."),
                flags::list("service", "name", {
                    "A service that the firmware registers, as for `device provision`. Images do not say that. May be \
                     given several times."
                }),
                flags::list("watch-key", "key", "The same for a key that the firmware watches."),
                flags::switch("dry-run", "Only print what would be done."),
                flags::switch("force", {
                    "Restore each IMAGE even if its board was removed on purpose, has another token, or is bound to \
                     another site. Not for directories."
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

/// What has become of a board.
enum Done {
    Restored,
    Unchanged,
}

struct Restore {
    admin: Admin,
    folder: PathBuf,
    acls: BoardAcls,
    nodes: Nodes,
    revoked: Revoked,
    firmware: Needs,
    site: Wanted,
    is_forced: bool,
    is_dry: bool,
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
    let paths = args.iter().map(|path| images_in(path)).collect::<Result<Vec<_>, _>>()?.concat();
    let mut restore = Restore::new(context, matches, folder)?;
    let cluster = Folder::read(&restore.folder)?;
    cluster.servers(&restore.nodes.members)?;

    let (mut failures, mut skipped) = (Vec::new(), 0);
    let mut boards: BTreeMap<String, Vec<Image>> = BTreeMap::new();
    for path in &paths {
        match read(path, &cluster.datacenter) {
            Ok(Some(image)) if restore.revoked.has(&image.secret) && !restore.is_forced => {
                context.say(&format!("Skipped {path}: this token of {} was deleted on purpose", image.name));
                skipped += 1;
            }
            Ok(Some(image)) => boards.entry(image.name.to_ascii_lowercase()).or_default().push(image),
            Ok(None) => {
                context.say(&format!("Skipped {path}: `device provision -cluster` has not written it"));
                skipped += 1;
            }
            Err(why) => failures.push(why),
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
    failures.extend(restore.valid_again(context.product.command()));
    let dry = if restore.is_dry { "Dry run, nothing was written. " } else { "" };
    context.say(&format!("{dry}Boards restored: {restored}, already known: {unchanged}. Images skipped: {skipped}"));
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n").into()) }
}

impl Restore {
    fn new(context: &Context<'_>, matches: &ArgMatches, folder: PathBuf) -> Result<Self, Failure> {
        let site = Wanted::of_flags(matches)?;
        let firmware = Needs::of_flags(matches)?;
        let admin = Admin::connect(context, matches, Some(&folder))?;
        let unreadable = |error| board_acls::unreadable(&error, context.product.command());
        Ok(Restore {
            acls: board_acls::read(&admin).map_err(unreadable)?,
            nodes: Nodes::read(&admin)?,
            revoked: Revoked::read(&admin, &folder)?,
            admin,
            folder,
            firmware,
            site,
            is_forced: flags::is_on(matches, "force"),
            is_dry: flags::is_on(matches, "dry-run"),
            settled: BTreeSet::new(),
        })
    }

    /// Restores one board. `images` have its name, and there is at least one.
    fn board(&mut self, context: &mut Context<'_>, images: &[Image]) -> Result<Done, String> {
        let image @ Image { name, secret, .. } = &images[0];
        if let Some(other) = images.iter().find(|other| other.secret != *secret || other.site != image.site) {
            return Err(format!("{} is another image of {name}. Pass only the one that the board has", other.path));
        }
        let tokens = board_acls::read_tokens(&self.acls, &self.admin, name)?;
        let own = tokens.iter().find(|token| token["SecretID"] == *secret);
        let (stale, others): (Vec<&Value>, Vec<&Value>) = (tokens.iter().filter(|token| Some(*token) != own))
            .partition(|token| self.revoked.has(text(token, "SecretID")));
        if own.is_none() {
            self.check_name(name, &tokens, !others.is_empty())?;
        }
        let site = self.site_of(image, &tokens)?;
        let is_right = own.is_some_and(|own| board_acls::sites(own).eq(site.clone()));
        if !self.is_dry {
            if !is_right {
                self.write(image, own, site.as_deref())?;
            }
            if self.revoked.has(secret) {
                revoked::forget(&self.admin, &self.folder, secret)?;
            }
            for token in &stale {
                let deleted = revoked::revoke(context, &self.admin, None, name, token);
                deleted.map_err(|error| format!("the old token of {name} cannot be deleted: {error}"))?;
            }
        }
        self.settled.insert(name.to_ascii_lowercase());
        if !is_right {
            let place = site.map_or("without a site".to_owned(), |site| format!("at the site {site}"));
            context.say(&format!("Restored {name}, {place}"));
        }
        if !stale.is_empty() {
            context.say(&format!("Deleted the old token of {name} again"));
        }
        for accessor in others.iter().filter(|_| own.is_none()).map(|token| text(token, "AccessorID")) {
            context.complain(&format!(
                "Warning: {name} also has the token {accessor}. When the board is back, delete that with `acl token delete`"
            ));
        }
        Ok(if is_right && stale.is_empty() { Done::Unchanged } else { Done::Restored })
    }

    /// Checks that a token may be created for this name.
    fn check_name(&self, name: &str, tokens: &[Value], has_other_token: bool) -> Result<(), String> {
        let kind = self.nodes.owner(&self.admin, name, !tokens.is_empty())?;
        if kind.is_some_and(|kind| kind.is_machine() || kind.is_device()) {
            return Err(format!("{name} is now the name of a machine or of a sleeping device"));
        }
        if has_other_token && !self.is_forced {
            return Err(format!(
                "{name} has another token, so this image may be outdated. If the board runs with it, pass -force and only \
                 this image"
            ));
        }
        Ok(())
    }

    /// Returns the site of a board. It keeps that of its `tokens`, even if its image has none.
    fn site_of(&self, image: &Image, tokens: &[Value]) -> Result<Option<String>, String> {
        let name = &image.name;
        let site = match (&image.site, board_acls::site_of(name, tokens)?) {
            (Recorded::Site(site), Some(bound)) if *site != bound && !self.is_forced => {
                return Err(format!(
                    "it has the site {site}, but {name} is bound to {bound}. If the board was moved after the snapshot, \
                     pass -force and only this image"
                ));
            }
            (Recorded::Site(site), _) => Some(site.clone()),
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

    /// Creates the token of an image, or binds its `own` one to the site. The token comes last, because the board connects
    /// at once, and a repeated command takes a token for the sign that all is done.
    fn write(&self, image: &Image, own: Option<&Value>, site: Option<&str>) -> Result<(), String> {
        let Image { name, secret, bytes, .. } = image;
        let mut roles = vec![board_acls::role(&self.admin)?];
        roles.extend(site.map(|site| board_acls::site_role(&self.admin, site)).transpose()?);
        let rules = policy::rules_of_image(name, bytes, &self.firmware)?;
        let policy = board_acls::write_policy(&self.acls, &self.admin, name, &rules, false, &mut Vec::new());
        let policy = policy.map_err(|error| format!("the policy of {name} cannot be written: {error}"))?;
        if self.nodes.can_expect() && self.nodes.is_new(name) {
            let mut meta = image.meta.clone();
            meta.extend(site.map(|site| (META.to_owned(), site.to_owned())));
            let expected = self.nodes.expect(&self.admin, name, meta);
            expected.map_err(|error| format!("the node {name} cannot be registered: {error}"))?;
        }
        let new = json!({ "SecretID": secret, "Description": board_acls::description(name) });
        let path = own.map_or("/v1/acl/token".to_owned(), |own| token_path(text(own, "AccessorID")));
        let written = self.admin.put(&path, &board_acls::linked(own.unwrap_or(&new), &policy, &roles));
        written.map(drop).map_err(|error| format!("the token of {name} cannot be written: {error}"))
    }

    /// Names the boards whose revoked tokens are valid again. The restore may have been meant to undo their removal.
    fn valid_again(&self, command: &str) -> Vec<String> {
        let problem = |name: &String| {
            match board_acls::read_tokens(&self.acls, &self.admin, name) {
            Ok(tokens) => tokens.iter().any(|token| self.revoked.has(text(token, "SecretID"))).then(|| {
                format!(
                    "A deleted token of {name} is valid again. Repeat `{command} device remove {name}`. To keep the board, \
                     pass its current image, if necessary with -force"
                )
            }),
            Err(why) => Some(format!("Error: {why}")),
        }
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
        if image.extension().is_some_and(|suffix| suffix == "img") && image.is_file() {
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
