//! Parses the name in a question: which node, service or other thing it asks for (dns.md §1 and §4).

use super::Rules;
use crate::{
    net::{self, IpAddr},
    wire::{
        dns::{Rcode, rtype},
        ip,
    },
};

/// Longest name as text: 255 bytes on the wire are 254 with a dot before each label.
const MAX_TEXT: usize = 254;

/// What is looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    // This variant is the first so that `Lookup::SERVERS` is all zero bits, which take no flash.
    /// The servers of this datacenter: NS records.
    Servers,
    /// A node by name (RPC `Catalog.NodeServices`).
    Node,
    /// Instances of a service, perhaps with a tag (RPC `Health.ServiceNodes`).
    Service,
    /// Mesh proxies of a service (`Health.ServiceNodes` with `Connect`).
    Connect,
    /// Ingress gateways of a service (`Health.ServiceNodes` with `Ingress`).
    Ingress,
    /// A prepared query by name or id (RPC `PreparedQuery.Execute`).
    Query,
    /// The node that has the address [`Lookup::address`], or else the service that has it.
    Reverse,
    /// The addresses of a host outside our zones that an alias leads to.
    #[cfg(feature = "recursors")]
    Host,
}

/// Keywords that say what the labels before them mean. `None` stands for an address.
const WORDS: [(&str, Option<Kind>); 6] = [
    ("node", Some(Kind::Node)),
    ("service", Some(Kind::Service)),
    ("connect", Some(Kind::Connect)),
    ("ingress", Some(Kind::Ingress)),
    ("query", Some(Kind::Query)),
    ("addr", None),
];

/// One look-up: what a [`Directory`](super::Directory) is asked for. Owned, about 300 bytes.
#[derive(Clone)]
#[cfg_attr(target_pointer_width = "32", repr(C))] // hot fields first, for Thumb's short load offsets
pub struct Lookup {
    kind: Kind,
    name: Span,
    tag: Span,
    datacenter: Span,
    #[cfg(feature = "sites")]
    site: Span,
    address: Option<IpAddr>,
    /// The whole name in lower case, with a dot before each label; ASCII only.
    text: [u8; MAX_TEXT],
}

/// Where a name belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// Outside our zones, or not a valid name inside them. Contains the response code.
    Nowhere(Rcode),
    /// Below `arpa`, with a complete address: to be looked up.
    Arpa,
    /// In our zone, `<hex>.addr`. The look-up has the address, if the number of digits is right for one. Its name is
    /// everything before the zone.
    Addr,
    /// In our zone: to be looked up.
    Zone,
}

impl Lookup {
    /// The servers of this datacenter.
    pub(super) const SERVERS: Self = Lookup {
        text: [0; MAX_TEXT],
        kind: Kind::Servers,
        name: NONE,
        tag: NONE,
        datacenter: NONE,
        #[cfg(feature = "sites")]
        site: NONE,
        address: None,
    };

