package code

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"sync"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// This file stops a saga whose code would misread a logged value, by the rule of exactjson.Difference.Loss. For example,
// if Amount is renamed to Total, a logged {"Amount": 30} would otherwise lead to a refund of 0.
//
// Three cases need extra information in the log. A MarshalJSON method may write members that its type never reads, so
// such members are listed with the value. A signal is encoded by its sender, and may never have matched the receiver's
// type, so a wait logs the fields that it reads. An empty field with omitempty would look new, so such fields are listed too.

// Keys in the input and output of a row. A stored row may lack them.
const (
	// keyFields holds the field names of a wait's payload type (see fieldsOf). The row's input has the names from when
	// the wait began, and its output has the names from when the signal was delivered.
	keyFields = "fields"
	// keyUnreadable marks a value that the code could not decode when it was logged.
	keyUnreadable = "unreadable"
	// keyWriteOnly lists the members of an input or result that its type did not read back when it was logged.
	keyWriteOnly = "writeOnly"
	// keyOptional holds the result of exactjson.OptionalFields for the type of an input or result.
	keyOptional = "optional"
)

// maxFieldsLength is the maximum length of the value under keyFields, in bytes.
const maxFieldsLength = 4000

// fieldsOf returns the JSON field names of t as a comma-separated list, truncated to maxFieldsLength.
func fieldsOf(t reflect.Type) string {
	return clip.Bytes(strings.Join(exactjson.Fields(t), ","), maxFieldsLength)
}

// recordOptional adds the optional fields of t to params, if there are any.
func recordOptional(params map[string]any, t reflect.Type) {
	if optional := exactjson.OptionalFields(t, maxFieldsLength); optional != "" {
		params[keyOptional] = optional
	}
}

// mainPackage returns the import path of the main package, so that typeID can distinguish the main packages of
// different programs.
var mainPackage = sync.OnceValue(func() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		return info.Path
	}
	return "main"
})

// typeID identifies a named type, or a slice of one, across builds; it is empty for other types.
func typeID(t reflect.Type) string {
	if t == nil {
		return ""
	}
	if t.PkgPath() == "" { // a predeclared or unnamed type
		switch {
		case t.Kind() == reflect.Pointer:
			return typeID(t.Elem())
		case t.Kind() == reflect.Slice && typeID(t.Elem()) != "":
			return typeID(t.Elem()) + "[]"
		}
		return ""
	}

	pkg := t.PkgPath()
	if pkg == "main" {
		pkg = mainPackage()
	}
	sum := sha256.Sum256([]byte(path.Join(pkg, t.Name())))
	return "type " + hex.EncodeToString(sum[:8])
}

// mapEntry returns the value under key in a row's input or output map. It returns false if there is no value of type T.
func mapEntry[T any](params any, key string) (T, bool) {
	m, _ := params.(map[string]any)
	v, ok := m[key].(T)
	return v, ok
}

// diff decodes a logged value as type t, and compares the result with the logged JSON. It recovers from panics, because
// the type's JSON methods are application code. id is the saga's ID.
func (e *Engine) diff(id, text string, t reflect.Type) (d exactjson.Difference, err error) {
	err = e.Protect(id, "decoding "+t.String(), func() error {
		v := reflect.New(t).Interface()
		if err := exactjson.Unmarshal([]byte(text), v); err != nil {
			return err
		}
		d = exactjson.Diff([]byte(text), v)
		return nil
	})
	return d, err
}

// looksRenamedOrMoved reports whether d looks like a renamed or moved field: some data is not read, and some field gets no data.
func looksRenamedOrMoved(d exactjson.Difference) bool { return len(d.Unread) > 0 && len(d.Unset) > 0 }

func (r *run) renamedFieldError(at history.Place, t reflect.Type, d exactjson.Difference) *ChangedError {
	return r.changedAt(at, "%s has %q, which %v does not read, and lacks %q", describeValue(at), d.Unread, t, d.Unset)
}

func (r *run) unreadableError(at history.Place, t reflect.Type, err error) *ChangedError {
	return r.changedAt(at, "%s cannot be read as %v: %v", describeValue(at), t, err)
}

func describeValue(at history.Place) string {
	if at.Kind == "" {
		return "the logged input"
	}
	return "the logged result of " + at.String()
}

