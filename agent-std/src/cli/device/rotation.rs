//! The end of a token's rotation. `device provision -rotate` gives a board a second token, whose description says that it is
//! not confirmed. So the cluster has the whole state, and any later `device configure` can finish.

use std::path::Path;

use serde_json::Value;

use super::{
    cluster::board_acls::{self, is_unconfirmed, token_path},
    revoked,
};
use crate::cli::{
    client::{Client, text},
    context::Context,
    files,
};

/// The tokens of a board that is about to get a new one.
pub struct Rotation {
    new: Value,
    old: Vec<Value>,
}

impl Rotation {
    /// `tokens` are those of the board, and `secret` is in its new settings. `None`: these rotate nothing.
    pub fn of(tokens: &[Value], secret: &str) -> Option<Self> {
        let new = tokens.iter().find(|token| token["SecretID"] == secret && is_unconfirmed(token))?.clone();
        let old = tokens.iter().filter(|token| **token != new).cloned().collect();
        Some(Rotation { new, old })
    }

    /// Deletes the old tokens, after the board has kept the settings in the file `image`.
    ///
    /// # Errors
    /// A request has failed. The new token stays unconfirmed.
    pub fn finish(
        &self,
        context: &mut Context<'_>,
        client: &Client,
        folder: Option<&Path>,
        board: &str,
        image: &str,
    ) -> Result<(), String> {
        let failed = |error| format!("Error ending the rotation of {board}'s token: {error}. Repeat the command");
        for token in &self.old {
            revoked::revoke(context, client, folder, board, token).map_err(failed)?;
            context.say(&format!("Deleted the old token of {board}"));
        }
        // The copy only exists if the new image has taken the place of the old one.
        let _ = std::fs::remove_file(files::predecessor_path(image, text(&self.new, "SecretID")));
        // Its site may have changed during the rollout.
        let path = token_path(text(&self.new, "AccessorID"));
        let mut token = client.read(&path, &[]).map_err(failed)?;
        token["Description"] = board_acls::description(board).into();
        client.put_object(&path, &token).map(drop).map_err(failed)
    }
}
