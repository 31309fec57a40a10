//! The agent's own TCP connections, which are for RPC and checks. The pool has separate ones.

use crate::{
    api::{Owner, StreamId},
    checks::http::Response,
};

/// What a connection is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Usage {
    /// Nothing: the slot is free.
    Free,
    /// Calls to a server.
    Rpc,
    /// Watching a key on a server.
    Watch,
    /// A run of the check in slot `index`.
    Check,
    /// Nothing any more, but the driver has not been told to close it yet.
    Closing,
}

/// An output about a connection. If several are waiting, the driver receives them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum StreamOutput {
    Connect = 1,
    Writable = 2,
    Close = 4,
}

/// Memory for one TCP connection. When all are in use, checks have to wait.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionSlot {
    generation: u16,
    pub(super) usage: Usage,
    /// The check, for `Usage::Check`.
    pub(super) index: u16,
    /// The generation of the check's registration that this run belongs to.
    pub(super) check_generation: u8,
    outputs: u8,
    pub(super) opened: bool,
    /// Number of bytes of the request that have been sent.
    pub(super) sent: u32,
    pub(super) response: Response,
}

impl ConnectionSlot {
    /// A free slot; all zero bits.
    pub const EMPTY: Self = ConnectionSlot {
        generation: 0,
        usage: Usage::Free,
        index: 0,
        check_generation: 0,
        outputs: 0,
        opened: false,
        sent: 0,
        response: Response::EMPTY,
    };
}

const _: () = assert!(size_of::<ConnectionSlot>() <= 96);

/// All connections.
pub(super) struct Streams<'m> {
    slots: &'m mut [ConnectionSlot],
    /// Whether a slot may have outputs that the driver has not received yet.
    has_outputs: bool,
}

impl<'m> Streams<'m> {
    pub(super) fn new(slots: &'m mut [ConnectionSlot]) -> Self {
        let len = slots.len().min(usize::from(u16::MAX));
        Streams { slots: &mut slots[..len], has_outputs: false }
    }

    /// Number of slots, including free ones.
    pub(super) fn len(&self) -> u16 {
        self.slots.len() as u16
    }

    /// Takes a free slot for a new connection.
    pub(super) fn open(&mut self, usage: Usage, index: u16) -> Option<u16> {
        let slot = self.slots.iter().position(|slot| slot.usage == Usage::Free)?;
        let generation = self.slots[slot].generation.wrapping_add(1);
        self.slots[slot] = ConnectionSlot { generation, usage, index, ..ConnectionSlot::EMPTY };
        Some(slot as u16)
    }

    /// The id of a slot.
    pub(super) fn id(&self, slot: u16) -> StreamId {
        let generation = self.slots.get(usize::from(slot)).map_or(0, |slot| slot.generation);
        StreamId { owner: Owner::Agent, slot, generation }
    }

    /// The slot of `id`, unless that connection is over.
    pub(super) fn find(&self, id: StreamId) -> Option<u16> {
        let slot = self.slots.get(usize::from(id.slot))?;
        let open = !matches!(slot.usage, Usage::Free | Usage::Closing);
        (open && slot.generation == id.generation).then_some(id.slot)
    }

    /// The slot that the check in slot `index` runs on.
    pub(super) fn of_check(&self, index: u16) -> Option<u16> {
        let found = self.slots.iter().position(|slot| slot.usage == Usage::Check && slot.index == index);
        found.map(|slot| slot as u16)
    }

    /// The slot of the connection to a server.
    pub(super) fn of_rpc(&self) -> Option<u16> {
        self.slots.iter().position(|slot| slot.usage == Usage::Rpc).map(|slot| slot as u16)
    }

    /// The slot of the connection on which a key is watched.
    #[cfg(feature = "watch")]
    pub(super) fn of_watch(&self) -> Option<u16> {
        self.slots.iter().position(|slot| slot.usage == Usage::Watch).map(|slot| slot as u16)
    }

    /// Whether more than `count` slots are free.
    pub(super) fn has_more_free_than(&self, count: usize) -> bool {
        self.slots.iter().filter(|slot| slot.usage == Usage::Free).nth(count).is_some()
    }

    pub(super) fn get(&self, slot: u16) -> Option<&ConnectionSlot> {
        self.slots.get(usize::from(slot))
    }

    pub(super) fn get_mut(&mut self, slot: u16) -> Option<&mut ConnectionSlot> {
        self.slots.get_mut(usize::from(slot))
    }

    /// Adds an output for the driver.
    pub(super) fn queue(&mut self, slot: u16, output: StreamOutput) {
        if let Some(slot) = self.slots.get_mut(usize::from(slot)) {
            slot.outputs |= output as u8;
            self.has_outputs = true;
        }
    }

    /// Closes a connection.
    pub(super) fn close(&mut self, slot: u16) {
        let Some(entry) = self.slots.get_mut(usize::from(slot)) else { return };
        // If the driver has not been told to connect yet, there is nothing to close.
        let unknown = entry.outputs & StreamOutput::Connect as u8 != 0;
        entry.usage = if unknown { Usage::Free } else { Usage::Closing };
        entry.outputs = 0;
        if !unknown {
            self.queue(slot, StreamOutput::Close);
        }
    }

    /// The driver has reported that the connection is closed.
    pub(super) fn forget(&mut self, slot: u16) {
        if let Some(slot) = self.slots.get_mut(usize::from(slot)) {
            slot.usage = Usage::Free;
            slot.outputs = 0;
        }
    }

    /// The next output for the driver.
    pub(super) fn next_output(&mut self) -> Option<(u16, StreamOutput)> {
        if !self.has_outputs {
            return None;
        }
        let Some(index) = self.slots.iter().position(|slot| slot.outputs != 0) else {
            self.has_outputs = false;
            return None;
        };
        let slot = &mut self.slots[index];
        let order = [StreamOutput::Connect, StreamOutput::Writable, StreamOutput::Close];
        let output = order.into_iter().find(|&output| slot.outputs & output as u8 != 0)?;
        slot.outputs &= !(output as u8);
        if output == StreamOutput::Close {
            slot.usage = Usage::Free;
        }
        Some((index as u16, output))
    }
}
