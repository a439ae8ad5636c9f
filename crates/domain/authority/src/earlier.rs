//! Readers of what earlier releases have stored in the directory `identity`.

/// The bytes before an identity with which 0.6.0 and 0.7.0 made 0.5.0 refuse it, once an upgrade was finished.
pub(crate) const FENCE: &[u8] = b"\x97\x92\x90\x00\x90\xc0\x90\xc0\xc2\x93\x91\x93\xa0\xd9\x38\
    the upgrade is finished, so start release 0.6.0 or later\xc0\x90\x90";

/// Returns the encoded identity in the content of its file.
pub(crate) fn without_fence(content: &[u8]) -> &[u8] {
    content.strip_prefix(FENCE).unwrap_or(content)
}
