//! Whether the address of a check means the same on other machines.

use std::{net::IpAddr, time::Duration};

use agent_base::dial;
use agent_config::sockaddr::{Host, Interface, Network};
use tokio::time::Instant;

/// A name that is not resolved in this time counts as [`Reach::Everywhere`].
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// From where an address can be checked. The narrowest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    /// On another machine, it would be another host.
    ThisMachine,
    /// The agent's own address.
    OwnAddress,
    /// It is behind an interface that the cluster does not use, such as a bridge for containers.
    OtherNetwork,
    Everywhere,
}

impl Reach {
    /// Returns the reach of a name or an address, for an agent that advertises `own`.
    pub async fn of(host: &str, own: IpAddr) -> Self {
        let last_label = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
        // A zone names an interface of this machine.
        if last_label.eq_ignore_ascii_case("localhost") || host.contains('%') {
            return Reach::ThisMachine;
        }
        // Such a cluster is all on one machine.
        if own.is_loopback() {
            return Reach::Everywhere;
        }
        let addresses = dial::resolve(host, 0, Instant::now() + LOOKUP_TIMEOUT).await.unwrap_or_default();
        let interfaces = Host::here().map(|here| here.interfaces).unwrap_or_default();
        let all = addresses.iter().map(|address| Reach::of_ip(address.ip().to_canonical(), own, &interfaces));
        all.min().unwrap_or(Reach::Everywhere)
    }

    fn of_ip(ip: IpAddr, own: IpAddr, interfaces: &[Interface]) -> Self {
        if ip.is_loopback() || ip.is_unspecified() {
            return Reach::ThisMachine;
        }
        if ip == own {
            return Reach::OwnAddress;
        }
        let Some(of_cluster) = interfaces.iter().find(|interface| interface.network.ip == own) else {
            return Reach::Everywhere;
        };
        let attached =
            Vec::from_iter(interfaces.iter().filter(|interface| interface.network.contains(&Network::of(ip))));
        if attached.is_empty() || attached.iter().any(|interface| interface.index == of_cluster.index) {
            return Reach::Everywhere;
        }
        Reach::OtherNetwork
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_network_of_the_cluster_and_routed_ones_are_shared() {
        let interfaces = [(2, "10.0.0.1/24"), (2, "fd00::1/64"), (3, "172.17.0.1/16"), (4, "10.0.0.7/24")];
        let interfaces =
            interfaces.map(|(index, it)| Interface { name: "".into(), index, flags: 0, network: it.parse().unwrap() });
        for (ip, reach) in [
            ("127.0.1.1", Reach::ThisMachine),
            ("::", Reach::ThisMachine),
            ("10.0.0.1", Reach::OwnAddress),
            ("172.17.0.2", Reach::OtherNetwork),
            ("10.0.0.2", Reach::Everywhere),
            ("fd00::2", Reach::Everywhere),
            ("192.0.2.1", Reach::Everywhere),
        ] {
            assert_eq!(Reach::of_ip(ip.parse().unwrap(), [10, 0, 0, 1].into(), &interfaces), reach, "{ip}");
        }
    }

    #[tokio::test]
    async fn a_cluster_on_loopback_shares_its_addresses() {
        let own = [127, 0, 0, 1].into();
        assert_eq!(Reach::of("127.0.0.1", own).await, Reach::Everywhere);
        assert_eq!(Reach::of("LocalHost.", own).await, Reach::ThisMachine);
        assert_eq!(Reach::of("127.0.0.1", [10, 0, 0, 1].into()).await, Reach::ThisMachine);
    }
}
