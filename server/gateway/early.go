package gateway

import (
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/server/coordinator"
)

const (
	// maxEarly caps the requests that wait for the registration of one connection.
	maxEarly = 16
	// maxEarlyText caps the bytes of lock keys and data in one of them.
	maxEarlyText = 64 << 10
)

// earlyRequests are the requests that came before any registration, as the first ones of a
// seata-go client may: it registers beside its work.
type earlyRequests struct {
	requests []rpc.Request
	timer    *time.Timer // since the first of them
}

// end gives up what still waits. The connection has ended.
func (e *earlyRequests) end() {
	if e.timer != nil {
		e.timer.Stop()
	}
}

// keepEarly keeps a request until its client has registered. A client that does not do
// so in time is disconnected, as Java's server does at once.
func (s *session) keepEarly(r rpc.Request) {
	e := &s.early
	if len(e.requests) == maxEarly || !isShort(r.Message) {
		s.refuse(errUnregistered, r.Message)
		return
	}
	e.requests = append(e.requests, r)
	if e.timer == nil {
		e.timer = time.AfterFunc(s.server.cfg.RegistrationWait, func() {
			if s.channel.Identity() == nil {
				s.refuse(errUnregistered, r.Message)
			}
		})
	}
}

// isShort reports whether a message is a request that may be kept.
func isShort(m protocol.Message) bool {
	text := 0
	switch m := m.(type) {
	case *protocol.BranchRegister:
		text = len(m.LockKey) + len(m.ApplicationData)
	case *protocol.GlobalLockQuery:
		text = len(m.LockKey) + len(m.ApplicationData)
	case *protocol.BranchReport:
		text = len(m.ApplicationData)
	}
	return text <= maxEarlyText && coordinator.IsRequest(m)
}

// handleEarly carries out what came before the registration.
func (s *session) handleEarly() {
	kept := s.early.requests
	s.early.requests = nil
	for _, r := range kept {
		s.handle(s.conn, r)
	}
}
