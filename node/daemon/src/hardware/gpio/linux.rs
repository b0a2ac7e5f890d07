//! Lines of Linux's GPIO character device, in version 2 of its interface (Linux 5.10).

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use gpiocdev_uapi::v2::{self, LineConfig, LineEdgeEvent, LineEdgeEventKind, LineFlags, LineRequest, LineValues};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::{Direction, EDGES_MAX, GpioLine, Pin, PinEdge, Pull};

/// The name under which `gpioinfo` lists the node's lines.
const CONSUMER: &str = "dhow";
const EDGES: LineFlags = LineFlags::EDGE_RISING.union(LineFlags::EDGE_FALLING);
/// Selects the first line of a request, which is its only one.
const ONLY_LINE: u64 = 1;

struct Requested {
    file: File,
    has_edges: bool,
}

/// Claims a line for exclusive use. An output starts at its safe level. Blocks.
pub(super) fn claim(line: &GpioLine) -> io::Result<Box<dyn Pin>> {
    let flags = OFlags::RDONLY | OFlags::NOCTTY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let chip = File::from(rustix::fs::open(&line.chip, flags, Mode::empty())?);
    let count = v2::get_chip_info(&chip).map_err(os_error)?.num_lines;
    if line.number >= count {
        return Err(io::Error::other(format!("its chip has only {count} lines, which are numbered from 0")));
    }
    let mut config = config(line.direction);
    let file = match request(&chip, line.number, &config) {
        Err(error) if config.flags.contains(EDGES) && lacks_interrupt(&error) => {
            config.flags.remove(EDGES);
            let is_debounced = matches!(line.direction, Direction::Input { debounce_ms: Some(_), .. });
            match request(&chip, line.number, &config) {
                Err(error) if is_debounced && lacks_interrupt(&error) => {
                    return Err(io::Error::other(
                        "its chip cannot debounce it without an interrupt; remove `debounce`",
                    ));
                }
                requested => requested?,
            }
        }
        requested => requested?,
    };
    rustix::io::ioctl_fionbio(&file, true)?;
    Ok(Box::new(Requested { file, has_edges: config.flags.contains(EDGES) }))
}

/// Returns whether a request has failed because the line has no interrupt, as is common for port expanders.
fn lacks_interrupt(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::NXIO)
}

fn config(direction: Direction) -> LineConfig {
    let mut config = LineConfig::default();
    match direction {
        Direction::Output { is_safe_high } => {
            config.flags = LineFlags::OUTPUT;
            config.add_values(&LineValues::from_slice(&[is_safe_high]));
        }
        Direction::Input { pull, debounce_ms } => {
            let bias = match pull {
                Some(Pull::Up) => LineFlags::BIAS_PULL_UP,
                Some(Pull::Down) => LineFlags::BIAS_PULL_DOWN,
                None => LineFlags::empty(),
            };
            config.flags = LineFlags::INPUT | EDGES | bias;
            if let Some(ms) = debounce_ms {
                config.add_debounce(ms * 1000, ONLY_LINE);
            }
        }
    }
    config
}

fn request(chip: &File, number: u32, config: &LineConfig) -> io::Result<File> {
    let request = LineRequest {
        offsets: v2::Offsets::from_slice(&[number]),
        num_lines: 1,
        consumer: CONSUMER.into(),
        config: config.clone(),
        event_buffer_size: EDGES_MAX,
        ..LineRequest::default()
    };
    v2::get_line(chip, request).map_err(os_error)
}

impl Pin for Requested {
    fn is_high(&self) -> io::Result<bool> {
        let mut values = LineValues { bits: 0, mask: ONLY_LINE };
        v2::get_line_values(&self.file, &mut values).map_err(os_error)?;
        Ok(values.bits & ONLY_LINE != 0)
    }

    fn set(&self, is_high: bool) -> io::Result<()> {
        v2::set_line_values(&self.file, &LineValues::from_slice(&[is_high])).map_err(os_error)
    }

    fn take_edge(&self) -> io::Result<PinEdge> {
        let mut words = [0; size_of::<LineEdgeEvent>() / size_of::<u64>()];
        let count = v2::read_event(&self.file, &mut words).map_err(os_error)?;
        let event = LineEdgeEvent::from_slice(&words[..count]).map_err(os_error)?;
        let is_rising = event.kind == LineEdgeEventKind::RisingEdge as u32;
        Ok(PinEdge { is_rising, time_ns: event.timestamp_ns, number: event.line_seqno })
    }

    fn has_edges(&self) -> bool {
        self.has_edges
    }
}

impl AsFd for Requested {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

fn os_error(error: v2::Error) -> io::Error {
    match error {
        v2::Error::Os(errno) => io::Error::from_raw_os_error(errno.0),
        other => io::Error::other(other),
    }
}
