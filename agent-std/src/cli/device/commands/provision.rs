//! `device provision`: checks the settings for a board, or for each board of a table. Writes them as flash images, or sends
//! them to the board's serial port.

use std::{
    collections::HashMap,
    io::{IsTerminal, stdin},
    path::Path,
};

use agent_base::{os::serial_ports, site::META, text::is_uuid};
use agent_embedded::provision::{MoreSettings, Settings};
use base64::{Engine, engine::general_purpose::STANDARD};
use clap::{ArgMatches, Command};
use serde_json::json;

use crate::cli::{
    CommandKind, Spec,
    context::{Context, Failure, Outcome, single},
    device::{
        cable::port,
        enrolment::Enrolment,
        image::{
            dialog, node_meta,
            settings::{self, Input, Secrets},
            site::{self, Wanted},
            table,
        },
        sleeping::{records, report},
    },
    files::{self, Files},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device provision",
    synopsis: "Creates the settings of a board, and its token",
    usage: "[options] [NAME | FILE]",
    about: "Creates the image from which a board's firmware reads its settings. It is written to a file for `{cmd} \
            device flash`, or sent directly to a board that waits for settings on a serial port.\n\n\
            With -cluster, the board's NAME is enough. The command takes the seeds and the datacenter from the \
            cluster directory that `{cmd} cluster create` wrote, and the current gossip keys from the running \
            cluster. It creates the board's policy and token, and makes the board require the encrypted channel. Run \
            it on a server. If it is repeated with the same -out, the board keeps its token. Otherwise, a name that \
            is in use needs -replace, -keep-token or -rotate. If a restore has lost the token in -out, -keep-token \
            creates it again.\n\n\
            With -remote, the board gets no gossip key, and only opens one connection to a server. Use it behind NAT \
            and firewalls, on guest Wi-Fi and on cellular links.\n\n\
            -site binds the board's token to a site, such as a customer's network. A remote board then only sees its \
            own site, and the nodes without one. It keeps its site until -site or -no-site changes it. With \
            -keep-token, that takes effect without new settings on the board.\n\n\
            FILE is JSON, \"-\" is standard input; all its fields may be left out:\n\n\
            name, node_id (by default derived from the board's hardware ID), datacenter (\"dc1\"), network (\"dhcp\", \
            or an object with address \"10.0.0.7/24\", gateway and dns), advertise (as the flag), \
            seeds (a list of up to 4 members to join), serf_only, require_channel (true: never call servers in \
            plain text), ports (an object with gossip and dns), low_bandwidth (true: send less, for metered links), \
            remote and heartbeat (as the flags; seeds are then the servers, with their RPC port or board_port), \
            wifi (the name of the network that a board with a radio joins), country (two letters, such as \"DE\": the \
            radio of an ESP32 follows its rules), update_keys (as -update-key), node_meta (an object, as -node-meta), \
            services and checks (as in an agent's \
            config file, with up to 4 tags and checks each; args [\"0\"] is the firmware's probe 0).\n\n\
            Gossip keys, the token and a password are not part of it: they come from separate files.\n\n\
            On a terminal and without -cluster, FILE may be left out: the command then prompts for the name, the \
            seeds, the key and the Wi-Fi network. Without -out and -port, it searches the serial ports for the \
            board.\n\n\
            -each takes many boards from a table, as a spreadsheet saves it (CSV). The first line has the column \
            names: name, and optionally address, gateway, dns, node_id, datacenter, advertise, seeds, site, wifi, \
            wifi_password, token, key (of a sleeping device), and meta.KEY for node metadata, such as meta.room. \
            FILE then has what all boards have in common, and \
            may be left out. -out is a directory, and gets an image for each board.\n\n\
            A sleeping device gets its name and its own key (-key-file) instead of seeds and gossip keys.\n\n\
            $ {cmd} device provision -cluster=cluster -out=oven.img oven\n\
            $ {cmd} device provision -cluster=cluster -remote -out=pump.img pump\n\
            $ {cmd} device provision -cluster=cluster -each=boards.csv -out=boards\n\
            $ {cmd} device provision\n\
            $ {cmd} device provision -encrypt-file=gossip.key -out=board.img board.json\n\
            $ {cmd} device provision -encrypt-file=gossip.key -port=/dev/ttyUSB0 board.json\n\
            $ {cmd} device provision -encrypt-file=gossip.key -each=boards.csv -out=boards common.json",
    kind: CommandKind::Leaf {
        flags: |command| {
            let command = flags::http(command).mut_arg("token-file", |flag| {
                flag.help(
                    "File with the ACL token of the board. With -cluster: file with the management token, instead of \
                     the one in the cluster directory; it is not written to the board.",
                )
            });
            let site = site::args(
                "With -cluster: the site of the board, such as acme. Without it, the board keeps the site that it has.",
                "With -cluster: take the board's site away, so that it sees all sites.",
            );
            command.args(site).args([
                flags::text("cluster", "directory", "The directory from `cluster create`, for a board of that cluster."),
                flags::list("service", "name", {
                    "With -cluster: a service that the firmware registers. May be given several times. The default is thermo, \
                     as in the firmware in boards/. The services in FILE are always allowed."
                }),
                flags::list("watch-key", "key", "With -cluster: a key that the firmware watches. May be given several times."),
                flags::switch("replace", "With -cluster: this board replaces the one with its name, whose token is deleted."),
                flags::switch("keep-token", "With -cluster: these are new settings for the board with this name."),
                flags::switch("rotate", {
                    "With -cluster: give the board a new token. The old one holds until `device configure` has sent the \
                     image, and the board has confirmed it."
                }),
                flags::switch("force", "With -replace: also lock out a remote board that still sends heartbeats."),
                flags::switch("remote", "Make a remote board, which sends heartbeats to a server instead of gossiping."),
                flags::text("heartbeat", "duration", {
                    "With -remote: the time between heartbeats, 10s to 15m. A longer one detects a failure later. \
                     The default is 30s, or 4m with low_bandwidth."
                }),
                flags::text("out", "file", "Write the image here. It holds secrets: only its owner may read it."),
                flags::text("each", "file", "Table with a board on each line. -out is the directory for their images."),
                flags::text("port", "device", "Send it to the board on this serial port (or Unix socket)."),
                flags::text("advertise", "ip:port", {
                    "Where others reach a board that is emulated, or behind a port forward. With -remote, the IP address is \
                     enough. It replaces advertise in FILE."
                }),
                flags::text(
                    "encrypt-file",
                    "file",
                    "File with the gossip keys in base64, one per line, at most 4. The first is the primary key.",
                ),
                flags::text("key-file", "file", "File with the key of a sleeping device, from `device add`."),
                flags::text("wifi", "name", "The Wi-Fi network. It replaces wifi in FILE."),
                flags::text("wifi-password-file", "file", "File with the password of the Wi-Fi network."),
                flags::list("node-meta", "key:value", {
                    "Node metadata, such as room:attic. May be given 4 times, with 80 bytes in all. It replaces the same \
                     key in FILE and in the table."
                }),
                flags::list("update-key", "key", {
                    "Public Ed25519 key in base64 that verifies OTA updates. May be given twice: the first is for \
                     everyday use, the second for emergencies. Without a key, a board accepts no updates."
                }),
            ])
        },
        run,
    },
    ours: true,
};

