package expression

import (
	"fmt"
	"maps"
	"slices"
)

// Script is the parsed script of a ScriptTask. It supports the subset of Groovy that is needed to pass data between
// states: if and else, throw, return, variables and expressions. There are no loops, so every script terminates. A
// Script is safe for concurrent use.
type Script struct{ body []statement }

// Thrown is the error of a script that threw an exception.
type Thrown struct {
	// Class is the name after new, such as RuntimeException.
	Class   string
	Message string
}

func (e *Thrown) Error() string { return e.Class + ": " + e.Message }

// ParseScript parses a Groovy script.
func ParseScript(source string) (*Script, error) {
	tokens, err := lex(source, true /* groovy */)
	if err != nil {
		return nil, err
	}
	p := &scriptParser{parser{source: source, tokens: tokens, groovy: true}}
	body, err := p.block("")
	if err != nil {
		return nil, err
	}
	return &Script{body: body}, nil
}

// UsesXOR reports whether a script uses the operator ^. In Groovy it means exclusive or, which is easily confused with
// its meaning in SpEL, a power.
func UsesXOR(source string) bool {
	tokens, _ := lex(source, true /* groovy */) // ParseScript reports the error
	return slices.ContainsFunc(tokens, func(t token) bool { return t.kind == tokenSign && t.text == "^" })
}

// Run executes the script with the given variables, and does not modify them. The result is the value of the return
// statement, or else of the last statement.
func (s *Script) Run(variables map[string]any) (any, error) {
	locals := maps.Clone(variables)
	if locals == nil {
		locals = map[string]any{}
	}
	w := &budget{remaining: maxWork}
	result, _, err := execute(s.body, locals, w)
	return w.finish(result, err)
}

// statement is a parsed statement of a script.
type statement struct {
	// kind is "return", "throw" or "if". It is empty for an assignment or a bare expression.
	kind     string
	variable string // the target of an assignment
	class    string // the class of a thrown exception
	// value is the statement's expression. For an if, it is the condition, and yes and no are the branches.
	value   node
	yes, no []statement
}

// execute runs a list of statements. returned is true if a return or an error has ended the script.
func execute(body []statement, variables map[string]any, w *budget) (result any, returned bool, err error) {
	for _, s := range body {
		var v any
		if s.value != nil {
			v, err = evaluateTree(s.value, variables, w)
			if err != nil {
				return nil, true, err
			}
		}
		switch s.kind {
		case "return":
			return v, true, nil
		case "throw":
			message := ""
			if v != nil {
				message = Text(v)
			}
			return nil, true, &Thrown{Class: s.class, Message: message}
		case "if":
			branch := s.no
			if groovyTruth(Plain(v)) {
				branch = s.yes
			}
			result, returned, err = execute(branch, variables, w)
			if err != nil {
				return result, returned, err
			}
			if returned {
				return result, true, nil
			}
		default:
			if s.variable != "" {
				variables[s.variable] = v
			}
			result = v
		}
	}
	return result, false, nil
}

type scriptParser struct{ parser }

// block parses statements up to the closing sign, or up to the end of the script if closing is empty.
func (p *scriptParser) block(closing string) (body []statement, err error) {
	for {
		for p.accept(";") { // Skip empty statements.
			continue
		}
		if p.peek().kind == tokenEnd {
			if closing != "" {
				return nil, p.syntaxError(p.peek(), "want %q", closing)
			}
			return body, nil
		}
		if closing != "" && p.accept(closing) {
			return body, nil
		}

		s, err := p.statement()
		if err != nil {
			return nil, err
		}
		body = append(body, s)

		// Every statement except an if must be followed by a semicolon, a line break or the end of the block.
		atBlockEnd := closing != "" && p.nextIs(closing)
		terminated := p.nextIs(";") || atBlockEnd || p.peek().afterNewline
		if !terminated && s.kind != "if" {
			return nil, p.syntaxError(p.peek(), "%s is not expected here", p.peek())
		}
	}
}

// unsupportedKeywords lists the Groovy keywords that must not begin a statement.
var unsupportedKeywords = []string{"for", "while", "import", "class", "try", "switch"}

// statement parses one statement.
func (p *scriptParser) statement() (statement, error) {
	p.depth++
	defer func() { p.depth-- }()
	if p.depth > maxNesting {
		return statement{}, p.syntaxError(p.peek(), "nested more than %d deep", maxNesting)
	}
	first := p.peek()
	following := p.tokens[min(p.pos+1, len(p.tokens)-1)]
	switch {
	case first.kind != tokenName: // The statement is a bare expression, which is parsed below.
	case first.text == "if":
		p.take()
		return p.ifStatement()
	case first.text == "throw":
		p.take()
		return p.throw()
	case first.text == "return":
		p.take()
		if p.nextIs(";", "}") || p.peek().afterNewline {
			return statement{kind: "return"}, nil
		}
		value, err := p.expression()
		return statement{kind: "return", value: value}, err
	case slices.Contains(unsupportedKeywords, first.text):
		return statement{}, p.syntaxError(first, "%q is not supported in a script; write a service for it", first.text)
	case first.text == "def" && following.kind == tokenName:
		p.take()
		variable := p.take().text
		if err := p.expect("="); err != nil {
			return statement{}, err
		}
		value, err := p.expression()
		return statement{variable: variable, value: value}, err
	case following.kind == tokenSign && following.text == "=":
		p.take() // the variable
		p.take() // the =
		value, err := p.expression()
		return statement{variable: first.text, value: value}, err
	}
	value, err := p.expression()
	return statement{value: value}, err
}

// ifStatement parses the rest of an if statement, after the keyword.
func (p *scriptParser) ifStatement() (statement, error) {
	s := statement{kind: "if"}
	if err := p.expect("("); err != nil {
		return s, err
	}
	var err error
	s.value, err = p.expressionBefore(")")
	if err != nil {
		return s, err
	}
	s.yes, err = p.branch()
	if err != nil {
		return s, err
	}
	if next := p.peek(); next.kind == tokenName && next.text == "else" {
		p.take()
		s.no, err = p.branch()
	}
	return s, err
}

// branch parses the body of an if or else: a block in braces, or a single statement.
func (p *scriptParser) branch() ([]statement, error) {
	if p.accept("{") {
		return p.block("}")
	}
	s, err := p.statement()
	p.accept(";")
	return []statement{s}, err
}

// throw parses the operand of a throw statement: new Class(message).
func (p *scriptParser) throw() (statement, error) {
	s := statement{kind: "throw"}
	if word := p.take(); word.text != "new" {
		return s, p.syntaxError(word, "want throw new …Exception(…)")
	}
	for {
		part := p.take()
		if part.kind != tokenName {
			return s, p.syntaxError(part, "want the name of an exception, found %s", part)
		}
		s.class += part.text
		if !p.accept(".") {
			break
		}
		s.class += "."
	}
	if err := p.expect("("); err != nil {
		return s, err
	}
	if p.accept(")") {
		return s, nil
	}
	value, err := p.expression()
	if err != nil {
		return s, err
	}
	s.value = value
	if err := p.expect(")"); err != nil {
		return s, fmt.Errorf("%w; an exception takes one message", err)
	}
	return s, nil
}
