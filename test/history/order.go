package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// This file finds isolation anomalies as cycles in a graph. The transactions of the
// test append unique numbers to lists and read the lists, so each value that is read
// shows which appends came before it. Check turns these observations into edges. For
// example, if one list ends as [1 2] and another as [4 3], where transaction A
// appended 1 and 3, and B appended 2 and 4, then each was decided before the other.
// That cycle is a dirty write.

// orderGraph is a happens-before graph. Its nodes are the commit decisions of transactions, and the points in time at
// which clients observed something. Each time node has an edge to the next time node. If the graph has a cycle, no
// order of the decisions can explain the clients' observations.
type orderGraph struct {
	// transactions is the number of decision nodes. Node i is the decision of transaction i, and the time nodes follow
	// them.
	transactions int
	edges        [][]edge
	bounds       []bound
}

// edge points to a node that happened later.
type edge struct {
	to  int
	why reason
}

// reason records the evidence for an edge, usually a transaction's read or write of a row. It is used to name and
// explain anomalies.
type reason struct {
	relation relation
	// by is the index in the history of the transaction that read or wrote.
	by     int
	row    string
	number int64
}

// relation is the kind of dependency that an edge represents.
type relation uint8

const (
	// realTime is real-time order: between two times, or between a decision and a time that its client recorded.
	realTime relation = iota
	// writeWrite is a write-write dependency: reason.by appended the number after an append of the earlier transaction.
	writeWrite
	// writeRead is a write-read dependency: a locked read of reason.by returned the number that the earlier transaction
	// appended.
	writeRead
	// readWrite is a read-write anti-dependency: reason.by read the list without the number that the later transaction
	// appended.
	readWrite
)

// bound records that a decision happened before a point in time, or after it. addTimes turns bounds into nodes and
// edges.
type bound struct {
	time     int64
	decision int
	before   bool
	why      reason
}

// newOrderGraph returns a graph in which each committed transaction is decided after its commit request, and before its
// client learned of the commit.
func newOrderGraph(transactions []Transaction, committed []bool) orderGraph {
	o := orderGraph{transactions: len(transactions), edges: make([][]edge, len(transactions))}
	for i, t := range transactions {
		if !committed[i] {
			continue
		}
		o.decidedAfter(i, max(t.Begin, t.Asked), reason{})
		if t.Outcome == Committed {
			o.decidedBefore(i, t.End, reason{})
		}
	}
	return o
}

// addEdge records that transaction j was decided after transaction i.
func (o *orderGraph) addEdge(i, j int, why reason) {
	o.edges[i] = append(o.edges[i], edge{j, why})
}

// decidedBefore records that transaction i was decided before time. It ignores a time of 0, which means unknown.
func (o *orderGraph) decidedBefore(i int, time int64, why reason) {
	if time != 0 {
		o.bounds = append(o.bounds, bound{time, i, true, why})
	}
}

// decidedAfter records that transaction i was decided after time. It ignores a time of 0, which means unknown.
func (o *orderGraph) decidedAfter(i int, time int64, why reason) {
	if time != 0 {
		o.bounds = append(o.bounds, bound{time, i, false, why})
	}
}

// addTimes adds a time node for each bound, and chains these nodes in chronological order.
func (o *orderGraph) addTimes() {
	slices.SortFunc(o.bounds, func(a, b bound) int {
		if c := cmp.Compare(a.time, b.time); c != 0 || a.before == b.before {
			return c
		}
		if a.before { // at equal times, sort "before" bounds last, so that they imply no order between decisions
			return 1
		}
		return -1
	})
	for i, b := range o.bounds {
		node := o.transactions + i
		o.edges = append(o.edges, nil)
		if i > 0 {
			o.edges[node-1] = append(o.edges[node-1], edge{node, reason{}})
		}
		if b.before {
			o.edges[b.decision] = append(o.edges[b.decision], edge{node, b.why})
		} else {
			o.edges[node] = append(o.edges[node], edge{b.decision, b.why})
		}
	}
	o.bounds = nil
}

// cycles returns one anomaly for each group of transactions whose dependencies form a cycle.
func (o *orderGraph) cycles(transactions []Transaction) (found []Anomaly) {
	o.addTimes()
	for _, group := range o.stronglyConnected() {
		cycle := o.shortestCycle(group)
		found = append(found, Anomaly{o.nameOf(cycle), o.explain(cycle, transactions)})
	}
	return found
}

