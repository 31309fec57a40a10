//! The hosts file (`hosts(5)`), and `localhost`.

use std::{
    io::{self, BufRead},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use super::{files, literal, order};
use crate::os::hosts_file;

/// Returns the addresses of `host` with the port 0, the preferred one first, or `None` if DNS must be asked.
pub(super) async fn find(host: &str) -> Result<Option<Vec<SocketAddr>>, String> {
    let host = host.to_owned();
    let found = files::read(hosts_file(), move |file| addresses(file, &host)).await?;
    Ok((!found.is_empty()).then(|| order::sorted(found)))
}

/// Returns the addresses of all lines with this name. Letter case and a final dot do not matter.
fn addresses(file: &mut dyn BufRead, host: &str) -> io::Result<Vec<SocketAddr>> {
    let host = without_root(host);
    let mut found = Vec::new();
    files::for_each_line(file, |line| {
        let mut words = line.split_ascii_whitespace();
        if let Some(address) = words.next()
            && words.any(|name| without_root(name).eq_ignore_ascii_case(host))
            && let Some(Ok(address)) = literal::parse(address)
        {
            found.push(address);
        }
    })?;
    // These names never go to a DNS server (RFC 6761 §6.3). A container may have no hosts file.
    if found.is_empty() && host.rsplit('.').next().is_some_and(|last| last.eq_ignore_ascii_case("localhost")) {
        found = vec![(Ipv4Addr::LOCALHOST, 0).into(), (Ipv6Addr::LOCALHOST, 0).into()];
    }
    Ok(found)
}

fn without_root(name: &str) -> &str {
    name.strip_suffix('.').unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FILE: &[u8] = b"\xef\xbb\xbf10.0.0.1 first\r\n\
        # 10.0.0.2 nas\n\
        \t10.0.0.3\tnas.lan   NAS # K\xfcche printer\r\n\
        10.0.0.256 nas\n\
        \n\
        fe80::4%7 nas.\n\
        fe80::5%missing nas\n\
        127.0.1.1 own.localhost\n\
        10.0.0.6 last";

    fn find(mut file: &[u8], host: &str) -> Vec<String> {
        addresses(&mut file, host).unwrap().iter().map(SocketAddr::to_string).collect()
    }

    #[test]
    fn all_lines_of_a_name_count() {
        for host in ["nas", "Nas", "nas."] {
            assert_eq!(find(FILE, host), ["10.0.0.3:0", "[fe80::4%7]:0"], "{host}");
        }
        assert_eq!(find(FILE, "first"), ["10.0.0.1:0"]);
        assert_eq!(find(FILE, "last"), ["10.0.0.6:0"]);
        for host in ["printer", "lan", "10.0.0.3", "", "localhost.lan", "notlocalhost"] {
            assert!(find(FILE, host).is_empty(), "{host}");
        }
    }

    #[test]
    fn localhost_needs_no_line() {
        for host in ["localhost", "LocalHost.", "app.localhost"] {
            assert_eq!(find(b"", host), ["127.0.0.1:0", "[::1]:0"], "{host}");
        }
        assert_eq!(find(FILE, "own.localhost"), ["127.0.1.1:0"]);
    }

    proptest! {
        #[test]
        fn no_other_line_hides_a_name(before: Vec<u8>, after: Vec<u8>) {
            let file = [&before[..], b"\n10.0.0.1 nas\n", &after[..]].concat();
            prop_assert_eq!(find(&file, "nas"), ["10.0.0.1:0"]);
        }
    }
}
