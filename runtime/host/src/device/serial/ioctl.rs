//! The terminal requests that a guest may send to its serial port.
//!
//! They affect only that line. Others, such as `TIOCSETD`, `TIOCSCTTY` and `TIOCCONS`, would reach the node.

use std::io;
use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use libc::{
    FIONREAD, TCFLSH, TCGETS, TCGETS2, TCSBRK, TCSETS, TCSETS2, TCSETSF, TCSETSF2, TCSETSW, TCSETSW2, TCXONC, TIOCCBRK,
    TIOCEXCL, TIOCGRS485, TIOCMBIC, TIOCMBIS, TIOCMGET, TIOCMSET, TIOCNXCL, TIOCOUTQ, TIOCSBRK, TIOCSRS485,
};
use rustix::io::{Errno, Result};

use super::Connection;

/// Guests use Linux's generic numbers and layouts, which x86, Arm and RISC-V share.
const IS_GENERIC: bool = TCGETS == 0x5401;

/// The requests by the size of the structure that they point to. Those without one take a number.
const ALLOWED: [(Option<u32>, &[libc::Ioctl]); 5] = [
    (None, &[TCFLSH, TCSBRK, TCXONC, TIOCCBRK, TIOCEXCL, TIOCNXCL, TIOCSBRK]),
    (Some(4), &[FIONREAD, TIOCMBIC, TIOCMBIS, TIOCMGET, TIOCMSET, TIOCOUTQ]),
    (Some(32), &[TIOCGRS485, TIOCSRS485]),
    (Some(36), &[TCGETS, TCSETS, TCSETSF, TCSETSW]),
    (Some(44), &[TCGETS2, TCSETS2, TCSETSF2, TCSETSW2]),
];

/// These wait for pending output, which flow control can hold up forever. They fail with `EAGAIN` until there is none.
const DRAINING: [libc::Ioctl; 6] = [TCSBRK, TCSETSF, TCSETSF2, TCSETSW, TCSETSW2, TIOCSBRK];

#[derive(Clone, Copy)]
pub(crate) struct Request {
    number: libc::Ioctl,
    size: Option<u32>,
}

impl Request {
    pub(crate) fn allowed(number: u32) -> Option<Self> {
        let number = number as libc::Ioctl;
        let (size, _) = ALLOWED.into_iter().find(|(_, numbers)| IS_GENERIC && numbers.contains(&number))?;
        Some(Self { number, size })
    }

    /// The size of its structure, or `None` if it takes a number.
    pub(crate) fn size(self) -> Option<u32> {
        self.size
    }

    /// Sends it with a number or a structure, and returns the latter. A driver may have to wait for its device.
    pub(crate) async fn run(self, port: Arc<Connection>, value: u32, structure: Vec<u8>) -> Result<Vec<u8>> {
        let call = dhow_tasks::spawn_blocking(move || {
            let pending = Self { number: TIOCOUTQ, size: Some(4) };
            if DRAINING.contains(&self.number) && pending.call(&port, 0, Vec::new())? != [0; 4] {
                return Err(Errno::AGAIN);
            }
            self.call(&port, value, structure)
        });
        call.await.unwrap_or(Err(Errno::IO))
    }

    fn call(self, port: &Connection, value: u32, mut structure: Vec<u8>) -> Result<Vec<u8>> {
        structure.resize(self.size.unwrap_or_default() as usize, 0);
        let argument = match self.size {
            Some(_) => structure.as_mut_ptr(),
            None => std::ptr::without_provenance_mut(value as usize),
        };
        // SAFETY: the descriptor is an open terminal. By `ALLOWED`, the request either takes a number, or accesses a
        // structure of this size that holds no pointers.
        if unsafe { libc::ioctl(port.fd().as_raw_fd(), self.number, argument) } < 0 {
            return Err(Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO));
        }
        Ok(structure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_that_reach_beyond_the_line_are_refused() {
        for request in [libc::TIOCSETD, libc::TIOCSCTTY, libc::TIOCCONS, libc::TIOCSTI, libc::FIONBIO, libc::FIOASYNC] {
            assert!(Request::allowed(request as u32).is_none(), "{request:#x}");
        }
        assert_eq!(Request::allowed(0x802c_542a).unwrap().size(), Some(size_of::<libc::termios2>() as u32));
    }
}
