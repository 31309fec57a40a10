//! What an agent checks in its settings, for the settings of boards.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

use agent_base::text::is_uuid;
use agent_embedded::provision::Network;

/// Returns a token without surrounding white space. Secrets are UUIDs, but a master token or a legacy token may be any word.
///
/// # Errors
/// The text cannot be a token. The error does not repeat it.
pub fn token(given: &str) -> Result<&str, String> {
    let token = given.trim();
    let is_word = token.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"'{}:,".contains(&byte));
    let is_hex = token.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    // `jq` prints null for a missing field, and an agent prints <hidden> for a secret that may not be read.
    if !is_word || ["null", "<hidden>"].contains(&token) {
        Err("the token is not a token: give only the value of SecretID, without other text".to_owned())
    } else if is_hex && token.matches('-').count() >= 3 && !is_uuid(token) {
        Err("the token is a damaged UUID: copy the whole value of SecretID".to_owned())
    } else {
        Ok(token)
    }
}

/// Returns an advertised address in the form of the settings.
///
/// # Errors
/// It is not the address of one host.
pub fn advertise(text: &str, is_remote: bool) -> Result<([u8; 4], u16), String> {
    let address = match text.trim().parse() {
        // The format has a port, which a remote board does not use.
        Ok(ip) if is_remote => Ok(SocketAddrV4::new(ip, 8301)),
        _ => text.trim().parse(),
    };
    let needed = if is_remote { "an IPv4 address is" } else { "an IPv4 address and a port are" };
    let address = address.map_err(|_| format!("advertise {text:?}: {needed} needed"))?;
    match is_host((*address.ip()).into()) {
        true => Ok((address.ip().octets(), address.port())),
        false => Err(format!("advertise: the address {address} must be one that others can reach")),
    }
}

/// Checks that a static address is that of a host in its subnet.
///
/// # Errors
/// It is the address of the subnet itself, or its broadcast address.
pub fn subnet(network: Network) -> Result<(), String> {
    // Subnets with longer prefixes have no such addresses (RFC 3021).
    let Network::Static { address, prefix: prefix @ ..=30, .. } = network else { return Ok(()) };
    let host_bits = u32::MAX >> prefix;
    match [0, host_bits].contains(&(u32::from_be_bytes(address) & host_bits)) {
        true => Err(format!(
            "network: {}/{prefix} is the first or last address of its subnet, which no host can have",
            Ipv4Addr::from(address)
        )),
        false => Ok(()),
    }
}

/// Returns the members to join: names or addresses, with or without a port. A text may have several, as people write them in
/// a spreadsheet.
///
/// # Errors
/// Which text is neither.
pub fn seeds(given: &[String]) -> Result<Vec<&str>, String> {
    let seeds = given.iter().flat_map(|text| text.split([',', ';', ' ', '\t', '\r', '\n', '\u{a0}']));
    let seeds: Vec<&str> = seeds.filter(|seed| !seed.is_empty()).collect();
    match seeds.iter().find(|seed| !is_place(seed)) {
        Some(wrong) => Err(format!(
            "seeds: {wrong:?} is not the address or name of a member, such as 10.0.0.1 or consul.example:8301"
        )),
        None => Ok(seeds),
    }
}

/// Whether a text is a host, perhaps with a port behind it.
fn is_place(text: &str) -> bool {
    if let Ok(address) = text.parse().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, 8301))) {
        return is_host(address.ip()) && address.port() > 0;
    }
    let (host, port) = text.split_once(':').unwrap_or((text, "8301"));
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    // What only has digits and dots was meant to be an address.
    let is_name =
        host.trim_end_matches('.').split('.').all(is_label) && host.bytes().any(|byte| byte.is_ascii_alphabetic());
    is_name && port.parse::<u16>().is_ok_and(|port| port > 0)
}

fn is_host(ip: IpAddr) -> bool {
    !ip.is_unspecified() && !ip.is_multicast() && ip != Ipv4Addr::BROADCAST
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_one_word() {
        const UUID: &str = "8c9f7b3e-0000-4000-8000-000000000007";
        assert_eq!([token(&format!(" {UUID}\r\n")), token("master"), token("")], [Ok(UUID), Ok("master"), Ok("")]);
        for wrong in [
            format!("AccessorID: {UUID}\nSecretID: {UUID}"),
            format!("SecretID:{UUID}"),
            format!("\"{UUID}\""),
            UUID[..35].to_owned(),
            "null".to_owned(),
        ] {
            let error = token(&wrong).unwrap_err();
            assert!(error.contains("SecretID") && !error.contains("8c9f"), "{error}");
        }
    }

    #[test]
    fn seeds_are_places() {
        let of = |texts: &[&str]| {
            let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
            seeds(&texts).map(|seeds| seeds.join("|"))
        };
        assert_eq!(
            of(&["10.0.0.1, 10.0.0.2", "consul.example:8301 ", ""]).unwrap(),
            "10.0.0.1|10.0.0.2|consul.example:8301"
        );
        assert_eq!(of(&["[fd00::1]:8301", "server-1"]).unwrap(), "[fd00::1]:8301|server-1");
        for wrong in [
            "10.0.0.300",
            "10.0.0.1/24",
            "http://consul",
            "consul:",
            "consul:0",
            "küche",
            "a..b",
            "0.0.0.0",
            "10.0.0.1:0",
        ] {
            assert!(of(&[wrong]).unwrap_err().contains(wrong), "{wrong}");
        }
    }
}
