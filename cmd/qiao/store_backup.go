package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/internal/build"
	"github.com/qiao-tx/qiao/server/backup"
	"github.com/qiao-tx/qiao/storage/disk"
	"github.com/qiao-tx/qiao/storage/move"
	"github.com/qiao-tx/qiao/storage/replica"
)

func newStoreBackupCommand() *cobra.Command {
	var a apiFlags
	var dataDir string
	var allowDamaged bool
	cmd := apiCommand(&a, &cobra.Command{
		Use:   "backup FILE",
		Short: "Back up the store of a running server, or a data directory, into one file",
		Long: `backup writes all of a server's data into one file with a checksum: the open
transactions with their branches and global locks, the outcomes of finished
transactions, and the audit record. The server keeps serving meanwhile. In a cluster,
you can back up from any node. If the server has no accounts, run backup on the
server's own machine.

With --data, backup reads the data directory of a stopped server instead, and does not
change it.

If the server stores its transactions in a database or in Redis, use the backup tools
of that database or of Redis.`,
		Example: `  qiao store backup /backup/qiao-$(date +%F)
  qiao store backup --data /var/lib/qiao /backup/qiao-before-the-move`,
		Annotations: map[string]string{lowPriorityAnnotation: "a server may run on the same machine"},
		Args:        exactArguments("FILE"),
	}, func(ctx context.Context, out io.Writer, args []string) error {
		began := time.Now()
		write := func(w io.Writer) error { return a.Backup(ctx, w) }
		if dataDir != "" {
			write = func(w io.Writer) error { return backupDirectory(ctx, w, dataDir, allowDamaged) }
		}
		report := backupReport{File: args[0]}
		var err error
		report.Head, report.Bytes, err = writeBackup(args[0], write)
		if err != nil {
			return err
		}
		report.Seconds = time.Since(began).Seconds()
		return a.print(out, report, func(out io.Writer) {
			fmt.Fprintf(out, "%s has the transactions of %s as of %s: %d bytes, in %.1f s\n",
				report.File, report.Source, report.At.UTC().Format(time.RFC3339), report.Bytes, report.Seconds)
		})
	})
	cmd.Flags().StringVar(&dataDir, "data", "", "back up this data `directory`, which no server may have open")
	cmd.Flags().BoolVar(&allowDamaged, "damaged", false, "with --data: if the directory is damaged, back up what can be read")
	return cmd
}

// backupReport is the result of a backup.
type backupReport struct {
	File string `json:"file"`
	backup.Head
	Bytes   int64   `json:"bytes"`
	Seconds float64 `json:"seconds"`
}

// writeBackup creates the backup file at path, with the content that write produces. It writes a temporary file,
// verifies it and then renames it, so path never holds a partial backup. It fails if path already exists.
func writeBackup(path string, write func(io.Writer) error) (head backup.Head, size int64, err error) {
	if err := checkNotExists(path); err != nil {
		return head, 0, err
	}
	// The temporary name is unique, because a concurrent backup may use the same path.
	file, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.part")
	if err != nil {
		return head, 0, err
	}
	tempPath := file.Name()
	defer func() {
		if err != nil {
			err = errors.Join(err, os.Remove(tempPath))
		}
	}()

	// The file is synced and closed even if write fails.
	if err := errors.Join(write(disk.Paced(file)), file.Sync(), file.Close()); err != nil {
		return head, 0, err
	}
	head, err = backup.Check(tempPath, nil /* progress */)
	if err != nil {
		return head, 0, err
	}
	info, err := os.Stat(tempPath)
	if err != nil {
		return head, 0, err
	}
	if err := checkNotExists(path); err != nil { // a concurrent backup may have finished first
		return head, 0, err
	}
	if err := os.Rename(tempPath, path); err != nil {
		return head, 0, err
	}
	return head, info.Size(), disk.SyncNames(filepath.Dir(path))
}

// checkNotExists returns a usage error if a file already exists at path.
func checkNotExists(path string) error {
	if _, err := os.Lstat(path); err == nil {
		return usageError{fmt.Errorf("%s exists already; choose another name", path)}
	}
	return nil
}

