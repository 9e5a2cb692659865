package txn

import (
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// Machine holds the settings of the state machine. It has no mutable state, so two machines with equal fields make the
// same decisions. All durations are in milliseconds. [Machine.WithDefaults] replaces zero fields by their defaults.
type Machine struct {
	// DefaultTimeoutMillis is the timeout of a transaction whose Begin specifies none. The default is 60,000.
	DefaultTimeoutMillis int32
	// AnswerMillis is how long to wait for the responses to a round of phase two. After that, the transaction is due,
	// and the next Tick repeats the requests. It must exceed the coordinator's timeout for a request to a resource
	// manager. The default is 20,000.
	AnswerMillis int64
	// RetryMillis is the backoff after the first failed round of phase two. It doubles with each further failure, up to
	// RetryMaxMillis. The defaults are 500 and 30,000.
	RetryMillis, RetryMaxMillis int64
	// RetentionMillis is how long the outcome of a finished transaction is kept for late or repeated requests. The
	// default is 180,000.
	RetentionMillis int64
	// NotFoundGraceMillis is how long phase two is retried after the transaction's deadline for an XA branch that the
	// database does not know. The branch may still appear during that time. If the transaction's own timeout is longer,
	// it is used instead, as in Java's DefaultCore. The default is 60,000.
	NotFoundGraceMillis int64
	// Parallel lets the branches of different resources commit or roll back concurrently. The branches of one resource
	// keep their order (Java: server.enableParallelHandleBranch).
	Parallel bool
	// RollbackOnXAFailure turns a commit into a rollback if a client of Seata has reported an XA branch as failed.
	RollbackOnXAFailure bool
	// MaxBranches limits the number of branches in a transaction, because each step reads all of them. The default is
	// 10,000.
	MaxBranches int
}

// WithDefaults returns a copy of m in which zero fields are replaced by their defaults.
func (m Machine) WithDefaults() Machine {
	set := func(field *int64, value int64) {
		if *field == 0 {
			*field = value
		}
	}
	if m.DefaultTimeoutMillis == 0 {
		m.DefaultTimeoutMillis = 60_000
	}
	if m.MaxBranches == 0 {
		m.MaxBranches = 10_000
	}
	set(&m.AnswerMillis, 20_000)
	set(&m.RetryMillis, 500)
	set(&m.RetryMaxMillis, 30_000)
	set(&m.RetentionMillis, 180_000)
	set(&m.NotFoundGraceMillis, 60_000)
	return m
}

// Step computes the transition that event e causes in state s. now is the time in milliseconds since the Unix epoch.
//
// The Batch is the atomic change to store, and is nil if the state does not change.
// The Effects, such as replies and phase-two requests, may be carried out only after
// the Batch is durable. An error means that the event is impossible in this state,
// which is a bug in the caller.
func (m Machine) Step(s storage.State, now int64, e Event) (*storage.Batch, []Effect, error) {
	t, err := new(Stepper).Step(&m, &s, now, e)
	return t.Batch, t.Effects, err
}

// Transition is the result of [Stepper.Step].
type Transition struct {
	// Batch is the change to store, or nil if the state does not change.
	Batch *storage.Batch
	// Next is the state after the Batch, or the original state if Batch is nil. It must not be modified.
	Next    *storage.State
	Effects []Effect
}

// Stepper computes steps like [Machine.Step], but reuses its memory to avoid allocations. It is not safe for concurrent
// use.
type Stepper struct {
	step    step
	effects []Effect
	// last holds the Batch of the most recent step. Reuse moves it to spare, from where the next step takes it.
	last, spare *draft
}

// draft holds a Batch together with the records that it points to, so that they need only one allocation.
type draft struct {
	batch  storage.Batch
	global storage.Global
	finish storage.Tombstone
}

// Step computes a transition like [Machine.Step]. The returned Effects are valid until Reset is called.
func (p *Stepper) Step(m *Machine, s *storage.State, now int64, e Event) (Transition, error) {
	st := &p.step
	firstEffect := len(p.effects)
	if begin, ok := e.(*Begin); ok && s.XID == "" {
		s = &storage.State{XID: begin.XID}
	}

	d := p.spare
	if d == nil {
		d = new(draft)
	}
	p.spare = nil
	p.last = d
	*st = step{Machine: m, state: s, now: now, event: e, draft: d, batch: &d.batch, effects: p.effects}

	if answers, ok := e.(*Answers); ok {
		st.round = summarizeRound(st, answers)
	}
	if commit, ok := e.(Commit); ok && phaseOf(s) == undecided {
		st.mismatch = findMismatch(s, &commit)
	}
	if err := st.run(); err != nil {
		return Transition{}, err
	}

	t := Transition{Next: st.stateAfter()}
	if st.changed {
		t.Batch = st.completeBatch()
		st.reportLost() // Report the branches that a response to a commit request shows to be missing.
	}
	p.effects = st.effects
	t.Effects = p.effects[firstEffect:len(p.effects):len(p.effects)] // The cap keeps a caller's append out of the shared buffer.
	return t, nil
}

// Reset invalidates the Effects of all earlier steps, and drops the references to their states and events.
func (p *Stepper) Reset() {
	clear(p.effects)
	p.effects = p.effects[:0]
	p.step = step{}
}

// Reuse allows the next step to overwrite the Batch of the last step. Call it only when that Batch is no longer needed,
// and neither is any Batch into which it was merged.
func (p *Stepper) Reuse() {
	d := p.last
	if d == nil {
		return
	}
	clear(d.batch.Add)
	d.batch = storage.Batch{Add: d.batch.Add[:0], Remove: d.batch.Remove[:0]}
	p.last = nil
	p.spare = d
}

// step is the working state of one transition. Conditions read it, and actions add changes and Effects to it.
type step struct {
	*Machine
	state *storage.State // the state before the step; never modified
	now   int64
	event Event

	// round is set for an Answers event. mismatch is set for a Commit whose receipt,
	// the initiator's list of known work, differs from the branches.
	round    roundSummary
	mismatch *Mismatch
	draft    *draft
	batch    *storage.Batch // points to draft.batch
	// changed is true if the batch must be stored.
	changed bool
	// next caches the state after the batch. It is set by stateAfter, and from then on the batch must not be modified.
	next    *storage.State
	effects []Effect
}

// run performs the actions of the first row of the transition table that matches the phase, the event and the
// condition.
func (st *step) run() error {
	if st.refusesOtherApplication() || st.refusesForHTTP() {
		return nil
	}
	phase := phaseOf(st.state)
	on := st.event.kind()
	for i := range table[phase] {
		row := &table[phase][i]
		if row.on != on {
			continue
		}
		if row.when != nil && !row.when.holds(st) {
			continue
		}
		for j := range row.do {
			row.do[j].run(st)
		}
		return nil
	}
	return fmt.Errorf("no transition for %s in %s (%s)", on, phase, st.state.XID)
}

// global returns the transaction's record in the batch, for the caller to modify. The first call copies the current
// record into the batch.
func (st *step) global() *storage.Global {
	if st.batch.Global == nil {
		st.draft.global = st.state.Global
		st.batch.Global = &st.draft.global
		st.changed = true
	}
	return st.batch.Global
}

func (st *step) emit(e Effect) { st.effects = append(st.effects, e) }

// refuse emits a Reply that refuses the event. It returns the Refusal, so that the caller can add details.
func (st *step) refuse(code protocol.ExceptionCode, format string, args ...any) *Refusal {
	r := &Refusal{Code: code, Message: fmt.Sprintf(format, args...)}
	st.emit(Reply{Status: Status(st.state), Refused: r})
	return r
}

// stateAfter returns the state that results from the batch. The batch must be complete, because the result is cached.
func (st *step) stateAfter() *storage.State {
	switch {
	case st.next != nil:
		return st.next
	case !st.changed:
		return st.state
	}
	next, err := st.state.After(st.completeBatch())
	if err != nil { // Impossible: the batch was built from this state.
		panic(fmt.Sprintf("txn built a batch that does not apply to %s: %v", st.state.XID, err))
	}
	st.next = next
	st.batch.LeadsTo(next)
	return next
}

// statusAfter returns the status that results from the changes so far. Unlike stateAfter, it may be called before the
// batch is complete.
func (st *step) statusAfter() protocol.GlobalStatus {
	switch {
	case st.batch.Finish != nil:
		return st.batch.Finish.Outcome
	case st.batch.Global != nil:
		return shownStatus(st.batch.Global)
	default:
		return Status(st.state)
	}
}

// completeBatch fills in the batch's XID, expected revision and time, and returns the batch.
func (st *step) completeBatch() *storage.Batch {
	st.batch.XID = st.state.XID
	st.batch.Revision = st.state.Revision
	st.batch.At = st.now
	st.batch.ComputedFrom(st.state)
	return st.batch
}

// Status returns the status that a status query reports for the transaction. It is Finished for an unknown transaction,
// and StopCommitOrCommitRetry or StopRollbackOrRollbackRetry while an operator has stopped the retries.
func Status(s *storage.State) protocol.GlobalStatus {
	switch {
	case s.Finished():
		return s.Outcome
	case s.Exists():
		return shownStatus(&s.Global)
	default:
		return protocol.StatusFinished
	}
}
