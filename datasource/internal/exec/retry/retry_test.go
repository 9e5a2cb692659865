package retry

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
)

func tx(kind txstate.Kind, changes ...func(*Situation)) Situation {
	s := Situation{Tx: txstate.New(kind, txstate.Scope{XID: "x"})}
	for _, change := range changes {
		change(&s)
	}
	return s
}

func used(s *Situation)      { s.Tx.Use() }
func failed(s *Situation)    { s.Tx.Doom(errors.New("it has changed rows")) }
func savepoint(s *Situation) { s.HasSavepoint = true }
func timeLeft(s *Situation)  { s.MayWait = true }

const explicit, autocommit = txstate.Explicit, txstate.AutocommitStatement

func TestDecide(t *testing.T) {
	fail := Decision{}
	failAndReload := Decision{Reload: true}
	for name, c := range map[string]struct {
		in      Situation
		failure Failure
		want    Decision
	}{
		"an unknown error":                   {tx(explicit), Failure{}, fail},
		"a migration":                        {tx(explicit, used), Failure{Reason: SchemaChanged}, Decision{Next: Stepwise}},
		"a migration after a first change":   {tx(explicit, failed), Failure{Reason: SchemaChanged}, Decision{Undo: Restart, Next: Stepwise}},
		"a migration after a later change":   {tx(explicit, used, failed), Failure{Reason: SchemaChanged}, fail},
		"a speculation under a snapshot":     {tx(explicit, failed), Failure{Reason: RanEarly}, Decision{Undo: Restart, Next: Again}},
		"an outdated miss":                   {tx(explicit, used), Failure{Reason: Outdated}, Decision{Next: Again}},
		"an undecided row":                   {tx(autocommit), Failure{Reason: Undecided}, Decision{Undo: Restart, Next: Wait}},
		"an undecided row later in a call":   {tx(txstate.AutocommitCall, used), Failure{Reason: Undecided}, fail},
		"taken rows":                         {tx(explicit), Failure{Reason: RowsTaken}, Decision{Undo: Restart, Next: Wait}},
		"taken rows in autocommit":           {tx(autocommit), Failure{Reason: RowsTaken}, fail},
		"taken rows later":                   {tx(explicit, used), Failure{Reason: RowsTaken}, fail},
		"a deadlock":                         {tx(explicit, failed, timeLeft), Failure{Reason: Deadlock}, Decision{Undo: Restart, Next: Again}},
		"a deadlock after the deadline":      {tx(explicit, failed), Failure{Reason: Deadlock}, fail},
		"a late row":                         {tx(explicit, failed), Failure{Reason: LateRow, StaleTables: 1}, Decision{Undo: Restart, Next: Again}},
		"a late row later":                   {tx(explicit, used, failed), Failure{Reason: LateRow, StaleTables: 1}, failAndReload},
		"a late row behind a savepoint":      {tx(explicit, used, savepoint), Failure{Unit: Strategy, Reason: LateRow}, Decision{Undo: Rewind, Next: Again}},
		"a refusal by the cache":             {tx(explicit, used), Failure{StaleTables: 1}, Decision{Next: Again, Reload: true}},
		"a missing column that has aborted":  {tx(explicit, used, failed), Failure{StaleTables: 1}, failAndReload},
		"other rows":                         {tx(explicit, failed), Failure{Reason: RowsDiffer, StaleTables: 1}, failAndReload},
		"other rows in autocommit":           {tx(autocommit, failed), Failure{Reason: RowsDiffer, StaleTables: 1}, Decision{Restart, Again, true}},
		"a dirty read":                       {tx(explicit, used), Failure{Reason: ReadAgain}, Decision{Next: Again}},
		"a dirty first snapshot":             {tx(explicit), Failure{Reason: ReadAfterRestart}, Decision{Undo: Restart, Next: Wait}},
		"a protection that has aborted":      {tx(explicit, failed), Failure{Reason: ReadAgain}, Decision{Undo: Restart, Next: Again}},
		"segment: a migration":               {tx(explicit, used), Failure{Unit: Segment, Reason: SchemaChanged}, Decision{Next: Again}},
		"segment: an image fails":            {tx(explicit, used, failed, savepoint), Failure{Unit: Segment, StaleTables: 2}, Decision{Undo: Rewind, Next: Stepwise}},
		"segment: planning has aborted":      {tx(explicit, used, failed), Failure{Unit: Segment, StaleTables: 2}, failAndReload},
		"segment: taken rows":                {tx(explicit), Failure{Unit: Segment, Reason: RowsTaken}, Decision{Undo: Restart, Next: Wait}},
		"segment: a statement fails":         {tx(explicit, failed), Failure{Unit: SentSegment, StaleTables: 2}, failAndReload},
		"segment: a late row":                {tx(explicit, failed), Failure{Unit: SentSegment, Reason: LateRow}, Decision{Undo: Restart, Next: Stepwise}},
		"segment: a late row, but no way":    {tx(explicit, used, failed), Failure{Unit: SentSegment, Reason: LateRow}, fail},
		"segment: an outdated answer":        {tx(explicit, used, failed, savepoint), Failure{Unit: SentSegment, Reason: Outdated}, Decision{Undo: Rewind, Next: Stepwise}},
		"segment: taken rows in autocommit":  {tx(txstate.AutocommitCall, failed), Failure{Unit: SentSegment, Reason: RowsTaken}, fail},
		"segment: a deadlock with time left": {tx(explicit, failed, timeLeft), Failure{Unit: SentSegment, Reason: Deadlock}, Decision{Undo: Restart, Next: Again}},
	} {
		got, _ := Decide(c.in, c.failure, Budget{})
		assert.Equal(t, c.want, got, name)
	}
}

// repeats returns the number of retries that Decide allows if the same failure occurs every time.
func repeats(s Situation, f Failure, b *Budget) (n int) {
	for d := (Decision{Next: Again}); d.Next != Fail && n < 100; n++ {
		d, *b = Decide(s, f, *b)
	}
	return n - 1
}

func TestBudget(t *testing.T) {
	var b Budget
	s := tx(autocommit)
	assert.Equal(t, 5, repeats(s, Failure{Reason: SchemaChanged}, &b))
	assert.Equal(t, 1, repeats(s, Failure{StaleTables: 1}, &b))
	assert.Equal(t, 1, repeats(s, Failure{StaleTables: 2}, &b), "it has got to a further table")
	assert.Equal(t, 8, repeats(s, Failure{Reason: LateRow, StaleTables: 2}, &b))

	rounds := Failure{Unit: Strategy, Reason: MoreRows}
	assert.Equal(t, 9, repeats(s, rounds, &b))
	assert.Equal(t, 0, repeats(s, rounds, &b))
	_, b = Decide(s, Failure{Reason: Outdated}, b)
	assert.Equal(t, 9, repeats(s, rounds, &b), "a new attempt begins with no rows")
}

func TestNothingIsTakenBackThatTheApplicationHasSeen(t *testing.T) {
	for reason := range reasonCount {
		for _, unit := range []Unit{Statement, Segment, SentSegment} {
			for _, kind := range []txstate.Kind{explicit, txstate.AutocommitCall} {
				f := Failure{unit, reason, 1}
				d, _ := Decide(tx(kind, used, timeLeft), f, Budget{})
				assert.Equal(t, Nothing, d.Undo, "%+v", f)
				d, _ = Decide(tx(kind, used, failed, timeLeft), f, Budget{})
				assert.Equal(t, Fail, d.Next, "%+v", f)
			}
		}
	}
}
