package ext

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// Seata's protocol commits every branch that has registered under an XID. Suppose
// that a proxy repeats a call to a payment service, and both runs of the handler
// debit an account. The caller sees one successful reply, but both debits would
// commit. This file defines the three texts with which Qiao detects that:
//
//  1. Each call between services carries a Call, which has the call's path: its position
//     in the tree of calls.
//  2. Each run of a handler is a scope, with a random id. The scope adds a Mark with
//     that id to the request key (the idempotency key) of each branch that it registers.
//  3. The reply carries a Receipt, which lists the scope. The initiator, the service
//     that began the transaction, sends all accepted receipts with its commit request.
//
// In the example, the receipt lists only the second run. The coordinator therefore
// sees that the first run's branch is an orphan: work that the initiator does not
// know about. See "Receipts" in tm/DESIGN.md.

// MaxPath is the maximum length of a call's path, in bytes. A call whose path would be longer uses the path of its
// caller.
const MaxPath = 48

// Call is the value of the header Qiao-Call, which accompanies each call between
// services in a global transaction. It is encoded as the XID followed by parameters,
// for example "10.0.0.1:8091:42;path=2.1.;checked=1".
type Call struct {
	XID string
	// Path is the call's position in the tree of calls. It consists of numbers in base 36, each followed by a dot. For
	// example, "2." is the initiator's second call, and "2.1." is a call made by the handler of that call. Path is
	// empty if the initiator does not use receipts.
	Path string
	// Trail replaces Path below a caller that does not use receipts. It has the same
	// form, with one random element for each handler run. It lets the coordinator
	// find a handler's branches if that caller gives the call up.
	Trail string
	// Period is the number of the initiator's last checkpoint before the call (see CallEvent), or 0.
	Period int
	// Checked is true if the transaction is checked, that is, if it rolls back on a
	// problem such as an orphan instead of only reporting it.
	Checked bool
	// Retry is true if the transaction is a retry of a rolled-back transaction.
	Retry bool
	// Repeatable is true if the transaction has repeatable reads. The reply then needs a RepeatableNote.
	Repeatable bool
	// FencedTry is true if the caller works for a fenced try, which may still be cancelled. See xid.InFencedTry.
	FencedTry bool
	// BranchType repeats the header TX_BRANCH_TYPE. It is empty for AT.
	BranchType string
}

// String encodes c.
func (c Call) String() string {
	text := c.XID
	if c.Path != "" {
		text += ";path=" + c.Path
	}
	if c.Trail != "" {
		text += ";trail=" + c.Trail
	}
	if c.Period > 0 {
		text += ";period=" + strconv.Itoa(c.Period)
	}
	if c.Checked {
		text += ";checked=1"
	}
	if c.Retry {
		text += ";retry=1"
	}
	if c.Repeatable {
		text += ";repeatable=1"
	}
	if c.FencedTry {
		text += ";try=1"
	}
	if c.BranchType != "" {
		text += ";type=" + c.BranchType
	}
	return text
}

// ParseCall decodes text. It ignores parameters that are unknown or invalid, and does not validate the XID.
func ParseCall(text string) (c Call) {
	c.XID, text, _ = strings.Cut(text, ";")
	for parameter := range strings.SplitSeq(text, ";") {
		name, value, _ := strings.Cut(parameter, "=")
		switch {
		case name == "path" && isPath(value):
			c.Path = value
		case name == "trail" && isPath(value):
			c.Trail = value
		case name == "period":
			period, _ := parseNumber(value, 16)
			c.Period = int(period)
		case name == "checked":
			c.Checked = value == "1"
		case name == "retry":
			c.Retry = value == "1"
		case name == "repeatable":
			c.Repeatable = value == "1"
		case name == "try":
			c.FencedTry = value == "1"
		case name == "type":
			c.BranchType = value
		}
	}
	return c
}

// RepeatableNote returns the note by which a handler confirms that the coordinator validates its reads. It follows the
// receipt in Qiao-Receipt, after a comma.
func RepeatableNote(transaction int64) string {
	return strconv.FormatInt(transaction, 10) + " repeatable"
}

// NoWorkNote returns the note by which a handler whose write was refused confirms that it has left nothing to undo, not
// even through a failed call. It follows the final receipt in Qiao-Receipt, after a comma.
func NoWorkNote(transaction int64) string { return strconv.FormatInt(transaction, 10) + " no-work" }

