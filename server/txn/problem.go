package txn

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/internal/rowdiff"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// Problem is why a branch has not carried out its last phase-two request.
type Problem struct {
	// Branch is 0 if the problem is the whole transaction's.
	Branch int64
	// At is when the answer came, in milliseconds since the Unix epoch; 0 if that is not known.
	At int64
	// Status is the participant's answer, or BranchUnknown if there was none.
	Status protocol.BranchStatus
	// Text is what the participant wrote, or why there was no answer. It may be empty.
	Text string
	// Rows is the encoded report of a dirty rollback, if the participant sent one: see package rowdiff.
	Rows string
}

// Why is the reason for people.
func (p Problem) Why() string {
	if strings.TrimSpace(p.Text) != "" {
		return p.Text
	}
	return "the service answered its order with " + p.Status.String() + " and gave no reason: its log may have one"
}

// Final reports whether the participant has said that repeating the phase-two request cannot help.
func (p Problem) Final() bool {
	return p.Status == protocol.BranchPhaseTwoRollbackFailedUnretryable || p.Status == protocol.BranchPhaseTwoCommitFailedUnretryable
}

// The problems of a transaction are kept in storage.Global.Evidence, in a form that people can
// read, too:
//
//	branch 7 at 2026-01-02T03:04:05Z: PhaseTwoRollbackFailedRetryable connection refused
//
// The further lines of a text begin with a tab.
const (
	problemHead  = "branch "
	problemAt    = " at "
	problemColon = ": "
	furtherLine  = "\n\t"

	// maxProblem bounds the text of a branch whose phase-two request is sent again, and maxEvidence that of all: every
	// step of the transaction stores it. A branch that waits for an operator may fill all of it, since the text says
	// which rows differ.
	maxProblem  = 600
	maxEvidence = 12_000
)

// Problems reads why the branches of a transaction have not done as requested. Those of branches that are done by now
// are left out.
func Problems(s *storage.State) []Problem {
	if s.Finished() {
		return nil
	}
	return slices.DeleteFunc(parseProblems(s.Global.Evidence), func(p Problem) bool {
		return p.Branch != 0 && p.Branch != sagaBranchID && s.Branch(p.Branch) == nil
	})
}

// Reason is what people read of a transaction's evidence.
func Reason(evidence string) string {
	var texts []string
	for _, p := range parseProblems(evidence) {
		texts = append(texts, p.Why())
	}
	return strings.Join(texts, "\n")
}

func parseProblems(evidence string) (all []Problem) {
	if evidence == "" {
		return nil
	}
	for line := range strings.SplitSeq(evidence, "\n") {
		if more, further := strings.CutPrefix(line, "\t"); further && len(all) > 0 {
			all[len(all)-1].Text += "\n" + more
		} else {
			all = append(all, parseProblem(line))
		}
	}
	for i := range all {
		all[i].Text, all[i].Rows = rowdiff.Split(all[i].Text)
	}
	return all
}

// parseProblem reads a first line. One without a branch and a time concerns the whole transaction.
func parseProblem(line string) Problem {
	head, text, _ := strings.Cut(line, problemColon)
	number, at, _ := strings.Cut(strings.TrimPrefix(head, problemHead), problemAt)
	id, err1 := strconv.ParseInt(number, 10, 64)
	moment, err2 := time.Parse(time.RFC3339, at)
	if err1 != nil || err2 != nil {
		return Problem{Text: line}
	}
	p := Problem{Branch: id, At: moment.UnixMilli(), Text: text}
	name, rest, _ := strings.Cut(text, " ")
	for status := protocol.BranchRegistered; status <= protocol.BranchStopRetry; status++ {
		if status.String() == name {
			p.Status, p.Text = status, rest
		}
	}
	return p
}

// stored is the form in which the problem is kept.
func (p Problem) stored() string {
	text := strings.ReplaceAll(strings.ReplaceAll(rowdiff.Join(p.Text, p.Rows), "\r", ""), "\n", furtherLine)
	if p.Branch == 0 {
		return text
	}
	if p.Status != protocol.BranchUnknown {
		text = strings.TrimSpace(p.Status.String() + " " + text)
	}
	return problemHead + strconv.FormatInt(p.Branch, 10) + problemAt + time.UnixMilli(p.At).UTC().Format(time.RFC3339) + problemColon + text
}

// problemOf is what an answer tells that is not what was requested.
func (st *step) problemOf(a Answer, v verdict) Problem {
	text, rows := rowdiff.Split(a.Reason)
	limit := maxProblem
	if v == branchHopeless {
		limit = maxEvidence
	} else {
		rows = ""
	}
	return Problem{Branch: a.BranchID, At: st.now, Status: a.Status, Text: clip.Ellipsis(strings.TrimSpace(text), limit), Rows: rows}
}

// evidence is the text of the problems that answers brought, and of the earlier ones of
// branches that are left and have not answered. That there was no answer does not take the place of what a
// participant has said before: that may be why.
func (st *step) evidence(found []Problem, answers []Answer) string {
	for _, p := range Problems(st.s) {
		answered := slices.ContainsFunc(answers, func(a Answer) bool {
			return a.BranchID == p.Branch && (a.Status != protocol.BranchUnknown || p.Status == protocol.BranchUnknown)
		})
		if !answered && p.Branch != 0 {
			found = append(found, p)
		}
	}
	texts, limit := make([]string, len(found)), maxEvidence
	for i, p := range found {
		texts[i] = p.stored()
		limit = max(limit, maxEvidence+len(p.Rows))
	}
	return clip.Ellipsis(strings.Join(texts, "\n"), limit)
}
