package inflight

import "slices"

// This file finds out whether a scope has done work that a commit would keep. A call without a receipt may have written in
// a Java service, but it may also have only read, or have gone to a third party. Only the coordinator knows.

// NoteChange records that a branch of s has changed data. For other branches, a commit equals a rollback.
func (s *Scope) NoteChange() {
	if s != nil {
		s.changes.Add(1)
	}
}

// SetProbe gives a call without a receipt a function that asks the coordinator about its branches. The function is
// called only if the transaction could not commit otherwise.
func (c *Call) SetProbe(mayHaveBranch func() bool) {
	s := c.scope
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c.mayHaveBranch = mayHaveBranch
	s.probedCalls = append(s.probedCalls, c)
}

// workCount describes a scope's work up to some moment. The zero value describes its beginning.
type workCount struct{ changes, workingCalls, probedCalls int }

func (s *Scope) countWork() workCount {
	s.mu.Lock()
	defer s.mu.Unlock()
	return workCount{int(s.changes.Load()), s.ledger.CountWorkingCalls(), len(s.probedCalls)}
}

// mayHaveWorkedSince reports whether the scope has made a change since before, or a successful call that may have made one.
func (s *Scope) mayHaveWorkedSince(before workCount) bool {
	s.mu.Lock()
	calls := s.ledger.CountWorkingCalls() - before.workingCalls
	doubtful := slices.DeleteFunc(slices.Clone(s.probedCalls[before.probedCalls:]), func(c *Call) bool { return !c.record.EndedUnverified() })
	s.mu.Unlock()
	return int(s.changes.Load()) > before.changes || calls > len(doubtful) ||
		slices.ContainsFunc(doubtful, func(c *Call) bool { return c.mayHaveBranch() })
}

// MayHaveWork reports whether a commit of the scope's transaction could keep any work.
func (s *Scope) MayHaveWork() bool {
	s.mu.Lock()
	besideCalls := s.ledger.HasWorkBesideCalls()
	s.mu.Unlock()
	return besideCalls || s.mayHaveWorkedSince(workCount{})
}
