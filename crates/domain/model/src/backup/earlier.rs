//! The forms in which release 0.7.0 stores and sends locations and problems.
//!
//! That release knows a location only by its [name](StoreLocation::name), and a problem only as a sentence.
//!
//! - A location is encoded as its name. A name that is read and written again keeps its bytes, so the servers of both releases
//!   have equal digests.
//! - A message has each problem twice, as a sentence and as a value. A reader that knows the values drops the sentences.
//! - The log has each problem once, and as a sentence until the upgrade is finished.

use std::collections::BTreeMap;
use std::mem::take;

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    Choice, Cloud, Destination, DestinationReport, DestinationStatus, Explanation, Problem, Rows,
    Status, StoreLocation,
};
use crate::Text;

/// Returns the location with this [name](StoreLocation::name).
pub fn location(name: &str) -> StoreLocation {
    match parse_name(name) {
        Some(location) if location.name() == name => location,
        Some(_) | None => StoreLocation::Other(name.to_owned()),
    }
}

fn parse_name(name: &str) -> Option<StoreLocation> {
    let (kind, _) = name.split_once(" -> ")?;
    let mut values = quoted_values(name)?.into_iter();
    let cloud = match kind {
        "Local" => return Some(StoreLocation::Directory(values.next()?.into())),
        "Amazon S3" => Cloud::S3(values.next()?),
        "Azure Blob" => Cloud::Azure(values.next()?),
        _ => Cloud::Gcs,
    };
    let bucket = values.next()?;
    let prefix = values.next()?;
    Some(StoreLocation::bucket(cloud, &bucket, &prefix, values.next().as_deref()))
}

/// Returns the strings that `Debug` has written into a text.
fn quoted_values(text: &str) -> Option<Vec<String>> {
    let mut characters = text.chars();
    let mut values = Vec::new();
    while characters.any(|character| character == '"') {
        let mut value = String::new();
        loop {
            match characters.next()? {
                '"' => break,
                '\\' => value.push(unescape(&mut characters)?),
                other => value.push(other),
            }
        }
        values.push(value);
    }
    Some(values)
}

/// Reads what follows a backslash.
fn unescape(characters: &mut std::str::Chars<'_>) -> Option<char> {
    match characters.next()? {
        'n' => Some('\n'),
        'r' => Some('\r'),
        't' => Some('\t'),
        'u' => {
            let digits = String::from_iter(characters.skip(1).take_while(|digit| *digit != '}'));
            char::from_u32(u32::from_str_radix(&digits, 16).ok()?)
        }
        other => Some(other),
    }
}

impl Serialize for StoreLocation {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.name())
    }
}

impl<'de> Deserialize<'de> for StoreLocation {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(location(&Text::deserialize(deserializer)?.to_str_lossy()))
    }
}

/// Encodes the location of a position, whose name has the type of bytes.
pub(crate) fn name_as_bytes<S: Serializer>(
    location: &StoreLocation,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(location.name().as_bytes())
}

/// Encodes the destinations in the order of their names, on which the digest of the state depends.
pub(super) fn in_order_of_names<S: Serializer>(
    destinations: &BTreeMap<StoreLocation, Destination>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let named = destinations.iter().map(|(key, destination)| (key.name(), destination));
    BTreeMap::from_iter(named).serialize(serializer)
}

/// Explains a stored sentence. One about a conflict has its choices on further lines.
pub(super) fn explain(sentence: &str) -> Explanation {
    let mut lines = sentence.lines().map(str::to_owned);
    let summary = lines.next().unwrap_or_default();
    let choices = lines.map(|text| Choice { text, command: String::new() }).collect();
    Explanation { summary, table: Vec::new(), choices }
}

/// Returns the problems of a message: each value that this release knows, and else the sentence.
pub fn problems(values: Vec<Problem>, sentences: Vec<String>) -> Vec<Problem> {
    let mut values = values.into_iter();
    let choose = |sentence| match values.next() {
        // An unknown variant without fields is decoded as a sentence, which is only its name.
        None | Some(Problem::Sentence(_)) => Problem::Sentence(sentence),
        Some(value) => value,
    };
    sentences.into_iter().map(choose).collect()
}

