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

// Problem records why a branch's last phase-two request failed. Problems are stored as text in storage.Global.Evidence,
// and are shown to operators.
type Problem struct {
	// Branch is the branch's id, or 0 if the problem concerns the whole transaction.
	Branch int64
	// At is the time of the response, in milliseconds since the Unix epoch, or 0 if it is unknown.
	At int64
	// Status is the status in the participant's response, or BranchUnknown if there was no response.
	Status protocol.BranchStatus
	// Text is the participant's error message, or the reason why there was no response. It may be empty.
	Text string
	// Rows is the participant's encoded report of the rows that prevent a rollback, because another writer has changed
	// them. It may be empty. See package rowdiff.
	Rows string
}

// Why returns a human-readable description of the problem. It is never empty.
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

// These constants define the format of problems in storage.Global.Evidence. The format is also meant to be
// human-readable:
//
//	branch 7 at 2026-01-02T03:04:05Z: PhaseTwoRollbackFailedRetryable connection refused
//
// Continuation lines of a text begin with a tab.
const (
	problemHead       = "branch "
	problemAt         = " at "
	problemColon      = ": "
	continuationBreak = "\n\t"

	// maxProblem limits the text of a retryable failure, and maxEvidence the text of all problems together. Both are
	// small because every step of the transaction stores the text again. A permanent failure may use all of
	// maxEvidence, since its text shows the operator which rows differ.
	maxProblem  = 600
	maxEvidence = 12_000
)

// Problems returns the recorded failures of a transaction's phase two. It omits the problems of branches that have
// completed since.
func Problems(s *storage.State) []Problem {
	if s.Finished() {
		return nil
	}
	return slices.DeleteFunc(parseProblems(s.Global.Evidence), func(p Problem) bool {
		return p.Branch != 0 && p.Branch != sagaBranchID && s.Branch(p.Branch) == nil
	})
}

// Reason converts a transaction's evidence (storage.Global.Evidence) to a message for people. The message has the text
// of each problem, without branch ids, times and encoded rows.
func Reason(evidence string) string {
	var texts []string
	for _, p := range parseProblems(evidence) {
		texts = append(texts, p.Why())
	}
	return strings.Join(texts, "\n")
}

// parseProblems decodes storage.Global.Evidence.
func parseProblems(evidence string) (problems []Problem) {
	if evidence == "" {
		return nil
	}
	for line := range strings.SplitSeq(evidence, "\n") {
		continuation, isContinuation := strings.CutPrefix(line, "\t")
		if isContinuation && len(problems) > 0 {
			problems[len(problems)-1].Text += "\n" + continuation
		} else {
			problems = append(problems, parseProblem(line))
		}
	}
	for i := range problems {
		problems[i].Text, problems[i].Rows = rowdiff.Split(problems[i].Text)
	}
	return problems
}

// parseProblem parses the first line of a problem. A line without a branch id and a time concerns the whole
// transaction.
func parseProblem(line string) Problem {
	head, text, _ := strings.Cut(line, problemColon)
	number, at, _ := strings.Cut(strings.TrimPrefix(head, problemHead), problemAt)
	id, idErr := strconv.ParseInt(number, 10, 64)
	moment, timeErr := time.Parse(time.RFC3339, at)
	if idErr != nil || timeErr != nil {
		return Problem{Text: line}
	}
	p := Problem{Branch: id, At: moment.UnixMilli(), Text: text}

	// If the first word of the text is the name of a status, move it to p.Status.
	name, rest, _ := strings.Cut(text, " ")
	for status := protocol.BranchRegistered; status <= protocol.BranchStopRetry; status++ {
		if status.String() == name {
			p.Status = status
			p.Text = rest
		}
	}
	return p
}

// encode encodes the problem for storage.Global.Evidence.
func (p Problem) encode() string {
	text := rowdiff.Join(p.Text, p.Rows)
	text = strings.ReplaceAll(text, "\r", "")
	text = strings.ReplaceAll(text, "\n", continuationBreak)
	if p.Branch == 0 {
		return text
	}
	if p.Status != protocol.BranchUnknown {
		text = strings.TrimSpace(p.Status.String() + " " + text)
	}
	at := time.UnixMilli(p.At).UTC().Format(time.RFC3339)
	return problemHead + strconv.FormatInt(p.Branch, 10) + problemAt + at + problemColon + text
}

// problemOf converts an unsuccessful response to a Problem, and truncates its text. It keeps the report of differing
// rows only for a permanent failure.
func (st *step) problemOf(a Answer, v verdict) Problem {
	text, rows := rowdiff.Split(a.Reason)
	limit := maxProblem
	if v == branchFailedPermanently {
		limit = maxEvidence
	} else {
		rows = ""
	}
	return Problem{Branch: a.BranchID, At: st.now, Status: a.Status, Text: clip.Ellipsis(strings.TrimSpace(text), limit), Rows: rows}
}

// evidence returns the new value of storage.Global.Evidence. It consists of the problems found in this round, and the
// earlier problems of remaining branches that did not respond in this round.
//
// "No response" does not replace an error that the participant returned earlier, because that error may explain why it
// no longer responds.
func (st *step) evidence(found []Problem, answers []Answer) string {
	for _, p := range Problems(st.state) {
		replacesProblem := func(a Answer) bool {
			if a.BranchID != p.Branch {
				return false
			}
			return a.Status != protocol.BranchUnknown || p.Status == protocol.BranchUnknown
		}
		if p.Branch != 0 && !slices.ContainsFunc(answers, replacesProblem) {
			found = append(found, p)
		}
	}

	texts := make([]string, len(found))
	limit := maxEvidence
	for i, p := range found {
		texts[i] = p.encode()
		limit = max(limit, maxEvidence+len(p.Rows)) // Leave extra room for the longest report of rows.
	}
	return clip.Ellipsis(strings.Join(texts, "\n"), limit)
}