/// Everything that the image of one board is made of.
pub(crate) struct Board {
    /// Where the settings come from, for messages: a file, perhaps with a line.
    origin: String,
    pub input: Input,
    /// The gossip keys, or the key of a sleeping device, in base64.
    pub keys: String,
    pub token: String,
    wifi_password: String,
    is_sleeping: bool,
    /// The path of the image. `None`: it goes to a serial port.
    pub out: Option<String>,
    pub site: Wanted,
    pub previous: Previous,
}

/// What becomes of the image in a board's output file, if that has another token.
#[derive(Clone, Copy)]
pub(crate) enum Previous {
    Kept,
    /// It is kept until the board has confirmed the new token.
    Rotated,
    /// Its token is revoked, so it is overwritten.
    Revoked,
}

impl Board {
    /// Returns an error message about this board.
    pub fn error(&self, why: &str) -> String {
        format!("Error in {}: {why}", self.origin)
    }

    /// Returns the path and the content of the file that saves a token from being overwritten.
    fn copy_of_previous(&self) -> Option<(String, Vec<u8>)> {
        let path = self.out.as_deref()?;
        let image = files::previous(path)?;
        let secret = channel_token(&image).filter(|secret| *secret != self.token)?;
        let copy = match self.previous {
            Previous::Kept => files::copy_path(path, secret),
            Previous::Rotated => files::predecessor_path(path, &self.token),
            Previous::Revoked => return None,
        };
        Some((copy, image))
    }

