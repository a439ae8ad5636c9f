//! Divides the list of a response into pages, and puts it together again.

use model::pages::{HeldList, Page};
use model::{ReadResponse, Text};
use wire::compact::DecodeError;

use crate::lists::{List, list_of_read};

/// The most bytes of rows in a page, unless it has only one. The response then fits into a frame.
const PAGE_BYTES: usize = 60 << 10;

/// MessagePack's header of an array whose length follows in four bytes.
const ARRAY_32: u8 = 0xdd;

/// Encodes as many rows from `start` on as make a page, and returns the end of those.
fn encode(list: &dyn List, start: usize, rows_max: usize, out: &mut Vec<u8>) -> usize {
    out.clear();
    out.extend([ARRAY_32, 0, 0, 0, 0]);
    let mut end = start;
    while end < list.len() && end - start < rows_max.max(1) {
        let before = out.len();
        list.encode_row(end, out);
        if out.len() > PAGE_BYTES && end > start {
            out.truncate(before);
            break;
        }
        end += 1;
    }
    out[1..5].copy_from_slice(&u32::try_from(end - start).unwrap_or(u32::MAX).to_be_bytes());
    end
}

/// Turns a response into its only page, if it has a list that fits into one. Returns whether the list needs more.
pub fn encode_if_short(response: &mut ReadResponse, rows_max: usize) -> bool {
    let Some(list) = list_of_read(response).filter(|list| list.len() > 1) else { return false };
    let mut rows = Vec::with_capacity(1024);
    if list.len() > rows_max || encode(list, 0, rows_max, &mut rows) < list.len() {
        return true;
    }
    list.take_all();
    let head = std::mem::replace(response, ReadResponse::ListPage(Page::default()));
    let page = Page { rows: rows.into(), head: Some(Box::new(head)), rest: None };
    *response = ReadResponse::ListPage(page);
    false
}

/// The rows of a list, any page of which can be encoded.
pub struct Pages {
    rows: Box<dyn List>,
    /// The first row of each page, and the number of rows.
    bounds: Vec<usize>,
}

impl Pages {
    /// Takes the rows out of a response, and measures them all. A response without a list has no page.
    pub fn take(response: &mut ReadResponse, rows_max: usize) -> Self {
        let rows =
            list_of_read(response).map_or_else(|| Box::new(Vec::<Text>::new()), List::take_all);
        let (mut bounds, mut start, mut scratch) = (vec![0], 0, Vec::new());
        while start < rows.len() {
            start = encode(&*rows, start, rows_max, &mut scratch);
            bounds.push(start);
        }
        Self { rows, bounds }
    }

    /// Returns the number of rows.
    pub fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// Returns the number of pages.
    pub fn count(&self) -> u32 {
        u32::try_from(self.bounds.len() - 1).unwrap_or(u32::MAX)
    }

    /// Encodes a page; `None` if there is none with this number.
    pub fn page(&self, number: u32) -> Option<Page> {
        let &[start, end] = self.bounds.get(usize::try_from(number).ok()?..)?.first_chunk()?;
        let mut rows = Vec::with_capacity(PAGE_BYTES + PAGE_BYTES / 8);
        encode(&*self.rows, start, end - start, &mut rows);
        Some(Page { rows: rows.into(), ..Page::default() })
    }

    /// Encodes the first page, with the response from which the rows were taken.
    pub fn first(&self, head: ReadResponse, rest: HeldList) -> Page {
        Page { head: Some(Box::new(head)), rest: Some(rest), ..self.page(0).unwrap_or_default() }
    }
}

impl std::fmt::Debug for Pages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pages").field("count", &self.count()).finish_non_exhaustive()
    }
}

/// Why a page can't be added to a response.
#[derive(Debug, thiserror::Error)]
pub enum PageError {
    /// Its rows are damaged, or of another kind.
    #[error(transparent)]
    Rows(#[from] DecodeError),
    /// The response has no list.
    #[error("a page belongs to a response without a list")]
    NoList,
}

/// Appends the rows of a page to the list of a response.
///
/// # Errors
/// If they don't belong there.
pub fn append(response: &mut ReadResponse, rows: &[u8]) -> Result<(), PageError> {
    Ok(list_of_read(response).ok_or(PageError::NoList)?.decode_rows(rows)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Format;

    fn keys(count: usize, length: usize) -> ReadResponse {
        let key = |number| Text::from(format!("{number:0length$}").as_str());
        ReadResponse::KvKeys((0..count).map(key).collect())
    }

    #[test]
    fn pages_add_up_to_the_response() {
        let lists = || [keys(2, 1), keys(7, 1), keys(1000, 1000), keys(3, PAGE_BYTES + 1)];
        for rows_max in [3, 1024] {
            for mut response in crate::recorded::answers().into_iter().chain(lists()) {
                let whole = Format::Two.encode(&response).unwrap();
                if encode_if_short(&mut response, rows_max) {
                    let pages = Pages::take(&mut response, rows_max);
                    assert!(pages.count() > 1 && pages.page(pages.count()).is_none());
                    for page in (0..pages.count()).map(|number| pages.page(number).unwrap()) {
                        assert!(page.rows.len() <= PAGE_BYTES + 10);
                        append(&mut response, &page.rows).unwrap();
                    }
                } else if let ReadResponse::ListPage(page) = response {
                    response = *page.head.unwrap();
                    append(&mut response, &page.rows).unwrap();
                }
                assert_eq!(Format::Two.encode(&response).unwrap(), whole);
            }
        }
    }

    #[test]
    fn rows_of_another_kind_are_refused() {
        let page = Pages::take(&mut keys(2, 1), 9).page(0).unwrap();
        assert!(append(&mut ReadResponse::KvList(Vec::new()), &page.rows).is_err());
        assert!(append(&mut ReadResponse::KvGet(None), &page.rows).is_err());
    }
}
