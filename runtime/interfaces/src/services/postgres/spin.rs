//! Links Spin's PostgreSQL interfaces. The older versions are subsets of version 4, and convert to and from it.

mod older;
mod v4;

use std::sync::Arc;

use dhow_host::Guest;
use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use wasmtime::component::{Linker, Resource};

use self::older::{V2, V3};
use self::v4::{Failure, V4};
use super::address::Address;
use super::connection::Connection;
use crate::services::sql::link::{self, AsyncNames, Instance};
use crate::services::sql::{Caller, Error, Held, parse_address, rdbms};

/// The size of the PEM text for `set-ca-root`. The bundle of Amazon RDS for all regions has 165 KB.
const CA_BYTES_MAX: usize = 512 << 10;
/// The memory charged for a builder besides its CAs. An address of the maximum length with many hosts needs about this much.
const BUILDER_BYTES: usize = 256 << 10;

/// The resource `connection-builder`. Its constructor cannot fail, so an error is reported by `build`.
struct Builder {
    address: Result<Address, String>,
    held: Held,
}

pub(super) fn add_blocking_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    link::connectionless::<V2, rdbms::LegacyFailure>(&mut linker.instance("fermyon:spin/postgres")?)?;
    link::blocking::<V2, rdbms::Failure>(&mut linker.instance("fermyon:spin/postgres@2.0.0")?)?;
    link::blocking::<V3, rdbms::Failure>(&mut linker.instance("spin:postgres/postgres@3.0.0")?)?;
    add_blocking_v4(&mut linker.instance("spin:postgres/postgres@4.1.0")?)
}

pub(super) fn add_async_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let instance = &mut linker.instance("spin:postgres/postgres@4.2.0")?;
    add_blocking_v4(instance)?;
    let names = AsyncNames {
        open: "[static]connection.open-async",
        query: "[method]connection.query-async",
        execute: "[method]connection.execute-async",
    };
    link::concurrent::<V4, Failure>(instance, &names)?;
    instance.func_wrap_concurrent(
        "[method]connection-builder.build-async",
        |accessor, (this,): (Resource<Builder>,)| {
            Box::pin(async move {
                let address = accessor.with(|mut access| access.data_mut().table().get(&this).map(Builder::address))?;
                let session = link::open(accessor.with(|mut access| Caller::of(access.data_mut())), address).await;
                accessor.with(|mut access| link::add_session::<Connection, Failure>(access.data_mut(), session))
            })
        },
    )
}

fn add_blocking_v4(instance: &mut Instance<'_>) -> wasmtime::Result<()> {
    link::blocking::<V4, Failure>(instance)?;
    link::resource::<Builder>(instance, "connection-builder")?;
    instance.func_wrap("[constructor]connection-builder", |mut store, (address,): (String,)| {
        let builder = Builder::new(&address, Held::of(store.data()));
        Ok((store.data_mut().table().push(builder)?,))
    })?;
    instance.func_wrap("[method]connection-builder.set-ca-root", |mut store, call: (Resource<Builder>, String)| {
        Ok((store.data_mut().table().get_mut(&call.0)?.set_ca_root(&call.1).map_err(Failure::Other),))
    })?;
    instance.func_wrap_async("[method]connection-builder.build", |mut store, (this,): (Resource<Builder>,)| {
        Box::new(async move {
            let address = store.data_mut().table().get(&this)?.address();
            let caller = Caller::of(store.data());
            let session = link::open(caller, address).await;
            link::add_session::<Connection, Failure>(store.data_mut(), session)
        })
    })
}

impl Builder {
    fn new(address: &str, mut held: Held) -> Self {
        let parsed = held.add(BUILDER_BYTES).and_then(|()| parse_address::<Connection>(address));
        Self { address: parsed.map_err(|error| error.to_string()), held }
    }

    fn address(&self) -> Result<Address, Error> {
        self.address.clone().map_err(Error::Connection)
    }

    fn set_ca_root(&mut self, pem: &str) -> Result<(), String> {
        if pem.len() > CA_BYTES_MAX {
            return Err(format!("invalid root certificate: it is larger than {CA_BYTES_MAX} bytes"));
        }
        let roots: Arc<[_]> = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
        if RootCertStore::empty().add_parsable_certificates(roots.iter().cloned()).0 == 0 {
            return Err("invalid root certificate: it contains no certificate in PEM format".to_owned());
        }
        if let Ok(address) = &mut self.address {
            self.held.add(pem.len()).map_err(|error| error.to_string())?;
            address.roots = Some(roots);
        }
        Ok(())
    }
}
