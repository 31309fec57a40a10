//! Chains of CNAME records.

use hickory_proto::rr::{Name, RData, Record};

/// Maximum length of a chain. It also ends a loop.
pub(super) const MAX_CHAIN: usize = 16;

/// Returns the name at the end of the chain that begins with `name`. The records may have any order.
pub(super) fn follow<'a>(mut name: &'a Name, records: &'a [Record]) -> &'a Name {
    for _ in 0..MAX_CHAIN {
        let target = records.iter().find_map(|record| match &record.data {
            RData::CNAME(target) if record.name == *name => Some(&target.0),
            _ => None,
        });
        match target {
            Some(target) => name = target,
            None => break,
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::rdata::CNAME;

    use super::*;

    #[test]
    fn chains_and_loops_end() {
        let name = |text| Name::from_ascii(text).unwrap();
        let alias = |(from, to)| Record::from_rdata(name(from), 1, RData::CNAME(CNAME(name(to))));
        let records = [("b.", "c."), ("A.", "b."), ("x.", "x.")].map(alias);
        for (start, end) in [("a.", "c."), ("c.", "c."), ("x.", "x.")] {
            assert_eq!(*follow(&name(start), &records), name(end));
        }
    }
}
