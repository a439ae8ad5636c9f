//! User events: `Internal.EventFire`.

use model::{Text, UserEvent};

use super::QueryOptions;

records! {
    /// The request. Its payload is an encoded [`UserEvent`], whose id the client has made.
    EventFireRequest {
        name: Text = "Name",
        payload: Text = "Payload",
        ..options: QueryOptions,
    }
}

objects! {
    UserEvent {
        id = "ID",
        name = "n",
        payload = "p",
        filters.node = "nf",
        filters.service = "sf",
        filters.tag = "tf",
        version = "v",
    }
}
