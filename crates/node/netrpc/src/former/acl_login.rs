//! Auth methods, binding rules and logins: further methods of `ACL`.

use std::collections::BTreeMap;

use model::{AuthMethod, BindingRule, ConfigValue, Secret, Text, TextMap, Uuid};
use rpc::Meta;
use wire::msgpack::Encoder;

use super::acl::Variables;
use super::{DecodeError, QueryOptions, Reader, Value, WriteRequest, non_empty};

records! {
    /// An auth method. Lists have no configuration.
    Method {
        config: BTreeMap<Text, Option<ConfigValue>> = "Config",
        ..row: AuthMethod,
    }

    /// A binding rule.
    Rule {
        variables: Option<Variables> = "BindVars",
        ..row: BindingRule,
    }

    /// The request of `ACL.AuthMethodSet`, whose response is a [`Method`].
    MethodSetRequest {
        method: Method = "AuthMethod",
        ..options: WriteRequest,
    }

    /// The request of `ACL.AuthMethodRead` and `ACL.AuthMethodDelete`.
    MethodRequest {
        name: Text = "AuthMethodName",
        ..options: QueryOptions,
    }

    /// The response of `ACL.AuthMethodRead`.
    MethodResponse {
        method: Option<Method> = "AuthMethod",
        ..meta: Meta,
    }

    /// The response of `ACL.AuthMethodList`.
    Methods {
        methods: Vec<Method> = "AuthMethods",
        ..meta: Meta,
    }

    /// The request of `ACL.BindingRuleSet`, whose response is a [`Rule`].
    RuleSetRequest {
        rule: Rule = "BindingRule",
        ..options: WriteRequest,
    }

    /// The request of `ACL.BindingRuleRead` and `ACL.BindingRuleDelete`.
    RuleRequest {
        id: Uuid = "BindingRuleID",
        ..options: QueryOptions,
    }

    /// The response of `ACL.BindingRuleRead`.
    RuleResponse {
        rule: Option<Rule> = "BindingRule",
        ..meta: Meta,
    }

    /// The request of `ACL.BindingRuleList`.
    RuleListRequest {
        method: Text = "AuthMethod",
        ..options: QueryOptions,
    }

    /// Its response.
    Rules {
        rules: Vec<Rule> = "BindingRules",
        ..meta: Meta,
    }

    /// The request of `ACL.Login`, whose response is a token.
    LoginRequest {
        auth: LoginParams = "Auth",
        ..options: WriteRequest,
    }

    /// What a login presents.
    LoginParams {
        method: Text = "AuthMethod",
        bearer: Secret = "BearerToken",
        meta: TextMap = "Meta",
    }
}

fields!(AuthMethod {
    name = "Name",
    kind = "Type",
    display_name = "DisplayName",
    description = "Description",
    max_token_ttl = "MaxTokenTTL",
    token_locality = "TokenLocality",
    create_index = "CreateIndex",
    modify_index = "ModifyIndex",
});

fields!(BindingRule {
    id = "ID",
    description = "Description",
    auth_method = "AuthMethod",
    selector = "Selector",
    bind_type = "BindType",
    bind_name = "BindName",
    create_index = "CreateIndex",
    modify_index = "ModifyIndex",
});

impl Value for ConfigValue {
    fn encode(&self, out: &mut Encoder<'_>) {
        match self {
            Self::Text(it) => it.encode(out),
            Self::Number(it) => it.encode(out),
            Self::Bool(it) => it.encode(out),
            Self::List(it) => it.encode(out),
            Self::Map(it) => it.encode(out),
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match input.decoder.peek().unwrap_or_default() {
            0x80..=0x8f | 0xde | 0xdf => Self::Map(Value::decode(input)?),
            0x90..=0x9f | 0xdc | 0xdd => Self::List(Value::decode(input)?),
            0xa0..=0xbf | 0xc4..=0xc6 | 0xd9..=0xdb => Self::Text(Value::decode(input)?),
            0xc2 | 0xc3 => Self::Bool(Value::decode(input)?),
            #[allow(
                clippy::cast_possible_truncation,
                reason = "Go reads all numbers of JSON as floats"
            )]
            0xca | 0xcb => Self::Number(f64::decode(input)? as i64),
            _ => Self::Number(Value::decode(input)?),
        })
    }
}

impl From<&AuthMethod> for Method {
    fn from(method: &AuthMethod) -> Self {
        let mut row = method.clone();
        let config = std::mem::take(&mut row.config).into_iter();
        Self { config: config.map(|(key, value)| (key, Some(value))).collect(), row }
    }
}

impl From<Method> for AuthMethod {
    fn from(Method { config, row }: Method) -> Self {
        let config = config.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
        Self { config, ..row }
    }
}

impl From<&BindingRule> for Rule {
    fn from(rule: &BindingRule) -> Self {
        let variables = non_empty(Variables { name: rule.bind_variable.clone() });
        Self { variables, row: rule.clone() }
    }
}

impl From<Rule> for BindingRule {
    fn from(Rule { variables, row }: Rule) -> Self {
        Self { bind_variable: variables.unwrap_or_default().name, ..row }
    }
}

impl From<LoginParams> for model::Login {
    fn from(LoginParams { method, bearer, meta }: LoginParams) -> Self {
        let mut description = "token created via login".to_owned();
        if !meta.is_empty() {
            let pairs = meta.iter().map(|(key, value)| (key.to_string(), value.to_string()));
            description = format!("{description}: {}", serde_json::Value::from_iter(pairs));
        }
        Self { method, bearer, description: description.into() }
    }
}
