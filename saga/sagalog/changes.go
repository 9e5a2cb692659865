package sagalog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/javaerror"
	"github.com/qiao-tx/qiao/saga/machine"
)

// This file translates a machine.Batch, one atomic write of a saga, into changes of the log's tables.
//
// For example, the batch that ends "reserve stock" and begins "charge card" becomes
// one UPDATE and one INSERT in state_inst, on the condition that no other process
// has restarted the saga. The arguments of each change are the values of the columns
// in templates[kind], in that order.

// request is one caller's write: a list of row changes, and the conditions under which they may be made. The changes
// are written atomically, and only if all conditions hold. The dispatcher combines the requests of concurrent callers
// into a group, which it writes in one transaction.
type request struct {
	conditions []condition
	changes    []change
	// fromRun is true if the caller is a running saga. A running saga recovers from
	// a write with an unknown outcome by itself, so an idle connection need not be
	// tested before its write. See pingIfIdle.
	fromRun bool
}

// requestOf converts a Batch to a request. It returns an error that wraps ErrValue if the tables cannot store one of
// the Batch's values.
func (s *SQL) requestOf(b *machine.Batch) (request, error) {
	l := &requestBuilder{store: s}
	if i := b.Guard; i != nil {
		l.requireUnchanged(i, i.Updated)
	}
	if i := b.Insert; i != nil {
		l.insertInstance(i)
		if i.ParentID == "" && b.Finish == nil {
			l.add(insertOwner, i.ID, s.cfg.Node)
		}
	}
	if i := b.Restart; i != nil {
		l.requireUnchanged(i, b.Before)
		if b.FenceOnly {
			l.require(instanceRunning, i.ID, true /* is_running */)
			l.add(fenceInstance, s.formatTime(i.Updated), i.ID)
		} else {
			l.add(restartInstance, true /* is_running */, s.formatTime(i.Updated), string(i.Status), nullIfEmpty(string(i.Compensation)), i.ID)
		}
		if i.ParentID == "" {
			l.add(dropOwner, i.ID)
			l.add(insertOwner, i.ID, s.cfg.Node)
		}
	}
	// Note updates a running instance, and Finish ends it. If the batch also inserts
	// or restarts the instance, it already has its condition.
	if i := cmp.Or(b.Note, b.Finish); i != nil && b.Insert == nil && b.Restart == nil {
		l.requireUnchanged(i, i.Updated)
	}
	l.addRows(b)
	if i := b.Note; i != nil {
		l.add(noteInstance, string(i.Status), nullIfEmpty(string(i.Compensation)), l.endParams(i), s.encodeFailure(i.Failure), i.ID)
	}
	if i := b.Finish; i != nil {
		l.add(finishInstance, s.formatTime(i.Ended), s.encodeFailure(i.Failure), l.endParams(i), string(i.Status),
			nullIfEmpty(string(i.Compensation)), false /* is_running */, i.ID)
		if i.ParentID == "" {
			l.add(deleteOwner, i.ID)
		}
	}
	l.addNotices(b)
	return l.request, l.err
}

// requestBuilder builds a request. It sets err if a value does not fit into the tables.
type requestBuilder struct {
	store *SQL
	request
	err error
}

// add appends a change, and checks its arguments against the limits of the columns.
func (l *requestBuilder) add(kind changeKind, args ...any) {
	l.changes = append(l.changes, change{kind, args})
	l.err = errors.Join(l.err, l.store.checkLimits(kind, args))
}

// require appends a condition on the row with the given key.
func (l *requestBuilder) require(kind conditionKind, key ...any) {
	l.conditions = append(l.conditions, condition{kind, key})
}

// requireUnchanged adds the condition that the instance's gmt_updated still equals updated. Every restart changes that
// column, so the request is refused if another run has restarted the instance in the meantime.
func (l *requestBuilder) requireUnchanged(i *machine.Instance, updated time.Time) {
	l.require(instanceUnchanged, i.ID, l.store.formatTime(updated))
}

