//! Finds the endpoint of a service, as the AWS CLI does.
//!
//! The first of these counts (botocore 1.43, `configprovider.py`, `ConfiguredEndpointProvider`):
//!
//! 1. the service's variable, such as `AWS_ENDPOINT_URL_S3`
//! 2. `AWS_ENDPOINT_URL`
//! 3. the service's `endpoint_url` in the profile's section `services`
//! 4. the profile's `endpoint_url`
//! 5. Amazon's host, to which alone the settings for FIPS and dual stack apply (`args.py`,
//!    `compute_endpoint_resolver_builtin_defaults`)
//!
//! `ignore_configured_endpoint_urls` skips the first four. A profile that is missing or unreadable is an error. So is one
//! with an endpoint in the wrong place, where the CLI would address Amazon.

use super::profiles::{Profile, Profiles, Values, nested};
use super::region::{domains, is_region, profile_name};
use crate::{EnvLookup, Error};

const URL: &str = "endpoint_url";
const DUAL_STACK: &str = "use_dualstack_endpoint";

/// A service of AWS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// The Simple Storage Service.
    S3,
    /// The Security Token Service.
    Sts,
    /// The Elastic Compute Cloud.
    Ec2,
}

impl Service {
    /// Returns its name in hosts and in the files.
    fn name(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Sts => "sts",
            Self::Ec2 => "ec2",
        }
    }

    fn variable(self) -> &'static str {
        match self {
            Self::S3 => "AWS_ENDPOINT_URL_S3",
            Self::Sts => "AWS_ENDPOINT_URL_STS",
            Self::Ec2 => "AWS_ENDPOINT_URL_EC2",
        }
    }
}

/// Where a service is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Endpoint {
    /// At a URL from outside the profile, such as that of a variable.
    Named(String),
    /// At the URL that the profile has.
    OfProfile(String),
    /// At Amazon.
    Amazon(Hosts),
}

impl Endpoint {
    /// Returns the URL for a region.
    ///
    /// # Errors
    /// Those of [`Hosts::in_region`].
    pub fn url(&self, region: &str) -> Result<String, Error> {
        match self {
            Self::Named(url) | Self::OfProfile(url) => Ok(url.clone()),
            Self::Amazon(hosts) => Ok(format!("https://{}", hosts.in_region(region)?)),
        }
    }

    /// Returns whether the bucket of S3 goes into the path, and not into the host name.
    ///
    /// The profile's `addressing_style` decides. The default is the path, except at Amazon's own hosts and at those of
    /// Transfer Acceleration (botocore, `args.py`, `compute_endpoint_resolver_builtin_defaults`).
    pub fn has_bucket_in_path(&self, environment: EnvLookup<'_>) -> bool {
        let profiles = Profiles::read(environment);
        let name = selected_name(environment);
        let profile = profiles.as_ref().ok().and_then(|profiles| profiles.get(&name));
        let style = profile.and_then(|profile| of_s3(profile, "addressing_style"));
        match self {
            Self::Named(url) | Self::OfProfile(url) if !is_accelerated(url) => {
                style != Some("virtual")
            }
            Self::Named(_) | Self::OfProfile(_) | Self::Amazon(_) => style == Some("path"),
        }
    }
}

/// Returns whether a URL is one of Transfer Acceleration, which has no buckets in paths (botocore, `utils.py`,
/// `is_s3_accelerate_url`).
fn is_accelerated(url: &str) -> bool {
    let host = url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/');
    matches!(host, "s3-accelerate.amazonaws.com" | "s3-accelerate.dualstack.amazonaws.com")
}

/// Amazon's hosts of a service, one in each region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hosts {
    service: Service,
    is_fips: bool,
    is_dual_stack: bool,
}

impl Hosts {
    /// Returns whether they are neither those for FIPS nor those for dual stack.
    pub(super) fn are_plain(self) -> bool {
        !self.is_fips && !self.is_dual_stack
    }

    /// Returns the host in a region (botocore, `endpoint-rule-set-1.json` of each service).
    ///
    /// # Errors
    /// If the region is invalid, or has no such host.
    pub fn in_region(self, region: &str) -> Result<String, Error> {
        let Self { service, is_fips, is_dual_stack } = self;
        if !is_region(region) {
            return Err(Error::Credentials(format!("invalid region {region:?}")));
        }
        if service == Service::S3 && is_fips && region.starts_with("cn-") {
            return Err(Error::Credentials(format!(
                "S3 has no FIPS endpoint in {region}; unset use_fips_endpoint and AWS_USE_FIPS_ENDPOINT"
            )));
        }
        let (name, (domain, dual_domain)) = (service.name(), domains(region));
        let fips = if is_fips { "-fips" } else { "" };
        Ok(match (service, is_dual_stack) {
            (Service::S3, true) => format!("{name}{fips}.dualstack.{region}.{domain}"),
            (Service::Sts | Service::Ec2, true) => format!("{name}{fips}.{region}.{dual_domain}"),
            // The ordinary hosts of GovCloud are those for FIPS.
            (Service::Sts | Service::Ec2, false) if region.starts_with("us-gov-") => {
                format!("{name}.{region}.{domain}")
            }
            (_, false) => format!("{name}{fips}.{region}.{domain}"),
        })
    }
}

