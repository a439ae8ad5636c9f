//! How the two ends of a connection for requests learn each other's level.
//!
//! The caller begins with a ping in format 1 that announces its level, and the server answers with its own. So the agreement
//! holds for the program at the other end, whatever gossip still says about it.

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

/// Returns the level of the server that has answered a [`hello`]. One that refuses it shares no level with the caller.
///
/// # Errors
/// If no release sends such an answer.
pub fn level_of_server(answer: &[u8]) -> Result<FeatureLevel, DecodeError> {
    let of_refusal =
        |_| receive::<Result<IgnoredAny, IgnoredAny>>(answer).map(|_| FeatureLevel::Earlier);
    receive(answer).map(|Welcome { level }| level).or_else(of_refusal)
}

/// Returns the answer of a server of the level `own`, if a message is the [`hello`] of an agent that it works with.
pub fn welcome(first: &[u8], own: FeatureLevel) -> Option<Vec<u8>> {
    let Hello(Sender::FirstFrom(level), ..) = compact::from_slice(first).ok()?;
    let answer = Format::Two.encode(&Welcome { level: own }).ok()?;
    (level >= FeatureLevel::PREVIOUS).then_some(answer)
}

/// Returns the answer to each message of a caller that got no [`welcome`], in a form that every release decodes.
pub fn refusal(text: String) -> Vec<u8> {
    let refusal = Err::<(), _>(ServerError::Failed(Error::Unavailable(text)));
    Format::One.encode(&refusal).expect("a text can be encoded")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_handshake_of_the_previous_release_is_understood() {
        let theirs = b"\x93\x81\xa9FirstFrom\x08\xa4Ping\x92\xc0\xc0";
        assert_eq!(hello(FeatureLevel::Eight), theirs);
        let answer = welcome(theirs, FeatureLevel::Nine).unwrap();
        assert_eq!(answer, b"\x81\xa5level\x09");
        assert_eq!(level_of_server(&answer).unwrap(), FeatureLevel::Nine);
    }

    #[test]
    fn all_else_is_refused() {
        let calls: [&[u8]; 3] = [b"\x92\xa5First\xa4Ping", &hello(FeatureLevel::Seven), b""];
        for call in calls {
            assert_eq!(welcome(call, FeatureLevel::NEWEST), None);
        }
        for answer in [&b"\x81\xa5level\x06"[..], &refusal("any text".to_owned())] {
            assert_eq!(level_of_server(answer).unwrap(), FeatureLevel::Earlier);
        }
        assert!(level_of_server(b"\xa4junk").is_err());
    }
}
