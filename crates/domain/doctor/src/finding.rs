//! The result of a rule.

use serde::{Deserialize, Serialize};

/// How urgent a finding is. The worst sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work.
    Critical,
    /// Something is degraded, or will fail.
    Warning,
    /// The facts for a check were not available.
    Unchecked,
    /// A measurement that needs no action.
    Info,
}

/// One line of the diagnosis.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    /// How urgent it is.
    pub severity: Severity,
    /// The name of the check. Scripts may match it.
    pub check: String,
    /// What was found.
    pub message: String,
    /// What to do; only an [`Info`](Severity::Info) may leave it empty.
    pub remedy: String,
    /// The lines that are shown below it, such as a table.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<String>,
}

impl Severity {
    /// Creates a finding of this severity without a remedy.
    pub fn finding(self, check: &str, message: impl Into<String>) -> Finding {
        Finding {
            severity: self,
            check: check.to_owned(),
            message: message.into(),
            remedy: String::new(),
            details: Vec::new(),
        }
    }
}

impl Finding {
    /// The check of the last step of an upgrade.
    pub const UPGRADE: &str = "upgrade";

    /// The check of how full the cluster is.
    pub const CAPACITY: &str = "capacity";

    /// The check that says what a client agent can never see of the servers. It is no sign of a fault.
    pub const SCOPE: &str = "scope";

    /// Sets the remedy.
    pub fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: remedy.into(), ..self }
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let severity = format!("{:?}", self.severity).to_uppercase();
        write!(f, "{severity:9} {}: {}", self.check, self.message)?;
        if self.remedy.is_empty() { Ok(()) } else { write!(f, ". {}.", self.remedy) }
    }
}
