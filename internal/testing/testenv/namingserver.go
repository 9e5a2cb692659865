package testenv

import (
	"net"
	"os"
	"testing"
)

// NamingServerVariable names the environment variable that holds the class path of a Seata naming server, version 2.2
// or later. No package registry offers this server, so its tests run only if the developer provides it.
const NamingServerVariable = "QIAO_TEST_SEATA_NAMINGSERVER"

// NamingServer is a Seata naming server that belongs to one test, which may kill it.
type NamingServer struct {
	*Server
	address string
}

// SeataNamingServer starts a naming server for this test alone, configured to remove
// a dead node within seconds. If NamingServerVariable is not set, the test is
// skipped, or fails in CI (see Missing).
func SeataNamingServer(t testing.TB) *NamingServer {
	t.Helper()
	Integration(t)
	classpath := os.Getenv(NamingServerVariable)
	if classpath == "" {
		Missing(t, "Seata's naming server", "download Seata's release, or build it, and name its class path in "+NamingServerVariable)
	}
	dir, err := os.MkdirTemp("", "qiao-namingserver-")
	if err != nil {
		t.Fatal(err)
	}
	s := &NamingServer{newTestServer(t, "Seata's naming server", dir), FreeAddress(t)}
	_, port, err := net.SplitHostPort(s.address)
	if err != nil {
		t.Fatal(err)
	}
	s.command = []string{
		"java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Duser.home=" + dir, "-cp", classpath,
		"org.apache.seata.namingserver.NamingserverApplication", "--server.address=127.0.0.1", "--server.port=" + port,
		"--heartbeat.threshold=3000", "--heartbeat.period=500", "--logging.config=", "--logging.file.path=" + dir,
	}
	s.await = httpOKWaiter("http://" + s.address + "/naming/v1/health")
	s.start()
	return s
}

// Addr returns the host:port of the server. It stays the same after Kill and Restart.
func (s *NamingServer) Addr() string { return s.address }

// Forget does nothing, because a naming server has no persistent data.
func (s *NamingServer) Forget() {}
