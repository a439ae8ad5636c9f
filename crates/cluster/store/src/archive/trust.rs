//! Records of the certificate authority (type 101): a map whose field `Row` has the row with tagged fields.

use model::trust::TrustRow;
use wire::compact;
use wire::msgpack::{DecodeError, Decoder, Encoder};

use super::invalid_record::InvalidRecord;

pub(super) fn encode(out: &mut Vec<u8>, row: &TrustRow) {
    let mut bytes = Vec::new();
    compact::write_tagged(&mut bytes, row).expect("checkpoints can encode every row");
    Encoder::new(out).map_len(1).raw(b"Row").raw(&bytes);
}

pub(super) fn decode(bytes: &[u8]) -> Result<TrustRow, InvalidRecord> {
    let (mut decoder, mut row) = (Decoder::new(bytes), Vec::new());
    decoder.fields(&["Row"], |value, _| {
        row = value.raw()?.to_vec();
        Ok::<_, DecodeError>(())
    })?;
    decoder.finish()?;
    compact::from_slice(&row)
        .map_err(|error| InvalidRecord::Other(format!("failed restoring the authority: {error}")))
}
