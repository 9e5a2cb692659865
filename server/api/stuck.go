package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// stuck answers with a page of the transactions that wait for an operator or for a service, keep others waiting, or linger.
// The coordinators know nearly all, so that nobody has to look through the others.
func (s *Server) stuck(ctx context.Context, q *request, f *filter, after int64, limit int) (page operator.Page[operator.Transaction], err error) {
	page, err = s.ownStuck(ctx, q, f, after, limit)
	if err != nil || !s.needsPeerDiagnostics() {
		return page, err
	}
	asked := operator.Filter{
		Application: f.application, Group: f.group, Name: f.name, Resource: f.resource, XID: f.x, OlderThan: q.period("olderThan"),
		Stuck: true, Limit: limit,
	}
	if after > 0 {
		asked.Cursor = strconv.FormatInt(after, 10)
	}
	for _, status := range f.statuses {
		asked.Statuses = append(asked.Statuses, status.String())
	}
	var pages []operator.Page[operator.Transaction]
	for _, p := range gather(ctx, s, q, func(ctx context.Context, c *operator.Client) (operator.Page[operator.Transaction], error) {
		return c.Transactions(ctx, asked)
	}) {
		if p.value.Items, err = s.refilter(ctx, f, p.value.Items); err != nil {
			return page, err
		}
		pages = append(pages, p.value) // a node that does not answer has none, and the overview names it
	}
	return mergePages(append(pages, page), limit), nil // the others first: one may know for whose rows others wait
}

// refilter applies f to what another node has listed. That node may run a release without business keys and problems.
func (s *Server) refilter(ctx context.Context, f *filter, items []operator.Transaction) (selected []operator.Transaction, err error) {
	for _, item := range items {
		state, err := s.cfg.Store.Load(ctx, item.XID)
		if err != nil {
			return nil, err
		}
		item.Key, item.Problem = state.Global.BusinessKey(), problemOf(&state, &item)
		if state.Exists() && !state.Finished() && f.selects(&state) && f.problem.selects(&state, &item) {
			selected = append(selected, item)
		}
	}
	return selected, nil
}

// ownStuck is the part of stuck that this node knows.
func (s *Server) ownStuck(ctx context.Context, q *request, f *filter, after int64, limit int) (operator.Page[operator.Transaction], error) {
	began, page := time.Now(), operator.Page[operator.Transaction]{Items: []operator.Transaction{}}
	trouble := s.cfg.Coordinator.Trouble()
	blocking := s.blocking(ctx, &trouble)
	_, lingering := s.longRunning(ctx, q)
	var ids []int64
	xids := make(map[int64]string)
	for _, x := range slices.Concat(trouble.Parked, trouble.Retrying, slices.Collect(maps.Keys(blocking)), slices.Collect(maps.Keys(lingering))) {
		if _, id, err := xid.Parse(x); err == nil && id > after && xids[id] == "" {
			ids, xids[id] = append(ids, id), x
		}
	}
	slices.Sort(ids)
	for i, id := range ids {
		late := i > 0 && time.Since(began) >= s.colleagues.timeout/2 // the node that asks would miss the page
		if i == s.scanLimit() || len(page.Items) == limit || late {
			page.Next = strconv.FormatInt(ids[i-1], 10)
			break
		}
		state, err := s.cfg.Store.Load(ctx, xids[id])
		if errors.Is(err, storage.ErrDamaged) {
			continue // the log tells of it
		}
		if err != nil {
			return page, err
		}
		if state.Exists() && !state.Finished() && f.selects(&state) {
			item := s.summary(&state)
			if open := cmp.Or(blocking[state.XID], lingering[state.XID]); item.Reason == "" && open != "" {
				item.Reason = open + s.describeDisconnected(&state)
			}
			item.Lingers = blocking[state.XID] == "" && lingering[state.XID] != ""
			if item.Problem = problemOf(&state, &item); f.problem.selects(&state, &item) {
				page.Items = append(page.Items, item)
			}
		}
	}
	return page, nil
}

const (
	// blocksAfter is how old a transaction is when it counts as one that keeps others waiting, or lingers. A client waits for a
	// row for 3 s by default, and a busy row is always locked by somebody.
	blocksAfter = 10 * time.Second
	// maxBlocking caps those that are looked at: whoever has ended them looks again.
	maxBlocking = 10
	// blockingWait is how long the store may take to tell about all of them. Who asks wants to know other things, too, above
	// all when the store does not answer.
	blockingWait = time.Second
)

// Blocking counts the transactions without a decision that keep others waiting, as far as this server knows.
func (s *Server) Blocking(ctx context.Context) int {
	trouble := s.cfg.Coordinator.Trouble()
	return len(s.blocking(ctx, &trouble))
}

// blocking finds the transactions without a decision that keep others waiting, and says of each how.
func (s *Server) blocking(ctx context.Context, trouble *coordinator.Trouble) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, blockingWait)
	defer cancel()
	how := make(map[string]string)
	for _, b := range trouble.Blockers[:min(len(trouble.Blockers), maxBlocking)] {
		state, err := s.cfg.Store.Load(ctx, b.XID)
		if err != nil || !state.Exists() || phaseOf(&state) != operator.Open || !isOld(&state) {
			continue // that a store does not answer is told elsewhere
		}
		how[b.XID] = blocks(&b)
	}
	return how
}

// blocks says how a transaction keeps others waiting.
func blocks(b *coordinator.Blocker) string {
	resource, table, key := b.Row.Split()
	return fmt.Sprintf("it is not decided, and others wait in vain for its rows: %d requests were refused, the last one %s ago for %s:%s of %s",
		b.Refused, time.Since(moment(b.Last)).Round(time.Second), table, key, protocol.HideCredentials(resource))
}

