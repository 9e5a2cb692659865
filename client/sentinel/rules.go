package sentinel

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/alibaba/sentinel-golang/core/base"
	"github.com/alibaba/sentinel-golang/core/circuitbreaker"
	"github.com/alibaba/sentinel-golang/core/flow"
	"github.com/alibaba/sentinel-golang/core/isolation"
)

const (
	// maxRules caps the rules of one Guard, and maxBuckets the parts of a circuit breaker's window, which take memory.
	maxRules   = 10_000
	maxBuckets = 1_000
)

// Rules are Sentinel's, as its own packages have them. Resource is the name of a transaction.
type Rules struct {
	// Flow limits how many transactions begin in a time, and Isolation how many are open at a time.
	Flow      []flow.Rule
	Isolation []isolation.Rule
	// CircuitBreaker lets no transaction begin for a while after too many failed or were slow.
	CircuitBreaker []circuitbreaker.Rule
}

// Load applies rules, in place of those that this Guard had. If Sentinel could not use one of them, none is, and the
// error names it. Rules that the program gives to Sentinel itself stay, except for resources that r names.
func (g *Guard) Load(r Rules) error {
	if err := r.check(); err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return errors.Join(
		load(&g.loaded.flow, r.Flow, flow.LoadRulesOfResource),
		load(&g.loaded.isolation, r.Isolation, isolation.LoadRulesOfResource),
		load(&g.loaded.circuitBreaker, r.CircuitBreaker, circuitbreaker.LoadRulesOfResource),
	)
}

// resources are those with rules of one kind.
type resources map[string]bool

// load gives the rules of one kind to Sentinel, which replaces those of a resource at once.
func load[R any, P interface {
	*R
	base.SentinelRule
}](had *resources, rules []R, replace func(string, []P) (bool, error)) error {
	all := make(map[string][]P)
	for resource := range *had {
		all[resource] = nil // takes them away
	}
	now := make(resources)
	for _, rule := range rules { // a copy each: Sentinel keeps them
		resource := P(&rule).ResourceName()
		all[resource] = append(all[resource], &rule)
		now[resource] = true
	}
	var errs []error
	for resource, rules := range all {
		if _, err := replace(resource, rules); err != nil {
			errs = append(errs, fmt.Errorf("rules of %q: %w", resource, err))
			now[resource] = true // may have some
		}
	}
	*had = now
	return errors.Join(errs...)
}

// check finds what Sentinel would leave out with no more than a line in its log.
func (r Rules) check() error {
	if n := len(r.Flow) + len(r.Isolation) + len(r.CircuitBreaker); n > maxRules {
		return fmt.Errorf("%d rules of Sentinel are too many: want at most %d", n, maxRules)
	}
	return errors.Join(
		checkAll("flow", r.Flow, func(rule *flow.Rule) error {
			if rule.TokenCalculateStrategy > flow.MemoryAdaptive || rule.ControlBehavior > flow.Throttling {
				return fmt.Errorf("tokenCalculateStrategy %d with controlBehavior %d: want 0 to %d and 0 to %d",
					rule.TokenCalculateStrategy, rule.ControlBehavior, flow.MemoryAdaptive, flow.Throttling)
			}
			return errors.Join(finite(rule.Threshold), flow.IsValidRule(rule))
		}),
		checkAll("isolation", r.Isolation, isolation.IsValidRule),
		checkAll("circuit breaker", r.CircuitBreaker, func(rule *circuitbreaker.Rule) error {
			if rule.Strategy > circuitbreaker.ErrorCount {
				return fmt.Errorf("strategy %d: want 0 to %d", rule.Strategy, circuitbreaker.ErrorCount)
			}
			if rule.StatSlidingWindowBucketCount > maxBuckets {
				return fmt.Errorf("statSlidingWindowBucketCount %d: want at most %d", rule.StatSlidingWindowBucketCount, maxBuckets)
			}
			return errors.Join(finite(rule.Threshold), circuitbreaker.IsValidRule(rule))
		}),
	)
}

func checkAll[R any](kind string, rules []R, check func(*R) error) error {
	var errs []error
	for i := range rules {
		if err := check(&rules[i]); err != nil {
			errs = append(errs, fmt.Errorf("%s rule %d, %v: %w", kind, i+1, any(&rules[i]), err))
		}
	}
	return errors.Join(errs...)
}

func finite(threshold float64) error {
	if math.IsNaN(threshold) || math.IsInf(threshold, 0) {
		return fmt.Errorf("threshold %v is no number", threshold)
	}
	return nil
}

// with returns the rules of both.
func (r Rules) with(more Rules) Rules {
	return Rules{
		Flow: slices.Concat(r.Flow, more.Flow), Isolation: slices.Concat(r.Isolation, more.Isolation),
		CircuitBreaker: slices.Concat(r.CircuitBreaker, more.CircuitBreaker),
	}
}

// parse reads a document in Sentinel's form. A field that Sentinel for Go does not know makes the whole useless: in
// a rule of Sentinel for Java, which has its threshold in another one, it would be zero, and refuse everything.
func parse[R any](text string) (rules []R, err error) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	if err = decoder.Decode(&rules); err == nil {
		if _, err = decoder.Token(); err == io.EOF {
			return rules, nil
		}
		err = errors.New("there is more after the array")
	}
	return nil, fmt.Errorf(`%w; want a JSON array with the fields of sentinel-golang, such as "resource" and "threshold"`, err)
}
