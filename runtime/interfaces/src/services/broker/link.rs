//! Links one implementation of a function as either its blocking or its `async` form.

use std::pin::Pin;

use dhow_host::{Guest, Wasi};
use wasmtime::component::{ComponentNamedList, Lift, LinkerInstance, Lower};

/// The part of a call that waits, and has no access to the guest.
type Work<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Defines a function in three steps: `start` reads the guest's state, its future waits, and `finish` makes the result.
pub(crate) fn define<P, T, R, W>(
    instance: &mut LinkerInstance<'_, Guest>,
    name: &str,
    wasi: Wasi,
    start: impl Fn(&mut Guest, P) -> wasmtime::Result<W> + Clone + Send + Sync + 'static,
    finish: fn(&mut Guest, T) -> wasmtime::Result<R>,
) -> wasmtime::Result<()>
where
    P: ComponentNamedList + Lift + Send + 'static,
    T: 'static,
    R: Lower + Send + 'static,
    W: Future<Output = T> + Send + 'static,
{
    let start = move |guest: &mut Guest, params| start(guest, params).map(|work| Box::pin(work) as Work<T>);
    match wasi {
        Wasi::P2 => instance.func_wrap_async(name, move |mut store, params| {
            let start = start.clone();
            Box::new(async move {
                let work = start(store.data_mut(), params)?;
                let done = work.await;
                Ok((finish(store.data_mut(), done)?,))
            })
        }),
        Wasi::P3 => instance.func_wrap_concurrent(name, move |accessor, params| {
            let start = start.clone();
            Box::pin(async move {
                let work = accessor.with(|mut access| start(access.data_mut(), params))?;
                let done = work.await;
                Ok((accessor.with(|mut access| finish(access.data_mut(), done))?,))
            })
        }),
    }
}
