//go:build linux

package javatc

import (
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
)

// oursKilled checks that Java finishes the transactions that our coordinator leaves when it is killed.
func (w *world) oursKilled(java, ours *side) {
	w.run("ours is killed", func() {
		w.killed(ours, java, w.ours.Kill)
		w.ours.Restart()
		w.awaitReconnected(ours)
	})
}

// javaKilled checks that our coordinator finishes the transactions that a killed Java coordinator leaves. It does not
// restart Java.
func (w *world) javaKilled(java, ours *side) {
	w.run("Java is killed", func() { w.killed(java, ours, w.java.Kill) })
}

// awaitReconnected waits until the client has reconnected to its coordinator. After a failed attempt, the client tries
// again only after 10 s, and cannot work until then.
func (w *world) awaitReconnected(s *side) {
	w.t.Helper()
	var x string
	require.Eventually(w.t, func() bool {
		x = s.service.Do(javapeer.Command{"op": "begin", "name": "are you there", "timeout": ampleTimeout.Milliseconds()}).XID
		return x != ""
	}, sidePatience, 100*time.Millisecond, "no transaction manager reaches %s", s.name)
	require.Eventually(w.t, func() bool { return s.add(x, 9, 1).Error == "" },
		sidePatience, 100*time.Millisecond, "no resource manager reaches %s", s.name)
	require.Equal(w.t, "Rollbacked", s.decide(x, "rollback"))
	w.awaitSettled(x)
}

// killed kills the coordinator of the side dying while transactions are open, and finishes them on the other side.
func (w *world) killed(dying, other *side, kill func()) {
	var before []int64
	for account := range 6 {
		before = append(before, w.money(10+account))
	}
	open := func(account int) string {
		x := dying.begin()
		require.Empty(w.t, dying.add(x, 10+account, 1).Error)
		require.Empty(w.t, other.add(x, 10+account, 1).Error)
		return x
	}
	toCommit, toRollBack := open(0), open(1)
	late, decided := open(2), open(3)
	confirmed, cancelled := open(4), open(5)
	tried := dying.begin()
	for _, x := range []string{confirmed, cancelled, tried} {
		dying.try(x)
	}
	require.Equal(w.t, "Committed", dying.decide(decided, "commit"))
	kill()
	w.expire(late)
	require.Equal(w.t, "Committed", other.decide(toCommit, "commit"))
	require.Equal(w.t, "Rollbacked", other.decide(tried, "rollback"))
	require.Contains(w.t, []string{"Committed", "Committing"}, other.decide(confirmed, "commit"))
	// Roll back only after the undo records of the commits are deleted. The Java client's deletion worker can win a
	// deadlock against a rollback, whose reply would then be RollbackRetrying.
	for _, x := range []string{toCommit, late, decided, confirmed} {
		w.awaitSettled(x)
	}
	require.Equal(w.t, "Rollbacked", other.decide(toRollBack, "rollback"))
	require.Equal(w.t, "Rollbacked", other.decide(cancelled, "rollback"))
	for i, x := range []string{toCommit, toRollBack, late, decided, confirmed, cancelled} {
		w.awaitSettled(x)
		want := before[i]
		if x == toCommit || x == decided || x == confirmed {
			want += 2
		}
		require.Equal(w.t, want, w.money(10+i), i)
	}
	other.events()
}
