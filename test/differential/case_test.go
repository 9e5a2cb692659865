package differential

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// migrationsPerSchema is the average number of migrations for each schema. It is small, because DDL takes as long as
// many cases.
const migrationsPerSchema = 6

// globalTx is one test case: a global transaction on the subject (the database under AT), mirrored on the twin (the
// plain database).
//
// If the case will roll back, the twin runs it in a single local transaction. A migration ends that local transaction
// early. The twin then rolls back and is migrated, so it has the rows that the subject must have in the end.
type globalTx struct {
	*world
	ctx      context.Context
	table    *table // the target of most statements, and of the migration
	commits  bool
	twinDone bool        // the twin has rolled back, and runs no more statements
	migrated []rm.Branch // the branches that ran before a migration
}

// runCase runs one random case. It returns false if a rollback has stopped permanently, because the subject and the
// twin then differ.
func (w *world) runCase() bool {
	w.stats.cases++
	w.trace = nil
	w.coordinator.locks = map[string]bool{}
	c := &globalTx{world: w, table: pick(w.generator, w.tables...), commits: w.chance(35)}
	c.ctx = xid.NewContext(context.Background(), fmt.Sprint("127.0.0.1:8091:", w.stats.cases))
	branches := pick(w.generator, 1, 1, 1, 2, 2, 3)
	migrateAfter := -1
	if w.IntN(*perSchema) < migrationsPerSchema {
		branches += 2 // more branches, to get more coverage from the expensive migration
		migrateAfter = pick(w.generator, 0, 1+w.IntN(branches-1), branches)
	}
	if migrateAfter == 0 {
		w.migrate(c.table)
		w.fill(c.table)
		w.fill(w.tables[len(w.tables)-1])
	} else if len(w.rows[c.table.name]) < 2 {
		w.fill(c.table)
	}
	if !c.commits {
		c.onTwin("BEGIN")
	}
	for i := 1; i <= branches; i++ {
		if w.chance(30) {
			c.explicit()
		} else {
			c.autocommit()
		}
		if i == migrateAfter {
			c.endTwin()
			c.migrated = w.coordinator.takeBranches()
			w.migrate(c.table)
		}
	}
	registered := slices.Concat(c.migrated, w.coordinator.takeBranches())
	if len(registered) > 0 {
		w.stats.withBranches++
	}
	if c.commits {
		before := w.rows
		c.commit(registered)
		if migrateAfter <= 0 {
			c.expectLocks(before.without(w.rows))
			c.expectLocks(w.rows.without(before))
		}
		return true
	}
	return c.rollback(registered)
}

func (c *globalTx) onTwin(text string) {
	if !c.twinDone {
		c.must(c.bare.exec(text))
	}
}

func (c *globalTx) endTwin() {
	if !c.commits {
		c.onTwin("ROLLBACK")
		c.twinDone = true
	}
}

// beginOnTwin begins the twin's counterpart of a local transaction.
func (c *globalTx) beginOnTwin() (end func(commit bool)) {
	if c.commits {
		c.onTwin("BEGIN")
	} else {
		c.onTwin("SAVEPOINT branch")
	}
	return func(commit bool) {
		switch {
		case c.commits && commit:
			c.onTwin("COMMIT")
		case c.commits:
			c.onTwin("ROLLBACK")
		case !commit:
			c.onTwin("ROLLBACK TO SAVEPOINT branch")
		}
	}
}

func (c *globalTx) autocommit() {
	c.setSession(c.newSession(false)...)
	end := func(bool) {}
	if c.is(postgres) && !c.commits { // an error would abort the twin's transaction
		end = c.beginOnTwin()
	}
	end(c.compare(c.at, false) == nil)
}

func (c *globalTx) explicit() {
	local := c.login != "" && c.chance(70)
	if local {
		c.setSession("RESET ROLE", "RESET app.hidden", "RESET search_path")
	} else {
		c.setSession(c.newSession(false)...)
	}
	c.log("BEGIN;")
	tx, err := c.at.BeginTx(c.ctx, nil)
	c.must(err)
	defer tx.Rollback()
	end := c.beginOnTwin()
	failed := false
	saved := false
	usable := true
	succeeded := func(err error) bool {
		if !failed || !errors.Is(err, datasource.ErrMustRollBack) {
			c.must(err)
		}
		return err == nil
	}
	control := func(text string) {
		c.log(text + ";")
		_, err := tx.ExecContext(c.ctx, text)
		usable = succeeded(err)
		if usable {
			c.onTwin(text)
		}
	}
	for n := 1 + c.IntN(4); n > 0 && usable; n, local = n-1, c.chance(30) {
		for _, text := range c.newSession(true) {
			if local {
				control(text)
			}
		}
		if c.chance(20) {
			if control("SAVEPOINT s"); !usable {
				break
			}
			saved = true
		}
		if err := c.compare(tx, failed); err != nil {
			failed, usable = true, !c.is(postgres) && !errors.Is(err, datasource.ErrMustRollBack)
		}
		if saved && (!usable || c.chance(35)) {
			control("ROLLBACK TO SAVEPOINT s")
		} else if saved && c.chance(20) {
			control("RELEASE SAVEPOINT s")
			saved = false
		}
	}
	if usable && c.chance(90) {
		c.log("COMMIT;")
		end(succeeded(tx.Commit()))
		return
	}
	c.log("ROLLBACK;")
	c.must(tx.Rollback())
	end(false)
}

