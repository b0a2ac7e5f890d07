//! Gets code from a control node: all code for a node without a compiler, and that of large programs for other nodes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dhow_types::Chain;

use super::{Loader, Source};
use crate::compile::linkers::EngineFamily;
use crate::compile::program::{Linked, LoadError};
use crate::compile::progress::{CompileStage, Progress};
use crate::compile::remote_compiler::{CodeRequest, CompiledCode, Need, NotCompiled, RemoteCompiler};
use crate::compile::target::CodeSettings;

/// The longest wait for new code if the cache has that of an earlier patch of Wasmtime.
const USE_EARLIER_AFTER: Duration = Duration::from_secs(3);

impl Source {
    pub(super) fn request(&self, settings: Vec<CodeSettings>, to: PathBuf, need: Need) -> CodeRequest {
        let wasm = self.wasm.clone();
        let digest = self.digest.clone();
        let namespace = self.namespace.clone();
        CodeRequest { wasm, digest, namespace, settings, to, need, compiling: Arc::default() }
    }
}

impl Loader {
    /// Gets the code for a node without a compiler.
    pub(super) async fn required_code(
        self: &Arc<Self>,
        remote: &RemoteCompiler,
        source: &Arc<Source>,
        progress: &Progress,
    ) -> Result<Linked, LoadError> {
        let earlier = self.blocking(source, |cache, source| Ok(cache.find_earlier(&source.digest))).await?;
        let fetch = self.fetch(remote, source, progress);
        let fetched = match earlier {
            Some(earlier) => match tokio::time::timeout(USE_EARLIER_AFTER, fetch).await {
                Ok(Ok(linked)) => Ok(linked),
                _ => Ok(earlier),
            },
            None => fetch.await,
        };
        fetched.inspect_err(|error| self.cache.note_refusal(&source.digest, error))
    }

    async fn fetch(
        self: &Arc<Self>,
        remote: &RemoteCompiler,
        source: &Arc<Source>,
        progress: &Progress,
    ) -> Result<Linked, LoadError> {
        // A program that cannot run is refused without a request.
        self.blocking(source, |cache, source| cache.check(&source.wasm)).await?;
        let to = self.cache.unnamed(&source.digest);
        let settings = self.cache.codes().iter().flat_map(|code| code.accepted_settings()).collect();
        let request = source.request(settings, to.clone(), Need::Required);
        let compiling = request.compiling.clone();
        let mut delivery = std::pin::pin!(remote.fetch(request));
        let delivered = tokio::select! {
            biased;
            () = compiling.notified() => {
                progress.report(CompileStage::Compiling);
                delivery.await
            }
            delivered = &mut delivery => delivered,
        };
        let family = family_of(delivered)?;
        self.blocking(source, move |cache, source| cache.install(&to, &source.digest, family)).await
    }

    /// Returns the compiler that a node with its own may ask for a large program.
    pub(super) fn cluster_compiler_for(&self, source: &Source) -> Option<&RemoteCompiler> {
        self.cluster_compiler.as_ref().filter(|_| !source.is_local && source.account.is_none())
    }

    /// Gets the code of a large program for a node with a compiler. After `None`, the node compiles the program itself,
    /// and so reports what is wrong with it.
    pub(super) async fn cluster_code(self: &Arc<Self>, source: &Arc<Source>, need: Need) -> Option<Linked> {
        let remote = self.cluster_compiler_for(source)?;
        self.blocking(source, |cache, source| cache.check(&source.wasm)).await.ok()?;
        let bytes = tokio::fs::metadata(&source.wasm).await.ok()?.len();
        let digest = &source.digest;
        // An abandoned request may still name its file while this node's compiler writes its own.
        let to = self.cache.unnamed(&format!("{digest} fetched"));
        let request = source.request(vec![self.cache.codes()[0].best_settings()], to.clone(), need);
        let why = match tokio::time::timeout(patience(need, bytes), remote.fetch(request)).await {
            Ok(Err(NotCompiled::Declined)) => return None,
            Err(_) => {
                tracing::info!(digest, "a program's code did not arrive in time; this node compiles it");
                return None;
            }
            Ok(Err(NotCompiled::Refused(why) | NotCompiled::Failed(why))) => why,
            Ok(delivered) => {
                let installed = self
                    .blocking(source, move |cache, source| cache.install(&to, &source.digest, family_of(delivered)?));
                match installed.await {
                    Ok(linked) => return Some(linked),
                    Err(error) => Chain(&error).to_string(),
                }
            }
        };
        tracing::warn!(digest, why, "getting a program's code from a control node failed; this node compiles it");
        None
    }
}

/// Returns how long a node with a compiler waits for the code of a program of this size.
///
/// Code that is ready gets about the time of a quick compile. Otherwise it is a few times that of an optimization, because
/// the control node may first compile other programs. An interrupted download resumes with the next request.
fn patience(need: Need, program_bytes: u64) -> Duration {
    let mib = program_bytes >> 20;
    Duration::from_millis(if need == Need::IfReady { 1000 + 100 * mib } else { 30_000 + 3000 * mib })
}

/// Interprets the answer of a remote compiler.
pub(super) fn family_of(delivered: Result<CompiledCode, NotCompiled>) -> Result<EngineFamily, LoadError> {
    let delivered = delivered.map_err(|error| match error {
        NotCompiled::Refused(detail) => LoadError::Compile { detail },
        NotCompiled::Failed(why) => LoadError::NotCompiled { why },
        NotCompiled::Declined => LoadError::NoCompiler,
    })?;
    EngineFamily::of_suffix(&delivered.kind).ok_or_else(|| {
        let detail = format!("its kind `{}` is unknown to this node", delivered.kind);
        LoadError::Unfit { detail }
    })
}
