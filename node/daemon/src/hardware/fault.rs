//! The failures of GPIO lines and I²C devices.

use std::io;

use rustix::io::Errno;

/// The reason why an operation failed. Programs see the message, so it never contains a path.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("the container does not request it")]
    AccessDenied,
    #[error("another program or a kernel driver uses it")]
    Busy,
    #[error("an earlier call of its driver has not returned")]
    Occupied,
    #[error("it is missing or unplugged")]
    Disconnected,
    #[error("its driver is not responding")]
    TimedOut,
    #[error("the signals on the bus are invalid")]
    Bus,
    #[error("another controller took the bus")]
    ArbitrationLoss,
    #[error("it does not acknowledge its address")]
    AddressNotAcknowledged,
    #[error("it does not acknowledge transfers")]
    NotAcknowledged,
    #[error("{0}")]
    Unsupported(&'static str),
    #[error("{0}")]
    Other(String),
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        match Errno::from_io_error(&error) {
            Some(Errno::NOENT | Errno::NODEV) => Self::Disconnected,
            Some(Errno::BUSY) => Self::Busy,
            Some(Errno::TIMEDOUT) => Self::TimedOut,
            Some(Errno::NOTTY) => Self::Other("its path names another kind of device".into()),
            Some(Errno::ACCESS | Errno::PERM) => {
                Self::Other("the agent may not open it; add its user to the device's group, such as gpio or i2c".into())
            }
            _ => Self::Other(error.to_string()),
        }
    }
}
