//! Turns backups on. The package's timer runs `snapshot backup -setup`, and without systemd that command repeats itself.

use std::path::Path;

use agent_base::text::uuid;
use agent_health::backups::KEYS;
use serde_json::{Value, json};

use super::{
    control::{self, systemctl},
    home::Home,
    install,
    saved_files::SavedFiles,
    server::{NAME, Runner, Server},
};
use crate::cli::{
    client::{ClientError, text},
    cluster::folder,
    context::Context,
    input::credentials,
    nested,
    snapshot::backup,
};

/// The name of the policy.
const POLICY: &str = "lictor-backup";
/// The file with their token, in the cluster directory.
pub(in crate::cli) const TOKEN: &str = "backup-token";
/// The config file with which a server of 0.3.0 took backups itself, as a check.
const FORMER_CHECK: &str = "backup.hcl";
/// The environment of `lictor-backup.service`.
const ENVIRONMENT: &str = "/etc/default/lictor-backup";

/// Removes the check of 0.3.0 from the master copy.
///
/// # Errors
/// The text names the file.
pub(super) fn remove_former_check(server: &Server) -> Result<(), String> {
    if server.record.runner == Runner::User && !server.record.saves_files {
        install::delete(&server.master_dir().join(FORMER_CHECK))?;
    }
    Ok(())
}

/// Takes a backup, and makes sure that more will follow, even if this one fails.
///
/// # Errors
/// The token cannot be created, a file cannot be written, or the backup fails.
pub(super) fn enable(context: &mut Context<'_>, server: &mut Server) -> Result<(), String> {
    let secret = token(context, server)?;
    server.record.saves_files = true;
    server.save()?;
    match server.record.runner {
        Runner::Systemd => with_timer(context, server, &secret)?,
        Runner::User => in_background(context, server)?,
    }
    let newest = backup::snapshots(&server.backup_dir())?.into_iter().next();
    let saved = newest.map(|path| SavedFiles::of_snapshot(&path)).transpose()?.flatten();
    let unsaved = saved.map_or_else(
        || vec!["lictor-backup.service does not save the server's files here. Install the unit of this version".into()],
        |saved| saved.manifest.unsaved,
    );
    for what in unsaved {
        context.complain(&format!("Warning: the backup is incomplete: {what}"));
    }
    Ok(())
}

/// Returns the secret of the backups' token. It creates the token and its rules if they are missing.
fn token(context: &Context<'_>, server: &Server) -> Result<String, String> {
    let failed = |error: ClientError| format!("Error creating the backups' token: {error}");
    let client = server.connect(context, &server.management_token())?;
    let rules = format!("snapshot = \"read\"\nkey \"{KEYS}{NAME}\" {{ policy = \"write\" }}\n");
    let policies: Vec<Value> = client.list("/v1/acl/policies", &[]).map_err(failed)?;
    let path = match policies.iter().find(|policy| policy["Name"] == POLICY) {
        Some(policy) => format!("/v1/acl/policy/{}", text(policy, "ID")),
        None => "/v1/acl/policy".to_owned(),
    };
    client
        .put_object(&path, &json!({ "Name": POLICY, "Description": "Saves snapshots", "Rules": rules }))
        .map_err(failed)?;
    // The file comes last: with a token that the cluster does not know, it means that the server has lost its data.
    folder::secret(&server.home.cluster().join(TOKEN), || {
        let secret = uuid();
        let token = json!({ "SecretID": secret, "Description": "backups", "Policies": [{ "Name": POLICY }] });
        client.put_object("/v1/acl/token", &token).map_err(failed)?;
        Ok(secret)
    })
}

fn with_timer(context: &Context<'_>, server: &Server, secret: &str) -> Result<(), String> {
    let path = Path::new(ENVIRONMENT);
    let before = if path.exists() { credentials(path, ENVIRONMENT)? } else { String::new() };
    let home = server.home.path.display().to_string().replace('\\', "\\\\").replace('"', "\\\"");
    let ours = [
        ("CONSUL_HTTP_ADDR=", server.http_address()),
        ("CONSUL_HTTP_TOKEN=", secret.to_owned()),
        ("SETUP=", format!("\"{home}\"")),
    ];
    // The user's own settings stay.
    let others = before.lines().filter(|line| ours.iter().all(|(name, _)| !line.starts_with(name)));
    let mut lines: Vec<String> = others.map(str::to_owned).collect();
    lines.extend(ours.iter().map(|(name, value)| format!("{name}{value}")));
    folder::write(path, &(lines.join("\n") + "\n"))?;
    systemctl(&["enable", "--quiet", "--now", "lictor-backup.timer"])?;
    systemctl(&["start", "lictor-backup"]).map_err(|_| {
        format!(
            "The server runs, but its backup has failed. `{}journalctl -u lictor-backup` shows why",
            server.sudo(context)
        )
    })
}

fn in_background(context: &Context<'_>, server: &Server) -> Result<(), String> {
    let process = control::backup_process(server);
    process.stop()?;
    let args = [
        format!("-http-addr={}", server.http_address()),
        format!("-token-file={}", server.home.cluster().join(TOKEN).display()),
        format!("-setup={}", server.home.path.display()),
        server.backup_dir().display().to_string(),
    ];
    let taken = Home::create(&server.backup_dir()).and_then(|()| nested::quietly(context, &backup::SPEC, &args));
    let mut command = control::own_program()?;
    command.env_clear().args(["snapshot", "backup", "-repeat", "-if-older=6h"]).args(args);
    process.start(command)?;
    taken.map_err(|why| format!("The server runs, but its backup has failed. {why}"))
}
