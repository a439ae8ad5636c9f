//! Records of the certificate authority (type 101): a map whose field `Row` has the row with tagged fields.
//!
//! That is in the form of release 0.5.0, which refuses unknown fields. A row with later ones is in `Full` too.

use std::sync::Arc;

use model::trust::TrustRow;
use protocol::hidden;
use wire::compact;
use wire::msgpack::{DecodeError, Decoder, Encoder};

use super::invalid_record::InvalidRecord;

fn tagged(row: &TrustRow) -> Vec<u8> {
    let mut bytes = Vec::new();
    compact::write_tagged(&mut bytes, row).expect("checkpoints can encode every row");
    bytes
}

pub(super) fn encode(out: &mut Vec<u8>, row: &TrustRow) {
    let mut full = Arc::new(row.clone());
    hidden::hide_trust_row(&mut full);
    let mut former = Arc::clone(&full);
    hidden::hide_trust_fields(&mut former);
    let mut out = Encoder::new(out);
    out.map_len(1 + usize::from(former != full)).raw(b"Row").raw(&tagged(&former));
    if former != full {
        out.raw(b"Full").raw(&tagged(&full));
    }
}

pub(super) fn decode(bytes: &[u8]) -> Result<TrustRow, InvalidRecord> {
    let (mut decoder, mut rows) = (Decoder::new(bytes), [None, None]);
    decoder.fields(&["Full", "Row"], |value, field| {
        rows[field] = Some(value.raw()?.to_vec());
        Ok::<_, DecodeError>(())
    })?;
    decoder.finish()?;
    compact::from_slice(&rows.into_iter().flatten().next().unwrap_or_default())
        .map_err(|error| InvalidRecord::Other(format!("failed restoring the authority: {error}")))
}
