//! Parses join targets of the form `provider=aws tag_key=role tag_value="consul server"`.

use super::{Config, Options, OptionsError, PROVIDERS};

/// Why a provider string is invalid. No text quotes a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProviderStringError {
    /// The text is no list of pairs.
    #[error("expected key=value pairs, with double quotes around values that contain spaces")]
    Syntax,
    /// This option is repeated.
    #[error("the option {0} is given twice")]
    Repeated(String),
    /// No provider is named.
    #[error("provider= is missing")]
    NoProvider,
    /// No provider has this name.
    #[error("provider={0} is not supported; use {names}, addresses or DNS names", names = provider_names())]
    UnknownProvider(String),
    /// The provider lacks this option, and has the listed ones.
    #[error("provider={0}: the option {1} is not supported; use {known}", known = .2.join(", "))]
    UnknownOption(&'static str, String, &'static [&'static str]),
    /// The options don't enable this provider.
    #[error("provider={0} needs tag_value")]
    NoTag(&'static str),
    /// The provider refuses its options.
    #[error(transparent)]
    Options(#[from] OptionsError),
}

fn provider_names() -> String {
    Vec::from_iter(PROVIDERS.iter().map(|provider| provider.string_name)).join(", ")
}

impl Config {
    /// Whether a join target is a provider string rather than an address.
    pub fn is_provider_string(text: &str) -> bool {
        text.contains('=')
    }

    /// Parses a provider string.
    ///
    /// # Errors
    /// If the string is malformed, or its provider or options are invalid.
    pub fn from_provider_string(text: &str) -> Result<Self, ProviderStringError> {
        use ProviderStringError::{
            NoProvider, NoTag, Repeated, Syntax, UnknownOption, UnknownProvider,
        };
        let pairs = pairs(text).ok_or(Syntax)?;
        let mut options = Options::new();
        for (key, value) in &pairs {
            if options.insert(key, value).is_some() {
                return Err(Repeated((*key).to_owned()));
            }
        }
        let name = options.remove("provider").ok_or(NoProvider)?;
        let provider = PROVIDERS.iter().find(|provider| provider.string_name == name);
        let provider = provider.ok_or_else(|| UnknownProvider(name.to_owned()))?;
        let name = provider.string_name;
        if let Some(key) = options.keys().find(|key| !provider.options.contains(key)) {
            return Err(UnknownOption(name, (*key).to_owned(), provider.options));
        }
        (provider.read)(&options).map_err(|error| error.in_group(name))?.ok_or(NoTag(name))
    }
}

fn pairs(text: &str) -> Option<Vec<(&str, String)>> {
    let (mut pairs, mut rest) = (Vec::new(), text.trim());
    while !rest.is_empty() {
        let (key, after) = rest.split_once('=')?;
        if key.is_empty() || key.contains(char::is_whitespace) {
            return None;
        }
        let (value, length) = if after.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(after).into_iter::<String>();
            (strings.next()?.ok()?, strings.byte_offset())
        } else {
            let word = after.split(char::is_whitespace).next()?;
            (word.to_owned(), word.len())
        };
        pairs.push((key, value));
        rest = after[length..].trim_start();
    }
    Some(pairs)
}

#[cfg(test)]
mod tests {
    use super::super::{Secret, ec2};
    use super::*;

    #[test]
    fn values_may_be_quoted_or_empty() {
        let text = r#" tag_key=role provider=aws tag_value="a \"b\"" region= addr_type=public_v4 access_key_id=I secret_access_key=s=="#;
        let expected = ec2::Config {
            region: String::new(),
            tag_key: "role".to_owned(),
            tag_value: "a \"b\"".to_owned(),
            address_type: ec2::AddressType::PublicV4,
            credentials: Some(("I".to_owned(), Secret::new("s=="))),
        };
        assert_eq!(Config::from_provider_string(text), Ok(Config::Ec2(expected)));
    }

    #[test]
    fn errors_name_the_option_and_no_secret() {
        for (text, beginning) in [
            ("provider=os password=hidden", "provider=os is not supported; use aws, gce, azure,"),
            ("provider=azure secret_access_key=hidden", "provider=azure needs either tag_name"),
            ("provider=azure tag_name=a tag_value=b vm_scale_set=c", "provider=azure needs either"),
            ("provider=k8s host_network=yes", "k8s.host_network: expected true or false"),
            ("provider=k8s namespace=../a", "k8s.namespace: invalid name"),
            ("provider=srv service=a", "provider=srv needs service and domain"),
            ("provider=srv service=a domain=b..c", "srv.domain: \"_a._tcp.b..c\" is not a valid"),
            ("provider=aws session_token=hidden", "provider=aws: the option session_token is not"),
            ("provider=aws secret_access_key= hidden a=b", "expected key=value"),
            ("provider=aws secret_access_key=\"hidden", "expected key=value"),
            ("provider=aws tag_key=a tag_value=b addr_type=x", "aws.addr_type: expected"),
            ("provider=gce provider=aws", "the option provider is given twice"),
            ("provider=gce", "provider=gce needs tag_value"),
            ("secret_access_key=hidden", "provider= is missing"),
        ] {
            let error = Config::from_provider_string(text).unwrap_err().to_string();
            assert!(error.starts_with(beginning) && !error.contains("hidden"), "{error}");
        }
    }
}
