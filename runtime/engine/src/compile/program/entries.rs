//! The entry points of a program besides the one that its exports select.

use std::sync::Arc;

use wasmtime::ExternType;
use wasmtime::component::types::ComponentItem;

use super::{Command, CommandPre, Linked, Pre, Program};
use crate::serve::handler::ProxyPre;

impl Program {
    /// Whether it exports `wasi:cli/run` beside its handlers.
    pub fn exports_run(&self) -> bool {
        self.inner.exports_run
    }

    /// Whether one instance runs for as long as its container, and so keeps the code that it started with.
    pub fn has_one_instance(&self) -> bool {
        matches!(self.inner.pre, Pre::Command(_)) || self.inner.is_service
    }

    /// Returns a command that calls an exported function, if that has no parameters and no results. Like
    /// [`as_command`](Self::as_command), it keeps the best code that exists now.
    pub fn as_function(&self, name: &str) -> Option<Self> {
        let best = self.current();
        best.inner.is_go.get_or_init(|| self.is_go());
        let command = match &best.inner.pre {
            Pre::Command(command) => Some(command),
            _ => best.inner.command.as_ref(),
        };
        let component = match (command.map(|command| &command.pre), &best.inner.pre) {
            (Some(CommandPre::P1(pre, _)), _) => {
                let ExternType::Func(ty) = pre.module().get_export(name)? else { return None };
                let is_callable = ty.params().len() == 0 && ty.results().len() == 0;
                return is_callable.then(|| best.with_command(CommandPre::P1(pre.clone(), name.into()), command));
            }
            (Some(CommandPre::P2(pre)), _) => pre.instance_pre(),
            (Some(CommandPre::P3(pre)), _) => pre.instance_pre(),
            (Some(CommandPre::Function(pre, _)), _) => pre,
            (None, Pre::Http(ProxyPre::P2(pre))) => pre.instance_pre(),
            (None, Pre::Http(ProxyPre::P3(pre))) => pre.instance_pre(),
            (None, _) => return None,
        };
        let (ComponentItem::ComponentFunc(ty), _) = component.component().get_export(None, name)? else { return None };
        let is_callable = ty.params().len() == 0 && ty.results().len() == 0;
        is_callable.then(|| best.with_command(CommandPre::Function(component.clone(), name.into()), command))
    }

    fn with_command(&self, pre: CommandPre, ordinary: Option<&Command>) -> Self {
        let imports_lifecycle = ordinary.is_some_and(|command| command.imports_lifecycle);
        Self { optimized: self.optimized.clone(), ..self.with_entry(Pre::Command(Command { pre, imports_lifecycle })) }
    }

    /// Returns the program as a service, whose `wasi:cli/run` and HTTP handler share one instance. Both must be of
    /// WASI 0.3, because a call of 0.2 blocks its instance. It keeps the best code that exists now.
    pub fn as_service(&self) -> Option<Self> {
        let best = self.current();
        let Linked { pre: Pre::Http(handler @ ProxyPre::P3(_)), command: Some(command), handlers: None, .. } =
            &*best.inner
        else {
            return None;
        };
        if !matches!(command.pre, CommandPre::P3(_)) {
            return None;
        }
        let service = Linked {
            command: Some(command.clone()),
            is_service: true,
            imports_working_dir: best.inner.imports_working_dir,
            _origin: Some(best.clone()),
            ..Linked::new(best.digest(), Pre::Http(handler.clone()))
        };
        Some(Self { inner: Arc::new(service), optimized: best.optimized.clone() })
    }
}
