//! Manifests, indices and configurations of images, as the OCI image specification defines them.

use std::collections::BTreeMap;
use std::sync::Arc;

use dhow_runtime_contract::SpinComponent;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub(crate) const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// What is asked for when a manifest is fetched.
pub(crate) const MANIFEST_ACCEPT: &str = "application/vnd.oci.image.manifest.v1+json, \
     application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.v2+json, \
     application/vnd.docker.distribution.manifest.list.v2+json";
/// The configuration of a Wasm artifact, in the layout that the CNCF's working group agreed on.
pub(crate) const WASM_CONFIG: &str = "application/vnd.wasm.config.v0+json";
/// The layer of that layout.
pub(crate) const WASM_LAYER: &str = "application/wasm";
/// Layers that hold a bare program: the current layout, and those that tools used before it.
pub(crate) const WASM_LAYERS: [&str; 4] = [
    WASM_LAYER,
    SPIN_PROGRAM,
    "application/vnd.module.wasm.content.layer.v1+wasm",
    "application/vnd.bytecodealliance.wasm.component.layer.v0+wasm",
];
/// The configuration of an image of files.
pub(crate) const FILES_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
/// Its layers, as they are pushed here.
pub(crate) const FILES_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
pub(crate) const GZIP_LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
/// The annotation of a layer that holds all of one directory, except for the directories of other layers.
pub(crate) const DIRECTORY: &str = "dhow.dev/directory";
/// Maximum layers that are mounted, each with an open directory in every container. More are merged.
pub(crate) const MOUNTED_LAYERS_MAX: usize = 8;
/// Layers that are archives of files.
const ARCHIVES: [&str; 6] = [
    FILES_LAYER,
    GZIP_LAYER,
    "application/vnd.oci.image.layer.v1.tar+zstd",
    "application/vnd.docker.image.rootfs.diff.tar",
    "application/vnd.docker.image.rootfs.diff.tar.gzip",
    "application/vnd.docker.image.rootfs.diff.tar.zstd",
];
/// What a Spin application consists of: a layer, and in older images their configuration. Its components are layers, and
/// so are their files.
pub(crate) const SPIN_APPLICATION: &str = "application/vnd.fermyon.spin.application.v1+config";
pub(crate) const SPIN_PROGRAM: &str = "application/vnd.wasm.content.layer.v1+wasm";
pub(crate) const SPIN_FILE: &str = "application/vnd.wasm.content.layer.v1+data";
/// …or all files of a component, of which it has too many for a layer each.
pub(crate) const SPIN_ARCHIVE: &str = "application/vnd.wasm.content.bundle.v1.tar+gzip";
/// Layers that Spin makes at most before it takes archives; an image with more is refused.
pub(crate) const SPIN_LAYERS_MAX: usize = 500;
/// Layers that an image of files may have; one has as many as its Dockerfile has lines.
const LAYERS_MAX: usize = 127;
/// The largest manifest that is read, as the distribution specification suggests.
pub(crate) const MANIFEST_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    pub(crate) schema_version: u32,
    #[serde(default)]
    pub(crate) media_type: String,
    pub(crate) config: Descriptor,
    pub(crate) layers: Vec<Descriptor>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Index {
    pub(crate) manifests: Vec<IndexEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct IndexEntry {
    pub(crate) digest: String,
    #[serde(default)]
    pub(crate) artifact_type: String,
    #[serde(default)]
    pub(crate) platform: Platform,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Platform {
    pub(crate) architecture: String,
    pub(crate) os: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    pub(crate) media_type: String,
    pub(crate) digest: String,
    pub(crate) size: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) annotations: BTreeMap<String, String>,
}

impl Descriptor {
    pub(crate) fn of(media_type: &str, bytes: &[u8]) -> Self {
        let digest = digest_of(bytes);
        let size = bytes.len() as u64;
        Self { media_type: media_type.to_owned(), digest, size, annotations: BTreeMap::new() }
    }

    pub(crate) fn is_compressed(&self) -> bool {
        ["gzip", "zstd", "xz"].iter().any(|suffix| self.media_type.ends_with(suffix))
    }
}

/// The configuration of a Wasm artifact.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WasmConfig {
    pub(crate) architecture: &'static str,
    pub(crate) os: &'static str,
    pub(crate) layer_digests: Vec<String>,
}

