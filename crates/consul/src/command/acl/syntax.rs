//! Flags and help of the `acl` commands. The names are those of a current Consul.

use super::explain::is_action;
use crate::flags::{Argument, ArgumentKind, GoTime, Ordered, Syntax, flags};
use crate::http::{AGENT, DATACENTER, STALE};
use crate::output::FORMAT;
use crate::output::secret_file::SAVE_SECRET;

flags! {
    /// Flag for the details of objects.
    pub(super) struct Meta {
        /// Also show the hash and the indexes of ACL objects.
        meta: bool,
    }

    /// Flags that select a token.
    pub(super) struct Accessor {
        /// Accessor ID of the token, a unique prefix of it, or anonymous.
        accessor_id: String as "id",
        // Former name of -accessor-id.
        id: String,
    }

    /// Flag that selects a policy or a role.
    pub(super) struct Id {
        /// ID, or a unique prefix of it.
        id: String as "id",
    }

    /// Flag that selects or names a policy or a role.
    pub(super) struct Name {
        /// Unique name.
        name: Option<String> as "name",
    }

    /// Flag for the description of an object.
    pub(super) struct Description {
        /// Description.
        description: Option<String> as "text",
    }

    /// Flag for updates that replace an object.
    pub(super) struct NoMerge {
        /// Clear the fields that no flag sets, except the name.
        no_merge: bool,
    }

    /// Flags for the content of a policy.
    pub(super) struct Rules {
        /// Rules in HCL or JSON, @FILE, or - for standard input.
        rules: Option<String> as "rules",
        /// Datacenter in which the policy applies, instead of all.
        valid_datacenter: Option<Vec<String>> as "name",
        /// With false, only log and count what the policy would deny. An update without this flag keeps the setting.
        enforce: Option<bool> = true,
    }

    /// Flags for the privileges of a token or a role.
    pub(super) struct Grants {
        /// Link the policy with this ID.
        policy_id: Ordered as "id",
        /// Link the policy with this name.
        policy_name: Ordered as "name",
        /// Grant a service identity: NAME or NAME:DC1,DC2.
        service_identity: Ordered as "identity",
        /// Grant a node identity: NAME:DC.
        node_identity: Ordered as "identity",
    }

    /// Flag for the variables of a template.
    pub(super) struct Variables {
        /// Variable of the templated policy.
        var: Vec<String> as "name:value",
    }

    /// Flags for the templated policies of a new token or role.
    pub(super) struct Templates {
        /// Grant this templated policy, such as builtin/dns.
        templated_policy: Vec<String> as "name",
        /// Grant the templated policies in this JSON or HCL file.
        templated_policy_file: Vec<String> as "path",
    }

    /// Flags that change the templated policies of a token or role.
    pub(super) struct ChangeTemplates {
        /// Add this templated policy.
        append_templated_policy: Vec<String> as "name",
        /// Add the templated policies in this file.
        append_templated_policy_file: Vec<String> as "path",
        /// Replace the templated policies with this one.
        replace_templated_policy: Vec<String> as "name",
        /// Replace the templated policies with those in this file.
        replace_templated_policy_file: Vec<String> as "path",
    }

    /// Flags for the roles of a token.
    pub(super) struct Roles {
        /// Link the role with this ID.
        role_id: Ordered as "id",
        /// Link the role with this name.
        role_name: Ordered as "name",
    }

    /// Flags that add to the privileges of a token.
    pub(super) struct Append {
        /// Like -policy-id, but keep the others.
        append_policy_id: Ordered as "id",
        /// Like -policy-name, but keep the others.
        append_policy_name: Ordered as "name",
        /// Like -role-id, but keep the others.
        append_role_id: Ordered as "id",
        /// Like -role-name, but keep the others.
        append_role_name: Ordered as "name",
        /// Like -service-identity, but keep the others.
        append_service_identity: Ordered as "identity",
        /// Like -node-identity, but keep the others.
        append_node_identity: Ordered as "identity",
        // Former ways to append.
        merge_policies: bool,
        merge_roles: bool,
        merge_service_identities: bool,
        merge_node_identities: bool,
    }
}

/// Lists the flags of a command that prints no ACL objects: its own, and those that all such commands have.
macro_rules! calling {
    ($($own:expr),*) => { &[$($own,)* FORMAT, DATACENTER, STALE, AGENT] };
}

/// Lists the flags of a command that prints ACL objects: its own, and those that all such commands have.
macro_rules! printing {
    ($($own:expr),*) => { &[$($own,)* FORMAT, Meta::TABLE, DATACENTER, STALE, AGENT] };
}
pub(super) use printing;

