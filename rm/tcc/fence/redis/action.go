package fenceredis

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc"
)

// Action is a tcc.Action whose phases are Lua scripts; see [Script]. Each script
// runs atomically with a change of the branch's record, a Redis key by which the
// fence recognizes repeated, missing and late calls.
type Action[T any] struct {
	Name string
	// Keys returns the scripts' KEYS, and is required. The first key determines where the branch's record is stored, so
	// it must depend only on arg and must not change in a deployment. In Redis Cluster, all keys must be in the same
	// hash slot.
	Keys func(arg T) []string
	// Args returns the scripts' ARGV. It may be nil.
	Args func(arg T) []any
	// Try, Confirm and Cancel are the Lua source of the three phases. Try and Cancel are required. Confirm may be
	// empty.
	Try, Confirm, Cancel string
	// TryTimeout, Timeout and Retry have the same meaning as in tcc.Action.
	TryTimeout, Timeout time.Duration
	Retry               tcc.Retry
}

// Register registers the action a, protected by the fence f, as tcc.Register does. It first loads the scripts into
// Redis, so that a syntax error is reported at startup and not at the first rollback.
func Register[T any](ctx context.Context, c rm.Coordinator, f *Fence, a Action[T]) (*tcc.Handle[T], error) {
	if a.Keys == nil || a.Try == "" || a.Cancel == "" {
		return nil, fmt.Errorf("register TCC action %q: Keys, Try and Cancel are all required", a.Name)
	}
	try := NewScript(a.Try)
	confirm := NewScript(a.Confirm)
	cancel := NewScript(a.Cancel)
	for phase, s := range map[string]*Script{"Try": try, "Confirm": confirm, "Cancel": cancel} {
		if err := s.fenced.Load(ctx, f.client).Err(); err != nil {
			return nil, fmt.Errorf("register TCC action %q: load the script %s: %w", a.Name, phase, withProxyAdvice(err))
		}
	}
	// Fenced stays false, because true would direct Java participants and operators to the SQL fence table.
	return tcc.Register(ctx, c, tcc.Action[T]{
		Name: a.Name, TryTimeout: a.TryTimeout, Timeout: a.Timeout, Retry: a.Retry,
		Try: func(ctx context.Context, arg T) error {
			if err := a.checkKeys(arg); err != nil {
				return err
			}
			return a.run(ctx, f.Try, try, arg)
		},
		Confirm: func(ctx context.Context, arg T) error { return a.run(ctx, f.Confirm, confirm, arg) },
		Cancel:  func(ctx context.Context, arg T) error { return a.run(ctx, f.Cancel, cancel, arg) },
	})
}

// phaseFunc is the type of Fence.Try, Fence.Confirm and Fence.Cancel.
type phaseFunc func(context.Context, rm.Branch, *Script, []string, ...any) error

func (a Action[T]) run(ctx context.Context, runPhase phaseFunc, s *Script, arg T) error {
	var args []any
	if a.Args != nil {
		args = a.Args(arg)
	}
	branch, _ := tcc.BranchFrom(ctx)
	return runPhase(ctx, branch, s, a.Keys(arg), args...)
}

// checkKeys returns an error if arg would produce different keys after a round trip through JSON. The cancel would then
// look for the record in the wrong place, conclude that the try never ran, and undo nothing.
func (a Action[T]) checkKeys(arg T) error {
	text, err := json.Marshal(arg)
	if err != nil {
		return err
	}
	var stored T
	if err := exactjson.Unmarshal(text, &stored); err != nil {
		return err
	}
	if !slices.Equal(a.Keys(arg), a.Keys(stored)) {
		return fmt.Errorf("the keys %q would be %q in phase two: derive them only from fields that survive encoding/json",
			a.Keys(arg), a.Keys(stored))
	}
	return nil
}
