//! `device show`: prints the record of a board, or the content of an image, without secrets.

use std::{io::Read, net::Ipv4Addr, path::Path};

use agent_embedded::{
    credentials::{self, Credentials},
    provision::{MoreSettings, Settings},
    serial,
};
use clap::ArgMatches;
use serde_json::{Value, json};

use super::options;
use crate::cli::{
    CommandKind, Spec,
    context::{Context, Outcome, single},
    device::{
        error::Error,
        image::decode,
        inspect::list,
        ota::key::PublicKey,
        record::{
            Record, State,
            access::{self, Access},
            keys,
            pending::Stage,
            registry::{Board, Registry, Standing},
            store::Store,
            values::{PASSWORDS, plain},
            wifi::IGNORES_SECOND,
        },
    },
    flags,
    health::Snapshot,
    own_server::server::Server,
    table::{columns, row},
};

pub(crate) const SPEC: Spec = Spec {
    path: "device show",
    synopsis: "Shows the health and the settings of a board",
    usage: "[options] NAME | IMAGE",
    about: "Shows the board NAME: its model, address, health and readings, the settings that it has confirmed and \
            those that are pending, its site and rules, and the state of its token. Secrets are never shown. For a device, \
            and without the cluster directory, it shows what the catalog has.\n\n\
            IMAGE is a file with settings or credentials, or a page that was read out of a board's flash. \"-\" is standard \
            input.\n\n\
            $ {cmd} device show oven\n\
            $ {cmd} device show board.img",
    kind: CommandKind::Leaf { flags: |command| options::cluster(command).arg(flags::format()), run },
    ours: true,
};

/// The rows that come first.
const FIRST: [&str; 10] =
    ["name", "site", "model", "address", "health", "release", "state", "wifi", "second_wifi", "wifi_in_use"];
/// Maximum length of an image in bytes. A page of flash is far shorter.
const MAX_PAGE: u64 = 1 << 20;

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let argument = single(&flags::values(matches, "args"), "Missing NAME or IMAGE argument")?;
    let wants_json = flags::wants_json(matches)?;
    let store = access::directory(context, matches).and_then(|directory| Store::open(&directory));
    let has_record = store.as_ref().is_ok_and(|store| store.path(&argument).exists());
    let is_image =
        argument == "-" || Path::new(&argument).is_file() || !has_record && argument.contains(['.', '/', '\\']);
    let (shown, readings) = if is_image {
        (of_image(context, &argument)?, String::new())
    } else {
        let with_record = store.and_then(|store| {
            let access = Access::required(context, matches);
            match access.and_then(|access| of_board(context, &access, &argument)) {
                Err(error) if has_record && !matches!(error, Error::NoRecord(_)) => {
                    let record = store.read(&argument)?;
                    context.complain(&format!("Warning: this record was not compared with the cluster. {error}"));
                    let mut shown = of_record(&record, "unknown");
                    shown["health"] = json!("unknown");
                    let entry = in_catalog(context, matches, &argument).ok().flatten();
                    let readings = entry.map(|entry| add_entry(&mut shown, entry));
                    Ok((shown, readings.unwrap_or_default()))
                }
                other => other,
            }
        });
        // Devices have no record, and neither has a board on another computer.
        with_record.or_else(|error| {
            if has_record && !matches!(error, Error::NoRecord(_)) {
                return Err(error);
            }
            let entry = match in_catalog(context, matches, &argument) {
                Ok(entry) => entry.ok_or_else(|| Error::NoRecord(argument.clone()))?,
                // This user has named an agent or a token, and needs no cluster of their own.
                Err(of_agent) if Server::is_bypassed(context, matches) || flags::is_given(matches, "token") => {
                    return Err(of_agent);
                }
                Err(_) => return Err(error),
            };
            let mut shown = json!({ "name": argument, "state": "no record is known here" });
            let readings = add_entry(&mut shown, entry);
            Ok::<_, Error>((shown, readings))
        })?
    };
    if wants_json {
        return flags::print_json(context, &shown);
    }
    let fields = shown
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(name, _)| !["rules", "pending", "readings"].contains(&name.as_str()));
    let mut rows: Vec<Vec<String>> = fields.map(|(name, value)| row([name, &plain(value)])).collect();
    if !is_image {
        rows.retain(|cells| !cells[1].is_empty());
        rows.sort_by_key(|cells| FIRST.iter().position(|name| *name == cells[0]).unwrap_or(FIRST.len()));
    }
    context.say(&columns(&rows));
    if !readings.is_empty() {
        context.say(&format!("\n{readings}"));
    }
    if let Some(pending) = shown.get("pending") {
        let changed = pending["settings"].as_object().into_iter().flatten();
        let rows: Vec<Vec<String>> = changed.map(|(name, value)| row([&format!("  {name}"), &plain(value)])).collect();
        context.say(format!("\nPending, {}\n{}", plain(&pending["state"]), columns(&rows)).trim_end());
    }
    if let Some(rules) = shown["rules"].as_str() {
        context.say(&format!("\nRules:\n{}", rules.replace("{\n  ", "{ ").replace("\n}", " }")));
    }
    Ok(())
}

