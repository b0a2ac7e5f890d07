//! Handles POST, PUT, PATCH and DELETE: decodes the body, plans the write with the gate, and commits it to the store.

use crate::admission::{Admission, versions};
use crate::api::read;
use crate::protocol::body::{RequestBody, SMALL_BODY_BYTES_MAX, decoding, is_expensive, read_body, read_up_to};
use crate::protocol::request::{Call, header};
use crate::protocol::response::{self, ApiResponse, Style};
use crate::store::{CompletedWrite, ResponseObject};
use bytes::Bytes;
use dhow_api::decode::{self, Decoded, Media, Validation};
use dhow_api::kinds::{CONFIG_MAP, Subresource};
use dhow_api::schema::Schema;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_gate::list::Page;
use dhow_gate::media::{self, Accepted, Endpoint, PatchType, Shape};
use dhow_gate::options::{self, ListOptions, MANAGER_BYTES_MAX, WriteOptions};
use dhow_gate::write::{self as plan, By, Name, Patch};
use dhow_gate::{User, bucket};
use dhow_state::Object;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::header::USER_AGENT;
use std::sync::Arc;

/// The same for changes of keys: 2 MiB of values as Base64, and 2,000 keys of a kibibyte with what each ConfigMap says
/// besides. As a transaction they still fit into one.
const CHANGES_BYTES_MAX: usize = 6 << 20;

/// The object of a body. A plan takes its tree; if it has to be planned again, which is rare, the body is read again,
/// unless that costs more than a copy.
struct Given<'a> {
    tree: Option<Tree>,
    body: Bytes,
    media: Media,
    schema: Schema<'a>,
    validation: Validation,
}

impl Given<'_> {
    fn take(&mut self) -> Result<Tree, ApiError> {
        let tree = if is_expensive(self.media, &self.body) { self.tree.clone() } else { self.tree.take() };
        if let Some(tree) = tree {
            return Ok(tree);
        }
        Ok(decode::decode_as_written(&self.body, self.media, self.schema, self.validation)?.tree)
    }
}

/// Reads the object of a body, and gives the warnings about it.
async fn read_object<'a>(
    call: &Call<'_, Admission>,
    body: RequestBody,
    schema: impl Into<Schema<'a>>,
    validation: Validation,
) -> Result<(Given<'a>, Vec<String>), ApiError> {
    let schema = schema.into();
    let media = media::body_media(call.content_type())?;
    let body = read_body(body).await?;
    let Decoded { tree, warnings } =
        decoding(call.user, media, &body, || decode::decode_as_written(&body, media, schema, validation)).await?;
    Ok((Given { tree: Some(tree), body, media, schema, validation }, warnings))
}

fn finish(
    call: &Call<'_, Admission>,
    accepted: Accepted,
    done: CompletedWrite,
    mut warnings: Vec<String>,
) -> ApiResponse {
    let style = call.style(accepted);
    warnings.extend(done.warnings);
    let mut answer = match (&done.shown, accepted.shape) {
        (ResponseObject::Object(object), Shape::Object) => response::stored(done.code, call.kind, object, style),
        (ResponseObject::Object(object), Shape::Table | Shape::Metadata) => {
            read::summary(call, accepted, done.code, &response::tree_of(call.kind, object))
        }
        // A `Status` has no metadata of an object.
        (ResponseObject::Tree(tree), Shape::Table | Shape::Metadata) if !meta::name(tree).is_empty() => {
            read::summary(call, accepted, done.code, tree)
        }
        (shown, _) => {
            let mut tree = shown.tree();
            call.kind.from_stored(&mut tree);
            response::tree(done.code, &tree, style)
        }
    };
    response::warn(&mut answer, &warnings);
    answer
}

