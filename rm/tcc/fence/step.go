package fence

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/rm"
)

// This file makes the steps of a saga idempotent. It reuses the fence table of TCC:
// a step is recorded like a try, and its compensation like a cancel, each in the
// same local transaction as its changes. For example, if the saga engine sends
// "charge" twice with one idempotency key, the second call finds the record and does
// nothing.

const (
	// stepPrefix is the prefix of the xid and action_name columns in the record of a saga step. In xid, it
	// distinguishes steps from branches. In action_name, it keeps CleanCalls (including that of earlier releases) from
	// mistaking a step for a compensable call of the same name.
	stepPrefix = "saga-step/"
	// compensationSuffix ends the idempotency key that the saga engine gives to a compensation.
	compensationSuffix = ":undo"
)

// Step runs the work of a saga step at most once for an idempotency key. It calls fn in a local transaction that also
// records the key, and commits it. fn must make its changes through tx, and must not commit or roll back. It must
// use the context that it receives, which carries no global transaction, so that its changes do not become an AT or XA branch.
//
// The key is saga.Call.Key, which arrives in the header Idempotency-Key. It can have any length. The name, such as
// "charge", identifies the operation. Using one key with two names is an error: if a step calls two operations on the
// same database, add a different suffix to the key for each, here and in [Fence.Compensate].
//
// If the step has already succeeded, Step returns nil without calling fn. To give each repetition the same result, let
// fn store the result under the key, and read it after Step returns, as the example does.
//
// If the step's compensation has already arrived, Step does not call fn and returns an error that matches [ErrSuspended].
// If fn fails, nothing is recorded, and a repetition calls fn again. After any other error, the commit may or may not
// have happened; it is safe to repeat Step or to call Compensate.
//
// The record stays until the step is compensated. To delete old records, set [CleanerConfig].KeepSteps.
func (f *Fence) Step(ctx context.Context, key, name string, fn func(ctx context.Context, tx *sql.Tx) error) error {
	if key == "" {
		return fmt.Errorf("step %q: the idempotency key is empty: pass saga.Call.Key, or the header Idempotency-Key", name)
	}
	ctx = withoutGlobalTx(ctx)
	b := stepBranch(key, name)
	err := retryLostRaces(ctx, fn, func(fn func(*sql.Tx) error) error {
		existing, err := f.try(ctx, b, fn)
		switch existing {
		case absent: // no earlier record was found, so err is the result of this call
			return err
		case tried: // the key has been recorded before
			return f.checkStepName(ctx, b)
		}
		return fmt.Errorf("its compensation has already arrived: %w", ErrSuspended)
	})
	if err != nil {
		return fmt.Errorf("step %q with key %.200q: %w", name, key, err)
	}
	return nil
}

// Compensate undoes a [Fence.Step] at most once. It calls fn in a local transaction that also records the step as
// compensated, and commits it. The rules for fn are those of Step. If fn fails, the record is unchanged, and a repetition
// calls fn again.
//
// stepKey is the key of the step, not that of the compensation: saga.Call.Compensates, which arrives in the header
// Qiao-Saga-Compensates.
//
// Compensate returns nil without calling fn if the step has already been compensated, or has not run. In the second
// case it records the key, so that a step that arrives late is refused. [Fence.Clean] deletes the record in both cases.
func (f *Fence) Compensate(ctx context.Context, stepKey string, fn func(ctx context.Context, tx *sql.Tx) error) error {
	const remedy = "pass saga.Call.Compensates, or the header Qiao-Saga-Compensates"
	if stepKey == "" {
		return errors.New("compensation: the step's key is empty: " + remedy)
	}
	ctx = withoutGlobalTx(ctx)
	b := stepBranch(stepKey, "")
	err := retryLostRaces(ctx, fn, func(fn func(*sql.Tx) error) error {
		// With the compensation's own key, cancel would find no step and report success without undoing anything.
		if strings.HasSuffix(stepKey, compensationSuffix) {
			s, err := f.readStatus(ctx, b)
			if err != nil {
				return err
			}
			if s == absent {
				return errors.New("this is the compensation's own key: " + remedy)
			}
		}
		return f.cancel(ctx, b, fn)
	})
	if err != nil {
		return fmt.Errorf("compensation of the step with key %.200q: %w", stepKey, err)
	}
	return nil
}

// stepBranch returns the branch under which a step is recorded. The key is hashed because the xid column holds only 128
// characters, and MySQL ignores case and accents when it compares them. The format is stored data and must not change.
func stepBranch(key, name string) rm.Branch {
	return rm.Branch{
		XID:        fmt.Sprintf("%s%x", stepPrefix, sha256.Sum256([]byte(key))),
		ResourceID: fmt.Sprintf("%.64s", stepPrefix+name),
	}
}

// checkStepName fails if the existing record belongs to another operation. Treating the call as a repetition would
// skip its work and report success.
func (f *Fence) checkStepName(ctx context.Context, b rm.Branch) error {
	var recorded string
	if err := f.readColumn(ctx, b, "action_name", &recorded); err != nil {
		return err
	}
	if recorded != b.ResourceID {
		return fmt.Errorf("the key was already used for the step %q: give each operation its own key, for example by adding a suffix",
			strings.TrimPrefix(recorded, stepPrefix))
	}
	return nil
}

// retryLostRaces calls attempt with fn, and repeats it if it lost a race for the record before fn was called. That
// happens when two compensations run at once, and on MySQL when two inserts wait for a third that then rolls back.
func retryLostRaces(ctx context.Context, fn func(context.Context, *sql.Tx) error, attempt func(fn func(*sql.Tx) error) error) error {
	fnCalled := false
	lost := func(err error) bool { return !fnCalled && (errors.Is(err, errConcurrentEnd) || sqlerr.Deadlock(err)) }
	return ownsql.RetryRaces(ctx, lost, func() error {
		return attempt(func(tx *sql.Tx) error {
			fnCalled = true
			return fn(ctx, tx)
		})
	})
}
