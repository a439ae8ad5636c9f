//! The flag `-save-secret`, which keeps a new secret off the screen and out of logs.

use std::io::{self, Write as _};
use std::path::Path;

use anyhow::{Result, anyhow, ensure};
use platform::file::{Existing, close, parent, rename};
use serde_json::Value;
use tempfile::NamedTempFile;

use super::report;
use crate::console::Console;
use crate::flags::{Flag, Parsed, flags};

flags! {
    /// Flag for the file of a new secret.
    struct SaveFlag {
        /// Write the secret to this new file, which only its owner can read, instead of printing it.
        save_secret: Option<String> as "file",
    }
}

pub(crate) const SAVE_SECRET: &[Flag] = SaveFlag::TABLE;

/// The name of a file that did not exist and could be created when the command began.
pub(crate) struct SecretFile(String);

impl SecretFile {
    /// Checks the file of `-save-secret`, if there is one. Call it before the secret is created.
    pub(crate) fn from_flags(parsed: &Parsed) -> Result<Option<Self>> {
        let Some(name) = SaveFlag::read(parsed).save_secret else { return Ok(None) };
        ensure!(name != "-" && !name.ends_with('/'), "-save-secret needs the name of a file");
        let file = Self(name);
        match Path::new(&file.0).symlink_metadata() {
            Ok(_) => Err(anyhow!(
                "{} exists, and may hold another secret; remove it, or name another file",
                file.0
            )),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file.failed(&error)),
            Err(_) => {
                NamedTempFile::new_in(file.directory()).map_err(|error| file.failed(&error))?;
                Ok(Some(file))
            }
        }
    }

    /// Writes the file, whole or not at all.
    pub(crate) fn write(&self, secret: Option<&str>) -> Result<()> {
        let write = || -> io::Result<()> {
            let secret = secret.ok_or_else(|| io::Error::other("the response has no secret"))?;
            let mut scratch = NamedTempFile::new_in(self.directory())?;
            writeln!(scratch, "{secret}")?;
            let (file, name) = scratch.into_parts();
            close(file)?;
            rename(&name, Path::new(&self.0), Existing::Keep)
        };
        write().map_err(|error| self.failed(&error))
    }

    fn directory(&self) -> &Path {
        parent(Path::new(&self.0))
    }

    fn failed(&self, error: &io::Error) -> anyhow::Error {
        anyhow!("Error writing the secret to {}: {}", self.0, gocompat::reason(error))
    }
}

/// Prints a result whose `field` is a new secret. With a file, that gets the secret, and the other fields are printed.
///
/// If the file can't be written after all, the secret is printed, since it may be the only way into the cluster.
pub(crate) fn deliver(
    file: Option<SecretFile>,
    mut result: Value,
    field: &str,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let written = file.as_ref().map(|file| file.write(result[field].as_str())).transpose();
    match (file, &written, result.as_object_mut()) {
        (Some(SecretFile(name)), Ok(_), Some(fields)) => {
            fields.remove(field);
            report(parsed, console, format!("Saved the secret to {name}"), &result);
        }
        _ => report(parsed, console, result[field].as_str().unwrap_or_default(), &result),
    }
    written.map(drop).map_err(printed_instead)
}

/// Adds to the error of a write that the secret is in the output.
pub(crate) fn printed_instead(error: anyhow::Error) -> anyhow::Error {
    anyhow!("{error}; it is printed instead")
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    const TOKEN: &str = r#"{"AccessorID":"accessor","SecretID":"s3cret"}"#;

    #[test]
    fn the_secret_goes_to_a_new_private_file_and_nowhere_else() {
        for (command, arguments, body) in [
            ("acl bootstrap", "", TOKEN),
            ("acl token create", "-service-identity=web", TOKEN),
            ("acl token clone", "-accessor-id=11111111-1111-1111-1111-111111111111", TOKEN),
            ("acl replace-token", "admin", TOKEN),
            ("join-token create", "", r#"{"ID":"i","Token":"s3cret"}"#),
        ] {
            let (dir, mock) =
                (tempfile::tempdir().unwrap(), MockAgent::tcp(move |_| MockResponse::ok(body)));
            let run = |format: &str, name: &str| {
                let file = dir.path().join(name);
                mock.run(
                    command,
                    &format!("{arguments} -format={format} -save-secret={}", file.display()),
                )
            };
            for format in ["pretty", "json"] {
                let ((status, output), file) = (run(format, format), dir.path().join(format));
                assert!(status == 0 && !output.contains("s3cret"), "{command}: {output}");
                assert_eq!(fs::read_to_string(&file).unwrap(), "s3cret\n");
                assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
            }
            mock.requests();
            for unusable in ["json", "missing/file", "json/file", "new/"] {
                assert_eq!(run("json", unusable).0, 1, "{command}: {unusable}");
            }
            assert!(mock.requests().is_empty(), "{command}");
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
        }
    }

    #[test]
    fn a_secret_that_cannot_be_saved_is_not_lost() {
        for command in [&["acl", "bootstrap"][..], &["acl", "replace-token", "admin"]] {
            let dir = tempfile::tempdir().unwrap();
            let file = dir.path().join("token");
            let (flag, taken) = (format!("-save-secret={}", file.display()), file.clone());
            let mock = MockAgent::tcp(move |_| {
                fs::write(&taken, "another").unwrap();
                MockResponse::ok(TOKEN)
            });
            let printed =
                consul(&[command, &[&flag]].concat(), b"", &[("CONSUL_HTTP_ADDR", &mock.address)]);
            assert!(printed.status == 1 && printed.stdout.contains("s3cret"), "{printed:?}");
            assert_eq!(fs::read_to_string(file).unwrap(), "another");
        }
    }

    #[test]
    fn a_saved_identity_leaves_its_public_key_in_the_output() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("backup.key");
        let printed =
            consul(&["keygen", "-snapshot", "-save-secret", file.to_str().unwrap()], b"", &[]);
        let recipient =
            snapshots::seal::Identities::from_file(&file).unwrap().recipients().remove(0);
        assert!(printed.stdout.ends_with(&format!("\nPublic key: {recipient}\n")), "{printed:?}");
        assert!(!printed.stdout.contains("AGE-SECRET-KEY"), "{printed:?}");
    }
}
