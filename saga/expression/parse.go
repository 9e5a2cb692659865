package expression

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// maxNesting is the maximum nesting depth of an expression or script.
const maxNesting = 100

// node is a compiled expression or subexpression. It is a closure that calls the nodes of its operands and computes its
// value from their results.
type node func(s *scope) (any, error)

// scope is the environment in which a node is evaluated.
type scope struct {
	// root is the value of #root. this is the value of #this, in which bare names and a leading [index] are looked up.
	// It is the current element within a selection or projection, and the root elsewhere.
	root, this any
	work       *work
}

func constant(v any) node { return func(*scope) (any, error) { return v, nil } }

// apply returns a node that evaluates the arguments and calls f with their values. f implements the operator or method
// with the given name.
func apply(name string, f func(a []any) (any, error), arguments ...node) node {
	f = valueOrText(name, f)
	return func(s *scope) (any, error) {
		values := make([]any, len(arguments))
		if err := s.evaluate(arguments, values); err != nil {
			return nil, err
		}
		return s.work.tolerate(f(values))
	}
}

// applyLookup is like apply, for an f that does not iterate over the list or map in its first argument. It does not
// charge the size of that argument to the work budget, so reading from a large list stays cheap.
func lookUp(name string, f func(a []any) (any, error), arguments ...node) node {
	f = valueOrText(name, f)
	return func(s *scope) (any, error) {
		in, err := arguments[0](s)
		if err != nil {
			return nil, err
		}
		values := make([]any, len(arguments))
		switch in.(type) {
		case []any, map[string]any:
			values[0] = in
		default: // These are charged: a string must be scanned, and Plain copies slices and maps of other types.
			if err := s.evaluate([]node{constant(in)}, values); err != nil {
				return nil, err
			}
		}
		if err := s.evaluate(arguments[1:], values[1:]); err != nil {
			return nil, err
		}
		return f(values)
	}
}

// lookups lists the methods of lists and maps that take constant time, and are therefore compiled with lookUp.
var lookups = []string{"size", "length", "isEmpty", "get", "getOrDefault", "containsKey"}

// evaluate evaluates the arguments into values, and charges their sizes to the work budget.
func (s *scope) evaluate(arguments []node, values []any) error {
	for i, argument := range arguments {
		v, err := argument(s)
		if err != nil {
			return err
		}
		values[i] = operand(v)
		if err := s.work.spend(1 + size(Plain(values[i]))); err != nil {
			return err
		}
	}
	return nil
}

// parser is a recursive descent parser that compiles tokens into nodes. It parses the expressions of scripts if groovy
// is set, and SpEL otherwise.
type parser struct {
	source string
	tokens []token
	at     int
	groovy bool
	depth  int
}

func (p *parser) peek() token { return p.tokens[p.at] }

// take consumes the next token and returns it. At the end of the source, it keeps returning the end token.
func (p *parser) take() token {
	token := p.tokens[p.at]
	if token.kind != end {
		p.at++
	}
	return token
}

// nextIs reports whether the next token is one of the given signs. It does not consume the token.
func (p *parser) is(signs ...string) bool {
	token := p.peek()
	for _, s := range signs {
		if token.kind == sign && token.text == s {
			return true
		}
	}
	return false
}

// word reports whether the next token is the given SpEL keyword, such as "and" or "not", in any case.
func (p *parser) word(word string) bool {
	token := p.peek()
	return !p.groovy && token.kind == name && strings.EqualFold(token.text, word)
}

// accept consumes the next token if it is the sign s, and reports whether it did.
func (p *parser) accept(s string) bool {
	if p.is(s) {
		p.at++
		return true
	}
	return false
}

// want consumes the sign s, or returns a syntax error if another token comes next.
func (p *parser) want(s string) error {
	if !p.accept(s) {
		return p.bad(p.peek(), "want %q, found %s", s, p.peek())
	}
	return nil
}

// bad returns a syntax error at the position of a token.
func (p *parser) bad(at token, format string, args ...any) error {
	column := utf8.RuneCountInString(p.source[:at.offset]) + 1
	return fmt.Errorf("%q, character %d: %s", p.source, column, fmt.Sprintf(format, args...))
}

// deeper increments the nesting depth, and fails if it exceeds maxNesting. The caller must decrement depth afterwards.
func (p *parser) deeper() error {
	p.depth++
	if p.depth > maxNesting {
		return p.bad(p.peek(), "nested more than %d deep", maxNesting)
	}
	return nil
}

// whole parses an expression that must span all remaining tokens.
func (p *parser) whole() (node, error) {
	n, err := p.expression()
	if err != nil {
		return n, err
	}
	if p.is("=") {
		return n, p.bad(p.peek(), "an assignment is not allowed; did you mean \"==\"?")
	}
	if p.peek().kind != end {
		return n, p.bad(p.peek(), "%s is not expected here", p.peek())
	}
	return n, nil
}

