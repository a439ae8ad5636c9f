//! Golden files of encoded messages. They detect an incompatible change of a protocol without running an older release.
//!
//! Each line of such a file has the name of a message and its bytes, quoted and escaped as in Rust.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// Pairs each value with the name of its variant. Fails to compile if the list lacks a variant.
///
/// # Panics
/// If there is no value of a listed variant.
#[macro_export]
macro_rules! each_variant {
    ($type:ident { $($variant:ident),* $(,)? } of $values:expr) => {
        $crate::name_variants(
            stringify!($type),
            &[$(stringify!($variant)),*],
            $values,
            |value| match value { $($type::$variant { .. } => stringify!($variant),)* },
        )
    };
}

/// The function behind [`each_variant`]. The second and later values of a variant get a number in their names.
pub fn name_variants<T>(
    kind: &str,
    variants: &[&str],
    values: impl IntoIterator<Item = T>,
    variant_of: fn(&T) -> &'static str,
) -> Vec<(String, T)> {
    let mut counts = BTreeMap::new();
    let name = |value: T| {
        let variant = variant_of(&value);
        let count = counts.entry(variant).or_insert(0_usize);
        *count += 1;
        let name = match count {
            1 => format!("{kind}.{variant}"),
            count => format!("{kind}.{variant}.{count}"),
        };
        (name, value)
    };
    let named: Vec<(String, T)> = values.into_iter().map(name).collect();
    for variant in variants {
        assert!(
            counts.contains_key(variant),
            "{kind}::{variant} has no value to compare with a recording"
        );
    }
    named
}

/// Compares encoded messages with the content of their golden file.
///
/// # Panics
/// If the bytes of a message differ, if a message isn't in the file, or if the file has a message that isn't given.
pub fn assert_recorded(recorded: &str, messages: &[(String, Vec<u8>)]) {
    let lines = recorded.lines().filter(|line| !line.starts_with('#'));
    let recordings: BTreeMap<&str, &str> = lines.filter_map(|line| line.split_once(' ')).collect();
    let mut complaints = String::new();
    let mut names = BTreeSet::new();
    for (name, bytes) in messages {
        assert!(names.insert(name.as_str()), "two messages are named {name}");
        let written = format!("\"{}\"", bytes.escape_ascii());
        match recordings.get(name.as_str()) {
            Some(recording) if **recording == written => {}
            Some(recording) => {
                let _ = writeln!(
                    complaints,
                    "{name} differs:\n  recorded {recording}\n  written  {written}"
                );
            }
            None => {
                let _ = writeln!(complaints, "not recorded:\n{name} {written}");
            }
        }
    }
    for name in recordings.keys().filter(|name| !names.contains(*name)) {
        let _ = writeln!(complaints, "recorded, but missing from the messages: {name}");
    }
    assert!(
        complaints.is_empty(),
        "messages are incompatible with released versions; see docs/internals/rpc.md for how to change them\n{complaints}"
    );
}

/// Returns the bytes of one message in a golden file.
///
/// # Panics
/// If the file lacks it.
pub fn recording(recorded: &str, name: &str) -> Vec<u8> {
    let line = recorded.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(" \""));
    let mut rest = line.and_then(|it| it.strip_suffix('"')).expect("the message is recorded");
    let escaped = Vec::from_iter((0..=u8::MAX).map(|byte| (byte.escape_ascii().to_string(), byte)));
    let next = || {
        let (text, byte) = escaped.iter().find(|(text, _)| rest.starts_with(text))?;
        rest = &rest[text.len()..];
        Some(*byte)
    };
    std::iter::from_fn(next).collect()
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    enum Message {
        Hello(u8),
        Goodbye,
    }

    fn messages(values: Vec<Message>) -> Vec<(String, Vec<u8>)> {
        let named = each_variant!(Message { Hello, Goodbye } of values);
        let encode = |message| match message {
            Message::Hello(number) => vec![number, b'"'],
            Message::Goodbye => Vec::new(),
        };
        let messages = named.into_iter();
        messages.map(|(name, message)| (name, encode(message))).collect()
    }

    #[test]
    fn every_difference_is_found() {
        let all = messages(vec![Message::Hello(1), Message::Goodbye, Message::Hello(2)]);
        let recorded = r#"# remark
Message.Hello "\x01\""
Message.Goodbye ""
Message.Hello.2 "\x02\""
"#;
        assert_recorded(recorded, &all);
        assert_eq!(recording(recorded, "Message.Hello"), all[0].1);
        for other in [
            recorded.replace("x02", "x03"),
            recorded.replace("Message.Goodbye \"\"\n", ""),
            format!("{recorded}Message.Before \"\"\n"),
        ] {
            assert!(catch_unwind(|| assert_recorded(&other, &all)).is_err());
        }
        assert!(catch_unwind(|| messages(vec![Message::Goodbye])).is_err());
    }
}
