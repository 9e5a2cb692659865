package history

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/saga/machine"
)

// When a saga that is written in Go restarts, its function runs again from the
// start, and receives the logged results. That is called a replay. Each action of
// the function, such as a step or a timer, has a row in the log. The action is
// identified by its path: "3" is the function's third action, and "3.1.2" is the
// second action in the first parallel branch of that action. The rows are in Seata's
// table, so ServiceMethod holds the path, and ServiceType holds the sequence number
// of the action's start.

// Kind is the kind of action that a row records. It is stored in the column type of seata_state_inst.
type Kind string

// The kinds of rows. Step and Child use Seata's names for the corresponding state types.
const (
	Step    Kind = "ServiceTask"
	Child   Kind = "SubStateMachine"
	Timer   Kind = "Timer"
	Wait    Kind = "SignalWait"
	Version Kind = "Version"
	// Signal is a signal that was sent to the saga. Unlike the other kinds, it is not an action of the function.
	Signal Kind = "Signal"
)

// kindNames holds the names of the kinds for error messages.
var kindNames = map[Kind]string{Step: "step", Child: "saga", Timer: "timer", Wait: "wait for signal"}

// Place identifies an action of a saga's function.
type Place struct {
	Path string
	Kind Kind
	Name string
}

// maxPath is the length of the column that stores a path.
const maxPath = 128

// ShortPath returns a path in the form in which the log stores it. The path of an action in deeply nested groups can be
// too long for the column, and is then replaced by its digest.
func ShortPath(path string) string {
	if len(path) <= maxPath {
		return path
	}
	sum := sha256.Sum256([]byte(path))
	return "digest " + hex.EncodeToString(sum[:])
}

func (p Place) String() string {
	if p.Kind == "" {
		return "nothing more"
	}
	if p.Kind == Version {
		return fmt.Sprintf("version %s", p.Name)
	}
	return fmt.Sprintf("%s %q at %s", kindNames[p.Kind], p.Name, p.Path)
}

// PlaceOf returns the action that a row records.
func PlaceOf(r *machine.Row) Place { return Place{r.ServiceMethod, Kind(r.Type), r.Name} }

// Difference is the error of a replay in which the function does not match the log. Logged is the action in the log,
// and Found is the action that the function performed instead. An empty Logged means the end of the log, and an empty
// Found means that the function did not reach the logged action.
type Difference struct{ Logged, Found Place }

func (d *Difference) Error() string {
	if d.Found.Kind == "" {
		return fmt.Sprintf("the log has %v, the code does not reach it", d.Logged)
	}
	return fmt.Sprintf("the log has %v, the code has %v", d.Logged, d.Found)
}

// History holds the rows of one saga instance, and tracks how far the replay has progressed through them. It is not
// safe for concurrent use.
type History struct {
	rows []*machine.Row
	// byPath maps a path to the row of its action.
	byPath map[string]*machine.Row
	// undelivered holds the finished rows whose results have not been delivered to the function yet, in the order in which
	// they finished.
	undelivered []*machine.Row
	// visited holds the rows of the actions that the function has reached. unvisited counts the logged actions that it
	// has not reached.
	visited   map[*machine.Row]bool
	unvisited int
	// undos maps the id of a row to its latest compensation.
	undos map[string]*machine.Row
	// seq is the latest sequence number. The starts and ends of rows share one sequence.
	seq int64
}

// Number assigns the next sequence number to the start of a new row. The timestamps in the tables cannot order events,
// because they are local times, and an hour repeats when daylight saving time ends.
func (h *History) Number(r *machine.Row) {
	h.seq++
	r.ServiceType = strconv.FormatInt(h.seq, 10)
}

// End marks a row as finished. It stores the result, given as JSON, with the time and the next sequence number.
func (h *History) End(r *machine.Row, now time.Time, value string) {
	h.seq++
	r.Ended = now.UTC().Truncate(time.Millisecond)
	r.Output = map[string]any{keyEndSeq: h.seq, keyEndTime: r.Ended.UnixMilli(), keyValue: value}
}

// The keys of Row.Output, which is stored in the column output_params.
const (
	keyEndSeq  = "event"
	keyEndTime = "at" // milliseconds since 1970
	keyValue   = "value"
)

// Value returns the result of a finished row, as JSON.
func Value(r *machine.Row) string {
	out, _ := r.Output.(map[string]any)
	text, _ := out[keyValue].(string)
	return text
}

