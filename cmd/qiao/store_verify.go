package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/server/backup"
	"github.com/qiao-tx/qiao/storage/memory"
	"github.com/qiao-tx/qiao/storage/move"
	"github.com/qiao-tx/qiao/storage/replica"
)

func newStoreVerifyCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "verify DIR|FILE",
		Short: "Check a backup, or the data directory of a stopped server, for damage",
		Long: `verify reads a whole backup or data directory, as a server does when it starts, and
changes nothing. No server may have the directory open. verify needs as much memory as
the server.

If the data is whole, verify prints a summary of it. Otherwise it reports the damage,
the data that is lost, and how to recover.

Exit codes: 0 intact, 1 damaged or unreadable, 2 invalid command line.`,
		Example: `  qiao store verify /var/lib/qiao
  qiao store verify /backup/qiao-monday --json`,
		Args: exactArguments("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			report, err := verifyPath(cmd.Context(), args[0], cmd.ErrOrStderr())
			if report == nil {
				return err
			}
			if asJSON {
				return errors.Join(err, json.NewEncoder(cmd.OutOrStdout()).Encode(report))
			}
			return errors.Join(err, report.write(cmd.OutOrStdout()))
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the result as one JSON object")
	return cmd
}

// verifyReport is the result of "qiao store verify".
type verifyReport struct {
	Path string `json:"path"`
	// Whole is false if damage was found. The other fields then describe the part that is still readable.
	Whole  bool   `json:"whole"`
	Format string `json:"format"`
	// Node is the node's name, if the directory belongs to a cluster.
	Node string `json:"node,omitempty"`
	// At is the time of the last write to the log, or the time when the backup was taken.
	At time.Time `json:"at,omitzero"`
	// LastEntry is the index of the last log entry.
	LastEntry uint64 `json:"lastEntry,omitempty"`
	// Interrupted is the size in bytes of a final write that a crash interrupted. That write was never acknowledged to
	// a client.
	Interrupted int64 `json:"interruptedBytes,omitempty"`
	move.Content
	Damage *damageReport `json:"damage,omitempty"`
}

// damageReport describes the damage in a data directory, the data that is lost, and how to recover.
type damageReport struct {
	What   string `json:"what"`
	Lost   string `json:"lost"`
	Remedy string `json:"remedy"`
}

func (d *damageReport) text() string {
	return fmt.Sprintf("damaged: %s\nlost: %s\nwhat to do: %s", d.What, d.Lost, d.Remedy)
}

var errDirectoryDamaged = errors.New("the directory is damaged")

// verifyPath checks the data directory or backup file at path. For a damaged directory, it returns both a report and an
// error. After any other error, the report is nil.
func verifyPath(ctx context.Context, path string, log io.Writer) (*verifyReport, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		return verifyBackup(ctx, path, log)
	}
	found, err := readDirectory(ctx, path, log)
	if err != nil && !errors.Is(err, replica.ErrDamaged) {
		return nil, err
	}

	damaged := err != nil
	r := &verifyReport{
		Path:        path,
		Whole:       !damaged,
		Format:      found.Format,
		Node:        found.Identity.Node,
		At:          found.LastAt,
		LastEntry:   found.Last,
		Interrupted: found.Torn,
	}
	if damaged {
		r.Damage = newDamageReport(found, err)
	}
	if err := r.countContent(ctx, found.State); err != nil {
		return nil, err
	}
	if damaged {
		return r, fmt.Errorf("%s: %w", path, errDirectoryDamaged)
	}
	return r, nil
}

func verifyBackup(ctx context.Context, path string, log io.Writer) (*verifyReport, error) {
	var p readProgress
	stop := reportProgress(log, p.step)
	head, store, err := backup.Read(path, p.set)
	stop()
	if err != nil {
		return nil, err
	}
	r := &verifyReport{Path: path, Whole: true, Format: "backup of " + head.Source, At: head.At}
	if err := r.countContent(ctx, store); err != nil {
		return nil, err
	}
	return r, nil
}

// countContent counts the contents of store into r.Content.
func (r *verifyReport) countContent(ctx context.Context, store *memory.Store) (err error) {
	r.Content, err = move.Look(ctx, store, time.Now().UnixMilli(), new(move.Progress))
	return err
}

// newDamageReport builds the report for a directory that could be read only in part. err is the error that stopped the read.
func newDamageReport(found *replica.Found, err error) *damageReport {
	d := &damageReport{What: err.Error()}
	last := found.LastAt.UTC().Format(time.RFC3339)
	// found.Last is the last log entry that could be read before the damage.
	// found.LostTo is the last intact entry after the damage, or 0 if there is none.
	// found.Complete means that the whole log was read, so the damage is elsewhere.
	switch {
	case found.Complete:
		d.Lost = "no transaction; but no server starts on the directory"
	case found.Last == 0:
		d.Lost = "all transactions"
	case found.LostTo > 0:
		d.Lost = fmt.Sprintf("all steps from log entry %d on, after %s; the last one found is entry %d of %s",
			found.Last+1, last, found.LostTo, found.LostAt.UTC().Format(time.RFC3339))
	default:
		d.Lost = fmt.Sprintf("all steps from log entry %d on, after %s", found.Last+1, last)
	}
	switch {
	case found.Identity.Node != "":
		d.Remedy = "start this node with an empty directory while the others run: they replicate the log to it. Do not restore a copy, which lacks what the node has acknowledged since"
	case found.Last == 0:
		d.Remedy = "restore the latest backup (qiao store restore)"
	default:
		d.Remedy = "take what can be read, with qiao store backup --data DIR --damaged FILE, or a backup that is later; " +
			"and restore it into an empty directory (qiao store restore)"
	}
	return d
}

func (r *verifyReport) write(out io.Writer) error {
	var b strings.Builder
	if r.Damage != nil {
		fmt.Fprintf(&b, "%s is damaged\n  %s\nwhat can be read:\n", r.Path, strings.ReplaceAll(r.Damage.text(), "\n", "\n  "))
	} else {
		fmt.Fprintf(&b, "%s is whole\n", r.Path)
	}
	fmt.Fprintf(&b, "  format        %s\n", r.Format)
	if r.Node != "" {
		fmt.Fprintf(&b, "  node          %s, which may lack the latest steps of its cluster\n", r.Node)
	}
	if !r.At.IsZero() {
		fmt.Fprintf(&b, "  as of         %s\n", r.At.UTC().Format(time.RFC3339))
	}
	if r.Interrupted > 0 {
		fmt.Fprintf(&b, "  interrupted   the last %d bytes, by a crash: nobody got an answer to them, and the next start removes them\n", r.Interrupted)
	}
	fmt.Fprintf(&b, "  unfinished    %d transactions\n", r.Transactions)
	for _, status := range sortedStatuses(r.Statuses) {
		fmt.Fprintf(&b, "    %-22s %d\n", status, r.Statuses[status])
	}
	fmt.Fprintf(&b, "  branches      %d\n  locked rows   %d\n  finished      %d transactions whose outcome is still known\n  latest id     %d\n",
		r.Branches, r.Locks, r.Outcomes, r.LastID)
	_, err := io.WriteString(out, b.String())
	return err
}
