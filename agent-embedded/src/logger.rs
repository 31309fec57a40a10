//! A logger for defmt that keeps the latest lines for `lictor device logs`.

use heapless::Vec;

/// Defines the global logger of defmt, which keeps the latest lines in a [`LogRing`](agent_core::log_ring::LogRing) for
/// `lictor device logs`. It also defines `fn log_ring() -> &'static LogRing`, whose result is for `Link::use_log_ring`.
///
/// ```ignore
/// agent_embedded::log_ring! { bytes: 2048, section: ".uninit.log", code: __stext..__etext, output: rtt }
/// ```
///
/// - `bytes`: the size of the ring. A line takes 12 bytes with a timestamp, and those of its arguments.
/// - `section`: RAM that neither a reset nor the start of the program overwrites.
/// - `code`: the linker's symbols at both ends of the section `.text`, which must be aligned for words. Its checksum
///   identifies the ELF file. For an ESP32, define them with the linker's options `--defsym=__stext=ADDR(.text)` and
///   `--defsym=__etext=ADDR(.text)+SIZEOF(.text)`. If nobody reads the ring, name one symbol twice, which saves the time
///   for the checksum.
/// - `output`: where the lines go besides the ring. `rtt` is for a debug probe, and needs the crate `rtt-target`. `espflash`
///   needs `esp-println`, without its feature `defmt-espflash`. Anything else is a `fn(&[u8])`, such as `|_| {}`, which
///   gets the encoded stream in a critical section.
///
/// The firmware must depend on `defmt` and `critical-section`, and have no other logger, such as `defmt-rtt`.
#[macro_export]
macro_rules! log_ring {
    (bytes: $bytes:expr, section: $section:literal, code: $start:ident..$end:ident, output: rtt $(,)?) => {
        $crate::log_ring!(@define $bytes, $section, $start, $end, &[], |bytes| {
            use ::core::cell::RefCell;
            use ::rtt_target::{ChannelMode, UpChannel, rtt_init};

            static CHANNEL: ::critical_section::Mutex<RefCell<Option<UpChannel>>> =
                ::critical_section::Mutex::new(RefCell::new(None));
            ::critical_section::with(|cs| {
                let Ok(mut channel) = CHANNEL.borrow(cs).try_borrow_mut() else { return };
                let channel = channel.get_or_insert_with(|| rtt_init! { up: { 0: { size: 1024, name: "defmt" } } }.up.0);
                // A probe selects the blocking mode, which would stop the board once the probe is unplugged.
                channel.set_mode(ChannelMode::NoBlockSkip);
                channel.write(bytes);
            });
        });
    };
    (bytes: $bytes:expr, section: $section:literal, code: $start:ident..$end:ident, output: espflash $(,)?) => {
        // The two bytes before each line tell espflash that it is no plain text.
        $crate::log_ring!(@define $bytes, $section, $start, $end, &[0xff, 0], ::esp_println::Printer::write_bytes);
    };
    (bytes: $bytes:expr, section: $section:literal, code: $start:ident..$end:ident, output: $output:expr $(,)?) => {
        $crate::log_ring!(@define $bytes, $section, $start, $end, &[], $output);
    };
    (@address $symbol:ident) => {{
        unsafe extern "C" {
            // An address only, from the linker script.
            static $symbol: u8;
        }
        &raw const $symbol
    }};
    (@define $bytes:expr, $section:literal, $start:ident, $end:ident, $prefix:expr, $output:expr) => {
        /// The latest log lines, including those from before the last reset.
        pub fn log_ring() -> &'static $crate::core::log_ring::LogRing {
            use ::core::sync::atomic::{AtomicBool, AtomicU8, Ordering::Relaxed};

            use $crate::core::log_ring::{Code, Kind, LogRing};

            // `used` keeps the compiler from relying on the initial value.
            #[used]
            #[unsafe(link_section = $section)]
            static MEMORY: LogRing<[AtomicU8; $bytes]> = LogRing::new();
            static IS_RESUMED: AtomicBool = AtomicBool::new(false);
            /// More than 1 if a line is logged while another one is written, for example by a panic.
            static DEPTH: AtomicU8 = AtomicU8::new(0);
            static mut RESTORE: ::critical_section::RestoreState = ::critical_section::RestoreState::invalid();
            static mut STREAM: $crate::LogStream = $crate::LogStream::new($prefix, $output);

            /// # Safety
            /// The caller is in the logger's critical section. The output does not log.
            unsafe fn stream() -> &'static mut $crate::LogStream {
                let stream = &raw mut STREAM;
                // SAFETY: the caller's promise.
                unsafe { &mut *stream }
            }

            #[::defmt::global_logger]
            struct Logger;

            // SAFETY: the critical section lasts from the outermost `acquire` to its `release`.
            unsafe impl ::defmt::Logger for Logger {
                fn acquire() {
                    // SAFETY: `release` ends the critical section, which guards the statics until then.
                    unsafe {
                        let restore = ::critical_section::acquire();
                        let depth = DEPTH.load(Relaxed);
                        DEPTH.store(depth + 1, Relaxed);
                        if depth == 0 {
                            RESTORE = restore;
                        } else {
                            ::critical_section::release(restore);
                            stream().end();
                        }
                        stream().begin();
                    }
                    log_ring().begin(Kind::Defmt);
                }

                unsafe fn write(bytes: &[u8]) {
                    <LogRing>::push(&MEMORY, bytes);
                    // SAFETY: defmt calls this between `acquire` and `release`.
                    unsafe { stream().write(bytes) }
                }

                unsafe fn release() {
                    <LogRing>::finish(&MEMORY);
                    let depth = DEPTH.load(Relaxed) - 1;
                    DEPTH.store(depth, Relaxed);
                    // SAFETY: defmt calls this once for each `acquire`.
                    unsafe {
                        stream().end();
                        if depth == 0 {
                            ::critical_section::release(RESTORE);
                        }
                    }
                }

                unsafe fn flush() {}
            }

            ::critical_section::with(|_| {
                if !IS_RESUMED.load(Relaxed) {
                    IS_RESUMED.store(true, Relaxed);
                    let start = $crate::log_ring!(@address $start).cast::<u32>();
                    let end = $crate::log_ring!(@address $end).addr();
                    // SAFETY: these are words of the program's code. An ESP32 cannot read single bytes of it.
                    let word = |nth| unsafe { start.wrapping_add(nth).read_volatile() }.to_ne_bytes();
                    let code = (0..(end - start.addr()) / 4).flat_map(word);
                    <LogRing>::resume(&MEMORY, Code::of(start.addr() as u32, code));
                }
            });
            &MEMORY
        }
    };
}

