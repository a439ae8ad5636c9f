//! Decoders for tokens, and for values that several ACL objects have. The servers validate their content.

use std::time::Duration;

use model::{Text, Token, TokenDetails, TokenKind};

use super::time::{self, ZERO_TIME};
use crate::json::{Decode, DecodeError, DecodeFields, Reader};

/// The most elements of a list that are decoded. Servers accept no more.
const ITEMS_MAX: usize = 1024;

/// A token in a request.
#[derive(Default)]
pub(super) struct TokenBody {
    pub(super) token: Token,
    pub(super) ttl: Option<Duration>,
}

pub(super) fn read_bootstrap(reader: &mut Reader<'_>) -> Result<Token, DecodeError> {
    let mut token = Token::default();
    reader.object(|reader, name| match name {
        b"bootstrapsecret" => token.secret.0.decode(reader),
        _ => reader.skip(),
    })?;
    Ok(token)
}

pub(super) fn read_token(reader: &mut Reader<'_>) -> Result<TokenBody, DecodeError> {
    let TokenBody { mut token, mut ttl } = TokenBody::default();
    reader.object(|reader, name| match name {
        b"accessorid" => read_accessor(reader, &mut token.details),
        b"secretid" => token.secret.0.decode(reader),
        b"description" => token.description.decode(reader),
        b"type" => token.legacy_type.decode(reader),
        b"rules" => token.legacy_rules.decode(reader),
        b"authmethod" => token.details.auth_method.decode(reader),
        b"local" => token.details.is_local.decode(reader),
        b"expirationtime" => read_expiry(reader, &mut token.details),
        b"expirationttl" => read_ttl(reader).map(|it| ttl = it),
        _ => token.details.privileges.decode_field(reader, name),
    })?;
    Ok(TokenBody { token, ttl })
}

impl Decode for TokenKind {
    fn decode(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        Text::read(reader).map(|name| *self = name.into())
    }
}

/// Decodes the variables of a template, and returns the only one that there is.
pub(super) fn read_variables(reader: &mut Reader<'_>) -> Result<Text, DecodeError> {
    let mut value = Text::default();
    reader.object(|reader, name| match name {
        b"name" => value.decode(reader),
        _ => Err(invalid("the only variable is name")),
    })?;
    Ok(value)
}

pub(super) fn read_objects<T: Decode>(reader: &mut Reader<'_>) -> Result<Vec<T>, DecodeError> {
    let mut objects = Vec::new();
    reader.list(|reader| {
        if objects.len() == ITEMS_MAX {
            return Err(DecodeError::Value(format!("more than {ITEMS_MAX} elements")));
        }
        T::read(reader).map(|object| objects.push(object))
    })?;
    Ok(objects)
}

fn read_accessor(reader: &mut Reader<'_>, to: &mut TokenDetails) -> Result<(), DecodeError> {
    if let Some(typed) = reader.text()?.filter(|text| !text.is_empty()) {
        to.accessor = model::parse_uuid(&typed).ok_or_else(|| invalid("not a valid UUID"))?;
        to.spell_accessor(&typed);
    }
    Ok(())
}

/// Decodes an expiration time. Go's zero time is no time.
fn read_expiry(reader: &mut Reader<'_>, to: &mut TokenDetails) -> Result<(), DecodeError> {
    let text = reader.string()?.filter(|text| !text.is_empty() && text != ZERO_TIME);
    let expected = || invalid("expected a time such as 2030-01-31T12:00:00Z");
    let (ms, detail) =
        text.map(|text| time::parse(&text).ok_or_else(expected)).transpose()?.unzip();
    (to.expires_ms, to.expiry_detail) = (ms, detail.unwrap_or_default());
    Ok(())
}

pub(super) fn read_ttl(reader: &mut Reader<'_>) -> Result<Option<Duration>, DecodeError> {
    match reader.duration()? {
        Some(ttl) if ttl.0 < 0 => Err(invalid("must not be negative")),
        ttl => Ok(ttl.map(gocompat::GoDuration::to_std).filter(|ttl| !ttl.is_zero())),
    }
}

fn invalid(reason: &str) -> DecodeError {
    DecodeError::Value(reason.to_owned())
}
