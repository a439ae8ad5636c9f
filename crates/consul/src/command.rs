//! The list of commands.
//!
//! The folders below are the tree of commands: `consul operator can-stop` is in `operator/can_stop.rs`. A new command is a
//! file there with a `SYNTAX` and a `run`, and a line in [`Command::ALL`].
//!
//! What several commands need belongs in a folder of the crate's root. A command may import only those in later rows:
//!
//! | folder | job |
//! | --- | --- |
//! | `completion` | completes the words of `help` too |
//! | `help`, `version` | about this program |
//! | `status`, `health`, `ui`, `members`, `catalog` | see how things are |
//! | `services`, `kv`, `maint`, `watch`, `lock`, `event`, `exec` | run applications |
//! | `setup`, `agent`, `configtest`, `reload`, `join_token`, `join`, `leave`, `force_leave`, `operator` | run agents and the cluster |
//! | `acl`, `login`, `tls`, `keygen`, `keyring` | control access |
//! | `snapshot`, `history`, `migrate` | back up, undo and migrate |
//! | `doctor`, `monitor`, `info`, `rtt`, `troubleshoot`, `debug` | find a fault |

mod acl;
pub(crate) mod agent;
mod catalog;
mod completion;
mod configtest;
mod debug;
mod doctor;
mod event;
mod exec;
mod force_leave;
mod health;
pub(crate) mod help;
mod history;
mod info;
mod join;
mod join_token;
mod keygen;
mod keyring;
mod kv;
mod leave;
mod lock;
mod login;
mod maint;
mod members;
mod migrate;
mod monitor;
mod operator;
mod reload;
mod rtt;
mod services;
mod setup;
mod snapshot;
mod status;
mod tls;
mod troubleshoot;
mod ui;
pub(crate) mod version;
mod watch;

use client::AclKind;

use self::acl::AclCommand;
use self::acl::logins::{LoginCommand, Subject};
use crate::console::Console;
use crate::flags::{ParseError, Parsed, Syntax};
use crate::http;
use crate::outcome::{Failure, Status};
use crate::usage::outline::{Group, Outline};
use crate::usage::unsupported;

/// A command of the program.
#[derive(Debug, Clone, Copy)]
pub struct Command {
    syntax: &'static Syntax,
    action: Action,
}

/// What a command does.
#[derive(Debug, Clone, Copy)]
enum Action {
    Call(Run),
    Describe(Describe),
    Acl(AclCommand),
    Login(LoginCommand),
}

