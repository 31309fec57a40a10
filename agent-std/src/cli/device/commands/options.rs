//! The flags that several of these commands have, and their types.

use agent_embedded::provision::Settings;
use clap::{Arg, ArgMatches, Command};

use crate::cli::{
    ask,
    context::Context,
    device::{
        cable::model::Kind,
        cluster::policy::Needs,
        delivery::Cable,
        error::Error,
        image::{node_meta, site::Wanted},
        record::{change::Intent, edit::Edit, take_over::Image},
    },
    files::Files,
    flags,
};

/// The flags with the passwords of the two Wi-Fi networks, and what the user is asked for.
const PASSWORD: (&str, &str) = ("wifi-password-file", "Wi-Fi password");
const SECOND_PASSWORD: (&str, &str) = ("second-wifi-password-file", "Password of the second Wi-Fi network");

/// Adds `-cluster`, and the flags that say how to reach the agent.
pub fn cluster(command: Command) -> Command {
    flags::http(command).arg(cluster_flag())
}

pub fn cluster_flag() -> Arg {
    flags::text(
        "cluster",
        "directory",
        "The directory from `cluster create`. The default is that of `setup`, or ./cluster.",
    )
}

/// The flags of [`edit`].
pub fn settings() -> [Arg; 13] {
    [
        flags::list("wifi", "name", "The Wi-Fi network."),
        flags::text("wifi-password-file", "file", "File with its password. With \"-\", you type it, or pipe it in."),
        flags::list("second-wifi", "name", "Another Wi-Fi network, for when the first one leads to no server."),
        flags::text("second-wifi-password-file", "file", "The same as -wifi-password-file, for that network."),
        flags::switch(
            "remote",
            "Send heartbeats to a server instead of gossiping: for NAT, firewalls and cellular links.",
        ),
        flags::text(
            "heartbeat",
            "duration",
            "The time between the heartbeats of a remote board, 10s to 15m. A new one gets 30s.",
        ),
        flags::list(
            "node-meta",
            "key:value",
            "Node metadata, such as room:attic. Its other keys stay if there is room. A board has up to 4 keys, with 80 bytes in all.",
        ),
        flags::list("update-key", "key", {
            "A public key from `device key`, or \"cluster\" for the cluster's, which a new board gets by default. With \"none\", \
             a board takes neither updates nor settings over the air. It replaces the former keys. Give the flag twice for an \
             emergency key."
        }),
        flags::text(
            "site",
            "name",
            "Bind the board to a site, such as a customer's network, and hide other sites from it.",
        ),
        flags::switch("no-site", "The board has no site, and sees all."),
        flags::list("service", "name", {
            "Allow a service that your firmware registers. May be given several times. For a new board, the default is thermo, \
             as in Lictor's own firmware."
        }),
        flags::list("watch-key", "key", "Allow a key that your firmware watches. May be given several times."),
        pending(),
    ]
}

pub fn pending() -> Arg {
    flags::advanced(flags::switch("pending", "Include the settings that `device show` lists as pending."))
}

/// The flag of [`read_settings_file`].
pub fn settings_file() -> Arg {
    flags::text("settings", "file", {
        "JSON with further settings, such as a static address; `device provision -h` lists them. Or an image of this board, \
         from which all are taken."
    })
}

/// The flags of [`cable`].
pub fn hardware() -> [Arg; 7] {
    [
        flags::text("board", "name", "The kind of board, such as esp32-c3, or emulated. With -chip: your product."),
        flags::text("chip", "name", "The chip of your own product, as for `device flash`."),
        flags::text("firmware", "path", "An ELF file, or a directory with firmware. The default is the package's."),
        flags::text("partition", "name", "ESP32: keep the firmware, and write the settings into this partition."),
        flags::text("address", "number", "Keep the firmware, and write the settings at this address in the flash."),
        flags::text("port", "path", "The USB port of an ESP32, or the drive of a Pico, if it is not found."),
        flags::text("timeout", "duration", "How long to wait until the board has joined. The default is 2m."),
    ]
}

