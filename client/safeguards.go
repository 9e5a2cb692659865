package client

import "github.com/qiao-tx/qiao/internal/safeguard"

// Safeguard names a safety check that Config.Without can turn off, such as [StrictWrites], or several of them joined
// with |. All safeguards are on by default. The method Has(others) reports whether a value includes any of the others.
type Safeguard = safeguard.Set

// These are the safeguards that a correct program can need to turn off.
const (
	// CheckedCommits lets a transaction commit only if its branches match the work that its function knows of. For
	// example, if a proxy has repeated a call, the transaction rolls back with tm.ErrMismatch. Without the safeguard,
	// the mismatch is only reported. Turn it off for Seata's coordinator, which cannot make this comparison.
	CheckedCommits = safeguard.CheckedCommits
	// StrictWrites makes data sources refuse unintended writes outside of global transactions. Turn it off for code that
	// cannot pass a context.
	StrictWrites = safeguard.StrictWrites
	// CommittedReads makes a query under AT wait for the transactions that have changed its rows. If the transaction
	// later overwrites a value that has changed since the query, that write fails with tm.ErrLockConflict. Turn it off
	// for a data source that is a read replica.
	CommittedReads = safeguard.CommittedReads
	// PreparedBranches rolls a transaction back if a Seata client has reported one of its XA branches as failed. Turn it
	// off if a Java service rolls XA branches back on purpose.
	PreparedBranches = safeguard.PreparedBranches
	// LiveInitiators makes the coordinator roll back an undecided transaction of Run when it has not heard from this
	// process for five seconds. A killed service then does not keep rows locked until the timeout. Turn it off while
	// you pause the process in a debugger.
	LiveInitiators = safeguard.LiveInitiators
	// FailFast fails a new transaction, or a lock check outside of one, with tm.ErrUnavailable as soon as no node has been
	// connected for five seconds. Without it, they wait for Config.TMTimeout and Config.RMTimeout.
	FailFast = safeguard.FailFast
)

// has reports whether a safeguard is on.
func (cfg *Config) has(s Safeguard) bool { return !cfg.Without.Has(s) }

// Without implements safeguard.Provider.
func (t transactions) Without() Safeguard { return t.c.cfg.Without }

// Without implements safeguard.Provider.
func (b branches) Without() Safeguard { return b.c.cfg.Without }

// warnOfSeata logs a warning, once for each Client, if l's node is Seata's coordinator and a safeguard relies on Qiao's.
func (c *Client) warnOfSeata(l *link) {
	if l.isQiao() || !c.cfg.has(PreparedBranches) {
		return
	}
	c.seataWarning.Do(func() {
		c.log.Warn("the coordinator is Seata's, so a transaction can commit although an XA branch or a call of Java has failed, "+
			"or a handler has failed after its reply began; use Qiao's coordinator", "address", l.address)
	})
}
