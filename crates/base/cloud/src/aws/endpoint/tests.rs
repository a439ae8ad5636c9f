use super::*;

/// Returns the URL in `us-east-2` for a config file and variables, or else the error.
fn find(service: Service, config: &str, variables: &[(&str, &str)]) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, config).unwrap();
    let usual = [("AWS_CONFIG_FILE", file.path().to_str().unwrap())];
    let environment = |name: &str| {
        variables.iter().chain(&usual).find(|it| it.0 == name).map(|it| it.1.to_owned())
    };
    let url = endpoint(service, &environment).and_then(|it| it.url("us-east-2"));
    url.unwrap_or_else(|error| error.to_string())
}

#[test]
fn the_first_source_names_the_endpoint() {
    let config = "[default]\nendpoint_url = http://profile\nservices = own\n\
                  [services own]\ns3 =\n  endpoint_url = http://s3\nec2 =\n  endpoint_url = http://ec2\n\
                  [profile amazon]\nignore_configured_endpoint_urls = True\nendpoint_url = http://ignored\n\
                  [profile other]\nendpoint_discovery_enabled = true\ndynamodb =\n  endpoint_url = http://other\n";
    let (all, own) = (("AWS_ENDPOINT_URL", "http://all"), ("AWS_ENDPOINT_URL_STS", "http://own"));
    let ignore = |value| ("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", value);
    let amazon = ("AWS_PROFILE", "amazon");
    for (service, variables, expected) in [
        (Service::Sts, &[all, own][..], "http://own"),
        (Service::S3, &[all, own], "http://all"),
        (Service::S3, &[all, ("AWS_PROFILE", "missing")], "http://all"),
        (Service::S3, &[], "http://s3"),
        (Service::Ec2, &[], "http://ec2"),
        (Service::Sts, &[], "http://profile"),
        (Service::S3, &[("AWS_USE_FIPS_ENDPOINT", "true")], "http://s3"),
        (Service::Sts, &[own, ignore("true")], "https://sts.us-east-2.amazonaws.com"),
        (Service::S3, &[all, amazon], "https://s3.us-east-2.amazonaws.com"),
        (Service::S3, &[amazon, ignore("false")], "http://ignored"),
        (Service::S3, &[("AWS_PROFILE", "other")], "https://s3.us-east-2.amazonaws.com"),
    ] {
        assert_eq!(find(service, config, variables), expected, "{variables:?}");
    }
}

#[test]
fn a_wrong_profile_never_leads_to_amazon() {
    for (config, expected) in [
        ("[profile b]\n", "profile \"a\" not found"),
        ("[profile a\nendpoint_url = http://x\n", "no closing bracket"),
        ("[profile a]\nservices = gone\n", "no section [services gone]"),
        ("[profile a]\nservices = s\n[services s]\ns3 =\nendpoint_url = http://x\n", "misplaced"),
        ("[profile a]\ns3 =\n  endpoint_url = http://x\n", "misplaced"),
        ("[profile a]\noutput = json\n  endpoint_url = http://x\n", "misplaced"),
        ("[profile a]\nendpoint-url = http://x\n", "misspelled"),
        ("[profile a]\n[a]\nendpoint_url = http://x\n", "[profile a]"),
    ] {
        let found = find(Service::S3, config, &[("AWS_PROFILE", "a")]);
        assert!(found.contains(expected), "{config}: {found}");
    }
}

#[test]
fn fips_and_dual_stack_come_from_variables_and_the_profile() {
    let both = "[default]\nuse_fips_endpoint = true\nuse_dualstack_endpoint = true\n";
    let of_s3 = "[default]\ns3 =\n  use_dualstack_endpoint = true\n";
    let (no_fips, dual) =
        (("AWS_USE_FIPS_ENDPOINT", "false"), ("AWS_USE_DUALSTACK_ENDPOINT", "TRUE"));
    for (service, config, variables, host) in [
        (Service::S3, both, &[][..], "s3-fips.dualstack.us-east-2.amazonaws.com"),
        (Service::Sts, both, &[no_fips], "sts.us-east-2.api.aws"),
        (Service::Ec2, "", &[dual], "ec2.us-east-2.api.aws"),
        (Service::S3, of_s3, &[], "s3.dualstack.us-east-2.amazonaws.com"),
        (Service::Ec2, of_s3, &[], "ec2.us-east-2.amazonaws.com"),
    ] {
        assert_eq!(find(service, config, variables), format!("https://{host}"));
    }
}

/// The hosts are those that botocore 1.43.11 addresses.
#[test]
fn each_partition_has_its_hosts() {
    for (service, region, is_fips, is_dual_stack, expected) in [
        (Service::S3, "us-gov-west-1", true, false, Some("s3-fips.us-gov-west-1.amazonaws.com")),
        (Service::Sts, "us-gov-west-1", true, false, Some("sts.us-gov-west-1.amazonaws.com")),
        (Service::Ec2, "us-gov-west-1", true, true, Some("ec2-fips.us-gov-west-1.api.aws")),
        (Service::Ec2, "eu-west-1", true, false, Some("ec2-fips.eu-west-1.amazonaws.com")),
        (Service::S3, "cn-north-1", false, true, Some("s3.dualstack.cn-north-1.amazonaws.com.cn")),
        (
            Service::Sts,
            "cn-north-1",
            false,
            true,
            Some("sts.cn-north-1.api.amazonwebservices.com.cn"),
        ),
        (
            Service::Sts,
            "us-isob-east-1",
            true,
            true,
            Some("sts-fips.us-isob-east-1.api.aws.scloud"),
        ),
        (Service::S3, "cn-north-1", true, false, None),
        (Service::S3, "x.example.org/", false, false, None),
    ] {
        let host = Hosts { service, is_fips, is_dual_stack }.in_region(region);
        assert_eq!(host.ok().as_deref(), expected);
    }
}
