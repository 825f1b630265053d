//! OCI image of a plugin, as an archive in the OCI image layout.
//!
//! The image has one layer with the files of the plugin, and no program. Container runtimes refuse images for other
//! processors, so an index has a manifest with this layer for each architecture.

use std::io::{self, Write};

use dunlin_config::Sha256Digest;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// Name of the component in the root directory of an image.
pub const COMPONENT_FILE: &str = "plugin.wasm";
/// Name of the optional test cases in the root directory of an image, and next to a component.
pub const CASES_FILE: &str = "cases.jsonl";
/// Maximum size of a component that a broker loads.
pub const MAX_COMPONENT_BYTES: u64 = 64 << 20;
/// Maximum size of the test cases that a broker loads.
pub const MAX_CASES_BYTES: u64 = 16 << 20;

/// Architectures of Linux that container runtimes support. Without a variant, `arm` means ARMv7.
const ARCHITECTURES: [&str; 6] = ["amd64", "arm", "arm64", "ppc64le", "riscv64", "s390x"];
const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
/// Number of digits of the digest that make up the tag.
const TAG_DIGITS: usize = 12;

/// Image of a plugin. Its digest depends only on the component and the test cases.
pub struct Image {
    blobs: Blobs,
    /// Digest of the index.
    digest: Sha256Digest,
    /// Descriptor of the index.
    descriptor: Value,
}

impl Image {
    /// Creates the image with these files.
    ///
    /// # Errors
    /// The compression fails.
    pub fn new(component: &[u8], cases: Option<&str>) -> io::Result<Self> {
        let mut files = vec![(COMPONENT_FILE, component)];
        files.extend(cases.map(|text| (CASES_FILE, text.as_bytes())));
        let layer = tar_archive(&files)?;
        let rootfs =
            json!({ "diff_ids": [format!("sha256:{}", sha256(&layer))], "type": "layers" });
        // Tools compress an uncompressed layer when they push it, which would change the digest.
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&layer)?;

        let mut blobs = Blobs::default();
        let layer = blobs.add(LAYER_TYPE, encoder.finish()?);
        let manifests = ARCHITECTURES.map(|name| add_manifest(&mut blobs, name, &rootfs, &layer));
        let index = index_of(&manifests);
        Ok(Image {
            digest: sha256(&index),
            descriptor: blobs.add(INDEX_TYPE, index),
            blobs,
        })
    }

    /// Returns the name of the image in a repository, with its digest.
    pub fn reference(&self, repository: &str) -> String {
        format!("{repository}@sha256:{}", self.digest)
    }

    /// Returns a tag for only this version, because registries may delete images that have lost their tag.
    pub fn tag(&self) -> String {
        self.digest.to_string()[..TAG_DIGITS].to_owned()
    }

    /// Returns the archive, which `ctr images import` stores as [`reference`](Self::reference).
    ///
    /// # Errors
    /// A path doesn't fit into the archive.
    pub fn archive(&self, repository: &str) -> io::Result<Vec<u8>> {
        let mut descriptor = self.descriptor.clone();
        descriptor["annotations"] = json!({
            "io.containerd.image.name": self.reference(repository),
            "org.opencontainers.image.ref.name": self.tag(),
        });
        let index = index_of(&[descriptor]);
        let mut files = vec![
            ("oci-layout", r#"{"imageLayoutVersion":"1.0.0"}"#.as_bytes()),
            ("index.json", index.as_slice()),
        ];
        for (path, content) in &self.blobs.0 {
            files.push((path.as_str(), content.as_slice()));
        }
        tar_archive(&files)
    }
}

/// Blobs of an image, each with its path in the archive.
#[derive(Default)]
struct Blobs(Vec<(String, Vec<u8>)>);

impl Blobs {
    /// Adds a blob, and returns its descriptor.
    fn add(&mut self, media_type: &str, content: Vec<u8>) -> Value {
        let digest = sha256(&content);
        let size = content.len();
        self.0.push((format!("blobs/sha256/{digest}"), content));
        json!({ "digest": format!("sha256:{digest}"), "mediaType": media_type, "size": size })
    }
}

/// Adds the configuration and the manifest for one architecture. Returns the descriptor of the manifest.
fn add_manifest(blobs: &mut Blobs, architecture: &str, rootfs: &Value, layer: &Value) -> Value {
    let config = json!({
        "architecture": architecture,
        "config": { "User": "65532:65532" },
        "os": "linux",
        "rootfs": rootfs,
    });
    let config = blobs.add(CONFIG_TYPE, config.to_string().into_bytes());
    let manifest = json!({
        "config": config,
        "layers": [layer],
        "mediaType": MANIFEST_TYPE,
        "schemaVersion": 2,
    });
    let mut descriptor = blobs.add(MANIFEST_TYPE, manifest.to_string().into_bytes());
    descriptor["platform"] = json!({ "architecture": architecture, "os": "linux" });
    descriptor
}

