//! What a restore means for the server of `setup`: its management token, and what no snapshot has.

use std::path::Path;

use agent_base::text::one_line;
use agent_health::SERVER_SERVICE;
use agent_store::{
    acl_builtin::GLOBAL_MANAGEMENT,
    state::{HasId as _, State},
};
use serde_json::json;

use crate::cli::{
    client::{ClientError, text},
    cluster::folder::MANAGEMENT,
    context::Context,
    own_server::{
        first_token, secrets,
        server::{BACKUP_POLICY, NAME, Server},
    },
};

/// How a snapshot differs from the server before the restore.
#[derive(Default)]
pub(super) struct Differences {
    /// The secret of a management token in the snapshot that the user has replaced since.
    replaced_token: Option<String>,
    /// The IDs of the services on the server's node that its agent does not have, and will delete.
    lost_services: Vec<String>,
}

impl Differences {
    /// Compares them.
    ///
    /// # Errors
    /// A file of the cluster directory cannot be read.
    pub fn find(context: &Context<'_>, server: &Server, snapshot: &State) -> Result<Self, String> {
        let mut differences = Differences::default();
        let Ok(client) = server.connect(context, &server.management_token()) else { return Ok(differences) };
        // This fails if the token in the file is not valid. It then replaces no other one.
        let Ok(registered) = client.read("/v1/agent/services", &[]) else { return Ok(differences) };
        let services =
            snapshot.node(NAME).into_iter().flat_map(|node| node.services.iter()).map(|service| service.id());
        let lost = services.filter(|id| ![SERVER_SERVICE, BACKUP_POLICY].contains(id) && registered.get(id).is_none());
        differences.lost_services = lost.map(str::to_owned).collect();

        let acl = snapshot.acl();
        if secrets::current(server, MANAGEMENT).is_some_and(|current| acl.token(&current).is_none()) {
            for token in acl.tokens().filter(|token| acl.manages(token)) {
                if secrets::is_replaced(server, MANAGEMENT, &token.secret_id)? {
                    differences.replaced_token = Some(token.secret_id.clone());
                }
            }
        }
        Ok(differences)
    }

    /// Acts on them after the restore.
    ///
    /// # Errors
    /// The management token cannot be replaced.
    pub fn settle(self, context: &mut Context<'_>, server: &Server) -> Result<(), String> {
        if !self.lost_services.is_empty() {
            context.complain(&format!(
                "Warning: these services were registered at the agent of {NAME}, so a snapshot does not bring them back: {}",
                one_line(&self.lost_services.join(", "))
            ));
        }
        if let Some(replaced) = self.replaced_token {
            replace_token(context, server, &replaced)?;
            context
                .complain("The snapshot had your former management token. It was replaced by your current one again.");
        }
        Ok(())
    }
}

/// Creates the management token of the cluster directory with the help of the `former` one, and deletes that.
///
/// # Errors
/// The server refuses.
pub(in crate::cli) fn replace_token(context: &Context<'_>, server: &Server, former: &str) -> Result<(), String> {
    let failed =
        |error: ClientError| format!("Error revoking your former management token, which is valid again: {error}");
    let client = server.connect(context, &server.management_token())?;
    let accessor = text(&client.token_of(former).map_err(failed)?, "AccessorID").to_owned();
    let token = json!({
        "SecretID": secrets::current(server, MANAGEMENT),
        "Description": "management",
        "Policies": [{ "ID": GLOBAL_MANAGEMENT }],
    });
    client.with_token(former).put_object("/v1/acl/token", &token).map_err(failed)?;
    client.delete(&format!("/v1/acl/token/{accessor}"), &[]).map(drop).map_err(failed)
}

/// Says what `snapshot restore` has not done, and `setup -restore` would. `backup` is its argument, if that also has files.
pub(super) fn name_the_rest(context: &mut Context<'_>, server: &Server, backup: Option<&Path>) {
    if first_token::is_unknown(context, server, &server.management_token()) == Ok(true) {
        context.complain(&format!(
            "Warning: the snapshot lacks the token in {}. Write one of its management tokens there, which are valid again.",
            server.management_token().display()
        ));
    }
    if let Some(backup) = backup {
        context.complain(&format!(
            "This backup also has the server's files, with its config files and its own services. If any are lost, run \
             `{} setup -restore={}`.",
            server.command(context),
            backup.display()
        ));
    } else {
        context.complain("A snapshot has no config files, such as ui.hcl, and no gossip key. Those stay as they are.");
    }
}