/// Where an image has its program.
#[derive(Debug)]
pub(crate) enum Content {
    /// One layer is the program.
    Bare(Descriptor),
    /// Layers are the programs of a Spin application.
    Spin {
        programs: Vec<Descriptor>,
        /// Says which program is asked what, and where it sees which file.
        application: Descriptor,
        /// Files, and archives of files.
        files: Vec<Descriptor>,
    },
    /// It is a file in the layers, which lie over each other in this order.
    Files(Vec<Descriptor>),
}

impl Manifest {
    /// Whether the configuration can say how the program starts. That of an artifact cannot, nor can an empty one.
    pub(crate) fn has_image_config(&self) -> bool {
        [FILES_CONFIG, DOCKER_CONFIG].contains(&self.config.media_type.as_str()) && self.config.size > "{}".len() as u64
    }

    /// Finds the program; an error says what the image holds instead.
    pub(crate) fn content(&self) -> Result<Content, String> {
        let layers = |kinds: &[&str]| -> Vec<Descriptor> {
            self.layers.iter().filter(|layer| kinds.contains(&layer.media_type.as_str())).cloned().collect()
        };
        let bare = layers(&WASM_LAYERS);
        let application = [&self.config].into_iter().chain(&self.layers).find(|it| it.media_type == SPIN_APPLICATION);
        match (bare.as_slice(), application) {
            ([], _) => {}
            (_, Some(_)) if self.layers.len() > SPIN_LAYERS_MAX => {
                return Err(format!("it has {} layers; the limit is {SPIN_LAYERS_MAX}", self.layers.len()));
            }
            (programs, Some(application)) => {
                let programs = programs.to_vec();
                let application = application.clone();
                return Ok(Content::Spin { programs, application, files: layers(&[SPIN_FILE, SPIN_ARCHIVE]) });
            }
            ([program], None) => return Ok(Content::Bare(program.clone())),
            (many, None) => return Err(format!("it has {} programs; compose them into one", many.len())),
        }
        let files = layers(&ARCHIVES);
        let mut found: Vec<_> = self.layers.iter().map(|layer| format!("`{}`", layer.media_type)).collect();
        found.dedup();
        match files.len() {
            0 => Err(format!("its layers are {}", found.join(", "))),
            n if n > LAYERS_MAX => Err(format!("it has {n} layers; the limit is {LAYERS_MAX}")),
            n if n < self.layers.len() => {
                Err(format!("some of its layers have unsupported types: {}", found.join(", ")))
            }
            _ => Ok(Content::Files(files)),
        }
    }
}

impl Index {
    /// The manifest to take: one for WebAssembly, the newest WASI first; else any that is for some platform.
    pub(crate) fn choose(&self) -> Option<&IndexEntry> {
        let rank = |entry: &&IndexEntry| match (entry.platform.architecture.as_str(), entry.platform.os.as_str()) {
            ("wasm", "wasip2") => 0,
            ("wasm", "wasi" | "wasip1") => 1,
            ("wasm", _) => 2,
            // What builders attach to an image: where it comes from, what is in it.
            ("unknown", _) | (_, "unknown") => 4,
            _ => 3,
        };
        self.manifests.iter().min_by_key(rank).filter(|entry| rank(entry) < 4)
    }
}

/// What an image of files says about how it is started.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ImageConfig {
    config: Option<Start>,
    /// Absent in images that only tools for WebAssembly have made.
    rootfs: RootFs,
}

#[derive(Debug, Default, Deserialize)]
struct RootFs {
    /// The digests of the unpacked layers.
    #[serde(default)]
    diff_ids: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Start {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    working_dir: String,
}

/// How an image wants to be started where its Pod does not say.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Defaults {
    /// The arguments behind the program that belong to it whatever the Pod's `args` are.
    pub entrypoint: Vec<String>,
    /// The function to call, if the image names its program as `FILE#FUNCTION`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub function: Option<String>,
    /// The arguments behind those, which the Pod's `args` replace.
    pub args: Vec<String>,
    /// The environment, under that of the Pod.
    pub env: Vec<(String, String)>,
    /// The absolute path of the directory that it starts in.
    pub working_dir: Option<String>,
    /// The public routes of a Spin component. Records from earlier releases have these and no `spin`.
    pub routes: Vec<String>,
    /// The manifest's settings for it, if it is a component of a Spin application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spin: Option<Arc<SpinComponent>>,
}

