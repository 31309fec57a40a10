//! Writes gzip without compression (RFC 1952, and RFC 1951 §3.2.4), for data that is not worth it. With level 0, flate2
//! still passes each byte through its compressor, which took a quarter of a restore.

use std::io::{self, Write};

/// The magic number, the method "deflate", no flags, no time, and an unknown system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

/// Each write becomes a block of up to 65,535 bytes, so put a buffer before it.
pub struct StoredGzip<W> {
    out: W,
    sum: flate2::Crc,
}

impl<W: Write> StoredGzip<W> {
    /// Writes the header.
    ///
    /// # Errors
    /// That of `out`.
    pub fn new(mut out: W) -> io::Result<Self> {
        out.write_all(&HEADER)?;
        Ok(StoredGzip { out, sum: flate2::Crc::new() })
    }

    /// Writes the last block and the checksum.
    ///
    /// # Errors
    /// That of `out`.
    pub fn finish(mut self) -> io::Result<W> {
        self.begin_block(true, 0)?;
        self.out.write_all(&self.sum.sum().to_le_bytes())?;
        self.out.write_all(&self.sum.amount().to_le_bytes())?;
        Ok(self.out)
    }

    fn begin_block(&mut self, is_last: bool, len: u16) -> io::Result<()> {
        let [low, high] = len.to_le_bytes();
        self.out.write_all(&[is_last.into(), low, high, !low, !high])
    }
}

impl<W: Write> Write for StoredGzip<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
        let block = &bytes[..len.into()];
        self.begin_block(false, len)?;
        self.out.write_all(block)?;
        self.sum.update(block);
        Ok(block.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn flate2_reads_it() {
        for len in [0, 1, 65_535, 65_536, 200_000] {
            let data: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            let mut gzip = StoredGzip::new(Vec::new()).unwrap();
            gzip.write_all(&data).unwrap();
            let mut read = Vec::new();
            flate2::read::GzDecoder::new(&gzip.finish().unwrap()[..]).read_to_end(&mut read).unwrap();
            assert!(read == data, "{len} bytes");
        }
    }
}
