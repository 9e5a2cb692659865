package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/client/rocketmq/internal/tunnel"
	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/internal/loopback"
	"github.com/qiao-tx/qiao/internal/sleep"
)

// This file has both halves of qiao-relay, which tunnels connections through a
// RocketMQ broker when a service cannot reach its coordinator directly. One relay
// runs beside the service and listens on a loopback port. The other runs in the
// coordinators' network and dials them.

const (
	dialTimeout      = 5 * time.Second
	handshakeTimeout = 15 * time.Second
	probeInterval    = time.Second
	// probesPerWarning limits the log: only one in this many failed probes is reported.
	probesPerWarning = 30
)

// acceptListed returns the tunnel's accept function for the relay in the coordinators' network. It dials only the listed
// addresses. Each connection starts with a preface that marks it as relayed, so that the coordinator does not treat the
// client as local.
func acceptListed(coordinators []string, log *slog.Logger) func(string) tunnel.Dialer {
	return func(target string) tunnel.Dialer {
		if !slices.Contains(coordinators, target) {
			log.Warn("refused an address that no --coordinator names", "address", fmt.Sprintf("%.100s", target))
			return nil
		}
		return func(ctx context.Context) (net.Conn, error) {
			conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", target)
			if err != nil {
				log.Warn("cannot connect to a coordinator", "error", err)
				return nil, err
			}
			if _, err := io.WriteString(conn, loopback.RelayPreface); err != nil {
				return nil, errors.Join(err, conn.Close())
			}
			return conn, nil
		}
	}
}

// forwarder implements the relay that runs beside a service. It accepts plain connections on loopback ports, and
// forwards them through the tunnel with TLS. The TLS session ends at the coordinator, so neither the broker nor the
// other relay can read the service's traffic.
type forwarder struct {
	endpoint     *tunnel.Endpoint
	certificates *certs.Source
	log          *slog.Logger
}

// serve forwards the connections of one port to a coordinator until ctx ends.
//
// It closes the port while the coordinator is unreachable. Java's client tries another node at once if its connection
// is refused, but waits for its timeout if the connection is accepted and then dropped.
func (f forwarder) serve(ctx context.Context, l net.Listener, coordinator string) {
	for l != nil {
		f.accept(ctx, l, coordinator)
		l = f.reopen(ctx, l.Addr().String(), coordinator)
	}
}

// accept accepts and forwards connections. When a connection fails on the coordinator's side, accept closes l and
// returns.
func (f forwarder) accept(ctx context.Context, l net.Listener, coordinator string) {
	defer l.Close()
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	defer stop()
	for {
		service, err := l.Accept()
		if err != nil {
			if !errors.Is(err, net.ErrClosed) {
				f.log.Warn("cannot accept a connection", "error", err)
			}
			return
		}
		go func() {
			defer service.Close()
			if err := f.forward(ctx, service, coordinator); err != nil && ctx.Err() == nil {
				_ = l.Close() // Close the port before the service can reconnect.
				f.log.Warn("a connection failed", "coordinator", coordinator, "error", err)
			}
		}()
	}
}

// reopen probes the coordinator until it responds, and then listens on local again. It returns nil if ctx ends first.
func (f forwarder) reopen(ctx context.Context, local, coordinator string) net.Listener {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		l, err := f.listenIfReachable(ctx, local, coordinator)
		if err == nil {
			f.log.Info("forwarding", "from", local, "to", coordinator)
			return l
		}
		if attempt%probesPerWarning == 0 && ctx.Err() == nil {
			f.log.Warn("the port is closed until its coordinator answers", "port", local, "error", err)
		}
		_ = sleep.For(ctx, probeInterval)
	}
	return nil
}

// listenIfReachable probes the coordinator with one connection, and listens on local if the probe succeeds.
func (f forwarder) listenIfReachable(ctx context.Context, local, coordinator string) (net.Listener, error) {
	probe, err := f.dial(ctx, coordinator)
	if err != nil {
		return nil, err
	}
	_ = probe.NetConn().Close()
	return net.Listen("tcp", local)
}

// dial opens a tunnelled connection to the coordinator, and completes the TLS handshake.
func (f forwarder) dial(ctx context.Context, coordinator string) (*tls.Conn, error) {
	stream, err := f.endpoint.Dial(coordinator)
	if err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(coordinator) // The address was validated at startup.
	config := f.certificates.Client(host)
	config.MinVersion = tls.VersionTLS13 // Earlier versions would reveal the certificates to the broker.
	tlsConn := tls.Client(stream, config)
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if err := tlsConn.HandshakeContext(ctx); err != nil {
		_ = stream.Close()
		return nil, fmt.Errorf("%w (check that a relay on this topic has --coordinator %s, and that this server runs with TLS)",
			certs.Explain(err), coordinator)
	}
	return tlsConn, nil
}

// forward copies data between a service's connection and the coordinator until one side closes. It returns nil if the
// service closed the connection, and an error otherwise.
func (f forwarder) forward(ctx context.Context, service net.Conn, coordinator string) error {
	tlsConn, err := f.dial(ctx, coordinator)
	if err != nil {
		return err
	}
	defer tlsConn.NetConn().Close()
	go func() {
		if _, err := io.Copy(tlsConn, service); !errors.Is(err, io.ErrClosedPipe) {
			// The service has ended the connection. ErrClosedPipe would mean that the tunnel's stream ended first.
			_ = tlsConn.NetConn().Close()
		}
	}()
	_, err = io.Copy(service, tlsConn)
	switch {
	case err == nil:
		return errors.New("it ended on the other side: see the logs of the coordinator and its relay")
	case errors.Is(err, io.ErrClosedPipe):
		return nil // The goroutine above has closed the stream, because the service ended the connection.
	default:
		return certs.Explain(err)
	}
}
