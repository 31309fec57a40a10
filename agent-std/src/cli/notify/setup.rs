//! `notify setup`: makes the server of `setup` send alerts to a URL, and tests that.

use std::path::{Path, PathBuf};

use agent_base::text::hex;
use agent_config::load::{self, Format};
use agent_health::Delivery;
use clap::ArgMatches;
use serde_json::{Map, Value};

use crate::cli::{
    CommandKind, Spec,
    cluster::folder::{self, ALERTS_FILE as FILE},
    context::{Context, Failure, Outcome, too_many},
    flags,
    input::{bounded, short},
    interrupt::Interrupt,
    own_server::{
        control,
        home::Home,
        install::{self, file_names},
        server::{NAME, Server},
    },
};

pub(in crate::cli) const SPEC: Spec = Spec {
    path: "notify setup",
    synopsis: "Sends alerts to your phone, and tests that",
    usage: "[options] [URL]",
    about: "Makes the server from `{cmd} setup` send its alerts to URL, and sends a test message. If that is not \
            delivered, nothing changes.\n\n\
            Without a URL, it keeps the one that is set, or makes up a secret topic at ntfy.sh, which the free ntfy app \
            shows on a phone without an account. The URL may also be that of your own ntfy server, of Slack, of \
            Alertmanager or of a webhook. With \"-\", it is read from standard input, where other users cannot see it.\n\n\
            $ sudo {cmd} notify setup\n\
            $ sudo {cmd} notify setup -format=text https://push.example.com/TOPIC",
    kind: CommandKind::Leaf {
        flags: |command| {
            command.args([
                flags::text(
                    "format",
                    "string",
                    "json, text (for ntfy), slack or alertmanager. The default depends on the URL.",
                ),
                flags::text("after", "duration", "How long a problem must last before an alert. The default is 30s."),
            ])
        },
        run,
    },
    ours: true,
};

/// The beginning of a URL that this command makes up.
const NTFY: &str = "https://ntfy.sh/";
/// Random bytes in a topic. It is a password that somebody has to type on a phone.
const TOPIC_BYTES: usize = 8;
/// Maximum length of a URL on standard input, in bytes.
const LONGEST_URL: u64 = 8192;

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let given = given_url(context, matches)?;
    let mut server = Server::load(Home::find(context)?)?.ok_or_else(|| {
        format!(
            "You have not run `{} setup` on this machine. In another cluster, write lictor {{ notify {{ url = \"URL\" }} }} \
             into a config file of each server, and reload them",
            context.product.command()
        )
    })?;
    server.check_rights(context, "notify setup")?;
    if !server.answers() {
        return Err(format!("The server is not running: start it with `{} setup`", server.command(context)).into());
    }
    let path = server.master_dir().join(FILE);
    let before = path.exists().then(|| short(&path, &path.display().to_string())).transpose()?;
    let mut settings = settings(present_settings(&server)?, given, matches)?;
    // A file that was changed by hand is refused before there is anything to revert.
    control::install_for_reload(&mut server, FILE)?;
    let interrupt = Interrupt::listen()?;
    if let Err(why) = apply(context, &mut server, &mut settings, &interrupt) {
        let reverted = revert(context, &mut server, &path, before.as_deref());
        let rest = reverted
            .map_or_else(|why| format!("The new settings may remain: {why}"), |()| "Nothing was changed.".to_owned());
        return Err(format!("{}\n{rest}", why.trim_end()).into());
    }
    let others = write_for_others(&server, &text_of(&settings))?;
    report(context, settings["url"].as_str().unwrap_or_default(), &others);
    Ok(())
}

fn given_url(context: &mut Context<'_>, matches: &ArgMatches) -> Result<Option<String>, Failure> {
    let url = match flags::values(matches, "args").as_slice() {
        [] => return Ok(None),
        [dash] if dash == "-" => {
            String::from_utf8_lossy(&bounded(context.input, "standard input", LONGEST_URL)?).trim().to_owned()
        }
        [url] => url.trim().to_owned(),
        more => return Err(too_many(1, more.len())),
    };
    let scheme = url.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    match scheme.as_deref() {
        Some("http" | "https") => Ok(Some(url)),
        _ => Err(format!("The URL must begin with https:// or http://, as in {NTFY}TOPIC").into()),
    }
}

/// Returns the block `notify` of the server. The master copy counts, also if it is not installed yet.
fn present_settings(server: &Server) -> Result<Map<String, Value>, String> {
    let mut paths = Vec::new();
    for folder in [server.master_dir(), server.config_dir()] {
        let names = file_names(&folder).map_err(|error| format!("Error reading {}: {error}", folder.display()))?;
        paths.extend(names.into_iter().map(|name| folder.join(name)));
    }
    let mut present = None;
    for path in paths {
        let Some(format) = Format::of(&path) else { continue };
        let values = load::parse(&load::read(&path)?, format).map_err(|why| format!("{}: {why}", path.display()))?;
        let Some(block) = values["lictor"]["notify"].as_object() else { continue };
        let is_ours = path.ends_with(FILE)
            && values.as_object().is_some_and(|all| all.len() == 1)
            && values["lictor"].as_object().is_some_and(|all| all.len() == 1)
            && !block.contains_key("args");
        if !is_ours {
            return Err(format!(
                "{} has settings for alerts that were written by hand: edit that file",
                path.display()
            ));
        }
        present.get_or_insert_with(|| block.clone());
    }
    Ok(present.unwrap_or_default())
}

