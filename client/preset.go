package client

import (
	"errors"
	"strconv"

	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Safeguard is one safe default of a preset, such as [StrictWrites], or several of them joined with |. Config.Preset
// turns a numbered set of safeguards on, and Config.Without turns single safeguards off again. The method Has(others)
// reports whether a value includes any of the others.
type Safeguard = preset.Safeguard

// The safeguards. Preset 1 has all but CommittedReads, FailFast, OneCoordinator, KeptUndoRecords, SettledSagas,
// HandledErrors and TimelyConflicts, and preset 2 has all but LockedReads.
const (
	// CheckedCommits sets tm.Config.Checked. Seata's coordinator cannot serve it.
	CheckedCommits = preset.CheckedCommits
	// FinishedCalls fails a function or handler that returns while a unary call of its own still runs, unless it has
	// cancelled that call. It also fails a handler that sets a status of 500 or more after its reply has begun, holds
	// replies over HTTP/1.0 back until their handlers return, and sets tm.Config.RollbackOnFailedCall.
	// tm.Config.IgnoreRunningCalls turns it off.
	FinishedCalls = preset.FinishedCalls
	// SuccessfulCalls extends CheckedCommits to services that know no receipts, such as Java's. A transaction rolls back
	// if one has written for a call that failed, or has given up a call for which a Go service has written. After a
	// success without a receipt, the initiator's next call waits for a request to the coordinator.
	SuccessfulCalls = preset.SuccessfulCalls
	// FreshReplies fails a retry of tm.Options.Retries in which a call seems to have got the stored reply of an attempt
	// that was rolled back.
	FreshReplies = preset.FreshReplies
	// LastingTasks lets a function of tm.Go outlast the cancellation of the context that it was started with, as by a
	// deferred cancel. Its context still ends at that context's deadline, and when the transaction or the handler fails.
	LastingTasks = preset.LastingTasks
	// PreparedBranches rolls a transaction back if a Seata client has reported one of its XA branches as failed.
	PreparedBranches = preset.PreparedBranches
	// LiveInitiators sets tm.Config.RollbackIfGone.
	LiveInitiators = preset.LiveInitiators
	// StrictWrites makes datasource.StrictRefuse the default of data sources.
	StrictWrites = preset.StrictWrites
	// LockedReads makes queries under AT lock their rows, as datasource.LockReads does. A query that cannot lock them
	// runs all the same, with a warning.
	LockedReads = preset.LockedReads
	// CommittedReads makes a query under AT wait for the transactions that have changed its rows, without locking the rows.
	// If the transaction later overwrites a value that has changed since the query, that write fails with
	// tm.ErrLockConflict. It needs a coordinator on the embedded log, and acts as LockedReads with any other.
	CommittedReads = preset.CommittedReads
	// DecidedAnswers fails an AT statement with tm.ErrLockConflict if it would otherwise answer from a row whose holder
	// may still roll back.
	DecidedAnswers = preset.DecidedAnswers
	// FailFast fails a new transaction, or a lock check outside of one, with tm.ErrUnavailable as soon as no node has been
	// connected for five seconds. Without it, they wait for Config.TMTimeout and Config.RMTimeout.
	FailFast = preset.FailFast
	// OneCoordinator fails Open, new transactions and lock checks outside of them with tm.ErrUnavailable while the listed
	// nodes belong to independent coordinators, which share no row locks. If one was listed first, the client keeps to
	// that one instead. Open transactions and phase two continue.
	OneCoordinator = preset.OneCoordinator
	// KeptUndoRecords keeps an undo record that phase two has not deleted for 90 days longer than the coordinator's
	// undo.save-days. It may be needed to undo a transaction that the coordinator's store has lost.
	KeptUndoRecords = preset.KeptUndoRecords
	// SettledSagas applies to saga engines that have this client as their coordinator. When a saga succeeds, they undo its
	// steps whose outcome is unknown, and retry that until it succeeds. They also refuse a wait that is not shorter than its
	// saga's time-out, and log the result of a step together with the start of the next one. An engine without a coordinator selects the same with saga.Config.Preset.
	SettledSagas = preset.SettledSagas
	// HandledErrors rolls a transaction back with tm.ErrHiddenError if a Java handler threw an exception, its reply has a
	// success status, and the transaction's function still asks to commit. Calls under tm.AcceptErrors are exempt.
	// The Java service needs Qiao's starter. Only the initiator's setting counts.
	HandledErrors = preset.HandledErrors
	// TimelyConflicts applies to a Dubbo provider that is called without a transaction, and begins its own. Its waits for
	// row locks end with tm.ErrLockConflict shortly before the consumer's time-out, because Dubbo would repeat the call
	// then, and both transactions could commit. A provider that joins its consumer's transaction always does that.
	TimelyConflicts = preset.TimelyConflicts
)

// withPreset resolves Preset and Without, and applies what the transaction manager has settings for.
func (cfg Config) withPreset() (Config, error) {
	all, err := preset.Numbered(cfg.Preset)
	if err != nil {
		return cfg, err
	}
	if all == 0 && cfg.Without != 0 {
		return cfg, errors.New("there is no preset for Without to change: set Preset, or leave Without out")
	}
	s := all &^ cfg.Without
	if cfg.TM.IgnoreRunningCalls {
		s &^= FinishedCalls
	}
	cfg.safeguards = s
	cfg.TM.Checked = cfg.TM.Checked || s.Has(CheckedCommits)
	cfg.TM.RollbackOnFailedCall = cfg.TM.RollbackOnFailedCall || s.Has(FinishedCalls)
	cfg.TM.RollbackIfGone = cfg.TM.RollbackIfGone || s.Has(LiveInitiators)
	return cfg, nil
}

// presetName returns the preset as the client reports it to the coordinator, for qiao doctor.
func (cfg Config) presetName() string {
	if cfg.Preset == 0 {
		return ext.NoPreset
	}
	return strconv.Itoa(cfg.Preset)
}

// Safeguards implements preset.Provider.
func (t transactions) Safeguards() Safeguard { return t.c.cfg.safeguards }

// Safeguards implements preset.Provider.
func (b branches) Safeguards() Safeguard { return b.c.cfg.safeguards }

// warnOfOlderNode says once what a node cannot do for the preset.
func (c *Client) warnOfOlderNode(l *link) {
	if !c.cfg.safeguards.Has(CheckedCommits|PreparedBranches) || l.can.Has(ext.CanRevoke) {
		return
	}
	c.olderNode.Do(func() {
		c.log.Warn("the coordinator is Seata's or an older Qiao, so in spite of the preset a transaction can commit "+
			"although an XA branch or a call of Java has failed, or a handler has failed after its reply began; upgrade it", "address", l.address)
	})
}
