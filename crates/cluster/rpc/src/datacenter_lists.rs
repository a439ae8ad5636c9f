//! The lists of datacenters.

use std::pin::pin;

use model::{DatacenterCoordinates, Error, Text, TypedOperation, operation};

use crate::{Cluster, OperateOptions};

impl Cluster {
    /// Returns the local datacenter and then the others, nearest first; `None` while this agent knows no server.
    ///
    /// # Errors
    /// If no server responds.
    pub async fn datacenters(&self) -> Result<Option<Vec<Text>>, Error> {
        self.list(operation::Datacenters).await
    }

    /// Returns the WAN coordinates of the servers by datacenter; `None` as for [`Self::datacenters`].
    ///
    /// # Errors
    /// If no server responds.
    pub async fn datacenter_coordinates(
        &self,
    ) -> Result<Option<Vec<DatacenterCoordinates>>, Error> {
        self.list(operation::DatacenterCoordinates).await
    }

    async fn list<O: TypedOperation>(&self, operation: O) -> Result<Option<O::Response>, Error> {
        let listed = async {
            match self.operate(operation, OperateOptions::default()).await {
                // This agent has sent nothing. The error of a failed call would be `Error::Remote`.
                Err(Error::NoServers | Error::Unavailable(_) | Error::Unsupported(_)) => Ok(None),
                result => result.map(Some),
            }
        };
        self.while_answering(pin!(listed)).await
    }
}
