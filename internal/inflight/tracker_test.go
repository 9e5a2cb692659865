package inflight

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	errFirst  = errors.New("first failure")
	errSecond = errors.New("second failure")
)

// trackerTest drives a tracker under a simulated clock. The test holds the tracker's mutex, so functions that are
// scheduled with after can run only while the tracker waits.
type trackerTest struct {
	*tracker
	t     *testing.T
	start time.Time
}

func runTrackerTest(t *testing.T, name string, test func(t *testing.T, tr trackerTest)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			mu.Lock()
			defer mu.Unlock()
			test(t, trackerTest{tracker: &tracker{mu: &mu}, t: t, start: time.Now()})
		})
	})
}

// after runs fn under the tracker's mutex when delay has passed.
func (tr trackerTest) after(delay time.Duration, fn func()) {
	time.AfterFunc(delay, func() {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		fn()
	})
}

func (tr trackerTest) elapsed() time.Duration { return time.Since(tr.start) }

// startTask adds a task that runs until the test ends it, and returns the task with its context.
func (tr trackerTest) startTask() (*task, context.Context) {
	t := &task{}
	ctx, cancel := context.WithCancel(context.WithValue(tr.t.Context(), taskKey{tr.tracker}, t))
	t.cancel = cancel
	tr.addTask(t)
	return t, ctx
}

// startOp adds an operation of the tracker's own scope.
func (tr trackerTest) startOp(kind opKind) *Op {
	op := &Op{kind: kind, description: "the operation"}
	tr.addOp(op, true)
	return op
}

// endOpAfter ends op with err when delay has passed.
func (tr trackerTest) endOpAfter(delay time.Duration, op *Op, err error) {
	tr.after(delay, func() { tr.endOp(op, err) })
}

// mustSeal seals the tracker, and requires that no operation outlasts the deadline. It returns the failure of an
// awaited operation.
func (tr trackerTest) mustSeal() error {
	failure, err := tr.seal(tr.t.Context(), time.Now().Add(time.Minute))
	require.NoError(tr.t, err)
	return failure
}

func abort(op *Op) { op.AbortsWith(func() error { return context.Canceled }) }

func TestTrackerWaitsForTasks(t *testing.T) {
	runTrackerTest(t, "until the last task returns", func(t *testing.T, tr trackerTest) {
		assert.False(t, tr.hasTasks())
		first, firstCtx := tr.startTask()
		second, _ := tr.startTask()
		tr.after(time.Second, func() { tr.endTask(first, nil) })
		tr.after(2*time.Second, func() { tr.endTask(second, nil) })
		require.NoError(t, tr.awaitTasksOrFailure(t.Context()))
		assert.Equal(t, 2*time.Second, tr.elapsed())
		assert.True(t, tr.hasTasks())
		assert.False(t, tr.hasRunningTasks())
		assert.NoError(t, firstCtx.Err(), "returning does not cancel a task's context")
	})
	runTrackerTest(t, "until the first failure", func(t *testing.T, tr trackerTest) {
		first, _ := tr.startTask()
		second, _ := tr.startTask()
		tr.after(time.Second, func() { tr.endTask(first, errFirst) })
		tr.after(2*time.Second, func() { tr.endTask(second, errSecond) })
		assert.ErrorIs(t, tr.awaitTasksOrFailure(t.Context()), ErrTask)
		assert.Equal(t, time.Second, tr.elapsed())

		assert.True(t, tr.awaitAllTasks(t.Context()))
		assert.Equal(t, 2*time.Second, tr.elapsed(), "awaitAllTasks keeps waiting after a failure")
		assert.ErrorIs(t, tr.failure(), errFirst)
	})
	runTrackerTest(t, "until the context ends", func(t *testing.T, tr trackerTest) {
		tr.startTask()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		assert.False(t, tr.awaitAllTasks(ctx))
		require.NoError(t, tr.failure())
		assert.ErrorIs(t, tr.awaitTasksOrFailure(ctx), context.DeadlineExceeded)
		assert.Error(t, tr.failure())
	})
	runTrackerTest(t, "and wakes every waiter", func(t *testing.T, tr trackerTest) {
		tr.startTask()
		otherResult := make(chan error, 1)
		tr.after(time.Second, func() { otherResult <- tr.awaitTasksOrFailure(t.Context()) })
		tr.after(2*time.Second, func() { tr.fail(errFirst) })
		assert.Equal(t, errFirst, tr.awaitTasksOrFailure(t.Context()))
		tr.mu.Unlock()
		assert.Equal(t, errFirst, <-otherResult)
		tr.mu.Lock()
	})
	runTrackerTest(t, "but a deciding task does not wait for deciding tasks", func(t *testing.T, tr trackerTest) {
		first, firstCtx := tr.startTask()
		second, _ := tr.startTask()
		tr.beginDecision(first)
		tr.after(time.Second, func() { tr.beginDecision(second) })
		require.NoError(t, tr.awaitTasksOrFailure(firstCtx))
		assert.Equal(t, time.Second, tr.elapsed())
		assert.True(t, tr.hasTasksToAwait(t.Context()), "other code waits for both tasks")
	})
}