    /// The instances of a service in this datacenter. `None`: no DNS label is like its name.
    pub(crate) fn of_service(name: &str) -> Option<Self> {
        let is_label =
            (1..=63).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'.');
        let mut lookup =
            Lookup { kind: Kind::Service, name: Span { start: 0, end: name.len() as u8 }, ..Self::SERVERS };
        lookup.text.iter_mut().zip(name.bytes()).for_each(|(place, byte)| *place = byte.to_ascii_lowercase());
        is_label.then_some(lookup)
    }

    /// What is looked up.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Name of the node, service or query, in lower case. Names in the catalog match without regard to case.
    pub fn name(&self) -> &str {
        self.part(self.name)
    }

    /// Tag that the instances must have, in lower case; empty: any.
    pub fn tag(&self) -> &str {
        self.part(self.tag)
    }

    /// Datacenter given in the name, in lower case; empty: this one.
    pub fn datacenter(&self) -> &str {
        self.part(self.datacenter)
    }

    /// Site at which the instances must be, in lower case; empty: any. It is always empty without the feature `sites`.
    pub fn site(&self) -> &str {
        #[cfg(feature = "sites")]
        return self.part(self.site);
        #[cfg(not(feature = "sites"))]
        ""
    }

    /// The address of a reverse look-up.
    pub fn address(&self) -> Option<IpAddr> {
        self.address
    }

    fn part(&self, span: Span) -> &str {
        let bytes = self.text.get(usize::from(span.start)..usize::from(span.end)).unwrap_or(&[]);
        core::str::from_utf8(bytes).unwrap_or("")
    }

    /// Turns [`Lookup::SERVERS`] into the look-up for `name`, which is in wire form, and the record type `rtype`.
    #[inline(never)]
    pub(super) fn read(&mut self, rules: &Rules<'_>, name: &[u8], rtype: u16) -> Scope {
        let (mut len, mut label, mut odd) = (0, 0, false);
        for (slot, &byte) in self.text.iter_mut().zip(name) {
            if label != 0 {
                label -= 1;
                // No name in the catalog matches a label with a dot, a backslash or a character outside printable
                // ASCII.
                let is_odd = !byte.is_ascii_graphic() || matches!(byte, b'.' | b'\\');
                odd |= is_odd;
                *slot = if is_odd { b'?' } else { byte.to_ascii_lowercase() };
            } else if byte != 0 {
                (*slot, label) = (b'.', byte);
            } else {
                break;
            }
            len += 1;
        }
        let text = &self.text[..len];
        let Some(before) = before_zone(text, rules.domain).or_else(|| before_zone(text, rules.alt_domain)) else {
            let Some(reversed) = before_zone(text, "arpa") else { return Scope::Nowhere(Rcode::Refused) };
            self.address = reverse(reversed).filter(|_| !odd);
            (self.kind, self.name) = (Kind::Reverse, Span::of(1, len));
            return if self.address.is_some() { Scope::Arpa } else { Scope::Nowhere(Rcode::ServFail) };
        };
        let len = before.len();
        match rtype {
            rtype::SOA | rtype::NS => Scope::Zone,
            rtype::AXFR => Scope::Nowhere(Rcode::NotImp),
            _ if odd => Scope::Nowhere(Rcode::NxDomain),
            #[cfg(feature = "sites")]
            _ => {
                self.inside(len, rtype).or_else(|| self.at_site(len, rtype)).unwrap_or(Scope::Nowhere(Rcode::NxDomain))
            }
            #[cfg(not(feature = "sites"))]
            _ => self.inside(len, rtype).unwrap_or(Scope::Nowhere(Rcode::NxDomain)),
        }
    }

    /// Reads the name of a service that is followed by `SITE.site`, and perhaps by pairs such as `NAME.dc`. It is only tried
    /// for names that mean nothing to Consul.
    #[cfg(feature = "sites")]
    fn at_site(&mut self, whole: usize, rtype: u16) -> Option<Scope> {
        let (end, datacenter) = without_pairs(&self.text[..whole])?;
        let before = before_zone(&self.text[..end], "site")?;
        let dot = last_dot(before)?;
        let site = Span::of(dot + 1, before.len());
        let scope = self.inside(dot, rtype)?;
        let is_service = scope == Scope::Zone && self.kind == Kind::Service && self.datacenter().is_empty();
        self.site = site;
        self.datacenter = datacenter;
        is_service.then_some(scope)
    }

    /// Turns the result of [`Self::read`] for a name outside our zones into the look-up of a host. `wire` is the length
    /// of the name's wire form.
    #[cfg(feature = "recursors")]
    pub(super) fn be_host(&mut self, wire: usize) {
        (self.kind, self.name) = (Kind::Host, Span::of(1, wire.saturating_sub(1)));
    }

    /// Reads a name in our zone, of which the first `end` bytes stand before the zone. Returns `None` if it is not a
    /// valid name.
    fn inside(&mut self, whole: usize, rtype: u16) -> Option<Scope> {
        let (end, datacenter) = without_pairs(&self.text[..whole])?;
        let text = &self.text[..end];
        // The keyword is the last label, or the last but one if a datacenter follows it.
        let mut after = end;
        let (kind, len) = loop {
            let dot = last_dot(&text[..after])?;
            let label = &text[dot + 1..after];
            if let Some(&(_, kind)) = WORDS.iter().find(|(word, _)| word.as_bytes() == label) {
                break (kind, dot);
            }
            // RFC 2782 names need no keyword `service`.
            if rtype == rtype::SRV && label.starts_with(b"_") {
                break (Some(Kind::Service), after);
            }
            if after != whole {
                return None;
            }
            after = dot;
        };
        let last = last_dot(&text[..len])?;
        let Some(kind) = kind else {
            // 8 digits are an IPv4 address, and 32 an IPv6 address. With one digit more, the name is invalid. Names of
            // other lengths are valid, but have no address.
            self.name = Span::of(1, whole);
            return match len {
                _ if last != 0 => None,
                9 | 10 | 33 | 34 => {
                    self.address = Some(hex(&mut text[1..len].iter())?);
                    Some(Scope::Addr)
                }
                _ => Some(Scope::Addr),
            };
        };
        self.kind = kind;
        self.datacenter = if end == whole { Span::of(after + 1, end) } else { datacenter };
        self.name = Span::of(last + 1, len);
        match kind {
            // `_name._protocol`, as in Consul since 1.14.
            Kind::Query if last > 0 && text.starts_with(b"._") && text[last..len].starts_with(b"._") => {
                self.name = Span::of(2, last);
            }
            Kind::Node | Kind::Query => self.name = Span::of(1, len),
            // `_name._tag`, where the tag `tcp` means none.
            Kind::Service
                if text[..last].starts_with(b"._")
                    && text[last..len].starts_with(b"._")
                    && last_dot(&text[..last]) == Some(0) =>
            {
                self.name = Span::of(2, last);
                if &text[last..len] != b"._tcp" {
                    self.tag = Span::of(last + 2, len);
                }
            }
            Kind::Service => self.tag = Span::of(1, last),
            _ => {}
        }
        (self.name.start < self.name.end).then_some(Scope::Zone)
    }
}

