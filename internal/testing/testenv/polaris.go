package testenv

import (
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"go.yaml.in/yaml/v3"
)

// PolarisVersion is the version of Polaris that tests compile.
const PolarisVersion = "v1.18.1"

// Polaris starts a Polaris registry for this test alone, configured to speak the Nacos protocol.
//
// The first call compiles Polaris and stores it in the user's cache. That takes several minutes, so use Polaris only in
// the tests of "make neighbours".
func Polaris(t testing.TB) *NacosServer {
	t.Helper()
	Integration(t)
	programs, err := goProgram("polaris", "github.com/polarismesh/polaris", PolarisVersion, "gopkg.in/yaml.v2=gopkg.in/yaml.v2@v2.2.2")
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "qiao-polaris-")
	if err != nil {
		t.Fatal(err)
	}
	s := &NacosServer{newTestServer(t, "Polaris", dir), FreePair(t, nacosGRPCOffset)}
	releaseConfig := filepath.Join(programs, "source", "release", "conf", "polaris-server.yaml")
	if err := configurePolaris(releaseConfig, filepath.Join(dir, "polaris.yaml"), s.address); err != nil {
		t.Fatal(err)
	}
	// Run Polaris in the subdirectory "data", which Forget removes. The last
	// argument becomes the script's $0.
	s.command = []string{"sh", "-c", `mkdir -p data && cd data && exec "$0" start -c ../polaris.yaml`, filepath.Join(programs, "polaris")}
	s.await = s.awaitPolaris
	s.start()
	return s
}

// configurePolaris writes a copy of the release's configuration to file, changed to serve only the Nacos protocol and
// only on this machine.
func configurePolaris(releaseConfig, file, address string) error {
	text, err := os.ReadFile(releaseConfig)
	if err != nil {
		return err
	}
	var settings map[string]any
	if err := yaml.Unmarshal(text, &settings); err != nil {
		return err
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return err
	}
	portNumber, err := strconv.Atoi(port)
	if err != nil {
		return err
	}
	type section = map[string]any
	settings["apiservers"] = []any{section{"name": "service-nacos", "option": section{"listenIP": host, "listenPort": portNumber, "defaultNamespace": "default"}}}
	settings["store"] = section{"name": "boltdbStore", "option": section{"path": "polaris.bolt"}}
	bootstrap, _ := settings["bootstrap"].(section)
	bootstrap["polaris_service"] = section{"enable_register": false, "self_address": host}
	text, err = yaml.Marshal(settings)
	if err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o600)
}

// awaitPolaris waits until the server accepts clients.
func (s *NacosServer) awaitPolaris(p *process) error {
	return p.awaitReady(func() (bool, error) {
		response, err := http.Get("http://" + s.address + "/nacos/v1/ns/instance/list?serviceName=none")
		if err != nil {
			return false, err
		}
		return true, response.Body.Close()
	})
}
