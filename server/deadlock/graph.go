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

// Wait is one global transaction that waits for a row of another.
type Wait struct {
	Waiter, Holder string
	// Row names the row, for people.
	Row string
	// Key is the row for programs.
	Key string
	// Since is when the wait began, in milliseconds. Add sets it.
	Since int64
	// Optional means that the waiter can go on without the row. Only another optional wait closes a cycle through it, so
	// no transaction fails because of it.
	Optional bool
}

// Graph remembers waits for as long as each is said to last. The zero Graph is empty.
type Graph struct {
	// waits of each waiter, the oldest first.
	waits map[string][]timed
	// waiters of each holder. Some may have ended their waits since the last Expire.
	waiters map[string][]string
}

type timed struct {
	Wait
	// until is when the wait is over, in milliseconds, whatever became of it.
	until int64
}

// Add remembers a wait until a moment. If it closes a cycle it returns the cycle, which
// begins with w, and does not remember w: the caller must end it, and the other
// transactions of the cycle then go on waiting, each for the next.
func (g *Graph) Add(w Wait, now, until int64) []Wait {
	if path := g.path(w.Holder, w.Waiter, now, w.Optional); path != nil {
		g.remove(w.Waiter, w.Row)
		return append([]Wait{w}, path...)
	}
	if until <= now {
		g.remove(w.Waiter, w.Row)
		return nil
	}
	if g.waits == nil {
		g.waits, g.waiters = make(map[string][]timed), make(map[string][]string)
	}
	waits := g.waits[w.Waiter]
	w.Since = now
	for i := range waits {
		if waits[i].Row == w.Row {
			if waits[i].Holder != w.Holder {
				g.index(w)
			}
			w.Since = waits[i].Since
			waits[i] = timed{w, until}
			return nil
		}
	}
	g.waits[w.Waiter] = append(waits, timed{w, until})
	g.index(w)
	return nil
}

func (g *Graph) index(w Wait) { g.waiters[w.Holder] = append(g.waiters[w.Holder], w.Waiter) }

// path returns the shortest chain of waits that leads from one transaction to another.
func (g *Graph) path(from, to string, now int64, withOptional bool) []Wait {
	if len(g.waits[from]) == 0 {
		return nil
	}
	// came is the wait by which the search first reached a transaction.
	came := map[string]Wait{from: {}}
	for next := []string{from}; len(next) > 0; next = next[1:] {
		for _, w := range g.waits[next[0]] {
			if _, known := came[w.Holder]; known || w.until <= now || w.Optional && !withOptional {
				continue
			}
			came[w.Holder] = w.Wait
			if w.Holder == to {
				return chain(came, from, to)
			}
			next = append(next, w.Holder)
		}
	}
	return nil
}

func chain(came map[string]Wait, from, to string) []Wait {
	var back []Wait
	for at := to; at != from; at = came[at].Waiter {
		back = append(back, came[at])
	}
	slices.Reverse(back)
	return back
}

func (g *Graph) remove(waiter, row string) {
	g.keep(waiter, func(w timed) bool { return w.Row != row })
}

// keep drops the waits of a transaction that are not wanted.
func (g *Graph) keep(waiter string, wanted func(timed) bool) {
	waits := slices.DeleteFunc(g.waits[waiter], func(w timed) bool { return !wanted(w) })
	if len(waits) == 0 {
		delete(g.waits, waiter)
	} else {
		g.waits[waiter] = waits
	}
}

// End ends the wait of a transaction for the row with that Key.
func (g *Graph) End(waiter, key string) {
	g.keep(waiter, func(w timed) bool { return w.Key != key })
}

// Forget ends all waits of a transaction, which has got its rows or is decided.
func (g *Graph) Forget(waiter string) { delete(g.waits, waiter) }

// Release ends all waits for a transaction, which has let go of its rows. It looks at no others: every commit comes here, however
// many transactions wait for some busy row.
func (g *Graph) Release(holder string) {
	for _, waiter := range g.waiters[holder] {
		g.keep(waiter, func(w timed) bool { return w.Holder != holder })
	}
	delete(g.waiters, holder)
}

// Expire drops the waits whose time is over.
func (g *Graph) Expire(now int64) {
	for waiter := range g.waits {
		g.keep(waiter, func(w timed) bool { return w.until > now })
	}
	clear(g.waiters)
	for _, waits := range g.waits {
		for _, w := range waits {
			g.index(w.Wait)
		}
	}
}

// Waits lists the waits that last, in the order of their waiters.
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

// Empty reports whether no wait is remembered.
func (g *Graph) Empty() bool { return len(g.waits) == 0 }

// maxTold caps the waits that Describe lists.
const maxTold = 8

// Describe tells the first transaction of a cycle what happened and what to do.
func Describe(cycle []Wait) string {
	var text strings.Builder
	text.WriteString("deadlock: ")
	for i, w := range cycle {
		if i == maxTold {
			fmt.Fprintf(&text, "and so on, over %d transactions; ", len(cycle))
			break
		}
		fmt.Fprintf(&text, "%s waits for %s, locked by %s; ", w.Waiter, w.Row, w.Holder)
	}
	fmt.Fprintf(&text, "roll back %s and run it again: the others then go on", cycle[0].Waiter)
	return text.String()
}
