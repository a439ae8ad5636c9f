//! The query parameters of history.
//!
//! Unlike other reads, these too refuse what they don't know: a misspelled `dry-run` would write, and a misspelled `after`
//! would hide a gap.

use std::fmt::Display;

use http_server::Response;
use model::history::{
    ArchivePosition, ChangeFilter, HistoryChanges, HistoryExport, Kind, Point, Position, RecordId,
};
use model::{Text, Uuid};

use super::point::{PointError, parse_point};
use crate::call::options::parse_u64;
use crate::call::query_string::QueryString;
use crate::error::bad_request;

/// The parameters that clients add to any request.
const GENERAL: [&str; 11] = [
    "dc",
    "datacenter",
    "token",
    "pretty",
    "stale",
    "consistent",
    "leader",
    "max_stale",
    "cached",
    "ns",
    "partition",
];

/// The parameters that may be given more than once.
const REPEATABLE: [&str; 2] = ["kind", "stored"];

/// The maximum size of the name of a backup's destination, which the leader keeps in memory.
const DESTINATION_BYTES_MAX: usize = 2048;

/// A query string that has only the parameters of its endpoint.
pub(super) struct Parameters<'a>(&'a QueryString<'a>);

impl<'a> Parameters<'a> {
    /// Refuses parameters that are neither general nor `known`, and repeated ones.
    pub(super) fn check(query: &'a QueryString<'a>, known: &[&str]) -> Result<Self, Response> {
        for (name, value) in query.iter() {
            let is_named = |it: &&str| it.as_bytes() == name;
            // Index 0 asks for nothing.
            let is_general = GENERAL.iter().any(is_named) || (name == b"index" && value == b"0");
            if !is_general && !known.iter().any(is_named) {
                return Err(crate::call::parameters::unknown(name, known));
            }
        }
        match known.iter().find(|it| !REPEATABLE.contains(it) && query.all(it).count() > 1) {
            Some(name) => Err(bad_request(format!("Cannot specify ?{name} twice"))),
            None => Ok(Self(query)),
        }
    }

    /// Returns whether a switch is present and not false.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Response> {
        Ok(self.switch(name)?.unwrap_or(false))
    }

    /// Returns the required point `?at`.
    pub(super) fn at(&self) -> Result<Point, Response> {
        let missing = || bad_request(format!("Missing ?at: {}", PointError::Invalid));
        self.point("at")?.ok_or_else(missing)
    }

    /// Returns a point.
    pub(super) fn point(&self, name: &str) -> Result<Option<Point>, Response> {
        let parse = |value| {
            parse_point(&String::from_utf8_lossy(value)).map_err(|why| invalid(name, value, why))
        };
        self.0.get(name).map(parse).transpose()
    }

    fn switch(&self, name: &str) -> Result<Option<bool>, Response> {
        self.parse(name, "expected true or false", |text| {
            if text.is_empty() { Some(true) } else { gocompat::strconv::parse_bool(text) }
        })
    }

    fn position(&self, name: &str) -> Result<Option<Position>, Response> {
        let Some(value) = self.0.get(name) else { return Ok(None) };
        let text = String::from_utf8_lossy(value);
        match parse_point(&text) {
            Ok(point) => Ok(Some(Position::Point(point))),
            Err(why @ PointError::Invalid) => text
                .parse()
                .map(|cursor| Some(Position::Cursor(cursor)))
                .map_err(|_| invalid(name, value, format_args!("{why}, or a cursor"))),
            Err(why) => Err(invalid(name, value, why)),
        }
    }

    /// Returns the required point `?since`.
    pub(super) fn since(&self) -> Result<Point, Response> {
        match self.position("since")? {
            Some(Position::Point(point)) => Ok(point),
            Some(Position::Cursor(_)) | None => {
                Err(bad_request("Missing ?since: expected an index, a time or an age"))
            }
        }
    }

    /// Returns the accessor of a token.
    pub(super) fn accessor(&self, name: &str) -> Result<Option<Uuid>, Response> {
        self.parse(name, "expected a UUID", |it| Uuid::try_parse(it).ok())
    }

    /// Returns the `Fingerprint` of a dry run that the client has seen.
    pub(super) fn fingerprint(&self) -> Result<Option<u64>, Response> {
        let expected = "expected the Fingerprint of a dry run";
        self.parse("fingerprint", expected, |text| u64::from_str_radix(text, 16).ok())
    }

    /// Returns a name, which may have any bytes.
    fn name(&self, name: &str) -> Result<Option<Text>, Response> {
        match self.0.get(name) {
            Some([]) => Err(invalid(name, b"", "expected a name")),
            value => Ok(value.map(Text::from)),
        }
    }

    fn parse<T>(
        &self,
        name: &str,
        expected: impl Display,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Response> {
        let Some(value) = self.0.get(name) else { return Ok(None) };
        let parsed = str::from_utf8(value).ok().and_then(parse);
        parsed.map(Some).ok_or_else(|| invalid(name, value, expected))
    }
}

