package gateway

import (
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/server/coordinator"
)

const (
	// maxEarlyRequests is the maximum number of requests that may wait for one connection's registration.
	maxEarlyRequests = 16
	// maxEarlyText is the maximum total size of the lock keys and application data in a waiting request, in bytes.
	maxEarlyText = 64 << 10
)

// earlyRequests buffers the requests that arrive on a connection before the client has registered. seata-go registers
// concurrently with its work, so its first requests can overtake the registration.
type earlyRequests struct {
	requests []rpc.Request
	timer    *time.Timer // the deadline for registering; started by the first request
}

// stopTimer stops the registration timer after the connection has ended. The buffered requests are never handled.
func (e *earlyRequests) stopTimer() {
	if e.timer != nil {
		e.timer.Stop()
	}
}

// bufferEarly buffers a request until its client has registered. The client is disconnected if it does not register
// within Config.RegistrationWait, or exceeds the buffer's limits. Seata's Java server disconnects such a client
// immediately.
func (s *session) bufferEarly(r rpc.Request) {
	e := &s.early
	if len(e.requests) == maxEarlyRequests || !canBuffer(r.Message) {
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

// canBuffer reports whether m is a request that is small enough to be buffered.
func canBuffer(m protocol.Message) bool {
	textSize := 0
	switch m := m.(type) {
	case *protocol.BranchRegister:
		textSize = len(m.LockKey) + len(m.ApplicationData)
	case *protocol.GlobalLockQuery:
		textSize = len(m.LockKey) + len(m.ApplicationData)
	case *protocol.BranchReport:
		textSize = len(m.ApplicationData)
	}
	return textSize <= maxEarlyText && coordinator.IsRequest(m)
}

// handleEarly handles the buffered requests, after the client has registered.
func (s *session) handleEarly() {
	buffered := s.early.requests
	s.early.requests = nil
	for _, r := range buffered {
		s.handle(s.conn, r)
	}
}