    fn image(&self) -> Result<Vec<u8>, String> {
        if self.is_sleeping {
            if !self.input.node_meta.is_empty() {
                return Err(self.error("a sleeping device registers no node metadata: remove node_meta"));
            }
            records::check_name(self.input.name.trim()).map_err(|why| self.error(&why))?;
            // The padding keeps 32 characters of base64 from counting as the 32 bytes of a key.
            report::key(&self.origin, format!("{:64}", self.keys).as_bytes())?;
        }
        let secrets = Secrets { keys: &self.keys, token: &self.token, wifi: &self.wifi_password };
        self.input.image(secrets).map_err(|why| self.error(&why))
    }
}

/// Returns the token in an image that requires the channel, as those of `-cluster` do.
pub(crate) fn channel_token(image: &[u8]) -> Option<&str> {
    let requires_channel = MoreSettings::decode(image).ok()?.require_channel;
    Some(Settings::decode(image).ok()?.token).filter(|_| requires_channel)
}

/// The secrets in the files that the flags name.
struct Given {
    keys: String,
    token: String,
    wifi_password: String,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    run_and(context, matches, |_| Ok(()))
}

/// Runs the command, and calls `deliver` when the images are written. If that fails, the cluster is as before.
pub(crate) fn run_and(
    context: &mut Context<'_>,
    matches: &ArgMatches,
    deliver: impl FnOnce(&mut Context<'_>) -> Result<(), String>,
) -> Outcome {
    // With a cluster, only an image of a board is replaced at all.
    if !flags::is_given(matches, "cluster") {
        flags::value(matches, "out").map(crate::cli::device::ota::key::check_no_key).transpose()?;
    }
    check_flags(matches)?;
    let meta: Result<Vec<_>, _> = flags::values(matches, "node-meta").iter().map(|it| node_meta::flag(it)).collect();
    let meta = meta.map_err(Failure::Usage)?;
    let (mut boards, device) = match flags::value(matches, "each") {
        Some(table) => (each(context, matches, table)?, None),
        None => one(context, matches).map(|(board, device)| (vec![board], device))?,
    };
    for Board { input, origin, .. } in &mut boards {
        if matches.contains_id("remote") {
            input.remote = flags::is_on(matches, "remote");
        }
        input.node_meta.extend(meta.iter().cloned());
        site::check_label(&input.node_meta).map_err(|why| format!("Error in {origin}: {why}"))?;
        input.heartbeat = flags::value(matches, "heartbeat").map(str::to_owned).or(input.heartbeat.take());
    }
    let cluster = flags::cluster(context, matches)?;
    let mut enrolment = cluster.map(|folder| Enrolment::plan(context, matches, &folder, &mut boards)).transpose()?;
    let is_label = |board: &&Board| {
        !matches!(board.site, Wanted::Site(_)) && board.input.node_meta.keys().any(|key| key.eq_ignore_ascii_case(META))
    };
    if let Some(Board { origin, .. }) = boards.iter().find(is_label) {
        context.complain(&format!(
            "Warning: the node metadata {META} in {origin} binds no token to a site, so the board sees all sites. For that, \
             use -cluster with -site or the column site. For a mere label, choose another key, such as location"
        ));
    }
    // Nothing is created or written before all boards are right.
    let images = boards.iter().map(Board::image).collect::<Result<Vec<_>, _>>()?;
    for (board, image) in boards.iter().zip(&images) {
        warn(context, board, image, device.as_deref());
    }
    let created = enrolment.as_mut().map_or(Ok(()), |enrolment| enrolment.create(&images));
    let delivered = created.and_then(|()| match (&device, images.first()) {
        (Some(device), Some(image)) => send(context, device, image),
        _ => write(context, matches, &boards, &images),
    });
    match delivered.and_then(|done| deliver(context).map(|()| done)) {
        Ok(done) => context.say(&done),
        Err(error) => {
            let remains = enrolment.and_then(|enrolment| enrolment.undo().err());
            return Err([error].into_iter().chain(remains).collect::<Vec<_>>().join("\n").into());
        }
    }
    Ok(enrolment.map_or(Ok(()), |enrolment| enrolment.finish(context))?)
}

/// Refuses flags that would have no effect.
fn check_flags(matches: &ArgMatches) -> Outcome {
    let is_given = |flag: &&str| matches.contains_id(flag);
    let http = flags::http(Command::new("http"));
    let http = http.get_arguments().map(|flag| flag.get_id().as_str()).filter(|flag| *flag != "token-file");
    let why = match flags::value(matches, "cluster") {
        Some(_) => ["encrypt-file", "key-file"].into_iter().find(is_given).map(|flag| {
            format!("-cluster takes the gossip keys from the cluster, and is not for sleeping devices: remove -{flag}.")
        }),
        None => (http
            .chain(["service", "watch-key", "replace", "keep-token", "rotate", "force", "site", "no-site"])
            .find(is_given))
        .map(|flag| format!("-{flag} needs -cluster.")),
    };
    why.map_or(Ok(()), |why| Err(Failure::Usage(why)))
}

/// Reads the settings of a single board. Also returns its serial port, unless the image goes to a file.
fn one(context: &mut Context<'_>, matches: &ArgMatches) -> Result<(Board, Option<String>), Failure> {
    let (args, has_cluster) = (flags::values(matches, "args"), matches.contains_id("cluster"));
    // Whether a user can answer questions.
    let is_dialog = stdin().is_terminal() && !args.iter().any(|file| file == "-");
    let argument = match args.as_slice() {
        args if has_cluster => Some(single(args, "Missing NAME or FILE argument")?),
        [] if is_dialog => None,
        args => Some(single(args, "Missing FILE argument")?),
    };
    let (out, to) = (flags::value(matches, "out"), flags::value(matches, "port"));
    if out.is_some() == to.is_some() && (out.is_some() || !is_dialog) {
        return Err(Failure::Usage("One of -out and -port is needed, and not both.".to_owned()));
    }
    let device = match (out, to) {
        (Some(_), _) => None,
        (None, Some(device)) => Some(device.to_owned()),
        // Look for the board before asking questions, because the answers are useless without a port.
        (None, None) => Some(dialog::port(context, &serial_ports())?),
    };
    let mut files = Files::new(context.input);
    let (mut text, origin) = match &argument {
        Some(name) if has_cluster && is_name(name) => (json!({ "name": name }).to_string(), "the settings"),
        Some(file) => (files.text(Some(file))?, file.as_str()),
        None => (String::new(), "the settings"),
    };
    let Given { mut keys, token, mut wifi_password } = read_secrets(&mut files, matches)?;
    if argument.is_none() {
        let answers = dialog::settings(context, Secrets { keys: &keys, token: &token, wifi: &wifi_password })?;
        (text, keys, wifi_password) = (answers.settings, answers.keys, answers.wifi);
    }
    let mut input = Input::parse(&text, &flags::values(matches, "update-key"))
        .map_err(|why| format!("Error in {origin}: {why}"))?;
    if let Some(wifi) = flags::value(matches, "wifi") {
        wifi.clone_into(&mut input.wifi);
    }
    input.advertise = flags::value(matches, "advertise").map(str::to_owned).or(input.advertise);
    let (origin, out, is_sleeping) = (origin.to_owned(), out.map(str::to_owned), matches.contains_id("key-file"));
    Ok((
        Board {
            origin,
            input,
            keys,
            token,
            wifi_password,
            is_sleeping,
            out,
            site: Wanted::of_flags(matches)?,
            previous: Previous::Kept,
        },
        device,
    ))
}

/// Whether the argument is the name of a board, and not a JSON file. A file with that name may be its image.
fn is_name(argument: &str) -> bool {
    let is_json = |bytes: Vec<u8>| {
        agent_config::load::encoding::decode(&bytes).is_ok_and(|text| text.trim_start().starts_with('{'))
    };
    argument != "-" && !argument.contains(['.', '/', '\\']) && !files::previous(argument).is_some_and(is_json)
}

/// Reads the settings of each board of a table.
fn each(context: &mut Context<'_>, matches: &ArgMatches, path: &str) -> Result<Vec<Board>, Failure> {
    let (Some(folder), None) = (flags::value(matches, "out"), flags::value(matches, "port")) else {
        return Err(Failure::Usage("-each needs -out, the directory for the images, and no -port.".to_owned()));
    };
    if matches.contains_id("advertise") {
        return Err(Failure::Usage("With -each, advertise is a column: boards cannot share an address.".to_owned()));
    }
    let args = flags::values(matches, "args");
    let file = if args.is_empty() { None } else { Some(single(&args, "")?) };
    let mut files = Files::new(context.input);
    let mut common = match file.as_deref() {
        Some(file) => {
            serde_json::from_str(&files.text(Some(file))?).map_err(|error| format!("Error in {file}: {error}"))?
        }
        None => serde_json::Map::new(),
    };
    common.extend(flags::value(matches, "wifi").map(|wifi| ("wifi".to_owned(), json!(wifi))));
    let given = read_secrets(&mut files, matches)?;
    let table =
        table::read(&files.up_to(path, table::MOST)?, &common).map_err(|why| format!("Error in {path}: {why}"))?;
    let (mut boards, mut key_lines, mut address_lines) = (Vec::new(), HashMap::new(), HashMap::new());
    let site = Wanted::of_flags(matches)?;
    let unused_sites = site::unused_column(&table.boards, matches.contains_id("cluster"));
    for row in table.boards {
        let origin = format!("{path}: line {}", row.line);
        let input = Input::parse(&row.settings, &flags::values(matches, "update-key"));
        let board = Board {
            input: input.map_err(|why| format!("Error in {origin}: {why}"))?,
            site: (site.with_cell(row.site.as_deref().filter(|_| unused_sites.is_none())))
                .map_err(|why| format!("Error in {origin}: {why}"))?,
            origin,
            previous: Previous::Kept,
            is_sleeping: row.key.is_some() || matches.contains_id("key-file"),
            keys: row.key.unwrap_or_else(|| given.keys.clone()),
            token: row.token.unwrap_or_else(|| given.token.clone()),
            wifi_password: row.wifi_password.unwrap_or_else(|| given.wifi_password.clone()),
            out: Some(Path::new(folder).join(format!("{}.img", row.name)).display().to_string()),
        };
        if let Some(first) = board.input.advertised_socket().and_then(|address| address_lines.insert(address, row.line))
        {
            return Err(board.error(&format!("it advertises the same address as line {first}")).into());
        }
        if board.is_sleeping {
            if let Some(first) = key_lines.insert(board.keys.clone(), row.line) {
                let why = format!("it has the same key as line {first}: each device needs its own from `device add`");
                return Err(board.error(&why).into());
            }
        } else if table.has_keys && !matches.contains_id("cluster") {
            // A table may also have members, which need gossip keys or seeds instead.
            if board.keys.is_empty() && board.input.seeds.is_empty() {
                return Err(board.error("there is no key: `device add` prints it").into());
            }
            context.complain(&format!("Warning: {} has no key, so it is a member and does not sleep", board.origin));
        }
        boards.push(board);
    }
    if let Some(why) = unused_sites {
        context.complain(&format!("Warning: the column site is ignored, and confines no board: {why}"));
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
    Ok(boards)
}

/// Reads the files with secrets. An empty one is usually what a failed command has left.
fn read_secrets(files: &mut Files<'_>, matches: &ArgMatches) -> Result<Given, Failure> {
    let mut filled = |path: Option<&str>, what: &str| match (files.text(path)?, path) {
        (text, Some(path)) if text.is_empty() => Err(format!("Error in {path}: it is empty, and should have {what}")),
        (text, _) => Ok(text),
    };
    let (gossip, own) = (flags::value(matches, "encrypt-file"), flags::value(matches, "key-file"));
    if gossip.is_some() && own.is_some() {
        return Err(Failure::Usage("-key-file is for sleeping devices, which have no gossip keys.".to_owned()));
    }
    let mut keys = filled(gossip, "a gossip key")?;
    // With -cluster, the flag names a management token, which must never reach a board.
    let token_file = flags::value(matches, "token-file").filter(|_| !matches.contains_id("cluster"));
    let token = filled(token_file, "the SecretID of a token")?;
    if let Some(path) = token_file {
        crate::cli::device::image::rules::token(&token).map_err(|why| format!("Error in {path}: {why}"))?;
        if keys.lines().any(|key| key.trim() == token) {
            return Err(format!("Error in {path}: it has the gossip key, and not a token").into());
        }
    }
    if let Some(file) = own {
        keys = STANDARD.encode(report::key(file, &files.read(file)?)?);
    }
    Ok(Given { keys, token, wifi_password: files.password(flags::value(matches, "wifi-password-file"))? })
}

/// Warns about settings that work only in rare cases. `device` is the serial port of the board.
fn warn(context: &mut Context<'_>, board: &Board, image: &[u8], device: Option<&str>) {
    let Ok(settings) = Settings::decode(image) else { return };
    let is_real = device.is_some_and(|device| !port::is_emulated(device));
    if let Some(warning) = if is_real { settings::unreachable(&settings) } else { settings::unresolvable(&settings) } {
        context.complain(&warning);
    }
    if let Some(seed) = settings.seeds.iter().find(|seed| settings.is_remote() && seed.ends_with(":8301")) {
        context.complain(&format!("Warning: {seed} has the gossip port. A remote board needs 8300, or the board_port"));
    }
    if let Some(warning) = crate::cli::device::image::registrations::crowded(settings.registrations) {
        context.complain(&warning);
    }
    if !settings.token.is_empty() && !is_uuid(settings.token) {
        let origin = &board.origin;
        context.complain(&format!("Warning: the token for {origin} is not a UUID, unlike those of `acl token create`"));
    }
}

/// Writes the images to their files. Returns the message for the user.
fn write(
    context: &mut Context<'_>,
    matches: &ArgMatches,
    boards: &[Board],
    images: &[Vec<u8>],
) -> Result<String, String> {
    let out = flags::value(matches, "out").unwrap_or_default();
    let is_table = matches.contains_id("each");
    if is_table {
        std::fs::create_dir_all(out).map_err(|error| format!("Error writing {out}: {error}"))?;
    }
    let paths = boards.iter().filter_map(|board| board.out.as_deref());
    let copies: Vec<(String, Vec<u8>)> = boards.iter().filter_map(Board::copy_of_previous).collect();
    let first = copies.iter().map(|(path, image)| (path.as_str(), image.as_slice()));
    files::write_all_private(first.chain(paths.zip(images.iter().map(Vec::as_slice))))?;
    for (path, _) in &copies {
        context.complain(&format!("Kept the previous image as {path}, because a board may still have its token"));
    }
    Ok(match images {
        [image] if !is_table => format!("Wrote settings of {} bytes to {out}", image.len()),
        [_] => format!("Wrote the settings of 1 board to {out}"),
        _ => format!("Wrote the settings of {} boards to {out}", images.len()),
    })
}

/// Sends an image to the board on a serial port. Returns the message for the user.
fn send(context: &mut Context<'_>, device: &str, image: &[u8]) -> Result<String, String> {
    let mut port = port::open(device).map_err(|error| format!("Error opening {device}: {error}"))?;
    let board = port::send(&mut port, image).map_err(|error| format!("Error on {device}: {error}"))?;
    if let Some(warning) = settings::unused_country(&board, image) {
        context.complain(warning);
    }
    Ok(format!("Stored settings of {} bytes on {board}", image.len()))
}

#[cfg(test)]
mod tests;
