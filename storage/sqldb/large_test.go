package sqldb

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/storetest"
)

func TestPhaseTwoIsLinear(t *testing.T) {
	s := open(t, Config{Type: "mariadb", DSN: testenv.MariaDB(t), CreateTables: true})
	s.db.SetMaxOpenConns(1) // so that one session counts all rows
	s.db.SetConnMaxLifetime(0)
	storetest.PhaseTwoIsLinear(t, s, storetest.Meters{
		"allocations": storetest.Allocations, "bytes": storetest.AllocatedBytes,
		"rows read": func() (rows uint64) {
			require.NoError(t, s.db.QueryRowContext(t.Context(), "SHOW SESSION STATUS LIKE 'Rows_read'").Scan(new(string), &rows))
			return rows
		},
	})
}

// When a large transaction removes a branch, other transactions of the same group can lock that branch's rows, except
// for rows that an earlier branch still locks.
func TestRowsThatALargeTransactionReleases(t *testing.T) {
	onEachDialect(t, func(t *testing.T, cfg Config) {
		s := open(t, cfg)
		large := begin(t, s, 10, "t:shared")
		first := begin(t, s, 20, "t:a")
		second := begin(t, s, 30, "t:b")
		register := func(to storage.State, id int64, rows string) *storage.Batch {
			b := to.Branches[0]
			b.ID = id
			b.LockKey = rows
			return &storage.Batch{XID: to.XID, Revision: to.Revision, Add: []storage.Branch{b}}
		}
		const last = 100 + 2*fewBranches
		for id := int64(100); id <= last; id++ {
			require.NoError(t, s.Apply(t.Context(), register(large, id, fmt.Sprint("t:shared,", id))))
			large.Revision++
		}
		results := writeAsGroup(s, &storage.Batch{XID: large.XID, Revision: large.Revision, Remove: []int64{last}},
			register(first, 22, "t:shared"), register(second, 32, fmt.Sprint("t:", last)))
		require.NoError(t, results[0])
		require.ErrorAs(t, results[1], new(*storage.LockHeld))
		require.NoError(t, results[2])
		require.ErrorAs(t, s.CheckLocks(t.Context(), first.XID, []storage.RowKey{"db^^^t^^^shared"}), new(*storage.LockHeld))
	})
}
