//! `consul agent`: builds [`Settings`] from flags and files, and runs an agent.

use anyhow::{Result, anyhow, ensure};
use config::{Arguments, Host, Settings, keys};
use formation::{LatestRequest, Preparation};
use server_backup::{Rebuild, StoreUse};
use wording::label;

use crate::backups::rebuild;
use crate::backups::rebuild::flags::RebuildFlags;
use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::http;
use crate::outcome::{Failure, Status};
use crate::startup::step::{Step, Stores};
use crate::startup::{
    DataDirFlag, FILES, FileFlags, ModeFlags, ROLE, SETTINGS, arguments, refuse_stray_words,
};

pub(crate) const SYNTAX: Syntax = Syntax {
    name: "agent",
    arguments: &[],
    summary: "Run a Consul agent",
    about: "Run a Consul agent until it is stopped. Flags override configuration files, and later files override earlier \
            ones.\n\n\
            SIGHUP reloads the configuration. SIGINT and SIGTERM stop the agent; by default a client leaves the cluster \
            first and a server doesn't. SIGUSR2 stops the agent for a restart, without leaving.",
    example: "consul agent -dev\n\
              consul agent -server -init -backup=s3://bucket/prod -data-dir=/var/lib/consul -bind=10.0.0.1\n\
              consul agent -join-token-file=token -data-dir=/var/lib/consul",
    flags: &[
        FILES,
        ModeFlags::TABLE,
        ROLE,
        RestoreFlag::TABLE,
        RebuildFlags::TABLE,
        DataDirFlag::TABLE,
        SETTINGS,
    ],
};

flags! {
    /// Flag that starts a cluster from a backup.
    struct RestoreFlag {
        /// With -init, bring back a lost cluster from this snapshot, or from the newest state in this store.
        restore: String as "snapshot",
    }
}

const JOIN_TOKEN_VARIABLE: &str = "CONSUL_JOIN_TOKEN";

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    load_and_start(parsed, console).map_err(|failure| {
        failure.of_service(console, |cause| is_misconfigured(cause, parsed, console))
    })
}

/// Returns whether the agent has failed for a reason that `consul validate` finds too, and that time doesn't mend.
fn is_misconfigured(cause: &anyhow::Error, parsed: &Parsed, console: &Console<'_>) -> bool {
    let loaded = load(parsed, console.env_var(JOIN_TOKEN_VARIABLE));
    let Err(refusal) = loaded.and_then(|(settings, _)| daemon::run::check(&settings)) else {
        return false;
    };
    !daemon::run::is_transient(&refusal)
        && label::shown(cause).contains(&refusal.root_cause().to_string())
}

fn load_and_start(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let loaded = load(parsed, console.env_var(JOIN_TOKEN_VARIABLE));
    let (settings, arguments) = loaded.map_err(|problem| load_failure(&problem, parsed))?;
    telemetry::logging::queue_streams();
    let status = start(settings, &arguments, parsed, console);
    let status = status.map_err(|error| match Step::parse(&ModeFlags::read(parsed).setup_step) {
        Ok(None) => error.context("==> Error starting agent"),
        Ok(Some(step)) if step.is_quoted() => error,
        _ => label::add(error),
    });
    Ok(Status(status?))
}

/// Returns the failure for invalid settings. Without files the mistake is in the command line.
fn load_failure(problem: &anyhow::Error, parsed: &Parsed) -> Failure {
    const ADVICE: &str =
        "Add -data-dir=<path> to store the agent's state there, or -dev to run a server in memory.";
    let FileFlags { config_file, config_dir, .. } = FileFlags::read(parsed);
    let message = format!("==> {}", label::shown(problem));
    if !parsed.arguments.is_empty() {
        Failure::usage(message)
    } else if !config_file.is_empty() || !config_dir.is_empty() {
        Failure::new(message)
    } else if DataDirFlag::read(parsed).data_dir.is_none() && !ModeFlags::read(parsed).dev {
        Failure::usage(format!("{message}\n{ADVICE}"))
    } else {
        Failure::usage(message)
    }
}

