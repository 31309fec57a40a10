//! The client of commands that manage a cluster. It may use the management token of a cluster folder.

use std::{path::Path, time::Duration};

use agent_daemon::http_client::endpoint;
use clap::ArgMatches;

use super::{Client, Timeout, read_token};
use crate::cli::{
    cluster::{folder::MANAGEMENT, silently},
    context::Context,
    files::Files,
    flags,
    http_agent::HttpAgent,
    own_server::server::Server,
};

/// Timeout of a request. The slowest one lists the gossip keys: in a pool of 10,000 members, it waits 16 s for answers.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

impl Client {
    /// Creates a client with [`Timeout::Management`]. As in `acl enable`, a token from the flags comes first, then the
    /// management token in `folder`, and then the environment.
    ///
    /// # Errors
    /// `folder` is missing, a token file cannot be read, or a flag is invalid.
    pub fn for_folder(context: &Context<'_>, matches: &ArgMatches, folder: Option<&Path>) -> Result<Self, String> {
        if let Some(folder) = folder.filter(|folder| !folder.is_dir()) {
            return Err(format!(
                "-cluster={}: there is no such directory. `cluster create` writes it",
                folder.display()
            ));
        }
        let file = folder.map(|folder| folder.join(MANAGEMENT)).filter(|file| file.exists());
        let own = Files::new(&mut std::io::empty()).text(file.map(|file| file.display().to_string()).as_deref())?;
        let env = |name: &str| match name {
            "CONSUL_HTTP_TOKEN" if !own.is_empty() => Some(own.clone()),
            "CONSUL_HTTP_TOKEN_FILE" if !own.is_empty() => None,
            "CONSUL_HTTP_ADDR" => context.env(name).or_else(|| Server::address_for(context, folder?)),
            _ => (context.env)(name),
        };
        let client = silently(context, &env, |with_token| Client::connect(with_token, matches))?;
        Ok(Client { timeout: Timeout::Management, ..client })
    }

    /// Creates a client with [`Timeout::Management`] that ignores flags and the environment.
    ///
    /// # Errors
    /// The address is invalid, or the file with the token cannot be read.
    pub fn at(address: &str, token_file: &Path) -> Result<Self, String> {
        let token = Some(read_token(&token_file.display().to_string())?).filter(|token| !token.is_empty());
        let remote = HttpAgent { endpoint: endpoint(address, 80)?, token, basic_auth: None, common: Vec::new() };
        Ok(Client { timeout: Timeout::Management, ..Client::of(remote)? })
    }

    /// Whether it sends the management token of this cluster directory.
    pub fn has_token_of(&self, folder: &Path) -> bool {
        read_token(&folder.join(MANAGEMENT).display().to_string()).is_ok_and(|token| self.remote.token == Some(token))
    }

    /// Creates the client of a command with the flag `-cluster`.
    ///
    /// # Errors
    /// See [`Client::for_folder`].
    pub fn for_cluster(context: &Context<'_>, matches: &ArgMatches) -> Result<Self, String> {
        Client::for_folder(context, matches, flags::cluster(context, matches)?.as_deref())
    }
}
