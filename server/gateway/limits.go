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
func (l *limits) set(requests, ofApplication int, overload time.Duration) {
	perApplication := cmp.Or(ofApplication, requests)
	l.all.limit.Store(int64(requests))
	l.applications.mu.Lock()
	l.applications.limit = perApplication
	l.applications.mu.Unlock()
	// Queued begins count as requests in progress. Give them only half of the limit, so that they cannot crowd out the
	// requests of open transactions.
	l.begins.set(overload, min(requests, perApplication)/2)
}

// busyFor is the minimum backoff that a refusal asks of a client.
const busyFor = 200 * time.Millisecond

// quotas limits the number of requests in progress for each application.
type quotas struct {
	mu    sync.Mutex
	limit int
	// of maps an application's id to its counter.
	of map[string]*appQuota
	// most is the size of the map at which the entries of idle applications are removed.
	most int
}

// appQuota counts the requests in progress of one application. quotas.mu guards it.
type appQuota struct{ requests int }

// quotaSweepThreshold is the number of quotas up to which unused ones are kept.
const quotaSweepThreshold = 100

// acquire counts a new request of application, and returns the counter to pass to release. The counter is nil if the
// application has reached the limit, which acquire returns too.
func (s *quotas) enter(application string) (one *appQuota, limit int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	one = s.of[application]
	if one == nil {
		if len(s.of) >= s.most {
			maps.DeleteFunc(s.of, func(_ string, other *appQuota) bool { return other.requests == 0 })
			s.most = quotaSweepThreshold + 2*len(s.of)
		}
		one = new(appQuota)
		s.of[application] = one
	}
	if one.requests >= s.limit {
		return nil, s.limit
	}
	one.requests++
	return one, s.limit
}

func (s *quotas) leave(one *appQuota) {
	s.mu.Lock()
	defer s.mu.Unlock()
	one.requests--
}

// admittedRequest holds the slots that a request occupies in the total limit and in its application's quota.
type admittedRequest struct {
	limits *limits
	share  *appQuota
}

// leave frees the request's slots. Call it once, when the request is answered.
func (i admittedRequest) leave() {
	i.limits.applications.leave(i.share)
	i.limits.all.release()
}

// Request passes a request of an authenticated client to the coordinator, or replies with a failure if a limit is
// exceeded. It returns false, without replying, if m is not a request.
func (s *Server) Request(from coordinator.Caller, m protocol.Message, head map[string]string, reply coordinator.Replier) bool {
	return s.request(from, m, head, reply, nil)
}

// request implements Request. If id is not nil, it also adapts the response to the version with which the client
// registered.
func (s *Server) request(from coordinator.Caller, m protocol.Message, head map[string]string, reply coordinator.Replier, id *peers.Identity) bool {
	if _, isBegin := m.(*protocol.GlobalBegin); isBegin {
		reply = s.beginRefusals.watch(from.ApplicationID, reply)
	}
	in, refusal := s.admitRequest(&from)
	if refusal != "" {
		return busy(from.Qiao, m, refusal, reply)
	}
	ok := s.Pass(s.handle, from, m, head, func(answer protocol.Message, head map[string]string) {
		in.leave()
		if id != nil {
			answer = forVersion(id.Version, answer)
		}
		reply(answer, head)
	})
	if !ok {
		in.leave()
	}
	return ok
}

// admitRequest acquires the slots for a request. If a limit is exceeded, it returns the reason in refusal, which is
// otherwise empty.
func (s *Server) admitRequest(id *coordinator.Caller) (in admittedRequest, refusal string) {
	l := &s.limits
	log := s.cfg.Logger
	ok, first := l.all.acquire()
	if !ok {
		if first {
			log.Error("too many requests under way: further ones fail at once; raise max-requests if the server and its store keep up",
				"limit", l.all.limit.Load(), "client", id.ClientID, "otherwise", s.cfg.OverloadRemedy)
		}
		return in, fmt.Sprintf("the coordinator is overloaded: %d requests are under way", l.all.limit.Load())
	}
	share, limit := l.applications.enter(id.ApplicationID)
	if share == nil {
		l.all.refuse()
		return in, fmt.Sprintf("%d requests of the application %q are under way, as many as one application may have", limit, id.ApplicationID)
	}
	return admittedRequest{l, share}, ""
}

// replyBusy replies to m with a failure that gives why as the reason. If the client is Qiao's, the reply also carries a
// backoff time. replyBusy returns false, without replying, if m is not a request.
func busy(qiao bool, m protocol.Message, why string, reply coordinator.Replier) bool {
	answer := coordinator.Failed(m, why+"; nothing was done, try again later")
	if answer == nil {
		return false
	}
	var head map[string]string
	if qiao {
		head = ext.Failure{Busy: ext.MillisOf(busyFor)}.Head()
	}
	reply(answer, head)
	return true
}
