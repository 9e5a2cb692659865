package datasource_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
)

const readCold = "SELECT n FROM stock WHERE id = 2"

// createVisits creates a table for the returned INSERT, which records its database session and the time.
func (s *shop) createVisits() (visit string) {
	if s.driver == "pgx" {
		s.exec(s.Context(), "CREATE TABLE visits (id SERIAL PRIMARY KEY, session INT, at TIMESTAMP)")
		return "INSERT INTO visits (session, at) VALUES (pg_backend_pid(), clock_timestamp())"
	}
	s.exec(s.Context(), "CREATE TABLE visits (id INT AUTO_INCREMENT PRIMARY KEY, session INT, at DATETIME(6))")
	return "INSERT INTO visits (session, at) VALUES (CONNECTION_ID(), NOW(6))"
}

// peakSessions returns the highest number of sessions in the table visits that were open at the same time.
func (s *shop) peakSessions() int {
	return s.number(`WITH lives AS (SELECT session, MIN(at) AS began, MAX(at) AS ended FROM visits GROUP BY session)
		SELECT COUNT(*) FROM lives a JOIN lives b ON a.began BETWEEN b.began AND b.ended GROUP BY a.session ORDER BY 1 DESC LIMIT 1`)
}

// Each order takes the hot row, and then needs a connection again while all other orders wait for that row.
func TestHotRowInALimitedPool(t *testing.T) {
	const limit, orders = 4, 24
	test := func(s *shop) {
		poolLimit := s.db.Stats().MaxOpenConnections
		visit := s.createVisits()
		stmt, err := s.db.Prepare(takeHot)
		require.NoError(s, err)
		for i, steps := range [][2]func(context.Context) error{
			{s.explicit(nil, visit, takeHot), s.explicit(nil, visit)}, // These waiters cannot give their connections up.
			{s.autocommit(takeHot), s.autocommit(visit)},
			{s.explicit(nil, stmt, visit), s.explicit(nil, visit)},
		} {
			order := func(ctx context.Context) error { return cmp.Or(steps[0](ctx), steps[1](ctx)) }
			require.NoError(s, s.startOrders(0, slices.Repeat([]func(context.Context) error{order}, orders)...)(), "style %d", i)
		}
		assert.Equal(s, 100-3*orders, s.number(hotStock))
		assert.LessOrEqual(s, s.peakSessions(), limit)
		assert.Eventually(s, func() bool {
			stats := s.db.Stats()
			return stats.MaxOpenConnections == poolLimit && stats.InUse == 0
		}, testTimeout, 10*time.Millisecond, "the statistics show the program's limit again")
	}
	t.Run("SetMaxOpenConns", func(t *testing.T) {
		onPools(t, datasource.Config{}, byOpen, func(s *shop) {
			s.db.SetMaxOpenConns(limit)
			test(s)
		})
	})
	t.Run("MaxConns", func(t *testing.T) { onPools(t, datasource.Config{MaxConns: limit}, byOpen, test) })
}

// database/sql locks a connection in RowsAffected, although that connection has returned to the pool. Its next user may
// be waiting for the row that the result's transaction holds.
func TestALateResultDoesNotWaitForTheNextUser(t *testing.T) {
	test := func(s *shop) {
		for _, next := range []func(context.Context) error{s.autocommit(takeHot), s.explicit(nil, takeHot), s.explicit(nil, readCold, takeHot)} {
			holder, end := s.begin()
			result, err := s.db.ExecContext(holder, takeHot)
			require.NoError(s, err)
			s.readLate(result, next, end)
		}

		// The row is now known to be contended, so the results of local transactions are protected too.
		holder, end := s.begin()
		tx, err := s.db.BeginTx(holder, nil)
		require.NoError(s, err)
		result, err := tx.ExecContext(holder, takeHot)
		require.NoError(s, errors.Join(err, tx.Commit()))
		s.readLate(result, s.autocommit(takeHot), end)
		assert.Equal(s, 92, s.number(hotStock))
	}
	t.Run("no limit", func(t *testing.T) { onPools(t, datasource.Config{}, byOpen, test) })
	t.Run("MaxConns", func(t *testing.T) { onPools(t, datasource.Config{MaxConns: 1}, byOpen, test) })
	t.Run("SetMaxOpenConns", func(t *testing.T) {
		onPools(t, datasource.Config{}, byOpen, func(s *shop) {
			s.db.SetMaxOpenConns(1)
			only := s.session()
			test(s)
			assert.Equal(s, only, s.session(), "the pool has reconnected")
		})
	})
}

