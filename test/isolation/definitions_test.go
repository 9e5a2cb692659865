package isolation

import (
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
)

func TestAReadOnlyTransactionCanBeTheFirstToUseATable(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		if b.driver == "mysql" {
			b.dsn = testenv.WithParameters(b.dsn, "rejectReadOnly=true")
		}
		for _, write := range []sale{inAutocommit(insertAccount), inLocalTx("UPDATE owner SET name = name;" + insertAccount)} {
			holder := b.hold(t, updateAccount)
			w := b.useDefaults(t)
			ctx, end := b.begin(t)
			tx := b.snapshot(ctx, t, false)
			read := make(chan string, 1)
			go func() { read <- resultOf(tx.QueryContext(ctx, "SELECT n FROM account WHERE id = 3")) }()
			b.awaitWaitingOr(t, xid.FromContext(ctx), read)
			require.NoError(t, holder.Rollback(t.Context()))
			assert.Equal(t, "300", <-read)
			require.NoError(t, tx.Rollback())

			assert.NoError(t, write(ctx, b.db), "an INSERT needs the privilege that the read could not test")
			assert.Empty(t, w.take())
			end()
		}
	})
}

func TestAnInsertNeedsDeleteAfterAReadOnlyTransactionToo(t *testing.T) {
	b := openBank(t, testDatabase{"MariaDB", "mysql", testenv.MariaDB(t)}, servertest.Start(t))
	cfg, err := mysql.ParseDSN(b.dsn)
	require.NoError(t, err)
	cfg.User = cfg.DBName
	cfg.Passwd = "secret"
	run(t.Context(), t, b.plain, "CREATE USER "+cfg.User+" IDENTIFIED BY 'secret'")
	defer run(t.Context(), t, b.plain, "DROP USER "+cfg.User)
	run(t.Context(), t, b.plain, "GRANT SELECT, INSERT, UPDATE ON * TO "+cfg.User)
	run(t.Context(), t, b.plain, "GRANT DELETE ON undo_log TO "+cfg.User)
	cfg.RejectReadOnly = true
	b.dsn = cfg.FormatDSN()
	b.useDefaults(t)

	ctx, end := b.begin(t)
	defer end()
	tx := b.snapshot(ctx, t, false)
	assert.Equal(t, "300", resultOf(tx.QueryContext(ctx, "SELECT n FROM account WHERE id = 3")))
	require.NoError(t, tx.Rollback())
	assert.ErrorContains(t, inAutocommit(insertAccount)(ctx, b.db), "lacks the right DELETE")
}
