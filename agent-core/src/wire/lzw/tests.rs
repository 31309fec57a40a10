//! Compares the stream decoder, as hosts and as boards have it, with [`inflate`], which has another algorithm.

use super::{
    stream::{BOARD_GROUP, cache_index, memory_len},
    *,
};
use crate::rand::Rng;

fn packed(input: &[u8], lead: bool) -> Vec<u8> {
    let mut out = vec![0; input.len() * 2 + 16];
    let len = deflate(input, lead, &mut vec![0; DEFLATE_MEMORY], &mut out).expect("there is room");
    out.truncate(len);
    out
}

/// Packs codes that no encoder would write, and the end code.
fn of_codes(codes: impl IntoIterator<Item = u16>) -> Vec<u8> {
    let mut out = vec![0; 1 << 14];
    let (mut bits, mut state) = (BitWriter { out: &mut out, len: 0, bits: 0, available: 0 }, Codes::new());
    for code in codes.into_iter().chain([END]) {
        bits.put(code, state.hi().ilog2() as u8 + 1).expect("there is room");
        state.advance();
    }
    let len = bits.flush().expect("there is room");
    out[..len].to_vec()
}

fn streamed<const GROUP: usize>(input: &[u8]) -> Result<Vec<u8>, LzwError> {
    // The memory still has the table of an earlier stream.
    let (mut inflater, mut memory, mut out) = (Inflater::default(), vec![0xa7; memory_len(GROUP)], Vec::new());
    for &byte in input {
        inflater.push_with::<GROUP>(&mut memory, byte, &mut |piece| out.extend_from_slice(piece))?;
    }
    if inflater.ended() { Ok(out) } else { Err(LzwError::CutShort) }
}

/// The result on which all decoders agree.
fn decoded(input: &[u8]) -> Result<Vec<u8>, LzwError> {
    let result = streamed::<BOARD_GROUP>(input);
    assert!(streamed::<1>(input) == result, "{input:02x?}");
    let whole = inflate(input, &mut vec![0; inflate_table(input.len()) + 65_000]).map(<[u8]>::to_vec);
    assert!(whole == result || whole == Err(LzwError::TooLong), "{input:02x?}");
    result
}

#[test]
fn all_decoders_read_what_we_write_and_agree_on_damaged_data() {
    let mut rng = Rng::from_seed(&[3; 32]);
    for round in 0..120 {
        let len = [0, 1, 2, 3, 700, 1402, 5000, 60_000][round % 8];
        let spread = [1, 2, 4, 40, 256][round % 5];
        let input: Vec<u8> = (0..len).map(|_| rng.below(spread) as u8).collect();
        let mut packed = packed(&input, round % 3 == 0);
        assert!(decoded(&packed) == Ok(input), "len {len} spread {spread}");
        for _ in 0..4 {
            let at = rng.next_u32() as usize % packed.len();
            packed[at] ^= 1 << rng.below(8);
            let _ = decoded(&packed);
        }
    }
    assert_eq!(packed(b"", true), [0x00, 0x03, 0x02]);
}

#[test]
fn all_decoders_agree_on_garbage() {
    let mut rng = Rng::from_seed(&[4; 32]);
    for _ in 0..4000 {
        let len = 1 + rng.below(60);
        let _ = decoded(&(0..len).map(|_| rng.next_u32() as u8).collect::<Vec<_>>());
    }
}

#[test]
fn a_full_table_stays_in_use_without_a_clear() {
    let mut rng = Rng::from_seed(&[5; 32]);
    for _ in 0..20 {
        let codes = (0..5000).map(|k| match (rng.next_u32() as usize % (FIRST_FREE + k)).min(4095) as u16 {
            CLEAR | END => 0,
            code => code,
        });
        assert!(decoded(&of_codes(codes)).unwrap().len() > 5000);
    }
}

#[test]
fn the_longest_datagram_needs_no_scratch_for_its_table() {
    let count = 1090;
    let input = of_codes((0..count).map(|k| k % 256));
    assert!((MAX_PLAIN - 40..=MAX_PLAIN).contains(&input.len()), "{}", input.len());
    assert_eq!(inflate(&input, &mut [0; MAX_PLAIN]).map(<[u8]>::len), Ok(count.into()));
}

/// The state of a cluster has up to 512 user events, whose payloads may be padding.
#[test]
fn repetitive_data_is_within_the_work_limit() {
    for period in [1, 2, 3, 4, 8, 16, 17, 32, 64] {
        let pattern = || (0..period).cycle();
        let events = (0..512u16).flat_map(|number| number.to_be_bytes().into_iter().chain(pattern().take(500)));
        for input in [pattern().take(256_000).collect::<Vec<u8>>(), events.collect()] {
            assert!(streamed::<BOARD_GROUP>(&packed(&input, true)) == Ok(input), "period {period}");
        }
    }
}

#[test]
fn a_chain_that_avoids_the_cache_exceeds_the_work_limit() {
    let mut longest = 0;
    let input = of_codes((0..400).map(|k| match cache_index(k, BOARD_GROUP) {
        Some(_) => 0,
        None => core::mem::replace(&mut longest, (FIRST_FREE + k) as u16),
    }));
    assert!(streamed::<1>(&input).is_ok());
    assert_eq!(streamed::<BOARD_GROUP>(&input), Err(LzwError::TooLong));
}
