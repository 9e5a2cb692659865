package sqldb

import (
	"database/sql"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/storetest"
)

// useSeataSchema alters Qiao's tables to match the tables that the scripts of Seata 1.8.0 and 2.2.0 create. The columns
// get Seata's widths, and distributed_lock gets free rows. In MySQL, the columns get the database's collation. In
// PostgreSQL, a service group can have only one cluster.
func useSeataSchema(t *testing.T, cfg Config) {
	t.Helper()
	require.NoError(t, open(t, cfg).Close())
	d := dialects[cfg.Type]
	db, err := d.open(cfg.DSN, time.Minute, nil)
	require.NoError(t, err)
	defer db.Close()
	exec := func(statement string) {
		t.Helper()
		_, err := db.ExecContext(t.Context(), statement)
		require.NoError(t, err, statement)
	}
	for _, c := range []struct {
		table, column string
		characters    int
		must          string
	}{
		{"global_table", "application_id", 32, ""}, {"global_table", "transaction_service_group", 32, ""},
		{"branch_table", "branch_type", 8, ""}, {"branch_table", "client_id", 64, ""},
		{"lock_table", "row_key", 128, " NOT NULL"}, {"lock_table", "table_name", 32, ""}, {"lock_table", "pk", 36, ""},
		{"distributed_lock", "lock_value", 20, " NOT NULL"},
	} {
		if d == postgresqlDialect {
			exec(fmt.Sprintf("ALTER TABLE %s ALTER %s TYPE VARCHAR(%d)", c.table, c.column, c.characters))
		} else {
			exec(fmt.Sprintf("ALTER TABLE %s MODIFY %s VARCHAR(%d)%s", c.table, c.column, c.characters, c.must))
		}
	}
	if d == postgresqlDialect {
		exec("ALTER TABLE vgroup_table DROP CONSTRAINT idx_vgroup_namespace_cluster, ADD PRIMARY KEY (vGroup)")
		exec("ALTER INDEX idx_branch_table_xid RENAME TO idx_xid") // the index's name before Seata 2.1
	}
	exec("DELETE FROM distributed_lock")
	for _, w := range []workKind{workTimeoutCheck, workRetryCommit, workRetryRollback, workAsyncCommit} {
		exec("INSERT INTO distributed_lock (lock_key, lock_value, expire) VALUES ('" + string(w) + "', ' ', 0)")
	}
}

// Java compares these columns with now(), which is in the session's time zone.
func TestTimestampsAreInTheSessionsTimeZone(t *testing.T) {
	onEachDialect(t, func(t *testing.T, cfg Config) {
		s := open(t, cfg)
		tx, err := s.newTransaction(t.Context())
		require.NoError(t, err)
		defer tx.close()
		zone := map[bool]string{true: "SET TIME ZONE 'Asia/Shanghai'", false: "SET time_zone='+08:00'"}[cfg.Type == "postgresql"]
		st := s.dialect.statement(zone + ";INSERT INTO branch_table (branch_id,xid,gmt_create) VALUES (1,'x',").timestamp(86_400_000_120)
		_, err = st.add(")").exec(t.Context(), tx)
		require.NoError(t, err)
		var found int
		count := s.dialect.statement("SELECT COUNT(*) FROM branch_table WHERE gmt_create='1970-01-02 08:00:00.000120'")
		require.NoError(t, query(t.Context(), tx, count, func(rows *sql.Rows) error { return rows.Scan(&found) }))
		require.Equal(t, 1, found)
	})
}

// Branches keep their order even if gmt_create has a resolution of one second, as in the tables of Seata 1.0.
func TestTheOrderOfBranchesOfOneSecond(t *testing.T) {
	onEachDialect(t, func(t *testing.T, cfg Config) {
		s := open(t, cfg)
		statement := "ALTER TABLE branch_table MODIFY gmt_create DATETIME"
		if s.dialect == postgresqlDialect {
			statement = "ALTER TABLE branch_table ALTER gmt_create TYPE TIMESTAMP(0)"
		}
		_, err := s.db.ExecContext(t.Context(), statement)
		require.NoError(t, err)
		state := begin(t, s, 100, "t:1")
		want := []int64{101, 300, 299, 298}
		for i, id := range want[1:] {
			require.NoError(t, s.Apply(t.Context(), &storage.Batch{XID: state.XID, Revision: uint64(1 + i),
				Add: []storage.Branch{{ID: id, Type: protocol.TypeTCC, ResourceID: "credit", RegisteredAt: 1}}}))
		}
		got, err := s.Load(t.Context(), state.XID)
		require.NoError(t, err)
		for i, b := range got.Branches {
			require.Equal(t, want[i], b.ID, "branch %d", i)
		}
	})
}