var refusals = []error{
	datasource.ErrUnsupported, datasource.ErrNoPrimaryKey, datasource.ErrPrimaryKeyChanged,
	at.ErrKeyUnknown, image.ErrUnlockable,
}

// asText converts values of MySQL's binary protocol to their form in the text protocol. AT may add arguments to a
// statement that had none. The driver then uses the binary protocol, whose results are more precise.
var asText = strings.NewReplacer("1.2345679e+06", "1.23457e+06", `"18446744073709551615"`, "18446744073709551615")

// compare runs a new statement through AT and, unless AT refuses it, on the twin. It returns AT's error.
// afterError says that an earlier statement of the local transaction has failed.
func (c *globalTx) compare(on session, afterError bool) error {
	s := c.nextStatement(c.table)
	c.log(s)
	got, err := c.run(c.ctx, on, s)
	if err != nil {
		got = err.Error()
	}
	c.log("  -- " + got)
	abandoned := afterError && errors.Is(err, datasource.ErrMustRollBack)
	// SQLite ignores a dropped column in a DO UPDATE that no row can reach.
	unreachable := c.is(sqlite) && strings.Contains(s.text, "DO UPDATE") && strings.Contains(got, "does not fit the table")
	// AT reads the row images with locking reads, to which the policies for UPDATE apply. A DELETE, or a view with its
	// owner's permissions, may reach more rows.
	unseen := s.table.secured && (s.form.effect == deletes || strings.Contains(s.text, "_view")) && errors.Is(err, at.ErrRowsMoved)
	if abandoned || unreachable || unseen || slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) }) {
		c.stats.refusal(s, err, abandoned || s.form.effect == unsupported || c.mayRefuse(s.table, s.form.effect == inserts))
		return err
	}
	c.stats.execution(s, err)
	if c.twinDone {
		return err
	}
	if c.is(sqlite) {
		s.text, _, _ = strings.Cut(s.text, " FOR UPDATE") // AT accepts this clause, but SQLite itself does not
	}
	want, twinErr := c.run(context.Background(), c.bare, s)
	if twinErr != nil {
		want = twinErr.Error()
	}
	if got != want && asText.Replace(got) != want && (err == nil || twinErr == nil) {
		c.fail("the results differ\nAT:          %s\nbare driver: %s", got, want)
	}
	return err
}

func (c *globalTx) commit(branches []rm.Branch) {
	c.log("-- global commit")
	for _, b := range branches {
		if status, err := c.coordinator.resource.Commit(context.Background(), b); status != protocol.BranchPhaseTwoCommitted {
			c.fail("the commit ended with %v: %v", status, err)
		}
	}
	c.expectTwin("after the commit the tables differ from the twin's")
}

func (c *globalTx) rollback(branches []rm.Branch) (finished bool) {
	c.log("-- global rollback")
	if len(c.migrated) > 0 {
		c.stats.mayStop++
	}
	for i, b := range slices.Backward(branches) {
		if !c.rollbackBranch(b, i < len(c.migrated)) {
			return false
		}
	}
	if c.twinDone {
		c.expectTwin("the rollback has not restored the migrated tables")
		return true
	}
	c.endTwin()
	c.expect(c.rows, c.read(c.subject), "the rollback has not restored the tables")
	return true
}

// rollbackBranch rolls back one branch. It also acts as the operator: if the rollback stops because of a migration that
// can be reverted, it reverts the migration. The rollback must then finish.
func (c *globalTx) rollbackBranch(b rm.Branch, mayStop bool) (finished bool) {
	var before snapshot
	if mayStop {
		before = c.read(c.subject)
	}
	b.ApplicationData = ext.BranchChecked.AddTo(b.ApplicationData) // there is no other writer, so no row may count as already undone
	status, err := pick(c.generator, &c.coordinator, &c.other).resource.Rollback(context.Background(), b)
	if status == protocol.BranchPhaseTwoRollbacked {
		return true
	}
	if !mayStop || c.revert == nil && status != protocol.BranchPhaseTwoRollbackFailedUnretryable {
		c.fail("the rollback ended with %v: %v", status, err)
	}
	c.expect(before, c.read(c.subject), "a rollback that stopped has changed rows")
	c.stats.stop(status, err)
	if c.revert == nil {
		return false
	}
	c.log(fmt.Sprintf("-- %v: %v; the migration is taken back", status, err))
	c.apply(c.revert())
	c.version++
	c.migrated = nil
	return c.rollbackBranch(b, false)
}

// expectLocks checks that every changed row was locked. It covers only the tables whose key values appear unchanged in
// Java's lock keys.
func (c *globalTx) expectLocks(changed snapshot) {
	for _, t := range c.tables {
		if slices.Contains([]keyKind{binaryKey, commaKey, uniqueKey, noKey}, t.kind) {
			continue
		}
		for _, r := range changed[t.name] {
			key := slices.Clone(r[:len(t.keyColumns())])
			slices.Reverse(key) // Java puts the key's columns, id and part, in the opposite order
			lock := schema.FullName(c.schema, t.name) + ":" + strings.ReplaceAll(strings.Join(key, "_"), `"`, "")
			if !c.coordinator.locks[lock] {
				c.fail("%s was changed without a lock; locked: %v", lock, c.coordinator.locks)
			}
		}
	}
}

func (c *globalTx) expectTwin(otherwise string) {
	rows := c.read(c.subject)
	c.expect(c.read(c.twin).masked(), rows.masked(), otherwise)
	c.rows = rows
}
