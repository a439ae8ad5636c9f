//! The lists of datacenters, which servers before feature level 3 don't have.

use model::{DatacenterCoordinates, Error, Operation, OperationResponse, Text};

use crate::remote::unexpected_response;
use crate::{Cluster, OperateOptions};

impl Cluster {
    /// Returns the local datacenter and then the others, nearest first; `None` while this agent knows no server, or an
    /// older one.
    ///
    /// # Errors
    /// If no server responds.
    pub async fn datacenters(&self) -> Result<Option<Vec<Text>>, Error> {
        match self.list(Operation::Datacenters).await? {
            Some(OperationResponse::Datacenters(names)) => Ok(Some(names)),
            Some(_) => Err(unexpected_response()),
            None => Ok(None),
        }
    }

    /// Returns the WAN coordinates of the servers by datacenter; `None` as for [`Self::datacenters`].
    ///
    /// # Errors
    /// If no server responds.
    pub async fn datacenter_coordinates(
        &self,
    ) -> Result<Option<Vec<DatacenterCoordinates>>, Error> {
        match self.list(Operation::DatacenterCoordinates).await? {
            Some(OperationResponse::DatacenterCoordinates(lists)) => Ok(Some(lists)),
            Some(_) => Err(unexpected_response()),
            None => Ok(None),
        }
    }

    async fn list(&self, operation: Operation) -> Result<Option<OperationResponse>, Error> {
        match self.operate(operation, OperateOptions::default()).await {
            // This agent has sent nothing. The error of a failed call would be `Error::Remote`.
            Err(Error::NoServers | Error::Unavailable(_) | Error::ServerTooOld(_)) => Ok(None),
            result => result.map(Some),
        }
    }
}
