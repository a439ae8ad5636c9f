//! Refuses empty flags and arguments, which are what a script passes for a variable that isn't set.
//!
//! An empty word would otherwise select the default or everything: another cluster, no backup, or all keys. So every word must
//! have a value, except for those listed here, which select nothing, and those of commands that only read.

use crate::flags::{ArgumentKind, Flag, Parsed, Syntax};
use crate::outcome::Failure;

/// The flags of any command that may be empty: free texts, and what scripts for HashiCorp's Consul pass whether it is set or not.
const FREE_FLAGS: &[&str] = &[
    "append-filename",
    "ca-file",
    "ca-path",
    "client-cert",
    "client-key",
    "config-format",
    "description",
    "display-name",
    "for",
    "format",
    "hcl",
    "log-level",
    "reason",
    "rpc-addr",
    "separator",
    "tls-server-name",
    "token",
];

/// The flags that may be empty in one command.
const FREE_FLAGS_OF: &[(&str, &[&str])] = &[
    ("acl binding-rule update", &["selector"]),
    ("acl policy create", &["rules"]),
    ("acl token create", &["accessor", "secret"]),
    ("agent", &["dc"]),
    ("history enable", &["exclude-prefix"]),
    ("kv put", &["session"]),
    ("lock", &["name", "try"]),
    ("services register", &["address", "id", "socket", "tag"]),
    ("validate", &["dc"]),
];

/// The agent's settings that select a source. For all others, an empty flag counts as not given.
const SOURCE_KEYS: &[&str] = &["backup.stores", "backup.encrypt_to", "join_token_file"];

/// The commands that only read. Those whose exit status is a verdict aren't among them.
const READERS: &[&str] = &[
    "acl auth-method list",
    "acl auth-method read",
    "acl binding-rule list",
    "acl binding-rule read",
    "acl policy list",
    "acl policy read",
    "acl role list",
    "acl role read",
    "acl templated-policy list",
    "acl templated-policy preview",
    "acl templated-policy read",
    "acl token list",
    "acl token read",
    "catalog datacenters",
    "catalog nodes",
    "catalog services",
    "history follow",
    "history list",
    "info",
    "join-token list",
    "kv export",
    "kv get",
    "members",
    "monitor",
    "operator autopilot get-config",
    "operator autopilot state",
    "operator usage instances",
    "rtt",
    "snapshot decode",
    "snapshot inspect",
    "snapshot list",
    "snapshot show",
    "watch",
];

/// The flags without which a reader would print the present in place of the past.
const PAST_FLAGS: &[&str] = &["at", "store", "timeline"];

/// Fails if the command line has an empty word that must have a value. For a reader, an empty flag counts as left out.
pub(super) fn check(syntax: &Syntax, parsed: &mut Parsed) -> Result<(), Failure> {
    const ADVICE: &str = "Is a variable not set? Nothing was done.";
    let is_blank = |text: &str| text.trim().is_empty();
    if READERS.contains(&syntax.name) {
        let is_free = |name: &str| syntax.find(name).is_none_or(|flag| is_free_flag(syntax, flag));
        parsed.retain_flags(|name, value| {
            !is_blank(value) || is_free(name) || PAST_FLAGS.contains(&name)
        });
    }
    for (name, _) in parsed.given_flags().filter(|(_, value)| is_blank(value)) {
        if syntax.find(name).is_some_and(|flag| !is_free_flag(syntax, flag)) {
            return Err(Failure::usage(format!("Error! -{name} is empty\n{ADVICE}")));
        }
    }
    for (position, text) in parsed.arguments.iter().enumerate() {
        // A command without arguments names surplus words itself.
        let Some(kind) = syntax.argument_kind(position) else { break };
        if is_blank(text) && !is_free_argument(kind, position, parsed) {
            let is_prefix = matches!(kind, ArgumentKind::Prefix | ArgumentKind::KeyOrPrefix);
            let all = if is_prefix { "\nTo select everything, pass /." } else { "" };
            let number = position + 1;
            return Err(Failure::usage(format!(
                "Error! Argument {number} is empty\n{ADVICE}{all}"
            )));
        }
    }
    Ok(())
}

fn is_free_flag(syntax: &Syntax, flag: &Flag) -> bool {
    let name = flag.name();
    let is_setting = !flag.key().is_empty() && !SOURCE_KEYS.contains(&flag.key());
    is_setting
        || FREE_FLAGS.contains(&name)
        || FREE_FLAGS_OF.iter().any(|(it, flags)| *it == syntax.name && flags.contains(&name))
}

