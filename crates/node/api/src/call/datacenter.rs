//! The datacenter that the rows of a response come from.

use model::Text;

use crate::call::Call;

impl Call<'_> {
    /// The value of `?dc`, else the name of the agent's datacenter.
    pub(crate) fn datacenter_name(&self) -> Text {
        self.query.non_empty("dc").unwrap_or(self.api.agent.datacenter().as_bytes()).into()
    }
}
