package sim

import (
	"context"
	"fmt"
	"maps"
	"path"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/server/operator"
)

// pendingWork describes something that must still happen without waiting for a timer. It returns "" if the world is at
// rest.
func (w *world) pendingWork() string {
	if w.requests > 0 {
		return "a call of a user does not return"
	}
	for _, o := range w.orders {
		i := o.root
		if i == nil {
			continue
		}
		t := w.transaction(o.id)
		ended := (i.succeeded() || i.undone()) && t.finished
		ended = ended || o.needsOperator() && (t.finished || isRetriedRollback(t.status))
		waits := i.live && !o.accepted && !o.rolledBack && time.Now().Before(w.giveUpTime(o)) && i.waits()
		if waits && t.status == protocol.StatusCommitRetrying {
			w.saw("a saga waits after Forward")
		}
		if !ended && !waits {
			return fmt.Sprintf("%s is %v in the log, and %v at the coordinator", o.key, i, t.status)
		}
		if ended && w.missingFollowUp(o) != "" {
			return fmt.Sprintf("%s has ended, and has %s", o.key, w.missingFollowUp(o))
		}
	}
	return ""
}

// missingFollowUp describes a lost signal, or a step in doubt that was not undone, of an ended saga in code. It returns
// "" if there is none. Signals count only if the flows have a handler for unread signals.
func (w *world) missingFollowUp(o *order) string {
	if o.script == nil {
		return ""
	}
	for _, s := range o.signals {
		if fault := o.signalFault(s); fault != "" && w.plan.handlesUnread {
			return fault + " " + s.name
		}
	}
	failed := o.root.failedSteps()
	for _, e := range o.serviceRecords {
		if e.done && !e.undone && slices.Contains(failed, e.step) {
			return "not undone its step in doubt, " + e.step
		}
	}
	return ""
}

// signalFault describes how an ended saga has lost a signal or used it twice, or returns "".
func (o *order) signalFault(s *signal) string {
	wait := slices.IndexFunc(o.root.rows, func(r *row) bool {
		return r.kind == history.Wait && r.name == s.name && r.status == machine.Succeeded
	})
	if wait < 0 {
		if !s.acknowledged.IsZero() && !s.handled {
			return "lost the acknowledged signal"
		}
		return ""
	}
	// Every step has an undo. In a script with a group, a later row may be that of an unrelated branch.
	mayBeCovered := slices.ContainsFunc(o.root.rows[wait:], func(r *row) bool {
		return (r.kind == history.Step || r.kind == history.Child) && r.undoes == "" && r.status != machine.Failed
	})
	// A nested saga that has failed may have undone steps of its own.
	calledNested := slices.ContainsFunc(o.root.rows[wait:], func(r *row) bool { return r.kind == history.Child && r.undoes == "" })
	sequential := !slices.ContainsFunc(o.script.Actions, func(a action) bool { return a.Group != nil })
	undone := o.root.compensation != "" || o.root.status == machine.Failed
	switch {
	case undone && !mayBeCovered && !calledNested && !s.handled && !s.acknowledged.IsZero(): // After ErrEnded, the sender refunds.
		return "neither undone nor handed back the received signal"
	case s.handled && (!undone || (mayBeCovered && sequential)):
		return "both used and handed back the signal"
	}
	return ""
}

// failedSteps returns the names of the steps that have failed in an instance or in its nested instances.
func (i *instance) failedSteps() (names []string) {
	for _, r := range i.rows {
		switch {
		case r.nested != nil:
			names = append(names, r.nested.failedSteps()...)
		case r.isStep() && r.status != machine.Succeeded:
			names = append(names, r.name)
		}
	}
	return names
}

func isRetriedRollback(s protocol.GlobalStatus) bool {
	return s == protocol.StatusRollbackRetrying || s == protocol.StatusTimeoutRollbackRetrying
}

// pastPivot reports whether a saga may have done the step that cannot be undone.
func (o *order) pastPivot() bool {
	return slices.ContainsFunc(o.root.rows, func(r *row) bool { return r.name == pivot && r.status != machine.Failed })
}

