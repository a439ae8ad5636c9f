//! Tells which recovery key a store needs, after the given ones have failed.

use backup::stores::{self, StoreSettings, Timeouts};
use backup::{Encryption, Location};
use snapshots::seal::{Identities, Recipient};

use crate::http;

/// The environment, as [`Console::env_lookup`](crate::console::Console::env_lookup) returns it.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Returns the end of an error message, with the public keys that a store records. It is empty if they are unknown.
pub(super) fn of_store(
    store: &StoreSettings,
    given: Option<&Identities>,
    environment: Environment<'_>,
) -> String {
    let recorded =
        stores::Store::open(store, environment, Timeouts::default()).ok().and_then(|store| {
            http::block_on(async { Ok(Encryption::of(&store).await?.into_recipients()) }).ok()
        });
    let list = |keys: &[Recipient]| Vec::from_iter(keys.iter().map(ToString::to_string)).join(", ");
    let given = given.map(Identities::recipients).unwrap_or_default();
    let is_given = |key: &Recipient| given.iter().any(|it| it.to_string() == key.to_string());
    match recorded.filter(|it| !it.is_empty()) {
        None => String::new(),
        Some(keys) if keys.iter().any(is_given) => {
            ". -identity has the store's present key, so this is from before a change of the key. Add -identity with the earlier one"
                .to_owned()
        }
        Some(keys) => format!(
            ". The store records the public key(s) {}, and -identity has {}. A key's file names its public key in a comment",
            list(&keys),
            list(&given)
        ),
    }
}

/// Like [`of_store`], for the store that a snapshot is in.
pub(super) fn of_snapshot(
    location: &Location,
    given: Option<&Identities>,
    environment: Environment<'_>,
) -> String {
    let store = match location {
        Location::Standard => return String::new(),
        Location::File(path) => StoreSettings::Local(platform::file::parent(path).to_owned()),
        Location::Object(object) => object.folder(),
    };
    of_store(&store, given, environment)
}