// The store works on Seata's own tables as long as the data fits. A string that does not fit is refused with the
// column's name, and nothing is written.
func TestSeatasOwnTables(t *testing.T) {
	onEach(t, func(t *testing.T, cfg Config) {
		useSeataSchema(t, cfg)
		s := open(t, cfg)
		state := begin(t, s, 100, "t:1")
		for column, b := range map[string]storage.Branch{
			"lock_table.row_key takes 128":     {ID: 200, Type: protocol.TypeAT, ResourceID: fmt.Sprintf("%0120d", 1), LockKey: "table:1", Locked: true},
			"branch_table.client_id takes 64":  {ID: 200, Type: protocol.TypeAT, ResourceID: "db", ClientID: fmt.Sprintf("%065d", 1)},
			"branch_table.branch_type takes 8": {ID: 200, Type: protocol.TypeSagaAnnotation, ResourceID: "db"},
		} {
			err := s.Apply(t.Context(), &storage.Batch{XID: state.XID, Revision: 1, Add: []storage.Branch{b}})
			require.ErrorIs(t, err, ErrTooLong)
			require.ErrorContains(t, err, column)
		}
		same, err := s.Load(t.Context(), state.XID)
		require.NoError(t, err)
		require.Equal(t, state, same)
		require.Equal(t, s.dialect == mysqlDialect, s.Warning() != "")
		if s.dialect == postgresqlDialect {
			var indexes int
			require.NoError(t, s.db.QueryRowContext(t.Context(), "SELECT COUNT(*) FROM pg_indexes WHERE tablename='branch_table'").Scan(&indexes))
			require.Equal(t, 2, indexes, "none is there twice")
		}
	})
}

// If vgroup_table can hold only one cluster for a transaction service group, the latest cluster replaces the previous
// cluster.
func TestGroupsInSeatasOwnTables(t *testing.T) {
	onEachDialect(t, func(t *testing.T, cfg Config) {
		useSeataSchema(t, cfg)
		s := open(t, cfg)
		var put []storage.Note
		for _, g := range []storage.Group{
			{Name: "orders", Namespace: "public", Cluster: "east"}, {Name: "orders", Namespace: "public", Cluster: "west"},
			{Name: "orders", Namespace: "public", Cluster: "west"}, {Name: "stock", Namespace: "public", Cluster: "east"},
		} {
			require.NoError(t, s.PutNote(t.Context(), g.Note()))
			put = append(put, g.Note())
		}
		want := []storage.Note{put[0], put[1], put[3]}
		if s.dialect == postgresqlDialect {
			want = want[1:]
		}
		got, err := s.Notes(t.Context(), storage.NoteGroup)
		require.NoError(t, err)
		require.Equal(t, want, got)
	})
}

// If row_key is case-insensitive, locks work as usual, except that 'A' conflicts with 'a'. This test runs only on
// MySQL: PostgreSQL compares strings byte by byte, and TestRowsThatTheDatabaseTakesForOne covers the other collations
// of MySQL and MariaDB.
func TestConformanceWhereCaseDoesNotCount(t *testing.T) {
	cfg := Config{Type: "mysql", DSN: testenv.MySQL(t), CreateTables: true}
	require.NoError(t, open(t, cfg).Close())
	execOn(t, cfg, "ALTER TABLE lock_table MODIFY row_key VARCHAR(768) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci NOT NULL")
	conform(t, cfg, storetest.Locks...)
}

// Row keys that the database treats as equal conflict with each other, also within a group. Only one transaction at a
// time holds them, and they are free once its last branch has released them.
func TestRowsThatTheDatabaseTakesForOne(t *testing.T) {
	parts := make(map[string]func(*testing.T))
	for name, kind := range map[string]struct {
		db, collation string
		alike         []string
	}{
		"MariaDB/general_ci": {"MariaDB", "utf8mb4_general_ci", []string{"t:a", "t:A", "t:á", "T:a", "t:a "}},
		"MariaDB/unicode_ci": {"MariaDB", "utf8mb4_unicode_ci", []string{"t:ß", "t:ss", "t:SS ", "T:sS"}},
		"MariaDB/bin":        {"MariaDB", "utf8mb4_bin", []string{"t:a", "t:a ", "t:a  "}},
		"MySQL/0900_ai_ci":   {"MySQL", "utf8mb4_0900_ai_ci", []string{"t:a", "t:A", "t:á", "T:a"}},
		"MySQL/general_ci":   {"MySQL", "utf8mb4_general_ci", []string{"t:a", "t:A", "t:á", "T:a", "t:a "}},
	} {
		parts[name] = func(t *testing.T) {
			db := databases[kind.db]
			cfg := Config{Type: db.kind, DSN: db.dsn(t), CreateTables: true}
			s := open(t, cfg)
			_, err := s.db.ExecContext(t.Context(), "ALTER TABLE lock_table MODIFY row_key VARCHAR(128) CHARACTER SET utf8mb4 COLLATE "+kind.collation+" NOT NULL")
			require.NoError(t, err)
			require.NoError(t, s.Close())
			oneHolderOfAll(t, open(t, cfg), kind.alike)
		}
	}
	testenv.Together(t, parts)
}

