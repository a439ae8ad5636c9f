//! Parser for the fields of a certificate (RFC 5280) that error messages and the rule for directly trusted certificates need.
//!
//! Chains and signatures are verified by rustls, which doesn't expose these fields.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, Ipv6Addr};

/// Purpose of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Authenticates a server.
    Server,
    /// Authenticates a client.
    Client,
}

/// The fields of a certificate that decide whether it is accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// X.509 version, 1 or 3 in practice.
    pub version: u8,
    /// Subject, for example `CN=web, O=Acme`.
    pub subject: String,
    /// Issuer, in the same form.
    pub issuer: String,
    /// Start of the validity period, in seconds since 1970.
    pub not_before: u64,
    /// End of the validity period, in seconds since 1970.
    pub not_after: u64,
    /// DNS names and IP addresses in its subject alternative names.
    pub names: Vec<String>,
    /// Whether it is a CA certificate (`CA:TRUE`).
    pub is_authority: bool,
    /// Whether the extended key usage allows this purpose, or is absent.
    is_for_servers: bool,
    is_for_clients: bool,
}

const BOOLEAN: u8 = 0x01;
const INTEGER: u8 = 0x02;
const OCTET_STRING: u8 = 0x04;
const OBJECT_ID: u8 = 0x06;
const BMP_STRING: u8 = 0x1e;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;

const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];
const SUBJECT_ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 0x11];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x25];
const ANY_USAGE: &[u8] = &[0x55, 0x1d, 0x25, 0x00];
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];

impl Certificate {
    /// Parses a certificate in DER; `None` if it is malformed.
    pub fn read(certificate: &[u8]) -> Option<Self> {
        let mut body = Der(Der(certificate).value(SEQUENCE)?).value(SEQUENCE).map(Der)?;
        // Version 1 is the default and not encoded.
        let version = match body.peek() {
            Some(VERSION) => Der(body.value(VERSION)?).value(INTEGER)?.last()?.checked_add(1)?,
            _ => 1,
        };
        let _serial = body.value(INTEGER)?;
        let _algorithm = body.value(SEQUENCE)?;
        let issuer = distinguished_name(body.value(SEQUENCE)?)?;
        let mut validity = Der(body.value(SEQUENCE)?);
        let (not_before, not_after) = (time(&mut validity)?, time(&mut validity)?);
        let subject = distinguished_name(body.value(SEQUENCE)?)?;
        let _key = body.value(SEQUENCE)?;
        let mut read = Self {
            version,
            subject,
            issuer,
            not_before,
            not_after,
            names: Vec::new(),
            is_authority: false,
            is_for_servers: true,
            is_for_clients: true,
        };
        for (tag, content) in body {
            if tag == EXTENSIONS {
                let mut extensions = Der(Der(content).value(SEQUENCE)?);
                while extensions.peek().is_some() {
                    read.extend(Der(extensions.value(SEQUENCE)?))?;
                }
            }
        }
        Some(read)
    }

    fn extend(&mut self, mut extension: Der<'_>) -> Option<()> {
        let id = extension.value(OBJECT_ID)?;
        if extension.peek() == Some(BOOLEAN) {
            let _is_critical = extension.value(BOOLEAN)?;
        }
        let value = extension.value(OCTET_STRING)?;
        match id {
            BASIC_CONSTRAINTS => {
                let mut constraints = Der(Der(value).value(SEQUENCE)?);
                self.is_authority = constraints.peek() == Some(BOOLEAN)
                    && constraints.value(BOOLEAN)?.iter().any(|byte| *byte != 0);
            }
            SUBJECT_ALTERNATIVE_NAMES => {
                let names = Der(Der(value).value(SEQUENCE)?);
                self.names.extend(names.filter_map(name));
            }
            EXTENDED_KEY_USAGE => {
                let usages: Vec<_> = Der(Der(value).value(SEQUENCE)?).collect();
                let has = |wanted| usages.iter().any(|(_, id)| [wanted, ANY_USAGE].contains(id));
                (self.is_for_servers, self.is_for_clients) = (has(SERVER_AUTH), has(CLIENT_AUTH));
            }
            _ => {}
        }
        Some(())
    }

    /// Returns whether it is valid for this purpose.
    pub fn is_for(&self, purpose: Purpose) -> bool {
        match purpose {
            Purpose::Server => self.is_for_servers,
            Purpose::Client => self.is_for_clients,
        }
    }

    /// Returns whether a time, in seconds since 1970, is in its validity period.
    pub fn is_valid_at(&self, now: u64) -> bool {
        (self.not_before..=self.not_after).contains(&now)
    }
}

