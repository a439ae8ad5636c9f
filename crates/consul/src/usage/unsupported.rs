//! The commands, flags and environment variables of a current Consul whose feature this program lacks.
//!
//! [`ALL`] is the only place that names them, for the command line and for the manual. The names are those of Consul 1.21.4.

use super::strip_name;
use crate::console::Console;
use crate::flags::{Flag, Parsed, Value};
use crate::outcome::Failure;

/// Commands or flags that lack their feature for one reason.
#[derive(Debug, Clone, Copy)]
pub struct Unsupported {
    /// Commands, or groups with all their subcommands.
    pub commands: &'static [&'static str],
    /// Flags of these commands; none if the commands themselves are refused.
    pub flags: &'static [Flag],
    /// The environment variable that the flags default to.
    pub variable: Option<&'static str>,
    /// The value that describes this program, and is accepted like an empty one.
    pub accepted: Option<&'static str>,
    /// Whether the command runs after a warning, because the flag changes nothing in Consul either.
    pub is_ignored: bool,
    /// Why it is not supported, and what to do instead.
    pub reason: &'static str,
}

const NO_MESH: &str = "there is no service mesh";
const NO_PEERING: &str = "there is no cluster peering; join datacenters with 'consul join -wan'";
const NO_SEGMENTS: &str = "there are no network segments";

/// The commands with the flags of an agent.
const AGENT: &[&str] = &["agent", "validate"];

/// Everything that is not supported.
pub const ALL: &[Unsupported] = &[
    commands(&["connect", "intention", "troubleshoot proxy", "troubleshoot upstreams"], NO_MESH),
    commands(&["config"], "configuration entries belong to the service mesh, and there is none"),
    commands(&["resource"], "the resource API belongs to the service mesh, and there is none"),
    commands(&["peering", "services export", "services exported-services"], NO_PEERING),
    commands(
        &["-autocomplete-install", "-autocomplete-uninstall"],
        "'consul completion' prints a script for your shell instead",
    ),
    flags(
        &["acl", "catalog", "exec", "kv", "lock", "login", "logout", "maint", "services", "watch"],
        &[text("namespace")],
        "there are no namespaces",
    )
    .with_variable("CONSUL_NAMESPACE")
    .accepting("default"),
    flags(
        &[
            "acl",
            "catalog",
            "exec",
            "force-leave",
            "join",
            "kv",
            "lock",
            "login",
            "logout",
            "maint",
            "members",
            "services",
            "watch",
        ],
        &[text("partition")],
        "there are no admin partitions",
    )
    .with_variable("CONSUL_PARTITION")
    .accepting("default"),
    flags(
        &["login"],
        &[
            switch("aws-auto-bearer-token"),
            switch("aws-include-entity"),
            text("aws-access-key-id"),
            text("aws-secret-access-key"),
            text("aws-session-token"),
            text("aws-region"),
            text("aws-sts-endpoint"),
            text("aws-server-id-header-value"),
        ],
        "the types of auth methods are jwt and kubernetes",
    ),
    flags(&["acl templated-policy preview"], &[text("file")], "use -name and -var"),
    flags(
        AGENT,
        &[switch("read-replica"), switch("non-voting-server")],
        "set -voters, and further servers stand by",
    ),
    flags(AGENT, &[text("segment")], NO_SEGMENTS),
    flags(
        AGENT,
        &[text("serf-lan-allowed-cidrs"), text("serf-wan-allowed-cidrs")],
        "restrict gossip with a firewall and a gossip key",
    ),
    flags(
        &["debug"],
        &[text("since")],
        "it runs HashiCorp's hcdiag; record with -duration instead",
    ),
    flags(
        &["maint"],
        &[text("datacenter")],
        "maintenance mode is the state of one agent; use -http-addr with the address of that agent",
    ),
    flags(&["members"], &[text("segment")], NO_SEGMENTS).accepting("_all"),
    flags(
        &["operator autopilot set-config"],
        &[text("redundancy-zone-tag")],
        "there are no redundancy zones",
    ),
    flags(
        &["operator autopilot set-config"],
        &[text("upgrade-version-tag")],
        "autopilot doesn't migrate to newer servers",
    ),
    flags(
        &["operator autopilot set-config"],
        &[switch("disable-upgrade-migration")],
        "autopilot doesn't migrate to newer servers",
    )
    .ignored(),
    flags(&["operator usage instances"], &[switch("connect")], NO_MESH),
    flags(&["services register"], &[text("kind")], NO_MESH).accepting("typical"),
    flags(
        &["services"],
        &[text("datacenter")],
        "a service belongs to the agent that -http-addr names",
    )
    .ignored(),
    flags(
        &["exec", "lock", "operator autopilot set-config", "services", "snapshot restore"],
        &[switch("stale")],
        "only the leader can write",
    )
    .ignored(),
];

const fn commands(commands: &'static [&'static str], reason: &'static str) -> Unsupported {
    flags(commands, &[], reason)
}

const fn flags(
    commands: &'static [&'static str],
    flags: &'static [Flag],
    reason: &'static str,
) -> Unsupported {
    Unsupported { commands, flags, variable: None, accepted: None, is_ignored: false, reason }
}

const fn text(name: &'static str) -> Flag {
    Flag::new(name, Value::Text(""), "", "").hidden()
}

const fn switch(name: &'static str) -> Flag {
    Flag::switch(name, false, "").hidden()
}

impl Unsupported {
    const fn with_variable(self, variable: &'static str) -> Self {
        Self { variable: Some(variable), ..self }
    }

    const fn accepting(self, value: &'static str) -> Self {
        Self { accepted: Some(value), ..self }
    }

    const fn ignored(self) -> Self {
        Self { is_ignored: true, ..self }
    }