/// The flags of [`intent`], besides `-rotate`.
pub fn former_verbs() -> [Arg; 3] {
    [
        flags::switch("keep-token", "Change the board that has this name, like `device set`."),
        flags::switch("replace", "Replace the board that has this name, like `device replace`."),
        flags::switch("force", "With -replace: also lock out a remote board that still sends heartbeats."),
    ]
    .map(flags::advanced)
}

/// Returns the names of flags.
pub fn names(flags: &[Arg]) -> Vec<&str> {
    flags.iter().map(|flag| flag.get_id().as_str()).collect()
}

/// Reads the flags of [`settings`], and the passwords.
pub fn edit(context: &mut Context<'_>, matches: &ArgMatches) -> Result<Edit, Error> {
    let text = |name| flags::value(matches, name).map(str::to_owned);
    let node_meta: Result<_, _> = flags::values(matches, "node-meta").iter().map(|it| node_meta::flag(it)).collect();
    let mut edit = Edit {
        has_pending: flags::is_on(matches, "pending"),
        remote: matches.get_one("remote").copied(),
        heartbeat: text("heartbeat"),
        wifi: network(matches, "wifi")?,
        second_wifi: network(matches, "second-wifi")?,
        update_keys: flags::values(matches, "update-key"),
        node_meta: node_meta.map_err(Error::Usage)?,
        site: site(matches)?,
        needs: needs(matches)?,
        ..Edit::default()
    };
    if !context.terminal.can_ask && [PASSWORD, SECOND_PASSWORD].iter().all(|(flag, _)| is_input(matches, flag)) {
        return Err("Standard input can be only one of the files".into());
    }
    edit.wifi_password = password(context, matches, PASSWORD)?;
    edit.second_wifi_password = password(context, matches, SECOND_PASSWORD)?;
    // A typing error in this one would only show when the first network is gone.
    confirm(context, matches, SECOND_PASSWORD, edit.second_wifi_password.as_deref())?;
    Ok(edit)
}

/// Reads a flag with the name of a Wi-Fi network. Of other repeated flags the last one counts, but this one looks like a list.
pub fn network(matches: &ArgMatches, flag: &str) -> Result<Option<String>, Error> {
    let mut names = flags::values(matches, flag);
    names.dedup();
    if names.len() > 1 {
        return Err(Error::Usage(format!(
            "-{flag} takes one network. A board has at most two: -wifi and -second-wifi"
        )));
    }
    Ok(names.pop())
}

/// Asks again for the first password if it was hidden, because a typing error would take many boards off the network.
pub fn confirm_password(context: &mut Context<'_>, matches: &ArgMatches, edit: &Edit) -> Result<(), Error> {
    confirm(context, matches, PASSWORD, edit.wifi_password.as_deref())
}

/// Whether [`edit`] uses up the standard input.
pub fn has_password_from_input(matches: &ArgMatches) -> bool {
    [PASSWORD, SECOND_PASSWORD].iter().any(|(flag, _)| is_input(matches, flag))
}

fn is_input(matches: &ArgMatches, flag: &str) -> bool {
    flags::optional(matches, flag) == Some("-")
}

fn password(
    context: &mut Context<'_>,
    matches: &ArgMatches,
    (flag, prompt): (&str, &str),
) -> Result<Option<String>, Error> {
    let password = match flags::value(matches, flag) {
        Some("-") if context.terminal.can_ask => ask::secret(context, &format!("{prompt} (hidden)"))?,
        Some(path) => read_password(context, path)?,
        None => return Ok(None),
    };
    if password.trim() != password {
        context.complain("Warning: the Wi-Fi password begins or ends with a blank, which counts as a part of it");
    }
    Ok(Some(password))
}

fn confirm(
    context: &mut Context<'_>,
    matches: &ArgMatches,
    (flag, prompt): (&str, &str),
    password: Option<&str>,
) -> Result<(), Error> {
    let was_typed = is_input(matches, flag) && context.terminal.can_ask;
    if was_typed && Some(ask::secret(context, &format!("{prompt} again"))?.as_str()) != password {
        return Err("The two passwords differ. Nothing was changed".into());
    }
    Ok(())
}