impl ImageConfig {
    /// Compares what it says with the number of layers that its manifest names.
    pub(crate) fn check(&self, layers: usize) -> Result<(), String> {
        match self.rootfs.diff_ids.len() {
            own if own == 0 || own == layers => Ok(()),
            own => Err(format!("its manifest lists {layers} layers, but its configuration lists {own}")),
        }
    }

    /// The path of the program, if one is named, and what else it says.
    pub(crate) fn start(self) -> (Option<String>, Defaults) {
        let Start { entrypoint, cmd, env, working_dir } = self.config.unwrap_or_default();
        let mut entrypoint = entrypoint.unwrap_or_default();
        let mut args = cmd.unwrap_or_default();
        let first = if entrypoint.is_empty() { &mut args } else { &mut entrypoint };
        let mut program = (!first.is_empty()).then(|| first.remove(0));
        let function = program.as_mut().and_then(|path| {
            let function = path.split_off(path.find(".wasm#")? + ".wasm".len());
            Some(function["#".len()..].to_owned())
        });
        let program = program.map(|path| match path.strip_prefix('/') {
            Some(absolute) => clean(absolute),
            None => clean(&format!("{working_dir}/{path}")),
        });
        let env = env.unwrap_or_default();
        let env = env.iter().filter_map(|pair| pair.split_once('=')).map(|(k, v)| (k.to_owned(), v.to_owned()));
        let working_dir = (!working_dir.is_empty()).then(|| format!("/{}", clean(&working_dir)));
        (program, Defaults { entrypoint, function, args, env: env.collect(), working_dir, ..Defaults::default() })
    }
}

/// A path as archives have it: without a beginning `/`, and without `.` and `..`.
pub(crate) fn clean(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    parts.join("/")
}

/// `sha256:` and the hash in hexadecimal.
pub(crate) fn digest_of(bytes: &[u8]) -> String {
    hex_of(&Sha256::digest(bytes))
}

