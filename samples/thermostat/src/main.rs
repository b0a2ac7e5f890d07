//! Heats a room to 20 °C, unless its window is open.
//!
//! It reads the thermometer with the published driver `lm75`, through the adapter in `hal.rs`.

mod hal;

use embedded_hal::delay::DelayNs as _;
use embedded_hal::digital::OutputPin as _;
use hal::{Delay, devices, lines};
use lm75::Lm75;
use std::error::Error;

const TARGET_CELSIUS: f32 = 20.0;
/// The longest time between two readings.
const PERIOD_MS: u32 = 1_000;

type Thermometer = Lm75<devices::Device, lm75::ic::Lm75>;

fn main() -> Result<(), Box<dyn Error>> {
    let device = devices::open("thermometer")?;
    let address = u8::try_from(device.addresses()[0])?;
    let mut thermometer = Lm75::new(device, address);
    let mut heater = lines::open("heater")?;
    // Its contact is high while the window is open.
    let window = lines::open("window")?;

    let mut last_state = String::new();
    loop {
        let state = match regulate(&mut thermometer, &window, &mut heater) {
            Ok(state) => state,
            // The node switches the heater off when the program exits.
            Err(error) if !is_temporary(&*error) => return Err(error),
            Err(error) => format!("{error}; switching off: {:?}", heater.set_low()),
        };
        if state != last_state {
            println!("{state}");
            last_state = state;
        }
        match window.next_edge(PERIOD_MS) {
            Ok(Some(edge)) if edge.lost > 0 => println!("missed {} moves of the window", edge.lost),
            Ok(_) => {}
            Err(_) => Delay.delay_ms(PERIOD_MS),
        }
    }
}

/// Sets the heater, and describes the room.
fn regulate(
    thermometer: &mut Thermometer,
    window: &lines::Line,
    heater: &mut lines::Line,
) -> Result<String, Box<dyn Error>> {
    let celsius = thermometer.read_temperature().map_err(|error| match error {
        lm75::Error::I2C(error) => error,
        lm75::Error::InvalidInputData => unreachable!("a reading has no input"),
    })?;
    let is_open = window.is_high()?;
    let is_heating = celsius < TARGET_CELSIUS && !is_open;
    heater.set_state(is_heating.into())?;
    let window = if is_open { "open" } else { "closed" };
    let heater = if is_heating { "on" } else { "off" };
    Ok(format!("{celsius} °C, window {window}, heater {heater}"))
}

fn is_temporary(error: &(dyn Error + 'static)) -> bool {
    let of_line = matches!(error.downcast_ref(), Some(lines::Error::Unsupported(_) | lines::Error::Other(_)));
    let of_device = matches!(error.downcast_ref(), Some(devices::Error::Unsupported(_) | devices::Error::Other(_)));
    !of_line && !of_device
}
