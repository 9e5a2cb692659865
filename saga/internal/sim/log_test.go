package sim

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
)

// triggers copy the changes of each committed transaction to the table changes. The checks read them there, without
// relying on the code under test.
const triggers = `
CREATE TABLE changes (kind, instance, a, b, c, d, e, f, g);
CREATE TRIGGER instance_inserted AFTER INSERT ON seata_state_machine_inst BEGIN INSERT INTO changes VALUES
	('instance', new.id, new.parent_id, new.business_key, new.status, new.compensation_status, new.is_running, new.gmt_updated, ''); END;
CREATE TRIGGER instance_updated AFTER UPDATE ON seata_state_machine_inst BEGIN INSERT INTO changes VALUES
	('instance', new.id, new.parent_id, new.business_key, new.status, new.compensation_status, new.is_running, new.gmt_updated, ''); END;
CREATE TRIGGER row_inserted AFTER INSERT ON seata_state_inst BEGIN INSERT INTO changes VALUES ('row', new.machine_inst_id,
	new.id, new.name, new.type, new.status, new.state_id_compensated_for, new.state_id_retried_for, new.input_params); END;
CREATE TRIGGER row_updated AFTER UPDATE ON seata_state_inst BEGIN INSERT INTO changes VALUES ('row', new.machine_inst_id,
	new.id, new.name, new.type, new.status, new.state_id_compensated_for, new.state_id_retried_for, ''); END;
CREATE TRIGGER owner_inserted AFTER INSERT ON qiao_saga_owner BEGIN INSERT INTO changes (kind, instance, a) VALUES
	('owner', new.machine_inst_id, new.node); END;
CREATE TRIGGER owner_updated AFTER UPDATE ON qiao_saga_owner BEGIN INSERT INTO changes (kind, instance, a) VALUES
	('owner', new.machine_inst_id, new.node); END;
CREATE TRIGGER owner_deleted AFTER DELETE ON qiao_saga_owner BEGIN INSERT INTO changes (kind, instance) VALUES
	('owner deleted', old.machine_inst_id); END;
`

// maxRows is how many rows one step, or one compensation, may have.
const maxRows = 10

// instance is the state that the log holds for a top-level or nested saga.
type instance struct {
	order *order
	// name identifies the instance in the transcript. The id cannot be used there, because it is random and differs
	// from run to run.
	name                 string
	status, compensation machine.Status
	live                 bool
	rows                 []*row
	// runner is the process that last started or restarted the instance, and resumed is the time at which it did.
	// restarted is the column gmt_updated, which changes at each restart.
	runner    *process
	resumed   time.Time
	restarted string
}

type row struct {
	id, name string
	kind     history.Kind
	status   machine.Status
	// undoes is the id of the row that this row compensates, and repeats is the id of the row that it retries.
	undoes, repeats string
	// due is the time at which a timer fires or a wait times out.
	due    time.Time
	nested *instance
}

func (i *instance) row(id string) *row {
	for _, r := range i.rows {
		if r.id == id {
			return r
		}
	}
	return nil
}

func (i *instance) succeeded() bool {
	return !i.live && i.status == machine.Succeeded && i.compensation == ""
}

// undone reports whether the instance has ended and claims to have left nothing behind.
func (i *instance) undone() bool {
	return !i.live && (i.compensation == machine.Succeeded || i.compensation == "" && i.status == machine.Failed)
}

func (i *instance) String() string {
	text := string(i.status)
	if i.compensation != "" {
		text += ", compensation " + string(i.compensation)
	}
	if !i.live {
		text += ", ended"
	}
	return text
}

func (r *row) isStep() bool {
	return r.undoes == "" && (r.kind == history.Step || r.kind == history.Child)
}

// readChanges applies the changes that a transaction of p has committed to the world's copy of the log, and checks
// them.
func (w *world) readChanges(p *process) {
	// Process the ends of waits first, because they explain why an instance gives up. Process running instances next,
	// because their state explains the other rows of the same transaction.
	changes, err := w.db.run("SELECT * FROM changes ORDER BY kind = 'row' AND c = 'SignalWait' AND d <> 'RU' DESC, "+
		"kind = 'instance' AND e = 1 DESC, rowid", nil)
	if err != nil {
		w.fail("simulator", "read the log's changes: %v", err)
		return
	}
	if _, err := w.db.run("DELETE FROM changes", nil); err != nil {
		w.fail("simulator", "read the log's changes: %v", err)
		return
	}
	var later []func()
	for _, values := range changes.rows {
		var c [9]string
		for n, v := range values {
			if v != nil {
				c[n] = fmt.Sprint(v)
			}
		}
		switch id := c[1]; c[0] {
		case "instance":
			i := w.instanceOf(id, c[2], c[3])
			if i.restarted != c[7] {
				i.restarted = c[7]
				i.runner = p
				i.resumed = time.Now()
			}
			w.instanceChanged(p, i, machine.Status(c[4]), machine.Status(c[5]), c[6] == "1")
		case "owner":
			later = append(later, func() { w.ownerChanged(p, id, c[2]) })
		case "owner deleted":
			later = append(later, func() { w.ownerDeleted(id) })
		case "row":
			r := &row{id: c[2], name: c[3], kind: history.Kind(c[4]), status: machine.Status(c[5]), undoes: c[6], repeats: c[7], due: dueIn(c[8])}
			w.rowChanged(p, w.instances[id], r)
			// Any replica may store a signal, and may undo a step in doubt after its saga has succeeded.
			if r.kind != history.Signal && (r.undoes == "" || !w.instances[id].succeeded()) {
				defer w.checkOwner(p, w.instances[id])
			}
		}
	}
	for _, f := range later {
		f()
	}
	w.checkOwnerRows(p)
}

