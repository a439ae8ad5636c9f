//! How the two ends of a connection for requests learn each other's level.
//!
//! The caller begins with a ping in format 1 that announces its level, and the server answers with its own. So the agreement
//! holds for the program at the other end, whatever gossip still says about it. Releases before 0.4.0 have no handshake.

use model::Error;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use wire::compact::{self, DecodeError};

use crate::format::receive;
use crate::{FeatureLevel, Format, ServerError};

/// The hop, the request and the empty envelope of a call in format 1.
#[derive(Serialize, Deserialize)]
struct Hello(Sender, Ping, ((), ()));

#[derive(Serialize, Deserialize)]
enum Sender {
    FirstFrom(FeatureLevel),
}

#[derive(Serialize, Deserialize)]
enum Ping {
    Ping,
}

#[derive(Serialize, Deserialize)]
struct Welcome {
    level: FeatureLevel,
}

/// Returns the first message of a caller of this level.
pub fn hello(own: FeatureLevel) -> Vec<u8> {
    let hello = Hello(Sender::FirstFrom(own), Ping::Ping, ((), ()));
    Format::One.encode(&hello).expect("a ping can be encoded")
}

/// Returns the level of the server that has answered a [`hello`].
///
/// # Errors
/// If no release sends such an answer.
pub fn level_of_server(answer: &[u8]) -> Result<FeatureLevel, DecodeError> {
    let of_older =
        |_| receive::<Result<IgnoredAny, IgnoredAny>>(answer).map(|_| FeatureLevel::Four);
    receive(answer).map(|Welcome { level }| level).or_else(of_older)
}

/// Returns the common level and the answer of a server of the level `own`, if a message is a [`hello`].
pub fn welcome(first: &[u8], own: FeatureLevel) -> Option<(FeatureLevel, Vec<u8>)> {
    let Hello(Sender::FirstFrom(level), ..) = compact::from_slice(first).ok()?;
    let answer = Format::Two.encode(&Welcome { level: own }).ok()?;
    (level >= FeatureLevel::OLDEST_CLIENT).then_some((level.min(own), answer))
}

/// Returns an error in the form that a caller without a handshake decodes.
pub fn refusal(text: String) -> Vec<u8> {
    let refusal = Err::<(), _>(ServerError::Failed(Error::Unavailable(text)));
    Format::One.encode(&refusal).expect("a text can be encoded")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_handshake_of_release_0_4_is_understood() {
        let theirs = b"\x93\x81\xa9FirstFrom\x05\xa4Ping\x92\xc0\xc0";
        assert_eq!(hello(FeatureLevel::Five), theirs);
        let (level, answer) = welcome(theirs, FeatureLevel::Six).unwrap();
        assert_eq!((level, &answer[..]), (FeatureLevel::Five, &b"\x81\xa5level\x06"[..]));
        assert_eq!(level_of_server(&answer).unwrap(), FeatureLevel::Six);
    }

    #[test]
    fn releases_without_a_handshake_are_recognized() {
        let calls: [&[u8]; 3] = [b"\x92\xa5First\xa4Ping", &hello(FeatureLevel::Four), b""];
        for call in calls {
            assert_eq!(welcome(call, FeatureLevel::NEWEST), None);
        }
        for answer in [&b"\x81\xa2Ok\xa4Ping"[..], &refusal("any text".to_owned())] {
            assert_eq!(level_of_server(answer).unwrap(), FeatureLevel::Four);
        }
        assert!(level_of_server(b"\xa4junk").is_err());
    }
}
