//! Why a board could not reach its servers. It counts the time of each cause, and reports the longest one when it is back
//! (channel.md §11). This does no I/O, so every driver can use it, and servers read the report with it.

use agent_core::wire::rpc::Text;

/// What keeps a board from its servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The cable is unplugged, or its switch is off. Firmware that joins Wi-Fi itself also has this for a lost network.
    NoLink = 1, // leaves 0 for `None`, so that a static `Outage` is in .bss
    /// No Wi-Fi network of the settings is in reach.
    NoWifi,
    /// An access point refuses the board.
    WrongPassword,
    /// There is a link, but no address from DHCP.
    NoLease,
    /// No DNS server has the address of a server.
    NoDns,
    /// Nothing else is missing, but no server answers.
    NoRoute,
}

impl Cause {
    const ALL: [Cause; 6] =
        [Cause::NoLink, Cause::NoWifi, Cause::WrongPassword, Cause::NoLease, Cause::NoDns, Cause::NoRoute];

    /// The word in a [`Report`].
    pub const fn as_str(self) -> &'static str {
        match self {
            Cause::NoLink => "no-link",
            Cause::NoWifi => "no-wifi",
            Cause::WrongPassword => "wifi-password",
            Cause::NoLease => "no-lease",
            Cause::NoDns => "no-dns",
            Cause::NoRoute => "no-route",
        }
    }

    const fn index(self) -> usize {
        self as usize - 1
    }
}

/// The time of each cause since a board has last reached a server.
#[derive(Clone, Copy, Debug)]
pub struct Outage {
    seconds: [u32; Cause::ALL.len()],
    /// The time until which `seconds` are counted, in milliseconds. It wraps around.
    counted: u32,
    current: Option<Cause>,
}

impl Outage {
    /// Nothing is known to be wrong.
    pub const NONE: Self = Outage { seconds: [0; _], counted: 0, current: None };

    /// Notes what is wrong from now on. `millis` is the time of any clock, and may wrap around.
    pub fn note(&mut self, millis: u32, cause: Option<Cause>) {
        match core::mem::replace(&mut self.current, cause) {
            Some(former) => {
                let seconds = millis.wrapping_sub(self.counted) / 1000;
                self.seconds[former.index()] += seconds;
                self.counted = self.counted.wrapping_add(seconds * 1000);
            }
            None => self.counted = millis,
        }
    }

    /// The seconds in which the board had an address, and still reached no server.
    pub(crate) fn seconds_with_address(&self) -> u32 {
        self.seconds[Cause::NoDns.index()] + self.seconds[Cause::NoRoute.index()]
    }

    /// Counts the time without DNS as time without a route.
    pub(crate) fn excuse_dns(&mut self) {
        self.seconds[Cause::NoRoute.index()] += core::mem::take(&mut self.seconds[Cause::NoDns.index()]);
    }

    /// Ends the outage. Returns the cause that has lasted longest, with its seconds.
    pub(crate) fn end(&mut self) -> (Cause, u32) {
        let mut longest = (Cause::NoRoute, 0);
        for cause in Cause::ALL {
            let seconds = core::mem::take(&mut self.seconds[cause.index()]);
            if seconds > longest.1 {
                longest = (cause, seconds);
            }
        }
        longest
    }
}

/// The value of the node metadata [`OUTAGE_KEY`](agent_core::agent::OUTAGE_KEY), such as `2 no-wifi 340`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// Tells the outages since the board's start apart. That before its first contact with a server has 0.
    pub number: u32,
    /// The cause that has lasted longest.
    pub cause: Cause,
    /// How long that was.
    pub seconds: u32,
}

impl Report {
    /// Reads the value. Later versions may append words. `None`: it is malformed, or has an unknown cause.
    pub fn parse(value: &str) -> Option<Self> {
        let mut words = value.split(' ');
        let (number, cause) = (words.next()?.parse().ok()?, words.next()?);
        let cause = Cause::ALL.into_iter().find(|known| known.as_str() == cause)?;
        Some(Report { number, cause, seconds: words.next()?.parse().ok()? })
    }

    pub(crate) fn text(self) -> Text<32> {
        let mut text = Text::EMPTY;
        text.push_number(self.number.into());
        for part in [" ", self.cause.as_str(), " "] {
            text.push(part.as_bytes());
        }
        text.push_number(self.seconds.into());
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_cause_counts_although_the_clock_wraps_around() {
        let mut outage = Outage::NONE;
        let start = u32::MAX - 20_000;
        let steps = [(0, Cause::NoWifi), (30, Cause::WrongPassword), (35, Cause::NoWifi), (55, Cause::NoRoute)];
        for (second, cause) in steps {
            outage.note(start.wrapping_add(second * 1000), Some(cause));
        }
        outage.note(start.wrapping_add(95_000), None);
        assert_eq!(outage.end(), (Cause::NoWifi, 50));
        outage.note(1_000_000, None);
        assert_eq!(outage.end().1, 0);
    }

    #[test]
    fn frequent_notes_lose_no_time() {
        let mut outage = Outage::NONE;
        (0..=100).for_each(|step| outage.note(step * 300, Some(Cause::NoLease)));
        assert_eq!(outage.end(), (Cause::NoLease, 30));
    }

    #[test]
    fn the_format_of_reports_stays() {
        let words = ["no-link", "no-wifi", "wifi-password", "no-lease", "no-dns", "no-route"];
        for (cause, word) in Cause::ALL.into_iter().zip(words) {
            let (report, value) = (Report { number: 2, cause, seconds: 340 }, format!("2 {word} 340"));
            assert_eq!((report.text().as_str(), Report::parse(&value)), (value.as_str(), Some(report)));
            assert_eq!(Report::parse(&format!("{value} more")), Some(report));
        }
        for value in ["", "2", "2 no-wifi", "2 gremlins 5", "x no-wifi 5", "2 no-wifi -5"] {
            assert_eq!(Report::parse(value), None, "{value}");
        }
    }
}
