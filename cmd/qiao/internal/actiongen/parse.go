package actiongen

import (
	"cmp"
	"errors"
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"slices"
	"strings"
)

// source is a parsed Go file, with the annotated interfaces and the problems found in it.
type source struct {
	name       string
	fset       *token.FileSet
	file       *ast.File
	problems   Problems
	interfaces []annotatedInterface
	// names maps each action name to the position of its annotation, to detect duplicates.
	names map[string]token.Position
}

// annotatedInterface is an interface that has annotated methods.
type annotatedInterface struct {
	name    string
	methods map[string]*ast.Field
	actions []action
}

// action describes an annotated phase-one method and its phase-two methods.
type action struct {
	directive
	method, doc string
	params      []param
	// phaseTwoParams maps a phase-two method to its parameters, in the order in which it declares them. A method has an entry
	// only if its parameters have the same names and types as params.
	phaseTwoParams map[string][]param
	// result is the result type of a call with a compensation, or "" if the call returns only an error.
	result string
	// fenced is true if the methods take a *sql.Tx. A table in the database then
	// makes each phase run at most once, and in sequence.
	fenced bool
}

// param is one parameter of an action's methods, without ctx and tx.
type param struct{ name, typ string }

func (s *source) position(n ast.Node) token.Position { return s.fset.Position(n.Pos()) }

// parse parses a Go file and validates its annotated interfaces. If only is not empty, it names the single interface to
// read.
func parse(name string, text []byte, only string) (*source, error) {
	s := &source{name: name, fset: token.NewFileSet(), names: make(map[string]token.Position)}
	var err error
	s.file, err = parser.ParseFile(s.fset, name, text, parser.ParseComments|parser.SkipObjectResolution)
	var syntax scanner.ErrorList
	if errors.As(err, &syntax) {
		for _, e := range syntax {
			s.problems.add(e.Pos, "%s", e.Msg)
		}
		return nil, s.problems
	}
	if err != nil {
		return nil, err
	}
	for _, decl := range s.file.Decls {
		if types, ok := decl.(*ast.GenDecl); ok && types.Tok == token.TYPE {
			s.readTypes(types, only)
		}
	}
	s.reportStrayDirectives()
	if len(s.problems) == 0 && len(s.interfaces) == 0 {
		missing := "no interface here has a method"
		if only != "" {
			missing = "there is no interface " + only + " with a method"
		}
		s.problems.add(token.Position{Filename: name, Line: 1, Column: 1}, "%s that is annotated with //qiao:tcc or //qiao:compensation", missing)
	}
	if len(s.problems) > 0 {
		slices.SortStableFunc(s.problems, func(a, b Problem) int { return cmp.Compare(a.Line, b.Line) })
		return nil, s.problems
	}
	return s, nil
}

func (s *source) readTypes(decl *ast.GenDecl, only string) {
	for _, spec := range decl.Specs {
		t := spec.(*ast.TypeSpec)
		i, ok := t.Type.(*ast.InterfaceType)
		if !ok {
			continue
		}
		if only != "" && t.Name.Name != only {
			continue
		}
		if found := s.readInterface(t, i); len(found.actions) > 0 {
			s.interfaces = append(s.interfaces, found)
		}
	}
}

func (s *source) readInterface(t *ast.TypeSpec, i *ast.InterfaceType) annotatedInterface {
	found := annotatedInterface{name: t.Name.Name, methods: make(map[string]*ast.Field)}
	for _, m := range i.Methods.List {
		// An entry without a name is an embedded interface, not a method.
		if len(m.Names) == 1 {
			found.methods[m.Names[0].Name] = m
		}
	}
	for _, m := range i.Methods.List {
		d, ok := s.directiveOf(m)
		if !ok || len(m.Names) != 1 {
			continue
		}
		if t.TypeParams != nil {
			s.problems.add(s.position(m), "interface %s has type parameters: annotate one without", t.Name.Name)
			continue
		}
		a := s.readAction(found.methods, m, d)
		for _, other := range found.actions {
			if exported(other.method) == exported(a.method) {
				s.problems.add(s.position(m), "%s and %s differ only in the case of a letter; annotate one of them", other.method, a.method)
			}
		}
		found.actions = append(found.actions, a)
	}
	return found
}

