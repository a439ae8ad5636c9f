//! Network coordinates: the methods of `Coordinate`.

use hashicorp::records;
use model::{NodeCoordinate, Text};
use rpc::Meta;

use super::WriteRequest;

records! {
    /// The request of `Coordinate.Update`.
    CoordinateUpdate {
        ..coordinate: NodeCoordinate,
        ..options: WriteRequest,
    }

    /// The response of `Coordinate.ListNodes` and `Coordinate.Node`.
    Coordinates {
        coordinates: Vec<NodeCoordinate> = "Coordinates",
        ..meta: Meta,
    }

    /// An element of the response of `Coordinate.ListDatacenters`. The area is `wan`.
    DatacenterMap {
        datacenter: Text = "Datacenter",
        area: Text = "AreaID",
        coordinates: Vec<NodeCoordinate> = "Coordinates",
    }
}
