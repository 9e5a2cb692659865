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
	// maxRules limits the number of rules of one Guard, and maxBuckets limits the number of buckets in a circuit
	// breaker's sliding window. Both limits bound memory use.
	maxRules   = 10_000
	maxBuckets = 1_000
)

// Rules is a set of Sentinel rules, expressed in sentinel-golang's own types. The Resource of each rule is the name of
// a transaction.
type Rules struct {
	// Flow rules limit how many transactions may begin per time interval.
	Flow []flow.Rule
	// Isolation rules limit how many transactions may be open at the same time.
	Isolation []isolation.Rule
	// CircuitBreaker rules refuse all new transactions for a while after too many have failed or were slow.
	CircuitBreaker []circuitbreaker.Rule
}

// Load applies r, replacing the rules that this Guard loaded earlier. If any rule is invalid, Load applies none of
// them, and the error names the invalid rule.
//
// Rules that the program has loaded into Sentinel directly are kept, unless r has rules of the same kind for the same
// resource.
func (g *Guard) Load(r Rules) error {
	if err := r.check(); err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return errors.Join(
		loadByResource(&g.loaded.flow, r.Flow, flow.LoadRulesOfResource),
		loadByResource(&g.loaded.isolation, r.Isolation, isolation.LoadRulesOfResource),
		loadByResource(&g.loaded.circuitBreaker, r.CircuitBreaker, circuitbreaker.LoadRulesOfResource),
	)
}

// resourceSet is the set of resource names that have rules of one kind.
type resourceSet map[string]bool

// loadByResource passes the rules of one kind to Sentinel. It groups them by resource, because replace sets all rules
// of a resource in one call.
//
// previous is the set of resources from the previous call. loadByResource removes the rules of any of these resources
// that no longer appears in rules, and then updates previous.
//
// R is one of Sentinel's rule types, and P is *R. P is needed because the rule's methods have pointer receivers.
func loadByResource[R any, P interface {
	*R
	base.SentinelRule
}](previous *resourceSet, rules []R, replace func(string, []P) (bool, error)) error {
	rulesByResource := make(map[string][]P)
	for resource := range *previous {
		rulesByResource[resource] = nil // removes the resource's rules, unless new ones are added below
	}
	current := make(resourceSet)
	for _, rule := range rules { // rule is a fresh copy, because Sentinel keeps the pointer
		resource := P(&rule).ResourceName()
		rulesByResource[resource] = append(rulesByResource[resource], &rule)
		current[resource] = true
	}
	var errs []error
	for resource, rules := range rulesByResource {
		if _, err := replace(resource, rules); err != nil {
			errs = append(errs, fmt.Errorf("rules of %q: %w", resource, err))
			current[resource] = true // the resource may still have rules
		}
	}
	*previous = current
	return errors.Join(errs...)
}

// check validates the rules before they are loaded. Sentinel itself would skip an invalid rule, and only write a line
// to its log.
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
			return errors.Join(checkFinite(rule.Threshold), flow.IsValidRule(rule))
		}),
		checkAll("isolation", r.Isolation, isolation.IsValidRule),
		checkAll("circuit breaker", r.CircuitBreaker, func(rule *circuitbreaker.Rule) error {
			if rule.Strategy > circuitbreaker.ErrorCount {
				return fmt.Errorf("strategy %d: want 0 to %d", rule.Strategy, circuitbreaker.ErrorCount)
			}
			if rule.StatSlidingWindowBucketCount > maxBuckets {
				return fmt.Errorf("statSlidingWindowBucketCount %d: want at most %d", rule.StatSlidingWindowBucketCount, maxBuckets)
			}
			return errors.Join(checkFinite(rule.Threshold), circuitbreaker.IsValidRule(rule))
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

func checkFinite(threshold float64) error {
	if math.IsNaN(threshold) || math.IsInf(threshold, 0) {
		return fmt.Errorf("threshold %v is no number", threshold)
	}
	return nil
}

// concat returns the rules of r followed by the rules of more.
func (r Rules) concat(more Rules) Rules {
	return Rules{
		Flow: slices.Concat(r.Flow, more.Flow), Isolation: slices.Concat(r.Isolation, more.Isolation),
		CircuitBreaker: slices.Concat(r.CircuitBreaker, more.CircuitBreaker),
	}
}

// parseJSONRules decodes a JSON array of Sentinel rules. It rejects the whole document if a field is unknown to Sentinel for Go.
// This catches rules written for Sentinel for Java, which stores the threshold in a different field. Otherwise a Java
// rule would get a threshold of zero here, and refuse every transaction.
func parseJSONRules[R any](text string) (rules []R, err error) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&rules); err != nil {
		return nil, withFormatHint(err)
	}
	if _, err := decoder.Token(); err != io.EOF {
		return nil, withFormatHint(errors.New("there is more after the array"))
	}
	return rules, nil
}

// withFormatHint adds a description of the expected JSON format to err.
func withFormatHint(err error) error {
	return fmt.Errorf(`%w; want a JSON array with the fields of sentinel-golang, such as "resource" and "threshold"`, err)
}