/// Returns problems as the sentences of a message.
pub fn sentences(problems: &[Problem]) -> Vec<String> {
    problems.iter().map(Problem::to_string).collect()
}

/// Decodes the values of a message. Returns none if one is of a later release, so that its sentence is shown.
///
/// # Errors
/// If the message is malformed.
pub fn known_problems<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<Problem>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Values {
        Known(Vec<Problem>),
        Later(IgnoredAny),
    }
    match Values::deserialize(deserializer)? {
        Values::Known(problems) => Ok(problems),
        Values::Later(IgnoredAny) => Ok(Vec::new()),
    }
}

fn make_sentence(problem: &mut Problem) {
    *problem = Problem::Sentence(problem.to_string());
}

impl Rows {
    /// Replaces each problem by its sentence.
    pub fn make_sentences(&mut self) {
        for destination in self.destinations.values_mut() {
            destination.alarms.iter_mut().for_each(make_sentence);
            if let Some(failure) = &mut destination.last_failure {
                make_sentence(&mut failure.problem);
            }
        }
    }

    /// Returns whether each problem is a sentence.
    pub fn has_only_sentences(&self) -> bool {
        self.destinations.values().all(|destination| {
            let past = destination.last_failure.iter().map(|failure| &failure.problem);
            past.chain(&destination.alarms).all(|problem| matches!(problem, Problem::Sentence(_)))
        })
    }
}

/// Implements the encoding of a message whose field `$problems` also travels in its field `sentences`. Its derived encoding has
/// `#[serde(remote = "Self")]`. `$prepare` changes the copy that is sent.
macro_rules! send_with_sentences {
    ($message:ty, $problems:ident, $prepare:expr) => {
        impl Serialize for $message {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let mut sent = Self { sentences: sentences(&self.$problems), ..self.clone() };
                $prepare(&mut sent);
                Self::serialize(&sent, serializer)
            }
        }

        impl<'de> Deserialize<'de> for $message {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let mut message = Self::deserialize(deserializer)?;
                message.$problems =
                    problems(take(&mut message.$problems), take(&mut message.sentences));
                Ok(message)
            }
        }
    };
}

