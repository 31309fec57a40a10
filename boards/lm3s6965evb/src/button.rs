//! The board's buttons, low while pressed. Under QEMU they are the control and the arrow keys.

use embassy_sync::{blocking_mutex::raw::CriticalSectionRawMutex, signal::Signal};
use embassy_time::Timer;
use shared::{
    commands::{self, BoardCommand},
    reg::Reg,
};

/// A GPIO port, and those of its pins that have buttons.
struct Port {
    base: usize,
    pins: u32,
}

const E: Port = Port { base: 0x4002_4000, pins: 0b111 };
const F: Port = Port { base: 0x4002_5000, pins: 0b10 };

// The offsets of a port's registers.
const DATA: usize = 0x3FC;
const BOTH_EDGES: usize = 0x408;
const INTERRUPT_MASK: usize = 0x410;
const INTERRUPT_CLEAR: usize = 0x41C;
const PULL_UP: usize = 0x510;
const DIGITAL: usize = 0x51C;

impl Port {
    fn register(&self, offset: usize) -> Reg {
        // SAFETY: all addresses and offsets above are those of the chip's register map.
        unsafe { Reg::new(self.base + offset) }
    }

    fn pressed(&self) -> u32 {
        !self.register(DATA).read() & self.pins
    }
}

static CHANGED: Signal<CriticalSectionRawMutex, ()> = Signal::new();

/// Milliseconds between an edge and the reading of the buttons, which filters out contact bounce.
const DEBOUNCE_MS: u64 = 20;
/// The commands of the up, down, left and select buttons.
const COMMANDS: [BoardCommand; 4] = [BoardCommand::Event, BoardCommand::Ask, BoardCommand::Who, BoardCommand::Leave];

/// Runs forever, and passes on the command of each button that is pressed and released. A low pin alone does not count
/// as a pressed button, because QEMU's pins are low until the first key is pressed.
pub async fn watch() -> ! {
    for &offset in &[PULL_UP, DIGITAL, BOTH_EDGES, INTERRUPT_MASK] {
        let set = |port: Port| port.register(offset).write(port.register(offset).read() | port.pins);
        set(E);
        set(F);
    }
    crate::PORT_E.enable();
    crate::PORT_F.enable();
    let mut before = 0;
    loop {
        Timer::after_millis(DEBOUNCE_MS).await;
        let pressed = E.pressed() | F.pressed() << 2;
        let released: u32 = before & !pressed;
        before = pressed;
        if let Some(command) = COMMANDS.get(released.trailing_zeros() as usize) {
            commands::give(*command);
        }
        CHANGED.wait().await;
    }
}

/// The interrupt of both ports.
pub fn on_edge() {
    E.register(INTERRUPT_CLEAR).write(E.pins);
    F.register(INTERRUPT_CLEAR).write(F.pins);
    CHANGED.signal(());
}
