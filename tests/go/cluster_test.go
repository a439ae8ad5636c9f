// Package suite uses a cluster in the production set-up through HashiCorp's Go client, as most programs do.
// `cargo xtask go` runs it.
package suite

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
)

// timeout bounds each wait. Only a failing test reaches it.
const timeout = 90 * time.Second

// The cluster that all tests share. They call only the client agents: near over HTTP, and far over HTTPS.
var (
	servers         []*agent
	near, far       *agent
	managementToken string
)

// agent is a process with its own loopback address and directory.
type agent struct {
	name, dir, host string
	ports           map[string]int
	process         *exec.Cmd
}

func TestMain(m *testing.M) {
	if err := runWithCluster(m); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func runWithCluster(m *testing.M) (err error) {
	if os.Getenv("CONSUL_BINARY") == "" {
		return errors.New("CONSUL_BINARY must name the program; `cargo xtask go` sets it")
	}
	// The client reads variables that may point to a real cluster.
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "CONSUL_") && name != "CONSUL_BINARY" {
			os.Unsetenv(name)
		}
	}
	root, err := os.MkdirTemp("", "consul-go-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(root)
	var agents []*agent
	for _, name := range []string{"s1", "s2", "s3", "near", "far"} {
		agents = append(agents, &agent{name: name, dir: filepath.Join(root, name)})
	}
	servers, near, far = agents[:3], agents[3], agents[4]
	defer func() {
		for _, agent := range agents {
			agent.kill()
			if err != nil {
				agent.printLog()
			}
		}
	}()
	if err := formCluster(agents); err != nil {
		return fmt.Errorf("forming the cluster: %w", err)
	}
	if m.Run() != 0 {
		return errors.New("tests failed; their messages precede the agents' logs")
	}
	return nil
}

// formCluster follows docs/guides/production.md, which brings TLS, gossip encryption, ACLs and history.
func formCluster(agents []*agent) error {
	first := agents[0]
	if err := first.create(map[string]any{"server": true, "init": true}); err != nil {
		return err
	}
	if err := retry(first.readManagementToken); err != nil {
		return err
	}
	admin, err := first.connect(managementToken)
	if err != nil {
		return err
	}
	for _, agent := range agents[1:] {
		isServer := agent != near && agent != far
		var join struct{ Token string }
		if _, err := admin.Raw().Write("/v1/operator/join-token", map[string]bool{"Server": isServer}, &join, nil); err != nil {
			return fmt.Errorf("creating a join token: %w", err)
		}
		if err := agent.create(map[string]any{"server": isServer, "join_token": join.Token}); err != nil {
			return err
		}
	}
	return retry(func() error { return errors.Join(near.checkCluster(), far.checkCluster()) })
}

func (a *agent) readManagementToken() error {
	text, err := os.ReadFile(filepath.Join(a.dir, "data/admin.env"))
	found := regexp.MustCompile(`CONSUL_HTTP_TOKEN='(.+)'`).FindSubmatch(text)
	if found == nil {
		return fmt.Errorf("admin.env has no token: %w", err)
	}
	managementToken = string(found[1])
	return nil
}

// checkCluster fails unless this agent is healthy in the catalog, and the cluster would survive the loss of a server.
func (a *agent) checkCluster() error {
	client, err := a.connect(managementToken)
	if err != nil {
		return err
	}
	health, err := client.Operator().AutopilotServerHealth(nil)
	if err != nil {
		return err
	}
	if !health.Healthy || health.FailureTolerance != 1 {
		return fmt.Errorf("the servers are not ready: %+v", health)
	}
	checks, _, err := client.Health().Node(a.name, nil)
	if err != nil {
		return err
	}
	if len(checks) == 0 || checks.AggregatedStatus() != api.HealthPassing {
		return fmt.Errorf("%s is not healthy in the catalog", a.name)
	}
	return nil
}

// create writes the agent's configuration, and starts it.
func (a *agent) create(settings map[string]any) error {
	// An address of its own keeps other tests from taking its ports while it is down.
	a.host = fmt.Sprintf("127.%d.%d.%d", 1+rand.N(254), rand.N(256), 1+rand.N(254))
	if err := a.choosePorts(); err != nil {
		return err
	}
	settings["node_name"], settings["data_dir"] = a.name, filepath.Join(a.dir, "data")
	settings["bind_addr"], settings["client_addr"], settings["ports"] = a.host, a.host, a.ports
	settings["performance"] = map[string]int{"cores": 8}
	text, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	if err := errors.Join(os.Mkdir(a.dir, 0o700), os.WriteFile(filepath.Join(a.dir, "agent.json"), text, 0o600)); err != nil {
		return err
	}
	return a.start()
}

func (a *agent) choosePorts() error {
	a.ports = map[string]int{}
	for _, name := range []string{"http", "https", "dns", "server", "serf_lan", "serf_wan"} {
		listener, err := net.Listen("tcp", a.host+":0")
		if err != nil {
			return err
		}
		// All stay open until the end, so that they differ.
		defer listener.Close()
		a.ports[name] = listener.Addr().(*net.TCPAddr).Port
	}
	return nil
}

func (a *agent) start() error {
	log, err := os.OpenFile(filepath.Join(a.dir, "agent.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	process := exec.Command(os.Getenv("CONSUL_BINARY"), "agent", "-config-file=agent.json")
	process.Dir, process.Stdout, process.Stderr = a.dir, log, log
	// A panic or the time limit of `go test` runs no deferred call of TestMain.
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := process.Start(); err != nil {
		return err
	}
	a.process = process
	return nil
}

func (a *agent) kill() {
	if a.process != nil {
		a.process.Process.Kill()
		a.process.Wait()
		a.process = nil
	}
}

func (a *agent) printLog() {
	text, _ := os.ReadFile(filepath.Join(a.dir, "agent.log"))
	lines := strings.Split(string(text), "\n")
	fmt.Fprintf(os.Stderr, "-- log of %s --\n%s\n", a.name, strings.Join(lines[max(0, len(lines)-40):], "\n"))
}

func (a *agent) address(port string) string {
	return net.JoinHostPort(a.host, strconv.Itoa(a.ports[port]))
}

func (a *agent) connect(token string) (*api.Client, error) {
	config := &api.Config{Address: a.address("http"), Token: token}
	if a == far {
		config.Address = "https://" + a.address("https")
		config.TLSConfig.CAFile = filepath.Join(a.dir, "data/identity/ca.pem")
	}
	return api.NewClient(config)
}

// client returns a client of this agent that sends the token.
func (a *agent) client(t *testing.T, token string) *api.Client {
	t.Helper()
	client, err := a.connect(token)
	must(t, err)
	return client
}

// newToken returns a token whose only policy has these rules, and the name of the test.
func newToken(t *testing.T, rules string) string {
	t.Helper()
	link := &api.ACLLink{Name: newPolicy(t, rules)}
	token, _, err := near.client(t, managementToken).ACL().TokenCreate(&api.ACLToken{Policies: []*api.ACLLink{link}}, nil)
	must(t, err)
	return token.SecretID
}

func newPolicy(t *testing.T, rules string) string {
	t.Helper()
	_, _, err := near.client(t, managementToken).ACL().PolicyCreate(&api.ACLPolicy{Name: t.Name(), Rules: rules}, nil)
	must(t, err)
	return t.Name()
}

// retry repeats a call until it succeeds, and returns its last error after the timeout.
func retry(call func() error) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for {
		err := call()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(100 * time.Millisecond):
		}
	}
}