// expression parses an expression, including the operators a ?: b and a ? b : c, which have the lowest precedence.
func (p *parser) expression() (node, error) {
	defer func() { p.depth-- }()
	if err := p.deeper(); err != nil {
		return nil, err
	}
	condition, err := p.binary(0)
	if err != nil {
		return nil, err
	}
	if p.accept("?:") {
		otherwise, err := p.expression()
		takes := isPresent
		if p.groovy {
			takes = truth
		}
		return elvis(condition, otherwise, takes), err
	}
	if !p.accept("?") {
		return condition, nil
	}
	yes, err := p.expressionBefore(":")
	if err != nil {
		return nil, err
	}
	no, err := p.expression()
	return choice(p.truth(condition), yes, no), err
}

// expressionBefore parses an expression, and consumes the sign that must follow it.
func (p *parser) expressionBefore(closing string) (node, error) {
	n, err := p.expression()
	if err != nil {
		return n, err
	}
	return n, p.want(closing)
}

// truth converts a node to a condition. Groovy accepts any value as a condition, but SpEL requires a boolean.
func (p *parser) truth(n node) condition {
	decide := boolean
	if p.groovy {
		decide = func(v any) (bool, error) { return truth(v), nil }
	}
	return func(s *scope) (bool, error) {
		v, err := n(s)
		if err != nil {
			return false, err
		}
		return decide(Plain(v))
	}
}

// binary parses a sequence of operands joined by the operators of one precedence level. They associate from left to
// right.
func (p *parser) binary(level int) (node, error) {
	if level == len(p.levels()) {
		return p.unary()
	}
	left, err := p.binary(level + 1)
	if err != nil {
		return nil, err
	}
	for {
		op, ok := p.operator(level)
		if !ok {
			return left, nil
		}
		right, err := p.binary(level + 1)
		if err != nil {
			return nil, err
		}
		if op.compute != nil {
			left = apply(op.sign, op.compute, left, right)
		} else {
			left = junction(p.truth(left), p.truth(right), op.sign == "||")
		}
	}
}

func (p *parser) levels() [][]operator {
	if p.groovy {
		return groovyLevels
	}
	return springLevels
}

// acceptOperator consumes the next token if it is a binary operator of the given precedence level.
func (p *parser) operator(level int) (operator, bool) {
	if p.groovy && p.peek().line { // In a script, a new line begins a new statement.
		return operator{}, false
	}
	for _, op := range p.levels()[level] {
		matchesSign := op.sign != "" && p.is(op.sign)
		matchesWord := op.word != "" && p.word(op.word)
		if matchesSign || matchesWord {
			p.at++
			return op, true
		}
	}
	return operator{}, false
}

// unary parses a value with its prefix operators, and with the properties, calls and indexes that follow it.
func (p *parser) unary() (node, error) {
	defer func() { p.depth-- }()
	if err := p.deeper(); err != nil {
		return nil, err
	}
	switch {
	case p.is("!") || p.word("not"):
		p.at++
		x, err := p.unary()
		return choice(p.truth(x), constant(false), constant(true)), err
	case p.accept("-"):
		x, err := p.unary()
		return apply("-", subtract, constant(int64(0)), x), err
	case p.accept("+"):
		return p.unary()
	}

	x, err := p.primary()
	if err != nil {
		return nil, err
	}
	for {
		var more bool
		x, more, err = p.postfix(x)
		if err != nil {
			return nil, err
		}
		if !more {
			return x, nil
		}
	}
}

// postfix parses one property, method call, index or selection after the value x. If none follows, it returns x, and
// more is false.
func (p *parser) postfix(x node) (n node, more bool, err error) {
	if p.groovy && p.peek().line && !p.is(".", "?.") {
		return x, false, nil
	}
	switch {
	case p.accept("."), p.is("?."):
		safe := p.accept("?.")
		member := p.take()
		if member.kind != name {
			return nil, false, p.bad(member, "want the name of a property or method, found %s", member)
		}
		n, err = p.member(x, member.text, safe)
		return n, true, err
	case p.accept("["):
		n, err = p.index(x)
		return n, true, err
	case p.is(".?[", ".![", ".^[", ".$["):
		n, err = p.selection(x, p.take().text)
		return n, true, err
	}
	return x, false, nil
}

// member parses the rest of a property access or method call on x, whose name was already read. nullSafe is set for the
// operator ?., which gives null if x is null.
func (p *parser) member(x node, name string, safe bool) (node, error) {
	if !p.accept("(") {
		return lookUp(name, func(a []any) (any, error) {
			if safe && a[0] == nil {
				return nil, nil
			}
			return property(a[0], name)
		}, x), nil
	}
	arguments, err := p.list(")")
	call := apply
	if slices.Contains(lookups, name) {
		call = lookUp
	}
	return call(name, func(a []any) (any, error) {
		if safe && a[0] == nil {
			return nil, nil
		}
		return method(a[0], name, a[1:])
	}, append([]node{x}, arguments...)...), err
}

// list parses comma-separated expressions, up to and including the closing sign.
func (p *parser) list(closing string) (items []node, err error) {
	for !p.accept(closing) {
		if len(items) > 0 {
			if err := p.want(","); err != nil {
				return nil, err
			}
		}
		item, err := p.expression()
		if err != nil {
			return nil, err
		}
		items = append(items, item)
	}
	return items, nil
}

