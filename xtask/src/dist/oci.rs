//! The OCI image, as an archive for `docker load`, `podman load` and `skopeo`. It has no base image, only the binary,
//! its shared libraries and the CA certificates.

use super::pack::{Entry, gzip, tar};
use super::{Parts, VERSION};
use crate::docs;
use anyhow::Context as _;
use serde_json::{Value as Tree, json};
use sha2::{Digest as _, Sha256};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The authorities that nodes believe when they pull images.
const AUTHORITIES: &str = "etc/ssl/certs/ca-certificates.crt";

/// The archive.
pub(super) fn image(parts: &Parts, binary: &Path, machine: &str) -> anyhow::Result<Vec<u8>> {
    let mut files = vec![Entry::program("usr/bin/dhow", parts.binary.clone())];
    for library in libraries(&String::from_utf8_lossy(&docs::output(Command::new("ldd").arg(binary))?)) {
        let bytes = fs::read(&library).with_context(|| format!("reading `{library}`"))?;
        files.push(Entry::program(library.trim_start_matches('/'), bytes));
    }
    // A machine without them makes an image that pulls from registries with an authority of their own only.
    if let Ok(authorities) = fs::read(Path::new("/").join(AUTHORITIES)) {
        files.push(Entry::file(AUTHORITIES, authorities));
    }
    files.push(Entry::file("tmp/.keep", Vec::new()));
    layout(&tar(&files)?, super::deb::architecture(machine))
}

/// The paths in the answer of `ldd`: `libc.so.6 => /lib/libc.so.6 (0x…)`, and `/lib64/ld-linux.so.2 (0x…)`.
fn libraries(text: &str) -> Vec<String> {
    let path = |line: &str| {
        let (path, _) = line.trim().rsplit_once(" (0x")?;
        let path = path.rsplit_once("=> ").map_or(path, |(_, path)| path);
        path.starts_with('/').then(|| path.to_owned())
    };
    text.lines().filter_map(path).collect()
}

fn digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn layout(layer: &[u8], architecture: &str) -> anyhow::Result<Vec<u8>> {
    let name = format!("dhow:{VERSION}");
    let packed = gzip(layer)?;
    let config = json!({
        "architecture": architecture, "os": "linux",
        "config": {
            "Entrypoint": ["/usr/bin/dhow"], "Cmd": ["up", "--data-dir", "/data", "--bind", "0.0.0.0:6443"],
            "Env": ["PATH=/usr/bin", "HOME=/data"], "ExposedPorts": {"6443/tcp": {}, "6443/udp": {}}, "Volumes": {"/data": {}},
        },
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", digest(layer))]},
    })
    .to_string()
    .into_bytes();
    let described = |media_type: &str, bytes: &[u8]| json!({"mediaType": media_type, "digest": format!("sha256:{}", digest(bytes)), "size": bytes.len()});
    let manifest = json!({
        "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": described("application/vnd.oci.image.config.v1+json", &config),
        "layers": [described("application/vnd.oci.image.layer.v1.tar+gzip", &packed)],
    })
    .to_string()
    .into_bytes();
    let mut listed = described("application/vnd.oci.image.manifest.v1+json", &manifest);
    // containerd, and Docker on top of it, find an image by its full name only.
    listed["annotations"] = json!({
        "org.opencontainers.image.ref.name": VERSION, "io.containerd.image.name": format!("docker.io/library/{name}"),
    });
    let blob = |bytes: &[u8]| format!("blobs/sha256/{}", digest(bytes));
    // What `docker load` looked for before it knew OCI layouts.
    let docker = json!([{"Config": blob(&config), "RepoTags": [name], "Layers": [blob(&packed)]}]);
    let index =
        json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": [listed]});
    let text = |tree: Tree| tree.to_string().into_bytes();
    tar(&[
        Entry::file("oci-layout", text(json!({"imageLayoutVersion": "1.0.0"}))),
        Entry::file("index.json", text(index)),
        Entry::file("manifest.json", text(docker)),
        Entry::file(blob(&config), config),
        Entry::file(blob(&manifest), manifest),
        Entry::file(blob(&packed), packed),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::io::Read as _;

    #[test]
    fn libraries_are_found_in_both_forms() {
        let text = "\tlinux-vdso.so.1 (0x00007ffd)\n\tlibc.so.6 => /lib/x86_64-linux-gnu/libc.so.6 (0x00007f)\n\t/lib64/ld-linux-x86-64.so.2 (0x00007f)\n";
        assert_eq!(libraries(text), ["/lib/x86_64-linux-gnu/libc.so.6", "/lib64/ld-linux-x86-64.so.2"]);
        assert!(libraries("\tstatically linked\n").is_empty());
    }

    #[test]
    fn every_digest_names_a_blob() {
        let bytes = layout(&tar(&[Entry::file("a", b"b".to_vec())]).unwrap(), "amd64").unwrap();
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
        let manifest = read(&blob(&read("index.json")["manifests"][0]));
        let docker = read("manifest.json");
        let full_name = &read("index.json")["manifests"][0]["annotations"]["io.containerd.image.name"];
        assert_eq!(*full_name, format!("docker.io/library/{}", docker[0]["RepoTags"][0].as_str().unwrap()));
        assert_eq!(docker[0]["Config"], blob(&manifest["config"]));
        assert_eq!(docker[0]["Layers"][0], blob(&manifest["layers"][0]));
    }
}
