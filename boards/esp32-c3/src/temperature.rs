//! The temperature of the chip.
//!
//! The radio's library also reads the sensor, and changes its range. esp-hal always converts for one range, and is 28 °C off in
//! the next one. So the library converts the value.

use esp_hal::{
    peripherals::TSENS,
    tsens::{Config, ConfigError, TemperatureSensor},
};

unsafe extern "C" {
    /// Returns whole degrees Celsius, without the calibration in the eFuses. No header declares this function: the signature is
    /// that of its replacement in ESP-IDF (`components/esp_phy/src/phy_override.c`).
    fn phy_get_tsens_value() -> i16;
}

/// The chip's sensor.
pub struct Sensor {
    /// Keeps the sensor's clock and power on.
    _driver: TemperatureSensor<'static>,
}

impl Sensor {
    /// Turns the sensor on. Call it after the radio has started.
    pub fn new(sensor: TSENS<'static>) -> Result<Self, ConfigError> {
        Ok(Sensor { _driver: TemperatureSensor::new(sensor, Config::default())? })
    }

    /// Measures the temperature.
    pub fn celsius(&mut self) -> i16 {
        // This only counts a reference, unless the radio is off.
        let _phy = esp_phy::enable_phy();
        // SAFETY: the library is initialized and has its clock while `_phy` lives. The critical section keeps the radio's threads
        // off the internal I2C bus, by which the function reads and sets the range.
        critical_section::with(|_| unsafe { phy_get_tsens_value() })
    }
}
