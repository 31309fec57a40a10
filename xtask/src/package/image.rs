//! Container images: one archive with the program and its licences, in the format of the Open Container Initiative
//! (OCI). `podman load` and `docker load` read it.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};

use super::{
    Processor,
    files::{DOCUMENTS, LICENCES},
    gzip, new_folder, tar, write,
};
use crate::shell::{self, Result, step_quietly};

/// The user of the program. Its data belongs to it.
const USER: &str = "65532";
/// The ports of `docs/reference/servers.md`.
const PORTS: [&str; 8] =
    ["8300/tcp", "8301/tcp", "8301/udp", "8302/tcp", "8302/udp", "8500/tcp", "8600/tcp", "8600/udp"];

/// Writes the image `to` with the program in the folder `files`. `work` is for temporary files.
pub fn write_image(processor: Processor, files: &Path, to: &Path, work: &Path) -> Result<()> {
    // The image's only layer. Its folders are what the program needs: for settings, data and unnamed files.
    let root = work.join("layer");
    for folder in ["etc/lictor", "var/lib/lictor", "tmp"] {
        new_folder(&root.join(folder))?;
    }
    let program = root.join("usr/bin");
    new_folder(&program)?;
    super::copy(&files.join("usr/bin/lictor"), &program)?;
    for name in LICENCES {
        super::copy(&files.join(DOCUMENTS).join(name), &root.join(DOCUMENTS))?;
    }
    let layer = work.join("layer.tar");
    step_quietly("layer", tar(&layer, &root).args(["etc", "usr"]))?;
    let mut own = tar(&layer, &root);
    own.args([&format!("--owner={USER}"), &format!("--group={USER}"), "--mode=0700"]);
    step_quietly("folders", own.args(["tmp", "var/lib/lictor"]))?;
    let content = digest(&layer)?;
    gzip(&layer)?;

    let image = work.join("image");
    new_folder(&image.join("blobs/sha256"))?;
    let layer = add(&image, &work.join("layer.tar.gz"), "application/vnd.oci.image.layer.v1.tar+gzip")?;
    let ports: serde_json::Map<String, Value> = PORTS.iter().map(|port| ((*port).to_owned(), json!({}))).collect();
    let (architecture, variant) = processor.container;
    let mut config = json!({
        "architecture": architecture,
        "os": "linux",
        "config": {
            "User": USER,
            "ExposedPorts": ports,
            "Entrypoint": ["/usr/bin/lictor"],
            // As in Consul's image.
            "Cmd": ["agent", "-dev", "-client=0.0.0.0"],
            "Volumes": { "/var/lib/lictor": {} },
        },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{content}")] },
    });
    if let Some(variant) = variant {
        config["variant"] = variant.into();
    }
    let config = add_json(&image, work, &config, "application/vnd.oci.image.config.v1+json")?;
    let manifest = json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer] });
    let mut manifest = add_json(&image, work, &manifest, MANIFEST)?;
    manifest["annotations"] = json!({ "org.opencontainers.image.ref.name": "lictor:latest" });
    write(&image.join("index.json"), &json!({ "schemaVersion": 2, "manifests": [manifest] }).to_string())?;
    write(&image.join("oci-layout"), r#"{"imageLayoutVersion": "1.0.0"}"#)?;
    step_quietly("container image", tar(to, &image).args(["oci-layout", "index.json", "blobs"]))
}

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// Adds a file to the image, and returns how others refer to it.
fn add(image: &Path, file: &Path, kind: &str) -> Result<Value> {
    let digest = digest(file)?;
    let to = image.join("blobs/sha256").join(&digest);
    let size = fs::copy(file, &to).map_err(|error| format!("cannot write {}: {error}", to.display()))?;
    Ok(json!({ "mediaType": kind, "digest": format!("sha256:{digest}"), "size": size }))
}

fn add_json(image: &Path, work: &Path, content: &Value, kind: &str) -> Result<Value> {
    let file = work.join("part.json");
    write(&file, &content.to_string())?;
    add(image, &file, kind)
}

fn digest(file: &Path) -> Result<String> {
    let sum = shell::output(Command::new("sha256sum").arg(file)).unwrap_or_default();
    let digest = sum.split_whitespace().next().ok_or("sha256sum is needed for container images, and failed")?;
    Ok(digest.to_owned())
}
