//! Sends the applications of many client agents at once, for `cargo xtask bench join`.
//!
//! `applicants JOIN_TOKEN COUNT` makes the keys, prints a line, and ends when all have their certificates.
#![allow(clippy::print_stdout, reason = "the benchmark waits for the line")]

use std::error::Error;
use std::time::{Duration, SystemTime};

use authority::PrivateKey;
use authority::join_token::Invitation;
use model::trust::{Application, Credential, SignedApplication};
use rpc::enrollment::{Connection, Expected, Failure};

fn main() -> Result<(), Box<dyn Error>> {
    let [_, token, count] = &Vec::from_iter(std::env::args())[..] else {
        return Err("usage: applicants JOIN_TOKEN COUNT".into());
    };
    let invitation: Invitation = token.parse()?;
    let sign = |number| {
        let key = PrivateKey::generate();
        let application = Application {
            gossip_keys: String::new(),
            node: format!("client-{number}"),
            is_server: false,
            public_key: key.public_key().into(),
            names: Vec::new(),
            credential: Credential::JoinToken(invitation.secret.clone()),
        };
        authority::application::sign(&application, &key)
    };
    let signed = (0..count.parse::<usize>()?).map(sign).collect::<Result<Vec<_>, _>>()?;
    let now_ms = u64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?;
    println!("ready");
    let joins =
        futures::future::try_join_all(signed.iter().map(|it| join(&invitation, it, now_ms)));
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(joins)?;
    Ok(())
}

/// Tries the servers as an agent does: in order, and again after growing pauses.
async fn join(token: &Invitation, signed: &SignedApplication, now_ms: u64) -> Result<(), Failure> {
    let hashes = std::slice::from_ref(&token.root_hash);
    let expected = Expected::Roots { hashes, name: &token.server_name, now_ms, is_foreign: false };
    for pause_ms in [250, 500, 1_000, 2_000, 4_000].into_iter().chain([8_000; 20]) {
        for address in &token.servers {
            match async { Connection::open(address, expected).await?.apply(signed).await }.await {
                Err(Failure::Unavailable(_)) => {}
                outcome => return outcome.map(drop),
            }
        }
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
    Err(Failure::Unavailable("no server has answered".to_owned()))
}