// backupDirectory writes a backup of the data directory dir to w. No server may have the directory open. If the
// directory is damaged, it fails, unless allowDamaged is true: then it backs up the readable part.
func backupDirectory(ctx context.Context, w io.Writer, dir string, allowDamaged bool) error {
	found, err := readDirectory(ctx, dir, os.Stderr)
	if errors.Is(err, replica.ErrDamaged) {
		if !allowDamaged {
			return fmt.Errorf("%w; --damaged backs up what can be read", err)
		}
		fmt.Fprintln(os.Stderr, newDamageReport(found, err).text())
	} else if err != nil {
		return err
	}
	// Refuse a directory that holds an unfinished copy, because its backup could not be restored.
	if err := move.Unfinished(ctx, found.State); err != nil {
		return err
	}

	path, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	head := backup.Head{At: found.LastAt, Source: "dir:" + path, Version: build.Read().Version}
	if head.At.IsZero() { // nothing was ever written
		head.At = time.Now()
	}
	return backup.Write(w, head, backup.Content(found.State))
}

// readProgress counts the bytes read so far and the total. The reader updates it while reportProgress polls it from
// another goroutine.
type readProgress struct{ done, total atomic.Int64 }

func (p *readProgress) set(done, total int64) {
	p.done.Store(done)
	p.total.Store(total)
}

func (p *readProgress) step() move.Step {
	return move.Step{Stage: "read (MiB)", Done: p.done.Load() >> 20, Total: p.total.Load() >> 20}
}

// readDirectory reads a data directory, and writes progress messages to log.
func readDirectory(ctx context.Context, dir string, log io.Writer) (*replica.Found, error) {
	var p readProgress
	stop := reportProgress(log, p.step)
	defer stop()
	return replica.Read(ctx, dir, p.set)
}

func newStoreRestoreCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "restore FILE DIR",
		Short: "Restore a backup into a data directory",
		Long: `restore creates a server's data directory from a backup. The directory must be empty or
missing. If restore is interrupted, the directory has no store, and you can run the
command again.

A backup cannot show what happened to its transactions after it was taken. Therefore
all unfinished transactions keep their global locks and wait for an operator.
qiao tx list --stuck lists them, and docs/upgrading.md says what to do.

IDs that were issued after the backup are not reused. Accounts, passwords and access
tokens return to their state in the backup, so repeat any removals made since then.

To restore a cluster, stop all nodes. Start one node on the restored directory, and then
the other nodes on empty directories. To move the data into a database, see
qiao store copy.`,
		Example: `  qiao store restore /backup/qiao-monday /var/lib/qiao
  qiao server --data /var/lib/qiao
  qiao tx list --stuck`,
		Args: exactArguments("FILE", "DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			began := time.Now()
			progress := new(move.Progress)
			stop := reportProgress(cmd.ErrOrStderr(), progress.Step)
			head, content, err := backup.Restore(cmd.Context(), args[0], args[1], backup.Options{Now: began, Progress: progress, Logger: quietLogger()})
			stop()
			if err != nil {
				return err
			}
			report := restoreReport{File: args[0], Dir: args[1], Head: head, Content: content, Seconds: time.Since(began).Seconds()}
			if asJSON {
				return json.NewEncoder(cmd.OutOrStdout()).Encode(report)
			}
			return report.write(cmd.OutOrStdout())
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the result as one JSON object")
	return cmd
}

// restoreReport is the result of restoring a backup.
type restoreReport struct {
	File string `json:"file"`
	Dir  string `json:"dir"`
	backup.Head
	move.Content
	Seconds float64 `json:"seconds"`
}

func (r *restoreReport) write(out io.Writer) error {
	_, err := fmt.Fprintf(out, "%s has the transactions of %s as of %s, in %.1f s\n", r.Dir, r.Source, r.At.UTC().Format(time.RFC3339), r.Seconds)
	if err != nil {
		return err
	}
	if r.Transactions == 0 {
		return nil
	}
	_, err = fmt.Fprintf(out, "%d transactions were not finished then, and wait for you, with %d locked rows: start the server, and see qiao tx list --stuck\n",
		r.Transactions, r.Locks)
	return err
}
