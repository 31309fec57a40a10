//! `device provision`: makes the image of a board, or of each board of a table, for a file or a serial port.

mod records;
mod rows;
#[cfg(test)]
mod tests;

use agent_base::os::serial_ports;
use agent_embedded::provision::Settings;
use clap::{ArgMatches, Command};

use self::rows::{Row, SecretFiles, Source};
use super::options;
use crate::cli::{
    CommandKind, Spec,
    context::{Context, Outcome, single},
    device::{
        cable::port,
        error::Error,
        image::{dialog, settings},
        output_file,
        record::{access::Access, edit::Edit, output, registry::Registry},
    },
    flags,
    own_server::server::Server,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device provision",
    synopsis: "Makes the images of boards, for a factory or for another cluster",
    usage: "[options] [NAME | FILE]",
    about: "Creates the image from which a board's firmware reads its settings. It is written to a file for `{cmd} \
            device flash`, or sent directly to a board that waits for settings on a serial port.\n\n\
            In a cluster of `{cmd} setup` or `{cmd} cluster create`, the board's NAME is enough, and it gets a record and a \
            token as with `{cmd} device setup`. Run the command on a server. If it is repeated with the same -out, the board \
            keeps its token, its site, and the settings that you leave out, except -remote.\n\n\
            If you give seeds, keys or a token, and no -cluster, the image is for another cluster, and gets no record.\n\n\
            FILE is JSON, \"-\" is standard input; all its fields may be left out:\n\n\
            name, node_id (by default derived from the board's hardware ID), datacenter (\"dc1\"), network (\"dhcp\", \
            or an object with address \"10.0.0.7/24\", gateway and dns), advertise (as the flag), \
            seeds (a list of up to 4 members to join), serf_only, require_channel (true: never call servers in \
            plain text), ports (an object with gossip and dns), low_bandwidth (true: send less, for metered links), \
            remote and heartbeat (as the flags; seeds are then the servers, with their RPC port or board_port), \
            wifi (the name of the network that a board with a radio joins), second_wifi (as the flag), \
            country (two letters, such as \"DE\": the \
            radio of an ESP32 follows its rules), update_keys (as -update-key), node_meta (an object, as -node-meta), \
            services and checks (as in an agent's \
            config file, with up to 4 tags and checks each; args [\"0\"] is the firmware's probe 0).\n\n\
            Gossip keys, the token and passwords are not part of it: they come from separate files.\n\n\
            On a terminal and without a cluster, FILE may be left out: the command then prompts for the name, the \
            seeds, the key and the Wi-Fi network. Without -out and -port, it searches the serial ports for the \
            board.\n\n\
            -each takes many boards from a table, as a spreadsheet saves it (CSV). The first line has the column \
            names: name, and optionally address, gateway, dns, node_id, datacenter, advertise, seeds, site, remote \
            (yes or no), heartbeat, wifi, wifi_password, second_wifi, second_wifi_password, \
            token, key (of a sleeping device), and meta.KEY for node metadata, such as meta.room. \
            FILE then has what all boards have in common, and \
            may be left out. -out is a directory, and gets an image for each new board. Boards that \
            exist or were removed are skipped.\n\n\
            A sleeping device gets its name and its own key (-key-file) instead of seeds and gossip keys.\n\n\
            $ {cmd} device provision -remote -out=pump.img pump\n\
            $ {cmd} device provision -cluster=cluster -each=boards.csv -out=boards\n\
            $ {cmd} device provision -encrypt-file=gossip.key -out=board.img board.json\n\
            $ {cmd} device provision -encrypt-file=gossip.key -port=/dev/ttyUSB0 board.json",
    kind: CommandKind::Leaf {
        flags: |command| {
            let command = flags::http(command).mut_arg("token-file", |flag| {
                flag.help(
                    "File with the ACL token of the board. With -cluster or a NAME: file with the management token, which is \
                     not written to the board.",
                )
            });
            command.args(options::settings()).args(options::former_verbs()).args([
                flags::text("cluster", "directory", "The directory from `cluster create`, or \"\" for none. The default is that of `setup`."),
                flags::advanced(flags::switch("rotate", "Give the board a new token, which `device configure` sends.")),
                flags::text("out", "file", "Write the image here. It holds secrets: only its owner may read it."),
                flags::text("each", "file", "Table with a board on each line. -out is the directory for their images."),
                flags::text("port", "device", "Send it to the board on this serial port (or Unix socket)."),
                flags::text("advertise", "ip:port", {
                    "Where others reach a board that is emulated, or behind a port forward. With -remote, the IP address is \
                     enough."
                }),
                flags::text("encrypt-file", "file", "File with the gossip keys in base64, one per line, at most 4. The first is the primary key."),
                flags::text("key-file", "file", "File with the key of a sleeping device, from `device add`."),
            ])
        },
        run,
    },
    ours: true,
};

