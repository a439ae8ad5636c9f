package suite

import (
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
)

const lockRules = `key_prefix "locks/" { policy = "write" }
session_prefix "" { policy = "write" }`

// hold takes a lock, and returns it with the channel that closes when it is lost.
func hold(t *testing.T, client *api.Client, options api.LockOptions) (*api.Lock, <-chan struct{}) {
	t.Helper()
	lock, err := client.LockOpts(&options)
	must(t, err)
	lost, err := lock.Lock(nil)
	must(t, err)
	return lock, lost
}

// isTaken reports whether a contender gives up on a lock.
func isTaken(t *testing.T, client *api.Client, key string) bool {
	t.Helper()
	_, lost := hold(t, client, api.LockOptions{Key: key, LockTryOnce: true, LockWaitTime: time.Second})
	return lost == nil
}

func holder(t *testing.T, client *api.Client, key string) string {
	t.Helper()
	pair, _, err := client.KV().Get(key, &api.QueryOptions{RequireConsistent: true})
	must(t, err)
	if pair == nil || pair.Session == "" {
		t.Fatalf("%s has no holder: %+v", key, pair)
	}
	return pair.Session
}

// increment adds one to a counter that only a lock protects.
func increment(client *api.Client) error {
	// A contender that loses a race for a free lock waits for five seconds, so each takes it only once.
	lock, err := client.LockKey("locks/counter/lock")
	if err != nil {
		return err
	}
	if _, err := lock.Lock(nil); err != nil {
		return err
	}
	pair, _, err := client.KV().Get("locks/counter/value", nil)
	if err != nil {
		return err
	}
	count, err := strconv.Atoi(string(pair.Value))
	if err != nil {
		return err
	}
	pair.Value = []byte(strconv.Itoa(count + 1))
	_, err = client.KV().Put(pair, nil)
	return errors.Join(err, lock.Unlock())
}

func TestLockExcludesContenders(t *testing.T) {
	t.Parallel()
	token := newToken(t, lockRules)
	client := near.client(t, token)
	put(t, client, "locks/counter/value", "0")
	contenders := []*agent{near, far, near, far}
	results := make(chan error, len(contenders))
	for _, agent := range contenders {
		client := agent.client(t, token)
		go func() { results <- increment(client) }()
	}
	for range contenders {
		must(t, receive(t, "a contender", results))
	}
	equal(t, "counter", stored(t, client, "locks/counter/value")["locks/counter/value"], "4")
}

func TestLockIsDestroyedOnlyWhenFree(t *testing.T) {
	t.Parallel()
	token := newToken(t, lockRules)
	client := near.client(t, token)
	lock, lost := hold(t, client, api.LockOptions{Key: "locks/destroyed", Value: []byte("near")})
	equal(t, "keys", stored(t, client, "locks/destroyed"), map[string]string{"locks/destroyed": "near"})
	other, err := far.client(t, token).LockKey("locks/destroyed")
	must(t, err)
	equal(t, "destroying a held lock", other.Destroy(), api.ErrLockInUse)
	must(t, lock.Unlock())
	receive(t, "the end of the lock", lost)
	must(t, other.Destroy())
	equal(t, "keys", stored(t, client, "locks/destroyed"), map[string]string{})
}

func TestLockEndsWithItsSession(t *testing.T) {
	t.Parallel()
	token := newToken(t, lockRules)
	client := near.client(t, token)
	_, lost := hold(t, client, api.LockOptions{Key: "locks/ended", LockDelay: time.Millisecond})
	first := holder(t, client, "locks/ended")
	_, err := client.Session().Destroy(first, nil)
	must(t, err)
	receive(t, "the loss of the lock", lost)
	renewed, _, err := client.Session().Renew(first, nil)
	must(t, err)
	equal(t, "renewed session", renewed, nil)

	next, _ := hold(t, far.client(t, token), api.LockOptions{Key: "locks/ended"})
	pair, _, err := client.KV().Get("locks/ended", nil)
	must(t, err)
	equal(t, "lock index", pair.LockIndex, 2)
	must(t, next.Unlock())
}

func TestSemaphoreAdmitsItsLimit(t *testing.T) {
	t.Parallel()
	token := newToken(t, lockRules)
	acquire := func(agent *agent, triesOnce bool) (*api.Semaphore, bool) {
		semaphore, err := agent.client(t, token).SemaphoreOpts(&api.SemaphoreOptions{
			Prefix: "locks/semaphore", Limit: 2, SemaphoreTryOnce: triesOnce, SemaphoreWaitTime: time.Second,
		})
		must(t, err)
		lost, err := semaphore.Acquire(nil)
		must(t, err)
		return semaphore, lost != nil
	}
	first, _ := acquire(near, false)
	second, _ := acquire(far, false)
	_, isAdmitted := acquire(near, true)
	equal(t, "a third holder is admitted", isAdmitted, false)
	must(t, first.Release())
	third, _ := acquire(near, false)
	must(t, errors.Join(second.Release(), third.Release()))
}

// It isn't parallel, so it has the cluster to itself.
func TestLockAndWatchOutlastTheLeader(t *testing.T) {
	token := newToken(t, lockRules)
	client := near.client(t, token)
	// The client repeats only requests that fail with status 500, or with an error of the network.
	lock, lost := hold(t, client, api.LockOptions{Key: "locks/failover", SessionTTL: "60s", MonitorRetries: 30})
	session := holder(t, client, "locks/failover")
	changes := startWatch(t, far.client(t, token), map[string]any{"type": "keyprefix", "prefix": "locks/after"}, values)
	equal(t, "first result", receive(t, "the watch", changes), map[string]string{})

	address, err := client.Status().Leader()
	must(t, err)
	index := slices.IndexFunc(servers, func(server *agent) bool { return server.address("server") == address })
	if index < 0 {
		t.Fatalf("the leader %q is none of the servers", address)
	}
	servers[index].kill()
	t.Cleanup(func() {
		must(t, servers[index].start())
		must(t, retry(servers[index].checkCluster))
	})
	must(t, retry(func() error {
		_, err := client.KV().Put(&api.KVPair{Key: "locks/after", Value: []byte("failover")}, nil)
		return err
	}))

	await(t, changes, map[string]string{"locks/after": "failover"})
	equal(t, "holder", holder(t, client, "locks/failover"), session)
	equal(t, "the lock is taken", isTaken(t, far.client(t, token), "locks/failover"), true)
	select {
	case <-lost:
		t.Fatal("the holder was told that it has lost the lock")
	default:
	}
	must(t, lock.Unlock())
}
