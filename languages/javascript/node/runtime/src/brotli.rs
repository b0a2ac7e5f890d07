//! Brotli streams. `lib/zlib.ts` drives them as Node.js does.

use ::brotli::enc::StandardAlloc;
use ::brotli::enc::encode::{BrotliEncoderOperation as Operation, BrotliEncoderParameter, BrotliEncoderStateStruct};
use ::brotli::{BrotliDecompressStream, BrotliResult, BrotliState};
use rquickjs::class::Trace;
use rquickjs::{JsLifetime, TypedArray};

use crate::bytes::contents;

/// In the order of their numbers.
const PARAMETERS: [BrotliEncoderParameter; 7] = [
    BrotliEncoderParameter::BROTLI_PARAM_MODE,
    BrotliEncoderParameter::BROTLI_PARAM_QUALITY,
    BrotliEncoderParameter::BROTLI_PARAM_LGWIN,
    BrotliEncoderParameter::BROTLI_PARAM_LGBLOCK,
    BrotliEncoderParameter::BROTLI_PARAM_DISABLE_LITERAL_CONTEXT_MODELING,
    BrotliEncoderParameter::BROTLI_PARAM_SIZE_HINT,
    BrotliEncoderParameter::BROTLI_PARAM_LARGE_WINDOW,
];

#[derive(Trace, JsLifetime)]
#[rquickjs::class]
pub struct Brotli {
    #[qjs(skip_trace)]
    state: State,
}

enum State {
    Encoder(Box<BrotliEncoderStateStruct<StandardAlloc>>),
    Decoder(Box<BrotliState<StandardAlloc, StandardAlloc, StandardAlloc>>),
}

#[rquickjs::methods]
impl Brotli {
    #[qjs(constructor)]
    pub fn new(encodes: bool) -> Self {
        let heap = StandardAlloc::default();
        let state = if encodes {
            State::Encoder(Box::new(BrotliEncoderStateStruct::new(heap)))
        } else {
            // It refuses windows above 16 MiB, which a few bytes of input could otherwise request.
            State::Decoder(Box::new(BrotliState::new_strict(heap, heap, heap)))
        };
        Self { state }
    }

    pub fn set(&mut self, parameter: usize, value: u32) -> bool {
        match (&mut self.state, PARAMETERS.get(parameter)) {
            (State::Encoder(state), Some(&parameter)) => state.set_parameter(parameter, value),
            _ => false,
        }
    }

    /// Returns the status, and how much of the input and of the output is left.
    /// The status is negative for an error, and 1 if a decoder needs more input.
    pub fn process(&mut self, flush: i32, input: TypedArray<'_, u8>, output: TypedArray<'_, u8>) -> Vec<i32> {
        // SAFETY: the arrays do not overlap, and no JavaScript runs meanwhile.
        let (input, output) = unsafe { (&*contents(&input), &mut *contents(&output)) };
        let mut unread = input.len();
        let mut free = output.len();
        let status = match &mut self.state {
            State::Encoder(state) => {
                let operation = match flush {
                    0 => Operation::BROTLI_OPERATION_PROCESS,
                    2 => Operation::BROTLI_OPERATION_FINISH,
                    _ => Operation::BROTLI_OPERATION_FLUSH,
                };
                let done = state.compress_stream(
                    operation,
                    &mut unread,
                    input,
                    &mut 0,
                    &mut free,
                    output,
                    &mut 0,
                    &mut None,
                    &mut |_, _, _, _| (),
                );
                if done { 0 } else { -1 }
            }
            State::Decoder(state) => {
                match BrotliDecompressStream(
                    &mut unread,
                    &mut 0,
                    input,
                    &mut free,
                    &mut 0,
                    output,
                    &mut 0,
                    &mut **state,
                ) {
                    BrotliResult::ResultFailure => (state.error_code as i32).min(-1),
                    BrotliResult::NeedsMoreInput => 1,
                    _ => 0,
                }
            }
        };
        vec![status, unread as i32, free as i32]
    }
}

#[rquickjs::module]
pub mod native {
    pub use super::Brotli;
}
