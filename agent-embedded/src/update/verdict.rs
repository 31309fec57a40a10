//! What a board makes of an order.

use super::{Layout, Order, Record, Refusal, Ticket};

/// What a board decides by.
pub(super) struct Situation<'a> {
    pub board: &'a str,
    pub layout: Layout,
    /// The slot that runs.
    pub slot: usize,
    pub record: Record,
    /// The keys of the settings: the everyday key and the emergency key, or zeros.
    pub keys: [[u8; 32]; 2],
}

/// What to do about an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Nothing,
    /// Load the release and try it.
    Try,
    /// The release that runs is confirmed. If it has a key, that replaces the everyday key.
    Keep(Option<[u8; 32]>),
    /// It was tried, and has returned.
    Returned,
    Refused(Refusal),
}

impl Situation<'_> {
    /// The number of the release that runs.
    pub fn release(&self) -> u32 {
        self.record.releases[self.slot]
    }

    /// Whether the release that runs is still to be confirmed. One that was written by cable needs nobody's consent.
    pub fn is_on_trial(&self) -> bool {
        usize::from(self.record.slot) != self.slot && self.release() != 0
    }

    pub fn judge(&self, order: &Order<'_>) -> Verdict {
        let Order { keep, attempt, ticket } = *order;
        let (is_ours, is_last) = (ticket.release() == self.release(), attempt == self.record.attempt);
        if self.is_on_trial() {
            // Only a signed ticket may replace a key.
            let is_confirmed = keep && is_ours && is_last && self.signer(ticket).is_some();
            return if is_confirmed { Verdict::Keep(ticket.next_key().copied()) } else { Verdict::Nothing };
        }
        if is_ours {
            return Verdict::Nothing;
        }
        if is_last {
            return Verdict::Returned;
        }
        if keep {
            return Verdict::Nothing;
        }
        match self.signer(ticket) {
            None => Verdict::Refused(Refusal::NotSigned),
            Some(_) if ticket.board() != self.board => Verdict::Refused(Refusal::OtherBoard),
            // Whoever steals the everyday key must not be able to use up all numbers.
            Some(Signer::Everyday) if ticket.release() < self.release() => Verdict::Refused(Refusal::NotNewer),
            Some(_) if !(1..=self.layout.slot_len).contains(&ticket.image(1 - self.slot).len) => {
                Verdict::Refused(Refusal::TooLong)
            }
            Some(_) => Verdict::Try,
        }
    }

    /// The everyday key and the emergency key that count now.
    pub fn current_keys(&self) -> [&[u8; 32]; 2] {
        let [settings, emergency] = &self.keys;
        [if self.record.key == [0; 32] { settings } else { &self.record.key }, emergency]
    }

    fn signer(&self, ticket: Ticket<'_>) -> Option<Signer> {
        let [everyday, emergency] = self.current_keys();
        if ticket.is_signed_by(everyday) {
            Some(Signer::Everyday)
        } else {
            ticket.is_signed_by(emergency).then_some(Signer::Emergency)
        }
    }
}

enum Signer {
    Everyday,
    Emergency,
}

#[cfg(test)]
mod tests {
    use super::{
        super::{
            Image,
            signature::tests::{public, sign},
        },
        *,
    };

    const DAILY: [u8; 32] = [1; 32];
    const EMERGENCY: [u8; 32] = [2; 32];
    const NEXT: [u8; 32] = [3; 32];
    const IMAGES: [Image; 2] = [Image { len: 9, hash: [0; 32] }; 2];

