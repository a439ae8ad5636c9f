//! Lists that go from member to member in pages, so that no member on the way holds one whole.

use serde::{Deserialize, Serialize};

use crate::{Filter, Permissions, ReadResponse, Text, Uuid};

/// A list that a server holds until its pages are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldList {
    /// The Raft id of that server.
    #[serde(rename = "1")]
    pub server: u64,
    /// A secret. It stands for the token with which the list was read.
    #[serde(rename = "2")]
    pub id: Uuid,
    /// The number of pages, including the first.
    #[serde(rename = "3")]
    pub pages: u32,
}

/// Reads a page of a held list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListPage {
    /// The list.
    #[serde(rename = "1")]
    pub list: HeldList,
    /// The page, counted from 0; `None` reads nothing and frees the list.
    #[serde(rename = "2")]
    pub number: Option<u32>,
}

/// The response to [`ListPage`], and to any read of a list that accepts pages.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Page {
    /// Rows, as `protocol` has encoded them.
    #[serde(rename = "1")]
    pub rows: Text,
    /// On the first page, the response without its rows.
    #[serde(rename = "2", default, skip_serializing_if = "Option::is_none")]
    pub head: Option<Box<ReadResponse>>,
    /// On the first page, where the others are, if there are any.
    #[serde(rename = "3", default, skip_serializing_if = "Option::is_none")]
    pub rest: Option<HeldList>,
}

impl Filter for Page {
    /// Removes nothing: a list is filtered before it is divided.
    fn filter(&mut self, _: &Permissions) {}
}
