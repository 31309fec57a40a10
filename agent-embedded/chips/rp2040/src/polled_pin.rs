//! The interrupt line of the W5500.
//!
//! The driver (embassy-net-wiznet 0.3) waits for an interrupt, and then reads one frame. If two frames arrive together,
//! the second one waits for the next interrupt, and after some time all answers are late. With this pin, the driver
//! also looks for a frame when there was no interrupt for a while.

use core::convert::Infallible;

use embassy_rp::gpio::Input;
use embassy_time::{Duration, with_timeout};
use embedded_hal::digital::ErrorType;
use embedded_hal_async::digital::Wait;

/// The longest time that a frame waits in the W5500.
const LOOK: Duration = Duration::from_millis(10);

/// The pin at the interrupt line of a W5500. Its driver only reads one frame for each interrupt, so this pin also wakes it every
/// 10 ms.
pub struct PolledPin(pub Input<'static>);

impl ErrorType for PolledPin {
    type Error = Infallible;
}

impl Wait for PolledPin {
    /// Returns when the line is low, but also after 10 ms.
    async fn wait_for_low(&mut self) -> Result<(), Infallible> {
        let _ = with_timeout(LOOK, self.0.wait_for_low()).await;
        Ok(())
    }

    async fn wait_for_high(&mut self) -> Result<(), Infallible> {
        self.0.wait_for_high().await;
        Ok(())
    }

    async fn wait_for_rising_edge(&mut self) -> Result<(), Infallible> {
        self.0.wait_for_rising_edge().await;
        Ok(())
    }

    async fn wait_for_falling_edge(&mut self) -> Result<(), Infallible> {
        self.0.wait_for_falling_edge().await;
        Ok(())
    }

    async fn wait_for_any_edge(&mut self) -> Result<(), Infallible> {
        self.0.wait_for_any_edge().await;
        Ok(())
    }
}
