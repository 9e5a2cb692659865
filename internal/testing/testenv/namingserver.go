//go:build unix

package testenv

import (
	"net"
	"os"
	"testing"
)

// NamingServerVariable names the environment variable with the class path of a Seata naming server, from 2.2 on. It is
// in no package registry, so that only who has one can test on it.
const NamingServerVariable = "QIAO_TEST_SEATA_NAMINGSERVER"

// NamingServer is a naming server of one test's own, which the test may kill.
type NamingServer struct {
	*Server
	address string
}

// SeataNamingServer starts a naming server for this test alone, which forgets a dead node within seconds. A machine
// without one skips the test.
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
	s := &NamingServer{own(t, "Seata's naming server", dir), FreeAddress(t)}
	_, port, err := net.SplitHostPort(s.address)
	if err != nil {
		t.Fatal(err)
	}
	s.command = []string{
		"java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Duser.home=" + dir, "-cp", classpath,
		"org.apache.seata.namingserver.NamingserverApplication", "--server.address=127.0.0.1", "--server.port=" + port,
		"--heartbeat.threshold=3000", "--heartbeat.period=500", "--logging.config=", "--logging.file.path=" + dir,
	}
	s.await = answersOK("http://" + s.address + "/naming/v1/health")
	s.start()
	return s
}

// Addr is the host:port of the server. It stays the same after Kill and Restart.
func (s *NamingServer) Addr() string { return s.address }

// Forget does nothing: a naming server keeps nothing when it ends.
func (s *NamingServer) Forget() {}
