// Package plan decides how AT protects a statement.
//
// [New] maps a parsed statement, its arguments, its tables and the server's capabilities to a named [Strategy], or to a
// refusal. It does no I/O. Where a decision needs something that only the database knows, the strategy is to ask for
// it, and the plan is refined with the answer.
package plan

import (
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Strategy names a way to run a statement and to learn what it changed.
type Strategy string

const (
	// Direct runs a statement that has no rows to protect.
	Direct Strategy = "direct"

	// LockReturning adds the key columns to a locking read.
	LockReturning Strategy = "lock-returning"
	// LockThenSelect runs a locking read whose result has no single rows, and then selects the keys.
	LockThenSelect Strategy = "lock-then-select"
	// CheckThenRun notes the keys of the rows that a change is about to meet, and takes no images.
	CheckThenRun Strategy = "check-then-run"

	// Images runs an UPDATE or DELETE between a before and an after image.
	Images Strategy = "images"
	// ImagesByKeys is Images for clauses that might match other rows the second time. The imaged keys replace them.
	ImagesByKeys Strategy = "images-by-keys"
	// MultiTable is Images for each table that a join changes.
	MultiTable Strategy = "multi-table"

	// Returning takes all images from the statement's own result.
	Returning Strategy = "returning"
	// ImageReturning reads a before image, and takes the rest from the statement's result.
	ImageReturning Strategy = "image-returning"
	// PipelinedImage is ImageReturning where nothing depends on the before image, so both share a round trip.
	PipelinedImage Strategy = "pipelined-image"
	// WritableCTE gets both images from one rewritten statement, for rows that no query can find beforehand.
	WritableCTE Strategy = "writable-cte"

	// InsertByKeys reads new rows by keys that the statement gives, or that follow from the last insert ID.
	InsertByKeys Strategy = "insert-by-keys"
	// InsertByRange reads new rows from the first generated key on.
	InsertByRange Strategy = "insert-by-range"
	// InsertReturning reads new rows by the keys that the statement returns.
	InsertReturning Strategy = "insert-returning"
	// KeylessReturning takes new rows without a key from the statement's result.
	KeylessReturning Strategy = "keyless-returning"
	// KeylessPredicted works out new rows without a key from the statement's values.
	KeylessPredicted Strategy = "keyless-predicted"
	// Upsert searches the unique indexes for conflicting rows, before and after the statement.
	Upsert Strategy = "upsert"
	// UpsertReturning searches before, and learns the rest from the statement's result.
	UpsertReturning Strategy = "upsert-returning"

	// EvaluateKeys computes the Expressions of an INSERT, and goes on with Plan.WithRows.
	EvaluateKeys Strategy = "evaluate-keys"
	// SelectRows runs the query of an INSERT … SELECT, and goes on with Plan.WithSelected.
	SelectRows Strategy = "select-rows"
	// SelectValues runs the query of an INSERT … SELECT, and goes on with the INSERT … VALUES of Plan.WithValues.
	SelectValues Strategy = "select-values"
	// AskZero asks whether the session stores a key of 0, and goes on with Plan.WithZeroKey.
	AskZero Strategy = "ask-zero"
)

// Input is all that a plan depends on.
type Input struct {
	Dialect   dialect.Syntax
	Statement *sqlparse.Statement
	// Args are the arguments by position.
	Args []any
	// Relations has an entry for each of Names(Statement), and for the table beneath a view.
	Relations Relations
	// LocksOnly marks work that respects global locks, but is never undone.
	LocksOnly bool
}

// Plan is a strategy with its parameters.
type Plan struct {
	Input
	Strategy Strategy
	// Targets are the tables whose rows the statement changes or locks.
	Targets []Target

	// Keys are those of inserted rows. The database fills in the part at the position Generated, unless that is -1.
	Keys      [][]any
	Generated int
	// Conflicts are the searches of an upsert.
	Conflicts []Conflict
	// Expressions are the values that EvaluateKeys computes.
	Expressions []Position
	// Fallback replaces UpsertReturning if some rows have no certain conflict. It may be nil.
	Fallback *Plan

	// What refinements have found out.
	evaluated, selected, zeroKnown, zeroIsKey bool
}

// Writes reports whether a statement changes rows.
func Writes(st *sqlparse.Statement) bool {
	return st.Kind == sqlparse.Insert || st.Kind == sqlparse.Update || st.Kind == sqlparse.Delete
}

// Protected reports whether a statement changes or locks rows.
func Protected(st *sqlparse.Statement) bool { return Writes(st) || st.Kind == sqlparse.SelectForUpdate }

// New plans a statement. Any error is a refusal.
func New(in Input) (p Plan, err error) {
	p = Plan{Input: in, Strategy: Direct}
	st := in.Statement
	if temporary, err := in.temporary(); err != nil || temporary || !Protected(st) {
		return p, err
	}
	if p.Targets, err = in.targets(); err != nil {
		return p, err
	}
	// No global transaction can lock rows that have no key.
	keyed := p.Targets
	if slices.ContainsFunc(keyed, Target.keyless) {
		keyed = slices.DeleteFunc(slices.Clone(keyed), Target.keyless)
	}
	if len(keyed) == 0 && (in.LocksOnly || !Writes(st)) {
		return p, nil
	}
	if !Writes(st) {
		if p.Targets, p.Strategy = keyed, LockReturning; st.Head == "" {
			p.Strategy = LockThenSelect
		}
		return p, nil
	}
	// Without a declared primary key, work that is never undone may do anything, such as assign the key.
	if in.LocksOnly && !slices.ContainsFunc(keyed, func(t Target) bool { return t.Table.KeyIndex == "" }) {
		if st.Wrapped == nil || st.Head != "" {
			p.Targets, p.Strategy = keyed, CheckThenRun
		}
		return p, nil
	}
	for _, t := range p.Targets {
		if err := in.check(t); err != nil {
			return p, err
		}
	}
	switch {
	case st.Wrapped != nil && st.Head == "":
		return p.writableCTE()
	case st.Kind == sqlparse.Insert:
		return p.firstInsert()
	}
	p.Strategy = p.change()
	return p, nil
}

// change chooses the strategy of an UPDATE or DELETE.
func (p Plan) change() Strategy {
	st, t, caps := p.Statement, p.Targets[0], p.Dialect.Capabilities()
	switch {
	case st.Joined != nil && caps.MultiTableWrites:
		return MultiTable
	case !caps.ReturnsImages && st.Before.SQL != "":
		return ImagesByKeys
	case !caps.ReturnsImages || t.View != nil:
		return Images
	case len(t.Cascades()) > 0 || len(t.Table.Unproven) > 0:
		return ImageReturning
	case st.Kind == sqlparse.Delete:
		return Returning
	case slices.ContainsFunc(st.Set, t.Table.IsKey) || len(p.KnownRows().Rows) == 0:
		return ImageReturning // the image shows whether keys stay, and whether the change is too large
	case caps.ReturnsOld && st.Qualifier() != "old":
		return Returning
	case !st.Returns:
		return PipelinedImage
	}
	return ImageReturning
}

// writableCTE leaves one target for each query that writes. The actions of a MERGE share theirs.
func (p Plan) writableCTE() (Plan, error) {
	p.Strategy, p.Targets = WritableCTE, nil
	for _, q := range p.Statement.Wrapped.Queries {
		for i, st := range q.Changes {
			t, err := p.target(st)
			if err == nil {
				err = checkCTE(t, q.Merges)
			}
			if err != nil {
				return p, err
			}
			if i == 0 {
				p.Targets = append(p.Targets, t)
			}
		}
		if q.Merges && !p.Dialect.Capabilities().MergeReturns {
			return p, sqlparse.Refuse("MERGE on a version of "+p.Dialect.ID().String()+" before 17, which does not return the changed rows",
				"use INSERT … ON CONFLICT DO UPDATE")
		}
	}
	return p, checkPartitionUpserts(p.Targets)
}
