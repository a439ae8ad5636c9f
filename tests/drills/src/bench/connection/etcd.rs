//! etcd's requests. `api/etcdserverpb/rpc.proto` in its repository has the methods and the numbers of the fields, and
//! <https://protobuf.dev/programming-guides/encoding/> their encoding.

use super::grpc::Client;
use super::protocol::Operation;

/// The field `serializable` of a `RangeRequest`, with the value true.
const SERIALIZABLE: [u8; 2] = [7 << 3, 1];

pub(super) fn encode(client: &mut Client, operation: Operation<'_>, out: &mut Vec<u8>) {
    client.acknowledge(out);
    match operation {
        Operation::Write { pairs: [pair], .. } => {
            client.call("/etcdserverpb.KV/Put", &put_request(pair), out);
        }
        Operation::Write { pairs, .. } => {
            // The field `success`, with a `RequestOp` that has a `request_put`.
            let steps = pairs.iter().map(|pair| field(2, &field(2, &put_request(pair))));
            client.call("/etcdserverpb.KV/Txn", &Vec::from_iter(steps).concat(), out);
        }
        Operation::Read { key, is_stale } => {
            let mut range = field(1, key.as_bytes());
            if is_stale {
                range.extend(SERIALIZABLE);
            }
            client.call("/etcdserverpb.KV/Range", &range, out);
        }
        Operation::Watch { .. } if client.is_streaming() => {}
        Operation::Watch { key, .. } => {
            let create_request = field(1, &field(1, key.as_bytes()));
            client.open_stream("/etcdserverpb.Watch/Watch", &create_request, out);
        }
    }
}

fn put_request((key, value): &(String, Vec<u8>)) -> Vec<u8> {
    [field(1, key.as_bytes()), field(2, value)].concat()
}

/// Returns a field of the wire type `LEN`. Its number must be below 16.
fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut field = vec![number << 3 | 2];
    let mut length = bytes.len();
    while length >= 0x80 {
        field.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    field.push(length.to_le_bytes()[0]);
    field.extend(bytes);
    field
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_those_of_the_guide_to_the_encoding() {
        assert_eq!(field(2, b"testing"), b"\x12\x07testing");
        assert_eq!(field(1, &[0; 150])[..3], [0x0a, 0x96, 0x01]);
    }

    #[test]
    fn each_operation_ends_with_its_message() {
        let pairs = [("k".to_owned(), b"v".to_vec()), ("n".to_owned(), b"w".to_vec())];
        let write = |pairs| Operation::Write { pairs, are_new: false };
        let cases: [(_, &[u8]); 5] = [
            (write(&pairs[..1]), b"\x06\x0a\x01k\x12\x01v"),
            (
                write(&pairs),
                b"\x14\x12\x08\x12\x06\x0a\x01k\x12\x01v\x12\x08\x12\x06\x0a\x01n\x12\x01w",
            ),
            (Operation::Read { key: "k", is_stale: false }, b"\x03\x0a\x01k"),
            (Operation::Read { key: "k", is_stale: true }, b"\x05\x0a\x01k\x38\x01"),
            (Operation::Watch { key: "k", index: 0 }, b"\x05\x0a\x03\x0a\x01k"),
        ];
        for (operation, length_and_message) in cases {
            let mut out = Vec::new();
            encode(&mut Client::default(), operation, &mut out);
            assert!(out.ends_with(length_and_message), "{operation:?}: {}", out.escape_ascii());
        }
    }
}
