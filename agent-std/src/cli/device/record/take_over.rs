//! Makes a record from an image: for a board of version 0.3.0 or older, or one whose record is lost.

use std::{fs, path::Path};

use agent_base::{model::RaftConfigurationReply, site::META, text::is_uuid};
use agent_embedded::provision::{MoreSettings, Settings};

use super::{
    Record, State, key_id,
    registry::{Board, Registry, Standing},
    values::short_hash,
    wifi::Passwords,
};
use crate::cli::{
    cluster::folder::{self, BOARD_IMAGE},
    device::{
        cluster::{board_acls, policy::Needs},
        error::Error,
        image::{
            decode,
            settings::Input,
            site::{Recorded, Wanted},
        },
    },
    files,
};

/// An image with a token for the channel.
#[derive(Clone)]
pub struct Image {
    pub path: String,
    /// The [hash](short_hash) of its bytes.
    pub hash: String,
    pub secret: String,
    pub site: Recorded,
    pub settings: Input,
    pub(super) wifi_passwords: Passwords,
    /// The seeds that a board has with it, also if the settings leave them to the cluster.
    pub(super) seeds: Vec<String>,
}

/// What the user says about boards without a record, because their images cannot.
#[derive(Default)]
pub struct Additions {
    pub needs: Needs,
    /// For an image that had no room for the site, or that names another one than the record.
    pub site: Wanted,
}

impl Image {
    /// Decodes the content of a file. `None`: no command has created its token, or it has none.
    pub fn decode(path: &str, bytes: &[u8]) -> Result<Option<Self>, Error> {
        let decoded = Settings::decode(bytes).map_err(|why| Error::invalid(path, why))?;
        let more = MoreSettings::decode(bytes).map_err(|why| Error::invalid(path, why))?;
        if !more.require_channel || !is_uuid(decoded.token) || decoded.node_name.is_empty() {
            return Ok(None);
        }
        let fields = decode::fields(&decoded, &more).map_err(|why| Error::invalid(path, why))?;
        let mut settings: Input = serde_json::from_value(fields).map_err(|why| Error::invalid(path, why))?;
        let site = Recorded::of(&decoded);
        if site != Recorded::NoSite {
            settings.node_meta.remove(META);
        }
        Ok(Some(Image {
            path: path.to_owned(),
            hash: short_hash(bytes),
            secret: decoded.token.to_owned(),
            site,
            seeds: settings.seeds.clone(),
            settings,
            wifi_passwords: Passwords {
                first: decoded.wifi.password.to_owned(),
                second: more.second_wifi.password.to_owned(),
            },
        }))
    }

    /// Returns the image in a file, if it has one.
    pub fn find(path: &str) -> Option<Self> {
        Image::decode(path, &files::previous(path)?).ok()?
    }

    /// Returns the paths of the images in a directory.
    pub fn paths_in(folder: &Path) -> Result<Vec<String>, Error> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(folder).map_err(Error::file("reading", folder))? {
            let entry = entry.map_err(Error::file("reading", folder))?.path();
            let path = if entry.is_dir() { entry.join(BOARD_IMAGE) } else { entry };
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if (name.ends_with(".img") || name.contains(".img.") && name.ends_with(".old")) && path.is_file() {
                paths.push(path.display().to_string());
            }
        }
        paths.sort();
        Ok(paths)
    }

    /// Returns the path for a copy, which is needed before it is overwritten if no record has its token.
    pub fn copy_path(&self) -> String {
        format!("{}{}", self.path, self.suffix("old"))
    }

    /// Whether it is such a copy.
    pub fn is_copy(&self) -> bool {
        self.path.ends_with(".old")
    }

    /// Returns the old token, if version 0.3.0 has kept that for a rotation to this image.
    pub fn predecessor(&self) -> Option<String> {
        let original = self.path.strip_suffix(&self.suffix("old")).unwrap_or(&self.path);
        Image::find(&format!("{original}{}", self.suffix("previous"))).map(|image| image.secret)
    }

    fn suffix(&self, extension: &str) -> String {
        format!(".{}.{extension}", &key_id(&self.secret)[..8])
    }
}

impl Registry {
    /// Whether the token with this secret was deleted on purpose.
    pub fn is_revoked(&self, record: &Record, secret: &str) -> bool {
        record.is_revoked(secret) || self.revoked_of(&record.name).contains(&key_id(secret))
    }