    /// A board that runs the confirmed release 16 in the first slot.
    fn board() -> Situation<'static> {
        let record = Record { count: 5, slot: 0, releases: [16, 0], attempt: 100, key: [0; 32] };
        let keys = [public(DAILY), public(EMERGENCY)];
        Situation { board: "pico-w", layout: Layout::RP2040, slot: 0, record, keys }
    }

    fn judge(board: &Situation<'_>, keep: bool, attempt: u32, ticket: &[u8; Ticket::LEN]) -> Verdict {
        let bytes = Order { keep, attempt, ticket: Ticket::read(ticket).unwrap() }.encode();
        board.judge(&Order::read(&bytes).unwrap())
    }

    #[test]
    fn only_newer_releases_for_this_board_are_tried() {
        let try_it = |board: &Situation<'_>, ticket| judge(board, false, 101, &ticket);
        let ticket = |key, name, release| sign(key, name, release, [0; 32], &IMAGES);
        let board = board();
        assert_eq!(try_it(&board, ticket(DAILY, "pico-w", 17)), Verdict::Try);
        assert_eq!(try_it(&board, ticket(DAILY, "pico-w", 16)), Verdict::Nothing);
        assert_eq!(try_it(&board, ticket(DAILY, "pico-w", 15)), Verdict::Refused(Refusal::NotNewer));
        assert_eq!(try_it(&board, ticket(EMERGENCY, "pico-w", 15)), Verdict::Try);
        assert_eq!(try_it(&board, ticket(DAILY, "esp32-c3", 17)), Verdict::Refused(Refusal::OtherBoard));
        assert_eq!(try_it(&board, ticket(NEXT, "pico-w", 17)), Verdict::Refused(Refusal::NotSigned));
        let long = [IMAGES[0], Image { len: (1004 << 10) + 1, ..IMAGES[0] }];
        assert_eq!(try_it(&board, sign(DAILY, "pico-w", 17, [0; 32], &long)), Verdict::Refused(Refusal::TooLong));
        assert_eq!(judge(&board, true, 101, &ticket(DAILY, "pico-w", 17)), Verdict::Nothing);
        assert_eq!(judge(&board, false, 100, &ticket(DAILY, "pico-w", 17)), Verdict::Returned);
    }

    #[test]
    fn a_board_without_keys_accepts_nothing() {
        let board = Situation { keys: [[0; 32]; 2], ..board() };
        let unsigned = |len| {
            let mut bytes = [0; Ticket::LEN];
            let images = [Image { len, ..IMAGES[0] }; 2];
            bytes[..Ticket::SIGNED].copy_from_slice(&Ticket::encode("pico-w", 17, &[0; 32], &images).unwrap());
            bytes
        };
        for len in 1..99 {
            assert_eq!(judge(&board, false, 101, &unsigned(len)), Verdict::Refused(Refusal::NotSigned));
        }
    }

    #[test]
    fn the_cluster_confirms_a_trial() {
        let mut board = board();
        (board.slot, board.record.releases[1]) = (1, 17);
        assert!(board.is_on_trial());
        let ticket = |key, release| sign(key, "pico-w", release, public(NEXT), &IMAGES);
        assert_eq!(judge(&board, true, 100, &ticket(DAILY, 17)), Verdict::Keep(Some(public(NEXT))));
        for (keep, attempt, ticket) in [
            (false, 100, ticket(DAILY, 17)),
            (true, 101, ticket(DAILY, 17)),
            (true, 100, ticket(DAILY, 18)),
            // It would bring a key of its own.
            (true, 100, ticket(NEXT, 17)),
        ] {
            assert_eq!(judge(&board, keep, attempt, &ticket), Verdict::Nothing);
        }
        // From now on, the everyday key of the settings counts no more, and the emergency key does.
        (board.record.slot, board.record.key) = (1, public(NEXT));
        assert!(!board.is_on_trial());
        assert_eq!(judge(&board, false, 101, &ticket(DAILY, 18)), Verdict::Refused(Refusal::NotSigned));
        assert_eq!(judge(&board, false, 101, &ticket(NEXT, 18)), Verdict::Try);
        assert_eq!(judge(&board, false, 101, &ticket(EMERGENCY, 3)), Verdict::Try);
    }
}
