package testenv

import (
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// ConsulVersion is the version of Consul that tests compile. It is the last version under an open-source license.
const ConsulVersion = "v1.16.2"

// ConsulServer is a Consul agent in server mode that belongs to one test, which may kill it.
type ConsulServer struct {
	*Server
	address string
}

// Consul starts a Consul server for this test alone. Each of the settings is a fragment of Consul's configuration in
// HCL. If a setting contains cert_file, the server's address serves HTTPS instead of HTTP.
//
// The first call compiles Consul and stores it in the user's cache. That takes several minutes, so use Consul only in
// the tests of "make neighbours".
func Consul(t testing.TB, settings ...string) *ConsulServer {
	t.Helper()
	Integration(t)
	programs, err := goProgram("consul", "github.com/hashicorp/consul", ConsulVersion)
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "qiao-consul-")
	if err != nil {
		t.Fatal(err)
	}
	s := &ConsulServer{newTestServer(t, "Consul", dir), FreeAddress(t)}
	portOf := func(address string) string { return address[strings.LastIndexByte(address, ':')+1:] }
	// Consul serves either HTTP or HTTPS at s.address. The port number -1 disables a listener.
	httpPort, httpsPort := portOf(s.address), "-1"
	if strings.Contains(strings.Join(settings, " "), "cert_file") {
		httpPort, httpsPort = "-1", portOf(s.address)
	}
	s.command = []string{
		filepath.Join(programs, "consul"), "agent", "-server", "-bootstrap-expect=1", "-node=test", "-data-dir=" + filepath.Join(dir, "data"), "-log-level=warn",
		"-bind=127.0.0.1", "-client=127.0.0.1", "-http-port=" + httpPort, "-https-port=" + httpsPort, "-dns-port=-1", "-grpc-port=-1", "-grpc-tls-port=-1",
		"-serf-wan-port=-1", "-serf-lan-port=" + portOf(FreeAddress(t)), "-server-port=" + portOf(FreeAddress(t)),
		"-hcl=disable_update_check = true", "-hcl=performance { raft_multiplier = 1 }", "-hcl=leave_on_terminate = false",
	}
	for _, setting := range settings {
		s.command = append(s.command, "-hcl="+setting)
	}
	s.await = s.awaitReady
	s.start()
	return s
}

// Addr returns the host:port of the server's HTTP API. It stays the same after Kill and Restart.
func (s *ConsulServer) Addr() string { return s.address }

// Forget removes the server's data. Call it only after Kill.
func (s *ConsulServer) Forget() {
	s.t.Helper()
	if err := os.RemoveAll(filepath.Join(s.dir, "data")); err != nil {
		s.t.Fatal(err)
	}
}

// Do sends a request to Consul's HTTP API, such as PUT agent/service/deregister/ID, and returns the response body. It
// fails the test unless the status is 200.
func (s *ConsulServer) Do(t testing.TB, method, path, token, body string) string {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), method, "http://"+s.address+"/v1/"+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("X-Consul-Token", token)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("%s %s: HTTP status %d: %.500s: %v", method, path, response.StatusCode, text, err)
	}
	return string(text)
}

// awaitReady waits until the server has elected itself as the leader, because it rejects all requests until then. For a
// server with TLS, awaitReady can only check that it is listening.
func (s *ConsulServer) awaitReady(p *process) error {
	return p.awaitReady(func() (bool, error) {
		response, err := http.Get("http://" + s.address + "/v1/status/leader")
		if err != nil {
			return false, err
		}
		text, err := io.ReadAll(response.Body)
		err = errors.Join(err, response.Body.Close())
		// Without a leader, the body is the empty JSON string. The error text of a
		// server that requires TLS is longer too, and so counts as ready.
		return err == nil && len(text) > len(`""`), err
	})
}
