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

// Action is a tcc.Action whose phases are Lua scripts; see [Script].
type Action[T any] struct {
	Name string
	// Keys returns the scripts' KEYS. The first one locates the branch's record, so it must depend on nothing but arg,
	// and stay the same across a deploy. In a cluster all need one hash slot. Required.
	Keys func(arg T) []string
	// Args returns their ARGV. It may be nil.
	Args func(arg T) []any
	// Try and Cancel are required. Confirm may be empty.
	Try, Confirm, Cancel string
	// TryTimeout, Timeout and Retry are those of a tcc.Action.
	TryTimeout, Timeout time.Duration
	Retry               tcc.Retry
}

// Register is tcc.Register for a, fenced by f. It has Redis compile the scripts first, so that a syntax error does not
// wait for the first rollback.
func Register[T any](ctx context.Context, c rm.Coordinator, f *Fence, a Action[T]) (*tcc.Handle[T], error) {
	if a.Keys == nil || a.Try == "" || a.Cancel == "" {
		return nil, fmt.Errorf("register TCC action %q: Keys, Try and Cancel are all required", a.Name)
	}
	try, confirm, cancel := NewScript(a.Try), NewScript(a.Confirm), NewScript(a.Cancel)
	for phase, s := range map[string]*Script{"Try": try, "Confirm": confirm, "Cancel": cancel} {
		if err := s.fenced.Load(ctx, f.client).Err(); err != nil {
			return nil, fmt.Errorf("register TCC action %q: load the script %s: %w", a.Name, phase, explain(err))
		}
	}
	// Fenced stays false: it tells Java peers and operators to use the SQL table.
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

type phase func(context.Context, rm.Branch, *Script, []string, ...any) error

func (a Action[T]) run(ctx context.Context, p phase, s *Script, arg T) error {
	var args []any
	if a.Args != nil {
		args = a.Args(arg)
	}
	branch, _ := tcc.BranchFrom(ctx)
	return p(ctx, branch, s, a.Keys(arg), args...)
}

// checkKeys refuses a try whose cancel would look for the record elsewhere, and so take it for an empty rollback.
func (a Action[T]) checkKeys(arg T) error {
	var stored T
	text, err := json.Marshal(arg)
	if err == nil {
		err = exactjson.Unmarshal(text, &stored)
	}
	if err == nil && !slices.Equal(a.Keys(arg), a.Keys(stored)) {
		err = fmt.Errorf("the keys %q would be %q in phase two: derive them only from fields that survive encoding/json",
			a.Keys(arg), a.Keys(stored))
	}
	return err
}
