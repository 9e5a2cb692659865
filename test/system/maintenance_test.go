//go:build linux

package system

import (
	"os/exec"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// failsNoOrder runs maintain twice under load. Saves that have waited through it must succeed, unless they are stale.
// maintain calls after at the end of each of its steps.
func failsNoOrder(t *testing.T, nodes []*testenv.Coordinator, maintain func(after func())) {
	w := openWallets(t, nodes...)
	w.awaitTrackedReads()
	d := w.startDeposits(0, 0, 0, 1, 2)
	d.takeFailures() // The callers of wallet 0 have learned to take turns.
	fresh, freshRepeatable, stale := w.pausedDeposit(qiao.Options{}, 7), w.pausedDeposit(repeatable, 8), w.pausedDeposit(qiao.Options{}, 9)
	w.mustDeposit(9)

	for range 2 {
		maintain(d.goOn)
	}
	require.NoError(t, fresh())
	require.NoError(t, freshRepeatable())
	require.ErrorContains(t, stale(), "has changed since")
	failures := d.takeFailures()
	if len(nodes) == 1 { // On a busy machine, a restart can outlast the five seconds for which new transactions wait.
		failures = slices.DeleteFunc(failures, isRefusedInOutage)
	}
	require.Empty(t, failures)
	d.committed[7].Add(1)
	d.committed[8].Add(1)
	d.committed[9].Add(1)
	d.requireExactBooks()
}

func TestMaintenanceOfTheEmbeddedLogFailsNoOrder(t *testing.T) {
	t.Parallel()
	testenv.Integration(t)
	testenv.Together(t, map[string]func(*testing.T){
		"restart of a single server": func(t *testing.T) {
			node := testenv.Qiao(t)
			failsNoOrder(t, []*testenv.Coordinator{node}, func(after func()) {
				node.Stop()
				node.Restart()
				after()
			})
		},
		"restart of a cluster's only node": func(t *testing.T) {
			node := testenv.QiaoClusterOf(t, []string{"a"}).Nodes[0]
			failsNoOrder(t, []*testenv.Coordinator{node}, func(after func()) {
				node.Stop()
				node.Restart()
				after()
			})
		},
		"rolling restart": func(t *testing.T) {
			nodes := testenv.QiaoCluster(t).Nodes
			failsNoOrder(t, nodes, func(after func()) { restartInTurn(t, nodes, after) })
		},
		"transfer": func(t *testing.T) {
			cluster := testenv.QiaoCluster(t)
			failsNoOrder(t, cluster.Nodes, func(after func()) {
				leader, others := cluster.Leader()
				name := string(rune('a' + slices.Index(cluster.Nodes, others[0])))
				out, err := exec.Command(testenv.QiaoProgram(t), "cluster", "transfer", name, "--server", leader.Address()).CombinedOutput()
				require.NoError(t, err, "%s", out)
				after()
			})
		},
	})
}

// The second coordinator has seen reads that the first one's handover lacks.
func TestACrashAfterAHandoverLosesTheReads(t *testing.T) {
	t.Parallel()
	testenv.Integration(t)
	node := testenv.Qiao(t)
	w := openWallets(t, node)
	node.Stop()
	node.Restart()
	stale := w.pausedDeposit(qiao.Options{}, 1)
	w.mustDeposit(1)
	node.Kill()
	node.Restart()
	require.ErrorIs(t, stale(), qiao.ErrLockConflict)
	w.requireBalance(1, 1)
}
