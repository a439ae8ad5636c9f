//! AWS regions, and the domains of their partitions.

use super::profiles::Profiles;
use crate::EnvLookup;

/// Returns whether `text` is a valid region. A region becomes part of a host name, so it must not be able to change the domain.
pub fn is_region(text: &str) -> bool {
    (1..=32).contains(&text.len())
        && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
}

/// Returns the domain of a region's services.
pub fn domain(region: &str) -> &'static str {
    domains(region).0
}

/// Returns the domain of a region's services, and that of their dual-stack endpoints.
///
/// Each partition has its own accounts and domains (botocore, `data/partitions.json`).
pub(super) fn domains(region: &str) -> (&'static str, &'static str) {
    const PARTITIONS: [(&str, (&str, &str)); 6] = [
        ("cn-", ("amazonaws.com.cn", "api.amazonwebservices.com.cn")),
        ("eusc-", ("amazonaws.eu", "api.amazonwebservices.eu")),
        ("us-iso-", ("c2s.ic.gov", "api.aws.ic.gov")),
        ("us-isob-", ("sc2s.sgov.gov", "api.aws.scloud")),
        ("us-isof-", ("csp.hci.ic.gov", "api.aws.hci.ic.gov")),
        ("eu-isoe-", ("cloud.adc-e.uk", "api.cloud-aws.adc-e.uk")),
    ];
    let found = PARTITIONS.iter().find(|(prefix, _)| region.starts_with(prefix));
    found.map_or(("amazonaws.com", "api.aws"), |(_, domains)| *domains)
}

/// Returns the region from the environment or the selected profile.
pub fn region(environment: EnvLookup<'_>) -> Option<String> {
    setting(environment, &["AWS_REGION", "AWS_DEFAULT_REGION"], "region")
}

/// Returns a setting of the AWS tools: the first of the variables that is set, or else the value in the selected profile.
///
/// A missing profile isn't an error here; looking up its endpoint or its credentials reports it.
pub(super) fn setting(environment: EnvLookup<'_>, variables: &[&str], key: &str) -> Option<String> {
    let mut variables = variables.iter();
    variables.find_map(|name| environment(name)).or_else(|| {
        let profiles = Profiles::read(environment).ok()?;
        let name = profile_name(environment);
        let profile = profiles.get(name.as_deref().unwrap_or("default"))?;
        profile.get(key).map(str::to_owned)
    })
}

/// Returns the name of the profile that the environment selects.
///
/// The AWS CLI prefers `AWS_DEFAULT_PROFILE`, the SDK for Go `AWS_PROFILE`. All tools support the latter.
pub(super) fn profile_name(environment: EnvLookup<'_>) -> Option<String> {
    environment("AWS_PROFILE").or_else(|| environment("AWS_DEFAULT_PROFILE"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_has_its_domain() {
        for (region, expected) in [
            ("eu-west-1", "amazonaws.com"),
            ("us-gov-west-1", "amazonaws.com"),
            ("cn-north-1", "amazonaws.com.cn"),
            ("eusc-de-east-1", "amazonaws.eu"),
            ("us-iso-east-1", "c2s.ic.gov"),
            ("us-isob-east-1", "sc2s.sgov.gov"),
            ("us-isof-south-1", "csp.hci.ic.gov"),
            ("eu-isoe-west-1", "cloud.adc-e.uk"),
        ] {
            assert_eq!(domain(region), expected, "{region}");
            assert!(is_region(region));
        }
        assert!(!is_region("x.example.org/"));
        assert!(!is_region(""));
    }
}