send_with_sentences!(DestinationReport, alarms, |_| ());
send_with_sentences!(Status, problems, |_| ());
send_with_sentences!(DestinationStatus, problems, |sent: &mut DestinationStatus| {
    if let Some(failure) = &mut sent.last_failure {
        make_sentence(&mut failure.problem);
    }
});

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use wire::compact;

    use super::*;
    use crate::Uuid;
    use crate::backup::{ConflictEnd, Failure};
    use crate::history::RecordId;

    /// Encodes a value in format 2, and decodes it as another release would.
    fn pass<T: DeserializeOwned>(value: &impl Serialize) -> T {
        let mut bytes = Vec::new();
        compact::write_tagged(&mut bytes, value).unwrap();
        compact::from_slice_skipping(&bytes).unwrap()
    }

    fn samples() -> Vec<Problem> {
        let end = ConflictEnd {
            timeline: Uuid::from_u128(1),
            last_write: Some(RecordId { index: 2, time_ms: 3 }),
            keys: Some(4),
            host: None,
            is_encrypted: false,
        };
        let conflict = Problem::Conflict { ends: vec![end], store: "/a".into(), stores: vec![] };
        vec![Problem::NoSnapshot, conflict, Problem::Sentence("it is full".into())]
    }

    #[test]
    fn a_name_is_shown_as_its_location_and_encoded_as_it_came() {
        for (name, shown) in [
            (r#"Local -> Path: "/a \"b\"\\\n\u{7f}'""#, r#"/a "b"\\n\u{7f}'"#),
            (r#"Amazon S3 -> Region: "eu" Bucket: "b" Key Prefix: "p/q""#, "s3://b/p/q"),
            (r#"Google Cloud Storage -> Bucket: "b" Prefix: "p?""#, "gs://b/p??"),
            (
                r#"Azure Blob -> Account: "a" Container: "c" Prefix: "p" Endpoint: "x://h""#,
                "az://c/p?account=a&endpoint=x://h",
            ),
            (r#"Local -> Path: "/cut"#, r#"Local -> Path: "/cut"#),
            (r#"Tape -> Shelf: "b" Slot: "1""#, r#"Tape -> Shelf: "b" Slot: "1""#),
        ] {
            let location: StoreLocation = pass(&name);
            assert_eq!((&*location.to_string(), &*pass::<String>(&location)), (shown, name));
        }
    }

    #[test]
    fn the_rows_of_the_previous_release_keep_the_bytes_of_their_digest() {
        let keys = [
            "/z",
            r#"Google Cloud Storage -> Bucket: "b" Prefix: """#,
            r#"Local -> Path: "/a""#,
            r#"Local -> Path: "/a/""#,
            "s3://b",
        ];
        let alarms = vec![Problem::Sentence("it is full\nof dust".into())];
        let destination = Destination { alarms, ..Destination::default() };
        let rehearsal = None::<()>;
        let stored = (BTreeMap::from(keys.map(|key| (key, &destination))), rehearsal);
        let stored = compact::to_vec(&stored).unwrap();
        let rows: Rows = compact::from_slice(&stored).unwrap();
        assert_eq!(compact::to_vec(&rows).unwrap(), stored);
    }

    #[test]
    fn the_log_takes_problems_as_values_or_as_sentences() {
        #[derive(Deserialize)]
        struct Previous {
            alarms: Vec<String>,
        }
        let last_failure = Some(Failure { problem: Problem::WrongKey, ..Failure::default() });
        let destination = Destination { alarms: samples(), last_failure, ..Destination::default() };
        let mut rows =
            Rows { destinations: [("/a".into(), destination)].into(), ..Rows::default() };
        assert_eq!((pass::<Rows>(&rows), rows.has_only_sentences()), (rows.clone(), false));

        rows.make_sentences();
        let previous: Previous = pass(&rows.destinations[&"/a".into()]);
        assert_eq!((previous.alarms, rows.has_only_sentences()), (sentences(&samples()), true));
    }

    #[test]
    fn each_release_reads_the_problems_of_a_message() {
        #[derive(Deserialize)]
        struct PreviousFailure {
            text: String,
        }
        #[derive(Deserialize)]
        struct Previous {
            problems: Vec<String>,
            last_failure: PreviousFailure,
        }
        let mut status = DestinationStatus { problems: samples(), ..DestinationStatus::default() };
        assert_eq!(pass::<DestinationStatus>(&status), status);

        status.last_failure = Some(Failure { problem: Problem::NoSnapshot, ..Failure::default() });
        let previous: Previous = pass(&status);
        assert_eq!(previous.problems, sentences(&samples()));
        assert_eq!(previous.last_failure.text, "it has no snapshot of this cluster");
    }

    #[test]
    fn a_message_of_another_release_is_shown_by_its_sentences() {
        #[derive(Serialize)]
        enum Later {
            Flooded { depth: u8 },
            Burning,
        }
        #[derive(Serialize)]
        struct Sent {
            state: crate::backup::State,
            problems: [&'static str; 1],
            destinations: [(); 0],
            settings: crate::backup::Settings,
            rehearsal: Option<()>,
            #[serde(skip_serializing_if = "Vec::is_empty")]
            problem_values: Vec<Later>,
        }
        for problem_values in [vec![], vec![Later::Flooded { depth: 1 }], vec![Later::Burning]] {
            let Status { state, settings, .. } = Status::default();
            let sent = Sent {
                state,
                problems: ["wet"],
                destinations: [],
                settings,
                rehearsal: None,
                problem_values,
            };
            assert_eq!(pass::<Status>(&sent).problems, [Problem::Sentence("wet".into())]);
        }
    }
}
