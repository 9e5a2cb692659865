package txn

import (
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// Machine decides. It is a value of constants: two machines with equal fields
// decide alike. All fields are milliseconds; a zero field takes its default.
type Machine struct {
	// DefaultTimeoutMillis is for a Begin without a time-out (60 000).
	DefaultTimeoutMillis int32
	// AnswerMillis is how long the answers of a round are awaited before the
	// due-loop looks at the transaction again (20 000). It must be longer than
	// the coordinator waits for a resource manager.
	AnswerMillis int64
	// RetryMillis is the wait after the first failed round (500); it doubles
	// with every further one up to RetryMaxMillis (30 000).
	RetryMillis, RetryMaxMillis int64
	// RetentionMillis is how long a finished transaction answers with its
	// outcome (180 000).
	RetentionMillis int64
	// NotFoundGraceMillis is how long after its time-out an XA branch that the
	// database does not know may still appear (60 000, or the transaction's own
	// time-out when that is longer), as in Java's DefaultCore.
	NotFoundGraceMillis int64
	// Parallel lets the branches of different resources commit, and roll back, at
	// once; those of one resource stay in their order
	// (server.enableParallelHandleBranch).
	Parallel bool
	// RollbackOnXAFailure turns a commit into a rollback if a client of Seata has reported an XA branch as failed.
	RollbackOnXAFailure bool
	// MaxBranches bounds the branches of a transaction (10 000): each step reads all of them.
	MaxBranches int
}

// WithDefaults fills the zero fields.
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

// Step computes the transition of s on e at now (milliseconds since the Unix
// epoch). The Batch is nil when nothing changes; the Effects may be let out
// only after the Batch is durable. An error means that the event cannot happen
// in that state at all: a mistake of the caller.
func (m Machine) Step(s storage.State, now int64, e Event) (*storage.Batch, []Effect, error) {
	t, err := new(Stepper).Step(&m, &s, now, e)
	return t.Batch, t.Effects, err
}

// Transition is what a Step decides.
type Transition struct {
	Batch *storage.Batch
	// Next is the state that the Batch leads to, or the one that the Step began
	// with. It must not be changed.
	Next    *storage.State
	Effects []Effect
}

// Stepper makes Steps with memory that it uses again. It is not safe for
// concurrent use.
type Stepper struct {
	step    step
	effects []Effect
	// last has what the last Step made, spare what the next one may use.
	last, spare *draft
}

// draft is the memory of a Batch with its parts.
type draft struct {
	batch  storage.Batch
	global storage.Global
	finish storage.Tombstone
}

// Step is Machine.Step. The Effects are good until Reset.
func (p *Stepper) Step(m *Machine, s *storage.State, now int64, e Event) (Transition, error) {
	st := &p.step
	first := len(p.effects)
	if begin, ok := e.(*Begin); ok && s.XID == "" {
		s = &storage.State{XID: begin.XID}
	}
	d := p.spare
	if d == nil {
		d = new(draft)
	}
	p.spare, p.last = nil, d
	*st = step{Machine: m, s: s, now: now, event: e, draft: d, batch: &d.batch, effects: p.effects}
	if answers, ok := e.(*Answers); ok {
		st.digest = digestAnswers(st, answers)
	}
	if commit, ok := e.(Commit); ok && phaseOf(s) == undecided {
		st.mismatch = findMismatch(s, &commit)
	}
	if err := st.run(); err != nil {
		return Transition{}, err
	}
	t := Transition{Next: st.after()}
	if st.changed {
		t.Batch = st.sealed()
		st.reportLost()
	}
	p.effects = st.effects
	t.Effects = p.effects[first:len(p.effects):len(p.effects)]
	return t, nil
}

// Reset forgets the Effects of all Steps, and whatever else they hold.
func (p *Stepper) Reset() {
	clear(p.effects)
	p.effects = p.effects[:0]
	p.step = step{}
}

// Reuse tells that nobody needs the Batch of the last Step any more, nor one that it became a part of.
func (p *Stepper) Reuse() {
	d := p.last
	if d == nil {
		return
	}
	clear(d.batch.Add)
	d.batch = storage.Batch{Add: d.batch.Add[:0], Remove: d.batch.Remove[:0]}
	p.last, p.spare = nil, d
}

// step is one transition under way.
type step struct {
	*Machine
	s     *storage.State // never changed
	now   int64
	event Event

	digest   digest
	mismatch *Mismatch
	draft    *draft
	batch    *storage.Batch // of the draft
	changed  bool
	// next is the state after the batch, once an action has asked for it: the
	// batch must not change any more then.
	next    *storage.State
	effects []Effect
}

func (st *step) run() error {
	if st.isForeign() || st.refusesForHTTP() {
		return nil
	}
	phase, on := phaseOf(st.s), st.event.kind()
	for i := range table[phase] {
		row := &table[phase][i]
		if row.on != on || row.when != nil && !row.when.holds(st) {
			continue
		}
		for j := range row.do {
			row.do[j].run(st)
		}
		return nil
	}
	return fmt.Errorf("no transition for %s in %s (%s)", on, phase, st.s.XID)
}

// global is the transaction's record as the batch will leave it.
func (st *step) global() *storage.Global {
	if st.batch.Global == nil {
		st.draft.global = st.s.Global
		st.batch.Global = &st.draft.global
		st.changed = true
	}
	return st.batch.Global
}

func (st *step) emit(e Effect) { st.effects = append(st.effects, e) }

func (st *step) refuse(code protocol.ExceptionCode, format string, args ...any) *Refusal {
	r := &Refusal{Code: code, Message: fmt.Sprintf(format, args...)}
	st.emit(Reply{Status: Status(st.s), Refused: r})
	return r
}

// after is the state that the whole batch leads to.
func (st *step) after() *storage.State {
	switch {
	case st.next != nil:
		return st.next
	case !st.changed:
		return st.s
	}
	next, err := st.s.After(st.sealed())
	if err != nil { // the batch was built from this very state
		panic(fmt.Sprintf("txn built a batch that does not apply to %s: %v", st.s.XID, err))
	}
	st.next = next
	st.batch.LeadsTo(next)
	return next
}

// statusAfter is the status that the batch so far leads to.
func (st *step) statusAfter() protocol.GlobalStatus {
	switch {
	case st.batch.Finish != nil:
		return st.batch.Finish.Outcome
	case st.batch.Global != nil:
		return shownStatus(st.batch.Global)
	default:
		return Status(st.s)
	}
}

func (st *step) sealed() *storage.Batch {
	st.batch.XID, st.batch.Revision, st.batch.At = st.s.XID, st.s.Revision, st.now
	st.batch.ComputedFrom(st.s)
	return st.batch
}

// Status is what the transaction answers to a query for its status: Finished when nobody knows it,
// StopCommitOrCommitRetry or StopRollbackOrRollbackRetry while an operator has stopped its retries.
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
