package operator

import (
	"context"
	"strings"
	"time"
)

// Finished is the history's record of a finished transaction.
type Finished struct {
	XID string `json:"xid"`
	// Status is Seata's name of the outcome.
	Status string `json:"status"`
	// Uncertain is true if the transaction was undecided in a backup that has been restored. It may have been
	// committed, regardless of Status.
	Uncertain   bool   `json:"uncertain,omitempty"`
	Application string `json:"application"`
	Group       string `json:"group"`
	Name        string `json:"name"`
	// Key is the business key.
	Key string `json:"key,omitempty"`
	// Cause is the reason for the rollback. It is absent if no reason was reported.
	Cause string `json:"cause,omitempty"`
	// FailedCall is as in Transaction.
	FailedCall *FailedCall `json:"failedCall,omitempty"`
	// RetryOf is the XID of the rolled-back transaction that this one repeats.
	RetryOf string    `json:"retryOf,omitempty"`
	Began   time.Time `json:"began"`
	Ended   time.Time `json:"ended"`
	// Services lists the application that began the transaction and the applications that registered branches.
	Services []string `json:"services"`
	// Timeline is absent if none was kept. That is the case for records of an earlier release, and for uneventful
	// commits on a busy server.
	Timeline *Timeline `json:"timeline,omitempty"`
}

// Abandoned reports whether a saga engine began the transaction and then did not start the saga, usually because
// another saga has the same business key.
func (f *Finished) Abandoned() bool { return IsAbandoned(f.Name, f.Status, f.Cause) }

// IsAbandoned is like Finished.Abandoned, but takes the fields as arguments. Released saga engines report exactly this
// cause, so its text must not change.
func IsAbandoned(name, status, cause string) bool {
	return cause == "the saga did not start" && status == "Rollbacked" && strings.HasPrefix(name, "$Saga_")
}

// Details converts the record to the type that a query by XID returns. The result has no audit records.
func (f *Finished) Details() Details {
	return Details{
		Transaction: Transaction{
			XID: f.XID, Status: f.Status, Phase: Ended, Application: f.Application, Group: f.Group, Name: f.Name,
			Key: f.Key, Cause: f.Cause, FailedCall: f.FailedCall, RetryOf: f.RetryOf, Began: f.Began,
		},
		Ended: f.Ended, Services: f.Services, Uncertain: f.Uncertain, Timeline: f.Timeline,
		Parts: []Branch{}, Waiting: []Wait{}, Actions: []Offer{},
	}
}

// History is a page of finished transactions, newest first. A search by business key lists abandoned saga starts last.
type History struct {
	Items []Finished `json:"items"`
	// Next is the cursor of the next page, and is absent on the last page. A page may be empty even though more pages
	// follow.
	Next     string   `json:"next,omitempty"`
	Coverage Coverage `json:"coverage"`
}

// Coverage describes the periods for which the history is complete.
type Coverage struct {
	// Off is true if the server keeps no history.
	Off bool `json:"off,omitempty"`
	// CommittedSince is the time back to which committed transactions are kept.
	CommittedSince time.Time `json:"committedSince,omitzero"`
	// FailedSince is the time back to which all other transactions are kept.
	FailedSince time.Time `json:"failedSince,omitzero"`
	Gaps        []Gap     `json:"gaps,omitempty"`
}

// Gap is a period for which finished transactions may be missing from the history.
type Gap struct {
	From  time.Time `json:"from"`
	To    time.Time `json:"to"`
	Cause GapCause  `json:"cause"`
}

// GapCause is the reason for a Gap in the history.
type GapCause string

const (
	// GapUnwritten means that the history could not be written, or not fast enough.
	GapUnwritten GapCause = "not written"
	// GapStopped means that a server stopped before it had written its records, or missed a part of its cluster's log.
	GapStopped GapCause = "server down"
	// GapDamaged means that stored records cannot be read.
	GapDamaged GapCause = "damaged"
)

// HistoryFilter selects finished transactions. A field with the zero value matches every transaction.
type HistoryFilter struct {
	// These fields must match exactly. Service may match any element of Finished.Services.
	XID, Key, Name, Application, Group, Service string
	// Search matches the business key, a suffix of that key, or a substring of the name. Cause matches a substring of
	// the cause, ignoring case.
	Search, Cause string
	Statuses      []string
	// CauseID selects the transactions of one RollbackCause.
	CauseID string
	// Failed selects transactions that were not committed.
	Failed bool
	// Since and Until select transactions that ended at or after Since, and before Until.
	Since, Until time.Time
	// BeganBefore selects transactions that began before this time.
	BeganBefore time.Time
	// Resource selects transactions that had a branch on this resource, and transactions whose resources are unknown.
	Resource string
	// Warning selects transactions with a hazard of this kind. A hazard is a sign
	// that a transaction may not be atomic. The value can also be AnyWarning or
	// PossibleDamage.
	Warning string
	// Limit is the page size (default 50, at most MaxPage). Cursor is the Next value of the previous page.
	Limit  int
	Cursor string
}

// Values of HistoryFilter.Warning that match several kinds of hazard.
const (
	AnyWarning = "any"
	// PossibleDamage matches all hazards except two kinds: refused operations, which
	// leave nothing to repair, and calls whose work could not be verified, which are
	// normal with Java services.
	PossibleDamage = "damage"
)

// ByKey reports whether f looks for a business key.
func (f *HistoryFilter) ByKey() bool { return f.Key != "" || f.Search != "" }

// History lists a page of the finished transactions.
func (c *Client) History(ctx context.Context, f HistoryFilter) (page History, err error) {
	q := make(queryParams)
	q.set("xid", f.XID)
	q.set("key", f.Key)
	q.set("name", f.Name)
	q.set("application", f.Application)
	q.set("group", f.Group)
	q.set("resource", f.Resource)
	q.set("service", f.Service)
	q.set("search", f.Search)
	q.set("cause", f.Cause)
	q.set("causeId", f.CauseID)
	q.set("warning", f.Warning)
	q.set("status", strings.Join(f.Statuses, ","))
	q.setTime("since", f.Since)
	q.setTime("until", f.Until)
	q.setTime("beganBefore", f.BeganBefore)
	if f.Failed {
		q.set("failed", "true")
	}
	q.setPage(f.Limit, f.Cursor)
	return page, c.get(ctx, "history", q, &page)
}
