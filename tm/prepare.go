package tm

import (
	"context"
	"errors"
)

// prepare runs the BeforeCommit hooks, awaits the work under way, and returns why the transaction cannot commit, or nil.
func (t *Tx) prepare(ctx context.Context) error {
	t.work.Watch()
	t.beforeCommit(ctx)
	if err := t.whyNotCommit(ctx); err != nil {
		return err
	}
	bound, cancel := t.Bind(ctx)
	defer cancel()
	failures, unfinished := t.work.Seal(bound)
	if failures.Write != nil {
		t.doom.CompareAndSwap(nil, &failures.Write)
	}
	return errors.Join(t.whyNotCommit(ctx), unfinished)
}
