//! After a failure with a bucket, names the parameter `as_of` if the bucket's versions have a point that an attack has taken.
//!
//! The time is tried first, with the command's keys, so this can take as long as a verification.

use std::sync::Arc;
use std::time::Duration;

use backup::history::{Damage, NoWayBack, WayBack, find_way_back};
use backup::location;
use backup::stores::{S3, Store, StoreSettings, Timeouts};
use jiff::Timestamp;
use wording::printable;

use super::source::IdentityFiles;
use crate::console::Console;
use crate::flags::{Parsed, Syntax};
use crate::http;

/// How long a bucket that doesn't respond may delay the end of a command.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Prints the hint, if a command that reads backups was given such a bucket.
pub(crate) fn hint(syntax: &Syntax, parsed: &Parsed, console: &mut Console<'_>) {
    if syntax.find("identity").is_none() {
        return;
    }
    let Some((url, bucket)) = given_bucket(parsed, console) else { return };
    let Ok(identities) = IdentityFiles::read(parsed).load(console) else { return };
    let environment = console.env_lookup();
    let search = async {
        let timeouts = Timeouts::default();
        let versions = bucket.open_versioned(&environment, timeouts)?;
        tokio::time::timeout(FIRST_RESPONSE_TIMEOUT, versions.check_versioning()).await??;
        let store = Store::open(&StoreSettings::S3(bucket.clone()), &environment, timeouts)?;
        Ok(find_way_back(&store, Arc::new(versions), identities.as_ref()).await)
    };
    let text = match http::block_on(search) {
        Ok(Ok(way_back)) => advice(url, &way_back),
        Ok(Err(NoWayBack::Failed { damage, reason })) => {
            format!("{}. They have given no state: {}", describe(&damage), printable(&reason))
        }
        Ok(Err(NoWayBack::Needless)) | Err(_) => return,
    };
    console.eprintln(text);
}

/// Returns the first store that the command was given, with its URL, if that is a bucket of S3.
fn given_bucket<'a>(parsed: &'a Parsed, console: &Console<'_>) -> Option<(&'a str, S3)> {
    let environment = console.env_lookup();
    let flags = parsed.given_flags().filter(|(name, _)| ["store", "restore"].contains(name));
    let argument = parsed.arguments.first().map(String::as_str);
    for url in flags.map(|(_, value)| value).chain(argument) {
        let settings = match location::parse_stored_snapshot(url, &environment) {
            Ok((settings, _)) => Ok(settings),
            Err(_) => location::parse_store(url, &environment),
        };
        match settings {
            Ok(StoreSettings::S3(bucket)) => return Some((url, bucket)),
            Ok(_) => return None,
            Err(_) => {}
        }
    }
    None
}

fn describe(damage: &Damage) -> String {
    let key = printable(&damage.key);
    format!("The bucket has earlier versions: {key} was overwritten or deleted at {:.0}", damage.at)
}

fn advice(url: &str, way_back: &WayBack) -> String {
    let WayBack { damage, as_of, index, later_failure } = way_back;
    let later = match later_failure {
        Some(reason) => format!(". What was uploaded last gives no state: {}", printable(reason)),
        None => String::new(),
    };
    format!(
        "{}{later}. The latest state that was built from the versions has index {index}. To open it, use this URL: {}",
        describe(damage),
        wire::shell::quote(&with_time(url, *as_of))
    )
}

/// Sets the parameter `as_of` of a URL, and keeps the others.
fn with_time(url: &str, time: Timestamp) -> String {
    let (place, parameters) = location::split_parameters(url);
    let mut text = format!("{place}?");
    for parameter in parameters.trim_start_matches('?').split('&') {
        if !parameter.is_empty() && !parameter.starts_with("as_of=") {
            text = format!("{text}{parameter}&");
        }
    }
    format!("{text}as_of={time}")
}
