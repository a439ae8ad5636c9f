//! The flags and help texts of `acl auth-method`, `binding-rule` and `templated-policy`.

use crate::command::acl::syntax::{Description, Meta, NoMerge, Variables, printing};
use crate::flags::{GoTime, Syntax, flags};
use crate::http::{AGENT, DATACENTER, STALE};
use crate::output::FORMAT;

flags! {
    /// Flag that names an auth method or a template.
    pub(super) struct NameFlag {
        /// Name of the auth method or template.
        name: String as "name",
    }

    /// Flag that selects a binding rule.
    pub(super) struct IdFlag {
        /// ID of the rule, or a unique prefix of it.
        id: String as "id",
    }

    /// Flag for the auth method of rules.
    pub(super) struct MethodFilter {
        /// Name of the auth method.
        method: String as "name",
    }

    /// Flags for the fields of an auth method.
    pub(super) struct MethodFlags {
        /// Type: jwt or kubernetes. It can't be changed.
        r#type: Option<String> as "type",
        /// Name to show to people.
        display_name: Option<String> as "text",
        /// Lifetime of its tokens, from 1m to 24h. [default: unlimited]
        max_token_ttl: Option<GoTime> as "time",
        /// Where its tokens are valid: local or global. [default: local]
        token_locality: Option<String> as "scope",
        /// Configuration as JSON, @FILE, or - for standard input.
        config: Option<String> as "json",
        /// Address of Kubernetes' API server.
        kubernetes_host: Option<String> as "url",
        /// Authority of that server in PEM, or @FILE.
        kubernetes_ca_cert: Option<String> as "pem",
        /// Token of a service account that may review tokens, or @FILE.
        kubernetes_service_account_jwt: Option<String> as "jwt",
    }

    /// Flags for the fields of a binding rule.
    pub(super) struct RuleFlags {
        /// Expression that a login must match.
        selector: Option<String> as "expression",
        /// Match every login. A rule that grants all logins the same needs this instead of a selector.
        all: bool,
        /// What to grant: service, node, role, policy or templated-policy. [default: service]
        bind_type: Option<String> as "type",
        /// Name of what is granted; ${...} inserts a value of the login.
        bind_name: Option<String> as "name",
        /// Variable of a templated policy.
        bind_vars: Vec<String> as "name=value",
    }
}

pub(super) const METHOD_CREATE: Syntax = Syntax {
    name: "acl auth-method create",
    arguments: &[],
    summary: "Create an auth method",
    about: "Create an auth method, or replace the one with this name. The keys of a JWT issuer are fetched at once.",
    example: "consul acl auth-method create -name=ci -type=jwt -config=@ci.json",
    flags: printing![NameFlag::TABLE, Description::TABLE, MethodFlags::TABLE],
};

pub(super) const METHOD_READ: Syntax = Syntax {
    name: "acl auth-method read",
    arguments: &[],
    summary: "Show an auth method",
    about: "Show an auth method with its configuration.",
    example: "consul acl auth-method read -name=ci",
    flags: printing![NameFlag::TABLE],
};

pub(super) const METHOD_LIST: Syntax = Syntax {
    name: "acl auth-method list",
    arguments: &[],
    summary: "List the auth methods",
    about: "List the auth methods, without their configuration.",
    example: "consul acl auth-method list",
    flags: printing![],
};

pub(super) const METHOD_UPDATE: Syntax = Syntax {
    name: "acl auth-method update",
    arguments: &[],
    summary: "Change an auth method",
    about: "Change the fields of an auth method that the flags name. Its tokens stay valid.",
    example: "consul acl auth-method update -name=ci -max-token-ttl=1h",
    flags: printing![NameFlag::TABLE, Description::TABLE, MethodFlags::TABLE, NoMerge::TABLE],
};

pub(super) const METHOD_DELETE: Syntax = Syntax {
    name: "acl auth-method delete",
    arguments: &[],
    summary: "Delete an auth method",
    about: "Delete an auth method with its binding rules and all of its tokens.",
    example: "consul acl auth-method delete -name=ci",
    flags: printing![NameFlag::TABLE],
};

pub(super) const RULE_CREATE: Syntax = Syntax {
    name: "acl binding-rule create",
    arguments: &[],
    summary: "Create a binding rule",
    about: "Create a rule that says what the matching logins of an auth method get. All matching rules add up.",
    example: "consul acl binding-rule create -method=ci -selector='value.repository == \"acme/shop\"' -bind-type=role -bind-name=deploy",
    flags: printing![MethodFilter::TABLE, Description::TABLE, RuleFlags::TABLE],
};

pub(super) const RULE_READ: Syntax = Syntax {
    name: "acl binding-rule read",
    arguments: &[],
    summary: "Show a binding rule",
    about: "Show a binding rule.",
    example: "consul acl binding-rule read -id=b7a83b22",
    flags: printing![IdFlag::TABLE],
};

pub(super) const RULE_LIST: Syntax = Syntax {
    name: "acl binding-rule list",
    arguments: &[],
    summary: "List the binding rules",
    about: "List all binding rules, or those of one auth method.",
    example: "consul acl binding-rule list -method=ci",
    flags: printing![MethodFilter::TABLE],
};

pub(super) const RULE_UPDATE: Syntax = Syntax {
    name: "acl binding-rule update",
    arguments: &[],
    summary: "Change a binding rule",
    about: "Change the fields of a binding rule that the flags name. Existing tokens keep what they have.",
    example: "consul acl binding-rule update -id=b7a83b22 -bind-name=web",
    flags: printing![IdFlag::TABLE, Description::TABLE, RuleFlags::TABLE, NoMerge::TABLE],
};

pub(super) const RULE_DELETE: Syntax = Syntax {
    name: "acl binding-rule delete",
    arguments: &[],
    summary: "Delete a binding rule",
    about: "Delete a binding rule. Existing tokens keep what they have.",
    example: "consul acl binding-rule delete -id=b7a83b22",
    flags: printing![IdFlag::TABLE],
};

pub(super) const TEMPLATE_LIST: Syntax = Syntax {
    name: "acl templated-policy list",
    arguments: &[],
    summary: "List the templates of policies",
    about: "List the templates that tokens, roles and binding rules can use in place of a policy.",
    example: "consul acl templated-policy list",
    flags: printing![],
};

pub(super) const TEMPLATE_READ: Syntax = Syntax {
    name: "acl templated-policy read",
    arguments: &[],
    summary: "Show a template",
    about: "Show the variables and the rules of a template.",
    example: "consul acl templated-policy read -name=builtin/service",
    flags: printing![NameFlag::TABLE],
};

pub(super) const TEMPLATE_PREVIEW: Syntax = Syntax {
    name: "acl templated-policy preview",
    arguments: &[],
    summary: "Show the rules that a template grants",
    about: "Show the policy that a template stands for with these variables.",
    example: "consul acl templated-policy preview -name=builtin/service -var=name:web",
    flags: printing![NameFlag::TABLE, Variables::TABLE],
};
