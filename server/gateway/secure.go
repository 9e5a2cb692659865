package gateway

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/server/credentials"
)

// TLS says how connections are encrypted.
type TLS struct {
	// Config is the port's; nil is a port without TLS.
	Config *tls.Config
	// Plain are the networks whose clients may speak Seata's protocol without TLS, since
	// Java's clients know none. Everything else needs TLS.
	Plain []netip.Prefix
	// NoPlainProxies excepts from Plain the addresses of proxies on this machine.
	NoPlainProxies bool
	// CheckNode reports why the owner of a certificate that was verified, or of none (nil), is not another node. A nil
	// function takes whoever says so.
	CheckNode func(presented *x509.Certificate) error
}

var (
	errNoTLS = errors.New("it speaks TLS, but this server has no certificate: set tls.cert-file and tls.key-file, or connect without TLS")
	errPlain = errors.New("this server wants TLS: connect with it (client.Config.TLS, https://, or --tls-ca-file of qiao's commands); Seata's clients may do without it if tls.plain-from has their network")
	errNest  = errors.New("it speaks TLS within TLS")
)

// secure completes the handshake of a connection that begins with TLS, and finds out what is
// spoken inside.
func (s *Server) secure(nc net.Conn) (wireProtocol, net.Conn, error) {
	if s.cfg.TLS.Config == nil {
		turnAwayHTTP(nc, errNoTLS) // whatever is no TLS tells the client the same
		return speaksTLS, nil, errNoTLS
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.cfg.FirstBytesTimeout)
	defer cancel()
	c := tls.Server(nc, s.cfg.TLS.Config)
	if err := c.HandshakeContext(ctx); err != nil {
		_ = nc.SetDeadline(time.Now().Add(rejectLinger))
		drain(nc)
		return speaksTLS, nil, fmt.Errorf("the TLS handshake failed: %w", certs.ExplainClient(err))
	}
	what, inner, err := sniff(c, s.cfg.FirstBytesTimeout)
	if err == nil && what == speaksTLS {
		err = errNest
	}
	return what, inner, err
}

// recentFailures keeps a peer that retries several times a second from flooding the log.
type recentFailures struct {
	mu    sync.Mutex
	since time.Time
	seen  map[string]bool
}

// isNew reports whether a peer has this error for the first time in the current minute.
func (r *recentFailures) isNew(peer netip.Addr, err error) bool {
	const maxSeen = 1000
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.since) > time.Minute || len(r.seen) >= maxSeen {
		r.since, r.seen = time.Now(), map[string]bool{}
	}
	key := fmt.Sprintf("%v %.300v", peer, err)
	seen := r.seen[key]
	r.seen[key] = true
	return !seen
}

// admits reports why a connection may not speak what it does, if so.
func (s *Server) admits(what wireProtocol, nc net.Conn) error {
	if s.cfg.TLS.Config == nil {
		return nil
	}
	if secured(nc) == nil {
		from := remoteOf(nc).Addr().Unmap()
		listed := slices.ContainsFunc(s.cfg.TLS.Plain, func(p netip.Prefix) bool { return p.Contains(from) })
		if !listed || what != speaksSeata && what != speaksHTTP2 {
			return errPlain
		}
		if s.cfg.TLS.NoPlainProxies && s.proxied(from) {
			return fmt.Errorf("%w; to admit all clients of the proxy at %s, name that address there", errPlain, from)
		}
		s.warnOfSidecar(from)
		return nil
	}
	if isRelayed(nc) && s.cfg.Programs == nil {
		return errRelayedAnonymous
	}
	if what == speaksNode {
		return s.admitsNode(nc)
	}
	return nil
}