func oneHolderOfAll(t *testing.T, s *Store, alike []string) {
	t.Helper()
	for round := range 2 {
		results := make([]error, len(alike))
		var all sync.WaitGroup
		for i, row := range alike { // concurrently, so that some Batches share a group
			all.Go(func() { results[i] = s.Apply(t.Context(), lockingBatch(int64(1000*(round+1)+10*i), row)) })
		}
		all.Wait()
		holder := ""
		for i, err := range results {
			if err == nil {
				require.Empty(t, holder, "two hold one row")
				holder = lockingBatch(int64(1000*(round+1)+10*i), "").XID
				continue
			}
			var held *storage.LockHeld
			require.ErrorAs(t, err, &held)
			_, pk, _ := cut(alike[i])
			require.Contains(t, string(held.Key), pk, "the caller's own row is named")
		}
		require.NotEmpty(t, holder)
		// The holder locks all of the equal keys, and then releases them one by one.
		state, err := s.Load(t.Context(), holder)
		require.NoError(t, err)
		ids := []int64{state.Branches[0].ID}
		for i, row := range alike {
			id := int64(1000*(round+1) + 500 + i)
			ids = append(ids, id)
			b := &storage.Batch{XID: holder, Revision: state.Revision, Add: []storage.Branch{{ID: id, Type: protocol.TypeAT, ResourceID: "db", LockKey: row, Locked: true}}}
			require.NoError(t, s.Apply(t.Context(), b))
			state.Revision++
		}
		for i, id := range ids {
			require.EqualValues(t, 1, s.Stats().Locks)
			for _, row := range alike {
				table, pk, _ := cut(row)
				var held *storage.LockHeld
				require.ErrorAs(t, s.CheckLocks(t.Context(), "", []storage.RowKey{storage.NewRowKey("db", table, pk)}), &held, "%d of %d", i, len(ids))
				require.Equal(t, holder, held.Holder.XID)
			}
			require.NoError(t, s.Apply(t.Context(), &storage.Batch{XID: holder, Revision: state.Revision, Unlock: []int64{id}}))
			state.Revision++
		}
		require.Zero(t, s.Stats().Locks)
	}
}

func cut(row string) (table, pk string, ok bool) {
	for i := range row {
		if row[i] == ':' {
			return row[:i], row[i+1:], true
		}
	}
	return row, "", false
}

// lockingBatch returns a Batch that begins a transaction with one branch, which locks the given row.
func lockingBatch(id int64, row string) *storage.Batch {
	return &storage.Batch{XID: xid.New("10.0.0.1:8091", id), At: 1,
		Global: &storage.Global{ID: id, Status: protocol.StatusBegin, BeganAt: 1, TimeoutMillis: 1000},
		Add:    []storage.Branch{{ID: id + 1, Type: protocol.TypeAT, ResourceID: "db", LockKey: row, Locked: true, RegisteredAt: 1}},
	}
}

// A row that is too long for one statement is refused before anything is written. Rows that are only too long in total
// are written in several statements.
func TestTheLengthOfStatements(t *testing.T) {
	_, dsn := testenv.OwnMariaDB(t)
	cfg := Config{Type: "mariadb", DSN: dsn, CreateTables: true}
	first := open(t, cfg)
	_, err := first.db.ExecContext(t.Context(), fmt.Sprintf("SET GLOBAL max_allowed_packet=%d", minPacket))
	require.NoError(t, err)
	require.NoError(t, first.Close())
	s := open(t, cfg)
	state := begin(t, s, 100, "t:1")
	rows := func(from, n int) string {
		key := "t:"
		for i := range n {
			if i > 0 {
				key += ","
			}
			key += fmt.Sprintf("%0500d", from+i)
		}
		return key
	}
	long := storage.Branch{ID: 200, Type: protocol.TypeAT, ResourceID: "db", LockKey: rows(0, 600), Locked: true}
	err = s.Apply(t.Context(), &storage.Batch{XID: state.XID, Revision: 1, Add: []storage.Branch{long}})
	require.ErrorIs(t, err, ErrTooLong)
	require.ErrorContains(t, err, "max_allowed_packet is")
	b := &storage.Batch{XID: state.XID, Revision: 1}
	for i := range 12 {
		b.Add = append(b.Add, storage.Branch{ID: int64(300 + i), Type: protocol.TypeAT, ResourceID: "db", LockKey: rows(1000*i, 200), Locked: true})
	}
	require.NoError(t, s.Apply(t.Context(), b))
	require.EqualValues(t, 2401, s.Stats().Locks)
}
