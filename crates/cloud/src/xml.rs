//! XML responses of AWS services.

use quick_xml::XmlVersion;
use quick_xml::events::Event;

/// Parses an XML document and calls `leaf` at the end of each element, with its path below the root and its text.
///
/// # Errors
/// A description, if it isn't well-formed XML, is truncated, or is nested too deeply.
pub fn for_each_element(xml: &[u8], mut leaf: impl FnMut(&[String], &str)) -> Result<(), String> {
    const DEPTH_MAX: usize = 32;
    let mut reader = quick_xml::Reader::from_reader(xml);
    let (mut path, mut text) = (Vec::new(), String::new());
    let mut seen_root = false;
    loop {
        match reader.read_event().map_err(|error| error.to_string())? {
            Event::Start(start) => {
                if path.len() == DEPTH_MAX {
                    return Err(format!("elements are nested more than {DEPTH_MAX} levels deep"));
                }
                seen_root = true;
                path.push(start.local_name().into_inner().to_owned());
                text.clear();
            }
            Event::Text(part) => {
                text.push_str(&part.xml_content(XmlVersion::Implicit1_0));
            }
            Event::GeneralRef(reference) => {
                let character = match &*reference {
                    "amp" => Some('&'),
                    "lt" => Some('<'),
                    "gt" => Some('>'),
                    "quot" => Some('"'),
                    "apos" => Some('\''),
                    _ => reference.resolve_char_ref().map_err(|error| error.to_string())?,
                };
                text.push(character.ok_or("custom entities are not supported")?);
            }
            Event::End(_) => {
                leaf(path.get(1..).unwrap_or_default(), text.trim());
                path.pop();
                text.clear();
            }
            Event::Eof if seen_root && path.is_empty() => return Ok(()),
            Event::Eof => return Err("unexpected end of the document".to_owned()),
            Event::Empty(_)
            | Event::CData(_)
            | Event::Comment(_)
            | Event::Decl(_)
            | Event::PI(_)
            | Event::DocType(_) => {}
        }
    }
}

/// Returns the code and message of an error response: `<Error><Code>…</Code><Message>…</Message></Error>` at any depth.
pub fn error_details(body: &[u8]) -> (String, String) {
    let (mut code, mut message) = (String::new(), String::new());
    let read = for_each_element(body, |path, text| match path.last().map(String::as_str) {
        Some("Code") => text.clone_into(&mut code),
        Some("Message") => text.clone_into(&mut message),
        _ => {}
    });
    read.map_or_else(|_| Default::default(), |()| (code, message))
}
