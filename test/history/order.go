package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// order says which decisions came before which. Its nodes are the decisions of the
// transactions that took effect, and the times at which clients saw something; each time is
// before the next. If the relations form a circle, no order of the decisions explains what
// the clients saw.
type order struct {
	// transactions is how many of the nodes are decisions: node i is that of transaction i.
	transactions int
	edges        [][]edge
	bounds       []bound
}

// edge leads to a later node.
type edge struct {
	to  int
	why reason
}

// reason is why one decision, or a time, came before another: what a transaction did to a row.
type reason struct {
	relation relation
	// by is the transaction's number in the history.
	by     int
	row    string
	number int64
}

type relation uint8

const (
	// clock: two times, or a decision and what its client saw.
	clock relation = iota
	// written: by appended the number to what the earlier one had appended.
	written
	// shown: by read, under lock, the number that the earlier one had appended.
	shown
	// missed: by read the list without the number that the later one appended.
	missed
)

// bound is a decision that came before a time, or after it.
type bound struct {
	time     int64
	decision int
	before   bool
	why      reason
}

func newOrder(transactions []Transaction, committed []bool) order {
	o := order{transactions: len(transactions), edges: make([][]edge, len(transactions))}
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

// after: transaction i was decided before transaction j.
func (o *order) after(i, j int, why reason) {
	o.edges[i] = append(o.edges[i], edge{j, why})
}

// decidedBefore and decidedAfter compare a decision with a time; 0 is an unknown time.
func (o *order) decidedBefore(i int, time int64, why reason) {
	if time != 0 {
		o.bounds = append(o.bounds, bound{time, i, true, why})
	}
}

func (o *order) decidedAfter(i int, time int64, why reason) {
	if time != 0 {
		o.bounds = append(o.bounds, bound{time, i, false, why})
	}
}

// addTimes makes a node of each bound, in the order of time.
func (o *order) addTimes() {
	slices.SortFunc(o.bounds, func(a, b bound) int {
		if c := cmp.Compare(a.time, b.time); c != 0 || a.before == b.before {
			return c
		}
		if a.before { // what happened at one time is in no order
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

// circles returns an anomaly for each group of transactions that came before each other.
func (o *order) circles(transactions []Transaction) (found []Anomaly) {
	o.addTimes()
	for _, group := range o.groups() {
		circle := o.shortest(group)
		found = append(found, Anomaly{o.nameOf(circle), o.explain(circle, transactions)})
	}
	return found
}

// groups returns the strongly connected components with more than one node (Tarjan's
// algorithm, with a stack of its own, because the graph is deep).
func (o *order) groups() (groups [][]int) {
	const unseen = -1
	n := len(o.edges)
	number, low, next := make([]int, n), make([]int, n), make([]int, n)
	for i := range number {
		number[i] = unseen
	}
	open := make([]bool, n)
	var path, stack []int
	count := 0
	enter := func(node int) {
		number[node], low[node] = count, count
		count++
		open[node] = true
		path, stack = append(path, node), append(stack, node)
	}
	for root := range n {
		if number[root] != unseen {
			continue
		}
		for enter(root); len(path) > 0; {
			node := path[len(path)-1]
			if next[node] < len(o.edges[node]) {
				to := o.edges[node][next[node]].to
				next[node]++
				if number[to] == unseen {
					enter(to)
				} else if open[to] {
					low[node] = min(low[node], number[to])
				}
				continue
			}
			path = path[:len(path)-1]
			if len(path) > 0 {
				above := path[len(path)-1]
				low[above] = min(low[above], low[node])
			}
			if low[node] != number[node] {
				continue
			}
			from := len(stack) - 1
			for stack[from] != node {
				from--
			}
			group := slices.Clone(stack[from:])
			stack = stack[:from]
			for _, member := range group {
				open[member] = false
			}
			if len(group) > 1 {
				groups = append(groups, group)
			}
		}
	}
	return groups
}

// link is one relation of a circle.
type link struct {
	from int
	edge
}

// maxStarts is from how many transactions of a group the shortest circle is looked for.
const maxStarts = 100

// shortest returns a circle in a group with few transactions. The way from one time to a
// later one costs nothing.
func (o *order) shortest(group []int) (best []link) {
	within := make(map[int]bool, len(group))
	for _, node := range group {
		within[node] = true
	}
	starts := 0
	least := len(group) + 1
	for _, start := range group {
		if start >= o.transactions {
			continue
		}
		if circle, cost := o.circleFrom(start, within); cost < least {
			best, least = circle, cost
		}
		if starts++; starts == maxStarts {
			break
		}
	}
	return best
}

// circleFrom searches breadth first; what costs nothing is looked at before the rest.
func (o *order) circleFrom(start int, within map[int]bool) (circle []link, cost int) {
	came := map[int]link{}
	now, later := []int{start}, []int(nil)
	for ; len(now) > 0; now, later, cost = later, nil, cost+1 {
		for len(now) > 0 {
			node := now[len(now)-1]
			now = now[:len(now)-1]
			for _, e := range o.edges[node] {
				if _, known := came[e.to]; known || !within[e.to] {
					continue
				}
				came[e.to] = link{node, e}
				if e.to == start {
					return trace(came, start), cost + 1
				}
				if node >= o.transactions && e.to >= o.transactions {
					now = append(now, e.to)
				} else {
					later = append(later, e.to)
				}
			}
		}
	}
	return nil, len(within) + 1
}

func trace(came map[int]link, start int) (circle []link) {
	for node := start; ; {
		l := came[node]
		circle = append(circle, l)
		if node = l.from; node == start {
			slices.Reverse(circle)
			return circle
		}
	}
}

// nameOf tells which anomaly a circle is.
func (o *order) nameOf(circle []link) string {
	count := map[relation]int{}
	rows := map[string]bool{}
	kept := false
	for _, l := range circle {
		if l.why.relation != clock {
			count[l.why.relation]++
			rows[l.why.row] = true
		}
		kept = kept || l.why.relation == missed && l.from < o.transactions
	}
	switch {
	case count[missed] == 0 && count[shown] == 0:
		return DirtyWrite
	case count[missed] == 0:
		return UncommittedRead
	case !kept:
		return StaleRead
	case len(rows) == 1 && count[written] > 0:
		return LostUpdate
	}
	return AntiDependency
}

// explain tells the relations of a circle, one after the other.
func (o *order) explain(circle []link, transactions []Transaction) string {
	var parts []string
	say := func(text string, args ...any) { parts = append(parts, fmt.Sprintf(text, args...)) }
	for _, l := range circle {
		id := func(i int) int64 { return transactions[i].ID }
		switch why := l.why; why.relation {
		case written:
			say("%d appended %d to %s after %d had changed it", id(why.by), why.number, why.row, id(l.from))
		case shown:
			say("%d read %d of %d in %s", id(why.by), why.number, id(l.from), why.row)
		case missed:
			say("%d read %s without %d of %d", id(why.by), why.row, why.number, id(l.to))
		case clock:
			if l.from < o.transactions {
				say("%d ended", id(l.from))
			} else if l.to < o.transactions {
				say("only then %d asked for its commit", id(l.to))
			}
		}
	}
	return strings.Join(parts, "; ")
}
