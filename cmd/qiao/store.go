package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/move"
)

func newStoreCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "store",
		Short: "Back up, restore, verify and move a coordinator's data",
		Long: `store backs up, restores, verifies and moves a coordinator's data.

For backups, see docs/upgrading.md. To move to another store, see
docs/stores.md, "Moving what is live".`,
		Example: `  qiao store backup /backup/qiao-monday
  qiao store restore /backup/qiao-monday /var/lib/qiao
  qiao store verify /var/lib/qiao
  qiao store copy --from old.yaml --to new.yaml
  qiao store copy --from dir:/var/lib/qiao --to jdbc:mysql://db:3306/seata --to-user seata --to-password-file /etc/qiao/db
  qiao store import --from-java-file sessionStore/ --to dir:/var/lib/qiao`,
		SuggestionsMinimumDistance: 2,
		Args:                       rejectUnknownSubcommand,
		RunE:                       func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newStoreCopyCommand(), newStoreLendCommand(), newStoreImportCommand(),
		newStoreBackupCommand(), newStoreRestoreCommand(), newStoreVerifyCommand())
	return cmd
}

func newStoreCopyCommand() *cobra.Command {
	var from, to storeSpec
	var dryRun, asJSON bool
	cmd := &cobra.Command{
		Use:   "copy",
		Short: "Copy a coordinator's data from one store to another",
		Long: `copy copies a coordinator's data from one store into another, which may be of a
different kind. It copies:

  - unfinished transactions, with their branches, global locks and retry state
  - the outcomes of finished transactions, as long as they are retained
  - the mapping of transaction groups to clusters
  - accounts, access tokens and the audit record
  - the latest ID

It then compares both stores. No server starts on the destination until that is done.

Stop all servers of both stores first. The destination must have no transactions.
The source is not changed, but do not start a server on it once a server has run on
the destination. To resume an interrupted copy, run the same command again. If a
database or Redis does not respond, copy reports that and waits for up to 10 minutes.

To copy from or to a cluster, run this command on one node, with that node's
configuration file, and run qiao store lend on the other nodes.

Give each store as the configuration file of its server, or in one of these forms:
` + storeFormsHelp(),
		Example: `  # show what would be copied
  qiao store copy --from dir:/var/lib/qiao --dry-run

  # from the embedded log into a database, with the configuration of the new server
  qiao store copy --from dir:/var/lib/qiao --to /etc/qiao/new.yaml

  # from a database into another, without configuration files
  qiao store copy --from jdbc:mysql://old:3306/seata --from-user seata --from-password-file old.txt \
    --to jdbc:postgresql://new:5432/seata --to-user seata --to-password-file new.txt

  # from a single server into a cluster of three, whose other nodes run qiao store lend
  qiao store copy --from dir:/var/lib/qiao.old --to /etc/qiao/cluster.yaml

  # into a standalone Redis; for Sentinel or Redis Cluster, give a configuration file
  qiao store copy --from dir:/var/lib/qiao --to redis://redis:6379/0`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			err := from.parse("--from")
			if to.value != "" || !dryRun {
				err = errors.Join(err, to.parse("--to"))
			}
			if err != nil {
				return usageError{err}
			}
			m := storeCopier{sourceName: from.name(), to: &to, dryRun: dryRun, asJSON: asJSON, log: cmd.ErrOrStderr(), out: cmd.OutOrStdout()}
			return m.copyFrom(cmd.Context(), &from)
		},
	}
	from.addFlags(cmd.Flags(), "from", "the source store")
	to.addFlags(cmd.Flags(), "to", "the destination store")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only report what would be copied; the destination is not opened")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the result as one JSON object")
	return cmd
}

// storeCopier copies the contents of one store into another, and prints progress and the result. It implements both
// "qiao store copy" and "qiao store import".
type storeCopier struct {
	from storage.Movable
	// sourceName is the name of the source store.
	sourceName     string
	to             *storeSpec
	dryRun, asJSON bool
	log, out       io.Writer
	// importReport is included in the JSON result as "import", unless it is nil.
	importReport any
}

// copyReport is the result of a copy.
type copyReport struct {
	From string `json:"from"`
	To   string `json:"to,omitempty"`
	// Copied is false for a dry run.
	Copied bool `json:"copied"`
	move.Content
	Seconds float64 `json:"seconds"`
	Import  any     `json:"import,omitempty"`
}

// closeStore closes the source or destination store. It only logs a failure: the copied data is already durable, and an
// error would lead the operator to repeat a copy that is complete.
func (m *storeCopier) closeStore(store io.Closer) {
	if err := store.Close(); err != nil {
		fmt.Fprintf(m.log, "a store was not closed cleanly; its contents are intact for Qiao's servers: %v\n", err)
	}
}

// copyFrom opens the source store and copies its contents to the destination.
func (m *storeCopier) copyFrom(ctx context.Context, from *storeSpec) error {
	if !m.dryRun {
		if err := from.checkDistinct(m.to); err != nil {
			return usageError{err}
		}
	}
	store, err := from.openSource(ctx, m.log)
	if err != nil {
		return fmt.Errorf("--from: %w", err)
	}
	defer m.closeStore(store)
	m.from = store
	if err := m.run(ctx); err != nil {
		return err
	}
	if !m.dryRun {
		m.releaseNodes(store)
	}
	return nil
}

