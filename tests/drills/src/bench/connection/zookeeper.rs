//! A client of ZooKeeper with one request at a time.
//!
//! In ZooKeeper's repository, `zookeeper.jute` has the records, and `ZooDefs.java` the numbers of the operations. A packet,
//! a string and a buffer each begin with their length, and all numbers are big-endian.

use anyhow::{Context, Result, ensure};

use super::length_of;
use super::protocol::Operation;

const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const MULTI: i32 = 14;

/// Stands for any version, for the `xid` of a notification, and for the type of an error and of the end of a transaction.
const NONE: [u8; 4] = (-1_i32).to_be_bytes();

const ALL_PERMISSIONS: i32 = 31;

/// The length of a `ReplyHeader`, which has `xid`, `zxid` and `err`.
const REPLY_HEADER: usize = 16;

/// The timeout of a session. It outlasts a run, so that no client needs pings, and no expiry falls into a measurement.
pub(crate) const SESSION_MILLISECONDS: i32 = 3_600_000;

#[derive(Debug, Clone, Default)]
pub(crate) struct Client {
    /// The number of the last request.
    xid: i32,
    /// Whether the server has a watch. A watch ends with its notification, which lacks the value.
    is_watching: bool,
    /// The beginning of a packet.
    input: Vec<u8>,
}

/// Returns the `ConnectRequest` for a new session.
pub(super) fn greeting() -> Vec<u8> {
    let (version, last_zxid, session, password, is_read_only) =
        ([0; 4], [0; 8], [0; 8], sized(&[0; 16]), [0]);
    let timeout = SESSION_MILLISECONDS.to_be_bytes();
    sized(&[&version[..], &last_zxid, &timeout, &session, &password, &is_read_only].concat())
}

impl Client {
    /// Appends the request.
    pub(super) fn encode(&mut self, operation: Operation<'_>, out: &mut Vec<u8>) {
        let (kind, record) = match operation {
            Operation::Write { pairs: [pair], are_new } => write(pair, are_new),
            Operation::Write { pairs, are_new } => (MULTI, transaction(pairs, are_new)),
            Operation::Read { key, .. } => (GET_DATA, [path(key), vec![0]].concat()),
            Operation::Watch { .. } if self.is_watching => return,
            Operation::Watch { key, .. } => {
                self.is_watching = true;
                (GET_DATA, [path(key), vec![1]].concat())
            }
        };
        self.xid += 1;
        out.extend(sized(&[&self.xid.to_be_bytes()[..], &kind.to_be_bytes(), &record].concat()));
    }

    /// Adds received bytes, and returns the record once a reply or a notification is complete.
    pub(super) fn decode(&mut self, bytes: &[u8]) -> Result<Option<Vec<u8>>> {
        self.input.extend(bytes);
        let Some((length, packet)) = self.input.split_first_chunk() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if packet.len() < length {
            return Ok(None);
        }
        ensure!(packet.len() == length, "ZooKeeper has sent a second packet unasked");
        let mut record = packet;
        // The `ConnectResponse` has no header.
        if self.xid > 0 {
            let header: &[u8; REPLY_HEADER];
            (header, record) = packet.split_first_chunk().context("a reply lacks its header")?;
            let error = i32::from_be_bytes([header[12], header[13], header[14], header[15]]);
            ensure!(error == 0, "ZooKeeper has refused a request with the error {error}");
            ensure!(!record.starts_with(&NONE), "ZooKeeper has refused a transaction");
            if header.starts_with(&NONE) {
                self.is_watching = false;
            }
        }
        let record = record.to_vec();
        self.input.clear();
        Ok(Some(record))
    }
}

/// Returns the operation and its `CreateRequest` or `SetDataRequest`.
fn write((key, value): &(String, Vec<u8>), is_new: bool) -> (i32, Vec<u8>) {
    let mut record = [path(key), sized(value)].concat();
    if !is_new {
        record.extend(NONE);
        return (SET_DATA, record);
    }
    let (acl_count, flags) = (1_i32, 0_i32);
    record.extend(acl_count.to_be_bytes());
    record.extend(ALL_PERMISSIONS.to_be_bytes());
    record.extend([sized(b"world"), sized(b"anyone")].concat());
    record.extend(flags.to_be_bytes());
    (CREATE, record)
}