// describeDisconnected says so if nobody is connected who could decide a transaction.
func (s *Server) describeDisconnected(state *storage.State) string {
	overHTTP := state.Global.Labels.Get(storage.LabelClaim) != ""
	if id := state.Global.ApplicationID; id != "" && !overHTTP && !s.cfg.Peers.HasApplication(id) {
		return "; no process of " + id + ", which has to decide it, is connected to this server: it may have died"
	}
	return ""
}

func isOld(state *storage.State) bool { return time.Since(moment(state.Global.BeganAt)) >= blocksAfter }

// longRunning finds the oldest open transaction and those that take long, with the progress of each. A service may
// hang, for example on a lock in its database, without the coordinator hearing of it. Of the nodes that share a store,
// only the one that was asked first looks.
func (s *Server) longRunning(ctx context.Context, q *request) (oldest *storage.State, lingering map[string]string) {
	if q.node && s.needsPeerDiagnostics() {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, blockingWait)
	defer cancel()
	lingering = make(map[string]string)
	began, left := time.Now(), s.scanLimit()
	for after, more := int64(0), true; more; {
		more = false
		// That the store does not answer, or a node does not lead, is told elsewhere.
		_ = s.cfg.Store.Scan(ctx, after, func(state storage.State) bool {
			if oldest == nil || state.Global.BeganAt < oldest.Global.BeganAt {
				oldest = &state
			}
			if lingers(&state) {
				lingering[state.XID] = describeProgress(&state)
			}
			left--
			if left%clockEvery == 0 && time.Since(began) > pageTime {
				left = 0
			}
			if left > 0 && isOld(&state) {
				return true
			}
			after, more = storage.LastOfWorker(state.Global.ID), true // those that follow are younger
			return false
		})
	}
	return oldest, lingering
}

func lingers(state *storage.State) bool {
	return isOld(state) && txn.Lingers(state, time.Now().UnixMilli())
}

// describeProgress says how far a transaction without a decision has come.
func describeProgress(state *storage.State) string {
	ago := func(millis int64) time.Duration { return time.Since(moment(millis)).Round(time.Second) }
	end := "will be over in " + (-ago(state.Global.Deadline())).String()
	if late := ago(state.Global.Deadline()); late >= 0 {
		end = "has been over for " + late.String()
	}
	b := lastBranch(state)
	if b == nil {
		return "it is not decided, has no branch yet, and its time " + end
	}
	return fmt.Sprintf("it is not decided, and its time %s; the latest branch was registered %s ago, for %s", end, ago(b.RegisteredAt), protocol.HideCredentials(b.ResourceID))
}

func lastBranch(state *storage.State) (last *storage.Branch) {
	for b := range branchesOf(state) {
		last = b
	}
	return last
}

// timeOuts are the transactions that this node has found not to be decided in time.
func timeOuts(late *coordinator.Late) operator.TimeOuts {
	t := operator.TimeOuts{Count: late.Count, Begun: late.Begun}
	if t.Count == 0 {
		return t
	}
	far := "before its first branch"
	if b := lastBranch(&late.Last); b != nil {
		far = "after its branch for " + protocol.HideCredentials(b.ResourceID)
	}
	t.Last = fmt.Sprintf("%s of %s, %s (%s)", cmp.Or(late.Last.Global.Name, "one without a name"), late.Last.Global.ApplicationID, far, late.Last.XID)
	return t
}

// manyTimeOuts warns if there are many.
func manyTimeOuts(t *operator.TimeOuts) []operator.Warning {
	if t.Count == 0 || uint64(t.Count)*timeOutsShare < t.Begun {
		return nil
	}
	return []operator.Warning{{
		Found: fmt.Sprintf("global transactions that were rolled back in the last %s because they took too long: %d. The last one was %s",
			coordinator.LateFor, t.Count, t.Last),
		Remedy: "look for a service that has died or hangs: `qiao tx list --older-than 3s` lists others that hang now, `qiao tx show` how far each has come, " +
			"and `qiao doctor --dsn '…'` who has a lock in a service's database",
	}}
}

// timeOutsShare is of how many transactions one may time out without a warning.
const timeOutsShare = 100

// mergePages makes one page of those of several nodes, each of which is in the order of ids.
func mergePages(pages []operator.Page[operator.Transaction], limit int) operator.Page[operator.Transaction] {
	all := []operator.Transaction{}
	end := int64(0) // behind which a page has not said what there is
	for _, p := range pages {
		all = append(all, p.Items...)
		if next, err := strconv.ParseInt(p.Next, 10, 64); err == nil && (end == 0 || next < end) {
			end = next
		}
	}
	slices.SortStableFunc(all, func(a, b operator.Transaction) int { return cmp.Compare(idOf(a.XID), idOf(b.XID)) })
	all = slices.CompactFunc(all, func(a, b operator.Transaction) bool { return a.XID == b.XID })
	merged := operator.Page[operator.Transaction]{Items: all}
	if end > 0 {
		merged.Items = slices.DeleteFunc(all, func(t operator.Transaction) bool { return idOf(t.XID) > end })
		merged.Next = strconv.FormatInt(end, 10)
	}
	if len(merged.Items) > limit {
		merged.Items = merged.Items[:limit]
		merged.Next = strconv.FormatInt(idOf(merged.Items[limit-1].XID), 10)
	}
	return merged
}

func idOf(x string) int64 {
	_, id, _ := xid.Parse(x) // it comes from a store
	return id
}
