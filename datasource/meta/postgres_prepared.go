package meta

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/internal/aging"
)

const (
	// maxProven bounds a generation of proven analyses, of which each connection has one.
	maxProven = 1024
	// maxUseless is how many answers in a row may prove nothing before the check is given up. Some pools prepare no
	// statements, and some programs use no READ COMMITTED.
	maxUseless = 1000
)

// preparedCheck lets one look at PostgreSQL's catalogue serve the later transactions of a connection, without any lock
// in between.
//
// The server analyses a prepared statement again after each DDL on a table that it names, and the literal 'now' is the
// time of that analysis. So the check is a statement on the table that returns this time. Once the first indicator has
// agreed behind it, the same answer shows that the table has not changed since.
type preparedCheck struct {
	// query has the columns of the first indicator.
	query string
	// repeats says whether the latest answer is a proven one.
	repeats atomic.Bool
	// useless counts answers that can prove nothing. A proven one resets it.
	useless atomic.Int32

	mu     sync.Mutex
	proven aging.Map[string, bool]
}

// newPreparedCheck takes the parts of the indicator that can change without DDL on the table itself, with their FROM.
func newPreparedCheck(quoted, oid string, otherParts []string, from, ofSession string) *preparedCheck {
	const analysed = "'now'::timestamptz" // the start of the transaction that analyses it, which may do so twice
	analysis := "pg_backend_pid(), ' ', " + analysed
	if len(otherParts) > 0 {
		analysis += ", (SELECT concat(" + strings.Join(otherParts, ", ") + ")" + from + ")"
	}
	// A new table that hides the former one invalidates nothing. With its OID it gets a statement of its own.
	onTable := "SELECT '" + oid + "'::regclass FROM ONLY " + quoted + " WHERE false"
	return &preparedCheck{query: "SELECT CASE WHEN " + analysed + " <> now() THEN concat(" + analysis + ") END, " + ofSession +
		" WHERE NOT EXISTS (" + onTable + ")"}
}

// Pipelined returns the probe for a connection that sends all its queries in one round trip. On PostgreSQL that is
// cheaper if the driver keeps its statements prepared. [Cache.Confirm] then needs a further query now and then.
func (p Probe) Pipelined() Probe {
	if p.watch == nil || p.watch.prepared == nil {
		return p
	}
	switch c := p.watch.prepared; {
	case c.repeats.Load():
		p.Queries = slices.Concat([]string{c.query}, p.Queries[1:])
	case c.useless.Load() < maxUseless:
		p.Queries = slices.Concat([]string{c.query}, p.Queries)
	}
	return p
}

func (c *preparedCheck) isIn(o observation) bool {
	return c != nil && len(o.queries) > 0 && o.queries[0] == c.query
}

// analysisIn returns what the check has answered, or "" if that can prove nothing.
func (c *preparedCheck) analysisIn(o observation) string {
	if !c.isIn(o) {
		return ""
	}
	r := firstRow(o.answers[0])
	if r.text(0) == "" {
		return ""
	}
	return r.text(0) + " " + r.text(1)
}

// note decides by an observation what the next probes ask.
func (c *preparedCheck) note(o observation, fromSnapshot func(observation) bool) {
	if !c.isIn(o) {
		return
	}
	analysis := c.analysisIn(o)
	proven := c.isProven(analysis)
	c.repeats.Store(proven)
	if proven {
		c.useless.Store(0)
	} else if analysis == "" || fromSnapshot(o) {
		c.useless.Add(1)
	}
}

func (c *preparedCheck) isProven(analysis string) bool {
	if analysis == "" {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.proven.Get(analysis)
}

func (c *preparedCheck) prove(analysis string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.proven.Young() >= maxProven {
		c.proven.Age()
	}
	c.proven.Put(analysis, true)
}