/// Returns the writes, each after a `MultiHeader`, and the header that ends them.
fn transaction(pairs: &[(String, Vec<u8>)], are_new: bool) -> Vec<u8> {
    let header = |kind: [u8; 4], is_done: bool| [&kind[..], &[is_done.into()], &NONE].concat();
    let mut records = Vec::new();
    for pair in pairs {
        let (kind, record) = write(pair, are_new);
        records.extend(header(kind.to_be_bytes(), false));
        records.extend(record);
    }
    records.extend(header(NONE, true));
    records
}

/// Every key is a child of the root, since a node needs its parent.
fn path(key: &str) -> Vec<u8> {
    sized(format!("/{}", key.replace('/', "-")).as_bytes())
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&length_of(bytes)[..], bytes].concat()
}

/// The packets were captured between ZooKeeper 3.9.6 and its Java client.
#[cfg(test)]
mod tests {
    use super::super::tests::hex;
    use super::*;

    const WATCH: Operation<'_> = Operation::Watch { key: "k", index: 0 };

    fn encoded(client: &mut Client, operation: Operation<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        client.encode(operation, &mut out);
        out
    }

    #[test]
    fn requests_are_those_of_the_java_client() {
        let connect = "0000002d 00000000 0000000000000000 0036ee80 0000000000000000
            00000010 00000000000000000000000000000000 00";
        assert_eq!(greeting(), hex(connect));
        let pairs = ["k", "n"].map(|key| (key.to_owned(), b"v".to_vec()));
        let mut client = Client::default();
        for (operation, packet) in [
            (
                Operation::Write { pairs: &pairs[..1], are_new: true },
                "00000032 00000001 00000001 000000022f6b 0000000176
                 00000001 0000001f 00000005776f726c64 00000006616e796f6e65 00000000",
            ),
            (WATCH, "0000000f 00000002 00000004 000000022f6b 01"),
            (
                Operation::Write { pairs: &pairs[..1], are_new: false },
                "00000017 00000003 00000005 000000022f6b 0000000176 ffffffff",
            ),
            (
                Operation::Write { pairs: &pairs, are_new: false },
                "00000041 00000004 0000000e 0000000500ffffffff 000000022f6b 0000000176 ffffffff
                 0000000500ffffffff 000000022f6e 0000000176 ffffffff ffffffff01ffffffff",
            ),
            (
                Operation::Read { key: "n", is_stale: true },
                "0000000f 00000005 00000004 000000022f6e 00",
            ),
        ] {
            assert_eq!(encoded(&mut client, operation), hex(packet), "{operation:?}");
        }
    }

    #[test]
    fn a_watch_is_renewed_only_after_its_notification_however_that_is_cut() {
        let event = "00000003 00000003 000000022f6b";
        let notification = hex(&format!("0000001e ffffffff 0000000000000003 00000000 {event}"));
        for cut in 0..notification.len() {
            let mut client = Client::default();
            encoded(&mut client, WATCH);
            assert_eq!(client.decode(&notification[..cut]).unwrap(), None);
            assert_eq!(encoded(&mut client, WATCH), b"");
            assert_eq!(client.decode(&notification[cut..]).unwrap(), Some(hex(event)));
            assert_ne!(encoded(&mut client, WATCH), b"");
        }
    }

    #[test]
    fn a_refusal_is_an_error() {
        let missing_node = "00000010 00000005 0000000000000004 ffffff9b";
        let failed_transaction = "00000033 00000004 0000000000000004 00000000
            ffffffff0000000000 00000000 ffffffff00ffffff9b ffffff9b ffffffff01ffffffff";
        for (packet, cause) in [(missing_node, "-101"), (failed_transaction, "transaction")] {
            let error = Client { xid: 1, ..Client::default() }.decode(&hex(packet)).unwrap_err();
            assert!(error.to_string().ends_with(cause), "{error}");
        }
    }
}
