package client

import (
	"context"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// A load balancer's address stands for several nodes. If the connected node freezes, a second connection may reach
// another node long before the first connection times out. It may also reach the frozen node again, whose machine still
// accepts connections. So the client uses a second connection only after it has answered a heartbeat.

const (
	// probeTimeout is how long a second connection has to answer, unless the link is slow.
	probeTimeout = 750 * time.Millisecond
	probePause   = 50 * time.Millisecond
	// thawGrace is how long the first connection may stay silent after the second has answered. A node that has only paused
	// answers both, but a connection notices that only at its next tick.
	thawGrace = 450 * time.Millisecond
)

// dialer opens the successive connections to one address. Only the goroutine of keepConnected uses it.
type dialer struct {
	c       *Client
	address string
	// probed is a connection that has answered, and waits to be used.
	probed net.Conn
	// silentAt is when a connection was last given up because of its silence.
	silentAt time.Time
	// setup is how long the latest connection took to dial and register.
	setup time.Duration
}

// recentlySilent reports whether the address probably still leads to a frozen node.
func (d *dialer) recentlySilent() bool { return time.Since(d.silentAt) < readIdle }

// next returns a new connection.
func (d *dialer) next(ctx context.Context) (nc net.Conn, err error) {
	nc, d.probed = d.probed, nil
	switch {
	case nc != nil:
		return nc, nil
	case d.recentlySilent():
		return d.probe(ctx)
	}
	return d.c.dial(ctx, d.address)
}

func (d *dialer) close() {
	if d.probed != nil {
		_ = d.probed.Close()
	}
}

// probe opens a connection, and returns it if it answers a heartbeat in time.
func (d *dialer) probe(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, max(probeTimeout, 2*d.setup))
	defer cancel()
	nc, err := d.c.dial(ctx, d.address)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = nc.Close() })
	heartbeat, _ := frame.Append(nil, &frame.Frame{Version: frame.V1, MessageType: frame.HeartbeatRequest, Codec: rpc.CodecSeata}) // It is valid.
	_, err = nc.Write(heartbeat)
	if err == nil {
		_, err = io.ReadFull(nc, heartbeat) // The response has the same length.
	}
	if !stop() || err != nil {
		_ = nc.Close()
		return nil, fmt.Errorf("%s does not answer a heartbeat", d.address)
	}
	return nc, nil
}

// watch waits until l's connection or ctx ends. It returns earlier, with a connection in d.probed, if l is silent, no other
// link can take its requests, and a second connection answers.
func (d *dialer) watch(ctx context.Context, l *link) error {
	for {
		select {
		case <-l.conn.Done():
			if l.unresponsive() {
				d.silentAt = time.Now()
			}
			return l.conn.Err()
		case <-ctx.Done():
			flush(l.conn) // Send the remaining responses to phase-two requests.
			return ErrClosed
		case <-l.conn.Silent():
		}
		if hasAlternative, _ := d.c.pool.hasAlternative(l); !hasAlternative && d.replaces(ctx, l) {
			return errUnresponsive
		}
		sleepUnless(ctx, probePause, l.conn.Done())
	}
}

// replaces reports whether a second connection answers while l stays silent. It leaves that connection in d.probed.
func (d *dialer) replaces(ctx context.Context, l *link) bool {
	if !l.unresponsive() || l.conn.MayBeSending() || d.recentlySilent() {
		return false
	}
	nc, err := d.probe(ctx)
	if err != nil {
		return false
	}
	sleepUnless(ctx, thawGrace, l.conn.Done())
	if !l.unresponsive() || ctx.Err() != nil {
		_ = nc.Close()
		return false
	}
	d.probed = nc
	d.silentAt = time.Now()
	return true
}
