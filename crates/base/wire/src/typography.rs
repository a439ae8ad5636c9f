//! Names the characters that word processors put into a file.

/// Describes the first character of `rest` for a syntax error, with advice for those that word processors insert.
pub(crate) fn describe_start(rest: &[u8]) -> String {
    let Some(chunk) = rest.utf8_chunks().next() else { return "the end".to_owned() };
    match chunk.valid().chars().next() {
        Some(quote @ ('“' | '”' | '„' | '‘' | '’')) => {
            format!("the typographic quote {quote}; use \" instead")
        }
        Some('\u{a0}') => "a no-break space; use a plain space instead".to_owned(),
        Some(other) => format!("{other:?}"),
        None => format!("byte {:#04x}, which is not UTF-8", rest[0]),
    }
}
