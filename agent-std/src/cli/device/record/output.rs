//! Writes images to files, and warns about their content.

use agent_base::{site::META, text::is_uuid};
use agent_embedded::provision::{self, Settings};

use super::{Record, access::Access, registry::Registry, take_over::Image};
use crate::cli::{
    cluster::folder::{self, BOARD_IMAGE},
    context::Context,
    device::{
        error::Error,
        image::{registrations, settings},
        output_file,
    },
    files,
};

/// Refuses to overwrite anything but an image. The cluster directory has files of which there is no other copy.
pub fn check_target(path: &str) -> Result<(), Error> {
    output_file::check(path, "the image of a board", |bytes| {
        Settings::decode(bytes) != Err(provision::Error::NotSettings)
    })
}

/// Writes all images to their paths, or none. An image whose token no record has is kept as a copy.
pub fn write(context: &mut Context<'_>, registry: Option<&Registry>, images: &[(&str, &[u8])]) -> Result<(), Error> {
    let mut copies = Vec::new();
    for (path, new) in images {
        let Some(old) = Image::find(path) else { continue };
        let stays = Settings::decode(new).is_ok_and(|new| new.token == old.secret);
        if !stays && !registry.is_some_and(|registry| registry.knows(&old)) {
            copies.extend(files::previous(path).map(|bytes| (old.copy_path(), bytes)));
        }
    }
    let first = copies.iter().map(|(path, image)| (path.as_str(), image.as_slice()));
    files::write_all_private(first.chain(images.iter().copied()))?;
    for (path, _) in &copies {
        context.complain(&format!("Kept the previous image as {path}, because a board may still have its token"));
    }
    Ok(())
}

/// Says what the record of a board has as pending, after its image was written to a file.
pub fn name_pending(context: &mut Context<'_>, record: &Record) {
    let names = record.changed_by_image();
    if !names.is_empty() {
        context.say(&format!(
            "These settings of {0} are pending: {1}. If you flash the file, confirm them with `device set {0} -flashed`",
            record.name,
            names.join(", ")
        ));
    }
}

/// Replaces the image in a board's directory, if it has one.
pub fn update_own_image(access: &Access, name: &str, image: &[u8]) -> Result<(), Error> {
    let path = access.directory.as_deref().map(|cluster| folder::board(cluster, name).join(BOARD_IMAGE));
    let Some(path) = path.filter(|path| path.exists()) else { return Ok(()) };
    Ok(files::write_private(&path.display().to_string(), image)?)
}

/// Warns about settings that work only in rare cases. `origin` is the board's name, or its file.
pub fn warn(context: &mut Context<'_>, origin: &str, image: &[u8], record: Option<&Record>) {
    let Ok(settings) = Settings::decode(image) else { return };
    for warning in settings::unresolvable(&settings).into_iter().chain(registrations::crowded(settings.registrations)) {
        context.complain(&warning);
    }
    if let Some(seed) = settings.seeds.iter().find(|seed| settings.is_remote() && seed.ends_with(":8301")) {
        context.complain(&format!("Warning: {seed} has the gossip port. A remote board needs 8300, or the board_port"));
    }
    if !settings.token.is_empty() && !is_uuid(settings.token) {
        context.complain(&format!("Warning: the token for {origin} is not a UUID, unlike those of `acl token create`"));
    }
    if record.is_none_or(|record| record.site.is_none())
        && settings.node_meta().any(|(key, _)| key.eq_ignore_ascii_case(META))
    {
        context.complain(&format!(
            "Warning: the node metadata {META} in {origin} binds no token to a site, so the board sees all sites. For that, \
             use -site or the column site. For a mere label, choose another key, such as location"
        ));
    }
}

impl Registry {
    /// Whether a record has the image's token, or that token is revoked.
    fn knows(&self, image: &Image) -> bool {
        let record = self.store.as_ref().and_then(|store| store.read(&image.settings.name).ok()).unwrap_or_default();
        record.admits(&image.secret) || self.is_revoked(&record, &image.secret)
    }
}
