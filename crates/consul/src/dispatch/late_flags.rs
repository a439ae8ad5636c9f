//! Decides where flags may follow arguments.
//!
//! Go's flags end at the first argument, and scripts rely on that: `consul kv put k -x` stores `-x`. So a command line
//! keeps that reading if it is valid, and is read with flags anywhere otherwise.

use crate::command::acl;
use crate::flags::{Parsed, Syntax};

/// Returns after how many arguments flags may still follow. `parsed` has only the flags before the first one.
pub(crate) fn arguments_before_flags(syntax: &Syntax, parsed: &Parsed) -> usize {
    let [_, later @ ..] = &parsed.arguments[..] else { return 0 };
    let is_valid = match syntax.name {
        _ if parsed.has_dashes || syntax.arguments.is_empty() => true,
        // The flags after the name of another program are its own.
        "exec" | "watch" => true,
        "lock" => return 1,
        // The last argument is any text.
        "kv put" | "acl set-agent-token" => later.len() == 1,
        "acl why" | "acl who-can" => acl::is_action(&parsed.arguments),
        // The names of further files or nodes may begin with a dash.
        "rtt" | "snapshot build" | "snapshot diff" | "snapshot redact" => !has_flag(syntax, later),
        _ => syntax.arguments.contains("...") && !has_flag(syntax, later),
    };
    if is_valid { 0 } else { usize::MAX }
}

fn has_flag(syntax: &Syntax, words: &[String]) -> bool {
    words.iter().filter_map(|word| word.strip_prefix('-')).any(|body| {
        let name = body.trim_start_matches('-').split('=').next().unwrap_or_default();
        body == "-" || matches!(name, "h" | "help") || syntax.find(name).is_some()
    })
}

#[cfg(test)]
mod tests {
    use crate::command::Command;
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};
    use crate::usage::strip_name;

    /// Returns the names of the flags and the arguments of a command line.
    fn read(line: &str) -> (String, String) {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let named = |it: &Command| Some(it.parse(strip_name(&words, it.syntax().name)?));
        let parsed = Command::ALL.iter().find_map(named).unwrap().unwrap();
        let flags: Vec<_> = parsed.given_flags().map(|(name, _)| name).collect();
        (flags.join(" "), parsed.arguments.join(" "))
    }

    #[test]
    fn flags_follow_arguments_unless_the_line_is_valid_without_that() {
        for (line, flags, arguments) in [
            ("kv get a -recurse", "recurse", "a"),
            ("kv get -keys a -separator : -stale", "keys separator stale", "a"),
            ("kv get a -namespace=default", "namespace", "a"),
            ("kv get -- a -recurse", "", "a -recurse"),
            ("kv put k v -flags=3", "flags", "k v"),
            ("kv put k -flags=3 -", "flags", "k -"),
            ("kv put k -5 -flags=3", "flags", "k -5"),
            ("kv put k -base64 -- -cas", "base64", "k -cas"),
            ("kv put k -flags=3", "", "k -flags=3"),
            ("kv put k --", "", "k --"),
            ("acl why kv read -stale", "", "kv read -stale"),
            ("acl why kv read a -stale", "stale", "kv read a"),
            ("acl why operator read -stale", "stale", "operator read"),
            ("operator raft list-peers -stale", "stale", "list-peers"),
            ("validate a -b.hcl", "", "a -b.hcl"),
            ("validate a --quiet b", "quiet", "a b"),
            ("rtt a -wan", "wan", "a"),
            ("lock p -n=2 grep -n x", "n", "p grep -n x"),
            ("lock p grep -verbose", "", "p grep -verbose"),
            ("exec ls -verbose", "", "ls -verbose"),
            ("watch cat -type=x", "", "cat -type=x"),
        ] {
            assert_eq!(read(line), (flags.to_owned(), arguments.to_owned()), "{line}");
        }
    }

    #[test]
    fn a_mistyped_flag_writes_nothing_and_a_stored_one_is_pointed_out() {
        let mock = MockAgent::tcp(|_| MockResponse::ok("true"));
        let refused = "flag provided but not defined: -flgs\ndid you mean -flags?\n";
        assert_eq!(mock.run("kv put", "k -flgs=3 -base64"), (1, refused.to_owned()));
        assert!(mock.requests().is_empty());
        let printed =
            consul(&["kv", "put", "k", "-cas"], b"", &[("CONSUL_HTTP_ADDR", &mock.address)]);
        assert_eq!((printed.status, &mock.requests()[0].body[..]), (0, &b"-cas"[..]));
        assert!(printed.stderr.contains("-cas was read as an argument"), "{printed:?}");
    }
}