/// The same of a hash that is there already.
pub(crate) fn hex_of(hash: &[u8]) -> String {
    format!("sha256:{}", hex::encode(hash))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn content(config: &str, layers: &[&str]) -> String {
        let layers: Vec<_> = layers
            .iter()
            .enumerate()
            .map(|(n, t)| json!({"mediaType": t, "digest": n.to_string(), "size": 1}))
            .collect();
        let config = json!({"mediaType": config, "digest": "c", "size": 1});
        let manifest: Manifest =
            serde_json::from_value(json!({"schemaVersion": 2, "config": config, "layers": layers})).unwrap();
        match manifest.content() {
            Ok(Content::Bare(layer)) => format!("bare {}", layer.digest),
            Ok(Content::Spin { programs, application, files }) => {
                let list =
                    |layers: &[Descriptor]| layers.iter().map(|layer| format!(" {}", layer.digest)).collect::<String>();
                format!("spin{} as {} says, with{}", list(&programs), application.digest, list(&files))
            }
            Ok(Content::Files(layers)) => layers.iter().map(|layer| format!("file {} ", layer.digest)).collect(),
            Err(why) => why,
        }
    }

    #[test]
    fn the_program_is_found_in_every_form_that_tools_write() {
        const OCI: &str = "application/vnd.oci.image.config.v1+json";
        let spin = "application/vnd.wasm.content.layer.v1+wasm";
        for (config, layers, expected) in [
            (WASM_CONFIG, &[WASM_LAYER][..], "bare 0"),
            (OCI, &[SPIN_FILE, spin, SPIN_ARCHIVE, SPIN_APPLICATION], "spin 1 as 3 says, with 0 2"),
            (SPIN_APPLICATION, &[SPIN_FILE, spin], "spin 1 as c says, with 0"),
            (OCI, &[spin, SPIN_FILE, spin, SPIN_APPLICATION], "spin 0 2 as 3 says, with 1"),
            (SPIN_APPLICATION, &[spin, spin], "spin 0 1 as c says, with"),
            (OCI, &[WASM_LAYERS[3], WASM_LAYERS[3]], "it has 2 programs;"),
            (
                OCI,
                &[&[spin][..], &[SPIN_FILE; SPIN_LAYERS_MAX - 1], &[SPIN_APPLICATION]].concat(),
                "has 501 layers; the limit is 500",
            ),
            (OCI, &["application/vnd.bytecodealliance.wasm.component.layer.v0+wasm"], "bare 0"),
            (OCI, &[spin], "bare 0"),
            (
                "application/vnd.wasmcloud.actor.archive.config",
                &["application/vnd.module.wasm.content.layer.v1+wasm"],
                "bare 0",
            ),
            (OCI, &[ARCHIVES[1], ARCHIVES[3]], "file 0 file 1 "),
            (OCI, &[ARCHIVES[4], ARCHIVES[5]], "file 0 file 1 "),
            (
                OCI,
                &[ARCHIVES[4], "application/x"],
                "some of its layers have unsupported types: `application/vnd.docker",
            ),
            (
                OCI,
                &["application/vnd.wasmcloud.provider.archive.layer.v1+par"],
                "its layers are `application/vnd.wasmc",
            ),
            (OCI, &[], "its layers are"),
        ] {
            let found = content(config, layers);
            assert!(found.contains(expected), "{layers:?}: {found}");
        }
    }

    #[test]
    fn an_index_gives_wasm_then_anything_that_runs() {
        let choose = |platforms: &[(&str, &str)]| {
            let entry = |(n, (os, architecture)): (usize, &(&str, &str))| json!({"digest": n.to_string(), "platform": {"os": os, "architecture": architecture}});
            let entries: Vec<_> = platforms.iter().enumerate().map(entry).collect();
            let index: Index = serde_json::from_value(json!({"manifests": entries})).unwrap();
            index.choose().map(|entry| entry.digest.parse::<usize>().unwrap())
        };
        assert_eq!(choose(&[("linux", "amd64"), ("wasip1", "wasm"), ("wasip2", "wasm")]), Some(2));
        assert_eq!(choose(&[("linux", "amd64"), ("wasi", "wasm")]), Some(1));
        assert_eq!(choose(&[("unknown", "unknown"), ("linux", "arm64"), ("linux", "amd64")]), Some(1));
        assert_eq!(choose(&[("unknown", "unknown")]), None);
        assert_eq!(choose(&[]), None);
        let bare: Index = serde_json::from_value(json!({"manifests": [{"digest": "x"}]})).unwrap();
        assert_eq!(bare.choose().unwrap().digest, "x");
    }

    fn owned(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn the_entry_point_is_a_path_in_the_archive() {
        for (config, program, entrypoint, args) in [
            (json!({"Entrypoint": ["/app.wasm", "-v"], "Cmd": ["x"]}), Some("app.wasm"), &["-v"][..], &["x"][..]),
            (json!({"Cmd": ["app.wasm", "x"], "WorkingDir": "/srv/"}), Some("srv/app.wasm"), &[], &["x"]),
            (json!({"Entrypoint": ["../../a/./b.wasm"], "Cmd": null}), Some("a/b.wasm"), &[], &[]),
            (json!({}), None, &[], &[]),
            (json!(null), None, &[], &[]),
        ] {
            let config: ImageConfig = serde_json::from_value(json!({"config": config, "os": "wasi"})).unwrap();
            let (found, defaults) = config.start();
            assert_eq!(found.as_deref(), program);
            assert_eq!((&defaults.entrypoint[..], &defaults.args[..]), (&owned(entrypoint)[..], &owned(args)[..]));
        }
        let config = json!({"config": {"Entrypoint": ["/app.wasm#other"]}});
        let (program, defaults) = serde_json::from_value::<ImageConfig>(config).unwrap().start();
        assert_eq!((program.as_deref(), defaults.function.as_deref()), (Some("app.wasm"), Some("other")));
        for (diff_ids, layers, good) in [(0, 3, true), (3, 3, true), (2, 3, false)] {
            let config = json!({"rootfs": {"type": "layers", "diff_ids": vec!["sha256:0"; diff_ids]}});
            assert_eq!(serde_json::from_value::<ImageConfig>(config).unwrap().check(layers).is_ok(), good);
        }
        let config = json!({"config": {"Env": ["A=1=2", "B"], "WorkingDir": "srv/../app/"}});
        let defaults = serde_json::from_value::<ImageConfig>(config).unwrap().start().1;
        assert_eq!(defaults.env, [("A".to_owned(), "1=2".to_owned())]);
        assert_eq!(defaults.working_dir.as_deref(), Some("/app"));
    }
}
