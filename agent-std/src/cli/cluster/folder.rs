//! The folder with the secrets of a cluster. It has a folder for each machine, which is copied there.
//!
//! ```text
//! cluster/management-token          the token that may do everything
//! cluster/gossip-key
//! cluster/signing-key               signs OTA updates. Only `setup` and `device key` create it
//! cluster/dc1-servers.txt           the servers that the cluster may have
//! cluster/consul-agent-ca.pem       and its key
//! cluster/server-1/agent.hcl        the settings of a machine, with its certificate beside it
//! cluster/server-1/acl.hcl          its settings for ACLs, with its tokens
//! cluster/server-1/boards.hcl       on servers: turns the encrypted channel for boards on
//! cluster/server-1/gateway.hcl      on gateways of devices; `acl enable` gives them their rights
//! cluster/boards.d/oven/            the record of a board, its last image, and the flash of an emulated one
//! cluster/firmware.d/               the ELF files of releases. No backup has them
//! ```

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use agent_base::{
    text::{io_error_text, uuid},
    whole_file,
};
use agent_config::load::{self, Format};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::Value;

use crate::cli::input::credentials;

/// The flag `-dir` if it is not given.
pub(in crate::cli) const DEFAULT: &str = "cluster";
/// The file with the token that may do everything.
pub(in crate::cli) const MANAGEMENT: &str = "management-token";
/// The file with the gossip key.
pub(in crate::cli) const GOSSIP_KEY: &str = "gossip-key";

/// The config file of a server that turns the encrypted channel for boards on.
pub(in crate::cli) const CHANNEL_FILE: &str = "boards.hcl";
/// The config file that makes a machine a gateway of devices.
pub(in crate::cli) const GATEWAY_FILE: &str = "gateway.hcl";

/// The config file of a server that says where alerts go.
pub(in crate::cli) const ALERTS_FILE: &str = "alerts.hcl";

/// The config file of a server that opens it to its network. It is read early, so that the user's own settings count.
pub(in crate::cli) const LAN_FILE: &str = "01-lan.hcl";

/// The image that a board on a cable has last got, in its directory. It is made from the record.
pub(in crate::cli) const BOARD_IMAGE: &str = "settings.img";

/// A machine of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cli) struct Machine {
    pub name: String,
    pub address: IpAddr,
    pub is_server: bool,
}

impl Machine {
    /// Returns the word for its agent in commands and in the names of files.
    pub(in crate::cli) fn kind(&self) -> &'static str {
        if self.is_server { "server" } else { "client" }
    }
}

/// The `agent.hcl` of a machine.
pub(in crate::cli) struct Config {
    /// The name of the machine's folder.
    pub name: String,
    /// `bind_addr`. If the user has made that a template, it is the address in the machine's certificate.
    pub address: Option<IpAddr>,
    pub path: PathBuf,
    pub text: String,
    pub values: Value,
}

impl Config {
    pub(in crate::cli) fn is_server(&self) -> bool {
        self.values["server"] == true
    }

    pub(in crate::cli) fn datacenter(&self) -> Option<&str> {
        self.values["datacenter"].as_str()
    }

    /// Whether the file names no other datacenter than this one.
    pub(in crate::cli) fn is_in(&self, datacenter: &str) -> bool {
        self.datacenter().is_none_or(|own| own.eq_ignore_ascii_case(datacenter))
    }

    pub(in crate::cli) fn bootstrap_expect(&self) -> Option<u64> {
        self.values["bootstrap_expect"].as_u64()
    }

