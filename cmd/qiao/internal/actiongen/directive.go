package actiongen

import (
	"fmt"
	"go/ast"
	"go/token"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	directivePrefix = "//qiao:"

	kindTCC          = "tcc"
	kindCompensation = "compensation"
)

// directive is a parsed //qiao: annotation on an interface method, from which "qiao
// gen tcc" generates code. An example is:
//
//	//qiao:tcc name=stock-reserve confirm=Take cancel=GiveBack timeout=5s
type directive struct {
	at   token.Position
	kind string
	name string
	// confirm, cancel and compensate are the names of the phase-two methods.
	confirm, cancel, compensate string
	// These are the action's timeouts and retry settings. Zero values are omitted from the generated code.
	callTimeout, timeout, wait, giveUpAfter time.Duration
	attempts                                int
}

// phase pairs an annotation key, such as "confirm", with the method that it names.
type phase struct{ key, method string }

// phases returns the action's phase-two methods.
func (d directive) phases() []phase {
	if d.kind == kindTCC {
		return []phase{{"confirm", d.confirm}, {"cancel", d.cancel}}
	}
	return []phase{{"compensate", d.compensate}}
}

// directiveOf parses the annotation of a method. ok is false if the method has no annotation, or if the annotation is
// invalid. In the second case, the mistakes have been added to s.problems.
func (s *source) directiveOf(m *ast.Field) (d directive, ok bool) {
	if m.Doc == nil {
		return d, false
	}
	problemsBefore := len(s.problems)
	for _, c := range m.Doc.List {
		text, isDirective := strings.CutPrefix(c.Text, directivePrefix)
		if !isDirective {
			continue
		}
		if ok {
			s.problems.add(s.position(c), "the method has another annotation in line %d", d.at.Line)
			continue
		}
		d = s.readDirective(s.position(c), text)
		ok = true
	}
	return d, ok && len(s.problems) == problemsBefore
}

// readDirective parses the text that follows "//qiao:", and adds any mistakes to s.problems.
func (s *source) readDirective(at token.Position, text string) directive {
	words := strings.Fields(text)
	d := directive{at: at}
	if len(words) > 0 {
		d.kind = words[0]
	}
	if d.kind != kindTCC && d.kind != kindCompensation {
		s.problems.add(at, "annotation %s%s: want //qiao:tcc or //qiao:compensation", directivePrefix, d.kind)
		return d
	}
	var seenKeys []string
	for _, word := range words[1:] {
		key, value, _ := strings.Cut(word, "=")
		if slices.Contains(seenKeys, key) {
			s.problems.add(at, "%s is given twice", key)
		}
		seenKeys = append(seenKeys, key)
		if err := d.set(key, value); err != nil {
			s.problems.add(at, "%s: %v", word, err)
		}
	}
	// The name and the phase-two methods are required. The name is not a phase, but
	// the same loop can check it. A key that was given without a value has already
	// been reported.
	for _, p := range append([]phase{{"name", d.name}}, d.phases()...) {
		if p.method == "" && !slices.Contains(seenKeys, p.key) {
			s.problems.add(at, "%s= is missing", p.key)
		}
	}
	return d
}

// set validates and stores one key=value pair of an annotation.
func (d *directive) set(key, value string) error {
	if value == "" {
		return fmt.Errorf("want %s=value", key)
	}
	stringFields := map[string]*string{"name": &d.name}
	callTimeoutKey := "try-timeout"
	if d.kind == kindTCC {
		stringFields["confirm"] = &d.confirm
		stringFields["cancel"] = &d.cancel
	} else {
		stringFields["compensate"] = &d.compensate
		callTimeoutKey = "call-timeout"
	}
	durationFields := map[string]*time.Duration{callTimeoutKey: &d.callTimeout, "timeout": &d.timeout, "wait": &d.wait, "give-up-after": &d.giveUpAfter}

	switch {
	case stringFields[key] != nil:
		*stringFields[key] = value
		nameTooLong := key == "name" && len(value) > 64
		if strings.ContainsAny(value, "\"`,\\") || nameTooLong {
			return fmt.Errorf("want at most 64 bytes without quotes, commas and backslashes")
		}
	case durationFields[key] != nil:
		t, err := time.ParseDuration(value)
		if err != nil || t <= 0 {
			return fmt.Errorf("want a time above 0, such as 5s")
		}
		*durationFields[key] = t
	case key == "attempts":
		n, err := strconv.Atoi(value)
		if err != nil || n < 1 {
			return fmt.Errorf("want a number above 0")
		}
		d.attempts = n
	default:
		known := []string{"attempts"}
		for k := range stringFields {
			known = append(known, k)
		}
		for k := range durationFields {
			known = append(known, k)
		}
		slices.Sort(known)
		return fmt.Errorf("no such key; there are %s", strings.Join(known, ", "))
	}
	return nil
}
