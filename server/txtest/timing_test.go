package txtest_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/server/txtest"
)

// breakerTimeout is how long a circuit breaker waits for a reply. The time counts from the end of the work, because a
// busy machine may delay the work.
const breakerTimeout = 300 * time.Millisecond

// skipOtherChecks skips the faults that other tests cover. It also skips one of the two slow checks, which is named by
// the second argument.
func skipOtherChecks(f txtest.Flow, without string) txtest.Flow {
	f.Skip = []string{"failed registration", "lost reply", "repeated", without}
	return f
}

// breaker calls the stock service like a circuit breaker. If the reply is slow, it gives up on the call without waiting
// for it, and a fallback does the work.
func (s *shop) breaker(over func(work) work, cancels bool) work {
	worked := make(chan struct{}, 1)
	call := over(func(ctx context.Context, order string) error {
		defer func() { worked <- struct{}{} }()
		return take(s.db)(ctx, order)
	})
	return func(ctx context.Context, order string) error {
		ofCall, cancel := context.WithCancel(ctx)
		answer := make(chan error, 1)
		go func() { defer cancel(); answer <- call(ofCall, order) }()
		<-worked
		select {
		case err := <-answer:
			return err
		case <-time.After(breakerTimeout):
		}
		if cancels {
			cancel()
		}
		err := take(s.db)(ctx, order)
		select { // Simulate a fallback that takes some time.
		case <-answer:
		case <-time.After(breakerTimeout):
		}
		return err
	}
}

func TestSlowCalls(t *testing.T) {
	const (
		slow     = `slow reply of call [^,\n]*`
		overlaps = slow + ", which arrives during the next step"
		twice    = succeeded + tea + "n is 6, want 8"
	)
	uncancelled := func(s *shop) work { return s.breaker(s.overGRPC, false) }
	for name, c := range map[string]struct {
		without       client.Safeguard
		work          func(*shop) work
		failures, log string
	}{
		"a breaker that cancels": {0, func(s *shop) work { return s.breaker(s.overHTTP, true) },
			"^$", slow + ": ok, the flow failed"},
		"a breaker that does not": {0, uncancelled, "^txtest: " + overlaps + twice, slow + ": ok, the flow failed"},
		"a patient caller":        {0, func(s *shop) work { return s.overHTTP(take(s.db)) }, "^$", slow + ": ok, the flow succeeded"},
		"a cancelled call without a check": {client.CheckedCommits,
			func(s *shop) work { return s.breaker(s.overGRPC, true) }, slow + twice, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := openShopWith(t, sqlite, datasource.AT, client.Config{Without: c.without})
			o := s.atomic(skipOtherChecks(s.flow(c.work(s)), "late writes"))
			assert.Regexp(t, c.failures, o.failures)
			assert.Regexp(t, c.log, o.log)
		})
	}
}

func TestLateWrites(t *testing.T) {
	const (
		lost    = "late writes: a run without faults has lost work"
		changed = "late writes: the data has changed after the flow returned:\n(  .*\n)*" + tea + "n is 8, want 10"
	)
	direct := func(_ *shop, w work) work { return w }
	inTransaction := func(s *shop) work { return take(s.db) }
	for name, c := range map[string]struct {
		without       client.Safeguard
		over          func(*shop, work) work
		late          func(*shop) work
		failures, log string
	}{
		"of the initiator": {0, direct, inTransaction, lost, ""},
		"of a handler":     {0, (*shop).overHTTP, inTransaction, lost, ""},
		"on a plain pool":  {0, direct, func(s *shop) work { return take(s.plain) }, changed, ""},
		"without a check":  {client.CheckedCommits, direct, inTransaction, lost, ""},
		"of nothing":       {0, direct, func(s *shop) work { return statement(s.db, "SELECT 1") }, "^$", "late writes: ok"},
	} {
		t.Run(name, func(t *testing.T) {
			s := openShopWith(t, sqlite, datasource.AT, client.Config{Without: c.without})
			var kept atomic.Pointer[context.Context]
			keep := func(ctx context.Context, _ string) error {
				kept.Store(new(context.WithoutCancel(ctx)))
				return nil
			}
			o := &output{TB: t}
			afterLastRun := func() { _ = c.late(s)(*kept.Load(), "1") }
			s.coordinator.Atomic(onLog{o, "differ between clean runs", afterLastRun}, skipOtherChecks(s.flow(c.over(s, keep)), "slow reply"))
			assert.Regexp(t, c.failures, o.failures)
			assert.Regexp(t, c.log, o.log)
		})
	}
}

// onLog calls a function when Atomic logs the given text.
type onLog struct {
	*output
	text string
	call func()
}

func (o onLog) Logf(format string, args ...any) {
	o.output.Logf(format, args...)
	if strings.Contains(format, o.text) {
		o.call()
	}
}

// flowWithVisit returns a flow that also sets a modification time in a separate table.
func (s *shop) flowWithVisit(db execer, then work) txtest.Flow {
	require.NoError(s.t, exec(s.t.Context(), s.plain, "CREATE TABLE visitor (id INT NOT NULL PRIMARY KEY, updated_at TIMESTAMP NULL)"))
	f := s.flow(func(ctx context.Context, order string) error {
		return errors.Join(exec(ctx, db, "UPDATE visitor SET updated_at = CURRENT_TIMESTAMP WHERE id = 1"), then(ctx, order))
	})
	reset := f.Reset
	f.Reset = func(ctx context.Context) error {
		return errors.Join(reset(ctx), exec(ctx, s.plain, "DELETE FROM visitor", "INSERT INTO visitor VALUES (1, '2020-01-01 00:00:00')"))
	}
	f.Skip = append(f.Skip, "failed registration", "repeated")
	return f
}

func TestStrayModificationTimes(t *testing.T) {
	const stray = rolledBack + `  shop.visitor, row \(id=1\): updated_at is`
	for _, e := range engines {
		t.Run(e.name, func(t *testing.T) {
			s := openShop(t, e, datasource.AT)
			assert.Regexp(t, stray, s.atomic(s.flowWithVisit(s.plain, take(s.db))).failures)
		})
	}
	t.Run("in the transaction", func(t *testing.T) {
		s := openShop(t, sqlite, datasource.AT)
		assert.Empty(t, s.atomic(s.flowWithVisit(s.db, take(s.db))).failures)
	})
	t.Run("a cancel may have written it", func(t *testing.T) {
		s := openShop(t, sqlite, datasource.AT)
		assert.Empty(t, s.atomic(s.flowWithVisit(s.plain, s.fenced(freeze, unfreeze))).failures)
	})
	t.Run("a trigger may have written it", func(t *testing.T) {
		s := openShop(t, sqlite, datasource.AT)
		f := s.flowWithVisit(s.plain, take(s.db))
		require.NoError(t, exec(t.Context(), s.plain, "CREATE TRIGGER touch AFTER DELETE ON visitor BEGIN SELECT 1; END"))
		assert.Empty(t, s.atomic(f).failures)
	})
	t.Run("beside other changes of the row", func(t *testing.T) {
		s := openShop(t, sqlite, datasource.AT)
		o := s.atomic(s.flow(func(ctx context.Context, order string) error {
			return errors.Join(exec(ctx, s.plain, updateStock("n = n")), take(s.db)(ctx, order))
		}))
		assert.Empty(t, o.failures)
		assert.Regexp(t, "written outside of the transaction.*\n"+tea+"touched is", o.log)
	})
}