// Ended returns the time at which a row finished, as End has stored it in the row's output.
func Ended(r *machine.Row) time.Time { return time.UnixMilli(outputInt(r, keyEndTime)).UTC() }

// outputInt returns the integer that End has stored in a row's output under the given key, or 0.
func outputInt(r *machine.Row, key string) int64 {
	out, _ := r.Output.(map[string]any)
	n, _ := out[key].(int64)
	return n
}

// Begun returns the sequence number of a row's start.
func Begun(r *machine.Row) int64 {
	n, _ := strconv.ParseInt(r.ServiceType, 10, 64)
	return n
}

// New returns a History of an instance's rows, ready for a replay from the start.
func New(rows []*machine.Row) *History {
	rows = slices.Clone(rows)
	slices.SortStableFunc(rows, func(a, b *machine.Row) int { return cmp.Compare(Begun(a), Begun(b)) })
	h := &History{byPath: map[string]*machine.Row{}, visited: map[*machine.Row]bool{}, undos: map[string]*machine.Row{}}
	for _, r := range rows {
		if Kind(r.Type) == Version && h.Has(r.ServiceMethod) {
			// Logs in the older format 1 have one version row for each branch that
			// asked for the version at the same time. Keep only the first.
			continue
		}
		h.Add(r)
		if r.IsCompensation() || Kind(r.Type) == Signal {
			continue
		}
		h.unvisited++
		if r.Finished() {
			h.undelivered = append(h.undelivered, r)
		}
	}
	slices.SortFunc(h.undelivered, func(a, b *machine.Row) int { return cmp.Compare(outputInt(a, keyEndSeq), outputInt(b, keyEndSeq)) })
	return h
}

// Add adds a row that was just written.
func (h *History) Add(r *machine.Row) {
	h.rows = append(h.rows, r)
	if Kind(r.Type) == Signal {
		return
	}
	h.seq = max(h.seq, Begun(r), outputInt(r, keyEndSeq))
	if r.IsCompensation() {
		h.undos[r.CompensatedFor] = r
		return
	}
	h.byPath[r.ServiceMethod] = r
}

// Rows returns all rows, in the order of their start.
func (h *History) Rows() []*machine.Row { return h.rows }

// Began adds the row of a new action that was just written, and marks it as visited. If the row is already finished,
// its result is queued for NextEnds.
func (h *History) Began(r *machine.Row) {
	h.Add(r)
	h.visited[r] = true
	if r.Finished() {
		h.undelivered = append(h.undelivered, r)
	}
}

// Visit records that the function has reached an action. It returns the action's row, or nil if the action is new.
//
// It returns a *Difference if the log has another action at the same path, or if the action is new although the replay
// has not reached the end of the log.
func (h *History) Visit(p Place) (*machine.Row, error) {
	r := h.byPath[p.Path]
	if r == nil {
		if h.Behind() {
			return nil, &Difference{Logged: PlaceOf(h.firstUnreplayed()), Found: p}
		}
		return nil, nil
	}
	if PlaceOf(r) != p {
		return nil, &Difference{Logged: PlaceOf(r), Found: p}
	}
	if !h.visited[r] {
		h.visited[r] = true
		h.unvisited--
	}
	return r, nil
}

// Has reports whether the log has a row at a path.
func (h *History) Has(path string) bool { return h.byPath[path] != nil }

// Behind reports whether the replay has not reached the end of the log.
func (h *History) Behind() bool { return len(h.undelivered) > 0 || h.unvisited > 0 }

// firstUnreplayed returns the first row that the replay has not reached, or else the row of the next undelivered result. Behind
// must be true.
func (h *History) firstUnreplayed() *machine.Row {
	for _, r := range h.rows {
		if Kind(r.Type) != Signal && !r.IsCompensation() && !h.visited[r] {
			return r
		}
	}
	return h.undelivered[0]
}

