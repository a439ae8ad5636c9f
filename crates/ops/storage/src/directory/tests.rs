use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::time::SystemTime;

use futures::TryStreamExt as _;
use rustix::fs::{CWD, Mode, mkfifoat};

use super::*;

fn open(folder: &Path) -> Directory {
    Directory::new(folder, Timeouts::default())
}

async fn write(store: &Directory, key: &str, content: &'static str) -> Result<(), StoreError> {
    let mut upload = store.begin(key.to_owned(), KeyKind::New).await?;
    upload.write(content.into()).await?;
    upload.publish().await
}

#[tokio::test]
async fn abandoned_uploads_are_removed_and_active_ones_kept() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, age: u64| {
        let path = folder.path().join(name);
        let file = File::create(&path).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(age)).unwrap();
        (path, file)
    };
    let (stale, _) = file(".consul-unfinished-stale", 7200);
    let (young, _) = file(".consul-unfinished-young", 60);
    let (held, lock) = file(".consul-unfinished-held", 7200);
    lock.try_lock().unwrap();
    let (strange, _) = file(".other", 7200);
    let store = open(folder.path());
    let upload = store.begin("a".to_owned(), KeyKind::New).await.unwrap();
    assert!(!stale.exists());
    assert!(young.exists() && held.exists() && strange.exists());
    // A second upload keeps the file of the running one, whatever its age.
    for entry in fs::read_dir(folder.path()).unwrap().flatten() {
        let file = File::options().write(true).open(entry.path()).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(7200)).unwrap();
    }
    store.begin("a".to_owned(), KeyKind::New).await.unwrap().abort().await;
    assert!(!young.exists() && held.exists());
    upload.publish().await.unwrap();
    assert!(folder.path().join("a").exists());
    drop(lock);
}

#[test]
fn errors_include_a_remedy() {
    let store = open(Path::new("/backups"));
    for (kind, expected) in [
        (io::ErrorKind::StorageFull, "no storage space; free some space or keep fewer snapshots"),
        (io::ErrorKind::PermissionDenied, "permission denied; give this user write permission"),
    ] {
        let message = store.failed("write to", &kind.into()).to_string();
        assert_eq!(message, format!("cannot write to /backups: {expected}"));
    }
}

#[tokio::test]
async fn files_are_private_and_never_overwritten() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    write(&store, "a", "first").await.unwrap();
    write(&store, "a", "second").await.unwrap_err();
    store.test_write().await.unwrap();
    let file = folder.path().join("a");
    assert_eq!(fs::read(&file).unwrap(), b"first");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    // Neither the second upload nor the test has left a file.
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[tokio::test]
async fn one_of_many_writers_creates_a_file_and_none_leaves_another() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let create = |writer: u8| store.create_new("a/b".to_owned(), vec![writer; 10_000].into());
    let outcomes = futures::future::try_join_all((0..8).map(create)).await.unwrap();
    let content = fs::read(folder.path().join("a/b")).unwrap();
    assert_eq!(content, vec![content[0]; 10_000]);
    let mut expected = [Creation::Taken; 8];
    expected[usize::from(content[0])] = Creation::Stored;
    assert_eq!(outcomes, expected);
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[tokio::test]
async fn a_write_never_creates_the_directory() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(&folder.path().join("share/prod"));
    let error = write(&store, "a/b/c", "x").await.unwrap_err().to_string();
    assert!(error.ends_with("check that it is mounted"), "{error}");
    store.create().await.unwrap();
    write(&store, "a/b/c", "x").await.unwrap();
}

#[tokio::test]
async fn a_call_that_hangs_ends_and_leaves_the_others_alone() {
    let folder = tempfile::tempdir().unwrap();
    // Opening a pipe blocks until it has a writer.
    let pipe = folder.path().join("pipe");
    mkfifoat(CWD, &pipe, Mode::RWXU).unwrap();
    let timeouts = Timeouts { file: Duration::from_millis(50), ..Timeouts::default() };
    let hasty = Directory::new(folder.path(), timeouts);
    let Err(error) = hasty.get("pipe".to_owned()).await else { panic!("it has not hung") };
    assert!(error.to_string().contains("has not responded within 50ms"), "{error}");
    write(&open(folder.path()), "a", "x").await.unwrap();
    fs::write(pipe, "").unwrap();
}

#[tokio::test]
async fn root_leaves_files_that_the_owner_can_read() {
    // The owner may pass the first parent, and only root the second.
    for mode in [0o755, 0o700] {
        let parent = tempfile::tempdir().unwrap();
        fs::set_permissions(parent.path(), fs::Permissions::from_mode(mode)).unwrap();
        let folder = parent.path().join("store");
        fs::create_dir(&folder).unwrap();
        // Any other user has its own directory.
        let _ = std::os::unix::fs::chown(&folder, Some(65534), Some(65534));
        let (store, owner) = (open(&folder), fs::metadata(&folder).unwrap().uid());
        write(&store, "a/b", "x").await.unwrap();
        for key in ["a", "a/b"] {
            assert_eq!(fs::metadata(folder.join(key)).unwrap().uid(), owner);
        }
        fs::write(folder.join("own"), "x").unwrap();
        fs::set_permissions(folder.join("own"), fs::Permissions::from_mode(0o600)).unwrap();
        let content = store.get("own".to_owned()).await.unwrap();
        assert_eq!(content.try_collect::<Vec<_>>().await.unwrap(), ["x"]);
    }
}