// insertInstance adds a new instance, on the condition that neither its id nor its business key is in use.
func (l *requestBuilder) insertInstance(i *machine.Instance) {
	s := l.store
	key := l.storedKey(i)
	l.require(instanceIsNew, i.ID)
	if key != "" {
		l.require(keyIsNew, key, i.Tenant)
	}
	l.add(insertInstance, i.ID, i.MachineID, i.Tenant, nullIfEmpty(i.ParentID), s.formatTime(i.Started), nullIfEmpty(key),
		l.withMarks("state_machine_inst.start_params", l.encodeParams(i.StartParams), i.StartParams, i.StartText),
		true /* is_running */, string(machine.Running), nil, nil, nil, s.formatTime(i.Updated), nil)
}

// encode returns v as JSON text for a column, or nil for NULL. It records a failure in l.err.
func (l *requestBuilder) encode(v any) any {
	text, err := l.store.encode(v)
	l.err = errors.Join(l.err, err)
	return nullIfEmpty(text)
}

// encodeParams is like encode, but returns NULL for a nil map.
func (l *requestBuilder) encodeParams(m map[string]any) any {
	if m == nil {
		return nil
	}
	return l.encode(m)
}

// withMarks adds text marks to encoded, the JSON form of v. The marks record which
// values in v were parsed from text, and view holds these texts (see markTexts). If
// the marks would make the value too long for the column, it returns encoded
// unchanged.
func (l *requestBuilder) withMarks(column string, encoded, v, view any) any {
	text, _ := encoded.(string)
	text = l.store.markTexts(text, v, view)
	width := l.store.limits.columns[l.store.cfg.TablePrefix+column]
	if over, _ := width.excess(text); over > 0 {
		return encoded
	}
	return nullIfEmpty(text)
}

// addRows adds the changes and conditions for the step rows that the Batch begins, reuses or ends.
func (l *requestBuilder) addRows(b *machine.Batch) {
	s := l.store
	table := s.cfg.TablePrefix + "state_inst."
	begun := make(map[rowKey]bool, len(b.Begun))
	for _, r := range b.Begun {
		begun[rowKey{r.InstanceID, r.ID}] = true
		l.require(rowIsNew, r.ID, r.InstanceID)
		serviceName := nullIfEmpty(s.limits.fitLabel(table+"service_name", r.ServiceName))
		serviceType := nullIfEmpty(s.limits.fitLabel(table+"service_type", r.ServiceType))
		l.add(insertRow, r.ID, r.InstanceID, r.Name, r.Type, s.formatTime(r.Started),
			serviceName, nullIfEmpty(r.ServiceMethod), serviceType, r.ForUpdate, l.encodeInput(r), string(r.Status),
			nullIfEmpty(r.BusinessKey), nullIfEmpty(r.CompensatedFor), nullIfEmpty(r.RetriedFor), s.formatTime(r.Started), nil)
	}
	for _, r := range slices.Concat(b.Again, b.Done) {
		if !begun[rowKey{r.InstanceID, r.ID}] {
			l.require(rowExists, r.ID, r.InstanceID)
		}
	}
	for _, r := range b.Again {
		l.add(resetRow, string(r.Status), s.formatTime(r.Started), nil, nil, nil, l.encodeInput(r),
			nullIfEmpty(r.BusinessKey), r.ID, r.InstanceID)
	}
	for _, r := range b.Done {
		l.add(updateRow, s.formatTime(r.Ended), s.encodeFailure(r.Failure),
			string(r.Status), l.withMarks("state_inst.output_params", l.encode(r.Output), r.Output, r.OutputText),
			s.formatTime(r.Ended), r.ID, r.InstanceID)
	}
}

// encodeInput encodes the arguments of a step for the column input_params. The
// arguments of a call can be computed again, so if they are too long, a short note
// with their size is stored instead. The payload of a signal, a message that was
// sent to the saga, cannot be computed again, and is never replaced.
func (l *requestBuilder) encodeInput(r *machine.Row) any {
	encoded := l.encode(r.Input)
	text, ok := encoded.(string)
	if !ok || history.Kind(r.Type) == history.Signal {
		return encoded
	}
	width := l.store.limits.columns[l.store.cfg.TablePrefix+"state_inst.input_params"]
	if over, _ := width.excess(text); over > 0 || len(text) > l.store.limits.packetBytes/2 {
		return fmt.Sprintf(`"%d bytes, more than the log takes"`, len(text))
	}
	return encoded
}

