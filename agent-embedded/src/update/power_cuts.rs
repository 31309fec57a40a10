//! Boards that get three releases, of which any may be bad, while their power fails. The flash and Espressif's boot loader are
//! models. What writes the flash, and what our own boot loader decides, is the code that boards run.

use std::vec::Vec;

use agent_core::rand::Rng;
use ed25519_compact::sha512;
use embedded_storage::nor_flash::NorFlash;

use super::{
    BASE_FORMAT, CHUNK, Layout, TRIAL, end_otadata_trial, signature::tests::image as describe, slots::Slots,
    verdict::Situation,
};
use crate::flash_model::Model;

/// Where the processor of an STM32H743 sees its flash and its RAM.
const FLASH: u32 = 0x0800_0000;
const RAM: u32 = 0x2400_0000;

/// An STM32H743 with sectors of 8 KB, so that short images fill several of them.
type SmallStm32 = Model<32, 0x2000, 0xC000>;
const SMALL_STM32: Chip = Chip {
    layout: Layout { slots: [0x4000, 0x8000], slot_len: 0x4000, records: [0, 0x2000] },
    is_esp32: false,
    image_len: 0x2000 + 50,
};
type Stm32 = Model<32, { 128 << 10 }, { 2 << 20 }>;
const STM32: Chip = Chip { layout: Layout::STM32H743, is_esp32: false, image_len: (128 << 10) + 50 };
/// An ESP32 whose slots and records are before `otadata`.
type Esp32 = Model<4, 0x1000, 0xF000>;
const ESP32: Chip = Chip {
    layout: Layout { slots: [0x2000, 0x3000], slot_len: 0x1000, records: [0, 0x1000] },
    is_esp32: true,
    image_len: 18,
};

#[derive(Clone, Copy)]
struct Chip {
    layout: Layout,
    is_esp32: bool,
    image_len: usize,
}

#[derive(Clone)]
struct Board<const WORD: usize, const PAGE: usize, const LEN: usize> {
    chip: Chip,
    flash: Model<WORD, PAGE, LEN>,
    /// The register that survives a reset.
    token: Option<u32>,
    /// A bit for each release that hangs.
    bad: u8,
    /// The release that was confirmed last. 0 was written by cable.
    kept: u8,
    /// The attempt of the last order.
    attempt: u32,
    /// The attempt of the last trial that got beyond its first lines.
    tried: u32,
    /// After how much work the power fails again, each time that it has returned.
    cuts: Vec<u32>,
    /// How often it has failed.
    failures: usize,
}

impl<const WORD: usize, const PAGE: usize, const LEN: usize> Board<WORD, PAGE, LEN> {
    fn new(chip: Chip, flash: Model<WORD, PAGE, LEN>, bad: u8) -> Self {
        let mut board =
            Board { chip, flash, token: None, bad, kept: 0, attempt: 0, tried: 0, cuts: vec![], failures: 0 };
        let image = board.image(0, 0);
        board.flash.bytes[chip.layout.slots[0] as usize..][..image.len()].copy_from_slice(&image);
        board
    }

    /// A vector table, and then the number of the release again and again.
    fn image(&self, release: u8, slot: usize) -> Vec<u8> {
        let start = [RAM + 0x8_0000, FLASH + self.chip.layout.slots[slot] + 9].map(u32::to_le_bytes);
        let mut image = vec![0x40 + release; self.chip.image_len];
        image[..8].copy_from_slice(start.as_flattened());
        image
    }

    /// The release in a slot, if it is whole.
    fn release_in(&self, slot: usize) -> Option<u8> {
        let bytes = &self.flash.bytes[self.chip.layout.slots[slot] as usize..][..self.chip.image_len];
        bytes[8].checked_sub(0x40).filter(|release| *bytes == self.image(*release, slot))
    }

    /// The slot that the boot loader starts.
    fn boot(&mut self) -> usize {
        let trial = self.token.take().map(|token| (token - TRIAL) as usize);
        if self.chip.is_esp32 {
            return self.boot_as_espressif();
        }
        let read = |at: u32| *self.flash.bytes[at as usize..].first_chunk().unwrap();
        self.chip.layout.choose_slot(trial, FLASH, RAM, read).expect("a slot has a program")
    }

