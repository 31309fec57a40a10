//! The servers that a cluster has had, which decide whether its present servers may begin a cluster.
//!
//! With `bootstrap_expect`, servers without data begin a cluster as soon as all of them have met. A new cluster needs
//! that, and so does a restore after all disks were lost. But if servers that are no longer listed could still hold the
//! cluster, a second one would begin beside it. The listed servers then get `bootstrap_expect = 0`, and only join.
//!
//! The file `DATACENTER-servers.txt` has a line of addresses for each set of servers that the cluster may have now. Its
//! line [`FORMER`] has the other servers that were ever listed, because their machines may still have config files.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    path::{Path, PathBuf},
};

use super::folder::{self, Config};
use crate::cli::input::credentials;

const HEAD: &str = "# The servers that this cluster may have. With them, `cluster create` prevents a second cluster.\n";

/// The beginning of a line that earlier releases take for a comment.
const FORMER: &str = "# former:";

/// Sets of servers by their addresses, and the servers of the sets that are over.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct History(BTreeSet<BTreeSet<IpAddr>>, BTreeSet<IpAddr>);

impl History {
    /// Reads the file, and adds what the config files say: earlier releases did not write it.
    ///
    /// # Errors
    /// The file cannot be read. The text names it.
    pub fn read(folder: &Path, datacenter: &str, configs: &[Config]) -> Result<History, String> {
        let (path, mut history) = (file(folder, datacenter), History::default());
        if path.exists() {
            let name = path.display().to_string();
            history = History::parse(&credentials(&path, &name)?).map_err(|why| format!("{name}: {why}"))?;
        }
        let founders = || configs.iter().filter(|config| config.is_server() && config.bootstrap_expect() > Some(0));
        history.add(founders().filter_map(|config| config.address));
        for config in founders() {
            let count = config.bootstrap_expect().and_then(|count| usize::try_from(count).ok()).unwrap_or_default();
            history.add(config.retry_join().iter().filter_map(|seed| seed.parse().ok()).take(count));
        }
        Ok(history)
    }

    fn parse(text: &str) -> Result<History, String> {
        let mut history = History::default();
        let address = |word: &str| word.parse().map_err(|_| format!("{word:?} is not an IP address"));
        let addresses = |line: &str| line.split_whitespace().map(address).collect::<Result<Vec<IpAddr>, _>>();
        for line in text.lines() {
            match line.strip_prefix(FORMER) {
                Some(former) => history.1.extend(addresses(former)?),
                None if line.starts_with('#') => {}
                None => history.add(addresses(line)?),
            }
        }
        Ok(history)
    }

    /// Adds a set of servers.
    pub fn add(&mut self, servers: impl IntoIterator<Item = IpAddr>) {
        self.0.extend(Some(servers.into_iter().collect::<BTreeSet<_>>()).filter(|servers| !servers.is_empty()));
    }

    /// Returns the history after a server has got a new address.
    pub fn with_moved(self, old: IpAddr, new: IpAddr) -> History {
        let moved =
            |servers: BTreeSet<IpAddr>| servers.into_iter().map(|one| if one == old { new } else { one }).collect();
        History(self.0.into_iter().map(moved).collect(), self.1)
    }

    /// Returns all addresses, also those of former servers.
    pub fn addresses(&self) -> BTreeSet<IpAddr> {
        self.0.iter().flatten().chain(&self.1).copied().collect()
    }

    /// Forgets what the present `voters` show to be over. A larger set may still be on its way: its new servers wait
    /// with their `bootstrap_expect`.
    pub fn settle(&mut self, voters: &[IpAddr], listed: &[IpAddr]) {
        let is_reached = voters.len() == listed.len() && voters.iter().all(|voter| listed.contains(voter));
        let over = self.0.extract_if(.., |servers| is_reached || servers.len() <= voters.len());
        self.1.extend(over.flatten());
        self.1.retain(|server| !voters.contains(server));
        self.add(voters.iter().copied());
    }

