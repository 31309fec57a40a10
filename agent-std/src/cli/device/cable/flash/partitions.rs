//! The partition table of an ESP32, as it is in the flash ("Partition Tables" in the documentation of ESP-IDF), and where it has
//! room for settings.

use agent_base::text::one_line;

/// Bytes that the chip erases at once.
pub const SECTOR: u32 = 0x1000;
/// Bytes at the start of the flash that have the boot loader and the table. A project may move its table up to 0x10000.
pub const HEAD: u32 = 0x1_1000;
/// The partition that our components read. Whatever it contains may be replaced.
pub const OURS: &str = "lictor";

/// The lowest address of a table.
const FIRST_TABLE: usize = 0x8000;
/// Bytes of an entry, and how it begins.
const ENTRY: usize = 32;
const MAGIC: [u8; 2] = [0xAA, 0x50];
/// How the boot loader's image begins.
const IMAGE_MAGIC: u8 = 0xE9;
/// The flag of a partition that the chip decrypts.
const ENCRYPTED: u32 = 1;

/// An entry of the table.
struct Partition {
    name: String,
    kind: u8,
    subtype: u8,
    offset: u32,
    size: u32,
    flags: u32,
}

/// What the start of the flash says about the rest.
pub struct Table {
    /// The first address behind the table.
    end: u32,
    /// Bytes of the flash, according to the boot loader.
    flash_size: u32,
    partitions: Vec<Partition>,
}

impl Partition {
    fn read(entry: &[u8; ENTRY]) -> Self {
        let word = |at: usize| u32::from_le_bytes([entry[at], entry[at + 1], entry[at + 2], entry[at + 3]]);
        let name = entry[12..28].split(|byte| *byte == 0).next().unwrap_or_default();
        let name = one_line(&String::from_utf8_lossy(name));
        Partition { name, kind: entry[2], subtype: entry[3], offset: word(4), size: word(8), flags: word(28) }
    }

    fn overlaps(&self, sector: u32) -> bool {
        self.offset < sector.saturating_add(SECTOR) && sector < self.offset.saturating_add(self.size)
    }

    /// What ESP-IDF keeps in it, according to its type. `None`: that is up to the project.
    fn purpose(&self) -> Option<&'static str> {
        match (self.kind, self.subtype) {
            (0, _) => Some("firmware"),
            (1, 0) => Some("the state of OTA updates"),
            (1, 2 | 4) => Some("NVS"),
            (1, 0x80..=0x83) => Some("a file system"),
            (1, 6 | 0x40..=0x7f | 0x84..=0x8f | 0x91..) | (0x40.., _) => None,
            _ => Some("data of ESP-IDF"),
        }
    }

    fn check_usable(&self) -> Result<(), String> {
        let name = &self.name;
        if let Some(purpose) = self.purpose() {
            return Err(format!("the partition {name:?} is for {purpose}. {}", how_to_add(OURS)));
        }
        if self.flags & ENCRYPTED != 0 {
            return Err(format!("the partition {name:?} is encrypted, and espflash writes plain text"));
        }
        if self.size < SECTOR {
            return Err(format!("the partition {name:?} has {} bytes, and the settings need {SECTOR}", self.size));
        }
        Ok(())
    }
}

impl Table {
    /// Finds the table in the first [`HEAD`] bytes of the flash.
    ///
    /// # Errors
    /// There is none.
    pub fn find(head: &[u8]) -> Result<Self, String> {
        let mut sectors = (FIRST_TABLE..head.len()).step_by(SECTOR as usize);
        let (Some(at), Some([IMAGE_MAGIC, _, _, size])) =
            (sectors.find(|at| head[*at..].starts_with(&MAGIC)), head.first_chunk().copied())
        else {
            return Err(
                "the board has no partition table: flash the project's firmware first. Or its flash is encrypted"
                    .to_owned(),
            );
        };
        let entries = head[at..].as_chunks::<ENTRY>().0.iter().take(SECTOR as usize / ENTRY);
        let partitions = entries.take_while(|entry| entry.starts_with(&MAGIC)).map(Partition::read).collect();
        // These chips address at most 16 MB.
        Ok(Table { end: at as u32 + SECTOR, flash_size: 1 << (20 + (size >> 4).min(4)), partitions })
    }

    /// Returns the address of the partition `name`.
    ///
    /// # Errors
    /// It is missing, or cannot take settings.
    pub fn address_of(&self, name: &str) -> Result<u32, String> {
        let Some(partition) = self.partitions.iter().find(|partition| partition.name == name) else {
            let names: Vec<&str> = self.partitions.iter().map(|partition| &*partition.name).collect();
            return Err(format!(
                "the board has no partition {name:?}, only {}. {}",
                names.join(", "),
                how_to_add(name)
            ));
        };
        if !partition.offset.is_multiple_of(SECTOR) {
            return Err(format!("the partition {name:?} begins within a sector, at {:#x}", partition.offset));
        }
        partition.check_usable()?;
        self.check(partition.offset).map(|()| partition.offset)
    }

    /// Checks that nothing of the project depends on the sector at `address`, as far as the table shows.
    ///
    /// # Errors
    /// Says what is there.
    pub fn check(&self, address: u32) -> Result<(), String> {
        if address < self.end {
            return Err(format!("the boot loader and the partition table are below {:#x}", self.end));
        }
        if address >= self.flash_size {
            return Err(format!("{address:#x} is outside of the flash, which has {} MB", self.flash_size >> 20));
        }
        for partition in self.partitions.iter().filter(|partition| partition.overlaps(address)) {
            partition.check_usable()?;
            if partition.offset != address {
                let Partition { name, offset, .. } = partition;
                return Err(format!("{address:#x} is within the partition {name:?}, which begins at {offset:#x}"));
            }
        }
        Ok(())
    }
}

fn how_to_add(name: &str) -> String {
    format!("Add `{name}, data, undefined, , 0x1000` to the project's partition table, and flash the project")
}