// NextEnds removes and returns the row of the next logged result to deliver, or nil if there is none. It returns a
// *Difference if the function has not reached that row's action.
//
// Consecutive version rows, which were written together, are returned together. Otherwise a result could still be
// undelivered when the function performs a new action, and Visit would report a Difference.
func (h *History) NextEnds() ([]*machine.Row, error) {
	if len(h.undelivered) == 0 {
		return nil, nil
	}
	if r := h.undelivered[0]; !h.visited[r] {
		return nil, &Difference{Logged: PlaceOf(r)}
	}
	n := 1
	if Kind(h.undelivered[0].Type) == Version {
		for _, r := range h.undelivered[1:] {
			if Kind(r.Type) != Version || !h.visited[r] {
				break
			}
			n++
		}
	}
	next := h.undelivered[:n]
	h.undelivered = h.undelivered[n:]
	return next, nil
}

// Complete checks that the replay has consumed the whole log. If an action or result remains, it returns a *Difference.
func (h *History) Complete() error {
	if !h.Behind() {
		return nil
	}
	return &Difference{Logged: PlaceOf(h.firstUnreplayed())}
}

// NextSignal returns the oldest undelivered signal with the given name, or nil.
func NextSignal(rows []*machine.Row, name string) *machine.Row {
	for _, r := range rows {
		if Kind(r.Type) == Signal && r.Name == name && !r.Finished() {
			return r
		}
	}
	return nil
}

// isStepOrChild reports whether a row records a step or a nested saga, and not its compensation.
func isStepOrChild(r *machine.Row) bool {
	kind := Kind(r.Type)
	return !r.IsCompensation() && (kind == Step || kind == Child)
}

// ToUndo returns the steps and nested sagas that a compensation has to undo, the latest first. It leaves out the rows
// that have certainly failed or are already undone.
func (h *History) ToUndo() []*machine.Row {
	var rows []*machine.Row
	for _, r := range slices.Backward(h.rows) {
		if !isStepOrChild(r) || r.Status == machine.Failed {
			continue
		}
		if u := h.undos[r.ID]; u == nil || u.Status != machine.Succeeded {
			rows = append(rows, r)
		}
	}
	return rows
}

// Undo returns the latest compensation of r, or nil.
func (h *History) Undo(r *machine.Row) *machine.Row { return h.undos[r.ID] }

// UndoAttempts returns the number of compensation rows for r.
func (h *History) UndoAttempts(r *machine.Row) (n int) {
	for _, other := range h.rows {
		if other.CompensatedFor == r.ID {
			n++
		}
	}
	return n
}

// LastFailed returns the step or nested saga that failed most recently, or nil. Engine.Forward runs that row again.
func LastFailed(rows []*machine.Row) *machine.Row {
	var last *machine.Row
	for _, r := range rows {
		failed := r.Finished() && r.Status != machine.Succeeded
		if !isStepOrChild(r) || !failed {
			continue
		}
		if last == nil || outputInt(r, keyEndSeq) > outputInt(last, keyEndSeq) {
			last = r
		}
	}
	return last
}

// InDoubt returns the steps and nested sagas that failed with an unknown outcome and were not undone, the last first.
func (h *History) InDoubt() []*machine.Row {
	return slices.DeleteFunc(h.ToUndo(), func(r *machine.Row) bool { return r.Status != machine.Unknown })
}

// Uncovered returns the waits that have received a signal which no undo covers. If the saga is undone, the engine marks
// these signals as unread again. For example, a saga may receive a payment, and be cancelled before it begins the step
// whose undo would refund that payment.
//
// A wait is covered if a step with an undo began after the wait ended. A step in a parallel branch does not count, and
// neither does a step that has certainly done nothing. A nested saga counts as such a step; Tree.Uncovered looks inside it.
func (h *History) Uncovered() (waits []*machine.Row) {
	steps := slices.DeleteFunc(slices.Clone(h.rows), func(r *machine.Row) bool { return !hasUndoToRun(r) })
	return withoutCovered(receipts(h.rows), steps)
}

// inParallelBranches reports whether two paths lie in different branches of one group. The parts of a path alternate between the
// number of an action and that of a branch, so "2.1.4" and "2.3.1" are parallel, but "2.1.4" and "3" are not.
func inParallelBranches(a, b string) bool {
	first := strings.Split(a, ".")
	second := strings.Split(b, ".")
	for n := range min(len(first), len(second)) {
		if first[n] != second[n] {
			return n%2 == 1 // The parts with an odd index are the numbers of branches.
		}
	}
	return false
}

const (
	// KeyColumn is the length of the business key column in Seata's tables, in characters.
	KeyColumn = 48
	// FullKey is the start parameter that holds a business key which is longer than KeyColumn.
	FullKey = "fullBusinessKey"
)