pub(super) const BOOTSTRAP: Syntax = Syntax {
    name: "acl bootstrap",
    arguments: &[Argument::word("[FILE]")],
    summary: "Create the first management token",
    about: "Create the first management token. Its secret is generated, or is the UUID in FILE; - reads standard input. This is refused once a management token has existed, unless the reset file allows it.",
    example: "consul acl bootstrap -format=json",
    flags: printing![SAVE_SECRET],
};

pub(super) const POLICY_CREATE: Syntax = Syntax {
    name: "acl policy create",
    arguments: &[],
    summary: "Create a policy",
    about: "Create a policy: named rules that tokens and roles can link.",
    example: "consul acl policy create -name=web -rules=@web.hcl",
    flags: printing![Name::TABLE, Description::TABLE, Rules::TABLE],
};

pub(super) const POLICY_DELETE: Syntax = Syntax {
    name: "acl policy delete",
    arguments: &[],
    summary: "Delete a policy",
    about: "Delete a policy by ID or name. Tokens and roles lose its rules.",
    example: "consul acl policy delete -name=web",
    flags: calling![Id::TABLE, Name::TABLE],
};

pub(super) const POLICY_LIST: Syntax = Syntax {
    name: "acl policy list",
    arguments: &[],
    summary: "List the policies",
    about: "List all policies, without their rules.",
    example: "consul acl policy list -format=json",
    flags: printing![],
};

pub(super) const POLICY_READ: Syntax = Syntax {
    name: "acl policy read",
    arguments: &[],
    summary: "Show a policy",
    about: "Show a policy with its rules, by ID or name.",
    example: "consul acl policy read -name=web",
    flags: printing![Id::TABLE, Name::TABLE],
};

pub(super) const POLICY_UPDATE: Syntax = Syntax {
    name: "acl policy update",
    arguments: &[],
    summary: "Change a policy",
    about: "Change the given fields of a policy. With -id, -name renames it.",
    example: "consul acl policy update -name=web -rules=@web.hcl",
    flags: printing![Id::TABLE, Name::TABLE, Description::TABLE, Rules::TABLE, NoMerge::TABLE],
};

pub(super) const ROLE_CREATE: Syntax = Syntax {
    name: "acl role create",
    arguments: &[],
    summary: "Create a role",
    about: "Create a role: a named set of policies and identities that tokens can link.",
    example: "consul acl role create -name=shop -policy-name=web -service-identity=cart",
    flags: printing![
        Name::TABLE,
        Description::TABLE,
        Grants::TABLE,
        Templates::TABLE,
        Variables::TABLE
    ],
};

pub(super) const ROLE_DELETE: Syntax = Syntax {
    name: "acl role delete",
    arguments: &[],
    summary: "Delete a role",
    about: "Delete a role by ID or name. Tokens lose what it grants.",
    example: "consul acl role delete -name=shop",
    flags: calling![Id::TABLE, Name::TABLE],
};

pub(super) const ROLE_LIST: Syntax = Syntax {
    name: "acl role list",
    arguments: &[],
    summary: "List the roles",
    about: "List all roles with their policies and identities.",
    example: "consul acl role list -format=json",
    flags: printing![],
};

pub(super) const ROLE_READ: Syntax = Syntax {
    name: "acl role read",
    arguments: &[],
    summary: "Show a role",
    about: "Show a role by ID or name.",
    example: "consul acl role read -name=shop",
    flags: printing![Id::TABLE, Name::TABLE],
};

pub(super) const ROLE_UPDATE: Syntax = Syntax {
    name: "acl role update",
    arguments: &[],
    summary: "Change a role",
    about: "Change the given fields of a role, and add policies and identities. With -id, -name renames it.",
    example: "consul acl role update -name=shop -policy-name=db",
    flags: printing![
        Id::TABLE,
        Name::TABLE,
        Description::TABLE,
        Grants::TABLE,
        ChangeTemplates::TABLE,
        Variables::TABLE,
        NoMerge::TABLE
    ],
};

pub(super) const SET_AGENT_TOKEN: Syntax = Syntax {
    name: "acl set-agent-token",
    arguments: &[Argument::word("TYPE"), Argument::text("TOKEN")],
    summary: "Replace one of the agent's own tokens",
    about: "Replace a token of a running agent. TYPE is default, agent, recovery, replication, dns or \
            config_file_service_registration. TOKEN is the secret, @FILE, or - for standard input. The change \
            survives a restart only with acl.enable_token_persistence.",
    example: "consul acl set-agent-token agent @agent.token",
    flags: calling![],
};

