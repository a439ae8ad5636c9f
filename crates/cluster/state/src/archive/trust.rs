//! Records of the certificate authority (type 101): a map whose field `Row` has the row with tagged fields.
//!
//! The recoveries of the row `cluster` are in the field `Recoveries` beside it. Release 0.7.0 skips that, but refuses a row
//! with a field that it lacks.

use std::sync::Arc;

use model::trust::{RecoveryRecord, TrustRow};
use serde::Serialize;
use wire::compact;
use wire::msgpack::{DecodeError, Decoder, Encoder};

use super::invalid_record::InvalidRecord;
use crate::earlier::FULL_TRUST_ROW;
use crate::tables::trust::recorded_form;

const RECOVERIES: &str = "Recoveries";

pub(super) fn encode(out: &mut Vec<u8>, row: &TrustRow) {
    let mut row = row.clone();
    let mut recoveries = Vec::new();
    if let TrustRow::Cluster(cluster) = &mut row {
        recoveries = std::mem::take(&mut cluster.recoveries);
    }
    let row = tagged(&recorded_form(Arc::new(row)));
    if recoveries.is_empty() {
        Encoder::new(out).map_len(1).raw(b"Row").raw(&row);
    } else {
        let (name, recoveries) = (RECOVERIES.as_bytes(), tagged(&recoveries));
        Encoder::new(out).map_len(2).raw(b"Row").raw(&row).raw(name).raw(&recoveries);
    }
}

fn tagged(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    compact::write_tagged(&mut bytes, value).expect("checkpoints can encode every row");
    bytes
}

pub(super) fn decode(bytes: &[u8]) -> Result<TrustRow, InvalidRecord> {
    let (mut decoder, mut fields) = (Decoder::new(bytes), [None, None, None]);
    decoder.fields(&[FULL_TRUST_ROW, "Row", RECOVERIES], |value, field| {
        fields[field] = Some(value.raw()?.to_vec());
        Ok::<_, DecodeError>(())
    })?;
    decoder.finish()?;
    let [full_row, row, recoveries] = fields;
    let mut row: TrustRow =
        compact::from_slice(&full_row.or(row).unwrap_or_default()).map_err(invalid)?;
    if let (TrustRow::Cluster(cluster), Some(bytes)) = (&mut row, recoveries) {
        cluster.recoveries = compact::from_slice::<Vec<RecoveryRecord>>(&bytes).map_err(invalid)?;
    }
    Ok(row)
}

fn invalid(error: compact::DecodeError) -> InvalidRecord {
    InvalidRecord::Other(format!("failed restoring the authority: {error}"))
}

#[cfg(test)]
mod tests {
    use model::trust::ClusterSettings;

    use super::*;

    #[test]
    fn recoveries_are_beside_the_row_that_the_previous_release_reads() {
        let record = RecoveryRecord { node: "s1".to_owned(), ..RecoveryRecord::default() };
        let cluster = ClusterSettings { recoveries: vec![record], ..ClusterSettings::default() };
        let row = TrustRow::Cluster(cluster);
        let (mut with, mut without) = (Vec::new(), Vec::new());
        encode(&mut with, &row);
        encode(&mut without, &TrustRow::Cluster(ClusterSettings::default()));
        // The first byte has the number of fields.
        assert!(with[1..].starts_with(&without[1..]));
        assert_eq!(decode(&with).ok(), Some(row));
    }
}