/// Adds the arguments to the `present` settings.
fn settings(
    mut present: Map<String, Value>,
    url: Option<String>,
    matches: &ArgMatches,
) -> Result<Map<String, Value>, String> {
    if let Some(url) = url.filter(|url| present.get("url").is_none_or(|before| before != url)) {
        // The format was chosen for another receiver.
        present.remove("format");
        present.insert("url".to_owned(), url.into());
    }
    if !present.contains_key("url") {
        let mut topic = [0; TOPIC_BYTES];
        getrandom::fill(&mut topic).map_err(|error| format!("Error generating a topic: {error}"))?;
        present.insert("url".to_owned(), format!("{NTFY}lictor-{}", hex(&topic)).into());
    }
    for flag in ["format", "after"] {
        present.extend(flags::value(matches, flag).map(|value| (flag.to_owned(), value.into())));
    }
    Ok(present)
}

fn text_of(settings: &Map<String, Value>) -> String {
    let lines: Vec<String> = settings.iter().map(|(key, value)| format!("    {key} = {value}\n")).collect();
    format!("lictor {{\n  notify {{\n{}  }}\n}}\n", lines.concat())
}

/// Installs the file, and sends the test message. If the answer shows that the receiver is ntfy, it chooses that format.
fn apply(
    context: &Context<'_>,
    server: &mut Server,
    settings: &mut Map<String, Value>,
    interrupt: &Interrupt,
) -> Result<(), String> {
    folder::write(&server.master_dir().join(FILE), &text_of(settings))?;
    control::reload(context, server, FILE)?;
    let client = server.connect(context, &server.management_token())?.with_timeout(super::TIMEOUT);
    let lines = interrupt.wait_for(move || super::send_test(&client))?;
    if lines.iter().any(|line| line == Delivery::NTFY_NEEDS_TEXT) && !settings.contains_key("format") {
        settings.insert("format".to_owned(), "text".into());
        return apply(context, server, settings, interrupt);
    }
    Ok(())
}

fn revert(context: &Context<'_>, server: &mut Server, path: &Path, before: Option<&[u8]>) -> Result<(), String> {
    match before {
        Some(before) => folder::write(path, &String::from_utf8_lossy(before))?,
        None => install::delete(path)?,
    }
    control::reload(context, server, FILE)
}

/// Writes the file for the other servers of the cluster, and returns the paths.
fn write_for_others(server: &Server, text: &str) -> Result<Vec<PathBuf>, String> {
    let configs = folder::configs(&server.home.cluster())?;
    let others = configs.iter().filter(|config| config.is_server() && config.name != NAME);
    let paths: Vec<PathBuf> = others.map(|config| config.path.with_file_name(FILE)).collect();
    paths.iter().try_for_each(|path| folder::write(path, text))?;
    Ok(paths)
}

fn report(context: &mut Context<'_>, url: &str, others: &[PathBuf]) {
    context.say("Alerts are on, and a test message was delivered.");
    if let Some(topic) = url.strip_prefix(NTFY) {
        context.say(&format!(
            "\nInstall the ntfy app on your phone, and subscribe to this topic. The test message waits there:\n\n    \
             {topic}\n\nIn a browser, open {url}\nAnyone who knows the topic can read your alerts."
        ));
    }
    if !others.is_empty() {
        context
            .say("\nAny server may become the leader. Copy these to /etc/lictor on their servers, and reload those:\n");
        others.iter().for_each(|path| context.say(&format!("    {}", path.display())));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn changed(present: Value, url: Option<&str>, flags: &[&str]) -> Value {
        let line = ["setup".to_owned()].into_iter().chain(flags.iter().map(|flag| format!("-{flag}")));
        let matches = SPEC.command().try_get_matches_from(line).unwrap();
        let settings = settings(present.as_object().unwrap().clone(), url.map(str::to_owned), &matches).unwrap();
        load::parse(text_of(&settings).as_bytes(), Format::Hcl).unwrap()["lictor"]["notify"].take()
    }

    #[test]
    fn a_topic_is_made_up_once() {
        let first = changed(json!({}), None, &[]);
        let topic = first["url"].as_str().unwrap().strip_prefix("https://ntfy.sh/lictor-").unwrap();
        assert_eq!(topic.len(), 16);
        assert_ne!(changed(json!({}), None, &[]), first);
        assert_eq!(changed(first.clone(), None, &[]), first);
    }

    #[test]
    fn a_new_url_drops_only_the_format_and_stays_text() {
        let present = json!({ "url": "http://a/", "format": "text", "after": "10s", "heartbeat_url": "http://h/" });
        assert_eq!(changed(present.clone(), Some("http://a/"), &[]), present);
        let url = r#"http://b/?q="}\x"#;
        let wanted = json!({ "url": url, "after": "1m", "heartbeat_url": "http://h/" });
        assert_eq!(changed(present, Some(url), &["-after=1m"]), wanted);
    }
}
