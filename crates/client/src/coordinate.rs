//! Network coordinates of nodes: `/v1/coordinate/`.

use std::time::Duration;

use reqwest::Method;
use serde::Deserialize;

use crate::request::ApiRequest;
use crate::{Client, Error, QueryOptions};

/// The network coordinate of a node.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CoordinateEntry {
    /// The name of the node.
    pub node: String,
    /// Its coordinate.
    pub coord: Coordinate,
}

/// The network coordinates of the servers of a datacenter.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DatacenterCoordinates {
    /// The name of the datacenter.
    pub datacenter: String,
    /// The coordinates of its servers.
    #[serde(deserialize_with = "crate::null_is_default")]
    pub coordinates: Vec<CoordinateEntry>,
}

/// A Vivaldi network coordinate, in seconds of round-trip time.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Coordinate {
    /// The Euclidean part.
    pub vec: Vec<f64>,
    /// The error estimate, from 0 to 1.5.
    pub error: f64,
    /// The offset that corrects for systematic errors; may be negative.
    pub adjustment: f64,
    /// The height: the part of the delay that all paths from this node share.
    pub height: f64,
}

impl Coordinate {
    /// Estimates the round-trip time to another coordinate; `None` if their dimensions differ or a value is not finite.
    pub fn distance(&self, other: &Self) -> Option<Duration> {
        let seconds = self.to_model().distance_to(&other.to_model());
        Duration::try_from_secs_f64(seconds).ok()
    }

    fn to_model(&self) -> model::Coordinate {
        model::Coordinate {
            vec: self.vec.clone(),
            error: self.error,
            adjustment: self.adjustment,
            height: self.height,
        }
    }
}

impl Client {
    /// Returns the coordinates of all nodes of the agent's datacenter.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn coordinate_nodes(&self) -> Result<Vec<CoordinateEntry>, Error> {
        self.coordinate_nodes_in("").await
    }

    /// Returns the coordinates of all nodes of a datacenter; of the agent's own if the name is empty.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn coordinate_nodes_in(
        &self,
        datacenter: &str,
    ) -> Result<Vec<CoordinateEntry>, Error> {
        let options = QueryOptions { datacenter: datacenter.to_owned(), ..QueryOptions::default() };
        let request =
            ApiRequest::new(Method::GET, "/v1/coordinate/nodes").parameters(options.parameters());
        let response = self.send_ok(request).await?;
        let entries = self.json::<Option<Vec<CoordinateEntry>>>(response).await?;
        Ok(entries.unwrap_or_default())
    }

    /// Returns the coordinates of the servers of all datacenters.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn coordinate_datacenters(&self) -> Result<Vec<DatacenterCoordinates>, Error> {
        let request = ApiRequest::new(Method::GET, "/v1/coordinate/datacenters");
        let response = self.send_ok(request).await?;
        let entries = self.json::<Option<Vec<DatacenterCoordinates>>>(response).await?;
        Ok(entries.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances() {
        let at = |x: f64, height: f64, adjustment: f64| Coordinate {
            vec: vec![x, 0.0],
            error: 0.0,
            adjustment,
            height,
        };
        let millis = |a: &Coordinate, b: &Coordinate| a.distance(b).map(|d| d.as_millis());
        assert_eq!(millis(&at(0.0, 0.001, 0.005), &at(0.01, 0.002, -0.001)), Some(17));
        assert_eq!(millis(&at(0.0, 0.0, 0.0), &Coordinate::default()), None);
        assert_eq!(millis(&at(0.0, 0.0, 0.0), &at(f64::NAN, 0.0, 0.0)), None);
    }
}
