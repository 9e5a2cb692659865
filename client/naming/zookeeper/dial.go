package zookeeper

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
)

// hostProvider is a zk.HostProvider that offers the servers in round-robin order. The library's default provider
// resolves host names to IP addresses once. hostProvider keeps the names, because TLS verifies them, and because a name
// may later resolve to another address.
type hostProvider struct {
	mu      sync.Mutex
	servers []string
	next    int
	tried   int // tried counts the attempts since the last pause.
	// sessionEstablished is true once a session has been established.
	sessionEstablished bool
}

func (m *hostProvider) Init(servers []string) error {
	m.servers = servers
	return nil
}

func (m *hostProvider) Len() int { return len(m.servers) }

// Next returns the next server to try. allTried is true when every server has been tried, which makes the library
// pause.
func (m *hostProvider) Next() (server string, allTried bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	allTried = m.tried == len(m.servers)
	if allTried {
		m.tried = 0
	}
	server = m.servers[m.next]
	m.next = (m.next + 1) % len(m.servers)
	m.tried++
	return server, allTried
}

// Connected implements zk.HostProvider. The library calls it when it has established a session.
func (m *hostProvider) Connected() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sessionEstablished = true
}

// hadSession reports whether a session has ever been established.
func (m *hostProvider) hadSession() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.sessionEstablished
}

// dialer connects to a server, with TLS if it is configured. It records the last connection error, because the library
// does not report why a connection failed.
type dialer struct {
	tls *tls.Config

	mu        sync.Mutex
	lastError error
}

// errNoReconnect is returned when the library tries to reconnect after losing a session's connection. See
// dialer.withoutReconnect.
var errNoReconnect = errors.New("the connection to ZooKeeper was lost")

// withoutReconnect returns a zk.Dialer that works until a session has been established, and refuses to reconnect after that. The
// Registry then opens a new session, with new watches.
//
// This avoids a bug in the library (go-zookeeper/zk, pull request 35). After reconnecting, it resumes the session and
// restores its watches as of the last response that it has read. If the response to another request arrives first,
// ZooKeeper never reports the changes that happened during the disconnection.
func (d *dialer) withoutReconnect(hosts *hostProvider) zk.Dialer {
	return func(network, address string, timeout time.Duration) (net.Conn, error) {
		if hosts.hadSession() {
			return nil, errNoReconnect
		}
		return d.dial(network, address, timeout)
	}
}

func (d *dialer) dial(network, address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	connect := new(net.Dialer).DialContext
	if d.tls != nil {
		connect = (&tls.Dialer{Config: d.tls}).DialContext
	}
	conn, err := connect(ctx, network, address)
	if err != nil {
		d.setLastError(err)
		return nil, err
	}
	return errorRecordingConn{conn, d}, nil
}

func (d *dialer) setLastError(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastError = err
}

// explain adds the last connection error, if there is one, to err.
func (d *dialer) explain(err error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lastError == nil {
		return err
	}
	return fmt.Errorf("%w: %w", err, d.lastError)
}

// errorRecordingConn is a net.Conn that records the result of each read in its dialer. This is needed because a server may
// reject the client's certificate after the client considers the TLS handshake complete.
type errorRecordingConn struct {
	net.Conn
	dialer *dialer
}

func (c errorRecordingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if !errors.Is(err, net.ErrClosed) {
		c.dialer.setLastError(err)
	}
	return n, err
}
