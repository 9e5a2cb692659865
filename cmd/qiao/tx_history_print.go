package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/server/operator"
)

// printHistory prints a table of finished transactions, followed by the period that the history covers.
func printHistory(out io.Writer, page *operator.History, withWarnings bool) {
	var table strings.Builder
	columns := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	if len(page.Items) > 0 {
		fmt.Fprintln(columns, "XID\tOUTCOME\tENDED\tTOOK\tSERVICES\tNAME\tKEY")
	} else if !page.Coverage.Off {
		fmt.Fprintln(columns, "no finished transaction matches")
	}
	for i := range page.Items {
		f := &page.Items[i]
		fmt.Fprintf(columns, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", display.Escape(f.XID), outcomeText(f.Status, f.Uncertain),
			localTime(f.Ended), max(f.Ended.Sub(f.Began), 0), tableCell(strings.Join(f.Services, ",")), tableCell(f.Name), tableCell(f.Key))
	}
	_ = columns.Flush() // writing to a strings.Builder cannot fail

	// The causes are inserted afterwards, because a line without tabs would restart the alignment of the columns.
	for i, row := range slices.Collect(strings.Lines(table.String())) {
		fmt.Fprint(out, row)
		if i > 0 { // row 0 is the header
			printCauses(out, &page.Items[i-1], withWarnings)
		}
	}

	if page.Next != "" {
		fmt.Fprintf(out, "there are more: qiao tx history with the same conditions and --cursor '%s'\n", display.Escape(page.Next))
	}
	fmt.Fprintln(out, describeCoverage(&page.Coverage))
}

// printCauses prints the indented lines below a transaction's row: the cause of its
// rollback and, if withWarnings is set, its hazards, which are signs that the
// transaction may not be atomic.
func printCauses(out io.Writer, f *operator.Finished, withWarnings bool) {
	const width = 400
	if f.Cause != "" {
		fmt.Fprintf(out, "    %s\n", display.Escape(clip.EllipsisRunes(f.Cause, width)))
	}
	if withWarnings && f.Timeline != nil {
		for _, h := range f.Timeline.Hazards {
			fmt.Fprintf(out, "    warning %s: %s\n", display.Escape(h.Kind), display.Escape(clip.EllipsisRunes(h.Cause, width)))
		}
	}
}

// describeCoverage formats the time range that the history covers, and any gaps in that range.
func describeCoverage(c *operator.Coverage) string {
	if c.Off {
		return "this server keeps no history of finished transactions: see its setting history.enabled"
	}
	text := "the history reaches back to " + localTime(c.CommittedSince)
	if !c.FailedSince.Equal(c.CommittedSince) {
		text += ", for failures to " + localTime(c.FailedSince)
	}
	for _, g := range c.Gaps {
		text += fmt.Sprintf("\ngap: transactions that ended from %s to %s may be missing (%s)",
			localTime(g.From), localTime(g.To), display.Escape(string(g.Cause)))
	}
	return text
}

// zonedTimeLayout is the layout of times in tables. It has no space before the zone, because scripts that split lines at
// spaces would see an extra column.
const zonedTimeLayout = time.DateTime + "-07:00"

func localTime(at time.Time) string { return at.Local().Format(zonedTimeLayout) }

// displayName formats a transaction's name for display. It replaces the protocol's prefix for sagas, so "$Saga_order"
// becomes "saga order".
func displayName(name string) string {
	if machine, ok := strings.CutPrefix(name, "$Saga_"); ok {
		name = "saga " + machine
	}
	return display.OrDash(name)
}

// outcomeText returns the status for display, or a note that the outcome is unknown because the store was restored.
func outcomeText(status string, uncertain bool) string {
	if uncertain {
		return "Unknown after a restore"
	}
	return display.Escape(status)
}

// printFinished prints the details that the history has recorded about a finished transaction.
func printFinished(out io.Writer, d *operator.Details) {
	if d.Ended.IsZero() {
		fmt.Fprint(out, "\tonly its outcome is available: `qiao tx history` says how far back the history reaches, and its gaps\n")
		return
	}
	if d.Cause == "" && strings.HasSuffix(d.Status, "Rollbacked") {
		fmt.Fprintf(out, "cause\tnone was reported: see the log of %s\n", display.OrDash(d.Application))
	}
	if operator.IsAbandoned(d.Name, d.Status, d.Cause) {
		fmt.Fprint(out, "\tno step ran. If this start repeated a business key, the saga with that key is another transaction, which may be older than the history\n")
	}
	fmt.Fprintf(out, "name\t%s, begun by %s (group %s)\n", displayName(d.Name), display.OrDash(d.Application), display.OrDash(d.Group))
	fmt.Fprintf(out, "services\t%s\n", display.OrDash(strings.Join(d.Services, ", ")))
	fmt.Fprintf(out, "began\t%s\nended\t%s, after %s\n", localTime(d.Began), localTime(d.Ended), max(d.Ended.Sub(d.Began), 0))
	printTimeline(out, d)
}
