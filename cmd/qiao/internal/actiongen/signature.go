package actiongen

import (
	"go/ast"
	"go/types"
	"slices"
)

// signature describes a method of an action: its parameters other than ctx and tx, whether it takes a tx (fenced), and
// its result type other than error.
type signature struct {
	params []param
	fenced bool
	result string
}

// signatureOf parses and validates the signature of an action's method. If ok is false, the mistakes have been added to
// s.problems.
func (s *source) signatureOf(m *ast.Field) (sig signature, ok bool) {
	name := m.Names[0].Name
	fn := m.Type.(*ast.FuncType)
	problemsBefore := len(s.problems)
	params := flatten(fn.Params)
	if len(params) == 0 || params[0].typ != "context.Context" {
		s.problems.add(s.position(m), "%s: its first parameter must be ctx context.Context", name)
	} else {
		params = params[1:]
		if len(params) > 0 && params[0].typ == "*sql.Tx" {
			sig.fenced = true
			params = params[1:]
		}
	}
	sig.params = params
	s.checkParams(m, name, params)
	results := flatten(fn.Results)
	switch {
	case len(results) == 1 && results[0].typ == "error":
	case len(results) == 2 && results[1].typ == "error":
		sig.result = results[0].typ
	default:
		s.problems.add(s.position(m), "%s: it must return error, or a result and error", name)
	}
	return sig, len(s.problems) == problemsBefore
}

// checkParams reports parameters that cannot be stored in the action context, the set of named values that carries the
// arguments to phase two.
func (s *source) checkParams(m *ast.Field, method string, params []param) {
	reserved := []string{"actionName", "useTCCFence"}
	var seen []string
	for _, p := range params {
		field := exported(p.name)
		switch {
		case p.name == "" || p.name == "_":
			s.problems.add(s.position(m), "%s: a parameter of type %s has no name; the action context needs one", method, p.typ)
		case slices.Contains(reserved, p.name):
			s.problems.add(s.position(m), "%s: Seata itself uses the name %s; rename the parameter", method, p.name)
		case slices.Contains(seen, field):
			s.problems.add(s.position(m), "%s: two parameters are called %s but for the case of a letter", method, p.name)
		case len(p.typ) > 3 && p.typ[:3] == "...":
			s.problems.add(s.position(m), "%s: %s %s: take a slice instead", method, p.name, p.typ)
		case p.typ == "*sql.Tx" || p.typ == "context.Context":
			s.problems.add(s.position(m), "%s: %s %s: only the first two parameters can be ctx and tx", method, p.name, p.typ)
		}
		seen = append(seen, field)
	}
}

// flatten returns one param for each declared name, so "a, b int" yields two.
func flatten(fields *ast.FieldList) (all []param) {
	if fields == nil {
		return nil
	}
	for _, f := range fields.List {
		typ := types.ExprString(f.Type)
		if len(f.Names) == 0 {
			all = append(all, param{"", typ})
		}
		for _, name := range f.Names {
			all = append(all, param{name.Name, typ})
		}
	}
	return all
}
