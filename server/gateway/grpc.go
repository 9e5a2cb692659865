package gateway

import (
	"crypto/x509"
	"net"

	"github.com/qiao-tx/qiao/protocol/rpc/grpc"
)

// serveGRPC serves a gRPC connection until it ends. Each of its streams becomes a separate session.
func (s *Server) serveGRPC(nc net.Conn) {
	certificate := certificateOf(nc)
	c := grpc.NewCarrier(nc, grpc.Options{Accept: func(stream net.Conn) { s.serveStream(stream, certificate) }, Idle: s.cfg.FirstBytesTimeout})
	s.mu.Lock()
	s.grpcConns[c] = struct{}{}
	if s.stopped {
		c.Close()
	}
	s.mu.Unlock()
	err := c.Serve()
	s.mu.Lock()
	delete(s.grpcConns, c)
	s.mu.Unlock()
	if err != nil {
		s.logEnd("a gRPC connection ended", nc, err)
	}
}

// serveStream serves one gRPC stream. Seata treats a stream like a connection, so each stream counts toward the
// connection limit, in addition to the TCP connection that carries it.
func (s *Server) serveStream(stream net.Conn, certificate *x509.Certificate) {
	if !s.acquireConnSlot(stream) {
		if t, ok := stream.(interface{ CloseCause(error) error }); ok {
			_ = t.CloseCause(errTooManyConnections)
		}
		return
	}
	defer s.connections.release()
	s.serveSeata(stream, "grpc", certificate, false /* onlyNode */)
}
