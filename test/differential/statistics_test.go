package differential

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// statistics counts how much the generated cases have exercised, so that the test cannot pass by doing nothing.
type statistics struct {
	schemas, migrations int
	cases, withBranches int
	mayStop, stopped    int // rollbacks after a migration

	statements, failed, refused int
	unexplained                 int // refusals that the generator did not expect

	tried, worked map[string]int // by form and by kind of key, without expected refusals
	reasons       map[string]int // of unexplained refusals and stopped rollbacks

	locks lockStatistics
}

func newStatistics() *statistics {
	return &statistics{tried: map[string]int{}, worked: map[string]int{}, reasons: map[string]int{}}
}

func countKinds(counts map[string]int, s statement) {
	if s.form.effect != unsupported {
		counts[s.form.text]++
		counts["key: "+string(s.table.kind)]++
	}
}

func (st *statistics) execution(s statement, err error) {
	st.statements++
	countKinds(st.tried, s)
	if err != nil {
		st.failed++
	} else {
		countKinds(st.worked, s)
	}
}

func (st *statistics) refusal(s statement, err error, expected bool) {
	st.statements++
	st.refused++
	if !expected {
		st.unexplained++
		countKinds(st.tried, s)
		st.reasons["refused: "+reason(err)]++
	}
}

func (st *statistics) stop(status fmt.Stringer, err error) {
	st.stopped++
	st.reasons[status.String()+": "+reason(err)]++
}

var particulars = regexp.MustCompile(`(?s)\d+|"[^"]*"|\n.*`)

func reason(err error) string {
	return fmt.Sprintf("%.160s", particulars.ReplaceAllString(fmt.Sprint(err), "_"))
}

// check prints the proportions of refusals and failures. It fails the test if a proportion exceeds its limit, provided
// that the sample is large enough.
func (st *statistics) check(t *testing.T) {
	var b strings.Builder
	fmt.Fprintf(&b, "%d cases, %d schemas, %d migrations", st.cases, st.schemas, st.migrations)
	for _, share := range []struct {
		name              string
		part, whole, most int
	}{
		{"cases without a branch", st.cases - st.withBranches, st.cases, 60},
		{"statements that failed", st.failed, st.statements, 25},
		{"statements refused", st.refused, st.statements, 50},
		{"statements refused on ordinary tables", st.unexplained, st.statements, 3},
		{"rollbacks after a migration that stopped", st.stopped, st.mayStop, 50},
	} {
		percent := 100 * float64(share.part) / float64(max(share.whole, 1))
		fmt.Fprintf(&b, "\n%5.1f %% %s (%d of %d)", percent, share.name, share.part, share.whole)
		if st.schemas >= 5 && share.whole >= 10 && percent > float64(share.most) {
			t.Errorf("%s: %.1f %%, want at most %d %%", share.name, percent, share.most)
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(st.reasons)) {
		fmt.Fprintf(&b, "\n%5d × %s", st.reasons[reason], reason)
	}
	t.Log(&b)
	st.locks.check(t, st.schemas)
	for kind, tried := range st.tried {
		if tried >= 20 && st.worked[kind] < tried/4 {
			t.Errorf("only %d of %d statements worked: %s", st.worked[kind], tried, kind)
		}
	}
}
