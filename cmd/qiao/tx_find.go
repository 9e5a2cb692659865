package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/operator"
)

// maxCandidates bounds the transactions that are listed for an ambiguous key.
const maxCandidates = 20

// findTransaction returns the transaction with an XID or a business key. Actions take only XIDs, since a key may
// belong to another attempt by the time they run.
func findTransaction(ctx context.Context, c *operator.Client, text string) (operator.Details, error) {
	var notFound error
	if _, _, err := xid.Parse(text); err == nil {
		details, err := c.Transaction(ctx, text)
		if !isGone(err) {
			return details, err
		}
		notFound = err // unless it is a key such as order:7:4711
	}
	found, err := withKey(ctx, c, text)
	switch {
	case err != nil && !isGone(notFound):
		return operator.Details{}, fmt.Errorf("search for the business key %.300q: %w", text, err)
	case err != nil:
		return operator.Details{}, notFound
	case len(found) == 0:
		details, err := latestFinished(ctx, c, text)
		if err != nil && notFound != nil {
			err = notFound
		}
		return details, err
	case len(found) == 1:
		// A begin whose answer was lost is repeated, and leaves an empty transaction until its time-out.
		if open := &found[0]; open.Branches == 0 {
			page, _ := searchHistory(ctx, c, operator.HistoryFilter{Key: text, Limit: maxCandidates}, os.Stderr)
			if started := withoutAbandoned(page.Items); len(started) > 0 && lastBegun(started).Began.After(open.Began) {
				fmt.Fprintf(os.Stderr, "An earlier transaction with this key is open, and has no branches: %s\n\n", display.Escape(open.XID))
				return c.Transaction(ctx, lastBegun(started).XID)
			}
		}
		return c.Transaction(ctx, found[0].XID)
	}
	var candidates []string
	for i := range found {
		candidates = append(candidates, fmt.Sprintf("%s (%s)", display.Escape(found[i].XID), statusOf(&found[i])))
	}
	return operator.Details{}, fmt.Errorf("several transactions have the business key %q; name one by its XID: %s",
		text, strings.Join(candidates, ", "))
}

// electionTime is how long findToShow waits for a new leader, whose answer is complete.
const electionTime = 5 * time.Second

// findToShow is findTransaction, but asks the history alone if open transactions cannot be read, as without a leader.
func findToShow(ctx context.Context, c *operator.Client, text string) (operator.Details, error) {
	began := time.Now()
	details, err := findTransaction(ctx, c, text)
	if !isUnavailable(err) || text == "" {
		return details, err
	}
	page, _ := searchHistory(ctx, c, operator.HistoryFilter{XID: text, Limit: 1}, os.Stderr)
	if len(page.Items) == 0 {
		page, _ = searchHistory(ctx, c, operator.HistoryFilter{Key: text, Limit: maxCandidates}, os.Stderr)
	}
	if len(page.Items) == 0 {
		return details, err
	}
	for time.Since(began) < electionTime && sleep.For(ctx, electionTime/20) == nil {
		if details, err = findTransaction(ctx, c, text); !isUnavailable(err) {
			return details, err
		}
	}
	fmt.Fprintf(os.Stderr, "This is from the history alone, so a later attempt with the same key may be open: %s\n\n", display.Escape(err.Error()))
	latest := lastBegun(page.Items)
	return latest.Details(), nil
}

// findAudit returns the audit records of the transaction with an XID or a business key, or all if text is empty.
func findAudit(ctx context.Context, c *operator.Client, text, cursor string) (operator.Page[operator.Record], error) {
	page, err := c.Audit(ctx, text, cursor)
	if err != nil || text == "" || len(page.Items) > 0 {
		return page, err
	}
	found, err := findTransaction(ctx, c, text)
	if err == nil {
		return c.Audit(ctx, found.XID, cursor)
	}
	if _, _, malformed := xid.Parse(text); malformed == nil {
		return page, nil
	}
	return page, err
}

// withKey lists the open transactions with a business key.
func withKey(ctx context.Context, c *operator.Client, key string) ([]operator.Transaction, error) {
	if key == "" { // as a filter it would select all
		return nil, nil
	}
	page, err := searchOpen(ctx, c, operator.Filter{Key: key, Limit: maxCandidates}, os.Stderr)
	return page.Items, err
}

