//! An arena: it allocates blocks of any length in memory that the caller lends.
//!
//! Blocks follow each other without gaps, each after a header that names its owner. Freeing a block only marks it. When
//! more is freed than in use, or the end of the region is reached, one pass moves all blocks together and tells the
//! owners their new offsets. So the part of a large region that is ever written is at most twice what is stored.

use core::ops::Range;

/// Bytes of a block's header: owner, length.
const HEAD: usize = 6;

/// Owner of freed blocks.
const NOBODY: u16 = u16::MAX;

/// The region, and how much of it is in use.
#[derive(Debug)]
pub(super) struct Arena<'m> {
    bytes: &'m mut [u8],
    /// Bytes from the start that hold blocks, freed ones included.
    used: usize,
    /// How many of these bytes belong to freed blocks.
    freed: usize,
}

impl<'m> Arena<'m> {
    pub(super) fn new(bytes: &'m mut [u8]) -> Self {
        Arena { bytes, used: 0, freed: 0 }
    }

    /// Bytes that a block of this length takes, including its header.
    pub(super) const fn cost(len: usize) -> usize {
        len + HEAD
    }

    /// Bytes that are free now, or would be after compaction.
    pub(super) fn room(&self) -> usize {
        self.bytes.len() - self.used + self.freed
    }

    /// Allocates a zeroed block and returns its offset. `moved` gets the owner and the new offset of every block that
    /// had to move.
    pub(super) fn allocate(&mut self, owner: u16, len: usize, moved: &mut dyn FnMut(u16, u32)) -> Option<u32> {
        if Self::cost(len) > self.room() {
            return None;
        }
        if self.freed > self.used / 2 || Self::cost(len) > self.bytes.len() - self.used {
            self.compact(moved);
        }
        let at = self.used;
        let claimed = u32::try_from(len).ok()?;
        u32::try_from(at + HEAD).ok()?;
        self.bytes[at..at + 2].copy_from_slice(&owner.to_le_bytes());
        self.bytes[at + 2..at + HEAD].copy_from_slice(&claimed.to_le_bytes());
        self.bytes[at + HEAD..at + HEAD + len].fill(0);
        self.used += HEAD + len;
        Some((at + HEAD) as u32)
    }

    /// Frees the block at `at`; 0 stands for no block.
    pub(super) fn free(&mut self, at: u32) {
        let Some(head) = (at as usize).checked_sub(HEAD) else { return };
        let (_, len) = self.head(head);
        self.bytes[head..head + 2].copy_from_slice(&NOBODY.to_le_bytes());
        self.freed += HEAD + len;
    }

    /// The block at `at`; empty when there is none.
    pub(super) fn get(&self, at: u32) -> &[u8] {
        let at = at as usize;
        self.bytes.get(at..at + self.len_of(at)).unwrap_or_default()
    }

    pub(super) fn get_mut(&mut self, at: u32) -> &mut [u8] {
        let at = at as usize;
        let end = at + self.len_of(at);
        self.bytes.get_mut(at..end).unwrap_or_default()
    }

    /// Copies the bytes in the range `bytes` of the region to offset `to`. Does nothing if they do not fit.
    pub(super) fn copy(&mut self, bytes: Range<usize>, to: usize) {
        if bytes.end.max(to + bytes.len()) <= self.bytes.len() {
            self.bytes.copy_within(bytes, to);
        }
    }

    fn len_of(&self, at: usize) -> usize {
        at.checked_sub(HEAD).map_or(0, |head| self.head(head).1)
    }

    /// Owner and length of the block whose header is at `at`.
    fn head(&self, at: usize) -> (u16, usize) {
        let head = self.bytes.get(at..).and_then(|bytes| bytes.first_chunk());
        let &[a, b, c, d, e, f] = head.unwrap_or(&[0; HEAD]);
        (u16::from_le_bytes([a, b]), u32::from_le_bytes([c, d, e, f]) as usize)
    }

    fn compact(&mut self, moved: &mut dyn FnMut(u16, u32)) {
        let (mut from, mut to) = (0, 0);
        while from < self.used {
            let (owner, len) = self.head(from);
            let whole = HEAD + len;
            if owner != NOBODY {
                if from != to {
                    self.bytes.copy_within(from..from + whole, to);
                    moved(owner, (to + HEAD) as u32);
                }
                to += whole;
            }
            from += whole;
        }
        self.used = to;
        self.freed = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rand::Rng;

    #[test]
    fn a_block_that_is_replaced_again_and_again_stays_at_the_start() {
        let mut memory = [0u8; 8192];
        let mut arena = Arena::new(&mut memory);
        let mut old = 0;
        for _ in 0..1000 {
            let new = arena.allocate(0, 100, &mut |_, at| old = at).unwrap();
            arena.free(old);
            old = new;
            assert!(arena.used <= 3 * Arena::cost(100), "{}", arena.used);
        }
    }

    #[test]
    fn blocks_keep_their_bytes_through_compaction() {
        let mut memory = [0u8; 512];
        let mut arena = Arena::new(&mut memory);
        let mut rng = Rng::from_seed(&[3; 32]);
        let mut blocks: [Option<(u32, u32)>; 12] = [None; 12];
        let mut refused = 0;
        for _ in 0..5000 {
            let owner = rng.below(blocks.len());
            match blocks[owner].take() {
                Some((at, len)) => {
                    assert_eq!(arena.get(at).len(), len as usize);
                    assert!(arena.get(at).iter().all(|&byte| byte == owner as u8 + 1));
                    arena.free(at);
                }
                None => {
                    let len = rng.below(90);
                    let fits = Arena::cost(len) <= arena.room();
                    let mut moves = vec![];
                    let at = arena.allocate(owner as u16, len, &mut |who, at| moves.push((who, at)));
                    assert_eq!(at.is_some(), fits);
                    for (who, at) in moves {
                        blocks[usize::from(who)].as_mut().unwrap().0 = at;
                    }
                    match at {
                        Some(at) => {
                            arena.get_mut(at).fill(owner as u8 + 1);
                            blocks[owner] = Some((at, len as u32));
                        }
                        None => refused += 1,
                    }
                }
            }
        }
        assert!(refused > 0);
    }
}
