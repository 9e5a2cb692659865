package qiao_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/tm"
)

// newStock creates a table with columns of many types, and returns a function that updates one of its rows.
func (w *world) newStock(t *testing.T, driver string) (set func(row int, assignments string) work) {
	timestamp := map[string]string{"mysql": "TIMESTAMP(6) NULL", "pgx": "timestamptz", "sqlite": "TEXT"}[driver]
	w.setUp(t, "CREATE TABLE stock (id INT PRIMARY KEY, orders INT DEFAULT 0, free INT DEFAULT 10, version BIGINT DEFAULT 0, "+
		"state VARCHAR(9) DEFAULT 'new', price DECIMAL(9, 2) DEFAULT 1, day DATE DEFAULT '2020-01-01', details JSON, changed "+timestamp+")")
	return func(row int, assignments string) work {
		return statement(fmt.Sprintf("UPDATE stock SET %s WHERE id = %d", assignments, row))
	}
}

func TestARollbackExpectsTheChangesOfItsOwnActions(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, qiao.DBConfig{Driver: driver, DSN: dsn})
		set := w.newStock(t, driver)
		// at holds the assignments of the AT branches. A semicolon separates branches, and a bar marks the place of the try.
		for name, c := range map[string]struct{ at, try, cancel, want string }{
			"a version": {"orders = orders + 1, version = version + 1|",
				"free = free - 2, version = version + 1", "free = free + 2, version = version + 1", "orders = 0 AND free = 10 AND version = 2"},
			"a version that only the action advances": {"orders = 1|", "version = 1", "version = 2", "orders = 0 AND version = 2"},
			"several branches": {"orders = 1, version = version + 1;free = free - 1;version = version + 1|orders = 2, version = version + 1",
				"free = free - 2, version = version + 1", "free = free + 2, version = version + 1", "orders = 0 AND free = 10 AND version = 2"},
			"a fee":                {"free = free - 3, price = price + 1|", "free = free - 2", "free = free + 1, price = price + 2", "free = 9 AND price = 3"},
			"assigned values":      {"orders = 1, state = 'paid'|", "orders = 2, state = 'held'", "orders = 3, state = 'released'", "orders = 0 AND state = 'new'"},
			"added, then assigned": {"free = free - 1;free = free - 1|", "free = free - 2", "free = 8", "free = 10"},
			"assigned, then added": {"free = free - 1|", "free = 7", "free = free + 2", "free = 10"},
			"times": {"changed = '2021-01-01 10:00:00', day = '2021-01-01', details = '[1]'|",
				"changed = '2022-01-01 10:00:00.5', day = '2022-01-01', details = '[2]'", "changed = '2023-01-01 10:00:00', day = '2023-01-01', details = '[3]'",
				"changed IS NULL AND day = '2020-01-01' AND details IS NULL"},
		} {
			t.Run(name, func(t *testing.T) {
				row := w.newRow(t)
				w.setUp(t, fmt.Sprintf("INSERT INTO stock (id) VALUES (%d)", row))
				branches := func(list string) (all []work) {
					for assignments := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ';' }) {
						all = append(all, set(row, assignments))
					}
					return all
				}
				before, after, _ := strings.Cut(c.at, "|")
				try := w.try(w.action(true, set(row, c.try), nothing, set(row, c.cancel)))
				err := w.runToEnd(t, sequence(branches(before)...), try, sequence(branches(after)...), decline)(t.Context(), w.db)
				assert.Equal(t, errDeclined, err)
				assert.Equal(t, 1, w.number(t, "SELECT count(*) FROM stock WHERE id = %d AND %s", row, c.want))
			})
		}

		t.Run("an inserted row, and a service that the action calls", func(t *testing.T) {
			advance := w.remote(set(-1, "version = version + 1"))
			try := w.try(w.action(false, advance, nothing, advance))
			err := w.runToEnd(t, statement("INSERT INTO stock (id) VALUES (-1)"), try, decline)(t.Context(), w.db)
			assert.Equal(t, errDeclined, err)
			assert.Zero(t, w.number(t, "SELECT count(*) FROM stock WHERE id = -1"))
		})
	})
}

func TestARollbackStopsAtAnotherWriterBetweenItsActions(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, qiao.DBConfig{Driver: driver, DSN: dsn})
		set := w.newStock(t, driver)
		plain, err := sql.Open(driver, dsn)
		require.NoError(t, err)
		defer plain.Close()
		for _, beforeTry := range []bool{true, false} {
			row := w.newRow(t)
			w.setUp(t, fmt.Sprintf("INSERT INTO stock (id) VALUES (%d)", row))
			advance := set(row, "version = version + 1")
			stranger := func(context.Context, outbox.Execer) error { return advance(t.Context(), plain) }
			try := w.try(w.action(true, advance, nothing, advance))
			middle := sequence(try, stranger)
			if beforeTry {
				middle = sequence(stranger, try)
			}
			err := w.run(set(row, "orders = 1, version = version + 1"), middle, decline)(t.Context(), w.db)
			assert.ErrorIs(t, err, tm.ErrHeuristic)
			assert.Equal(t, 1, w.number(t, "SELECT count(*) FROM stock WHERE id = %d AND orders = 1 AND version = 4", row))
		}
	})
}

// An action reads undo records only if its transaction holds one of its rows.
func TestAnActionOnFreeRowsNeedsNoUndoLog(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, qiao.DBConfig{Driver: driver, DSN: dsn})
		row := w.newRow(t)
		w.setUp(t, "ALTER TABLE undo_log RENAME COLUMN rollback_info TO hidden")
		require.NoError(t, w.runToEnd(t, w.try(w.action(true, add(row, 1), add(row, 10), nothing)))(t.Context(), w.db))
		require.NoError(t, w.runToEnd(t, w.try(w.action(false, w.remote(add(row, 100)), nothing, nothing)))(t.Context(), w.db))
		assert.Equal(t, 111, w.balance(t, row))
	})
}

// Two transactions hold different rows of one table, and their cancels call a procedure that writes to that table.
func TestCancelsWithProceduresDoNotWaitForEachOther(t *testing.T) {
	forEachDatabaseWithProcedures(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, qiao.DBConfig{Driver: driver, DSN: dsn})
		refunds := w.newRow(t)
		w.setUp(t, createProcedure(driver, "refund", fmt.Sprintf("UPDATE account SET n = n + 1 WHERE id = %d", refunds)))
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		var ended sync.WaitGroup
		awaitOther := barrier(2)
		for range 2 {
			order := w.runToEnd(t, add(w.newRow(t), 1), w.try(w.action(true, nothing, nothing, statement("CALL refund()"))), awaitOther, decline)
			ended.Go(func() { assert.Equal(t, errDeclined, order(ctx, w.db)) })
		}
		ended.Wait()
		assert.Equal(t, 2, w.balance(t, refunds))
	})
}
