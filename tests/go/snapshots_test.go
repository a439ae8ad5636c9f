package suite

import (
	"bytes"
	"io"
	"testing"

	"github.com/hashicorp/consul/api"
)

func save(t *testing.T, client *api.Client) ([]byte, *api.QueryMeta) {
	t.Helper()
	stream, meta, err := client.Snapshot().Save(nil)
	must(t, err)
	defer stream.Close()
	archive, err := io.ReadAll(stream)
	must(t, err)
	return archive, meta
}

// It isn't parallel, since a restore takes back the writes of all tests.
func TestRestoreReturnsToTheSnapshot(t *testing.T) {
	admin := far.client(t, managementToken)
	token := newToken(t, `key_prefix "saved/" { policy = "write" }`)
	client := near.client(t, token)
	put(t, client, "saved/a", "before")
	_, written, err := client.KV().Get("saved/a", nil)
	must(t, err)
	archive, saved := save(t, admin)
	equal(t, "the snapshot's index covers the write", saved.LastIndex >= written.LastIndex, true)

	put(t, client, "saved/a", "after")
	put(t, client, "saved/b", "after")
	changes := startWatch(t, client, map[string]any{"type": "keyprefix", "prefix": "saved/"}, values)
	await(t, changes, map[string]string{"saved/a": "after", "saved/b": "after"})

	must(t, admin.Snapshot().Restore(nil, bytes.NewReader(archive)))
	equal(t, "keys", stored(t, client, "saved/"), map[string]string{"saved/a": "before"})
	await(t, changes, map[string]string{"saved/a": "before"})
	put(t, client, "saved/a", "again")
	await(t, changes, map[string]string{"saved/a": "again"})
}

func TestTruncatedSnapshotChangesNothing(t *testing.T) {
	admin := near.client(t, managementToken)
	archive, _ := save(t, admin)
	put(t, admin, "kept", "after")
	if admin.Snapshot().Restore(nil, bytes.NewReader(archive[:len(archive)/2])) == nil {
		t.Fatal("half of a snapshot was restored")
	}
	equal(t, "keys", stored(t, admin, "kept"), map[string]string{"kept": "after"})
}

func TestSnapshotsNeedAManagementToken(t *testing.T) {
	archive, _ := save(t, near.client(t, managementToken))
	snapshots := near.client(t, newToken(t, `key_prefix "" { policy = "write" }`)).Snapshot()
	_, _, err := snapshots.Save(nil)
	refused(t, err, 403, "Permission denied")
	refused(t, snapshots.Restore(nil, bytes.NewReader(archive)), 403, "Permission denied")
}
