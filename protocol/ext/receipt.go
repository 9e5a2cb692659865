package ext

import (
	"strconv"
	"strings"
	"time"
)

// MaxPath is the length of the longest path of a call. Deeper calls have the path of their caller.
const MaxPath = 48

// Call is the value of the header Qiao-Call: the XID, and then parameters, each after a semicolon.
type Call struct {
	XID string
	// Path is the call's place in the tree of calls: numbers in base 36, each followed by a dot. It is empty if the
	// initiator takes no receipts.
	Path string
	// Trail takes the place of Path below a caller that takes no receipts. It has a step for each handler's run.
	Trail string
	// Checked says that the transaction refuses hazards.
	Checked bool
	// Retry says that the transaction repeats one that was rolled back.
	Retry bool
	// BranchType repeats TX_BRANCH_TYPE, unless that is AT.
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
	if c.Checked {
		text += ";checked=1"
	}
	if c.Retry {
		text += ";retry=1"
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
		switch name, value, _ := strings.Cut(parameter, "="); {
		case name == "path" && isPath(value):
			c.Path = value
		case name == "trail" && isPath(value):
			c.Trail = value
		case name == "checked":
			c.Checked = value == "1"
		case name == "retry":
			c.Retry = value == "1"
		case name == "type":
			c.BranchType = value
		}
	}
	return c
}

// MaxCallTimeout is the largest value of the parameter timeout. It also stands for a caller that never gives up.
const MaxCallTimeout = 24 * time.Hour

// WithCallTimeout appends the parameter timeout to a value of Qiao-Call. It says how long after the request's arrival
// the caller gives up. It is meant for the Java starter, so Call has no field for it.
func WithCallTimeout(call string, timeout time.Duration) string {
	return call + ";timeout=" + strconv.FormatInt(max(min(timeout, MaxCallTimeout).Milliseconds(), 1), 10)
}

// WithQueueLimit appends the parameter wait to a value of Qiao-Call. It says how long a Java service with the starter
// may queue for rows. It goes before the parameter timeout.
func WithQueueLimit(call string, limit time.Duration) string {
	return call + ";wait=" + strconv.FormatInt(limit.Milliseconds(), 10)
}

// WithoutCallTimeout reverses WithCallTimeout.
func WithoutCallTimeout(call string) string {
	call, _, _ = strings.Cut(call, ";timeout=")
	return call
}

func isPath(text string) bool {
	return len(text) <= MaxPath && strings.HasSuffix(text, ".") && strings.Trim(text, ".0123456789abcdefghijklmnopqrstuvwxyz") == ""
}

// Mark is the end of a branch's request key. It names the scope that has registered the branch.
type Mark struct {
	Scope uint64
	// Path is that of the call that the scope serves. The initiator's is empty.
	Path string
}

// markPrefix is unusual enough not to occur in the request keys that programs choose.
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
	if !ok || path != "" && !isPath(path) {
		return Mark{}, false
	}
	id, err := strconv.ParseUint(scope, 36, 64)
	return Mark{id, path}, err == nil
}

// trailPrefix differs from markPrefix, because every release takes a marked branch that no receipt lists for an orphan.
const trailPrefix = "~t~"

// TrailMark returns the end of the request key for a branch of a handler that has a trail in place of a path.
func TrailMark(trail string) string { return trailPrefix + trail }

// ParseTrailMark returns the trail of a request key, if it has one.
func ParseTrailMark(requestKey string) (string, bool) {
	_, trail, _ := strings.Cut(requestKey, trailPrefix)
	return trail, isPath(trail)
}

// Receipt lists the work that a scope knows of: its own, and that of the replies that it has accepted.
type Receipt struct {
	// Transaction is the number at the end of the XID.
	Transaction int64
	// Scopes has each scope once.
	Scopes []Work
	// Folded stands for the scopes for which there was no room.
	Folded Digest
	// Unverified has the paths of calls that succeeded without a receipt.
	Unverified []string
}

// Work says that a scope has registered at least so many branches.
type Work struct{ Scope, Branches uint64 }

// Digest identifies a set of scopes by their number and the sum of their ids, modulo 2^64.
type Digest struct{ Count, Sum uint64 }

// Add adds a scope to the set.
func (d *Digest) Add(scope uint64) { d.Count, d.Sum = d.Count+1, d.Sum+scope }

// The room for a receipt in bytes. By default nginx takes 4 KiB of headers in all.
const (
	replyRoom  = 1000
	commitRoom = 16000
)

// String encodes r for a reply.
func (r Receipt) String() string { return r.encode(replyRoom) }

// Within is String for a reply that has room for only so many bytes. The first words are kept in any case.
func (r Receipt) Within(room int) string {
	const (
		// overrun is what encode may add once the room is nearly full: a scope or a usual path, and the sum.
		overrun = 40
		// least leaves room for the id, and the path and scope that a provisional receipt needs.
		least = 48
	)
	return r.encode(min(max(room-overrun, least), replyRoom))
}

// encode leaves out the unverified paths that do not fit. That can cause a needless mismatch, but cannot hide one.
func (r Receipt) encode(room int) string {
	text := strconv.AppendInt(make([]byte, 0, 64), r.Transaction, 10)
	for _, path := range r.Unverified {
		if len(text) < room {
			text = append(append(text, " ?"...), path...)
		}
	}
	for _, w := range r.Scopes {
		if len(text) < room {
			text = appendPair(append(text, ' '), w.Scope, w.Branches)
		} else if w.Branches > 0 { // the coordinator cannot add up a scope that it has never seen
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
	if r.Transaction, ok = parseNumber(id, 64); !ok || len(text) > 2*commitRoom {
		return Receipt{}, false
	}
	for word := range strings.FieldsSeq(words) {
		switch word[0] {
		case '?':
			r.Unverified, ok = append(r.Unverified, word[1:]), isPath(word[1:])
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

func appendPair(text []byte, a, b uint64) []byte {
	return strconv.AppendUint(append(strconv.AppendUint(text, a, 36), ':'), b, 36)
}

func parsePair(text string) (a, b uint64, ok bool) {
	first, second, _ := strings.Cut(text, ":")
	a, errA := strconv.ParseUint(first, 36, 64)
	b, errB := strconv.ParseUint(second, 36, 64)
	return a, b, errA == nil && errB == nil
}
