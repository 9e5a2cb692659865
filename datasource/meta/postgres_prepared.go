package meta

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/internal/aging"
)

const (
	// maxProven is the maximum number of entries in one generation of preparedCheck.proven. Each connection needs one
	// entry.
	maxProven = 1024
	// maxUseless is the number of consecutive useless results after which probes stop sending the check. It cannot help
	// with pools that do not prepare statements, or with programs that never use READ COMMITTED.
	maxUseless = 1000
)

// preparedCheck is a cheap substitute for the first indicator of a PostgreSQL table. With it, one catalogue query per
// connection covers that connection's later transactions too, without holding a lock between them.
//
// The server analyses a prepared statement again after each DDL statement on a table that it names, and the literal
// 'now' evaluates to the time of that analysis. The check is a prepared statement on the table that returns this time.
// Its result becomes "proven" when the first indicator, sent after it, shows an unchanged table. If a later probe gets
// a proven result, the table has not changed since.
type preparedCheck struct {
	// query is the check. Its result has the same columns as the first indicator's.
	query string
	// repeats is set if the latest result was already proven. The next probes then omit the first indicator.
	repeats atomic.Bool
	// useless counts the results that cannot become proven. A proven result resets it.
	useless atomic.Int32

	mu     sync.Mutex
	proven aging.Map[string, bool]
}

// newPreparedCheck builds the check for a table. otherParts are the parts of the indicator that can change without DDL
// on the table itself, so the check must still evaluate them. from is their FROM clause.
func newPreparedCheck(quoted, oid string, otherParts []string, from, ofSession string) *preparedCheck {
	// This is the start time of the transaction that analyses the statement. That transaction may analyse it twice, so
	// the query returns NULL within it.
	const analysed = "'now'::timestamptz"
	analysis := "pg_backend_pid(), ' ', " + analysed
	if len(otherParts) > 0 {
		analysis += ", (SELECT concat(" + strings.Join(otherParts, ", ") + ")" + from + ")"
	}
	// A new table that shadows the old name does not invalidate prepared statements. Including the OID in the text
	// gives the new table a different statement.
	onTable := "SELECT '" + oid + "'::regclass FROM ONLY " + quoted + " WHERE false"
	return &preparedCheck{query: "SELECT CASE WHEN " + analysed + " <> now() THEN concat(" + analysis + ") END, " + ofSession +
		" WHERE NOT EXISTS (" + onTable + ")"}
}

// Pipelined returns a variant of the probe for a connection that sends all its queries in one round trip. On
// PostgreSQL, the variant is cheaper if the driver keeps its statements prepared. In exchange, [Cache.Confirm]
// occasionally needs an additional query.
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

// isIn reports whether the probe of o included the check. c may be nil.
func (c *preparedCheck) isIn(o observation) bool {
	return c != nil && len(o.queries) > 0 && o.queries[0] == c.query
}

// analysisIn returns the result of the check in o, or "" if there is no usable result.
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

// recordResult updates lastWasProven and uselessResults from an observation. They determine which queries the next
// probes send.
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

// markProven records that the table was unchanged when the check returned the given result.
func (c *preparedCheck) prove(analysis string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.proven.Young() >= maxProven {
		c.proven.Age()
	}
	c.proven.Put(analysis, true)
}
