//! The key-value store: `/v1/kv/`.

use bytes::Bytes;
use reqwest::{Method, StatusCode};
use serde::{Deserialize, Serialize};

use crate::path;
use crate::request::ApiRequest;
use crate::{Answer, Client, Error, Meta, QueryOptions, Response, WriteOptions};

/// A key with its value and metadata.
///
/// Serialized like Consul 0.7.1's client does, with the fields in this order.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct KvPair {
    /// The key.
    pub key: String,
    /// The index at which the key was created.
    #[serde(default)]
    pub create_index: u64,
    /// The index at which it last changed.
    #[serde(default)]
    pub modify_index: u64,
    /// The number of times the lock has been acquired.
    #[serde(default)]
    pub lock_index: u64,
    /// Opaque flags for use by applications.
    #[serde(default)]
    pub flags: u64,
    /// The value; empty if it was never set.
    #[serde(default, with = "crate::base64")]
    pub value: Bytes,
    /// The session that has locked the key; empty if it isn't locked.
    #[serde(default)]
    pub session: String,
}

/// A value to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvPut {
    /// The key.
    pub key: String,
    /// The value.
    pub value: Bytes,
    /// Opaque flags for use by applications.
    pub flags: u64,
    /// The condition of the write.
    pub condition: PutCondition,
}

/// The condition of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PutCondition {
    /// No condition.
    Always,
    /// Check-and-set (`?cas`): the key's `modify_index` equals this index; 0 if the key must not exist.
    Unchanged(u64),
    /// The key isn't locked by another session; the write locks it with this one.
    Acquire(String),
    /// The key is locked by this session; the write unlocks it.
    Release(String),
}

/// The condition of a deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeleteCondition {
    /// No condition.
    Always,
    /// Check-and-set (`?cas`): the key's `modify_index` equals this index.
    Unchanged(u64),
}

/// A write or a deletion with check-and-set, for [`Client::kv_cas_all`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvCas {
    /// The key.
    pub key: String,
    /// The `modify_index` that the key must have; 0 if it must not exist.
    pub index: u64,
    /// Opaque flags for use by applications.
    pub flags: u64,
    /// The value; `None` deletes the key.
    pub value: Option<Bytes>,
}

/// One operation of a transaction.
#[derive(Debug, Serialize)]
struct TxnOp<'a> {
    #[serde(rename = "KV")]
    kv: KvTxnOp<'a>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct KvTxnOp<'a> {
    verb: &'static str,
    key: &'a str,
    value: String,
    flags: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
}

/// The response to a transaction that has failed.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TxnFailure {
    #[serde(default, deserialize_with = "crate::null_is_default")]
    errors: Vec<TxnError>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TxnError {
    op_index: usize,
    what: String,
}

