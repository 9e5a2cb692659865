package gateway

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/internal/loopback"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/credentials"
)

// authenticatedProgram is the application (a "program" in the credentials file) as which a connection has registered.
// The proof is kept so that CheckPrograms can verify it again.
type authenticatedProgram struct {
	principal credentials.Principal
	proof     credentials.Proof
}

// clientOrigin identifies the connections of one application from one IP address.
type clientOrigin struct {
	application string
	from        netip.Addr
}

// certificateOf returns the certificate that the peer of nc presented, or nil.
func certificateOf(nc net.Conn) *x509.Certificate {
	if c := secured(nc); c != nil {
		return certs.Presented(c.ConnectionState())
	}
	return nil
}

// identify authenticates a registration request, and returns an error if it must be refused. Once a connection is
// authenticated for an application, its further registrations for that application need no token or signature.
func (s *session) identify(r rpc.Request, who *protocol.Identity) error {
	if s.server.cfg.Programs == nil {
		return nil
	}
	p := credentials.Proof{
		Application:   who.ApplicationID,
		Group:         who.Group,
		Certificate:   s.certificate,
		Token:         ext.ParseHello(r.Head).Token,
		Signature:     who.ExtraData,
		Addresses:     s.server.ownNames(s.from),
		Proxied:       s.server.proxied(s.from),
		DistrustProxy: s.server.cfg.DistrustLoopback,
		At:            time.Now(),
	}
	if s.relayed {
		p.Signature = "" // A signature is bound to an address, and all clients of a relay share the relay's address.
	}
	current := s.known.Load()
	sameApplication := current != nil && current.proof.Application == p.Application
	if sameApplication && p.Token == "" && p.Signature == "" {
		return nil
	}
	return s.server.admitProgram(s, p)
}

// admitProgram verifies the proof p and records the session's identity. If the proof is invalid, it records the refusal
// for Refused and returns the reason.
//
// A connection without credentials can be admitted "beside" another connection: one of the same application, from the
// same address, that did present credentials. Java's resource managers need this, because they send neither a token nor
// a signature.
func (s *Server) admitProgram(ses *session, p credentials.Proof) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := clientOrigin{p.Application, ses.from}
	p.Beside = !ses.relayed && s.beside[at] > 0
	principal, err := s.cfg.Programs().Identify(p)
	if err != nil {
		s.recordRefusal(at, err, p.At)
		return err
	}
	delete(s.refused, at)
	if principal.Beside {
		s.warnOfSidecar(ses.from)
	}
	s.note(ses, &authenticatedProgram{principal, p})
	return nil
}

// recordRefusal remembers a refused registration, unless maxRefused other recent refusals are already remembered. The
// caller must hold s.mu.
func (s *Server) recordRefusal(client clientOrigin, why error, now time.Time) {
	maps.DeleteFunc(s.refused, func(_ clientOrigin, r Refused) bool { return r.past() })
	previous, repeated := s.refused[client]
	if !repeated && len(s.refused) >= maxRefused {
		return
	}
	r := Refused{Application: client.application, From: client.from, Why: why, at: now}
	if repeated && previous.Why.Error() == why.Error() {
		r.alarm = previous.alarm // The reason is the same, so the rate limit of its log messages continues.
	}
	s.refused[client] = r
}

// Refused describes an application whose registration was refused because of its credentials. Its transactions cannot
// proceed until it is admitted.
type Refused struct {
	Application string
	From        netip.Addr
	// Why is the reason for the latest refusal.
	Why   error
	at    time.Time
	alarm coordinator.Alarm
}

const (
	// refusedFor is how long a refusal counts as recent. Refused clients retry every 5 s (Qiao's) or 10 s (Seata's).
	refusedFor = 30 * time.Second
	// maxRefused is the maximum number of refusals that are remembered. A limit is needed because anyone who can
	// connect can cause them.
	maxRefused = 10
)

