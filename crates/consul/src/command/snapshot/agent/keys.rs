//! The table of all settings of the snapshot agent, each with its flag, its key in files and its environment variables.
//!
//! The parsers, the text of `-h` and the check of `docs/reference/snapshot-agent.md` all use this table.

use crate::flags::{Flag, Value as FlagValue};

/// A setting.
#[derive(Debug, Clone, Copy)]
pub(super) struct Setting {
    /// The key in `snapshot_agent`, with its group, as in `snapshot.interval`.
    pub(super) key: &'static str,
    /// The flag, which also determines the type and the default.
    pub(super) flag: Flag,
    /// Environment variables to use if neither a flag nor a file sets a value, in order of precedence.
    pub(super) env_vars: &'static [&'static str],
    /// The component that reads these variables.
    pub(super) env_reader: EnvReader,
}

/// The component that reads a setting's environment variables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EnvReader {
    /// This command.
    Command,
    /// The store, where the precedence depends on other settings.
    Store,
}

/// Type of a setting's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueType {
    /// A string.
    Text,
    /// A boolean.
    Switch,
    /// An unsigned integer.
    Uint,
    /// A duration, which is a string in files.
    Duration,
    /// An array of strings; the flag is repeated.
    List,
    /// An object of strings; the flag is repeated as `name=value`.
    Map,
}

/// Kind of storage for snapshots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StorageKind {
    Local,
    Aws,
    Azure,
    Google,
}

impl StorageKind {
    pub(super) const ALL: [Self; 4] = [Self::Local, Self::Aws, Self::Azure, Self::Google];

    /// Returns the group of its settings, which is also its key in `backup_destinations`.
    pub(super) const fn group(self) -> &'static str {
        match self {
            Self::Local => "local_storage",
            Self::Aws => "aws_storage",
            Self::Azure => "azure_blob_storage",
            Self::Google => "google_storage",
        }
    }
}

/// The key of the object with lists of destinations.
pub(super) const DESTINATIONS: &str = "backup_destinations";

/// Retention settings. Each destination can override them, without the group.
pub(super) const RETENTION: [&str; 5] = [
    "snapshot.retain",
    "snapshot.retain_hourly",
    "snapshot.retain_daily",
    "snapshot.retain_weekly",
    "snapshot.retain_monthly",
];

/// The only setting that is an object of strings.
const LOGIN_META: &str = "login.meta";

impl Setting {
    const fn new(key: &'static str, flag: Flag) -> Self {
        Self { key, flag, env_vars: &[], env_reader: EnvReader::Command }
    }

    const fn env(self, variables: &'static [&'static str]) -> Self {
        Self { env_vars: variables, ..self }
    }

    const fn store_env(self, variables: &'static [&'static str]) -> Self {
        Self { env_vars: variables, env_reader: EnvReader::Store, ..self }
    }

    /// Returns the type of the value.
    pub(super) fn value_type(&self) -> ValueType {
        match self.flag.value() {
            FlagValue::Switch(_) => ValueType::Switch,
            FlagValue::Text(_) => ValueType::Text,
            FlagValue::Int(_) | FlagValue::Uint(_) => ValueType::Uint,
            FlagValue::Duration(_) => ValueType::Duration,
            FlagValue::List if self.key == LOGIN_META => ValueType::Map,
            FlagValue::List => ValueType::List,
        }
    }
}

/// Returns the setting with this key.
pub(super) fn find(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.key == key)
}

/// Returns the setting with this flag.
pub(super) fn find_by_flag(name: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.flag.name() == name)
}

const fn text(
    key: &'static str,
    flag: &'static str,
    placeholder: &'static str,
    help: &'static str,
) -> Setting {
    text_with_default(key, flag, "", placeholder, help)
}

const fn text_with_default(
    key: &'static str,
    flag: &'static str,
    default: &'static str,
    placeholder: &'static str,
    help: &'static str,
) -> Setting {
    Setting::new(key, Flag::new(flag, FlagValue::Text(default), placeholder, help))
}

const fn time(
    key: &'static str,
    flag: &'static str,
    default: &'static str,
    help: &'static str,
) -> Setting {
    Setting::new(key, Flag::new(flag, FlagValue::Duration(default), "time", help))
}

const fn count(key: &'static str, flag: &'static str, default: u64, help: &'static str) -> Setting {
    Setting::new(key, Flag::new(flag, FlagValue::Uint(default), "number", help))
}

