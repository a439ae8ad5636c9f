//! Samples of the messages of lists in pages.

use model::pages::{HeldList, ListPage, Page};
use model::{ReadRequest, ReadResponse, Text, Uuid};

fn list() -> HeldList {
    HeldList { server: 3, id: Uuid::default(), pages: 2 }
}

pub(super) fn request() -> ReadRequest {
    ListPage { list: list(), number: Some(1) }.into()
}

pub(super) fn response() -> ReadResponse {
    let head = Some(Box::new(ReadResponse::KvKeys(Vec::new())));
    ReadResponse::ListPage(Page { rows: Text::from(&b"\x90"[..]), head, rest: Some(list()) })
}
