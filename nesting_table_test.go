package qiao_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/saga"
)

// This file tests the table "Modes inside each other" of docs/transactions.md.

// rule says what becomes of inner work in an outer mode.
type rule string

const (
	joins    rule = "joins"    // it commits or rolls back with the outer transaction
	separate rule = "separate" // it is atomic by itself, and the outer mode's rollback leaves it to the application

	// The other rules are refusals. Each value is a part of the error's remedy.
	needsRun      rule = "inside tm.Run"
	needsOwnTx    rule = "transaction of its own"
	needsRunOrTag rule = "wrap such local work in Run"
	needsCommit   rule = "after Run has returned"
	needsFence    rule = "fence.Setup"
	needsConfirm  rule = "put it in Confirm"
)

// rules holds the rule for each kind of inner work.
type rules struct{ run, write, try rule }

// saga returns the rule for a saga's start, which is refused wherever a write would roll back.
func (r rules) saga() rule {
	if r.write == joins {
		return needsCommit
	}
	return separate
}

// outerMode is a place in which inner work runs.
type outerMode struct {
	name string
	rules
	// hasLocalTx is true if the mode keeps a local transaction open around the inner work.
	hasLocalTx bool
	// around returns work that runs inner in this mode, and then end, whose error makes the mode roll back. It records
	// the error of inner, or of the local transaction around it, in result.
	around func(inner, end work, result *outcome) work
	// isTry is true if a cancel undoes the mode's local writes, but could not take back a message.
	isTry bool
	// final is true if the mode cannot roll back after the inner work, and so does not run end.
	final bool
}

func (w *world) sagaModes() (modes []outerMode) {
	inStep := rules{separate, separate, needsOwnTx}
	for _, e := range []struct {
		name          string
		engine        *saga.Engine
		local, remote rules
	}{
		{"coordinated", w.coordinated, inStep, inStep},
		{"standalone", w.standalone, rules{separate, separate, needsRun}, rules{separate, needsRunOrTag, needsRun}},
	} {
		local := func(body work) work { return body }
		for _, kind := range []struct {
			name  string
			rules rules
			saga  func(engine *saga.Engine, do, undo, last work) work
			call  func(work) work
		}{{"code", e.local, w.codeSaga, local}, {"machine", e.local, w.machineSaga, local}, {"callee of", e.remote, w.codeSaga, w.remote}} {
			name := e.name + " " + kind.name
			modes = append(modes, outerMode{name: name + " step", rules: kind.rules, around: func(inner, end work, result *outcome) work {
				return kind.saga(e.engine, result.record(kind.call(inner)), nothing, end)
			}}, outerMode{name: name + " compensation", rules: kind.rules, final: true, around: func(inner, _ work, result *outcome) work {
				return kind.saga(e.engine, nothing, result.absorb(kind.call(inner)), decline)
			}})
		}
	}
	return modes
}

func (w *world) tccModes(t *testing.T) (modes []outerMode) {
	absorb := func(phase func(context.Context, int) error, result *outcome) func(context.Context, int) error {
		return func(ctx context.Context, arg int) error {
			result.set(phase(ctx, arg))
			return nil
		}
	}
	for prefix, fenced := range map[string]bool{"": false, "fenced ": true} {
		inTry, outside := rules{separate, needsFence, joins}, rules{separate, needsFence, needsRun}
		if fenced {
			outside.write = separate
			inTry = outside
		}
		modes = append(modes, outerMode{name: prefix + "try", rules: inTry, isTry: true, hasLocalTx: fenced, around: func(inner, end work, result *outcome) work {
			return w.runToEnd(t, result.record(w.try(w.action(fenced, inner, nothing, nothing))), end)
		}}, outerMode{name: prefix + "confirm", rules: outside, hasLocalTx: fenced, final: true, around: func(inner, _ work, result *outcome) work {
			a := w.action(fenced, nothing, inner, nothing)
			a.Confirm = absorb(a.Confirm, result)
			return w.runToEnd(t, w.try(a))
		}}, outerMode{name: prefix + "cancel", rules: outside, hasLocalTx: fenced, final: true, around: func(inner, _ work, result *outcome) work {
			a := w.action(fenced, nothing, nothing, inner)
			a.Cancel = absorb(a.Cancel, result)
			return w.runToEnd(t, w.try(a), decline)
		}})
	}
	return modes
}

// runToEnd is like run, and also checks that phase two succeeds.
func (w *world) runToEnd(t *testing.T, parts ...work) work {
	return func(ctx context.Context, db outbox.Execer) error {
		var id string
		runErr := w.run(readXID(&id), sequence(parts...))(ctx, db)
		status, err := w.q.Client().TM().Wait(ctx, id)
		assert.NoError(t, err)
		assert.Contains(t, []protocol.GlobalStatus{protocol.StatusCommitted, protocol.StatusRollbacked}, status)
		return runErr
	}
}

func readXID(into *string) work {
	return func(ctx context.Context, _ outbox.Execer) error {
		*into = xid.FromContext(ctx)
		return nil
	}
}

