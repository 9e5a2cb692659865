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

// members are the servers, one after the other. They keep their names, by which TLS knows them and which
// may lead to another address tomorrow; the library's own list has addresses.
type members struct {
	mu      sync.Mutex
	servers []string
	next    int
	tried   int // since the last pause
	reached bool
}

func (m *members) Init(servers []string) error {
	m.servers = servers
	return nil
}

func (m *members) Len() int { return len(m.servers) }

// Next returns a server, and whether all have been tried, so that it is time for a pause.
func (m *members) Next() (server string, all bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if all = m.tried == len(m.servers); all {
		m.tried = 0
	}
	server = m.servers[m.next]
	m.next = (m.next + 1) % len(m.servers)
	m.tried++
	return server, all
}

func (m *members) Connected() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reached = true
}

// joined reports whether there has been a session with one of them.
func (m *members) joined() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reached
}

// dialer connects to a server, with TLS if it is configured. The library does not tell why a connection
// fails, so the dialer keeps the reason.
type dialer struct {
	tls *tls.Config

	mu        sync.Mutex
	lastError error
}

// errOnce reports a connection that was lost, and is not made again.
var errOnce = errors.New("the connection to ZooKeeper was lost")

// once returns a way to connect until there is a session, and never again. The library would resume the session and
// ask for its watches as of the last answer that it has read. If another request is answered first, ZooKeeper says
// nothing of the changes while there was no connection (go-zookeeper/zk, pull request 35). A new session has new watches.
func (d *dialer) once(hosts *members) zk.Dialer {
	return func(network, address string, timeout time.Duration) (net.Conn, error) {
		if hosts.joined() {
			return nil, errOnce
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
		d.note(err)
		return nil, err
	}
	return connection{conn, d}, nil
}

func (d *dialer) note(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastError = err
}

// explain adds to an error why there is no connection.
func (d *dialer) explain(err error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lastError == nil {
		return err
	}
	return fmt.Errorf("%w: %w", err, d.lastError)
}

// connection tells the dialer what becomes of it: a server may refuse a certificate when the handshake is
// complete for the client.
type connection struct {
	net.Conn
	dialer *dialer
}

func (c connection) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if !errors.Is(err, net.ErrClosed) {
		c.dialer.note(err)
	}
	return n, err
}