// releaseNodes notifies the nodes that run "qiao store lend" that the copy is done,
// so that they exit. That command opens the data of a cluster's other nodes for the
// duration of a copy. releaseNodes does nothing unless store belongs to a cluster.
func (m *storeCopier) releaseNodes(store storage.Movable) {
	if node, ok := store.(*copyNode); ok {
		if err := node.Return(); err != nil {
			fmt.Fprintf(m.log, "qiao store lend may not end by itself on every node; end it by hand there: %v\n", err)
		}
	}
}

// run copies m.from to the destination, or in a dry run only counts its contents. It then prints the report.
func (m *storeCopier) run(ctx context.Context) error {
	began := time.Now()
	report := copyReport{From: m.sourceName, Import: m.importReport}
	var err error
	if m.dryRun {
		progress := new(move.Progress)
		stop := reportProgress(m.log, progress.Step)
		report.Content, err = move.Look(ctx, m.from, began.UnixMilli(), progress)
		stop()
	} else {
		report.To = m.to.name()
		report.Copied = true
		report.Content, err = m.copy(ctx, began)
	}
	if err != nil {
		return err
	}
	report.Seconds = time.Since(began).Seconds()
	return report.write(m.out, m.asJSON)
}

// copy opens the destination store, copies m.from into it, and closes it.
func (m *storeCopier) copy(ctx context.Context, began time.Time) (move.Content, error) {
	to, err := m.to.open(ctx, m.log)
	if err != nil {
		return move.Content{}, fmt.Errorf("--to: %w", err)
	}
	defer m.closeStore(to)
	progress := new(move.Progress)
	stop := reportProgress(m.log, progress.Step)
	content, err := move.Copy(ctx, m.from, to, move.Options{Source: m.sourceName, Now: began.UnixMilli(), Progress: progress})
	stop() // stop before anything else writes to m.log
	if err != nil {
		return content, fmt.Errorf("copy %s to %s: %w", m.sourceName, m.to.name(), err)
	}
	m.releaseNodes(to)
	return content, nil
}

// progressPeriod is the interval between progress messages.
const progressPeriod = time.Second

// reportProgress calls step periodically and writes a progress line to log, until stop is called. After stop returns,
// nothing more is written.
func reportProgress(log io.Writer, step func() move.Step) (stop func()) {
	done := make(chan struct{})
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		tick := time.NewTicker(progressPeriod)
		defer tick.Stop()
		var stage string
		var stageBegan time.Time
		for {
			select {
			case <-done:
				return
			case now := <-tick.C:
				s := step()
				if s.Stage != stage {
					stage = s.Stage
					stageBegan = now.Add(-progressPeriod) // the stage began at some time since the previous tick
				}
				fmt.Fprintln(log, progressLine(s, now.Sub(stageBegan)))
			}
		}
	}()
	return func() {
		close(done)
		<-ended
	}
}

// progressLine formats the progress of a stage, with its rate and the estimated remaining time. elapsed is how long the
// stage has been running.
func progressLine(s move.Step, elapsed time.Duration) string {
	line := s.Stage
	switch {
	case s.Waits != "":
		return line + ": waiting, as " + s.Waits
	case s.Total == 0:
		return line
	}
	rate := float64(s.Done) / elapsed.Seconds()
	line += fmt.Sprintf(": %d of %d, %.0f/s", s.Done, s.Total, rate)
	if rate > 0 && s.Done < s.Total {
		secondsLeft := float64(s.Total-s.Done) / rate
		timeLeft := time.Duration(secondsLeft * float64(time.Second))
		line += fmt.Sprintf(", about %v left", timeLeft.Round(time.Second))
	}
	return line
}

func (r *copyReport) write(out io.Writer, asJSON bool) error {
	if asJSON {
		return json.NewEncoder(out).Encode(r)
	}
	var b strings.Builder
	if r.Copied {
		fmt.Fprintf(&b, "copied %s to %s and compared both, in %.1f s\n", r.From, r.To, r.Seconds)
	} else {
		fmt.Fprintf(&b, "%s holds:\n", r.From)
	}
	fmt.Fprintf(&b, "  transactions  %d\n", r.Transactions)
	for _, status := range sortedStatuses(r.Statuses) {
		fmt.Fprintf(&b, "    %-22s %d\n", status, r.Statuses[status])
	}
	fmt.Fprintf(&b, "  branches      %d\n  locked rows   %d\n  outcomes      %d\n  groups        %d\n  latest id     %d\n",
		r.Branches, r.Locks, r.Outcomes, r.Groups, r.LastID)
	_, err := io.WriteString(out, b.String())
	return err
}

func sortedStatuses(statuses map[string]int64) []string {
	names := make([]string, 0, len(statuses))
	for name := range statuses {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// quietLogger returns a logger for stores that writes only warnings and errors, to standard error.
func quietLogger() *slog.Logger {
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
}
