package states

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// This file detects struct fields that a deployment has renamed in the parameter and
// result types of Go services. JSON decoding would silently leave a renamed field at
// zero for a saga that began before the deployment. For example, if Amount is
// renamed to Total, a logged {"Amount": 30} leads to a refund of 0. In an
// exactjson.Difference, Amount is then Unread (data that no field reads), and Total
// is Unset (a field that gets no data).
//
// A mismatch between a value and its type does not prove a rename, because a parameter may never have matched its
// Input. So each saga also logs which fields its functions had when it began.

// fieldKey returns the key under which a field is recorded, such as "1:amount". n is the number of the parameter,
// starting at 1, or 0 for the result.
func fieldKey(n int, field string) string { return fmt.Sprint(n, ":", strings.ToLower(field)) }

// fieldsOf returns the fieldKey of every struct field in the result and the parameters of f.
func fieldsOf(f *function) (keys []string) {
	for n, t := range append([]reflect.Type{f.result}, f.paramTypes...) {
		if t != nil {
			for _, field := range exactjson.Fields(t) {
				keys = append(keys, fieldKey(n, field))
			}
		}
	}
	return keys
}

func serviceOf(s *statelang.State) string { return s.ServiceName + "." + s.ServiceMethod }

// recordFields stores the field names of a machine's functions in the start parameters of a new instance. It stores
// nothing if the parameters would become too long for the log.
func (e *Engine) recordFields(i *machine.Instance, m *statelang.Machine) {
	fields := map[string]any{}
	e.collectFields(m, fields, map[string]bool{})
	if len(fields) == 0 || !m.Persist {
		return
	}
	originalParams := i.StartParams
	i.StartParams = map[string]any{}
	maps.Copy(i.StartParams, originalParams)
	if passesAllVariables(m) {
		// Java engines would treat the record as a variable and pass it to the service,
		// unless its value is null. So put the record into the parameter's name.
		text, _ := json.Marshal(fields) // a map of strings always encodes
		i.StartParams[machine.VarFields+string(text)] = nil
	} else {
		i.StartParams[machine.VarFields] = fields
	}
	if store, ok := e.Store.(sagalog.Checker); ok && store.Check(&machine.Batch{Insert: i}) != nil {
		i.StartParams = originalParams
	}
}

// allVariables matches an expression that uses the map of variables itself, rather
// than one of its entries. That is #root or #this without an index in brackets, a
// method call such as $.size(), or a selection or projection such as $.?[…].
var allVariables = regexp.MustCompile(`#(root|this)\s*($|[^\[\s])|\$\.\s*(\w+\(|[?!^$]\[)`)

// passesAllVariables reports whether the Input of any state uses the whole map of variables.
func passesAllVariables(m *statelang.Machine) bool {
	for _, s := range m.States {
		if allVariables.MatchString(fmt.Sprint(s.Input)) {
			return true
		}
	}
	return false
}

// recordedFields returns the record that recordFields has stored in params, in either of its two forms.
func recordedFields(params map[string]any) map[string]any {
	fields, _ := params[machine.VarFields].(map[string]any)
	for name := range params {
		if text, ok := strings.CutPrefix(name, machine.VarFields); ok && fields == nil {
			_ = json.Unmarshal([]byte(text), &fields) // an unrelated variable may have the same prefix
		}
	}
	return fields
}

// collectFields adds the field keys of each function of m and of its nested machines to fields, under "service.method".
func (e *Engine) collectFields(m *statelang.Machine, fields map[string]any, seen map[string]bool) {
	seen[m.Name] = true
	for _, s := range m.States {
		if f, _ := e.functionOf(s); f != nil && len(f.fields) > 0 {
			fields[serviceOf(s)] = strings.Join(f.fields, ",")
		}
		if s.Type != statelang.SubStateMachine || seen[s.StateMachineName] {
			continue
		}
		if inner := e.cachedProgram(s.StateMachineName); inner != nil {
			e.collectFields(inner.Machine, fields, seen)
		}
	}
}

// previousBuild describes the version of the application that ran a saga before, as far as the log reveals it. It is
// immutable after previousBuildOf returns it.
type previousBuild struct {
	// fields is the record that recordFields stored. It is nil for sagas that were started by Java or by an earlier
	// Qiao release.
	fields map[string]any
	// lost and gained hold the lower-case names of result fields that appear to have been renamed. A lost name is in a
	// logged result, but not in the function's current result type. A gained name is in the type, but not in the logged
	// result.
	lost, gained map[string]bool
}

// previousBuildOf derives the previousBuild from the log of an execution. outer is the previousBuild of the enclosing
// execution, or nil at the top level.
func (e *Engine) previousBuildOf(x *machine.Execution, outer *previousBuild) *previousBuild {
	b := &previousBuild{lost: map[string]bool{}, gained: map[string]bool{}}
	b.fields = recordedFields(x.Instance.StartParams)
	if outer != nil {
		b = &previousBuild{fields: outer.fields, lost: maps.Clone(outer.lost), gained: maps.Clone(outer.gained)}
	}
	for _, r := range x.Rows {
		f, _ := e.functionOf(&statelang.State{Type: r.Type, ServiceType: r.ServiceType, ServiceName: r.ServiceName, ServiceMethod: r.ServiceMethod})
		if f == nil || f.result == nil {
			continue
		}
		if d, _ := e.diff(x.Instance.ID, r.Output, f.result); d.LooksRenamed() {
			for _, m := range d.Unread {
				b.lost[strings.ToLower(m.Name)] = true
			}
			for _, m := range d.Unset {
				b.gained[strings.ToLower(m.Name)] = true
			}
		}
	}
	return b
}

