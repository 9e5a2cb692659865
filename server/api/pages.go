package api

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/server/operator"
)

// Lists show the oldest transactions first, but a store scans them by id, and ids have no order in time. So a list is read
// in windows of up to operator.MaxPage consecutive ids, and each window is sorted by age and divided into pages.

// listCursor is a position in a list of open transactions.
type listCursor struct {
	// The window has the ids above after, up to end. An end of 0 is no limit.
	after, end int64
	// began and id belong to the last transaction that the window's pages have shown. They are 0 at its beginning.
	began, id int64
}

func (q *request) listCursor() (c listCursor, err error) {
	text := q.text("cursor")
	if !strings.Contains(text, "_") {
		c.after, err = q.idCursor()
		return c, err
	}
	if _, err := fmt.Sscanf(text, "%d_%d_%d_%d", &c.after, &c.end, &c.began, &c.id); err != nil || c.after < 0 || c.id <= 0 {
		return c, errCursor
	}
	return c, nil
}

// windowEnd returns the last id of c's window, or 0 if it has no limit. next is the cursor that the window's scan has returned.
func (c listCursor) windowEnd(next string) int64 {
	end, _ := strconv.ParseInt(next, 10, 64)
	if c.end != 0 && (end == 0 || c.end < end) { // The window must not grow when transactions end, or it would skip some.
		return c.end
	}
	return end
}

// pageOf returns up to limit transactions that follow c. window holds the transactions after c.after.
func (c listCursor) pageOf(window operator.Page[operator.Transaction], limit int) operator.Page[operator.Transaction] {
	end := c.windowEnd(window.Next)
	compare := func(t operator.Transaction, began, id int64) int {
		return cmp.Or(cmp.Compare(t.Began.UnixMilli(), began), cmp.Compare(idOf(t.XID), id))
	}
	items := slices.DeleteFunc(window.Items, func(t operator.Transaction) bool {
		return end != 0 && idOf(t.XID) > end || c.id != 0 && compare(t, c.began, c.id) <= 0
	})
	slices.SortFunc(items, func(a, b operator.Transaction) int { return compare(a, b.Began.UnixMilli(), idOf(b.XID)) })

	page := operator.Page[operator.Transaction]{Items: items}
	if len(items) > limit {
		last := items[limit-1]
		page.Items = items[:limit]
		page.Next = fmt.Sprintf("%d_%d_%d_%d", c.after, end, last.Began.UnixMilli(), idOf(last.XID))
	} else if end != 0 {
		page.Next = strconv.FormatInt(end, 10)
	}
	return page
}
