//! The main loop of a started agent, and the shutdown that follows it.

use std::pin::pin;
use std::time::Duration;

use agent::ControlRequest;
use agent::join::RetriesExhausted;
use anyhow::Context as _;
use config::Settings;
use data_dir::kept_files;
use formation::Restart;
use futures::future::{LocalBoxFuture, OptionFuture};
use interop::handover::Release;
use pools::{join, join_wan};
use runtime::exit::{EXIT_LEFT, EXIT_STOPPED};
use runtime::signals::{Signal, Stop};
use runtime::tasks;
use telemetry::logging::print_notice;

use crate::components::Components;
use crate::listeners::Servers;
use crate::outage::Outage;
use crate::process::Process;
use crate::reload::Reload;
use crate::reload::file_changes::FileChanges;

/// The time limit for a graceful leave after a signal. When it expires, the agent exits with [`EXIT_STOPPED`].
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// An agent that has completed its startup.
pub(super) struct Running<'a> {
    pub(super) components: Components,
    pub(super) servers: Servers,
    pub(super) reload: Reload<'a>,
    /// Completes with the cause when this agent turns out to be a copy of another.
    pub(super) copied: LocalBoxFuture<'a, String>,
}

/// The reason why the main loop ended.
enum Exit {
    Signal(Stop),
    /// A client requested a graceful leave and waits for the reply.
    Leave(agent::ControlReply),
    /// The data directory goes back to HashiCorp's program, which gossips under the same name.
    Release(Release),
    /// A component failed; a supervisor should restart the agent.
    Failed(String),
    /// This server goes on with a recovery, or joins the recovered cluster.
    Restart(Restart),
    /// `retry_join` ran out of attempts, and has logged that.
    JoinFailed,
    HttpEnded(std::io::Result<()>),
}

/// Returns the line that `systemctl status` shows.
fn status(settings: &Settings, outage: Option<Outage>, reload_error: Option<&str>) -> String {
    let mut line = format!("Serving {} in {}", settings.node.name, settings.node.datacenter);
    line.extend(outage.map(|outage| format!("; {outage}")));
    line.extend(reload_error.map(|error| format!("; the last reload failed: {error}")));
    line
}