/// Iterator over consecutive DER values.
#[derive(Clone, Copy)]
struct Der<'a>(&'a [u8]);

impl<'a> Der<'a> {
    fn peek(&self) -> Option<u8> {
        self.0.first().copied()
    }

    /// Returns the content of the next value, if it has this tag.
    fn value(&mut self, tag: u8) -> Option<&'a [u8]> {
        let (found, content) = self.next()?;
        (found == tag).then_some(content)
    }
}

impl<'a> Iterator for Der<'a> {
    type Item = (u8, &'a [u8]);

    /// Returns tag and content of the next value; `None` at the end and for malformed input.
    fn next(&mut self) -> Option<Self::Item> {
        let (&tag, rest) = std::mem::take(&mut self.0).split_first()?;
        let (&first, rest) = rest.split_first()?;
        let (length, rest) = if first < 0x80 {
            (usize::from(first), rest)
        } else {
            let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
            // No certificate needs a longer length than four bytes.
            if digits.len() > 4 {
                return None;
            }
            let add = |length, &digit| length << 8 | usize::from(digit);
            (digits.iter().fold(0, add), rest)
        };
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, content))
    }
}

/// Formats a subject or issuer as `CN=web, O=Acme`. Attributes without a common abbreviation are omitted.
fn distinguished_name(parts: &[u8]) -> Option<String> {
    let mut name = String::new();
    for (tag, attributes) in Der(parts) {
        if tag != SET {
            return None;
        }
        for (_, attribute) in Der(attributes) {
            let mut attribute = Der(attribute);
            let kind = match attribute.value(OBJECT_ID)? {
                [0x55, 4, 3] => "CN",
                [0x55, 4, 6] => "C",
                [0x55, 4, 7] => "L",
                [0x55, 4, 8] => "ST",
                [0x55, 4, 10] => "O",
                [0x55, 4, 11] => "OU",
                _ => continue,
            };
            let separator = if name.is_empty() { "" } else { ", " };
            let (tag, value) = attribute.next()?;
            let _ = write!(name, "{separator}{kind}={}", text(tag, value));
        }
    }
    Some(name)
}

fn text(tag: u8, value: &[u8]) -> String {
    if tag != BMP_STRING {
        return String::from_utf8_lossy(value).into_owned();
    }
    let (units, _) = value.as_chunks();
    let units: Vec<_> = units.iter().map(|unit| u16::from_be_bytes(*unit)).collect();
    String::from_utf16_lossy(&units)
}

fn name((tag, value): (u8, &[u8])) -> Option<String> {
    match tag {
        DNS_NAME => Some(String::from_utf8_lossy(value).into_owned()),
        IP_ADDRESS => {
            let v4 = value.try_into().map(|bytes: [u8; 4]| Ipv4Addr::from(bytes).to_string());
            let v6 = value.try_into().map(|bytes: [u8; 16]| Ipv6Addr::from(bytes).to_string());
            v4.or(v6).ok()
        }
        _ => None,
    }
}

fn time(values: &mut Der<'_>) -> Option<u64> {
    let (year, rest) = match values.next()? {
        (UTC_TIME, text) => {
            let (year, rest) = text.split_at_checked(2)?;
            let year = number(year)?;
            // Two digits stand for the years from 1950 to 2049.
            (if year < 50 { 2000 + year } else { 1900 + year }, rest)
        }
        (GENERALIZED_TIME, text) => {
            let (year, rest) = text.split_at_checked(4)?;
            (number(year)?, rest)
        }
        _ => return None,
    };
    let (digits, zone) = rest.split_at_checked(10)?;
    if zone != b"Z" {
        return None;
    }
    let part = |place: usize| number(&digits[2 * place..2 * place + 2]);
    let (month, day, hour, minute, second) = (part(0)?, part(1)?, part(2)?, part(3)?, part(4)?);
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) {
        return None;
    }
    // Times before 1970 are treated as 1970.
    let Some(days) = days_since_1970(year, month, day) else {
        return Some(0);
    };
    Some(days * 86_400 + hour * 3600 + minute * 60 + second)
}

fn number(digits: &[u8]) -> Option<u64> {
    digits.iter().try_fold(0, |number, &digit| {
        digit.is_ascii_digit().then(|| number * 10 + u64::from(digit - b'0'))
    })
}

/// Returns the days from 1970 to a date. Years are counted from March, so that the leap day is the last of a year.
fn days_since_1970(year: u64, month: u64, day: u64) -> Option<u64> {
    let (year, month) =
        if month > 2 { (year, month - 3) } else { (year.checked_sub(1)?, month + 9) };
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (month * 153 + 2) / 5 + day - 1;
    days.checked_sub(719_468)
}
