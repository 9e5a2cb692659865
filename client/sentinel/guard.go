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

// These errors give the reason why a transaction was refused. The error of a refused transaction also matches
// tm.ErrProtected. To find the rule that refused it, use errors.As with Sentinel's *base.BlockError.
var (
	// ErrFlow means that transactions begin at a higher rate than a flow rule allows.
	ErrFlow = errors.New("too many transactions begin")
	// ErrIsolation means that more transactions are open than an isolation rule allows.
	ErrIsolation = errors.New("too many transactions are open")
	// ErrCircuitBreaker means that too many transactions failed or took too long.
	ErrCircuitBreaker = errors.New("the circuit breaker is open")
)

// Guard implements tm.Guard with Sentinel. The zero value is ready to use, and enforces any rules that are already
// loaded into Sentinel.
type Guard struct {
	// Counts reports whether circuit breakers should count err as a failure. err is the error that the transaction's
	// caller receives: either the error of the transaction's function, or the reason why the transaction did not
	// commit. If Counts is nil, every error counts. A successful Tx.Rollback is not an error.
	Counts func(err error) bool

	mu sync.Mutex
	// loaded records the resources for which Load has set rules, so that the next Load can remove those rules. It is
	// guarded by mu.
	loaded struct{ flow, isolation, circuitBreaker resourceSet }
}

var _ tm.Guard = (*Guard)(nil)

// Enter implements tm.Guard. It blocks if a rule queues transactions instead of refusing them.
func (g *Guard) Enter(_ context.Context, name string) (exit func(error), err error) {
	entry, blocked := api.Entry(cmp.Or(name, "default"))
	if blocked != nil {
		return nil, &refusal{blocked}
	}
	return func(err error) {
		var failure error
		// Deferred, so that Sentinel's entry is closed even if Counts panics.
		defer func() { entry.Exit(base.WithError(failure)) }()
		if err != nil && (g.Counts == nil || g.Counts(err)) {
			failure = err
		}
	}, nil
}

// refusal is the error for a transaction that Sentinel has blocked. Its message describes the rule that applied.
type refusal struct{ blocked *base.BlockError }

func (r *refusal) Error() string {
	text := r.blocked.Error()
	if kind := r.reason(); kind != nil {
		text = kind.Error()
	}
	switch rule := r.blocked.TriggeredRule().(type) {
	case *flow.Rule:
		interval := millis(cmp.Or(rule.StatIntervalInMs, base.DefaultIntervalMs))
		return fmt.Sprintf("%s: %s allows %v in %v", text, describeRule("flow rule", rule.ID), rule.Threshold, interval)
	case *isolation.Rule:
		return fmt.Sprintf("%s: %s allows %d at a time", text, describeRule("isolation rule", rule.ID), rule.Threshold)
	case *circuitbreaker.Rule:
		return fmt.Sprintf("%s: %s (%v %v in %v) lets a transaction try again after %v", text, describeRule("circuit breaker rule", rule.Id),
			rule.Strategy, rule.Threshold, millis(rule.StatIntervalMs), millis(rule.RetryTimeoutMs))
	}
	return text
}

// Unwrap lets errors.Is match ErrFlow, ErrIsolation or ErrCircuitBreaker, and lets errors.As find Sentinel's
// *base.BlockError.
func (r *refusal) Unwrap() []error {
	if kind := r.reason(); kind != nil {
		return []error{kind, r.blocked}
	}
	return []error{r.blocked}
}

// reason returns the exported error for the type of rule that blocked the transaction, or nil if there is none.
func (r *refusal) reason() error {
	switch r.blocked.BlockType() {
	case base.BlockTypeFlow:
		return ErrFlow
	case base.BlockTypeIsolation:
		return ErrIsolation
	case base.BlockTypeCircuitBreaking:
		return ErrCircuitBreaker
	}
	return nil // another type of rule, which the program loaded into Sentinel directly
}

// describeRule describes a rule for an error message, including the rule's ID if it has one.
func describeRule(kind, id string) string {
	if id == "" {
		return "the " + kind
	}
	return fmt.Sprintf("%s %q", kind, id)
}

func millis(n uint32) time.Duration { return time.Duration(n) * time.Millisecond }
