//! Profiles in the AWS configuration files, `~/.aws/config` and `~/.aws/credentials`.
//!
//! "Using shared config and credentials files" (AWS SDKs and Tools Reference Guide) describes the format. Where it leaves
//! details open, this module follows the AWS CLI, which reads the files with Python's `configparser` (botocore,
//! `configloader.py`):
//!
//! - A section is `[profile NAME]` in `config` (but `[default]`), and `[NAME]` in `credentials`. A comment may follow.
//! - Keys are case-insensitive and separated from their value by `=` or `:`.
//! - A line that is indented further than its key continues the value.
//!
//! Unlike `configparser` and like other SDKs, it strips trailing comments and quotation marks from values: neither can be part
//! of a key.
//!
//! The crate `configparser` splits the lines by Python's rules. `rust-ini` and the reader of `reqsign` don't: the former joins
//! indented keys and comments to the value before them, and the latter refuses indented keys and doesn't expose `[services]`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use configparser::ini::Ini;

use crate::{EnvLookup, Error, read_file};

/// The settings of a section.
pub(super) type Values = BTreeMap<String, String>;

/// The profiles in both files.
#[derive(Debug, Default)]
pub(super) struct Profiles {
    config: BTreeMap<String, Values>,
    credentials: BTreeMap<String, Values>,
    /// The paths of the files, for error messages.
    files: Vec<PathBuf>,
    /// Sections of `config` without the required prefix `profile`.
    unprefixed: BTreeMap<String, Values>,
    /// The sections `[services NAME]` of `config`.
    services: BTreeMap<String, Values>,
}

/// A profile, merged from both files.
#[derive(Debug, Clone, Copy)]
pub(super) struct Profile<'a> {
    pub(super) name: &'a str,
    config: Option<&'a Values>,
    credentials: Option<&'a Values>,
}

impl Profiles {
    /// Reads both files; a missing file has no profiles.
    pub(super) fn read(environment: EnvLookup<'_>) -> Result<Self, Error> {
        let home = environment("HOME").map(PathBuf::from);
        let locate = |variable: &str, name: &str| match environment(variable) {
            Some(path) => match (path.strip_prefix("~/"), &home) {
                (Some(rest), Some(home)) => Some(home.join(rest)),
                _ => Some(PathBuf::from(path)),
            },
            None => home.as_ref().map(|home| home.join(".aws").join(name)),
        };
        let is_named = |variable| environment(variable).is_some();
        let mut profiles = Self::default();
        if let Some(path) = locate("AWS_CONFIG_FILE", "config") {
            for (header, values) in sections(&path, is_named("AWS_CONFIG_FILE"))? {
                let (kind, name) = match header.split_once(char::is_whitespace) {
                    Some(("profile", name)) => (&mut profiles.config, unquote(name.trim())),
                    Some(("services", name)) => (&mut profiles.services, unquote(name.trim())),
                    _ if header == "default" => (&mut profiles.config, "default"),
                    _ => (&mut profiles.unprefixed, header.as_str()),
                };
                kind.entry(name.to_owned()).or_default().extend(values);
            }
            profiles.files.push(path);
        }
        if let Some(path) = locate("AWS_SHARED_CREDENTIALS_FILE", "credentials") {
            for (header, values) in sections(&path, is_named("AWS_SHARED_CREDENTIALS_FILE"))? {
                let name = unquote(&header).to_owned();
                profiles.credentials.entry(name).or_default().extend(values);
            }
            profiles.files.push(path);
        }
        Ok(profiles)
    }

    /// Returns the profile with this name, if one of the files has it.
    pub(super) fn get<'a>(&'a self, name: &'a str) -> Option<Profile<'a>> {
        let (config, credentials) = (self.config.get(name), self.credentials.get(name));
        (config.is_some() || credentials.is_some()).then_some(Profile { name, config, credentials })
    }

    /// Returns the section `[services NAME]`.
    pub(super) fn services(&self, name: &str) -> Option<&Values> {
        self.services.get(name)
    }

    /// Returns the section `[NAME]` of `config`, which is no profile.
    pub(super) fn unprefixed(&self, name: &str) -> Option<&Values> {
        self.unprefixed.get(name)
    }

    /// Returns the error for a missing profile, which lists the available ones.
    pub(super) fn not_found(&self, what: &str, name: &str) -> Error {
        let files: Vec<String> = self.files.iter().map(|path| path.display().to_string()).collect();
        let files = match files.is_empty() {
            true => "any file, since HOME is not set".to_owned(),
            false => files.join(" or "),
        };
        let names: BTreeSet<&str> =
            self.config.keys().chain(self.credentials.keys()).map(String::as_str).collect();
        let known = match names.is_empty() {
            true => "no profiles are defined".to_owned(),
            false => {
                let names: Vec<&str> = names.into_iter().take(50).collect();
                format!("available profiles: {}", names.join(", "))
            }
        };
        let hint = match self.unprefixed.contains_key(name) {
            true => format!("; in the config file its section must be [profile {name}]"),
            false => String::new(),
        };
        Error::Credentials(format!("{what} {name:?} not found in {files}; {known}{hint}"))
    }
}