// stronglyConnected returns the strongly connected components that have more than one node. It uses Tarjan's algorithm with an
// explicit stack instead of recursion, because the graph is deep.
func (o *orderGraph) stronglyConnected() (groups [][]int) {
	const unseen = -1
	n := len(o.edges)
	visitOrder := make([]int, n) // the order in which each node was first visited
	low := make([]int, n)        // the lowest visit order that is reachable from each node, among the nodes on the stack
	nextEdge := make([]int, n)   // the index of each node's next edge to follow
	for i := range visitOrder {
		visitOrder[i] = unseen
	}
	onStack := make([]bool, n)
	var path, stack []int // path replaces the call stack; stack holds the nodes that belong to no component yet
	count := 0
	enter := func(node int) {
		visitOrder[node] = count
		low[node] = count
		count++
		onStack[node] = true
		path = append(path, node)
		stack = append(stack, node)
	}
	for root := range n {
		if visitOrder[root] != unseen {
			continue
		}
		enter(root)
		for len(path) > 0 {
			node := path[len(path)-1]
			if nextEdge[node] < len(o.edges[node]) {
				to := o.edges[node][nextEdge[node]].to
				nextEdge[node]++
				if visitOrder[to] == unseen {
					enter(to)
				} else if onStack[to] {
					low[node] = min(low[node], visitOrder[to])
				}
				continue
			}

			// All edges of the node have been followed, so return to its parent.
			path = path[:len(path)-1]
			if len(path) > 0 {
				parent := path[len(path)-1]
				low[parent] = min(low[parent], low[node])
			}
			if low[node] != visitOrder[node] {
				continue
			}

			// The node is the root of a component, which consists of the node and all nodes above it on the stack.
			from := len(stack) - 1
			for stack[from] != node {
				from--
			}
			group := slices.Clone(stack[from:])
			stack = stack[:from]
			for _, member := range group {
				onStack[member] = false
			}
			if len(group) > 1 {
				groups = append(groups, group)
			}
		}
	}
	return groups
}

// link is one edge of a cycle, together with the node where the edge starts.
type link struct {
	from int
	edge
}

// maxStarts limits the number of transactions in a group from which shortestCycle starts a search.
const maxStarts = 100

// shortestCycle returns a cycle within group that involves few transactions, so that the report is easy to read. Edges
// between two time nodes do not count towards the length.
func (o *orderGraph) shortestCycle(group []int) (best []link) {
	within := make(map[int]bool, len(group))
	for _, node := range group {
		within[node] = true
	}
	starts := 0
	bestCost := len(group) + 1
	for _, start := range group {
		if start >= o.transactions {
			continue
		}
		if cycle, cost := o.cycleFrom(start, within); cost < bestCost {
			best = cycle
			bestCost = cost
		}
		starts++
		if starts == maxStarts {
			break
		}
	}
	return best
}

// cycleFrom returns a short cycle through start that uses only nodes in within, and the length of the cycle. The
// search is breadth-first. Edges between two time nodes have length 0, so they are followed first.
func (o *orderGraph) cycleFrom(start int, within map[int]bool) (cycle []link, cost int) {
	reachedBy := map[int]link{}
	frontier := []int{start} // the nodes at distance cost from start
	for len(frontier) > 0 {
		var nextFrontier []int // the nodes at distance cost+1
		for len(frontier) > 0 {
			node := frontier[len(frontier)-1]
			frontier = frontier[:len(frontier)-1]
			for _, e := range o.edges[node] {
				if _, known := reachedBy[e.to]; known || !within[e.to] {
					continue
				}
				reachedBy[e.to] = link{node, e}
				if e.to == start {
					return traceCycle(reachedBy, start), cost + 1
				}
				if node >= o.transactions && e.to >= o.transactions {
					frontier = append(frontier, e.to)
				} else {
					nextFrontier = append(nextFrontier, e.to)
				}
			}
		}
		frontier = nextFrontier
		cost++
	}
	return nil, len(within) + 1
}

// traceCycle reconstructs the cycle through start. reachedBy holds the edge by which the search reached each node.
func traceCycle(reachedBy map[int]link, start int) (cycle []link) {
	for node := start; ; {
		l := reachedBy[node]
		cycle = append(cycle, l)
		node = l.from
		if node == start {
			slices.Reverse(cycle)
			return cycle
		}
	}
}

// nameOf classifies a cycle by its kinds of dependency, and returns the name of the anomaly.
func (o *orderGraph) nameOf(cycle []link) string {
	count := map[relation]int{}
	rows := map[string]bool{}
	hasKeptRead := false
	for _, l := range cycle {
		if l.why.relation != realTime {
			count[l.why.relation]++
			rows[l.why.row] = true
		}
		// A KeptRead is a read whose row stays locked until the reader's transaction
		// ends. Only its anti-dependency starts at a decision node. For other reads,
		// the anti-dependency starts at a time node.
		if l.why.relation == readWrite && l.from < o.transactions {
			hasKeptRead = true
		}
	}
	switch {
	case count[readWrite] == 0 && count[writeRead] == 0:
		return DirtyWrite
	case count[readWrite] == 0:
		return UncommittedRead
	case !hasKeptRead:
		return StaleRead
	case len(rows) == 1 && count[writeWrite] > 0:
		return LostUpdate
	}
	return AntiDependency
}

// explain describes the dependencies of a cycle in words, in order.
func (o *orderGraph) explain(cycle []link, transactions []Transaction) string {
	var parts []string
	say := func(text string, args ...any) { parts = append(parts, fmt.Sprintf(text, args...)) }
	for _, l := range cycle {
		id := func(i int) int64 { return transactions[i].ID }
		switch why := l.why; why.relation {
		case writeWrite:
			say("%d appended %d to %s after %d had changed it", id(why.by), why.number, why.row, id(l.from))
		case writeRead:
			say("%d read %d of %d in %s", id(why.by), why.number, id(l.from), why.row)
		case readWrite:
			say("%d read %s without %d of %d", id(why.by), why.row, why.number, id(l.to))
		case realTime:
			if l.from < o.transactions {
				say("%d ended", id(l.from))
			} else if l.to < o.transactions {
				say("only then %d asked for its commit", id(l.to))
			}
		}
	}
	return strings.Join(parts, "; ")
}
