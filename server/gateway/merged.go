package gateway

import (
	"sync/atomic"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/server/peers"
)

// Versions from which Seata's clients accept other forms of response to a merged request. See session.handleMerged.
var (
	versionBatch  = peers.NewVersion(1, 5, 0)
	versionSingle = peers.NewVersion(2, 3, 0)
)

// handleMerged handles a merged request, a frame in which a Seata client has batched several requests. The requests run
// concurrently. The form of the responses depends on the client's version:
//   - From 2.3.0, each request gets a separate response.
//   - From 1.5.0, if Config.BatchResponses is set, each request gets a separate BatchResult.
//   - Otherwise one MergedResult carries all responses, in the order of the requests.
func (s *session) handleMerged(id *peers.Identity, r rpc.Request, m *protocol.Merged) {
	single := id.Version >= versionSingle
	batch := id.Version >= versionBatch && s.server.cfg.BatchResponses
	hasIDs := len(m.IDs) == len(m.Messages) // A separate response needs the message id of its request.
	if hasIDs && (single || batch) {
		for i, part := range m.Messages {
			replyTo := r
			if single {
				replyTo.ID = m.IDs[i]
			}
			s.handleMergedPart(id, part, func(answer protocol.Message, head map[string]string) {
				if !single {
					answer = &protocol.BatchResult{Messages: []protocol.Message{answer}, IDs: m.IDs[i : i+1]}
				}
				s.reply(replyTo, answer, head)
			})
		}
		return
	}

	// Send one MergedResult when the last response is ready.
	if len(m.Messages) == 0 {
		s.reply(r, &protocol.MergedResult{}, nil)
		return
	}
	answers := make([]protocol.Message, len(m.Messages))
	var missing atomic.Int64
	missing.Store(int64(len(answers)))
	for i, part := range m.Messages {
		s.handleMergedPart(id, part, func(answer protocol.Message, _ map[string]string) {
			answers[i] = answer
			if missing.Add(-1) == 0 {
				s.reply(r, &protocol.MergedResult{Messages: answers}, nil)
			}
		})
	}
}

// handleMergedPart handles one of the requests in a merged request. The frame's head map is not passed on, because it describes the
// frame rather than this request.
func (s *session) handleMergedPart(id *peers.Identity, m protocol.Message, reply func(protocol.Message, map[string]string)) {
	if !s.request(id, m, nil /* head */, reply) {
		s.refuse(errNoRequest, m)
	}
}
