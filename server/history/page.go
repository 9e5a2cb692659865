package history

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/server/operator"
)

// ErrCursor is returned for a cursor that did not come from a page of search results.
var ErrCursor = errors.New("not a cursor of the history")

// cursor is a position in the order of search results, which is by end time and then XID. A cursor is valid at every
// node.
type cursor struct {
	// demoted cursors compare lower than all others, so their transactions are listed last. See ordering.
	demoted bool
	ended   int64
	xid     string
}

// endOfTime is later than every end time, but small enough that adding to it does not overflow.
const endOfTime = math.MaxInt64 / 2

// demotedPrefix marks the text of a demoted cursor.
const demotedPrefix = "a"

func (c cursor) compare(other cursor) int {
	switch {
	case c.demoted && !other.demoted:
		return -1
	case !c.demoted && other.demoted:
		return 1
	case c.ended != other.ended:
		return cmp.Compare(c.ended, other.ended)
	}
	return strings.Compare(c.xid, other.xid)
}

func (c cursor) String() string {
	text := strconv.FormatInt(c.ended, 10) + "-" + c.xid
	if c.demoted {
		return demotedPrefix + text
	}
	return text
}

// ordering defines the order of a search's results: newest first.
//
// A search by business key "demotes" the abandoned starts of sagas, which means that
// it lists them after all other results. A start is abandoned if the saga engine
// began a transaction and then did not run the saga, usually because another saga
// has the same key. Such starts have the same key as the transaction that the user
// wants, and could otherwise push it back by any number of pages.
type ordering struct{ demotes bool }

func orderOf(f *operator.HistoryFilter) ordering { return ordering{demotes: f.ByKey()} }

func (o ordering) cursorOf(f *operator.Finished) cursor {
	return cursor{o.demotes && f.Abandoned(), f.Ended.UnixMilli(), f.XID}
}

// parseCursor decodes the result of cursor.String. An empty text yields the cursor for the first page.
func parseCursor(text string) (cursor, error) {
	if text == "" {
		return cursor{ended: endOfTime}, nil
	}
	text, demoted := strings.CutPrefix(text, demotedPrefix)
	millis, xid, found := strings.Cut(text, "-")
	ended, err := strconv.ParseInt(millis, 10, 62) // 62 bits keep the value below endOfTime.
	if err != nil || !found {
		return cursor{}, ErrCursor
	}
	return cursor{demoted, ended, xid}, nil
}

// sortAndCut sorts a page, merges duplicates, and cuts the page to limit items. It reports whether it had to cut.
func (o ordering) sortAndCut(page *operator.History, limit int) bool {
	slices.SortFunc(page.Items, func(a, b operator.Finished) int { return o.cursorOf(&b).compare(o.cursorOf(&a)) })
	for i := len(page.Items) - 1; i > 0; i-- {
		kept := &page.Items[i-1]
		other := &page.Items[i]
		if o.cursorOf(kept) == o.cursorOf(other) {
			kept.Timeline = combineTimelines(kept.Timeline, other.Timeline)
		}
	}
	page.Items = slices.CompactFunc(page.Items, func(a, b operator.Finished) bool { return o.cursorOf(&a) == o.cursorOf(&b) })
	if len(page.Items) <= limit {
		return false
	}
	o.endAt(page, o.cursorOf(&page.Items[limit-1]))
	return true
}

// maxPageEvents limits the timeline events on a page, so that the response stays below operator.MaxAnswer.
const maxPageEvents = 7000

// limitEvents cuts a sorted page after the item with which it reaches maxPageEvents.
func (o ordering) limitEvents(page *operator.History) {
	events := 0
	for i := range page.Items {
		if events >= maxPageEvents {
			o.endAt(page, o.cursorOf(&page.Items[i-1]))
			return
		}
		if t := page.Items[i].Timeline; t != nil {
			events += len(t.Events) + len(t.Hazards)
		}
	}
}

// endAt ends the page at c: it removes the items that are listed after c, and sets page.Next. If the page already ends
// earlier, it keeps that end.
func (o ordering) endAt(page *operator.History, c cursor) {
	next, _ := parseCursor(page.Next)
	if page.Next != "" && next.compare(c) > 0 {
		c = next
	}
	page.Items = slices.DeleteFunc(page.Items, func(f operator.Finished) bool { return o.cursorOf(&f).compare(c) < 0 })
	page.Next = c.String()
}

// Merge combines the pages that several nodes have returned for the search f. pages must not be empty.
func Merge(pages []operator.History, f *operator.HistoryFilter) operator.History {
	o := orderOf(f)
	merged := operator.History{Items: []operator.Finished{}, Coverage: pages[0].Coverage}
	for i := range pages {
		merged.Items = append(merged.Items, pages[i].Items...)
		merged.Coverage = unionCoverage(merged.Coverage, pages[i].Coverage)
	}
	// The combined page is complete only as far as every node's page reaches.
	for i := range pages {
		if pages[i].Next == "" {
			continue
		}
		if c, err := parseCursor(pages[i].Next); err == nil {
			o.endAt(&merged, c)
		}
	}
	o.sortAndCut(&merged, f.Limit)
	o.limitEvents(&merged)
	return merged
}