    /// Returns the name of the flag or variable that asks for the missing feature, if one does.
    fn requested_by(&self, parsed: &Parsed, console: &Console<'_>) -> Option<String> {
        let asks = |value: &str| !value.is_empty() && Some(value) != self.accepted;
        if !parsed.has_any(self.flags) {
            return self
                .variable
                .filter(|name| console.env_var(name).is_some_and(asks))
                .map(Into::into);
        }
        parsed.given_flags().find_map(|(name, value)| {
            let flag = self.flags.iter().find(|flag| flag.name() == name)?;
            let is_off = flag.value() == Value::Switch(false)
                && gocompat::strconv::parse_bool(value) == Some(false);
            (asks(value) && !is_off).then(|| format!("-{name}"))
        })
    }
}

/// Returns the entries about the flags of a command.
fn entries(command: &str) -> impl Iterator<Item = &'static Unsupported> {
    let covers = move |name: &&str| {
        command.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    ALL.iter().filter(move |entry| entry.commands.iter().any(covers))
}

/// Returns the flags that the parser must know in addition to those of the command.
pub(crate) fn flags_of(command: &str) -> Vec<Flag> {
    entries(command).flat_map(|entry| entry.flags).copied().collect()
}

/// Returns the error for a command line that begins with an unsupported command.
pub(crate) fn refuse_command(words: &[String]) -> Option<String> {
    ALL.iter().filter(|entry| entry.flags.is_empty()).find_map(|entry| {
        let name = entry.commands.iter().find(|name| strip_name(words, name).is_some())?;
        Some(format!("'consul {name}' is not supported: {}", entry.reason))
    })
}

/// Warns of ignored flags, and refuses the other flags and variables.
///
/// # Errors
/// If the command must not run.
pub(crate) fn check(
    command: &str,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<(), Failure> {
    for entry in entries(command) {
        let Some(name) = entry.requested_by(parsed, console) else { continue };
        let reason = entry.reason;
        if entry.is_ignored {
            console.eprintln(format_args!("Warning: {name} has no effect: {reason}"));
            continue;
        }
        let only = entry.accepted.map(|value| format!(" except as {value:?}")).unwrap_or_default();
        return Err(Failure::new(format!("{name} is not supported{only}: {reason}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::mock_agent::{MockAgent, MockResponse};
    use crate::testing::{consul, outline};

    /// Each line has a command of Consul 1.21.4 and its flags. `+agent` stands for the flags of the connection.
    const CURRENT: &str = include_str!("unsupported/consul-1.21.4.txt");
    const CONNECTION: &str =
        "http-addr token token-file ca-file ca-path client-cert client-key tls-server-name";

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn every_command_and_flag_of_a_current_consul_is_known() {
        let outline = outline();
        let mut unknown = Vec::new();
        for (name, flags) in CURRENT.lines().map(|line| line.split_once(':').unwrap()) {
            let line = words(name);
            if refuse_command(&line).is_some()
                || outline.groups.iter().any(|group| group.name == name)
            {
                continue;
            }
            let syntax = outline.command(&line).expect(name);
            for flag in flags.replace("+agent", CONNECTION).split_whitespace() {
                let given = [format!("-{flag}=0")];
                if syntax.parse_with(&given, &flags_of(syntax.name)).is_err() {
                    unknown.push(format!("{name} -{flag}"));
                }
            }
        }
        assert_eq!(unknown, [""; 0]);
    }

    #[test]
    fn no_entry_hides_what_a_command_supports() {
        for syntax in outline().commands {
            assert_eq!(refuse_command(&words(syntax.name)), None);
            for flag in flags_of(syntax.name) {
                let given = [format!("-{}=0", flag.name())];
                assert!(syntax.parse(&given).is_err(), "{} {given:?}", syntax.name);
            }
        }
    }

    #[test]
    fn refusals_have_the_name_and_the_reason() {
        let mock = MockAgent::tcp(|_| MockResponse::ok("true"));
        let run = |line: &str, variable: (&str, &str)| {
            let words: Vec<&str> = line.split(' ').collect();
            consul(&words, b"", &[("CONSUL_HTTP_ADDR", &mock.address), variable])
        };
        let (none, team) = (("", ""), ("CONSUL_NAMESPACE", "team"));
        for (line, variable, error) in [
            (
                "connect envoy -sidecar-for web",
                none,
                "'consul connect' is not supported: there is no service mesh\n",
            ),
            ("--help peering list", none, "'consul peering' is not supported: "),
            ("-autocomplete-install", none, "'consul -autocomplete-install' is not supported: "),
            (
                "kv put -namespace team k",
                none,
                "-namespace is not supported except as \"default\": there are no namespaces\n",
            ),
            ("kv put k", team, "CONSUL_NAMESPACE is not supported except as \"default\": "),
            ("login -aws-region x", none, "-aws-region is not supported: "),
            (
                "maint -enable -datacenter=dc2",
                none,
                "-datacenter is not supported: maintenance mode ",
            ),
            ("operator usage instances -connect", none, "-connect is not supported: "),
        ] {
            let printed = run(line, variable);
            assert!(printed.status == 1 && printed.error().starts_with(error), "{printed:?}");
            assert_eq!(mock.request_lines(), [""; 0], "{line}");
        }
        for (line, variable, warning) in [
            ("kv put -namespace=default -partition= k", team, ""),
            ("kv put k", ("CONSUL_PARTITION", "default"), ""),
            ("leave", team, ""),
            ("services deregister -stale=false -id=a", none, ""),
            (
                "services deregister -stale -id=a",
                none,
                "Warning: -stale has no effect: only the leader can write\n",
            ),
        ] {
            let printed = run(line, variable);
            assert_eq!((printed.status, printed.stderr.as_str()), (0, warning), "{line}");
        }
    }
}
