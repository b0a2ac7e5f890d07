//! Gets compiled code from another machine, so that a node need not compile a program itself.

use std::fmt;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::compile::target::CodeSettings;

/// A program whose code is wanted.
#[derive(Clone, Debug)]
pub struct CodeRequest {
    /// The program's file.
    pub wasm: PathBuf,
    pub digest: String,
    /// Whose turn at the compiler it takes.
    pub namespace: String,
    /// Code of which settings can be used, the best first.
    pub settings: Vec<CodeSettings>,
    /// The file that the code is to be in, in a directory of the engine's own.
    pub to: PathBuf,
    pub need: Need,
    /// To be notified when the program has to be compiled, and is not just fetched.
    pub compiling: Arc<Notify>,
}

/// A node's dependence on a remote compiler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The node has no compiler.
    Required,
    /// The node can compile the program itself, so the remote compiler may decline.
    Optional,
    /// The node does not wait for a compilation.
    IfReady,
}

/// Code that has come.
#[derive(Clone, Debug)]
pub struct CompiledCode {
    /// What the compiler calls it: for which entry point and for whom it was made.
    pub kind: String,
}

/// Why no code has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotCompiled {
    /// The program cannot be compiled; in words for the Pod's owner.
    Refused(String),
    /// Nobody could be asked, or what came cannot be believed.
    Failed(String),
    /// A node with a compiler is to use that, and nothing is wrong.
    Declined,
}

/// How code comes.
type Delivery = Pin<Box<dyn Future<Output = Result<CompiledCode, NotCompiled>> + Send>>;

/// Somebody else who compiles.
#[derive(Clone)]
pub struct RemoteCompiler {
    fetch: Arc<dyn Fn(CodeRequest) -> Delivery + Send + Sync>,
}

impl RemoteCompiler {
    /// `fetch` puts the code of a program into the file [`CodeRequest::to`], whole.
    ///
    /// # Safety
    ///
    /// The code is mapped and run in this process. When `fetch` succeeds, the file must be what
    /// [`Compiler::compile_for`](crate::Compiler::compile_for) made, which takes a proof that it came from somebody who
    /// may decide what runs here: code that was only found somewhere could do anything that this process may.
    pub unsafe fn new<F>(fetch: impl Fn(CodeRequest) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<CompiledCode, NotCompiled>> + Send + 'static,
    {
        Self { fetch: Arc::new(move |wanted| Box::pin(fetch(wanted))) }
    }

    pub(crate) async fn fetch(&self, wanted: CodeRequest) -> Result<CompiledCode, NotCompiled> {
        (self.fetch)(wanted).await
    }
}

impl fmt::Debug for RemoteCompiler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RemoteCompiler")
    }
}