impl Running<'_> {
    /// Serves until the agent has to stop, shuts it down and returns the exit status.
    pub(super) async fn run(
        mut self,
        settings: &Settings,
        process: &mut Process<'_>,
    ) -> anyhow::Result<u8> {
        let mut exit = self.serve(settings, process).await;
        if let Exit::Failed(reason) = &exit
            && self.components.node.rejoins()
        {
            tracing::warn!("{reason}");
            exit = Exit::Restart(Restart::default());
        }
        let is_leaving = match &exit {
            Exit::Leave(_) => true,
            Exit::Signal(signal) => leaves(&self.reload.current, *signal),
            Exit::Release(_)
            | Exit::Failed(_)
            | Exit::Restart(_)
            | Exit::JoinFailed
            | Exit::HttpEnded(_) => false,
        };
        if let Exit::Restart(restart) = &exit {
            print_notice("==> Restarting...");
            // The service manager would kill a process that goes on after it has announced its end.
            process.notifier.status("Restarting");
            process.restart = Some(restart.clone());
        } else {
            process.notifier.stopping(if is_leaving { "Leaving the cluster" } else { "Stopping" });
        }
        // A release moves the files away on purpose.
        let keeps_files = !matches!(exit, Exit::Release(_));
        let server = self.components.node.role.server().filter(|_| keeps_files).cloned();
        let status = tokio::select! {
            biased;
            status = self.shutdown(exit, is_leaving) => status,
            // A further signal forces the exit. Acknowledged writes are already in the files.
            () = process.signals.stop() => {
                process.restart = None;
                Ok(EXIT_STOPPED)
            }
        };
        // No signal interrupts this: the open files may be the last copy.
        if let Some(server) = server {
            kept_files::before_exit(server).await;
        }
        status
    }

    /// Serves HTTP, retries joins and handles reloads.
    async fn serve(&mut self, settings: &Settings, process: &mut Process<'_>) -> Exit {
        let Process { signals, notifier, .. } = process;
        let Components { node, local_tasks, requests, releases, agent, tokens, .. } =
            &mut self.components;
        let mut retry_join = pin!(join::retry_join(settings, &node.network.lan));
        let mut retry_join_wan = pin!(join_wan::retry_join(settings, node.network.wan.as_ref()));
        let mut outage = node.outage.clone();
        let mut reload_error = None;
        let mut replaced_tokens = node.replaced_tokens.subscribe();
        tokens.replace(replaced_tokens.borrow().clone());
        let watch_files =
            |reload: &Reload<'_>| FileChanges::new(&reload.arguments.sources, &reload.current);
        let mut files = settings.process.auto_reload.then(|| watch_files(&self.reload));
        notifier.ready(&status(settings, *outage.borrow(), None));
        loop {
            let reply = tokio::select! {
                biased;
                never = notifier.ping_watchdog() => match never {},
                signal = signals.next() => match signal {
                    Signal::Stop(signal) => return Exit::Signal(signal),
                    Signal::Reload => None,
                },
                Some(request) = requests.recv() => match request {
                    ControlRequest::Leave(reply) => return Exit::Leave(reply),
                    ControlRequest::Reload(reply) => Some(reply),
                    ControlRequest::SetToken(kind, token, reply) => {
                        // The client may have disconnected.
                        let set = tokens.set(kind, token.0.to_string()).await;
                        let _ = reply.send(set.map_err(|error| error.to_string()));
                        agent.local().tokens_changed();
                        continue;
                    }
                },
                Some(release) = releases.recv() => return Exit::Release(release),
                Some(()) = OptionFuture::from(files.as_mut().map(FileChanges::settled)) => None,
                Ok(()) = replaced_tokens.changed() => {
                    tokens.replace(replaced_tokens.borrow().clone());
                    agent.local().tokens_changed();
                    continue;
                }
                Ok(()) = outage.changed() => {
                    notifier.status(&status(settings, *outage.borrow(), reload_error.as_deref()));
                    continue;
                }
                reason = node.failed() => return Exit::Failed(reason),
                restart = node.restart() => return Exit::Restart(restart),
                cause = &mut self.copied => return Exit::Failed(cause),
                () = local_tasks.ended() => return Exit::Failed("the local state task ended unexpectedly".to_owned()),
                () = tasks::ended(&mut self.servers.dns) => return Exit::Failed("the DNS server ended unexpectedly".to_owned()),
                RetriesExhausted = &mut retry_join => return Exit::JoinFailed,
                never = &mut retry_join_wan => match never {},
                result = &mut self.servers.http => return Exit::HttpEnded(result),
            };
            notifier.reloading();
            // Keep serving HTTP, including the request that waits for this reload.
            let reloaded = tokio::select! {
                biased;
                never = notifier.ping_watchdog() => match never {},
                reloaded = self.reload.run(tokens) => reloaded,
                signal = signals.next_stop() => return Exit::Signal(signal),
                reason = node.failed() => return Exit::Failed(reason),
                result = &mut self.servers.http => return Exit::HttpEnded(result),
            };
            if let Some(files) = &mut files {
                files.follow(watch_files(&self.reload));
            }
            let reloaded = reloaded.map_err(|error| error.to_string());
            reload_error = reloaded.clone().err();
            notifier.ready(&status(settings, *outage.borrow(), reload_error.as_deref()));
            if let Some(reply) = reply {
                // The client may have disconnected; a failure has been printed anyway.
                let _ = reply.send(reloaded);
            }
        }
    }

    async fn shutdown(mut self, exit: Exit, is_leaving: bool) -> anyhow::Result<u8> {
        // Watches stop first, so that their handlers do not see the shutdown as a change.
        self.reload.watches.stop().await;
        let timeout = matches!(exit, Exit::Signal(_)).then_some(LEAVE_TIMEOUT);
        let has_left = is_leaving && self.leave(timeout).await?;
        match exit {
            Exit::Signal(_) | Exit::Restart(_) | Exit::JoinFailed => self.stop().await?,
            Exit::Leave(reply) => {
                // The client may have disconnected.
                let _ = reply.send(Ok(()));
                self.stop().await?;
            }
            Exit::Release(release) => {
                self.components.local_tasks.stop().await;
                self.components.node.halt().await;
                let is_released = release.finish();
                self.stop().await?;
                return Ok(if is_released { EXIT_LEFT } else { EXIT_STOPPED });
            }
            Exit::Failed(reason) => {
                self.stop().await?;
                print_notice(&format!("==> Agent stopped after a failure: {reason}"));
            }
            Exit::HttpEnded(result) => {
                // The completed future must not be polled again.
                self.servers.http = Box::pin(async { Ok(()) });
                self.stop().await?;
                result.context("serving HTTP")?;
            }
        }
        Ok(if has_left { EXIT_LEFT } else { EXIT_STOPPED })
    }

    /// Leaves the cluster gracefully. Returns `false` on a timeout.
    async fn leave(&mut self, timeout: Option<Duration>) -> anyhow::Result<bool> {
        print_notice("==> Gracefully shutting down agent...");
        let Components { node, local_tasks, .. } = &mut self.components;
        let leave = async {
            // Otherwise anti-entropy would register the node again after the leader has removed it.
            local_tasks.stop().await;
            if let Some(timeout) = timeout {
                tokio::time::timeout(timeout, node.leave()).await.is_ok()
            } else {
                node.leave().await;
                true
            }
        };
        // Keep serving HTTP, including the request that waits for this leave.
        let has_left = tokio::select! {
            biased;
            has_left = leave => has_left,
            result = &mut self.servers.http => {
                result.context("serving HTTP")?;
                anyhow::bail!("the HTTP server ended while the agent was leaving");
            }
        };
        if !has_left {
            print_notice(
                "==> Graceful leave timed out; other members may report this agent as failed",
            );
        }
        Ok(has_left)
    }

    /// Stops the servers, then the components, and waits for each.
    async fn stop(self) -> anyhow::Result<()> {
        let Self { mut components, servers, reload, copied: _ } = self;
        components.stop.send_replace(true);
        // Otherwise a `consul monitor` stream would delay the shutdown.
        reload.log.buffer().close();
        // HTTP waits for a request to release, which waits for its reply.
        drop(components.releases);
        servers.http.await.context("serving HTTP")?;
        // Dropping a leave or reload request tells its client that the agent is already stopping.
        components.requests.close();
        while components.requests.try_recv().is_ok() {}
        servers.http_threads.join().await;
        if components.user_events.await.is_err() {
            tracing::error!("the user event task panicked");
        }
        if let Some(dns) = servers.dns
            && dns.await.is_err()
        {
            tracing::error!("the DNS server panicked");
        }
        components.local_tasks.stop().await;
        components.node.shutdown().await;
        Ok(())
    }
}

/// Whether the signal makes the agent leave the cluster before it stops.
fn leaves(settings: &Settings, signal: Stop) -> bool {
    match signal {
        Stop::Interrupt => !settings.process.skip_leave_on_interrupt,
        Stop::Terminate => settings.process.leave_on_terminate,
        Stop::Restart => false,
    }
}
