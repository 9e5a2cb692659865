package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// The table shortens errors and payloads to these numbers of characters. The JSON output has them in full.
const (
	maxSagaFailure   = 120
	maxSignalPayload = 80
)

var sagaStates = []sagalog.State{
	sagalog.StateRunning, sagalog.StateSucceeded, sagalog.StateUndone, sagalog.StateHalted, sagalog.StateUndoFailed,
}

const sagaStateNames = "running, succeeded, undone, halted or undo-failed"

// sagaList is the result of qiao saga list.
type sagaList struct {
	Sagas []sagalog.Summary `json:"sagas"`
	// More is true if --limit has left out some sagas.
	More bool `json:"more"`
	// EarlySignals lists the signals that are waiting for their saga to start. It is nil unless --unread-signals is
	// set.
	EarlySignals     []sagalog.Signal `json:"earlySignals,omitzero"`
	MoreEarlySignals bool             `json:"moreEarlySignals,omitempty"`
}

func newSagaListCommand() *cobra.Command {
	var db sagaDatabase
	var filter sagalog.Filter
	var limit int
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the sagas in a service's database",
		Long: `list shows the sagas in a saga log, the newest first. It needs no coordinator and
changes nothing. A saga must match all the filters that you give. Only --key uses
an index; the other filters may scan the whole log.

A saga is in one of these states:

  running      it has not ended; it may be waiting, or undoing its steps
  succeeded    it has succeeded, and was not undone afterwards
  undone       it has failed or was cancelled, and has left nothing behind
  halted       it has stopped halfway; Forward or Compensate continues it
  undo-failed  a compensation has failed, so the saga is half undone

The note "retrying" means that the service's engines retry a failed compensation;
"qiao saga stop" ends that. For a coordinator's retries, see "qiao tx list".

A step is in doubt if it failed with an unknown outcome and was not undone, although
its saga succeeded. A signal is unread if its saga ended without receiving it. It is
uncovered if its saga received it, and was undone before another step with an undo began.
--unsettled shows the sagas with any of these, which stay until "qiao saga settle".
--unread-signals also shows the signals that were sent to a business key and still
wait for their saga to start, unless you give --state, --name or --in-doubt.

` + sagaTimeZoneHelp,
		Example: `  qiao saga list --dsn 'app:secret@tcp(127.0.0.1:3306)/orders' --state undo-failed
  qiao saga list --dsn postgres://app@127.0.0.1/orders --key order-42 --json
  qiao saga list --driver sqlite --dsn saga.db --unread-signals`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if filter.State != "" && !slices.Contains(sagaStates, filter.State) {
				return usageError{fmt.Errorf("--state %q: want %s", filter.State, sagaStateNames)}
			}
			if limit < 1 {
				return usageError{fmt.Errorf("--limit %d: want 1 or more", limit)}
			}
			return db.withLog(func(cfg sagalog.Config) error {
				list, err := readSagaList(cmd.Context(), cfg, filter, limit)
				if err != nil {
					return err
				}
				if asJSON {
					return display.JSON(cmd.OutOrStdout(), list)
				}
				_, err = io.WriteString(cmd.OutOrStdout(), list.text(filter))
				return err
			})
		},
	}
	db.addFlags(cmd)
	flags := cmd.Flags()
	flags.StringVar((*string)(&filter.State), "state", "", "only sagas in this `state`: "+sagaStateNames)
	flags.StringVar(&filter.BusinessKey, "key", "", "only sagas with this business `key`")
	flags.StringVar(&filter.Name, "name", "", "only sagas with this `name`, without the version: order, not order@1")
	flags.BoolVar(&filter.InDoubt, "in-doubt", false, "only succeeded sagas that have steps in doubt")
	flags.BoolVar(&filter.UnreadSignals, "unread-signals", false, "only sagas that have unread signals, and show those signals")
	flags.BoolVar(&filter.UncoveredSignals, "uncovered-signals", false, "only undone sagas that had received signals which no undo covers, and show those signals")
	flags.BoolVar(&filter.Unsettled, "unsettled", false, "only sagas with steps in doubt, or unread or uncovered signals, and show those signals")
	flags.IntVar(&limit, "limit", 50, "show at most this `number` of sagas, and of waiting signals")
	flags.BoolVar(&asJSON, "json", false, "print the result as one JSON object")
	return cmd
}

// sagaTimeZoneHelp is needed because the log's tables store times without a zone.
const sagaTimeZoneHelp = `The log stores local times. If the service runs in another time zone than this
command, set TZ to the service's zone, for example TZ=UTC.`

// withLog opens the existing database that the flags name, calls use, and closes the database.
func (d *sagaDatabase) withLog(use func(sagalog.Config) error) error {
	if d.dsn == "" {
		return usageError{errors.New("--dsn is missing: it names the database with the saga log")}
	}
	if err := checkSQLiteFileExists(d.driver, d.dsn); err != nil {
		return err
	}
	db, err := d.open()
	if err != nil {
		return err
	}
	err = use(sagalog.Config{DB: db, TablePrefix: d.tablePrefix})
	return errors.Join(err, db.Close())
}

