//! `dhow:serial`: the serial ports that a container requests.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use dhow_types::ColdSort as _;
use rustix::io::Errno;
use rustix::termios::{self, ControlModes, InputModes, OptionalActions, QueueSelector, Termios};
use tokio::io::Interest;
use tokio::time::{Instant, sleep_until};
use wasmtime::component::{HasSelf, Linker, Resource};

use crate::device::serial::{Connection, Device};
use crate::guest::Guest;
use crate::pod::StopNotice;
use bindings::dhow::serial::ports::{self, Error, Parity, Settings};

mod bindings {
    //! The interface of `wit/deps/serial.wit`.
    #![allow(missing_docs, unreachable_pub)]

    wasmtime::component::bindgen!({
        path: "../../wit",
        world: "dhow:container/serial",
        imports: {
            "dhow:serial/ports.open": async | trappable,
            "dhow:serial/ports.[method]port.read": async | trappable,
            "dhow:serial/ports.[method]port.write": async | trappable,
            default: trappable,
        },
        require_store_data_send: true,
        with: { "dhow:serial/ports.port": crate::dhow::serial::Port },
    });
}

/// The size of a terminal's input buffer in Linux.
const READ_BYTES_MAX: u32 = 4096;
/// The most that one `write` takes. The program has to pass the rest again.
const WRITE_BYTES_MAX: usize = 64 << 10;

impl Device {
    async fn connect(&self, settings: Settings) -> Result<Connection, Error> {
        self.open(move |fd| set_up(fd, settings)).await
    }
}

/// Configures a terminal, and discards its input. Blocks.
fn set_up(fd: &OwnedFd, settings: Settings) -> Result<(), Error> {
    let mut line = termios::tcgetattr(fd)?;
    configure(&mut line, settings).map_err(|why| Error::InvalidSettings(why.to_owned()))?;
    termios::tcsetattr(fd, OptionalActions::Now, &line).map_err(|errno| match errno {
        Errno::INVAL => Error::InvalidSettings("the driver refuses these settings".to_owned()),
        other => other.into(),
    })?;
    Ok(termios::tcflush(fd, QueueSelector::IFlush)?)
}

fn configure(line: &mut Termios, settings: Settings) -> Result<(), &'static str> {
    let size = match settings.data_bits {
        5 => ControlModes::CS5,
        6 => ControlModes::CS6,
        7 => ControlModes::CS7,
        8 => ControlModes::CS8,
        _ => return Err("data-bits must be 5 to 8"),
    };
    let stop = match settings.stop_bits {
        1 => ControlModes::empty(),
        2 => ControlModes::CSTOPB,
        _ => return Err("stop-bits must be 1 or 2"),
    };
    let parity = match settings.parity {
        Parity::None => ControlModes::empty(),
        Parity::Even => ControlModes::PARENB,
        Parity::Odd => ControlModes::PARENB | ControlModes::PARODD,
    };
    // A rate of 0 would hang up the line.
    if settings.baud_rate == 0 {
        return Err("baud-rate must be greater than 0");
    }
    line.make_raw();
    line.input_modes = InputModes::INPCK | InputModes::IGNPAR | InputModes::IGNBRK;
    let hang_up = line.control_modes & ControlModes::HUPCL;
    line.control_modes = ControlModes::CLOCAL | ControlModes::CREAD | hang_up | size | stop | parity;
    line.set_speed(settings.baud_rate).map_err(|_| "this system does not support the baud-rate")
}

/// Maps an error of the system to the interface's. The message never contains the device's path.
fn classify(error: &io::Error) -> Error {
    match Errno::from_io_error(error) {
        Some(Errno::NOENT | Errno::NXIO | Errno::NODEV | Errno::IO) => Error::Disconnected,
        Some(Errno::BUSY | Errno::AGAIN) => Error::Busy,
        Some(Errno::TIMEDOUT) => Error::Other("the device is not responding".into()),
        Some(Errno::NOTTY) => Error::Other("the device is not a serial port; check the agent's --serial-port".into()),
        Some(Errno::ACCESS | Errno::PERM) => Error::Other(
            "the agent may not open the device; add its user to the device's group, such as dialout".into(),
        ),
        _ => Error::Other(error.to_string()),
    }
}

impl From<Errno> for Error {
    fn from(errno: Errno) -> Self {
        classify(&errno.into())
    }
}

