package operator

import (
	"context"
	"time"
)

// Activity holds the transaction counts of the last hour, summed over all nodes. A node keeps its counts in memory, so
// they go back only to its last start.
type Activity struct {
	Now time.Time `json:"now"`
	// Seconds is the length of an interval. The last interval is still running.
	Seconds int `json:"seconds"`
	// Intervals are in chronological order.
	Intervals []Interval `json:"intervals"`
	// Missing lists the nodes whose counts are left out, because they did not respond.
	Missing []string `json:"missing,omitempty"`
}

// Interval holds the counts of a few seconds.
type Interval struct {
	Start     time.Time `json:"start"`
	Begun     uint64    `json:"begun,omitempty"`
	Committed uint64    `json:"committed,omitempty"`
	// RolledBack does not include TimedOut.
	RolledBack uint64 `json:"rolledBack,omitempty"`
	TimedOut   uint64 `json:"timedOut,omitempty"`
	Conflicts  uint64 `json:"conflicts,omitempty"`
	// BeginTimes is a histogram with the bounds of Overview.BeginTimes. Trailing zeros are left out.
	BeginTimes []uint64 `json:"beginTimes,omitempty"`
	// Backlog is absent if it was not measured. With an SQL or Redis store, it is measured only when the activity is
	// requested.
	Backlog *Backlog `json:"backlog,omitempty"`
}

// Backlog counts the open transactions and the locked rows at one moment.
type Backlog struct {
	Open  int64 `json:"open"`
	Locks int64 `json:"locks"`
}

// Rollbacks groups the transactions that have ended without a commit in the last hour by their cause.
type Rollbacks struct {
	// Since is the start of that hour.
	Since time.Time `json:"since"`
	// Total also counts the transactions whose causes are not listed.
	Total int `json:"total"`
	// Causes lists the ten most frequent causes, in descending order of frequency.
	Causes []RollbackCause `json:"causes"`
	// Partial means that only the latest part of the hour was read, so all counts are lower bounds.
	Partial bool `json:"partial,omitempty"`
	// Coverage describes how complete the history is. It lists only the gaps within this hour.
	Coverage Coverage `json:"coverage"`
}

// RollbackCause is a group of rollbacks whose messages differ only in ids and numbers.
type RollbackCause struct {
	// ID selects the group in a search of the history. It may change between releases.
	ID    string `json:"id"`
	Count int    `json:"count"`
	// Names lists up to three names of the group's transactions. MoreNames is true if there are further names.
	Names     []string `json:"names"`
	MoreNames bool     `json:"moreNames,omitempty"`
	// XID, Ended and Message describe the latest rollback. Message is absent if no cause was reported.
	XID     string    `json:"xid"`
	Ended   time.Time `json:"ended"`
	Message string    `json:"message,omitempty"`
}

// Activity returns the counts of the last hour.
func (c *Client) Activity(ctx context.Context) (a Activity, err error) {
	return a, c.get(ctx, "activity", nil, &a)
}

// Rollbacks returns the rollbacks of the last hour by cause.
func (c *Client) Rollbacks(ctx context.Context) (r Rollbacks, err error) {
	return r, c.get(ctx, "rollbacks", nil, &r)
}
