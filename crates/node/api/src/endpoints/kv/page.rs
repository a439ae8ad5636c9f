//! `?page-size` and `?page-after`: a listing of keys in pages.
//!
//! They aren't called `limit` and `after`, since clients send `limit` today and expect the whole listing.

use http_server::{Response, StatusCode};
use model::{KvListPage, KvListed, KvRowForm, KvRows, Text};
use percent_encoding::{AsciiSet, percent_encode};
use rpc::ReadOptions;

use crate::call::options::parse_u64;
use crate::call::{Call, ResponseFuture, json_list};
use crate::error::bad_request;
use crate::percent::RESERVED;

/// Returns whether the request asks for a page.
pub(super) fn is_requested(call: &Call<'_>) -> bool {
    call.query.has("page-size") || call.query.has("page-after")
}

/// Returns a page of the entries or keys with a prefix. A header has the `page-after` of the next page, if there is one.
pub(super) fn get(call: &Call<'_>, options: ReadOptions) -> Result<ResponseFuture, Response> {
    let form = if call.query.is_on("keys") {
        KvRowForm::Keys(super::separator(call))
    } else if call.query.is_on("recurse") {
        KvRowForm::Entries
    } else {
        return Err(bad_request("page-size and page-after need ?recurse or ?keys"));
    };
    let size = call.query.get("page-size").map_or(Ok(KvListPage::SIZE_DEFAULT), parse_size)?;
    let after = Text::from(call.query.get("page-after").unwrap_or_default());
    let prefix = Text::from(call.path_param);
    // The first page has the status of the whole listing. A later one is empty if its keys were deleted meanwhile.
    let may_be_empty = !after.is_empty() || (prefix.is_empty() && form != KvRowForm::Entries);
    let pretty = call.pretty();
    let show = move |KvListed { rows, next }| {
        let (is_empty, mut response) = match rows {
            KvRows::Entries(entries) => (entries.is_empty(), json_list(entries, pretty)),
            KvRows::Keys(keys) => (keys.is_empty(), json_list(keys, pretty)),
        };
        if let Some(next) = next {
            response.set_header("X-Consul-Next-Page", percent_encoded(&next));
        }
        if is_empty && !may_be_empty { Response::new(StatusCode::NOT_FOUND) } else { response }
    };
    Ok(call.read(KvListPage { prefix, form, after, size }, options, show))
}

fn parse_size(text: &[u8]) -> Result<usize, Response> {
    let size = parse_u64(text).and_then(|size| usize::try_from(size).ok());
    size.filter(|size| (1..=KvListPage::SIZE_MAX).contains(size)).ok_or_else(|| {
        let (text, max) = (String::from_utf8_lossy(text), KvListPage::SIZE_MAX);
        bad_request(format!("Invalid page-size {text:?}: expected a number from 1 to {max}"))
    })
}

/// Encodes a key, which may have any bytes, so that it is valid in a header and in a query (RFC 3986, section 2.1).
fn percent_encoded(key: &[u8]) -> String {
    const ESCAPED: &AsciiSet = &RESERVED.remove(b'/');
    percent_encode(key, ESCAPED).to_string()
}
