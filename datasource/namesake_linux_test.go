package datasource_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// namesake is a test service whose database has the same resource id as the databases of all other namesakes. It has
// its own coordinator, and exposes its resource and its last branch, so that a test can choose which service receives a
// rollback.
type namesake struct {
	rm.Coordinator
	client   *client.Client
	db       *sql.DB
	resource rm.Resource
	branch   rm.Branch
}

func (n *namesake) RegisterResource(ctx context.Context, r rm.Resource) error {
	n.resource = r
	return n.Coordinator.RegisterResource(ctx, r)
}

func (n *namesake) RegisterBranch(ctx context.Context, r rm.Registration) (int64, error) {
	id, err := n.Coordinator.RegisterBranch(ctx, r)
	n.branch = rm.Branch{XID: r.XID, ID: id, Type: r.Type, ResourceID: r.ResourceID, ApplicationData: r.ApplicationData}
	return id, err
}

func openNamesake(t *testing.T, application, driver, dsn string) *namesake {
	t.Helper()
	prepared(t, driver, dsn)
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: application})
	require.NoError(t, err)
	n := &namesake{Coordinator: c.RM(), client: c}
	t.Cleanup(func() { assert.NoError(t, c.Close(context.Background())) })
	n.db, err = datasource.Open(t.Context(), n, datasource.Config{Driver: driver, DSN: dsn, ResourceID: "jdbc:any://db:5432/app"})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, n.db.Close()) })
	return n
}

// insert inserts a row in a global transaction that stays undecided, and returns the branch.
func (n *namesake) insert(t *testing.T) rm.Branch {
	t.Helper()
	_, err := n.db.Exec("CREATE TABLE sale (id INT PRIMARY KEY)")
	require.NoError(t, err)
	tx, err := n.client.TM().Begin(t.Context(), tm.Options{Name: "sale"})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, tx.Rollback(context.Background())) })
	_, err = n.db.ExecContext(xid.NewContext(t.Context(), tx.XID()), "INSERT INTO sale VALUES (1)")
	require.NoError(t, err)
	return n.branch
}

func (n *namesake) finishes(t *testing.T, b rm.Branch) {
	t.Helper()
	status, err := n.resource.Rollback(t.Context(), b)
	require.NoError(t, err)
	require.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
}

func (n *namesake) declines(t *testing.T, b rm.Branch) {
	t.Helper()
	status, err := n.resource.Rollback(t.Context(), b)
	require.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, status)
	require.ErrorContains(t, err, "another database of the same name")
	require.ErrorIs(t, n.db.QueryRow("SELECT 1 FROM undo_log").Scan(new(int)), sql.ErrNoRows)
}

func TestAMissingRecordInAnotherDatabaseProvesNothing(t *testing.T) {
	for driver, database := range map[string]func(testing.TB) string{"sqlite": testenv.SQLite, "pgx": testenv.PostgreSQL, "mysql": testenv.MariaDB} {
		t.Run(driver, func(t *testing.T) {
			own, other := database(t), database(t)
			b := openNamesake(t, "stock", driver, own).insert(t)
			openNamesake(t, "billing", driver, other).declines(t, b)
			if driver != "mysql" { // on MySQL, an unrelated server looks like a promoted replica
				openNamesake(t, "stock", driver, other).declines(t, b)
			}
			neighbour := openNamesake(t, "billing", driver, own)
			neighbour.finishes(t, b)
			require.ErrorIs(t, neighbour.db.QueryRow("SELECT id FROM sale").Scan(new(int)), sql.ErrNoRows)
			neighbour.finishes(t, b) // this time the undo record is already gone
		})
	}
}

func TestARollbackFollowsItsApplicationToAPromotedReplica(t *testing.T) {
	_, primary := testenv.OwnPostgreSQL(t)
	before := openNamesake(t, "stock", "pgx", primary)
	replica := testenv.PostgreSQLReplica(t, primary)
	admin, err := sql.Open("pgx", replica)
	require.NoError(t, err)
	defer admin.Close()
	_, err = admin.Exec("SELECT pg_promote()")
	require.NoError(t, err)
	lost := before.insert(t)

	openNamesake(t, "billing", "pgx", replica).declines(t, lost) // another application may be connected to a mere copy of the database
	openNamesake(t, "stock", "pgx", replica).finishes(t, lost)
}