    /// What `bootloader_utility.c` of ESP-IDF does without `CONFIG_BOOTLOADER_APP_ROLLBACK_ENABLE`.
    fn boot_as_espressif(&mut self) -> usize {
        let sum = |number: u32| !(0..32).fold(number, |crc, _| (crc >> 1) ^ ((crc & 1) * 0xedb8_8320));
        let word = |at: usize| u32::from_le_bytes(*self.flash.bytes[at..].first_chunk().unwrap());
        let entries = [0xD000, 0xE000].map(|at| (word(at), word(at + 24), word(at + 28)));
        let whole = entries.iter().filter(|(number, _, crc)| *number != u32::MAX && *crc == sum(*number));
        let highest = whole.filter(|(_, state, _)| ![3, 4].contains(state)).map(|(number, ..)| *number).max();
        let wanted = highest.map_or(0, |number| (number as usize - 1) % 2);
        // It checks the hash at the end of an image.
        let slot = [wanted, 1 - wanted].into_iter().find(|slot| self.release_in(*slot).is_some());
        let slot = slot.expect("a slot has a program");
        if entries.iter().all(|(number, ..)| *number == u32::MAX) {
            let mut entry = [u32::MAX; 8];
            (entry[0], entry[6], entry[7]) = (slot as u32 + 1, 2, sum(slot as u32 + 1));
            let mut flash = &mut self.flash;
            let bytes = entry.map(u32::to_le_bytes);
            // The power may fail here too.
            let _ = flash.erase(0xD000, 0xE000).and_then(|()| flash.write(0xD000, bytes.as_flattened()));
        }
        slot
    }

    /// One start, with an order for `wanted`. Returns `None` if the board restarts, and does not just go on running.
    fn start(&mut self, wanted: u8) -> Option<()> {
        let Chip { layout, is_esp32, .. } = self.chip;
        let slot = self.boot();
        let running = self.release_in(slot).expect("only a whole image starts");
        if is_esp32 && end_otadata_trial(&mut &mut self.flash, layout, slot) != Ok(false) || self.flash.is_off {
            return None;
        }
        let (image, is_bad) = (self.image(wanted, 1 - slot), self.bad & 1 << running != 0);
        let mut slots = Slots::new(&mut self.flash, layout, slot);
        slots.has_otadata = is_esp32;
        let situation = Situation { board: "", layout, slot, record: slots.record, keys: [[0; 32]; 2] };
        assert_eq!(situation.release(), running.into());
        if situation.is_on_trial() {
            assert_eq!(running, wanted);
            assert!(self.tried < self.attempt, "a release has one start");
            self.tried = self.attempt;
            if is_bad || !slots.keep(Some([running; 32]), None) {
                return None;
            }
            self.kept = running;
            return Some(());
        }
        // The power may have failed when the last bits of the record were as good as written.
        assert!(running == self.kept || running == wanted && self.tried == self.attempt, "{running} is not confirmed");
        assert!(!is_bad, "{running} stays for ever");
        assert_eq!(slots.record.key, [running; 32], "the key changes together with the release");
        self.kept = running;
        if running != wanted && slots.record.attempt != self.attempt {
            let mut hash = sha512::Hash::new();
            slots.begin_loading(BASE_FORMAT).then_some(())?;
            for (at, chunk) in (0..).step_by(CHUNK).zip(image.chunks(CHUNK)) {
                slots.write_chunk(at, chunk, &mut hash).then_some(())?;
            }
            assert_eq!(hash.finalize()[..32], describe(&image).hash);
            self.token = slots.begin_trial(wanted.into(), self.attempt, Default::default());
            return None;
        }
        Some(())
    }

    /// Gives one order, and starts the board until it has nothing more to do.
    fn order(&mut self, wanted: u8) {
        self.attempt += 1;
        let is_done = (0..10 + self.cuts.len()).any(|_| {
            let is_done = self.start(wanted).is_some() && !self.flash.is_off;
            if self.flash.is_off {
                self.flash.power_on();
                self.flash.until_cut = self.cuts.pop().unwrap_or(u32::MAX);
                (self.token, self.failures) = (None, self.failures + 1);
            }
            is_done
        });
        assert!(is_done, "the board restarts for ever");
    }

    /// Brings three releases to the board. Each good one stays, unless the power fails.
    fn live(&mut self) {
        for wanted in 1..=3 {
            let before = self.kept;
            loop {
                let failures = self.failures;
                self.order(wanted);
                // A power cut may cost the trial. The board then gets another order.
                if self.failures == failures {
                    break;
                }
            }
            assert_eq!(self.kept, if self.bad & 1 << wanted == 0 { wanted } else { before });
        }
        let kept = self.kept;
        let slot = self.boot();
        assert_eq!(self.release_in(slot), Some(kept), "the release that was kept starts");
    }