/// Returns whether the argument at this position is data, or a word for another program.
fn is_free_argument(kind: ArgumentKind, position: usize, parsed: &Parsed) -> bool {
    match kind {
        ArgumentKind::Word | ArgumentKind::Name | ArgumentKind::Prefix => false,
        ArgumentKind::KeyOrPrefix => !parsed.given_flags().any(|(name, _)| name == "recurse"),
        ArgumentKind::Text | ArgumentKind::TextIf(_) => true,
        ArgumentKind::Program => position > 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    /// Runs a line in which `''` is an empty word, and returns its error and the number of its requests.
    fn run(line: &str) -> (u8, String, usize) {
        let mock = MockAgent::tcp(|_| MockResponse::ok("true"));
        let words = Vec::from_iter(line.split(' ').map(|it| if it == "''" { "" } else { it }));
        let printed = consul(&words, b"", &[("CONSUL_HTTP_ADDR", &mock.address)]);
        (printed.status, printed.stderr, mock.requests().len())
    }

    #[test]
    fn an_empty_source_or_part_is_refused_before_anything_is_done() {
        for line in [
            "setup restore -identity=key ''",
            "setup restore -identity= /store",
            "setup restore -at= /store",
            "setup init -backup=",
            "acl policy update -name=p -rules=",
            "setup join ''",
            "agent -dev -restore=",
            "agent -dev -backup=",
            "agent -dev -join-token-file=",
            "agent -dev -config-dir=",
            "snapshot agent -local-path=",
            "snapshot agent -aws-s3-endpoint=",
            "snapshot save -datacenter= file",
            "snapshot restore -http-addr= file",
            "snapshot restore -kv-prefix= file",
            "snapshot restore -kv-prefix=\t file",
            "snapshot restore -skip= file",
            "snapshot restore -kv-prefix=a -merge -into-prefix= file",
            "snapshot configure -remove=",
            "kv delete -recurse ''",
            "kv revert -at=1 -recurse ''",
            "kv import -prefix= []",
            "kv sync folder ''",
            "history purge -recurse ''",
            "kv get -at= key",
            "acl binding-rule create -selector=",
            "exec -node= reboot",
            "event -name=deploy -service=",
            "maint -enable -service=",
            "lock '' true",
        ] {
            let (status, error, requests) = run(line);
            assert_eq!((status, requests), (1, 0), "{line}: {error}");
            assert!(error.contains(" is empty\nIs a variable not set?"), "{line}: {error}");
        }
    }

    #[test]
    fn values_may_be_empty_and_a_slash_selects_all_keys() {
        for line in ["kv put key ''", "kv put -token= key", "kv delete -recurse /"] {
            assert_eq!(run(line), (0, String::new(), 1), "{line}");
        }
    }

    #[test]
    fn a_reader_takes_an_empty_word_as_left_out() {
        for (line, request) in [
            (&["kv", "export", ""][..], "GET /v1/kv/?recurse="),
            (&["kv", "get", "-recurse", "-datacenter=", ""], "GET /v1/kv/?recurse="),
            (&["kv", "get", "-keys", "-separator=", "-http-addr=", ""], "GET /v1/kv/?keys="),
            (&["catalog", "nodes", "-service=", "-filter="], "GET /v1/catalog/nodes"),
        ] {
            let mock = MockAgent::tcp(|_| MockResponse::ok("[]"));
            let printed = consul(line, b"", &[("CONSUL_HTTP_ADDR", &mock.address)]);
            assert_eq!(printed.status, 0, "{line:?}: {printed:?}");
            assert_eq!(mock.request_lines(), [request], "{line:?}");
        }
    }

    #[test]
    fn each_exception_names_a_flag() {
        let syntaxes = || Command::ALL.iter().map(|it| it.syntax());
        for name in READERS {
            assert!(syntaxes().any(|syntax| syntax.name == *name), "{name}");
        }
        for name in FREE_FLAGS {
            assert!(syntaxes().any(|it| it.find(name).is_some()), "{name}");
        }
        for (command, flags) in FREE_FLAGS_OF {
            let syntax = syntaxes().find(|it| it.name == *command).unwrap();
            assert!(flags.iter().all(|it| syntax.find(it).is_some()), "{command}");
        }
    }
}
