//! Turns the settings of GPIO lines and I²C devices into the node's interfaces.

use std::collections::BTreeMap;
use std::path::Path;

use dhow_engine::Interface;

use super::gpio::{self, GpioLine};
use super::i2c::{self, I2cDevice};

/// Returns the interfaces `dhow:gpio/lines` and `dhow:i2c/devices` for these lines and devices, or none if there are none.
/// They claim the lines when their node starts, and release them when they are dropped.
///
/// # Errors
///
/// Fails if a line or an address is given twice, because two Pods would then share it.
pub fn device_interfaces(lines: &[GpioLine], devices: &[I2cDevice]) -> Result<Vec<Interface>, String> {
    if lines.is_empty() && devices.is_empty() {
        return Ok(Vec::new());
    }
    let mut owners = BTreeMap::new();
    let mut assign = |name: &str, path: &Path, part: String| {
        let device = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let place = format!("{part} of {}", device.display());
        match owners.insert(place.clone(), name.to_owned()) {
            Some(earlier) => Err(format!("{place} is given twice, for `{earlier}` and for `{name}`")),
            None => Ok(()),
        }
    };
    for line in lines {
        assign(&line.name, &line.chip, format!("line {}", line.number))?;
    }
    for device in devices {
        for address in &device.addresses {
            assign(&device.name, &device.bus, format!("address {address:#04x}"))?;
        }
    }
    Ok(vec![gpio::interface::new(lines), i2c::interface::new(devices)])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interfaces(lines: &[&str], devices: &[&str]) -> Result<Vec<Interface>, String> {
        let lines: Vec<_> = lines.iter().map(|text| text.parse().unwrap()).collect();
        let devices: Vec<_> = devices.iter().map(|text| text.parse().unwrap()).collect();
        device_interfaces(&lines, &devices)
    }

    #[test]
    fn the_interfaces_match_their_wit() {
        let wit = [include_str!("../../../../wit/deps/gpio.wit"), include_str!("../../../../wit/deps/i2c.wit")];
        let offered = interfaces(&["a=/no/chip:1,input"], &[]).unwrap();
        let checked: Vec<_> = offered.into_iter().zip(wit).map(|(interface, wit)| interface.wit(wit)).collect();
        assert_eq!(checked.len(), 2);
        dhow_engine::check_interfaces(&checked).unwrap();
    }

    #[test]
    fn no_line_or_address_has_two_names() {
        interfaces(&["a=/no/chip:1,input", "b=/no/other:1,input"], &["a=/no/bus:0x48", "b=/no/bus:0x49"]).unwrap();
        let why = interfaces(&["a=/no/chip:1,input", "b=/no/chip:1,output,safe=low"], &[]).unwrap_err();
        assert_eq!(why, "line 1 of /no/chip is given twice, for `a` and for `b`");
        let why = interfaces(&[], &["a=/dev/null:0x48,0x49", "b=/dev/../dev/null:0x49"]).unwrap_err();
        assert_eq!(why, "address 0x49 of /dev/null is given twice, for `a` and for `b`");
    }
}
