//! `dhow:i2c`: the devices that a container requests. The types are those of `wit/deps/i2c.wit`.

use std::sync::Arc;

use dhow_engine::{Borrowed, Call, CallFailure, Interface, Own, wit_types};

use super::device::Device;
use super::{I2cDevice, RESOURCE_PREFIX};
use crate::hardware::fault::Fault;

wit_types! {
    enum NoAcknowledgeSource { Address, Data, Unknown }

    enum Error {
        Bus,
        ArbitrationLoss,
        NoAcknowledge(NoAcknowledgeSource),
        AccessDenied,
        Busy,
        Disconnected,
        TimedOut,
        Unsupported(String),
        Other(String),
    }

    #[derive(Debug)]
    pub(super) enum Operation { Read(u64), Write(Vec<u8>) }
}

/// The resource `device`.
type Handle = Arc<Device>;

/// Offers each device as one unit of its own resource.
pub(crate) fn new(settings: &[I2cDevice]) -> Interface {
    let devices: Arc<[Arc<Device>]> = settings.iter().cloned().map(Device::new).collect();
    let mut interface = Interface::built_in("dhow:i2c/devices@0.1.0");
    for device in devices.iter().cloned() {
        let name = device.settings.name.clone();
        let check = async move || device.check().await.map_err(|fault| fault.to_string());
        interface = interface.counted(format!("{RESOURCE_PREFIX}{name}"), 1);
        interface = interface.health_check(name, check);
    }
    interface
        .on_failure(Error::from_failure)
        .resource::<Handle>("device")
        .function("open", async move |call: Call, name: String| open(&devices, &call, &name))
        .function("[method]device.addresses", addresses)
        .function("[method]device.transaction", transaction)
        .function("[method]device.read", read)
        .function("[method]device.write", write)
        .function("[method]device.write-read", write_read)
}

fn open(devices: &[Arc<Device>], call: &Call, name: &str) -> Result<Own<Handle>, Error> {
    let device = devices.iter().find(|device| device.settings.name == name);
    let device = device.filter(|_| call.has(&format!("{RESOURCE_PREFIX}{name}"))).ok_or(Error::AccessDenied)?;
    Ok(Own::new(device.clone()))
}

async fn addresses(_: Call, device: Borrowed<Handle>) -> Vec<u16> {
    device.settings.addresses.clone()
}

async fn transaction(
    _: Call,
    device: Borrowed<Handle>,
    address: u16,
    operations: Vec<Operation>,
) -> Result<Vec<Vec<u8>>, Error> {
    Ok(device.transact(address, operations).await?)
}

async fn read(_: Call, device: Borrowed<Handle>, address: u16, length: u64) -> Result<Vec<u8>, Error> {
    Ok(device.transact(address, vec![Operation::Read(length)]).await?.concat())
}

async fn write(_: Call, device: Borrowed<Handle>, address: u16, bytes: Vec<u8>) -> Result<(), Error> {
    device.transact(address, vec![Operation::Write(bytes)]).await?;
    Ok(())
}

async fn write_read(
    _: Call,
    device: Borrowed<Handle>,
    address: u16,
    bytes: Vec<u8>,
    length: u64,
) -> Result<Vec<u8>, Error> {
    Ok(device.transact(address, vec![Operation::Write(bytes), Operation::Read(length)]).await?.concat())
}

impl Error {
    fn from_failure(failure: CallFailure) -> Self {
        match failure {
            CallFailure::Denied { .. } => Self::AccessDenied,
            CallFailure::TooLarge => Self::Unsupported(failure.to_string()),
            other => Self::Other(other.to_string()),
        }
    }
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::AccessDenied => Self::AccessDenied,
            Fault::Busy | Fault::Occupied => Self::Busy,
            Fault::Disconnected => Self::Disconnected,
            Fault::TimedOut => Self::TimedOut,
            Fault::Bus => Self::Bus,
            Fault::ArbitrationLoss => Self::ArbitrationLoss,
            Fault::AddressNotAcknowledged => Self::NoAcknowledge(NoAcknowledgeSource::Address),
            Fault::NotAcknowledged => Self::NoAcknowledge(NoAcknowledgeSource::Unknown),
            Fault::Unsupported(why) => Self::Unsupported(why.to_owned()),
            Fault::Other(why) => Self::Other(why),
        }
    }
}