// readSagaList reads up to limit sagas that match the filter. With --unread-signals, it also reads up to limit early
// signals, which are the signals that wait for their saga to start.
func readSagaList(ctx context.Context, cfg sagalog.Config, filter sagalog.Filter, limit int) (*sagaList, error) {
	list := &sagaList{Sagas: []sagalog.Summary{}}
	for s, err := range sagalog.List(ctx, cfg, filter) {
		if err != nil {
			return nil, err
		}
		if len(list.Sagas) == limit {
			list.More = true
			break
		}
		list.Sagas = append(list.Sagas, s)
	}

	// An early signal has no saga yet, so it cannot match a state, a name or a step in doubt.
	filterNeedsSaga := filter.State != "" || filter.Name != "" || filter.InDoubt || filter.UncoveredSignals
	if !filter.UnreadSignals || filterNeedsSaga {
		return list, nil
	}
	signals, err := sagalog.EarlySignals(ctx, cfg, "" /* tenant */)
	if err != nil {
		return nil, err
	}
	// An early signal stores a long business key in truncated form, so truncate the
	// filter's key in the same way.
	storedKey := clip.EllipsisRunes(filter.BusinessKey, history.KeyColumn)
	list.EarlySignals = []sagalog.Signal{}
	for _, signal := range signals {
		if storedKey != "" && signal.BusinessKey != storedKey {
			continue
		}
		if len(list.EarlySignals) == limit {
			list.MoreEarlySignals = true
			break
		}
		list.EarlySignals = append(list.EarlySignals, signal)
	}
	return list, nil
}

// text formats the list for a terminal.
func (l *sagaList) text(filter sagalog.Filter) string {
	var out strings.Builder
	switch {
	case len(l.Sagas) > 0:
		printSagas(&out, l.Sagas, filter)
	case strings.Contains(filter.Name, "@"):
		fmt.Fprintln(&out, "no saga matches; give --name without the version")
	default:
		fmt.Fprintln(&out, "no saga matches")
	}
	if l.More {
		fmt.Fprintf(&out, "there are more sagas than these %d: raise --limit, or add a filter\n", len(l.Sagas))
	}
	if len(l.EarlySignals) > 0 {
		printEarlySignals(&out, l.EarlySignals)
	}
	if l.MoreEarlySignals {
		fmt.Fprintf(&out, "there are more signals than these %d: raise --limit, or add --key\n", len(l.EarlySignals))
	}
	return out.String()
}

// printSagas writes the table of sagas. The signals that the filter asks for follow their saga's row.
func printSagas(out *strings.Builder, sagas []sagalog.Summary, filter sagalog.Filter) {
	var table strings.Builder
	columns := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	fmt.Fprintln(columns, "ID\tNAME\tKEY\tSTATE\tSTARTED\tNOTE")
	for i := range sagas {
		s := &sagas[i]
		fmt.Fprintf(columns, "%s\t%s\t%s\t%s\t%s\t%s\n", display.Escape(s.ID), tableCell(s.Name), tableCell(s.BusinessKey), s.State,
			s.Started.Format(time.DateTime), display.OrDash(sagaNote(s)))
	}
	_ = columns.Flush() // writing to a strings.Builder cannot fail

	// The signals are inserted afterwards, because a line without tabs would restart the alignment of the columns.
	rows := slices.Collect(strings.Lines(table.String()))
	out.WriteString(rows[0])
	for i, row := range rows[1:] {
		out.WriteString(row)
		var signals []sagalog.Signal
		if filter.UnreadSignals || filter.Unsettled {
			signals = sagas[i].UnreadSignals
		}
		if filter.UncoveredSignals || filter.Unsettled {
			signals = append(signals, sagas[i].UncoveredSignals...)
		}
		for _, signal := range signals {
			fmt.Fprintf(out, "    signal %s, sent %s: %s\n", tableCell(signal.Name), signal.Sent.Format(time.DateTime), shortPayload(signal))
		}
	}
}

// sagaNote summarizes why a saga may need attention. The caller must escape the result.
func sagaNote(s *sagalog.Summary) string {
	var parts []string
	if s.Retrying {
		parts = append(parts, "retrying")
	}
	if s.UndoFailure != "" {
		parts = append(parts, "undo failed: "+clip.EllipsisRunes(s.UndoFailure, maxSagaFailure))
	}
	if s.Failure != "" {
		parts = append(parts, "failure: "+clip.EllipsisRunes(s.Failure, maxSagaFailure))
	}
	if len(s.StepsInDoubt) > 0 {
		parts = append(parts, "steps in doubt: "+clip.EllipsisRunes(strings.Join(s.StepsInDoubt, ", "), maxSagaFailure))
	}
	if len(s.UnreadSignals) > 0 {
		parts = append(parts, fmt.Sprintf("unread signals: %d", len(s.UnreadSignals)))
	}
	if len(s.UncoveredSignals) > 0 {
		parts = append(parts, fmt.Sprintf("uncovered signals: %d", len(s.UncoveredSignals)))
	}
	return strings.Join(parts, "; ")
}

func printEarlySignals(out *strings.Builder, signals []sagalog.Signal) {
	fmt.Fprintln(out, "\nSignals that wait for their saga to start, or to reach its first wait:")
	columns := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(columns, "KEY\tSIGNAL\tSENT\tPAYLOAD")
	for _, signal := range signals {
		fmt.Fprintf(columns, "%s\t%s\t%s\t%s\n", tableCell(signal.BusinessKey), tableCell(signal.Name), signal.Sent.Format(time.DateTime), shortPayload(signal))
	}
	_ = columns.Flush() // writing to a strings.Builder cannot fail
}

func shortPayload(signal sagalog.Signal) string {
	return display.Escape(clip.EllipsisRunes(string(signal.Payload), maxSignalPayload))
}
