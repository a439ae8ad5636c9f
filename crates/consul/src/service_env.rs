//! The variables of the agent's service, in `consul.env`.
//!
//! On a server, that file has the credentials of the backup's bucket. A command that reads the bucket there needs the same
//! ones, so it takes them if its user may read the file and has none of their own.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// The configuration directory of the packages.
pub(crate) const CONFIG_DIR: &str = "/etc/consul.d";

/// The name of the file in a configuration directory.
pub(crate) const FILE_NAME: &str = "consul.env";

/// The most bytes that are read.
const SIZE_MAX: u64 = 1 << 20;

/// For each cloud, the prefix of its variables, and the folder in a user's home in which its tools keep a login.
const CLOUDS: [(&str, &str); 3] =
    [("AWS_", ".aws"), ("AZURE_", ".azure"), ("GOOGLE_", ".config/gcloud")];

/// Reads the plain lines of the file, as `EnvironmentFile` in systemd.exec(5) describes them.
pub(crate) fn read(config_dir: &Path) -> io::Result<BTreeMap<String, String>> {
    let text = wire::text::read(File::open(config_dir.join(FILE_NAME))?.take(SIZE_MAX))?;
    let mut variables = BTreeMap::new();
    for line in text.lines().map(str::trim) {
        if !line.starts_with(['#', ';'])
            && let Some((name, value)) = line.split_once('=')
        {
            variables.insert(name.trim().to_owned(), unquoted(value.trim()).to_owned());
        }
    }
    Ok(variables)
}

fn unquoted(value: &str) -> &str {
    let within = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    within('"').or_else(|| within('\'')).unwrap_or(value)
}

/// Returns a user's variables, with those of the service for each cloud for which the user has no set-up.
///
/// The two are never mixed for one cloud: the service's endpoint or role with the user's key would be nobody's intention.
pub(crate) fn with_credentials(
    own: &BTreeMap<String, String>,
    config_dir: &Path,
) -> BTreeMap<String, String> {
    let mut variables = own.clone();
    // Most users may not read it. The store's error then says which credentials are missing.
    let Ok(of_service) = read(config_dir) else { return variables };
    for (prefix, folder) in CLOUDS {
        let has_variable = own.iter().any(|(name, value)| {
            name.starts_with(prefix) && !name.ends_with("_REGION") && !value.is_empty()
        });
        let has_login = own.get("HOME").is_some_and(|home| Path::new(home).join(folder).exists());
        if has_variable || has_login {
            continue;
        }
        for (name, value) in &of_service {
            let is_unset = own.get(name).is_none_or(String::is_empty);
            if name.starts_with(prefix) && is_unset {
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
}
