package suite

import (
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"
)

func onKey(verb api.KVOp, key, value string, index uint64) *api.TxnOp {
	return &api.TxnOp{KV: &api.KVTxnOp{Verb: verb, Key: key, Value: []byte(value), Index: index}}
}

func commit(t *testing.T, client *api.Client, operations ...*api.TxnOp) api.TxnResults {
	t.Helper()
	isCommitted, response, _, err := client.Txn().Txn(operations, nil)
	must(t, err)
	if !isCommitted {
		t.Fatalf("the transaction was rolled back: %+v", response.Errors[0])
	}
	return response.Results
}

// rollBack asserts that one operation fails the transaction, and returns its error.
func rollBack(t *testing.T, client *api.Client, operations ...*api.TxnOp) *api.TxnError {
	t.Helper()
	isCommitted, response, _, err := client.Txn().Txn(operations, nil)
	must(t, err)
	equal(t, "it is committed", isCommitted, false)
	equal(t, "errors", len(response.Errors), 1)
	return response.Errors[0]
}

func TestTransactionIsAtomic(t *testing.T) {
	t.Parallel()
	client := near.client(t, newToken(t, `key_prefix "accounts/" { policy = "write" }`))
	results := commit(t, client, onKey(api.KVSet, "accounts/a", "10", 0), onKey(api.KVSet, "accounts/b", "0", 0))
	index := results[0].KV.ModifyIndex
	equal(t, "index of the second key", results[1].KV.ModifyIndex, index)

	commit(t, client, onKey(api.KVSet, "accounts/b", "3", 0), onKey(api.KVCAS, "accounts/a", "7", index))
	stale := rollBack(t, client, onKey(api.KVSet, "accounts/b", "5", 0), onKey(api.KVCAS, "accounts/a", "5", index))
	equal(t, "operation with a stale index", stale.OpIndex, 1)
	denied := rollBack(t, client, onKey(api.KVDelete, "accounts/a", "", 0), onKey(api.KVSet, "elsewhere", "1", 0))
	equal(t, "denied operation", denied.OpIndex, 1)
	equal(t, denied.What, strings.Contains(denied.What, "Permission denied"), true)

	var read api.KVPairs
	for _, result := range commit(t, client, onKey(api.KVGetTree, "accounts/", "", 0)) {
		read = append(read, result.KV)
	}
	equal(t, "keys", values(read), map[string]string{"accounts/a": "7", "accounts/b": "3"})
}

func TestTransactionChangesTheCatalog(t *testing.T) {
	t.Parallel()
	client := far.client(t, newToken(t, `node "external" { policy = "write" }
service "db" { policy = "write" }`))
	node := api.Node{Node: "external", Address: "192.0.2.1"}
	results := commit(t, client,
		&api.TxnOp{Node: &api.NodeTxnOp{Verb: api.NodeSet, Node: node}},
		&api.TxnOp{Service: &api.ServiceTxnOp{Verb: api.ServiceSet, Node: node.Node, Service: api.AgentService{
			ID: "db-1", Service: "db", Port: 5432, Meta: map[string]string{"role": "primary"},
		}}},
		&api.TxnOp{Check: &api.CheckTxnOp{Verb: api.CheckSet, Check: api.HealthCheck{
			Node: node.Node, CheckID: "db-up", Name: "up", ServiceID: "db-1", Status: api.HealthPassing,
		}}},
	)
	equal(t, "results", len(results), 3)
	equal(t, "service of the check", results[2].Check.ServiceName, "db")
	entries, _, err := client.Health().Service("db", "", true, &api.QueryOptions{Filter: `Service.Meta.role == "primary"`})
	must(t, err)
	equal(t, "instances", len(entries), 1)
	equal(t, "address", entries[0].Node.Address, node.Address)
	equal(t, "port", entries[0].Service.Port, 5432)

	commit(t, client, &api.TxnOp{Node: &api.NodeTxnOp{Verb: api.NodeDelete, Node: node}})
	entries, _, err = client.Health().Service("db", "", false, nil)
	must(t, err)
	equal(t, "instances without the node", len(entries), 0)
}
