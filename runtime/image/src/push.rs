//! Pushes a program into the cluster's registry: alone, as an OCI artifact in the layout that the CNCF's Wasm working group
//! agreed on, or with its files, as an ordinary image.

use bytes::Bytes;
use dhow_client::Client;
use dhow_tasks::BoxFuture;
use http::{Method, StatusCode, header};
use serde_json::{Value, json};

use crate::manifest::{
    Descriptor, FILES_CONFIG, FILES_LAYER, MANIFEST, Manifest, WASM_CONFIG, WASM_LAYER, WasmConfig, digest_of,
};
use crate::pull::chain;
use crate::{IMAGE_BYTES_MAX, Reference, SpinApp};

/// Why a program did not get into the registry.
#[derive(Debug, thiserror::Error)]
pub enum PushError {
    /// The name has a registry's host or a digest.
    #[error("cannot push to `{name}`: {why}")]
    InvalidName {
        name: String,
        /// What is wrong with it.
        why: &'static str,
    },
    /// The file is no program.
    #[error("the file is not a WebAssembly program: {why}")]
    NotWasm {
        /// What was found.
        why: String,
    },
    /// The registry said no.
    #[error("the registry rejected the {what} with status {status}: {detail}")]
    Refused {
        /// What was sent: `upload`, `layer`, `configuration`, `manifest`.
        what: &'static str,
        /// The HTTP status.
        status: u16,
        /// What the registry said.
        detail: String,
    },
    /// The registry does not answer.
    #[error("sending the {what} failed: {detail}")]
    Unreachable {
        /// What was sent.
        what: &'static str,
        /// What happened.
        detail: String,
    },
}

/// What becomes an image.
#[derive(Clone, Debug)]
pub struct Upload {
    /// The component, or preview 1 module.
    pub program: Bytes,
    /// The program with the files beside it.
    pub(crate) files: Option<Layers>,
}

/// Archives of files, one of which is the program.
#[derive(Clone, Debug)]
pub(crate) struct Layers {
    pub(crate) layers: Vec<Layer>,
    /// The `config` of the image's configuration.
    pub(crate) start: Value,
}

#[derive(Clone, Debug)]
pub(crate) struct Layer {
    pub(crate) descriptor: Descriptor,
    /// The digest before compression.
    pub(crate) diff_id: String,
    pub(crate) archive: Bytes,
}

impl Layers {
    /// Describes one uncompressed archive, which has the program at `entrypoint`.
    pub(crate) fn single(archive: Vec<u8>, entrypoint: &str) -> Self {
        let descriptor = Descriptor::of(FILES_LAYER, &archive);
        let layer = Layer { diff_id: descriptor.digest.clone(), descriptor, archive: archive.into() };
        Self { layers: vec![layer], start: json!({"Entrypoint": [entrypoint]}) }
    }

    fn diff_ids(&self) -> Vec<&str> {
        self.layers.iter().map(|layer| layer.diff_id.as_str()).collect()
    }
}

impl Upload {
    /// A digest of its content: that of the layer, if there is only one.
    pub fn digest(&self) -> String {
        let Some(files) = &self.files else { return digest_of(&self.program) };
        match files.diff_ids().as_slice() {
            [only] => (*only).to_owned(),
            all => digest_of(json!([all, files.start]).to_string().as_bytes()),
        }
    }
}

impl From<Vec<u8>> for Upload {
    fn from(program: Vec<u8>) -> Self {
        Self { program: program.into(), files: None }
    }
}

/// Puts a program, maybe with files, into the cluster's registry. Gives the manifest's digest.
pub async fn push(client: &Client, upload: impl Into<Upload>, reference: &Reference) -> Result<String, PushError> {
    let Upload { program, files } = upload.into();
    let os = system(&program)?;
    let (layers, config) = match files {
        None => {
            let config = WasmConfig { architecture: "wasm", os, layer_digests: vec![digest_of(&program)] };
            (vec![described((WASM_LAYER, program))], (WASM_CONFIG, json!(config)))
        }
        Some(files) => {
            let config = json!({
                "architecture": "wasm", "os": os, "config": files.start,
                "rootfs": {"type": "layers", "diff_ids": files.diff_ids()},
            });
            (files.layers.into_iter().map(|layer| (layer.descriptor, layer.archive)).collect(), (FILES_CONFIG, config))
        }
    };
    publish(client, reference, config, layers).await
}

/// Puts a Spin application into the cluster's registry, and returns the manifest's digest.
pub async fn push_spin_app(client: &Client, app: SpinApp, reference: &Reference) -> Result<String, PushError> {
    let config = json!({
        "architecture": "wasm", "os": "wasip1", "rootfs": {"type": "layers", "diff_ids": []},
        "config": {"Labels": {"com.fermyon.spin.lockedAppDigest": app.digest}},
    });
    publish(client, reference, (FILES_CONFIG, config), app.layers.into_iter().map(described).collect()).await
}

fn described((media_type, bytes): (&str, Bytes)) -> (Descriptor, Bytes) {
    (Descriptor::of(media_type, &bytes), bytes)
}

