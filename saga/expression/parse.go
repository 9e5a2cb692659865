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
	// budget limits the work of one evaluation. Nodes charge it for the values that
	// they use.
	budget *budget
}

func constant(v any) node { return func(*scope) (any, error) { return v, nil } }

// apply returns a node that evaluates the arguments and calls f with their values. f
// implements the operator or method with the given name. If f fails on a value that
// a service has sent as text, valueOrText retries with that text. If f fails only
// because its result is not finite, tolerate lets the evaluation continue.
func apply(name string, f func(a []any) (any, error), arguments ...node) node {
	f = valueOrText(name, f)
	return func(s *scope) (any, error) {
		values := make([]any, len(arguments))
		if err := s.evaluate(arguments, values); err != nil {
			return nil, err
		}
		return s.budget.tolerate(f(values))
	}
}

// applyLookup is like apply, for an f that does not iterate over the list or map in its first argument. It does not
// charge the size of that argument to the work budget, so reading from a large list stays cheap.
func applyLookup(name string, f func(a []any) (any, error), arguments ...node) node {
	f = valueOrText(name, f)
	return func(s *scope) (any, error) {
		receiver, err := arguments[0](s)
		if err != nil {
			return nil, err
		}
		values := make([]any, len(arguments))
		switch receiver.(type) {
		case []any, map[string]any:
			values[0] = receiver
		default: // These are charged: a string must be scanned, and Plain copies slices and maps of other types.
			if err := s.evaluate([]node{constant(receiver)}, values); err != nil {
				return nil, err
			}
		}
		if err := s.evaluate(arguments[1:], values[1:]); err != nil {
			return nil, err
		}
		return f(values)
	}
}

// lookupMethods lists the methods of lists and maps that take constant time, and are therefore compiled with applyLookup.
var lookupMethods = []string{"size", "length", "isEmpty", "get", "getOrDefault", "containsKey"}

// evaluate evaluates the arguments into values, and charges their sizes to the work budget.
func (s *scope) evaluate(arguments []node, values []any) error {
	for i, argument := range arguments {
		v, err := argument(s)
		if err != nil {
			return err
		}
		values[i] = toOperand(v)
		if err := s.budget.spend(1 + size(Plain(values[i]))); err != nil {
			return err
		}
	}
	return nil
}

// parser is a recursive descent parser that compiles tokens into nodes. It parses
// the expressions of Groovy scripts if groovy is set, and otherwise SpEL, Spring's
// expression language. A sign is an operator or a punctuation mark.
type parser struct {
	source string
	tokens []token
	pos    int
	groovy bool
	depth  int
}

func (p *parser) peek() token { return p.tokens[p.pos] }

// take consumes the next token and returns it. At the end of the source, it keeps returning the end token.
func (p *parser) take() token {
	token := p.tokens[p.pos]
	if token.kind != tokenEnd {
		p.pos++
	}
	return token
}

// nextIs reports whether the next token is one of the given signs. It does not consume the token.
func (p *parser) nextIs(signs ...string) bool {
	token := p.peek()
	for _, s := range signs {
		if token.kind == tokenSign && token.text == s {
			return true
		}
	}
	return false
}

// nextIsKeyword reports whether the next token is the given SpEL keyword, such as "and" or "not", in any case.
func (p *parser) nextIsKeyword(word string) bool {
	token := p.peek()
	return !p.groovy && token.kind == tokenName && strings.EqualFold(token.text, word)
}

// accept consumes the next token if it is the sign s, and reports whether it did.
func (p *parser) accept(s string) bool {
	if p.nextIs(s) {
		p.pos++
		return true
	}
	return false
}

// expect consumes the sign s, or returns a syntax error if another token comes next.
func (p *parser) expect(s string) error {
	if !p.accept(s) {
		return p.syntaxError(p.peek(), "want %q, found %s", s, p.peek())
	}
	return nil
}

// syntaxError returns a syntax error at the position of a token.
func (p *parser) syntaxError(at token, format string, args ...any) error {
	column := utf8.RuneCountInString(p.source[:at.offset]) + 1
	return fmt.Errorf("%q, character %d: %s", p.source, column, fmt.Sprintf(format, args...))
}

// enterNesting increments the nesting depth, and fails if it exceeds maxNesting. The caller must decrement depth afterwards.
func (p *parser) enterNesting() error {
	p.depth++
	if p.depth > maxNesting {
		return p.syntaxError(p.peek(), "nested more than %d deep", maxNesting)
	}
	return nil
}

