package tm

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestTransitions(t *testing.T) {
	events := [...]event{commitCalled, workAwaited, requestNotSent, requestSent, commitConfirmed, rollbackConfirmed, givenUp}
	for from, row := range map[state][len(events)]state{
		active:     {active, prepared, active, inDoubt, committed, rolledBack, abandoned},
		prepared:   {prepared, prepared, active, inDoubt, committed, rolledBack, abandoned},
		abandoned:  {abandoned, abandoned, abandoned, inDoubt, committed, rolledBack, abandoned},
		rolledBack: {rolledBack, rolledBack, rolledBack, overruled, committed, rolledBack, rolledBack},
		inDoubt:    {inDoubt, inDoubt, inDoubt, inDoubt, committed, overruled, inDoubt},
		committed:  {inDoubt, committed, committed, committed, committed, committed, committed},
		overruled:  {overruled, overruled, overruled, overruled, committed, overruled, overruled},
	} {
		for i, e := range events {
			assert.Equal(t, row[i], from.next(e), "state %d, event %d", from, e)
		}
	}
}

func TestNoEventMakesATransactionForgetItsCommitRequest(t *testing.T) {
	for _, from := range []state{inDoubt, committed, overruled} {
		for e := range givenUp + 1 {
			assert.True(t, from.next(e).commitSent(), "state %d, event %d", from, e)
		}
	}
}
