//! User events: `Internal.EventFire`.

use hashicorp::records;
use model::Text;

use super::QueryOptions;

records! {
    /// The request. Its payload is an encoded [`model::UserEvent`], whose id the client has made.
    EventFireRequest {
        name: Text = "Name",
        payload: Text = "Payload",
        ..options: QueryOptions,
    }
}
