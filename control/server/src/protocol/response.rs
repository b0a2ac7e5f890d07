//! Builds HTTP responses: bodies, encodings, and the headers that all of them share.

use super::gzip;
use bytes::{BufMut, Bytes, BytesMut};
use dhow_api::kinds::Kind;
use dhow_api::status::ApiError;
use dhow_api::{Tree, protobuf, schema};
use dhow_gate::media::Encoding;
use dhow_state::Object;
use futures_util::{Stream, StreamExt};
use http::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue, RETRY_AFTER, VARY, WARNING,
};
use http::{HeaderMap, Response, StatusCode};
use http_body::{Body as _, Frame};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use std::sync::Arc;

/// What ends a body early.
pub(crate) type BodyError = Box<dyn std::error::Error + Send + Sync>;
/// The body of every answer.
pub(crate) type Body = UnsyncBoxBody<Bytes, BodyError>;
pub(crate) type ApiResponse = Response<Body>;

/// Bodies smaller than this are not worth compressing: upstream's threshold.
const GZIP_BYTES_MIN: usize = 128 << 10;

/// An extension of a streamed response: the bytes that it keeps in memory until it has been sent.
#[derive(Clone, Copy)]
pub(crate) struct Retained(pub(crate) usize);

/// How a client wants JSON written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Style {
    pub(crate) encoding: Encoding,
    /// With line breaks.
    pub(crate) pretty: bool,
    /// The client reads gzip.
    pub(crate) gzip: bool,
}

impl Style {
    /// JSON as it is kept.
    pub(crate) const PLAIN: Style = Style { encoding: Encoding::Json, pretty: false, gzip: false };

    /// Whether stored bytes can be sent as they are.
    pub(crate) fn is_as_stored(self) -> bool {
        self.encoding == Encoding::Json && !self.pretty
    }
}

/// Whether the client reads gzip.
pub(crate) fn accepts_gzip(headers: &HeaderMap) -> bool {
    headers
        .get_all(ACCEPT_ENCODING)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .any(is_accepted_gzip)
}

/// Whether one entry of `Accept-Encoding` names gzip with a weight above zero.
fn is_accepted_gzip(entry: &str) -> bool {
    let (coding, weight) = entry.split_once(';').unwrap_or((entry, "q=1"));
    let weight = weight.trim().strip_prefix(['q', 'Q']).and_then(|rest| rest.strip_prefix('=')?.parse::<f32>().ok());
    coding.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
}

/// A body that is there already.
pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

pub(crate) fn empty() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// A body that comes in pieces.
pub(crate) fn streamed(pieces: impl Stream<Item = Result<Bytes, BodyError>> + Send + 'static) -> Body {
    StreamBody::new(pieces.map(|piece| piece.map(Frame::data))).boxed_unsync()
}

/// An answer with a content type.
pub(crate) fn new(code: u16, content_type: &'static str, body: Body) -> ApiResponse {
    let mut answer = Response::new(body);
    *answer.status_mut() = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    answer
}

pub(crate) fn no_content() -> ApiResponse {
    let mut answer = Response::new(empty());
    *answer.status_mut() = StatusCode::NO_CONTENT;
    answer
}

pub(crate) fn text(code: u16, text: impl Into<Bytes>) -> ApiResponse {
    let mut answer = new(code, "text/plain; charset=utf-8", full(text));
    answer.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    answer
}

/// A tree in the client's encoding.
pub(crate) fn tree(code: u16, tree: &Tree, style: Style) -> ApiResponse {
    let bytes = match style.encoding {
        Encoding::Json if style.pretty => serde_json::to_vec_pretty(tree).unwrap_or_default(),
        Encoding::Json => serde_json::to_vec(tree).unwrap_or_default(),
        // JSON is YAML; who asks for YAML alone gets it with line breaks.
        Encoding::Yaml => serde_json::to_vec_pretty(tree).unwrap_or_default(),
        Encoding::Protobuf => match dhow_api::protobuf::from_tree(tree) {
            Ok(bytes) => bytes,
            Err(_) => return error(&no_protobuf(), Style { encoding: Encoding::Json, ..style }),
        },
    };
    json_bytes(code, bytes.into(), style)
}

/// A stored object in the client's encoding. Its text is sent or transcoded; a tree is made only of what is to be read by
/// people.
pub(crate) fn stored(code: u16, kind: &Kind, object: &Object, style: Style) -> ApiResponse {
    match style.encoding {
        Encoding::Json if !style.pretty => json_bytes(code, text_of(kind, object), style),
        Encoding::Protobuf => match protobuf_of(kind, object) {
            Ok(bytes) => json_bytes(code, bytes.into(), style),
            Err(refusal) => error(&refusal, Style { encoding: Encoding::Json, ..style }),
        },
        _ => {
            let mut shown = object.tree();
            kind.from_stored(&mut shown);
            tree(code, &shown, style)
        }
    }
}

