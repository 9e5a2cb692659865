package main

import (
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
)

// A Java coordinator finishes the transactions that Qiao left in Redis when it was stopped. Qiao in turn finishes the
// transactions that the Java coordinator left when it was killed. Java refuses to touch a transaction that Qiao has not
// handed over, and Qiao later continues that transaction.
func TestAJavaCoordinatorTakesOverOnRedis(t *testing.T) {
	t.Parallel()
	flags, redis := onRedis(t)
	ours := startServerProcess(t, t.TempDir(), flags...)
	c := ours.client(testDatabase)
	left := leaveThree(t, c, "ours")
	crashed := c.begin(longTimeout)
	require.Equal(t, protocol.ResultSuccess, c.register(crashed, protocol.TypeAT, testDatabase, "stock:crashed").Code)
	key := "SEATA_GLOBAL_" + crashed[strings.LastIndexByte(crashed, ':')+1:]
	redis.Do(t, "COPY "+key+" kept")
	ours.signal(os.Interrupt)
	require.Zero(t, ours.exitCode(), "%s", ours.stderr)
	redis.Do(t, "RENAME kept "+key) // restore the state that remains if all servers are killed
	redis.Do(t, "DEL SEATA_BRANCHES_"+crashed+" SEATA_GLOBAL_LOCK"+crashed)

	host, port, err := net.SplitHostPort(redis.Addr())
	require.NoError(t, err)
	java := testenv.JavaTC(t, testenv.JavaTCOptions{Properties: map[string]string{
		"seata.store.mode": "redis", "seata.store.session.mode": "redis", "seata.store.lock.mode": "redis", "seata.store.redis.mode": "single",
		"seata.store.redis.single.host": host, "seata.store.redis.single.port": port, "seata.store.redis.database": "0",
	}})
	c = (&serverProcess{t: t, address: java.Address()}).client(testDatabase)
	commit := call[*protocol.GlobalCommitResult](c, &protocol.GlobalCommit{Global: protocol.Global{XID: crashed}})
	require.Equal(t, protocol.ResultFailed, commit.Code, "%+v", commit)
	rollback := call[*protocol.GlobalRollbackResult](c, &protocol.GlobalRollback{Global: protocol.Global{XID: crashed}})
	require.Equal(t, protocol.ResultFailed, rollback.Code, "%+v", rollback)
	require.Equal(t, protocol.ResultFailed, c.register(crashed, protocol.TypeAT, testDatabase, "stock:more").Code)
	other := c.begin(longTimeout)
	require.Equal(t, protocol.ResultFailed, c.register(other, protocol.TypeAT, testDatabase, "stock:crashed").Code)
	call[*protocol.GlobalRollbackResult](c, &protocol.GlobalRollback{Global: protocol.Global{XID: other}})
	finishThree(t, c, left)
	left = leaveThree(t, c, "java")
	java.Kill()

	ours = startServerProcess(t, t.TempDir(), flags...)
	c = ours.client(testDatabase)
	finishThree(t, c, left)
	commit = call[*protocol.GlobalCommitResult](c, &protocol.GlobalCommit{Global: protocol.Global{XID: crashed}})
	require.Equal(t, protocol.StatusCommitted, commit.Status, commit.Message)
	c.commitBranch()
	require.Eventually(t, func() bool { return redis.Do(t, "ZCARD QIAO_LIVE") == ":0\r\n" }, serverPatience, 10*time.Millisecond)
	metrics, err := http.Get("http://" + ours.address + "/metrics")
	require.NoError(t, err)
	text, err := io.ReadAll(metrics.Body)
	require.NoError(t, errors.Join(err, metrics.Body.Close()))
	require.Contains(t, string(text), "\nqiao_store_branches 0\n")
	require.Contains(t, string(text), "\nqiao_store_locks 0\n")
	for _, key := range []string{"SEATA_STATUS_1", "SEATA_STATUS_8", "SEATA_BEGIN_TRANSACTIONS", "SEATA_ROW_LOCK_" + testDatabase + "^^^stock^^^java1"} {
		require.Equal(t, ":0\r\n", redis.Do(t, "EXISTS "+key), key)
	}
}

