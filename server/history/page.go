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
	ended int64
	xid   string
}

func cursorOf(f *operator.Finished) cursor { return cursor{f.Ended.UnixMilli(), f.XID} }

func (c cursor) compare(other cursor) int {
	if c.ended != other.ended {
		return cmp.Compare(c.ended, other.ended)
	}
	return strings.Compare(c.xid, other.xid)
}

func (c cursor) String() string { return strconv.FormatInt(c.ended, 10) + "-" + c.xid }

// parseCursor takes an empty text for the place after all transactions.
func parseCursor(text string) (cursor, error) {
	if text == "" {
		return cursor{ended: math.MaxInt64 / 2}, nil
	}
	millis, xid, found := strings.Cut(text, "-")
	ended, err := strconv.ParseInt(millis, 10, 62)
	if err != nil || !found {
		return cursor{}, ErrCursor
	}
	return cursor{ended, xid}, nil
}

// arrange sorts a page and removes duplicates. It reports whether it had to cut the page to its limit.
func arrange(page *operator.History, limit int) bool {
	slices.SortFunc(page.Items, func(a, b operator.Finished) int { return cursorOf(&b).compare(cursorOf(&a)) })
	for i := len(page.Items) - 1; i > 0; i-- {
		if kept, other := &page.Items[i-1], &page.Items[i]; cursorOf(kept) == cursorOf(other) {
			kept.Timeline = combine(kept.Timeline, other.Timeline)
		}
	}
	page.Items = slices.CompactFunc(page.Items, func(a, b operator.Finished) bool { return cursorOf(&a) == cursorOf(&b) })
	if len(page.Items) <= limit {
		return false
	}
	endAt(page, cursorOf(&page.Items[limit-1]))
	return true
}

// maxPageEvents keeps a page of long timelines within operator.MaxAnswer.
const maxPageEvents = 7000

// boundEvents ends a sorted page once it has maxPageEvents.
func boundEvents(page *operator.History) {
	events := 0
	for i := range page.Items {
		if events >= maxPageEvents {
			endAt(page, cursorOf(&page.Items[i-1]))
			return
		}
		if t := page.Items[i].Timeline; t != nil {
			events += len(t.Events) + len(t.Hazards)
		}
	}
}

// endAt leaves everything before c to the next page, unless the page ends sooner.
func endAt(page *operator.History, c cursor) {
	if next, _ := parseCursor(page.Next); page.Next != "" && next.compare(c) > 0 {
		c = next
	}
	page.Items = slices.DeleteFunc(page.Items, func(f operator.Finished) bool { return cursorOf(&f).compare(c) < 0 })
	page.Next = c.String()
}

// Merge combines the answers of several nodes to one search.
func Merge(pages []operator.History, limit int) operator.History {
	all := operator.History{Items: []operator.Finished{}, Coverage: pages[0].Coverage}
	for i := range pages {
		all.Items, all.Coverage = append(all.Items, pages[i].Items...), union(all.Coverage, pages[i].Coverage)
	}
	for i := range pages {
		if c, err := parseCursor(pages[i].Next); err == nil && pages[i].Next != "" {
			endAt(&all, c)
		}
	}
	arrange(&all, limit)
	boundEvents(&all)
	return all
}