// admitsNode reports why a connection may not be another node's, if so. Where programs need credentials, nobody is a
// node without a certificate: a node speaks for any program.
func (s *Server) admitsNode(nc net.Conn) error {
	c := secured(nc)
	switch {
	case isRelayed(nc):
		return errRelayedProtocol
	case c != nil && s.cfg.TLS.CheckNode != nil:
		return s.cfg.TLS.CheckNode(certs.Presented(c.ConnectionState()))
	case c == nil && s.cfg.TLS.Config != nil, s.cfg.Programs != nil:
		return credentials.ErrNoCertificate
	}
	return nil
}

// secured is the encrypted connection below one that sniff returned, or nil.
func secured(nc net.Conn) *tls.Conn {
	if r, ok := nc.(*peekedConn); ok {
		nc = r.Conn
	}
	c, _ := nc.(*tls.Conn)
	return c
}

// reject tells a client, in what it speaks, why it is not served, and closes the connection.
func (s *Server) reject(what wireProtocol, nc net.Conn, why error) {
	s.logEnd("refused a connection", nc, why)
	switch what {
	case speaksSeata:
		rejectSeata(nc, why)
	default:
		_ = nc.Close()
	}
}

// refusal is the key, in the context of an HTTP connection, of the reason why it is not admitted.
type refusal struct{}

// seataAdmitted is the key of whether the connection's peer may speak Seata's protocol over such a connection.
type seataAdmitted struct{}

// withRefusal is http.Server.ConnContext.
func (s *Server) withRefusal(ctx context.Context, nc net.Conn) context.Context {
	ctx = context.WithValue(ctx, seataAdmitted{}, s.admits(speaksSeata, nc) == nil)
	ctx = context.WithValue(ctx, certificateKey{}, certificateOf(nc))
	return context.WithValue(ctx, refusal{}, s.admits(speaksHTTP, nc))
}

// admitsProbes answers a connection that is not admitted only whether the server works: probes,
// such as those of Kubernetes, have no certificate to present.
func (s *Server) admitsProbes(pages http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		why, refused := r.Context().Value(refusal{}).(error)
		if !refused || slices.Contains([]string{"/live", "/health", "/ready"}, r.URL.Path) || s.isClientLookup(r) {
			pages.ServeHTTP(w, r)
			return
		}
		s.cfg.Logger.Warn("refused a request", "client", r.RemoteAddr, "path", r.URL.Path, "reason", why)
		w.Header().Set("Connection", "close")
		http.Error(w, why.Error(), http.StatusBadRequest)
	})
}

// rejectLinger is how long a refused client has to read the reason.
const rejectLinger = 2 * time.Second

func turnAwayHTTP(nc net.Conn, why error) {
	defer nc.Close()
	if err := nc.SetDeadline(time.Now().Add(rejectLinger)); err != nil {
		return
	}
	text := why.Error() + "\n"
	if _, err := fmt.Fprintf(nc, "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s", len(text), text); err != nil {
		return
	}
	drain(nc)
}

// drain reads what a refused client still sends: closing before that would make the client lose
// the reason.
func drain(nc net.Conn) {
	_ = closeWrite(nc)
	_, _ = io.Copy(io.Discard, io.LimitReader(nc, 1<<20))
}

// rejectSeata answers the registration with which every client begins.
func rejectSeata(nc net.Conn, why error) {
	end := time.AfterFunc(rejectLinger, func() { _ = nc.Close() })
	defer end.Stop()
	conn := rpc.New(nc, rpc.Options{Handler: func(c *rpc.Conn, r rpc.Request) {
		result := protocol.Result{Code: protocol.ResultFailed, Message: why.Error()}
		var answer protocol.Message
		switch r.Message.(type) {
		case *protocol.RegisterTM:
			answer = &protocol.RegisterTMResult{Result: result, Version: protocol.SeataVersion}
		case *protocol.RegisterRM:
			answer = &protocol.RegisterRMResult{Result: result, Version: protocol.SeataVersion}
		default:
			c.Close(why)
			return
		}
		if err := c.Reply(r, answer, welcome(r, 0, why.Error())); err != nil {
			c.Close(err)
		}
	}})
	conn.Wait()
}
