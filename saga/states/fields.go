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

// This file finds the fields that a deploy has renamed in the types of Go services. A parameter need never have matched
// its Input, so the value alone proves nothing: a saga also logs which fields its functions had when it began.

// fieldKey names a field of the n-th parameter, or of the result if n is 0.
func fieldKey(n int, field string) string { return fmt.Sprint(n, ":", strings.ToLower(field)) }

func fieldsOf(f *function) (keys []string) {
	for n, t := range append([]reflect.Type{f.result}, f.in...) {
		if t != nil {
			for _, field := range exactjson.Fields(t) {
				keys = append(keys, fieldKey(n, field))
			}
		}
	}
	return keys
}

func serviceOf(s *statelang.State) string { return s.ServiceName + "." + s.ServiceMethod }

// recordFields adds the fields of a machine's functions to the parameters of a new instance, if the log has space.
func (e *Engine) recordFields(i *machine.Instance, m *statelang.Machine) {
	fields := map[string]any{}
	e.collectFields(m, fields, map[string]bool{})
	if len(fields) == 0 || !m.Persist {
		return
	}
	bare := i.StartParams
	i.StartParams = map[string]any{}
	maps.Copy(i.StartParams, bare)
	if passesAllVariables(m) {
		// Java and the first releases take the record for a variable, unless it is null. Then its name has to hold it.
		text, _ := json.Marshal(fields) // strings cannot fail
		i.StartParams[machine.VarFields+string(text)] = nil
	} else {
		i.StartParams[machine.VarFields] = fields
	}
	if store, ok := e.Store.(sagalog.Checker); ok && store.Check(&machine.Batch{Insert: i}) != nil {
		i.StartParams = bare
	}
}

// allVariables matches an expression that uses the map of variables itself, rather than one of its entries.
var allVariables = regexp.MustCompile(`#(root|this)\s*($|[^\[\s])|\$\.\s*(\w+\(|[?!^$]\[)`)

func passesAllVariables(m *statelang.Machine) bool {
	for _, s := range m.States {
		if allVariables.MatchString(fmt.Sprint(s.Input)) {
			return true
		}
	}
	return false
}

// recordedFields reads either form that recordFields writes.
func recordedFields(params map[string]any) map[string]any {
	fields, _ := params[machine.VarFields].(map[string]any)
	for name := range params {
		if text, ok := strings.CutPrefix(name, machine.VarFields); ok && fields == nil {
			_ = json.Unmarshal([]byte(text), &fields) // another variable with this prefix is no record
		}
	}
	return fields
}

func (e *Engine) collectFields(m *statelang.Machine, fields map[string]any, seen map[string]bool) {
	seen[m.Name] = true
	for _, s := range m.States {
		if f, _ := e.functionOf(s); f != nil && len(f.fields) > 0 {
			fields[serviceOf(s)] = strings.Join(f.fields, ",")
		}
		if s.Type != statelang.SubStateMachine || seen[s.StateMachineName] {
			continue
		}
		if inner := e.defined(s.StateMachineName); inner != nil {
			e.collectFields(inner.Machine, fields, seen)
		}
	}
}

// build is what the log reveals of the code that has run a saga before. It does not change once it is made.
type build struct {
	// fields is the record of recordFields. Sagas of earlier releases and of Java have none.
	fields map[string]any
	// lost and gained are the names, in lower case, by which the functions' logged results differ from their types.
	lost, gained map[string]bool
}