    /// Adds to a record what only the image knows. A revoked image adds nothing.
    pub fn take_over(&mut self, board: &mut Board, image: &Image, additions: &Additions) -> Result<(), Error> {
        if self.is_revoked(&board.record, &image.secret) {
            return Ok(());
        }
        // Beside a confirmed token, the image may be that of replaced hardware.
        if board.valid_tokens().all(board_acls::is_unconfirmed) {
            self.find_token_of(board, image)?;
        }
        let is_lost = !board.record.admits(&image.secret) && !board.has_token(&image.secret);
        if is_lost {
            let predecessor = image.predecessor().filter(|secret| !self.is_revoked(&board.record, secret));
            if let Some(why) = self.doubt(board, predecessor.as_deref())? {
                return Err(Error::DoubtfulImage { name: board.record.name.clone(), path: image.path.clone(), why });
            }
            return self.take_token(board, image, predecessor, additions);
        }
        // If a stamp names settings, they are in another directory, and may be newer than the image.
        let is_newer = board.record.revision.settings.is_none()
            || !board.stored.admits(&image.secret) && board.record.revision == board.stored.revision;
        if board.record.current_settings().is_none() && is_newer && !board.record.is_pending(&image.hash) {
            // A restore or a deleted role may have unbound the token.
            if let (None, Recorded::Site(site), State::Absent) = (&board.record.site, &image.site, board.stored.state) {
                board.record.site = Some(site.clone());
            }
            self.take_settings(&mut board.record, image)?;
        }
        Ok(())
    }

    /// Makes the image's token that of the board, beside a `predecessor` that the board may still have.
    pub(super) fn take_token(
        &mut self,
        board: &mut Board,
        image: &Image,
        predecessor: Option<String>,
        additions: &Additions,
    ) -> Result<(), Error> {
        self.find_token_of(board, image)?;
        let bound = board.tokens.iter().flat_map(board_acls::sites).next();
        let mut record = board.record.clone();
        let own = [Some(image.secret.clone()), image.predecessor()];
        let has_successor = board.valid_tokens().any(|token| !own.contains(&Some(token.secret_id.clone())));
        let is_known = has_successor || board.stored.state != State::Absent || !board.stamp.revision.changes.is_empty();
        record.site = match (&image.site, record.site.take().or(bound)) {
            // The board may have moved since, or the image may be that of an earlier board with this name.
            (Recorded::Site(site), known) if is_known && known.as_ref() != Some(site) => {
                if additions.site == Wanted::Unchanged {
                    let why = format!(
                        "it names the site {site}, but {} is {}: choose with -site or -no-site of `device restore`. \
                         That applies to all its tokens",
                        record.name,
                        board.record.place()
                    );
                    return Err(Error::invalid(&image.path, why));
                }
                additions.site.or(None)
            }
            (Recorded::Site(site), _) => Some(site.clone()),
            (Recorded::NoSite, known) | (_, known @ Some(_)) => known,
            _ if additions.site != Wanted::Unchanged => additions.site.or(None),
            _ => {
                return Err(Error::invalid(
                    &image.path,
                    format!(
                        "it had no room to name the site of {}: pass it to `device restore` with -site or -no-site",
                        record.name
                    ),
                ));
            }
        };
        record.name.clone_from(&image.settings.name);
        record.state = State::InService;
        record.rotated = predecessor.is_some().then(|| image.secret.clone());
        record.token = predecessor.or(Some(image.secret.clone()));
        record.allow(additions.needs.clone(), Needs::default(), Needs::default());
        self.take_settings(&mut record, image)?;
        if !board.has_token(&image.secret) && record.rotated.is_none() {
            record.revision.hardware = Some(record.revision.advance());
        }
        board.record = record;
        board.standing = Standing::Lost;
        Ok(())
    }

    /// Looks for the image's token by its secret, in case its policy was exchanged by hand.
    fn find_token_of(&self, board: &mut Board, image: &Image) -> Result<(), Error> {
        let name = board.record.name.clone();
        if board.stored.state == State::Absent
            && !board.has_token(&image.secret)
            && let Some(token) = board_acls::find_token(&self.acls, &self.access.client, &name, &image.secret)?
            // Any other token was made by hand, and several boards may share it.
            && token.description.eq_ignore_ascii_case(&board_acls::description(&name))
        {
            board.tokens.push(token);
            board.follow(&self.revoked_of(&name));
        }
        Ok(())
    }

