//! The functions, files and lines of addresses.

use addr2line::{
    Context, demangle_auto,
    gimli::{Dwarf, EndianSlice, LittleEndian},
};
use object::{Object as _, ObjectSection as _, ObjectSymbol as _, SymbolKind};

/// A function at an address. What the ELF file does not say is empty, or 0.
#[derive(Debug, Default)]
pub struct Function {
    pub name: String,
    pub file: String,
    pub line: u32,
}

/// The debug information and the symbols of an ELF file.
pub struct Source<'a> {
    file: &'a object::File<'a>,
    debug_info: Option<Context<EndianSlice<'a, LittleEndian>>>,
}

impl<'a> Source<'a> {
    pub fn new(file: &'a object::File<'a>) -> Self {
        let section = |name| file.section_by_name(name).and_then(|section| section.data().ok()).unwrap_or_default();
        let dwarf = Dwarf::load(|id| Ok::<_, ()>(EndianSlice::new(section(id.name()), LittleEndian)));
        Source { file, debug_info: dwarf.ok().and_then(|dwarf| Context::from_dwarf(dwarf).ok()) }
    }

    /// Returns the function at `address`, and then those into which it was inlined. There is at least one.
    pub fn functions(&self, address: u64) -> Vec<Function> {
        let mut functions = Vec::new();
        let mut frames = self.debug_info.as_ref().and_then(|info| info.find_frames(address).skip_all_loads().ok());
        while let Some(Ok(Some(frame))) = frames.as_mut().map(|frames| frames.next()) {
            let (file, line) = frame.location.map_or((None, None), |location| (location.file, location.line));
            functions.push(Function {
                name: frame.function.as_ref().and_then(|name| name.demangle().ok()).unwrap_or_default().into_owned(),
                file: file.unwrap_or_default().to_owned(),
                line: line.unwrap_or(0),
            });
        }
        let mut outermost = functions.pop().unwrap_or_default();
        if outermost.name.is_empty() {
            outermost.name = self.symbol(address).unwrap_or_default();
        }
        functions.push(outermost);
        functions
    }

    /// Returns the file and line of an address. Of inlined functions, it takes the innermost one outside of Rust's own library,
    /// which is the one that has called `panic!` or `unwrap`.
    pub fn place(&self, address: u64) -> Option<String> {
        let mut functions = self.functions(address);
        functions.retain(|function| !function.file.is_empty());
        let own = functions.iter().find(|function| !function.file.replace('\\', "/").contains("/library/core/"));
        let Function { file, line, .. } = own.or(functions.last())?;
        Some(if *line == 0 { file.clone() } else { format!("{file}:{line}") })
    }

    fn symbol(&self, address: u64) -> Option<String> {
        let mut functions = self.file.symbols().filter(|symbol| symbol.kind() == SymbolKind::Text);
        // The address of a function in Thumb code is odd.
        let symbol = functions.find(|symbol| address.wrapping_sub(symbol.address() & !1) < symbol.size())?;
        Some(demangle_auto(symbol.name().ok()?.into(), None).into_owned())
    }
}