func searchOpen(ctx context.Context, c *operator.Client, f operator.Filter, progress io.Writer) (operator.Page[operator.Transaction], error) {
	return collect(f.Limit, f.Cursor, progress, func(limit int, cursor string) (operator.Page[operator.Transaction], error) {
		f.Limit, f.Cursor = limit, cursor
		return c.Transactions(ctx, f)
	})
}

// latestFinished returns the last finished transaction with a business key, and mentions earlier ones.
func latestFinished(ctx context.Context, c *operator.Client, key string) (operator.Details, error) {
	notOpen := fmt.Sprintf("no open transaction has the business key %.300q, and it is no XID (host:port:number)", key)
	page, err := searchHistory(ctx, c, operator.HistoryFilter{Key: key, Limit: maxCandidates}, os.Stderr)
	switch {
	case err != nil:
		return operator.Details{}, fmt.Errorf("%s; search the finished ones: %w", notOpen, err)
	case len(page.Items) == 0 || key == "":
		return operator.Details{}, fmt.Errorf("%s; no finished one was found either: %s; qiao tx list --search also searches names and the ends of keys",
			notOpen, strings.ReplaceAll(describeCoverage(&page.Coverage), "\n", "; "))
	case len(withoutAbandoned(page.Items)) > 1:
		fmt.Fprintln(os.Stderr, "Several finished transactions have this key; the latest is shown below.")
		printHistory(os.Stderr, &page, false)
		fmt.Fprintln(os.Stderr)
	}
	return c.Transaction(ctx, lastBegun(page.Items).XID)
}

// withoutAbandoned leaves out the starts of sagas that their engines have given up.
func withoutAbandoned(attempts []operator.Finished) []operator.Finished {
	return slices.DeleteFunc(slices.Clone(attempts), func(f operator.Finished) bool { return f.Abandoned() })
}

// lastBegun returns the latest attempt, and an abandoned start only if there is nothing else. An attempt whose begin got no
// answer may end after the latest, at its time-out.
func lastBegun(attempts []operator.Finished) operator.Finished {
	if started := withoutAbandoned(attempts); len(started) > 0 {
		attempts = started
	}
	return slices.MaxFunc(attempts, func(a, b operator.Finished) int { return a.Began.Compare(b.Began) })
}

// listTransactions prints the open transactions that f selects, and the finished ones if f may mean those.
func (a *apiFlags) listTransactions(ctx context.Context, f operator.Filter, out, notes io.Writer) (err error) {
	var all struct {
		operator.Page[operator.Transaction]
		Finished *operator.History `json:"finished,omitempty"`
	}
	if all.Page, err = searchOpen(ctx, a.Client, f, notes); err != nil {
		return err
	}
	if asked, ok := forHistory(&f); ok {
		if page, err := searchHistory(ctx, a.Client, asked, notes); err == nil {
			all.Finished = &page
		} else if !isGone(err) { // a server without the path
			fmt.Fprintf(notes, "finished transactions were not searched: %s\n", display.Escape(err.Error()))
		}
	}
	err = a.print(out, all, func(out io.Writer) { printTransactions(out, all.Page) })
	if all.Finished != nil && !a.asJSON {
		if f.Key == "" && f.Search == "" {
			out = notes // scripts take every XID in the output of --name for an open transaction's
		}
		fmt.Fprint(out, "\nFinished:\n")
		printHistory(out, all.Finished, false)
	}
	return err
}

// forHistory translates a search by key, name or outcome that has no condition for open transactions only.
func forHistory(f *operator.Filter) (_ operator.HistoryFilter, ok bool) {
	common := operator.Filter{
		Key: f.Key, Search: f.Search, Name: f.Name, Application: f.Application, Group: f.Group, Statuses: f.Statuses, Limit: f.Limit,
	}
	byOutcome := slices.ContainsFunc(f.Statuses, func(s string) bool {
		return slices.Contains([]string{"committed", "rollbacked", "timeoutrollbacked"}, strings.ToLower(s))
	})
	return operator.HistoryFilter{
		Key: f.Key, Search: f.Search, Name: f.Name, Application: f.Application, Group: f.Group, Statuses: f.Statuses, Limit: f.Limit,
	}, reflect.DeepEqual(f, &common) && (byOutcome || len(f.Statuses) == 0 && f.Key+f.Search+f.Name != "")
}
