//! Starts the W5500 anew while its driver runs, which embassy-net-wiznet 0.3 cannot do.
//!
//! A static discharge or a dip in its supply can clear the chip's registers. It then still has a link, but passes on no
//! frame.

use core::{convert::Infallible, future::pending};

use embassy_net_wiznet::{State, chip::W5500};
use embassy_sync::{blocking_mutex::raw::NoopRawMutex, mutex::Mutex};
use embedded_hal::digital::{self, OutputPin};
use embedded_hal_async::{
    digital::Wait,
    spi::{ErrorType, Operation, SpiDevice},
};

/// The clock for the SPI bus, in Hz. The chip takes 33 MHz, but jumper wires do not, and embassy-net-wiznet 0.3 panics if it
/// reads a frame's length wrongly.
pub const SPI_HZ: u32 = 10_000_000;

/// The memory of a [`SharedBus`]. Keep it in a static.
pub type BusMemory<D> = Mutex<NoopRawMutex, D>;

/// The W5500 on its SPI bus. Pass one clone to its driver, and keep another for [`restart`](Self::restart).
pub struct SharedBus<D: 'static>(&'static BusMemory<D>);

impl<D: SpiDevice> SharedBus<D> {
    /// Shares the device in `memory`.
    pub fn new(memory: &'static BusMemory<D>) -> Self {
        SharedBus(memory)
    }

    /// Initializes the chip with this MAC address, and returns whether it has answered. Its driver keeps nothing that the chip
    /// forgets, and goes on.
    pub async fn restart(&self, mac: [u8; 6]) -> bool {
        // This second driver is only started, and never runs.
        let mut state = State::<1, 1>::new();
        embassy_net_wiznet::new::<1, 1, W5500, _, _, _>(mac, &mut state, self.clone(), Nowhere, Nowhere).await.is_ok()
    }
}

impl<D> Clone for SharedBus<D> {
    fn clone(&self) -> Self {
        SharedBus(self.0)
    }
}

impl<D: SpiDevice> ErrorType for SharedBus<D> {
    type Error = D::Error;
}

impl<D: SpiDevice> SpiDevice for SharedBus<D> {
    async fn transaction(&mut self, operations: &mut [Operation<'_, u8>]) -> Result<(), D::Error> {
        self.0.lock().await.transaction(operations).await
    }
}

/// The pins of a driver that never runs.
struct Nowhere;

impl digital::ErrorType for Nowhere {
    type Error = Infallible;
}

impl OutputPin for Nowhere {
    fn set_low(&mut self) -> Result<(), Infallible> {
        Ok(())
    }

    fn set_high(&mut self) -> Result<(), Infallible> {
        Ok(())
    }
}

impl Wait for Nowhere {
    async fn wait_for_high(&mut self) -> Result<(), Infallible> {
        pending().await
    }

    async fn wait_for_low(&mut self) -> Result<(), Infallible> {
        pending().await
    }

    async fn wait_for_rising_edge(&mut self) -> Result<(), Infallible> {
        pending().await
    }

    async fn wait_for_falling_edge(&mut self) -> Result<(), Infallible> {
        pending().await
    }

    async fn wait_for_any_edge(&mut self) -> Result<(), Infallible> {
        pending().await
    }
}
