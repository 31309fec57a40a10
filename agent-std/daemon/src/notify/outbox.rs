//! A tracker with the bounded queue of its messages.

use std::{collections::VecDeque, time::Duration};

use super::{
    record::{Alert, Message, Record, Status},
    tracker::Tracker,
};

/// Maximum number of messages that wait.
const MAX_MESSAGES: usize = 100;
/// Maximum size of a record in bytes, unless it has a single message. One entry of raft's log holds 2 MiB.
const MAX_RECORD: usize = 1536 * 1024;

pub(super) struct Outbox {
    pub tracker: Tracker,
    queue: VecDeque<Message>,
    /// Whether it differs from what is stored.
    pub is_changed: bool,
}

impl Outbox {
    pub fn new(record: Record) -> Self {
        Outbox { tracker: Tracker::new(record.open), queue: record.queue, is_changed: false }
    }

    /// Queues the messages that are due, see [`Tracker::advance`]. `id` returns the ID of a new message.
    pub fn advance(
        &mut self,
        now: Duration,
        after: Duration,
        may_begin: bool,
        id: impl Fn(Status, &[Alert]) -> String,
    ) {
        for (status, alerts) in self.tracker.advance(now, after, may_begin) {
            self.queue.push_back(Message::new(id(status, &alerts), status, alerts));
            self.is_changed = true;
            if self.queue.len() > MAX_MESSAGES {
                self.drop_oldest();
            }
        }
    }

    /// Returns the oldest message.
    pub fn next(&self) -> Option<&Message> {
        self.queue.front()
    }

    /// Removes a message that was delivered.
    pub fn remove(&mut self, id: &str) {
        self.is_changed |= self.queue.pop_front_if(|message| message.id == id).is_some();
    }

    /// Returns the record to store. Drops the oldest messages if it would be too large.
    pub fn encode(&mut self) -> Vec<u8> {
        loop {
            let open = self.tracker.open().map(|alert| Alert { output: String::new(), ..alert.clone() }).collect();
            let bytes = serde_json::to_vec(&Record::new(open, self.queue.clone())).unwrap_or_default();
            if bytes.len() <= MAX_RECORD || self.queue.len() <= 1 {
                return bytes;
            }
            self.drop_oldest();
        }
    }

    /// The next message then says how many are missing.
    fn drop_oldest(&mut self) {
        let dropped = self.queue.pop_front().map_or(0, |oldest| oldest.dropped + 1);
        self.queue.front_mut().into_iter().for_each(|next| next.dropped += dropped);
        agent_base::log_seldom!(error, "the queue of alerts is full, so its oldest message is dropped");
    }
}

#[cfg(test)]
mod tests {
    use agent_health::Absence;

    use super::*;

    #[test]
    fn a_full_queue_drops_the_oldest_messages_and_counts_them() {
        let (mut outbox, mut alerts, second) = (Outbox::new(Record::default()), Vec::new(), Duration::from_secs(1));
        for number in 0..MAX_MESSAGES as u32 + 3 {
            alerts.push(Alert { node: number.to_string(), ..Alert::default() });
            outbox.tracker.observe(alerts.clone(), 0, |_, _| Absence::Recovered);
            (0..3).for_each(|step| {
                outbox.advance(second * (3 * number + step), second, true, |_, new| new[0].node.clone())
            });
        }
        let mut successor = Outbox::new(Record::decode(&outbox.encode()).unwrap());
        assert_eq!((successor.queue.len(), successor.tracker.open().count()), (MAX_MESSAGES, MAX_MESSAGES + 3));
        successor.remove("0");
        assert_eq!(successor.next().map(|message| (message.id.as_str(), message.dropped)), Some(("3", 3)));
        successor.remove("3");
        assert_eq!(successor.next().map(|message| (message.id.as_str(), message.dropped)), Some(("4", 0)));
    }
}
