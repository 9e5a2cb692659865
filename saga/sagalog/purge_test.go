package sagalog_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"modernc.org/sqlite"

	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

func mustExec(t *testing.T, db *sql.DB, format string, args ...any) {
	t.Helper()
	_, err := db.ExecContext(t.Context(), fmt.Sprintf(format, args...))
	require.NoError(t, err)
}

// fillEnded stores n ended instances, each with three step rows.
func fillEnded(t *testing.T, db *sql.DB, n int) {
	const at = "'2020-01-01 00:00:00.000'"
	var values []string
	for i := range n {
		values = append(values, fmt.Sprintf("('%08d', 'm', 't', 'SU', FALSE, %[2]s, %[2]s, %[2]s)", i, at))
	}
	mustExec(t, db, "INSERT INTO seata_state_machine_inst (id, machine_id, tenant_id, status, is_running, gmt_started, gmt_end, gmt_updated) VALUES %s",
		strings.Join(values, ","))
	for _, run := range "abc" {
		mustExec(t, db, "INSERT INTO seata_state_inst (id, machine_inst_id, name, status, gmt_started) "+
			"SELECT CONCAT(id, '%c'), id, 'A', 'SU', gmt_started FROM seata_state_machine_inst", run)
	}
}

// readsOfSession returns the number of rows that the only connection of db has read. On SQLite it counts pages instead.
func readsOfSession(t *testing.T, db *sql.DB, kind string) (n int) {
	switch kind {
	case "sqlite":
		c, err := db.Conn(t.Context())
		require.NoError(t, err)
		require.NoError(t, c.Raw(func(c any) error {
			for _, op := range []sqlite.DBStatusOp{sqlite.DBStatusCacheHit, sqlite.DBStatusCacheMiss} {
				pages, _, err := c.(sqlite.DBStatus).Status(op, false)
				require.NoError(t, err)
				n += int(pages)
			}
			return nil
		}))
		require.NoError(t, c.Close())
	case "postgresql":
		mustExec(t, db, "SELECT pg_stat_force_next_flush()")
		require.NoError(t, db.QueryRowContext(t.Context(),
			"SELECT SUM(pg_stat_get_tuples_returned(oid)) FROM pg_class WHERE relnamespace = current_schema()::regnamespace").Scan(&n))
	default:
		rows, err := db.QueryContext(t.Context(), "SHOW SESSION STATUS LIKE 'Handler_read%'")
		require.NoError(t, err)
		for rows.Next() {
			var count int
			require.NoError(t, rows.Scan(new(string), &count))
			n += count
		}
		require.NoError(t, rows.Err())
	}
	return n
}

// Purge must read a small, constant number of rows for each instance, however many instances there are.
func TestPurgeGrowsLinearly(t *testing.T) {
	bounds := map[string]int{"sqlite": 22, "postgresql": 14, "mariadb": 24, "mysql": 22}
	const analyze = "ANALYZE TABLE seata_state_machine_inst, seata_state_inst"
	for kind, analyze := range map[string]string{"sqlite": "ANALYZE", "postgresql": "ANALYZE", "mariadb": analyze, "mysql": analyze} {
		for _, statistics := range []bool{false, true} {
			t.Run(fmt.Sprint(kind, " statistics=", statistics), func(t *testing.T) {
				n := 3000
				if kind == "mariadb" {
					n = 6000 // With fewer instances, the test would not detect a table scan for each batch.
				}
				db := databases()[kind](t)
				s := join(t, sagalog.Config{DB: db, Lease: time.Hour})
				db.SetMaxOpenConns(1) // One connection is enough, because the dispatcher has nothing to write.
				fillEnded(t, db, n)
				if statistics {
					mustExec(t, db, "%s", analyze)
				}
				before := readsOfSession(t, db, kind)
				deleted, err := s.Purge(t.Context(), began)
				require.NoError(t, err)
				require.Equal(t, n, deleted)
				assert.Less(t, (readsOfSession(t, db, kind)-before)/n, bounds[kind])
			})
		}
	}
}

func TestPurgeDeletesNodesThatAreGone(t *testing.T) {
	for name, database := range databases() {
		t.Run(name, func(t *testing.T) {
			db := database(t)
			node := func(name string) *sagalog.SQL { return join(t, sagalog.Config{DB: db, Node: name, Lease: time.Hour}) }
			s := node("kept-alive")
			paused := node("paused")
			replaced := node("replaced")
			require.NoError(t, node("kept-owner").Write(t.Context(), &machine.Batch{Insert: instance("a")}))
			long := time.Now().AddDate(0, 0, -90).UnixMilli()
			lately := time.Now().Add(-time.Hour).UnixMilli()
			mustExec(t, db, "UPDATE qiao_saga_node SET alive_until = %d WHERE node <> 'kept-alive'", long)
			mustExec(t, db, "INSERT INTO qiao_saga_node VALUES ('gone', 1, %d), ('taken-over', %[1]d, 0), "+
				"('kept-cut-off', 1, %d), ('kept-taken-over', %[2]d, 0), ('kept-undated', 2, 0)", long, lately)

			_, err := s.Purge(t.Context(), time.Now().Add(2*time.Hour))
			require.NoError(t, err)
			for where, want := range map[string]int{"node LIKE 'kept-%'": 5, "node NOT LIKE 'kept-%'": 0, "epoch = 2": 0} {
				var n int
				require.NoError(t, db.QueryRowContext(t.Context(), "SELECT COUNT(*) FROM qiao_saga_node WHERE "+where).Scan(&n))
				assert.Equal(t, want, n, where)
			}

			batch := &machine.Batch{Insert: instance("b")}
			node("replaced")
			require.ErrorIs(t, replaced.Write(t.Context(), batch), sagalog.ErrFenced, "its successor has another epoch")
			require.ErrorIs(t, paused.Write(t.Context(), batch), sagalog.ErrFenced)
			_, err = paused.Adopt(t.Context())
			require.ErrorIs(t, err, sagalog.ErrFenced)
			require.NoError(t, paused.Return(t.Context()))
			require.NoError(t, paused.Write(t.Context(), batch))
		})
	}
}
