package suite

import (
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/hashicorp/consul/api/watch"
)

// startWatch runs a watch plan until the test ends, and returns the summaries of its results.
func startWatch[R, S any](t *testing.T, client *api.Client, parameters map[string]any, summary func(R) S) <-chan S {
	t.Helper()
	plan, err := watch.Parse(parameters)
	must(t, err)
	summaries := make(chan S)
	plan.Handler = func(_ uint64, untyped any) {
		// A missing key has no type.
		result, _ := untyped.(R)
		select {
		case summaries <- summary(result):
		case <-t.Context().Done():
		}
	}
	go plan.RunWithClientAndHclog(client, nil)
	t.Cleanup(plan.Stop)
	return summaries
}

// await skips the results of a watch until it reports this one.
func await[S any](t *testing.T, summaries <-chan S, want S) {
	t.Helper()
	for {
		got := receive(t, "a result of the watch", summaries)
		if reflect.DeepEqual(got, want) {
			return
		}
		t.Logf("the watch reports %v, and not yet %v", got, want)
	}
}

func TestWatchOfAKey(t *testing.T) {
	t.Parallel()
	writer := near.client(t, managementToken)
	reader := far.client(t, newToken(t, `key "watched" { policy = "read" }`))
	changes := startWatch(t, reader, map[string]any{"type": "key", "key": "watched"}, func(pair *api.KVPair) string {
		if pair == nil {
			return "missing"
		}
		return string(pair.Value)
	})
	equal(t, "first result", receive(t, "the watch", changes), "missing")
	for _, value := range []string{"blue", "green"} {
		put(t, writer, "watched", value)
		equal(t, "value", receive(t, "the write", changes), value)
	}
	_, err := writer.KV().Delete("watched", nil)
	must(t, err)
	equal(t, "value", receive(t, "the deletion", changes), "missing")
}

func TestWatchOfAPrefixOmitsHiddenKeys(t *testing.T) {
	t.Parallel()
	writer := near.client(t, managementToken)
	reader := far.client(t, newToken(t, `key_prefix "tree/" { policy = "read" }
key "tree/secret" { policy = "deny" }`))
	changes := startWatch(t, reader, map[string]any{"type": "keyprefix", "prefix": "tree/"}, values)
	await(t, changes, map[string]string{})
	put(t, writer, "tree/secret", "hidden")
	put(t, writer, "tree/a", "1")
	await(t, changes, map[string]string{"tree/a": "1"})
	_, err := writer.KV().DeleteTree("tree/", nil)
	must(t, err)
	await(t, changes, map[string]string{})
}

func TestWatchOfAServiceFollowsItsHealth(t *testing.T) {
	t.Parallel()
	token := newToken(t, `service "web" { policy = "write" }
node_prefix "" { policy = "read" }`)
	parameters := map[string]any{"type": "service", "service": "web", "tag": "v1"}
	changes := startWatch(t, far.client(t, token), parameters, func(entries []*api.ServiceEntry) map[string]string {
		statuses := map[string]string{}
		for _, entry := range entries {
			statuses[entry.Node.Node+"/"+entry.Service.ID] = entry.Checks.AggregatedStatus()
		}
		return statuses
	})
	await(t, changes, map[string]string{})
	local := near.client(t, token).Agent()
	must(t, local.ServiceRegister(&api.AgentServiceRegistration{
		ID: "web-1", Name: "web", Tags: []string{"v1"}, Port: 80,
		Check: &api.AgentServiceCheck{CheckID: "alive", TTL: "10m"},
	}))
	await(t, changes, map[string]string{"near/web-1": api.HealthCritical})
	must(t, local.UpdateTTL("alive", "ready", api.HealthPassing))
	await(t, changes, map[string]string{"near/web-1": api.HealthPassing})
	must(t, local.ServiceDeregister("web-1"))
	await(t, changes, map[string]string{})
}

func TestBlockingQueryWaitsWithoutAChange(t *testing.T) {
	t.Parallel()
	client := far.client(t, managementToken)
	put(t, client, "quiet", "same")
	_, before, err := client.KV().Get("quiet", nil)
	must(t, err)
	start := time.Now()
	pair, after, err := client.KV().Get("quiet", &api.QueryOptions{WaitIndex: before.LastIndex, WaitTime: time.Second})
	must(t, err)
	equal(t, "it has waited", time.Since(start) >= time.Second, true)
	equal(t, "value", string(pair.Value), "same")
	equal(t, "index", after.LastIndex, before.LastIndex)
	equal(t, "a leader is known", after.KnownLeader, true)
}
