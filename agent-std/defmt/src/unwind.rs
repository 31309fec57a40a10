//! Finds the true callers in a board's crash report, with the unwind tables of its ELF file.

use addr2line::gimli::{
    BaseAddresses, CfaRule, CieOrFde, DebugFrame, EhFrame, EndianSlice, FrameDescriptionEntry, LittleEndian, Register,
    RegisterRule, UnwindContext, UnwindSection,
};
use object::{Architecture, Object as _, ObjectSection as _, SectionKind};

type Bytes<'a> = EndianSlice<'a, LittleEndian>;

/// On a Cortex-M, a handler's return address is at least this (`EXC_RETURN`).
const EXCEPTION_RETURN: u32 = 0xffff_ff00;

/// What a board has recorded.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub pc: u32,
    pub lr: u32,
    /// Whether `words` are from a scan of the stack. Otherwise the frame pointers have led to them.
    pub is_scan: bool,
    /// Return addresses, each with its bytes above the stack pointer.
    pub words: Vec<(u32, u32)>,
}

impl Report {
    /// Reads `walk|scan,PC,LR,ADDRESS:DEPTH…`, whose numbers are hexadecimal.
    pub fn parse(text: &str) -> Option<Self> {
        let number = |digits: &str| u32::from_str_radix(digits, 16).ok();
        let word = |part: &str| part.split_once(':').and_then(|(address, depth)| number(address).zip(number(depth)));
        let mut parts = text.split(',');
        let is_scan = parts.next()? == "scan";
        let (pc, lr) = (number(parts.next()?)?, number(parts.next()?)?);
        Some(Report { pc, lr, is_scan, words: parts.map(word).collect::<Option<_>>()? })
    }
}

/// A caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The address behind the call.
    pub address: u32,
    /// Whether this call may have returned before the crash.
    pub is_guess: bool,
}

/// The frame of a function, at one of its instructions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The address of the function.
    pub function: u32,
    /// Its bytes. `None`: the table measures them from the frame pointer, which no report has.
    pub size: Option<u32>,
    /// How far below its end the return address is. `None`: that is still in its register.
    pub return_below_end: Option<u32>,
    /// Whether the function is about to set its frame pointer. That still is its caller's.
    pub is_in_prologue: bool,
}

/// What is known about the code at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// The ELF file has no code there. It is in the chip's ROM, or the address is wrong.
    Outside,
    /// It has no table.
    Unknown,
    Known(Frame),
}

/// Returns the callers, the innermost first. `code_at` describes an address.
pub fn callers(report: &Report, code_at: impl Fn(u32) -> Code) -> Vec<Caller> {
    let certain = |address| Caller { address, is_guess: false };
    let mut callers = Vec::new();
    let mut code = code_at(report.pc);
    // The bytes of the stack that belong to the functions before the one of `code`.
    let mut depth = 0;

    // The register has the first caller until the function saves it, and after a call to an address without code. A walk only
    // finds the saved one once the function has set its frame pointer.
    let in_register = match code {
        Code::Known(Frame { size, return_below_end: None, .. }) => Some((certain(report.lr), size.unwrap_or(0))),
        Code::Known(Frame { is_in_prologue: true, .. }) if !report.is_scan => Some((certain(report.lr), 0)),
        Code::Outside => Some((Caller { address: report.lr, is_guess: true }, 0)),
        Code::Known(_) | Code::Unknown => None,
    };
    let has_no_frame = in_register.is_some() || code == Code::Unknown;
    if has_no_frame && report.lr >= EXCEPTION_RETURN && !report.is_scan {
        // This is a handler, and the walk has found the callers of the code that it has interrupted.
        return callers;
    }
    let of_register = code_at(call_before(report.lr));
    let is_call = match (code, of_register) {
        (_, Code::Outside) => false,
        // The function's own call has returned. Some tables do not show that it has overwritten the register.
        (Code::Known(own), Code::Known(caller)) => own.function != caller.function,
        _ => true,
    };
    if let Some((caller, size)) = in_register.filter(|_| is_call) {
        callers.push(caller);
        (code, depth) = (of_register, size);
    }
    if !report.is_scan {
        callers.extend(report.words.iter().map(|(address, _)| certain(*address)));
        return callers;
    }

    while let Code::Known(Frame { size: Some(size), return_below_end: Some(below), .. }) = code
        && size >= below
        && let Some((address, _)) = report.words.iter().find(|(_, at)| *at == depth + size - below)
    {
        callers.push(certain(*address));
        (code, depth) = (code_at(call_before(*address)), depth + size);
    }
    // The words in a frame of known size are stale, even if its return address was not recorded.
    if let Code::Known(Frame { size: Some(size), .. }) = code {
        depth += size;
    }
    let rest = report.words.iter().filter(|(_, at)| *at >= depth);
    callers.extend(rest.map(|(address, _)| Caller { address: *address, is_guess: true }));
    callers
}