    pub(in crate::cli) fn retry_join(&self) -> Vec<String> {
        let seeds = self.values["retry_join"].as_array().into_iter().flatten();
        seeds.filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// Returns the machine and its datacenter, if it has a certificate.
    pub(in crate::cli) fn certified(&self) -> Option<(Machine, String)> {
        self.values["cert_file"].as_str()?;
        let machine = Machine { name: self.name.clone(), address: self.address?, is_server: self.is_server() };
        Some((machine, self.datacenter()?.to_owned()))
    }

    /// Reads the file of a machine, if it has one.
    fn read(folder: &Path, name: &str) -> Result<Option<Config>, String> {
        let path = folder.join(name).join("agent.hcl");
        if !path.exists() {
            return Ok(None);
        }
        let shown = path.display().to_string();
        let text = credentials(&path, &shown)?;
        let values = load::parse(text.as_bytes(), Format::Hcl).map_err(|why| format!("{shown}: {why}"))?;
        let bound = values["bind_addr"].as_str().and_then(|text| text.parse::<IpAddr>().ok());
        let address = bound.filter(|address| !address.is_unspecified()).or_else(|| {
            let file = path.with_file_name(Path::new(values["cert_file"].as_str()?).file_name()?);
            agent_rpc::tls::first_address(&CertificateDer::from_pem_slice(&fs::read(file).ok()?).ok()?)
        });
        Ok(Some(Config { name: name.to_owned(), address, path, text, values }))
    }
}

/// The tokens of one agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cli) struct Tokens {
    /// For the agent's own work.
    pub agent: String,
    /// For requests without a token.
    pub default: String,
}

impl Tokens {
    /// Returns new secrets. The cluster does not know them yet.
    pub(in crate::cli) fn new() -> Tokens {
        Tokens { agent: uuid(), default: uuid() }
    }
}

/// The settings for ACLs of one machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cli) struct Acls {
    /// Whether everything is refused that no rule allows.
    pub denies: bool,
    /// `None` while the cluster does not check tokens yet.
    pub tokens: Option<Tokens>,
}

impl Acls {
    /// Returns the text of the file `acl.hcl`.
    fn text(&self) -> String {
        let policy = if self.denies { "deny" } else { "allow" };
        let tokens = self.tokens.as_ref().map_or_else(String::new, |Tokens { agent, default }| {
            format!("  tokens {{\n    agent   = \"{agent}\"\n    default = \"{default}\"\n  }}\n")
        });
        format!(
            "acl {{\n  enabled                  = true\n  default_policy           = \"{policy}\"\n  \
             enable_token_persistence = true\n{tokens}}}\n"
        )
    }

    fn parse(text: &str) -> Result<Acls, String> {
        let file = load::parse(text.as_bytes(), Format::Hcl)?;
        let acl = &file["acl"];
        let token = |name: &str| acl["tokens"][name].as_str().filter(|secret| !secret.is_empty()).map(str::to_owned);
        let tokens = token("agent").zip(token("default")).map(|(agent, default)| Tokens { agent, default });
        Ok(Acls { denies: acl["default_policy"] == "deny", tokens })
    }
}

/// Returns the settings for ACLs of a machine, or `None` if there is no file yet.
///
/// # Errors
/// The file cannot be read. The text names it.
pub(in crate::cli) fn acls(folder: &Path, machine: &str) -> Result<Option<Acls>, String> {
    let path = acl_file(folder, machine);
    if !path.exists() {
        return Ok(None);
    }
    let name = path.display().to_string();
    Acls::parse(&credentials(&path, &name)?).map(Some).map_err(|why| format!("{name}: {why}"))
}

/// Writes or replaces the settings for ACLs of a machine.
///
/// # Errors
/// The file cannot be written. The text names it.
pub(in crate::cli) fn write_acls(folder: &Path, machine: &str, acls: &Acls) -> Result<PathBuf, String> {
    let path = acl_file(folder, machine);
    write(&path, &acls.text())?;
    Ok(path)
}

/// Returns the path of a machine's settings for ACLs.
pub(in crate::cli) fn acl_file(folder: &Path, machine: &str) -> PathBuf {
    folder.join(machine).join("acl.hcl")
}

/// Returns the directory of all boards. No machine can have a dot in its name.
pub(in crate::cli) fn boards(folder: &Path) -> PathBuf {
    folder.join("boards.d")
}

/// Returns the directory with the ELF files of releases.
pub(in crate::cli) fn firmware(folder: &Path) -> PathBuf {
    folder.join("firmware.d")
}

/// Returns the directory with the files of a board. Bytes that a DNS label cannot have are percent-encoded.
pub(in crate::cli) fn board(folder: &Path, name: &str) -> PathBuf {
    let escape = |byte: u8| match byte.to_ascii_lowercase() {
        plain @ (b'-' | b'0'..=b'9' | b'a'..=b'z') => char::from(plain).to_string(),
        other => format!("%{other:02x}"),
    };
    boards(folder).join(name.bytes().map(escape).collect::<String>())
}