    /// Makes the image's settings those of the record.
    pub fn take_settings(&mut self, record: &mut Record, image: &Image) -> Result<(), Error> {
        if !image.settings.name.eq_ignore_ascii_case(&record.name) {
            return Err(Error::invalid(
                &image.path,
                format!("it is for {}, not for {}", image.settings.name, record.name),
            ));
        }
        let mut settings = image.settings.clone();
        let defaults = self.defaults()?;
        defaults.check(&settings).map_err(|why| Error::invalid(&image.path, why))?;
        if defaults.has_seeds_of(&settings) {
            settings.seeds.clear();
        }
        let before = record.settings.as_ref().map(Needs::of_settings).unwrap_or_default();
        record.allow(Needs::default(), before, Needs::of_settings(&settings));
        if record.current_settings() != Some(&settings) || record.wifi_passwords != image.wifi_passwords {
            record.revision.settings = Some(record.revision.advance());
        }
        record.settings = Some(settings);
        record.wifi_passwords.clone_from(&image.wifi_passwords);
        record.seeds.clone_from(&image.seeds);
        record.has_outdated_settings = false;
        record.pending = None;
        record.displaced = None;
        Ok(())
    }

    /// Returns the image that `device setup` has left in the board's directory.
    pub(super) fn own_image(&self, name: &str) -> Option<Image> {
        let path = folder::board(self.access.directory.as_deref()?, name).join(BOARD_IMAGE);
        let mut image = Image::find(&path.display().to_string())?;
        // That command has taken the seeds from the cluster, whose server may have moved since.
        image.settings.seeds.clear();
        Some(image)
    }

    /// Returns why no restore can have lost a token of this board. Without a record, that is all the evidence there is.
    fn doubt(&self, board: &Board, predecessor: Option<&str>) -> Result<Option<&'static str>, Error> {
        let mut others = board.all_secrets().into_iter().filter(|secret| Some(secret.as_str()) != predecessor);
        if others.any(|secret| !board.record.is_revoked(&secret)) {
            return Ok(Some("the board has another token"));
        }
        if board.record.state == State::Removed {
            return Ok(Some("the board was removed"));
        }
        let raft: RaftConfigurationReply =
            (self.access.client.get("/v1/operator/raft/configuration", &[("restored", "true")]))
                .map_err(Error::request("reading", "whether the cluster was restored"))?;
        if raft.restored_index.is_none() {
            return Ok(Some("the cluster reports no restore, so it was probably deleted on purpose"));
        }
        // A restore loses the policy together with the first token.
        if board.policy.is_some() && board.tokens.is_empty() && board.record.revoked.is_empty() {
            return Ok(Some("its policy is still there, so it was probably deleted on purpose"));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::device::image::settings::Secrets;

    #[test]
    fn the_settings_of_an_image_make_the_same_image() {
        let common = r#""name": "Pump", "require_channel": true, "wifi": "barn", "second_wifi": "stable", "seeds": ["10.0.0.1:8304"]"#;
        for more in [
            r#""remote": true, "heartbeat": "2m", "advertise": "10.0.0.7", "country": "DE", "node_meta": {"room": "attic"}"#,
            r#""ports": {"gossip": 1, "dns": 2}, "network": {"address": "10.0.0.7/24"}, "low_bandwidth": true"#,
            r#""services": [{"name": "door", "port": 80, "tags": ["a"], "address": "10.0.0.8", "checks": [{"ttl": "9s"},
               {"id": "web", "name": "Web", "http": "http://10.0.0.1/", "interval": "1m"}]}, {"name": "bell"}],
               "checks": [{"name": "probe", "args": ["0"], "interval": "5s"}, {"name": "t", "tcp": "10.0.0.1:1", "interval": "5s"}]"#,
        ] {
            let secrets = Secrets {
                keys: "",
                token: "8c9f7b3e-0000-4000-8000-000000000007",
                wifi: "twelve hens",
                second_wifi: "seven goats",
            };
            let bytes = Input::parse(&format!("{{{common}, {more}}}")).unwrap().image(secrets).unwrap();
            let image = Image::decode("pump.img", &bytes).unwrap().unwrap();
            let Passwords { first, second } = &image.wifi_passwords;
            assert_eq!(
                image.settings.image(Secrets { wifi: first, second_wifi: second, ..secrets }),
                Ok(bytes),
                "{more}"
            );
        }
    }
}