impl PartialEq for Lookup {
    fn eq(&self, other: &Self) -> bool {
        let parts = |lookup: &Self| (lookup.kind, lookup.address);
        parts(self) == parts(other)
            && self.name() == other.name()
            && self.tag() == other.tag()
            && self.datacenter() == other.datacenter()
            && self.site() == other.site()
    }
}

impl Eq for Lookup {}

impl core::fmt::Debug for Lookup {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Lookup")
            .field("kind", &self.kind)
            .field("name", &self.name())
            .field("tag", &self.tag())
            .field("datacenter", &self.datacenter())
            .field("site", &self.site())
            .field("address", &self.address)
            .finish()
    }
}

/// Reads the pairs of labels at the end of a name, which Consul has since 1.14: `NAME.dc`, `default.ns` and `default.ap`.
/// Returns the length of the rest, and the datacenter. `None`: it has another namespace or partition, or two datacenters.
fn without_pairs(mut name: &[u8]) -> Option<(usize, Span)> {
    let mut datacenter = NONE;
    while let [before @ .., b'.', first, second] = name
        && matches!(&[*first, *second], b"dc" | b"ns" | b"ap")
        && let Some((rest, [_, value @ ..])) = last_dot(before).and_then(|dot| before.split_at_checked(dot))
        // In `web.service.dc`, the last label is the datacenter.
        && !value.starts_with(b"_")
        && WORDS.iter().all(|(word, _)| word.as_bytes() != value)
    {
        if *first == b'd' && datacenter.end == 0 {
            datacenter = Span::of(rest.len() + 1, before.len());
        } else if *first == b'd' || value != b"default" {
            return None;
        }
        name = rest;
    }
    Some((name.len(), datacenter))
}

/// Offset of the dot before the last label.
fn last_dot(name: &[u8]) -> Option<usize> {
    name.iter().rposition(|&byte| byte == b'.')
}

/// The part of `name` before `.zone`.
fn before_zone<'n>(name: &'n [u8], zone: &str) -> Option<&'n [u8]> {
    let (before, end) = name.split_at(name.len().checked_sub(zone.len() + 1)?);
    (end[0] == b'.' && end[1..].eq_ignore_ascii_case(zone.as_bytes())).then_some(before)
}

