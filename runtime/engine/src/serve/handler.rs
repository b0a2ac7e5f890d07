//! The exports through which a program can handle HTTP requests.

use std::sync::Arc;

use dhow_host::{Guest, Wasi};
use dhow_interfaces::{SpinHandler, SpinHandlerPre};
use wasmtime::Store;
use wasmtime::component::InstancePre;
use wasmtime_wasi_http::{p2::bindings as p2, p3::bindings as p3};

use crate::serve::wagi::Wagi;

/// A linked HTTP program.
#[derive(Clone)]
pub(crate) enum ProxyPre {
    P2(p2::ProxyPre<Guest>),
    P3(p3::ServicePre<Guest>),
    Spin(SpinHandlerPre),
    Wagi(Arc<Wagi>),
}

/// An instance of an HTTP program.
pub(crate) enum Proxy {
    P2(p2::Proxy),
    P3(p3::Service),
    Spin(SpinHandler),
    /// It is instantiated with the request, which determines its environment.
    Wagi(Arc<Wagi>),
}

impl ProxyPre {
    /// Selects the newest handler that the program exports. A program with imports of 0.3 may have an older one.
    pub(crate) fn new(pre: InstancePre<Guest>, wasi: Wasi) -> wasmtime::Result<Self> {
        if wasi == Wasi::P3
            && let Ok(service) = p3::ServicePre::new(pre.clone())
        {
            return Ok(Self::P3(service));
        }
        p2::ProxyPre::new(pre.clone())
            .map(Self::P2)
            .or_else(|error| SpinHandlerPre::new(pre).map(Self::Spin).ok_or(error))
    }

    pub(crate) fn engine(&self) -> &wasmtime::Engine {
        match self {
            Self::P2(pre) => pre.engine(),
            Self::P3(pre) => pre.engine(),
            Self::Spin(pre) => pre.engine(),
            Self::Wagi(wagi) => wagi.engine(),
        }
    }

    pub(crate) async fn instantiate_async(&self, store: &mut Store<Guest>) -> wasmtime::Result<Proxy> {
        match self {
            Self::P2(pre) => pre.instantiate_async(store).await.map(Proxy::P2),
            Self::P3(pre) => pre.instantiate_async(store).await.map(Proxy::P3),
            Self::Spin(pre) => pre.instantiate_async(store).await.map(Proxy::Spin),
            Self::Wagi(wagi) => Ok(Proxy::Wagi(wagi.clone())),
        }
    }
}