func (w *world) outerModes(t *testing.T) []outerMode {
	handle := func(inner work) work {
		return func(ctx context.Context, _ outbox.Execer) error {
			_, err := w.inbox.Apply(ctx, w.newName(), func(tx *sql.Tx) error { return inner(ctx, tx) })
			return err
		}
	}
	fencedStep := func(inner work) work {
		return func(ctx context.Context, _ outbox.Execer) error {
			return w.fence.Step(ctx, w.newName(), "step", func(ctx context.Context, tx *sql.Tx) error { return inner(ctx, tx) })
		}
	}
	return append(append(w.sagaModes(), w.tccModes(t)...),
		outerMode{name: "Run", rules: rules{joins, joins, joins}, around: func(inner, end work, result *outcome) work {
			return w.runToEnd(t, result.record(inner), end)
		}},
		outerMode{name: "Run in step", rules: rules{joins, joins, joins}, around: func(inner, end work, result *outcome) work {
			return w.codeSaga(w.coordinated, w.run(result.record(inner), end), nothing, nothing)
		}},
		outerMode{name: "callee of Run in step", rules: rules{joins, joins, joins}, around: func(inner, end work, result *outcome) work {
			return w.codeSaga(w.coordinated, w.run(result.record(w.remote(inner)), end), nothing, nothing)
		}},
		outerMode{name: "fenced callee of step", rules: rules{separate, separate, needsRun}, hasLocalTx: true, around: func(inner, end work, result *outcome) work {
			return w.codeSaga(w.standalone, result.record(w.remote(fencedStep(inner))), nothing, end)
		}},
		outerMode{name: "handler", rules: rules{separate, needsRunOrTag, needsRun}, hasLocalTx: true, around: func(inner, end work, result *outcome) work {
			return handle(sequence(result.record(inner), end))
		}},
		outerMode{name: "handler in Run", rules: rules{joins, joins, joins}, hasLocalTx: true, around: func(inner, end work, result *outcome) work {
			return w.runToEnd(t, result.record(handle(inner)), end)
		}},
	)
}

// innerWork adds 10 to a row, and then runs end, whose error makes the work fail.
type innerWork struct {
	name           string
	rule           rule
	ownsConnection bool
	build          func(row int, end work, result *outcome) work
}

func (w *world) innerWorks(r outerMode) []innerWork {
	message := r.write
	if r.isTry && r.write != needsFence {
		message = needsConfirm
	}
	return []innerWork{
		{"Run", r.run, true, func(row int, end work, _ *outcome) work { return w.run(add(row, 10), end) }},
		{"write", r.write, false, func(row int, end work, _ *outcome) work { return sequence(end, add(row, 10)) }},
		{"message", message, false, func(row int, end work, _ *outcome) work {
			put := func(ctx context.Context, db outbox.Execer) error {
				return w.outbox.Put(ctx, db, outbox.Message{Topic: fmt.Sprint(row)})
			}
			return w.localTx(add(row, 10), put, end)
		}},
		{"try", r.try, r.try == joins, func(row int, end work, _ *outcome) work {
			return w.try(w.action(true, sequence(add(row, 10), end), nothing, add(row, -10)))
		}},
		{"saga", r.saga(), true, func(row int, end work, result *outcome) work {
			start := w.codeSaga(w.coordinated, result.record(add(row, 10)), add(row, -10), result.record(end))
			if r.saga() == needsCommit {
				return result.record(start)
			}
			return start
		}},
	}
}

type nestingCase struct {
	name                             string
	innerFails, outerFails, rowTaken bool
}

func failIf(fails bool) work {
	if fails {
		return decline
	}
	return nothing
}

func TestModesInsideEachOther(t *testing.T) {
	cases := []nestingCase{
		{name: "both succeed"},
		{name: "inner fails", innerFails: true},
		{name: "outer fails", outerFails: true},
		{name: "row is taken", rowTaken: true},
	}
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, impatient(driver, dsn))
		w.openMessageTables(t, driver)
		for _, outer := range w.outerModes(t) {
			for _, inner := range w.innerWorks(outer) {
				if driver == "sqlite" && outer.hasLocalTx && inner.ownsConnection {
					continue // SQLite has one writer at a time.
				}
				for _, c := range cases {
					if outer.final && c.outerFails {
						continue
					}
					t.Run(inner.name+" in "+outer.name+"/"+c.name, func(t *testing.T) { c.check(t, w, outer, inner) })
				}
			}
		}
	})
}

// impatient returns the settings of a database whose statements soon give up on a locked row.
func impatient(driver, dsn string) qiao.DBConfig {
	return qiao.DBConfig{Driver: driver, DSN: dsn, LockWait: 10 * time.Millisecond, HoldWait: 10 * time.Millisecond}
}

func (c nestingCase) check(t *testing.T, w *world, outer outerMode, inner innerWork) {
	row := w.newRow(t)
	rollBack := func() {}
	if c.rowTaken {
		rollBack = w.hold(t, add(row, 1))
	}
	var result outcome
	// The outer mode's error differs from mode to mode, so the test judges the inner error and the data.
	_ = outer.around(inner.build(row, failIf(c.innerFails), &result), failIf(c.outerFails), &result)(t.Context(), w.db)
	rollBack()

	err := result.get(t)
	kept := 0
	refused := inner.rule != joins && inner.rule != separate
	switch {
	case c.innerFails && inner.name == "write": // it fails before its only statement
		assert.ErrorIs(t, err, errDeclined)
	case refused:
		assert.ErrorContains(t, err, string(inner.rule))
	case c.rowTaken:
		assert.ErrorIs(t, err, qiao.ErrLockConflict)
	case c.innerFails:
		assert.ErrorIs(t, err, errDeclined)
	default:
		assert.NoError(t, err)
		if !c.outerFails || inner.rule != joins {
			kept = 1
		}
	}
	assert.Equal(t, 10*kept, w.balance(t, row))
	if inner.name == "message" {
		assert.Equal(t, kept, w.number(t, "SELECT count(*) FROM qiao_outbox WHERE topic = '%d'", row))
	}
}
