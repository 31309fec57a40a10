//! A raft directory that exists in memory only, for servers that store nothing.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    sync::{Arc, Mutex, MutexGuard},
};

use agent_base::sync::lock;

use super::disk::{Disk, DiskFile};

/// Files in memory, which end with the process.
#[derive(Debug, Default)]
pub struct Memory {
    files: Mutex<BTreeMap<String, MemoryFile>>,
}

/// One file. All handles of it have the same content.
#[derive(Clone, Debug, Default)]
struct MemoryFile(Arc<Mutex<Vec<u8>>>);

impl Memory {
    fn files(&self) -> MutexGuard<'_, BTreeMap<String, MemoryFile>> {
        lock(&self.files)
    }
}

impl MemoryFile {
    fn bytes(&self) -> MutexGuard<'_, Vec<u8>> {
        lock(&self.0)
    }
}

/// Converts an offset in a file.
fn index(at: u64) -> io::Result<usize> {
    usize::try_from(at).map_err(|_| ErrorKind::FileTooLarge.into())
}

impl Disk for Memory {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.files().keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let file = self.files().get(name).cloned().ok_or(ErrorKind::NotFound)?;
        Ok(Box::new(file))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let file = self.files().entry(name.to_owned()).or_default().clone();
        file.bytes().clear();
        Ok(Box::new(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = self.files();
        let file = files.remove(from).ok_or(ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files().remove(name).map(drop).ok_or(ErrorKind::NotFound.into())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn room(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }
}

impl DiskFile for MemoryFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.bytes().len() as u64)
    }

    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let bytes = self.bytes();
        let rest = bytes.get(index(at)?..).unwrap_or_default();
        let read = rest.len().min(buf.len());
        buf[..read].copy_from_slice(&rest[..read]);
        Ok(read)
    }

    fn write_at(&mut self, written: &[u8], at: u64) -> io::Result<()> {
        let (mut bytes, at) = (self.bytes(), index(at)?);
        let end = at.checked_add(written.len()).ok_or(ErrorKind::FileTooLarge)?;
        if bytes.len() < end {
            bytes.resize(end, 0);
        }
        bytes[at..end].copy_from_slice(written);
        Ok(())
    }

    fn truncate(&mut self, len: u64) -> io::Result<()> {
        self.bytes().resize(index(len)?, 0);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_in_memory_behave_like_others() {
        let disk = Memory::default();
        let mut file = disk.create("a").unwrap();
        file.write_at(b"cd", 2).unwrap();
        file.write_at(b"ab", 0).unwrap();
        disk.rename("a", "b").unwrap();
        let again = disk.open("b").unwrap();
        file.truncate(3).unwrap();
        let mut read = [0; 4];
        assert_eq!((again.read_at(&mut read, 1).unwrap(), &read), (2, b"bc\0\0"));
        assert_eq!((again.read_at(&mut read, 9).unwrap(), again.len().unwrap()), (0, 3));
        assert!(disk.open("a").is_err() && disk.remove("a").is_err());
        disk.remove("b").unwrap();
        assert_eq!((disk.list().unwrap(), file.len().unwrap()), (Vec::new(), 3), "open files stay usable");
        assert_eq!(disk.create("b").unwrap().len().unwrap(), 0);
    }
}
