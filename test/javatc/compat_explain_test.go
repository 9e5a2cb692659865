//go:build linux

package javatc

import (
	"fmt"
	"slices"
	"strings"
)

// difference is a line of a client's observations that differs between Qiao's coordinator and Java's.
type difference struct {
	version, step, label string
	ours, java           string
}

// explanation gives the reason for some differences. If several explanations cover a difference, the first applies.
type explanation struct {
	text   string
	covers func(difference) bool
}

// oneOf reports whether one side of a difference has one of the given values.
func oneOf(side string, values ...string) bool { return slices.Contains(values, side) }

// explanations lists the known reasons for differences. COMPAT.md numbers them in this order.
var explanations = []explanation{
	{
		text: "Qiao answers requests for a finished transaction with its outcome for a while (invariant I10). Java forgets it at once, " +
			"and answers every later request with `Finished`, whether the transaction was committed or rolled back.",
		covers: func(d difference) bool {
			return oneOf(d.java, "Finished") && oneOf(d.ours, "Committed", "Rollbacked", "TimeoutRollbacked") &&
				(!strings.HasPrefix(d.label, "commit") || d.ours == "Committed")
		},
	},
	{
		text: "If a transaction is rolled back or rolling back, Qiao answers its commit with `TimeoutRollbacked` or `TimeoutRollbacking` (invariant I10), " +
			"for which the template of every client from 1.6 on throws an exception. Java answers `Rollbacking` or `RollbackRetrying`, which all clients take for a " +
			"success, or `Finished`, which does not tell the outcome and which 1.6 takes for a success. Because 1.6 recognizes only those two " +
			"statuses as failures, it gets `TimeoutRollbacking` whenever a commit did not commit.",
		covers: func(d difference) bool {
			return strings.Contains(d.label, "commit") && oneOf(d.ours, "TimeoutRollbacked", "TimeoutRollbacking") &&
				oneOf(d.java, "Finished", "Rollbacking", "RollbackRetrying")
		},
	},
	{
		text: "Because of the answers under 1 and 2, Seata's template reports the true outcome.",
		covers: func(d difference) bool {
			return strings.HasPrefix(d.label, "the business")
		},
	},
	{
		text: "Qiao refuses a branch for a finished transaction because the transaction is not active; Java, which has " +
			"forgotten the transaction, because it does not exist.",
		covers: func(d difference) bool {
			return d.ours == "Failed GlobalTransactionNotActive" && d.java == "Failed GlobalTransactionNotExist"
		},
	},
	{
		text: "Qiao sends the fail-fast code in the numbering of the client's version: 19 for 1.5 to 1.8, 20 from 2.0 on, and none before 1.5, " +
			"where the client retries for the lock. The Java coordinator 1.8.0 sends 19 to all clients: 1.4.2 cannot read it " +
			"and waits until its time-out (in this scenario so long that the holder's rollback fails), and clients from 2.0 on read it as `NotRaftLeader`.",
		covers: func(d difference) bool {
			return d.step == stepFailFast && (strings.Contains(d.label, "autoCommit=false") || strings.HasPrefix(d.label, "the other's statement") ||
				strings.HasPrefix(d.label, "attempts") || d.version == "1.4.2" && d.label == "its rollback")
		},
	},
	{
		text: "A client from 2.3 on gets a separate answer to each request of a merged frame, as from the Java coordinator 2.5.0 " +
			"(captured in `protocol/testdata/seata.jsonl` and checked by the tests of `server/gateway`). The older coordinator 1.8.0 " +
			"merges the answers. The client reads both.",
		covers: func(d difference) bool {
			return d.step == stepMerged && strings.Contains(d.label, "result in") && d.ours == "alone"
		},
	},
	{
		text: "No connected process can finish the TCC branch. Qiao answers that the commit is decided and being retried. Java has decided the same " +
			"and also retries, but fails the request with the code `Unknown`.",
		covers: func(d difference) bool {
			return d.step == stepFallback && strings.HasPrefix(d.ours, "CommitRetrying, ordered to: nobody") &&
				strings.HasSuffix(d.java, ", ordered to: nobody")
		},
	},
}

// explained returns the number of the difference's explanation, counting from 1.
func (d difference) explained() (int, error) {
	for i, e := range explanations {
		if e.covers(d) {
			return i + 1, nil
		}
	}
	return 0, fmt.Errorf("nothing explains why client %s, in step %q, saw %q: ours %q, Java's %q", d.version, d.step, d.label, d.ours, d.java)
}

// split splits a line into its label and the observed value. The label ends at the first colon. In an indented line,
// which describes how a message was framed, it ends at the last colon.
func split(line string) (label, value string) {
	i := strings.Index(line, ": ")
	if strings.HasPrefix(line, " ") {
		i = strings.LastIndex(line, ": ")
	}
	return line[:i], line[i+2:]
}

// differences compares the observations of one client version in one step on both coordinators.
func differences(version string, ours, java observed) (all []difference, err error) {
	if ours.step != java.step || len(ours.lines) != len(java.lines) {
		return nil, fmt.Errorf("version %s: step %q and step %q are not of one scenario: run make compat", version, ours.step, java.step)
	}
	for i, line := range ours.lines {
		if line == java.lines[i] {
			continue
		}
		label, o := split(line)
		javaLabel, j := split(java.lines[i])
		if label != javaLabel {
			return nil, fmt.Errorf("version %s, step %q: %q and %q are not of one scenario: run make compat", version, ours.step, line, java.lines[i])
		}
		all = append(all, difference{version, ours.step, label, o, j})
	}
	return all, nil
}