    /// Returns the servers because of which `listed` must not begin a cluster: those that could hold the cluster without
    /// them, because they are at least half of a set, and those that could begin a second one together with them.
    /// `former` are all known addresses of servers, also those that only a folder still has.
    pub fn rivals(&self, listed: &[IpAddr], former: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
        // Any servers with the same `bootstrap_expect` begin a cluster together, even if they were never listed together.
        let same_size = self.0.iter().filter(|servers| servers.len() == listed.len());
        let mut founders: BTreeSet<IpAddr> = same_size.flatten().chain(listed).copied().collect();
        // While the cluster grows, so may a server whose set is forgotten, with an old copy of its config file.
        if self.0.iter().any(|servers| servers.len() < listed.len()) {
            founders.extend(former);
        }
        let is_unlisted = |server: &&IpAddr| !listed.contains(server);
        let mut rivals = BTreeSet::new();
        for servers in &self.0 {
            let others: Vec<&IpAddr> = servers.iter().filter(is_unlisted).collect();
            if 2 * others.len() >= servers.len() {
                rivals.extend(others);
            }
            // While a majority of this set holds the cluster, so many founders are part of it.
            let bound = (servers.len() / 2 + 1).saturating_sub(servers.difference(&founders).count());
            if founders.len() >= bound + listed.len() {
                rivals.extend(founders.iter().filter(is_unlisted));
            }
        }
        rivals
    }

    /// Writes the file.
    ///
    /// # Errors
    /// The text names the file.
    pub fn write(&self, folder: &Path, datacenter: &str) -> Result<(), String> {
        let line =
            |servers: &BTreeSet<IpAddr>| servers.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ") + "\n";
        let former = if self.1.is_empty() { String::new() } else { format!("{FORMER} {}", line(&self.1)) };
        folder::write(
            &file(folder, datacenter),
            &format!("{HEAD}{}{former}", self.0.iter().map(line).collect::<String>()),
        )
    }
}

fn file(folder: &Path, datacenter: &str) -> PathBuf {
    folder.join(format!("{datacenter}-servers.txt"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_that_still_wait_to_join_are_not_forgotten() {
        let hosts = |hosts: &[u8]| hosts.iter().map(|host| IpAddr::from([10, 0, 0, *host])).collect::<Vec<_>>();
        let (mut history, listed) = (History::default(), hosts(&[1, 2, 4]));
        history.add(hosts(&[1]));
        history.add(hosts(&[1, 2, 3]));
        for (voters, rivals) in [(&[1][..], &[3][..]), (&[1], &[3]), (&[1, 2], &[]), (&[1, 2, 4], &[])] {
            history.settle(&hosts(voters), &listed);
            history.add(listed.iter().copied());
            assert_eq!(Vec::from_iter(history.rivals(&listed, &BTreeSet::new())), hosts(rivals), "{voters:?}");
        }

        // The third server was listed for a time, and the file remembers that.
        let folder = tempfile::tempdir().unwrap();
        history.write(folder.path(), "dc1").unwrap();
        let former = History::read(folder.path(), "dc1", &[]).unwrap().addresses();
        assert_eq!(Vec::from_iter(former.clone()), hosts(&[1, 2, 3, 4]));
        assert_eq!(history.rivals(&listed, &former), BTreeSet::new());
        history.settle(&hosts(&[1]), &hosts(&[1]));
        history.add(listed.iter().copied());
        assert_eq!(Vec::from_iter(history.rivals(&listed, &former)), hosts(&[3]));
    }

    #[test]
    fn the_first_format_is_read() {
        // Never change this text: users have such files.
        let history = History::parse("# A comment.\n10.0.0.1\n10.0.0.1 10.0.0.2 fd00::3\n").unwrap();
        let [first, second, third] = ["10.0.0.1", "10.0.0.2", "fd00::3"].map(|text| text.parse::<IpAddr>().unwrap());
        assert_eq!(history, History([[first].into(), [first, second, third].into()].into(), BTreeSet::new()));
        assert_eq!(
            History::parse("10.0.0.1\n# former: 10.0.0.2\n"),
            Ok(History([[first].into()].into(), [second].into()))
        );
        assert_eq!(History::parse("10.0.0"), Err("\"10.0.0\" is not an IP address".to_owned()));
    }
}
