//! Services and checks that a board registers because of its settings, without code in its firmware.
//!
//! They follow each other in the image, in postcard's format, and are read one at a time.

use agent_core::{
    agent::{Command, CommandError},
    local::{CheckDef, ServiceDef},
    time::Duration,
};
use heapless::Vec;
use serde::{Deserialize, Serialize};

use crate::provision::NodeMeta;

/// Maximum number of tags, and of checks, that a service can have.
pub const MOST: usize = 4;

/// Something to register. New variants are added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "one is held at a time, and there is no heap")]
pub enum Registration<'a> {
    /// A service with its checks.
    #[serde(borrow)]
    Service(Service<'a>),
    /// A check of the node.
    Check(Check<'a>),
}

/// A service. Fields as in [`ServiceDef`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "keys of the same name")]
pub struct Service<'a> {
    pub id: &'a str,
    pub name: &'a str,
    pub address: &'a str,
    pub port: u16,
    #[serde(borrow)]
    pub tags: Vec<&'a str, MOST>,
    pub checks: Vec<Check<'a>, MOST>,
}

/// A check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check<'a> {
    /// Unique on this agent.
    pub id: &'a str,
    /// The name that people see.
    pub name: &'a str,
    /// How it is judged.
    pub kind: Kind<'a>,
    /// Seconds between two runs, or the TTL of a report.
    pub seconds: u32,
}

/// How a check is judged. New variants are added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind<'a> {
    /// The firmware reports on it.
    Ttl,
    /// Passing when a connection to `host:port` opens.
    Tcp(&'a str),
    /// Judged by the status of a GET request to this URL.
    Http(&'a str),
    /// The firmware's probe with this number.
    Probe(u8),
}

impl<'a> Registration<'a> {
    /// Writes it to the start of `out`, and returns the rest of `out`; `None` if there is no room.
    pub fn encode<'o>(&self, out: &'o mut [u8]) -> Option<&'o mut [u8]> {
        let len = postcard::to_slice(self, out).ok()?.len();
        out.get_mut(len..)
    }

    /// Reads the first one in `bytes`, and returns the bytes after it too; `None` if it is malformed.
    /// [`NodeMeta`] before it is skipped.
    pub fn decode(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        postcard::take_from_bytes(NodeMeta::split(bytes).1).ok()
    }

    /// The name to show in messages.
    pub fn name(&self) -> &'a str {
        match self {
            Registration::Service(service) => service.name,
            Registration::Check(check) => check.id,
        }
    }

    /// Passes the command that registers it to `command`.
    ///
    /// # Errors
    /// The agent's refusal.
    pub fn register<T>(&self, command: impl FnOnce(Command<'_>) -> Result<T, CommandError>) -> Result<T, CommandError> {
        match self {
            Registration::Check(check) => command(Command::RegisterCheck(&check.definition())),
            Registration::Service(service) => {
                let checks: Vec<CheckDef<'_>, MOST> = service.checks.iter().map(Check::definition).collect();
                let Service { id, name, address, port, tags, .. } = service;
                command(Command::Register(&ServiceDef {
                    id,
                    address,
                    tags,
                    checks: &checks,
                    ..ServiceDef::new(name, *port)
                }))
            }
        }
    }
}

/// Passes the commands that register all of `registrations` to `command`. For each refusal, calls `refuse` with the
/// name and the reason. The others are registered all the same.
pub fn register_all<T>(
    registrations: &[u8],
    mut command: impl FnMut(Command<'_>) -> Result<T, CommandError>,
    mut refuse: impl FnMut(&str, &str),
) {
    let (_, mut registrations) = NodeMeta::split(registrations);
    while !registrations.is_empty() {
        let Some((registration, rest)) = Registration::decode(registrations) else {
            return refuse("the rest", "written by a newer program: update this firmware");
        };
        if let Err(why) = registration.register(&mut command) {
            let why = match why {
                CommandError::Full(what) | CommandError::Invalid(what) => what,
                CommandError::Unknown => "unknown service",
                CommandError::Leaving => "the agent leaves",
            };
            refuse(registration.name(), why);
        }
        registrations = rest;
    }
}

impl<'a> Check<'a> {
    fn definition(&self) -> CheckDef<'a> {
        let every = Duration::from_secs(self.seconds.into());
        let check = match self.kind {
            Kind::Ttl => CheckDef::ttl(self.id, every),
            Kind::Tcp(target) => CheckDef::tcp(self.id, target, every),
            Kind::Http(url) => CheckDef::http(self.id, url, every),
            Kind::Probe(number) => CheckDef::host(self.id, number.into(), every),
        };
        CheckDef { name: self.name, ..check }
    }
}

#[cfg(test)]
mod tests {
    use std::{string::String, vec::Vec as List};

    use agent_core::{
        agent::{Agent, Output},
        local::CheckKind,
        time::Instant,
    };
    use proptest::{prelude::*, sample::Index};

    use super::*;
    use crate::{
        identity::Identity,
        provision::{MAX_IMAGE, Settings},
    };