// An instance's variables grow with each result, and may become too long for the column end_params. They are then split
// into pieces, which are stored in the column input_params of overflow rows in state_inst. These rows belong to the
// instance id plus overflowSuffix. No instance has that id, so Java engines do not see them.
//
// end_params then holds an empty JSON object that begins with overflowMarker. The space after the brace distinguishes
// it from all other objects. A Java engine reads it as empty, and computes the variables from the step rows.
const (
	overflowMarker = "{ "
	overflowSuffix = "#end"
	overflowType   = "EndParams"
)

// endParams returns the value of the column end_params. If the variables are too long for it, endParams adds the
// changes that store them in overflow rows, and returns the marker object.
func (l *requestBuilder) endParams(i *machine.Instance) any {
	text, _ := l.encodeParams(i.EndParams).(string)
	text = l.store.markTexts(text, i.EndParams, i.EndText)
	over, _ := l.store.limits.columns[l.store.cfg.TablePrefix+"state_machine_inst.end_params"].excess(text)
	maxBytes := l.store.limits.packetBytes / 2
	if over == 0 && len(text) <= maxBytes {
		return nullIfEmpty(text)
	}

	id := i.ID + overflowSuffix
	l.add(dropOverflow, id)
	width := l.store.limits.columns[l.store.cfg.TablePrefix+"state_inst.input_params"]
	for n := 1; text != ""; n++ {
		// Shorten the piece until it fits into both a network packet and the column.
		piece := text
		if len(piece) > maxBytes {
			piece = clip.Prefix(piece, maxBytes)
		}
		for over, _ := width.excess(piece); over > 0; over, _ = width.excess(piece) {
			piece = clip.Prefix(piece, len(piece)-over)
		}
		text = text[len(piece):]
		l.add(insertRow, fmt.Sprintf("%06d", n), id, overflowType, overflowType, l.store.formatTime(i.Started), nil, nil, nil, false, piece,
			string(machine.Succeeded), nil, nil, nil, l.store.formatTime(i.Started), nil)
	}
	if l.store.cfg.Jackson { // Jackson requires a class name even for an empty object.
		return overflowMarker + `"@type":"java.util.LinkedHashMap"}`
	}
	return overflowMarker + "}"
}

// encodeFailure encodes an error for the column excep, and truncates its texts if they do not fit. It returns nil for NULL.
func (s *SQL) encodeFailure(f *machine.Failure) any {
	limit := s.limits.packetBytes / 4
	if w := s.limits.columns[s.cfg.TablePrefix+"state_inst.excep"]; w.bytes > 0 {
		limit = min(limit, w.bytes)
	}
	if b := javaerror.Encode(javaerror.Fit(f, limit)); b != nil {
		return b
	}
	return nil
}

// checkLimits returns an error that wraps ErrValue if an argument is too long for its column, or if all arguments
// together are too large for one network packet.
func (s *SQL) checkLimits(kind changeKind, args []any) error {
	tmpl := templates[kind]
	table := s.tableName(tmpl.table)
	for n, column := range tmpl.columns {
		text, _ := args[n].(string)
		if over, unit := s.limits.columns[table+"."+column].excess(text); over > 0 {
			return fmt.Errorf("%w: %d %s too many for the column %s of %s", ErrValue, over, unit, column, table)
		}
	}
	if n := estimateSize(args); n > s.limits.packetBytes {
		return fmt.Errorf("%w: %d bytes at once, and the server's max_allowed_packet leaves %d", ErrValue, n, s.limits.packetBytes)
	}
	return nil
}

// estimateSize estimates how many bytes the arguments occupy in a network packet.
func estimateSize(args []any) (n int) {
	for _, arg := range args {
		switch v := arg.(type) {
		case string:
			n += len(v)
		case []byte:
			n += len(v)
		}
	}
	return n
}

// formatTime formats a time for the tables, in the configured time zone. It returns nil, which is NULL, for the zero time.
func (s *SQL) formatTime(t time.Time) any {
	if t.IsZero() {
		return nil
	}
	return t.In(s.cfg.Location).Format(timeLayout)
}

// nullIfEmpty returns text, or nil, which is NULL, if text is empty.
func nullIfEmpty(text string) any {
	if text == "" {
		return nil
	}
	return text
}
