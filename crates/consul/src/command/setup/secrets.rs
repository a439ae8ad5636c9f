//! `consul setup secrets`: makes the secrets of a cluster that doesn't exist yet.

mod files;

use std::path::Path;

use anyhow::{Result, ensure};
use authority::secrets::{Order, Secrets};
use config::{Host, Settings};
use jiff::Timestamp;
use serde_json::{Value, json};
use snapshots::seal::{ExposeSecret as _, Identities, Recipient};
use wording::labeled;

use self::files::Outcome;
use super::{addresses, handover};
use crate::console::Console;
use crate::flags::{GoTime, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::{http, output};

flags! {
    /// Flags of `setup secrets`.
    struct SecretsFlags {
        /// Where agents find the servers: a name that resolves to them, an IP address, host:port, or 'provider=NAME ...'
        /// without credentials.
        address: Vec<String> as "address",
        /// Datacenter of the cluster.
        datacenter: String as "name" = "dc1",
        /// DNS domain of the cluster.
        domain: String as "name" = "consul.",
        /// Public key to encrypt the backup to, instead of a new recovery.key.
        encrypt_to: Vec<String> as "recipient",
        /// Time for which server.token may found the cluster. Afterwards it only joins and recovers.
        found_within: GoTime as "duration" = "24h",
    }
}

pub(crate) const SYNTAX: Syntax = Syntax {
    name: "setup secrets",
    arguments: &[],
    summary: "Make the secrets of a cluster before its machines",
    about: "Write four files for your secret store into the working directory: server.token and client.token for \
            'consul setup join', admin.env with the administrator's token, and recovery.key without which the backup can't \
            be read. It needs no cluster, no network and no sudo, and replaces no file.\n\n\
            With -format=json, it prints new secrets instead, and neither reads nor writes a file.",
    example: "consul setup secrets -address=consul.example.internal\n\
              consul setup secrets -address='provider=aws tag_key=role tag_value=consul' -format=json",
    flags: &[SecretsFlags::TABLE, output::FORMAT],
};

/// Secrets that belong together.
struct NewSecrets {
    tokens: Secrets,
    /// The public keys of the backup.
    recipients: Vec<String>,
    /// The text of the recovery key; `None` with `-encrypt-to`.
    key: Option<String>,
}

pub(crate) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::refuse_arguments(parsed)?;
    let now = Timestamp::now();
    let secrets = generate(SecretsFlags::read(parsed), now).map_err(Failure::usage_error)?;
    if output::json_is_chosen(parsed) {
        output::print_json(console, &to_json(&secrets));
        return Ok(OK);
    }
    match files::leave(Path::new("."), &secrets, handover::caller(console))? {
        Outcome::Written { names, founds_until_ms } => {
            for name in names {
                console.println(format_args!("Wrote {name}"));
            }
            let until = Timestamp::from_millisecond(i64::try_from(founds_until_ms)?)?;
            console.println(format_args!(
                "\nKeep these files in your secret store. Before {until:.0}, run this on all servers at once:\n  \
                 sudo consul setup join -backup=STORE server.token\n\
                 On each other machine, run:\n  sudo consul setup join client.token"
            ));
        }
        Outcome::Unchanged { missing } => {
            console.println("This directory has these secrets already. Nothing was changed.");
            if !missing.is_empty() {
                console.eprintln(format_args!(
                    "Warning: it lacks {}, and new ones would not belong to the others",
                    missing.join(" and ")
                ));
            }
        }
    }
    Ok(OK)
}

fn generate(flags: SecretsFlags, now: Timestamp) -> Result<NewSecrets> {
    let addresses = addresses::distinct(flags.address);
    check_addresses(&addresses)?;
    let settings = settings_with(&flags.datacenter, &flags.domain)?;
    let founds_for = flags.found_within.to_std().unwrap_or_default();
    ensure!(!founds_for.is_zero(), labeled!("-found-within must be a positive duration"));

    let mut recipients = Vec::new();
    for text in &flags.encrypt_to {
        // The error doesn't quote the text, which may be a secret key.
        let recipient: Recipient = text.parse().map_err(|why| labeled!("-encrypt-to: {why}"))?;
        recipients.push(recipient.to_string());
    }
    let mut key = None;
    if recipients.is_empty() {
        let identities = Identities::generate();
        recipients.extend(identities.recipients().iter().map(Recipient::to_string));
        key = Some(identities.to_file(now).expose_secret().to_owned());
    }

    let order = Order {
        datacenter: settings.node.datacenter,
        domain: settings.dns.domain,
        addresses,
        server_port: settings.network.ports.server,
        recipients: addresses::distinct(recipients),
        now_ms: u64::try_from(now.as_millisecond())?,
        founds_for,
    };
    let tokens = Secrets::generate(&order).map_err(|error| labeled!("{error}"))?;
    Ok(NewSecrets { tokens, recipients: order.recipients, key })
}

