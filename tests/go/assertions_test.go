package suite

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s: got %#v, want %#v", what, got, want)
	}
}

// refused asserts that the client has made an error of a response with this status and text.
func refused(t *testing.T, err error, status int, text string) {
	t.Helper()
	var response api.StatusError
	if !errors.As(err, &response) || response.Code != status || !strings.Contains(response.Body, text) {
		t.Fatalf("got the error %v, want status %d with %q", err, status, text)
	}
}

// receive waits for the next value of a channel, or for its end.
func receive[T any](t *testing.T, what string, channel <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-channel:
	case <-time.After(timeout):
		t.Fatalf("timed out waiting for %s", what)
	}
	return value
}

func put(t *testing.T, client *api.Client, key, value string) {
	t.Helper()
	_, err := client.KV().Put(&api.KVPair{Key: key, Value: []byte(value)}, nil)
	must(t, err)
}

// stored returns the values of the keys with this prefix.
func stored(t *testing.T, client *api.Client, prefix string) map[string]string {
	t.Helper()
	pairs, _, err := client.KV().List(prefix, &api.QueryOptions{RequireConsistent: true})
	must(t, err)
	return values(pairs)
}

func values(pairs api.KVPairs) map[string]string {
	all := map[string]string{}
	for _, pair := range pairs {
		all[pair.Key] = string(pair.Value)
	}
	return all
}
