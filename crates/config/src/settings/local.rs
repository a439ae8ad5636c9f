//! The node's services and checks, and remote execution.

use std::time::Duration;

use agent::Definitions;
use agent::checks::OUTPUT_BYTES_DEFAULT;

use super::values::Values;
use crate::definitions;
use crate::location::Problem;
use crate::reload::{Changes, Live};

/// The largest `check_output_max_size`. Every server keeps every output in memory.
const OUTPUT_BYTES_MAX: u32 = 512 << 10;

/// The node's services and checks, and the limits on what it may run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalConfig {
    /// The services and checks defined in configuration files.
    pub definitions: Definitions,
    /// The approximate delay before changed check output is synced to the catalog; zero syncs at once. Default: 5 minutes.
    pub check_update_interval: Duration,
    /// The number of bytes of a check's output that are stored. Default: 4,096.
    pub check_output_max_size: usize,
    /// Whether script checks may be registered over HTTP. Default: it depends on who can reach the API.
    pub enable_script_checks: Option<bool>,
    /// Whether the scripts of checks in configuration files are run. Default: yes.
    pub runs_file_scripts: bool,
    /// Whether ACLs that deny by default may stand in for `enable_script_checks`. They never do in later releases,
    /// so `acl.enabled` and `enable_local_script_checks` turn this off.
    pub acls_enable_scripts: bool,
    /// Whether this node runs `consul exec` jobs. Default: no.
    pub remote_exec: bool,
    /// Whether HTTP checks may connect to link-local addresses and cloud metadata services. Default: no.
    pub enable_link_local_checks: bool,
    /// Whether HTTP checks follow redirects to other hosts. Default: only to other names and addresses of the same machine.
    pub follow_redirects: bool,
}

pub(super) fn read(values: Values<'_>, warnings: &mut Vec<String>) -> Result<LocalConfig, Problem> {
    let definitions = Definitions {
        services: definitions::services(values.list("services"), warnings)?,
        checks: definitions::checks(values.list("checks"))?,
    };
    let runs_file_scripts = values.boolean("enable_local_script_checks").unwrap_or(true);
    Ok(LocalConfig {
        definitions,
        check_output_max_size: values
            .size_limit("check_output_max_size", OUTPUT_BYTES_MAX, warnings)?
            .unwrap_or(OUTPUT_BYTES_DEFAULT),
        check_update_interval: values
            .duration("check_update_interval")
            .unwrap_or(Duration::from_secs(5 * 60)),
        enable_script_checks: values
            .boolean("enable_script_checks")
            .or((!runs_file_scripts).then_some(false)),
        runs_file_scripts,
        acls_enable_scripts: !values.is_true("acl.enabled")
            && !values.is_true("enable_local_script_checks"),
        // The original enables this by default, which has been exploited to take over hosts.
        remote_exec: !values.boolean("disable_remote_exec").unwrap_or(true),
        enable_link_local_checks: values.is_true("enable_link_local_checks"),
        follow_redirects: values.is_true("follow_redirects"),
    })
}

pub(super) fn compare(old: &LocalConfig, new: &LocalConfig, changes: &mut Changes) {
    changes.live_if(Live::Definitions, old.definitions != new.definitions);
    changes.restart_if(
        "check_update_interval",
        old.check_update_interval != new.check_update_interval,
    );
    changes
        .restart_if("enable_script_checks", old.enable_script_checks != new.enable_script_checks);
    changes.restart_if_derived(
        "enable_local_script_checks",
        (old.acls_enable_scripts, old.runs_file_scripts)
            != (new.acls_enable_scripts, new.runs_file_scripts),
        &["acl_datacenter"],
    );
    changes.restart_if("disable_remote_exec", old.remote_exec != new.remote_exec);
    changes.restart_if(
        "enable_link_local_checks",
        old.enable_link_local_checks != new.enable_link_local_checks,
    );
    changes.restart_if(
        "check_output_max_size",
        old.check_output_max_size != new.check_output_max_size,
    );
    changes.restart_if("follow_redirects", old.follow_redirects != new.follow_redirects);
}