impl Client {
    /// Returns a key, or `None` if it doesn't exist.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn kv_get(
        &self,
        key: &str,
        options: &QueryOptions,
    ) -> Result<Answer<Option<KvPair>>, Error> {
        let request = ApiRequest::new(Method::GET, key_path(key)?);
        let Answer { value, meta } = self.kv_read::<Vec<KvPair>>(request, options).await?;
        Ok(Answer { value: value.and_then(|pairs| pairs.into_iter().next()), meta })
    }

    /// Returns all keys with a prefix, in order.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn kv_list(
        &self,
        prefix: &str,
        options: &QueryOptions,
    ) -> Result<Answer<Vec<KvPair>>, Error> {
        let request = ApiRequest::new(Method::GET, key_path(prefix)?).parameter("recurse", "");
        let Answer { value, meta } = self.kv_read(request, options).await?;
        Ok(Answer { value: value.unwrap_or_default(), meta })
    }

    /// Like [`Client::kv_list`], for more keys than fit into memory. `take` gets the pieces of a JSON array of [`KvPair`]s.
    ///
    /// `take` must not wait for long, since an agent closes a response that isn't read.
    ///
    /// # Errors
    /// If the request fails, or the response breaks off. The pieces are then incomplete.
    pub async fn kv_list_json(
        &self,
        prefix: &str,
        options: &QueryOptions,
        mut take: impl FnMut(&[u8]),
    ) -> Result<Meta, Error> {
        let request = ApiRequest::new(Method::GET, key_path(prefix)?).parameter("recurse", "");
        let Answer { value: found, meta } = self.kv_find(request, options).await?;
        let Some(mut response) = found else {
            take(b"[]");
            return Ok(meta);
        };
        while let Some(piece) = self.chunk(&mut response).await? {
            take(&piece);
        }
        Ok(meta)
    }

    /// Returns the names of the keys with a prefix, each truncated after the first `separator` that follows the prefix.
    /// An empty separator returns the full names.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn kv_keys(
        &self,
        prefix: &str,
        separator: &str,
        options: &QueryOptions,
    ) -> Result<Answer<Vec<String>>, Error> {
        let mut request = ApiRequest::new(Method::GET, key_path(prefix)?).parameter("keys", "");
        if !separator.is_empty() {
            request = request.parameter("separator", separator);
        }
        let Answer { value, meta } = self.kv_read(request, options).await?;
        Ok(Answer { value: value.unwrap_or_default(), meta })
    }

    /// Writes a value, and returns whether its condition held.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn kv_put(&self, put: &KvPut, options: &WriteOptions) -> Result<bool, Error> {
        let mut request = ApiRequest::new(Method::PUT, key_path(&put.key)?)
            .parameters(options.parameters())
            .token(&options.token)
            .body(put.value.clone());
        if put.flags != 0 {
            request = request.parameter("flags", put.flags.to_string());
        }
        request = match &put.condition {
            PutCondition::Always => request,
            PutCondition::Unchanged(index) => request.parameter("cas", index.to_string()),
            PutCondition::Acquire(session) => request.parameter("acquire", session),
            PutCondition::Release(session) => request.parameter("release", session),
        };
        self.json(self.send_ok(request).await?).await
    }

    /// Writes several values in one transaction, ignoring their conditions. Returns false if nothing was written.
    ///
    /// Every agent accepts 64 values and 512 KiB at once. Since 0.8.0, those of this program accept 1,024 values.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn kv_put_all(&self, puts: &[KvPut], options: &WriteOptions) -> Result<bool, Error> {
        let operations: Vec<TxnOp<'_>> = puts
            .iter()
            .map(|put| TxnOp {
                kv: KvTxnOp {
                    verb: "set",
                    key: &put.key,
                    value: base64_simd::STANDARD.encode_to_string(&put.value),
                    flags: put.flags,
                    index: None,
                },
            })
            .collect();
        Ok(self.kv_txn(&operations, options).await?.is_none())
    }

    /// Writes and deletes several keys in one transaction, if none of them has changed. Every agent accepts 64 changes
    /// and 512 KiB at once.
    ///
    /// The inner error means that nothing was written. It has the position and the reason of each refused change.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn kv_cas_all(
        &self,
        changes: &[KvCas],
        options: &WriteOptions,
    ) -> Result<Result<(), Vec<(usize, String)>>, Error> {
        let operations = changes.iter().map(|KvCas { key, index, flags, value }| TxnOp {
            kv: KvTxnOp {
                verb: if value.is_some() { "cas" } else { "delete-cas" },
                key,
                value: base64_simd::STANDARD.encode_to_string(value.as_deref().unwrap_or_default()),
                flags: *flags,
                index: Some(*index),
            },
        });
        let Some(body) = self.kv_txn(&Vec::from_iter(operations), options).await? else {
            return Ok(Ok(()));
        };
        let TxnFailure { errors } =
            serde_json::from_slice(&body).map_err(|error| Error::Decode(error.to_string()))?;
        Ok(Err(errors.into_iter().map(|error| (error.op_index, error.what)).collect()))
    }

    /// Sends a transaction, and returns the body of the response if it has failed.
    async fn kv_txn(
        &self,
        operations: &[TxnOp<'_>],
        options: &WriteOptions,
    ) -> Result<Option<Bytes>, Error> {
        let body =
            serde_json::to_vec(operations).map_err(|error| Error::Decode(error.to_string()))?;
        let mut request = ApiRequest::new(Method::PUT, "/v1/txn")
            .parameters(options.parameters())
            .token(&options.token)
            .body(body);
        if operations.len() > model::TXN_OPS_MAX {
            request = request.parameter("large", "");
        }
        let response = self.send(request).await?;
        match response.status() {
            StatusCode::OK => self.bytes(response).await.map(|_| None),
            StatusCode::CONFLICT => self.bytes(response).await.map(Some),
            _ => Err(self.unexpected(response).await),
        }
    }

    /// Deletes a key, and returns whether the condition held.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn kv_delete(
        &self,
        key: &str,
        condition: DeleteCondition,
        options: &WriteOptions,
    ) -> Result<bool, Error> {
        let mut request = ApiRequest::new(Method::DELETE, key_path(key)?)
            .parameters(options.parameters())
            .token(&options.token);
        if let DeleteCondition::Unchanged(index) = condition {
            request = request.parameter("cas", index.to_string());
        }
        self.json(self.send_ok(request).await?).await
    }

    /// Deletes all keys with a prefix; an empty prefix deletes every key.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn kv_delete_tree(&self, prefix: &str, options: &WriteOptions) -> Result<(), Error> {
        let request = ApiRequest::new(Method::DELETE, key_path(prefix)?)
            .parameters(options.parameters())
            .parameter("recurse", "")
            .token(&options.token);
        self.send_ok(request).await.map(drop)
    }

    /// Sends a read of keys; `None` if nothing was found.
    async fn kv_read<T: serde::de::DeserializeOwned>(
        &self,
        request: ApiRequest,
        options: &QueryOptions,
    ) -> Result<Answer<Option<T>>, Error> {
        let Answer { value: found, meta } = self.kv_find(request, options).await?;
        let value = match found {
            Some(response) => Some(self.json(response).await?),
            None => None,
        };
        Ok(Answer { value, meta })
    }

    /// Like [`Self::kv_read`], and leaves the body to the caller.
    async fn kv_find(
        &self,
        request: ApiRequest,
        options: &QueryOptions,
    ) -> Result<Answer<Option<Response>>, Error> {
        let request = request.parameters(options.parameters()).token(&options.token);
        let response = self.send(request).await?;
        let meta = Self::meta(&response);
        let value = match response.status() {
            StatusCode::OK => Some(response),
            StatusCode::NOT_FOUND => None,
            _ => return Err(self.unexpected(response).await),
        };
        Ok(Answer { value, meta })
    }
}

