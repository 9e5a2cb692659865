package expression

import (
	"fmt"
	"strings"
)

// Kind says what an Expression does.
type Kind uint8

// The kinds of expressions.
const (
	// Evaluated: Eval returns its value.
	Evaluated Kind = iota
	// Sequence asks whoever evaluates for a new id of the sequence that Argument names.
	Sequence
	// Exception is true for errors of the class that Argument names.
	Exception
)

// Expression is a parsed text. It may be used concurrently.
type Expression struct {
	Text     string
	Kind     Kind
	Argument string
	tree     node
}

// Parse reads a text as a state machine holds it. The error says what is wrong
// and at which character.
func Parse(text string) (*Expression, error) {
	e := &Expression{Text: text}
	kind, content, err := split(text)
	if err != nil {
		return nil, err
	}
	switch {
	case kind == "":
		e.tree, err = compile(content)
		return e, err
	case kind == "Sequence":
		e.Kind, e.Argument = Sequence, content
	case strings.EqualFold(kind, "Exception"):
		e.Kind, e.Argument = Exception, content
	default:
		return nil, fmt.Errorf("%q: there is no kind of expression %q; want $.…, $Sequence.… or $Exception{…}", text, "$"+kind)
	}
	if content == "" {
		return nil, fmt.Errorf("%q: nothing follows %q", text, "$"+kind)
	}
	return e, nil
}

func split(text string) (kind, content string, err error) {
	if !strings.HasPrefix(text, "$") {
		return "", text, nil
	}
	end := strings.IndexAny(text, ".{")
	if end < 0 {
		return "", "", fmt.Errorf("%q: want $.expression, $Sequence.name|rule or $Exception{class}", text)
	}
	kind, content = text[1:end], text[end+1:]
	if text[end] == '{' {
		closing := strings.IndexByte(content, '}')
		if closing < 0 {
			return "", "", fmt.Errorf("%q: the { is not closed", text)
		}
		content = content[:closing]
	}
	return kind, content, nil
}

// Eval computes the value on root, which is #root. Only an expression of the
// kind Evaluated has one.
func (e *Expression) Eval(root any) (any, error) {
	if e.Kind != Evaluated {
		return nil, fmt.Errorf("%q has no value of its own", e.Text)
	}
	w := &work{left: maxWork}
	v, err := w.finish(run(e.tree, root, w))
	if err != nil {
		return nil, fmt.Errorf("%q: %w", e.Text, err)
	}
	return v, nil
}

// True evaluates a condition. As in Seata, what is no boolean is not true.
func (e *Expression) True(root any) (bool, error) {
	v, err := e.Eval(root)
	return Plain(v) == true, err
}

// compile makes the tree of an expression.
func compile(text string) (node, error) {
	tokens, err := lex(text, false)
	if err != nil {
		return nil, err
	}
	p := &parser{source: text, tokens: tokens}
	return p.whole()
}

func run(tree node, root any, w *work) (any, error) {
	root = operand(root)
	v, err := tree(&scope{root: root, this: root, work: w})
	return operand(v), err
}
