//go:build linux

package dubbojava

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/tm"
)

// This test checks which hazards Go detects when it works with an unmodified Java service, which sends no receipts.
func TestBesideUnmodifiedJava(t *testing.T) {
	if !testenv.InNamespace() {
		runWithoutStarter(t, "plans/src/main/java")
		return
	}
	n := startNeighbours(t)
	t.Run("a facade", n.testFacade)
	t.Run("Java gives up", n.testJavaGivesUp)
	t.Run("a call of Java fails", n.testFailedCalls)
}

// runWithoutStarter compiles the Java service from sources, and runs the test again in a namespace.
func runWithoutStarter(t *testing.T, sources string) {
	testenv.NeedJava(t)
	classpath, err := javapeer.Compile("plans", sources)
	require.NoError(t, err)
	testenv.RunInNamespace(t, classpathVariable+"="+classpath, testenv.QiaoVariable+"="+testenv.QiaoProgram(t))
}

func committed(rows int) outcome { return outcome{committed: true, rows: rows} }
func reported(rows int) outcome  { return outcome{true, rows, "orphan-branch"} }

var refused = outcome{hazards: "refused-commit"}

// initiators holds the Go transaction managers of a test. checked has the default settings, and unchecked has
// CheckedCommits turned off.
type initiators struct{ checked, unchecked *tm.Manager }

func (n *neighbours) initiators(t *testing.T) initiators {
	return initiators{n.open(t, client.Config{}).TM(), n.open(t, client.Config{Without: client.CheckedCommits}).TM()}
}

// expect runs a plan and checks its outcome. Java's timeout of one second may also expire for a call that does not
// stall. So if a plan has stalled and then has an unexpected outcome, expect runs it again.
func (n *neighbours) expect(t *testing.T, name string, want outcome, m *tm.Manager, steps ...step) {
	t.Helper()
	n.expectOneOf(t, name, []outcome{want}, m, steps...)
}

// expectOneOf is like expect, for a plan that has several correct outcomes.
func (n *neighbours) expectOneOf(t *testing.T, name string, want []outcome, m *tm.Manager, steps ...step) {
	t.Helper()
	const attempts = 4
	got, err := n.play(t, m, steps...)
	for i := 1; i < attempts && !slices.Contains(want, got) && n.runner.current().hasStalled.Load(); i++ {
		t.Logf("%s: %+v, %v; playing it again", name, got, err)
		got, err = n.play(t, m, steps...)
	}
	assert.Contains(t, want, got, "%s: %v", name, err)
}

// expectLateWrite runs a plan that commits one row, and in which Go refuses another write as too late. The client reports
// the refusal in the background, so the report may reach the coordinator before or after the plan ends.
func (n *neighbours) expectLateWrite(t *testing.T, name string, steps ...step) {
	t.Helper()
	const kind = "late-write"
	before := n.hazards(t)[kind]
	n.expectOneOf(t, name, []outcome{committed(1), {committed: true, rows: 1, hazards: kind}}, nil, steps...)
	for deadline := time.Now().Add(patience); n.hazards(t)[kind] == before; time.Sleep(10 * time.Millisecond) {
		require.True(t, time.Now().Before(deadline), "%s: the refused write was not reported", name)
	}
}

// expectOfEach runs a plan with each initiator, and expects the same outcome of both.
func (n *neighbours) expectOfEach(t *testing.T, by initiators, name string, want outcome, steps ...step) {
	t.Helper()
	n.expect(t, name, want, by.checked, steps...)
	n.expect(t, name+", unchecked", want, by.unchecked, steps...)
}

// expectMismatch runs a plan that leaves a write of which its initiator does not know. A checked transaction rolls back.
// An unchecked transaction commits all rows, and the mismatch is reported.
func (n *neighbours) expectMismatch(t *testing.T, by initiators, name string, rows int, steps ...step) {
	t.Helper()
	n.expect(t, name, refused, by.checked, steps...)
	n.expect(t, name+", unchecked", reported(rows), by.unchecked, steps...)
}

