//go:build linux

package contract

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// gap is an entry of gaps.yaml, which explains the fields.
type gap struct {
	Case, Reason, Java string
	Where              []pattern
	Fails, Sometimes   []string
	Failure            *regexp.Regexp
}

type gapList []*gap

func loadGaps(t *testing.T) (gaps gapList) {
	file, err := os.Open("gaps.yaml")
	require.NoError(t, err)
	defer file.Close()
	decoder := yaml.NewDecoder(file)
	decoder.KnownFields(true)
	require.NoError(t, decoder.Decode(&gaps))
	return gaps
}

// named reports whether one of the globs matches the name of a scenario.
func named(globs []string, name string) bool {
	return slices.ContainsFunc(globs, func(glob string) bool {
		matches, err := path.Match(glob, name)
		return err == nil && matches
	})
}

// scenarioGaps holds the gaps of one scenario in one combination: those that must fail it, and those that may.
type scenarioGaps struct{ certain, possible gapList }

func (gaps gapList) of(scenario string, c combination) (found scenarioGaps) {
	for _, g := range gaps {
		switch {
		case !matchesAny(g.Where, c):
		case named(g.Sometimes, scenario):
			found.possible = append(found.possible, g)
		case named(g.Fails, scenario):
			found.certain = append(found.certain, g)
		}
	}
	return found
}

// judge compares a scenario's result with its gaps. It returns the gap that the result counts as, or else a problem that
// fails the test. If both are nil, the guarantee holds.
func (known scenarioGaps) judge(result error) (g *gap, problem error) {
	if result != nil {
		for _, g := range slices.Concat(known.certain, known.possible) {
			if g.Failure.MatchString(result.Error()) {
				return g, nil
			}
		}
		return nil, result
	}
	if len(known.certain) > 0 {
		return nil, fmt.Errorf("the gap %q has closed: remove or narrow it in gaps.yaml, and run make docs", known.certain[0].Case)
	}
	if len(known.possible) > 0 {
		return known.possible[0], nil // a lucky schedule proves nothing
	}
	return nil, nil
}

// tally counts the results of all combinations.
type tally struct {
	mu           sync.Mutex
	held, failed int
	gaps         map[string]int // by case
}

func (y *tally) add(t *testing.T, c combination, scenario string, known scenarioGaps, result error) {
	y.mu.Lock()
	defer y.mu.Unlock()
	switch g, problem := known.judge(result); {
	case problem != nil:
		y.failed++
		t.Errorf("FAILED %s in %s: %v\nRepeat it: make contract CONTRACT='-combination %[2]s -scenario %[1]s'\nThe services' logs are in .cache/contract/%[2]s",
			scenario, c, problem)
	case g != nil:
		y.gaps[g.Case]++
	default:
		y.held++
	}
}

func (y *tally) report(t *testing.T) {
	inGaps := 0
	for _, name := range slices.Sorted(maps.Keys(y.gaps)) {
		t.Logf("GAP %4d × %s", y.gaps[name], name)
		inGaps += y.gaps[name]
	}
	testenv.Report(t, fmt.Sprintf("GAPS: the contract held in %d checks, failed in %d, and has a gap in %d: test/contract/gaps.yaml", y.held, y.failed, inGaps))
}

func TestAGapExcusesOnlyItsOwnFailure(t *testing.T) {
	listed := &gap{Where: []pattern{{"callee": {inJava}}}, Fails: []string{"dirty-*"}, Sometimes: []string{"shop"}, Failure: regexp.MustCompile("returned 70")}
	dirty := errors.New("the query returned 70")
	for _, c := range []struct {
		scenario, callee string
		result           error
		gap              *gap
		problem          string
	}{
		{"dirty-read", inJava, dirty, listed, ""},
		{"dirty-read", inJava, nil, nil, "has closed"},
		{"dirty-read", inJava, errStuck, nil, "stuck"},
		{"dirty-read", inGo, dirty, nil, "returned 70"},
		{"dirty-read", inGo, nil, nil, ""},
		{"commit", inJava, dirty, nil, "returned 70"},
		{"shop", inJava, dirty, listed, ""},
		{"shop", inJava, nil, listed, ""},
	} {
		g, problem := gapList{listed}.of(c.scenario, combination{callee: c.callee}).judge(c.result)
		assert.Equal(t, c.gap, g, c)
		if c.problem == "" {
			assert.NoError(t, problem, c)
		} else {
			assert.ErrorContains(t, problem, c.problem, c)
		}
	}
}

// A misspelt dimension would widen a gap, and a misspelt value or scenario would keep it from ever closing.
func TestGapsNameRealScenariosAndValues(t *testing.T) {
	for _, g := range loadGaps(t) {
		require.True(t, g.Case != "" && g.Reason != "" && g.Failure != nil && len(g.Where) > 0 && len(g.Fails) > 0, "incomplete: %+v", g)
		for _, glob := range slices.Concat(g.Fails, g.Sometimes) {
			assert.True(t, slices.ContainsFunc(allScenarios(), func(s scenario) bool { return named([]string{glob}, s.name) }), "no scenario is named %s", glob)
		}
		for _, p := range g.Where {
			assert.True(t, slices.ContainsFunc(possibleCombinations(), p.matches), "no combination matches %v", p)
			for dimension, values := range p {
				for _, value := range values {
					assert.Contains(t, eachValue(), pattern{dimension: {value}}, g.Case)
				}
			}
		}
	}
}
