package testenv

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// NacosVariable names the environment variable that makes the tests use Alibaba's Nacos, 2.x or 3.x, instead of rnacos.
// It holds the path of a nacos-server.jar that you provide.
const NacosVariable = "QIAO_TEST_NACOS"

// RnacosVersion is the version of rnacos, a server on crates.io that is compatible with Nacos.
const RnacosVersion = "0.8.8"

// nacosGRPCOffset is the offset of Nacos's gRPC port from its HTTP port.
const nacosGRPCOffset = 1000

// NacosServer is a Nacos server, or a compatible server, that belongs to one test, which may kill it.
type NacosServer struct {
	*Server
	address string
}

// Nacos starts a Nacos-compatible server for this test alone. If password is not empty, the server requires
// authentication as the user "nacos". The server and its data are removed when the test ends, and the server also dies
// with the test process.
//
// The first call compiles rnacos and stores it in the user's cache. That takes up to half an hour, so tests that run in
// CI must not call Nacos.
func Nacos(t testing.TB, password string) *NacosServer {
	t.Helper()
	Integration(t)
	dir, err := os.MkdirTemp("", "qiao-nacos-")
	if err != nil {
		t.Fatal(err)
	}
	s := &NacosServer{newTestServer(t, "Nacos", dir), FreePair(t, nacosGRPCOffset)}
	_, port, err := net.SplitHostPort(s.address)
	if err != nil {
		t.Fatal(err)
	}
	jar := os.Getenv(NacosVariable)
	if jar != "" {
		s.command = nacosCommand(jar, dir, port, password)
	} else {
		s.command, err = rnacosCommand(dir, port, password)
		if err != nil {
			t.Fatal(err)
		}
	}
	s.await = s.awaitReady
	s.start()
	if jar != "" && password != "" {
		// Set the administrator's first password. Try the API of Nacos 3.x, and fall back to the API of Nacos 2.x.
		form := url.Values{"password": {password}}
		code, _, err := s.request(t, http.MethodPost, "v3/auth/user/admin", form)
		if err != nil || code != http.StatusOK {
			s.Do(t, http.MethodPost, "v1/auth/users/admin", form)
		}
	}
	return s
}

// InstallNacos compiles the server for the function Nacos in advance, if necessary. Call it before entering a network
// namespace, in which nothing can be downloaded.
func InstallNacos(t testing.TB) {
	t.Helper()
	if os.Getenv(NacosVariable) != "" {
		return
	}
	if _, err := rnacosProgram(); err != nil {
		t.Fatal(err)
	}
}

func nacosCommand(jar, dir, port, password string) []string {
	command := []string{
		"java", "-Xms256m", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dderby.system.durability=test", "-Ddb.pool.config.connectionTimeout=60000", "-Dnacos.standalone=true", "-Dnacos.home=" + dir,
		"-Dserver.port=" + port, "-Dnacos.server.main.port=" + port, "-Dnacos.deployment.type=server",
		"-Dserver.address=127.0.0.1", "-Dnacos.inetutils.ip-address=127.0.0.1", "-Duser.home=" + dir,
		"-Dnacos.core.auth.system.type=nacos", "-Dnacos.core.auth.server.identity.key=tests", "-Dnacos.core.auth.server.identity.value=tests",
		"-Dnacos.core.auth.plugin.nacos.token.secret.key=VGhpcyBrZXkgaXMgZm9yIHRoZSB0ZXN0cyBvZiBvbmUgbWFjaGluZSBhbG9uZS4=",
	}
	if password != "" {
		command = append(command, "-Dnacos.core.auth.enabled=true")
	}
	return append(command, "-jar", jar)
}

