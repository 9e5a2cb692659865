package sagalog

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/javaerror"
	"github.com/qiao-tx/qiao/saga/machine"
)

// change is a row to insert, or a statement that must change exactly one row.
type change struct {
	kind changeKind
	args []any
	// unmatched is the error if no row is changed, or if a check fails; nil if that is no error.
	unmatched error
}

type changeKind uint8

// The changes, in the order in which a transaction makes them.
const (
	guardInstance changeKind = iota
	// restartInstance is early, so that the loser of two restarts fails here, and not on a duplicate owner.
	restartInstance
	dropOwner
	dropOverflow
	insertDefinition
	insertInstance
	insertOwner
	insertRow
	updateRow
	resetRow
	noteInstance
	finishInstance
	deleteOwner
	disown
	deleteNotice
	insertNotice
	checkNotice
	changeKinds
)

// template is the statement of a change: an INSERT of the columns, or without columns a
// DELETE, or else an UPDATE of the row that the key names.
type template struct {
	table   string
	columns []string
	key     []string
}

func templateOf(table, columns, key string) template {
	return template{table, strings.Fields(columns), strings.Fields(key)}
}

var templates = [changeKinds]template{
	dropOwner:        templateOf("qiao_saga_owner", "", "machine_inst_id"),
	dropOverflow:     templateOf("{p}state_inst", "", "machine_inst_id"),
	insertDefinition: templateOf("{p}state_machine_def", "id tenant_id app_name name status gmt_create ver type content recover_strategy comment_", ""),
	insertInstance: templateOf("{p}state_machine_inst", "id machine_id tenant_id parent_id gmt_started business_key start_params is_running "+
		"status compensation_status end_params excep gmt_updated gmt_end", ""),
	insertOwner: templateOf("qiao_saga_owner", "machine_inst_id node", ""),
	insertRow: templateOf("{p}state_inst", "id machine_inst_id name type gmt_started service_name service_method service_type is_for_update "+
		"input_params status business_key state_id_compensated_for state_id_retried_for gmt_updated gmt_end", ""),
	updateRow:       templateOf("{p}state_inst", "gmt_end excep status output_params gmt_updated", "id machine_inst_id"),
	resetRow:        templateOf("{p}state_inst", "status gmt_updated gmt_end excep output_params input_params business_key", "id machine_inst_id"),
	restartInstance: templateOf("{p}state_machine_inst", "is_running gmt_updated status compensation_status", "id gmt_updated"),
	noteInstance:    templateOf("{p}state_machine_inst", "status compensation_status end_params excep", "id gmt_updated"),
	finishInstance:  templateOf("{p}state_machine_inst", "gmt_end excep end_params status compensation_status is_running", "id gmt_updated"),
	deleteOwner:     templateOf("qiao_saga_owner", "", "machine_inst_id"),
	disown:          templateOf("qiao_saga_owner", "", "machine_inst_id node"),
	insertNotice:    templateOf("qiao_saga_owner", "machine_inst_id node", ""),
}

// inserts reports whether the form is an INSERT, which may take several rows.
func (f template) inserts() bool { return len(f.key) == 0 }

const equals = " = ?"

func (f template) where() string { return " WHERE " + strings.Join(f.key, equals+" AND ") + equals }

// text is the statement; rows is how many an INSERT has.
func (f template) text(rows int) string {
	switch {
	case f.inserts():
		row := "(" + repeat("?", ", ", len(f.columns)) + ")"
		return "INSERT INTO " + f.table + " (" + strings.Join(f.columns, ", ") + ") VALUES " + repeat(row, ", ", rows)
	case len(f.columns) == 0:
		return "DELETE FROM " + f.table + f.where()
	}
	return "UPDATE " + f.table + " SET " + strings.Join(f.columns, equals+", ") + equals + f.where()
}