/// A stored object as the columns of its kind read it.
pub(crate) fn tree_of(kind: &Kind, object: &Object) -> Tree {
    let mut tree = object.tree();
    if kind.is_custom() && !kind.is_as_stored(object.revision) {
        kind.from_stored(&mut tree);
    }
    tree
}

/// The JSON of a stored object as its kind shows it: the stored text, unless that has another form.
pub(crate) fn text_of(kind: &Kind, object: &Object) -> Bytes {
    if kind.is_as_stored(object.revision) {
        return object.json().clone();
    }
    let mut tree = object.tree();
    kind.from_stored(&mut tree);
    tree.to_string().into()
}

/// The protobuf body of a stored object.
pub(crate) fn protobuf_of(kind: &Kind, object: &Object) -> Result<Vec<u8>, ApiError> {
    let of = schema::table().get(kind.type_name()).ok_or_else(no_protobuf)?;
    let text = text_of(kind, object);
    let mut body = Vec::with_capacity(text.len());
    protobuf::put_object(&mut body, of, &text).map_err(|error| unencodable(&error))?;
    Ok(body)
}

fn no_protobuf() -> ApiError {
    ApiError::not_acceptable(dhow_gate::media::MEDIA_TYPES)
}

fn unencodable(error: &protobuf::WireError) -> ApiError {
    ApiError::internal(format!("a stored object has no protobuf form: {error}"))
}

/// Bytes that are in the client's encoding already.
pub(crate) fn json_bytes(code: u16, bytes: Bytes, style: Style) -> ApiResponse {
    if !style.gzip || bytes.len() < GZIP_BYTES_MIN {
        return new(code, style.encoding.content_type(), full(bytes));
    }
    in_pieces(code, bytes.len(), Retained(bytes.len()), futures_util::stream::iter([Ok(bytes)]), style)
}

/// Streams about `size` bytes in the client's encoding, compressed if the client accepts that and they are many.
fn in_pieces(
    code: u16,
    size: usize,
    retained: Retained,
    pieces: impl Stream<Item = Result<Bytes, BodyError>> + Send + 'static,
    style: Style,
) -> ApiResponse {
    let is_compressed = style.gzip && size >= GZIP_BYTES_MIN;
    let body = if is_compressed { streamed(gzip::compress(pieces)) } else { streamed(pieces) };
    let mut answer = new(code, style.encoding.content_type(), body);
    answer.extensions_mut().insert(retained);
    if is_compressed {
        answer.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        answer.headers_mut().insert(VARY, HeaderValue::from_static("Accept-Encoding"));
    }
    answer
}

/// The same answer to a HEAD: how long the body would be, but not the body.
pub(crate) fn head_of(answer: ApiResponse) -> ApiResponse {
    let (mut parts, body) = answer.into_parts();
    if let Some(size) = body.size_hint().exact()
        && size > 0
    {
        parts.headers.entry(CONTENT_LENGTH).or_insert_with(|| HeaderValue::from(size));
    }
    Response::from_parts(parts, empty())
}

/// A `Status` that says what went wrong.
pub(crate) fn error(error: &ApiError, style: Style) -> ApiResponse {
    status(error, &error.to_tree(), style)
}

/// The same where the `Status` says more than the error.
pub(crate) fn status(error: &ApiError, shown: &Tree, style: Style) -> ApiResponse {
    let mut answer = tree(error.code, shown, style);
    if let Some(seconds) = error.retry_after_seconds() {
        answer.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    answer
}

/// Sentences for the user, one `Warning` header each.
pub(crate) fn warn(answer: &mut ApiResponse, warnings: &[String]) {
    for warning in warnings.iter().take(WARNINGS_MAX) {
        let mut text = String::with_capacity(warning.len() + 8);
        text.push_str("299 - \"");
        for c in warning.chars().filter(|c| !c.is_control()) {
            if matches!(c, '"' | '\\') {
                text.push('\\');
            }
            text.push(c);
        }
        text.push('"');
        if let Ok(value) = HeaderValue::from_bytes(text.as_bytes()) {
            answer.headers_mut().append(WARNING, value);
        }
    }
}

/// More warnings than this would make headers that clients refuse.
const WARNINGS_MAX: usize = 32;

/// A list of stored objects: their bytes are copied once, into pieces of this size, and never parsed.
const LIST_PIECE_BYTES: usize = 64 << 10;

/// Whether the items of a list have `apiVersion` and `kind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Items {
    Typed,
    Untyped,
}

