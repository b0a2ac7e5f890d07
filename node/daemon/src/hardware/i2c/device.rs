//! One I²C device of a running node.
//!
//! Each transfer reopens the bus. Linux cannot remove an adapter that is open, and checks only then whether a kernel
//! driver has the address. The node sends nothing on its own, because even a read changes the state of some devices.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::Errno;
use tokio::time::Instant;

use super::I2cDevice;
use super::interface::Operation;
use super::transaction::Transaction;
use crate::hardware::fault::Fault;
use crate::hardware::worker::Worker;

/// The failed transfers in a row that count as a fault of the device.
const FAILURES_MIN: u32 = 3;
/// The time for which they must have lasted. A driver may poll a device that refuses its address while it works.
const FAILING_MIN: Duration = Duration::from_secs(5);
/// The time for which they count. It exceeds the longest back-off of a container that exits after each failure.
const FAILURES_KEPT: Duration = Duration::from_secs(600);

pub(super) struct Device {
    pub(super) settings: I2cDevice,
    worker: Worker,
    failures: Mutex<Option<Failures>>,
}

/// The transfers that have failed since the last one that succeeded.
struct Failures {
    count: u32,
    fault: Fault,
    first: Instant,
    last: Instant,
}

impl Device {
    pub(super) fn new(settings: I2cDevice) -> Arc<Self> {
        Arc::new(Self { settings, worker: Worker::default(), failures: Mutex::default() })
    }

    /// Fails if the bus cannot be used, or transfers keep failing.
    pub(super) async fn check(self: &Arc<Self>) -> Result<(), Fault> {
        let device = self.clone();
        let open_all = move || {
            let I2cDevice { bus, addresses, connect, .. } = &device.settings;
            Ok(addresses.iter().try_for_each(|address| connect(bus, *address).map(drop))?)
        };
        self.worker.check(open_all).await?;
        match &*self.failures.lock() {
            Some(failures) if failures.is_recent() && failures.is_lasting() => Err(failures.fault.clone()),
            _ => Ok(()),
        }
    }

    /// Performs a transaction, and returns the bytes of each read.
    pub(super) async fn transact(
        self: &Arc<Self>,
        address: u16,
        operations: Vec<Operation>,
    ) -> Result<Vec<Vec<u8>>, Fault> {
        if !self.settings.addresses.contains(&address) {
            return Err(Fault::AccessDenied);
        }
        let mut transaction = Transaction::new(operations)?;
        if transaction.messages.is_empty() {
            return Ok(Vec::new());
        }
        let device = self.clone();
        let transfer = move || {
            let mut target = (device.settings.connect)(&device.settings.bus, address)?;
            let result = target.transfer(&mut transaction.messages).map_err(transfer_fault);
            device.note(result.as_ref().err());
            result.map(|()| transaction.into_reads())
        };
        self.worker.run(transfer).await
    }

    fn note(&self, fault: Option<&Fault>) {
        // The program has asked for too much, which says nothing about the device.
        if matches!(fault, Some(Fault::Unsupported(_))) {
            return;
        }
        let mut failures = self.failures.lock();
        let earlier = failures.take().filter(Failures::is_recent);
        let last = Instant::now();
        let first = earlier.as_ref().map_or(last, |earlier| earlier.first);
        let count = earlier.map_or(1, |earlier| earlier.count.saturating_add(1));
        *failures = fault.map(|fault| Failures { count, fault: fault.clone(), first, last });
    }
}

impl Failures {
    fn is_recent(&self) -> bool {
        self.last.elapsed() < FAILURES_KEPT
    }

    fn is_lasting(&self) -> bool {
        self.count >= FAILURES_MIN && self.first.elapsed() >= FAILING_MIN
    }
}

/// Follows Linux's list of I²C fault codes. Some drivers report an absent device as `ENODEV` or `EREMOTEIO`.
fn transfer_fault(error: io::Error) -> Fault {
    match Errno::from_io_error(&error) {
        Some(Errno::NXIO | Errno::NODEV) => Fault::AddressNotAcknowledged,
        #[cfg(target_os = "linux")]
        Some(Errno::REMOTEIO) => Fault::NotAcknowledged,
        Some(Errno::AGAIN) => Fault::ArbitrationLoss,
        Some(Errno::IO | Errno::PROTO | Errno::BUSY) => Fault::Bus,
        Some(Errno::OPNOTSUPP) => Fault::Unsupported("the bus's controller cannot perform this transaction"),
        _ => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hardware::i2c::{Message, Target};

    /// Fails each transfer with the error number that is written to it, unless that is 0.
    struct Obedient;

    impl Target for Obedient {
        fn transfer(&mut self, messages: &mut [Message]) -> io::Result<()> {
            match messages {
                [Message::Write(bytes)] if bytes[0] != 0 => Err(io::Error::from_raw_os_error(bytes[0].into())),
                _ => Ok(()),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_own_addresses_are_reached_and_only_repeated_failures_are_a_fault() {
        let settings: I2cDevice = "a=/no/bus:0x48".parse().unwrap();
        assert_eq!(Device::new(settings.clone()).check().await, Err(Fault::Disconnected));
        let device = Device::new(settings.with_stand_in(|_| Ok(Box::new(Obedient))));
        let write = async |address: u16, errno: Option<Errno>| {
            let byte = errno.map_or(0, |errno| u8::try_from(errno.raw_os_error()).unwrap());
            device.transact(address, vec![Operation::Write(vec![byte])]).await.err()
        };
        for (address, errno, expected, shown) in [
            (0x48, Some(Errno::AGAIN), Some(Fault::ArbitrationLoss), None),
            (0x48, Some(Errno::IO), Some(Fault::Bus), None),
            (0x49, None, Some(Fault::AccessDenied), None),
            (0x148, None, Some(Fault::AccessDenied), None),
            (0x48, Some(Errno::NXIO), Some(Fault::AddressNotAcknowledged), Some(Fault::AddressNotAcknowledged)),
            (0x48, None, None, None),
            (0x48, Some(Errno::REMOTEIO), Some(Fault::NotAcknowledged), None),
            (0x48, Some(Errno::REMOTEIO), Some(Fault::NotAcknowledged), None),
            (0x48, Some(Errno::TIMEDOUT), Some(Fault::TimedOut), Some(Fault::TimedOut)),
        ] {
            assert_eq!(write(address, errno).await, expected);
            tokio::time::advance(FAILING_MIN).await;
            assert_eq!(device.check().await.err(), shown, "{address} {errno:?}");
        }
        tokio::time::advance(FAILURES_KEPT).await;
        for _ in 0..FAILURES_MIN {
            assert!(matches!(write(0x48, Some(Errno::OPNOTSUPP)).await, Some(Fault::Unsupported(_))));
            tokio::time::advance(FAILING_MIN).await;
        }
        assert_eq!(device.check().await, Ok(()));
        for _ in 0..100 {
            write(0x48, Some(Errno::NXIO)).await;
        }
        assert_eq!(device.check().await, Ok(()), "a driver polls its device");
    }
}
