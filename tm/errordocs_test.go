package tm_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

func requirePointer(t *testing.T, err error, anchor string) {
	t.Helper()
	require.Error(t, err)
	require.True(t, strings.HasSuffix(err.Error(), " (see docs/errors.md#"+anchor+")"), err)
	require.Equal(t, 1, strings.Count(err.Error(), "docs/errors.md"), err)
}

func TestErrorsOfRunPointToTheirEntries(t *testing.T) {
	// statementErr already has a link to the error reference, like the error of a real statement.
	statementErr := errdoc.Unsupported.Wrap(errBusiness)
	succeed := func(context.Context) error { return nil }
	fail := func(context.Context) error { return statementErr }
	forbidCommit := func(cause error) func(context.Context) error {
		return func(ctx context.Context) error {
			tm.SetRollbackOnly(ctx, cause)
			return nil
		}
	}
	for anchor, c := range map[string]struct {
		prepare func(*checkingCoordinator)
		fn      func(context.Context) error
	}{
		"tmerrunavailable":    {func(c *checkingCoordinator) { c.beginErr = &tm.Unavailable{Op: "begin", Cause: errors.New("refused")} }, succeed},
		"tmerrrefused":        {func(c *checkingCoordinator) { c.beginErr = fmt.Errorf("begin: %w: overloaded", tm.ErrRefused) }, succeed},
		"tmerroutcomeunknown": {func(c *checkingCoordinator) { c.endErr = &tm.Unavailable{Op: "commit", Cause: errors.New("lost")} }, succeed},
		"tmerrmismatch":       {func(c *checkingCoordinator) { c.mismatches = 1 }, succeed},
		"tmerrheuristic":      {func(c *checkingCoordinator) { c.rollback = protocol.StatusRollbackFailed }, fail},
		"tmerrlockconflict":   {func(c *checkingCoordinator) { c.conflict = &rm.LockConflict{Holder: "a:1:7"} }, fail},
		"tmerrdeadlock":       {func(c *checkingCoordinator) { c.conflict = &rm.LockConflict{Deadlock: true} }, fail},
		"tmerrrollbackonly":   {func(*checkingCoordinator) {}, forbidCommit(statementErr)},
		"tmerrhiddenerror":    {func(*checkingCoordinator) {}, forbidCommit(tm.ErrHiddenError)},
		"tmerrtimedout": {func(*checkingCoordinator) {}, func(ctx context.Context) error {
			<-ctx.Done()
			return statementErr
		}},
	} {
		t.Run(anchor, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				coordinator := &checkingCoordinator{recorder: newRecorder()}
				c.prepare(coordinator)
				m := tm.New(coordinator)
				requirePointer(t, m.Run(t.Context(), tm.Options{Timeout: time.Second}, c.fn), anchor)
			})
		})
	}
}

func TestAnOutcomeKeepsItsTypeAndPointsToItsEntry(t *testing.T) {
	r := newRecorder()
	r.commit = protocol.StatusRollbacked
	err := tm.New(r).Run(t.Context(), tm.Options{}, func(context.Context) error { return nil })
	assert.IsType(t, new(tm.Outcome), err)
	requirePointer(t, err, "tmerrrolledback")

	tx, err := tm.New(newRecorder()).Begin(t.Context(), tm.Options{})
	require.NoError(t, err)
	require.NoError(t, tx.Commit(t.Context()))
	requirePointer(t, tx.Rollback(t.Context()), "tmerrcommitted")
}

func TestTheRecordedCauseHasNoPointer(t *testing.T) {
	r := newRecorder()
	var cause string
	r.onEnd = func(ctx context.Context) error {
		cause = txlabel.Cause.From(ctx)
		return nil
	}
	own := fmt.Errorf("take a lamp: %w, twice", errdoc.LockConflict.Wrap(&rm.LockConflict{}))
	assert.Same(t, own, tm.New(r).Run(t.Context(), tm.Options{}, func(context.Context) error { return own }))
	assert.Equal(t, "take a lamp: global lock conflict, twice", cause)
}
