//! Links the interfaces of an embedding program to one component, after comparing their types with its imports.
//!
//! This happens for each component, because its import decides whether a function is `async`.

use std::sync::Arc;

use wasmtime::component::types::{ComponentFunc, ComponentItem};
use wasmtime::component::{Component, Linker, LinkerInstance, Resource, ResourceType, Val};
use wasmtime::{AsContextMut, Error, Result, StoreContextMut, bail};

use super::values::{Resources, lift, lower};
use crate::device::call::{Call, CallFailure};
use crate::device::data::{Data, Object, WitType};
use crate::device::handler::{Fault, Function, function_type};
use crate::device::types::{Kind, Type};
use crate::device::{ConvertFailure, Interface};
use crate::guest::Guest;

/// Returns a linker that also has the component's imports from `interfaces`, or `None` if it has no such import.
pub fn linker_for_interfaces(
    linker: &Linker<Guest>,
    component: &Component,
    interfaces: &[Interface],
) -> Result<Option<Linker<Guest>>> {
    let engine = linker.engine();
    let mut extended = None;
    let mut resources = Resources::default();
    for (import, item) in component.component_type().imports(engine) {
        let ComponentItem::ComponentInstance(imported) = item.ty else { continue };
        let name = item.implements.unwrap_or(import);
        let offered = offers(interfaces, name);
        let mut instance = match offered.is_empty() {
            true => None,
            false => Some(extended.get_or_insert_with(|| linker.clone()).instance(import)?),
        };
        for (export, item) in imported.exports(engine) {
            match (item.ty, &mut instance) {
                // A resource that an earlier import has introduced must not be defined again.
                (ComponentItem::Resource(resource), instance) if !resources.contains(&resource) => {
                    let id = offered.iter().find_map(|interface| interface.resource_type(export));
                    resources.add(resource, Type::resource(export, id));
                    match (instance, id) {
                        (Some(instance), Some(_)) => link_resource(instance, export)?,
                        (Some(_), None) => bail!("the node's `{name}` has no resource `{export}`"),
                        (None, _) => {}
                    }
                }
                (ComponentItem::ComponentFunc(function), Some(instance)) => {
                    let binding = Binding::new(&offered, name, export, resources.function(&function))?;
                    link_function(instance, Arc::new(binding), &function)?;
                }
                _ => {}
            }
        }
    }
    Ok(extended)
}

/// Returns the interfaces that serve an import: those of its exact name, or else of the newest compatible version.
fn offers<'a>(interfaces: &'a [Interface], import: &str) -> Vec<&'a Interface> {
    let rank = |interface: &&Interface| {
        let version = interface.name.rsplit('@').next().unwrap_or_default();
        (interface.name == import, version.split('.').map(|number| number.parse().ok()).collect::<Vec<Option<u32>>>())
    };
    let serving = interfaces.iter().filter(|interface| interface.has_items() && interface.serves(import));
    let best = serving.clone().max_by_key(rank);
    serving.filter(|interface| best.is_some_and(|best| best.name == interface.name)).collect()
}

fn link_resource(instance: &mut LinkerInstance<'_, Guest>, name: &str) -> Result<()> {
    instance.resource_async(name, ResourceType::host::<Object>(), |mut store, index| {
        Box::new(async move {
            store.data_mut().table.delete(Resource::<Object>::new_own(index))?.discard().await;
            Ok(())
        })
    })
}

fn link_function(instance: &mut LinkerInstance<'_, Guest>, binding: Arc<Binding>, ty: &ComponentFunc) -> Result<()> {
    let name = &binding.function.name.clone();
    if ty.async_() {
        return instance.func_new_concurrent(name, move |accessor, _, parameters, results| {
            let binding = binding.clone();
            Box::pin(async move {
                let (call, arguments) = accessor.with(|mut store| binding.begin(store.as_context_mut(), parameters))?;
                let result = binding.call(call, arguments).await?;
                accessor.with(|mut store| binding.finish(store.as_context_mut(), result, results))
            })
        });
    }
    // Wasmtime's dynamic calls make a value of each byte, so the usual types of large transfers are linked statically.
    // An untyped function makes such values too, and only a dynamic call counts them against the container's limit.
    let is_typed = binding.function.ty.is_some();
    if is_typed && function_type::<Vec<u8>, std::result::Result<Vec<u8>, String>>().implements(&binding.ty) {
        return link_static::<Vec<u8>, std::result::Result<Vec<u8>, String>>(instance, name, binding);
    }
    if is_typed && function_type::<u32, Option<Vec<u8>>>().implements(&binding.ty) {
        return link_static::<u32, Option<Vec<u8>>>(instance, name, binding);
    }
    instance.func_new_async(name, move |mut store, _, parameters, results| {
        let binding = binding.clone();
        Box::new(async move {
            let (call, arguments) = binding.begin(store.as_context_mut(), parameters)?;
            let result = binding.call(call, arguments).await?;
            binding.finish(store, result, results)
        })
    })
}