// readLate reads result while the order next waits for the hot row, and then commits the row's holder.
func (s *shop) readLate(result sql.Result, next func(context.Context) error, endHolder func(commit bool)) {
	wait := s.startOrders(1, next)
	time.Sleep(50 * time.Millisecond) // The start of the wait cannot be observed.
	changed, err := result.RowsAffected()
	require.NoError(s, err)
	assert.EqualValues(s, 1, changed)
	endHolder(true)
	require.NoError(s, wait(), "RowsAffected has waited for the other order")
}

// A program with a single connection may count on its session, also after statements have waited for rows.
func TestSessionStateOutlastsAWait(t *testing.T) {
	onPools(t, datasource.Config{}, byOpen, func(s *shop) {
		s.db.SetMaxOpenConns(1)
		s.exec(s.Context(), "CREATE TEMPORARY TABLE mine (id INT)")
		holder, end := s.begin()
		s.exec(holder, takeHot)
		wait := s.startOrders(1, s.autocommit(takeHot), s.explicit(nil, takeHot))
		end(true)
		require.NoError(s, wait())
		assert.Zero(s, s.number("SELECT COUNT(*) FROM mine"))
	})
}

// A retired connection passes its session on. If no new connection takes that over, it must not stay open.
func TestASessionWithoutAConnectionIsClosed(t *testing.T) {
	onPools(t, datasource.Config{}, byOpen, func(s *shop) {
		observer, err := s.db.Conn(s.Context())
		require.NoError(s, err)
		defer observer.Close()
		query := map[string]string{
			"pgx":   "SELECT COUNT(*) FROM pg_stat_activity WHERE pid = %d",
			"mysql": "SELECT COUNT(*) FROM information_schema.processlist WHERE id = %d",
		}[s.driver]
		query = fmt.Sprintf(query, s.session())
		isOpen := func() (open bool) {
			assert.NoError(s, observer.QueryRowContext(s.Context(), query).Scan(&open))
			return open
		}

		holder, end := s.begin()
		s.exec(holder, takeHot)
		wait := s.startOrders(2, s.autocommit(takeHot))
		time.Sleep(50 * time.Millisecond) // The start of the wait cannot be observed.
		end(true)
		require.NoError(s, wait())
		require.Zero(s, s.db.Stats().Idle, "the connection that has changed the contended row is retired")
		require.True(s, isOpen())
		assert.Eventually(s, func() bool { return !isOpen() }, testTimeout, 50*time.Millisecond)
	})
}

func TestTheLimitCanChangeWhileStatementsWait(t *testing.T) {
	onPools(t, datasource.Config{}, byOpen, func(s *shop) {
		s.db.SetMaxOpenConns(1)
		visit := s.createVisits()
		holder, end := s.begin()
		s.exec(holder, takeHot)
		wait := s.startOrders(2, s.autocommit(takeHot), s.autocommit(takeHot))
		require.Eventually(s, func() bool { return s.db.Stats().MaxOpenConnections == 3 }, testTimeout, time.Millisecond)

		s.db.SetMaxOpenConns(8)
		tx, err := s.db.BeginTx(holder, nil)
		require.NoError(s, err)
		s.exec(holder, visit) // needs a second connection
		require.NoError(s, tx.Commit())
		end(true)
		require.NoError(s, wait())
		assert.Equal(s, 8, s.db.Stats().MaxOpenConnections)
	})
}
