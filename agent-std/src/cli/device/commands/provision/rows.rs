//! Reads what the user says about each board of `device provision`.

use std::collections::HashMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Map, Value, json};

use crate::cli::{
    context::Context,
    device::{
        error::Error,
        image::{
            dialog, rules,
            settings::{Input, Secrets},
            table,
        },
        record::{Record, edit::Edit, output, wifi::Passwords},
        sleeping::{records, report},
    },
    files::{self, Files},
};

/// Where the boards are described.
pub enum Source<'a> {
    Name(&'a str),
    File(&'a str),
    /// A table, and a file with what its boards have in common.
    Table {
        path: &'a str,
        common: Option<&'a str>,
    },
    Dialog,
}

/// The paths of the secrets for boards without a record.
pub struct SecretFiles<'a> {
    pub gossip_keys: Option<&'a str>,
    pub device_key: Option<&'a str>,
    pub token: Option<&'a str>,
    /// Whether a Wi-Fi password has come from the standard input.
    pub is_input_taken: bool,
}

/// One board.
#[derive(Clone, Default)]
pub struct Row {
    pub edit: Edit,
    /// Its cell in the column `site`.
    pub site: Option<String>,
    /// Its cells in the columns `wifi_password` and `second_wifi_password`.
    passwords: [Option<String>; 2],
    /// Whether it is a row of a table.
    pub is_of_table: bool,
    /// The gossip keys, or the key of a sleeping device, in base64.
    keys: String,
    token: String,
    is_sleeping: bool,
    /// Whether its table has a column for the keys of sleeping devices.
    has_key_column: bool,
}

impl Source<'_> {
    /// Returns at least one board. `edit` has the flags.
    pub fn read(&self, context: &mut Context<'_>, edit: Edit, secrets: &SecretFiles<'_>) -> Result<Vec<Row>, Error> {
        let mut files = Files::new(context.input);
        files.is_taken = secrets.is_input_taken;
        let text = match *self {
            Source::File(path) | Source::Table { common: Some(path), .. } => files.text(Some(path))?,
            _ => "{}".to_owned(),
        };
        let mut row = Row { edit, ..secrets.read(&mut files)? };
        match *self {
            Source::Name(name) => drop(row.edit.fields.insert("name".to_owned(), json!(name))),
            Source::File(path) => row.edit.read_fields(path, &text)?,
            Source::Table { path, common } => {
                let common = serde_json::from_str(&text).map_err(|why| Error::invalid(common.unwrap_or(path), why))?;
                let bytes = files.up_to(path, table::MOST)?;
                return each(context, path, &bytes, common, row);
            }
            Source::Dialog => {
                let wifi = row.edit.wifi_password.as_deref().unwrap_or_default();
                let answers = dialog::settings(context, Secrets { wifi, ..row.secrets() })?;
                row.edit.read_fields("the settings", &answers.settings)?;
                row.edit.wifi_password = Some(answers.wifi);
                row.keys = answers.keys;
            }
        }
        Ok(vec![row])
    }
}

impl SecretFiles<'_> {
    /// An empty file is usually what a failed command has left.
    fn read(&self, files: &mut Files<'_>) -> Result<Row, Error> {
        if self.gossip_keys.is_some() && self.device_key.is_some() {
            return Err(Error::Usage("-key-file is for sleeping devices, which have no gossip keys.".to_owned()));
        }
        let mut filled = |path: Option<&str>, what: &str| match (files.text(path)?, path) {
            (text, Some(path)) if text.is_empty() => {
                Err(Error::invalid(path, format!("it is empty, and should have {what}")))
            }
            (text, _) => Ok(text),
        };
        let mut keys = filled(self.gossip_keys, "a gossip key")?;
        let token = filled(self.token, "the SecretID of a token")?;
        if let Some(path) = self.token {
            rules::token(&token).map_err(|why| Error::invalid(path, why))?;
            if keys.lines().any(|key| key.trim() == token) {
                return Err(Error::invalid(path, "it has the gossip key, and not a token"));
            }
        }
        if let Some(path) = self.device_key {
            keys = STANDARD.encode(report::key(path, &files.read(path)?)?);
        }
        Ok(Row { keys, token, is_sleeping: self.device_key.is_some(), ..Row::default() })
    }
}

