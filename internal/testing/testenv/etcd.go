package testenv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
)

// EtcdServer is an etcd server that belongs to one test, which may kill it.
type EtcdServer struct {
	t        testing.TB
	program  string
	dir      string
	options  []string
	port     int
	peerPort int // the port for connections from other etcd members
	cmd      *exec.Cmd
	ended    chan struct{} // closed when cmd has ended
}

// Etcd starts a single-node etcd server for this test alone. The options are added to etcd's command line.
//
// The server and its data are removed when the test ends, and the server also dies
// with the test process. Its log is shown if the test fails. If etcd is not
// installed, the test is skipped, or fails in CI (see Missing).
func Etcd(t testing.TB, options ...string) *EtcdServer {
	t.Helper()
	s := ReserveEtcd(t, options...)
	s.Start()
	return s
}

// ReserveEtcd is like Etcd, but only allocates the ports and the directory. Call Start to start the server.
func ReserveEtcd(t testing.TB, options ...string) *EtcdServer {
	t.Helper()
	Integration(t)
	program, err := findProgram("etcd")
	if errors.Is(err, errNotInstalled) {
		Missing(t, "etcd", "apt-get install etcd-server")
	}
	if err != nil {
		t.Fatal(err)
	}
	s := &EtcdServer{t: t, program: program, dir: t.TempDir(), options: options}
	s.port = freePort(t)
	s.peerPort = freePort(t)
	t.Cleanup(func() {
		s.Kill()
		if t.Failed() {
			log, _ := os.ReadFile(s.logName())
			t.Logf("log of etcd:\n%s", tail(log, 5000))
		}
	})
	return s
}

// Endpoint returns the server's URL. It stays the same after Kill and Start.
func (s *EtcdServer) Endpoint() string { return s.scheme() + "://" + s.address() }

func (s *EtcdServer) address() string { return net.JoinHostPort("127.0.0.1", fmt.Sprint(s.port)) }

func (s *EtcdServer) scheme() string {
	for _, option := range s.options {
		if strings.HasPrefix(option, "--cert-file") {
			return "https"
		}
	}
	return "http"
}

// Kill ends the server with kill -9. It must not be called concurrently with Start.
func (s *EtcdServer) Kill() {
	if s.cmd == nil {
		return
	}
	_ = s.cmd.Process.Kill() // fails only if the process has already ended
	<-s.ended
	s.cmd = nil
}

// Forget removes the data of a killed server.
func (s *EtcdServer) Forget() {
	s.t.Helper()
	if err := os.RemoveAll(filepath.Join(s.dir, "data")); err != nil {
		s.t.Fatal(err)
	}
}

// Freeze suspends the server's process. To clients this looks like a machine that has lost power: their connections
// stay open, but nothing responds. Thaw resumes the process.
func (s *EtcdServer) Freeze() {
	s.t.Helper()
	if err := StopProcess(s.cmd.Process.Pid); err != nil {
		s.t.Fatal(err)
	}
}

// Thaw undoes Freeze.
func (s *EtcdServer) Thaw() {
	s.t.Helper()
	if err := resume(s.cmd.Process.Pid); err != nil {
		s.t.Fatal(err)
	}
}

// Start starts the server with its existing port and data, and waits until it is ready.
func (s *EtcdServer) Start() {
	s.t.Helper()
	peerURL := fmt.Sprintf("http://127.0.0.1:%d", s.peerPort)
	log, err := os.OpenFile(s.logName(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		s.t.Fatal(err)
	}
	defer log.Close()
	logOffset, err := log.Seek(0, io.SeekEnd)
	if err != nil {
		s.t.Fatal(err)
	}

	cmd := exec.Command(s.program, append([]string{
		"--name=qiao", "--data-dir=" + filepath.Join(s.dir, "data"),
		"--listen-client-urls=" + s.Endpoint(), "--advertise-client-urls=" + s.Endpoint(),
		"--listen-peer-urls=" + peerURL, "--initial-advertise-peer-urls=" + peerURL, "--initial-cluster=qiao=" + peerURL,
		"--heartbeat-interval=20", "--election-timeout=200",
		"--bcrypt-cost=4", // etcd allows a request 5 s, too little to hash a password at the default cost on a busy machine
	}, s.options...)...)
	if runtime.GOARCH != "amd64" {
		cmd.Env = append(os.Environ(), "ETCD_UNSUPPORTED_ARCH="+runtime.GOARCH) // etcd 3.4 requires this
	}
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = diesWithParent()
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}

	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait() // the log shows why it ended
		close(ended)
	}()
	s.cmd = cmd
	s.ended = ended
	if err := s.awaitReady(logOffset); err != nil {
		text, _ := os.ReadFile(s.logName())
		s.t.Fatalf("start etcd: %v\n%s", err, tail(text, 4000))
	}
}

// awaitReady waits until the server logs that it is ready to serve clients. It ignores the log up to logOffset, because
// that part is from earlier runs. etcd logs that line only after it has bound the port and elected itself.
func (s *EtcdServer) awaitReady(logOffset int64) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), StartTimeout)
	defer cancel()
	for {
		log, err := os.ReadFile(s.logName())
		if err != nil {
			return err
		}
		if bytes.Contains(log[logOffset:], []byte("ready to serve client requests")) {
			return nil
		}
		select {
		case <-s.ended:
			return errors.New("it ended at once")
		case <-ctx.Done():
			return fmt.Errorf("not ready within %s", StartTimeout)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func (s *EtcdServer) logName() string { return filepath.Join(s.dir, "log") }
