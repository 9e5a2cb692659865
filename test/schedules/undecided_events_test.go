package schedules

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/operator"
)

// onEachServer runs f in a parallel subtest for each server that has row locks.
func onEachServer(t *testing.T, f func(*testing.T, *server)) {
	for _, srv := range servers {
		t.Run(srv.name, func(t *testing.T) {
			t.Parallel()
			f(t, srv)
		})
	}
}

// TestUndecidedTransfers runs aggregates in every style, while two writers keep making transfers in two branches, and
// roll a third of them back. Every result must be that of the table without any transfers.
func TestUndecidedTransfers(t *testing.T) {
	onEachServer(t, func(t *testing.T, srv *server) {
		topics := slices.DeleteFunc(readTopics(t, "accounts", srv), func(p *topic) bool {
			isSlow := p.name == "totals_function" // It must wait for a quiet moment.
			return !strings.HasPrefix(p.name, "totals_") || isSlow && !fullRun()
		})
		s := newStage(t, srv, srv.dsn(t), startCoordinator(t), topics[0])
		for _, p := range topics {
			s.runTopic(t, p, trialsOf(srv, p, 30), s.checkBesideTransfers)
		}
	})
}

func (s *stage) checkBesideTransfers(t trial) (failure string) {
	const queries = 5
	want := slices.DeleteFunc(slices.Clone(s.plainOutcome(t, "B")), func(line string) bool { return !strings.HasPrefix(line, "B") })
	stop := s.startTransfers()
	defer stop()
	for range queries {
		b := s.newB(t, ending{})
		b.ask(t)
		b.decide(false) // takes back B's own changes
		require.Empty(s.t, s.awaitEnd(b))
		switch {
		case slices.Equal(b.outcome(), want):
			continue
		case b.err == nil:
			failure = wrongResult
		case errorClass(b.err) != conflictClass:
			failure = otherError
		case mayRefuse(s.server, t, ending{}), s.server == postgreSQL && t.style.level == s.server.levels[1] && t.style.place.later:
			// If a commit overlaps the start of an old snapshot, their order is unknown.
			continue
		default:
			failure = refusal
		}
		s.t.Errorf("%s\nA: steady transfers\nB: %s\nstyle: %s\nerror: %v\nobserved:%s\nallowed:%s\n%s",
			failure, t.statement.sql, t.style, b.err, abridge(b.outcome(), want), abridge(want, nil), s.howToRepeat())
		break
	}
	return failure
}

// TestUndecidedWritesBesideTransfers writes rows by a condition that no transfer meets, where the local transaction cannot
// restart. The rollbacks of the transfers must not fail it.
func TestUndecidedWritesBesideTransfers(t *testing.T) {
	if !fullRun() {
		testenv.LeftTo(t, "make schedules")
	}
	onEachServer(t, func(t *testing.T, srv *server) {
		p := readTopics(t, "accounts", srv)[0]
		s := newStage(t, srv, srv.dsn(t), startCoordinator(t), p)
		s.enter(p)
		defer s.startTransfers()()
		for range 50 {
			for _, level := range srv.levels {
				for _, first := range []string{"UPDATE ledger SET n = n + 1 WHERE id = 1", "SELECT n FROM ledger WHERE id = 1"} {
					b := s.newParty("B", sourceKey{service: "b"}, style{level: level})
					b.begin()
					b.run(first)
					result := b.run("UPDATE acc SET n = n + 1 WHERE id BETWEEN 550 AND 554 AND n > 50")
					b.decide(true)
					require.NoError(t, b.err, "after %s, at %v", first, level)
					require.Equal(t, []string{"5 changed"}, result)
				}
			}
		}
	})
}

// startTransfers returns when transfers are under way. stop ends them, and restores the table.
func (s *stage) startTransfers() (stop func()) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	a := s.source(sourceKey{service: "a"})
	var started, running sync.WaitGroup
	for writer := range 2 {
		started.Add(1)
		running.Go(func() {
			isUnderWay := sync.OnceFunc(started.Done)
			defer isUnderWay()
			random := rand.New(rand.NewPCG(*seed, uint64(writer)))
			for ctx.Err() == nil {
				from := 1 + writer*250 + random.IntN(240) // the writers share no row, so none of them may fail
				rollsBack := random.IntN(3) == 0
				err := a.app.Run(context.Background(), "transfer", func(ctx context.Context) error {
					for i, amount := range []int{-30, 30} {
						if _, err := a.db.ExecContext(ctx, fmt.Sprintf("UPDATE acc SET n = n + %d WHERE id = %d", amount, from+2*i)); err != nil {
							return err
						}
						isUnderWay()
						if i == 0 {
							time.Sleep(2 * time.Millisecond) // a call to another service, during which the total is wrong
						}
					}
					if rollsBack {
						return errDeclined
					}
					return nil
				})
				if err != nil && !assert.ErrorIs(s.t, err, errDeclined, "a transfer") {
					return
				}
			}
		})
	}
	started.Wait()
	return func() {
		cancel()
		running.Wait()
		require.Eventually(s.t, func() bool {
			locks, err := s.operator.Locks(s.t.Context(), operator.LockFilter{})
			return err == nil && len(locks.Items) == 0
		}, patience, time.Millisecond, "the transfers must end")
		s.refill()
	}
}

var errDeclined = errors.New("the transfer is declined")