impl Row {
    pub fn name(&self) -> &str {
        self.edit.fields.get("name").and_then(Value::as_str).unwrap_or_default().trim()
    }

    fn has_secrets(&self) -> bool {
        !self.keys.is_empty() || !self.token.is_empty()
    }

    fn names_cluster(&self) -> bool {
        let has_field = ["seeds", "serf_only", "datacenter"].iter().any(|field| self.edit.fields.contains_key(*field));
        has_field || self.has_key_column || self.name().is_empty()
    }

    /// Checks that it can have a record, and returns its name.
    pub fn check(&self) -> Result<String, Error> {
        if self.name().is_empty() {
            return Err(self
                .edit
                .invalid("-cluster needs the name of the board, because its token is only valid for that name"));
        }
        if self.has_secrets() {
            return Err(self
                .edit
                .invalid("-cluster creates the tokens, and is not for sleeping devices: remove the token or key"));
        }
        self.whole_edit()?;
        Ok(self.name().to_owned())
    }

    /// Removes what a later command has replaced in the board's `record`, and returns the names of that.
    pub fn drop_replaced(&mut self, record: &Record) -> Vec<String> {
        record.drop_replaced(&mut self.edit, &mut self.passwords, &mut self.site)
    }

    /// Returns its edit with the cells for the site and the passwords.
    pub fn whole_edit(&self) -> Result<Edit, Error> {
        let site = self.edit.site.with_cell(self.site.as_deref()).map_err(|why| self.edit.invalid(why))?;
        Ok(Edit { site, ..self.edit_with_passwords() })
    }

    fn edit_with_passwords(&self) -> Edit {
        let [first, second] = self.passwords.clone();
        Edit {
            wifi_password: self.edit.wifi_password.clone().or(first),
            second_wifi_password: self.edit.second_wifi_password.clone().or(second),
            ..self.edit.clone()
        }
    }

    /// Adds the file and the line to an error that has none.
    pub fn locate(&self, error: Error) -> Error {
        if self.edit.origin.is_none() || matches!(error, Error::Invalid { .. }) {
            error
        } else {
            self.edit.invalid(error)
        }
    }

    /// Returns the image of a board without a record.
    pub fn image(&self, context: &mut Context<'_>) -> Result<Vec<u8>, Error> {
        let settings = self.edit.apply(&Input::default())?;
        let origin = self.edit.origin.as_deref().unwrap_or_default();
        if self.is_sleeping {
            if !settings.node_meta.is_empty() {
                return Err(self.edit.invalid("a sleeping device registers no node metadata: remove node_meta"));
            }
            if !settings.second_wifi.is_empty() {
                return Err(self.edit.invalid("a sleeping device has only one Wi-Fi network: remove second_wifi"));
            }
            records::check_name(self.name()).map_err(|why| self.edit.invalid(why))?;
            // The padding keeps 32 characters of base64 from counting as the 32 bytes of a key.
            report::key(origin, format!("{:64}", self.keys).as_bytes())?;
        } else if self.has_key_column {
            // A table may also have members, which need gossip keys or seeds instead.
            if self.keys.is_empty() && settings.seeds.is_empty() {
                return Err(self.edit.invalid("there is no key: `device add` prints it"));
            }
            context.complain(&format!("Warning: {origin} has no key, so it is a member and does not sleep"));
        }
        let Passwords { first, second } =
            self.edit_with_passwords().passwords(&Input::default(), &Passwords::default(), &settings)?;
        let secrets = Secrets { wifi: &first, second_wifi: &second, ..self.secrets() };
        let image = settings.image(secrets).map_err(|why| self.edit.invalid(why))?;
        output::warn(context, origin, &image, None);
        Ok(image)
    }

    /// Returns its secrets without the Wi-Fi passwords.
    fn secrets(&self) -> Secrets<'_> {
        Secrets { keys: &self.keys, token: &self.token, ..Secrets::default() }
    }
}

/// Whether the rows describe boards of another cluster than the user's own. A remote board always needs a token.
pub fn stand_alone(rows: &[Row]) -> bool {
    let has_remote = rows.iter().any(|row| row.edit.mode() == Some(true));
    rows.iter().any(|row| row.has_secrets() || !has_remote && row.names_cluster())
}