// shouldLogRefusal rate-limits the log messages about a refused application, which retries every few seconds until its
// credentials are fixed. It reports whether this refusal should be logged.
func (s *Server) shouldLogRefusal(at clientOrigin) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, known := s.refused[at]
	if !known {
		return true
	}
	rings := r.alarm.Ring(time.Now())
	s.refused[at] = r
	return rings
}

// past reports whether the refusal is too old to be listed.
func (r *Refused) past() bool { return time.Since(r.at) > refusedFor }

// Refused lists the applications whose registration was recently refused, sorted by name and address.
func (s *Server) Refused() (all []Refused) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.refused {
		if !r.past() {
			all = append(all, r)
		}
	}
	slices.SortFunc(all, func(a, b Refused) int {
		return cmp.Or(strings.Compare(a.Application, b.Application), a.From.Compare(b.From))
	})
	return all
}

// setIdentity sets the identity of a session. If the session presented credentials itself and is not relayed,
// setIdentity also counts it in s.vouchers. The caller must hold s.mu.
func (s *Server) note(ses *session, is *authenticatedProgram) {
	s.uncount(ses)
	ses.known.Store(is)
	if !is.principal.Beside && !ses.relayed {
		s.beside[clientOrigin{is.proof.Application, ses.from}]++
		ses.counted = true
	}
}

// stopVouching removes a session from s.vouchers, so that it no longer vouches for other connections from its address.
// The caller must hold s.mu.
func (s *Server) uncount(ses *session) {
	if !ses.counted {
		return
	}
	ses.counted = false
	at := clientOrigin{ses.known.Load().proof.Application, ses.from}
	s.beside[at]--
	if s.beside[at] == 0 {
		delete(s.beside, at)
	}
}

// CheckPrograms verifies the credentials of all sessions again, and closes the sessions whose credentials are no longer
// valid. Their clients then reconnect with their current credentials. Call it whenever the result of Config.Programs
// has changed.
func (s *Server) CheckPrograms() {
	s.mu.Lock()
	ended := make(map[*session]error)
	// Sessions that were admitted beside another session depend on it, so check them in a second pass.
	for _, besides := range []bool{false, true} {
		for ses := range s.sessions {
			is := ses.known.Load()
			if is == nil || is.principal.Beside != besides {
				continue
			}
			p := is.proof
			p.Beside = besides && s.beside[clientOrigin{p.Application, ses.from}] > 0
			principal, err := s.cfg.Programs().Identify(p)
			if err != nil {
				s.uncount(ses)
				ended[ses] = err
				continue
			}
			s.note(ses, &authenticatedProgram{principal, p})
		}
	}
	s.mu.Unlock()
	for ses, why := range ended {
		ses.conn.Close(fmt.Errorf("%w: %w", errRevoked, why))
	}
}

// proxied reports whether a peer is a proxy on this machine.
func (s *Server) proxied(peer netip.Addr) bool { return loopback.Proxied(peer, s.cfg.DistrustLoopback) }

// warnOfSidecar is called when a client is admitted because of its address. It logs a warning, once, if that is the
// address of a service mesh's sidecar proxy, which all clients in the mesh share. Such clients are not refused by
// default, because an upgrade would then cut off running services.
func (s *Server) warnOfSidecar(peer netip.Addr) {
	if s.proxied(peer) && !s.cfg.DistrustLoopback && !s.warnedOfSidecar.Swap(true) {
		s.cfg.Logger.Warn("a client is admitted by the address of a sidecar, which every pod of the mesh shares", "address", peer,
			"remedy", "restrict this port in the mesh, or set distrust-loopback")
	}
}

// ownNames returns the addresses that a client that connects from the address from may consider its own, for checking
// its signature. For a client on this machine, these include the addresses of all network interfaces.
func (s *Server) ownNames(from netip.Addr) []string {
	names := []string{from.String()}
	if !from.IsLoopback() {
		return names
	}
	cards, err := net.InterfaceAddrs()
	if err != nil {
		return names
	}
	for _, card := range cards {
		if network, ok := card.(*net.IPNet); ok {
			names = append(names, network.IP.String())
		}
	}
	return names
}
