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

// authenticatedProgram is a program that a connection has registered for.
type authenticatedProgram struct {
	principal credentials.Principal
	proof     credentials.Proof
}

// clientOrigin is where connections of one application come from.
type clientOrigin struct {
	application string
	from        netip.Addr
}

// certificateOf is what the other end of a connection presented, or nil.
func certificateOf(nc net.Conn) *x509.Certificate {
	if c := secured(nc); c != nil {
		return certs.Presented(c.ConnectionState())
	}
	return nil
}

// identify reports why a registration is refused, or nil. What a connection has presented for an application stays good
// for its further registrations.
func (s *session) identify(r rpc.Request, who *protocol.Identity) error {
	if s.server.cfg.Programs == nil {
		return nil
	}
	p := credentials.Proof{
		Application: who.ApplicationID, Group: who.Group, Certificate: s.certificate, Token: ext.ParseHello(r.Head).Token, Signature: who.ExtraData,
		Addresses: s.server.ownNames(s.from), Proxied: s.server.proxied(s.from), DistrustProxy: s.server.cfg.DistrustLoopback, At: time.Now(),
	}
	if s.relayed {
		p.Signature = "" // it is bound to an address, which all clients of the relay share
	}
	if now := s.known.Load(); now != nil && now.proof.Application == p.Application && p.Token == "" && p.Signature == "" {
		return nil
	}
	return s.server.admitProgram(s, p)
}

// admitProgram notes who a session is, or tells why that is not known.
func (s *Server) admitProgram(ses *session, p credentials.Proof) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.Beside = !ses.relayed && s.beside[clientOrigin{p.Application, ses.from}] > 0
	principal, err := s.cfg.Programs().Identify(p)
	at := clientOrigin{p.Application, ses.from}
	if err != nil {
		maps.DeleteFunc(s.refused, func(_ clientOrigin, r Refused) bool { return r.past() })
		if was, again := s.refused[at]; again || len(s.refused) < maxRefused {
			r := Refused{Application: p.Application, From: ses.from, Why: err, at: p.At}
			if again && was.Why.Error() == err.Error() {
				r.alarm = was.alarm
			}
			s.refused[at] = r
		}
		return err
	}
	delete(s.refused, at)
	if principal.Beside {
		s.warnOfSidecar(ses.from)
	}
	s.note(ses, &authenticatedProgram{principal, p})
	return nil
}

// Refused is a program that is not admitted, whose transactions therefore wait.
type Refused struct {
	Application string
	From        netip.Addr
	Why         error
	at          time.Time
	alarm       coordinator.Alarm
}

const (
	// refusedFor is how long a refusal counts. Clients try again each 5 s (Qiao's) or 10 s (Seata's).
	refusedFor = 30 * time.Second
	// maxRefused caps the refusals that are remembered: whoever can connect causes them.
	maxRefused = 10
)

// shouldLogRefusal reports whether the log is to say now that a program is refused: it tries again every few seconds
// until somebody helps it.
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

func (r *Refused) past() bool { return time.Since(r.at) > refusedFor }

// Refused lists the programs that try to register and are refused.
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

// note replaces what is known of a session. The mutex must be held.
func (s *Server) note(ses *session, is *authenticatedProgram) {
	s.uncount(ses)
	ses.known.Store(is)
	if !is.principal.Beside && !ses.relayed {
		s.beside[clientOrigin{is.proof.Application, ses.from}]++
		ses.counted = true
	}
}

// uncount ends that others are known beside a session. The mutex must be held.
func (s *Server) uncount(ses *session) {
	if !ses.counted {
		return
	}
	ses.counted = false
	at := clientOrigin{ses.known.Load().proof.Application, ses.from}
	if s.beside[at]--; s.beside[at] == 0 {
		delete(s.beside, at)
	}
}

// CheckPrograms closes the connections of programs that are not known any more by what they
// presented. Their clients connect again, and present what is valid now. It is to be called when
// Config.Programs has changed.
func (s *Server) CheckPrograms() {
	s.mu.Lock()
	ended := make(map[*session]error)
	for _, besides := range []bool{false, true} { // those that are known beside another one come last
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

// warnOfSidecar is for a client that is admitted by its address. Refusing a sidecar's by default would cut running
// services off at an upgrade.
func (s *Server) warnOfSidecar(peer netip.Addr) {
	if s.proxied(peer) && !s.cfg.DistrustLoopback && !s.warnedOfSidecar.Swap(true) {
		s.cfg.Logger.Warn("a client is admitted by the address of a sidecar, which every pod of the mesh shares", "address", peer,
			"remedy", "restrict this port in the mesh, or set distrust-loopback")
	}
}

// ownNames are the addresses that a client at one may take for its own: on this machine, those of
// all network cards.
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
