package testenv

import (
	_ "embed"
	"net"
	"slices"
	"testing"
)

var (
	//go:embed eureka/pom.xml
	eurekaPOM []byte
	//go:embed eureka/Eureka.java
	eurekaMain []byte
)

// EurekaServer is a Eureka server that belongs to one test, which may kill it.
type EurekaServer struct {
	*Server
	address string
}

// Eureka starts Spring Cloud's Eureka server, configured to evict dead nodes and to show changes immediately. It starts
// slowly, so use it only in the tests of "make neighbours".
func Eureka(t testing.TB) *EurekaServer {
	t.Helper()
	NeedJava(t)
	libraries, err := MavenClasspath(eurekaPOM)
	if err != nil {
		t.Fatal(err)
	}
	jar, err := CompileJava(libraries, map[string][]byte{"Eureka.java": eurekaMain}, "")
	if err != nil {
		t.Fatal(err)
	}
	s := &EurekaServer{newTestServer(t, "Eureka", t.TempDir()), FreeAddress(t)}
	host, port, err := net.SplitHostPort(s.address)
	if err != nil {
		t.Fatal(err)
	}
	s.command = slices.Concat([]string{"java"}, quickStartOptions, []string{
		"-Djava.io.tmpdir=" + s.dir, "-cp", jar + ":" + libraries, "qiao.Eureka", "--server.address=" + host, "--server.port=" + port,
		// The server lists only itself as a peer, so it does not replicate.
		"--eureka.instance.hostname=" + host, "--eureka.client.service-url.defaultZone=" + s.URL(),
		"--eureka.client.register-with-eureka=false", "--eureka.client.fetch-registry=false",
		"--eureka.server.enable-self-preservation=false", "--eureka.server.eviction-interval-timer-in-ms=500",
		"--eureka.server.use-read-only-response-cache=false", "--eureka.server.response-cache-auto-expiration-in-seconds=1",
	})
	s.await = httpOKWaiter(s.URL() + "/apps")
	s.start()
	return s
}

// Address returns the server's host:port. It stays the same after Kill and Restart.
func (s *EurekaServer) Address() string { return s.address }

// URL returns the server's service URL.
func (s *EurekaServer) URL() string { return "http://" + s.address + "/eureka" }

// Forget does nothing, because Eureka has no persistent data.
func (s *EurekaServer) Forget() {}