/// Streams `head`, the objects' bytes with commas between, and `]}`.
pub(crate) fn stored_list(code: u16, head: Bytes, items: Vec<Arc<Object>>, form: Items, style: Style) -> ApiResponse {
    let size = head.len() + items.iter().map(|item| item.json().len() + 1).sum::<usize>() + 2;
    if items.len() < 64 {
        let mut bytes = BytesMut::with_capacity(size);
        bytes.put(head);
        put_items(&mut bytes, &mut items.iter(), form, 0, usize::MAX);
        bytes.put_slice(b"]}");
        return json_bytes(code, bytes.freeze(), style);
    }
    let pieces = futures_util::stream::unfold((Some(head), items, 0), move |(mut head, items, mut at)| async move {
        if at > items.len() {
            return None;
        }
        let mut piece = BytesMut::with_capacity(LIST_PIECE_BYTES + (4 << 10));
        if let Some(head) = head.take() {
            piece.put(head);
        }
        at = put_items(&mut piece, &mut items[at..].iter(), form, at, LIST_PIECE_BYTES);
        if at == items.len() {
            piece.put_slice(b"]}");
            at += 1;
        }
        Some((Ok(piece.freeze()), (head, items, at)))
    });
    // The list keeps its objects alive, also after they have been replaced in the store.
    in_pieces(code, size, Retained(size), pieces, style)
}

/// Up to this size a list is transcoded once and kept until it is sent; a longer one is transcoded twice, first to learn
/// how long it will be, which its head says.
const PROTOBUF_LIST_BYTES_MAX: usize = 32 << 20;

/// A list of stored objects in protobuf.
pub(crate) fn protobuf_list(
    kind: &Kind,
    metadata: &Tree,
    items: Vec<Arc<Object>>,
    style: Style,
) -> Result<ApiResponse, ApiError> {
    let table = schema::table();
    let of = table.get(kind.type_name()).ok_or_else(no_protobuf)?;
    let of_list = table.by_kind(&kind.api_version(), &kind.list_kind()).ok_or_else(no_protobuf)?;
    let head = |len| protobuf::list_head(of_list, metadata, len).map_err(|error| unencodable(&error));
    let put = |out: &mut Vec<u8>, item: &Object| {
        protobuf::put_item(out, of, &text_of(kind, item)).map_err(|error| unencodable(&error))
    };
    let size: usize = items.iter().map(|item| item.json().len()).sum();
    if size <= PROTOBUF_LIST_BYTES_MAX {
        let mut bytes = Vec::with_capacity(size);
        items.iter().try_for_each(|item| put(&mut bytes, item))?;
        let len = bytes.len();
        let pieces = [head(len)?, bytes].map(|piece| Ok(Bytes::from(piece)));
        return Ok(in_pieces(200, len, Retained(size), futures_util::stream::iter(pieces), style));
    }
    let mut scratch = Vec::new();
    let mut len = 0;
    for item in &items {
        scratch.clear();
        put(&mut scratch, item)?;
        len += scratch.len();
    }
    let head = futures_util::stream::iter([Ok(Bytes::from(head(len)?))]);
    let pieces = futures_util::stream::unfold((items.into_iter(), kind.clone()), move |(mut items, kind)| async move {
        let mut piece = Vec::with_capacity(LIST_PIECE_BYTES + (4 << 10));
        while piece.len() < LIST_PIECE_BYTES {
            let Some(item) = items.next() else { break };
            if let Err(error) = protobuf::put_item(&mut piece, of, &text_of(&kind, &item)) {
                return Some((Err(error.into()), (items, kind)));
            }
        }
        (!piece.is_empty()).then(|| (Ok(Bytes::from(piece)), (items, kind)))
    });
    Ok(in_pieces(200, len, Retained(size), head.chain(pieces), style))
}

/// Appends objects until the buffer is `full`; answers the index of the first that is not in it.
fn put_items<'a>(
    buffer: &mut BytesMut,
    items: &mut impl Iterator<Item = &'a Arc<Object>>,
    form: Items,
    first: usize,
    full: usize,
) -> usize {
    let mut at = first;
    while buffer.len() < full {
        let Some(item) = items.next() else { break };
        if at > 0 {
            buffer.put_u8(b',');
        }
        match form {
            Items::Typed => buffer.put_slice(item.json()),
            Items::Untyped => item.put_untyped(buffer),
        }
        at += 1;
    }
    at
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_accepted_with_a_weight_above_zero() {
        for (value, expected) in [
            ("gzip", true),
            ("GZIP", true),
            ("deflate, gzip; q=0.9", true),
            ("gzip;q=0", false),
            ("gzip;Q=0.000", false),
            ("gzip;q=x", false),
            ("deflate", false),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT_ENCODING, value.parse().unwrap())]);
            assert_eq!(accepts_gzip(&headers), expected, "{value}");
        }
    }
}
