package meta

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/internal/aging"
)

// Each local transaction checks that no migration has changed a cached table. It
// sends a probe, which locks the table and runs indicators: queries whose results
// change when the table's definition does. An observation holds the results of one
// probe. On PostgreSQL, the first indicator reads the versions of the table's
// catalogue rows. This file avoids that catalogue query in most transactions.

const (
	// maxProven is the maximum number of entries in one generation of
	// preparedCheck.proven. When the young generation is full, the old generation is
	// dropped. Each connection needs one entry.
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
	// lastWasProven is set if the latest result was already proven. The next probes then omit the first indicator.
	lastWasProven atomic.Bool
	// uselessResults counts the results that cannot become proven, because they are
	// empty or were read from a transaction's snapshot. A proven result resets it.
	uselessResults atomic.Int32

	mu     sync.Mutex
	proven aging.Map[string, bool]
}

// newPreparedCheck builds the check for a table. otherParts are the parts of the indicator that can change without DDL
// on the table itself, so the check must still evaluate them. from is their FROM clause.
func newPreparedCheck(quoted, oid string, otherParts []string, from, sessionColumns string) *preparedCheck {
	// This is the start time of the transaction that analyses the statement. That
	// transaction may analyse the statement again after a migration and get the same
	// time, so the query returns NULL within that transaction.
	const analysedAt = "'now'::timestamptz"
	analysis := "pg_backend_pid(), ' ', " + analysedAt
	if len(otherParts) > 0 {
		analysis += ", (SELECT concat(" + strings.Join(otherParts, ", ") + ")" + from + ")"
	}
	// A new table that shadows the old name does not invalidate prepared statements. Including the OID in the text
	// gives the new table a different statement.
	onTable := "SELECT '" + oid + "'::regclass FROM ONLY " + quoted + " WHERE false"
	return &preparedCheck{query: "SELECT CASE WHEN " + analysedAt + " <> now() THEN concat(" + analysis + ") END, " + sessionColumns +
		" WHERE NOT EXISTS (" + onTable + ")"}
}

// Pipelined returns a variant of the probe for a connection that sends all its queries in one round trip. On
// PostgreSQL, the variant is cheaper if the driver keeps its statements prepared. In exchange, [Cache.Confirm]
// occasionally needs an additional query.
func (p Probe) Pipelined() Probe {
	if p.watch == nil || p.watch.prepared == nil {
		return p
	}
	// If the last result was proven, send the check instead of the first indicator.
	// Otherwise send both, so that the result can become proven. After too many
	// useless results, send no check.
	switch c := p.watch.prepared; {
	case c.lastWasProven.Load():
		p.Queries = slices.Concat([]string{c.query}, p.Queries[1:])
	case c.uselessResults.Load() < maxUseless:
		p.Queries = slices.Concat([]string{c.query}, p.Queries)
	}
	return p
}

// sentIn reports whether the probe of o included the check. c may be nil.
func (c *preparedCheck) sentIn(o observation) bool {
	return c != nil && len(o.queries) > 0 && o.queries[0] == c.query
}

// resultIn returns the result of the check in o, or "" if there is no usable result.
func (c *preparedCheck) resultIn(o observation) string {
	if !c.sentIn(o) {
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
func (c *preparedCheck) recordResult(o observation, fromSnapshot func(observation) bool) {
	if !c.sentIn(o) {
		return
	}
	result := c.resultIn(o)
	proven := c.isProven(result)
	c.lastWasProven.Store(proven)
	if proven {
		c.uselessResults.Store(0)
	} else if result == "" || fromSnapshot(o) {
		c.uselessResults.Add(1)
	}
}

func (c *preparedCheck) isProven(result string) bool {
	if result == "" {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.proven.Get(result)
}

// markProven records that the table was unchanged when the check returned the given result.
func (c *preparedCheck) markProven(result string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.proven.Young() >= maxProven {
		c.proven.Age()
	}
	c.proven.Put(result, true)
}
