//! Spin's MQTT trigger: the export that it calls, and the start of the session that all triggers of a container share.
//!
//! A message is acknowledged only after its handlers have succeeded or it is on the node's disk, so the broker sends it
//! again after a crash or a lost connection.

mod attempts;
mod compat;
mod delivery;
mod handlers;
mod leaving;
mod replay;
mod session;
mod set_aside;
mod subscriptions;
mod topics;
mod turns;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use dhow_host::{Notes, Template, Wasi};
use dhow_runtime_contract::{MqttHome, MqttTrigger, SpinComponent};
use dhow_tasks::boxed;
use futures_util::FutureExt;
use tokio::sync::mpsc;
use tokio::time::timeout;
use wasmtime::component::{ComponentType, Lift, Lower};

use super::connection::subscriber::Subscriber;
use super::connection::{Login, OpenArguments};
use super::link::Link;
use super::{Clients, Error};
use crate::events::{Export, Kind, Outage, Source, call_blocking, call_concurrent, typecheck};
use handlers::{Handler, Handlers};
use leaving::Member;
use session::Session;
use set_aside::SetAside;
pub use subscriptions::SavedSubscriptions;
use topics::Filter;

/// How long a container's start waits for the first login, which shows whether the settings are wrong.
const FIRST_LOGIN_MAX: Duration = Duration::from_secs(3);

pub(crate) const EXPORTS: &[Export] = &[Export {
    kind: Kind::Mqtt,
    interface: None,
    function: "handle-message",
    wasi: Wasi::P2,
    typecheck: typecheck::<(Vec<u8>, Metadata), HandlerError>,
    call: |store, func, event| {
        Box::pin(async move {
            let params = (event.body.to_vec(), Metadata { topic: event.subject });
            let is_async = func.ty(&*store).async_();
            match is_async {
                true => call_concurrent::<_, HandlerError>(store, func, params).await,
                false => call_blocking::<_, HandlerError>(store, func, params).await,
            }
        })
    },
}];

#[derive(ComponentType, Lower)]
#[component(record)]
struct Metadata {
    topic: String,
}

#[derive(ComponentType, Lift, Debug, thiserror::Error)]
#[component(variant)]
enum HandlerError {
    #[component(name = "other")]
    #[error("{0}")]
    Other(String),
}

/// The state of an MQTT session that a node stores on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedSession {
    /// The client ID of the last persistent session that has subscribed.
    pub client_id: Option<String>,
    /// The number of messages that are set aside.
    pub messages: usize,
}

impl SavedSession {
    /// Reads the client ID alone. Blocks.
    pub fn client_id(home: &MqttHome) -> Option<String> {
        subscriptions::client_id(&home.dir)
    }

    /// Blocks.
    pub fn read(home: &MqttHome) -> io::Result<Self> {
        let messages = dhow_files::if_found(set_aside::list(&home.set_aside()))?.map_or(0, |files| files.len());
        Ok(Self { client_id: Self::client_id(home), messages })
    }
}