func rnacosCommand(dir, port, password string) ([]string, error) {
	program, err := rnacosProgram()
	if err != nil {
		return nil, err
	}
	command := []string{
		"env", "RNACOS_HTTP_PORT=" + port, "RNACOS_HTTP_CONSOLE_PORT=0", "RNACOS_SDK_HOST=127.0.0.1", "RNACOS_HTTP_WORKERS=1",
		"RNACOS_DATA_DIR=" + filepath.Join(dir, "data"), "RUST_LOG=warn",
		// Otherwise a new instance inherits the metadata of the first instance that had the same address.
		"RNACOS_NAMING_INSTANCE_METADATA_PERSISTENCE_ENABLE=false",
	}
	if password != "" {
		command = append(command, "RNACOS_ENABLE_OPEN_API_AUTH=true", "RNACOS_INIT_ADMIN_USERNAME=nacos", "RNACOS_INIT_ADMIN_PASSWORD="+password)
	}
	return append(command, program), nil
}

// rnacosProgram returns the path of the rnacos executable, and compiles it on first use. Optimization is turned off, because
// compile time matters more here than the server's speed.
func rnacosProgram() (program string, err error) {
	buildEnv := []string{
		"CARGO_PROFILE_RELEASE_OPT_LEVEL=0", "CARGO_PROFILE_RELEASE_LTO=off", "CARGO_PROFILE_RELEASE_DEBUG=false",
		"CARGO_PROFILE_RELEASE_CODEGEN_UNITS=64",
	}
	dir, err := Cached("rnacos", []byte(RnacosVersion), func(dir string) error {
		if _, err := exec.LookPath("cargo"); err != nil {
			return errors.New("rnacos, the server for these tests, is compiled with Rust's cargo, which is missing: see https://rustup.rs")
		}
		cmd := exec.Command("cargo", "install", "rnacos", "--version", RnacosVersion, "--locked", "--root", dir)
		cmd.Env = append(slices.Concat(os.Environ(), buildEnv), "CARGO_TARGET_DIR="+filepath.Join(dir, "target"))
		cmd.Stderr = os.Stderr // the only sign of progress during a build that takes minutes
		return errors.Join(cmd.Run(), os.RemoveAll(filepath.Join(dir, "target")))
	})
	return filepath.Join(dir, "bin", "rnacos"), err
}

// Addr returns the host:port of the server's HTTP API. It stays the same after Kill and Restart.
func (s *NacosServer) Addr() string { return s.address }

// Forget removes the server's data. Call it only after Kill.
func (s *NacosServer) Forget() {
	s.t.Helper()
	if err := os.RemoveAll(filepath.Join(s.dir, "data")); err != nil {
		s.t.Fatal(err)
	}
}

// Do sends a request to Nacos's HTTP API, such as DELETE v1/ns/instance, and returns the response body. It fails the
// test unless the status is 200.
func (s *NacosServer) Do(t testing.TB, method, path string, values url.Values) string {
	t.Helper()
	code, text, err := s.request(t, method, path, values)
	if err != nil || code != http.StatusOK {
		t.Fatalf("%s %s: HTTP status %d: %.500s: %v", method, path, code, text, err)
	}
	return text
}

func (s *NacosServer) request(t testing.TB, method, path string, values url.Values) (code int, text string, err error) {
	request, err := http.NewRequestWithContext(t.Context(), method, "http://"+s.address+"/nacos/"+path+"?"+values.Encode(), nil)
	if err != nil {
		return 0, "", err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return response.StatusCode, strings.TrimSpace(string(body)), err
}

// awaitReady waits until the server accepts clients.
func (s *NacosServer) awaitReady(p *process) error {
	return p.awaitReady(func() (bool, error) {
		code, _, err := s.request(s.t, http.MethodGet, "v1/console/health/readiness", nil)
		if code == http.StatusNotFound || code == http.StatusGone { // Nacos 3.x
			code, _, err = s.request(s.t, http.MethodGet, "v3/admin/core/state/readiness", nil)
		}
		if code == http.StatusOK || code == http.StatusForbidden {
			// With authentication, rnacos rejects this anonymous request, which also shows that it is ready.
			return true, nil
		}
		return false, errors.Join(fmt.Errorf("HTTP status %d", code), err)
	})
}
