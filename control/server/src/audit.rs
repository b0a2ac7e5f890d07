//! The audit log: records each request's user, target, time and outcome as `audit.k8s.io/v1` events.
//!
//! A request gets a [`Record`] once it is authenticated. The record is task-local while the request is handled, so any
//! step can [`annotate`] it. Without an audit log no record is created, and there is no overhead.

mod body;
mod file;
mod writer;

use crate::clock::{now, seed};
use crate::error::ServerError;
use crate::protocol::body::{BodyCopy, RequestBody};
use crate::protocol::response::ApiResponse;
use crate::store::Store;
use body::Audited;
use dhow_api::decode::{self, Media, Validation};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_gate::audit::{Decision, Level, Policy, Stage, is_long, verb};
use dhow_gate::write::audit_pod_security;
use dhow_gate::{RequestInfo, Target, User, Verb, media};
use dhow_types::{Rng, Time};
use file::LogFile;
use http::header::{ACCEPT_ENCODING, CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, Request};
use http_body_util::BodyExt;
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use writer::{QUEUE_BYTES_MAX, Writer};

/// Where the log goes, and what goes into it.
#[derive(Clone, Debug)]
pub struct AuditConfig {
    /// A file of `audit.k8s.io/v1`, `Policy`. Without one, only a cluster with safe defaults has a log.
    pub policy: Option<PathBuf>,
    /// The log; `-` is the standard output.
    pub path: PathBuf,
    /// The size at which a new file is begun; 0 for never.
    pub bytes_max: u64,
    /// How long former files stay; 0 for ever.
    pub days_max: u32,
    /// How many former files stay; 0 for all.
    pub files_max: usize,
}

/// The log of a control node.
pub(crate) struct Audit {
    store: Arc<Store>,
    policy: Policy,
    writer: Writer,
}

/// The address of whoever has connected, beside a request.
#[derive(Clone, Copy)]
pub(crate) struct Peer(pub(crate) IpAddr);

/// A longer name of a program is cut, as upstream does.
const AGENT_BYTES_MAX: usize = 1024;

/// The header that names a request to whoever passes it on.
const AUDIT_ID: &str = "audit-id";

tokio::task_local! {
    /// What is known of the request that the task handles.
    static RECORD: Arc<OnceLock<Record>>;
}

/// What is written down of one request.
pub(crate) struct Record {
    audit: Arc<Audit>,
    decision: Decision,
    info: RequestInfo,
    received: Time,
    /// Whose share of the log's queue the events use.
    tenant: String,
    /// All but the stage and its time.
    event: Mutex<Tree>,
    request: BodyCopy,
    response: BodyCopy,
    media: Option<Media>,
}

impl Audit {
    pub(crate) fn open(config: &AuditConfig, store: Arc<Store>) -> Result<Audit, ServerError> {
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |source| ServerError::Io { path, source }
        };
        let text = config.policy.as_ref().map(|path| std::fs::read(path).map_err(failed(path))).transpose()?;
        let text = text.unwrap_or_else(|| dhow_gate::access::defaults::AUDIT_POLICY.into());
        let refused = |why: String| ServerError::Setting { path: config.policy.clone().unwrap_or_default(), why };
        let tree =
            decode::decode(&text, Media::Yaml, None, Validation::Strict).map_err(|error| refused(error.message))?;
        let policy: Policy = serde_json::from_value(tree.tree).map_err(|error| refused(error.to_string()))?;
        let faults: Vec<String> = policy.faults().iter().map(ToString::to_string).collect();
        if !faults.is_empty() {
            return Err(refused(faults.join("; ")));
        }
        let mut file = LogFile::open(config, now()).map_err(failed(&config.path))?;
        let writer =
            Writer::spawn(QUEUE_BYTES_MAX, store.health.duties.clone(), move |line| file.write_line(line, now()));
        Ok(Audit { store, policy, writer: writer.map_err(failed(&config.path))? })
    }

    /// Waits up to `timeout` until all events are written.
    pub(crate) async fn close(&self, timeout: Duration) {
        self.writer.close(timeout).await;
    }
}

/// Handles a request whose record, once it is begun, is the task's.
pub(crate) struct Scope(Option<Arc<OnceLock<Record>>>);

type Handled<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

impl Scope {
    pub(crate) fn new(audit: Option<&Audit>) -> Scope {
        Scope(audit.is_some().then(Arc::default))
    }

