//! The messages of multicast DNS (RFC 6762 §18).
//!
//! hickory reads and writes headers and names. Its records are not used: the top bit of their class means something else
//! here, and a record that it refuses would hide the claims behind it.

use std::{
    net::{Ipv4Addr, SocketAddrV4},
    sync::Arc,
};

use hickory_proto::{
    ProtoError,
    op::{Header, MessageType, OpCode, ResponseCode},
    rr::{self, RecordType},
    serialize::binary::{BinDecodable as _, BinDecoder, BinEncodable as _, BinEncoder, DecodeError, NameEncoding},
};

pub const GROUP: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(224, 0, 0, 251), 5353);
/// Maximum size of a received message in bytes (RFC 6762 §17).
pub const MAX_MESSAGE: usize = 9000;
/// Maximum size of a sent message in bytes. It needs no fragments.
const MAX_SENT: usize = 1400;
/// The same for an ordinary DNS client (RFC 1035 §2.3.4).
const MAX_ONE_SHOT: usize = 512;
const HEADER_BYTES: usize = 12;

const CLASS_IN: u16 = 1;
const CLASS_ANY: u16 = 255;
/// In the class of a question, it asks for a unicast response. In that of a record, it replaces the cached ones.
const TOP_BIT: u16 = 0x8000;
/// The flags of an authoritative response.
const RESPONSE: u16 = 0x8400;
const TRUNCATED: u16 = 0x0200;

