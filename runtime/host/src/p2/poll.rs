//! `wasi:io/poll`: Wasmtime's implementation, except that it [skips idle connections](crate::socket::readiness).

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use wasmtime::component::Resource;
use wasmtime_wasi::p2::DynPollable;
use wasmtime_wasi_io::bindings::wasi::io::poll::{Host, HostPollable};

use crate::guest::Guest;
use crate::socket::inputs::{Input, Inputs};

impl Host for Guest {
    async fn poll(&mut self, pollables: Vec<Resource<DynPollable>>) -> wasmtime::Result<Vec<u32>> {
        let table = &mut self.table;
        let Inputs { poller, by_pollable, .. } = &mut self.inputs;
        if by_pollable.is_unused() || pollables.is_empty() {
            return table.poll(pollables).await;
        }
        let listed = || (0_u32..).zip(pollables.iter().map(Resource::rep));
        let others = listed().filter(|(_, number)| by_pollable.get(*number).is_none());
        let (positions, others): (Vec<u32>, Vec<_>) = others.map(|(at, it)| (at, Resource::new_borrow(it))).unzip();
        let mut others = pin!(table.poll(others));
        poll_fn(|cx| {
            poller.register(cx);
            let mut ready = Vec::new();
            if !positions.is_empty()
                && let Poll::Ready(found) = others.as_mut().poll(cx)
            {
                ready.extend(found?.into_iter().map(|at| positions[at as usize]));
            }
            let is_ready = |Input { signal, stream }: &Input| signal.is_ready(|cx| stream.poll_readable(cx));
            ready.extend(listed().filter(|(_, it)| by_pollable.get(*it).is_some_and(is_ready)).map(|(at, _)| at));
            if ready.is_empty() { Poll::Pending } else { Poll::Ready(Ok(ready)) }
        })
        .await
    }
}

impl HostPollable for Guest {
    async fn block(&mut self, pollable: Resource<DynPollable>) -> wasmtime::Result<()> {
        self.table.block(pollable).await
    }

    async fn ready(&mut self, pollable: Resource<DynPollable>) -> wasmtime::Result<bool> {
        self.table.ready(pollable).await
    }

    fn drop(&mut self, pollable: Resource<DynPollable>) -> wasmtime::Result<()> {
        self.inputs.by_pollable.remove(pollable.rep());
        HostPollable::drop(&mut self.table, pollable)
    }
}
