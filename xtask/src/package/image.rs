//! The container image: a tar archive of an OCI image layout.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{Contents, NAME, tool, write};
use crate::cargo::{output, root, run};

/// The directory of each layer, with the owner of its files.
///
/// HashiCorp's image runs as 100:1000 too. Its Dockerfile (`0.X/Dockerfile` of hashicorp/docker-consul) lets Alpine choose
/// the numbers; `server.securityContext` in `charts/consul/values.yaml` of hashicorp/consul-k8s states them.
const LAYERS: [(&str, (u32, u32)); 3] =
    [("base", (0, 0)), ("volumes", (100, 1000)), ("program", (0, 0))];

const MEDIA_TYPE_PREFIX: &str = "application/vnd.oci.image";
const MANIFEST: &str = "manifest.v1+json";
const BLOBS: &str = "layout/blobs/sha256";

pub(super) fn image(contents: &Contents, work: &Path) -> Result<String> {
    output(Command::new(&contents.binary).args(["_entrypoint", "version"]))
        .context("an image needs the container entry point of release 0.2.0 or later")?;
    run(tool("bash", work).arg(root().join("packaging/image/base.sh")))?;
    // A new volume gets the owner of the directory at which it is mounted.
    let volumes = ["data", "config", "backups", "tokens"].map(|it| format!("volumes/consul/{it}"));
    run(tool("install", work).args(["-d", BLOBS]).args(volumes))?;
    contents.stage_program(&work.join("program/usr"))?;

    let (mut layers, mut diff_ids) = (Vec::new(), Vec::new());
    for (directory, owner) in LAYERS {
        // An entry for the directory itself would change the owner of `/`.
        let entries = fs::read_dir(work.join(directory))?.map(|entry| Ok(entry?.file_name()));
        let mut entries = entries.collect::<Result<Vec<_>>>()?;
        entries.sort();
        run(contents.tar(work, "layer", owner).args(["--directory", directory]).args(entries))?;
        diff_ids.push(format!("sha256:{}", sha256(work, "layer")?));
        layers.push(add_blob(work, &contents.gzip(work, "layer")?, "layer.v1.tar+gzip")?);
    }
    let config = json!({
        "architecture": contents.target.architecture,
        "os": "linux",
        "config": serde_json::from_str::<Value>(&contents.template("image/config.json")?)?,
        "rootfs": {"type": "layers", "diff_ids": diff_ids},
    });
    write_index(work, &config, &layers, &contents.version)?;

    let file = format!("{NAME}-{}-{}.oci.tar", contents.version, contents.target.architecture);
    run(contents.tar(work, &file, (0, 0)).args([
        "--directory=layout",
        "oci-layout",
        "index.json",
        "blobs",
    ]))?;
    Ok(file)
}

/// Writes the configuration, the manifest and the index that names it.
fn write_index(work: &Path, config: &Value, layers: &[Value], tag: &str) -> Result<()> {
    write(&work.join("config"), config.to_string())?;
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": format!("{MEDIA_TYPE_PREFIX}.{MANIFEST}"),
        "config": add_blob(work, "config", "config.v1+json")?,
        "layers": layers,
    });
    write(&work.join("manifest"), manifest.to_string())?;
    let mut manifest = add_blob(work, "manifest", MANIFEST)?;
    manifest["annotations"] = json!({"org.opencontainers.image.ref.name": tag});
    let index = json!({"schemaVersion": 2, "manifests": [manifest]});
    write(&work.join("layout/index.json"), index.to_string())?;
    write(&work.join("layout/oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)
}

/// Moves a file into the layout and returns its descriptor.
fn add_blob(work: &Path, file: &str, media_type: &str) -> Result<Value> {
    let digest = sha256(work, file)?;
    let blob = work.join(BLOBS).join(&digest);
    fs::rename(work.join(file), &blob)?;
    Ok(json!({
        "mediaType": format!("{MEDIA_TYPE_PREFIX}.{media_type}"),
        "digest": format!("sha256:{digest}"),
        "size": fs::metadata(blob)?.len(),
    }))
}

pub(super) fn sha256(work: &Path, file: &str) -> Result<String> {
    let printed = output(tool("sha256sum", work).arg(file))?;
    Ok(printed.split(' ').next().unwrap_or_default().to_owned())
}
