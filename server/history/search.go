package history

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage/archive"
)

// This file searches the history of finished transactions. Each transaction is a
// record, and records are stored in compressed blocks, ordered by the end time of
// their latest record. A search lists the blocks from newest to oldest, skips those
// whose Bloom filter lacks the wanted value (the "term"), and filters the records of
// the others. A cursor is a position in the results: an end time and an XID.
//
// Committed and failed transactions are in separate classes of blocks. Blocks also
// hold fragments, the pieces of a transaction's timeline of events. A fragment lies
// directly before its record, or in a block of a third class, classLoose.

// After pageTime, a search returns the results so far with a cursor to continue from. After searchTimeout, it fails.
const (
	pageTime      = 500 * time.Millisecond
	searchTimeout = 10 * time.Second
)

// search is the state of one call of Search. A search makes one "run" over the
// blocks, from newest to oldest. A search by business key may make a second run for
// the "demoted" records, which are listed after all others. These are the
// transactions that a saga engine began and then abandoned, usually because the key
// was already in use.
type search struct {
	operator.HistoryFilter
	order ordering
	// from is where the current run starts. A record matches only if its cursor is lower, and has the same value of
	// demoted.
	from cursor
	// floor is the cursor of the last item, once the page is full. Only records with a higher cursor can still enter
	// the page.
	floor cursor
	// skippedDemoted is true if a matching record was skipped because it is demoted, and so belongs to the second run.
	skippedDemoted bool
	// oldest is the earliest end time that can match, for each class.
	oldest [numClasses]int64
	page   operator.History
	// attached maps the XID of each matching record to the fragment that is stored directly before it.
	attached map[string]string
	// hazards is nil unless the search is by warning. Such a search finds the
	// transactions that have a hazard, a sign that they may not be atomic.
	hazards *hazardIndex
}

// Search returns a page of the finished transactions that f selects. f.Limit must be positive.
func (h *History) Search(ctx context.Context, f operator.HistoryFilter) (operator.History, error) {
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	s, err := newSearch(f, h.cfg.retentionCutoffs())
	if err != nil {
		return s.page, err
	}
	err = h.withArchive(ctx, func() (err error) {
		s.page.Coverage, err = h.writer.coverage(ctx)
		return err
	})
	if err != nil {
		return s.page, err
	}
	if err := s.run(ctx, h); err != nil {
		return s.page, err
	}
	if s.needsSecondRun() {
		s.startAt(cursor{demoted: true, ended: endOfTime})
		if err := s.run(ctx, h); err != nil {
			return s.page, err
		}
	}
	s.addTimelines(ctx, h)
	return s.page, nil
}

// newSearch prepares a search for f. It returns a search even if it also returns an error for an invalid cursor.
func newSearch(f operator.HistoryFilter, oldest [numClasses]int64) (*search, error) {
	s := &search{HistoryFilter: f, oldest: oldest, page: operator.History{Items: []operator.Finished{}}, attached: map[string]string{}}
	s.Key = protocol.Truncate(f.Key, protocol.MaxBusinessKey)
	s.Name = clip(f.Name)
	s.Cause = strings.ToLower(f.Cause)
	s.order = orderOf(&f)
	s.floor = cursor{demoted: true} // the lowest possible cursor, so every record can enter the page
	for class := range s.oldest {
		// The last bound is the time of the lowest block id. It keeps the search
		// away from the ids below, which hold checkpoints rather than records.
		s.oldest[class] = max(s.oldest[class], f.Since.UnixMilli(), firstBlockID>>serialBits)
	}
	onlyFailures := f.Failed || f.Cause != "" || f.CauseID != ""
	excludesCommitted := len(f.Statuses) > 0 && !slices.Contains(f.Statuses, protocol.StatusCommitted.String())
	if onlyFailures || excludesCommitted {
		s.oldest[classCommitted] = math.MaxInt64 // No committed transaction can match.
	}
	from, err := parseCursor(f.Cursor)
	s.startAt(from)
	return s, err
}

// startAt sets the cursor at which the next run starts, limited by the filter's Until.
func (s *search) startAt(from cursor) {
	if !s.Until.IsZero() && s.Until.UnixMilli() <= from.ended {
		from = cursor{demoted: from.demoted, ended: s.Until.UnixMilli()}
	}
	s.from = from
	if from.demoted {
		s.oldest[classCommitted] = math.MaxInt64 // A demoted record is never a commit.
	}
}

// needsSecondRun reports whether the second run is needed. That is so if the first run has reached the end of the
// history, and this page or an earlier page may have skipped demoted records.
func (s *search) needsSecondRun() bool {
	firstRunComplete := !s.from.demoted && s.page.Next == ""
	mayHaveSkipped := s.skippedDemoted || s.Cursor != ""
	return s.order.demotes && firstRunComplete && mayHaveSkipped
}