// needsOperator reports whether a saga had to be undone after the step that cannot be undone. Only manual work can
// finish that saga.
func (o *order) needsOperator() bool {
	return !o.root.live && o.root.compensation == machine.Unknown && o.pastPivot()
}

// restartedByUser reports whether the application may have changed the saga's outcome after it was reported to the
// coordinator.
func (o *order) restartedByUser() bool { return o.hasSucceeded && o.compensated || o.reopened }

// waits reports whether an instance only waits for timers that are not due and signals that were not sent.
func (i *instance) waits() bool {
	open := 0
	for _, r := range i.rows {
		if r.status != machine.Running || r.kind == history.Signal {
			continue
		}
		open++
		switch {
		case r.nested != nil && r.nested.waits():
		case r.kind != history.Timer && r.kind != history.Wait, !r.due.IsZero() && !time.Now().Before(r.due):
			return false
		case r.kind == history.Wait && !i.order.signal(r.name).acknowledged.IsZero():
			return false
		}
	}
	return open > 0 && i.live && i.compensation == ""
}

// giveUpTime returns the time at which a saga must give up. Once the coordinator retries the commit of its transaction,
// only the engine's own timeout applies, which counts from the last restart.
func (w *world) giveUpTime(o *order) time.Time {
	if w.transaction(o.id).status == protocol.StatusCommitRetrying {
		return o.root.resumed.Add(o.timeout)
	}
	return o.deadline
}

// nextDue returns the next timer or deadline of a running saga, or the zero time.
func (w *world) nextDue() (next time.Time) {
	consider := func(t time.Time) {
		if t.After(time.Now()) && (next.IsZero() || t.Before(next)) {
			next = t
		}
	}
	for _, i := range w.instances {
		if !i.live || !i.order.root.live {
			continue
		}
		consider(w.giveUpTime(i.order))
		for _, r := range i.rows {
			if r.status == machine.Running {
				consider(r.due)
			}
		}
	}
	return next
}

// checkAlarms checks that the coordinator does not count a waiting saga as failing. The world must be at rest.
func (w *world) checkAlarms() {
	var failing, excused int
	quiet := w.runUntil(settleTimeout, func() bool {
		failing = w.coordinator.Stats().Failing
		excused = 0
		for _, o := range w.orders {
			// A coordinator with short timeouts stands for Seata's, which does not count failing
			// transactions, so their retried rollbacks are excused.
			if o.root != nil && (o.needsOperator() || w.plan.shortTimeouts && isRetriedRollback(w.transaction(o.id).status)) {
				excused++
			}
		}
		return failing <= excused
	})
	if !quiet {
		w.fail("false alarm", "the coordinator counts %d transactions as failing, and %d are", failing, excused)
	}
}

// checkOutcomes compares the log with the coordinator, the coordinator's history and the services' records.
func (w *world) checkOutcomes() {
	if w.halted {
		return
	}
	w.history.Open()
	defer w.history.Close()
	for _, o := range w.orders {
		if o.root == nil || o.needsOperator() {
			continue
		}
		w.checkServiceRecords(o)
		status := w.transaction(o.id).status
		committed := status == protocol.StatusCommitted
		if committed != o.root.succeeded() && !o.restartedByUser() || committed && !o.hasSucceeded {
			w.fail("disagreement", "%s is %v in the log, and %v at the coordinator", o.key, o.root, status)
		}
		if o.root.succeeded() && (o.rolledBack && !o.reopened || o.accepted) {
			w.fail("disagreement", "%s has succeeded in spite of its rollback", o.key)
		}
		found, err := w.history.Search(context.Background(), operator.HistoryFilter{XID: o.id, Limit: 2})
		if err != nil || len(found.Items) != 1 || found.Items[0].Status != status.String() || found.Items[0].Key != o.key {
			w.fail("disagreement", "%s is %v at the coordinator, and its history has %+v (%v)", o.key, status, found.Items, err)
		}
	}
}

