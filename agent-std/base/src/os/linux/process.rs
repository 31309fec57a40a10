//! What this process uses, from the files of Linux.

use std::fs;

use crate::os::{MemoryUse, ProcessUse};

/// The kernel's unit of processor time: 100 ticks a second on every machine.
const TICKS: f64 = 100.0;

/// The memory that this process uses.
pub fn memory_use() -> Option<MemoryUse> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let bytes = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        Some(line.trim().strip_suffix(" kB")?.parse::<f64>().ok()? * 1024.0)
    };
    Some(MemoryUse { private: Some(bytes("RssAnon:")?), all: bytes("VmRSS:")? })
}

/// What else it uses.
pub fn process_use() -> Option<ProcessUse> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The name of the program is in parentheses and may contain spaces.
    let fields: Vec<&str> = stat.rsplit_once(')').map_or("", |(_, rest)| rest.trim()).split(' ').collect();
    let field = |number: usize| fields.get(number - 3).and_then(|text| text.parse::<f64>().ok()).unwrap_or_default();
    Some(ProcessUse {
        cpu: (field(14) + field(15)) / TICKS,
        started: booted().map(|booted| booted + field(22) / TICKS),
        virtual_memory: field(23),
        // The directory itself is open while it is read.
        descriptors: fs::read_dir("/proc/self/fd").ok().map(|open| open.count().saturating_sub(1) as f64),
    })
}

/// When the system started, in seconds since 1970.
fn booted() -> Option<f64> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}
