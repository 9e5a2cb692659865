package client

import (
	"errors"
	"strconv"

	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file lists the SDK's optional safety checks, called safeguards. A preset is a
// numbered set of them.
//
// Several safeguards concern calls between services. The initiator is the service
// that begins a global transaction, and a handler is the code that serves one call
// in it. Each reply carries a receipt, a list of the work done for the call. The
// commit compares the receipts with the registered branches. For example, if a call
// timed out and was repeated, the first attempt has left a branch that no receipt
// lists, and the transaction rolls back.

// Safeguard is one safe default of a preset, such as [StrictWrites], or several of them joined with |. Config.Preset
// turns a numbered set of safeguards on, and Config.Without turns single safeguards off again. The method Has(others)
// reports whether a value includes any of the others.
type Safeguard = preset.Safeguard

// These are the safeguards. Preset 1 includes all of them except CommittedReads, FailFast, OneCoordinator,
// KeptUndoRecords, SettledSagas, HandledErrors and TimelyConflicts. Preset 2 includes all of them except LockedReads.
const (
	// CheckedCommits sets tm.Config.Checked, so a transaction commits only if its branches match the work that its
	// initiator knows of. Seata's coordinator does not support it.
	CheckedCommits = preset.CheckedCommits
	// FinishedCalls fails a transaction's function or a handler that returns while one of its unary calls is still
	// running and has not been cancelled. It also has these effects:
	//   - It fails a handler that sets a status of 500 or more after its reply has begun.
	//   - It buffers replies over HTTP/1.0 until their handlers return.
	//   - It sets tm.Config.RollbackOnFailedCall.
	//
	// tm.Config.IgnoreRunningCalls turns this safeguard off.
	FinishedCalls = preset.FinishedCalls
	// SuccessfulCalls extends CheckedCommits to services that do not support receipts (the lists of work that replies
	// carry), for example Java services. A transaction rolls back in two further cases:
	//   - A service without receipts has written data for a call that failed.
	//   - A service without receipts has given up on a call for which a Go service has written data.
	//
	// The cost is an extra request to the coordinator: after a call succeeds without a receipt, the initiator's next
	// call waits for that request.
	SuccessfulCalls = preset.SuccessfulCalls
	// FreshReplies applies to the retries of tm.Options.Retries. It fails a retry if one of its calls seems to have
	// received a cached reply from an earlier attempt, whose work was rolled back.
	FreshReplies = preset.FreshReplies
	// LastingTasks lets a function started with tm.Go continue when the context passed to tm.Go is cancelled, for
	// example by a deferred cancel. The function's context still ends at the original deadline, and when the
	// transaction or the handler fails.
	LastingTasks = preset.LastingTasks
	// PreparedBranches rolls a transaction back if a Seata client has reported one of its XA branches as failed.
	PreparedBranches = preset.PreparedBranches
	// LiveInitiators sets tm.Config.RollbackIfGone, so the coordinator rolls a transaction back soon after the process
	// that began it has died.
	LiveInitiators = preset.LiveInitiators
	// StrictWrites makes datasource.StrictRefuse the default of data sources, so they refuse unintended writes outside
	// of global transactions.
	StrictWrites = preset.StrictWrites
	// LockedReads makes queries under AT lock their rows, as datasource.LockReads does. A query that cannot lock its
	// rows still runs, with a warning.
	LockedReads = preset.LockedReads
	// CommittedReads makes a query under AT wait for the transactions that have changed its rows, without locking the rows.
	// If the transaction later overwrites a value that has changed since the query, that write fails with
	// tm.ErrLockConflict. It needs a coordinator on the embedded log or with store.elect, and acts as LockedReads with any other.
	CommittedReads = preset.CommittedReads
	// DecidedAnswers fails an AT statement with tm.ErrLockConflict if its result would otherwise depend on a row that
	// is locked by a transaction that may still roll back.
	DecidedAnswers = preset.DecidedAnswers
	// FailFast fails a new transaction, or a lock check outside of one, with tm.ErrUnavailable as soon as no node has been
	// connected for five seconds. Without it, they wait for Config.TMTimeout and Config.RMTimeout.
	FailFast = preset.FailFast
	// OneCoordinator protects against a list of nodes that belong to independent coordinators, which share no row
	// locks. While the list is like that, Open, new transactions, and lock checks outside of transactions fail with
	// tm.ErrUnavailable. If one coordinator was listed before the others, the client keeps using that coordinator
	// instead of failing. Open transactions and phase two are not affected.
	OneCoordinator = preset.OneCoordinator
	// KeptUndoRecords delays the cleanup of undo records that phase two has not deleted. They are kept 90 days longer
	// than the coordinator's undo.save-days, because they may be needed to undo a transaction that the coordinator's
	// store has lost.
	KeptUndoRecords = preset.KeptUndoRecords
	// SettledSagas applies to saga engines that use this client as their coordinator. It changes them in three ways:
	//   - When a saga succeeds, the engine compensates the steps whose outcome is unknown, and retries until that
	//     succeeds.
	//   - The engine refuses a wait that is not shorter than the saga's timeout.
	//   - The engine logs the result of a step together with the start of the next step.
	//
	// For an engine without a coordinator, saga.Config.Preset selects the same behaviour.
	SettledSagas = preset.SettledSagas
	// HandledErrors rolls a transaction back with tm.ErrHiddenError if a Java handler threw an exception, its reply has a
	// success status, and the transaction's function still asks to commit. Calls under tm.AcceptErrors are exempt.
	// The Java service needs Qiao's starter. Only the initiator's setting counts.
	HandledErrors = preset.HandledErrors
	// TimelyConflicts applies to a Dubbo provider that is called without a transaction, and begins a transaction
	// itself. The provider's waits for row locks end with tm.ErrLockConflict shortly before the consumer's timeout.
	// Otherwise Dubbo would repeat the call at the timeout, and both transactions could commit. A provider that joins
	// its consumer's transaction always behaves this way.
	TimelyConflicts = preset.TimelyConflicts
)

// withPreset computes the active safeguards from Preset and Without, and turns on the corresponding settings in cfg.TM.
func (cfg Config) withPreset() (Config, error) {
	all, err := preset.Numbered(cfg.Preset)
	if err != nil {
		return cfg, err
	}
	if all == 0 && cfg.Without != 0 {
		return cfg, errors.New("there is no preset for Without to change: set Preset, or leave Without out")
	}
	active := all &^ cfg.Without
	if cfg.TM.IgnoreRunningCalls {
		active &^= FinishedCalls
	}
	cfg.safeguards = active
	if active.Has(CheckedCommits) {
		cfg.TM.Checked = true
	}
	if active.Has(FinishedCalls) {
		cfg.TM.RollbackOnFailedCall = true
	}
	if active.Has(LiveInitiators) {
		cfg.TM.RollbackIfGone = true
	}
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

// warnOfOlderNode logs a warning, once for each Client, if l's node is too old to enforce the client's safeguards.
func (c *Client) warnOfOlderNode(l *link) {
	if !c.cfg.safeguards.Has(CheckedCommits|PreparedBranches) || l.capabilities.Has(ext.CanRevoke) {
		return
	}
	c.olderNodeWarning.Do(func() {
		c.log.Warn("the coordinator is Seata's or an older Qiao, so in spite of the preset a transaction can commit "+
			"although an XA branch or a call of Java has failed, or a handler has failed after its reply began; upgrade it", "address", l.address)
	})
}
