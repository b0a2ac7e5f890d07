//! GPIO lines: their settings, and the operations that the node needs from the system.

pub(super) mod interface;
mod line;
#[cfg(target_os = "linux")]
mod linux;
pub(crate) mod stand_in;

use std::fmt;
use std::io;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use super::{check_name, device_path};
#[cfg(target_os = "linux")]
use linux::claim;

/// The resource of a line is this prefix and the line's name.
pub(super) const RESOURCE_PREFIX: &str = "gpio.dhow.dev/";
/// The edges that wait for a line's reader. It is the most that Linux queues; then it discards the oldest.
const EDGES_MAX: u32 = 1024;
/// The longest debounce period. Contacts settle within some tens of milliseconds.
const DEBOUNCE_MS_MAX: u32 = 10_000;
const FORM: &str = "a GPIO line must have the form NAME=CHIP:NUMBER,input or NAME=CHIP:NUMBER,output,safe=LEVEL";

/// A GPIO line that a node offers to its Pods through `dhow:gpio/lines`. Parse it from the text of `--gpio-line`, such
/// as `heater=/dev/gpiochip0:27,output,safe=low`, and pass it to [`device_interfaces`](crate::device_interfaces).
#[derive(Clone)]
pub struct GpioLine {
    pub(super) name: String,
    pub(super) chip: PathBuf,
    pub(super) number: u32,
    direction: Direction,
    claim: Arc<ClaimPin>,
}

type ClaimPin = dyn Fn(&GpioLine) -> io::Result<Box<dyn Pin>> + Send + Sync;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Input { pull: Option<Pull>, debounce_ms: Option<u32> },
    Output { is_safe_high: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pull {
    Up,
    Down,
}

/// A line that the node has claimed from the system, or from a stand-in. Its descriptor is readable while an edge waits.
trait Pin: AsFd + Send + Sync {
    /// Reads the level. May block.
    fn is_high(&self) -> io::Result<bool>;
    /// Sets the level of an output. May block.
    fn set(&self, is_high: bool) -> io::Result<()>;
    /// Takes the oldest edge, or fails with `WouldBlock`.
    fn take_edge(&self) -> io::Result<PinEdge>;
    /// Returns whether the chip reports edges on this line.
    fn has_edges(&self) -> bool;
}

/// An edge as the system reports it.
#[derive(Clone, Copy, Debug)]
struct PinEdge {
    /// True from low to high.
    is_rising: bool,
    /// The time on the monotonic clock.
    time_ns: u64,
    /// Counts the edges since the line was claimed, from 1, including discarded ones.
    number: u32,
}

impl GpioLine {
    /// Returns the safe level, if the line is an output.
    fn safe_level(&self) -> Option<bool> {
        match self.direction {
            Direction::Input { .. } => None,
            Direction::Output { is_safe_high } => Some(is_safe_high),
        }
    }
}

impl FromStr for GpioLine {
    type Err = String;

    /// Parses `NAME=CHIP:NUMBER,OPTIONS`. The chip may be absent.
    fn from_str(text: &str) -> Result<Self, String> {
        let (name, rest) = text.split_once('=').ok_or(FORM)?;
        let (chip, rest) = rest.rsplit_once(':').ok_or(FORM)?;
        let (number, options) = rest.split_once(',').ok_or(FORM)?;
        check_name(&format!("{RESOURCE_PREFIX}{name}"))?;
        Ok(Self {
            name: name.to_owned(),
            chip: device_path(chip, "/dev/gpiochip0")?,
            number: number.parse().map_err(|_| format!("`{number}` is not the number of a line; see `gpioinfo`"))?,
            direction: parse_direction(options)?,
            claim: Arc::new(claim),
        })
    }
}

fn parse_direction(text: &str) -> Result<Direction, String> {
    match text.split(',').collect::<Vec<_>>()[..] {
        ["output", "safe=low"] => Ok(Direction::Output { is_safe_high: false }),
        ["output", "safe=high"] => Ok(Direction::Output { is_safe_high: true }),
        ["output", ..] => Err("an output takes one option, its level without a Pod: `safe=low` or `safe=high`".into()),
        ["input", ref options @ ..] => parse_input(options),
        _ => Err(FORM.into()),
    }
}

fn parse_input(options: &[&str]) -> Result<Direction, String> {
    let mut pull = None;
    let mut debounce_ms = None;
    for option in options {
        let is_repeated = match (*option, option.strip_prefix("debounce=")) {
            ("pull-up", _) => pull.replace(Pull::Up).is_some(),
            ("pull-down", _) => pull.replace(Pull::Down).is_some(),
            (_, Some(period)) => debounce_ms.replace(parse_debounce(period)?).is_some(),
            _ => return Err(format!("an input takes `pull-up`, `pull-down` and `debounce=10ms`, but not `{option}`")),
        };
        if is_repeated {
            return Err(format!("`{option}` conflicts with an earlier option"));
        }
    }
    Ok(Direction::Input { pull, debounce_ms })
}

fn parse_debounce(period: &str) -> Result<u32, String> {
    let ms = dhow_types::duration_ms(period).and_then(|ms| u32::try_from(ms).ok());
    let ms = ms.filter(|ms| (1..=DEBOUNCE_MS_MAX).contains(ms));
    ms.ok_or_else(|| format!("`{period}` is not a debounce period from 1ms to {}s", DEBOUNCE_MS_MAX / 1000))
}

#[cfg(not(target_os = "linux"))]
fn claim(_: &GpioLine) -> io::Result<Box<dyn Pin>> {
    Err(io::Error::other("GPIO lines need Linux"))
}

impl fmt::Debug for GpioLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}:{} {:?}", self.name, self.chip.display(), self.number, self.direction)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_parsed_or_refused() {
        let input = |pull, debounce_ms| Ok(Direction::Input { pull, debounce_ms });
        for (text, expected) in [
            ("a=/dev/by-path/0:1/chip:17,input", input(None, None)),
            ("a=/no/chip:17,input,debounce=20ms,pull-up", input(Some(Pull::Up), Some(20))),
            ("a=/no/chip:17,output,safe=high", Ok(Direction::Output { is_safe_high: true })),
            ("a=/no/chip:17,output", Err("`safe=low` or `safe=high`")),
            ("a=/no/chip:17,input,safe=low", Err("but not `safe=low`")),
            ("a=/no/chip:17,input,pull-up,pull-down", Err("conflicts")),
            ("a=/no/chip:17,input,debounce=1h", Err("debounce period")),
            ("a=/no/chip:17", Err("must have the form")),
            ("a=/no/chip:GPIO17,input", Err("number of a line")),
            ("a=gpiochip0:17,input", Err("absolute path")),
            ("a b=/no/chip:17,input", Err("not a valid resource name")),
        ] {
            match (text.parse::<GpioLine>(), expected) {
                (Ok(line), Ok(direction)) => assert_eq!((line.number, line.direction), (17, direction), "{text}"),
                (Err(why), Err(part)) => assert!(why.contains(part), "{text}: {why}"),
                (found, _) => panic!("{text}: {found:?}"),
            }
        }
    }
}