func (n *neighbours) testFacade(t *testing.T) {
	by := n.initiators(t)
	for in := range javaPorts {
		for out := range goPorts {
			java := address(in, javaPorts)
			behind := address(out, goPorts)
			name := in + ", then " + out
			n.expectOfEach(t, by, name+": two calls", committed(3), call(java, call(behind, write), write, call(behind, write)))
			n.expectOfEach(t, by, name+": a suspended call", committed(1), call(java, call(behind, write), suspend(call(behind))))
			n.expectOfEach(t, by, name+": then a failed call", committed(2),
				call(java, write, call(behind, write)), optional(call(javaHTTP, fail)))
			n.expect(t, name+": the facade fails", refused, by.checked, optional(call(java, call(behind, write), fail)))
		}
	}
	retried := impatient(call(address("dubbo", goPorts), write, stallOnce))
	n.expect(t, "the facade retries", refused, by.checked, call(address("dubbo", javaPorts), retried), n.settle)
}

func (n *neighbours) testJavaGivesUp(t *testing.T) {
	by := n.initiators(t)
	byJava := func(steps ...step) step { return call(javaHTTP, begin(steps...)) }
	for over := range goPorts {
		n.expect(t, over+": in time", committed(1), nil, byJava(call(address(over, goPorts), write)))
	}
	// Over Triple, it depends on a race within Dubbo whether a timeout is retried.
	givenUp := optional(impatient(call(address("tri", goPorts), write, stallOnce)))
	n.expect(t, "a time-out over Triple", refused, by.checked, call(javaHTTP, givenUp), n.settle)
	retried := func(steps ...step) step { return impatient(call(address("dubbo", goPorts), steps...)) }
	n.expect(t, "a retry", reported(2), nil, byJava(retried(write, stallOnce), n.settle))
	n.expect(t, "a retry, begun by Go", refused, by.checked, call(javaHTTP, retried(write, stallOnce)), n.settle)
	n.expect(t, "a retry, unchecked", reported(2), by.unchecked, call(javaHTTP, retried(write, stallOnce)), n.settle)
	n.expect(t, "the commit overtakes the handler", reported(2), nil, byJava(retried(write, stallOnce)))
	n.expectLateWrite(t, "a write after the time-out", byJava(retried(stallOnce, write), n.settle))
	n.expect(t, "a write behind the handler", reported(2), nil, byJava(retried(call(n.goHTTP, write), stallOnce), n.settle))
	n.expect(t, "a retry of a read", committed(1), by.checked, call(javaHTTP, write, retried(stallOnce)), n.settle)
	n.expect(t, "HTTP: a fallback", reported(2), nil, byJava(optional(impatient(call(n.goHTTP, write, stall))), write))
	n.expect(t, "HTTP: a rollback", outcome{}, nil, byJava(impatient(call(n.goHTTP, write, stall))))
}

func (n *neighbours) testFailedCalls(t *testing.T) {
	by := n.initiators(t)
	for _, java := range []string{javaHTTP, address("dubbo", javaPorts), address("tri", javaPorts)} {
		succeeds := call(java, write)
		refuses := optional(call(java, fail))
		breaks := optional(call(java, write, fail))
		n.expectMismatch(t, by, java+": a fallback", 2, breaks, write)
		n.expectMismatch(t, by, java+": a second attempt", 2, breaks, succeeds)
		n.expectMismatch(t, by, java+": after a success", 2, succeeds, breaks)
		n.expectOfEach(t, by, java+": nothing is written", committed(1), refuses, write)
		n.expectOfEach(t, by, java+": successes around it", committed(2), succeeds, refuses, succeeds)
		n.expectOfEach(t, by, java+": a rollback", outcome{}, call(java, write, fail))
	}
	n.expectMismatch(t, by, "a time-out", 2, optional(impatient(call(javaHTTP, write, n.stallJava))), write)
	n.expectMismatch(t, by, "Go behind Java", 1, optional(call(javaHTTP, call(address("tri", goPorts), write), fail)))
	n.expectMismatch(t, by, "a handler's fallback", 1, call(n.goHTTP, optional(call(javaHTTP, write, fail))))
	n.expectMismatch(t, by, "a handler's failure", 1, optional(call(n.goHTTP, call(javaHTTP, write, fail))))
	n.expectOfEach(t, by, "a handler's success", committed(1), call(n.goHTTP, call(javaHTTP, write), optional(call(javaHTTP, fail))))
}
