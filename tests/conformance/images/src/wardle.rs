//! An API server for one kind that stands in for upstream's `sample-apiserver`. It keeps its objects in memory.
//!
//! Requests must name their user, as the aggregator's do. The aggregator's client certificate is not verified.

use std::cell::RefCell;
use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::flags::Flags;
use crate::http::{Reply, Request};
use crate::server::Server;
use crate::time::{Moment, log, now};
use crate::{Outcome, tls, web};

const GROUP: &str = "wardle.example.com";
const VERSIONS: [&str; 2] = ["v1alpha1", "v1beta1"];

#[derive(Default)]
struct Store {
    /// By namespace and name.
    flunders: BTreeMap<(String, String), Value>,
    revision: u64,
}

pub fn main(flags: Flags) -> Outcome {
    let identity = tls::of_flags(&flags, &[])?.ok_or("--tls-cert-file is missing")?;
    let store = RefCell::new(Store::default());
    let mut server = Server::default();
    let port = flags.value("secure-port", 443)?;
    web::serve(&mut server, port, Some(identity), move |_, request| {
        let reply = store.borrow_mut().answer(request);
        log(&format!("{} {} {}", request.method, request.path, reply.status));
        reply
    })?;
    log(&format!("Serving securely on [::]:{port}"));
    server.serve()
}

impl Store {
    fn answer(&mut self, request: &Request) -> Reply {
        let path: Vec<&str> = request.path.trim_matches('/').split('/').collect();
        if let ["healthz" | "livez" | "readyz"] = path[..] {
            return Reply::ok("ok");
        }
        if request.header("x-remote-user").is_none() {
            return failure(401, "Unauthorized", "Unauthorized");
        }
        let (version, rest) = match &path[..] {
            ["openapi", "v3"] => return shown(200, &openapi_index()),
            ["openapi", "v3", "apis", GROUP, version] if VERSIONS.contains(version) => {
                return shown(200, &openapi(version));
            }
            ["apis", GROUP, version, rest @ ..] if VERSIONS.contains(version) => (*version, rest),
            _ => return no_such_path(),
        };
        match (request.method.as_str(), rest) {
            ("GET", []) => shown(200, &resources(version)),
            ("GET", ["flunders"]) => self.list(version, None),
            ("GET", ["namespaces", namespace, "flunders"]) => self.list(version, Some(namespace)),
            ("POST", ["namespaces", namespace, "flunders"]) => self.create(namespace, &request.body),
            ("GET", ["namespaces", namespace, "flunders", name]) => match self.flunders.get(&key(namespace, name)) {
                Some(flunder) => shown(200, flunder),
                None => not_found(name),
            },
            ("DELETE", ["namespaces", namespace, "flunders", name]) => {
                match self.flunders.remove(&key(namespace, name)) {
                    Some(_) => {
                        self.revision += 1;
                        shown(200, &json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"}))
                    }
                    None => not_found(name),
                }
            }
            _ => no_such_path(),
        }
    }

    fn list(&self, version: &str, namespace: Option<&str>) -> Reply {
        let found = self.flunders.iter().filter(|((of, _), _)| namespace.is_none_or(|namespace| namespace == of));
        let items: Vec<&Value> = found.map(|(_, flunder)| flunder).collect();
        let metadata = json!({"resourceVersion": self.revision.to_string()});
        let list = json!({"kind": "FlunderList", "apiVersion": format!("{GROUP}/{version}"), "metadata": metadata});
        shown(200, &with(list, "items", json!(items)))
    }

    fn create(&mut self, namespace: &str, body: &[u8]) -> Reply {
        let Ok(flunder @ Value::Object(_)) = serde_json::from_slice::<Value>(body) else {
            return failure(400, "BadRequest", "the object is no JSON");
        };
        let Some(name) = flunder["metadata"]["name"].as_str().map(str::to_owned) else {
            return failure(400, "BadRequest", "name is required");
        };
        let key = key(namespace, &name);
        if self.flunders.contains_key(&key) {
            return failure(409, "AlreadyExists", &format!("flunders.{GROUP} {name:?} already exists"));
        }
        self.revision += 1;
        let Moment { year, month, day, hour, minute, second, .. } = now();
        let mut metadata = flunder["metadata"].clone();
        for (field, value) in [
            ("namespace", namespace.to_owned()),
            ("uid", format!("00000000-0000-4000-8000-{:012}", self.revision)),
            ("resourceVersion", self.revision.to_string()),
            ("creationTimestamp", format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")),
        ] {
            metadata = with(metadata, field, json!(value));
        }
        let flunder = with(flunder, "metadata", metadata);
        self.flunders.insert(key, flunder.clone());
        shown(201, &flunder)
    }
}

fn with(mut object: Value, field: &str, value: Value) -> Value {
    object[field] = value;
    object
}

fn key(namespace: &str, name: &str) -> (String, String) {
    (namespace.to_owned(), name.to_owned())
}

fn openapi_index() -> Value {
    let entry = |version| {
        let path = format!("apis/{GROUP}/{version}");
        let url = json!({"serverRelativeURL": format!("/openapi/v3/{path}")});
        (path, url)
    };
    json!({"paths": VERSIONS.map(entry).into_iter().collect::<BTreeMap<_, _>>()})
}

fn openapi(version: &str) -> Value {
    let kinds = json!([{"group": GROUP, "version": version, "kind": "Flunder"}]);
    let schemas = json!({"Flunder": {"type": "object", "x-kubernetes-group-version-kind": kinds}});
    let info = json!({"title": "Wardle", "version": version});
    json!({"openapi": "3.0.0", "info": info, "paths": {}, "components": {"schemas": schemas}})
}

fn resources(version: &str) -> Value {
    let flunders = json!({
        "name": "flunders",
        "singularName": "flunder",
        "namespaced": true,
        "kind": "Flunder",
        "verbs": ["create", "delete", "get", "list"],
    });
    let version = format!("{GROUP}/{version}");
    json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": version, "resources": [flunders]})
}

fn shown(status: u16, value: &Value) -> Reply {
    Reply::new(status, value.to_string()).with("Content-Type", "application/json")
}

fn failure(code: u16, reason: &str, message: &str) -> Reply {
    let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure"});
    let status = with(with(status, "message", json!(message)), "reason", json!(reason));
    shown(code, &with(status, "code", json!(code)))
}

fn not_found(name: &str) -> Reply {
    failure(404, "NotFound", &format!("flunders.{GROUP} {name:?} not found"))
}

fn no_such_path() -> Reply {
    failure(404, "NotFound", "the server could not find the requested resource")
}
