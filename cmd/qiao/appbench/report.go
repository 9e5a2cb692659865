package appbench

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Report is the outcome of Run.
type Report struct {
	Results []Result `json:"results"`
	// Skipped names the modes that the database does not support, with the reason.
	Skipped []string `json:"skipped,omitempty"`
}

// Result is the measurement of one workload in one mode, such as AT or XA. An order
// is a simulated customer order, and runs as one global transaction. Figures that
// could not be measured are nil.
type Result struct {
	Workload string `json:"workload"`
	Mode     string `json:"mode"`
	Callers  int    `json:"callers"`
	// Rate is the number of committed orders per second, and Ratio is Rate divided by the first mode's Rate. P50 and
	// P99 are latency percentiles of the committed orders.
	Rate  float64  `json:"orders_per_s"`
	Ratio *float64 `json:"ratio"`
	P50   *float64 `json:"p50_ms"`
	P99   *float64 `json:"p99_ms"`
	// CPU and Allocations are this process's CPU time and heap allocations per order. Like the costs below, they are
	// averages over all orders after the warm-up, and include phase two.
	CPU         *float64 `json:"cpu_ms_per_order"`
	Allocations *float64 `json:"allocations_per_order"`
	// DatabaseCPU is the CPU time of all processes of the database server. It is measured only if the server runs on
	// this machine. DatabaseRatio is DatabaseCPU divided by the first mode's DatabaseCPU.
	DatabaseCPU   *float64 `json:"database_cpu_ms_per_order"`
	DatabaseRatio *float64 `json:"database_cpu_ratio"`
	// Statements, Prepares and Bytes measure the traffic from the service to the database server, over all connections.
	Statements *float64 `json:"statements_per_order"`
	Prepares   *float64 `json:"prepares_per_order"`
	Bytes      *float64 `json:"bytes_per_order"`
	// Trips are counted only with Options.Network.
	Trips Trips `json:"round_trips,omitzero"`

	// These count the orders by outcome. A declined order is rolled back on purpose,
	// and a failed order has met an error.
	Committed int       `json:"committed"`
	Declined  int       `json:"declined"`
	Failed    int       `json:"failed"`
	Failures  []Failure `json:"failures,omitempty"`

	// Balanced is true if the databases changed by exactly the total of the committed orders. Otherwise Discrepancies
	// describes the differences.
	Balanced      bool     `json:"balanced"`
	Discrepancies []string `json:"discrepancies,omitempty"`
	UndoLeft      int64    `json:"undo_records_left"`

	// baseline is true for a mode without a coordinator, which cannot roll back.
	baseline bool
}

// compareWith sets the ratios of r relative to reference.
func (r *Result) compareWith(reference Result) {
	if reference.Rate > 0 {
		r.Ratio = new(r.Rate / reference.Rate)
	}
	if r.DatabaseCPU != nil && reference.DatabaseCPU != nil {
		r.DatabaseRatio = new(*r.DatabaseCPU / *reference.DatabaseCPU)
	}
}

// Failure counts the orders that failed for one cause.
type Failure struct {
	Cause   string `json:"cause"`
	Count   int    `json:"count"`
	Example string `json:"example"`
}

func (f *Failure) Error() string { return f.Example }

func (r *Report) skip(note string) {
	if !slices.Contains(r.Skipped, note) {
		r.Skipped = append(r.Skipped, note)
	}
}

// Err returns an error if the books do not balance in some mode, that is, if a
// result is not Balanced. Baseline modes are exempt, because they cannot roll back.
func (r Report) Err() error {
	for _, result := range r.Results {
		if !result.Balanced && !result.baseline {
			return fmt.Errorf("the books do not balance after %s, %s: %s", result.Workload, result.Mode, result.Discrepancies[0])
		}
	}
	return nil
}

// Markdown formats the report as a Markdown table, followed by a list of failures and other problems. The columns are
// padded, so that the table is also readable in a terminal.
func (r Report) Markdown() string {
	rows := [][]string{{
		"workload", "mode",
		"orders/s", "ratio", "p50 ms", "p99 ms",
		"CPU ms", "allocs", "DB CPU ms", "DB ratio",
		"statements", "prepares", "bytes",
		"trips", "holding row", "first order", "hot commit", "hot decline",
		"committed", "declined", "failed", "books",
	}}
	var notes strings.Builder
	for _, result := range r.Results {
		note := func(text string) { fmt.Fprintf(&notes, "- %s, %s: %s\n", result.Workload, result.Mode, text) }
		for _, f := range result.Failures {
			note(fmt.Sprintf("%d × %s, such as: %.300s", f.Count, f.Cause, strings.Join(strings.Fields(f.Example), " ")))
		}
		books := "balance"
		for _, text := range result.Discrepancies {
			books = "WRONG"
			note(text)
		}
		if result.UndoLeft > 0 {
			note(fmt.Sprintf("%d undo records were left", result.UndoLeft))
		}
		rows = append(rows, []string{
			result.Workload, result.Mode,
			formatFigure(&result.Rate, 0), formatFigure(result.Ratio, 2), formatFigure(result.P50, 1), formatFigure(result.P99, 1),
			formatFigure(result.CPU, 2), formatFigure(result.Allocations, 0), formatFigure(result.DatabaseCPU, 2), formatFigure(result.DatabaseRatio, 2),
			formatFigure(result.Statements, 1), formatFigure(result.Prepares, 1), formatFigure(result.Bytes, 0),
			formatCount(result.Trips.Order), formatCount(result.Trips.Holding), formatCount(result.Trips.First), formatCount(result.Trips.HotCommitted), formatCount(result.Trips.HotDeclined),
			strconv.Itoa(result.Committed), strconv.Itoa(result.Declined), strconv.Itoa(result.Failed), books,
		})
	}
	for _, text := range r.Skipped {
		fmt.Fprintf(&notes, "- skipped %s\n", text)
	}
	return strings.TrimSpace(markdownTable(rows)+"\n"+notes.String()) + "\n"
}

// formatFigure formats a table cell. The cell is empty if the value was not measured.
func formatFigure(value *float64, decimals int) string {
	if value == nil {
		return ""
	}
	return strconv.FormatFloat(*value, 'f', decimals, 64)
}

// formatCount formats a table cell. The cell is empty if n is 0.
func formatCount(n int) string {
	if n == 0 {
		return ""
	}
	return strconv.Itoa(n)
}

// markdownTable formats rows as a table whose headings are the first row. The first two columns are left-aligned and
// the rest are right-aligned. Columns without any values are omitted.
func markdownTable(rows [][]string) string {
	lines := make([]string, len(rows))
	var rule string
	for column, heading := range rows[0] {
		width := 0
		for _, row := range rows[1:] {
			width = max(width, len(row[column]))
		}
		if width == 0 {
			continue
		}
		width = max(width, len(heading))
		format := "| %*s "
		ruleEnd := ":" // in Markdown, a colon at the end of the rule aligns the column to the right
		if column < 2 {
			format = "| %-*s "
			ruleEnd = "-"
		}
		rule += "|" + strings.Repeat("-", width+1) + ruleEnd
		for i, row := range rows {
			lines[i] += fmt.Sprintf(format, width, row[column])
		}
	}
	if rule == "" {
		return ""
	}
	return strings.Join(slices.Insert(lines, 1, rule), "|\n") + "|\n"
}
