//! Turns backups on: the package's timer, or without systemd a check that the server runs itself.

use std::{fs, path::Path};

use agent_base::text::uuid;
use serde_json::{Value, json};

use super::{
    control::{self, systemctl},
    home::Home,
    server::{Runner, Server},
};
use crate::cli::{cluster::folder, context::Context, input::credentials, nested, snapshot::backup};

/// The name of the policy, and of the service whose check takes the backups.
const NAME: &str = "lictor-backup";
/// The file with their token, in the cluster directory.
pub(super) const TOKEN: &str = "backup-token";
/// The config file with that service.
const FILE: &str = "backup.hcl";
/// The environment of `lictor-backup.service`.
const ENVIRONMENT: &str = "/etc/default/lictor-backup";

/// Makes sure that there is a backup, and that more will follow. Returns how often.
///
/// # Errors
/// The token cannot be created, a file cannot be written, or the first backup fails.
pub(super) fn enable(context: &mut Context<'_>, server: &mut Server) -> Result<&'static str, String> {
    let file = server.home.cluster().join(TOKEN);
    if !file.exists() {
        // A file with a token that the cluster does not know would mean that the server has lost its data.
        let secret = uuid();
        create_token(context, server, &secret).map_err(|why| format!("Error creating the backups' token: {why}"))?;
        folder::write(&file, &format!("{secret}\n"))?;
    }
    let secret = folder::secret(&file, || Ok(uuid()))?;
    match server.record.runner {
        Runner::Systemd => with_timer(server, &secret).map(|()| "every six hours"),
        Runner::User => with_check(context, server, &file, &secret).map(|()| "daily"),
    }
}

fn create_token(context: &Context<'_>, server: &Server, secret: &str) -> Result<(), String> {
    let client = server.connect(context, &server.management_token())?;
    let policies: Vec<Value> = client.list("/v1/acl/policies", &[]).map_err(|error| error.to_string())?;
    if policies.iter().all(|policy| policy["Name"] != NAME) {
        let rules = format!("snapshot = \"read\"\nservice \"{NAME}\" {{ policy = \"write\" }}\n");
        let policy = json!({ "Name": NAME, "Description": "Saves snapshots", "Rules": rules });
        client.put_object("/v1/acl/policy", &policy).map_err(|error| error.to_string())?;
    }
    let token = json!({ "SecretID": secret, "Description": "backups", "Policies": [{ "Name": NAME }] });
    client.put_object("/v1/acl/token", &token).map(drop).map_err(|error| error.to_string())
}

fn with_timer(server: &Server, secret: &str) -> Result<(), String> {
    let path = Path::new(ENVIRONMENT);
    let mut text = if path.exists() { credentials(path, ENVIRONMENT)? } else { String::new() };
    let is_new = !text.contains(secret);
    if is_new {
        // The user's own settings stay. Of two values, the later one counts.
        text += &format!("\nCONSUL_HTTP_ADDR={}\nCONSUL_HTTP_TOKEN={secret}\n", server.http_address());
        folder::write(path, text.trim_start())?;
    }
    if is_new || !fs::read_dir(server.backup_dir()).is_ok_and(|mut files| files.next().is_some()) {
        systemctl(&["start", "lictor-backup"])
            .map_err(|why| format!("{why}\n`journalctl -u lictor-backup` shows why the first backup failed."))?;
    }
    systemctl(&["enable", "--quiet", "--now", "lictor-backup.timer"])
}

/// The check looks every minute whether a backup is due, so a machine that was off catches up, and a failed backup is a
/// problem like any other. It belongs to a service, because a check of the node would affect all services there.
fn with_check(context: &mut Context<'_>, server: &mut Server, token: &Path, secret: &str) -> Result<(), String> {
    Home::create(&server.backup_dir())?;
    let args = [
        format!("-http-addr={}", server.http_address()),
        format!("-token-file={}", token.display()),
        "-if-older=24h".to_owned(),
        server.backup_dir().display().to_string(),
    ];
    nested::quietly(context, &backup::SPEC, &args)?;
    Home::hand_over(context);
    let program = std::env::current_exe().map_err(|error| format!("Error finding this program: {error}"))?;
    let line = [&[program.display().to_string(), "snapshot".to_owned(), "backup".to_owned()][..], &args].concat();
    let text = format!(
        "# Takes a backup every day. `lictor setup` writes this file.\n\
         service {{\n  name  = \"{NAME}\"\n  token = \"{secret}\"\n  check {{\n    name     = \"daily backup\"\n    \
         args     = {}\n    interval = \"1m\"\n    timeout  = \"30m\"\n  }}\n}}\n",
        Value::from(line)
    );
    let path = server.master_dir().join(FILE);
    if fs::read_to_string(&path).is_ok_and(|before| before == text) && server.record.installed.contains_key(FILE) {
        return Ok(());
    }
    folder::write(&path, &text)?;
    control::reload(context, server, FILE)
}