    fn service() -> Registration<'static> {
        let check = |id, kind| Check { id, name: "", kind, seconds: 10 };
        let checks =
            [check("alive", Kind::Ttl), check("door", Kind::Tcp("10.0.0.9:80")), check("heat", Kind::Probe(1))];
        let tags = ["north"].into_iter().collect();
        let checks = checks.into_iter().collect();
        Registration::Service(Service { name: "web", port: 80, tags, checks, ..Service::default() })
    }

    #[test]
    fn registrations_are_read_back_in_order() {
        let node =
            Registration::Check(Check { id: "up", name: "Up", kind: Kind::Http("http://10.0.0.9/"), seconds: 60 });
        let mut out = [0; 256];
        let rest = service().encode(&mut out).unwrap();
        let free = node.encode(rest).unwrap().len();
        let written = &out[..out.len() - free];
        let (first, rest) = Registration::decode(written).unwrap();
        let (second, rest) = Registration::decode(rest).unwrap();
        assert_eq!((first, second, rest), (service(), node, &[][..]));
        assert!(Registration::decode(rest).is_none());
        assert!((0..40).all(|room| service().encode(&mut [0; 40][..room]).is_none()), "no room");
    }

    #[test]
    fn the_format_stays() {
        let mut out = [0; 64];
        let free = service().encode(&mut out).unwrap().len();
        assert_eq!(
            out[..64 - free],
            *b"\x00\x00\x03web\x00\x50\x01\x05north\x03\x05alive\x00\x00\x0a\x04door\x00\x01\x0b10.0.0.9:80\x0a\x04heat\x00\x03\x01\x0a"
        );
    }

    #[test]
    fn a_service_is_registered_with_all_its_fields() {
        let ticket = service().register(|command| {
            let Command::Register(service) = command else { panic!("{command:?}") };
            assert_eq!(
                (service.name, service.port, service.tags, service.checks.len()),
                ("web", 80, &["north"][..], 3)
            );
            assert_eq!(service.checks[0].kind, CheckKind::Ttl { ttl: Duration::from_secs(10) });
            Ok(())
        });
        assert_eq!(ticket, Ok(()));
    }

    agent_core::lictor_memory! {
        struct Memory { members: 4, services: 2, checks: 4, connections: 2, queries: 1 }
    }

    /// Starts an agent whose settings register `bytes`, and lets an hour pass, in which the checks run. Returns how
    /// many services and checks it has, and what was refused and why.
    fn run(bytes: &[u8]) -> (usize, List<String>) {
        let mut page = [0; MAX_IMAGE];
        let len = Settings { registrations: bytes, ..Settings::default() }.encode(&mut page).unwrap();
        let Ok(settings) = Settings::decode(&page[..len]) else { return (0, ["the metadata".into()].into()) };
        let identity = Identity::new(&settings, [2; 6], [10, 0, 2, 15].into()).unwrap();
        let (tags, seeds) = (identity.tags(), identity.seeds());
        let (config, mut memory) = (identity.config(&tags, &seeds), std::boxed::Box::new(Memory::new()));
        let mut agent = Agent::new(&config, memory.regions(), [7; 32], Instant::ZERO).unwrap();
        let mut refused = List::new();
        let command = |command: Command<'_>| agent.command(Instant::ZERO, command);
        register_all(settings.registrations, command, |name, why| refused.push(std::format!("{name}: {why}")));
        let mut out = [0; agent_core::pool::MAX_DATAGRAM];
        for minute in 0..60 {
            agent.handle_timeout(Instant::ZERO + Duration::from_secs(60 * minute));
            let ends = (0..1000).any(|_| matches!(agent.poll_output(&mut out), Output::Wait { .. }));
            assert!(ends, "work without end");
        }
        (agent.local().services().count() + agent.local().checks().count(), refused)
    }

    /// A service with three checks, and a check of the node.
    fn several() -> List<u8> {
        let node = Registration::Check(Check { id: "up", name: "", kind: Kind::Tcp("10.0.0.9:22"), seconds: 60 });
        let mut out = [0; 256];
        let free = node.encode(service().encode(&mut out).unwrap()).unwrap().len();
        out[..256 - free].to_vec()
    }

    #[test]
    fn a_refusal_does_not_affect_other_registrations() {
        assert_eq!(run(&several()), (5, List::new()));
        let meta = b"\x02\x04\x01a\x01b";
        assert_eq!([run(meta), run(&[meta, &several()[..]].concat())], [(0, List::new()), (5, List::new())]);
        let nameless = Registration::Service(Service::default());
        let mut out = [0; 8];
        let free = nameless.encode(&mut out).unwrap().len();
        let (kept, refused) = run(&[&out[..8 - free], &several(), &[9]].concat());
        let wanted = [": Missing service name", "the rest: written by a newer program: update this firmware"];
        assert_eq!((kept, refused), (5, wanted.map(String::from).to_vec()));
    }

    proptest! {
        /// With arbitrary content in a valid page, the agent works, and the content is either registered or reported as
        /// refused.
        #[test]
        fn odd_registrations_are_survived(
            changes in proptest::collection::vec((any::<Index>(), any::<u8>()), 0..4),
            end in any::<Index>(),
            noise in proptest::collection::vec(any::<u8>(), 0..200),
        ) {
            let mut bytes = several();
            for (place, byte) in changes {
                let place = place.index(bytes.len());
                bytes[place] = byte;
            }
            bytes.truncate(1 + end.index(bytes.len()));
            for bytes in [&bytes, &[&bytes[..], &noise].concat(), &noise] {
                let (kept, refused) = run(bytes);
                prop_assert!(NodeMeta::split(bytes).1.is_empty() || kept + refused.len() > 0);
            }
        }
    }
}