/// Uploads layers and a configuration, each with its media type, and then their manifest.
pub(crate) fn publish<'a>(
    client: &'a Client,
    reference: &'a Reference,
    (config_type, config): (&'a str, Value),
    layers: Vec<(Descriptor, Bytes)>,
) -> BoxFuture<'a, Result<String, PushError>> {
    Box::pin(async move {
        let refuse = |why| PushError::InvalidName { name: reference.to_string(), why };
        if reference.registry.as_ref().is_some_and(|host| !client.has_server(host)) {
            return Err(refuse("only the cluster's own registry is supported; omit the host"));
        }
        if reference.digest.is_some() {
            return Err(refuse("a digest is the result of a push; specify a tag"));
        }
        let config = Bytes::from(config.to_string());
        let manifest = Manifest {
            schema_version: 2,
            media_type: MANIFEST.to_owned(),
            config: Descriptor::of(config_type, &config),
            layers: layers.iter().map(|(layer, _)| layer.clone()).collect(),
        };
        let registry = Registry { client, repository: &reference.repository };
        for (layer, bytes) in layers {
            registry.put_blob("layer", &layer.digest, bytes).await?;
        }
        registry.put_blob("configuration", &manifest.config.digest, config).await?;
        let manifest = serde_json::to_vec(&manifest).expect("plain data serializes to JSON");
        let digest = digest_of(&manifest);
        let path = format!("/v2/{}/manifests/{}", reference.repository, reference.wanted());
        registry.send("manifest", Method::PUT, &path, Some((MANIFEST, manifest.into()))).await?;
        Ok(digest)
    })
}

/// What the program calls its system: the WASI version of a component, or preview 1 for a bare module.
fn system(wasm: &[u8]) -> Result<&'static str, PushError> {
    if wasm.len() as u64 > IMAGE_BYTES_MAX {
        return Err(PushError::NotWasm { why: format!("it is {} bytes; the limit is {IMAGE_BYTES_MAX}", wasm.len()) });
    }
    match wasm {
        [0, b'a', b's', b'm', _, _, 0, 0, ..] => Ok("wasip1"),
        [0, b'a', b's', b'm', _, _, 1, 0, ..] => Ok("wasip2"),
        _ => Err(PushError::NotWasm { why: "it does not start with a module or component header".to_owned() }),
    }
}

struct Registry<'a> {
    client: &'a Client,
    repository: &'a str,
}

impl Registry<'_> {
    async fn put_blob(&self, what: &'static str, digest: &str, bytes: Bytes) -> Result<(), PushError> {
        let path = format!("/v2/{}/blobs/{digest}", self.repository);
        let known = self.request(what, Method::HEAD, &path, None).await?;
        if known.status.is_success() {
            return Ok(());
        }
        let begun = self.send("upload", Method::POST, &format!("/v2/{}/blobs/uploads/", self.repository), None).await?;
        let location = begun.headers.get(header::LOCATION).and_then(|location| location.to_str().ok());
        let location = location.ok_or_else(|| PushError::Refused {
            what: "upload",
            status: begun.status.as_u16(),
            detail: "the response has no upload location".to_owned(),
        })?;
        let path = path_of(location);
        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{separator}digest={digest}");
        self.send(what, Method::PUT, &path, Some(("application/octet-stream", bytes))).await?;
        Ok(())
    }

    async fn send(
        &self,
        what: &'static str,
        method: Method,
        path: &str,
        body: Option<(&str, Bytes)>,
    ) -> Result<dhow_client::Response, PushError> {
        let response = self.request(what, method, path, body).await?;
        match response.status {
            StatusCode::OK | StatusCode::CREATED | StatusCode::ACCEPTED | StatusCode::NO_CONTENT => Ok(response),
            status => Err(PushError::Refused { what, status: status.as_u16(), detail: message_of(&response.body) }),
        }
    }

    async fn request(
        &self,
        what: &'static str,
        method: Method,
        path: &str,
        body: Option<(&str, Bytes)>,
    ) -> Result<dhow_client::Response, PushError> {
        let sent = self.client.request(method, path, "*/*", body).await;
        sent.map_err(|error| PushError::Unreachable { what, detail: chain(&error) })
    }
}

/// The message of the API server's `Status` or of the registry's error; otherwise the start of the body.
fn message_of(body: &[u8]) -> String {
    let tree: Value = serde_json::from_slice(body).unwrap_or_default();
    match tree["message"].as_str().or(tree["errors"][0]["message"].as_str()) {
        Some(message) => message.to_owned(),
        None => String::from_utf8_lossy(&body[..body.len().min(300)]).trim().to_owned(),
    }
}

/// A `Location` is a path or a whole address; the client wants the path.
fn path_of(location: &str) -> &str {
    let Some((_, rest)) = location.split_once("://") else { return location };
    rest.find('/').map_or("/", |at| &rest[at..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_told_from_other_files() {
        assert_eq!(system(b"\0asm\x01\0\0\0").unwrap(), "wasip1");
        assert_eq!(system(b"\0asm\x0d\0\x01\0").unwrap(), "wasip2");
        assert!(system(b"\x7fELF").is_err());
        assert!(system(b"\0asm").is_err());
    }

    #[test]
    fn locations_are_paths_or_addresses() {
        for (location, path) in [("/v2/x?y", "/v2/x?y"), ("https://h:1/v2/x", "/v2/x"), ("https://h", "/")] {
            assert_eq!(path_of(location), path);
        }
    }
}
