package calltrees

import (
	"context"
	"errors"
	"sync"
	"testing"
)

// route is a way to call a handler: a client, perhaps a proxy, and a server.
type route struct {
	name string
	// call returns the handler's reply once it has arrived completely.
	call func(ctx context.Context, n *node) (string, error)

	overHTTP bool
	// streams means that the reply begins before the handler's work.
	streams bool
	// hasHeaders means that the call can carry an idempotency key.
	hasHeaders bool
	// hasTimeout means that the server has a time-out middleware.
	hasTimeout bool
	// reliable means that nothing in front of the server loses or repeats messages.
	reliable bool

	fromJava, toJava bool
	// async and retries describe a Dubbo Java client, which retries only synchronous calls.
	async, retries bool
}

// These are the routes of root nodes, which begin a transaction and have no caller.
var (
	beginsInGo   = &route{name: "begins in Go"}
	beginsInJava = &route{name: "begins in Java", toJava: true}
)

// endpoint is a route without a client: a server that both Go and Java can call, perhaps behind a proxy.
type endpoint struct {
	route
	address string
}

func (r *route) canHave(f fault) bool {
	switch f {
	case serverTimesOut:
		return r.hasTimeout
	case cutReply, panics:
		return r.overHTTP
	case lostReply:
		return !r.reliable
	case repeated:
		return !r.reliable && (r.overHTTP || !r.streams)
	case callerTimesOut:
		return !r.retries
	case retried:
		return r.retries
	case abandoned: // a reply that has begun counts as a success unless it breaks
		return !r.streams && (r.async || !r.fromJava)
	}
	return true
}

// system holds the servers of all frameworks. Each request names the node whose handler must run.
type system struct {
	routes    []*route
	endpoints []endpoint
	hasJava   bool
	// cached is the URL of a page in nginx's cache.
	cached string
	nodes  sync.Map // id to placed
}

// placed is a node with the order that it belongs to.
type placed struct {
	*node
	order *order
}

// startSystem starts all servers. Dubbo's servers run until the process ends, and the other servers until the test
// ends.
func startSystem(t *testing.T, dubboHost, dubboInterface string) *system {
	s := new(system)
	s.addHTTP(t)
	s.addGRPC(t)
	s.addConnect(t)
	s.addDubbo(t, dubboHost, dubboInterface)
	return s
}

func (s *system) find(id string) placed {
	p, _ := s.nodes.Load(id)
	return p.(placed)
}

func (s *system) handle(ctx context.Context, id string, reply func(string) error) error {
	p := s.find(id)
	return p.order.handle(ctx, p.node, reply)
}

// answer calls handle for a unary call, and returns the reply.
func (s *system) answer(ctx context.Context, id string) (reply string, err error) {
	err = s.handle(ctx, id, func(text string) error {
		reply = text
		return nil
	})
	return reply, err
}

var errLost = errors.New("the reply was lost")

// deliver simulates an unreliable network in front of an RPC server's filters. Depending on the node's fault, it
// repeats the request or loses the reply.
func (s *system) deliver(id string, serve func() error) error {
	n := s.find(id)
	if n.fires(repeated) {
		_ = serve()
	}
	err := serve()
	if n.fires(lostReply) {
		return errLost
	}
	return err
}
