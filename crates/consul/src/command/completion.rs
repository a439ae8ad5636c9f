//! `consul completion`: completion scripts for shells, generated from the same tables as the help.

use std::fmt::Write as _;

use anyhow::Context as _;

use super::help;
use crate::console::Console;
use crate::flags::{Argument, Flag, Parsed, Syntax, Value};
use crate::outcome::{Failure, OK, Status};
use crate::usage::outline::Outline;

pub(super) const SYNTAX: Syntax = Syntax {
    name: "completion",
    arguments: &[Argument::word("SHELL").with_choices(&["bash", "zsh", "fish"])],
    summary: "Generate a shell completion script",
    about: "Print a completion script for bash, zsh or fish. It completes commands, subcommands, flags and file names. \
            Install it as in the examples, or source it when the shell starts.",
    example: "consul completion bash > /etc/bash_completion.d/consul\n\
              consul completion zsh > /usr/share/zsh/site-functions/_consul\n\
              consul completion fish > ~/.config/fish/completions/consul.fish",
    flags: &[],
};

pub(super) fn run(
    outline: &Outline,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    let script = match parsed.arguments.as_slice() {
        [shell] if shell == "bash" => bash(outline),
        [shell] if shell == "zsh" => zsh(outline),
        [shell] if shell == "fish" => fish(outline),
        [shell] => {
            let message = format!("unsupported shell {shell:?}: expected bash, zsh or fish");
            return Err(Failure::usage(message));
        }
        _ => {
            return Err(Failure::usage("one shell must be specified: bash, zsh or fish"));
        }
    };
    console.write(script.as_bytes()).context("Error writing the script")?;
    Ok(OK)
}

/// Completion candidates after a command.
struct Candidates {
    /// The command, without `consul`; empty for the top level.
    words: String,
    /// Whether they also apply after further words.
    is_prefix: bool,
    /// Possible next words, each with its description.
    next: Vec<(&'static str, &'static str)>,
    flags: Vec<&'static Flag>,
}

/// Returns the candidates for the top level, each group and each command.
fn all_candidates(outline: &Outline) -> Vec<Candidates> {
    let mut places = Vec::new();
    for parent in [""].into_iter().chain(outline.groups.iter().map(|group| group.name)) {
        for words in [parent, format!("{} {parent}", help::SYNTAX.name).trim_end()] {
            let mut next = outline.subcommands(parent);
            next.extend((words == help::SYNTAX.name).then_some(help::SETTINGS));
            let words = words.to_owned();
            places.push(Candidates { words, is_prefix: false, next, flags: Vec::new() });
        }
    }
    places.extend(outline.commands.iter().map(|syntax| Candidates {
        words: syntax.name.to_owned(),
        is_prefix: true,
        next: choices(syntax).iter().map(|word| (*word, "")).collect(),
        flags: syntax.visible_flags().collect(),
    }));
    places
}

/// Returns the words from which a command's first argument is chosen.
fn choices(syntax: &Syntax) -> &'static [&'static str] {
    syntax.arguments.first().map_or(&[], |argument| argument.choices)
}

/// Returns the flag as it is completed: with `=` if it takes a value.
fn flag_prefix(flag: &Flag) -> String {
    match flag.value() {
        Value::Switch(_) => format!("-{}", flag.name()),
        Value::Text(_) | Value::Int(_) | Value::Uint(_) | Value::Duration(_) | Value::List => {
            format!("-{}=", flag.name())
        }
    }
}

/// Returns the first sentence of a description, without the full stop.
fn first_sentence(text: &str) -> &str {
    // A note such as "[env: X]" ends it as well.
    let end = text.find(". ").or_else(|| text.find(" [")).unwrap_or(text.len());
    text[..end].trim_end_matches('.')
}