fn link_static<P, R>(instance: &mut LinkerInstance<'_, Guest>, name: &str, binding: Arc<Binding>) -> Result<()>
where
    P: WitType + wasmtime::component::Lift,
    R: WitType + wasmtime::component::Lower,
{
    instance.func_wrap_async(name, move |store, (parameter,): (P,)| {
        let binding = binding.clone();
        let call = call_of(store.data());
        Box::new(async move {
            let result = binding.call(call?, vec![parameter.into_data()]).await?;
            Ok((R::from_data(result).ok_or_else(|| Error::msg("the device's result has the wrong type"))?,))
        })
    })
}

pub(super) fn call_of(guest: &Guest) -> Result<Call> {
    guest.note_outside_use();
    let Some(scope) = guest.services.scope.clone() else { bail!("the container has no access to interfaces") };
    let call = Call::new(guest.net(), &guest.about.container, &guest.services.hardware, scope, guest.stop.clone());
    // An `exec` command outlives its container for a moment.
    if call.container().has_ended() {
        bail!("the container has ended");
    }
    Ok(call)
}

/// A function of an interface, as one component imports it.
struct Binding {
    function: Function,
    /// The import's type, which has the names that Wasmtime expects.
    ty: Type,
    /// The container must request one of these, if there are any.
    counted: Vec<Arc<str>>,
    convert_failure: Option<ConvertFailure>,
}

impl Binding {
    fn new(offered: &[&Interface], import: &str, name: &str, mut ty: Type) -> Result<Self> {
        let found = offered.iter().find_map(|it| Some((it, it.functions.iter().find(|own| own.name == name)?)));
        let Some((interface, function)) = found else { bail!("the node's `{import}` has no function `{name}`") };
        if let Some(own) = &function.ty {
            if !own.implements(&ty) {
                bail!("`{name}` of `{import}` is `{ty}` in the program, but `{own}` on the node");
            }
            ty.adopt_codecs(own);
        }
        let result = ty.result();
        let fits = |error: &Type| result.kind == Kind::Result && error.implements(result.part(1));
        let convert_failure = interface.errors.iter().find(|(error, _)| fits(error)).map(|(_, it)| it.clone());
        let counted = interface.counted.iter().map(|(resource, _)| resource.clone()).collect();
        Ok(Self { function: function.clone(), ty, counted, convert_failure })
    }

    fn begin(&self, mut store: StoreContextMut<'_, Guest>, parameters: &[Val]) -> Result<(Call, Vec<Data>)> {
        let call = call_of(store.data())?;
        let arguments = parameters.iter().zip(self.ty.parameters()).map(|(value, ty)| lift(&mut store, value, ty));
        Ok((call, arguments.collect::<Result<_>>()?))
    }

    async fn call(&self, call: Call, arguments: Vec<Data>) -> Result<Data> {
        let outcome = match self.counted.first() {
            Some(first) if !self.counted.iter().any(|resource| call.has(resource)) => {
                Err(Fault::Failure(CallFailure::Denied { resource: first.to_string() }))
            }
            _ => self.function.call(call, arguments, &self.ty).await,
        };
        match (outcome, &self.convert_failure) {
            (Ok(result), _) => Ok(result),
            (Err(Fault::Failure(failure)), Some(convert)) => Ok(Data::case(1, convert(failure))),
            (Err(Fault::Failure(failure)), None) => bail!("{failure}"),
            (Err(Fault::Trap(why)), _) => bail!("{why}"),
        }
    }

    fn finish(&self, mut store: StoreContextMut<'_, Guest>, result: Data, results: &mut [Val]) -> Result<()> {
        if let Some(slot) = results.first_mut() {
            *slot = lower(&mut store, result, self.ty.result())?;
        }
        Ok(())
    }
}