// earlierBuild examines the log of an execution. outer is the build of the enclosing one, or nil.
func (e *Engine) earlierBuild(x *machine.Execution, outer *build) *build {
	b := &build{lost: map[string]bool{}, gained: map[string]bool{}}
	b.fields = recordedFields(x.Instance.StartParams)
	if outer != nil {
		b = &build{outer.fields, maps.Clone(outer.lost), maps.Clone(outer.gained)}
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

// diff converts a value of a saga to t as a call would. The type's JSON methods are application code.
func (e *Engine) diff(id string, value any, t reflect.Type) (d exactjson.Difference, err error) {
	if value == nil || reflect.TypeOf(value).AssignableTo(t) {
		return d, nil
	}
	err = e.Protect(id, "decoding "+t.String(), func() error {
		return assign(reflect.New(t).Elem(), value, func(text []byte, into any) error {
			err := e.Unmarshal(text, into)
			if err == nil {
				d = exactjson.Diff(text, into)
			}
			return err
		})
	})
	return d, err
}

// recorded returns the fields that a state's function had, or nil if they are not known.
func (b *build) recorded(s *statelang.State) []string {
	if text, ok := b.fields[serviceOf(s)].(string); ok {
		return strings.Split(text, ",")
	}
	return nil
}

// renamed reports whether the n-th parameter of f drops data that it used to read, and has a new field that gets none.
func (b *build) renamed(s *statelang.State, f *function, n int, d exactjson.Difference) bool {
	before := b.recorded(s)
	had := func(m exactjson.Member) bool { return slices.Contains(before, fieldKey(n, m.String())) }
	isNew := func(m exactjson.Member) bool { return !had(m) || slices.Contains(d.Unread, m) }
	if !slices.Equal(before, f.fields) && slices.ContainsFunc(d.Unread, had) && slices.ContainsFunc(d.Unset, isNew) {
		return true
	}
	return slices.ContainsFunc(d.Unread, func(m exactjson.Member) bool { return b.lost[strings.ToLower(m.Name)] }) &&
		slices.ContainsFunc(d.Unset, func(m exactjson.Member) bool { return b.gained[strings.ToLower(m.Name)] })
}

// renamedInDefinition reports whether a newer definition replaces an unread key of a state's Input with an unset field.
func (e *Engine) renamedInDefinition(m *statelang.Machine, s *statelang.State, d exactjson.Difference) bool {
	newest := e.defined(m.Name)
	if newest == nil || newest.Machine.States[s.Name] == nil {
		return false
	}
	onlyIn := func(a, b *statelang.State) func(exactjson.Member) bool {
		return func(m exactjson.Member) bool {
			return mentions(fmt.Sprint(a.Input), `\b%s:`, m.Name) && !mentions(fmt.Sprint(b.Input), `\b%s:`, m.Name)
		}
	}
	now := newest.Machine.States[s.Name]
	return slices.ContainsFunc(d.Unread, onlyIn(s, now)) && slices.ContainsFunc(d.Unset, onlyIn(now, s))
}

// lostResult returns a field that f's result has lost although the machine reads it, which would give null; or "".
func (b *build) lostResult(m *statelang.Machine, s *statelang.State, f *function) string {
	for _, key := range b.recorded(s) {
		cut := strings.LastIndexAny(key, ":.") + 1
		isSibling := func(other string) bool { return strings.HasPrefix(other, key[:cut]) }
		if !strings.HasPrefix(key, fieldKey(0, "")) || slices.Contains(f.fields, key) ||
			!slices.ContainsFunc(f.fields, isSibling) { // a map may have any key
			continue
		}
		name, readers := key[cut:], fmt.Sprint(s.Status)
		for _, a := range s.Output {
			readers += fmt.Sprint(" ", a.Value)
			if mentions(m.Content, `\[`+regexp.QuoteMeta(a.Name)+`\][^\s"]*\b(get|is)?%s\b`, name) { // through the variable
				return name
			}
		}
		if mentions(readers, `\b(get|is)?%s\b`, name) {
			return name
		}
	}
	return ""
}

// mentions reports whether text matches a pattern in which %s stands for a name, in any case.
func mentions(text, pattern, name string) bool {
	found, _ := regexp.MatchString("(?i)"+strings.ReplaceAll(pattern, "%s", regexp.QuoteMeta(name)), text)
	return found
}
