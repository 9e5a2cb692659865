package gateway

import (
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/coordinator"
)

// handler is the type of Coordinator.Handle.
type handler func(from coordinator.Caller, m protocol.Message, head map[string]string, reply coordinator.Replier) bool

// Pass runs a request through admission control and hands it to handle. It is used for the requests of local clients,
// and for requests that other nodes forward.
//
// A request to begin a transaction may be delayed or refused under overload. Any other request passes immediately, and
// is only measured. Pass returns false, without replying, if handle does not recognize m as a request.
func (s *Server) Pass(handle handler, from coordinator.Caller, m protocol.Message, head map[string]string, reply coordinator.Replier) bool {
	admission := s.limits.begins
	if _, isBegin := m.(*protocol.GlobalBegin); !isBegin {
		began := time.Now()
		admission.requestStarted()
		ok := handle(from, m, head, func(answer protocol.Message, head map[string]string) {
			now := time.Now()
			admission.requestDone(now.Sub(began), now, endsTransaction(m))
			reply(answer, head)
		})
		if !ok {
			admission.inFlight.Add(-1) // No reply will come, so undo requestStarted.
		}
		return ok
	}

	begin := func(admitted bool) {
		if admitted {
			handle(from, m, head, reply)
			return
		}
		s.limits.all.refused.Add(1)
		replyBusy(from.Qiao, m, "the coordinator is overloaded and takes fewer new transactions than are asked for", reply)
	}
	// Each application has its own queue. from.Qiao fills origin.retries, because
	// only Qiao's clients retry a refused begin.
	switch admission.admit(origin{from.ApplicationID, from.Qiao}, time.Now(), begin) {
	case admitNow:
		begin(true /* admitted */)
	case admitRefused:
		begin(false /* admitted */)
	case admitQueuedFirst: // The queues were empty, so start the goroutine that serves them.
		s.goroutines.Go(s.runAdmission)
	}
	return true
}

// endsTransaction reports whether a request asks for the end of a transaction.
func endsTransaction(m protocol.Message) bool {
	switch m.(type) {
	case *protocol.GlobalCommit, *protocol.GlobalRollback, *protocol.GlobalReport:
		return true
	}
	return false
}

// runAdmission admits or refuses the queued begins every admitInterval. It returns when the queues are empty.
func (s *Server) runAdmission() {
	ticker := time.NewTicker(admitInterval)
	defer ticker.Stop()
	for {
		<-ticker.C
		result := s.limits.begins.tick(time.Now())
		if result.newOverload {
			s.cfg.Logger.Error("the server is overloaded: new transactions would wait for longer than overload-latency, so some are refused",
				"overload_latency", s.limits.begins.latency(), "remedy", s.cfg.OverloadRemedy)
		}
		for _, b := range result.admitted {
			b.start(true /* admitted */)
		}
		for _, b := range result.refused {
			b.start(false /* admitted */)
		}
		if !result.stillQueued {
			return
		}
	}
}
