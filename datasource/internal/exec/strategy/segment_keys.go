package strategy

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
)

// A Segment is a run of consecutive statements in a batch that AT sends together,
// and each Step is one of them. Before they run, the executor queues for all their
// rows at the coordinator in one request. This file collects the lock keys for that
// request.

// keysByMode collects the lock keys of several statements, grouped by the lock mode that each statement needs.
type keysByMode map[lockMode]*image.Locks

// lockMode is the mode of a global lock: exclusive (the zero value), or shared. A
// debit of a counter column, as in SET n = n - 1, takes a shared lock. group names
// the transactions that may share it.
type lockMode struct {
	shared bool
	group  string
}

// add adds the keys of rows in the lock mode that the statement s needs.
func (k keysByMode) add(ctx context.Context, s *Step, rows image.Image) {
	var mode lockMode
	table := s.Targets[0].Table
	if s.debitMode(ctx) == journal.SharedDebit {
		mode = lockMode{shared: true, group: counter.Group(table)}
	}
	if k[mode] == nil {
		k[mode] = new(s.Session.Source.EmptyLocks) // a pointer to a copy of the empty set
	}
	_ = k[mode].Add(table, rows) // Ignore an invalid key here. If the row exists, recording it reports the error.
}

// union returns the keys of all lock modes as one set.
func (k keysByMode) union() lockkey.Set {
	var sets []lockkey.Set
	for mode, rows := range k {
		if mode.shared {
			sets = append(sets, lockkey.Shared(mode.group, rows.String()))
		} else {
			sets = append(sets, lockkey.Exclusive(rows.String()))
		}
	}
	return lockkey.Union(sets...)
}

// Foresee returns the lock keys of the rows that the statements will probably change, so that the executor can reserve
// them. If a statement does not give its rows by primary key, Foresee looks them up
// without taking locks (peeks).
func (g *Segment) Foresee(ctx context.Context) (lockkey.Set, error) {
	keys := keysByMode{}
	var peeking []*Step
	var peeks []session.Command
	for _, s := range g.Steps {
		if !s.TouchesRows() {
			continue
		}
		known := s.KnownRows()
		keys.add(ctx, s, known)
		if len(known.Rows) > 0 && len(s.Conflicts) <= len(s.Statement.Rows) {
			// The keys are known, and an upsert has no further unique indexes to search.
			continue
		}
		columns := rowread.KeyColumns(s.Targets[0].Table)
		if query := s.PeekQuery(s.Targets[0], columns); query.SQL != "" {
			peeking = append(peeking, s)
			peeks = append(peeks, session.Command{Statement: query, Extra: len(columns)})
		}
	}

	answers, err := g.runQueries(ctx, peeks) // after an error, answers may still have the earlier results
	for i, answer := range answers {
		s := peeking[i]
		table := s.Targets[0].Table
		if rows, err := s.Reader.Decode(table, rowread.KeyColumns(table), answer.Extra, 0); err == nil {
			// Ignore errors, since the keys are only a hint.
			keys.add(ctx, s, rows)
		}
	}
	return keys.union(), err
}

// Matched returns the lock keys of the existing rows that the statements have changed.
func (g *Segment) Matched(ctx context.Context) lockkey.Set {
	keys := keysByMode{}
	for _, s := range g.Steps {
		if s.TouchesRows() {
			keys.add(ctx, s, g.matched[s])
		}
	}
	return keys.union()
}