/// The function of a command.
type Run = fn(&Parsed, &mut Console<'_>) -> Result<Status, Failure>;

/// The function of a command that describes the others.
type Describe = fn(&Outline, &Parsed, &mut Console<'_>) -> Result<Status, Failure>;

impl Command {
    /// All commands, sorted by name.
    pub const ALL: &'static [Self] = &[
        Self::login(LoginCommand::Create(Subject::AuthMethod)),
        Self::login(LoginCommand::Delete(Subject::AuthMethod)),
        Self::login(LoginCommand::List(Subject::AuthMethod)),
        Self::login(LoginCommand::Read(Subject::AuthMethod)),
        Self::login(LoginCommand::Update(Subject::AuthMethod)),
        Self::login(LoginCommand::Create(Subject::BindingRule)),
        Self::login(LoginCommand::Delete(Subject::BindingRule)),
        Self::login(LoginCommand::List(Subject::BindingRule)),
        Self::login(LoginCommand::Read(Subject::BindingRule)),
        Self::login(LoginCommand::Update(Subject::BindingRule)),
        Self::acl(AclCommand::Bootstrap),
        Self::acl(AclCommand::Create(AclKind::Policy)),
        Self::acl(AclCommand::Delete(AclKind::Policy)),
        Self::acl(AclCommand::List(AclKind::Policy)),
        Self::acl(AclCommand::Read(AclKind::Policy)),
        Self::acl(AclCommand::Update(AclKind::Policy)),
        Self::new(&acl::replace_token::SYNTAX, acl::replace_token::run),
        Self::new(&acl::replication::SYNTAX, acl::replication::run),
        Self::acl(AclCommand::Create(AclKind::Role)),
        Self::acl(AclCommand::Delete(AclKind::Role)),
        Self::acl(AclCommand::List(AclKind::Role)),
        Self::acl(AclCommand::Read(AclKind::Role)),
        Self::acl(AclCommand::Update(AclKind::Role)),
        Self::acl(AclCommand::SetAgentToken),
        Self::login(LoginCommand::ListTemplates),
        Self::login(LoginCommand::PreviewTemplate),
        Self::login(LoginCommand::ReadTemplate),
        Self::acl(AclCommand::CloneToken),
        Self::acl(AclCommand::Create(AclKind::Token)),
        Self::acl(AclCommand::Delete(AclKind::Token)),
        Self::acl(AclCommand::List(AclKind::Token)),
        Self::acl(AclCommand::Read(AclKind::Token)),
        Self::acl(AclCommand::Update(AclKind::Token)),
        Self::acl(AclCommand::WhoCan),
        Self::acl(AclCommand::Why),
        Self::new(&agent::SYNTAX, agent::run),
        Self::new(&catalog::DATACENTERS, catalog::datacenters),
        Self::new(&catalog::NODES, catalog::nodes),
        Self::new(&catalog::SERVICES, catalog::services),
        Self::describing(&completion::SYNTAX, completion::run),
        Self::new(&configtest::TEST, configtest::test),
        Self::new(&debug::SYNTAX, debug::run),
        Self::new(&doctor::SYNTAX, doctor::run),
        Self::new(&event::SYNTAX, event::run),
        Self::new(&exec::SYNTAX, exec::run),
        Self::new(&force_leave::SYNTAX, force_leave::run),
        Self::new(&health::SYNTAX, health::run),
        Self::describing(&help::SYNTAX, help::run),
        Self::new(&history::settings::DISABLE, |parsed, console| {
            http::flags_only(parsed, console, history::settings::disable)
        }),
        Self::new(&history::settings::ENABLE, |parsed, console| {
            http::flags_only(parsed, console, history::settings::enable)
        }),
        Self::new(&history::follow::SYNTAX, history::follow::run),
        Self::new(&history::list::SYNTAX, history::list::run),
        Self::new(&history::purge::SYNTAX, history::purge::run),
        Self::new(&history::settings::STATUS, |parsed, console| {
            http::flags_only(parsed, console, history::settings::status)
        }),
        Self::new(&history::undo::UNDO, history::undo::undo),
        Self::new(&info::SYNTAX, info::run),
        Self::new(&join::SYNTAX, join::run),
        Self::new(&join_token::ADDRESSES, join_token::addresses),
        Self::new(&join_token::CREATE, |parsed, console| {
            http::flags_only(parsed, console, join_token::create)
        }),
        Self::new(&join_token::LIST, |parsed, console| {
            http::flags_only(parsed, console, join_token::list)
        }),
        Self::new(&join_token::REVOKE, join_token::revoke),
        Self::new(&keygen::SYNTAX, keygen::run),
        Self::new(&keyring::SYNTAX, keyring::run),
        Self::new(&kv::delete::DELETE, kv::delete::delete),
        Self::new(&kv::export::EXPORT, kv::export::export),
        Self::new(&kv::get::GET, kv::get::get),
        Self::new(&kv::import::IMPORT, kv::import::import),
        Self::new(&kv::put::PUT, kv::put::put),
        Self::new(&kv::revert::REVERT, kv::revert::revert),
        Self::new(&kv::sync::SYNC, kv::sync::sync),
        Self::new(&kv::usage::USAGE, kv::usage::usage),
        Self::new(&leave::SYNTAX, leave::run),
        Self::new(&lock::SYNTAX, lock::run),
        Self::new(&login::LOGIN, |parsed, console| http::flags_only(parsed, console, login::login)),
        Self::new(&login::LOGOUT, |parsed, console| {
            http::flags_only(parsed, console, login::logout)
        }),
        Self::new(&maint::SYNTAX, maint::run),
        Self::new(&members::SYNTAX, members::run),
        Self::new(&migrate::BACK, migrate::back),
        Self::new(&migrate::CHECK, migrate::check),
        Self::new(&migrate::TAKEOVER, migrate::takeover),
        Self::new(&monitor::SYNTAX, monitor::run),
        Self::new(&operator::autopilot::GET_CONFIG, |parsed, console| {
            http::flags_only(parsed, console, operator::autopilot::get_config)
        }),
        Self::new(&operator::autopilot::SET_CONFIG, |parsed, console| {
            http::flags_only(parsed, console, operator::autopilot::set_config)
        }),
        Self::new(&operator::autopilot::STATE, |parsed, console| {
            http::flags_only(parsed, console, operator::autopilot::state)
        }),
        Self::new(&operator::can_stop::SYNTAX, operator::can_stop::run),
        Self::new(&operator::keep_generation::KEEP, operator::keep_generation::keep),
        Self::new(&operator::limits::LIMITS, |parsed, console| {
            http::flags_only(parsed, console, operator::limits::limits)
        }),
        Self::new(&operator::raft::RAFT, operator::raft::raft),
        Self::new(&operator::recover::SYNTAX, operator::recover::run),
        Self::new(&operator::top::SYNTAX, operator::top::run),
        Self::new(&operator::upgrade::FINISH, operator::upgrade::finish),
        Self::new(&operator::upgrade::STATUS, operator::upgrade::status),
        Self::new(&operator::usage::INSTANCES, |parsed, console| {
            http::flags_only(parsed, console, operator::usage::instances)
        }),
        Self::new(&operator::verify::VERIFY, operator::verify::verify),
        Self::new(&reload::SYNTAX, reload::run),
        Self::new(&rtt::SYNTAX, rtt::run),
        Self::new(&services::DEREGISTER, services::deregister),
        Self::new(&services::REGISTER, services::register),
        Self::new(&setup::init::SYNTAX, setup::init::run),
        Self::new(&setup::join::SYNTAX, setup::join::run),
        Self::new(&setup::restore::SYNTAX, setup::restore::run),
        Self::new(&setup::secrets::SYNTAX, setup::secrets::run),
        Self::new(&snapshot::agent::SYNTAX, snapshot::agent::run),
        Self::new(&snapshot::build::BUILD, snapshot::build::build),
        Self::new(&snapshot::configure::CONFIGURE, snapshot::configure::configure),
        Self::new(&snapshot::decode::DECODE, snapshot::decode::decode),
        Self::new(&snapshot::diff::DIFF, snapshot::diff::diff),
        Self::new(&snapshot::inspect::INSPECT, snapshot::inspect::inspect),
        Self::new(&snapshot::list::LIST, snapshot::list::list),
        Self::new(&snapshot::redact::REDACT, snapshot::redact::redact),
        Self::new(&snapshot::rehearse::REHEARSE, snapshot::rehearse::rehearse),
        Self::new(&snapshot::release::RELEASE, snapshot::release::release),
        Self::new(&snapshot::restore::RESTORE, snapshot::restore::restore),
        Self::new(&snapshot::save::SAVE, snapshot::save::save),
        Self::new(&snapshot::list::SHOW, snapshot::list::show),
        Self::new(&snapshot::status::STATUS, snapshot::status::status),
        Self::new(&snapshot::sync::SYNC, |parsed, console| {
            http::flags_only(parsed, console, snapshot::sync::sync)
        }),
        Self::new(&snapshot::verify::VERIFY, snapshot::verify::verify),
        Self::new(&status::SYNTAX, status::run),
        Self::new(&tls::create::AUTHORITY, tls::create::authority),
        Self::new(&tls::create::CERTIFICATE, tls::create::certificate),
        Self::new(&tls::REVOKE, tls::revoke),
        Self::new(&tls::ROTATE, |parsed, console| http::flags_only(parsed, console, tls::rotate)),
        Self::new(&tls::STATUS, |parsed, console| http::flags_only(parsed, console, tls::status)),
        Self::new(&troubleshoot::PORTS, troubleshoot::ports),
        Self::new(&ui::SYNTAX, ui::run),
        Self::new(&configtest::VALIDATE, configtest::validate),
        Self::new(&version::SYNTAX, version::run),
        Self::new(&watch::SYNTAX, watch::run),
    ];

    const fn new(syntax: &'static Syntax, run: Run) -> Self {
        Self { syntax, action: Action::Call(run) }
    }

    const fn describing(syntax: &'static Syntax, describe: Describe) -> Self {
        Self { syntax, action: Action::Describe(describe) }
    }

    const fn acl(command: AclCommand) -> Self {
        Self { syntax: command.syntax(), action: Action::Acl(command) }
    }

    const fn login(command: LoginCommand) -> Self {
        Self { syntax: command.syntax(), action: Action::Login(command) }
    }

    /// Returns the command's flags, arguments and help.
    pub fn syntax(self) -> &'static Syntax {
        self.syntax
    }

    /// Parses the words that follow the command's name.
    pub(crate) fn parse(self, words: &[String]) -> Result<Parsed, ParseError> {
        self.syntax.parse_anywhere(words, &unsupported::flags_of(self.syntax.name))
    }

    pub(crate) fn run(self, parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
        match self.action {
            Action::Call(run) => run(parsed, console),
            Action::Describe(describe) => describe(&outline(), parsed, console),
            Action::Acl(command) => command.run(parsed, console),
            Action::Login(command) => command.run(parsed, console),
        }
    }
}