/// Whom the fields belong to that a request writes. What agents write is the cluster's own.
fn writer<'a>(call: &'a Call<'_, Admission>, options: &'a WriteOptions) -> By<'a> {
    if call.user.node().is_some() {
        return By::Cluster;
    }
    let agent = || header(call.headers, USER_AGENT).and_then(|agent| agent.split('/').next()).unwrap_or("");
    match [options.manager.as_str(), agent()].into_iter().find(|name| !name.is_empty()) {
        Some(name) => By::Client(&name[..name.floor_char_boundary(MANAGER_BYTES_MAX)]),
        None => By::Client("unknown"),
    }
}

/// POST to a collection.
pub(crate) async fn create(call: &Call<'_, Admission>, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let accepted = call.accepted(Endpoint::Objects)?;
    let options = options::write_options("CreateOptions", call.query)?;
    let (mut given, warnings) = read_object(call, body, call.kind.schema(), options.validation).await?;
    let done = call
        .state
        .write_in(&call.target.namespace, call.kind, options.dry_run, |ctx| {
            let namespace = &call.target.namespace;
            let tree = given.take()?;
            bucket::check(call.user, call.kind, Name { namespace, name: meta::name(&tree) }, ctx.view)?;
            plan::create(&ctx.by(writer(call, &options)).of(call.user), call.kind, namespace, tree)
        })
        .await?;
    Ok(finish(call, accepted, done, warnings))
}

/// POST of changes to keys of the buckets that a namespace's pods share.
pub(crate) async fn change_keys(
    admission: &Admission,
    user: &User,
    namespace: &str,
    body: RequestBody,
) -> Result<ApiResponse, ApiError> {
    let body = read_up_to(CHANGES_BYTES_MAX, body).await?;
    let mut changes = decode::decode(&body, Media::Json, None, Validation::Strict)?.tree;
    let changes = meta::map_of(&mut changes);
    let done = admission.write(&CONFIG_MAP, false, |ctx| bucket::change(&ctx.of(user), namespace, changes)).await?;
    Ok(response::tree(done.code, &done.shown.tree(), Style::PLAIN))
}

pub(crate) async fn update(call: &Call<'_, Admission>, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let accepted = call.accepted(Endpoint::Objects)?;
    let options = options::write_options("UpdateOptions", call.query)?;
    let (mut given, warnings) = read_object(call, body, call.kind.schema(), options.validation).await?;
    let done = call
        .state
        .write_in(&call.target.namespace, call.kind, options.dry_run, |ctx| {
            let ctx = ctx.by(writer(call, &options));
            plan::update(&ctx.of(call.user), call.kind, call.name(), given.take()?)
        })
        .await?;
    Ok(finish(call, accepted, done, warnings))
}

/// PUT of a sub-resource that is a part of the object.
pub(crate) async fn update_part(
    call: &Call<'_, Admission>,
    body: RequestBody,
    sub: Subresource,
) -> Result<ApiResponse, ApiError> {
    let accepted = call.accepted(Endpoint::Objects)?;
    let options = options::write_options("UpdateOptions", call.query)?;
    let (mut given, warnings) = read_object(call, body, call.kind.schema(), options.validation).await?;
    let part = plan::Part::of(sub);
    let done = call
        .state
        .write_in(&call.target.namespace, call.kind, options.dry_run, |ctx| {
            let ctx = ctx.by(writer(call, &options));
            plan::update_part(&ctx.of(call.user), call.kind, call.name(), given.take()?, part)
        })
        .await?;
    Ok(finish(call, accepted, done, warnings))
}

/// PUT of `/scale`.
pub(crate) async fn update_scale(call: &Call<'_, Admission>, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let accepted = call.accepted(Endpoint::Plain)?;
    let options = options::write_options("UpdateOptions", call.query)?;
    let (mut given, warnings) = read_object(call, body, plan::SCALE_SCHEMA, options.validation).await?;
    let tree = given.take()?;
    let done = call
        .state
        .write_in(&call.target.namespace, call.kind, options.dry_run, |ctx| {
            plan::update_scale(&ctx.by(writer(call, &options)).of(call.user), call.kind, call.name(), &tree)
        })
        .await?;
    Ok(finish(call, accepted, done, warnings))
}