// changesOf turns a Batch into changes. The error is ErrValue if the tables do not accept it.
func (s *SQL) changesOf(b *machine.Batch) ([]change, error) {
	l := &changeList{s: s}
	if i := b.Guard; i != nil {
		l.add(guardInstance, taken(i), i.ID, s.stamp(i.Updated))
	}
	if i := b.Insert; i != nil {
		l.add(insertInstance, nil, i.ID, i.MachineID, i.Tenant, null(i.ParentID), s.stamp(i.Started), null(i.BusinessKey),
			l.withMarks("state_machine_inst.start_params", l.params(i.StartParams), i.StartParams, i.StartText),
			true, string(machine.Running), nil, nil, nil, s.stamp(i.Updated), nil)
		if i.ParentID == "" && b.Finish == nil {
			l.add(insertOwner, nil, i.ID, s.cfg.Node)
		}
	}
	if i := b.Restart; i != nil {
		l.add(restartInstance, taken(i), true, s.stamp(i.Updated), string(i.Status), null(string(i.Compensation)), i.ID, s.stamp(b.Before))
		if i.ParentID == "" {
			l.add(dropOwner, nil, i.ID)
			l.add(insertOwner, nil, i.ID, s.cfg.Node)
		}
	}
	l.rows(b)
	if i := b.Note; i != nil {
		l.add(noteInstance, taken(i), string(i.Status), null(string(i.Compensation)), l.endParams(i), s.failure(i.Failure), i.ID, s.stamp(i.Updated))
	}
	if i := b.Finish; i != nil {
		l.add(finishInstance, taken(i), s.stamp(i.Ended), s.failure(i.Failure), l.endParams(i), string(i.Status),
			null(string(i.Compensation)), false, i.ID, s.stamp(i.Updated))
		if i.ParentID == "" {
			l.add(deleteOwner, nil, i.ID)
		}
	}
	l.notices(b)
	return l.all, l.err
}

func taken(i *machine.Instance) error { return fmt.Errorf("instance %s: %w", i.ID, ErrTaken) }

// changeList collects changes; err is set if a value does not fit into the tables.
type changeList struct {
	s   *SQL
	all []change
	err error
}

func (l *changeList) add(kind changeKind, unmatched error, args ...any) {
	l.all = append(l.all, change{kind: kind, args: args, unmatched: unmatched})
	l.err = errors.Join(l.err, l.s.checkLimits(kind, args))
}

func (l *changeList) encode(v any) any {
	text, err := l.s.encode(v)
	l.err = errors.Join(l.err, err)
	return null(text)
}

func (l *changeList) params(m map[string]any) any {
	if m == nil {
		return nil
	}
	return l.encode(m)
}

// withMarks is markTexts, unless the marks would make a value too long for its column.
func (l *changeList) withMarks(column string, encoded, v, view any) any {
	text, _ := encoded.(string)
	text = l.s.markTexts(text, v, view)
	if over, _ := l.s.limits.columns[l.s.cfg.TablePrefix+column].excess(text); over > 0 {
		return encoded
	}
	return null(text)
}

func (l *changeList) rows(b *machine.Batch) {
	s := l.s
	table := s.cfg.TablePrefix + "state_inst."
	for _, r := range b.Begun {
		l.add(insertRow, nil, r.ID, r.InstanceID, r.Name, r.Type, s.stamp(r.Started), null(s.limits.fitLabel(table+"service_name", r.ServiceName)),
			null(r.ServiceMethod), null(s.limits.fitLabel(table+"service_type", r.ServiceType)), r.ForUpdate, l.input(r), string(r.Status),
			null(r.BusinessKey), null(r.CompensatedFor), null(r.RetriedFor), s.stamp(r.Started), nil)
	}
	for _, r := range b.Again {
		l.add(resetRow, fmt.Errorf("state row %s: %w", r.ID, ErrNotFound), string(r.Status), s.stamp(r.Started), nil, nil, nil, l.input(r),
			null(r.BusinessKey), r.ID, r.InstanceID)
	}
	for _, r := range b.Done {
		l.add(updateRow, fmt.Errorf("state row %s: %w", r.ID, ErrNotFound), s.stamp(r.Ended), s.failure(r.Failure),
			string(r.Status), l.withMarks("state_inst.output_params", l.encode(r.Output), r.Output, r.OutputText),
			s.stamp(r.Ended), r.ID, r.InstanceID)
	}
}