// TestUndecidedListers lets two transactions each insert an order, and then list the orders. Neither may fail, and at
// most one may see the order of the other.
func TestUndecidedListers(t *testing.T) {
	onEachServer(t, func(t *testing.T, srv *server) {
		searches := readTopics(t, "shop", srv)[0]
		s := newStage(t, srv, srv.dsn(t), startCoordinator(t), searches)
		s.enter(searches)
		for _, level := range srv.levels {
			parties := []*party{
				s.newParty("A", sourceKey{service: "a"}, style{level: level}),
				s.newParty("B", sourceKey{service: "b"}, style{level: level}),
			}
			for i, p := range parties {
				p.run(fmt.Sprintf("INSERT INTO ord VALUES (%d, 3, 'new', 1, NULL)", 20+i))
			}
			var running sync.WaitGroup
			lists := make([][]string, len(parties))
			for i, p := range parties {
				running.Go(func() {
					p.begin()
					lists[i] = p.run("SELECT id FROM ord WHERE usr = 3")
					p.decide(true)
				})
			}
			running.Wait()
			for i, p := range parties {
				require.Empty(t, s.awaitEnd(p))
				require.NoError(t, p.err, "%s at %v", p.name, level)
				assert.Contains(t, lists[i], fmt.Sprintf("int64(%d)", 20+i))
			}
			assert.NotEqual(t, lists[0], lists[1], "each has seen the other's order")
			s.refill()
		}
	})
}

// TestUndecidedRestart restarts the coordinator while A is open, before B's statement or while B waits.
func TestUndecidedRestart(t *testing.T) {
	if !fullRun() {
		testenv.LeftTo(t, "make schedules")
	}
	t.Setenv(testenv.QiaoVariable, testenv.QiaoProgram(t)) // build it once
	for _, srv := range servers {
		t.Run(srv.name, func(t *testing.T) {
			coordinator := testenv.Qiao(t)
			topics := readTopics(t, "restart", srv)
			s := newStage(t, srv, srv.dsn(t), coordinator.Address(), topics[0])
			restartAfter := func(end func()) func() {
				return func() {
					end()
					coordinator.Restart()
					s.operator.HTTP.CloseIdleConnections()
				}
			}
			for _, p := range topics {
				s.afterChange = map[string]func(){"killed_before": restartAfter(coordinator.Kill), "stopped_before": restartAfter(coordinator.Stop)}[p.name]
				s.beforeDecision = map[string]func(){"killed_during": restartAfter(coordinator.Kill)}[p.name]
				s.runTopic(t, p, trialsOf(srv, p, 1), s.check)
			}
		})
	}
}

// TestUndecidedMillion runs indexed statements on a million rows beside 100 undecided changes. Their results must be
// right, and the server must not read more than a small part of the table for them.
func TestUndecidedMillion(t *testing.T) {
	if !fullRun() {
		testenv.LeftTo(t, "make schedules")
	}
	// The limit covers every ending of a case: A's change and its rollback, B, the plain transactions, and the comparison
	// of the tables.
	const mostRows = 100_000
	onEachServer(t, func(t *testing.T, srv *server) {
		p := readTopics(t, "million", srv)[0]
		s := newStage(t, srv, unsharedDatabase(t, srv), startCoordinator(t), p)
		s.runTopic(t, p, trialsOf(srv, p, 1), func(tr trial) string {
			before := s.rowsRead()
			failure := s.check(tr)
			read := s.rowsRead() - before
			if !assert.Less(s.t, read, mostRows, "rows read\nA: %s\nB: %s\n%s", tr.change.sql, tr.statement.sql, s.howToRepeat()) {
				return "too many rows read"
			}
			assert.Greater(s.t, read, 100, "the server's counters miss the rows of this test")
			return failure
		})
	})
}

// unsharedDatabase returns a database whose counters no other test moves. MySQL and MariaDB count for the whole server.
func unsharedDatabase(t *testing.T, srv *server) (dsn string) {
	switch srv {
	case mariaDB:
		_, dsn = testenv.OwnMariaDB(t)
	case mySQL:
		_, dsn = testenv.OwnMySQL(t)
	default:
		dsn = srv.dsn(t)
	}
	return dsn
}

// rowsRead returns the number of rows that all sessions have read so far.
func (s *stage) rowsRead() (total int) {
	query := "SHOW GLOBAL STATUS LIKE 'Handler_read%'"
	if s.server == postgreSQL {
		s.endSessions()
		query = "SELECT 'scans', seq_tup_read FROM pg_stat_user_tables WHERE relname = 'big' UNION ALL " +
			"SELECT 'indexes', idx_tup_read FROM pg_stat_user_indexes WHERE relname = 'big'"
	}
	rows, err := s.plain.QueryContext(s.t.Context(), query)
	require.NoError(s.t, err)
	defer rows.Close()
	for rows.Next() {
		var n int
		require.NoError(s.t, rows.Scan(new(sql.RawBytes), &n))
		total += n
	}
	require.NoError(s.t, rows.Err())
	return total
}

// endSessions closes all connections, because a session of PostgreSQL may keep its counts to itself until it ends.
func (s *stage) endSessions() {
	s.closeSources()
	s.plain = s.source(sourceKey{}).db
	require.Eventually(s.t, func() bool {
		var sessions int
		err := s.plain.QueryRow("SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'").Scan(&sessions)
		return err == nil && sessions == 1
	}, patience, 2*time.Millisecond)
}