// parseAll parses an expression that must span all remaining tokens.
func (p *parser) parseAll() (node, error) {
	n, err := p.expression()
	if err != nil {
		return n, err
	}
	if p.nextIs("=") {
		return n, p.syntaxError(p.peek(), "an assignment is not allowed; did you mean \"==\"?")
	}
	if p.peek().kind != tokenEnd {
		return n, p.syntaxError(p.peek(), "%s is not expected here", p.peek())
	}
	return n, nil
}

// expression parses an expression, including the operators a ?: b and a ? b : c, which have the lowest precedence.
func (p *parser) expression() (node, error) {
	defer func() { p.depth-- }()
	if err := p.enterNesting(); err != nil {
		return nil, err
	}
	condition, err := p.binary(0)
	if err != nil {
		return nil, err
	}
	if p.accept("?:") {
		otherwise, err := p.expression()
		keepsLeft := isPresent
		if p.groovy {
			keepsLeft = groovyTruth
		}
		return elvis(condition, otherwise, keepsLeft), err
	}
	if !p.accept("?") {
		return condition, nil
	}
	yes, err := p.expressionBefore(":")
	if err != nil {
		return nil, err
	}
	no, err := p.expression()
	return ternary(p.asCondition(condition), yes, no), err
}

// expressionBefore parses an expression, and consumes the sign that must follow it.
func (p *parser) expressionBefore(closing string) (node, error) {
	n, err := p.expression()
	if err != nil {
		return n, err
	}
	return n, p.expect(closing)
}

