//! Recognizes `.hcl` files in a configuration directory that are not meant for the agent.
//!
//! Release 0.0.0 read only `.json` files, so such directories also hold policies and the files of other programs.

use super::keys::KEYS;

/// Returns why an agent skips this text; `None` if it is, or may be, the agent's configuration.
pub(super) fn reason(bytes: &[u8]) -> Option<&'static str> {
    let text = wire::text::decode(bytes).ok()?;
    let text = wire::text::with_line_feeds(&text);
    let items = wire::hcl::read(text.as_bytes()).ok().filter(|items| !items.is_empty())?;
    let rules = acl::policy::parse(text.as_bytes());
    if rules.is_ok_and(|it| it.unknown.is_none() && !it.rules.is_empty()) {
        return Some("it contains ACL rules");
    }
    let mut names = items.iter().filter_map(|item| str::from_utf8(item.names.first()?).ok());
    let is_known = |name| KEYS.find_spelled(name).is_some() || KEYS.find_group(name).is_some();
    (!names.any(is_known)).then_some("none of its keys is a key of the agent")
}

#[cfg(test)]
mod tests {
    use crate::read_services;

    #[test]
    fn only_rules_and_foreign_keys_are_skipped_and_only_in_a_directory() {
        for (text, is_skipped) in [
            (r#"key "app/" { policy = "write" }"#, true),
            (r#"service "web" { policy = "write" } acl = "read""#, true),
            (r#"{"service_prefix": {"": {"policy": "read"}}}"#, true),
            (r#"job "web" { type = "service" }"#, true),
            (r#"key "app/" { policy = "write" } server = true"#, false),
            ("acl { enabled = true, default_polcy = \"deny\" }", false),
            ("verify_incoming = true\nverify_outgong = true", false),
            ("job {", false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let file = dir.path().join("a.hcl");
            std::fs::write(&file, text).unwrap();
            let mut warnings = Vec::new();
            let read = read_services(&[dir.path().to_owned()], &mut warnings);
            assert_eq!((read.is_ok(), warnings.len() == 1), (is_skipped, is_skipped), "{text}");
            assert!(read_services(&[file], &mut warnings).is_err(), "{text}");
        }
    }
}