// checkValue checks that type t decodes an input or result that an earlier run has logged. It returns a ChangedError if
// decoding fails, alters a value, or shows a renamed field. For data that is merely no longer read, it logs a warning.
// params is the map that was logged with the value, which may list write-only members and optional fields.
func (r *run) checkValue(at history.Place, text string, t reflect.Type, params any) error {
	d, err := r.e.diff(r.inst.ID, text, t)
	if err != nil {
		return r.unreadableError(at, t, err)
	}
	if writeOnly, listed := mapEntry[string](params, keyWriteOnly); listed {
		d = d.WithoutWriteOnly(func(m exactjson.Member) bool { return strings.Contains(","+writeOnly, ","+m.String()+",") })
	}
	optional, _ := mapEntry[string](params, keyOptional)
	d = d.WithoutOptional(optional)
	switch loss := d.Loss(); {
	case loss != nil && looksRenamedOrMoved(d):
		return r.renamedFieldError(at, t, d)
	case loss != nil:
		return r.unreadableError(at, t, loss)
	case len(d.Unread) > 0:
		r.warn(r.changedAt(at, "%s has %q, which %v does not read", describeValue(at), d.Unread, t))
	}
	return nil
}

// checkLogged checks the result of a command that ended in an earlier run.
func (r *run) checkLogged(cmd *command) error {
	row := cmd.row
	if name, ok := mapEntry[string](row.Output, history.KeySignal); ok && !cmd.chooseSignal(name) {
		return r.changedAt(cmd.place, "%v has received the signal %q, which it does not wait for now", cmd.place, name)
	}
	wasUnreadable, _ := mapEntry[bool](row.Output, keyUnreadable)
	if wasUnreadable || cmd.result == nil || row.Status != machine.Succeeded {
		return nil
	}
	if cmd.signal == "" { // the result of a step or a nested saga
		return r.checkValue(cmd.place, history.Value(row), cmd.result, row.Output)
	}

	// The result is the payload of a signal.
	d, err := r.e.diff(r.inst.ID, history.Value(row), cmd.result)
	if err == nil {
		return r.checkFields(cmd, d)
	}
	changed := r.unreadableError(cmd.place, cmd.result, err)
	if _, wasRead := mapEntry[string](row.Output, keyFields); wasRead {
		return changed
	}
	// An earlier release delivered the signal, and logged no fields. Await may have failed to decode it then too, so
	// only warn.
	r.changeHint = changed.Reason
	r.warn(changed)
	return nil
}

// checkPending checks a signal that is about to be delivered, and returns a ChangedError if the payload's type has
// changed. A signal that was simply sent with the wrong type passes this check, and Await returns the decoding error.
func (r *run) checkPending(cmd *command, signal *machine.Row) error {
	cmd.chooseSignal(signal.Name)
	text, _ := signal.Input.(string)
	d, err := r.e.diff(r.inst.ID, text, cmd.result)
	// The sender used the same named type, but perhaps from a different build.
	sameType := signal.ServiceMethod != "" && signal.ServiceMethod == typeID(cmd.result)
	if sameType && looksRenamedOrMoved(d) && !d.MayBeWriteOnly() {
		return r.renamedFieldError(cmd.place, cmd.result, d)
	}
	// Only a type mismatch proves a change. Other decoding errors, such as from a type that validates itself, can also
	// occur within one build.
	var typeErr *json.UnmarshalTypeError
	if sameType && errors.As(err, &typeErr) && typeErr.Type.Kind() != reflect.Interface {
		return r.unreadableError(cmd.place, cmd.result, err)
	}
	return r.checkFields(cmd, d)
}

