use super::*;

/// Text in UTF-16, with the given mark before it.
fn wide(mark: &[u8], text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    let units = text.encode_utf16().flat_map(bytes);
    mark.iter().copied().chain(units).collect()
}

#[test]
fn one_text_in_each_encoding_reads_the_same() {
    for text in ["{\"name\": \"Zürich 🦀 \u{fffd}\"}\r\n", ""] {
        let spelled = [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            wide(b"\xff\xfe", text, u16::to_le_bytes),
            wide(b"\xfe\xff", text, u16::to_be_bytes),
        ];
        for bytes in spelled {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:x?}");
            assert_eq!(decode_lossy(&bytes), text);
        }
    }
}

#[test]
fn other_encodings_are_rejected_with_the_line() {
    use TextError::{Malformed, ZeroByte};
    let refused: [(&[u8], TextError); 10] = [
        (b"{\n\"name\": \"Z\xfcrich\"}", Malformed(2, "UTF-8")),
        (b"\xef\xbb\xbfa\xe9", Malformed(1, "UTF-8")),
        (b"\xff\xfea\0\n", Malformed(1, "UTF-16LE")),
        (b"\xff\xfea\0\x3d\xd8b\0", Malformed(1, "UTF-16LE")),
        (b"\xfe\xff\0\n\xdc\x00", Malformed(2, "UTF-16BE")),
        // UTF-16 without a mark
        (b"{\0\xfc\0}\0", ZeroByte(1)),
        (b"\0{\0}", ZeroByte(1)),
        // UTF-32
        (b"\xff\xfe\0\0a\0\0\0", ZeroByte(1)),
        (b"\0\0\xfe\xff\0\0\0a", ZeroByte(1)),
        // a snapshot
        (b"\x1f\x8b\x08\0", ZeroByte(1)),
    ];
    for (bytes, error) in refused {
        assert_eq!(decode(bytes), Err(error), "{bytes:x?}");
    }
}
