//! Waits for a lock, and works until Ctrl-C or until the lock is lost. Start it twice to see the second one take over.
//!
//! ```sh
//! cargo run -p client --example hold_lock -- service/reports/leader [ADDRESS]
//! ```
#![allow(clippy::print_stdout, reason = "an example prints its results")]

use std::error::Error;
use std::pin::pin;
use std::time::Duration;

use client::{Client, Config, HeldLock, Lock, LockOptions};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let key = arguments.next().ok_or("usage: hold_lock KEY [ADDRESS]")?;
    let client = Client::new(Config {
        address: arguments.next().map(|text| text.parse()).transpose()?.unwrap_or_default(),
        token: std::env::var("CONSUL_HTTP_TOKEN").unwrap_or_default(),
        ..Config::default()
    })?;
    let mut interrupted = pin!(async { drop(tokio::signal::ctrl_c().await) });

    println!("waiting for {key}");
    let lock = Lock::new(&client, LockOptions::new(key));
    // Unlike a dropped `acquire`, this leaves no session behind when it is interrupted.
    let Some(held) = lock.acquire_unless(&mut interrupted, None).await? else {
        return Ok(());
    };
    tokio::select! {
        loss = held.lost() => return Err(format!("lost the lock: {loss}").into()),
        () = work(&held) => return Err("lost the lock".into()),
        () = interrupted => {}
    }
    held.release().await?;
    println!("released the lock");
    Ok(())
}

/// Takes a step every second. A real step passes the fencing token to the system that it writes to.
async fn work(held: &HeldLock) {
    while held.is_held() {
        println!("working with the fencing token {}", held.fence());
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