func TestTrackerStopsTasks(t *testing.T) {
	runTrackerTest(t, "including detached tasks while one is running", func(t *testing.T, tr trackerTest) {
		detached, ctx := tr.startTask()
		detached.detached = true
		assert.True(t, tr.stopTasks(t.Context()))
		assert.Error(t, ctx.Err())
	})
	runTrackerTest(t, "except detached tasks once all have returned", func(t *testing.T, tr trackerTest) {
		detached, detachedCtx := tr.startTask()
		detached.detached = true
		ordinary, ordinaryCtx := tr.startTask()
		tr.endTask(detached, nil)
		tr.endTask(ordinary, nil)
		assert.False(t, tr.stopTasks(t.Context()))
		assert.NoError(t, detachedCtx.Err())
		assert.Error(t, ordinaryCtx.Err())
	})
	runTrackerTest(t, "only after the decision", func(t *testing.T, tr trackerTest) {
		deciding, decidingCtx := tr.startTask()
		_, otherCtx := tr.startTask()
		tr.beginDecision(deciding)
		assert.False(t, tr.stopTasks(decidingCtx), "a deciding task must not wait")
		assert.NoError(t, otherCtx.Err())
		tr.endDecision(deciding)
		assert.Error(t, otherCtx.Err())
		assert.NoError(t, decidingCtx.Err())
	})
}

func TestTrackerSeals(t *testing.T) {
	runTrackerTest(t, "immediately if nothing is running", func(t *testing.T, tr trackerTest) {
		tr.endOp(tr.startOp(writeOp), errFirst)
		assert.NoError(t, tr.mustSeal(), "the application has seen the earlier failure")
		assert.Zero(t, tr.elapsed())
		assert.False(t, tr.hasWaited())
		assert.False(t, tr.admitsOps())
		tr.unseal()
		assert.True(t, tr.admitsOps())
	})
	runTrackerTest(t, "after a quiet period that a write extends", func(t *testing.T, tr trackerTest) {
		tr.endOpAfter(time.Second, tr.startOp(writeOp), nil)
		tr.after(time.Second+QuietPeriod/2, func() {
			assert.True(t, tr.admitsOps())
			tr.endOpAfter(time.Second, tr.startOp(writeOp), nil)
		})
		assert.NoError(t, tr.mustSeal())
		assert.Equal(t, 2*time.Second+QuietPeriod/2+QuietPeriod, tr.elapsed())
		assert.True(t, tr.hasWaited())
	})
	runTrackerTest(t, "after a quiet period that a call does not extend", func(t *testing.T, tr trackerTest) {
		tr.endOpAfter(time.Second, tr.startOp(callOp), nil)
		tr.endOpAfter(time.Second+QuietPeriod/2, tr.startOp(callOp), nil)
		assert.NoError(t, tr.mustSeal())
		assert.Equal(t, time.Second+QuietPeriod, tr.elapsed())
	})
	for name, kind := range map[string]opKind{"write": writeOp, "call": callOp} {
		runTrackerTest(t, "as soon as a "+name+" fails", func(t *testing.T, tr trackerTest) {
			tr.startOp(writeOp)
			tr.endOpAfter(time.Second, tr.startOp(kind), errFirst)
			assert.ErrorIs(t, tr.mustSeal(), errFirst)
			assert.Equal(t, time.Second, tr.elapsed())
		})
	}
	runTrackerTest(t, "with the first of several failures", func(t *testing.T, tr trackerTest) {
		call, write := tr.startOp(callOp), tr.startOp(writeOp)
		tr.watchOps()
		tr.endOp(call, errFirst)
		tr.endOp(write, errSecond)
		assert.ErrorIs(t, tr.mustSeal(), errFirst)
	})
	runTrackerTest(t, "with an error at the deadline", func(t *testing.T, tr trackerTest) {
		tr.startOp(writeOp)
		_, err := tr.seal(t.Context(), time.Now().Add(time.Second))
		assert.EqualError(t, err, "the operation was still running at the commit, and did not end in time")
		assert.Equal(t, time.Second, tr.elapsed())
		assert.False(t, tr.admitsOps())
	})
	runTrackerTest(t, "with the failure of a watched write", func(t *testing.T, tr trackerTest) {
		op := tr.startOp(writeOp)
		tr.watchOps()
		assert.Same(t, op, tr.ownRunningOp(writeOp))
		tr.endOp(op, errFirst)
		assert.ErrorIs(t, tr.mustSeal(), errFirst)
	})
	runTrackerTest(t, "without the failures of aborted operations", func(t *testing.T, tr trackerTest) {
		for _, kind := range []opKind{writeOp, callOp} {
			op := tr.startOp(kind)
			abort(op)
			tr.endOpAfter(time.Second, op, errFirst)
		}
		assert.NoError(t, tr.mustSeal())
		assert.Equal(t, time.Second, tr.elapsed())
	})
}

func TestTrackerDistinguishesOperations(t *testing.T) {
	runTrackerTest(t, "by owner, by kind, and by whether they are aborted", func(t *testing.T, tr trackerTest) {
		tr.addOp(&Op{kind: writeOp}, false)
		call := tr.startOp(callOp)
		assert.False(t, tr.hasWritten())
		assert.Nil(t, tr.ownRunningOp(writeOp))
		assert.Same(t, call, tr.ownRunningOp(callOp))
		abort(call)
		assert.Nil(t, tr.ownRunningOp(callOp))
		tr.endOp(tr.startOp(writeOp), nil)
		assert.True(t, tr.hasWritten())
	})
}
