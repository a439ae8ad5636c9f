//! Tests of parsing and serializing parts.

use super::*;
use crate::{RestoreBegin, Uuid};

fn params<'a>(
    parameters: &'a [(&'a str, &'a str)],
    prefixes: &'a mut Vec<&'a [u8]>,
) -> PartParams<'a> {
    prefixes.extend(
        parameters
            .iter()
            .filter(|(name, _)| *name == "kv-prefix")
            .map(|(_, value)| value.as_bytes()),
    );
    let get = |wanted: &str| {
        let found = parameters.iter().find(|(name, _)| *name == wanted);
        found.map(|(_, value)| value.as_bytes())
    };
    PartParams {
        only: get("only"),
        skip: get("skip"),
        kv_prefixes: prefixes,
        into_prefix: get("into-prefix"),
        mode: get("mode"),
    }
}

fn parse(parameters: &[(&str, &str)]) -> Result<RestorePart, String> {
    let mut prefixes = Vec::new();
    RestorePart::parse(params(parameters, &mut prefixes)).map_err(|error| error.to_string())
}

#[test]
fn parses_valid_parameters() {
    let part = parse(&[("only", "kv,acl")]).unwrap();
    assert!(
        part.includes(Section::Kv) && part.includes(Section::Acl) && part.sections().len() == 2
    );
    assert_eq!(part.mode(), RestoreMode::Replace);
    assert_eq!(part.target_prefixes(), [Text::default()]);
    assert!(part.includes_key(b"any"));

    let part = parse(&[("skip", "catalog, sessions"), ("mode", "merge")]).unwrap();
    let names: Vec<&str> = part.sections().iter().map(|it| it.name()).collect();
    assert_eq!(names, ["acl", "kv", "queries"]);
    assert_eq!(part.mode(), RestoreMode::Merge);

    let part = parse(&[("kv-prefix", "a/"), ("into-prefix", "b/")]).unwrap();
    assert_eq!(part.sections().len(), 1);
    assert!(part.includes_key(b"a/x") && !part.includes_key(b"b/x"));
    assert_eq!(part.target_prefixes(), [Text::from("b/")]);

    // A prefix that starts with another one is redundant.
    let nested = [("kv-prefix", "b"), ("kv-prefix", "a/b"), ("kv-prefix", "a"), ("kv-prefix", "a")];
    let part = parse(&nested).unwrap();
    assert_eq!(part.prefixes(), [Text::from("a"), Text::from("b")]);

    let part = parse(&[("only", "sessions")]).unwrap();
    assert!(part.target_prefixes().is_empty() && !part.includes_key(b"any"));

    // All keys are restored under a new prefix.
    let part = parse(&[("kv-prefix", ""), ("into-prefix", "old/")]).unwrap();
    assert!(part.includes_key(b"any"));
}

#[test]
fn rejects_invalid_parameters() {
    let cases: &[(&[(&str, &str)], &str)] = &[
        (&[], "no part selected: specify only, skip or kv-prefix"),
        (&[("mode", "merge")], "no part selected: specify only, skip or kv-prefix"),
        (&[("only", "kv"), ("skip", "acl")], "only and skip can't be combined"),
        (&[("only", "")], "unknown part \"\": must be catalog, sessions, acl, kv or queries"),
        (
            &[("only", "kv,nodes")],
            "unknown part \"nodes\": must be catalog, sessions, acl, kv or queries",
        ),
        (&[("skip", "KV")], "unknown part \"KV\": must be catalog, sessions, acl, kv or queries"),
        (
            &[("skip", "catalog,sessions,acl,kv,queries")],
            "nothing to restore: all parts are skipped",
        ),
        (
            &[("only", "acl"), ("kv-prefix", "a")],
            "kv-prefix requires kv to be among the restored parts",
        ),
        (&[("only", "kv"), ("into-prefix", "a")], "into-prefix requires exactly one kv-prefix"),
        (&[("into-prefix", "a")], "into-prefix requires exactly one kv-prefix"),
        (
            &[("kv-prefix", "a"), ("kv-prefix", "b"), ("into-prefix", "c")],
            "into-prefix requires exactly one kv-prefix",
        ),
        (
            &[("kv-prefix", "a"), ("into-prefix", "")],
            "an empty into-prefix would delete all other keys: specify mode=merge",
        ),
        (&[("only", "kv"), ("mode", "add")], "unknown mode \"add\": must be replace or merge"),
    ];
    for (parameters, error) in cases {
        assert_eq!(parse(parameters).unwrap_err(), *error, "{parameters:?}");
    }
    let many = vec![("kv-prefix", "a"); PART_PREFIXES_MAX + 1];
    assert!(parse(&many).unwrap_err().starts_with("too many kv-prefix"));
    let long = "a".repeat(PART_PREFIX_LEN_MAX + 1);
    assert!(parse(&[("kv-prefix", &long)]).is_err());
}

/// A full restore has the same serialized form as in releases without partial restores.
#[test]
fn full_restore_is_serialized_as_before() {
    let begin = RestoreBegin {
        follows: Vec::new(),
        id: Uuid::from_u128(7),
        last_index: 1000,
        snapshot_index: 3,
        part: None,
    };
    let mut recorded = vec![0x93, 0xc4, 16];
    recorded.extend([0; 15]);
    recorded.extend([7, 0xcd, 0x03, 0xe8, 3]);
    assert_eq!(rmp_serde::to_vec(&begin).unwrap(), recorded);
    let read: RestoreBegin = rmp_serde::from_slice(&recorded).unwrap();
    assert_eq!(read, begin);

    // An older release must reject a partial restore instead of restoring everything.
    #[derive(Debug, serde::Deserialize)]
    #[allow(dead_code, reason = "only whether it can be read matters")]
    struct Before(Uuid, u64, u64);
    let part = parse(&[("kv-prefix", "a/"), ("into-prefix", "b/"), ("mode", "merge")]).unwrap();
    let with_part = RestoreBegin { part: Some(part), ..begin };
    let written = rmp_serde::to_vec(&with_part).unwrap();
    assert!(rmp_serde::from_slice::<Before>(&written).is_err());
    let read: RestoreBegin = rmp_serde::from_slice(&written).unwrap();
    assert_eq!(read, with_part);
}

#[test]
fn rejects_invalid_serialized_parts() {
    let serialized = SerializedPart {
        sections: BTreeSet::new(),
        prefixes: Vec::new(),
        into: None,
        mode: RestoreMode::Merge,
    };
    let written = rmp_serde::to_vec(&serialized).unwrap();
    assert!(rmp_serde::from_slice::<RestorePart>(&written).is_err());
}
