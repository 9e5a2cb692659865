//go:build linux

package faults

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// strike describes a test case in which one side's database server is killed during a transfer.
type strike struct {
	name   string
	mode   string
	commit bool
	// The server is killed when the process victim reaches step for the nth time.
	victim func(*bank) *process
	step   string
	nth    int
	want   string
	// redundant is true if another strike exercises the same code. The short form of the test then skips this strike.
	redundant bool
}

// These are the database servers on which XA is tested.
const (
	onMariaDB    = "MariaDB"
	onPostgreSQL = "PostgreSQL"
)

// TestKillTheDatabase kills the debit side's database server during a transfer. The resource manager keeps running, and
// the server is restarted after the caller has its reply.
func TestKillTheDatabase(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	server, dsn := testenv.OwnMariaDB(t)
	strikeAll(t, newBank(t, dsn), server, []strike{
		{"AT before the local commit", modeAT, true, debitOf, beforeLocalCommit, 1, rolledBack, false},
		{"AT after the local commit", modeAT, true, debitOf, afterLocalCommit, 1, committed, false},
		{"AT before phase two of a commit", modeAT, true, tmOf, beforeDecision, 1, committed, true},
		{"AT within phase two of a commit", modeAT, true, debitOf, orderReceived, 1, committed, false},
		{"AT before phase two of a rollback", modeAT, false, tmOf, beforeDecision, 1, rolledBack, true},
		{"AT within phase two of a rollback", modeAT, false, debitOf, beforeLocalCommit, 2, rolledBack, false},
		{"TCC before the local commit", modeTCC, true, debitOf, beforeLocalCommit, 1, rolledBack, true},
		{"TCC before phase two of a commit", modeTCC, true, tmOf, beforeDecision, 1, committed, true},
		{"TCC within phase two of a commit", modeTCC, true, debitOf, beforeLocalCommit, 2, committed, false},
		{"TCC before phase two of a rollback", modeTCC, false, tmOf, beforeDecision, 1, rolledBack, true},
		{"a call before the local commit", modeCall, true, debitOf, beforeLocalCommit, 1, rolledBack, true},
		{"a call within its compensation", modeCall, false, debitOf, beforeLocalCommit, 2, rolledBack, false},
		{"TCC within phase two of a rollback", modeTCC, false, debitOf, beforeLocalCommit, 2, rolledBack, false},
	})
}

// TestKillThePreparedDatabase is like TestKillTheDatabase, but under XA, where prepared branches must survive the
// restart. It also kills the credit side's server, which is PostgreSQL.
func TestKillThePreparedDatabase(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	maria, mariaDSN := testenv.OwnMariaDB(t)
	postgres, postgresDSN := testenv.OwnPostgreSQL(t)
	b := openBank(t, mariaDSN, "pgx", postgresDSN)
	strikeAll(t, b, maria, strikesUnderXA(onMariaDB, debitOf))
	strikeAll(t, b, postgres, strikesUnderXA(onPostgreSQL, creditOf))
}

// strikesUnderXA returns the strikes for one server. In the short form, the strikes that depend on how a server stores
// prepared branches run on both servers. The other strikes run on at most one server.
func strikesUnderXA(server string, side func(*bank) *process) []strike {
	maria := server == onMariaDB
	postgres := server == onPostgreSQL
	return []strike{
		{server + " after the registration", modeXA, true, side, afterRegister, 1, rolledBack, postgres},
		{server + " before it is prepared", modeXA, true, side, beforeLocalCommit, 1, rolledBack, maria},
		{server + " after it is prepared", modeXA, true, side, afterLocalCommit, 1, committed, false},
		{server + " before the commit", modeXA, true, tmOf, beforeDecision, 1, committed, true},
		{server + " before the order to commit", modeXA, true, side, orderReceived, 1, committed, maria},
		{server + " within the commit", modeXA, true, side, beforeLocalCommit, 2, committed, false},
		{server + " after the commit", modeXA, true, side, afterLocalCommit, 2, committed, maria},
		{server + " before the rollback", modeXA, false, tmOf, beforeDecision, 1, rolledBack, postgres},
		{server + " within the rollback", modeXA, false, side, beforeLocalCommit, 2, rolledBack, false},
		{server + " after the rollback", modeXA, false, side, afterLocalCommit, 2, rolledBack, true},
	}
}

func strikeAll(t *testing.T, b *bank, server *testenv.Server, strikes []strike) {
	for _, test := range strikes {
		if test.redundant && !*long {
			continue
		}
		ok := t.Run(test.name, func(t *testing.T) {
			// Wait for some uptime, because two starts of a server within one second cannot be told apart.
			require.Eventually(t, func() bool {
				var name string
				var uptime int
				err := b.books["debit"].QueryRowContext(t.Context(), "SHOW GLOBAL STATUS LIKE 'Uptime'").Scan(&name, &uptime)
				return err == nil && uptime > 0
			}, patience, 20*time.Millisecond)
			died := make(chan struct{})
			b.arm(test.victim(b), test.step, test.nth, func() {
				server.Kill()
				close(died)
			})
			o := b.newOrder(test.mode, test.commit, ample)
			answer := b.place(o)
			select {
			case <-died:
			case <-time.After(patience):
				t.Fatalf("the step was never reached; the transfer: %+v", answer)
			}
			server.Restart()
			b.settle(t)
			b.verify(t, o, answer, test.want)
		})
		if !ok {
			return // the later cases would fail for the same reason
		}
	}
}
