package api

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

func xids(page operator.Page[operator.Transaction]) (all []string) {
	for _, t := range page.Items {
		all = append(all, t.XID)
	}
	return all
}

func TestTransactionsAreFiltered(t *testing.T) {
	w := newWorld(t)
	plain := w.begin(nil, "stock:1,2")
	old := w.begin(func(g *storage.Global) { g.BeganAt -= 3_600_000 })
	failed := w.begin(func(g *storage.Global) {
		g.Status = protocol.StatusRollbackFailed
		g.Name = "<b>x</b>"
		g.Evidence = "dirty"
	})
	other := w.begin(func(g *storage.Global) { g.ApplicationID, g.Group = "bank", "g2" })
	stopped := w.begin(func(g *storage.Global) { g.Status, g.Attempts = protocol.StatusRollbackFailed, -1 })
	for name, test := range map[string]struct {
		filter operator.Filter
		want   []string
	}{
		"none":           {operator.Filter{}, []string{old, plain, failed, other, stopped}},
		"as it is shown": {operator.Filter{Statuses: []string{"StopRollbackOrRollbackRetry"}}, []string{stopped}},
		"status":         {operator.Filter{Statuses: []string{"rollbackfailed", "Committing"}}, []string{failed}},
		"age":            {operator.Filter{OlderThan: time.Minute}, []string{old}},
		"application":    {operator.Filter{Application: "bank"}, []string{other}},
		"group":          {operator.Filter{Group: "g2"}, []string{other}},
		"name":           {operator.Filter{Name: "<b>x</b>"}, []string{failed}},
		"resource":       {operator.Filter{Resource: "db"}, []string{plain}},
		"whole XID":      {operator.Filter{XID: other}, []string{other}},
		"prefix":         {operator.Filter{XID: other[:len(other)-1]}, []string{old, plain, failed, other, stopped}},
		"all at once":    {operator.Filter{XID: plain, Application: "bank"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			page, err := w.Transactions(t.Context(), test.filter)
			require.NoError(t, err)
			require.Equal(t, test.want, xids(page))
			require.Empty(t, page.Next)
		})
	}
}

func TestPagesHaveEachTransactionOnce(t *testing.T) {
	w := newWorld(t)
	var want, have []string
	for range 7 {
		want = append(want, w.begin(nil))
	}
	f := operator.Filter{Limit: 3}
	for pages := 1; ; pages++ {
		page, err := w.Transactions(t.Context(), f)
		require.NoError(t, err)
		require.LessOrEqual(t, len(page.Items), 3)
		have = append(have, xids(page)...)
		f.Cursor = page.Next
		if f.Cursor == "" {
			require.Equal(t, 3, pages)
			break
		}
	}
	require.Equal(t, want, have)
}

func TestTransactionShowsItsBranches(t *testing.T) {
	w := newWorld(t)
	x := w.begin(nil, "stock:1,2;item:a", "stock:3")
	w.connect("shop", "db")
	d, err := w.Transaction(t.Context(), x)
	require.NoError(t, err)
	require.Equal(t, "Begin", d.Status)
	require.NotZero(t, d.Revision)
	require.Equal(t, operator.Rollback, d.Actions[0].Kind)
	require.Len(t, d.Parts, 2)
	require.Equal(t, []string{"stock:1", "stock:2", "item:a"}, d.Parts[0].Locks)
	require.Equal(t, 3, d.Parts[0].LockCount)
	require.True(t, d.Parts[0].Connected)
	require.Equal(t, 4, d.Locks)
}

func TestEndedTransactionTellsItsOutcome(t *testing.T) {
	w := newWorld(t)
	x := w.begin(nil, "stock:1")
	require.NoError(t, w.store.Apply(t.Context(), &storage.Batch{XID: x, Revision: 1, Finish: &storage.Tombstone{Outcome: protocol.StatusCommitted, ExpiresAt: 1 << 50}}))
	d, err := w.Transaction(t.Context(), x)
	require.NoError(t, err)
	require.Equal(t, operator.Ended, d.Phase)
	require.Equal(t, "Committed", d.Status)
	require.Empty(t, d.Parts)
	page, err := w.Transactions(t.Context(), operator.Filter{XID: x})
	require.NoError(t, err)
	require.Empty(t, page.Items)
}

func TestLocks(t *testing.T) {
	w := newWorld(t)
	first := w.begin(nil, "stock:1,2", "item:1")
	second := w.begin(nil, "stock:3")
	list := func(f operator.LockFilter) (rows []string) {
		for {
			page, err := w.Locks(t.Context(), f)
			require.NoError(t, err)
			for _, l := range page.Items {
				rows = append(rows, l.Table+":"+l.Key+" "+l.XID)
			}
			f.Cursor = page.Next
			if f.Cursor == "" {
				return rows
			}
		}
	}
	all := []string{"stock:1 " + first, "stock:2 " + first, "item:1 " + first, "stock:3 " + second}
	for limit := range 5 {
		require.Equal(t, all, list(operator.LockFilter{Limit: limit}), "with %d on a page", limit)
	}
	require.Equal(t, all[2:3], list(operator.LockFilter{Table: "item"}))
	require.Equal(t, all[3:], list(operator.LockFilter{XID: second}))
	require.Equal(t, all[3:], list(operator.LockFilter{Table: "stock", Key: "3"}))
	require.Empty(t, list(operator.LockFilter{Resource: "other"}))
	w.connect("shop", "db")
	require.Equal(t, all[3:], list(operator.LockFilter{Table: "stock", Key: "3"}), "asked of the store by the row's key")
}