/// Where the images go.
enum Target {
    File(String),
    /// A directory with `NAME.img` for each board.
    Directory(String),
    Port(String),
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let args = flags::values(matches, "args");
    let argument = if args.is_empty() { None } else { Some(single(&args, "")?) };
    let table = flags::value(matches, "each");
    let name = argument.as_deref().filter(|argument| table.is_none() && rows::is_name(argument));
    let wants_cluster = wants_cluster(matches, name.is_some())?;
    let intent = options::intent(matches)?;
    let source = match (table, name, argument.as_deref()) {
        (Some(path), _, common) => Source::Table { path, common },
        (None, Some(name), _) if wants_cluster => Source::Name(name),
        (None, _, Some(path)) => Source::File(path),
        _ if wants_cluster || !context.terminal.can_ask => return Err("Missing NAME or FILE argument".into()),
        _ => Source::Dialog,
    };
    output_file::keep_messages_out(context, flags::value(matches, "out"));
    // The answers are useless without a port, so that comes first.
    let target = target(context, matches, &source)?;
    let edit = Edit {
        advertise: flags::value(matches, "advertise").map(str::to_owned),
        may_drop_meta: true,
        ..options::edit(context, matches)?
    };
    let secrets = SecretFiles {
        gossip_keys: flags::value(matches, "encrypt-file"),
        device_key: flags::value(matches, "key-file"),
        // With a cluster, the flag names a management token, which must never reach a board.
        token: if wants_cluster { None } else { flags::value(matches, "token-file") },
        is_input_taken: options::has_password_from_input(matches),
    };
    let rows = source.read(context, edit, &secrets)?;
    let has_own_cluster = !matches.contains_id("cluster") && Server::of_user(context).is_some();
    if wants_cluster || has_own_cluster && !rows::stand_alone(&rows) {
        let mut registry = Registry::lock(&Access::required(context, matches)?)?;
        return records::provision(context, &mut registry, rows, intent, &target);
    }
    Ok(without_records(context, &rows, &target)?)
}

/// Whether the command line only makes sense with a cluster directory.
fn wants_cluster(matches: &ArgMatches, has_name: bool) -> Result<bool, Error> {
    let http = flags::http(Command::new("http"));
    let http = http.get_arguments().map(|flag| flag.get_id().as_str()).filter(|flag| *flag != "token-file");
    let mut of_cluster =
        http.chain(["service", "watch-key", "replace", "keep-token", "rotate", "force", "site", "no-site", "pending"]);
    let of_cluster = of_cluster.find(|flag| matches.contains_id(flag));
    let of_others = ["encrypt-file", "key-file"].into_iter().find(|flag| matches.contains_id(flag));
    match (flags::value(matches, "cluster"), of_others) {
        (None, None) => Ok(has_name || of_cluster.is_some()),
        (None | Some(""), _) => {
            of_cluster.map_or(Ok(false), |flag| Err(Error::Usage(format!("-{flag} needs -cluster."))))
        }
        (Some(_), None) => Ok(true),
        (Some(_), Some(flag)) => Err(Error::Usage(format!(
            "-cluster takes the gossip keys from the cluster, and is not for sleeping devices: remove -{flag}."
        ))),
    }
}

