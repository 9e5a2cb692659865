package api

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// lockFilter selects locked rows.
type lockFilter struct{ resource, table, key string }

func (f *lockFilter) selects(table, key string) bool {
	return (f.table == "" || f.table == table) && (f.key == "" || f.key == key)
}

// lockCursor is a position in the list of locks. The list continues at the transaction with the id transactionID, after
// skipping the first skipRows of its rows. If that transaction has ended, the list continues at the next transaction.
type lockCursor struct {
	at   int64
	rows int
}

// place parses the request's cursor parameter as a lockCursor.
func (q *request) place() (p lockCursor, err error) {
	text := q.text("cursor")
	if text == "" {
		return p, nil
	}
	at, rows, _ := strings.Cut(text, "-")
	var idErr, rowsErr error
	p.at, idErr = strconv.ParseInt(at, 10, 64)
	p.rows, rowsErr = strconv.Atoi(rows)
	if idErr != nil || rowsErr != nil || p.at <= 0 || p.rows < 0 {
		return p, errCursor
	}
	return p, nil
}

func (p lockCursor) String() string { return strconv.FormatInt(p.at, 10) + "-" + strconv.Itoa(p.rows) }

// locks returns a page of the locked rows.
func (s *Server) locks(ctx context.Context, q *request) (any, error) {
	f := lockFilter{resource: q.text("resource"), table: q.text("table"), key: q.text("key")}
	limit, err := q.limit()
	if err != nil {
		return nil, err
	}
	from, err := q.place()
	if err != nil {
		return nil, err
	}
	list := &lockList{filter: f, limit: limit, from: from, page: operator.Page[operator.Lock]{Items: []operator.Lock{}}}

	// If the request names a transaction, only that transaction has to be read.
	if x := q.text("xid"); x != "" {
		state, err := s.cfg.Store.Load(ctx, x)
		if err == nil && !state.Finished() {
			list.add(&state)
		}
		return s.withWaiters(ctx, q, list.page), err
	}

	// If the request names a row, try to find its holder without a scan.
	if f.table != "" && f.key != "" && from == (lockCursor{}) {
		found, err := s.lockOf(ctx, f)
		if err != nil {
			return operator.Page[operator.Lock]{}, err
		}
		if len(found) > 0 {
			return s.withWaiters(ctx, q, operator.Page[operator.Lock]{Items: found}), nil
		}
	}

	next, err := s.scan(ctx, max(0, from.at-1), list.add)
	if list.page.Next == "" && next != "" { // the scan reached its limit before the page was full
		id, _ := strconv.ParseInt(next, 10, 64)
		list.page.Next = lockCursor{at: id + 1}.String()
	}
	return s.withWaiters(ctx, q, list.page), err
}

// withWaiters fills in the number of transactions that wait for each row of the page.
func (s *Server) withWaiters(ctx context.Context, q *request, page operator.Page[operator.Lock]) operator.Page[operator.Lock] {
	if len(page.Items) == 0 {
		return page
	}
	type row struct{ resource, table, key string }
	waiting := make(map[row]int)
	for _, w := range s.waitsOf(ctx, q, "") {
		waiting[row{w.Resource, w.Table, w.Key}]++
	}
	for i := range page.Items {
		l := &page.Items[i]
		l.Waiting = waiting[row{l.Resource, l.Table, l.Key}]
	}
	return page
}

// waits lists the transactions that are waiting for rows held by other transactions.
func (s *Server) waits(ctx context.Context, q *request) (any, error) {
	return operator.Page[operator.Wait]{Items: s.waitsOf(ctx, q, "")}, nil
}

// lockOf finds the holder of a single row without scanning the transactions. It checks every resource that matches f
// and has a connected client.
func (s *Server) lockOf(ctx context.Context, f lockFilter) ([]operator.Lock, error) {
	var found []operator.Lock
	for _, resource := range s.cfg.Peers.Served() {
		if f.resource != "" && !sameResource(f.resource, resource) {
			continue
		}
		err := s.cfg.Store.CheckLocks(ctx, "", []storage.RowKey{storage.NewRowKey(resource, f.table, f.key)})
		var held *storage.LockHeld
		if errors.As(err, &held) {
			found = append(found, operator.Lock{
				Resource: protocol.HideCredentials(resource), Table: f.table, Key: f.key,
				XID: held.Holder.XID, Branch: held.Holder.BranchID, Status: held.Holder.Status.String(),
			})
		} else if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// lockList accumulates a page of locks during a scan of the transactions.
type lockList struct {
	filter lockFilter
	limit  int
	from   lockCursor
	page   operator.Page[operator.Lock]
}

var errPageFull = errors.New("the page is full")

// add adds the rows that a transaction has locked. It returns false when the page is full.
func (l *lockList) add(state *storage.State) bool {
	skip := 0 // rows that earlier pages have covered
	seen := 0
	if state.Global.ID == l.from.at {
		skip = l.from.rows
	}
	for i := range state.Branches {
		b := &state.Branches[i]
		if !b.Locked {
			continue
		}
		if l.filter.resource != "" && !sameResource(l.filter.resource, b.ResourceID) {
			continue
		}
		err := storage.EachRow(b.LockKey, func(table, key string) error {
			seen++
			if seen <= skip || !l.filter.selects(table, key) {
				return nil
			}
			if len(l.page.Items) == l.limit {
				l.page.Next = lockCursor{state.Global.ID, seen - 1}.String()
				return errPageFull
			}
			l.page.Items = append(l.page.Items, operator.Lock{
				Resource: protocol.HideCredentials(b.ResourceID), Table: table, Key: key, XID: state.XID, Branch: b.ID, Status: txn.Status(state).String(),
			})
			return nil
		})
		if errors.Is(err, errPageFull) {
			return false
		}
	}
	return true
}