fn bash(outline: &Outline) -> String {
    let mut script = "\
# bash completion for consul. To load it: source <(consul completion bash)
_consul() {
    local word=${COMP_WORDS[COMP_CWORD]} words= next= flags=
    (( COMP_CWORD > 1 )) && words=${COMP_WORDS[1]}
    (( COMP_CWORD > 2 )) && words+=\" ${COMP_WORDS[2]}\"
    (( COMP_CWORD > 3 )) && words+=\" ${COMP_WORDS[3]}\"
    case $words in
"
    .to_owned();
    for place in all_candidates(outline) {
        let next: Vec<&str> = place.next.iter().map(|(word, _)| *word).collect();
        let flags: Vec<String> = place.flags.iter().map(|flag| flag_prefix(flag)).collect();
        let _ = writeln!(
            script,
            "        {}) next='{}' flags='{}' ;;",
            pattern(&place),
            next.join(" "),
            flags.join(" ")
        );
    }
    script.push_str(
        "    esac
    if [[ $word == -* ]]; then
        next=$flags
    fi
    COMPREPLY=($(compgen -W \"$next\" -- \"$word\"))
    [[ ${#COMPREPLY[@]} == 1 && ${COMPREPLY[0]} == *= ]] && compopt -o nospace 2>/dev/null
    return 0
}
complete -o default -F _consul consul
",
    );
    script
}

/// Returns a shell pattern for the words after `consul`. Arguments may follow the name of a command.
fn pattern(Candidates { words, is_prefix, .. }: &Candidates) -> String {
    if *is_prefix { format!("'{words}'|'{words} '*") } else { format!("'{words}'") }
}

fn zsh(outline: &Outline) -> String {
    let mut script = "\
#compdef consul
# zsh completion for consul. To load it: save it as _consul in a directory of $fpath, or source <(consul completion zsh)
_consul() {
    local command=''
    local -a next flags
    (( CURRENT > 2 )) && command=${words[2]}
    (( CURRENT > 3 )) && command+=\" ${words[3]}\"
    (( CURRENT > 4 )) && command+=\" ${words[4]}\"
    case $command in
"
    .to_owned();
    for place in all_candidates(outline) {
        let entry = |(word, about): (String, &str)| {
            // An unescaped colon ends the word.
            let word = word.replace(':', "\\:");
            format!(" {}", quoted(&format!("{word}:{}", first_sentence(about)), "'\\''"))
        };
        let next = place.next.iter();
        let next: String = next.map(|(word, about)| entry(((*word).to_owned(), about))).collect();
        let flags = place.flags.iter();
        let flags: String = flags.map(|flag| entry((flag_prefix(flag), flag.help()))).collect();
        let _ = writeln!(
            script,
            "        ({})\n            next=({})\n            flags=({})\n            ;;",
            pattern(&place),
            next.trim_start(),
            flags.trim_start()
        );
    }
    script.push_str(
        "    esac
    if [[ $PREFIX == -* ]]; then
        _describe -o flag flags -S ''
    elif (( $#next )); then
        _describe command next
    else
        _files
    fi
}
if [[ $funcstack[1] == _consul ]]; then
    _consul \"$@\"
else
    compdef _consul consul
fi
",
    );
    script
}

fn fish(outline: &Outline) -> String {
    let mut script = "\
# fish completion for consul. To load it: consul completion fish | source
function __consul_is --description 'Test whether the command line consists of these words'
    set -l words (commandline -opc)
    test \"$words[2..-1]\" = \"$argv\"
end
function __consul_at --description 'Test whether the command line starts with these words'
    set -l words (commandline -opc)
    set -l last (math 1 + (count $argv))
    test (count $words) -ge $last; and test \"$words[2..$last]\" = \"$argv\"
end
complete -c consul -n __consul_is -f
"
    .to_owned();
    for place in all_candidates(outline) {
        for (word, about) in &place.next {
            let _ = writeln!(
                script,
                "complete -c consul -n {} -f -a {word} -d {}",
                quoted(format!("__consul_is {}", place.words).trim_end(), "\\'"),
                quoted(first_sentence(about), "\\'")
            );
        }
        for flag in &place.flags {
            let needs = match flag.value() {
                Value::Switch(_) => "",
                Value::Text(_)
                | Value::Int(_)
                | Value::Uint(_)
                | Value::Duration(_)
                | Value::List => " -r",
            };
            let _ = writeln!(
                script,
                "complete -c consul -n '__consul_at {}' -o {}{needs} -d {}",
                place.words,
                flag.name(),
                quoted(first_sentence(flag.help()), "\\'")
            );
        }
    }
    script
}

/// Encloses a text in single quotes; `quote` replaces those inside.
fn quoted(text: &str, quote: &str) -> String {
    format!("'{}'", text.replace('\'', quote))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::process::{Command, Stdio};

    use crate::testing::{consul, outline};

    fn script(shell: &str) -> String {
        let printed = consul(&["completion", shell], b"", &[]);
        assert_eq!((printed.status, printed.stderr.as_str()), (0, ""));
        printed.stdout
    }

    /// Returns bash's completions for a command line whose last word is incomplete.
    fn offered(words: &[&str]) -> Vec<String> {
        let quoted: Vec<String> = words.iter().map(|word| format!("'{word}'")).collect();
        let script = format!(
            "{}\nCOMP_WORDS=(consul {}) COMP_CWORD={}\n_consul\nprintf '%s\\n' \"${{COMPREPLY[@]}}\"\n",
            script("bash"),
            quoted.join(" "),
            words.len()
        );
        let mut bash = Command::new("bash")
            .args(["--norc", "-s"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        bash.stdin.take().unwrap().write_all(script.as_bytes()).unwrap();
        let output = bash.wait_with_output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stderr), "");
        let offered = String::from_utf8(output.stdout).unwrap();
        offered.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn bash_completes() {
        let cases: &[(&[&str], &[&str])] = &[
            (&["sn"], &["snapshot"]),
            (&["kv", ""], &["delete", "export", "get", "import", "put", "revert", "sync", "usage"]),
            (&["snapshot", "re"], &["redact", "rehearse", "release", "restore"]),
            (&["acl", "token", "c"], &["clone", "create"]),
            (&["acl", "token", "read", "-se"], &["-self"]),
            (&["kv", "get", "-det"], &["-detailed"]),
            (&["kv", "get", "-http"], &["-http-addr="]),
            (&["kv", "get", "x", "-http"], &["-http-addr="]),
            // File names, which bash completes by itself.
            (&["kv", "get", ""], &[]),
            (&["agent", "-config"], &["-config-file=", "-config-dir=", "-config-format="]),
            (&["agent", "-dev", "-client"], &["-client="]),
            (&["agent", ""], &[]),
            // Hidden flags.
            (&["agent", "-atlas"], &[]),
            (&["completion", ""], &["bash", "zsh", "fish"]),
            (&["operator", "raft", ""], &["list-peers", "remove-peer", "transfer-leader"]),
            (&["operator", "raft", "list-peers", "-det"], &["-detailed"]),
            (&["acl", "replace-token", "a"], &["admin"]),
            (&["help", "sn"], &["snapshot"]),
            (&["help", "sett"], &["settings"]),
            (&["help", "acl", "token", "c"], &["clone", "create"]),
            (&["nonsense", "x"], &[]),
            (&["-"], &[]),
        ];
        for (words, expected) in cases {
            assert_eq!(offered(words), *expected, "{words:?}");
        }
        let all = offered(&[""]);
        for first in ["agent", "kv", "watch"] {
            assert!(all.iter().any(|word| word == first), "{all:?}");
        }
    }

    #[test]
    fn scripts_contain_every_command_and_flag() {
        for shell in ["bash", "zsh", "fish"] {
            let script = script(shell);
            for syntax in outline().commands {
                assert!(script.contains(syntax.name), "{shell}: {}", syntax.name);
                for flag in syntax.visible_flags() {
                    let name = match shell {
                        "fish" => format!("'__consul_at {}' -o {} ", syntax.name, flag.name()),
                        _ => super::flag_prefix(flag),
                    };
                    assert!(script.contains(&name), "{shell}: {name}");
                }
            }
        }
    }

    #[test]
    fn unsupported_shells() {
        let printed = consul(&["completion", "cmd"], b"", &[]);
        assert_eq!(
            (printed.status, printed.text()),
            (1, "unsupported shell \"cmd\": expected bash, zsh or fish\n")
        );
        let printed = consul(&["completion"], b"", &[]);
        assert_eq!(printed.status, 1);
        assert!(printed.stderr.contains("Usage: consul completion "));
    }
}
