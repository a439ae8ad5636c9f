//! `ACL.Authorize`, with which an agent asks what a token may do in another datacenter.

use hashicorp::records;
use model::Text;

use super::QueryOptions;

records! {
    /// The request. Its response is the list of its actions.
    AuthorizeRequest {
        actions: Vec<Action> = "Requests",
        ..options: QueryOptions,
    }

    /// An access to a resource, and in the response whether it is allowed.
    Action {
        resource: Text = "Resource",
        segment: Text = "Segment",
        access: Text = "Access",
        is_allowed: bool = "Allow",
    }
}
