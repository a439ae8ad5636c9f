//! `consul kv usage`.

use anyhow::{Context as _, Result, bail};
use client::{Client, KvUsage};

use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::http::{self, with_client};
use crate::keys::{strip_slash, too_many};
use crate::outcome::{Failure, Status};
use crate::output::table::Table;
use crate::output::{self, human_size};

flags! {
    /// Flags of `kv usage`.
    struct UsageFlags {
        /// List at most this many folders and keys, up to 1000. One more row has the rest.
        limit: u64 as "number" = 20,
    }
}

pub(crate) const USAGE: Syntax = Syntax {
    name: "kv usage",
    arguments: &[Argument::prefix("[PREFIX]")],
    summary: "List the largest folders of the KV store",
    about: "List the folders and keys directly below PREFIX, largest first, and their total. A size is the memory that \
            counts against the capacity of the cluster, so it is larger than the values. Keys that the token may not \
            read are left out.",
    example: "consul kv usage\n\
              consul kv usage -limit=100 config/",
    flags: &[UsageFlags::TABLE, output::FORMAT, http::AGENT, http::DATACENTER, http::STALE],
};

pub(crate) fn usage(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let prefix = match &parsed.arguments[..] {
        [] => "",
        [prefix] => prefix,
        more => return Err(Failure::usage(too_many("1", more.len()))),
    };
    with_client(parsed, console, async |client, console| {
        let mut usage = read(client, prefix, parsed).await?;
        // A folder that is named without its slash would be its own only row.
        if let [only] = &usage.largest[..]
            && usage.rest.names == 0
            && !prefix.is_empty()
            && !prefix.ends_with('/')
            && strip_slash(&only.name).strip_suffix('/') == Some(strip_slash(prefix))
        {
            usage = read(client, &only.name, parsed).await?;
        }
        output::print(parsed, console, &usage, |console| table(&usage).print(console))
    })
}

async fn read(client: &Client, prefix: &str, parsed: &Parsed) -> Result<KvUsage> {
    let UsageFlags { limit } = UsageFlags::read(parsed);
    match client.kv_usage(prefix, limit, &http::query_options(parsed)).await {
        Err(client::Error::Unexpected { code: 404, .. }) => {
            bail!("Error! This needs an agent of release 0.8.0 or later; ask one with -http-addr")
        }
        answer => Ok(answer.context(http::QUERY_ERROR)?.value),
    }
}

fn table(usage: &KvUsage) -> Table {
    let mut table = Table::new(["Size", "Keys", "Name"]);
    for row in &usage.largest {
        table.row([&human_size(row.bytes), &row.keys.to_string(), &row.name]);
    }
    let rest = &usage.rest;
    if rest.names > 0 {
        let label = format!("({} more)", rest.names);
        table.row([&human_size(rest.bytes), &rest.keys.to_string(), &label]);
    }
    table.row([]);
    table.row([&human_size(usage.bytes), &usage.keys.to_string(), "Total"]);
    table
}

#[cfg(test)]
mod tests {
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    const FOLDER: &str = r#"{"Keys":11,"Bytes":3146828,"Rest":{"Names":2,"Keys":3,"Bytes":76},"Largest":[
        {"Name":"app/cache/","Keys":7,"Bytes":3145728},{"Name":"app/a\nb","Keys":1,"Bytes":1024}]}"#;

    #[test]
    fn a_folder_is_listed_with_or_without_its_slash() {
        let expected = "\
Size  Keys  Name
3MB   7     app/cache/
1KB   1     app/a\\nb
76B   3     (2 more)

3MB   11    Total
";
        let mock = MockAgent::tcp(|request| {
            let is_folder = request.line.contains("app%2F");
            MockResponse::ok(if is_folder { FOLDER } else { r#"{"Largest":[{"Name":"app/"}]}"# })
        });
        for (prefix, requests) in [("app/", 1), ("app", 2), ("/app", 2)] {
            assert_eq!(mock.run("kv usage", prefix), (0, expected.to_owned()));
            assert_eq!(mock.request_lines().len(), requests, "{prefix}");
        }
        let (_, json) = mock.run("kv usage", "-format=json -limit=2 -stale -datacenter=dc2 app/");
        assert!(json.contains(r#""Bytes": 3145728"#), "{json}");
        let line = mock.request_lines().remove(0);
        assert!(["limit=2", "stale", "dc=dc2"].iter().all(|part| line.contains(part)), "{line}");
    }

    #[test]
    fn an_older_agent_or_server_is_named_as_the_cause() {
        for (code, body, expected) in [
            (404, "", "an agent of release 0.8.0 or later"),
            (501, "this needs all servers on release 0.8.0; s1 is older", "s1 is older"),
        ] {
            let mock = MockAgent::tcp(move |_| MockResponse::status(code, body));
            let (status, printed) = mock.run("kv usage", "");
            assert!(status == 1 && printed.contains(expected), "{printed}");
        }
    }
}