fn check_addresses(addresses: &[String]) -> Result<()> {
    ensure!(
        !addresses.is_empty(),
        labeled!("-address is missing; give a name that resolves to the servers")
    );
    authority::addresses::check(addresses).map_err(|error| labeled!("-address: {error}"))?;
    agent::join::check_providers(addresses).map_err(|error| labeled!("-address: {error}"))
}

/// Returns the settings of an agent with these values, so that the tokens spell them as the agents will.
fn settings_with(datacenter: &str, domain: &str) -> Result<Settings> {
    let file = json!({"node_name": "any", "datacenter": datacenter, "domain": domain});
    let document =
        config::decode(file.to_string().as_bytes()).map_err(|error| labeled!("{error}"))?;
    config::settings::validate(&document, true, &Host::default())
        .map_err(|problem| labeled!("{problem}"))
}

fn to_json(NewSecrets { tokens, recipients, key }: &NewSecrets) -> Value {
    json!({
        "Changed": false,
        "ServerToken": tokens.server.encode(),
        "ClientToken": tokens.client.encode(),
        "AdminToken": tokens.admin_token.0.to_string(),
        "RecoveryKey": key,
        "Recipients": recipients,
    })
}

#[cfg(test)]
mod tests {
    use authority::join_token::Invitation;
    use model::trust::JoinRole;

    use super::*;
    use crate::testing::{Output, consul};

    fn run(flags: &[&str]) -> Output {
        consul(&[&["setup", "secrets", "-format=json"], flags].concat(), b"", &[])
    }

    fn token(printed: &Value, name: &str) -> Invitation {
        printed[name].as_str().unwrap().parse().unwrap()
    }

    #[test]
    fn the_printed_secrets_belong_together() {
        let cloud = "provider=aws tag_key=role tag_value=\"consul server\"";
        let printed =
            run(&["-address=s1:9300", &format!("-address={cloud}"), "-datacenter=East"]).stdout;
        let printed: Value = serde_json::from_str(&printed).unwrap();
        let (server, client) = (token(&printed, "ServerToken"), token(&printed, "ClientToken"));
        assert_eq!((server.role, client.role), (JoinRole::Server, JoinRole::Client));
        assert_eq!(client.servers, ["s1:9300", cloud]);
        let (server, client) = (server.lasting.unwrap(), client.lasting.unwrap());
        assert_eq!((client.datacenter.as_str(), &client.first_root), ("east", &server.first_root));
        assert!(client.founding.is_none());
        let key = Identities::read(printed["RecoveryKey"].as_str().unwrap().as_bytes()).unwrap();
        assert_eq!(server.founding.unwrap().recipients, [key.recipients()[0].to_string()]);
    }

    #[test]
    fn a_public_key_takes_the_place_of_a_new_one() {
        let recipient = Identities::generate().recipients()[0].to_string();
        let printed = run(&["-address=s1", &format!("-encrypt-to={recipient}")]).stdout;
        let printed: Value = serde_json::from_str(&printed).unwrap();
        assert_eq!(printed["RecoveryKey"], Value::Null);
        let founding = token(&printed, "ServerToken").lasting.unwrap().founding.unwrap();
        assert_eq!(founding.recipients, [recipient]);
    }

    #[test]
    fn bad_flags_are_refused_without_their_secrets() {
        assert!(run(&[]).error().contains("-address is missing"));
        for (flag, cause) in [
            ("-address=http://s1", "invalid address"),
            ("-address=s1:0", "invalid address"),
            ("-address=provider=moon", "-address: provider=moon is not supported"),
            ("-address=provider=aws tag_value=\"a\"secret_access_key=S3CRET", "every agent"),
            ("-encrypt-to=AGE-SECRET-KEY-1S3CRET", "this is an identity, the secret key"),
            ("-datacenter=a.b", "alpha-numeric"),
            ("-domain=a..b", "Invalid domain"),
            ("-found-within=0s", "positive duration"),
            ("-found-within=-1h", "positive duration"),
        ] {
            let printed = run(&["-address=s1", flag]);
            let error = printed.error();
            assert!(printed.status == 1 && error.contains(cause), "{flag}: {error}");
            assert!(!printed.stderr.contains("S3CRET"), "{error}");
        }
    }
}