// index parses the rest of x[key]. In SpEL, a bare word is a literal key, so [amount] means ['amount'].
func (p *parser) index(x node) (node, error) {
	at := func(a []any) (any, error) { return index(a[0], a[1]) }
	key := p.peek()
	if !p.groovy && key.kind == name && p.secondIs("]") {
		p.at += 2
		return lookUp("[]", at, x, constant(key.text)), nil
	}
	k, err := p.expressionBefore("]")
	return lookUp("[]", at, x, k), err
}

// selection parses the rest of a selection or projection on x. form is the opening sign, such as ".?[". The number of
// tokens in the brackets is charged to the work budget for each element.
func (p *parser) selection(x node, form string) (node, error) {
	begin := p.at
	inner, err := p.expressionBefore("]")
	cost := p.at - begin
	if form == ".![" {
		return project(x, inner, cost), err
	}
	return pick(x, p.truth(inner), form, cost), err
}

// primary parses a value without operators: a literal, a name, a variable, a leading [index], or an expression in
// parentheses.
func (p *parser) primary() (node, error) {
	token := p.take()
	switch token.kind {
	case number, text:
		return constant(token.value), nil
	case name:
		return p.named(token)
	case end:
		return nil, p.bad(token, "the expression ends where a value is expected")
	}
	switch token.text {
	case "(":
		return p.expressionBefore(")")
	case "#":
		return p.variable()
	case "[":
		if p.groovy {
			return p.collection("]")
		}
		return p.index(this)
	case "{":
		if !p.groovy {
			return p.collection("}")
		}
	case "@":
		return nil, p.bad(token, "beans such as %q are not supported; pass the bean's value as a variable", "@…")
	}
	return nil, p.bad(token, "%s is not expected here", token)
}

// thisNode is the node for #this.
func this(s *scope) (any, error) { return s.this, nil }

// variable parses the name after a #.
func (p *parser) variable() (node, error) {
	variable := p.take()
	switch variable.text {
	case "root":
		return func(s *scope) (any, error) { return s.root, nil }, nil
	case "this":
		return this, nil
	}
	return nil, p.bad(variable, "there is no variable #%s; want #root or #this", variable.text)
}

// named parses a value that begins with a word: a literal such as true or null, a static call, or a member of #this.
// SpEL ignores the case of the literals.
func (p *parser) named(token token) (node, error) {
	word := token.text
	if !p.groovy {
		word = strings.ToLower(word)
	}
	switch word {
	case "true", "false":
		return constant(word == "true"), nil
	case "null":
		return constant(nil), nil
	case "new":
		return nil, p.bad(token, "a new object cannot be made in an expression")
	}
	if token.text == "T" && !p.groovy && p.is("(") {
		return p.static()
	}
	return p.member(this, token.text, false)
}

// static parses the rest of T(class).method(arguments).
func (p *parser) static() (node, error) {
	p.take()
	var class []string
	for !p.accept(")") {
		part := p.take()
		if part.kind == end {
			return nil, p.bad(part, "want \")\" after the name of the class")
		}
		class = append(class, part.text)
	}
	if err := p.want("."); err != nil {
		return nil, err
	}
	method := p.take()
	if err := p.want("("); err != nil {
		return nil, err
	}
	arguments, err := p.list(")")
	if err != nil {
		return nil, err
	}
	full := strings.TrimPrefix(strings.Join(class, ""), "java.lang.") + "." + method.text
	if statics[full] == nil {
		return nil, p.bad(method, "%s is not supported", full)
	}
	return apply(full, statics[full], arguments...), nil
}

// collection parses the rest of a list or map literal: {1,2}, {a:1} or {:} in SpEL, and [1,2], [a:1] or [:] in a
// script.
func (p *parser) collection(closing string) (node, error) {
	if p.accept(":") { // an empty map
		return collect([]string{}, nil), p.want(closing)
	}
	if !p.keyed() {
		items, err := p.list(closing)
		return collect(nil, items), err
	}
	keys := []string{}
	items := []node{}
	for !p.accept(closing) {
		if len(items) > 0 {
			if err := p.want(","); err != nil {
				return nil, err
			}
		}
		key := p.take()
		word := key.text
		if key.kind == text {
			word = key.value.(string)
		}
		if err := p.want(":"); err != nil {
			return nil, err
		}
		item, err := p.expression()
		if err != nil {
			return nil, err
		}
		keys = append(keys, word)
		items = append(items, item)
	}
	return collect(keys, items), nil
}

// keyed reports whether a key and a colon come next.
func (p *parser) keyed() bool {
	key := p.peek()
	return (key.kind == name || key.kind == text) && p.secondIs(":")
}

// secondIs reports whether the token after the next token is the sign s. The next token must not be the end.
func (p *parser) secondIs(s string) bool {
	second := p.tokens[p.at+1]
	return second.kind == sign && second.text == s
}