/// The address in `.4.3.2.1.in-addr`, or in 32 hexadecimal digits followed by `.ip6`.
fn reverse(name: &[u8]) -> Option<IpAddr> {
    if let Some(bytes) = before_zone(name, "in-addr") {
        let text = core::str::from_utf8(bytes.get(1..)?).ok()?;
        let v4 = net::v4(ip::parse(text)?)?;
        return Some(IpAddr::V4(u32::from(v4).swap_bytes().into()));
    }
    // 64 bytes are 32 labels of one digit, each after its dot.
    let nibbles = before_zone(name, "ip6").filter(|nibbles| nibbles.len() == 64)?;
    hex(&mut nibbles.iter().rev().filter(|&&byte| byte != b'.'))
}

/// Reads an address of 8 or 32 hexadecimal digits.
fn hex(digits: &mut dyn Iterator<Item = &u8>) -> Option<IpAddr> {
    let (mut bytes, mut count) = ([0; 16], 0);
    for &digit in digits {
        let byte: &mut u8 = bytes.get_mut(count / 2)?;
        *byte = *byte << 4 | char::from(digit).to_digit(16)? as u8;
        count += 1;
    }
    match (count, bytes) {
        (8, [a, b, c, d, ..]) => Some([a, b, c, d].into()),
        (32, _) => net::from_bytes(&bytes),
        _ => None,
    }
}

/// Part of a name's text, as byte offsets. It is empty if `end` is less than `start`.
#[derive(Clone, Copy)]
struct Span {
    start: u8,
    end: u8,
}

/// No part at all.
const NONE: Span = Span { start: 0, end: 0 };

