package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/internal/duration"
	"github.com/qiao-tx/qiao/server/operator"
)

func newHistoryCommand() *cobra.Command {
	var a apiFlags
	var f operator.HistoryFilter
	cmd := &cobra.Command{
		Use:   "history",
		Short: "Search the finished transactions",
		Long: `history lists finished transactions, newest first, and says how far back the history
reaches. A transaction must match all the filters that you give. See docs/operating.md.`,
		Example: `  qiao tx history --key order-4711
  qiao tx history --failed --service stock-service --since 2h
  qiao tx history --warning damage --since 7d
  qiao tx history --cause 'sold out' --since 2026-01-31 --until 2026-02-01 --json`,
	}
	addHistoryFlags(cmd.Flags(), &f)
	cmd.Flags().IntVar(&f.Limit, "limit", 50, "maximum number of results")
	cmd.Flags().StringVar(&f.Cursor, "cursor", "", "continue from this cursor, which the previous page printed")
	return apiCommand(&a, cmd, func(ctx context.Context, out io.Writer, _ []string) error {
		page, err := searchHistory(ctx, a.Client, f, cmd.ErrOrStderr())
		if err != nil {
			return err
		}
		if !a.asJSON && (f.Key != "" || f.Search != "") {
			printOpenMatchHint(ctx, a.Client, f, cmd.ErrOrStderr())
		}
		return a.print(out, page, func(out io.Writer) { printHistory(out, &page, f.Warning != "") })
	})
}

// printOpenMatchHint prints a hint if an open transaction also matches a history search. It gives up silently after a second,
// because the history must stay readable while the cluster has no leader.
func printOpenMatchHint(ctx context.Context, c *operator.Client, f operator.HistoryFilter, out io.Writer) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	open, err := c.Transactions(ctx, operator.Filter{Key: f.Key, Search: f.Search, Name: f.Name, Application: f.Application, Group: f.Group, Limit: 1})
	if err == nil && len(open.Items) > 0 {
		fmt.Fprintf(out, "a matching transaction is still open: see `qiao tx show %s`, or `qiao tx list` for all\n", display.Escape(open.Items[0].XID))
	}
}

func newExportCommand() *cobra.Command {
	var a apiFlags
	f := operator.HistoryFilter{Limit: operator.MaxPage}
	cmd := &cobra.Command{
		Use:   "export",
		Short: "Export the finished transactions as JSON lines",
		Long: `export writes one line of JSON for each finished transaction, newest first. Use it to
keep the history for longer than the server does. It reports its progress, and any gaps
in the history, on standard error.`,
		Example: `  qiao tx export --since 2026-01-31 --until 2026-02-01 > 2026-01-31.jsonl`,
	}
	addHistoryFlags(cmd.Flags(), &f)
	return apiCommand(&a, cmd, func(ctx context.Context, out io.Writer, _ []string) error {
		return exportHistory(ctx, a.Client, f, out, cmd.ErrOrStderr())
	})
}

func addHistoryFlags(flags *pflag.FlagSet, f *operator.HistoryFilter) {
	flags.StringVar(&f.Key, "key", "", "only transactions with this business `key`")
	flags.StringVar(&f.Name, "name", "", "only transactions with this `name`")
	flags.StringVar(&f.Search, "search", "", "only transactions with this `text` at the end of their business key or in their name")
	flags.StringVar(&f.XID, "xid", "", "only the transaction with this `XID`")
	flags.StringVar(&f.Application, "application", "", "only transactions begun by this `application`")
	flags.StringVar(&f.Group, "group", "", "only transactions of this transaction `group`")
	flags.StringVar(&f.Service, "service", "", "only transactions in which this `application` took part")
	flags.StringVar(&f.Resource, "resource", "", "only transactions with a branch on the resource with this `id`, or whose resources are unknown")
	flags.StringSliceVar(&f.Statuses, "status", nil, "only transactions with one of these `outcomes`: Committed, Rollbacked, TimeoutRollbacked")
	flags.BoolVar(&f.Failed, "failed", false, "only transactions that were not committed")
	flags.StringVar(&f.Cause, "cause", "", "only transactions with this `text` in the cause of their rollback")
	flags.StringVar(&f.Warning, "warning", "", "only transactions with a hazard of this `kind`, such as orphan-branch; any for all kinds, damage for all but harmless refusals and unverified calls")
	flags.Func("since", "only transactions that ended at this `time` or later: "+timeForms, timeSetter(&f.Since))
	flags.Func("until", "only transactions that ended before this `time`", timeSetter(&f.Until))
	flags.Func("began-before", "only transactions that began before this `time`", timeSetter(&f.BeganBefore))
}

