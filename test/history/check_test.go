package history

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"
)

// Each file in testdata/check contains histories, and the anomalies that Check must find in them. The lines of a
// history are in chronological order. A line gives either a transaction's number and its action, or the final contents
// of a row.
func TestCheck(t *testing.T) {
	datadriven.Walk(t, "testdata/check", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			found := Check(parse(t, d.Input))
			if len(found) == 0 {
				return "no anomaly\n"
			}
			var b strings.Builder
			for _, a := range found {
				fmt.Fprintln(&b, a)
			}
			return b.String()
		})
	})
}

func parse(t *testing.T, text string) History {
	h := History{Lists: map[string][]int64{}, Balances: map[string]int64{}}
	places := map[string]int{}
	now := int64(0)
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if words[1] == "=" {
			h.Lists[words[0]] = numbers(t, words[2:])
			continue
		}
		if words[1] == "+=" {
			h.Balances[words[0]] = numbers(t, words[2:])[0]
			continue
		}
		now += 2
		at, known := places[words[0]]
		if !known {
			at = len(h.Transactions)
			places[words[0]] = at
			h.Transactions = append(h.Transactions, Transaction{ID: numbers(t, words[:1])[0], Begin: now - 1})
		}
		tx := &h.Transactions[at]
		switch words[1] {
		case "commit":
			tx.Outcome = Committed
			tx.Asked = now - 1
			tx.End = now
		case "rollback":
			tx.Outcome = RolledBack
			tx.End = now
		case "and": // another row of the previous line's query
			step := tx.Steps[len(tx.Steps)-1]
			step.Row = words[2]
			step.Read = numbers(t, words[3:])
			step.SameQuery = true
			tx.Steps = append(tx.Steps, step)
		default:
			step := Step{Row: words[2], Begin: now - 1, End: now}
			for step.Kind.String() != words[1] {
				step.Kind++
				require.Less(t, int(step.Kind), len(kindNames), line)
			}
			if read := numbers(t, words[3:]); step.Kind >= PlainRead {
				step.Read = read
			} else {
				step.Number = read[0]
			}
			tx.Steps = append(tx.Steps, step)
		}
	}
	return h
}

func numbers(t *testing.T, words []string) (all []int64) {
	for _, word := range words {
		n, err := strconv.ParseInt(word, 10, 64)
		require.NoError(t, err)
		all = append(all, n)
	}
	return all
}
