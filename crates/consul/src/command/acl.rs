//! `consul acl`: bootstrap, tokens, policies, roles, and the agent's own tokens.

mod expanded;
mod explain;
mod fields;
pub(super) mod logins;
mod lookup;
mod print;
pub(super) mod replace_token;
pub(super) mod replication;
mod syntax;
mod template_file;

use agent::TokenKind;
use anyhow::{Context as _, Result, bail, ensure};
use client::AclKind::{self, Policy, Role, Token};
use client::{AclObject, Client};
use credentials::token_file;
use serde_json::json;

use self::lookup::Lookup;
use self::print::{Format, Outcome};
use crate::console::Console;
use crate::flags::{Parsed, Syntax};
use crate::http;
use crate::outcome::{Failure, OK, Status};
use crate::output::secret_file::{self, SecretFile};

/// A subcommand of `acl`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AclCommand {
    /// `acl bootstrap`
    Bootstrap,
    /// `acl KIND create`
    Create(AclKind),
    /// `acl KIND read`
    Read(AclKind),
    /// `acl KIND list`
    List(AclKind),
    /// `acl KIND update`
    Update(AclKind),
    /// `acl KIND delete`
    Delete(AclKind),
    /// `acl token clone`
    CloneToken,
    /// `acl set-agent-token`
    SetAgentToken,
    /// `acl who-can`
    WhoCan,
    /// `acl why`
    Why,
}

impl AclCommand {
    pub(super) const fn syntax(self) -> &'static Syntax {
        match self {
            Self::Bootstrap => &syntax::BOOTSTRAP,
            Self::Create(Policy) => &syntax::POLICY_CREATE,
            Self::Delete(Policy) => &syntax::POLICY_DELETE,
            Self::List(Policy) => &syntax::POLICY_LIST,
            Self::Read(Policy) => &syntax::POLICY_READ,
            Self::Update(Policy) => &syntax::POLICY_UPDATE,
            Self::Create(Role) => &syntax::ROLE_CREATE,
            Self::Delete(Role) => &syntax::ROLE_DELETE,
            Self::List(Role) => &syntax::ROLE_LIST,
            Self::Read(Role) => &syntax::ROLE_READ,
            Self::Update(Role) => &syntax::ROLE_UPDATE,
            Self::SetAgentToken => &syntax::SET_AGENT_TOKEN,
            Self::CloneToken => &syntax::TOKEN_CLONE,
            Self::Create(Token) => &syntax::TOKEN_CREATE,
            Self::Delete(Token) => &syntax::TOKEN_DELETE,
            Self::List(Token) => &syntax::TOKEN_LIST,
            Self::Read(Token) => &syntax::TOKEN_READ,
            Self::Update(Token) => &syntax::TOKEN_UPDATE,
            Self::WhoCan => &syntax::WHO_CAN,
            Self::Why => &syntax::WHY,
        }
    }

    pub(super) fn run(self, parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
        let format = Format::from_flags(parsed)?;
        let file = SecretFile::from_flags(parsed)?;
        let client =
            http::client_from(http::AgentFlags::read(parsed), console).context(self.failure())?;
        let mut outcome = http::block_on(async {
            self.execute(&client, parsed, console).await.context(self.failure())
        })?;
        let mut saved = Ok(());
        if let (Some(file), Outcome::One(_, token)) = (file, &mut outcome) {
            saved = file.write(token.get("SecretID").and_then(|it| it.as_str()));
            if saved.is_ok() {
                token.remove("SecretID");
            }
        }
        let text = format.render(&outcome, console);
        let text = telemetry::escape::text(&text);
        console.write(text.as_bytes()).context("Error writing output")?;
        saved.map_err(secret_file::printed_instead)?;
        Ok(OK)
    }

    fn failure(self) -> String {
        match self {
            Self::Bootstrap => "Failed ACL bootstrapping".to_owned(),
            Self::Create(kind) => format!("Failed to create new {}", kind.as_str()),
            Self::Read(kind) => format!("Error reading {}", kind.as_str()),
            Self::List(kind) => format!("Failed to retrieve the {} list", kind.as_str()),
            Self::Update(kind) => format!("Failed to update {}", kind.as_str()),
            Self::Delete(kind) => format!("Error deleting {}", kind.as_str()),
            Self::CloneToken => "Error cloning token".to_owned(),
            Self::SetAgentToken => "Failed to set ACL token".to_owned(),
            Self::WhoCan | Self::Why => "Error evaluating the rules".to_owned(),
        }
    }

    async fn execute(
        self,
        client: &Client,
        parsed: &Parsed,
        console: &mut Console<'_>,
    ) -> Result<Outcome> {
        let arguments_max = self.syntax().arguments.len();
        let rule = if arguments_max == 0 { "; this command takes only flags" } else { "" };
        ensure!(
            parsed.arguments.len() <= arguments_max,
            "too many arguments{rule}\n{}",
            self.syntax().hint()
        );
        let lookup = Lookup { client, options: http::query_options(parsed) };
        let options = http::write_options(parsed);
        Ok(match self {
            Self::Bootstrap => {
                let secret =
                    read_secret(parsed.arguments.first().map_or("", String::as_str), console)?;
                Outcome::One(Token, client.acl_bootstrap(&secret, &options).await?)
            }
            Self::Create(kind) => {
                let object =
                    fields::apply(kind, AclObject::new(), parsed, &lookup, console).await?;
                fields::check_new(kind, &object)?;
                Outcome::One(kind, client.acl_write(kind, None, object, &options).await?)
            }
            Self::Read(Token) if syntax::ReadToken::read(parsed).expanded => {
                let token = lookup.selected(Token, parsed).await?;
                let path = format!("/v1/acl/token/{}", lookup::id_of(Token, &token));
                Outcome::Expanded(
                    http::read_json(client, parsed, &path, Some(("expanded", "true"))).await?,
                )
            }
            Self::Read(kind) => Outcome::One(kind, lookup.selected(kind, parsed).await?),
            Self::List(kind) => {
                Outcome::List(kind, client.acl_list(kind, &lookup.options).await?.value)
            }
            Self::Update(kind) => {
                let object = lookup.selected(kind, parsed).await?;
                let id = lookup::id_of(kind, &object).to_owned();
                let object = fields::apply(kind, object, parsed, &lookup, console).await?;
                Outcome::One(kind, client.acl_write(kind, Some(&id), object, &options).await?)
            }
            Self::Delete(kind) => {
                let id = lookup.selected_id(kind, parsed).await?;
                client.acl_delete(kind, &id, &options).await?;
                Outcome::Done(format!("{kind:?} {id:?} deleted successfully"), json!({"ID": id}))
            }
            Self::CloneToken => {
                let id = lookup.selected_id(Token, parsed).await?;
                let description =
                    &syntax::Description::read(parsed).description.unwrap_or_default();
                Outcome::One(Token, client.acl_clone_token(&id, description, &options).await?)
            }
            Self::SetAgentToken => set_agent_token(client, parsed, console).await?,
            Self::WhoCan | Self::Why => {
                let text = if self == Self::Why {
                    explain::why(&lookup, parsed).await?
                } else {
                    explain::who_can(&lookup, parsed).await?
                };
                Outcome::Message(text)
            }
        })
    }
}

