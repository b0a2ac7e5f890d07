//! Checks an instance's host memory whenever control passes between it and the host.

use dhow_heap::Owner;
use wasmtime::CallHook;

use super::host::Budget;
use super::{MemoryMeter, OutOfMemory};

/// An instance with no more host memory than this is not checked, and so never traps for what others hold.
const SMALL_BYTES: u64 = 128 << 10;
/// Unfinished calls into one instance whose stacks are not counted. Only a composition of many components has more.
const FREE_STACKS: u32 = 8;
/// The most that a guest can use of a stack, which is Wasmtime's default. Stacks are mapped, so they are not measured.
const STACK_BYTES: u64 = 512 << 10;

/// The context of an [`OutOfMemory`] that host memory has caused.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the node holds {0} bytes for this instance's handles, headers and buffers")]
pub struct HeldByHost(u64);

impl MemoryMeter {
    /// Returns the owner of the instance's host memory. All calls into the instance must run in its scope.
    pub fn owner(&self) -> Owner {
        self.owner.clone()
    }

    /// Returns the lower of the container's limit and its Pod's, or `u64::MAX`.
    pub fn limit(&self) -> u64 {
        self.host.limit()
    }

    /// The Store's call hook. An error traps the guest.
    #[inline]
    pub fn on_call(&mut self, transition: CallHook) -> wasmtime::Result<()> {
        match transition {
            CallHook::ReturningFromHost if self.was_large || self.owner.bytes() > SMALL_BYTES => return self.check(),
            CallHook::CallingWasm => {
                debug_assert!(Owner::current().is_some(), "a guest runs in the scope of its owner");
                self.stacks += 1;
                if self.stacks > FREE_STACKS + self.counted_stacks {
                    return self.count_stack();
                }
            }
            CallHook::ReturningFromWasm => self.stacks = self.stacks.saturating_sub(1),
            CallHook::CallingHost | CallHook::ReturningFromHost => {}
        }
        Ok(())
    }

    fn check(&mut self) -> wasmtime::Result<()> {
        let bytes = self.owner.bytes();
        let mut settled = self.host.settle(self.budget);
        self.was_large = bytes > SMALL_BYTES;
        if !self.was_large {
            return Ok(());
        }
        // The separate budget is for concurrent instances. Each one alone must still fit into the limit.
        if self.budget == Budget::Separate {
            let limit = self.limit();
            let wanted = bytes.min(self.host.uncharged());
            let wanted = wanted.saturating_sub(self.host.allowance(self.budget, 0));
            if self.held + wanted > limit {
                settled = Err(OutOfMemory { limit, held: self.held, wanted });
            }
        }
        settled.map_err(|error| wasmtime::Error::new(error).context(HeldByHost(bytes)))?;
        // A guest that only calls the host might not reach a point where it can be interrupted.
        self.host.account.oom_kill().map_or(Ok(()), |kill| Err(kill.into()))
    }

    #[cold]
    fn count_stack(&mut self) -> wasmtime::Result<()> {
        let counted = self.take(STACK_BYTES)?;
        self.counted_stacks += 1;
        self.host.account.node.take_now(counted);
        Ok(())
    }
}
