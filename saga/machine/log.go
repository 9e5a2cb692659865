package machine

import (
	"cmp"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/saga/internal/fromtext"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// This file defines the records of the saga log, the database tables from which a
// saga is continued or undone after a crash. An instance is one saga, such as one
// order. A run is one execution of one of its states, such as "charge card", and is
// recorded in a Row. An engine is the code that runs sagas in one process.
//
// An Execution decides what a state machine does next, and returns that as a Step.
// The engine writes the Step's Batch to the log, and only then makes the Step's
// Calls.

// Status is the progress or outcome of an instance, of its compensation, or of one run of a state.
type Status string

// The statuses, with the codes that Seata's tables use. Failed means that the work has certainly not taken effect, and
// Unknown that it may have, fully or in part.
const (
	Running   Status = "RU"
	Succeeded Status = "SU"
	Failed    Status = "FA"
	Unknown   Status = "UN"
	Skipped   Status = "SK"
)

// Instance is the record of one saga in the log: a row of the table seata_state_machine_inst.
type Instance struct {
	ID, MachineID, Tenant string
	// ParentID is empty for a top-level saga. For a nested instance it is "<instance id>:<row id>", and names the run
	// that has started the instance.
	ParentID    string
	BusinessKey string
	Started     time.Time
	Ended       time.Time
	// Updated is the time when the instance was started or last resumed. It serves as a fencing token: if a write finds
	// a different value in the log, another engine has taken over the instance.
	Updated     time.Time
	StartParams map[string]any
	// EndParams holds the variables at the end of the saga. Before the end it holds a snapshot of the variables, but
	// only if they could not be rebuilt from the rows.
	EndParams            map[string]any
	Failure              *Failure
	Status, Compensation Status
	// Live is true until the instance has ended. It is stored in the column is_running.
	Live bool
	// StartText and EndText hold the original text of those values in StartParams
	// and EndParams that were parsed from text. See Row.OutputText.
	StartText, EndText any
}

// Row is the record of one run of a state: a row of the table seata_state_inst. Retries and compensations are runs too,
// and normally get their own rows.
type Row struct {
	// ID may be empty in a new row that an Execution returns. The caller must then assign an id before it stores the
	// row.
	ID, InstanceID, Name, Type              string
	ServiceName, ServiceMethod, ServiceType string
	BusinessKey                             string
	// CompensatedFor is the id of the row that this row undoes, and RetriedFor is the id of the row that it repeats.
	// Either may be empty.
	CompensatedFor, RetriedFor string
	// ForUpdate is set if the state changes data.
	ForUpdate      bool
	Started, Ended time.Time
	Input          any
	Output         any
	Status         Status
	Failure        *Failure

	// Compensation is the status of this run's latest compensation, or empty if there is none.
	Compensation Status
	// Superseded is set if a later row repeats this run, so that this row's status no longer counts.
	Superseded bool
	// OutputText is the text view of Output: the same value, with the original string in place of each number or
	// boolean that was parsed from text. It is nil if there are none. If a store does not keep it, these values become
	// ordinary numbers or booleans after a recovery.
	OutputText any
}

// result returns the output for use in expressions, combined with its text view.
func (r *Row) result() any { return fromtext.Join(r.Output, r.OutputText) }

// IsCompensation reports whether the row undoes another one.
func (r *Row) IsCompensation() bool { return r.CompensatedFor != "" }

// Finished reports whether the run has ended.
func (r *Row) Finished() bool { return !r.Ended.IsZero() }

// repeatable reports whether a later run of the same state counts as a retry of r. It does not if r has succeeded and
// was not undone. In that case the machine has simply reached the state a second time.
func (r *Row) repeatable() bool { return r.Status != Succeeded || r.Compensation == Succeeded }

// loopMark separates the state's name from the element's index in the name of a loop's row, as in "Reserve-loop-3".
const loopMark = "-loop-"

// State returns the name of the row's state and the index of the loop's element. The index is -1 if the row is not part
// of a loop.
func (r *Row) State() (name string, element int) {
	if i := strings.LastIndex(r.Name, loopMark); i >= 0 {
		if n, err := strconv.Atoi(r.Name[i+len(loopMark):]); err == nil {
			return r.Name[:i], n
		}
	}
	return r.Name, -1
}

// Batch is a set of changes to the log that must be written atomically. All of them belong to one instance.
type Batch struct {
	// Insert is a new instance to insert.
	Insert *Instance
	// Restart is an instance to resume. The batch is written only if the stored instance's Updated time still equals
	// Before.
	Restart *Instance
	Before  time.Time
	// FenceOnly limits a Restart to the instance's Updated time and its owner. The batch is written only if the stored
	// instance has not ended.
	FenceOnly bool
	// Note is a running instance whose statuses and EndParams must be updated.
	Note *Instance
	// Finish is an instance whose end must be recorded.
	Finish *Instance
	// Guard is the instance of a batch that changes only rows. The batch is written only if the stored instance still
	// has Guard's Updated time. So an engine that has lost the instance to another engine cannot begin any further
	// call. In a batch that starts or restarts a nested instance, Guard may be the parent instance.
	Guard *Instance
	// Begun holds new rows. Again holds existing rows that are reused for another attempt. Done holds rows that have
	// finished.
	Begun, Again, Done []*Row
	// Post holds the notices to add, and Remove the notices to delete. A notice is a
	// request for work that is stored in the log, such as a request to undo the
	// saga. If the notice Unless is in the log, the store must refuse the batch.
	// These fields are set only for a store that supports notices.
	Post, Remove []Notice
	Unless       *Notice
}

// Empty reports whether the batch changes no instance and no row. It ignores notices.
func (b *Batch) Empty() bool {
	return b.Insert == nil && b.Restart == nil && b.Note == nil && b.Finish == nil &&
		len(b.Begun)+len(b.Again)+len(b.Done) == 0
}

// Instance returns the instance that the batch belongs to.
func (b *Batch) Instance() *Instance {
	return cmp.Or(b.Insert, b.Restart, b.Note, b.Finish, b.Guard)
}

// In reports whether log already contains the batch. It is used after a write with an unknown outcome. A batch is
// atomic, so it is enough to check one of its changes that later writes cannot erase. For a batch that has only a Note,
// In returns false, because writing it again is harmless.
func (b *Batch) In(log *Log) bool {
	if log == nil {
		return false
	}
	// findRow returns an empty Row if the log has no row with the id.
	findRow := func(id string) *Row {
		for _, r := range log.Rows {
			if r.ID == id {
				return r
			}
		}
		return &Row{}
	}
	switch {
	case b.Insert != nil:
		return true
	case b.Restart != nil:
		return log.Instance.Updated.Equal(b.Restart.Updated)
	case log.Instance.Updated.After(b.Instance().Updated):
		// Another engine has taken over the instance, and its rows may have the same ids as the batch's.
		return false
	case len(b.Begun) > 0:
		return findRow(b.Begun[0].ID).ID != ""
	case b.Finish != nil:
		return !log.Instance.Live
	case len(b.Done) > 0:
		r := findRow(b.Done[0].ID)
		return r.Finished() && r.Status == b.Done[0].Status
	case len(b.Again) > 0:
		r := findRow(b.Again[0].ID)
		if attempt, ok := b.Again[0].Input.(map[string]any); ok && !reflect.DeepEqual(r.Input, attempt) {
			return false // For a retried step of a saga in code, the row stays unfinished and only its input changes.
		}
		return r.ID != "" && !r.Finished()
	}
	return false
}

// CallKind distinguishes the calls of services, scripts and nested machines.
type CallKind uint8

// The kinds of calls.
const (
	CallService CallKind = iota
	CallScript
	// CallMachine starts a nested machine, or resumes the nested instance that Call.Origin has started.
	CallMachine
	// CallUndoMachine compensates the nested instance that Call.Origin has started.
	CallUndoMachine
)

// Call describes work that the caller must do once the step's Batch is durable. The caller passes the result to
// Execution.Returned. Results of several calls may be passed in any order.
type Call struct {
	Kind  CallKind
	Row   *Row
	State *statelang.State
	Input []any
	// Origin is the first attempt of the run that Row repeats or undoes, or Row itself if Row is a first attempt. Its
	// id is part of a service's idempotency key, and of a nested instance's ParentID.
	//
	// A service call that was undone and then runs again has a new Origin, and so a new key.
	Origin *Row
	// Mode determines how to resume a nested instance that already exists.
	Mode Mode
}

// Mode is the operation that has started an execution. A new instance has the mode Starting.
type Mode uint8

// The modes of an execution.
const (
	Starting Mode = iota
	// Recovering continues after a crash.
	Recovering
	// Forwarding retries the work that has not succeeded, after a call of
	// Execution.Forward.
	Forwarding
	// Compensating undoes the instance on a request from outside the machine.
	Compensating
)

// Result is the outcome of a Call. Row is the Call's row.
type Result struct {
	Row *Row
	// Output is the returned value. It must consist of the types that expression.Plain returns.
	Output  any
	Failure *Failure
	// Status is the outcome of a nested machine. It is empty for other calls.
	Status Status
}

// Step tells the caller what to do next: write the Batch, and then make the Calls.
type Step struct {
	Batch Batch
	Calls []Call
	// Ended is true if the instance ends with this Batch.
	Ended bool
	// Fault is set if the instance ends because of a mistake in the machine, and not because of a service's error.
	// Seata's engine throws this error to the caller that started the instance.
	Fault *Failure
}