/// Returns the names and descriptions of all commands and groups.
pub(crate) fn outline() -> Outline {
    let commands = Command::ALL.iter().map(|command| command.syntax).collect();
    Outline { commands, groups: GROUPS }
}

const GROUPS: &[Group] = &[
    Group {
        name: "acl",
        summary: "Manage ACL tokens, policies and roles",
        about: "Bootstrap access control, manage tokens, policies and roles, and inspect their replication.",
    },
    Group {
        name: "acl auth-method",
        summary: "Manage auth methods",
        about: "Manage auth methods: the ways in which workloads prove who they are.",
    },
    Group {
        name: "acl binding-rule",
        summary: "Manage binding rules",
        about: "Manage binding rules: what the token of a login gets.",
    },
    Group {
        name: "acl policy",
        summary: "Manage ACL policies",
        about: "Manage policies: named rules that tokens and roles link.",
    },
    Group {
        name: "acl role",
        summary: "Manage ACL roles",
        about: "Manage roles: named sets of policies and identities that tokens link.",
    },
    Group {
        name: "acl templated-policy",
        summary: "Show the templates of policies",
        about: "Show the built-in templates, which grant common sets of rules.",
    },
    Group {
        name: "acl token",
        summary: "Manage ACL tokens",
        about: "Manage tokens. Requests carry the secret ID; commands select by the accessor ID.",
    },
    Group {
        name: "catalog",
        summary: "List datacenters, nodes and services",
        about: "List the datacenters, and the nodes and services in the catalog of one of them.",
    },
    Group {
        name: "history",
        summary: "List, follow and undo changes",
        about: "List who changed what, and undo it. To read or revert keys as of a point, use consul kv get -at and \
                consul kv revert.",
    },
    Group {
        name: "join-token",
        summary: "Manage the tokens with which agents join",
        about: "Create, list and revoke the tokens with which agents join a cluster.",
    },
    Group {
        name: "kv",
        summary: "Read and write the key/value store",
        about: "Read and write the key/value store. Keys look like paths, but a prefix is a plain string prefix: it \
                needn't end at a slash.",
    },
    Group {
        name: "migrate",
        summary: "Move from HashiCorp's Consul, or back",
        about: "Check an installation of HashiCorp's Consul, replace its servers while its agents keep running, or go back.",
    },
    Group {
        name: "operator",
        summary: "Manage Raft peers, autopilot and limits, and show usage",
        about: "Inspect the servers and repair the set of Raft peers. A repair is needed only when servers were lost for good; a wrong \
                change can cost the cluster its quorum.",
    },
    Group {
        name: "services",
        summary: "Register and deregister services",
        about: "Register and deregister the services of an agent. To list services, use consul catalog services.",
    },
    Group {
        name: "operator autopilot",
        summary: "Configure autopilot and show the health of the servers",
        about: "Autopilot tracks the health of the servers, promotes new ones, and can remove failed ones.",
    },
    Group {
        name: "operator upgrade",
        summary: "Inspect and finish an upgrade",
        about: "Show the releases of the agents, and take the last step of an upgrade.",
    },
    Group {
        name: "operator usage",
        summary: "Show the size of the catalog",
        about: "Show the size of the catalog in one datacenter or in all.",
    },
    Group {
        name: "setup",
        summary: "Make, join or rebuild a cluster on this machine",
        about: "Set this machine up with one command, which needs sudo, or make the secrets for all machines. Each command is \
                safe to repeat, also after an interruption.",
    },
    Group {
        name: "snapshot",
        summary: "Save, restore, compare and inspect snapshots",
        about: "Save the state of a cluster to a file or to cloud storage, restore it, and inspect, compare or list \
                snapshots. A snapshot contains secrets: every ACL token and every value.",
    },
    Group {
        name: "tls",
        summary: "Manage certificates",
        about: "Inspect and rotate the cluster's own certificate authority, or create certificates in files.",
    },
    Group {
        name: "tls ca",
        summary: "Create a certificate authority in files",
        about: "Create a certificate authority that you keep yourself.",
    },
    Group {
        name: "tls cert",
        summary: "Create certificates in files",
        about: "Create certificates with an authority that you keep yourself.",
    },
    Group {
        name: "troubleshoot",
        summary: "Test the ports of a host",
        about: "Test the ports of a host. To examine an agent and its cluster, use consul doctor.",
    },
];
