package calltrees

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// fault is the failure that is injected into the first run of a node.
type fault string

const (
	none fault = ""

	failsEarly fault = "fails before its work"
	failsLate  fault = "fails after its work"
	panics     fault = "panics after it has written its reply"

	lostReply fault = "its reply is lost"
	cutReply  fault = "its reply is cut"
	repeated  fault = "its request arrives twice"

	callerTimesOut fault = "outlasts its caller's time-out"
	serverTimesOut fault = "outlasts its time-out middleware"
	abandoned      fault = "a breaker gives it up without cancelling it"
	retried        fault = "outlasts the default time-out of Dubbo Java, which retries"
)

var faults = []fault{failsEarly, failsLate, panics, lostReply, cutReply, repeated, callerTimesOut, serverTimesOut, abandoned, retried}

// style is how a node runs its work.
type style string

const (
	inline style = ""
	// inTask runs the work with tm.Go. inCancelledTask does the same, but with a context that a deferred call cancels.
	inTask          style = "in tm.Go"
	inCancelledTask style = "in tm.Go, with a deferred cancel"
	// idempotent keeps its replies in memory, and returns the stored reply when an idempotency key is repeated.
	idempotent style = "with stored replies"
)

// node is a vertex of a call tree: either the transaction's function, or a handler together with the route by which it
// is called.
type node struct {
	id    string
	route *route
	style style
	// writes is true if the node inserts a row. reads is true if it fetches a page from nginx's cache.
	writes, reads bool
	calls         []*node
	// fallback is called if the call of this node fails.
	fallback *node
	fault    fault

	fired atomic.Bool
	// hurried is true once a middleware has given the node a short timeout. On a busy machine, that timeout may expire
	// before the fault fires.
	hurried atomic.Bool
	// stalled, if not nil, makes the handler block. The handler first sends on this channel, to notify its caller.
	stalled chan struct{}
	// returned is closed when a call from Java to this node has returned.
	returned     chan struct{}
	returnedOnce sync.Once
}

func (n *node) inJava() bool { return n.route.toJava }

// fires reports whether the node has fault f, and the fault has not fired yet. It marks the fault as fired.
func (n *node) fires(f fault) bool { return n.fault == f && !n.fired.Swap(true) }

// expects is like fires, but does not mark the fault as fired.
func (n *node) expects(f fault) bool { return n.fault == f && !n.fired.Load() }

// generator makes one tree.
type generator struct {
	*rand.Rand
	name   string
	system *system
	nodes  []*node
}

const maxDepth = 3

// generate returns the nodes of a random tree, the root first. If the system includes Java, at least one node runs in
// Java.
func generate(r *rand.Rand, name string, s *system, faultCount int) []*node {
	g := &generator{Rand: r, name: name, system: s}
	for len(g.nodes) == 0 || s.hasJava && !slices.ContainsFunc(g.nodes, (*node).inJava) {
		g.nodes = nil
		begins := beginsInGo
		if s.hasJava && g.IntN(3) == 0 {
			begins = beginsInJava
		}
		g.branch(g.node(begins), 1+g.IntN(3), 1)
	}
	called := g.nodes[1:]
	for range faultCount {
		g.addFault(pick(g, called))
	}
	return g.nodes
}

func pick[T any](g *generator, from []T) T { return from[g.IntN(len(from))] }

func (g *generator) node(r *route) *node {
	n := &node{
		id: fmt.Sprint(g.name, "-", len(g.nodes)), route: r, writes: g.IntN(4) > 0, reads: g.IntN(8) == 0,
		style: pick(g, []style{inline, inline, inline, inTask, inCancelledTask, idempotent}), returned: make(chan struct{}),
	}
	if n.style == idempotent && (r.streams || !r.hasHeaders) || n.style != idempotent && n.inJava() {
		n.style = inline
	}
	n.reads = n.reads && !n.inJava()
	g.nodes = append(g.nodes, n)
	return n
}

// route picks a random route. It first chooses between HTTP and RPC, so that the many HTTP routes do not crowd out the
// RPC frameworks.
func (g *generator) route(fromJava bool) *route {
	overHTTP := g.IntN(3) > 0
	toJava := g.system.hasJava && g.IntN(2) == 0
	if fromJava || toJava {
		overHTTP = g.IntN(2) == 0
	}
	routes := slices.DeleteFunc(slices.Clone(g.system.routes), func(r *route) bool {
		return r.overHTTP != overHTTP || r.fromJava != fromJava || r.toJava != toJava
	})
	if len(routes) == 0 {
		return g.route(fromJava)
	}
	return pick(g, routes)
}

func (g *generator) branch(parent *node, calls, depth int) {
	for range calls {
		child := g.node(g.route(parent.inJava()))
		parent.calls = append(parent.calls, child)
		if depth < maxDepth {
			g.branch(child, max(g.IntN(4)-1, 0), depth+1)
		}
	}
}

func (g *generator) addFault(n *node) {
	for _, rare := range []fault{retried, serverTimesOut} { // prefer these faults, because few routes can have them
		if n.route.fromJava && n.route.canHave(rare) && g.IntN(2) == 0 {
			n.fault = rare
		}
	}
	for n.fault == none || !n.route.canHave(n.fault) {
		n.fault = pick(g, faults)
	}
	if n.fallback == nil && (n.fault == abandoned || g.IntN(3) > 0) {
		n.fallback = g.node(g.route(n.route.fromJava))
	}
}

// String draws the tree below n.
func (n *node) String() string {
	parts := []string{n.id, n.route.name}
	add := func(present bool, text string) {
		if present {
			parts = append(parts, text)
		}
	}
	add(n.reads, "reads")
	add(n.writes, "writes")
	add(n.style != inline, string(n.style))
	add(n.fault != none, "FAULT: "+string(n.fault))
	text := strings.Join(parts, "; ")
	for _, child := range n.calls {
		text += indent("\n" + child.String())
		if child.fallback != nil {
			text += indent("\nor else " + child.fallback.String())
		}
	}
	return text
}

func indent(text string) string { return strings.ReplaceAll(text, "\n", "\n    ") }
