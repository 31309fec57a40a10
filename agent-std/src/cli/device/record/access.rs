//! Finds the cluster directory and the agent of a command.

use std::path::PathBuf;

use clap::ArgMatches;

use crate::cli::{
    client::Client,
    cluster::folder,
    context::Context,
    device::error::Error,
    flags,
    own_server::{
        home::{check_agent, cluster_directory},
        server::Server,
    },
};

/// The way to a cluster and its records.
#[derive(Clone)]
pub struct Access {
    pub client: Client,
    /// `None`: the command only changes the cluster, as the web UI does.
    pub directory: Option<PathBuf>,
}

impl Access {
    /// For a command that needs the records. It uses the management token of [`directory`].
    pub fn required(context: &Context<'_>, matches: &ArgMatches) -> Result<Self, Error> {
        check_agent(context, matches, flags::value(matches, "cluster").unwrap_or(folder::DEFAULT))?;
        let directory = directory(context, matches)?;
        let own = Server::of_user(context).filter(|server| server.home.cluster() == directory);
        if let Some(server) = own.filter(|server| !server.answers() && !Server::is_bypassed(context, matches)) {
            return Err(Error::ServerStopped { command: server.command(context) });
        }
        Ok(Access { client: Client::for_folder(context, matches, Some(&directory))?, directory: Some(directory) })
    }

    /// For a command that also works with Consul's servers, or with a lesser token. Without `-cluster`, a directory only
    /// counts if it is certain to be this cluster's, and no token is taken from it.
    pub fn optional(context: &Context<'_>, matches: &ArgMatches) -> Result<Self, Error> {
        Access::with_client(context, matches, Client::for_cluster(context, matches)?)
    }

    /// Like [`Access::optional`], for a command that has its client. A token file may be a pipe, which can only be read once.
    pub fn with_client(context: &Context<'_>, matches: &ArgMatches, client: Client) -> Result<Self, Error> {
        let given = flags::cluster(context, matches)?;
        if let Some(datacenter) = flags::optional(matches, "datacenter").filter(|name| !name.is_empty())
            && !client.members()?.iter().any(|member| member.is_in(Some(datacenter)))
        {
            return Ok(Access { client, directory: None });
        }
        let own = Server::in_use(context, matches)?.map(|server| server.home.cluster());
        let by_token = Some(cluster_directory(context, folder::DEFAULT)).filter(|path| client.has_token_of(path));
        Ok(Access { client, directory: given.or(own).or(by_token) })
    }
}

/// Returns the directory of `-cluster`. The default is that of `setup`, or else `./cluster`.
pub fn directory(context: &Context<'_>, matches: &ArgMatches) -> Result<PathBuf, Error> {
    if let Some(given) = flags::value(matches, "cluster") {
        return Ok(cluster_directory(context, given));
    }
    // Beside the user's own server, `./cluster` can only be a copy.
    let own = Server::in_use(context, matches)?.map(|server| server.home.cluster());
    let found = own.unwrap_or_else(|| cluster_directory(context, folder::DEFAULT));
    if !found.is_dir() {
        return Err(Error::NoCluster { command: context.product.command() });
    }
    Ok(found)
}
