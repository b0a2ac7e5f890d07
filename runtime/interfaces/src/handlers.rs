//! Finds a program's event handlers and opens their sources. The engine runs the instances.

use dhow_host::is_compatible;
use dhow_host::{Guest, Notes, Template, Wasi};
use dhow_runtime_contract::{SpinComponent, SpinTrigger};
use dhow_tasks::BoxFuture;
use wasmtime::Store;
use wasmtime::component::types::ComponentItem;
use wasmtime::component::{ComponentExportIndex, InstancePre};

use crate::events::{Event, Export, Kind, Outcome, Source, cron};
#[cfg(feature = "services")]
use crate::services::redis::trigger;

/// In order of preference within a kind.
const EXPORTS: &[&[Export]] = &[
    cron::EXPORTS,
    #[cfg(feature = "services")]
    trigger::EXPORTS,
    crate::services::mqtt::trigger::EXPORTS,
    #[cfg(feature = "services")]
    crate::services::messaging::EXPORTS,
];

impl Export {
    fn all() -> impl Iterator<Item = &'static Self> {
        EXPORTS.iter().copied().flatten()
    }

    fn name(&self) -> &'static str {
        self.interface.unwrap_or(self.function)
    }
}

/// The WASI version that an export needs, if it is an event handler.
pub fn event_export(name: &str) -> Option<Wasi> {
    Export::all().find(|export| export.name() == name || is_compatible(export.name(), name)).map(|export| export.wasi)
}

/// The event handlers of a program.
#[derive(Clone)]
pub struct Handlers {
    pre: InstancePre<Guest>,
    found: Vec<(&'static Export, ComponentExportIndex)>,
}

/// One handler of a program.
#[derive(Clone)]
pub struct Handler {
    pre: InstancePre<Guest>,
    export: &'static Export,
    index: ComponentExportIndex,
}

impl Handlers {
    /// `None` if the program has none. Fails if one has the wrong type.
    pub fn find(pre: &InstancePre<Guest>) -> wasmtime::Result<Option<Self>> {
        let component = pre.component();
        let mut found = Vec::new();
        for export in Export::all() {
            let interface = match export.interface.map(|name| component.get_export_index(None, name)) {
                Some(None) => continue,
                interface => interface.flatten(),
            };
            if let Some((ComponentItem::ComponentFunc(ty), index)) =
                component.get_export(interface.as_ref(), export.function)
            {
                (export.typecheck)(&ty, pre)?;
                found.push((export, index));
            }
        }
        Ok((!found.is_empty()).then(|| Self { pre: pre.clone(), found }))
    }

    /// The handler that corresponds to one in other compiled code of the same program.
    pub fn same_as(&self, handler: &Handler) -> Option<Handler> {
        self.get(handler.export.kind)
    }

    fn get(&self, kind: Kind) -> Option<Handler> {
        let &(export, index) = self.found.iter().find(|(export, _)| export.kind == kind)?;
        Some(Handler { pre: self.pre.clone(), export, index })
    }
}

impl Handler {
    /// The engine that its stores must belong to.
    pub fn engine(&self) -> &wasmtime::Engine {
        self.pre.engine()
    }

    /// Creates an instance in the store and calls it. The inner error is the one that the handler returned.
    pub async fn call(&self, store: &mut Store<Guest>, mut event: Event) -> Outcome {
        let receipt = event.receipt.take();
        let instance = self.pre.instantiate_async(&mut *store).await?;
        let func = instance.get_func(&mut *store, self.index).expect("the export is a function of this component");
        let result = (self.export.call)(store, func, event).await?;
        if let (Ok(()), Some(receipt)) = (&result, receipt) {
            // The source may have ended.
            receipt.try_send(()).ok();
        }
        Ok(result)
    }
}

/// Opens all event sources of one program: its Spin triggers other than MQTT, or else its messaging subscriptions. The error says which
/// one cannot run.
#[cfg_attr(not(feature = "services"), allow(unused_variables))]
pub fn open_sources<'a>(
    handlers: Option<&'a Handlers>,
    template: &'a Template,
    spin: Option<&'a SpinComponent>,
    log: &'a Notes,
) -> BoxFuture<'a, Result<Vec<(Handler, Source)>, String>> {
    Box::pin(async move {
        let handler = |kind| handlers.and_then(|handlers| handlers.get(kind));
        let mut sources = Vec::new();
        let Some(SpinComponent { id, triggers, .. }) = spin else {
            #[cfg(feature = "services")]
            if let Some(handler) = handler(Kind::Messaging) {
                let source = crate::services::messaging::subscribe(template, log.clone()).await?;
                sources.extend(source.map(|source| (handler, source)));
            }
            return Ok(sources);
        };
        for trigger in triggers {
            let missing =
                |kind, export| format!("component `{id}` has a {kind} trigger but does not export `{export}`");
            sources.push(match trigger {
                SpinTrigger::Cron { expression } => (
                    handler(Kind::Cron).ok_or_else(|| missing("cron", cron::FUNCTION))?,
                    cron::schedule(expression, log.clone()).map_err(|error| format!("component `{id}`: {error}"))?,
                ),
                #[cfg(feature = "services")]
                SpinTrigger::Redis { address, channel } => {
                    let handler = handler(Kind::Redis).ok_or_else(|| missing("Redis", "inbound-redis"))?;
                    let resolve = |text| template.resolve(text).map_err(|error| error.to_string());
                    let settings = trigger::Trigger { address: resolve(address)?, channel: resolve(channel)? };
                    let source = trigger::subscribe(template.services().clone(), settings, log.clone());
                    (handler, source.await.map_err(|error| format!("component `{id}`: {error}"))?)
                }
                SpinTrigger::Mqtt(_) => continue,
                #[cfg(not(feature = "services"))]
                SpinTrigger::Redis { .. } => {
                    return Err(format!("component `{id}` has a Redis trigger, but this node was built without Redis"));
                }
            });
        }
        Ok(sources)
    })
}

/// A program of a container: its handlers, its template, and its description if it is a Spin component.
pub type Triggered<'a> = (Option<&'a Handlers>, &'a Template, Option<&'a SpinComponent>);

/// The index of a program, with its MQTT handler and the source of its messages.
type MqttSource = (usize, Handler, Source);

/// Opens the MQTT session that a container's programs share. Returns a source for each program that has MQTT triggers.
pub fn open_mqtt_sources<'a>(
    programs: &'a [Triggered<'a>],
    log: &'a Notes,
) -> BoxFuture<'a, Result<Vec<MqttSource>, String>> {
    Box::pin(async move {
        let mut components = Vec::new();
        let mut found = Vec::new();
        for (index, &(handlers, template, spin)) in programs.iter().enumerate() {
            let Some(spin) = spin.filter(|spin| spin.mqtt_triggers().next().is_some()) else { continue };
            let missing =
                || format!("component `{}` has a Spin MQTT trigger but does not export `handle-message`", spin.id);
            found.push((index, handlers.and_then(|handlers| handlers.get(Kind::Mqtt)).ok_or_else(missing)?));
            components.push((spin, template));
        }
        if !components.is_empty() {
            // Any program may publish after the triggers have stopped, and must still know their session then.
            programs.iter().for_each(|(_, template, _)| drop(crate::services::mqtt::Clients::of(template.services())));
        }
        let sources = crate::services::mqtt::trigger::subscribe(&components, log.clone()).await?;
        Ok(found.into_iter().zip(sources).map(|((index, handler), source)| (index, handler, source)).collect())
    })
}
