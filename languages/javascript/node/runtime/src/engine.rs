//! What `lib/process` needs from the engine and from WASI. `lib/native/engine.d.ts` describes each function.

use crate::event_loop::Watch;
use rquickjs::qjs::{JSContext, JSValue};
use std::cell::RefCell;
use wasip2::io::streams::InputStream;

// `edits/engine.mjs` adds them.
unsafe extern "C" {
    fn JS_GetAsyncContext(ctx: *mut JSContext) -> JSValue;
    fn JS_SetAsyncContext(ctx: *mut JSContext, value: JSValue);
}

thread_local! {
    static STDIN: InputStream = wasip2::cli::stdin::get_stdin();
    static STDIN_WATCH: RefCell<Option<Watch>> = const { RefCell::new(None) };
    static STOP_WATCH: RefCell<Option<(Watch, InputStream)>> = const { RefCell::new(None) };
}

#[rquickjs::module(rename_types = "camelCase")]
pub mod native {
    use super::{JS_GetAsyncContext, JS_SetAsyncContext, STDIN, STDIN_WATCH, STOP_WATCH, Watch};
    use rquickjs::{Ctx, Error, Result, TypedArray, Value, qjs};
    use std::io::Write;

    #[rquickjs::function]
    pub fn get_context(ctx: Ctx<'_>) -> Value<'_> {
        let raw = ctx.as_raw().as_ptr();
        // SAFETY: the function returns a new reference.
        unsafe { Value::from_raw(ctx, JS_GetAsyncContext(raw)) }
    }

    #[rquickjs::function]
    pub fn set_context(value: Value<'_>) {
        // SAFETY: the function takes a reference of its own.
        unsafe { JS_SetAsyncContext(value.ctx().as_raw().as_ptr(), value.as_raw()) }
    }

    #[rquickjs::function]
    pub fn run_jobs(ctx: Ctx<'_>) -> Result<()> {
        let mut raw = ctx.as_raw().as_ptr();
        // SAFETY: the context is alive.
        let runtime = unsafe { qjs::JS_GetRuntime(raw) };
        loop {
            // SAFETY: so is its runtime.
            match unsafe { qjs::JS_ExecutePendingJob(runtime, &raw mut raw) } {
                0 => return Ok(()),
                ..0 => return Err(Error::Exception),
                _ => {}
            }
        }
    }

    #[rquickjs::function]
    pub fn set_limits(ctx: Ctx<'_>, stack_bytes: u32, first_collection_bytes: u32) {
        // SAFETY: the context is alive.
        unsafe {
            let runtime = qjs::JS_GetRuntime(ctx.as_raw().as_ptr());
            qjs::JS_SetMaxStackSize(runtime, stack_bytes as _);
            qjs::JS_SetGCThreshold(runtime, first_collection_bytes as _);
        }
    }

    #[rquickjs::function]
    pub fn memory_size() -> f64 {
        std::arch::wasm32::memory_size::<0>() as f64 * 65536.0
    }

    #[rquickjs::function]
    pub fn now() -> f64 {
        wasip2::clocks::monotonic_clock::now() as f64 / 1e6
    }

    #[rquickjs::function]
    pub fn exit(code: u8) {
        wasip2::cli::exit::exit_with_code(code);
    }

    #[rquickjs::function]
    pub fn write(fd: u8, data: Value<'_>) -> Result<()> {
        let stream: &mut dyn Write = if fd == 1 { &mut std::io::stdout() } else { &mut std::io::stderr() };
        if let Some(text) = data.as_string() {
            stream.write_all(text.to_string()?.as_bytes())?;
        } else {
            let array = TypedArray::<u8>::from_value(data)?;
            // SAFETY: no JavaScript runs while the bytes are borrowed.
            stream.write_all(unsafe { array.as_bytes() }.unwrap_or_default())?;
        }
        Ok(stream.flush()?)
    }

    #[rquickjs::function]
    pub fn read_stdin(ctx: Ctx<'_>, max: u32, blocking: bool) -> Result<Option<TypedArray<'_, u8>>> {
        match STDIN.with(|stdin| if blocking { stdin.blocking_read(max.into()) } else { stdin.read(max.into()) }) {
            Ok(bytes) => TypedArray::new_copy(ctx, bytes).map(Some),
            Err(wasip2::io::streams::StreamError::Closed) => Ok(None),
            Err(err) => Err(std::io::Error::other(err.to_string()).into()),
        }
    }

    #[rquickjs::function]
    pub fn watch_stdin(id: u32, on: bool) {
        let new = || Watch::new(STDIN.with(|stdin| stdin.subscribe()), id);
        STDIN_WATCH.with_borrow_mut(|watch| watch.get_or_insert_with(new).set(on));
    }

    #[rquickjs::function]
    pub fn watch_stop_notice(id: u32, on: bool) {
        STOP_WATCH.set(on.then(super::open_stop_notice).flatten().map(|stream| {
            let mut watch = Watch::new(stream.subscribe(), id);
            watch.set(true);
            (watch, stream)
        }));
    }
}

/// Only Dhow has the device.
fn open_stop_notice() -> Option<InputStream> {
    use wasip2::filesystem::types::{DescriptorFlags, OpenFlags, PathFlags};
    let (root, _) = wasip2::filesystem::preopens::get_directories().into_iter().find(|(_, path)| path == "/")?;
    let file = root.open_at(PathFlags::empty(), "dev/stop-notice", OpenFlags::empty(), DescriptorFlags::READ).ok()?;
    file.read_via_stream(0).ok()
}