/// Gives the agent its identity if it needs one, and runs it.
fn start(
    mut settings: Settings,
    arguments: &Arguments,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<u8> {
    let (RestoreFlag { restore }, flags) = (RestoreFlag::read(parsed), RebuildFlags::read(parsed));
    let (step, restores) = (Step::parse(&ModeFlags::read(parsed).setup_step)?, !restore.is_empty());
    if !restores && flags.is_any_set() {
        const NEEDS: &str =
            "-identity, -clone, -at, -timeline and the flags for deleted tokens need -restore";
        // Only an empty server would start without the data that these flags ask for.
        let has_log = settings.node.data_dir.as_deref().is_some_and(data_dir::has_log);
        ensure!(has_log, NEEDS);
        settings.diagnostics.warnings.push(format!("{NEEDS}, and are ignored"));
    }
    flags.check()?;
    if step == Some(Step::Check(StoreUse::Found)) && settings.identity.init {
        return http::block_on(formation::check_founding(&settings)).map(|()| 0);
    }
    if let Some(Step::Check(wanted)) = step {
        return http::block_on(server_backup::check_stores(&settings, wanted)).map(|()| 0);
    }
    let stores = match step {
        Some(Step::DryRun(stores) | Step::Prepare(stores)) => stores,
        Some(Step::Check(_)) | None => Stores::Usual,
    };
    let names_all_stores = stores == Stores::Named;
    let is_declined = stores == Stores::Declined;
    let rebuild = Rebuild { source: &restore, is_clone: flags.clone, names_all_stores };
    let skipped_prefixes = Vec::from_iter(flags.skip_prefix.iter().map(|it| it.as_str().into()));
    if let Some(Step::DryRun(_)) = step {
        let mut backup = server_backup::draft_backup(&settings, Some(rebuild), is_declined)?;
        let fetched =
            rebuild::fetch_for_agent(&restore, &flags, (&settings, backup.as_mut()), console)?;
        let check = formation::check_rebuild(&settings, fetched, flags.clone, &skipped_prefixes);
        return http::block_on(check).map(|()| 0);
    }
    if formation::resume(&settings, &mut |request| rebuild::fetch_latest(request, console))? {
        settings = config::load(arguments.clone(), &Host::detect())?;
    }
    if restores {
        formation::intend_rebuild(&settings)?;
    }
    let mut backup =
        server_backup::plan_backup(&settings, restores.then_some(rebuild), is_declined)?;
    let preparation = Preparation::begin(&settings, restores.then_some(flags.clone))?;
    let fetch =
        || rebuild::fetch_for_agent(&restore, &flags, (&settings, backup.as_mut()), console);
    let fetched = preparation.is_rebuild().then(fetch).transpose()?;
    let mut fetch_latest = |request: LatestRequest<'_>| rebuild::fetch_latest(request, console);
    if preparation.finish(fetched, skipped_prefixes, backup, &mut fetch_latest)? {
        settings = config::load(arguments.clone(), &Host::detect())?;
    }
    if step.is_some() {
        return Ok(0);
    }
    // The server must not keep the key of its backup.
    console.input_keys = None;
    daemon::run::agent(settings, arguments)
}

fn load(parsed: &Parsed, join_token: Option<&str>) -> Result<(Settings, Arguments)> {
    const JOIN_TOKEN: &str = keys::known("join_token");
    refuse_stray_words(parsed)?;
    let mut arguments = arguments(parsed)?;
    if let Some(token) =
        join_token.filter(|it| !it.is_empty() && arguments.flags.get(JOIN_TOKEN).is_none())
    {
        arguments.flags.set_text(JOIN_TOKEN, token).map_err(|it| anyhow!("{it}"))?;
    }
    Ok((config::load(arguments.clone(), &Host::detect())?, arguments))
}

#[cfg(test)]
mod tests {
    use config::Document;

    use super::*;
    use crate::testing::consul;

    fn settings(line: &str) -> Result<Settings, String> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        load(&SYNTAX.parse(&words).unwrap(), None)
            .map(|(settings, _)| settings)
            .map_err(|it| label::shown(&it))
    }

    #[test]
    fn every_flag_has_an_effect() {
        for flag in ROLE.iter().chain(SETTINGS) {
            assert!(keys::KEYS.find(flag.key()).is_some(), "{}", flag.name());
        }
    }

    #[test]
    fn flags_set_configuration_keys() {
        let all = "-dev -node=n -datacenter=DC2 -bind=10.1.1.1 -client 0.0.0.0 -http-port=81 -log-level=err \
                   -pid-file=/run/c.pid -join=a -join b -retry-interval 5s -dns-port=-1 -node-meta=rack:7 \
                   -check_output_max_size=99 -allow-write-http-from=10.0.0.0/8";
        let settings = settings(all).unwrap();
        assert!(settings.node.dev);
        assert_eq!(settings.node.name, "n");
        assert_eq!(settings.node.datacenter, "dc2");
        assert_eq!(settings.network.advertise_addr.to_string(), "10.1.1.1");
        assert_eq!(settings.network.ports.http, Some(81));
        assert_eq!(settings.network.ports.dns, None);
        assert_eq!(settings.node.meta["rack"], "7");
        let joined: Vec<String> =
            settings.gossip.lan.retry_join.iter().map(ToString::to_string).collect();
        assert_eq!(joined, ["a:8301", "b:8301"]);
        assert_eq!(settings.gossip.lan.retry.interval.as_secs(), 5);
        assert_eq!(settings.local.check_output_max_size, 99);
        assert_eq!(settings.diagnostics.no_effect, [""; 0]);
    }

    #[test]
    fn a_stray_word_is_an_error_that_shows_only_its_place() {
        for (line, reason) in [
            ("-dev -ui yes -encrypt=s3cret", "the word after -ui is no flag;"),
            ("-dev -node=a s3cret", "the word after -node is no flag;"),
            ("s3cret -dev", "the first word after the command is no flag;"),
        ] {
            let error = settings(line).unwrap_err();
            assert!(error.starts_with(reason) && !error.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn a_switch_takes_its_value_from_the_next_word() {
        let settings = settings("-dev true -ui false -node=n").unwrap();
        assert_eq!((settings.api.ui, settings.node.name.as_str()), (false, "n"));
    }

    #[test]
    fn an_empty_flag_sets_nothing() {
        let texts = ROLE.iter().chain(SETTINGS);
        let texts = texts.filter_map(|flag| SYNTAX.parse(&[format!("-{}= ", flag.name())]).ok());
        let keys = Vec::from_iter(texts.map(|parsed| arguments(&parsed).unwrap().flags));
        assert!(keys.len() > 40 && keys.iter().all(|keys| *keys == Document::new()), "{keys:?}");

        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.hcl");
        std::fs::write(&file, r#"datacenter = "harbor""#).unwrap();
        let line = format!("-dev -config-file={} -datacenter=", file.display());
        assert_eq!(settings(&line).unwrap().node.datacenter, "harbor");
    }

    #[test]
    fn flags_of_later_releases_are_accepted() {
        let line = "-dev -raft-protocol=3 -disable-host-node-id -log-json=false -grpc-port=-1 -server-port=9300";
        let settings = settings(line).unwrap();
        assert_eq!(settings.network.ports.server, 9300);
        assert_eq!(
            settings.diagnostics.ignored,
            ["disable_host_node_id", "ports.grpc", "raft_protocol"]
        );
    }

    #[test]
    fn hcl_overrides_other_flags() {
        let line = "-dev -hcl=ports{http=1} -http-port=2 -config-format=hcl";
        assert_eq!(settings(line).unwrap().network.ports.http, Some(1));
        assert!(settings("-dev -config-format=yaml").unwrap_err().ends_with("not 'yaml'"));
    }

    #[test]
    fn the_deprecated_datacenter_flag_wins_with_a_warning() {
        let settings = settings("-dev -dc=old -datacenter=new").unwrap();
        assert_eq!(settings.node.datacenter, "old");
        assert_eq!(settings.diagnostics.warnings.len(), 1);
        let settings = super::tests::settings("-dev -dc= -datacenter=new").unwrap();
        assert_eq!(settings.node.datacenter, "new");
        assert_eq!(settings.diagnostics.warnings, [""; 0]);
    }

    #[test]
    fn invalid_settings_print_one_error() {
        let cases = [
            (
                &["agent", "-dev", "-retry-interval=5"][..],
                "==> Error: RetryInterval invalid: time: missing unit in duration 5\n",
            ),
            (
                &["agent", "-dev", "-config-file=/nonexistent"],
                "==> Error reading '/nonexistent': no such file or directory\n",
            ),
        ];
        for (line, output) in cases {
            let printed = consul(line, b"", &[]);
            assert_eq!((printed.status, printed.text()), (1, output), "{line:?}");
        }
        let printed = consul(&["agent", "-server"], b"", &[]);
        let error = "==> Must specify data directory using -data-dir\nAdd -data-dir=<path> ";
        let hint = "Usage: consul agent [options]\nFor more information, try 'consul agent -h'.\n";
        assert!(printed.error().starts_with(error), "{}", printed.stderr);
        assert!(printed.stderr.ends_with(hint), "{}", printed.stderr);
    }
}
