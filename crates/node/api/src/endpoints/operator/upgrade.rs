//! `/v1/operator/upgrade`: where an upgrade stands, and its last step.

use http_server::Response;
use model::upgrade::{Clients, Finish, Server, Status};
use model::{Command, operation};

use crate::call::{Call, ResponseFuture, json};
use crate::endpoints::operator::operate;
use crate::error::cluster_error;
use crate::json::{Encode, object};

/// Returns where the upgrade stands.
pub(crate) fn status(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let pretty = call.pretty();
    Ok(operate(&call, operation::Upgrade, move |status| json(&*status, pretty)))
}

/// Finishes the upgrade, unless it is finished.
pub(crate) fn finish(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (cluster, options, pretty) =
        (call.api.cluster.clone(), call.write_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let result = cluster.write(Command::FinishUpgrade(Finish::default()), options).await;
        result.map(|_| json(&true, pretty)).map_err(|error| cluster_error(&error))
    }))
}

impl Encode for Status {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Release", &self.release)
                .field("Finished", &self.is_finished)
                .field("Servers", &self.servers)
                .field("Clients", &self.clients);
        });
    }
}

impl Encode for Server {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Name", &self.name)
                .field("Release", &self.release)
                .field("Alive", &self.is_alive)
                .field("Refused", &self.is_refused);
        });
    }
}

impl Encode for Clients {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Release", &self.release).field("Count", &self.count);
        });
    }
}
