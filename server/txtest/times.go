package txtest

import (
	"context"
	"slices"
)

// checkTimes checks the modification times, such as updated_at, that remained
// changed after a run of the operation under test was rolled back. The other checks
// ignore them. k.undone is that run, and k.clean is the run without a fault.
//
// A rollback restores every column, so a changed time suggests a write outside of the transaction. The check is skipped
// if a TCC cancel, a compensation or a trigger could explain the change.
func (k *check) checkTimes() error {
	k.t.Helper()
	r := k.undone
	if r == nil || r.compensated {
		return nil
	}
	leftovers := compare(r.before, r.after, nil /* generated */)
	if len(leftovers) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(k.t.Context(), k.Timeout)
	defer cancel()
	hasTriggers, err := k.hasTriggers(ctx)
	if err != nil {
		return err
	}
	if hasTriggers {
		return nil
	}

	cleanChanges := compare(k.clean.before, k.clean.after, nil /* generated */)
	// A time fails the test only in a row in which the clean run changes nothing but
	// times. In other rows, the flow may have undone a write of its own, so the time
	// is only logged.
	stray := slices.DeleteFunc(slices.Clone(leftovers), func(d difference) bool { return !d.inRowOfOnlyTimes(cleanChanges) })
	if len(stray) > 0 {
		k.report(r, stray)
		return nil
	}
	k.t.Logf("txtest: %v: these times are written outside of the transaction, which is right only if the flow undoes a write of its own:%v", r.fault, leftovers)
	return nil
}

// inRowOfOnlyTimes reports whether cleanChanges, the changes of the clean run, touch the row of d and change only
// timestamps in that row.
func (d difference) inRowOfOnlyTimes(cleanChanges differences) bool {
	touchesRow := false
	for _, w := range cleanChanges {
		if w.table != d.table || w.row != d.row {
			continue
		}
		if !w.got.isCurrentTime {
			return false
		}
		touchesRow = true
	}
	return touchesRow
}
