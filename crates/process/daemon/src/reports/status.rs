//! The source of `/v1/internal/ui/status`: the agent makes the requests of `consul status` to itself.

use std::sync::Arc;

use api::Router;
use client::Client;
use client::bodies::summary::StatusReport;
use futures::FutureExt as _;
use model::Text;

use crate::loopback::Loopback;

/// Returns the function behind the endpoint. `api` must have the agent's restrictions and default token.
pub(crate) fn endpoint(api: Router) -> api::ReportStatus {
    Arc::new(move |token| {
        report(api.clone(), token)
            .map(|result| result.map_err(|error| format!("{error:#}")))
            .boxed()
    })
}

/// Each request has the caller's token, so the report has only what that may read.
async fn report(api: Router, token: Text) -> anyhow::Result<StatusReport> {
    let token = String::from_utf8_lossy(&token).into_owned();
    let config = client::Config { token, ..client::Config::default() };
    let client = Client::with_transport(Loopback(api), config)?;
    let mut report = Box::pin(status::collect(&client, |_| "")).await?;
    report.omit_services();
    let summary = report.summary().map(|(label, text)| [label.to_owned(), text]).into();
    Ok(StatusReport { summary, problems: report.problems, notes: report.notes })
}
