// Package plan decides how AT protects an SQL statement.
//
// To roll a statement back, AT needs the changed rows as they were before it (the before image) and after it (the after
// image). The way to get them depends on the statement, its tables and the database. [New] takes a parsed statement,
// its arguments, its tables and the server's capabilities, and chooses a [Strategy]. If no strategy is safe, it returns
// a refusal: an error that explains why AT cannot protect the statement. Package exec/strategy executes the resulting
// [Plan].
//
// The package does no I/O. If a decision needs information that only the database has, New returns a preliminary
// strategy such as [EvaluateKeys]. The executor then runs a query, and refines the plan with a method such as
// [Plan.WithRows].
//
// Start with [New] and the list of strategies. The files in testdata show the plans of many example statements.
package plan

import (
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Strategy identifies a way to run a statement and to find out which rows it changed.
type Strategy string

const (
	// Direct runs the statement unchanged, because it has no rows to protect.
	Direct Strategy = "direct"

	// LockReturning adds the primary key columns to the result of a locking read, to learn which rows it locked.
	LockReturning Strategy = "lock-returning"
	// LockThenSelect runs a locking read, and then selects the keys of its rows with a second query. It is used if
	// result rows do not correspond to table rows, as with aggregates.
	LockThenSelect Strategy = "lock-then-select"
	// CheckThenRun collects the keys of the rows that a write is about to change, so that COMMIT can check their global
	// locks. It takes no images, and is used only for LocksOnly work.
	CheckThenRun Strategy = "check-then-run"

	// Images reads the before image, runs an UPDATE or DELETE, and reads the after image.
	Images Strategy = "images"
	// ImagesByKeys works like Images, but replaces the statement's WHERE with the keys of the before image. It is used
	// for clauses that might match different rows when they are evaluated a second time.
	ImagesByKeys Strategy = "images-by-keys"
	// MultiTable works like Images, for each table that an UPDATE or DELETE with joins changes.
	MultiTable Strategy = "multi-table"

	// Returning takes all images from the statement's RETURNING clause.
	Returning Strategy = "returning"
	// ImageReturning reads the before image with a query, and takes the changed rows from RETURNING.
	ImageReturning Strategy = "image-returning"
	// PipelinedImage works like ImageReturning, but sends the before image query and the statement in one round trip.
	// It is used if no decision depends on the before image.
	PipelinedImage Strategy = "pipelined-image"
	// WritableCTE rewrites a PostgreSQL statement into one query that makes the changes and returns both images. It is
	// used if no separate query could find the rows beforehand.
	WritableCTE Strategy = "writable-cte"

	// InsertByKeys reads the new rows by primary keys that the statement gives, or that follow from the last insert ID.
	InsertByKeys Strategy = "insert-by-keys"
	// InsertByRange reads the new rows by scanning upwards from the first generated key.
	InsertByRange Strategy = "insert-by-range"
	// InsertReturning reads the new rows by the primary keys that the statement returns.
	InsertReturning Strategy = "insert-returning"
	// KeylessReturning takes the new rows of a table without a primary key from RETURNING.
	KeylessReturning Strategy = "keyless-returning"
	// KeylessPredicted computes the new rows of a table without a primary key from the statement's values.
	KeylessPredicted Strategy = "keyless-predicted"
	// Upsert handles an INSERT that updates, replaces or skips conflicting rows. It searches the unique indexes for
	// these rows before and after the statement.
	Upsert Strategy = "upsert"
	// UpsertReturning searches for conflicting rows before the statement, and learns the changed rows from RETURNING.
	UpsertReturning Strategy = "upsert-returning"

	// EvaluateKeys has the database compute the Expressions of an INSERT. Planning continues with Plan.WithRows.
	EvaluateKeys Strategy = "evaluate-keys"
	// SelectRows runs the query of an INSERT … SELECT to learn the keys of its rows. Planning continues with
	// Plan.WithSelected.
	SelectRows Strategy = "select-rows"
	// SelectValues runs the query of an INSERT … SELECT. Plan.WithValues then turns the statement into an INSERT …
	// VALUES of the result.
	SelectValues Strategy = "select-values"
	// AskZero asks the database whether the session stores 0 in an AUTO_INCREMENT column, or generates a key for it.
	// Planning continues with Plan.WithZeroKey.
	AskZero Strategy = "ask-zero"
)

// Input holds everything that a plan depends on.
type Input struct {
	Dialect   dialect.Syntax
	Statement *sqlparse.Statement
	// Args holds the statement's arguments in positional order.
	Args []any
	// Relations has an entry for each name in Names(Statement), and for the underlying table of a view.
	Relations Relations
	// LocksOnly marks work outside of a global transaction that respects global locks, but is never undone.
	LocksOnly bool
	// Callback marks the LocksOnly work of a saga step or a TCC function.
	Callback bool
}

// Plan holds the strategy that was chosen for a statement, and the parameters that the strategy needs.
type Plan struct {
	Input
	Strategy Strategy
	// Targets are the tables whose rows the statement changes or locks.
	Targets []Target

	// Keys holds the primary key of each inserted row. For KeylessPredicted it holds all stored columns instead.
	Keys [][]any
	// Generated is the position within each key of the column that the database generates, or -1.
	Generated int
	// Conflicts lists the searches for existing rows that an upsert may conflict with.
	Conflicts []Conflict
	// Expressions locates the values that EvaluateKeys computes.
	Expressions []Position
	// Fallback is a WritableCTE plan that replaces UpsertReturning if the searches may miss a conflicting row. It may
	// be nil.
	Fallback *Plan

	// The following fields record earlier refinements.

	evaluated bool // WithRows has replaced the rows of the INSERT
	selected  bool // WithSelected has supplied the result of the INSERT's query
	zeroKnown bool // WithZeroKey has been called
	zeroIsKey bool // the session stores 0 in an AUTO_INCREMENT column, instead of generating a key
}

// Writes reports whether a statement changes rows.
func Writes(st *sqlparse.Statement) bool {
	return st.Kind == sqlparse.Insert || st.Kind == sqlparse.Update || st.Kind == sqlparse.Delete
}

// Protected reports whether a statement changes or locks rows.
func Protected(st *sqlparse.Statement) bool { return Writes(st) || st.Kind == sqlparse.SelectForUpdate }

// New chooses the strategy for a statement. Any error is a refusal, which means that AT cannot protect the statement.
func New(in Input) (p Plan, err error) {
	p = Plan{Input: in, Strategy: Direct}
	st := in.Statement
	onlyTemporary, err := in.usesOnlyTemporaryTables()
	if err != nil {
		return p, err
	}
	if onlyTemporary || !Protected(st) {
		return p, nil
	}
	p.Targets, err = in.targets()
	if err != nil {
		return p, err
	}

	// Rows without a primary key cannot have global locks, so there are no locks to wait for on such tables.
	keyed := p.Targets
	if slices.ContainsFunc(keyed, Target.keyless) {
		keyed = slices.DeleteFunc(slices.Clone(keyed), Target.keyless)
	}
	if len(keyed) == 0 && (in.LocksOnly || !Writes(st)) {
		return p, nil
	}
	if !Writes(st) { // The statement is a locking read.
		p.Targets = keyed
		p.Strategy = LockReturning
		if st.Head == "" { // AT cannot add result columns to this statement.
			p.Strategy = LockThenSelect
		}
		return p, nil
	}

	// If no table declares a primary key, a unique index serves as the key. LocksOnly work may then do anything,
	// including assigning that key, because it is never undone.
	declaresPrimaryKey := func(t Target) bool { return t.Table.KeyIndex == "" }
	if in.LocksOnly && !slices.ContainsFunc(keyed, declaresPrimaryKey) {
		// A statement that could only run as a WritableCTE has no rows that a query
		// could find beforehand, so it stays Direct.
		if st.Wrapped == nil || st.Head != "" {
			p.Targets = keyed
			p.Strategy = CheckThenRun
		}
		return p, nil
	}

	for _, t := range p.Targets {
		err := in.checkWrite(t)
		if err != nil && in.Callback && st.Wrapped == nil && !st.Unrepeatable { // Its rows can still be checked.
			p.Targets = keyed
			p.Strategy = CheckThenRun
			return p, nil
		}
		if err != nil {
			return p, err
		}
	}
	switch {
	case st.Wrapped != nil && st.Head == "": // No query can find its rows beforehand, as with a MERGE.
		return p.planWritableCTE()
	case st.Kind == sqlparse.Insert:
		return p.planInsert()
	}
	p.Strategy = p.chooseChangeStrategy()
	return p, nil
}

// chooseChangeStrategy chooses the strategy of an UPDATE or DELETE. ReturnsImages
// means PostgreSQL, where RETURNING gives the changed rows. There, a separate query
// for the before image is avoided or pipelined, unless a decision depends on it.
func (p Plan) chooseChangeStrategy() Strategy {
	st := p.Statement
	t := p.Targets[0]
	caps := p.Dialect.Capabilities()
	switch {
	case st.Joined != nil && caps.MultiTableWrites:
		return MultiTable
	case !caps.ReturnsImages && st.Unrepeatable:
		return ImagesByKeys
	case !caps.ReturnsImages || t.View != nil:
		return Images
	case len(t.Cascades()) > 0 || len(t.Table.Unproven) > 0:
		// Foreign key actions and NOT VALID constraints must be examined before the rows
		// change.
		return ImageReturning
	case st.Kind == sqlparse.Delete:
		return Returning
	case slices.ContainsFunc(st.Set, t.Table.IsKey) || len(p.KnownRows().Rows) == 0:
		// The before image shows whether primary keys stay the same, and whether the change is too large.
		return ImageReturning
	case caps.ReturnsOld && st.Qualifier() != "old": // A table or alias named old would hide RETURNING's old row.
		return Returning
	case !st.Returns:
		return PipelinedImage
	}
	return ImageReturning
}

// planWritableCTE plans the WritableCTE strategy, with one target for each query that writes. All actions of a MERGE share
// one target.
func (p Plan) planWritableCTE() (Plan, error) {
	p.Strategy = WritableCTE
	p.Targets = nil
	for _, q := range p.Statement.Wrapped.Queries {
		for i, st := range q.Changes {
			t, err := p.target(st)
			if err != nil {
				return p, err
			}
			if err := checkCTE(t, q.Merges); err != nil {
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