pub(super) const TOKEN_CLONE: Syntax = Syntax {
    name: "acl token clone",
    arguments: &[],
    summary: "Copy a token",
    about: "Create a token with the privileges and the expiration time of another one.",
    example: "consul acl token clone -accessor-id=6a12 -description=staging",
    flags: printing![Accessor::TABLE, Description::TABLE, SAVE_SECRET],
};

flags! {
    /// Flags of `acl token create`.
    pub(super) struct NewToken {
        /// Accessor ID, instead of a generated one.
        accessor: Option<String> as "uuid",
        /// Secret ID, instead of a generated one.
        secret: Option<String> as "uuid",
        /// Make the token valid only in this datacenter.
        local: bool,
        /// Time until it expires.
        expires_ttl: Option<GoTime> as "duration",
    }
}

pub(super) const TOKEN_CREATE: Syntax = Syntax {
    name: "acl token create",
    arguments: &[],
    summary: "Create a token",
    about: "Create a token with at least one policy, role or identity, and show its secret.",
    example: "consul acl token create -policy-name=web -expires-ttl=24h",
    flags: printing![
        Description::TABLE,
        Grants::TABLE,
        Roles::TABLE,
        Templates::TABLE,
        Variables::TABLE,
        NewToken::TABLE,
        SAVE_SECRET
    ],
};

pub(super) const TOKEN_DELETE: Syntax = Syntax {
    name: "acl token delete",
    arguments: &[],
    summary: "Delete a token",
    about: "Delete a token. Requests with its secret are rejected from then on.",
    example: "consul acl token delete -accessor-id=6a12",
    flags: calling![Accessor::TABLE],
};

pub(super) const TOKEN_LIST: Syntax = Syntax {
    name: "acl token list",
    arguments: &[],
    summary: "List the tokens",
    about: "List all tokens. Secrets are hidden unless the caller may write ACLs.",
    example: "consul acl token list -format=json",
    flags: printing![],
};

flags! {
    /// Flags of `acl token read`.
    pub(super) struct ReadToken {
        /// Show the token of this request.
        self_: bool,
        /// Also show the rules of its policies, roles and identities, and the agent's default policy.
        expanded: bool,
    }
}

pub(super) const TOKEN_READ: Syntax = Syntax {
    name: "acl token read",
    arguments: &[],
    summary: "Show a token",
    about: "Show a token. Every token may read itself.",
    example: "consul acl token read -self",
    flags: printing![Accessor::TABLE, ReadToken::TABLE],
};

pub(super) const TOKEN_UPDATE: Syntax = Syntax {
    name: "acl token update",
    arguments: &[],
    summary: "Change a token",
    about: "Change the given fields of a token. Policies, roles and identities replace those of their kind, unless \
            they are appended. A legacy token that gets any of them loses its rules.",
    example: "consul acl token update -accessor-id=anonymous -append-policy-name=dns",
    flags: printing![
        Accessor::TABLE,
        Description::TABLE,
        Grants::TABLE,
        Roles::TABLE,
        Append::TABLE,
        ChangeTemplates::TABLE,
        Variables::TABLE
    ],
};

/// The action that is asked about. Only some resources have a name.
const ACTION: &[Argument] = &[
    Argument::word("RESOURCE"),
    Argument::word("ACCESS"),
    Argument::new("[NAME]", ArgumentKind::TextIf(is_action)),
];

pub(super) const WHO_CAN: Syntax = Syntax {
    name: "acl who-can",
    arguments: ACTION,
    summary: "List the tokens that allow an action",
    about: "List the tokens that allow an action, each with the rule that decides. The arguments are those of consul acl why.",
    example: "consul acl who-can kv write app/x\nconsul acl who-can -format=json operator write",
    flags: calling![],
};

pub(super) const WHY: Syntax = Syntax {
    name: "acl why",
    arguments: ACTION,
    summary: "Explain why a token allows or denies an action",
    about: "Show the rule that decides an action and, if it is denied, the smallest policy that would allow it. RESOURCE is kv, \
            service, node, session, agent, event or query with a NAME, or keyring, operator or acl. ACCESS is read or write, \
            and for kv also list, or write-prefix for the deletion of a tree. The exit status is 0 for a denial too.",
    example: "consul acl why -accessor-id=6a12 kv write app/x\n\
              consul acl why -accessor-id=6a12 kv write-prefix app/",
    flags: calling![Accessor::TABLE],
};
