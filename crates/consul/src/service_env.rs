//! The variables of the agent's service, in `consul.env`.
//!
//! On a server, that file has the credentials of the backup's bucket. A command that reads the bucket there needs the same
//! ones, so it takes them if its user may read the file and has none of their own.

mod syntax;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

/// The configuration directory of the packages.
pub(crate) const CONFIG_DIR: &str = "/etc/consul.d";

/// The name of the file in a configuration directory.
pub(crate) const FILE_NAME: &str = "consul.env";

/// The size of the largest file that is accepted.
const SIZE_MAX: u64 = 1 << 20;

struct Cloud {
    /// The prefix of its variables.
    prefix: &'static str,
    /// The folder in a user's home in which its tools keep a login.
    folder: &'static str,
    /// How the URLs of its stores begin.
    scheme: &'static str,
}

const CLOUDS: [Cloud; 3] = [
    Cloud { prefix: "AWS_", folder: ".aws", scheme: "s3://" },
    Cloud { prefix: "AZURE_", folder: ".azure", scheme: "az://" },
    Cloud { prefix: "GOOGLE_", folder: ".config/gcloud", scheme: "gs://" },
];

impl Cloud {
    /// Returns whether a user with these variables has a variable or a login for it.
    fn is_set_up(&self, own: &BTreeMap<String, String>) -> bool {
        let has_variable = own.iter().any(|(name, value)| {
            // These two name no credentials.
            let is_neutral = name.ends_with("_REGION") || name == "AWS_EC2_METADATA_DISABLED";
            name.starts_with(self.prefix) && !is_neutral && !value.is_empty()
        });
        has_variable
            || own.get("HOME").is_some_and(|home| Path::new(home).join(self.folder).exists())
    }
}

/// Reads the variables as the service gets them. The file is optional, as in the service's unit.
pub(crate) fn read(config_dir: &Path) -> io::Result<BTreeMap<String, String>> {
    let file = match File::open(config_dir.join(FILE_NAME)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeMap::new()),
        opened => opened?,
    };
    let mut bytes = Vec::new();
    let size = file.take(SIZE_MAX + 1).read_to_end(&mut bytes)?;
    if size as u64 > SIZE_MAX {
        return Err(io::Error::other(format!("it is larger than {} MiB", SIZE_MAX >> 20)));
    }
    let text = wire::text::decode(&bytes).map_err(io::Error::other)?;
    Ok(syntax::parse(&text))
}

/// Returns whether the message of a failure names a cloud for which the user would have got the service's variables.
pub(crate) fn is_missed(own: &BTreeMap<String, String>, failure: &str) -> bool {
    CLOUDS.iter().any(|cloud| {
        let is_named = failure.contains(cloud.prefix) || failure.contains(cloud.scheme);
        is_named && !cloud.is_set_up(own)
    })
}

/// Returns why the file gives no credentials. Most users may not read it, so that counts only if they are [missed](is_missed).
pub(crate) fn fault(config_dir: &Path, is_missed: bool) -> Option<String> {
    let error = read(config_dir).err()?;
    describe(&config_dir.join(FILE_NAME), &error, is_missed)
}

fn describe(path: &Path, error: &io::Error, is_missed: bool) -> Option<String> {
    let cause = format!("cannot read {}: {}", path.display(), gocompat::reason(error));
    if error.kind() != ErrorKind::PermissionDenied {
        return Some(cause);
    }
    is_missed.then(|| {
        format!("{cause}. If the store needs them, put 'sudo --preserve-env=CONSUL_HTTP_TOKEN' before this command")
    })
}

