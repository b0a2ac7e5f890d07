//! Converts guest calls into API requests.

use bytes::Bytes;
use dhow_client::{escape, resource_path};
use dhow_engine::{ApiCall, ApiFailure, ApiKind, ApiPart, ApiSelection};
use http::Method;
use serde::Deserialize;

const JSON: &str = "application/json";
/// JSON is YAML, and the API knows no other name for it.
const APPLY: &str = "application/apply-patch+yaml";
/// What the API server takes.
const OBJECT_BYTES_MAX: usize = 3 << 20;

/// A request.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) path: String,
    /// Its media type and bytes.
    pub(super) body: Option<(&'static str, Bytes)>,
    /// It writes an object that names no namespace, as those of some kinds do, and others by mistake.
    pub(super) without_namespace: bool,
}

impl Request {
    pub(super) fn new(kind: &ApiKind, call: ApiCall) -> Result<Self, ApiFailure> {
        let read = |path| Self { method: Method::GET, path, body: None, without_namespace: false };
        Ok(match call {
            ApiCall::Get { namespace, name } => read(path(kind, namespace.as_deref(), Some(&name))),
            ApiCall::List(selection) => read(list_path(kind, &selection)),
            ApiCall::Create { object, manager } => {
                let of = Metadata::read(&object)?;
                let collection = path(kind, of.namespace.as_deref(), None);
                let path = format!("{collection}?fieldManager={}", escape(&manager));
                of.write(Method::POST, path, (JSON, object))
            }
            ApiCall::Update { object, part, manager } => {
                let of = Metadata::read(&object)?;
                let path = format!("{}?fieldManager={}", of.path(kind, part)?, escape(&manager));
                of.write(Method::PUT, path, (JSON, object))
            }
            ApiCall::Apply { object, part, manager, force } => {
                let of = Metadata::read(&object)?;
                let path = format!("{}?fieldManager={}&force={force}", of.path(kind, part)?, escape(&manager));
                of.write(Method::PATCH, path, (APPLY, object))
            }
            ApiCall::Delete { namespace, name, options } => Self {
                method: Method::DELETE,
                path: path(kind, namespace.as_deref(), Some(&name)),
                body: options.map(|options| (JSON, options.into())),
                without_namespace: false,
            },
        })
    }
}

/// The path of a list, and of a watch with further parameters.
pub(super) fn list_path(kind: &ApiKind, ApiSelection { namespace, labels, fields }: &ApiSelection) -> String {
    let labels = escape(labels);
    let fields = escape(fields);
    format!("{}?labelSelector={labels}&fieldSelector={fields}", path(kind, namespace.as_deref(), None))
}

fn path(ApiKind { group, version, plural }: &ApiKind, namespace: Option<&str>, name: Option<&str>) -> String {
    resource_path(group, version, plural, namespace, name)
}

/// What an object says of its place.
#[derive(Default, Deserialize)]
struct Metadata {
    name: Option<String>,
    namespace: Option<String>,
}

impl Metadata {
    fn read(object: &str) -> Result<Self, ApiFailure> {
        #[derive(Deserialize)]
        struct Object {
            #[serde(default)]
            metadata: Metadata,
        }
        if object.len() > OBJECT_BYTES_MAX {
            let message = format!("the object has {} bytes, the limit is {OBJECT_BYTES_MAX}", object.len());
            return Err(ApiFailure::new(413, "RequestEntityTooLarge", message));
        }
        let read: Result<Object, _> = serde_json::from_str(object);
        read.map(|object| object.metadata).map_err(|err| bad(format!("cannot parse the object: {err}")))
    }

    fn path(&self, kind: &ApiKind, part: ApiPart) -> Result<String, ApiFailure> {
        let name = self.name.as_deref().ok_or_else(|| bad("the object has no `metadata.name`".to_owned()))?;
        let object = path(kind, self.namespace.as_deref(), Some(name));
        Ok(match part {
            ApiPart::Object => object,
            ApiPart::Status => object + "/status",
        })
    }

    fn write(self, method: Method, path: String, (media_type, object): (&'static str, String)) -> Request {
        let body = Some((media_type, object.into()));
        Request { method, path, body, without_namespace: self.namespace.is_none() }
    }
}

fn bad(message: String) -> ApiFailure {
    ApiFailure::new(400, "BadRequest", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(group: &str) -> ApiKind {
        ApiKind { group: group.to_owned(), version: "v1".to_owned(), plural: "sites".to_owned() }
    }

    #[test]
    fn calls_are_requests_of_the_api() {
        let text = str::to_owned;
        let object = || r#"{"metadata": {"name": "a", "namespace": "n", "labels": {}}, "spec": [1]}"#.to_owned();
        let all = ApiSelection::default();
        let some = ApiSelection { namespace: Some(text("n")), labels: text("a in (b,c)"), fields: text("x=y&z") };
        let part = ApiPart::Status;
        let manager = text("m/1");
        for (group, call, expected) in [
            ("", ApiCall::Get { namespace: None, name: text("a/b") }, "GET /api/v1/sites/a%2Fb"),
            ("x.y", ApiCall::List(all), "GET /apis/x.y/v1/sites?labelSelector=&fieldSelector="),
            (
                "",
                ApiCall::List(some),
                "GET /api/v1/namespaces/n/sites?labelSelector=a%20in%20%28b%2Cc%29&fieldSelector=x%3Dy%26z",
            ),
            (
                "",
                ApiCall::Create { object: object(), manager: text("m") },
                "POST /api/v1/namespaces/n/sites?fieldManager=m application/json",
            ),
            (
                "",
                ApiCall::Create { object: r#"{"metadata": {"generateName": "a-"}}"#.to_owned(), manager: text("m") },
                "POST /api/v1/sites?fieldManager=m application/json, without a namespace",
            ),
            (
                "",
                ApiCall::Update { object: object(), part, manager: manager.clone() },
                "PUT /api/v1/namespaces/n/sites/a/status?fieldManager=m%2F1 application/json",
            ),
            (
                "x.y",
                ApiCall::Apply { object: object(), part: ApiPart::Object, manager, force: true },
                "PATCH /apis/x.y/v1/namespaces/n/sites/a?fieldManager=m%2F1&force=true application/apply-patch+yaml",
            ),
            (
                "",
                ApiCall::Delete { namespace: Some(text("n")), name: text("a"), options: Some(text("{}")) },
                "DELETE /api/v1/namespaces/n/sites/a application/json",
            ),
        ] {
            let Request { method, path, body, without_namespace } = Request::new(&kind(group), call).unwrap();
            let media_type = body.map(|(media_type, _)| format!(" {media_type}")).unwrap_or_default();
            let note = if without_namespace { ", without a namespace" } else { "" };
            assert_eq!(format!("{method} {path}{media_type}{note}"), expected);
        }
    }

    #[test]
    fn an_object_without_a_place_is_refused() {
        let long = format!("{{\"a\": \"{}\"}}", "x".repeat(OBJECT_BYTES_MAX));
        for (object, code, why) in [
            ("{}", 400, "the object has no `metadata.name`"),
            ("{", 400, "cannot parse the object: EOF"),
            (r#"{"metadata": {"name": 1}}"#, 400, "cannot parse the object: invalid type: integer"),
            (&long, 413, "the limit is 3145728"),
        ] {
            let call = ApiCall::Update { object: object.to_owned(), part: ApiPart::Object, manager: String::new() };
            let refused = Request::new(&kind(""), call).unwrap_err();
            assert!(refused.code == code && refused.message.contains(why), "{refused:?}");
        }
    }
}
