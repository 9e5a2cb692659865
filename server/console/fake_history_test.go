package console_test

import (
	"net/http"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
)

// finished returns four finished transactions: an ordinary transaction, a transaction with hostile texts, a saga, and a
// transaction of which only the outcome is known.
func (f *fake) finished() []operator.Details {
	began := f.ago(time.Hour)
	kept := func(xid, name, key, cause string, uncertain bool, services ...string) operator.Details {
		return operator.Details{
			Transaction: operator.Transaction{
				XID: xid, Status: "Rollbacked", Phase: operator.Ended, Application: services[0], Group: "default",
				Name: name, Key: key, Cause: cause, Began: began,
			},
			Ended: began.Add(250 * time.Millisecond), Services: services, Uncertain: uncertain,
			Timeline: &operator.Timeline{
				Incomplete: uncertain,
				Hazards:    []operator.TimelineHazard{{At: began, Kind: "late-write", Cause: name, Remedy: "finish all writes first"}},
				Events: []operator.Event{
					{At: began, Kind: operator.EventRegistered, Branch: 1, Type: "TCC", Service: services[1], Resource: "refund", Call: name, Offending: true},
					{At: began, Kind: operator.EventRollbackFailed, Branch: 1, Type: "TCC", Service: services[1], Resource: "refund", Attempts: 2, Until: began, Detail: cause},
					{At: began, Kind: operator.EventRolledBack, Branch: 1, Type: "TCC", Service: services[1], Resource: "refund", Attempts: 3},
					{Kind: operator.EventUnknown, Branch: 2, Type: "AT", Service: services[0], Resource: key, Tables: []string{name}},
				},
			},
		}
	}
	return []operator.Details{
		kept("tc:8091:1", "place order", "order-900", "sold out", false, "order-service", "stock-service"),
		kept("tc:8091:2", markup, hostileText, hostileText, true, hostileText, markup),
		kept("tc:8091:4", "$Saga_return", "return-order-900", "Traceback:"+strings.Repeat("\n  a frame", 80), false, "shop", "shop"),
		{Transaction: operator.Transaction{XID: "tc:8091:3", Status: "Committed", Phase: operator.Ended}},
	}
}

func (f *fake) history(r *http.Request) operator.History {
	page := operator.History{Items: []operator.Finished{}, Coverage: operator.Coverage{
		CommittedSince: f.ago(48 * time.Hour), FailedSince: f.ago(200 * time.Hour),
		Gaps: []operator.Gap{{From: f.ago(3 * time.Hour), To: f.ago(2 * time.Hour), Cause: operator.GapStopped}},
	}}
	for _, d := range f.finished()[:3] {
		if r.URL.RawQuery == "" || r.FormValue("key") == d.Key || r.FormValue("xid") == d.XID ||
			r.FormValue("search") != "" && operator.MatchesKey(d.Key, r.FormValue("search")) {
			page.Items = append(page.Items, operator.Finished{
				XID: d.XID, Status: d.Status, Uncertain: d.Uncertain, Name: d.Name, Key: d.Key, Cause: d.Cause,
				Began: d.Began, Ended: d.Ended, Services: d.Services, Timeline: d.Timeline,
			})
		}
	}
	return page
}

// rollbacks returns a partial summary that has a cause for each finished transaction, and an additional cause that
// contains HTML markup.
func (f *fake) rollbacks() operator.Rollbacks {
	r := operator.Rollbacks{Since: f.ago(time.Hour), Total: 50_000, Partial: true, Coverage: operator.Coverage{FailedSince: f.ago(200 * time.Hour)}}
	for _, d := range f.finished() {
		r.Causes = append(r.Causes, operator.RollbackCause{ID: d.XID, Count: 9000, Names: []string{d.Name}, XID: d.XID, Ended: r.Since, Message: d.Cause})
	}
	r.Causes = append(r.Causes, operator.RollbackCause{ID: "1", Count: 1, Names: []string{hostileText}, XID: "tc:8091:2", Ended: r.Since, Message: markup})
	return r
}

// activity returns the counts for one hour. In its last ten minutes, most transactions were rolled back.
func (f *fake) activity() operator.Activity {
	a := operator.Activity{Now: f.ago(0), Seconds: 10, Missing: []string{members[2].Address}}
	for age := time.Hour; age > 0; age -= 10 * time.Second {
		i := operator.Interval{Start: f.ago(age), Begun: 1200, Committed: 1200, BeginTimes: []uint64{1100, 100}}
		if age <= 10*time.Minute {
			i.Committed = 200
			i.RolledBack = 1000
			i.Backlog = &operator.Backlog{Open: 40, Locks: 90}
		}
		a.Intervals = append(a.Intervals, i)
	}
	return a
}