// asCondition converts a node to a condition. Groovy accepts any value as a condition, but SpEL requires a boolean.
func (p *parser) asCondition(n node) condition {
	decide := springBoolean
	if p.groovy {
		decide = func(v any) (bool, error) { return groovyTruth(v), nil }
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
		op, ok := p.acceptOperator(level)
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
			left = shortCircuit(p.asCondition(left), p.asCondition(right), op.sign == "||")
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
func (p *parser) acceptOperator(level int) (operator, bool) {
	if p.groovy && p.peek().afterNewline { // In a script, a new line begins a new statement.
		return operator{}, false
	}
	for _, op := range p.levels()[level] {
		matchesSign := op.sign != "" && p.nextIs(op.sign)
		matchesWord := op.word != "" && p.nextIsKeyword(op.word)
		if matchesSign || matchesWord {
			p.pos++
			return op, true
		}
	}
	return operator{}, false
}

// unary parses a value with its prefix operators, and with the properties, calls and indexes that follow it.
func (p *parser) unary() (node, error) {
	defer func() { p.depth-- }()
	if err := p.enterNesting(); err != nil {
		return nil, err
	}
	switch {
	case p.nextIs("!") || p.nextIsKeyword("not"):
		p.pos++
		x, err := p.unary()
		return ternary(p.asCondition(x), constant(false), constant(true)), err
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
	if p.groovy && p.peek().afterNewline && !p.nextIs(".", "?.") {
		return x, false, nil
	}
	switch {
	case p.accept("."), p.nextIs("?."):
		nullSafe := p.accept("?.")
		member := p.take()
		if member.kind != tokenName {
			return nil, false, p.syntaxError(member, "want the name of a property or method, found %s", member)
		}
		n, err = p.member(x, member.text, nullSafe)
		return n, true, err
	case p.accept("["):
		n, err = p.index(x)
		return n, true, err
	case p.nextIs(".?[", ".![", ".^[", ".$["):
		n, err = p.selection(x, p.take().text)
		return n, true, err
	}
	return x, false, nil
}

// member parses the rest of a property access or method call on x, whose name was already read. nullSafe is set for the
// operator ?., which gives null if x is null.
func (p *parser) member(x node, name string, nullSafe bool) (node, error) {
	if !p.accept("(") {
		return applyLookup(name, func(a []any) (any, error) {
			if nullSafe && a[0] == nil {
				return nil, nil
			}
			return property(a[0], name)
		}, x), nil
	}
	arguments, err := p.list(")")
	makeNode := apply
	if slices.Contains(lookupMethods, name) {
		makeNode = applyLookup
	}
	return makeNode(name, func(a []any) (any, error) {
		if nullSafe && a[0] == nil {
			return nil, nil
		}
		return callMethod(a[0], name, a[1:])
	}, append([]node{x}, arguments...)...), err
}

// list parses comma-separated expressions, up to and including the closing sign.
func (p *parser) list(closing string) (items []node, err error) {
	for !p.accept(closing) {
		if len(items) > 0 {
			if err := p.expect(","); err != nil {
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
	elementAt := func(a []any) (any, error) { return index(a[0], a[1]) }
	key := p.peek()
	if !p.groovy && key.kind == tokenName && p.secondIs("]") {
		p.pos += 2
		return applyLookup("[]", elementAt, x, constant(key.text)), nil
	}
	k, err := p.expressionBefore("]")
	return applyLookup("[]", elementAt, x, k), err
}

// selection parses the rest of a selection or projection on x. form is the opening sign, such as ".?[". The number of
// tokens in the brackets is charged to the work budget for each element.
func (p *parser) selection(x node, form string) (node, error) {
	begin := p.pos
	inner, err := p.expressionBefore("]")
	cost := p.pos - begin
	if form == ".![" {
		return project(x, inner, cost), err
	}
	return selectElements(x, p.asCondition(inner), form, cost), err
}

// primary parses a value without operators: a literal, a name, a variable, a leading [index], or an expression in
// parentheses.
func (p *parser) primary() (node, error) {
	token := p.take()
	switch token.kind {
	case tokenNumber, tokenString:
		return constant(token.value), nil
	case tokenName:
		return p.named(token)
	case tokenEnd:
		return nil, p.syntaxError(token, "the expression ends where a value is expected")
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
		return p.index(thisNode)
	case "{":
		if !p.groovy {
			return p.collection("}")
		}
	case "@":
		return nil, p.syntaxError(token, "beans such as %q are not supported; pass the bean's value as a variable", "@…")
	}
	return nil, p.syntaxError(token, "%s is not expected here", token)
}

// thisNode is the node for #this.
func thisNode(s *scope) (any, error) { return s.this, nil }

// variable parses the name after a #.
func (p *parser) variable() (node, error) {
	variable := p.take()
	switch variable.text {
	case "root":
		return func(s *scope) (any, error) { return s.root, nil }, nil
	case "this":
		return thisNode, nil
	}
	return nil, p.syntaxError(variable, "there is no variable #%s; want #root or #this", variable.text)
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
		return nil, p.syntaxError(token, "a new object cannot be made in an expression")
	}
	if token.text == "T" && !p.groovy && p.nextIs("(") {
		return p.staticCall()
	}
	return p.member(thisNode, token.text, false /* nullSafe */)
}

// staticCall parses the rest of T(class).method(arguments).
func (p *parser) staticCall() (node, error) {
	p.take() // the opening parenthesis
	var class []string
	for !p.accept(")") {
		part := p.take()
		if part.kind == tokenEnd {
			return nil, p.syntaxError(part, "want \")\" after the name of the class")
		}
		class = append(class, part.text)
	}
	if err := p.expect("."); err != nil {
		return nil, err
	}
	method := p.take()
	if err := p.expect("("); err != nil {
		return nil, err
	}
	arguments, err := p.list(")")
	if err != nil {
		return nil, err
	}
	qualifiedName := strings.TrimPrefix(strings.Join(class, ""), "java.lang.") + "." + method.text
	if staticMethods[qualifiedName] == nil {
		return nil, p.syntaxError(method, "%s is not supported", qualifiedName)
	}
	return apply(qualifiedName, staticMethods[qualifiedName], arguments...), nil
}

// collection parses the rest of a list or map literal: {1,2}, {a:1} or {:} in SpEL, and [1,2], [a:1] or [:] in a
// script.
func (p *parser) collection(closing string) (node, error) {
	if p.accept(":") { // an empty map
		return collectionLiteral([]string{}, nil), p.expect(closing)
	}
	if !p.nextIsMapKey() {
		items, err := p.list(closing)
		return collectionLiteral(nil, items), err
	}
	keys := []string{}
	items := []node{}
	for !p.accept(closing) {
		if len(items) > 0 {
			if err := p.expect(","); err != nil {
				return nil, err
			}
		}
		key := p.take()
		word := key.text
		if key.kind == tokenString {
			word = key.value.(string)
		}
		if err := p.expect(":"); err != nil {
			return nil, err
		}
		item, err := p.expression()
		if err != nil {
			return nil, err
		}
		keys = append(keys, word)
		items = append(items, item)
	}
	return collectionLiteral(keys, items), nil
}

// nextIsMapKey reports whether a key and a colon come next.
func (p *parser) nextIsMapKey() bool {
	key := p.peek()
	return (key.kind == tokenName || key.kind == tokenString) && p.secondIs(":")
}

// secondIs reports whether the token after the next token is the sign s. The next token must not be the end.
func (p *parser) secondIs(s string) bool {
	second := p.tokens[p.pos+1]
	return second.kind == tokenSign && second.text == s
}
