package doctor

import (
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// This file checks a saga log for "qiao doctor". The saga log is the set of tables
// in a service's database in which its sagas record their steps. The checks use
// these terms:
//
//   - A replica is one process of the service. Each running saga is owned by one replica.
//   - An orphan is a running saga for which the log records no owner at all.
//   - A saga is half undone if one of its compensations has failed.
//   - A step is in doubt if it has failed, and it is unknown whether it took effect.
//   - A signal is a message to a saga, such as "the payment has arrived". It can be
//     addressed to a business key, such as an order number, before the saga has started.

const (
	// maxListedSagas limits how many sagas one finding reads from the log.
	maxListedSagas = 1000
	// staleSignalAge is how long a signal may wait for its saga before it is reported. An older signal probably has a
	// wrong business key.
	staleSignalAge = 24 * time.Hour
)

// checkSagaLog reports the sagas and signals of a saga log that need an operator's attention. It reports nothing for a
// database without a saga log. All its reads share one timeout, so the most important checks come first.
func (d *doctor) checkSagaLog(ctx context.Context, db *sql.DB) {
	ctx, cancel := context.WithTimeout(ctx, backlogTimeout)
	defer cancel()
	cfg := sagalog.Config{DB: db}
	b, err := sagalog.ReadBacklog(ctx, cfg)
	if sqlerr.NoTable(err) {
		return
	}
	if err != nil {
		d.noteUnreadable("saga log", err)
		return
	}
	findingsBefore := len(d.findings)
	d.reportSagaBacklog(b)
	if err := d.checkHalfUndone(ctx, cfg); err != nil {
		d.noteUnreadable("saga log", err)
		return
	}
	if len(d.findings) == findingsBefore {
		d.pass("saga log", "no saga is half undone, or has waited 5 minutes for a replica or for the report of its end")
	}
	for _, check := range []func(context.Context, sagalog.Config) error{d.checkEarlySignals, d.checkStepsInDoubt, d.checkUnreadSignals, d.checkUncoveredSignals} {
		if err := check(ctx, cfg); err != nil {
			d.note("saga log", "the search for steps in doubt and unread signals is incomplete: "+err.Error(),
				"`qiao saga list --in-doubt` and `qiao saga list --unread-signals` search without a time limit")
			return
		}
	}
}

// reportSagaBacklog reports sagas that no replica runs, and sagas whose end has not been reported to the coordinator.
func (d *doctor) reportSagaBacklog(b sagalog.Backlog) {
	if b.Orphaned > 0 { // a deployment does not cause orphans, so they are reported without a grace period
		d.problem("saga log", fmt.Sprintf("running sagas that have no owner: %d", b.Orphaned),
			"start a replica that has their code: it adopts them in Recover. A state machine that was started by Java "+
				"or with a coordinator is not adopted, and is only counted after 30 minutes: call Forward or Compensate for it. "+
				"`qiao saga list --state running` lists the running sagas")
	}
	if isStuck(b.OwnerGoneSince) {
		d.problem("saga log", fmt.Sprintf("sagas that no replica runs: %d, some of them for %s", b.Unowned-b.Orphaned, display.Since(b.OwnerGoneSince)),
			"start a replica that has their code and calls Recover; if a replica is frozen, kill it or end its session in the database")
	}
	if isStuck(b.UnreportedSince) {
		// Sagas that succeeded and whose later compensation failed stay listed as
		// unreported even after the coordinator has learned their outcome, so they
		// are subtracted.
		d.note("saga log", fmt.Sprintf("sagas whose end the coordinator has not learned: %d; one ended %s ago",
			b.Unreported-b.FailedAfterSuccess, display.Since(b.UnreportedSince)),
			"start the coordinator and a replica that can reach it; the reports are then repeated")
	}
}

// checkHalfUndone reports the sagas whose compensation has failed. That is only a note, because the log does not show
// which of them were repaired by hand.
func (d *doctor) checkHalfUndone(ctx context.Context, cfg sagalog.Config) error {
	count, example, err := sagalog.CountHalfUndone(ctx, cfg)
	if err != nil {
		return err
	}
	if count == 0 {
		return nil
	}
	retrySummary := "it is unknown whether they are being retried"
	if sagas, err := listSagas(ctx, cfg, sagalog.Filter{State: sagalog.StateUndoFailed}); err == nil && len(sagas) > 0 {
		retrySummary = describeRetries(sagas)
	}
	d.note("saga log", fmt.Sprintf("sagas that are half undone: %d, such as %s; %s", count, example, retrySummary),
		"`qiao saga list --state undo-failed` names the failed steps; repair their services, and call Compensate again for a saga that is not "+
			"being retried. Retries need a running replica, and its coordinator if it has one. "+
			"Before you undo a step by hand, stop its retries with `qiao saga stop ID`")
	return nil
}

// describeRetries returns a summary of how many of the half-undone sagas are being retried, and by whom.
func describeRetries(sagas []sagalog.Summary) string {
	var retrying, overdue, global, unretried int
	for i := range sagas {
		s := &sagas[i]
		switch {
		case s.Retrying && isStuck(s.Ended):
			// Each attempt updates s.Ended, and attempts are less than a minute apart. So the retries have stalled.
			overdue++
		case s.Retrying:
			retrying++
		case strings.Contains(s.ID, ":"): // the id is an XID, so the coordinator may be retrying the compensation
			global++
		default:
			unretried++
		}
	}
	var parts []string
	add := func(count int, label string) {
		if count > 0 {
			parts = append(parts, fmt.Sprintf("%s: %d", label, count))
		}
	}
	add(retrying, "being retried by the engines")
	add(overdue, "due for a retry that no replica has made for 5 minutes")
	add(global, "retried only if `qiao tx list` shows that the coordinator does so")
	add(unretried, "not being retried")
	text := strings.Join(parts, "; ")
	if len(sagas) == maxListedSagas {
		return fmt.Sprintf("of the newest %d, %s", maxListedSagas, text)
	}
	return text
}

// checkStepsInDoubt reports succeeded sagas that have a step whose outcome is unknown.
func (d *doctor) checkStepsInDoubt(ctx context.Context, cfg sagalog.Config) error {
	sagas, err := listSagas(ctx, cfg, sagalog.Filter{InDoubt: true})
	if err != nil {
		return err
	}
	if len(sagas) == 0 {
		return nil
	}
	newest := &sagas[0]
	d.note("saga log", fmt.Sprintf("succeeded sagas with steps in doubt: %s, such as %s with the step %s",
		countListed(sagas), newest.ID, clip.EllipsisRunes(newest.StepsInDoubt[0], 100)),
		"these steps failed with an unknown outcome and were not undone; `qiao saga list --in-doubt` lists them. "+
			"Check in their services whether they took effect, then run `qiao saga settle ID`")
	return nil
}

// checkUnreadSignals reports sagas that ended without reading all of their signals.
func (d *doctor) checkUnreadSignals(ctx context.Context, cfg sagalog.Config) error {
	sagas, err := listSagas(ctx, cfg, sagalog.Filter{UnreadSignals: true})
	if err != nil {
		return err
	}
	if len(sagas) == 0 {
		return nil
	}
	newest := &sagas[0]
	d.note("saga log", fmt.Sprintf("sagas that ended with unread signals: %s, such as %s with the signal %s",
		countListed(sagas), newest.ID, clip.EllipsisRunes(newest.UnreadSignals[0].Name, 100)),
		"`qiao saga list --unread-signals` shows the signals; check whether they need an action, such as the refund of a late payment, "+
			"then run `qiao saga settle ID`. Flow.OnUnreadSignal lets the service handle them")
	return nil
}

// checkUncoveredSignals reports sagas that were undone after they had received a signal that no undo covers.
func (d *doctor) checkUncoveredSignals(ctx context.Context, cfg sagalog.Config) error {
	sagas, err := listSagas(ctx, cfg, sagalog.Filter{UncoveredSignals: true, State: sagalog.StateUndone})
	if err != nil || len(sagas) == 0 {
		return err
	}
	newest := &sagas[0]
	d.note("saga log", fmt.Sprintf("undone sagas with signals that no undo covers: %s, such as %s with the signal %s",
		countListed(sagas), newest.ID, clip.EllipsisRunes(newest.UncoveredSignals[0].Name, 100)),
		"`qiao saga list --uncovered-signals` shows the signals; check whether they need a refund, then run `qiao saga settle ID`. "+
			"Flow.HandBack tells the service which signals to refund")
	return nil
}

// checkEarlySignals reports signals that have waited longer than staleSignalAge for their saga to start.
func (d *doctor) checkEarlySignals(ctx context.Context, cfg sagalog.Config) error {
	signals, err := sagalog.EarlySignals(ctx, cfg, "")
	if err != nil {
		return err
	}
	stale := 0
	for _, signal := range signals {
		if time.Since(signal.Sent) > staleSignalAge {
			stale++
		}
	}
	if stale == 0 {
		return nil
	}
	oldest := &signals[0]
	d.note("saga log", fmt.Sprintf("signals that have waited more than a day for their saga: %d; the oldest is %s for the business key %s, sent %s ago",
		stale, clip.EllipsisRunes(oldest.Name, 100), oldest.BusinessKey, display.Since(oldest.Sent)),
		"`qiao saga list --unread-signals` shows them; check whether the sender used a wrong business key, or the saga was never started")
	return nil
}

// listSagas returns the newest sagas that match a filter, at most maxListedSagas.
func listSagas(ctx context.Context, cfg sagalog.Config, filter sagalog.Filter) ([]sagalog.Summary, error) {
	var sagas []sagalog.Summary
	for s, err := range sagalog.List(ctx, cfg, filter) {
		if err != nil {
			return nil, err
		}
		sagas = append(sagas, s)
		if len(sagas) == maxListedSagas {
			break
		}
	}
	return sagas, nil
}

// countListed formats the length of a result of listSagas, which may be incomplete.
func countListed(sagas []sagalog.Summary) string {
	if len(sagas) == maxListedSagas {
		return fmt.Sprintf("%d or more", maxListedSagas)
	}
	return strconv.Itoa(len(sagas))
}