// Credentials in resource ids and in settings never appear in a response.
func TestCredentialsAreHidden(t *testing.T) {
	const id = "root:secret@tcp(10.0.0.9:3306)/shop"
	w := newWorld(t, func(c *Config) {
		c.Settings = func() []operator.Setting {
			return []operator.Setting{{Name: "store.db.url", Value: "jdbc:mysql://root:secret@h/db?password=secret", From: "default"}}
		}
	})
	w.connect("shop", id)
	w.ids++
	g := storage.Global{ID: w.ids, Status: protocol.StatusRollbackFailed, Evidence: "the row of " + id + " has changed", BeganAt: 1}
	x := fmt.Sprint(node, ":", w.ids)
	require.NoError(t, w.store.Apply(t.Context(), &storage.Batch{XID: x, Global: &g, Add: []storage.Branch{{ID: 9999, ResourceID: id, LockKey: "t:1", Locked: true}}}))
	for _, path := range []string{"overview", "transactions", "transactions/" + x, "locks", "locks?table=t&key=1", "services", "settings"} {
		status, answer := w.do(http.MethodGet, Prefix+path, "")
		require.Equal(t, http.StatusOK, status, "%s: %s", path, answer)
		require.NotContains(t, answer, "secret", path)
	}
	page, err := w.Transactions(t.Context(), operator.Filter{Resource: protocol.HideCredentials(id)})
	require.NoError(t, err)
	require.Equal(t, []string{x}, xids(page), "an id is found as it is shown")
}

func TestBadQuestions(t *testing.T) {
	w := newWorld(t)
	for path, want := range map[string]string{
		"transactions?limit=no":        "bad_request: limit",
		"transactions?limit=501":       "bad_request: limit=501: at most 500",
		"transactions?limit=1&limit=2": "bad_request: the parameter limit is there more than once",
		"transactions?color=red":       `bad_request: there is no parameter "color"`,
		"transactions?cursor=-5":       "bad_request: the cursor",
		"transactions?status=Waiting":  `bad_request: there is no status "Waiting"`,
		"transactions?olderThan=old":   "bad_request: olderThan",
		"transactions?stuck=maybe":     "bad_request: stuck",
		"transactions?name=%zz":        "bad_request: the query cannot be read",
		"locks?cursor=1-x":             "bad_request: the cursor",
		"transactions/17":              "bad_request: malformed XID",
		"transactions/h:1:17":          "not_found: there is no transaction h:1:17",
		"nothing":                      "not_found: there is no such path",
	} {
		status, answer := w.do(http.MethodGet, Prefix+path, "")
		var e operator.Error
		decode(t, answer, &e)
		require.Contains(t, e.Code+": "+e.Message, want, path)
		require.NotEmpty(t, e.Remedy, path)
		require.Equal(t, httpStatusByCode[e.Code], status, path)
	}
	status, _ := w.do(http.MethodDelete, Prefix+"locks", "")
	require.Equal(t, http.StatusMethodNotAllowed, status)
}

// The transactions with higher ids are older, and one window cannot hold them all.
func TestPagesBeginWithTheOldest(t *testing.T) {
	w := newWorld(t)
	var all, have []string
	for i := range operator.MaxPage + 20 {
		all = append(all, w.begin(func(g *storage.Global) { g.BeganAt -= 1000 * int64(i) }))
	}
	for f := (operator.Filter{Limit: 150}); ; {
		page, err := w.Transactions(t.Context(), f)
		require.NoError(t, err)
		have = append(have, xids(page)...)
		if page.Next == "" {
			break
		}
		f.Cursor = page.Next
	}
	slices.Reverse(all[:operator.MaxPage])
	slices.Reverse(all[operator.MaxPage:])
	require.Equal(t, all, have)
}

func TestLocksBeginWithTheOldestHolder(t *testing.T) {
	w := newWorld(t)
	var all, have []string
	for i := range operator.MaxPage + 20 {
		x := w.begin(func(g *storage.Global) { g.BeganAt -= 1000 * int64(i) }, fmt.Sprintf("stock:%da,%[1]db", i))
		all = append(all, x, x)
	}
	for f := (operator.LockFilter{Limit: 151}); ; {
		page, err := w.Locks(t.Context(), f)
		require.NoError(t, err)
		for _, l := range page.Items {
			have = append(have, l.XID)
		}
		if page.Next == "" {
			break
		}
		f.Cursor = page.Next
	}
	slices.Reverse(all[:2*operator.MaxPage])
	slices.Reverse(all[2*operator.MaxPage:])
	require.Equal(t, all, have)
}
