//! Reads of ACL tokens.

use model::{AclInfo, AclList};

use crate::changes::ChangeKind;
use crate::tables::Table;
use crate::view::{IndexedResponse, Read, View};
use crate::watch::WatchSet;

impl Read for AclInfo {
    fn read(&self, view: &View, watch: &mut WatchSet) -> IndexedResponse<Self::Response> {
        let token = view.state().acls.get(&self.id).cloned();
        let modified = token.as_ref().map(|token| token.modify_index);
        let row = (ChangeKind::Acl, self.id.as_bytes());
        IndexedResponse::for_row(view, watch, row, Table::Acls, (token, modified))
    }
}

impl Read for AclList {
    fn read(&self, view: &View, watch: &mut WatchSet) -> IndexedResponse<Self::Response> {
        let tokens = view.state().acls.iter().cloned().collect();
        IndexedResponse::for_tables(view, watch, &[Table::Acls], tokens)
    }
}
