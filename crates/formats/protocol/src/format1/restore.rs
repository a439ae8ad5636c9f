//! The request and the summary of a restore.

use serde::Serialize;
use wire::compact::EncodeError;

use crate::{Format, Hop, RestoreOptions, RestoreSummary, Source};

#[derive(Serialize)]
enum Request<O> {
    Restore(Hop, O),
}

/// Encodes a request. Unset fields are left out at the end, so that a server fails to decode only what it lacks.
pub(crate) fn encode(hop: Hop, options: &RestoreOptions) -> Result<Vec<u8>, EncodeError> {
    let RestoreOptions {
        token,
        datacenter,
        skip_unknown: skip,
        part,
        dry_run,
        source: _,
        keeps_deleted_tokens,
        takeover,
    } = options;
    let one = Format::One;
    if takeover.is_some() {
        let all = (
            token,
            datacenter,
            skip,
            part,
            dry_run,
            None::<Source>,
            keeps_deleted_tokens,
            takeover,
        );
        return one.encode(&Request::Restore(hop, all));
    }
    if *keeps_deleted_tokens {
        let all = (token, datacenter, skip, part, dry_run, None::<Source>, true);
        return one.encode(&Request::Restore(hop, all));
    }
    match (part, dry_run) {
        (None, false) => one.encode(&Request::Restore(hop, (token, datacenter, skip))),
        (Some(_), false) => one.encode(&Request::Restore(hop, (token, datacenter, skip, part))),
        (_, true) => one.encode(&Request::Restore(hop, (token, datacenter, skip, part, dry_run))),
    }
}

/// Moves each warning among the skipped records, with the count 0.
pub(crate) fn hide_warnings(summary: &mut RestoreSummary) {
    summary.skipped.extend(summary.warnings.drain(..).map(|text| (text, 0)));
}

/// Undoes [`hide_warnings`].
pub(crate) fn reveal_warnings(summary: &mut RestoreSummary) {
    let warnings = summary.skipped.extract_if(.., |(_, count)| *count == 0);
    summary.warnings.extend(warnings.map(|(text, _)| text));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reply;

    #[test]
    fn no_format_loses_the_wish_to_keep_tokens_deleted() {
        let options = RestoreOptions { keeps_deleted_tokens: true, ..RestoreOptions::default() };
        assert_eq!(crate::Leveled::level(&options), crate::FeatureLevel::Six);
        let request = crate::SnapshotRequest::Restore(Hop::First, options);
        for format in [Format::One, Format::Two] {
            let bytes = request.encode(format).unwrap();
            assert_eq!(crate::SnapshotRequest::decode(&bytes).unwrap(), request);
        }
    }

    #[test]
    fn warnings_add_no_field() {
        let (skipped, warnings) = (vec![("Area".to_owned(), 2)], vec!["why".to_owned()]);
        let summary = RestoreSummary { skipped, preview: None, warnings };
        let mut bytes = Vec::new();
        Reply::new(Ok(summary.clone()), Format::One).write(Some(&mut bytes), 100).unwrap();
        assert_eq!(bytes, b"\x81\xa2Ok\x91\x92\x92\xa4Area\x02\x92\xa3why\x00");
        assert_eq!(Reply::decode(&bytes, Format::One).unwrap(), Ok(summary));
    }
}
