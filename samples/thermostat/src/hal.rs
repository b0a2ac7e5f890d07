//! Implements the traits of embedded-hal 1.0 for Dhow's GPIO lines and I²C devices. Copy this file into your project.

use embedded_hal::delay::DelayNs;
use embedded_hal::digital::{self, InputPin, OutputPin, StatefulOutputPin};
use embedded_hal::i2c::{self, I2c, NoAcknowledgeSource, Operation};
use std::time::Duration;

pub use dhow::gpio::lines;
pub use dhow::i2c::devices;

wit_bindgen::generate!({
    path: ["../../wit/deps/gpio.wit", "../../wit/deps/i2c.wit"],
    inline: "package sample:hal; world hal { import dhow:gpio/lines@0.1.0; import dhow:i2c/devices@0.1.0; }",
    world: "sample:hal/hal",
    generate_all,
});

impl i2c::ErrorType for devices::Device {
    type Error = devices::Error;
}

impl I2c for devices::Device {
    fn transaction(&mut self, address: u8, operations: &mut [Operation<'_>]) -> Result<(), devices::Error> {
        let convert = |operation: &Operation<'_>| match operation {
            Operation::Read(buffer) => devices::Operation::Read(buffer.len() as u64),
            Operation::Write(bytes) => devices::Operation::Write(bytes.to_vec()),
        };
        let requested: Vec<_> = operations.iter().map(convert).collect();
        let reads = devices::Device::transaction(self, address.into(), &requested)?;
        let buffers = operations.iter_mut().filter_map(|operation| match operation {
            Operation::Read(buffer) => Some(buffer),
            Operation::Write(_) => None,
        });
        buffers.zip(reads).for_each(|(buffer, bytes)| buffer.copy_from_slice(&bytes));
        Ok(())
    }
}

impl i2c::Error for devices::Error {
    fn kind(&self) -> i2c::ErrorKind {
        match self {
            Self::Bus => i2c::ErrorKind::Bus,
            Self::ArbitrationLoss => i2c::ErrorKind::ArbitrationLoss,
            Self::NoAcknowledge(source) => i2c::ErrorKind::NoAcknowledge(match source {
                devices::NoAcknowledgeSource::Address => NoAcknowledgeSource::Address,
                devices::NoAcknowledgeSource::Data => NoAcknowledgeSource::Data,
                devices::NoAcknowledgeSource::Unknown => NoAcknowledgeSource::Unknown,
            }),
            _ => i2c::ErrorKind::Other,
        }
    }
}

impl digital::ErrorType for lines::Line {
    type Error = lines::Error;
}

impl InputPin for lines::Line {
    fn is_high(&mut self) -> Result<bool, lines::Error> {
        lines::Line::is_high(self)
    }

    fn is_low(&mut self) -> Result<bool, lines::Error> {
        Ok(!lines::Line::is_high(self)?)
    }
}

impl OutputPin for lines::Line {
    fn set_low(&mut self) -> Result<(), lines::Error> {
        lines::Line::set_state(self, false)
    }

    fn set_high(&mut self) -> Result<(), lines::Error> {
        lines::Line::set_state(self, true)
    }
}

impl StatefulOutputPin for lines::Line {
    fn is_set_high(&mut self) -> Result<bool, lines::Error> {
        InputPin::is_high(self)
    }

    fn is_set_low(&mut self) -> Result<bool, lines::Error> {
        InputPin::is_low(self)
    }
}

impl digital::Error for lines::Error {
    fn kind(&self) -> digital::ErrorKind {
        digital::ErrorKind::Other
    }
}

/// Sleeps for drivers that wait for their device.
pub struct Delay;

impl DelayNs for Delay {
    fn delay_ns(&mut self, ns: u32) {
        std::thread::sleep(Duration::from_nanos(ns.into()));
    }
}
