package lockqueue

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// The transcripts in testdata show the behavior of the queue. Each command names a transaction T, and may set the clock
// with at=MILLISECONDS. Its output lists the resulting replies, and then each row with its locks, grants and line. Run
// the test with -rewrite to regenerate the outputs.
//
//	reserve T rows=(1,2)   a Reservation that waits 5000 ms, or wait=N; other-rows means that the client holds local locks
//	register T rows=1      a registration by Qiao's SDK, which waits only with wait=N; keeps-rows makes it Urgent
//	poll T rows=1          a registration by Seata's client; keeps-rows means that the rows stay locked between polls
//	await T rows=1         a wait for the decision of the row's holder
//	release T              ends the reservations of T
//	commit T, rollback T   the decision; a rollback keeps its locks until "undone T"
//	tick                   runs the due-loop once
//	new                    starts again with an empty queue and store
//
// The argument shared, or shared=GROUP, requests shared locks. times=N repeats a command. for-read marks a reserve or
// await that a query makes.
func TestTranscripts(t *testing.T) {
	datadriven.Walk(t, "testdata/transcripts", func(t *testing.T, path string) {
		n := newNode()
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "new" {
				n = newNode()
				return ""
			}
			n.out.Reset()
			times := 1
			d.MaybeScanArgs(t, "times", &times)
			d.MaybeScanArgs(t, "at", &n.now)
			for range times {
				n.run(t, d)
			}
			n.printRows()
			return n.out.String()
		})
	})
}

// node is a minimal coordinator, whose store responds immediately.
type node struct {
	queue *Queue
	locks map[storage.RowKey][]storage.Lock
	now   int64
	out   strings.Builder
}

func newNode() *node {
	return &node{queue: New(), locks: map[storage.RowKey][]storage.Lock{}, now: 1}
}

func (n *node) run(t *testing.T, d *datadriven.TestData) {
	if d.Cmd == "tick" {
		n.step(Tick{Now: n.now})
		return
	}
	switch xid := d.CmdArgs[0].Key; d.Cmd {
	case "reserve", "register", "poll":
		n.step(Arrive{Waiter: n.request(t, d), Always: true, Now: n.now})
	case "await":
		n.step(AwaitDecision{XID: xid, Held: n.conflict(n.request(t, d)), Required: d.HasArg("for-read"), Now: n.now})
	case "release":
		n.step(ReleaseHolder{XID: xid, Holder: xid})
	case "commit":
		n.step(Decided{XID: xid, Status: protocol.StatusCommitted})
		n.unlock(xid)
	case "rollback":
		n.step(Decided{XID: xid, Status: protocol.StatusRollbacking})
		for _, locks := range n.locks {
			if i := slices.IndexFunc(locks, func(l storage.Lock) bool { return l.XID == xid }); i >= 0 {
				locks[i].Status = protocol.StatusRollbacking
			}
		}
		n.step(Released{XID: xid})
	case "undone":
		n.unlock(xid)
	default:
		d.Fatalf(t, "unknown command %q", d.Cmd)
	}
}

func (n *node) request(t *testing.T, d *datadriven.TestData) *Waiter {
	w := &Waiter{XID: d.CmdArgs[0].Key}
	var wait int64
	switch {
	case d.Cmd == "reserve":
		w.Kind = Reservation
		w.Holder = w.XID
		w.Revocable = d.HasArg("for-read")
		wait = 5000
	case d.Cmd == "poll" && d.HasArg("keeps-rows"):
		w.Kind = Poller
		w.LocalLocks = TheseRows
	case d.HasArg("keeps-rows"):
		w.Kind = Urgent
		w.LocalLocks = TheseRows
	case d.Cmd == "poll":
		w.Kind = YieldingPoller
	}
	if d.HasArg("other-rows") {
		w.LocalLocks = OtherRows
	}
	d.MaybeScanArgs(t, "wait", &wait)
	if wait > 0 {
		w.Since = n.now
		w.AnswerBy = n.now + wait
	}
	rows, _ := d.Arg("rows")
	for _, key := range rows.Vals {
		w.Rows = append(w.Rows, storage.NewRowKey("db", "t", key))
	}
	if group, shared := d.Arg("shared"); shared {
		w.Shared = map[storage.RowKey]bool{}
		w.Groups = map[storage.RowKey]string{}
		for _, row := range w.Rows {
			w.Shared[row] = true
			w.Groups[row] = strings.Join(group.Vals, "")
		}
	}
	return w
}

