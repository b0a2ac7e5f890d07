//! Pushes release folders and installs binaries from them.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_image::Store;
use dhow_image::release::{Build, Release, ReleaseKey, Variant, fetch};
use lzma_rust2::{XzOptions, XzWriter};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING as P256, EcdsaKeyPair, KeyPair as _};

use crate::cluster::registry;

const ARCHIVE: &str = "dhow-agent-1.0.0-rc.1-aarch64-linux.tar.xz";
const BINARY: &str = "dhow-agent-1.0.0-rc.1-aarch64-linux/dhow";

fn build() -> Build {
    Build { version: "1.0.0-rc.1".to_owned(), variant: Variant::Small, architecture: "aarch64".to_owned() }
}

fn key_pair() -> (EcdsaKeyPair, ReleaseKey) {
    let random = SystemRandom::new();
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(&P256, &random).unwrap();
    let pair = EcdsaKeyPair::from_pkcs8(&P256, pkcs8.as_ref(), &random).unwrap();
    let header = STANDARD.decode("MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgA=").unwrap();
    let body = STANDARD.encode([header.as_slice(), pair.public_key().as_ref()].concat());
    let pem = format!("-----BEGIN PUBLIC KEY-----\n{body}\n-----END PUBLIC KEY-----\n");
    (pair, ReleaseKey::from_pem(pem.as_bytes()).unwrap())
}

fn elf(machine: u8) -> Vec<u8> {
    [&b"\x7fELF"[..], &[0; 14], &[machine, 0], vec![7; 70_000].as_slice()].concat()
}

/// An archive whose header claims `size` bytes.
fn archive(path: &str, content: &[u8], size: u64, dictionary_mib: u32) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    let mut tar = tar::Builder::new(Vec::new());
    tar.append_data(&mut header, path, content).unwrap();
    let mut options = XzOptions::with_preset(0);
    options.lzma_options.dict_size = dictionary_mib << 20;
    let mut xz = XzWriter::new(Vec::new(), options).unwrap();
    xz.write_all(&tar.into_inner().unwrap()).unwrap();
    xz.finish().unwrap()
}

fn folder(root: &Path, signer: &EcdsaKeyPair, files: &[(&str, &[u8])]) -> PathBuf {
    let dir = root.join("release");
    fs::create_dir_all(&dir).unwrap();
    let mut sums = Vec::new();
    for (name, bytes) in files {
        fs::write(dir.join(name), bytes).unwrap();
        writeln!(sums, "{}  {name}", dhow_files::sha256(&dir.join(name)).unwrap()).unwrap();
    }
    fs::write(dir.join("SHA256SUMS.sig"), signer.sign(&SystemRandom::new(), &sums).unwrap()).unwrap();
    fs::write(dir.join("SHA256SUMS"), sums).unwrap();
    dir
}