fn invalid(name: &str, value: &[u8], expected: impl Display) -> Response {
    bad_request(format!("Invalid ?{name} \"{}\": {expected}", value.escape_ascii()))
}

/// Returns the request of `/v1/history/changes`.
pub(super) fn changes(query: &QueryString<'_>) -> Result<HistoryChanges, Response> {
    const KNOWN: [&str; 11] = [
        "kind", "name", "prefix", "service", "accessor", "after", "before", "order", "values",
        "limit", "wait",
    ];
    let given = Parameters::check(query, &KNOWN)?;
    let filter = ChangeFilter {
        kinds: kinds(query)?,
        name: given.name("name")?,
        prefix: query.get("prefix").map(Text::from).unwrap_or_default(),
        service: given.name("service")?,
        accessor: given.accessor("accessor")?,
    };
    let is_descending = given.parse("order", "expected asc or desc", |text| {
        ["asc", "desc"].contains(&text).then_some(text == "desc")
    })?;
    let limit = given.parse("limit", "expected a number above 0", |text| {
        let limit = parse_u64(text.as_bytes()).filter(|limit| *limit > 0)?;
        u32::try_from(limit.min(HistoryChanges::LIMIT_MAX.into())).ok()
    })?;
    Ok(HistoryChanges {
        filter,
        after: given.position("after")?,
        before: given.position("before")?,
        is_descending: is_descending.unwrap_or(false),
        omits_values: given.switch("values")? == Some(false),
        limit: limit.unwrap_or(HistoryChanges::LIMIT_DEFAULT),
    })
}

fn kinds(query: &QueryString<'_>) -> Result<Vec<Kind>, Response> {
    let mut kinds = Vec::new();
    for name in query.all("kind").flat_map(|list| list.split(|byte| *byte == b',')) {
        let kind = str::from_utf8(name).ok().and_then(Kind::from_name);
        let kind = kind.ok_or_else(|| invalid("kind", name, expected_kinds()))?;
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    Ok(kinds)
}

/// Returns the end of the error for an unknown kind.
pub(super) fn expected_kinds() -> String {
    format!("expected one of {}", Kind::ALL.map(Kind::name).join(", "))
}

/// Returns the request of `/v1/history/export`.
pub(super) fn export(query: &QueryString<'_>) -> Result<HistoryExport, Response> {
    const STORED: &str =
        "expected TIMELINE,FIRST_INDEX,FIRST_TIME_MS,LAST_INDEX,LAST_TIME_MS,DESTINATION";
    let given = Parameters::check(query, &["after", "upto", "stored", "wait"])?;
    let missing = || bad_request(format!("Missing ?after: {}, or a cursor", PointError::Invalid));
    let stored = |value| stored(value).ok_or_else(|| invalid("stored", value, STORED));
    Ok(HistoryExport {
        after: given.position("after")?.ok_or_else(missing)?,
        upto: given.parse("upto", "expected an index", |text| parse_u64(text.as_bytes()))?,
        stored: query.all("stored").map(stored).collect::<Result<_, _>>()?,
    })
}

fn stored(value: &[u8]) -> Option<ArchivePosition> {
    let mut fields = value.splitn(6, |byte| *byte == b',');
    let timeline = Uuid::try_parse_ascii(fields.next()?).ok()?;
    let mut number = || parse_u64(fields.next()?);
    let first = RecordId { index: number()?, time_ms: number()? };
    let last = RecordId { index: number()?, time_ms: number()? };
    let destination = fields.next().filter(|it| (1..=DESTINATION_BYTES_MAX).contains(&it.len()))?;
    let destination = model::backup::earlier::location(&String::from_utf8_lossy(destination));
    Some(ArchivePosition { destination, timeline, first, last })
}
