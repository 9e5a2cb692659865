package exectest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// coordinator is the scripted coordinator of a story, which is one test case. It
// prints each request, and returns the reply that the test's script gives for it. It
// offers all optional features: the lock queue, shared locks and, without the
// option "untracked", the tracking of reads.
type coordinator struct{ story *story }

// ask prints a request, and converts the script's reply. It also returns the text of
// the reply. CleanFor is how long the rows have had only committed values, so the
// reply "dirty" means that they were just rolled back.
func (c coordinator) ask(request string) (string, ext.Decided, error) {
	c.story.elapse(coordinatorLatency)
	text := c.story.ask("tc", request)
	decided := ext.Decided{Cursor: 1}
	switch text {
	case "", "free", "queue", "open", "committed", "undone":
		decided.CleanFor = time.Hour
	case "dirty":
		decided.CleanFor = time.Microsecond
	case "unknown":
	case "held", "rolling-back", "deadlock":
		return text, decided, &rm.LockConflict{Holder: "other", FailFast: text != "held", Deadlock: text == "deadlock"}
	case "unreachable":
		return text, ext.Decided{}, errors.New("the coordinator is unreachable")
	default:
		c.story.t.Errorf("the coordinator cannot reply %q to %q", text, request)
	}
	return text, decided, nil
}

// formatKeys marks the lock keys as shared if any of them are.
func formatKeys(keys string, shared int, groups protocol.LockGroups) string {
	if shared > 0 || len(groups) > 0 {
		return keys + " (shared)"
	}
	return keys
}

func (coordinator) RegisterResource(context.Context, rm.Resource) error { return nil }
func (coordinator) SharesLocks(context.Context) bool                    { return true }
func (c coordinator) TracksReads(context.Context) (bool, error) {
	return !c.story.has("untracked"), nil
}

func (c coordinator) RegisterBranch(_ context.Context, r rm.Registration) (int64, error) {
	_, _, err := c.ask("register " + formatKeys(r.LockKey, r.Shared, r.Groups))
	if r.NoReads != nil {
		*r.NoReads = !c.story.remembersReads
	}
	return 1, err
}

func (c coordinator) ReportBranch(context.Context, rm.Report) error {
	_, _, err := c.ask("report the branch as failed")
	return err
}

func (c coordinator) CheckLocks(_ context.Context, _ string, _ protocol.BranchType, _, keys string) error {
	_, _, err := c.ask("check locks " + keys)
	return err
}

// ReserveLocks prints "queue for" if the caller is willing to wait, and uses up that wait if the rows stay held.
func (c coordinator) ReserveLocks(_ context.Context, r rm.Reservation) error {
	verb := "reserve "
	if r.Wait > 0 {
		verb = "queue for "
	}
	text, _, err := c.ask(verb + formatKeys(r.LockKey, r.Shared, r.Groups))
	if text == "held" {
		c.story.elapse(r.Wait)
	}
	return err
}

func (c coordinator) ReleaseLocks(_ context.Context, r rm.Reservation) {
	c.story.print("tc", strings.TrimSpace("release "+r.LockKey))
}

func (c coordinator) CheckDecided(_ context.Context, _, _, keys string, q ext.CheckDecided) (ext.Decided, error) {
	_, decided, err := c.ask("check decided " + formatKeys(keys, q.Shared, q.Groups))
	return decided, err
}

// CheckRead handles a query's request to verify and remember its rows. It prints the
// columns of each table, and how many rows and searched keys (lookups) the request
// lists. The reply "queue" tells the query to queue for all its rows.
func (c coordinator) CheckRead(_ context.Context, _, _, keys string, q ext.CheckDecided, read ext.CheckRead) (ext.Decided, ext.ReadChecked, error) {
	if read.Writers != nil && keys == "" && len(read.Tables) == 0 {
		return c.listWriters(*read.Writers)
	}
	request := strings.TrimSpace("check read " + formatKeys(keys, q.Shared, q.Groups))
	var rows []uint64
	for _, table := range read.Tables {
		request += fmt.Sprintf(", remember %s%v rows=%d lookups=%d", table.Table, table.Columns, len(table.Rows), len(table.Lookups))
		for _, row := range table.Rows {
			rows = append(rows, row[0])
		}
	}
	c.story.remembersReads = c.story.remembersReads || len(read.Tables) > 0
	if read.Proven {
		request += ", proven"
	}
	if read.Locked {
		request += ", locked"
	}
	if read.Writers != nil {
		request += fmt.Sprint(", list writers of ", read.Writers.Tables)
	}
	text, decided, err := c.ask(request)
	checked := writersOf(text)
	if text == "queue" {
		checked.QueueFor = rows
	} else {
		checked.Remembered = decided.CleanFor == time.Hour || read.Proven
	}
	return decided, checked, err
}

// listWriters handles a request that has nothing but a WriterQuery.
func (c coordinator) listWriters(q ext.WriterQuery) (ext.Decided, ext.ReadChecked, error) {
	if c.story.has("untracked") {
		return ext.Decided{}, ext.ReadChecked{}, errors.ErrUnsupported
	}
	request := fmt.Sprint("list writers of ", q.Tables)
	if q.Await != "" {
		request = "await " + q.Await
	} else if q.BeginsScan {
		request = "begin a scan"
	}
	text, decided, err := c.ask(request)
	return decided, writersOf(text), err
}

// writersOf lists the only branch of the transaction "other", if the reply is one of its states.
func writersOf(reply string) ext.ReadChecked {
	states := map[string]ext.WriterState{"open": ext.WriterOpen, "committed": ext.WriterCommitted, "undone": ext.WriterUndone}
	checked := ext.ReadChecked{WritersFor: time.Hour}
	if state, listed := states[reply]; listed {
		checked.Writers = []ext.Writer{{XID: "other", Branch: 1, State: state}}
	}
	return checked
}

func (c coordinator) CheckWrites(context.Context, string, string, ext.CheckWrites) (*ext.StaleWrite, error) {
	_, _, err := c.ask("check writes")
	return nil, err
}
