//go:build unix

package system

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestCluster(t *testing.T) {
	t.Parallel()
	p := newParticipant(t)
	leader, others := testenv.QiaoCluster(t, p.flags(t)...).Leader()
	for _, node := range others {
		require.Eventually(t, func() bool { return strings.Contains(node.Log(), "every node serves") }, patience, poll)
	}
	repeatAndKill(t, p, leader, others[0])

	others[0].Kill()
	others[0].Restart() // the restarted node never hears from the former leader
	require.Equal(t, "commit", at(t, others[0].Address()).begin(200, "k", beginBody).Decision)
}

func TestSharedStores(t *testing.T) {
	t.Parallel()
	database := func(dsn func(testing.TB) string) func(*testing.T) []string {
		return func(t *testing.T) []string { return testenv.StoreFlags(t, dsn(t)) }
	}
	for name, store := range map[string]func(*testing.T) []string{
		"MySQL": database(testenv.MySQL), "PostgreSQL": database(testenv.PostgreSQL),
		"Redis": func(t *testing.T) []string { return testenv.Redis(t).StoreFlags() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newParticipant(t)
			flags := append(store(t), "--answer-timeout", "2s")
			without := testenv.Qiao(t, flags...)
			a := testenv.Qiao(t, p.flags(t, flags...)...)
			require.Eventually(t, func() bool {
				got := at(t, a.Address()).with("Idempotency-Key: early").once("POST", "", beginBody)
				return got.code == 503 && strings.Contains(got.Message, without.Address()+" does not serve")
			}, patience, poll)
			without.Stop()
			repeatAndKill(t, p, a, testenv.Qiao(t, p.flags(t, flags...)...))
		})
	}
}

// repeatAndKill sends each request to two nodes concurrently. During phase two, it kills the node that made the
// decision.
func repeatAndKill(t *testing.T, p *participant, victim, survivor *testenv.Coordinator) {
	a := at(t, victim.Address())
	b := at(t, survivor.Address())
	race := func(request func(app) answer) answer {
		answers := make([]answer, 6)
		var all sync.WaitGroup
		for i := range answers {
			all.Go(func() { answers[i] = request([]app{a, b}[i%2]) })
		}
		all.Wait()
		require.Len(t, slices.Compact(answers), 1)
		return answers[0]
	}
	for i := range 10 {
		race(func(a app) answer { return a.begin(200, fmt.Sprint(i), beginBody) })
	}
	x := race(func(a app) answer { return a.begin(200, "k", beginBody) }).XID
	const body = `{"n":9007199254740993,"s":"<灯>"}`
	race(func(a app) answer { return a.enlist(200, x, "k", p.branch("stock", body)) })
	b.enlist(200, x, "m", `{"action":"mail","compensate":"`+p.url+`cancel"}`)
	b.begin(422, "k", `{"name":"other"}`)
	b.enlist(422, x, "k", p.branch("stock", "{}"))
	b.enlist(422, x, "long", p.branch("stock", `"`+strings.Repeat("a", 64_000)+`"`))
	require.NotEqual(t, x, b.with("Qiao-Application: other").begin(200, "k", beginBody).XID)

	p.answers("stock", 500)
	require.False(t, a.decide(200, x, "commit").Done)
	victim.Kill()
	p.handlers.Clear()
	require.Equal(t, "commit", b.outcome(x))
	require.Equal(t, []string{"confirm stock " + body}, p.callsOf(x))

	ended := answer{XID: x, Decision: "commit", Status: "Committed", Done: true, code: 200}
	require.Equal(t, ended, b.begin(200, "k", beginBody))
	require.Equal(t, ended, b.decide(200, x, "commit"))
	b.begin(422, "k", `{"name":"other"}`)
	b.decide(409, x, "rollback")
	b.enlist(409, x, "k", p.branch("stock", body))
}
