//! `consul acl auth-method`, `binding-rule` and `templated-policy`.

mod selector;
mod syntax;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use client::{Client, Method};
use serde_json::{Value, json};

use self::syntax::{IdFlag, MethodFilter, MethodFlags, NameFlag, RuleFlags};
use super::fields::{read_text, variables};
use super::print::plain;
use super::syntax::{Description, Meta, NoMerge, Variables};
use crate::console::Console;
use crate::flags::{Parsed, Syntax};
use crate::outcome::{Failure, Status};
use crate::{http, output};

/// What a command is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    AuthMethod,
    BindingRule,
}

/// A subcommand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoginCommand {
    Create(Subject),
    Read(Subject),
    List(Subject),
    Update(Subject),
    Delete(Subject),
    ListTemplates,
    ReadTemplate,
    PreviewTemplate,
}

/// The labels of lines. Without its blanks, each is the name of a field.
const LINES: [&str; 14] = [
    "ID",
    "Name",
    "Template Name",
    "Type",
    "DisplayName",
    "Description",
    "MaxTokenTTL",
    "TokenLocality",
    "AuthMethod",
    "BindType",
    "BindName",
    "BindVars",
    "Selector",
    "Schema",
];

impl Subject {
    fn path(self) -> &'static str {
        match self {
            Self::AuthMethod => "/v1/acl/auth-method",
            Self::BindingRule => "/v1/acl/binding-rule",
        }
    }
}

impl LoginCommand {
    pub(crate) const fn syntax(self) -> &'static Syntax {
        match self {
            Self::Create(Subject::AuthMethod) => &syntax::METHOD_CREATE,
            Self::Read(Subject::AuthMethod) => &syntax::METHOD_READ,
            Self::List(Subject::AuthMethod) => &syntax::METHOD_LIST,
            Self::Update(Subject::AuthMethod) => &syntax::METHOD_UPDATE,
            Self::Delete(Subject::AuthMethod) => &syntax::METHOD_DELETE,
            Self::Create(Subject::BindingRule) => &syntax::RULE_CREATE,
            Self::Read(Subject::BindingRule) => &syntax::RULE_READ,
            Self::List(Subject::BindingRule) => &syntax::RULE_LIST,
            Self::Update(Subject::BindingRule) => &syntax::RULE_UPDATE,
            Self::Delete(Subject::BindingRule) => &syntax::RULE_DELETE,
            Self::ListTemplates => &syntax::TEMPLATE_LIST,
            Self::ReadTemplate => &syntax::TEMPLATE_READ,
            Self::PreviewTemplate => &syntax::TEMPLATE_PREVIEW,
        }
    }

    pub(crate) fn run(self, parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
        http::flags_only(parsed, console, async |client, parsed, console| {
            let wants_json = output::wants_json(parsed)?;
            let result = self.execute(&Session { client, parsed }, console).await;
            match result.with_context(|| format!("Error in '{}'", self.syntax().name))? {
                Value::String(message) => console.println(message),
                value if wants_json => output::print_json(console, &value),
                Value::Array(list) => {
                    list.iter().for_each(|it| describe(it, parsed, console, true))
                }
                Value::Object(map) if self == Self::ListTemplates => {
                    map.keys().for_each(|name| console.println(name))
                }
                object => describe(&object, parsed, console, false),
            }
            Ok(())
        })
    }

    async fn execute(self, session: &Session<'_>, console: &mut Console<'_>) -> Result<Value> {
        let parsed = session.parsed;
        match self {
            Self::Create(subject) => {
                let object = apply(subject, json!({}), parsed, console)?;
                if subject == Subject::BindingRule {
                    selector::check(&Value::Null, &object, RuleFlags::read(parsed).all)?;
                }
                session.send(Method::PUT, subject.path(), "", Some(&object)).await
            }
            Self::Read(subject) => {
                session.object(Method::GET, subject, &session.key(subject).await?, None).await
            }
            Self::List(subject) => {
                session.list(subject, &MethodFilter::read(parsed).method).await.map(Value::Array)
            }
            Self::Update(subject) => {
                let key = session.key(subject).await?;
                let before = session.object(Method::GET, subject, &key, None).await?;
                let mut object = before.clone();
                if let Some(fields) =
                    object.as_object_mut().filter(|_| NoMerge::read(parsed).no_merge)
                {
                    fields.retain(|field, _| {
                        ["Name", "Type", "ID", "AuthMethod"].contains(&field.as_str())
                    });
                }
                let object = apply(subject, object, parsed, console)?;
                if subject == Subject::BindingRule {
                    selector::check(&before, &object, RuleFlags::read(parsed).all)?;
                }
                session.object(Method::PUT, subject, &key, Some(&object)).await
            }
            Self::Delete(subject) => {
                let key = session.key(subject).await?;
                session.object(Method::DELETE, subject, &key, None).await?;
                let (kind, field) = match subject {
                    Subject::AuthMethod => ("Auth method", "Name"),
                    Subject::BindingRule => ("Binding rule", "ID"),
                };
                if output::json_is_chosen(parsed) {
                    return Ok(json!({field: key}));
                }
                Ok(format!("{kind} {key:?} deleted successfully").into())
            }
            Self::ListTemplates => {
                session.send(Method::GET, "/v1/acl/templated-policies", "", None).await
            }
            Self::ReadTemplate => {
                session
                    .send(Method::GET, "/v1/acl/templated-policy/name/", &name(parsed)?, None)
                    .await
            }
            Self::PreviewTemplate => {
                let variables = variables(&Variables::read(parsed).var, ':')?;
                session
                    .send(
                        Method::POST,
                        "/v1/acl/templated-policy/preview/",
                        &name(parsed)?,
                        Some(&variables),
                    )
                    .await
            }
        }
    }
}