/// A domain name in lower case, without a final dot.
pub type Name = Arc<str>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    pub name: Name,
    pub kind: RecordType,
    pub wants_unicast: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Record {
    pub name: Name,
    /// In seconds. 0 withdraws the record.
    pub ttl: u32,
    pub data: Data,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Data {
    A(Ipv4Addr),
    Ptr(Name),
    Srv {
        port: u16,
        host: Name,
    },
    /// Ours are empty, and the texts of others are not read.
    Txt,
    /// Ours say that the name only has IPv4 addresses, so that clients do not wait for others (RFC 6762 §6.1).
    Nsec,
    Other(RecordType),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    pub id: u16,
    pub is_response: bool,
    /// In a query: more known answers follow.
    pub is_truncated: bool,
    pub questions: Vec<Question>,
    pub answers: Vec<Record>,
    /// In a query: the records that a host probes for.
    pub authorities: Vec<Record>,
    pub additionals: Vec<Record>,
}

impl Data {
    pub fn kind(&self) -> RecordType {
        match self {
            Data::A(_) => RecordType::A,
            Data::Ptr(_) => RecordType::PTR,
            Data::Srv { .. } => RecordType::SRV,
            Data::Txt => RecordType::TXT,
            Data::Nsec => RecordType::NSEC,
            Data::Other(kind) => *kind,
        }
    }
}

impl Message {
    /// Reads a message up to its first damage. `None`: it is no standard query or response.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut decoder = BinDecoder::new(bytes);
        let header = Header::read(&mut decoder).ok()?;
        let metadata = header.metadata;
        if metadata.op_code != OpCode::Query || metadata.response_code != ResponseCode::NoError {
            return None;
        }
        let mut message = Message {
            id: metadata.id,
            is_response: metadata.message_type == MessageType::Response,
            is_truncated: metadata.truncation,
            ..Message::default()
        };
        // What comes before the damage may be a claim.
        let _ = message.read_sections(&mut decoder, &header);
        Some(message)
    }

    fn read_sections(&mut self, decoder: &mut BinDecoder<'_>, header: &Header) -> Result<(), DecodeError> {
        let counts = &header.counts;
        for _ in 0..counts.queries {
            let (name, kind) = (read_name(decoder)?, decoder.read_u16()?.unverified().into());
            let class = decoder.read_u16()?.unverified();
            if [CLASS_IN, CLASS_ANY].contains(&(class & !TOP_BIT)) {
                self.questions.push(Question { name, kind, wants_unicast: class & TOP_BIT != 0 });
            }
        }
        for (count, section) in [
            (counts.answers, &mut self.answers),
            (counts.authorities, &mut self.authorities),
            (counts.additionals, &mut self.additionals),
        ] {
            for _ in 0..count {
                section.push(read_record(decoder)?);
            }
        }
        Ok(())
    }

    /// Returns the datagrams with its questions and records. Additional records that do not fit into the last one are left out.
    pub fn emit(&self) -> Vec<Vec<u8>> {
        let mut rest = Sections::of(self);
        let mut datagrams = Vec::new();
        while !(rest.questions.is_empty() && rest.answers.is_empty()) {
            datagrams.push(self.emit_one(&mut rest, Receiver::Responder));
        }
        datagrams
    }

    /// Returns the only datagram for an ordinary DNS client, such as that of Android (RFC 6762 §6.7).
    pub fn emit_one_shot(&self) -> Vec<u8> {
        self.emit_one(&mut Sections::of(self), Receiver::OneShot)
    }

    fn emit_one(&self, rest: &mut Sections<'_>, receiver: Receiver) -> Vec<u8> {
        let limit = if receiver == Receiver::OneShot { MAX_ONE_SHOT } else { MAX_SENT };
        let mut bytes = vec![0; HEADER_BYTES];
        let mut encoder = BinEncoder::with_offset(&mut bytes, HEADER_BYTES as u32);
        let write = |encoder: &mut BinEncoder<'_>, record: &Record| write_record(encoder, record, receiver);
        let questions = fill(&mut encoder, limit, &mut rest.questions, write_question);
        let answers = fill(&mut encoder, limit, &mut rest.answers, write);
        let mut flags = if self.is_response { RESPONSE } else { 0 };
        let mut additionals = 0;
        if rest.answers.is_empty() {
            additionals = fill(&mut encoder, limit, &mut rest.additionals, write);
        } else if receiver == Receiver::OneShot {
            flags |= TRUNCATED;
        }
        let header = [self.id, flags, questions, answers, 0, additionals];
        bytes[..HEADER_BYTES].copy_from_slice(header.map(u16::to_be_bytes).as_flattened());
        bytes
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Receiver {
    /// A program that speaks multicast DNS.
    Responder,
    /// An ordinary DNS client.
    OneShot,
}

/// What is not written yet.
struct Sections<'a> {
    questions: &'a [Question],
    answers: &'a [Record],
    additionals: &'a [Record],
}

impl<'a> Sections<'a> {
    fn of(message: &'a Message) -> Self {
        Sections { questions: &message.questions, answers: &message.answers, additionals: &message.additionals }
    }
}

/// Takes the first items that fit, and returns their number. One that cannot be encoded is skipped.
fn fill<T>(
    encoder: &mut BinEncoder<'_>,
    limit: usize,
    items: &mut &[T],
    write: impl Fn(&mut BinEncoder<'_>, &T) -> Result<(), ProtoError>,
) -> u16 {
    let mut count = 0;
    while let [item, rest @ ..] = *items {
        let start = encoder.offset();
        let written = write(encoder, item);
        if written.is_ok() && encoder.offset() <= limit {
            count += 1;
        } else {
            encoder.set_offset(start);
            encoder.trim();
            if written.is_ok() {
                break;
            }
        }
        *items = rest;
    }
    count
}

fn read_name(decoder: &mut BinDecoder<'_>) -> Result<Name, DecodeError> {
    let labels = rr::Name::read(decoder)?;
    // A dot inside a label must not make it equal to one of our names.
    let text = |label| String::from_utf8_lossy(label).to_ascii_lowercase().replace('.', "\\.");
    Ok(Vec::from_iter(labels.iter().map(text)).join(".").into())
}

fn read_record(decoder: &mut BinDecoder<'_>) -> Result<Record, DecodeError> {
    let (name, kind) = (read_name(decoder)?, decoder.read_u16()?.unverified().into());
    let _class = decoder.read_u16()?;
    let ttl = decoder.read_u32()?.unverified();
    let len = decoder.read_u16()?.unverified();
    // No message is longer than `MAX_MESSAGE`.
    let inside = decoder.clone(decoder.index() as u16);
    decoder.read_slice(len.into())?;
    Ok(Record { name, ttl, data: read_data(inside, kind).unwrap_or(Data::Other(kind)) })
}

fn read_data(mut decoder: BinDecoder<'_>, kind: RecordType) -> Result<Data, DecodeError> {
    Ok(match kind {
        RecordType::A => Data::A(decoder.read_u32()?.unverified().into()),
        RecordType::PTR => Data::Ptr(read_name(&mut decoder)?),
        RecordType::SRV => {
            let _priority_and_weight = decoder.read_u32()?;
            Data::Srv { port: decoder.read_u16()?.unverified(), host: read_name(&mut decoder)? }
        }
        RecordType::TXT => Data::Txt,
        RecordType::NSEC => Data::Nsec,
        _ => Data::Other(kind),
    })
}

fn write_name(encoder: &mut BinEncoder<'_>, name: &str) -> Result<(), ProtoError> {
    rr::Name::from_labels(name.split('.').map(str::as_bytes))?.emit(encoder)
}

fn write_question(encoder: &mut BinEncoder<'_>, question: &Question) -> Result<(), ProtoError> {
    write_name(encoder, &question.name)?;
    encoder.emit_u16(question.kind.into())?;
    encoder.emit_u16(if question.wants_unicast { CLASS_IN | TOP_BIT } else { CLASS_IN })
}

fn write_record(encoder: &mut BinEncoder<'_>, record: &Record, receiver: Receiver) -> Result<(), ProtoError> {
    // Other hosts add their own instances to a list of services.
    let replaces = receiver == Receiver::Responder && !matches!(record.data, Data::Ptr(_));
    write_name(encoder, &record.name)?;
    encoder.emit_u16(record.data.kind().into())?;
    encoder.emit_u16(if replaces { CLASS_IN | TOP_BIT } else { CLASS_IN })?;
    encoder.emit_u32(record.ttl)?;
    let length = encoder.place::<u16>()?;
    match &record.data {
        Data::A(address) => encoder.emit_u32(address.to_bits())?,
        Data::Ptr(target) => write_name(encoder, target)?,
        Data::Srv { port, host } => {
            encoder.emit_u32(0)?;
            encoder.emit_u16(*port)?;
            // Ordinary DNS clients do not expect compression here, or in NSEC.
            write_name(&mut encoder.with_name_encoding(NameEncoding::Uncompressed), host)?;
        }
        Data::Txt => encoder.emit_u8(0)?,
        Data::Nsec => {
            write_name(&mut encoder.with_name_encoding(NameEncoding::Uncompressed), &record.name)?;
            // Window 0 has one byte, with the bit of type A.
            encoder.emit_vec(&[0, 1, 0x40])?;
        }
        Data::Other(_) => {}
    }
    let len = encoder.len_since_place(&length) as u16;
    length.replace(encoder, len)
}