/// Returns an address within the call that returns to `address`. The instruction behind a call may belong to another function.
pub fn call_before(address: u32) -> u32 {
    (address & !1).wrapping_sub(1)
}

/// The unwind tables of an ELF file.
pub struct Tables<'a> {
    stack_pointer: Register,
    code: Vec<std::ops::Range<u64>>,
    debug: Table<'a, DebugFrame<Bytes<'a>>>,
    exceptions: Table<'a, EhFrame<Bytes<'a>>>,
}

impl<'a> Tables<'a> {
    pub fn new(file: &object::File<'a>) -> Self {
        let section = |name| file.section_by_name(name).and_then(|it| Some((it.data().ok()?, it.address())));
        let (debug, _) = section(".debug_frame").unwrap_or_default();
        let (exceptions, address) = section(".eh_frame").unwrap_or_default();
        let (mut debug, mut exceptions) =
            (DebugFrame::new(debug, LittleEndian), EhFrame::new(exceptions, LittleEndian));
        debug.set_address_size(4);
        exceptions.set_address_size(4);
        let code = file.sections().filter(|section| section.kind() == SectionKind::Text);
        Tables {
            stack_pointer: Register(if file.architecture() == Architecture::Arm { 13 } else { 2 }),
            code: code.map(|section| section.address()..section.address() + section.size()).collect(),
            debug: Table::new(debug, BaseAddresses::default()),
            exceptions: Table::new(exceptions, BaseAddresses::default().set_eh_frame(address)),
        }
    }

    pub fn code_at(&self, address: u32) -> Code {
        let address = u64::from(address);
        let frame = self.debug.frame_at(address, self.stack_pointer);
        match frame.or_else(|| self.exceptions.frame_at(address, self.stack_pointer)) {
            Some(frame) => Code::Known(frame),
            None if self.code.iter().any(|section| section.contains(&address)) => Code::Unknown,
            None => Code::Outside,
        }
    }
}

struct Table<'a, S> {
    section: S,
    bases: BaseAddresses,
    /// One for each function, in the order of their addresses.
    entries: Vec<FrameDescriptionEntry<Bytes<'a>>>,
}