// checkServiceRecords checks that the services have done each step of a successful saga once, and have undone all steps
// of any other saga.
func (w *world) checkServiceRecords(o *order) {
	var standing, want []string
	for _, e := range o.serviceRecords {
		if e.done && !e.undone {
			standing = append(standing, e.step)
		}
	}
	if o.root.succeeded() {
		want = slices.Sorted(slices.Values(o.steps))
		for _, step := range o.root.failedSteps() {
			if slices.Contains(o.optional, step) {
				w.saw("a saga succeeds in spite of a failed step")
				want = slices.DeleteFunc(want, func(other string) bool { return other == step })
			}
		}
		w.saw("a success of " + o.kind)
	} else {
		w.saw("a rollback of " + o.kind)
	}
	slices.Sort(standing)
	if !slices.Equal(standing, want) {
		w.fail("books", "%s is %v, and the services have done %v", o.key, o.root, standing)
	}
}

// checkLeftovers checks that ended sagas leave nothing behind in the replicas or in the log's table of owners.
func (w *world) checkLeftovers(idle map[string]int) {
	var left string
	clean := w.runUntil(settleTimeout, func() bool {
		left = w.leftover(idle)
		return left == ""
	})
	if !clean {
		w.fail("leftovers", "%s", left)
	}
}

func (w *world) leftover(idle map[string]int) string {
	if owners, err := w.db.run("SELECT * FROM qiao_saga_owner", nil); err != nil || len(owners.rows) > 0 {
		return fmt.Sprintf("the table of owners has %v (%v)", owners, err)
	}
	now := countGoroutines()
	for _, function := range slices.Sorted(maps.Keys(now)) {
		if now[function] > 2*idle[function] { // Allow for the loop that resends failed reports, which a replica starts on demand.
			return fmt.Sprintf("%d goroutines of %s, and %d at the start", now[function], function, idle[function])
		}
	}
	for _, p := range w.replicas {
		if found := w.findSaga(reflect.ValueOf(p.engine), false, map[uintptr]bool{}); found != "" {
			return fmt.Sprintf("%v has engine%s", p, found)
		}
	}
	return ""
}

// countGoroutines counts the goroutines that run code of the engine, grouped by their outermost function in the engine.
func countGoroutines() map[string]int {
	stacks := make([]runtime.StackRecord, 2*runtime.NumGoroutine())
	n, _ := runtime.GoroutineProfile(stacks)
	counts := map[string]int{}
	for _, stack := range stacks[:n] {
		for _, pc := range slices.Backward(stack.Stack()) {
			if f := runtime.FuncForPC(pc - 1); strings.Contains(f.Name(), "/qiao/saga") && !strings.Contains(f.Name(), "/sim.") {
				file, line := f.FileLine(f.Entry())
				counts[fmt.Sprint(path.Base(file), ":", line)]++
				break
			}
		}
	}
	return counts
}

// findSaga searches v for a saga id that is held in a map or slice. It returns the field path to that id, or "". It
// follows only the types of the engine's own packages.
func (w *world) findSaga(v reflect.Value, listed bool, seen map[uintptr]bool) string {
	switch v.Kind() {
	case reflect.String:
		if i := w.instances[v.String()]; listed && i != nil && !i.order.needsOperator() {
			return " with " + i.name
		}
	case reflect.Pointer:
		if !seen[v.Pointer()] {
			seen[v.Pointer()] = true
			return w.findSaga(v.Elem(), listed, seen)
		}
	case reflect.Interface:
		return w.findSaga(v.Elem(), listed, seen)
	case reflect.Slice:
		for _, item := range v.Seq2() {
			if found := w.findSaga(item, true, seen); found != "" {
				return found
			}
		}
	case reflect.Map:
		for key, item := range v.Seq2() {
			if found := w.findSaga(key, true, seen) + w.findSaga(item, true, seen); found != "" {
				return found
			}
		}
	case reflect.Struct:
		if of := v.Type().PkgPath(); !strings.Contains(of, "/qiao/") || strings.HasSuffix(of, "/sim") || strings.HasSuffix(of, "/statelang") {
			return ""
		}
		for field, item := range v.Fields() {
			if found := w.findSaga(item, listed, seen); found != "" {
				return "." + field.Name + found
			}
		}
	}
	return ""
}