// run reads blocks, newest first, until no older block can change the page or pageTime has passed.
func (s *search) run(ctx context.Context, h *History) error {
	// A block's id starts with the time of its latest record. So a block with a
	// wanted record can have an id up to blockSpan later.
	r := archive.Range{Before: firstIDAt(s.from.ended + blockSpan + 1), Until: s.from.ended, Limit: listLimit}
	if text := cmp.Or(s.XID, s.Key, s.Name, s.Service, s.Application); text != "" {
		r.Term = archive.TermOf(text)
	}
	if s.Warning != "" {
		s.hazards = newHazardIndex(s, h)
		r.Term = cmp.Or(r.Term, longTerm) // See mayMatch.
	}
	began := time.Now()
	for {
		list, err := h.listBlocks(ctx, r)
		if err != nil {
			return err
		}
		for i := range list {
			b := &list[i]
			last := latestTime(b)
			tooOld := last < max(s.floor.ended, s.oldest[classFailed])
			foundXID := s.XID != "" && len(s.page.Items) > 0
			if tooOld || foundXID {
				return nil
			}
			// The page may end early only if the next page would start further back than this run did.
			madeProgress := i > 0 && last+1 < s.from.ended
			if madeProgress && s.XID == "" && time.Since(began) > pageTime {
				s.order.endAt(&s.page, cursor{demoted: s.from.demoted, ended: last + 1})
				return nil
			}
			commitsTooOld := b.Class == classCommitted && last < s.oldest[classCommitted]
			if b.Class != classLoose && !commitsTooOld {
				if err := s.addMatches(ctx, h, b, r.Term); err != nil {
					return err
				}
			}
			r.Before = b.ID
		}
		if len(list) < r.Limit {
			return nil
		}
	}
}

func (h *History) listBlocks(ctx context.Context, r archive.Range) (list []archive.Block, err error) {
	err = h.withArchive(ctx, func() (err error) { list, err = h.cfg.Archive.List(ctx, r); return err })
	return list, err
}

func (h *History) readBlock(ctx context.Context, b *archive.Block) (data []byte, err error) {
	err = h.withArchive(ctx, func() (err error) { data, err = h.cfg.Archive.Read(ctx, b.ID); return err })
	return data, err
}

// mayMatch reports whether block b may contain a match, and so must be read. term is the Bloom filter term with which
// the blocks were listed.
func (s *search) mayMatch(ctx context.Context, b *archive.Block, term archive.Term) (bool, error) {
	if s.hazards == nil {
		return b.Filter.MayHave(term), nil
	}
	// This is a search by warning. If it also has a value to match, the filter must
	// contain that value. Otherwise term is longTerm, and the block is read if a
	// hazard occurred near its time, or if it has a long transaction, whose hazard
	// may be much older.
	if term != longTerm && !b.Filter.MayHave(term) {
		return false, nil
	}
	hazardNearby, err := s.hazards.mayBeIn(ctx, b)
	return hazardNearby || b.Filter.MayHave(term), err
}

// addMatches adds the matches in a block to the page.
func (s *search) addMatches(ctx context.Context, h *History, b *archive.Block, term archive.Term) error {
	mayMatch, err := s.mayMatch(ctx, b, term)
	if err != nil {
		return err
	}
	if !mayMatch {
		return nil
	}

	var lastFragment record
	var matches []record
	fragments := map[string]string{}
	err = h.eachRecordInBlock(ctx, b, &s.page.Coverage, func(r *record) {
		if r.isFragment() {
			lastFragment = *r
		} else if s.matches(r) && s.inRange(r) {
			matches = append(matches, *r)
			if lastFragment.xid == r.xid {
				fragments[r.xid] = lastFragment.name
			}
		}
	})
	if err != nil {
		return err
	}
	if s.hazards != nil {
		matches, err = s.hazards.keepMatching(ctx, matches)
		if err != nil {
			return err
		}
	}

	for i := range matches {
		f := matches[i].export()
		s.page.Items = append(s.page.Items, f)
		s.attached[f.XID] += strings.Clone(fragments[f.XID])
	}
	if s.order.sortAndCut(&s.page, s.Limit) {
		s.floor = s.order.cursorOf(&s.page.Items[s.Limit-1])
	}
	return nil
}

// eachRecordInBlock reads block b and calls f with each of its records. A damaged block is not an error, but is added to c as a
// gap.
func (h *History) eachRecordInBlock(ctx context.Context, b *archive.Block, c *operator.Coverage, f func(*record)) error {
	data, err := h.readBlock(ctx, b)
	if err != nil {
		return err
	}
	if data != nil && !unpack(data, f) {
		c.Gaps = addGap(c.Gaps, newGap(b.First, latestTime(b), operator.GapDamaged))
	}
	return nil
}

// inRange reports whether a matching record belongs to this run, and can still enter the page.
func (s *search) inRange(r *record) bool {
	position := cursor{s.order.demotes && r.abandoned(), r.ended, r.xid}
	s.skippedDemoted = s.skippedDemoted || position.demoted
	return position.demoted == s.from.demoted && position.compare(s.from) < 0 && position.compare(s.floor) > 0
}

// matches reports whether r meets every condition of the filter. An empty condition matches every record.
func (s *search) matches(r *record) bool {
	switch {
	case r.ended < s.oldest[r.class()],
		s.XID != "" && s.XID != r.xid,
		s.Name != "" && s.Name != r.name,
		s.Application != "" && s.Application != r.application,
		s.Group != "" && s.Group != r.group,
		s.Resource != "" && !r.labels.MayHaveResource(s.Resource),
		!s.BeganBefore.IsZero() && r.began >= s.BeganBefore.UnixMilli(),
		s.Key != "" && s.Key != r.key(),
		s.Service != "" && !r.involves(s.Service),
		len(s.Statuses) > 0 && !slices.Contains(s.Statuses, r.outcome.String()),
		s.Search != "" && !operator.MatchesKey(r.key(), s.Search) && !operator.MatchesName(r.name, s.Search),
		s.CauseID != "" && s.CauseID != causeID(r.cause()),
		s.Cause != "" && !strings.Contains(strings.ToLower(r.cause()), s.Cause):
		return false
	}
	return true
}

// involves reports whether service is the initiator or a participant of the transaction.
func (r *record) involves(service string) bool {
	return service == r.application || slices.Contains(slices.Collect(r.services()), service)
}
