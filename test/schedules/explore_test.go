package schedules

import (
	"iter"
	"slices"
)

// explore yields each schedule of a scenario, depth first. It plays one schedule to its end, and then returns to the
// choices that it skipped. A database cannot be forked, so every schedule is played from the start.
func (d *database) explore(sc *scenario, on *service) iter.Seq[run] {
	return func(yield func(run) bool) {
		for pending := [][]choice{nil}; len(pending) > 0; {
			last := len(pending) - 1
			r, alternatives := d.follow(sc, on, pending[last])
			if !yield(r) {
				return
			}
			pending = append(pending[:last], alternatives...)
		}
	}
}

// follow plays the first schedule that begins with prefix, and returns the prefixes of the schedules that branch off
// from it.
func (d *database) follow(sc *scenario, on *service, prefix []choice) (r run, alternatives [][]choice) {
	w := &walk{prefix: prefix}
	r = d.play(sc, on, w)
	r.choices = w.made
	return r, w.alternatives
}

// walk is the strategy that replays a prefix of choices, and then always takes the first enabled choice.
type walk struct {
	prefix, made []choice
	// alternatives are the prefixes of the other schedules that begin like this schedule.
	alternatives [][]choice
}

func (w *walk) choose(enabled []choice) choice {
	chosen := enabled[0]
	switch next := len(w.made); {
	case next >= len(w.prefix):
		for _, other := range enabled[1:] {
			w.alternatives = append(w.alternatives, append(slices.Clone(w.made), other))
		}
	case slices.Contains(enabled, w.prefix[next]): // the database may have woken its waiters in another order
		chosen = w.prefix[next]
	}
	w.made = append(w.made, chosen)
	return chosen
}

func (w *walk) delays(c choice) bool {
	next := len(w.made)
	if next >= len(w.prefix) {
		w.alternatives = append(w.alternatives, append(slices.Clone(w.made), c))
		return false
	}
	if w.prefix[next] == c {
		w.made = append(w.made, c)
	}
	return w.prefix[next] == c
}

// serial is the strategy that runs each transaction to its end, in the order of a list.
type serial struct {
	order   []int
	results []result
}

func (s serial) choose(enabled []choice) choice {
	return slices.MinFunc(enabled, func(a, b choice) int { return s.rank(a) - s.rank(b) })
}

func (s serial) rank(c choice) int {
	rank := 2 * slices.Index(s.order, c.who)
	if (c.action == commitChoice) != s.results[c.who-1].committed {
		rank++
	}
	return rank
}

func (serial) delays(choice) bool { return false }