/// Reads the line with a Wi-Fi password. An editor may have left blank lines around it.
fn read_password(context: &mut Context<'_>, path: &str) -> Result<String, Error> {
    let text = Files::new(context.input).password(Some(path))?;
    let mut lines = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty());
    match (lines.next(), lines.next()) {
        (Some(line), None) => Ok(line.to_owned()),
        (None, _) if text.is_empty() => Ok(text),
        (None, _) => Err(Error::invalid(path, "it has only blanks. For an open network, it must be empty")),
        (Some(_), Some(_)) => {
            Err(Error::invalid(path, "it has several lines, and should have only the Wi-Fi password"))
        }
    }
}

/// Returns the reader for the files of a command, after [`edit`] may have used up the standard input.
pub fn files<'a>(context: &'a mut Context<'_>, matches: &ArgMatches) -> Files<'a> {
    let mut files = Files::new(context.input);
    files.is_taken = has_password_from_input(matches);
    files
}

/// Adds the file of `-settings` to an edit.
pub fn read_settings_file(context: &mut Context<'_>, matches: &ArgMatches, edit: &mut Edit) -> Result<(), Error> {
    let Some(path) = flags::value(matches, "settings") else { return Ok(()) };
    let bytes = files(context, matches).read(path)?;
    if Settings::decode(&bytes).is_err() {
        return edit.read_fields(
            path,
            &agent_config::load::encoding::decode(&bytes).map_err(|why| Error::invalid(path, why))?,
        );
    }
    edit.origin = Some(path.to_owned());
    edit.image =
        Some(Image::decode(path, &bytes)?.ok_or_else(|| edit.invalid("it was not made for a secure cluster"))?);
    Ok(())
}

/// Reads `-site` and `-no-site`. An empty name is usually a variable that is not set, and is refused.
pub fn site(matches: &ArgMatches) -> Result<Wanted, Error> {
    match (flags::value(matches, "site"), flags::is_on(matches, "no-site")) {
        (Some(_), true) => Err(Error::Usage("-site and -no-site contradict each other.".to_owned())),
        (Some(given), false) => agent_base::site::parse(given)
            .map(Wanted::Site)
            .map_err(|why| Error::Usage(format!("-site={given}: {why}."))),
        (None, true) => Ok(Wanted::NoSite),
        (None, false) => Ok(Wanted::Unchanged),
    }
}

/// Reads `-service` and `-watch-key`.
pub fn needs(matches: &ArgMatches) -> Result<Needs, Error> {
    Ok(Needs::named(&flags::values(matches, "service"), &flags::values(matches, "watch-key"))?)
}

/// Reads the flags of [`hardware`].
pub fn cable(matches: &ArgMatches) -> Result<Cable, Error> {
    let text = |name| flags::value(matches, name).map(str::to_owned);
    Ok(Cable {
        kind: Kind {
            board: text("board"),
            chip: text("chip"),
            firmware: text("firmware"),
            partition: text("partition"),
            address: text("address"),
        },
        port: text("port"),
        timeout: flags::duration(matches, "timeout", "2m")?,
        writes_firmware: true,
    })
}

/// Reads the flags that stand for verbs in `device setup` and `device provision`.
pub fn intent(matches: &ArgMatches) -> Result<Intent, Error> {
    flags::needs(matches, "force", "replace")?;
    let verbs = [("replace", replacement(matches)), ("keep-token", Intent::Set), ("rotate", Intent::Rotate)];
    let mut given = verbs.into_iter().filter(|(flag, _)| flags::is_given(matches, flag));
    match (given.next(), given.next()) {
        (Some((first, _)), Some((second, _))) => {
            Err(format!("-{first} cannot be used with -{second}: choose one").into())
        }
        (verb, _) => Ok(verb.map_or(Intent::Add, |(_, intent)| intent)),
    }
}

/// Reads `-force` of a replacement.
pub fn replacement(matches: &ArgMatches) -> Intent {
    if flags::is_on(matches, "force") { Intent::ReplaceLive } else { Intent::Replace }
}
