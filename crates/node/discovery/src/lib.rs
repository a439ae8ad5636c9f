//! Finds the addresses at which an agent joins its cluster.
//!
//! [`join`] resolves addresses and repeats the attempts. [`discover`] has the providers that ask a cloud, Kubernetes or DNS for more.

pub mod discover;
pub mod join;

/// Entry points for the fuzz targets.
#[doc(hidden)]
pub mod fuzzing {
    /// Parses a page of instances, and an error response, of the EC2 API.
    pub fn read_ec2(bytes: &[u8]) {
        crate::discover::ec2::fuzz(bytes);
    }
}
