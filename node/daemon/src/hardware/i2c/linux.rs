//! Devices on the buses of Linux's `i2c-dev`, by three requests of `<linux/i2c-dev.h>`.
//!
//! The crate `i2cdev` is not used, because it turns on a feature of `libc` for every program that embeds a node.

use std::ffi::c_ulong;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::smbus::{self, BLOCK_MAX, Command};
use super::{Message, Target};

const I2C_SLAVE: u16 = 0x0703;
const I2C_RDWR: u16 = 0x0707;
const I2C_SMBUS: u16 = 0x0720;
const I2C_M_RD: u16 = 1;

/// `struct i2c_msg`
#[repr(C)]
struct RawMessage {
    address: u16,
    flags: u16,
    length: u16,
    bytes: *mut u8,
}

/// `struct i2c_rdwr_ioctl_data`
#[repr(C)]
struct RawTransfer {
    messages: *mut RawMessage,
    count: u32,
}

/// `struct i2c_smbus_ioctl_data`
#[repr(C)]
struct RawCommand {
    is_read: u8,
    register: u8,
    size: Size,
    data: *mut RawData,
}

/// `I2C_SMBUS_QUICK` and the following constants.
#[derive(Clone, Copy)]
#[repr(u32)]
enum Size {
    Quick = 0,
    Byte = 1,
    ByteData = 2,
    WordData = 3,
    I2cBlockData = 8,
}

/// `union i2c_smbus_data`: a byte, a word, or a length and a block.
#[repr(C, align(2))]
struct RawData([u8; BLOCK_MAX + 2]);

struct Selected {
    bus: OwnedFd,
    address: u16,
}

/// Opens a bus and selects an address, without any traffic. Fails with `EBUSY` if a kernel driver has the address.
pub(super) fn connect(bus: &Path, address: u16) -> io::Result<Box<dyn Target>> {
    let bus = rustix::fs::open(bus, OFlags::RDWR | OFlags::NOCTTY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?;
    // SAFETY: This request takes an integer, and accesses no memory.
    checked(unsafe { libc::ioctl(bus.as_raw_fd(), I2C_SLAVE.into(), c_ulong::from(address)) })?;
    Ok(Box::new(Selected { bus, address }))
}

impl Target for Selected {
    fn transfer(&mut self, messages: &mut [Message]) -> io::Result<()> {
        match self.transfer_plain(messages) {
            // The controller has refused the transfer before starting it.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::OPNOTSUPP) => self.transfer_by_smbus(messages),
            result => result,
        }
    }
}

impl Selected {
    fn transfer_plain(&self, messages: &mut [Message]) -> io::Result<()> {
        let mut raw = Vec::new();
        for message in messages {
            let (flags, bytes) = match message {
                Message::Read(buffer) => (I2C_M_RD, buffer),
                Message::Write(bytes) => (0, bytes),
            };
            let length = u16::try_from(bytes.len()).expect("a transaction is within its limits");
            raw.push(RawMessage { address: self.address, flags, length, bytes: bytes.as_mut_ptr() });
        }
        let count = u32::try_from(raw.len()).expect("a transaction is within its limits");
        let mut transfer = RawTransfer { messages: raw.as_mut_ptr(), count };
        // SAFETY: Each pointer comes with the length of its buffer, which is borrowed mutably until the call returns.
        let done = checked(unsafe { libc::ioctl(self.bus.as_raw_fd(), I2C_RDWR.into(), &raw mut transfer) })?;
        if done == count { Ok(()) } else { Err(Errno::IO.into()) }
    }

    fn transfer_by_smbus(&self, messages: &mut [Message]) -> io::Result<()> {
        let (register, size, sent) = match smbus::command(messages).ok_or(Errno::OPNOTSUPP)? {
            Command::Quick => (0, Size::Quick, Vec::new()),
            Command::SendByte(byte) => (byte, Size::Byte, Vec::new()),
            Command::WriteByte(register, byte) => (register, Size::ByteData, vec![byte]),
            Command::WriteWord(register, word) => (register, Size::WordData, word.to_ne_bytes().into()),
            Command::WriteBlock(register, block) => {
                (register, Size::I2cBlockData, [&[block.len() as u8], block].concat())
            }
            Command::ReceiveByte => (0, Size::Byte, Vec::new()),
            Command::ReadByte(register) => (register, Size::ByteData, Vec::new()),
            Command::ReadWord(register) => (register, Size::WordData, Vec::new()),
            Command::ReadBlock(register, length) => (register, Size::I2cBlockData, vec![length]),
        };
        let mut data = RawData([0; _]);
        data.0[..sent.len()].copy_from_slice(&sent);
        let is_read = matches!(messages.last(), Some(Message::Read(_)));
        let mut command = RawCommand { is_read: is_read.into(), register, size, data: &raw mut data };
        // SAFETY: The kernel accesses only `command` and `data`, which have the layout and size of its types.
        checked(unsafe { libc::ioctl(self.bus.as_raw_fd(), I2C_SMBUS.into(), &raw mut command) })?;

        let Some(Message::Read(buffer)) = messages.last_mut() else { return Ok(()) };
        let [first, second, ..] = data.0;
        *buffer = match size {
            Size::WordData => u16::from_ne_bytes([first, second]).to_le_bytes().into(),
            Size::I2cBlockData if usize::from(first) == buffer.len() => data.0[1..=buffer.len()].into(),
            Size::I2cBlockData => return Err(Errno::IO.into()),
            Size::Quick | Size::Byte | Size::ByteData => vec![first],
        };
        Ok(())
    }
}

fn checked(returned: libc::c_int) -> io::Result<u32> {
    u32::try_from(returned).map_err(|_| io::Error::last_os_error())
}
