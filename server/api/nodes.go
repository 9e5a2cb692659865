package api

import (
	"cmp"
	"context"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
)

// Cluster reports who leads a cluster of which this server is a node.
type Cluster interface {
	// Leads reports whether this node does.
	Leads() bool
	// Leader is the address of the node that does, or empty.
	Leader() string
	// Members reports how all nodes stand. Only the leader knows.
	Members(ctx context.Context) ([]operator.Member, error)
	// Change has the cluster do what was found to be possible with a node; from is where the request comes from.
	Change(ctx context.Context, name string, a operator.MemberAction, from string) error
}

// headAsked marks the requests of one node to another, which answers them for itself.
const headAsked = "Qiao-Asked-By"

const (
	// leaderTimeout is how long the leader may take for an answer that is passed on, and
	// nodeTimeout how long a node may for its part of one.
	leaderTimeout = 10 * time.Second
	nodeTimeout   = 2 * time.Second
)

// peerClient are the other nodes, as this one asks them.
type peerClient struct {
	self string
	http *http.Transport
	// timeout is nodeTimeout.
	timeout time.Duration
}

// newColleagues asks them over connections that dial makes: with TLS if the server's port speaks
// it, though the addresses begin with http.
func newColleagues(self string, dial func(ctx context.Context, network, address string) (net.Conn, error)) *peerClient {
	return &peerClient{self, &http.Transport{DialContext: dial, MaxIdleConnsPerHost: 4, IdleConnTimeout: 30 * time.Second}, nodeTimeout} // without a proxy
}

// RoundTrip implements http.RoundTripper.
func (c *peerClient) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set(headAsked, c.self)
	forwardCredentials(r)
	return c.http.RoundTrip(r)
}

func (c *peerClient) client(node string) *operator.Client {
	return &operator.Client{Server: node, HTTP: &http.Client{Transport: c, Timeout: c.timeout}}
}

// askLeader passes a request on to the leader of the cluster, and its answer back.
func (s *Server) askLeader(w http.ResponseWriter, h *http.Request) {
	const again = "ask again; if it lasts, start nodes until more than half of all are connected"
	leader := s.cfg.Cluster.Leader()
	switch {
	case h.Header.Get(headAsked) != "":
		s.fail(w, failed(operator.CodeUnavailable, again, "this node does not lead the cluster any more"))
		return
	case leader == "" || leader == s.cfg.Address:
		s.fail(w, failed(operator.CodeUnavailable, again, "the cluster has no leader now"))
		return
	}
	r, err := http.NewRequestWithContext(h.Context(), http.MethodGet, "http://"+leader+h.URL.RequestURI(), nil)
	if err != nil {
		s.fail(w, err)
		return
	}
	answer, err := (&http.Client{Transport: s.colleagues, Timeout: leaderTimeout}).Do(r)
	if err != nil {
		s.fail(w, failed(operator.CodeUnavailable, "ask the leader itself, at "+leader, "the leader of the cluster did not answer: "+err.Error()))
		return
	}
	defer answer.Body.Close()
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(answer.StatusCode)
	// A client that has gone misses nothing; a broken answer is no JSON.
	_, _ = io.Copy(w, io.LimitReader(answer.Body, operator.MaxAnswer))
}

// part is one node's part of an answer, or why there is none.
type part[T any] struct {
	node  string
	value T
	err   error
}

// gather asks all other nodes at once for their parts of an answer. There is none if another
// node asks this one.
func gather[T any](ctx context.Context, s *Server, q *request, ask func(context.Context, *operator.Client) (T, error)) []part[T] {
	if s.cfg.Nodes == nil || q.node {
		return nil
	}
	var parts []part[T]
	for _, n := range s.cfg.Nodes() {
		if n.Address != s.cfg.Address {
			parts = append(parts, part[T]{node: n.Address})
		}
	}
	var asking sync.WaitGroup
	for i := range parts {
		asking.Go(func() { parts[i].value, parts[i].err = ask(ctx, s.colleagues.client(parts[i].node)) })
	}
	asking.Wait()
	return parts
}

// needsPeerDiagnostics reports whether other nodes know of transactions that wait, and this one does not: in a cluster
// with a leader that one knows all.
func (s *Server) needsPeerDiagnostics() bool { return s.cfg.Cluster == nil }

// waitsOf lists who waits for the rows of a transaction, or with an empty XID of all.
func (s *Server) waitsOf(ctx context.Context, q *request, x string) []operator.Wait {
	all := s.cfg.Coordinator.Trouble().Waits
	if s.needsPeerDiagnostics() {
		for _, p := range gather(ctx, s, q, func(ctx context.Context, c *operator.Client) (operator.Page[operator.Wait], error) {
			return c.Waits(ctx)
		}) {
			all = append(all, p.value.Items...)
		}
	}
	all = slices.DeleteFunc(append([]operator.Wait{}, all...), func(w operator.Wait) bool { return x != "" && w.For != x })
	slices.SortStableFunc(all, func(a, b operator.Wait) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.XID, b.XID)) })
	return all
}
