package gateway

import (
	"sync/atomic"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// A client of seata-go can have several connections, after the server went away twice in a moment. It answers a
// phase-two request on any of them.

const (
	// firstOrderID keeps the ids of phase-two requests far from those of a client's own requests: see
	// rpc.Options.IDsAfter.
	firstOrderID = 1 << 30
	// ordersApart is how far apart the ids of two connections begin, so that an answer tells its phase-two request.
	ordersApart = 1 << 20
)

// ranges gives each connection ids of its own. They come again after a thousand connections.
type ranges struct{ given atomic.Uint32 }

func (r *ranges) next() int32 {
	return firstOrderID + int32((r.given.Add(1)-1)%(firstOrderID/ordersApart))*ordersApart
}

// stray gives an answer that no phase-two request of this connection waits for to that connection of the same client
// whose request it answers.
func (s *session) stray(id int32, r rpc.Response) {
	<-s.ready
	switch r.Message.(type) {
	case *protocol.BranchCommitResult, *protocol.BranchRollbackResult:
	default:
		return
	}
	me := s.channel.Identity()
	if me == nil || me.Qiao {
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
		if its := other.channel.Identity(); its != nil && its.ApplicationID == me.ApplicationID && other.conn.Resolve(id, r) {
			return
		}
	}
}
