// Package sentinel applies rate limits, concurrency limits and circuit breakers to global transactions, using Alibaba's
// Sentinel (sentinel-golang).
//
// Set a [Guard] in client.Config.TM. The Guard checks Sentinel's rules before a transaction begins, and reports the
// result to Sentinel afterwards. A refused transaction fails with tm.ErrProtected. There are two ways to give the Guard
// its rules, and each has an example:
//
//   - [Guard.Load] applies rules from your program, or from a YAML text that [OpenSergo] has parsed.
//   - [Guard.Follow] watches rules in a configuration centre.
//
// A rule's resource is the name of the transaction (tm.Options.Name), or "default" for a transaction without a name.
// Sentinel's rules and counts belong to the whole process, not to one Guard.
package sentinel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/alibaba/sentinel-golang/api"
	"github.com/alibaba/sentinel-golang/core/base"
	"github.com/alibaba/sentinel-golang/core/circuitbreaker"
	"github.com/alibaba/sentinel-golang/core/flow"
	"github.com/alibaba/sentinel-golang/core/isolation"

	"github.com/qiao-tx/qiao/tm"
)

// Errors of a refused transaction, which also match tm.ErrProtected. errors.As finds Sentinel's *base.BlockError in
// them, which has the rule.
var (
	// ErrFlow means that more transactions begin than a flow rule allows.
	ErrFlow = errors.New("too many transactions begin")
	// ErrIsolation means that more transactions are open than an isolation rule allows.
	ErrIsolation = errors.New("too many transactions are open")
	// ErrCircuitBreaker means that too many transactions failed or took too long.
	ErrCircuitBreaker = errors.New("the circuit breaker is open")
)

// Guard is tm.Guard on Sentinel. The zero value is ready, and uses the rules that Sentinel has.
type Guard struct {
	// Counts reports whether an error that ended a transaction counts as one for circuit breakers. err is what the
	// transaction's caller gets: the function's own error, or why there was no commit. Nil counts all of them. A
	// Tx.Rollback that went well is no error.
	Counts func(err error) bool

	mu     sync.Mutex
	loaded struct{ flow, isolation, circuitBreaker resources } // by Load
}

var _ tm.Guard = (*Guard)(nil)

// Enter implements tm.Guard. If a rule lets transactions queue, it waits.
func (g *Guard) Enter(_ context.Context, name string) (exit func(error), err error) {
	entry, blocked := api.Entry(cmp.Or(name, "default"))
	if blocked != nil {
		return nil, &refusal{blocked}
	}
	return func(err error) {
		var failure error
		defer func() { entry.Exit(base.WithError(failure)) }() // also if Counts panics
		if err != nil && (g.Counts == nil || g.Counts(err)) {
			failure = err
		}
	}, nil
}

// refusal says which rule refused a transaction.
type refusal struct{ blocked *base.BlockError }

func (r *refusal) Error() string {
	text := r.blocked.Error()
	if kind := r.kind(); kind != nil {
		text = kind.Error()
	}
	switch rule := r.blocked.TriggeredRule().(type) {
	case *flow.Rule:
		return fmt.Sprintf("%s: %s allows %v in %v", text, named("flow rule", rule.ID), rule.Threshold, millis(cmp.Or(rule.StatIntervalInMs, base.DefaultIntervalMs)))
	case *isolation.Rule:
		return fmt.Sprintf("%s: %s allows %d at a time", text, named("isolation rule", rule.ID), rule.Threshold)
	case *circuitbreaker.Rule:
		return fmt.Sprintf("%s: %s (%v %v in %v) lets a transaction try again after %v", text, named("circuit breaker rule", rule.Id),
			rule.Strategy, rule.Threshold, millis(rule.StatIntervalMs), millis(rule.RetryTimeoutMs))
	}
	return text
}

// Unwrap lets errors.Is find the kind, and errors.As Sentinel's own error.
func (r *refusal) Unwrap() []error {
	if kind := r.kind(); kind != nil {
		return []error{kind, r.blocked}
	}
	return []error{r.blocked}
}

func (r *refusal) kind() error {
	switch r.blocked.BlockType() {
	case base.BlockTypeFlow:
		return ErrFlow
	case base.BlockTypeIsolation:
		return ErrIsolation
	case base.BlockTypeCircuitBreaking:
		return ErrCircuitBreaker
	}
	return nil // of rules that the program has given to Sentinel itself
}

func named(kind, id string) string {
	if id == "" {
		return "the " + kind
	}
	return fmt.Sprintf("%s %q", kind, id)
}

func millis(n uint32) time.Duration { return time.Duration(n) * time.Millisecond }
