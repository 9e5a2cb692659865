package gateway

import (
	"sync/atomic"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// A seata-go client can end up with several connections, if it loses the server twice in quick succession. It may then
// send the response to a phase-two request on any of them. This file routes such "stray" responses to the right
// connection. Identifiers call a phase-two request an "order".

const (
	// firstOrderID keeps the message ids of phase-two requests far from the ids of a client's own requests. See
	// rpc.Options.IDsAfter.
	firstOrderID = 1 << 30
	// idRangeSize is the distance between the first ids of two connections, so that the id of a response identifies its
	// request across connections.
	idRangeSize = 1 << 20
)

// messageIDRanges assigns each connection a separate range of message ids. The ranges are reused after 1,024
// connections.
type messageIDRanges struct{ assigned atomic.Uint32 }

// next returns the start of the range for a new connection.
func (r *messageIDRanges) next() int32 {
	const rangeCount = firstOrderID / idRangeSize
	index := (r.assigned.Add(1) - 1) % rangeCount
	return firstOrderID + int32(index)*idRangeSize
}

// routeStray handles a response for which no request is pending on this connection. If it is a phase-two response,
// routeStray offers it to the other connections of the same application and address, until one of them has a pending
// request with that id.
func (s *session) routeStray(id int32, r rpc.Response) {
	<-s.ready
	switch r.Message.(type) {
	case *protocol.BranchCommitResult, *protocol.BranchRollbackResult:
	default:
		return
	}
	identity := s.channel.Identity()
	if identity == nil || identity.Qiao {
		return
	}
	var others []*session
	s.server.mu.Lock()
	for other := range s.server.sessions {
		if other != s && other.from == s.from {
			others = append(others, other)
		}
	}
	s.server.mu.Unlock()
	for _, other := range others {
		otherIdentity := other.channel.Identity()
		if otherIdentity == nil || otherIdentity.ApplicationID != identity.ApplicationID {
			continue
		}
		if other.conn.Resolve(id, r) {
			return
		}
	}
}
