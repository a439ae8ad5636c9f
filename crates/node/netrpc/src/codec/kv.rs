//! Keys: the methods of `KVS`.

pub use hashicorp::kv::DirEntry;
use hashicorp::records;
use model::{KvEntry, Text};
use rpc::Meta;

use super::{QueryOptions, WriteRequest};

records! {
    /// The request of `KVS.Apply`, whose response is a bool.
    KvRequest {
        verb: Text = "Op",
        entry: DirEntry = "DirEnt",
        ..options: WriteRequest,
    }

    /// The request of `KVS.Get` and `KVS.List`.
    KeyRequest {
        key: Text = "Key",
        ..options: QueryOptions,
    }

    /// Their response.
    Entries {
        entries: Option<Vec<KvEntry>> = "Entries",
        ..meta: Meta,
    }

    /// The request of `KVS.ListKeys`.
    KeyListRequest {
        prefix: Text = "Prefix",
        separator: Text = "Seperator",
        ..options: QueryOptions,
    }

    /// Its response.
    Keys {
        keys: Option<Vec<Text>> = "Keys",
        ..meta: Meta,
    }
}
