//! Calls for tokens, policies and roles: `/v1/acl/`.
//!
//! Objects stay JSON. An update replaces a whole object, so a type that dropped unknown fields would change its rights.

use model::{Access, Resource};
use reqwest::Method;
use serde_json::{Map, Value, json};

use crate::request::ApiRequest;
use crate::{Answer, Client, Error, QueryOptions, WriteOptions, path};

/// A token, policy or role, with the fields of the HTTP API.
pub type AclObject = Map<String, Value>;

/// A kind of [`AclObject`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AclKind {
    /// Tokens.
    Token,
    /// Policies.
    Policy,
    /// Roles.
    Role,
}

impl AclKind {
    /// Returns `token`, `policy` or `role`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Policy => "policy",
            Self::Role => "role",
        }
    }

    /// Returns the name of the field with the object's id.
    pub fn id_field(self) -> &'static str {
        if self == Self::Token { "AccessorID" } else { "ID" }
    }

    fn path(self, segments: &[&str]) -> String {
        let mut text = format!("/v1/acl/{}", self.as_str());
        for segment in segments {
            text.push('/');
            path::push(&mut text, segment, b"-_");
        }
        text
    }
}

impl Client {
    /// Creates the first management token. The servers generate the secret if it is empty.
    ///
    /// # Errors
    /// If the request fails, or a management token exists.
    pub async fn acl_bootstrap(
        &self,
        secret: &str,
        options: &WriteOptions,
    ) -> Result<AclObject, Error> {
        self.acl_put("/v1/acl/bootstrap".to_owned(), json!({"BootstrapSecret": secret}), options)
            .await
    }

    /// Replaces the object with this id, or creates one. Returns it as written.
    ///
    /// # Errors
    /// If the request fails, or the object is invalid.
    pub async fn acl_write(
        &self,
        kind: AclKind,
        id: Option<&str>,
        object: AclObject,
        options: &WriteOptions,
    ) -> Result<AclObject, Error> {
        self.acl_put(kind.path(id.as_slice()), object.into(), options).await
    }

    /// Copies a token. With an empty description, the copy has that of its source.
    ///
    /// # Errors
    /// If the request fails, or the token doesn't exist.
    pub async fn acl_clone_token(
        &self,
        accessor: &str,
        description: &str,
        options: &WriteOptions,
    ) -> Result<AclObject, Error> {
        let path = AclKind::Token.path(&[accessor, "clone"]);
        self.acl_put(path, json!({"Description": description}), options).await
    }

    /// Reads an object. The token with the id `self` is that of the request.
    ///
    /// # Errors
    /// If the request fails, or the object doesn't exist.
    pub async fn acl_read(
        &self,
        kind: AclKind,
        id: &str,
        options: &QueryOptions,
    ) -> Result<Answer<AclObject>, Error> {
        self.read(ApiRequest::new(Method::GET, kind.path(&[id])), options).await
    }

    /// Reads a policy or role by its name.
    ///
    /// # Errors
    /// If the request fails, or the object doesn't exist.
    pub async fn acl_read_by_name(
        &self,
        kind: AclKind,
        name: &str,
        options: &QueryOptions,
    ) -> Result<Answer<AclObject>, Error> {
        self.read(ApiRequest::new(Method::GET, kind.path(&["name", name])), options).await
    }

    /// Lists the objects of a kind, without their rules.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn acl_list(
        &self,
        kind: AclKind,
        options: &QueryOptions,
    ) -> Result<Answer<Vec<AclObject>>, Error> {
        let path = match kind {
            AclKind::Token => "/v1/acl/tokens",
            AclKind::Policy => "/v1/acl/policies",
            AclKind::Role => "/v1/acl/roles",
        };
        self.read(ApiRequest::new(Method::GET, path), options).await
    }

    /// Lists the tokens whose accessors begin with a text. An agent before 0.7.0 lists all.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn acl_tokens_by_prefix(
        &self,
        prefix: &str,
        options: &QueryOptions,
    ) -> Result<Answer<Vec<AclObject>>, Error> {
        let request = ApiRequest::new(Method::GET, "/v1/acl/tokens");
        self.read(request.parameter("accessor-prefix", prefix), options).await
    }

    /// Deletes an object.
    ///
    /// # Errors
    /// If the request fails, or the object doesn't exist.
    pub async fn acl_delete(
        &self,
        kind: AclKind,
        id: &str,
        options: &WriteOptions,
    ) -> Result<(), Error> {
        let request = ApiRequest::new(Method::DELETE, kind.path(&[id]));
        self.send_ok(request.parameters(options.parameters()).token(&options.token)).await.map(drop)
    }

    /// Returns whether the token of the request allows this access.
    ///
    /// # Errors
    /// If the request fails, or the token doesn't exist.
    pub async fn acl_allows(
        &self,
        resource: Resource,
        name: &str,
        access: Access,
        options: &QueryOptions,
    ) -> Result<bool, Error> {
        let body =
            json!([{"Resource": resource.as_str(), "Segment": name, "Access": access.as_str()}]);
        let request = ApiRequest::new(Method::POST, "/v1/internal/acl/authorize");
        let answer: Answer<Value> = self.read(request.body(body.to_string()), options).await?;
        answer.value[0]["Allow"]
            .as_bool()
            .ok_or_else(|| Error::Decode("Allow is missing".to_owned()))
    }

    /// Replaces one of the agent's own tokens, such as `default` or `agent`.
    ///
    /// # Errors
    /// If the request fails, or the name is unknown.
    pub async fn agent_set_token(&self, name: &str, token: &str) -> Result<(), Error> {
        let mut target = "/v1/agent/token/".to_owned();
        path::push(&mut target, name, b"_");
        let body = json!({"Token": token}).to_string();
        self.send_ok(ApiRequest::new(Method::PUT, target).body(body)).await.map(drop)
    }

    async fn acl_put(
        &self,
        path: String,
        body: Value,
        options: &WriteOptions,
    ) -> Result<AclObject, Error> {
        let request = ApiRequest::new(Method::PUT, path).parameters(options.parameters());
        let response = self.send_ok(request.token(&options.token).body(body.to_string())).await?;
        self.json(response).await
    }
}
