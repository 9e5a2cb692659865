package load

import (
	"fmt"
	"io"
	"time"
)

// Report holds the results of a run. The figures from the server's metrics are nil if the target does not publish them.
type Report struct {
	Mode        Mode `json:"mode"`
	Branches    int  `json:"branches"`
	Concurrency int  `json:"concurrency"`
	Connections int  `json:"connections"`
	// Committed is the number of committed transactions, and TxPerS is that number per second.
	Committed uint64  `json:"committed_total"`
	TxPerS    float64 `json:"tx_per_s"`
	// P50MS and P99MS are latency percentiles of committed transactions, from the begin to the response to the commit.
	P50MS float64 `json:"p50_ms"`
	P99MS float64 `json:"p99_ms"`
	// Errors is the number of failed requests. Lock conflicts are not errors, and are counted in Conflicts.
	Errors    uint64 `json:"errors"`
	Conflicts uint64 `json:"conflicts"`
	// Refused is the part of Errors in which the server refused to begin a transaction, as it does under overload.
	Refused uint64 `json:"refused"`
	// FirstError is the message of the first error.
	FirstError string `json:"first_error,omitempty"`
	// Registered is the number of registered branches, and Callbacks the number of phase-two requests received for
	// them.
	Registered uint64 `json:"registered_total"`
	Callbacks  uint64 `json:"callbacks_total"`
	// DrainS is the number of seconds for which phase-two requests kept arriving after the response to the last commit.
	DrainS float64 `json:"drain_s"`
	// The next three figures come from the server's metrics. A batch is one atomic
	// change of a transaction in the server's store.
	BatchesPerTx         *float64 `json:"batches_per_tx"`
	ServerCPUSPer1000Tx  *float64 `json:"server_cpu_s_per_1000tx"`
	ServerRSSMB          *float64 `json:"server_rss_mb"`
	serverFiguresMissing error
}

// ServerFiguresMissing returns the error that prevented reading the server's metrics, or nil if the report has them.
func (r *Report) ServerFiguresMissing() error { return r.serverFiguresMissing }

func (r *Report) setServerFigures(before, after serverFigures) {
	r.ServerRSSMB = new(after.rssBytes / (1 << 20))
	if r.Committed > 0 {
		r.BatchesPerTx = new((after.batches - before.batches) / float64(r.Committed))
		r.ServerCPUSPer1000Tx = new((after.cpuSeconds - before.cpuSeconds) / float64(r.Committed) * 1000)
	}
}

// WriteTo writes the report in a human-readable form.
func (r *Report) WriteTo(w io.Writer) (int64, error) {
	figure := func(p *float64, format string) string {
		if p == nil {
			return "not known"
		}
		return fmt.Sprintf(format, *p)
	}
	firstError := ""
	if r.FirstError != "" {
		firstError = "\n  the first error: " + r.FirstError
	}
	n, err := fmt.Fprintf(w, `
mode %s, %d branches, %d callers on %d connections
  %.0f tx/s, p50 %.2f ms, p99 %.2f ms
  %d committed, %d lock conflicts, %d errors, %d of them transactions that the server did not begin%s
  %d branches registered, %d phase-two requests, drained in %.2f s
  server: %s batches per transaction, %s CPU s per 1,000 transactions, %s MB resident
`,
		r.Mode, r.Branches, r.Concurrency, r.Connections,
		r.TxPerS, r.P50MS, r.P99MS,
		r.Committed, r.Conflicts, r.Errors, r.Refused, firstError,
		r.Registered, r.Callbacks, r.DrainS,
		figure(r.BatchesPerTx, "%.2f"), figure(r.ServerCPUSPer1000Tx, "%.4f"), figure(r.ServerRSSMB, "%.0f"))
	return int64(n), err
}

// Progress is a snapshot of a run in progress.
type Progress struct {
	Elapsed   time.Duration
	Committed uint64
	// Rate is the number of commits per second since the previous Progress.
	Rate float64
	// P50MS and P99MS are latency percentiles of the transactions that committed since the previous Progress.
	P50MS, P99MS float64
	// Refused is the number of refused begins per second since the previous Progress.
	Refused   float64
	Conflicts uint64
	Errors    uint64
	// Backlog is the number of branches of decided transactions that have not yet received their phase-two request.
	Backlog int64
	// Draining is true once the load has ended and the run only waits for phase two.
	Draining bool
}

// String formats the progress as one line.
func (p Progress) String() string {
	activity := fmt.Sprintf("%.0f tx/s, p50 %.1f ms, p99 %.1f ms, %.0f refused/s", p.Rate, p.P50MS, p.P99MS, p.Refused)
	if p.Draining {
		activity = "draining"
	}
	return fmt.Sprintf("%4.0f s  %s, %d committed, %d conflicts, %d errors, phase-two backlog %d",
		p.Elapsed.Seconds(), activity, p.Committed, p.Conflicts, p.Errors, p.Backlog)
}
