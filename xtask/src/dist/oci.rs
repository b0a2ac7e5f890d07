//! The OCI image for all architectures, as one archive for Docker, Podman, skopeo and containerd. It has no base image,
//! only the binary, the CA certificates and any shared libraries.

use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::{Value as Tree, json};

use super::binary::Arch;
use super::pack::{Effort, Entry, digest, gzip, tar};
use super::{VERSION, list, read};

/// The user and group. They are numeric, so that a kubelet can check `runAsNonRoot`.
const USER: u64 = 65532;

/// Not the machine's bundle, which may include the private CAs of the release's builder.
const PUBLIC_AUTHORITIES: &str = "/usr/share/ca-certificates/mozilla";

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

#[derive(Default)]
pub(super) struct Image {
    authorities: Vec<u8>,
    files: Vec<Entry>,
    manifests: Vec<Tree>,
    /// The same images for Docker's classic store, which knows no index.
    docker: Vec<Tree>,
}

impl Image {
    pub(super) fn new(authorities: Vec<u8>) -> Self {
        Self { authorities, ..Self::default() }
    }

    pub(super) fn add(
        &mut self,
        arch: Arch,
        binary: Vec<u8>,
        libraries: Vec<Entry>,
        effort: Effort,
    ) -> anyhow::Result<()> {
        let mut files = vec![
            Entry::program("usr/bin/dhow", binary),
            Entry::file("etc/ssl/certs/ca-certificates.crt", self.authorities.clone()),
            Entry::directory("data", 0o755, USER),
            Entry::directory("tmp", 0o1777, 0),
        ];
        files.extend(libraries);
        let (layer, architecture) = (tar(&files)?, arch.debian_name());
        let config = json!({
            "architecture": architecture, "os": "linux",
            "config": {
                "User": format!("{USER}:{USER}"), "Env": ["PATH=/usr/bin", "HOME=/data"],
                "Entrypoint": ["/usr/bin/dhow"], "Cmd": ["up", "--data-dir", "/data", "--bind", "0.0.0.0:6443"],
                "ExposedPorts": {"6443/tcp": {}, "6443/udp": {}}, "Volumes": {"/data": {}},
            },
            "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", digest(&layer))]},
        });
        let config = self.blob("application/vnd.oci.image.config.v1+json", text(&config));
        let layer = self.blob("application/vnd.oci.image.layer.v1.tar+gzip", gzip(&layer, effort)?);
        let mut tags = Vec::from_iter(self.docker.is_empty().then(|| format!("dhow:{VERSION}")));
        tags.push(format!("dhow:{VERSION}-{architecture}"));
        self.docker.push(json!({"Config": path_of(&config), "RepoTags": tags, "Layers": [path_of(&layer)]}));
        let manifest = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer]});
        let mut manifest = self.blob(MANIFEST, text(&manifest));
        manifest["platform"] = json!({"architecture": architecture, "os": "linux"});
        self.manifests.push(manifest);
        Ok(())
    }

    /// Returns the archive.
    pub(super) fn finish(mut self) -> anyhow::Result<Vec<u8>> {
        let index = |manifests: &[Tree]| text(&json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests}));
        // Tools take each entry of `index.json` for a separate image, so the platforms need an index of their own.
        let mut image = self.blob(INDEX, index(&self.manifests));
        // containerd, and Docker on top of it, find an image by its full name only.
        image["annotations"] = json!({
            "org.opencontainers.image.ref.name": VERSION,
            "io.containerd.image.name": format!("docker.io/library/dhow:{VERSION}"),
        });
        self.files.extend([
            Entry::file("oci-layout", text(&json!({"imageLayoutVersion": "1.0.0"}))),
            Entry::file("index.json", index(&[image])),
            Entry::file("manifest.json", text(&json!(self.docker))),
        ]);
        tar(&self.files)
    }

    /// Stores a blob, and returns its descriptor.
    fn blob(&mut self, media_type: &str, bytes: Vec<u8>) -> Tree {
        let digest = format!("sha256:{}", digest(&bytes));
        let descriptor = json!({"mediaType": media_type, "digest": digest, "size": bytes.len()});
        self.files.push(Entry::file(path_of(&descriptor), bytes));
        descriptor
    }
}

/// Returns the CA certificates without which the image could reach no public registry.
pub(super) fn authorities(file: Option<&Path>) -> anyhow::Result<Vec<u8>> {
    let source = file.unwrap_or(Path::new(PUBLIC_AUTHORITIES));
    let bundle = if file.is_some() {
        read(source)?
    } else {
        let names = list(source).context("the image needs Debian's package ca-certificates, or `--ca-file`")?;
        names.iter().map(|name| read(&source.join(name))).collect::<anyhow::Result<Vec<_>>>()?.join(&b'\n')
    };
    let pem = String::from_utf8_lossy(&bundle);
    let is_bundle = pem.contains("BEGIN CERTIFICATE") && !pem.contains("PRIVATE KEY");
    ensure!(is_bundle, "`{}` must hold certificates in PEM format, and no private key", source.display());
    Ok(bundle)
}

fn path_of(descriptor: &Tree) -> String {
    format!("blobs/{}", descriptor["digest"].as_str().expect("a descriptor has a digest").replace(':', "/"))
}

fn text(tree: &Tree) -> Vec<u8> {
    tree.to_string().into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::io::Read as _;

    #[test]
    fn every_digest_names_a_blob() {
        let mut image = Image::new(b"roots".to_vec());
        for arch in Arch::ALL {
            image.add(arch, arch.name().into(), Vec::new(), Effort::Fast).unwrap();
        }
        let bytes = image.finish().unwrap();
        let mut files = BTreeMap::new();
        for entry in ::tar::Archive::new(&bytes[..]).entries().unwrap() {
            let mut entry = entry.unwrap();
            let (path, mut bytes) = (entry.path().unwrap().display().to_string(), Vec::new());
            entry.read_to_end(&mut bytes).unwrap();
            files.insert(path, bytes);
        }
        let read = |path: &str| serde_json::from_slice::<Tree>(&files[path]).unwrap();
        let blob = |descriptor: &Tree| {
            let digest = descriptor["digest"].as_str().unwrap().replace("sha256:", "");
            let path = format!("blobs/sha256/{digest}");
            assert_eq!(
                (files[&path].len() as u64, super::digest(&files[&path])),
                (descriptor["size"].as_u64().unwrap(), digest)
            );
            path
        };
        let index = read(&blob(&read("index.json")["manifests"][0]));
        let docker = read("manifest.json");
        let full_name = &read("index.json")["manifests"][0]["annotations"]["io.containerd.image.name"];
        assert_eq!(*full_name, format!("docker.io/library/{}", docker[0]["RepoTags"][0].as_str().unwrap()));
        for (at, architecture) in ["amd64", "arm64"].into_iter().enumerate() {
            assert_eq!(index["manifests"][at]["platform"]["architecture"], architecture);
            let manifest = read(&blob(&index["manifests"][at]));
            let (config, layer) = (blob(&manifest["config"]), blob(&manifest["layers"][0]));
            assert_eq!(docker[at]["Config"], config);
            assert_eq!(docker[at]["Layers"][0], layer);
            assert_eq!(read(&config)["config"]["User"], "65532:65532");
            let mut layer = ::tar::Archive::new(flate2::read::GzDecoder::new(&files[&layer][..]));
            let owned =
                layer.entries().unwrap().map(Result::unwrap).filter(|entry| entry.header().uid().unwrap() == USER);
            assert_eq!(owned.map(|entry| entry.path().unwrap().into_owned()).collect::<Vec<_>>(), [Path::new("data")]);
        }
    }
}