// threeLeft holds the XIDs of three transactions that a coordinator has left behind: one is open, one has timed out
// (late), and one is decided. row is a part of the keys of their locked rows.
type threeLeft struct{ row, open, late, decided string }

func leaveThree(t *testing.T, c *serverClient, row string) (left threeLeft) {
	t.Helper()
	register := func(x, lock string) {
		r := c.register(x, protocol.TypeAT, testDatabase, lock)
		require.Equal(t, protocol.ResultSuccess, r.Code, r.Message)
	}
	left.row, left.open, left.decided = row, c.begin(longTimeout), c.begin(longTimeout)
	register(left.open, "stock:"+row+"1,"+row+"2")
	register(left.open, "stock:"+row+"3;orders:"+row)
	register(left.decided, "stock:"+row+"5")
	r := call[*protocol.GlobalCommitResult](c, &protocol.GlobalCommit{Global: protocol.Global{XID: left.decided}})
	require.Equal(t, protocol.StatusCommitted, r.Status) // the phase-two request gets no response
	left.late, _ = c.beginExpiring(10*time.Second, "stock:"+row+"4")
	return left
}

// finishThree makes another coordinator finish the transactions that leaveThree has left.
func finishThree(t *testing.T, c *serverClient, left threeLeft) {
	t.Helper()
	other := c.begin(longTimeout)
	for _, row := range []string{"1", "3"} {
		r := c.register(other, protocol.TypeAT, testDatabase, "stock:"+left.row+row)
		require.Equal(t, protocol.ResultFailed, r.Code, "the lock of the open transaction holds")
	}
	committed := map[string]int{}
	rolledBack := map[string]int{}
	answer := func(until func() bool) {
		t.Helper()
		patience := time.After(serverPatience)
		for !until() {
			select {
			case r := <-c.orders:
				switch o := r.Message.(type) {
				case *protocol.BranchCommit:
					committed[o.XID]++
					require.NoError(t, c.conn.Reply(r, &protocol.BranchCommitResult{BranchOutcome: protocol.BranchOutcome{
						TxResult: protocol.OK(), XID: o.XID, BranchID: o.BranchID, Status: protocol.BranchPhaseTwoCommitted,
					}}, nil))
				case *protocol.BranchRollback:
					rolledBack[o.XID]++
					require.NoError(t, c.conn.Reply(r, &protocol.BranchRollbackResult{BranchOutcome: protocol.BranchOutcome{
						TxResult: protocol.OK(), XID: o.XID, BranchID: o.BranchID, Status: protocol.BranchPhaseTwoRollbacked,
					}}, nil))
				}
			case <-patience:
				require.Fail(t, "not finished", "committed %v, rolled back %v of %+v", committed, rolledBack, left)
			}
		}
	}
	answer(func() bool { return committed[left.decided] > 0 && rolledBack[left.late] > 0 })
	r := call[*protocol.GlobalCommitResult](c, &protocol.GlobalCommit{Global: protocol.Global{XID: left.open}})
	require.Equal(t, protocol.StatusCommitted, r.Status)
	answer(func() bool { return committed[left.open] > 1 })
	require.Zero(t, rolledBack[left.open]+rolledBack[left.decided]+committed[left.late])
	require.Eventually(t, func() bool {
		return c.register(other, protocol.TypeAT, testDatabase, "stock:"+left.row+"1"+","+left.row+"4").Code == protocol.ResultSuccess
	}, serverPatience, 50*time.Millisecond, "their locks are free")
	end := call[*protocol.GlobalCommitResult](c, &protocol.GlobalCommit{Global: protocol.Global{XID: other}})
	require.Equal(t, protocol.StatusCommitted, end.Status)
	answer(func() bool { return committed[other] > 0 })
}
