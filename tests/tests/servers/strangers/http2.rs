//! Frames of HTTP/2 (RFC 9113) for gRPC, and subscriptions on the RPC port.

use super::*;

pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const PING: u8 = 6;
const GO_AWAY: u8 = 7;
/// The flag for the end of a stream. In a ping, it marks the answer.
pub const END: u8 = 1;
pub const END_HEADERS: u8 = 4;
/// The first byte of gRPC on the RPC port.
const STREAMING: u8 = 8;

#[derive(Clone)]
pub struct Frame {
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
    pub payload: Vec<u8>,
}

impl Frame {
    pub fn read(mut from: impl std::io::Read) -> Result<Self> {
        let mut head = [0; 9];
        from.read_exact(&mut head)?;
        let [high, middle, low, kind, flags, stream @ ..] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
        from.read_exact(&mut payload)?;
        Ok(Frame { kind, flags, stream: u32::from_be_bytes(stream), payload })
    }

    fn bytes(&self) -> Vec<u8> {
        let length = (self.payload.len() as u32).to_be_bytes();
        [&length[1..], &[self.kind, self.flags], &self.stream.to_be_bytes(), &self.payload].concat()
    }
}

/// What both sides begin with: settings, their acknowledgement, and a window update.
pub fn opening() -> Vec<Frame> {
    let settings = vec![0, 1, 0, 0, 0x10, 0, 0, 3, 0, 0, 0, 100, 0, 4, 0, 1, 0, 0, 0, 5, 0, 0, 0x40, 0];
    [(4, 0, settings), (4, 1, Vec::new()), (8, 0, vec![0, 1, 0, 0])]
        .map(|(kind, flags, payload)| Frame { kind, flags, stream: 0, payload })
        .into()
}

/// Headers that begin with fields of the static table. The others enter the dynamic table (RFC 7541).
pub fn headers(flags: u8, indexed: &[u8], fields: &[(&str, &str)]) -> Frame {
    let mut payload = indexed.to_vec();
    for (name, value) in fields {
        payload.extend([&[0x40, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat());
    }
    // `cache-control: no-cache` in the Huffman code, from RFC 7541 §C.4.2.
    payload.extend([0x58, 0x86, 0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf]);
    Frame { kind: HEADERS, flags: flags | END_HEADERS, stream: 1, payload }
}

/// A message of gRPC.
pub fn data(flags: u8, message: &[u8]) -> Frame {
    let payload = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
    Frame { kind: DATA, flags, stream: 1, payload }
}

pub fn whole(frames: &[Frame]) -> Vec<u8> {
    frames.iter().flat_map(Frame::bytes).collect()
}

/// Damages the bytes, or one frame inside the right framing.
pub fn damaged(damage: &mut Damage, frames: &[Frame]) -> Vec<u8> {
    let mut frames = frames.to_vec();
    let at = damage.below(frames.len());
    match damage.below(6) {
        0 => return damage.of(&[whole(&frames)]),
        1 => frames[at].kind = damage.below(11) as u8,
        2 => frames[at].flags ^= 1 << damage.below(6),
        3 => frames.insert(at, damage.pick(&frames).clone()),
        _ => frames[at].payload = damage.of(&[[&frames[at].payload[..], &[0]].concat(), frames[0].payload.clone()]),
    }
    whole(&frames)
}

#[test]
fn subscriptions() -> Result<()> {
    isolated(|| {
        let agent = server(json!({}))?;
        survived(&agent, subscribe(agent.rpc()))
    })
}

fn subscribe(port: SocketAddr) -> Result<()> {
    let path = "/subscribe.StateChangeSubscription/Subscribe";
    let fields = [(":path", path), (":authority", "dc1"), ("content-type", "application/grpc"), ("te", "trailers")];
    // `:method: POST` and `:scheme: http`.
    let call = |message: &[u8]| [opening(), vec![headers(0, &[0x83, 0x86], &fields), data(END, message)]].concat();
    let message = b"\x08\x01\x12\x06consul\x1a\x01t\x20\x01\x2a\x03dc1\x52\x08\x0a\x06consul".to_vec();
    let (mut damage, mut reactions) = (Damage::new(), BTreeSet::new());
    for _ in 0..count(400) {
        let answer = exchange(port, &[&[STREAMING], PREFACE, &damaged(&mut damage, &call(&message))].concat())?;
        let mut rest = &answer[..];
        let ends = std::iter::from_fn(|| Frame::read(&mut rest).ok()).any(|frame| frame.kind == GO_AWAY);
        reactions.extend(ends.then_some("frames refused"));

        let mut stream = connect(port)?;
        let frames = call(&damage.of(std::slice::from_ref(&message)));
        stream.write_all(&[&[STREAMING], PREFACE, &whole(&frames)].concat())?;
        // With an index that the server has not reached, the answer takes seconds.
        stream.set_read_timeout(Some(Duration::from_millis(100)))?;
        let head = std::iter::from_fn(|| Frame::read(&stream).ok()).find(|frame| frame.kind == HEADERS);
        reactions.extend(head.map(|head| if head.flags & END != 0 { "call refused" } else { "subscribed" }));
    }
    shown(&reactions, &["frames refused", "call refused", "subscribed"])
}
