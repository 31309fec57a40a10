//! Turns backups on. The package's timer runs `snapshot backup -setup`, and without systemd that command repeats itself.

use std::path::Path;

use agent_base::text::uuid;
use agent_health::backups::KEYS;
use serde_json::{Value, json};

use crate::cli::{
    client::{Client, ClientError, text},
    cluster::{folder, silently},
    context::Context,
    input::credentials,
    own_server::{
        control::{self, systemctl},
        home::Home,
        install,
        saved_files::SavedFiles,
        secrets,
        server::{BACKUP_POLICY, NAME, Runner, Server},
    },
    snapshot::backup,
};

/// The description of the token.
const DESCRIPTION: &str = "backups";
/// The file with their token, in the cluster directory.
pub(super) const TOKEN: &str = "backup-token";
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

/// Whether the cluster has the policy or the token of its backups. One that has lost its data has neither.
///
/// # Errors
/// The policies cannot be read.
pub(super) fn are_known(context: &Context<'_>, server: &Server) -> Result<bool, String> {
    let client = server.connect(context, &server.management_token())?;
    let policy = policy_id(&client).map_err(|error| format!("Error reading the policies: {error}"))?;
    Ok(policy.is_some() || secrets::current(server, TOKEN).is_some_and(|secret| client.token_of(&secret).is_ok()))
}

fn policy_id(client: &Client) -> Result<Option<String>, ClientError> {
    let policies: Vec<Value> = client.list("/v1/acl/policies", &[])?;
    Ok(policies.iter().find(|policy| policy["Name"] == BACKUP_POLICY).map(|policy| text(policy, "ID").to_owned()))
}

/// Makes backups repeat, once they have their token.
///
/// # Errors
/// The timer or the process cannot be started.
pub(super) fn schedule(server: &Server) -> Result<(), String> {
    if !server.home.cluster().join(TOKEN).exists() {
        return Ok(());
    }
    if server.record.runner == Runner::Systemd {
        control::check_backup_units()?;
        return systemctl(&["enable", "--quiet", "--now", "lictor-backup.timer"]);
    }
    let (process, mut command) = (control::backup_process(server), control::own_program()?);
    command.env_clear().args(["snapshot", "backup", "-repeat", "-if-older=6h"]).args(arguments(server));
    if process.is_running() { Ok(()) } else { process.start(command) }
}

/// Takes a backup now.
///
/// # Errors
/// The token cannot be created, a file cannot be written, or the backup fails.
pub(super) fn take(context: &mut Context<'_>, server: &mut Server) -> Result<(), String> {
    if server.record.runner == Runner::Systemd {
        control::check_backup_units()?;
    }
    let secret = token(context, server)?;
    server.record.saves_files = true;
    server.save()?;
    match server.record.runner {
        Runner::Systemd => with_unit(context, server, &secret)?,
        Runner::User => without_unit(context, server)?,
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
    let path = match policy_id(&client).map_err(failed)? {
        Some(id) => format!("/v1/acl/policy/{id}"),
        None => "/v1/acl/policy".to_owned(),
    };
    client
        .put_object(&path, &json!({ "Name": BACKUP_POLICY, "Description": "Saves snapshots", "Rules": rules }))
        .map_err(failed)?;
    let file = server.home.cluster().join(TOKEN);
    if let Some(secret) = secrets::current(server, TOKEN) {
        let is_usable = match client.token_of(&secret) {
            Ok(token) => token["Policies"].as_array().into_iter().flatten().any(|link| link["Name"] == BACKUP_POLICY),
            Err(ClientError::Status { status: 403, .. }) => false,
            Err(error) => return Err(failed(error)),
        };
        if !is_usable {
            install::delete(&file)?;
        }
    }
    let secret = folder::secret(&file, || {
        let secret = uuid();
        let token = json!({ "SecretID": secret, "Description": DESCRIPTION, "Policies": [{ "Name": BACKUP_POLICY }] });
        client.put_object("/v1/acl/token", &token).map_err(failed)?;
        Ok(secret)
    })?;
    revoke_others(&client, &secret).map_err(failed)?;
    Ok(secret)
}

/// Deletes the tokens that this command has created earlier, which a restore may have brought back. They can read all secrets.
fn revoke_others(client: &Client, secret: &str) -> Result<(), ClientError> {
    let own = client.token_of(secret)?;
    let Some(policy) = policy_id(client)? else { return Ok(()) };
    for token in client.list::<Value>("/v1/acl/tokens", &[("policy", &policy)])? {
        if token["Description"] == DESCRIPTION && token["AccessorID"] != own["AccessorID"] {
            client.delete(&format!("/v1/acl/token/{}", text(&token, "AccessorID")), &[])?;
        }
    }
    Ok(())
}

fn with_unit(context: &Context<'_>, server: &Server, secret: &str) -> Result<(), String> {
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
    systemctl(&["start", "lictor-backup"]).map_err(|_| {
        format!(
            "The server runs, but its backup has failed. `{}journalctl -u lictor-backup` shows why",
            server.sudo(context)
        )
    })
}

fn without_unit(context: &Context<'_>, server: &Server) -> Result<(), String> {
    // Two backups at once would take the same number.
    control::backup_process(server).stop()?;
    Home::create(&server.backup_dir())?;
    silently(context, context.env, |silent| backup::of_server(silent, server, &server.home.cluster().join(TOKEN)))
        .map_err(|why| format!("The server runs, but its backup has failed. {why}"))
}

/// Returns the arguments of `snapshot backup` without systemd.
fn arguments(server: &Server) -> [String; 4] {
    [
        format!("-http-addr={}", server.http_address()),
        format!("-token-file={}", server.home.cluster().join(TOKEN).display()),
        format!("-setup={}", server.home.path.display()),
        server.backup_dir().display().to_string(),
    ]
}
