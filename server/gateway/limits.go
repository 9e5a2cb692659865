package gateway

import (
	"cmp"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/peers"
)

// limits protects the server from overload. A refused request has had no effect, and the refusal asks Qiao's clients to
// back off before they retry.
type limits struct {
	// all limits the total number of requests in progress.
	all concurrencyLimit
	// applications limits the requests in progress of each application.
	applications quotas
	// begins delays or refuses new transactions.
	begins *admissionControl
}

// set changes the limits. Its arguments are MaxRequests, MaxApplicationRequests and OverloadLatency of Config. Requests
// in progress are not affected.
func (l *limits) set(requests, applicationRequests int, overloadLatency time.Duration) {
	perApplication := cmp.Or(applicationRequests, requests)
	l.all.limit.Store(int64(requests))
	l.applications.mu.Lock()
	l.applications.limit = perApplication
	l.applications.mu.Unlock()
	// Queued begins count as requests in progress. Give them only half of the limit, so that they cannot crowd out the
	// requests of open transactions.
	l.begins.configure(overloadLatency, min(requests, perApplication)/2)
}

// busyBackoff is the minimum backoff that a refusal asks of a client.
const busyBackoff = 200 * time.Millisecond

// quotas limits the number of requests in progress for each application.
type quotas struct {
	mu    sync.Mutex
	limit int
	// byApplication maps an application's id to its counter.
	byApplication map[string]*appQuota
	// sweepAt is the size of the map at which the entries of idle applications are removed.
	sweepAt int
}

// appQuota counts the requests in progress of one application. quotas.mu guards it.
type appQuota struct{ requests int }

// quotaSweepThreshold is the number of quotas up to which unused ones are kept.
const quotaSweepThreshold = 100

// acquire counts a new request of application, and returns the counter to pass to release. The counter is nil if the
// application has reached the limit, which acquire returns too.
func (s *quotas) acquire(application string) (counter *appQuota, limit int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	counter = s.byApplication[application]
	if counter == nil {
		if len(s.byApplication) >= s.sweepAt {
			maps.DeleteFunc(s.byApplication, func(_ string, other *appQuota) bool { return other.requests == 0 })
			s.sweepAt = quotaSweepThreshold + 2*len(s.byApplication)
		}
		counter = new(appQuota)
		s.byApplication[application] = counter
	}
	if counter.requests >= s.limit {
		return nil, s.limit
	}
	counter.requests++
	return counter, s.limit
}

func (s *quotas) release(counter *appQuota) {
	s.mu.Lock()
	defer s.mu.Unlock()
	counter.requests--
}

// admittedRequest holds the slots that a request occupies in the total limit and in its application's quota.
type admittedRequest struct {
	limits *limits
	quota  *appQuota
}

// release frees the request's slots. Call it once, when the request is answered.
func (r admittedRequest) release() {
	r.limits.applications.release(r.quota)
	r.limits.all.release()
}

// Request passes a request of an authenticated client to the coordinator, or replies with a failure if a limit is
// exceeded. It returns false, without replying, if m is not a request.
func (s *Server) Request(from coordinator.Caller, m protocol.Message, head map[string]string, reply coordinator.Replier) bool {
	return s.request(from, m, head, reply, nil /* id */)
}

// request implements Request. If id is not nil, it also adapts the response to the version with which the client
// registered.
func (s *Server) request(from coordinator.Caller, m protocol.Message, head map[string]string, reply coordinator.Replier, id *peers.Identity) bool {
	if _, isBegin := m.(*protocol.GlobalBegin); isBegin {
		reply = s.beginRefusals.watch(from.ApplicationID, reply)
	}
	slots, refusal := s.admitRequest(&from)
	if refusal != "" {
		return replyBusy(from.Qiao, m, refusal, reply)
	}
	ok := s.Pass(s.handle, from, m, head, func(answer protocol.Message, head map[string]string) {
		slots.release()
		if id != nil {
			answer = adaptResponse(id.Version, answer)
		}
		reply(answer, head)
	})
	if !ok {
		slots.release()
	}
	return ok
}

// admitRequest acquires the slots for a request. If a limit is exceeded, it returns the reason in refusal, which is
// otherwise empty.
func (s *Server) admitRequest(from *coordinator.Caller) (slots admittedRequest, refusal string) {
	l := &s.limits
	log := s.cfg.Logger
	ok, first := l.all.acquire()
	if !ok {
		if first {
			log.Error("too many requests under way: further ones fail at once; raise max-requests if the server and its store keep up",
				"limit", l.all.limit.Load(), "client", from.ClientID, "otherwise", s.cfg.OverloadRemedy)
		}
		return slots, fmt.Sprintf("the coordinator is overloaded: %d requests are under way", l.all.limit.Load())
	}
	counter, limit := l.applications.acquire(from.ApplicationID)
	if counter == nil {
		l.all.refuse()
		return slots, fmt.Sprintf("%d requests of the application %q are under way, as many as one application may have", limit, from.ApplicationID)
	}
	return admittedRequest{l, counter}, ""
}

// replyBusy replies to m with a failure that gives why as the reason. If the client is Qiao's, the reply also carries a
// backoff time. replyBusy returns false, without replying, if m is not a request.
func replyBusy(qiao bool, m protocol.Message, why string, reply coordinator.Replier) bool {
	answer := coordinator.Failed(m, why+"; nothing was done, try again later")
	if answer == nil {
		return false
	}
	var head map[string]string
	if qiao {
		head = ext.Failure{Busy: ext.MillisOf(busyBackoff)}.Head()
	}
	reply(answer, head)
	return true
}
