//! IP addresses as users and the system's files write them.

use std::net::{SocketAddr, SocketAddrV6};

use crate::os::interface_number;

/// Reads an address, which gets the port 0. IPv6 may have a zone: the name or the number of an interface (RFC 4007 §11).
/// Returns `None` if `text` is no address, and an error if this machine lacks its interface.
pub(super) fn parse(text: &str) -> Option<Result<SocketAddr, String>> {
    let Some((ip, zone)) = text.split_once('%') else {
        return Some(Ok(SocketAddr::new(text.parse().ok()?, 0)));
    };
    let ip = ip.parse().ok()?;
    Some(match interface_number(zone).or_else(|| zone.parse().ok()) {
        Some(index) => Ok(SocketAddrV6::new(ip, 0, 0, index).into()),
        None => Err(format!("no such network interface: {zone}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::interface_addresses;

    #[test]
    fn a_zone_is_the_name_or_the_number_of_an_interface() {
        let interface = interface_addresses().unwrap().remove(0);
        let wanted = format!("[fe80::1%{}]:0", interface.index).parse().unwrap();
        assert_eq!(parse(&format!("fe80::1%{}", interface.name)), Some(Ok(wanted)));
        assert_eq!(parse(&format!("fe80::1%{}", interface.index)), Some(Ok(wanted)));
        assert_eq!(parse("fe80::1%missing"), Some(Err("no such network interface: missing".to_owned())));
        assert_eq!(parse("10.0.0.1%1"), None);
        assert_eq!(parse("nas"), None);
    }
}