const timeForms = "an age such as 90m or 7d, a local time such as 2026-01-31 or '2026-01-31 14:00', or RFC 3339"

// timeSetter returns a function that parses a time in one of the timeForms, and stores it in *target.
func timeSetter(target *time.Time) func(string) error {
	return func(text string) (err error) {
		if number, inDays := strings.CutSuffix(text, "d"); inDays {
			if days, err := strconv.ParseUint(number, 10, 16); err == nil {
				*target = time.Now().AddDate(0, 0, -int(days))
				return nil
			}
		}
		if age, ok := duration.Parse(text); ok && age >= 0 {
			*target = time.Now().Add(-age)
			return nil
		}
		for _, layout := range []string{time.RFC3339, zonedTimeLayout, time.DateTime, "2006-01-02 15:04", time.DateOnly} {
			*target, err = time.ParseInLocation(layout, text, time.Local)
			if err == nil {
				return nil
			}
		}
		return errors.New("want " + timeForms)
	}
}

// searchHistory requests pages of finished transactions until it has f.Limit matches or there are no more pages.
func searchHistory(ctx context.Context, c *operator.Client, f operator.HistoryFilter, progress io.Writer) (operator.History, error) {
	var coverage operator.Coverage
	all, err := collectPages(f.Limit, f.Cursor, progress, func(limit int, cursor string) (operator.Page[operator.Finished], error) {
		f.Limit = limit
		f.Cursor = cursor
		page, err := c.History(ctx, f)
		updateCoverage(&coverage, page.Coverage)
		return operator.Page[operator.Finished]{Items: page.Items, Next: page.Next}, err
	})
	return operator.History{Items: all.Items, Next: all.Next, Coverage: coverage}, err
}

// updateCoverage replaces *coverage with the coverage of the latest page, but keeps
// the gaps that earlier pages reported. The coverage says how far back the history
// goes, and a gap is a period from which transactions may be missing. A gap caused
// by damage is reported only with the page that encounters it.
func updateCoverage(coverage *operator.Coverage, latest operator.Coverage) {
	for _, g := range coverage.Gaps {
		if !slices.ContainsFunc(latest.Gaps, func(other operator.Gap) bool { return other.From.Equal(g.From) }) {
			latest.Gaps = append(latest.Gaps, g)
		}
	}
	*coverage = latest
}

// exportHistory writes every matching finished transaction to out as a line of JSON, one page at a time.
func exportHistory(ctx context.Context, c *operator.Client, f operator.HistoryFilter, out, progress io.Writer) error {
	buffered := bufio.NewWriter(out)
	var coverage operator.Coverage
	count := 0
	lastProgressAt := time.Now()
	incomplete := func(err error) error {
		return fmt.Errorf("the export is incomplete after %d transactions: %w", count, err)
	}
	for {
		page, err := c.History(ctx, f)
		updateCoverage(&coverage, page.Coverage)
		if coverage.Off {
			return errors.New(describeCoverage(&coverage))
		}
		if err != nil {
			return incomplete(err)
		}

		for i := range page.Items {
			if err := display.JSON(buffered, &page.Items[i]); err != nil {
				return incomplete(err)
			}
		}
		if err := buffered.Flush(); err != nil {
			return incomplete(err)
		}

		count += len(page.Items)
		f.Cursor = page.Next
		if page.Next == "" {
			fmt.Fprintf(progress, "exported: %d\n%s\n", count, describeCoverage(&coverage))
			return nil
		}
		if time.Since(lastProgressAt) > 2*time.Second {
			lastProgressAt = time.Now()
			fmt.Fprintf(progress, "exported so far: %d\n", count)
		}
	}
}