/// Opens the session of the components that have MQTT triggers, and returns a source for each. An unreachable broker is no
/// error, because a device must be able to start offline.
#[expect(clippy::disallowed_methods, reason = "one for each component")]
pub(crate) async fn subscribe(components: &[(&SpinComponent, &Template)], log: Notes) -> Result<Vec<Source>, String> {
    // A manifest has one address for all triggers.
    let first = components.iter().find_map(|(spin, template)| Some((spin.mqtt_triggers().next()?, *template)));
    let Some((trigger, template)) = first else { return Ok(Vec::new()) };
    let failed = |error: Error| format!("subscribing at the MQTT broker failed: {error}");
    let mut login = login(template, trigger).map_err(failed)?;
    let mut old_sessions = compat::old_sessions(&login, template.net().identity(), components);
    if login.client_id.is_empty() {
        let pod = template.net().identity();
        login.client_id = match login.is_clean {
            Some(true) => format!("{}:{}:{}", pod.namespace, pod.name, template.container_name()),
            _ => trigger.home.client_id.clone(),
        };
    }
    let mut handlers = Vec::new();
    let mut queues = Vec::new();
    for (spin, template) in components {
        let filters = filters(spin, template).map_err(|error| format!("component `{}`: {error}", spin.id))?;
        let topics: Vec<&str> = filters.iter().map(|filter| &*filter.text).collect();
        let (events, queue) = mpsc::channel(1);
        queues.push((format!("MQTT topic `{}` at {}", topics.join("`, `"), login.endpoint), queue));
        handlers.push(Handler::new(spin.id.clone(), filters, events));
    }
    let name = format!("MQTT broker {}", login.endpoint);
    let outage = Outage::new(&name);
    let log: Notes = Arc::new(move |text| log(&format!("{name}: {text}")));
    let home = trigger.home.clone();
    let handlers = Handlers::new(handlers, template.clone(), log.clone());
    let dialer = template.services().dialer.clone();
    let set_aside = SetAside::new(&home);
    let link = Link::of(&home.dir, &login);
    Clients::of(template.services()).add_trigger(template.container_name().to_string(), login.clone(), link.clone());
    let turn = turns::of(&trigger.home.dir, &login.client_id);
    let held = turn.clone().try_lock_owned().ok();
    if home.skips_old_ids && login.client_id == home.client_id {
        // A container that stands by still needs a spare ID, whose session it removes like an old one.
        let spare = || format!("{}.{}", login.client_id, template.net().identity().name);
        old_sessions = Vec::from_iter(held.is_none().then(spare));
    }
    let opened = match &held {
        None => {
            let spare = old_sessions.first().filter(|_| login.client_id == trigger.home.client_id);
            let _paused = link.pause().await;
            check_login(template, &login, spare).await.map_err(failed)?;
            None
        }
        Some(_) => match timeout(FIRST_LOGIN_MAX, link.open(&dialer, &login, &handlers.budget)).await {
            Ok(Err(error @ Error::Other(_))) => return Err(failed(error)),
            opened => opened.ok(),
        },
    };
    let pod = template.net().identity().uid.to_string();
    let member = Member::new(&home, &login, handlers.filters(), outage.departure());
    // The first source owns the task. The others end with it, because it holds their senders.
    let mut queues = queues.into_iter();
    let owner = queues.next().map(|(name, queue)| {
        let source = Source::new(name, 1, queue, |stop| {
            let leaving = member.clone();
            let stop = stop.requested().then(|()| async move { leaving.wait_for_decision().await });
            let stop = boxed(stop).shared();
            let outage = outage.clone();
            let gave_way_at = Default::default();
            let session =
                Session { dialer, login, link, pod, home, member, handlers, set_aside, gave_way_at, stop, log, outage };
            session.run(held.ok_or(turn), opened, old_sessions)
        });
        source.with_outage(outage)
    });
    Ok(owner.into_iter().chain(queues.map(|(name, queue)| Source::new(name, 1, queue, |_| async {}))).collect())
}

/// Fails if the broker refuses a container that stands by, which would otherwise replace a working Pod in a rollout. The
/// `spare` client ID is tried first, because it does not disconnect that Pod.
async fn check_login(template: &Template, login: &Login, spare: Option<&String>) -> Result<(), Error> {
    let mut refusal = Ok(());
    for client_id in spare.into_iter().chain([&login.client_id]) {
        let mut login = login.clone();
        login.client_id.clone_from(client_id);
        match timeout(FIRST_LOGIN_MAX, Subscriber::open(&template.services().dialer, &login)).await {
            Ok(Err(error @ Error::Other(_))) => refusal = Err(error),
            Ok(Ok(subscriber)) => {
                subscriber.close().await;
                return Ok(());
            }
            _unreachable => return Ok(()),
        }
    }
    refusal
}

fn login(template: &Template, trigger: &MqttTrigger) -> Result<Login, Error> {
    let resolve = |text: &str| template.resolve(text).map_err(|error| Error::Other(error.to_string()));
    let arguments = OpenArguments {
        address: resolve(&trigger.address)?,
        user: resolve(&trigger.username)?,
        password: resolve(&trigger.password)?,
        keep_alive_secs: trigger.keep_alive_secs.into(),
    };
    let mut login = Login::new(arguments, template.services().dialer.client_key_file())?;
    login.is_clean.get_or_insert(false);
    Ok(login)
}

fn filters(spin: &SpinComponent, template: &Template) -> Result<Vec<Filter>, String> {
    let filter = |trigger: &MqttTrigger| {
        // A handler can run twice whatever the protocol does, so QoS 2 would promise too much.
        Filter::new(template.resolve(&trigger.topic).map_err(|error| error.to_string())?, trigger.qos.min(1))
    };
    spin.mqtt_triggers().map(filter).collect()
}