    /// The words and sectors that a life without power cuts changes.
    fn work(&self) -> u32 {
        let mut board = self.clone();
        board.live();
        board.flash.work
    }

    /// Lives with the power failing after `first` words and sectors, and again after each of `later`.
    fn live_with_cuts(&self, first: u32, later: &[u32], seed: u32) -> usize {
        let mut board = self.clone();
        let mut bytes = [0; 32];
        bytes[..4].copy_from_slice(&seed.to_le_bytes());
        (board.flash.until_cut, board.flash.rng, board.cuts) = (first, Rng::from_seed(&bytes), later.into());
        board.live();
        assert!(board.failures > 0, "the power has not failed");
        board.failures
    }
}

/// All sets of bad releases.
fn bad_releases() -> impl Iterator<Item = u8> {
    (0..8).map(|set| set << 1)
}

#[test]
fn an_esp32_survives_a_power_cut_at_each_step() {
    for bad in bad_releases() {
        let board = Board::new(ESP32, Esp32::new(), bad);
        for cut in 0..board.work() {
            board.live_with_cuts(cut, &[], cut);
            // It fails again while the board mends what the first cut has left.
            board.live_with_cuts(cut, &[cut % 11], cut);
        }
    }
}

/// The chip may write the bits of an entry in any order, and the checksum does not cover the state.
#[test]
fn no_half_written_state_confirms_a_release_of_an_esp32() {
    for state in [u32::MAX, 0xffff_0000, 1, 2, 3, 4] {
        let mut board = Board::new(ESP32, Esp32::new(), 0b10);
        board.attempt = 1;
        assert_eq!(board.start(1), None);
        assert_eq!(board.flash.bytes[0xE018..0xE01C], [0; 4], "the entry is new");
        board.flash.bytes[0xE018..0xE01C].copy_from_slice(&state.to_le_bytes());
        assert!((0..3).any(|_| board.start(1).is_some()), "state {state:#x}");
        assert_eq!((board.kept, board.boot()), (0, 0), "state {state:#x}");
    }
}

/// If its entry stayed, the next image in that slot would start without an order.
#[test]
fn an_image_that_espressifs_boot_loader_refuses_is_given_up() {
    let mut board = Board::new(ESP32, Esp32::new(), 0);
    board.attempt = 1;
    assert_eq!(board.start(1), None);
    board.flash.bytes[0x3000] ^= 1;
    assert_eq!(board.start(1), Some(()));
    board.flash.bytes[0x3000] ^= 1;
    assert_eq!(board.boot(), 0);
}

#[test]
fn an_stm32_survives_power_cuts_that_damage_words() {
    let count = if std::env::var_os("LICTOR_LONG").is_some() { 10_000 } else { 500 };
    let boards: Vec<_> = bad_releases().map(|bad| Board::new(SMALL_STM32, SmallStm32::new(), bad)).collect();
    let work: Vec<u32> = boards.iter().map(Board::work).collect();
    let mut rng = Rng::from_seed(&[5; 32]);
    let (mut cuts, mut lives) = (0, 0);
    while cuts < count {
        let (board, work) = (&boards[lives % boards.len()], work[lives % boards.len()] as usize);
        // The second cut hits the erasure or the first words of what follows the first one.
        let (first, later) = (rng.below(work) as u32, [rng.below(work / 3) as u32, rng.below(4) as u32]);
        cuts += board.live_with_cuts(first, &later, lives as u32);
        lives += 1;
    }
}

/// Most words are those of images, so random cuts seldom hit a record.
#[test]
fn an_stm32_survives_a_power_cut_at_each_step() {
    for bad in bad_releases() {
        let board = Board::new(Chip { image_len: 50, ..SMALL_STM32 }, SmallStm32::new(), bad);
        for (cut, seed) in (0..board.work()).flat_map(|cut| (0..8).map(move |seed| (cut, seed))) {
            board.live_with_cuts(cut, &[seed], seed);
        }
    }
}

#[test]
fn an_update_of_an_stm32_erases_each_sector_once_and_leaves_what_is_stored() {
    let mut board = Board::new(STM32, Stm32::new(), 0);
    // The boot loader, and credentials, saved state and settings.
    let others = [0..0x2_0000, 0x16_0000..0x20_0000];
    others.iter().for_each(|range| board.flash.bytes[range.clone()].fill(7));
    board.live();
    assert_eq!(board.flash.erased, 3 * (2 + 3) - 1, "two sectors for each image, and three records, but two at first");
    assert!(others.into_iter().all(|range| board.flash.bytes[range].iter().all(|byte| *byte == 7)));
}
