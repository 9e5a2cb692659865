package isolation

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // driver "pgx"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

var errBusiness = errors.New("no credit")

// onlyStuckTransaction returns the details of the only transaction that is stuck.
func onlyStuckTransaction(t *testing.T, people *operator.Client) operator.Details {
	t.Helper()
	page, err := people.Transactions(t.Context(), operator.Filter{Stuck: true})
	require.NoError(t, err)
	require.Len(t, page.Items, 1)
	d, err := people.Transaction(t.Context(), page.Items[0].XID)
	require.NoError(t, err)
	return d
}

// A row of an open transaction is changed from outside, and the transaction then rolls back. An operator looks at the
// values, and either repairs the row or keeps it. The transaction then ends, and the row's lock is released.
func TestADirtyRowIsPutRightByHand(t *testing.T) {
	const table, row = "CREATE TABLE account (id INTEGER NOT NULL PRIMARY KEY, n INTEGER NOT NULL)", "INSERT INTO account VALUES (1, 10)"
	all := createDatabases(t, table, row)
	postgres := testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}
	plain, err := sql.Open(postgres.driver, postgres.dsn)
	require.NoError(t, err)
	dialect, err := datasource.DialectOf(postgres.driver)
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, dialect))
	for _, statement := range []string{table, row} {
		_, err := plain.ExecContext(t.Context(), statement)
		require.NoError(t, err)
	}
	require.NoError(t, plain.Close())
	for _, p := range append(all[1:], postgres) {
		t.Run(p.name, func(t *testing.T) {
			address := servertest.Start(t)
			s := start(t, address, []testDatabase{p}, datasource.Config{})
			people := &operator.Client{Server: address}
			db, outside := s.dbs[0], p.openPlain(t)
			for _, keep := range []bool{false, true} {
				err := s.client.TM().Run(t.Context(), tm.Options{Name: "pay"}, func(ctx context.Context) error {
					_, err := db.ExecContext(ctx, "UPDATE account SET n = 11 WHERE id = 1")
					require.NoError(t, err)
					_, err = outside.ExecContext(t.Context(), "UPDATE account SET n = 99 WHERE id = 1")
					require.NoError(t, err)
					return errBusiness
				})
				require.ErrorIs(t, err, tm.ErrHeuristic)
				d := onlyStuckTransaction(t, people)
				require.Contains(t, d.Parts[0].Error, "row id=1: n before 10, after 11, found 99")
				act := func(a operator.Action) (operator.Details, error) {
					a.Reason = "somebody wrote to the row"
					a.Revision = d.Revision
					return people.Act(t.Context(), d.XID, a)
				}
				want := 10
				if keep {
					want = 99
					_, err := act(operator.Action{Kind: operator.Resolve, Branch: d.Parts[0].ID})
					var refused *operator.Error
					require.ErrorAs(t, err, &refused)
					_, statement, told := strings.Cut(refused.Remedy, "DELETE")
					require.True(t, told, refused.Remedy)
					_, err = outside.ExecContext(t.Context(), "DELETE"+statement)
					require.NoError(t, err)
					d, err = act(operator.Action{Kind: operator.Resolve, Branch: d.Parts[0].ID})
					require.NoError(t, err)
				} else {
					_, err := outside.ExecContext(t.Context(), "UPDATE account SET n = 11 WHERE id = 1")
					require.NoError(t, err)
					d, err = act(operator.Action{Kind: operator.Retry})
					require.NoError(t, err)
				}
				require.Equal(t, "Rollbacked", d.Status)
				var n int
				require.NoError(t, db.QueryRowContext(t.Context(), "SELECT n FROM account WHERE id = 1").Scan(&n))
				require.Equal(t, want, n)
				require.NoError(t, s.client.TM().Run(t.Context(), tm.Options{Name: "next"}, func(ctx context.Context) error {
					_, err := db.ExecContext(ctx, "UPDATE account SET n = 10 WHERE id = 1")
					return err
				}), "the row is free")
			}
			records, err := people.Audit(t.Context(), "", "")
			require.NoError(t, err)
			require.Len(t, records.Items, 3)
		})
	}
}

// A TCC cancel fails repeatedly. An operator corrects the data and ends the branch. This must be refused while a
// process of the service could still cancel the branch too.
func TestATryIsCancelledByHand(t *testing.T) {
	address := servertest.Start(t)
	people := &operator.Client{Server: address}
	shop := start(t, address, nil, datasource.Config{})
	service, err := client.Open(t.Context(), client.Config{Addresses: []string{address}, ApplicationID: "credit"})
	require.NoError(t, err)
	action, err := tcc.Register(t.Context(), service.RM(), tcc.Action[int]{
		Name:    "reserve",
		Try:     func(context.Context, int) error { return nil },
		Confirm: func(context.Context, int) error { return nil },
		Cancel:  func(context.Context, int) error { return errBusiness },
	})
	require.NoError(t, err)
	require.Error(t, shop.client.TM().Run(t.Context(), tm.Options{Name: "order"}, func(ctx context.Context) error {
		require.NoError(t, action.Try(ctx, 5))
		return errBusiness
	}))
	d := onlyStuckTransaction(t, people)
	require.Contains(t, d.Parts[0].Error, errBusiness.Error())
	resolve := operator.Action{Kind: operator.Resolve, Branch: d.Parts[0].ID, Reason: "released by hand"}
	_, err = people.Act(t.Context(), d.XID, resolve)
	require.ErrorContains(t, err, "stop all processes that serve reserve")
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	require.NoError(t, service.Close(ctx))
	require.EventuallyWithT(t, func(t *assert.CollectT) { // the coordinator must first notice the disconnect
		ended, err := people.Act(ctx, d.XID, resolve)
		assert.NoError(t, err)
		assert.Equal(t, "Rollbacked", ended.Status)
	}, patience, 20*time.Millisecond)
}
