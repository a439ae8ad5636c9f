//! Access control for the requests that the agent answers from its own state.

use std::time::Duration;

use agent::Authorization;
use http_server::Response;
use model::{Access, Resource};

use crate::call::{Call, ResponseFuture};
use crate::error::cluster_error;

/// How often the token of a stream or of a long recording is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Call<'_> {
    /// Resolves the ACL token of a request that this agent authorizes itself.
    pub(crate) fn authorization(
        &self,
    ) -> impl Future<Output = Result<Authorization, Response>> + Send + use<> {
        let (agent, token) = (self.api.agent.clone(), self.token());
        async move {
            let authorization = agent.acl().resolve(&token).await;
            authorization.map_err(|error| cluster_error(&error))
        }
    }

    /// Returns a future that completes with the denial once the token no longer grants read access to the agent.
    pub(crate) fn read_access_lost(&self) -> impl Future<Output = Response> + Send + use<> {
        let (agent, token) = (self.api.agent.clone(), self.token());
        async move {
            loop {
                tokio::time::sleep(RECHECK_INTERVAL).await;
                let checked = agent.acl().resolve(&token).await.and_then(|it| match it {
                    Authorization::Unenforced => Ok(()),
                    Authorization::Enforced(it) => {
                        let node = agent.node().as_bytes();
                        it.unobserved().require(Resource::Agent, node, Access::Read)
                    }
                });
                if let Err(error) = checked {
                    return cluster_error(&error);
                }
            }
        }
    }

    /// Responds with `response` if the token grants this access to the agent. A long read ends when it no longer does.
    pub(crate) fn with_agent_access(
        &self,
        access: Access,
        response: impl Future<Output = Result<Response, Response>> + Send + 'static,
    ) -> ResponseFuture {
        let (agent, authorization) = (self.api.agent.clone(), self.authorization());
        let lost = self.read_access_lost();
        ResponseFuture::new(async move {
            let node = agent.node().as_bytes();
            let permission = authorization.await?.require(Resource::Agent, node, access);
            permission.map_err(|error| cluster_error(&error))?;
            tokio::select! {
                biased;
                response = response => response,
                denial = lost, if access == Access::Read => Err(denial),
            }
        })
    }
}
