//go:build linux

package javaclient

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// startWithRaftRegistry starts a client with registry.type=raft, and with the login that Seata's servers require.
func startWithRaftRegistry(t *testing.T, version, address string) *javapeer.Peer {
	testenv.NeedJava(t)
	source := "peer/src/main/java"
	main := "qiao.Peer"
	options := []string{"-Pseata", "-Dseata.version=" + version}
	switch version {
	case "2.6.0":
		options = append(options, "-Pseata-2.6")
	case "2.0.0":
		source, main, options = "peer/old/qiao/Rows.java", "qiao.Rows", append(options, "-Dseata.group=io.seata")
	}
	classpath, err := javapeer.Compile("peer", source, options...)
	require.NoError(t, err)
	// The client never recovers if its first request takes more than a second, as it may on a busy machine.
	for attempt := 1; ; attempt++ {
		java := launch(t, classpath, main, "", "java-raft", "registry.type=raft", "registry.raft.serverAddr="+address,
			"registry.raft.username=seata", "registry.raft.password=seata",
			// Disable the periodic refresh, so that only the watch can report a new leader.
			"registry.raft.metadataMaxAgeMs=3600000", "client.metadataMaxAgeMs=3600000")
		failure := tryBegin(java).Error
		if failure == "" {
			return java
		}
		require.Less(t, attempt, 3, failure)
		java.Kill()
	}
}

func tryBegin(java *javapeer.Peer) javapeer.Answer {
	return java.Do(javapeer.Command{"op": "begin", "name": "test", "timeout": ampleTimeoutMillis})
}

// A client that is given only a follower's address must find the leader, and end its transaction at the next leader.
func TestUnmodifiedJavaClientFollowsTheLeader(t *testing.T) {
	t.Parallel()
	versions := []string{"2.5.0"}
	losses := []loss{killed}
	if *long {
		versions, losses = append(versions, "2.0.0", "2.6.0"), append(losses, stopped)
	}
	for _, version := range versions {
		t.Run(version, func(t *testing.T) {
			testenv.NeedJava(t)
			tc := testenv.QiaoCluster(t, testenv.SteadyLeader...)
			_, followers := tc.Leader()
			java := startWithRaftRegistry(t, version, followers[0].Address())
			url, db := database(t, testenv.MariaDB(t))
			java.Must(javapeer.Command{"op": "datasource", "name": "db", "url": url})
			orderWhileTheLeaderStops(t, tc, java)
			require.Eventually(t, func() bool { return undoRows(t, db) == 0 }, patience, 20*time.Millisecond)
			before := accounts(t, db)
			for _, how := range losses {
				x := begin(java)
				java.Must(javapeer.Command{"op": "sql", "xid": x, "datasource": "db", "statements": []string{
					"UPDATE account SET money = money - 1 WHERE owner = 'ann'",
				}})
				require.NotEqual(t, before, accounts(t, db))
				leader, _ := tc.Leader()
				how.lose(leader)
				tc.Leader()
				elected := time.Now()
				require.Eventually(t, func() bool { return tryBegin(java).Error == "" }, patience, 100*time.Millisecond)
				t.Logf("leader %s: the client followed %v after the election", how.name, time.Since(elected))
				java.Must(javapeer.Command{"op": "rollback", "xid": x})
				require.Eventually(t, func() bool { return undoRows(t, db) == 0 }, patience, 20*time.Millisecond)
				require.Equal(t, before, accounts(t, db))
				how.restore(leader)
			}
		})
	}
}

func orderWhileTheLeaderStops(t *testing.T, tc *testenv.Cluster, java *javapeer.Peer) {
	order := func() {
		x := java.Must(javapeer.Command{"op": "begin", "name": "order", "timeout": ampleTimeoutMillis}).XID
		java.Must(javapeer.Command{"op": "sql", "xid": x, "datasource": "db", "statements": []string{
			"UPDATE account SET money = money + 1 WHERE owner = 'bob'",
		}})
		require.Equal(t, "Committed", java.Must(javapeer.Command{"op": "commit", "xid": x}).Status)
	}
	order()
	leader, _ := tc.Leader()
	gone := make(chan struct{})
	go func() { leader.Stop(); close(gone) }()
	defer func() { <-gone; leader.Restart() }()
	for stopping := true; stopping; order() {
		select {
		case <-gone:
			stopping = false
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func TestRaftRegistryWithoutACluster(t *testing.T) {
	if !*long {
		testenv.LeftTo(t, "make compat")
	}
	t.Parallel()
	testNoBranches(t, startWithRaftRegistry(t, "2.5.0", testenv.Qiao(t).Address()))

	host, port, _ := strings.Cut(testenv.Redis(t).Addr(), ":")
	store := []string{"--store-mode", "redis", "--store-redis-single-host", host, "--store-redis-single-port", port}
	unnamed := testenv.Qiao(t, store...)
	named := testenv.Qiao(t, store...)
	java := startWithRaftRegistry(t, "2.5.0", named.Address())
	require.Eventually(t, func() bool { return strings.HasPrefix(begin(java), unnamed.Address()) }, patience, time.Millisecond)
}