// LookupNote returns the note by which a handler without work in a retry confirms that it has looked at its data, so that
// its reply is not taken for a cached one. It follows the receipt in Qiao-Receipt, after a comma.
func LookupNote(transaction int64) string { return strconv.FormatInt(transaction, 10) + " looked-up" }

// NoActionsNote returns the note by which a handler below a Run in a try confirms that neither it nor its calls have
// started an action (see Begin.NoActions). It follows the final receipt in Qiao-Receipt, after a comma.
func NoActionsNote(transaction int64) string {
	return strconv.FormatInt(transaction, 10) + " no-actions"
}

// MaxCallTimeout is the largest value of the parameter "timeout" in Qiao-Call. This value also means that the caller
// has no timeout.
const MaxCallTimeout = 24 * time.Hour

// WithCallTimeout appends the parameter "timeout" to a value of Qiao-Call. The
// parameter is the time from the request's arrival until the caller gives up. It is
// meant for the starter, Qiao's add-on for Java services, so Call has no field for
// it.
func WithCallTimeout(call string, timeout time.Duration) string {
	millis := min(timeout, MaxCallTimeout).Milliseconds()
	return call + ";timeout=" + strconv.FormatInt(max(millis, 1), 10)
}

// WithQueueLimit appends the parameter "wait" to a value of Qiao-Call. The parameter limits how long a Java service
// with the starter may queue for rows. Call WithQueueLimit before WithCallTimeout, because WithoutCallTimeout removes
// everything after the timeout.
func WithQueueLimit(call string, limit time.Duration) string {
	return call + ";wait=" + strconv.FormatInt(limit.Milliseconds(), 10)
}

// WithoutCallTimeout removes the parameter that WithCallTimeout has appended.
func WithoutCallTimeout(call string) string {
	call, _, _ = strings.Cut(call, ";timeout=")
	return call
}

// isPath reports whether text has the form of a non-empty call path, such as "2.1.".
func isPath(text string) bool {
	const pathCharacters = ".0123456789abcdefghijklmnopqrstuvwxyz"
	return len(text) <= MaxPath && strings.HasSuffix(text, ".") && strings.Trim(text, pathCharacters) == ""
}

// Mark identifies the scope that has registered a branch. A scope is one execution of code in a transaction: the
// initiator's function, or one run of a handler. The mark is appended to the branch's request key, as in
// "k1~q~zz~2.1.". At the commit, the coordinator compares the marks with the initiator's Receipt.
type Mark struct {
	// Scope is the scope's random id.
	Scope uint64
	// Path is the path of the call that the scope serves. It is empty for the initiator.
	Path string
}

// markPrefix starts a mark. It is chosen to be unlikely in the request keys that programs choose themselves.
const markPrefix = "~q~"

// String encodes m.
func (m Mark) String() string {
	scope := strconv.AppendUint(make([]byte, 0, 16), m.Scope, 36)
	return markPrefix + string(scope) + "~" + m.Path
}

// ParseMark returns the mark of a request key, if it has one.
func ParseMark(requestKey string) (Mark, bool) {
	_, text, _ := strings.Cut(requestKey, markPrefix)
	scope, path, ok := strings.Cut(text, "~")
	if !ok {
		return Mark{}, false
	}
	if path != "" && !isPath(path) {
		return Mark{}, false
	}
	id, err := strconv.ParseUint(scope, 36, 64)
	return Mark{id, path}, err == nil
}

// trailPrefix starts a trail mark. It must differ from markPrefix: no receipt lists a branch with a trail, and every
// release treats an unlisted branch with an ordinary mark as an orphan.
const trailPrefix = "~t~"

// TrailMark returns the suffix for the request key of a branch whose handler has a trail instead of a path. See
// Call.Trail.
func TrailMark(trail string) string { return trailPrefix + trail }

// ParseTrailMark returns the trail of a request key, if it has one.
func ParseTrailMark(requestKey string) (string, bool) {
	_, trail, _ := strings.Cut(requestKey, trailPrefix)
	return trail, isPath(trail)
}

// Receipt lists the work that a scope knows about: its own branches, and the receipts in the replies that it has
// accepted. Replies carry receipts up to the initiator, which sends its receipt with the commit request. A marked
// branch with work that the receipt does not account for is an orphan.
//
// For example, "42 ?3. zz:2" is a receipt of transaction 42 in which the call "3." is unverified and the scope zz has
// two branches.
type Receipt struct {
	// Transaction is the number at the end of the XID.
	Transaction int64
	// Scopes lists the known scopes with their branch counts. No scope appears twice.
	Scopes []Work
	// Folded summarizes the scopes that did not fit into the encoded receipt, by
	// their count and the sum of their ids.
	Folded Digest
	// Unverified lists the paths of calls that succeeded without a receipt. Branches below these paths are not
	// compared.
	Unverified []string
}

