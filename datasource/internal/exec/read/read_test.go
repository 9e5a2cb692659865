package read

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// eachDecision calls check for every attempt of many random statements, whose attempts all end with random outcomes.
func eachDecision(t *testing.T, check func(Facts, History, Decision) bool) {
	random := rand.New(rand.NewPCG(1, 0))
	coin := func() bool { return random.IntN(2) == 0 }
	for range 100_000 {
		f := Facts{
			Need: Need(random.IntN(4)), Shape: Shape(random.IntN(4)), View: View(random.IntN(3)), Coordinator: Coordinator(random.IntN(3)),
			Transaction: Transaction(random.IntN(3)), Rerun: Rerun(random.IntN(3)), Identified: coin(), ReadOnly: coin(), MayLock: coin(),
			KeepsLocks: coin(), HasSpare: coin(), UsedSpare: coin(), HasTime: coin(),
		}
		h := History{Expected: Outcome(random.IntN(256)) & (Undecided | Busy | Long)}
		for range MaxAttempts + 1 {
			if d := Decide(f, h); !check(f, h, d) {
				t.Fatalf("%+v after %+v gives %+v", f, h, d)
			}
			h = h.After(1 << random.IntN(18))
		}
	}
}

func TestOnlyAStatementWithoutANeedRunsUnchecked(t *testing.T) {
	eachDecision(t, func(f Facts, _ History, d Decision) bool { return (d.Method == Direct) == (f.Need == None) })
}

func TestEveryQueryEnds(t *testing.T) {
	eachDecision(t, func(f Facts, h History, d Decision) bool {
		isLast := h.Attempts == MaxAttempts && (!f.HasTime || h.DirtyRuns == 0) && f.Need != None && f.Shape != NoQuery
		return (d.Method == Refuse) == (d.Refusal != 0) && (!isLast || d.Method == Refuse)
	})
}

func TestOnlyAPlainQueryIsRewrittenOrMoved(t *testing.T) {
	eachDecision(t, func(f Facts, _ History, d Decision) bool {
		return (d.Method != Rewrite || f.Shape == Plain && f.Need == Committed) && (d.Place == InPlace || f.Shape == Plain)
	})
}

func TestAQueryWaitsBeforeItIsRewritten(t *testing.T) {
	bare := Facts{Need: Committed, Shape: Plain, Coordinator: ListsWriters, Identified: true}
	var h History
	assert.Equal(t, Decision{Method: Check, Rows: Remember, MayRewrite: true}, Decide(bare, h))
	assert.Equal(t, Rewrite, Decide(bare, h.After(WaitFailed)).Method)
	assert.Equal(t, Check, Decide(bare, h.After(WaitFailed).After(CannotRewrite)).Method)
	assert.Equal(t, OwnSnapshot, Decide(bare, h.After(Undecided).After(Busy)).Place)
}

func TestAForecastSkipsTheFirstRunWhileRewritesAreNeeded(t *testing.T) {
	bare := Facts{Need: Committed, Shape: Plain, Coordinator: ListsWriters, Identified: true}
	assert.Zero(t, Forecast{}.After(History{}.After(WaitFailed), TakenBack), "one long transaction predicts nothing")
	f := Forecast{}.After(History{}.After(Undecided), TakenBack)
	h := History{Expected: f.Expected}
	require.Equal(t, Decision{Method: Rewrite, Rows: Remember, MayRewrite: true, Anticipated: true}, Decide(bare, h))
	assert.Equal(t, Check, Decide(bare, h.After(Held)).Method)

	assert.Zero(t, f.After(h, NoWriters))
	for range maxMisses {
		require.NotZero(t, f.Expected)
		f = f.After(h, NoneTakenBack)
	}
	assert.Zero(t, f)
}