// checkFields checks a signal that seems to have a renamed field against the field names that its wait has logged. It
// returns a ChangedError if data that the old type read is no longer read, and a new field gets no data. If the log
// cannot prove a change, it logs a warning at most.
func (r *run) checkFields(cmd *command, d exactjson.Difference) error {
	if !looksRenamedOrMoved(d) {
		return nil
	}
	fields, hasLoggedFields := mapEntry[string](cmd.row.Output, keyFields)
	if !hasLoggedFields {
		fields, hasLoggedFields = mapEntry[string](cmd.row.Input, cmd.fieldsKey(cmd.signal))
	}
	changed := r.renamedFieldError(cmd.place, cmd.result, d)
	// It is a proven rename if the type's fields have changed, some unread data was
	// read by the old type, and some field without data is new. A name that is both
	// unread and unset counts as new too.
	loggedFields := strings.Split(fields, ",")
	wasRead := func(m exactjson.Member) bool { return slices.Contains(loggedFields, strings.ToLower(m.String())) }
	isNew := func(m exactjson.Member) bool { return !wasRead(m) || slices.Contains(d.Unread, m) }
	typeChanged := fields != fieldsOf(cmd.result)
	if typeChanged && slices.ContainsFunc(d.Unread, wasRead) && slices.ContainsFunc(d.Unset, isNew) {
		return changed
	}
	if !hasLoggedFields || d.LooksRenamed() {
		r.warn(changed)
	}
	if !hasLoggedFields && d.LooksRenamed() {
		// An earlier release logged the wait without its fields, so the code may or may not have changed.
		r.suspectedChange = changed
		cmd.causedSuspicion = true
	}
	return nil
}

// recordDecoding records, in the output of a command that has just succeeded, how the current code decodes the result.
// Later runs compare against that record. It is omitted if the log has no space for it.
func (r *run) recordDecoding(cmd *command) {
	if cmd.result == nil || cmd.causedSuspicion || cmd.row.Status != machine.Succeeded {
		return
	}
	out := cmd.row.Output.(map[string]any)
	d, err := r.e.diff(r.inst.ID, history.Value(cmd.row), cmd.result)
	switch {
	case err != nil:
		out[keyUnreadable] = true
	case cmd.signal != "":
		out[keyFields] = fieldsOf(cmd.result)
	case len(d.Unread) > 0 || exactjson.HasLossy(cmd.result):
		out[keyWriteOnly] = unreadMembers(d)
	}
	if cmd.signal == "" {
		recordOptional(out, cmd.result)
	}
	if r.Log().Takes(out) != nil {
		delete(out, keyOptional)
		delete(out, keyUnreadable)
		delete(out, keyFields)
		delete(out, keyWriteOnly)
	}
}

// recordInputDecoding records the write-only members and optional fields of a new instance's input, as recordDecoding does
// for a result.
func (e *Engine) recordInputDecoding(i *machine.Instance, in string, t reflect.Type) {
	entries := len(i.StartParams)
	recordOptional(i.StartParams, t)
	if t != nil && exactjson.HasLossy(t) {
		if d, err := e.diff(i.ID, in, t); err == nil {
			i.StartParams[keyWriteOnly] = unreadMembers(d)
		}
	}
	if len(i.StartParams) == entries {
		return
	}
	if store, ok := e.Store.(sagalog.Checker); ok && store.Check(&machine.Batch{Insert: i}) != nil {
		delete(i.StartParams, keyOptional)
		delete(i.StartParams, keyWriteOnly)
	}
}

// endParams returns the logged form of the saga's result.
func (r *run) endParams() map[string]any {
	params := map[string]any{codeOut: r.out}
	recordOptional(params, r.program.Output)
	if len(params) > 1 && r.Log().Takes(params) != nil {
		delete(params, keyOptional)
	}
	return params
}

// unreadMembers returns the value to store under keyWriteOnly: the unread members of d, each followed by a comma.
func unreadMembers(d exactjson.Difference) string {
	var list strings.Builder
	for _, m := range d.Unread {
		list.WriteString(m.String() + ",")
	}
	return list.String()
}

// Result decodes the result of a saga that has succeeded.
func (e *Engine) Result(s *driver.Saga, into any) error {
	text, _ := s.Variables[codeOut].(string)
	optional, _ := s.Variables[keyOptional].(string)
	err := exactjson.Decode([]byte(text), optional, into)
	if errors.Is(err, exactjson.ErrLoss) {
		name, version, _ := strings.Cut(s.Machine, "@")
		return &ChangedError{Saga: s.ID, Flow: name, Version: version, Reason: "its logged result: " + err.Error()}
	}
	if err != nil {
		return fmt.Errorf("saga %s: its result: %w", s.ID, err)
	}
	return nil
}
