package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// sagaStopResult is the result of qiao saga stop.
type sagaStopResult struct {
	ID string `json:"id"`
	// Stopped is false if no retries were scheduled.
	Stopped bool `json:"stopped"`
	// State is the saga's state after the command. If the command waited for an attempt, that attempt may have
	// succeeded.
	State sagalog.State `json:"state"`
}

func newSagaStopCommand() *cobra.Command {
	var db sagaDatabase
	var timeout time.Duration
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "stop ID",
		Short: "Stop the retries of a saga's failed compensation",
		Long: `stop keeps a service's engines from retrying a saga's failed compensation. Use it
before you repair the saga in another way, for example with a refund by hand.
"qiao saga list" shows these sagas with the note "retrying".

It does NOT stop or cancel a running saga. For that, call Engine.Compensate.

If an attempt is in progress, stop waits for its end, and fails after --timeout.
After stop has succeeded, no attempt begins until the service calls Compensate again.
It also succeeds if no retries were scheduled. It fails if a coordinator retries the
compensation; "qiao tx stop" stops those retries.`,
		Example: `  qiao saga stop 019b7502c3a81f4e6d20b95c7a --dsn 'app:secret@tcp(127.0.0.1:3306)/orders'`,
		Args:    oneSagaID,
		RunE: func(cmd *cobra.Command, args []string) error {
			if timeout <= 0 {
				return usageError{fmt.Errorf("--timeout %s: want more than 0", timeout)}
			}
			return db.withLog(func(cfg sagalog.Config) error {
				result, err := stopSagaRetries(cmd.Context(), cfg, args[0], timeout, cmd.ErrOrStderr())
				if err != nil {
					return err
				}
				if asJSON {
					return display.JSON(cmd.OutOrStdout(), result)
				}
				_, err = fmt.Fprintf(cmd.OutOrStdout(), "saga %s: %s\n", display.Escape(result.ID), result.text())
				return err
			})
		},
	}
	db.addFlags(cmd)
	cmd.Flags().DurationVar(&timeout, "timeout", time.Minute, "how long to wait for an attempt that is in progress")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the result as one JSON object")
	return cmd
}

func oneSagaID(_ *cobra.Command, args []string) error {
	if len(args) != 1 {
		return usageError{errors.New("want the ID of one saga; `qiao saga list` shows the IDs")}
	}
	return nil
}

func sagaNotFound(id string) error {
	return fmt.Errorf("saga %q is %w; `qiao saga list --key KEY` finds the ID for a business key", id, sagalog.ErrNotFound)
}

// stopSagaRetries stops the retries of a saga within the timeout. If it has to wait, it writes a line to progress.
func stopSagaRetries(ctx context.Context, cfg sagalog.Config, id string, timeout time.Duration, progress io.Writer) (*sagaStopResult, error) {
	// Read the saga first to confirm that the database responds. Any later delay can then be attributed to an attempt
	// that is in progress.
	if _, err := readSagaState(ctx, cfg, id, timeout); err != nil {
		return nil, err
	}

	waitCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var notifier sync.WaitGroup
	notifier.Go(func() {
		select {
		case <-time.After(time.Second):
			fmt.Fprintf(progress, "waiting up to %s for the attempt that is in progress\n", timeout)
		case <-waitCtx.Done():
		}
	})
	stopped, err := sagalog.StopRetries(waitCtx, cfg, id)
	timedOut := errors.Is(waitCtx.Err(), context.DeadlineExceeded)
	cancel()
	notifier.Wait()
	switch {
	case errors.Is(err, sagalog.ErrCoordinatorRetries):
		return nil, fmt.Errorf("nothing was stopped: %w", err)
	case err != nil && timedOut:
		return nil, fmt.Errorf("saga %s: an attempt is still in progress after %s, and the retries may continue; "+
			"run this again, or raise --timeout. If the replica that runs the saga is down, start a replica first", id, timeout)
	case err != nil:
		return nil, err
	}

	state, err := readSagaState(ctx, cfg, id, timeout)
	if err != nil {
		return nil, fmt.Errorf("saga %s has no retries now, but its state cannot be read: %w", id, err)
	}
	return &sagaStopResult{ID: id, Stopped: stopped, State: state}, nil
}

func readSagaState(ctx context.Context, cfg sagalog.Config, id string, timeout time.Duration) (sagalog.State, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	log, _, err := sagalog.Read(ctx, cfg, id)
	if errors.Is(err, sagalog.ErrNotFound) {
		return "", sagaNotFound(id)
	}
	if err != nil {
		return "", err
	}
	return sagalog.StateOf(log.Instance), nil
}

func (r *sagaStopResult) text() string {
	switch {
	case r.Stopped:
		return fmt.Sprintf("its retries are stopped; its state is %s", r.State)
	case r.State == sagalog.StateRunning:
		return "no retries were scheduled; it is still running, and this command does not stop a running saga"
	}
	return fmt.Sprintf("no retries were scheduled; its state is %s", r.State)
}
