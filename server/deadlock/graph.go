// Package deadlock finds global transactions that wait for each other's rows.
//
// It keeps the wait-for graph, and reports the cycle that a new wait closes. server/lockqueue adds a wait for each
// lock conflict, and decides what to do about a cycle.
package deadlock

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Wait is an edge of the wait-for graph: one global transaction waits for a row that another one holds.
type Wait struct {
	// Waiter and Holder are the XIDs of the two transactions.
	Waiter, Holder string
	// Row is the row's human-readable name, for messages.
	Row string
	// Key identifies the row in calls of [Graph.End].
	Key string
	// Since is the time at which the wait began, in milliseconds. Add sets it.
	Since int64
	// Optional means that the waiter can continue without the row. A cycle that contains an optional wait is detected
	// only when another optional wait closes it. So an optional wait never makes a transaction fail.
	Optional bool
}

// Graph is a wait-for graph whose edges expire. All times are in milliseconds, and are supplied by the caller. The zero
// Graph is empty and ready to use. It is not safe for concurrent use.
type Graph struct {
	// waits maps each waiter to its waits, oldest first.
	waits map[string][]expiringWait
	// waiters maps each holder to its waiters, as an index for Release. It may contain waiters whose waits have ended
	// since the last Expire.
	waiters map[string][]string
}

// expiringWait is a Wait with its expiry time.
type expiringWait struct {
	Wait
	// until is the time at which the wait expires, unless it is ended earlier.
	until int64
}

// Add records that w lasts until the given time, and returns nil. It replaces an earlier wait of the same waiter for
// the same row.
//
// If w would close a cycle, Add does not record w, and returns the cycle with w as its first element. The caller must
// then end that wait. The other transactions in the cycle keep waiting, each for the next one.
func (g *Graph) Add(w Wait, now, until int64) []Wait {
	if path := g.findPath(w.Holder, w.Waiter, now, w.Optional); path != nil {
		g.remove(w.Waiter, w.Row)
		return append([]Wait{w}, path...)
	}
	if until <= now { // The wait has already expired, so only drop the earlier wait that it replaces.
		g.remove(w.Waiter, w.Row)
		return nil
	}
	if g.waits == nil {
		g.waits = make(map[string][]expiringWait)
		g.waiters = make(map[string][]string)
	}
	waits := g.waits[w.Waiter]
	w.Since = now
	for i := range waits {
		if waits[i].Row == w.Row {
			if waits[i].Holder != w.Holder {
				g.addToIndex(w)
			}
			w.Since = waits[i].Since
			waits[i] = expiringWait{w, until}
			return nil
		}
	}
	g.waits[w.Waiter] = append(waits, expiringWait{w, until})
	g.addToIndex(w)
	return nil
}

func (g *Graph) addToIndex(w Wait) { g.waiters[w.Holder] = append(g.waiters[w.Holder], w.Waiter) }

// findPath returns the shortest chain of unexpired waits that leads from one transaction to another, or nil if there is
// none. It follows optional waits only if withOptional is set.
func (g *Graph) findPath(from, to string, now int64, withOptional bool) []Wait {
	if len(g.waits[from]) == 0 {
		return nil
	}
	// This is a breadth-first search. reachedBy maps each transaction to the wait through which the search first
	// reached it.
	reachedBy := map[string]Wait{from: {}}
	for queue := []string{from}; len(queue) > 0; queue = queue[1:] {
		for _, w := range g.waits[queue[0]] {
			_, visited := reachedBy[w.Holder]
			expired := w.until <= now
			if visited || expired || (w.Optional && !withOptional) {
				continue
			}
			reachedBy[w.Holder] = w.Wait
			if w.Holder == to {
				return tracePath(reachedBy, from, to)
			}
			queue = append(queue, w.Holder)
		}
	}
	return nil
}

// tracePath reconstructs the path that the search in findPath has found, by following reachedBy backwards.
func tracePath(reachedBy map[string]Wait, from, to string) []Wait {
	var path []Wait
	for at := to; at != from; at = reachedBy[at].Waiter {
		path = append(path, reachedBy[at])
	}
	slices.Reverse(path)
	return path
}

func (g *Graph) remove(waiter, row string) {
	g.filterWaits(waiter, func(w expiringWait) bool { return w.Row != row })
}

// filterWaits removes the waits of waiter for which wanted returns false.
func (g *Graph) filterWaits(waiter string, wanted func(expiringWait) bool) {
	waits := slices.DeleteFunc(g.waits[waiter], func(w expiringWait) bool { return !wanted(w) })
	if len(waits) == 0 {
		delete(g.waits, waiter)
	} else {
		g.waits[waiter] = waits
	}
}

// End removes the wait of waiter for the row with the given Key.
func (g *Graph) End(waiter, key string) {
	g.filterWaits(waiter, func(w expiringWait) bool { return w.Key != key })
}

// Forget removes all waits of waiter. Call it when the transaction has obtained its rows or has been decided.
func (g *Graph) Forget(waiter string) { delete(g.waits, waiter) }

// Release removes all waits for holder, a transaction that has released its rows. It visits only the waiters of that
// holder. Every commit calls Release, so its cost must not grow with the number of transactions that wait for unrelated
// rows.
func (g *Graph) Release(holder string) {
	for _, waiter := range g.waiters[holder] {
		g.filterWaits(waiter, func(w expiringWait) bool { return w.Holder != holder })
	}
	delete(g.waiters, holder)
}

// Expire removes the waits that have expired, and rebuilds the index of waiters.
func (g *Graph) Expire(now int64) {
	for waiter := range g.waits {
		g.filterWaits(waiter, func(w expiringWait) bool { return w.until > now })
	}
	clear(g.waiters)
	for _, waits := range g.waits {
		for _, w := range waits {
			g.addToIndex(w.Wait)
		}
	}
}

// Waits returns the unexpired waits, sorted by waiter.
func (g *Graph) Waits(now int64) (all []Wait) {
	for _, waiter := range slices.Sorted(maps.Keys(g.waits)) {
		for _, w := range g.waits[waiter] {
			if w.until > now {
				all = append(all, w.Wait)
			}
		}
	}
	return all
}

// Empty reports whether the graph contains no waits. Expired waits count until they are removed.
func (g *Graph) Empty() bool { return len(g.waits) == 0 }

// maxDescribedWaits is the maximum number of waits that Describe lists.
const maxDescribedWaits = 8

// Describe returns the error message for the first transaction of a cycle. The message lists the waits, and advises
// rolling that transaction back and running it again.
func Describe(cycle []Wait) string {
	var text strings.Builder
	text.WriteString("deadlock: ")
	for i, w := range cycle {
		if i == maxDescribedWaits {
			fmt.Fprintf(&text, "and so on, over %d transactions; ", len(cycle))
			break
		}
		fmt.Fprintf(&text, "%s waits for %s, locked by %s; ", w.Waiter, w.Row, w.Holder)
	}
	fmt.Fprintf(&text, "roll back %s and run it again: the others then go on", cycle[0].Waiter)
	return text.String()
}