const fn list(
    key: &'static str,
    flag: &'static str,
    placeholder: &'static str,
    help: &'static str,
) -> Setting {
    Setting::new(key, Flag::new(flag, FlagValue::List, placeholder, help))
}

const fn switch(key: &'static str, flag: &'static str, help: &'static str) -> Setting {
    Setting::new(key, Flag::switch(flag, false, help))
}

/// The flags of all settings, in the order of the table.
pub(super) const FLAGS: [Flag; SETTINGS.len()] = {
    let mut flags = [SETTINGS[0].flag; SETTINGS.len()];
    let mut index = 0;
    while index < flags.len() {
        flags[index] = SETTINGS[index].flag;
        index += 1;
    }
    flags
};

/// The position of the first setting of a destination; all later ones are such too.
pub(super) const FIRST_STORAGE: usize = {
    let mut index = 0;
    while !matches!(SETTINGS[index].key.as_bytes(), b"local_storage.path") {
        index += 1;
    }
    index
};

/// The settings, by subject.
pub(super) const SETTINGS: &[Setting] = &[
    // Consul agent
    text(
        "http_addr",
        "http-addr",
        "address",
        "Address of the Consul agent: host:port, http://host:port, https://host:port or unix:///path. \
         [env: CONSUL_HTTP_ADDR] [default: 127.0.0.1:8500]",
    )
    .env(&["CONSUL_HTTP_ADDR"]),
    text(
        "token",
        "token",
        "token",
        "ACL token, which must be a management token. [env: CONSUL_HTTP_TOKEN]",
    )
    .env(&["CONSUL_HTTP_TOKEN"]),
    text(
        "token_file",
        "token-file",
        "file",
        "File that contains the ACL token; overrides -token. [env: CONSUL_HTTP_TOKEN_FILE]",
    )
    .env(&["CONSUL_HTTP_TOKEN_FILE"]),
    text(
        "datacenter",
        "datacenter",
        "name",
        "Datacenter to save, instead of the agent's own. Requires -interval=0.",
    ),
    text(
        "ca_file",
        "ca-file",
        "file",
        "PEM file of the certificate authorities to trust with HTTPS, instead of the system's. [env: CONSUL_CACERT]",
    )
    .env(&["CONSUL_CACERT"]),
    text(
        "ca_path",
        "ca-path",
        "dir",
        "Directory of PEM files of certificate authorities to trust with HTTPS. [env: CONSUL_CAPATH]",
    )
    .env(&["CONSUL_CAPATH"]),
    text(
        "cert_file",
        "client-cert",
        "file",
        "PEM file of the client certificate for HTTPS. [env: CONSUL_CLIENT_CERT]",
    )
    .env(&["CONSUL_CLIENT_CERT"]),
    text(
        "key_file",
        "client-key",
        "file",
        "PEM file of the client certificate's private key. [env: CONSUL_CLIENT_KEY]",
    )
    .env(&["CONSUL_CLIENT_KEY"]),
    text(
        "tls_server_name",
        "tls-server-name",
        "name",
        "Name to verify the agent's certificate against, instead of the host in -http-addr. [env: CONSUL_TLS_SERVER_NAME]",
    )
    .env(&["CONSUL_TLS_SERVER_NAME"]),
    switch(
        "tls_skip_verify",
        "tls-skip-verify",
        "Do not verify the agent's certificate. [env: CONSUL_HTTP_SSL_VERIFY=false]",
    ),
    text(
        "license_path",
        "license-path",
        "file",
        "Ignored: no license is needed. [env: CONSUL_LICENSE_PATH]",
    )
    .env(&["CONSUL_LICENSE_PATH", "CONSUL_LICENSE"]),
    text(
        "login.auth_method",
        "login-auth-method",
        "name",
        "Not supported: use -token.",
    ),
    text(
        "login.bearer_token",
        "login-bearer-token",
        "token",
        "Not supported: use -token.",
    ),
    text(
        "login.bearer_token_file",
        "login-bearer-token-file",
        "file",
        "Not supported: use -token.",
    ),
    list(
        "login.meta",
        "login-meta",
        "name=value",
        "Not supported: use -token.",
    ),
    // Logging
    text_with_default(
        "log.level",
        "log-level",
        "INFO",
        "level",
        "Log level: TRACE, DEBUG, INFO, WARN or ERR.",
    ),
    switch("log.enable_syslog", "syslog", "Log to syslog as well."),
    text_with_default(
        "log.syslog_facility",
        "syslog-facility",
        "LOCAL0",
        "name",
        "Syslog facility, with -syslog.",
    ),
    // Snapshots
    time(
        "snapshot.interval",
        "interval",
        "1h",
        "Time between snapshots. With 0, save one snapshot, delete old ones and exit, without leader election and service \
         registration.",
    ),
    count(
        "snapshot.retain",
        "retain",
        30,
        "Number of latest snapshots to keep. With 0, keep all, unless one of the following flags is set.",
    ),
    count(
        "snapshot.retain_hourly",
        "retain-hourly",
        0,
        "Number of hourly snapshots to keep as well: the latest of each hour (UTC).",
    ),
    count(
        "snapshot.retain_daily",
        "retain-daily",
        0,
        "Number of daily snapshots to keep as well: the latest of each day.",
    ),
    count(
        "snapshot.retain_weekly",
        "retain-weekly",
        0,
        "Number of weekly snapshots to keep as well: the latest of each week, which starts on Monday.",
    ),
    count(
        "snapshot.retain_monthly",
        "retain-monthly",
        0,
        "Number of monthly snapshots to keep as well: the latest of each month.",
    ),
    switch(
        "snapshot.stale",
        "stale",
        "Let any server create the snapshot, even without a leader. It may be out of date.",
    ),
    text_with_default(
        "snapshot.service",
        "service",
        "consul-snapshot",
        "name",
        "Name of the service to register for the snapshot agent, with its health checks.",
    ),
    time(
        "snapshot.deregister_after",
        "deregister-after",
        "72h",
        "Time after which the service of a failed instance is deregistered, at least 1m. With 0, never.",
    ),
    text_with_default(
        "snapshot.lock_key",
        "lock-key",
        "consul-snapshot/lock",
        "key",
        "Key of the lock for the leader election between instances.",
    ),
    count(
        "snapshot.max_failures",
        "max-failures",
        3,
        "Number of consecutive failures after which the leader gives up the lock. With 0, never.",
    ),
    text(
        "snapshot.local_scratch_path",
        "local-scratch-path",
        "dir",
        "Accepted for compatibility; snapshots need no scratch files.",
    ),
    list(
        "snapshot.encrypt_to",
        "encrypt-to",
        "recipient",
        "Encrypt snapshots to this age public key (age1…).",
    ),
    // Local storage
    text_with_default(
        "local_storage.path",
        "local-path",
        ".",
        "dir",
        "Directory for snapshots, unless another storage is configured.",
    ),
    // Amazon S3
    text(
        "aws_storage.access_key_id",
        "aws-access-key-id",
        "id",
        "S3 access key ID. Defaults to the AWS credentials file, or the role of the task or instance. \
         [env: AWS_ACCESS_KEY_ID]",
    )
    .store_env(&["AWS_ACCESS_KEY_ID"]),
    text(
        "aws_storage.secret_access_key",
        "aws-secret-access-key",
        "secret",
        "S3 secret access key. [env: AWS_SECRET_ACCESS_KEY]",
    )
    .store_env(&["AWS_SECRET_ACCESS_KEY"]),
    text(
        "aws_storage.session_token",
        "aws-session-token",
        "token",
        "S3 session token of temporary credentials. [env: AWS_SESSION_TOKEN]",
    )
    .store_env(&["AWS_SESSION_TOKEN"]),
    text(
        "aws_storage.iam_endpoint",
        "aws-iam-endpoint",
        "url",
        "URL of the EC2 instance metadata service. [env: AWS_EC2_METADATA_SERVICE_ENDPOINT]",
    )
    .store_env(&["AWS_EC2_METADATA_SERVICE_ENDPOINT"]),
    text(
        "aws_storage.role_arn",
        "aws-role-arn",
        "arn",
        "AWS role to assume for S3. [env: AWS_ROLE_ARN]",
    )
    .store_env(&["AWS_ROLE_ARN"]),
    text(
        "aws_storage.role_session_name",
        "aws-role-session-name",
        "name",
        "Session name for -aws-role-arn. [env: AWS_ROLE_SESSION_NAME]",
    )
    .store_env(&["AWS_ROLE_SESSION_NAME"]),
    text(
        "aws_storage.web_identity_token_file",
        "aws-web-identity-token-file",
        "file",
        "File with a web identity token for -aws-role-arn. [env: AWS_WEB_IDENTITY_TOKEN_FILE]",
    )
    .store_env(&["AWS_WEB_IDENTITY_TOKEN_FILE"]),
    text(
        "aws_storage.sts_endpoint",
        "aws-sts-endpoint",
        "url",
        "URL of the AWS Security Token Service. [env: AWS_ENDPOINT_URL_STS]",
    )
    .store_env(&["AWS_ENDPOINT_URL_STS"]),
    text(
        "aws_storage.s3_region",
        "aws-s3-region",
        "name",
        "S3 region. [env: AWS_REGION, AWS_DEFAULT_REGION]",
    )
    .store_env(&["AWS_REGION", "AWS_DEFAULT_REGION"]),
    text(
        "aws_storage.s3_bucket",
        "aws-s3-bucket",
        "name",
        "Bucket for snapshots on Amazon S3 or S3-compatible storage.",
    ),
    text_with_default(
        "aws_storage.s3_key_prefix",
        "aws-s3-key-prefix",
        "consul-snapshot",
        "prefix",
        "Key prefix of snapshots in the S3 bucket.",
    ),
    switch(
        "aws_storage.s3_server_side_encryption",
        "aws-s3-server-side-encryption",
        "Enable server-side encryption on S3.",
    ),
    text(
        "aws_storage.s3_static_snapshot_name",
        "aws-s3-static-snapshot-name",
        "name",
        "Fixed name for all snapshots on S3, for buckets with versioning. Disables the deletion of old snapshots.",
    ),
    switch(
        "aws_storage.s3_enable_kms",
        "aws-s3-enable-kms",
        "Enable server-side encryption with KMS on S3.",
    ),
    text(
        "aws_storage.s3_kms_key",
        "aws-s3-kms-key",
        "key",
        "KMS key for -aws-s3-enable-kms, instead of the default key.",
    ),
    text(
        "aws_storage.s3_endpoint",
        "aws-s3-endpoint",
        "url",
        "URL of S3-compatible storage. [env: AWS_S3_ENDPOINT]",
    )
    .store_env(&["AWS_S3_ENDPOINT"]),
    switch(
        "aws_storage.s3_force_path_style",
        "aws-s3-force-path-style",
        "Use path-style S3 URLs, as MinIO and Ceph require.",
    ),
    // Azure
    text(
        "azure_blob_storage.account_name",
        "azure-blob-account-name",
        "name",
        "Azure storage account.",
    ),
    text(
        "azure_blob_storage.account_key",
        "azure-blob-account-key",
        "key",
        "Key of the Azure storage account. Defaults to the service principal or the machine's managed identity. \
         [env: AZURE_STORAGE_ACCOUNT_KEY]",
    )
    .store_env(&["AZURE_STORAGE_ACCOUNT_KEY"]),
    text(
        "azure_blob_storage.container_name",
        "azure-blob-container-name",
        "name",
        "Container for snapshots on Azure Blob Storage.",
    ),
    text(
        "azure_blob_storage.environment",
        "azure-blob-environment",
        "name",
        "Azure cloud: AZUREPUBLICCLOUD, AZURECHINACLOUD, AZUREGERMANCLOUD or AZUREUSGOVERNMENTCLOUD. \
         [default: AZUREPUBLICCLOUD]",
    ),
    text(
        "azure_blob_storage.service_principal_id",
        "azure-blob-service-principal-id",
        "id",
        "Azure service principal to authenticate as. [env: AZURE_CLIENT_ID]",
    )
    .store_env(&["AZURE_CLIENT_ID"]),
    text(
        "azure_blob_storage.service_principal_secret",
        "azure-blob-service-principal-secret",
        "secret",
        "Secret of the Azure service principal. [env: AZURE_CLIENT_SECRET]",
    )
    .store_env(&["AZURE_CLIENT_SECRET"]),
    text(
        "azure_blob_storage.tenant_id",
        "azure-blob-tenant-id",
        "id",
        "Tenant of the Azure service principal. [env: AZURE_TENANT_ID]",
    )
    .store_env(&["AZURE_TENANT_ID"]),
    text_with_default(
        "azure_blob_storage.key_prefix",
        "azure-blob-key-prefix",
        "consul-snapshot",
        "prefix",
        "Name prefix of snapshots in the Azure container.",
    ),
    text(
        "azure_blob_storage.endpoint",
        "azure-blob-endpoint",
        "url",
        "URL of Azure-compatible storage.",
    ),
    // Google
    text(
        "google_storage.bucket",
        "gcs-bucket",
        "name",
        "Bucket for snapshots on Google Cloud Storage, with application default credentials.",
    ),
    text_with_default(
        "google_storage.key_prefix",
        "gcs-key-prefix",
        "consul-snapshot",
        "prefix",
        "Name prefix of snapshots in the Google Cloud Storage bucket.",
    ),
    text(
        "google_storage.endpoint",
        "gcs-endpoint",
        "url",
        "URL of storage compatible with Google Cloud Storage. Requests to it aren't authenticated.",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_keys_and_variables_exist() {
        let names = SETTINGS.iter().flat_map(|setting| {
            let variables = setting.env_vars.iter();
            let variables = variables.map(|variable| format!("{} {variable}", setting.key));
            variables.chain([setting.key.to_owned()])
        });
        testkit::released::assert_released("snapshot-agent", names);
    }

    #[test]
    fn the_table_is_consistent() {
        for (index, setting) in SETTINGS.iter().enumerate() {
            let before = &SETTINGS[..index];
            assert!(
                before
                    .iter()
                    .all(|other| other.key != setting.key
                        && other.flag.name() != setting.flag.name()),
                "{}",
                setting.key
            );
            assert!(setting.key.split('.').count() <= 2, "{}", setting.key);
            assert!(setting.flag.help().ends_with(['.', ']']), "{}", setting.key);
        }
        for key in RETENTION {
            assert_eq!(find(key).map(Setting::value_type), Some(ValueType::Uint), "{key}");
        }
        assert_eq!(find(LOGIN_META).map(Setting::value_type), Some(ValueType::Map));
        for kind in StorageKind::ALL {
            let of_kind = format!("{}.", kind.group());
            assert!(SETTINGS.iter().any(|setting| setting.key.starts_with(&of_kind)));
        }
    }

    /// `docs/reference/snapshot-agent.md` has exactly one row per setting, with flag, environment variables and default.
    #[test]
    fn the_manual_lists_every_setting() {
        const MANUAL: &str = include_str!("../../../../../../docs/reference/snapshot-agent.md");
        let (_, settings) = MANUAL.split_once("\n## Settings\n").unwrap();
        let (settings, _) = settings.split_once("\n## ").unwrap();
        let rows: Vec<Vec<&str>> = settings
            .lines()
            .filter(|line| line.starts_with("| `"))
            .map(|line| line.split('|').map(str::trim).skip(1).take(4).collect())
            .collect();
        let code = |text: &str| match text {
            "" => String::new(),
            text => format!("`{text}`"),
        };
        let expected: Vec<Vec<String>> = SETTINGS
            .iter()
            .map(|setting| {
                let variables: Vec<String> =
                    setting.env_vars.iter().map(|name| code(name)).collect();
                let default = match setting.flag.value() {
                    FlagValue::Switch(default) => default.to_string(),
                    FlagValue::Text(default) | FlagValue::Duration(default) => default.to_owned(),
                    FlagValue::Int(default) => default.to_string(),
                    FlagValue::Uint(default) => default.to_string(),
                    FlagValue::List => String::new(),
                };
                let flag = format!("-{}", setting.flag.name());
                vec![code(setting.key), code(&flag), variables.join(" "), code(&default)]
            })
            .collect();
        assert_eq!(rows, expected);
        for flag in super::super::SYNTAX.visible_flags() {
            assert!(MANUAL.contains(&format!("`-{}", flag.name())), "{}", flag.name());
        }
    }

    #[test]
    fn the_examples_of_the_manual_are_valid() {
        use super::super::settings::tests::resolve;
        const MANUAL: &str = include_str!("../../../../../../docs/reference/snapshot-agent.md");
        let examples: Vec<&str> = manual::examples(MANUAL, "json").collect();
        assert_eq!(examples.len(), 2);
        for (example, destinations) in examples.into_iter().zip([1, 3]) {
            let file: serde_json::Value = serde_json::from_str(example).unwrap();
            let ours = file["snapshot_agent"].to_string();
            let settings = resolve(&[], &ours, &[]).unwrap();
            assert_eq!(settings.destinations.len(), destinations);
        }
    }
}
