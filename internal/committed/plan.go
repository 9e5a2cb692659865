// Package committed finds the undecided changes that can affect a statement, and rewrites a query so that it does not see
// them. It does no I/O.
//
// AT commits each branch in its database at once, so a table holds changes that may yet be rolled back. The undo records
// show both versions of each such row. A change "matters" to a statement if one of these versions passes the statement's
// conditions. A row's "committed version" is its state without the changes of undecided transactions.
//
// Start with [Analyze], whose [Plan] lists the tables to ask the coordinator about. [ChangesOf] converts the undo records of
// their writers, [Plan.Test] selects the changes that matter, and [JudgeRun] or [JudgeSnapshot] decides what follows.
// [Plan.Rewrite] gives a query the committed versions. See "Committed reads" in datasource/at/DESIGN.md.
package committed

import (
	"cmp"
	"slices"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Statement is a statement with its arguments.
type Statement struct {
	Dialect schema.Dialect
	Tree    *sqlparse.Tree
	// Args holds the arguments by position. It is nil if their positions are unknown.
	Args []any
}

// Catalog resolves names as the statement's session does.
type Catalog struct {
	Relation func(schemaName, name string) (Relation, error)
	Function func(call sqlparse.Call) (Function, error)
	// Implicit returns the functions that may read tables, and that a text may call without naming them.
	Implicit func(text string) ([]sqlparse.Call, error)
}

// RelationKind classifies a name in a FROM clause.
type RelationKind uint8

// The kinds of relation.
const (
	// Unaffected is a relation that no other transaction changes under AT, such as a temporary table.
	Unaffected RelationKind = iota
	Table
	View
	// Undescribed is a table whose definition is unknown, so that each of its changes matters.
	Undescribed
	// Anything is a relation that may show rows of any table, such as a view whose query is hidden.
	Anything
)

// Relation describes a table or a view.
type Relation struct {
	Kind RelationKind
	// Name is the name under which a table's rows are locked. For a partition it is that of the partitioned table.
	Name string
	// Database is set for a table in another database of the same server.
	Database string
	// Table is set for the kind Table, and Query for the kind View.
	Table *schema.Table
	Query string
	// AsCaller is set for a view that reads its tables with the role of its user.
	AsCaller bool
}

// Function describes the effects of a function call, and the tables that it reads.
type Function struct {
	// Repeatable means that another call with the same arguments gives the same result, and has no effect.
	Repeatable bool
	// Reads lists the relations that the function may read, unless ReadsAnything is set.
	Reads         []sqlparse.Call
	ReadsAnything bool
	// Selects is set if it may run a SELECT statement or a cursor, rather than only subqueries.
	Selects bool
}

// Plan describes the ways in which a statement depends on the rows of tables.
type Plan struct {
	Statement
	catalog Catalog
	// occurrences lists each use of a table, also within views. A joinedOnly use is needed only in the joins of a test.
	occurrences []*occurrence
	// views lists the views in the statement's own text.
	views []viewUse
	// writes lists the blocks that change rows.
	writes []writeBlock
	// ReadsAnything is set if every change in the database matters.
	ReadsAnything bool
	// Ahead is set while the statement has not run, and has not queued for the rows that it will lock.
	Ahead bool
	// watchesOwnRows is set by WatchOwnRows.
	watchesOwnRows bool
	// skipped holds the fingerprints of the rows that the statement's subqueries with SKIP LOCKED exclude.
	skipped map[uint64]bool
	// expanded counts the views and WITH queries so far, and followed holds the functions whose tables have been added.
	expanded int
	followed []sqlparse.Call
	// callsReader is set if one of these functions may read tables.
	callsReader bool
	// callsImplicitly is set if Catalog.Implicit has returned a function. Any condition may then call it.
	callsImplicitly bool
	// snapshotReaders is the union of all unlockedIn. It also covers functions whose tables are unknown.
	snapshotReaders SnapshotReader
	// inWitness is set while addWitness runs.
	inWitness bool
}

// viewUse is one reference to a view.
type viewUse struct {
	item  *sqlparse.FromItem
	query *sqlparse.Tree
}

// role says which changes of an occurrence matter.
type role uint8

const (
	// joinedOnly marks a table whose changes are irrelevant.
	joinedOnly role = iota
	// read marks a table whose changed rows matter in both their old and new versions.
	read
	// locked marks a table whose rows the statement changes or locks. Global locks cover the rows that it finds, so only
	// a version from before a change matters.
	locked
	// skipping marks the table of a subquery with SKIP LOCKED whose rows get no global locks. Only the new version of a row
	// matters, because the subquery may miss any changed row.
	skipping
	// constrained marks a table that a foreign key or a unique index checks for a write.
	constrained
	// guessed is like constrained, if the written values are unknown.
	guessed
	// witness marks a table added by addWitness. Its changes only show which rows of other tables matter.
	witness
)

// occurrence is one use of a table.
type occurrence struct {
	Relation
	role  role
	group *group
	// block and item locate the table in the statement's own text. They are nil for a table behind a view or a function.
	block *sqlparse.QueryBlock
	item  *sqlparse.FromItem
	// text is the statement or the view that names the table, if any.
	text *text
	// columns lists the columns that a constraint or a policy uses.
	columns []string
	// allColumns is set if the statement uses whole rows.
	allColumns bool
	// inLockedView is set if the statement locks the table's rows through a view.
	inLockedView bool
	// unlockedIn is set if a write on InnoDB may read the table from its snapshot.
	unlockedIn SnapshotReader
}

// Analyze returns the plan for the rows that a statement reads or selects for its changes.
func Analyze(st Statement, catalog Catalog) (*Plan, error) {
	p := &Plan{Statement: st, catalog: catalog}
	_, err := p.addText(&text{tree: st.Tree, own: true, asCaller: true}, &group{})
	return p, err
}

// Blank returns a plan to which no change matters yet. It needs no parsed statement; see [Plan.AddChanges].
func Blank(d schema.Dialect, catalog Catalog) *Plan {
	return &Plan{Statement: Statement{Dialect: d}, catalog: catalog}
}

// IgnoreLocked removes the rows that the statement changes or locks from the plan. Call it if the statement names them by
// key, which global locks cover, or skips locked rows.
func (p *Plan) IgnoreLocked() { p.replaceRole(locked, joinedOnly) }

// IgnoreLockedViews is like IgnoreLocked for the tables whose rows the statement locks through a view.
func (p *Plan) IgnoreLockedViews() {
	for _, o := range p.occurrences {
		if o.inLockedView {
			o.role = joinedOnly
		}
	}
}

// IgnoreOuterTables removes the outermost query's tables and all locked tables from the plan.
func (p *Plan) IgnoreOuterTables() {
	for _, o := range p.occurrences {
		if o.role == locked || slices.Contains(p.Tree.Root.Blocks, o.block) {
			o.role = joinedOnly
		}
	}
}

// IgnoreOwnTables removes all tables but those behind views and functions.
func (p *Plan) IgnoreOwnTables() {
	for _, o := range p.occurrences {
		if o.item != nil {
			o.role = joinedOnly
		}
	}
}

// CallsReader reports whether the statement reaches a stored function that may read tables.
func (p *Plan) CallsReader() bool { return p.callsReader }

// IgnoreReads removes all but the constraints from the plan.
func (p *Plan) IgnoreReads() {
	p.IgnoreLocked()
	p.replaceRole(read, joinedOnly)
	p.ReadsAnything = false
}

// IgnoreGuesses removes the constraints whose written values are unknown.
func (p *Plan) IgnoreGuesses() { p.replaceRole(guessed, joinedOnly) }

// WatchLocked makes any change of the rows matter that the statement changes or locks. Call it if global locks do not cover
// them, as after a failure.
func (p *Plan) WatchLocked() {
	for _, o := range p.occurrences {
		o.allColumns = o.allColumns || o.role == locked
	}
	p.replaceRole(locked, read)
}

// WatchOwnRows makes any change matter of the rows that the local transaction has changed too. Call it if the statement returns
// them before their global locks are held.
func (p *Plan) WatchOwnRows() { p.watchesOwnRows = true }

func (p *Plan) replaceRole(old, replacement role) {
	for _, o := range p.occurrences {
		if o.role == old {
			o.role = replacement
		}
	}
}

// Relations lists the tables whose changes may matter.
func (p *Plan) Relations() (all []Relation) {
	for _, o := range p.occurrences {
		if o.role != joinedOnly && !slices.Contains(all, o.Relation) {
			all = append(all, o.Relation)
		}
	}
	return all
}

// Empty reports whether no change can matter.
func (p *Plan) Empty() bool { return !p.ReadsAnything && len(p.Relations()) == 0 }

// IsPortable reports whether another session of the same user would evaluate the statement in the same way, unless the
// application has visibly changed its own.
func (p *Plan) IsPortable() bool {
	return !slices.ContainsFunc(p.occurrences, func(o *occurrence) bool {
		return o.Table != nil && o.Table.Policies || o.text != nil && o.text.mentions("current_setting")
	})
}

// Columns returns the columns of a table whose changes may matter, and the others.
func (p *Plan) Columns(t *schema.Table) (used, unused []string) {
	for _, c := range t.Columns {
		if slices.ContainsFunc(p.occurrences, func(o *occurrence) bool { return o.isOf(t) && o.role != joinedOnly && p.watches(o, c.Name) }) {
			used = append(used, c.Name)
		} else {
			unused = append(unused, c.Name)
		}
	}
	return used, unused
}

// watches reports whether a change of the column may matter to o. Any change locks a row that o is about to lock.
func (p *Plan) watches(o *occurrence, column string) bool {
	return o.uses(column) || p.willLock(o) || p.watchesOwnRows && o.role == locked
}

// willLock reports whether the statement is about to lock the rows of o that pass its conditions. It is false if a test cannot
// evaluate them all, because every row of the table would then matter.
func (p *Plan) willLock(o *occurrence) bool {
	if !p.Ahead || o.role != locked {
		return false
	}
	conditionsOf(o) // resolves them
	return !slices.ContainsFunc(o.group.conditions, func(c *condition) bool { return !c.usable && !c.hasWitness })
}

// Returned returns the columns of a table, apart from its key, whose values may reach the application.
func (p *Plan) Returned(t *schema.Table) (names []string) {
	for _, c := range t.Columns {
		if !t.IsKey(c.Name) && slices.ContainsFunc(p.occurrences, func(o *occurrence) bool { return o.isOf(t) && o.returns(c.Name) }) {
			names = append(names, c.Name)
		}
	}
	return names
}

// IsOnlyOuter reports whether nothing but the outermost SELECT reads the table.
func (p *Plan) IsOnlyOuter(t *schema.Table) bool {
	return !slices.ContainsFunc(p.occurrences, func(o *occurrence) bool { return o.isOf(t) && !slices.Contains(p.Tree.Root.Blocks, o.block) })
}

// IsOnlyLocked reports whether the statement locks all rows that it reads from the table.
func (p *Plan) IsOnlyLocked(t *schema.Table) bool {
	return !slices.ContainsFunc(p.occurrences, func(o *occurrence) bool { return o.isOf(t) && o.role == read && !o.inLockedView })
}

// isOf reports whether o is a use of the table, or of another one with the same locks.
func (o *occurrence) isOf(t *schema.Table) bool {
	return o.Table == t || o.Table != nil && LockName(o.Table) == LockName(t)
}

// LockName returns the name under which all rows of a table are locked.
func LockName(t *schema.Table) string { return cmp.Or(t.Root, t.FullName()) }