fn name(parsed: &Parsed) -> Result<String> {
    Some(NameFlag::read(parsed).name).filter(|it| !it.is_empty()).context("-name is required")
}

struct Session<'a> {
    client: &'a Client,
    parsed: &'a Parsed,
}

impl Session<'_> {
    async fn send(
        &self,
        method: Method,
        path: &str,
        name: &str,
        body: Option<&Value>,
    ) -> Result<Value> {
        Ok(self
            .client
            .send_json(method, (path, name), body, &http::write_options(self.parsed))
            .await?)
    }

    async fn object(
        &self,
        method: Method,
        subject: Subject,
        key: &str,
        body: Option<&Value>,
    ) -> Result<Value> {
        self.send(method, &format!("{}/", subject.path()), key, body).await
    }

    /// Lists the objects; only those of an auth method unless `method` is empty.
    async fn list(&self, subject: Subject, method: &str) -> Result<Vec<Value>> {
        let of_method = (!method.is_empty()).then_some(("authmethod", method));
        let path = format!("{}s", subject.path());
        Ok(http::read_json(self.client, self.parsed, &path, of_method).await?)
    }

    /// Returns the name of the method, or the id of the rule, that the flags select.
    async fn key(&self, subject: Subject) -> Result<String> {
        if subject == Subject::AuthMethod {
            return name(self.parsed);
        }
        let prefix = IdFlag::read(self.parsed).id;
        ensure!(!prefix.is_empty(), "-id is required");
        let mut ids = self
            .list(subject, "")
            .await?
            .into_iter()
            .map(|it| plain(&it["ID"]))
            .filter(|it| it.starts_with(&prefix));
        match (ids.next(), ids.next()) {
            (Some(id), None) => Ok(id),
            (None, _) => bail!("no binding rule has an ID that begins with {prefix:?}"),
            (Some(_), Some(_)) => {
                bail!("several binding rules have an ID that begins with {prefix:?}")
            }
        }
    }
}

/// Returns the object with the changes of the flags.
fn apply(
    subject: Subject,
    mut object: Value,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Value> {
    let (method, rule) = (MethodFlags::read(parsed), RuleFlags::read(parsed));
    let given = |text: String| Some(text).filter(|it| !it.is_empty());
    let is_new_rule = subject == Subject::BindingRule && object["BindType"].is_null();
    for (field, value) in [
        ("Name", given(NameFlag::read(parsed).name)),
        ("Description", Description::read(parsed).description),
        ("Type", method.r#type),
        ("DisplayName", method.display_name),
        ("MaxTokenTTL", method.max_token_ttl.map(|ttl| ttl.0)),
        ("TokenLocality", method.token_locality),
        ("AuthMethod", given(MethodFilter::read(parsed).method)),
        ("Selector", rule.selector.or(rule.all.then(String::new))),
        ("BindType", rule.bind_type.or(is_new_rule.then(|| "service".to_owned()))),
        ("BindName", rule.bind_name),
    ] {
        if let Some(value) = value {
            object[field] = value.into();
        }
    }
    if !rule.bind_vars.is_empty() {
        object["BindVars"] = variables(&rule.bind_vars, '=')?;
    }
    if let Some(config) = method.config {
        let config: serde_json::Map<_, _> = serde_json::from_str(&read_text(&config, console)?)
            .map_err(|it| anyhow!("-config is no JSON object: {it}"))?;
        object["Config"] = config.into();
    }
    let certificate = method.kubernetes_ca_cert.map(|it| read_text(&it, console)).transpose()?;
    let reviewer =
        method.kubernetes_service_account_jwt.map(|it| read_text(&it, console)).transpose()?;
    for (key, value) in
        [("Host", method.kubernetes_host), ("CACert", certificate), ("ServiceAccountJWT", reviewer)]
    {
        if let Some(value) = value {
            object["Config"][key] = value.into();
        }
    }
    Ok(object)
}

fn describe(object: &Value, parsed: &Parsed, console: &mut Console<'_>, is_listed: bool) {
    let meta = ["Create Index", "Modify Index"].into_iter().filter(|_| Meta::read(parsed).meta);
    let lines = LINES
        .into_iter()
        .chain(meta)
        .filter_map(|label| Some((label, plain(object.get(label.replace(' ', ""))?))));
    for (number, (label, value)) in lines.enumerate() {
        let line = match (is_listed, number) {
            (true, 0) => format!("{value}:"),
            (true, _) => format!("   {:15}{value}", format!("{label}:")),
            (false, _) => format!("{:15}{value}", format!("{label}:")),
        };
        let line = console.escape(line.trim_end()).into_owned();
        console.println(line);
    }
    if let Some(config) = object.get("Config") {
        console.println(format_args!("Config:\n{}", output::to_json(config)));
    }
    if let Some(rules) = object.get("Rules").or(object.get("Template")) {
        console.println(format_args!("Rules:\n{}", plain(rules).trim_end()));
    }
}