/// Looks a board or device up with the token that `device list` uses.
fn in_catalog(context: &mut Context<'_>, matches: &ArgMatches, name: &str) -> Result<Option<list::Entry>, Error> {
    let access = Access::optional(context, matches)?;
    let snapshot = Snapshot::read(context, &access.client, None).map_err(Error::request("reading", "the catalog"))?;
    Ok(list::entry(&snapshot, name))
}

/// Adds what the catalog says, and returns the paragraph with the readings.
fn add_entry(shown: &mut Value, entry: list::Entry) -> String {
    shown["health"] = json!(entry.health);
    shown["address"] = json!(entry.address);
    shown["release"] = json!(entry.release);
    shown["wifi_in_use"] = json!(entry.wifi);
    shown["readings"] = entry.readings.json;
    if !entry.model.is_empty() {
        shown["model"] = json!(entry.model);
    }
    entry.readings.text
}

/// Returns the record of a board, with what the cluster says about it, and the paragraph with its readings.
fn of_board(context: &mut Context<'_>, access: &Access, name: &str) -> Result<(Value, String), Error> {
    let mut registry = Registry::read(access)?;
    let board = registry.board(name)?;
    let record = &board.record;
    if record.state == State::Absent {
        return Err(Error::NoRecord(name.to_owned()));
    }
    let mut shown = of_record(record, state_of(&board));
    let snapshot = Snapshot::read(context, &access.client, None).map_err(Error::request("reading", "the catalog"))?;
    let mut readings = String::new();
    match list::entry(&snapshot, name) {
        Some(entry) => readings = add_entry(&mut shown, entry),
        None if record.state == State::Removed => {}
        None => shown["health"] = json!("unknown: the catalog has no such board"),
    }
    if record.is_admitted() && registry.nodes.is_new(name) && shown.get("pending").is_none() {
        shown["pending"] = json!({ "state": "until the board first joins: all of its settings" });
    }
    if record.networks().count() == 2 && registry.ignores_second_wifi(name) {
        context.complain(&format!("Warning: {name}: {IGNORES_SECOND}"));
    }
    let reported = registry.nodes.update_metadata(name).as_ref().map(keys::reported_keys).unwrap_or_default();
    if !reported.is_empty() && !record.update_keys().iter().map(PublicKey::id).eq(reported.iter().copied().map(Some)) {
        shown["reported_keys"] = reported.iter().map(|id| format!("{id}…")).collect();
    }
    shown["known_servers"] = json!(access.directory.as_deref().map(|directory| record.known_seeds(directory)));
    Ok((shown, readings))
}

/// Returns what a board has not confirmed. `None`: there is nothing.
fn pending(record: &Record) -> Option<Value> {
    let pending = record.pending.as_ref().filter(|_| record.is_admitted())?;
    let values = pending.values();
    let mut settings = json!({});
    for name in record.pending_names() {
        settings[&name] = json!(match values.get(&name) {
            "" => "(none)",
            _ if PASSWORDS.contains(&name.as_str()) => "(another one)",
            value => value,
        });
    }
    if record.current_settings().is_some() && pending.seeds != record.seeds && !record.seeds.is_empty() {
        settings["known_servers"] = json!(pending.seeds);
    }
    let state = match pending.stage {
        Stage::Installed { last_start: None } => "until the board joins with its newest image",
        _ if settings == json!({}) => return None,
        Stage::Installed { .. } => "until the board joins with what was flashed",
        Stage::Written => {
            "only written to a file. If the board was flashed with the newest one, run `device set NAME -flashed`"
        }
        Stage::Sent => "sent without a result. If no command runs, repeat it",
    };
    Some(json!({ "state": state, "settings": settings }))
}

fn of_record(record: &Record, state: &str) -> Value {
    let mut shown = json!({ "settings": "unknown: they are not in this cluster directory" });
    if let Some(settings) = record.current_settings() {
        shown = json!(settings);
        shown["has_wifi_password"] = json!(!record.wifi_passwords.first.is_empty());
        if !settings.second_wifi.is_empty() {
            shown["has_second_wifi_password"] = json!(!record.wifi_passwords.second.is_empty());
        }
    }
    shown["name"] = json!(record.name);
    shown["state"] = json!(state);
    shown["site"] = json!(record.site);
    shown["rules"] = json!(record.rules);
    shown["hardware"] = json!(record.hardware);
    shown["model"] = json!(record.hardware.as_ref().and_then(|kind| kind.board.as_ref()));
    if let Some(pending) = pending(record) {
        shown["pending"] = pending;
    }
    shown
}