impl<'a> Profile<'a> {
    /// Returns a profile without settings.
    pub(super) fn empty(name: &'a str) -> Self {
        Self { name, config: None, credentials: None }
    }

    /// Returns a setting; `credentials` takes precedence over `config`. An empty one counts as unset.
    pub(super) fn get(&self, key: &str) -> Option<&'a str> {
        self.in_credentials(key).or_else(|| self.in_config(key))
    }

    /// Returns its sections.
    pub(super) fn sections(&self) -> impl Iterator<Item = &'a Values> {
        self.credentials.into_iter().chain(self.config)
    }

    pub(super) fn in_credentials(&self, key: &str) -> Option<&'a str> {
        value(self.credentials, key)
    }

    pub(super) fn in_config(&self, key: &str) -> Option<&'a str> {
        value(self.config, key)
    }
}

fn value<'a>(values: Option<&'a Values>, key: &str) -> Option<&'a str> {
    let value = values?.get(key)?;
    // In a command line the quotation marks delimit words.
    let value = match key {
        "credential_process" => value,
        _ => unquote(value),
    };
    Some(value).filter(|value| !value.is_empty())
}

/// Returns a setting of the indented lines below a key (botocore, `configloader.py`, `_parse_nested`).
pub(super) fn nested<'a>(section: &'a Values, parent: &str, key: &str) -> Option<&'a str> {
    let mut settings = section.get(parent)?.lines().filter_map(|line| line.split_once('='));
    let (_, value) = settings.rfind(|(name, _)| name.trim().eq_ignore_ascii_case(key))?;
    Some(unquote(value.trim())).filter(|value| !value.is_empty())
}

fn unquote(text: &str) -> &str {
    ['"', '\'']
        .into_iter()
        .find_map(|mark| text.strip_prefix(mark)?.strip_suffix(mark))
        .unwrap_or(text)
}

/// Reads the sections of a file: their headers and settings.
fn sections(path: &Path, is_named: bool) -> Result<Vec<(String, Values)>, Error> {
    let text = match read_file(path) {
        Ok(text) => text,
        Err(error) if is_absent(path, error.kind(), is_named) => return Ok(Vec::new()),
        Err(error) => {
            return Err(Error::Credentials(format!("cannot read {}: {error}", path.display())));
        }
    };
    // Python, and so the AWS CLI, also ends a line at a carriage return.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    parse(text).map_err(|cause| Error::Credentials(format!("{}, {cause}", path.display())))
}

/// Returns whether a read error means that the file is missing.
///
/// As for the AWS tools, that includes what isn't a regular file, such as `/dev/null`. It also includes files in a directory
/// that this user can't access, since that is another user's home, unless a variable has named the file.
fn is_absent(path: &Path, reason: ErrorKind, is_named: bool) -> bool {
    match reason {
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::InvalidInput => true,
        ErrorKind::PermissionDenied => !is_named && std::fs::metadata(path).is_err(),
        _ => false,
    }
}

/// Parses the sections of a file, in their order.
///
/// # Errors
/// The line and the cause of an incomplete header or an empty key. The library quotes no text (`Ini::parse` in its source).
fn parse(text: String) -> Result<Vec<(String, Values)>, String> {
    // The names of profiles are case-sensitive.
    let mut reader = Ini::new_cs();
    reader.set_multiline(true);
    // The library would also cut a value at a `#` within a word or within quotation marks.
    reader.set_inline_comment_symbols(Some(&[]));
    // Lines before the first header belong to no profile.
    reader.set_default_section("");

    let mut sections = Vec::new();
    for (header, settings) in reader.read(text)? {
        // The library ends a header at the last bracket of its line, which may be in a comment.
        let header = header.split_once(']').map_or(&header[..], |(name, _)| name.trim_end());
        if header.is_empty() {
            continue;
        }
        let mut values = Values::new();
        for (key, value) in settings {
            let Some(value) = value else { continue };
            let lines: Vec<&str> = value.lines().map(strip_comment).collect();
            values.insert(key.to_ascii_lowercase(), lines.join("\n"));
        }
        sections.push((header.to_owned(), values));
    }
    Ok(sections)
}