/// Returns the flag that contradicts a cell of the board, and the name of the cell's column. `base` has the flags.
fn contradiction(base: &Row, board: &table::Board) -> Option<(&'static str, String)> {
    for (name, cell) in &board.cells {
        if base.edit.flag_for(name).is_some_and(|flag| flag != *cell) {
            let flags = ["wifi", "second-wifi", "remote", "heartbeat"];
            let flag = flags.into_iter().find(|flag| *flag == name.replace('_', "-")).unwrap_or("node-meta");
            return Some((flag, name.replace("node_meta.", "meta.")));
        }
    }
    let [first, second] = &board.wifi_passwords;
    let secrets = [
        ("wifi-password-file", "wifi_password", base.edit.wifi_password.as_ref(), first),
        ("second-wifi-password-file", "second_wifi_password", base.edit.second_wifi_password.as_ref(), second),
        ("token-file", "token", Some(&base.token).filter(|token| !token.is_empty()), &board.token),
        ("key-file", "key", Some(&base.keys).filter(|_| base.is_sleeping), &board.key),
    ];
    let (flag, column, ..) = secrets
        .into_iter()
        .find(|(_, _, flag, cell)| flag.zip(cell.as_ref()).is_some_and(|(flag, cell)| flag != cell))?;
    Some((flag, column.to_owned()))
}

/// Whether the argument is the name of a board, and not a JSON file. A file with that name may be its image.
pub fn is_name(argument: &str) -> bool {
    let is_json = |bytes: Vec<u8>| {
        agent_config::load::encoding::decode(&bytes).is_ok_and(|text| text.trim_start().starts_with('{'))
    };
    argument != "-" && !argument.contains(['.', '/', '\\']) && !files::previous(argument).is_some_and(is_json)
}

/// Reads each board of a table. `base` has the flags and the secrets for all of them.
fn each(
    context: &mut Context<'_>,
    path: &str,
    bytes: &[u8],
    common: Map<String, Value>,
    base: Row,
) -> Result<Vec<Row>, Error> {
    if base.edit.advertise.is_some() {
        return Err(Error::Usage("With -each, advertise is a column: boards cannot share an address.".to_owned()));
    }
    let table = table::read(bytes, &common).map_err(|why| Error::invalid(path, why))?;
    let mut rows = Vec::new();
    let mut key_lines = HashMap::new();
    let mut address_lines = HashMap::new();
    for board in table.boards {
        if let Some((flag, column)) = contradiction(&base, &board) {
            return Err(Error::invalid(
                format!("{path}: line {}", board.line),
                format!(
                    "-{flag} contradicts the column {column}: remove the flag, or the cell. `device set` changes boards that exist"
                ),
            ));
        }
        let mut row = Row {
            edit: base.edit.clone(),
            site: board.site,
            passwords: board.wifi_passwords,
            is_of_table: true,
            is_sleeping: base.is_sleeping || board.key.is_some(),
            keys: board.key.unwrap_or_else(|| base.keys.clone()),
            token: board.token.unwrap_or_else(|| base.token.clone()),
            has_key_column: table.has_keys,
        };
        row.edit.read_fields(&format!("{path}: line {}", board.line), &board.settings)?;
        let address = row.edit.apply(&Input::default())?.advertised_socket();
        if let Some(first) = address.and_then(|address| address_lines.insert(address, board.line)) {
            return Err(row.edit.invalid(format!("it advertises the same address as line {first}")));
        }
        if row.is_sleeping
            && let Some(first) = key_lines.insert(row.keys.clone(), board.line)
        {
            return Err(row
                .edit
                .invalid(format!("it has the same key as line {first}: each device needs its own from `device add`")));
        }
        rows.push(row);
    }
    if !table.ignored.is_empty() {
        context.complain(&format!(
            "Warning: these columns are ignored: {}. For node metadata, name a column like meta.room",
            table.ignored.join(", ")
        ));
    }
    for line in table.trimmed {
        context.complain(&format!(
            "Warning: {path}: line {line}: blanks around the Wi-Fi name or password were removed. To keep them, put the \
             cell between quotes"
        ));
    }
    Ok(rows)
}