// input writes the arguments of a run. Those of a call can be computed again, so a
// note stands for what is too long; what a signal brings cannot.
func (l *changeList) input(r *machine.Row) any {
	text := l.encode(r.Input)
	if long, ok := text.(string); ok && history.Kind(r.Type) != history.Signal {
		if n, _ := l.s.limits.columns[l.s.cfg.TablePrefix+"state_inst.input_params"].excess(long); n > 0 || len(long) > l.s.limits.packet/2 {
			return fmt.Sprintf(`"%d bytes, more than the log takes"`, len(long))
		}
	}
	return text
}

// The variables of an instance, which grow with each result, may be longer than their column. They are then in rows of
// their own: pieces of input_params, of an instance that does not exist, so that Java engines do not see them. An empty
// object, written like no other, stands for them: Java then computes the variables from the runs.
const (
	overflowMarker = "{ "
	overflowSuffix = "#end"
	overflowType   = "EndParams"
)

func (l *changeList) endParams(i *machine.Instance) any {
	text, _ := l.params(i.EndParams).(string)
	text = l.s.markTexts(text, i.EndParams, i.EndText)
	over, _ := l.s.limits.columns[l.s.cfg.TablePrefix+"state_machine_inst.end_params"].excess(text)
	if over == 0 && len(text) <= l.s.limits.packet/2 {
		return null(text)
	}
	id := i.ID + overflowSuffix
	l.add(dropOverflow, nil, id)
	w := l.s.limits.columns[l.s.cfg.TablePrefix+"state_inst.input_params"]
	for n := 1; text != ""; n++ {
		piece := text
		if len(piece) > l.s.limits.packet/2 {
			piece = clip.Prefix(piece, l.s.limits.packet/2)
		}
		for over, _ := w.excess(piece); over > 0; over, _ = w.excess(piece) {
			piece = clip.Prefix(piece, len(piece)-over)
		}
		text = text[len(piece):]
		l.add(insertRow, nil, fmt.Sprintf("%06d", n), id, overflowType, overflowType, l.s.stamp(i.Started), nil, nil, nil, false, piece,
			string(machine.Succeeded), nil, nil, nil, l.s.stamp(i.Started), nil)
	}
	if l.s.cfg.Jackson { // which wants the class of an empty object, too
		return overflowMarker + `"@type":"java.util.LinkedHashMap"}`
	}
	return overflowMarker + "}"
}

// failure writes an error; its texts are cut if the column is short.
func (s *SQL) failure(f *machine.Failure) any {
	limit := s.limits.packet / 4
	if w := s.limits.columns[s.cfg.TablePrefix+"state_inst.excep"]; w.bytes > 0 {
		limit = min(limit, w.bytes)
	}
	if b := javaerror.Encode(javaerror.Fit(f, limit)); b != nil {
		return b
	}
	return nil
}

// checkLimits returns an ErrValue if a parameter exceeds its column, or all of them a packet.
func (s *SQL) checkLimits(kind changeKind, args []any) error {
	f := templates[kind]
	table := strings.Replace(f.table, "{p}", s.cfg.TablePrefix, 1)
	for n, column := range f.columns {
		text, _ := args[n].(string)
		if over, unit := s.limits.columns[table+"."+column].excess(text); over > 0 {
			return fmt.Errorf("%w: %d %s too many for the column %s of %s", ErrValue, over, unit, column, table)
		}
	}
	if n := size(args); n > s.limits.packet {
		return fmt.Errorf("%w: %d bytes at once, and the server's max_allowed_packet leaves %d", ErrValue, n, s.limits.packet)
	}
	return nil
}

// size estimates the bytes of parameters in a packet.
func size(args []any) (n int) {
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

// stamp writes a time, or NULL.
func (s *SQL) stamp(t time.Time) any {
	if t.IsZero() {
		return nil
	}
	return t.In(s.cfg.Location).Format(timeLayout)
}

func null(text string) any {
	if text == "" {
		return nil
	}
	return text
}