func (n *node) step(event Event) {
	for _, e := range slices.Clone(n.queue.Step(event)) {
		switch w := e.Waiter; e.Action {
		case Enter:
			n.step(Enqueue{Waiter: w})
		case Wake:
			n.step(Resume{Waiter: w, Now: n.now})
		case Try:
			n.try(w)
		case Grant:
			fmt.Fprintf(&n.out, "-> %s is granted\n", w.XID)
		case Refuse:
			fmt.Fprintf(&n.out, "-> %s is refused: %s\n", w.XID, cmp.Or(e.Reason, ConflictText(e.Held)))
			if w.Kind.usesGrants() {
				n.step(ReleaseHolder{XID: w.XID, Holder: w.XID})
			}
		case Yield:
			fmt.Fprintf(&n.out, "-> it must yield: %s\n", e.Reason)
		}
	}
}

func (n *node) try(w *Waiter) {
	if held := n.conflict(w); held != nil {
		n.step(Conflict{Waiter: w, Held: held, Handoff: HandoffPossible, Now: n.now})
		return
	}
	if w.Kind == Reservation || w.Kind == Placeholder {
		n.step(Free{Waiter: w, Now: n.now})
		return
	}
	for _, row := range w.Rows {
		lock := storage.Lock{XID: w.XID, BranchID: 1, Status: protocol.StatusBegin, Shared: w.Shared[row], Group: w.Groups[row]}
		n.locks[row] = append(n.locks[row], lock)
	}
	fmt.Fprintf(&n.out, "-> %s is registered\n", w.XID)
	n.step(ReleaseHolder{XID: w.XID, Holder: w.XID})
	n.step(Leave{Waiter: w})
}

func (n *node) conflict(w *Waiter) *storage.LockHeld {
	for _, row := range w.Rows {
		for _, lock := range n.locks[row] {
			shares := lock.Shared && w.Shared[row] && lock.Group == w.Groups[row]
			if lock.XID != w.XID && !shares {
				return &storage.LockHeld{Key: row, Holder: lock}
			}
		}
	}
	return nil
}

func (n *node) unlock(xid string) {
	for row, locks := range n.locks {
		n.locks[row] = slices.DeleteFunc(locks, func(l storage.Lock) bool { return l.XID == xid })
	}
	n.step(Released{XID: xid})
}

func (n *node) printRows() {
	rows := map[storage.RowKey][]string{}
	for row, locks := range n.locks {
		for _, lock := range locks {
			rows[row] = append(rows[row], lock.XID+" holds it")
		}
	}
	for _, lists := range []map[storage.RowKey][]*Waiter{n.queue.grants, n.queue.lines} {
		for row, waiters := range lists {
			for _, w := range waiters {
				rows[row] = append(rows[row], describe(w))
			}
		}
	}
	for _, row := range slices.Sorted(maps.Keys(rows)) {
		_, _, key := row.Split()
		fmt.Fprintf(&n.out, "row %s: %s\n", key, strings.Join(rows[row], "; "))
	}
}

func describe(w *Waiter) string {
	name := w.XID
	if w.Kind == Placeholder {
		name += "'s placeholder"
	}
	switch {
	case w.state == granted && w.barging == barged:
		return name + " has a barged grant"
	case w.state == granted:
		return fmt.Sprintf("%s has a grant until %d", name, w.LeaseEnd)
	case w.state == blocked:
		return name + " waits for " + w.blocker
	case w.state == behind:
		return name + " stands behind"
	}
	return name + " is lost" // This state is unexpected, because every try has ended by now.
}
