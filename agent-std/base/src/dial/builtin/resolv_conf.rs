//! `resolv.conf(5)`, with the limits and defaults of glibc. Like there, what is unknown or invalid is skipped.

use std::{
    io::{self, BufRead},
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use hickory_proto::rr::Name;

use crate::dial::{files, literal};

const PORT: u16 = 53;
const MAX_SERVERS: usize = 3;
const MAX_NDOTS: usize = 15;
const MAX_TIMEOUT_SECONDS: usize = 30;
const MAX_ATTEMPTS: usize = 5;

#[derive(Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "each is an option of the file")]
pub(super) struct Config {
    /// Never empty.
    pub servers: Vec<SocketAddr>,
    /// Domains without a final dot.
    search: Vec<String>,
    /// A name with this many dots is first tried without the search list.
    ndots: usize,
    /// For one query to one server.
    pub timeout: Duration,
    /// Rounds over all servers.
    pub attempts: usize,
    rotates: bool,
    pub uses_tcp: bool,
    pub uses_edns: bool,
    pub asks_in_parallel: bool,
    pub asks_for_ipv6: bool,
}

impl Config {
    /// Reads the file. Without a search list, the domain of this machine's `host_name` is searched.
    pub fn read(file: &mut dyn BufRead, host_name: &str) -> io::Result<Self> {
        let mut config = Config {
            servers: Vec::new(),
            search: domains(host_name.splitn(2, '.').skip(1)),
            ndots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
            rotates: false,
            uses_tcp: false,
            uses_edns: false,
            asks_in_parallel: true,
            asks_for_ipv6: true,
        };
        files::for_each_line(file, |line| config.read_line(line))?;
        if config.servers.is_empty() {
            config.servers.push((Ipv4Addr::LOCALHOST, PORT).into());
        }
        Ok(config)
    }

    /// With `options rotate`, lets another server be the first in each turn.
    pub fn rotate(&mut self, turn: usize) {
        let first = if self.rotates { turn % self.servers.len() } else { 0 };
        self.servers.rotate_left(first);
    }

    /// Returns the names to try for `host`, in their order. Those that DNS cannot carry are left out.
    pub fn names_for(&self, host: &str) -> Vec<Name> {
        let name = |text: &str| Name::from_labels(text.split('.').map(str::as_bytes)).ok();
        if let Some(absolute) = host.strip_suffix('.') {
            return Vec::from_iter(name(absolute));
        }
        let mut names = Vec::from_iter(self.search.iter().map(|domain| format!("{host}.{domain}")));
        let position = if host.matches('.').count() >= self.ndots { 0 } else { names.len() };
        names.insert(position, host.to_owned());
        names.iter().filter_map(|text| name(text)).collect()
    }

    fn read_line(&mut self, line: &str) {
        let mut words = line.split_ascii_whitespace().peekable();
        let (Some(keyword), Some(&first)) = (words.next(), words.peek()) else { return };
        match keyword {
            "nameserver" if self.servers.len() < MAX_SERVERS => {
                if let Some(Ok(mut server)) = literal::parse(first) {
                    server.set_port(PORT);
                    self.servers.push(server);
                }
            }
            "domain" => self.search = domains(words.take(1)),
            "search" => self.search = domains(words),
            "options" => words.for_each(|option| self.read_option(option)),
            _ => {}
        }
    }

    fn read_option(&mut self, option: &str) {
        let (name, number) = option.split_once(':').unwrap_or((option, ""));
        match (name, number.parse::<usize>()) {
            ("ndots", Ok(dots)) => self.ndots = dots.min(MAX_NDOTS),
            ("timeout", Ok(seconds)) => {
                self.timeout = Duration::from_secs(seconds.clamp(1, MAX_TIMEOUT_SECONDS) as u64)
            }
            ("attempts", Ok(attempts)) => self.attempts = attempts.clamp(1, MAX_ATTEMPTS),
            ("rotate", _) => self.rotates = true,
            ("edns0", _) => self.uses_edns = true,
            ("use-vc", _) => self.uses_tcp = true,
            ("single-request" | "single-request-reopen", _) => self.asks_in_parallel = false,
            ("no-aaaa", _) => self.asks_for_ipv6 = false,
            _ => {}
        }
    }
}

/// systemd writes `search .` for an empty list.
fn domains<'a>(words: impl Iterator<Item = &'a str>) -> Vec<String> {
    words.map(|domain| domain.trim_matches('.').to_owned()).filter(|domain| !domain.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(text: &str) -> Config {
        Config::read(&mut text.as_bytes(), "pi.home.test").unwrap()
    }

    fn names(text: &str, host: &str) -> String {
        Vec::from_iter(read(text).names_for(host).iter().map(Name::to_ascii)).join(" ")
    }

    #[test]
    fn an_empty_file_means_this_machine() {
        let config = read("");
        assert_eq!(config.servers, ["127.0.0.1:53".parse().unwrap()]);
        assert_eq!((config.timeout.as_secs(), config.attempts), (5, 2));
        assert_eq!(names("", "nas"), "nas.home.test. nas.");
        assert_eq!(Config::read(&mut io::empty(), "pi").unwrap().names_for("nas").len(), 1);
    }

    #[test]
    fn the_first_three_valid_servers_count() {
        let config = read(
            "\u{feff}nameserver 10.0.0.1\r\n#nameserver 10.0.0.8\n; nameserver 10.0.0.9\nnameserver\nnameserver router\n\
             nameserver fe80::1%missing\n  nameserver\tfe80::1%7 # router\nnameserver ::1;own\nnameserver 10.0.0.4",
        );
        assert_eq!(config.servers, ["10.0.0.1:53", "[fe80::1%7]:53", "[::1]:53"].map(|text| text.parse().unwrap()));
    }

    #[test]
    fn options_add_up_within_their_limits() {
        let config =
            read("options timeout:99 attempts:0 edns0 ndots:x\r\noptions rotate use-vc single-request no-aaaa");
        let wanted = Config {
            timeout: Duration::from_secs(30),
            attempts: 1,
            rotates: true,
            uses_tcp: true,
            uses_edns: true,
            asks_in_parallel: false,
            asks_for_ipv6: false,
            ..read("")
        };
        assert_eq!(config, wanted);
    }

    #[test]
    fn servers_only_take_turns_with_rotate() {
        for (options, turn, first) in [("", 1, "[::1]:53"), ("rotate", 1, "[::2]:53"), ("rotate", 2, "[::1]:53")] {
            let mut config = read(&format!("nameserver ::1\nnameserver ::2\noptions {options}"));
            config.rotate(turn);
            assert_eq!(config.servers[0].to_string(), first);
        }
    }

    #[test]
    fn ndots_decides_whether_the_search_list_comes_first() {
        for (text, host, wanted) in [
            ("search a b.", "nas", "nas.a. nas.b. nas."),
            ("search a b", "db.site", "db.site. db.site.a. db.site.b."),
            ("search a\noptions ndots:5", "db.site", "db.site.a. db.site."),
            ("search a\noptions ndots:0", "nas", "nas. nas.a."),
            ("search a", "nas.", "nas."),
            ("search a b\ndomain c d", "nas", "nas.c. nas."),
            ("domain c\nsearch a # b\nsearch", "nas", "nas.a. nas."),
            ("search .", "nas", "nas."),
            ("search a..b c", "nas", "nas.c. nas."),
            ("search a", "a..b", ""),
            ("search a", "", ""),
            ("search a", ".", ""),
        ] {
            assert_eq!(names(text, host), wanted, "{text}: {host}");
        }
        let longest = vec!["a".repeat(62); 4].join(".");
        assert_eq!(names("search lan", &longest), format!("{longest}."));
    }

    proptest! {
        #[test]
        fn every_file_gives_usable_settings(
            text in "((nameserver|search|domain|options|.{0,3})( (::1|ndots:|timeout:|attempts:)?[0-9.%a#]{0,22}){0,3}\r?\n){0,8}",
            host in ".{0,80}",
        ) {
            let config = read(&text);
            prop_assert!((1..=MAX_SERVERS).contains(&config.servers.len()));
            prop_assert!((1..=MAX_ATTEMPTS).contains(&config.attempts));
            prop_assert!((1..=30).contains(&config.timeout.as_secs()));
            prop_assert!(config.names_for(&host).len() <= config.search.len() + 1);
        }
    }
}
