package gateway

import (
	"errors"
	"net"
)

// relayedConn marks a connection that qiao-relay has opened for a client in an
// isolated network. The relay is a proxy that tunnels the client's bytes through a
// RocketMQ broker. The connection's remote address is the relay's, so the address
// must not be used to trust the client.
//
// A relay identifies itself only by a preface at the start of the connection. That needs no authentication, because
// being relayed only takes rights away.
type relayedConn struct{ net.Conn }

var (
	errRelayedPlain     = errors.New("a relayed connection needs TLS, as the broker stores it: connect through qiao-relay")
	errRelayedAnonymous = errors.New("relayed clients need credentials: set credentials-file at the server")
	errRelayedProtocol  = errors.New("a relay serves only clients of Seata's protocol over TCP: connect directly")
)

// handshakeRelayed completes the TLS handshake of a connection whose relay preface has been read. A relayed client must
// use Seata's protocol inside TLS.
func (s *Server) handshakeRelayed(nc net.Conn) (wireProtocol, net.Conn, error) {
	spoken, c, err := sniff(nc, s.cfg.FirstBytesTimeout)
	if err != nil {
		return spoken, nil, err
	}
	if spoken != speaksTLS {
		return spoken, nil, errRelayedPlain
	}
	spoken, c, err = s.handshakeTLS(relayedConn{c})
	if err != nil {
		return spoken, c, err
	}
	if spoken != speaksSeata {
		return spoken, c, errRelayedProtocol
	}
	return spoken, c, nil
}

// isRelayed reports whether nc was returned by handshakeRelayed.
func isRelayed(nc net.Conn) (relayed bool) {
	if c := tlsConnOf(nc); c != nil {
		_, relayed = c.NetConn().(relayedConn)
	}
	return relayed
}