fn state_of(board: &Board) -> &'static str {
    let record = &board.record;
    match (record.state, board.standing) {
        (_, Standing::Conflict) => "conflict: another copy of the cluster directory has changed it too",
        _ if board.tokens.iter().any(|token| record.is_revoked(&token.secret_id)) => {
            "a deleted token is valid again: run `device restore`"
        }
        (State::Removed, _) => "removed",
        _ if !record.is_admitted() => "its token was deleted: run `device replace` or `device remove`",
        (State::Adding, _) => "being added: if no command runs, repeat it",
        (_, Standing::Lost) => "the cluster has lost its token: run `device restore`",
        _ if record.is_rotating() => "it has not confirmed its new token: if no command runs, repeat `device rotate`",
        (State::Changing, _) => "it may not have these settings: if no command runs, repeat `device set`",
        _ if !board.has_its_rights() => "the cluster differs from this record: run `device restore`",
        _ if board.ignores_rules() => "its token has only the rights that it was given by hand, and not these rules",
        _ => "its token is valid",
    }
}

fn of_image(context: &mut Context<'_>, path: &str) -> Result<Value, Error> {
    let mut page = Vec::new();
    let read = match path {
        "-" => context.input.take(MAX_PAGE).read_to_end(&mut page),
        path => std::fs::File::open(path).and_then(|file| file.take(MAX_PAGE).read_to_end(&mut page)),
    };
    read.map_err(|error| format!("Error reading {path}: {error}"))?;
    let wrong = |error: &dyn std::fmt::Display| format!("Error in {path}: {error}");
    Ok(match Credentials::decode(&page) {
        Ok(credentials) => shown_credentials(&credentials),
        Err(credentials::Error::Absent) => {
            let settings = Settings::decode(&page).map_err(|error| wrong(&error))?;
            serial::check(&page).map_err(|error| wrong(&error))?;
            let more = MoreSettings::decode(&page).map_err(|error| wrong(&error))?;
            shown(&settings, &more).map_err(|error| wrong(&error))?
        }
        Err(error) => return Err(wrong(&error).into()),
    })
}

/// Returns the settings in an image. Instead of secrets, there is only their number, or whether there are any.
fn shown(settings: &Settings<'_>, more: &MoreSettings<'_>) -> Result<Value, &'static str> {
    let mut shown = decode::fields(settings, more)?;
    shown["keys"] = json!(settings.keys.len());
    shown["has_token"] = json!(!settings.token.is_empty());
    shown["has_wifi_password"] = json!(!settings.wifi.password.is_empty());
    if !more.second_wifi.name.is_empty() {
        shown["has_second_wifi_password"] = json!(!more.second_wifi.password.is_empty());
    }
    Ok(shown)
}

fn shown_credentials(credentials: &Credentials<'_>) -> Value {
    let (ip, port) = credentials.time_server;
    json!({
        "server_name": credentials.server_name,
        "time_server": format!("{}:{port}", Ipv4Addr::from(ip)),
        "authority_octets": credentials.authority.len(),
        "certificate_octets": credentials.certificate.len(),
        "has_key": !credentials.key.is_empty(),
    })
}

#[cfg(test)]
mod tests {
    use agent_base::product::Product;
    use agent_embedded::provision::Wifi;

    use super::*;
    use crate::cli::tests::run_with;

    #[test]
    fn secrets_are_counted_but_not_shown() {
        let wifi = Wifi { name: "barn", password: "twelve hens" };
        let mut settings = Settings { token: "secret", wifi, ..Settings::default() };
        settings.keys.push(b"sixteen bytes !!").unwrap();
        let mut more = MoreSettings::default();
        more.second_wifi = Wifi { name: "stable", password: "seven hens" };
        let shown = shown(&settings, &more).unwrap();
        assert_eq!((&shown["second_wifi"], &shown["has_second_wifi_password"]), (&json!("stable"), &json!(true)));
        assert_eq!((&shown["keys"], &shown["has_token"]), (&json!(1), &json!(true)));
        assert_eq!(shown["require_channel"], false);
        let text = shown.to_string();
        assert!(!text.contains("secret") && !text.contains("sixteen") && !text.contains("hens"), "{text}");
    }

    #[test]
    fn unknown_registrations_are_an_error() {
        let settings = Settings { registrations: &[9], ..Settings::default() };
        assert!(shown(&settings, &MoreSettings::default()).unwrap_err().starts_with("services or checks of a kind"));
    }

    #[test]
    fn no_image_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("image").display().to_string();
        std::fs::write(&path, [0xff; 64]).unwrap();
        let ran = run_with(Product::Lictor, &["device", "show", &path], &[], "");
        assert_eq!((ran.code, ran.out.as_str()), (1, ""));
        assert_eq!(ran.err, format!("Error in {path}: the settings page is blank: write settings to it\n"));
    }
}
