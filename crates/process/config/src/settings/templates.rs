//! The keys that take address templates or host names, which are resolved before validation.

use std::net::ToSocketAddrs;

use serde_json::Value;

use super::network::{self, parse_ip};
use crate::field::List;
use crate::host::AddressError;
use crate::keys::Values;
use crate::location::Problem;
use crate::{Document, Host};

/// Returns a copy of the document with address templates, such as `{{ GetPrivateIP }}`, resolved for this host.
///
/// As in a current Consul, a template without a result leaves its key unset, except for `bind_addr`.
pub(super) fn resolve(
    document: &Document,
    host: &Host,
    warnings: &mut Vec<String>,
) -> Result<Document, Problem> {
    let (values, mut resolved) = (Values::new(&[document]), document.clone());
    let mut expand = |path: &str, text: &str| {
        let addresses = host.resolve(text)?;
        if addresses.is_empty() && text.contains("{{") {
            if path == values.bind_addr.path {
                return Err(AddressError::NoMatch(text.to_owned()));
            }
            warnings.push(format!("{path}: ignoring {text}, which yields no address"));
        }
        Ok(addresses)
    };
    let single = [
        values.advertise_addr,
        values.advertise_addr_wan,
        values.bind_addr,
        values.serf_lan_bind,
        values.serf_wan_bind,
    ];
    let single = single.into_iter().chain(network::tagged(&values).map(|(field, ..)| field));
    let several =
        [values.addresses_dns, values.addresses_http, values.addresses_https, values.client_addr];
    for (field, takes_several) in single.map(|it| (it, false)).chain(several.map(|it| (it, true))) {
        let addresses = field.parse(|text| match expand(field.path, text)? {
            addresses if addresses.contains(' ') && !takes_several => {
                Err(AddressError::SeveralMatches(addresses))
            }
            addresses => Ok(addresses),
        });
        let addresses = addresses.map_err(|problem| {
            let is_malformed = matches!(host.resolve(field.get()), Err(AddressError::Template(..)));
            if field.get().contains("{{") && !is_malformed { problem.transient() } else { problem }
        })?;
        if let Some(addresses) = addresses {
            resolved.insert(field.path, addresses.into());
        }
    }
    let joins =
        [values.retry_join, values.retry_join_wan, values.start_join, values.start_join_wan];
    for field in joins.into_iter().chain([values.recursors]) {
        let is_recursors = field.path == values.recursors.path;
        let mut list = Vec::new();
        for element in field.get() {
            // An error would quote the secrets of a provider string.
            let is_split =
                |it: &&str| is_recursors || (it.contains("{{") && !it.contains("provider="));
            let Some(text) = element.as_str().filter(is_split) else {
                list.push(element.clone());
                continue;
            };
            let invalid = |why| field.problem(why).in_element(field.path, element);
            for address in expand(field.path, text).map_err(invalid)?.split_whitespace() {
                if !list.iter().any(|earlier| *earlier == *address) {
                    list.push(address.into());
                }
            }
        }
        resolved.insert(field.path, Value::Array(list));
    }
    Ok(resolved)
}

/// Replaces the host names in `recursors` by an address each, preferably of IPv4. This may wait for the system's resolver.
///
/// A name without an address stays, and validation reports it.
pub(crate) fn look_up_recursors(document: &mut Document) {
    let look_up = |text: &str| {
        let (name, port) = text.split_once(':').unwrap_or((text, "53"));
        let is_name =
            name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if !is_name || !name.contains(char::is_alphabetic) || parse_ip(text).is_some() {
            return None;
        }
        let addresses = (name, port.parse::<u16>().ok()?).to_socket_addrs().ok()?;
        addresses.min_by_key(std::net::SocketAddr::is_ipv6).map(|it| Value::from(it.to_string()))
    };
    let recursors: List<'_> = Values::new(&[&*document]).recursors;
    let list = recursors.get().iter().map(|it| it.as_str().and_then(look_up).unwrap_or(it.clone()));
    let (path, list) = (recursors.path, Vec::from_iter(list));
    if !list.is_empty() {
        document.insert(path, Value::Array(list));
    }
}
