//! A store that is opened again after a failure, and so reads its credentials again.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use model::backup::StoreLocation;
use tokio::time::Instant;

use crate::{Content, Creation, Entry, KeyKind, Query, Storage, StoreError, Upload};

/// The least time for which an opened store is used, so that a run of refusals doesn't open it for each.
const USE_MIN: Duration = Duration::from_secs(1);

type Open = dyn Fn() -> Result<Arc<dyn Storage>, StoreError> + Send + Sync;

pub(crate) struct Reopening {
    description: StoreLocation,
    open: Arc<Open>,
    current: tokio::sync::Mutex<Option<Arc<Opened>>>,
}

#[derive(Debug)]
struct Opened {
    storage: Arc<dyn Storage>,
    since: Instant,
    has_failed: AtomicBool,
}

impl Opened {
    fn watch<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if !matches!(result, Ok(_) | Err(StoreError::NotFound(_))) {
            self.has_failed.store(true, Ordering::Relaxed);
        }
        result
    }
}

impl fmt::Debug for Reopening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.description)
    }
}

impl Reopening {
    pub(crate) fn new(
        description: StoreLocation,
        open: impl Fn() -> Result<Arc<dyn Storage>, StoreError> + Send + Sync + 'static,
    ) -> Self {
        Self { description, open: Arc::new(open), current: tokio::sync::Mutex::default() }
    }

    async fn current(&self) -> Result<Arc<Opened>, StoreError> {
        let mut current = self.current.lock().await;
        current
            .take_if(|it| it.has_failed.load(Ordering::Relaxed) && it.since.elapsed() >= USE_MIN);
        if let Some(opened) = &*current {
            return Ok(Arc::clone(opened));
        }
        // It reads files.
        let open = Arc::clone(&self.open);
        let opened = tokio::task::spawn_blocking(move || open()).await;
        let storage = opened.map_err(|why| StoreError::failed("cannot open the store", why))??;
        let opened = Opened { storage, since: Instant::now(), has_failed: AtomicBool::new(false) };
        Ok(Arc::clone(current.insert(Arc::new(opened))))
    }

    fn call<'a, T>(
        &'a self,
        call: impl FnOnce(&dyn Storage) -> BoxFuture<'_, Result<T, StoreError>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, StoreError>> {
        Box::pin(async move {
            let opened = self.current().await?;
            opened.watch(call(&*opened.storage).await)
        })
    }
}

impl Storage for Reopening {
    fn describe(&self) -> StoreLocation {
        self.description.clone()
    }

    fn list(&self, query: Query) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        self.call(|it| it.list(query))
    }

    fn get(&self, key: String) -> BoxFuture<'_, Result<Content, StoreError>> {
        self.call(|it| it.get(key))
    }

    fn put(&self, key: String, content: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        self.call(|it| it.put(key, content))
    }

    fn create_new(
        &self,
        key: String,
        content: Bytes,
    ) -> BoxFuture<'_, Result<Creation, StoreError>> {
        self.call(|storage| storage.create_new(key, content))
    }

    fn begin(
        &self,
        key: String,
        kind: KeyKind,
    ) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>> {
        Box::pin(async move {
            let opened = self.current().await?;
            let upload = opened.watch(opened.storage.begin(key, kind).await)?;
            Ok(Box::new(Watched { upload, opened }) as Box<dyn Upload>)
        })
    }

    fn delete(&self, key: String) -> BoxFuture<'_, Result<(), StoreError>> {
        self.call(|it| it.delete(key))
    }

    fn now(&self) -> BoxFuture<'_, Result<Option<SystemTime>, StoreError>> {
        self.call(|storage| storage.now())
    }

    fn test_write(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.call(|it| it.test_write())
    }
}

/// An upload whose failure counts as one of its store.
#[derive(Debug)]
struct Watched {
    upload: Box<dyn Upload>,
    opened: Arc<Opened>,
}

impl Upload for Watched {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        self.upload.write(bytes).map(|result| self.opened.watch(result)).boxed()
    }

    fn publish(self: Box<Self>) -> BoxFuture<'static, Result<(), StoreError>> {
        let Self { upload, opened } = *self;
        upload.publish().map(move |result| opened.watch(result)).boxed()
    }

    fn abort(self: Box<Self>) -> BoxFuture<'static, ()> {
        self.upload.abort()
    }
}

#[cfg(test)]
mod tests {
    use locks::Mutex;

    use super::*;
    use crate::{Directory, Timeouts};

    #[tokio::test]
    async fn only_a_failure_opens_the_store_again() {
        let folder = tempfile::tempdir().unwrap();
        // The settings are invalid at first, then wrong, and then right.
        let folders =
            Mutex::new(vec![Some(folder.path().into()), Some(folder.path().join("no")), None]);
        let store =
            Reopening::new(StoreLocation::default(), move || match folders.lock().pop().unwrap() {
                Some::<std::path::PathBuf>(it) => {
                    Ok(Arc::new(Directory::new(&it, Timeouts::default())) as _)
                }
                None => Err(StoreError::settings("no profile")),
            });
        let mut outcomes = Vec::new();
        for _ in 0..4 {
            outcomes.push(store.test_write().await.is_ok());
            store
                .current
                .lock()
                .await
                .iter_mut()
                .for_each(|it| Arc::get_mut(it).unwrap().since -= USE_MIN);
        }
        assert_eq!(outcomes, [false, false, true, true]);
    }
}
