//! `lictor { devices { … } }`: makes the agent a gateway for devices that sleep.

use std::net::{IpAddr, Ipv4Addr};

use agent_base::site;

use super::{Broker, addresses_and_ports, definition::Service, lictor::Lictor, problems::ErrorList};

/// Where a gateway receives the reports of devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceGateway {
    /// The address to listen on. Only an unspecified one, such as 0.0.0.0, receives broadcasts.
    pub address: IpAddr,
    /// The UDP port.
    pub port: u16,
}

impl DeviceGateway {
    /// The service that every gateway registers, so that the others know whether it works.
    pub const SERVICE: &str = "device-gateway";
}

/// Reads the block, and adds the gateway's own service to `services`. Returns also the MQTT broker, if there is one.
///
/// # Errors
/// The agent has no catalog for devices.
pub(super) fn resolve(
    lictor: &Lictor,
    services: &mut Vec<Service>,
    found: &mut ErrorList,
    warnings: &mut Vec<String>,
) -> Result<(Option<DeviceGateway>, Option<Broker>), String> {
    let Some(given) = &lictor.devices else { return Ok((None, None)) };
    if lictor.serf_only {
        return Err("lictor.devices needs servers with a catalog: leave lictor.serf_only at false".to_owned());
    }
    if !given.site.is_empty() {
        found.keep(site::parse(&given.site).map_err(|why| format!("lictor.devices.site: {why}")));
    }
    let mut mqtt = None;
    if !given.mqtt.is_empty() {
        let broker = Broker::parse(given.mqtt.expose(), &given.mqtt_prefix);
        mqtt = found.keep(broker.map_err(|why| format!("lictor.devices.mqtt: {why}")));
    }
    let own = addresses_and_ports::one("lictor.devices.address", Some(&given.address), found);
    let address = own.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    if given.port <= 0 {
        if given.mqtt.is_empty() {
            warnings.push("lictor.devices has no effect: its port is off".to_owned());
        }
        return Ok((None, mqtt));
    }
    let port = u16::try_from(given.port).map_err(|_| format!("lictor.devices.port: invalid port: {}", given.port));
    let Some(port) = found.keep(port) else { return Ok((None, mqtt)) };
    if !services.iter().any(|service| service.id == DeviceGateway::SERVICE) {
        let address = if address.is_unspecified() { String::new() } else { address.to_string() };
        services.push(Service::plain(DeviceGateway::SERVICE, address, port));
    }
    Ok((Some(DeviceGateway { address, port }), mqtt))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{Settings, load::Loaded};

    fn resolved(lictor: Value) -> Result<Settings, String> {
        let all = json!({"data_dir": "/tmp", "advertise_addr": "127.0.0.1", "lictor": lictor});
        Settings::resolve(Loaded::from_json(all).unwrap(), false)
    }

    #[test]
    fn an_empty_block_is_a_gateway() {
        assert_eq!(resolved(json!({})).unwrap().devices, None);
        let settings = resolved(json!({"devices": {}})).unwrap();
        assert_eq!(settings.devices, Some(DeviceGateway { address: [0, 0, 0, 0].into(), port: 8304 }));
        let service = settings.services.last().unwrap();
        assert_eq!((service.name.as_str(), service.port, service.address.as_str()), ("device-gateway", 8304, ""));
        let settings = resolved(json!({"devices": {"address": "10.0.0.7", "port": 9000}})).unwrap();
        assert_eq!(settings.devices, Some(DeviceGateway { address: [10, 0, 0, 7].into(), port: 9000 }));
        assert_eq!(settings.services[0].address, "10.0.0.7");
        let settings = resolved(json!({"devices": {"port": -1, "mqtt": "mqtt://broker"}})).unwrap();
        assert_eq!((settings.devices, settings.services.len(), settings.warnings.len()), (None, 0, 0));
        assert_eq!(settings.mqtt.unwrap().address(), "broker:1883");
    }

    #[test]
    fn useless_blocks_are_named() {
        let settings = resolved(json!({"devices": {"port": -1}})).unwrap();
        assert_eq!((settings.devices, settings.services.len()), (None, 0));
        assert!(settings.warnings.iter().any(|warning| warning.contains("its port is off")));
        for (given, why) in [
            (json!({"devices": {"port": 70000}}), "lictor.devices.port: invalid port: 70000"),
            (json!({"devices": {"address": "lan"}}), "lictor.devices.address: invalid ip address: lan"),
            (json!({"devices": {"mqtt": "broker"}}), "lictor.devices.mqtt: write mqtt://HOST"),
            (json!({"devices": {}, "serf_only": true}), "needs servers with a catalog"),
        ] {
            let error = resolved(given).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
