package ext

import (
	"math"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// The limits of a transaction's timeout.
const (
	// MaxSeataTimeout is the longest timeout that fits the 32-bit field of GlobalBegin, about 24.8 days.
	MaxSeataTimeout = math.MaxInt32 * time.Millisecond
	// MaxTimeout is the longest timeout that the Begin extension can carry: ten years, including up to three leap days.
	MaxTimeout = (10*365 + 3) * 24 * time.Hour
)

// Begin is sent with GlobalBegin. A request that is sent twice starts two transactions, even if it has a business key.
type Begin struct {
	// The business key: the application's name for the transaction, such as an order number. It is truncated to 256
	// bytes.
	BusinessKey string `head:"qiao-key"`
	// The record of an idempotency key. It is honoured only if a node sends it on behalf of an HTTP caller. If the key
	// is already in use, the response has the earlier record under this key, and the earlier XID in its body.
	Idempotency string `head:"qiao-claim"`
	// The transaction is checked: its commit will be refused if the branches do not match the receipt. Continue only if
	// the response has a Verdict.
	Checked bool `head:"qiao-checked"`
	// The begin counts as the transaction's first KeepAlive.
	KeepAlive bool `head:"qiao-keep-alive"`
	// A timeout that does not fit into 32 bits. It is honoured only if the body has the largest 32-bit timeout,
	// 2147483647. A longer timeout than 3,653 days is reduced to that. The response shows whether the timeout applies:
	// see Begun.
	Timeout Millis `head:"qiao-timeout"`
	// The XID of the rolled-back transaction that this transaction retries. It is shown to operators.
	RetryOf string `head:"qiao-retry-of"`
	// The XID of an outer transaction that is suspended until this transaction ends. CheckDecided and CheckRead report
	// a deadlock if the outer transaction holds one of their rows.
	Inside string `head:"qiao-inside"`
}

// Head encodes e.
func (e Begin) Head() Head {
	return putNonEmpty(nil,
		protocol.HeadBusinessKey, e.BusinessKey,
		protocol.HeadClaim, e.Idempotency,
		protocol.HeadChecked, flagText(e.Checked),
		protocol.HeadKeepAlive, flagText(e.KeepAlive),
		protocol.HeadTimeout, e.Timeout.text(),
		protocol.HeadRetryOf, e.RetryOf,
		protocol.HeadInside, e.Inside)
}

// ParseBegin decodes h.
func ParseBegin(h Head) Begin {
	timeout, valid := parseNumber(h[protocol.HeadTimeout], 64)
	return Begin{
		BusinessKey: h[protocol.HeadBusinessKey],
		Idempotency: h[protocol.HeadClaim],
		Checked:     h[protocol.HeadChecked] != "",
		KeepAlive:   h[protocol.HeadKeepAlive] != "",
		Timeout:     Millis{timeout, valid},
		RetryOf:     h[protocol.HeadRetryOf],
		Inside:      h[protocol.HeadInside],
	}
}

// SplitTimeout converts a timeout to the values for GlobalBegin's body and for Begin.Timeout. The second value is set
// only if the timeout does not fit the body. SplitTimeout rounds up to whole milliseconds, so that the coordinator does
// not time out before the caller.
func SplitTimeout(timeout time.Duration) (body int32, long Millis) {
	millis := (min(timeout, MaxTimeout) + time.Millisecond - 1).Milliseconds()
	if millis > math.MaxInt32 {
		return math.MaxInt32, Millis{millis, true}
	}
	return int32(max(millis, math.MinInt32)), Millis{}
}

// LongTimeout returns the timeout that overrides body, the timeout in the request's body. The result's field Valid is
// false if body applies.
func (e Begin) LongTimeout(body int32) Millis {
	if body != math.MaxInt32 || e.Timeout.N <= math.MaxInt32 {
		return Millis{}
	}
	return Millis{min(e.Timeout.N, MaxTimeout.Milliseconds()), true}
}

// Begun is sent with the successful response to GlobalBegin. The response to a checked Begin also has a Verdict.
type Begun struct {
	// The timeout that applies instead of the timeout in the request's body.
	Timeout Millis `head:"qiao-timeout"`
	Verdict
}

// Head encodes e.
func (e Begun) Head() Head {
	return putNonEmpty(e.Verdict.Head(), protocol.HeadTimeout, e.Timeout.text())
}

// ParseBegun decodes h.
func ParseBegun(h Head) Begun { return Begun{ParseBegin(h).Timeout, ParseVerdict(h)} }

// Commit is sent with GlobalCommit.
type Commit struct {
	// The initiator's receipt. The coordinator compares it with the registered branches in the step that decides the
	// transaction. A receipt that is invalid or belongs to another transaction counts as a mismatch.
	Receipt *Receipt `head:"qiao-receipt"`
	// A mismatch rolls the transaction back. Without this flag, a mismatch is only reported.
	Checked bool `head:"qiao-checked"`
	// The names of the initiator's calls in the order of their numbers, so that the report of a mismatch can name the
	// call. The names are query-escaped and separated by spaces. The last names may be omitted.
	Calls CallNames `head:"qiao-calls"`
	// The transaction rolls back if a Seata client has reported an XA branch as failed. This has the same effect as the
	// setting `xa-failure-rolls-back`.
	RollbackOnXAFailure bool `head:"qiao-xa-failure"`
	// One letter for each period: the first for the time before the first [checkpoint](../tm/DESIGN.md#failed-calls),
	// and another for each checkpoint. A Seata client's work is an orphan if it was registered in a period `f`. In a
	// period `v`, it is an orphan if a handler has reported a failed call.
	Periods Periods `head:"qiao-periods"`
	// Together with `qiao-checked`: the transaction rolls back if `qiao-periods` reveals an orphan, or if there is work
	// for a caller that has given up. Otherwise both cases are only reported.
	RollbackOnFailedCalls bool `head:"qiao-failed-calls"`
}

// Head encodes e.
func (e Commit) Head() Head {
	h := putNonEmpty(nil, protocol.HeadXAFailure, flagText(e.RollbackOnXAFailure))
	if e.Receipt == nil {
		return h
	}
	return putNonEmpty(h,
		protocol.HeadPeriods, string(e.Periods),
		protocol.HeadFailedCalls, flagText(e.RollbackOnFailedCalls),
		protocol.HeadReceipt, e.Receipt.encode(maxCommitReceiptBytes),
		protocol.HeadChecked, flagText(e.Checked),
		protocol.HeadCalls, string(e.Calls))
}

// ParseCommit decodes h. An invalid receipt is decoded as an empty receipt of transaction 0, which causes a mismatch.
func ParseCommit(h Head) Commit {
	onXAFailure := h[protocol.HeadXAFailure] != ""
	if h[protocol.HeadReceipt] == "" {
		return Commit{RollbackOnXAFailure: onXAFailure}
	}
	receipt, _ := ParseReceipt(h[protocol.HeadReceipt])
	return Commit{
		Receipt:               &receipt,
		Checked:               h[protocol.HeadChecked] != "",
		Calls:                 CallNames(h[protocol.HeadCalls]),
		RollbackOnXAFailure:   onXAFailure,
		Periods:               Periods(h[protocol.HeadPeriods]),
		RollbackOnFailedCalls: h[protocol.HeadFailedCalls] != "",
	}
}

// Verdict reports the result of comparing a receipt with the branches. It is sent together with the Outcome of a
// Commit. It is also sent with the successful response to a checked Begin, to confirm that the node can compare
// receipts.
type Verdict struct {
	// The node that served the request compares receipts.
	Compared bool `head:"qiao-compared"`
	// A sentence that describes how the branches differ from the receipt.
	Mismatch string `head:"qiao-mismatch"`
	// The kind of hazard that the mismatch is: `orphan-branch` or `lost-branch`.
	Kind HazardKind `head:"qiao-hazard"`
	// The name of the initiator's call that led to the orphan, taken from `qiao-calls`.
	Call string `head:"qiao-call"`
}

// Head encodes e.
func (e Verdict) Head() Head {
	return putNonEmpty(nil,
		protocol.HeadCompared, flagText(e.Compared),
		protocol.HeadMismatch, e.Mismatch,
		protocol.HeadHazard, string(e.Kind),
		protocol.HeadCall, e.Call)
}

// ParseVerdict decodes h.
func ParseVerdict(h Head) Verdict {
	return Verdict{
		Compared: h[protocol.HeadCompared] != "",
		Mismatch: h[protocol.HeadMismatch],
		Kind:     HazardKind(h[protocol.HeadHazard]),
		Call:     h[protocol.HeadCall],
	}
}

// Rollback is sent with GlobalRollback, and with the GlobalReport of a saga that has failed.
type Rollback struct {
	// The application's reason for the rollback, which is shown to operators. It is truncated to 1,000 bytes.
	Cause string `head:"qiao-cause"`
	// The rollback was caused by a timeout: that of the transaction itself, of its caller, or of one of its calls.
	Late bool `head:"qiao-late"`
}

// Head encodes e.
func (e Rollback) Head() Head {
	return putNonEmpty(nil, protocol.HeadCause, e.Cause, protocol.HeadLate, flagText(e.Late))
}

// ParseRollback decodes h.
func ParseRollback(h Head) Rollback {
	return Rollback{h[protocol.HeadCause], h[protocol.HeadLate] != ""}
}

// Outcome is sent with the successful response to GlobalCommit and GlobalRollback. The response to a rollback also has
// a Conflict if the transaction's last lock request was refused, even if another service made that request.
type Outcome struct {
	// The actual global status, as Seata's number. The status in the body may differ, because it is chosen to make a
	// Java client react correctly.
	Status protocol.GlobalStatus `head:"qiao-status"`
	// Sent with the status Finished, which means that the coordinator does not know the transaction. The flag
	// guarantees that the coordinator forgets only transactions that ended long ago or had done nothing. So this
	// transaction is not committed, unless an earlier request committed it. Without the flag, Finished means that the
	// outcome is unknown.
	NeverCommitted bool `head:"qiao-never"`
	Conflict
}

// Head encodes e.
func (e Outcome) Head() Head {
	return putNonEmpty(e.Conflict.Head(),
		protocol.HeadStatus, numberText(int64(e.Status), true),
		protocol.HeadNever, flagText(e.NeverCommitted))
}

// ParseOutcome decodes h, and reports whether h has a status. A status that cannot be parsed is decoded as Seata's
// status UnKnown.
func ParseOutcome(h Head) (Outcome, bool) {
	status, _ := parseNumber(h[protocol.HeadStatus], 8)
	e := Outcome{
		Status:         protocol.GlobalStatus(status),
		NeverCommitted: h[protocol.HeadNever] != "",
		Conflict:       ParseConflict(h),
	}
	return e, h[protocol.HeadStatus] != ""
}

// Register is sent with BranchRegister. If another transaction holds the rows, the response is Seata's usual failure,
// with a Conflict added.
type Register struct {
	// An idempotency key, unique in the transaction. A repeated request returns the id of the branch that the first
	// request registered. For a client with `seata-undo`, the successful response echoes the key. Such a client must
	// count a marked branch in its receipt only if the key is echoed, because an older leader may have ignored it.
	RequestKey string `head:"qiao-request"`
	// How long the node may hold the request while it waits for the rows to become free. The node may refuse sooner,
	// for example on a shared store; the client should then poll. Without this key, the node expects the client to
	// poll.
	Wait Millis `head:"qiao-wait"`
	// The length in bytes of the lock key's prefix whose rows need only a shared lock. The branch's undo must commute
	// with the changes of the other holders. A coordinator that cannot share locks takes exclusive locks instead.
	Shared int `head:"qiao-shared"`
	// Describes the rows after the `qiao-shared` prefix that are shared only within a named group. The format is
	// `end:name,end:name`, in at most 1,024 bytes. Each `end` is the offset in the lock key at which the group's rows
	// end. The SDK builds a group's name from the table's counters that go up: it converts their names to lower case,
	// query-escapes and sorts them, and joins them with `&`. A coordinator that does not support groups locks these
	// rows exclusively.
	Groups protocol.LockGroups `head:"qiao-lock-groups"`
}

// Head encodes e.
func (e Register) Head() Head { return e.AddTo(nil) }

// AddTo encodes e into h and returns the map, so that a caller can reuse a map. h may be nil.
func (e Register) AddTo(h Head) Head {
	return putNonEmpty(h,
		protocol.HeadRequest, e.RequestKey,
		protocol.HeadWait, e.Wait.text(),
		protocol.HeadShared, numberText(int64(e.Shared), e.Shared > 0),
		protocol.HeadLockGroups, string(e.Groups))
}

// ParseRegister decodes h.
func ParseRegister(h Head) Register {
	shared, _ := parseNumber(h[protocol.HeadShared], 32)
	return Register{
		RequestKey: h[protocol.HeadRequest],
		Wait:       parseMillis(h[protocol.HeadWait]),
		Shared:     int(max(shared, 0)),
		Groups:     protocol.LockGroups(h[protocol.HeadLockGroups]),
	}
}

// Conflict is sent with a response that refuses a request because of row locks.
type Conflict struct {
	// The XID of the transaction that holds or has reserved one of the rows.
	Holder string `head:"qiao-holder"`
	// A sentence that names the row. It is sent with the response to Reserve or another lock query, and in an Outcome.
	Message string `head:"qiao-conflict"`
	// A sentence that names the transactions that are waiting for each other. The caller is the deadlock's victim, and
	// must roll back.
	Deadlock string `head:"qiao-deadlock"`
}

// Head encodes e.
func (e Conflict) Head() Head {
	return putNonEmpty(nil, protocol.HeadHolder, e.Holder, protocol.HeadConflict, e.Message, protocol.HeadDeadlock, e.Deadlock)
}

// ParseConflict decodes h.
func ParseConflict(h Head) Conflict {
	return Conflict{h[protocol.HeadHolder], h[protocol.HeadConflict], h[protocol.HeadDeadlock]}
}
