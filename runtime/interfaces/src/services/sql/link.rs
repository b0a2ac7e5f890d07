//! Links the functions that Spin's database interfaces have in common. `E` is the interface's error type.

use std::sync::Arc;

use dhow_host::Guest;
use wasmtime::component::{ComponentType, Lift, LinkerInstance, Lower, Resource, ResourceType};

use super::session::Session;
use super::{Backend, Caller, Error, Held, Interface, Statement, parse_address};

pub(crate) type Instance<'a> = LinkerInstance<'a, Guest>;
pub(crate) type Connection<B> = Resource<Arc<Session<B>>>;
type Call<I> = (Connection<<I as Interface>::Backend>, String, Vec<<I as Interface>::Parameter>);
type Prepared<B> = Result<(Arc<Session<B>>, Statement<B>), Error>;

pub(crate) trait WitError: From<Error> + Lift + Lower + Send + Sync + 'static {}
impl<E: From<Error> + Lift + Lower + Send + Sync + 'static> WitError for E {}

#[derive(ComponentType, Lower)]
#[component(record)]
struct RowSet<C, V> {
    columns: Vec<C>,
    rows: Vec<Vec<V>>,
}

/// The names of a connection's async functions.
pub(crate) struct AsyncNames {
    pub(crate) open: &'static str,
    pub(crate) query: &'static str,
    pub(crate) execute: &'static str,
}

/// A resource that is a value of type `T` in the guest's table.
pub(crate) fn resource<T: 'static>(instance: &mut Instance<'_>, name: &str) -> wasmtime::Result<()> {
    instance.resource(name, ResourceType::host::<T>(), |mut store, rep| {
        store.data_mut().table().delete(Resource::<T>::new_own(rep))?;
        Ok(())
    })
}

/// The resource `connection` with blocking functions.
pub(crate) fn blocking<I: Interface, E: WitError>(instance: &mut Instance<'_>) -> wasmtime::Result<()> {
    resource::<Arc<Session<I::Backend>>>(instance, "connection")?;
    instance.func_wrap_async("[static]connection.open", |mut store, (address,): (String,)| {
        let caller = Caller::of(store.data());
        let address = parse_address::<I::Backend>(&address);
        Box::new(async move {
            let session = open(caller, address).await;
            add_session::<I::Backend, E>(store.data_mut(), session)
        })
    })?;
    instance.func_wrap_async("[method]connection.query", |mut store, call: Call<I>| {
        let prepared = prepare::<I>(store.data_mut(), call);
        Box::new(async move { Ok((query::<I>(prepared?).await.map_err(E::from),)) })
    })?;
    instance.func_wrap_async("[method]connection.execute", |mut store, call: Call<I>| {
        let prepared = prepare::<I>(store.data_mut(), call);
        Box::new(async move { Ok((execute::<I>(prepared?).await.map_err(E::from),)) })
    })
}

/// The async functions of the resource `connection`.
pub(crate) fn concurrent<I: Interface, E: WitError>(
    instance: &mut Instance<'_>,
    names: &AsyncNames,
) -> wasmtime::Result<()> {
    instance.func_wrap_concurrent(names.open, |accessor, (text,): (String,)| {
        let address = parse_address::<I::Backend>(&text);
        Box::pin(async move {
            let session = open(accessor.with(|mut access| Caller::of(access.data_mut())), address).await;
            accessor.with(|mut access| add_session::<I::Backend, E>(access.data_mut(), session))
        })
    })?;
    instance.func_wrap_concurrent(names.query, |accessor, call: Call<I>| {
        Box::pin(async move {
            let prepared = accessor.with(|mut access| prepare::<I>(access.data_mut(), call))?;
            let started = async {
                let (session, statement) = prepared?;
                session.query::<I>(statement).await
            };
            Ok((match started.await {
                Ok(rows) => Ok(rows.stream::<E>(accessor).await?),
                Err(error) => Err(E::from(error)),
            },))
        })
    })?;
    instance.func_wrap_concurrent(names.execute, |accessor, call: Call<I>| {
        Box::pin(async move {
            let prepared = accessor.with(|mut access| prepare::<I>(access.data_mut(), call))?;
            Ok((execute::<I>(prepared).await.map_err(E::from),))
        })
    })
}

/// The functions of the unversioned interfaces, which take an address and have no resource.
pub(crate) fn connectionless<I: Interface, E: WitError>(instance: &mut Instance<'_>) -> wasmtime::Result<()> {
    type Call<I> = (String, String, Vec<<I as Interface>::Parameter>);
    async fn prepare<I: Interface>(caller: Result<Caller, Error>, call: Call<I>) -> Prepared<I::Backend> {
        let caller = caller?;
        let (address, sql, parameters) = call;
        let statement = Statement::new::<I>(sql, parameters, &caller.memory)?;
        Ok((open(Ok(caller), parse_address::<I::Backend>(&address)).await?, statement))
    }
    instance.func_wrap_async("query", |store, call: Call<I>| {
        let prepared = prepare::<I>(Caller::of(store.data()), call);
        Box::new(async move { Ok((query::<I>(prepared.await).await.map_err(E::from),)) })
    })?;
    instance.func_wrap_async("execute", |store, call: Call<I>| {
        let prepared = prepare::<I>(Caller::of(store.data()), call);
        Box::new(async move { Ok((execute::<I>(prepared.await).await.map_err(E::from),)) })
    })
}

pub(crate) async fn open<B: Backend>(
    caller: Result<Caller, Error>,
    address: Result<B::Address, Error>,
) -> Result<Arc<Session<B>>, Error> {
    Session::open(&caller?, &address?).await.map(Arc::new)
}

pub(crate) fn add_session<B: Backend, E: WitError>(
    guest: &mut Guest,
    session: Result<Arc<Session<B>>, Error>,
) -> wasmtime::Result<(Result<Connection<B>, E>,)> {
    Ok((match session {
        Ok(session) => Ok(guest.table().push(session)?),
        Err(error) => Err(error.into()),
    },))
}

fn prepare<I: Interface>(guest: &mut Guest, call: Call<I>) -> wasmtime::Result<Prepared<I::Backend>> {
    let (connection, sql, parameters) = call;
    let session = guest.table().get(&connection)?.clone();
    Ok(Statement::new::<I>(sql, parameters, &Held::of(guest)).map(|statement| (session, statement)))
}

async fn query<I: Interface>(prepared: Prepared<I::Backend>) -> Result<RowSet<I::Column, I::Value>, Error> {
    let (session, statement) = prepared?;
    let rows = session.query::<I>(statement).await?;
    Ok(RowSet { columns: rows.columns(), rows: rows.collect().await?.0 })
}

async fn execute<I: Interface>(prepared: Prepared<I::Backend>) -> Result<I::Executed, Error> {
    let (session, statement) = prepared?;
    session.execute(statement).await.map(I::executed)
}