/// Returns the URL path of a key. Slashes are kept where possible, other special characters are escaped.
pub(crate) fn key_path(key: &str) -> Result<String, Error> {
    key_path_below("/v1/kv/", key)
}

/// Like [`key_path`], for another route that ends with a key.
pub(crate) fn key_path_below(route: &str, key: &str) -> Result<String, Error> {
    if key == "." || key == ".." {
        // URL parsers resolve these as relative segments, escaped or not.
        return Err(Error::Key(key.to_owned()));
    }
    // Next to an escaped slash, a dot has no special meaning.
    let keep_slashes = !key.split('/').any(|segment| segment == "." || segment == "..");
    let mut path = String::with_capacity(route.len() + key.len());
    path.push_str(route);
    let unescaped: &[u8] = if keep_slashes { b"-._~/" } else { b"-._~" };
    path::push(&mut path, key, unescaped);
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_keys() {
        let cases = [
            ("a", "/v1/kv/a"),
            ("a/b", "/v1/kv/a/b"),
            ("a//b/", "/v1/kv/a//b/"),
            ("", "/v1/kv/"),
            ("a b?c#d%e+f", "/v1/kv/a%20b%3Fc%23d%25e%2Bf"),
            ("ü", "/v1/kv/%C3%BC"),
            ("a/../b", "/v1/kv/a%2F..%2Fb"),
            ("./x", "/v1/kv/.%2Fx"),
            ("..x/y", "/v1/kv/..x/y"),
        ];
        for (key, path) in cases {
            assert_eq!(key_path(key).unwrap(), path, "{key}");
            // A URL parser must keep the path unchanged.
            let url: reqwest::Url = format!("http://h{path}").parse().unwrap();
            assert_eq!(url.path(), path, "{key}");
        }
        for key in [".", ".."] {
            key_path(key).unwrap_err();
        }
    }

    #[test]
    fn reads_pairs() {
        let json = r#"[{"LockIndex":0,"Key":"a","Flags":7,"Value":"aGVsbG8=","CreateIndex":8,"ModifyIndex":9},
            {"Key":"b","Value":null,"Session":"s","LockIndex":1,"New":{}}]"#;
        let pairs: Vec<KvPair> = serde_json::from_str(json).unwrap();
        assert_eq!(pairs[0].value, "hello");
        assert_eq!((pairs[0].flags, pairs[0].create_index, pairs[0].modify_index), (7, 8, 9));
        assert_eq!((pairs[1].value.len(), pairs[1].session.as_str()), (0, "s"));
        serde_json::from_str::<KvPair>(r#"{"Key":"a","Value":"?"}"#).unwrap_err();
    }
}
