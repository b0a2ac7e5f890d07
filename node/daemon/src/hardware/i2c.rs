//! I²C devices: their settings, and the operations that the node needs from the system.

mod device;
pub(super) mod interface;
#[cfg(target_os = "linux")]
mod linux;
mod smbus;
mod transaction;

use std::fmt;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use super::{check_name, device_path};
#[cfg(target_os = "linux")]
use linux::connect;

/// The resource of a device is this prefix and the device's name.
pub(super) const RESOURCE_PREFIX: &str = "i2c.dhow.dev/";
/// The other 7-bit addresses are reserved. Some of them, such as the general call, reach every device on the bus.
const ADDRESSES: RangeInclusive<u16> = 0x08..=0x77;
const FORM: &str = "an I2C device must have the form NAME=BUS:ADDRESS, such as thermometer=/dev/i2c-1:0x48";

/// An I²C device that a node offers to its Pods through `dhow:i2c/devices`. Parse it from the text of `--i2c-device`, such
/// as `thermometer=/dev/i2c-1:0x48`, and pass it to [`device_interfaces`](crate::device_interfaces).
#[derive(Clone)]
pub struct I2cDevice {
    pub(super) name: String,
    pub(super) bus: PathBuf,
    pub(super) addresses: Vec<u16>,
    connect: Arc<Connect>,
}

type Connect = dyn Fn(&Path, u16) -> io::Result<Box<dyn Target>> + Send + Sync;

/// One address on an open bus of the system, or of a stand-in.
pub trait Target {
    /// Exchanges messages of alternating direction between one start and one stop condition. May block.
    fn transfer(&mut self, messages: &mut [Message]) -> io::Result<()>;
}

/// The bytes that follow one start condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A buffer for the device to fill.
    Read(Vec<u8>),
    /// Bytes for the device.
    Write(Vec<u8>),
}

impl I2cDevice {
    /// For tests and benchmarks: opens an address through this function instead of the system.
    #[doc(hidden)]
    #[must_use]
    pub fn with_stand_in(self, connect: impl Fn(u16) -> io::Result<Box<dyn Target>> + Send + Sync + 'static) -> Self {
        Self { connect: Arc::new(move |_, address| connect(address)), ..self }
    }
}

impl FromStr for I2cDevice {
    type Err = String;

    /// Parses `NAME=BUS:ADDRESS[,ADDRESS...]`. The bus may be absent.
    fn from_str(text: &str) -> Result<Self, String> {
        let (name, rest) = text.split_once('=').ok_or(FORM)?;
        let (bus, addresses) = rest.rsplit_once(':').ok_or(FORM)?;
        check_name(&format!("{RESOURCE_PREFIX}{name}"))?;
        Ok(Self {
            name: name.to_owned(),
            bus: device_path(bus, "/dev/i2c-1")?,
            addresses: addresses.split(',').map(parse_address).collect::<Result<_, _>>()?,
            connect: Arc::new(connect),
        })
    }
}

/// Requires the prefix, because `i2cdetect` prints hexadecimal addresses without one.
fn parse_address(text: &str) -> Result<u16, String> {
    let address = text.strip_prefix("0x").and_then(|digits| u16::from_str_radix(digits, 16).ok());
    let address = address.filter(|address| ADDRESSES.contains(address));
    address.ok_or_else(|| format!("`{text}` is not a 7-bit address from 0x08 to 0x77"))
}

#[cfg(not(target_os = "linux"))]
fn connect(_: &Path, _: u16) -> io::Result<Box<dyn Target>> {
    Err(io::Error::other("I2C devices need Linux"))
}

impl fmt::Debug for I2cDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}:{:02x?}", self.name, self.bus.display(), self.addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_parsed_or_refused() {
        assert_eq!("a=/no/bus:0x19,0x1E".parse::<I2cDevice>().unwrap().addresses, [0x19, 0x1e]);
        for (text, part) in [
            ("a=/no/bus", "must have the form"),
            ("a=/no/bus:48", "7-bit address"),
            ("a=/no/bus:0x00", "7-bit address"),
            ("a=/no/bus:0x90", "7-bit address"),
            ("a=/no/bus:0x48,", "7-bit address"),
            ("a=1:0x48", "absolute path"),
            ("=/no/bus:0x48", "not a valid resource name"),
        ] {
            assert!(text.parse::<I2cDevice>().unwrap_err().contains(part), "{text}");
        }
    }
}