var until = regexp.MustCompile(`"until":"([^"]+)"`)

func dueIn(input string) (due time.Time) {
	if found := until.FindStringSubmatch(input); found != nil {
		due, _ = time.Parse(time.RFC3339Nano, found[1])
	}
	return due
}

// instanceOf finds or adds an instance.
func (w *world) instanceOf(id, parent, key string) *instance {
	if i := w.instances[id]; i != nil {
		return i
	}
	i := &instance{}
	w.instances[id] = i
	if cut := strings.LastIndexByte(parent, ':'); cut >= 0 {
		outer := w.instances[parent[:cut]]
		r := outer.row(parent[cut+1:])
		r.nested = i
		i.order = outer.order
		i.name = outer.name + "/" + r.name
		return i
	}
	o := w.order(key)
	o.id = id
	o.root = i
	o.deadline = w.transaction(id).requestedAt.Add(o.timeout)
	i.order = o
	i.name = key
	return i
}

func (w *world) instanceChanged(p *process, i *instance, status, compensation machine.Status, live bool) {
	o := i.order
	gaveUp := i.undone() || !i.live && i.compensation != ""
	if i == o.root && o.script == nil && gaveUp && live && status == machine.Running && o.forwards > 0 {
		// An application may call Forward on a state machine that has failed, or whose compensation has failed.
		o.forwards--
		o.reopened = o.reopened || i.undone()
		o.reversals++
		o.accepted = false
	}
	i.status = status
	i.compensation = compensation
	i.live = live
	w.note(p, "logs %s: %v", i.name, i)
	if compensation != "" || !live && status != machine.Succeeded {
		w.checkCause(o)
	}
	if i == o.root && i.succeeded() {
		o.hasSucceeded = true
		if o.accepted {
			w.fail("step after rollback", "%s succeeds after its rollback was accepted", o.key)
		}
	}
}

func (w *world) ownerChanged(p *process, id, node string) {
	id, _, _ = strings.Cut(id, "#")
	i := w.instances[id]
	switch machine.NoticeKind(node) {
	case machine.UndoRequested, machine.TimedOut:
		w.checkCause(i.order)
		w.accept(i.order)
	case machine.Signalled, machine.Unreported, machine.RetryUndo, machine.CheckSignals:
	default:
		if i.order.owner != "" && i.order.owner != node && i.live {
			w.note(p, "gives %s to %.10s", i.name, node)
			w.saw("a saga changes its node")
			if w.onTakeover != nil && node == p.node {
				w.onTakeover(p)
			}
		}
		i.order.owner = node
		i.order.hasOwnerRow = true
	}
}

// ownerDeleted records the deletion of a row of qiao_saga_owner. It ignores notices, whose keys are not ids of
// instances.
func (w *world) ownerDeleted(id string) {
	if i := w.instances[id]; i != nil && i == i.order.root {
		i.order.hasOwnerRow = false
	}
}

func (w *world) rowChanged(p *process, i *instance, changed *row) {
	o := i.order
	r := i.row(changed.id)
	begins := changed.status == machine.Running && (r == nil || r.status != machine.Running)
	if r == nil {
		r = changed
		i.rows = append(i.rows, r)
		w.checkRowCount(i, r)
	} else if begins && r.undoes != "" {
		w.saw("a compensation reuses its row")
	}
	r.status = changed.status
	what := string(r.kind)
	if r.undoes != "" {
		what = "undo"
	}
	w.note(p, "logs %s: %s %s %s", i.name, what, r.name, r.status)
	if begins && r.isStep() && o.accepted {
		w.fail("step after rollback", "%s begins %s after its rollback was accepted", i.name, r.name)
	}
	if r.status != machine.Running && (r.kind == history.Timer || r.kind == history.Wait) {
		w.waitEnded(o, r)
	}
}

func (w *world) waitEnded(o *order, r *row) {
	if r.kind == history.Wait && r.status == machine.Succeeded {
		w.saw("a signal is delivered")
		return
	}
	w.saw("a timer fires")
	if r.due.IsZero() || time.Now().Before(r.due) {
		w.fail("early timer", "%s ends %s %v early", o.key, r.name, time.Until(r.due))
	}
	if r.kind != history.Wait {
		return
	}
	o.failed = true
	if sent := o.signal(r.name).acknowledged; !sent.IsZero() && sent.Before(r.due) {
		w.fail("lost signal", "%s gives up on the signal %s, which came in time", o.key, r.name)
	}
}

func (w *world) checkRowCount(i *instance, r *row) {
	if r.kind == history.Timer { // All timers have the same name, so their rows cannot be counted by name.
		return
	}
	n := 0
	for _, other := range i.rows {
		if other.name == r.name && other.kind == r.kind && other.undoes == r.undoes {
			n++
		}
	}
	if n > maxRows {
		w.fail("unbounded rows", "%s has %d rows for %s", i.name, n, r.name)
	}
}

// checkOwner fails if a process has logged a step of a saga that another process runs or owns.
func (w *world) checkOwner(p *process, i *instance) {
	if o := i.order; i.runner != p || i == o.root && o.owner != p.node {
		w.fail("fencing", "%v logs a step of %s, which %v has restarted and %s owns", p, i.name, i.runner, o.owner)
	}
}

// checkCause fails unless the saga has a reason to give up: a failure, a request to undo it, or its deadline.
func (w *world) checkCause(o *order) {
	early := time.Until(o.deadline)
	switch {
	case o.failed || o.askedToUndo:
	case early > time.Millisecond: // The log rounds times to milliseconds.
		w.fail("undone early", "%s gives up without a cause, %v before its deadline", o.key, early)
	case o.timeout > month:
		w.saw("a saga times out after more than a month")
	}
}