impl Span {
    /// Offsets into a text of less than 256 bytes.
    fn of(start: usize, end: usize) -> Self {
        Span { start: start as u8, end: end as u8 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::dns::WireName;

    const RULES: Rules<'_> = Rules { alt_domain: "alt.example", ..Rules::new("consul", "dc1") };

    fn locate(name: &str, rtype: u16) -> (Scope, Lookup) {
        let mut lookup = Lookup::SERVERS;
        let wire = WireName::new(&[name][usize::from(name.is_empty())..]).unwrap();
        (lookup.read(&RULES, wire.as_bytes(), rtype), lookup)
    }

    fn lookup(name: &str, rtype: u16) -> Option<(Kind, String, String, String)> {
        match locate(name, rtype) {
            (Scope::Zone, l) => Some((l.kind(), l.name().into(), l.tag().into(), l.datacenter().into())),
            _ => None,
        }
    }

    #[test]
    fn other_tenants_and_peers_do_not_exist() {
        for more in ["team.ns", "team.ap", "a.peer", "a.dc.b.dc", "a.b.dc", "default.ns.dc1"] {
            assert_eq!(lookup(&std::format!("web.service.{more}.consul"), rtype::A), None, "{more}");
        }
    }

    #[test]
    #[cfg(feature = "sites")]
    fn a_site_follows_the_name_of_a_service() {
        let read = |name: &str, rtype| match locate(name, rtype) {
            (Scope::Zone, it) => Some([it.name(), it.tag(), it.site(), it.datacenter()].join("/")),
            _ => None,
        };
        for (name, expected) in [
            ("web.service.Acme.site.consul", Some("web//acme/")),
            ("v1.web.service.acme.site.dc2.dc.consul", Some("web/v1/acme/dc2")),
            ("web.service.site.site.consul", Some("web//site/")),
            ("web.service.dc.site.consul", Some("web//dc/")),
            // These have a meaning in Consul: a datacenter, a tag, and a node.
            ("web.service.site.consul", Some("web///site")),
            ("acme.site.web.service.consul", Some("web/acme.site//")),
            ("web.service.node.site.consul", Some("web.service///site")),
            ("web.service.dc2.acme.site.consul", None),
            ("web.service.a.site.b.site.consul", None),
            ("oven.node.acme.site.consul", None),
            ("near.query.acme.site.consul", None),
            ("0a060209.addr.acme.site.consul", None),
            ("acme.site.consul", None),
        ] {
            assert_eq!(read(name, rtype::A).as_deref(), expected, "{name}");
        }
        assert_eq!(read("_web._tcp.service.acme.site.consul", rtype::SRV).as_deref(), Some("web//acme/"));
        assert_eq!(read("_web._tcp.acme.site.consul", rtype::SRV).as_deref(), Some("web//acme/"));
    }

    #[test]
    fn every_form_of_the_spec() {
        use Kind::*;
        for (name, kind, wanted, tag, dc) in [
            ("n1.node.consul", Node, "n1", "", ""),
            ("N1.Node.DC2.Consul.", Node, "n1", "", "dc2"),
            ("dn.dots.x.node.consul", Node, "dn.dots.x", "", ""),
            ("n1.node.alt.example", Node, "n1", "", ""),
            ("web.service.consul", Service, "web", "", ""),
            ("v1.2.web.service.dc2.consul", Service, "web", "v1.2", "dc2"),
            ("_web._tcp.service.consul", Service, "web", "", ""),
            ("_web._udp.service.consul", Service, "web", "udp", ""),
            ("v1.web.service.dc2.dc.consul", Service, "web", "v1", "dc2"),
            ("web.service.default.ns.default.ap.dc2.dc.consul", Service, "web", "", "dc2"),
            ("web.service.default.ns.consul", Service, "web", "", ""),
            ("n1.node.dc2.dc.consul", Node, "n1", "", "dc2"),
            ("web.service.dc.consul", Service, "web", "", "dc"),
            ("web.service.dc.dc.consul", Service, "web", "", "dc"),
            ("_near.web._tcp.query.dc2.dc.consul", Query, "near.web", "", "dc2"),
            ("_web.query.consul", Query, "_web", "", ""),
            ("_a._b._c.service.consul", Service, "_c", "_a._b", ""),
            ("q.with.dots.query.consul", Query, "q.with.dots", "", ""),
            ("web.connect.consul", Connect, "web", "", ""),
            ("x.web.ingress.consul", Ingress, "web", "", ""),
            ("x.service.node.consul", Node, "x.service", "", ""),
            ("node.service.consul", Service, "node", "", ""),
        ] {
            let expected = Some((kind, wanted.to_string(), tag.to_string(), dc.to_string()));
            assert_eq!(lookup(name, rtype::A), expected, "{name}");
        }
        let short = Some((Service, "web".to_string(), "amqp".to_string(), "dc2".to_string()));
        assert_eq!(lookup("_web._amqp.dc2.consul", rtype::SRV), short);
        assert_eq!(lookup("_web._amqp.dc2.consul", rtype::A), None);
    }

    #[test]
    fn invalid_names_and_names_outside_our_zones() {
        for name in [
            "consul",
            "foo.consul",
            "service.consul",
            "node.consul",
            "x.service.a.b.consul",
            "ns.consul",
            "12345678.x.addr.consul",
            "zzzzzzzz.addr.consul",
            "+1234567.addr.consul",
            "123456789.addr.consul",
            "alt.example",
        ] {
            assert_eq!(locate(name, rtype::A).0, Scope::Nowhere(Rcode::NxDomain), "{name}");
        }
        for name in ["example.com", "consul.example.com", "xconsul", "", "example", "n.node.example"] {
            assert_eq!(locate(name, rtype::A).0, Scope::Nowhere(Rcode::Refused), "{name}");
        }
    }

    #[test]
    fn addresses_in_names() {
        let addr = |name: &str| match locate(name, rtype::A) {
            (Scope::Addr, lookup) => lookup.address().map(|ip| ip.to_string()),
            _ => panic!("{name}"),
        };
        assert_eq!(addr("0a060209.addr.dc1.consul").unwrap(), "10.6.2.9");
        assert_eq!(addr("fd000000000000000000000000000001.addr.consul").unwrap(), "fd00::1");
        assert_eq!(addr("1234.addr.consul"), None);
        let reverse = |name: &str| match locate(name, rtype::PTR) {
            (Scope::Arpa, lookup) => lookup.address().map(|ip| ip.to_string()),
            (Scope::Nowhere(Rcode::ServFail), _) => None,
            _ => panic!("{name}"),
        };
        assert_eq!(reverse("99.77.66.10.in-addr.arpa").unwrap(), "10.66.77.99");
        let v6 = "6.6.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa";
        assert_eq!(reverse(v6).unwrap(), "fd00::66");
        for odd in ["arpa", "in-addr.arpa", "1.2.3.in-addr.arpa", "1.2.3.4.5.in-addr.arpa", "+1.2.3.4.in-addr.arpa"] {
            assert_eq!(reverse(odd), None, "{odd}");
        }
    }
}