    pub(crate) fn handle<'a, T: 'a>(&self, handled: Handled<'a, T>) -> Handled<'a, T> {
        match &self.0 {
            Some(record) => Box::pin(RECORD.scope(record.clone(), handled)),
            None => handled,
        }
    }

    /// Notes why a request was refused.
    pub(crate) fn refused(&self, error: &ApiError) {
        if let Some(record) = self.record() {
            let mut status = error.to_tree();
            for field in ["kind", "apiVersion"] {
                meta::remove(&mut status, field);
            }
            record.event()["responseStatus"] = status;
        }
    }

    fn record(&self) -> Option<&Record> {
        self.0.as_ref()?.get()
    }

    /// The same answer, which is written down when it has been sent.
    pub(crate) fn answered(self, answer: ApiResponse, panicked: bool) -> ApiResponse {
        if self.record().is_none() {
            return answer;
        }
        let record = self.0.expect("the record was checked above");
        let begun = record.get().expect("the record was checked above");
        {
            let mut event = begun.event();
            if event["responseStatus"].is_null() {
                event["responseStatus"] = json!({"metadata": {}, "code": answer.status().as_u16()});
            }
        }
        if panicked {
            begun.write(Stage::Panic);
            return answer;
        }
        if is_long(&begun.info) {
            begun.write(Stage::ResponseStarted);
        }
        answer.map(|body| Audited::new(body, record).boxed_unsync())
    }
}

/// Notes something about the request that this task handles, where it is written down.
pub(crate) fn annotate(key: &str, value: &str) {
    with(|record| {
        meta::map_of(meta::map_of(&mut record.event()).entry("annotations").or_insert(Tree::Null))
            .insert(key.to_owned(), value.into());
    });
}

fn with(change: impl FnOnce(&Record)) {
    // Outside of a request, or without a log, there is none.
    let _none = RECORD.try_with(|record| record.get().map(change));
}

/// Notes for whom the caller is taken.
pub(crate) fn impersonated(user: &User) {
    with(|record| record.event()["impersonatedUser"] = user.info());
}

/// Notes whether the caller may do what they ask for.
pub(crate) fn authorized(leave: &Result<(), ApiError>) {
    annotate("authorization.k8s.io/decision", if leave.is_ok() { "allow" } else { "forbid" });
    annotate("authorization.k8s.io/reason", "");
}

/// Begins the record of a request, if the policy wants one. `user` is nobody if the caller has shown a bad credential.
pub(crate) fn begin(audit: &Arc<Audit>, user: Option<&User>, info: &RequestInfo, request: &mut Request<RequestBody>) {
    let nobody = User { groups: Vec::new(), name: String::new(), ..User::anonymous() };
    let decision = audit.policy.decide(user.unwrap_or(&nobody), info);
    if decision.level == Level::None {
        return;
    }
    let received = now();
    let headers = request.headers();
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let id = match text(AUDIT_ID) {
        "" => Rng::new(seed().unwrap_or_default()).uuid(),
        given => given.to_owned(),
    };
    let mut event = json!({
        "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": decision.level.as_str(), "auditID": id, "stage": "",
        "requestURI": request.uri().path_and_query().map_or("", |uri| uri.as_str()), "verb": verb(info),
        "user": user.map_or_else(|| json!({}), User::info),
    });
    let sources = sources(headers, request.extensions().get::<Peer>().map(|peer| peer.0));
    if !sources.is_empty() {
        event["sourceIPs"] = json!(sources);
    }
    let agent = text(USER_AGENT.as_str());
    match agent.get(..AGENT_BYTES_MAX) {
        Some(begin) if begin.len() < agent.len() => event["userAgent"] = format!("{begin}...TRUNCATED").into(),
        _ if !agent.is_empty() => event["userAgent"] = agent.into(),
        _ => {}
    }
    let media = media::body_media(headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok())).ok();
    let request_copy = BodyCopy::default();
    let response = BodyCopy::default();
    if let Target::Resource(target) = &info.target {
        let parts = [
            ("resource", target.resource.as_str()),
            ("namespace", target.scope()),
            ("name", &target.name),
            ("apiGroup", &target.group),
            ("apiVersion", &target.version),
            ("subresource", &target.subresource),
        ];
        let parts = parts.into_iter().filter(|(_, text)| !text.is_empty());
        event["objectRef"] = parts.map(|(field, text)| (field, text.to_owned())).collect();
        if !is_long(info) && !info.verb.is_read() {
            request.body_mut().copy_into(request_copy.clone());
        }
        if wants_response(&decision, info) {
            request.headers_mut().remove(ACCEPT_ENCODING);
        }
    }
    let info = info.clone();
    let event = Mutex::new(event);
    let tenant = user.unwrap_or(&nobody).tenant().to_owned();
    let record = Record {
        audit: audit.clone(),
        decision,
        info,
        received,
        tenant,
        event,
        request: request_copy,
        response,
        media,
    };
    record.write(Stage::RequestReceived);
    with_slot(record);
}

