//! Which program and version another agent runs, and what it therefore supports.

use std::fmt;

use agent_core::wire::{channel::SERVER_TAG, tags::BOARD_VERSION};

use crate::{
    feature::{Feature, Marker},
    product::CONSUL_VERSION,
};

/// How the gossip tag `build` ends on Lictor's servers. Agents of 0.1.0 need it, see [`Marker::NewerConsul`].
pub const BUILD_SUFFIX: &str = "+later";
/// The gossip tag of servers on which the service mesh is enabled.
pub const MESH_TAG: &str = "ft_mesh";

/// Major, minor and patch number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u16, pub u16, pub u16);

/// What is known about another agent. It is displayed as `lictor 0.2.0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    program: Program,
    /// One bit for each [`Marker`].
    markers: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Program {
    Lictor(Version),
    /// Firmware reports its version since 0.2.
    Board(Option<Version>),
    Consul(Version),
    Unknown,
}

impl Version {
    /// Parses a text such as `0.2.0`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.splitn(3, '.').map(|number| number.parse().ok());
        Some(Version(numbers.next()??, numbers.next()??, numbers.next()??))
    }

    /// Ignores a suffix, such as `+ent` or `dev`.
    fn parse_prefix(text: &str) -> Option<Self> {
        Version::parse(text.split(|letter: char| !letter.is_ascii_digit() && letter != '.').next()?)
    }
}

impl Peer {
    /// A member of a gossip pool. `tag` returns the value of one of its tags.
    pub fn from_tags<'a>(tag: impl Fn(&str) -> Option<&'a str>) -> Self {
        let build = tag("build").unwrap_or_default();
        let program = match (tag(BOARD_VERSION).filter(|version| !version.is_empty()), build.split_once(":lictor-")) {
            (Some(version), _) => Program::Board(Version::parse(version)),
            (None, Some((_, version))) => Version::parse_prefix(version).map_or(Program::Unknown, Program::Lictor),
            // Firmware of 0.1.0 has no other marker. Consul's agents always append a colon and their revision.
            (None, None) if build == CONSUL_VERSION => Program::Board(None),
            (None, None) => Version::parse_prefix(build).map_or(Program::Unknown, Program::Consul),
        };
        Peer { program, markers: 0 }
            .with(Marker::NewerConsul, build.ends_with(BUILD_SUFFIX))
            .with(Marker::Mesh, tag(MESH_TAG) == Some("1"))
            .with(Marker::BoardChannel, tag(SERVER_TAG) == Some("1"))
    }

    /// A remote board with this version in its heartbeat.
    pub fn remote_board(version: &str) -> Self {
        Peer { program: Program::Board(Version::parse(version)), markers: 0 }
    }

    /// The author of a list or an overview. Requests are forwarded, so only the reply says who that is. Replies of 0.1.0
    /// have an empty `version`, and `has_findings` is their [`Marker::Findings`].
    pub fn from_reply(version: &str, has_findings: bool) -> Self {
        let program = Version::parse(version).map_or(Program::Unknown, Program::Lictor);
        Peer { program, markers: 0 }.with(Marker::Findings, has_findings)
    }

    /// Whether this peer has a feature. An unknown version has none, unless a marker says so.
    pub fn supports(self, feature: Feature) -> bool {
        let is_marked = feature.marker.is_some_and(|marker| self.markers & (1 << marker as u8) != 0);
        let is_new_enough = match self.program {
            Program::Lictor(version) | Program::Board(Some(version)) => version >= feature.since,
            Program::Consul(version) => feature.since_consul.is_some_and(|since| version >= since),
            Program::Board(None) | Program::Unknown => false,
        };
        is_marked || (is_new_enough && feature.setting.is_none())
    }

    /// Whether it is a microcontroller.
    pub fn is_board(self) -> bool {
        matches!(self.program, Program::Board(_))
    }

    /// Its version of Lictor. `None` if it runs another program, or does not report one.
    pub fn version(self) -> Option<Version> {
        match self.program {
            Program::Lictor(version) => Some(version),
            Program::Board(version) => version,
            Program::Consul(_) | Program::Unknown => None,
        }
    }

    fn with(self, marker: Marker, is_set: bool) -> Self {
        Peer { markers: self.markers | (u8::from(is_set) << marker as u8), ..self }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}.{}", self.0, self.1, self.2)
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.program {
            Program::Lictor(version) | Program::Board(Some(version)) => write!(out, "lictor {version}"),
            Program::Consul(version) => write!(out, "Consul {version}"),
            Program::Board(None) => out.write_str("unknown (board firmware)"),
            Program::Unknown => out.write_str("unknown"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tags` has words such as `name=value`.
    fn peer(tags: &str) -> Peer {
        Peer::from_tags(|name| tags.split(' ').find_map(|tag| tag.strip_prefix(name)?.strip_prefix('=')))
    }

    #[test]
    fn tags_name_the_program_and_its_version() {
        for (tags, shown, is_board) in [
            ("build=1.8.7:lictor-0.1.0+later", "lictor 0.1.0", false),
            ("build=1.8.7:lictor-0.12.3", "lictor 0.12.3", false),
            ("build=1.8.7 lictor=0.2.0", "lictor 0.2.0", true),
            ("build=1.9.0:x lictor=0.3.0", "lictor 0.3.0", true),
            ("build=1.8.7", "unknown (board firmware)", true),
            ("build=1.8.7 lictor=0.2.0.\u{1b}", "unknown (board firmware)", true),
            ("build=1.8.7:", "Consul 1.8.7", false),
            ("build=1.15.2+ent:abc", "Consul 1.15.2", false),
            ("build=1.8.7:lictor-99999999999.0.0", "unknown", false),
            ("", "unknown", false),
        ] {
            assert_eq!((peer(tags).to_string().as_str(), peer(tags).is_board()), (shown, is_board), "{tags}");
        }
    }

    #[test]
    fn the_version_decides_and_markers_do_for_settings_and_the_first_releases() {
        let features = [Feature::TEMPLATED_POLICIES, Feature::REMOTE_BOARDS, Feature::MESH, Feature::BOARD_CHANNEL];
        for (tags, supported) in [
            ("build=1.8.7:lictor-0.1.0", [false, false, false, false]),
            ("build=1.8.7:lictor-0.1.0+later ft_mesh=1", [true, false, true, false]),
            ("build=1.8.7:lictor-0.2.0+later ft_board=1", [true, true, false, true]),
            ("build=1.8.7:lictor-0.10.0", [true, true, false, false]),
            ("build=1.9.17:abc", [false, false, false, false]),
            ("build=1.17.0:abc", [true, false, false, false]),
            ("build=2.0.1:abc", [true, false, false, false]),
            ("", [false, false, false, false]),
        ] {
            assert_eq!(features.map(|feature| peer(tags).supports(feature)), supported, "{tags}");
        }
    }

    #[test]
    fn a_reply_says_what_its_author_supports() {
        let supported = |peer: Peer| [Feature::FINDINGS, Feature::FINDINGS_REQUESTS].map(|it| peer.supports(it));
        assert_eq!(supported(Peer::from_reply("", false)), [false, false]);
        assert_eq!(supported(Peer::from_reply("", true)), [true, false]);
        assert_eq!(supported(Peer::from_reply(crate::product::VERSION, false)), [true, true]);
    }
}