/// Encodes lines for an output. The encoder delivers single bytes, and each call of an output may cost a USB packet.
pub struct Stream {
    encoder: defmt::Encoder,
    buffer: Buffer,
    prefix: &'static [u8],
}

struct Buffer {
    bytes: Vec<u8, 48>,
    output: fn(&[u8]),
}

impl Stream {
    /// `prefix` comes before each line.
    pub const fn new(prefix: &'static [u8], output: fn(&[u8])) -> Self {
        Stream { encoder: defmt::Encoder::new(), buffer: Buffer { bytes: Vec::new(), output }, prefix }
    }

    /// Begins a line.
    pub fn begin(&mut self) {
        self.buffer.push(self.prefix);
        self.encoder.start_frame(|bytes| self.buffer.push(bytes));
    }

    /// Adds to it.
    pub fn write(&mut self, bytes: &[u8]) {
        self.encoder.write(bytes, |bytes| self.buffer.push(bytes));
    }

    /// Ends it.
    pub fn end(&mut self) {
        self.encoder.end_frame(|bytes| self.buffer.push(bytes));
        self.buffer.flush();
    }
}

impl Buffer {
    fn push(&mut self, bytes: &[u8]) {
        for byte in bytes {
            if self.bytes.is_full() {
                self.flush();
            }
            // There is room.
            let _ = self.bytes.push(*byte);
        }
    }

    fn flush(&mut self) {
        (self.output)(&self.bytes);
        self.bytes.clear();
    }
}