fn with_slot(record: Record) {
    let _none = RECORD.try_with(|slot| drop(slot.set(record)));
}

/// Whether the objects of an answer are looked at: to write them down, or to tell what a namespace thinks of its pods.
fn wants_response(decision: &Decision, info: &RequestInfo) -> bool {
    let is_write = matches!(info.verb, Verb::Create | Verb::Update | Verb::Patch);
    !is_long(info) && (decision.level == Level::RequestResponse || is_write)
}

/// Where a request comes from: what proxies say, then who has connected.
fn sources(headers: &HeaderMap, peer: Option<IpAddr>) -> Vec<String> {
    let listed = headers.get_all("x-forwarded-for").iter().filter_map(|value| value.to_str().ok());
    let mut all: Vec<IpAddr> =
        listed.flat_map(|list| list.split(',')).filter_map(|ip| ip.trim().parse().ok()).collect();
    let real = headers.get("x-real-ip").and_then(|value| value.to_str().ok()?.parse().ok());
    all.extend(real.filter(|ip| !all.contains(ip)));
    all.extend(peer.filter(|ip| all.last() != Some(ip)));
    all.iter().map(IpAddr::to_string).collect()
}

impl Record {
    fn event(&self) -> MutexGuard<'_, Tree> {
        self.event.lock()
    }

    fn write(&self, stage: Stage) {
        if self.decision.omit_stages.contains(&stage) {
            return;
        }

        let mut event = self.event().clone();
        event["stage"] = stage.as_str().into();
        // At the end, as upstream has them.
        let annotations = meta::remove(&mut event, "annotations");
        event["requestReceivedTimestamp"] = self.received.to_rfc3339_micro().into();
        event["stageTimestamp"] = now().to_rfc3339_micro().into();
        if let Some(annotations) = annotations {
            event["annotations"] = annotations;
        }
        self.audit.writer.push(&self.tenant, event.to_string());
    }

    /// Notes what was sent and answered, and that it is over.
    fn complete(&self) {
        let is_resource = matches!(self.info.target, Target::Resource(_));
        if is_resource && !is_long(&self.info) {
            self.note_objects();
        }
        self.write(Stage::ResponseComplete);
    }

    fn note_objects(&self) {
        let request = self.request.take().and_then(|bytes| read(&bytes, self.media.unwrap_or(Media::Json)));
        let response = self.response.take().and_then(|bytes| {
            let media = if bytes.starts_with(b"k8s\0") { Media::Protobuf } else { Media::Json };
            read(&bytes, media)
        });
        if let Some(object) = response.as_ref().filter(|object| meta::kind(object) != "Status") {
            for (key, value) in audit_pod_security(&self.audit.store.view(), object) {
                let mut event = self.event();
                meta::map_of(meta::map_of(&mut event).entry("annotations").or_insert(Tree::Null))
                    .insert(key.to_owned(), value.into());
            }
        }
        let mut event = self.event();
        if let Some(object) = &request {
            for field in ["namespace", "name", "uid", "resourceVersion"] {
                let known = meta::text(object, &format!("metadata.{field}"));
                if event["objectRef"][field].is_null() && !known.is_empty() {
                    event["objectRef"][field] = known.into();
                }
            }
        }
        for (field, object, least) in
            [("requestObject", request, Level::Request), ("responseObject", response, Level::RequestResponse)]
        {
            let Some(mut object) = object.filter(|_| self.decision.level >= least) else { continue };
            if self.decision.omit_managed_fields {
                omit_managed_fields(&mut object);
            }
            event[field] = object;
        }
    }
}

fn read(bytes: &[u8], media: Media) -> Option<Tree> {
    match media {
        Media::Json => serde_json::from_slice(bytes).ok(),
        _ => decode::decode_as_written(bytes, media, None, Validation::Ignore).ok().map(|decoded| decoded.tree),
    }
}

fn omit_managed_fields(object: &mut Tree) {
    meta::remove(object, "metadata.managedFields");
    for item in object.get_mut("items").and_then(Tree::as_array_mut).into_iter().flatten() {
        meta::remove(item, "metadata.managedFields");
    }
}