// readAction builds the action for the annotated method m. It checks that the phase-two methods exist and that their
// signatures match m, and adds any mistakes to s.problems.
func (s *source) readAction(methods map[string]*ast.Field, m *ast.Field, d directive) action {
	a := action{directive: d, method: m.Names[0].Name, doc: docOf(m), phaseTwoParams: map[string][]param{}}
	phaseOne, ok := s.signatureOf(m)
	if !ok {
		return a
	}
	a.params = phaseOne.params
	a.fenced = phaseOne.fenced
	a.result = phaseOne.result
	if a.result != "" && d.kind == kindTCC {
		s.problems.add(s.position(m), "%s returns a %s: the try of a TCC action returns only error", a.method, a.result)
	}
	for _, phase := range d.phases() {
		phaseTwoMethod := methods[phase.method]
		if phaseTwoMethod == nil {
			s.problems.add(d.at, "%s=%s: the interface has no such method", phase.key, phase.method)
			continue
		}
		phaseTwo, ok := s.signatureOf(phaseTwoMethod)
		if sameParams(phaseTwo.params, phaseOne.params) {
			a.phaseTwoParams[phase.method] = phaseTwo.params
		}
		switch {
		case !ok: // signatureOf has already reported the mistakes
		case phaseTwo.result != "":
			s.problems.add(s.position(phaseTwoMethod), "%s returns a %s: a method of phase two returns only error", phase.method, phaseTwo.result)
		case phaseTwo.fenced != phaseOne.fenced:
			s.problems.add(s.position(phaseTwoMethod), "%s and %s: both or neither take a tx *sql.Tx", phase.method, a.method)
		case !slices.EqualFunc(phaseTwo.params, phaseOne.params, func(x, y param) bool { return x.typ == y.typ }):
			s.problems.add(s.position(phaseTwoMethod), "%s takes %s, and %s takes %s: their parameters must be the same", phase.method, formatParamTypes(phaseTwo.params), a.method, formatParamTypes(phaseOne.params))
		}
	}
	if before, taken := s.names[d.name]; taken {
		s.problems.add(d.at, "name=%s is taken by the action of line %d", d.name, before.Line)
	}
	s.names[d.name] = d.at
	return a
}

// sameParams reports whether two methods have the same parameters, in whatever order.
func sameParams(a, b []param) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(p param) bool { return !slices.Contains(b, p) })
}

// formatParamTypes formats the types of params for a message, such as "(string, int)".
func formatParamTypes(params []param) string {
	types := make([]string, len(params))
	for i, p := range params {
		types[i] = p.typ
	}
	return "(" + strings.Join(types, ", ") + ")"
}

// docOf returns the method's doc comment without annotations. CommentGroup.Text
// omits them, as it does all directives.
func docOf(m *ast.Field) string { return strings.TrimSpace(m.Doc.Text()) }

// reportStrayDirectives reports annotations that are not on an interface method, which would otherwise be silently ignored.
func (s *source) reportStrayDirectives() {
	onMethod := make(map[*ast.CommentGroup]bool)
	ast.Inspect(s.file, func(n ast.Node) bool {
		if i, ok := n.(*ast.InterfaceType); ok {
			for _, m := range i.Methods.List {
				onMethod[m.Doc] = len(m.Names) == 1
			}
		}
		return true
	})
	for _, group := range s.file.Comments {
		for _, c := range group.List {
			if strings.HasPrefix(c.Text, directivePrefix) && !onMethod[group] {
				s.problems.add(s.position(c), "this annotation is not at a method of an interface")
			}
		}
	}
}
