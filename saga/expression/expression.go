package expression

import (
	"fmt"
	"strings"
)

// Kind distinguishes ordinary expressions from the two special forms, which the caller must evaluate itself.
type Kind uint8

// The kinds of expressions.
const (
	// Evaluated is an ordinary expression, whose value Eval computes.
	Evaluated Kind = iota
	// Sequence asks the caller for a new id from the sequence that Argument names.
	Sequence
	// Exception is true for errors of the class that Argument names.
	Exception
)

// Expression is a parsed expression. It is safe for concurrent use.
type Expression struct {
	Text string
	Kind Kind
	// Argument is the name of the sequence or the class of the exception. It is empty for the kind Evaluated.
	Argument string
	tree     node
}

// Parse parses an expression as it is written in a state machine's definition, such as "$.[amount]". A syntax error
// includes the position of the mistake.
func Parse(text string) (*Expression, error) {
	e := &Expression{Text: text}
	kind, content, err := splitPrefix(text)
	if err != nil {
		return nil, err
	}
	switch {
	case kind == "":
		e.tree, err = compile(content)
		return e, err
	case kind == "Sequence":
		e.Kind = Sequence
		e.Argument = content
	case strings.EqualFold(kind, "Exception"):
		e.Kind = Exception
		e.Argument = content
	default:
		return nil, fmt.Errorf("%q: there is no kind of expression %q; want $.…, $Sequence.… or $Exception{…}", text, "$"+kind)
	}
	if content == "" {
		return nil, fmt.Errorf("%q: nothing follows %q", text, "$"+kind)
	}
	return e, nil
}

// splitPrefix separates the prefix of a text from its content. For example, "$Exception{java.io.IOException}" has the kind
// "Exception" and the content "java.io.IOException". An ordinary expression has an empty kind.
func splitPrefix(text string) (kind, content string, err error) {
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

// Eval computes the value of the expression, with root as #root. It fails unless the expression's kind is Evaluated.
func (e *Expression) Eval(root any) (any, error) {
	if e.Kind != Evaluated {
		return nil, fmt.Errorf("%q has no value of its own", e.Text)
	}
	w := &budget{remaining: maxWork}
	v, err := w.finish(evaluateTree(e.tree, root, w))
	if err != nil {
		return nil, fmt.Errorf("%q: %w", e.Text, err)
	}
	return v, nil
}

// True evaluates the expression as a condition. As in Seata, a value that is not a boolean counts as false.
func (e *Expression) True(root any) (bool, error) {
	v, err := e.Eval(root)
	return Plain(v) == true, err
}

// compile parses a SpEL expression into a tree of nodes.
func compile(text string) (node, error) {
	tokens, err := lex(text, false /* groovy */)
	if err != nil {
		return nil, err
	}
	p := &parser{source: text, tokens: tokens}
	return p.parseAll()
}

// evaluateTree evaluates a tree with root as both #root and #this, and charges the work to w.
func evaluateTree(tree node, root any, w *budget) (any, error) {
	root = toOperand(root)
	v, err := tree(&scope{root: root, this: root, budget: w})
	return toOperand(v), err
}
