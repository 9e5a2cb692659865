package history

import (
	"context"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage/archive"
)

// This file implements the search by warning, which finds the finished transactions
// that have a hazard. A hazard is a sign that a transaction may not be atomic, such
// as a write after the commit.
//
// A transaction's record does not say whether it has a hazard, because the hazard
// may be reported later, or to another node. Each hazard is stored as a "loose
// fragment", a piece of the transaction's timeline in a separate block of the
// archive. So the search reads the loose fragments alongside the blocks of records,
// and matches them by XID. For each record it covers the time from the transaction's
// begin until maxLateMillis after its end.

const (
	// maxShortMillis is the duration in milliseconds above which a transaction counts as long.
	maxShortMillis = 600_000
	minuteMillis   = 60_000
)

// Special Bloom filter terms, for blocks that contain a hazard and for blocks that contain a long transaction. They let
// a search skip the other blocks.
var (
	hazardTerm = archive.TermOf("\x00hazard")
	longTerm   = archive.TermOf("\x00long")
)

func (r *record) isLong() bool { return r.ended-r.began > maxShortMillis }

// hasHazard reports whether a fragment contains a hazard that matches the filter
// value warning, and returns the hazard's time. A fragment has the form of a record,
// whose name field holds the encoded events.
func (r *record) hasHazard(warning string) (at int64, ok bool) {
	if !strings.Contains(r.name, string(kindHazard)) { // This avoids decoding most fragments.
		return 0, false
	}
	for _, e := range appendEntries(nil, r.name) {
		if e.kind != kindHazard {
			continue
		}
		// A call is unverified if its reply does not list the work done for it, as
		// with every call to Java. Count such calls as harmless, or they would bury
		// the real damage.
		harmless := ext.HazardKind(e.subject).Harmless() || e.subject == string(ext.HazardUnverifiedCall)
		matchesDamage := warning == operator.PossibleDamage && !harmless
		if warning == operator.AnyWarning || warning == e.subject || matchesDamage {
			return e.at, true
		}
	}
	return 0, false
}

// WarningFilters lists the values of operator.HistoryFilter.Warning.
func WarningFilters() []string {
	all := []string{operator.AnyWarning, operator.PossibleDamage}
	for _, kind := range ext.HazardKinds() {
		all = append(all, string(kind))
	}
	return all
}

// hazardIndex collects the transactions that have a matching hazard. It reads the loose fragments backwards in time, only as
// far as the search needs them.
type hazardIndex struct {
	search *search
	// shortScan finds the hazards of short transactions. It reads every loose block, because the blocks of earlier
	// releases lack hazardTerm. longScan reaches further back for long transactions, and reads only the blocks with
	// hazardTerm.
	shortScan, longScan *looseScan
	xids                map[string]bool
	// minutes is the set of Unix minutes in which a matching hazard occurred.
	minutes map[int64]bool
}

func newHazardIndex(s *search, h *History) *hazardIndex {
	until := s.from.ended + maxLateMillis
	return &hazardIndex{
		search: s, shortScan: h.looseBlocks(until, 0), longScan: h.looseBlocks(until, hazardTerm),
		xids: map[string]bool{}, minutes: map[int64]bool{},
	}
}

// mayBeIn reports whether a short transaction in b, a block of records, may have a matching hazard. It first reads the
// loose fragments back to the earliest time at which such a transaction can have begun.
func (w *hazardIndex) mayBeIn(ctx context.Context, b *archive.Block) (bool, error) {
	from := b.First - maxShortMillis - maxSkewMillis
	err := w.readBackTo(ctx, w.shortScan, from)
	for m := from / minuteMillis; m <= (latestTime(b)+maxLateMillis)/minuteMillis; m++ {
		if w.minutes[m] {
			return true, err
		}
	}
	return false, err
}

// keepMatching filters records in place, and returns those with a matching hazard. mayBeIn must have been called for their
// block.
func (w *hazardIndex) keepMatching(ctx context.Context, records []record) ([]record, error) {
	for i := range records {
		if r := &records[i]; r.isLong() {
			if err := w.readBackTo(ctx, w.longScan, r.began-maxSkewMillis); err != nil {
				return nil, err
			}
		}
	}
	return slices.DeleteFunc(records, func(r record) bool { return !w.xids[r.xid] }), nil
}

// readBackTo continues scan back to the time from, and adds the matching hazards to the index.
func (w *hazardIndex) readBackTo(ctx context.Context, scan *looseScan, from int64) error {
	for b, err := range scan.downTo(ctx, from) {
		if err != nil {
			return err
		}
		if err := scan.h.eachRecordInBlock(ctx, b, &w.search.page.Coverage, w.add); err != nil {
			return err
		}
	}
	return nil
}

func (w *hazardIndex) add(r *record) {
	if at, ok := r.hasHazard(w.search.Warning); ok {
		w.xids[strings.Clone(r.xid)] = true
		w.minutes[at/minuteMillis] = true
	}
}