/// PATCH of an object, a part of it, or its scale.
pub(crate) async fn patch(
    call: &Call<'_, Admission>,
    body: RequestBody,
    sub: Option<Subresource>,
) -> Result<ApiResponse, ApiError> {
    let ty = media::patch_type(call.content_type())?;
    let accepted = call.accepted(Endpoint::Objects)?;
    let options = options::patch_options(ty, call.query)?;
    let of = sub.map_or(plan::Part::Main, plan::Part::of);
    if ty == PatchType::Apply {
        return apply(call, body, accepted, &options, sub).await;
    }
    let body = read_patch(body, ty).await?;
    let patch = Patch { ty, body: &body, validation: options.validation, of };
    let done = call
        .state
        .write_in(&call.target.namespace, call.kind, options.dry_run, |ctx| match sub {
            Some(Subresource::Scale) => {
                plan::patch_scale(&ctx.by(writer(call, &options)).of(call.user), call.kind, call.name(), patch)
            }
            _ => {
                bucket::check(call.user, call.kind, call.name(), ctx.view)?;
                plan::patch(&ctx.by(writer(call, &options)).of(call.user), call.kind, call.name(), patch)
            }
        })
        .await?;
    // An agent's periodic writes. Earlier releases ignore the parameter.
    if call.user.node().is_some() && call.query.get("view") == Some("none") {
        return Ok(response::no_content());
    }
    Ok(finish(call, accepted, done, Vec::new()))
}

/// Server-side apply, of an object, a part of it, or its scale.
async fn apply(
    call: &Call<'_, Admission>,
    body: RequestBody,
    accepted: Accepted,
    options: &WriteOptions,
    sub: Option<Subresource>,
) -> Result<ApiResponse, ApiError> {
    let body = read_body(body).await?;
    let Decoded { tree: config, warnings } =
        decoding(call.user, Media::Yaml, &body, || decode::decode_apply(&body, call.kind.schema(), options.validation))
            .await?;
    let of = sub.map_or(plan::Part::Main, plan::Part::of);
    let applied = plan::Apply { config: &config, manager: &options.manager, force: options.force, of };
    let done = call
        .state
        .write_in(&call.target.namespace, call.kind, options.dry_run, |ctx| match sub {
            Some(Subresource::Scale) => plan::apply_scale(&ctx.of(call.user), call.kind, call.name(), applied),
            _ => {
                bucket::check(call.user, call.kind, call.name(), ctx.view)?;
                plan::apply(&ctx.of(call.user), call.kind, call.name(), applied)
            }
        })
        .await?;
    Ok(finish(call, accepted, done, warnings))
}

async fn read_patch(body: RequestBody, ty: PatchType) -> Result<Tree, ApiError> {
    let body = read_body(body).await?;
    let tree: Tree = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad_request(format!("error decoding patch: {error}")))?;
    if ty == PatchType::Json && !tree.is_array() {
        let shape = if tree.is_object() { "object" } else { "value" };
        return Err(ApiError::bad_request(format!(
            "error decoding patch: json: cannot unmarshal {shape} into Go value of type []handlers.jsonPatchOp"
        )));
    }
    Ok(tree)
}

/// The body of a deletion: `DeleteOptions`, or nothing.
async fn read_delete_options(
    call: &Call<'_, Admission>,
    body: RequestBody,
) -> Result<options::DeleteOptions, ApiError> {
    let bytes = read_up_to(SMALL_BODY_BYTES_MAX, body).await?;
    let tree = if bytes.iter().all(u8::is_ascii_whitespace) {
        None
    } else {
        let media = media::body_media(call.content_type())?;
        let decode = || decode::decode(&bytes, media, Some(DELETE_OPTIONS_SCHEMA), Validation::Ignore);
        Some(decoding(call.user, media, &bytes, decode).await?.tree)
    };
    options::delete_options(call.query, tree.as_ref())
}

