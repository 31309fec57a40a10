//! The call `Board.Heartbeat`, which only Lictor has (channel.md §7).

use crate::{
    net::IpAddr,
    wire::{
        entries::{Entries, keys},
        ip,
        msgpack::Writer,
    },
};

/// A msgpack nil. It makes the server reply at once to a heartbeat that it holds.
pub(crate) const INTERRUPT: u8 = 0xc0;
/// The bit of `Changed` in the reply that requests a full sync.
pub const CHANGED_NODE: u8 = 1;
/// The bits of `Changed` for the two watched keys.
pub const CHANGED_KEYS: [u8; 2] = [2, 4];
/// The bit of `Changed` that says that the leader has a request for the board.
pub const CHANGED_REQUEST: u8 = 8;

/// The arguments.
pub(crate) struct Heartbeat<'a> {
    pub node: &'a str,
    pub id: &'a str,
    pub address: IpAddr,
    /// Random for each start, so that the leader notices two boards with one name.
    pub boot: u32,
    pub interval_secs: u64,
    /// Watched keys, each with the `ModifyIndex` that the board knows. An empty key is unused.
    pub keys: [(&'a str, u64); 2],
    pub problem: &'a str,
    pub is_leaving: bool,
    /// Whether the server holds the reply until the interval ends, or something changes.
    pub waits: bool,
}

impl Heartbeat<'_> {
    /// Writes the first value of the call.
    pub fn emit_header(w: &mut Writer<'_>, seq: u64) {
        super::request::header_named(w, seq, "Board.Heartbeat");
    }

    pub fn emit(&self, w: &mut Writer<'_>) {
        let keys = keys!("Address", "Boot", "ID", "Interval", "Keys", "Leaving", "Node", "Problem", "Version", "Wait");
        let mut entries = Entries::new(w, keys);
        entries.text(ip::text(self.address).as_str()).uint(self.boot.into()).text(self.id).uint(self.interval_secs);
        let list = entries.value();
        list.array(self.keys.len());
        for (key, index) in &self.keys {
            Entries::new(list, keys!("Index", "Key")).uint(*index).text(key);
        }
        entries.bool(self.is_leaving).text(self.node).text(self.problem).text(crate::VERSION).bool(self.waits);
    }

    /// Writes the arguments that stand for those of the last heartbeat on the same connection.
    pub fn emit_unchanged(w: &mut Writer<'_>) {
        w.map(0);
    }
}
