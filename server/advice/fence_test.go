package advice

import (
	"database/sql"
	"testing"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm/tcc/barrier"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

const theXID = "127.0.0.1:8091:1"

// resolveOffer returns the offer for a stopped rollback of b.
func resolveOffer(b storage.Branch) operator.Offer {
	b.ID = 2
	b.Status = protocol.BranchRegistered
	s := &storage.State{XID: theXID, Revision: 2, Branches: []storage.Branch{b}, Global: storage.Global{
		ID: 1, Status: protocol.StatusRollbackFailed, Attempts: -1,
		Evidence: "branch 2 at 2026-01-02T03:04:05Z: " + protocol.BranchPhaseTwoRollbackFailedRetryable.String(),
	}}
	offers := Advise(s, 0, func(*storage.Branch) bool { return true }, ext.Report{}).Actions
	return offers[len(offers)-1]
}

func TestWithoutAFenceTheTryIsCheckedFirst(t *testing.T) {
	for _, kind := range []protocol.BranchType{protocol.TypeTCC, protocol.TypeSagaAnnotation} {
		for _, client := range []string{"shop:127.0.0.1:7", protocol.HTTPClientID("shop")} {
			require.Regexp(t, "First check .* took effect.* Do the call's work", resolveOffer(storage.Branch{Type: kind, ClientID: client}).Consequence)
		}
	}
}

func TestTheFenceOfAnHTTPBranchAllowsOneRefundOfATry(t *testing.T) {
	offer := resolveOffer(storage.Branch{Type: protocol.TypeSagaAnnotation, ClientID: protocol.HTTPClientID("shop")})
	require.Contains(t, offer.Consequence, "Only if it changes a row")
	for driver, dsn := range map[string]func(testing.TB) string{"sqlite": testenv.SQLite, "mysql": testenv.MariaDB, "pgx": testenv.PostgreSQL} {
		t.Run(driver, func(t *testing.T) {
			db, err := sql.Open(driver, dsn(t))
			require.NoError(t, err)
			defer db.Close()
			require.NoError(t, fence.CreateTable(t.Context(), db, driver))
			open := fence.New
			if driver == "pgx" {
				open = fence.NewPostgreSQL
			}
			f, err := open(db, "")
			require.NoError(t, err)
			balance := int64(100)
			call := func(op barrier.Op, amount int64) {
				b := barrier.Barrier{XID: theXID, Branch: 2, Op: op, Action: "pay"}
				require.NoError(t, b.Do(t.Context(), f, func(*sql.Tx) error { balance += amount; return nil }))
			}
			byHand := func() {
				result, err := db.Exec(offer.Work.Statement)
				require.NoError(t, err)
				changed, err := result.RowsAffected()
				require.NoError(t, err)
				balance += 30 * changed
				require.EqualValues(t, 100, balance)
			}
			byHand()
			call(barrier.Try, -30)
			byHand()
			call(barrier.Cancel, 30)
			byHand()
		})
	}
}