// HasWork reports whether r counts at least one branch.
func (r Receipt) HasWork() bool {
	return r.Folded.Count > 0 || slices.ContainsFunc(r.Scopes, func(w Work) bool { return w.Branches > 0 })
}

// Work states that the scope with the id Scope has registered at least Branches branches.
type Work struct{ Scope, Branches uint64 }

// Digest summarizes a set of scopes by their count and by the sum of their ids, modulo 2^64.
type Digest struct{ Count, Sum uint64 }

// Add adds a scope to the set.
func (d *Digest) Add(scope uint64) {
	d.Count++
	d.Sum += scope
}

// The size limits of an encoded receipt in a reply and in a commit request, in bytes. The limit for replies is small
// because nginx accepts only 4 KiB of headers in total by default.
const (
	maxReplyReceiptBytes  = 1000
	maxCommitReceiptBytes = 16000
)

// String encodes r for a reply.
func (r Receipt) String() string { return r.encode(maxReplyReceiptBytes) }

// Within encodes r like String, for a reply that has only room bytes left. The first few words of the receipt are
// included even if they exceed room.
func (r Receipt) Within(room int) string {
	const (
		// overrun is the number of bytes that encode may write beyond its limit: one more scope or typical path, and
		// the digest.
		overrun = 40
		// minRoom is enough for the transaction's id, one path and one scope. A
		// handler needs those if it sends its reply's headers while it is still
		// running.
		minRoom = 48
	)
	return r.encode(min(max(room-overrun, minRoom), maxReplyReceiptBytes))
}

// encode encodes r in about room bytes. Scopes that do not fit are folded into the digest. Unverified paths that do not
// fit are dropped, which can cause a false mismatch, but cannot hide a real mismatch.
func (r Receipt) encode(room int) string {
	text := strconv.AppendInt(make([]byte, 0, 64), r.Transaction, 10)
	for _, path := range r.Unverified {
		if len(text) < room {
			text = append(text, " ?"...)
			text = append(text, path...)
		}
	}
	for _, w := range r.Scopes {
		if len(text) < room {
			text = appendPair(append(text, ' '), w.Scope, w.Branches)
		} else if w.Branches > 0 {
			// A scope without branches is left out of the digest. The coordinator never
			// sees such a scope, so its own sum would differ.
			r.Folded.Add(w.Scope)
		}
	}
	if r.Folded.Count > 0 {
		text = appendPair(append(text, " +"...), r.Folded.Count, r.Folded.Sum)
	}
	return string(text)
}

// ParseReceipt decodes text, and reports whether it is a receipt.
func ParseReceipt(text string) (r Receipt, ok bool) {
	id, words, _ := strings.Cut(text, " ")
	r.Transaction, ok = parseNumber(id, 64)
	if !ok || len(text) > 2*maxCommitReceiptBytes {
		return Receipt{}, false
	}
	for word := range strings.FieldsSeq(words) {
		switch word[0] {
		case '?':
			path := word[1:]
			r.Unverified = append(r.Unverified, path)
			ok = isPath(path)
		case '+':
			r.Folded.Count, r.Folded.Sum, ok = parsePair(word[1:])
		default:
			var w Work
			w.Scope, w.Branches, ok = parsePair(word)
			r.Scopes = append(r.Scopes, w)
		}
		if !ok {
			return Receipt{}, false
		}
	}
	return r, true
}

func base36(n uint64) string { return strconv.FormatUint(n, 36) }

// appendPair appends "a:b", with both numbers in base 36.
func appendPair(text []byte, a, b uint64) []byte {
	text = strconv.AppendUint(text, a, 36)
	text = append(text, ':')
	return strconv.AppendUint(text, b, 36)
}

// parsePair decodes the output of appendPair.
func parsePair(text string) (a, b uint64, ok bool) {
	first, second, _ := strings.Cut(text, ":")
	a, errA := strconv.ParseUint(first, 36, 64)
	b, errB := strconv.ParseUint(second, 36, 64)
	return a, b, errA == nil && errB == nil
}
