package history

import (
	"cmp"
	"context"
	"hash/fnv"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage/archive"
)

const (
	// A summary stops after the block in which it reaches maxSummarized rollbacks.
	maxSummarized = 50_000
	// maxCauses is the maximum number of causes that a summary distinguishes. It returns the listedCauses most frequent
	// ones, each with up to listedNames transaction names.
	maxCauses    = 1000
	listedCauses = 10
	listedNames  = 3
	// significantBytes is how many bytes of a message's words determine its cause. The end of a long message must not
	// count, because the message was truncated at a point that depends on the length of the ids in it.
	significantBytes = 400
)

// rollbackSummary is the state of one call of Rollbacks.
type rollbackSummary struct {
	operator.Rollbacks
	// oldest is the earliest end time that counts.
	oldest int64
	// seen holds the hashes of the XIDs counted so far, because a record can occur in several blocks.
	seen   map[archive.Term]bool
	causes map[string]*operator.RollbackCause
}

// Rollbacks summarizes the transactions that have ended without a commit since the given time, grouped by cause. The
// result is marked as partial if there are too many, or if reading them takes longer than budget.
func (h *History) Rollbacks(ctx context.Context, since time.Time, budget time.Duration) (operator.Rollbacks, error) {
	s := rollbackSummary{
		Rollbacks: operator.Rollbacks{Since: since.UTC(), Causes: []operator.RollbackCause{}},
		// The last bound is the time of the lowest block id. It keeps the scan away
		// from the ids below, which hold checkpoints rather than records.
		oldest: max(since.UnixMilli(), h.cfg.retentionCutoffs()[classFailed], firstBlockID>>serialBits),
		seen:   map[archive.Term]bool{},
		causes: map[string]*operator.RollbackCause{},
	}
	err := h.withArchive(ctx, func() (err error) {
		s.Coverage, err = h.writer.coverage(ctx)
		return err
	})
	if err != nil {
		return operator.Rollbacks{}, err
	}
	s.Coverage.Gaps = slices.DeleteFunc(s.Coverage.Gaps, func(g operator.Gap) bool { return g.To.Before(since) })
	if err := s.scan(ctx, h, budget); err != nil {
		return operator.Rollbacks{}, err
	}
	s.listCauses()
	return s.Rollbacks, nil
}

// scan reads the blocks of failed transactions, newest first, and counts their records.
func (s *rollbackSummary) scan(ctx context.Context, h *History, budget time.Duration) error {
	began := time.Now()
	r := archive.Range{Before: firstIDAt(endOfTime), Until: endOfTime, Limit: listLimit}
	for {
		list, err := h.listBlocks(ctx, r)
		if err != nil {
			return err
		}
		for i := range list {
			b := &list[i]
			if latestTime(b) < s.oldest {
				return nil
			}
			if s.Total >= maxSummarized || time.Since(began) > budget {
				s.Partial = true
				return nil
			}
			r.Before = b.ID
			if b.Class != classFailed {
				continue
			}
			if err := h.eachRecordInBlock(ctx, b, &s.Coverage, s.add); err != nil {
				return err
			}
		}
		if len(list) < r.Limit {
			return nil
		}
	}
}

// add counts a record. It skips fragments, which are pieces of timelines that are
// stored in the form of records. It copies the strings that it keeps, because they
// would otherwise keep their whole block in memory.
func (s *rollbackSummary) add(r *record) {
	hash := archive.TermOf(r.xid)
	if r.isFragment() || r.ended < s.oldest || s.seen[hash] {
		return
	}
	s.seen[hash] = true
	s.Total++
	message := r.cause()
	id := causeID(message)
	c := s.causes[id]
	if c == nil {
		if len(s.causes) >= maxCauses {
			return
		}
		c = &operator.RollbackCause{ID: id}
		s.causes[id] = c
	}
	c.Count++
	if ended := utc(r.ended); !ended.Before(c.Ended) {
		// The latest rollback is the example for its cause.
		c.XID = strings.Clone(r.xid)
		c.Ended = ended
		c.Message = strings.Clone(message)
	}
	switch {
	case slices.Contains(c.Names, r.name):
	case len(c.Names) < listedNames:
		c.Names = append(c.Names, strings.Clone(r.name))
	default:
		c.MoreNames = true
	}
}

// listCauses puts the most frequent causes into the result.
func (s *rollbackSummary) listCauses() {
	sorted := slices.SortedFunc(maps.Values(s.causes), func(a, b *operator.RollbackCause) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), b.Ended.Compare(a.Ended), cmp.Compare(a.ID, b.ID))
	})
	for _, c := range sorted[:min(len(sorted), listedCauses)] {
		slices.Sort(c.Names)
		// A record does not store its resource ids, so treat every word as a possible DSN with a password.
		c.Message = nonSpace.ReplaceAllStringFunc(c.Message, protocol.HideCredentials)
		s.Causes = append(s.Causes, *c)
	}
}

var nonSpace = regexp.MustCompile(`[^\s"]+`)

// causeID returns a hash that groups similar error messages. It ignores ids, numbers and ASCII punctuation, so "order
// A7 lacks 2.50" and "order B12 lacks 30" have the same ID. HTTP status codes do count. Otherwise an outage (503) could
// hide among declined cards (402).
func causeID(message string) string {
	if message == "" {
		return "none"
	}
	message = strings.ReplaceAll(message, "µs", "us") // An ASCII unit stays part of its number, as in "12us".
	words := make([]byte, 0, significantBytes)
	previous := ""
	for i := 0; i < len(message) && len(words) < significantBytes; i++ {
		start := i
		for i < len(message) && isAlphanumeric(message[i]) {
			i++
		}
		word := message[start:i]
		if !looksLikeID(word) || isStatusCode(previous, word) {
			words = append(words, word...)
		}
		previous = cmp.Or(word, previous)
		if i < len(message) && message[i] >= utf8.RuneSelf {
			// Keep non-ASCII text byte by byte, because Chinese has no spaces around numbers.
			words = append(words, message[i])
		}
	}
	hash := fnv.New64a()
	hash.Write(words)
	return strconv.FormatUint(hash.Sum64(), 16)
}

func isAlphanumeric(c byte) bool {
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}

// looksLikeID reports whether a word looks like a number or an id. A part of a UUID may have no digit, as in "beef".
func looksLikeID(word string) bool {
	if strings.ContainsAny(word, "0123456789") {
		return true
	}
	return len(word) >= 4 && strings.TrimLeft(word, "abcdefABCDEF") == ""
}

// wordsBeforeStatus are the words that typically precede an HTTP status code in a message.
var wordsBeforeStatus = []string{"status", "statuscode", "code", "http", "returned", "answered"}

// isStatusCode reports whether word looks like an HTTP status code, given the previous word of the message.
func isStatusCode(previous, word string) bool {
	threeDigits := len(word) == 3 && strings.Trim(word, "0123456789") == ""
	return threeDigits && slices.Contains(wordsBeforeStatus, strings.ToLower(previous))
}