const DELETE_OPTIONS_SCHEMA: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";
const BINDING_SCHEMA: &str = "io.k8s.api.core.v1.Binding";
const EVICTION_SCHEMA: &str = "io.k8s.api.policy.v1.Eviction";

/// DELETE of one object.
pub(crate) async fn delete(call: &Call<'_, Admission>, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let accepted = call.accepted(Endpoint::Objects)?;
    let options = read_delete_options(call, body).await?;
    let done = call
        .state
        .write_in(&call.target.namespace, call.kind, options.dry_run, |ctx| {
            plan::delete(&ctx.of(call.user), call.kind, call.name(), &options)
        })
        .await?;
    Ok(finish(call, accepted, done, Vec::new()))
}

/// Deletions of a collection that are under way at a time: they share the store's group commits.
const DELETIONS_MAX: usize = 32;

/// DELETE of a collection: one object after the other; those that somebody else deletes meanwhile are gone as wished.
pub(crate) async fn delete_collection(call: &Call<'_, Admission>, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let accepted = call.accepted(Endpoint::Objects)?;
    let options = read_delete_options(call, body).await?;
    let list_options: ListOptions = options::list_options(call.kind, call.query)?;
    let namespace = Some(call.target.namespace.as_str()).filter(|namespace| !namespace.is_empty());
    call.state.store.catch_up(list_options.at).await?;
    let page = versions::list(call.state, call.kind, namespace, &list_options).await.map_err(|error| error.error)?;
    let options = &options;
    let deletions = page.items.into_iter().map(|object| async move {
        let name = Name { namespace: &object.key.namespace, name: &object.key.name };
        match call
            .state
            .write_in(&call.target.namespace, call.kind, options.dry_run, |ctx| {
                plan::delete(&ctx.of(call.user), call.kind, name, options)
            })
            .await
        {
            // What goes gracefully is shown as it is now, what is gone as it was.
            Ok(CompletedWrite { shown: ResponseObject::Object(going), .. }) => Ok(Some(going)),
            Ok(_) => Ok(Some(object)),
            Err(error) if error.code == 404 => Ok(None),
            Err(error) => Err(error),
        }
    });
    let items: Vec<Option<Arc<Object>>> = stream::iter(deletions).buffered(DELETIONS_MAX).try_collect().await?;
    let page = Page {
        items: items.into_iter().flatten().collect(),
        revision: call.state.store.replica.state().revision(),
        resume: None,
        remaining: None,
    };
    read::show_list(call, accepted, page)
}

/// POST of a pod's `/binding`.
pub(crate) async fn bind(call: &Call<'_, Admission>, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let accepted = call.accepted(Endpoint::Plain)?;
    let WriteOptions { dry_run, validation, .. } = options::write_options("CreateOptions", call.query)?;
    let (mut given, warnings) = read_object(call, body, BINDING_SCHEMA, validation).await?;
    let tree = given.take()?;
    let done = call
        .state
        .write(call.kind, dry_run, |ctx| plan::bind(&ctx.of(call.user), call.kind, call.name(), &tree))
        .await?;
    Ok(finish(call, accepted, done, warnings))
}

/// POST of a pod's `/eviction`.
pub(crate) async fn evict(call: &Call<'_, Admission>, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let accepted = call.accepted(Endpoint::Plain)?;
    let WriteOptions { dry_run, validation, .. } = options::write_options("CreateOptions", call.query)?;
    let (mut given, warnings) = read_object(call, body, EVICTION_SCHEMA, validation).await?;
    let tree = given.take()?;
    let done = call
        .state
        .write(call.kind, dry_run, |ctx| plan::evict(&ctx.of(call.user), call.kind, call.name(), &tree, call.query))
        .await?;
    Ok(finish(call, accepted, done, warnings))
}
