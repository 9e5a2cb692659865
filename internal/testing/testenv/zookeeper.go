package testenv

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// ZooKeeperServer is a ZooKeeper server that belongs to one test, which may kill it.
type ZooKeeperServer struct {
	*Server
	port int
}

// ZooKeeper starts a single-node ZooKeeper for this test alone. The lines are added to its configuration file.
//
// The server and its data are removed when the test ends, and the server also dies
// with the test process. If ZooKeeper is not installed, the test is skipped, or
// fails in CI (see Missing).
func ZooKeeper(t testing.TB, lines ...string) *ZooKeeperServer {
	t.Helper()
	Integration(t)
	const jar = "/usr/share/java/zookeeper.jar"
	if _, err := os.Stat(jar); err != nil {
		Missing(t, "ZooKeeper", "apt-get install libzookeeper-java")
	}
	dir, err := os.MkdirTemp("", "qiao-zookeeper-")
	if err != nil {
		t.Fatal(err)
	}
	s := &ZooKeeperServer{newTestServer(t, "ZooKeeper", dir), freePort(t)}
	config := filepath.Join(dir, "zoo.cfg")
	// Session timeouts may range from 2 ticks to a minute.
	text := fmt.Sprintf("dataDir=%s/data\nclientPort=%d\nclientPortAddress=127.0.0.1\ntickTime=500\nmaxSessionTimeout=60000\nadmin.enableServer=false\n4lw.commands.whitelist=*\n", dir, s.port)
	if err := os.WriteFile(config, []byte(text+strings.Join(lines, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}
	classpath := jar
	for _, library := range []string{"zookeeper-jute", "slf4j-api", "slf4j-nop", "netty-all", "netty-codec", "metrics-core", "snappy-java", "commons-cli"} {
		classpath += ":/usr/share/java/" + library + ".jar"
	}
	s.command = Java(classpath, "org.apache.zookeeper.server.quorum.QuorumPeerMain", config).Args
	s.await = s.awaitReady
	// If the JVM is to write a class archive, let it exit normally instead of killing it (see KeepsClasses).
	t.Cleanup(func() {
		if s.cmd != nil && KeepsClasses(s.cmd) {
			_ = s.cmd.Process.Signal(syscall.SIGTERM) // fails only if the process has already ended
			_ = s.cmd.Wait()
			s.cmd = nil
		}
	})
	s.start()
	return s
}

// ZooKeeperTLS starts a ZooKeeper server with the certificate NAME.crt from the given CA, and returns its TLS address.
// Clients must also present a certificate from that CA.
func ZooKeeperTLS(t testing.TB, a *Authority, name string) (address string) {
	t.Helper()
	Integration(t)
	address = FreeAddress(t)
	_, port, _ := net.SplitHostPort(address)
	ZooKeeper(t, "secureClientPort="+port, "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
		"ssl.keyStore.location="+a.writeJavaPEM(name), "ssl.keyStore.type=PEM", "ssl.trustStore.location="+a.Path("ca.crt"), "ssl.trustStore.type=PEM")
	return address
}

// Addr returns the server's host:port. It stays the same after Kill and Restart.
func (s *ZooKeeperServer) Addr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(s.port)) }

// Forget removes the server's data. Call it only after Kill.
func (s *ZooKeeperServer) Forget() {
	s.t.Helper()
	if err := os.RemoveAll(filepath.Join(s.dir, "data")); err != nil {
		s.t.Fatal(err)
	}
}

// awaitReady waits until the server responds. It checks the data directory, to make sure that a different ZooKeeper server
// has not taken the port.
func (s *ZooKeeperServer) awaitReady(p *process) error {
	return p.awaitReady(func() (bool, error) {
		text, err := s.sendCommand("conf")
		if err != nil || !strings.Contains(text, "dataDir=") {
			return false, errors.Join(fmt.Errorf("it answers %q", text), err)
		}
		if !strings.Contains(text, s.dir) {
			return true, fmt.Errorf("the ZooKeeper on %s is another's", s.Addr()) // true ends the wait, which cannot fix this
		}
		return true, nil
	})
}

// sendCommand sends one of ZooKeeper's four-letter commands, and returns the response.
func (s *ZooKeeperServer) sendCommand(command string) (string, error) {
	conn, err := net.DialTimeout("tcp", s.Addr(), 5*time.Second)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
		return "", err
	}
	if _, err := io.WriteString(conn, command); err != nil {
		return "", err
	}
	text, err := io.ReadAll(conn)
	return string(text), err
}
