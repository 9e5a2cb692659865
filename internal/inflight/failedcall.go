package inflight

import (
	"time"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file remembers a scope's last failed call, which the initiator sends with its rollback.

type failedCall struct {
	name, target string
	took         time.Duration
}

// NoteFailedCall records that a call has failed. s may be nil.
func (s *Scope) NoteFailedCall(name, target string, took time.Duration) {
	if s != nil {
		s.failedCall.Store(&failedCall{name, target, took})
	}
}

// NoteSuccessfulCall forgets the failed call if it has the given name, because a retry has made up for it. s may be nil.
func (s *Scope) NoteSuccessfulCall(name string) {
	if s == nil {
		return
	}
	if last := s.failedCall.Load(); last != nil && last.name == name {
		s.failedCall.CompareAndSwap(last, nil)
	}
}

// FailedCall describes the last failed call, or returns "".
func (s *Scope) FailedCall() ext.FailedCall {
	last := s.failedCall.Load()
	if last == nil {
		return ""
	}
	return ext.DescribeFailedCall(last.name, last.target, last.took)
}
