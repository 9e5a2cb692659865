package main

import (
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
)

// The record of one transaction in the store is corrupted. The server must start, and serve all other transactions. The
// damaged transaction keeps its locks, and continues automatically once its record is corrected.
func TestADamagedTransactionHoldsUpItselfOnly(t *testing.T) {
	t.Parallel()
	t.Run("MariaDB", func(t *testing.T) {
		dsn := testenv.MariaDB(t)
		db, err := sql.Open("mysql", dsn)
		require.NoError(t, err)
		defer db.Close()
		write := func(kind string) func(string) {
			return func(string) {
				_, err := db.ExecContext(t.Context(), "UPDATE branch_table SET branch_type=?", kind)
				require.NoError(t, err)
			}
		}
		testADamagedTransaction(t, databaseFlags(t, dsn), write("AT2"), write("AT"), `branch_type in branch_table is \"AT2\"`)
	})
	t.Run("Redis", func(t *testing.T) {
		flags, redis := onRedis(t)
		write := func(status string) func(string) {
			return func(x string) {
				redis.Do(t, "HSET SEATA_GLOBAL_"+x[strings.LastIndexByte(x, ':')+1:]+" status "+status)
			}
		}
		testADamagedTransaction(t, flags, write("begun"), write("1"), `field status of SEATA_GLOBAL_`)
	})
}

func testADamagedTransaction(t *testing.T, flags []string, damage, mend func(x string), told string) {
	t.Helper()
	server := startServerProcess(t, t.TempDir(), flags...)
	c := server.client(testDatabase)
	x, branch := c.beginExpiring(10*time.Second, "stock:1")
	server.kill()
	damage(x)

	server = startServerProcess(t, t.TempDir(), flags...)
	c = server.client(testDatabase)
	other := c.begin(longTimeout)
	held := c.register(other, protocol.TypeAT, testDatabase, "stock:1")
	require.Equal(t, protocol.ExceptionLockKeyConflict, held.Exception, held.Message)
	require.Equal(t, protocol.ResultSuccess, c.register(other, protocol.TypeAT, testDatabase, "stock:2").Code)
	_, late := c.beginExpiring(5*time.Second, "stock:3")
	require.Equal(t, late, c.rollbackBranch(), "others are looked after")
	commit := call[*protocol.GlobalCommitResult](c, &protocol.GlobalCommit{Global: protocol.Global{XID: x}})
	require.Equal(t, protocol.ResultFailed, commit.Code)
	require.Contains(t, commit.Message, strings.ReplaceAll(told, `\`, ""))
	require.EqualValues(t, 1, server.figure("qiao_store_damaged"))
	require.True(t, server.healthy())

	mend(x)
	require.Equal(t, branch, c.rollbackBranch(), "its time-out is over")
	require.Eventually(t, func() bool {
		return c.register(other, protocol.TypeAT, testDatabase, "stock:1").Code == protocol.ResultSuccess
	}, serverPatience, 10*time.Millisecond)
	require.Eventually(t, func() bool { return server.figure("qiao_store_damaged") == 0 }, serverPatience, 10*time.Millisecond)
	server.kill()
	require.Equal(t, 1, strings.Count(server.stderr.String(), told), "the log is told once:\n%s", server.stderr)
}