/// Returns an archive of files that all users may read. It has no times or owners, so equal files give equal bytes.
fn tar_archive(files: &[(&str, &[u8])]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for &(path, content) in files {
        let mut header = tar::Header::new_ustar();
        header.set_path(path)?;
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_cksum();
        // Spells the checksum like GNU tar, with six digits, NUL and a space. The digests of all images depend on it.
        let checksum = &mut header.as_old_mut().cksum;
        checksum.rotate_left(1);
        checksum[7] = b' ';
        archive.append(&header, content)?;
    }
    archive.into_inner()
}

fn index_of(manifests: &[Value]) -> Vec<u8> {
    let index = json!({ "manifests": manifests, "mediaType": INDEX_TYPE, "schemaVersion": 2 });
    index.to_string().into_bytes()
}

fn sha256(bytes: &[u8]) -> Sha256Digest {
    Sha256Digest(Sha256::digest(bytes).into())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::process::Command;

    use super::*;

    const REPOSITORY: &str = "registry.example/auth";

    /// Extracts an archive with the system's `tar`.
    fn extract(archive: &[u8]) -> tempfile::TempDir {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("archive");
        fs::write(&file, archive).expect("written");
        let mut tar = Command::new("tar");
        tar.args(["-xf", "archive"]).current_dir(directory.path());
        assert!(tar.status().expect("tar is installed").success());
        fs::remove_file(file).expect("removed");
        directory
    }

    /// Returns the blob that a descriptor refers to, and checks its size and digest.
    fn blob(root: &Path, descriptor: &Value) -> Vec<u8> {
        let digest = descriptor["digest"].as_str().expect("a digest");
        let bytes = fs::read(root.join("blobs").join(digest.replace(':', "/"))).expect("a blob");
        assert_eq!(digest, format!("sha256:{}", sha256(&bytes)));
        assert_eq!(descriptor["size"], bytes.len());
        bytes
    }

    fn parse(bytes: &[u8]) -> Value {
        serde_json::from_slice(bytes).expect("JSON")
    }

    #[test]
    fn each_architecture_gets_the_files_through_the_digest() {
        // The component fills its blocks exactly.
        let component = [7; 1024];
        for cases in [Some("{}\n"), None] {
            let image = Image::new(&component, cases).expect("an image");
            let extracted = extract(&image.archive(REPOSITORY).expect("an archive"));
            let root = extracted.path();
            let layout = parse(&fs::read(root.join("index.json")).expect("an index"));
            let named = &layout["manifests"][0];
            let reference = format!("{REPOSITORY}@{}", named["digest"].as_str().expect("text"));
            assert_eq!(image.reference(REPOSITORY), reference);
            assert_eq!(named["annotations"]["io.containerd.image.name"], reference);

            let index = parse(&blob(root, named));
            for (number, architecture) in ARCHITECTURES.into_iter().enumerate() {
                let descriptor = &index["manifests"][number];
                assert_eq!(descriptor["platform"]["architecture"], architecture);
                let manifest = parse(&blob(root, descriptor));
                let config = parse(&blob(root, &manifest["config"]));
                assert_eq!(config["architecture"], architecture);

                let mut decoder = flate2::write::GzDecoder::new(Vec::new());
                let packed = blob(root, &manifest["layers"][0]);
                decoder.write_all(&packed).expect("gzip");
                let layer = decoder.finish().expect("complete");
                let diff_id = format!("sha256:{}", sha256(&layer));
                assert_eq!(config["rootfs"]["diff_ids"], json!([diff_id]));
                let files = extract(&layer);
                let read = |name| fs::read(files.path().join(name)).ok();
                assert_eq!(read(COMPONENT_FILE), Some(component.to_vec()));
                assert_eq!(read(CASES_FILE).as_deref(), cases.map(str::as_bytes));
            }
        }
    }

    #[test]
    fn the_digest_depends_only_on_the_files() {
        let tag = |component: &str, cases| {
            let image = Image::new(component.as_bytes(), cases);
            image.expect("an image").tag()
        };
        // The value is the same on all machines. It may only change with the compression of a new version of flate2.
        assert_eq!(tag("code", Some("{}\n")), "a20db94a164e");
        assert_ne!(tag("code", Some("{}\n")), tag("other", Some("{}\n")));
        assert_ne!(tag("code", Some("{}\n")), tag("code", None));
    }
}