/// Reads a token from a file, or from standard input for `-`. Without a path it is empty.
fn read_secret(path: &str, console: &mut Console<'_>) -> Result<String> {
    Ok(match path {
        "-" => token_file::read(&mut *console.stdin).context("standard input")?,
        path => token_file::first([(path, "")])?,
    })
}

async fn set_agent_token(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Outcome> {
    let [name, token] = parsed.arguments.as_slice() else {
        bail!("expected the arguments TYPE and TOKEN");
    };
    let kind = match name.as_str() {
        "recovery" | "master" => TokenKind::AgentRecovery,
        name => TokenKind::parse(name).with_context(|| {
            format!("TYPE must be one of {}", TokenKind::ALL.map(TokenKind::as_str).join(", "))
        })?,
    };
    let secret = match token.strip_prefix('@') {
        Some("") => bail!("expected the name of a file after @"),
        Some(path) => read_secret(path, console)?,
        None if token == "-" => read_secret(token, console)?,
        None => token.trim().to_owned(),
    };
    client.agent_set_token(kind.as_str(), &secret).await?;
    Ok(Outcome::Done(format!("ACL token {name:?} set successfully"), json!({"Type": name})))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn an_empty_file_of_rules_writes_nothing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, " \n").unwrap();
        let mock = MockAgent::tcp(|_| MockResponse::ok(r#"{"ID":"1","Name":"p","Rules":"r"}"#));
        for command in ["acl policy create", "acl policy update"] {
            for source in [format!("@{}", file.path().display()), "-".to_owned()] {
                let (status, text) = mock.run(command, &format!("-name=p -rules={source}"));
                assert!(status == 1 && text.contains("is empty, so nothing was changed"), "{text}");
            }
        }
        assert!(mock.request_lines().iter().all(|line| line.starts_with("GET ")));
    }

    #[test]
    fn rules_and_tokens_are_read_as_windows_saves_them() {
        let mock = MockAgent::tcp(|_| MockResponse::ok("{}"));
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        let run = |line: String| {
            let arguments: Vec<_> = line.split(' ').collect();
            consul(&arguments, b"", &[("CONSUL_HTTP_ADDR", &mock.address)]).stderr
        };
        let sent = || serde_json::from_slice::<Value>(&mock.requests()[0].body).unwrap();
        let marked = "\u{feff}text\r\n";
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [marked.as_bytes(), &wide] {
            std::fs::write(path, bytes).unwrap();
            run(format!("acl set-agent-token agent @{path}"));
            assert_eq!(sent()["Token"], "text");
            run(format!("acl policy create -name=p -rules=@{path}"));
            assert_eq!(sent()["Rules"], "text\r\n");
        }
        assert!(run(format!("acl policy create -name=p -rules={path}")).contains("write -rules=@"));
        // A pipe from a command that failed must not clear the token.
        assert!(run("acl set-agent-token agent -".into()).contains("contains no token"));
        assert_eq!(mock.requests(), []);
    }

    #[test]
    fn spells_times_and_hashes_as_go_does() {
        let token = r#"{"CreateTime":"2026-01-02T03:04:05.6Z","ExpirationTime":"2026-01-03T00:00:00-05:00","Hash":"Af8="}"#;
        let mock = MockAgent::tcp(move |_| MockResponse::ok(token));
        let expected = "\
Create Time:      2026-01-02 03:04:05.6 +0000 UTC
Expiration Time:  2026-01-03 00:00:00 -0500 -0500
Hash:             01ff\n";
        assert_eq!(mock.run("acl token read", "-self -meta"), (0, expected.to_owned()));
    }
}