/// Finds the endpoint of a service in the environment and the selected profile.
///
/// # Errors
/// If no variable names it, and the profile is missing, unreadable or wrong.
pub fn endpoint(service: Service, environment: EnvLookup<'_>) -> Result<Endpoint, Error> {
    let (name, profiles) = (selected_name(environment), Profiles::read(environment));
    let profile = profiles.as_ref().ok().and_then(|it| it.get(&name));
    // Any other text is false (botocore, `utils.py`, `ensure_boolean`).
    let is_true = |text: &str| text.eq_ignore_ascii_case("true");
    let is_on = |variable, key| match environment(variable) {
        Some(value) => is_true(&value),
        None => profile.and_then(|it| it.get(key)).is_some_and(is_true),
    };
    let is_ignored =
        is_on("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "ignore_configured_endpoint_urls");
    let named = environment(service.variable()).or_else(|| environment("AWS_ENDPOINT_URL"));
    if let Some(url) = named.filter(|_| !is_ignored) {
        return Ok(Endpoint::Named(url));
    }
    let profiles = profiles.as_ref().map_err(Clone::clone)?;
    let profile = match profile {
        Some(profile) => profile,
        None if name == "default" => Profile::empty(&name),
        None => return Err(profiles.not_found("profile", &name)),
    };
    if !is_ignored && let Some(url) = configured(service, profiles, profile)? {
        return Ok(Endpoint::OfProfile(url.to_owned()));
    }
    let is_dual_stack = match of_s3(profile, DUAL_STACK).filter(|_| service == Service::S3) {
        Some(value) => is_true(value),
        None => is_on("AWS_USE_DUALSTACK_ENDPOINT", DUAL_STACK),
    };
    let is_fips = is_on("AWS_USE_FIPS_ENDPOINT", "use_fips_endpoint");
    Ok(Endpoint::Amazon(Hosts { service, is_fips, is_dual_stack }))
}

fn selected_name(environment: EnvLookup<'_>) -> String {
    profile_name(environment).unwrap_or_else(|| "default".to_owned())
}

/// Returns a setting below the profile's key `s3`.
fn of_s3<'a>(profile: Profile<'a>, key: &str) -> Option<&'a str> {
    profile.sections().find_map(|it| nested(it, "s3", key))
}

/// Returns the URL that a profile has for a service.
fn configured<'a>(
    service: Service,
    profiles: &'a Profiles,
    profile: Profile<'a>,
) -> Result<Option<&'a str>, Error> {
    let (name, service) = (profile.name, service.name());
    let missing = |section| {
        Error::Credentials(format!(
            "profile {name:?} has services = {section}, but the config file has no section [services {section}] with settings"
        ))
    };
    let services = profile.get("services").map(|section| {
        profiles.services(section).filter(|it| !it.is_empty()).ok_or_else(|| missing(section))
    });
    let services = services.transpose()?;
    if let Some(url) = services.and_then(|it| nested(it, service, URL)).or(profile.get(URL)) {
        return Ok(Some(url));
    }
    let unprefixed = profiles.unprefixed(name);
    let mut sections = profile.sections().chain(services).chain(unprefixed);
    if sections.any(|it| mentions_endpoint(it, service))
        || unprefixed.is_some_and(|it| it.contains_key("services"))
    {
        return Err(Error::Credentials(format!(
            "profile {name:?} has an endpoint that is misspelled or misplaced; set {URL} in the section [profile {name}], or \
             indented below \"{service} =\" in its section of services"
        )));
    }
    Ok(None)
}

/// Returns whether a section has something that is meant as the endpoint of a service.
fn mentions_endpoint(section: &Values, service: &str) -> bool {
    let is_endpoint =
        |key: &str| key.starts_with("endpoint") && !key.starts_with("endpoint_discovery");
    section.iter().any(|(key, value)| {
        let is_of_another = key != service && value.starts_with('\n');
        (is_endpoint(key) && !value.is_empty())
            || (!is_of_another && value.lines().skip(1).any(is_endpoint))
    })
}

#[cfg(test)]
mod tests;
