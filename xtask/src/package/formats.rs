//! The Debian package, the RPM and the tar archive.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::{Contents, NAME, tool, write};
use crate::cargo::{output, run};

/// The only configuration file that the packages install.
const NEEDRESTART: &str = "etc/needrestart/conf.d/consul-rs.conf";

/// Writes the files of the Debian package and of the RPM below `root`.
fn stage_system(contents: &Contents, root: &Path) -> Result<()> {
    contents.stage(&root.join("usr"), "/usr")?;
    write(&root.join(NEEDRESTART), contents.template("needrestart/consul-rs.conf")?)?;
    run(tool("chmod", root).args(["-R", "u=rwX,go=rX", "etc"]))
}

pub(super) fn deb(contents: &Contents, work: &Path) -> Result<String> {
    let tree = work.join("tree");
    stage_system(contents, &tree)?;
    // Debian's zsh searches another directory than that of other distributions.
    let zsh = tree.join("usr/share/zsh");
    fs::rename(zsh.join("site-functions"), zsh.join("vendor-completions"))?;

    let size = output(tool("du", &tree).args(["-sk", "--apparent-size", "usr"]))?;
    let headers = output(tool("objdump", &tree).args(["-p", "usr/bin/consul"]))?;
    let [name, email] =
        ["DEBFULLNAME", "DEBEMAIL"].map(|key| std::env::var(key).unwrap_or_default());
    let control = contents
        .template("debian/control")?
        .replace("@ARCHITECTURE@", contents.target.architecture)
        .replace("@MAINTAINER@", &maintainer(&name, &email))
        .replace("@SIZE@", size.split('\t').next().unwrap_or_default())
        .replace("@GLIBC@", required_glibc(&headers).context("the program doesn't link glibc")?);
    let metadata = tree.join("DEBIAN");
    write(&metadata.join("control"), control)?;
    write(&metadata.join("triggers"), contents.template("debian/triggers")?)?;
    write(&metadata.join("conffiles"), format!("/{NEEDRESTART}\n"))?;
    let scripts = ["preinst", "postinst", "prerm", "postrm"];
    for script in scripts {
        write(&metadata.join(script), contents.template(&format!("debian/{script}"))?)?;
    }
    run(tool("chmod", &metadata).args(["755", ".", ".."]).args(scripts))?;
    run(tool("chmod", &metadata).args(["644", "triggers", "conffiles"]))?;

    let file = format!("{NAME}_{}_{}.deb", contents.version, contents.target.architecture);
    output(
        tool("dpkg-deb", work)
            .env("SOURCE_DATE_EPOCH", &contents.timestamp)
            .arg(format!("-z{}", contents.gzip_level))
            .args(["-Zgzip", "--root-owner-group", "--build", "tree", &file]),
    )?;
    Ok(file)
}

/// Returns the `Maintainer` field. As with Debian's tools, `email` may include a name.
fn maintainer(name: &str, email: &str) -> String {
    let (included, email) = email.trim_end_matches('>').split_once('<').unwrap_or(("", email));
    let name = [name, included.trim()].into_iter().find(|name| !name.is_empty()).unwrap_or(NAME);
    if email.is_empty() { name.to_owned() } else { format!("{name} <{email}>") }
}

/// Returns the highest glibc version in the output of `objdump -p`.
fn required_glibc(headers: &str) -> Option<&str> {
    let versions = headers.split_whitespace().filter_map(|word| word.strip_prefix("GLIBC_"));
    versions.max_by_key(|version| {
        version.split('.').map(|part| part.parse::<u32>().ok()).collect::<Vec<_>>()
    })
}

pub(super) fn rpm(contents: &Contents, work: &Path) -> Result<String> {
    stage_system(contents, work)?;
    let spec = contents.template("rpm/package.spec")?;
    write(&work.join("package.spec"), spec.replace("@LEVEL@", &contents.gzip_level.to_string()))?;
    let processor = contents.target.processor();
    output(
        tool("rpmbuild", work)
            .env("SOURCE_DATE_EPOCH", &contents.timestamp)
            .args(["--define", &format!("_topdir {}", work.display())])
            .args(["--target", &format!("{processor}-linux")])
            .args(["--quiet", "--nodeps", "-bb", "package.spec"]),
    )?;
    let file = format!("{NAME}-{}-1.{processor}.rpm", contents.version);
    fs::rename(work.join("RPMS").join(processor).join(&file), work.join(&file))
        .with_context(|| format!("moving {file}"))?;
    Ok(file)
}

pub(super) fn archive(contents: &Contents, work: &Path) -> Result<String> {
    let name = contents.platform_name();
    contents.stage(&work.join(&name), "/usr/local")?;
    let file = format!("{name}.tar");
    run(contents.tar(work, &file, (0, 0)).arg(&name))?;
    contents.gzip(work, &file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_maintainer_has_an_address_only_if_one_is_given() {
        for (name, email, expected) in [
            ("", "", "consul-rs"),
            ("", "a@example.com", "consul-rs <a@example.com>"),
            ("", "A B <a@example.com>", "A B <a@example.com>"),
            ("C", "A B <a@example.com>", "C <a@example.com>"),
        ] {
            assert_eq!(maintainer(name, email), expected);
        }
    }

    #[test]
    fn glibc_versions_are_compared_as_numbers() {
        let headers = "04 GCC_4.2.0\n05 GLIBC_2.9\n06 GLIBC_2.34\n07 GLIBC_2.3.4\n08 GLIBC_PRIVATE";
        assert_eq!(required_glibc(headers), Some("2.34"));
    }
}
