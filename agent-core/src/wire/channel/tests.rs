//! The bytes of the channel. `agent-server` tests both sides against the crate `snow`.
#![allow(clippy::unwrap_used, reason = "clippy does not see that a module behind `cfg(all(test, …))` is a test")]

use proptest::prelude::*;
use serde_json::Value;

use super::*;

const SECRET: &str = "5f1c0a52-9d3e-4b7a-8c21-6e0f4d2b9a17";

fn hex(text: &Value) -> Vec<u8> {
    let text = text.as_str().unwrap();
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
}

fn greet(secret: &str, datacenter: &str, ephemeral: [u8; 32]) -> (Initiator, [u8; HELLO]) {
    let (keys, mut hello) = (Keys::of(secret), [0; HELLO]);
    let mut board = Initiator::new(&keys, datacenter, ephemeral).unwrap();
    board.write_hello(&keys, &mut hello);
    (board, hello)
}

/// The board's sealer, and the server's opener.
fn pair() -> (Sealer, Opener) {
    let (mut board, hello) = greet(SECRET, "dc1", [1; 32]);
    let (answer, _, opener) = respond(&Keys::of(SECRET), "dc1", &hello, [2; 32]).unwrap();
    (board.finish(&answer).unwrap().0, opener)
}

fn sealed(sealer: &mut Sealer, plaintext: &[u8]) -> Vec<u8> {
    let mut record = RecordBuffer::EMPTY;
    assert_eq!(sealer.seal(plaintext, &mut record), plaintext.len().min(MAX_PLAINTEXT));
    record.as_bytes().to_vec()
}

/// All plaintext in `bytes`, which arrive in pieces, and the error that ended it.
fn opened(opener: &mut Opener, bytes: &[u8], piece: usize) -> (Vec<u8>, Option<BadRecord>) {
    let (mut record, mut all) = (RecordBuffer::EMPTY, Vec::new());
    for mut data in bytes.chunks(piece) {
        while !data.is_empty() {
            match opener.open(&mut record, &mut data) {
                Ok(plaintext) => all.extend(plaintext.unwrap_or_default()),
                Err(error) => return (all, Some(error)),
            }
        }
    }
    (all, None)
}

#[test]
fn version_1_stays() {
    let known: Value = serde_json::from_str(include_str!("../../../vectors/channel.json")).unwrap();
    let text = |name: &str| known[name].as_str().unwrap();
    let key = |name: &str| hex(&known[name]).try_into().unwrap();
    let keys = Keys::of(text("secret"));
    assert_eq!(keys.id()[..], hex(&known["key_id"]));
    assert_eq!(Keys::of(text("long_secret")).id()[..], hex(&known["long_key_id"]));
    let (mut board, hello) = greet(text("secret"), text("datacenter"), key("board_ephemeral"));
    assert_eq!((&hello[..], Keys::id_in(&hello)), (&hex(&known["hello"])[..], keys.id()));
    let (answer, of_server, for_server) = respond(&keys, text("datacenter"), &hello, key("server_ephemeral")).unwrap();
    assert_eq!(answer[..], hex(&known["answer"]));
    let (of_board, for_board) = board.finish(&answer).unwrap();
    for (name, mut sealer, mut opener) in
        [("board_records", of_board, for_server), ("server_records", of_server, for_board)]
    {
        for example in known[name].as_array().unwrap() {
            let (plaintext, record) = (hex(&example["plaintext"]), hex(&example["record"]));
            assert_eq!(sealed(&mut sealer, &plaintext), record);
            assert_eq!(opened(&mut opener, &record, 7), (plaintext, None));
        }
    }
}

#[test]
fn a_handshake_needs_the_token_the_datacenter_and_every_byte() {
    let (keys, (_, hello)) = (Keys::of(SECRET), greet(SECRET, "dc1", [1; 32]));
    assert!(respond(&Keys::of("another"), "dc1", &hello, [2; 32]).is_none());
    assert!(respond(&keys, "dc2", &hello, [2; 32]).is_none());
    for at in 0..HELLO {
        let mut damaged = hello;
        damaged[at] ^= 1;
        assert!(respond(&keys, "dc1", &damaged, [2; 32]).is_none(), "byte {at}");
    }
    let (answer, ..) = respond(&keys, "dc1", &hello, [2; 32]).unwrap();
    for at in [0, 31, 32, MESSAGE - 1] {
        let mut damaged = answer;
        damaged[at] ^= 1;
        assert!(greet(SECRET, "dc1", [1; 32]).0.finish(&damaged).is_none(), "byte {at}");
    }
    assert!(greet(SECRET, "dc1", [1; 32]).0.finish(&[0; MESSAGE]).is_none(), "a point of low order");
    assert!(greet(SECRET, "dc1", [3; 32]).0.finish(&answer).is_none(), "the answer to another hello");
    assert!(Initiator::new(&keys, &"d".repeat(MAX_DATACENTER + 1), [1; 32]).is_none());
}

#[test]
fn a_record_opens_once_and_only_in_its_place() {
    let (mut sealer, mut opener) = pair();
    let [one, two, three] = [b"one", b"two", b"3rd"].map(|text| sealed(&mut sealer, text));
    let repeated = [&one[..], &two, &two].concat();
    assert_eq!(opened(&mut opener, &repeated, 100), (b"onetwo".to_vec(), Some(BadRecord::Tag)));
    assert_eq!(opened(&mut pair().1, &[one, three].concat(), 100), (b"one".to_vec(), Some(BadRecord::Tag)));
    for len in [0_u16, 16, 529, u16::MAX] {
        assert_eq!(opened(&mut opener, &len.to_be_bytes(), 1), (vec![], Some(BadRecord::Length)));
    }
    assert!(sealed(&mut sealer, b"").is_empty());
    assert_eq!(sealed(&mut sealer, &[7; 600]).len(), 530);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..<_>::default() })]

    /// Of a stream with one damaged bit, exactly the records before it are delivered.
    #[test]
    fn no_byte_of_a_damaged_record_is_delivered(
        texts in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..=MAX_PLAINTEXT), 1..4),
        piece in 1..700_usize,
        damage: prop::sample::Index,
    ) {
        let (mut sealer, mut opener) = pair();
        let mut bytes: Vec<u8> = texts.iter().flat_map(|text| sealed(&mut sealer, text)).collect();
        prop_assert_eq!(opened(&mut opener, &bytes, piece), (texts.concat(), None));
        let bit = damage.index(8 * bytes.len());
        bytes[bit / 8] ^= 1 << (bit % 8);
        let mut end = 0;
        let whole = texts.iter().take_while(|text| {
            end += text.len() + 18;
            end <= bit / 8
        });
        prop_assert_eq!(opened(&mut pair().1, &bytes, piece).0, whole.flatten().copied().collect::<Vec<u8>>());
    }
}
