//! Restores that can be undone, and the report of large losses.

use super::{KeptRestore, Status, read_request, write_request};
use crate::{Client, Error, QueryOptions, WriteOptions};

/// All that the servers say about their history.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Overview {
    /// The settings and the range.
    pub status: Status,
    /// The warning and its remedy, if size and not age ends the history.
    pub warning: Option<(String, String)>,
    /// The whole restores that can be undone, oldest first.
    pub restores: Vec<KeptRestore>,
}

impl Client {
    /// Like [`Client::history_status`], and also returns its warning and the restores that can be undone.
    ///
    /// # Errors
    /// As [`Client::history_changes`].
    pub async fn history_overview(&self, options: &QueryOptions) -> Result<Overview, Error> {
        let body = self.status_body(read_request("/v1/history/status", options)).await?;
        let status = Status::parse(&body)?;
        Ok(Overview { status, warning: body.warning.zip(body.remedy), restores: body.restores })
    }

    /// Ends the report of the large losses that restores have caused.
    ///
    /// # Errors
    /// As [`Client::history_changes`].
    pub async fn history_acknowledge(&self, options: &WriteOptions) -> Result<(), Error> {
        match self.send_ok(write_request("/v1/history/acknowledge", options)).await {
            Err(Error::Unexpected { code: 404, .. }) => Err(Error::NoHistory),
            response => self.json::<bool>(response?).await.map(drop),
        }
    }
}
