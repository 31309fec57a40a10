//! What an agent offers to the other hosts of its network: `lictor.announce_boards`, `lan_dns_port` and `lan_ui_port`.
//!
//! These settings name no address, so one file suits all servers, also after a move.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use agent_base::bind::covers;

use super::{Listen, Settings};

/// The parts that are on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lan {
    /// The address in whose network this server announces boards by multicast DNS.
    pub announce_boards: Option<Ipv4Addr>,
    /// Where DNS answers without recursors.
    pub dns: Option<SocketAddr>,
    /// Where the web UI is served by HTTPS, only to those who have a token.
    pub ui: Option<SocketAddr>,
}

/// Reads the three settings, and adds warnings to `settings`.
///
/// # Errors
/// A part lacks something that it needs.
pub(super) fn resolve(settings: &mut Settings) -> Result<Lan, String> {
    let address = if settings.bind_addr.is_unspecified() { settings.advertise_addr } else { settings.bind_addr };
    let socket = |port: i64| Some(SocketAddr::new(address, u16::try_from(port).ok().filter(|port| *port > 0)?));
    let (dns, ui) = (socket(settings.lictor.lan_dns_port), socket(settings.lictor.lan_ui_port));
    if let Some(ui) = ui {
        check_ui(settings, ui)?;
    }
    if dns.is_some_and(|dns| settings.has_dns_at(dns)) && !settings.recursors.is_empty() {
        let warning =
            "lictor.lan_dns_port has no effect: DNS listens there already, and forwards other names to recursors";
        settings.warnings.push(warning.to_owned());
    }
    let announce_boards = match address {
        _ if !settings.lictor.announce_boards => None,
        _ if !settings.server => {
            settings.warnings.push("lictor.announce_boards has no effect: only servers keep the catalog".to_owned());
            None
        }
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => return Err("lictor.announce_boards needs an IPv4 address in bind_addr".to_owned()),
    };
    Ok(Lan { announce_boards, dns, ui })
}

fn check_ui(settings: &Settings, address: SocketAddr) -> Result<(), String> {
    if !settings.acl.enabled {
        return Err("lictor.lan_ui_port needs ACLs: without them, there is no login".to_owned());
    }
    if settings.tls.https.cert_file.is_none() && !settings.tls.auto_encrypt.tls {
        return Err("lictor.lan_ui_port needs a certificate: set cert_file and key_file".to_owned());
    }
    if !settings.web.ui.enabled {
        return Err("lictor.lan_ui_port needs the web UI: set ui = true".to_owned());
    }
    let is_there = |listen: &Listen| matches!(listen, Listen::Tcp(own) if covers(*own, address));
    if settings.http.iter().chain(&settings.tls.listen).any(is_there) {
        return Err(format!("lictor.lan_ui_port: HTTP or HTTPS listens at {address} already, so choose another port"));
    }
    Ok(())
}

impl Settings {
    /// Whether `addresses.dns` and `ports.dns` let DNS listen at this address.
    pub fn has_dns_at(&self, address: SocketAddr) -> bool {
        self.dns.iter().any(|own| covers(*own, address))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::load::{Format, Loaded, parse};

    fn resolved(changes: Value) -> Result<Settings, String> {
        let mut all = json!({
            "data_dir": "/data", "server": true, "bind_addr": "10.0.0.1", "ui": true, "acl": {"enabled": true},
            "cert_file": "a.pem", "key_file": "a.key",
            "lictor": {"announce_boards": true, "lan_dns_port": 53, "lan_ui_port": 8501},
        });
        all.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        Settings::resolve(Loaded::from_json(parse(all.to_string().as_bytes(), Format::Json)?)?, false)
    }

    #[test]
    fn all_parts_use_the_address_of_the_agent() {
        let wanted = Lan {
            announce_boards: Some([10, 0, 0, 1].into()),
            dns: "10.0.0.1:53".parse().ok(),
            ui: "10.0.0.1:8501".parse().ok(),
        };
        assert_eq!(resolved(json!({})).unwrap().lan, wanted);
        assert_eq!(resolved(json!({"bind_addr": "0.0.0.0", "advertise_addr": "10.0.0.1"})).unwrap().lan, wanted);
        assert_eq!(resolved(json!({"lictor": {"lan_dns_port": 0, "lan_ui_port": -1}})).unwrap().lan, Lan::default());
    }

    #[test]
    fn a_part_that_cannot_work_is_refused_or_named() {
        for (changes, why) in [
            (json!({"acl": {"enabled": false}}), "needs ACLs"),
            (json!({"cert_file": null, "key_file": null}), "needs a certificate"),
            (json!({"ui": false}), "needs the web UI"),
            (json!({"ports": {"https": 8501}, "client_addr": "0.0.0.0"}), "listens at 10.0.0.1:8501 already"),
            (json!({"bind_addr": "fd00::1"}), "needs an IPv4 address"),
        ] {
            let error = resolved(changes.clone()).unwrap_err();
            assert!(error.contains(why), "{changes}: {error}");
        }
        for (changes, warning) in [
            (json!({"server": false}), "announce_boards has no effect"),
            (json!({"ports": {"dns": 53}, "client_addr": "0.0.0.0", "recursors": ["10.0.0.9"]}), "to recursors"),
        ] {
            assert!(resolved(changes.clone()).unwrap().warnings.join("\n").contains(warning), "{changes}");
        }
    }
}