impl<'a, S: UnwindSection<Bytes<'a>>> Table<'a, S> {
    fn new(section: S, bases: BaseAddresses) -> Self {
        let mut entries = Vec::new();
        let mut all = section.entries(&bases);
        while let Ok(Some(entry)) = all.next() {
            if let CieOrFde::Fde(partial) = entry {
                entries.extend(partial.parse(S::cie_from_offset).ok());
            }
        }
        // The linker sets the address of a function that it has dropped to 0, where some chips have other code.
        entries.retain(|entry| entry.initial_address() > 1);
        entries.sort_by_key(FrameDescriptionEntry::initial_address);
        Table { section, bases, entries }
    }

    fn frame_at(&self, address: u64, stack_pointer: Register) -> Option<Frame> {
        let behind = self.entries.partition_point(|entry| entry.initial_address() <= address);
        let entry = self.entries[..behind].last().filter(|entry| entry.contains(address))?;
        let mut context = UnwindContext::new();
        let mut rows = entry.rows(&self.section, &self.bases, &mut context).ok()?;
        let rows: Vec<_> = std::iter::from_fn(|| rows.next_row().ok()?.cloned()).collect();
        let index = rows.iter().position(|row| row.contains(address))?;
        let row = &rows[index];
        let size_by = |rule: &CfaRule<usize>| match *rule {
            CfaRule::RegisterAndOffset { register, offset } if register == stack_pointer => Some(offset),
            _ => None,
        };
        let size = size_by(row.cfa()).and_then(|offset| u16::try_from(offset).ok());
        // Later rows may use the stack pointer again, on the way to an epilogue.
        let first_with_frame_pointer = rows.iter().position(|row| size_by(row.cfa()).is_none());
        let is_in_prologue = first_with_frame_pointer == Some(index + 1);
        let return_below_end = match row.register(entry.cie().return_address_register()) {
            Some(RegisterRule::Offset(offset)) => Some(u16::try_from(-offset).ok().filter(|below| *below > 0)?.into()),
            None | Some(RegisterRule::SameValue) => None,
            Some(_) => return None,
        };
        let function = entry.initial_address().try_into().ok()?;
        Some(Frame { function, size: size.map(u32::from), return_below_end, is_in_prologue })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each function has 256 bytes of code. The first one is a leaf, the fifth one has no table, and then the code ends. The
    /// others have a prologue of 4 bytes.
    fn code_at(address: u32) -> Code {
        let (function, is_in_prologue) = (address & !0xff, address & 0xff < 4);
        match address >> 8 {
            1 => Code::Known(Frame { function, size: Some(8), return_below_end: None, is_in_prologue: false }),
            2..=4 => Code::Known(Frame { function, size: Some(32), return_below_end: Some(4), is_in_prologue }),
            5 => Code::Unknown,
            _ => Code::Outside,
        }
    }

    fn found(report: &str) -> Vec<String> {
        let callers = callers(&Report::parse(report).unwrap(), code_at);
        callers.iter().map(|it| format!("{:x}{}", it.address, if it.is_guess { "?" } else { "" })).collect()
    }

    #[test]
    fn the_register_only_counts_until_the_function_has_saved_it() {
        assert_eq!(found("walk,110,211,311:0"), ["211", "311"]);
        assert_eq!(found("walk,210,411,311:0"), ["311"]);
        assert_eq!(found("walk,0,211,311:0"), ["211?", "311"]);
        assert_eq!(found("walk,110,fffffff9"), [""; 0]);
    }

    #[test]
    fn a_return_into_the_same_function_is_no_caller() {
        assert_eq!(found("walk,120,111,311:0"), ["311"]);
        assert_eq!(found("walk,202,221,311:0"), ["311"]);
    }

    #[test]
    fn a_walk_from_a_prologue_lacks_the_first_caller() {
        assert_eq!(found("walk,202,411,311:0"), ["411", "311"]);
        assert_eq!(found("scan,202,411,411:1c"), ["411"]);
    }

    #[test]
    fn a_handler_without_a_frame_has_no_callers() {
        for pc in ["110", "202", "510"] {
            assert_eq!(found(&format!("walk,{pc},fffffff9,311:0")), [""; 0], "{pc}");
        }
        // This function has saved its return address, and uses the register for a number.
        assert_eq!(found("walk,210,fffffff9,311:0"), ["311"]);
    }

    #[test]
    fn stale_words_of_a_scan_are_dropped_as_far_as_the_tables_reach() {
        assert_eq!(found("scan,110,211,411:0,421:10,311:24,431:30,441:44"), ["211", "311", "441"]);
        assert_eq!(found("scan,210,0,411:8,511:1c,311:28,321:60"), ["511", "311?", "321?"]);
        assert_eq!(found("scan,210,0,411:8,311:28"), ["311?"]);
    }
}
