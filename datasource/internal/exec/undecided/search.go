// Package undecided finds the changes of other global transactions that matter to a statement and may yet be rolled back.
//
// It does the I/O for package committed. A [Search] asks the coordinator for the branches that have changed the statement's
// tables, reads their undo records, and tests their changes. Package answer acts on the [Findings]. See "Committed reads" in
// datasource/at/DESIGN.md.
package undecided

import (
	"context"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/committed"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Search serves one attempt at a statement.
type Search struct {
	Plan    *committed.Plan
	Session *session.Session
	Cache   *Cache
	Own     *Own
	// XID is the transaction whose changes count as committed. Summary names the statement in the coordinator's messages.
	XID, Summary string
	// Ignores lists the states of branches that cannot affect the statement.
	Ignores []ext.WriterState
	// Skips is ext.WriterQuery.Skips.
	Skips bool
	// AllInserts makes the coordinator list inserts whatever their values, so that Findings.Listed does not depend on the
	// statement's arguments.
	AllInserts bool
	// Rows limits the search to the rows with these fingerprints, unless it is nil.
	Rows map[uint64]bool

	// listed holds the branches of the last listing of undo_log, or nil if there was none.
	listed []*branch
	// commits holds the transactions whose status has shown a commit.
	commits map[string]bool
}

// View describes the state of the database that a statement has seen, or is about to see.
type View struct {
	// The state is that of some moment between From and To.
	From, To time.Time
	Access   Access
	// InTransaction is set if the session's connection has an open transaction.
	InTransaction bool
}

// Access is the state of the rows that the session's connection can read for a Search.
type Access uint8

const (
	// CurrentRows means that it sees the latest rows.
	CurrentRows Access = iota
	// SameRows means that it sees the statement's own state, as in a snapshot.
	SameRows
	// NoRows means that it must read no table, because that would take locks, start a snapshot or show old rows.
	NoRows
	// Nothing means that it is busy, or that its transaction is aborted.
	Nothing
)

// Now returns the view of a statement that has not run yet.
func (v View) Now() View {
	v.From = time.Now()
	v.To = v.From
	return v
}

// branch is a committed.Branch with its undo record.
type branch struct {
	committed.Branch
	database string
	// record is nil until it has been found.
	record *record
}

func (b *branch) key() undolog.Key { return undolog.Key{XID: b.XID, BranchID: b.ID} }

// Findings is the result of a Search.
type Findings struct {
	committed.Verdict
	// Listed is set if the statement's tables had any writer. MetRollback is set if one of them is rolling back or has rolled back,
	// even if the search ignores that state.
	Listed, MetRollback bool

	search   *Search
	view     View
	branches []*branch
	changes  committed.Changes
	matches  committed.Matches
	// opaque holds the transactions with a change that may matter, and whose images are unknown.
	opaque map[string]bool
	// byLog and partial are copied from the listing.
	byLog, partial bool
	// pending lists the awaited branches that Holder has not yet seen end.
	pending []*branch
	// lockKey caches the result of LockKey.
	lockKey string
}

// Find examines the writers of the statement's tables. reply may hold the response to Request, and is otherwise nil.
func (s *Search) Find(ctx context.Context, v View, reply *Reply) (*Findings, error) {
	return s.find(ctx, v, reply, true /* skipsWhole */)
}

// find implements Find. With skipsWhole, it ignores a committed transaction with a single branch, which a statement sees
// either entirely or not at all.
func (s *Search) find(ctx context.Context, v View, reply *Reply, skipsWhole bool) (*Findings, error) {
	list, err := s.list(ctx, v, reply)
	if err != nil {
		return nil, err
	}
	f := &Findings{search: s, view: v, branches: list.branches, byLog: list.byLog, partial: list.partial, Listed: len(list.branches) > 0}
	f.branches = slices.DeleteFunc(slices.Clone(f.branches), func(b *branch) bool { return slices.Contains(s.Ignores, b.State) })
	if skipsWhole && !f.byLog {
		f.branches = withoutWhole(f.branches)
	}
	if len(f.branches) > 0 {
		if err := f.examine(ctx); err != nil {
			return nil, err
		}
	}
	f.MetRollback = slices.ContainsFunc(list.branches, (*branch).rollsBack)
	if f.MetRollback {
		s.Cache.rollbackAt.Store(new(time.Now()))
	}
	f.judge()
	if f.partial && v.Access != SameRows && !slices.Contains(s.Ignores, ext.WriterUndone) {
		f.Spoiled = true
	}
	if f.partial && v.Access == SameRows && !s.Cache.cannotList.Load() && slices.ContainsFunc(f.branches, (*branch).isRelevantCommit) {
		f.Spoiled, f.InDoubt = true, true // The snapshot may lack another branch of that transaction.
	}
	return f, nil
}

func (b *branch) isRelevantCommit() bool {
	return b.Record == committed.Relevant && b.State == ext.WriterCommitted
}

func (b *branch) rollsBack() bool {
	return b.State == ext.WriterRollingBack || b.State == ext.WriterUndone
}

// isRestored reports whether a rollback has left nothing of the branch. The database knows that before the coordinator does.
func (b *branch) isRestored() bool { return b.Record == committed.Missing && b.rollsBack() }

func withoutWhole(branches []*branch) []*branch {
	if !slices.ContainsFunc(branches, func(b *branch) bool { return b.State == ext.WriterCommitted }) {
		return branches
	}
	count := map[string]int{}
	for _, b := range branches {
		count[b.XID]++
	}
	return slices.DeleteFunc(branches, func(b *branch) bool { return b.State == ext.WriterCommitted && count[b.XID] == 1 })
}

// examine reads the records of the branches, tests their changes, and learns the states that a verdict needs.
func (f *Findings) examine(ctx context.Context) error {
	s := f.search
	cached, err := s.readRecords(ctx, f.view, f.branches)
	if err != nil {
		return err
	}
	if err := f.test(ctx, true /* joins */); err != nil {
		return err
	}
	if f.view.Access == SameRows {
		err = f.dropInvisible(ctx, cached)
	} else {
		err = f.confirm(ctx)
	}
	if err != nil || !f.byLog {
		return err
	}
	return s.askStatuses(ctx, f.view, slices.DeleteFunc(slices.Clone(f.branches), func(b *branch) bool { return b.Record == committed.Irrelevant }))
}

// test sets the Record of each branch.
func (f *Findings) test(ctx context.Context, joins bool) (err error) {
	s := f.search
	f.changes, f.opaque, err = s.changesOf(ctx, f.view, f.branches)
	if err != nil {
		return err
	}
	f.matches = s.Plan.Test(f.changes, s.Own.Changes, s.database(ctx, f.view, joins))
	for _, c := range f.matches.Changes() {
		c.Branch.Record = committed.Relevant
	}
	return ctx.Err()
}

// dropInvisible forgets the relevant records that came from the cache, but are not in the snapshot.
func (f *Findings) dropInvisible(ctx context.Context, cached []*branch) error {
	// A record that predates the snapshot is in it if its transaction was still open at the listing, because only phase two deletes it.
	cached = slices.DeleteFunc(cached, func(b *branch) bool { return b.Record != committed.Relevant || b.Early && b.State == ext.WriterOpen })
	if len(cached) == 0 || f.byLog {
		return nil
	}
	gone, err := f.search.lackingRecords(ctx, f.view, cached)
	if err != nil || len(gone) == 0 {
		return err
	}
	for _, b := range gone {
		b.record = nil
	}
	return f.test(ctx, true /* joins */)
}

// confirm asks for the writers again where the reads after a statement may have met a later state than it did. A record that was
// missing may have been deleted since, and a join may have missed a row that has been changed since.
func (f *Findings) confirm(ctx context.Context) error {
	isUnexplained := func(b *branch) bool { return b.Record == committed.Missing && b.State == ext.WriterOpen }
	if !f.matches.Joined && !slices.ContainsFunc(f.branches, isUnexplained) {
		return nil
	}
	v := f.view
	if f.matches.Joined {
		v.To = time.Now()
	}
	later, err := f.search.list(ctx, v, nil)
	if err != nil {
		return err
	}
	f.update(later)
	if !f.matches.Joined {
		return nil
	}
	lost, err := f.mayHaveLostRows(ctx, v, later)
	if err != nil || !lost {
		return err
	}
	return f.test(ctx, false /* joins */)
}

// update takes the states from a later listing. It adds the later branches of a known transaction that has committed, because
// the statement has not seen them.
func (f *Findings) update(later listing) {
	known := make(map[undolog.Key]*branch, len(f.branches))
	transactions := map[string]bool{}
	for _, b := range f.branches {
		known[b.key()] = b
		transactions[b.XID] = true
		if later.partial && !b.State.Ended() && !slices.ContainsFunc(later.branches, func(l *branch) bool { return l.ID == b.ID }) {
			b.State = ext.WriterUndone // Its end is unknown.
		}
	}
	for _, l := range later.branches {
		switch b := known[l.key()]; {
		case b != nil:
			b.State, b.Late = l.State, l.Late
		case transactions[l.XID] && l.State == ext.WriterCommitted:
			f.branches = append(f.branches, l)
		}
	}
}

// mayHaveLostRows reports whether a branch that the test has not covered may have changed a row that a join should have found.
func (f *Findings) mayHaveLostRows(ctx context.Context, v View, later listing) (bool, error) {
	s := f.search
	tested := map[undolog.Key]bool{}
	for _, b := range f.branches {
		tested[b.key()] = b.record != nil
	}
	others := &Findings{search: s, view: v}
	for _, b := range later.branches {
		if !tested[b.key()] {
			others.branches = append(others.branches, &branch{Branch: b.Branch, database: b.database})
		}
	}
	if _, err := s.readRecords(ctx, v, others.branches); err != nil {
		return false, err
	}
	if err := others.test(ctx, false /* joins */); err != nil {
		return false, err
	}
	if err := others.confirm(ctx); err != nil {
		return false, err
	}
	isUnread := func(b *branch) bool { return b.Record == committed.Missing && b.State != ext.WriterOpen }
	removes := func(c committed.BranchChange) bool { return c.Before != nil }
	return later.partial || len(others.opaque) > 0 || slices.ContainsFunc(others.branches, isUnread) ||
		slices.ContainsFunc(others.matches.Changes(), removes), nil
}

// judge sets the verdict.
func (f *Findings) judge() {
	branches := f.branches
	if slices.Contains(f.search.Ignores, ext.WriterCommitted) {
		branches = slices.DeleteFunc(slices.Clone(branches), func(b *branch) bool { return b.State == ext.WriterCommitted })
	}
	if slices.Contains(f.search.Ignores, ext.WriterUndone) && !f.byLog && f.view.Access != SameRows {
		branches = slices.DeleteFunc(slices.Clone(branches), (*branch).isRestored)
	}
	if f.view.Access == SameRows {
		f.Verdict = committed.JudgeSnapshot(plain(branches))
	} else {
		f.Verdict = committed.JudgeRun(plain(branches))
	}
	awaited := setOf(f.Awaited)
	f.pending = slices.DeleteFunc(slices.Clone(branches), func(b *branch) bool { return !awaited[b.XID] || b.Record != committed.Relevant })
}

func plain(branches []*branch) []*committed.Branch {
	all := make([]*committed.Branch, len(branches))
	for i, b := range branches {
		all[i] = &b.Branch
	}
	return all
}

func setOf(xids []string) map[string]bool {
	set := make(map[string]bool, len(xids))
	for _, xid := range xids {
		set[xid] = true
	}
	return set
}

// Rejudge replaces the verdict after a wait. The statement's result stands if the awaited transactions have committed, and it
// has seen all of their changes.
func (f *Findings) Rejudge(ctx context.Context) error {
	if f.Spoiled {
		return nil
	}
	awaited := setOf(f.Awaited)
	f.branches = slices.DeleteFunc(f.branches, func(b *branch) bool { return !awaited[b.XID] })
	if f.byLog {
		if err := f.search.askStatuses(ctx, f.view, f.branches); err != nil {
			return err
		}
	} else {
		later, err := f.search.list(ctx, f.view, nil)
		if err != nil {
			return err
		}
		f.update(later)
		// The coordinator forgets a branch that has failed, whose changes were never visible.
		listed := map[int64]bool{}
		for _, b := range later.branches {
			listed[b.ID] = true
		}
		f.branches = slices.DeleteFunc(f.branches, func(b *branch) bool { return !listed[b.ID] && !b.State.Ended() })
	}
	f.judge()
	return nil
}

// ByLog reports whether the findings come from undo_log alone. They then miss a branch that was both written and rolled back
// while a statement ran outside of a snapshot.
func (f *Findings) ByLog() bool { return f.byLog && f.view.Access != SameRows }

// OnlyDebits reports whether all changes that matter are debits of counters.
func (f *Findings) OnlyDebits() bool {
	return len(f.opaque) == 0 && !slices.ContainsFunc(f.matches.Changes(), func(c committed.BranchChange) bool { return !c.Debit })
}

// LockKey returns the global locks of some rows that matter.
func (f *Findings) LockKey() string {
	const enough = 100
	if f.lockKey != "" {
		return f.lockKey
	}
	matters := map[*committed.Change]bool{}
	for _, c := range f.matches.Changes() {
		matters[c.Change] = true
	}
	locks := f.search.Session.Source.EmptyLocks
	for t, changes := range f.changes {
		for _, c := range changes {
			if rows, _ := locks.Size(); matters[c.Change] && c.Row != 0 && rows < enough {
				_ = locks.Add(t, image.Image{Rows: []image.Row{c.AnyVersion()}}) // The key only serves as a hint.
			}
		}
	}
	f.lockKey = locks.String()
	return f.lockKey
}

// Tables returns the described tables of the plan.
func (s *Search) Tables() (tables []*schema.Table) {
	for _, r := range s.Plan.Relations() {
		if r.Table != nil && r.Database == "" {
			tables = append(tables, r.Table)
		}
	}
	return tables
}
