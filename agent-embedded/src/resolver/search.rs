//! The search domains of a network, in the form in which its DHCP server has sent them.

use super::Query;

/// The DHCP option with the network's domain as text (RFC 2132 §3.17). Some servers list several, with spaces between them.
const DOMAIN_NAME: u8 = 15;
/// The DHCP option with a list of compressed DNS names (RFC 3397).
const DOMAIN_SEARCH: u8 = 119;

/// The start of the DHCP option 15 or 119.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct SearchDomains {
    option: u8,
    len: u8,
    bytes: [u8; 96],
}

impl SearchDomains {
    /// No domain.
    pub const NONE: Self = SearchDomains { option: 0, len: 0, bytes: [0; _] };

    /// The DHCP options that have domains. The later one takes precedence.
    pub const OPTIONS: [u8; 2] = [DOMAIN_NAME, DOMAIN_SEARCH];

    /// The domains in the data of one of these options.
    pub fn new(option: u8, data: &[u8]) -> Self {
        let mut domains = SearchDomains { option, ..SearchDomains::NONE };
        let len = data.len().min(domains.bytes.len());
        domains.bytes[..len].copy_from_slice(&data[..len]);
        domains.len = len as u8;
        domains
    }

    /// Appends the domain with this `number` to the name of a query. `None`: there is no such domain.
    pub(super) fn push_to(&self, query: &mut Query, number: u8) -> Option<()> {
        let bytes = self.bytes.get(..self.len.into())?;
        if self.option == DOMAIN_NAME {
            // Some servers end the text with a zero.
            return query.push_labels(bytes.split(|byte| *byte <= b' ').nth(number.into())?);
        }
        let mut at = 0;
        for _ in 0..number {
            at = crate::mdns::end_of_name(bytes, at)?;
        }
        // Pointers may form a circle.
        for _ in bytes {
            match usize::from(*bytes.get(at)?) {
                0 => return Some(()),
                0xc0 => at = usize::from(*bytes.get(at + 1)?),
                len => {
                    query.push_label(bytes.get(at + 1..at + 1 + len)?)?;
                    at += 1 + len;
                }
            }
        }
        None
    }
}
