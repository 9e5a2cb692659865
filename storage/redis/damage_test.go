//go:build linux

package redis

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/storage"
)

// However a transaction's keys are corrupted, the transaction keeps its locks and waits until they are corrected. The
// error says which key to correct. Other transactions are not affected, not even during the handover.
func TestADamagedTransactionWaits(t *testing.T) {
	t.Parallel()
	server := testenv.Redis(t)
	cfg := Config{Address: server.Addr()}
	s := open(t, cfg)
	damaged := begin(t, s, 100, "t:1")
	fine := begin(t, s, 200, "t:2")
	dueNow := func() []string {
		s.node.Hurry() // a renewal of the lease also rechecks the damaged transactions
		xids, err := s.Due(t.Context(), time.Now().UnixMilli(), 10)
		require.NoError(t, err)
		return xids
	}
	check := func(told string) {
		_, err := s.Load(t.Context(), damaged.XID)
		require.ErrorIs(t, err, storage.ErrDamaged)
		require.ErrorContains(t, err, told)
		var all []string
		require.ErrorIs(t, s.Scan(t.Context(), 0, func(state storage.State) bool {
			all = append(all, state.XID)
			return true
		}), storage.ErrDamaged)
		require.Equal(t, []string{fine.XID}, all)
		require.Equal(t, []string{fine.XID}, dueNow())
		_, err = s.LastID(t.Context())
		require.NoError(t, err)
		b := beginBatch(300)
		b.Add = []storage.Branch{lockingBranch(301, "t:1")}
		var held *storage.LockHeld
		require.ErrorAs(t, s.Apply(t.Context(), b), &held)
		require.Equal(t, damaged.XID, held.Holder.XID)
		s.cache.drop(damaged.XID) // read it from Redis, as another node would
		require.ErrorIs(t, s.Apply(t.Context(), commitBatch(damaged)), storage.ErrDamaged)
		require.EqualValues(t, 1, s.Stats().Damaged)
	}
	damages := []struct{ told, command string }{
		{"field status of SEATA_GLOBAL_100", "HSET SEATA_GLOBAL_100 status begun"},
		{"field status of SEATA_GLOBAL_100", "HSET SEATA_GLOBAL_100 status 99"},
		{"fields xid and transactionId of SEATA_GLOBAL_100", "HDEL SEATA_GLOBAL_100 xid"},
		{"field qiao_state of SEATA_GLOBAL_100", "HSET SEATA_GLOBAL_100 qiao_state nonsense"},
		{"SEATA_GLOBAL_100", "SET SEATA_GLOBAL_100 nonsense"},
	}
	handedOver := []struct{ told, command string }{
		{"field branchType of SEATA_BRANCH_101", "HSET SEATA_BRANCH_101 branchType AT2"},
		{"field beginTime of SEATA_GLOBAL_100", "HSET SEATA_GLOBAL_100 beginTime now"},
		{"SEATA_GLOBAL_100", "SET SEATA_GLOBAL_100 nonsense"},
	}
	for i, d := range slices.Concat(damages, handedOver) {
		if i == len(damages) { // from here on, the transaction is stored in Seata's form
			require.NoError(t, s.Close())
			s = open(t, cfg)
		}
		key := strings.Fields(d.command)[1]
		server.Do(t, "COPY "+key+" kept REPLACE")
		server.Do(t, d.command)
		check(d.told)
		require.NoError(t, s.Close())
		s = open(t, cfg)
		check(d.told)
		server.Do(t, "COPY kept "+key+" REPLACE")
		require.Eventually(t, func() bool { return slices.Contains(dueNow(), damaged.XID) }, testTimeout, 10*time.Millisecond, d.told)
		require.Equal(t, damaged, load(t, s, damaged.XID))
		require.Zero(t, s.Stats().Damaged)
	}
}

// A damaged transaction that a Java coordinator has left is found once it is corrected, although Seata's lists have
// been deleted by then.
func TestADamagedTransactionOfJavas(t *testing.T) {
	server := testenv.Redis(t)
	cfg := Config{Address: server.Addr()}
	before := open(t, cfg)
	left := begin(t, before, 100, "t:1")
	require.NoError(t, before.Close())
	server.Do(t, "DEL QIAO_LIVE QIAO_DUE")
	server.Do(t, "HDEL SEATA_GLOBAL_100 qiao_mark qiao_due")
	server.Do(t, "HSET SEATA_BRANCH_101 branchType AT2")
	s := open(t, cfg)
	require.EqualValues(t, 1, s.Stats().Damaged)
	server.Do(t, "HSET SEATA_BRANCH_101 branchType AT")
	require.Eventually(t, func() bool {
		s.node.Hurry()
		xids, err := s.Due(t.Context(), time.Now().UnixMilli(), 10)
		return err == nil && slices.Equal(xids, []string{left.XID})
	}, testTimeout, 10*time.Millisecond)
	require.Equal(t, left.Branches, load(t, s, left.XID).Branches)
}
