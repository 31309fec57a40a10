//! The LED of the development boards: a WS2812, which takes its colour as 24 bits on one wire.

use embassy_time::{Duration, Timer};
use esp_hal::{
    Async,
    gpio::Level,
    peripherals::{GPIO8, RMT},
    rmt::{Channel, ConfigError, PulseCode, Rmt, Tx, TxChannelConfig, TxChannelCreator},
    time::Rate,
};
use shared::thermometer::STATUS_LED;

/// Between two looks at what the LED should show.
const LOOK: Duration = Duration::from_millis(100);
/// Brightness of each colour when the LED is on. With 255, it would blind.
const DIM: u8 = 12;
/// The two bits, in steps of 12.5 ns: 0.4 µs and 0.85 µs, or the other way round.
const ZERO: PulseCode = PulseCode::new(Level::High, 32, Level::Low, 68);
const ONE: PulseCode = PulseCode::new(Level::High, 68, Level::Low, 32);

/// Shows how the board is.
#[embassy_executor::task]
pub async fn show(sender: RMT<'static>, pin: GPIO8<'static>) {
    let Ok(mut wire) = start(sender, pin) else { return defmt::warn!("the LED stays off") };
    loop {
        // If this fails, the next one is soon.
        let _ = wire.transmit(&grey(if STATUS_LED.is_lit() { DIM } else { 0 })).await;
        Timer::after(LOOK).await;
    }
}

fn start(sender: RMT<'static>, pin: GPIO8<'static>) -> Result<Channel<'static, Async, Tx>, ConfigError> {
    let config = TxChannelConfig::default().with_clk_divider(1).with_idle_output(true);
    let sender = Rmt::new(sender, Rate::from_mhz(80))?.into_async();
    Ok(sender.channel0.configure_tx(&config)?.with_pin(pin))
}

/// The bits for an LED whose three colours have the same brightness.
fn grey(brightness: u8) -> [PulseCode; 25] {
    core::array::from_fn(|at| match at {
        24 => PulseCode::end_marker(),
        _ if brightness << (at % 8) & 0x80 != 0 => ONE,
        _ => ZERO,
    })
}