fn target(context: &mut Context<'_>, matches: &ArgMatches, source: &Source<'_>) -> Result<Target, Error> {
    let is_table = matches!(source, Source::Table { .. });
    let can_ask = context.terminal.can_ask && !matches!(source, Source::File("-"));
    match (flags::value(matches, "out"), flags::value(matches, "port")) {
        (Some(folder), None) if is_table => Ok(Target::Directory(folder.to_owned())),
        _ if is_table => Err(Error::Usage("-each needs -out, the directory for the images, and no -port.".to_owned())),
        (Some(path), None) => Ok(Target::File(path.to_owned())),
        (None, Some(device)) => Ok(Target::Port(device.to_owned())),
        (None, None) if can_ask => Ok(Target::Port(dialog::port(context, &serial_ports())?)),
        _ => Err(Error::Usage("One of -out and -port is needed, and not both.".to_owned())),
    }
}

fn without_records(context: &mut Context<'_>, rows: &[Row], target: &Target) -> Result<(), Error> {
    for path in rows.iter().filter_map(|row| target.path(row)) {
        output::check_target(&path)?;
    }
    if rows.iter().any(|row| row.site.is_some()) {
        context.complain(
            "Warning: the column site is ignored, and confines no board: only -cluster binds a token to a site",
        );
    }
    // Nothing is written before all boards are right.
    let images = rows.iter().map(|row| row.image(context)).collect::<Result<Vec<_>, _>>()?;
    target.deliver(context, None, rows, &images)
}

impl Target {
    fn path(&self, row: &Row) -> Option<String> {
        match self {
            Target::File(path) => Some(path.clone()),
            Target::Directory(folder) => {
                Some(std::path::Path::new(folder).join(format!("{}.img", row.name())).display().to_string())
            }
            Target::Port(_) => None,
        }
    }

    /// `images` are in the order of the `rows`, of which there is at least one.
    fn deliver(
        &self,
        context: &mut Context<'_>,
        registry: Option<&Registry>,
        rows: &[Row],
        images: &[Vec<u8>],
    ) -> Result<(), Error> {
        let done = match self {
            Target::Port(device) => return send(context, device, &images[0]),
            Target::File(path) => format!("Wrote settings of {} bytes to {path}", images[0].len()),
            Target::Directory(folder) => {
                std::fs::create_dir_all(folder).map_err(Error::file("writing", folder.as_ref()))?;
                format!(
                    "Wrote the settings of {} board{} to {folder}",
                    rows.len(),
                    if rows.len() == 1 { "" } else { "s" }
                )
            }
        };
        let paths: Vec<String> = rows.iter().filter_map(|row| self.path(row)).collect();
        let files: Vec<_> = paths.iter().map(String::as_str).zip(images.iter().map(Vec::as_slice)).collect();
        output::write(context, registry, &files)?;
        context.say(&done);
        Ok(())
    }
}

/// Sends an image to the board on a serial port.
fn send(context: &mut Context<'_>, device: &str, image: &[u8]) -> Result<(), Error> {
    if !port::is_emulated(device)
        && let Some(warning) = Settings::decode(image).ok().as_ref().and_then(settings::unreachable)
    {
        context.complain(&warning);
    }
    let mut port = port::open(device).map_err(|error| format!("Error opening {device}: {error}"))?;
    let board = port::send(&mut port, image).map_err(|error| format!("Error on {device}: {error}"))?;
    if let Some(warning) = settings::unused_country(&board, image) {
        context.complain(warning);
    }
    context.say(&format!("Stored settings of {} bytes on {board}", image.len()));
    Ok(())
}