#[tokio::test]
async fn only_a_signed_and_intact_release_is_installed() {
    let root = tempfile::tempdir().unwrap();
    let (client, serving) = registry(&root.path().join("registry")).await;
    let store = Store::open(root.path().join("images")).unwrap();
    let ((signer, key), (stranger, _)) = (key_pair(), key_pair());
    let (keys, build, bin) = ([key_pair().1, key], build(), root.path().join("bin"));
    let (to, binary) = (bin.join("dhow"), elf(183));
    let files_in = |dir: &Path| fs::read_dir(dir).into_iter().flatten().count();

    let error = fetch(&store, &client, &keys, &build, &to).await.unwrap_err();
    assert_eq!((error.reason(), error.is_transient()), ("ReleaseNotFound", true));

    let size = binary.len() as u64;
    let good = archive(BINARY, &binary, size, 16);
    for (signer, name, bytes, reason, text) in [
        (&stranger, ARCHIVE, good.clone(), "BadSignature", "matches no update key"),
        (&signer, "dhow-1.0.0-rc.1-aarch64-linux.tar.xz", good.clone(), "WrongArchitecture", "has no `dhow-agent-"),
        (&signer, ARCHIVE, archive(BINARY, &elf(62), size, 1), "WrongArchitecture", "ELF machine 62"),
        (&signer, ARCHIVE, archive("other/dhow", &binary, size, 1), "BadRelease", "has no file"),
        (&signer, ARCHIVE, archive(BINARY, &binary, 2 * size, 1), "BadRelease", "unpacking it failed"),
        (&signer, ARCHIVE, archive(BINARY, &binary, 2 << 30, 1), "BadRelease", "the limit is"),
        (&signer, ARCHIVE, archive(BINARY, &binary, size, 24), "BadRelease", "dictionary"),
        (&signer, ARCHIVE, b"this is not an archive".to_vec(), "BadRelease", "unpacking it failed"),
    ] {
        Release::read(&folder(root.path(), signer, &[(name, &bytes)])).unwrap().push(&client).await.unwrap();
        let error = fetch(&store, &client, &keys, &build, &to).await.unwrap_err();
        assert_eq!((error.reason(), error.is_transient()), (reason, false), "{error}");
        assert!(error.to_string().contains(text), "{error}");
        assert_eq!((files_in(&bin), files_in(&store.downloads().0)), (0, 0), "{error}");
    }

    Release::read(&folder(root.path(), &signer, &[(ARCHIVE, &good)])).unwrap().push(&client).await.unwrap();
    assert_eq!(fetch(&store, &client, &[], &build, &to).await.unwrap_err().reason(), "BadSignature");
    let fetched = fetch(&store, &client, &keys, &build, &to).await.unwrap();
    assert_eq!((fetched.archive_bytes, fetched.sha256), (good.len() as u64, dhow_files::sha256(&to).unwrap()));
    assert_eq!(fs::read(&to).unwrap(), binary);
    assert_eq!(fs::metadata(&to).unwrap().permissions().mode() & 0o777, 0o755);

    // A signed release cannot pass for another version under a different tag.
    let tags = root.path().join("registry/repositories/kube-system/dhow-release/_tags");
    fs::copy(tags.join(&build.version), tags.join("2.0.0")).unwrap();
    let other = Build { version: "2.0.0".to_owned(), ..build.clone() };
    let error = fetch(&store, &client, &keys, &other, &to).await.unwrap_err();
    assert!(error.to_string().contains("has no `dhow-agent-2.0.0-"), "{error}");

    // Signed checksums do not cover another archive that has the same name.
    let (path, mut manifests) = ("/v2/kube-system/dhow-release/manifests/1.0.0-rc.1", Vec::new());
    for (signer, bytes) in [(&signer, good), (&stranger, archive(BINARY, &binary[..100], 100, 1))] {
        Release::read(&folder(root.path(), signer, &[(ARCHIVE, &bytes)])).unwrap().push(&client).await.unwrap();
        manifests.push(client.get(path).await.unwrap());
    }
    manifests[0]["layers"][2] = manifests[1]["layers"][2].clone();
    let mixed = Some(("application/vnd.oci.image.manifest.v1+json", manifests[0].to_string().into()));
    assert_eq!(client.request(http::Method::PUT, path, "*/*", mixed).await.unwrap().status, 201);
    let error = fetch(&store, &client, &keys, &build, &to).await.unwrap_err();
    assert!(error.to_string().contains(&format!("has no `{ARCHIVE}`")), "{error}");
    serving.abort();
}

#[test]
fn a_release_folder_is_checked_before_it_is_pushed() {
    let (root, (signer, _)) = (tempfile::tempdir().unwrap(), key_pair());
    let other = "dhow-2.0.0-x86_64-linux.tar.xz";
    let dir = folder(root.path(), &signer, &[(ARCHIVE, b"a"), (other, b"b"), ("install.sh", b"c")]);
    let fails_with = |text: &str| {
        let error = Release::read(&dir).err().unwrap().to_string();
        assert!(error.contains(text), "{error}");
    };
    fails_with("mixes versions");
    fs::remove_file(dir.join(other)).unwrap();
    assert_eq!(Release::read(&dir).unwrap().builds().collect::<Vec<_>>(), [(&build(), 1)]);
    fs::write(dir.join(ARCHIVE), "damaged").unwrap();
    fails_with("does not match");
    fs::remove_file(dir.join(ARCHIVE)).unwrap();
    fails_with("it has no `dhow");
    fs::write(dir.join("SHA256SUMS"), "<html>").unwrap();
    fails_with("line 1 is not in the format");
}
