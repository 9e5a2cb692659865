package plan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Step describes one SQL statement that a strategy normally sends. It is used only to explain plans.
type Step struct {
	Name string
	// Pipelined is true if the step can share a round trip with BEGIN.
	Pipelined bool
}

// Outline describes a plan for people, as `qiao explain` prints it. stages names the strategies in order, and steps
// lists the statements that they send. If a strategy needs information from the database, Outline assumes a typical
// result and continues with the refined plan.
func (p Plan) Outline() (stages []string, steps []Step, err error) {
	for {
		stages = append(stages, string(p.Strategy))
		steps = append(steps, p.steps()...)
		switch p.Strategy {
		case AskZero:
			p, err = p.WithZeroKey(false /* stored */)
		case SelectRows:
			p, err = p.WithSelected(p.dummyResult())
		case SelectValues:
			p, _, err = p.WithValues(p.dummyResult())
		case EvaluateKeys:
			p, err = p.WithRows(p.dummyEvaluatedRows())
		default:
			return stages, steps, nil
		}
		if err != nil {
			return nil, nil, err
		}
	}
}

// dummyResult returns one row that stands in for the result of the query of an INSERT … SELECT. Its values are
// times. The planner does not convert times, so it accepts them for a column of any type.
func (p Plan) dummyResult() [][]any {
	columns := p.Targets[0].InsertColumns()
	return [][]any{slices.Repeat([]any{time.Time{}}, len(columns))}
}

// dummyEvaluatedRows returns the rows of the INSERT with a dummy value in place of each of p.Expressions. As in
// dummyResult, that value is a time.
func (p Plan) dummyEvaluatedRows() [][]sqlparse.Value {
	rows := slices.Clone(p.Targets[0].Statement.Rows)
	for _, e := range p.Expressions {
		rows[e.Row] = slices.Clone(rows[e.Row])
		rows[e.Row][e.Column] = sqlparse.Value{Kind: sqlparse.ValueLiteral, Literal: time.Time{}}
	}
	return rows
}

// steps lists the statements that the plan's current strategy sends. The before
// image and the after image are the queries for the statement's rows before and
// after it.
func (p Plan) steps() (steps []Step) {
	add := func(when bool, name string) {
		if when {
			steps = append(steps, Step{Name: name})
		}
	}
	is := func(strategies ...Strategy) bool { return slices.Contains(strategies, p.Strategy) }

	// A preliminary strategy only asks the database for information.
	add(is(AskZero), "ask whether 0 is a key")
	add(is(SelectRows, SelectValues), "select the new rows")
	add(is(SelectValues), "check the session's settings")
	add(is(EvaluateKeys), "compute the keys")
	if len(steps) > 0 {
		return steps
	}

	// The steps before the application's statement.
	readsBeforeImage := is(Images, ImagesByKeys, MultiTable, ImageReturning, PipelinedImage) || len(p.Conflicts) > 0
	for i, t := range p.Targets {
		if readsBeforeImage || (is(WritableCTE) && len(t.Cascades()) > 0) {
			steps = append(steps, Step{Name: "before image", Pipelined: i == 0})
			add(t.View != nil && len(p.Conflicts) == 0, "rows beneath the view")
			add(len(t.Cascades()) > 0, "look for referring rows")
		}
	}
	add(is(InsertByKeys) && p.selected, "look for the keys")
	add(is(KeylessPredicted), "convert the values")
	add(is(WritableCTE, InsertByRange), "SAVEPOINT")

	steps = append(steps, Step{Name: "statement", Pipelined: is(Returning, PipelinedImage) && !p.Statement.Returns})

	// The steps after the application's statement.
	add(is(WritableCTE) && slices.ContainsFunc(p.Targets, Target.UpsertsPartitions), "check that the rows are new; if not, lock them and run again")
	add(is(WritableCTE), "RELEASE SAVEPOINT")
	for _, t := range p.Targets {
		add(is(LockThenSelect), "select the keys")
		add(p.readsAfterImage(t), "after image")
	}
	return steps
}

// readsAfterImage reports whether the plan's strategy normally reads the after image of t with a separate
// query.
func (p Plan) readsAfterImage(t Target) bool {
	switch p.Strategy {
	case MultiTable, InsertByKeys, InsertByRange, InsertReturning, Upsert:
		return true
	case UpsertReturning:
		return !p.Dialect.Capabilities().ReturnsImages
	case Images, ImagesByKeys:
		return p.Statement.Kind == sqlparse.Update || p.Statement.Ignores || t.View != nil
	}
	return false
}

// OtherLocks describes, for people, the global locks that the statement needs in addition to the keys from KnownRows.
func (p Plan) OtherLocks() (locks []string) {
	for _, t := range p.Targets {
		if t.keyless() {
			continue
		}
		name := t.Table.FullName()
		st := t.Statement
		if len(p.KnownRows().Rows) == 0 {
			locks = append(locks, fmt.Sprintf("each affected row of %s, by (%s)", name, strings.Join(t.Table.PrimaryKey, ", ")))
		}
		if !Writes(p.Statement) {
			continue
		}
		changesValue := func(u schema.UniqueColumn) bool {
			if t.Table.IsKey(u.Name) {
				return false
			}
			return st.Kind != sqlparse.Update || containsFold(st.Set, u.Name+u.Folds)
		}
		for _, key := range t.Table.Unique {
			if slices.ContainsFunc(key.Columns, changesValue) {
				locks = append(locks, "values taken or given up in the unique index "+key.Name)
			}
		}
		for _, key := range t.Cascades() {
			locks = append(locks, "rows of "+schema.FullName(key.Schema, key.Table)+" that a foreign key changes")
		}
	}
	if p.Strategy != Direct && !Writes(p.Statement) {
		locks = append(locks, "(a locking read waits for these locks, but does not take them)")
	}
	return locks
}