// diff decodes a saga's value into type t, as a call would, and returns the differences between the value and the type.
// It guards against panics, because the type's JSON methods are application code.
func (e *Engine) diff(id string, value any, t reflect.Type) (d exactjson.Difference, err error) {
	if value == nil || reflect.TypeOf(value).AssignableTo(t) {
		return d, nil
	}
	err = e.Protect(id, "decoding "+t.String(), func() error {
		return assign(reflect.New(t).Elem(), value, func(text []byte, into any) error {
			if err := exactjson.Unmarshal(text, into); err != nil {
				return err
			}
			d = exactjson.Diff(text, into)
			return nil
		})
	})
	return d, err
}

// recordedKeys returns the field keys that a state's function had when the saga began, or nil if they are unknown.
func (b *previousBuild) recordedKeys(s *statelang.State) []string {
	if text, ok := b.fields[serviceOf(s)].(string); ok {
		return strings.Split(text, ",")
	}
	return nil
}

// paramFieldRenamed reports whether a field of the n-th parameter of f has been renamed. That is the case if the parameter
// ignores data that it read when the saga began, and also has a new field that receives no data. It is also the case if
// the same rename shows in the logged results.
func (b *previousBuild) paramFieldRenamed(s *statelang.State, f *function, n int, d exactjson.Difference) bool {
	recorded := b.recordedKeys(s)
	wasRecorded := func(m exactjson.Member) bool { return slices.Contains(recorded, fieldKey(n, m.String())) }
	isNew := func(m exactjson.Member) bool { return !wasRecorded(m) || slices.Contains(d.Unread, m) }
	fieldsChanged := !slices.Equal(recorded, f.fields)
	if fieldsChanged && slices.ContainsFunc(d.Unread, wasRecorded) && slices.ContainsFunc(d.Unset, isNew) {
		return true
	}

	lostInResults := func(m exactjson.Member) bool { return b.lost[strings.ToLower(m.Name)] }
	gainedInResults := func(m exactjson.Member) bool { return b.gained[strings.ToLower(m.Name)] }
	return slices.ContainsFunc(d.Unread, lostInResults) && slices.ContainsFunc(d.Unset, gainedInResults)
}

// renamedInDefinition reports whether the newest definition of the machine reveals a rename. It does if, in the state's
// Input, it replaces a key that the parameter does not read with the name of a field that receives no data.
func (e *Engine) renamedInDefinition(m *statelang.Machine, s *statelang.State, d exactjson.Difference) bool {
	newest := e.cachedProgram(m.Name)
	if newest == nil || newest.Machine.States[s.Name] == nil {
		return false
	}
	// onlyIn returns a function that reports whether a name is a key in the Input of
	// a, but not in the Input of b. fmt.Sprint prints a map as map[key:value], so
	// the pattern finds a key by the colon that follows it.
	onlyIn := func(a, b *statelang.State) func(exactjson.Member) bool {
		return func(m exactjson.Member) bool {
			return mentions(fmt.Sprint(a.Input), `\b%s:`, m.Name) && !mentions(fmt.Sprint(b.Input), `\b%s:`, m.Name)
		}
	}
	newestState := newest.Machine.States[s.Name]
	return slices.ContainsFunc(d.Unread, onlyIn(s, newestState)) && slices.ContainsFunc(d.Unset, onlyIn(newestState, s))
}

// removedResultField returns the name of a field that the machine reads from f's result, but that has been removed from the
// result type since the saga began. Reading that field would give null. It returns "" if there is no such field.
func (b *previousBuild) removedResultField(m *statelang.Machine, s *statelang.State, f *function) string {
	for _, key := range b.recordedKeys(s) {
		isResultField := strings.HasPrefix(key, fieldKey(0, ""))
		if !isResultField || slices.Contains(f.fields, key) {
			continue
		}
		cut := strings.LastIndexAny(key, ":.") + 1
		parent, name := key[:cut], key[cut:]
		isSibling := func(other string) bool { return strings.HasPrefix(other, parent) }
		if !slices.ContainsFunc(f.fields, isSibling) { // The parent may have become a map, which can have any key.
			continue
		}

		// The field is gone. Check whether an expression of the machine reads it, by
		// its name or through a Java getter such as getAmount or isPaid.
		expressions := fmt.Sprint(s.Status)
		for _, a := range s.Output {
			expressions += fmt.Sprint(" ", a.Value)
			if mentions(m.Content, `\[`+regexp.QuoteMeta(a.Name)+`\][^\s"]*\b(get|is)?%s\b`, name) {
				// The machine reads the field through the output variable.
				return name
			}
		}
		if mentions(expressions, `\b(get|is)?%s\b`, name) {
			return name
		}
	}
	return ""
}

// mentions reports whether text matches a regular expression in which %s stands for name. The match ignores letter
// case.
func mentions(text, pattern, name string) bool {
	found, _ := regexp.MatchString("(?i)"+strings.ReplaceAll(pattern, "%s", regexp.QuoteMeta(name)), text)
	return found
}