/// Strips a trailing comment, which begins with `#` or `;` after a space and outside of quotation marks.
fn strip_comment(value: &str) -> &str {
    let mut quoted = None;
    let mut after_blank = true;
    for (at, c) in value.char_indices() {
        match (quoted, c) {
            (Some(mark), c) if c == mark => quoted = None,
            (None, '"' | '\'') => quoted = Some(c),
            (None, '#' | ';') if after_blank => return value[..at].trim_end(),
            _ => {}
        }
        after_blank = c.is_whitespace();
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Variables;

    /// Reads profiles from the contents of both files.
    fn read(config: &str, credentials: &str) -> Result<Profiles, Error> {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join(".aws");
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(folder.join("config"), config).unwrap();
        std::fs::write(folder.join("credentials"), credentials).unwrap();
        let variables = Variables::from([("HOME", home.path().to_str().unwrap())]);
        Profiles::read(&|name| variables.get(name))
    }

    #[test]
    fn both_files_describe_a_profile() {
        let config = "[default]\nregion = eu-west-1\n[profile staging] # the other account\nregion=eu-north-1\n\
                      [profile \"two words\"]\nRegion: us-east-1\n[staging]\nregion = wrong\n[sso-session x]\na = b\n\
                      [profile default]\noutput = json\n";
        let credentials = "remark\n# [default]\n[ default ]\naws_access_key_id = a=b\n[staging];x]\naws_access_key_id = S ; mine\n\
                           region = eu-central-1\n";
        let profiles = read(config, credentials).unwrap();
        let get = |profile, key| profiles.get(profile)?.get(key);
        assert_eq!(get("default", "region"), Some("eu-west-1"));
        assert_eq!(get("default", "output"), Some("json"));
        assert_eq!(get("default", "aws_access_key_id"), Some("a=b"));
        assert_eq!(get("staging", "aws_access_key_id"), Some("S"));
        assert_eq!(get("staging", "region"), Some("eu-central-1"));
        assert_eq!(get("two words", "region"), Some("us-east-1"));
        assert!(profiles.get("x").is_none());
        assert!(profiles.get("sso-session x").is_none());
    }

    /// Nested settings aren't settings of the profile, and indented lines continue a value.
    #[test]
    fn indented_lines_continue_a_value() {
        let config = "[default]\n  region = eu-west-1\n  s3 =\n    region = nested\n    # remark\n  output = json\n\
                      credential_process = \"/opt/my tools/get\"\n    --user 'a ; b' # remark\nrole_arn = \"arn:x\"\n";
        let profiles = read(config, "").unwrap();
        let profile = profiles.get("default").unwrap();
        assert_eq!(profile.get("region"), Some("eu-west-1"));
        assert_eq!(profile.get("output"), Some("json"));
        assert_eq!(profile.get("role_arn"), Some("arn:x"));
        assert_eq!(
            profile.get("credential_process"),
            Some("\"/opt/my tools/get\"\n--user 'a ; b'")
        );
    }

    /// The expected values are those of botocore's `raw_config_parse`.
    #[test]
    fn values_are_those_of_the_aws_cli() {
        for (settings, expected) in [
            ("k = a#b;c", "a#b;c"),
            ("k = get \"a # b\"", "get \"a # b\""),
            ("k = C:\\tools\\new\\\nother = b", "C:\\tools\\new\\"),
            ("  other = a\n  k = b", "b"),
            ("k = a\n  # remark\nother = b", "a"),
            ("k = get\n  --user a", "get\n--user a"),
        ] {
            for line_end in ["\n", "\r\n", "\r"] {
                let config = format!("[default]\n{settings}\n").replace('\n', line_end);
                let profiles = read(&config, "").unwrap();
                assert_eq!(profiles.get("default").unwrap().get("k"), Some(expected), "{config:?}");
            }
        }
    }

    #[test]
    fn settings_before_the_first_header_belong_to_no_profile() {
        let profiles = read("region = a\n", "aws_access_key_id = b\n").unwrap();
        assert!(profiles.config.is_empty() && profiles.credentials.is_empty());
    }

    #[test]
    fn a_broken_header_is_named() {
        let reason =
            read("", "[default]\naws_access_key_id = a\n\n[staging\naws_access_key_id = b\n");
        let reason = reason.unwrap_err().to_string();
        assert!(
            reason.ends_with(
                "/.aws/credentials, line 4: Found opening bracket for section name but no closing bracket"
            ),
            "{reason}"
        );
    }

    #[test]
    fn files_are_found_and_may_be_absent() {
        let folder = tempfile::tempdir().unwrap();
        let home = folder.path().to_str().unwrap();
        std::fs::write(folder.path().join("mine"), "\u{feff}[work]\nregion = r\n").unwrap();
        let region = |variables: &[(&str, &str)]| {
            let environment = |name: &str| {
                let found = variables.iter().find(|(known, _)| *known == name);
                found.map(|(_, value)| (*value).to_owned())
            };
            let profiles = Profiles::read(&environment).unwrap();
            let profile = profiles.get("work");
            profile.and_then(|profile| profile.get("region").map(str::to_owned))
        };
        assert_eq!(region(&[]), None);
        assert_eq!(region(&[("HOME", home)]), None);
        assert_eq!(
            region(&[("HOME", home), ("AWS_SHARED_CREDENTIALS_FILE", "~/mine")]),
            Some("r".into())
        );
        assert_eq!(
            region(&[
                ("AWS_CONFIG_FILE", "/dev/null"),
                ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null")
            ]),
            None
        );
    }

    #[test]
    fn a_missing_profile_error_lists_the_known_ones() {
        let profiles = read("[profile a]\n[backup]\n", "[b]\n[a]\n").unwrap();
        let reason = profiles.not_found("profile", "backup").to_string();
        assert!(reason.starts_with("profile \"backup\" not found in /"), "{reason}");
        assert!(
            reason.ends_with(
                "available profiles: a, b; in the config file its section must be [profile backup]"
            ),
            "{reason}"
        );
    }
}