/// Returns the name of the board whose directory has this name.
pub(in crate::cli) fn board_name(directory: &str) -> Option<String> {
    agent_base::url::unescape(directory, false).ok()
}

/// Returns the machines that have settings for ACLs in `folder`, in the order of their names.
pub(in crate::cli) fn machines(folder: &Path) -> Vec<String> {
    entries(folder).into_iter().filter(|name| acl_file(folder, name).exists()).collect()
}

fn entries(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    names
}

/// Whether the settings of a machine are those of a server.
///
/// # Errors
/// The file cannot be read. The text names it.
pub(in crate::cli) fn is_server(folder: &Path, machine: &str) -> Result<bool, String> {
    Ok(settings(folder, machine)?["server"] == true)
}

/// Whether `cluster create -gateway` has made a machine a gateway of devices.
pub(in crate::cli) fn is_gateway(folder: &Path, machine: &str) -> bool {
    folder.join(machine).join(GATEWAY_FILE).exists()
}

/// Whether the `agent.hcl` of a machine has this setting in its block `lictor`.
///
/// # Errors
/// The file cannot be read. The text names it.
pub(in crate::cli) fn has_own_setting(folder: &Path, machine: &str, key: &str) -> Result<bool, String> {
    Ok(!settings(folder, machine)?["lictor"][key].is_null())
}

/// Returns the config files of all machines, in the order of their names.
///
/// # Errors
/// A file cannot be read. The text names it.
pub(in crate::cli) fn configs(folder: &Path) -> Result<Vec<Config>, String> {
    entries(folder).iter().filter_map(|name| Config::read(folder, name).transpose()).collect()
}

/// Returns the machines with an `agent.hcl` and a certificate, and the datacenter of each.
///
/// # Errors
/// A file cannot be read. The text names it.
pub(in crate::cli) fn certified(folder: &Path) -> Result<Vec<(Machine, String)>, String> {
    Ok(configs(folder)?.iter().filter_map(Config::certified).collect())
}

/// Returns the content of `agent.hcl`, or null if there is none.
fn settings(folder: &Path, machine: &str) -> Result<Value, String> {
    Ok(Config::read(folder, machine)?.map_or(Value::Null, |config| config.values))
}

/// Writes a file that only its owner may read, and creates its folder.
///
/// # Errors
/// The text names the file.
pub(in crate::cli) fn write(path: &Path, text: &str) -> Result<(), String> {
    let folder = path.parent().unwrap_or(Path::new(""));
    let written = fs::create_dir_all(folder).and_then(|()| whole_file::write(path, text.as_bytes()));
    written.map_err(|error| format!("Error writing {}: {}", path.display(), io_error_text(&error)))
}

/// Returns the secret in a file, or writes a new one there.
///
/// # Errors
/// The file can neither be read nor written. The text names it.
pub(in crate::cli) fn secret(path: &Path, new: impl FnOnce() -> Result<String, String>) -> Result<String, String> {
    if path.exists() {
        return Ok(credentials(path, &path.display().to_string())?.trim().to_owned());
    }
    let secret = new()?;
    write(path, &format!("{secret}\n"))?;
    Ok(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_for_acls_are_read_as_they_were_written() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(acls(folder.path(), "a"), Ok(None));
        for (denies, tokens) in [(false, None), (true, Some(Tokens::new()))] {
            let written = Acls { denies, tokens };
            write_acls(folder.path(), "a", &written).unwrap();
            assert_eq!(acls(folder.path(), "a"), Ok(Some(written)));
        }
        assert_eq!(machines(folder.path()), ["a"]);
        fs::write(folder.path().join("a/acl.hcl"), "acl {").unwrap();
        assert!(acls(folder.path(), "a").unwrap_err().contains("a/acl.hcl: "));
    }

    #[test]
    fn a_secret_is_made_once() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/key");
        assert_eq!(secret(&path, || Ok("first".into())), Ok("first".into()));
        assert_eq!(secret(&path, || Ok("second".into())), Ok("first".into()));
    }
}
