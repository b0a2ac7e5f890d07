//! The functions of an interface: an embedder's closure with its types erased, and the limits of a call.

use std::sync::Arc;
use std::time::Duration;

use dhow_tasks::{BoxFuture, Shares, boxed};

use super::call::{Call, CallFailure};
use super::data::{Data, WitType};
use super::drivers::{self, Pool, Work};
use super::types::{Kind, Type};

/// The values in a call's arguments, and in its result. Wasmtime takes about 50 bytes for each.
pub(super) const VALUES_MAX: usize = 1 << 20;

/// An async function or closure that takes a [`Call`] and up to 12 [`WitType`]s, and returns one.
///
/// It must be `Clone`, so capture shared values in an `Arc`. `P` is inferred from the annotated parameters.
#[diagnostic::on_unimplemented(
    note = "write `async move |call: Call, name: Type| …`, with `WitType`s as parameters and result; all that it captures must be `Clone + Send + Sync`"
)]
pub trait Handler<P>: Send + Sync + 'static {
    #[doc(hidden)]
    fn ty() -> Type;

    #[doc(hidden)]
    fn start(&self, call: Call, arguments: Vec<Data>) -> BoxFuture<'static, Data>;
}

macro_rules! handlers {
    (@one $($parameter:ident)*) => {
        impl<Closure, Output, $($parameter: WitType),*> Handler<($($parameter,)*)> for Closure
        where
            Closure: FnOnce(Call, $($parameter),*) -> Output + Clone + Send + Sync + 'static,
            Output: Future<Output: WitType> + Send,
        {
            fn ty() -> Type {
                Type::of(Kind::Function, vec![$($parameter::ty(),)* <Output::Output as WitType>::ty()])
            }

            fn start(&self, call: Call, arguments: Vec<Data>) -> BoxFuture<'static, Data> {
                let closure = self.clone();
                boxed(async move {
                    let mut _arguments = arguments.into_iter();
                    let output = closure(call, $(next::<$parameter>(&mut _arguments)),*);
                    output.await.into_data()
                })
            }
        }
    };
    () => { handlers!(@one); };
    ($first:ident $($rest:ident)*) => {
        handlers!(@one $first $($rest)*);
        handlers!($($rest)*);
    };
}

handlers!(A B C D E F G H I J K L);

/// Returns the type of a function with one parameter.
pub(crate) fn function_type<P: WitType, R: WitType>() -> Type {
    Type::of(Kind::Function, vec![P::ty(), R::ty()])
}

pub(super) fn next<T: WitType>(arguments: &mut std::vec::IntoIter<Data>) -> T {
    arguments.next().and_then(T::from_data).expect("the import's type was checked when it was linked")
}

#[derive(Clone)]
pub(crate) struct Function {
    pub(crate) name: String,
    /// `None` if it takes the type of each import.
    pub(crate) ty: Option<Type>,
    pub(super) body: Body,
}

#[derive(Clone)]
pub(super) enum Body {
    /// The embedder's code, which runs in [`drivers`].
    Driver { start: StartDriver, timeout: Option<Duration>, pool: Pool, threads: Shares },
    /// Our own code, which runs in the guest's task. It gets the import's type, and its error ends the instance.
    Direct(StartDirect),
}

type StartDriver = Arc<dyn Fn(Call, Vec<Data>) -> BoxFuture<'static, Data> + Send + Sync>;
type StartDirect = Arc<dyn for<'a> Fn(Call, Vec<Data>, &'a Type) -> BoxFuture<'a, Result<Data, String>> + Send + Sync>;

/// The reason why a function has no result.
pub(crate) enum Fault {
    /// The guest gets it as an error, if its type can express it.
    Failure(CallFailure),
    Trap(String),
}

impl Function {
    pub(crate) async fn call(&self, call: Call, arguments: Vec<Data>, ty: &Type) -> Result<Data, Fault> {
        let (start, timeout, pool, threads) = match &self.body {
            Body::Driver { start, timeout, pool, threads } => (start, *timeout, *pool, threads),
            Body::Direct(start) => return start(call, arguments, ty).await.map_err(Fault::Trap),
        };
        if arguments.iter().map(Data::size).sum::<usize>() > VALUES_MAX {
            return Err(Fault::Failure(CallFailure::TooLarge));
        }
        let mut work = Work::in_pool(pool, start(call.clone(), arguments));
        call.container().track(&mut work);
        let result = drivers::run(work, threads, &call.caller().namespace, timeout).await.map_err(Fault::Failure)?;
        if result.size() > VALUES_MAX { Err(Fault::Failure(CallFailure::TooLarge)) } else { Ok(result) }
    }
}
