//! How much of a remote board's rate limit a request uses (channel.md §8). The servers' work grows with the size of the
//! request, and with that of the board's node: after each change, the history reads all its services and checks.

use agent_core::wire::rpc::Method;
use agent_store::state::RECORD_SIZE;

use crate::board_writes::quota::QUOTA;

/// A request counts as one call for each started part of so many bytes.
const BYTES_PER_CALL: usize = 1 << 10;
/// The same for a registration. All servers store it, and a few bytes are enough to change a check.
const REGISTRATION_BYTES_PER_CALL: usize = 256;
/// It counts as one more call for so many services and checks of the node.
const RECORDS_PER_CALL: usize = 32;
/// The most records that a board can register. Those that an operator has added beyond them must not stop its heartbeats.
const MAX_RECORDS: usize = QUOTA as usize / RECORD_SIZE;

/// Returns the number of calls that a request counts as. `size` is in bytes, and includes the header. `records` is the number
/// of services and checks on the board's node.
pub(super) fn in_calls(method: &str, size: usize, records: usize) -> usize {
    let part = if method == Method::Register.name() { REGISTRATION_BYTES_PER_CALL } else { BYTES_PER_CALL };
    size.div_ceil(part) + records.min(MAX_RECORDS) / RECORDS_PER_CALL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_count_by_their_size_and_registrations_more() {
        let counts = |method: Method| [1, 256, 257, 1024, 1025, 16 << 10].map(|size| in_calls(method.name(), size, 0));
        assert_eq!(counts(Method::KeyValue), [1, 1, 1, 1, 2, 16]);
        assert_eq!(counts(Method::Register), [1, 1, 2, 4, 5, 64]);
    }

    #[test]
    fn a_large_node_adds_less_than_the_calls_of_a_second() {
        let counts = [0, 31, 32, 480, 100_000].map(|records| in_calls(Method::Ping.name(), 100, records));
        assert_eq!(counts, [1, 1, 2, 16, 17]);
    }
}
