//! Entropy for the encrypted channel, on a chip without a random number generator.
//!
//! Each frame that arrives yields a sample: the low bits of the cycle counter, and of the converter's reading of the
//! temperature sensor. This is weaker than a generator: whoever sends the frames can guess a part of it.

use agent_embedded::Handle;
use cortex_m::peripheral::SYST;
use embassy_sync::{blocking_mutex::raw::CriticalSectionRawMutex, signal::Signal};
use shared::reg;

reg! {
    /// The converter: which sample sequencers are on.
    ACTSS = 0x4003_8000;
    /// Starts a sequence.
    PSSI = 0x4003_8028;
    /// Sequencer 3: what its only sample reads.
    SSCTL3 = 0x4003_80A4;
    /// Its result.
    SSFIFO3 = 0x4003_80A8;
}

const SEQUENCER_3: u32 = 1 << 3;
/// The sample reads the temperature sensor, and ends the sequence.
const TEMPERATURE: u32 = 1 << 3 | 1 << 1;
/// Number of samples before the channel starts. With an estimated four bits in each, they have 128.
const SAMPLES: usize = 32;

static ARRIVED: Signal<CriticalSectionRawMutex, ()> = Signal::new();

/// Starts the converter. Call once, before the network starts.
pub fn start() {
    SSCTL3.write(TEMPERATURE);
    ACTSS.write(SEQUENCER_3);
    PSSI.write(SEQUENCER_3);
}

/// Has a sample taken. The interrupt of the network card calls this.
pub fn on_frame() {
    ARRIVED.signal(());
}

/// Passes the first samples to the agent.
#[embassy_executor::task]
pub async fn gather(lictor: Handle) {
    let mut samples = [[0; 2]; SAMPLES];
    for sample in &mut samples {
        ARRIVED.wait().await;
        *sample = [SYST::get_current() as u8, SSFIFO3.read() as u8];
        PSSI.write(SEQUENCER_3);
    }
    lictor.add_entropy(samples.as_flattened());
}
