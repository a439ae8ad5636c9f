//! Calls: an array of the hop with the sender's level, the request, and from level 4 an envelope.

use std::borrow::Cow;

use model::Command;
use serde::{Deserialize, Serialize};
use wire::compact::{self, DecodeError, EncodeError};

use super::{echoed, registration, requests};
use crate::{Call, FeatureLevel, Format, Request, Source, SpanIds};

/// A [`crate::Hop`], in the later variants with the level of the sender.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Hop {
    First,
    Forwarded,
    Wan,
    FirstFrom(FeatureLevel),
    ForwardedFrom(FeatureLevel),
    WanFrom(FeatureLevel),
}

impl Hop {
    /// Adds the sender's level, if it has one to announce and a server of this level can decode that.
    fn new(hop: crate::Hop, own: FeatureLevel, server: FeatureLevel) -> Self {
        let (plain, announced, since) = match hop {
            crate::Hop::First => (Self::First, Self::FirstFrom(own), FeatureLevel::Three),
            crate::Hop::Forwarded | crate::Hop::Direct => {
                (Self::Forwarded, Self::ForwardedFrom(own), FeatureLevel::Three)
            }
            crate::Hop::Wan => (Self::Wan, Self::WanFrom(own), FeatureLevel::Four),
        };
        if server.min(own) >= since { announced } else { plain }
    }

    /// Returns the hop, and the highest level of responses that the sender is known to decode.
    fn split(self) -> (crate::Hop, FeatureLevel) {
        match self {
            Self::First => (crate::Hop::First, FeatureLevel::One),
            Self::Forwarded => (crate::Hop::Forwarded, FeatureLevel::One),
            // Older servers reach no other datacenter.
            Self::Wan => (crate::Hop::Wan, FeatureLevel::Three),
            Self::FirstFrom(level) => (crate::Hop::First, level),
            Self::ForwardedFrom(level) => (crate::Hop::Forwarded, level),
            Self::WanFrom(level) => (crate::Hop::Wan, level),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Message<'a> {
    pub(crate) hop: Hop,
    pub(crate) request: Cow<'a, Request>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) envelope: Option<(Option<Source>, Option<SpanIds>)>,
}

/// Encodes a call, without what a server of this level can't decode.
pub(crate) fn encode(
    call: &Call,
    own: FeatureLevel,
    server: FeatureLevel,
) -> Result<Vec<u8>, EncodeError> {
    let Call { hop, request, source, trace } = call;
    let mut request = requests::reduce(request);
    if matches!(
        *request,
        Request::Write(Command::Register(_) | Command::Acl(_) | Command::AutopilotSet(_), _)
    ) && let Request::Write(command, _) = request.to_mut()
    {
        registration::hide(command);
        echoed::hide(command);
    }
    let has_envelope = server >= FeatureLevel::Four && (source.is_some() || trace.is_some());
    let envelope = has_envelope.then(|| (source.clone(), *trace));
    Format::One.encode(&Message { hop: Hop::new(*hop, own, server), request, envelope })
}

/// Decodes a call and the level that its sender has announced.
pub(crate) fn decode(bytes: &[u8]) -> Result<(Call, FeatureLevel), DecodeError> {
    let Message { hop, request, envelope } = compact::from_slice(bytes)?;
    let mut request = request.into_owned();
    if let Request::Write(command, _) = &mut request {
        registration::reveal(command);
        echoed::reveal(command);
    }
    let ((hop, level), (source, trace)) = (hop.split(), envelope.unwrap_or_default());
    Ok((Call { hop, request, source, trace }, level))
}

/// Returns a ping that announces this program's level. Only servers of level 4, or else 3, decode it.
pub(crate) fn ping(needs: FeatureLevel) -> Vec<u8> {
    let envelope = (needs >= FeatureLevel::Four).then_some((None, None));
    let (hop, request) = (Hop::FirstFrom(FeatureLevel::NEWEST), Cow::Owned(Request::Ping));
    Format::One.encode(&Message { hop, request, envelope }).expect("a ping can be encoded")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_gets_what_its_level_decodes() {
        use FeatureLevel::{Four, One, Three, Two};
        let own = FeatureLevel::NEWEST;
        for (hop, server, announced, has_source) in [
            (crate::Hop::First, Two, One, false),
            (crate::Hop::Forwarded, Two, One, false),
            (crate::Hop::First, Three, own, false),
            (crate::Hop::Forwarded, Three, own, false),
            (crate::Hop::Wan, Three, Three, false),
            (crate::Hop::First, Four, own, true),
            (crate::Hop::Wan, Four, own, true),
        ] {
            let source = Some(Source::UnixSocket("a.dc1".into()));
            let sent = Call { source, ..Call::new(hop, Request::Ping) };
            let (received, level) = decode(&sent.encode(server).unwrap()).unwrap();
            let found = (received.hop, level, received.source.is_some());
            assert_eq!(found, (hop, announced, has_source), "{hop:?} to {server:?}");
        }
    }
}
