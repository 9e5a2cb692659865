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

// ErrCursor reports a cursor that no page gave.
var ErrCursor = errors.New("not a cursor of the history")

// cursor is a place in the order of finished transactions. It means the same at every node.
type cursor struct {
	// demoted places are lower than all others.
	demoted bool
	ended   int64
	xid     string
}

// endOfTime is after all transactions, and leaves room to add to it.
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

// ordering is that of a search's results: the latest first. A search by key demotes the abandoned starts of sagas, which
// repeat the key of the transaction that is wanted, and may fill any number of pages.
type ordering struct{ demotes bool }

func orderOf(f *operator.HistoryFilter) ordering { return ordering{demotes: f.ByKey()} }

func (o ordering) cursorOf(f *operator.Finished) cursor {
	return cursor{o.demotes && f.Abandoned(), f.Ended.UnixMilli(), f.XID}
}

// parseCursor takes an empty text for the place after all transactions.
func parseCursor(text string) (cursor, error) {
	if text == "" {
		return cursor{ended: endOfTime}, nil
	}
	text, demoted := strings.CutPrefix(text, demotedPrefix)
	millis, xid, found := strings.Cut(text, "-")
	ended, err := strconv.ParseInt(millis, 10, 62)
	if err != nil || !found {
		return cursor{}, ErrCursor
	}
	return cursor{demoted, ended, xid}, nil
}

// arrange sorts a page and removes duplicates. It reports whether it had to cut the page to its limit.
func (o ordering) arrange(page *operator.History, limit int) bool {
	slices.SortFunc(page.Items, func(a, b operator.Finished) int { return o.cursorOf(&b).compare(o.cursorOf(&a)) })
	for i := len(page.Items) - 1; i > 0; i-- {
		if kept, other := &page.Items[i-1], &page.Items[i]; o.cursorOf(kept) == o.cursorOf(other) {
			kept.Timeline = combine(kept.Timeline, other.Timeline)
		}
	}
	page.Items = slices.CompactFunc(page.Items, func(a, b operator.Finished) bool { return o.cursorOf(&a) == o.cursorOf(&b) })
	if len(page.Items) <= limit {
		return false
	}
	o.endAt(page, o.cursorOf(&page.Items[limit-1]))
	return true
}

// maxPageEvents keeps a page of long timelines within operator.MaxAnswer.
const maxPageEvents = 7000

// boundEvents ends a sorted page once it has maxPageEvents.
func (o ordering) boundEvents(page *operator.History) {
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

// endAt leaves everything before c to the next page, unless the page ends sooner.
func (o ordering) endAt(page *operator.History, c cursor) {
	if next, _ := parseCursor(page.Next); page.Next != "" && next.compare(c) > 0 {
		c = next
	}
	page.Items = slices.DeleteFunc(page.Items, func(f operator.Finished) bool { return o.cursorOf(&f).compare(c) < 0 })
	page.Next = c.String()
}

// Merge combines the answers of several nodes to one search.
func Merge(pages []operator.History, f *operator.HistoryFilter) operator.History {
	o := orderOf(f)
	all := operator.History{Items: []operator.Finished{}, Coverage: pages[0].Coverage}
	for i := range pages {
		all.Items, all.Coverage = append(all.Items, pages[i].Items...), union(all.Coverage, pages[i].Coverage)
	}
	for i := range pages {
		if c, err := parseCursor(pages[i].Next); err == nil && pages[i].Next != "" {
			o.endAt(&all, c)
		}
	}
	o.arrange(&all, f.Limit)
	o.boundEvents(&all)
	return all
}