/// Returns a user's variables, with those of the service for each cloud for which the user has no set-up.
///
/// The two are never mixed for one cloud: the service's endpoint or role with the user's key would be nobody's intention.
pub(crate) fn with_credentials(
    own: &BTreeMap<String, String>,
    config_dir: &Path,
) -> BTreeMap<String, String> {
    let mut variables = own.clone();
    // Most users may not read it, and most commands need no credentials. One that fails names the file's `fault`.
    let Ok(of_service) = read(config_dir) else { return variables };
    for cloud in &CLOUDS {
        if cloud.is_set_up(own) {
            continue;
        }
        for (name, value) in &of_service {
            let is_unset = own.get(name).is_none_or(String::is_empty);
            if name.starts_with(cloud.prefix) && is_unset {
                variables.insert(name.clone(), value.clone());
            }
        }
    }
    variables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_services_credentials_serve_a_user_who_has_none_for_that_cloud() {
        let folder = tempfile::tempdir().unwrap();
        let file = "# AWS_PROFILE=old\r\nAWS_ACCESS_KEY_ID = 'service'\r\nAWS_REGION=eu\r\n\
                    AZURE_STORAGE_ACCOUNT_KEY=\"a==\"\r\nCONSUL_HTTP_TOKEN=secret\r\n";
        std::fs::write(folder.path().join(FILE_NAME), file).unwrap();
        std::fs::create_dir(folder.path().join(".aws")).unwrap();
        let home = folder.path().to_str().unwrap();
        let azure = ("AZURE_STORAGE_ACCOUNT_KEY", "a==");
        let key = ("AWS_ACCESS_KEY_ID", "service");
        for (own, added) in [
            (None, vec![key, ("AWS_REGION", "eu"), azure]),
            (Some(("AWS_REGION", "us")), vec![key, azure]),
            (Some(("AWS_EC2_METADATA_DISABLED", "true")), vec![key, ("AWS_REGION", "eu"), azure]),
            (Some(("AWS_PROFILE", "admin")), vec![azure]),
            (Some(("HOME", home)), vec![azure]),
        ] {
            let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
            let given = BTreeMap::from_iter(own.map(owned));
            let expected = BTreeMap::from_iter(own.into_iter().chain(added).map(owned));
            assert_eq!(with_credentials(&given, folder.path()), expected, "{own:?}");
            assert_eq!(with_credentials(&given, &folder.path().join("missing")), given);
        }
    }

    #[test]
    fn a_file_that_the_user_may_not_read_is_named_if_its_cloud_has_failed() {
        let denied = io::Error::from(ErrorKind::PermissionDenied);
        let no_region = "S3 requires a region; set AWS_REGION";
        for (variable, failure, is_named) in [
            ("SHELL", no_region, true),
            ("AWS_REGION", "cannot list s3://backups/prod", true),
            ("AZURE_CLIENT_ID", no_region, true),
            ("AWS_PROFILE", no_region, false),
            ("SHELL", "/mnt/backups not found", false),
        ] {
            let own = BTreeMap::from([(variable.to_owned(), "a".to_owned())]);
            let text = describe(Path::new("/c/consul.env"), &denied, is_missed(&own, failure));
            let text = text.unwrap_or_default();
            let names_file =
                text.starts_with("cannot read /c/consul.env: ") && text.contains("sudo");
            assert_eq!(names_file, is_named, "{variable} {failure}: {text}");
        }
    }

    #[test]
    fn the_file_may_be_saved_as_on_windows() {
        let folder = tempfile::tempdir().unwrap();
        let text = "\u{feff}A=é\r\nB='b'\r\n";
        let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        let expected = [("A", "é"), ("B", "b")].map(|(name, value)| (name.into(), value.into()));
        for bytes in [text.as_bytes(), &utf16] {
            std::fs::write(folder.path().join(FILE_NAME), bytes).unwrap();
            assert_eq!(read(folder.path()).unwrap(), BTreeMap::from(expected.clone()));
        }
    }

    #[test]
    fn only_a_missing_file_counts_as_empty() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(read(folder.path()).unwrap(), BTreeMap::new());
        assert_eq!(fault(folder.path(), true), None);
        let too_large = vec![b'#'; (1 << 20) + 1];
        for (bytes, cause) in [(&b"A=a\nB=\xe9\n"[..], "line 2"), (&too_large, "larger than 1 MiB")]
        {
            std::fs::write(folder.path().join(FILE_NAME), bytes).unwrap();
            let fault = fault(folder.path(), false).unwrap();
            assert!(fault.contains("consul.env: ") && fault.contains(cause), "{fault}");
        }
    }
}