/// The resource `port`.
#[expect(unreachable_pub, reason = "the generated bindings re-export it")]
pub struct Port {
    device: Arc<Device>,
    settings: Settings,
    /// `None` after a failure, so that the kernel can give the device its old name when it returns.
    connection: Option<Connection>,
    stop: Arc<StopNotice>,
    /// Set once the stop notice has ended a wait. Later calls wait again, so that a program can finish its exchange.
    was_interrupted: bool,
}

impl Port {
    /// Runs a read or write once the device is ready. Returns its number of bytes, or 0 if the wait ends first.
    async fn transfer(
        &mut self,
        interest: Interest,
        deadline: Instant,
        mut operation: impl FnMut(&OwnedFd) -> Result<usize, Errno>,
    ) -> Result<usize, Error> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.device.connect(self.settings).await?,
        };
        let fd = connection.fd();
        let mut attempt = |fd: &OwnedFd| match operation(fd) {
            // The terminal was hung up.
            Ok(0) => Err(io::Error::from(Errno::IO)),
            result => result.map_err(io::Error::from),
        };
        // Tokio does not know yet whether a new descriptor is ready.
        let result = match attempt(fd.get_ref()) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => tokio::select! {
                biased;
                result = fd.async_io(interest, attempt) => result,
                () = sleep_until(deadline) => Ok(0),
                () = self.stop.given(), if !self.was_interrupted => {
                    self.was_interrupted = true;
                    Ok(0)
                }
            },
            result => result,
        };
        let bytes = result.map_err(|error| classify(&error))?;
        self.connection = Some(connection);
        Ok(bytes)
    }
}

fn deadline(timeout_ms: u32) -> Instant {
    Instant::now() + Duration::from_millis(timeout_ms.into())
}

/// Links the interface.
#[inline]
pub(crate) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    ports::add_to_linker::<Guest, HasSelf<Guest>>(linker, |guest| guest)
}

impl Guest {
    pub(crate) fn serial_devices(&self) -> impl Iterator<Item = &Arc<Device>> {
        self.services.hardware.iter().filter_map(|granted| granted.serial.as_ref())
    }
}

impl ports::Host for Guest {
    fn names(&mut self) -> wasmtime::Result<Vec<String>> {
        let mut names: Vec<String> = self.serial_devices().map(|device| device.name.clone()).collect();
        names.cold_sort();
        Ok(names)
    }

    async fn open(&mut self, name: String, settings: Settings) -> wasmtime::Result<Result<Resource<Port>, Error>> {
        let device = self.serial_devices().find(|device| device.name == name).cloned();
        drop(name);
        let Some(device) = device else { return Ok(Err(Error::AccessDenied)) };
        let connection = match device.connect(settings).await {
            Ok(connection) => Some(connection),
            Err(error) => return Ok(Err(error)),
        };
        let port = Port { device, settings, connection, stop: self.stop.clone(), was_interrupted: false };
        Ok(Ok(self.table.push(port)?))
    }
}

impl ports::HostPort for Guest {
    async fn read(
        &mut self,
        port: Resource<Port>,
        max: u32,
        timeout_ms: u32,
    ) -> wasmtime::Result<Result<Vec<u8>, Error>> {
        let port = self.table.get_mut(&port)?;
        let mut bytes = vec![0_u8; max.min(READ_BYTES_MAX) as usize];
        if bytes.is_empty() {
            return Ok(Ok(bytes));
        }
        let read = |fd: &OwnedFd| rustix::io::read(fd, &mut bytes[..]);
        let count = port.transfer(Interest::READABLE, deadline(timeout_ms), read).await;
        Ok(count.map(|count| bytes[..count].to_vec()))
    }

    async fn write(
        &mut self,
        port: Resource<Port>,
        mut bytes: Vec<u8>,
        timeout_ms: u32,
    ) -> wasmtime::Result<Result<u32, Error>> {
        let port = self.table.get_mut(&port)?;
        let deadline = deadline(timeout_ms);
        bytes.truncate(WRITE_BYTES_MAX);
        bytes.shrink_to_fit();
        let mut written = 0;
        while written < bytes.len() {
            let rest = &bytes[written..];
            match port.transfer(Interest::WRITABLE, deadline, |fd| rustix::io::write(fd, rest)).await {
                Ok(0) => break,
                Ok(count) => written += count,
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(u32::try_from(written)?))
    }

    fn drop(&mut self, port: Resource<Port>) -> wasmtime::Result<()> {
        self.table.delete(port)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
